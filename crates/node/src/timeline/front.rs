//! Reads the new entries once for all watchers that have caught up. Such a watcher is *parked*: no turn looks at it until
//! an entry may have a change for it, or its time is up.
//!
//! * E5 No entry between a parked watcher's own index and the front's has a change that passes its filter.

use super::filters::{CHEAP_STEPS, Filters, Sought};
use super::log_view::LogView;
use super::studies::{ENTRY_BYTES, Work};
use crate::World;
use redisraft_consensus::Index;
use redisraft_model::effects::sieve::{ANY_CLUE, ClueId};
use redisraft_storage::log::LogError;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The steps that it takes to wake a watcher.
const WAKE_STEPS: usize = 128;

/// A watcher that asks to be parked.
pub(super) struct Berth {
    pub sought: Arc<Sought>,
    /// The first entry that it has not read.
    pub next: Index,
    /// It is woken at this time, or when the front has passed so many bytes.
    pub until_us: u64,
    pub most_bytes: u64,
}

/// A watcher that is no longer parked.
pub(super) struct Woken {
    pub client: u64,
    pub next: Index,
    pub passed_bytes: u64,
}

/// How far the front is with its next entry.
enum Stage {
    /// The entry passes the sieve, which needs the clues up to this one.
    Sifting(ClueId),
    /// The clues of these filters occur in the entry, whose payload has this length.
    Matching(Vec<u64>, usize),
}

#[derive(Default)]
pub(super) struct Front {
    next: Index,
    stage: Option<Stage>,
    passed_bytes: u64,
    /// Each parked client, with `passed_bytes` at the time when it came.
    parked: BTreeMap<u64, (Berth, u64)>,
    /// Invariant: these order the parked clients by the id of their filter, and by what wakes them.
    by_filter: BTreeSet<(u64, u64)>,
    by_time: BTreeSet<(u64, u64)>,
    by_bytes: BTreeSet<(u64, u64)>,
    /// Invariant: it has each clue of each filter in `by_filter`, with the id of that filter.
    filters_by_clue: BTreeSet<(ClueId, u64)>,
}

/// The second numbers of the pairs that begin with `first`.
fn paired_with(pairs: &BTreeSet<(u64, u64)>, first: u64) -> impl Iterator<Item = u64> {
    pairs.range((first, 0)..=(first, u64::MAX)).map(|(_, second)| *second)
}

fn clues_of(sought: &Sought) -> impl Iterator<Item = (ClueId, u64)> {
    sought.clues.iter().map(|(clue, _)| *clue).chain([ANY_CLUE]).map(|clue| (clue, sought.id))
}

impl Front {
    pub fn deadline_us(&self) -> u64 {
        self.by_time.first().map_or(u64::MAX, |(until_us, _)| *until_us)
    }

    /// Whether the front will look for the watcher's changes in all entries from `next` on (E5). It starts only at the end
    /// of the log, so that one slow watcher cannot hold it back.
    pub fn takes(&self, sought: &Sought, next: Index, committed: Index) -> bool {
        match &self.stage {
            _ if self.parked.is_empty() => next > committed,
            Some(Stage::Sifting(newest)) if sought.newest_clue() > *newest => next > self.next,
            Some(Stage::Matching(..)) => next > self.next,
            _ => next >= self.next,
        }
    }

    pub fn park(&mut self, client: u64, berth: Berth) {
        if self.parked.is_empty() {
            (self.next, self.stage) = (berth.next, None);
        }
        self.filters_by_clue.extend(clues_of(&berth.sought));
        self.by_filter.insert((berth.sought.id, client));
        self.by_time.insert((berth.until_us, client));
        self.by_bytes.insert((self.passed_bytes.saturating_add(berth.most_bytes), client));
        self.parked.insert(client, (berth, self.passed_bytes));
    }

