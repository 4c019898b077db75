//! Other modules keep the guarantees. `tests/other-module/` stands in for those that Redis and Valkey ship.

use crate::digest::slices::{counters, has_reported, wait_for_agreement};
use crate::restore::restore;
use cluster::hand_over::{in_time, until_in_time};
use cluster::{
    CALM, Cluster, Connection, Fault, Options, PATIENCE, Value, require, seconds, serial, server_name,
    wait_for,
};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

fn options(settings: &[&str]) -> Options {
    let library = cluster::built::other_module();
    Options {
        proxied: true,
        module_arguments: ["leader-wait-ms=60000"].iter().chain(settings).map(|it| it.to_string()).collect(),
        server_arguments: Some(format!("--loadmodule {} types", library.display())),
        ..Options::default()
    }
}

fn start() -> Cluster {
    let mut cluster = Cluster::start_with(&options(&[]));
    cluster.calm();
    cluster
}

/// Redis 7.0 cannot let a command of another module wait for its thread, so that command does without.
fn has_threads(cluster: &Cluster) -> bool {
    !cluster.connect(0).run("INFO server").text().contains("redis_version:7.0.")
}

fn is_valkey(cluster: &Cluster) -> bool {
    cluster.connect(0).run("INFO server").text().contains("valkey_version:")
}

fn lists(cluster: &Cluster, node: usize, keys: &[&str]) -> Vec<String> {
    keys.iter()
        .map(|key| format!("{key}: {:.200}", cluster.local(node, &format!("OTHER.LIST {key}")).to_string()))
        .collect()
}

/// Every node holds the leader's values, and does so again after it has replayed its log.
fn assert_one_result(cluster: &mut Cluster, keys: &[&str]) {
    cluster.wait_converged();
    let leader = cluster.leader();
    let expected = lists(cluster, leader, keys);
    (0..3).for_each(|node| assert_eq!(lists(cluster, node, keys), expected, "node {node}"));
    (0..3).for_each(|node| cluster.kill(node));
    (0..3).for_each(|node| cluster.restart(node));
    cluster.wait_converged();
    assert_eq!(cluster.running().len(), 3, "a server has ended");
    (0..3).for_each(|node| assert_eq!(lists(cluster, node, keys), expected, "node {node} after a replay"));
}

/// Asks until no dump or load is in the way.
fn compare(cluster: &mut Cluster) -> String {
    let mut reply = String::new();
    wait_for("a comparison", PATIENCE, || {
        let leader = cluster.leader();
        reply = cluster.connect(leader).run("RAFT.DEBUG DIGEST").text();
        reply.contains("differ") || reply.starts_with("3 of 3")
    });
    reply
}

#[test]
fn the_clock_chance_and_settings_give_one_result_on_all_nodes_and_at_a_replay() {
    let _serial = serial(seconds(240));
    let mut cluster = start();
    let leader = cluster.leader();
    let mut connection = cluster.connect(leader);
    let writes = [
        "TS.INCRBY # 1",
        "TOPK.ADD # 1",
        "OTHER.DRAW #",
        "OTHER.BLOCKDRAW #",
        "BF.MADD # 1",
        "TDIGEST.ADD # 1",
        "JSON.NUMINCRBY # $[0]",
    ];
    let mut keys = Vec::new();
    for (number, write) in writes.iter().enumerate() {
        for way in ["alone", "in-multi", "in-script", "once"] {
            let key = format!("{way}:{}", write.split(' ').next().expect("a name"));
            let line = write.replace('#', &key);
            for round in 0..2 {
                let reply = match way {
                    "alone" => connection.run(&line),
                    "in-multi" => {
                        ["MULTI", &line, "EXEC"].map(|line| connection.run(line))[2].array()[0].clone()
                    }
                    "in-script" => connection.run(&format!("EVAL return(redis.call(unpack(ARGV))) 0 {line}")),
                    _ => connection.run(&format!("RAFT.ONCE client:{number} {} {line}", round + 1)),
                };
                assert!(!reply.is_error(""), "{line}: {reply}");
                // Only the leader is read, which changes a t-digest.
                if write.starts_with("TDIGEST") {
                    connection.run(&format!("TDIGEST.CDF {key} 1"));
                }
                connection.run(&format!("EXPIRE {key} 100000"));
            }
            keys.push(key);
        }
    }
    let refusal = connection.call(&["TOPK.ADD", "alone:TOPK.ADD", "a\0b"]).expect("a reply");
    assert!(refusal.is_error("ERR an item of a Top-K"), "{refusal}");
    assert!(connection.run("JSON.SET half -1").is_error("ERR failed half way"));
    assert!(!connection.run("OTHER.DRAW alone:OTHER.DRAW").is_error(""));
    keys.push("half".into());
    assert_one_result(&mut cluster, &keys.iter().map(String::as_str).collect::<Vec<_>>());
    assert!(cluster.client().repeat(&["TTL", "alone:OTHER.DRAW"]).integer() > 0);
}

