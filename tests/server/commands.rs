//! Commands as a client sees them: transactions, scripts, databases and error replies.

use std::time::Instant;

use cluster::{
    Cluster, Connection, Options, Server, Setup, Value, encode, free_port, millis, require, seconds, serial,
    wait_for,
};

fn leader_connection(cluster: &mut Cluster) -> Connection {
    let leader = cluster.leader();
    cluster.connect(leader)
}

#[test]
fn transactions_are_native() {
    let _serial = serial(seconds(60));
    let mut cluster = Cluster::start_calm(3);
    let (mut first, mut second) = (leader_connection(&mut cluster), leader_connection(&mut cluster));
    assert!(first.run("MULTI").is_ok());
    for command in ["SET a 1", "INCR a", "LPUSH a x", "GET a"] {
        assert_eq!(first.run(command), Value::Status("QUEUED".to_owned()));
    }
    assert_eq!(second.run("EXISTS a").integer(), 0, "a queued command was executed");
    let replies = first.run("EXEC");
    let replies = replies.array();
    assert!(replies[0].is_ok() && replies[1].integer() == 2 && replies[2].is_error("WRONGTYPE"));
    assert_eq!(replies[3].text(), "2");
    assert_eq!(second.run("GET a").text(), "2");

    assert!(first.run("MULTI").is_ok());
    assert!(first.run("NOSUCHCOMMAND").is_error("ERR unknown command"));
    assert!(first.run("SET a never").text() == "QUEUED");
    assert!(first.run("EXEC").is_error("EXECABORT"));
    assert!(first.run("EXEC").is_error("ERR EXEC without MULTI"));
    assert!(first.run("MULTI").is_ok() && first.run("SET a never").text() == "QUEUED");
    assert!(first.run("DISCARD").is_ok());
    assert_eq!(second.run("GET a").text(), "2");
    assert_eq!(first.run("MULTI").text() + &first.run("EXEC").text(), "OK");
    cluster.wait_converged();
}

/// `CLAIM` (Redis 8.4) takes what another consumer has had for long enough, so time alone may serve who waits.
#[test]
fn a_reader_that_claims_waits_for_the_entries_of_others() {
    let _serial = serial(seconds(60));
    let mut cluster = Cluster::start(1);
    let mut connection = leader_connection(&mut cluster);
    require!(connection.run("COMMAND DOCS XREADGROUP").text().contains("CLAIM"), "XREADGROUP CLAIM");
    connection.run("XADD s 1-1 f v");
    connection.run("XGROUP CREATE s g 0");
    assert_eq!(connection.run("XREADGROUP GROUP g dead STREAMS s >").text(), "s 1-1 f v");
    let claimed = connection.run("XREADGROUP GROUP g alive BLOCK 0 CLAIM 700 STREAMS s >").text();
    assert!(claimed.starts_with("s 1-1 f v"), "{claimed}");
    let mut waiting = leader_connection(&mut cluster);
    waiting
        .send(&"XREADGROUP GROUP g alive CLAIM 100000 BLOCK 0 STREAMS s >".split(' ').collect::<Vec<_>>())
        .expect("sent");
    wait_for("the reader to wait", seconds(10), || {
        cluster::parse_info(&connection.run("INFO clients").text())["blocked_clients"] == "1"
    });
    connection.run("XADD s 2-1 f new");
    let new = waiting.receive().expect("a reply").text();
    assert!(new.starts_with("s 2-1 f new"), "{new}");
}

/// Users, and the transactions that each of them tries.
const FORBIDDEN: [(&str, &[&str]); 6] = [
    (
        "~key* &* +@all",
        &[
            "MULTI;SET key1 3;SET other 1;EXEC",
            "MULTI;MSET key1 1 other 2;SET key1 1;EXEC",
            "MULTI;SET key1 4;EVAL return(1) 1 other;DISCARD;SET key2 5",
            "MULTI;SET key1 3;SET key1;EXEC",
            "MULTI;SET key1 3;NOSUCHCOMMAND;EXEC",
            "MULTI;SET key1 3;SHUTDOWN;EXEC",
            "MULTI;SET key1 3;XREAD BLOCK 0 STREAMS other 0;EXEC",
            "MULTI;SET key1 6;GET key1;EXEC",
        ],
    ),
    (
        "~* &* +@all -del -config|set",
        &["MULTI;SET a 1;DEL a;EXEC", "MULTI;SET a 1;CONFIG SET hz 10;EXEC", "DEL a;GET a"],
    ),
    (
        "~* resetchannels &news +@all",
        &["MULTI;SET a 1;PUBLISH news x;EXEC", "MULTI;SET a 2;PUBLISH secret x;EXEC"],
    ),
    (
        "+@transaction +set ~a* (+get ~b*)",
        &[
            "MULTI;SET a1 1;GET b1;EXEC",
            "MULTI;SET a1 2;GET a1;EXEC",
            "MULTI;SET b1 2;EXEC",
            "MULTI;SET a1 3;WAIT 0 0;EXEC",
        ],
    ),
    (
        "%R~in* %W~out* +@all",
        &["MULTI;SET out1 1;SET in1 2;EXEC", "MULTI;SET out1 1;GET out1;EXEC", "MULTI;GET in1;EXEC"],
    ),
    // Valkey 9.1.
    (
        "~* &* +@all db=0,2",
        &[
            "MULTI;SET a 1;SELECT 2;SET a 2;EXEC",
            "MULTI;SELECT 2;SET a 3;SELECT 1;SET a 3;EXEC",
            "SELECT 0;INCR a;LPUSH a x;MULTI;COPY a b DB 1;EXEC",
            "SELECT 2;MULTI;SELECT 99;SET a 4;EXEC",
        ],
    ),
];

