//! The frames with which a node fetches a copy of a damaged log entry from a peer.
//!
//! These frames bypass the consensus core, because an index and a term identify an entry under any leader.

use super::fields::{Fields, decode_entries, put_entries};
use super::kinds::Entry as Kind;
use super::{Encoded, Payload, WireError};
use redisraft_consensus::Position;
use redisraft_storage::log::Entry;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EntryFrame {
    /// Asks for the entry at this index, if it is of this term.
    Fetch(Position),
    /// The requested entry, or `None` if the peer does not have it or cannot read it.
    Fetched(Position, Option<Entry>),
}

pub(super) fn encode(frame: &EntryFrame) -> Encoded {
    let (kind, wanted, entries) = match frame {
        EntryFrame::Fetch(wanted) => (Kind::Fetch, wanted, None),
        EntryFrame::Fetched(wanted, entry) => (Kind::Fetched, wanted, Some(entry.as_slice())),
    };
    let mut header = Vec::with_capacity(48);
    header.extend_from_slice(&wanted.index.to_le_bytes());
    header.extend_from_slice(&wanted.term.to_le_bytes());
    if let Some(entries) = entries {
        put_entries(&mut header, entries);
    }
    let payloads = entries.unwrap_or_default().iter().map(|entry| entry.payload.clone()).collect();
    Encoded { kind: kind as u8, header, payloads }
}

/// # Errors
/// The frame is too short or too long, fails its checksum, or holds a different entry from the one it names.
pub(super) fn decode<'a>(
    kind: u8,
    header: &[u8],
    payload: impl Into<Payload<'a>>,
) -> Result<EntryFrame, WireError> {
    let payload = payload.into();
    let mut fields = Fields::new(kind, header);
    let wanted = fields.position()?;
    let frame = match Kind::try_from(kind)? {
        Kind::Fetch if payload.bytes.is_empty() => EntryFrame::Fetch(wanted),
        Kind::Fetch => return Err(WireError::Length { kind, length: header.len() + payload.bytes.len() }),
        Kind::Fetched => {
            let mut entries = decode_entries(&mut fields, wanted.index.saturating_sub(1), payload)?;
            let entry = entries.pop();
            let is_wanted = |entry: &Entry| (entry.index, entry.term) == (wanted.index, wanted.term);
            if !entries.is_empty() || entry.as_ref().is_some_and(|entry| !is_wanted(entry)) {
                return Err(WireError::NotTheEntry { index: wanted.index, term: wanted.term });
            }
            EntryFrame::Fetched(wanted, entry)
        }
    };
    fields.end()?;
    Ok(frame)
}

#[cfg(test)]
mod tests {
    use super::*;

    use bytes::Bytes;

    const WANTED: Position = Position { index: 7, term: 3 };

    fn entry(index: u64, term: u64) -> Entry {
        Entry::new(index, term, redisraft_storage::log::Kind::Normal, Bytes::from_static(b"payload"))
    }

    fn pass(frame: &EntryFrame) -> Result<EntryFrame, WireError> {
        let encoded = encode(frame);
        decode(encoded.kind, &encoded.header, &Bytes::from(encoded.payloads.concat()))
    }

    #[test]
    fn frames_come_back_as_they_were() {
        for frame in [
            EntryFrame::Fetch(WANTED),
            EntryFrame::Fetched(WANTED, None),
            EntryFrame::Fetched(WANTED, Some(entry(7, 3))),
        ] {
            assert_eq!(pass(&frame).as_ref(), Ok(&frame));
        }
    }

    #[test]
    fn an_answer_holds_the_entry_that_it_names() {
        let refused = Err(WireError::NotTheEntry { index: 7, term: 3 });
        assert_eq!(pass(&EntryFrame::Fetched(WANTED, Some(entry(7, 2)))), refused);
        let nothing = Position { index: 0, term: 0 };
        assert!(pass(&EntryFrame::Fetched(nothing, Some(entry(1, 0)))).is_err(), "there is no entry 0");
        let mut encoded = encode(&EntryFrame::Fetched(WANTED, None));
        encoded.header.truncate(16);
        put_entries(&mut encoded.header, &[entry(7, 3), entry(8, 3)]);
        let payload = Bytes::from_static(b"payloadpayload");
        assert_eq!(decode(Kind::Fetched as u8, &encoded.header, &payload), refused, "two entries");
    }

    #[test]
    fn what_is_cut_grown_or_flipped_is_refused() {
        let encoded = encode(&EntryFrame::Fetched(WANTED, Some(entry(7, 3))));
        let payload = Bytes::from(encoded.payloads.concat());
        for cut in 0..encoded.header.len() {
            assert!(decode(Kind::Fetched as u8, &encoded.header[..cut], &payload).is_err());
        }
        for cut in 0..payload.len() {
            assert!(decode(Kind::Fetched as u8, &encoded.header, &payload.slice(..cut)).is_err());
            let mut flipped = payload.to_vec();
            flipped[cut] ^= 4;
            assert!(decode(Kind::Fetched as u8, &encoded.header, &Bytes::from(flipped)).is_err());
        }
        let grown = [&encoded.header[..], b"x"].concat();
        assert!(decode(Kind::Fetched as u8, &grown, &payload).is_err());
        let asked = encode(&EntryFrame::Fetch(WANTED));
        assert!(decode(Kind::Fetch as u8, &asked.header, &payload).is_err(), "a question has no payload");
        assert!(decode(Kind::Fetch as u8, &grown, &Bytes::new()).is_err());
        assert_eq!(decode(5, &encoded.header, &payload), Err(WireError::UnknownKind { kind: 5 }));
    }
}
