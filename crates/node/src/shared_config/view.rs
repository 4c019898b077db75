//! What the components of this folder are shown of their node, and what they ask of it.

use crate::frames::{NodeMetadata, SharingFrame};
use redisraft_consensus::{Index, NodeId, Raft, Role, Term};
use redisraft_model::bridge::{Answer, RequestId};
use redisraft_model::cluster::members::Members;
use redisraft_model::settings::Settings;

/// A question that has no answer after this long is sent again.
pub(super) const RESEND_US: u64 = 500_000;

/// It is built in every turn, so it only borrows.
pub(super) struct View<'a> {
    pub id: NodeId,
    pub now_us: u64,
    pub settings: &'a Settings,
    pub raft: &'a Raft,
    /// The commit index that the ledger has been shown.
    pub committed: Index,
    /// The commit index in the last message of a leader.
    pub leader_commit: Index,
    pub members: &'a Members,
    pub metadata_of: &'a dyn Fn(NodeId) -> Option<&'a NodeMetadata>,
}

impl View<'_> {
    pub fn leads_in(&self, term: Term) -> bool {
        self.raft.role() == Role::Leader && self.raft.term() == term
    }
}

pub(super) enum Effect {
    /// The receiver may be this node.
    Send(NodeId, SharingFrame),
    Answer(RequestId, Answer),
    /// Asks the server for its users and settings.
    Describe,
    StatusChanged,
}
