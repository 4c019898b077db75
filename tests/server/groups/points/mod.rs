//! Restore points: `RAFT.BACKUP ALL`, the schedule, and `RAFT.CLUSTER INIT FROM .. POINT`.

mod chain;
mod figures;

use super::refuses;
use crate::upgrade::former_module;
use cluster::damage::raftlog_tool;
use cluster::{Cluster, Deployment, Options, PATIENCE, Server, Value, seconds, serial, wait_for};

/// Each node keeps its backups in its own `dir`.
fn with_backups(size: usize) -> Options {
    Options { size, module_arguments: vec!["backup-dir=.".into()], ..Options::default() }
}

/// Repeats `RAFT.BACKUP ALL` until it succeeds, because a first backup or an election may take long. Returns the
/// point's name.
pub fn take_point(deployment: &Deployment, group: usize) -> String {
    let mut name = None;
    wait_for("a restore point", 2 * PATIENCE, || {
        let reply = deployment.run(group, "RAFT.BACKUP ALL").text();
        name = reply.strip_prefix("OK ").map(String::from);
        println!("{reply}");
        name.is_some()
    });
    name.unwrap()
}

/// Repeats `RAFT.BACKUP ALL` until it is refused with `reason`. Each attempt must fail, but a busy machine may cause
/// another reason first.
fn wait_refused(deployment: &Deployment, reason: &str) {
    wait_for(reason, PATIENCE, || {
        let reply = deployment.run(0, "RAFT.BACKUP ALL");
        assert!(reply.is_error("ERR no restore point was taken"), "{reply}");
        reply.text().contains(reason)
    });
}

/// The lines of `RAFT.BACKUP LIST` about points.
fn listed(server: &Server) -> Vec<String> {
    let reply = server.connect().call(&["RAFT.BACKUP", "LIST"]).ok().filter(|reply| !reply.is_error(""));
    reply.iter().flat_map(Value::array).map(Value::text).filter(|line| line.starts_with("point ")).collect()
}

fn set_all(deployment: &Deployment, value: &str) {
    let mut client = deployment.client();
    (0..20).for_each(|key| assert!(client.run(&format!("SET key{key} {value}")).is_ok()));
}

#[test]
fn point_is_listed_in_each_group_and_restores_all_of_them() {
    let _serial = serial(seconds(180));
    let mut deployment = Deployment::start(2, &with_backups(1));
    set_all(&deployment, "early");
    deployment.order(0, "RAFT.SLOTS MOVE 8192-16383 TO b WAIT");
    set_all(&deployment, "saved");
    let name = take_point(&deployment, 1);
    let [of_a, of_b] = [0, 1].map(|group| {
        listed(deployment.groups[group].server_at(0)).into_iter().find(|line| line.contains(&name)).unwrap()
    });
    assert!(of_a == of_b && of_a.contains(" a=") && of_a.contains(" b="), "{of_a}, {of_b}");
    set_all(&deployment, "discarded");
    deployment.order(0, "RAFT.SLOTS MOVE 0-4095 TO b WAIT");
    take_point(&deployment, 0);

    let fresh = || Cluster::start_apart(&Options { size: 1, ..Options::default() });
    let mut lost = std::mem::replace(&mut deployment.groups, vec![fresh(), fresh()]);
    lost.iter_mut().for_each(|group| group.kill(0));
    for (at, group) in deployment.groups.iter().enumerate() {
        let directory = lost[at].server_at(0).directory().to_str().unwrap();
        let shown = String::from_utf8(raftlog_tool(&["backups", directory]).stdout).unwrap();
        assert!(
            shown.contains(&format!("point    {name}  group {}  entries a=", Deployment::name(at))),
            "{shown}"
        );
        let init =
            |rest: &str| group.connect(0).run(&format!("RAFT.CLUSTER INIT FROM {directory} {rest}")).text();
        assert!(init("POINT yesterday").contains("is not the name of a restore point"));
        assert!(init(&format!("POINT {name} ENTRY 5")).contains("write RAFT.CLUSTER INIT"));
        assert!(init("POINT 20200101T000000Z-00000000").contains("has no restore point 2020"));
        assert!(
            init(&format!("point {}", name.to_lowercase())).contains(&format!("of the restore point {name}"))
        );
        group.server_at(0).wait_leading();
    }
    refuses(&deployment, 0, "RAFT.BACKUP ALL", "no restore point was taken");
    for group in 0..2 {
        deployment
            .order(group, &format!("RAFT.GROUP RESUME 127.0.0.1:{}", deployment.groups[1 - group].port(0)));
    }
    let mut client = deployment.client();
    (0..20).for_each(|key| assert_eq!(client.run(&format!("GET key{key}")).text(), "saved"));
}

