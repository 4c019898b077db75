//! Non-deterministic commands must leave every node with the same dataset.

use std::collections::BTreeSet;

use cluster::{Client, Cluster, Value, millis, require, seconds, serial, wait_for};

/// Runs a command given as separate words until it is answered without an error.
fn must(client: &mut Client, command: &[&str]) -> Value {
    let reply = client.repeat(command);
    assert!(!matches!(reply, Value::Error(_)), "{command:?}: {reply}");
    reply
}

/// One command of each kind that another execution would answer differently.
fn random_commands(client: &mut Client, round: usize) {
    let key = |name: &str| format!("{name}:{round}");
    let members: Vec<String> = (0..50).map(|number| format!("member-{number}")).collect();
    let with_members = |command: &'static str, key: &str| -> Vec<String> {
        [command.to_owned(), key.to_owned()].into_iter().chain(members.iter().cloned()).collect()
    };
    let set = key("set");
    client.repeat(&with_members("SADD", &set));
    for _ in 0..10 {
        must(client, &["SPOP", &set]);
    }
    must(client, &["SPOP", &set, "7"]);
    let take_random = "local m = redis.call('SRANDMEMBER', KEYS[1]) redis.call('SREM', KEYS[1], m) return m";
    must(client, &["EVAL", take_random, "1", &set]);
    let store_time = "local t = redis.call('TIME') redis.call('SET', KEYS[1], t[1] .. '.' .. t[2]) \
        return redis.call('RPUSH', KEYS[2], math.random(1000000))";
    must(client, &["EVAL", store_time, "2", &key("time"), &key("random")]);
    for _ in 0..5 {
        must(client, &["XADD", &key("stream"), "MAXLEN", "~", "1000", "*", "field", "value"]);
    }
    let created = client.repeat(&["XGROUP", "CREATE", &key("stream"), "group", "0"]);
    // It may be repeated, because nobody has heard what became of it, and find its own group.
    assert!(created.is_ok() || created.is_error("BUSYGROUP"), "{created}");
    must(client, &["XREADGROUP", "GROUP", "group", "consumer", "COUNT", "2", "STREAMS", &key("stream"), ">"]);
    for _ in 0..10 {
        must(client, &["INCRBYFLOAT", &key("float"), "0.1"]);
        must(client, &["HINCRBYFLOAT", &key("hash"), "field", "1.7"]);
    }
    client.repeat(&with_members("SADD", &key("unsorted")));
    must(client, &["SORT", &key("unsorted"), "ALPHA", "LIMIT", "0", "20", "STORE", &key("sorted")]);
    must(client, &["SORT", &key("unsorted"), "BY", "nosort", "STORE", &key("any-order")]);
    must(client, &["SET", &key("expire"), "value", "EX", "1000"]);
    must(client, &["SET", &key("soon"), "value", "PX", "30"]);
    must(client, &["GETEX", &key("expire"), "PX", "900000"]);
}

#[test]
fn random_and_timed_commands_have_the_same_effect_everywhere() {
    let _serial = serial(seconds(120));
    let mut cluster = Cluster::start(3);
    let mut client = cluster.client();
    for round in 0..3 {
        random_commands(&mut client, round);
        cluster.wait_converged();
        // What every node holds survives another leader, and a start from the log alone.
        let leader = cluster.leader();
        cluster.kill(leader);
        wait_for("a new leader", seconds(15), || cluster.find_leader().is_some());
        cluster.restart(leader);
        cluster.wait_converged();
    }
    assert!(client.run("DBSIZE").integer() >= 3 * 10, "the commands have left nothing");
}

/// What all nodes hold is there again after a start from the log alone.
fn assert_rebuilt(cluster: &mut Cluster) {
    let digest = cluster.wait_converged();
    (0..3).for_each(|node| cluster.kill(node));
    (0..3).for_each(|node| cluster.restart(node));
    assert_eq!(cluster.wait_converged(), digest, "another dataset came out of the same log");
}

