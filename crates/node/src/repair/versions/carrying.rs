//! A leader's duty to the members that run another version of the server: before it hands over, it logs the state of
//! each key that it has written for them.
//!
//! Clients wait during that, so the keys must be few. While they are many, `checking.rs` drops those that the members
//! are seen to hold alike. What does not fit all the same is named in the entry, as its *gap*.

use super::Entries;
use super::checking::Check;
use crate::frames::SliceFrame;
use crate::replication::moves::OWN_PREFIX;
use redisraft_consensus::{Index, NodeId};
use redisraft_model::bridge::{Epoch, ToMain};
use redisraft_model::dataset::blessing;
use redisraft_model::dataset::rollback::{Key, KeyState, MAX_ASKED_KEYS, MAX_STATE_BYTES, Unread};
use redisraft_model::effects::access;
use redisraft_model::records::carried;
use redisraft_model::server::elements::misreads_value;
use redisraft_model::server::version::Server;
use redisraft_resp::effects;
use std::collections::BTreeMap;
use std::ops::Bound;

/// The most keys that are remembered, and the bytes of their names.
const MAX_KEYS: usize = 500_000;
const MAX_NAME_BYTES: usize = 32 << 20;
/// More keys than these are compared, and so many at a time.
pub(super) const FEW_KEYS: usize = 200;
const CHECKED_KEYS: usize = 1000;
/// The most bytes of entries that one turn reads.
const TURN_BYTES: usize = 1 << 20;
/// No further states are read after clients have waited this long for them.
const SEALED_US: u64 = 250_000;

pub(super) type Name = (u32, Vec<u8>);

pub(super) struct View<'a> {
    pub now_us: u64,
    pub own: Server,
    /// The members with a dataset and another server.
    pub others: &'a [(NodeId, Server)],
    pub last: Index,
    pub is_handing_over: bool,
    /// The server executes nothing, and the log has all that it has executed.
    pub is_drained: bool,
    pub entries: &'a dyn Entries,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Effect {
    Tell(ToMain),
    Send(NodeId, SliceFrame),
    Propose(Vec<u8>),
}

/// The reading of the states from a sealed server.
struct Reading {
    until_us: u64,
    /// The keys to come, the next one last.
    left: Vec<Key>,
    attempt: Option<u64>,
    states: Vec<KeyState>,
    bytes: u64,
    gap: Option<String>,
}

pub(super) struct Carrying {
    pub epoch: Epoch,
    /// The last entry whose keys are known.
    read: Index,
    is_behind: bool,
    /// The keys that the others may hold otherwise, each with the entry that has written it last.
    keys: BTreeMap<Name, Index>,
    name_bytes: usize,
    /// Why `keys` is incomplete for the rest of this leadership, if it is.
    gap: Option<String>,
    /// There are writes after the last entry with states.
    is_owed: bool,
    pub check: Option<Check>,
    /// The last key that was compared.
    checked: Name,
    reading: Option<Reading>,
}

impl Carrying {
    /// Answers for the entries after `read`.
    pub fn new(epoch: Epoch, read: Index) -> Carrying {
        let (is_behind, keys, name_bytes, gap, is_owed, check, checked, reading) = Default::default();
        Carrying { epoch, read, is_behind, keys, name_bytes, gap, is_owed, check, checked, reading }
    }

    /// Whether a hand-over must wait, if the log ends at entry `last`.
    pub fn owes(&self, last: Index) -> bool {
        self.is_owed || self.read < last
    }

    pub fn deadline_us(&self) -> u64 {
        if self.is_behind { 0 } else { self.check.as_ref().map_or(u64::MAX, Check::deadline_us) }
    }

    /// `attempt` numbers an order to the server.
    pub fn turn(&mut self, view: &View, attempt: impl FnOnce() -> u64) -> Vec<Effect> {
        self.read_entries(view);
        if !view.is_drained {
            self.reading = None;
        }
        if !view.is_handing_over {
            return self.compare(view, attempt);
        }
        self.check = None;
        let is_due = view.is_drained && self.is_owed && self.read == view.last;
        is_due.then(|| self.carry(view, attempt)).flatten().into_iter().collect()
    }

    fn read_entries(&mut self, view: &View) {
        let mut bytes = 0;
        while self.read < view.last && bytes < TURN_BYTES {
            match view.entries.payload(self.read + 1) {
                Ok(None) => break,
                Ok(Some(payload)) => {
                    bytes += payload.len().max(1);
                    self.note(self.read + 1, &payload);
                }
                Err(()) => self.lose(format!("entry {} was too long, or could not be read", self.read + 1)),
            }
            self.read += 1;
        }
        self.is_behind = bytes >= TURN_BYTES;
    }

    fn note(&mut self, index: Index, payload: &[u8]) {
        if carried::gap(payload).is_some() {
            return;
        }
        let mut walk = effects(payload);
        while let Some(effect) = walk.step() {
            match access::written(&effect) {
                Some(names) => {
                    names.into_iter().for_each(|(database, key)| self.add((database, key.into()), index))
                }
                None if effect.is("FLUSHALL") || effect.is("FLUSHDB") => self.is_owed = true,
                None => self.lose(format!(
                    "it does not know the keys of {:.32}",
                    effect.name().escape_ascii().to_string()
                )),
            }
        }
    }