    /// Returns `None` if the client is not parked.
    pub fn wake(&mut self, client: u64) -> Option<Woken> {
        let (Berth { sought, next, until_us, most_bytes }, came_at_bytes) = self.parked.remove(&client)?;
        self.by_filter.remove(&(sought.id, client));
        self.by_time.remove(&(until_us, client));
        self.by_bytes.remove(&(came_at_bytes.saturating_add(most_bytes), client));
        if paired_with(&self.by_filter, sought.id).next().is_none() {
            clues_of(&sought).for_each(|pair| _ = self.filters_by_clue.remove(&pair));
        }
        Some(Woken { client, next: next.max(self.next), passed_bytes: self.passed_bytes - came_at_bytes })
    }

    pub fn wake_all(&mut self) -> Vec<Woken> {
        std::iter::from_fn(|| self.wake(*self.parked.first_key_value()?.0)).collect()
    }

    /// Reads on towards entry `committed`, and returns the watchers that must go on by themselves.
    pub fn turn<W: World>(
        &mut self,
        log: &LogView<W>,
        committed: Index,
        filters: &mut Filters,
        work: &mut Work,
    ) -> Result<Vec<Woken>, LogError> {
        let mut woken = Vec::new();
        while !self.parked.is_empty() && self.next <= committed && !work.is_spent() {
            let is_purged = self.next < log.first_index();
            match (!is_purged).then(|| self.advance(log, filters, work, &mut woken)) {
                Some(Ok(true)) => {}
                Some(Ok(false)) => break,
                // Each watcher finds out what this means for it.
                None | Some(Err(LogError::Damaged(_))) => woken.extend(self.wake_all()),
                Some(Err(error)) => return Err(error),
            }
        }
        let due = |pairs: &BTreeSet<(u64, u64)>, now| pairs.first().filter(|it| it.0 <= now).map(|it| it.1);
        let now_us = log.now_us();
        while let Some(client) = due(&self.by_time, now_us).or(due(&self.by_bytes, self.passed_bytes)) {
            woken.extend(self.wake(client));
        }
        Ok(woken)
    }

    /// Takes one step with the next entry. Returns `false` if that has to wait for a later turn.
    fn advance<W: World>(
        &mut self,
        log: &LogView<W>,
        filters: &mut Filters,
        work: &mut Work,
        woken: &mut Vec<Woken>,
    ) -> Result<bool, LogError> {
        match self.stage.get_or_insert(Stage::Sifting(filters.newest_clue())) {
            Stage::Sifting(newest) => {
                let Some((clues, payload_bytes)) = filters.clues_in(log, self.next, *newest, work)? else {
                    return Ok(false);
                };
                let suspects = clues.iter().flat_map(|clue| paired_with(&self.filters_by_clue, *clue));
                self.stage = Some(Stage::Matching(suspects.collect(), payload_bytes));
            }
            Stage::Matching(suspects, payload_bytes) => match suspects.pop() {
                Some(filter) => self.try_filter(log, filters, filter, work, woken)?,
                None => {
                    self.passed_bytes += (*payload_bytes + ENTRY_BYTES) as u64;
                    (self.next, self.stage) = (self.next + 1, None);
                }
            },
        }
        Ok(true)
    }

    /// Wakes the watchers of a filter, unless a little work shows that the next entry has nothing for them.
    fn try_filter<W: World>(
        &mut self,
        log: &LogView<W>,
        filters: &mut Filters,
        filter: u64,
        work: &mut Work,
        woken: &mut Vec<Woken>,
    ) -> Result<(), LogError> {
        let Some(first) = paired_with(&self.by_filter, filter).next() else { return Ok(()) };
        let mut little = Work::up_to(CHEAP_STEPS);
        let selected = filters.select(log, self.next, &self.parked[&first].0.sought, &mut little)?;
        work.done += little.done;
        if selected.is_none_or(|it| it.selection.is_some()) {
            let clients = Vec::from_iter(paired_with(&self.by_filter, filter));
            work.done += clients.len() * WAKE_STEPS;
            woken.extend(clients.into_iter().filter_map(|client| self.wake(client)));
        }
        Ok(())
    }
}
