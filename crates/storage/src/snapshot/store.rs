//! The snapshots of one directory.
//!
//! A start reads the newest snapshot whole, and compares it with its checksum. The exception is a sole snapshot beside
//! a purged, undamaged log. Nothing could replace that one, so it is checked while the server loads it, and until then
//! the file `snapshot-unread` exists. A start that finds this file reads the snapshot first. So a node with such a
//! damaged snapshot exits once, and then refuses to start. The checksum is also compared again before the server is
//! given the last part of any snapshot.
//!
//! A damaged snapshot is reported and set aside, the dump first, if an older one is intact and the log goes back to it,
//! or if the log holds all entries. Otherwise the start is refused. So it is when the log begins after an entry that no
//! snapshot reaches; `raftlog-tool verify --deep` says the same.

use super::about::{About, DAMAGED, Id, Name, about_name, parse_name, rdb_name};
use super::dump::DumpCheck;
use super::error::SnapshotError;
use super::job::{Done, Draft, Job, WaitingReads};
use super::loader::{Loader, NotLoaded};
use super::loads::{self, LOADS, PastLoads};
use super::parts::Parts;
use super::readers::Readers;
use super::receive::{Receiving, SYNC_BYTES};
use super::survey::{Depth, compare, names, positions, read_pair};
use crate::log::disk::removal::Removal;
use crate::log::disk::{Disk, FileHandle, Mode};
use bytes::Bytes;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Read and checked at once.
const PIECE_BYTES: usize = 1 << 20;
/// The most parts that are read for peers after each piece of a new dump, so that this makes progress too.
const READS_PER_PIECE: usize = 32;
/// This file exists while a start has assumed a snapshot to be intact and its checksum is not yet verified.
const UNREAD: &str = "snapshot-unread";

impl Depth {
    /// How thoroughly the next start checks the snapshots of a directory whose log begins after entry `base`. A sole
    /// snapshot that is needed is checked only when the server loads it. Fails on an I/O error.
    pub fn of_next_start(disk: &dyn Disk, directory: &Path, base: u64) -> Result<Depth, SnapshotError> {
        let is_unread = base > 0 && positions(disk, directory)?.len() == 1;
        Ok(match is_unread && !disk.exists(&directory.join(UNREAD)) {
            true => Depth::Length,
            false => Depth::Checksum,
        })
    }
}

/// Invariant: `newest` is complete and durable on the disk.
pub struct Store {
    disk: Arc<dyn Disk>,
    directory: PathBuf,
    cluster_id: String,
    newest: Option<About>,
    /// The positions of the pairs that were found damaged when the store was opened.
    damaged: Vec<(u64, u64)>,
    receiving: Option<Receiving>,
    readers: Readers,
    parts: Parts,
    removal: Removal,
    loader: Option<Arc<dyn Loader>>,
    past_loads: PastLoads,
    /// The snapshot that was the newest when the last process ended during a load.
    half_loaded: Option<Id>,
}

/// The result of opening a store.
#[derive(Debug, Default)]
pub struct Opened {
    /// The intact snapshots, newest first.
    pub intact: Vec<About>,
    pub damaged: Vec<SnapshotError>,
    /// Half-made files that were removed.
    pub leftovers: Vec<PathBuf>,
}

impl Store {
    /// Opens the store in a log's directory. Removes incomplete files, and verifies the snapshots from the newest on
    /// until one is intact.
    ///
    /// Fails on an I/O error. A snapshot that is damaged, newer or foreign is listed in `Opened::damaged`.
    pub fn open(
        disk: Arc<dyn Disk>,
        directory: &Path,
        cluster_id: &str,
    ) -> Result<(Store, Opened), SnapshotError> {
        Store::open_to(disk, directory, cluster_id, Depth::Checksum)
    }

    /// Like [`Store::open`], but does not read a sole snapshot, since nothing could replace it. The caller verifies its
    /// checksum while loading it, and then sends [`Job::Proven`]. Until then, any further start reads the snapshot
    /// first.
    pub fn open_unread(
        disk: Arc<dyn Disk>,
        directory: &Path,
        cluster_id: &str,
    ) -> Result<(Store, Opened), SnapshotError> {
        let is_only = positions(disk.as_ref(), directory)?.len() == 1;
        // The file already exists if an earlier start did not finish loading.
        let noted = is_only && disk.open(&directory.join(UNREAD), Mode::CreateNew).is_ok();
        let depth = if noted { Depth::Length } else { Depth::Checksum };
        Store::open_to(disk, directory, cluster_id, depth)
    }

