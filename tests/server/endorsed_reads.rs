//! Forwarded reads that a follower endorses, so that the leader needs no read round.

use crate::gateway;
use crate::gateway_readiness::Relay;
use crate::gateway_writes::is_checked;
use crate::rotation::{secret, wait_for_end_of_secret};
use cluster::{
    CALM, Cluster, Connection, Options, PATIENCE, Server, Setup, free_port, millis, seconds, serial, wait_for,
};

fn start(size: usize) -> Cluster {
    let module_arguments = CALM.iter().chain(&["follower-proxy=yes"]).map(|word| word.to_string()).collect();
    Cluster::start_with(&Options { size, proxied: true, module_arguments, ..Options::default() })
}

/// How many of five reads at `node` the leader has taken as endorsed.
fn endorsed_at(cluster: &mut Cluster, node: usize) -> i64 {
    let leader = cluster.serving_leader();
    let mut client = cluster.connect(node);
    // The commit of this write shows that the leader's newest membership is committed.
    assert!(client.run("SET key value").is_ok());
    let before = cluster.number(leader, "raft_endorsed_batches");
    (0..5).for_each(|_| assert_eq!(client.run("GET key").text(), "value"));
    cluster.number(leader, "raft_endorsed_batches") - before
}

fn send(mut connection: Connection, words: &[&str]) -> Connection {
    connection.send(words).expect("the socket takes it");
    connection
}

/// No frame of a follower reaches the leader, so no round can end and no write can commit.
#[test]
fn endorsed_read_needs_no_round_and_frees_neither_other_reads_nor_uncommitted_values() {
    let _serial = serial(seconds(120));
    let mut cluster = start(3);
    let (ids, leader, follower) = (cluster.ids(), cluster.serving_leader(), cluster.follower());
    assert_eq!(endorsed_at(&mut cluster, follower), 5);
    cluster.stall_commits(&ids, leader);
    let mut at_leader = send(cluster.connect(leader), &["GET", "key"]);
    let held_clients = |count| {
        wait_for("held clients", seconds(10), || cluster.number(leader, "raft_held_clients") == count)
    };
    held_clients(1);
    assert_eq!(cluster.connect(follower).run("GET key").text(), "value");
    held_clients(1);

    let mut writer = cluster.connect(leader);
    cluster.send_until_logged(leader, &mut writer, &["SET written 1"]);
    held_clients(2);
    // On an unchecked server no read passes a write.
    if is_checked(&cluster) {
        assert_eq!(cluster.connect(follower).run("GET key").text(), "value");
        held_clients(2);
    }
    let mut of_written = send(cluster.connect(follower), &["GET", "written"]);
    held_clients(3);

    cluster.proxy().heal_all();
    assert!(writer.receive().unwrap().is_ok());
    assert_eq!(at_leader.receive().unwrap().text(), "value");
    assert_eq!(of_written.receive().unwrap().text(), "1");
}

#[test]
fn reads_are_endorsed_again_after_a_hand_over_and_a_restart() {
    let _serial = serial(seconds(120));
    let mut cluster = start(3);
    let (former, next) = (cluster.serving_leader(), cluster.follower());
    cluster.transfer(next);
    assert_eq!(endorsed_at(&mut cluster, former), 5);
    cluster.kill(former);
    cluster.restart(former);
    cluster.wait_converged();
    assert_eq!(endorsed_at(&mut cluster, former), 5);
}

#[test]
fn no_read_is_endorsed_among_four_voters_until_one_is_removed() {
    let _serial = serial(seconds(120));
    let mut cluster = start(4);
    let leader = cluster.serving_leader();
    let (follower, leaving) = ((leader + 1) % 4, (leader + 2) % 4);
    assert_eq!(endorsed_at(&mut cluster, follower), 0);
    let former = secret(&cluster, leader);
    let removed = cluster.connect(leader).run(&format!("RAFT.NODE REMOVE {}", cluster.id(leaving)));
    assert!(removed.text().starts_with("OK"), "{removed}");
    cluster.kill(leaving);
    wait_for("the follower's news", seconds(10), || cluster.number(follower, "raft_num_voting_nodes") == 3);
    // A read that meets the end of a secret is sent again, and would be counted twice or not at all.
    wait_for_end_of_secret(&cluster, &[leader, follower, (leader + 3) % 4], former);
    assert_eq!(endorsed_at(&mut cluster, follower), 5);
}

