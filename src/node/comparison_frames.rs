//! The frames by which nodes compare their datasets, see `comparison`.

use super::kinds::{COMPARE, DIFFERS, DIGEST, RENEW};
use super::server::{Digest, DIGEST_BYTES};
use super::wire::{Encoded, Fields, WireError};
use crate::consensus::{Index, Position};
use bytes::Bytes;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Frame {
    /// The leader asks for the digest of the dataset that holds the entries up to `at`, and no others.
    Compare { at: Position },
    /// The answer. `None`: the dataset was past that entry, or the server could not compute it.
    Digest { at: Position, digest: Option<Digest> },
    /// The leader tells a node that its dataset is not that of the majority.
    Differs { at: Position },
    /// A node with a wrong dataset asks the leader for a snapshot of entry `through` or a later one.
    Renew { through: Index },
}

/// Whether a frame of this kind is one of these.
pub fn is_kind(kind: u8) -> bool {
    matches!(kind, COMPARE | DIGEST | DIFFERS | RENEW)
}

pub fn encode(frame: &Frame) -> Encoded {
    let position = |at: &Position| [at.index.to_le_bytes(), at.term.to_le_bytes()].concat();
    let (kind, header) = match frame {
        Frame::Compare { at } => (COMPARE, position(at)),
        Frame::Digest { at, digest } => {
            (DIGEST, [position(at), digest.map_or(Vec::new(), Vec::from)].concat())
        }
        Frame::Differs { at } => (DIFFERS, position(at)),
        Frame::Renew { through } => (RENEW, through.to_le_bytes().to_vec()),
    };
    Encoded { kind, header, payloads: Vec::new() }
}

/// # Errors
/// What has another form than [`encode`] gives it.
pub fn decode(kind: u8, header: &[u8], payload: &Bytes) -> Result<Frame, WireError> {
    let mut fields = Fields::new(kind, header);
    let frame = match kind {
        COMPARE => Frame::Compare { at: fields.position()? },
        DIGEST => {
            let at = fields.position()?;
            let digest = match fields.is_empty() {
                true => None,
                false => Some(fields.take(DIGEST_BYTES)?.try_into().expect("as many bytes as were taken")),
            };
            Frame::Digest { at, digest }
        }
        DIFFERS => Frame::Differs { at: fields.position()? },
        RENEW => Frame::Renew { through: fields.u64()? },
        kind => return Err(WireError::UnknownKind { kind }),
    };
    fields.end()?;
    match payload.is_empty() {
        true => Ok(frame),
        false => Err(WireError::Length { kind, length: header.len() + payload.len() }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_come_back_and_nothing_else_does() {
        let at = Position { index: 7, term: 3 };
        for frame in [
            Frame::Compare { at },
            Frame::Digest { at, digest: None },
            Frame::Digest { at, digest: Some([9; DIGEST_BYTES]) },
            Frame::Differs { at },
            Frame::Renew { through: u64::MAX },
        ] {
            let Encoded { kind, mut header, .. } = encode(&frame);
            assert!(is_kind(kind));
            assert_eq!(decode(kind, &header, &Bytes::new()), Ok(frame));
            assert!(decode(kind, &header, &Bytes::from_static(b"x")).is_err());
            assert!(
                decode(kind, &header[..header.len() - 1], &Bytes::new()).is_err(),
                "{frame:?}, cut short"
            );
            assert!(decode(1, &header, &Bytes::new()).is_err());
            header.push(0);
            assert!(decode(kind, &header, &Bytes::new()).is_err(), "{frame:?}, drawn out");
        }
    }
}
