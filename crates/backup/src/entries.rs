//! A file of committed entries: a head, the entries, and a summary once it is complete.
//!
//! Each is a record. The checksum of a record's header begins with the salt in the file's name, so no value of a client
//! can pass for one. The last eight bytes of a complete file are the offset of its summary, which spares a reader the
//! entries.

use crate::clock::{Clock, Run, Tick};
use crate::error::BackupError;
use byteorder::{ByteOrder, LittleEndian};
use bytes::Bytes;
use redisraft_storage::log::disk::FileHandle;
use redisraft_storage::log::{Entry, Kind};
use std::path::{Path, PathBuf};

/// type 0 | index 1 | term 9 | length of the payload 17 | crc of the payload 25 | crc of the header 29
pub(super) const HEADER_BYTES: usize = 33;
/// The types of records that are no entries. A head has the version of the format in the place of a term.
const HEAD: u8 = 0;
const SUMMARY: u8 = 255;
const VERSION: u64 = 1;
/// Far above any real index or second, and so low that no sum of them overflows.
pub(super) const MAX_NUMBER: u64 = 1 << 62;
const TICK_BYTES: usize = 24;
const READ_BYTES: u64 = 256 << 10;

/// The contents of a file, as far as they are known.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Summary {
    /// The last entry. In a file without entries it is the one before the first.
    pub last: u64,
    /// The term of that entry, and the checksum of its payload.
    pub term: u64,
    pub crc: u32,
    pub clock: Clock,
}

impl Summary {
    /// The summary of a file that has no entry yet. `tick` is the clock before entry `first`.
    pub fn before(first: u64, tick: Option<Tick>) -> Summary {
        Summary { last: first - 1, term: 0, crc: 0, clock: Clock { last: tick, runs: Vec::new() } }
    }

    pub fn take(&mut self, entry: &Entry) {
        assert_eq!(entry.index, self.last + 1, "a file of entries has no gap");
        (self.last, self.term, self.crc) = (entry.index, entry.term, entry.payload_crc);
        self.clock.take(entry);
    }

    /// The end of a file whose entries end at `offset`.
    pub fn encode(&self, salt: u32, offset: u64) -> Vec<u8> {
        let runs = self.clock.runs.iter().flat_map(|run| [run.from, run.to]);
        let payload = [&self.crc.to_le_bytes()[..], &encode_ticks(runs.chain(self.clock.last))].concat();
        [record(salt, SUMMARY, self.last, self.term, &payload), offset.to_le_bytes().into()].concat()
    }

    /// Returns `None` if it names what its file cannot hold.
    fn decode(record: &Record) -> Option<Summary> {
        let (crc, ticks) = record.payload.split_first_chunk().filter(|_| record.kind == SUMMARY)?;
        let ticks = decode_ticks(ticks);
        if record.index > MAX_NUMBER || !ticks.iter().all(|tick| is_up_to(tick, record.index)) {
            return None;
        }
        let (pairs, rest) = ticks.as_chunks();
        let runs = pairs.iter().map(|&[from, to]| Run { from, to }).collect();
        let clock = Clock { last: rest.first().copied(), runs };
        Some(Summary { last: record.index, term: record.term, crc: u32::from_le_bytes(*crc), clock })
    }
}

fn encode_ticks(ticks: impl IntoIterator<Item = Tick>) -> Vec<u8> {
    let words = ticks.into_iter().flat_map(|tick| [tick.index, tick.term, tick.second as u64]);
    words.flat_map(u64::to_le_bytes).collect()
}

/// Whether the tick can be of entry `last`, or of an earlier one.
fn is_up_to(tick: &Tick, last: u64) -> bool {
    tick.index <= last && tick.second.unsigned_abs() <= MAX_NUMBER
}

fn decode_ticks(bytes: &[u8]) -> Vec<Tick> {
    let decode = |bytes: &[u8; TICK_BYTES]| Tick {
        index: LittleEndian::read_u64(bytes),
        term: LittleEndian::read_u64(&bytes[8..]),
        second: LittleEndian::read_i64(&bytes[16..]),
    };
    bytes.as_chunks().0.iter().map(decode).collect()
}

