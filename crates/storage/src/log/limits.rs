//! The bounds of the log. Those that others share are in `../limits.rs`.

/// Smallest and largest segment of the log, in bytes; an entry larger than a segment gets a larger one.
pub const LOG_SEGMENT_MIN_BYTES: u64 = 8 << 10;
pub const LOG_SEGMENT_MAX_BYTES: u64 = 1 << 30;
/// One sync of the log covers at most about this many payload bytes, so that the first of a queue need not wait
/// for the last.
pub const LOG_BATCH_BYTES: usize = 16 << 20;
/// Size of the write buffer. A batch that fits into it takes one write and one sync.
pub const LOG_WRITE_BUFFER_BYTES: usize = 1 << 20;
/// Segments that are kept ready ahead of the one being written.
pub const LOG_SEGMENTS_AHEAD: u32 = 2;
/// Purged segments that are kept for recycling in any case.
pub const LOG_FREE_SEGMENTS: usize = 2;
/// Recent entries of the log kept in memory after they are on the disk, in bytes; a node has `raft.log-max-cache-size`.
pub const LOG_CACHE_BYTES: u64 = 16 << 20;
/// Payloads of at least this length are read and freed in the background. A shorter one takes a millisecond or two.
pub const LONG_PAYLOAD_BYTES: u32 = 4 << 20;
