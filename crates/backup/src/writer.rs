//! Adds dumps and entries to the folder of one history, and removes them.

use crate::clock::{Second, Tick};
use crate::entries::{Form, Head, Summary, entry_header};
use crate::error::BackupError;
use crate::folder::{Backup, Folder, Reach};
use crate::log_file::LogFile;
use crate::names::{self, Name};
use crate::room::on_disk;
use redisraft_model::bridge::replicas::Base;
use redisraft_model::shared_config;
use redisraft_storage::log::Entry;
use redisraft_storage::log::disk::{Disk, FileHandle, Mode, parent_of};
use redisraft_storage::snapshot::{Id, Label, Loader, Removal, STEP_PAUSE, config_field, copy_with_config};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A file of entries is completed at this length.
pub(super) const FILE_BYTES: u64 = 64 << 20;
/// No more is written without a sync, because the log may be on the same disk, and its syncs would wait for all of it.
const CHUNK_BYTES: usize = 1 << 20;

/// Is called during long work, and may append.
pub(super) type Between<'a> = &'a mut dyn FnMut(&mut Writer);

/// A snapshot that is to become a backup.
pub struct Dump {
    pub file: FileHandle,
    pub path: PathBuf,
    pub id: Id,
    /// The leader's clock at its last write.
    pub written: Option<Second>,
    /// The shared users and settings, as `shared_config::backed_up` gives them.
    pub config: Vec<u8>,
}

impl Dump {
    /// Opens the snapshot `base`, which is beside the log.
    pub fn open(base: &Base, disk: &dyn Disk, log_directory: &Path) -> Result<Dump, BackupError> {
        let path = log_directory.join(base.about.file_name());
        let file = disk.open(&path, Mode::Read).map_err(BackupError::io("open", &path))?;
        let written = base.time_ms.map(|time_ms| (time_ms / 1000) as Second);
        let config = shared_config::backed_up(&base.about.members).to_vec();
        Ok(Dump { file, path, id: base.about.id, written, config })
    }
}

/// Names the folder of a temporary file. Each attempt has another name, and each new text of a failure is logged.
fn cannot_write(partial: &Path) -> impl FnOnce(io::Error) -> BackupError + '_ {
    BackupError::io("write a file in", parent_of(partial))
}

/// A file that is written in chunks.
struct Output {
    file: FileHandle,
    /// The bytes that are durable, and those that follow them.
    offset: u64,
    pending: Vec<u8>,
}

impl Output {
    fn create(disk: &dyn Disk, path: &Path) -> Result<Output, BackupError> {
        let file = disk.open(path, Mode::CreateNew).map_err(cannot_write(path))?;
        Ok(Output { file, offset: 0, pending: Vec::new() })
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        for chunk in bytes.chunks(CHUNK_BYTES) {
            self.pending.extend_from_slice(chunk);
            if self.pending.len() >= CHUNK_BYTES {
                self.sync()?;
            }
        }
        Ok(())
    }

    /// Also drops the bytes from the cache, so that whoever verifies them reads the disk.
    fn sync(&mut self) -> io::Result<()> {
        if self.pending.is_empty() {
            return Ok(());
        }
        self.file.write_at(&self.pending, self.offset)?;
        // After a failed sync the cache may hold what the disk lacks.
        self.file.sync_data().and(self.file.forget_cached(self.offset))?;
        self.offset += self.pending.len() as u64;
        self.pending.clear();
        Ok(())
    }
}

/// A file of entries under its partial name, which is removed unless the file is finished.
pub(super) struct NewFile {
    disk: Arc<dyn Disk>,
    /// `None` once it is closed.
    output: Option<Output>,
    partial: PathBuf,
    first: u64,
    salt: u32,
    summary: Summary,
}

impl NewFile {
    /// `tick` is the clock before entry `first`.
    pub fn begin(
        writer: &Writer,
        first: u64,
        tick: Option<Tick>,
        form: Form,
    ) -> Result<NewFile, BackupError> {
        let Folder { disk, path, cluster_id, .. } = &writer.folder;
        let salt = disk.random().map_err(BackupError::io("name a file in", path))?;
        let partial = path.join(Name::PartialEntries { first, salt, node: writer.node }.to_string());
        let mut output = Output::create(&**disk, &partial)?;
        output.pending = Head { cluster_id: cluster_id.clone(), tick, form }.encode(salt, first);
        let summary = Summary::before(first, tick);
        Ok(NewFile { disk: disk.clone(), output: Some(output), partial, first, salt, summary })
    }

    fn bytes(&self) -> u64 {
        self.output.as_ref().map_or(0, |output| output.offset + output.pending.len() as u64)
    }

