//! Records the directories of a deployment that `RAFT.GROUP FORM` has made, and tests that the current module can use
//! them.

use super::nodes::{GATEWAY, Nodes, SOURCE, TARGET, copy, files};
use super::proxy::address;
use super::stored::{CLUSTER_ID, SLOT, answers, tap_whole_log, undo};
use super::{RELEASES, Release, recordings};
use cluster::{Connection, encode, seconds, serial};
use redisraft_backup::{Catalog, Moment};
use redisraft_model::records::notifications::Classes;
use redisraft_model::records::receipts::Logged;
use redisraft_model::records::restore_point::RestorePoint;
use redisraft_model::tap::Heard;
use std::fs;
use std::path::{Path, PathBuf};

const ARGUMENTS: &str = "share-config=yes follower-proxy=yes";
/// A second member of group `a`, which is removed before the directories are recorded.
const FOLLOWER: u8 = 4;

pub fn record(module: Option<PathBuf>, to: &Path) {
    let mut nodes = Nodes::leader_with_gateway(module, ARGUMENTS);
    forward_batches(&nodes);
    log_notifications(&nodes);
    nodes.join(FOLLOWER, SOURCE, &format!("{ARGUMENTS} election-timeout=20000"));
    restore_with_keep_later(&nodes);
    form(&mut nodes);
    restore_without_moved_slot(&nodes);
    for node in [SOURCE, TARGET] {
        fs::create_dir(nodes.directory(node).join("backups")).unwrap();
        nodes.order(node, "CONFIG SET raft.backup-dir backups");
    }
    nodes.until(SOURCE, "RAFT.BACKUP ALL", "OK ");
    finish(&mut nodes, &to.join("formed"));
}

fn log_in_at_gateway(nodes: &Nodes) -> Connection {
    let mut client = nodes.server(GATEWAY).connect();
    assert!(client.run("AUTH peer secret").is_ok());
    client
}

/// Sends these commands in one write, and returns their replies.
fn pipeline<const COUNT: usize>(client: &mut Connection, lines: [&str; COUNT]) -> [String; COUNT] {
    client.send_raw(&lines.map(|line| encode(&Vec::from_iter(line.split(' ')))).concat()).unwrap();
    lines.map(|_| client.receive().unwrap().text())
}

/// Logs the receipts of shared batches: of writes, of a flush, and of a batch that the leader cuts short after a long
/// reply.
fn forward_batches(nodes: &Nodes) {
    let mut client = log_in_at_gateway(nodes);
    assert_eq!(pipeline(&mut client, ["INCRBY shared 5", "INCRBY shared 2"]), ["5", "7"]);
    assert!(client.run("FLUSHALL").is_ok());
    nodes.order(SOURCE, "SETRANGE long 100000 v");
    assert_eq!(pipeline(&mut client, ["GET long", "DEL long"])[1], "1");
}

/// The leader logs keyspace notifications while a gateway has a subscriber for them.
fn log_notifications(nodes: &Nodes) {
    let (mut subscriber, mut client) = (log_in_at_gateway(nodes), log_in_at_gateway(nodes));
    assert!(client.run("CONFIG SET notify-keyspace-events $E").is_ok());
    subscriber.run("SUBSCRIBE __keyevent@0__:set");
    subscriber.run("PING");
    nodes.order(SOURCE, "SET announced v");
    assert_eq!(subscriber.receive().unwrap().text(), "message __keyevent@0__:set announced");
    nodes.order(SOURCE, "ACL SETUSER newcomer on >newcomer ~* +get");
    // Use `ASYNC`, because Redis 8 answers a plain flush in a later turn of its event loop, which adds a receipt.
    assert!(client.run("FLUSHALL ASYNC").is_ok());
}

/// Runs a write at the leader. Returns a log index that includes this write, and no later write.
fn write_up_to(nodes: &Nodes, line: &str) -> i64 {
    nodes.order(SOURCE, line);
    nodes.order(SOURCE, "RAFT.CHANGES").array()[0].integer() - 1
}

/// The follower undoes a `SWAPDB` with `KEEP-LATER`. The swapped key is written again between the plan of the restore
/// and its confirmation.
fn restore_with_keep_later(nodes: &Nodes) {
    let [before, after] = ["SET kept before", "SWAPDB 0 2"].map(|line| write_up_to(nodes, line));
    let confirmation = nodes.plan_restore(FOLLOWER, &format!("ENTRY {before} UNTIL {after} KEEP-LATER"));
    nodes.order(SOURCE, "SET kept later");
    nodes.order(FOLLOWER, &confirmation);
}

