//! The open files of snapshots that are being read. They stay readable after they are removed.

use super::about::Id;
use crate::log::disk::FileHandle;
use std::collections::BTreeSet;

struct OpenFile {
    id: Id,
    file: FileHandle,
    /// The readers that have started and not finished.
    readers: BTreeSet<u64>,
}

/// Invariant: a reader reads one snapshot at a time.
#[derive(Default)]
pub(super) struct Readers(Vec<OpenFile>);

impl Readers {
    /// Returns the file for `reader`, and ends its reading of any other snapshot.
    pub fn file(&mut self, id: Id, reader: u64) -> Option<FileHandle> {
        for other in self.0.iter_mut().filter(|open| open.id != id) {
            other.readers.remove(&reader);
        }
        let open = self.0.iter_mut().find(|open| open.id == id)?;
        open.readers.insert(reader);
        Some(open.file.clone())
    }

    pub fn opened(&mut self, id: Id, file: FileHandle, reader: u64) {
        self.0.push(OpenFile { id, file, readers: BTreeSet::from([reader]) });
    }

    /// `reader` has read the end.
    pub fn finished(&mut self, id: Id, reader: u64) {
        if let Some(open) = self.0.iter_mut().find(|open| open.id == id) {
            open.readers.remove(&reader);
        }
    }

    /// Called when a snapshot has replaced `former`. Drops the readers of still older snapshots.
    pub fn replaced(&mut self, former: Option<Id>) {
        for open in self.0.iter_mut().filter(|open| Some(open.id) != former) {
            open.readers.clear();
        }
    }

    /// Takes out the files that have no reader.
    pub fn close_idle(&mut self) -> Vec<(Id, FileHandle)> {
        let is_read = |open: &OpenFile| !open.readers.is_empty();
        let (read, idle) = std::mem::take(&mut self.0).into_iter().partition(is_read);
        self.0 = read;
        idle.into_iter().map(|open| (open.id, open.file)).collect()
    }
}