/// What it would fail at is refused when it is queued, in the server's own words.
#[test]
fn a_transaction_with_a_forbidden_command_does_nothing() {
    let _serial = serial(seconds(60));
    let mut cluster = Cluster::start(1);
    let plain = Server::start(Setup::plain());
    let mut servers = [leader_connection(&mut cluster), plain.connect()];
    for (number, (rules, transactions)) in FORBIDDEN.into_iter().enumerate() {
        let user = format!("ACL SETUSER user{number} on nopass {rules}");
        let [with, without] = servers.each_mut().map(|server| server.run(&user).is_ok());
        assert_eq!(with, without, "{user}");
        if !without {
            continue; // another server
        }
        let leader = cluster.leader();
        let mut clients = [cluster.connect(leader), plain.connect()];
        clients.iter_mut().for_each(|client| assert!(client.run(&format!("AUTH user{number} x")).is_ok()));
        for line in transactions.iter().flat_map(|lines| lines.split(';')) {
            let [with, without] = clients.each_mut().map(|client| client.run(line));
            assert_eq!(with, without, "{line} of a user with {rules}");
        }
        for question in ["KEYS *", "MGET key1 key2 other a a1 b1 out1 in1"] {
            let [with, without] = servers.each_mut().map(|server| {
                let reply = server.run(question);
                let mut lines: Vec<String> = reply.array().iter().map(Value::text).collect();
                lines.sort();
                lines
            });
            assert_eq!(with, without, "{question} after the transactions of a user with {rules}");
        }
    }
}

/// Nor is anything done of one with a command that nobody may run here, or for which there is no memory.
#[test]
fn a_transaction_with_a_refused_command_does_nothing() {
    let _serial = serial(seconds(60));
    let mut cluster = Cluster::start(1);
    let mut connection = leader_connection(&mut cluster);
    for command in [
        &["REPLICAOF", "NO", "ONE"][..],
        &["DEBUG", "RELOAD"],
        &["DEBUG", "FLUSHALL"],
        &["SCRIPT", "LOAD", "redis.set_repl(0)"],
        &["EVAL", "redis.set_repl(redis.REPL_NONE)", "0"],
        &["XGROUP", "CREATE\0x", "k", "g", "$"],
    ] {
        assert!(connection.run("MULTI").is_ok() && connection.run("SET k v").text() == "QUEUED");
        let refusal = connection.call(command).expect("a reply");
        assert!(refusal.is_error("ERR unknown command 'not supported: "), "{command:?}: {refusal}");
        assert!(connection.run("EXEC").is_error("EXECABORT"), "{command:?}");
        assert_eq!(connection.run("GET k"), Value::Nil, "{command:?}");
    }
    assert!(connection.run("MULTI").is_ok() && connection.run("SET k v").text() == "QUEUED");
    assert!(cluster.client().run("CONFIG SET maxmemory 1").is_ok());
    assert!(connection.run("SET k w").is_error("OOM"));
    assert!(connection.run("EXEC").is_error("EXECABORT"));
    assert!(cluster.client().run("CONFIG SET maxmemory 0").is_ok());
    assert_eq!(connection.run("GET k"), Value::Nil);
}

#[test]
fn a_watched_key_that_changes_aborts_the_transaction() {
    let _serial = serial(seconds(60));
    let mut cluster = Cluster::start_calm(3);
    let (mut first, mut second) = (leader_connection(&mut cluster), leader_connection(&mut cluster));
    for (change, outcome) in [("SET watched 2", None), ("GET watched", Some("OK"))] {
        first.run("SET watched 1");
        assert!(first.run("WATCH watched").is_ok());
        assert_eq!(first.run("GET watched").text(), "1");
        second.run(change);
        first.run("MULTI");
        first.run("SET watched 3");
        let result = first.run("EXEC");
        assert_eq!((result != Value::Nil).then(|| result.text()).as_deref(), outcome, "after {change}");
    }
    assert_eq!(second.run("GET watched").text(), "3");
}

