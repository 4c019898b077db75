//! Keeps releases without groups away from a cluster that has a map of slots. They would ignore it, and serve every slot.
//!
//! Before the map is written, a membership with the line `NEEDS groups` is committed. Those releases cannot decode it, so
//! they take no such entry, snapshot or invitation, and do not start on one. Every later membership repeats the line.

use crate::frames::NodeMetadata;
use redisraft_consensus::{Index, NodeId};
use redisraft_model::cluster::members::{Members, needs_groups};

/// The version of the peer protocol of the first release that has groups.
const GROUPS_VERSION: u32 = 3;

/// The first entry or snapshot that is known to have the line.
#[derive(Default)]
pub(crate) struct Needs(Option<Index>);

impl Needs {
    /// Takes the members of the entry or snapshot at `index`.
    pub fn saw(&mut self, index: Index, members: &[u8]) {
        if !self.groups_at(index) && needs_groups(members) {
            self.0 = Some(index);
        }
    }

    /// The log has lost entry `from` and all later ones.
    pub fn truncated(&mut self, from: Index) {
        self.0.take_if(|first| *first >= from);
    }

    pub fn groups_at(&self, index: Index) -> bool {
        self.0.is_some_and(|first| first <= index)
    }

    /// Encodes `members` for the end of the log.
    pub fn encode(&self, members: &Members) -> Vec<u8> {
        members.encode_with(self.groups_at(Index::MAX))
    }
}

/// What the leader knows of the release of another member.
pub(super) struct Release<'a> {
    pub id: NodeId,
    pub address: &'a str,
    pub may_be_up: bool,
    /// The version of the peer protocol that is spoken with it.
    pub version: u32,
    pub metadata: Option<&'a NodeMetadata>,
}

impl Release<'_> {
    /// Why the line cannot be logged, unless this member is known to understand it.
    pub fn groups_blocker(self) -> Option<String> {
        let Release { id, address, may_be_up, version, metadata } = self;
        let is_older = version < GROUPS_VERSION;
        let trouble = match metadata {
            _ if !may_be_up => "is not heard: start or remove it".into(),
            Some(metadata) if is_older => format!("runs release {}: upgrade it", metadata.module),
            None if is_older => "is not heard, or runs an earlier release".into(),
            _ => return None,
        };
        Some(format!("groups need release 0.3 on all members, and node {id} ({address}) {trouble}"))
    }
}
