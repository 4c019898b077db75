//! Writes batches to the files, with one aligned `pwrite` and one `fdatasync` each.
//!
//! Recovery relies on this order:
//! 1. META is written before the entries of the same batch.
//! 2. A batch is written only after the previous one is durable. The flag of its first record says so.
//! 3. A segment's header is written with its first batch, after the previous segment's seal is durable.
//! 4. Index frames are written after their records are durable, and before the batch is acknowledged.

use std::collections::VecDeque;
use std::collections::btree_map::{self, BTreeMap};
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use super::active::{Active, Pace, SegmentView};
use super::buffer::Buffer;
use super::erasure::SharedErasure;
use super::full_disk::FullDisk;
use super::helper::Helper;
use super::queue::{Placement, Purge, SYNC_PERIOD, Work};
use crate::halt::AtWork;
use crate::log::disk::{Disk, FileHandle, Mode, bad_blocks};
use crate::log::error::LogError;
use crate::log::format::meta::{self, META_BYTES, META_NAME, Meta};
use crate::log::format::record::*;
use crate::log::format::rotation::{self, Secrets};
use crate::log::format::segment::*;
use crate::log::limits::LOG_BATCH_BYTES;
use crate::log::reading::identify::Rewrite;
use crate::log::stats::SyncStats;

const MARK_BYTES: u64 = (HEADER_BYTES + MARK_PAYLOAD_BYTES) as u64;
const SEAL_BYTES: u64 = HEADER_BYTES as u64;

/// Where writing starts, as recovery found it.
pub struct WriterStart {
    pub meta: Meta,
    pub active: Option<Active>,
    /// The sequence number of the segment after the active one.
    pub next_sequence: u32,
    /// CRC of the last record.
    pub prev_crc: u32,
    /// Index and term of the last entry.
    pub last: (u64, u64),
    /// Bytes in use of each segment of the log, in order.
    pub used_bytes: Vec<u64>,
}

/// Owner of all files while the log is open.
pub struct LogWriter {
    disk: Arc<dyn Disk>,
    directory: PathBuf,
    helper: Helper,
    full_disk: FullDisk,
    meta: Meta,
    meta_path: PathBuf,
    meta_file: FileHandle,
    active: Option<Active>,
    next_sequence: u32,
    prev_crc: u32,
    last: (u64, u64),
    /// The batch that is being written will be synced.
    fsync: bool,
    /// The time of the oldest unsynced write, by the disk's clock.
    unsynced_since: Option<Duration>,
    index_dirty_since: Option<Duration>,
    /// The placements that are not yet published to the raft thread.
    pub placements: Vec<Placement>,
    pub new_segments: Vec<Arc<SegmentView>>,
    /// Bytes in use of each segment from META's first to the one before the active, and their sum.
    used_bytes: VecDeque<u64>,
    sealed_bytes: u64,
    stats: Arc<Mutex<SyncStats>>,
}

impl LogWriter {
    pub fn new(
        disk: Arc<dyn Disk>,
        directory: PathBuf,
        helper: Helper,
        full_disk: FullDisk,
        stats: Arc<Mutex<SyncStats>>,
        start: WriterStart,
    ) -> Result<LogWriter, LogError> {
        let meta_path = directory.join(META_NAME);
        let meta_file = disk
            .open(&meta_path, Mode::Write)
            .map_err(|source| LogError::io("open", &meta_path, None, source))?;
        let WriterStart { meta, active, next_sequence, prev_crc, last, used_bytes } = start;
        assert!(meta.first_sequence + used_bytes.len() as u32 == next_sequence, "segments have no gaps");
        let mut used_bytes = VecDeque::from(used_bytes);
        if active.is_some() {
            used_bytes.pop_back();
        }
        Ok(LogWriter {
            disk,
            directory,
            helper,
            full_disk,
            meta,
            meta_path,
            meta_file,
            active,
            next_sequence,
            prev_crc,
            last,
            fsync: true,
            unsynced_since: None,
            index_dirty_since: None,
            placements: Vec::new(),
            new_segments: Vec::new(),
            sealed_bytes: used_bytes.iter().sum(),
            used_bytes,
            stats,
        })
    }