#[test]
fn the_dataset_is_rebuilt_from_the_log_alone() {
    let _serial = serial(seconds(90));
    let mut cluster = Cluster::start(3);
    let mut client = cluster.client();
    random_commands(&mut client, 0);
    wait_for("the short-lived key to go", seconds(10), || client.run("EXISTS soon:0").integer() == 0);
    assert_rebuilt(&mut cluster);
}

/// Followers are fed short ones as one `MSET`.
#[test]
fn plain_sets_in_a_row_do_to_followers_what_they_do_one_by_one() {
    const KEYS: usize = 500;
    let _serial = serial(seconds(90));
    let mut cluster = Cluster::start_calm(3);
    let mut client = cluster.client();
    for number in (0..KEYS).step_by(5) {
        must(&mut client, &["SET", &format!("key:{number}"), "value", "EX", "1000"]);
        must(&mut client, &["RPUSH", &format!("key:{}", number + 1), "of another type"]);
    }
    let leader = cluster.leader();
    let mut pipeline = cluster.connect(leader);
    for number in 0..KEYS {
        let value = if number % 3 == 0 { number.to_string() } else { "text".repeat(number) };
        pipeline.send(&["SET", &format!("key:{number}"), &value]).expect("sent");
    }
    (0..KEYS).for_each(|_| assert!(pipeline.receive().expect("an answer").is_ok()));
    cluster.wait_converged();
    for node in (0..3).filter(|node| *node != leader) {
        assert_eq!(cluster.local(node, "TTL key:0").integer(), -1, "a plain SET takes the time to live away");
        let stats = cluster.connect(node).run("INFO commandstats").text();
        assert!(stats.contains("cmdstat_mset"), "node {node} was fed them one by one: {stats}");
    }
}

#[test]
fn a_key_expires_for_all_nodes_at_once_and_never_comes_back() {
    let _serial = serial(seconds(120));
    let mut cluster = Cluster::start(3);
    let mut client = cluster.client();
    for round in 0..4 {
        let key = format!("expiring:{round}");
        assert!(client.repeat(&["SET", &key, "value", "PX", "400"]).is_ok());
        let leader = cluster.leader();
        cluster.kill(leader);
        // The time to live runs out while nobody leads; the next leader must see to it that all nodes agree.
        std::thread::sleep(millis(450));
        assert_eq!(client.repeat(&["GET", &key]), Value::Nil, "an expired key was read after a failover");
        // It may be repeated, because nobody has heard what became of it: then it finds what it has set itself.
        client.repeat(&["SET", &key, "new", "NX"]);
        assert_eq!(client.repeat(&["GET", &key]).text(), "new", "an expired key is in the way of NX");
        cluster.restart(leader);
        assert_eq!(client.repeat(&["TTL", &key]).integer(), -1);
        cluster.wait_converged();
        for node in 0..3 {
            assert_eq!(cluster.local(node, &format!("GET {key}")).text(), "new", "on node {node}");
        }
    }
}

#[test]
fn followers_neither_expire_nor_evict_by_themselves() {
    let _serial = serial(seconds(90));
    let mut cluster = Cluster::start_calm(3);
    let mut client = cluster.client();
    for number in 0..300 {
        client.repeat(&["SET", &format!("volatile:{number}"), "value", "PX", "200"]);
    }
    wait_for("active expiry on every node", seconds(20), || {
        (0..3).all(|node| cluster.local(node, "DBSIZE").integer() == 0)
    });
    cluster.wait_converged();

    let value = "v".repeat(10_000);
    let used = |cluster: &Cluster, node: usize| -> u64 {
        let info = cluster::parse_info(&cluster.connect(node).run("INFO memory").text());
        info["used_memory"].parse().expect("bytes")
    };
    let leader = cluster.leader();
    let limit = used(&cluster, leader) + 8_000_000;
    for node in 0..3 {
        let mut connection = cluster.connect(node);
        assert!(connection.run("CONFIG SET maxmemory-policy allkeys-random").is_ok());
        assert!(connection.run(&format!("CONFIG SET maxmemory {limit}")).is_ok());
    }
    let mut written = 0;
    for number in 0..1_500 {
        let reply = client.repeat(&["SET", &format!("big:{number}"), &value]);
        written += usize::from(reply.is_ok());
        assert!(reply.is_ok() || reply.is_error("OOM"), "{reply}");
    }
    let leader = cluster.leader();
    let evicted = cluster::parse_info(&cluster.connect(leader).run("INFO stats").text());
    assert!(evicted["evicted_keys"] != "0", "nothing was evicted after {written} writes");
    // At its limit the leader evicts before any command, also before those with which the nodes are compared.
    assert!(cluster.connect(leader).run("CONFIG SET maxmemory 0").is_ok());
    cluster.wait_converged();
    let keys = |node: usize| -> BTreeSet<String> {
        cluster.local(node, "KEYS *").array().iter().map(Value::text).collect()
    };
    assert_eq!(keys(0), keys(1));
    assert_eq!(keys(1), keys(2));
}