#[test]
fn only_a_node_of_the_cluster_gets_an_endorsement() {
    let _serial = serial(seconds(60));
    let mut cluster = start(3);
    let follower = cluster.follower();
    let reply = cluster.connect(follower).run("RAFT.FORWARD ENDORSE");
    assert_eq!(reply.text(), "ERR RAFT.FORWARD is for the nodes of this cluster");
}

/// A member whose replies take 100 ms longer if it `is_far`, for those who use the address that it announces.
fn member_in_zone(is_far: bool) -> (Server, Relay) {
    let port = free_port();
    let own = ["follower-proxy=yes".into(), format!("addr=127.0.0.1:{port}")];
    let module = Some(CALM.map(String::from).into_iter().chain(own).collect());
    let member = Server::start(Setup { module, ..Setup::with_module() });
    let relay = Relay::delaying(port, member.port(), millis(if is_far { 100 } else { 0 }));
    (member, relay)
}

#[test]
fn gateway_finds_the_follower_of_its_zone_and_does_without_it() {
    let _serial = serial(seconds(300));
    let [(leader, _leaders), (far, _fars), (mut near, _nears)] = [true, true, false].map(member_in_zone);
    assert!(leader.connect().run("RAFT.CLUSTER INIT").text().starts_with("OK"));
    leader.wait_leading();
    for follower in [&far, &near] {
        assert!(follower.connect().run(&format!("RAFT.CLUSTER JOIN {}", leader.address())).is_ok());
    }
    wait_for("three voters", PATIENCE, || near.field("raft_num_voting_nodes") == "3");
    let gateway = gateway::ready(gateway::setup(&[far.port()]).module_argument(CALM[0]));
    let (near_id, near_address) = (near.field("raft_node_id"), near.setup().module_value("addr").to_string());
    let shows = |server: &Server, line: &str, part: &str| server.connect().run(line).text().contains(part);
    wait_for("the near member", PATIENCE, || gateway.field("raft_gateway_near_id") == near_id);
    assert!(shows(&gateway, "RAFT.STATUS", &format!("Node {near_id} at {near_address} is near")));
    wait_for("the tap", PATIENCE, || gateway.field("raft_gateway_member") == near_address);
    wait_for("the column", PATIENCE, || shows(&far, "RAFT.STATUS", "NEAR"));
    assert!(far.connect().run("RAFT.STATUS").text().ends_with(&format!("node {near_id}")));

    let mut client = gateway.connect();
    let mut is_endorsed = |value: &str| {
        let before = leader.field("raft_endorsed_batches");
        assert!(leader.connect().run(&format!("SET key {value}")).is_ok());
        assert_eq!(client.run("GET key").text(), value);
        leader.field("raft_endorsed_batches") != before
    };
    wait_for("an endorsed read", PATIENCE, || is_endorsed("first"));
    near.pause();
    assert!(!is_endorsed("second") && !is_endorsed("third"));
    near.resume();
    wait_for("an endorsed read", 2 * PATIENCE, || is_endorsed("fourth"));

    wait_for("the hand-over", PATIENCE, || {
        leader.connect().run(&format!("RAFT.TRANSFER_LEADER {near_id}"));
        near.field("raft_role") == "leader"
    });
    wait_for("no near member", PATIENCE, || gateway.field("raft_gateway_near_id") == "-1");
    assert_eq!(gateway.connect().run("GET key").text(), "fourth");
}
