//! A leader that serves nobody, because its own Redis does not get ready: it is loading, far behind, or cannot load what
//! it is given.
//!
//! Elections are won by the longest log, whatever the server beside it does. So such a leader offers its leadership to a
//! voter that holds everything. Whether that one's server is ready is not known here. If it is not, leadership comes back
//! after a while; each time it is kept for twice as long, so that servers which all load do so in peace.
//!
//! Unlike a node that stands still this one goes on standing for election: it may hold the only complete log.

use super::backoff::Backoff;
use crate::consensus::{NodeId, PeerProgress, Role};
use crate::node::server::role::ServerRole;
use crate::node::{Node, World};

#[derive(Default)]
pub(crate) struct NotReady {
    /// This node leads, and has served nobody since.
    since_us: Option<u64>,
    backoff: Backoff,
    /// Who was given leadership the last time: if it came back, somebody else is asked first.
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
    /// The voter that is to lead in the place of this node, if this one has served nobody for too long. While its Redis is
    /// becoming a master there is none: that is a matter of moments.
    pub(super) fn successor_if_not_ready<W: World>(&mut self, world: &W) -> Option<NodeId> {
        let now_us = world.now_us();
        if self.raft.role() != Role::Leader || self.server.role.serves() {
            self.leadership.not_ready.since_us = None;
            return None;
        }
        // Opening the gate takes a few milliseconds after most elections.
        let idle_us = now_us - *self.leadership.not_ready.since_us.get_or_insert(now_us);
        let limit_us = self.settings.server_patience_us();
        let is_over = idle_us >= self.leadership.not_ready.backoff.stretch(limit_us, now_us);
        if !is_over || !matches!(self.server.role, ServerRole::Following(_) | ServerRole::Draining(_)) {
            return None;
        }
        let last = self.raft.last().index;
        let may_lead =
            |peer: &PeerProgress| !peer.learner && peer.matched == last && self.is_reachable(peer, now_us);
        let voters = self.raft.progress().filter(|(_, peer)| may_lead(peer));
        let rank = |id: NodeId, heard_us: u64| {
            let is_new = |former: Option<NodeId>| former != Some(id);
            (
                is_new(self.leadership.handover.failed_target),
                is_new(self.leadership.not_ready.relieved_by),
                heard_us,
            )
        };
        voters.max_by_key(|(id, peer)| rank(*id, peer.heard_us)).map(|(id, _)| id)
    }
}