#[test]
fn counters_by_watch_are_exact() {
    let _serial = serial(seconds(90));
    let mut cluster = Cluster::start_calm(3);
    let leader = cluster.leader();
    cluster.connect(leader).run("SET exact 0");
    let workers: Vec<_> = (0..4)
        .map(|_| {
            let mut connection = cluster.connect(leader);
            std::thread::spawn(move || {
                let (mut won, mut lost) = (0, 0);
                while won < 50 {
                    connection.run("WATCH exact");
                    let value: i64 = connection.run("GET exact").text().parse().expect("a number");
                    connection.run("MULTI");
                    connection.run(&format!("SET exact {}", value + 1));
                    if connection.run("EXEC") == Value::Nil {
                        lost += 1;
                    } else {
                        won += 1;
                    }
                }
                lost
            })
        })
        .collect();
    let lost: i32 = workers.into_iter().map(|worker| worker.join().expect("a worker failed")).sum();
    assert!(lost > 0, "there was no contention");
    assert_eq!(cluster.connect(leader).run("GET exact").text(), "200");
}

#[test]
fn pipelines_mix_databases_scripts_and_transactions() {
    let _serial = serial(seconds(60));
    let mut cluster = Cluster::start_calm(3);
    let mut connection = leader_connection(&mut cluster);
    let commands: [&[&str]; 14] = [
        &["SELECT", "3"],
        &["SET", "k", "three"],
        &[
            "EVAL",
            "redis.call('SET', KEYS[1], ARGV[1]) return redis.call('GET', KEYS[1])",
            "1",
            "s",
            "script",
        ],
        &["MULTI"],
        &["INCR", "n"],
        &["INCRBY", "n", "5"],
        &["EXEC"],
        &["SELECT", "0"],
        &["GET", "k"],
        &["LPUSH", "l", "a", "b"],
        &["GET", "l"],
        &["PING"],
        &["SELECT", "3"],
        &["GET", "k"],
    ];
    for command in commands {
        connection.send(command).expect("sent");
    }
    let replies: Vec<String> =
        commands.iter().map(|_| connection.receive().expect("a reply").text()).collect();
    let wrong_type = "WRONGTYPE Operation against a key holding the wrong kind of value";
    let expected = [
        "OK", "OK", "script", "OK", "QUEUED", "QUEUED", "1 6", "OK", "(nil)", "2", wrong_type, "PONG", "OK",
        "three",
    ];
    assert_eq!(replies, expected);
    cluster.wait_converged();
    for node in 0..3 {
        assert!(cluster.connect(node).run("INFO keyspace").text().contains("db3:keys=3"), "on node {node}");
    }
}

#[test]
fn commands_of_every_type_answer_as_without_the_module() {
    let _serial = serial(seconds(60));
    let mut cluster = Cluster::start(1);
    let plain = Server::start(Setup::plain());
    let (mut with, mut without) = (leader_connection(&mut cluster), plain.connect());
    let lines = "SET s v|SETRANGE s 3 xyz|APPEND s !|GETRANGE s 0 -1|GETSET s w|STRLEN s|SETNX s z|MSET a 1 b 2|\
        MGET a b c|INCRBY a 7|DECR a|BITCOUNT a|SETBIT bits 7 1|BITOP NOT dest bits|BITFIELD f INCRBY u8 0 200|\
        LPUSH l a b c|LRANGE l 0 -1|LINSERT l BEFORE b x|LMOVE l l2 LEFT RIGHT|RPOPLPUSH l l2|LPOS l2 a|LLEN l|\
        HSET h f1 v1 f2 v2|HGETALL h|HINCRBY h n 3|HDEL h f1|HKEYS h|SADD s1 a b c|SADD s2 b c d|SINTERCARD 2 s1 s2|\
        SDIFFSTORE s3 s1 s2|SMOVE s1 s2 a|SISMEMBER s2 a|ZADD z 1 a 2 b 3 c|ZRANGE z 0 -1 WITHSCORES|ZINCRBY z 5 a|\
        ZRANK z a|ZPOPMIN z|ZRANGEBYSCORE z -inf +inf|PFADD p a b c|PFCOUNT p|GEOADD g 13.36 38.11 palermo|\
        GEODIST g palermo palermo|XADD x 1-1 f v|XADD x 1-1 f v|XLEN x|XRANGE x - +|XGROUP CREATE x grp 0|\
        XREADGROUP GROUP grp c COUNT 1 STREAMS x >|XACK x grp 1-1|EXPIRE s 100|TTL s|PERSIST s|TYPE z|RENAME s t|\
        RENAME nosuch t|EXISTS s t|UNLINK t a|TOUCH z|OBJECT ENCODING z|DUMP nosuch|GET|SET s v EX 0|INCR l|\
        EVAL return{1,2} 0|EVAL error 0|EVALSHA ffffffffffffffffffffffffffffffffffffffff 0|SORT l2 ALPHA|\
        LMPOP 1 l2 LEFT COUNT 2|BLPOP l2 0.01|BLPOP l 0.01|COPY z z2|SELECT 15|SELECT 16|DBSIZE|ECHO hello|\
        GETDEL nosuch|SETEX e 100 v|GETEX e PERSIST|TTL e|SUBSTR e 0 0|LCS a b|NOSUCH x|SET a|FLUSHDB|DBSIZE";
    let started = Instant::now();
    for line in lines.split('|') {
        let replies = [with.run(line), without.run(line)];
        if line == "TTL s" {
            // Each server counts from its own `EXPIRE`, and a sync lies between the two.
            let left = 100 - started.elapsed().as_secs_f64().round() as i64..=100;
            assert!(replies.iter().all(|reply| left.contains(&reply.integer())), "{line}: {replies:?}");
        } else {
            assert_eq!(replies[0], replies[1], "{line}");
        }
    }
}

