//! The memberships that the log holds, and the node ids that have been given out.

use redisraft_consensus::{Index, NodeId};
use redisraft_model::cluster::members::Members;
use redisraft_storage::limits::MAX_USED_IDS;
use redisraft_storage::snapshot::About;
use std::collections::BTreeSet;

pub(crate) struct History {
    /// Each membership with the index of its entry. The first one applies before the log: it comes from the snapshot or,
    /// with index 0, from a joiner's invitation. Invariant: not empty, and ordered by index.
    pub entries: Vec<(Index, Members)>,
    /// The ids given out by committed entries that the log may no longer hold.
    used_ids: BTreeSet<NodeId>,
    /// The index of the newest snapshot, which `used_ids` covers.
    snapshot_index: Index,
}

impl History {
    pub fn new(entries: Vec<(Index, Members)>) -> History {
        History { entries, used_ids: BTreeSet::new(), snapshot_index: 0 }
    }

    /// The membership in force: the last one of the log, committed or not.
    pub fn latest(&self) -> &Members {
        &self.entries.last().expect("the history is never empty").1
    }

    /// The members in force at `index`, which must not be before the log.
    pub fn at(&self, index: Index) -> &Members {
        let known = self.entries.iter().rev().find(|(at, _)| *at <= index);
        &known.expect("the history begins at or before the log").1
    }

    /// The last committed membership, followed by the uncommitted ones.
    pub fn current(&self, committed: Index) -> &[(Index, Members)] {
        let decided = self.entries.iter().rposition(|(at, _)| *at <= committed);
        &self.entries[decided.unwrap_or(0)..]
    }

    /// Whether a committed membership has removed node `id`. A removed node never returns under the same id.
    pub fn was_removed(&self, id: NodeId, committed: Index) -> bool {
        // Index 0 is skipped, because an invitation is newer than the first entries of the log.
        let decided = |(index, _): &&(Index, Members)| *index > 0 && *index <= committed;
        let mut decided = self.entries.iter().filter(decided).map(|(_, members)| members);
        let Some(present) = decided.clone().next_back() else { return false };
        let is_member = present.0.contains_key(&id);
        // A received snapshot may be ahead of `committed`, and name nodes that have joined since.
        let given_out = self.snapshot_index <= committed && self.used_ids.contains(&id);
        !is_member && (given_out || decided.any(|m| m.0.contains_key(&id)))
    }

    /// All nodes for which [`Self::was_removed`] holds.
    pub fn removed_ids(&self, committed: Index) -> BTreeSet<NodeId> {
        let decided = self.entries.iter().filter(|(index, _)| *index > 0 && *index <= committed);
        let Some((_, present)) = decided.clone().next_back() else { return BTreeSet::new() };
        let given_out = self.used_ids.iter().filter(|_| self.snapshot_index <= committed);
        let named = decided.flat_map(|(_, members)| members.0.keys());
        given_out.chain(named).copied().filter(|id| !present.0.contains_key(id)).collect()
    }

    /// A value that changes whenever [`Self::removed_ids`] does, and is cheap to find.
    pub fn revision(&self, committed: Index) -> (Index, Index) {
        (self.current(committed)[0].0.min(committed), self.snapshot_index.min(committed))
    }

    /// Whether any membership, committed or not, has named node `id`.
    pub fn has_named(&self, id: NodeId) -> bool {
        self.used_ids.contains(&id) || self.entries.iter().any(|(_, members)| members.0.contains_key(&id))
    }

    /// All ids given out up to the committed entry `index`. Later ids must stay out: a listed node that is not a member at
    /// `index` counts as removed.
    pub fn used_ids(&self, index: Index) -> Vec<NodeId> {
        let decided = self.entries.iter().filter(|(at, _)| *at > 0 && *at <= index);
        let mut ids = self.used_ids.clone();
        ids.extend(decided.flat_map(|(_, members)| members.0.keys().copied()));
        ids.into_iter().take(MAX_USED_IDS).collect()
    }

    /// The log has gained a membership entry.
    pub fn appended(&mut self, index: Index, members: Members) {
        self.entries.push((index, members));
    }

    /// The log has lost entry `from` and all later ones.
    pub fn truncated(&mut self, from: Index) {
        self.entries.retain(|(index, _)| *index < from);
    }

    /// The log has lost its entries up to `base`.
    pub fn purged(&mut self, base: Index) {
        let known = self.entries.iter().rposition(|(at, _)| *at <= base);
        self.used_ids.extend(self.used_ids(base));
        self.entries.drain(..known.expect("the history begins at or before the log"));
    }

    /// The log, which was committed up to `committed`, has been replaced by a snapshot of entry `index`.
    pub fn replaced(&mut self, committed: Index, index: Index, members: Members) {
        self.used_ids.extend(self.used_ids(committed));
        self.entries = vec![(index, members)];
    }

    /// A new snapshot is durable.
    pub fn snapshot_kept(&mut self, about: &About) {
        self.used_ids.extend(about.used_ids.iter().copied());
        self.snapshot_index = about.id.index;
    }
}
