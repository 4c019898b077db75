//! What the nodes of a group tell clients and monitoring.

use super::stage::Stage;
use cluster::{seconds, serial};

#[track_caller]
fn all_nodes_show(stage: &mut Stage, expected: &[(&str, &str)]) {
    stage.cluster.wait_converged();
    for node in 0..3 {
        for (line, part) in expected {
            let reply = stage.cluster.connect(node).run(line).text();
            assert!(reply.contains(part), "{line} at node {node} lacks '{part}': {reply}");
        }
    }
}

#[test]
fn every_node_describes_the_groups_a_fence_a_group_that_has_left_and_a_suspension() {
    let _serial = serial(seconds(120));
    let mut stage = Stage::before_init();
    assert!(!stage.cluster.info(stage.leader).contains_key("raft_group"));
    stage.store();
    stage.fence("foo");
    all_nodes_show(
        &mut stage,
        &[
            ("INFO raft", "raft_group:a\r\nraft_group_suspended:no\r\nraft_groups:2\r\n"),
            ("CLUSTER INFO", "cluster_raft_slots_fenced:1\r\n"),
            ("CLUSTER NODES", " connected 0-16383\n"),
            ("RAFT.STATUS", "the clients of 1 slot wait for group b"),
        ],
    );
    stage.end_fence(true);
    all_nodes_show(
        &mut stage,
        &[
            ("CLUSTER INFO", "cluster_raft_slots_owned:16383\r\n"),
            ("CLUSTER NODES", " connected 0-12181 12183-16383\n"),
            ("CLUSTER SLOTS", " 12182 12182 127.0.0.1 "),
            ("CLUSTER SHARDS", " slots 12182 12182 nodes "),
            ("RAFT.STATUS MAP", " slots 1 ranges 12182 "),
        ],
    );
    let before = stage.a.clone();
    stage.plan_fence_around(&before.owned());
    stage.plan_end(true);
    stage.a.leave().expect("no slots");
    stage.store();
    all_nodes_show(&mut stage, &[("CLUSTER NODES", " myself,slave - ")]);
    for line in ["CLUSTER NODES", "CLUSTER SHARDS"] {
        let reply = stage.cluster.connect(stage.leader).run(line).text();
        assert_eq!(reply.matches(" master").count(), 1, "{reply}");
    }
    stage.a = before;
    stage.a.cluster_id = None;
    stage.store();
    all_nodes_show(
        &mut stage,
        &[("RAFT.HEALTH CLUSTER", "UNHEALTHY"), ("CLUSTER INFO", "cluster_raft_group_suspended:1\r\n")],
    );
}
