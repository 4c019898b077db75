//! The folder of one history: its dumps and files of entries, and how far they lead.

use crate::clock::{Second, Span, Tick};
use crate::entries::{Form, Summary};
use crate::error::BackupError;
use crate::log_file::LogFile;
use crate::names::{DAMAGED, EndNote, Name, RetentionNote, cluster_of};
use crate::points::read_note;
use redisraft_model::records::restore_point::{PointName, RestorePoint};
use redisraft_storage::log::disk::{Disk, FileHandle, Mode};
use redisraft_storage::snapshot::{Label, Loader};
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A dump that was verified when it got its name (K1).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Backup {
    pub path: PathBuf,
    /// The last entry that it holds, and the term of that entry.
    pub index: u64,
    pub term: u64,
    /// When it was taken, by the clock of the node that took it.
    pub time: Second,
    /// The leader's clock at its last write, if the log had it.
    pub written: Option<Second>,
    pub bytes: u64,
}

impl Backup {
    /// The place from which entries continue this backup.
    pub fn reach(&self) -> Reach {
        Reach::of_dump(self.index, self.term, self.written)
    }
}

/// The last entry that a dump and the entries after it lead to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reach {
    pub index: u64,
    pub term: u64,
    /// The checksum of its payload, unless only a dump holds it.
    pub crc: Option<u32>,
    pub(super) tick: Option<Tick>,
}

impl Reach {
    pub(super) fn of_dump(index: u64, term: u64, written: Option<Second>) -> Reach {
        Reach { index, term, crc: None, tick: written.map(|second| Tick { index, term, second }) }
    }

    pub(super) fn of_file(Summary { last, term, crc, clock }: &Summary) -> Reach {
        Reach { index: *last, term: *term, crc: Some(*crc), tick: clock.last }
    }
}

fn open(disk: &dyn Disk, path: &Path) -> Result<FileHandle, BackupError> {
    disk.open(path, Mode::Read).map_err(BackupError::io("open", path))
}

/// What a folder held when it was last read.
#[derive(Clone)]
pub struct Folder {
    pub(super) disk: Arc<dyn Disk>,
    pub path: PathBuf,
    pub cluster_id: String,
    /// By entry, and then by time.
    pub backups: Vec<Backup>,
    /// By first entry.
    pub(super) logs: Vec<LogFile>,
    /// The files that are not finished.
    pub(super) partials: Vec<Name>,
    pub(super) retentions: Vec<RetentionNote>,
    pub(super) ends: Vec<EndNote>,
    /// The entries that the notes of [`Name::Resumed`] name.
    pub(super) resumed: BTreeSet<u64>,
    /// The restore points that have an intact note. Each point includes this cluster.
    pub(super) noted_points: BTreeMap<PointName, RestorePoint>,
    /// The files that have one of our names and cannot be used, with the reason. Only a lack of room removes
    /// one, except that a file of entries which serves up to its damage expires.
    pub unusable: BTreeMap<PathBuf, String>,
    /// The files that have a note of damage beside them, or had it before they were removed.
    pub(super) noted: BTreeSet<PathBuf>,
    /// A file may have got its name without a sync after it, so a loss of power may take it away.
    pub(super) needs_sync: bool,
    /// The names that need no other look.
    pub(super) seen: HashSet<String>,
    /// Caches the result of [`Folder::read_clocks`]. The cache is cleared when a file is marked as damaged or repaired.
    clocks: BTreeMap<u64, Second>,
}

impl Folder {
    /// A folder that has not been read yet.
    pub(super) fn new(disk: Arc<dyn Disk>, path: PathBuf, cluster_id: &str) -> Folder {
        let (backups, logs, partials, retentions, ends, unusable, noted, seen) = Default::default();
        Folder {
            disk,
            path,
            cluster_id: cluster_id.into(),
            backups,
            logs,
            partials,
            retentions,
            ends,
            resumed: BTreeSet::new(),
            noted_points: BTreeMap::new(),
            unusable,
            noted,
            needs_sync: false,
            seen,
            clocks: BTreeMap::new(),
        }
    }

