//! Log compaction: when the log is long enough for a snapshot, and how much of it is purged afterwards.
//!
//! The limits here follow from `raft.log-max-file-size`. `growth.rs` raises them for a large dataset.

use super::exchange::is_recent;
use super::growth;
use crate::{Fatal, Node, World};
use redisraft_consensus::{Index, Input, NodeId, PeerProgress};

/// How often a purge that was held back is retried.
const PURGE_PAUSE_US: u64 = 1_000_000;
/// One part in this many of `raft.log-max-file-size` is kept before a snapshot, for followers that lag slightly. The
/// kept part never exceeds the size of the snapshot, which would then be as cheap to send.
const KEPT_PART: u64 = 8;
/// For a slow peer the log may grow to this many times `raft.log-max-file-size`, plus the size of a snapshot.
const KEPT_FOR_PEERS: u64 = 2;
/// The limit on entries in a log that may not grow.
const MOST_ENTRIES: u64 = 16_000_000;
/// The most entries that a witness keeps although its snapshot covers them.
const KEPT_BY_WITNESS: u64 = super::fetching::MOST_ENTRIES / KEPT_PART;

impl Node {
    /// Lets `growth.rs` decide anew, if it is time to.
    pub(super) fn review_growth<W: World>(&mut self, world: &mut W) {
        let now_us = world.now_us();
        if !self.snapshots.growth.is_review_due(now_us) {
            return;
        }
        let is_default = self.settings.log_max_file_bytes == world.default_log_bytes();
        let view = growth::View {
            may_grow: is_default && self.settings.persist,
            limit_bytes: self.settings.log_max_file_bytes,
            segment_bytes: self.settings.log_segment_bytes,
            snapshot_bytes: self.snapshots.newest_bytes(),
            free_bytes: world.bridge().disk_free_bytes(),
            is_replacing: self.snapshots.is_making() || self.snapshots.transfers.is_installing(),
            now_us,
        };
        self.snapshots.growth.review(&view);
        world.set_spare_bytes(self.snapshots.growth.allowance().spare_bytes);
    }

    fn other_members(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.members().0.keys().copied().filter(|id| *id != self.id)
    }

    /// Whether the log has grown enough for another snapshot. The limit is higher in two cases. A peer that is
    /// reading the previous snapshot would have to start over, because the store keeps only two. And a dataset that
    /// takes long to dump needs a rest between dumps.
    pub(super) fn is_log_long(&self, bytes_since: u64, now_us: u64) -> bool {
        let newest = self.snapshots.newest.as_ref().map(|about| about.id);
        let may_wait = now_us < self.snapshots.rests_until_us
            || self.snapshots.transfers.being_sent(now_us).any(|id| Some(id) != newest);
        let most_bytes = match may_wait {
            true => self.limit_for_peers(),
            false => self.settings.log_max_file_bytes,
        };
        let entries = self.raft.last().index - self.snapshots.newest_index().max(self.raft.base().index);
        match self.snapshots.growth.has_outgrown() {
            Some(has_outgrown) => has_outgrown && bytes_since > most_bytes,
            None => bytes_since > most_bytes || entries > MOST_ENTRIES,
        }
    }

    /// Purges the entries that the newest snapshot covers (N8), except those that followers still need.
    pub(crate) fn compact_log<W: World>(&mut self, world: &mut W) -> Result<(), Fatal> {
        let newest = self.snapshots.newest.as_ref().filter(|_| self.snapshots.is_loadable);
        let Some(id) = newest.map(|about| about.id) else { return Ok(()) };
        self.review_growth(world);
        let kept_bytes =
            (self.settings.log_max_file_bytes / KEPT_PART).min(id.bytes).max(self.settings.log_keep_bytes);
        let settled = self.committed.min(self.raft.durable());
        let kept_entries = if self.settings.witness { KEPT_BY_WITNESS } else { self.most_entries() };
        let tail = self.raft.leaving(id.index, kept_bytes).max(id.index.saturating_sub(kept_entries));
        // The offsets of external replicas, and the times of backups, continue from the last timestamp.
        let timestamp = if self.needs_timestamps() { self.timestamp_up_to(world, settled)? } else { None };
        let tail = timestamp.map_or(tail, |(index, _)| tail.min(index - 1));
        // Always purge past a corrupt entry, because no peer may be able to supply it.
        let wanted = tail.max(self.repair.entries.last_corrupt_up_to(id.index).unwrap_or(0));
        let now_us = world.now_us();
        // A peer cannot be sent an entry that is lost for good. It needs the snapshot anyway.
        let lost = self.repair.entries.last_refused_up_to(id.index).unwrap_or(0);
        let needed = self.needed_by_peers(now_us).min(self.needed_by_absent());
        let needed = needed.max(lost).min(self.server.purge_limit()).min(settled);
        let through = wanted.min(needed);
        self.snapshots.purge_again_us =
            (through < wanted && wanted > self.raft.base().index).then_some(now_us + PURGE_PAUSE_US);
        assert!(through <= id.index, "N8: entry {through} is in no snapshot");
        self.purge(world, through)
    }

