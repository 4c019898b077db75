//! `CLIENT UNBLOCK` of a client whose command waits at another server.

use crate::deadlines::{calm_cluster_with_gateway, sent, wait_for_waits};
use cluster::{Connection, PATIENCE, Value, seconds, serial, wait_for};
use std::io::{Write, read_to_string};
use std::net::TcpStream;
use std::time::Duration;

const UNBLOCKED: &str = "UNBLOCKED client unblocked via CLIENT UNBLOCK";

/// A new client that has sent this command, and its id.
fn waiting(port: u16, line: &str) -> (Connection, i64) {
    let mut client = Connection::open(port).unwrap();
    let id = client.run("CLIENT ID").integer();
    (sent(client, line), id)
}

#[test]
fn client_is_unblocked_at_a_gateway_a_follower_and_a_former_leader() {
    let _serial = serial(seconds(180));
    let (mut cluster, gateway) = calm_cluster_with_gateway();
    let (old, new) = (cluster.leader(), cluster.follower());
    assert!(gateway.connect().run("XGROUP CREATE stream group $ MKSTREAM").is_ok());
    let mut clients = Vec::new();
    for port in cluster.ports().into_iter().chain([gateway.port()]) {
        for line in [
            "BLPOP jobs 0",
            "XREAD BLOCK 0 STREAMS stream $",
            "XREADGROUP GROUP group c BLOCK 900000 STREAMS stream >",
        ] {
            clients.extend(["", " TIMEOUT", " error"].map(|reason| (port, reason, waiting(port, line))));
        }
    }
    wait_for_waits(&cluster, old, clients.len());
    cluster.transfer(new);
    for (port, reason, (client, id)) in &mut clients {
        let mut admin = Connection::open(*port).unwrap();
        assert!(admin.run(&format!("CLIENT UNBLOCK {id} SOON")).is_error("ERR CLIENT UNBLOCK reason"));
        assert_eq!(admin.run(&format!("CLIENT UNBLOCK {id}{reason}")).integer(), 1);
        let reply = if *reason == " error" { Value::Error(UNBLOCKED.into()) } else { Value::Nil };
        assert_eq!(client.receive().unwrap(), reply);
        assert_eq!(admin.run(&format!("CLIENT UNBLOCK {id}")).integer(), 0);
        assert_eq!(client.run("LLEN jobs").integer(), 0);
    }
    wait_for_waits(&cluster, new, 0);
}

#[test]
fn unblocked_client_keeps_its_pipeline_its_watch_and_its_protocol() {
    let _serial = serial(seconds(180));
    let (mut cluster, gateway) = calm_cluster_with_gateway();
    let (leader, mut admin) = (cluster.leader(), gateway.connect());
    for is_changed in [false, true] {
        let (mut client, id) = waiting(gateway.port(), "WATCH guard");
        assert!(client.receive().unwrap().is_ok());
        let lines = ["ECHO before", "BLPOP jobs 0", "MULTI", "SET done 1", "EXEC"];
        let mut client = lines.into_iter().fold(client, sent);
        wait_for_waits(&cluster, leader, 1);
        assert!(admin.run(if is_changed { "SET guard 1" } else { "SET other 1" }).is_ok());
        assert_eq!(admin.run(&format!("CLIENT UNBLOCK {id}")).integer(), 1);
        let [echo, pop, _, _, exec] = lines.map(|_| client.receive().unwrap());
        assert_eq!((echo.text().as_str(), pop, exec == Value::Nil), ("before", Value::Nil, is_changed));
    }

    let mut stream = TcpStream::connect(gateway.address()).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    stream.write_all(b"HELLO 3 SETNAME modern\r\nBLPOP jobs 0\r\nQUIT\r\n").unwrap();
    wait_for_waits(&cluster, leader, 1);
    let list = admin.run("CLIENT LIST").text();
    let line = list.lines().find(|line| line.contains("name=modern")).unwrap();
    let unblock = format!("CLIENT UNBLOCK {}", &line.split(' ').next().unwrap()["id=".len()..]);

    assert!(cluster.connect(leader).run("ACL SETUSER ann on >a ~* +@all -client|unblock").is_ok());
    let mut ann = gateway.connect();
    wait_for("the user", PATIENCE, || ann.run("AUTH ann a").is_ok());
    for line in [unblock.clone(), format!("RAFT {unblock}")] {
        assert!(ann.run(&line).is_error("NOPERM"), "{line}");
    }
    assert_eq!(admin.run(&unblock).integer(), 1);
    assert!(read_to_string(stream).unwrap().ends_with("\r\n_\r\n+OK\r\n"));
}

/// The reply to `CLIENT UNBLOCK` tells who has won: a job is either with the worker or in the list.
#[test]
fn no_job_is_lost_when_a_push_races_with_the_unblocking() {
    let _serial = serial(seconds(180));
    let (mut cluster, gateway) = calm_cluster_with_gateway();
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let mut pusher = cluster.connect(leader);
    for (round, port) in [gateway.port(), cluster.port(follower)].repeat(20).into_iter().enumerate() {
        let (mut admin, (mut worker, id)) = (Connection::open(port).unwrap(), waiting(port, "BLPOP jobs 0"));
        wait_for_waits(&cluster, leader, 1);
        let unblock = format!("CLIENT UNBLOCK {id} ERROR");
        if round % 4 < 2 {
            pusher = sent(pusher, "RPUSH jobs job");
            admin = sent(admin, &unblock);
        } else {
            admin = sent(admin, &unblock);
            std::thread::sleep(Duration::from_micros(20 * round as u64));
            pusher = sent(pusher, "RPUSH jobs job");
        }
        assert_eq!(pusher.receive().unwrap().integer(), 1);
        let outcome = (admin.receive().unwrap().integer(), worker.receive().unwrap().text());
        let left = pusher.run("DEL jobs").integer();
        assert_eq!(outcome, (left, if left == 1 { UNBLOCKED } else { "jobs job" }.into()), "round {round}");
    }
}

#[test]
fn pop_whose_reply_waits_for_its_commit_is_not_unblocked() {
    let _serial = serial(seconds(180));
    let (mut cluster, gateway) = calm_cluster_with_gateway();
    let leader = cluster.leader();
    let followers = [1, 2].map(|step| (leader + step) % 3);
    let (admin, mut pusher) = (gateway.connect(), cluster.connect(leader));
    let (mut worker, id) = waiting(gateway.port(), "BLPOP jobs 0");
    wait_for_waits(&cluster, leader, 1);
    let mut observer = gateway.connect();
    followers.iter().for_each(|node| cluster.server(*node).pause());
    cluster.send_until_logged(leader, &mut pusher, &["RPUSH jobs job"]);
    let mut admin = sent(admin, &format!("CLIENT UNBLOCK {id}"));
    wait_for("the unblocking", PATIENCE, || {
        observer.run("CLIENT LIST").text().matches("flags=b ").count() == 2
    });
    followers.iter().for_each(|node| cluster.server(*node).resume());
    assert_eq!(worker.receive().unwrap().text(), "jobs job");
    assert_eq!(admin.receive().unwrap().integer(), 0);
}