    /// The name that the nodes gave to this folder, which tells its history. A copy may have a directory for each node
    /// inside the folder. Returns `None` if the copy has another name.
    pub fn given_name(&self) -> Option<&str> {
        self.path.ancestors().take(2).map(name_of).find(|name| cluster_of(name).is_some())
    }

    /// This folder with the files of another copy of it, so that each fills the gaps of the other. The result must not
    /// be refreshed.
    pub fn joined(mut self, copy: Folder) -> Folder {
        self.backups.extend(copy.backups);
        self.logs.extend(copy.logs);
        self.ends.extend(copy.ends);
        self.resumed.extend(copy.resumed);
        self.noted_points.extend(copy.noted_points);
        self.unusable.extend(copy.unusable);
        self.noted.extend(copy.noted);
        self.sort();
        self
    }

    fn sort(&mut self) {
        self.backups.sort_by_key(|backup| (backup.index, backup.time));
        self.logs.sort_by_key(|log| (log.first, log.salt));
    }

    /// Reads what is new, and forgets what is gone. Dumps and complete files of entries are looked at only once.
    pub fn refresh(&mut self) -> Result<(), BackupError> {
        let names = self.disk.list(&self.path).map_err(BackupError::io("list", &self.path))?;
        let before = std::mem::replace(&mut self.seen, names.into_iter().collect());
        let noted = self
            .seen
            .iter()
            .filter_map(|text| text.strip_suffix(DAMAGED).filter(|it| Name::parse(it).is_some()));
        let noted = noted.map(|text| self.path.join(text)).collect();
        if std::mem::replace(&mut self.noted, noted) != self.noted {
            self.clocks.clear();
        }
        // A file is read anew when its note comes or goes.
        let without_note = |text: &String| text.strip_suffix(DAMAGED).unwrap_or(text).to_string();
        let changed: BTreeSet<String> = self.seen.symmetric_difference(&before).map(without_note).collect();
        let stays = |path: &Path| !changed.contains(name_of(path));
        self.backups.retain(|backup| stays(&backup.path));
        self.logs.retain(|log| stays(&log.path));
        self.partials.retain(|name| !changed.contains(&name.to_string()));
        self.retentions.retain(|note| !changed.contains(&Name::Retention(*note).to_string()));
        self.ends.retain(|note| !changed.contains(&Name::End(*note).to_string()));
        self.resumed.retain(|index| !changed.contains(&Name::Resumed { index: *index }.to_string()));
        self.noted_points.retain(|name, _| !changed.contains(&Name::Point(*name).to_string()));
        self.unusable.retain(|path, _| stays(path));
        let listed = changed.iter().filter(|text| self.seen.contains(*text));
        let listed: Vec<(PathBuf, Name)> =
            listed.filter_map(|text| Some((self.path.join(text), Name::parse(text)?))).collect();
        let mut outcome = Ok(());
        for (path, name) in listed {
            let is_cut = self.noted.contains(&path);
            if is_cut {
                let advice = format!("remove it, or put a good copy there and remove its {DAMAGED} file");
                self.unusable.insert(path.clone(), format!("{} was found damaged: {advice}", path.display()));
            }
            match name {
                Name::Dump { .. } if is_cut => {}
                Name::Dump { time, index } => match self.read_backup(&path, time, index) {
                    Ok(backup) => self.backups.push(backup),
                    Err(error) => outcome = outcome.and(self.set_aside(path, error)),
                },
                Name::Entries { first, salt } => self.logs.push(LogFile::new(path, first, salt, is_cut)),
                Name::Partial { .. } | Name::PartialEntries { .. } | Name::PartialPoint { .. } => {
                    self.partials.push(name)
                }
                Name::Retention(note) => self.retentions.push(note),
                Name::End(note) => self.ends.push(note),
                Name::Resumed { index } => drop(self.resumed.insert(index)),
                Name::Point(name) => match read_note(&*self.disk, &path, name, &self.cluster_id) {
                    Ok(point) => drop(self.noted_points.insert(name, point)),
                    Err(error) => outcome = outcome.and(self.set_aside(path, error)),
                },
            }
        }
        for mut log in std::mem::take(&mut self.logs) {
            match log.read_on(&*self.disk, &self.cluster_id) {
                Ok(true) => self.logs.push(log),
                Ok(false) => drop(self.unusable.insert(log.path.clone(), foreign(&log.path))),
                Err(error) => outcome = outcome.and(self.set_aside(log.path, error)),
            }
        }
        self.sort();
        self.clocks = self.read_clocks();
        outcome
    }

