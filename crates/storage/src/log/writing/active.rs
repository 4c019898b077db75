//! The segment that is being written: records are encoded into a buffer of whole blocks, and go to the disk from it.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::buffer::Buffer;
use super::full_disk::FullDisk;
use super::helper::Helper;
use super::prepare::Prepared;
use crate::log::disk::{Disk, FileHandle, Mode};
use crate::log::error::LogError;
use crate::log::format::index_file::{FrameBuilder, INDEX_HEADER_BYTES, IndexEntry};
use crate::log::format::record::*;
use crate::log::format::segment::*;

/// A long record is synced in pieces of this many bytes: the last sync of a gigabyte would look like a disk that hangs.
const SYNCED_BYTES: usize = 8 << 20;

/// How a batch is written.
pub struct Pace<'a> {
    /// The batch will be synced.
    pub fsync: bool,
    /// Waits for space, and counts each piece that the disk has taken.
    pub full_disk: &'a mut FullDisk,
    pub helper: &'a mut Helper,
}

impl Pace<'_> {
    /// Calls `write` for this place of a segment until the disk has room for it.
    fn write(
        &mut self,
        operation: &'static str,
        (path, offset): (&Path, u64),
        write: impl Fn() -> std::io::Result<()>,
    ) -> Result<(), LogError> {
        let failed = |source| LogError::io(operation, path, offset, source);
        self.full_disk.overwrite(self.helper, || write().map_err(failed))
    }
}

/// A segment, for reading.
pub struct SegmentView {
    pub sequence: u32,
    pub salt: u32,
    /// Index of the next entry and term of the last one when the segment was begun.
    pub next_index: u64,
    pub prev_term: u64,
    pub path: PathBuf,
}

impl SegmentView {
    pub fn new(header: &SegmentHeader, path: PathBuf) -> SegmentView {
        let SegmentHeader { sequence, salt, next_index, prev_term, .. } = *header;
        SegmentView { sequence, salt, next_index, prev_term, path }
    }
}

/// The segment being written.
///
/// Invariants: `block_offset` is a multiple of the block size; `durable_offset <= cursor() <= capacity`.
pub struct Active {
    pub view: Arc<SegmentView>,
    pub capacity: u64,
    file: FileHandle,
    pub index_path: PathBuf,
    pub index_file: FileHandle,
    index_offset: u64,
    /// Records that are written but not known to be durable.
    frames: FrameBuilder,
    /// Generation of META in the last mark; 0 if there is none.
    pub marked_generation: u64,
    /// The file offset of `buffer`.
    block_offset: u64,
    /// The bytes from `block_offset` on: a block that is partly written already, then what is to be written.
    buffer: Buffer,
    /// Everything before this offset is durable. It is 0 until the header is.
    pub durable_offset: u64,
    /// Whether written data still waits for a sync.
    unsynced: bool,
    /// Bytes written in the middle of a batch since the last sync.
    unsynced_bytes: usize,
    /// Bytes given to the disk, of the segment and of its index file.
    pub written_bytes: u64,
}

impl Active {
    /// Where the next record goes.
    pub fn cursor(&self) -> u64 {
        self.block_offset + self.buffer.len() as u64
    }

    /// A prepared segment, its header to be written with the first batch.
    pub fn begin(prepared: Prepared, header: &SegmentHeader, mut buffer: Buffer) -> Active {
        buffer.clear();
        buffer.append(SEGMENT_HEADER_BYTES).copy_from_slice(&header.encode());
        let Prepared { capacity, salt, path, file, index_path, index_file, .. } = prepared;
        Active {
            view: Arc::new(SegmentView::new(header, path)),
            capacity,
            file,
            index_path,
            index_file,
            index_offset: INDEX_HEADER_BYTES as u64,
            frames: FrameBuilder::new(salt),
            marked_generation: 0,
            block_offset: 0,
            buffer,
            durable_offset: 0,
            unsynced: false,
            unsynced_bytes: 0,
            written_bytes: 0,
        }
    }

    /// Continues the segment that recovery found open, and writes it in `mode`. Everything before `offset` must be
    /// durable, with a mark of `marked_generation`, and the index file must be complete.
    pub fn resume(
        disk: &dyn Disk,
        mode: Mode,
        view: Arc<SegmentView>,
        (offset, marked_generation): (u64, u64),
        (index_path, index_offset): (PathBuf, u64),
    ) -> Result<Active, LogError> {
        let open = |path: &Path, mode| {
            disk.open(path, mode).map_err(|source| LogError::io("open", path, None, source))
        };
        let (file, index_file) = (open(&view.path, mode)?, open(&index_path, Mode::Write)?);
        let block_offset = offset - offset % BLOCK_BYTES as u64;
        let mut buffer = Buffer::new();
        file.read_at(buffer.append((offset - block_offset) as usize), block_offset)
            .map_err(|source| LogError::io("read", &view.path, block_offset, source))?;
        let capacity =
            file.length().map_err(|source| LogError::io("find the length of", &view.path, None, source))?;
        Ok(Active {
            frames: FrameBuilder::new(view.salt),
            marked_generation,
            view,
            capacity,
            file,
            index_path,
            index_file,
            index_offset,
            block_offset,
            buffer,
            durable_offset: offset,
            unsynced: false,
            unsynced_bytes: 0,
            written_bytes: 0,
        })
    }

