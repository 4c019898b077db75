//! Corrupt entries in an open log. A read or the scrubber finds them, a peer's copy replaces them, and the sync thread
//! rewrites them.

use std::sync::atomic::Ordering;

use bytes::Bytes;

use super::disk::{Disk, Mode};
use super::error::{CorruptEntry, LogError};
use super::format::index_file;
use super::format::meta;
use super::format::record::{Entry, HEADER_BYTES};
use super::format::segment::index_path;
use super::locations::Location;
use super::lock;
use super::reading::identify::{Examined, Piece, Rewrite, examine};
use super::reading::window::Window;
use super::store::Log;
use super::writing::active::SegmentView;
use super::writing::unrepaired::Mend;

impl Log {
    /// The acknowledged entries that cannot be read, in order, whether found at the start or later. `Notify` is called
    /// when the scrubber adds one and when a replacement becomes durable.
    pub fn holes(&self) -> Vec<CorruptEntry> {
        self.take_found();
        lock(&self.corrupt_entries.open).values().map(|open| open.lost.hole.clone()).collect()
    }

    /// Counts the corrupt entries without building their list, which may be long.
    pub(super) fn corrupt_count(&self) -> usize {
        self.take_found();
        self.corrupt_entries.count()
    }

    pub(super) fn last_corrupt_up_to(&self, index: u64) -> Option<u64> {
        self.take_found();
        self.corrupt_entries.last_up_to(index)
    }

    /// Registers the scrubber's findings as corrupt entries, except those that were truncated or purged meanwhile.
    fn take_found(&self) {
        for lost in lock(&self.corrupt_entries.found).drain(..) {
            let CorruptEntry { index, offset, .. } = lost.hole;
            if self.table.is_at(index, lost.sequence, offset) {
                self.corrupt_entries.register(lost, self.disk.now());
            }
        }
    }

    /// The number of corrupt entries that were repaired since the start.
    pub fn repaired(&self) -> u64 {
        self.corrupt_entries.repaired.load(Ordering::Relaxed)
    }

    /// The number of entries found damaged since the start that only a peer could restore.
    pub fn damaged(&self) -> u64 {
        self.take_found();
        self.corrupt_entries.damaged.load(Ordering::Relaxed)
    }

    /// Replaces a corrupt entry with `entry`. It can be read at once, and leaves [`Log::holes`] when it is durable.
    ///
    /// Returns `false` if there is no corrupt entry at its index, and an error if `entry` is not the one that was lost.
    pub fn fill(&mut self, entry: Entry) -> Result<bool, LogError> {
        let mut open = lock(&self.corrupt_entries.open);
        let Some(corrupt_entry) = open.get_mut(&entry.index) else { return Ok(false) };
        let CorruptEntry { file, offset, index, .. } = corrupt_entry.lost.hole.clone();
        let bytes = corrupt_entry.lost.rebuild(&entry).map_err(|(expected, found)| {
            LogError::AnotherEntry { file: file.clone(), offset, index, expected, found }
        })?;
        if corrupt_entry.filled.is_none() {
            let sequence = corrupt_entry.lost.sequence;
            self.table.set_length(index, entry.payload.len() as u32);
            corrupt_entry.filled = Some(entry);
            drop(open);
            let what = format!("entry {index}");
            let rewrite = Rewrite { file, sequence, offset, bytes, what };
            self.shared.mend(Mend { rewrite, index: Some(index) });
        }
        Ok(true)
    }

    /// Reads an entry whose record is damaged. This succeeds if its replacement has arrived or only the header is
    /// damaged.
    pub(super) fn read_damaged(
        &self,
        index: u64,
        (view, location): (&SegmentView, Location),
        (expected, found): (String, String),
    ) -> Result<Entry, LogError> {
        if let Some(open) = lock(&self.corrupt_entries.open).get(&index) {
            let damaged = || LogError::Damaged(Box::new(open.lost.hole.clone()));
            return open.filled.clone().ok_or_else(damaged);
        }
        let (term, kind, offset) = (location.term, location.kind, u64::from(location.offset));
        let entry = |payload: Vec<u8>| Entry::new(index, term, kind, Bytes::from(payload));
        match self.examine(view, offset, &expected, &found)? {
            Examined::Whole(payload) => Ok(entry(payload)),
            Examined::Damaged(Piece::Rebuilt { header, bytes, what, .. }) => {
                let payload = bytes[HEADER_BYTES..][..header.length as usize].to_vec();
                let (file, sequence) = (view.path.clone(), view.sequence);
                let rewrite = Rewrite { file, sequence, offset, bytes, what };
                self.shared.mend(Mend { rewrite, index: None });
                Ok(entry(payload))
            }
            Examined::Damaged(Piece::Lost(lost)) => {
                let corrupt_entry = lost.hole.clone();
                self.corrupt_entries.register(lost, self.disk.now());
                Err(LogError::Damaged(Box::new(corrupt_entry)))
            }
            Examined::Unknown => Err(LogError::corrupt(&view.path, offset, Some(index), expected, found)),
        }
    }

    pub(super) fn examine(
        &self,
        view: &SegmentView,
        offset: u64,
        expected: &str,
        found: &str,
    ) -> Result<Examined, LogError> {
        let disk: &dyn Disk = self.disk.as_ref();
        let open = disk.open(&view.path, Mode::Read);
        let file = open.map_err(|source| LogError::io("open", &view.path, None, source))?;
        let mut window = Window::of(file, &view.path)?;
        let index = index_file::read(disk, &index_path(&self.directory, view.sequence))?;
        let meta_generation = meta::read(disk, &self.directory)?.meta.generation;
        let segment = (view.sequence, view.salt);
        examine(&mut window, segment, &index, offset, meta_generation, (expected, found))
    }
}
