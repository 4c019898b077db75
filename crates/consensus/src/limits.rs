//! The bounds of what the core sends and accepts.

/// Most entries in one AppendEntries message.
pub const MAX_ENTRIES_PER_MESSAGE: usize = 1024;
/// Longest payload of one log entry.
pub const MAX_ENTRY_BYTES: usize = (1 << 30) - (1 << 16);
/// The longest pause that one announcement can cover.
pub const MAX_PAUSE_US: u64 = 60_000_000;
