//! How cluster clients and tools find the leader: transactions on a follower, `CLUSTER`, `ROLE` and `INFO`.
//!
//! The reference is a stock Redis Cluster of the same server.

use std::process::Command;

use crate::raw_replies::dialogue;
use cluster::{Cluster, Connection, Server, Setup, parse_info, seconds, serial, wait_for};

/// A master that owns all slots, and its replica.
fn stock_cluster() -> [Server; 2] {
    let arguments = "--cluster-enabled yes --repl-diskless-sync-delay 0 --cluster-node-timeout 60000";
    let servers = [(); 2].map(|()| Server::start(Setup::plain().server_arguments(arguments)));
    let [mut master, mut replica] = servers.each_ref().map(Server::connect);
    assert!(master.run("CLUSTER ADDSLOTSRANGE 0 16383").is_ok());
    assert!(replica.run(&format!("CLUSTER MEET 127.0.0.1 {}", servers[0].port())).is_ok());
    let replicate = format!("CLUSTER REPLICATE {}", master.run("CLUSTER MYID").text());
    wait_for("the nodes to meet", seconds(30), || replica.run(&replicate).is_ok());
    wait_for("the replica to be listed", seconds(30), || {
        master.run("INCR offset");
        replica.run("GET k").is_error("MOVED")
            && !replica.run("CLUSTER SHARDS").text().contains("loading")
            && replica.run("CLUSTER SLOTS").array()[0].array().len() == 4
            && master.run("ROLE").array()[2].array().len() == 1
    });
    servers
}

/// The types and lengths of all aggregates in `replies`, the types of their elements, and the words among these.
fn shape(replies: &str) -> Vec<&str> {
    let is_word = |line: &str| line.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'-');
    let lines = replies.split("\r\n").filter_map(|line| match line.bytes().next()? {
        b'*' | b'%' | b'-' => Some(line),
        b'$' | b':' | b'=' | b'+' => Some(&line[..1]),
        _ => is_word(line).then_some(line),
    });
    lines.collect()
}

#[test]
fn a_node_that_has_just_started_aborts_a_transaction_as_any_follower_does() {
    let _serial = serial(seconds(120));
    let mut cluster = Cluster::start_calm(2);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    cluster.kill(follower);
    cluster.server(leader).pause();
    cluster.restart(follower);
    let [mut admin, mut client] = [(); 2].map(|()| cluster.connect(follower));
    assert!(admin.run("CONFIG SET raft.leader-wait-ms 60000").is_ok());
    client.send_raw(b"MULTI\r\nINCR a\r\nEXEC\r\n").expect("sent");
    wait_for("it to wait", seconds(20), || admin.run("INFO clients").text().contains("blocked_clients:1"));
    cluster.server(leader).resume();
    let [multi, incr, exec] = [(); 3].map(|()| client.receive().expect("a reply"));
    assert!(multi.is_ok() && incr.is_error("MOVED") && exec.is_error("EXECABORT"), "{multi}, {incr}, {exec}");
}

#[test]
fn a_follower_answers_as_the_replica_of_a_stock_cluster() {
    let _serial = serial(seconds(120));
    let [master, replica] = stock_cluster();
    let mut cluster = Cluster::start_calm(2);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let (leader, follower) = (cluster.port(leader), cluster.port(follower));
    for protocol in [2, 3] {
        for commands in [
            "MULTI;INCR a;GET b;EXEC;PING;EXEC",
            "MULTI;PING;SET a 1;ECHO x;SELECT 0;DISCARD;DISCARD",
            "WATCH a;MULTI;BLPOP a 0;EVAL return(1) 1 a;EXEC",
            "MULTI;EXEC;MULTI;PING;EXEC",
            "MULTI;INCR a;INCR;NOSUCH;EXEC;MULTI;INCR a;RESET;PING",
            "MULTI;INCR a;EXEC x;PING",
        ] {
            let stock = dialogue(replica.port(), protocol, commands);
            let stock = stock.replace(&format!(":{}\r", master.port()), &format!(":{leader}\r"));
            assert_eq!(dialogue(follower, protocol, commands), stock, "{commands} in RESP{protocol}");
        }
        for command in [
            "CLUSTER SLOTS",
            "CLUSTER SHARDS",
            "CLUSTER NODES",
            "CLUSTER INFO",
            "CLUSTER MYSHARDID",
            "ROLE",
            "INFO cluster",
        ] {
            let [own, stock] = [follower, replica.port()].map(|port| dialogue(port, protocol, command));
            let [mut own, mut stock] = [shape(&own), shape(&stock)];
            if command == "CLUSTER SHARDS" {
                // A stock cluster lists its nodes in any order.
                own.sort_unstable();
                stock.sort_unstable();
            }
            assert_eq!(own, stock, "{command} in RESP{protocol}");
        }
        assert_eq!(
            shape(&dialogue(leader, protocol, "ROLE")),
            shape(&dialogue(master.port(), protocol, "ROLE"))
        );
    }
    // Redis redirects a misplaced WATCH, and Valkey 9 has an error of its own. Both abort the transaction.
    let replies = dialogue(follower, 2, "MULTI;WATCH a;EXEC");
    assert!(
        replies.starts_with(&format!("+OK\r\n-MOVED 15495 127.0.0.1:{leader}\r\n-EXECABORT")),
        "{replies}"
    );
    let names = |port| {
        let text = Connection::open(port).expect("a connection").run("INFO replication").text();
        let mut names: Vec<_> =
            text.lines().filter_map(|line| Some(line.split_once(':')?.0.to_owned())).collect();
        names.sort();
        names
    };
    assert_eq!([leader, follower].map(names), [master.port(), replica.port()].map(names));
}

