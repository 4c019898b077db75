//! Learners get a vote when their server has executed the log.
//!
//! A complete log is not enough. A server that cannot load a snapshot, or execute a command of the log, serves nobody; and a
//! voter that is started again and again takes the majority with it. Until then the cluster is as if nobody had joined.

use super::changes::Change;
use crate::consensus::{Index, NodeId};
use crate::node::frames::kinds;
use crate::node::{Node, World};
use std::collections::BTreeMap;

/// What each learner's server has to reach: the last committed entry when its log was first seen to be complete.
#[derive(Default)]
pub(crate) struct Learners {
    goals: BTreeMap<NodeId, Index>,
}

impl Learners {
    /// Leadership is lost: another leader has its own view.
    pub fn forget(&mut self) {
        self.goals.clear();
    }
}

impl Node {
    /// The core says that a learner's log has caught up; it says so again until the learner votes.
    pub(crate) fn learner_ready<W: World>(&mut self, world: &W, id: NodeId) {
        if self.membership.changes.may_promote(id) && self.has_executed(world, id) {
            self.membership.changes.push(Change::Promote { id });
        }
    }

    /// A node of the release before [`kinds::FACTS`] does not tell how far its server is: its log has to do.
    fn has_executed<W: World>(&mut self, world: &W, id: NodeId) -> bool {
        if world.peer_version(id) < kinds::since(kinds::FACTS) {
            return true;
        }
        let goal = *self.membership.learners.goals.entry(id).or_insert(self.committed);
        self.peers.facts_of(id).is_some_and(|facts| facts.applied >= goal && facts.trouble.is_empty())
    }
}
