//! The queue between the raft thread and the sync thread: requests go one way, their results come back.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, OnceLock};
use std::time::Duration;

use super::active::SegmentView;
use super::erasure::SharedErasure;
use super::unrepaired::Mend;
use crate::log::entry::Entry;
use crate::log::error::LogError;
use crate::log::format::rotation::Secrets;
use crate::log::limits::LOG_BATCH_BYTES;
use crate::log::stats::{Stats, SyncStats};
use crate::log::{HardState, lock};

/// The period for syncing index files, and segments when `fsync` is off.
pub const SYNC_PERIOD: Duration = Duration::from_secs(1);
/// The most damaged ranges, and their bytes, that are rewritten with one sync between two batches.
const MENDS_AT_ONCE: usize = 256;
const MEND_BYTES: usize = 1 << 20;

/// A request on its way to the disk.
pub struct Work {
    /// The id of the request.
    pub id: u64,
    pub hard_state: Option<HardState>,
    pub promise_us: Option<u64>,
    pub trusted: Option<bool>,
    pub truncate_from: Option<u64>,
    /// Term of the last entry that `truncate_from` leaves.
    pub term_left: u64,
    /// Shared with the cache, so the payloads are not copied.
    pub entries: Arc<Vec<Entry>>,
    /// The total over all entries.
    pub payload_bytes: usize,
}

/// A request to drop the beginning of the log.
pub struct Purge {
    /// The request that brought entry `base_index`. The purge waits until it is durable; later requests do not change
    /// that entry.
    pub after_request: u64,
    /// The log starts behind this entry from now on, with segment `first_sequence`.
    pub base_index: u64,
    pub base_term: u64,
    pub first_sequence: u32,
    /// The segments that are dropped.
    pub views: Vec<Arc<SegmentView>>,
}

/// Where the sync thread wrote a run of consecutive, adjacent entries.
#[derive(Clone, Copy, Debug)]
pub struct Placement {
    /// The request that brought them: an index may be written more than once.
    pub request: u64,
    pub first_index: u64,
    pub count: u32,
    pub segment: u32,
    /// The offset of the first entry.
    pub offset: u32,
    /// The offset after the last entry.
    pub end: u32,
}

/// The pending work of the sync thread.
#[derive(Default)]
struct Queue {
    work: VecDeque<Work>,
    purge: Option<Purge>,
    secrets: Option<Secrets>,
    erasure: Option<SharedErasure>,
    /// Damaged ranges to rewrite.
    mends: VecDeque<Mend>,
    /// Whether the last task was a `Mend`.
    mended: bool,
    closing: bool,
}

/// The next task of the sync thread.
pub enum Task {
    Write(Vec<Work>),
    Purge(Purge),
    Mend(Vec<Mend>),
    Secrets(Secrets),
    Erase(SharedErasure),
    /// Nothing was asked for some time.
    Maintain,
}

impl Queue {
    /// Takes a purge if one is ready, else repairs or a batch of up to `LOG_BATCH_BYTES`. `durable` is the last durable
    /// request.
    fn take(&mut self, durable: u64) -> Option<Task> {
        if let Some(purge) = self.take_purge(durable) {
            return Some(Task::Purge(purge));
        }
        if let Some(secrets) = self.secrets.take() {
            return Some(Task::Secrets(secrets));
        }
        if let Some(erasure) = self.erasure.take() {
            return Some(Task::Erase(erasure));
        }
        // Batches and mending take turns.
        if !self.mends.is_empty() && (self.work.is_empty() || !self.mended) {
            self.mended = true;
            let mut bytes = 0;
            let count = self.mends.iter().take(MENDS_AT_ONCE).take_while(|mend| {
                let room = bytes < MEND_BYTES;
                bytes += mend.rewrite.bytes.len();
                room
            });
            let count = count.count();
            return Some(Task::Mend(self.mends.drain(..count).collect()));
        }
        self.mended = false;
        let mut bytes = 0;
        let count = self.work.iter().take_while(|work| {
            let room = bytes < LOG_BATCH_BYTES;
            bytes += work.payload_bytes;
            room
        });
        let count = count.count();
        (count > 0).then(|| Task::Write(self.work.drain(..count).collect()))
    }

    fn take_purge(&mut self, durable: u64) -> Option<Purge> {
        self.purge.take_if(|purge| purge.after_request <= durable)
    }
}

/// New placements and segments, for the raft thread to pick up.
#[derive(Default)]
pub struct Placed {
    pub placements: Vec<Placement>,
    pub segments: Vec<Arc<SegmentView>>,
}

/// The state that the raft thread and the sync thread share.
pub struct Shared {
    queue: Mutex<Queue>,
    wake: Condvar,
    /// Id of the last durable request.
    durable: AtomicU64,
    /// Rises while a long batch is being written.
    progress: AtomicU64,
    /// The first failure; once set nothing is acknowledged any more.
    failure: OnceLock<LogError>,
    fsync: AtomicBool,
    /// Ends a wait for disk space when the log is being closed.
    closing: AtomicBool,
    placed: Mutex<Placed>,
    /// The result of the last `Task::Secrets`, until it is taken.
    pub stored_secrets: Mutex<Option<Result<(), LogError>>>,
    stats: Arc<Mutex<SyncStats>>,
}

