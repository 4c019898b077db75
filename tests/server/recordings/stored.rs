//! Records the directories that a release leaves in the middle of a slot move, and tests that the current module can
//! use them.

use super::nodes::{GATEWAY, LOGS, Nodes, SOURCE, TARGET, WITNESS, copy, files};
use super::proxy::address;
use super::{RELEASES, Release, recordings};
use cluster::{PATIENCE, Value, parse_info, seconds, serial, wait_for};
use redisraft_model::records::receipts::Logged;
use redisraft_model::tap::{Heard, TapResponse, name_of};
use redisraft_resp::{Reply, parse_long_reply};
use redisraft_storage::log::Reader;
use std::path::{Path, PathBuf};

pub const CLUSTER_ID: &str = "aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa";
/// The slot that moves. Keys with the hash tag `{m}` belong to this slot.
pub const SLOT: u16 = 15627;
const LIBRARY: &str = "#!lua name=shop\nredis.register_function('price', function() return 7 end)";

/// Each row has a write, a read that checks the write, and the read's expected reply. Each write runs twice: before the
/// snapshot with `#` replaced by `snapshot`, and after the snapshot with `#` replaced by `log`.
const STAYING: [(&str, &str, &str); 6] = [
    ("RPUSH list:# a b", "LRANGE list:# 0 -1", "a b"),
    ("ZADD ranks:# 1.5 a", "ZSCORE ranks:# a", "1.5"),
    ("XADD stream:# 5-1 f v", "XRANGE stream:# - +", "5-1 f v"),
    ("RAFT.ONCE # 1 INCRBY count:# 5", "RAFT.ONCE # 1 INCRBY count:# 5", "5"),
    ("ACL SETUSER # on ># ~own:* +get", "AUTH # #", "OK"),
    ("ACL SETUSER peer +ping", "ACL DRYRUN # GET own:1", "OK"),
];
const MOVING: [(&str, &str, &str); 3] = [
    ("SET {m}text:# v PXAT 9999999999999", "PEXPIRETIME {m}text:#", "9999999999999"),
    ("HSET {m}hash:# f v", "HGETALL {m}hash:#", "f v"),
    ("RAFT.ONCE m# 1 INCRBY {m}count:# 5", "RAFT.ONCE m# 1 INCRBY {m}count:# 5", "5"),
];
const PARTS: [&str; 2] = ["snapshot", "log"];
/// The log marks evictions and expiries by these spellings of `DEL` and `UNLINK`. The recorder also uses each spelling as
/// the name of the deleted key.
const EVICTIONS: [&str; 2] = ["DeL", "UnLINK"];
const EXPIRIES: [&str; 2] = ["dEL", "uNLINK"];

