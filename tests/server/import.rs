//! Moving in from a live server: `REPLICAOF`, then `RAFT.CLUSTER INIT`.

use cluster::{Cluster, Connection, Options, PATIENCE, Server, Setup, Value, millis};
use cluster::{fetched_server, free_port, seconds, serial, wait_for};
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};
use std::time::Instant;

pub fn source() -> Server {
    Server::start(Setup::plain().server_arguments("--repl-diskless-sync-delay 0"))
}

fn copy(node: &mut Connection, port: u16) -> Value {
    node.run(&format!("REPLICAOF 127.0.0.1 {port}"))
}

/// Makes `new` a replica of `old`, and returns a connection to it when it has the data.
pub fn copied(new: &Server, old: &Server) -> Connection {
    let mut node = new.connect();
    wait_for("REPLICAOF", PATIENCE, || copy(&mut node, old.port()).is_ok());
    wait_for("the copy", seconds(300), || new.field("master_link_status") == "up");
    node
}

/// Repeats `INIT` while the last writes of a stopped source are on their way.
fn init(node: &mut Connection) -> String {
    let mut reply = String::new();
    wait_for("the last writes", PATIENCE, || {
        reply = node.run("RAFT.CLUSTER INIT").text();
        !reply.contains("this server lacks")
    });
    reply
}

/// Sends 5,000 writes a second until the connection ends, and counts the answered rounds.
fn write(mut connection: Connection, answered: &AtomicI64) {
    let round = "for i=1,49 do redis.call('SET','short:'..i..':'..ARGV[1],1,'PX',20*i) end return redis.call('INCR','rounds')";
    let started = Instant::now();
    while let Ok(Value::Integer(rounds)) =
        connection.call(&["EVAL", round, "0", &answered.load(Relaxed).to_string()])
    {
        answered.store(rounds, Relaxed);
        std::thread::sleep(millis(10 * rounds as u64).saturating_sub(started.elapsed()));
    }
}

#[test]
fn a_live_server_moves_in_without_a_loss_or_a_second_load() {
    let _serial = serial(seconds(300));
    let (mut old, mut cluster) = (source(), Cluster::start_apart(&Options { size: 2, ..Options::default() }));
    let (mut admin, mut node, keys) = (old.connect(), cluster.connect(0), 5000);
    admin.call(&["CONFIG", "SET", "save", ""]).unwrap();
    let fill = "for i=ARGV[1],ARGV[1]+999 do redis.call('SET','key:'..i,ARGV[2]) end";
    for first in (0..keys).step_by(1000) {
        admin.call(&["EVAL", fill, "0", &first.to_string(), &cluster::load::noise(first, 1000)]).unwrap();
    }
    static ANSWERED: AtomicI64 = AtomicI64::new(0);
    let connection = old.connect();
    let writer = std::thread::spawn(move || write(connection, &ANSWERED));
    assert!(copy(&mut node, old.port()).is_ok());
    wait_for("the copy", PATIENCE, || cluster.server_at(0).field("master_link_status") == "up");
    assert!(node.run("SET key value").is_error("READONLY"));
    for line in ["SELECT 3", "MULTI", "SET elsewhere 1", "PUBLISH channel message", "EXEC"] {
        admin.run(line);
    }
    wait_for("the stream", PATIENCE, || cluster.connect(0).run("INFO keyspace").text().contains("db3:"));

    assert!(admin.run("CLIENT PAUSE 600000 WRITE").is_ok());
    wait_for("INIT", PATIENCE, || node.run("RAFT.CLUSTER INIT").text().starts_with("OK"));
    assert_eq!(cluster.field(0, "raft_state"), "up");
    let rounds = node.run("INCR rounds").integer() - 1;
    old.kill();
    writer.join().unwrap();
    assert_eq!(rounds, ANSWERED.load(Relaxed));
    let log = cluster.server_at(0).log_text();
    assert!(!log.contains("is given the whole dataset") && !log.contains("not paused"));
    assert!(copy(&mut node, old.port()).is_error("ERR not supported"));

    // Keys have expired all the while, and each of them must have gone by way of the log.
    assert!(cluster.join(1, 0).is_ok());
    cluster.wait_voting(2);
    wait_for("the last expiry", PATIENCE, || cluster.local(1, "DBSIZE") == Value::Integer(keys as i64 + 1));
    cluster.wait_converged();
}

