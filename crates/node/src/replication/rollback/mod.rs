//! Rolls back the effects that a deposed leader has executed and the log lacks (N4), by restoring only their keys.
//!
//! ```text
//!   this node                                                         leader
//!    has executed SET a, which the log lacks      dirty:    a
//!    feed: .. entry 900, without LMOVE a b                  a b
//!    -- Ask: a, b ----------------------------------------------->     DUMP a, DUMP b, MARK
//!    <-- States of a and b at entry 905 --------------------------     the stream up to the mark is entry 905
//!    feed: 901..905, without COPY b c                       a b c
//!    feed: RESTORE a, RESTORE b                             c
//!    asks again, until no key is dirty; feed: APPLIED
//! ```
//!
//! A key is *dirty* if its value here may differ from its value by the log. The *position* is the last entry that
//! the server holds or has been fed. The first point is the invariant, and the others keep it:
//!
//! * L1 Outside the dirty keys, the dataset is that of the log at the position. This holds when a leadership ends, as
//!   each effect that is not in the log makes the keys that it writes dirty. The stream has every change, and the feed
//!   continues only if the server asks for the byte after the last one that was read. When entries up to the position
//!   are truncated, at any later time, their keys become dirty and the position moves before them.
//! * L2 A committed effect is fed only if its result does not depend on a dirty key, so it has the same result as on
//!   every follower. Any other one is skipped, and the keys that it writes become dirty.
//! * L3 A key stops being dirty only when its whole state is replaced: by a committed effect that does not read it,
//!   or by the leader's state at the position. That entry must be committed with the term that the leader has named. So
//!   an answer states a fact about the log, and it does not matter which request it answers or who leads by then.
//! * L4 The states of one answer are those of exactly one entry (`frontend/keyspace/key_states.rs`), from a server of the same release.
//! * L5 While a key is dirty the feed has no `RAFT.APPLIED`, so the node does not serve as a leader (N2). It answers no
//!   read, makes no dump and is not compared.
//! * L6 The node reloads its whole dataset for anything that this code does not understand: an effect that
//!   `model/effects/access.rs` lacks, an unknown module, a value of another type, a stream that was not read to its end, or an
//!   exceeded limit. The node also reloads if it has nobody to ask, because it leads, or its leader is of an earlier
//!   release or does not answer. While there is no leader, the node waits.
//!
//! A follower's server deletes nothing by its own clock, and the feed sees keys and fields that are past their time. Expiry and
//! eviction are therefore effects like any other. So are the writes to the table of `RAFT.ONCE`. Members and shared users are
//! not in the dataset.
//!
//! Messages are fed as always. A skipped effect causes no keyspace notification but `hexpired`, and a restored key causes one.
//! At the end, each key that was dirty counts as modified for `WATCH` and `CLIENT TRACKING`.

pub mod answering;
pub(super) mod dirty_keys;
#[cfg(test)]
mod tests;

use bytes::Bytes;
use dirty_keys::DirtyKeys;
use redisraft_consensus::{Index, NodeId, Position, Term};
use redisraft_model::dataset::rollback::{Key, KeyState, RollbackStatus, restoring};

/// The most bytes of effects that are rolled back by their keys, and the longest entry that is sifted meanwhile. Each is parsed
/// in one stretch.
const MAX_PARSED_BYTES: usize = 32 << 20;
/// The most answers that one rollback may need, and the most bytes of their dumps.
const MAX_ROUNDS: u32 = 256;
const MAX_DUMP_BYTES: usize = 64 << 20;
/// How often a request is sent to one leader, and the time between two of them.
const MAX_ASKS: u32 = 15;
const ASK_PERIOD_US: u64 = 2_000_000;

/// Who can be asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Leader {
    Unknown,
    ThisNode,
    Other(NodeId),
}

pub struct View {
    pub now_us: u64,
    pub leader: Leader,
    pub term: Term,
    pub commit: Index,
    /// The position, if the feed has reached the leader's commit index.
    pub caught_up: Option<Index>,
}

#[derive(Default)]
enum Step {
    #[default]
    Feeding,
    /// The feed stays at `position`, so that it cannot pass the entry of the answer.
    Asked { leader: NodeId, term: Term, position: Index, asks: u32, again_at_us: u64 },
    /// The feed goes on up to `at`.
    Answered { at: Position, states: Vec<KeyState> },
}

