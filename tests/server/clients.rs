//! Clients of every kind: long pipelines, many connections, large values, clients that vanish, and real libraries.

use std::process::Command;
use std::time::Instant;

use cluster::{Cluster, Connection, Value, encode, free_port, millis, seconds, serial, wait_for};
use redis::Commands;

#[test]
fn a_long_pipeline_commits_in_few_batches_and_replies_in_order() {
    const COMMANDS: i64 = 10_000;
    let _serial = serial(seconds(90));
    let mut cluster = Cluster::start_calm(3);
    let leader = cluster.leader();
    let mut connection = cluster.connect(leader);
    connection.run("SET number 0");
    let batches = cluster.number(leader, "raft_released_batches");
    let synced = cluster.number(leader, "raft_fsync_count");
    let pipeline: Vec<u8> = (0..COMMANDS).flat_map(|_| encode(&["INCR", "number"])).collect();
    connection.send_raw(&pipeline).expect("the socket takes it");
    for expected in 1..=COMMANDS {
        assert_eq!(connection.receive().expect("a reply"), Value::Integer(expected));
    }
    let batches = cluster.number(leader, "raft_released_batches") - batches;
    // The followers' disks are enough for a commit, and INFO lags.
    cluster.wait_converged();
    wait_for("a sync of the leader", seconds(10), || cluster.number(leader, "raft_fsync_count") > synced);
    let synced = cluster.number(leader, "raft_fsync_count") - synced;
    assert!(batches > 0 && batches < COMMANDS / 10, "{COMMANDS} commands were released in {batches} batches");
    assert!(synced < COMMANDS / 10, "{COMMANDS} commands took {synced} syncs");
}

#[test]
fn clients_that_vanish_while_they_are_held_harm_nothing() {
    let _serial = serial(seconds(90));
    let mut cluster = Cluster::start_proxied(3);
    cluster.calm();
    let ids = cluster.ids();
    let leader = cluster.leader();
    let mut admin = cluster.connect(leader);
    for round in 0..3 {
        // Slow links keep the replies back long enough to leave before they come.
        cluster.isolate(&ids, leader, cluster::Fault::Delay(millis(100)));
        for number in 0..50 {
            let mut connection = cluster.connect(leader);
            let key = format!("vanished:{round}:{number}");
            connection.send(&["SET", &key, "v"]).expect("sent");
            connection.send(&["GET", &key]).expect("sent");
        }
        let mut killed = cluster.connect(leader);
        let id = killed.run("CLIENT ID").integer().to_string();
        killed.send(&["SET", "killed", "v"]).expect("sent");
        assert!(matches!(admin.run(&format!("CLIENT KILL ID {id}")), Value::Integer(_)));
        cluster.proxy().heal_all();
        assert!(cluster.client().run("SET still here").is_ok());
    }
    wait_for("no client to be held", seconds(10), || cluster.number(leader, "raft_held_clients") == 0);
    wait_for("their connections to go", seconds(10), || admin.run("CLIENT LIST").text().lines().count() < 20);
    cluster.wait_converged();
}

#[test]
fn a_thousand_clients_are_answered() {
    let _serial = serial(seconds(120));
    let mut cluster = Cluster::start_calm(3);
    let leader = cluster.leader();
    let mut connections: Vec<Connection> = (0..1_000).map(|_| cluster.connect(leader)).collect();
    for round in 1..=5 {
        for connection in &mut connections {
            connection.send(&["INCR", "together"]).expect("sent");
        }
        let mut replies: Vec<i64> = connections
            .iter_mut()
            .map(|connection| connection.receive().expect("a reply").integer())
            .collect();
        replies.sort_unstable();
        let expected: Vec<i64> = ((round - 1) * 1_000 + 1..=round * 1_000).collect();
        assert_eq!(replies, expected);
    }
    drop(connections);
    cluster.wait_converged();
}

