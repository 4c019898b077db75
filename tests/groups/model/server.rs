//! A dataset of counters, and the commands that the steps run on it.

use super::Setup;
use super::shared::{Shared, fingerprint};
use redisraft_frontend::keyspace::{Commands, LocalRedis, Maxmemory, Peek};
use redisraft_frontend::once;
use redisraft_frontend::slots::{DATABASE, Hidden, KEY, Map, Slots};
use redisraft_groups::call::{Words, parse, text, words};
use redisraft_groups::steps::GroupServer;
use redisraft_resp::Reply;
use std::collections::BTreeMap;
use std::ffi::CStr;
use std::rc::Rc;

pub type Key = Vec<u8>;

#[derive(Clone, Hash)]
pub struct Data {
    pub map: Shared<Rc<Map>>,
    pub counters: BTreeMap<Key, u64>,
    pub hidden: Shared<Hidden>,
    /// The hashes of `RAFT.ONCE`. A record is only its sequence.
    pub once: [BTreeMap<Key, u64>; 2],
}

impl Data {
    pub fn sequence(&self, field: &[u8]) -> Option<u64> {
        self.once.iter().find_map(|hash| hash.get(field).copied())
    }
}

/// A leader's server during one command.
pub struct Execution<'s> {
    pub setup: &'s Setup,
    /// Each node scans in an order of its own.
    pub node: u64,
    pub is_full: bool,
    pub data: Shared<Data>,
    pub effects: Vec<Words>,
    /// The keys whose expiry clients have heard of.
    pub announced: Vec<Key>,
}

/// Odd counters have an expiry, which is reached only by `Write::Expire`.
pub fn expiry(value: u64) -> Option<i64> {
    (value % 2 == 1).then_some(value as i64)
}

pub fn array(words: Words) -> Reply {
    Reply::Array(words.into_iter().map(Reply::Bulk).collect())
}

fn hash_at(key: &[u8]) -> usize {
    once::KEYS.iter().position(|it| *it == key).expect("a hash of RAFT.ONCE")
}

impl Execution<'_> {
    /// The reply of a scan: the names in one bucket, each as `show` writes it.
    fn page<'n>(
        &self,
        names: impl Iterator<Item = &'n [u8]>,
        (cursor, buckets): (&[u8], u64),
        show: impl Fn(&[u8]) -> Words,
    ) -> Reply {
        let bucket: u64 = parse(cursor).unwrap();
        let found = names.filter(|name| fingerprint((self.node, name)) % buckets == bucket);
        Reply::Array(vec![Reply::Bulk(text((bucket + 1) % buckets)), array(found.flat_map(show).collect())])
    }

    fn log_beside_the_map(&mut self, effect: &[&[u8]]) {
        self.effects.extend([&[b"SELECT", &text(DATABASE)[..]], effect, &[b"SELECT", b"0"]].map(words));
    }
}

impl Commands for Execution<'_> {
    fn call(&self, _: u32, command: &[&[u8]]) -> Result<Reply, String> {
        let (Data { counters, once, .. }, Setup { buckets, padding, .. }) = (&*self.data, self.setup);
        Ok(match *command {
            [b"SCAN", cursor, ..] => {
                let hashes = once::KEYS.into_iter().filter(|key| !once[hash_at(key)].is_empty());
                let keys = counters.keys().map(Vec::as_slice).chain(hashes.map(|key| key as &[u8]));
                self.page(keys, (cursor, *buckets), |key| words(&[key]))
            }
            [b"HSCAN", key, cursor, ..] => {
                let hash = &once[hash_at(key)];
                let show = |field: &[u8]| words(&[field, &text(hash[field])]);
                self.page(hash.keys().map(Vec::as_slice), (cursor, *buckets.min(&2)), show)
            }
            [b"HGET", key, field] => once[hash_at(key)].get(field).map(text).map_or(Reply::Nil, Reply::Bulk),
            [b"DUMP", key] => {
                let dump = |value: &u64| Reply::Bulk([&value.to_be_bytes()[..], &vec![0; *padding]].concat());
                counters.get(key).map_or(Reply::Nil, dump)
            }
            [b"MGET", ref keys @ ..] => array(keys.iter().map(|key| text(counters[*key])).collect()),
            [b"MODULE", b"LIST"] => array(Vec::new()),
            // The keys of all other commands are not declared.
            [b"COMMAND"] => {
                let start = [Reply::Bulk(text("set")), Reply::Integer(-3), array(words(&[b"write"]))];
                Reply::Array(vec![Reply::Array([start, [1, 1, 1].map(Reply::Integer)].concat())])
            }
            _ => return Err("ERR unknown command".into()),
        })
    }
}

