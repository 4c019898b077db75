//! The hand-over by a leader whose server does not become ready: it is loading, far behind, or unable to load its
//! dataset.
//!
//! Elections consider only the log, so such a node can win one. It then hands over to a voter that holds the whole
//! log. That voter's server may not be ready either, and leadership comes back. The wait doubles each time, so that
//! servers which are all loading can finish.
//!
//! Unlike a stalled node, this node keeps campaigning, because it may hold the only complete log.

use super::backoff::Backoff;
use crate::consensus::{NodeId, PeerProgress, Role};
use crate::node::{Node, World};

#[derive(Default)]
pub(crate) struct NotReady {
    /// Since when this node has led without serving clients.
    since_us: Option<u64>,
    backoff: Backoff,
    /// The last successor. If leadership comes back, other voters are preferred.
    relieved_by: Option<NodeId>,
}

impl NotReady {
    /// Leadership was handed over to `successor`.
    pub fn relieved(&mut self, successor: NodeId, now_us: u64) {
        if self.since_us.take().is_some() {
            self.backoff.handed_over(now_us);
            self.relieved_by = Some(successor);
        }
    }
}

impl Node {
    /// The voter that should take over if this leader has not served for too long. Returns `None` during a promotion,
    /// which ends within moments.
    pub(super) fn successor_if_not_ready<W: World>(&mut self, world: &W) -> Option<NodeId> {
        let now_us = world.now_us();
        if self.raft.role() != Role::Leader || self.server.serves() {
            self.leadership.not_ready.since_us = None;
            return None;
        }
        // Opening the gate takes a few milliseconds after most elections.
        let idle_us = now_us - *self.leadership.not_ready.since_us.get_or_insert(now_us);
        let limit_us = self.settings.server_timeout_us();
        let is_over = idle_us >= self.leadership.not_ready.backoff.stretch(limit_us, now_us);
        if !is_over || !self.server.is_shut() {
            return None;
        }
        let last = self.raft.last().index;
        let may_lead = |id, peer: &PeerProgress| peer.matched == last && self.may_succeed(id, peer, now_us);
        let voters = self.raft.progress().filter(|(id, peer)| may_lead(*id, peer));
        let rank = |id: NodeId, heard_us: u64| {
            let is_new = |former: Option<NodeId>| former != Some(id);
            (
                is_new(self.leadership.handover.failed_target),
                self.fitness_of(id, now_us),
                is_new(self.leadership.not_ready.relieved_by),
                !self.sharing.differences.is_outvoted(id),
                heard_us,
            )
        };
        voters.max_by_key(|(id, peer)| rank(*id, peer.heard_us)).map(|(id, _)| id)
    }
}
