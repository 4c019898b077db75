//! The size and free space of the log's file system, for `INFO` and the peers. A thread asks, because a stalled disk
//! may block the call.

use crate::node::bridge::Bridge;
use nix::sys::statvfs::statvfs;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::Arc;
use std::time::Duration;

const PERIOD: Duration = Duration::from_secs(1);

static FREE_BYTES: AtomicU64 = AtomicU64::new(0);
static TOTAL_BYTES: AtomicU64 = AtomicU64::new(0);

/// The free and the total bytes, if they are known.
pub fn current() -> Option<(u64, u64)> {
    let total = TOTAL_BYTES.load(Ordering::SeqCst);
    (total > 0).then(|| (FREE_BYTES.load(Ordering::SeqCst), total))
}

pub fn watch(log_directory: PathBuf, bridge: Arc<Bridge>) -> Result<(), String> {
    let watch = move || loop {
        // The directory itself exists only in a cluster.
        if let Some(disk) = log_directory.ancestors().find_map(|path| statvfs(path).ok()) {
            let free_bytes = disk.blocks_available() * disk.fragment_size();
            bridge.set_disk_free_bytes(free_bytes);
            FREE_BYTES.store(free_bytes, Ordering::SeqCst);
            TOTAL_BYTES.store(disk.blocks() * disk.fragment_size(), Ordering::SeqCst);
        }
        std::thread::sleep(PERIOD);
    };
    let thread = std::thread::Builder::new().name("raft-disk-space".into()).spawn(watch);
    thread.map(drop).map_err(|error| format!("cannot start a thread: {error}"))
}