    fn open_to(
        disk: Arc<dyn Disk>,
        directory: &Path,
        cluster_id: &str,
        depth: Depth,
    ) -> Result<(Store, Opened), SnapshotError> {
        let mut store = Store::new(disk, directory, cluster_id);
        let leftovers = store.remove_leftovers()?;
        let opened = Opened { leftovers, ..store.look_through(depth)? };
        store.newest = opened.intact.first().cloned();
        if depth == Depth::Checksum && opened.damaged.is_empty() {
            store.proven();
        }
        Ok((store, opened))
    }

    /// All of the newest snapshot was read, and its checksum is right.
    fn proven(&mut self) {
        self.forget(&self.directory.join(UNREAD));
    }

    /// Like [`Store::open`], but removes nothing.
    pub fn look(disk: Arc<dyn Disk>, directory: &Path, cluster_id: &str) -> Result<Opened, SnapshotError> {
        Store::new(disk, directory, cluster_id).look_through(Depth::Checksum)
    }

    fn new(disk: Arc<dyn Disk>, directory: &Path, cluster_id: &str) -> Store {
        Store {
            disk,
            directory: directory.to_path_buf(),
            cluster_id: cluster_id.to_string(),
            newest: None,
            damaged: Vec::new(),
            receiving: None,
            readers: Readers::default(),
            parts: Parts::default(),
            removal: Removal::default(),
            loader: None,
            past_loads: PastLoads::default(),
            half_loaded: None,
        }
    }

    fn look_through(&mut self, depth: Depth) -> Result<Opened, SnapshotError> {
        let mut opened = Opened::default();
        let (disk, directory) = (self.disk.as_ref(), &self.directory);
        for (index, term) in positions(disk, directory)? {
            match read_pair(disk, directory, &self.cluster_id, (index, term), depth) {
                Ok(about) => {
                    opened.intact.push(about);
                    break;
                }
                Err(error) if !error.is_damage() => return Err(error),
                Err(error) => {
                    // A snapshot of another cluster or of a later release may be intact.
                    if matches!(error, SnapshotError::Damaged { .. } | SnapshotError::Io { .. }) {
                        self.damaged.push((index, term));
                    }
                    opened.damaged.push(error);
                }
            }
        }
        Ok(opened)
    }

    /// Renames the files of the damaged snapshots, so that they are no longer snapshots. The caller must have made sure
    /// that it does without them. After an error the next start finds the damage again.
    pub fn set_damaged_aside(&mut self) -> Result<(), SnapshotError> {
        for (index, term) in std::mem::take(&mut self.damaged) {
            // The sidecar comes last, because a start removes an RDB that has none.
            for name in [rdb_name(index, term), about_name(index, term)] {
                let (path, aside) = (self.directory.join(&name), self.directory.join(name + DAMAGED));
                if self.disk.exists(&path) {
                    self.disk.rename(&path, &aside).map_err(SnapshotError::io("rename", &path))?;
                    self.sync_directory()?;
                    log::warn!("{} is kept until the next snapshot", aside.display());
                }
            }
        }
        Ok(())
    }

    /// From now on a dump becomes the newest snapshot only after `loader` has read it.
    pub fn set_loader(&mut self, loader: Arc<dyn Loader>) {
        self.loader = Some(loader);
    }