#[test]
fn the_explicit_form_runs_a_command() {
    let _serial = serial(seconds(60));
    let mut cluster = Cluster::start_calm(3);
    let mut connection = leader_connection(&mut cluster);
    assert!(connection.run("RAFT SET k v").is_ok());
    assert_eq!(connection.run("RAFT GET k").text(), "v");
    assert!(connection.run("raft incr k").is_error("ERR value is not an integer"));
    assert!(matches!(connection.run("RAFT"), Value::Error(_)));
    assert!(connection.run("RAFT NOSUCHCOMMAND").is_error("ERR unknown command"));
    assert!(matches!(connection.run("RAFT RAFT SET k other"), Value::Error(_)));
    assert_eq!(connection.run("GET k").text(), "v", "what was answered with an error has taken effect");
    cluster.wait_converged();
}

#[test]
fn a_server_outside_a_cluster_refuses_data_and_answers_the_rest() {
    let _serial = serial(seconds(60));
    let server = Server::start(Setup::with_module());
    let mut connection = server.connect();
    for command in ["GET k", "SET k v", "RAFT GET k", "EVAL return(1) 0", "DBSIZE", "BLPOP l 0"] {
        assert!(connection.run(command).is_error("NOCLUSTER No Raft Cluster"), "{command}");
    }
    assert_eq!(connection.run("PING").text(), "PONG");
    let info = cluster::parse_info(&connection.run("INFO raft").text());
    assert_eq!((info["raft_state"].as_str(), info["raft_role"].as_str()), ("uninitialized", "(none)"));
    assert_eq!(info["raft_leader_id"], "-1");
    for command in
        ["RAFT.CLUSTER", "RAFT.CLUSTER NOSUCH", "RAFT.CLUSTER INIT short", "RAFT.CLUSTER INITX", "RAFT.NODE"]
    {
        assert!(matches!(connection.run(command), Value::Error(_)), "{command}");
    }
    let id = "0123456789abcdef0123456789abcdef";
    assert_eq!(connection.run(&format!("raft.cluster init {id}")).text(), format!("OK {id}"));
    server.wait_leading();
    assert!(connection.run("SET k v").is_ok());
    assert!(matches!(connection.run("RAFT.CLUSTER INIT"), Value::Error(_)), "a second INIT");
    assert!(matches!(connection.run("RAFT.CLUSTER JOIN 127.0.0.1:1"), Value::Error(_)), "JOIN of a member");
    assert_eq!(cluster::parse_info(&connection.run("RAFT.INFO").text())["raft_dbid"], id);
}

#[test]
fn followers_redirect_by_the_slot_of_the_key() {
    let _serial = serial(seconds(60));
    let mut cluster = Cluster::start_calm(3);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let mut connection = cluster.connect(follower);
    let address = format!("127.0.0.1:{}", cluster.port(leader));
    let plain = Server::start(Setup::plain().server_arguments("--cluster-enabled yes"));
    let slot = plain.connect().run("CLUSTER KEYSLOT foo").integer();
    assert_eq!(connection.run("CLUSTER KEYSLOT foo").integer(), slot);
    for command in
        ["GET foo", "SET foo bar", "RAFT GET foo", "EVAL return(1) 1 foo", "BLPOP foo 0", "GET {foo}x"]
    {
        assert_eq!(connection.run(command), Value::Error(format!("MOVED {slot} {address}")), "{command}");
    }
    for command in ["DBSIZE", "RANDOMKEY", "KEYS *", "FLUSHALL"] {
        assert_eq!(connection.run(command), Value::Error(format!("MOVED 0 {address}")), "{command}");
    }
    assert!(connection.run("WATCH foo").is_error("MOVED "));
    for command in ["PING", "ECHO x", "CLIENT ID", "CONFIG GET maxmemory", "INFO", "DEBUG DIGEST", "READONLY"]
    {
        assert!(!matches!(connection.run(command), Value::Error(_)), "{command}");
    }
}