    /// Writes a batch; on return with `fsync` all of it is durable. An error is final.
    pub fn write_batch(&mut self, batch: &[Work], fsync: bool) -> Result<(), LogError> {
        let hard_state = batch.iter().rev().find_map(|work| work.hard_state).unwrap_or(self.meta.hard_state);
        let promise_us = batch.iter().rev().find_map(|work| work.promise_us).unwrap_or(self.meta.promise_us);
        let trusted = batch.iter().rev().find_map(|work| work.trusted).unwrap_or(!self.meta.distrusted);
        let trust_changes = trusted == self.meta.distrusted;
        if hard_state != self.meta.hard_state || promise_us != self.meta.promise_us || trust_changes {
            self.meta.hard_state = hard_state;
            self.meta.promise_us = promise_us;
            self.meta.distrusted = !trusted;
            self.write_meta()?;
        }
        self.fsync = fsync;
        let mut written = false;
        for work in batch {
            if let Some(from) = work.truncate_from {
                self.put(RecordType::Truncate, (from, 0), &[], 0)?;
                self.last = (from - 1, work.term_left);
                written = true;
            }
            for entry in work.entries.iter() {
                self.put_entry(work.id, entry)?;
                written = true;
            }
        }
        if written {
            self.finish(fsync)?;
            self.keep_ahead();
            if fsync {
                self.fill_next(batch);
            }
        }
        Ok(())
    }

    fn put_entry(&mut self, request: u64, entry: &Entry) -> Result<(), LogError> {
        let position = (entry.index, entry.term);
        let record_type = RecordType::from(entry.kind);
        let offset = self.put(record_type, position, &entry.payload, entry.payload_crc)?;
        self.last = position;
        let segment = self.active.as_ref().expect("just put into").view.sequence;
        let end = offset + entry.segment_bytes() as u32;
        match self.placements.last_mut() {
            Some(last) if (last.request, last.segment, last.end) == (request, segment, offset) => {
                last.count += 1;
                last.end = end;
            }
            _ => {
                let first_index = entry.index;
                self.placements.push(Placement { request, first_index, count: 1, segment, offset, end });
            }
        }
        Ok(())
    }

    /// Makes the next stage of a rotation durable. The inner error is a full disk, after which nothing has changed.
    pub fn store_secrets(&mut self, secrets: Secrets) -> Result<Result<(), LogError>, LogError> {
        let is_switch = matches!(secrets, Secrets::Switched { old, .. } if old == self.meta.secret);
        assert!(is_switch || secrets.used() == self.meta.secret, "no stage is left out");
        match secrets {
            Secrets::Prepared { old, new } => {
                match rotation::write(self.disk.as_ref(), &self.directory, &old, &new) {
                    Err(error) if error.is_for_want_of_space() => return Ok(Err(error)),
                    written => written.and_then(|()| rotation::sync(self.disk.as_ref(), &self.directory))?,
                }
            }
            Secrets::Switched { new, .. } => {
                meta::switch_secret(&mut self.meta.secret, &mut self.meta.former_secrets, new);
                self.write_meta()?;
            }
            Secrets::One(_) => rotation::remove(self.disk.as_ref(), &self.directory)?,
        }
        Ok(Ok(()))
    }

    /// Drops the entries up to `purge.base_index` and the segments before `purge.first_sequence`. Writing META is the
    /// commit point: after a crash, the next start finishes the rest.
    pub fn purge(&mut self, purge: Purge) -> Result<(), LogError> {
        let Purge { base_index, base_term, first_sequence, views, .. } = purge;
        let sequences = self.meta.first_sequence..first_sequence;
        assert!(first_sequence < self.next_sequence, "the active segment is kept");
        assert!(base_index >= self.meta.base_index && base_index <= self.last.0, "the log holds its base");
        if self.unsynced_since.is_some() {
            // The index file is not written here, as it may need the very space that this purge frees.
            self.active.as_mut().expect("something was written").sync()?;
            self.raise_floor();
        }
        (self.meta.base_index, self.meta.base_term) = (base_index, base_term);
        self.meta.first_sequence = first_sequence;
        self.write_meta()?;
        self.sealed_bytes -= self.used_bytes.drain(..sequences.len()).sum::<u64>();
        if !sequences.is_empty() {
            self.helper.put_away(sequences, views);
        }
        self.note(|_| ());
        Ok(())
    }

