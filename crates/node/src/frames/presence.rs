//! The frames with which a process says where it is and what it holds; see `node/clones/mod.rs`.

use super::fields::Fields;
use super::kinds::Presence as Kind;
use super::membership::{END, format_addresses, parse_addresses};
use super::{Encoded, WireError, health};
use bytes::Bytes;
use redisraft_consensus::{Index, Position};
use redisraft_model::cluster::address::Addresses;
use redisraft_model::status::health::Health;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PresenceFrame {
    /// Sent to each peer when the link to it comes up, and repeated for as long as it is up.
    Presence(Presence),
    /// A second process with the receiver's id has called the sender, and gave these addresses.
    Duplicate(Addresses),
}

/// A process's report about itself. It is the only frame that is read from a process which does not count.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Presence {
    pub addresses: Addresses,
    /// The end of its log.
    pub last: Position,
    /// Its log is committed and durable up to here, so its directory never again ends before this entry.
    pub held: Index,
    /// Its own log has it at another peer address.
    pub is_displaced: bool,
    /// Its log is known to lack acknowledged entries, so it does not vote.
    pub is_recovering: bool,
    /// It knows that it is a clone, and asks for no move.
    pub is_clone: bool,
    /// It leads, or hears a leader.
    pub has_leader: bool,
    /// It has lately had a frame from the receiver.
    pub hears_you: bool,
    pub health: Health,
}

pub(super) fn encode(frame: &PresenceFrame) -> Encoded {
    let (kind, mut header, addresses) = match frame {
        PresenceFrame::Presence(presence) => {
            let Presence { last, held, is_displaced, is_recovering, is_clone, has_leader, hears_you, .. } =
                *presence;
            let mut header = [last.index, last.term, held].map(u64::to_le_bytes).concat();
            header.extend([is_displaced, is_recovering, is_clone, has_leader, hears_you].map(u8::from));
            health::put(&mut header, &presence.health);
            (Kind::Presence, header, &presence.addresses)
        }
        PresenceFrame::Duplicate(addresses) => (Kind::Duplicate, Vec::new(), addresses),
    };
    header.extend((format_addresses(addresses) + END).into_bytes());
    Encoded { kind: kind as u8, header, payloads: Vec::new() }
}

/// # Errors
/// The bytes are not in the form that [`encode`] writes.
pub(super) fn decode(kind: u8, header: &[u8], payload: &Bytes) -> Result<PresenceFrame, WireError> {
    let addresses = |fields: Fields| {
        let text = std::str::from_utf8(fields.rest()).ok().and_then(|text| text.strip_suffix(END));
        let addresses = text.filter(|_| payload.is_empty()).and_then(parse_addresses);
        addresses.ok_or(WireError::Length { kind, length: header.len() + payload.len() })
    };
    let mut fields = Fields::new(kind, header);
    match Kind::try_from(kind)? {
        Kind::Presence => Ok(PresenceFrame::Presence(Presence {
            last: fields.position()?,
            held: fields.u64()?,
            is_displaced: fields.bool()?,
            is_recovering: fields.bool()?,
            is_clone: fields.bool()?,
            has_leader: fields.bool()?,
            hears_you: fields.bool()?,
            health: health::take(&mut fields)?,
            addresses: addresses(fields)?,
        })),
        Kind::Duplicate => addresses(fields).map(PresenceFrame::Duplicate),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_come_back_and_nothing_shorter_or_longer_does() {
        let addresses = Addresses::new("host:5000", "[::1]:15000");
        let plain = Presence {
            addresses: addresses.clone(),
            last: Position { index: 9, term: 3 },
            held: 7,
            ..Presence::default()
        };
        let flags: [fn(&mut Presence) -> &mut bool; 5] = [
            |it| &mut it.is_displaced,
            |it| &mut it.is_recovering,
            |it| &mut it.is_clone,
            |it| &mut it.has_leader,
            |it| &mut it.hears_you,
        ];
        let flagged = flags.map(|flag| {
            let mut presence = plain.clone();
            *flag(&mut presence) = true;
            PresenceFrame::Presence(presence)
        });
        for frame in flagged.into_iter().chain([PresenceFrame::Duplicate(addresses)]) {
            let Encoded { kind, header, .. } = encode(&frame);
            assert_eq!(decode(kind, &header, &Bytes::new()).as_ref(), Ok(&frame));
            assert!((0..header.len()).all(|end| decode(kind, &header[..end], &Bytes::new()).is_err()));
            assert!(
                (0..=u8::MAX)
                    .all(|more| decode(kind, &[&header[..], &[more]].concat(), &Bytes::new()).is_err())
            );
            assert!(decode(kind, &header, &Bytes::from_static(b"x")).is_err());
        }
    }
}
