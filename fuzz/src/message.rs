//! What peers send each other: the frame on the wire, and in it a message of any family.

use crate::Seeds;
use crate::input::Input;
use crate::memory::within;
use bytes::Bytes;
use redisraft_consensus::{Body, Message, Position};
use redisraft_model::cluster::address::Addresses;
use redisraft_model::dataset::rollback::{Key, KeyState};
use redisraft_model::dataset::slices::{Item, Part, decode_items, encode_items};
use redisraft_model::status::gateways::{GatewayMetadata, Gateways};
use redisraft_model::status::timings::{Pause, Timing, Timings, Work};
use redisraft_net::OutFrame;
use redisraft_net::fuzz::{received, sent};
use redisraft_node::frames::{
    ClockFrame, ComparisonFrame, Encoded, EntryFrame, FailureFrame, ForkFrame, Frame, MembershipFrame,
    NodeMetadata, Presence, PresenceFrame, ReadFrame, ReadRequest, RollbackFrame, RotationFrame, Sealed,
    SliceFrame, SliceId, SnapshotFrame, WireError, entry_meta,
};
use redisraft_resp::{Limits, parse_command};
use redisraft_storage::log::{Entry, Kind, Secrets};
use redisraft_storage::snapshot::{About, Id};

/// Checksums that are made right at most, as the fuzzer cannot.
const REPAIRS: usize = 8;

/// Kind, where the payload is split, length of the header; header; payload.
pub fn check(data: &[u8]) {
    let mut input = Input(data);
    let (kind, split, header_bytes) = (input.u8(), usize::from(input.u8()), usize::from(input.u16()));
    let mut header = input.bytes(header_bytes).to_vec();
    let payload = Bytes::copy_from_slice(input.rest());
    travels(kind, split, &header, &payload);

    let limit_bytes = (16 << 10) + 16 * data.len();
    for _ in 0..REPAIRS {
        match within(limit_bytes, || Frame::decode(kind, &header, &payload)) {
            Err(error) => {
                let text = error.to_string();
                assert!(text.len() < 400, "{text}");
                let repaired = match error {
                    WireError::EntryChecksum { expected, found, .. }
                    | WireError::PayloadChecksum { expected, found, .. }
                    | WireError::PartChecksum { expected, found, .. } => repair(&mut header, expected, found),
                    _ => false,
                };
                if !repaired {
                    return;
                }
            }
            Ok(decoded) => return comes_back(kind, &decoded, payload.len()),
        }
    }
}

fn comes_back(kind: u8, decoded: &Frame, payload_bytes: usize) {
    if let Frame::Raft(message, entries) = decoded {
        assert!(entries.iter().all(Entry::is_intact));
        let metas = if let Body::Append { entries, .. } = &message.body { &entries[..] } else { &[] };
        assert_eq!(metas.len(), entries.len());
        assert!(metas.iter().zip(entries).all(|(meta, entry)| meta.bytes as usize == entry.payload.len()));
    }
    if let Frame::Slices(SliceFrame::Read { items, .. }) = decoded {
        let read = within((16 << 10) + 64 * items.len(), || decode_items(items));
        assert!(read.is_none_or(|read| encode_items(&read) == items), "a slice has one form");
    }
    let again = decoded.encode();
    let payload = Bytes::from(again.payloads.concat());
    assert_eq!((again.kind, payload.len()), (kind, payload_bytes));
    assert_eq!(
        Frame::decode(kind, &again.header, &payload).as_ref(),
        Ok(decoded),
        "what is encoded comes back"
    );
}

/// Puts the checksum that was found in the place of the one that was expected.
fn repair(header: &mut [u8], expected: u32, found: u32) -> bool {
    let Some(at) = header.windows(4).position(|bytes| bytes == expected.to_le_bytes()) else { return false };
    header[at..at + 4].copy_from_slice(&found.to_le_bytes());
    true
}

/// A frame arrives as it was sent.
fn travels(kind: u8, split: usize, header: &[u8], payload: &Bytes) {
    let split = split.min(payload.len());
    let payloads = vec![payload.slice(..split), payload.slice(split..)];
    let bytes = Bytes::from(sent(OutFrame { kind, header: header.to_vec(), payloads }));
    let mut args = Vec::new();
    assert_eq!(parse_command(&bytes, &Limits::PEER, &mut args), Ok(Some(bytes.len())));
    let frame = redisraft_net::Frame {
        kind,
        header: Bytes::copy_from_slice(header),
        payload: payload.clone(),
        payload_crc: None,
    };
    assert_eq!(received(bytes, &args), Some(frame));
}

/// The bytes that `check` takes for a message.
pub fn input_of(encoded: &Encoded) -> Vec<u8> {
    let mut bytes = vec![encoded.kind, 3];
    bytes.extend_from_slice(&(encoded.header.len() as u16).to_le_bytes());
    bytes.extend_from_slice(&encoded.header);
    bytes.extend(encoded.payloads.concat());
    bytes
}