    fn add(&mut self, name: Name, index: Index) {
        self.is_owed = true;
        // A write to one of the module's own keys has a meaning, such as the end of a restore, and must not be repeated.
        if name.1.starts_with(OWN_PREFIX) {
            return;
        }
        let bytes = name.1.len();
        if let Some(written) = self.keys.get_mut(&name) {
            *written = index;
        } else if self.keys.len() >= MAX_KEYS || self.name_bytes + bytes > MAX_NAME_BYTES {
            self.lose("keys were written faster than they could be compared".into());
        } else {
            self.name_bytes += bytes;
            self.keys.insert(name, index);
        }
    }

    fn remove(&mut self, name: &Name) {
        self.name_bytes -= self.keys.remove(name).map_or(0, |_| name.1.len());
    }

    fn lose(&mut self, reason: String) {
        self.is_owed = true;
        self.gap.get_or_insert(reason);
    }

    fn compare(&mut self, view: &View, attempt: impl FnOnce() -> u64) -> Vec<Effect> {
        let mut start_us = view.now_us;
        if let Some(check) = self.check.take_if(|check| check.is_over()) {
            start_us = check.deadline_us();
            let began = check.began;
            for name in check.into_equal() {
                if self.keys.get(&name).is_some_and(|written| *written <= began) {
                    self.remove(&name);
                }
            }
        }
        if self.check.is_none() && self.keys.len() > FEW_KEYS {
            let later = self.keys.range((Bound::Excluded(&self.checked), Bound::Unbounded));
            let mut names = later.chain(self.keys.range(..=&self.checked)).map(|(name, _)| name).peekable();
            let database = names.peek().expect("there are keys").0;
            let names: Vec<_> =
                names.take_while(|name| name.0 == database).take(CHECKED_KEYS).cloned().collect();
            self.checked = names.last().expect("the first one").clone();
            self.check =
                Some(Check::new(database, names.into_iter().map(|it| it.1).collect(), self.read, start_us));
        }
        self.check.as_mut().map_or_else(Vec::new, |check| check.turn(view, self.epoch, attempt))
    }

    fn carry(&mut self, view: &View, attempt: impl FnOnce() -> u64) -> Option<Effect> {
        let reading = self.reading.get_or_insert_with(|| {
            let keys = self.keys.keys().take(16 * MAX_ASKED_KEYS);
            let left: Vec<_> =
                keys.map(|(database, name)| Key { database: *database, name: name.clone() }).collect();
            let gap = (left.len() < self.keys.len()).then(|| format!("{} keys were left", self.keys.len()));
            Reading {
                until_us: view.now_us + SEALED_US,
                left,
                attempt: None,
                states: Vec::new(),
                bytes: 0,
                gap,
            }
        });
        if reading.attempt.is_some() {
            return None;
        }
        if !reading.left.is_empty() && view.now_us < reading.until_us && reading.bytes < MAX_STATE_BYTES {
            let keys = reading.left.iter().rev().take(MAX_ASKED_KEYS).cloned().collect();
            let attempt = *reading.attempt.insert(attempt());
            return Some(Effect::Tell(ToMain::ReadSealedStates { attempt, keys }));
        }
        let Reading { left, mut states, mut gap, .. } = self.reading.take().expect("it was just used");
        gap = gap.or_else(|| Some(format!("{} keys were left, such as {}", left.len(), left.last()?)));
        states.retain(|KeyState { key, dump, .. }| {
            let misreads = |dump: &Vec<u8>| {
                view.others.iter().any(|it| misreads_value(it.1, view.own, blessing::split(dump).0))
            };
            let is_misread = dump.as_ref().is_some_and(misreads);
            if is_misread {
                gap.get_or_insert_with(|| format!("{key} has an element that a member would misread"));
            }
            !is_misread
        });
        states.iter().for_each(|state| self.remove(&(state.key.database, state.key.name.clone())));
        self.is_owed = false;
        let gap = self.gap.clone().or(gap).unwrap_or_default();
        let shown = if gap.is_empty() { String::new() } else { format!("; not all, because {gap}") };
        log::info!(
            "logging the states of {} keys for members with another version of the server{shown}",
            states.len()
        );
        Some(Effect::Propose(carried::encode(&gap, states)))
    }

    /// The sealed server has read the first of the keys that it was given, or could not read the very first.
    pub fn on_states(&mut self, attempt: u64, states: Result<Vec<KeyState>, Unread>) {
        let Some(reading) = self.reading.as_mut().filter(|it| it.attempt == Some(attempt)) else { return };
        reading.attempt = None;
        reading.left.truncate(reading.left.len() - states.as_ref().map_or(1, Vec::len));
        match states {
            Ok(states) => {
                reading.bytes += states.iter().flat_map(|it| &it.dump).map(|it| it.len() as u64).sum::<u64>();
                reading.states.extend(states);
            }
            Err(Unread::Refused(reason)) => _ = reading.gap.get_or_insert(reason),
            Err(Unread::NotNow) => {} // the key is past its time, so no client will read it
        }
    }
}
