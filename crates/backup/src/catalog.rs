//! Reads a backup directory, and finds the dump and the entries that rebuild a moment (K3).

use crate::clock::{Run, Second, Span, Tick, utc};
use crate::entries::Reader;
use crate::error::BackupError;
use crate::folder::{Backup, Folder};
use crate::log_file::LogFile;
use crate::names::{self, Name};
use redisraft_storage::log::Entry;
use redisraft_storage::log::disk::{Disk, FileHandle, Mode, SystemDisk};
use redisraft_storage::snapshot::Label;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// How far two clocks may differ, in seconds, without one being taken for wrong.
const CLOCK_TOLERANCE: Second = 10;

/// A state of the dataset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Moment {
    /// With every write before this second of the leader's clock, and no later one.
    Time(Second),
    /// With this entry, and no later one.
    Entry(u64),
}

/// The backups of one cluster in a directory, as they were when it was read. Reading blocks on the disk.
pub struct Catalog {
    directory: PathBuf,
    /// One for each history that has had this cluster's id. All have a backup.
    pub folders: Vec<Folder>,
    /// The folders that have files of this cluster, and no usable backup. They may be of the latest history.
    pub without_backup: Vec<Folder>,
}

/// What rebuilds a moment: `dump`, and then `entries`.
pub struct Past {
    pub backup: Backup,
    /// The backup's file, verified just now. It stays readable if the retention removes it.
    pub dump: FileHandle,
    /// The last entry of the moment.
    pub index: u64,
    pub entries: Entries,
}

impl Catalog {
    /// `directory` is a `raft.backup-dir`, a copy of one, or one folder of it.
    pub fn read(directory: &Path, cluster_id: &str) -> Result<Catalog, BackupError> {
        Catalog::read_from(Arc::new(SystemDisk), directory, cluster_id)
    }

    /// As [`Catalog::read`], on any disk.
    pub fn read_from(
        disk: Arc<dyn Disk>,
        directory: &Path,
        cluster_id: &str,
    ) -> Result<Catalog, BackupError> {
        let names = disk.list(directory).map_err(BackupError::io("list", directory))?;
        let own = names.iter().filter(|name| names::cluster_of(name).is_some_and(|id| id == cluster_id));
        let (mut folders, mut without_backup) = (Vec::new(), Vec::new());
        for path in own.map(|name| directory.join(name)).chain([directory.into()]) {
            let mut folder = Folder::new(disk.clone(), path, cluster_id);
            folder.refresh()?;
            if !folder.gaps().is_empty() {
                // A listing may miss a file that gets its name meanwhile, and show the next one.
                folder.refresh()?;
            }
            let is_named = cluster_of_folder(&folder.path).is_some_and(|id| id == cluster_id);
            if !folder.backups.is_empty() {
                folders.push(folder);
            } else if is_named && folder.last_known() > 0 {
                without_backup.push(folder);
            }
        }
        folders.sort_by_key(|folder| folder.backups[0].time);
        Ok(Catalog { directory: directory.into(), folders, without_backup })
    }

    /// The catalog of one folder that has a backup.
    pub fn of_folder(folder: Folder) -> Catalog {
        Catalog { directory: folder.path.clone(), folders: vec![folder], without_backup: Vec::new() }
    }

    /// The ids of the clusters that have backups in `directory`.
    pub fn clusters(directory: &Path) -> Result<BTreeSet<String>, BackupError> {
        let labelled = |name: &String| {
            let path =
                matches!(Name::parse(name), Some(Name::Dump { .. })).then_some(directory.join(name))?;
            Some(Label::peek(&SystemDisk.open(&path, Mode::Read).ok()?, &path).ok()??.0.cluster_id)
        };
        let names = SystemDisk.list(directory).map_err(BackupError::io("list", directory))?;
        let inside = names.iter().filter_map(|name| names::cluster_of(name).or_else(|| labelled(name)));
        Ok(inside.chain(cluster_of_folder(directory)).collect())
    }

    /// Oldest first.
    pub fn backups(&self) -> impl Iterator<Item = &Backup> {
        self.folders.iter().flat_map(|folder| &folder.backups)
    }

    /// The covered times, in order.
    pub fn spans(&self) -> Vec<Span> {
        Span::joined(self.folders.iter().flat_map(Folder::spans).collect())
    }

    /// The covered entries.
    pub fn entries(&self) -> Vec<RangeInclusive<u64>> {
        self.folders.iter().flat_map(Folder::entries).collect()
    }

    /// Reads the whole dump to verify it. If it is damaged, an older one is taken from which entries lead to the moment.
    pub fn at(&self, moment: Moment) -> Result<Past, BackupError> {
        let wanted = match moment {
            Moment::Time(time) => utc(time),
            Moment::Entry(index) => format!("entry {index}"),
        };
        let mut found = Vec::new();
        for folder in &self.folders {
            let index = match moment {
                Moment::Time(time) => last_before(folder, time)?,
                Moment::Entry(index) => Some(index),
            };
            let chain = |index: u64| folder.entries().into_iter().find(|chain| chain.contains(&index));
            found.extend(index.and_then(|index| Some((folder, *chain(index)?.start()..=index))));
        }
        match &found[..] {
            [(folder, entries)] => rebuild(folder, entries),
            [] => {
                let (directory, times, entries) = (self.directory.clone(), self.spans(), self.entries());
                let gaps = self.folders.iter().flat_map(Folder::gaps).collect();
                Err(BackupError::NotCovered { directory, wanted, times, entries, gaps })
            }
            [(one, _), (other, _), ..] => Err(BackupError::Ambiguous(format!(
                "{} and {} both cover {wanted}, as two clusters have had this id: name one of these folders",
                one.path.display(),
                other.path.display()
            ))),
        }
    }
}

