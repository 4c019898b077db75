//! The boundary between a node and its surroundings. The runtime, the unit tests and the simulator each implement it.

use crate::frames::{Encoded, Frame, kinds};
use crate::limits::{EXACT_ENTRIES, MAX_UNWRITTEN_BYTES};
use crate::report;
use crate::rotation::Keyring;
use bytes::Bytes;
use redisraft_consensus::{NodeId, Position};
use redisraft_model::bridge::Bridge;
use redisraft_model::dataset::failures::Note;
use redisraft_model::server::version::Server;
use redisraft_model::settings::DEFAULT_LOG_BYTES;
use redisraft_net::{Caller, Incarnation, OLDEST_VERSION, PROTOCOL_VERSION};
use redisraft_storage::log::{CorruptEntry, Entry, Erasure, LogError, WriteRequest};
use redisraft_storage::snapshot::Job;

/// See [`World::run_aside`].
pub type AsideJob = Box<dyn FnOnce(&Bridge) + Send>;

/// The clock, network, disk and local server of a node.
pub trait World {
    /// Monotonic microseconds.
    fn now_us(&self) -> u64;
    /// Milliseconds since 1970, for timestamps. With `None` a leader logs none.
    fn wall_clock_ms(&self) -> Option<u64> {
        None
    }
    /// Reads the clock by which the local server expires keys. With `None` the node compares no clocks.
    fn read_clocks(&self) -> Option<ClockReading> {
        None
    }
    /// A fresh id for a replication stream: 40 hex characters.
    fn fresh_replid(&mut self) -> String;
    fn bridge(&self) -> &Bridge;

    /// With `None` the secret cannot be rotated.
    fn keyring(&mut self) -> Option<&mut dyn Keyring> {
        None
    }

    /// The server that this node runs in, if it is one that the module knows.
    fn server(&self) -> Option<Server> {
        None
    }

    /// Tells the next process on this log what server this one runs in, and the position and length of its parting dump.
    fn record_server(&mut self, _dump: Option<(Position, u64)>) {}

    /// Tells the next process on this log that the node no longer waits for a second voter.
    fn end_founding(&mut self) {}

    /// The protocol version spoken with `peer`: the lower of the two nodes' versions.
    fn peer_version(&self, _peer: NodeId) -> u32 {
        PROTOCOL_VERSION
    }
    /// Queues a frame; it may be lost.
    fn send_encoded(&mut self, to: NodeId, frame: Encoded);
    /// Whether `peer` has said that it is of the last release. [`World::peer_version`] assumes that of a silent peer.
    fn is_of_last_release(&self, peer: NodeId) -> bool {
        self.peer_version(peer) == OLDEST_VERSION
    }

