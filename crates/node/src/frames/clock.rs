//! The frames with which nodes compare their clocks; see `node/peers/clocks.rs`.

use super::fields::Fields;
use super::kinds::Clock as Kind;
use super::{Encoded, WireError};
use bytes::Bytes;
use redisraft_consensus::Term;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClockFrame {
    /// Asks for the time of day. `asked_us` is the sender's monotonic time, which the answer repeats.
    Ask { asked_us: u64 },
    /// `is_trusted` says that the sender's clock has agreed with a majority, and has not jumped since.
    Time { asked_us: u64, time_ms: u64, is_trusted: bool },
    /// An administrator has forced a hand-over to the receiver, which may serve in `term` whatever its clock shows.
    Excuse { term: Term },
}

pub(super) fn encode(frame: &ClockFrame) -> Encoded {
    let (kind, header) = match *frame {
        ClockFrame::Ask { asked_us } => (Kind::Ask, asked_us.to_le_bytes().to_vec()),
        ClockFrame::Time { asked_us, time_ms, is_trusted } => {
            (Kind::Time, [&asked_us.to_le_bytes()[..], &time_ms.to_le_bytes(), &[is_trusted.into()]].concat())
        }
        ClockFrame::Excuse { term } => (Kind::Excuse, term.to_le_bytes().to_vec()),
    };
    Encoded { kind: kind as u8, header, payloads: Vec::new() }
}

/// # Errors
/// The bytes are not in the form that [`encode`] writes.
pub(super) fn decode(kind: u8, header: &[u8], payload: &Bytes) -> Result<ClockFrame, WireError> {
    let mut fields = Fields::new(kind, header);
    let frame = match Kind::try_from(kind)? {
        Kind::Ask => ClockFrame::Ask { asked_us: fields.u64()? },
        Kind::Time => {
            ClockFrame::Time { asked_us: fields.u64()?, time_ms: fields.u64()?, is_trusted: fields.bool()? }
        }
        Kind::Excuse => ClockFrame::Excuse { term: fields.u64()? },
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
    fn frames_are_decoded_as_they_were_encoded_and_no_other_length_is() {
        let time = ClockFrame::Time { asked_us: 7, time_ms: u64::MAX, is_trusted: true };
        for frame in [ClockFrame::Ask { asked_us: 7 }, time, ClockFrame::Excuse { term: 3 }] {
            let Encoded { kind, header, .. } = encode(&frame);
            assert_eq!(decode(kind, &header, &Bytes::new()), Ok(frame));
            assert!(decode(kind, &header, &Bytes::from_static(b"x")).is_err());
            assert!(decode(kind, &header[1..], &Bytes::new()).is_err());
            assert!(decode(kind, &[&header[..], &[0]].concat(), &Bytes::new()).is_err());
        }
    }
}
