//! The periodic comparison reads the datasets in slices, unnoticed, and names the key that differs.

use super::stray_module;
use cluster::{CALM, PATIENCE, fetched_server, parse_info, require, seconds, serial, wait_for};
use cluster::{Cluster, Connection, Options, Value};

/// Short and long values of each type. Long ones have several parts.
const FILL: &str = "for _, kind in ipairs({{'short', 5}, {'long', 700}}) do local name = kind[1] for i = 1, kind[2] do \
    redis.call('APPEND', name .. ':string', string.rep('s', 200)) redis.call('RPUSH', name .. ':list', i) \
    redis.call('SADD', name .. ':set', 'm' .. i) redis.call('SADD', name .. ':numbers', i) \
    redis.call('HSET', name .. ':hash', i, i % 2 == 0 and i or string.rep('v', i % 300)) \
    redis.call('ZADD', name .. ':sorted', i / 7, i) redis.call('XADD', name .. ':stream', i .. '-1', 'field', i) end end \
    redis.call('SET', 'number', 12345) redis.call('SET', 'late', 'value', 'EX', 9999) \
    redis.call('ZADD', 'short:sorted', '-0', 'zero', 'inf', 'most') return 1";

fn options(directory: &tempfile::TempDir, size: usize) -> Options {
    let server_arguments = Some(format!("--loadmodule {}", stray_module(directory).display()));
    let module_arguments = CALM.iter().chain(&["digest-interval=1"]).map(|it| it.to_string()).collect();
    Options { size, server_arguments, module_arguments, ..Options::default() }
}

/// Returns whether the server has the command.
fn run_if_known(connection: &mut Connection, line: &str) -> bool {
    let reply = connection.run(line);
    assert!(!reply.is_error("") || reply.is_error("ERR unknown command"), "{line}: {reply}");
    !reply.is_error("")
}

/// Waits for a round that has begun after this call, and in which all nodes agree.
pub fn wait_for_agreement(cluster: &Cluster, leader: usize) {
    let info = cluster.info(leader);
    let rounds = info["raft_digest_rounds"].parse::<i64>().expect("a number");
    let enough = rounds + if info["raft_digest_round_percent"] == "-1" { 1 } else { 2 };
    wait_for("a round in which all agree", PATIENCE, || {
        cluster.number(leader, "raft_digest_rounds") >= enough
            && cluster.number(leader, "raft_digest_equal_nodes") == cluster.size() as i64
    });
}

/// Whether this node has reported a difference that ends with `text`. Only its log may name the key.
pub fn has_reported(cluster: &Cluster, node: usize, text: &str) -> bool {
    let field = cluster.field(node, "raft_digest_last_difference");
    assert!(!field.contains('"'), "INFO names a key: {field}");
    let after_key = text.rsplit('"').next().unwrap_or(text);
    field.ends_with(after_key) && cluster.server_at(node).log_text().contains(text)
}

fn wait_for_difference(cluster: &Cluster, leader: usize, node: usize, text: &str) {
    wait_for(text, PATIENCE, || has_reported(cluster, leader, text));
    let field = cluster.field(leader, "raft_digest_last_difference");
    assert!(field.starts_with(&format!("node {}: ", cluster.id(node))), "{field}");
}

/// The counters that a comparison must not move.
pub fn counters(cluster: &Cluster, node: usize) -> [String; 4] {
    let info = parse_info(&cluster.connect(node).run("INFO stats").text());
    ["keyspace_hits", "keyspace_misses", "expired_keys", "total_forks"].map(|name| info[name].clone())
}

