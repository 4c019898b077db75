//! The helper thread does the work that an append must not wait for. It prepares segments, fills them with zeros, syncs
//! index files, and recycles or removes purged segments.
//!
//! A failure here loses nothing that was acknowledged, so it is counted, shown in INFO and retried. Only a failed sync
//! of an index file is final, like every failed sync of written data.

use std::collections::VecDeque;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, TryRecvError, channel};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use super::active::SegmentView;
use super::erasure::SharedErasure;
use super::pool::{Pool, Spare};
use super::prepare::{Maker, Prepared, planned_bytes};
use super::zeros::{Filling, Order};
use crate::log::disk::removal::STEP_PAUSE;
use crate::log::disk::{Disk, FileHandle, Mode};
use crate::log::error::LogError;
use crate::log::format::segment::SEGMENT_HEADER_BYTES;
use crate::log::limits::LOG_SEGMENTS_AHEAD;
use crate::log::stats::SyncStats;

/// The pause before segments are prepared again after a failure, as the disk may be full.
const RETRY_PERIOD: Duration = Duration::from_secs(1);
/// How often an idle helper looks whether the pool has become too large.
const POOL_PERIOD: Duration = Duration::from_secs(1);

enum HelperJob {
    /// Make these segments, one after the other, up to the first that fails: names have no gaps.
    Prepare {
        sequences: Range<u32>,
    },
    Fill(Order),
    SyncIndex {
        file: FileHandle,
        path: PathBuf,
    },
    /// Recycle or remove these segments, which META no longer includes. Unmapping them takes time, too.
    PutAway {
        sequences: Range<u32>,
        views: Vec<Arc<SegmentView>>,
    },
    /// Remove the files that wait to be recycled, because the disk is full.
    GiveUpFree,
    /// Remove the free files and the `prepared` segments, and later the segments `in_use` when they are purged.
    Erase {
        in_use: Range<u32>,
        prepared: Range<u32>,
        erasure: SharedErasure,
    },
}

/// Called when the sync of an index file fails.
pub type OnFailure = Box<dyn Fn(LogError) + Send>;

/// Where and how segments are made.
pub struct HelperSettings {
    pub disk: Arc<dyn Disk>,
    pub directory: PathBuf,
    /// The full length of a segment. The first few are shorter.
    pub segment_bytes: u64,
    /// How segments are opened for writing.
    pub mode: Mode,
    pub spare: Arc<Spare>,
}

/// Does the jobs.
struct Workshop {
    settings: HelperSettings,
    pool: Pool,
    /// The log is being closed.
    stop: Arc<AtomicBool>,
    stats: Arc<Mutex<SyncStats>>,
    on_failure: OnFailure,
    /// The erasure that waits for the pool.
    erasure: Option<SharedErasure>,
}

impl Workshop {
    /// Does one job. Every segment that was asked for is answered, up to the first error.
    fn perform(&mut self, job: HelperJob, answer: &mut dyn FnMut(Result<Prepared, LogError>)) {
        let Some(_work) = self.settings.disk.begin_work() else { return };
        match job {
            HelperJob::Prepare { sequences } => {
                for sequence in sequences {
                    let result = self.prepare(sequence);
                    let failed = result.is_err();
                    answer(result);
                    if failed {
                        break;
                    }
                }
            }
            HelperJob::Fill(order) => match order.carry_out() {
                Ok(bytes) => self.stats.lock().expect("no thread of the log panics").written_bytes += bytes,
                Err(error) => self.note_failure(&error),
            },
            HelperJob::SyncIndex { file, path } => {
                if let Err(source) = file.sync_data() {
                    (self.on_failure)(LogError::io("fdatasync", &path, None, source));
                }
            }
            HelperJob::PutAway { sequences, views } => {
                drop(views);
                let result = self.pool.put_away(self.settings.disk.as_ref(), sequences);
                self.note_pool(result);
            }
            HelperJob::GiveUpFree => {
                let result = self.pool.clear(self.settings.disk.as_ref());
                self.note_pool(result);
            }
            HelperJob::Erase { in_use, prepared, erasure } => {
                self.erasure = Some(erasure);
                let HelperSettings { disk, directory, mode, .. } = &self.settings;
                let maker = Maker { disk: disk.as_ref(), directory, mode: *mode };
                let discarded = prepared.rev().try_for_each(|sequence| maker.discard(sequence));
                let result = self.pool.erase(maker.disk, in_use).and(discarded);
                self.note_pool(result);
            }
        }
    }

