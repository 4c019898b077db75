//! The holes of an open log, shared by the raft thread, the sync thread and the scrubber.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::Mutex;
use std::time::Duration;

use crate::log::entry::Entry;
use crate::log::error::LogError;
use crate::log::lock;
use crate::log::reading::identify::Rewrite;
use crate::log::reading::lost::Lost;

/// A place that is to be written again, and the entry that is whole by that.
pub struct Mend {
    pub rewrite: Rewrite,
    /// `None`: something that is no entry.
    pub index: Option<u64>,
}

/// A damaged entry of the log.
pub struct OpenHole {
    pub lost: Lost,
    /// The right one, until it is durable in its place.
    pub filled: Option<Entry>,
    /// When it was last tried to read it.
    read_at: Duration,
}

/// What could not be read may be readable some other time. But a drive may take seconds to find that it is not, and raft
/// stands still meanwhile.
const READ_PAUSE: Duration = Duration::from_secs(10);

/// What is damaged and not written again yet; shared by raft thread, sync thread and scrubber.
#[derive(Default)]
pub struct Holes {
    pub open: Mutex<BTreeMap<u64, OpenHole>>,
    /// What the scrubber met and nobody has looked at yet.
    pub found: Mutex<Vec<Lost>>,
    /// Everything before this place was durable: segment and offset.
    durable_place: Mutex<(u32, u64)>,
    pub repaired: AtomicU64,
    pub damaged: AtomicU64,
}

impl Holes {
    /// Those that a start has found just `now`, in a log that is durable up to a place.
    pub fn new(lost: Vec<Lost>, durable_place: (u32, u64), now: Duration) -> Holes {
        let holes = Holes { durable_place: Mutex::new(durable_place), ..Holes::default() };
        lost.into_iter().filter(|lost| !lost.superseded).for_each(|lost| holes.register(lost, now));
        holes
    }

    pub fn register(&self, lost: Lost, read_at: Duration) {
        let mut open = lock(&self.open);
        let known = open.get(&lost.hole.index).is_some_and(|known| known.lost.place() == lost.place());
        if !known {
            self.damaged.fetch_add(1, Ordering::Relaxed);
            open.insert(lost.hole.index, OpenHole { lost, filled: None, read_at });
        }
    }

    /// What is known of a damaged entry without reading it. `None`: it is not damaged, or to be read once more.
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

    /// To be looked at by the raft thread, which knows whether the entry is still in the log.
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

    /// Written and durable. True: that ended a hole.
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
