//! Fills the next segment with zeros, as far as that pays.
//!
//! A new segment is only allocated. The first write to each of its blocks also changes the file's metadata, which the
//! sync must then write too. Zeros that are written in advance spare a batch that cost, but the disk takes each byte
//! twice. That pays for small batches and not for large ones. So each small batch *earns* the next segment some zeros,
//! which the helper writes in the background. They thus come at the pace of the log, and never in a burst that would
//! use up the throughput of a virtual disk.
//!
//! The zeros change nothing that a read or a recovery sees, and a segment is used whether it is filled or not.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, LazyLock, Mutex};

use super::huge_page::{HUGE_PAGE_BYTES, HugePage};
use crate::limits::DISK_CHUNK_BYTES;
use crate::log::disk::FileHandle;
use crate::log::error::LogError;

/// The buffer from which segments are filled. It takes no memory, because the kernel maps its own page of zeros for
/// memory that is only read.
static ZEROS: LazyLock<HugePage> = LazyLock::new(HugePage::new);
const _: () = assert!(DISK_CHUNK_BYTES <= HUGE_PAGE_BYTES as u64);

/// A batch of this size earns no zeros, as they would cost the disk more time than they save.
const LARGE_BATCH_BYTES: u64 = 64 << 10;
/// The next segment is filled when small batches have used so much of the active one.
const FULL_AT_PERCENT: u64 = 75;

/// Writes zeros to a range of whole blocks, until `stop` is set. Returns the number of bytes written. Each chunk is
/// synced, because an append waits for all earlier writes to the disk.
pub fn write(file: &FileHandle, path: &Path, range: Range<u64>, stop: &AtomicBool) -> Result<u64, LogError> {
    let zeros = &ZEROS[..DISK_CHUNK_BYTES as usize];
    let mut offset = range.start;
    while offset < range.end && !stop.load(Relaxed) {
        let length = DISK_CHUNK_BYTES.min(range.end - offset);
        file.write_durable_at(&zeros[..length as usize], offset)
            .map_err(|source| LogError::io("write zeros to", path, offset, source))?;
        offset += length;
    }
    Ok(offset - range.start)
}

/// A prepared segment that may be given zeros.
struct Target {
    /// Locked while zeros are written.
    file: Mutex<FileHandle>,
    path: PathBuf,
    is_ended: AtomicBool,
}

/// Zeros for the helper to write.
pub struct Order {
    target: Arc<Target>,
    range: Range<u64>,
}

impl Order {
    /// Returns the number of bytes written. After a failure the segment gets no more zeros.
    pub fn carry_out(self) -> Result<u64, LogError> {
        let Target { file, path, is_ended } = self.target.as_ref();
        write(&crate::log::lock(file), path, self.range, is_ended)
            .inspect_err(|_| is_ended.store(true, Relaxed))
    }
}

/// The filling of one prepared segment, as the sync thread sees it.
///
/// Invariant: once this is dropped, no [`Order`] writes to the segment. Only then may records be written to it.
pub struct Filling {
    target: Arc<Target>,
    capacity: u64,
    /// The blocks before this offset are written, or their zeros are ordered.
    ordered: u64,
    /// The offset up to which zeros have been earned.
    earned: u64,
}

impl Filling {
    /// `unwritten` is the part of the file that is only allocated, up to its end.
    pub fn new(file: FileHandle, path: PathBuf, unwritten: Range<u64>) -> Filling {
        let target = Arc::new(Target { file: Mutex::new(file), path, is_ended: AtomicBool::new(false) });
        Filling { target, capacity: unwritten.end, ordered: unwritten.start, earned: unwritten.start }
    }

    /// Notes a batch that was synced to the active segment. Returns an order once a chunk of zeros is earned.
    pub fn earn(&mut self, batch_bytes: u64, active_capacity: u64) -> Option<Order> {
        if batch_bytes < LARGE_BATCH_BYTES {
            self.earned += (batch_bytes * self.capacity * 100).div_ceil(active_capacity * FULL_AT_PERCENT);
        }
        let due = match self.earned < self.capacity {
            true => self.earned - (self.earned - self.ordered) % DISK_CHUNK_BYTES,
            false => self.capacity,
        };
        let range = std::mem::replace(&mut self.ordered, due)..due;
        (!range.is_empty()).then(|| Order { target: self.target.clone(), range })
    }
}

