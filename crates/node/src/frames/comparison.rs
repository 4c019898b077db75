//! The frames with which nodes compare their datasets; see `node/repair/datasets.rs`.

use super::fields::Fields;
use super::kinds::Comparison as Kind;
use super::{Encoded, WireError};
use bytes::Bytes;
use redisraft_consensus::{Index, Position};
use redisraft_model::dataset::digest::{DIGEST_BYTES, Digest, ModuleValues};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ComparisonFrame {
    /// The leader asks for the digest of the dataset exactly at entry `at`.
    Compare { at: Position },
    /// The reply to `Compare`. The digest is `None` if the dataset was past that entry or the server failed.
    Digest { at: Position, digest: Option<Digest> },
    /// Precedes `Digest`.
    Values { at: Position, values: ModuleValues },
    /// Precedes a `Differs` of either family if the leader's dataset prevails, although the majority has another.
    Overruled { at: Position },
    /// The leader tells a node that its dataset is to be replaced.
    Differs { at: Position },
    /// A witness, or a node with a wrong dataset, asks the leader for a snapshot of entry `through` or a later one.
    Renew { through: Index },
}

pub(super) fn encode(frame: &ComparisonFrame) -> Encoded {
    let position = |at: &Position| [at.index.to_le_bytes(), at.term.to_le_bytes()].concat();
    let (kind, header) = match frame {
        ComparisonFrame::Compare { at } => (Kind::Compare, position(at)),
        ComparisonFrame::Digest { at, digest } => {
            (Kind::Digest, [position(at), digest.map_or(Vec::new(), Vec::from)].concat())
        }
        ComparisonFrame::Values { at, values } => {
            (Kind::Values, [&position(at)[..], &values.readers, &values.digest].concat())
        }
        ComparisonFrame::Overruled { at } => (Kind::Overruled, position(at)),
        ComparisonFrame::Differs { at } => (Kind::Differs, position(at)),
        ComparisonFrame::Renew { through } => (Kind::Renew, through.to_le_bytes().to_vec()),
    };
    Encoded { kind: kind as u8, header, payloads: Vec::new() }
}

/// # Errors
/// The bytes are not in the form that [`encode`] writes.
pub(super) fn decode(kind: u8, header: &[u8], payload: &Bytes) -> Result<ComparisonFrame, WireError> {
    let mut fields = Fields::new(kind, header);
    let frame = match Kind::try_from(kind)? {
        Kind::Compare => ComparisonFrame::Compare { at: fields.position()? },
        Kind::Digest => {
            let at = fields.position()?;
            let digest = match fields.is_empty() {
                true => None,
                false => Some(digest(&mut fields)?),
            };
            ComparisonFrame::Digest { at, digest }
        }
        Kind::Values => ComparisonFrame::Values {
            at: fields.position()?,
            values: ModuleValues { readers: digest(&mut fields)?, digest: digest(&mut fields)? },
        },
        Kind::Overruled => ComparisonFrame::Overruled { at: fields.position()? },
        Kind::Differs => ComparisonFrame::Differs { at: fields.position()? },
        Kind::Renew => ComparisonFrame::Renew { through: fields.u64()? },
    };
    fields.end()?;
    match payload.is_empty() {
        true => Ok(frame),
        false => Err(WireError::Length { kind, length: header.len() + payload.len() }),
    }
}

fn digest(fields: &mut Fields) -> Result<Digest, WireError> {
    Ok(fields.take(DIGEST_BYTES)?.try_into().expect("as many bytes as were taken"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_come_back_and_nothing_else_does() {
        let at = Position { index: 7, term: 3 };
        for frame in [
            ComparisonFrame::Compare { at },
            ComparisonFrame::Digest { at, digest: None },
            ComparisonFrame::Digest { at, digest: Some([9; DIGEST_BYTES]) },
            ComparisonFrame::Values {
                at,
                values: ModuleValues { readers: [1; DIGEST_BYTES], digest: [2; DIGEST_BYTES] },
            },
            ComparisonFrame::Overruled { at },
            ComparisonFrame::Differs { at },
            ComparisonFrame::Renew { through: u64::MAX },
        ] {
            let Encoded { kind, mut header, .. } = encode(&frame);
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
