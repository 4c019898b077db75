//! The errors of the log. Each message names the file, the offset and what to do.

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::entry::Kind;

/// An entry that was durable and can no longer be read. The index file or the neighbouring records identify it with
/// certainty, so a replacement can be checked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CorruptEntry {
    pub index: u64,
    pub term: u64,
    pub kind: Kind,
    /// Without an index file the length is known only up to padding, and this is the longest possible one.
    pub payload_bytes: u32,
    /// The segment, and the offset of the record in it.
    pub file: PathBuf,
    pub offset: u64,
    pub expected: String,
    pub found: String,
}

impl fmt::Display for CorruptEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let CorruptEntry { index, term, file, offset, expected, found, .. } = self;
        let file = file.display();
        write!(
            f,
            "{file} at offset {offset} (entry {index} of term {term}): damaged: expected {expected}, found {found}"
        )
    }
}

/// An error of the log. It is cloneable, because a failed write or sync is final and is returned to every later call.
#[derive(Clone, Debug, thiserror::Error)]
pub enum LogError {
    #[error("cannot {operation} {}{}: {source}; {}", .file.display(), At(*.offset), io_advice(.source))]
    Io {
        /// The verb, as in "cannot write".
        operation: &'static str,
        file: PathBuf,
        offset: Option<u64>,
        source: Arc<io::Error>,
    },
    #[error(
        "log {} is in use{}; stop that server first, or choose another raft.log-filename",
        .directory.display(), Holder(*.holder)
    )]
    InUse {
        directory: PathBuf,
        /// Process id of the holder, when it could be found out.
        holder: Option<u32>,
    },
    #[error(
        "{} holds no log (no META file in it); the log is in the directory that raft.log-filename names, below the server's \
         dir, once RAFT.CLUSTER INIT or JOIN has made it",
        .directory.display()
    )]
    NotALog { directory: PathBuf },
    #[error("{} already holds a log; open it, or choose another raft.log-filename", .directory.display())]
    AlreadyExists { directory: PathBuf },
    #[error(
        "{} is a segment of a log but there is no META beside it; restore META, or move the directory away to start \
         with an empty log",
        .file.display()
    )]
    MetaMissing { file: PathBuf },
    #[error("{} at offset {offset}{}: damaged: expected {expected}, found {found}; {advice}", .file.display(), OfEntry(*.index))]
    Corrupt {
        file: PathBuf,
        offset: u64,
        /// The entry concerned, when there is one.
        index: Option<u64>,
        expected: String,
        found: String,
        advice: String,
    },
    /// A corrupt entry that was found while the log was open. A peer's copy can repair it.
    #[error("{0}; waiting for a copy from another node")]
    Damaged(Box<CorruptEntry>),
    #[error(
        "{} at offset {offset}: entry {index} was lost and the copy that was offered does not match: expected {expected}, found \
         {found}; ask another node for it",
        .file.display()
    )]
    AnotherEntry { file: PathBuf, offset: u64, index: u64, expected: String, found: String },
    #[error(
        "{} at offset {offset}: does not belong to this log: expected {expected}, found {found}; put back the \
         file that belongs here, or restore the whole directory",
        .file.display()
    )]
    Foreign { file: PathBuf, offset: u64, expected: String, found: String },
    #[error(
        "{} at offset {offset}: written in a newer format ({what} {found}, this program knows {known}); use the \
         newer program",
        .file.display()
    )]
    NewerFormat { file: PathBuf, offset: u64, what: &'static str, found: u64, known: u64 },
    #[error("entry {index} is not in the log {}, which holds {first}..={last}", .directory.display())]
    OutOfRange { directory: PathBuf, index: u64, first: u64, last: u64 },
    #[error(
        "entry {index}: its payload does not match its checksum (expected {expected:08x}, found {found:08x}), so \
         it changed in memory or on the wire and is not written to {}; check this machine's memory",
        .file.display()
    )]
    PayloadChanged { file: PathBuf, index: u64, expected: u32, found: u32 },
    #[error("log {}: segments of {segment_bytes} bytes are not supported, choose {min} to {max}", .directory.display())]
    InvalidSegmentSize { directory: PathBuf, segment_bytes: u64, min: u64, max: u64 },
}

