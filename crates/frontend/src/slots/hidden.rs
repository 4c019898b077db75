//! The keys that a group holds and does not serve: they arrive, are fenced, have left, or are orphaned.
//!
//! * S9 No event of a hidden key is announced, and the log marks its writes as those of a move.
//! * S10 An expiry is announced once, by the group that serves the key then or next.
//!
//! A hidden copy keeps its time to live, so that no key needs a write when the slots change their owner. The server may
//! thus delete it. That is noted as an *implicit deletion*, which a later state from the source cancels. The deletions
//! that remain when the slot is served are true expiries that nobody has announced.

use super::{Map, Slots};
use crate::once;
use redisraft_model::records::implicit_deletions::ImplicitDeletion;
use redisraft_resp::key_slot;
use std::collections::BTreeMap;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Hidden {
    slots: Slots,
    fenced: Slots,
    /// The slots that this group may come to serve with the keys that are here: the fenced and the arriving ones.
    pending: Slots,
    /// Invariant: each key is in a pending slot.
    deletions: BTreeMap<Vec<u8>, ImplicitDeletion>,
}

impl Hidden {
    pub fn slots(&self) -> &Slots {
        &self.slots
    }

    /// Takes the map that the dataset has now.
    pub fn follow(&mut self, map: Option<&Map>) {
        (self.slots, self.fenced) = map.map(|map| (map.hidden(), map.fenced())).unwrap_or_default();
        let arriving = map.and_then(|map| map.arriving.as_ref());
        let pending = arriving.iter().fold(self.fenced.clone(), |all, it| all.union(&it.slots));
        if pending != self.pending {
            self.deletions.retain(|key, _| pending.contains(key_slot(key)));
            self.pending = pending;
        }
    }

    /// Notes an event of a key in database 0, and returns whether it is kept from clients.
    pub fn hides(&mut self, event: &[u8], key: &[u8]) -> bool {
        // The table of `RAFT.ONCE` has no slot, and a move writes it too.
        if self.slots.is_empty() || once::KEYS.contains(&key) {
            return !self.slots.is_empty();
        }
        let slot = key_slot(key);
        match (event, ImplicitDeletion::of_event(event)) {
            (_, Some(deletion)) => self.note(key, deletion),
            _ if !self.fenced.contains(slot) || self.deletion_of(key).is_some() => {}
            // This is how a follower sees expiries and evictions behind a fence. It may lead when the fence ends.
            (b"del", _) => self.note(key, ImplicitDeletion::Expired),
            (b"hdel", _) => self.note(key, ImplicitDeletion::Fields),
            (b"srem", _) => self.note(key, ImplicitDeletion::Members),
            _ => {}
        }
        self.slots.contains(slot)
    }

    pub fn note(&mut self, key: &[u8], deletion: ImplicitDeletion) {
        if self.pending.contains(key_slot(key)) {
            self.deletions.insert(key.into(), deletion);
        }
    }

    /// The source has sent a later state of this key.
    pub fn cancel(&mut self, key: &[u8]) {
        self.deletions.remove(key);
    }

    pub fn deletion_of(&self, key: &[u8]) -> Option<ImplicitDeletion> {
        self.deletions.get(key).copied()
    }

    pub fn deletions(&self) -> impl Iterator<Item = (&Vec<u8>, ImplicitDeletion)> {
        self.deletions.iter().map(|(key, deletion)| (key, *deletion))
    }

    /// The implicit deletions that must be announced when this map is stored.
    pub fn due(&self, next: &Map) -> Vec<(Vec<u8>, ImplicitDeletion)> {
        let served = next.served().intersection(&self.pending);
        if served.is_empty() {
            return Vec::new();
        }
        self.deletions()
            .filter(|(key, _)| served.contains(key_slot(key)))
            .map(|(key, it)| (key.clone(), it))
            .collect()
    }
}
