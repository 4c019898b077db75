//! What the target still lacks, according to the source's log.

use crate::call::{Words, bulks, elements, first, malformed};
use crate::metadata::GroupMetadata;
use crate::records::Record;
use redisraft_frontend::keyspace::Seal;
use redisraft_frontend::once;
use redisraft_frontend::slots::{Arrival, DATABASE, KEY, Map};
use redisraft_net::client::CallError;
use redisraft_resp::{Reply, key_slot};
use std::collections::{BTreeMap, BTreeSet};

/// Beyond this the keys are pulled at once, and not at the end of a scan or a round.
const MAX_BYTES: usize = 16 << 20;
const BYTES_FOR_EACH_KEY: usize = 64;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Backlog {
    /// The first, the last and the step of the keys of each command that has fixed ones. Of any other command each word
    /// counts as a key. That can only cause needless copies.
    positions: BTreeMap<Vec<u8>, [i64; 3]>,
    /// The source's key for its records of `RAFT.ONCE`.
    seal: Seal,
    keys: BTreeSet<Vec<u8>>,
    bytes: usize,
    /// Encoded records that are yet to be put.
    pub records: Vec<u8>,
    /// The source's map as the fence of this attempt has written it. Nothing after that write is read.
    pub fenced_map: Option<Vec<u8>>,
    /// An effect has changed keys that it does not name.
    pub is_void: bool,
    /// The source's functions have changed since they were compared with the target's.
    pub has_new_functions: bool,
}

impl Backlog {
    pub fn new(source: &GroupMetadata) -> Backlog {
        let command = |line: &str| {
            let mut words = line.split(' ');
            let name = words.next()?.as_bytes().to_ascii_lowercase();
            Some((name, first(words.map_while(|word| word.parse().ok()).collect()).ok()?))
        };
        Backlog {
            positions: source.all(GroupMetadata::KEYS).filter_map(command).collect(),
            seal: source.all(GroupMetadata::SEAL).find_map(Seal::decode).unwrap_or_default(),
            ..Backlog::default()
        }
    }

    pub fn has_keys(&self) -> bool {
        !self.keys.is_empty()
    }

    pub fn is_full(&self) -> bool {
        self.bytes >= MAX_BYTES
    }

    pub fn add(&mut self, key: Vec<u8>) {
        let bytes = key.len() + BYTES_FOR_EACH_KEY;
        if self.keys.insert(key) {
            self.bytes += bytes;
        }
    }

    pub fn keys(&self) -> impl Iterator<Item = &Vec<u8>> {
        self.keys.iter()
    }

    /// The first `count` of [`Backlog::keys`] have been pulled.
    pub fn remove(&mut self, count: usize) {
        for key in (0..count).map_while(|_| self.keys.pop_first()) {
            self.bytes -= key.len() + BYTES_FOR_EACH_KEY;
        }
    }

    /// Takes a reply of `RAFT.CHANGES`, and returns the next index.
    pub fn read(&mut self, reply: Reply, arrival: &Arrival) -> Result<u64, CallError> {
        let [Reply::Integer(next @ 0..), entries] = first(elements(reply)?)? else {
            return Err(malformed());
        };
        for entry in elements(entries)? {
            let ([_, effects], mut database) = (first(elements(entry)?)?, 0);
            for effect in elements(effects)? {
                if self.fenced_map.is_none() {
                    self.note(bulks(effect)?, &mut database, arrival)?;
                }
            }
        }
        Ok(next as u64)
    }

    fn note(&mut self, mut effect: Words, database: &mut i32, arrival: &Arrival) -> Result<(), CallError> {
        effect.first_mut().ok_or_else(malformed)?.make_ascii_lowercase();
        match (&effect[0][..], &effect[1..], *database) {
            (b"select", [number], _) => *database = crate::call::parse(number)?,
            (b"flushall" | b"swapdb", _, _) | (b"flushdb" | b"sflush", _, 0) => self.is_void = true,
            (b"set", [key, map], DATABASE) if key == KEY => {
                self.fenced_map = Map::decode(map)?.is_fenced_for(&arrival.attempt).then(|| map.clone());
            }
            (b"function", ..) => self.has_new_functions = true,
            (b"publish" | b"spublish" | b"script", ..) => {}
            (b"hset", [key, fields @ ..], 0) if once::KEYS.contains(&&key[..]) => {
                for [field, record] in fields.as_chunks().0.iter().filter(|[field, _]| field != once::USAGE) {
                    Record::Once { field, record: &self.seal.open(field, record) }.encode(&mut self.records);
                }
            }
            // The key comes from another database, in a restore.
            (b"move" | b"copy", ..) | (.., 0) => {
                let [from, last, step] = self.positions.get(&effect[0]).copied().unwrap_or([1, -1, 1]);
                let last = if last < 0 { effect.len() as i64 + last } else { last };
                let keys = (0..=last)
                    .zip(effect)
                    .skip(from as usize)
                    .step_by(step.max(1) as usize)
                    .map(|(_, key)| key);
                keys.filter(|key| arrival.slots.contains(key_slot(key)) && !once::KEYS.contains(&&key[..]))
                    .for_each(|key| self.add(key));
            }
            _ => {}
        }
        Ok(())
    }
}
