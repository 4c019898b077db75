//! Stories in which the nodes of a cluster send each other frames of every kind. Only the recorder plays these stories.
//! The test reads the recorded frames.

use super::nodes::{Nodes, copy};
use super::tap::{Message, address};
use super::{Release, recordings};
use crate::certificates::{Authority, settings};
use cluster::damage::flip_bit;
use cluster::{PATIENCE, free_port, wait_for};
use redisraft_model::dataset::rollback::MAX_STATE_BYTES;
use redisraft_model::dataset::slices::{decode_items, encode_items};
use redisraft_net::{FrameParser, OutFrame};
use redisraft_node::frames::{Encoded, Frame, SliceFrame, kinds};
use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;

const ARGUMENTS: &str = "share-config=yes log-segment-size=64kb snapshot-req-max-size=1kb";
const METADATA_SINCE_0_4: [&str; 6] =
    ["obstacle", "idle_priority", "hazard", "certificate", "disk_shortage", "memory_shortage"];
/// The keys of node metadata that 0.5 has added. The nodes of the story in `since_0_5.rs` report them.
pub const METADATA_SINCE_0_5: [&str; 6] =
    ["notifications", "gateway", "timing", "backup_points", "backup_copy_time", "backup_copy_failure"];
/// The keys that 0.5.1 and 0.6 have added. The nodes of the story in `since_0_6.rs` report them.
const METADATA_SINCE_0_6: [&str; 3] = ["answers_each_ask", "gateway_near", "unanswered"];

fn wait_sent(nodes: &Nodes, kinds: &[u8]) {
    for kind in kinds {
        let is_sent = || nodes.tap.frames().iter().any(|(sent, _)| sent == kind);
        wait_for(&format!("a frame of kind {kind}"), PATIENCE, is_sent);
    }
}

/// Writes `value` at node 1, and waits until `followers` have executed the write.
fn write(nodes: &Nodes, value: &str, followers: &[u8]) {
    nodes.order(1, &format!("SET key {value}"));
    followers.iter().for_each(|node| drop(nodes.until(*node, "RAFT.DEBUG EXEC GET key", value)));
}

pub fn record(module: PathBuf) -> Vec<(u8, Vec<u8>)> {
    [record_shared(module.clone()), record_unshared(module)].concat()
}

fn record_shared(module: PathBuf) -> Vec<(u8, Vec<u8>)> {
    let (mut nodes, build) = (Nodes::new(Some(module)), tempfile::tempdir().unwrap());
    nodes.server_arguments += &format!(" --loadmodule {}", crate::digest::stray_module(&build).display());
    nodes.start(1, ARGUMENTS);
    nodes.order(1, "RAFT.CLUSTER INIT");
    nodes.calm(1);
    nodes.join(2, 1, ARGUMENTS);
    for _ in 0..10 {
        nodes.order(1, &format!("SET key {}", "x".repeat(30_000)));
    }
    write(&nodes, "small", &[2]);
    nodes.until(1, "RAFT.DEBUG COMPACT", "OK");
    nodes.join(3, 1, ARGUMENTS);
    wait_sent(
        &nodes,
        &[kinds::Snapshot::Offer as u8, kinds::Snapshot::Want as u8, kinds::Snapshot::Part as u8],
    );
    administer(&nodes);
    compare_in_slices(&nodes);
    repair(&mut nodes);
    clone_and_move(&mut nodes);
    elect_and_remove(&mut nodes);
    nodes.tap.frames()
}

fn administer(nodes: &Nodes) {
    let mut follower = nodes.server(2).connect();
    for line in
        ["ACL SETUSER ann on >ann ~* +get", "CONFIG SET maxmemory 1gb", "RAFT.ROTATE_SECRET", "READONLY"]
    {
        assert!(follower.run(line).is_ok(), "{line}");
    }
    assert_eq!(follower.run("GET key").text(), "small");
    assert_eq!(follower.run("ACL DELUSER ann").integer(), 1);
}

