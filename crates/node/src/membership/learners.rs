//! Learners get a vote when their server has executed the log.
//!
//! A complete log is not enough. A server that cannot load the snapshot or execute a logged command serves no
//! clients, and a voter that keeps restarting endangers the majority. A learner has no effect on the majority.
//!
//! A member with `raft.voter no` stays a learner. If it has a vote, it loses that under the conditions of a removal.

use crate::frames::NodeMetadata;
use redisraft_consensus::{Index, NodeId};
use std::collections::BTreeMap;

/// What the leader knows when the log of a learner has caught up.
pub(super) struct View<'a> {
    pub committed: Index,
    /// A promotion of this learner can be queued now.
    pub may_promote: bool,
    pub metadata: Option<&'a NodeMetadata>,
}

/// The entry that each learner's server must reach: the commit index at the time its log first caught up.
#[derive(Default)]
pub(super) struct Learners {
    goals: BTreeMap<NodeId, Index>,
}

impl Learners {
    /// Drops all goals when leadership is lost. The next leader sets its own.
    pub fn forget(&mut self) {
        self.goals.clear();
    }

    /// Whether learner `id`, whose log has caught up, gets its vote now.
    pub fn is_ready(&mut self, id: NodeId, view: &View) -> bool {
        let declines_vote = view.metadata.is_some_and(|metadata| metadata.node_role.declines_vote);
        !declines_vote && view.may_promote && self.has_executed(id, view)
    }

    /// Whether the learner's server has reached its goal.
    fn has_executed(&mut self, id: NodeId, view: &View) -> bool {
        let goal = *self.goals.entry(id).or_insert(view.committed);
        view.metadata.is_some_and(|metadata| metadata.applied >= goal && metadata.trouble.is_empty())
    }
}
