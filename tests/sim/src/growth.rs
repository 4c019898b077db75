//! The feature `growth`: a log that grows with its snapshot, with bounds so small that a few hundred entries reach them.
//!
//! Its index is sparse, and its disk is short of room at times.

use crate::coverage;
use crate::store::Store;
use crate::world::SimWorld;

/// The default of `raft.log-max-file-size`. Most snapshots are larger.
pub const LOG_BYTES: u64 = 200;
/// The entries that the log and the core remember one by one.
pub const EXACT_ENTRIES: usize = 4;
/// A disk is short of room in one of four such periods.
const PERIOD_US: u64 = 1_500_000;
/// The room of a disk that is short of it. It holds a segment, so the disk does not count as full.
const SHORT_BYTES: u64 = 128 << 20;

/// Makes the index of the log sparse, and has every entry read through it.
pub fn make_sparse(store: &mut Store) {
    store.is_sparse = true;
    store.log_mut().set_exact_entries(EXACT_ENTRIES);
    store.log_mut().set_cache_bytes(0);
}

/// Does what the thread that watches the disk does, and marks what the node has made of it.
pub fn watch_room(world: &SimWorld) {
    let is_short = (world.now_us / PERIOD_US).is_multiple_of(4);
    world.bridge.set_disk_free_bytes(if is_short { SHORT_BYTES } else { 1 << 40 });
    let snapshot = &world.bridge.status().snapshot;
    let snapshot_bytes = snapshot.size_bytes.unwrap_or(0);
    if (LOG_BYTES + 1..snapshot.due_bytes).contains(&snapshot.written_bytes) {
        coverage::mark("log grew beyond its limit");
    } else if is_short && snapshot.due_bytes == LOG_BYTES && snapshot_bytes > LOG_BYTES {
        coverage::mark("log kept short for want of room");
    }
}