impl Drop for Filling {
    /// Waits for the chunk that is being written.
    fn drop(&mut self) {
        self.target.is_ended.store(true, Relaxed);
        drop(self.target.file.lock());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::disk::{BLOCK_BYTES, DiskFile};
    use std::io;
    use std::sync::mpsc::{Sender, channel};
    use std::time::Duration;

    const MIB: u64 = 1 << 20;

    /// Calls a function for each durable write.
    struct Watched<F>(F);

    impl<F: Fn(Range<u64>) -> io::Result<()> + Send + Sync> DiskFile for Watched<F> {
        fn write_durable_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
            assert_eq!((bytes.as_ptr().align_offset(BLOCK_BYTES), bytes.len() % BLOCK_BYTES), (0, 0));
            self.0(offset..offset + bytes.len() as u64)
        }
        fn write_at(&self, _: &[u8], _: u64) -> io::Result<()> {
            unreachable!("each chunk is synced")
        }
        fn read_at(&self, _: &mut [u8], _: u64) -> io::Result<()> {
            unreachable!("nothing is read")
        }
        fn allocate(&self, _: u64) -> io::Result<()> {
            unreachable!("the file has its length")
        }
        fn sync_data(&self) -> io::Result<()> {
            unreachable!("each write is durable")
        }
        fn sync_all(&self) -> io::Result<()> {
            unreachable!("each write is durable")
        }
        fn length(&self) -> io::Result<u64> {
            unreachable!("nobody asks")
        }
    }

    /// The filling of a file that reports where each write begins, and takes `delay` for it.
    fn filling(unwritten: Range<u64>, writes: Sender<Range<u64>>, delay: Duration) -> Filling {
        let write = move |range: Range<u64>| {
            writes.send(range.start..range.start).expect("the test listens");
            std::thread::sleep(delay);
            writes.send(range).map_err(io::Error::other)
        };
        Filling::new(Arc::new(Watched(write)), "segment".into(), unwritten)
    }

    /// The writes to a segment of 4 MiB while batches take `bytes` of an active segment of 1 MiB.
    fn writes_after(unwritten_from: u64, batch_bytes: u64, bytes: u64) -> Vec<Range<u64>> {
        let (sender, writes) = channel();
        let mut filling = filling(unwritten_from..4 * MIB, sender, Duration::ZERO);
        for order in (0..bytes / batch_bytes).filter_map(|_| filling.earn(batch_bytes, MIB)) {
            order.carry_out().expect("written");
        }
        writes.try_iter().filter(|range| !range.is_empty()).collect()
    }

    #[test]
    fn zeros_come_in_chunks_at_the_pace_of_small_batches() {
        let chunks = |count| (0..count).map(|at| at * DISK_CHUNK_BYTES..(at + 1) * DISK_CHUNK_BYTES);
        for (bytes, count) in [(MIB / 32, 0), (3 * MIB / 8, 8), (3 * MIB / 4, 16), (2 * MIB, 16)] {
            for batch_bytes in [64, 32 << 10] {
                assert_eq!(writes_after(0, batch_bytes, bytes), chunks(count).collect::<Vec<_>>());
            }
        }
    }

    #[test]
    fn the_buffer_of_zeros_is_not_hidden_from_forked_children() {
        assert!(!ZEROS.has_kernel_flag("dc"), "the mapping has the flag \"do not copy on fork\"");
    }

    #[test]
    fn large_batches_and_written_blocks_get_no_zeros() {
        assert_eq!(writes_after(0, LARGE_BATCH_BYTES, MIB), []);
        assert_eq!(writes_after(4 * MIB, 64, MIB), []);
        assert_eq!(writes_after(4 * MIB - 4096, 64, MIB), vec![4 * MIB - 4096..4 * MIB]);
    }

    #[test]
    fn no_zeros_are_written_after_the_filling_is_dropped() {
        let (sender, writes) = channel();
        let mut filling = filling(0..64 * MIB, sender, Duration::from_millis(100));
        let orders = [(); 2].map(|()| filling.earn(3 << 10, 8 << 10).expect("half of the segment"));
        let helper = std::thread::spawn(|| orders.map(|order| order.carry_out().expect("written")));
        writes.recv().expect("the first chunk is under way");
        drop(filling);
        assert!(writes.try_iter().last().is_some_and(|range| !range.is_empty()), "a write is under way");
        let [first, second] = helper.join().expect("no panic");
        assert!(first < 32 * MIB && second == 0 && writes.try_recv().is_err(), "{first}, {second}");
    }

    #[test]
    fn a_failure_ends_the_filling() {
        let file = Arc::new(Watched(|_| Err(io::ErrorKind::StorageFull.into())));
        let mut filling = Filling::new(file, "segment".into(), 0..64 * MIB);
        let mut next = || filling.earn(4 << 10, MIB).expect("a chunk").carry_out().ok();
        assert_eq!([next(), next()], [None, Some(0)]);
    }
}
