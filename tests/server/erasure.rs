//! `RAFT.DEBUG COMPACT ERASE`, judged by the bytes of each node's directory.

use crate::advice::wait_reply;
use crate::manual::{block, follow};
use crate::sites::start_with_witness;
use cluster::load::{Load, noise};
use cluster::{Cluster, Options, seconds, serial};
use std::process::Command;

const HOSTS: [&str; 3] = ["host-1", "host-2", "host-3"];
const SECRET: &str = "to-be-erased";

fn options() -> Options {
    let module_arguments = vec!["log-segment-size=64kb".into()];
    Options { module_arguments, server_arguments: Some("--rdbcompression no".into()), ..Options::default() }
}

/// The files with the secret in a node's directory.
fn traces(cluster: &Cluster, node: usize) -> String {
    let grep = Command::new("grep").args(["-rls", SECRET]).arg(cluster.server_at(node).directory()).output();
    String::from_utf8(grep.expect("grep").stdout).expect("paths")
}

/// Leaves the secret in the snapshot, and in active, free and recycled segments, and then deletes it.
fn write_and_delete(cluster: &mut Cluster) {
    let mut client = cluster.client();
    assert!(client.repeat(&["SET", "key", "kept"]).is_ok());
    for round in 0..2 {
        for number in 0..12 {
            let value = format!("{SECRET}{}{SECRET}", noise(100 * round + number, 15_000));
            assert!(client.repeat(&["SET", "person", &value]).is_ok());
        }
        for node in 0..cluster.size() {
            wait_reply(cluster.server_at(node), "RAFT.DEBUG COMPACT", "OK");
        }
    }
    assert!(client.repeat(&["SET", "person", SECRET]).is_ok());
    assert!(!client.repeat(&["DEL", "person"]).is_error(""));
    (0..cluster.size()).for_each(|node| assert_ne!(traces(cluster, node), ""));
}

fn assert_erased(cluster: &Cluster) {
    (0..cluster.size()).for_each(|node| assert_eq!(traces(cluster, node), "", "node {node}"));
}

#[test]
fn erased_value_is_in_no_file_of_any_node_of_a_quiet_cluster() {
    let _serial = serial(seconds(300));
    let mut cluster = start_with_witness(options());
    write_and_delete(&mut cluster);
    assert!(cluster.connect(0).run("RAFT.DEBUG COMPACT ERASE 1").is_error("ERR RAFT.DEBUG COMPACT takes"));
    // The second time there is no entry left to purge.
    for _ in 0..2 {
        follow(&block("erase.md", "COMPACT ERASE"), &HOSTS, &mut cluster);
        assert_erased(&cluster);
    }
    (0..3).for_each(|node| cluster.kill(node));
    (0..3).for_each(|node| cluster.restart(node));
    assert_eq!(cluster.client().repeat(&["GET", "key"]).text(), "kept");
    assert!(cluster.client().repeat(&["SET", "key", "later"]).is_ok());
}

#[test]
fn erasure_under_load_loses_no_write_and_waits_for_no_member_that_is_down() {
    let _serial = serial(seconds(300));
    let mut cluster = Cluster::start_with(&Options { replication: true, ..options() });
    write_and_delete(&mut cluster);
    let down = cluster.follower();
    cluster.kill_noticed(down);
    let load = Load::start(&cluster.ports(), 2);
    for node in cluster.running() {
        load.wait_for_more(10);
        wait_reply(cluster.server_at(node), "RAFT.DEBUG COMPACT ERASE", "OK");
        assert_eq!(traces(&cluster, node), "");
    }
    cluster.restart(down);
    wait_reply(cluster.server_at(down), "RAFT.DEBUG COMPACT ERASE", "OK");
    assert_erased(&cluster);
    cluster.finish(load);
}
