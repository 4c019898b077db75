//! The commands with which a restore reads a dataset: the leader's, and that of the server which holds the past.

use super::dataset::{DUMP_FOOTER, Dataset, fnv};
use redisraft_resp::encode_command;
use redisraft_text::glob;

pub const DATABASES: u32 = 16;
/// A whole scan takes so many calls.
const BUCKETS: u64 = 3;

fn bulk(word: Option<&[u8]>) -> Vec<u8> {
    word.map_or(b"$-1\r\n".into(), |word| [format!("${}\r\n", word.len()).as_bytes(), word, b"\r\n"].concat())
}

/// The number of keys in each database.
pub fn sizes(dataset: &Dataset) -> Vec<u64> {
    (0..DATABASES).map(|db| dataset.keys_in(db).count() as u64).collect()
}

/// Returns the reply in RESP.
pub fn read(dataset: &Dataset, db: u32, words: &[&[u8]]) -> Vec<u8> {
    match *words {
        [b"SCAN", cursor, b"MATCH", pattern, ..] => {
            let bucket = u64::from(cursor[0] - b'0');
            // As a real scan may, it names some keys twice.
            let is_due = |hash: u64| hash % BUCKETS == bucket || hash.is_multiple_of(7) && bucket == 0;
            let keys = dataset.keys_in(db).filter(|key| is_due(fnv(1, key)) && glob::matches(pattern, key));
            let mut reply = format!("*2\r\n$1\r\n{}\r\n", (bucket + 1) % BUCKETS).into_bytes();
            encode_command(&mut reply, &keys.collect::<Vec<_>>());
            reply
        }
        [b"DUMP", key] => {
            bulk(dataset.dump_key(db, key).map(|(dump, _)| [&dump, DUMP_FOOTER].concat()).as_deref())
        }
        [b"PEXPIRETIME", key] => {
            let at_ms = dataset.dump_key(db, key).map(|(_, at_ms)| at_ms.map_or(-1, |at_ms| at_ms as i64));
            format!(":{}\r\n", at_ms.unwrap_or(-2)).into_bytes()
        }
        [b"MGET", key] => [&b"*1\r\n"[..], &bulk(dataset.bytes(db, key))].concat(),
        [b"INFO", b"keyspace"] => {
            let used = (0..).zip(sizes(dataset)).filter(|(_, keys)| *keys > 0);
            bulk(Some(
                used.map(|(db, keys)| format!("db{db}:keys={keys}\r\n")).collect::<String>().as_bytes(),
            ))
        }
        [b"INFO", b"memory"] => b"$24\r\nmem_allocator:jemalloc\r\n\r\n".into(),
        [b"MEMORY", b"USAGE", _] => b":100\r\n".into(),
        // No client uses `RAFT.ONCE` or functions.
        [b"TYPE", _] => b"+none\r\n".into(),
        [b"FUNCTION", b"DUMP"] => bulk(Some(DUMP_FOOTER)),
        // This server is older than blessings.
        [b"BLESS", b"SCAN", ..] => b"-ERR unknown command 'BLESS'\r\n".into(),
        _ => panic!("a restore sends {}", words[0].escape_ascii()),
    }
}
