//! The steps by which a source gives out its keys. Each takes about a millisecond, unless one key needs more.

use super::Server;
use crate::groups::call::{bulks, elements, first, parse, text, Failure, Words};
use crate::groups::records::Record;
use crate::resp::{key_slot, Reply};
use crate::server::once;
use crate::server::slots::Slots;
use crate::server::views::echo;

/// A cursor is a part and the server's cursor in it. Part 0 has the keys. Parts 1 and 2 are the hashes of `RAFT.ONCE`, in
/// the order in which a record passes them.
pub const FIRST_CURSOR: &[u8] = b"0 0";
pub const SLICE_KEYS: usize = 256;
const SLICE_BYTES: usize = 256 << 10;
/// A slice ends after so many calls of `SCAN`, however few keys belong to the slots.
const SLICE_CALLS: usize = 16;
/// The first byte of the dump of a module's value.
const MODULE_TYPE: u8 = 7;

/// `SCAN` answers with records, the next cursor (empty at the end), the percent that are done, and the keys that have not
/// fitted. `STATES` answers with a record for each of its first keys, and the `generation` of this group.
pub fn take(server: &mut impl Server, generation: u64, step: &[&[u8]]) -> Result<Words, Failure> {
    match *step {
        [b"STATES", ref keys @ ..] => Ok(vec![states(server, keys)?.0, text(generation)]),
        [b"SCAN", slots, [b'0', b' ', cursor @ ..]] => {
            let (cursor, mut keys) = scan(server, &parse(slots)?, parse(cursor)?)?;
            let (records, count) = states(server, &keys)?;
            // A server counts its cursor from the highest bit down.
            let percent = if cursor == 0 { 100 } else { cursor.reverse_bits() / (u64::MAX / 100) };
            Ok([records, next_cursor(0, cursor), text(percent)]
                .into_iter()
                .chain(keys.drain(count..))
                .collect())
        }
        [b"SCAN", _, [part @ (b'1' | b'2'), b' ', cursor @ ..]] => {
            let (part, mut records) = (part - b'0', Vec::new());
            let hash = once::KEYS[usize::from(part) - 1];
            let (cursor, fields) = page(server.read(&[b"HSCAN", hash, cursor, b"COUNT", b"128"])?)?;
            for [field, record] in fields.as_chunks().0.iter().filter(|[field, _]| field != once::USAGE) {
                Record::Once { field, record }.encode(&mut records);
            }
            Ok(vec![records, next_cursor(part, cursor), text(100)])
        }
        _ => Err(Failure::malformed()),
    }
}

fn next_cursor(part: u8, cursor: u64) -> Vec<u8> {
    match (part, cursor) {
        (2, 0) => Vec::new(),
        _ => text(format_args!("{} {cursor}", part + u8::from(cursor == 0))),
    }
}

fn page(reply: Reply) -> Result<(u64, Words), Failure> {
    let [Reply::Bulk(cursor), found] = first(elements(reply)?)? else { return Err(Failure::malformed()) };
    Ok((parse(&cursor)?, bulks(found)?))
}

/// One slice of the keys in these slots, and the next cursor. The table of `RAFT.ONCE` has no slot.
pub fn scan(server: &mut impl Server, slots: &Slots, mut cursor: u64) -> Result<(u64, Words), Failure> {
    let mut keys = Vec::new();
    for _ in 0..SLICE_CALLS {
        let (next, found) = page(server.read(&[b"SCAN", &text(cursor), b"COUNT", b"128"])?)?;
        keys.extend(
            found.into_iter().filter(|key| slots.contains(key_slot(key)) && !once::KEYS.contains(&&key[..])),
        );
        cursor = next;
        if cursor == 0 || keys.len() >= SLICE_KEYS {
            break;
        }
    }
    Ok((cursor, keys))
}

/// The records of as many keys as fit into a slice, and their number.
fn states(server: &mut impl Server, keys: &[impl AsRef<[u8]>]) -> Result<(Vec<u8>, usize), Failure> {
    let mut records = Vec::new();
    for (count, key) in keys.iter().map(AsRef::as_ref).enumerate() {
        if records.len() >= SLICE_BYTES {
            return Ok((records, count));
        }
        match (server.read(&[b"DUMP", key])?, server.read(&[b"PEXPIRETIME", key])?) {
            (Reply::Bulk(dump), Reply::Integer(expiry @ -1..)) => {
                if dump.first() == Some(&MODULE_TYPE) {
                    check_series(server, key)?;
                }
                Record::Key { key, expiry: &text(expiry.max(0)), dump: &dump }.encode(&mut records);
            }
            (Reply::Nil, _) | (_, Reply::Integer(-2)) => Record::Absent(key).encode(&mut records),
            _ => return Err(Failure::malformed()),
        }
    }
    Ok((records, keys.len()))
}

/// `RESTORE` drops the compaction rules of a time series, and their writes name no key in the log.
fn check_series(server: &mut impl Server, key: &[u8]) -> Result<(), String> {
    if server.read(&[b"TYPE", key])? != Reply::Status("TSDB-TYPE".into()) {
        return Ok(());
    }
    match super::founding::field(&server.read(&[b"TS.INFO", key])?, "rules") {
        Some(Reply::Array(rules)) if rules.is_empty() => Ok(()),
        _ => Err(format!(
            "the series '{}' would lose its compaction rules: use TS.DELETERULE before the move",
            echo(key)
        )),
    }
}
