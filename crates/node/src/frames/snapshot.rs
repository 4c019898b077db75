//! The frames that transfer a snapshot. The receiver requests each part, so it controls how much is in flight and can
//! resume after a lost connection.
//!
//! ```text
//!   leader  -- Offer: what it is -->            peer
//!           <-- Want id, offset -- (window) --
//!           -- Part id, offset, bytes -->
//! ```

use super::fields::Fields;
use super::kinds::Snapshot as Kind;
use super::{Encoded, WireError};
use bytes::Bytes;
use redisraft_storage::snapshot::{About, Id};
use std::path::Path;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SnapshotFrame {
    /// Describes a snapshot that the receiver needs. Repeated until the receiver has it.
    Offer(Box<About>),
    /// Requests at most `bytes` bytes from `offset` on.
    Want {
        id: Id,
        offset: u64,
        bytes: u32,
    },
    Part {
        id: Id,
        offset: u64,
        bytes: Bytes,
    },
}

fn put_id(header: &mut Vec<u8>, id: Id, offset: u64) {
    for value in [id.index, id.term, id.bytes, u64::from(id.crc), offset] {
        header.extend_from_slice(&value.to_le_bytes());
    }
}

pub(super) fn encode(frame: &SnapshotFrame) -> Encoded {
    let mut header = Vec::with_capacity(48);
    let (kind, payloads) = match frame {
        SnapshotFrame::Offer(about) => {
            header = about.encode();
            (Kind::Offer, Vec::new())
        }
        SnapshotFrame::Want { id, offset, bytes } => {
            put_id(&mut header, *id, *offset);
            header.extend_from_slice(&bytes.to_le_bytes());
            (Kind::Want, Vec::new())
        }
        SnapshotFrame::Part { id, offset, bytes } => {
            put_id(&mut header, *id, *offset);
            header.extend_from_slice(&crc32fast::hash(bytes).to_le_bytes());
            (Kind::Part, vec![bytes.clone()])
        }
    };
    Encoded { kind: kind as u8, header, payloads }
}

fn id_and_offset(fields: &mut Fields) -> Result<(Id, u64), WireError> {
    let (index, term, bytes) = (fields.u64()?, fields.u64()?, fields.u64()?);
    let crc = fields.u64()? as u32;
    Ok((Id { index, term, bytes, crc }, fields.u64()?))
}

/// # Errors
/// The frame is too short or too long, or fails its checksum.
pub(super) fn decode(kind: u8, header: &[u8], payload: &Bytes) -> Result<SnapshotFrame, WireError> {
    let mut fields = Fields::new(kind, header);
    let frame = match Kind::try_from(kind)? {
        Kind::Offer if payload.is_empty() => {
            let about = About::decode(header, Path::new("a peer's offer"));
            return about
                .map(|about| SnapshotFrame::Offer(Box::new(about)))
                .map_err(|error| WireError::Offer { error: error.to_string() });
        }
        Kind::Want if payload.is_empty() => {
            let (id, offset) = id_and_offset(&mut fields)?;
            SnapshotFrame::Want { id, offset, bytes: fields.u32()? }
        }
        Kind::Offer | Kind::Want => {
            return Err(WireError::Length { kind, length: header.len() + payload.len() });
        }
        Kind::Part => {
            let (id, offset) = id_and_offset(&mut fields)?;
            let (expected, found) = (fields.u32()?, crc32fast::hash(payload));
            if expected != found {
                return Err(WireError::PartChecksum { offset, expected, found });
            }
            SnapshotFrame::Part { id, offset, bytes: payload.clone() }
        }
    };
    fields.end()?;
    Ok(frame)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn about() -> About {
        About {
            id: Id { index: 9, term: 3, bytes: 100, crc: 7 },
            cluster_id: "c".repeat(32),
            members: Bytes::from_static(b"m"),
            used_ids: vec![4],
        }
    }

    fn frames() -> [SnapshotFrame; 3] {
        let id = about().id;
        [
            SnapshotFrame::Offer(Box::new(about())),
            SnapshotFrame::Want { id, offset: 5, bytes: 64 },
            SnapshotFrame::Part { id, offset: 5, bytes: Bytes::from_static(b"part") },
        ]
    }

    #[test]
    fn frames_come_back_as_they_were() {
        for frame in frames() {
            let encoded = encode(&frame);
            let decoded = decode(encoded.kind, &encoded.header, &Bytes::from(encoded.payloads.concat()));
            assert_eq!(decoded, Ok(frame));
        }
    }

    #[test]
    fn what_is_cut_grown_or_flipped_is_refused() {
        for frame in frames() {
            let encoded = encode(&frame);
            let payload = Bytes::from(encoded.payloads.concat());
            for cut in 0..encoded.header.len() {
                assert!(decode(encoded.kind, &encoded.header[..cut], &payload).is_err(), "{frame:?}");
            }
            assert!(decode(encoded.kind, &[&encoded.header[..], b"x"].concat(), &payload).is_err());
            let other = Bytes::from([&payload[..], b"x"].concat());
            assert!(decode(encoded.kind, &encoded.header, &other).is_err());
        }
    }
}
