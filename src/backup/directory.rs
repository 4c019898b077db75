//! `raft.backup-dir` as it was opened, and what happens when its path comes to name another directory.
//!
//! Backups move to the new directory, as after a late mount or a replaced disk. After an unmount they wait: the path
//! then names the bare mount point, and they would fill the disk below it.

use super::error::BackupError;
use crate::log::disk::{Disk, Displaced, OpenDirectory};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub trait Directory {
    /// What reads and writes in it.
    fn disk(&self) -> Arc<dyn Disk>;
    /// Fails if its path names another directory by now.
    fn check(&self) -> Result<(), Displaced>;
    /// Returns `None` if the file system does not say.
    fn free_bytes(&self) -> Option<u64>;
    /// Whether the log is on the same file system.
    fn is_beside_log(&self) -> bool;
}

pub(super) struct SystemDirectory {
    opened: Arc<OpenDirectory>,
    /// The id of its file system.
    device: u64,
    log_directory: PathBuf,
}

/// Where a directory is, without symbolic links, and where its file system is mounted.
pub struct Mount {
    path: PathBuf,
    point: PathBuf,
}

impl SystemDirectory {
    /// `mount` is that of the directory which `path` has named before, and becomes that of this one.
    pub fn open(path: &Path, mount: &mut Option<Mount>, log_directory: &Path) -> Result<Self, BackupError> {
        let mut open = || {
            let (opened, path) = (Arc::new(OpenDirectory::at(path)?), path.canonicalize()?);
            let device = path.metadata()?.dev();
            let is_on_device = |path: &&Path| path.metadata().is_ok_and(|about| about.dev() == device);
            let point = path.ancestors().take_while(is_on_device).last().unwrap_or(&path).to_path_buf();
            opened.check().map_err(io::Error::other)?;
            match mount
                .as_ref()
                .filter(|it| it.path == path && it.point != point && it.point.starts_with(&point))
            {
                None => {
                    *mount = Some(Mount { path, point });
                    Ok(SystemDirectory { opened, device, log_directory: log_directory.into() })
                }
                Some(former) => Err(io::Error::other(format!(
                    "{} is no longer mounted. Mount it again, or restart the node to use the disk below it",
                    former.point.display()
                ))),
            }
        };
        open().map_err(BackupError::io("use the directory", path))
    }
}

impl Directory for SystemDirectory {
    fn disk(&self) -> Arc<dyn Disk> {
        self.opened.clone()
    }

    fn check(&self) -> Result<(), Displaced> {
        self.opened.check()
    }

    fn is_beside_log(&self) -> bool {
        self.log_directory.metadata().is_ok_and(|about| about.dev() == self.device)
    }

    fn free_bytes(&self) -> Option<u64> {
        self.opened.space().ok().filter(|space| space.total_bytes > 0).map(|space| space.free_bytes)
    }
}
