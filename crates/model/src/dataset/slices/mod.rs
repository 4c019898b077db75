//! Chooses and reads *slices*: the small parts of a dataset that the nodes compare one at a time. `node/repair/slices/`
//! has the protocol.
//!
//! Each process iterates over keys and members in a different order. So the leader sends the names that it has read,
//! and the other nodes look those names up. A digest depends on the contents alone, and not on the encoding or the
//! server. The digest is part of the peer protocol.
//!
//! | value | how a long value is divided |
//! |---|---|
//! | string, stream, series | into consecutive parts, from the start |
//! | list | into consecutive parts from the head, and then from the tail, because a list that grows at one end does not change at the other |
//! | set, sorted set, hash | by the names of the members. An extra member at a follower is noticed, because the length differs or another member is missing |
//!
//! Two steps cannot be divided, and can make a slice longer than 2 ms: the server copies a single element of several
//! megabytes among short ones, and a module measures a long value once.

mod items;
pub mod other_types;
mod reading;
#[cfg(any(test, feature = "samples"))]
pub mod sample;
#[cfg(test)]
mod tests;
mod walking;

pub use items::*;
pub use reading::{Hasher, read_given};
pub use walking::read_next;

/// The leader ends a slice after this time. The part that it has begun may add as much again.
pub const SLICE_US: u64 = 400;
/// A part ends after so many bytes of contents.
pub const PART_BYTES: u64 = 64 << 10;

/// The local server's keys. Nothing here may change a key, its age or a counter, or be announced. Expired keys exist.
pub trait Keyspace {
    type Value<'k>: Value
    where
        Self: 'k;

    fn databases(&self) -> u32;
    /// The number of keys, which is 0 if there is no such database.
    fn size(&self, database: u32) -> u64;
    /// One step of a scan. Returns the next cursor, or 0 at the end.
    fn scan(&self, database: u32, cursor: u64, names: &mut Vec<Vec<u8>>) -> u64;
    fn find(&self, database: u32, key: &[u8]) -> Option<Self::Value<'_>>;
    /// See [`Readout::readers`].
    fn readers(&self) -> u64;
}

/// The numbers are part of each digest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    String = 1,
    List = 2,
    Set = 3,
    SortedSet = 4,
    Hash = 5,
    Stream = 6,
    Other = 7,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shape {
    pub kind: Kind,
    /// Bytes of a string, elements of the other types, and 0 for [`Kind::Other`].
    pub length: u64,
    pub expires: bool,
}

/// The value of one key. A method is called only for the kinds that it names.
pub trait Value {
    fn shape(&self) -> Shape;
    /// Whether `BLESS` protects the key from eviction.
    fn is_blessed(&self) -> bool {
        false
    }
    /// An estimate of the memory of a list, set, sorted set, hash or stream.
    fn memory_bytes(&self) -> u64;
    /// Shows all bytes of a string.
    fn string(&self, read: impl FnOnce(&[u8]));
    /// Adds an element of a list. Returns `false` if there is none at this index.
    fn element(&self, index: i64, hasher: &mut Hasher) -> bool;
    /// Adds the fields and values of a stream's entries from id `from` on. `goes_on` follows each entry, with its id.
    fn entries(&self, from: u128, hasher: &mut Hasher, goes_on: impl FnMut(u128, &mut Hasher) -> bool);
    /// As [`Keyspace::scan`], for the members or fields of a set, sorted set or hash. It may hide expired fields.
    fn scan(&self, cursor: u64, names: &mut Vec<Vec<u8>>) -> u64;
    /// Adds a member's score, or a field's value and whether it expires. Returns `false` if there is none. Only a leader
    /// may hide an expired field.
    fn member(&self, name: &[u8], hasher: &mut Hasher) -> bool;
    /// Adds a part of a value of [`Kind::Other`], and returns the position of the next. The error names what cannot be read.
    fn opaque(&self, from: u64, hasher: &mut Hasher) -> Result<Option<u64>, String>;
}

/// Carries out the order of a leader. `is_late` ends the slice. Returns `None` if the order is malformed.
pub fn carry_out(keyspace: &impl Keyspace, order: Order, is_late: impl FnMut() -> bool) -> Option<Slice> {
    match order {
        Order::Next(walk) => Some(read_next(keyspace, walk, is_late)),
        Order::Given(bytes) => read_given(keyspace, &bytes),
    }
}
