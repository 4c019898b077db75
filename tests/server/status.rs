//! The cluster as an administrator sees it at any node, through `redis-cli`.

use cluster::{Cluster, PATIENCE, holds_within, seconds, serial, wait_for};
use std::process::Command;

/// Whether `redis-cli -e` succeeds, and all that it prints.
fn cli(port: u16, line: &str) -> (bool, String) {
    let mut command = Command::new("redis-cli");
    let output = command.args(["-e", "-p", &port.to_string()]).args(line.split(' ')).output();
    let output = output.expect("redis-cli");
    (output.status.success(), String::from_utf8([output.stdout, output.stderr].concat()).expect("text"))
}

/// Repeats a command until it ends as expected and prints all of `parts`. Reports of peers take a moment to arrive.
fn until(port: u16, line: &str, succeeds: bool, parts: &[&str]) -> String {
    let mut last = (false, String::new());
    let has_come = holds_within(PATIENCE, || {
        last = cli(port, line);
        last.0 == succeeds && parts.iter().all(|part| last.1.contains(part))
    });
    assert!(has_come, "{line}: {last:?} instead of {succeeds} and {parts:?}");
    last.1
}

fn address(cluster: &Cluster, node: usize) -> String {
    format!("127.0.0.1:{}", cluster.port(node))
}

#[test]
fn every_node_reports_the_failure_tolerance() {
    let _serial = serial(seconds(240));
    let mut cluster = Cluster::start_calm(3);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let third = 3 - leader - follower;
    for port in cluster.ports() {
        until(port, "RAFT.HEALTH CLUSTER", true, &["healthy"]);
        until(port, "RAFT.HEALTH WITHOUT", true, &[", and one more failure stops the cluster"]);
        until(port, "INFO raft", true, &["raft_may_fail:1"]);
    }
    let port = cluster.port(follower);
    for options in ["-2 --raw", "-3 --raw", "-2 --no-raw", "-3 --no-raw"] {
        let headline = "Healthy: 3 voters, and 1 more node may fail\n";
        let table = until(port, &format!("{options} RAFT.STATUS"), true, &[headline]);
        assert!(table.lines().all(|line| line.len() <= 100 && !line.contains(['"', '\\'])), "{table}");
        assert_eq!(table.matches(" ready ").count(), 3, "{table}");
    }
    let member = format!(r#""addr":"{}","#, address(&cluster, leader));
    until(port, "--json RAFT.STATUS MAP", true, &[r#"{"healthy":1,"may_fail":1,"problems":[],"#, &member]);

    cluster.kill(third);
    let dead = format!("{} does not answer", address(&cluster, third));
    for port in [leader, follower].map(|node| cluster.port(node)) {
        until(port, "RAFT.HEALTH CLUSTER", false, &["UNHEALTHY ", &dead]);
        until(port, "RAFT.STATUS", true, &["ONE MORE FAILURE STOPS THE CLUSTER", &dead]);
        until(port, "RAFT.HEALTH WITHOUT", false, &["NOMAJORITY ", "needs 2 of 3 voters, and would have 1"]);
        until(
            port,
            &format!("RAFT.HEALTH WITHOUT {}", address(&cluster, third)),
            true,
            &["OK a majority works without "],
        );
        until(port, &format!("RAFT.NODE REMOVE {} DRYRUN", address(&cluster, leader)), false, &[&dead]);
    }

    cluster.server(follower).terminate();
    let log = cluster.server_at(follower).log_text();
    assert!(log.contains(" # <module> <raft> shutting down: without "), "{log}");
    until(cluster.port(leader), "RAFT.HEALTH WITHOUT", false, &["NOMAJORITY "]);
    [follower, third].into_iter().for_each(|node| cluster.restart(node));
    until(port, "RAFT.HEALTH CLUSTER", true, &["healthy"]);

    [third, leader].into_iter().for_each(|node| cluster.kill(node));
    until(port, "RAFT.STATUS", true, &["NO LEADER", &dead]);
    until(port, "--json RAFT.STATUS MAP", true, &[r#""may_fail":0,"#, r#""leader_id":null,"#]);
}

#[test]
fn each_task_is_one_command_at_a_follower_with_any_name_of_a_member() {
    let _serial = serial(seconds(240));
    let mut cluster = Cluster::start_calm(3);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let (third, port) = (3 - leader - follower, cluster.port(follower));
    let target = address(&cluster, third);
    until(port, &format!("RAFT.TRANSFER_LEADER {target}"), false, &["MOVED 0 "]);
    until(port, "-c RAFT.NODE REMOVE localhost:1", false, &["is not a member; the members are ", &target]);
    until(port, "-c RAFT.DEBUG DIGEST", true, &["3 of 3 nodes agree"]);
    until(port, &format!("-c RAFT.TRANSFER_LEADER {target}"), true, &["OK"]);
    wait_for("the named node to lead", PATIENCE, || cluster.find_leader() == Some(third));

    let name = cluster.connect(leader).run("CLUSTER MYID").text();
    let rest = format!("the removal of {} leaves 2 voters, and one more", address(&cluster, leader));
    until(port, &format!("RAFT.NODE REMOVE {name} DRYRUN"), true, &[&rest]);
    until(port, "RAFT.HEALTH CLUSTER", true, &["healthy"]);
    assert_eq!(cluster.number(third, "raft_num_voting_nodes"), 3, "a dry run removes nobody");
    until(port, &format!("-c RAFT.NODE REMOVE {name}"), true, &["OK"]);
    let removed = cluster.port(leader);
    until(removed, "RAFT.STATUS", true, &["UNHEALTHY: this node was removed from its cluster"]);
    until(removed, "RAFT.HEALTH CLUSTER", false, &["UNHEALTHY this node was removed"]);
    until(removed, "RAFT.HEALTH WITHOUT", false, &["ERR this node is not a member of a cluster"]);
    until(removed, "RAFT.STATUS SHORT", false, &["ERR RAFT.STATUS takes MAP"]);
    until(removed, "RAFT.HELP", true, &["RAFT.STATUS [MAP]\n    Show "]);
}
