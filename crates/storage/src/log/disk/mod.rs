//! Every system call of the log, behind a trait, so that tests can make the n-th one fail.

pub mod bad_blocks;
pub(super) mod file_in_use;
pub(super) mod map;
pub mod memory;
mod open_directory;
mod place;
pub(crate) mod removal;

use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use nix::fcntl::{FallocateFlags, PosixFadviseAdvice, fallocate, posix_fadvise};
use nix::unistd::{Whence, lseek};

use crate::halt::{self, AtWork};
use file_in_use::is_unseen;
use map::Mapping;
pub use open_directory::{Displaced, OpenDirectory, Space};
use place::Place;

/// Unit of writing: a batch is padded to a multiple of this.
pub const BLOCK_BYTES: usize = 4096;

/// The largest unit of the page cache: a huge page, which has 512 MiB on an arm64 kernel with pages of 64 KiB.
const LARGEST_FOLIO_BYTES: u64 = if cfg!(target_arch = "x86_64") { 2 << 20 } else { 512 << 20 };

/// A lock, held until dropped.
pub type Guard = Box<dyn Send + Sync>;
/// An open file.
pub type FileHandle = Arc<dyn DiskFile>;

/// How a file is opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// Must exist; never written.
    Read,
    /// Must exist.
    Write,
    /// Must exist. `write_durable_at` bypasses the page cache if the file system allows it.
    Direct,
    /// Must exist; never written. Reads bypass the page cache if the file system allows it.
    Uncached,
    /// Must not exist yet; readable by its owner only (META holds the cluster secret).
    CreateNew,
}

/// A file system, as far as the log needs one. Paths are complete.
pub trait Disk: Send + Sync {
    /// Makes the directory and its parents; it is no error if they exist.
    fn create_directory(&self, path: &Path) -> io::Result<()>;
    /// Makes created, renamed and removed names durable.
    fn sync_directory(&self, path: &Path) -> io::Result<()>;
    /// The names in a directory, in no order.
    fn list(&self, path: &Path) -> io::Result<Vec<String>>;
    fn exists(&self, path: &Path) -> bool;
    fn open(&self, path: &Path, mode: Mode) -> io::Result<FileHandle>;
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    fn remove(&self, path: &Path) -> io::Result<()>;
    /// Takes the exclusive lock of a file, creating it if needed, and writes this process's id into it. Returns `None`
    /// if the lock is already held.
    fn lock(&self, path: &Path) -> io::Result<Option<Guard>>;
    /// Time since some fixed moment: for periods and for statistics. It never goes back.
    fn now(&self) -> Duration {
        static START: OnceLock<Instant> = OnceLock::new();
        START.get_or_init(Instant::now).elapsed()
    }
    /// Waits before a full disk is tried again. Returns `false` if this disk cannot wait, because its time is
    /// simulated.
    fn pause(&self, _: Duration) -> bool {
        false
    }
    /// Returns a guard to hold while a thread changes files. Once the server is crashing, nothing may be changed: a
    /// simulated disk then returns `None`, and a real one never returns.
    fn begin_work(&self) -> Option<AtWork> {
        Some(AtWork::begin())
    }
    /// A random number, for the salt of a segment.
    fn random(&self) -> io::Result<u32> {
        getrandom::u32().map_err(|error| io::Error::other(error.to_string()))
    }
}