#[test]
fn a_value_of_an_unknown_module_is_replaced_only_if_it_differs_and_is_small() {
    let _serial = serial(seconds(120));
    let mut cluster = start();
    let (leader, follower) = (cluster.leader(), cluster.follower());
    assert_eq!(cluster.connect(leader).run("OTHER.SET same value").text(), "value");
    cluster.wait_converged();
    assert!(!cluster.connect(follower).run("INFO commandstats").text().contains("cmdstat_restore"));
    for line in ["OTHER.FILL large 10000", "OTHER.FILL large 1", "OTHER.FILL small 1000"] {
        cluster.connect(leader).run(line).integer();
    }
    cluster.wait_converged();
    assert_ne!(lists(&cluster, leader, &["large"]), lists(&cluster, follower, &["large"]));
    assert_eq!(lists(&cluster, leader, &["small"]), lists(&cluster, follower, &["small"]));
    let count =
        || cluster.server_at(leader).log_text().matches("OTHER.FILL has written a value of more").count();
    wait_for("a warning", PATIENCE, || count() > 0);
    assert_eq!(count(), 1);
}

/// `MEMORY USAGE` of such a value crashes a Redis since 8.6 that was built without jemalloc.
#[test]
fn expiring_values_of_modules_are_written_compared_and_restored_without_memory_usage() {
    let _serial = serial(seconds(240));
    let options = Options { size: 2, ..options(&[&CALM[..], &["digest-interval=1"]].concat()) };
    let mut cluster = Cluster::start_with(&options);
    let leader = cluster.leader();
    let mut connection = cluster.connect(leader);
    let keys = ["unknown", "filter"];
    for line in [
        "OTHER.DRAW unknown",
        "EXPIRE unknown 9000",
        "OTHER.DRAW unknown",
        "BF.MADD filter 1",
        "EXPIRE filter 9000",
    ] {
        assert!(!connection.run(line).is_error(""), "{line}");
    }
    // Redis 8.6 has brought both this command and the metadata in front of objects.
    let has_metadata = !is_valkey(&cluster) && connection.run("COMMAND INFO hotkeys").array() != [Value::Nil];
    assert_eq!(connection.run("INFO commandstats").text().contains("cmdstat_memory|usage"), !has_metadata);
    cluster.wait_converged();
    if cluster.field(leader, "raft_server_checked") == "yes" {
        wait_for_agreement(&cluster, leader);
    }
    let (before, entry) =
        (lists(&cluster, leader, &keys), connection.run("RAFT.CHANGES").array()[0].integer() - 1);
    assert_eq!(connection.run("DEL unknown filter").integer(), 2);
    restore(&cluster, leader, &format!("RAFT.RESTORE ENTRY {entry}"), &[]);
    assert_eq!(lists(&cluster, leader, &keys), before);
    assert!(connection.run("TTL unknown").integer() > 0);
}