#[test]
fn functions_scripts_and_databases_are_the_same_everywhere() {
    let _serial = serial(seconds(90));
    let mut cluster = Cluster::start_calm(3);
    let mut client = cluster.client();
    let library = "#!lua name=tests\nredis.register_function('stamp', function(keys) \
        local t = redis.call('TIME') redis.call('SET', keys[1], t[1] .. t[2]) return t[1] end)";
    must(&mut client, &["FUNCTION", "LOAD", library]);
    must(&mut client, &["FCALL", "stamp", "1", "stamped"]);
    let leader = cluster.leader();
    let mut connection = cluster.connect(leader);
    for database in 0..4 {
        assert!(connection.run(&format!("SELECT {database}")).is_ok());
        assert!(connection.run(&format!("SET database {database}")).is_ok());
        connection.run("SADD members a b c d e f g");
        connection.run("SPOP members 2");
    }
    assert!(connection.run("MOVE members 5").text() == "1");
    assert!(connection.run("SWAPDB 0 1").is_ok());
    assert!(connection.run("COPY database copied DB 6").text() == "1");
    cluster.wait_converged();
    cluster.kill(leader);
    // A function is data: the next leader has it.
    must(&mut client, &["FCALL", "stamp", "1", "stamped"]);
    assert_eq!(client.run("GET database").text(), "1", "SWAPDB is lost");
    cluster.restart(leader);
    cluster.wait_converged();
    for node in 0..3 {
        let info = cluster::parse_info(&cluster.connect(node).run("INFO memory").text());
        assert_eq!(info["number_of_functions"], "1", "node {node} lacks the function");
    }
    assert!(client.run("FLUSHALL").is_ok());
    cluster.wait_converged();
    assert_eq!(cluster.local(0, "DBSIZE").text(), "0");
}

/// Whether the server has a command: those of newer servers are tested where there are any.
fn knows(client: &mut Client, command: &str) -> bool {
    match client.run(&format!("COMMAND INFO {command}")).array().first() {
        Some(Value::Nil) | None => false,
        Some(_) => true,
    }
}

#[test]
fn fields_of_hashes_expire_for_all_nodes_at_once() {
    let _serial = serial(seconds(90));
    let mut cluster = Cluster::start(3);
    let mut client = cluster.client();
    require!(knows(&mut client, "HPEXPIRE"), "fields that expire");
    // Rounds on keys that nobody reads: the server's own cycle must expire the fields, on the leader alone.
    for number in 0..50 {
        let key = format!("hash:{number}");
        must(&mut client, &["HSET", &key, "stays", "1", "goes", "2", "goes-too", "3"]);
        must(&mut client, &["HPEXPIRE", &key, "150", "FIELDS", "2", "goes", "goes-too"]);
    }
    wait_for("active expiry of fields on every node", seconds(20), || {
        (0..3).all(|node| (0..50).all(|n| cluster.local(node, &format!("HLEN hash:{n}")).integer() == 1))
    });
    // And the time runs out while nobody leads.
    must(&mut client, &["HSET", "late", "stays", "1", "goes", "2"]);
    must(&mut client, &["HPEXPIRE", "late", "400", "FIELDS", "1", "goes"]);
    let leader = cluster.leader();
    cluster.kill(leader);
    std::thread::sleep(millis(450));
    assert_eq!(client.repeat(&["HGET", "late", "goes"]), Value::Nil, "an expired field was read");
    cluster.restart(leader);
    // One that is to stay after all, though the time that it had is over when the log is read again.
    wait_for("a field that is made to stay before its time is over", seconds(20), || {
        must(&mut client, &["HSET", "kept", "field", "1"]);
        must(&mut client, &["HPEXPIRE", "kept", "300", "FIELDS", "1", "field"]);
        must(&mut client, &["HPERSIST", "kept", "FIELDS", "1", "field"]).text() == "1"
    });
    std::thread::sleep(millis(350));
    assert_rebuilt(&mut cluster);
    assert_eq!(client.repeat(&["HGET", "kept", "field"]).text(), "1");
}