/// Runs the deployment until the target has copied the keys and the source has fenced the slot. Then records the logs.
pub fn record(module: Option<PathBuf>, to: &Path) {
    let mut nodes = Nodes::new(module);
    for (node, id) in [(SOURCE, CLUSTER_ID), (TARGET, &"b".repeat(32))] {
        nodes.start(node, "share-config=yes");
        nodes.order(node, &format!("RAFT.CLUSTER INIT {id}"));
    }
    nodes.join(WITNESS, SOURCE, "share-config=yes witness=yes");
    let write = |nodes: &Nodes, part| {
        for (write, ..) in STAYING.iter().chain(&MOVING) {
            nodes.order(SOURCE, &write.replace('#', part));
        }
    };
    evict(&nodes);
    nodes.order(SOURCE, "ACL SETUSER deleted on >deleted");
    assert_eq!(nodes.server(SOURCE).connect().call(&["FUNCTION", "LOAD", LIBRARY]).unwrap().text(), "shop");
    nodes.order(SOURCE, "RAFT.GROUP INIT a");
    nodes.order(TARGET, &format!("RAFT.GROUP JOIN b {}", address(SOURCE)));
    nodes.until(TARGET, "ACL USERS", "deleted");
    nodes.order(SOURCE, "CONFIG SET maxmemory-samples 7 raft.follower-proxy yes");
    nodes.order(TARGET, "CONFIG SET raft.follower-proxy yes");
    write(&nodes, "snapshot");
    for node in [SOURCE, WITNESS, TARGET] {
        nodes.until(node, "RAFT.DEBUG COMPACT", "OK");
    }
    write(&nodes, "log");
    expire(&nodes);
    forward(&mut nodes);
    nodes.order(SOURCE, "ACL DELUSER deleted");
    nodes.order(SOURCE, "CONFIG SET raft.sentinel-name shop");
    (1..=20).for_each(|number| drop(nodes.order(SOURCE, &format!("SET key:{number} value:{number}"))));

    nodes.order(SOURCE, "SET restored before");
    let before = nodes.order(SOURCE, "RAFT.CHANGES").array()[0].integer() - 1;
    nodes.order(SOURCE, "SET restored after");
    nodes.order(SOURCE, &nodes.plan_restore(SOURCE, &format!("ENTRY {before} MATCH restored")));
    copy(&nodes.undo(SOURCE), &to.join("undo"), |_| {});

    nodes.proxy.hold(" FENCE ");
    nodes.order(SOURCE, &format!("RAFT.SLOTS MOVE {SLOT}-{SLOT} TO b"));
    nodes.proxy.wait_held();
    nodes.proxy.hold("RAFT.CHANGES");
    nodes.proxy.wait_held();
    nodes.order(SOURCE, "CONFIG SET raft.transfer-timeout 100");
    for (node, name) in LOGS.into_iter().rev() {
        nodes.shut_down(node);
        nodes.record_log(node, &to.join(name));
    }
}

/// Evicts every key that has a time to live, so this step must run before the other writes.
fn evict(nodes: &Nodes) {
    for (key, is_lazy) in EVICTIONS.into_iter().zip(["no", "yes"]) {
        nodes.order(SOURCE, &format!("SET {key} v EX 1000"));
        nodes.order(SOURCE, &format!("CONFIG SET lazyfree-lazy-eviction {is_lazy}"));
        nodes.order(SOURCE, "CONFIG SET maxmemory-policy volatile-random maxmemory 1b");
        nodes.until(SOURCE, &format!("TYPE {key}"), "none");
        nodes.order(SOURCE, "CONFIG SET maxmemory-policy noeviction maxmemory 0");
    }
}

fn expire(nodes: &Nodes) {
    for (key, is_lazy) in EXPIRIES.into_iter().zip(["no", "yes"]) {
        nodes.order(SOURCE, &format!("CONFIG SET lazyfree-lazy-expire {is_lazy}"));
        nodes.order(SOURCE, &format!("SET {key} v PX 1"));
        nodes.until(SOURCE, &format!("TYPE {key}"), "none");
    }
}

/// Cuts the connection of a forwarded write, so that the gateway sends the write again. The leader logs two receipts:
/// first that the connection is closed, and then the reply.
fn forward(nodes: &mut Nodes) {
    nodes.start_gateway(SOURCE);
    nodes.proxy.cut_at("INCRBY forwarded");
    assert_eq!(nodes.order(GATEWAY, "INCRBY forwarded 5").integer(), 5);
    nodes.kill(GATEWAY);
}

