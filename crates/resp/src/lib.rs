//! RESP2, as used by clients, between peers, and on the local links to Redis. Forwarded replies may be RESP3.
//!
//! Every parser has three outcomes: complete, incomplete, invalid. A received length is checked against a limit before
//! it is used, and no memory is allocated ahead of the bytes themselves.
//!
#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

#[doc(hidden)]
pub mod blocking;
mod command;
mod effects;
mod encode;
mod info;
pub mod limits;
mod part;
mod reply;
mod slot;
mod walk;

pub use command::{CommandParser, Limits, parse_command};
pub use effects::{Effect, EffectWalk, effects};
pub use encode::{CRLF, encode_command, write_array_header, write_bulk, write_bulk_header};
pub use info::{DatabaseInfo, info_databases, info_field};
pub use part::{Part, ReplyEnd, parse_part};
pub use reply::{Reply, parse_long_reply, parse_reply};
pub use slot::{crc16, key_slot};
pub use walk::CommandWalk;

/// Why input is not valid RESP or exceeds a limit. Offsets count from the start of the frame.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RespError {
    #[error("expected {expected} at byte {offset}, found {found:#04x}")]
    Unexpected { offset: usize, expected: &'static str, found: u8 },
    #[error("invalid number at byte {offset}")]
    Number { offset: usize },
    #[error("{found} arguments or elements, at most {limit} are allowed")]
    TooMany { found: u64, limit: usize },
    #[error("a frame of at least {found} bytes, at most {limit} are allowed")]
    TooLong { found: u64, limit: usize },
    #[error("a line of more than {limit} bytes without an end")]
    LineTooLong { limit: usize },
    #[error("arrays nested deeper than {limit}")]
    TooDeep { limit: usize },
}