    /// Some backups do not record the leader's time of their last write. If such a backup begins a chain, this looks
    /// the time up in the log files. The result maps the backup's index to that time. [`Backup::time`] is no
    /// substitute, because it comes from the clock of the node that took the backup.
    fn read_clocks(&self) -> BTreeMap<u64, Second> {
        let read = |index| self.logs.iter().find_map(|log| log.second_at(&*self.disk, index));
        let undated = self.chains().into_iter().filter(|(backup, _)| backup.written.is_none());
        let clock = |index| Some((index, self.clocks.get(&index).copied().or_else(|| read(index))?));
        undated.filter_map(|(backup, _)| clock(backup.index)).collect()
    }

    /// Notes a file that is damaged. A failure of the disk is returned instead, as it may pass.
    pub(super) fn set_aside(&mut self, path: PathBuf, error: BackupError) -> Result<(), BackupError> {
        self.backups.retain(|backup| backup.path != path);
        self.logs.retain(|log| log.path != path);
        if !matches!(error, BackupError::Io { .. }) {
            self.unusable.insert(path, error.to_string());
            return Ok(());
        }
        // The next refresh looks at it again.
        self.unusable.remove(&path);
        self.seen.remove(name_of(&path));
        if error.is_missing() { Ok(()) } else { Err(error) }
    }

    /// Tells every reader of the folder, now and after a restart, that a file is damaged. The note has the reason.
    pub(super) fn note_damage(&mut self, path: &Path, error: BackupError) -> Result<(), BackupError> {
        match error {
            BackupError::Damaged { .. } => {}
            BackupError::Unverified { .. } => return Err(error),
            BackupError::Io { .. } if !error.is_missing() => return Err(error),
            _ => return self.set_aside(path.into(), error),
        }
        log::error!("{error}. It serves no restore any more");
        let (note, text) = (note_of(path), format!("{error}\n"));
        let written =
            self.disk.open(&note, Mode::CreateNew).and_then(|file| file.write_at(text.as_bytes(), 0));
        if written.and_then(|()| self.disk.sync_directory(&self.path)).is_err() {
            // This process knows it at least.
            self.set_aside(path.into(), error)?;
        }
        self.refresh()
    }

    /// One line for each file that is known to be damaged.
    pub fn damaged_files(&self) -> Vec<String> {
        let line = |log: &LogFile| {
            let reason = format!(
                "it ends after entry {} without its summary: put a good copy there",
                log.summary.last
            );
            BackupError::damaged(&log.path, log.offset.unwrap_or(0), reason).to_string()
        };
        // Only release 0.3 names a file before it has a head.
        let forms = || self.logs.iter().filter(|log| log.has_head()).map(|log| log.form);
        let are_whole = forms().next().is_some() && forms().all(|form| form != Form::Growing);
        let is_cut = |log: &&LogFile| {
            log.is_cut() || are_whole && !log.has_head() && !self.unusable.contains_key(&log.path)
        };
        self.unusable.values().cloned().chain(self.logs.iter().filter(is_cut).map(line)).collect()
    }

    /// Reads every file that is not known to be damaged, and returns what is wrong.
    pub fn verify_all(&self) -> Vec<BackupError> {
        self.errors(|_| Ok(()))
    }

    /// The same as [`Folder::verify_all`], and `loader` reads each dump whose checksum is right.
    pub fn load_all(&self, loader: &dyn Loader) -> Vec<BackupError> {
        self.errors(|backup| self.load(backup, loader, &mut || ()))
    }

    fn errors(&self, load: impl Fn(&Backup) -> Result<(), BackupError>) -> Vec<BackupError> {
        let dumps =
            self.backups.iter().filter_map(|it| self.verify(it, &mut || ()).and_then(|_| load(it)).err());
        let logs = self.logs.iter().filter(|log| !self.noted.contains(&log.path));
        let errors = dumps.chain(logs.filter_map(|log| log.verify(&*self.disk, &mut || ()).err()));
        // A running node may have removed the file meanwhile.
        errors.filter(|error| !error.is_missing()).chain(self.check_one_history(0..=u64::MAX).err()).collect()
    }

