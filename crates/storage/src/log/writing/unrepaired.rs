//! The corrupt entries of an open log, shared by the raft thread, the sync thread and the scrubber.
//!
//! A peer's copy of the entry is taken only if index, term, kind, length and payload give the crc of the lost record.
//! The entry can then be read at once, and stops counting as corrupt when it is durable in its place.
//!
//! A truncation or a purge also removes a corrupt entry. A start whose newest snapshot holds the entry purges through
//! it. So does a running node that has made a snapshot, or has received one because no node had the entry any more.
//! Records before the base may stay damaged, and are skipped.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::log::entry::Entry;
use crate::log::error::LogError;
use crate::log::lock;
use crate::log::reading::identify::Rewrite;
use crate::log::reading::lost::Lost;

/// A range to rewrite, and the entry that this repairs.
pub struct Mend {
    pub rewrite: Rewrite,
    /// `None` if the rewrite repairs no corrupt entry.
    pub index: Option<u64>,
}

/// A damaged entry of the log.
pub struct UnrepairedEntry {
    pub lost: Lost,
    /// The replacement, kept until it is durable.
    pub filled: Option<Entry>,
    /// The time of the last attempt to read the entry.
    read_at: Duration,
}

/// The pause between attempts to read a corrupt entry. A bad block may become readable, but each failed attempt can
/// block the raft thread for seconds.
const READ_PAUSE: Duration = Duration::from_secs(10);

/// The damaged entries that are not yet rewritten.
#[derive(Default)]
pub struct Unrepaired {
    pub open: Mutex<BTreeMap<u64, UnrepairedEntry>>,
    /// Findings of the scrubber that the raft thread has not yet examined.
    pub found: Mutex<Vec<Lost>>,
    /// Everything before this place was durable: segment and offset.
    durable_place: Mutex<(u32, u64)>,
    pub repaired: AtomicU64,
    pub damaged: AtomicU64,
}

impl Unrepaired {
    /// Starts with the corrupt entries that recovery found at `now`, in a log that is durable up to `durable_place`.
    pub fn new(lost: Vec<Lost>, durable_place: (u32, u64), now: Duration) -> Unrepaired {
        let corrupt_entries =
            Unrepaired { durable_place: Mutex::new(durable_place), ..Unrepaired::default() };
        lost.into_iter().filter(|lost| !lost.superseded).for_each(|lost| corrupt_entries.register(lost, now));
        corrupt_entries
    }

    pub fn register(&self, lost: Lost, read_at: Duration) {
        let mut open = lock(&self.open);
        let known = open.get(&lost.hole.index).is_some_and(|known| known.lost.place() == lost.place());
        if !known {
            self.damaged.fetch_add(1, Ordering::Relaxed);
            open.insert(lost.hole.index, UnrepairedEntry { lost, filled: None, read_at });
        }
    }

    /// Answers a read of a damaged entry without the disk. Returns `None` if the entry is not damaged, or another
    /// attempt is due.
    pub fn known(&self, index: u64, now: Duration) -> Option<Result<Entry, LogError>> {
        let mut all = lock(&self.open);
        let open = all.get_mut(&index)?;
        if let Some(entry) = &open.filled {
            return Some(Ok(entry.clone()));
        }
        if now.saturating_sub(open.read_at) < READ_PAUSE {
            return Some(Err(LogError::Damaged(Box::new(open.lost.hole.clone()))));
        }
        open.read_at = now;
        None
    }

    /// Passes a lost entry to the raft thread, which knows whether it is still in the log.
    pub fn report(&self, lost: Lost) {
        let mut found = lock(&self.found);
        if found.iter().all(|known| known.place() != lost.place()) {
            found.push(lost);
        }
    }

    pub fn durable_place(&self) -> (u32, u64) {
        *lock(&self.durable_place)
    }

    pub fn set_durable_place(&self, place: (u32, u64)) {
        *lock(&self.durable_place) = place;
    }

    /// Entries that left the log need not be filled.
    pub fn keep(&self, first_index: u64, last_index: u64) {
        lock(&self.open).retain(|index, _| (first_index..=last_index).contains(index));
    }

    pub fn count(&self) -> usize {
        lock(&self.open).len()
    }

    pub fn last_up_to(&self, index: u64) -> Option<u64> {
        lock(&self.open).range(..=index).next_back().map(|(index, _)| *index)
    }

    /// Records that `mend` is durable. Returns `true` if that repaired a corrupt entry.
    pub fn mended(&self, mend: &Mend) -> bool {
        let Some(index) = mend.index else { return false };
        let mut open = lock(&self.open);
        let place = (mend.rewrite.sequence, mend.rewrite.offset);
        let ended = open.get(&index).is_some_and(|open| open.lost.place() == place && open.filled.is_some());
        if ended {
            open.remove(&index);
            self.repaired.fetch_add(1, Ordering::Relaxed);
        }
        ended
    }
}
