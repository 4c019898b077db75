//! `raft.replace-lost-nodes`: a node that has lost its disk comes back by itself.

use cluster::load::Load;
use cluster::{Cluster, Options, PATIENCE, seconds, serial, wait_for};

#[test]
fn an_empty_leader_replaces_its_former_self_under_load() {
    let _serial = serial(seconds(240));
    let module_arguments = vec!["replace-lost-nodes=yes".to_string()];
    let mut cluster = Cluster::start_with(&Options { module_arguments, ..Options::default() });
    let load = Load::start(&cluster.ports(), 2);
    load.wait_for_more(50);
    let (lost, ids) = (cluster.leader(), cluster.ids());
    cluster.kill(lost);
    std::fs::remove_dir_all(cluster.log_directory(lost)).unwrap();
    cluster.restart(lost);
    let seeds: Vec<_> = cluster.ports().iter().map(|port| format!("127.0.0.1:{port}")).collect();
    assert!(cluster.connect(lost).run(&format!("CONFIG SET raft.seeds {}", seeds.join(","))).is_ok());
    wait_for("the empty node to vote", 2 * PATIENCE, || {
        cluster.info(lost).get("raft_is_voting").is_some_and(|votes| votes == "yes")
    });
    cluster.wait_voting(3);
    assert!(!ids.contains(&cluster.id(lost)));
    assert_eq!(cluster.number(lost, "raft_num_nodes"), 3);
    load.wait_for_more(50);
    cluster.finish(load);
}