    /// Takes the result of some work of the pool, which may end an erasure.
    fn note_pool(&mut self, result: Result<(), LogError>) {
        if let Err(error) = result {
            self.erasure.take().inspect(|erasure| erasure.failed(&error));
            self.note_failure(&error);
        } else if let Some(erasure) = self.erasure.take_if(|_| self.pool.is_erased()) {
            let HelperSettings { disk, directory, .. } = &self.settings;
            match disk.sync_directory(directory) {
                Ok(()) => erasure.removed(),
                Err(source) => erasure.failed(&LogError::io("fsync", directory, None, source)),
            }
        }
    }

    /// Does a step of the pool's work. Returns `false` if it has none.
    fn tidy(&mut self) -> bool {
        if !self.pool.has_work() {
            return false;
        }
        let Some(_work) = self.settings.disk.begin_work() else { return false };
        let result = self.pool.step(self.settings.disk.as_ref());
        self.note_pool(result);
        true
    }

    /// Waits for the next job, and tidies meanwhile. Returns `None` when the log is being closed.
    fn next_job(&mut self, queue: &Receiver<HelperJob>) -> Option<HelperJob> {
        while self.pool.has_work() || self.pool.may_get_work() {
            match queue.recv_timeout(if self.pool.has_work() { STEP_PAUSE } else { POOL_PERIOD }) {
                Err(RecvTimeoutError::Timeout) => self.tidy(),
                job => return job.ok(),
            };
        }
        queue.recv().ok()
    }

    /// Prepares a segment, from the pool if that has a file.
    fn prepare(&mut self, sequence: u32) -> Result<Prepared, LogError> {
        let HelperSettings { disk, directory, segment_bytes, mode, .. } = &self.settings;
        let capacity = planned_bytes(sequence, *segment_bytes);
        let maker = Maker { disk: disk.as_ref(), directory, mode: *mode };
        let made = self.pool.take(maker.disk, capacity).and_then(|free| match free {
            Some(free) => {
                maker.recycle(&free, sequence).inspect_err(|_| self.pool.give_back(maker.disk, free))
            }
            None => maker.make(sequence, capacity, &self.stop),
        });
        match &made {
            Ok(prepared) => {
                let mut stats = self.stats.lock().expect("no thread of the log panics");
                stats.recycled_segments += u64::from(prepared.recycled);
                stats.written_bytes +=
                    if prepared.recycled { SEGMENT_HEADER_BYTES as u64 } else { prepared.unwritten_from };
            }
            Err(error) => self.note_failure(error),
        }
        made
    }

    fn note_failure(&self, error: &LogError) {
        // Being told to stop half-way is no failure.
        if !self.stop.load(Ordering::Relaxed) {
            self.stats.lock().expect("no thread of the log panics").note_prepare_failure(error);
        }
    }
}

/// The thread that does the jobs.
enum Hands {
    Thread {
        /// `None` while it is being stopped.
        jobs: Option<Sender<HelperJob>>,
        made: Receiver<Result<Prepared, LogError>>,
        stop: Arc<AtomicBool>,
        thread: Option<JoinHandle<()>>,
    },
    /// The caller's thread, when it is idle or needs the result.
    Caller { jobs: VecDeque<HelperJob>, made: VecDeque<Result<Prepared, LogError>>, workshop: Box<Workshop> },
}

/// A prepared segment that waits for its turn.
struct Ready {
    prepared: Prepared,
    filling: Filling,
}

