//! Announced pauses. A node that knows that it will stand still, as in a fork, has its driver tell the others.
//!
//! A peer counts as heard until its announced pause ends. A node does not count its own latest pause as the silence of
//! a peer. Both only postpone an election or a leader's resignation, so safety does not depend on them. Promises and
//! leases end on time, and a leader that is unreachable or has asked for a successor is not waited for.

use crate::follower::Follower;
use crate::limits::MAX_PAUSE_US;
use crate::message::NodeId;
use crate::raft::{Core, Raft, State};
use alloc::collections::BTreeMap;
use core::ops::Range;

#[derive(Debug, Default)]
pub(super) struct AnnouncedPauses {
    /// The end of each peer's latest announced pause.
    peers: BTreeMap<NodeId, u64>,
    own_us: Range<u64>,
    /// Until when a leader waits for each peer that has ended: see [`Raft::await_restart`].
    restarts: BTreeMap<NodeId, u64>,
    /// Lets one follower go first when the leader's announced pause ends for all of them at once.
    jitter_us: u64,
}

impl AnnouncedPauses {
    /// The time from which the silence of `peer` counts, if it was last heard at `heard_us`. It may lie ahead.
    pub fn silent_since_us(&self, peer: NodeId, heard_us: u64) -> u64 {
        let heard_us = heard_us.max(self.peers.get(&peer).copied().unwrap_or(0));
        let Range { start, end } = self.own_us;
        heard_us.max(end.min(heard_us + (end - start)))
    }

    pub fn awaited_until_us(&self, peer: NodeId) -> u64 {
        self.restarts.get(&peer).copied().unwrap_or(0)
    }

    pub fn forget(&mut self, peer: NodeId) {
        self.peers.remove(&peer);
    }
}

impl Follower {
    /// The time from which the leader's silence counts.
    pub fn silent_since_us(&self, core: &Core) -> u64 {
        let awaited = self.leader.filter(|leader| !self.told_to_stand && !core.unreachable.contains(leader));
        awaited.map_or(self.heard_us, |leader| core.announced_pauses.silent_since_us(leader, self.heard_us))
    }

    /// When to stand for election.
    pub fn deadline_us(&self, core: &Core) -> u64 {
        let since_us = self.silent_since_us(core);
        if since_us == self.heard_us {
            return self.election_deadline_us;
        }
        self.election_deadline_us
            .max(since_us + core.settings.election_timeout_us + core.announced_pauses.jitter_us)
    }
}

/// See point 17 of the caller's contract.
impl Raft {
    /// `node`, which may be this one, may stand still from now on for `length_us`, or for a minute if that is less.
    pub fn announce_pause(&mut self, now_us: u64, node: NodeId, length_us: u64) {
        let is_pausing = self.is_pausing(now_us, node);
        let core = &mut self.core;
        let until_us = now_us + length_us.min(MAX_PAUSE_US);
        core.announced_pauses.jitter_us = core.draw_silence_jitter_us();
        if node == core.id() {
            core.announced_pauses.own_us =
                if is_pausing { core.announced_pauses.own_us.start } else { now_us }..until_us;
        } else {
            core.announced_pauses.peers.retain(|_, end_us| *end_us + MAX_PAUSE_US > now_us);
            core.announced_pauses.peers.insert(node, until_us);
        }
    }

    /// `node` runs again.
    pub fn end_pause(&mut self, now_us: u64, node: NodeId) {
        if !self.is_pausing(now_us, node) {
            return;
        }
        self.announce_pause(now_us, node, 0);
        if let State::Leader(leader) = &mut self.state {
            leader.check_quorum_by(now_us + self.core.settings.election_timeout_us);
        }
    }

    /// A leader does not resign for the silence of `node` during `length_us`, or a minute if that is less. Unlike a pause,
    /// this changes nothing else. A length of 0 ends the wait.
    pub fn await_restart(&mut self, now_us: u64, node: NodeId, length_us: u64) {
        let restarts = &mut self.core.announced_pauses.restarts;
        restarts.retain(|id, until_us| *id != node && *until_us > now_us);
        restarts.extend((length_us > 0).then(|| (node, now_us + length_us.min(MAX_PAUSE_US))));
        if let State::Leader(leader) = &mut self.state {
            leader.check_quorum_by(now_us + self.core.settings.election_timeout_us);
        }
    }

    pub fn is_pausing(&self, now_us: u64, node: NodeId) -> bool {
        match node == self.core.id() {
            true => now_us < self.core.announced_pauses.own_us.end,
            false => self.core.announced_pauses.peers.get(&node).is_some_and(|until_us| now_us < *until_us),
        }
    }

    /// The time from which the silence of `peer` counts, if it was last heard at `heard_us`. It may lie ahead.
    pub fn silent_since_us(&self, peer: NodeId, heard_us: u64) -> u64 {
        self.core.announced_pauses.silent_since_us(peer, heard_us)
    }
}
