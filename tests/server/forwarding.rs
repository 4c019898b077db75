//! `raft.follower-proxy yes`: clients that know one node only, which does not lead.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::thread::sleep;

use cluster::{Cluster, Connection, Options, Value, encode, holds_within, millis, seconds, serial, wait_for};
use redisraft_net::{ForwardedSession, ONLY_FOR_NODES, PeerIdentity, proof};

/// Sends the commands in one piece.
pub fn send_all(connection: &mut Connection, lines: &[impl AsRef<str>]) {
    let encoded = lines.iter().flat_map(|line| encode(&line.as_ref().split(' ').collect::<Vec<_>>()));
    connection.send_raw(&encoded.collect::<Vec<u8>>()).unwrap();
}

pub fn receive_all(connection: &mut Connection, count: usize) -> Vec<String> {
    (0..count).map(|_| connection.receive().unwrap().text()).collect()
}

pub fn wait_outstanding(cluster: &Cluster, node: usize, count: i64) {
    wait_for("forwarded commands", seconds(60), || {
        cluster.number(node, "raft_proxy_outstanding_reqs") == count
    });
}

fn start(further: &[&str]) -> Cluster {
    let arguments = ["follower-proxy=yes", "leader-wait-ms=30000"].iter().chain(further);
    let module_arguments = arguments.map(|argument| argument.to_string()).collect();
    Cluster::start_with(&Options { module_arguments, ..Options::default() })
}

/// Nodes whose leader stays the same, however busy the machine is.
fn steady() -> Cluster {
    start(&["election-timeout=10000", "transfer-timeout=20000", "disk-stall-limit=0"])
}

/// All that a server sends for these commands, one after the other on one connection, in RESP3 or RESP2.
fn bytes_of(port: u16, protocol: &str, commands: &[&[&str]]) -> String {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    stream.set_read_timeout(Some(seconds(60))).unwrap();
    stream.write_all(&encode(&["HELLO", protocol])).unwrap();
    stream.write_all(&encode(&["ECHO", "begin"])).unwrap();
    commands.iter().for_each(|command| stream.write_all(&encode(command)).unwrap());
    stream.write_all(&encode(&["QUIT"])).unwrap();
    let mut bytes = Vec::new();
    stream.read_to_end(&mut bytes).unwrap();
    // What `HELLO` says differs from node to node.
    let text = String::from_utf8(bytes).unwrap();
    text.split_once("begin\r\n").expect("the reply to ECHO").1.to_string()
}

#[test]
fn commands_are_answered_as_by_the_leader() {
    let _serial = serial(seconds(120));
    let mut cluster = steady();
    let (leader, follower) = (cluster.leader(), cluster.follower());
    // Those who joined have asked it something, perhaps before it was ready to lead.
    let forwarded_before = cluster.number(leader, "raft_proxy_reqs");
    let mut connection = cluster.connect(follower);
    assert!(connection.run("SET k value").is_ok());
    assert_eq!(connection.run("GET k").text(), "value");
    assert_eq!(cluster.connect(leader).run("GET k").text(), "value");
    assert_eq!(connection.run("GET nothing"), Value::Nil);
    assert_eq!(connection.run("RPUSH l a b c").integer(), 3);
    assert_eq!(connection.run("LRANGE l 0 -1").text(), "a b c");
    assert!(connection.run("LPUSH k x").is_error("WRONGTYPE"));
    assert!(connection.run("SET k").is_error("ERR wrong number"));
    let large = "x".repeat(3 << 20);
    assert!(connection.call(&["SET", "large", &large]).unwrap().is_ok());
    assert_eq!(connection.run("GET large").text(), large);
    let nested = "return {1, {'a', {2, false}}, redis.status_reply('fine')}";
    let reply = connection.call(&["EVAL", nested, "0"]).unwrap();
    assert_eq!(reply, cluster.connect(leader).call(&["EVAL", nested, "0"]).unwrap());
    // What is the node's own stays here.
    assert!(connection.run("CONFIG GET port").text().contains(&cluster.port(follower).to_string()));
    // In another database, and a pipeline in order.
    assert!(connection.run("SELECT 3").is_ok());
    assert_eq!(connection.run("GET k"), Value::Nil);
    for number in 0..50 {
        connection.send(&["RPUSH", "pipeline", &number.to_string()]).unwrap();
    }
    for number in 0..50 {
        assert_eq!(connection.receive().unwrap().integer(), number + 1);
    }
    assert_eq!(cluster.connect(leader).run("LLEN pipeline").integer(), 0);
    assert!(cluster.number(follower, "raft_proxy_reqs") >= 60);
    assert_eq!(cluster.number(follower, "raft_proxy_outstanding_reqs"), 0);
    assert_eq!(cluster.number(leader, "raft_proxy_reqs"), forwarded_before);
}

#[test]
fn every_kind_of_reply_arrives_as_it_was() {
    let _serial = serial(seconds(120));
    let mut cluster = steady();
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let (leader, follower) = (cluster.port(leader), cluster.port(follower));
    let script = "redis.setresp(3); return {{map={a=1}}, {set={b=true}}, {double=1.25}, true, {big_number='123'}, \
                  {verbatim_string={format='txt', string='words'}}, false, {err='MINE of its own'}, {ok='FINE'}}";
    let commands: &[&[&str]] = &[
        &["FLUSHALL"],
        &["HSET", "h", "f", "v"],
        &["HGETALL", "h"],
        &["SADD", "s", "m"],
        &["SMEMBERS", "s"],
        &["ZADD", "z", "1.5", "a", "inf", "b", "0.1", "c"],
        &["ZSCORE", "z", "a"],
        &["ZSCORE", "z", "b"],
        &["ZRANGE", "z", "0", "-1", "WITHSCORES"],
        &["GET", "nothing"],
        &["BLPOP", "nothing", "0.01"],
        &["EVAL", script, "0"],
        &["NOSUCHCOMMAND"],
        &["HGET", "z", "f"],
    ];
    for protocol in ["2", "3"] {
        let (there, here) = (bytes_of(leader, protocol, commands), bytes_of(follower, protocol, commands));
        assert_eq!(here, there, "RESP{protocol}");
        assert_eq!(there.contains("%1\r\n"), protocol == "3", "the script's reply has a map");
    }
}

