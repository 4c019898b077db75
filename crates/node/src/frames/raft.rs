//! The wire format of the consensus core's messages.
//!
//! The header holds little-endian fields. Only AppendEntries has a payload: the bytes of its entries, one after the
//! other.

use super::fields::{ENTRY_HEADER_BYTES, Fields, decode_entries, put_entries};
use super::kinds::Raft;
use super::{Encoded, Payload, WireError};
use redisraft_consensus::{Body, EntryKind, EntryMeta, Message};
use redisraft_model::cluster::members::Members;
use redisraft_storage::log::{Entry, Kind};
use std::sync::Arc;

/// `entries` holds the entries of an `Append` in order, and is empty for other messages.
pub(super) fn encode(message: &Message, entries: &[Entry]) -> Encoded {
    let mut header = Vec::with_capacity(48 + entries.len() * ENTRY_HEADER_BYTES);
    let mut put = |value: u64| header.extend_from_slice(&value.to_le_bytes());
    put(message.term);
    let kind = match &message.body {
        Body::PreVote { last } => {
            put(last.index);
            put(last.term);
            Raft::PreVote
        }
        Body::PreVoteReply { granted } => {
            header.push(u8::from(*granted));
            Raft::PreVoteReply
        }
        Body::Vote { last, transfer } => {
            put(last.index);
            put(last.term);
            header.push(u8::from(*transfer));
            Raft::Vote
        }
        Body::VoteReply { granted } => {
            header.push(u8::from(*granted));
            Raft::VoteReply
        }
        Body::Append { prev, entries: metas, commit, round, lease_us } => {
            assert_eq!(metas.len(), entries.len(), "an Append leaves with the payloads of its entries");
            [prev.index, prev.term, *commit, *round].into_iter().for_each(&mut put);
            put_entries(&mut header, entries);
            // The field is left out without a lease. A release that predates leases refuses a frame that has it, and
            // so promises nothing.
            if *lease_us > 0 {
                header.extend_from_slice(&lease_us.to_le_bytes());
            }
            Raft::Append
        }
        Body::Appended { matched, round } => {
            put(*matched);
            put(*round);
            Raft::Appended
        }
        Body::Refused { prev, conflict, last, round } => {
            [*prev, conflict.index, conflict.term, *last, *round].into_iter().for_each(&mut put);
            Raft::Refused
        }
        Body::TimeoutNow => Raft::TimeoutNow,
        Body::Forgot { nonce } => {
            put(*nonce);
            Raft::Forgot
        }
        Body::Remember { nonce, through } => {
            put(*nonce);
            put(*through);
            Raft::Remember
        }
        Body::Missing { entry } => {
            put(entry.index);
            put(entry.term);
            Raft::Missing
        }
    };
    Encoded { kind: kind as u8, header, payloads: entries.iter().map(|e| e.payload.clone()).collect() }
}

/// Decodes a message and, for an `Append`, its verified entries. Their payloads are slices of `payload`.
pub(super) fn decode<'a>(
    kind: u8,
    header: &[u8],
    payload: impl Into<Payload<'a>>,
) -> Result<(Message, Vec<Entry>), WireError> {
    let payload = payload.into();
    let mut fields = Fields::new(kind, header);
    let term = fields.u64()?;
    let mut entries = Vec::new();
    let body = match Raft::try_from(kind)? {
        Raft::PreVote => Body::PreVote { last: fields.position()? },
        Raft::PreVoteReply => Body::PreVoteReply { granted: fields.bool()? },
        Raft::Vote => Body::Vote { last: fields.position()?, transfer: fields.bool()? },
        Raft::VoteReply => Body::VoteReply { granted: fields.bool()? },
        Raft::Append => {
            let prev = fields.position()?;
            let (commit, round) = (fields.u64()?, fields.u64()?);
            entries = decode_entries(&mut fields, prev.index, payload)?;
            let metas = entries.iter().map(entry_meta).collect::<Result<_, _>>()?;
            let lease_us = if fields.is_empty() { 0 } else { fields.u64()? };
            Body::Append { prev, entries: metas, commit, round, lease_us }
        }
        Raft::Appended => Body::Appended { matched: fields.u64()?, round: fields.u64()? },
        Raft::Refused => Body::Refused {
            prev: fields.u64()?,
            conflict: fields.position()?,
            last: fields.u64()?,
            round: fields.u64()?,
        },
        Raft::TimeoutNow => Body::TimeoutNow,
        Raft::Forgot => Body::Forgot { nonce: fields.u64()? },
        Raft::Remember => Body::Remember { nonce: fields.u64()?, through: fields.u64()? },
        Raft::Missing => Body::Missing { entry: fields.position()? },
    };
    fields.end()?;
    if kind != Raft::Append as u8 && !payload.bytes.is_empty() {
        return Err(WireError::Length { kind, length: header.len() + payload.bytes.len() });
    }
    Ok((Message { term, body }, entries))
}

