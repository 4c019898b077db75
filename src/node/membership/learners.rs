//! Learners get a vote when their server has executed the log.
//!
//! A complete log is not enough. A server that cannot load the snapshot or execute a logged command serves no
//! clients, and a voter that keeps restarting endangers the majority. A learner has no effect on the majority.
//!
//! A member with `raft.voter no` stays a learner. If it has a vote, it loses that under the conditions of a removal.

use super::changes::Change;
use crate::consensus::{Index, NodeId};
use crate::node::frames::kinds;
use crate::node::{Node, World};
use std::collections::BTreeMap;

/// The entry that each learner's server must reach: the commit index at the time its log first caught up.
#[derive(Default)]
pub(crate) struct Learners {
    goals: BTreeMap<NodeId, Index>,
}

impl Learners {
    /// Drops all goals when leadership is lost. The next leader sets its own.
    pub fn forget(&mut self) {
        self.goals.clear();
    }
}

impl Node {
    /// The core reports that a learner's log has caught up. It repeats this until the learner votes.
    pub(crate) fn learner_ready<W: World>(&mut self, world: &W, id: NodeId) {
        if !self.node_role_of(id).declines_vote
            && self.membership.changes.may_promote(id)
            && self.has_executed(world, id)
        {
            self.membership.changes.push(Change::Promote { id });
        }
    }

    /// The next voter that declines its vote, and can do without. A leader that declines hands over instead.
    pub(super) fn next_demotion(&self, now_us: u64) -> Option<Change> {
        let mut voters = self.raft.membership().voters.iter().copied().filter(|id| *id != self.id);
        let id = voters
            .find(|id| self.node_role_of(*id).declines_vote && self.check_removal(*id, now_us).is_ok())?;
        Some(Change::Demote { id })
    }

    /// Whether the learner's server has reached its goal. A peer without [`kinds::FACTS`] cannot report that, so its
    /// log must suffice.
    fn has_executed<W: World>(&mut self, world: &W, id: NodeId) -> bool {
        if world.peer_version(id) < kinds::since(kinds::FACTS) {
            return true;
        }
        let goal = *self.membership.learners.goals.entry(id).or_insert(self.committed);
        self.peers.facts_of(id).is_some_and(|facts| facts.applied >= goal && facts.trouble.is_empty())
    }
}
