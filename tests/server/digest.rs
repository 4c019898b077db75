//! Nodes compare their datasets, and a node that differs loads the leader's dataset.

mod other_types;
pub mod slices;

use cluster::{
    Cluster, Options, PATIENCE, Server, Setup, Value, compile_library, millis, parse_info, seconds, serial,
    wait_for,
};
use std::path::PathBuf;

/// The module whose command changes one server's dataset, past all others.
pub fn stray_module(directory: &tempfile::TempDir) -> PathBuf {
    compile_library(directory.path(), "stray", include_str!("../digest/stray.c"))
}

fn start(directory: &tempfile::TempDir) -> Cluster {
    start_with(Some(format!("--loadmodule {}", stray_module(directory).display())))
}

fn start_with(server_arguments: Option<String>) -> Cluster {
    let mut cluster = Cluster::start_with(&Options { server_arguments, ..Options::default() });
    cluster.calm();
    let mut client = cluster.client();
    for command in [
        "SET text value",
        "SET number 12345",
        "SET late value EX 1000",
        "RPUSH list a b c",
        "SADD set a 1 c",
        "ZADD sorted 1.5 a 2 b",
        "HSET hash a 1 b two",
        "XADD stream * field value",
        "PFADD log a b",
    ] {
        let reply = client.repeat(&command.split(' ').collect::<Vec<_>>());
        assert!(!matches!(reply, Value::Error(_)), "{command}: {reply}");
    }
    cluster
}

/// Asks until no dump or load is in the way.
fn compare(cluster: &Cluster, leader: usize) -> Value {
    let mut reply = Value::Nil;
    wait_for("a comparison", PATIENCE, || {
        reply = cluster.connect(leader).run("RAFT.DEBUG DIGEST");
        !reply.is_error("ERR datasets were not compared")
    });
    reply
}

fn assert_agreement(cluster: &Cluster, leader: usize) {
    let reply = compare(cluster, leader).text();
    assert!(reply.starts_with("3 of 3 nodes agree at entry "), "{reply}");
}

#[test]
fn a_follower_with_another_dataset_takes_that_of_the_others() {
    let _serial = serial(seconds(240));
    let directory = tempfile::tempdir().expect("a directory");
    let mut cluster = start(&directory);
    let leader = cluster.leader();
    assert_agreement(&cluster, leader);
    wait_for("INFO to show it", PATIENCE, || cluster.field(leader, "raft_digest_equal_nodes") == "3");

    let follower = cluster.follower();
    cluster.wait_converged();
    assert_eq!(cluster.local(follower, "stray.set text another").text(), "1");
    assert_ne!(cluster.digest(follower), cluster.digest(leader));
    let reply = compare(&cluster, leader);
    let expected = format!("ERR the dataset of node {} differs", cluster.id(follower));
    assert!(reply.is_error(&expected), "{reply}");
    cluster.wait_converged();
    assert_eq!(cluster.local(follower, "GET text").text(), "value");
    // It takes part in a comparison only when it follows the log again.
    wait_for("the node to know", PATIENCE, || {
        let info = cluster.info(follower);
        info["raft_dataset_differs"] == "no" && info["raft_state"] == "up"
    });
    assert_agreement(&cluster, leader);
}

#[test]
fn a_wrong_dataset_that_is_in_a_snapshot_is_replaced_where_nobody_writes() {
    let _serial = serial(seconds(240));
    let directory = tempfile::tempdir().expect("a directory");
    let mut cluster = start(&directory);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    cluster.wait_converged();
    assert_eq!(cluster.local(follower, "stray.set text another").text(), "1");
    assert!(cluster.connect(follower).run("RAFT.DEBUG COMPACT").is_ok());
    assert!(compare(&cluster, leader).is_error("ERR the dataset of node"));
    wait_for("a snapshot", PATIENCE, || cluster.number(follower, "raft_snapshots_received") == 1);
    cluster.kill(follower);
    cluster.restart(follower);
    cluster.wait_converged();
    assert_eq!(cluster.local(follower, "GET text").text(), "value");
}

#[test]
fn leaders_dataset_replaces_that_of_the_majority_which_is_kept_until_an_erasure() {
    let _serial = serial(seconds(240));
    let directory = tempfile::tempdir().expect("a directory");
    let mut cluster = start(&directory);
    cluster.wait_converged();
    let (leader, follower) = (cluster.leader(), cluster.follower());
    assert_eq!(cluster.local(leader, "stray.set text another").text(), "1");
    let reply = compare(&cluster, leader);
    assert!(
        reply.text().ends_with("it will be replaced by the leader's, which clients have read"),
        "{reply}"
    );
    cluster.wait_converged();
    assert_eq!(cluster.local(follower, "GET text").text(), "another");

    let name = format!("replaced-raft-{}-{}.rdb", cluster.field(follower, "raft_dbid"), cluster.id(follower));
    let kept = cluster.server_at(follower).directory().join(name);
    std::fs::copy(&kept, directory.path().join("dump.rdb")).expect("the dataset that has lost");
    let plain = Server::start(Setup::plain().directory(directory.path()));
    assert_eq!(plain.connect().run("GET text").text(), "value");
    wait_for("the erasure", PATIENCE, || cluster.connect(follower).run("RAFT.DEBUG COMPACT ERASE").is_ok());
    wait_for("the file to go", PATIENCE, || !kept.exists());
}