#[test]
fn vector_sets_hold_the_same_elements_everywhere() {
    let _serial = serial(seconds(90));
    let cluster = Cluster::start(3);
    let mut client = cluster.client();
    require!(knows(&mut client, "VADD"), "vector sets");
    for number in 0..100 {
        let (x, name) = (number.to_string(), format!("element-{number}"));
        let added = must(&mut client, &["VADD", "vectors", "VALUES", "2", &x, "1", &name, "CAS"]);
        assert_eq!(added.integer(), 1, "{name}");
    }
    must(&mut client, &["VREM", "vectors", "element-7"]);
    let changed = must(&mut client, &["VADD", "vectors", "VALUES", "2", "0", "1", "element-9"]);
    assert_eq!(changed.integer(), 0, "it was there");
    let similar = must(&mut client, &["VSIM", "vectors", "ELE", "element-3", "COUNT", "1"]);
    assert_eq!(similar.array()[0].text(), "element-3");
    wait_for("every node to hold the elements", seconds(10), || {
        (0..3).all(|node| cluster.local(node, "VCARD vectors").integer() == 99)
    });
    let vector = client.run("VEMB vectors element-9").text();
    assert!(vector.starts_with("0 "), "{vector}");
    wait_for("every node to hold what was changed", seconds(10), || {
        (0..3).all(|node| cluster.local(node, "VEMB vectors element-9").text() == vector)
    });
}

/// A server that finds an expired key where another is to go may send the command to the wrong database.
#[test]
fn what_goes_onto_an_expired_key_goes_to_its_database_everywhere() {
    let _serial = serial(seconds(60));
    let mut cluster = Cluster::start_calm(3);
    let leader = cluster.leader();
    let mut connection = cluster.connect(leader);
    let mut run_onto_expired = |key: &str, command: &[&str]| {
        for line in ["SELECT 1", &format!("SET {key} old PX 5"), "SELECT 0", &format!("SET {key} new")] {
            assert!(connection.run(line).is_ok(), "{line}");
        }
        std::thread::sleep(millis(6));
        assert_eq!(connection.call(command).expect("a reply"), Value::Integer(1), "{command:?}");
    };
    for round in 0..20 {
        let key = format!("key:{round}");
        run_onto_expired(&key, &["MOVE", &key, "1"]);
        run_onto_expired(&key, &["COPY", &key, &key, "DB", "1"]);
    }
    cluster.wait_converged();
    for round in 0..20 {
        let key = format!("script:{round}");
        let script = "return redis.call('MOVE', KEYS[1], 1)";
        run_onto_expired(&key, &["EVAL", script, "1", &key]);
    }
    assert!(cluster.client().run("SET last 1").is_ok());
    wait_for("all nodes to have it", seconds(20), || {
        (0..3).all(|node| cluster.local(node, "GET last").text() == "1")
    });
    cluster.wait_converged();
}

