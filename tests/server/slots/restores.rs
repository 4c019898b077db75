//! No way back gives a group an old map, or keys that are not its own.

use super::says;
use super::stage::Stage;
use crate::backups::{back_up, load_export};
use crate::restore::{expect, next, restore};
use cluster::damage::raftlog_tool;
use cluster::{Cluster, PATIENCE, Server, Setup, seconds, serial, wait_for};
use redisraft_frontend::slots::Slots;

/// The command that returns to the present.
fn return_here(stage: &Stage) -> String {
    let next = stage.cluster.connect(stage.follower).run("RAFT.CHANGES").array()[0].integer();
    wait_for("the status", PATIENCE, || {
        stage.cluster.number(stage.follower, "raft_commit_index") >= next - 1
    });
    format!("RAFT.RESTORE ENTRY {}", next - 1)
}

#[test]
fn a_group_restores_its_own_keys_unless_slots_move() {
    let _serial = serial(seconds(300));
    let mut stage = Stage::before_init();
    let (leader, asked) = (stage.leader, stage.follower);
    let mut client = stage.client(leader, "SET k 1; SET gone 1; SELECT 1; SET other 1", "OK; OK; OK; OK");
    let with_other_database = return_here(&stage);
    says(&mut client, "DEL other; SELECT 0", "1; OK");
    let before_init = return_here(&stage);
    stage.store();
    says(&mut client, "SET k 2", "OK");
    expect(&stage.cluster, asked, &with_other_database, &["another database than 0"]);
    let undo = restore(&stage.cluster, asked, &before_init, &["deleted: 0", "overwritten: 1"]);

    let confirmation = next(&expect(&stage.cluster, asked, &undo, &["overwritten: 1", "brought back: 0"]));
    stage.fence("gone");
    expect(&stage.cluster, asked, &confirmation, &["nothing was restored", "are moving"]);
    stage.end_fence(true);
    expect(&stage.cluster, asked, &undo, &["stranded keys"]);
    let with_foreign_key = return_here(&stage);
    expect(&stage.cluster, asked, &with_foreign_key, &["stranded keys"]);

    // The map of that moment would mark the slot's keys as orphaned again, and the second restore would be refused.
    stage.a.orphaned = Slots::default();
    stage.store();
    for way in ["TRANSACTION", "SWAP", "TRANSACTION"] {
        says(&mut client, "FLUSHALL; SET new 1", "OK; OK");
        restore(
            &stage.cluster,
            asked,
            &format!("{with_foreign_key} BY {way}"),
            &["deleted: 1", "brought back: 1"],
        );
        says(&mut client, "GET k; DBSIZE; GET gone", &format!("1; 1; {}", stage.there("gone")));
    }
    says(&mut client, "DEBUG RELOAD", "OK");
    stage.cluster.wait_converged();
    stage.client(leader, "GET k; GET gone", &format!("1; {}", stage.there("gone")));
}

#[test]
fn a_cluster_from_a_backup_an_export_or_a_recovery_does_not_serve_by_the_old_map() {
    let _serial = serial(seconds(300));
    let (mut stage, home) = (Stage::start(), tempfile::tempdir().unwrap());
    let (leader, directory) = (stage.leader, home.path().to_str().unwrap());
    stage.client(leader, "SET k 1; SET gone 1", "OK; OK");
    stage.fence("gone");
    stage.end_fence(true);
    stage.client(leader, &format!("CONFIG SET raft.backup-dir {directory}"), "OK");
    let backup = back_up(stage.cluster.server_at(leader));
    let with_old_id = format!("RAFT.CLUSTER INIT {}", stage.cluster.field(leader, "raft_dbid"));
    let is_suspended = |server: &Server| {
        server.wait_leading();
        for line in ["GET k", "SET gone 2", &format!("RAFT.RESTORE BACKUP {backup}")] {
            let reply = server.connect().run(line);
            assert!(reply.is_error("") && reply.text().contains("RAFT.GROUP RESUME"), "{line}: {reply}");
        }
    };
    let found = |server: &Server, option: &str| {
        let mut admin = server.connect();
        says(&mut admin, &format!("{with_old_id}{option}"), "ERR this dataset is that of a group");
        assert!(admin.run(&format!("RAFT.CLUSTER INIT{option}")).text().starts_with("OK"));
        is_suspended(server);
    };

    let own = tempfile::tempdir().unwrap();
    std::fs::copy(&backup, own.path().join("dump.rdb")).unwrap();
    found(&Server::start(Setup::with_module().directory(own.path())), "");

    let plain = Setup::plain().server_arguments("--repl-diskless-sync-delay 0");
    let ((_files, plain), heir) =
        (load_export(plain, &["--all", directory]), Server::start(Setup::with_module()));
    says(&mut heir.connect(), &format!("REPLICAOF 127.0.0.1 {}", plain.port()), "OK");
    wait_for("the import", PATIENCE, || {
        heir.connect().run("INFO replication").text().contains("master_link_status:up")
    });
    found(&heir, " TAKEOVER");

    let ordinary = Cluster::start_calm(1);
    restore(&ordinary, 0, &format!("RAFT.RESTORE BACKUP {backup}"), &["brought back: 1"]);
    says(&mut ordinary.connect(0), "EXISTS k gone; SELECT 1; DBSIZE", "1; OK; 0");

    (0..3).for_each(|node| stage.cluster.kill(node));
    let log = stage.cluster.log_directory(leader);
    assert_eq!(
        raftlog_tool(&["recover", "--single", "--apply", log.to_str().unwrap()]).status.code(),
        Some(6)
    );
    stage.cluster.restart(leader);
    is_suspended(stage.cluster.server_at(leader));
}