#[test]
fn a_transaction_is_one_of_the_leader() {
    let _serial = serial(seconds(120));
    let mut cluster = steady();
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let (mut other, mut connection) = (cluster.connect(leader), cluster.connect(follower));
    assert!(connection.run("MULTI").is_ok());
    for line in ["SET a 1", "INCR a", "GET a"] {
        assert_eq!(connection.run(line).text(), "QUEUED");
    }
    assert_eq!(other.run("GET a"), Value::Nil, "nothing has run yet");
    assert_eq!(connection.run("EXEC").text(), "OK 2 2");
    // A watched key that changes, also when this node does not know it yet.
    for touched in [true, false] {
        assert!(connection.run("WATCH a").is_ok());
        let before: i64 = connection.run("GET a").text().parse().unwrap();
        if touched {
            other.run("INCR a");
        }
        assert!(connection.run("MULTI").is_ok());
        assert_eq!(connection.run("INCRBY a 10").text(), "QUEUED");
        let expected = if touched { Value::Nil } else { Value::Array(vec![Value::Integer(before + 10)]) };
        assert_eq!(connection.run("EXEC"), expected);
    }
    assert!(connection.run("WATCH a").is_ok());
    other.run("INCR a");
    assert!(connection.run("UNWATCH").is_ok());
    assert!(connection.run("MULTI").is_ok());
    assert_eq!(connection.run("EXEC"), Value::Array(vec![]));
    // Ended, broken, and not there.
    assert!(connection.run("MULTI").is_ok());
    assert_eq!(connection.run("SET a gone").text(), "QUEUED");
    assert!(connection.run("DISCARD").is_ok());
    for broken in ["SET a", "NOSUCHCOMMAND"] {
        assert!(connection.run("MULTI").is_ok());
        assert_eq!(connection.run("SET a gone").text(), "QUEUED");
        assert!(connection.run(broken).is_error("ERR"), "{broken}");
        assert!(connection.run("EXEC").is_error("EXECABORT"), "{broken}");
    }
    assert!(connection.run("EXEC").is_error("ERR EXEC without MULTI"));
    assert!(connection.run("DISCARD").is_error("ERR DISCARD without MULTI"));
    assert_ne!(connection.run("GET a").text(), "gone");
    // The subscription would be that of the follower's connection to the leader.
    assert!(connection.run("MULTI").is_ok());
    assert_eq!(connection.run("SET a gone").text(), "QUEUED");
    let replies = ["SUBSCRIBE c", "SET b gone"].map(|line| connection.run(line));
    assert!(replies.iter().any(|reply| reply.is_error("ERR")), "{replies:?}");
    assert!(connection.run("EXEC").is_error("EXECABORT"));
    assert_ne!(other.run("GET a").text(), "gone");
    // Another user's it is not.
    for lines in ["MULTI\r\nRESET\r\n", "MULTI\r\nAUTH default any\r\n"] {
        let mut connection = cluster.connect(follower);
        connection.send_raw(format!("{lines}SET a gone\r\n").as_bytes()).unwrap();
        assert!((0..4).any(|_| connection.receive().is_err()), "closed after {lines}");
    }
    assert_ne!(other.run("GET a").text(), "gone");
}

#[test]
fn what_ends_or_spoils_a_transaction_does_so_on_both_nodes() {
    let _serial = serial(seconds(120));
    let mut cluster = steady();
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let mut connection = cluster.connect(follower);
    assert!(connection.run("MULTI").is_ok());
    assert!(connection.run("DISCARD x").is_error("ERR"));
    assert_eq!(connection.run("SET a 1").text(), "QUEUED", "it goes on");
    assert!(connection.run("EXEC").is_error("EXECABORT"));
    // The connection to the leader is in the right database after it.
    for end in ["DISCARD", "EXEC"] {
        assert!(connection.run("MULTI").is_ok());
        connection.run("SELECT 5");
        connection.run(end);
        assert!(connection.run("SELECT 5").is_ok());
        assert!(connection.run(&format!("SET {end} 1")).is_ok());
        assert!(connection.run("SELECT 0").is_ok());
        assert_eq!(connection.run(&format!("GET {end}")), Value::Nil);
    }
    assert_eq!(cluster.connect(leader).run("INFO keyspace").text().matches("keys=").count(), 1);
    // A server that is busy refuses commands before the module sees them.
    let mut busy = cluster.connect(follower);
    assert!(busy.run("CONFIG SET busy-reply-threshold 20").is_ok());
    assert!(connection.run("MULTI").is_ok());
    let loops = "for i = 1, 30000000 do end return 1";
    assert_eq!(busy.call(&["RAFT.DEBUG", "EXEC", "EVAL_RO", loops, "0"]).unwrap().integer(), 1);
    assert!(connection.call(&["EXEC"]).is_err(), "closed");
}

