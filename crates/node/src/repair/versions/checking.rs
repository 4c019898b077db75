//! Compares some keys of the leader with those of the members that run another server, by the slices of
//! `repair/slices/`.
//!
//! The first slice has the shape of each key, which covers the keys that the leader lacks. The others walk over the
//! values. A key counts as equal only if each of those members has read all its parts like the leader. A stream never
//! does, because slices leave its consumer groups out.

use super::carrying::{Effect, Name, View};
use crate::frames::{SliceFrame, SliceId};
use redisraft_consensus::{Index, NodeId, Position};
use redisraft_model::bridge::{Epoch, ToMain};
use redisraft_model::dataset::slices::{
    Item, ItemDigest, Order, Part, Readout, Scan, Slice, Unread, Walk, encode_items, key_name,
};
use std::collections::BTreeSet;

const TIMEOUT_US: u64 = 2_000_000;
/// The pause after a slice that a node has missed.
const RETRY_US: u64 = 100_000;
/// Slices take at most one part in so many of the main thread's time. One counts for no longer than this.
const SHARE: u64 = 10;
const COUNTED_US: u64 = 5_000;

struct Flight {
    attempt: u64,
    until_us: u64,
    at: Option<Position>,
    own: Option<Slice>,
    /// `None` until the others are asked.
    awaited: Option<BTreeSet<NodeId>>,
    has_failed: bool,
}

pub(super) struct Check {
    database: u32,
    /// The keys in which no difference has been seen.
    equal: BTreeSet<Vec<u8>>,
    /// The keys were chosen when the log was known up to this entry.
    pub began: Index,
    /// `None` before the shapes are compared.
    walk: Option<Walk>,
    flight: Option<Flight>,
    paused_until_us: u64,
}

impl Check {
    pub fn new(database: u32, equal: BTreeSet<Vec<u8>>, began: Index, start_us: u64) -> Check {
        Check { database, equal, began, walk: None, flight: None, paused_until_us: start_us }
    }

    pub fn is_over(&self) -> bool {
        self.walk.as_ref().is_some_and(Walk::is_over)
    }

    pub fn into_equal(self) -> impl Iterator<Item = Name> {
        self.equal.into_iter().map(move |key| (self.database, key))
    }

    pub fn deadline_us(&self) -> u64 {
        self.flight.as_ref().map_or(self.paused_until_us, |flight| flight.until_us)
    }

    fn flight(&mut self, attempt: u64) -> Option<&mut Flight> {
        self.flight.as_mut().filter(|flight| flight.attempt == attempt)
    }

    pub fn awaits(&self, attempt: u64) -> bool {
        self.flight.as_ref().is_some_and(|flight| flight.attempt == attempt)
    }

    pub fn marked(&mut self, attempt: u64, at: Position) {
        self.flight(attempt).into_iter().for_each(|flight| flight.at = Some(at));
    }

    pub fn on_slice(&mut self, attempt: u64, slice: Result<Slice, Unread>) {
        if let Some(flight) = self.flight(attempt) {
            (flight.has_failed, flight.own) = (slice.is_err(), slice.ok());
        }
    }

    pub fn on_reply(&mut self, from: NodeId, id: SliceId, readout: Result<Readout, Unread>) {
        let is_it = |flight: &&mut Flight| (flight.attempt, flight.at) == (id.number, Some(id.at));
        let Some(Flight { own: Some(own), awaited: Some(awaited), has_failed, .. }) =
            self.flight.as_mut().filter(is_it)
        else {
            return;
        };
        awaited.remove(&from);
        let Some(readout) = readout.ok().filter(|readout| readout.seen.len() == own.items.len()) else {
            return *has_failed = true;
        };
        for ((item, own), other) in own.items.iter().zip(&own.readout.seen).zip(readout.seen) {
            if *own != other || other == ItemDigest::Unknown || matches!(item.part, Part::Entries(_)) {
                self.equal.remove(&item.key);
            }
        }
    }

    pub fn turn(&mut self, view: &View, epoch: Epoch, attempt: impl FnOnce() -> u64) -> Vec<Effect> {
        let now_us = view.now_us;
        if self.flight.take_if(|flight| flight.has_failed || now_us >= flight.until_us).is_some() {
            self.paused_until_us = now_us + RETRY_US;
        }
        match &mut self.flight {
            None if now_us >= self.paused_until_us => {
                let (attempt, (at, own, awaited, has_failed)) = (attempt(), Default::default());
                self.flight =
                    Some(Flight { attempt, until_us: now_us + TIMEOUT_US, at, own, awaited, has_failed });
                return vec![Effect::Tell(ToMain::Slice { epoch, attempt, order: Box::new(self.order()) })];
            }
            Some(Flight { attempt, at: Some(at), own: Some(own), awaited: awaited @ None, .. }) => {
                let (id, items) = (SliceId { at: *at, number: *attempt }, encode_items(&own.items));
                let ask = |to: &NodeId| {
                    Effect::Send(*to, SliceFrame::Read { id, items: items.clone(), is_last: false })
                };
                return awaited
                    .insert(view.others.iter().map(|(id, _)| *id).collect())
                    .iter()
                    .map(ask)
                    .collect();
            }
            Some(Flight { own, awaited: Some(awaited), .. }) if awaited.is_empty() => {
                let own = own.take().expect("the others were asked for it");
                self.go_on(own, now_us);
            }
            _ => {}
        }
        Vec::new()
    }

    fn order(&self) -> Order {
        let shape = |key: &Vec<u8>| Item { database: self.database, key: key.clone(), part: Part::Shape };
        let shapes = || Order::Given(encode_items(&Vec::from_iter(self.equal.iter().map(shape))));
        self.walk.clone().map_or_else(shapes, Order::Next)
    }

    fn go_on(&mut self, own: Slice, now_us: u64) {
        for (_, skipped) in &own.skipped {
            self.equal.retain(|key| key_name(self.database, key) != *skipped);
        }
        self.walk = own.walk.or_else(|| {
            // A scan that has ended leaves only its names to read.
            let scan = Scan { cursor: Some(0), names: self.equal.iter().cloned().collect() };
            Some(Walk { databases: Some(vec![self.database]), scan, ..Walk::default() })
        });
        if let Some(walk) = &mut self.walk {
            walk.long.take_if(|long| !self.equal.contains(&long.key));
        }
        (self.flight, self.paused_until_us) = (None, now_us + (SHARE - 1) * own.took_us.min(COUNTED_US));
    }
}