/// The cluster becomes group `a`. A new node becomes group `b`, with the one slot that moves later.
fn form(nodes: &mut Nodes) {
    nodes.start(TARGET, ARGUMENTS);
    nodes.order(TARGET, &format!("RAFT.CLUSTER INIT {}", "b".repeat(32)));
    nodes.calm(TARGET);
    nodes.order(TARGET, "CONFIG SET notify-keyspace-events $E");
    let a = format!("a={} 0-{} {}-16383", address(SOURCE), SLOT - 1, SLOT + 1);
    nodes.until(TARGET, &format!("RAFT.GROUP FORM {a} b={} {SLOT}-{SLOT}", address(TARGET)), "b: 1 slots");
}

/// The follower restores to a moment at which its group did not yet own `SLOT`.
fn restore_without_moved_slot(nodes: &Nodes) {
    let before = write_up_to(nodes, "SET restored before");
    nodes.order(SOURCE, "SET restored after");
    nodes.order(TARGET, "SET {m}moved v");
    nodes.order(TARGET, &format!("RAFT.SLOTS MOVE {SLOT}-{SLOT} TO a"));
    [SOURCE, TARGET].into_iter().for_each(|node| drop(nodes.until(node, "RAFT.SLOTS MOVES", " done")));
    nodes.order(FOLLOWER, &nodes.plan_restore(FOLLOWER, &format!("ENTRY {before} MATCH *ored")));
}

/// Logs a flush, a restore that undoes the flush, a last restore point, and a write after that point. Then records the
/// directories.
fn finish(nodes: &mut Nodes, to: &Path) {
    nodes.kill(GATEWAY);
    nodes.until(SOURCE, &format!("RAFT.NODE REMOVE {FOLLOWER}"), "OK");
    nodes.kill(FOLLOWER);
    // Shorten the election timeout, because a node that starts from this snapshot may wait for that long.
    nodes.order(SOURCE, "CONFIG SET raft.election-timeout 1000");
    nodes.until(SOURCE, "RAFT.DEBUG COMPACT", "OK");

    let mut client = nodes.server(SOURCE).connect();
    for line in ["AUTH peer secret", "FLUSHDB", "SET kept last"] {
        assert!(client.run(line).is_ok(), "{line}");
    }
    nodes.order(SOURCE, &nodes.plan_restore(SOURCE, "BEFORE-FLUSH KEEP-LATER"));
    copy(&nodes.undo(SOURCE), &to.join("undo"), |_| {});

    let point = nodes.until(SOURCE, "RAFT.BACKUP ALL", "OK ").text();
    fs::write(to.join("point"), format!("{}\n", &point["OK ".len()..])).unwrap();
    super::backups::write_and_wait_saved(nodes, "after-point");
    for node in [SOURCE, TARGET] {
        nodes.shut_down(node);
        copy(&nodes.directory(node).join("backups"), &to.join("backups"), |_| {});
    }
    nodes.record_log(SOURCE, &to.join("raftlog"));
}

fn deployments() -> impl Iterator<Item = (PathBuf, Release)> {
    recordings()
        .filter(|(_, release)| *release >= Release::V0_5)
        .map(|(recording, release)| (recording.join("formed"), release))
}

/// Checks that `RAFT.TAP` finds the replies to shared batches, and the keyspace notifications, in the recorded log.
fn assert_control_records(nodes: &Nodes, log: &str) {
    // The extra arguments ask for the keyspace events of the class `$`.
    let (heard, logged) = tap_whole_log(nodes, log, "0 9 0");
    let receipts = logged.iter().filter(|it| !matches!(it, Logged::Term(_))).map(|it| match it {
        Logged::Receipt(it) => answers(&it.output),
        other => panic!("{other:?}"),
    });
    // The receipts are joined, because a batch has a receipt for each turn of the event loop in which the leader has
    // read a part of the batch.
    assert_eq!(String::from_iter(receipts), ":5\r\n:7\r\n+OK\r\n:1\r\n+OK\r\n");
    let class = Classes(8);
    let event = Heard::Notification { class, database: 0, event: b"set".into(), key: b"announced".into() };
    assert!(heard.contains(&Heard::Classes(class)) && heard.contains(&event), "{heard:?}");
    let changes = nodes.order(SOURCE, "RAFT.CHANGES 1 COUNT 1000").text();
    assert!(changes.contains("SET announced v") && !changes.contains("raft receipts"), "{changes}");
}

