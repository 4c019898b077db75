//! A story in which the nodes of one cluster send each other frames of every kind. Only the recorder plays it;
//! the test reads what it has left.

use super::nodes::{copy, Nodes};
use super::tap::address;
use cluster::damage::flip_bit;
use cluster::{wait_for, PATIENCE};
use redisraft::link::{FrameParser, OutFrame};
use redisraft::node::frames::{kinds, Encoded, Frame};
use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;

const ARGUMENTS: &str = "share-config=yes log-segment-size=64kb snapshot-req-max-size=1kb";

fn wait_sent(nodes: &Nodes, kinds: &[u8]) {
    for kind in kinds {
        let is_sent = || nodes.tap.frames().iter().any(|(sent, _)| sent == kind);
        wait_for(&format!("a frame of kind {kind}"), PATIENCE, is_sent);
    }
}

/// Waits until these nodes have executed a new write of node 1.
fn write(nodes: &Nodes, value: &str, followers: &[u8]) {
    nodes.order(1, &format!("SET key {value}"));
    followers.iter().for_each(|node| drop(nodes.until(*node, "RAFT.DEBUG EXEC GET key", value)));
}

pub fn record(module: PathBuf) -> Vec<(u8, Vec<u8>)> {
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
    repair(&mut nodes);
    copy_and_move(&mut nodes);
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

    // The node acknowledges an entry, and then gets its older directory back.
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

/// Node 3 is copied to host 8, and later moves to host 7.
fn copy_and_move(nodes: &mut Nodes) {
    nodes.order(1, "CONFIG SET raft.election-timeout 2000");
    nodes.shut_down(3);
    copy(&nodes.log(3), &nodes.log(8), |_| {});
    nodes.start(3, ARGUMENTS);
    nodes.start(8, &format!("{ARGUMENTS} id=3"));
    wait_sent(nodes, &[kinds::Presence::Duplicate as u8]);
    nodes.kill(8);
    nodes.shut_down(3);
    copy(&nodes.log(3), &nodes.log(7), |_| {});
    nodes.start(7, &format!("{ARGUMENTS} id=3"));
    nodes.until(1, "RAFT.INFO", &format!("addr={},", address(7).ip()));
    write(nodes, "moved", &[2, 7]);
}

fn elect_and_remove(nodes: &mut Nodes) {
    // A successor refuses to remove the former leader, because the third node has died meanwhile.
    nodes.order(1, "CONFIG SET raft.election-timeout 20000");
    nodes.tap.hold(&format!("RAFT {} ", kinds::Membership::RemoveMe as u8));
    let mut administrator = nodes.server(1).connect();
    administrator.send(&["RAFT.NODE", "REMOVE", "1"]).unwrap();
    nodes.tap.wait_held();
    let (successor, third) = if nodes.server(2).field("raft_role") == "leader" { (2, 7) } else { (7, 2) };
    nodes.kill(third);
    nodes.until(successor, "RAFT.INFO", "state=disconnected");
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

#[test]
fn frames_of_protocol_3_are_recorded_in_every_kind_and_encode_to_the_same_bytes() {
    let recording = fs::read(super::recording("bbd4133a").join("frames")).unwrap();
    let (mut input, mut parser) = (bytes::BytesMut::from(&recording[..]), FrameParser::default());
    let (mut recorded, mut offset) = (BTreeSet::new(), 0);
    while let Some(frame) = parser.next(&mut input).unwrap() {
        let decoded = Frame::decode(frame.kind, &frame.header, &frame.payload);
        let Encoded { kind, header, payloads } = decoded.unwrap_or_else(|error| panic!("{error}")).encode();
        let end = recording.len() - input.len();
        let again = OutFrame { kind, header, payloads }.to_wire();
        assert_eq!(again.escape_ascii().to_string(), recording[offset..end].escape_ascii().to_string());
        recorded.insert(kind);
        offset = end;
    }
    assert_eq!(offset, recording.len());
    let claimed: BTreeSet<u8> = (0..=u8::MAX).filter(|kind| kinds::is_known_in(*kind, 3)).collect();
    assert_eq!(claimed, recorded, "a new kind needs a new protocol version");
}
