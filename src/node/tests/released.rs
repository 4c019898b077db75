//! Tests with frames recorded between real servers of released versions (`tests/fixtures/released/`). Each must
//! decode, and must encode to the same bytes for such a peer.

use super::Driven;
use crate::link::{self, FrameParser, OutFrame};
use crate::node::frames::kinds::{ADDRESS_OF, MY_ADDRESS, REMOVE_ME, REMOVE_REFUSED, YOU_WERE_REMOVED};
use crate::node::frames::{kinds, Encoded, Frame, MembershipFrame, WireError};
use bytes::{Bytes, BytesMut};
use std::collections::BTreeSet;

const FIRST: &[u8] = include_bytes!("../../../tests/fixtures/released/1903a46/frames");
const SECOND: &[u8] = include_bytes!("../../../tests/fixtures/released/7d78648/frames");
const RELEASE_0_2: &[u8] = include_bytes!("../../../tests/fixtures/released/57a3e76/frames");

/// The frames of a recording, each with its bytes on the wire.
fn frames(recording: &'static [u8]) -> Vec<(link::Frame, &'static [u8])> {
    let (mut input, mut parser, mut found) = (BytesMut::from(recording), FrameParser::default(), Vec::new());
    while let Some(frame) = parser.next(&mut input).expect("frames") {
        let from = found.iter().map(|(_, bytes): &(link::Frame, &[u8])| bytes.len()).sum();
        found.push((frame, &recording[from..recording.len() - input.len()]));
    }
    assert!(input.is_empty(), "half a frame at the end");
    found
}

fn to_wire(frame: Encoded) -> Vec<u8> {
    let Encoded { kind, header, payloads } = frame;
    OutFrame { kind, header, payloads }.to_wire()
}

/// The bytes that node 1 sends for `notice` to an older peer, which has revealed its dialect with `here`.
fn said_to_peer_of(here: &link::Frame, notice: &MembershipFrame) -> Vec<Vec<u8>> {
    let mut node = Driven::start(&[1, 2, 3]);
    node.world.former.insert(3);
    node.node.on_peer_frame(&mut node.world, 3, MY_ADDRESS, &here.header, &here.payload).unwrap();
    assert_eq!(node.node.reports.bad_frames, 0);
    node.world.sent.clear();
    node.node.peers.notify(&mut node.world, 3, notice);
    std::mem::take(&mut node.world.sent).into_iter().map(|(_, frame)| to_wire(frame)).collect()
}

/// The notice in a recorded frame, which was sent to node `receiver`.
fn notice_in(frame: &link::Frame, receiver: u64) -> MembershipFrame {
    let header = match frame.header.ends_with(b"\n") {
        true => frame.header.to_vec(),
        false => crate::node::peers::dialects::from_plain(receiver, frame.kind, &frame.header),
    };
    match Frame::decode(frame.kind, &header, &frame.payload) {
        Ok(Frame::Membership(notice)) => notice,
        other => panic!("{other:?}"),
    }
}

fn check(recording: &'static [u8], kinds: &[u8]) {
    let frames = frames(recording);
    let recorded: BTreeSet<u8> = frames.iter().map(|(frame, _)| frame.kind).collect();
    assert_eq!(recorded, kinds.iter().copied().collect());
    let here =
        frames.iter().map(|(frame, _)| frame).find(|frame| frame.kind == MY_ADDRESS).expect("MY_ADDRESS");
    for (frame, bytes) in &frames {
        assert!(kinds::since(frame.kind) <= 1, "kind {}", frame.kind);
        if (MY_ADDRESS..=ADDRESS_OF).contains(&frame.kind) {
            let said = said_to_peer_of(here, &notice_in(frame, 3));
            assert_eq!(said, [bytes.to_vec()], "kind {}", frame.kind);
        } else {
            let again = Frame::decode(frame.kind, &frame.header, &frame.payload)
                .unwrap_or_else(|error| panic!("kind {}: {error}", frame.kind));
            assert_eq!(to_wire(again.encode()), *bytes, "kind {}", frame.kind);
        }
    }
}

/// The kinds that both releases send, other than notices.
const EVER: [u8; 17] = [1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 32, 33, 64, 65, 66, 80, 81];

#[test]
fn frames_of_the_first_release_are_understood_and_spoken() {
    check(FIRST, &[&EVER[..], &[MY_ADDRESS, REMOVE_ME, YOU_WERE_REMOVED]].concat());
}

#[test]
fn frames_of_the_second_release_are_understood_and_spoken() {
    check(
        SECOND,
        &[&EVER[..], &[kinds::MISSING, MY_ADDRESS, REMOVE_ME, REMOVE_REFUSED, YOU_WERE_REMOVED, ADDRESS_OF]]
            .concat(),
    );
}

#[test]
fn frames_of_release_0_2_are_understood_and_spoken() {
    for (frame, bytes) in frames(RELEASE_0_2) {
        let kind = frame.kind;
        let decoded = Frame::decode(kind, &frame.header, &frame.payload);
        let again = decoded.unwrap_or_else(|error| panic!("kind {kind}: {error}")).encode();
        if kind == kinds::FACTS {
            // Later releases tell more facts.
            let lines = |header: &[u8]| String::from_utf8_lossy(header).lines().map(str::to_owned).collect();
            let [recorded, own]: [BTreeSet<String>; 2] = [lines(&frame.header), lines(&again.header)];
            assert!(recorded.is_subset(&own), "{recorded:?} {own:?}");
        } else {
            assert_eq!(to_wire(again), bytes, "kind {kind}");
        }
    }
}

/// A new kind that is missing in `kinds::since` would be sent to peers that cannot read it.
#[test]
fn each_released_version_has_exactly_the_kinds_that_were_recorded() {
    // Long enough, and terminated, so that every family's decoder gets as far as the kind.
    let header = [b'\n'; 64];
    let exists = |kind| Frame::decode(kind, &header, &Bytes::new()) != Err(WireError::UnknownKind { kind });
    let mut recorded = BTreeSet::new();
    for (version, recording) in [(1, SECOND), (2, RELEASE_0_2)] {
        let claimed: BTreeSet<u8> =
            (0..=u8::MAX).filter(|kind| exists(*kind) && kinds::since(*kind) <= version).collect();
        recorded.extend(frames(recording).iter().map(|(frame, _)| frame.kind));
        assert_eq!(claimed, recorded, "list each new kind in `kinds::since`");
    }
}
