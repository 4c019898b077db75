//! The log as the raft thread sees it.

use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;

use super::background_free::freed_in_background;
use super::disk::{Disk, Guard, OpenDirectory, SystemDisk};
use super::error::LogError;
use super::format::meta::{META_NAME, Meta, switch_secret};
use super::format::record::Entry;
use super::format::rotation::{self, Secrets};
use super::format::segment::{BLOCK_BYTES, Owner};
use super::inline_writer::InlineWriter;
use super::limits::{LOG_SEGMENT_MAX_BYTES, LOG_SEGMENT_MIN_BYTES, LONG_PAYLOAD_BYTES};
use super::locate::Walked;
use super::long_reads::LongReads;
use super::read_ahead::ReadAhead;
use super::read_files::ReadFiles;
use super::recovery::{self, OpenedLog, Recovery};
use super::scrub::{Scrub, ScrubControl};
use super::stats::{Stats, SyncStats};
use super::table::Table;
use super::writing::active::SegmentView;
use super::writing::erasure::{Erasure, SharedErasure};
use super::writing::full_disk::FullDisk;
use super::writing::helper::{Helper, HelperSettings};
use super::writing::pool::Spare;
use super::writing::queue::{Purge, Shared, Work};
use super::writing::sync_thread::Syncer;
use super::writing::unrepaired::Unrepaired;
use super::writing::writer::LogWriter;
use super::{HardState, Identity, Notify, Options, RecordInfo, SharedNotify, WriteRequest};
use crate::limits::Secret;

/// A Raft log, open for reading and writing.
///
/// Dropping it stops its threads after all that was submitted is written.
pub struct Log {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) directory: PathBuf,
    identity: Identity,
    former_secrets: Vec<Secret>,
    hard_state: HardState,
    promise_us: u64,
    trusted: bool,
    pub(super) table: Table,
    pub(super) corrupt_entries: Arc<Unrepaired>,
    /// In order of sequence, without gaps.
    pub(super) segments: Vec<Arc<SegmentView>>,
    pub(super) files: Arc<ReadFiles>,
    pub(super) walked: Walked,
    spare: Arc<Spare>,
    /// The last erasure that was begun.
    erasure: Option<SharedErasure>,
    /// Both are `None` for a log without threads.
    long_reads: Option<LongReads>,
    read_ahead: Option<ReadAhead>,
    last_request: u64,
    /// Added to the ids of the caller's requests, see [`Log::restart_ids`].
    id_base: u64,
    /// Whether a request was enqueued without waking the sync thread.
    unstarted: bool,
    pub(super) shared: Arc<Shared>,
    scrub: Arc<ScrubControl>,
    /// The scrubber, until its thread is first started. Always `None` for a log without threads.
    scrubber: Option<Scrub>,
    scrub_thread: Option<JoinHandle<()>>,
    /// `None` while the log is being closed, and for a log without threads.
    sync_thread: Option<JoinHandle<()>>,
    /// Released after the threads have ended.
    lock: Arc<Guard>,
}

impl Log {
    /// Whether a log was created here: META is present.
    pub fn exists(directory: &Path) -> bool {
        Log::exists_on(&SystemDisk, directory)
    }

    /// Like [`Log::exists`], on the given disk.
    pub fn exists_on(disk: &dyn Disk, directory: &Path) -> bool {
        disk.exists(&directory.join(META_NAME))
    }

    /// Creates a new log, and its directory if that is missing. Everything is durable on return.
    ///
    /// Panics if the cluster id is not 32 ASCII characters. Fails if the directory holds a log or segments without
    /// META, or on an I/O error.
    pub fn create(
        directory: &Path,
        identity: Identity,
        options: Options,
        notify: Notify,
    ) -> Result<Log, LogError> {
        make(&SystemDisk, directory, &identity, (0, 0), &options)?;
        Ok(Log::open(directory, options, notify)?.0)
    }

    /// Like [`Log::create`], on the given disk.
    pub fn create_on(
        disk: Arc<dyn Disk>,
        directory: &Path,
        identity: Identity,
        options: Options,
        notify: Notify,
    ) -> Result<Log, LogError> {
        make(disk.as_ref(), directory, &identity, (0, 0), &options)?;
        Ok(Log::open_on(disk, directory, options, notify)?.0)
    }