    pub fn push(&mut self, entry: &Entry) -> Result<(), BackupError> {
        let output = self.output.as_mut().expect("only finish closes the file");
        self.summary.take(entry);
        let written =
            output.write(&entry_header(self.salt, entry)).and_then(|()| output.write(&entry.payload));
        written.map_err(cannot_write(&self.partial))
    }

    /// Ends the file with its summary, closes it, reads it back, and gives it its name (K2).
    pub fn finish(mut self, between: &mut dyn FnMut()) -> Result<(), BackupError> {
        let end = self.summary.encode(self.salt, self.bytes());
        let mut output = self.output.take().expect("only finish closes the file");
        output.write(&end).and_then(|()| output.sync()).map_err(cannot_write(&self.partial))?;
        drop(output);
        let (first, salt, folder) = (self.first, self.salt, parent_of(&self.partial));
        LogFile::complete(self.partial.clone(), first, salt, self.summary.clone())
            .verify(&*self.disk, between)?;
        let path = folder.join(Name::Entries { first, salt }.to_string());
        self.disk.rename(&self.partial, &path).map_err(BackupError::io("rename", &self.partial))?;
        let folder = folder.to_path_buf();
        self.partial = PathBuf::new();
        self.disk.sync_directory(&folder).map_err(BackupError::io("sync", &folder))
    }
}

impl Drop for NewFile {
    fn drop(&mut self) {
        self.output = None;
        if self.partial != Path::new("") {
            // What stays is removed as a leftover.
            drop(self.disk.remove(&self.partial));
        }
    }
}

pub struct Writer {
    /// It shows what was written only after a refresh.
    pub folder: Folder,
    pub(super) node: u64,
    log: Option<NewFile>,
    /// The bytes that the dump which is being copied still needs.
    pub(super) unwritten: u64,
    /// The backup that was last verified, so that a failing removal does not read it in each round.
    verified: Option<PathBuf>,
    /// Reads a backup before older ones are removed. The node has had the snapshots of this process read already, but
    /// the folder may hold backups of a release that has not.
    pub(super) loader: Option<Arc<dyn Loader>>,
}

impl Writer {
    /// `history` tells apart the clusters that have had this id. `directory` must exist: if it is missing, its disk may
    /// not be mounted, and backups would fill another one.
    pub fn open(
        disk: Arc<dyn Disk>,
        directory: &Path,
        cluster_id: &str,
        history: u32,
        node: u64,
    ) -> Result<Writer, BackupError> {
        disk.list(directory).map_err(BackupError::io("use the directory", directory))?;
        let path = directory.join(names::folder(cluster_id, history));
        disk.create_directory(&path).map_err(BackupError::io("create", &path))?;
        disk.sync_directory(directory).map_err(BackupError::io("sync", directory))?;
        // The last process may have died between a rename and its sync.
        disk.sync_directory(&path).map_err(BackupError::io("sync", &path))?;
        Ok(Writer {
            folder: Folder::new(disk, path, cluster_id),
            node,
            log: None,
            unwritten: 0,
            verified: None,
            loader: None,
        })
    }

    /// Copies `dump` with its label, and verifies the copy (K1). `between` is called after each piece, and may append.
    pub fn store(
        &mut self,
        dump: &Dump,
        time: Second,
        between: &mut dyn FnMut(&mut Writer),
    ) -> Result<Backup, BackupError> {
        let (disk, folder) = (self.folder.disk.clone(), self.folder.path.clone());
        let partial = folder.join(Name::Partial { time, node: self.node }.to_string());
        let path = folder.join(Name::Dump { time, index: dump.id.index }.to_string());
        let stored = self.copy(dump, time, &partial, between).and_then(|backup| {
            disk.rename(&partial, &path).map_err(BackupError::io("rename", &partial))?;
            disk.sync_directory(&folder).map_err(BackupError::io("sync", &folder))?;
            Ok(Backup { path, ..backup })
        });
        (self.unwritten, self.folder.needs_sync) = (0, stored.is_err());
        // The first failure is the one to report.
        stored.inspect_err(|_| drop(disk.remove(&partial)))
    }