    /// Finds out whether the last process has ended during a load. If so, the loader reads the newest snapshot. Fails on
    /// an I/O error.
    pub fn examine_past_loads(&mut self) -> Result<(), SnapshotError> {
        let (Some(about), Some(loader)) = (&self.newest, &self.loader) else { return Ok(()) };
        let counted = loads::count(self.disk.as_ref(), &self.directory);
        self.past_loads.unfinished =
            counted.map_err(SnapshotError::io("read", &self.directory.join(LOADS)))?;
        if self.past_loads.unfinished == 0 {
            return Ok(());
        }
        self.half_loaded = Some(about.id);
        let path = self.directory.join(about.file_name());
        log::warn!("the last process has ended while it loaded a snapshot: checking {}", path.display());
        let file = self.disk.open(&path, Mode::Read).map_err(SnapshotError::io("open", &path))?;
        match loader.read(&file, &path, &mut || ()) {
            Err(SnapshotError::NotLoaded(failure)) => {
                log::error!("{}: {failure}", path.display());
                self.past_loads.failure = Some(failure);
                Ok(())
            }
            result => result,
        }
    }

    /// The result of [`Store::examine_past_loads`].
    pub fn past_loads(&self) -> &PastLoads {
        &self.past_loads
    }

    /// Whether `path` is a copy of the snapshot during whose load the last process has ended.
    pub fn is_half_loaded(&self, path: &Path) -> bool {
        let is_copy = |id| {
            self.disk
                .open(path, Mode::Read)
                .is_ok_and(|file| compare(&file, path, id, Depth::Checksum).is_ok())
        };
        self.half_loaded.is_some_and(is_copy)
    }

    /// Counts the newest snapshot as damaged if the loader has refused it. The log must hold all entries.
    pub fn give_up_refused(&mut self) {
        let is_refused = matches!(self.past_loads.failure, Some(NotLoaded::Refused(_)));
        if let Some(About { id, .. }) = self.newest.take_if(|_| is_refused) {
            log::warn!("the snapshot of entry {} is not needed: the log holds all entries", id.index);
            self.damaged.push((id.index, id.term));
            self.past_loads = PastLoads::default();
            self.forget(&self.directory.join(LOADS));
        }
    }

    pub fn newest(&self) -> Option<&About> {
        self.newest.as_ref()
    }

    /// Runs one job. Returns `None` for a job without a result.
    pub fn run(&mut self, job: Job) -> Option<Done> {
        self.run_beside(job, &mut ())
    }

    /// Like [`Store::run`], and serves `waiting` between the pieces of a dump that it takes over.
    pub fn run_beside(&mut self, job: Job, waiting: &mut dyn WaitingReads) -> Option<Done> {
        let _work = self.disk.begin_work()?;
        self.perform(job, waiting)
    }

    fn serve(&mut self, waiting: &mut dyn WaitingReads) {
        for _ in 0..READS_PER_PIECE {
            let Some(job) = waiting.next_read() else { return };
            assert!(matches!(job, Job::Read { .. }), "only reads may overtake a job");
            waiting.answer(self.perform(job, &mut ()).expect("a read has a result"));
        }
    }

    fn perform(&mut self, job: Job, waiting: &mut dyn WaitingReads) -> Option<Done> {
        match job {
            Job::Keep { source, draft } => Some(Done::Kept { result: self.keep(&source, draft, waiting) }),
            Job::Discard { file } => {
                self.forget(&file);
                None
            }
            Job::Read { reader, id, offset, bytes } => {
                Some(Done::Read { reader, id, offset, result: self.read(reader, id, offset, bytes) })
            }
            Job::Proven => {
                self.proven();
                None
            }
            Job::BeginLoad => {
                if let Err(error) =
                    loads::begin(self.disk.as_ref(), &self.directory, self.past_loads.unfinished)
                {
                    log::warn!("cannot write {}: {error}", self.directory.join(LOADS).display());
                }
                None
            }
            Job::EndLoad => {
                self.past_loads = PastLoads::default();
                self.forget(&self.directory.join(LOADS));
                None
            }
            Job::Check { id } => Some(Done::Checked { id, result: self.check(id) }),
            Job::Receive { about } => {
                self.receive(*about);
                None
            }
            Job::StopReceiving => {
                if let Some(receiving) = self.receiving.take() {
                    self.forget(receiving.path());
                }
                None
            }
            Job::Part { reception, id, offset, bytes } => {
                let through = offset + bytes.len() as u64;
                Some(Done::Parted { reception, id, through, result: self.part(id, offset, &bytes) })
            }
        }
    }

