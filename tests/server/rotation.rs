//! `RAFT.ROTATE_SECRET` on real servers.

use cluster::load::Load;
use cluster::strict::{Manner, Strict, verify, without_errors};
use cluster::{Cluster, Connection, Options, PATIENCE, millis, seconds, serial, wait_for};
use redisraft_net::{ForwardedSession, PeerIdentity, proof};
use redisraft_storage::log::Reader;
use std::fs;

fn proxying() -> Cluster {
    let module_arguments = vec!["follower-proxy=yes".to_string(), "log-segment-size=1mb".to_string()];
    Cluster::start_with(&Options { module_arguments, ..Options::default() })
}

pub fn secret(cluster: &Cluster, node: usize) -> [u8; 32] {
    Reader::open(&cluster.log_directory(node)).unwrap().meta().secret
}

fn ask(cluster: &Cluster, node: usize) -> String {
    let mut connection = cluster.connect(node);
    connection.set_timeout(PATIENCE).unwrap();
    connection.call(&["RAFT.ROTATE_SECRET"]).map_or_else(|error| error.to_string(), |reply| reply.text())
}

/// On a busy machine a member may take too long.
fn rotate(cluster: &Cluster, node: usize) {
    wait_for("a rotation", 2 * PATIENCE, || ask(cluster, node) == "OK");
}

/// Waits until these nodes have one secret that is not `former`, and returns it.
pub fn wait_for_end_of_secret(cluster: &Cluster, nodes: &[usize], former: [u8; 32]) -> [u8; 32] {
    let mut new = former;
    wait_for("one new secret on all nodes", PATIENCE, || {
        new = secret(cluster, nodes[0]);
        let is_settled = |node: usize| !cluster.log_directory(node).join("ROTATION").exists();
        new != former && nodes.iter().all(|&node| is_settled(node) && secret(cluster, node) == new)
    });
    new
}

/// Connects as a node that forwards for the default user. Returns whether `secret` was accepted.
fn forward(cluster: &Cluster, node: usize, secret: [u8; 32]) -> (Connection, bool) {
    let (cluster_id, node_id) = (cluster.field(node, "raft_dbid"), cluster.id(node));
    let identity = PeerIdentity { cluster_id, node_id, secret, other_secret: None };
    let (mut connection, forwarded_session) = (
        cluster.connect(node),
        ForwardedSession { user: b"default".to_vec(), ..ForwardedSession::publisher() },
    );
    let nonce = connection.run("RAFT.FORWARD PIPELINE").text();
    let proof = proof(&identity, node_id, nonce.as_bytes(), &forwarded_session);
    let is_admitted = connection.run(&format!("RAFT.FORWARD default 0 {proof}")).is_ok();
    (connection, is_admitted)
}

#[test]
fn no_client_notices_a_rotation_and_the_former_secret_is_worthless() {
    let _serial = serial(seconds(400));
    let mut cluster = proxying();
    cluster.calm();
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let first = secret(&cluster, leader);
    let (mut former_member, is_admitted) = forward(&cluster, leader, first);
    assert!(is_admitted);
    let (mut in_transaction, _) = forward(&cluster, leader, first);
    assert!(in_transaction.run("MULTI").is_ok() && in_transaction.run("SET k early").text() == "QUEUED");
    let [mut watching, mut blocked, mut subscriber] = [(); 3].map(|()| cluster.connect(follower));
    assert!(watching.run("WATCH k").is_ok());
    assert!(former_member.run("SET other v").is_ok());
    blocked.send(&["BLPOP", "list", "0"]).unwrap();
    subscriber.run("SUBSCRIBE c");
    let publish = |cluster: &Cluster| cluster.connect(follower).run("PUBLISH c x");
    assert!(!publish(&cluster).is_error(""));
    let manners = [Manner::Plain, Manner::Pipelined, Manner::Blocking];
    let clients = Strict::start(&[cluster.port(follower)], &manners);

    let mut secrets = vec![first];
    for node in [follower, leader] {
        clients.wait_for_more(50);
        rotate(&cluster, node);
        secrets.push(secret(&cluster, node));
    }
    clients.wait_for_more(50);
    let accounts = clients.stop_within("rotations", 2 * PATIENCE);
    without_errors(&accounts);
    verify(&mut cluster, &accounts);
    assert!(in_transaction.call(&["EXEC"]).is_err(), "it is closed");
    assert!(watching.run("MULTI").is_ok() && watching.run("SET k v").text() == "QUEUED");
    assert!(watching.run("EXEC").array()[0].is_ok());
    assert!(!publish(&cluster).is_error(""));
    (0..2).for_each(|_| assert_eq!(subscriber.receive().unwrap().array()[2].text(), "x"));
    assert_eq!(cluster.connect(leader).run("RPUSH list x").integer(), 1);
    assert_eq!(blocked.receive().unwrap().array()[1].text(), "x");

    assert!(former_member.run("GET k").is_error("MOVED"), "its open connection counts no longer");
    let admitted: Vec<_> = secrets.iter().map(|secret| forward(&cluster, leader, *secret).1).collect();
    assert_eq!(admitted, [false, false, true]);
    assert!(cluster.connect(leader).run("RAFT.DEBUG COMPACT").is_ok());
    for file in fs::read_dir(cluster.log_directory(leader)).unwrap().flatten() {
        let bytes = fs::read(file.path()).unwrap_or_default();
        let has_secret = bytes.windows(32).any(|part| part[..] == secrets[2]);
        assert_eq!(has_secret, file.file_name() == "META", "{file:?}");
    }
}

