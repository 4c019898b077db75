//! The path of the log comes to name another directory while the node runs.

use cluster::{Cluster, Options, PATIENCE, Server, Setup, holds_within, seconds, serial, wait_for};
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::path::Path;

const DISPLACED: &str = "is no longer the directory that was opened";

fn contents(directory: &Path) -> BTreeMap<OsString, u32> {
    let files = fs::read_dir(directory).expect("a directory").flatten();
    files.map(|file| (file.file_name(), crc32fast::hash(&fs::read(file.path()).expect("a file")))).collect()
}

/// Leaves the log of a node that has stopped at `path`.
fn put_other_log(path: &Path) {
    let mut other = Server::start(Setup::with_module());
    assert!(other.connect().run("RAFT.CLUSTER INIT").text().starts_with("OK"));
    other.wait_leading();
    assert!(other.connect().run("SET whose theirs").is_ok());
    other.kill();
    fs::rename(other.directory().join("raftlog"), path).expect("moved");
}

#[test]
fn node_leaves_another_log_at_its_path_alone_and_resumes_when_its_own_is_back() {
    let _serial = serial(seconds(120));
    let module_arguments = ["log-segment-size=64kb", "log-max-file-size=200kb"].map(String::from).to_vec();
    let mut cluster = Cluster::start_with(&Options { module_arguments, ..Options::default() });
    let node = cluster.serving_leader();
    let log = cluster.log_directory(node);
    let [hidden, other] = ["hidden", "other"].map(|name| log.with_file_name(name));
    put_other_log(&other);
    let before = contents(&other);
    fs::rename(&log, &hidden).and_then(|()| fs::rename(&other, &log)).expect("swapped");

    wait_for("another leader", PATIENCE, || cluster.find_leader().is_some_and(|leader| leader != node));
    assert!(cluster.connect(node).run("RAFT.HEALTH").text().contains(DISPLACED));
    assert_eq!(cluster.connect(node).run("RAFT.HEALTH LIVE").text(), "live");
    let (mut client, value) = (cluster.client(), "x".repeat(20_000));
    (0..30).for_each(|key| assert!(client.repeat(&["SET", &key.to_string(), &value]).is_ok()));
    wait_for("the others to tell why", PATIENCE, || {
        cluster.connect((node + 1) % 3).run("RAFT.STATUS MAP").to_string().contains(DISPLACED)
    });
    assert_eq!(contents(&log), before);
    assert_eq!(cluster.server(node).log_text().matches(DISPLACED).count(), 1);

    fs::rename(&log, &other).and_then(|()| fs::rename(&hidden, &log)).expect("swapped back");
    wait_for("health", PATIENCE, || cluster.connect(node).run("RAFT.HEALTH CLUSTER").text() == "healthy");
    cluster.kill(node);
    cluster.restart(node);
    cluster.wait_converged();
}

#[test]
fn lone_node_whose_log_is_removed_keeps_its_data_and_acknowledges_no_write() {
    let _serial = serial(seconds(60));
    let server = Server::start(Setup::with_module().module_argument("disk-stall-limit=500"));
    assert!(server.connect().run("RAFT.CLUSTER INIT").text().starts_with("OK"));
    server.wait_leading();
    assert!(server.connect().run("SET before 1").is_ok());
    // The log may be preparing a segment.
    wait_for("the removal", PATIENCE, || fs::remove_dir_all(server.directory().join("raftlog")).is_ok());
    wait_for("the node to notice", PATIENCE, || server.field("raft_stalled") == "yes");
    assert!(server.field("raft_hazard").contains(DISPLACED));
    let (commit, mut writer) = (server.field("raft_commit_index"), server.connect());
    writer.send(&["SET", "after", "1"]).expect("sent");
    wait_for("the outage", PATIENCE, || server.log_text().contains("New writes are refused"));
    assert_eq!(server.field("raft_commit_index"), commit);
    cluster::require!(server.field("raft_server_checked") == "yes", "reads that pass a held write");
    assert_eq!(server.connect().run("GET before").text(), "1");
}

#[test]
fn log_that_appears_after_the_start_survives_init_and_join() {
    let _serial = serial(seconds(60));
    let (cluster, mut server) = (Cluster::start(1), Server::start(Setup::with_module()));
    let log = server.directory().join("raftlog");
    put_other_log(&log);
    let before = contents(&log);
    for command in ["RAFT.CLUSTER INIT".into(), format!("RAFT.CLUSTER JOIN 127.0.0.1:{}", cluster.port(0))] {
        let refusal = server.connect().run(&command).text();
        assert!(refusal.contains("already holds a log"), "{refusal}");
        assert_eq!(contents(&log), before, "{command}");
    }
    assert_eq!(cluster.number(0, "raft_num_nodes"), 1, "nobody was invited");
    server.kill();
    server.restart();
    assert!(holds_within(PATIENCE, || server.connect().run("GET whose").text() == "theirs"));
}
