//! The frame with which a member tells its leader what its watchers look for (`frontend/keyspace/expiries.rs`).

use super::fields::Fields;
use super::kinds::Watched as Kind;
use super::{Encoded, WireError};
use bytes::Bytes;
use redisraft_model::effects::sieve::{Clue, Place};

/// No clue is longer than its pattern.
const MAX_CLUE_BYTES: usize = 512;
const PLACES: [Place; 3] = [Place::Whole, Place::Start, Place::Anywhere];

pub(super) fn encode(clues: &[Clue]) -> Encoded {
    let mut payload = Vec::new();
    for Clue { database, place, bytes } in clues {
        let place = PLACES.iter().position(|it| it == place).expect("all places are listed");
        payload.extend([*database, place as u32, bytes.len() as u32].into_iter().flat_map(u32::to_le_bytes));
        payload.extend_from_slice(bytes);
    }
    Encoded { kind: Kind::Clues as u8, header: Vec::new(), payloads: vec![payload.into()] }
}

/// # Errors
/// The bytes are not in the form that [`encode`] writes.
pub(super) fn decode(kind: u8, header: &[u8], payload: &Bytes) -> Result<Vec<Clue>, WireError> {
    let Kind::Clues = Kind::try_from(kind)?;
    Fields::new(kind, header).end()?;
    let (mut fields, mut clues) = (Fields::new(kind, payload), Vec::new());
    while !fields.is_empty() {
        let (database, place, length) = (fields.u32()?, fields.u32()? as usize, fields.u32()? as usize);
        let place = PLACES.get(place).filter(|_| length <= MAX_CLUE_BYTES);
        let place = *place.ok_or(WireError::Length { kind, length: payload.len() })?;
        clues.push(Clue { database, place, bytes: fields.take(length)?.into() });
    }
    Ok(clues)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clues_come_back_and_nothing_else_does() {
        let clues = [Clue::all_of(3, b"a*b"), Clue::all_of(0, b"lock")].concat();
        let Encoded { kind, payloads, .. } = encode(&clues);
        assert_eq!(decode(kind, &[], &payloads[0]), Ok(clues));
        assert!(decode(kind, &[0], &payloads[0]).is_err());
        assert!(decode(kind, &[], &payloads[0].slice(1..)).is_err());
        assert!(
            decode(kind, &[], &encode(&Clue::all_of(0, &[b'k'; MAX_CLUE_BYTES + 1])).payloads[0]).is_err()
        );
    }
}
