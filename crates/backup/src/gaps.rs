//! The entries that a folder is known to lack.
//!
//! * K8 The end of a chain is taken for the end of the history only if no file shows a later entry.
//!
//! A file shows an entry by its content, by its name, or by ending early. If the newest one ends early, it may have led
//! beyond all backups and other files. Nothing shows that the newest files are missing, as an earlier copy looks the
//! same. The end stays suspect until the next file of entries. An idle cluster has none, so a node that has saved all
//! entries notes the end.
//!
//! A folder that ends with a gap and a dump looks like an interrupted copy. So does that of an idle node which has
//! caught up from a snapshot. Such a node notes that the gap is its own.

use crate::entries::Form;
use crate::error::{BackupError, Gap};
use crate::folder::{Folder, Reach};
use crate::log_file::LogFile;
use crate::names::{EndNote, Name};
use redisraft_storage::log::disk::Mode;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

impl Folder {
    /// The last entry that any file shows.
    pub fn last_known(&self) -> u64 {
        let unusable = self.unusable.keys().filter_map(|path| match Name::of(path)? {
            Name::Dump { index, .. } | Name::Entries { first: index, .. } => Some(index),
            _ => None,
        });
        let of_log = |log: &LogFile| match self.noted_end(&log.path).filter(|_| log.is_end_unknown) {
            Some(last) => log.last_known.min(last).max(log.summary.last),
            None => log.last_known,
        };
        let usable = self.backups.iter().map(|it| it.index).chain(self.logs.iter().map(of_log));
        let beyond = self.newest_if_cut().and_then(|_| self.chains().pop()).map(|(_, end)| end.index + 1);
        usable.chain(unusable).chain(beyond).max().unwrap_or(0)
    }

    fn noted_end(&self, path: &Path) -> Option<u64> {
        self.ends.iter().filter(|note| Some(note.file()) == Name::of(path)).map(|note| note.last).max()
    }

    /// The cluster has no entry after `last`, and the folder leads up to it. Notes that for a newest file that is cut.
    pub(super) fn note_end(&mut self, last: u64) -> Result<(), BackupError> {
        let newest = self.newest_if_cut().and_then(|path| Name::of(path));
        let Some(Name::Entries { first, salt }) = newest else { return Ok(()) };
        let note = EndNote { first, salt, last };
        match first <= last {
            true => self.add_note(Name::End(note)),
            false => Ok(()),
        }
    }

    /// Adds a `resumed-` note if the folder looks like an interrupted copy. A node calls this for its own folder.
    pub(super) fn note_own_gap(&mut self) -> Result<(), BackupError> {
        match self.gap_before_end().and_then(|gap| gap.next_backup) {
            Some(index) => self.add_note(Name::Resumed { index }),
            None => Ok(()),
        }
    }

    /// If the note cannot be written, the folder's end stays suspect, and the next round tries again.
    fn add_note(&mut self, name: Name) -> Result<(), BackupError> {
        match self.disk.open(&self.path.join(name.to_string()), Mode::CreateNew) {
            Ok(_) => self.refresh(),
            Err(_) => Ok(()),
        }
    }

    /// Returns the last gap, unless a file of entries holds the folder's last entry, or a note confirms that entry.
    fn gap_before_end(&self) -> Option<Gap> {
        let last = self.last_known();
        let is_saved = self.logs.iter().any(|log| log.holds(last));
        let is_noted = self.resumed.contains(&last) || self.ends.iter().any(|note| note.last == last);
        (!is_saved && !is_noted).then(|| self.gaps().pop()).flatten()
    }

    /// A file of entries whose end is unknown, if no file begins after what is left of it, no merged one replaces it,
    /// and the folder does not lead to its noted end.
    fn newest_if_cut(&self) -> Option<&PathBuf> {
        let is_followed = |lost: u64| {
            let mut others = self.logs.iter().filter(|log| log.holds(log.first));
            others.any(|log| log.first >= lost || log.form == Form::Merged && log.holds(lost))
        };
        let cut = self.logs.iter().filter(|log| log.is_end_unknown).map(|log| (&log.path, log.last_known));
        let unread = self.unusable.keys().filter_map(|path| match Name::of(path)? {
            Name::Entries { first, .. } if self.logs.iter().all(|log| log.path != *path) => {
                Some((path, first))
            }
            _ => None,
        });
        let is_replaced = |path: &Path| {
            self.noted_end(path)
                .is_some_and(|last| self.chains().pop().is_some_and(|(_, end)| end.index >= last))
        };
        cut.chain(unread).find(|(path, lost)| !is_followed(*lost) && !is_replaced(path)).map(|(path, _)| path)
    }

    /// The last entry of the folder, if it can be restored (K8). The folder has a backup.
    pub fn last_entry(&self) -> Result<u64, BackupError> {
        match self.gaps().pop().filter(|gap| gap.next_backup.is_none()) {
            Some(gap) => Err(BackupError::Gap(gap)),
            None => Ok(self.last_known()),
        }
    }

    /// As [`Folder::last_entry`], for a restore that was given no end. It also fails if the folder looks like an
    /// interrupted copy. Most tools copy in the order of names, so such a copy has the newest dump and lacks the
    /// entries around it.
    pub(super) fn checked_end(&self) -> Result<u64, BackupError> {
        let (last, folder) = (self.last_entry()?, self.path.display());
        let sign = match (self.gap_before_end(), self.point_after(last)) {
            (Some(gap), _) => format!(
                "{folder} lacks the entries {} to {}, and has none after its newest backup",
                gap.missing.start(),
                gap.missing.end()
            ),
            (None, Some((name, index))) => {
                format!("{folder} lacks entry {index}, of its restore point {name}")
            }
            (None, None) => return Ok(last),
        };
        Err(BackupError::Interrupted { sign, last })
    }

    /// In order. Only the last one can lack a `next_backup`.
    pub fn gaps(&self) -> Vec<Gap> {
        let chains = self.chains();
        let next_backups = chains.iter().skip(1).map(|(backup, _)| Some(backup.index)).chain([None]);
        chains.iter().zip(next_backups).filter_map(|((_, end), next)| self.gap_after(end, next)).collect()
    }

    fn gap_after(&self, end: &Reach, next_backup: Option<u64>) -> Option<Gap> {
        let (from, later) = (end.index + 1, || self.logs.iter().filter(|log| log.last_known > end.index));
        let last = match next_backup {
            Some(index) => index,
            None => Some(self.last_known()).filter(|last| *last >= from)?,
        };
        let resumes = later().map(|log| log.first).find(|first| *first > from);
        let cut = later().find(|log| log.first <= from).map(|log| &log.path);
        let begins_here =
            |path: &&PathBuf| matches!(Name::of(path), Some(Name::Entries { first, .. }) if first == from);
        let newest = || self.newest_if_cut().filter(|_| next_backup.is_none() && resumes.is_none());
        Some(Gap {
            folder: self.path.clone(),
            missing: from..=resumes.map_or(last, |first| last.min(first - 1)),
            time: end.tick.map(|tick| tick.second),
            next_backup,
            file: cut.or_else(|| self.unusable.keys().find(begins_here)).or_else(newest).cloned(),
        })
    }

    /// The entries before the oldest backup, if files have only such. Their backup has expired just now, or was lost.
    pub fn entries_without_backup(&self) -> Option<RangeInclusive<u64>> {
        let oldest = self.backups.first().map_or(u64::MAX, |backup| backup.index);
        let earlier = || self.logs.iter().filter(|log| log.holds(log.first) && log.summary.last < oldest);
        Some(earlier().next()?.first..=earlier().map(|log| log.summary.last).max()?)
    }
}