impl Shared {
    pub fn new(fsync: bool, stats: Arc<Mutex<SyncStats>>) -> Shared {
        Shared {
            queue: Mutex::default(),
            wake: Condvar::new(),
            durable: AtomicU64::new(0),
            progress: AtomicU64::new(0),
            failure: OnceLock::new(),
            fsync: AtomicBool::new(fsync),
            closing: AtomicBool::new(false),
            placed: Mutex::default(),
            stored_secrets: Mutex::default(),
            stats,
        }
    }

    /// Queues a request. After a failure it is dropped, as it can never be acknowledged.
    ///
    /// Returns `true` if the sync thread must be woken. The thread checks the queue before it sleeps, so only the first
    /// request needs that.
    #[must_use]
    pub fn submit(&self, work: Work) -> bool {
        if self.failure.get().is_some() {
            return false;
        }
        let mut queue = lock(&self.queue);
        queue.work.push_back(work);
        queue.work.len() == 1
    }

    /// Queues the rewrite of a damaged range.
    pub fn mend(&self, mend: Mend) {
        if self.failure.get().is_none() {
            lock(&self.queue).mends.push_back(mend);
            self.wake.notify_one();
        }
    }

    /// Queues the next stage of a rotation.
    pub fn store_secrets(&self, secrets: Secrets) {
        lock(&self.queue).secrets = Some(secrets);
        self.wake.notify_one();
    }

    /// Queues the beginning of an erasure.
    pub fn erase(&self, erasure: SharedErasure) {
        lock(&self.queue).erasure = Some(erasure);
        self.wake.notify_one();
    }

    /// Queues a purge.
    pub fn purge(&self, mut purge: Purge) {
        if self.failure.get().is_some() {
            return;
        }
        let mut queue = lock(&self.queue);
        if let Some(before) = queue.purge.take() {
            // Merge the two purges, so that META is written once.
            purge.views.splice(..0, before.views);
        }
        queue.purge = Some(purge);
        drop(queue);
        self.wake.notify_one();
    }

    /// Wakes the sync thread. Call it without the queue's lock, which the thread needs at once.
    pub fn wake(&self) {
        self.wake.notify_one();
    }

    pub fn durable(&self) -> Result<u64, LogError> {
        match self.failure.get() {
            Some(error) => Err(error.clone()),
            None => Ok(self.durable.load(Ordering::Acquire)),
        }
    }

    pub fn progress(&self) -> &AtomicU64 {
        &self.progress
    }

    pub fn take_placed(&self) -> Placed {
        std::mem::take(&mut lock(&self.placed))
    }

    pub fn prepare_last_error(&self) -> Option<String> {
        lock(&self.stats).prepare_last_error()
    }

    pub fn sync_total_us(&self) -> u64 {
        lock(&self.stats).total_us
    }

    /// Fills in the statistics of the sync thread and its queue.
    pub fn describe(&self, stats: &mut Stats) {
        lock(&self.stats).describe(stats);
        stats.queued_requests = lock(&self.queue).work.len() as u64;
    }

    pub fn failure(&self) -> Option<&LogError> {
        self.failure.get()
    }

    pub fn fsync(&self) -> bool {
        self.fsync.load(Ordering::Relaxed)
    }

    pub fn set_fsync(&self, fsync: bool) {
        self.fsync.store(fsync, Ordering::Relaxed);
    }

    /// The log is being closed.
    pub fn is_closing(&self) -> bool {
        self.closing.load(Ordering::Relaxed)
    }

    /// A purge that may be done now, also in the middle of a batch.
    pub fn take_purge(&self) -> Option<Purge> {
        lock(&self.queue).take_purge(self.durable.load(Ordering::Relaxed))
    }

    pub fn close(&self) {
        self.closing.store(true, Ordering::Relaxed);
        lock(&self.queue).closing = true;
        self.wake.notify_one();
    }

    /// Records the first failure; later ones follow from it.
    pub fn fail(&self, error: LogError) {
        let _ = self.failure.set(error);
    }

    /// Waits for something to do; `None` when the log is closed and all is done.
    pub fn next_task(&self, maintenance: bool) -> Option<Task> {
        // Written by this thread alone.
        let durable = self.durable.load(Ordering::Relaxed);
        let mut queue = lock(&self.queue);
        loop {
            if let Some(task) = queue.take(durable) {
                return Some(task);
            }
            if queue.closing {
                return None;
            }
            if maintenance {
                let waited = self.wake.wait_timeout(queue, SYNC_PERIOD).expect("no thread of the log panics");
                queue = waited.0;
                if waited.1.timed_out() {
                    return queue.take(durable).or(Some(Task::Maintain));
                }
            } else {
                queue = self.wake.wait(queue).expect("no thread of the log panics");
            }
        }
    }

    /// Returns the next task without waiting, and whether the log is being closed.
    pub fn poll_task(&self) -> (Option<Task>, bool) {
        let mut queue = lock(&self.queue);
        (queue.take(self.durable.load(Ordering::Relaxed)), queue.closing)
    }

    /// Tells the raft thread of a batch that is durable.
    pub fn publish(&self, placements: &mut Vec<Placement>, segments: &mut Vec<Arc<SegmentView>>, id: u64) {
        let mut placed = lock(&self.placed);
        placed.placements.append(placements);
        placed.segments.append(segments);
        drop(placed);
        self.durable.store(id, Ordering::Release);
    }
}
