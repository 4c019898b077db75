//! Acknowledged entries whose payload is lost. Their identity is known, so a replacement can be checked.

use std::path::Path;

use crate::log::error::CorruptEntry;
use crate::log::format::index_file::IndexEntry;
use crate::log::format::record::{
    BATCH_START, Entry, HEADER_BYTES, Kind, Place, RecordHeader, RecordType, encode_record, record_bytes,
};

/// A corrupt entry, with the values that its replacement must match.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lost {
    pub hole: CorruptEntry,
    /// The sequence number of the segment.
    pub sequence: u32,
    /// Whether the entry was later truncated or lies before the base. Its record is then damaged, but the log has no
    /// corrupt entry there.
    pub superseded: bool,
    place: Place,
    record_bytes: u64,
    /// The length of the payload, if it is known exactly.
    length: Option<u32>,
    prev_crc: u32,
    crc: u32,
}

impl Lost {
    pub(super) fn new(
        (file, sequence): (&Path, u32),
        place: Place,
        (index, term, kind): (u64, u64, Kind),
        (record_bytes, length): (u64, Option<u32>),
        (prev_crc, crc): (u32, u32),
        (expected, found): (String, String),
    ) -> Lost {
        let payload_bytes = length.unwrap_or((record_bytes - HEADER_BYTES as u64) as u32);
        let (file, offset) = (file.to_path_buf(), place.offset);
        let corrupt_entry = CorruptEntry { index, term, kind, payload_bytes, file, offset, expected, found };
        Lost { hole: corrupt_entry, sequence, superseded: false, place, record_bytes, length, prev_crc, crc }
    }

    /// Offset behind the record.
    pub fn end(&self) -> u64 {
        self.place.offset + self.record_bytes
    }

    /// Segment and offset.
    pub fn place(&self) -> (u32, u64) {
        (self.sequence, self.place.offset)
    }

    /// CRC that the record had.
    pub fn crc(&self) -> u32 {
        self.crc
    }

    /// The header that the record had, except for its flags.
    pub fn header(&self) -> RecordHeader {
        let CorruptEntry { index, term, kind, payload_bytes, .. } = self.hole;
        let record_type = RecordType::from(kind) as u8;
        let (crc, prev_crc, length) = (self.crc, self.prev_crc, payload_bytes);
        RecordHeader { crc, length, index, term, record_type, flags: 0, zero: 0, prev_crc }
    }

    /// The record's entry in the index file, or `None` if its length is not known exactly.
    pub fn index_entry(&self) -> Option<IndexEntry> {
        self.length?;
        Some(IndexEntry::of(&self.header(), RecordType::from(self.hole.kind), self.place.offset as u32))
    }

    /// Encodes the lost record from `entry`, or returns (expected, found) if `entry` is not the one that was lost. The
    /// record's crc decides, as it covers index, term, kind, length and payload.
    pub fn rebuild(&self, entry: &Entry) -> Result<Vec<u8>, (String, String)> {
        let CorruptEntry { index, term, kind, .. } = self.hole;
        let length = entry.payload.len() as u32;
        let sum = (length, entry.payload_crc);
        let fits = (entry.index, entry.term, entry.kind) == (index, term, kind)
            && self.length.is_none_or(|known| known == length)
            && record_bytes(length) == self.record_bytes
            && entry.is_intact();
        let headers = [0, BATCH_START].map(|flags| {
            RecordHeader::sealed(self.place, (kind.into(), flags), (index, term), sum, self.prev_crc)
        });
        let header = headers.iter().find(|header| header.crc == self.crc).filter(|_| fits);
        header.map(|header| encode_record(header, &entry.payload)).ok_or_else(|| {
            let describe = |index, term, kind, length, crc| {
                format!("entry {index} of term {term} ({kind}, {length} bytes, record crc {crc:08x})")
            };
            (
                describe(index, term, kind, self.hole.payload_bytes, self.crc),
                describe(entry.index, entry.term, entry.kind, length, headers[0].crc),
            )
        })
    }
}
