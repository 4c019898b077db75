//! What the backup thread asks the raft thread. `node/timeline/backups.rs` answers each request at once.

use super::RequestId;
use super::replicas::Base;
use crate::status::backups::{CopyJobStatus, Listing};
use redisraft_consensus::{Index, NodeId};
use redisraft_storage::log::Entry;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::mpsc::Sender;
use std::sync::{Arc, Mutex};

/// Without a node, or without `raft.backup-dir`, the sender is dropped.
#[derive(Debug)]
pub enum BackupRequest {
    /// Takes the report, which is also a sign of life.
    Look(Option<Report>, Sender<View>),
    /// The first of these entries, as far as they are committed and not damaged.
    Entries(RangeInclusive<Index>, Sender<Vec<Entry>>),
    /// The newest snapshot, if it holds this entry. Otherwise one is made.
    Snapshot(Index, Sender<Base>),
}

/// The files that a restore could not use. The backup thread verifies them in its next round.
#[derive(Default)]
pub struct SuspectFiles(Mutex<Vec<PathBuf>>);

impl SuspectFiles {
    pub fn add(&self, file: &Path) {
        self.0.lock().expect("no holder of this lock can panic").push(file.into());
    }

    pub fn take(&self) -> Vec<PathBuf> {
        std::mem::take(&mut self.0.lock().expect("no holder of this lock can panic"))
    }
}

/// Whose backups go where. When this changes, the backup thread begins anew.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Place {
    pub directory: String,
    pub cluster_id: String,
    /// Tells apart the clusters that have had this id.
    pub history: u32,
    pub node: NodeId,
}

/// The node, as far as backups depend on it.
#[derive(Clone, Debug, Default)]
pub struct View {
    pub place: Place,
    pub interval_secs: u64,
    pub retention_secs: u64,
    /// The free bytes that the log's file system must keep, to append and for the next snapshot.
    pub reserve_bytes: u64,
    /// The part of `reserve_bytes` that the log needs for appending.
    pub append_reserve_bytes: u64,
    /// The entry before the first one of the log.
    pub base: Index,
    pub commit: Index,
    /// The last entry that a backup begun now must hold, unless the node hears no leader.
    pub current: Option<Index>,
    /// The leader has announced a fork, so the node does not expect to hear it. If the node is cut off meanwhile,
    /// `current` grows old.
    pub is_leader_exempt: bool,
    /// Why the node can give no snapshot now.
    pub blocker: Option<&'static str>,
    /// The number of live members that take backups, and whose turn comes before this node's.
    pub rank: u32,
    /// One of them is taking a backup.
    pub is_peer_busy: bool,
    /// The latest `RAFT.BACKUP NOW` that waits.
    pub asked: Option<RequestId>,
}

/// The state of the backup thread.
#[derive(Clone, Debug, Default)]
pub struct Report {
    pub place: Place,
    pub listing: Option<Arc<Listing>>,
    pub last_time: u64,
    /// Empty if there is none.
    pub failure: String,
    pub is_busy: bool,
    pub copy: CopyJobStatus,
    /// The log should keep the entries after this one. With `None` it should keep all.
    pub saved: Option<Index>,
    /// The path of the backup for the requests up to this request id, or why there is none.
    pub outcome: Option<(RequestId, Result<String, String>)>,
}