fn header(salt: u32, kind: u8, [index, term, length]: [u64; 3], payload_crc: u32) -> [u8; HEADER_BYTES] {
    let mut bytes = [kind; HEADER_BYTES];
    LittleEndian::write_u64_into(&[index, term, length], &mut bytes[1..25]);
    LittleEndian::write_u32(&mut bytes[25..], payload_crc);
    let mut crc = crc32fast::Hasher::new_with_initial(salt);
    crc.update(&bytes[..29]);
    LittleEndian::write_u32(&mut bytes[29..], crc.finalize());
    bytes
}

/// Whether a file begins with a head. The salt is not needed for this, because only the checksum of the header has it.
pub(super) fn begins_like_entries(bytes: &[u8]) -> bool {
    let Some((header, rest)) = bytes.split_at_checked(HEADER_BYTES) else { return false };
    let payload = rest.get(..LittleEndian::read_u64(&header[17..]) as usize).filter(|it| !it.is_empty());
    header[0] == HEAD
        && payload.is_some_and(|it| crc32fast::hash(it) == LittleEndian::read_u32(&header[25..]))
}

fn record(salt: u32, kind: u8, index: u64, term: u64, payload: &[u8]) -> Vec<u8> {
    [&header(salt, kind, [index, term, payload.len() as u64], crc32fast::hash(payload)), payload].concat()
}

/// The bytes before the payload of an entry.
pub(super) fn entry_header(salt: u32, entry: &Entry) -> [u8; HEADER_BYTES] {
    header(salt, entry.kind as u8, [entry.index, entry.term, entry.payload.len() as u64], entry.payload_crc)
}

/// How a file was written. Its head says so in a byte after the tick, which release 0.3 neither writes nor reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Form {
    /// By release 0.3, which appends to a file under its final name. Such a file may lack its end and be intact.
    Growing = 0,
    /// It was complete when it got its name (K2).
    Whole = 1,
    /// The same, and it replaces short files.
    Merged = 2,
}

/// The first record of a file.
pub(super) struct Head {
    pub cluster_id: String,
    /// The clock before the first entry, so that the times of a file need no other file.
    pub tick: Option<Tick>,
    pub form: Form,
}

impl Head {
    pub fn encode(&self, salt: u32, first: u64) -> Vec<u8> {
        let payload =
            [self.cluster_id.as_bytes(), b"\n", &encode_ticks(self.tick), &[self.form as u8]].concat();
        record(salt, HEAD, first, VERSION, &payload)
    }
}

struct Record {
    kind: u8,
    index: u64,
    term: u64,
    payload: Bytes,
    payload_crc: u32,
}

/// Reads the records of a file in order, up to the length that it had at first.
pub(super) struct Reader {
    file: FileHandle,
    pub path: PathBuf,
    salt: u32,
    pub length: u64,
    /// The end of the last record that was returned.
    pub offset: u64,
    /// The bytes from `offset` on that were read already.
    ahead: Bytes,
}

impl Reader {
    pub fn new(file: FileHandle, path: &Path, salt: u32, offset: u64) -> Result<Reader, BackupError> {
        let length = file.length().map_err(BackupError::io("find the length of", path))?;
        Ok(Reader { file, path: path.into(), salt, length, offset, ahead: Bytes::new() })
    }

    /// Returns `None` if the writer has not got that far.
    pub fn head(&mut self, first: u64) -> Result<Option<Head>, BackupError> {
        let Some(record) = self.record()? else { return Ok(None) };
        if record.kind == HEAD && record.term > VERSION {
            return Err(BackupError::NewerFormat { file: self.path.clone() });
        }
        let end = record.payload.iter().position(|byte| *byte == b'\n');
        let Some(end) = end.filter(|_| (record.kind, record.index) == (HEAD, first)) else {
            return Err(BackupError::damaged(&self.path, 0, "its head does not match its name"));
        };
        let cluster_id = String::from_utf8_lossy(&record.payload[..end]).into_owned();
        let rest = &record.payload[end + 1..];
        let form = match rest.as_chunks::<TICK_BYTES>().1.first() {
            None | Some(0) => Form::Growing,
            Some(1) => Form::Whole,
            Some(_) => Form::Merged,
        };
        Ok(Some(Head {
            cluster_id,
            tick: decode_ticks(rest).pop().filter(|tick| is_up_to(tick, first)),
            form,
        }))
    }

