//! The errors of backups. Each message names the file, or what is covered instead.

use crate::clock::{Second, Span, utc};
use redisraft_storage::snapshot::{NotLoaded, SnapshotError};
use std::fmt;
use std::io;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    #[error("cannot {operation} {}: {source}", .file.display())]
    Io {
        /// The verb, as in "cannot write".
        operation: &'static str,
        file: PathBuf,
        source: io::Error,
    },
    #[error("{} is damaged at offset {offset}: {reason}", .file.display())]
    Damaged { file: PathBuf, offset: u64, reason: String },
    #[error("{} was written in a newer format; use the newer program", .file.display())]
    NewerFormat { file: PathBuf },
    /// The dump may be sound, and another server may load it.
    #[error("{} is not verified: {source}", .file.display())]
    Unverified { file: PathBuf, source: NotLoaded },
    #[error("the backups in {} do not cover {wanted}; they cover {}{}", .directory.display(), covered(.times, .entries), listed(.gaps))]
    NotCovered {
        directory: PathBuf,
        wanted: String,
        times: Vec<Span>,
        entries: Vec<RangeInclusive<u64>>,
        gaps: Vec<Gap>,
    },
    #[error("{0}")]
    Gap(Gap),
    /// The folder can be restored up to entry `last`, but `sign` suggests that it has had more.
    #[error(
        "{sign}, so the copy may have been interrupted, and may lack the writes after entry {last}; add the files of the same folder of another node or copy"
    )]
    Interrupted { sign: String, last: u64 },
    /// The folder can be restored up to entry `last`. The caller names the files, by [`crate::Unread::before`].
    #[error(
        "there may be writes after entry {last}; give such files their former names, contents and places, or move them away if they are no backups"
    )]
    Unread { last: u64 },
    /// `common` is the entry before `index`, if that can be restored.
    #[error("{} and {} disagree about entry {index}, so they are of two clusters with one id, such as a cluster and its copy; use the backups of only one of them", .files[0].display(), .files[1].display())]
    Diverged { files: [PathBuf; 2], index: u64, common: Option<u64> },
    /// A write was not tried. The text says why.
    #[error("cannot write to {}: {reason}", .folder.display())]
    NoRoom { folder: PathBuf, reason: String },
    /// More than one dataset could be meant. The text says how to choose.
    #[error("{0}")]
    Ambiguous(String),
}

/// Entries that no usable file holds, after a backup from which entries lead up to them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Gap {
    pub folder: PathBuf,
    /// The first run of missing entries. After a file that was cut, more may be missing.
    pub missing: RangeInclusive<u64>,
    /// The last covered time before them.
    pub time: Option<Second>,
    /// The entry of the backup with which restores are possible again, if there is one.
    pub next_backup: Option<u64>,
    /// The file that should have had the first missing entry, if it is there.
    pub file: Option<PathBuf>,
}

impl Gap {
    /// The last entry before the gap, which can be restored.
    pub fn last_whole(&self) -> u64 {
        self.missing.start() - 1
    }
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (folder, from, to) = (self.folder.display(), self.missing.start(), self.missing.end());
        match &self.file {
            Some(file) => write!(f, "{} is cut or damaged at entry {from}", file.display())?,
            None => write!(f, "{folder} lacks the entries {from} to {to}")?,
        }
        let time = self.time.map_or(String::new(), |time| format!(" ({})", utc(time)));
        write!(f, ", so nothing after entry {}{time} can be restored", self.last_whole())?;
        if let Some(index) = self.next_backup {
            write!(f, " until the backup of entry {index}")?;
        }
        f.write_str("; add the files of the same folder of another node or copy")
    }
}

fn covered(times: &[Span], entries: &[RangeInclusive<u64>]) -> String {
    let times: Vec<String> = times.iter().map(Span::to_string).collect();
    let entries: Vec<String> =
        entries.iter().map(|all| format!("{} to {}", all.start(), all.end())).collect();
    match (times.join(", "), entries.join(", ")) {
        (_, entries) if entries.is_empty() => "nothing: there is no backup of this cluster".into(),
        (times, entries) if times.is_empty() => format!("no time yet, and the entries {entries}"),
        (times, entries) => format!("{times}, and the entries {entries}"),
    }
}

fn listed(gaps: &[Gap]) -> String {
    gaps.iter().map(|gap| format!(". {gap}")).collect()
}

impl BackupError {
    /// For `map_err`: the operation that failed, and on which file.
    pub(super) fn io<'a>(operation: &'static str, file: &'a Path) -> impl FnOnce(io::Error) -> Self + 'a {
        move |source| BackupError::Io { operation, file: file.to_path_buf(), source }
    }

    pub(super) fn damaged(file: &Path, offset: u64, reason: impl Into<String>) -> Self {
        BackupError::Damaged { file: file.to_path_buf(), offset, reason: reason.into() }
    }

    /// An error of the dump `file`, without the advice that suits only a node's own snapshot.
    pub fn of_dump(file: &Path, error: SnapshotError) -> Self {
        match error {
            SnapshotError::Io { operation, file, source } => BackupError::Io { operation, file, source },
            SnapshotError::Dump { offset, expected, found, .. }
            | SnapshotError::Damaged { offset, expected, found, .. } => {
                BackupError::damaged(file, offset, format!("expected {expected}, found {found}"))
            }
            SnapshotError::NotLoaded(source @ (NotLoaded::Format(_) | NotLoaded::Unchecked(_))) => {
                BackupError::Unverified { file: file.into(), source }
            }
            other => BackupError::damaged(file, 0, other.to_string()),
        }
    }

    /// The last entry that can be restored in spite of this error, if the error tells it.
    pub fn last_whole(&self) -> Option<u64> {
        match self {
            BackupError::Gap(gap) => Some(gap.last_whole()),
            BackupError::Interrupted { last, .. } | BackupError::Unread { last } => Some(*last),
            BackupError::Diverged { common, .. } => *common,
            _ => None,
        }
    }

    /// Whether the disk has refused a write for lack of room.
    pub(super) fn is_full(&self) -> bool {
        let is_full = |kind| matches!(kind, io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded);
        matches!(self, BackupError::Io { source, .. } if is_full(source.kind()))
    }

    /// Whether the file or directory does not exist. Another node may have removed it just now.
    pub(super) fn is_missing(&self) -> bool {
        matches!(self, BackupError::Io { source, .. } if source.kind() == io::ErrorKind::NotFound)
    }
}