    /// Makes the file the newest snapshot. After an error the previous one remains.
    fn keep(
        &mut self,
        source: &Path,
        draft: Draft,
        waiting: &mut dyn WaitingReads,
    ) -> Result<About, SnapshotError> {
        let Draft { index, term, members, used_ids } = draft;
        let temporary = self.temporary(index, term);
        let kept = self
            .make_way(index, term)
            .and_then(|()| self.take_over(source, &temporary, waiting))
            .and_then(|()| {
                let (bytes, crc) = self.settle(&temporary, waiting)?;
                let id = Id { index, term, bytes, crc };
                let about = About { id, cluster_id: self.cluster_id.clone(), members, used_ids };
                self.publish(&temporary, about)
            });
        if kept.is_err() {
            self.forget(&temporary);
            self.forget(source);
        }
        kept
    }

    /// Checks that the position is later than the newest snapshot's. Removes an invalid pair of the same names, which
    /// is damaged or was left by a failed sync.
    fn make_way(&self, index: u64, term: u64) -> Result<(), SnapshotError> {
        let newest = self.newest.as_ref().map_or(0, |about| about.id.index);
        if index < newest {
            return Err(SnapshotError::Older { index, newest });
        }
        if index == newest {
            return Err(SnapshotError::Exists { index, term });
        }
        let sidecar = self.directory.join(about_name(index, term));
        if self.disk.exists(&sidecar) {
            self.disk.remove(&sidecar).map_err(SnapshotError::io("remove", &sidecar))?;
            self.sync_directory()?;
        }
        Ok(())
    }

    pub(super) fn temporary(&self, index: u64, term: u64) -> PathBuf {
        self.directory.join(rdb_name(index, term) + ".tmp")
    }

    /// Removes a file if it exists, as cleanup after an error.
    fn forget(&mut self, file: &Path) {
        if self.disk.exists(file)
            && let Err(error) = self.removal.unlink(self.disk.as_ref(), file)
        {
            log::warn!("cannot remove {}: {error}", file.display());
        }
    }

    /// Moves the server's file into the log's directory, which may be on another disk.
    fn take_over(
        &mut self,
        source: &Path,
        to: &Path,
        waiting: &mut dyn WaitingReads,
    ) -> Result<(), SnapshotError> {
        self.forget(to);
        match self.disk.rename(source, to) {
            Err(error) if error.kind() == io::ErrorKind::CrossesDevices => (),
            moved => return moved.map_err(SnapshotError::io("rename", source)),
        }
        let from = self.disk.open(source, Mode::Read).map_err(SnapshotError::io("open", source))?;
        let into = self.disk.open(to, Mode::CreateNew).map_err(SnapshotError::io("create", to))?;
        let mut offset = 0;
        each_piece(&from, source, |piece| {
            into.write_at(piece, offset).map_err(SnapshotError::io("write", to))?;
            offset += piece.len() as u64;
            self.serve(waiting);
            match offset % SYNC_BYTES {
                0 => into.sync_data().map_err(SnapshotError::io("fdatasync", to)),
                _ => Ok(()),
            }
        })?;
        self.disk.remove(source).map_err(SnapshotError::io("remove", source))
    }

    /// Syncs the file and returns its length and checksum. Checks that it is a whole dump that loads, because the log
    /// is about to be purged up to it.
    fn settle(&mut self, path: &Path, waiting: &mut dyn WaitingReads) -> Result<(u64, u32), SnapshotError> {
        let file = self.disk.open(path, Mode::Write).map_err(SnapshotError::io("open", path))?;
        file.sync_all().map_err(SnapshotError::io("fsync", path))?;
        let (mut dump, mut crc, mut bytes) = (DumpCheck::new(), crc32fast::Hasher::new(), 0);
        let mut reading = self.loader.as_ref().map(|loader| loader.begin());
        each_piece(&file, path, |piece| {
            reading.iter_mut().for_each(|reading| reading.feed(piece));
            dump.update(piece);
            crc.update(piece);
            bytes += piece.len() as u64;
            self.serve(waiting);
            Ok(())
        })?;
        dump.finish(path)?;
        reading.map_or(Ok(()), |reading| reading.finish())?;
        Ok((bytes, crc.finalize()))
    }