    /// Applies a repair to the buffer too, so that the next write of its partial block does not restore the damage.
    pub fn patch(&mut self, offset: u64, bytes: &[u8]) {
        let skipped = self.block_offset.saturating_sub(offset).min(bytes.len() as u64);
        let at = (offset + skipped).saturating_sub(self.block_offset);
        self.buffer.patch(at as usize, &bytes[skipped as usize..]);
    }

    /// Adds a record behind the one with `prev_crc`. Returns its offset and crc.
    pub fn put(
        &mut self,
        record_type: RecordType,
        position: (u64, u64),
        (payload, payload_crc): (&[u8], u32),
        prev_crc: u32,
        pace: &mut Pace,
    ) -> Result<(u32, u32), LogError> {
        let offset = self.cursor();
        let place = Place { salt: self.view.salt, offset };
        let flags = if self.durable_offset == offset { BATCH_START } else { 0 };
        let length = payload.len() as u32;
        let header =
            RecordHeader::sealed(place, (record_type, flags), position, (length, payload_crc), prev_crc);
        let bytes = record_bytes(length) as usize;
        if bytes <= self.buffer.room() {
            let record = self.buffer.append(bytes);
            record[..HEADER_BYTES].copy_from_slice(&header.encode());
            record[HEADER_BYTES..HEADER_BYTES + payload.len()].copy_from_slice(payload);
            record[HEADER_BYTES + payload.len()..].fill(0);
        } else {
            self.push(&header.encode(), pace)?;
            self.push(payload, pace)?;
            self.push(&[0; 7][..padding_bytes(length)], pace)?;
        }
        let offset = u32::try_from(offset).expect("segments are below 4 GiB");
        if record_type.is_indexed() {
            self.frames.push(IndexEntry::of(&header, record_type, offset));
        }
        Ok((offset, header.crc))
    }

    /// Adds bytes, and flushes the buffer whenever it is full.
    fn push(&mut self, mut bytes: &[u8], pace: &mut Pace) -> Result<(), LogError> {
        while !bytes.is_empty() {
            if self.buffer.room() == 0 {
                self.flush(pace)?;
            }
            let (piece, rest) = bytes.split_at(bytes.len().min(self.buffer.room()));
            self.buffer.append(piece.len()).copy_from_slice(piece);
            bytes = rest;
        }
        Ok(())
    }

    /// Writes the full blocks of the buffer, in the middle of a batch.
    fn flush(&mut self, pace: &mut Pace) -> Result<(), LogError> {
        self.unsynced = true;
        let (bytes, offset) = (self.buffer.whole_blocks(), self.block_offset);
        assert!(offset + bytes.len() as u64 <= self.capacity, "a write stays inside its segment");
        pace.write("write", (&self.view.path, offset), || self.file.write_at(bytes, offset))?;
        self.written_bytes += bytes.len() as u64;
        self.unsynced_bytes += bytes.len();
        self.block_offset += self.buffer.keep_partial_block() as u64;
        if pace.fsync && self.unsynced_bytes >= SYNCED_BYTES {
            let sync = self.file.sync_data();
            sync.map_err(|source| LogError::io("fdatasync", &self.view.path, self.durable_offset, source))?;
            self.unsynced_bytes = 0;
        }
        pace.full_disk.progress().fetch_add(1, Ordering::Relaxed);
        Ok(())
    }

    /// Ends a batch: writes what is buffered, padded with zeros to a whole block, and makes it durable if `pace.fsync`.
    pub fn write(&mut self, pace: &mut Pace) -> Result<(), LogError> {
        let offset = self.block_offset;
        let bytes = self.buffer.padded();
        assert!(offset + bytes.len() as u64 <= self.capacity, "a write stays inside its segment");
        let place = (self.view.path.as_path(), offset);
        if pace.fsync && !self.unsynced {
            pace.write("write and sync", place, || self.file.write_durable_at(bytes, offset))?;
        } else {
            self.unsynced = true;
            pace.write("write", place, || self.file.write_at(bytes, offset))?;
        }
        self.written_bytes += bytes.len() as u64;
        self.block_offset += self.buffer.keep_partial_block() as u64;
        if !pace.fsync {
            return Ok(());
        }
        self.sync()
    }

    /// Makes all written records durable. They may be acknowledged once the index file lists them.
    pub fn sync(&mut self) -> Result<(), LogError> {
        if std::mem::take(&mut self.unsynced) {
            let path = &self.view.path;
            let sync = self.file.sync_data();
            sync.map_err(|source| LogError::io("fdatasync", path, self.durable_offset, source))?;
        }
        self.unsynced_bytes = 0;
        self.durable_offset = self.cursor();
        Ok(())
    }

    /// Lists the durable records in the index file. May be retried after a failure.
    pub fn write_index(&mut self) -> Result<(), LogError> {
        assert!(!self.unsynced, "only what is durable is named");
        let frames = self.frames.bytes();
        let written = self.index_file.write_at(frames, self.index_offset);
        written.map_err(|source| LogError::io("write", &self.index_path, self.index_offset, source))?;
        self.index_offset += frames.len() as u64;
        self.written_bytes += frames.len() as u64;
        self.frames.clear();
        Ok(())
    }

    /// The buffer, for the next segment. Panics if something in it is not written.
    pub fn into_buffer(self) -> Buffer {
        assert!(self.durable_offset == self.cursor(), "a segment is left when all of it is durable");
        self.buffer
    }
}
