//! Tests with frames recorded between real servers of released versions (`tests/fixtures/released/`). Each must
//! decode, and must encode to the same bytes for such a peer.

use super::Driven;
use crate::frames::{Encoded, Frame, kinds};
use bytes::BytesMut;
use redisraft_model::bridge::{AdminRequest, Answer, ToMain, ToNode};
use redisraft_net::{FrameParser, OutFrame};
use std::collections::BTreeSet;

const RELEASE_0_1: &[u8] = include_bytes!("../../../../tests/fixtures/released/0.1.0/frames");
const RELEASE_0_2: &[u8] = include_bytes!("../../../../tests/fixtures/released/0.2.0/frames");

/// The frames of a recording, each with its bytes on the wire.
fn frames(recording: &'static [u8]) -> Vec<(redisraft_net::Frame, &'static [u8])> {
    let (mut input, mut parser, mut found) = (BytesMut::from(recording), FrameParser::default(), Vec::new());
    while let Some(frame) = parser.next(&mut input).expect("frames") {
        let from = found.iter().map(|(_, bytes): &(redisraft_net::Frame, &[u8])| bytes.len()).sum();
        found.push((frame, &recording[from..recording.len() - input.len()]));
    }
    assert!(input.is_empty(), "half a frame at the end");
    found
}

fn to_wire(frame: Encoded) -> Vec<u8> {
    let Encoded { kind, header, payloads } = frame;
    OutFrame { kind, header, payloads }.to_wire()
}

#[test]
fn frames_of_release_0_1_are_understood_and_spoken() {
    for (frame, bytes) in frames(RELEASE_0_1) {
        let kind = frame.kind;
        let decoded = Frame::decode(kind, &frame.header, &frame.payload);
        let again = decoded.unwrap_or_else(|error| panic!("kind {kind}: {error}")).encode();
        assert_eq!(to_wire(again), bytes, "kind {kind}");
    }
}

#[test]
fn a_peer_of_release_0_1_is_sent_the_address_once_when_its_link_is_up() {
    let mut node = Driven::start(&[1, 2, 3]);
    node.world.former.insert(3);
    node.node.on_peer_up(&mut node.world, 3).unwrap();
    let to_it = node.world.sent.iter().filter(|(to, _)| *to == 3);
    let sent: Vec<_> = to_it.map(|(_, frame)| (frame.kind, &frame.header[..])).collect();
    assert_eq!(sent, [(kinds::Membership::MyAddress as u8, &b"host:15001 host:5001\n"[..])]);
}

#[test]
fn the_secret_is_not_rotated_beside_a_former_release() {
    let mut node = Driven::leader_of_three();
    node.world.former.insert(3);
    node.node
        .on_request(&mut node.world, ToNode::Admin { request_id: 7, request: AdminRequest::RotateSecret })
        .unwrap();
    let reason = "node 3 at host:5003 runs a release before 0.3, which cannot change its secret";
    assert_eq!(node.told(), [ToMain::Answer { request_id: 7, answer: Answer::Refused(reason.into()) }]);
}

#[test]
fn frames_of_release_0_2_are_understood_and_spoken() {
    for (frame, bytes) in frames(RELEASE_0_2) {
        let kind = frame.kind;
        let decoded = Frame::decode(kind, &frame.header, &frame.payload);
        let again = decoded.unwrap_or_else(|error| panic!("kind {kind}: {error}")).encode();
        if kind == kinds::Membership::NodeMetadata as u8 {
            // Later releases report more metadata.
            let lines = |header: &[u8]| String::from_utf8_lossy(header).lines().map(str::to_owned).collect();
            let [recorded, own]: [BTreeSet<String>; 2] = [lines(&frame.header), lines(&again.header)];
            assert!(recorded.is_subset(&own), "{recorded:?} {own:?}");
        } else {
            assert_eq!(to_wire(again), bytes, "kind {kind}");
        }
    }
}

/// A new kind that claims a released version would be sent to peers that cannot read it.
#[test]
fn each_released_version_has_exactly_the_kinds_that_were_recorded() {
    let mut recorded = BTreeSet::new();
    for (version, recording) in [(1, RELEASE_0_1), (2, RELEASE_0_2)] {
        let claimed: BTreeSet<u8> = (0..=u8::MAX).filter(|kind| kinds::is_known_in(*kind, version)).collect();
        recorded.extend(frames(recording).iter().map(|(frame, _)| frame.kind));
        assert_eq!(claimed, recorded, "a new kind needs a new protocol version");
    }
}
