//! Servers whose `rename-command` has removed commands: the module works, or says what it needs.

use crate::start::refused;
use cluster::{Cluster, Options, PATIENCE, Setup, seconds, serial, wait_for};

/// Two blanks make an empty argument.
pub fn without(names: &str) -> String {
    names.split(' ').map(|name| format!("--rename-command {name} ")).collect::<Vec<_>>().join(" ")
}

#[test]
fn a_command_that_the_log_or_the_module_needs_cannot_be_removed() {
    let _serial = serial(seconds(90));
    for (name, reason) in [
        ("DEL", "expired"),
        ("RPOPLPUSH", "remove BRPOPLPUSH too"),
        ("MULTI", "transactions"),
        ("CONFIG", "settings"),
        ("COMMAND", "learns"),
    ] {
        refused(Setup::with_module().server_arguments(&without(name)), &["rename-command", name, reason]);
    }
}

#[test]
fn a_cluster_works_without_other_commands_and_says_what_it_lacks() {
    let _serial = serial(seconds(120));
    let removed = without("FLUSHALL FLUSHDB KEYS BGSAVE DEBUG UNLINK BRPOPLPUSH RPOPLPUSH RPUSH");
    let server_arguments = Some(format!("{removed} --lazyfree-lazy-expire yes"));
    let module_arguments = vec!["once-retention-ms=1".to_owned()];
    let mut cluster =
        Cluster::start_with(&Options { size: 2, server_arguments, module_arguments, ..Options::default() });
    cluster.calm();
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let log = cluster.server_at(leader).log_text();
    for warning in
        ["removed DEBUG: the dataset of this node is not compared if", "removed RPUSH: nodes may differ"]
    {
        assert!(log.contains(warning), "{log}");
    }
    let mut connection = cluster.connect(leader);
    assert!(connection.run("SET soon 1 PX 1").is_ok());
    wait_for("the key to expire", PATIENCE, || connection.run("EXISTS soon").integer() == 0);
    let mut sequences = 1..;
    wait_for("the table of RAFT.ONCE to be renewed", PATIENCE, || {
        let sequence = sequences.next().expect("a number");
        assert_eq!(connection.run(&format!("RAFT.ONCE c {sequence} INCR n")).integer(), sequence);
        connection.run("EXISTS __raft_once__:previous").integer() == 1
    });
    connection.run("LPUSH list 1 2");
    assert_eq!(connection.run("SORT list STORE sorted").integer(), 2);
    wait_for("the follower", PATIENCE, || cluster.local(follower, "LRANGE sorted 0 -1").text() == "1 2");
    assert!(connection.run("RAFT.DEBUG COMPACT").is_ok());
}

#[test]
fn a_retry_is_refused_before_its_table_breaks() {
    let _serial = serial(seconds(60));
    let cluster = Cluster::start_with(&Options {
        size: 1,
        server_arguments: Some(without("RENAME")),
        ..Options::default()
    });
    let reply = cluster.connect(0).run("RAFT.ONCE c 1 INCR n");
    assert!(reply.is_error("ERR RAFT.ONCE needs RENAME"), "{reply}");
}

#[test]
fn a_cluster_without_a_command_that_moves_keys_does_not_become_a_group() {
    let _serial = serial(PATIENCE);
    let cluster = Cluster::start_with(&Options {
        size: 1,
        server_arguments: Some(without("HSCAN")),
        ..Options::default()
    });
    let reply = cluster.client().run("RAFT.GROUP INIT a");
    assert!(reply.is_error("ERR") && reply.text().contains("a group needs HSCAN"), "{reply}");
    assert!(cluster.connect(0).run("SELECT 1").is_ok());
}
