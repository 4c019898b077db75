//! The empty file `FOUNDER` in the log's directory. It is there from the creation of a cluster with several seeds until a
//! second node votes, so that a restart of the founder does not let it take writes on one disk.

use redisraft_storage::log::disk::{Disk, Mode};
use std::io;
use std::path::Path;

const NAME: &str = "FOUNDER";

pub(super) fn exists(disk: &dyn Disk, directory: &Path) -> bool {
    disk.exists(&directory.join(NAME))
}

pub(super) fn write(disk: &dyn Disk, directory: &Path) -> Result<(), String> {
    let path = directory.join(NAME);
    let write = || -> io::Result<()> {
        disk.open(&path, Mode::CreateNew)?.sync_all()?;
        disk.sync_directory(directory)
    };
    write().map_err(|error| format!("cannot create {}: {error}", path.display()))
}

/// The removal is not synced. A mark that comes back is removed again when the node finds a second voter in its log.
pub(super) fn remove(disk: &dyn Disk, directory: &Path) {
    let path = directory.join(NAME);
    if let Err(error) = disk.remove(&path) {
        log::warn!("cannot remove {}: {error}", path.display());
    }
}
