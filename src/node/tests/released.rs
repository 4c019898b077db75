//! Frames that nodes of released versions have sent, recorded between real servers (`tests/fixtures/released/`): each is understood,
//! and what this node says to such a peer has the same bytes.

use super::Driven;
use crate::link::{Frame, FrameParser, OutFrame};
use crate::node::kinds::{DENIED, FAREWELL, HERE, LEAVE, THERE};
use crate::node::server::follower_reads;
use crate::node::{fetch, kinds, notices, transfer, wire};
use bytes::BytesMut;
use std::collections::BTreeSet;

const FIRST: &[u8] = include_bytes!("../../../tests/fixtures/released/1903a46/frames");
const SECOND: &[u8] = include_bytes!("../../../tests/fixtures/released/7d78648/frames");

/// The frames of a recording, each with its bytes on the wire.
fn frames(recording: &'static [u8]) -> Vec<(Frame, &'static [u8])> {
    let (mut input, mut parser, mut found) = (BytesMut::from(recording), FrameParser::default(), Vec::new());
    while let Some(frame) = parser.next(&mut input).expect("frames") {
        let from = found.iter().map(|(_, bytes): &(Frame, &[u8])| bytes.len()).sum();
        found.push((frame, &recording[from..recording.len() - input.len()]));
    }
    assert!(input.is_empty(), "half a frame at the end");
    found
}

fn to_wire(frame: wire::Encoded) -> Vec<u8> {
    let wire::Encoded { kind, header, payloads } = frame;
    OutFrame { kind, header, payloads }.to_wire()
}

/// Reads a frame that is no notice, and writes it again.
fn written_again(Frame { kind, header, payload, .. }: &Frame) -> Result<wire::Encoded, wire::WireError> {
    if fetch::is_kind(*kind) {
        fetch::decode(*kind, header, payload).map(|frame| fetch::encode(&frame))
    } else if transfer::is_kind(*kind) {
        transfer::decode(*kind, header, payload).map(|frame| transfer::encode(&frame))
    } else if follower_reads::is_kind(*kind) {
        follower_reads::decode(*kind, header, payload).map(|frame| follower_reads::encode(&frame))
    } else {
        wire::decode(*kind, header, payload).map(|(message, entries)| wire::encode(&message, &entries))
    }
}

/// What node 1 says to node 3, a peer of a former release, that has shown its dialect by `here`.
fn said_to_peer_of(here: &Frame, notice: &notices::Notice) -> Vec<Vec<u8>> {
    let mut node = Driven::start(&[1, 2, 3]);
    node.world.former.insert(3);
    node.node.on_peer_frame(&mut node.world, 3, HERE, &here.header, &here.payload).unwrap();
    assert_eq!(node.node.reports.bad_frames, 0);
    node.world.sent.clear();
    node.node.notify(&mut node.world, 3, notice);
    std::mem::take(&mut node.world.sent).into_iter().map(|(_, frame)| to_wire(frame)).collect()
}

/// The notice in a recorded frame, which was sent to node `receiver`.
fn notice_in(frame: &Frame, receiver: u64) -> notices::Notice {
    let header = match frame.header.ends_with(b"\n") {
        true => frame.header.to_vec(),
        false => crate::node::peers::dialects::from_plain(receiver, frame.kind, &frame.header),
    };
    notices::decode(frame.kind, &header, &frame.payload).expect("a notice")
}

fn check(recording: &'static [u8], kinds: &[u8]) {
    let frames = frames(recording);
    let recorded: BTreeSet<u8> = frames.iter().map(|(frame, _)| frame.kind).collect();
    assert_eq!(recorded, kinds.iter().copied().collect());
    let here = frames.iter().map(|(frame, _)| frame).find(|frame| frame.kind == HERE).expect("HERE");
    for (frame, bytes) in &frames {
        assert!(kinds::since(frame.kind) <= 1, "kind {}", frame.kind);
        if notices::is_kind(frame.kind) {
            let said = said_to_peer_of(here, &notice_in(frame, 3));
            assert_eq!(said, [bytes.to_vec()], "kind {}", frame.kind);
        } else {
            let again = written_again(frame).unwrap_or_else(|error| panic!("kind {}: {error}", frame.kind));
            assert_eq!(to_wire(again), *bytes, "kind {}", frame.kind);
        }
    }
}

/// Kinds of consensus but `MISSING`, of entries, snapshots and reads.
const EVER: [u8; 17] = [1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 32, 33, 64, 65, 66, 80, 81];

#[test]
fn frames_of_the_first_release_are_understood_and_spoken() {
    check(FIRST, &[&EVER[..], &[HERE, LEAVE, FAREWELL]].concat());
}

#[test]
fn frames_of_the_second_release_are_understood_and_spoken() {
    check(SECOND, &[&EVER[..], &[kinds::MISSING, HERE, LEAVE, DENIED, FAREWELL, THERE]].concat());
}
