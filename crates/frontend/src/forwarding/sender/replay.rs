//! The answered commands of an open transaction, with which it is begun again on another connection.
//!
//! Each `WATCH` is followed by `RAFT.FORWARD "WATCHED SINCE" <index> <key> ..`. The leader then looks in its log whether one of the keys
//! has changed since the first `WATCH`, and if so makes `EXEC` answer nil.
//!
//! The index is the commit index that the former leader has told this node at that `WATCH`.

use super::transaction::Verb;
use crate::forwarding::command::{SPOILER, encode, words_of};
use bytes::Bytes;
use redisraft_consensus::Index;
use redisraft_net::ForwardedSession;
use std::rc::Rc;

/// The handshake has a user name at this position. User names contain no space, so the two cannot be confused.
pub const SINCE: &[u8] = b"WATCHED SINCE";
/// A transaction above this size is not recorded, so it cannot survive the loss of its connection.
pub const MAX_BYTES: usize = 64 << 20;

#[derive(Clone)]
pub struct Step {
    pub encoded: Bytes,
    pub forwarded_session: Rc<ForwardedSession>,
    pub verb: Verb,
}

#[derive(Default)]
pub struct Replay {
    /// Each `WATCH` comes with the index of an entry that was committed before the `WATCH`.
    steps: Vec<(Step, Option<Index>)>,
    bytes: usize,
    is_lost: bool,
}

impl Replay {
    fn push(&mut self, step: Step, since: Option<Index>) {
        self.bytes += step.encoded.len();
        self.is_lost |= self.bytes > MAX_BYTES;
        match self.is_lost {
            true => self.steps = Vec::new(),
            false => self.steps.push((step, since)),
        }
    }

    /// Adds a `WATCH`. If the leader has not reported `since`, the transaction cannot be replayed.
    pub fn watch(&mut self, step: Step, since: Option<Index>) {
        self.is_lost |= since.is_none();
        self.push(step, since);
    }

    /// Adds `MULTI`, or a command after it.
    pub fn queue(&mut self, step: Step) {
        self.push(step, None);
    }

    /// A command was refused, so the transaction must fail again, whatever the next leader thinks of that command.
    pub fn spoil(&mut self, forwarded_session: Rc<ForwardedSession>) {
        self.queue(Step { encoded: encode(&[SPOILER]), forwarded_session, verb: Verb::Other });
    }

    /// Returns `None` if the transaction cannot be begun again.
    pub fn steps(&self) -> Option<Vec<Step>> {
        let mut steps = Vec::new();
        for (step, since) in &self.steps {
            steps.push(step.clone());
            if let Some(since) = since.map(|index| index.to_string()) {
                let head = [&b"RAFT.FORWARD"[..], SINCE, since.as_bytes()];
                let encoded = encode(&[&head[..], words_of(&step.encoded).get(1..)?].concat());
                steps.push(Step { encoded, verb: Verb::Since, ..step.clone() });
            }
        }
        (!self.is_lost).then_some(steps)
    }
}
