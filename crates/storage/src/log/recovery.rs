//! Opening a log: lock it, read all of it, judge it, and only then repair what a crash left.
//!
//! A start first syncs all segments and META, because their data may be only in the page cache. It drops everything
//! after the last indexed record from the page cache, since a sync of it may have failed. Then it reads all records in
//! order. It rewrites both generations of META before it acts on it, because a crash may have left only one copy of the
//! newest.
//!
//! docs/internals/log-format.md has the crashes in the order of writes. These are the others:
//!
//! | a crash while | leaves | and the next start |
//! |---|---|---|
//! | the directory is made | no META | finds no log; the leftovers are removed when it is made again |
//! | a segment is made | `*.tmp`, perhaps an index file alone | removes them |
//! | one is filled with zeros | a prepared segment, which reads as zeros either way | uses it, and goes on filling it |
//! | one is grown for a large entry | a prepared segment that is too long | uses it if it is whole blocks, and else rebuilds it |
//! | a file of the pool is recycled | its header old or zeros, under its old name; an index file alone | removes the index file; the header is zeroed again when the file is used |
//! | the torn tail is zeroed | a shorter torn tail, or zeros followed by other bytes | finds it torn again |
//! | an index is completed | the old one, perhaps a `*.tmp` | completes it again |
//! | a damaged range is rewritten | old and new sectors | identifies the damage again, or finds the range whole |
//! | META is rewritten | a good copy of each generation that it had before | rewrites it again |
//!
//! A request with a truncation and entries may be kept in part: its parts take effect in order, and none was
//! acknowledged.

use std::fmt;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use super::directory::finish_moving_out;
use super::disk::bad_blocks;
use super::disk::{Disk, FileHandle, Guard, Mode, parent_of};
use super::error::{CorruptEntry, LogError};
use super::format::index_file::{self, FrameBuilder, IndexEntry};
use super::format::meta::{self, META_NAME, Meta};
use super::format::record::RecordType;
use super::format::segment::*;
use super::limits::{LOG_SEGMENT_MIN_BYTES, LOG_SEGMENTS_AHEAD};
use super::locations::Location;
use super::reading::identify::Rewrite;
use super::reading::lost::Lost;
use super::reading::reader::{ReadRecord, Reader, ScanEnd, SegmentEnd, Torn};
use super::reading::scan::{Scanner, Step};
use super::reading::window::Window;
use super::sync_on_open::sync_on_open;
use super::table::Table;
use super::writing::active::{Active, SegmentView};
use super::writing::prepare::{Maker, Prepared, planned_bytes};
use super::writing::unrepaired::Unrepaired;
use super::writing::writer::WriterStart;

pub const LOCK_NAME: &str = "LOCK";

/// The findings of opening a log. `Display` gives one line for the operator.
#[derive(Clone, Debug, Default)]
pub struct Recovery {
    /// The torn tail that was dropped: bytes that no durable write can have left.
    pub torn: Option<Torn>,
    pub entries: u64,
    pub segments: u64,
    /// Bytes of the segments in use.
    pub bytes: u64,
    /// Index files that were incomplete or damaged, and were made anew from their segments.
    pub rebuilt_indexes: Vec<PathBuf>,
    /// Acknowledged entries that cannot be read; see `Log::fill`.
    pub holes: Vec<CorruptEntry>,
    /// One line for each damaged range that could be reconstructed and was rewritten.
    pub rewritten: Vec<String>,
    /// Copies of META that were damaged and rewritten.
    pub damaged_meta_copies: usize,
    /// Half-made files of a crash that were removed.
    pub leftovers: Vec<PathBuf>,
    pub duration: Duration,
}

