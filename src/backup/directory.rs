//! `raft.backup-dir` as it was opened, and what happens when its path comes to name another directory.
//!
//! Backups move to the new directory, as after a late mount or a replaced disk. After an unmount they wait: the path
//! then names the bare mount point, and they would fill the disk below it.

use super::error::BackupError;
use crate::log::disk::OpenDirectory;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

#[derive(Clone)]
pub(super) struct Directory {
    pub opened: Arc<OpenDirectory>,
    /// The id of its file system.
    pub device: u64,
    pub mount: Mount,
}

/// Where a directory is, without symbolic links, and where its file system is mounted.
#[derive(Clone)]
pub(super) struct Mount {
    path: PathBuf,
    point: PathBuf,
}

impl Directory {
    /// `former` is of the directory that `path` has named before.
    pub fn open(path: &Path, former: Option<&Mount>) -> Result<Directory, BackupError> {
        let open = || {
            let (opened, path) = (Arc::new(OpenDirectory::at(path)?), path.canonicalize()?);
            let device = path.metadata()?.dev();
            let is_on_device = |path: &&Path| path.metadata().is_ok_and(|about| about.dev() == device);
            let point = path.ancestors().take_while(is_on_device).last().unwrap_or(&path).to_path_buf();
            opened.check().map_err(io::Error::other)?;
            match former.filter(|it| it.path == path && it.point != point && it.point.starts_with(&point)) {
                None => Ok(Directory { opened, device, mount: Mount { path, point } }),
                Some(former) => Err(io::Error::other(format!(
                    "{} is no longer mounted. Mount it again, or restart the node to use the disk below it",
                    former.point.display()
                ))),
            }
        };
        open().map_err(BackupError::io("use the directory", path))
    }

    /// Returns `None` if the file system does not say.
    pub fn free_bytes(&self) -> Option<u64> {
        self.opened.space().ok().filter(|space| space.total_bytes > 0).map(|space| space.free_bytes)
    }
}
