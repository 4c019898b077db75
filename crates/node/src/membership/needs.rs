//! Records in the membership that a cluster is a group.
//!
//! Before the map of slots is written, a membership with the line `NEEDS groups` is committed. Every later membership
//! repeats the line, so a node learns of it from any entry, snapshot or invitation.

use redisraft_consensus::Index;
use redisraft_model::cluster::members::{Members, needs_groups};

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
