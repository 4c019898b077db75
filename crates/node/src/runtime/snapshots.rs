//! The thread of the snapshot store, which keeps slow file work off the raft thread. This file also reconciles the
//! snapshots with the log at start.

use super::start;
use crate::Fatal;
use mio::Waker;
use redisraft_model::startup::setup::Setup;
use redisraft_net::Links;
use redisraft_storage::log::Log;
use redisraft_storage::log::disk::Disk;
use redisraft_storage::snapshot::{About, Done, Job, Loader, STEP_PAUSE, SnapshotError, Store, WaitingReads};
use std::collections::VecDeque;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::Instant;

/// The store behind two queues.
pub(super) struct Worker {
    jobs: Sender<Job>,
    done: Receiver<Done>,
    /// The number of unfinished [`Job::Discard`]s. They are counted here because they send no result to `done`.
    discards: Arc<AtomicUsize>,
    thread: JoinHandle<()>,
}

impl Worker {
    /// `waker` is used after each answer and each discard. The thread ends some time after this is dropped.
    pub fn start(mut store: Store, waker: Arc<Waker>) -> Result<Worker, std::io::Error> {
        let (jobs, work) = channel();
        let (answer, done) = channel();
        let discards = Arc::new(AtomicUsize::new(0));
        let discards_left = discards.clone();
        let run = move || {
            let mut tidied = Instant::now();
            let mut queues = Queues { work, overtaken: VecDeque::new(), answer, waker, is_closed: false };
            while let Some(job) =
                queues.overtaken.pop_front().or_else(|| next_job(&queues.work, &mut store, &mut tidied))
            {
                let is_discard = matches!(job, Job::Discard { .. });
                if let Some(done) = store.run_beside(job, &mut queues) {
                    queues.answer(done);
                }
                if is_discard {
                    discards_left.fetch_sub(1, SeqCst);
                    queues.is_closed |= queues.waker.wake().is_err();
                }
                if queues.is_closed {
                    return;
                }
            }
        };
        let thread = redisraft_threads::spawn("raft-snapshot", run)?;
        Ok(Worker { jobs, done, discards, thread })
    }

    /// Ends the thread, and waits for it.
    pub fn finish(self) {
        drop(self.jobs);
        // The results are discarded. The panic hook has already printed any panic of the thread.
        drop(self.done);
        let _ = self.thread.join();
    }

    pub fn submit(&self, job: Job) {
        if matches!(job, Job::Discard { .. }) {
            self.discards.fetch_add(1, SeqCst);
        }
        // The thread ends only with the process, or after a panic that its hook has shown.
        if self.jobs.send(job).is_err() {
            log::error!("the snapshot thread has ended");
        }
    }

    pub fn is_discarding(&self) -> bool {
        self.discards.load(SeqCst) > 0
    }

    pub fn next(&self) -> Option<Done> {
        self.done.try_recv().ok()
    }
}

/// The queues as the store's thread sees them.
struct Queues {
    work: Receiver<Job>,
    /// The jobs that reads have overtaken, in their order.
    overtaken: VecDeque<Job>,
    answer: Sender<Done>,
    waker: Arc<Waker>,
    /// Nobody takes answers any more.
    is_closed: bool,
}

impl WaitingReads for Queues {
    fn next_read(&mut self) -> Option<Job> {
        for job in self.work.try_iter() {
            match job {
                Job::Read { .. } => return Some(job),
                _ => self.overtaken.push_back(job),
            }
        }
        None
    }

    fn answer(&mut self, done: Done) {
        self.is_closed |= self.answer.send(done).is_err() || self.waker.wake().is_err();
    }
}

/// Waits for the next job, or returns `None` when the queue is closed. The store tidies up while it waits, and
/// periodically between jobs.
fn next_job(work: &Receiver<Job>, store: &mut Store, tidied: &mut Instant) -> Option<Job> {
    while !store.is_tidy() {
        let job = match tidied.elapsed() < STEP_PAUSE {
            true => work.recv_timeout(STEP_PAUSE),
            false => Err(RecvTimeoutError::Timeout),
        };
        match job {
            Err(RecvTimeoutError::Timeout) => {
                store.tidy();
                *tidied = Instant::now();
            }
            job => return job.ok(),
        }
    }
    work.recv().ok()
}

/// A log with the snapshots beside it.
pub(super) struct OnDisk {
    pub log: Log,
    pub store: Store,
    pub snapshot: Option<About>,
}