    /// Like [`Log::create_on`], without threads. See [`Log::open_inline`].
    pub fn create_inline(
        disk: Arc<dyn Disk>,
        directory: &Path,
        identity: Identity,
        options: Options,
    ) -> Result<(Log, InlineWriter), LogError> {
        Log::create_behind(disk, directory, identity, (0, 0), options)
    }

    /// Creates a log that starts after an entry (index, term). A snapshot holds the entries up to there.
    pub fn create_behind(
        disk: Arc<dyn Disk>,
        directory: &Path,
        identity: Identity,
        base: (u64, u64),
        options: Options,
    ) -> Result<(Log, InlineWriter), LogError> {
        make(disk.as_ref(), directory, &identity, base, &options)?;
        let (log, writer, _) = Log::open_inline(disk, directory, options)?;
        Ok((log, writer))
    }

    /// Opens a log: locks it, reads all records, checks every CRC, and drops the torn tail of a crash. The log
    /// stays in this directory even if the path comes to name another one.
    ///
    /// Fails if the log is in use, missing or in a newer format, or on an I/O error. Also fails, without changing
    /// anything, on damage that cannot be identified.
    pub fn open(directory: &Path, options: Options, notify: Notify) -> Result<(Log, Recovery), LogError> {
        match OpenDirectory::at(directory) {
            Ok(opened) => Log::open_on(Arc::new(opened), directory, options, notify),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                Err(LogError::NotALog { directory: directory.to_path_buf() })
            }
            Err(source) => Err(LogError::io("open", directory, None, source)),
        }
    }

    /// Like [`Log::open`], on the given disk.
    pub fn open_on(
        disk: Arc<dyn Disk>,
        directory: &Path,
        options: Options,
        notify: Notify,
    ) -> Result<(Log, Recovery), LogError> {
        Log::open_sparse_on(disk, directory, options, notify, usize::MAX)
    }

    /// Like [`Log::open_on`] followed by [`Log::set_exact_entries`], without holding the place of every entry meanwhile.
    pub fn open_sparse_on(
        disk: Arc<dyn Disk>,
        directory: &Path,
        options: Options,
        notify: Notify,
        exact_entries: usize,
    ) -> Result<(Log, Recovery), LogError> {
        let (mut log, syncer, recovery) =
            Log::assemble(disk, directory, options, notify.into(), exact_entries, true)?;
        let sync_thread = std::thread::Builder::new()
            .name("raft-log-sync".into())
            .spawn(move || syncer.run())
            .map_err(|source| LogError::io("start a thread for", directory, None, source))?;
        log.sync_thread = Some(sync_thread);
        Ok((log, recovery))
    }

    /// Opens a log without threads, as a simulator needs it. Nothing is written until [`InlineWriter::run_once`] is
    /// called, and the only clock is the disk's.
    ///
    /// Fails like [`Log::open`].
    pub fn open_inline(
        disk: Arc<dyn Disk>,
        directory: &Path,
        options: Options,
    ) -> Result<(Log, InlineWriter, Recovery), LogError> {
        let notify: SharedNotify = Arc::new(|| ());
        let (mut log, syncer, recovery) = Log::assemble(disk, directory, options, notify, usize::MAX, false)?;
        let scrub = log.scrubber.take().expect("made with the log");
        let writer = InlineWriter::new(syncer, scrub, log.lock.clone());
        Ok((log, writer, recovery))
    }

    fn assemble(
        disk: Arc<dyn Disk>,
        directory: &Path,
        options: Options,
        notify: SharedNotify,
        exact_entries: usize,
        threads: bool,
    ) -> Result<(Log, Syncer, Recovery), LogError> {
        let segment_bytes = checked_segment_bytes(directory, &options)?;
        let mode = options.write_mode();
        let OpenedLog { lock, meta, table, views, start, prepared, recovery, corrupt_entries } =
            recovery::open(&disk, directory, segment_bytes, (options.cache_bytes, exact_entries), mode)?;
        let files = Arc::new(ReadFiles::new(disk.clone()));
        let long_reads = threads.then(|| LongReads::new(files.clone(), notify.clone()));
        let read_ahead = threads.then(|| ReadAhead::new(disk.clone(), notify.clone()));
        let corrupt_entries = Arc::new(corrupt_entries);
        let scrub = Arc::new(ScrubControl::default());
        let stats = Arc::new(Mutex::new(SyncStats::new(start.used_bytes.iter().sum())));
        let shared = Arc::new(Shared::new(options.fsync, stats.clone()));
        let (failing, failing_notify) = (shared.clone(), notify.clone());
        let on_failure = Box::new(move |error| {
            failing.fail(error);
            failing_notify();
        });
        let spare = Arc::new(Spare::default());
        let settings = HelperSettings {
            disk: disk.clone(),
            directory: directory.to_path_buf(),
            segment_bytes,
            mode,
            spare: spare.clone(),
        };
        let helper = Helper::start(settings, prepared, stats.clone(), on_failure, threads)?;
        let both = (shared.clone(), corrupt_entries.clone());
        let scrubber = Scrub::new(disk.clone(), directory, both, notify.clone(), scrub.clone());
        let full_disk = FullDisk::new(disk.clone(), shared.clone(), options.wait_for_space);
        let writer = LogWriter::new(disk.clone(), directory.to_path_buf(), helper, full_disk, stats, start)?;
        let log = Log {
            disk,
            directory: directory.to_path_buf(),
            identity: Identity {
                cluster_id: String::from_utf8_lossy(&meta.owner.cluster_id).into_owned(),
                node_id: meta.owner.node_id,
                secret: meta.secret,
            },
            former_secrets: meta.former_secrets.clone(),
            hard_state: meta.hard_state,
            promise_us: meta.promise_us,
            trusted: !meta.distrusted,
            table,
            corrupt_entries: corrupt_entries.clone(),
            segments: views,
            files,
            walked: Walked::default(),
            spare,
            erasure: None,
            long_reads,
            read_ahead,
            last_request: 0,
            id_base: 0,
            unstarted: false,
            shared: shared.clone(),
            scrub,
            scrubber: Some(scrubber),
            scrub_thread: None,
            sync_thread: None,
            lock: Arc::new(lock),
        };
        Ok((log, Syncer { shared, writer, corrupt_entries, notify }, recovery))
    }

    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    /// Reads the secrets that were last stored. No [`Log::store_secrets`] may be under way.
    pub fn secrets(&self) -> Result<Secrets, LogError> {
        rotation::read(self.disk.as_ref(), &self.directory, self.identity.secret)
    }

    /// The last secrets that this node has used before the present one, the newest first.
    pub fn former_secrets(&self) -> &[Secret] {
        &self.former_secrets
    }

    /// Hands the next stage of a rotation to the sync thread, which calls `Notify` when it is done. The caller must
    /// take the result before it stores another stage.
    pub fn store_secrets(&mut self, secrets: Secrets) {
        switch_secret(&mut self.identity.secret, &mut self.former_secrets, secrets.used());
        self.shared.store_secrets(secrets);
    }

    /// Returns the result of [`Log::store_secrets`] once. An error is a full disk, and nothing has changed then.
    /// [`Log::durable`] reports any other failure.
    pub fn take_stored_secrets(&mut self) -> Option<Result<(), LogError>> {
        super::lock(&self.shared.stored_secrets).take()
    }

    /// The term and vote that were last submitted or recovered.
    pub fn hard_state(&self) -> HardState {
        self.hard_state
    }

    /// The longest promise to a leader that may have been in force, in microseconds, as last submitted or recovered.
    pub fn promise_us(&self) -> u64 {
        self.promise_us
    }

    /// Returns `false` if acknowledged entries may have been cut off. Such a node neither votes nor stands for election
    /// until it has caught up, which it records with [`WriteRequest::trusted`].
    pub fn is_trusted(&self) -> bool {
        self.trusted
    }

    /// Index of the first entry; 1 if nothing was purged, also while the log is empty.
    pub fn first_index(&self) -> u64 {
        self.table.first_index()
    }

    /// Index and term of the entry before the first one; (0, 0) if nothing was purged.
    pub fn base(&self) -> (u64, u64) {
        let index = self.first_index() - 1;
        (index, self.table.term_at(index).expect("the table knows its base"))
    }

    /// Index of the last entry, durable or not; `first_index() - 1` if there is none.
    pub fn last_index(&self) -> u64 {
        self.table.last_index()
    }

    /// Returns an entry's term, kind and length, without reading from the disk. See [`Log::set_exact_entries`] for the
    /// length of an old one.
    pub fn info(&self, index: u64) -> Option<RecordInfo> {
        self.table.info(index)
    }

    /// Hands a request to the sync thread; never waits for the disk. Its entries can be read at once.
    ///
    /// Panics if the request breaks the caller's contract: ids increase (the first is at least 1), entries continue
    /// the log, terms do not fall, a vote is not changed within its term, payloads are at most `MAX_ENTRY_BYTES` long.
    pub fn submit(&mut self, request: WriteRequest) {
        self.enqueue(request);
        self.start_writing();
    }

    /// Wakes the sync thread for the enqueued requests.
    pub fn start_writing(&mut self) {
        if std::mem::take(&mut self.unstarted) {
            self.shared.wake();
        }
    }

    /// As `submit`, but the write may wait for `start_writing`: a leader first sends the entries to its followers,
    /// whose way to the disk is the longer one.
    ///
    /// # Panics
    /// As `submit`.
    pub fn enqueue(&mut self, request: WriteRequest) {
        let request = WriteRequest { id: self.id_base + request.id, ..request };
        assert!(request.id > self.last_request, "request {} after {}", request.id, self.last_request);
        self.last_request = request.id;
        if let Some(hard_state) = request.hard_state {
            assert!(self.hard_state.may_become(hard_state), "{:?} -> {hard_state:?}", self.hard_state);
            self.hard_state = hard_state;
        }
        self.promise_us = request.promise_us.unwrap_or(self.promise_us);
        self.trusted = request.trusted.unwrap_or(self.trusted);
        if let Some(from) = request.truncate_from {
            self.table.truncate(from);
            self.corrupt_entries.keep(self.table.first_index(), self.table.last_index());
        }
        let term_left = self.table.term_at(self.table.last_index()).expect("the last entry has a term");
        let WriteRequest { id, hard_state, promise_us, truncate_from, mut entries, trusted } = request;
        entries
            .iter_mut()
            .for_each(|entry| entry.payload = freed_in_background(std::mem::take(&mut entry.payload)));
        let entries = Arc::new(entries);
        let payload_bytes = self.table.push(id, entries.clone());
        let work =
            Work { id, hard_state, promise_us, trusted, truncate_from, term_left, entries, payload_bytes };
        self.unstarted |= self.shared.submit(work);
    }

    /// Drops entries from the start of the log, at most up to `through`. It drops whole segments, and more only where a
    /// corrupt entry would otherwise remain at or before `through`. The entries become unreadable at once. The sync
    /// thread writes META and the helper disposes of the segments soon after.
    ///
    /// # Panics
    /// If `through` is beyond the last entry.
    pub fn purge(&mut self, through: u64) {
        assert!(
            through <= self.last_index(),
            "purge through {through}, the log ends at {}",
            self.last_index()
        );
        // A segment can begin the log if the entry before its first one is still in the log. All later entries are then
        // in this segment or a later one.
        let begins_the_log = |view: &Arc<SegmentView>| {
            view.next_index <= through + 1 && self.table.term_at(view.next_index - 1) == Some(view.prev_term)
        };
        let at = self.segments.iter().rposition(begins_the_log).filter(|at| *at > 0).unwrap_or(0);
        let whole = if at > 0 { self.segments[at].next_index - 1 } else { 0 };
        let last_corrupt_entry = self.last_corrupt_up_to(through);
        let base_index = whole.max(last_corrupt_entry.unwrap_or(0));
        // Segments without entries may still hold truncated or stale records.
        let erases = self.erasure.is_some() && at > 0;
        if base_index < self.first_index() && !erases {
            return;
        }
        let base_term = self.table.term_at(base_index).expect("the log holds its new base");
        let first_sequence = self.segments.first().map(|_| self.segments[at].sequence);
        let first_sequence = first_sequence.expect("what is purged or damaged was written");
        let after_request = self.table.brought_by(base_index);
        self.table.purge(base_index);
        self.corrupt_entries.keep(self.table.first_index(), self.table.last_index());
        self.files.forget_before(first_sequence);
        self.shared.purge(Purge {
            after_request,
            base_index,
            base_term,
            first_sequence,
            views: self.segments.drain(..at).collect(),
        });
    }

    /// Begins to remove every byte of the entries that are durable now from the files. The sync thread starts a new
    /// segment, for which later writes may have to wait, and calls `Notify`. The caller then purges up to
    /// [`Erasure::end`], or begins again if that entry is truncated.
    pub fn begin_erasure(&mut self) {
        self.shared.erase(self.erasure.insert(SharedErasure::default()).clone());
    }

    /// The progress of the last erasure, if this log has begun one.
    pub fn erasure(&self) -> Option<Erasure> {
        self.erasure.as_ref().map(SharedErasure::get)
    }

    /// Returns the id of the last durable request, or 0. An error is final: nothing is retried, and no later request is
    /// acknowledged. The next start finds out what the disk holds.
    pub fn durable(&mut self) -> Result<u64, LogError> {
        // Read first, so that the placements taken next include those of every durable request.
        let durable = self.shared.durable()?;
        let placed = self.shared.take_placed();
        self.segments.extend(placed.segments);
        self.table.place(&placed.placements);
        Ok(durable - self.id_base)
    }

    /// Lets the ids of requests begin at 1 again, for a new caller. Opening the log anew would read all of it.
    ///
    /// Panics unless every request is durable.
    pub fn restart_ids(&mut self) -> Result<(), LogError> {
        assert_eq!(self.id_base + self.durable()?, self.last_request, "a request is not durable yet");
        self.id_base = self.last_request;
        Ok(())
    }

    /// A counter that rises while a long request is being written. It shows that the disk works although nothing is
    /// durable yet.
    pub fn progress(&self) -> u64 {
        self.shared.progress().load(Ordering::Relaxed)
    }

    /// Reads an entry from the cache, or else from its segment with its CRC checked.
    ///
    /// Fails with `Damaged` on a corrupt entry, which is then listed in [`Log::holes`]. Also fails if the entry is not
    /// in the log, on damage that cannot be identified, or on an I/O error.
    pub fn read(&self, index: u64) -> Result<Entry, LogError> {
        if let Some(entry) = self.table.cached_entry(index) {
            return Ok(entry);
        }
        let (view, location) = self.locate(index)?;
        if let Some(known) = self.corrupt_entries.known(index, self.disk.now()) {
            return known;
        }
        match self.files.read(view, index, &location)? {
            Ok(entry) => Ok(entry),
            Err(texts) => self.read_damaged(index, (view, location), texts),
        }
    }

    /// Like [`Log::read`], but returns `None` instead of waiting for a slow disk, or for a long entry that is not
    /// cached. The caller asks again after the next `Notify`.
    pub fn read_soon(&self, index: u64) -> Result<Option<Entry>, LogError> {
        if let Some(entry) = self.table.cached_entry(index) {
            return Ok(Some(entry));
        }
        match &self.read_ahead {
            Some(ahead) if !ahead.has(self, index) => Ok(None),
            _ => self.read_unless_long(index),
        }
    }

    /// Like [`Log::read_soon`], but waits for a short entry however slow the disk is.
    pub fn read_unless_long(&self, index: u64) -> Result<Option<Entry>, LogError> {
        if let Some(entry) = self.table.cached_entry(index) {
            return Ok(Some(entry));
        }
        let (view, location) = self.locate(index)?;
        let Some(long_reads) = self.long_reads.as_ref().filter(|_| location.length >= LONG_PAYLOAD_BYTES)
        else {
            return self.read(index).map(Some);
        };
        let now = self.disk.now();
        if let Some(known) = self.corrupt_entries.known(index, now) {
            return known.map(Some);
        }
        match long_reads.take(view, (index, &location), now)? {
            None => Ok(None),
            Some(Ok(entry)) => Ok(Some(entry)),
            Some(Err(texts)) => self.read_damaged(index, (view, location), texts).map(Some),
        }
    }

    /// Numbers for INFO.
    pub fn stats(&self) -> Stats {
        let (cached_bytes, cached_entries) = self.table.cached();
        let corrupt_entries = self.corrupt_count() as u64;
        let scrubbed_bytes = self.scrub.bytes();
        let mut stats = Stats {
            cached_bytes,
            cached_entries,
            holes: corrupt_entries,
            scrubbed_bytes,
            ..Stats::default()
        };
        self.shared.describe(&mut stats);
        stats
    }

    /// The reason for the last failure to prepare a segment or to dispose of a purged one.
    pub fn prepare_last_error(&self) -> Option<String> {
        self.shared.prepare_last_error()
    }

    /// The time that all syncs of [`Stats::fsync_count`] took together.
    pub fn sync_total_us(&self) -> u64 {
        self.shared.sync_total_us()
    }

    /// Keeps place and length only of the newest `count` entries. Older ones then take almost no memory, and
    /// [`Log::info`] gives them the average length of their neighbours. At first all are kept.
    pub fn set_exact_entries(&mut self, count: usize) {
        self.table.set_exact_entries(count);
    }

    /// Lets so many more bytes of purged segments wait to be recycled. A surplus is removed in the background.
    pub fn set_spare_bytes(&mut self, bytes: u64) {
        self.spare.set(bytes);
    }

    /// Changes [`Options::cache_bytes`].
    pub fn set_cache_bytes(&mut self, bytes: u64) {
        self.table.set_cache_limit(bytes);
    }

    /// Lets the entries up to `through` leave the cache before it is full, because the caller expects no more reads of
    /// them. The newest `kept_bytes` stay.
    pub fn evict(&mut self, through: u64, kept_bytes: u64) {
        self.table.evict(through, kept_bytes);
    }

    /// Sets the rate at which the scrubber reads the log in the background. 0, the initial value, turns it off. Damage
    /// that it finds is repaired or listed in [`Log::holes`].
    ///
    /// Fails if its thread cannot be started.
    pub fn set_scrub_rate(&mut self, bytes_per_second: u64) -> Result<(), LogError> {
        self.scrub.set_rate(bytes_per_second);
        if let Some(scrubber) = self.scrubber.take_if(|_| bytes_per_second > 0) {
            self.scrub_thread = Some(scrubber.spawn()?);
        }
        Ok(())
    }

    /// Damage that the scrubber found and could not identify. The next start will refuse the log.
    pub fn scrub_failure(&self) -> Option<LogError> {
        self.scrub.failure()
    }

    /// Whether later requests wait for fdatasync.
    pub fn set_fsync(&mut self, fsync: bool) {
        self.shared.set_fsync(fsync);
    }
}

