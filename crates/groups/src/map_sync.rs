//! Exchanges maps with one other group: when the leadership begins, when the map changes, and each second.
//!
//! While slots are fenced for that group, the exchange also asks what has become of the attempt.

use crate::call::{Action, CallResult, Machine, To, Words, bulks, first, parse};
use crate::step::Step;
use redisraft_net::client::CallError;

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
    Answer(String),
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
        let step = Step::Silent { group: self.group.clone(), reason: failure.reason().into() };
        (Awaited::Note(PERIOD_MS), Action::Step(To::Own, step))
    }
}

/// The reply to `TELL`: the map, the attempt of its fence, and whether that is overdue.
fn told(reply: Words) -> Result<(Vec<u8>, String, bool), CallError> {
    let [map, attempt, is_overdue] = first(reply)?;
    Ok((map, parse(&attempt)?, parse(&is_overdue)?))
}

impl Machine for MapSync {
    fn next(&mut self, last: CallResult, now_us: u64) -> Action {
        let (last, action) = (last.and_then(bulks), |step| Action::Step(To::Own, step));
        let (awaited, action) = match self.awaited.clone() {
            Awaited::Rest => (Awaited::OwnMap, action(Step::Tell { group: self.group.clone() })),
            Awaited::OwnMap => match last.and_then(told) {
                Ok((map, attempt, is_overdue)) => {
                    let step = Step::Sync { map: map.into(), attempt: attempt.clone(), is_overdue };
                    (Awaited::Answer(attempt), Action::Step(To::Group(self.group.clone()), step))
                }
                Err(_) => (Awaited::Rest, Action::Rest(RETRY_MS)),
            },
            Awaited::Answer(attempt) => match last.and_then(first) {
                Ok([map]) => {
                    self.failing_since_us = None;
                    let rest_ms = if attempt.is_empty() { PERIOD_MS } else { FENCED_PERIOD_MS };
                    (Awaited::Note(rest_ms), action(Step::Hear { map: map.into(), attempt }))
                }
                Err(failure) => self.missed(&failure, now_us),
            },
            Awaited::Note(rest_ms) => (Awaited::Rest, Action::Rest(rest_ms)),
        };
        self.awaited = awaited;
        action
    }
}