#[test]
fn an_incomplete_copy_founds_no_cluster() {
    let _serial = serial(seconds(120));
    let (mut old, server) = (source(), Server::start(Setup::with_module()));
    let (mut admin, mut node) = (old.connect(), server.connect());
    admin.run("CONFIG SET requirepass secret repl-diskless-sync-delay 1000");
    admin.run("SET key value");
    assert!(copy(&mut node, old.port()).text().contains("masterauth"));
    node.run("CONFIG SET masterauth secret");
    assert!(copy(&mut node, old.port()).is_ok());
    assert!(node.run("RAFT.CLUSTER INIT").text().contains("may not be whole"));
    assert!(
        node.run(&format!("RAFT.CLUSTER JOIN {} FORCE", old.address())).text().contains("REPLICAOF NO ONE")
    );
    admin.run("CONFIG SET repl-diskless-sync-delay 0");
    wait_for("the copy", PATIENCE, || node.run("GET key").text() == "value");

    // The node reads nothing from its source while it runs this pipeline.
    let mut pipeline = cluster::encode(&["DEBUG", "SLEEP", "2"]);
    pipeline.extend(cluster::encode(&["RAFT.CLUSTER", "INIT"]));
    node.send_raw(&pipeline).unwrap();
    node.set_timeout(millis(20)).unwrap();
    while node.receive().is_err() {
        admin.run("INCR late");
    }
    node.set_timeout(PATIENCE).unwrap();
    assert!(node.receive().unwrap().text().contains("stop its writers"));

    old.kill();
    assert!(node.run("RAFT.CLUSTER INIT").text().contains("add FORCE"));
    assert!(node.run("RAFT.CLUSTER INIT FORCE").text().starts_with("OK"));
    assert_eq!(node.run("GET key").text(), "value");
}

#[test]
fn a_copy_of_a_replica_founds_no_cluster_until_it_follows_the_master() {
    let _serial = serial(seconds(120));
    let (old, replica, new) = (source(), source(), Server::start(Setup::with_module()));
    copied(&replica, &old);
    let (mut admin, mut node) = (old.connect(), copied(&new, &replica));
    replica.connect().run("CLIENT PAUSE 600000 WRITE");
    assert!(admin.run("SET key value").is_ok());
    for command in ["RAFT.CLUSTER INIT", "RAFT.CLUSTER INIT TAKEOVER"] {
        let reply = node.run(command).text();
        assert!(reply.contains(&format!("run REPLICAOF 127.0.0.1 {} here", old.port())), "{reply}");
    }
    copied(&new, &old);
    assert_eq!(old.field("sync_partial_ok"), "1");
    admin.run("CLIENT PAUSE 600000 WRITE");
    assert!(init(&mut node).starts_with("OK"));
    assert_eq!(node.run("GET key").text(), "value");
}

#[test]
fn a_source_that_is_not_paused_must_be_idle() {
    let _serial = serial(seconds(120));
    let (old, new) = (source(), Server::start(Setup::with_module()));
    let (mut admin, mut node) = (old.connect(), copied(&new, &old));
    node.send(&["RAFT.CLUSTER", "INIT"]).unwrap();
    node.set_timeout(seconds(1)).unwrap();
    let reply = loop {
        match node.receive() {
            Ok(reply) => break reply.text(),
            Err(_) => admin.run("INCR writes"),
        };
    };
    assert!(reply.contains("stop its writers"), "{reply}");

    // Expiry is no write.
    admin.run("SET short 1 PX 1000");
    let (writes, mut node) = (admin.run("GET writes"), new.connect());
    if cluster::server_name() == "valkey-9.2" {
        // This server counts an expiry among its changes, where nothing tells it from a write.
        assert!(init(&mut node).contains("stop its writers"));
    }
    assert!(init(&mut node).starts_with("OK"));
    assert_eq!(node.run("GET writes"), writes);
}

#[test]
fn a_source_that_cannot_be_copied_is_refused_with_the_reason() {
    let _serial = serial(seconds(120));
    let server = Server::start(Setup::with_module());
    let mut node = server.connect();
    let sources = [
        (Setup::with_module(), "is a raft node"),
        (Setup::plain().server_arguments("--databases 99"), "set databases 99"),
    ];
    for (setup, reason) in sources {
        let refusal = copy(&mut node, Server::start(setup).port());
        assert!(refusal.text().contains(reason), "{refusal}");
    }
    assert!(copy(&mut node, free_port()).text().contains("cannot connect"));
    assert!(node.run("REPLICAOF 127.0.0.1 port").text().contains("is not a port"));
    let old = source();
    assert!(copy(&mut node, old.port()).is_ok());
    wait_for("the end of the import", PATIENCE, || node.run("REPLICAOF NO ONE").is_ok());
    assert!(node.run("SET key value").is_error("NOCLUSTER"));
    node.run("ACL SETUSER default -replicaof");
    assert!(copy(&mut node, old.port()).is_error("NOPERM"));
}

#[test]
fn a_newer_source_is_refused() {
    let _serial = serial(seconds(120));
    let server = Server::start(Setup { server: Some(fetched_server("redis-7.2")), ..Setup::with_module() });
    let newer = Server::start(Setup { server: Some(fetched_server("redis-8.0")), ..Setup::plain() });
    let refusal = copy(&mut server.connect(), newer.port());
    assert!(refusal.text().contains("runs redis 8.0"), "{refusal}");
}
