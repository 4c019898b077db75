//! The boundary between a node and its surroundings. The runtime, the unit tests and the simulator each implement it.

use super::bridge::Bridge;
use super::frames::{kinds, Encoded, Frame};
use super::{report, server};
use crate::consensus::{NodeId, Position};
use crate::limits::MAX_UNWRITTEN_BYTES;
use crate::link::{FIRST_VERSION, PROTOCOL_VERSION};
use crate::log::{Entry, Hole, LogError, WriteRequest};
use crate::snapshot::Job;
use bytes::Bytes;

/// Everything outside the node that it acts upon.
pub trait World {
    /// Monotonic microseconds.
    fn now_us(&self) -> u64;
    /// A fresh id for a replication stream: 40 hex characters.
    fn fresh_replid(&mut self) -> String;
    fn bridge(&self) -> &Bridge;

    /// The server that this node runs in, if it is one that the module knows.
    fn server(&self) -> Option<server::Server> {
        None
    }

    /// Of the peer protocol, as it is spoken with `peer`: the lower one of what both sides know.
    fn peer_version(&self, _peer: NodeId) -> u32 {
        PROTOCOL_VERSION
    }
    /// Queues a frame; it may be lost.
    fn send_encoded(&mut self, to: NodeId, frame: Encoded);
    /// Encodes and queues a frame, unless its kind is newer than the protocol version spoken with `to`.
    fn send(&mut self, to: NodeId, frame: Frame) {
        let frame = frame.encode();
        let since = kinds::since(frame.kind);
        if since == FIRST_VERSION || since <= self.peer_version(to) {
            self.send_encoded(to, frame);
        }
    }
    fn set_peers(&mut self, peers: &[(NodeId, String)]);
    fn peer_report(&mut self, id: NodeId) -> report::PeerReport;
    fn rejected_links(&self) -> Vec<(&'static str, u64)>;

    /// Takes a write in order; it is answered by [`super::Node::on_durable`].
    fn submit(&mut self, request: WriteRequest);
    /// An entry of the log. `LogError::Damaged` names a hole, which is in `holes` from then on; all else is final.
    fn read(&self, index: u64) -> Result<Entry, LogError>;
    /// The same; `None`: it is long, and will be there soon. The next turn comes by then.
    fn read_soon(&self, index: u64) -> Result<Option<Entry>, LogError> {
        self.read(index).map(Some)
    }
    /// Entries that were durable and cannot be read, known by what they were; in order.
    fn holes(&self) -> Vec<Hole>;
    /// How many were met and made good so far. Asked for in each turn.
    fn damage(&self) -> Damage;
    /// Puts a lost entry back: it can be read at once, and leaves `holes` when it is durable. False: nothing is
    /// lost there any more. An error: it is another entry than the one that was lost.
    fn fill(&mut self, entry: Entry) -> Result<bool, LogError>;
    /// Gives entries up to `through` up, at least so many that no hole is left there; says up to where it has.
    fn purge(&mut self, through: u64) -> u64;
    /// The log is an empty one behind `base` from now on, durably. No write is under way.
    fn replace_log(&mut self, base: Position) -> Result<(), LogError>;
    fn log_report(&self) -> report::LogReport;
    /// A number that rises while the disk works on a write that is long.
    fn disk_progress(&self) -> u64 {
        0
    }
    /// How far the disk may be behind a leader.
    fn max_unwritten_bytes(&self) -> u64 {
        MAX_UNWRITTEN_BYTES
    }

    /// Takes a job in order; its answer, if it has one, is given to [`super::Node::on_snapshot_done`].
    fn snapshot(&mut self, job: Job);

    fn feed_port(&self) -> u16;
    /// The local Redis is to go on waiting for an answer to its request.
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
    /// Gives the bytes received and not consumed yet to `parse`, which says how many it consumed.
    fn capture_read(&mut self, parse: &mut dyn FnMut(&[u8]) -> usize);
    fn capture_acknowledge(&mut self, offset: u64);
    fn capture_stop(&mut self);
}

/// What the log has met so far in this process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Damage {
    /// Entries that were found damaged.
    pub found: u64,
    /// Those of them that were made good.
    pub repaired: u64,
}