impl fmt::Display for Recovery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Recovery { entries, segments, bytes, duration, .. } = self;
        let duration_ms = duration.as_millis();
        write!(f, "log opened: {entries} entries in {segments} segments, {bytes} bytes, {duration_ms} ms")?;
        if let Some(Torn { file, offset, bytes, reason }) = &self.torn {
            let file = file.display();
            write!(
                f,
                "; torn tail dropped: {bytes} bytes of {file} from offset {offset}, never acknowledged"
            )?;
            write!(f, " ({reason})")?;
        }
        if !self.holes.is_empty() {
            write!(f, "; {} acknowledged entries are damaged: check the disk", self.holes.len())?;
        }
        if !self.rewritten.is_empty() {
            write!(f, "; {} damaged places mended: check the disk", self.rewritten.len())?;
        }
        if self.damaged_meta_copies > 0 {
            write!(f, "; {} damaged copies of META rewritten: check the disk", self.damaged_meta_copies)?;
        }
        if !self.rebuilt_indexes.is_empty() {
            write!(f, "; {} index files completed", self.rebuilt_indexes.len())?;
        }
        if !self.leftovers.is_empty() {
            write!(f, "; {} half-made files removed", self.leftovers.len())?;
        }
        Ok(())
    }
}

/// A log read back from its directory.
pub struct OpenedLog {
    pub lock: Guard,
    pub meta: Meta,
    pub table: Table,
    pub views: Vec<Arc<SegmentView>>,
    pub start: WriterStart,
    /// Segments that are ready to be written, in order.
    pub prepared: Vec<Prepared>,
    pub recovery: Recovery,
    pub corrupt_entries: Unrepaired,
}

/// Takes the lock of a log's directory.
pub fn lock(disk: &dyn Disk, directory: &Path) -> Result<Guard, LogError> {
    let path = directory.join(LOCK_NAME);
    match disk.lock(&path) {
        Ok(Some(guard)) => Ok(guard),
        Ok(None) => Err(LogError::InUse { directory: directory.to_path_buf(), holder: holder(disk, &path) }),
        Err(source) => Err(LogError::io("lock", &path, None, source)),
    }
}

/// Process id that a lock's holder wrote into it.
fn holder(disk: &dyn Disk, path: &Path) -> Option<u32> {
    let file = disk.open(path, Mode::Read).ok()?;
    let mut text = vec![0; file.length().ok()?.min(16) as usize];
    file.read_at(&mut text, 0).ok()?;
    std::str::from_utf8(&text).ok()?.trim().parse().ok()
}

/// Makes a new log in `directory`. META is written last: a directory without it holds no log, whatever else a
/// crash left there.
pub fn create(disk: &dyn Disk, directory: &Path, meta: &Meta, segment_bytes: u64) -> Result<(), LogError> {
    let path = directory.join(META_NAME);
    disk.create_directory(directory).map_err(|source| LogError::io("create", directory, None, source))?;
    let parent = parent_of(directory);
    disk.sync_directory(parent).map_err(|source| LogError::io("fsync", parent, None, source))?;
    let _lock = lock(disk, directory)?;
    if disk.exists(&path) {
        return Err(LogError::AlreadyExists { directory: directory.to_path_buf() });
    }
    let list = || disk.list(directory).map_err(|source| LogError::io("list", directory, None, source));
    let mut names = list()?;
    if finish_moving_out(disk, directory, &names)? {
        names = list()?;
    }
    let mut leftovers = Vec::new();
    for name in names {
        let file = directory.join(&name);
        match parse_file_name(&name) {
            FileName::Segment(_) => {
                if open_window(disk, &file)?.has_data(0..u64::MAX)? {
                    return Err(LogError::MetaMissing { file });
                }
                leftovers.push(file);
            }
            FileName::Index(_) | FileName::Free(_) | FileName::Temporary => leftovers.push(file),
            FileName::Other => {}
        }
    }
    remove_all(disk, &leftovers)?;
    let maker = Maker { disk, directory, mode: Mode::Write };
    maker.make_first(meta.first_sequence, planned_bytes(meta.first_sequence, segment_bytes))?;
    let temporary = temporary_path(&path);
    let file = disk
        .open(&temporary, Mode::CreateNew)
        .map_err(|source| LogError::io("create", &temporary, None, source))?;
    meta::write_new(&file, &temporary, meta)?;
    file.sync_all().map_err(|source| LogError::io("fsync", &temporary, None, source))?;
    disk.rename(&temporary, &path).map_err(|source| LogError::io("rename", &temporary, None, source))?;
    disk.sync_directory(directory).map_err(|source| LogError::io("fsync", directory, None, source))
}