/// A rollback by keys. An `Err` of any method is a reason to reload.
#[derive(Default)]
struct Partial {
    dirty_keys: DirtyKeys,
    step: Step,
    executed_bytes: usize,
    rounds: u32,
    dump_bytes: usize,
}

#[derive(Default)]
enum State {
    /// No key is dirty.
    #[default]
    Exact,
    Partial(Box<Partial>),
    /// Only [`Rollback::dataset_dropped`] ends this.
    Reload,
}

#[derive(Default)]
pub struct Rollback {
    state: State,
    counts: RollbackStatus,
    /// See [`Rollback::take_restored`].
    restored: Vec<Key>,
}

impl Rollback {
    /// Whether the dataset is that of the log at the position.
    pub fn is_exact(&self) -> bool {
        matches!(self.state, State::Exact)
    }

    pub fn is_partial(&self) -> bool {
        matches!(self.state, State::Partial(_))
    }

    pub fn needs_reload(&self) -> bool {
        matches!(self.state, State::Reload)
    }

    pub fn status(&self) -> RollbackStatus {
        match &self.state {
            State::Partial(partial) => {
                RollbackStatus { pending_keys: partial.dirty_keys.pending() as u64, ..self.counts }
            }
            _ => self.counts,
        }
    }

    pub fn deadline_us(&self) -> u64 {
        match self.step() {
            Some(Step::Asked { again_at_us, .. }) => *again_at_us,
            _ => u64::MAX,
        }
    }

    fn step(&self) -> Option<&Step> {
        match &self.state {
            State::Partial(partial) => Some(&partial.step),
            _ => None,
        }
    }

    /// Rolls back by a reload (L6). `reason` continues a sentence after "because".
    pub fn give_up(&mut self, reason: &str) {
        if !self.needs_reload() {
            log::info!("rolling back by a reload of the whole dataset, because {reason}");
            self.counts.full += 1;
            self.state = State::Reload;
        }
    }

    /// Has the dataset reloaded for another cause than a rollback.
    pub fn reload(&mut self) {
        if self.is_partial() {
            self.give_up("a snapshot takes its place");
        }
        self.state = State::Reload;
    }

    /// The server has been told to drop its dataset.
    pub fn dataset_dropped(&mut self) {
        self.state = State::Exact;
    }

    /// Works on the rollback by keys, if there is one, and ends it if that has failed or has left no dirty key.
    fn with_partial<T>(&mut self, work: impl FnOnce(&mut Partial) -> Result<T, String>) -> Option<T> {
        let State::Partial(partial) = &mut self.state else { return None };
        let result = work(partial).map_err(|reason| self.give_up(&reason)).ok()?;
        match std::mem::take(&mut self.state) {
            State::Partial(partial) if partial.dirty_keys.pending() == 0 => {
                self.end(partial.dirty_keys.into_keys())
            }
            state => self.state = state,
        }
        Some(result)
    }

    fn end(&mut self, keys: Vec<Key>) {
        if !keys.is_empty() {
            log::info!(
                "rolled back commands that the other nodes do not have, by restoring {} keys",
                keys.len()
            );
            self.counts.partial += 1;
            self.restored.extend(keys);
        }
    }

    /// The keys of a rollback that has ended since the last call.
    pub fn take_restored(&mut self) -> Vec<Key> {
        std::mem::take(&mut self.restored)
    }

    /// The server has executed these effects, and the log lacks them (L1).
    pub fn executed(&mut self, payload: &[u8]) {
        if self.is_exact() {
            self.state = State::Partial(Box::default());
        }
        self.with_partial(|partial| {
            partial.executed_bytes += payload.len();
            match partial.executed_bytes <= MAX_PARSED_BYTES {
                true => partial.dirty_keys.executed(payload),
                false => Err(format!("it concerns more than {} MiB of writes", MAX_PARSED_BYTES >> 20)),
            }
        });
    }

    /// The last entry that may be fed now.
    pub fn feed_limit(&self) -> Index {
        match self.step() {
            _ if self.needs_reload() => 0,
            Some(Step::Asked { position, .. }) => *position,
            Some(Step::Answered { at, .. }) => at.index,
            Some(Step::Feeding) | None => Index::MAX,
        }
    }