/// Two nodes have no majority, so nothing is repaired between the differences.
#[test]
fn a_difference_in_any_kind_of_value_is_named_and_equal_values_are_read_unnoticed() {
    let _serial = serial(seconds(240));
    let directory = tempfile::tempdir().expect("a directory");
    let mut cluster = Cluster::start_with(&options(&directory, 2));
    require!(cluster.field(0, "raft_server_checked") == "yes", "slices");
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let encodings = "CONFIG SET hash-max-listpack-entries 0 zset-max-listpack-entries 0 set-max-intset-entries 0 \
        list-max-listpack-size 2 list-compress-depth 1 stream-node-max-entries 3";
    assert!(cluster.connect(follower).run(encodings).is_ok());
    let mut connection = cluster.connect(leader);
    assert!(
        connection.run("CONFIG SET maxmemory-policy allkeys-lfu lfu-log-factor 0 lfu-decay-time 0").is_ok()
    );
    assert!(connection.run("DEBUG SET-ACTIVE-EXPIRE 0").is_ok());
    assert_eq!(cluster.client().repeat(&["EVAL", FILL, "0"]).integer(), 1);
    let fields_expire = run_if_known(&mut connection, "HEXPIRE short:hash 9999 FIELDS 1 1");
    let has_vectors = run_if_known(&mut connection, "VADD vectors VALUES 2 1 2 element");
    let has_arrays = run_if_known(&mut connection, "ARSET array 3 value");
    for line in [
        "HSET fading a 1 b 2",
        "HPEXPIRE fading 20 FIELDS 1 a",
        "HPEXPIRE long:hash 20 FIELDS 2 8 9",
        "SET expired value PX 20",
        "SET last value PX 20",
    ] {
        run_if_known(&mut connection, line);
    }
    wait_for("the times to be over", PATIENCE, || connection.run("GET last") == Value::Nil);
    let last = cluster.last_index(leader);
    wait_for("the follower", PATIENCE, || cluster.number(follower, "raft_last_applied_index") >= last);

    let mut listener = cluster.connect(leader);
    let id = listener.run("CLIENT ID").integer();
    assert!(connection.run(&format!("CLIENT TRACKING ON REDIRECT {id} BCAST")).is_ok());
    assert!(connection.run("CONFIG SET notify-keyspace-events KEAmn").is_ok());
    listener.run("PSUBSCRIBE __key*");
    listener.run("SUBSCRIBE __redis__:invalidate");
    let uses = |connection: &mut Connection| {
        ["number", "long:hash"].map(|key| connection.run(&format!("OBJECT FREQ {key}")))
    };
    let state = |cluster: &Cluster| {
        (counters(cluster, leader), counters(cluster, follower), cluster.last_index(leader))
    };
    let before = (uses(&mut connection), state(&cluster));
    wait_for_agreement(&cluster, leader);
    let after = state(&cluster);
    assert_eq!((uses(&mut connection), after), before);
    assert_eq!(listener.run("PING").array()[0].text(), "pong", "it has heard nothing");
    assert_eq!(cluster.field(leader, "raft_digest_last_difference"), "");
    assert!(
        [leader, follower].iter().all(|node| cluster.number(*node, "raft_digest_slice_max_microseconds") > 0)
    );

    let changes = [
        (true, "SETRANGE long:string 139999 x"),
        (true, "INCR number"),
        (true, "PERSIST late"),
        (true, "LSET long:list 600 x"),
        (true, "SADD long:set x;SREM long:set m7"),
        (true, "SADD short:numbers 9;SREM short:numbers 1"),
        (true, "ZINCRBY long:sorted 0.000000001 5"),
        (true, "HSET long:hash 699 x"),
        (true, "XDEL long:stream 700-1;XADD long:stream 700-2 field 700"),
        (fields_expire, "HPERSIST short:hash FIELDS 1 1"),
        (has_vectors, "VADD vectors VALUES 2 2 1 another"),
        (has_arrays, "ARSET array 3 another"),
    ];
    for (_, lines) in changes.into_iter().filter(|(applies, _)| *applies) {
        for line in lines.split(';') {
            let reply = cluster.local(follower, &format!("stray.call {line}"));
            assert!(!reply.is_error(""), "{line}: {reply}");
        }
        let key = lines.split(' ').nth(1).expect("a key");
        let text = format!("key \"{key}\" of database 0 is changed");
        wait_for("the key's name", PATIENCE, || has_reported(&cluster, leader, &text));
        assert_eq!(connection.run(&format!("DEL {key}")).integer(), 1);
    }
    assert_eq!(cluster.field(follower, "raft_dataset_differs"), "no");
}

