//! The steps by which a source gives out its keys. Each takes about a millisecond, unless one key needs more.

use super::GroupServer;
use super::chunk::Chunk;
use crate::call::{Words, malformed, parse, text};
use crate::records::Record;
use crate::step::Step;
use redisraft_frontend::keyspace::Scan;
use redisraft_frontend::once;
use redisraft_frontend::slots::Slots;
use redisraft_net::client::CallError;
use redisraft_resp::key_slot;

/// A cursor is a part and the server's cursor in it. Part 0 has the keys. Parts 1 and 2 are the hashes of `RAFT.ONCE`, in
/// the order in which a record passes them.
pub const FIRST_CURSOR: &[u8] = b"0 0";
/// The number of keys that one step names or cleans up.
pub const CHUNK_KEYS: usize = 256;
/// A chunk ends after this many calls of `SCAN`, however few keys belong to the slots.
const CHUNK_CALLS: usize = 16;
const PAGE_ITEMS: u32 = 128;

/// `SCAN` answers with records, the next cursor (empty at the end), the percent that are done, and the keys that have not
/// fitted. `STATES` answers with a record for each of its first keys, the `generation` of this group, and the
/// records of their expiries and evictions.
pub fn take(
    server: &mut impl GroupServer,
    generation: u64,
    batch: usize,
    step: &Step,
) -> Result<Words, CallError> {
    match step {
        Step::States { keys } => {
            let mut chunk = Chunk::new(server);
            let (count, mut deletions) = (chunk.add(server, keys)?, Vec::new());
            server.with_hidden(|hidden| {
                let found = keys[..count]
                    .iter()
                    .filter_map(|key| Some(Record::ImplicitDeletion(key, hidden.deletion_of(key)?)));
                found.for_each(|record| record.encode(&mut deletions));
            });
            Ok(vec![chunk.records, text(generation), deletions])
        }
        Step::Scan { slots, cursor } => take_chunk(server, slots, cursor, batch),
        _ => Err(malformed()),
    }
}

fn take_chunk(
    server: &mut impl GroupServer,
    slots: &Slots,
    cursor: &[u8],
    batch: usize,
) -> Result<Words, CallError> {
    match cursor {
        [b'0', b' ', cursor @ ..] => {
            let (mut chunk, mut left) = (Chunk::new(server), Vec::new());
            let cursor = scan(server, slots, parse(cursor)?, |server, mut keys| {
                left.extend(keys.split_off(chunk.add(server, &keys)?));
                Ok(chunk.is_full(batch))
            })?;
            // A server counts its cursor from the highest bit down.
            let percent = if cursor == 0 { 100 } else { cursor.reverse_bits() / (u64::MAX / 100) };
            Ok([chunk.records, next_cursor(0, cursor), text(percent)].into_iter().chain(left).collect())
        }
        [part @ (b'1' | b'2'), b' ', cursor @ ..] => {
            let (part, mut records, seal) = (part - b'0', Vec::new(), server.seal());
            let hash = once::KEYS[usize::from(part) - 1];
            let (cursor, fields) =
                Scan::Fields(hash).page(parse(cursor)?, PAGE_ITEMS, |words| server.call(0, words))?;
            for [field, record] in fields.as_chunks().0.iter().filter(|[field, _]| field != once::USAGE) {
                Record::Once { field, record: &seal.open(field, record) }.encode(&mut records);
            }
            Ok(vec![records, next_cursor(part, cursor), text(100)])
        }
        _ => Err(malformed()),
    }
}

fn next_cursor(part: u8, cursor: u64) -> Vec<u8> {
    match (part, cursor) {
        (2, 0) => Vec::new(),
        _ => text(format_args!("{} {cursor}", part + u8::from(cursor == 0))),
    }
}

/// Gives the keys of these slots to `take`, page by page, until it has enough. Returns the next cursor. The table of
/// `RAFT.ONCE` has no slot.
pub fn scan<S: GroupServer>(
    server: &mut S,
    slots: &Slots,
    mut cursor: u64,
    mut take: impl FnMut(&mut S, Words) -> Result<bool, CallError>,
) -> Result<u64, CallError> {
    for _ in 0..CHUNK_CALLS {
        let (next, mut keys) = Scan::Keys.page(cursor, PAGE_ITEMS, |words| server.call(0, words))?;
        keys.retain(|key| slots.contains(key_slot(key)) && !once::KEYS.contains(&&key[..]));
        cursor = next;
        if take(server, keys)? || cursor == 0 {
            break;
        }
    }
    Ok(cursor)
}
