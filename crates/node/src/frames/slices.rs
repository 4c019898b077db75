//! The frames with which nodes compare their datasets in slices; see `node/repair/slices/`.
//!
//! The header begins with the checksum of the payload, in which a flipped bit would pass for a difference.

use super::fields::Fields;
use super::kinds::Slices as Kind;
use super::{Encoded, WireError};
use bytes::{BufMut, Bytes};
use redisraft_consensus::Position;
use redisraft_model::dataset::slices::{ItemDigest, Readout, Unread};

/// The bytes of one [`ItemDigest`]: a tag and a number.
const SEEN_BYTES: usize = 9;
/// The longest description of a difference.
const TEXT_BYTES: usize = 1024;

/// Names a slice. Several may be read at one entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SliceId {
    pub at: Position,
    /// The leader's attempt.
    pub number: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SliceFrame {
    /// The leader asks for these items as they are exactly at the slice's entry. `is_last`: they end the keyspace.
    Read { id: SliceId, items: Bytes, is_last: bool },
    /// The reply to `Read`.
    Reply { id: SliceId, readout: Result<Readout, Unread> },
    /// The leader tells a node that its dataset is to be replaced. `text` names the key.
    Differs { id: SliceId, text: String },
}

pub(super) fn encode(frame: &SliceFrame) -> Encoded {
    let (SliceFrame::Read { id, .. } | SliceFrame::Reply { id, .. } | SliceFrame::Differs { id, .. }) = frame;
    let mut header = [id.at.index, id.at.term, id.number].map(u64::to_le_bytes).concat();
    let (kind, payloads) = match frame {
        SliceFrame::Read { items, is_last, .. } => {
            header.push((*is_last).into());
            (Kind::Read, vec![items.clone()])
        }
        SliceFrame::Reply { readout: Ok(Readout { seen, readers, listed, cursor }), .. } => {
            header.put_u64_le(*readers);
            header.put_u64_le(*cursor);
            header.put_u32_le(seen.len() as u32);
            let mut bytes = Vec::with_capacity(seen.len() * SEEN_BYTES);
            for seen in seen {
                let (tag, number) = match seen {
                    ItemDigest::Missing => (0, 0),
                    ItemDigest::Value(number) => (1, *number),
                    ItemDigest::Unknown => (2, 0),
                };
                bytes.put_u8(tag);
                bytes.put_u64_le(number);
            }
            (Kind::Readout, vec![bytes.into(), listed.clone()])
        }
        SliceFrame::Reply { readout: Err(unread), .. } => {
            header.push((*unread == Unread::Unable).into());
            (Kind::Unread, Vec::new())
        }
        SliceFrame::Differs { text, .. } => (Kind::Differs, vec![text.clone().into()]),
    };
    let mut checksum = crc32fast::Hasher::new();
    for payload in &payloads {
        checksum.update(payload);
    }
    Encoded { kind: kind as u8, header: [&checksum.finalize().to_le_bytes(), &header[..]].concat(), payloads }
}

/// # Errors
/// The bytes are not in the form that [`encode`] writes.
pub(super) fn decode(kind: u8, header: &[u8], payload: &Bytes) -> Result<SliceFrame, WireError> {
    let malformed = || WireError::Length { kind, length: header.len() + payload.len() };
    let mut fields = Fields::new(kind, header);
    let (expected, found) = (fields.u32()?, crc32fast::hash(payload));
    if expected != found {
        return Err(WireError::PayloadChecksum { kind, expected, found });
    }
    let id = SliceId { at: fields.position()?, number: fields.u64()? };
    let frame = match Kind::try_from(kind)? {
        Kind::Read => SliceFrame::Read { id, items: payload.clone(), is_last: fields.bool()? },
        Kind::Readout => {
            let (readers, cursor, length) =
                (fields.u64()?, fields.u64()?, fields.u32()? as usize * SEEN_BYTES);
            let seen = payload.get(..length).ok_or_else(malformed)?.as_chunks::<SEEN_BYTES>().0.iter().map(
                |bytes| match bytes[0] {
                    0 => ItemDigest::Missing,
                    1 => ItemDigest::Value(u64::from_le_bytes(bytes[1..].try_into().expect("eight bytes"))),
                    _ => ItemDigest::Unknown,
                },
            );
            let readout = Readout { seen: seen.collect(), readers, listed: payload.slice(length..), cursor };
            SliceFrame::Reply { id, readout: Ok(readout) }
        }
        Kind::Unread if payload.is_empty() => SliceFrame::Reply {
            id,
            readout: Err(if fields.bool()? { Unread::Unable } else { Unread::NotNow }),
        },
        Kind::Differs
            if payload.len() <= TEXT_BYTES && payload.iter().all(|byte| (b' '..=b'~').contains(byte)) =>
        {
            SliceFrame::Differs { id, text: String::from_utf8_lossy(payload).into() }
        }
        Kind::Unread | Kind::Differs => return Err(malformed()),
    };
    fields.end()?;
    Ok(frame)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_come_back_and_nothing_else_does() {
        let id = SliceId { at: Position { index: 7, term: 3 }, number: 5 };
        let seen = vec![ItemDigest::Missing, ItemDigest::Value(u64::MAX), ItemDigest::Unknown];
        let readout = Readout { seen, readers: 1, listed: "keys".into(), cursor: 2 };
        for frame in [
            SliceFrame::Read { id, items: "items".into(), is_last: true },
            SliceFrame::Reply { id, readout: Ok(readout) },
            SliceFrame::Reply { id, readout: Err(Unread::Unable) },
            SliceFrame::Reply { id, readout: Err(Unread::NotNow) },
            SliceFrame::Differs {
                id,
                text: redisraft_model::dataset::slices::key_name(u32::MAX, &[0; 999]) + " is changed",
            },
        ] {
            let Encoded { kind, mut header, payloads } = encode(&frame);
            let payload = Bytes::from(payloads.concat());
            assert_eq!(decode(kind, &header, &payload).as_ref(), Ok(&frame));
            assert!(decode(kind, &header[..header.len() - 1], &payload).is_err(), "{frame:?}, cut short");
            let mut flipped = payload.to_vec();
            match flipped.last_mut() {
                Some(byte) => *byte ^= 1,
                None => flipped.push(0),
            }
            assert!(decode(kind, &header, &flipped.into()).is_err(), "{frame:?}, with another payload");
            header.push(0);
            assert!(decode(kind, &header, &payload).is_err(), "{frame:?}, drawn out");
        }
    }
}
