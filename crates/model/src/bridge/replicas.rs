//! What the thread of an external replica asks the raft thread, and the replies. `node/timeline/replicas.rs` answers.

use bytes::Bytes;
use redisraft_consensus::Index;
use redisraft_storage::snapshot::About;

/// A request from a replica's thread to the raft thread.
#[derive(Debug)]
pub enum ReplicaRequest {
    /// Begin a stream, if possible after this offset of this replication id.
    Start(Option<(String, u64)>),
    /// The stream from this entry on.
    Chunk(Index),
    /// The replication id and the offset of the last committed entry.
    Position,
    /// Keep the whole log, and name its committed entries once they include all that were answered before.
    Hold,
}

#[derive(Debug)]
pub enum Reply {
    Continue(Cursor),
    Base(Base),
    Chunk(Chunk),
    Position(Option<(String, u64)>),
    Held {
        first: Index,
        last: Index,
    },
    /// The node cannot serve now, for this reason.
    Refused(&'static str),
}

/// A position in the stream: byte `skip` of entry `index`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cursor {
    pub index: Index,
    pub skip: usize,
}

/// A snapshot with which a replica starts, and its position in the stream.
#[derive(Clone, Debug)]
pub struct Base {
    pub about: About,
    pub replid: String,
    pub offset: u64,
    /// The leader's clock at the snapshot's last write, if the log has it.
    pub time_ms: Option<u64>,
}

/// The next piece of the stream.
#[derive(Debug, PartialEq, Eq)]
pub enum Chunk {
    /// One payload for each entry. There are none while the next entry is not committed or not readable.
    Entries(Vec<Bytes>),
    /// The log no longer holds the next entry.
    Purged,
    /// Another stream begins, which starts from a snapshot.
    Ended,
}
