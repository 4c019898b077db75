//! The pool of purged segments that wait to be recycled, as `<n>.free`. Their blocks are allocated and written, so
//! preparing one costs a block of zeros instead of a whole file of them.
//!
//! A purge may drop tens of gigabytes. Freeing them at once would hold up the log's syncs, so that is done in steps.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use crate::log::disk::removal::Removal;
use crate::log::disk::{Disk, Mode};
use crate::log::error::LogError;
use crate::log::format::segment::{FileName, free_path, index_path, parse_file_name, segment_path};
use crate::log::limits::LOG_FREE_SEGMENTS;

/// So many bytes of purged segments are put away without a pause.
const AT_ONCE_BYTES: u64 = 256 << 20;

/// The bytes that the pool may hold beyond `LOG_FREE_SEGMENTS`, as the raft thread sets them.
#[derive(Default)]
pub struct Spare(
    /// One more than the bytes, or 0 until they are set.
    AtomicU64,
);

impl Spare {
    pub fn set(&self, bytes: u64) {
        self.0.store(bytes.saturating_add(1), Relaxed);
    }

    fn get(&self) -> Option<u64> {
        self.0.load(Relaxed).checked_sub(1)
    }
}

/// The free files of a log's directory.
pub struct Pool {
    directory: PathBuf,
    /// The full length of a segment. Only such files are kept.
    capacity: u64,
    spare: Arc<Spare>,
    /// `None` until the directory is listed. Invariant: each file is durable under this name and no other.
    free: Option<Vec<PathBuf>>,
    /// Files whose new name is not yet durable.
    renamed: Vec<PathBuf>,
    /// The purged segments that are not put away yet.
    unfinished: Range<u32>,
    /// The segments that an erasure has found in use. Neither they nor earlier ones are recycled.
    erased: Range<u32>,
    /// The free files that an erasure has found, and that are not removed yet.
    condemned: Vec<PathBuf>,
    /// Nothing is tried again before the next purge.
    has_failed: bool,
    removal: Removal,
}

impl Pool {
    pub fn new(directory: &Path, capacity: u64, spare: Arc<Spare>) -> Pool {
        Pool {
            directory: directory.to_path_buf(),
            capacity,
            spare,
            free: None,
            renamed: Vec::new(),
            unfinished: 0..0,
            erased: 0..0,
            condemned: Vec::new(),
            has_failed: false,
            removal: Removal::default(),
        }
    }

    /// The free files. The first call looks for those that an earlier process left.
    fn free(&mut self, disk: &dyn Disk) -> Result<&mut Vec<PathBuf>, LogError> {
        if self.free.is_none() {
            let directory = &self.directory;
            let names =
                disk.list(directory).map_err(|source| LogError::io("list", directory, None, source))?;
            let is_free = |name: &String| matches!(parse_file_name(name), FileName::Free(_));
            let mut free: Vec<_> =
                names.iter().filter(|name| is_free(name)).map(|name| directory.join(name)).collect();
            free.sort();
            let kept = self.most_files().max(free.len().saturating_sub(self.files_at_once()));
            for surplus in free.drain(kept.min(free.len())..) {
                remove(disk, &surplus)?;
            }
            // The files may have been renamed just before a crash.
            disk.sync_directory(directory)
                .map_err(|source| LogError::io("fsync", directory, None, source))?;
            self.free = Some(free);
        }
        Ok(self.free.as_mut().expect("just looked for"))
    }

    /// Takes a free file of `capacity` bytes; those of another length are removed.
    pub fn take(&mut self, disk: &dyn Disk, capacity: u64) -> Result<Option<PathBuf>, LogError> {
        let free = self.free(disk)?;
        while let Some(path) = free.pop() {
            if length(disk, &path)? == capacity {
                return Ok(Some(path));
            }
            remove(disk, &path)?;
        }
        Ok(None)
    }