/// Describes an entry to the core, which never sees payloads.
pub fn entry_meta(entry: &Entry) -> Result<EntryMeta, WireError> {
    let kind = match entry.kind {
        Kind::Normal => EntryKind::Normal,
        Kind::NoOp => EntryKind::NoOp,
        Kind::Membership => {
            let members = Members::decode(&entry.payload)
                .map_err(|error| WireError::Membership { index: entry.index, error })?;
            EntryKind::Membership(Arc::new(members.membership()))
        }
    };
    Ok(EntryMeta { term: entry.term, kind, bytes: entry.payload.len() as u32 })
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use redisraft_consensus::Position;

    fn entry(index: u64, payload: &'static [u8]) -> Entry {
        let payload_crc = crc32fast::hash(payload);
        Entry { index, term: 3, kind: Kind::Normal, payload: Bytes::from_static(payload), payload_crc }
    }

    fn append() -> (Message, Vec<Entry>) {
        let entries = vec![entry(8, b"one"), entry(9, b""), entry(10, b"three")];
        let metas = entries.iter().map(|e| entry_meta(e).unwrap()).collect();
        let prev = Position { index: 7, term: 2 };
        let body = Body::Append { prev, entries: metas, commit: 6, round: 11, lease_us: 0 };
        (Message { term: 4, body }, entries)
    }

    fn join(encoded: &Encoded) -> Bytes {
        Bytes::from(encoded.payloads.concat())
    }

    #[test]
    fn every_kind_of_message_comes_back_as_it_was() {
        let last = Position { index: 5, term: 2 };
        let bodies = [
            Body::PreVote { last },
            Body::PreVoteReply { granted: true },
            Body::Vote { last, transfer: true },
            Body::VoteReply { granted: false },
            Body::Appended { matched: 4, round: 9 },
            Body::Refused { prev: 9, conflict: last, last: 6, round: 3 },
            Body::TimeoutNow,
            Body::Forgot { nonce: u64::MAX },
            Body::Remember { nonce: 7, through: 12 },
            Body::Missing { entry: last },
        ];
        for body in bodies {
            let message = Message { term: 9, body };
            let encoded = encode(&message, &[]);
            let (decoded, entries) = decode(encoded.kind, &encoded.header, &Bytes::new()).unwrap();
            assert_eq!(decoded, message);
            assert!(entries.is_empty());
            let grown = decode(encoded.kind, &encoded.header, &Bytes::from_static(b"x"));
            assert!(matches!(grown, Err(WireError::Length { .. })), "only an append has a payload");
        }
    }

    #[test]
    fn an_append_carries_its_payloads() {
        let (message, entries) = append();
        let encoded = encode(&message, &entries);
        let (decoded, got) = decode(encoded.kind, &encoded.header, &join(&encoded)).unwrap();
        assert_eq!(decoded, message);
        assert_eq!(got.iter().map(|e| &e.payload[..]).collect::<Vec<_>>(), [&b"one"[..], b"", b"three"]);
    }

    #[test]
    fn a_lease_stands_at_the_end_of_an_append() {
        let (mut message, entries) = append();
        let without = encode(&message, &entries);
        let Body::Append { lease_us, .. } = &mut message.body else { panic!("{message:?}") };
        *lease_us = 1_000_000;
        let encoded = encode(&message, &entries);
        assert_eq!(encoded.header[..without.header.len()], without.header[..]);
        let (decoded, _) = decode(encoded.kind, &encoded.header, &join(&encoded)).unwrap();
        assert_eq!(decoded, message);
        let cut = &encoded.header[..encoded.header.len() - 1];
        assert!(decode(encoded.kind, cut, &join(&encoded)).is_err());
    }

    #[test]
    fn a_flipped_byte_anywhere_in_a_payload_is_refused() {
        let (message, entries) = append();
        let encoded = encode(&message, &entries);
        let good = join(&encoded);
        for i in 0..good.len() {
            let mut bad = good.to_vec();
            bad[i] ^= 1;
            let error = decode(encoded.kind, &encoded.header, &Bytes::from(bad)).unwrap_err();
            assert!(matches!(error, WireError::EntryChecksum { .. }), "{error}");
        }
    }

    #[test]
    fn a_cut_or_grown_frame_is_refused_and_never_panics() {
        let (message, entries) = append();
        let encoded = encode(&message, &entries);
        let payload = join(&encoded);
        for cut in 0..encoded.header.len() {
            assert!(decode(encoded.kind, &encoded.header[..cut], &payload).is_err());
        }
        for cut in 0..payload.len() {
            assert!(decode(encoded.kind, &encoded.header, &payload.slice(..cut)).is_err());
        }
        let grown = [&encoded.header[..], b"x"].concat();
        assert!(decode(encoded.kind, &grown, &payload).is_err());
        assert_eq!(decode(99, &encoded.header, &payload), Err(WireError::UnknownKind { kind: 99 }));
    }
}
