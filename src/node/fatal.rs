//! The errors that end the process.

use super::frames::WireError;
use super::server::capture::CaptureError;
use crate::log::{Hole, LogError};
use crate::snapshot::SnapshotError;
use std::path::PathBuf;

/// What cannot be gone on from: the process must stop, and start again from what is on disk.
#[derive(Debug, thiserror::Error)]
pub enum Fatal {
    #[error("{0}")]
    Log(#[from] LogError),
    #[error("replication stream of the local server: {0}")]
    Capture(#[from] CaptureError),
    #[error("the local server refuses to become a master: {0}")]
    Promotion(String),
    #[error("{0}")]
    Start(String),
    #[error("{0}")]
    Snapshot(#[from] SnapshotError),
    #[error(
        "snapshot-{index}-{term}.rdb is damaged: expected crc {expected:08x}, found {found:08x}; restore the file, or \
         remove this node from its cluster, move its log directory away, and let it join anew"
    )]
    SnapshotDamaged { index: u64, term: u64, expected: u32, found: u32 },
    #[error("the log holds an entry that cannot be read: {0}")]
    Entry(#[from] WireError),
    #[error(
        "{hole}; {reason}. Nothing was changed; run `raftlog-tool verify {dir}`, then put the file back, or, if that \
         cannot be done, give up this entry and all after it: `raftlog-tool repair --truncate-at {index} \
         --accept-data-loss --apply {dir}`",
        dir = .directory.display(),
        index = .hole.index
    )]
    Unhealable { hole: Box<Hole>, reason: &'static str, directory: PathBuf },
    #[error(
        "the end of the log {} was cut off, and by what is left of it no other voter is there: the part that was cut may \
         have named some, who go on without this node, so it cannot lead alone. Put back what the cut has kept aside, or \
         let this node join anew with an empty directory; if there are no others, `raftlog-tool recover --single` makes a new \
         cluster of this log",
        .directory.display()
    )]
    CutAlone { directory: PathBuf },
}
