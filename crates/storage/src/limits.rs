//! The bounds that the log and the snapshots share with their users.

/// Longest payload of one log entry.
pub const MAX_ENTRY_BYTES: usize = (1 << 30) - (1 << 16);
/// Length of a cluster id, in characters.
pub const CLUSTER_ID_BYTES: usize = 32;
/// Length of the cluster secret, in bytes.
pub const SECRET_BYTES: usize = 32;
/// What proves that a node belongs to its cluster.
pub type Secret = [u8; SECRET_BYTES];
/// How many of its former secrets a log keeps. They must fit into the first sector of META.
pub const MAX_FORMER_SECRETS: usize = 10;
/// Files beside the log are written in chunks of this size, because an append waits for all earlier writes to the disk.
/// With an append each 0.3 ms beside steady writes, p95 is 1.3 ms; with chunks of 8 MiB it is 19 to 40 ms.
pub const DISK_CHUNK_BYTES: u64 = 256 << 10;
/// Most node ids that a snapshot remembers as used.
pub const MAX_USED_IDS: usize = 1 << 16;
/// Most bytes of the shared users, which every snapshot holds.
pub const MAX_SHARED_BYTES: usize = 8 << 20;
