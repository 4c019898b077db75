//! `RAFT.ONCE`: a command that is sent again is answered again, and executed once.

use cluster::{Client, Cluster, Fault, Server, Setup, Value, seconds, serial, wait_for};

#[test]
fn a_retry_gets_the_first_reply() {
    let _serial = serial(seconds(120));
    let cluster = Cluster::start(1);
    let mut connection = cluster.connect(0);
    let fails_late = "redis.call('INCR','n');return{err='LATE\\32failure'}";
    for (line, reply) in [
        ("a 1 INCR n", "1"),
        ("a 3 INCR n", "2"),
        ("a 2 INCR n", "3"),
        ("b 1 INCR n", "4"),
        ("a 4 RPUSH l x y z", "3"),
        ("a 5 LMPOP 1 l LEFT COUNT 2", "l x y"),
        (&format!("a 6 EVAL {fails_late} 0"), "LATE failure"),
        ("a 1 INCR n", "1"),
        ("a 7 GET n", "5"),
    ] {
        let first = connection.run(&format!("RAFT.ONCE {line}"));
        assert_eq!(first.text(), reply, "{line}");
        assert_eq!(cluster.connect(0).run(&format!("RAFT.ONCE {line}")), first, "{line}");
    }
    for _ in 0..2 {
        let replies = ["MULTI", "RAFT.ONCE a 8 INCR n", "EXEC"].map(|line| connection.run(line).text());
        assert_eq!(replies, ["OK", "QUEUED", "6"]);
    }
    connection.run("SETRANGE large 2000000 x");
    assert_eq!(connection.run("RAFT.ONCE a 9 GETDEL large").text().len(), 2_000_001);
    assert_eq!(connection.run("RAFT.ONCE a 1025 INCR n").integer(), 7);
    for (line, error) in [
        ("a 9 GETDEL large", "EXECUTED"),
        ("a 1 INCR n", "FORGOTTEN"),
        ("a 2 DECR n", "ERR this client has used sequence 2"),
        ("a -1 INCR n", "ERR the sequence '-1'"),
        (&format!("{} 1 INCR n", "c".repeat(129)), "ERR the client name has 129 bytes"),
        ("a 10", "ERR wrong number"),
        ("a 10 INCR", "ERR RAFT.ONCE cannot execute 'INCR'"),
        ("a 10 BLPOP l 0", "ERR RAFT.ONCE cannot execute 'BLPOP'"),
        ("a 10 MULTI", "ERR RAFT.ONCE cannot execute 'MULTI'"),
        ("a 10 RAFT.ONCE a 11 INCR n", "ERR RAFT.ONCE cannot execute 'RAFT.ONCE'"),
        ("a 10 SET __raft_once__ x", "ERR RAFT.ONCE takes no command on its own table"),
    ] {
        let reply = connection.run(&format!("RAFT.ONCE {line}"));
        assert!(reply.is_error(error), "{line}: {reply}");
    }
    assert_eq!(connection.run("GET n").text(), "7");
    for count in 1..=2 {
        assert!(connection.run("RAFT.ONCE a 10 FLUSHALL").is_ok());
        assert_eq!(connection.run("INCR n").integer(), count);
    }
    assert!(connection.run("SET __raft_once__ mine").is_ok());
    assert!(connection.run("RAFT.ONCE a 11 INCR n").is_error("ERR the keys __raft_once__"));
    assert_eq!(connection.run("GET n").text(), "2");
}

#[test]
fn the_table_is_read_without_a_command() {
    let _serial = serial(seconds(60));
    let cluster = Cluster::start(1);
    let mut connection = cluster.connect(0);
    for (sequence, count) in [(1, 1), (1, 1), (2, 2), (1025, 3), (1025, 3)] {
        assert_eq!(connection.run(&format!("RAFT.ONCE a {sequence} INCR n")).integer(), count);
    }
    let stats = connection.run("INFO commandstats").text();
    assert!(stats.contains("cmdstat_hset:calls=3,") && !stats.contains("cmdstat_hget:"), "{stats}");
}

#[test]
fn a_full_table_refuses_new_commands_and_forgets_only_old_ones() {
    let _serial = serial(seconds(120));
    let cluster = Cluster::start(1);
    let mut connection = cluster.connect(0);
    assert!(connection.run("CONFIG SET raft.once-max-size 1024").is_ok());
    let taken =
        (1..100).take_while(|n| !connection.run(&format!("RAFT.ONCE c{n} 1 INCR n")).is_error("OOM")).count();
    assert_eq!((taken, connection.run("GET n").text().as_str()), (9, "9"), "records of 123 bytes");
    assert_eq!(connection.run("RAFT.ONCE c1 1 INCR n").integer(), 1);
    assert!(connection.run("CONFIG SET raft.once-retention-ms 1").is_ok());
    wait_for("room", seconds(10), || !connection.run("RAFT.ONCE d 1 INCR n").is_error("OOM"));
    assert_eq!(connection.run("RAFT.ONCE c1 1 INCR n").integer(), 1, "from the previous hash");
    let mut sequences = 2..;
    wait_for("the first hash to be dropped", seconds(10), || {
        connection.run(&format!("RAFT.ONCE d {} INCR n", sequences.next().unwrap()));
        connection.run("RAFT.ONCE c1 1 INCR n").integer() > 1
    });
}