/// The server replicates `HINCRBYFLOAT` as an `HSET`, which takes the time to live away.
#[test]
fn a_field_that_is_increased_keeps_its_time_to_live() {
    let _serial = serial(seconds(60));
    let mut cluster = Cluster::start(1);
    let mut client = cluster.client();
    require!(knows(&mut client, "HPEXPIRE"), "fields that expire");
    client.run("HSET hash field 1 other 1");
    client.run("HEXPIRE hash 1000 FIELDS 1 field");
    for field in ["field", "other"] {
        assert_eq!(client.run(&format!("HINCRBYFLOAT hash {field} 1.5")).text(), "2.5");
    }
    let times = client.run("HPEXPIRETIME hash FIELDS 2 field other").text();
    cluster.kill(0);
    cluster.restart(0);
    assert_eq!(client.run("HPEXPIRETIME hash FIELDS 2 field other").text(), times);
    assert_eq!(client.run("HMGET hash field other").text(), "2.5 2.5");
}

/// Such a command runs inside the module, where the server does not know that a script has begun to write.
#[test]
fn a_script_that_has_begun_to_write_may_store_a_sort_while_memory_is_full() {
    let _serial = serial(seconds(60));
    let cluster = Cluster::start(1);
    let mut connection = cluster.connect(0);
    connection.run("RPUSH list 2 1");
    connection.run("SET other 1");
    assert!(connection.run("CONFIG SET maxmemory 1").is_ok());
    let sort = "return(redis.call('SORT','list','STORE','sorted'))";
    for refused in ["SORT list STORE sorted", &format!("EVAL {sort} 0")] {
        assert!(connection.run(refused).text().contains("OOM"), "{refused}");
    }
    assert_eq!(connection.run("EVAL return(redis.call('ZREMRANGEBYLEX','z','-','+')) 0"), Value::Integer(0));
    assert_eq!(connection.run(&format!("EVAL redis.call('DEL','other'){sort} 0")), Value::Integer(2));
}

/// The sets are skip lists of 500 members in lexical order, but for those that `moved` gives another score.
#[test]
fn a_removal_by_lex_is_the_same_everywhere_and_reads_few_members() {
    let _serial = serial(seconds(120));
    let mut cluster = Cluster::start_calm(2);
    let leader = cluster.leader();
    let (mut client, mut monitor) = (cluster.connect(leader), cluster.connect(leader));
    let fill = "for i = 100, 599 do redis.call('ZADD', KEYS[1], ARGV[1] * i, i) end";
    let sets = [("high", "1 zzz"), ("low", "-1 000"), ("last", "1 105"), ("first", "-1 590")];
    for (key, moved) in sets {
        client.call(&["EVAL", fill, "1", key, "0"]).expect("a reply");
        client.run(&format!("ZADD {key} {moved}"));
    }
    client.call(&["EVAL", fill, "1", "reversed", "-1"]).expect("a reply");
    assert!(monitor.run("MONITOR").is_ok());
    for (key, _) in sets {
        // A member with another score may lead the search astray, depending on its level in the skip list.
        for (range, count) in
            [("[300 [300", 1), ("(310 [320", 10), ("[300 [300", 0), ("- (103", 3), ("+ -", 0)]
        {
            let removed = client.run(&format!("ZREMRANGEBYLEX {key} {range}")).integer();
            assert!(removed == count || key != "high", "{range}: {removed}");
        }
    }
    assert!(client.run("ZREMRANGEBYLEX low 300 [300").is_error("ERR min or max"));
    client.run("ECHO end");
    let lines = std::iter::repeat_with(|| monitor.receive().expect("a line").text());
    let lines = Vec::from_iter(lines.take_while(|line| !line.ends_with("\"end\"")));
    assert!(lines.iter().any(|line| line.contains("\"ZRANGE\"")), "MONITOR hides the module's reads");
    assert_eq!(lines.iter().find(|line| line.ends_with("\"0\" \"-1\"")), None);
    for call in ["high (595 +", "low - +", "reversed [300 [400", "reversed [200 +", "reversed [599 +"] {
        assert!(client.run(&format!("ZREMRANGEBYLEX {call}")).integer() >= 0);
    }
    cluster.wait_converged();
    let follower = cluster.follower();
    let stats = cluster.connect(follower).run("INFO commandstats").text();
    assert!(!stats.contains("cmdstat_del:"), "a whole set was logged: {stats}");
}

