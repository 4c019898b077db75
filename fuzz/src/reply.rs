//! RESP replies to a node's own handshakes and requests: parsing them, and interpreting them during a join.

use crate::Seeds;
use crate::memory::within;
use redisraft_frontend::slots::Map;
use redisraft_net::client::moved_to;
use redisraft_net::is_cluster_id;
use redisraft_node::runtime::invitation_of;
use redisraft_resp::limits::{MAX_REPLY_BYTES, MAX_REPLY_DEPTH, MAX_REPLY_ELEMENTS};
use redisraft_resp::{Reply, ReplyEnd, encode_command, parse_long_reply, parse_part, parse_reply};
use redisraft_storage::limits::SECRET_BYTES;

/// Places at which a reply is cut.
const CUTS: usize = 16;

/// The reply at the start of the bytes.
pub fn check(bytes: &[u8]) {
    is_passed_on(bytes);
    // A `Reply` of 24 bytes for an element of at least 3, in vectors that double.
    let memory = 4096 + 64 * bytes.len();
    let parsed = within(memory, || parse_reply(bytes));
    let long = within(memory, || parse_long_reply(bytes));
    assert!(parsed.is_err() || long == parsed, "wider bounds change nothing within the narrow ones");
    if let Ok(Some((Reply::Bulk(text), _))) = long {
        Map::decode(&text).into_iter().for_each(|map| assert_eq!(Map::decode(&map.encode()), Ok(map)));
    }
    let cuts = (0..CUTS).map(|cut| cut * bytes.len() / CUTS);
    match parsed {
        Ok(Some((reply, length))) => {
            assert!(length <= bytes.len().min(MAX_REPLY_BYTES));
            assert!(size(&reply, 0) <= MAX_REPLY_ELEMENTS + 1);
            for cut in cuts.filter(|cut| *cut < length).chain([length - 1]) {
                assert_eq!(parse_reply(&bytes[..cut]), Ok(None), "cut at {cut} of {length}");
            }
            let mut again = Vec::new();
            encode(&reply, &mut again);
            assert_eq!(
                parse_reply(&again),
                Ok(Some((reply.clone(), again.len()))),
                "what is encoded comes back"
            );
            joins(reply, memory);
        }
        Ok(None) => {
            assert!(bytes.len() < MAX_REPLY_BYTES);
            cuts.for_each(|cut| assert_eq!(parse_reply(&bytes[..cut]), Ok(None), "cut at {cut}"));
        }
        Err(error) => assert!(error.to_string().len() < 200),
    }
}

/// Replies that are given to a client: the end is found at the same place however they come.
fn is_passed_on(bytes: &[u8]) {
    let whole = within(0, || ReplyEnd::default().find(bytes));
    let mut end = ReplyEnd::default();
    let mut in_pieces = Ok(None);
    for cut in 1..=CUTS {
        in_pieces = end.find(&bytes[..cut * bytes.len() / CUTS]);
        if !matches!(in_pieces, Ok(None)) {
            break;
        }
    }
    match (&whole, &in_pieces) {
        (Ok(whole), Ok(in_pieces)) => assert_eq!(whole, in_pieces),
        (whole, in_pieces) => assert!(whole.is_err() && in_pieces.is_err(), "{whole:?}, {in_pieces:?}"),
    }
    if let Ok(Some(length)) = whole {
        let mut at = 0;
        while at < length {
            at += parse_part(&bytes[at..length]).expect("it was parsed").expect("and is whole").1;
        }
        assert_eq!(at, length);
    }
}

/// The reply to `RAFT.NODE INVITE`: an invitation, or who is to be asked in place of the one that answered.
fn joins(reply: Reply, memory: usize) {
    if let Reply::Error(error) = &reply
        && let Some(address) = within(memory, || moved_to(error, "[::1]:5001"))
    {
        let (host, port) = address.rsplit_once(':').expect("a host and a port");
        assert!(!host.is_empty() && port.parse::<u16>().is_ok(), "{address:?}");
        assert_eq!(moved_to(&format!("MOVED 0 {address}"), "other:1"), Some(address));
    }
    if let Some((id, cluster_id, members)) = within(memory, || invitation_of(reply)) {
        assert!(id > 0 && is_cluster_id(cluster_id.as_bytes()));
        assert!(!members.0.contains_key(&0));
    }
}

/// Replies, that is elements and the whole; checks the depth on the way.
fn size(reply: &Reply, depth: usize) -> usize {
    assert!(depth <= MAX_REPLY_DEPTH);
    match reply {
        Reply::Array(elements) => 1 + elements.iter().map(|element| size(element, depth + 1)).sum::<usize>(),
        _ => 1,
    }
}

fn encode(reply: &Reply, out: &mut Vec<u8>) {
    match reply {
        Reply::Status(text) => out.extend_from_slice(format!("+{text}\r\n").as_bytes()),
        Reply::Error(text) => out.extend_from_slice(format!("-{text}\r\n").as_bytes()),
        Reply::Integer(number) => out.extend_from_slice(format!(":{number}\r\n").as_bytes()),
        Reply::Nil => out.extend_from_slice(b"$-1\r\n"),
        Reply::Bulk(bytes) => {
            out.extend_from_slice(format!("${}\r\n", bytes.len()).as_bytes());
            out.extend_from_slice(bytes);
            out.extend_from_slice(b"\r\n");
        }
        Reply::Array(elements) => {
            out.extend_from_slice(format!("*{}\r\n", elements.len()).as_bytes());
            elements.iter().for_each(|element| encode(element, out));
        }
    }
}

pub fn seeds() -> Seeds {
    let nested = Reply::Array(vec![
        Reply::Integer(-7),
        Reply::Bulk(b"a\r\nb".to_vec()),
        Reply::Nil,
        Reply::Array(vec![Reply::Status("OK".into()), Reply::Error("ERR no".into())]),
    ]);
    let deep = (0..MAX_REPLY_DEPTH).fold(Reply::Nil, |inner, _| Reply::Array(vec![inner]));
    let encoded = |reply: &Reply| {
        let mut out = Vec::new();
        encode(reply, &mut out);
        out
    };
    let mut members = Vec::new();
    encode_command(&mut members, &[&b"MEMBER"[..], b"1", b"voter", b"localhost:5001", b"localhost:15001"]);
    let invitation = Reply::Array(vec![
        Reply::Integer(2),
        Reply::Bulk(b"0123456789abcdef0123456789abcdef".to_vec()),
        Reply::Bulk(vec![7; SECRET_BYTES]),
        Reply::Bulk(members),
    ]);
    assert!(invitation_of(invitation.clone()).is_some());
    vec![
        ("invitation", encoded(&invitation)),
        ("map", encoded(&Reply::Bulk(Map::new("d", "a", "c", Vec::new()).encode()))),
        ("nested", encoded(&nested)),
        ("deep", encoded(&deep)),
        ("resp3", b"%1\r\n+a\r\n~2\r\n,1.5\r\n=6\r\ntxt:ab\r\n".to_vec()),
        ("moved", b"-MOVED 0 localhost:5001\r\n".to_vec()),
        ("continue", b"+CONTINUE 0123456789012345678901234567890123456789\r\n".to_vec()),
    ]
}
