//! The numbers that identify the kinds of frames on the wire.
//!
//! Each family of frames owns a range of kinds. A released kind never changes its number or its form.

use crate::link::{FIRST_VERSION, INCARNATIONS_VERSION};
use std::ops::RangeInclusive;

// Frame::Raft: 1 to 31.
pub const PRE_VOTE: u8 = 1;
pub const PRE_VOTE_REPLY: u8 = 2;
pub const VOTE: u8 = 3;
pub const VOTE_REPLY: u8 = 4;
pub const APPEND: u8 = 5;
pub const APPENDED: u8 = 6;
pub const REFUSED: u8 = 7;
pub const TIMEOUT_NOW: u8 = 8;
pub const FORGOT: u8 = 9;
pub const REMEMBER: u8 = 10;
pub const MISSING: u8 = 11;

// Frame::Entry: 32 to 47.
pub const FETCH: u8 = 32;
pub const FETCHED: u8 = 33;

// Frame::Membership: 48 to 63.
pub const NOTICES: RangeInclusive<u8> = 48..=63;
pub const MY_ADDRESS: u8 = 48;
pub const REMOVE_ME: u8 = 49;
pub const REMOVE_REFUSED: u8 = 50;
pub const YOU_WERE_REMOVED: u8 = 51;
pub const ADDRESS_OF: u8 = 52;
pub const FACTS: u8 = 53;

// Frame::Snapshot: 64 to 79.
pub const OFFER: u8 = 64;
pub const WANT: u8 = 65;
pub const PART: u8 = 66;

// Frame::Read: 80 to 95.
pub const READ_ASK: u8 = 80;
pub const READ_INDEX: u8 = 81;

// Frame::Comparison: 96 to 111.
pub const COMPARE: u8 = 96;
pub const DIGEST: u8 = 97;
pub const DIFFERS: u8 = 98;
pub const RENEW: u8 = 99;
pub const VALUES: u8 = 100;

// Frame::Presence: 112 to 127.
pub const PRESENCE: u8 = 112;
pub const DUPLICATE: u8 = 113;

// Frame::Sharing: 160 to 164.
pub const CONFIG_ASK: u8 = 160;
pub const CONFIG_OUTCOME: u8 = 161;
pub const CONFIG_CHECK: u8 = 162;
pub const CONFIG_CHECKED: u8 = 163;
pub const CONFIG_PROFILE: u8 = 164;

// Frame::Rotation: 176 to 191.
pub const ROTATE: u8 = 176;
pub const ROTATED: u8 = 177;
pub const SECRETS_ASK: u8 = 178;
pub const SECRETS_HELD: u8 = 179;
pub const SECRETS_ORDER: u8 = 180;

/// The protocol version that introduced this kind. Peers with a lower version are never sent it.
pub fn since(kind: u8) -> u32 {
    match kind {
        FACTS | COMPARE | DIGEST | DIFFERS | RENEW => 2,
        PRESENCE | DUPLICATE | VALUES => INCARNATIONS_VERSION,
        CONFIG_ASK..=CONFIG_PROFILE => INCARNATIONS_VERSION,
        ROTATE..=SECRETS_ORDER => INCARNATIONS_VERSION,
        _ => FIRST_VERSION,
    }
}
