//! The bounds that several folders share. A bound that serves one folder is in that folder's `limits.rs`, or beside its
//! only use. Every queue and every received length must have one.

/// Longest frame accepted from an authenticated peer or from the local Redis: one entry, however large.
pub const MAX_FRAME_BYTES: usize = 1 << 30;
/// Longest frame accepted from an unauthenticated connection.
pub const MAX_UNAUTHENTICATED_FRAME_BYTES: usize = 4096;
/// Most arguments of one peer frame.
pub const MAX_PEER_FRAME_ARGS: usize = 64;
/// Most entries in one AppendEntries message.
pub const MAX_ENTRIES_PER_MESSAGE: usize = 1024;
/// Longest payload of one log entry.
pub const MAX_ENTRY_BYTES: usize = MAX_FRAME_BYTES - (1 << 16);
/// The raft thread, which sends the heartbeats, works on no more than this many bytes in one stretch. A command or frame that is
/// longer is taken, checked and passed on as it comes.
pub const LONG_COMMAND_BYTES: usize = 256 << 10;
/// Length of a cluster id, in characters.
pub const CLUSTER_ID_BYTES: usize = 32;
/// Length of the cluster secret, in bytes.
pub const SECRET_BYTES: usize = 32;
/// What proves that a node belongs to its cluster.
pub type Secret = [u8; SECRET_BYTES];
/// Files beside the log are written in slices of this size, because an append waits for all earlier writes to the disk.
/// With an append each 0.3 ms beside steady writes, p95 is 1.3 ms; with slices of 8 MiB it is 19 to 40 ms.
pub const DISK_SLICE_BYTES: u64 = 256 << 10;

/// Most node ids that a snapshot remembers as used.
pub const MAX_USED_IDS: usize = 1 << 16;
/// Most bytes of the shared users, which every snapshot holds.
pub const MAX_SHARED_BYTES: usize = 8 << 20;

/// Longest inline command line, in bytes.
pub const MAX_INLINE_BYTES: usize = 1024;

/// Most unauthenticated connections on the peer port.
pub const MAX_UNAUTHENTICATED_LINKS: usize = 256;
/// Most bytes queued to one peer. A single frame may exceed it when nothing else is queued.
pub const MAX_PEER_QUEUE_BYTES: usize = 64 << 20;