    /// Purges the entries up to `through` for an erasure, once nobody who is connected needs them. A snapshot covers
    /// them.
    pub(super) fn purge_erased<W: World>(&mut self, world: &mut W, through: Index) -> Result<(), Fatal> {
        assert!(through <= self.snapshots.newest_index(), "N8: entry {through} is in no snapshot");
        if !self.snapshots.is_loadable {
            return Ok(());
        }
        if through <= self.raft.base().index {
            world.purge(through); // segments without entries may be left
            return Ok(());
        }
        let settled = self.committed.min(self.raft.durable());
        // Where timestamps are needed, even an idle leader logs a later one soon.
        let timestamp = if self.needs_timestamps() { self.timestamp_up_to(world, settled)? } else { None };
        self.readers.make_way(through, world.now_us());
        let needed = self.needed_by_peers(world.now_us()).min(self.server.purge_limit()).min(settled);
        match through <= needed && timestamp.is_none_or(|(index, _)| through < index) {
            true => self.purge(world, through),
            false => Ok(()),
        }
    }

    /// Purges entries up to at most `through`. They must be committed, durable, and covered by a durable snapshot.
    pub(crate) fn purge<W: World>(&mut self, world: &mut W, through: Index) -> Result<(), Fatal> {
        if through <= self.raft.base().index {
            return Ok(());
        }
        let base = world.purge(through);
        if base <= self.raft.base().index {
            return Ok(()); // only whole segments are purged
        }
        self.membership.history.purged(base);
        self.repair.entries.look_again();
        self.step(world, Input::Compacted { through: base }, &[])
    }

    /// The last entry that may be purged without harm to peers. A peer that is receiving a snapshot needs the entries
    /// after it. A slow follower keeps its entries too, unless the log would grow too long. Otherwise it could loop
    /// forever, with each snapshot outdated on arrival.
    pub(crate) fn needed_by_peers(&self, now_us: u64) -> Index {
        let follows =
            |peer: &PeerProgress| is_recent(peer.heard_us, now_us) && peer.reachable && !peer.needs_snapshot;
        let following = self.raft.progress().filter(|(_, peer)| follows(peer));
        let (most_bytes, last) = (self.most_bytes_for_peers(), self.raft.last().index);
        let saved = self.backups.saved(self.raft.base().index);
        let replicas = self
            .snapshots
            .sent_to_replicas
            .iter()
            .chain(&saved)
            .chain(self.readers.passed(now_us))
            .chain(self.taps.passed())
            .filter(|sent| **sent >= self.raft.base().index);
        let matched = following.map(|(_, peer)| peer.matched).chain(replicas.copied());
        let within_reach = matched.filter(|matched| self.raft.bytes_after(*matched) <= most_bytes);
        let needed = self.snapshots.transfers.being_sent(now_us).map(|id| id.index).chain(within_reach);
        // A new leader does not know its peers' logs yet, but they cannot need more than its own log holds.
        let first = self.raft.base().index;
        needed
            .filter(|index| last.saturating_sub(first.max(*index)) <= self.most_entries())
            .min()
            .unwrap_or(Index::MAX)
    }

    /// The last entry that may be purged without harm to a member that is down, as long as the entries that it lacks are
    /// cheaper to send than the snapshot. Followers keep them too, because one of them may lead when it returns.
    fn needed_by_absent(&self) -> Index {
        let held = self.other_members().map(|id| self.peers.records().held_by(id, &self.raft));
        // A member that has reported nothing to this process may lack any entry.
        let least = held.filter(|held| *held == 0 || *held >= self.raft.base().index).min();
        let reach = self.raft.leaving(Index::MAX, self.snapshots.growth.allowance().absent_bytes);
        least.map_or(Index::MAX, |least| least.max(reach))
    }

    fn most_entries(&self) -> u64 {
        self.snapshots.growth.allowance().due_bytes.map_or(MOST_ENTRIES, |_| u64::MAX)
    }

    /// The most bytes of log that are kept for a peer. This suffices for any peer that receives a snapshot faster
    /// than clients write: it then lacks at most the snapshot's size plus the earlier backlog. A slower peer would
    /// never catch up.
    fn most_bytes_for_peers(&self) -> u64 {
        self.limit_for_peers().saturating_add(self.snapshots.growth.allowance().due_bytes.unwrap_or(0))
    }

    /// The same for a log that may not grow.
    fn limit_for_peers(&self) -> u64 {
        let snapshot_bytes = self.snapshots.newest_bytes();
        self.settings.log_max_file_bytes.saturating_mul(KEPT_FOR_PEERS).saturating_add(snapshot_bytes)
    }
}
