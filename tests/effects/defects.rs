//! Calls that some server replicates or dumps wrongly, and the search for more of them.

use std::net::TcpStream;

use cluster::{Cluster, Connection, Options, Server, Setup, Value, number_of, seconds, serial, wait_for};
use redisraft_search::dataset::commands_of;
use redisraft_search::trial::Form;
use redisraft_search::{Servers, search};

use super::{call_in, send_all};

/// A set-up, a call, a read, and the reply of that read on each node. A call that a plain server refuses must be refused.
type Case = [&'static str; 4];

const PENDING: &str = "XADD k 1-0 f v;XGROUP CREATE k g 0;XREADGROUP GROUP g c STREAMS k >;XDEL k 1-0";
const LAST_DELETED: &str = "XADD k 1000 f v;XADD k 3000 f v;XDEL k 3000";
/// The entries 1 and 2 share a block with a deleted one, and the entry 5 is in the next block.
const TWO_BLOCKS: &str = "XADD k 1 f v;XADD k 2 f v;XADD k 4 f v;XADD k 5 f v;XDEL k 4";
const EXPIRING: &str = "HSET fields n 1;HPEXPIREAT fields 9000000000000 FIELDS 1 n";
const SCORES: &str = "ZADD k 5 m;ZADD filter inf m 1 n";
/// A dump of an unknown type, without a checksum.
const UNLOADABLE: &[u8] = b"\xc8\x09\0\0\0\0\0\0\0\0\0";

const CASES: [Case; 22] = [
    ["", "BITFIELD k OVERFLOW FAIL INCRBY u8 #5 -1", "STRLEN k", "6"],
    ["SET k a", "BITFIELD k OVERFLOW FAIL INCRBY u8 #5 -1", "STRLEN k", "6"],
    ["", "BITFIELD k OVERFLOW FAIL INCRBY u8 0 -1 SET u8 #1 65", "GETRANGE k 1 -1", "A"],
    ["SET k GET", "SET k POST IFEQ GET GET", "GET k", "POST"],
    ["SET k GET", "SET k POST GET IFEQ PUT", "GET k", "GET"],
    ["", "SET k POST IFNE GET GET", "GET k", "POST"],
    [
        "SET k 10 PXAT 9000000000000",
        "SET k 11 IFDEQ D0698444ED39C832 KEEPTTL",
        "PEXPIRETIME k",
        "9000000000000",
    ],
    ["", "MSETEX 1 k v EX 100 EX 200", "GET k", "v"],
    ["", "HSETEX k EXAT 8000000000 EXAT 9000000000 FIELDS 1 f v", "HEXPIRETIME k FIELDS 1 f", "9000000000"],
    ["", "HSETEX XX EX 100 FIELDS 1 f v", "HGET XX f", "v"],
    [EXPIRING, "HINCRBY fields n 1", "HGET fields n", "2"],
    [EXPIRING, "HINCRBYFLOAT fields n 1.5", "HPEXPIRETIME fields FIELDS 1 n", "9000000000000"],
    ["", "RESTORE k 9223372036854775807 {dump}", "GET k", "dumped"],
    [PENDING, "XDELEX k DELREF IDS 1 1-0", "XPENDING k g - + 9", ""],
    [LAST_DELETED, "XTRIM k MINID 2000", "XLEN k", "0"],
    [LAST_DELETED, "XTRIM k MINID ~ 2000 DELREF", "XLEN k", "0"],
    [TWO_BLOCKS, "XTRIM k MINID 3", "XRANGE k - +", "5-0 f v"],
    [TWO_BLOCKS, "XTRIM k MINID 3 ACKED", "XRANGE k - +", "5-0 f v"],
    [TWO_BLOCKS, "XADD k MINID 3 6 f v", "XRANGE k - +", "5-0 f v 6-0 f v"],
    ["XADD k 1 f v;XADD k 3 f v;XADD k 4 f v;XDEL k 3 4", "XADD k MINID 2 5 f v", "XRANGE k - +", "5-0 f v"],
    [SCORES, "ZINTERSTORE k 2 k filter WEIGHTS 1 0", "ZRANGE k 0 -1", "m"],
    [SCORES, "ZUNIONSTORE k 2 k filter WEIGHTS 1 0", "ZRANGE k 0 -1", "n m"],
];

/// Two nodes. The follower forwards the commands of its clients.
fn start_pair() -> Cluster {
    let module_arguments = ["log-fsync=no", "follower-proxy=yes"].map(str::to_owned).into();
    let mut cluster = Cluster::start_with(&Options { size: 2, module_arguments, ..Options::default() });
    cluster.calm();
    cluster
}

/// Runs a command on the node's own dataset.
fn locally(node: &mut Connection, command: &str) -> Value {
    node.run(&format!("RAFT.DEBUG EXEC {command}"))
}

/// Waits until the follower has executed all that the leader has answered. `barrier` is a new value.
fn catch_up([leader, follower]: &mut [Connection; 2], barrier: &str) {
    // With the second one the follower hears that the first is committed.
    for _ in 0..2 {
        assert!(leader.call(&["SET", "barrier", barrier]).expect("a reply").is_ok(), "{barrier}");
    }
    wait_for(barrier, seconds(20), || locally(follower, "GET barrier").text() == barrier);
}

#[test]
fn calls_that_a_server_replicates_or_dumps_wrongly_work_on_all_nodes() {
    let _serial = serial(seconds(120));
    let (mut cluster, plain) = (start_pair(), Server::start(Setup::plain()));
    let [leader, follower] = [cluster.leader(), cluster.follower()];
    let (mut nodes, mut plain) = ([leader, follower].map(|node| cluster.connect(node)), plain.connect());
    for node in &mut nodes {
        assert!(node.run("CONFIG SET stream-node-max-entries 3").is_ok());
    }
    plain.run("SET sample dumped");
    let Value::Bulk(dump) = plain.run("DUMP sample") else { panic!("a dump") };
    let mut clients = [leader, follower].map(|node| cluster.connect(node));
    for [setup, line, read, expected] in CASES {
        let mut call = commands_of(line).remove(0);
        call.iter_mut().filter(|word| *word == b"{dump}").for_each(|word| word.clone_from(&dump));
        send_all(&mut plain, &format!("FLUSHDB;{setup}"));
        if plain.run(read).is_error("ERR unknown command") {
            continue;
        }
        // That `RESTORE` would crash some plain servers, so they get a dump that none loads. Newer ones refuse the time.
        let theirs = match call.contains(&dump) {
            true => match plain.call(&[&call[0][..], &call[1], &call[2], UNLOADABLE]).expect("a reply") {
                refusal if refusal.is_error("ERR invalid expire time") => refusal,
                _ => plain.run("SET k v"),
            },
            false => plain.call(&call).expect("a reply"),
        };
        for (client, form) in [
            (0, Form::Alone),
            (0, Form::Transaction),
            (0, Form::Script),
            (1, Form::Alone),
            (1, Form::Transaction),
        ] {
            let about = format!("{line}, as {form:?} of client {client}");
            send_all(&mut nodes[0], &format!("FLUSHALL;{setup}"));
            let ours = call_in(form, &mut clients[client], &call);
            if theirs.is_error("") {
                assert!(ours.is_error(""), "{about}: {ours}");
                break;
            }
            assert_eq!(ours, theirs, "{about}");
            catch_up(&mut nodes, &about);
            for node in &mut nodes {
                assert_eq!(locally(node, read).text(), expected, "{about}");
                if let Value::Bulk(dump) = locally(node, "DUMP k") {
                    let loaded =
                        plain.call(&[&b"RESTORE"[..], b"k", b"0", &dump, b"REPLACE"]).expect("a reply");
                    assert!(loaded.is_ok(), "{about}: {loaded}");
                }
            }
        }
    }
    let executed = nodes[1].run("INFO commandstats").text();
    for name in ["zinterstore", "zunionstore"] {
        assert!(
            !executed.contains(name),
            "the log has a {name}, from which a newer server computes other scores"
        );
    }
    let failed = cluster.info(follower).get("raft_failed_commands").cloned();
    assert!(failed.is_none_or(|count| count == "0"), "a command has failed on the follower");
}

/// Without the module, Redis 8.8 loses about one of a hundred of these keys. A server without `IFEQ` refuses each `SET`.
#[test]
fn compare_and_set_keeps_other_keys_while_the_table_of_keys_shrinks() {
    let _serial = serial(seconds(120));
    let mut cluster = start_pair();
    let mut nodes = [cluster.leader(), cluster.follower()].map(|node| cluster.connect(node));
    let names = |prefix: &str, count, suffix: &str| {
        (0..count).map(|at| format!(" {prefix}:{at}{suffix}")).collect::<String>()
    };
    let value = if nodes[0].run("SET k 1 IFEQ 0").is_error("ERR syntax") { "0" } else { "1" };
    for round in 0..40 {
        let kept = format!("kept{round}");
        let sets: String = (0..30).map(|at| format!(";SET {kept}:{at} 1 IFEQ 0")).collect();
        let pairs = names(&kept, 30, " 0") + &names("passing", 200, " 0");
        send_all(&mut nodes[0], &format!("FLUSHALL;MSET{pairs};DEL{}{sets}", names("passing", 200, "")));
        catch_up(&mut nodes, &kept);
        for node in &mut nodes {
            assert_eq!(locally(node, &format!("MGET{}", names(&kept, 30, ""))).text(), [value; 30].join(" "));
        }
    }
}

/// A plain Valkey 9.0.3 sends half a reply to the `HPERSIST`, and then fails in every script. Redis 8.8 replies twice to the `SET`.
#[test]
fn calls_whose_reply_a_server_garbles_get_one_whole_error() {
    let _serial = serial(seconds(60));
    let cluster = Cluster::start_calm(1);
    let mut client = cluster.connect(0);
    assert!(client.run("SET k v").is_ok());
    for form in [Form::Script, Form::Alone] {
        for call in commands_of("HPERSIST k FIELDS 1 a;HPERSIST k FIELDS 2 a b;SET k w GET IFDNE short") {
            assert!(call_in(form, &mut client, &call).is_error(""), "{form:?}");
            assert_eq!(call_in(form, &mut client, &commands_of("GET k")[0]).text(), "v", "{form:?}");
        }
    }
}

/// `scripts/release.sh commands` runs this with another `FIRST_SEED` and more `ROUNDS`, on each server.
#[test]
fn search_finds_no_call_that_is_replicated_or_dumped_wrongly() {
    let (seed, rounds) = (number_of("FIRST_SEED", 1), number_of("ROUNDS", 1));
    let _serial = serial(seconds(120 * rounds));
    let (mut cluster, plain) = (start_pair(), Server::start(Setup::plain()));
    let ports = [cluster.leader(), cluster.follower()].map(|node| cluster.port(node));
    let [plain_stream, leader, follower] = [plain.port(), ports[0], ports[1]].map(|port| {
        let stream = TcpStream::connect(("127.0.0.1", port)).expect("a connection");
        stream.set_read_timeout(Some(seconds(30))).expect("a timeout");
        stream
    });
    let report =
        search(Servers { plain: plain_stream, leader, follower }, seed, rounds as usize).expect("a search");
    let findings: Vec<String> = report.findings.iter().map(ToString::to_string).collect();
    println!(
        "seed {seed}: {} commands, {} calls, {} accepted",
        report.commands, report.calls, report.accepted
    );
    assert!(findings.is_empty(), "{} findings:\n{}", findings.len(), findings.join("\n\n"));
    assert!(report.commands > 90 && report.accepted * 2 > report.calls, "the search has tried too little");
}