/// After a slow command any client may watch keys unseen. The server's link to the log is one of its clients.
#[test]
fn a_follower_that_was_busy_executes_the_transactions_of_the_log() {
    let _serial = serial(seconds(120));
    let mut cluster = steady();
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let mut busy = cluster.connect(follower);
    assert!(busy.run("CONFIG SET busy-reply-threshold 5").is_ok());
    let script = cluster::slow_script(millis(50), "return 1");
    assert_eq!(busy.call(&["RAFT.DEBUG", "EXEC", "EVAL_RO", &script, "0"]).unwrap().integer(), 1);
    let mut writer = cluster.connect(leader);
    send_all(&mut writer, &["MULTI", "INCR a", "INCR b", "EXEC"]);
    assert_eq!(receive_all(&mut writer, 4)[3], "1 1");
    wait_for("the follower to execute it", seconds(60), || busy.run("RAFT.DEBUG EXEC GET b").text() == "1");
}

#[test]
fn keys_that_the_former_leader_watches_are_not_forgotten() {
    let _serial = serial(seconds(120));
    let mut cluster = steady();
    let leader = cluster.leader();
    let mut connection = cluster.connect(leader);
    assert!(connection.run("SET k 5").is_ok());
    assert!(connection.run("WATCH k").is_ok());
    assert!(connection.run("EXEC").is_error("ERR EXEC without MULTI"));
    let mut others = [&["PING"][..], &["WATCH k", "UNWATCH"], &["WATCH k", "MULTI", "EXEC"]].map(|lines| {
        let mut other = cluster.connect(leader);
        lines.iter().for_each(|line| assert!(!other.run(line).is_error("")));
        other
    });
    cluster.transfer_from(leader);
    assert!(cluster.client().run("SET k 6").is_ok());
    assert!(connection.run("MULTI").is_ok());
    assert_eq!(connection.run("EXEC"), Value::Nil);
    others.iter_mut().for_each(|other| assert!(other.run("MULTI").is_ok(), "this client watches nothing"));
}

#[test]
fn messages_and_scripts_go_to_the_leader_and_a_script_runs_once_whatever_it_says() {
    let _serial = serial(seconds(120));
    let mut cluster = steady();
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let mut connection = cluster.connect(follower);
    let mut subscribers: Vec<Connection> = (0..3).map(|node| cluster.connect(node)).collect();
    for subscriber in &mut subscribers {
        subscriber.run("SUBSCRIBE c");
    }
    assert_eq!(connection.run("PUBLISH c message").integer(), 3, "those of all nodes");
    for subscriber in &mut subscribers {
        assert_eq!(subscriber.receive().unwrap().text(), "message c message");
    }
    let hash = connection.call(&["SCRIPT", "LOAD", "return redis.call('INCR', KEYS[1])"]).unwrap().text();
    assert_eq!(connection.run(&format!("EVALSHA {hash} 1 n")).integer(), 1);
    assert_eq!(cluster.connect(leader).run(&format!("SCRIPT EXISTS {hash}")).text(), "1");
    let script = "redis.call('INCR', 'n') return redis.error_reply('MOVED 0 127.0.0.1:1')";
    assert!(connection.call(&["EVAL", script, "0"]).unwrap().is_error("MOVED 0 127.0.0.1:1"));
    assert_eq!(connection.run("GET n").text(), "2");
}

#[test]
fn who_waits_for_data_waits_on_the_leader() {
    let _serial = serial(seconds(120));
    let mut cluster = steady();
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let (mut other, mut waiting) = (cluster.connect(leader), cluster.connect(follower));
    let mut gone = cluster.connect(follower);
    gone.send(&["BLPOP", "l", "0"]).unwrap();
    let blocked = |wanted: &str| {
        let mut connection = cluster.connect(leader);
        wait_for("blocked clients", seconds(10), || {
            connection.run("INFO clients").text().contains(&format!("blocked_clients:{wanted}\r"))
        });
    };
    blocked("1");
    drop(gone);
    blocked("0");
    waiting.send(&["BLPOP", "l", "0"]).unwrap();
    blocked("1");
    assert_eq!(other.run("RPUSH l x").integer(), 1);
    assert_eq!(waiting.receive().unwrap().text(), "l x");
}

#[test]
fn rights_are_those_of_the_user_on_both_nodes() {
    let _serial = serial(seconds(120));
    let mut cluster = steady();
    let (leader, follower) = (cluster.leader(), cluster.follower());
    for node in [leader, follower] {
        let rules = "ACL SETUSER alice on >secret ~a* +get +set +eval";
        assert!(cluster.connect(node).run(rules).is_ok());
    }
    assert!(cluster.connect(follower).run("ACL SETUSER bob on >secret ~* +@all").is_ok());
    let mut alice = cluster.connect(follower);
    assert!(alice.run("SET a 1").is_ok(), "the default user");
    assert!(alice.run("AUTH alice secret").is_ok());
    assert!(alice.run("SET a 2").is_ok());
    assert!(alice.run("SET b 2").is_error("NOPERM"));
    assert!(alice.run("DEL a").is_error("NOPERM"));
    let script = "return redis.call('SET', ARGV[1], 3)";
    assert!(alice.call(&["EVAL", script, "0", "a"]).unwrap().is_ok());
    assert!(
        matches!(alice.call(&["EVAL", script, "0", "b"]).unwrap(), Value::Error(_)),
        "also inside of scripts"
    );
    let mut bob = cluster.connect(follower);
    assert!(bob.run("AUTH bob secret").is_ok());
    assert!(bob.run("SET a 3").is_error("NOPERM the leader does not know the user 'bob'"));
    // A password does not keep nodes out, nor does the command let others in.
    for node in [leader, follower] {
        assert!(cluster.connect(node).run("CONFIG SET requirepass secret").is_ok());
    }
    let mut connection = cluster.connect(follower);
    assert!(connection.run("GET a").is_error("NOAUTH"));
    assert!(connection.run("AUTH secret").is_ok());
    assert_eq!(connection.run("GET a").text(), "3");
    let mut outsider = cluster.connect(leader);
    let proof = "0".repeat(64);
    assert!(outsider.call(&["RAFT.FORWARD", "default", "0", &proof]).unwrap().is_error("ERR"));
    assert_eq!(outsider.run("RAFT.FORWARD").text().len(), 32);
    assert!(outsider.call(&["RAFT.FORWARD", "default", "0", &proof]).unwrap().is_error("ERR"));
    assert!(outsider.run("GET a").is_error("NOAUTH"));
    let mut admin = cluster.connect(leader);
    assert!(admin.run("AUTH secret").is_ok());
    assert!(admin.run("CONFIG SET raft.follower-proxy no").is_ok());
    assert!(outsider.run("RAFT.FORWARD").is_error("ERR this node takes no forwarded commands"));
}

