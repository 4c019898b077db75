//! Makes segments ahead of need: allocated, synced and named, so that an append is one `pwrite` into space that exists.
//! A full disk shows up here first.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use super::zeros;
use crate::log::disk::{BLOCK_BYTES, Disk, FileHandle, Mode};
use crate::log::error::LogError;
use crate::log::format::index_file;
use crate::log::format::segment::{SEGMENT_HEADER_BYTES, index_path, segment_path, temporary_path};

/// Length of the first segment of a log.
const FIRST_SEGMENT_BYTES: u64 = 1 << 20;

/// A segment file that is ready to be written: its name and space are durable, and so is its header of zeros.
pub struct Prepared {
    pub sequence: u32,
    pub capacity: u64,
    /// The salt of the index file, which the segment header takes over.
    pub salt: u32,
    /// Whether stale bytes follow the header.
    pub recycled: bool,
    /// The blocks from this offset on are only allocated. It decides only where zeros are worth writing.
    pub unwritten_from: u64,
    pub path: PathBuf,
    pub file: FileHandle,
    pub index_path: PathBuf,
    pub index_file: FileHandle,
}

/// The length of segment `sequence`. The first segments are short, so that a new log is ready at once and takes little
/// space.
pub fn planned_bytes(sequence: u32, segment_bytes: u64) -> u64 {
    let doublings = 2 * sequence.saturating_sub(1).min(8);
    segment_bytes.min(FIRST_SEGMENT_BYTES << doublings)
}

/// Makes segment files in a directory.
pub struct Maker<'d> {
    pub disk: &'d dyn Disk,
    pub directory: &'d Path,
    /// How the segments are opened for writing.
    pub mode: Mode,
}