    /// Removes all free files and purged segments at once: something else needs their space.
    pub fn clear(&mut self, disk: &dyn Disk) -> Result<(), LogError> {
        self.removal = Removal::default();
        while !self.has_failed && !self.unfinished.is_empty() {
            self.put_away(disk, self.unfinished.clone())?;
        }
        while let Some(path) = self.condemned.pop() {
            remove(disk, &path)?;
        }
        let free = self.free(disk)?;
        while let Some(path) = free.pop() {
            remove(disk, &path)?;
        }
        Ok(())
    }

    /// Recycles none of the present files any more. [`Pool::step`] removes the free ones, and the segments `in_use` are
    /// removed when they are purged.
    pub fn erase(&mut self, disk: &dyn Disk, in_use: Range<u32>) -> Result<(), LogError> {
        // The directory is listed anew, as it may have files whose removal has failed.
        (self.erased, self.free, self.has_failed) = (in_use, None, false);
        self.renamed.clear();
        self.condemned.clear();
        self.condemned = std::mem::take(self.free(disk)?);
        Ok(())
    }

    /// Whether all files that the last [`Pool::erase`] was about are removed.
    pub fn is_erased(&self) -> bool {
        let is_purged = self.erased.is_empty() || self.unfinished.end >= self.erased.end;
        is_purged && self.unfinished.is_empty() && self.condemned.is_empty()
    }

    /// Returns a taken file to the pool, unless it has been renamed by now.
    pub fn give_back(&mut self, disk: &dyn Disk, path: PathBuf) {
        if let Some(free) = self.free.as_mut().filter(|_| disk.exists(&path)) {
            free.push(path);
        }
    }

    /// Moves purged segments into the pool until it is full, and removes the others. It leaves all but the first few to
    /// [`Pool::step`]. After a failure, the next call or the next start tries again.
    pub fn put_away(&mut self, disk: &dyn Disk, sequences: Range<u32>) -> Result<(), LogError> {
        let first = if self.unfinished.is_empty() { sequences.start } else { self.unfinished.start };
        self.unfinished = first..sequences.end;
        self.has_failed = true;
        for _ in 0..self.unfinished.len().min(self.files_at_once()) {
            self.put_next_away(disk, false)?;
        }
        self.take_renamed(disk)?;
        self.has_failed = false;
        Ok(())
    }

    /// Whether [`Pool::step`] has something to do.
    pub fn has_work(&self) -> bool {
        let has_surplus = self
            .free
            .as_ref()
            .map_or(self.spare.get().is_some_and(|bytes| bytes == 0), |free| free.len() > self.most_files());
        let has_files = !self.unfinished.is_empty() || !self.condemned.is_empty() || has_surplus;
        !self.removal.is_done() || (!self.has_failed && has_files)
    }

    /// Whether a change of the spare bytes could give it something to do.
    pub fn may_get_work(&self) -> bool {
        self.free.as_ref().is_none_or(|free| free.len() > LOG_FREE_SEGMENTS)
    }

    /// Frees a few megabytes, puts one purged segment away, or unlinks one surplus file. Syncs of the log wait for each
    /// step, so the caller pauses between two.
    pub fn step(&mut self, disk: &dyn Disk) -> Result<(), LogError> {
        if !self.removal.is_done() {
            self.removal.step();
            return Ok(());
        }
        self.has_failed = true;
        let most_files = self.most_files();
        if !self.unfinished.is_empty() {
            self.put_next_away(disk, true)?;
            self.take_renamed(disk)?;
        } else if let Some(path) = self.condemned.pop() {
            self.remove(disk, &path, true)?;
        } else if self.free(disk)?.len() > most_files {
            let surplus = self.free(disk)?.pop().expect("there are some");
            self.remove(disk, &surplus, true)?;
        }
        self.has_failed = false;
        Ok(())
    }

    fn files_at_once(&self) -> usize {
        (AT_ONCE_BYTES / self.capacity).max(1) as usize
    }

    fn most_files(&self) -> usize {
        LOG_FREE_SEGMENTS + (self.spare.get().unwrap_or(0) / self.capacity) as usize
    }

    /// Makes the new names durable. Only then may their files be recycled.
    fn take_renamed(&mut self, disk: &dyn Disk) -> Result<(), LogError> {
        let directory = &self.directory;
        disk.sync_directory(directory).map_err(|source| LogError::io("fsync", directory, None, source))?;
        let renamed = std::mem::take(&mut self.renamed);
        self.free(disk)?.extend(renamed);
        Ok(())
    }