#[test]
fn a_condition_of_set_reads_no_value_of_another_length() {
    let _serial = serial(seconds(60));
    let cluster = Cluster::start(1);
    let mut client = cluster.connect(0);
    client.run("SET text longer");
    let reply = client.run("SET text new IFEQ old");
    require!(!reply.is_error("ERR syntax"), "SET with IFEQ");
    assert_eq!(reply, Value::Nil);
    assert!(!client.run("INFO commandstats").text().contains("cmdstat_get:"));
    assert!(client.run("SET text 12 IFEQ longer").is_ok() && client.run("SET text new IFEQ 12").is_ok());
    assert_eq!(client.run("SET text newer IFEQ old"), Value::Nil);
}

/// By the command that tells whether the server has them: what came with servers that are newer than Redis 7.0.
const NEWER: &[(&str, &[&str])] = &[
    ("HSETEX", &["HSETEX hash EX 1000 FIELDS 2 a 1 b 2", "HSETEX hash PX 20 FIELDS 1 soon 1"]),
    ("HGETEX", &["HGETEX hash EX 2000 FIELDS 1 a", "HGETEX hash PERSIST FIELDS 1 b"]),
    ("HGETDEL", &["HSET taken a 1 b 2", "HGETDEL taken FIELDS 2 a missing"]),
    ("DELIFEQ", &["SET text old", "SET text new IFEQ old", "SET text newer IFEQ old", "DELIFEQ text old"]),
    (
        "DELEX",
        &["SET text old", "SET text new IFEQ old", "DELEX text IFEQ old", "SET one 1", "DELEX one IFEQ 1"],
    ),
    ("MSETEX", &["MSETEX 2 {m}1 1 {m}2 2 EX 1000", "MSETEX 1 {m}1 3 XX KEEPTTL", "MSETEX 1 {m}3 1 PX 20"]),
    ("INCREX", &["INCREX count BYINT 5 UBOUND 7 EX 1000", "INCREX count BYINT 5 SATURATE UBOUND 7"]),
    ("ARSET", &["ARSET array 5 a b c", "ARINSERT array d e", "ARDEL array 6", "ARRING ring 3 a b c d e"]),
    ("XDELEX", &["XADD stream 1-1 f v", "XADD stream 1-2 f v", "XGROUP CREATE stream g 0"]),
    ("XDELEX", &["XREADGROUP GROUP g c COUNT 1 STREAMS stream >", "XACKDEL stream g DELREF IDS 1 1-1"]),
    ("XNACK", &["XREADGROUP GROUP g c STREAMS stream >", "XNACK stream g FAIL IDS 1 1-2"]),
];

#[test]
fn commands_of_newer_servers_have_the_same_effect_everywhere() {
    let _serial = serial(seconds(60));
    let mut cluster = Cluster::start_calm(3);
    let mut client = cluster.client();
    let known: Vec<_> = NEWER.iter().filter(|(name, _)| knows(&mut client, name)).collect();
    for (name, lines) in known {
        for line in *lines {
            must(&mut client, &line.split(' ').collect::<Vec<_>>());
        }
        eprintln!("{name}: {}", cluster.wait_converged());
    }
    std::thread::sleep(millis(30));
    must(&mut client, &["HLEN", "hash"]);
    must(&mut client, &["EXISTS", "{m}3"]);
    assert_rebuilt(&mut cluster);
}

/// A message that is sent again after a failover has its id already.
#[test]
fn a_message_with_a_name_of_its_own_is_added_once() {
    let _serial = serial(seconds(60));
    let mut cluster = Cluster::start(3);
    let mut client = cluster.client();
    require!(knows(&mut client, "XIDMPRECORD"), "XADD IDMP");
    let add = ["XADD", "stream", "IDMP", "producer", "message", "*", "field", "value"];
    let id = must(&mut client, &add).text();
    for _ in 0..2 {
        let leader = cluster.leader();
        cluster.kill(leader);
        assert_eq!(must(&mut client, &add).text(), id, "the next leader took it for a new one");
        cluster.restart(leader);
        cluster.wait_converged();
    }
    assert_eq!(client.run("XLEN stream").integer(), 1);
}