#[test]
fn a_value_of_sixteen_megabytes_is_replicated() {
    let _serial = serial(seconds(120));
    let mut cluster = Cluster::start_calm(3);
    let value: Vec<u8> =
        (0..16_u32 << 20).map(|position| (position.wrapping_mul(2_654_435_761) >> 24) as u8).collect();
    let mut client = cluster.client();
    client.reply_timeout = seconds(60);
    for key in ["large:1", "large:2"] {
        assert!(client.repeat(&[b"SET".as_slice(), key.as_bytes(), &value]).is_ok());
    }
    assert!(client.run("APPEND large:2 more").integer() == (16 << 20) + 4);
    cluster.wait_converged();
    let leader = cluster.leader();
    cluster.kill(leader);
    assert_eq!(client.repeat(&["GET", "large:1"]), Value::Bulk(value));
    cluster.restart(leader);
    cluster.wait_converged();
}

#[test]
fn blocking_commands_wait_and_are_served() {
    let _serial = serial(seconds(90));
    let mut cluster = Cluster::start_calm(3);
    let leader = cluster.leader();
    let mut blocked = cluster.connect(leader);
    let mut other = cluster.connect(leader);
    for (wait, serve, served) in [
        ("BLPOP list 50", "RPUSH list a b", "list a"),
        ("BLMOVE list moved LEFT RIGHT 50", "PING", "b"),
        ("BZPOPMIN sorted 50", "ZADD sorted 1 m", "sorted m 1"),
        ("XREAD BLOCK 50000 STREAMS stream $", "XADD stream 5-1 f v", "stream 5-1 f v"),
    ] {
        let words: Vec<&str> = wait.split(' ').collect();
        blocked.send(&words).expect("sent");
        // `BLMOVE` finds what `BLPOP` has left.
        cluster.wait_blocked(leader, usize::from(serve != "PING"));
        other.run(serve);
        assert_eq!(blocked.receive().expect("a reply").text(), served, "{wait}");
    }
    let asked = Instant::now();
    assert_eq!(blocked.run("BLPOP nothing 0.3"), Value::Nil);
    assert!(asked.elapsed() >= millis(250));
    cluster.wait_converged();
}

/// Whoever waits for what cannot come any more is told, as by a plain server; the others wait on.
#[test]
fn a_blocked_client_is_told_when_its_group_or_its_destination_is_gone() {
    let _serial = serial(seconds(90));
    let mut cluster = Cluster::start(1);
    let leader = cluster.leader();
    let mut other = cluster.connect(leader);
    let reader = "XREADGROUP GROUP g c BLOCK 0 STREAMS s >";
    for (wait, then, told) in [
        (reader, "XGROUP DESTROY s g", "NOGROUP"),
        (reader, "DEL s", "NOGROUP"),
        (reader, "FLUSHALL", "NOGROUP"),
        (reader, "SET s text", "WRONGTYPE"),
        ("BLMOVE list text LEFT RIGHT 0", "RPUSH list a", "WRONGTYPE"),
    ] {
        for line in ["SELECT 3", "FLUSHALL", "SET text x", "XGROUP CREATE s g $ MKSTREAM"] {
            assert!(other.run(line).is_ok(), "{line}");
        }
        let mut blocked = cluster.connect(leader);
        blocked.run("SELECT 3");
        blocked.send(&wait.split(' ').collect::<Vec<_>>()).expect("sent");
        cluster.wait_blocked(leader, 1);
        other.run(then);
        let reply = blocked.receive().unwrap_or_else(|error| panic!("{wait}, then {then}: {error}"));
        assert!(reply.is_error(told), "{wait}, then {then}: {reply}");
    }
    let mut blocked = cluster.connect(leader);
    blocked.send(&["BLPOP", "k", "0"]).expect("sent");
    cluster.wait_blocked(leader, 1);
    ["SELECT 0", "ZADD k 1 a", "DEL k", "RPUSH k b"].iter().for_each(|line| drop(other.run(line)));
    assert_eq!(blocked.receive().expect("a reply").text(), "k b", "it waits on while the key is no list");
}

