//! Walks over the leader's dataset, and cuts it into slices. Each step is short, and the dataset changes between slices.

use super::items::{Item, ItemDigest, LongValue, Part, Rest, Scan, Slice, Walk, key_name};
use super::reading::{NAME_BYTES, Read, SHORT_MEMBERS, read, with_readers};
use super::{Keyspace, Kind, PART_BYTES, Shape, Value};

/// A slice ends after so many bytes of names.
const SLICE_BYTES: usize = 128 << 10;
/// The most members that a part names, and the most steps of a scan for them.
const PART_MEMBERS: u64 = 32;
const PART_STEPS: usize = 256;
/// The server copies an element to show it, so a value whose elements are longer on average is left out.
const ELEMENT_BYTES: u64 = 256 << 10;
/// The server finds an index by going through the list from one end, so only this much is read from each end.
const LIST_DEPTH_BYTES: u64 = 64 << 20;

/// Reads the slice that begins at `walk`. It has at least one step, whatever `is_late` says.
pub fn read_next(keyspace: &impl Keyspace, mut walk: Walk, mut is_late: impl FnMut() -> bool) -> Slice {
    let mut databases = walk.databases.take().unwrap_or_else(|| begin_round(keyspace, &mut walk));
    let mut cutter = Cutter { keyspace, database: 0, slice: Slice::default(), name_bytes: 0 };
    while let Some(database) = databases.last() {
        cutter.database = *database;
        if !cutter.step(&mut walk) {
            databases.pop();
            walk.scan = Scan::default();
        }
        if cutter.name_bytes >= SLICE_BYTES || is_late() {
            break;
        }
    }
    with_readers(keyspace, Slice { walk: Some(Walk { databases: Some(databases), ..walk }), ..cutter.slice })
}

/// Returns all databases, the first to be read last. An empty one may have keys on a follower.
fn begin_round(keyspace: &impl Keyspace, walk: &mut Walk) -> Vec<u32> {
    let count = keyspace.databases();
    let used: Vec<u32> = (0..count).filter(|database| keyspace.size(*database) > 0).collect();
    walk.keys_at_first = used.iter().map(|database| keyspace.size(*database)).sum();
    let first = walk.seed.checked_rem(used.len() as u64).map_or(0, |at| used[at as usize]);
    (first..count).chain(0..first).rev().collect()
}

struct Cutter<'k, K> {
    keyspace: &'k K,
    database: u32,
    slice: Slice,
    name_bytes: usize,
}

