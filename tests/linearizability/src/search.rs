//! The search of Wing and Gong (1993), with the cache of Lowe (2017).
//!
//! An operation can take effect next if no other open operation was answered before it was sent. The search remembers
//! each pair of completed operations and state that it has visited.
//!
//! An operation of unknown outcome may take effect at any time after it was sent, or never, so a plain search is
//! exponential in their number. [`Puzzle`] reduces them first. A write whose value was read took effect before that
//! read was answered. Writes whose values no other operation names are interchangeable, so they are only counted.

use crate::model::{Event, Operation, State, push};
use std::collections::{BTreeMap, HashSet};
use std::hash::{DefaultHasher, Hash, Hasher};

/// Most operations on one bundle: the set of those done is bits of a number.
pub const MAX_OPERATIONS: usize = 128;
/// A search that has seen so many states gives up. A violation makes it see all there are, so this is more than any sound
/// history needs: one that is left undecided is as suspicious.
const MAX_STATES: usize = 6_000_000;
/// Stands for any value that no operation reads or expects.
const UNSEEN: u64 = u64::MAX;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Linearizable,
    /// No order explains what clients saw.
    Impossible,
    /// The search was given up.
    Undecided,
}

/// A history without what cannot matter.
struct Puzzle {
    /// Each of these took effect between its two times; the second is `u64::MAX` if it may not have.
    events: Vec<(u64, u64, Operation)>,
    /// The bits of those that have to be done.
    certain: u128,
    /// When increments of unknown outcome were sent, in order: whichever took effect, it may have been the first.
    increments: Vec<u64>,
    /// When something that takes the register away was sent, its outcome unknown.
    removals: Vec<u64>,
    /// When values were set that nobody saw: they can only explain a deletion or a failed comparison.
    unseen: Vec<u64>,
    /// Values that may expire, each with the earliest time at which it may.
    expiring: BTreeMap<u64, u64>,
    /// The longest list that was seen, as [`State::list`] at each of its lengths: lists only grow, so no other was ever there.
    lists: Vec<u64>,
}

/// How many of each kind of unknown outcome have been used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Default)]
struct Used {
    increments: u8,
    removals: u8,
    unseen: u8,
}

impl Puzzle {
    fn of(history: &[Event]) -> Puzzle {
        let mut puzzle = Puzzle {
            events: Vec::new(),
            certain: 0,
            increments: Vec::new(),
            removals: Vec::new(),
            unseen: Vec::new(),
            expiring: BTreeMap::new(),
            lists: longest_list(history),
        };
        let seen = seen(history);
        let expected: HashSet<u64> = history.iter().filter_map(|event| event.operation.expected()).collect();
        let has_failed_comparison =
            history.iter().any(|event| matches!(event.operation, Operation::CompareFailed { .. }));
        let lists = history.iter().filter(|event| matches!(event.operation, Operation::ReadAll { .. }));
        let last_list_us = lists.map(|event| event.sent_us).max();
        let answers = || history.iter().filter_map(|event| event.answered_us);
        // Whether something may have happened after the last look at the whole list, but that look itself.
        let later = last_list_us.is_none_or(|last_us| answers().filter(|at_us| *at_us > last_us).count() > 1);
        for event in history {
            if let Operation::ExpireRegister { value } = event.operation {
                let first_us = puzzle.expiring.entry(value).or_insert(event.sent_us);
                *first_us = event.sent_us.min(*first_us);
            }
        }
        for event in history {
            let until_us = event.answered_us.or_else(|| seen.get(&event.operation.value()?).copied());
            match (until_us, &event.operation) {
                (_, Operation::ExpireRegister { .. }) => {}
                (Some(until_us), _) => puzzle.events.push((event.sent_us, until_us, event.operation.clone())),
                (None, Operation::Increment { .. }) => puzzle.increments.push(event.sent_us),
                (None, Operation::DeleteRegister { .. }) => puzzle.removals.push(event.sent_us),
                (None, Operation::SetRegister { value }) if !expected.contains(value) => {
                    puzzle.unseen.push(event.sent_us);
                    if puzzle.expiring.contains_key(value) {
                        puzzle.removals.push(event.sent_us);
                    }
                }
                // Such a write matters only if it fills an empty register for a deletion.
                (None, Operation::CompareAndSet { value, .. })
                    if !has_failed_comparison && !expected.contains(value) =>
                {
                    puzzle.unseen.push(event.sent_us)
                }
                (None, Operation::Append { .. } | Operation::WriteAll { .. }) if !later => {}
                // No reply but that of a look at the whole set depends on it.
                (None, Operation::AddMember { .. }) => {}
                (None, _) => puzzle.events.push((event.sent_us, u64::MAX, event.operation.clone())),
            }
        }
        puzzle.events.sort_by_key(|event| event.0);
        puzzle.increments.sort_unstable();
        puzzle.removals.sort_unstable();
        puzzle.unseen.sort_unstable();
        let certain = (0..puzzle.events.len()).filter(|i| puzzle.events[*i].1 < u64::MAX);
        puzzle.certain = certain.map(|i| 1 << i).sum();
        puzzle
    }

