//! Tells from the leader's log whether keys have changed that a client has watched at an earlier leader.
//!
//! * P13 The answer is no only if no effect between the first `WATCH` and the question may have touched one of the keys.

use super::log_view::LogView;
use super::receipts::TURN_STEPS;
use super::studies::{Parts, Studies, Work};
use crate::{Fatal, World};
use redisraft_consensus::Index;
use redisraft_model::bridge::receipts::WatchQuestion;
use redisraft_model::bridge::{Answer, Bridge, Epoch, RequestId};
use redisraft_model::effects::touched::Words;
use redisraft_resp::effects;
use redisraft_storage::log::{Entry, LogError};
use rustc_hash::FxHashSet;

/// Keys count as changed if more than this was logged since they were watched.
const MAX_BYTES: u64 = 256 << 20;

struct Open {
    request_id: RequestId,
    question: WatchQuestion,
    /// The last entry that can matter, once all effects before the question are in the log.
    end: Option<Index>,
}

#[derive(Default)]
pub(crate) struct Watches {
    /// `since` of each moves on with the search, so that all of them read an entry together.
    open: Vec<Open>,
    is_behind: bool,
    studies: Studies<0, Option<FxHashSet<u64>>>,
}

impl Watches {
    pub fn ask(&mut self, request_id: RequestId, question: WatchQuestion) {
        self.open.push(Open { request_id, question, end: None });
    }

    pub fn deadline_us(&self) -> u64 {
        if self.is_behind { 0 } else { self.studies.deadline_us() }
    }

    /// `logged` is the leadership, and the offset of its stream up to which all effects are in the log.
    pub(super) fn turn<W: World>(
        &mut self,
        log: &LogView<W>,
        logged: Option<(Epoch, u64)>,
    ) -> Result<Vec<(RequestId, Answer)>, Fatal> {
        let (mut answers, mut work) = (Vec::new(), Work::up_to(TURN_STEPS));
        self.is_behind = false;
        if !self.studies.is_empty() {
            self.studies.tidy(log);
        }
        answer(&mut self.open, &mut answers, |Open { question, end, .. }| {
            let Some((_, offset)) = logged.filter(|(epoch, _)| *epoch == question.epoch) else {
                return Some(Answer::NoLeader);
            };
            let last = log.raft.last().index;
            *end = end.or((offset >= question.offset).then_some(last));
            let is_in_reach = (log.first_index() - 1..=last).contains(&question.since)
                && log.raft.bytes_after(question.since) <= MAX_BYTES;
            (!is_in_reach).then_some(Answer::Count(1))
        });
        loop {
            answer(&mut self.open, &mut answers, |open| {
                (open.question.since >= open.end?).then_some(Answer::Count(0))
            });
            let begun = self.open.iter().filter(|open| open.end.is_some());
            let Some(index) = begun.map(|open| open.question.since + 1).min() else { return Ok(answers) };
            if work.is_spent() {
                self.is_behind = true;
                return Ok(answers);
            }
            let keys = match self.studies.get(log, index, &mut work, keys_of) {
                Ok(Some(studied)) => studied.result.as_ref(),
                Ok(None) => return Ok(answers), // a turn follows when it is ready
                Err(LogError::Damaged(_)) => None,
                Err(error) => return Err(error.into()),
            };
            answer(&mut self.open, &mut answers, |Open { question, end, .. }| {
                work.done += 1;
                end.filter(|_| question.since + 1 == index)?;
                work.done += question.keys.len();
                question.since = index;
                let is_touched = |keys: &FxHashSet<u64>| question.keys.iter().any(|key| keys.contains(key));
                keys.is_none_or(is_touched).then_some(Answer::Count(1))
            });
        }
    }
}

fn answer(
    all: &mut Vec<Open>,
    answers: &mut Vec<(RequestId, Answer)>,
    mut of: impl FnMut(&mut Open) -> Option<Answer>,
) {
    all.retain_mut(|open| of(open).map(|answer| answers.push((open.request_id, answer))).is_none());
}

/// The hashes of the keys that an entry may have changed, or `None` if that may be any key.
fn keys_of(entry: Entry, bridge: &Bridge) -> Option<FxHashSet<u64>> {
    let parts = Parts::of(entry);
    let (mut walk, mut keys) = (effects(&parts.effects), FxHashSet::default());
    while let Some(effect) = walk.step() {
        if !effect.is("SELECT") {
            let mut words = Words::default();
            words.add(effect.arguments(), true);
            keys.extend(bridge.touched.keys_of(&words)?);
        }
    }
    walk.rest().is_empty().then_some(keys)
}
