//! Shared values with which nothing can be committed, and the way back from them.

use super::{ok, refused, setting, wait_field};
use cluster::{Cluster, Fault, Options, PATIENCE, millis, seconds, serial, wait_for};

#[test]
fn override_takes_back_a_timeout_with_which_no_leader_is_elected() {
    let _serial = serial(seconds(180));
    let module_arguments = vec!["share-config=yes".into()];
    let mut cluster = Cluster::start_with(&Options { proxied: true, module_arguments, ..Options::default() });
    (0..3).for_each(|node| wait_field(&cluster, node, "raft_config_shared", "yes"));
    assert!(cluster.client().run("SET k precious").is_ok());
    let mut admin = cluster.connect(0);
    refused(&mut admin, "CONFIG SET raft.request-timeout 1 raft.election-timeout 5", "Write 5s");
    refused(&mut admin, "CONFIG SET maxmemory 4 maxmemory-policy allkeys-lru", "Write 4gb");
    refused(&mut admin, "CONFIG SET raft.override-config hz=1", "no shared setting");

    // No vote arrives within the timeout, so the reply may be lost with the leader.
    let ids = cluster.ids();
    (0..3).for_each(|node| cluster.isolate(&ids, node, Fault::Delay(millis(10))));
    admin.send(&["CONFIG", "SET", "raft.request-timeout", "1ms", "raft.election-timeout", "5ms"]).unwrap();
    let timeout_at = |cluster: &Cluster, node| setting(&mut cluster.connect(node), "raft.election-timeout");
    wait_for("the mistake", PATIENCE, || (0..3).any(|node| timeout_at(&cluster, node) == "5"));
    (0..3).for_each(|node| cluster.kill(node));

    // Node 0 has the way back in its configuration, and the others get it while they run.
    let overrides = "raft.election-timeout=1s,raft.request-timeout=100";
    let given = cluster.server_at(0).setup().module.iter().flatten().cloned();
    let given = given.chain([format!("override-config={overrides}")]).collect();
    cluster.server(0).set_module_arguments(given);
    (0..3).for_each(|node| cluster.restart(node));
    assert_eq!(timeout_at(&cluster, 0), "1000");
    for node in 1..3 {
        ok(&mut cluster.connect(node), &format!("CONFIG SET raft.override-config {overrides}"));
    }
    cluster.serving_leader();
    wait_field(&cluster, 0, "raft_differing_nodes", "3");
    let mut admin = cluster.connect(1);
    wait_for("the cluster's own timeouts to count", PATIENCE, || {
        admin.run("CONFIG SET raft.request-timeout 200").text().contains("(5 ms) must be more than twice")
    });
    wait_for("the correction", PATIENCE, || {
        admin.run("CONFIG SET raft.request-timeout 200 raft.election-timeout 2s").is_ok()
    });
    cluster.wait_converged();
    for node in 0..3 {
        assert!(cluster.connect(node).call(&["CONFIG", "SET", "raft.override-config", ""]).unwrap().is_ok());
        wait_for("the shared value", PATIENCE, || timeout_at(&cluster, node) == "2000");
    }
    wait_field(&cluster, 0, "raft_differing_nodes", "0");
    assert_eq!(cluster.client().run("GET k").text(), "precious");
}