#[test]
fn without_a_leader_commands_wait_and_are_then_refused() {
    let _serial = serial(seconds(60));
    let mut cluster = Cluster::start_with(&Options {
        module_arguments: vec!["leader-wait-ms=700".to_owned()],
        ..Options::default()
    });
    let leader = cluster.leader();
    let (alone, third) = ((leader + 1) % 3, (leader + 2) % 3);
    // The leader goes last, or the other two could elect one of them in between.
    cluster.kill(third);
    cluster.kill(leader);
    let mut connection = cluster.connect(alone);
    // Until it knows that the leader is gone it may still redirect there.
    wait_for("the last node to know that nobody leads", seconds(10), || {
        !connection.run("GET k").is_error("MOVED")
    });
    for command in ["GET k", "SET k v", "CLUSTER SLOTS"] {
        let mut refused_after = || {
            let asked = Instant::now();
            let reply = connection.run(command);
            assert!(reply.is_error("CLUSTERDOWN"), "{command}: {reply}");
            let took = asked.elapsed();
            assert!(took >= millis(500), "{command} was refused after {took:?}");
            took
        };
        // The machine may stand still for longer than that, but not each time.
        let soon = (0..5).any(|_| refused_after() < millis(2500));
        assert!(soon, "{command} was never refused soon");
    }
    assert_eq!(connection.run("PING").text(), "PONG", "a command that needs no leader waits for one");
    connection.send(&["GET", "k"]).expect("sent");
    cluster.restart(leader);
    assert!(cluster.client().run("SET k v").is_ok());
}

#[test]
fn a_crash_of_the_leader_is_a_short_wait_for_a_client_of_a_follower() {
    let _serial = serial(seconds(60));
    let module_arguments = vec!["leader-wait-ms=8000".to_owned()];
    let mut cluster = Cluster::start_with(&Options { module_arguments, ..Options::default() });
    cluster.calm();
    cluster.client().run("SET k v");
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let mut connection = cluster.connect(follower);
    cluster.kill(leader);
    // One question only, once the node knows that the leader is gone: it waits for the new one and is then answered or
    // sent there.
    let mut reply = Value::Nil;
    let stale_leader = format!(":{}", cluster.port(leader));
    wait_for("the node not to name the dead leader", seconds(10), || {
        reply = connection.run("GET k");
        !reply.text().ends_with(&stale_leader)
    });
    assert!(reply.text() == "v" || reply.is_error("MOVED "), "{reply}");
}

#[test]
fn replication_is_refused_because_raft_manages_it() {
    let _serial = serial(seconds(60));
    let mut cluster = Cluster::start_calm(3);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let refusal = "ERR not supported: replication is managed by raft";
    for node in [leader, follower] {
        let mut connection = cluster.connect(node);
        for command in [
            "REPLICAOF NO ONE",
            "REPLICAOF 127.0.0.1 1",
            "SLAVEOF NO ONE",
            "PSYNC ? -1",
            "SYNC",
            "FAILOVER",
            "CLUSTER MEET 127.0.0.1 1",
            "CLUSTER FAILOVER",
            "CLUSTER RESET",
        ] {
            let reply = connection.run(command);
            assert!(reply.is_error(refusal), "{command} on node {node}: {reply}");
        }
        connection.send_raw(b"MULTI\r\nREPLICAOF NO ONE\r\n").expect("sent");
        assert!(connection.receive().expect("a reply").is_ok());
        let refusal = "ERR unknown command 'not supported: replication is managed by raft'";
        let reply = connection.receive().expect("a reply");
        assert!(reply.is_error(refusal), "REPLICAOF behind MULTI on node {node}: {reply}");
    }
    assert!(cluster.client().run("SET k v").is_ok());
    cluster.wait_converged();
}

#[test]
fn wait_is_answered_and_shutdown_of_the_leader_is_orderly() {
    let _serial = serial(seconds(60));
    let mut cluster = Cluster::start_calm(3);
    let mut connection = leader_connection(&mut cluster);
    connection.run("SET k v");
    let asked = Instant::now();
    for command in ["WAIT 1 100", "WAIT 9 100"] {
        assert_eq!(connection.run(command), Value::Integer(1), "of three, one other is certain to have it");
    }
    assert!(asked.elapsed() < seconds(8));
    let leader = cluster.leader();
    connection.send(&["SHUTDOWN"]).expect("sent");
    assert_eq!(cluster.server(leader).wait_exit(), Some(0));
    assert_eq!(cluster.client().run("GET k").text(), "v");
    cluster.restart(leader);
    cluster.wait_converged();
}

#[test]
fn debug_reads_and_refuses_the_rest() {
    let _serial = serial(seconds(60));
    let mut cluster = Cluster::start_calm(3);
    cluster.client().run("SET k v");
    cluster.wait_converged();
    let digests: Vec<String> = (0..3).map(|node| cluster.digest(node)).collect();
    assert!(digests.iter().all(|digest| digest.len() == 40 && digest.bytes().any(|byte| byte != b'0')));
    let (leader, follower) = (cluster.leader(), cluster.follower());
    for node in [leader, follower] {
        let mut connection = cluster.connect(node);
        assert!(connection.run("DEBUG SLEEP 0.05").is_ok());
        assert!(connection.run("DEBUG OBJECT k").text().contains("encoding"), "on node {node}");
        for command in ["DEBUG RELOAD NOSAVE", "DEBUG POPULATE 10", "DEBUG FLUSHALL"] {
            assert!(matches!(connection.run(command), Value::Error(_)), "{command}");
        }
        assert_eq!(connection.run("RAFT.DEBUG EXEC GET k").text(), "v");
        assert!(
            matches!(connection.run("RAFT.DEBUG EXEC SET k other"), Value::Error(_)),
            "a write past Raft"
        );
    }
    cluster.wait_converged();
    assert_eq!(cluster.client().run("GET k").text(), "v");
}

