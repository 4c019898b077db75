//! An entry of the log, as its callers see it.

use std::fmt;

use bytes::Bytes;

/// The kind of an entry.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
#[repr(u8)]
pub enum Kind {
    /// Effects of commands.
    Normal = 1,
    /// First entry of a term, without a payload.
    NoOp = 2,
    /// A new membership.
    Membership = 3,
}

/// One entry of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    pub index: u64,
    pub term: u64,
    pub kind: Kind,
    pub payload: Bytes,
    /// crc32 (IEEE) of the payload, made once by the leader and carried on the wire.
    pub payload_crc: u32,
}

impl Entry {
    /// Creates an entry and computes its checksum.
    pub fn new(index: u64, term: u64, kind: Kind, payload: Bytes) -> Entry {
        let payload_crc = crc32fast::hash(&payload);
        Entry { index, term, kind, payload, payload_crc }
    }

    /// Whether the payload matches its checksum. Check this for every entry that came over the wire.
    pub fn is_intact(&self) -> bool {
        crc32fast::hash(&self.payload) == self.payload_crc
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Kind::Normal => "normal",
            Kind::NoOp => "no-op",
            Kind::Membership => "membership",
        })
    }
}
