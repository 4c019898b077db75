//! Removes the backups that have expired, the entries before the oldest one that stays, abandoned partial dumps, and
//! notes of damage whose files are gone.

use super::clock::Second;
use super::error::BackupError;
use super::folder::note_of;
use super::names::Name;
use super::schedule::Schedule;
use super::writer::Writer;
use crate::snapshot::{Removal, STEP_PAUSE};
use std::path::PathBuf;

/// Another node's partial dump is abandoned after this many seconds.
const ABANDONED: Second = 86_400;

#[derive(Default)]
pub(super) struct Retention {
    /// The backup that was last verified, so that a failing removal does not read it in each round.
    verified: Option<PathBuf>,
}

impl Retention {
    /// `between` is called during long work.
    pub fn run(
        &mut self,
        writer: &mut Writer,
        schedule: Schedule,
        now: Second,
        between: &mut dyn FnMut(&mut Writer),
    ) -> Result<(), BackupError> {
        let folder = writer.folder.clone();
        let (expired, kept) = folder.backups.split_at(schedule.expired(&folder.times(), now));
        // K5: what replaces the expired backups may have rotted since it was written.
        if !expired.is_empty() && self.verified.as_ref() != Some(&kept[0].path) {
            if let Err(error) = folder.verify(&kept[0], &mut || between(writer)) {
                return writer.folder.note_damage(&kept[0].path, error);
            }
            self.verified = Some(kept[0].path.clone());
        }
        // A good copy may be put in the place of a damaged dump, and needs its entries while the retention has their time.
        let is_needed = kept.first().is_some_and(|it| it.time > now - schedule.retention);
        let damaged = folder.unusable.keys().filter_map(|path| match Name::of(path)? {
            Name::Dump { index, .. } if is_needed => Some(index),
            _ => None,
        });
        let oldest = kept.first().map_or(0, |it| damaged.fold(it.index, u64::min));
        let logs = folder.logs.iter().filter(|log| log.summary.last < oldest);
        let partials =
            folder.partials.iter().filter(|it| it.node == writer.node || it.time < now - ABANDONED);
        // Dumps go first: a crash in between must leave none that seems to lead further than it does.
        let dumps = partials.map(|it| &it.path).chain(expired.iter().map(|it| &it.path));
        let orphans = folder.noted.iter().filter(|path| !folder.unusable.contains_key(*path));
        let notes: Vec<PathBuf> = orphans.map(|path| note_of(path)).collect();
        let paths: Vec<&PathBuf> = dumps.chain(logs.map(|it| &it.path)).chain(&notes).collect();
        for path in &paths {
            let mut removal = Removal::default();
            match removal.unlink(&*folder.disk, path).map_err(BackupError::io("remove", path)) {
                Err(error) if !error.is_missing() => return Err(error),
                _ => log::debug!("removed {}", path.display()),
            }
            while !removal.is_done() {
                removal.step();
                folder.disk.pause(STEP_PAUSE);
                between(writer);
            }
        }
        if paths.is_empty() {
            return Ok(());
        }
        writer.folder.refresh()
    }
}
