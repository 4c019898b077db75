//! The Raft log on disk.
//!
//! A directory: `LOCK` (flock), `META` (term, vote, identity), segments `<sequence>.log`, each with its index file
//! `<sequence>.idx`. docs/internals/log-format.md has the byte tables, the assumptions about the disk, and
//! what a crash between any two writes leaves. In short:
//!
//! * Records stand one behind the other, chained by CRC, in zero-filled or recycled segments. A batch is one aligned
//!   `pwrite` and one `fdatasync`; a flag of its first record says that everything before it was durable then.
//! * A record that cannot be read is *torn* if nothing proves that it ever was durable - it is dropped then - and
//!   *damage* if a later record, the index file, a later segment or META proves that it was. Damage is identified:
//!   what is known to the last byte is written again, an entry that is known but for its payload is a *hole*, to be
//!   filled with another node's copy. What is not certain is refused.
//! * A failed write or sync is final. What it left on the disk is decided by the next start.
//!
//! Threads: [`Log`] lives in the raft thread. It waits for the disk only to read an entry that is not cached, and
//! [`Log::read_soon`] avoids even that for long entries. The sync thread owns the files, the helper thread prepares and
//! recycles segments, and the scrubber checks old data. [`Log::open_inline`] starts no threads: [`InlineWriter`] does
//! their work step by step.
//!
//! Imports go one way, which `tests/tidy.rs` checks: `writing -> reading -> format -> disk`. `entry`, `error`, `limits`
//! and `stats` lie below these four folders. The other files lie above them and make up [`Log`]: start at `store.rs`.

mod background_free;
pub mod disk;
mod entry;
mod error;
mod fill_holes;
mod format;
mod inline_writer;
mod limits;
mod locations;
mod long_reads;
mod read_files;
mod reading;
mod recovery;
mod replace;
mod scrub;
mod stats;
mod store;
mod sync_on_open;
mod table;
mod writing;

use std::sync::{Arc, Mutex, MutexGuard};

use limits::LOG_CACHE_BYTES;

pub use disk::file_in_use::is_used_here_only;
pub use disk::{bad_blocks as medium, memory};
pub use entry::{Entry, Kind};
pub use error::{Hole, LogError};
pub use format::{index_file, meta, record, segment};
pub use inline_writer::InlineWriter;
pub use reading::identify::Rewrite;
pub use reading::lost::Lost;
pub use reading::reader::{ReadRecord, Reader, ScanEnd, SegmentEnd, Torn, Visitor};
pub use reading::sequence::Sequence;
pub use reading::{scan, window};
pub use recovery::{Recovery, LOCK_NAME};
pub use replace::replace;
pub use stats::Stats;
pub use store::Log;

/// How a log is kept.
#[derive(Clone, Debug)]
pub struct Options {
    /// Length of a segment file, in bytes; rounded up to whole blocks of 4 KiB.
    pub segment_bytes: u64,
    /// Whether a request counts as durable only after fdatasync. `false`: synced every second; for those who ask.
    pub fsync: bool,
    /// Whether batches go to the disk past the page cache where the file system can (O_DIRECT and O_DSYNC): one call
    /// that copies nothing, but what was written has to be read from the disk when it has left the log's own cache.
    pub direct_io: bool,
    /// How much of the newest entries is kept in memory, at most; older ones are read from the disk.
    pub cache_bytes: u64,
    /// Whether a full disk is waited out, see `writing/full_disk.rs`. `false`: it is an error, for who makes a log and ends.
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
        if self.direct_io {
            disk::Mode::Direct
        } else {
            disk::Mode::Write
        }
    }
}

/// Whose log it is.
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

/// What Raft must never forget (Raft figure 2, "persistent state").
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
    /// To be appended behind what is left.
    pub entries: Vec<Entry>,
    /// META says from now on whether acknowledged entries may be missing: a log that had lost some holds again all that was
    /// committed (true), or turned out to be older than what was acknowledged (false).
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
