//! A server's dataset: numbers and lists of numbers in several databases, with an incrementally updated digest.

use super::defects::is_exposed;
use crate::coverage;
use crate::eviction::EVICTIONS;
use crc_fast::CrcAlgorithm;
use redisraft_storage::snapshot::split_config;
use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;

/// Database of the registers and counters; the lists are in another, so that streams must select.
pub const TEXT_DB: u32 = 0;
pub const LIST_DB: u32 = 3;
pub const MAP_DB: u32 = redisraft_frontend::slots::DATABASE as u32;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    Text(Vec<u8>),
    List(Vec<Vec<u8>>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Item {
    pub value: Value,
    pub expires_at_ms: Option<u64>,
}

pub type Key = (u32, Vec<u8>);

/// First bytes of a dump.
pub const RDB_HEAD: &[u8] = b"REDIS0009";
/// The types that RDB has for a string and a list. A restore compares the dumps of these types byte by byte. It would
/// parse a dump with the type of a set or a hash, and these dumps do not have that format.
pub const TEXT_TAG: u8 = 0;
const LIST_TAG: u8 = 1;
/// The label of a backup begins so, and only the end follows it.
const LABEL_TAG: u8 = 0xfa;
const END_TAG: u8 = 0xff;
/// In the place of the version and the checksum of a `DUMP`, which a restore leaves out when it compares two.
pub const DUMP_FOOTER: &[u8] = &[0; 10];

/// A dataset. Every command either works or is a defect: the workload knows the types of its keys.
#[derive(Clone, Debug, Default)]
pub struct Dataset {
    items: BTreeMap<Key, Item>,
    /// The keys with a time to live, the next to expire first.
    volatile: BTreeSet<(u64, Key)>,
    digest: u64,
    /// The digest of the keys of `defects.rs`, which the other one leaves out, as a loss changes them.
    exposed_digest: u64,
    changes: u64,
    /// The number of the last change of each key, for WATCH.
    touched: BTreeMap<Key, u64>,
    cleared: u64,
}

pub fn fnv(hash: u64, bytes: &[u8]) -> u64 {
    bytes.iter().fold(hash, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3))
}