/// Only the leader deletes what has expired, and each server draws the graph of a vector set at random.
#[test]
fn nodes_agree_about_data_that_has_expired_and_about_vector_sets() {
    let _serial = serial(seconds(240));
    let mut cluster = start_with(None);
    let leader = cluster.leader();
    let mut connection = cluster.connect(leader);
    assert!(connection.run("DEBUG SET-ACTIVE-EXPIRE 0").is_ok());
    let mut run_if_known = |command: &str| {
        let reply = connection.run(command);
        assert!(!reply.is_error("") || reply.is_error("ERR unknown command"), "{command}: {reply}");
    };
    for number in 0..200 {
        run_if_known(&format!("VADD vectors VALUES 3 {number} {} 1 element:{number}", number * number % 17));
        run_if_known(&format!("HSET long field:{number} {}", "v".repeat(80)));
    }
    for command in [
        "SET expired value PX 20",
        "HPEXPIRE hash 20 FIELDS 1 a",
        "HPEXPIRE long 20 FIELDS 2 field:1 field:2",
        "HEXPIRE long 1000 FIELDS 1 field:3",
        "XGROUP CREATE stream group 0",
        "XREADGROUP GROUP group consumer STREAMS stream >",
        "XREADGROUP GROUP group consumer STREAMS stream 0",
        "SET last value PX 20",
    ] {
        run_if_known(command);
    }
    wait_for("the times to be over", PATIENCE, || connection.run("GET last") == Value::Nil);
    assert_agreement(&cluster, leader);

    // A node that has loaded all this from a snapshot.
    let follower = cluster.follower();
    assert!(cluster.connect(follower).run("RAFT.DEBUG COMPACT").is_ok());
    cluster.kill(follower);
    cluster.restart(follower);
    wait_for("the restarted node to take part", PATIENCE, || {
        let reply = compare(&cluster, leader);
        assert!(!reply.text().contains("differ"), "{reply}");
        reply.text().starts_with("3 of 3 nodes agree")
    });
}

/// The child's own pages are those that it has copied, and those that the server has changed or given back meanwhile.
#[test]
fn the_child_copies_little_of_the_dataset() {
    let _serial = serial(seconds(240));
    let cluster = Cluster::start_calm(1);
    let fill = "for i = 1, 2e4 do redis.call('SET', ARGV[1] .. i, string.rep('v', i % 400), 'EX', 9999) end";
    for round in 0..8 {
        cluster.client().repeat(&["EVAL", fill, "0", &format!("{round}:")]);
    }
    let (pid, mut connection) = (cluster.server_at(0).pid().expect("running"), cluster.connect(0));
    let read = |file: String| std::fs::read_to_string(format!("/proc/{file}")).unwrap_or_default();
    let (mut most_kb, mut is_ended_first) = (0, false);
    wait_for(
        "a child that is seen at work, and that the kernel would end before its server",
        PATIENCE,
        || {
            std::thread::scope(|scope| {
                let comparison = scope.spawn(|| connection.run("RAFT.DEBUG DIGEST"));
                while !comparison.is_finished() {
                    for child in read(format!("{pid}/task/{pid}/children")).split_whitespace() {
                        let memory = parse_info(&read(format!("{child}/smaps_rollup")));
                        let copied = memory
                            .get("Private_Dirty")
                            .and_then(|kb| kb.split_whitespace().next()?.parse().ok());
                        most_kb = most_kb.max(copied.unwrap_or(0_u64));
                        is_ended_first |= read(format!("{child}/oom_score_adj")) == "1000\n";
                    }
                    std::thread::sleep(millis(5));
                }
            });
            most_kb > 0 && is_ended_first
        },
    );
    let used_kb =
        parse_info(&connection.run("INFO memory").text())["used_memory"].parse::<u64>().expect("a number")
            >> 10;
    assert!(most_kb < used_kb / 2, "the child has copied {most_kb} of {used_kb} kB");
}

/// A node that does not know its server uses `DEBUG DIGEST`, and says so in its log.
#[test]
fn the_digest_is_that_of_the_server_for_every_kind_of_value() {
    let _serial = serial(seconds(240));
    let directory = tempfile::tempdir().expect("a directory");
    let mut cluster = start(&directory);
    let fill = "for _, db in ipairs({0, 3, 15}) do redis.call('SELECT', db) for i = 1, 600 do \
        redis.call('SET', 'number' .. i, i * i) redis.call('SET', 'text' .. i, string.rep('t', i - 1), 'EX', 9999) \
        redis.call('RPUSH', 'long list', i) redis.call('SADD', 'long set', 'm' .. i) \
        redis.call('HSET', 'long hash', i, i) redis.call('ZADD', 'long sorted', i / 7, i) end \
        redis.call('SETRANGE', 'huge', 300000, 'x') redis.call('EXPIRE', 'long set', 9999) end return 1";
    assert_eq!(cluster.client().repeat(&["EVAL", fill, "0"]).integer(), 1);
    let (expected, leader) = (cluster.wait_converged(), cluster.leader());
    assert!(cluster.connect(leader).run("CONFIG SET loglevel verbose raft.loglevel verbose").is_ok());
    assert_agreement(&cluster, leader);
    let log = cluster.server_at(leader).log_text();
    assert!(log.contains(&format!("the digest of the dataset is {expected}")), "{expected} is not in {log}");
    assert!(!log.contains("comparing by DEBUG DIGEST"), "{log}");
}