impl Ready {
    fn new(prepared: Prepared) -> Ready {
        let unwritten = prepared.unwritten_from..prepared.capacity;
        Ready { filling: Filling::new(prepared.file.clone(), prepared.path.clone(), unwritten), prepared }
    }
}

/// The helper as the sync thread sees it. Dropping it stops the thread; a half-made segment is left as a temporary
/// file for the next start to remove.
pub struct Helper {
    hands: Hands,
    /// Consecutive segments. Invariant: with those being made, at most `LOG_SEGMENTS_AHEAD`.
    ready: VecDeque<Ready>,
    /// Number of segments that were asked for and not answered.
    being_made: u32,
    /// No segment is prepared in advance before this time.
    retry_at: Duration,
}

impl Helper {
    /// Starts the helper, with or without a thread. The `ready` segments were left by an earlier process and are used
    /// first.
    pub fn start(
        settings: HelperSettings,
        ready: Vec<Prepared>,
        stats: Arc<Mutex<SyncStats>>,
        on_failure: OnFailure,
        threads: bool,
    ) -> Result<Helper, LogError> {
        let stop = Arc::new(AtomicBool::new(false));
        let directory = settings.directory.clone();
        let pool = Pool::new(&directory, settings.segment_bytes, settings.spare.clone());
        let mut workshop = Workshop { settings, pool, stop: stop.clone(), stats, on_failure, erasure: None };
        let hands = if threads {
            let (jobs, queue) = channel();
            let (answers, made) = channel();
            let work = move || {
                while let Some(job) = workshop.next_job(&queue) {
                    // The other end is gone only when the log is being closed.
                    workshop.perform(job, &mut |answer| drop(answers.send(answer)));
                }
            };
            let thread = std::thread::Builder::new()
                .name("raft-log-helper".into())
                .spawn(work)
                .map_err(|source| LogError::io("start a thread for", &directory, None, source))?;
            Hands::Thread { jobs: Some(jobs), made, stop, thread: Some(thread) }
        } else {
            Hands::Caller { jobs: VecDeque::new(), made: VecDeque::new(), workshop: Box::new(workshop) }
        };
        let ready = ready.into_iter().map(Ready::new).collect();
        Ok(Helper { hands, ready, being_made: 0, retry_at: Duration::ZERO })
    }

    /// Requests segments from `next` on until `LOG_SEGMENTS_AHEAD` are ready or under way. `now` is the disk's clock.
    pub fn keep_ahead(&mut self, next: u32, now: Duration) {
        while let Some(answer) = self.answer() {
            if self.receive(answer).is_err() {
                self.retry_at = now + RETRY_PERIOD;
            }
        }
        if self.being_made == 0 && now >= self.retry_at {
            self.ask(next, LOG_SEGMENTS_AHEAD);
        }
    }

    /// Orders the zeros that a synced batch has earned for the next segment.
    pub fn fill_next(&mut self, batch_bytes: u64, active_capacity: u64) {
        let order = self.ready.front_mut().and_then(|next| next.filling.earn(batch_bytes, active_capacity));
        if let Some(order) = order {
            self.send(HelperJob::Fill(order));
        }
    }

    /// The next segment; waits for it if it is not ready.
    pub fn take(&mut self, next: u32) -> Result<Prepared, LogError> {
        if self.ready.is_empty() && self.wait_for_one(next).is_err() {
            // Retrying is safe, as the segment holds nothing acknowledged, and space may have been freed meanwhile.
            self.wait_for_one(next)?;
        }
        let Ready { prepared, filling } = self.ready.pop_front().expect("waited for");
        drop(filling); // or late zeros would overwrite records
        assert!(prepared.sequence == next, "segments are prepared in order");
        Ok(prepared)
    }