    /// Renames the pair into place, and then removes the older pairs.
    pub(super) fn publish(&mut self, temporary: &Path, about: About) -> Result<About, SnapshotError> {
        let Id { index, term, .. } = about.id;
        let rdb = self.directory.join(rdb_name(index, term));
        let sidecar = self.directory.join(about_name(index, term));
        let half_made = self.directory.join(about_name(index, term) + ".tmp");
        self.forget(&half_made);
        let file =
            self.disk.open(&half_made, Mode::CreateNew).map_err(SnapshotError::io("create", &half_made))?;
        let written = file.write_at(&about.encode(), 0).and_then(|()| file.sync_all());
        let named = written
            .map_err(SnapshotError::io("write", &half_made))
            .and_then(|()| self.disk.rename(temporary, &rdb).map_err(SnapshotError::io("rename", temporary)))
            // The RDB's name must be durable before the sidecar's. No test depends on this sync: the test disk makes
            // names durable in order, which a real disk need not do.
            .and_then(|()| self.sync_directory())
            .and_then(|()| {
                self.disk.rename(&half_made, &sidecar).map_err(SnapshotError::io("rename", &half_made))
            });
        if let Err(error) = named {
            self.forget(&half_made);
            self.forget(&rdb);
            return Err(error);
        }
        // From here on a crash may leave the new pair or the old one. Only the sync makes the new one certain, so the
        // old one is kept if the sync fails.
        self.sync_directory()?;
        let former = self.newest.replace(about.clone());
        self.readers.replaced(former.map(|former| former.id));
        self.close_idle_files();
        self.proven();
        if let Err(error) = self.remove_others(about.id) {
            log::warn!("cannot remove an older snapshot: {error}");
        }
        Ok(about)
    }

    fn sync_directory(&self) -> Result<(), SnapshotError> {
        let directory = &self.directory;
        self.disk.sync_directory(directory).map_err(SnapshotError::io("fsync", directory))
    }

    /// Removes the other pairs, sidecars first: an RDB without one is not a snapshot. Also removes the files that were
    /// set aside.
    fn remove_others(&mut self, keep: Id) -> Result<(), SnapshotError> {
        let others: Vec<_> = positions(self.disk.as_ref(), &self.directory)?
            .into_iter()
            .filter(|at| *at != (keep.index, keep.term))
            .collect();
        for (index, term) in &others {
            let path = self.directory.join(about_name(*index, *term));
            self.disk.remove(&path).map_err(SnapshotError::io("remove", &path))?;
        }
        if !others.is_empty() {
            self.sync_directory()?;
        }
        let mut files = names(self.disk.as_ref(), &self.directory)?;
        files.retain(|name| parse_name(name) == Name::Damaged);
        files.extend(others.into_iter().map(|(index, term)| rdb_name(index, term)));
        for name in files {
            let path = self.directory.join(name);
            if self.disk.exists(&path) {
                let removed = self.removal.unlink(self.disk.as_ref(), &path);
                removed.map_err(SnapshotError::io("remove", &path))?;
            }
        }
        Ok(())
    }

    /// Removes what a crash left behind: temporary files, and RDBs that never got a sidecar.
    fn remove_leftovers(&self) -> Result<Vec<PathBuf>, SnapshotError> {
        let names = names(self.disk.as_ref(), &self.directory)?;
        let is_left = |name: &&String| match parse_name(name) {
            Name::Temporary => true,
            Name::Rdb { index, term } => !names.contains(&about_name(index, term)),
            Name::About { .. } | Name::Damaged | Name::Other => false,
        };
        let left: Vec<PathBuf> = names.iter().filter(is_left).map(|name| self.directory.join(name)).collect();
        for path in &left {
            self.disk.remove(path).map_err(SnapshotError::io("remove", path))?;
        }
        if !left.is_empty() {
            self.sync_directory()?;
        }
        Ok(left)
    }

    /// The file of a snapshot that is the newest, or was until lately and is being read.
    fn opened(&mut self, reader: u64, id: Id) -> Result<FileHandle, SnapshotError> {
        if let Some(file) = self.readers.file(id, reader) {
            return Ok(file);
        }
        if self.newest.as_ref().is_none_or(|newest| newest.id != id) {
            return Err(SnapshotError::Gone { index: id.index, term: id.term });
        }
        let path = self.directory.join(rdb_name(id.index, id.term));
        // Opened for writing, so that it can be shortened after it is unlinked.
        let file = self.disk.open(&path, Mode::Write).map_err(SnapshotError::io("open", &path))?;
        self.readers.opened(id, file.clone(), reader);
        Ok(file)
    }