    fn put_next_away(&mut self, disk: &dyn Disk, in_steps: bool) -> Result<(), LogError> {
        let sequence = self.unfinished.start;
        let segment = segment_path(&self.directory, sequence);
        let index = index_path(&self.directory, sequence);
        // The index file goes first: without its segment it would list missing records.
        if disk.exists(&index) {
            self.remove(disk, &index, in_steps)?;
        }
        if disk.exists(&segment) {
            let waiting = self.free(disk)?.len() + self.renamed.len();
            let is_wanted = waiting < self.most_files() && sequence >= self.erased.end;
            if is_wanted && length(disk, &segment)? == self.capacity {
                let free = free_path(&self.directory, sequence);
                disk.rename(&segment, &free)
                    .map_err(|source| LogError::io("rename", &segment, None, source))?;
                self.renamed.push(free);
            } else {
                self.remove(disk, &segment, in_steps)?;
            }
        }
        self.unfinished.start += 1;
        Ok(())
    }

    fn remove(&mut self, disk: &dyn Disk, path: &Path, in_steps: bool) -> Result<(), LogError> {
        let removed = if in_steps { self.removal.unlink(disk, path) } else { disk.remove(path) };
        removed.map_err(|source| LogError::io("remove", path, None, source))
    }
}

fn length(disk: &dyn Disk, path: &Path) -> Result<u64, LogError> {
    let file = disk.open(path, Mode::Read).map_err(|source| LogError::io("open", path, None, source))?;
    file.length().map_err(|source| LogError::io("find the length of", path, None, source))
}

fn remove(disk: &dyn Disk, path: &Path) -> Result<(), LogError> {
    disk.remove(path).map_err(|source| LogError::io("remove", path, None, source))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::disk::SystemDisk;

    const CAPACITY: u64 = 64 << 20;

    /// The numbers of segments and of free files.
    fn count(directory: &Path) -> (usize, usize) {
        let names = SystemDisk.list(directory).expect("list");
        let ending = |end| names.iter().filter(|name| name.ends_with(end)).count();
        (ending(".log"), ending(".free"))
    }

    /// A pool that was given twenty purged segments. They are sparse files.
    fn purged(directory: &Path, spare: &Arc<Spare>) -> Pool {
        for sequence in 1..=20 {
            let file = std::fs::File::create(segment_path(directory, sequence)).expect("create");
            file.set_len(CAPACITY).expect("a length");
        }
        let mut pool = Pool::new(directory, CAPACITY, spare.clone());
        pool.put_away(&SystemDisk, 1..21).expect("put away");
        pool
    }

    fn finish(pool: &mut Pool) {
        while pool.has_work() {
            pool.step(&SystemDisk).expect("a step");
        }
    }

    #[test]
    fn a_long_purge_goes_in_steps_and_the_pool_follows_the_spare_bytes() {
        let (directory, spare) = (tempfile::tempdir().expect("tempdir"), Arc::new(Spare::default()));
        spare.set(8 * CAPACITY);
        let mut pool = purged(directory.path(), &spare);
        assert_eq!(count(directory.path()), (16, 4));
        pool.step(&SystemDisk).expect("a step");
        assert_eq!(count(directory.path()), (15, 5));
        finish(&mut pool);
        assert_eq!(count(directory.path()), (0, 10));

        // The next process keeps them until their room is needed.
        let mut pool = Pool::new(directory.path(), CAPACITY, spare.clone());
        finish(&mut pool);
        assert_eq!(count(directory.path()), (0, 10));
        spare.set(0);
        finish(&mut pool);
        assert_eq!(count(directory.path()), (0, 2));
    }

    #[test]
    fn a_full_disk_gets_all_purged_segments_back_at_once() {
        let directory = tempfile::tempdir().expect("tempdir");
        let mut pool = purged(directory.path(), &Arc::default());
        pool.clear(&SystemDisk).expect("clear");
        assert_eq!((count(directory.path()), pool.has_work()), ((0, 0), false));
    }
}