    fn copy(
        &mut self,
        Dump { file, path: source, id, written, config }: &Dump,
        time: Second,
        path: &Path,
        between: &mut dyn FnMut(&mut Writer),
    ) -> Result<Backup, BackupError> {
        let (Id { index, term, .. }, written) = (*id, *written);
        let label = Label { cluster_id: self.folder.cluster_id.clone(), index, term };
        let label = label.encode(&[("raft-time", &Label::time(written))]);
        let (mut output, mut failure) = (Output::create(&*self.folder.disk, path)?, None);
        let copied = copy_with_config(file, source, *id, (&config_field(config), &label), |bytes| {
            self.unwritten = id.bytes.saturating_sub(output.offset).max(1);
            between(self);
            output.write(bytes).map_err(|error| failure.insert(error).kind().into())
        });
        failure.map_or_else(|| output.sync(), Err).map_err(cannot_write(path))?;
        copied.map_err(|error| BackupError::of_dump(source, error))?;
        let backup = Backup { path: path.into(), index, term, time, written, bytes: output.offset };
        // A mounted object store has a file only once it is closed.
        drop(output);
        self.unwritten = 0;
        self.folder.clone().verify(&backup, &mut || between(self))?;
        Ok(backup)
    }

    /// Writes the committed entries that follow `after`, and returns their end. They are saved only when
    /// [`complete`](Writer::complete) has succeeded. A failure drops all that were written since the last one.
    pub fn append(&mut self, after: &Reach, entries: &[Entry]) -> Result<Reach, BackupError> {
        self.note_points(entries).inspect_err(|_| self.log = None)?;
        let continues = |log: &NewFile| log.summary.last == after.index && log.bytes() < FILE_BYTES;
        if !self.log.as_ref().is_some_and(continues) {
            self.complete()?;
        }
        let begun = self.log.take();
        let mut log =
            begun.map_or_else(|| NewFile::begin(self, after.index + 1, after.tick, Form::Whole), Ok)?;
        entries.iter().try_for_each(|entry| log.push(entry))?;
        Ok(Reach::of_file(&self.log.insert(log).summary))
    }

    /// The bytes of entries that take no room on the disk yet.
    pub(super) fn unsynced(&self) -> u64 {
        self.log.as_ref().and_then(|log| log.output.as_ref()).map_or(0, |output| output.pending.len() as u64)
    }

    /// Finishes the file of entries that is being written.
    pub fn complete(&mut self) -> Result<(), BackupError> {
        let Some(log) = self.log.take() else { return Ok(()) };
        let finished = log.finish(&mut || ());
        self.folder.needs_sync = finished.is_err();
        finished
    }

    /// Makes up for a sync of the folder that has failed. The file stays meanwhile, as another node may continue it.
    pub(super) fn sync_names(&mut self) {
        let Folder { disk, path, needs_sync, .. } = &mut self.folder;
        *needs_sync = *needs_sync && disk.sync_directory(path).is_err();
    }

    /// Verifies a backup in whose favour others are to go. Returns `false` if it is damaged, which is noted.
    pub(super) fn verify_survivor(&mut self, backup: &Backup, between: Between) -> Result<bool, BackupError> {
        if self.verified.as_ref() != Some(&backup.path) {
            let (folder, loader, between) = (self.folder.clone(), self.loader.clone(), &mut || between(self));
            let verified = folder.verify(backup, between);
            if let Err(error) =
                verified.and_then(|_| loader.map_or(Ok(()), |it| folder.load(backup, &*it, between)))
            {
                return self.folder.note_damage(&backup.path, error).map(|()| false);
            }
            self.verified = Some(backup.path.clone());
        }
        Ok(true)
    }

    /// Removes files with these lengths, and logs each. Returns the bytes that they took.
    pub(super) fn remove_all(
        &mut self,
        files: &[(PathBuf, u64)],
        reason: &str,
        between: Between,
    ) -> Result<u64, BackupError> {
        for (path, bytes) in files {
            if self.remove(path, *bytes, between)? {
                log::info!("removed from the backups, as {reason}: {}", path.display());
            }
        }
        if !files.is_empty() {
            self.verified = None;
            self.folder.refresh()?;
        }
        Ok(files.iter().map(|(_, bytes)| on_disk(*bytes)).sum())
    }

    /// Returns `false` if the file was gone already. A long one is freed in steps, as the log may be on the same disk.
    pub(super) fn remove(&mut self, path: &Path, bytes: u64, between: Between) -> Result<bool, BackupError> {
        let (disk, mut removal) = (self.folder.disk.clone(), Removal::default());
        let removed =
            if bytes > CHUNK_BYTES as u64 { removal.unlink(&*disk, path) } else { disk.remove(path) };
        while !removal.is_done() {
            removal.step();
            disk.pause(STEP_PAUSE);
            between(self);
        }
        between(self);
        match removed.map_err(BackupError::io("remove", path)) {
            Err(error) if error.is_missing() => Ok(false),
            result => result.map(|()| true),
        }
    }
}
