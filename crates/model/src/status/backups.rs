//! A node's backups, as plain data.

use super::Status;
use crate::records::restore_point::{PointName, RestorePoint};
use redisraft_consensus::Index;
use std::path::PathBuf;
use std::sync::Arc;

/// How many of its restore points a node reports to its peers.
pub const REPORTED_POINTS: usize = 8;

/// What a node reports to its peers about its backups.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BackupMetadata {
    /// `raft.backup-interval`, or 0 if the node takes no backups.
    pub interval_secs: u64,
    /// When the newest verified backup in its directory was taken, in seconds since 1970; 0 if there is none.
    pub last_time: u64,
    /// Why backups fail; empty if they do not.
    pub failure: String,
    /// It is taking one, so its peers wait with theirs.
    pub is_busy: bool,
    pub copy: CopyJobStatus,
    /// The newest restore points in the node's backup directory, oldest first.
    pub points: Vec<PointName>,
}

impl BackupMetadata {
    pub fn newest_point(&self) -> Option<PointName> {
        self.points.last().copied()
    }
}

/// The state of the job that copies a node's backups elsewhere, if one reports to the node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CopyJobStatus {
    /// The copy has all files from before this time, in seconds since 1970; 0 if none is known.
    pub time: u64,
    /// Why the copy fails or is late; empty otherwise.
    pub failure: String,
}

/// One backup of a [`Listing`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed {
    pub path: PathBuf,
    pub index: Index,
    pub time: i64,
    pub bytes: u64,
}

/// What the backup directory held when it was last read. Times are seconds since 1970.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Listing {
    /// Oldest first.
    pub backups: Vec<Listed>,
    /// The first and the last of each run of covered times, and of covered entries.
    pub times: Vec<(i64, i64)>,
    pub entries: Vec<(Index, Index)>,
    /// One line for each file that is damaged.
    pub unusable: Vec<String>,
    /// One line for each run of entries that is missing.
    pub gaps: Vec<String>,
    /// The restore points that can be restored, oldest first.
    pub points: Vec<RestorePoint>,
    /// The last second that the newest entries cover; 0 if they cover none.
    pub covered_time: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BackupStatus {
    /// This node's clock, in seconds since 1970.
    pub now: u64,
    pub metadata: BackupMetadata,
    /// `None` until the directory has been read.
    pub listing: Option<Arc<Listing>>,
}

/// Why this node has no backups, and which members do.
pub fn none_here(status: &Status) -> String {
    let others = status
        .members
        .iter()
        .filter(|member| member.id != status.node_id && member.backup.interval_secs != 0);
    match others.map(|member| member.addr.as_str()).collect::<Vec<_>>().join(" or ") {
        _ if status.members.is_empty() => "this node is not a member of a cluster".into(),
        others if others.is_empty() && status.node_role.is_witness => {
            "this node is a witness: set raft.backup-dir on another node".into()
        }
        others if others.is_empty() => "this node has no raft.backup-dir: set it to a directory".into(),
        others => format!("this node has no raft.backup-dir: ask {others}"),
    }
}
