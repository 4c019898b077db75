//! Adds dumps and entries to the folder of one history.

use super::clock::Second;
use super::entries::{entry_header, Form, Head, Summary};
use super::error::BackupError;
use super::folder::{Backup, Folder, Reach};
use super::names::{self, Name};
use crate::log::disk::{Disk, FileHandle, Mode};
use crate::log::Entry;
use crate::snapshot::{config_field, copy_with_config, Id, Label};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A file of entries is completed at this length.
const FILE_BYTES: u64 = 64 << 20;
/// No more is written without a sync, because the log may be on the same disk, and its syncs would wait for all of it.
const SLICE_BYTES: usize = 1 << 20;

/// A snapshot that is to become a backup.
pub struct Dump {
    pub file: FileHandle,
    pub path: PathBuf,
    pub id: Id,
    /// The leader's clock at its last write.
    pub written: Option<Second>,
    /// The shared users and settings, as `shared::backed_up` gives them.
    pub config: Vec<u8>,
}

/// A file that is written in slices.
struct Output {
    file: FileHandle,
    path: PathBuf,
    /// The bytes that are durable, and those that follow them.
    offset: u64,
    pending: Vec<u8>,
}

impl Output {
    fn create(disk: &dyn Disk, path: PathBuf) -> Result<Output, BackupError> {
        let file = disk.open(&path, Mode::CreateNew).map_err(BackupError::io("create", &path))?;
        Ok(Output { file, path, offset: 0, pending: Vec::new() })
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        for slice in bytes.chunks(SLICE_BYTES) {
            self.pending.extend_from_slice(slice);
            if self.pending.len() >= SLICE_BYTES {
                self.sync()?;
            }
        }
        Ok(())
    }

    /// Also drops the bytes from the cache, so that whoever verifies them reads the disk.
    fn sync(&mut self) -> io::Result<()> {
        self.file.write_at(&self.pending, self.offset)?;
        // After a failed sync the cache may hold what the disk lacks.
        self.file.sync_data().and(self.file.forget_cached(self.offset))?;
        self.offset += self.pending.len() as u64;
        self.pending.clear();
        Ok(())
    }
}

/// The file to which entries are appended.
struct OpenLog {
    output: Output,
    salt: u32,
    summary: Summary,
}

pub struct Writer {
    /// It shows what was written only after a refresh, which so verifies it.
    pub folder: Folder,
    pub(super) node: u64,
    log: Option<OpenLog>,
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
        Ok(Writer { folder: Folder::new(disk, path, cluster_id), node, log: None })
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
        let (mut output, mut failure) = (Output::create(&*self.folder.disk, path.into())?, None);
        let copied = copy_with_config(file, source, *id, (&config_field(config), &label), |bytes| {
            between(self);
            output.write(bytes).map_err(|error| failure.insert(error).kind().into())
        });
        failure.map_or_else(|| output.sync(), Err).map_err(BackupError::io("write", path))?;
        copied.map_err(|error| BackupError::of_dump(source, error))?;
        let backup = Backup { path: path.into(), index, term, time, written, bytes: output.offset };
        self.folder.clone().verify(&backup, &mut || between(self))?;
        Ok(backup)
    }

    /// Appends the committed entries that follow `after`, and makes them durable. Returns their end. After a failure the
    /// next call begins another file.
    pub fn append(&mut self, after: &Reach, entries: &[Entry]) -> Result<Reach, BackupError> {
        let continues = |log: &OpenLog| log.summary.last == after.index && log.output.offset < FILE_BYTES;
        if !self.log.as_ref().is_some_and(continues) {
            self.complete()?;
        }
        let mut log = self.log.take().map_or_else(|| self.begin(after), Ok)?;
        let (disk, folder, is_new) = (&self.folder.disk, &self.folder.path, log.output.offset == 0);
        let written = entries.iter().try_for_each(|entry| {
            log.summary.take(entry);
            log.output.write(&entry_header(log.salt, entry))?;
            log.output.write(&entry.payload)
        });
        let synced = written.and_then(|()| log.output.sync());
        if let Err(error) = synced.and_then(|()| if is_new { disk.sync_directory(folder) } else { Ok(()) }) {
            if is_new {
                // Otherwise each attempt on a full disk would leave a file.
                drop(disk.remove(&log.output.path));
            }
            return Err(BackupError::io("write", &log.output.path)(error));
        }
        Ok(Reach::of_file(&self.log.insert(log).summary))
    }

    fn begin(&self, after: &Reach) -> Result<OpenLog, BackupError> {
        let Folder { disk, path, cluster_id, .. } = &self.folder;
        let (first, salt) =
            (after.index + 1, disk.random().map_err(BackupError::io("name a file in", path))?);
        let mut output = Output::create(&**disk, path.join(Name::Entries { first, salt }.to_string()))?;
        output.pending = Head { cluster_id: cluster_id.clone(), tick: after.tick, form: Form::Growing }
            .encode(salt, first);
        Ok(OpenLog { output, salt, summary: Summary::before(first, after.tick) })
    }

    /// Ends the open file of entries with its summary.
    pub fn complete(&mut self) -> Result<(), BackupError> {
        let Some(OpenLog { mut output, salt, summary }) = self.log.take() else { return Ok(()) };
        output.pending = summary.encode(salt, output.offset);
        output.sync().map_err(BackupError::io("write", &output.path))
    }
}
