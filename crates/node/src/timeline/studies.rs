//! Takes an entry apart once for all readers of one kind, and keeps the result for those that come a little later.
//!
//! * E4 The work of a turn for the readers of the log is bounded, whatever their number, their patterns and the entries
//!   are. Each kind of reader counts its [`Work`], and a long entry is taken apart and freed on another thread.

use super::log_view::LogView;
use crate::World;
use bytes::Bytes;
use redisraft_consensus::{Index, Term};
use redisraft_model::bridge::Bridge;
use redisraft_model::records::receipts::effects_length;
use redisraft_storage::log::{Entry, Kind, LogError};
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, OnceLock};

/// An entry with a longer payload is *long*.
pub(super) const LONG_BYTES: usize = 256 << 10;
/// An entry counts as this much longer than its payload, which bounds their number.
pub(super) const ENTRY_BYTES: usize = 256;
/// The steps that it takes to find a study again.
const LOOKUP_STEPS: usize = 32;
/// So many long entries of one kind of reader may wait for the other thread.
const MAX_JOBS: usize = 2;
/// A study that nobody has asked for in this time is dropped.
const KEPT_US: u64 = 2_000_000;
/// So many studies are looked at in one turn, which is more than a turn can add.
const MAX_TIDIED: usize = 1 << 15;

/// Counts *steps*, each of which takes about as long as parsing one byte.
#[derive(Clone, Copy, Debug)]
pub(super) struct Work {
    pub done: usize,
    most: usize,
}

impl Work {
    pub fn up_to(most: usize) -> Work {
        Work { done: 0, most }
    }

    pub fn left(&self) -> usize {
        self.most.saturating_sub(self.done)
    }

    pub fn is_spent(&self) -> bool {
        self.left() == 0
    }
}

/// The two parts of a normal entry. Both are empty for any other entry.
pub(super) struct Parts {
    pub term: Term,
    pub effects: Bytes,
    pub control_records: Bytes,
}

impl Parts {
    pub fn of(entry: Entry) -> Parts {
        let mut effects = if entry.kind == Kind::Normal { entry.payload } else { Bytes::new() };
        let control_records = effects.split_off(effects_length(&effects));
        Parts { term: entry.term, effects, control_records }
    }
}

/// What is known of one entry.
struct Study<T, N> {
    term: Term,
    /// The other thread has yet to fill it, if it is empty.
    result: Arc<OnceLock<T>>,
    payload_bytes: usize,
    notes: N,
    used_us: u64,
    /// The last reader that has asked for it will ask again.
    is_awaited: bool,
}

/// A study, as a reader gets it.
pub(super) struct Studied<'s, T, N> {
    pub result: &'s T,
    pub payload_bytes: usize,
    /// What the readers have found out since.
    pub notes: &'s mut N,
    /// A reader sets it if it will ask again in the next turns.
    pub is_awaited: &'s mut bool,
}

/// The studies of the latest entries that were asked for, up to `KEPT_BYTES` of them.
pub(super) struct Studies<const KEPT_BYTES: usize, T, N = ()> {
    by_index: BTreeMap<Index, Study<T, N>>,
    /// Invariant: it has each study once, with the time at which it was put at the end.
    order: VecDeque<(Index, u64)>,
    weight: usize,
    /// Each job holds a clone until it has ended.
    jobs: Arc<()>,
}

impl<const KEPT_BYTES: usize, T, N> Default for Studies<KEPT_BYTES, T, N> {
    fn default() -> Self {
        Studies { by_index: BTreeMap::new(), order: VecDeque::new(), weight: 0, jobs: Arc::default() }
    }
}