pub fn seeds() -> Seeds {
    let position = Position { index: 8, term: 3 };
    let entry = |index, bytes: &'static [u8]| Entry::new(index, 3, Kind::Normal, Bytes::from_static(bytes));
    let append = {
        let entries = [entry(9, b"*1\r\n$8\r\nFLUSHALL\r\n"), Entry::new(10, 4, Kind::NoOp, Bytes::new())];
        let metas = entries.iter().map(|entry| entry_meta(entry).expect("an entry")).collect();
        let body = Body::Append { prev: position, entries: metas, commit: 7, round: 2, lease_us: 9 };
        Frame::Raft(Message { term: 4, body }, entries.into())
    };
    let vote =
        Frame::Raft(Message { term: 9, body: Body::Vote { last: position, transfer: true } }, Vec::new());
    let id = Id { index: 8, term: 3, bytes: 4, crc: crc32fast::hash(b"part") };
    let about = About { id, cluster_id: "c".repeat(32), members: Bytes::new(), used_ids: vec![1, 2] };
    let request = ReadRequest { nonce: 5, number: 3 };
    let read = ReadFrame::Index { request, index: 8 };
    let digest = ComparisonFrame::Digest { at: position, digest: Some([7; 20]) };
    let here = MembershipFrame::MyAddress(Addresses {
        clients: "localhost:5001".into(),
        peers: "[::1]:15001".into(),
    });
    let server = "redis 8.0.2".parse().ok();
    let gateway = GatewayMetadata {
        address: "10.0.0.1:6379".into(),
        module: "0.5.0".into(),
        server,
        clients: 2,
        near: Some(2),
    };
    let gateways = Gateways { listed: vec![gateway], unlisted: 1 }.into();
    let metadata = NodeMetadata { server, applied: 8, gateways, ..NodeMetadata::default() };
    let timings = Timings {
        disk: Some(Timing { now_us: Some(900), ..Timing::default() }),
        round_trips: vec![(2, Timing::default())],
        pauses: vec![Pause {
            work: Work::Command("KEYS".into()),
            longest_us: 200_000,
            age_secs: 3,
            recent_secs: 1,
        }],
        ..Timings::default()
    };
    let timed = NodeMetadata { timings: Some(timings.into()), ..NodeMetadata::default() };
    let fetched = EntryFrame::Fetched(position, Some(entry(8, b"lost")));
    let part = SnapshotFrame::Part { id, offset: 0, bytes: Bytes::from_static(b"part") };
    let addresses = Addresses::new("localhost:5001", "localhost:15001");
    let presence = Presence { addresses, last: position, held: 7, has_leader: true, ..Presence::default() };
    let sealed = Some(Sealed { from: [1; 32], to: [2; 32], bytes: [3; 32] });
    let order = RotationFrame::Order {
        term: 4,
        from: Secrets::One(1),
        to: Secrets::Prepared { old: 1, new: 2 },
        sealed,
    };
    let item = Item { database: 1, key: b"key".to_vec(), part: Part::Members(vec![b"member".to_vec()]) };
    let slice = SliceFrame::Read {
        id: SliceId { at: position, number: 2 },
        items: encode_items([&item]),
        is_last: true,
    };
    let state =
        KeyState { key: Key { database: 1, name: b"k".into() }, dump: Some(b"v".into()), expiry_ms: 5 };
    let frames = [
        ("states", Frame::Rollback(RollbackFrame::States { at: position, states: vec![state] })),
        (
            "failure",
            Frame::Failure(FailureFrame::Keys { keys: vec![Key { database: 1, name: b"k".to_vec() }] }),
        ),
        ("watched", Frame::Watched(redisraft_model::effects::sieve::Clue::all_of(1, b"job:*:state"))),
        ("slice", Frame::Slices(slice)),
        ("presence", Frame::Presence(PresenceFrame::Presence(presence))),
        ("time", Frame::Clock(ClockFrame::Time { asked_us: 7, time_ms: 9, is_trusted: true })),
        ("order", Frame::Rotation(order)),
        ("pause", Frame::Fork(ForkFrame::Pause { number: 7, length_us: 2_000_000 })),
        ("append", append),
        ("vote", vote),
        ("fetch", Frame::Entry(EntryFrame::Fetch(position))),
        ("fetched", Frame::Entry(fetched)),
        ("offer", Frame::Snapshot(SnapshotFrame::Offer(Box::new(about)))),
        ("part", Frame::Snapshot(part)),
        ("read", Frame::Read(read)),
        ("digest", Frame::Comparison(digest)),
        ("here", Frame::Membership(here)),
        ("about", Frame::Membership(MembershipFrame::NodeMetadata(metadata))),
        ("timings", Frame::Membership(MembershipFrame::NodeMetadata(timed))),
        ("denied", Frame::Membership(MembershipFrame::RemoveRefused { reason: "the last voter".into() })),
    ];
    frames.iter().map(|(name, frame)| (*name, input_of(&frame.encode()))).collect()
}
