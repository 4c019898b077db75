//! Commands run on the leader as on a plain server, and any output that reveals their effects waits for the commit.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::thread::sleep;

use cluster::hand_over::{in_time, until_in_time};
use cluster::{CALM, Cluster, Connection, Options, PATIENCE, Value};
use cluster::{encode, is_native, millis, parse_info, require, seconds, serial, slow_script, wait_for};

const SLOW_SCRIPT: &str =
    "local n = 0 for i = 1, 10000000 do n = n + 1 end return redis.call('INCR', 'slow')";

/// Each writes, or reads what was written, in another way. Behind it: its last reply. The slow ones come last, as the server tells
/// others meanwhile that it is busy.
const FORMS: [(&[&[&str]], &str); 9] = [
    (&[&["SET", "a", "1"]], "OK"),
    (&[&["GETSET", "old", "new"]], "old"),
    (&[&["MULTI"], &["INCR", "b"], &["EXEC"]], "1"),
    (&[&["EVAL", "return redis.call('INCR', 'c')", "0"]], "1"),
    (&[&["FCALL", "count", "1", "d"]], "1"),
    (&[&["GET", "a"]], "1"),
    (&[&["RPUSH", "awaited", "x"]], "1"),
    (&[&["EVAL", SLOW_SCRIPT, "0"]], "1"),
    (&[&["MULTI"], &["EVAL", SLOW_SCRIPT, "0"], &["EXEC"]], "2"),
];

/// A cluster whose leader stays, and takes writes, while it does not hear the others.
fn patient_cluster() -> Cluster {
    let module_arguments = CALM.iter().chain(&["main-stall-limit=0"]).map(|it| it.to_string()).collect();
    Cluster::start_with(&Options { proxied: true, module_arguments, ..Options::default() })
}

/// Waits until so many clients are blocked, and the gate holds none of them.
fn wait_until_blocked(cluster: &Cluster, node: usize, clients: usize) {
    let mut connection = cluster.connect(node);
    wait_for("the clients to be blocked", seconds(60), || {
        parse_info(&connection.run("INFO clients").text())["blocked_clients"] == clients.to_string()
    });
    connection.run("DBSIZE").integer(); // batches are released in order
}

/// A client that waits for a key is served by the command of another one.
#[test]
fn nothing_is_answered_before_it_is_committed() {
    let _serial = serial(seconds(90));
    let mut cluster = patient_cluster();
    let (ids, leader) = (cluster.ids(), cluster.leader());
    let mut administrator = cluster.connect(leader);
    let library = "#!lua name=counting\nredis.register_function('count', function(keys) return redis.call('INCR', keys[1]) end)";
    assert!(administrator.run("SET old old").is_ok());
    assert_eq!(administrator.call(&["FUNCTION", "LOAD", library]).expect("a reply").text(), "counting");
    assert!(administrator.run("CONFIG SET busy-reply-threshold 10").is_ok());

    let mut waiting = cluster.connect(leader);
    waiting.send(&["BLPOP", "awaited", "0"]).expect("sent");
    wait_until_blocked(&cluster, leader, 1);
    cluster.stall_commits(&ids, leader);
    let mut clients: Vec<Connection> = FORMS.iter().map(|_| cluster.connect(leader)).collect();
    for (client, (commands, expected)) in clients.iter_mut().zip(FORMS) {
        client
            .send_raw(&commands.iter().flat_map(|command| encode(command)).collect::<Vec<u8>>())
            .expect("sent");
        match commands.iter().any(|command| command.contains(&SLOW_SCRIPT)) {
            false => sleep(millis(20)), // in this order
            true => wait_for("the script to end", seconds(30), || {
                cluster.local(leader, "GET slow").text() == *expected
            }),
        }
    }
    let names = FORMS.iter().map(|(commands, _)| commands.last().expect("a command").join(" "));
    for (client, name) in clients.iter_mut().zip(names).chain([(&mut waiting, "BLPOP".to_owned())]) {
        client.set_timeout(millis(20)).expect("a timeout");
        let reply = client.receive();
        assert!(reply.is_err(), "{name} was answered before a majority had it: {reply:?}");
        client.set_timeout(seconds(20)).expect("a timeout");
    }

    cluster.proxy().heal_all();
    for (client, (commands, expected)) in clients.iter_mut().zip(FORMS) {
        let replies: Vec<Value> = commands.iter().map(|_| client.receive().expect("a reply")).collect();
        assert_eq!(replies.last().expect("one each").text(), expected, "{commands:?}");
    }
    assert_eq!(waiting.receive().expect("a reply").text(), "awaited x");
    cluster.wait_converged();
}

