//! The log as the components of this folder see it: the core's indexes and lengths, and reads of entries.

use crate::{AsideJob, Fatal, World};
use redisraft_consensus::{Index, Raft};
use redisraft_model::bridge::Bridge;
use redisraft_model::records::timestamp::Timestamp;
use redisraft_storage::log::{Entry, LogError};
use std::ops::RangeInclusive;

/// A leader logs a timestamp after this many entries at the latest, which bounds the search for one.
pub(super) const MAX_TIMESTAMP_DISTANCE: u64 = 4096;

pub(super) struct LogView<'a, W> {
    pub raft: &'a Raft,
    world: &'a W,
}

impl<'a, W: World> LogView<'a, W> {
    pub fn new(raft: &'a Raft, world: &'a W) -> Self {
        LogView { raft, world }
    }

    pub fn now_us(&self) -> u64 {
        self.world.now_us()
    }

    pub fn first_index(&self) -> Index {
        self.raft.base().index + 1
    }

    /// See [`World::read_soon`].
    pub fn read_soon(&self, index: Index) -> Result<Option<Entry>, LogError> {
        self.world.read_soon(index)
    }

    pub fn bridge(&self) -> &Bridge {
        self.world.bridge()
    }

    /// See [`World::run_aside`].
    pub fn run_aside(&self, job: AsideJob) {
        self.world.run_aside(job);
    }

    /// The first committed entries of `wanted`, until they have `chunk_bytes`. Each counts as `entry_bytes` longer than its
    /// payload. They end before an entry that is damaged, or is still being read. `None` if the first one is being read.
    pub fn read_committed(
        &self,
        wanted: RangeInclusive<Index>,
        chunk_bytes: usize,
        entry_bytes: usize,
    ) -> Result<Option<Vec<Entry>>, Fatal> {
        let committed = self.first_index()..=self.raft.commit();
        let (mut entries, mut bytes) = (Vec::new(), 0);
        for index in wanted.take_while(|index| committed.contains(index)) {
            let entry = match self.read_soon(index) {
                Ok(Some(entry)) => entry,
                Ok(None) if entries.is_empty() => return Ok(None),
                Ok(None) | Err(LogError::Damaged(_)) => break,
                Err(error) => return Err(error.into()),
            };
            bytes += entry.payload.len() + entry_bytes;
            entries.push(entry);
            if bytes >= chunk_bytes {
                break;
            }
        }
        Ok(Some(entries))
    }

    /// The last timestamp at or shortly before entry `through`, with its index.
    pub fn timestamp_up_to(&self, through: Index) -> Result<Option<(Index, Timestamp)>, Fatal> {
        let first = self.first_index().max(through.saturating_sub(2 * MAX_TIMESTAMP_DISTANCE));
        let has_length = |index: &Index| self.raft.bytes_at(*index) == Timestamp::BYTES as u64;
        for index in (first..=through).rev().filter(has_length) {
            match self.world.read(index).map(|entry| Timestamp::decode(&entry.payload)) {
                Ok(Some(timestamp)) => return Ok(Some((index, timestamp))),
                Ok(None) | Err(LogError::Damaged(_)) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(None)
    }
}