#[test]
fn a_command_that_was_answered_with_an_error_ends_no_node_and_costs_no_vote() {
    let _serial = serial(seconds(240));
    let mut cluster = start();
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let mut connection = cluster.connect(leader);
    let replies = [1, 2, 3].map(|number| connection.run(&format!("BF.MADD filter {number}")));
    assert!(replies[2].array()[0].is_error("ERR the filter is full"), "{replies:?}");
    for line in ["MULTI", "SET a 1", "BF.MADD filter 4", "SET b 2", "EXEC"] {
        assert!(!connection.run(line).is_error(""));
    }
    cluster.wait_converged();
    assert_eq!(cluster.number(follower, "raft_failed_commands"), 0, "the leader has had these errors too");
    assert_one_result(&mut cluster, &["filter"]);
    let joined = cluster.grow();
    let leader = cluster.leader();
    assert!(!cluster.join(joined, leader).is_error(""));
    cluster.wait_voting(4);
    cluster.wait_converged(); // a node votes before its server has executed the log
    assert_eq!(lists(&cluster, joined, &["filter"]), lists(&cluster, 0, &["filter"]));
}

#[test]
fn the_comparison_sees_values_of_known_types_and_names_the_others() {
    let _serial = serial(seconds(240));
    let mut cluster = start();
    let leader = cluster.leader();
    let mut connection = cluster.connect(leader);
    assert!(connection.run("DEBUG SET-ACTIVE-EXPIRE 0").is_ok());
    for line in ["TS.INCRBY series 1", "TOPK.ADD ranking 1", "BF.MADD filter 1", "JSON.SET document 1"] {
        assert!(!connection.run(line).is_error(""));
    }
    for line in ["MULTI", "JSON.SET expired 1", "PEXPIRE expired 1", "SET last 1 PX 2", "EXEC"] {
        assert!(!connection.run(line).is_error(""));
    }
    wait_for("the time to be over", PATIENCE, || connection.run("GET last") == Value::Nil);
    let reply = compare(&mut cluster);
    assert!(reply.starts_with("3 of 3") && !reply.contains("not compared"), "{reply}");
    connection.run("OTHER.DRAW unknown").integer();
    let reply = compare(&mut cluster);
    assert!(reply.ends_with("; not compared: values of type other-any"), "{reply}");

    let follower = cluster.follower();
    for key in ["series", "ranking", "filter", "document"] {
        // The follower has a snapshot of the last entry from the round before.
        connection.run("INCR round").integer();
        cluster.wait_converged();
        cluster.local(follower, &format!("OTHER.STRAY {key}"));
        let reply = compare(&mut cluster);
        assert!(reply.contains(&format!("node {} differs", cluster.id(follower))), "{key}: {reply}");
        wait_for("the leader's value", PATIENCE, || {
            lists(&cluster, follower, &[key]) == lists(&cluster, leader, &[key])
                && cluster.field(follower, "raft_dataset_differs") == "no"
        });
    }
}

#[test]
fn slices_have_the_values_of_known_types_and_read_them_unnoticed() {
    let _serial = serial(seconds(240));
    let options = Options { size: 2, ..options(&[&CALM[..], &["digest-interval=1"]].concat()) };
    let mut cluster = Cluster::start_with(&options);
    require!(cluster.field(0, "raft_server_checked") == "yes", "slices");
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let mut connection = cluster.connect(leader);
    assert!(
        connection.run("CONFIG SET maxmemory-policy allkeys-lfu lfu-log-factor 0 lfu-decay-time 0").is_ok()
    );
    for line in [
        "TS.INCRBY series 1",
        "TOPK.ADD ranking 1",
        "BF.MADD filter 1",
        "JSON.SET document 1",
        "OTHER.DRAW k",
    ] {
        assert!(!connection.run(line).is_error(""));
    }
    cluster.wait_converged();
    let before = (connection.run("OBJECT FREQ document"), counters(&cluster, leader));
    wait_for_agreement(&cluster, leader);
    let after = counters(&cluster, leader);
    assert_eq!((connection.run("OBJECT FREQ document"), after), before);
    assert!(
        cluster
            .server_at(leader)
            .log_text()
            .contains("not compared: values of type other-any (1, such as key \"k\"")
    );
    assert_eq!(cluster.number(leader, "raft_digest_skipped"), 1);
    for key in ["series", "ranking", "filter", "document"] {
        cluster.local(follower, &format!("OTHER.STRAY {key}"));
        let text = format!("key \"{key}\" of database 0 is changed");
        wait_for("the key's name", PATIENCE, || has_reported(&cluster, leader, &text));
        assert_eq!(connection.run(&format!("DEL {key}")).integer(), 1);
    }
}