/// Counts up through one node until it is told to stop: how far it got, by how many answers, and how often its connection
/// was closed.
fn count_up(port: u16, key: String, stop: Arc<AtomicBool>) -> (i64, i64, i64) {
    let (mut answered, mut answers, mut closed) = (0, 0, 0);
    let mut connection = None;
    while !stop.load(Ordering::SeqCst) {
        let open = connection.get_or_insert_with(|| Connection::open(port).expect("the node runs"));
        match open.call(&["INCR", &key]) {
            Ok(Value::Integer(value)) => {
                assert!(value > answered, "{key} went back from {answered} to {value}");
                (answered, answers) = (value, answers + 1);
            }
            Ok(other) => panic!("{key}: {other}"),
            Err(_) => (connection, closed) = (None, closed + 1),
        }
    }
    (answered, answers, closed)
}

/// Six clients that count up through the two nodes other than `leader`, while `disturb` runs; what is there in the end must be
/// what they were told. How often their connections were closed.
fn count_while(cluster: &mut Cluster, leader: usize, disturb: impl FnOnce(&mut Cluster)) -> i64 {
    let stop = Arc::new(AtomicBool::new(false));
    let ports = [cluster.port((leader + 1) % 3), cluster.port((leader + 2) % 3)];
    let count = |number: usize| {
        let (port, stop) = (ports[number % 2], Arc::clone(&stop));
        std::thread::spawn(move || count_up(port, format!("count:{number}"), stop))
    };
    let threads: Vec<_> = (0..6).map(count).collect();
    let mut client = cluster.client();
    let mut wait_for_more_than = |least: i64| {
        wait_for("each client to have counted for a while", seconds(60), || {
            (0..6).all(|number| {
                client.repeat(&["GET", &format!("count:{number}")]).text().parse().unwrap_or(0) > least
            })
        })
    };
    wait_for_more_than(10);
    disturb(cluster);
    // Longer than a former leader is listened to.
    sleep(millis(2000));
    wait_for_more_than(40);
    stop.store(true, Ordering::SeqCst);
    let counts: Vec<_> = threads.into_iter().map(|thread| thread.join().expect("no error")).collect();
    for (number, (answered, answers, closed)) in counts.iter().enumerate() {
        let found: i64 = client.run(&format!("GET count:{number}")).text().parse().unwrap();
        assert!(
            found >= *answered && found <= answers + closed,
            "{number}: {found} after {answers} answers up to {answered}, closed {closed} times: one ran twice, or none"
        );
        assert!(*answers > 20, "{number}: {answers} answers");
    }
    counts.iter().map(|(_, _, closed)| closed).sum()
}

#[test]
fn nothing_answered_is_lost_when_the_leader_dies() {
    let _serial = serial(seconds(240));
    let mut cluster = steady();
    let leader = cluster.leader();
    let mut bystander = cluster.connect((leader + 1) % 3);
    assert!(bystander.run("MULTI").is_ok());
    let closed = count_while(&mut cluster, leader, |cluster| {
        cluster.kill(leader);
        cluster.leader();
    });
    assert_eq!(closed, 0);
    assert_eq!(bystander.run("SET alone 1").text(), "QUEUED");
    assert_eq!(cluster.client().run("GET alone"), Value::Nil);
    assert_eq!(bystander.run("EXEC").text(), "OK");
}

#[test]
fn nobody_notices_a_transfer() {
    let _serial = serial(seconds(240));
    let mut cluster = steady();
    let leader = cluster.leader();
    let closed = count_while(&mut cluster, leader, |cluster| {
        cluster.transfer_from(leader);
    });
    assert_eq!(closed, 0);
}

#[test]
fn a_node_serves_as_many_clients_as_it_may_have() {
    const CLIENTS: usize = 300;
    let _serial = serial(seconds(120));
    // Beside the clients: the harness, and the module's own.
    let server_arguments = Some(format!("--maxclients {}", CLIENTS + 20));
    let module_arguments = vec!["follower-proxy=yes".into(), "election-timeout=10000".into()];
    let mut cluster =
        Cluster::start_with(&Options { server_arguments, module_arguments, ..Options::default() });
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let mut connections = Vec::new();
    for number in 1..=CLIENTS as i64 {
        // Each finds the descriptors of those before it taken, twice as many as there are clients.
        let mut connection = cluster.connect(follower);
        connection.set_timeout(seconds(10)).unwrap();
        assert_eq!(connection.run("INCR n").integer(), number);
        connections.push(connection);
    }
    assert_eq!(cluster.connect(leader).run("GET n").text(), CLIENTS.to_string());
}

