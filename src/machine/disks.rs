//! Watches the directories of the log and of the server: whether their paths still name them, and the space for the log.
//! A thread asks, because a stalled disk may block the calls.

use crate::log::disk::{Displaced, OpenDirectory};
use crate::model::bridge::findings::Hazard;
use crate::model::bridge::Bridge;
use crate::model::log_disk::LogDisk;
use crate::threads;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::Arc;
use std::time::Duration;

const PERIOD: Duration = Duration::from_secs(1);

/// The server is not stopped: after a removal its memory may hold the last copy of the data.
const WITHOUT_LOG: &str =
    "A restart would not find this log, so the node acknowledges nothing and does not lead. Put the directory back, or \
     restart the server with what is there now";

static FREE_BYTES: AtomicU64 = AtomicU64::new(0);
static TOTAL_BYTES: AtomicU64 = AtomicU64::new(0);

/// The free and the total bytes of the log's file system, if they are known.
pub fn space() -> Option<(u64, u64)> {
    let total = TOTAL_BYTES.load(Ordering::SeqCst);
    (total > 0).then(|| (FREE_BYTES.load(Ordering::SeqCst), total))
}

pub fn watch(log: Arc<LogDisk>, bridge: Arc<Bridge>) -> Result<(), String> {
    let mut working_directory = None;
    let watch = move || loop {
        let displaced =
            log.check().err().map(|displaced| format!("the log's directory {displaced}. {WITHOUT_LOG}"));
        bridge.findings.set_hazard(Hazard::LogDirectory, displaced);
        if let Some(space) = log.space() {
            bridge.set_disk_free_bytes(space.free_bytes);
            FREE_BYTES.store(space.free_bytes, Ordering::SeqCst);
            TOTAL_BYTES.store(space.total_bytes, Ordering::SeqCst);
        }
        let displaced = check_working_directory(&mut working_directory).err().map(|displaced| {
            format!("the server's dir {displaced}. The server goes on in the former one, which a restart would not find")
        });
        bridge.findings.set_hazard(Hazard::ServerDirectory, displaced);
        std::thread::sleep(PERIOD);
    };
    threads::spawn("raft-disk-space", watch)?;
    Ok(())
}

/// The server's `dir` is its working directory, which it keeps whatever happens to the path. `known` is that directory
/// at the last look; `CONFIG SET dir` makes it another one.
fn check_working_directory(known: &mut Option<(Identity, OpenDirectory)>) -> Result<(), Displaced> {
    let Ok(identity) = Path::new(".").metadata().map(|about| (about.dev(), about.ino())) else {
        return Ok(());
    };
    if known.as_ref().is_none_or(|(former, _)| *former != identity) {
        *known =
            std::env::current_dir().and_then(|path| OpenDirectory::at(&path)).ok().map(|it| (identity, it));
    }
    known.as_ref().map_or(Ok(()), |(_, directory)| directory.check())
}

/// The numbers of a device and an inode.
type Identity = (u64, u64);