#[test]
fn a_command_that_uses_a_thread_works_wherever_it_is_sent() {
    let _serial = serial(seconds(120));
    let mut cluster = Cluster::start_with(&options(&[&CALM[..], &["follower-proxy=yes"]].concat()));
    let (leader, follower) = (cluster.leader(), cluster.follower());
    for (node, value) in [(leader, "direct"), (follower, "forwarded")] {
        let mut connection = cluster.connect(node);
        assert_eq!(connection.run(&format!("OTHER.BLOCKSET k {value}")).text(), value);
        assert_eq!(connection.run("FT.SEARCH k").text(), value);
        let replies = ["MULTI", "FT.SEARCH k", "EXEC"].map(|line| connection.run(line));
        assert_eq!(replies[2].array()[0].text(), value);
        assert_eq!(connection.run("EVAL return(redis.call('FT.SEARCH','k')) 0").text(), value);
    }
    let mut reader = cluster.connect(follower);
    assert!(reader.run("READONLY").is_ok());
    let served = |cluster: &Cluster| cluster.connect(follower).run("INFO commandstats").text();
    assert_eq!(reader.run("OTHER.BLOCKGET k").text(), "forwarded");
    assert_eq!(reader.run("FT.SEARCH k").text(), "forwarded");
    assert_eq!(served(&cluster).contains("cmdstat_other.blockget"), has_threads(&cluster));
    // The index of valkey-search lags on a follower.
    assert_eq!(served(&cluster).contains("cmdstat_ft.search"), has_threads(&cluster) && !is_valkey(&cluster));
}

#[test]
fn a_command_that_uses_a_thread_is_answered_after_an_election() {
    let _serial = serial(seconds(120));
    let mut cluster = start();
    let (leader, follower) = (cluster.leader(), cluster.follower());
    // The node that is down meanwhile lacks an entry, so the other one wins.
    cluster.kill(follower);
    assert!(cluster.client().repeat(&["SET", "k", "value"]).is_ok());
    let winner = 3 - leader - follower;
    cluster.kill(leader);
    // Its first attempt fails, and the next one is to come soon.
    assert!(cluster.connect(winner).run("CONFIG SET raft.election-timeout 1000").is_ok());
    wait_for("no leader", PATIENCE, || cluster.field(winner, "raft_role") != "follower");
    let mut connections =
        [["OTHER.BLOCKGET", "k"].as_slice(), &["OTHER.BLOCKSET", "new", "value"]].map(|command| {
            let mut connection = cluster.connect(winner);
            connection.send(command).expect("sent");
            connection
        });
    wait_blocked(&cluster, winner, 2);
    cluster.restart(follower);
    for connection in &mut connections {
        assert_eq!(connection.receive().expect("a reply").text(), "value");
    }
}

fn wait_blocked(cluster: &Cluster, node: usize, count: usize) {
    let blocked = || cluster.connect(node).run("CLIENT LIST").text().matches("flags=b").count();
    wait_for("blocked clients", PATIENCE, || blocked() == count);
}

/// Sends a command whose thread waits until `OTHER.RESUME`.
fn send_stuck(cluster: &Cluster, node: usize, first: &str, line: &str) -> Connection {
    let mut connection = cluster.connect(node);
    assert!(connection.run("OTHER.SUSPEND").is_ok() && !connection.run(first).is_error(""));
    connection.send(&line.split(' ').collect::<Vec<_>>()).expect("sent");
    wait_for("the thread", PATIENCE, || cluster.connect(node).run("OTHER.SUSPENDED").integer() == 1);
    connection
}

