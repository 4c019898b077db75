//! The temporary directory of a sandbox.
//!
//! The supervisor holds a lock on it. A directory that has the mark and no lock is left from a supervisor that was killed,
//! or from before a reboot.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use nix::unistd::geteuid;
use redisraft_text::random_hex;

use crate::Result;
use crate::cli::NAME;

/// This file is made after the lock is taken. A directory without it is just being made, or is no sandbox's.
const MARK: &str = "deleted-when-the-sandbox-ends";

/// Removed when it is dropped.
pub struct Directory {
    path: PathBuf,
    _lock: File,
}

impl Directory {
    pub fn create() -> Result<Self> {
        let path = std::env::temp_dir().join(format!("{NAME}-{}", random_hex(4)?));
        let create = || -> io::Result<Self> {
            let path = std::path::absolute(&path)?;
            DirBuilder::new().mode(0o700).create(&path)?;
            let lock = File::open(&path).and_then(|lock| lock.lock().map(|()| lock));
            let directory = Self { _lock: lock.inspect_err(|_| drop(fs::remove_dir(&path)))?, path };
            File::create(directory.path.join(MARK))?;
            Ok(directory)
        };
        create().map_err(|error| {
            format!("cannot create {}: {error}. Set TMPDIR to a directory that you may write", path.display())
        })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.path);
    }
}

/// Removes the directories of this user's sandboxes that no longer run.
pub fn remove_abandoned() {
    for entry in fs::read_dir(std::env::temp_dir()).into_iter().flatten().flatten() {
        // The metadata of an entry is not that of a link's target.
        let is_own = entry.file_name().to_string_lossy().starts_with(NAME)
            && entry.metadata().is_ok_and(|found| found.is_dir() && found.uid() == geteuid().as_raw());
        let path = entry.path();
        if is_own && path.join(MARK).exists() && File::open(&path).is_ok_and(|lock| lock.try_lock().is_ok()) {
            let _ = fs::remove_dir_all(path);
        }
    }
}