/// Gives node 3 an extra key, which the comparison in slices finds. Node 3 then asks for a new snapshot (`Renew`), and
/// declines to read slices (`Unread`) while the proxy holds that request back.
fn compare_in_slices(nodes: &Nodes) {
    let members = (0..200).map(|number| format!(" m{number}")).collect::<String>();
    for line in ["RPUSH list a b", "XADD stream 5-1 f v", "HSET hash f v", &format!("SADD set{members}")] {
        nodes.order(1, line);
    }
    write(nodes, "small", &[2, 3]);
    nodes.until(3, "RAFT.DEBUG EXEC stray.set extra value", "1");
    nodes.tap.hold(&format!("RAFT {} ", kinds::Comparison::Renew as u8));
    nodes.order(1, "CONFIG SET raft.digest-interval 1");
    nodes.tap.wait_held();
    let rounds = || nodes.server(1).field("raft_digest_rounds").parse::<u64>().unwrap();
    let before = rounds();
    wait_for("a whole further round", PATIENCE, || rounds() >= before + 2);
    nodes.tap.release();
    wait_sent(nodes, &[kinds::Slices::Differs as u8, kinds::Slices::Unread as u8]);
    nodes.order(1, "CONFIG SET raft.digest-interval 0");
    nodes.until(3, "RAFT.DEBUG EXEC MGET key extra", "small (nil)");
    nodes.order(1, "DEL list stream hash set");
}

fn repair(nodes: &mut Nodes) {
    nodes.until(2, "RAFT.DEBUG EXEC stray.set key another", "1");
    nodes.until(1, "RAFT.DEBUG DIGEST", "the dataset of node 2 differs");
    nodes.until(2, "RAFT.DEBUG EXEC GET key", "small");

    write(nodes, "damaged-later", &[2, 3]);
    write(nodes, "intact", &[2, 3]);
    nodes.shut_down(3);
    let older = nodes.directory(3).join("older");
    copy(&nodes.log(3), &older, |_| {});
    flip_bit(&nodes.log(3), b"damaged-later");
    nodes.start(3, ARGUMENTS);
    wait_sent(nodes, &[kinds::Entry::Fetch as u8, kinds::Entry::Fetched as u8]);

    // Node 3 acknowledges an entry, and then restarts on an older copy of its log, which lacks that entry.
    nodes.kill(2);
    write(nodes, "forgotten", &[3]);
    nodes.start(2, ARGUMENTS);
    nodes.shut_down(3);
    fs::remove_dir_all(nodes.log(3)).and_then(|()| fs::rename(older, nodes.log(3))).unwrap();
    nodes.start(3, ARGUMENTS);
    wait_sent(
        nodes,
        &[
            kinds::Raft::Refused as u8,
            kinds::Raft::Missing as u8,
            kinds::Raft::Forgot as u8,
            kinds::Raft::Remember as u8,
        ],
    );
    write(nodes, "repaired", &[2, 3]);
}

/// Starts a clone of node 3 at host 8, and then moves node 3 to host 7.
fn clone_and_move(nodes: &mut Nodes) {
    nodes.order(1, "CONFIG SET raft.election-timeout 2000");
    nodes.shut_down(3);
    copy(&nodes.log(3), &nodes.log(8), |_| {});
    nodes.start(3, ARGUMENTS);
    nodes.start(8, &format!("{ARGUMENTS} id=3"));
    wait_sent(nodes, &[kinds::Presence::Duplicate as u8]);
    nodes.kill(8);
    nodes.shut_down(3);
    copy(&nodes.log(3), &nodes.log(7), |_| {});
    // Node 2 relays the new address only while its log still has the old address, so hold the log entry back.
    nodes.tap.hold("MEMBER");
    nodes.start(7, &format!("{ARGUMENTS} id=3"));
    wait_sent(nodes, &[kinds::Membership::AddressOf as u8]);
    nodes.tap.release();
    nodes.until(1, "RAFT.INFO", &format!("addr={},", address(7).ip()));
    write(nodes, "moved", &[2, 7]);
}

