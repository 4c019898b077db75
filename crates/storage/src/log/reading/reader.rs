//! Reads a whole log without changing it, and judges it clean, torn or damaged. Recovery and `raftlog-tool` share this
//! code. It works beside a running writer, because data that looks wrong is read again.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::identify::Rewrite;
use super::lost::Lost;
use super::scan::{Behind, Record, find_own_record, own_record_at};
use super::sequence::Sequence;
use super::walk::Walk;
use super::window::Window;
use crate::log::disk::{Disk, Mode, SystemDisk};
use crate::log::error::{CorruptEntry, LogError};
use crate::log::format::index_file;
use crate::log::format::meta::{self, Meta};
use crate::log::format::record::{HEADER_BYTES, RecordHeader, RecordType};
use crate::log::format::segment::*;

/// A lost write may have held a segment's header and its first records. Records of later writes are searched for up to
/// this offset.
const FIRST_WRITE_BYTES: u64 = 1 << 20;

/// Bytes at the end of the log that belong to no durable record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Torn {
    pub file: PathBuf,
    pub offset: u64,
    /// From `offset` to the last byte that was written.
    pub bytes: u64,
    pub reason: String,
}

/// How far a segment goes, and in what state it is.
pub struct SegmentEnd {
    pub sequence: u32,
    pub path: PathBuf,
    /// Length of the file.
    pub capacity: u64,
    /// `None` if the segment is only prepared, or was torn before its header was complete.
    pub header: Option<SegmentHeader>,
    /// Offset behind the last valid record; 0 without a header.
    pub offset: u64,
    /// CRC of the last valid record.
    pub prev_crc: u32,
    pub sealed: bool,
    /// Generation of META that the last mark names; 0 if there is none.
    pub meta_generation: u64,
    /// Length of the index file.
    pub index_bytes: u64,
    /// Whether the index file names exactly the records.
    pub index_intact: bool,
}

/// The result of a scan.
pub struct ScanEnd {
    pub segments: Vec<SegmentEnd>,
    pub sequence: Sequence,
    pub torn: Option<Torn>,
    /// Entries that were acknowledged and cannot be read.
    pub lost: Vec<Lost>,
    /// Damaged ranges that could be reconstructed.
    pub rewrites: Vec<Rewrite>,
    /// Files whose creation or purge a crash interrupted.
    pub leftovers: Vec<PathBuf>,
    /// Whether the visitor ended the scan early.
    pub stopped: bool,
    /// Whether the scan continues past identified damage.
    pub(super) past_damage: bool,
}

impl ScanEnd {
    /// The entries of the log that were acknowledged and cannot be read.
    pub fn holes(&self) -> impl Iterator<Item = &CorruptEntry> {
        self.lost.iter().filter(|lost| !lost.superseded).map(|lost| &lost.hole)
    }
}

/// A record and the file that holds it.
pub struct ReadRecord<'a> {
    pub file: &'a Path,
    pub segment_sequence: u32,
    pub record: Record<'a>,
    /// Set if the payload is lost, see `scan_past_damage`. `record` then lacks the payload, its crc and the flags.
    pub hole: Option<&'a CorruptEntry>,
}

/// Called for every record in log order, entries up to META's base index included; may end the scan.
pub type Visitor<'v> = dyn FnMut(ReadRecord<'_>) -> ControlFlow<()> + 'v;

/// A log opened for reading only, without its lock.
pub struct Reader {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) directory: PathBuf,
    pub(super) meta: Meta,
    damaged_meta_copies: usize,
    /// The log is locked by this process: nobody writes it, so its segments can be mapped.
    locked: bool,
}

impl Reader {
    /// Reads META. Fails if there is no log, or if META is damaged or in a newer format.
    pub fn open(directory: &Path) -> Result<Reader, LogError> {
        Reader::open_on(Arc::new(SystemDisk), directory)
    }

    /// Like [`Reader::open`], on the given disk.
    pub fn open_on(disk: Arc<dyn Disk>, directory: &Path) -> Result<Reader, LogError> {
        let meta::MetaRead { meta, damaged_copies } = meta::read(disk.as_ref(), directory)?;
        let directory = directory.to_path_buf();
        Ok(Reader { disk, directory, meta, damaged_meta_copies: damaged_copies, locked: false })
    }

    /// Maps segments instead of copying them. The caller must hold the log's lock and must not have begun to write.
    pub(in crate::log) fn of_a_locked_log(self) -> Reader {
        Reader { locked: true, ..self }
    }

    pub fn meta(&self) -> &Meta {
        &self.meta
    }