/// The directory that must be synced to make a file's name durable.
pub fn parent_of(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// An open file. Writes and reads are whole or an error.
pub trait DiskFile: Send + Sync {
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;
    /// Writes whole blocks from block-aligned memory. They are on stable storage on return, but earlier writes need not
    /// be.
    fn write_durable_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.write_at(bytes, offset)?;
        self.sync_data()
    }
    /// With `Mode::Uncached`, only whole blocks can be read, into block-aligned memory.
    fn read_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<()>;
    /// Reserves disk space for the first `length` bytes and makes the file at least this long. If space runs out, the
    /// file is left as it was.
    fn allocate(&self, length: u64) -> io::Result<()>;
    /// Whether a part of the file has no space on the disk, as after `allocate` on a file system that cannot reserve any.
    fn is_sparse(&self) -> bool {
        false
    }
    /// The offset of the first block that has never been written, or `None` if none is known. It may drop the file from
    /// the page cache.
    fn first_unwritten(&self) -> Option<u64> {
        None
    }
    /// fdatasync: everything written is on stable storage.
    fn sync_data(&self) -> io::Result<()>;
    /// fsync: the file's metadata too.
    fn sync_all(&self) -> io::Result<()>;
    fn length(&self) -> io::Result<u64>;
    /// Drops the clean pages from `offset` on from the page cache, so that they are read from the disk. Earlier pages
    /// may be dropped too.
    fn forget_cached(&self, _offset: u64) -> io::Result<()> {
        Ok(())
    }
    /// Frees the space beyond `length` of a removed file. Fails if the file still has a name or another user. A disk
    /// may defer this until the file is closed.
    fn give_back(&self, _length: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Maps the file at its current length. Returns `None` if it cannot be mapped.
    fn map(&self) -> Option<Mapping> {
        None
    }
}

/// The disk of the operating system. It looks each path up anew; [`OpenDirectory`] does not.
pub struct SystemDisk;

struct SystemFile {
    file: File,
    /// The same file, opened with O_DIRECT and O_DSYNC: a write is one call that copies nothing. The kernel keeps
    /// reads of the file coherent with it.
    direct: Option<File>,
    /// Reads show what is on the disk, not what is in the page cache.
    uncached: bool,
}

impl SystemFile {
    /// Drops these bytes from the page cache; `length` 0 means up to the end. The kernel keeps a page or folio that a range
    /// covers only in part, so the range is widened.
    fn drop_cached(&self, offset: u64, length: u64) -> io::Result<()> {
        let start = offset - offset % LARGEST_FOLIO_BYTES;
        let end = if length == 0 { start } else { (offset + length).next_multiple_of(LARGEST_FOLIO_BYTES) };
        let advice = PosixFadviseAdvice::POSIX_FADV_DONTNEED;
        Ok(posix_fadvise(&self.file, start as i64, (end - start) as i64, advice)?)
    }
}

impl Disk for SystemDisk {
    fn pause(&self, duration: Duration) -> bool {
        std::thread::sleep(duration);
        halt::pass();
        true
    }

    fn create_directory(&self, path: &Path) -> io::Result<()> {
        Place::of(path).create_directory()
    }

    fn sync_directory(&self, path: &Path) -> io::Result<()> {
        Place::of(path).sync_directory()
    }

    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        Place::of(path).list()
    }

    fn exists(&self, path: &Path) -> bool {
        Place::of(path).exists()
    }

    fn open(&self, path: &Path, mode: Mode) -> io::Result<FileHandle> {
        Place::of(path).open(mode)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        Place::of(from).rename(Place::of(to))
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        Place::of(path).remove()
    }

    fn lock(&self, path: &Path) -> io::Result<Option<Guard>> {
        Place::of(path).lock()
    }
}

impl DiskFile for SystemFile {
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.file.write_all_at(bytes, offset)
    }

    fn write_durable_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        match &self.direct {
            Some(direct) => direct.write_all_at(bytes, offset),
            None => {
                self.file.write_all_at(bytes, offset)?;
                self.file.sync_data()
            }
        }
    }

    fn read_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<()> {
        if !self.uncached {
            return self.file.read_exact_at(bytes, offset);
        }
        if let Some(direct) = &self.direct {
            return direct.read_exact_at(bytes, offset);
        }
        self.drop_cached(offset, bytes.len() as u64)?;
        self.file.read_exact_at(bytes, offset)
    }

    fn allocate(&self, length: u64) -> io::Result<()> {
        let former = self.length()?;
        let allocated = loop {
            match fallocate(&self.file, FallocateFlags::empty(), 0, length as i64) {
                Err(nix::errno::Errno::EINTR) => {}
                result => break result,
            }
        };
        match allocated {
            Ok(()) => Ok(()),
            // Some file systems cannot reserve, which `is_sparse` then shows.
            Err(nix::errno::Errno::EOPNOTSUPP) => self.file.set_len(length.max(former)),
            Err(errno) => {
                // The file system keeps the blocks that it had already allocated. They are the last free ones, so
                // release them.
                self.file.set_len(former)?;
                Err(errno.into())
            }
        }
    }

    fn is_sparse(&self) -> bool {
        self.file.metadata().map_or(true, |about| about.blocks() * 512 < about.len())
    }

    fn first_unwritten(&self) -> Option<u64> {
        // An unwritten block counts as data while the page cache has its zeros.
        self.drop_cached(0, 0).ok()?;
        let offset = lseek(&self.file, 0, Whence::SeekHole).ok()? as u64;
        (offset < self.length().ok()?).then_some(offset)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn sync_all(&self) -> io::Result<()> {
        self.file.sync_all()
    }

    fn length(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn forget_cached(&self, offset: u64) -> io::Result<()> {
        self.drop_cached(offset, 0)
    }

    fn give_back(&self, length: u64) -> io::Result<()> {
        match is_unseen(&self.file) {
            true => self.file.set_len(length),
            false => Err(io::ErrorKind::ResourceBusy.into()),
        }
    }

    fn map(&self) -> Option<Mapping> {
        // A mapping would show the page cache, which this reader wants to bypass.
        if self.uncached {
            return None;
        }
        Mapping::of(&self.file).ok()
    }
}
