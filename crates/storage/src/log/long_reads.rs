//! Reads each long entry in a thread of its own, so that the raft thread does not wait for the disk.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use super::SharedNotify;
use super::error::LogError;
use super::locations::Location;
use super::read_files::{ReadFiles, ReadOutcome};
use super::writing::active::SegmentView;

/// Entries that are read, or were read and wait to be taken.
const READS_AT_ONCE: usize = 2;
/// A result that is not taken within this time gives its slot to another entry.
const TAKEN_WITHIN: Duration = Duration::from_secs(2);

struct Read {
    /// Segment and offset of the entry. Its index is not enough, as another entry may have that by now.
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

    /// Takes the result of reading `location`. Returns `None` while this read or others are under way; `notify` is
    /// called when one ends.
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