fn cluster_of_folder(path: &Path) -> Option<String> {
    names::cluster_of(path.file_name()?.to_str()?)
}

/// Begins with the newest intact backup within `entries`, and ends with the last of them.
fn rebuild(folder: &Folder, entries: &RangeInclusive<u64>) -> Result<Past, BackupError> {
    let (index, mut failure) = (*entries.end(), None);
    for backup in folder.backups.iter().rev().filter(|backup| entries.contains(&backup.index)) {
        match folder.verify(backup, &mut || ()) {
            Ok(dump) => {
                folder.check_one_history(backup.index..=index)?;
                let entries = Entries::new(folder, backup.index + 1..=index);
                return Ok(Past { backup: backup.clone(), dump, index, entries });
            }
            Err(error) => failure = failure.or(Some(error)),
        }
    }
    Err(failure.expect("a chain begins with a backup"))
}

/// The last entry before the leader's clock reached `time`. Fails if the clock cannot be believed there.
fn last_before(folder: &Folder, time: Second) -> Result<Option<u64>, BackupError> {
    let runs = || folder.logs.iter().flat_map(|log| log.summary.clock.runs.iter().map(move |run| (log, run)));
    let mut crossings = BTreeMap::new();
    for (log, run) in runs().filter(|(_, run)| run.covers(time)) {
        for entry in Entries::new(folder, log.first.max(run.from.index + 1)..=run.to.index) {
            if let Some(tick) = Tick::of(&entry?).filter(|tick| tick.second >= time) {
                crossings.insert(tick.index, tick);
                break;
            }
        }
    }
    let Some(first) = crossings.values().next() else { return Ok(None) };
    let contradicts = |run: &&Run| {
        let is_across = run.to.second < time && time <= run.from.second;
        let is_far_back = run.to.index > first.index && run.to.second + CLOCK_TOLERANCE < first.second;
        run.goes_back() && (is_across || is_far_back)
    };
    let caveat = match runs().map(|(_, run)| run).find(contradicts) {
        Some(Run { from, to }) => {
            format!("went back from {} to {} at entry {}", utc(from.second), utc(to.second), to.index)
        }
        None if crossings.len() > 1 => "has reached it more than once".into(),
        None if first.second > jiff::Timestamp::now().as_second().max(time) + CLOCK_TOLERANCE => {
            format!("has jumped to {}, which has not come yet", utc(first.second))
        }
        None => return Ok(Some(first.index - 1)),
    };
    let choices: Vec<String> = crossings.keys().map(|index| format!("entry {}", index - 1)).collect();
    Err(BackupError::Ambiguous(format!(
        "the backups do not say which writes were before {}: the leader's clock {caveat}; name an entry instead, such as {}",
        utc(time),
        choices.join(" or ")
    )))
}

/// Committed entries of all kinds, in order and without a gap. Each is verified as it is read, and an error is the last
/// item. Where one file is damaged, another one that has the entry is used.
pub struct Entries {
    /// Unread. It is read only if a file has vanished.
    folder: Folder,
    /// The files that have not been used yet.
    logs: Vec<LogFile>,
    /// The file in use, with the index of its next entry.
    reader: Option<(Reader, u64)>,
    wanted: RangeInclusive<u64>,
}

impl Entries {
    /// `wanted` lies within one range of [`Folder::entries`], after its first entry.
    pub fn new(folder: &Folder, wanted: RangeInclusive<u64>) -> Entries {
        let overlaps = |log: &&LogFile| log.first <= *wanted.end() && log.summary.last >= *wanted.start();
        let logs = folder.logs.iter().filter(overlaps).cloned().collect();
        let folder = Folder::new(folder.disk.clone(), folder.path.clone(), &folder.cluster_id);
        Entries { folder, logs, reader: None, wanted }
    }

    /// A file that has vanished may have been merged into one that did not exist when the folder was read.
    fn read_or_list_again(&mut self, index: u64) -> Result<Entry, BackupError> {
        self.read(index).or_else(|error| {
            if error.is_missing() && self.folder.refresh().is_ok() {
                self.logs = Entries::new(&self.folder, index..=*self.wanted.end()).logs;
            }
            match self.logs.iter().any(|log| log.holds(index)) {
                true => self.read(index),
                false => Err(error),
            }
        })
    }

    fn read(&mut self, index: u64) -> Result<Entry, BackupError> {
        let mut failure = None;
        loop {
            if let Some((reader, next)) = &mut self.reader {
                match reader.expect_entry(*next) {
                    Ok(entry) => {
                        *next += 1;
                        match entry.index == index {
                            true => return Ok(entry),
                            false => continue,
                        }
                    }
                    Err(error) => failure = Some(error),
                }
            }
            self.reader = None;
            let Some(at) = self.logs.iter().rposition(|log| log.holds(index)) else {
                return Err(failure.expect("a file that holds the entry was tried"));
            };
            let log = self.logs.remove(at);
            match log.open(&*self.folder.disk) {
                Ok(reader) => self.reader = Some((reader, log.first)),
                Err(error) => failure = Some(error),
            }
        }
    }
}

impl Iterator for Entries {
    type Item = Result<Entry, BackupError>;

    fn next(&mut self) -> Option<Self::Item> {
        let index = self.wanted.next()?;
        let entry = self.read_or_list_again(index);
        if entry.is_err() {
            self.wanted.nth(usize::MAX);
        }
        Some(entry)
    }
}
