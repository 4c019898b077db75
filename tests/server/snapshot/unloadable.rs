//! Dumps that have the right checksum and do not load. A value of `tests/other-module` makes them, on every server.

use cluster::built::other_module;
use cluster::damage::raftlog_tool;
use cluster::{Cluster, Options, serial, wait_for};

use super::{LIMIT, NEVER, PATIENCE, calm, compact, dumps, options, write_keys};

/// With these numbers a value is dumped wrongly, or is dumped so that its module crashes at the load.
const SPOIL_DUMP: &str = "TDIGEST.ADD spoilt 666001";
const SPOIL_LOAD: &str = "TDIGEST.ADD spoilt 666002";
const NAMED: &str = "key \"spoilt\" of database 0";
/// Users who may not read the key can ask for `INFO` and the health.
const UNNAMED: &str = "refuses a key of database 0";

fn start() -> Cluster {
    let server_arguments = Some(format!("--loadmodule {} types", other_module().display()));
    calm(&Options { server_arguments, ..options(3, NEVER) })
}

fn health(cluster: &Cluster, node: usize) -> String {
    cluster.connect(node).run("RAFT.HEALTH CLUSTER").text()
}

fn base(cluster: &Cluster, node: usize) -> i64 {
    cluster.number(node, "raft_current_index") - cluster.number(node, "raft_log_entries")
}

fn await_health(cluster: &Cluster, node: usize, part: &str) {
    wait_for(&format!("the health to say {part}"), PATIENCE, || health(cluster, node).contains(part));
}

#[test]
fn dump_that_does_not_load_replaces_nothing_and_is_reported_until_its_key_is_mended() {
    let _serial = serial(LIMIT);
    let mut cluster = start();
    let (leader, node) = (cluster.leader(), cluster.follower());
    write_keys(&mut cluster.connect(leader), 0, 1000);
    cluster.wait_converged();
    compact(&cluster, node);
    let kept = dumps(&cluster.log_directory(node));
    let covered = cluster.number(node, "raft_snapshot_last_idx");
    cluster.connect(leader).run(SPOIL_DUMP);
    write_keys(&mut cluster.connect(leader), 1000, 1000);
    cluster.wait_converged();
    let refused = cluster.connect(node).run("RAFT.DEBUG COMPACT");
    assert!(refused.is_error("") && refused.text().contains(NAMED), "{refused}");
    assert!(dumps(&cluster.log_directory(node)) == kept && base(&cluster, node) <= covered);
    assert!(cluster.field(node, "raft_unloadable_dump").contains(UNNAMED));
    await_health(&cluster, leader, UNNAMED);
    let status = cluster.connect(leader).run("RAFT.STATUS").text();
    assert!(status.contains("unloadable-dump.md") && status.contains("\"spoilt\""), "{status}");

    cluster.connect(leader).run("DEL spoilt");
    await_health(&cluster, leader, "healthy");
    wait_for("the log to be purged", PATIENCE, || base(&cluster, node) > covered);
}

/// Gives a follower a snapshot that the loader refuses, as a release without the check has left it.
fn spoil_snapshot(cluster: &Cluster, node: usize) {
    let directory = cluster.log_directory(node);
    let rdb = directory.join(dumps(&directory).pop().expect("a snapshot"));
    let (sidecar, mut bytes) = (rdb.with_extension("about"), std::fs::read(&rdb).expect("read"));
    // The end mark and the checksum give way to a set of integers that is one byte long.
    bytes.truncate(bytes.len() - 9);
    bytes.extend(b"\xfe\x00\x0b\x06spoilt\x01x\xff\0\0\0\0\0\0\0\0");
    let mut about =
        redisraft_storage::snapshot::About::decode(&std::fs::read(&sidecar).expect("read"), &sidecar)
            .expect("a sidecar");
    (about.id.bytes, about.id.crc) = (bytes.len() as u64, crc32fast::hash(&bytes));
    std::fs::write(&rdb, bytes).and_then(|()| std::fs::write(&sidecar, about.encode())).expect("write");
}

fn await_purge(cluster: &Cluster, node: usize) {
    let log = cluster.log_directory(node);
    wait_for("the purge to be on disk", PATIENCE, || {
        redisraft_storage::log::Reader::open(&log).is_ok_and(|reader| reader.meta().base_index > 0)
    });
}

fn start_in_vain(cluster: &mut Cluster, node: usize) {
    cluster.server(node).relaunch();
    assert_ne!(cluster.server(node).wait_exit(), Some(0));
}

#[test]
fn node_whose_snapshot_ends_the_server_gets_another_from_a_peer() {
    let _serial = serial(LIMIT);
    let mut cluster = start();
    let (leader, node) = (cluster.leader(), cluster.follower());
    write_keys(&mut cluster.connect(leader), 0, 2000);
    cluster.wait_converged();
    compact(&cluster, node);
    await_purge(&cluster, node);
    cluster.kill(node);
    spoil_snapshot(&cluster, node);
    let verified = raftlog_tool(&["verify", "--deep", cluster.log_directory(node).to_str().expect("text")]);
    assert!(verified.status.code() == Some(1) && String::from_utf8_lossy(&verified.stdout).contains(NAMED));
    start_in_vain(&mut cluster, node);
    cluster.restart(node);
    cluster.wait_converged();
    assert!(cluster.server(node).log_text().contains(NAMED));
    assert_eq!(cluster.number(node, "raft_snapshots_received"), 1);
    await_health(&cluster, leader, "healthy");

    // The check has no modules, so it passes this snapshot.
    cluster.connect(leader).run(SPOIL_LOAD);
    write_keys(&mut cluster.connect(leader), 2000, 1);
    cluster.wait_converged();
    compact(&cluster, node);
    cluster.kill(node);
    cluster.connect(leader).run("DEL spoilt");
    (0..2).for_each(|_| start_in_vain(&mut cluster, node));
    cluster.restart(node);
    cluster.wait_converged();
    await_health(&cluster, leader, "healthy");
}