    fn read(&mut self, reader: u64, id: Id, offset: u64, bytes: usize) -> Result<Bytes, SnapshotError> {
        let file = self.opened(reader, id)?;
        let length = (id.bytes.saturating_sub(offset)).min(bytes as u64) as usize;
        let mut part = self.parts.take(length);
        file.read_at(&mut part, offset).map_err(|error| {
            let path = self.directory.join(rdb_name(id.index, id.term));
            SnapshotError::io("read", &path)(error)
        })?;
        let part = self.parts.give_out(part);
        if offset + length as u64 >= id.bytes {
            self.parts.forget();
            self.readers.finished(id, reader);
            self.close_idle_files();
        }
        Ok(part)
    }

    /// Closes the files without a reader, and queues the unlinked ones for freeing.
    fn close_idle_files(&mut self) {
        let newest = self.newest.as_ref().map(|newest| newest.id);
        for (id, file) in self.readers.close_idle() {
            if Some(id) != newest {
                self.removal.add(file);
            }
        }
    }

    /// Whether the space of all removed files has been freed.
    pub fn is_tidy(&self) -> bool {
        self.removal.is_done()
    }

    /// Frees some of the space of removed files. The caller pauses for `STEP_PAUSE` between two calls. Dropping the
    /// store frees the rest at once.
    pub fn tidy(&mut self) {
        if let Some(_work) = self.disk.begin_work() {
            self.removal.step();
        }
    }

    fn check(&self, id: Id) -> Result<(), SnapshotError> {
        let position = (id.index, id.term);
        let (disk, directory) = (self.disk.as_ref(), &self.directory);
        read_pair(disk, directory, &self.cluster_id, position, Depth::Checksum).map(drop)
    }

    fn receive(&mut self, about: About) {
        let temporary = self.temporary(about.id.index, about.id.term);
        let reading = self.loader.as_ref().map(|loader| loader.begin());
        if let Some(former) = self.receiving.replace(Receiving::new(about, temporary, reading)) {
            self.forget(former.path());
        }
    }

    /// Writes a received part. Returns `true` if it was the last, and the snapshot is now the newest.
    fn part(&mut self, id: Id, offset: u64, bytes: &[u8]) -> Result<bool, SnapshotError> {
        let Some(mut receiving) = self.receiving.take_if(|receiving| receiving.id() == id) else {
            return Err(SnapshotError::Gone { index: id.index, term: id.term });
        };
        if offset == 0 && !receiving.has_begun() {
            self.make_way(id.index, id.term)?;
            self.forget(receiving.path());
        }
        let written = receiving.write(self.disk.as_ref(), offset, bytes);
        match written {
            Ok(false) | Err(SnapshotError::OutOfOrder { .. }) => {
                self.receiving = Some(receiving);
                written
            }
            Ok(true) => {
                let temporary = receiving.path().to_path_buf();
                let named = receiving.finish().and_then(|about| self.publish(&temporary, about));
                if named.is_err() {
                    self.forget(&temporary);
                }
                named.map(|_| true)
            }
            Err(error) => {
                self.forget(receiving.path());
                Err(error)
            }
        }
    }
}

/// Calls `work` with the bytes of a file, in order.
pub(super) fn each_piece(
    file: &FileHandle,
    path: &Path,
    mut work: impl FnMut(&[u8]) -> Result<(), SnapshotError>,
) -> Result<(), SnapshotError> {
    let length = file.length().map_err(SnapshotError::io("find the length of", path))?;
    let mut buffer = vec![0; PIECE_BYTES.min(length as usize)];
    let mut offset = 0;
    while offset < length {
        let piece = &mut buffer[..PIECE_BYTES.min((length - offset) as usize)];
        file.read_at(piece, offset).map_err(SnapshotError::io("read", path))?;
        work(piece)?;
        offset += piece.len() as u64;
    }
    Ok(())
}
