//! Keeps the dataset that loses a comparison, as a dump in the server's directory. The verdict may be wrong, and then
//! only this file has the right values.
//!
//! A node has at most one such file. The next one takes its place, and an erasure removes it.

use crate::snapshots::dump_name;
use redisraft_consensus::NodeId;
use std::path::Path;

/// The name of that file.
pub(crate) fn replaced_name(cluster_id: &str, id: NodeId) -> String {
    format!("replaced-{}", dump_name(cluster_id, id))
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Replaced {
    #[default]
    Idle,
    /// The server is told to dump at its turn to fork. If it cannot by this time, the dataset is not kept.
    Due {
        until_us: u64,
    },
    Dumping {
        attempt: u64,
    },
    /// The dump may hold what has been erased since it began.
    Erased {
        attempt: u64,
    },
}

/// How long a dump may be due.
const DUE_US: u64 = 30_000_000;

impl Replaced {
    /// `dump_bytes` is the expected size of the dump. The disk must have room for it and for the next snapshot.
    pub fn want(&mut self, free_bytes: Option<u64>, dump_bytes: u64, now_us: u64) {
        if free_bytes.is_some_and(|free| free < 3 * dump_bytes) {
            log::error!("the dataset that is replaced cannot be kept: the disk has too little room");
        } else if *self == Replaced::Idle {
            *self = Replaced::Due { until_us: now_us + DUE_US };
        }
    }

    /// Whether the server is to dump now, if it can.
    pub fn is_due(&mut self, now_us: u64) -> bool {
        if matches!(*self, Replaced::Due { until_us } if now_us >= until_us) {
            self.fail("the server did not get its turn to fork in time");
        }
        matches!(self, Replaced::Due { .. })
    }

    pub fn has_child(&self) -> bool {
        matches!(self, Replaced::Dumping { .. } | Replaced::Erased { .. })
    }

    pub fn awaits(&self, attempt: u64) -> bool {
        [Replaced::Dumping { attempt }, Replaced::Erased { attempt }].contains(self)
    }

    /// Returns whether the file is to stay.
    pub fn saved(&mut self, file: &Path) -> bool {
        let stays = matches!(std::mem::take(self), Replaced::Dumping { .. });
        if stays {
            log::warn!(
                "the dataset that is replaced is kept in {}: see docs/compare-datasets.md, and remove the file afterwards",
                file.display()
            );
        }
        stays
    }

    pub fn fail(&mut self, reason: &str) {
        if std::mem::take(self) != Replaced::Idle {
            log::error!("the dataset that is replaced cannot be kept: {reason}");
        }
    }

    pub fn erase(&mut self) {
        *self = match *self {
            Replaced::Dumping { attempt } | Replaced::Erased { attempt } => Replaced::Erased { attempt },
            Replaced::Idle | Replaced::Due { .. } => Replaced::Idle,
        };
    }
}