#[test]
fn a_leader_that_stands_still_keeps_nobody_waiting() {
    let _serial = serial(seconds(120));
    let mut cluster = steady();
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let mut connection = cluster.connect(follower);
    assert!(connection.run("SET k 1").is_ok());
    // Nothing is sent to a leader that has missed two heartbeats, so the follower expects few until the command has left.
    assert!(connection.run("CONFIG SET raft.request-timeout 4000").is_ok());
    cluster.server(leader).pause();
    connection.send(&["INCR", "k"]).unwrap();
    wait_outstanding(&cluster, follower, 1);
    for node in cluster.running() {
        for setting in ["request-timeout 100", "election-timeout 1000"] {
            assert!(cluster.connect(node).run(&format!("CONFIG SET raft.{setting}")).is_ok(), "{setting}");
        }
    }
    assert_eq!(connection.receive().unwrap().integer(), 2);
    assert_eq!(connection.run("INCR k").integer(), 3);
    cluster.server(leader).resume();
    // It may close a connection or two before it knows that another node leads.
    let read = || cluster.connect(leader).call(&["GET", "k"]);
    assert!(holds_within(seconds(60), || read().is_ok_and(|value| value.text() == "3")));
}

#[test]
fn a_message_reaches_all_subscribers_from_any_node_with_default_settings() {
    let _serial = serial(seconds(120));
    let mut cluster = Cluster::start_calm(3);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let mut subscribers: Vec<Connection> = (0..3).map(|node| cluster.connect(node)).collect();
    for subscriber in &mut subscribers {
        subscriber.run("SUBSCRIBE c");
        subscriber.run("SSUBSCRIBE c");
    }
    let mut publishers: Vec<Connection> = (0..3).map(|node| cluster.connect(node)).collect();
    for next in [follower, leader] {
        for publisher in &mut publishers {
            send_all(publisher, &["PUBLISH c one", "PING", "SPUBLISH c two"]);
            assert_eq!(receive_all(publisher, 3), ["1", "PONG", "1"]);
            for subscriber in &mut subscribers {
                assert_eq!(receive_all(subscriber, 2), ["message c one", "smessage c two"]);
            }
        }
        cluster.transfer(next);
    }
    assert!(publishers[follower].run("SET k v").is_error("MOVED"));
    // This client does not wait for its replies.
    send_all(&mut cluster.connect(follower), &["PUBLISH c one", "SET k v", "PUBLISH c two"]);
    assert_eq!(receive_all(&mut subscribers[leader], 2), ["message c one", "message c two"]);
    assert_eq!(publishers[leader].run("GET k"), Value::Nil);
    // The node that is asked checks the rights. The leader need not know the user.
    let mut admin = cluster.connect(leader);
    assert!(admin.run("CONFIG SET requirepass secret").is_ok());
    let alice = &mut publishers[follower];
    assert!(alice.run("ACL SETUSER alice on >secret resetchannels &c +publish").is_ok());
    assert!(alice.run("AUTH alice secret").is_ok());
    assert!(alice.run("PUBLISH other x").is_error("NOPERM"));
    assert_eq!(alice.run("PUBLISH c x").integer(), 1);
    let mut crowd: Vec<Connection> = (0..50).map(|_| cluster.connect(follower)).collect();
    crowd.iter_mut().for_each(|publisher| send_all(publisher, &["PUBLISH c x"]));
    crowd.iter_mut().for_each(|publisher| assert_eq!(publisher.receive().unwrap().integer(), 1));
    let shared = admin.run("CLIENT LIST").text().matches("user=raft-publisher").count();
    assert!((1..=16).contains(&shared), "{shared} connections");
}

pub fn identity_of(cluster: &Cluster, node: usize) -> PeerIdentity {
    PeerIdentity {
        cluster_id: cluster.field(node, "raft_dbid"),
        node_id: cluster.id(node),
        secret: redisraft_storage::log::Reader::open(&cluster.log_directory(node)).unwrap().meta().secret,
        other_secret: None,
    }
}

/// A former leader that has just been restarted may not have the cluster's users yet.
#[test]
fn only_the_leader_refuses_an_unknown_user_for_good() {
    let _serial = serial(seconds(120));
    let mut cluster = steady();
    for (node, refusal) in [(cluster.serving_leader(), "NOPERM"), (cluster.follower(), ONLY_FOR_NODES)] {
        let (identity, mut connection) = (identity_of(&cluster, node), cluster.connect(node));
        let nonce = connection.run("RAFT.FORWARD PIPELINE").text();
        let forwarded_session = ForwardedSession { user: b"bob".to_vec(), ..ForwardedSession::publisher() };
        let proof = proof(&identity, identity.node_id, nonce.as_bytes(), &forwarded_session);
        let reply = connection.run(&format!("RAFT.FORWARD bob 0 {proof}"));
        assert!(reply.is_error(refusal) && reply.text().contains("'bob'"), "{reply}");
    }
}