impl Drop for Log {
    fn drop(&mut self) {
        self.scrub.stop();
        if let Some(thread) = self.scrub_thread.take() {
            let _ = thread.join();
        }
        self.shared.close();
        if let Some(thread) = self.sync_thread.take() {
            // The panic hook has already printed any panic of the thread.
            let _ = thread.join();
        }
    }
}

/// Creates the files of a new log.
fn make(
    disk: &dyn Disk,
    directory: &Path,
    identity: &Identity,
    (base_index, base_term): (u64, u64),
    options: &Options,
) -> Result<(), LogError> {
    let segment_bytes = checked_segment_bytes(directory, options)?;
    assert!(identity.cluster_id.is_ascii(), "a cluster id is ASCII");
    let cluster_id = identity.cluster_id.as_bytes().try_into();
    let meta = Meta {
        generation: 1,
        owner: Owner {
            cluster_id: cluster_id.expect("a cluster id has 32 characters"),
            node_id: identity.node_id,
        },
        secret: identity.secret,
        hard_state: HardState::default(),
        base_index,
        base_term,
        first_sequence: 1,
        floor_sequence: 1,
        floor_offset: 0,
        distrusted: false,
        promise_us: 0,
        former_secrets: Vec::new(),
    };
    recovery::create(disk, directory, &meta, segment_bytes)
}

fn checked_segment_bytes(directory: &Path, options: &Options) -> Result<u64, LogError> {
    let (min, max) = (LOG_SEGMENT_MIN_BYTES, LOG_SEGMENT_MAX_BYTES);
    let segment_bytes = options.segment_bytes;
    if !(min..=max).contains(&segment_bytes) {
        let directory = directory.to_path_buf();
        return Err(LogError::InvalidSegmentSize { directory, segment_bytes, min, max });
    }
    Ok(segment_bytes.next_multiple_of(BLOCK_BYTES as u64))
}
