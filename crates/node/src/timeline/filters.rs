//! Selects the changes of an entry that pass a watcher's filter, in portions of bounded work (E4).
//!
//! ```text
//!   entry --- search ---> changes --- sieve ---> where each clue occurs --- match ---> selection
//!             once                    once                                  once for each filter whose clue occurs
//! ```
//!
//! So a filter costs nothing for an entry that lacks its clue (`model/effects/sieve.rs`). The progress of all three steps
//! stays with the entry, where the watcher's next call finds it.

use super::key_changes;
use super::log_view::LogView;
use super::studies::{Parts, Studied, Studies, Work};
use crate::World;
use redisraft_consensus::{Index, NodeId, Term};
use redisraft_model::bridge::Bridge;
use redisraft_model::bridge::changes::{Changes, Filter, Selection, ShownCommand};
use redisraft_model::effects::sieve::{ANY_CLUE, Clue, ClueId, Sieve};
use redisraft_storage::log::{Entry, LogError};
use redisraft_text::glob::Matching;
use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;

/// The changes of so much of the log are kept for watchers that are between two calls.
const KEPT_BYTES: usize = 64 << 20;
/// A filter stays in the sieve for this long after its last call, and at most twice as long.
const LINGER_US: u64 = 5_000_000;
/// Beyond so many filters without a call, they leave the sieve early.
const MAX_LINGERING: usize = 1 << 14;
/// So many filters are looked at in one turn.
const MAX_TIDIED: usize = 1 << 10;
/// The patterns of a user serve as clues only if they are at most this many.
const MAX_CLUES: usize = 16;
/// The steps for a change, beside those for its key.
const CHANGE_STEPS: usize = 8;
/// A selection that has taken fewer steps is made again for the next watcher, which takes no memory.
pub(super) const CHEAP_STEPS: usize = 1 << 10;

/// A filter that is in the sieve.
pub(super) struct Sought {
    pub id: u64,
    filter: Arc<Filter>,
    /// A key that passes the filter has one of these.
    pub clues: Vec<(ClueId, Clue)>,
}

impl Sought {
    fn plain_clues(&self) -> impl Iterator<Item = Clue> {
        self.clues.iter().map(|(_, clue)| clue.clone())
    }

    pub fn newest_clue(&self) -> ClueId {
        self.clues.iter().map(|(id, _)| *id).max().unwrap_or(ANY_CLUE)
    }
}

/// What the watchers have found out about one entry.
#[derive(Default)]
struct Notes {
    /// For each clue that occurs, the positions from its first change to its last one.
    occurrences: BTreeMap<ClueId, Range<usize>>,
    /// `occurrences` is complete for the clues up to this one.
    sifted_for: Option<ClueId>,
    /// The pass through the sieve that is under way: its newest clue, and its next change.
    pass: Option<(ClueId, usize)>,
    /// By the id of the filter.
    selections: BTreeMap<u64, Selecting>,
}

/// A selection that is under way, or complete.
#[derive(Default)]
struct Selecting {
    /// The positions of the changes that are left.
    left: Range<usize>,
    /// Once the next change has matched the pattern: the readable pattern that is being tried.
    readable: Option<usize>,
    matching: Matching,
    passed: Arc<Vec<u32>>,
    shown_bytes: usize,
    steps: usize,
}

/// What a watcher gets of one entry.
pub(super) struct Selected {
    pub selection: Option<Selection>,
    /// About the size of the selection in a reply.
    pub shown_bytes: usize,
    pub payload_bytes: usize,
}

struct Known {
    sought: Arc<Sought>,
    /// When a call has last had it, and when the leader was last told of its clues.
    used_us: u64,
    told_us: u64,
}

#[derive(Default)]
pub(super) struct Filters {
    known: BTreeMap<Arc<Filter>, Known>,
    /// Invariant: it has each filter once, with the time at which it was put at the end.
    order: VecDeque<(Arc<Filter>, u64)>,
    last_id: u64,
    sieve: Sieve,
    /// The clues that the leader is yet to be told of, and the leader that was told last.
    untold: Vec<Clue>,
    told: Option<(Term, NodeId)>,
    studies: Studies<KEPT_BYTES, Arc<Changes>, Notes>,
}

fn study(entry: Entry, _: &Bridge) -> Arc<Changes> {
    Arc::new(key_changes::search(&Parts::of(entry).effects))
}

impl Filters {
    pub fn is_empty(&self) -> bool {
        self.order.is_empty() && self.studies.is_empty()
    }