#[test]
fn role_and_info_name_the_members() {
    let _serial = serial(seconds(90));
    let mut cluster = Cluster::start_calm(3);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let (leader_port, follower_port) = (cluster.port(leader), cluster.port(follower));
    let (mut master, mut replica) = (cluster.connect(leader), cluster.connect(follower));
    assert!(master.run("SET k v").is_ok());
    wait_for("both nodes to show one offset", seconds(20), || {
        let offset = cluster.number(leader, "raft_current_index");
        let (role, info) = (master.run("ROLE").text(), master.run("INFO").text());
        role.starts_with(&format!("master {offset} "))
            && role.contains(&format!("127.0.0.1 {follower_port} {offset}"))
            && info.contains(&format!("ip=127.0.0.1,port={follower_port},state=online,offset={offset},lag=0"))
            && info.contains("connected_slaves:2")
            && replica.run("ROLE").text() == format!("slave 127.0.0.1 {leader_port} connected {offset}")
    });
    let info = parse_info(&replica.run("INFO everything").text());
    assert_eq!(info["master_port"], leader_port.to_string());
    assert_eq!(
        ["master_link_status", "cluster_enabled", "raft_role"].map(|name| &info[name]),
        ["up", "1", "follower"]
    );
    assert_eq!(info["master_replid"], parse_info(&master.run("INFO replication").text())["master_replid"]);
    for (tool, expected) in [
        (&["check"][..], "All 16384 slots covered"),
        (&["info"], "1 keys | 16384 slots | 2 "),
        (&["call", "PING"], "PONG"),
    ] {
        let mut cli = Command::new("redis-cli");
        let output = cli
            .args(["--cluster", tool[0], &format!("127.0.0.1:{follower_port}")])
            .args(&tool[1..])
            .output()
            .expect("redis-cli");
        assert!(
            output.status.success() && String::from_utf8_lossy(&output.stdout).contains(expected),
            "{output:?}"
        );
    }
    cluster.kill(follower);
    wait_for("a replica less", seconds(20), || master.run("INFO").text().contains("connected_slaves:1"));
    assert!(master.run("CLUSTER INFO").text().contains("cluster_raft_failed_nodes:1"));
}

#[test]
fn info_keeps_its_rights_and_runs_in_scripts_and_transactions() {
    let _serial = serial(seconds(60));
    let mut cluster = Cluster::start(1);
    let leader = cluster.leader();
    let mut connection = cluster.connect(leader);
    assert!(connection.run("EVAL return(redis.call('INFO')) 0").text().contains("role:master"));
    assert!(
        dialogue(cluster.port(leader), 2, "MULTI;INCR a;INFO cluster;EXEC").contains("cluster_enabled:1")
    );
    assert!(connection.run("CONFIG SET raft.info-cluster-enabled no").is_ok());
    assert!(connection.run("INFO").text().contains("cluster_enabled:0"));
    assert!(connection.run("ACL SETUSER monitor on >secret +info").is_ok());
    assert!(connection.run("ACL SETUSER app on >secret +get").is_ok());
    assert!(connection.run("AUTH monitor secret").is_ok());
    assert!(connection.run("INFO").text().contains("connected_slaves:0"));
    assert!(connection.run("AUTH app secret").is_ok());
    for command in ["INFO", "ROLE", "SENTINEL MASTERS"] {
        assert!(connection.run(command).is_error("NOPERM"), "{command}");
        assert!(connection.run(&format!("RAFT.TOPOLOGY {command}")).is_error(""), "{command}");
    }
}

#[test]
fn a_transaction_of_a_follower_that_becomes_leader_runs_whole_or_not_at_all() {
    let _serial = serial(seconds(90));
    let mut cluster = Cluster::start_calm(3);
    let follower = cluster.follower();
    let [mut aborted, mut empty, mut finished, mut unwatched] = [(); 4].map(|()| cluster.connect(follower));
    assert!(unwatched.run("WATCH half").is_error("MOVED") && finished.run("WATCH half").is_error("MOVED"));
    for connection in [&mut aborted, &mut empty, &mut finished, &mut unwatched] {
        connection.send_raw(b"MULTI\r\nECHO first\r\n").expect("sent");
        assert_eq!([(); 2].map(|()| connection.receive().expect("a reply").text()), ["OK", "QUEUED"]);
    }
    assert!(aborted.run("INCR half").is_error("MOVED"));
    assert!(finished.run("INCR half").is_error("MOVED") && finished.run("EXEC").is_error("EXECABORT"));
    cluster.transfer(follower);
    wait_for("the new leader to serve", seconds(20), || finished.run("SET other 1").is_ok());
    for command in ["INCR half", "RAFT INCR half", "EVAL redis.call('INCR','half') 0"] {
        assert!(aborted.run(command).is_error("MOVED"), "{command}");
    }
    assert!(aborted.run("EXEC").is_error("EXECABORT"));
    assert!(unwatched.call(&["INCR", "half"]).is_err(), "a transaction goes on without its WATCH");
    assert_eq!(aborted.run("EXISTS half").integer(), 0);
    assert_eq!(
        ["INCR whole", "INCR whole", "EXEC"].map(|line| empty.run(line).text()),
        ["QUEUED", "QUEUED", "first 1 2"]
    );
    cluster.wait_converged();
}