    /// Takes the first two steps of `erasure.rs`. Returns the last entry before the new segment, or `None` if that
    /// segment could not be made. The log then goes on in the active one.
    pub fn begin_erasure(&mut self, erasure: &SharedErasure) -> Result<Option<(u64, u64)>, LogError> {
        if let Err(error) = self.helper.erase(self.meta.first_sequence..self.next_sequence, erasure.clone()) {
            erasure.failed(&error);
            return Ok(None);
        }
        self.roll(MARK_BYTES + SEAL_BYTES)?;
        self.mark()?;
        self.finish(true)?;
        Ok(Some(self.last))
    }

    /// Rewrites damaged records and syncs them. Records that were purged meanwhile are skipped.
    pub fn mend<'r>(&mut self, rewrites: impl Iterator<Item = &'r Rewrite>) -> Result<(), LogError> {
        let rewrites: Vec<_> =
            rewrites.filter(|rewrite| rewrite.sequence >= self.meta.first_sequence).collect();
        self.full_disk.overwrite(&mut self.helper, || rewrite_all(self.disk.as_ref(), &rewrites))?;
        for Rewrite { sequence, offset, bytes, .. } in rewrites {
            if let Some(active) = self.active.as_mut().filter(|active| active.view.sequence == *sequence) {
                active.patch(*offset, bytes);
            }
        }
        Ok(())
    }

    /// The segment and offset before which everything is durable.
    pub fn durable_place(&self) -> (u32, u64) {
        (self.meta.floor_sequence, self.meta.floor_offset)
    }

    /// Syncs data that has waited for `SYNC_PERIOD`. Call it after each batch and when idle. Returns `false` if nothing
    /// was due.
    pub fn maintain(&mut self) -> Result<bool, LogError> {
        let Some(_work) = self.begin_work() else { return Ok(false) };
        let now = self.disk.now();
        let is_due = |since: Duration| now.saturating_sub(since) >= SYNC_PERIOD;
        let unsynced = self.unsynced_since.is_some_and(is_due);
        if unsynced {
            self.sync()?;
        }
        let index_dirty = self.index_dirty_since.is_some_and(is_due);
        if index_dirty {
            self.index_dirty_since = None;
            let active = self.active.as_ref().expect("its index was written");
            self.helper.sync_index(active.index_file.clone(), active.index_path.clone());
        }
        Ok(unsynced || index_dirty)
    }

    /// See [`Disk::begin_work`].
    pub fn begin_work(&self) -> Option<AtWork> {
        self.disk.begin_work()
    }

    /// Whether `maintain` has something to do, now or soon.
    pub fn needs_maintenance(&self) -> bool {
        self.unsynced_since.is_some() || self.index_dirty_since.is_some()
    }

    /// Does one job of a helper that has no thread. Returns `false` if there is none.
    pub fn help(&mut self) -> bool {
        self.helper.run_once()
    }

    /// Leaves nothing unsynced behind.
    pub fn close(&mut self) -> Result<(), LogError> {
        if self.unsynced_since.is_some() {
            self.sync()?;
        }
        let Some(active) = self.active.as_ref().filter(|_| self.index_dirty_since.is_some()) else {
            return Ok(());
        };
        let sync = active.index_file.sync_data();
        sync.map_err(|source| LogError::io("fdatasync", &active.index_path, None, source))
    }

    fn write_meta(&mut self) -> Result<(), LogError> {
        self.meta.generation += 1;
        let started = self.disk.now();
        let write = || meta::write(self.meta_file.as_ref(), &self.meta_path, &self.meta);
        self.full_disk.overwrite(&mut self.helper, write)?;
        let duration = self.disk.now().saturating_sub(started);
        self.note(|stats| {
            stats.record_sync(duration);
            stats.written_bytes += META_BYTES as u64 / 2;
        });
        Ok(())
    }

    /// Adds a record to the batch, in a new segment if there is no room. Returns its offset.
    fn put(
        &mut self,
        record_type: RecordType,
        position: (u64, u64),
        payload: &[u8],
        payload_crc: u32,
    ) -> Result<u32, LogError> {
        let found = self.sum_up(payload);
        if found != payload_crc {
            let file = self.active.as_ref().map_or(&self.directory, |active| &active.view.path).clone();
            return Err(LogError::PayloadChanged { file, index: position.0, expected: payload_crc, found });
        }
        let length = u32::try_from(payload.len()).expect("payloads are below 1 GiB");
        // Room for a mark and a copy too, and the seal that must still fit behind.
        let copies = if record_type == RecordType::Membership { 2 } else { 1 };
        let bytes = MARK_BYTES + copies * record_bytes(length) + SEAL_BYTES;
        if self.active.as_ref().is_none_or(|active| active.cursor() + bytes > active.capacity) {
            self.roll(bytes)?;
        }
        self.mark()?;
        let offset = self.emit(record_type, position, payload, payload_crc)?;
        if record_type == RecordType::Membership {
            self.emit(RecordType::Copy, position, payload, payload_crc)?;
        }
        Ok(offset)
    }

    /// Adds a mark if the segment is new, or META has changed since the last one.
    fn mark(&mut self) -> Result<(), LogError> {
        let active = self.active.as_mut().expect("rolled if there was none");
        if active.marked_generation != self.meta.generation {
            active.marked_generation = self.meta.generation;
            let mark = Mark { meta_generation: self.meta.generation }.encode();
            self.emit(RecordType::Mark, self.last, &mark, crc32fast::hash(&mark))?;
        }
        Ok(())
    }

    /// Computes a payload's checksum. It reports progress meanwhile, so that a long payload does not look like a
    /// stalled disk.
    fn sum_up(&self, payload: &[u8]) -> u32 {
        let mut hasher = crc32fast::Hasher::new();
        for part in payload.chunks(LOG_BATCH_BYTES) {
            hasher.update(part);
            self.full_disk.progress().fetch_add(1, Ordering::Relaxed);
        }
        hasher.finalize()
    }

    fn emit(
        &mut self,
        record_type: RecordType,
        position: (u64, u64),
        payload: &[u8],
        payload_crc: u32,
    ) -> Result<u32, LogError> {
        let active = self.active.as_mut().expect("records are put into an active segment");
        let pace = &mut Pace { fsync: self.fsync, full_disk: &mut self.full_disk, helper: &mut self.helper };
        let (offset, crc) = active.put(record_type, position, (payload, payload_crc), self.prev_crc, pace)?;
        self.prev_crc = crc;
        Ok(offset)
    }

    /// Writes the rest of the batch, and syncs it if `fsync`.
    fn finish(&mut self, fsync: bool) -> Result<(), LogError> {
        let started = self.disk.now();
        let pace = &mut Pace { fsync, full_disk: &mut self.full_disk, helper: &mut self.helper };
        self.active.as_mut().expect("something was put").write(pace)?;
        if fsync {
            self.synced(started)?;
        } else {
            self.unsynced_since.get_or_insert(started);
            self.note(|_| ());
        }
        Ok(())
    }

    fn sync(&mut self) -> Result<(), LogError> {
        let started = self.disk.now();
        self.active.as_mut().expect("something was written").sync()?;
        self.synced(started)
    }

    /// Lists the newly durable records in the index file. The write or sync that made them durable began at `started`.
    fn synced(&mut self, started: Duration) -> Result<(), LogError> {
        let now = self.disk.now();
        // First, as a purge may come while the index waits for space.
        self.unsynced_since = None;
        self.raise_floor();
        self.until_there_is_space(|writer| writer.active.as_mut().expect("a purge keeps it").write_index())?;
        self.index_dirty_since.get_or_insert(now);
        self.note(|stats| stats.record_sync(now.saturating_sub(started)));
        Ok(())
    }

    /// Records the durable position for the next write of META.
    fn raise_floor(&mut self) {
        let active = self.active.as_ref().expect("something was written");
        self.meta.floor_sequence = active.view.sequence;
        self.meta.floor_offset = active.durable_offset;
    }

    /// Seals the active segment and begins the next one, with room for `bytes`. A seal is always synced.
    fn roll(&mut self, bytes: u64) -> Result<(), LogError> {
        let mut buffer = None;
        if self.active.is_some() {
            self.emit(RecordType::Seal, self.last, &[], 0)?;
            self.finish(true)?;
            let sealed = self.active.take().expect("just seen");
            self.index_dirty_since = None;
            self.helper.sync_index(sealed.index_file.clone(), sealed.index_path.clone());
            self.used_bytes.push_back(sealed.cursor());
            self.sealed_bytes += sealed.cursor();
            buffer = Some(sealed.into_buffer());
        }
        let capacity = (SEGMENT_HEADER_BYTES as u64 + bytes).next_multiple_of(BLOCK_BYTES as u64);
        let mut prepared = self.until_there_is_space(|writer| writer.helper.take(writer.next_sequence))?;
        if prepared.capacity < capacity {
            self.until_there_is_space(|_| prepared.grow(capacity))?;
            self.full_disk.progress().fetch_add(1, Ordering::Relaxed);
        }
        let header = SegmentHeader {
            salt: prepared.salt,
            sequence: prepared.sequence,
            next_index: self.last.0 + 1,
            prev_term: self.last.1,
            prev_crc: self.prev_crc,
            recycled: prepared.recycled,
            capacity: prepared.capacity,
            owner: self.meta.owner.clone(),
        };
        let active = Active::begin(prepared, &header, buffer.unwrap_or_else(Buffer::new));
        self.new_segments.push(active.view.clone());
        self.active = Some(active);
        self.next_sequence += 1;
        Ok(())
    }

    /// Retries `work` while it fails because the disk is full. Pending purges run meanwhile: if the log itself filled
    /// the disk, nothing else frees space. Returns any other error, and this one too if waiting is not possible.
    fn until_there_is_space<T>(
        &mut self,
        mut work: impl FnMut(&mut LogWriter) -> Result<T, LogError>,
    ) -> Result<T, LogError> {
        loop {
            let result = work(self);
            let Err(error) = &result else {
                self.full_disk.ended();
                return result;
            };
            if !error.is_for_want_of_space() {
                return result;
            }
            self.helper.give_up_free();
            match self.full_disk.take_purge() {
                Some(purge) => self.purge(purge)?,
                None if self.full_disk.pause(error) => {}
                None => return result,
            }
        }
    }

    /// Brings the shared numbers up to date.
    fn note(&mut self, change: impl FnOnce(&mut SyncStats)) {
        let (mut active_bytes, mut written_bytes) = (0, 0);
        if let Some(active) = &mut self.active {
            active_bytes = active.cursor();
            written_bytes = std::mem::take(&mut active.written_bytes);
        }
        let mut stats = self.stats.lock().expect("no thread of the log panics");
        stats.file_bytes = self.sealed_bytes + active_bytes;
        stats.written_bytes += written_bytes;
        change(&mut stats);
    }

    /// Keeps segments ready once an eighth of this one is used: a log that is hardly written takes no space.
    fn keep_ahead(&mut self) {
        if self.active.as_ref().is_some_and(|active| active.cursor() > active.capacity / 8) {
            self.helper.keep_ahead(self.next_sequence, self.disk.now());
        }
    }

    /// See `zeros.rs`.
    fn fill_next(&mut self, synced: &[Work]) {
        let bytes = synced.iter().flat_map(|work| work.entries.iter()).map(Entry::segment_bytes).sum();
        self.helper.fill_next(bytes, self.active.as_ref().expect("something was written").capacity);
    }
}

/// Writes each range in its place, and syncs the files.
fn rewrite_all(disk: &dyn Disk, rewrites: &[&Rewrite]) -> Result<(), LogError> {
    let mut files: BTreeMap<&PathBuf, FileHandle> = BTreeMap::new();
    for Rewrite { file: path, offset, bytes, .. } in rewrites {
        let file = match files.entry(path) {
            btree_map::Entry::Occupied(open) => open.into_mut(),
            btree_map::Entry::Vacant(place) => {
                let open = disk.open(path, Mode::Write);
                place.insert(open.map_err(|source| LogError::io("open", path, None, source))?)
            }
        };
        bad_blocks::write_past(file.as_ref(), bytes, *offset)
            .map_err(|source| LogError::io("write", path, *offset, source))?;
    }
    for (path, file) in files {
        file.sync_data().map_err(|source| LogError::io("fdatasync", path, None, source))?;
    }
    Ok(())
}
