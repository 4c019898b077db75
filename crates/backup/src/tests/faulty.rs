//! A disk that fails at a chosen step.

use redisraft_storage::log::disk::{Disk, DiskFile, FileHandle, Guard, Mode};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering::SeqCst};

pub struct Faults {
    /// The changes that still succeed. The next one is made by half, and no later one, as when the process is killed.
    pub steps_left: AtomicI64,
    /// Writes fail, and files can be made and removed.
    pub is_full: AtomicBool,
    /// Each write flips a bit.
    pub lies: AtomicBool,
    pub cannot_sync_names: AtomicBool,
}

impl Faults {
    pub fn none() -> Arc<Faults> {
        let (is_full, lies, cannot_sync_names) = Default::default();
        Arc::new(Faults { steps_left: i64::MAX.into(), is_full, lies, cannot_sync_names })
    }

    fn step(&self) -> io::Result<()> {
        match self.steps_left.fetch_sub(1, SeqCst) {
            1.. => Ok(()),
            _ => Err(io::ErrorKind::ReadOnlyFilesystem.into()),
        }
    }
}

/// Real files, which are never synced: no test here loses power.
pub struct FaultyDisk(pub Arc<Faults>, pub Arc<dyn Disk>);

struct FaultyFile(FileHandle, Arc<Faults>);

impl Disk for FaultyDisk {
    fn create_directory(&self, path: &Path) -> io::Result<()> {
        self.0.step().and_then(|()| self.1.create_directory(path))
    }

    fn sync_directory(&self, _: &Path) -> io::Result<()> {
        match self.0.cannot_sync_names.load(SeqCst) {
            true => Err(io::ErrorKind::TimedOut.into()),
            false => self.0.step(),
        }
    }

    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        self.1.list(path)
    }

    fn exists(&self, path: &Path) -> bool {
        self.1.exists(path)
    }

    fn open(&self, path: &Path, mode: Mode) -> io::Result<FileHandle> {
        if mode != Mode::Read {
            self.0.step()?;
        }
        Ok(Arc::new(FaultyFile(self.1.open(path, mode)?, self.0.clone())))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.0.step().and_then(|()| self.1.rename(from, to))
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.0.step().and_then(|()| self.1.remove(path))
    }

    fn lock(&self, _: &Path) -> io::Result<Option<Guard>> {
        unreachable!("backups take no lock")
    }
}

impl DiskFile for FaultyFile {
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let (FaultyFile(file, faults), mut bytes) = (self, bytes.to_vec());
        if faults.is_full.load(SeqCst) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        if faults.steps_left.load(SeqCst) == 0 {
            file.write_at(&bytes[..bytes.len() / 2], offset)?;
        }
        let middle = bytes.len() / 2;
        bytes[middle] ^= u8::from(faults.lies.load(SeqCst));
        faults.step().and_then(|()| file.write_at(&bytes, offset))
    }

    fn read_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<()> {
        self.0.read_at(bytes, offset)
    }

    fn allocate(&self, _: u64) -> io::Result<()> {
        unreachable!("backups reserve no space")
    }

    fn sync_data(&self) -> io::Result<()> {
        self.1.step()
    }

    fn sync_all(&self) -> io::Result<()> {
        self.1.step()
    }

    fn length(&self) -> io::Result<u64> {
        self.0.length()
    }
}