#[test]
fn a_slow_main_thread_does_not_cost_the_leader_its_place() {
    let _serial = serial(seconds(60));
    let mut cluster = Cluster::start(3);
    let mut stays = || {
        let leader = cluster.leader();
        let term = cluster.number(leader, "raft_current_term");
        // Longer than an election timeout: heartbeats do not pass through the main thread.
        assert!(cluster.connect(leader).run("DEBUG SLEEP 1.5").is_ok());
        cluster.number(leader, "raft_current_term") == term && cluster.leader() == leader
    };
    // All threads may stand still for that long on a busy machine, but not each time.
    assert!((0..5).any(|_| stays()), "each sleep has cost the leader its place");
}

#[test]
fn the_cluster_commands_describe_one_shard() {
    let _serial = serial(seconds(60));
    let mut cluster = Cluster::start_calm(3);
    let leader = cluster.leader();
    let ids: Vec<String> = (0..3).map(|node| cluster.connect(node).run("CLUSTER MYID").text()).collect();
    for (node, id) in ids.iter().enumerate() {
        assert!(id.len() == 40 && id.bytes().all(|byte| byte.is_ascii_hexdigit()), "node {node}: {id}");
    }
    assert!(ids[0] != ids[1] && ids[1] != ids[2] && ids[0] != ids[2]);
    for node in 0..3 {
        let mut connection = cluster.connect(node);
        let slots = connection.run("CLUSTER SLOTS");
        let [shard] = slots.array() else { panic!("one shard was expected: {slots}") };
        let shard = shard.array();
        assert_eq!((shard[0].integer(), shard[1].integer(), shard.len()), (0, 16_383, 5));
        assert_eq!(shard[2].array()[0].text(), "127.0.0.1");
        assert_eq!(shard[2].array()[1].integer(), i64::from(cluster.port(leader)), "the leader comes first");
        assert_eq!(shard[2].array()[2].text(), ids[leader]);
        let nodes = connection.run("CLUSTER NODES").text();
        assert_eq!(nodes.lines().count(), 3);
        let own = nodes.lines().find(|line| line.contains("myself")).expect("a line for the node itself");
        assert!(own.starts_with(&ids[node]), "{own}");
        let master: Vec<&str> = nodes.lines().filter(|line| line.contains("master")).collect();
        assert!(
            master.len() == 1 && master[0].starts_with(&ids[leader]) && master[0].contains("0-16383"),
            "{nodes}"
        );
        let info = cluster::parse_info(&connection.run("CLUSTER INFO").text());
        assert_eq!(info["cluster_state"], "ok");
        assert_eq!(info["cluster_slots_assigned"], "16384");
        assert_eq!((info["cluster_known_nodes"].as_str(), info["cluster_size"].as_str()), ("3", "1"));
        let shards = connection.run("CLUSTER SHARDS").text();
        assert!(ids.iter().all(|id| shards.contains(id)), "{shards}");
        for command in ["READONLY", "READWRITE", "ASKING"] {
            assert!(connection.run(command).is_ok(), "{command}");
        }
    }
    // Ids are stable across a restart.
    cluster.kill(leader);
    cluster.restart(leader);
    cluster.wait_voting(3);
    assert_eq!(cluster.connect(leader).run("CLUSTER MYID").text(), ids[leader]);
}

#[test]
fn access_is_checked_for_the_user_and_the_original_command() {
    let _serial = serial(seconds(60));
    let mut cluster = Cluster::start(1);
    let mut admin = leader_connection(&mut cluster);
    assert!(admin.run("ACL SETUSER reader on >secret ~allowed:* +get +auth +ping").is_ok());
    admin.run("SET allowed:k v");
    let mut reader = leader_connection(&mut cluster);
    assert!(reader.run("AUTH reader secret").is_ok());
    assert_eq!(reader.run("GET allowed:k").text(), "v");
    for command in [
        "GET other",
        "SET allowed:k x",
        "RAFT SET allowed:k x",
        "RAFT.CLUSTER INIT",
        "RAFT.DEBUG EXEC GET other",
    ] {
        assert!(reader.run(command).is_error("NOPERM"), "{command}");
    }
    assert_eq!(admin.run("GET allowed:k").text(), "v");
}

