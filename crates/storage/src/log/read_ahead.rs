//! Brings old entries into the page cache in a thread of its own, so that a slow disk cannot silence the raft thread.
//!
//! The thread discards what it reads, and its errors too. The raft thread then reads and judges the same bytes itself, so
//! nothing here decides more than how long that takes.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use super::disk::{Disk, Mode};
use super::format::record::record_bytes;
use super::limits::LONG_PAYLOAD_BYTES;
use super::reading::window::WINDOW_BYTES;
use super::store::Log;
use super::table::Indexed;
use super::{SharedNotify, lock};

/// The most bytes of an extent with several entries.
const EXTENT_BYTES: u64 = 1 << 20;
/// How far the thread stays ahead of a reader: twice what a leader sends to a peer at once.
const EXTENTS_AHEAD: usize = 32;
/// Behind a queue of this length, only what is needed now is read.
const QUEUED_EXTENTS: usize = 4 * EXTENTS_AHEAD;
/// How long the page cache is trusted to keep an extent.
const KEPT_FOR: Duration = Duration::from_secs(5);
/// A sound disk delivers an extent in this time. The raft thread waits no longer than that in each [`WAIT_PERIOD`].
const LONGEST_WAIT: Duration = Duration::from_millis(25);
const WAIT_PERIOD: Duration = Duration::from_millis(100);

/// A segment, and an offset in it.
type Place = (u32, u64);

/// Consecutive entries of one segment, which are read in one call.
struct Extent {
    path: PathBuf,
    end: u64,
    /// The entry behind it.
    next_index: u64,
    fetched_at: Option<Instant>,
    /// A reader has come to it.
    is_needed: bool,
}

impl Extent {
    fn is_stale(&self, now: Instant) -> bool {
        self.fetched_at.is_some_and(|at| now.saturating_duration_since(at) > KEPT_FOR)
    }
}

/// Invariant: each extent that is not fetched is in `queue`, or is being read.
#[derive(Default)]
struct State {
    extents: BTreeMap<Place, Extent>,
    queue: VecDeque<Place>,
    has_thread: bool,
    /// The end of the current [`WAIT_PERIOD`], and how long the raft thread may still wait in it.
    patience: Option<(Instant, Duration)>,
}

struct Shared {
    disk: Arc<dyn Disk>,
    notify: SharedNotify,
    state: Mutex<State>,
    fetched: Condvar,
}

pub struct ReadAhead(Arc<Shared>);

impl ReadAhead {
    pub fn new(disk: Arc<dyn Disk>, notify: SharedNotify) -> ReadAhead {
        ReadAhead(Arc::new(Shared { disk, notify, state: Mutex::default(), fetched: Condvar::new() }))
    }

    /// Whether the written entry `index` can be read without the disk. If not, `notify` is called when it can.
    pub fn has(&self, log: &Log, index: u64) -> bool {
        let (mut state, now) = (lock(&self.0.state), Instant::now());
        let queued = state.queue.len();
        let Some(place) = state.plan(log, index, now) else { return true };
        if state.queue.len() > queued {
            state.queue.rotate_right(1); // a new reader does not wait for what others read ahead
        }
        let extent = state.extents.get_mut(&place).expect("it was planned");
        let (is_fetched, mut next) = (extent.fetched_at.is_some(), extent.next_index);
        if std::mem::replace(&mut extent.is_needed, true) {
            return is_fetched;
        }
        state.extents.retain(|_, extent| !extent.is_stale(now));
        for _ in 0..EXTENTS_AHEAD.min(QUEUED_EXTENTS.saturating_sub(state.queue.len())) {
            let Some(ahead) = state.plan(log, next, now) else { break };
            next = state.extents[&ahead].next_index;
        }
        if !state.has_thread && !state.queue.is_empty() {
            let shared = self.0.clone();
            let builder = std::thread::Builder::new().name("raft-log-ahead".into());
            state.has_thread = builder.spawn(move || shared.run()).is_ok();
            if !state.has_thread {
                *state = State::default();
                return true;
            }
        }
        is_fetched || self.wait(state, place, now)
    }