fn open_window(disk: &dyn Disk, path: &Path) -> Result<Window, LogError> {
    let file = disk.open(path, Mode::Read).map_err(|source| LogError::io("open", path, None, source))?;
    Window::of(file, path)
}

fn remove_all(disk: &dyn Disk, files: &[PathBuf]) -> Result<(), LogError> {
    files
        .iter()
        .try_for_each(|file| disk.remove(file).map_err(|source| LogError::io("remove", file, None, source)))
}

/// Opens the log in `directory`. Nothing is changed on the disk unless all of it was found good.
/// `mode`: how segments are opened for writing. `cache_bytes`: see [`super::Options`]. `exact_entries`: see
/// [`super::Log::set_exact_entries`].
pub fn open(
    disk: &Arc<dyn Disk>,
    directory: &Path,
    segment_bytes: u64,
    (cache_bytes, exact_entries): (u64, usize),
    mode: Mode,
) -> Result<OpenedLog, LogError> {
    let started = Instant::now();
    if !disk.exists(&directory.join(META_NAME)) {
        return Err(LogError::NotALog { directory: directory.to_path_buf() });
    }
    let lock = lock(disk.as_ref(), directory)?;
    sync_on_open(disk.as_ref(), directory)?;
    let reader = Reader::open_on(disk.clone(), directory)?.of_a_locked_log();
    let mut meta = reader.meta().clone();
    let mut table = Table::new(meta.base_index, meta.base_term, cache_bytes);
    table.set_exact_entries(exact_entries);
    let mut end = reader.scan_past_damage(&mut |read| {
        load(&mut table, read);
        ControlFlow::Continue(())
    })?;
    assert!(table.last_index() == end.sequence.last_index(), "the table follows the records");
    let repair = Repair { disk: disk.as_ref(), directory };
    let rebuilt_indexes = repair.apply(&mut end)?;
    let damaged_meta_copies = reader.damaged_meta_copies();
    // META is rewritten even if all copies are intact, because the node is about to act on it. A crash between two
    // writes or a failed sync may have left the newest generation in one copy only, or only in the page cache.
    repair.rewrite_meta(&mut meta)?;
    let (used, unused) =
        end.segments.split_at(end.segments.iter().take_while(|s| s.header.is_some()).count());
    let next_sequence = used.last().map_or(meta.first_sequence, |last| last.sequence + 1);
    let maker = Maker { disk: disk.as_ref(), directory, mode };
    let prepared = repair.prepared(&maker, unused, next_sequence, segment_bytes)?;
    let used_bytes: Vec<u64> = used.iter().map(|segment| segment.offset).collect();
    let views: Vec<_> = used.iter().map(view).collect();
    let mut active = None;
    if let Some((last, view)) = used.last().zip(views.last()) {
        (meta.floor_sequence, meta.floor_offset) = (last.sequence, last.offset);
        if !last.sealed {
            repair.give_up_unreadable_end(last, &end.lost)?;
            let index = index_path(directory, last.sequence);
            let index = (index, last.index_bytes);
            let written = (last.offset, last.meta_generation);
            active = Some(Active::resume(disk.as_ref(), mode, view.clone(), written, index)?);
        }
    }
    let recovery = Recovery {
        holes: end.holes().cloned().collect(),
        rewritten: end.rewrites.iter().map(Rewrite::to_string).collect(),
        torn: end.torn,
        entries: table.last_index() + 1 - table.first_index(),
        segments: used.len() as u64,
        bytes: used_bytes.iter().sum(),
        rebuilt_indexes,
        damaged_meta_copies,
        leftovers: end.leftovers,
        duration: started.elapsed(),
    };
    let durable_place = used.last().map_or((meta.first_sequence, 0), |last| (last.sequence, last.offset));
    let start = WriterStart {
        meta: meta.clone(),
        active,
        next_sequence,
        prev_crc: used.last().map_or(0, |last| last.prev_crc),
        last: (end.sequence.last_index(), end.sequence.last_term()),
        used_bytes,
    };
    let corrupt_entries = Unrepaired::new(end.lost, durable_place, disk.now());
    Ok(OpenedLog { lock, meta, table, views, start, prepared, recovery, corrupt_entries })
}