fn elect_and_remove(nodes: &mut Nodes) {
    // The new leader refuses to remove the former leader, because the third node has died meanwhile.
    nodes.order(1, "CONFIG SET raft.election-timeout 20000");
    nodes.tap.hold(&format!("RAFT {} ", kinds::Membership::RemoveMe as u8));
    let mut administrator = nodes.server(1).connect();
    administrator.send(&["RAFT.NODE", "REMOVE", "1"]).unwrap();
    nodes.tap.wait_held();
    let (successor, third) = if nodes.server(2).field("raft_role") == "leader" { (2, 7) } else { (7, 2) };
    // A node whose link has broken counts as up until an attempt to reconnect fails.
    let failure = format!("cannot reach node {} ", third.min(3));
    let failures = |nodes: &Nodes| nodes.server(successor).log_text().matches(&failure).count();
    let before = failures(nodes);
    nodes.kill(third);
    wait_for("the successor to miss the third node", PATIENCE, || failures(nodes) > before);
    nodes.tap.release();
    assert!(administrator.receive().unwrap().is_error(""));
    wait_sent(nodes, &[kinds::Membership::RemoveRefused as u8]);

    nodes.start(third, &format!("{ARGUMENTS} id={}", third.min(3)));
    nodes.until(successor, "RAFT.NODE REMOVE 1", "OK");
    nodes.join(4, successor, &format!("{ARGUMENTS} witness=yes"));
    nodes.until(4, "RAFT.DEBUG COMPACT", "OK");
    nodes.order(successor, "CONFIG SET raft.election-timeout 1000");
    nodes.kill(successor);
    nodes.server(third).wait_leading();
    nodes.start(successor, &format!("{ARGUMENTS} id={} priority=1", successor.min(3)));
    nodes.server(successor).wait_leading();
}

/// Records a second cluster, whose nodes do not share their settings and load no other module.
fn record_unshared(module: PathBuf) -> Vec<(u8, Vec<u8>)> {
    let mut nodes = Nodes::new(Some(module));
    nodes.start(1, "");
    nodes.order(1, "RAFT.CLUSTER INIT");
    nodes.calm(1);
    [2, 3].into_iter().for_each(|node| nodes.join(node, 1, "election-timeout=20000"));
    write(&nodes, "value", &[2, 3]);
    roll_back(&nodes);
    fork(&nodes);
    report_troubles(&mut nodes);
    nodes.tap.frames()
}

/// Makes the leader execute a write that reaches no follower, and lets the followers elect a new leader. Returns the
/// new leader.
fn depose(nodes: &Nodes, leader: u8, line: &str) -> u8 {
    let (words, others) = (Vec::from_iter(line.split(' ')), || (1..=3).filter(|node| *node != leader));
    nodes.tap.hold(words.last().unwrap());
    let mut client = nodes.server(leader).connect();
    client.send(&words).unwrap();
    nodes.tap.wait_held();
    others().for_each(|node| drop(nodes.order(node, "CONFIG SET raft.election-timeout 1000")));
    let leading = || others().find(|node| nodes.server(*node).field("raft_role") == "leader");
    wait_for("another leader", PATIENCE, || leading().is_some());
    others().for_each(|node| drop(nodes.order(node, "CONFIG SET raft.election-timeout 20000")));
    let mut successor = None;
    wait_for("it to serve", PATIENCE, || {
        successor = leading().filter(|node| nodes.server(*node).connect().run("SET key value").is_ok());
        successor.is_some()
    });
    nodes.tap.release();
    successor.unwrap()
}

fn roll_back(nodes: &Nodes) {
    nodes.order(1, "SET expiring value PXAT 9999999999999");
    let leader = depose(nodes, 1, "MSET key v expiring v absent never-committed");
    nodes.until(1, "INFO raft", "raft_partial_rollbacks:1");
    // This value is too long for a leader to send for a rollback, so the leader refuses the request.
    nodes.order(leader, &format!("SETRANGE long {MAX_STATE_BYTES} v"));
    (1..=3).for_each(|node| drop(nodes.until(node, "RAFT.DEBUG EXEC EXISTS long", "1")));
    let successor = depose(nodes, leader, "APPEND long never-committed");
    wait_sent(nodes, &[kinds::Rollback::Refused as u8]);
    nodes.order(successor, "DEL long");
    nodes.until(leader, "RAFT.DEBUG EXEC MGET key long", "value (nil)");
    if successor != 1 {
        nodes.until(successor, "RAFT.TRANSFER_LEADER 1", "OK");
    }
    write(nodes, "restored", &[2, 3]);
}

fn fork(nodes: &Nodes) {
    nodes.while_dumping(2, "RAFT.DEBUG COMPACT", || {
        nodes.order(3, "RAFT.DEBUG COMPACT ASYNC 1");
        wait_sent(nodes, &[kinds::Fork::Busy as u8]);
    });
    // A node announces a fork only if the fork might take nearly as long as the node's election timeout.
    nodes.order(2, "CONFIG SET raft.request-timeout 4 raft.election-timeout 10");
    nodes.until(2, "BGSAVE", "started");
    nodes.order(2, "CONFIG SET raft.request-timeout 100 raft.election-timeout 20000");
    wait_sent(nodes, &[kinds::Fork::Pause as u8, kinds::Fork::Noted as u8, kinds::Fork::Resumed as u8]);
}