/// Also on servers that put a module's commands into no ACL category.
#[test]
fn administrators_commands_need_the_right_to_administer() {
    const COMMANDS: [&str; 7] = [
        "RAFT.NODE INVITE 0 nowhere",
        "RAFT.NODE REMOVE 1",
        "RAFT.CLUSTER INIT",
        "RAFT.TRANSFER_LEADER 1",
        "RAFT.DEBUG EXEC DBSIZE",
        "RAFT.INFO",
        "RAFT.STATUS",
    ];
    let _serial = serial(seconds(60));
    let mut cluster = Cluster::start(1);
    let mut connection = leader_connection(&mut cluster);
    for (rules, may) in [
        ("+@all -@admin -@dangerous", false),
        ("+@all -@dangerous", false),
        ("+@all", true),
        (
            "-@all +raft.cluster +raft.transfer_leader +raft.debug +dbsize (+raft.node|invite +raft.node|remove +raft.info +raft.status)",
            true,
        ),
        ("+@all -@admin -@dangerous (+raft.node|help)", false),
    ] {
        assert!(connection.run(&format!("ACL SETUSER app reset on >secret ~* {rules}")).is_ok(), "{rules}");
        let mut app = leader_connection(&mut cluster);
        assert!(app.run("AUTH app secret").is_ok());
        for command in COMMANDS {
            // An administrator is refused as well what would change something, but for another reason.
            let reply = app.run(command);
            assert_eq!(!reply.is_error("NOPERM"), may, "{rules}: {command}: {reply}");
        }
    }
}

/// Its changes would be answered, and be on this node alone.
#[test]
fn a_script_that_would_keep_its_writes_out_of_the_log_is_refused() {
    const SCRIPT: &str = "redis.set_repl(redis.REPL_NONE); return redis.call('set', 'k', 'v')";
    let library = format!("#!lua name=lib\nredis.register_function('f', function() {SCRIPT} end)");
    let _serial = serial(seconds(60));
    let mut cluster = Cluster::start(1);
    let mut connection = leader_connection(&mut cluster);
    for command in [
        &["EVAL", SCRIPT, "0"][..],
        &["RAFT", "eval", SCRIPT, "0"],
        &["EVAL_RO", SCRIPT, "0"],
        &["SCRIPT", "LOAD", SCRIPT],
        &["FUNCTION", "LOAD", &library],
        &["function", "load", "replace", &library],
    ] {
        let reply = connection.call(command).expect("a reply");
        assert!(reply.is_error("ERR not supported: redis.set_repl"), "{command:?}: {reply}");
    }
    assert_eq!(connection.run("EXISTS k").integer(), 0);
    let harmless =
        connection.call(&["EVAL", "local offset_replica = 1 return ARGV[1]", "0", "redis.set_repl"]);
    assert_eq!(harmless.expect("a reply").text(), "redis.set_repl");
}

/// The debugger works on a copy of the dataset, or stops the server: both need the script to run natively.
#[test]
fn scripts_are_not_debugged() {
    let _serial = serial(seconds(60));
    let mut cluster = Cluster::start(1);
    let mut connection = leader_connection(&mut cluster);
    for command in ["SCRIPT DEBUG YES", "script debug sync"] {
        assert!(connection.run(command).is_error("ERR not supported: SCRIPT DEBUG"), "{command}");
    }
    assert!(connection.run("SCRIPT DEBUG NO").is_ok());
    assert!(connection.run("SCRIPT DEBUG maybe").is_error("ERR Use SCRIPT DEBUG"));
}

/// Data commands run as `RAFT <command>`, a right that no change of the users may take, not even until the next turn.
#[test]
fn users_keep_the_right_to_their_commands_whenever_rights_change() {
    let _serial = serial(seconds(60));
    let file = tempfile::NamedTempFile::new().expect("a file for users");
    let server_arguments = Some(format!("--aclfile {}", file.path().display()));
    let mut cluster = Cluster::start_with(&Options { size: 1, server_arguments, ..Options::default() });
    let mut admin = leader_connection(&mut cluster);
    assert!(admin.run("SET k v").is_ok() && admin.run("ACL SETUSER app on >secret ~* +@all").is_ok());
    let mut app = leader_connection(&mut cluster);
    assert!(app.run("AUTH app secret").is_ok());

    let fewer: &[&str] = &["ACL", "SETUSER", "app", "-@all", "+get", "+acl", "+multi", "+exec"];
    let pipeline = [fewer, &["GET", "k"], &["MULTI"], fewer, &["GET", "k"], &["EXEC"]];
    app.send_raw(&pipeline.map(encode).concat()).expect("sent");
    let replies = pipeline.map(|_| app.receive().expect("a reply").text());
    assert_eq!(replies, ["OK", "v", "OK", "QUEUED", "QUEUED", "OK v"]);

    let rules = "-@all +@read +@write +@admin +@dangerous +@connection";
    let default = format!("user default on nopass ~* &* {rules}\n");
    std::fs::write(file.path(), [default.as_bytes(), b"user caf\xe9 on nopass ~* +get\n"].concat())
        .expect("written");
    let pipeline: [&[&str]; 2] = [&["ACL", "LOAD"], &["GET", "k"]];
    admin.send_raw(&pipeline.map(encode).concat()).expect("sent");
    assert_eq!(pipeline.map(|_| admin.receive().expect("a reply").text()), ["OK", "v"]);
    let mut latin1 = leader_connection(&mut cluster);
    assert!(latin1.call(&[&b"AUTH"[..], b"caf\xe9", b"any"]).expect("a reply").is_ok());
    assert_eq!(latin1.run("RAFT GET k").text(), "v");
    assert!(
        admin.run("ACL SETUSER default nonsense").is_error("ERR Error in ACL SETUSER modifier 'nonsense'")
    );
}

