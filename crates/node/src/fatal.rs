//! The errors that end the process.

use crate::frames::WireError;
use crate::replication::capture::CaptureError;
use redisraft_storage::log::{CorruptEntry, LogError, shell_word};
use redisraft_storage::snapshot::SnapshotError;
use std::path::PathBuf;

/// An error after which the process must stop, and restart from its files.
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
        "{corrupt_entry}; {reason}. Nothing was changed; run `raftlog-tool verify {dir}`, then put the file back, or, if that \
         cannot be done, give up this entry and all after it: `raftlog-tool repair --truncate-at {index} \
         --accept-data-loss --apply {dir}`",
        dir = shell_word(.directory),
        index = .corrupt_entry.index
    )]
    Unhealable { corrupt_entry: Box<CorruptEntry>, reason: &'static str, directory: PathBuf },
    #[error(
        "the end of the log {} was cut off, and the rest names no other voter. The lost part may have added \
         voters that continue without this node, so it cannot lead alone. Restore the files that the cut \
         set aside, or let this node join anew with an empty directory; if there are no other nodes, \
         `raftlog-tool recover --single` makes a new cluster of this log",
        .directory.display()
    )]
    CutAlone { directory: PathBuf },
    #[error(
        "raft.witness is yes here and on all other voters, so no node would have a dataset. The data on the disk is \
         unchanged: start this node or another one with raft.witness no"
    )]
    OnlyWitnesses,
}
