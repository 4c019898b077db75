//! Compares each vote and acknowledgement with the sender's disk as it leaves. One that is sent too early is thus found
//! without a crash at the right moment.

use crate::store::Store;
use bytes::Bytes;
use redisraft_consensus::{Body, Index, NodeId};
use redisraft_node::frames::{Encoded, Frame, kinds};
use redisraft_storage::log::{HardState, Log};
use std::collections::VecDeque;

/// A log after one of its writes.
#[derive(Clone, Copy, Debug)]
struct State {
    hard_state: HardState,
    /// The last entry that no later write has cut away.
    last: Index,
}

/// Follows the writes of one log, independently of the core's own count.
pub struct Durable {
    on_disk: State,
    /// The writes that are not durable yet, by their ids.
    pending: VecDeque<(u64, State)>,
}

impl State {
    fn of(log: &Log) -> State {
        State { hard_state: log.hard_state(), last: log.last_index() }
    }
}

impl Durable {
    /// Everything that `log` holds is on the disk.
    pub fn new(log: &Log) -> Durable {
        Durable { on_disk: State::of(log), pending: VecDeque::new() }
    }

    /// `log` has just taken write `id`.
    pub fn submitted(&mut self, id: u64, truncate_from: Option<Index>, log: &Log) {
        if let Some(from) = truncate_from {
            for state in self.pending.iter_mut().map(|(_, state)| state).chain([&mut self.on_disk]) {
                state.last = state.last.min(from - 1);
            }
        }
        self.pending.push_back((id, State::of(log)));
    }

    /// All writes up to `write` are on the disk.
    pub fn synced(&mut self, write: u64) {
        while let Some((_, state)) = self.pending.front().filter(|(id, _)| *id <= write) {
            self.on_disk = *state;
            self.pending.pop_front();
        }
    }
}

/// Panics if `frame` tells node `to` something that a loss of power could make untrue.
pub fn check(store: &Store, to: NodeId, frame: &Encoded) {
    use kinds::Raft::{Appended, PreVoteReply, Vote, VoteReply};
    if !matches!(frame.kind.try_into(), Ok(PreVoteReply | Vote | VoteReply | Appended)) {
        return;
    }
    let Ok(Frame::Raft(message, _)) = Frame::decode(frame.kind, &frame.header, &Bytes::new()) else {
        panic!("a frame of kind {} cannot be decoded", frame.kind)
    };
    let (from, term) = (store.identity().node_id, message.term);
    let State { hard_state, last } = store.on_disk().on_disk;
    let has_voted = |id| hard_state == HardState { term, vote: Some(id) };
    match message.body {
        Body::Appended { matched, .. } => {
            assert!(hard_state.term >= term, "node {from} acknowledges in term {term}, which it may forget");
            assert!(matched <= last, "node {from} acknowledges entry {matched}, and its disk ends at {last}");
        }
        Body::Vote { .. } => assert!(has_voted(from), "node {from} may forget its own vote in term {term}"),
        Body::VoteReply { granted: true } => {
            assert!(has_voted(to), "node {from} may forget its vote for {to} in term {term}")
        }
        Body::PreVoteReply { granted: true } => {
            assert!(store.is_trusted(), "node {from} would vote, and its log may have lost entries")
        }
        _ => {}
    }
}
