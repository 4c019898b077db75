//! Merges short files of entries. A file for each second would be millions in a month.
//!
//! A merge writes a new file. The files that it replaces stay for a while, because a tool that is copying the folder
//! may have listed them, and not the new one. Files of release 0.3 are left as they are.
//!
//! * K9 A file of entries is removed as a duplicate only after the merged file with its entries was verified.

use crate::catalog::Entries;
use crate::entries::Form;
use crate::error::BackupError;
use crate::folder::Folder;
use crate::log_file::LogFile;
use crate::writer::{Between, FILE_BYTES, NewFile, Writer};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

/// A merge begins when this many short files wait for one.
pub(super) const MOST_WAITING: usize = 600;
/// A longer file is not worth writing again.
const SHORT_BYTES: u64 = FILE_BYTES / 8;
/// How long the files stay that a merged one replaces.
pub(super) const OVERLAP: Duration = Duration::from_secs(900);
const PAUSE_AFTER_FAILURE: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct Merger {
    /// Since when each merged file that has duplicates is known.
    known_since: BTreeMap<PathBuf, Duration>,
    rests_until: Duration,
}

/// Each short file, with a merged one that has all its entries.
fn short_files(folder: &Folder) -> Vec<(&LogFile, Option<&LogFile>)> {
    let intact = |form: Form| {
        let is_intact = |log: &&LogFile| log.offset.is_none() && !folder.noted.contains(&log.path);
        folder.logs.iter().filter(move |log| log.form == form).filter(is_intact)
    };
    let (mut merged, mut furthest) = (intact(Form::Merged).peekable(), None::<&LogFile>);
    let mut found = Vec::new();
    for log in intact(Form::Whole).filter(|log| log.bytes < SHORT_BYTES) {
        while let Some(next) = merged.next_if(|it| it.first <= log.first) {
            furthest = furthest.filter(|it| it.summary.last >= next.summary.last).or(Some(next));
        }
        found.push((log, furthest.filter(|it| it.summary.last >= log.summary.last)));
    }
    found
}

/// The merged files that have duplicates.
pub(super) fn with_duplicates(folder: &Folder) -> Vec<PathBuf> {
    let mut merged: Vec<&PathBuf> =
        short_files(folder).iter().filter_map(|(_, it)| Some(&(*it)?.path)).collect();
    merged.dedup();
    merged.into_iter().cloned().collect()
}

/// Removes the files that `merged` replaces (K9). Returns the bytes that they took.
pub(super) fn remove_duplicates(
    writer: &mut Writer,
    merged: &PathBuf,
    between: Between,
) -> Result<u64, BackupError> {
    let folder = writer.folder.clone();
    let mut pairs = short_files(&folder);
    pairs.retain(|(_, it)| it.is_some_and(|it| it.path == *merged));
    let Some((_, Some(file))) = pairs.first() else { return Ok(0) };
    if let Err(error) = file.verify(&*folder.disk, &mut || between(writer)) {
        return writer.folder.note_damage(merged, error).map(|()| 0);
    }
    for (log, _) in &pairs {
        writer.remove(&log.path, log.bytes, between)?;
    }
    log::info!(
        "removed {} short files of entries from the backups, as {} has their entries",
        pairs.len(),
        merged.display()
    );
    writer.folder.refresh()?;
    Ok(pairs.iter().map(|(log, _)| crate::room::on_disk(log.bytes)).sum())
}

impl Merger {
    /// Makes one step of each kind. `has_room` tells whether so many bytes may be written. A failure costs no entry.
    pub fn run(
        &mut self,
        writer: &mut Writer,
        now: Duration,
        has_room: impl Fn(u64) -> bool,
        between: Between,
    ) {
        if now < self.rests_until {
            return;
        }
        if let Err(error) =
            self.remove_old_duplicates(writer, now, between).and_then(|()| merge(writer, has_room, between))
        {
            log::warn!("short files of entries cannot be merged: {error}");
            self.rests_until = now + PAUSE_AFTER_FAILURE;
        }
    }

    fn remove_old_duplicates(
        &mut self,
        writer: &mut Writer,
        now: Duration,
        between: Between,
    ) -> Result<(), BackupError> {
        let since = |path: PathBuf| (path.clone(), self.known_since.get(&path).copied().unwrap_or(now));
        self.known_since = with_duplicates(&writer.folder).into_iter().map(since).collect();
        let due = self.known_since.iter().find(|(_, since)| now - **since >= OVERLAP);
        due.map_or(Ok(()), |(merged, _)| remove_duplicates(writer, merged, between).map(drop))
    }
}

/// Writes the oldest unbroken run of short files as one.
fn merge(writer: &mut Writer, has_room: impl Fn(u64) -> bool, between: Between) -> Result<(), BackupError> {
    let folder = &writer.folder;
    let waiting: Vec<&LogFile> =
        short_files(folder).into_iter().filter_map(|(log, merged)| merged.is_none().then_some(log)).collect();
    if waiting.len() < MOST_WAITING {
        return Ok(());
    }
    let (first, mut last, mut bytes) = (waiting[0].first, waiting[0].first - 1, 0);
    for log in &waiting {
        if log.first > last + 1 || bytes >= FILE_BYTES {
            break;
        }
        (last, bytes) = (last.max(log.summary.last), bytes + log.bytes);
    }
    if !has_room(bytes) {
        return Ok(());
    }
    let mut file = NewFile::begin(writer, first, waiting[0].tick_before, Form::Merged)?;
    for (index, entry) in (first..).zip(Entries::new(folder, first..=last)) {
        match entry {
            Ok(entry) => file.push(&entry)?,
            Err(error) => return note_cause(writer, error, index, between),
        }
        between(writer);
    }
    file.finish(&mut || between(writer))?;
    writer.folder.refresh()
}

/// Notes the damaged file that has entry `index`, so that the next merge leaves it out. Where files overlap, `error` may
/// name an intact one.
fn note_cause(
    writer: &mut Writer,
    error: BackupError,
    index: u64,
    between: Between,
) -> Result<(), BackupError> {
    let folder = writer.folder.clone();
    for log in folder.logs.iter().filter(|log| log.holds(index) && !folder.noted.contains(&log.path)) {
        if let Err(cause) = log.verify(&*folder.disk, &mut || between(writer)) {
            return writer.folder.note_damage(&log.path, cause);
        }
    }
    Err(error)
}