    /// The number of damaged copies of META.
    pub fn damaged_meta_copies(&self) -> usize {
        self.damaged_meta_copies
    }

    /// Visits all records in order. Fails at the first damage or I/O error.
    pub fn scan(&self, visit: &mut Visitor) -> Result<ScanEnd, LogError> {
        self.read_all(visit, false)
    }

    /// Like [`Reader::scan`], but continues past damage that can be identified. For an entry with a lost payload, the
    /// visitor gets a record with `hole` set.
    pub fn scan_past_damage(&self, visit: &mut Visitor) -> Result<ScanEnd, LogError> {
        self.read_all(visit, true)
    }

    fn read_all(&self, visit: &mut Visitor, past_damage: bool) -> Result<ScanEnd, LogError> {
        let Files { segments: files, leftovers } = self.list()?;
        let sequence = Sequence::new(self.meta.base_index, self.meta.base_term);
        let mut end = ScanEnd {
            segments: Vec::new(),
            sequence,
            torn: None,
            lost: Vec::new(),
            rewrites: Vec::new(),
            leftovers,
            stopped: false,
            past_damage,
        };
        // The newest segment is opened first. If a running writer has begun it, all earlier ones are then seen in use.
        let mut opened: Vec<_> = files.iter().rev().map(|sequence| self.open_segment(*sequence)).collect();
        opened.reverse();
        let opened = opened.into_iter().collect::<Result<Vec<_>, _>>()?;
        let last_active = opened.iter().rposition(|segment| matches!(segment.header, HeaderState::Valid(_)));
        let seal_crcs: Vec<_> = opened.iter().skip(1).map(OpenSegment::seal_crc).chain([None]).collect();
        for (position, segment) in opened.into_iter().enumerate() {
            let later_active = last_active.is_some_and(|last| last > position);
            let index = self.read_index(segment.sequence)?;
            let header = match &segment.header {
                HeaderState::Valid(header) => Some(header.clone()),
                _ => self.judge_headless(&segment, &index, later_active, &mut end)?,
            };
            let segment_end = if let Some(header) = header {
                let seal_crc = seal_crcs[position];
                let walk =
                    Walk { reader: self, segment: &segment, index: &index, header, later_active, seal_crc };
                walk.run(&mut end, visit)?
            } else {
                SegmentEnd::unused(&segment, &index)
            };
            end.segments.push(segment_end);
            if end.stopped {
                return Ok(end);
            }
        }
        let first_index = end.sequence.first_index();
        let purged = end.lost.iter_mut().filter(|lost| lost.hole.index < first_index);
        purged.for_each(|lost| lost.superseded = true);
        end.sequence.check_base().map_err(|(expected, found)| {
            let last = end.segments.iter().rev().find(|segment| segment.header.is_some());
            let (path, offset) =
                last.map_or((self.directory.clone(), 0), |last| (last.path.clone(), last.offset));
            LogError::corrupt(&path, offset, Some(self.meta.base_index), expected, found)
        })?;
        Ok(end)
    }

    fn list(&self) -> Result<Files, LogError> {
        let directory = &self.directory;
        let names =
            self.disk.list(directory).map_err(|source| LogError::io("list", directory, None, source))?;
        let mut segments = BTreeSet::new();
        let mut indexes = BTreeSet::new();
        let mut leftovers = Vec::new();
        for name in names {
            match parse_file_name(&name) {
                FileName::Segment(sequence) => drop(segments.insert(sequence)),
                FileName::Index(sequence) => drop(indexes.insert(sequence)),
                FileName::Temporary => leftovers.push(directory.join(name)),
                FileName::Free(_) | FileName::Other => {}
            }
        }
        // A purge that was interrupted: META is its commit point.
        let first = self.meta.first_sequence;
        let kept = (segments.split_off(&first), indexes.split_off(&first));
        leftovers.extend(segments.iter().map(|sequence| segment_path(directory, *sequence)));
        leftovers.extend(indexes.iter().map(|sequence| index_path(directory, *sequence)));
        let (segments, indexes) = kept;
        for sequence in indexes.difference(&segments) {
            let path = index_path(directory, *sequence);
            let bytes = index_file::read(self.disk.as_ref(), &path)?;
            let used = index_file::decode_header(&bytes)
                .is_some_and(|(salt, _)| index_file::entries(&bytes, salt).next().is_some());
            // Check again: a running writer may have renamed the segment into place meanwhile.
            if used && !self.disk.exists(&segment_path(directory, *sequence)) {
                return Err(self.missing(*sequence, "its index file names records in it"));
            }
            leftovers.push(path);
        }
        let last = segments.last().copied().unwrap_or(0).max(self.meta.floor_sequence).max(first);
        if let Some(gap) = (first..=last).find(|sequence| !segments.contains(sequence)) {
            return Err(self.missing(gap, "META or a later segment says that it belongs to the log"));
        }
        Ok(Files { segments: segments.into_iter().collect(), leftovers })
    }