/// On a follower the feed is a client without a user, and who asks may not be in the new file: either has ended a server
/// of Valkey 8.0.1.
#[test]
fn users_are_read_anew_on_followers_and_by_who_is_none_of_them_any_more() {
    let _serial = serial(seconds(60));
    let file = tempfile::NamedTempFile::new().expect("a file for users");
    let server_arguments = Some(format!("--aclfile {}", file.path().display()));
    let mut cluster = Cluster::start_with(&Options { server_arguments, ..Options::default() });
    let mut client = cluster.client();
    for node in 0..3 {
        let mut other = cluster.connect(node);
        assert!(other.run("ACL SETUSER other on >secret ~* &* +@all").is_ok());
        assert!(other.run("AUTH other secret").is_ok());
        std::fs::write(file.path(), "user default on nopass ~* &* +@all\n").expect("written");
        // The connection ends with its user; whether the answer comes before that is the server's choice.
        let _ = other.call(&["ACL", "LOAD"]);
        assert_eq!(cluster.connect(node).run("ACL USERS").text(), "default");
        assert!(client.run(&format!("SET key:{node} v")).is_ok());
    }
    cluster.wait_converged();
    assert_eq!(cluster.running(), [0, 1, 2]);
}

/// Valkey 8.1 answers them with nothing inside a module, and the next command with their error.
#[test]
fn an_error_is_that_of_its_own_command() {
    let _serial = serial(seconds(60));
    let mut cluster = Cluster::start_calm(1);
    let mut connection = leader_connection(&mut cluster);
    assert_eq!(connection.run("RPUSH list a").integer(), 1);
    let pipeline: [&[&str]; 7] = [
        &["GETDEL", "list"],
        &["SET", "k", "v"],
        &["GETSET", "list", "b"],
        &["GETSET", "k", "w"],
        &["GETDEL", "k"],
        &["GETDEL", "k"],
        &["GETDEL"],
    ];
    connection.send_raw(&pipeline.map(encode).concat()).expect("sent");
    let replies = pipeline.map(|_| connection.receive().expect("a reply").text());
    let wrong_type = "WRONGTYPE Operation against a key holding the wrong kind of value";
    assert_eq!(replies[..6], [wrong_type, "OK", wrong_type, "v", "w", "(nil)"]);
    assert!(replies[6].contains("wrong number of arguments"), "{}", replies[6]);
    assert_eq!(connection.run("LRANGE list 0 -1").text(), "a");
}

#[test]
fn setting_the_threshold_of_the_slow_log_adds_no_command_of_the_module() {
    let _serial = serial(seconds(60));
    let mut cluster = Cluster::start_calm(1);
    let mut connection = leader_connection(&mut cluster);
    // The transaction keeps the module's periodic commands out.
    for line in ["MULTI", "SLOWLOG RESET", "CONFIG SET slowlog-log-slower-than 0", "SLOWLOG GET 20"] {
        assert!(!connection.run(line).is_error(""), "{line}");
    }
    let log = connection.run("EXEC").array()[2].text();
    assert!(log.contains("CONFIG SET") && !log.contains("CONFIG GET"), "{log}");
}

#[test]
fn passwords_of_other_servers_are_shown_to_nobody() {
    let _serial = serial(seconds(60));
    let mut cluster = Cluster::start_calm(1);
    let (mut connection, mut watching) = (leader_connection(&mut cluster), leader_connection(&mut cluster));
    assert!(connection.run("CONFIG SET slowlog-log-slower-than 0").is_ok());
    assert!(connection.run("SET k v").is_ok() && watching.run("MONITOR").is_ok());
    let target = free_port().to_string();
    for login in [&["AUTH", "secret"][..], &["COPY", "AUTH2", "somebody", "secret"]] {
        let command = [&["MIGRATE", "127.0.0.1", &target, "k", "0", "100"][..], login].concat();
        assert!(connection.call(&command).expect("a reply").is_error("IOERR"));
    }
    assert!(connection.run("ECHO end").text() == "end");
    let log = connection.run("SLOWLOG GET 20").to_string();
    assert!(log.contains("MIGRATE") && !log.contains("secret"), "{log}");
    loop {
        let seen = watching.receive().expect("a command").text();
        assert!(!seen.contains("secret"), "{seen}");
        if seen.contains("\"end\"") {
            return;
        }
    }
}

/// The cluster knows the node by them, and so does the module's own link.
#[test]
fn a_node_goes_on_listening_where_it_did() {
    let _serial = serial(seconds(60));
    let mut cluster = Cluster::start_calm(1);
    let leader = cluster.leader();
    let mut connection = cluster.connect(leader);
    let other = free_port();
    assert!(connection.run(&format!("CONFIG SET port {other}")).is_ok());
    assert_eq!(connection.run("CONFIG GET port").text(), format!("port {}", cluster.port(leader)));
    assert!(cluster.connect(leader).run("SET k v").is_ok());
    assert!(cluster.server(leader).log_text().contains("start the node anew"));
}
