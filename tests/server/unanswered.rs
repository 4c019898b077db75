//! `Healthy` and `ready` mean that commands are answered, and a leader that answers none hands over.

use crate::vanish::Group;
use cluster::machine::in_private_network;
use cluster::{CALM, Cluster, PATIENCE, Server, Setup, holds_within, seconds, serial, wait_for};

/// The reply to `command` on one line.
pub fn ask(server: &Server, command: &str) -> String {
    server.connect().run(command).text().split_whitespace().collect::<Vec<_>>().join(" ")
}

#[track_caller]
pub fn wait_reply(server: &Server, command: &str, parts: &[&str]) {
    let has_all = || Some(ask(server, command)).is_some_and(|it| parts.iter().all(|part| it.contains(part)));
    assert!(holds_within(PATIENCE, has_all), "{parts:?} is not in: {}", ask(server, command));
}

/// Node 0 leads, and has the time limits of a calm cluster until [`shorten_limits`].
fn forwarding_group() -> Group {
    let group = Group::start(&[&CALM[..], &["follower-proxy=yes"]].concat());
    wait_for("a forwarded write", PATIENCE, || group.ask(1, "SET key 1").is_ok());
    group
}

/// Waits for the hand-over that a shorter election timeout at the leader allows.
fn shorten_limits(group: &Group) {
    assert!(group.ask(0, "CONFIG SET raft.election-timeout 2000").is_ok());
    group.wait_leader_of(&[1, 2]);
}

#[test]
fn leader_without_loopback_is_unhealthy_and_hands_over() {
    in_private_network("leader_without_loopback_is_unhealthy_and_hands_over", || {
        let _serial = serial(seconds(240));
        let group = forwarding_group();
        let seeds = format!("seeds={}", group.servers[1].address());
        let gateway =
            Server::start(Setup { module: Some(vec!["gateway=yes".into(), seeds]), ..Setup::with_module() });
        wait_reply(&gateway, "INFO raft", &["raft_ready:yes"]);
        group.machines[0].drop_arriving("iifname lo");
        let mut client = group.servers[1].connect();
        client.send(&["INCR", "key"]).expect("sent");
        for server in &group.servers {
            wait_reply(
                server,
                "RAFT.STATUS",
                &["UNHEALTHY", "does not answer commands that it has executed"],
            );
            wait_reply(server, "RAFT.HEALTH", &["NOTREADY"]);
        }
        wait_reply(&group.servers[0], "RAFT.STATUS", &["writes are slow"]);
        wait_reply(&gateway, "RAFT.HEALTH", &["NOTREADY", "does not answer commands"]);
        shorten_limits(&group);
        assert_eq!(client.receive().expect("the next leader's reply").integer(), 2);
        group.machines[0].open_firewall();
        wait_reply(&group.servers[0], "RAFT.STATUS", &["Healthy"]);
        wait_reply(&group.servers[0], "RAFT.DEBUG EXEC GET key", &["2"]);
    });
}

#[test]
fn follower_that_cannot_forward_is_not_ready_and_a_leader_that_none_reaches_hands_over() {
    in_private_network("a_leader_that_none_reaches_hands_over", || {
        let _serial = serial(seconds(240));
        let group = forwarding_group();
        let cut_off = |nodes: &[usize]| {
            let hosts: Vec<_> =
                nodes.iter().map(|node| group.machines[*node].address().to_string()).collect();
            let port = group.servers[0].port();
            group.machines[0].drop_arriving(&format!("ip saddr {{ {} }} tcp dport {port}", hosts.join(", ")));
            let wait = |node: &usize| {
                let mut client = group.servers[*node].connect();
                client.send(&["GET", "key"]).expect("sent");
                wait_reply(&group.servers[*node], "RAFT.HEALTH", &["NOTREADY", "cannot forward"]);
                client
            };
            nodes.iter().map(wait).collect::<Vec<_>>()
        };
        let clients = cut_off(&[1]);
        wait_reply(&group.servers[0], "RAFT.STATUS", &["UNHEALTHY", "cannot forward", "Open the way"]);
        wait_reply(&group.servers[2], "RAFT.HEALTH", &["ready"]);
        drop(clients);
        group.machines[0].open_firewall();
        wait_reply(&group.servers[1], "RAFT.STATUS", &["Healthy"]);

        let _clients = cut_off(&[1, 2]);
        shorten_limits(&group);
        wait_for("a read", PATIENCE, || group.ask(1, "GET key").text() == "1");
    });
}

#[test]
fn leader_that_is_busy_or_paused_is_unhealthy() {
    let _serial = serial(seconds(240));
    let mut cluster = Cluster::start_calm(3);
    let (leader, follower) = (cluster.serving_leader(), cluster.follower());
    let (leader, follower) = (cluster.server_at(leader), cluster.server_at(follower));
    assert_eq!(ask(leader, "CONFIG SET raft.main-stall-limit 0"), "OK");
    // Redis 7.0 refuses a pause.
    if cluster::is_native(&mut leader.connect()) {
        assert_eq!(ask(leader, "CLIENT PAUSE 600000 WRITE"), "OK");
        wait_reply(follower, "RAFT.STATUS", &["UNHEALTHY", "clients are paused", "CLIENT UNPAUSE"]);
        assert_eq!(ask(leader, "CLIENT UNPAUSE"), "OK");
        wait_reply(follower, "RAFT.STATUS", &["Healthy"]);
    }
    leader.connect().send(&["DEBUG", "SLEEP", "600"]).expect("sent");
    wait_reply(
        follower,
        "RAFT.STATUS",
        &["UNHEALTHY", "COMMANDS ARE NOT ANSWERED", "busy with a long command"],
    );
    wait_reply(follower, "RAFT.HEALTH", &["NOTREADY the leader"]);
}