    /// Values are written once, counters and lists only grow: what an open operation must find and is past for good
    /// makes the search vain.
    fn is_vain(&self, done: u128, state: State, before: State) -> bool {
        if self.lists.get(state.length as usize).is_some_and(|list| *list != state.list) {
            return true;
        }
        let left = state.register != before.register;
        (0..self.events.len()).any(|i| {
            if done & (1 << i) != 0 || self.certain & (1 << i) == 0 {
                return false;
            }
            let needs = self.events[i].2.needs();
            let past = |needs: Option<u64>, is: u64| needs.is_some_and(|needs| needs < is);
            let gone = left && needs.register.is_some() && needs.register == before.register;
            gone || past(needs.counter, state.counter)
                || past(needs.length, state.length)
                || past(needs.size, state.size)
        })
    }

    /// Adds each step that may come next to `open`.
    fn next(&self, done: u128, used: Used, state: State, open: &mut Vec<(u128, Used, State)>) {
        let is_open = |i: &usize| done & (1 << i) == 0;
        let limit_us = (0..self.events.len()).filter(is_open).map(|i| self.events[i].1).min().unwrap_or(0);
        let sent =
            |pool: &[u64], used: u8| pool.get(usize::from(used)).is_some_and(|at_us| *at_us <= limit_us);
        if sent(&self.increments, used.increments) {
            let used = Used { increments: used.increments + 1, ..used };
            open.push((done, used, State { counter: state.counter + 1, ..state }));
        }
        if let Some(value) = state.register {
            let gone = State { register: None, ..state };
            if self.expiring.get(&value).is_some_and(|at_us| *at_us <= limit_us) {
                open.push((done, used, gone));
            }
            if sent(&self.removals, used.removals) {
                open.push((done, Used { removals: used.removals + 1, ..used }, gone));
            }
        }
        // The first to be sent is tried first: it is pushed last.
        for i in (0..self.events.len()).rev().filter(is_open) {
            let (sent_us, _, operation) = &self.events[i];
            if *sent_us > limit_us {
                continue;
            }
            let done = done | 1 << i;
            if let Some(after) = operation.apply(state) {
                open.push((done, used, after));
            } else if sent(&self.unseen, used.unseen) {
                let register = match operation {
                    Operation::DeleteRegister { removed: Some(true) } => None,
                    Operation::CompareFailed { .. } => Some(UNSEEN),
                    _ => continue,
                };
                open.push((done, Used { unseen: used.unseen + 1, ..used }, State { register, ..state }));
            }
        }
    }
}

fn longest_list(history: &[Event]) -> Vec<u64> {
    let lists = history.iter().filter_map(|event| match &event.operation {
        Operation::ReadAll { list, .. } if event.answered_us.is_some() => Some(list),
        _ => None,
    });
    let mut hashes = vec![State::default().list];
    for value in lists.max_by_key(|list| list.len()).into_iter().flatten() {
        hashes.push(push(hashes[hashes.len() - 1], *value));
    }
    hashes
}

/// Values that were seen, and the first time at which somebody knew them.
fn seen(history: &[Event]) -> BTreeMap<u64, u64> {
    let mut seen = BTreeMap::new();
    for event in history {
        let Some(at_us) = event.answered_us else { continue };
        let mut see = |value: u64| {
            let first_us = seen.entry(value).or_insert(at_us);
            *first_us = at_us.min(*first_us);
        };
        match &event.operation {
            Operation::ReadRegister { found } => found.iter().copied().for_each(&mut see),
            Operation::ReadAll { register, list, .. } => {
                register.iter().chain(list).copied().for_each(&mut see);
            }
            Operation::CompareAndSet { expected, .. } => expected.iter().copied().for_each(&mut see),
            Operation::DeleteIfEqual { value, removed: Some(true) } => see(*value),
            Operation::ReadMembers { members } => members.iter().copied().for_each(&mut see),
            _ => {}
        }
    }
    seen
}

/// Stands for what was visited, which would take six times the memory.
fn fingerprint(visited: &(u128, Used, State)) -> u128 {
    let hash = |salt: u8| {
        let mut hasher = DefaultHasher::new();
        (salt, visited).hash(&mut hasher);
        u128::from(hasher.finish())
    };
    hash(0) << 64 | hash(1)
}

/// Judges what was seen of one bundle that was empty at first.
///
/// # Panics
/// When more than [`MAX_OPERATIONS`] took effect for certain.
pub fn judge(history: &[Event]) -> Verdict {
    let puzzle = Puzzle::of(history);
    assert!(puzzle.events.len() <= MAX_OPERATIONS, "a history of {} operations", puzzle.events.len());
    let mut visited = HashSet::new();
    let mut open = vec![(0_u128, Used::default(), State::default())];
    while let Some((done, used, state)) = open.pop() {
        if done & puzzle.certain == puzzle.certain {
            return Verdict::Linearizable;
        }
        if !visited.insert(fingerprint(&(done, used, state))) {
            continue;
        }
        if visited.len() > MAX_STATES {
            return Verdict::Undecided;
        }
        let first = open.len();
        puzzle.next(done, used, state, &mut open);
        let next = open.split_off(first);
        open.extend(next.into_iter().filter(|(done, _, after)| !puzzle.is_vain(*done, *after, state)));
    }
    Verdict::Impossible
}
