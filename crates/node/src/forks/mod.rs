//! Schedules and announces the forks of the server.
//!
//! A fork stops all threads of the process, for seconds if the dataset is large. Its child then needs the disk, a core
//! and memory for minutes.
//!
//! ```text
//!   snapshot, backup, digest --> turns.rs: Ask ------> peers: Agree, or Busy while they have a child or come first
//!                                    |
//!   BGSAVE, another module ------> fork() is entered, and waits
//!                                    |
//!                                pauses.rs: Pause ---> peers: Noted; they tolerate the announced pause
//!                                    |
//!                                  fork() runs
//!                                    |
//!                                pauses.rs: Resumed -> peers: the election timeout counts again
//! ```
//!
//! * T1 Among nodes that can reach each other, only one at a time has the turn to fork, unless a node's need is urgent
//!   or a turn is overdue.
//! * T2 No peer can make a node wait for ever, either for its turn or at the start of a fork.
//! * T3 A fork that may last nearly an election timeout is announced to the peers before it begins. Its end is
//!   announced too.
//!
//! The nodes agree on their turns among themselves, because a new leader would not know which node has a running child
//! process.
//!
//! No safety depends on any of this. Peers of an earlier protocol version take no part.

mod pauses;
#[cfg(test)]
mod tests;
mod turns;

use crate::frames::ForkFrame;
use pauses::Pauses;
use redisraft_consensus::{Index, NodeId};
use std::sync::mpsc::Sender;
use turns::Turns;

/// A caller that has no other reason for a turn of the raft thread repeats its wish to fork this often.
pub(super) const POLL_US: u64 = 20_000;

pub(super) struct Forks {
    turns: Turns,
    pauses: Pauses,
    effects: Vec<Effect>,
}

/// What the node knows when forks have work.
pub(super) struct View {
    pub id: NodeId,
    pub now_us: u64,
    pub election_timeout_us: u64,
    /// The other members that know these frames.
    pub peers: Vec<Peer>,
    /// The server has a child of the module, or has been told to fork one.
    pub has_child: bool,
    /// This node must not wait for its turn.
    pub is_urgent: bool,
    /// No turn may begin, because a hand-over needs the leader and its successor awake.
    pub is_handing_over: bool,
}

#[derive(Clone, Copy)]
pub(super) struct Peer {
    pub id: NodeId,
    /// It is connected, and has not failed.
    pub is_up: bool,
    /// It has announced a fork that is not over.
    pub is_paused: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Effect {
    Send(NodeId, ForkFrame),
    /// This node or a peer may stand still for this many microseconds.
    AnnouncePause(NodeId, u64),
    EndPause(NodeId),
}

impl Forks {
    /// `seed` differs for each process.
    pub fn new(seed: u64) -> Forks {
        Forks { turns: Turns::new(seed), pauses: Pauses::new(seed), effects: Vec::new() }
    }

    /// Asks for a turn, or repeats the wish. The node with the lowest `sequence` goes first.
    pub fn want(&mut self, sequence: Index, now_us: u64) {
        self.turns.want(sequence, now_us);
    }

    /// Whether it is this node's turn, and it has not forked yet.
    pub fn has_turn(&self) -> bool {
        self.turns.has_come()
    }

    /// A thread has entered `fork()`, and waits until `go` is dropped.
    pub fn on_forking(&mut self, view: &View, page_table_bytes: u64, go: Sender<()>) {
        self.pauses.begin(view, page_table_bytes, go, &mut self.effects);
    }

    /// That `fork()` has returned.
    pub fn on_forked(&mut self, view: &View, took_us: u64) {
        self.pauses.end(view, took_us, &mut self.effects);
    }

    pub fn receive(&mut self, from: NodeId, frame: ForkFrame) {
        let effects = &mut self.effects;
        match frame {
            ForkFrame::Ask { number, sequence } => self.turns.on_ask(from, number, sequence),
            ForkFrame::Agree { number } => self.turns.on_answer(from, number, true),
            ForkFrame::Busy { number } => self.turns.on_answer(from, number, false),
            ForkFrame::Pause { number, length_us } => self.pauses.on_pause(from, number, length_us, effects),
            ForkFrame::Noted { number } => self.pauses.on_noted(from, number),
            ForkFrame::Resumed { number, .. } => self.pauses.on_resumed(from, number, effects),
        }
    }

    /// The frame that a peer may have missed while its link was down.
    pub fn latest_announcement(&self) -> Option<ForkFrame> {
        self.pauses.latest()
    }

    /// When [`Self::turn`] is due.
    pub fn due_us(&self, has_child: bool) -> u64 {
        match self.turns.has_update(has_child) {
            true => 0,
            false => self.deadline_us(),
        }
    }

    pub fn deadline_us(&self) -> u64 {
        self.turns.deadline_us().min(self.pauses.deadline_us())
    }

    pub fn turn(&mut self, view: &View) {
        self.turns.turn(view, &mut self.effects);
        self.pauses.turn(view, &mut self.effects);
    }

    pub fn take_effects(&mut self) -> Vec<Effect> {
        std::mem::take(&mut self.effects)
    }
}