#[test]
fn a_rotation_waits_for_a_member_that_is_down_and_outlasts_its_leader() {
    let _serial = serial(seconds(400));
    let mut cluster = proxying();
    let load = Load::start(&cluster.ports(), 2);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let (first, id) = (secret(&cluster, leader), cluster.id(follower));
    cluster.kill(follower);
    wait_for("the reason", 2 * PATIENCE, || {
        ask(&cluster, 3 - leader - follower).contains(&format!("node {id} at "))
    });
    assert_eq!(secret(&cluster, leader), first);
    cluster.restart(follower);
    let second = wait_for_end_of_secret(&cluster, &[0, 1, 2], first);

    // A blocked client of each node holds the rotation for a moment, with both secrets in force.
    cluster.wait_voting(3);
    let mut others = Vec::new();
    wait_for("a rotation to be under way", 2 * PATIENCE, || {
        for (node, line) in (0..3).flat_map(|node| [(node, "BLPOP list 0"), (node, "RAFT.ROTATE_SECRET")]) {
            let mut connection = cluster.connect(node);
            connection.send(&line.split(' ').collect::<Vec<_>>()).unwrap();
            others.push(connection);
        }
        let is_under_way = || (0..3).any(|node| cluster.field(node, "raft_secret_rotating") == "yes");
        cluster::holds_within(millis(3000), is_under_way)
    });
    let leader = cluster.leader();
    cluster.kill(leader);
    load.wait_for_more(20);
    cluster.restart(leader);
    rotate(&cluster, leader);
    wait_for_end_of_secret(&cluster, &[0, 1, 2], second);
    let joiner = cluster.grow();
    wait_for("a new node", 2 * PATIENCE, || cluster.join(joiner, leader).is_ok());
    cluster.wait_voting(4);
    drop(others);
    cluster.finish(load);
}

#[test]
fn rotation_after_a_removal_waits_for_a_witness_that_is_down_and_keeps_no_node_from_joining() {
    let _serial = serial(seconds(400));
    let mut cluster = Cluster::start_with(&Options { size: 3, ..Options::default() });
    cluster.calm();
    cluster.transfer(0);
    let witness = cluster.grow();
    let given = cluster.server_at(witness).setup().module.iter().flatten().cloned();
    let arguments = given.chain(["witness=yes".into()]).collect();
    cluster.kill(witness);
    cluster.server(witness).set_module_arguments(arguments);
    cluster.restart(witness);
    assert!(cluster.join(witness, 0).is_ok());
    cluster.wait_voting(4);
    let first = secret(&cluster, 0);

    cluster.kill_noticed(witness);
    crate::membership::remove_amid_elections(vec![cluster.port(0)], &cluster.id(2).to_string());
    wait_for("the removal", PATIENCE, || cluster.field(2, "raft_state") == "removed");
    assert_eq!(cluster.field(0, "raft_secret_rotating"), "yes");
    let joined = cluster.join(2, 0);
    assert!(joined.is_ok(), "{joined}");
    assert_eq!(secret(&cluster, 0), first);

    cluster.restart(witness);
    wait_for_end_of_secret(&cluster, &[0, 1, 2, witness], first);
    cluster.wait_voting(4);
    wait_for("the end of the rotation", PATIENCE, || cluster.field(0, "raft_secret_rotating") == "no");
}