impl Maker<'_> {
    /// Creates segment `sequence` under a temporary name, renames it and syncs the directory. After a failure or a stop
    /// the partial file is removed, to free its space.
    pub fn make(&self, sequence: u32, capacity: u64, stop: &AtomicBool) -> Result<Prepared, LogError> {
        self.make_with_zeros(sequence, capacity, SEGMENT_HEADER_BYTES as u64, stop)
    }

    /// Makes the first segment of a log, which no earlier batch can earn its zeros. They are written before it has its
    /// name, because a segment without META must not show any data after a crash.
    pub fn make_first(&self, sequence: u32, capacity: u64) -> Result<Prepared, LogError> {
        self.make_with_zeros(sequence, capacity, capacity, &AtomicBool::new(false))
    }

    fn make_with_zeros(
        &self,
        sequence: u32,
        capacity: u64,
        zero_bytes: u64,
        stop: &AtomicBool,
    ) -> Result<Prepared, LogError> {
        let path = segment_path(self.directory, sequence);
        let temporary = temporary_path(&path);
        if self.disk.exists(&temporary) {
            self.disk
                .remove(&temporary)
                .map_err(|source| LogError::io("remove", &temporary, None, source))?;
        }
        let file = self
            .disk
            .open(&temporary, Mode::CreateNew)
            .map_err(|source| LogError::io("create", &temporary, None, source))?;
        let allocated =
            file.allocate(capacity).map_err(|source| LogError::io("allocate", &temporary, capacity, source));
        let blank = allocated.and_then(|()| self.write_first_zeros(&temporary, capacity, zero_bytes, stop));
        let named = blank.and_then(|unwritten_from| {
            self.name(&temporary, sequence, false).map(|prepared| Prepared { unwritten_from, ..prepared })
        });
        if named.is_err() && self.disk.exists(&temporary) {
            // If this fails too, the next start removes the file. The first error is the one to report.
            let _ = self.disk.remove(&temporary);
        }
        named
    }

    /// Writes the zeros that a new file must have, syncs it, and returns where they end.
    ///
    /// The header is always written, so that no crash can show a former file's header in its place. If the file system
    /// has reserved no space, the whole file is written: a batch that finds the disk full would hold up the purge.
    fn write_first_zeros(
        &self,
        path: &Path,
        capacity: u64,
        zero_bytes: u64,
        stop: &AtomicBool,
    ) -> Result<u64, LogError> {
        // Zeros in the page cache would cost memory, and each direct append would have to drop some of them.
        let file =
            self.disk.open(path, self.mode).map_err(|source| LogError::io("open", path, None, source))?;
        let end = if file.is_sparse() { capacity } else { zero_bytes };
        let written = zeros::write(&file, path, 0..end, stop)?;
        if stop.load(Ordering::Relaxed) {
            let source = std::io::Error::other("the log is being closed");
            return Err(LogError::io("go on with", path, written, source));
        }
        file.sync_all().map_err(|source| LogError::io("fsync", path, None, source))?;
        Ok(end)
    }

    /// Turns a purged segment into segment `sequence`. Its header is zeroed and synced before the rename, which
    /// invalidates its records.
    pub fn recycle(&self, free: &Path, sequence: u32) -> Result<Prepared, LogError> {
        let file =
            self.disk.open(free, Mode::Write).map_err(|source| LogError::io("open", free, None, source))?;
        file.write_at(&[0; SEGMENT_HEADER_BYTES], 0)
            .map_err(|source| LogError::io("write zeros to", free, 0, source))?;
        file.sync_data().map_err(|source| LogError::io("fdatasync", free, 0, source))?;
        self.name(free, sequence, true)
    }

    /// Removes prepared segment `sequence`, if it is there. It must be the last one, because names have no gaps.
    pub fn discard(&self, sequence: u32) -> Result<(), LogError> {
        // The reverse of `name`, so that a crash leaves nothing that it could not leave there.
        for path in [segment_path(self.directory, sequence), index_path(self.directory, sequence)] {
            if self.disk.exists(&path) {
                self.disk.remove(&path).map_err(|source| LogError::io("remove", &path, None, source))?;
                let synced = self.disk.sync_directory(self.directory);
                synced.map_err(|source| LogError::io("fsync", self.directory, None, source))?;
            }
        }
        Ok(())
    }

    /// Gives a file that is ready the name of segment `sequence`, and an index file.
    fn name(&self, from: &Path, sequence: u32, recycled: bool) -> Result<Prepared, LogError> {
        let path = segment_path(self.directory, sequence);
        let (salt, index_file) = self.new_index(sequence)?;
        self.disk.rename(from, &path).map_err(|source| LogError::io("rename", from, None, source))?;
        self.open(path, sequence, recycled, (salt, index_file))
    }

    /// Takes over a prepared segment of an earlier process. The caller has checked that its header is zeros, and its
    /// body too unless it is `recycled`.
    pub fn adopt(&self, sequence: u32, recycled: bool) -> Result<Prepared, LogError> {
        let index = self.new_index(sequence)?;
        self.open(segment_path(self.directory, sequence), sequence, recycled, index)
    }

    fn open(
        &self,
        path: PathBuf,
        sequence: u32,
        recycled: bool,
        (salt, index_file): (u32, FileHandle),
    ) -> Result<Prepared, LogError> {
        let directory = self.directory;
        self.disk
            .sync_directory(directory)
            .map_err(|source| LogError::io("fsync", directory, None, source))?;
        let open = || {
            let file = self.disk.open(&path, self.mode)?;
            Ok((file.length()?, file))
        };
        let (capacity, file) = open().map_err(|source| LogError::io("open", &path, None, source))?;
        let index_path = index_path(directory, sequence);
        let unwritten_from = file.first_unwritten().map_or(capacity, |at| at - at % BLOCK_BYTES as u64);
        Ok(Prepared {
            sequence,
            capacity,
            salt,
            recycled,
            unwritten_from,
            path,
            file,
            index_path,
            index_file,
        })
    }

    /// Creates a fresh index file with a new salt.
    fn new_index(&self, sequence: u32) -> Result<(u32, FileHandle), LogError> {
        let path = index_path(self.directory, sequence);
        let salt =
            self.disk.random().map_err(|source| LogError::io("get random bytes for", &path, None, source))?;
        let file = index_file::replace(self.disk, &path, &index_file::encode_header(salt, sequence))?;
        Ok((salt, file))
    }
}

impl Prepared {
    /// Makes room for an entry that is larger than a segment. The space is only reserved - it reads as zeros - as the
    /// entry is written at once; but the length must be durable before a header can be that names it.
    pub fn grow(&mut self, capacity: u64) -> Result<(), LogError> {
        assert!(capacity > self.capacity, "segments only grow");
        let allocated = self.file.allocate(capacity);
        allocated.map_err(|source| LogError::io("allocate", &self.path, capacity, source))?;
        self.file.sync_all().map_err(|source| LogError::io("fsync", &self.path, None, source))?;
        self.capacity = capacity;
        Ok(())
    }
}