#[test]
fn writes_and_changes_of_leader_raise_no_alarm_and_a_wrong_node_is_repaired() {
    let _serial = serial(seconds(240));
    let directory = tempfile::tempdir().expect("a directory");
    let mut cluster = Cluster::start_with(&options(&directory, 3));
    require!(cluster.field(0, "raft_server_checked") == "yes", "slices");
    let mut client = cluster.client();
    assert_eq!(client.repeat(&["EVAL", FILL, "0"]).integer(), 1);
    let churn = "local n = tonumber(ARGV[1]) for i = 1, 20 do local key = n .. ':' .. i \
        redis.call('SET', key, i, 'PX', 5 * i) redis.call('LPUSH', 'long:list', key) redis.call('RPOP', 'long:list') \
        redis.call('SADD', 'long:set', key) redis.call('SPOP', 'long:set') redis.call('HSET', 'long:hash', i, key) \
        redis.pcall('HPEXPIRE', 'long:hash', i, 'FIELDS', 1, i) end \
        if n % 7 == 0 then redis.call('SWAPDB', 0, 1) end \
        if n % 11 == 0 then redis.call('SELECT', 2) redis.call('FLUSHDB') redis.call('SET', n, n) end return 1";
    let mut number = 0;
    for _ in 0..2 {
        let leader = cluster.leader();
        let rounds = cluster.number(leader, "raft_digest_rounds");
        wait_for("rounds under writes", PATIENCE, || {
            for _ in 0..3 {
                number += 1;
                assert_eq!(client.repeat(&["EVAL", churn, "0", &number.to_string()]).integer(), 1);
            }
            cluster.number(leader, "raft_digest_rounds") >= rounds + 2
        });
        cluster.transfer_from(leader);
    }
    (0..3).for_each(|node| assert_eq!(cluster.field(node, "raft_digest_last_difference"), ""));
    assert!((0..3).all(|node| counters(&cluster, node)[3] == "0"), "a node has forked");

    let (leader, follower) = (cluster.leader(), cluster.follower());
    assert_eq!(cluster.local(follower, "stray.set stray value").text(), "1");
    wait_for_difference(&cluster, follower, follower, "key \"stray\" of database 0 is extra");
    wait_for("the key to go", PATIENCE, || cluster.local(follower, "EXISTS stray").text() == "0");
    wait_for_agreement(&cluster, leader);

    assert!(client.repeat(&["SET", "kept", "value"]).is_ok());
    cluster.wait_converged();
    assert_eq!(cluster.local(leader, "stray.call DEL kept").text(), "1");
    wait_for_difference(&cluster, follower, follower, "key \"kept\" of database 0 is extra");
    wait_for("the key to go", PATIENCE, || cluster.local(follower, "EXISTS kept").text() == "0");
}

#[test]
fn an_unchecked_server_is_compared_by_forks_and_a_wrong_node_is_repaired() {
    let _serial = serial(seconds(120));
    let directory = tempfile::tempdir().expect("a directory");
    let server = Some(fetched_server("valkey-unchecked"));
    let mut cluster = Cluster::start_with(&Options { server, ..options(&directory, 3) });
    assert!(cluster.client().repeat(&["SET", "key", "value"]).is_ok());
    let (leader, follower) = (cluster.leader(), cluster.follower());
    wait_for("a comparison", PATIENCE, || cluster.number(leader, "raft_digest_equal_nodes") == 3);
    assert_eq!(cluster.number(leader, "raft_digest_rounds"), 0);
    assert_ne!(counters(&cluster, leader)[3], "0", "the leader has forked");

    assert_eq!(cluster.local(follower, "stray.set stray value").text(), "1");
    wait_for("the key to go", PATIENCE, || cluster.local(follower, "EXISTS stray").text() == "0");
    wait_for("the data", PATIENCE, || cluster.local(follower, "GET key").text() == "value");
}