    pub fn deadline_us(&self) -> u64 {
        self.order
            .front()
            .map_or(u64::MAX, |(_, since_us)| since_us + LINGER_US)
            .min(self.studies.deadline_us())
    }

    pub fn newest_clue(&self) -> ClueId {
        self.sieve.newest()
    }

    /// The filter stays in the sieve while the result is held, and a little longer.
    pub fn seek(&mut self, filter: Filter, now_us: u64) -> Arc<Sought> {
        if let Some(known) = self.known.get_mut(&filter) {
            known.used_us = now_us;
            return known.sought.clone();
        }
        let clues =
            self.choose_clues(&filter).into_iter().map(|clue| (self.sieve.add(&clue), clue)).collect();
        self.last_id += 1;
        let sought = Arc::new(Sought { id: self.last_id, filter: Arc::new(filter), clues });
        self.untold.extend(sought.plain_clues());
        self.known.insert(
            sought.filter.clone(),
            Known { sought: sought.clone(), used_us: now_us, told_us: now_us },
        );
        self.order.push_back((sought.filter.clone(), now_us));
        sought
    }

    /// The clues to tell `leader` of, which ends the times to live of their keys. Each is named when it is new, when the
    /// leader is, and again every few seconds, because a frame may be lost.
    pub fn take_untold(&mut self, leader: Option<(Term, NodeId)>) -> Vec<Clue> {
        if leader.is_some() && std::mem::replace(&mut self.told, leader) != leader {
            self.untold = self.known.values().flat_map(|known| known.sought.plain_clues()).collect();
        }
        std::mem::take(&mut self.untold)
    }

    /// Prefers a clue that few other filters have. A key with the start that `user:*:a` and `user:*:b` share would have
    /// to be matched against both.
    fn choose_clues(&self, filter: &Filter) -> Vec<Clue> {
        let best = |pattern: &Vec<u8>| {
            let rank = |clue: &Clue| (clue.says_nothing(), self.sieve.uses(clue), Reverse(clue.bytes.len()));
            Clue::all_of(filter.database, pattern).into_iter().min_by_key(rank).expect("there is always one")
        };
        match (best(&filter.pattern), &filter.readable) {
            (own, Some(all)) if own.says_nothing() && all.len() <= MAX_CLUES => {
                all.iter().map(best).collect()
            }
            (own, _) => vec![own],
        }
    }

    /// Drops the filters and studies that nobody uses. Call it after the readers of a turn, of which `calls` remain.
    pub fn tidy<W: World>(&mut self, log: &LogView<W>, calls: usize) {
        self.studies.tidy(log);
        let now_us = log.now_us();
        for _ in 0..self.order.len().min(MAX_TIDIED) {
            let is_full = self.order.len() > MAX_LINGERING + calls;
            let is_due = |(_, since_us): &mut (_, u64)| is_full || now_us >= *since_us + LINGER_US;
            let Some((filter, _)) = self.order.pop_front_if(is_due) else { return };
            let Known { sought, used_us, told_us } = self.known.get_mut(&filter).expect("it is in the order");
            let is_held = Arc::strong_count(sought) > 1;
            if is_held {
                *used_us = now_us;
            }
            if is_held || !is_full && now_us < *used_us + LINGER_US {
                if now_us >= *told_us + LINGER_US {
                    *told_us = now_us;
                    self.untold.extend(sought.plain_clues());
                }
                self.order.push_back((filter, now_us));
            } else {
                sought.clues.iter().for_each(|(_, clue)| self.sieve.remove(clue));
                self.known.remove(&filter);
            }
        }
    }