#[test]
fn a_transaction_that_needs_memory_runs_whole_or_not_at_all() {
    let _serial = serial(seconds(60));
    let mut cluster = Cluster::start(1);
    let leader = cluster.leader();
    let (mut client, mut other) = (cluster.connect(leader), cluster.connect(leader));
    client.run("RPUSH from job1 job2");
    for line in ["MULTI", "LPOP from", "RPUSH to job1"] {
        client.run(line);
    }
    assert!(other.run("CONFIG SET maxmemory 1").is_ok());
    let reply = client.run("EXEC");
    assert!(reply.is_error("EXECABORT"), "{reply}");
    assert!(client.run("SET a 1").is_error("OOM"));
    assert_eq!(client.run("LRANGE from 0 -1").text(), "job1 job2");
    assert!(other.run("CONFIG SET maxmemory 0").is_ok());
    assert!(client.run("SET a 1").is_ok());
}

/// The look that finds it may be the one that deletes the key.
#[test]
fn a_stream_that_expires_under_who_waits_for_it_does_no_harm() {
    let _serial = serial(seconds(60));
    let mut cluster = Cluster::start(1);
    let leader = cluster.leader();
    let mut other = cluster.connect(leader);
    // The server looks at some of the volatile keys only.
    let many = "for i = 1, 20000 do redis.call('SET', i, 1, 'EX', 1000) end";
    assert!(!other.call(&["EVAL", many, "0"]).expect("a reply").is_error(""));
    let mut blocked = Vec::new();
    for stream in 0..20 {
        other.run(&format!("XGROUP CREATE s{stream} g $ MKSTREAM"));
        let mut client = cluster.connect(leader);
        client
            .send(&["XREADGROUP", "GROUP", "g", "c", "BLOCK", "0", "STREAMS", &format!("s{stream}"), ">"])
            .expect("sent");
        other.run(&format!("PEXPIRE s{stream} {}", 150 + 7 * stream));
        blocked.push(client);
    }
    for (stream, mut client) in blocked.into_iter().enumerate() {
        // A native command waits as on a plain server, whose expiry needs minutes for all these keys.
        if cluster::is_native(&mut other) {
            wait_for("the expiry", cluster::PATIENCE, || {
                other.run(&format!("EXISTS s{stream}")).integer() == 0
            });
        }
        let reply = client.receive().expect("the server lives");
        assert!(reply.is_error("NOGROUP"), "{reply}");
    }
    assert!(other.run("SET after 1").is_ok());
}

#[test]
fn subscribers_hear_and_monitors_see() {
    let _serial = serial(seconds(60));
    let mut cluster = Cluster::start_calm(3);
    let leader = cluster.leader();
    let (mut subscriber, mut monitor) = (cluster.connect(leader), cluster.connect(leader));
    assert_eq!(subscriber.run("SUBSCRIBE channel").text(), "subscribe channel 1");
    assert!(monitor.run("MONITOR").is_ok());
    let mut connection = cluster.connect(leader);
    assert_eq!(connection.run("PUBLISH channel hello").integer(), 1);
    assert_eq!(subscriber.receive().expect("a message").text(), "message channel hello");
    connection.run("SET seen 1");
    let mut seen = false;
    for _ in 0..200 {
        let line = monitor.receive().expect("a line").text();
        if line.contains("\"seen\"") {
            seen = true;
            break;
        }
    }
    assert!(seen, "MONITOR does not show the command");
}