#[test]
fn the_secret_gives_only_the_right_to_publish_with_default_settings() {
    let _serial = serial(seconds(120));
    let cluster = Cluster::start(1);
    let identity = identity_of(&cluster, 0);
    let mut admin = cluster.connect(0);
    assert!(admin.run("CONFIG SET requirepass secret").is_ok());
    let mut node = cluster.connect(0);
    let nonce = node.run("RAFT.FORWARD PIPELINE").text();
    let admit = |node: &mut Connection, forwarded_session: ForwardedSession| {
        let proof = proof(&identity, identity.node_id, nonce.as_bytes(), &forwarded_session);
        node.call(&[&b"RAFT.FORWARD"[..], &forwarded_session.user[..], b"0", proof.as_bytes()]).unwrap()
    };
    let user = ForwardedSession { user: b"default".to_vec(), ..ForwardedSession::publisher() };
    assert!(admit(&mut node, user).is_error("ERR this node takes no"));
    for forwarded_session in [ForwardedSession::publisher(), ForwardedSession::publisher_for(b"default")] {
        assert!(admit(&mut node, forwarded_session).is_ok());
        assert_eq!(node.run("PUBLISH c x").integer(), 0);
        for line in ["GET k", "SET k v", "RAFT SET k v", "RAFT MULTI", "EVAL return 0", "SCRIPT FLUSH"] {
            assert!(node.run(line).is_error("NOPERM"), "{line}");
        }
        assert!(["SUBSCRIBE c", "CONFIG GET *"].iter().all(|line| node.run(line).is_error("")));
        assert!(
            admin.run("CONFIG SET raft.share-config yes").is_ok() && admin.run("ACL SETUSER shared").is_ok()
        );
    }
}

#[test]
fn the_setting_on_a_follower_alone_falls_back_to_redirections() {
    let _serial = serial(seconds(120));
    let mut cluster = Cluster::start_calm(3);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let (mut subscriber, mut connection) = (cluster.connect(leader), cluster.connect(follower));
    subscriber.run("SUBSCRIBE c");
    let moved = connection.run("SET k v").text();
    assert!(moved.starts_with("MOVED 7629 "), "{moved}");
    assert!(connection.run("CONFIG SET raft.follower-proxy yes").is_ok());
    send_all(&mut connection, &["MULTI", "SET k v", "EXEC", "PUBLISH c x", "WATCH k", "BLPOP k 0"]);
    let aborted = "EXECABORT Transaction discarded because of previous errors.";
    assert_eq!(receive_all(&mut connection, 6), ["OK", &moved, aborted, "1", &moved, &moved]);
    assert!(cluster.connect(leader).run("CONFIG SET raft.follower-proxy yes").is_ok());
    wait_for("forwarding", seconds(60), || connection.run("SET k v").is_ok());
}

#[test]
fn whatever_interrupts_a_run_of_plain_commands_keeps_its_place_and_its_effect() {
    let _serial = serial(seconds(120));
    let mut cluster = steady();
    let follower = cluster.follower();
    for node in 0..cluster.size() {
        assert!(cluster.connect(node).run("ACL SETUSER some on nopass ~a* +@all").is_ok());
    }
    let steps = [
        ("SET a 1", "OK"),
        ("INCR a", "2"),
        ("PING", "PONG"),
        ("INCR a", "3"),
        ("SELECT 1", "OK"),
        ("INCR a", "1"),
        ("INCR b", "1"),
        ("GET", "ERR wrong number"),
        ("INCR a", "2"),
        ("AUTH some any", "OK"),
        ("INCR a", "3"),
        ("INCR b", "NOPERM"),
        ("INCR a", "4"),
        ("CLIENT REPLY SKIP", ""),
        ("INCR a", ""),
        ("INCR a", "6"),
        ("INCR a", "7"),
    ];
    let mut connection = cluster.connect(follower);
    send_all(&mut connection, &steps.map(|(command, _)| command));
    for (command, expected) in steps.into_iter().filter(|(_, expected)| !expected.is_empty()) {
        let reply = connection.receive().unwrap();
        assert!(reply.text() == expected || reply.is_error(expected), "{command}: {reply}");
    }
}

/// The server reads from a client while its replies are at the leader, and so meets the end of its input first.
#[test]
fn a_client_that_has_closed_its_sending_side_gets_its_replies() {
    let _serial = serial(seconds(120));
    let mut cluster = steady();
    let follower = cluster.follower();
    let mut stream = TcpStream::connect(("127.0.0.1", cluster.port(follower))).unwrap();
    stream.set_read_timeout(Some(seconds(60))).unwrap();
    stream.write_all(&encode(&["INCR", "a"]).repeat(3)).unwrap();
    stream.shutdown(std::net::Shutdown::Write).unwrap();
    let mut replies = String::new();
    stream.read_to_string(&mut replies).unwrap();
    assert_eq!(replies, ":1\r\n:2\r\n:3\r\n");
}

/// The client would take the second reply for that of its first command.
#[test]
fn no_reply_is_sent_behind_one_that_is_lost_with_the_leader() {
    let _serial = serial(seconds(120));
    let mut cluster = steady();
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let mut connection = cluster.connect(follower);
    assert_eq!(connection.run("INCR a").integer(), 1);
    cluster.server(leader).pause();
    send_all(&mut connection, &["INCR a", "PING"]);
    wait_outstanding(&cluster, follower, 1);
    cluster.kill(leader);
    assert_eq!(receive_all(&mut connection, 2), ["2", "PONG"]);
}

