//! The errors of a recovery. Each message names the file, the finding and what to do.

use super::members_file::MembersFileError;
use redisraft_consensus::NodeId;
use redisraft_model::cluster::members::MembersError;
use redisraft_storage::log::meta::META_NAME;
use redisraft_storage::log::{LogError, shell_word};
use redisraft_storage::snapshot::SnapshotError;
use std::io;
use std::path::{Path, PathBuf};

#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    #[error(transparent)]
    Log(#[from] LogError),
    #[error("{source}. Nothing is recovered while a needed part of the log is damaged: `raftlog-tool repair {}` says what can be mended", shell_word(.directory))]
    Damaged { directory: PathBuf, source: Box<LogError> },
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    #[error(
        "{}: the log begins behind entry {base}, and there is no intact snapshot of it or of a later one: put the \
         snapshot-*.rdb and its .about back, or recover another node",
        .directory.display()
    )]
    SnapshotMissing { directory: PathBuf, base: u64 },
    #[error("{}: entry {index}: {source}; recover another node", .file.display())]
    Members { file: PathBuf, index: u64, source: MembersError },
    #[error(
        "{}: the newest membership in this log ({members}) does not name this node, {id}: it was removed, or never \
         learnt that it was a member. Recover another node; or, if there is none, give this node's addresses with --members",
        .directory.display()
    )]
    NotAMember { directory: PathBuf, id: NodeId, members: String },
    #[error("{0}")]
    MembersFile(#[from] MembersFileError),
    #[error("{} does not end in a directory name: give the full path of the log directory", .directory.display())]
    NoName { directory: PathBuf },
    #[error("{} is there already, from an earlier recovery: move it away first", .path.display())]
    InTheWay { path: PathBuf },
    #[error("cannot {operation} {}: {source}", .file.display())]
    Io {
        /// The verb, as in "cannot write".
        operation: &'static str,
        file: PathBuf,
        source: io::Error,
    },
    #[error("{} is not on the disk of {}: name a directory there, as the log is moved and not copied", .backup.display(), .directory.display())]
    OtherDisk { directory: PathBuf, backup: PathBuf },
    #[error(
        "{reason}. The old log is in {}, the new one in {} or already in {}. If there is no {}, run the \
         command again to finish",
        .kept.display(), .made.display(), .directory.display(), .directory.join(META_NAME).display()
    )]
    HalfPlaced { made: PathBuf, directory: PathBuf, kept: PathBuf, reason: String },
}

impl RecoverError {
    /// For `map_err`: the operation that failed, and on which file.
    pub(super) fn io<'p>(
        operation: &'static str,
        file: &'p Path,
    ) -> impl FnOnce(io::Error) -> RecoverError + 'p {
        move |source| RecoverError::Io { operation, file: file.to_path_buf(), source }
    }
}
