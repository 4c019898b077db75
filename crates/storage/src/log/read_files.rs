//! Reads entries from their segments, and keeps recently used segment files open.

use std::collections::VecDeque;
use std::path::Path;
use std::sync::{Arc, Mutex};

use bytes::Bytes;

use super::background_free::freed_in_background;
use super::disk::bad_blocks::is_unreadable;
use super::disk::{Disk, FileHandle, Mode};
use super::error::LogError;
use super::format::record::{Entry, HEADER_BYTES, Place, RecordHeader, RecordType};
use super::locations::Location;
use super::writing::active::SegmentView;

/// A few are enough: old entries have few readers, and each reads sequentially.
const MAX_OPEN_FILES: usize = 16;

/// The entry that was read, or the texts "expected" and "found" that describe the damage.
pub type ReadOutcome = Result<Entry, (String, String)>;

/// Opens segments for reading, and keeps those open that were asked for last.
pub struct ReadFiles {
    disk: Arc<dyn Disk>,
    /// Most recently used first.
    open: Mutex<VecDeque<(u32, FileHandle)>>,
}

impl ReadFiles {
    pub fn new(disk: Arc<dyn Disk>) -> ReadFiles {
        ReadFiles { disk, open: Mutex::default() }
    }

    /// Returns the open file of segment `sequence` at `path`.
    pub fn get(&self, sequence: u32, path: &Path) -> Result<FileHandle, LogError> {
        let mut open = self.open.lock().expect("no thread of the log panics");
        if let Some(position) = open.iter().position(|(other, _)| *other == sequence) {
            open.swap(0, position);
            return Ok(open[0].1.clone());
        }
        let file =
            self.disk.open(path, Mode::Read).map_err(|source| LogError::io("open", path, None, source))?;
        open.truncate(MAX_OPEN_FILES - 1);
        open.push_front((sequence, file.clone()));
        Ok(file)
    }

    /// Reads a written entry. Fails on an I/O error, which includes a segment that was cut short.
    pub fn read(&self, view: &SegmentView, index: u64, location: &Location) -> Result<ReadOutcome, LogError> {
        let Location { term, kind, length, .. } = *location;
        let offset = u64::from(location.offset);
        let file = self.get(view.sequence, &view.path)?;
        let mut bytes = vec![0; HEADER_BYTES + length as usize];
        if let Err(source) = file.read_at(&mut bytes, offset) {
            if is_unreadable(&source) {
                return Ok(Err((
                    "a record".to_string(),
                    format!("a block that the disk cannot read ({source})"),
                )));
            }
            return Err(LogError::io("read", &view.path, offset, source));
        }
        let header = RecordHeader::decode(bytes[..HEADER_BYTES].try_into().expect("a header"));
        let identity = (header.index, header.term, header.length, header.record_type);
        let expected = (index, term, length, RecordType::from(kind) as u8);
        if identity != expected {
            return Ok(Err((format!("{expected:?} (index, term, length, type)"), format!("{identity:?}"))));
        }
        let payload = Bytes::from(bytes).slice(HEADER_BYTES..);
        let payload_crc = crc32fast::hash(&payload);
        let expected_crc = header.expected_crc(Place { salt: view.salt, offset }, payload_crc);
        if header.crc != expected_crc {
            return Ok(Err((format!("crc {expected_crc:08x}"), format!("crc {:08x}", header.crc))));
        }
        Ok(Ok(Entry { index, term, kind, payload: freed_in_background(payload), payload_crc }))
    }

    /// Closes the segments before `first`. A removed file frees its space only when it is closed.
    pub fn forget_before(&self, first: u32) {
        self.open.lock().expect("no thread of the log panics").retain(|(sequence, _)| *sequence >= first);
    }
}