#[test]
fn a_pipeline_is_taken_up_to_its_window_and_answered_in_order() {
    let _serial = serial(seconds(120));
    let mut cluster = steady();
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let [mut mixed, mut long, mut killed, mut admin] = [follower; 4].map(|node| cluster.connect(node));
    let large = "x".repeat(100_000);
    assert!(mixed.call(&["SET", "large", &large]).unwrap().is_ok());
    let killed_id = killed.run("CLIENT ID").integer();
    cluster.wait_converged();
    cluster.server(leader).pause();
    let (lines, replies): (Vec<&str>, Vec<&str>) = [
        ("INCR n", "1"),
        ("PING", "PONG"),
        ("RAFT.DEBUG EXEC GET large", &large),
        ("INCR n", "2"),
        ("SELECT 1", "OK"),
        ("MULTI", "OK"),
        ("INCR n", "QUEUED"),
        ("EXEC", "1"),
        ("READONLY", "OK"),
        ("GET n", "1"),
        ("QUIT", "OK"),
    ]
    .into_iter()
    .unzip();
    send_all(&mut mixed, &lines);
    send_all(&mut killed, &["GET n"]);
    // Short enough for the server to read more than a window at once.
    long.send_raw(&b"INCR l\r\n".repeat(5000)).unwrap();
    wait_outstanding(&cluster, follower, 6 + 1 + 1024);
    // These commands look into the output of clients, which has placeholders now.
    for line in
        ["CLIENT LIST", "INFO everything", "MEMORY STATS", "BGSAVE", &format!("CLIENT KILL ID {killed_id}")]
    {
        assert!(!admin.run(line).is_error(""), "{line}");
    }
    cluster.server(leader).resume();
    assert_eq!(receive_all(&mut mixed, lines.len()), replies);
    (1..=5000).for_each(|number| assert_eq!(long.receive().unwrap().integer(), number));
    assert!(killed.receive().and_then(|_| killed.call(&["PING"])).is_err(), "it may still get its reply");
    send_all(&mut long, &["CLIENT REPLY SKIP", "INCR l", "INCR l"]);
    assert_eq!(long.receive().unwrap().integer(), 5002);
}

#[test]
fn a_node_executes_nothing_behind_a_redirected_command_when_it_begins_to_lead() {
    let _serial = serial(seconds(120));
    let mut cluster = steady();
    let follower = cluster.follower();
    let mut pipelined = cluster.connect(follower);
    let nonce = pipelined.run("RAFT.FORWARD PIPELINE").text();
    assert!(pipelined.run("INCR n").text().ends_with(&nonce));
    cluster.transfer(follower);
    assert!(cluster.connect(follower).run("SET ready 1").is_ok());
    for line in ["INCR n", "PUBLISH c x", "MULTI", "EXEC"] {
        assert!(pipelined.run(line).text().ends_with(&nonce), "{line}");
    }
}

/// A client that appends 1, 2, .. to a list through one node, in pipelines, until it is stopped or disconnected.
struct Appender {
    key: String,
    answered: Arc<AtomicI64>,
    stop: Arc<AtomicBool>,
    thread: std::thread::JoinHandle<std::io::Result<()>>,
}

impl Appender {
    fn start(cluster: &Cluster, node: usize, key: String, in_transactions: bool) -> Appender {
        let (answered, stop) = (Arc::new(AtomicI64::new(0)), Arc::new(AtomicBool::new(false)));
        let (mut connection, list, count, stopped) =
            (cluster.connect(node), key.clone(), answered.clone(), stop.clone());
        let thread = std::thread::spawn(move || {
            while !stopped.load(Ordering::SeqCst) {
                let first = count.load(Ordering::SeqCst) + 1;
                let push =
                    |number: i64| match (encode(&["RPUSH", &list, &number.to_string()]), in_transactions) {
                        (push, true) => [encode(&["MULTI"]), push, encode(&["EXEC"])].concat(),
                        (push, false) => push,
                    };
                connection.send_raw(&(first..first + 20).flat_map(push).collect::<Vec<u8>>())?;
                for number in first..first + 20 {
                    if in_transactions {
                        assert_eq!(
                            [connection.receive()?.text(), connection.receive()?.text()],
                            ["OK", "QUEUED"]
                        );
                    }
                    assert_eq!(connection.receive()?.text(), number.to_string(), "{list}");
                    count.store(number, Ordering::SeqCst);
                }
            }
            Ok(())
        });
        Appender { key, answered, stop, thread }
    }

    fn wait_for_more(&self) {
        let wanted = self.answered.load(Ordering::SeqCst) + 60;
        wait_for("replies", seconds(60), || {
            self.thread.is_finished() || self.answered.load(Ordering::SeqCst) >= wanted
        });
    }

    fn stop(self) -> std::io::Result<()> {
        self.stop.store(true, Ordering::SeqCst);
        self.thread.join().expect("no wrong reply")
    }

    /// Checks that exactly the answered commands were executed, in order. Returns whether the client was disconnected.
    fn finish(self, cluster: &Cluster) -> bool {
        let (key, answered) = (self.key.clone(), self.answered.clone());
        let end = self.stop();
        let list = cluster.client().run(&format!("LRANGE {key} 0 -1"));
        assert_eq!(list.array().len() as i64, answered.load(Ordering::SeqCst), "{key}");
        assert!(list.array().iter().zip(1..).all(|(found, number)| found.text() == number.to_string()));
        end.is_err()
    }
}

#[test]
fn pipelines_and_transactions_on_every_node_pass_changes_of_leader_in_order() {
    let _serial = serial(seconds(240));
    let mut cluster = steady();
    let clients: Vec<_> =
        (0..6).map(|n| Appender::start(&cluster, n % 3, format!("list:{n}"), n >= 3)).collect();
    for next in [1, 2, 0, 2, 1, 0] {
        clients.iter().for_each(Appender::wait_for_more);
        cluster.transfer(next);
    }
    clients.into_iter().for_each(|client| assert!(!client.finish(&cluster), "disconnected"));
}