impl LocalRedis for Execution<'_> {
    fn write(&mut self, database: u32, _: Maxmemory, command: &[&[u8]]) -> Result<(), String> {
        assert_eq!(database, 0, "no client publishes");
        let Data { counters, once, .. } = &mut *self.data;
        match *command {
            [b"UNLINK", ref keys @ ..] => {
                assert!(!keys.iter().any(|key| once::KEYS.contains(key)), "RAFT.ONCE loses its table");
                counters.retain(|key, _| !keys.contains(&&key[..]));
            }
            _ if self.is_full => return Err("OOM command not allowed".into()),
            [b"RESTORE", key, time, dump, b"REPLACE", b"ABSTTL"] => {
                let value = u64::from_be_bytes(*dump.first_chunk().unwrap());
                assert_eq!(parse(time), Ok(expiry(value).unwrap_or(0)), "a key arrives with another expiry");
                counters.insert(key.into(), value);
            }
            [b"MSET", ref pairs @ ..] => {
                for [key, value] in pairs.as_chunks().0 {
                    assert_eq!(parse(value).map(expiry), Ok(None), "a key arrives without its expiry");
                    counters.insert(key.to_vec(), parse(value).unwrap());
                }
            }
            [b"SET", key, value, b"PXAT", time] => {
                assert_eq!(
                    parse(value).map(expiry),
                    parse(time).map(Some),
                    "a key arrives with another expiry"
                );
                counters.insert(key.into(), parse(value).unwrap());
            }
            [b"SET", key, value] => _ = counters.insert(key.into(), parse(value).unwrap()),
            [b"HSET", key, field, record] => {
                _ = once[hash_at(key)].insert(field.into(), parse(record).unwrap())
            }
            [b"RENAME", from, to] => once[hash_at(to)] = std::mem::take(&mut once[hash_at(from)]),
            _ => panic!("the model lacks {}", command[0].escape_ascii()),
        }
        self.effects.push(words(command));
        Ok(())
    }

    fn replicate(&mut self, database: u32, name: &CStr, arguments: &[&[u8]]) {
        let effect = [&[name.to_bytes()], arguments].concat();
        match database {
            0 => self.effects.push(words(&effect)),
            _ => self.log_beside_the_map(&effect),
        }
    }

    /// Two of three counters are strings.
    fn peek(&self, _: u32, key: &[u8]) -> Option<Peek> {
        self.data.counters.get(key).map(|value| Peek {
            expiry: expiry(*value).map(|it| it as u64),
            string_bytes: (value % 3 > 0).then_some(8 + self.setup.padding),
        })
    }

    fn string(&self, _: u32, _: &[u8]) -> Option<Vec<u8>> {
        unreachable!("a step reads strings by MGET")
    }

    fn sizes(&self) -> Vec<u64> {
        unreachable!("a step reads INFO keyspace")
    }

    fn has_command(&self, _: &str) -> bool {
        true
    }

    fn evictions(&self) -> u64 {
        0
    }
}

impl GroupServer for Execution<'_> {
    fn map(&self) -> Option<Rc<Map>> {
        Some(Rc::clone(&self.data.map))
    }

    fn store(&mut self, map: Map) {
        let stored = map.encode();
        assert_eq!(Map::decode(&stored).as_ref(), Ok(&map), "a follower would read another map");
        self.log_beside_the_map(&[b"SET", KEY, &stored]);
        self.data.hidden.follow(Some(&map));
        self.data.map = Rc::new(map).into();
    }

    fn with_hidden<T>(&mut self, work: impl FnOnce(&mut Hidden) -> T) -> T {
        work(&mut self.data.hidden)
    }

    fn announce(&mut self, _: char, event: &CStr, key: &[u8]) {
        if !self.data.hidden.hides(event.to_bytes(), key) {
            self.announced.push(key.into());
        }
    }

    fn prepare_fence(&mut self, _: &Slots) -> Result<(), String> {
        Ok(())
    }
}