#[test]
fn records_outlive_a_flush_at_every_node_until_they_are_old() {
    let _serial = serial(seconds(120));
    let mut cluster = Cluster::start_calm(2);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let mut connection = cluster.connect(leader);
    assert!(connection.run("SELECT 3").is_ok());
    // More records than one command writes back.
    let first: String = (1..=300).map(|sequence| format!("RAFT.ONCE c {sequence} INCR n\r\n")).collect();
    connection.send_raw(first.as_bytes()).unwrap();
    (1..=300).for_each(|count| assert_eq!(connection.receive().unwrap().integer(), count));
    for flush in ["FLUSHDB", "FLUSHALL ASYNC", "EVAL redis.call([[FLUSHALL]]) 0", "RAFT.ONCE d 1 FLUSHDB"] {
        connection.send_raw(format!("{flush}\r\nRAFT.ONCE c 7 INCR n\r\n").as_bytes()).unwrap();
        assert!(!connection.receive().unwrap().is_error(""), "{flush}");
        assert_eq!(connection.receive().unwrap().integer(), 7, "{flush}");
    }
    assert!(cluster.connect(leader).run("FLUSHALL").is_ok());
    cluster.wait_converged();
    cluster.transfer(follower);
    let mut connection = cluster.connect(follower);
    assert!(connection.run("SELECT 3").is_ok());
    assert_eq!(connection.run("RAFT.ONCE c 300 INCR n").integer(), 300);
    assert_eq!(connection.run("KEYS *").text(), "__raft_once__");

    assert!(
        connection.run("CONFIG SET raft.once-retention-ms 1").is_ok() && connection.run("FLUSHDB").is_ok()
    );
    assert_eq!(connection.run("DBSIZE").integer(), 0);
}

#[test]
fn no_command_is_executed_while_its_record_could_be_evicted() {
    let _serial = serial(seconds(120));
    let cluster = Cluster::start(1);
    let mut connection = cluster.connect(0);
    assert!(connection.run("CONFIG SET maxmemory 1gb maxmemory-policy volatile-lru").is_ok());
    assert_eq!(connection.run("RAFT.ONCE c 1 INCR n").integer(), 1);
    assert!(connection.run("CONFIG SET maxmemory-policy allkeys-lru").is_ok());
    assert_eq!(connection.run("RAFT.ONCE c 1 INCR n").integer(), 1, "a retry that is known is answered");
    assert!(connection.run("CONFIG SET maxmemory 1").is_ok());
    wait_for("the eviction", seconds(10), || connection.run("DBSIZE").integer() == 0);
    assert!(connection.run("CONFIG SET maxmemory 1gb").is_ok());
    let reply = connection.run("RAFT.ONCE c 1 INCR n");
    assert!(reply.is_error("ERR RAFT.ONCE executes nothing while maxmemory-policy allkeys-lru"), "{reply}");
    assert_eq!(connection.run("DBSIZE").integer(), 0);
}

#[test]
fn a_retry_is_answered_while_memory_is_full() {
    let _serial = serial(seconds(120));
    let cluster = Cluster::start(1);
    let mut connection = cluster.connect(0);
    assert_eq!(connection.run("RAFT.ONCE c 1025 INCR n").integer(), 1);
    assert!(connection.run("CONFIG SET maxmemory 1").is_ok());
    assert_eq!(connection.run("RAFT.ONCE c 1025 INCR n"), Value::Integer(1));
    assert!(connection.run("RAFT.ONCE c 1 INCR n").is_error("FORGOTTEN"));
    assert!(connection.run("RAFT.ONCE c 1026 INCR n").is_error("OOM"));
    assert!(connection.run("CONFIG SET maxmemory 0").is_ok());
    assert_eq!(connection.run("RAFT.ONCE c 1026 INCR n"), Value::Integer(2), "the refusal is not recorded");
}

