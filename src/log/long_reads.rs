//! Entries that are too long to be read from the disk while others wait: each is read by a thread of its own.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use super::error::LogError;
use super::locations::Location;
use super::read_files::{ReadFiles, ReadOutcome};
use super::writing::active::SegmentView;
use super::SharedNotify;

/// Payloads of this length and more are long: less takes a millisecond or two.
pub const LONG_PAYLOAD_BYTES: u32 = 4 << 20;
/// Entries that are read, or were read and wait to be taken.
const READS_AT_ONCE: usize = 2;
/// What nobody has taken for so long gives its place to another entry.
const TAKEN_WITHIN: Duration = Duration::from_secs(2);

struct Read {
    /// Where the entry stands: another one may have its index by now.
    place: (u32, u32),
    /// `None` while the thread reads.
    found: Option<Result<ReadOutcome, LogError>>,
    asked_at: Duration,
}

pub struct LongReads {
    files: Arc<ReadFiles>,
    notify: SharedNotify,
    reads: Arc<Mutex<Vec<Read>>>,
}

fn lock(reads: &Mutex<Vec<Read>>) -> MutexGuard<'_, Vec<Read>> {
    reads.lock().expect("no thread of the log panics")
}

impl LongReads {
    pub fn new(files: Arc<ReadFiles>, notify: SharedNotify) -> LongReads {
        LongReads { files, notify, reads: Arc::default() }
    }

    /// What was found where `location` says. `None`: it is being read, or others are; `notify` is called when there is news.
    pub fn take(
        &self,
        view: &Arc<SegmentView>,
        (index, location): (u64, &Location),
        now: Duration,
    ) -> Result<Option<ReadOutcome>, LogError> {
        let place = (location.segment, location.offset);
        let mut reads = lock(&self.reads);
        if let Some(at) = reads.iter().position(|read| read.place == place) {
            reads[at].asked_at = now;
            return match reads[at].found.is_some() {
                true => reads.remove(at).found.transpose(),
                false => Ok(None),
            };
        }
        if reads.len() >= READS_AT_ONCE {
            reads.retain(|read| read.found.is_none() || now.saturating_sub(read.asked_at) < TAKEN_WITHIN);
        }
        if reads.len() < READS_AT_ONCE {
            reads.push(Read { place, found: None, asked_at: now });
            drop(reads);
            self.start(view.clone(), index, *location)?;
        }
        Ok(None)
    }

    fn start(&self, view: Arc<SegmentView>, index: u64, location: Location) -> Result<(), LogError> {
        let (files, reads, notify) = (self.files.clone(), self.reads.clone(), self.notify.clone());
        let path = view.path.clone();
        let work = move || {
            let found = files.read(&view, index, &location);
            let place = (location.segment, location.offset);
            if let Some(read) = lock(&reads).iter_mut().find(|read| read.place == place) {
                read.found = Some(found);
            }
            notify();
        };
        let started = std::thread::Builder::new().name("raft-log-read".into()).spawn(work);
        started.map(drop).map_err(|source| LogError::io("start a thread for", &path, None, source))
    }
}
