//! Gives entries a time and a byte offset on which all nodes agree.
//!
//! A leader puts a [`Timestamp`] before the first write of each second. `raftlog-tool` finds the entry of a given time
//! by them, and any node can continue the stream of an external replica at the offset that another node has reached.
//!
//! A stock replica knows its place only as a replication id and a byte offset, so the stream is a function of the log
//! alone. A replica counts pings too, so those of an idle cluster are timestamps as well. A leader that finds no
//! timestamp starts a new stream. So does the first leader after a recovery (`origin.rs`).

pub(super) mod backups;
pub(super) mod changes;
pub mod replicas;

use crate::model::origin;
use crate::model::timestamp::Timestamp;

use super::{Fatal, Node, World};
use crate::consensus::Index;
use crate::log::LogError;

/// A leader logs a timestamp after this many entries at the latest, which bounds the search for one.
const MAX_DISTANCE: u64 = 4096;
/// The period of timestamps on an idle cluster that needs them. They keep replicas from timing out, like the pings of a
/// stock master, and show that backups lack no write.
const IDLE_PERIOD_MS: u64 = 10_000;

impl Node {
    /// Whether the log must have a recent timestamp even if nothing is written.
    pub(super) fn needs_timestamps(&self) -> bool {
        self.settings.replication_port != 0 || self.has_backups()
    }

    /// The timestamp that this leader must append next, if one is due. `writes` is true if effects follow it.
    pub(super) fn due_timestamp<W: World>(
        &mut self,
        world: &W,
        writes: bool,
    ) -> Result<Option<Timestamp>, Fatal> {
        let last = self.raft.last().index;
        let is_idle = self.raft.commit() == last && !self.leadership.handover.holds_clients();
        if !(writes || is_idle && self.needs_timestamps()) {
            return Ok(None);
        }
        let (Some(time_ms), Some(_)) = (world.wall_clock_ms(), self.server.epoch()) else {
            return Ok(None);
        };
        let is_recent = |(index, previous): (Index, Timestamp)| match writes {
            true => previous.time_ms / 1000 == time_ms / 1000 && last - index < MAX_DISTANCE,
            false => previous.time_ms.abs_diff(time_ms) < IDLE_PERIOD_MS,
        };
        let previous = match self.server.timestamp() {
            Some(own) if is_recent(own) => return Ok(None),
            Some(own) => Some(own).filter(|(index, _)| *index >= self.raft.base().index),
            None => self
                .timestamp_up_to(world, last)?
                .filter(|(_, found)| origin::is_own(&self.secret, found.origin)),
        };
        // A new origin costs each external replica a full resync at its next connection.
        let (origin, offset) = previous.map_or((origin::at(&self.secret, last), 0), |(index, previous)| {
            (previous.origin, previous.offset + self.raft.bytes_after(index))
        });
        let timestamp = Timestamp { time_ms, origin, offset: offset + Timestamp::BYTES as u64 };
        self.server.set_timestamp(last + 1, timestamp);
        Ok(Some(timestamp))
    }

    /// The last timestamp at or shortly before entry `through`, with its index.
    pub(super) fn timestamp_up_to<W: World>(
        &self,
        world: &W,
        through: Index,
    ) -> Result<Option<(Index, Timestamp)>, Fatal> {
        let first = self.first_index().max(through.saturating_sub(2 * MAX_DISTANCE));
        let has_length = |index: &Index| self.raft.bytes_at(*index) == Timestamp::BYTES as u64;
        for index in (first..=through).rev().filter(has_length) {
            match world.read(index).map(|entry| Timestamp::decode(&entry.payload)) {
                Ok(Some(timestamp)) => return Ok(Some((index, timestamp))),
                Ok(None) | Err(LogError::Damaged(_)) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(None)
    }
}
