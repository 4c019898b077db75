//! Repair from other nodes: of damaged log entries, and of a dataset that differs.

mod datasets;
mod entries;

use datasets::Comparisons;
use entries::EntryRepair;

/// The repairs in progress.
#[derive(Default)]
pub(super) struct Repair {
    pub entries: EntryRepair,
    pub datasets: Comparisons,
}

impl Repair {
    pub fn deadline_us(&self) -> u64 {
        self.entries.deadline_us().min(self.datasets.deadline_us())
    }
}
