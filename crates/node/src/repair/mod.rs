//! Repairs damaged log entries, and a dataset that differs or may differ, with data from other nodes.
//!
//! A *corrupt entry* was durable and can no longer be read. Such entries are found at the start, by reads, and by the
//! log's scrubber. `entries.rs` fetches sixteen entries or 2 MiB at a time, and the log writes each copy in place. The
//! feed and replication to peers stop at a corrupt entry until it is repaired. A node refuses to start if one cannot be
//! repaired. That is so if the node is the only voter, or if a membership entry and its copy are both lost.

mod datasets;
mod entries;
pub(crate) mod replaced;
mod slices;
mod verdict;
pub mod versions;

use datasets::Comparisons;
use entries::EntryRepair;
use redisraft_consensus::Index;
use versions::Versions;

/// The repairs in progress.
pub(super) struct Repair {
    pub entries: EntryRepair,
    pub datasets: Comparisons,
    pub versions: Versions,
}

impl Repair {
    /// For a log that ends at entry `last`.
    pub fn new(seed: u64, last: Index) -> Repair {
        Repair {
            entries: EntryRepair::default(),
            datasets: Comparisons::new(seed),
            versions: Versions::new(last),
        }
    }

    pub fn deadline_us(&self) -> u64 {
        self.entries.deadline_us().min(self.datasets.deadline_us()).min(self.versions.deadline_us())
    }
}