    /// The next entry, which must be entry `index`. Returns `None` at the end of the entries, or of the file.
    pub fn entry(&mut self, index: u64) -> Result<Option<Entry>, BackupError> {
        let offset = self.offset;
        let Some(Record { kind, index: found, term, payload, payload_crc }) = self.record()? else {
            return Ok(None);
        };
        let known = [Kind::Normal, Kind::NoOp, Kind::Membership].into_iter().find(|it| *it as u8 == kind);
        if let Some(kind) = known.filter(|_| found == index) {
            return Ok(Some(Entry { index, term, kind, payload, payload_crc }));
        }
        (self.offset, self.ahead) = (offset, Bytes::new());
        match known {
            None if kind == SUMMARY => Ok(None),
            None => Err(BackupError::NewerFormat { file: self.path.clone() }),
            Some(_) => Err(BackupError::damaged(
                &self.path,
                offset,
                format!("expected entry {index}, found {found}"),
            )),
        }
    }

    /// The next entry, which must be entry `index`, and must be there.
    pub fn expect_entry(&mut self, index: u64) -> Result<Entry, BackupError> {
        let entry = self.entry(index)?;
        entry.ok_or_else(|| {
            BackupError::damaged(&self.path, self.offset, format!("it ends before entry {index}"))
        })
    }

    /// The summary, if the file is complete.
    pub fn summary(&self) -> Result<Option<Summary>, BackupError> {
        let Some(length) = self.length.checked_sub(8) else { return Ok(None) };
        let mut offset = [0; 8];
        self.file.read_at(&mut offset, length).map_err(BackupError::io("read", &self.path))?;
        let (file, path, offset) = (self.file.clone(), self.path.clone(), u64::from_le_bytes(offset));
        match (Reader { file, path, salt: self.salt, length, offset, ahead: Bytes::new() }).record() {
            Ok(record) => Ok(record.as_ref().and_then(Summary::decode)),
            Err(BackupError::Damaged { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Returns `None` if the file ends before the record does.
    fn record(&mut self) -> Result<Option<Record>, BackupError> {
        if !self.read_ahead(HEADER_BYTES as u64)? {
            return Ok(None);
        }
        let (kind, payload_crc, mut words) =
            (self.ahead[0], LittleEndian::read_u32(&self.ahead[25..]), [0; 3]);
        LittleEndian::read_u64_into(&self.ahead[1..25], &mut words);
        if self.ahead[..HEADER_BYTES] != header(self.salt, kind, words, payload_crc) {
            return Err(BackupError::damaged(&self.path, self.offset, "a header has a wrong checksum"));
        }
        let [index, term, length] = words;
        let length = length.saturating_add(HEADER_BYTES as u64);
        if !self.read_ahead(length)? {
            return Ok(None);
        }
        if crc32fast::hash(&self.ahead[HEADER_BYTES..length as usize]) != payload_crc {
            let reason = format!("entry {index} has a wrong checksum");
            return Err(BackupError::damaged(&self.path, self.offset, reason));
        }
        self.offset += length;
        let payload = self.ahead.split_to(length as usize).split_off(HEADER_BYTES);
        Ok(Some(Record { kind, index, term, payload, payload_crc }))
    }

    /// Reads at least `wanted` bytes from `offset` on. Returns `false` if the file is too short.
    fn read_ahead(&mut self, wanted: u64) -> Result<bool, BackupError> {
        let left = self.length.saturating_sub(self.offset);
        if wanted <= left && (self.ahead.len() as u64) < wanted {
            // A look at the head alone reads little.
            let usual = if self.offset == 0 { 256 } else { READ_BYTES };
            let mut bytes = vec![0; wanted.max(usual).min(left) as usize];
            self.file.read_at(&mut bytes, self.offset).map_err(BackupError::io("read", &self.path))?;
            self.ahead = bytes.into();
        }
        Ok(wanted <= left)
    }
}