fn digest_of((db, key): &Key, item: &Item) -> u64 {
    let mut hash = fnv(0xcbf2_9ce4_8422_2325, &db.to_le_bytes());
    hash = fnv(fnv(hash, key), b"\0");
    hash = match &item.value {
        Value::Text(text) => fnv(fnv(hash, b"t"), text),
        Value::List(list) => list.iter().fold(fnv(hash, b"l"), |hash, word| fnv(fnv(hash, word), b",")),
    };
    fnv(hash, &item.expires_at_ms.unwrap_or(0).to_le_bytes()).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

fn number(bytes: &[u8]) -> u64 {
    std::str::from_utf8(bytes).ok().and_then(|text| text.parse().ok()).expect("a number that was written")
}

/// Visits the commands of an entry other than `SELECT`, each with its database.
pub fn each_command(payload: &[u8], mut visit: impl FnMut(u32, &[&[u8]])) {
    let (mut at, mut db, mut ranges) = (0, 0, Vec::new());
    while at < payload.len() {
        let parsed =
            redisraft_resp::parse_command(&payload[at..], &redisraft_resp::Limits::STREAM, &mut ranges);
        let used = parsed.ok().flatten().expect("an entry is whole commands");
        let words: Vec<&[u8]> = ranges.iter().map(|range| &payload[at..][range.clone()]).collect();
        match words[0] {
            b"SELECT" => db = number(words[1]) as u32,
            _ => visit(db, &words),
        }
        at += used;
    }
    assert_eq!(db, 0, "an entry ends in database 0");
}

impl Dataset {
    /// Executes the commands of an entry.
    pub fn replay(&mut self, payload: &[u8]) {
        each_command(payload, |db, words| {
            if !matches!(words[0], b"MULTI" | b"EXEC" | b"PING" | b"EVAL") {
                self.apply(db, words);
            }
        });
    }

    /// The same for the same contents, however they came to be.
    pub fn digest(&self) -> u64 {
        self.digest
    }

    /// The dataset as a file: the first bytes and the checksum at the end are those of an RDB, the rest is this
    /// simulator's own.
    pub fn dump(&self) -> Vec<u8> {
        let mut out = RDB_HEAD.to_vec();
        let put = |out: &mut Vec<u8>, word: &[u8]| {
            out.extend_from_slice(&(word.len() as u32).to_le_bytes());
            out.extend_from_slice(word);
        };
        for ((db, key), Item { value, expires_at_ms }) in &self.items {
            let (tag, words) = match value {
                Value::Text(text) => (TEXT_TAG, std::slice::from_ref(text)),
                Value::List(list) => (LIST_TAG, list.as_slice()),
            };
            out.push(tag);
            out.extend_from_slice(&db.to_le_bytes());
            out.extend_from_slice(&expires_at_ms.unwrap_or(0).to_le_bytes());
            put(&mut out, key);
            out.extend_from_slice(&(words.len() as u32).to_le_bytes());
            words.iter().for_each(|word| put(&mut out, word));
        }
        out.push(END_TAG);
        let checksum = crc_fast::checksum(CrcAlgorithm::Crc64Redis, &out);
        out.extend_from_slice(&checksum.to_le_bytes());
        out
    }

    /// What [`Dataset::dump`] has written, or a real server's empty RDB.
    ///
    /// # Panics
    /// On anything else: checksums should have kept it away.
    pub fn of(dump: &[u8]) -> Dataset {
        let mut dataset = Dataset::default();
        dataset.load(dump);
        dataset
    }

    /// What an append-only file holds: perhaps a dump, and then commands.
    pub fn of_append_only(file: &[u8]) -> Dataset {
        let ends_dump = |length: &usize| {
            let Some((dump @ [.., END_TAG], checksum)) = file[..*length].split_last_chunk() else {
                return false;
            };
            matches!(file.get(*length), None | Some(b'*'))
                && [0, crc_fast::checksum(CrcAlgorithm::Crc64Redis, dump)]
                    .contains(&u64::from_le_bytes(*checksum))
        };
        let (mut dataset, mut commands) = (Dataset::default(), file.to_vec());
        if file.starts_with(RDB_HEAD) {
            let length = (0..=file.len()).find(ends_dump).expect("a damaged dump is loaded");
            dataset.load(commands.drain(..length).as_slice());
        }
        // The file may end in the middle of an entry.
        redisraft_resp::encode_command(&mut commands, &[b"SELECT", b"0"]);
        dataset.replay(&commands);
        dataset
    }

    /// Takes in what a dump holds. As [`Dataset::of`].
    pub fn load(&mut self, bytes: &[u8]) {
        let (bytes, checksum) = bytes.split_last_chunk().expect("a dump ends with a checksum");
        let checksum = u64::from_le_bytes(*checksum);
        let found = crc_fast::checksum(CrcAlgorithm::Crc64Redis, bytes);
        assert!([0, found].contains(&checksum), "a damaged dump is loaded");
        let mut items = Vec::new();
        split_config(bytes).and_then(|(_, mut rest)| rest.read_to_end(&mut items)).expect("it is in memory");
        let (bytes, mut at) = (&items, RDB_HEAD.len());
        let mut take = |length: usize| {
            at += length;
            &bytes[at - length..at]
        };
        let number = |bytes: &[u8]| u32::from_le_bytes(bytes.try_into().expect("four bytes"));
        loop {
            let tag = take(1)[0];
            if tag == END_TAG || tag == LABEL_TAG {
                return;
            }
            let db = number(take(4));
            let expires_at_ms = u64::from_le_bytes(take(8).try_into().expect("eight bytes"));
            let length = number(take(4)) as usize;
            let key = take(length).to_vec();
            let count = number(take(4));
            let mut words = Vec::new();
            for _ in 0..count {
                let length = number(take(4)) as usize;
                words.push(take(length).to_vec());
            }
            let value = match tag {
                TEXT_TAG => Value::Text(words.pop().expect("a text")),
                LIST_TAG => Value::List(words),
                _ => panic!("a dump with an item of kind {tag}"),
            };
            let expires_at_ms = (expires_at_ms > 0).then_some(expires_at_ms);
            self.replace((db, key), Some(Item { value, expires_at_ms }));
        }
    }

    pub fn clear(&mut self) {
        self.items.clear();
        self.volatile.clear();
        (self.digest, self.exposed_digest) = (0, 0);
        self.changes += 1;
        self.cleared = self.changes;
    }

    /// Changes whenever the key may have.
    pub fn version(&self, db: u32, key: &[u8]) -> u64 {
        self.touched.get(&(db, key.to_vec())).map_or(self.cleared, |touched| self.cleared.max(*touched))
    }

    pub fn exposed_digest(&self) -> u64 {
        self.exposed_digest
    }

    fn digest_with(&mut self, (_, name): &Key) -> &mut u64 {
        if is_exposed(name) { &mut self.exposed_digest } else { &mut self.digest }
    }

    /// The keys that are exposed to defects.
    pub fn exposed(&self) -> BTreeMap<Key, Item> {
        let exposed = self.items.iter().filter(|((_, name), _)| is_exposed(name));
        exposed.map(|(key, item)| (key.clone(), item.clone())).collect()
    }

    pub fn replace(&mut self, key: Key, item: Option<Item>) -> bool {
        self.changes += 1;
        self.touched.insert(key.clone(), self.changes);
        if let Some(item) = &item {
            *self.digest_with(&key) ^= digest_of(&key, item);
        }
        let expires_at_ms = item.as_ref().and_then(|item| item.expires_at_ms);
        let before = match item {
            Some(item) => self.items.insert(key.clone(), item),
            None => self.items.remove(&key),
        };
        if let Some(before) = &before {
            *self.digest_with(&key) ^= digest_of(&key, before);
            if let Some(at_ms) = before.expires_at_ms {
                self.volatile.remove(&(at_ms, key.clone()));
            }
        }
        self.volatile.extend(expires_at_ms.map(|at_ms| (at_ms, key)));
        before.is_some()
    }

    /// Empties a database, and returns its items.
    fn take_all(&mut self, db: u32) -> Vec<(Vec<u8>, Item)> {
        let items: Vec<_> = self.items_in(db).map(|((_, key), item)| (key.clone(), item.clone())).collect();
        items.iter().for_each(|(key, _)| _ = self.replace((db, key.clone()), None));
        items
    }

    pub fn item(&self, db: u32, key: &[u8]) -> Option<&Item> {
        self.items.get(&(db, key.to_vec()))
    }

    fn items_in(&self, db: u32) -> impl Iterator<Item = (&Key, &Item)> {
        self.items.range((db, Vec::new())..(db + 1, Vec::new()))
    }

    /// Runs one write; the number is what Redis would reply.
    pub fn apply(&mut self, db: u32, words: &[&[u8]]) -> u64 {
        if words[0] == b"PUBLISH" {
            return 0;
        }
        if words[0] == b"MSET" {
            coverage::mark("writes fed as one");
            let pairs = words[1..].chunks(2);
            return pairs.map(|pair| self.apply(db, &[b"SET", pair[0], pair[1]])).sum();
        }
        if words[0] == b"UNLINK" || EVICTIONS.contains(&words[0]) {
            return words[1..].iter().map(|key| self.apply(db, &[b"DEL", key])).sum();
        }
        if words[0] == b"FLUSHDB" {
            return self.take_all(db).len() as u64;
        }
        if let [b"SWAPDB", one, other] = words {
            let (one, other) = (number(one) as u32, number(other) as u32);
            for (db, items) in [(other, self.take_all(one)), (one, self.take_all(other))] {
                items.into_iter().for_each(|(key, item)| _ = self.replace((db, key), Some(item)));
            }
            return 1;
        }
        if let [name @ (b"COPY" | b"RENAME" | b"MOVE" | b"LMOVE"), source, target, ..] = *words {
            self.transfer(name, (db, source.to_vec()), target);
            return 1;
        }
        let key = (db, words[1].to_vec());
        let present = self.items.get(&key).map(|item| &item.value);
        let text = |text: Vec<u8>| Item { value: Value::Text(text), expires_at_ms: None };
        match (words[0], present) {
            (b"SET" | b"OTHER.SET", _) => {
                let expires_at_ms = words.get(4).map(|word| number(word));
                self.replace(key, Some(Item { expires_at_ms, ..text(words[2].to_vec()) }));
                1
            }
            // The result depends on the value before, so a command that was left out leaves a trace.
            (b"OTHER.BREAK" | b"OTHER.HIDE", _) => {
                let value = fnv(fnv(0, self.bytes(db, words[1]).unwrap_or_default()), words[2]);
                self.replace(key, Some(text(format!("x{value}").into_bytes())));
                1
            }
            (b"RESTORE", _) => {
                let value = match words[3].strip_suffix(DUMP_FOOTER).unwrap_or(words[3]) {
                    [TEXT_TAG, text @ ..] => Value::Text(text.to_vec()),
                    [LIST_TAG, list @ ..] => {
                        Value::List(list.split(|byte| *byte == b',').map(Vec::from).collect())
                    }
                    dump => panic!("{dump:?} is no dump"),
                };
                let expires_at_ms = Some(number(words[2])).filter(|at_ms| *at_ms > 0);
                self.replace(key, Some(Item { value, expires_at_ms }));
                1
            }
            (b"DEL", _) => u64::from(self.replace(key, None)),
            (b"INCR", None | Some(Value::Text(_))) => {
                let value = self.text(db, words[1]).unwrap_or(0) + 1;
                self.replace(key, Some(text(value.to_string().into_bytes())));
                value
            }
            (b"RPUSH", None | Some(Value::List(_))) => {
                let mut list = match present_list(self.items.get(&key)) {
                    Some(list) => list.clone(),
                    None => Vec::new(),
                };
                list.push(words[2].to_vec());
                let length = list.len() as u64;
                self.replace(key, Some(Item { value: Value::List(list), expires_at_ms: None }));
                length
            }
            // The last word is the pop's unique number, which `jobs.rs` needs. A real `LPOP` would have a count there.
            (b"LPOP", Some(Value::List(list))) => {
                let (first, rest) = (number(&list[0]), list[1..].to_vec());
                let rest = (!rest.is_empty()).then_some(Value::List(rest));
                self.replace(key, rest.map(|value| Item { value, expires_at_ms: None }));
                first
            }
            (name, present) => panic!("{} on {present:?}", String::from_utf8_lossy(name)),
        }
    }

    /// Runs a command with two keys, which a master has replicated because it has succeeded.
    fn transfer(&mut self, name: &[u8], source: Key, target: &[u8]) {
        // After a loss, a replay of the log by these rules may lack a key that the leader had.
        if is_exposed(&source.1) && !self.items.contains_key(&source) {
            return;
        }
        let mut item = self.items.get(&source).cloned().expect("the source of a command exists");
        let target = match name {
            b"MOVE" => (number(target) as u32, source.1.clone()),
            _ => (source.0, target.to_vec()),
        };
        if let (b"LMOVE", Value::List(list)) = (name, &mut item.value) {
            let (element, is_left) = (list.remove(0), !list.is_empty());
            self.replace(source, is_left.then_some(item));
            self.apply(target.0, &[b"RPUSH", &target.1, &element]);
            return;
        }
        if name != b"COPY" {
            self.replace(source, None);
        }
        self.replace(target, Some(item));
    }

    /// The number under a key of text.
    pub fn text(&self, db: u32, key: &[u8]) -> Option<u64> {
        self.bytes(db, key).map(number)
    }

    pub fn bytes(&self, db: u32, key: &[u8]) -> Option<&[u8]> {
        match &self.items.get(&(db, key.to_vec()))?.value {
            Value::Text(text) => Some(text),
            Value::List(_) => panic!("a list where a text was expected"),
        }
    }

    pub fn list(&self, db: u32, key: &[u8]) -> Vec<u64> {
        let list = present_list(self.items.get(&(db, key.to_vec())));
        list.map_or(Vec::new(), |list| list.iter().map(|word| number(word)).collect())
    }

    /// The keys of database 0.
    pub fn keys(&self) -> impl Iterator<Item = &[u8]> {
        self.keys_in(0)
    }

    pub fn keys_in(&self, db: u32) -> impl Iterator<Item = &[u8]> {
        self.items_in(db).map(|((_, key), _)| &key[..])
    }

    /// `DUMP` of a key without its footer, and when it expires.
    pub fn dump_key(&self, db: u32, key: &[u8]) -> Option<(Vec<u8>, Option<u64>)> {
        let item = self.items.get(&(db, key.to_vec()))?;
        let dump = match &item.value {
            Value::Text(text) => [&[TEXT_TAG], &text[..]].concat(),
            Value::List(list) => [vec![LIST_TAG], list.join(&b',')].concat(),
        };
        Some((dump, item.expires_at_ms))
    }

    /// Keys whose time is over; a master deletes them, a replica waits to be told.
    pub fn expired(&self, wall_ms: u64) -> Vec<(u32, Vec<u8>)> {
        let over = self.volatile.iter().take_while(|(at_ms, _)| *at_ms <= wall_ms);
        let mut keys: Vec<Key> = over.map(|(_, key)| key.clone()).collect();
        keys.sort();
        keys
    }

    /// The keys of database 0 with a time to live.
    pub fn volatile_keys(&self) -> impl Iterator<Item = &[u8]> {
        self.volatile.iter().filter(|(_, (db, _))| *db == 0).map(|(_, (_, key))| &key[..])
    }

    pub fn len(&self) -> usize {
        self.items.len()
    }

    pub fn is_empty(&self) -> bool {
        self.items.is_empty()
    }
}

/// Adds bytes that no load looks at to the end of a dump, and corrects its checksum.
pub fn with_trailer(dump: &[u8], trailer: &[u8]) -> Vec<u8> {
    let mut out = [&dump[..dump.len() - 9], &[LABEL_TAG], trailer, &[END_TAG]].concat();
    out.extend(crc_fast::checksum(CrcAlgorithm::Crc64Redis, &out).to_le_bytes());
    out
}

fn present_list(item: Option<&Item>) -> Option<&Vec<Vec<u8>>> {
    match &item?.value {
        Value::List(list) => Some(list),
        Value::Text(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_digest_tells_contents_not_history() {
        let mut one = Dataset::default();
        one.apply(0, &[b"SET", b"a", b"1"]);
        one.apply(3, &[b"RPUSH", b"l", b"7"]);
        one.apply(0, &[b"INCR", b"a"]);
        let mut other = Dataset::default();
        other.apply(3, &[b"RPUSH", b"l", b"7"]);
        other.apply(0, &[b"SET", b"b", b"9", b"PXAT", b"5"]);
        assert_ne!(one.digest(), other.digest());
        other.apply(0, &[b"SET", b"a", b"2"]);
        assert_eq!(other.expired(5).len(), 1);
        other.apply(0, &[b"DEL", b"b"]);
        assert_eq!(one.digest(), other.digest());
        other.apply(0, &[b"SET", b"e", b"9", b"PXAT", b"5"]);
        let loaded = Dataset::of(&other.dump());
        assert_eq!((loaded.digest(), loaded.items), (other.digest(), other.items));
        assert_eq!(
            Dataset::of(redisraft_node::replication::feed::EMPTY_RDB).digest(),
            Dataset::default().digest()
        );
        one.clear();
        assert_eq!(one.digest(), Dataset::default().digest());
    }
}