#[test]
fn recorded_control_records_of_0_5_are_understood_and_its_restores_are_undone() {
    let _serial = serial(seconds(120) * RELEASES.len() as u32);
    for (formed, release) in deployments() {
        let mut nodes = Nodes::new(None);
        nodes.place_log(SOURCE, &formed.join("raftlog"));
        nodes.start(SOURCE, "");
        copy(&formed.join("undo"), &nodes.undo(SOURCE), |_| {});
        nodes.calm(SOURCE);
        let log = fs::read(formed.join("raftlog/0000000001.log")).unwrap();
        let log = String::from_utf8_lossy(&log);
        assert_control_records(&nodes, &log);

        let plan = nodes.until(SOURCE, "RAFT.RESTORE BEFORE-FLUSH", "RAFT.RESTORE CONFIRM").text();
        assert!(plan.contains(r#"sent by: user "peer" at 127.0.0.1:"#), "{plan}");

        let values =
            || ["kept", "restored", "{m}moved"].map(|key| nodes.order(SOURCE, &format!("GET {key}")).text());
        assert_eq!(values(), ["last", "before", "v"]);
        nodes.order(SOURCE, "SET restored today");
        if release >= Release::V0_6 {
            // Since 0.5.1, the id of a restore shows that it had `KEEP-LATER`.
            nodes.until(SOURCE, &format!("RAFT.RESTORE {}", undo(&formed)), "add FORCE");
        }
        nodes.order(SOURCE, &nodes.plan_restore(SOURCE, &format!("{} KEEP-LATER", undo(&formed))));
        assert_eq!(values(), ["last", "today", "(nil)"]);

        // The earlier restore has left a slot out, and only that restore's receipt in the log says so.
        let (head, _) = log.split_once(&format!(" done-without={SLOT}")).expect("a receipt");
        let id = head.rsplit(' ').next().unwrap();
        nodes.order(SOURCE, "SET {m}stored today");
        nodes.order(SOURCE, &nodes.plan_restore(SOURCE, &format!("UNDO {id}")));
        assert_eq!(values(), ["last", "after", "(nil)"]);
        assert_eq!(nodes.order(SOURCE, "GET {m}stored").text(), "today");
    }
}

/// Checks that the note file of the restore point `name` agrees with the log entry for that point.
fn assert_noted_as_logged(backups: &Path, name: &str) {
    let catalog = Catalog::read(backups, CLUSTER_ID).unwrap();
    let folder = &catalog.folders[0];
    let (noted, _) = folder.point(name.parse().unwrap()).unwrap();
    let last = folder.last_entry().unwrap_or_else(|gap| panic!("{gap}"));
    let entries = catalog.at(Moment::Entry(last)).unwrap().entries;
    let logged = Vec::from_iter(entries.flat_map(|entry| RestorePoint::logged_in(&entry.unwrap().payload)));
    assert!(logged.contains(noted) && noted.parts.len() == files(backups).len(), "{noted:?}: {logged:?}");
}

#[test]
fn recorded_restore_point_becomes_a_new_deployment() {
    let _serial = serial(seconds(120) * RELEASES.len() as u32);
    for (formed, _) in deployments() {
        let point = fs::read_to_string(formed.join("point")).unwrap();
        assert_noted_as_logged(&formed.join("backups"), point.trim());
        let (mut nodes, backups) = (Nodes::new(None), tempfile::tempdir().unwrap());
        copy(&formed.join("backups"), backups.path(), |_| {});
        let [a, b] = [5, 6];
        [a, b].into_iter().for_each(|node| nodes.start(node, "share-config=yes"));
        let (groups, path) = (format!("a={} b={}", address(a), address(b)), backups.path().display());
        nodes.until(a, &format!("RAFT.GROUP FORM {groups} FROM {path} POINT {point}"), "a: 16384 slots");
        for (key, value) in
            [("kept", "last"), ("restored", "before"), ("{m}moved", "v"), ("after-point", "(nil)")]
        {
            assert_eq!(nodes.order(a, &format!("GET {key}")).text(), value, "{key}");
        }
        nodes.until(b, "GET {m}moved", &format!("MOVED {SLOT} {}", address(a)));
        nodes.until(a, "AUTH newcomer newcomer", "OK");
    }
}
