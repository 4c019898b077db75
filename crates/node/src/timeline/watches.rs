//! Tells from the leader's log whether keys have changed that a client has watched at an earlier leader.
//!
//! * P13 The answer is no only if no effect between the first `WATCH` and the question may have touched one of the keys.

use super::log_view::LogView;
use super::receipts::{ENTRY_BYTES, TURN_BYTES};
use crate::{Fatal, World};
use redisraft_consensus::Index;
use redisraft_model::bridge::receipts::WatchQuestion;
use redisraft_model::bridge::{Answer, Epoch, RequestId};
use redisraft_model::effects::touched::{Touched, Words};
use redisraft_model::records::receipts::effects_length;
use redisraft_resp::effects;
use redisraft_storage::log::{Kind, LogError};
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
}

impl Watches {
    pub fn ask(&mut self, request_id: RequestId, question: WatchQuestion) {
        self.open.push(Open { request_id, question, end: None });
    }

    pub fn deadline_us(&self) -> u64 {
        if self.is_behind { 0 } else { u64::MAX }
    }

    /// `logged` is the leadership, and the offset of its stream up to which all effects are in the log.
    pub(super) fn turn<W: World>(
        &mut self,
        log: &LogView<W>,
        logged: Option<(Epoch, u64)>,
        touched: &Touched,
    ) -> Result<Vec<(RequestId, Answer)>, Fatal> {
        let (mut answers, mut read_bytes) = (Vec::new(), 0);
        self.is_behind = false;
        self.answer(&mut answers, |Open { question, end, .. }| {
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
            self.answer(&mut answers, |open| (open.question.since >= open.end?).then_some(Answer::Count(0)));
            let begun = self.open.iter().filter(|open| open.end.is_some());
            let Some(index) = begun.map(|open| open.question.since + 1).min() else { return Ok(answers) };
            if read_bytes >= TURN_BYTES {
                self.is_behind = true;
                return Ok(answers);
            }
            let keys = match log.read_soon(index) {
                Ok(Some(entry)) => {
                    read_bytes += entry.payload.len() + ENTRY_BYTES + self.open.len();
                    keys_of(if entry.kind == Kind::Normal { &entry.payload } else { &[] }, touched)
                }
                Ok(None) => return Ok(answers), // a turn follows when it has been read
                Err(LogError::Damaged(_)) => None,
                Err(error) => return Err(error.into()),
            };
            self.answer(&mut answers, |Open { question, end, .. }| {
                end.filter(|_| question.since + 1 == index)?;
                question.since = index;
                let is_touched = |keys: &FxHashSet<u64>| question.keys.iter().any(|key| keys.contains(key));
                keys.as_ref().is_none_or(is_touched).then_some(Answer::Count(1))
            });
        }
    }

    fn answer(
        &mut self,
        answers: &mut Vec<(RequestId, Answer)>,
        mut of: impl FnMut(&mut Open) -> Option<Answer>,
    ) {
        self.open.retain_mut(|open| of(open).map(|answer| answers.push((open.request_id, answer))).is_none());
    }
}

/// The hashes of the keys that an entry may have changed, or `None` if that may be any key.
fn keys_of(payload: &[u8], touched: &Touched) -> Option<FxHashSet<u64>> {
    let (mut walk, mut keys) = (effects(&payload[..effects_length(payload)]), FxHashSet::default());
    while let Some(effect) = walk.step() {
        if !effect.is("SELECT") {
            let mut words = Words::default();
            words.add(effect.arguments(), true);
            keys.extend(touched.keys_of(&words)?);
        }
    }
    walk.rest().is_empty().then_some(keys)
}