#[test]
fn a_read_on_a_thread_starts_over_when_its_node_changes_role() {
    let _serial = serial(seconds(120));
    require!(server_name() != "redis-7.0", "commands that wait for a thread");
    until_in_time(|| {
        let mut cluster = start();
        let (leader, follower) = (cluster.leader(), cluster.follower());
        assert!(cluster.connect(leader).run("SET k value").is_ok());
        let mut at_leader = send_stuck(&cluster, leader, "PING", "OTHER.BLOCKGET k");
        let mut at_follower = send_stuck(&cluster, follower, "READONLY", "OTHER.BLOCKGET k");
        in_time(&cluster.connect(leader).run(&format!("RAFT.TRANSFER_LEADER {}", cluster.id(follower))))?;
        let reply = at_leader.receive().expect("a reply");
        assert!(reply.is_error("MOVED "), "{reply}");
        assert_eq!(at_follower.receive().expect("a reply").text(), "value");
        // The first results go to nobody.
        for (node, connection) in [(leader, &mut at_leader), (follower, &mut at_follower)] {
            assert!(cluster.connect(node).run("OTHER.RESUME").is_ok());
            wait_for("the thread", PATIENCE, || cluster.connect(node).run("OTHER.SUSPENDED").integer() == 0);
            assert_eq!(connection.run("ECHO next").text(), "next");
        }
        Ok(())
    });
}

#[test]
fn clients_that_keep_threads_busy_notice_no_hand_over() {
    let _serial = serial(seconds(120));
    let mut cluster = Cluster::start_with(&options(&[&CALM[..], &["follower-proxy=yes"]].concat()));
    cluster.leader();
    let (stop, answers) = (AtomicBool::new(false), AtomicUsize::new(0));
    let lines = ["OTHER.BLOCKSET k value", "OTHER.BLOCKSET k value", "OTHER.BLOCKGET k", "SET awaited value"];
    assert!(cluster.client().run("SET k value").is_ok());
    std::thread::scope(|scope| {
        let clients: Vec<_> = (0..12)
            .map(|number| {
                let (mut connection, line, stop, answers) =
                    (cluster.connect(number % 3), lines[number % 4], &stop, &answers);
                scope.spawn(move || {
                    while !stop.load(Ordering::SeqCst) {
                        let reply = connection.run(line);
                        assert!(reply.is_ok() || reply.text() == "value", "{line}: {reply}");
                        answers.fetch_add(1, Ordering::SeqCst);
                    }
                })
            })
            .collect();
        let mut replies = Vec::new();
        for _ in 0..3 {
            let before = answers.load(Ordering::SeqCst);
            let has_failed = || clients.iter().any(|client| client.is_finished());
            wait_for("answers", PATIENCE, || answers.load(Ordering::SeqCst) > before + 50 || has_failed());
            let leader = cluster.leader();
            replies.push(cluster.connect(leader).run("RAFT.TRANSFER_LEADER"));
        }
        stop.store(true, Ordering::SeqCst);
        assert!(replies.iter().all(Value::is_ok), "{replies:?}");
    });
}

/// Since Valkey 8.1 a keyspace callback can block the client whose write has been executed.
#[test]
fn a_reply_that_a_keyspace_callback_delays_leaves_only_if_its_write_is_committed() {
    let _serial = serial(seconds(120));
    let server = cluster::preferred_server("valkey-9.1");
    let mut cluster = Cluster::start_with(&Options { server, ..options(&[]) });
    require!(cluster.connect(0).run("OTHER.CANDELAY").integer() != 0, "keyspace callbacks that block");
    cluster.calm();
    let (ids, leader) = (cluster.ids(), cluster.leader());
    let mut connection = cluster.connect(leader);
    // The callback ends just after the leadership, long before its client would be given up.
    assert!(connection.run("SET awaited old").is_ok() && connection.run("OTHER.SUSPEND UNPAUSED").is_ok());
    cluster.isolate(&ids, leader, Fault::Stall);
    connection.send(&["SET", "awaited", "lost"]).expect("sent");
    wait_blocked(&cluster, leader, 1);
    assert!(cluster.connect(leader).run("CONFIG SET raft.election-timeout 400").is_ok());
    wait_for("the leader to step down", PATIENCE, || cluster.field(leader, "raft_role") != "leader");
    let reply = connection.receive();
    assert!(reply.is_err(), "{reply:?}");
}