    /// Entry `index`, once it has passed the sieve with the clues up to `newest`.
    fn sifted<W: World>(
        &mut self,
        log: &LogView<W>,
        index: Index,
        newest: ClueId,
        work: &mut Work,
    ) -> Result<Option<Studied<'_, Arc<Changes>, Notes>>, LogError> {
        let Some(studied) = self.studies.get(log, index, work, study)? else { return Ok(None) };
        *studied.is_awaited = !studied.notes.sift(studied.result, &self.sieve, newest, work);
        Ok((!*studied.is_awaited).then_some(studied))
    }

    /// The clues that occur in entry `index`, of which those up to `newest` are complete, and the length of its payload.
    /// Returns `None` like [`Filters::select`].
    pub fn clues_in<W: World>(
        &mut self,
        log: &LogView<W>,
        index: Index,
        newest: ClueId,
        work: &mut Work,
    ) -> Result<Option<(Vec<ClueId>, usize)>, LogError> {
        let sifted = self.sifted(log, index, newest, work)?;
        Ok(sifted.map(|it| (it.notes.occurrences.keys().copied().collect(), it.payload_bytes)))
    }

    /// Returns `None` if the work is spent first, or while another thread has the entry.
    pub fn select<W: World>(
        &mut self,
        log: &LogView<W>,
        index: Index,
        sought: &Sought,
        work: &mut Work,
    ) -> Result<Option<Selected>, LogError> {
        let Some(Studied { result: changes, payload_bytes, notes, is_awaited }) =
            self.sifted(log, index, sought.newest_clue(), work)?
        else {
            return Ok(None);
        };
        let clues = sought.clues.iter().map(|(id, _)| id).chain([&ANY_CLUE]);
        let occurrences = clues.filter_map(|id| notes.occurrences.get(id).cloned());
        let Some(left) = occurrences.reduce(|a, b| a.start.min(b.start)..a.end.max(b.end)) else {
            return Ok(Some(Selected { selection: None, shown_bytes: 0, payload_bytes }));
        };
        let begun = notes.selections.remove(&sought.id);
        let (mut selecting, done) =
            (begun.unwrap_or_else(|| Selecting { left, ..Default::default() }), work.done);
        selecting.advance(changes, &sought.filter, work);
        selecting.steps += work.done - done;
        *is_awaited = !selecting.left.is_empty();
        let selection = || Selection { changes: changes.clone(), positions: selecting.passed.clone() };
        let selected = selecting.left.is_empty().then(|| Selected {
            selection: (!selecting.passed.is_empty()).then(selection),
            shown_bytes: selecting.shown_bytes,
            payload_bytes,
        });
        if *is_awaited || selecting.steps >= CHEAP_STEPS {
            notes.selections.insert(sought.id, selecting);
        }
        Ok(selected)
    }
}

impl Notes {
    /// Returns whether `occurrences` is complete for the clues up to `newest`. A pass ends before the next one begins, so
    /// that new filters cannot keep it from ending.
    fn sift(&mut self, changes: &Changes, sieve: &Sieve, newest: ClueId, work: &mut Work) -> bool {
        while self.sifted_for < Some(newest) {
            let (for_clue, at) = self.pass.get_or_insert((sieve.newest(), 0));
            while let Some(change) = changes.all.get(*at) {
                if work.is_spent() {
                    return false;
                }
                let mut steps = CHANGE_STEPS;
                let mut found = |clue| {
                    let known = self.occurrences.entry(clue).or_insert(*at..*at);
                    *known = known.start.min(*at)..known.end.max(*at + 1);
                    steps += CHANGE_STEPS;
                };
                match change.database.filter(|_| change.kind.has_key()) {
                    Some(database) => work.done += sieve.find(database, changes.bytes(change.key), found),
                    None => found(ANY_CLUE),
                }
                work.done += steps;
                *at += 1;
            }
            (self.sifted_for, self.pass) = (Some(*for_clue), None);
        }
        true
    }
}

impl Selecting {
    fn advance(&mut self, changes: &Changes, filter: &Filter, work: &mut Work) {
        while !self.left.is_empty() && !work.is_spent() {
            let change = &changes.all[self.left.start];
            let key = changes.bytes(change.key);
            let passes = match change.database.is_none_or(|database| database == filter.database) {
                true if change.kind.has_key() => self.passes(key, filter, work),
                is_in_database => Some(is_in_database),
            };
            let Some(passes) = passes else { return };
            if passes {
                Arc::make_mut(&mut self.passed).push(self.left.start as u32);
                self.shown_bytes += key.len() + CHANGE_STEPS;
                if let ShownCommand::Effect(span) | ShownCommand::Set(span) = change.command {
                    self.shown_bytes += changes.bytes(span).len();
                }
            }
            (self.left.start, self.readable) = (self.left.start + 1, None);
            work.done += CHANGE_STEPS;
        }
    }

    /// Returns `None` if the work is spent first.
    fn passes(&mut self, key: &[u8], filter: &Filter, work: &mut Work) -> Option<bool> {
        loop {
            let pattern = match (self.readable, &filter.readable) {
                (None, _) => &filter.pattern,
                (Some(_), None) => return Some(true),
                (Some(at), Some(all)) if at == all.len() => return Some(false),
                (Some(at), Some(all)) => &all[at],
            };
            let (is_match, steps) = self.matching.advance(pattern, key, work.left());
            work.done += steps;
            let is_match = is_match?;
            self.matching = Matching::default();
            self.readable = match (self.readable, is_match) {
                (None, true) => Some(0),
                (Some(at), false) => Some(at + 1),
                _ => return Some(is_match),
            };
        }
    }
}