#[test]
fn a_cluster_client_library_follows_the_leader() {
    let _serial = serial(seconds(90));
    let mut cluster = Cluster::start_calm(3);
    let addresses: Vec<String> =
        cluster.ports().iter().map(|port| format!("redis://127.0.0.1:{port}")).collect();
    let client = redis::cluster::ClusterClientBuilder::new(addresses)
        .retries(30)
        .min_retry_wait(20)
        .max_retry_wait(500)
        .build()
        .expect("a cluster client");
    let mut connection = client.get_connection().expect("a cluster connection");
    for number in 0..100 {
        let _: () = connection.set(format!("library:{number}"), number).expect("SET");
    }
    let leader = cluster.leader();
    cluster.kill(leader);
    for number in 0..100 {
        // A connection that is closed says that the outcome is unknown; a SET of the same value may be repeated.
        let deadline = Instant::now() + seconds(60);
        while let Err(error) = connection.set::<_, _, ()>(format!("library:{number}"), number + 1) {
            assert!(Instant::now() < deadline, "SET after a failover: {error}");
            std::thread::sleep(millis(20));
            // This library asks a dead node for ever; only a new connection asks the others who leads.
            if let Ok(next) = client.get_connection() {
                connection = next;
            }
        }
    }
    for number in 0..100 {
        let found: i64 = connection.get(format!("library:{number}")).expect("GET");
        assert_eq!(found, number + 1);
    }
    let counted: i64 = redis::Script::new("return redis.call('INCRBY', KEYS[1], 5)")
        .key("scripted")
        .invoke(&mut connection)
        .expect("a script");
    assert_eq!(counted, 5);
    cluster.restart(leader);
    cluster.wait_converged();
}

#[test]
fn a_plain_client_library_uses_transactions_and_streams() {
    let _serial = serial(seconds(60));
    let mut cluster = Cluster::start_calm(3);
    let leader = cluster.leader();
    let client =
        redis::Client::open(format!("redis://127.0.0.1:{}/2", cluster.port(leader))).expect("a client");
    let mut connection = client.get_connection().expect("a connection");
    let (first, second): (i64, i64) = redis::transaction(&mut connection, &["tx"], |connection, pipe| {
        let before: Option<i64> = connection.get("tx")?;
        pipe.incr("tx", before.unwrap_or(0) + 1).incr("tx", 10).query(connection)
    })
    .expect("a transaction");
    assert_eq!((first, second), (1, 11));
    let id: String =
        redis::cmd("XADD").arg("events").arg("*").arg("f").arg("v").query(&mut connection).expect("XADD");
    assert!(id.contains('-'));
    cluster.wait_converged();
}

#[test]
fn redis_cli_follows_redirections() {
    let _serial = serial(seconds(60));
    let mut cluster = Cluster::start_calm(3);
    let follower = cluster.follower();
    let cli = |arguments: &[&str]| {
        let port = cluster.port(follower).to_string();
        let output =
            Command::new("redis-cli").args(["-c", "-p", &port]).args(arguments).output().expect("redis-cli");
        String::from_utf8_lossy(&output.stdout).trim_end().to_owned()
    };
    assert_eq!(cli(&["SET", "by-cli", "v"]), "OK");
    assert_eq!(cli(&["GET", "by-cli"]), "v");
    assert_eq!(
        cli(&["INCR", "by-cli"]).trim_start_matches("(error) "),
        "ERR value is not an integer or out of range"
    );
}

#[test]
fn resp3_and_inline_commands_work() {
    let _serial = serial(seconds(60));
    let mut cluster = Cluster::start(1);
    let leader = cluster.leader();
    let mut connection = cluster.connect(leader);
    connection.send_raw(b"SET inline 1\r\nINCR inline\r\n").expect("sent");
    assert!(connection.receive().expect("a reply").is_ok());
    assert_eq!(connection.receive().expect("a reply").integer(), 2);
    let client = redis::Client::open(format!("redis://127.0.0.1:{}/?protocol=resp3", cluster.port(leader)));
    let mut typed = client.expect("a client").get_connection().expect("a connection");
    let _: () = typed.hset("map", "field", 1.5).expect("HSET");
    let map: std::collections::HashMap<String, f64> = typed.hgetall("map").expect("HGETALL");
    assert_eq!(map["field"], 1.5);
    assert!(Connection::open(free_port()).is_err());
}

