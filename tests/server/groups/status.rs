//! `RAFT.STATUS ALL` and `RAFT.HEALTH ALL`.

use super::held::HeldMove;
use super::small;
use crate::backups::back_up;
use crate::upgrade::former_module;
use cluster::{Cluster, Deployment, Options, PATIENCE, holds_within, seconds, serial, slow_script, wait_for};

/// Waits until the node's reply contains all `parts`. Each run of whitespace counts as one space.
#[track_caller]
fn wait_reply(group: &Cluster, node: usize, line: &str, parts: &[&str]) -> String {
    let mut text = String::new();
    let has_all = holds_within(PATIENCE, || {
        text = Vec::from_iter(group.connect(node).run(line).text().split_whitespace()).join(" ");
        parts.iter().all(|part| text.contains(part))
    });
    assert!(has_all, "{line} lacks one of {parts:?}: {text}");
    text
}

fn wait_served(group: &Cluster, node: usize) {
    wait_for("all slots to be served", PATIENCE, || {
        group.connect(node).run("RAFT.HEALTH ALL").text() == "served"
    });
}

#[test]
fn any_node_shows_all_groups_and_fails_only_while_a_slot_is_not_served() {
    let _serial = serial(seconds(300));
    let options = Options { module_arguments: vec!["move-pause=60000".into()], ..Options::default() };
    let mut groups = [1, 3].map(|size| Cluster::start_with(&Options { size, ..options.clone() }));
    assert!(groups[0].connect(0).run("RAFT.HEALTH ALL").text().contains("not a group"));
    groups.iter_mut().for_each(Cluster::calm);
    let (mut all, backups) = (Deployment::of(groups.into()), tempfile::tempdir().unwrap());
    all.order(0, "RAFT.SLOTS BALANCE WAIT");
    all.order(
        0,
        &format!("CONFIG SET raft.backup-dir {} maxmemory-policy volatile-ttl", backups.path().display()),
    );
    back_up(all.groups[0].server_at(0));
    let [a, b] = &mut all.groups[..] else { unreachable!() };
    let (leader, follower) = (b.leader(), b.follower());
    let module = a.field(0, "raft_version");
    let rows =
        [format!("a 8192 healthy 1 of 1 0 {module} "), format!(" s b 8192 healthy 3 of 3 1 {module} ")];
    let difference = "off * the groups DIFFER in maxmemory-policy: 'volatile-ttl' in a; 'noeviction' in b";
    wait_reply(b, follower, "RAFT.STATUS ALL", &["Healthy: 2 groups", &rows[0], &rows[1], difference]);

    b.server(follower).pause();
    let problem = format!("group b: 127.0.0.1:{}", b.port(follower));
    wait_reply(
        a,
        0,
        "raft.status all",
        &["UNHEALTHY: 1 of 2 groups, but all", "UNHEALTHY 2 of 3 0", &problem],
    );
    wait_served(a, 0);

    b.kill(leader);
    let outage = "group b does not serve the slots 8192-16383";
    for (group, node) in [(&*a, 0), (&*b, 3 - leader - follower)] {
        wait_reply(group, node, "RAFT.HEALTH ALL", &["UNSERVED", outage]);
    }
    assert_eq!(a.connect(0).run("RAFT.HEALTH CLUSTER").text(), "healthy");
    b.server(3 - leader - follower).pause();
    wait_reply(
        a,
        0,
        "RAFT.STATUS ALL",
        &["SOME SLOTS ARE NOT SERVED", &rows[0], "b 8192 SILENT unknown", outage],
    );
}

#[test]
fn slot_behind_a_stuck_fence_is_not_served() {
    let _serial = serial(seconds(120));
    let all = small(2);
    let _held = HeldMove::begin(&all);
    let stuck = "UNSERVED group a does not serve the slots 0: they are fenced for group c";
    wait_reply(&all.groups[1], 0, "RAFT.HEALTH ALL", &[stuck]);
    wait_reply(&all.groups[1], 0, "RAFT.STATUS ALL", &["move held copying: 1-16383 from a to b"]);
}

#[test]
fn health_all_needs_no_new_right_and_is_refused_in_a_transaction_or_during_a_script() {
    let _serial = serial(seconds(120));
    let module_arguments = vec!["cluster-user=peer".into(), "cluster-password=secret".into()];
    let a = Cluster::start_with(&Options { size: 1, module_arguments, ..Options::default() });
    let all = Deployment::of(vec![a]);
    let a = &all.groups[0];
    wait_reply(a, 0, "RAFT.HEALTH ALL", &["UNSERVED", "refused the credentials"]);
    all.order(0, "ACL SETUSER peer on >secret +raft.step +raft.changes");
    wait_served(a, 0);
    wait_reply(a, 0, "RAFT.STATUS ALL", &["a 16384 serves 1 of 1", "lacks +raft.status"]);
    all.order(0, "ACL SETUSER peer +raft.status");
    wait_reply(a, 0, "RAFT.STATUS ALL", &["a 16384 healthy"]);

    let (mut slow, mut other) = (a.connect(0), a.connect(0));
    let replies = ["MULTI", "RAFT.HEALTH ALL", "EXEC"].map(|line| other.run(line).text());
    assert!(replies[2].contains("inside a transaction"), "{replies:?}");
    assert!(other.run("CONFIG SET busy-reply-threshold 10").is_ok());
    slow.send(&["EVAL", &slow_script(PATIENCE, "return 1"), "0"]).unwrap();
    wait_for("the script", PATIENCE, || other.run("PING").is_error("BUSY"));
    assert!(other.run("RAFT.HEALTH ALL").is_error("BUSY"));
    assert!(other.run("SCRIPT KILL").is_ok());
    wait_served(a, 0);
}

#[test]
fn groups_of_both_releases_show_each_other_and_compare_their_settings() {
    let _serial = serial(seconds(120));
    let module_arguments = vec!["share-config=yes".into(), "move-pause=60000".into()];
    let start = |library| {
        Cluster::start_with(&Options {
            size: 1,
            library,
            module_arguments: module_arguments.clone(),
            ..Options::default()
        })
    };
    let all = Deployment::of(vec![start(Some(former_module())), start(None)]);
    all.order(1, "RAFT.SLOTS BALANCE WAIT");
    all.order(1, "CONFIG SET maxmemory-policy volatile-ttl");
    let [a, b] = [0, 1].map(|group| {
        let module = all.groups[group].field(0, "raft_version");
        format!("{} 8192 healthy 1 of 1 0 {module} ", Deployment::name(group))
    });
    for group in &all.groups {
        wait_served(group, 0);
        wait_reply(group, 0, "RAFT.STATUS ALL", &[&a, &b, "the groups DIFFER in maxmemory-policy"]);
    }
}
