//! Remembers the loads of a snapshot that the server has begun and not finished. A server exits or crashes on a dump that
//! it cannot load, so only the next process can act on that.
//!
//! The length of one file is the count. It is not synced, because a loss of power says nothing about a snapshot.

use super::loader::NotLoaded;
use crate::log::disk::{Disk, Mode};
use std::io;
use std::path::Path;

pub(super) const LOADS: &str = "snapshot-loads";

/// What a start finds out about the loads of earlier processes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PastLoads {
    /// How many processes in a row have ended during a load.
    pub unfinished: u64,
    /// Why the loader has not read the newest snapshot. The loader is asked only after an unfinished load.
    pub failure: Option<NotLoaded>,
}

pub(super) fn count(disk: &dyn Disk, directory: &Path) -> io::Result<u64> {
    let path = directory.join(LOADS);
    match disk.exists(&path) {
        // A full disk may have had no room for the first byte.
        true => Ok(disk.open(&path, Mode::Read)?.length()?.max(1)),
        false => Ok(0),
    }
}

/// Records one more load after the `unfinished` ones of earlier processes.
pub(super) fn begin(disk: &dyn Disk, directory: &Path, unfinished: u64) -> io::Result<()> {
    let path = directory.join(LOADS);
    let mode = if disk.exists(&path) { Mode::Write } else { Mode::CreateNew };
    disk.open(&path, mode)?.write_at(b"\n", unfinished)
}