#[test]
fn a_missing_script_is_no_result() {
    let _serial = serial(seconds(120));
    let cluster = Cluster::start(1);
    let mut connection = cluster.connect(0);
    let sha = connection.run("SCRIPT LOAD return(redis.call('INCR','n'))").text();
    assert!(connection.run("SCRIPT FLUSH").is_ok());
    let calls = [format!("RAFT.ONCE c 1 EVALSHA {sha} 0"), "RAFT.ONCE c 2 FCALL count 0".to_owned()];
    assert!(connection.run(&calls[0]).is_error("NOSCRIPT"));
    assert!(connection.run(&calls[1]).is_error("ERR Function not found"));
    connection.run("SCRIPT LOAD return(redis.call('INCR','n'))");
    let library = "#!lua name=l\nredis.register_function('count', function() return redis.call('INCR','n') end)\n\
        redis.register_function('lie', function() redis.call('INCR','n') return {err='ERR Function not found'} end)";
    assert_eq!(connection.call(&["FUNCTION", "LOAD", library]).unwrap().text(), "l");
    let lie = connection.run("SCRIPT LOAD redis.call('INCR','n')return{err='NOSCRIPT\\32lie'}").text();
    for _ in 0..2 {
        assert_eq!(calls.each_ref().map(|line| connection.run(line).text()), ["1", "2"]);
        assert!(connection.run(&format!("RAFT.ONCE c 3 EVALSHA {lie} 0")).is_error("NOSCRIPT"));
        assert!(connection.run("RAFT.ONCE c 4 FCALL lie 0").is_error("ERR Function not found"));
        assert_eq!(connection.run("GET n").text(), "4");
    }
}

#[test]
fn rights_keys_and_redirections_are_those_of_the_inner_command() {
    let _serial = serial(seconds(120));
    let mut cluster = Cluster::start_calm(3);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let [mut admin, mut alice, mut other] = [leader, leader, follower].map(|node| cluster.connect(node));
    assert_eq!(other.run("COMMAND GETKEYS RAFT.ONCE c 1 MSET a 1 b 2").text(), "a b");
    assert_eq!(other.run("COMMAND GETKEYS RAFT.ONCE c 1 EVAL script 1 a b").text(), "a");
    assert!(other.run("RAFT.ONCE c 1 INCR a").is_error("MOVED 15495 "));
    assert!(admin.run("ACL SETUSER alice on >secret ~a %R~b +incr +get +eval").is_ok());
    assert!(alice.run("AUTH alice secret").is_ok());
    assert_eq!(admin.run("RAFT.ONCE c 1 INCR a").integer(), 1);
    assert_eq!(alice.run("RAFT.ONCE c 1 INCR a").integer(), 2, "each user has its own client names");
    assert!(alice.run("RAFT.ONCE c 2 INCR b").is_error("NOPERM"));
    assert!(alice.run("RAFT.ONCE c 2 DEL a").is_error("NOPERM"));
    assert!(alice.run("RAFT.ONCE c 3 EVAL redis.call('INCR','b') 0").is_error(""));
    assert_eq!(alice.run("RAFT.ONCE c 2 GET b"), Value::Nil);
    assert!(admin.run("ACL SETUSER alice -incr").is_ok());
    assert!(alice.run("RAFT.ONCE c 1 INCR a").is_error("NOPERM"));
    for connection in [&mut admin, &mut other] {
        assert!(connection.run("CONFIG SET raft.follower-proxy yes").is_ok());
    }
    assert_eq!(other.run("RAFT.ONCE c 1 INCR a").integer(), 1);
}

#[test]
fn a_record_shares_the_fate_of_its_command() {
    let _serial = serial(seconds(240));
    let mut cluster = Cluster::start_proxied(3);
    let once = |cluster: &Cluster, sequence: i64| {
        let reply = cluster.client().repeat(&["RAFT.ONCE", "c", &sequence.to_string(), "INCR", "n"]);
        assert_eq!(reply.integer(), sequence);
    };
    once(&cluster, 1);
    // An isolated leader executes the command and its retry, answers neither, and is rolled back.
    let (leader, ids) = (cluster.leader(), cluster.ids());
    let mut lost = [leader; 2].map(|node| cluster.connect(node));
    cluster.isolate(&ids, leader, Fault::Cut);
    lost.iter_mut().for_each(|connection| connection.send(&["RAFT.ONCE", "c", "3", "INCR", "n"]).unwrap());
    lost.iter_mut().for_each(|connection| assert!(!matches!(connection.receive(), Ok(Value::Integer(_)))));
    // It could be elected again, with that command, until the others have committed an entry of their own.
    let mut others = Client::new([1, 2].map(|step| cluster.port((leader + step) % 3)).into());
    assert!(others.run("SET other 1").is_ok());
    cluster.proxy().heal_all();
    (1..=3).for_each(|sequence| once(&cluster, sequence));
    cluster.wait_converged();
    // Three records come from a snapshot, and one from the log.
    for node in 0..3 {
        wait_for("a snapshot", seconds(60), || cluster.connect(node).run("RAFT.DEBUG COMPACT").is_ok());
    }
    once(&cluster, 4);
    (0..3).for_each(|node| cluster.kill(node));
    (0..3).for_each(|node| cluster.restart(node));
    (1..=5).rev().for_each(|sequence| once(&cluster, sequence));

    cluster.wait_converged();
    let leader = cluster.leader();
    let mut connection = cluster.connect(leader);
    assert!(connection.run("SAVE").is_ok());
    let name = connection.run("CONFIG GET dbfilename").array()[1].text();
    let directory = tempfile::tempdir().unwrap();
    std::fs::copy(cluster.server_at(leader).directory().join(name), directory.path().join("copy.rdb"))
        .unwrap();
    let plain =
        Server::start(Setup::plain().directory(directory.path()).server_arguments("--dbfilename copy.rdb"));
    assert_eq!(plain.connect().run("GET n").text(), "5");
}

