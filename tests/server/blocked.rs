//! Clients that block through a follower, at a change of leader.

use cluster::{CALM, Cluster, Connection, Options, seconds, serial, wait_for};

const CLIENTS: usize = 100;

/// Thousands of clients on a busy machine keep the former leader's server as long as this sleep does.
#[test]
fn no_blocked_client_is_lost_with_a_former_leader_that_is_slow_to_redirect_it() {
    let _serial = serial(seconds(120));
    let module_arguments = CALM.iter().chain(&["follower-proxy=yes"]).map(|word| word.to_string()).collect();
    let mut cluster = Cluster::start_with(&Options { module_arguments, ..Options::default() });
    let (old, follower) = (cluster.leader(), cluster.follower());
    let mut clients: Vec<Connection> = (0..CLIENTS).map(|_| cluster.connect(follower)).collect();
    clients.iter_mut().for_each(|client| client.send(&["BLPOP", "jobs", "0"]).expect("sent"));
    cluster.wait_blocked(old, CLIENTS);
    let mut admin = cluster.connect(old);
    assert!(admin.run("CONFIG SET raft.main-stall-limit 300").is_ok());
    admin.send(&["DEBUG", "SLEEP", "3"]).expect("sent");
    wait_for("another leader that executes commands", seconds(60), || {
        let mut others = (0..3).filter(|node| *node != old).map(|node| cluster.info(node));
        others.any(|info| info["raft_role"] == "leader" && info["raft_state"] == "up")
    });
    let jobs: Vec<&str> = ["RPUSH", "jobs"].into_iter().chain(["job"; CLIENTS]).collect();
    assert_eq!(cluster.connect(follower).call(&jobs).expect("a reply").integer(), CLIENTS as i64);
    for client in &mut clients {
        assert_eq!(client.receive().expect("the client is still connected").text(), "jobs job");
    }
}