impl LogError {
    /// The message without the advice at its end, which names settings and commands of redis-raft. For other programs.
    pub fn without_advice(&self) -> String {
        let message = self.to_string();
        let facts = match self {
            LogError::OutOfRange { .. } | LogError::InvalidSegmentSize { .. } => None,
            LogError::Corrupt { advice, .. } => message.strip_suffix(&format!("; {advice}")),
            _ => message.rsplit_once("; ").map(|(facts, _advice)| facts),
        };
        facts.unwrap_or(&message).to_owned()
    }

    /// Whether the disk was full or the user's quota was exceeded.
    pub(super) fn is_for_want_of_space(&self) -> bool {
        let LogError::Io { source, .. } = self else { return false };
        matches!(source.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
    }

    pub(super) fn io(
        operation: &'static str,
        file: &Path,
        offset: impl Into<Option<u64>>,
        source: io::Error,
    ) -> LogError {
        LogError::Io { operation, file: file.to_path_buf(), offset: offset.into(), source: Arc::new(source) }
    }

    /// Damage in `file`; the advice names the command that shows it in full.
    pub(super) fn corrupt(
        file: &Path,
        offset: u64,
        index: Option<u64>,
        expected: impl Into<String>,
        found: impl Into<String>,
    ) -> LogError {
        let directory = shell_word(file.parent().unwrap_or(file));
        let advice = format!(
            "nothing was changed; run `raftlog-tool verify {directory}`, then restore the file, or remove this \
             node from the cluster and let it join anew with an empty directory. Never restore an older version of \
             the file: the node would forget its votes or entries"
        );
        LogError::Corrupt {
            file: file.to_path_buf(),
            offset,
            index,
            expected: expected.into(),
            found: found.into(),
            advice,
        }
    }
}

fn io_advice(source: &io::Error) -> &'static str {
    match source.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => "free space on this disk",
        io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem => {
            "the directory must belong to the user who runs this, and be writable"
        }
        io::ErrorKind::NotFound => "check raft.log-filename and the server's dir",
        _ => "check the disk and the kernel log before starting again",
    }
}

/// " at offset 4096", or nothing.
struct At(Option<u64>);
impl fmt::Display for At {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.map_or(Ok(()), |offset| write!(f, " at offset {offset}"))
    }
}

/// " (entry 17)", or nothing.
struct OfEntry(Option<u64>);
impl fmt::Display for OfEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.map_or(Ok(()), |index| write!(f, " (entry {index})"))
    }
}

/// " by process 4711", or nothing.
struct Holder(Option<u32>);
impl fmt::Display for Holder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.map_or(Ok(()), |pid| write!(f, " by process {pid}"))
    }
}

/// The path as one word of a shell command that a message advises.
pub fn shell_word(path: &Path) -> String {
    let text = path.to_string_lossy();
    match text.chars().all(|char| char.is_ascii_alphanumeric() || "/._-".contains(char)) {
        true => text.into(),
        false => format!("'{}'", text.replace('\'', r"'\''")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_without_advice_keeps_the_facts_and_names_nothing_of_the_module() {
        let path = Path::new("a; b/c");
        let directory = || path.to_path_buf();
        for (error, expected) in [
            (
                LogError::InUse { directory: directory(), holder: Some(7) },
                "log a; b/c is in use by process 7",
            ),
            (LogError::NotALog { directory: directory() }, "a; b/c holds no log (no META file in it)"),
            (LogError::AlreadyExists { directory: directory() }, "a; b/c already holds a log"),
            (
                LogError::io("open", path, None, io::Error::new(io::ErrorKind::NotFound, "gone")),
                "cannot open a; b/c: gone",
            ),
            (LogError::corrupt(path, 8, None, "x", "y"), "a; b/c at offset 8: damaged: expected x, found y"),
            (
                LogError::OutOfRange { directory: directory(), index: 3, first: 1, last: 2 },
                "entry 3 is not in the log a; b/c, which holds 1..=2",
            ),
        ] {
            assert_eq!(error.without_advice(), expected);
        }
    }
}