/// Opens the snapshots next to a newly opened log, and completes an interrupted installation.
///
/// Fails like [`beside`], or if the log cannot be replaced.
pub(super) fn open_beside(setup: &Setup, links: &Links, mut log: Log) -> Result<OnDisk, Fatal> {
    let loader = (!setup.settings.witness).then(|| setup.loader.clone());
    let (store, anew) = beside(setup.disk.clone(), &setup.log_directory, &mut log, loader)?;
    if let Some(base) = anew {
        drop(log);
        log = start::replace_log(setup, links, base)?;
    }
    let snapshot = store.newest().cloned();
    Ok(OnDisk { log, store, snapshot })
}

/// Opens the snapshots next to a newly opened log, and purges the corrupt entries that the newest one covers. Returns a
/// position if the installation of a snapshot was interrupted. The caller must then restart the log at that position
/// before using it. Damaged snapshots are set aside, unless the start fails.
///
/// A witness has no `loader`. Its server loads nothing, and may be older or smaller than those of the others.
///
/// Fails on a disk error, or if no intact snapshot covers the entries before the log.
pub fn beside(
    disk: Arc<dyn Disk>,
    directory: &Path,
    log: &mut Log,
    loader: Option<Arc<dyn Loader>>,
) -> Result<(Store, Option<(u64, u64)>), Fatal> {
    // Skip the verification if nothing could replace the snapshot: it is verified anyway when the server loads it.
    let is_needed = log.base().0 > 0 && log.holes().is_empty();
    let (mut store, anew) = beside_read(disk, directory, log, is_needed)?;
    loader.into_iter().for_each(|loader| store.set_loader(loader));
    store.examine_past_loads()?;
    if log.base().0 == 0 && log.holes().is_empty() && anew.is_none() {
        store.give_up_refused();
    }
    if let Err(error) = store.set_damaged_aside() {
        log::warn!("a damaged snapshot stays in its place: {error}");
    }
    Ok((store, anew))
}

fn beside_read(
    disk: Arc<dyn Disk>,
    directory: &Path,
    log: &mut Log,
    unread: bool,
) -> Result<(Store, Option<(u64, u64)>), Fatal> {
    let cluster_id = log.identity().cluster_id.clone();
    let (store, opened) = match unread {
        true => Store::open_unread(disk.clone(), directory, &cluster_id)?,
        false => Store::open(disk.clone(), directory, &cluster_id)?,
    };
    for file in &opened.leftovers {
        log::info!("removed the incomplete snapshot {}", file.display());
    }
    let base = log.base();
    let Some(about) = store.newest().cloned() else {
        return match (base.0, first(opened.damaged)) {
            (0, None) => Ok((store, None)),
            (0, Some(error)) => {
                log::error!("{}. It is not needed: the log holds all entries", error.finding());
                Ok((store, None))
            }
            (index, Some(error)) => {
                Err(Fatal::Start(format!("{error}. The log holds only the entries after entry {index}")))
            }
            (index, None) => Err(Fatal::Start(format!(
                "{}: the log begins after entry {index}, and there is no snapshot of the earlier entries: \
                 restore the missing snapshot-*.rdb and its .about, or remove this node from its cluster, \
                 move the directory away, and let it join anew",
                directory.display()
            ))),
        };
    };
    for error in &opened.damaged {
        log::error!("{}. The snapshot of entry {} is used instead", error.finding(), about.id.index);
    }
    if about.id.index < base.0 {
        let reason = first(opened.damaged).map_or(String::new(), |error| format!("{error}. "));
        return Err(Fatal::Start(format!(
            "{reason}{}: the newest intact snapshot is of entry {}, but the log begins after entry {}: the \
             entries between are missing; restore the newer snapshot, or remove this node from its cluster, \
             move the directory away, and let it join anew",
            directory.display(),
            about.id.index,
            base.0
        )));
    }
    let position = (about.id.index, about.id.term);
    let held = position == base || log.info(about.id.index).is_some_and(|info| info.term == about.id.term);
    if held {
        // A corrupt entry that the snapshot covers need not be fetched.
        if log.holes().first().is_some_and(|corrupt_entry| corrupt_entry.index <= about.id.index) {
            log::warn!(
                "damaged entries up to entry {} are given up: the snapshot holds them",
                about.id.index
            );
            log.purge(about.id.index);
        }
        return Ok((store, None));
    }
    if unread {
        // Verify the snapshot before the log is discarded in its favour.
        return beside_read(disk, directory, log, false);
    }
    log::info!(
        "the log ends before the snapshot of entry {}, or conflicts with it: starting a new log there",
        position.0
    );
    Ok((store, Some(position)))
}

fn first(damaged: Vec<SnapshotError>) -> Option<SnapshotError> {
    damaged.into_iter().next()
}
