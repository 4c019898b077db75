//! Exchanges maps with one other group: when the leadership begins, when the map changes, and each second.
//!
//! While slots are fenced for that group, the exchange also asks what has become of the attempt.

use super::call::{bulks, first, words, Action, CallResult, Machine, To};
use crate::link::client::CallError;

const PERIOD_MS: u64 = 1000;
/// The period while clients wait at a fence.
const FENCED_PERIOD_MS: u64 = 25;
const RETRY_MS: u64 = 100;
/// A group is shown as silent after this time, which a failover does not take.
const SILENCE_US: u64 = 3_000_000;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct MapSync {
    group: String,
    awaited: Awaited,
    failing_since_us: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Awaited {
    Rest,
    OwnMap,
    /// With the attempt that was asked about; empty if none.
    Answer(Vec<u8>),
    /// A step that notes the result, and the rest after it.
    Note(u64),
}

impl MapSync {
    pub fn new(group: &str) -> MapSync {
        MapSync { group: group.into(), awaited: Awaited::Rest, failing_since_us: None }
    }

    fn missed(&mut self, failure: &CallError, now_us: u64) -> (Awaited, Action) {
        if now_us - *self.failing_since_us.get_or_insert(now_us) < SILENCE_US {
            return (Awaited::Rest, Action::Rest(RETRY_MS));
        }
        let step = words(&[b"SILENT", self.group.as_bytes(), failure.reason().as_bytes()]);
        (Awaited::Note(PERIOD_MS), Action::Step(To::Own, step))
    }
}

impl Machine for MapSync {
    fn next(&mut self, last: CallResult, now_us: u64) -> Action {
        let (last, action) = (last.and_then(bulks), |step: &[&[u8]]| Action::Step(To::Own, words(step)));
        let (awaited, action) = match self.awaited.clone() {
            Awaited::Rest => (Awaited::OwnMap, action(&[b"TELL", self.group.as_bytes()])),
            Awaited::OwnMap => match last.and_then(first) {
                Ok([map, attempt, is_overdue]) => {
                    let step = words(&[b"SYNC", &map, &attempt, &is_overdue]);
                    (Awaited::Answer(attempt), Action::Step(To::Group(self.group.clone()), step))
                }
                Err(_) => (Awaited::Rest, Action::Rest(RETRY_MS)),
            },
            Awaited::Answer(attempt) => match last.and_then(first) {
                Ok([map]) => {
                    self.failing_since_us = None;
                    let rest_ms = if attempt.is_empty() { PERIOD_MS } else { FENCED_PERIOD_MS };
                    (Awaited::Note(rest_ms), action(&[b"HEAR", &map, &attempt]))
                }
                Err(failure) => self.missed(&failure, now_us),
            },
            Awaited::Note(rest_ms) => (Awaited::Rest, Action::Rest(rest_ms)),
        };
        self.awaited = awaited;
        action
    }
}