/// Causes every problem that has a key in `METADATA_SINCE_0_4`. Node 5 is short of memory, and node 4 has all the other
/// problems.
fn report_troubles(nodes: &mut Nodes) {
    const NO_ROOM: &str = "election-timeout=20000 log-max-file-size=1000000gb";
    nodes.join(5, 1, &format!("{NO_ROOM} persist=no id=0"));
    let (authority, password) = (Authority::new(), nodes.directory(4).join("password"));
    fs::create_dir_all(nodes.directory(4)).and_then(|()| fs::write(&password, "secret")).unwrap();
    nodes.server_arguments += &format!(" {}", settings(&authority.issue("node4"), free_port()));
    nodes.join(4, 1, &format!("{NO_ROOM} cluster-password= cluster-password-file=password"));
    nodes.order(4, "CONFIG SET maxmemory 1 raft.priority 5");
    fs::remove_file(password).unwrap();
    wait_reported(nodes, &METADATA_SINCE_0_4);
}

pub fn wait_reported(nodes: &Nodes, keys: &[&str]) {
    for &key in keys {
        let is_reported =
            || nodes.tap.frames().iter().any(|(_, frame)| keys_of_metadata(frame).contains(key));
        wait_for(&format!("the fact {key}"), PATIENCE, is_reported);
    }
}

/// Decodes the frames in `bytes`, and checks that each frame encodes to the same bytes again.
pub fn decode_all(bytes: &[u8]) -> Vec<Frame> {
    let (mut input, mut parser) = (bytes::BytesMut::from(bytes), FrameParser::default());
    let (mut frames, mut offset) = (Vec::new(), 0);
    while let Some(frame) = parser.next(&mut input).unwrap() {
        let decoded = Frame::decode(frame.kind, &frame.header, &frame.payload);
        let decoded = decoded.unwrap_or_else(|error| panic!("{error}"));
        let Encoded { kind, header, payloads } = decoded.encode();
        let end = bytes.len() - input.len();
        let again = OutFrame { kind, header, payloads }.to_wire();
        assert_eq!(again.escape_ascii().to_string(), bytes[offset..end].escape_ascii().to_string());
        if let Frame::Slices(SliceFrame::Read { items, .. }) = &decoded {
            assert_eq!(encode_items(&decode_items(items).expect("items")), items);
        }
        frames.push(decoded);
        offset = end;
    }
    assert_eq!(offset, bytes.len());
    frames
}

/// The keys of all node metadata in these frames.
pub fn keys_of_metadata(frames: &[u8]) -> BTreeSet<String> {
    let (mut keys, metadata) = (BTreeSet::new(), (kinds::Membership::NodeMetadata as u8).to_string());
    for frame in
        Message::take_all(&mut frames.to_vec()).iter().filter(|it| it.words()[1] == metadata.as_bytes())
    {
        let text = String::from_utf8_lossy(frame.words()[2]);
        keys.extend(text.lines().filter_map(|line| Some(line.split_once('=')?.0.to_owned())));
    }
    keys
}

pub fn assert_complete(frames: &[u8], release: Release) {
    let recorded: BTreeSet<u8> = decode_all(frames).iter().map(|frame| frame.encode().kind).collect();
    let claimed: BTreeSet<u8> =
        (0..=u8::MAX).filter(|kind| kinds::is_known_in(*kind, release.protocol())).collect();
    assert_eq!(claimed, recorded, "a new kind needs a new protocol version");
    let keys = keys_of_metadata(frames);
    for (since, metadata) in [
        (Release::V0_4, &METADATA_SINCE_0_4[..]),
        (Release::V0_5, &METADATA_SINCE_0_5[..]),
        (Release::V0_6, &METADATA_SINCE_0_6[..]),
    ] {
        assert!(release < since || metadata.iter().all(|key| keys.contains(*key)), "{keys:?}");
    }
}

#[test]
fn frames_of_each_protocol_are_recorded_in_every_kind_and_encode_to_the_same_bytes() {
    for (recording, release) in recordings() {
        assert_complete(&fs::read(recording.join("frames")).unwrap(), release);
    }
}
