//! Computes the digest of one part of a value, with a bounded effort, and in the same way on all nodes.

use super::items::{Item, ItemDigest, Part, Readout, Slice, decode_items, encode_items};
use super::{Keyspace, Kind, PART_BYTES, Shape, Value};
use crc_fast::{CrcAlgorithm, checksum};

/// The most elements in a part of a list or a stream.
const PART_ELEMENTS: u64 = 256;
/// The most members of a value that is read as [`Part::AllMembers`].
pub(super) const SHORT_MEMBERS: u64 = 128;
/// Longer names of keys and members are not sent to other nodes.
pub(super) const NAME_BYTES: usize = 16 << 10;
/// A listing ends after so many keys, or steps of the scan.
const LISTED_KEYS: usize = 256;
const LISTING_STEPS: usize = 2048;

/// A hash of a sequence of words. It finds accidents, and does not resist an attacker.
#[derive(Clone, Copy, Debug, Default)]
pub struct Hasher {
    state: u64,
    bytes: u64,
}

impl Hasher {
    pub fn number(&mut self, number: u64) {
        let product = (self.state.wrapping_add(1) ^ number).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        self.state = product ^ product >> 29;
    }

    pub fn add(&mut self, word: &[u8]) {
        self.number(word.len() as u64);
        self.number(checksum(CrcAlgorithm::Crc64Nvme, word));
        self.bytes += word.len() as u64;
    }

    /// The total length of the words.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    pub fn digest(&self) -> u64 {
        self.state
    }
}

/// The result of reading a part.
pub(super) struct Read {
    pub digest: u64,
    /// The part after this one, in a value that has an order.
    pub next: Option<Part>,
    pub elements: u64,
    pub bytes: u64,
}

/// Reads `part`, and takes the members that the value lacks out of it: a leader may hide a field that its followers see.
/// The error names what cannot be read.
pub(super) fn read(value: &impl Value, part: &mut Part) -> Result<Read, String> {
    let (Shape { kind, length, expires }, mut hasher) = (value.shape(), Hasher::default());
    [kind as u64, length, expires.into()].into_iter().for_each(|number| hasher.number(number));
    if value.is_blessed() {
        hasher.number(u64::MAX);
    }
    let is_full = |elements: u64, hasher: &Hasher| elements >= PART_ELEMENTS || hasher.bytes >= PART_BYTES;
    let (mut next, mut elements) = (None, 0);
    match (part, kind) {
        (Part::Bytes(offset), Kind::String) => {
            let (start, end) = (length.min(*offset), length.min(offset.saturating_add(PART_BYTES)));
            value.string(|bytes| hasher.add(&bytes[start as usize..end as usize]));
            (next, elements) = ((end < length).then_some(Part::Bytes(end)), end - start);
        }
        (Part::Elements(first), Kind::List) => {
            let (mut index, step) = (*first, if *first < 0 { -1 } else { 1 });
            while !is_full(elements, &hasher) && value.element(index, &mut hasher) {
                (index, elements) = (index + step, elements + 1);
            }
            next = (-(length as i64)..length as i64).contains(&index).then_some(Part::Elements(index));
        }
        (Part::Entries(from), Kind::Stream) => value.entries(*from, &mut hasher, |id, hasher| {
            hasher.add(&id.to_le_bytes());
            elements += 1;
            next = id.checked_add(1).filter(|_| is_full(elements, hasher)).map(Part::Entries);
            next.is_none()
        }),
        (Part::AllMembers, Kind::Set | Kind::SortedSet | Kind::Hash) if length <= SHORT_MEMBERS => {
            let mut names = all_names(value);
            add_members(value, &mut names, &mut hasher);
            if names.len() as u64 != length {
                return Err("hashes whose fields have just expired".into());
            }
        }
        (Part::Members(names), Kind::Set | Kind::SortedSet | Kind::Hash) => {
            add_members(value, names, &mut hasher)
        }
        (Part::Opaque(from), Kind::Other) => next = value.opaque(*from, &mut hasher)?.map(Part::Opaque),
        // The shape shows that the value is not the one for which the part was chosen.
        _ => {}
    }
    Ok(Read { digest: hasher.state, next, elements, bytes: hasher.bytes })
}

fn all_names(value: &impl Value) -> Vec<Vec<u8>> {
    let mut names = Vec::new();
    let mut cursor = value.scan(0, &mut names);
    while cursor != 0 {
        cursor = value.scan(cursor, &mut names);
    }
    names.sort_unstable();
    names.dedup();
    names
}

fn add_members(value: &impl Value, names: &mut Vec<Vec<u8>>, hasher: &mut Hasher) {
    names.retain(|name| {
        let mut with_member = *hasher;
        with_member.add(name);
        let exists = value.member(name, &mut with_member);
        if exists {
            *hasher = with_member;
        }
        exists
    });
}

/// Reads a slice that has been chosen before. Returns `None` if it is malformed.
pub fn read_given(keyspace: &impl Keyspace, bytes: &[u8]) -> Option<Slice> {
    let mut slice = Slice::default();
    for mut item in decode_items(bytes)? {
        let seen = match item.part {
            Part::Listing(cursor) => {
                list(keyspace, item.database, cursor, &mut slice.readout);
                continue;
            }
            Part::Size => ItemDigest::Value(keyspace.size(item.database)),
            _ => keyspace.find(item.database, &item.key).map_or(ItemDigest::Missing, |value| {
                read(&value, &mut item.part)
                    .map_or(ItemDigest::Unknown, |read| ItemDigest::Value(read.digest))
            }),
        };
        slice.items.push(item);
        slice.readout.seen.push(seen);
    }
    Some(with_readers(keyspace, slice))
}

pub(super) fn with_readers(keyspace: &impl Keyspace, mut slice: Slice) -> Slice {
    if slice.items.iter().any(|item| matches!(item.part, Part::Opaque(_))) {
        slice.readout.readers = keyspace.readers();
    }
    slice
}

fn list(keyspace: &impl Keyspace, database: u32, mut cursor: u64, readout: &mut Readout) {
    let (mut names, mut bytes) = (Vec::new(), 0);
    for _ in 0..LISTING_STEPS {
        let before = names.len();
        cursor = keyspace.scan(database, cursor, &mut names);
        bytes += names[before..].iter().map(Vec::len).sum::<usize>() as u64;
        if cursor == 0 || names.len() >= LISTED_KEYS || bytes >= PART_BYTES {
            break;
        }
    }
    let short = names.into_iter().filter(|key| key.len() <= NAME_BYTES);
    let items: Vec<Item> = short.map(|key| Item { database, key, part: Part::Shape }).collect();
    (readout.listed, readout.cursor) = (encode_items(&items), cursor);
}
