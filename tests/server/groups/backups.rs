//! A deployment comes back from the backups of its groups.

use super::refuses;
use crate::backups::back_up;
use crate::restore::restore;
use crate::sharing::users;
use cluster::{Cluster, Deployment, Options, PATIENCE, seconds, serial, slow_script, wait_for};

fn options() -> Options {
    Options { size: 1, module_arguments: vec!["share-config=yes".into()], ..Options::default() }
}

/// A new cluster, at a new address.
fn from_backup(file: &str) -> Cluster {
    let mut cluster = Cluster::start_apart(&options());
    cluster.kill(0);
    std::fs::copy(file, cluster.server_at(0).directory().join("dump.rdb")).unwrap();
    cluster.restart(0);
    assert!(cluster.connect(0).run("RAFT.CLUSTER INIT").text().starts_with("OK"));
    cluster.server_at(0).wait_leading();
    cluster
}

fn resume(deployment: &Deployment, group: usize) -> String {
    format!("RAFT.GROUP RESUME 127.0.0.1:{}", deployment.groups[1 - group].port(0))
}

fn set_all(deployment: &Deployment, value: &str) {
    let mut client = deployment.client();
    (0..20).for_each(|key| assert!(client.run(&format!("SET key{key} {value}")).is_ok()));
}

#[track_caller]
fn assert_all(deployment: &Deployment, value: &str) {
    let mut client = deployment.client();
    (0..20).for_each(|key| assert_eq!(client.run(&format!("GET key{key}")).text(), value));
}

#[test]
fn a_group_whose_backup_knows_no_other_one_resumes_only_by_force() {
    let _serial = serial(seconds(120));
    let (mut deployment, home) = (Deployment::start(1, &options()), tempfile::tempdir().unwrap());
    set_all(&deployment, "saved");
    deployment.order(0, &format!("CONFIG SET raft.backup-dir {}", home.path().display()));
    deployment.groups[0] = from_backup(&back_up(deployment.groups[0].server_at(0)));
    refuses(&deployment, 0, "RAFT.GROUP RESUME", "groups may have joined after the backup");
    deployment.order(0, "RAFT.GROUP RESUME FORCE");
    assert_all(&deployment, "saved");
}

#[test]
fn group_restored_by_init_from_gets_a_new_id_and_waits_for_resume() {
    let _serial = serial(seconds(120));
    let (mut deployment, home) = (Deployment::start(1, &options()), tempfile::tempdir().unwrap());
    set_all(&deployment, "saved");
    deployment.order(0, &format!("CONFIG SET raft.backup-dir {}", home.path().display()));
    back_up(deployment.groups[0].server_at(0));
    let id = deployment.groups[0].server_at(0).field("raft_dbid");
    deployment.groups[0] = Cluster::start_apart(&options());
    let run = |line: &str| deployment.groups[0].connect(0).run(line);
    let from = format!("FROM {}", home.path().display());
    assert!(run(&format!("RAFT.CLUSTER INIT {id} {from}")).text().contains("must get a new id"));
    assert!(run(&format!("RAFT.CLUSTER INIT {from}")).text().contains("until RAFT.GROUP RESUME"));
    deployment.groups[0].server_at(0).wait_leading();
    assert!(run("GET key1").is_error("CLUSTERDOWN"));
    deployment.order(0, "RAFT.GROUP RESUME FORCE");
    assert_all(&deployment, "saved");
}

#[test]
fn a_copy_does_not_replace_an_original_that_is_busy_or_frozen() {
    let _serial = serial(seconds(120));
    let (mut deployment, home) = (Deployment::start(2, &options()), tempfile::tempdir().unwrap());
    deployment.order(1, &format!("CONFIG SET raft.backup-dir {}", home.path().display()));
    let copy = from_backup(&back_up(deployment.groups[1].server_at(0)));
    let mut original = std::mem::replace(&mut deployment.groups[1], copy);
    let (mut slow, mut other) = (original.connect(0), original.connect(0));
    let resume = resume(&deployment, 1);
    assert!(deployment.groups[1].connect(0).run("RAFT.HEALTH ALL").is_error("UNSERVED"));

    assert!(other.run("CONFIG SET busy-reply-threshold 10").is_ok());
    slow.send(&["EVAL", &slow_script(PATIENCE, "return 1"), "0"]).unwrap();
    wait_for("the script", PATIENCE, || other.run("PING").is_error("BUSY"));
    refuses(&deployment, 1, &resume, "BUSY");
    assert!(other.run("SCRIPT KILL").is_ok());
    slow.receive().unwrap();

    original.server(0).pause();
    refuses(&deployment, 1, &resume, "may still run");
    deployment.order(1, &format!("{resume} FORCE"));
}

#[test]
fn groups_return_to_their_backups_while_they_run_and_when_one_or_all_are_lost() {
    let _serial = serial(seconds(300));
    let (mut deployment, home) = (Deployment::start(2, &options()), tempfile::tempdir().unwrap());
    let back_up_all = |deployment: &Deployment| {
        [0, 1].map(|group| {
            deployment.order(group, &format!("CONFIG SET raft.backup-dir {}", home.path().display()));
            back_up(deployment.groups[group].server_at(0))
        })
    };
    assert_eq!(deployment.order(1, "ACL SETUSER ann on"), "OK");
    set_all(&deployment, "early");
    let early = back_up_all(&deployment);
    deployment.order(0, "RAFT.SLOTS MOVE 8192-16383 TO b");
    deployment.wait_settled();
    set_all(&deployment, "saved");
    let saved = back_up_all(&deployment);
    set_all(&deployment, "discarded");
    refuses(&deployment, 1, &format!("RAFT.RESTORE BACKUP {}", early[1]), "8192-16383 have changed");
    for group in 0..2 {
        refuses(
            &deployment,
            group,
            &format!("RAFT.RESTORE BACKUP {}", saved[1 - group]),
            "the past of group",
        );
        restore(
            &deployment.groups[group],
            0,
            &format!("RAFT.RESTORE BACKUP {}", saved[group]),
            &["deleted: 0"],
        );
    }
    assert_all(&deployment, "saved");

    // One group is lost.
    assert_eq!(deployment.order(0, "ACL DELUSER ann"), "1");
    let mut original = std::mem::replace(&mut deployment.groups[1], from_backup(&early[1]));
    refuses(&deployment, 1, &resume(&deployment, 1), "still runs");
    original.kill(0);
    refuses(&deployment, 1, &resume(&deployment, 1), "after its backup");
    deployment.groups[1] = from_backup(&saved[1]);
    deployment.order(1, &resume(&deployment, 1));
    assert_all(&deployment, "saved");
    wait_for("the deletion", PATIENCE, || users(&mut deployment.groups[1].connect(0)) == ["default"]);

    // All are lost.
    set_all(&deployment, "lost");
    deployment.groups.iter_mut().for_each(|group| group.kill(0));
    deployment.groups = saved.iter().map(|file| from_backup(file)).collect();
    refuses(&deployment, 0, "RAFT.GROUP RESUME", "group b does not answer");
    (0..2).for_each(|group| _ = deployment.order(group, &resume(&deployment, group)));
    assert_all(&deployment, "saved");
    deployment.order(0, "RAFT.SLOTS MOVE 8192-16383 TO a");
    deployment.wait_settled();
    assert_eq!([0, 1].map(|group| deployment.order(group, "DBSIZE")), ["20", "0"]);
    assert_eq!(deployment.order(0, "ACL DELUSER ann"), "1");
}
