//! What StackExchange.Redis 3.1 and Lettuce send, and the answers that they need in order to find a new leader.

use cluster::{Cluster, Connection, Value, seconds, serial, wait_for};

fn hand_over(cluster: &mut Cluster, to: usize) {
    cluster.transfer(to);
    cluster.wait_converged();
}

/// Sends what StackExchange.Redis sends on each connection, without the commands that `$NAME=` in its settings turns off.
/// Returns the connection, and whether the library takes the node for a master.
fn probe(cluster: &Cluster, node: usize, turned_off: &[&str]) -> (Connection, bool) {
    let mut commands = vec![
        "HELLO 2",
        "CLIENT SETNAME app(SE.Redis-v3.1.31)",
        "CLIENT SETINFO lib-name SE.Redis",
        "CLIENT ID",
        "CONFIG GET replica-read-only",
        "CONFIG GET databases",
        "SENTINEL MASTERS",
        "INFO replication",
        "INFO server",
        "CLUSTER NODES",
        "GET __Booksleeve_TieBreak",
        "ECHO tracer",
    ];
    commands.retain(|command| !turned_off.iter().any(|name| command.starts_with(name)));
    let mut connection = cluster.connect(node);
    connection.send_raw((commands.join("\r\n") + "\r\n").as_bytes()).expect("sent");
    let replies: String = commands.iter().map(|_| connection.receive().expect("a reply").text()).collect();
    assert!(replies.contains("_mode:standalone"), "so it allows SELECT and keys of several slots: {replies}");
    (connection, replies.contains("role:master"))
}

fn is_closed(connection: &mut Connection) -> bool {
    connection.call(&["PING"]).is_err()
}

#[test]
fn stackexchange_redis_loses_its_connections_to_both_nodes_whose_roles_change() {
    let _serial = serial(seconds(120));
    let mut cluster = Cluster::start_calm(3);
    let (old, new) = (cluster.leader(), cluster.follower());
    let nodes = [old, new, 3 - old - new];
    let [(mut at_old, true), (mut at_new, false), (mut at_third, false)] =
        nodes.map(|node| probe(&cluster, node, &[]))
    else {
        panic!("only the leader is a master")
    };
    // Without `CONFIG` it is a cluster client, which follows `-MOVED` to a node that it knows as a master.
    let [mut follows_moved, mut knows_replica] = [old, new].map(|node| probe(&cluster, node, &["CONFIG"]).0);
    let mut others = [old, new].map(|node| cluster.connect(node));
    assert!(at_old.run("SET k v").is_ok());
    assert_eq!(at_new.run("GET k").text(), "v", "it sends a plain replica no READONLY");
    hand_over(&mut cluster, new);
    for connection in [&mut at_old, &mut at_new, &mut knows_replica] {
        wait_for("the connection to be closed", seconds(30), || is_closed(connection));
    }
    assert_eq!(nodes.map(|node| probe(&cluster, node, &[]).1), [false, true, false]);
    assert!(follows_moved.run("GET k").is_error("MOVED") && others[0].run("GET k").is_error("MOVED"));
    assert!(!is_closed(&mut at_third) && !is_closed(&mut follows_moved) && !others.iter_mut().any(is_closed));
}

#[test]
fn stackexchange_redis_takes_each_node_that_forwards_for_a_master() {
    let _serial = serial(seconds(120));
    let mut cluster = Cluster::start_calm(3);
    for node in 0..3 {
        assert!(cluster.connect(node).run("CONFIG SET raft.follower-proxy yes").is_ok());
    }
    let (old, new) = (cluster.leader(), cluster.follower());
    let probed = [0, 1, 2].map(|node| probe(&cluster, node, &[]));
    hand_over(&mut cluster, new);
    for (mut connection, is_master) in probed {
        assert!(is_master && connection.run("SET k v").is_ok());
        assert!(connection.run("INFO replication").text().contains("role:master"), "it asks once a minute");
    }
    assert!(cluster.connect(old).run("INFO replication").text().contains("role:slave"));
    assert!(cluster.connect(old).run("CONFIG SET raft.sentinel-clients none").is_ok());
    assert!(!probe(&cluster, old, &[]).1, "a program with DemandReplica finds its replica");
}

#[test]
fn a_former_leader_answers_the_reads_without_keys_of_lettuce() {
    let _serial = serial(seconds(120));
    let mut cluster = Cluster::start_calm(3);
    let (old, new) = (cluster.leader(), cluster.follower());
    let [mut lettuce, mut other] = ["Lettuce(spring-data-redis_v3.5.0)", "jedis"].map(|name| {
        let mut connection = cluster.connect(old);
        connection.run(&format!("CLIENT SETINFO lib-name {name}"));
        connection
    });
    hand_over(&mut cluster, new);
    assert!(cluster.connect(new).run("SET k v").is_ok());
    assert_eq!(lettuce.run("DBSIZE"), Value::Integer(1));
    for (command, reply) in [("SCAN 0", "0 k"), ("KEYS *", "k"), ("RANDOMKEY", "k")] {
        assert_eq!(lettuce.run(command).text(), reply);
        assert!(other.run(command).is_error("MOVED 0 "));
    }
    // It follows these, and learns of the new leader from them.
    for command in ["GET k", "EVAL_RO return(1) 0", "FLUSHALL"] {
        assert!(lettuce.run(command).is_error("MOVED "), "{command}");
    }
}
