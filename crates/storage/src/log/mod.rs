//! The Raft log on disk.
//!
//! A log is a directory with `LOCK` (flock), `META` (term, vote, identity) and segments `<sequence>.log`, each with an
//! index file `<sequence>.idx`. docs/internals/log-format.md has the byte tables, the assumptions about the disk, and
//! what a crash leaves. In short:
//!
//! * Records are appended to allocated or recycled segments and chained by CRC. A write batch is one aligned `pwrite`
//!   and one `fdatasync`. A flag on its first record says that everything before it was already durable.
//! * An unreadable record is *torn*, and is dropped, if nothing proves that it was ever durable. It is *damaged* if a
//!   later record, the index file, a later segment or META proves that it was.
//! * A damaged record is rewritten if all its bytes can be reconstructed. An entry that lacks only its payload is a
//!   *corrupt entry*, which another node's copy repairs. A log with damage that cannot be identified does not open.
//! * A failed write or sync is final, and the next start judges what it left on the disk. Only a write that found the
//!   disk full waits for space.
//!
//! Threads: [`Log`] lives in the raft thread. It waits for the disk only to read an entry that is not cached, and
//! [`Log::read_soon`] bounds that wait. The sync thread owns the files, the helper thread prepares and recycles
//! segments, and the scrubber checks old data. [`Log::open_inline`] starts no threads: [`InlineWriter`] does their work
//! step by step.
//!
//! Imports go one way, which `tests/tidy.rs` checks: `writing -> reading -> format -> disk`. `entry`, `error`, `limits`
//! and `stats` lie below these four folders. The other files lie above them and make up [`Log`]: start at `store.rs`.

mod background_free;
pub mod directory;
pub mod disk;
mod entry;
mod error;
mod format;
mod inline_writer;
mod limits;
mod locate;
mod locations;
mod long_reads;
mod read_ahead;
mod read_files;
mod reading;
mod recovery;
mod repair;
mod replace;
mod scrub;
mod spans;
mod stats;
mod store;
mod sync_on_open;
mod table;
mod writing;

use std::sync::{Arc, Mutex, MutexGuard};

use limits::LOG_CACHE_BYTES;

pub use disk::file_in_use::is_used_here_only;
pub use disk::{bad_blocks, memory};
pub use entry::{Entry, Kind};
pub use error::{CorruptEntry, LogError, shell_word};
pub use format::rotation::Secrets;
#[doc(hidden)] // for the fuzz target `meta`
pub use format::rotation::read as read_secrets;
pub use format::{index_file, meta, record, segment};
pub use inline_writer::InlineWriter;
pub use reading::identify::Rewrite;
pub use reading::lost::Lost;
pub use reading::reader::{ReadRecord, Reader, ScanEnd, SegmentEnd, Torn, Visitor};
pub use reading::sequence::Sequence;
pub use reading::{scan, window};
pub use recovery::{LOCK_NAME, Recovery};
pub use replace::replace;
pub use stats::Stats;
pub use store::Log;
pub use writing::erasure::Erasure;

/// The options of a log.
#[derive(Clone, Debug)]
pub struct Options {
    /// Length of a segment file, in bytes; rounded up to whole blocks of 4 KiB.
    pub segment_bytes: u64,
    /// Whether a request counts as durable only after fdatasync. With `false` the log is synced once a second.
    pub fsync: bool,
    /// Whether batches bypass the page cache where the file system allows it (O_DIRECT and O_DSYNC). A write is then
    /// one call without a copy, but entries that have left the log's own cache must be read from the disk.
    pub direct_io: bool,
    /// The most bytes of recent entries that are kept in memory. Older entries are read from the disk.
    pub cache_bytes: u64,
    /// Whether writes wait while the disk is full, see `writing/full_disk.rs`. With `false` a full disk is an error,
    /// which suits a tool that writes a log and exits.
    pub wait_for_space: bool,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            segment_bytes: 64 << 20,
            fsync: true,
            direct_io: true,
            cache_bytes: LOG_CACHE_BYTES,
            wait_for_space: true,
        }
    }
}

impl Options {
    fn write_mode(&self) -> disk::Mode {
        if self.direct_io { disk::Mode::Direct } else { disk::Mode::Write }
    }
}

/// The cluster and the node that a log belongs to.
#[derive(Clone, PartialEq, Eq)]
pub struct Identity {
    /// 32 ASCII characters.
    pub cluster_id: String,
    pub node_id: u64,
    /// Proves to peers that a node belongs to the cluster; kept in META, never shown.
    pub secret: [u8; crate::limits::SECRET_BYTES],
}

impl std::fmt::Debug for Identity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Identity { cluster_id, node_id, .. } = self;
        f.debug_struct("Identity")
            .field("cluster_id", cluster_id)
            .field("node_id", node_id)
            .finish_non_exhaustive()
    }
}

/// The state that Raft must never forget (Raft figure 2, "persistent state").
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct HardState {
    pub term: u64,
    pub vote: Option<u64>,
}

impl HardState {
    /// Invariant: terms do not fall, and there is one vote in a term (Raft section 5.2).
    fn may_become(&self, next: HardState) -> bool {
        next.term > self.term || (next.term == self.term && (self.vote.is_none() || self.vote == next.vote))
    }
}

/// One write. Its parts take effect in this order.
#[derive(Clone, Debug, Default)]
pub struct WriteRequest {
    /// Increases from request to request.
    pub id: u64,
    pub hard_state: Option<HardState>,
    /// The longest promise to a leader that may be in force from now on, in microseconds.
    pub promise_us: Option<u64>,
    /// Drop this entry and all after it.
    pub truncate_from: Option<u64>,
    /// The entries to append after the truncation.
    pub entries: Vec<Entry>,
    /// Changes the trust flag in META. `true`: a log that had lost entries holds all committed ones again. `false`: the
    /// log turned out to lack entries that it had acknowledged.
    pub trusted: Option<bool>,
}

/// An entry without its payload.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RecordInfo {
    pub index: u64,
    pub term: u64,
    pub kind: Kind,
    pub payload_bytes: u32,
}

/// Called by the threads of the log after a batch became durable, or failed: ask [`Log::durable`] then.
pub type Notify = Box<dyn Fn() + Send + Sync>;
type SharedNotify = Arc<dyn Fn() + Send + Sync>;

/// A thread that panicked while holding a lock has left the log in an unknown state.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no thread of the log panics")
}