fn load(table: &mut Table, read: ReadRecord) {
    let header = read.record.header;
    if let Some(kind) = read.record.record_type.entry_kind() {
        if header.index < table.first_index() {
            return;
        }
        table.push_recovered(Location {
            term: header.term,
            offset: read.record.offset as u32,
            length: header.length,
            segment: read.segment_sequence,
            kind,
        });
    } else if read.record.record_type == RecordType::Truncate {
        table.truncate(header.index.max(table.first_index()));
    }
}

fn view(segment: &SegmentEnd) -> Arc<SegmentView> {
    let header = segment.header.as_ref().expect("segments in use have a header");
    Arc::new(SegmentView::new(header, segment.path.clone()))
}

/// Repairs what a crash left. Every step may be interrupted, and the next start then repeats it.
struct Repair<'d> {
    disk: &'d dyn Disk,
    directory: &'d Path,
}

impl Repair<'_> {
    fn apply(&self, end: &mut ScanEnd) -> Result<Vec<PathBuf>, LogError> {
        if let Some(torn) = &end.torn {
            self.zero(torn)?;
        }
        self.rewrite(&end.rewrites)?;
        // Leftovers go first: a start that was interrupted here left files with the names that are about to be used.
        remove_all(self.disk, &end.leftovers)?;
        let mut rebuilt = Vec::new();
        let used = end.segments.iter_mut().filter(|segment| segment.header.is_some());
        for segment in used.filter(|segment| !segment.index_intact) {
            let path = index_path(self.directory, segment.sequence);
            let index = self.rebuild_index(segment, &end.lost)?;
            index_file::replace(self.disk, &path, &index)?;
            segment.index_bytes = index.len() as u64;
            rebuilt.push(path);
        }
        if !rebuilt.is_empty() || !end.leftovers.is_empty() {
            let directory = self.directory;
            self.disk
                .sync_directory(directory)
                .map_err(|source| LogError::io("fsync", directory, None, source))?;
        }
        Ok(rebuilt)
    }

    fn open(&self, path: &Path) -> Result<FileHandle, LogError> {
        self.disk.open(path, Mode::Write).map_err(|source| LogError::io("open", path, None, source))
    }

    /// A torn tail becomes zeros before anything is written behind it: else its remains could pass for records
    /// of a later batch.
    fn zero(&self, torn: &Torn) -> Result<(), LogError> {
        let file = self.open(&torn.file)?;
        let zeros = vec![0; (1 << 20).min(torn.bytes as usize)];
        let end = torn.offset + torn.bytes;
        let mut offset = torn.offset;
        while offset < end {
            let length = (zeros.len() as u64).min(end - offset);
            bad_blocks::write_past(file.as_ref(), &zeros[..length as usize], offset)
                .map_err(|source| LogError::io("write zeros to", &torn.file, offset, source))?;
            offset += length;
        }
        file.sync_data().map_err(|source| LogError::io("fdatasync", &torn.file, offset, source))
    }

    /// Rewrites damaged records that were reconstructed locally. A crash meanwhile leaves old or new sectors, so each
    /// record is either still damaged or intact.
    fn rewrite(&self, rewrites: &[Rewrite]) -> Result<(), LogError> {
        for Rewrite { file: path, offset, bytes, .. } in rewrites {
            let file = self.open(path)?;
            bad_blocks::write_past(file.as_ref(), bytes, *offset)
                .map_err(|source| LogError::io("write", path, *offset, source))?;
            file.sync_data().map_err(|source| LogError::io("fdatasync", path, *offset, source))?;
        }
        Ok(())
    }

    /// Rewrites the block in which the log ends if it is unreadable, with zeros in place of its lost entries. From then
    /// on only the index file proves that they existed.
    fn give_up_unreadable_end(&self, last: &SegmentEnd, lost: &[Lost]) -> Result<(), LogError> {
        let block = last.offset - last.offset % BLOCK_BYTES as u64;
        if !lost.iter().any(|lost| lost.sequence == last.sequence && lost.end() > block) {
            return Ok(());
        }
        let index = index_path(self.directory, last.sequence);
        let sync = self.open(&index)?.sync_data();
        sync.map_err(|source| LogError::io("fdatasync", &index, None, source))?;
        let file = self.open(&last.path)?;
        let mut bytes = [0; BLOCK_BYTES];
        let mut is_read = true;
        let read = bad_blocks::read_past(file.as_ref(), &mut bytes, block, |_, read| is_read = read);
        read.map_err(|source| LogError::io("read", &last.path, block, source))?;
        if !is_read {
            let written = file.write_at(&bytes, block).and_then(|()| file.sync_data());
            written.map_err(|source| LogError::io("write", &last.path, block, source))?;
        }
        Ok(())
    }

    /// Writes two new generations, and thus all four copies.
    fn rewrite_meta(&self, meta: &mut Meta) -> Result<(), LogError> {
        let path = self.directory.join(META_NAME);
        let file = self.open(&path)?;
        for _ in 0..2 {
            meta.generation += 1;
            meta::write(file.as_ref(), &path, meta)?;
        }
        Ok(())
    }

    /// Takes over the segments that were prepared to be the next ones. There is always one before the first entry.
    fn prepared(
        &self,
        maker: &Maker,
        unused: &[SegmentEnd],
        next_sequence: u32,
        segment_bytes: u64,
    ) -> Result<Vec<Prepared>, LogError> {
        let (next, surplus) = unused.split_at(unused.len().min(LOG_SEGMENTS_AHEAD as usize));
        let surplus: Vec<PathBuf> = surplus
            .iter()
            .flat_map(|segment| [segment.path.clone(), index_path(self.directory, segment.sequence)])
            .filter(|path| self.disk.exists(path))
            .collect();
        remove_all(self.disk, &surplus)?;
        let mut prepared = Vec::new();
        for (segment, sequence) in next.iter().zip(next_sequence..) {
            assert!(segment.sequence == sequence, "segments are numbered without gaps");
            let capacity = segment.capacity;
            let usable = capacity >= LOG_SEGMENT_MIN_BYTES && capacity % BLOCK_BYTES as u64 == 0;
            let mut window = open_window(self.disk, &segment.path)?;
            let header = window.get_array::<SEGMENT_HEADER_BYTES>(0)?;
            prepared.push(if usable && header == Some(&[0; SEGMENT_HEADER_BYTES]) {
                // A batch may have been begun in the first segment. In the others the first record is enough: it is
                // either zeros or left from before recycling.
                let body = SEGMENT_HEADER_BYTES as u64;
                let looked_at = if sequence == next_sequence { capacity } else { body + BLOCK_BYTES as u64 };
                let recycled = window.has_data(body..looked_at)?;
                maker.adopt(sequence, recycled)?
            } else {
                // The file was cut short, or a crash interrupted its growth: a new file replaces it.
                let capacity = planned_bytes(sequence, segment_bytes);
                maker.make(sequence, capacity, &AtomicBool::new(false))?
            });
        }
        Ok(prepared)
    }

    /// The index file of a segment, from its records and what is known of lost ones.
    fn rebuild_index(&self, segment: &SegmentEnd, lost: &[Lost]) -> Result<Vec<u8>, LogError> {
        let header = segment.header.as_ref().expect("segments in use have a header");
        let salt = header.salt;
        let mut index = index_file::encode_header(salt, segment.sequence).to_vec();
        let mut frames = FrameBuilder::new(salt);
        let mut scanner = Scanner::new(salt, SEGMENT_HEADER_BYTES as u64, header.prev_crc);
        let mut window = open_window(self.disk, &segment.path)?;
        let mut lost = lost.iter().filter(|lost| lost.sequence == segment.sequence).peekable();
        while scanner.offset() < segment.offset {
            let offset = scanner.offset();
            let entry = if let Some(lost) = lost.next_if(|lost| lost.hole.offset == offset) {
                scanner = Scanner::new(salt, lost.end(), lost.crc());
                lost.index_entry()
            } else {
                let Step::Record(record) = scanner.next(&mut window)? else { break };
                let entry = IndexEntry::of(&record.header, record.record_type, offset as u32);
                record.record_type.is_indexed().then_some(entry)
            };
            if let Some(entry) = entry {
                frames.push(entry);
            }
        }
        index.extend_from_slice(frames.bytes());
        Ok(index)
    }
}