/// Reads all committed entries with `RAFT.TAP`, under the origin of the gateway that the first receipt in `log` names.
/// `interest` has the last three numbers of the question.
///
/// An answer may end before an entry that the node is still reading. Like a gateway, this function then asks again from
/// that entry.
pub fn tap_whole_log(nodes: &Nodes, log: &str, interest: &str) -> (Vec<Heard>, Vec<Logged>) {
    let (origin, _) = log.split_once("raft receipts ").and_then(|(_, rest)| rest.split_once('.')).unwrap();
    let origin = u64::from_str_radix(origin, 16).unwrap();
    let committed: u64 =
        parse_info(&nodes.order(SOURCE, "INFO raft").text())["raft_commit_index"].parse().unwrap();
    // Only one who has the secret may read the past.
    let secret = name_of(&Reader::open(&nodes.log(SOURCE)).unwrap().meta().secret);
    let (mut next, mut heard, mut logged) = (1, Vec::new(), Vec::new());
    wait_for("news of all committed entries", PATIENCE, || {
        let question = format!("RAFT.TAP {origin} {next} {secret} 0 2 0 60000000 1 {interest}");
        let Value::Bulk(answer) = nodes.order(SOURCE, &question) else { panic!("no bulk string") };
        let response = TapResponse::decode(&answer).unwrap();
        heard.extend(response.heard);
        logged.extend(response.logged);
        next = response.next;
        next > committed
    });
    (heard, logged)
}

/// The answers in a receipt's output. The recordings up to 0.6.0 have bare answers, none of which is a bulk string.
/// Later recordings have each answer inside a bulk string.
pub fn answers(mut output: &[u8]) -> String {
    let mut answers = Vec::new();
    while let Ok(Some((Reply::Bulk(answer), length))) = parse_long_reply(output) {
        answers.extend_from_slice(&answer);
        output = &output[length..];
    }
    String::from_utf8_lossy(&[&answers, output].concat()).into_owned()
}

/// Checks that `RAFT.TAP` reports the receipts, evictions and expiries in the recorded log, and that `RAFT.CHANGES`
/// shows neither the control records nor the mixed-case spellings that encode them.
fn assert_control_records(nodes: &Nodes, recording: &Path) {
    let log = std::fs::read(recording.join("raftlog/0000000001.log")).unwrap();
    let log = String::from_utf8_lossy(&log);
    let (heard, logged) = tap_whole_log(nodes, &log, "0 0 0");
    let receipts = logged.iter().filter(|it| !matches!(it, Logged::Term(_))).map(|it| match it {
        Logged::Receipt(it) => (it.is_last, it.begun, it.offset, answers(&it.output)),
        other => panic!("{other:?}"),
    });
    assert_eq!(Vec::from_iter(receipts), [(true, 0, 0, String::new()), (false, 1, 0, ":5\r\n".into())]);
    let deletions = heard.iter().map(|it| match it {
        Heard::ImplicitDeletion { database: 0, deletion, key } => (deletion.event(), &key[..]),
        other => panic!("{other:?}"),
    });
    let of =
        |event: &'static str, keys: [&'static str; 2]| keys.map(|key| (event.as_bytes(), key.as_bytes()));
    assert_eq!(Vec::from_iter(deletions), [of("evicted", EVICTIONS), of("expired", EXPIRIES)].concat());

    let changes = nodes.order(SOURCE, "RAFT.CHANGES 1 COUNT 1000").text();
    assert!(changes.contains("INCRBY forwarded 5") && !changes.contains("raft receipts"), "{changes}");
    for key in [EVICTIONS, EXPIRIES].concat() {
        assert!(log.contains(&format!("{key}\r\n${}\r\n{key}\r\n", key.len())), "{key}");
        assert!(changes.contains(&format!("{} {key}", key.to_uppercase())), "{key}: {changes}");
        assert_eq!(nodes.order(SOURCE, &format!("EXISTS {key}")).integer(), 0);
    }
    assert_eq!(nodes.order(SOURCE, "GET forwarded").text(), "5");
}

#[track_caller]
fn assert_reads(nodes: &Nodes, node: u8, table: &[(&str, &str, &str)]) {
    for (part, (_, read, reply)) in PARTS.iter().flat_map(|part| table.iter().map(move |row| (part, row))) {
        let read = read.replace('#', part);
        assert_eq!(nodes.order(node, &read).text(), *reply, "{read} at node {node}");
    }
}

