//! A new group must have the same settings as the other groups, where clients would notice a difference.

use super::{refuses, small};
use cluster::{CALM, Cluster, Deployment, Options, PATIENCE, seconds, serial, wait_for};

fn sharing(size: usize) -> Cluster {
    let arguments = CALM.iter().chain(&["share-config=yes", "move-pause=60000", "leader-wait-ms=60000"]);
    let module_arguments = arguments.map(|it| it.to_string()).collect();
    Cluster::start_with(&Options { size, module_arguments, ..Options::default() })
}

#[test]
fn join_gives_all_nodes_the_deployments_settings_and_a_restart_keeps_them() {
    let _serial = serial(seconds(240));
    let mut all = Deployment::of(vec![sharing(1)]);
    let common = "notify-keyspace-events xE maxmemory-policy volatile-ttl raft.once-retention-ms 7000";
    all.order(0, &format!("CONFIG SET {common} maxmemory 1gb"));
    all.groups.push(sharing(2));
    all.order(1, &format!("RAFT.GROUP JOIN b 127.0.0.1:{}", all.groups[0].port(0)));
    all.order(0, "RAFT.SLOTS BALANCE WAIT");

    let follower = all.groups[1].follower();
    all.groups[1].kill(follower);
    all.groups[1].restart(follower);
    for node in 0..2 {
        let value = |name: &str| all.groups[1].connect(node).run(&format!("CONFIG GET {name}")).text();
        wait_for("the settings", PATIENCE, || {
            common.split(' ').step_by(2).map(value).collect::<Vec<_>>().join(" ") == common
        });
        assert_eq!(value("maxmemory"), "maxmemory 0");
    }
}

#[test]
fn move_is_refused_while_settings_that_clients_notice_differ() {
    let _serial = serial(seconds(120));
    let all = small(2);
    all.order(1, "CONFIG SET maxmemory 1gb maxmemory-samples 9");
    for (name, value) in [
        ("notify-keyspace-events", "xE"),
        ("maxmemory-policy", "volatile-ttl"),
        ("raft.once-retention-ms", "7000"),
        ("raft.follower-proxy", "yes"),
        ("raft.quorum-reads", "no"),
    ] {
        all.order(0, &format!("CONFIG SET {name} {value}"));
        for line in ["RAFT.SLOTS MOVE 5 TO b", "RAFT.SLOTS BALANCE DRYRUN"] {
            refuses(&all, 1, line, &format!("from a to b: {name} is '{value}' at the source"));
        }
        all.order(1, &format!("CONFIG SET {name} {value}"));
    }
    assert_eq!(all.order(1, "RAFT.SLOTS MOVES"), "");
    all.order(0, "RAFT.SLOTS BALANCE WAIT");
}
