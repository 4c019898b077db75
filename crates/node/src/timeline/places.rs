//! The places of the readers of `RAFT.CHANGES` and `RAFT.WATCH` in the log, which keeps the entries that they still need.

use redisraft_consensus::Index;
use redisraft_model::bridge::changes::Wanted;
use std::collections::BTreeMap;

/// The log is kept for a watcher for this long after an answer. Its connection may go back to a pool.
const KEPT_US: u64 = 300_000_000;
/// An erasure waits only this long for the next call of a watcher.
const ERASURE_WAITS_US: u64 = 5_000_000;

struct Place {
    /// The last entry that the reader no longer needs.
    passed: Index,
    /// The entry before the index of its last call. A reader that asks for the end may then read up to it, so only its
    /// next call lets those entries go.
    called: Index,
    /// For a watcher that has its answer: when it got that, and the entry before the index in it.
    answer: Option<(u64, Index)>,
}

#[derive(Default)]
pub(super) struct Places {
    by_client: BTreeMap<u64, Place>,
    /// An erasure has asked for the entries up to this one.
    pub erased: Index,
}

impl Places {
    /// The log keeps the entries after each of these, as it does for a slow follower.
    pub fn passed(&self, now_us: u64) -> impl Iterator<Item = &Index> {
        self.by_client.values().filter_map(move |place| {
            let Some((answered_us, told)) = &place.answer else { return Some(&place.passed) };
            // The entries of an answer are kept in case it is lost, but not against an erasure.
            let passed = if place.passed < self.erased { told } else { &place.passed };
            let kept_us = if *passed < self.erased { ERASURE_WAITS_US } else { KEPT_US };
            (now_us < answered_us + kept_us).then_some(passed)
        })
    }

    pub fn forget(&mut self, client: u64) {
        self.by_client.remove(&client);
    }

    /// The entries up to `end` are committed.
    pub fn on_call(&mut self, client: u64, wanted: Wanted, end: Index) {
        let earlier = self.by_client.get(&client).filter(|place| place.answer.is_none());
        let (passed, called) = match wanted {
            Wanted::From(index) => [(index - 1).min(end); 2].into(),
            Wanted::End => (earlier.map_or(end, |place| place.called), end),
            Wanted::History => return,
        };
        self.by_client.insert(client, Place { passed, called, answer: None });
    }

    /// A watcher is told to go on at `next`, or gets an error.
    pub fn on_answer(&mut self, client: u64, next: Option<Index>, now_us: u64) {
        if let Some(place) = self.by_client.get_mut(&client) {
            place.answer = Some((now_us, next.map_or(place.passed, |next| next - 1)));
        }
    }

    /// A reader of `RAFT.CHANGES` is told that the entries before `next` have no effects.
    pub fn on_empty_answer(&mut self, client: u64, next: Index) {
        if self.by_client.get(&client).is_some_and(|place| place.passed < self.erased) {
            self.on_call(client, Wanted::From(next), next);
        }
    }
}
