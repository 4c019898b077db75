//! Log compaction: when the log is long enough for a snapshot, and how much of it is purged afterwards.

use super::exchange::is_recent;
use crate::consensus::{Index, Input, PeerProgress};
use crate::node::{Fatal, Node, World};

/// How often it is looked whether what keeps the log from being purged is still there.
const PURGE_PAUSE_US: u64 = 1_000_000;
/// Of `raft.log-max-file-size`, this part is kept in the log behind a snapshot for followers that are close; but not
/// more than the snapshot itself has bytes: then it is as cheap to send.
const KEPT_PART: u64 = 8;
/// For the sake of a slow peer the log may hold this many times `raft.log-max-file-size`, and as much as a snapshot.
const KEPT_FOR_PEERS: u64 = 2;
/// Nor more than so many entries: each takes 30 bytes of memory.
const MOST_ENTRIES: u64 = 16_000_000;

impl Node {
    /// Whether the log has grown by enough since the newest snapshot for another one. The store keeps the newest one and the
    /// one before: a peer that reads that would have to begin anew, with no better prospects. And a dataset that takes long
    /// to be dumped is not dumped all the time.
    pub(super) fn is_log_long(&self, bytes_since: u64, now_us: u64) -> bool {
        let newest = self.snapshots.newest.as_ref().map(|about| about.id);
        let may_wait = now_us < self.snapshots.rests_until_us
            || self.snapshots.transfers.being_sent(now_us).any(|id| Some(id) != newest);
        let most_bytes = match may_wait {
            true => self.most_bytes_for_peers(),
            false => self.settings.log_max_file_bytes,
        };
        let entries = self.raft.last().index - self.snapshots.newest_index().max(self.raft.base().index);
        bytes_since > most_bytes || entries > MOST_ENTRIES
    }

    /// The log loses what the newest snapshot holds, but for a part that spares close followers a snapshot (N8).
    pub(crate) fn compact_log<W: World>(&mut self, world: &mut W) -> Result<(), Fatal> {
        let Some(id) = self.snapshots.newest.as_ref().map(|about| about.id) else { return Ok(()) };
        let kept_bytes = (self.settings.log_max_file_bytes / KEPT_PART).min(id.bytes);
        let settled = self.committed.min(self.raft.durable());
        // A hole goes in any case: nobody may be able to fill it any more.
        let wanted = self
            .raft
            .leaving(id.index, kept_bytes)
            .max(self.repair.entries.last_hole_up_to(id.index).unwrap_or(0));
        let now_us = world.now_us();
        // Nor does keeping what nobody gives help a peer that needs it: it is brought the snapshot.
        let lost = self.repair.entries.last_refused_up_to(id.index).unwrap_or(0);
        let needed = self.needed_by_peers(now_us).max(lost).min(self.server.role.purge_limit()).min(settled);
        let through = wanted.min(needed);
        self.snapshots.purge_again_us =
            (through < wanted && wanted > self.raft.base().index).then_some(now_us + PURGE_PAUSE_US);
        assert!(through <= id.index, "N8: entry {through} is in no snapshot");
        self.purge(world, through)
    }

    /// The log loses its entries up to `through`, or fewer. They are committed and durable, and a durable snapshot holds them.
    pub(crate) fn purge<W: World>(&mut self, world: &mut W, through: Index) -> Result<(), Fatal> {
        if through <= self.raft.base().index {
            return Ok(());
        }
        let base = world.purge(through);
        if base <= self.raft.base().index {
            return Ok(()); // whole segments go, or nothing
        }
        self.membership.history.purged(base);
        self.repair.entries.look_again();
        self.step(world, Input::Compacted { through: base }, &[])
    }

    /// Up to here the log may be purged for the sake of peers. What follows the snapshot that a peer is being sent is what
    /// it needs next; and who follows, however slowly, is not to be sent a snapshot, unless the log would grow too long
    /// for its sake. Without this a slow follower could go in circles: each snapshot old before it is there.
    pub(crate) fn needed_by_peers(&self, now_us: u64) -> Index {
        let follows =
            |peer: &PeerProgress| is_recent(peer.heard_us, now_us) && peer.reachable && !peer.needs_snapshot;
        let following = self.raft.progress().filter(|(_, peer)| follows(peer));
        let (most_bytes, last) = (self.most_bytes_for_peers(), self.raft.last().index);
        let matched = following.map(|(_, peer)| peer.matched);
        let within_reach = matched.filter(|matched| self.raft.bytes_after(*matched) <= most_bytes);
        let needed = self.snapshots.transfers.being_sent(now_us).map(|id| id.index).chain(within_reach);
        // A new leader does not know yet what the others have: that they need what there is at most.
        let first = self.raft.base().index;
        needed
            .filter(|index| last.saturating_sub(first.max(*index)) <= MOST_ENTRIES)
            .min()
            .unwrap_or(Index::MAX)
    }

    /// So many bytes of log are kept for a peer at most. Whoever is sent a snapshot faster than others write has less than
    /// that to catch up with when it is there: less than the snapshot has, and what lay behind it before. Who is slower
    /// would never catch up.
    fn most_bytes_for_peers(&self) -> u64 {
        let snapshot_bytes = self.snapshots.newest.as_ref().map_or(0, |about| about.id.bytes);
        self.settings.log_max_file_bytes.saturating_mul(KEPT_FOR_PEERS).saturating_add(snapshot_bytes)
    }
}
