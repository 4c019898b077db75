//! The leader's side of a rollback: its server reads the keys of one node at a time, and the mark after that names the entry (L4).

use crate::frames::RollbackFrame;
use redisraft_consensus::{NodeId, Position};
use redisraft_model::bridge::{Epoch, ToMain};
use redisraft_model::dataset::rollback::{Key, KeyState, Unread};
use redisraft_model::server::elements::misreads;
use redisraft_model::server::version::Server;
use std::collections::BTreeMap;

pub struct View {
    /// This node leads in Raft.
    pub leads: bool,
    /// The epoch in which its server is a master.
    pub epoch: Option<Epoch>,
    pub server: Option<Server>,
    /// Its dataset is known to be wrong.
    pub differs: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Effect {
    Tell(ToMain),
    Send(NodeId, RollbackFrame),
}

struct Reading {
    asker: NodeId,
    epoch: Epoch,
    attempt: u64,
    /// The mark and the states come on different ways, in any order.
    at: Option<Position>,
    states: Option<Result<Vec<KeyState>, Unread>>,
}

/// A request that gets no answer is repeated by its sender.
#[derive(Default)]
pub struct Answering {
    waiting: BTreeMap<NodeId, (Option<Server>, Vec<Key>)>,
    reading: Option<Reading>,
}

impl Answering {
    pub fn is_idle(&self) -> bool {
        self.waiting.is_empty() && self.reading.is_none()
    }

    pub fn on_ask(&mut self, from: NodeId, server: Option<Server>, keys: Vec<Key>) {
        self.waiting.insert(from, (server, keys));
    }

    fn reading(&mut self, attempt: u64) -> Option<&mut Reading> {
        self.reading.as_mut().filter(|reading| reading.attempt == attempt)
    }

    pub fn on_read(&mut self, attempt: u64, states: Result<Vec<KeyState>, Unread>) {
        if let Some(reading) = self.reading(attempt) {
            reading.states = Some(states);
        }
    }

    /// The stream up to the mark of `attempt` is the log up to `at`.
    pub fn on_marked(&mut self, attempt: u64, at: Position) {
        if let Some(reading) = self.reading(attempt) {
            reading.at = Some(at);
        }
    }

    /// Returns the next thing to do. `next_attempt` numbers a mark.
    pub fn next(&mut self, view: &View, next_attempt: impl FnOnce() -> u64) -> Option<Effect> {
        self.reading.take_if(|reading| Some(reading.epoch) != view.epoch);
        if !view.leads {
            self.waiting.clear();
        }
        let is_over =
            |it: &mut Reading| it.states.as_ref().is_some_and(|states| states.is_err() || it.at.is_some());
        if let Some(Reading { asker, at, states, .. }) = self.reading.take_if(is_over) {
            self.waiting.remove(&asker); // it has repeated this request
            match (at, states) {
                (Some(at), Some(Ok(states))) => {
                    return Some(Effect::Send(asker, RollbackFrame::States { at, states }));
                }
                (_, Some(Err(Unread::Refused(reason)))) => return Some(refusal(asker, reason)),
                _ => {}
            }
        }
        let epoch = view.epoch.filter(|_| self.reading.is_none())?;
        let (asker, (server, keys)) = self.waiting.pop_first()?;
        // Patch releases do not change the format of a dump, except for the form of some lengths.
        let release = |server: Option<Server>| server.map(|it| (it.kind, it.version[0], it.version[1]));
        let is_misread = server.zip(view.server).is_some_and(|(reader, writer)| misreads(reader, writer));
        if release(server) != release(view.server) || is_misread {
            return Some(refusal(asker, "the leader's server is of another release".into()));
        }
        if view.differs {
            return Some(refusal(asker, "the leader's dataset differs from the majority's".into()));
        }
        let attempt = next_attempt();
        self.reading = Some(Reading { asker, epoch, attempt, at: None, states: None });
        Some(Effect::Tell(ToMain::ReadStates { epoch, attempt, keys }))
    }
}

fn refusal(asker: NodeId, reason: String) -> Effect {
    Effect::Send(asker, RollbackFrame::Refused { reason })
}