impl<const KEPT_BYTES: usize, T: Send + Sync + 'static, N: Default + Send + 'static>
    Studies<KEPT_BYTES, T, N>
{
    pub fn is_empty(&self) -> bool {
        self.order.is_empty()
    }

    /// When [`Studies::tidy`] has to be called at the latest.
    pub fn deadline_us(&self) -> u64 {
        self.order.front().map_or(u64::MAX, |(_, since_us)| since_us + KEPT_US)
    }

    /// What `study` makes of entry `index`, which the log must have. Returns `None` while another thread reads or studies
    /// it. A turn follows when that has ended.
    pub fn get<W: World>(
        &mut self,
        log: &LogView<W>,
        index: Index,
        work: &mut Work,
        study: fn(Entry, &Bridge) -> T,
    ) -> Result<Option<Studied<'_, T, N>>, LogError> {
        let now_us = log.now_us();
        work.done += LOOKUP_STEPS;
        // An entry that was not committed may have been replaced.
        if self.by_index.get(&index).is_none_or(|known| log.raft.term_at(index) != Some(known.term)) {
            let is_busy = Arc::strong_count(&self.jobs) > MAX_JOBS;
            if is_busy && log.raft.bytes_at(index) > LONG_BYTES as u64 {
                return Ok(None);
            }
            let Some(entry) = log.read_soon(index)? else { return Ok(None) };
            work.done += entry.payload.len().min(LONG_BYTES) + ENTRY_BYTES;
            self.begin(log, entry, study, now_us);
        }
        let Study { result, payload_bytes, notes, used_us, is_awaited, .. } =
            self.by_index.get_mut(&index).expect("it was found or begun");
        let result = result.get();
        (*used_us, *is_awaited) = (now_us, result.is_none());
        Ok(result.map(|result| Studied { result, payload_bytes: *payload_bytes, notes, is_awaited }))
    }

    fn begin<W: World>(
        &mut self,
        log: &LogView<W>,
        entry: Entry,
        study: fn(Entry, &Bridge) -> T,
        now_us: u64,
    ) {
        let (index, term, payload_bytes) = (entry.index, entry.term, entry.payload.len());
        let result = Arc::new(OnceLock::new());
        if payload_bytes <= LONG_BYTES {
            result.get_or_init(|| study(entry, log.bridge()));
        } else {
            let (result, job) = (result.clone(), self.jobs.clone());
            log.run_aside(Box::new(move |bridge| {
                result.get_or_init(|| study(entry, bridge));
                drop(job);
            }));
        }
        let new =
            Study { term, result, payload_bytes, notes: N::default(), used_us: now_us, is_awaited: true };
        self.weight += Self::weight_of(&new);
        match self.by_index.insert(index, new) {
            Some(replaced) => self.discard(log, replaced),
            None => self.order.push_back((index, now_us)),
        }
    }

    /// A few entries are kept however long they are, because these are the dearest to study again.
    fn weight_of(study: &Study<T, N>) -> usize {
        study.payload_bytes.min(KEPT_BYTES / 4) + ENTRY_BYTES
    }

    fn discard<W: World>(&mut self, log: &LogView<W>, study: Study<T, N>) {
        self.weight -= Self::weight_of(&study);
        if study.payload_bytes > LONG_BYTES {
            log.run_aside(Box::new(move |_| drop(study)));
        }
    }

    /// Drops the studies that are old, and the oldest ones of too many. Call it after the readers of a turn.
    pub fn tidy<W: World>(&mut self, log: &LogView<W>) {
        let now_us = log.now_us();
        for _ in 0..self.order.len().min(MAX_TIDIED) {
            let is_full = self.weight > KEPT_BYTES;
            if !is_full && now_us < self.deadline_us() {
                return;
            }
            let (index, _) = self.order.pop_front().expect("they were counted");
            let study = &self.by_index[&index];
            let is_recent = now_us < study.used_us + KEPT_US;
            if study.result.get().is_none() || is_recent && (study.is_awaited || !is_full) {
                self.order.push_back((index, now_us));
            } else if let Some(study) = self.by_index.remove(&index) {
                self.discard(log, study);
            }
        }
    }
}