    fn missing(&self, sequence: u32, because: &str) -> LogError {
        let path = segment_path(&self.directory, sequence);
        LogError::corrupt(&path, 0, None, format!("segment {sequence} ({because})"), "no such file")
    }

    fn open_segment(&self, sequence: u32) -> Result<OpenSegment, LogError> {
        let path = segment_path(&self.directory, sequence);
        let mut window = self.window(&path)?;
        let header = SegmentHeader::decode(&first_block(&mut window)?);
        let mut file_bytes = window.file_bytes();
        match &header {
            HeaderState::Newer { version } => Err(LogError::NewerFormat {
                file: path,
                offset: 8,
                what: "segment version",
                found: u64::from(*version),
                known: u64::from(FORMAT_VERSION),
            }),
            HeaderState::Valid(valid) => {
                if valid.capacity > file_bytes && !self.locked {
                    // Since the length was taken, a running writer may have grown the file for a large entry and then
                    // written this header.
                    file_bytes = self.window(&path)?.file_bytes();
                }
                valid.check(&path, &self.meta.owner, sequence, file_bytes)?;
                Ok(OpenSegment { sequence, path, file_bytes, header })
            }
            HeaderState::Blank | HeaderState::Invalid { .. } => {
                Ok(OpenSegment { sequence, path, file_bytes, header })
            }
        }
    }

    pub(super) fn window(&self, path: &Path) -> Result<Window, LogError> {
        let file =
            self.disk.open(path, Mode::Read).map_err(|source| LogError::io("open", path, None, source))?;
        match self.locked {
            true => Window::mapped(file, path),
            false => Window::of(file, path),
        }
    }

    fn read_index(&self, sequence: u32) -> Result<Vec<u8>, LogError> {
        index_file::read(self.disk.as_ref(), &index_path(&self.directory, sequence))
    }

    /// Judges a segment without a valid header. It is prepared, or torn in its first batch, unless there is evidence
    /// that it was in use. In that case it is damaged, and its reconstructed header is returned. Stale records are no
    /// evidence, because a recycled file gets a new salt.
    fn judge_headless(
        &self,
        segment: &OpenSegment,
        index: &[u8],
        later_active: bool,
        end: &mut ScanEnd,
    ) -> Result<Option<SegmentHeader>, LogError> {
        let OpenSegment { sequence, path, header, .. } = segment;
        let mut window = self.window(path)?;
        let block = first_block(&mut window)?;
        let index_salt = index_file::decode_header(index).filter(|(_, other)| other == sequence);
        let salt = index_salt.map_or(SegmentHeader::salt_of_damaged(&block), |(salt, _)| salt);
        let floor = self.meta.floor_sequence > *sequence
            || (self.meta.floor_sequence == *sequence && self.meta.floor_offset > 0);
        let indexed = index_file::entries(index, salt).next().map(|entry| entry.index);
        let is_blank = *header == HeaderState::Blank;
        // A segment can be in use only if the previous one is sealed.
        let possible = end.torn.is_none() && end.segments.last().is_none_or(|before| before.sealed);
        let from = SEGMENT_HEADER_BYTES as u64;
        let begun = possible
            && (!is_blank || find_own_record(&mut window, salt, from, from + FIRST_WRITE_BYTES)?.is_some());
        let behind = if begun { Behind::look(&mut window, salt, from)? } else { Behind::default() };
        let saltless = possible && index_salt.is_none() && begins_behind(&mut window, salt, end)?;
        window.forget();
        if matches!(SegmentHeader::decode(&first_block(&mut window)?), HeaderState::Valid(_)) {
            // A running writer has just begun it: it was not part of the log when the scan started.
            return Ok(None);
        }
        let (expected, found) = match header {
            HeaderState::Invalid { expected, found } => (expected.clone(), found.clone()),
            _ => ("a segment header".to_string(), "zeros".to_string()),
        };
        if later_active || floor || indexed.is_some() || behind.durable_offset > 0 || saltless {
            let header = self.rebuild_header(&mut window, (*sequence, salt), &block, end)?;
            let header = header.filter(|_| end.past_damage);
            let index = indexed.or(Some(end.sequence.last_index() + 1));
            let header = header.ok_or_else(|| LogError::corrupt(path, 0, index, expected, found))?;
            let (file, bytes) = (path.clone(), header.encode().to_vec());
            let what = "the header of the segment".to_string();
            end.rewrites.push(Rewrite { file, sequence: *sequence, offset: 0, bytes, what });
            return Ok(Some(header));
        }
        if begun {
            let reason = format!("its first batch was not complete: expected {expected}, found {found}");
            let bytes = behind.own_end.max(if is_blank { 0 } else { from });
            end.torn = Some(Torn { file: path.clone(), offset: 0, bytes, reason });
        }
        Ok(None)
    }