#[test]
fn messages_are_not_delivered_again_when_a_node_comes_back() {
    let _serial = serial(seconds(60));
    let mut cluster = Cluster::start(1);
    let mut publisher = cluster.connect(0);
    let value = "v".repeat(1_000_000);
    for _ in 0..30 {
        // Something to read before the messages: whoever subscribes at once comes before them.
        assert!(publisher.call(&["SET", "large", &value]).expect("an answer").is_ok());
    }
    for number in 0..60 {
        publisher.run(&format!("PUBLISH channel old:{number}"));
    }
    cluster.kill(0);
    cluster.restart(0);
    let mut subscriber = cluster.connect(0);
    assert_eq!(subscriber.run("SUBSCRIBE channel").array().len(), 3);
    assert_eq!(cluster.client().run("STRLEN large").integer(), 1_000_000);
    assert_eq!(cluster.connect(0).run("PUBLISH channel new").integer(), 1);
    assert_eq!(subscriber.receive().expect("a message").text(), "message channel new");
}

/// Valkey by itself lets no module block a client that has subscribed.
#[test]
fn subscriber_waits_for_a_job_and_for_a_read_at_a_follower_like_any_client() {
    let _serial = serial(seconds(90));
    let mut cluster = Cluster::start_calm(2);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let mut admin = cluster.connect(leader);
    assert!(admin.run("SET x 1").is_ok() && admin.run("CONFIG SET raft.follower-proxy yes").is_ok());
    let [mut worker, mut reader] = [leader, follower].map(|node| {
        let mut connection = cluster.connect(node);
        connection.run("HELLO 3");
        assert_eq!(connection.run("SUBSCRIBE control").text(), "subscribe control 1");
        connection
    });
    cluster.wait_converged();
    assert!(reader.run("READONLY").is_ok());
    assert_eq!(reader.run("GET x").text(), "1");

    worker.send(&["BLPOP", "jobs", "0"]).expect("sent");
    wait_for("the pop", seconds(10), || admin.run("INFO clients").text().contains("blocked_clients:1"));
    admin.run("PUBLISH control hello");
    assert_eq!(worker.receive().expect("the message").text(), "message control hello");
    admin.run("RPUSH jobs job");
    assert_eq!(worker.receive().expect("the job").text(), "jobs job");
    assert!(admin.run("CLIENT LIST TYPE pubsub").text().contains("sub=1"), "it is still a subscriber");
}

/// The server lets a client go at the end of the turn in which it was served.
#[test]
fn who_was_just_served_gets_no_error_behind_the_reply() {
    let _serial = serial(seconds(60));
    let mut cluster = Cluster::start_calm(1);
    let leader = cluster.leader();
    let (mut waiting, mut other) = (cluster.connect(leader), cluster.connect(leader));
    let id = waiting.run("CLIENT ID").text();
    waiting.send(&["BLPOP", "list", "0"]).expect("sent");
    wait_for("it to wait", seconds(10), || other.run("INFO clients").text().contains("blocked_clients:1"));
    let pipeline = [&["RPUSH", "list", "v"][..], &["CLIENT", "UNBLOCK", &id, "ERROR"]];
    other.send_raw(&pipeline.map(encode).concat()).expect("sent");
    assert_eq!(pipeline.map(|_| other.receive().expect("a reply").integer()), [1, 0]);
    assert_eq!(waiting.receive().expect("a reply").text(), "list v");
    assert_eq!(waiting.run("ECHO next").text(), "next");
    waiting.send(&["BLPOP", "list", "0"]).expect("sent");
    wait_for("it to wait", seconds(10), || other.run("INFO clients").text().contains("blocked_clients:1"));
    assert_eq!(other.run(&format!("CLIENT UNBLOCK {id} ERROR")).integer(), 1);
    assert!(waiting.receive().expect("a reply").is_error("UNBLOCKED"));
}

/// One that is held is closed later: the server would go on and close all others.
#[test]
fn a_large_reply_costs_no_other_client_its_connection() {
    let _serial = serial(seconds(60));
    let mut cluster = Cluster::start_calm(1);
    let leader = cluster.leader();
    let (mut reader, mut idle) = (cluster.connect(leader), cluster.connect(leader));
    assert!(reader.call(&["SET", "large", &"v".repeat(10 << 20)]).expect("a reply").is_ok());
    assert!(idle.run("CONFIG SET maxmemory-clients 8mb").is_ok());
    assert_eq!(reader.run("GET large").text().len(), 10 << 20);
    assert_eq!(idle.run("ECHO here").text(), "here");
}
