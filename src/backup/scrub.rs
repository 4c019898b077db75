//! Finds damage that came after a file was written. Each file is read again about once a day, and at once if a restore
//! has doubted it.
//!
//! * K7 A file that was found damaged is no longer listed as good, by any reader of the folder.

use super::clock::Second;
use super::error::BackupError;
use super::folder::Folder;
use super::writer::Writer;
use std::path::PathBuf;

const DAY: Second = 86_400;

#[derive(Default)]
pub(super) struct Scrub {
    /// The time of the last round.
    last: Option<Second>,
}

impl Scrub {
    /// `between` is called during long work. Only the names of the `doubted` files count.
    pub fn run(
        &mut self,
        writer: &mut Writer,
        doubted: &[PathBuf],
        now: Second,
        between: &mut dyn FnMut(&mut Writer),
    ) -> Result<(), BackupError> {
        let Folder { backups, logs, .. } = &writer.folder;
        let paths: Vec<&PathBuf> =
            backups.iter().map(|it| &it.path).chain(logs.iter().map(|it| &it.path)).collect();
        // Each file has its part of the day, so a node that restarts often leaves none out.
        let turn = |time: Second| time.rem_euclid(DAY) as usize * paths.len() / DAY as usize;
        let due = self.last.replace(now).filter(|last| turn(*last) != turn(now)).map(|_| paths[turn(now)]);
        let is_wanted = |path: &&&PathBuf| {
            due == Some(**path) || doubted.iter().any(|it| it.file_name() == path.file_name())
        };
        let wanted: Vec<PathBuf> = paths.iter().filter(is_wanted).map(|path| path.to_path_buf()).collect();
        for path in wanted {
            let (folder, between) = (writer.folder.clone(), &mut || between(writer));
            let dump = folder.backups.iter().find(|it| it.path == path);
            let error = dump.and_then(|dump| folder.verify(dump, between).err()).or_else(|| {
                let log = folder.logs.iter().find(|it| it.path == path && !folder.noted.contains(&path))?;
                log.verify(&*folder.disk, between).err()
            });
            error.map_or(Ok(()), |error| writer.folder.note_damage(&path, error))?;
        }
        Ok(())
    }
}