    fn wait_for_one(&mut self, next: u32) -> Result<(), LogError> {
        if self.being_made == 0 {
            self.ask(next, 1);
        }
        let answer = loop {
            match &mut self.hands {
                Hands::Thread { made, .. } => {
                    break made.recv().expect("the helper answers what it is asked");
                }
                Hands::Caller { made, .. } => match made.pop_front() {
                    Some(answer) => break answer,
                    None => assert!(self.run_once(), "every segment that was asked for is answered"),
                },
            }
        };
        self.receive(answer)
    }

    fn ask(&mut self, next: u32, ahead: u32) {
        let sequences = next + self.ready.len() as u32..next + ahead;
        if !sequences.is_empty() {
            self.being_made = sequences.len() as u32;
            self.send(HelperJob::Prepare { sequences });
        }
    }

    fn answer(&mut self) -> Option<Result<Prepared, LogError>> {
        match &mut self.hands {
            _ if self.being_made == 0 => None,
            Hands::Caller { made, .. } => made.pop_front(),
            Hands::Thread { made, .. } => match made.try_recv() {
                Ok(answer) => Some(answer),
                Err(TryRecvError::Empty) => None,
                Err(TryRecvError::Disconnected) => panic!("the helper lives as long as this"),
            },
        }
    }

    fn receive(&mut self, answer: Result<Prepared, LogError>) -> Result<(), LogError> {
        match answer {
            Ok(prepared) => {
                self.being_made -= 1;
                self.ready.push_back(Ready::new(prepared));
                Ok(())
            }
            Err(error) => {
                // The later segments are not made either.
                self.being_made = 0;
                Err(error)
            }
        }
    }

    /// Syncs an index file some time soon.
    pub fn sync_index(&mut self, file: FileHandle, path: PathBuf) {
        self.send(HelperJob::SyncIndex { file, path });
    }

    /// Queues segments that META no longer includes for recycling or removal.
    pub fn put_away(&mut self, sequences: Range<u32>, views: Vec<Arc<SegmentView>>) {
        self.send(HelperJob::PutAway { sequences, views });
    }

    /// Takes the first step of `erasure.rs`, and waits until the segment after those `in_use` is ready.
    pub fn erase(&mut self, in_use: Range<u32>, erasure: SharedErasure) -> Result<(), LogError> {
        let (next, beyond) = (in_use.end, in_use.end + LOG_SEGMENTS_AHEAD);
        while self.being_made > 0 && self.wait_for_one(next).is_ok() {}
        self.ready.truncate(self.ready.iter().take_while(|ready| !ready.prepared.recycled).count());
        self.send(HelperJob::Erase { in_use, prepared: next + self.ready.len() as u32..beyond, erasure });
        match self.ready.is_empty() {
            true => self.wait_for_one(next),
            false => Ok(()),
        }
    }

    /// Empties the pool, to free space for something other than a segment of the usual length.
    pub fn give_up_free(&mut self) {
        self.send(HelperJob::GiveUpFree);
    }

    /// Does one job or one step of tidying if the helper has no thread. Returns `false` if there is none.
    pub fn run_once(&mut self) -> bool {
        let Hands::Caller { jobs, made, workshop } = &mut self.hands else { return false };
        let Some(job) = jobs.pop_front() else { return workshop.tidy() };
        workshop.perform(job, &mut |answer| made.push_back(answer));
        true
    }

    fn send(&mut self, job: HelperJob) {
        match &mut self.hands {
            Hands::Thread { jobs, .. } => {
                let jobs = jobs.as_ref().expect("present until dropped");
                jobs.send(job).expect("the helper lives as long as this");
            }
            Hands::Caller { jobs, .. } => jobs.push_back(job),
        }
    }
}

impl Drop for Helper {
    fn drop(&mut self) {
        self.ready.clear(); // ends their filling
        if let Hands::Thread { jobs, stop, thread, .. } = &mut self.hands {
            stop.store(true, Ordering::Relaxed);
            *jobs = None;
            if let Some(thread) = thread.take() {
                // The panic hook has already printed any panic of the thread.
                let _ = thread.join();
            }
        }
    }
}