    /// Takes the payloads of the next committed entries, and returns what to feed of them (L2). With `None` the feed is over.
    pub fn sift(&mut self, payloads: Vec<Bytes>) -> Option<Vec<Bytes>> {
        if self.is_exact() {
            return Some(payloads);
        }
        self.with_partial(|partial| {
            let mut fed = Vec::new();
            for payload in &payloads {
                if payload.len() > MAX_PARSED_BYTES {
                    return Err(format!("the log goes on with an entry of {} MiB", payload.len() >> 20));
                }
                partial.dirty_keys.sift(payload, &mut fed)?;
            }
            Ok(fed)
        })
    }

    /// Returns the commands that restore keys, if the feed has come to the entry of their states (L3). `committed_term` has the
    /// term of the entry at `position`, if that is committed.
    pub fn restore(
        &mut self,
        position: Index,
        committed_term: impl FnOnce() -> Option<Term>,
    ) -> Option<Bytes> {
        if !matches!(self.step(), Some(Step::Answered { at, .. }) if at.index == position) {
            return None;
        }
        self.with_partial(|partial| {
            Ok(match std::mem::take(&mut partial.step) {
                Step::Answered { at, states } if committed_term() == Some(at.term) => {
                    Some(partial.restore(states))
                }
                _ => None,
            })
        })?
    }

    pub fn on_states(&mut self, at: Position, states: Vec<KeyState>) {
        if !matches!(self.step(), Some(Step::Asked { position, .. }) if at.index >= *position) {
            return; // an answer that was repeated, or has come late
        }
        self.with_partial(|partial| {
            partial.rounds += 1;
            partial.dump_bytes += states.iter().flat_map(|state| &state.dump).map(Vec::len).sum::<usize>();
            partial.step = Step::Answered { at, states };
            Ok(())
        });
    }

    pub fn on_refused(&mut self, from: NodeId, reason: &str) {
        if matches!(self.step(), Some(Step::Asked { leader, .. }) if *leader == from) {
            self.give_up(&reason.replace(char::is_control, " "));
        }
    }

    /// Returns the keys to ask for now, and whom.
    pub fn turn(&mut self, view: &View) -> Option<(NodeId, Vec<Key>)> {
        self.with_partial(|partial| partial.turn(view))?
    }
}

impl Partial {
    fn turn(&mut self, view: &View) -> Result<Option<(NodeId, Vec<Key>)>, String> {
        let is_void = match &self.step {
            Step::Feeding => false,
            Step::Asked { leader, term, .. } => (view.leader, view.term) != (Leader::Other(*leader), *term),
            // The next leader's log may never get so long.
            Step::Answered { at, .. } => at.term != view.term && at.index > view.commit,
        };
        if is_void {
            self.step = Step::Feeding;
        }
        let leader = match view.leader {
            Leader::Unknown => return Ok(None),
            Leader::ThisNode => return Err("this node leads, and has nobody to ask for the keys".into()),
            Leader::Other(leader) => leader,
        };
        let (position, asks) = match (&self.step, view.caught_up) {
            (Step::Feeding, Some(position)) => (position, 1),
            (Step::Asked { position, asks, again_at_us, .. }, _) if view.now_us >= *again_at_us => {
                (*position, asks + 1)
            }
            _ => return Ok(None),
        };
        if asks > MAX_ASKS {
            return Err(format!("node {leader} has not answered {MAX_ASKS} requests for the keys"));
        }
        if self.rounds >= MAX_ROUNDS || self.dump_bytes > MAX_DUMP_BYTES {
            let (rounds, mib, keys) = (self.rounds, self.dump_bytes >> 20, self.dirty_keys.pending());
            return Err(format!("{keys} keys are left after {rounds} answers with {mib} MiB of values"));
        }
        if self.rounds == 1 && asks == 1 {
            log::info!("{} keys are left to roll back: asking again", self.dirty_keys.pending());
        }
        let again_at_us = view.now_us + ASK_PERIOD_US;
        self.step = Step::Asked { leader, term: view.term, position, asks, again_at_us };
        Ok(Some((leader, self.dirty_keys.to_ask())))
    }

    /// The commands that give the dirty keys among `states` these states.
    fn restore(&mut self, states: Vec<KeyState>) -> Bytes {
        let was_dirty = |state: &KeyState| self.dirty_keys.settle((state.key.database, &state.key.name));
        restoring(states.into_iter().filter(was_dirty)).into()
    }
}
