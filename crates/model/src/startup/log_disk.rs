//! The disk of a node's log, which holds the log's directory for as long as there is a log in it.
//!
//! Segments, META, snapshots and the marks of a takeover are all written through it, so they never land in another
//! directory that has got the same path. Without a log nothing is held, so the disk can be unmounted or replaced.

use redisraft_storage::log::Log;
use redisraft_storage::log::disk::{
    Disk, Displaced, FileHandle, Guard, Mode, OpenDirectory, Space, SystemDisk, parent_of,
};
use redisraft_storage::log::memory::MemoryDisk;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

pub struct LogDisk {
    path: PathBuf,
    /// With `raft.persist no`.
    memory: Option<Arc<MemoryDisk>>,
    held: Mutex<Option<Arc<OpenDirectory>>>,
}

impl LogDisk {
    pub fn new(path: &Path, persists: bool) -> LogDisk {
        let memory = (!persists).then(|| Arc::new(MemoryDisk::new(path)));
        LogDisk { path: path.into(), memory, held: Mutex::default() }
    }

    fn held(&self) -> MutexGuard<'_, Option<Arc<OpenDirectory>>> {
        self.held.lock().expect("no holder of this lock can panic")
    }

    fn current(&self) -> Arc<dyn Disk> {
        match (&self.memory, self.held().clone()) {
            (Some(memory), _) => memory.clone(),
            (None, Some(directory)) => directory,
            (None, None) => Arc::new(SystemDisk),
        }
    }

    /// Holds the directory that the path names now.
    pub fn hold(&self) -> Result<(), String> {
        let directory = OpenDirectory::at(&self.path).map_err(|error| self.failed("open", error))?;
        *self.held() = Some(Arc::new(directory));
        Ok(())
    }

    /// Makes and holds the directory of a new log. Fails if there is a log, which is then none of this process's.
    pub fn hold_vacant(&self) -> Result<(), String> {
        if self.memory.is_some() {
            return Ok(());
        }
        self.release();
        let made = SystemDisk.create_directory(&self.path);
        made.and_then(|()| SystemDisk.sync_directory(parent_of(&self.path)))
            .map_err(|error| self.failed("create", error))?;
        self.hold()?;
        self.check_vacant().inspect_err(|_| drop(self.release()))
    }

    /// Fails if a log has appeared since the start.
    pub fn check_vacant(&self) -> Result<(), String> {
        match self.memory.is_none() && Log::exists_on(self, &self.path) {
            false => Ok(()),
            true => Err(format!(
                "{} already holds a log, which this server has not opened: if its disk was mounted late, restart the \
                 server; if it is another server's, choose another raft.log-filename",
                self.path.display()
            )),
        }
    }

    fn failed(&self, verb: &str, error: io::Error) -> String {
        format!(
            "cannot {verb} {}: {error}; check raft.log-filename, the server's dir and its rights",
            self.path.display()
        )
    }

    /// Whether a log in the directory is this process's own.
    pub fn is_held(&self) -> bool {
        self.memory.is_some() || self.held().is_some()
    }

    /// Lets the directory go, and returns it for the last steps.
    pub fn release(&self) -> Option<Arc<OpenDirectory>> {
        self.held().take()
    }

    /// Checks that a restart would find the held directory. Blocks while the disk does.
    pub fn check(&self) -> Result<(), Displaced> {
        let Some(directory) = self.held().clone() else { return Ok(()) };
        // A directory is released before the node itself moves it away.
        let is_still_held = || self.held().as_ref().is_some_and(|held| Arc::ptr_eq(held, &directory));
        directory.check().or_else(|displaced| if is_still_held() { Err(displaced) } else { Ok(()) })
    }

    /// The space where the log is, or would be made. Blocks while the disk does.
    pub fn space(&self) -> Option<Space> {
        let held = self.held().clone();
        let nearest = || self.path.ancestors().find_map(|path| OpenDirectory::at(path).ok().map(Arc::new));
        held.or_else(nearest)?.space().ok()
    }

    /// The number of the file system that the log's path names. Blocks while the disk does.
    pub fn device(&self) -> Option<u64> {
        self.path.metadata().ok().map(|about| about.dev())
    }
}

impl Disk for LogDisk {
    fn pause(&self, duration: Duration) -> bool {
        SystemDisk.pause(duration)
    }

    fn create_directory(&self, path: &Path) -> io::Result<()> {
        self.current().create_directory(path)
    }

    fn sync_directory(&self, path: &Path) -> io::Result<()> {
        self.current().sync_directory(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        self.current().list(path)
    }

    fn exists(&self, path: &Path) -> bool {
        self.current().exists(path)
    }

    fn open(&self, path: &Path, mode: Mode) -> io::Result<FileHandle> {
        self.current().open(path, mode)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.current().rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.current().remove(path)
    }

    fn lock(&self, path: &Path) -> io::Result<Option<Guard>> {
        self.current().lock(path)
    }
}