    fn wait(&self, state: MutexGuard<'_, State>, place: Place, now: Instant) -> bool {
        let (until, left) =
            state.patience.filter(|(until, _)| now < *until).unwrap_or((now + WAIT_PERIOD, LONGEST_WAIT));
        let lacks = |state: &mut State| state.extents[&place].fetched_at.is_none();
        let (mut state, _) =
            self.0.fetched.wait_timeout_while(state, left, lacks).expect("no thread of the log panics");
        state.patience = Some((until, left.saturating_sub(now.elapsed())));
        !lacks(&mut state)
    }
}

impl Drop for ReadAhead {
    fn drop(&mut self) {
        lock(&self.0.state).queue.clear();
    }
}

impl State {
    /// Finds the extent that holds an entry, or queues one that begins with it. `None` as for [`bytes_of`].
    fn plan(&mut self, log: &Log, index: u64, now: Instant) -> Option<Place> {
        let (segment, bytes) = bytes_of(log, index)?;
        let start = (segment, bytes.start);
        let known = self.extents.range((segment, 0)..=start).next_back();
        if let Some((place, _)) = known.filter(|(_, it)| it.end >= bytes.end && !it.is_stale(now)) {
            return Some(*place);
        }
        // Later entries lie at later places, so the last one that fits can be found by bisection.
        let (mut last, mut end, mut beyond) = (index, bytes.end, log.last_index() + 1);
        while last + 1 < beyond {
            let middle = last + (beyond - last) / 2;
            match bytes_of(log, middle) {
                Some((same, later)) if same == segment && later.end <= bytes.start + EXTENT_BYTES => {
                    (last, end) = (middle, later.end)
                }
                _ => beyond = middle,
            }
        }
        let path = log.segment(segment).path.clone();
        self.extents
            .insert(start, Extent { path, end, next_index: last + 1, fetched_at: None, is_needed: false });
        self.queue.push_back(start);
        Some(start)
    }
}

/// The segment and the bytes that are read for an entry. `None` for one that is long, or not in a segment.
fn bytes_of(log: &Log, index: u64) -> Option<(u32, Range<u64>)> {
    match log.table.find(index)? {
        Indexed::Within(span) => Some((span.segment, span.offset.into()..span.end.into())),
        Indexed::Exact(location) => {
            let offset = u64::from(location.offset);
            (offset > 0 && location.length < LONG_PAYLOAD_BYTES)
                .then(|| (location.segment, offset..offset + record_bytes(location.length)))
        }
    }
}

impl Shared {
    /// Ends when the queue is empty.
    fn run(&self) {
        let mut buffer = Vec::new();
        let mut state = lock(&self.state);
        while let Some(place) = state.queue.pop_front() {
            let Some(extent) = state.extents.get(&place).filter(|it| it.fetched_at.is_none()) else {
                continue;
            };
            let (path, end) = (extent.path.clone(), extent.end);
            drop(state);
            let _ = self.fetch(&path, place.1..end, &mut buffer);
            state = lock(&self.state);
            // A longer extent may have taken its place, and is in the queue then.
            let Some(extent) = state.extents.get_mut(&place).filter(|it| it.end == end) else { continue };
            extent.fetched_at = Some(Instant::now());
            self.fetched.notify_one();
            (self.notify)();
        }
        state.has_thread = false;
    }

    /// Opens the file anew, because a purged segment keeps its space while it is open.
    fn fetch(&self, path: &Path, bytes: Range<u64>, buffer: &mut Vec<u8>) -> io::Result<()> {
        let file = self.disk.open(path, Mode::Read)?;
        // The walk of a span reads up to a window beyond it.
        let end = (bytes.end + WINDOW_BYTES).min(file.length()?);
        buffer.resize(end.saturating_sub(bytes.start) as usize, 0);
        file.read_at(buffer, bytes.start)
    }
}
