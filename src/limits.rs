//! Every bound of the program, in one place: a queue or a length without an entry here is a defect.

/// Longest frame accepted from an authenticated peer or from the local Redis: one entry, however large.
pub const MAX_FRAME_BYTES: usize = 1 << 30;
/// Longest frame accepted from a connection that has not proven who it is.
pub const MAX_UNAUTHENTICATED_FRAME_BYTES: usize = 4096;
/// Most arguments of one peer frame.
pub const MAX_PEER_FRAME_ARGS: usize = 64;
/// Most entries in one AppendEntries message.
pub const MAX_ENTRIES_PER_MESSAGE: usize = 1024;
/// Longest payload of one log entry.
pub const MAX_ENTRY_BYTES: usize = MAX_FRAME_BYTES - (1 << 16);
/// An entry is cut at the first command boundary beyond this many bytes, so that large pipelines flow.
pub const ENTRY_TARGET_BYTES: usize = 1 << 20;
/// Effects that a leader takes from its server while its own disk is behind, in bytes: a majority may be faster, and what the disk
/// has not got is in memory. Beyond that clients wait for this disk, too.
pub const MAX_UNWRITTEN_BYTES: u64 = 64 << 20;
/// The raft thread, which sends the heartbeats, works on no more than this many bytes in one stretch. A command or frame that is
/// longer is taken, checked and passed on as it comes.
pub const LONG_COMMAND_BYTES: usize = 256 << 10;
/// Payload bytes of the entries that are sent as one message, whatever the settings say, unless a single entry is longer.
pub const MAX_MESSAGE_BYTES: u64 = 16 << 20;
/// Length of a cluster id, in characters.
pub const CLUSTER_ID_BYTES: usize = 32;
/// Length of the cluster secret, in bytes.
pub const SECRET_BYTES: usize = 32;
/// Largest segment of a log in memory, in bytes.
pub const MEMORY_SEGMENT_MAX_BYTES: u64 = 4 << 20;
/// What is written beside the log goes to the disk in slices of this size: an append waits for what the disk was given
/// before it. Measured with an append each 0.3 ms beside steady writes: p95 1.3 ms, and 19 to 40 ms with slices of 8 MiB.
pub const DISK_SLICE_BYTES: u64 = 256 << 10;

// Snapshots (src/snapshot).

/// Most node ids that a snapshot remembers as used.
pub const MAX_USED_IDS: usize = 1 << 16;
/// Most parts of a snapshot that are asked for at once, and their bytes.
pub const MAX_SNAPSHOT_PARTS: u64 = 1024;
pub const MAX_SNAPSHOT_PART_BYTES: u64 = 64 << 20;
/// Lost entries that are asked for at once, and their bytes; a single one may exceed them.
pub const HEAL_WINDOW_ENTRIES: usize = 16;
pub const HEAL_WINDOW_BYTES: u64 = 2 << 20;

// Links (src/link) and RESP (src/resp).

/// Longest inline command line, in bytes.
pub const MAX_INLINE_BYTES: usize = 1024;

/// Most accepted connections on the peer port that have not proven who they are.
pub const MAX_UNAUTHENTICATED_LINKS: usize = 256;
/// Most bytes queued to one peer. A single frame may exceed it when nothing else is queued.
pub const MAX_PEER_QUEUE_BYTES: usize = 64 << 20;