#[test]
fn a_leader_shows_what_a_plain_server_shows() {
    let _serial = serial(seconds(60));
    let mut cluster = Cluster::start_calm(3);
    let leader = cluster.leader();
    let mut client = cluster.connect(leader);
    require!(is_native(&mut client), "native commands");
    let mut monitor = cluster.connect(leader);
    assert!(client.run("CONFIG RESETSTAT").is_ok() && monitor.run("MONITOR").is_ok());
    for command in [
        "SET number 12345",
        "GET number",
        "MULTI",
        "INCR number",
        "EXEC",
        "EVAL redis.call('get','number') 0",
    ] {
        client.run(command);
    }
    assert_eq!(client.run("BLPOP nothing 0.01"), Value::Nil);
    assert_eq!(client.run("OBJECT ENCODING number").text(), "int");
    assert!(client.run("LPUSH number x").is_error("WRONGTYPE "));
    let stats = client.run("INFO commandstats").text();
    for line in
        ["cmdstat_set:calls=1,", "cmdstat_get:calls=2,", "cmdstat_incr:calls=1,", "cmdstat_eval:calls=1,"]
    {
        assert!(stats.contains(line), "{line} is not in {stats}");
    }
    assert!(stats.contains("cmdstat_blpop:calls=1,"), "{stats}");
    assert!(!stats.contains("cmdstat_raft:") && !stats.contains("cmdstat_raft.denyoom:"), "{stats}");
    assert!(client.run("INFO errorstats").text().contains("errorstat_WRONGTYPE:count=1"));
    for expected in
        [r#""SET" "number" "12345""#, r#""GET" "number""#, r#""MULTI""#, r#""INCR" "number""#, r#""EXEC""#]
    {
        let mut lines = std::iter::repeat_with(|| monitor.receive().expect("a line").text());
        // The module asks its server now and then, and has no address.
        let line = lines.find(|line| line.contains("127.0.0.1:")).expect("it waits for one");
        assert!(line.ends_with(expected), "{line} is not {expected}");
    }
    client.run("info replication");
    let mut lines = std::iter::repeat_with(|| monitor.receive().expect("a line").text());
    let line = lines.find(|line| line.to_ascii_lowercase().ends_with(r#"] "info" "replication""#));
    assert!(line.is_some_and(|line| line.contains("info")), "the name is not spelt as it was sent");
    assert_eq!(client.run("WAITAOF 1 1 0").array(), [Value::Integer(1), Value::Integer(1)]);
    assert!(matches!(client.run("EVAL return(redis.call('WAIT',0,0)) 0"), Value::Integer(_)));
}

/// Client-side caches need it: the server tells of each change of a key that the client has read, whoever made it.
#[test]
fn a_client_that_tracks_its_keys_hears_of_each_change() {
    let _serial = serial(seconds(60));
    let mut cluster = Cluster::start_calm(3);
    let leader = cluster.leader();
    let (mut caching, mut writing) = (cluster.connect(leader), cluster.connect(leader));
    if !is_native(&mut caching) {
        return assert!(caching.run("CLIENT TRACKING on").is_error("ERR not supported"));
    }
    let mut listener = cluster.connect(leader);
    let id = listener.run("CLIENT ID").integer();
    assert_eq!(listener.run("SUBSCRIBE __redis__:invalidate").text(), "subscribe __redis__:invalidate 1");
    assert!(caching.run(&format!("CLIENT TRACKING on REDIRECT {id}")).is_ok());
    for change in ["SET k 1", "INCR k", "EVAL redis.call('del','k') 0", "RENAME other k"] {
        assert!(writing.run("SET other 7").is_ok());
        caching.run("GET k");
        writing.run(change);
        let heard = listener.receive().expect("an invalidation").text();
        assert_eq!(heard, "message __redis__:invalidate k", "{change}");
    }
}

/// Valkey gives the clients that it has for scripts and modules the ids of clients that were answered through a module.
#[test]
fn the_commands_of_a_script_are_its_own() {
    let _serial = serial(seconds(60));
    let mut cluster = Cluster::start_calm(3);
    let follower = cluster.follower();
    assert!(cluster.client().run("SET k v").is_ok());
    let mut reader = cluster.connect(follower);
    assert!(reader.run("READONLY").is_ok());
    assert_eq!(reader.run("GET k").text(), "v");

    cluster.transfer(follower);
    let script = "local n = 0 for i = 1, 1000000 do n = n + 1 end return redis.call('SET', KEYS[1], n)";
    let mut connection = cluster.connect(follower);
    for _ in 0..3 {
        let reply = connection.call(&["EVAL", script, "1", "k"]).expect("a reply");
        assert!(reply.is_ok(), "{reply}");
    }
    assert_eq!(reader.run("GET k").text(), "1000000");
}

/// While a slow script runs the server writes to others, also to those whose commands came just before it.
#[test]
fn a_slow_script_lets_no_reply_out_early() {
    let _serial = serial(seconds(240));
    let mut cluster = patient_cluster();
    let (ids, leader) = (cluster.ids(), cluster.leader());
    assert!(cluster.client().run("CONFIG SET busy-reply-threshold 10").is_ok());
    let script = slow_script(seconds(1), "return 7");
    for (name, in_transaction) in [("EVAL", false), ("EVAL", true), ("EVAL_RO", false), ("EVAL_RO", true)] {
        let (mut writer, mut slow) = (cluster.connect(leader), cluster.connect(leader));
        assert_eq!(slow.run("PING").text(), "PONG");
        if in_transaction {
            assert!(slow.run("MULTI").is_ok());
            assert_eq!(slow.call(&[name, &script, "0"]).expect("a reply").text(), "QUEUED");
        }
        // `epoll` may name the connection first that it has named last.
        assert_eq!(writer.run("PING").text(), "PONG");
        cluster.stall_commits(&ids, leader);
        // The server finds both commands when it wakes, in this order, and runs them in one turn.
        cluster.server(leader).pause();
        writer.send(&["SET", "k", name]).expect("sent");
        match in_transaction {
            true => slow.send(&["EXEC"]).expect("sent"),
            false => slow.send(&[name, &script, "0"]).expect("sent"),
        }
        cluster.server(leader).resume();
        for client in [&mut writer, &mut slow] {
            client.set_timeout(millis(1200)).expect("a timeout");
            let reply = client.receive();
            assert!(reply.is_err(), "{name}, {in_transaction}: answered before a majority had it: {reply:?}");
            client.set_timeout(PATIENCE).expect("a timeout");
        }
        cluster.proxy().heal_all();
        assert!(writer.receive().expect("a reply").is_ok());
        assert_eq!(slow.receive().expect("a reply").text(), "7");
    }
}

/// The server serves a blocked client without asking a filter. Then the turn ends, or the client is blocked again by its next command,
/// or a slow script lets the server write.
#[test]
fn a_woken_client_hears_nothing_before_the_commit() {
    let _serial = serial(seconds(120));
    let mut cluster = patient_cluster();
    let (ids, leader) = (cluster.ids(), cluster.leader());
    assert!(cluster.client().run("CONFIG SET busy-reply-threshold 10").is_ok());
    let then_slow = [b"RPUSH c x\r\n".to_vec(), encode(&["EVAL", SLOW_SCRIPT, "0"])].concat();
    for (waits, wakes, expected) in [
        ("BLPOP a 0\r\n", &b"RPUSH a x\r\n"[..], "a x"),
        ("XREAD BLOCK 0 STREAMS s $\r\n", b"XADD s 1-1 f v\r\n", "s 1-1 f v"),
        ("BLPOP c 0\r\n", &then_slow, "c x"),
        ("BLPOP b 0\r\nBLPOP never 0\r\n", b"RPUSH b x\r\n", "b x"),
    ] {
        let (mut waiter, mut waker) = (cluster.connect(leader), cluster.connect(leader));
        waiter.send_raw(waits.as_bytes()).expect("sent");
        wait_until_blocked(&cluster, leader, 1);
        cluster.stall_commits(&ids, leader);
        waker.send_raw(wakes).expect("sent");
        waiter.set_timeout(millis(300)).expect("a timeout");
        let reply = waiter.receive();
        assert!(reply.is_err(), "{waits:?} was answered before a majority had it: {reply:?}");
        waiter.set_timeout(seconds(60)).expect("a timeout");
        cluster.proxy().heal_all();
        assert_eq!(waiter.receive().expect("a reply").text(), expected);
    }
}

#[test]
fn many_blocked_clients_are_served_in_order_or_sent_to_the_next_leader() {
    const CLIENTS: usize = 560;
    let _serial = serial(seconds(120));
    until_in_time(|| {
        let mut cluster = Cluster::start_calm(3);
        let (leader, follower) = (cluster.leader(), cluster.follower());
        let mut waiters: Vec<Connection> = (0..CLIENTS).map(|_| cluster.connect(leader)).collect();
        for (number, waiter) in waiters.iter_mut().enumerate() {
            waiter.send(&["BLPOP", if number % 20 == 0 { "jobs" } else { "never" }, "0"]).expect("sent");
            if number % 20 == 19 {
                wait_until_blocked(&cluster, leader, number + 1);
            }
        }
        let jobs: Vec<String> = (0..CLIENTS).step_by(20).map(|number| number.to_string()).collect();
        cluster.client().run(&format!("RPUSH jobs {}", jobs.join(" "))).integer();
        in_time(&cluster.client().run(&format!("RAFT.TRANSFER_LEADER {}", cluster.id(follower))))?;
        let moved =
            format!("MOVED {} 127.0.0.1:{}", redisraft_resp::key_slot(b"never"), cluster.port(follower));
        for (number, waiter) in waiters.iter_mut().enumerate() {
            let expected = if number % 20 == 0 { format!("jobs {number}") } else { moved.clone() };
            assert_eq!(waiter.receive().expect("a reply").text(), expected);
            assert_eq!(waiter.run("PING").text(), "PONG");
        }
        Ok(())
    });
}

/// `echo INCR n | nc -N host port` does that.
#[test]
fn a_client_that_has_closed_its_sending_side_gets_its_replies() {
    let _serial = serial(seconds(60));
    let mut cluster = Cluster::start_calm(3);
    let leader = cluster.leader();
    assert!(cluster.client().run("SET n 0").is_ok());
    for round in 1..=9 {
        let mut stream = TcpStream::connect(("127.0.0.1", cluster.port(leader))).expect("connected");
        stream.write_all(b"INCR n\r\nGET n\r\n").expect("sent");
        stream.shutdown(Shutdown::Write).expect("closed");
        let mut replies = String::new();
        stream.read_to_string(&mut replies).expect("read to the end");
        assert_eq!(replies, format!(":{round}\r\n$1\r\n{round}\r\n"));
    }
}
