//! Syncs a log before it is read at a start. The data counts as durable from then on, so it must not be only in the
//! page cache.

use std::path::Path;

use super::disk::bad_blocks;
use super::disk::{Disk, Mode};
use super::error::LogError;
use super::format::index_file;
use super::format::meta::META_NAME;
use super::format::segment::*;

/// Syncs the segments and META. After a failed sync in an earlier process, the kernel may show pages as written that
/// the disk does not have. Such pages are dropped, so that they are read from the disk.
pub fn sync_on_open(disk: &dyn Disk, directory: &Path) -> Result<(), LogError> {
    let names = disk.list(directory).map_err(|source| LogError::io("list", directory, None, source))?;
    let mut segments = Vec::new();
    for name in names {
        let file_name = parse_file_name(&name);
        if matches!(file_name, FileName::Segment(_)) || name == META_NAME {
            let path = directory.join(name);
            let file =
                disk.open(&path, Mode::Write).map_err(|source| LogError::io("open", &path, None, source))?;
            file.sync_data().map_err(|source| LogError::io("fdatasync", &path, None, source))?;
            if let FileName::Segment(sequence) = file_name {
                segments.push(sequence);
            }
        }
    }
    segments.sort_unstable();
    // The files are opened again, because a log may have more files than a process may hold open.
    for sequence in segments.into_iter().rev() {
        if forget_unproven(disk, directory, sequence)? {
            break; // earlier segments were durable when this one was begun
        }
    }
    Ok(())
}

/// Drops from the page cache everything after the last record that the index file proves durable. Returns `false` if
/// the segment was never begun.
fn forget_unproven(disk: &dyn Disk, directory: &Path, sequence: u32) -> Result<bool, LogError> {
    let path = segment_path(directory, sequence);
    let file = disk.open(&path, Mode::Write).map_err(|source| LogError::io("open", &path, None, source))?;
    let length = file.length().map_err(|source| LogError::io("find the length of", &path, None, source))?;
    let mut header = [0; SEGMENT_HEADER_BYTES];
    if length >= header.len() as u64 {
        let read = bad_blocks::read_past(file.as_ref(), &mut header, 0, |_, _| ());
        read.map_err(|source| LogError::io("read", &path, 0, source))?;
    }
    if header == [0; SEGMENT_HEADER_BYTES] {
        return Ok(false);
    }
    let proven = match SegmentHeader::decode(&header) {
        HeaderState::Valid(header) => {
            let index = index_file::read(disk, &index_path(directory, sequence))?;
            index_file::entries(&index, header.salt).last().map_or(0, |named| named.end())
        }
        _ => 0,
    };
    let forgotten = file.forget_cached(proven - proven % BLOCK_BYTES as u64);
    forgotten.map_err(|source| LogError::io("read anew", &path, proven, source))?;
    Ok(true)
}