impl<K: Keyspace> Cutter<'_, K> {
    /// Returns `false` if the database is finished.
    fn step(&mut self, walk: &mut Walk) -> bool {
        let (keyspace, database) = (self.keyspace, self.database);
        if let Some(LongValue { key, rest }) = walk.long.take() {
            let rest = keyspace.find(database, &key).and_then(|value| self.go_on(&key, &value, rest));
            walk.long = rest.map(|rest| LongValue { key, rest });
        } else if let Some(key) = walk.scan.names.pop() {
            walk.keys_read += 1;
            let rest = keyspace.find(database, &key).and_then(|value| self.begin(&key, &value));
            walk.long = rest.map(|rest| LongValue { key, rest });
        } else if walk.scan.cursor == Some(0) {
            return false;
        } else {
            if walk.scan.cursor.is_none() {
                self.push(&[], Part::Size, keyspace.size(database));
            }
            walk.scan.cursor =
                Some(keyspace.scan(database, walk.scan.cursor.unwrap_or(0), &mut walk.scan.names));
        }
        true
    }

    /// Reads the first part of a value, and returns what is left.
    fn begin(&mut self, key: &[u8], value: &impl Value) -> Option<Rest> {
        if key.len() > NAME_BYTES {
            self.skip(key, format!("keys with names of more than {} kB", NAME_BYTES >> 10));
            return None;
        }
        let Shape { kind, length, .. } = value.shape();
        let memory_bytes = if matches!(kind, Kind::String | Kind::Other) { 0 } else { value.memory_bytes() };
        let element_bytes = memory_bytes / length.max(1);
        let rest = match kind {
            _ if element_bytes > ELEMENT_BYTES => {
                self.skip(key, format!("elements of more than {} kB", ELEMENT_BYTES >> 10));
                self.add(key, value, Part::Shape).ok()?;
                return None;
            }
            Kind::String => in_order(Part::Bytes(0), length),
            Kind::List => in_order(Part::Elements(0), length),
            Kind::Stream => in_order(Part::Entries(0), length),
            Kind::Other => {
                self.add(key, value, Part::Shape).ok()?; // it counts even where the value is not comparable
                in_order(Part::Opaque(0), u64::MAX)
            }
            Kind::Set | Kind::SortedSet | Kind::Hash => {
                let is_short = length <= SHORT_MEMBERS && memory_bytes <= PART_BYTES;
                if is_short && self.add(key, value, Part::AllMembers).is_ok() {
                    return None;
                }
                let per_part = (PART_BYTES / element_bytes.max(1)).clamp(1, PART_MEMBERS) as usize;
                Rest::Members { scan: Scan::default(), per_part }
            }
        };
        self.go_on(key, value, rest)
    }

    /// Reads the next part of a value, which may have been replaced since the last one.
    fn go_on(&mut self, key: &[u8], value: &impl Value, rest: Rest) -> Option<Rest> {
        match rest {
            Rest::InOrder { next, length, elements, bytes } => {
                let (is_list, is_from_head) = match next {
                    Part::Elements(index) => (true, index >= 0),
                    _ => (false, false),
                };
                let read = self.add(key, value, next).map_err(|what| self.skip(key, what)).ok()?;
                let is_first = elements == 0;
                // An element of a list takes a few bytes more than its contents.
                let (elements, bytes) = (elements + read.elements, bytes + read.bytes + 2 * read.elements);
                let is_deep = is_list && bytes >= LIST_DEPTH_BYTES;
                if is_deep && is_from_head && 2 * elements < length {
                    self.skip(key, format!("the middle of lists of more than {} MB", LIST_DEPTH_BYTES >> 19));
                }
                match read.next.filter(|_| elements < length && !is_deep) {
                    Some(next) => Some(Rest::InOrder { next, length, elements, bytes }),
                    None if is_from_head && !is_first => Some(in_order(Part::Elements(-1), length)),
                    None => None,
                }
            }
            Rest::Members { mut scan, per_part } => {
                if !matches!(value.shape().kind, Kind::Set | Kind::SortedSet | Kind::Hash) {
                    return None;
                }
                for _ in 0..PART_STEPS {
                    if scan.names.len() >= per_part || scan.cursor == Some(0) {
                        break;
                    }
                    scan.cursor = Some(value.scan(scan.cursor.unwrap_or(0), &mut scan.names));
                }
                let mut names = scan.names.split_off(scan.names.len().saturating_sub(per_part));
                if names.iter().any(|name| name.len() > NAME_BYTES) {
                    self.skip(
                        key,
                        format!("members and fields with names of more than {} kB", NAME_BYTES >> 10),
                    );
                    names.retain(|name| name.len() <= NAME_BYTES);
                }
                self.add(key, value, Part::Members(names)).ok()?;
                (scan.cursor != Some(0) || !scan.names.is_empty()).then_some(Rest::Members { scan, per_part })
            }
        }
    }

    fn add(&mut self, key: &[u8], value: &impl Value, mut part: Part) -> Result<Read, String> {
        let read = read(value, &mut part)?;
        self.push(key, part, read.digest);
        Ok(read)
    }

    fn push(&mut self, key: &[u8], part: Part, seen: u64) {
        self.name_bytes += key.len();
        if let Part::Members(names) = &part {
            self.name_bytes += names.iter().map(Vec::len).sum::<usize>();
        }
        self.slice.items.push(Item { database: self.database, key: key.to_vec(), part });
        self.slice.readout.seen.push(ItemDigest::Value(seen));
    }

    fn skip(&mut self, key: &[u8], what: String) {
        self.slice.skipped.push((what, key_name(self.database, key)));
    }
}

fn in_order(next: Part, length: u64) -> Rest {
    Rest::InOrder { next, length, elements: 0, bytes: 0 }
}