#[test]
fn each_scheduled_backup_gets_a_point() {
    let _serial = serial(seconds(180));
    let deployment = Deployment::start(2, &with_backups(1));
    let node = deployment.groups[1].server_at(0);
    wait_for("a point that nobody has asked for", PATIENCE, || !listed(node).is_empty());
    wait_for("its age", PATIENCE, || deployment.groups[1].number(0, "raft_backup_point_age") >= 0);
    for command in ["RAFT.STATUS", "RAFT.STATUS ALL"] {
        wait_for(command, PATIENCE, || {
            deployment.run(1, command).text().contains("the last restore point is ")
        });
    }
    deployment.order(0, "CONFIG SET raft.backup-interval 2s");
    wait_for("points for the backups of the other group", PATIENCE, || listed(node).len() >= 4);
}

#[test]
fn refusal_names_the_group_that_lacks_backups_or_is_silent() {
    let _serial = serial(seconds(180));
    let groups = vec![Cluster::start_with(&with_backups(1)), Cluster::start(1)];
    assert!(groups[0].client().run("RAFT.BACKUP ALL").text().contains("not a group: use RAFT.BACKUP NOW"));
    let mut deployment = Deployment::of(groups);
    wait_for("the first backup", PATIENCE, || deployment.groups[0].number(0, "raft_backup_last_time") > 0);
    wait_refused(&deployment, "group b: it takes no backups: set raft.backup-dir");
    deployment.groups[1].server(0).pause();
    wait_refused(&deployment, "group b does not answer");
}

#[test]
fn point_needs_only_the_rights_of_backups_and_of_groups() {
    let _serial = serial(seconds(180));
    let mut options = with_backups(1);
    options.module_arguments.extend(["cluster-user=peer".into(), "cluster-password=secret".into()]);
    options.server_arguments =
        Some("--user peer on >secret +raft.step +raft.changes --user cron on >secret +raft.backup".into());
    let deployment = Deployment::start(2, &options);
    let mut cron = deployment.groups[0].connect(0);
    assert!(cron.run("AUTH cron secret").is_ok());
    assert!(cron.run("RAFT.STEP * POINT HOLD 1000").is_error("NOPERM"));
    wait_for("a restore point", PATIENCE, || {
        cron.call(&["RAFT.BACKUP", "ALL"]).unwrap().text().starts_with("OK ")
    });
}

#[test]
fn clients_go_on_if_a_hold_is_never_released() {
    let _serial = serial(seconds(120));
    let deployment = super::small(1);
    assert_eq!(deployment.run(0, &format!("RAFT.STEP * POINT HOLD {}", u64::MAX)).array().len(), 2);
    set_all(&deployment, "written");
}

#[test]
fn groups_of_both_releases_take_a_point_whichever_is_asked() {
    let _serial = serial(seconds(240));
    let start = |library| Cluster::start_with(&Options { library, ..with_backups(1) });
    let deployment = Deployment::of(vec![start(None), start(Some(former_module()))]);
    deployment.order(0, "RAFT.SLOTS BALANCE WAIT");
    for asked in 0..2 {
        let name = take_point(&deployment, asked);
        for group in &deployment.groups {
            assert!(listed(group.server_at(0)).iter().any(|line| line.contains(&name)), "{name}");
            assert_eq!(group.field(0, "raft_backup_failure"), "");
        }
    }
}