    /// The files of entries that may still grow. A reader takes damage in one of them for its end (K2).
    pub fn open_files(&self) -> impl Iterator<Item = &Path> {
        self.logs.iter().filter(|log| log.offset.is_some()).map(|log| log.path.as_path())
    }

    fn read_backup(&self, path: &Path, time: Second, index: u64) -> Result<Backup, BackupError> {
        let file = open(&*self.disk, path)?;
        let bytes = file.length().map_err(BackupError::io("find the length of", path))?;
        match Label::peek(&file, path).map_err(|error| BackupError::of_dump(path, error))? {
            Some((label, written)) if label.cluster_id == self.cluster_id && label.index == index => {
                Ok(Backup { path: path.into(), index, term: label.term, time, written, bytes })
            }
            _ => Err(BackupError::damaged(
                path,
                bytes,
                format!("it lacks this cluster's label of entry {index}"),
            )),
        }
    }

    /// Opens a backup, and checks all its bytes. `between` is called after each piece.
    pub fn verify(&self, backup: &Backup, between: &mut dyn FnMut()) -> Result<FileHandle, BackupError> {
        let Backup { ref path, index, term, .. } = *backup;
        let file = open(&*self.disk, path)?;
        let label =
            Label::read_in_steps(&file, path, between).map_err(|it| BackupError::of_dump(path, it))?;
        match label == Some(Label { cluster_id: self.cluster_id.clone(), index, term }) {
            true => Ok(file),
            false => Err(BackupError::damaged(path, 0, format!("it is not the dump of entry {index}"))),
        }
    }

    /// Has `loader` read a backup. `between` is called after each piece.
    pub(super) fn load(
        &self,
        backup: &Backup,
        loader: &dyn Loader,
        between: &mut dyn FnMut(),
    ) -> Result<(), BackupError> {
        let path = &backup.path;
        loader.read(&open(&*self.disk, path)?, path, between).map_err(|it| BackupError::of_dump(path, it))
    }

    /// Each unbroken run of entries: its oldest backup, and how far it leads.
    pub fn chains(&self) -> Vec<(&Backup, Reach)> {
        let mut chains: Vec<(&Backup, Reach)> = Vec::new();
        for backup in &self.backups {
            if chains.last().is_none_or(|(_, reach)| backup.index > reach.index) {
                chains.push((backup, self.follow(backup.reach())));
            }
        }
        chains
    }

    /// How far the entries lead on from `reach`.
    pub(super) fn follow(&self, reach: Reach) -> Reach {
        self.logs.iter().fold(reach, |reach, log| match log.holds(reach.index + 1) {
            true => Reach::of_file(&log.summary),
            false => reach,
        })
    }

    /// When the backups were taken, in the order of their entries.
    pub(super) fn times(&self) -> Vec<Second> {
        self.backups.iter().map(|backup| backup.time).collect()
    }

    /// The entries whose datasets can be rebuilt.
    pub fn entries(&self) -> Vec<RangeInclusive<u64>> {
        self.chains().iter().map(|(backup, reach)| backup.index..=reach.index).collect()
    }

    /// The times whose datasets can be rebuilt.
    pub fn spans(&self) -> Vec<Span> {
        let mut spans = Vec::new();
        for (backup, reach) in self.chains() {
            let written = backup.written.or(self.clocks.get(&backup.index).copied());
            let runs = self.logs.iter().flat_map(|log| &log.summary.clock.runs);
            for run in runs.filter(|run| (backup.index + 1..=reach.index).contains(&run.to.index)) {
                let is_cut = run.from.index < backup.index;
                let after = if is_cut { written.unwrap_or(run.to.second) } else { run.from.second };
                spans.push(Span { from: after.max(run.from.second) + 1, to: run.to.second });
            }
        }
        Span::joined(spans)
    }
}

fn name_of(path: &Path) -> &str {
    path.file_name().and_then(|name| name.to_str()).unwrap_or_default()
}

pub(super) fn note_of(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(DAMAGED);
    name.into()
}

fn foreign(path: &Path) -> String {
    format!("{} belongs to another cluster", path.display())
}