    /// Encodes and queues a frame, unless its kind is newer than the protocol version spoken with `to`.
    fn send(&mut self, to: NodeId, frame: Frame) {
        let frame = frame.encode();
        if kinds::is_known_in(frame.kind, OLDEST_VERSION)
            || kinds::is_known_in(frame.kind, self.peer_version(to))
        {
            self.send_encoded(to, frame);
        }
    }
    fn set_peers(&mut self, peers: &[(NodeId, String)]);
    /// The incarnation of this process.
    fn incarnation(&self) -> Incarnation;
    /// The process that last answered at the address which `set_peers` names for `id`, if any has.
    fn incarnation_at(&self, id: NodeId) -> Option<Incarnation>;
    /// Whether the last attempt to reach `id` has met a process that belongs to no cluster.
    fn is_vacant(&self, id: NodeId) -> bool;
    /// Ends the link from `caller`. Its node is given `reason` by [`crate::Node::on_turned_away`], unless that is lost.
    fn turn_away(&mut self, caller: Caller, reason: &str);
    /// Ends the links with `caller`, whose release is too old, and refuses new ones.
    fn refuse_release(&mut self, caller: Caller);
    fn peer_report(&mut self, id: NodeId) -> report::PeerReport;
    fn rejected_links(&self) -> Vec<(&'static str, u64)>;

    /// Queues a write to the log. Writes complete in order, and are reported by [`crate::Node::on_durable`].
    fn submit(&mut self, request: WriteRequest);
    /// Reads an entry. `LogError::Damaged` reports a corrupt entry, which `corrupt_entries` lists from then on. Any
    /// other error is fatal.
    fn read(&self, index: u64) -> Result<Entry, LogError>;
    /// Like `read`, but returns `None` while the entry is read in the background, because it is long or the disk is
    /// slow. A turn follows when it is ready.
    fn read_soon(&self, index: u64) -> Result<Option<Entry>, LogError> {
        self.read_unless_long(index)
    }
    /// Like `read_soon`, but waits for a slow disk. For a caller that cannot ask again.
    fn read_unless_long(&self, index: u64) -> Result<Option<Entry>, LogError> {
        self.read(index).map(Some)
    }
    /// The entries that were durable and can no longer be read, in order.
    fn corrupt_entries(&self) -> Vec<CorruptEntry>;
    /// The counters of damaged and repaired entries. Called in every turn.
    fn damage(&self) -> Damage;
    /// Puts a lost entry back. It is readable at once, and leaves `corrupt_entries` when it is durable. Returns `false`
    /// if it is already repaired, and an error if `entry` is not the one that was lost.
    fn fill(&mut self, entry: Entry) -> Result<bool, LogError>;
    /// Drops entries up to at most `through`, including all corrupt ones among them. Returns the new base of the log.
    fn purge(&mut self, through: u64) -> u64;
    /// Ends the log's segment, and recycles none of its present files. See `Log::begin_erasure`.
    fn begin_erasure(&mut self) {}
    /// The progress of the last erasure. `None` if the log has been replaced since.
    fn erasure(&self) -> Option<Erasure> {
        None
    }
    /// Lets so many more bytes of purged segments wait to be recycled.
    fn set_spare_bytes(&mut self, _bytes: u64) {}
    /// The value of `raft.log-max-file-size` with which the log grows with the snapshot.
    fn default_log_bytes(&self) -> u64 {
        DEFAULT_LOG_BYTES
    }
    /// How many of the newest entries the core remembers one by one.
    fn exact_entries(&self) -> usize {
        EXACT_ENTRIES
    }
    /// Durably replaces the log with an empty one that starts after `base`. No write may be in progress.
    fn replace_log(&mut self, base: Position) -> Result<(), LogError>;
    fn log_report(&self) -> report::LogReport;
    /// A counter that rises while the disk works on a long write.
    fn disk_progress(&self) -> u64 {
        0
    }
    /// How many submitted bytes may wait for the disk before a leader stops reading its server's stream.
    fn max_unwritten_bytes(&self) -> u64 {
        MAX_UNWRITTEN_BYTES
    }

    /// Runs a job that would take too long for a turn on another thread. Jobs run in order, and a turn follows each.
    fn run_aside(&self, job: AsideJob) {
        job(self.bridge());
    }

    /// Keeps a note for the next start, durably. Notes are rare, so this may wait for the disk.
    fn note(&mut self, note: &Note);

    /// Queues a job for the snapshot store. Jobs run in order, and results go to [`crate::Node::on_snapshot_done`].
    fn snapshot(&mut self, job: Job);
    /// Whether the snapshot store has yet to remove the file of a [`Job::Discard`]. The store wakes the raft thread after
    /// each removal, so the node need not poll.
    fn is_discarding(&self) -> bool {
        false
    }

    fn feed_port(&self) -> u16;
    /// Tells the local server to keep waiting for the reply to its `PSYNC`.
    fn feed_wait(&mut self) {}
    fn feed_continue(&mut self, replid: &str);
    /// The next `rdb_bytes` written are the dataset.
    fn feed_full_resync(&mut self, replid: &str, offset: u64, rdb_bytes: u64);
    fn feed_write(&mut self, bytes: Bytes);
    /// Bytes written to the feed and not yet accepted by the kernel.
    fn feed_unsent(&self) -> usize;
    fn feed_close(&mut self);

    /// Opens the capture link; the first byte wanted has offset `next_offset`.
    fn capture_start(&mut self, replid: &str, next_offset: u64);
    /// Passes the received and unconsumed bytes to `parse`, which returns how many it consumed.
    fn capture_read(&mut self, parse: &mut dyn FnMut(&[u8]) -> usize);
    fn capture_acknowledge(&mut self, offset: u64);
    fn capture_stop(&mut self);
}

/// The monotonic clock and the time of day at one moment.
#[derive(Clone, Copy, Debug)]
pub struct ClockReading {
    pub now_us: u64,
    /// Milliseconds since 1970.
    pub time_ms: u64,
}

/// The damage that the log has found in this process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Damage {
    /// Entries that were found damaged.
    pub found: u64,
    /// Entries that were repaired.
    pub repaired: u64,
}
