//! A log that grows with its snapshot, at the default of `raft.log-max-file-size`.

use super::{LIMIT, PATIENCE, calm};
use cluster::{Cluster, Options, serial, wait_for};

fn options() -> Options {
    Options { module_arguments: vec!["log-segment-size=1mb".to_string()], ..Options::default() }
}

fn write_megabytes(cluster: &Cluster, node: usize, count: usize) {
    let (mut connection, value) = (cluster.connect(node), "x".repeat(1_000_000));
    for key in 0..count {
        assert!(connection.call(&["SET", &key.to_string(), &value]).expect("an answer").is_ok());
    }
}

/// Node 2 misses 20 MB of writes to 24 MB of data, a snapshot on both other nodes, and a change of leader. Returns how many
/// snapshots it is sent afterwards.
fn snapshots_sent_after_an_absence(cluster: &mut Cluster) -> i64 {
    cluster.transfer(0);
    write_megabytes(cluster, 0, 24);
    cluster.wait_converged();
    cluster.kill(2);
    write_megabytes(cluster, 0, 20);
    cluster.wait_converged();
    for node in [0, 1] {
        assert!(cluster.connect(node).run("CONFIG SET rdbcompression no").is_ok());
        assert!(cluster.connect(node).run("RAFT.DEBUG COMPACT").is_ok());
    }
    cluster.transfer(1);
    cluster.restart(2);
    cluster.wait_converged();
    cluster.number(2, "raft_snapshots_received")
}

#[test]
fn a_node_that_has_missed_less_than_a_snapshot_is_sent_the_entries() {
    let _serial = serial(LIMIT);
    let mut cluster = calm(&options());
    assert_eq!(snapshots_sent_after_an_absence(&mut cluster), 0);
    wait_for("the kept entries to be purged", PATIENCE, || cluster.number(0, "raft_file_size") < 19_000_000);
}
