//! Clients that only listen are disconnected by a node that has nothing more to tell them.

mod delivery;

use cluster::{
    CALM, Cluster, Connection, Options, PATIENCE, Server, Setup, Value, free_port, seconds, serial, wait_for,
};
use std::io::ErrorKind;

const REMOVED: &str = "NOCLUSTER This node was removed";
const LISTENING: [&str; 4] =
    ["SUBSCRIBE news", "PSUBSCRIBE n*", "SSUBSCRIBE news", "CLIENT TRACKING on BCAST"];

fn listen(port: u16, commands: &[&str]) -> Connection {
    let mut connection = Connection::open(port).expect("a connection");
    for command in commands {
        let reply = connection.run(command);
        assert!(!reply.is_error(""), "{command}: {reply}");
    }
    connection
}

/// Reads up to the end of the connection.
fn assert_closed(mut connection: Connection, what: &str) {
    connection.set_timeout(PATIENCE).expect("a timeout");
    let start = std::time::Instant::now();
    let error = std::iter::repeat_with(|| connection.receive())
        .take_while(|_| start.elapsed() < PATIENCE)
        .find_map(Result::err);
    let is_closed =
        error.is_some_and(|error| !matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut));
    assert!(is_closed, "{what} stays connected");
}

#[test]
fn a_removed_node_sends_its_listeners_away_until_it_joins_again() {
    let _serial = serial(seconds(180));
    let cluster = Cluster::start_calm(1);
    let sentinel_port = free_port();
    let setup = Setup::with_module().module_argument(&format!("sentinel-port={sentinel_port}"));
    let node = Server::start(CALM.iter().fold(setup, |setup, argument| setup.module_argument(argument)));
    let join = || {
        assert!(node.connect().run(&format!("RAFT.CLUSTER JOIN 127.0.0.1:{}", cluster.port(0))).is_ok());
        wait_for("two voters", PATIENCE, || cluster.field(0, "raft_num_voting_nodes") == "2");
        wait_for("its server to follow", PATIENCE, || node.field("raft_state") == "up");
    };
    join();
    let commands = LISTENING.into_iter().chain(["MONITOR"]);
    let mut listeners: Vec<_> = commands.map(|command| (listen(node.port(), &[command]), command)).collect();
    listeners.push((listen(sentinel_port, &["SUBSCRIBE +switch-master"]), "a Sentinel client"));
    let mut idle = listen(node.port(), &["PING"]);

    let removal = format!("RAFT.NODE REMOVE {}", node.field("raft_node_id"));
    wait_for("the removal", PATIENCE, || cluster.connect(0).run(&removal).is_ok());
    listeners.into_iter().for_each(|(connection, what)| assert_closed(connection, what));
    for command in ["PUBLISH news m", "SPUBLISH news m"] {
        let reply = node.connect().run(command);
        assert!(
            reply.is_error("MOVED") && reply.text().ends_with(&cluster.port(0).to_string()),
            "{command}: {reply}"
        );
    }
    for command in LISTENING {
        let mut connection = node.connect();
        assert!(connection.run(command).is_error(REMOVED), "{command}");
        assert_closed(connection, command);
    }

    join();
    let mut subscriber = listen(node.port(), &["SUBSCRIBE news"]);
    assert_eq!(idle.run("PUBLISH news again"), Value::Integer(0));
    assert_eq!(subscriber.receive().expect("a message").array()[2].text(), "again");
}

#[test]
fn a_node_that_stays_without_a_leader_disconnects_its_subscribers() {
    let _serial = serial(seconds(180));
    let module_arguments = CALM.map(str::to_string).to_vec();
    let mut cluster = Cluster::start_with(&Options { size: 2, module_arguments, ..Options::default() });
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let subscriber = listen(cluster.port(follower), &["SUBSCRIBE news"]);
    let mut idle = listen(cluster.port(follower), &["PING"]);
    cluster.kill(leader);
    let reply = idle.run("CONFIG SET raft.request-timeout 10 raft.election-timeout 50");
    assert!(reply.is_ok(), "{reply}");
    assert_closed(subscriber, "the subscriber");
    assert_eq!(idle.run("PING").text(), "PONG");
}
