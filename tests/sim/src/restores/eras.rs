//! Judges the history of a bundle that restores have changed.
//!
//! The search needs counters and lists that only grow. So the commit of each restore ends an *era*, which is judged by
//! itself. An era begins with the state that the restore has left, and ends with a read of the state that the next one
//! has found. Its counter and its list are counted from its beginning.
//!
//! An operation may overlap a commit. If it writes a value, the log tells its era. Any other write is then of unknown
//! outcome in each era that it overlaps, and a read is left out.

use crate::history::{History, judge_bundle};
use crate::redis::{Dataset, Reply, Step, read};
use linearizability::{Event, Operation};
use redisraft_groups::call::parse;
use std::collections::BTreeMap;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct State {
    register: Option<u64>,
    counter: u64,
    list: Vec<u64>,
}

impl State {
    fn of(dataset: &Dataset, bundle: u32) -> State {
        let Some(Reply::All { register, counter, list }) = read(dataset, bundle, &Step::ReadAll) else {
            unreachable!("the reply to ReadAll")
        };
        State { register, counter, list }
    }

    /// Returns `None` if the operation has seen what cannot follow this state.
    fn count_from(&self, mut operation: Operation) -> Option<Operation> {
        match &mut operation {
            Operation::Increment { count: Some(count) } | Operation::WriteAll { count: Some(count), .. } => {
                *count = count.checked_sub(self.counter + 1)? + 1
            }
            Operation::Append { length: Some(length), .. } => {
                *length = length.checked_sub(self.list.len() as u64 + 1)? + 1
            }
            Operation::ReadAll { counter, list, .. } => {
                (*counter, *list) =
                    (counter.checked_sub(self.counter)?, list.strip_prefix(&self.list[..])?.into())
            }
            _ => {}
        }
        Some(operation)
    }
}

/// A restore that has changed a bundle.
struct Cut {
    /// So many restores were before it.
    number: usize,
    at_us: u64,
    before: State,
    after: State,
}

#[derive(Default)]
pub struct Eras {
    restores: usize,
    cuts: BTreeMap<u32, Vec<Cut>>,
    /// For each value in the log, the number of restores before it.
    values: BTreeMap<u64, usize>,
}

impl Eras {
    /// Takes a committed command.
    pub fn written(&mut self, words: &[&[u8]]) {
        if let [b"SET" | b"RPUSH", _, value, ..] = words {
            self.values.extend(parse::<u64>(value).ok().map(|value| (value, self.restores)));
        }
    }

    pub fn restored(&mut self, at_us: u64, bundles: u32, before: &Dataset, after: &Dataset) {
        for bundle in 0..bundles {
            let (before, after) = (State::of(before, bundle), State::of(after, bundle));
            if before != after {
                self.cuts.entry(bundle).or_default().push(Cut {
                    number: self.restores,
                    at_us,
                    before,
                    after,
                });
            }
        }
        self.restores += 1;
    }

    /// Takes the bundles that were changed out of `history`.
    pub fn judge(&self, history: &mut History) {
        for (bundle, cuts) in &self.cuts {
            let mut eras = vec![Vec::new(); cuts.len() + 1];
            for event in history.bundles.remove(bundle).unwrap_or_default() {
                self.place(event, cuts, &mut eras);
            }
            for (era, mut events) in eras.into_iter().enumerate() {
                let (name, empty) = (format!("bundle {bundle} after {era} restores"), State::default());
                let start = era.checked_sub(1).map_or(&empty, |at| &cuts[at].after);
                let at = |at_us, operation| Event { sent_us: at_us, answered_us: Some(at_us), operation };
                events.extend(start.register.map(|value| at(0, Operation::SetRegister { value })));
                if let Some(State { register, counter, list }) = cuts.get(era).map(|cut| cut.before.clone()) {
                    events.push(at(u64::MAX - 1, Operation::ReadAll { register, counter, list }));
                }
                for event in &mut events {
                    let counted = start.count_from(event.operation.clone());
                    event.operation =
                        counted.unwrap_or_else(|| panic!("{name} was {start:?}, and has {event:?}"));
                }
                judge_bundle(&name, &events);
            }
        }
    }

    fn place(&self, event: Event, cuts: &[Cut], eras: &mut [Vec<Event>]) {
        use Operation::*;
        let first = cuts.partition_point(|cut| cut.at_us < event.sent_us);
        let last = cuts.partition_point(|cut| cut.at_us <= event.answered_us.unwrap_or(u64::MAX));
        let operation = match event.operation {
            _ if first == last => return eras[first].push(event),
            SetRegister { value }
            | CompareAndSet { value, .. }
            | Append { value, .. }
            | WriteAll { value, .. } => {
                let Some(restores) = self.values.get(&value) else {
                    return assert!(event.answered_us.is_none(), "the log lacks {event:?}");
                };
                let era = cuts.partition_point(|cut| cut.number < *restores);
                assert!((first..=last).contains(&era), "{event:?} is on the wrong side of a restore");
                return eras[era].push(event);
            }
            Increment { .. } => Increment { count: None },
            DeleteRegister { .. } => DeleteRegister { removed: None },
            ExpireRegister { value } | DeleteIfEqual { value, .. } => ExpireRegister { value },
            _ => return,
        };
        let unknown = Event { sent_us: event.sent_us, answered_us: None, operation };
        eras[first..=last].iter_mut().for_each(|era| era.push(unknown.clone()));
    }
}
