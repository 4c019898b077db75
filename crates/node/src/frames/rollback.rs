//! The frames with which a deposed leader gets the states of single keys; see `node/replication/rollback/`.
//!
//! Keys and states are in the payload, and the header begins with its checksum.

use super::fields::Fields;
use super::kinds::Rollback as Kind;
use super::{Encoded, WireError};
use bytes::Bytes;
use redisraft_consensus::Position;
use redisraft_model::dataset::rollback::{Key, KeyState, MAX_ASKED_KEYS};
use redisraft_model::server::version::Server;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RollbackFrame {
    /// A node that runs in `server` asks its leader for the states of these keys.
    Ask { server: Option<Server>, keys: Vec<Key> },
    /// The states of the first of those keys, or of all, in the dataset of entry `at`.
    States { at: Position, states: Vec<KeyState> },
    /// The node must reload its dataset, for this reason.
    Refused { reason: String },
}

pub(super) fn encode(frame: &RollbackFrame) -> Encoded {
    let mut payload = Vec::new();
    let (kind, text) = match frame {
        RollbackFrame::Ask { server, keys } => {
            keys.iter().for_each(|key| put_key(&mut payload, key));
            (Kind::Ask, server.map_or(String::new(), |server| server.to_string()))
        }
        RollbackFrame::States { at, states } => {
            payload.extend([at.index, at.term].into_iter().flat_map(u64::to_le_bytes));
            for KeyState { key, dump, expiry_ms } in states {
                put_key(&mut payload, key);
                payload.extend(expiry_ms.to_le_bytes());
                put_bytes(&mut payload, dump.as_deref().unwrap_or_default());
            }
            (Kind::States, String::new())
        }
        RollbackFrame::Refused { reason } => (Kind::Refused, reason.clone()),
    };
    with_checksum(kind as u8, &text, payload)
}

/// A frame whose header has the checksum of `payload`, and then `text`.
pub(super) fn with_checksum(kind: u8, text: &str, payload: Vec<u8>) -> Encoded {
    let header = [&crc32fast::hash(&payload).to_le_bytes(), text.as_bytes()].concat();
    Encoded { kind, header, payloads: vec![payload.into()] }
}

/// The text of a frame that [`with_checksum`] has made.
pub(super) fn checked_text(kind: u8, header: &[u8], payload: &[u8]) -> Result<String, WireError> {
    let mut header = Fields::new(kind, header);
    let (expected, found) = (header.u32()?, crc32fast::hash(payload));
    match expected == found {
        true => Ok(String::from_utf8_lossy(header.rest()).into()),
        false => Err(WireError::PayloadChecksum { kind, expected, found }),
    }
}

pub(super) fn put_key(out: &mut Vec<u8>, key: &Key) {
    out.extend(key.database.to_le_bytes());
    put_bytes(out, &key.name);
}

fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    out.extend((bytes.len() as u32).to_le_bytes());
    out.extend_from_slice(bytes);
}

/// # Errors
/// The bytes are not in the form that [`encode`] writes.
pub(super) fn decode(kind: u8, header: &[u8], payload: &Bytes) -> Result<RollbackFrame, WireError> {
    let (text, mut fields) = (checked_text(kind, header, payload)?, Fields::new(kind, payload));
    let frame = match Kind::try_from(kind)? {
        Kind::Ask => RollbackFrame::Ask { server: text.parse().ok(), keys: list(&mut fields, key)? },
        Kind::States => RollbackFrame::States { at: fields.position()?, states: list(&mut fields, state)? },
        Kind::Refused => RollbackFrame::Refused { reason: text },
    };
    fields.end()?;
    Ok(frame)
}

/// Reads the items up to the end, or up to their limit.
pub(super) fn list<T>(
    fields: &mut Fields,
    item: fn(&mut Fields) -> Result<T, WireError>,
) -> Result<Vec<T>, WireError> {
    std::iter::from_fn(|| (!fields.is_empty()).then(|| item(fields))).take(MAX_ASKED_KEYS).collect()
}

fn bytes(fields: &mut Fields) -> Result<Vec<u8>, WireError> {
    let length = fields.u32()? as usize;
    Ok(fields.take(length)?.to_vec())
}

pub(super) fn key(fields: &mut Fields) -> Result<Key, WireError> {
    Ok(Key { database: fields.u32()?, name: bytes(fields)? })
}

/// No dump is empty.
fn state(fields: &mut Fields) -> Result<KeyState, WireError> {
    let (key, expiry_ms, dump) = (key(fields)?, fields.u64()?, bytes(fields)?);
    Ok(KeyState { key, expiry_ms, dump: Some(dump).filter(|dump| !dump.is_empty()) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_arrive_as_they_were_sent_and_no_changed_payload_does() {
        let key = |name: &str| Key { database: 3, name: name.into() };
        let states = vec![
            KeyState { key: key("a"), dump: Some(b"dump".into()), expiry_ms: 7 },
            KeyState { key: key(""), dump: None, expiry_ms: 0 },
        ];
        for frame in [
            RollbackFrame::Ask { server: "valkey 9.1.2".parse().ok(), keys: vec![key("a"), key("")] },
            RollbackFrame::States { at: Position { index: 9, term: 2 }, states },
            RollbackFrame::Refused { reason: "it is long".into() },
        ] {
            let Encoded { kind, header, payloads } = encode(&frame);
            assert_eq!(decode(kind, &header, &payloads[0]), Ok(frame));
            for at in 0..payloads[0].len() {
                let mut changed = payloads[0].to_vec();
                changed[at] ^= 1;
                assert!(decode(kind, &header, &changed.into()).is_err());
            }
        }
        let many = encode(&RollbackFrame::Ask { server: None, keys: vec![key("a"); MAX_ASKED_KEYS + 1] });
        assert!(decode(many.kind, &many.header, &many.payloads[0]).is_err());
    }
}