fn holds(value: &Value, text: &str) -> bool {
    value.text().contains(text)
}

#[test]
fn reader_of_all_keys_finds_no_past_reply_in_the_table() {
    let _serial = serial(seconds(120));
    let mut cluster = Cluster::start_calm(2);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let [mut admin, mut reader, mut elsewhere] = [leader, leader, follower].map(|node| cluster.connect(node));
    for connection in [&mut admin, &mut elsewhere] {
        assert!(connection.run("CONFIG SET raft.follower-proxy yes rdbcompression no").is_ok());
        assert!(connection.run("ACL SETUSER bob on >secret ~* +@all -@admin -@dangerous +sort").is_ok());
    }
    assert!(admin.run("SET token used-token").is_ok());
    assert_eq!(admin.run("RAFT.ONCE c 1 GETDEL token").text(), "used-token");
    assert!(reader.run("AUTH bob secret").is_ok() && elsewhere.run("AUTH bob secret").is_ok());
    assert_eq!(reader.run("RPUSH ends __").integer(), 1);
    let field = "default 1 c";
    for connection in [&mut reader, &mut elsewhere] {
        for words in [
            &["HGETALL", "__raft_once__"][..],
            &["DUMP", "__raft_once__"],
            &["SORT", "ends", "BY", "nosort", "GET", &format!("__raft_once*->{field}")],
            &["EVAL", "return redis.call('HVALS', '__raft_' .. 'once__')", "0"],
        ] {
            let reply = connection.call(words).unwrap();
            assert!(holds(&reply, "1 ") && !holds(&reply, "used-token"), "{words:?}: {reply}");
        }
    }
    assert_eq!(elsewhere.run("RAFT.ONCE c 1 GETDEL token"), Value::Nil, "the same name of another user");
    let copy = "redis.call('HSET', KEYS[1], 'bob 1 c', redis.call('HGET', KEYS[1], ARGV[1]))";
    assert_eq!(reader.call(&["EVAL", copy, "1", "__raft_once__", field]).unwrap(), Value::Nil);
    assert!(reader.run("RAFT.ONCE c 1 GETDEL token").is_error("EXECUTED"), "a record in another field");

    assert!(admin.run("RAFT.ROTATE_SECRET").is_ok());
    cluster.transfer(follower);
    assert_eq!(cluster.connect(follower).run("RAFT.ONCE c 1 GETDEL token").text(), "used-token");
}

#[test]
fn leader_seals_the_records_of_an_earlier_release() {
    let _serial = serial(seconds(120));
    let mut cluster = Cluster::start(1);
    let mut connection = cluster.connect(0);
    assert!(connection.run("SELECT 2").is_ok());
    // More records than one step takes, with the fingerprint of `INCR n`.
    let fill = "for n = 1, 600 do redis.call('HSET', KEYS[1 + n % 2], 'default ' .. n .. ' c', \
        n .. ' 6163904463065269045 +old-reply\\r\\n') end";
    let keys = ["__raft_once__", "__raft_once__:previous"];
    assert_eq!(connection.call(&["EVAL", fill, "2", keys[0], keys[1]]).unwrap(), Value::Nil);
    cluster.kill(0);
    cluster.restart(0);
    cluster.leader();
    let mut connection = cluster.connect(0);
    assert!(connection.run("SELECT 2").is_ok());
    wait_for("all records to be sealed", seconds(30), || {
        let tables = keys.map(|key| connection.run(&format!("HVALS {key}")));
        tables.iter().all(|values| values.array().len() == 300 && !holds(values, "old-reply"))
    });
    for sequence in [1, 600] {
        assert_eq!(connection.run(&format!("RAFT.ONCE c {sequence} INCR n")).text(), "old-reply");
    }
}
