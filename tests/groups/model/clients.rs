//! What clients write, and what must hold for them after each commit.

use super::server::{Data, Execution, Key, expiry};
use redisraft_frontend::keyspace::{LocalRedis, Maxmemory};
use redisraft_frontend::once;
use redisraft_frontend::slots::Slots;
use redisraft_groups::call::{text, words};
use redisraft_groups::steps::GroupServer;
use redisraft_resp::key_slot;
use std::collections::BTreeMap;

#[derive(Clone, Debug, Hash)]
pub enum Write {
    Increment(Key),
    Delete(Key),
    /// The server finds a key expired, served or not. Clocks differ, so another group may keep its copy or extend it.
    Expire(Key),
    /// An increment by `RAFT.ONCE`.
    Once {
        key: Key,
        field: Key,
        sequence: u64,
    },
    /// The present hash of `RAFT.ONCE` becomes the previous one. No record is old enough to be dropped.
    Rotate,
    /// `FLUSHDB`, except that the records of `RAFT.ONCE` stay.
    Flush,
}

impl Write {
    /// A write that is refused has no effects.
    pub fn execute(&self, server: &mut Execution) {
        let data = server.data.clone();
        let next = |key| text(data.counters.get(key).unwrap_or(&0) + 1);
        match self {
            Write::Increment(key) | Write::Delete(key) | Write::Once { key, .. }
                if !data.map.served().contains(key_slot(key)) => {}
            Write::Increment(key) => {
                server.write(0, Maxmemory::Respected, &[b"SET", key, &next(key)]).unwrap()
            }
            Write::Delete(key) => server.write(0, Maxmemory::Respected, &[b"UNLINK", key]).unwrap(),
            Write::Expire(key) if data.counters.get(key).and_then(|value| expiry(*value)).is_some() => {
                server.write(0, Maxmemory::Respected, &[b"UNLINK", key]).unwrap();
                server.announce('x', c"expired", key);
            }
            Write::Once { key, field, sequence } if data.sequence(field) < Some(*sequence) => {
                server.write(0, Maxmemory::Respected, &[b"SET", key, &next(key)]).unwrap();
                server
                    .write(0, Maxmemory::Respected, &[b"HSET", once::KEYS[0], field, &text(sequence)])
                    .unwrap();
            }
            Write::Rotate if data.once[1].is_empty() => {
                server.write(0, Maxmemory::Respected, &[b"RENAME", once::KEYS[0], once::KEYS[1]]).unwrap()
            }
            Write::Flush if !data.map.is_moving() => {
                server.data.counters.clear();
                server.effects.push(words(&[b"FLUSHDB"]));
            }
            Write::Expire(_) | Write::Once { .. } | Write::Rotate | Write::Flush => {}
        }
    }
}

/// What one server would hold after all committed writes.
#[derive(Clone, Default, Hash)]
pub struct Truth {
    pub counters: BTreeMap<Key, u64>,
    /// The last sequence of each key and field.
    pub sequences: BTreeMap<(Key, Key), u64>,
}

impl Truth {
    pub fn apply(&mut self, write: &Write, group: &Data) {
        match write.clone() {
            Write::Increment(key) => *self.counters.entry(key).or_default() += 1,
            Write::Delete(key) => _ = self.counters.remove(&key),
            Write::Once { key, field, sequence } => {
                *self.counters.entry(key.clone()).or_default() += 1;
                assert!(self.sequences.insert((key, field), sequence) < Some(sequence), "a retry runs again");
            }
            Write::Expire(_) | Write::Rotate => {}
            Write::Flush => self.counters.retain(|key, _| !group.map.served().contains(key_slot(key))),
        }
    }

    /// A key expires when that is announced. So one that vanishes without a word counts as lost.
    pub fn expire(&mut self, key: &Key) {
        let value = self.counters.remove(key);
        assert!(
            value.and_then(expiry).is_some(),
            "{} is announced as expired, and is {value:?}",
            key.escape_ascii()
        );
    }

    /// Checks the committed states of all groups.
    pub fn check(&self, groups: &[&Data]) {
        let newest = groups.iter().map(|it| it.map.owners.clone()).reduce(|a, b| a.merged(&b)).unwrap();
        groups.iter().map(|it| it.map.served()).fold(Slots::default(), |others, served| {
            assert!(!served.overlaps(&others), "two groups serve a slot");
            others.union(&served)
        });
        for data @ Data { map, counters, .. } in groups {
            let (name, owned) = (&map.name, newest.slots_of(&map.name));
            assert!(map.cluster_id.is_some(), "group {name} is suspended");
            assert!(map.orphaned.is_empty(), "group {name} has lost slots without a fence");
            assert!(owned.difference(&map.owned()).is_empty(), "group {name} is given slots that it lacks");
            assert!(map.served().difference(&owned).is_empty(), "group {name} serves slots of another");
            let is_checked =
                |key: &&Key| owned.contains(key_slot(key)) && data.hidden.deletion_of(key).is_none();
            for key in counters.keys().chain(self.counters.keys()).filter(is_checked) {
                let shown = key.escape_ascii();
                assert_eq!(
                    counters.get(key),
                    self.counters.get(key),
                    "a write of {shown} is lost or doubled"
                );
            }
            for ((key, field), sequence) in &self.sequences {
                let is_known = data.sequence(field) >= Some(*sequence);
                assert!(
                    is_known || !owned.contains(key_slot(key)),
                    "group {name} lacks a record of RAFT.ONCE"
                );
            }
            let known =
                map.arriving.iter().fold(map.owned().union(&map.to_clean_up), |all, it| all.union(&it.slots));
            assert!(
                counters.keys().all(|key| known.contains(key_slot(key))),
                "group {name} keeps a foreign key"
            );
        }
    }
}