    /// Rebuilds the header of a segment in use from its surroundings. Returns `None` if nothing confirms the result.
    fn rebuild_header(
        &self,
        window: &mut Window,
        (sequence, salt): (u32, u32),
        block: &[u8; SEGMENT_HEADER_BYTES],
        end: &ScanEnd,
    ) -> Result<Option<SegmentHeader>, LogError> {
        let capacity = window.file_bytes();
        if !capacity.is_multiple_of(BLOCK_BYTES as u64) {
            return Ok(None); // the file's original length was lost with the header
        }
        let first = own_record_at(window, salt, SEGMENT_HEADER_BYTES as u64)?.map(|first| first.header);
        let before = end.segments.last().map(|before| before.prev_crc);
        let (Some(first), Some(prev_crc)) = (first, before.or(first.map(|first| first.prev_crc))) else {
            return Ok(None);
        };
        // The first record is a mark: it names the entry before it.
        let (next_index, prev_term) = (first.index.saturating_add(1), first.term);
        let owner = self.meta.owner.clone();
        let header = SegmentHeader {
            salt,
            sequence,
            next_index,
            prev_term,
            prev_crc,
            recycled: true,
            capacity,
            owner,
        };
        if first.record_type != RecordType::Mark as u8 || first.prev_crc != prev_crc {
            return Ok(None);
        }
        // The remains of the old header may show that the file was not recycled. Otherwise assume that it was.
        let fresh = SegmentHeader { recycled: false, ..header.clone() };
        let is_fresh = fresh.encode()[12..16] == block[12..16] || fresh.encode()[16..] == block[16..];
        Ok(Some(if is_fresh { fresh } else { header }))
    }
}

impl SegmentEnd {
    fn unused(segment: &OpenSegment, index: &[u8]) -> SegmentEnd {
        SegmentEnd {
            sequence: segment.sequence,
            path: segment.path.clone(),
            capacity: segment.file_bytes,
            header: None,
            offset: 0,
            prev_crc: 0,
            sealed: false,
            meta_generation: 0,
            index_bytes: index.len() as u64,
            index_intact: false,
        }
    }
}

/// Whether the first record is the mark that continues the previous segment. With the salt lost, it would be mistaken
/// for a stale record.
fn begins_behind(window: &mut Window, salt: u32, end: &ScanEnd) -> Result<bool, LogError> {
    let from = SEGMENT_HEADER_BYTES as u64;
    if own_record_at(window, salt, from)?.is_some() {
        return Ok(false);
    }
    let Some(bytes) = window.get_array::<HEADER_BYTES>(from)? else { return Ok(false) };
    let first = RecordHeader::decode(bytes);
    let prev_crc = end.segments.last().map_or(0, |before| before.prev_crc);
    let position = (first.record_type, first.index, first.prev_crc);
    Ok(position == (RecordType::Mark as u8, end.sequence.last_index(), prev_crc))
}

/// A copy of the first block, padded with zeros if the file is shorter.
fn first_block(window: &mut Window) -> Result<[u8; SEGMENT_HEADER_BYTES], LogError> {
    let available = window.file_bytes().min(SEGMENT_HEADER_BYTES as u64);
    let bytes = window.get(0, available)?.expect("inside the file");
    let mut block = [0; SEGMENT_HEADER_BYTES];
    block[..bytes.len()].copy_from_slice(bytes);
    Ok(block)
}

struct Files {
    segments: Vec<u32>,
    leftovers: Vec<PathBuf>,
}

/// A segment file and its decoded first block.
pub(super) struct OpenSegment {
    pub sequence: u32,
    pub path: PathBuf,
    pub file_bytes: u64,
    pub header: HeaderState,
}

impl OpenSegment {
    /// CRC of the seal that ends the segment before.
    fn seal_crc(&self) -> Option<u32> {
        match &self.header {
            HeaderState::Valid(header) => Some(header.prev_crc),
            _ => None,
        }
    }
}