#[track_caller]
fn assert_configuration(nodes: &Nodes, node: u8) {
    assert_eq!(nodes.until(node, "ACL USERS", "log").text(), "default log peer snapshot");
    assert_eq!(nodes.order(node, "CONFIG GET maxmemory-samples").text(), "maxmemory-samples 7");
    assert_eq!(nodes.order(node, "CONFIG GET raft.sentinel-name").text(), "raft.sentinel-name shop");
}

/// The arguments of `RAFT.RESTORE` that undo the recorded restore.
pub fn undo(recording: &Path) -> String {
    format!("UNDO {}", files(&recording.join("undo"))[0].file_stem().unwrap().display())
}

#[test]
fn recorded_groups_have_their_data_and_finish_their_move() {
    let _serial = serial(seconds(120) * RELEASES.len() as u32);
    for (recording, release) in recordings() {
        let mut nodes = Nodes::recorded(&recording);
        assert_reads(&nodes, SOURCE, &STAYING);
        assert_eq!(nodes.order(SOURCE, "FCALL price 0").integer(), 7);
        assert_eq!(nodes.order(SOURCE, "GET restored").text(), "before");
        [SOURCE, WITNESS].into_iter().for_each(|node| assert_configuration(&nodes, node));
        if release >= Release::V0_4 {
            assert_control_records(&nodes, &recording);
        }

        // The target may already own the slot, so the source keeps the slot fenced while the target is down.
        nodes.order(SOURCE, "CONFIG SET raft.leader-wait-ms 10");
        for line in ["GET {m}text:log", "FLUSHALL"] {
            let reply = nodes.server(SOURCE).connect().run(line);
            assert!(reply.is_error("TRYAGAIN"), "{line}: {reply}");
        }

        nodes.start(TARGET, "");
        nodes.until(SOURCE, "GET {m}text:log", &format!("MOVED {SLOT} {}", address(TARGET)));
        assert_reads(&nodes, TARGET, &MOVING);
        assert_eq!(nodes.order(TARGET, "ACL USERS").text(), "default log peer snapshot");
        let left_out = format!("slots NOT restored, because they have left this group since: {SLOT}");
        nodes.until(SOURCE, &format!("RAFT.RESTORE {}", undo(&recording)), &left_out);
    }
}

#[test]
fn recorded_move_is_cancelled_and_recorded_restore_is_undone() {
    let _serial = serial(seconds(120) * RELEASES.len() as u32);
    for (recording, _) in recordings() {
        let mut nodes = Nodes::recorded(&recording);
        nodes.proxy.hold(" SCAN ");
        nodes.start(TARGET, "");
        let moves = nodes.order(SOURCE, "RAFT.SLOTS MOVES").text();
        nodes.order(TARGET, &format!("RAFT.SLOTS CANCEL {}", moves.split(' ').nth(1).unwrap()));
        nodes.proxy.release();
        assert_reads(&nodes, SOURCE, &MOVING);

        // Once the undo files are deleted, the node finds the restore by its receipt in the log.
        let undo = undo(&recording);
        nodes.until(SOURCE, &format!("RAFT.RESTORE {undo}"), ".aof");
        std::fs::remove_dir_all(nodes.undo(SOURCE)).unwrap();
        nodes.order(SOURCE, &nodes.plan_restore(SOURCE, &undo));
        assert_eq!(nodes.order(SOURCE, "GET restored").text(), "after");

        // The witness's directory has everything that is needed to restart the witness as a node with a dataset.
        nodes.start(WITNESS, "witness=no");
        // The digests may differ for a moment: the slot map is stored in a key, and changes when the former witness is
        // added to the map.
        let digest = |node| nodes.order(node, "DEBUG DIGEST").text();
        nodes.until(WITNESS, "INFO raft", "raft_state:up");
        wait_for("equal datasets", PATIENCE, || digest(WITNESS) == digest(SOURCE));
    }
}