#[test]
fn a_shutdown_executes_no_command_that_it_does_not_answer() {
    let _serial = serial(seconds(240));
    let mut cluster = steady();
    let mut ways = vec![(true, true), (true, false), (false, true), (false, false)];
    for round in 0..8 {
        let Some(&(leads, by_signal)) = ways.last() else { break };
        let node = if leads { cluster.leader() } else { cluster.follower() };
        let clients: Vec<_> =
            (0..6).map(|n| Appender::start(&cluster, n % 3, format!("{round}:{n}"), n >= 3)).collect();
        let mut blocked = cluster.connect(node);
        send_all(&mut blocked, &["BLPOP nothing 0"]);
        clients.iter().for_each(Appender::wait_for_more);
        let logged = cluster.server_at(node).log_text().len();
        match by_signal {
            true => cluster.server(node).signal_term(),
            false => assert!(cluster.connect(node).call(&["SHUTDOWN", "NOSAVE"]).is_err()),
        }
        assert_eq!(cluster.server(node).wait_exit(), Some(0));
        // A leader gives its hand-over up if a sync takes half a second, and then ends like one that crashes.
        if cluster.server_at(node).log_text()[logged..].contains("shutting down without a successor") {
            clients.into_iter().for_each(|client| drop(client.stop()));
        } else {
            for (number, client) in clients.into_iter().enumerate() {
                assert_eq!(client.finish(&cluster), number % 3 == node, "round {round}, client {number}");
            }
            ways.pop();
        }
        cluster.restart(node);
        cluster.wait_converged();
    }
    assert!(ways.is_empty(), "no leader has found a successor");
}

#[test]
fn a_shutdown_lets_a_worker_record_the_job_that_it_has_popped() {
    let _serial = serial(seconds(120));
    let mut cluster = steady();
    let (leader, node) = (cluster.leader(), cluster.follower());
    let [mut worker, mut admin, mut observer] = [(); 3].map(|()| cluster.connect(node));
    assert_eq!(worker.run("RPUSH jobs a b").integer(), 2);
    cluster.server(leader).pause();
    send_all(&mut worker, &["BLPOP jobs 0", "RPUSH taken a", "BLPOP jobs 0"]);
    wait_for("the pop", seconds(60), || observer.run("INFO clients").text().contains("blocked_clients:1"));
    send_all(&mut admin, &["SHUTDOWN NOSAVE"]);
    wait_for("the shutdown", seconds(60), || {
        observer.run("CLIENT LIST").text().to_lowercase().contains("cmd=raft.shutdown")
    });
    cluster.server(leader).resume();
    assert_eq!(cluster.server(node).wait_exit(), Some(0));
    let lists =
        ["taken", "jobs"].map(|key| cluster.connect(leader).run(&format!("LRANGE {key} 0 -1")).text());
    assert_eq!(lists, ["a", "b"]);
}

#[test]
fn a_shutdown_leaves_no_pop_waiting_at_the_leader() {
    let _serial = serial(seconds(120));
    let mut cluster = steady();
    let (leader, node) = (cluster.leader(), cluster.follower());
    // The server takes a second to save, in which it passes no reply on.
    cluster.client().run("SET key value");
    cluster.wait_converged();
    assert!(cluster.connect(node).run("CONFIG SET rdb-key-save-delay 900000").is_ok());
    let mut blocked = cluster.connect(node);
    send_all(&mut blocked, &["BLPOP jobs 0"]);
    wait_for("the pop", seconds(60), || {
        cluster.connect(leader).run("INFO clients").text().contains("blocked_clients:1")
    });
    let mut admin = cluster.connect(node);
    send_all(&mut admin, &["SHUTDOWN SAVE"]);
    wait_for("the save", seconds(60), || cluster.server_at(node).log_text().contains("Saving the final RDB"));
    cluster.connect(leader).run("RPUSH jobs job");
    assert!(blocked.receive().is_err());
    assert_eq!(cluster.connect(leader).run("LLEN jobs").integer(), 1);
}

#[test]
fn blocked_clients_go_on_waiting_whichever_node_leads() {
    let _serial = serial(seconds(120));
    let mut cluster = steady();
    let leader = cluster.leader();
    cluster.client().run("XADD s 1-1 old entry");
    let wait = |node, lines: &[&str]| {
        let mut connection = cluster.connect(node);
        send_all(&mut connection, lines);
        connection
    };
    let mut poppers = [0, 1, 2].map(|node| wait(node, &["BLPOP l 0", "PING", "XLEN s"]));
    let mut readers = [0, 1, 2].map(|node| wait(node, &["XREAD BLOCK 0 STREAMS s $"]));
    let leavers = [0, 1, 2].map(|node| wait(node, &["BLPOP left 0"]));
    // A client that waits through its own node is blocked twice there.
    let wait_blocked = |cluster: &Cluster, node, count: usize| {
        wait_for("blocked clients", seconds(60), || {
            let clients = cluster.connect(node).run("CLIENT LIST").text();
            clients.matches("flags=b ").count() == count
        })
    };
    wait_blocked(&cluster, leader, 9);
    for (step, count) in [(1, 12), (2, 12), (3, 9)] {
        cluster.transfer((leader + step) % 3);
        wait_blocked(&cluster, (leader + step) % 3, count);
    }
    drop(leavers);
    wait_blocked(&cluster, leader, 6);
    // This entry is written before the readers have reached the next leader.
    let (next, last) = ((leader + 1) % 3, (leader + 2) % 3);
    cluster.server(last).pause();
    cluster.transfer(next);
    assert_eq!(cluster.connect(next).run("XADD s 2-1 new entry").text(), "2-1");
    cluster.server(last).resume();
    cluster.connect(next).run("RPUSH l x x x");
    poppers.iter_mut().for_each(|popper| assert_eq!(receive_all(popper, 3), ["l x", "PONG", "2"]));
    readers.iter_mut().for_each(|reader| assert_eq!(receive_all(reader, 1), ["s 2-1 new entry"]));
}
