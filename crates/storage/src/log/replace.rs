//! Replaces a log with an empty one that starts after a snapshot's entry, which the old log does not hold.

use std::path::Path;
use std::sync::atomic::AtomicBool;

use super::HardState;
use super::disk::bad_blocks;
use super::disk::{Disk, Mode};
use super::error::LogError;
use super::format::meta::{self, META_NAME};
use super::format::segment::*;
use super::limits::LOG_SEGMENT_MIN_BYTES;
use super::recovery::lock;
use super::writing::prepare::{Maker, planned_bytes};

/// Replaces the log in `directory` with an empty one that starts after the entry `base` (index, term). The log must not
/// be open.
///
/// The identity is kept. Term and vote are kept too, unless `base` has a later term. The log then takes that term, as
/// its last entry must not be ahead of its term. It takes no vote: had the node voted in that term, META would hold it.
///
/// Writing META is the commit point. The old segments are removed when the log is next opened.
///
/// Fails if the log is in use or missing, if META is damaged, or on an I/O error.
pub fn replace(
    disk: &dyn Disk,
    directory: &Path,
    base: (u64, u64),
    segment_bytes: u64,
) -> Result<(), LogError> {
    let _lock = lock(disk, directory)?;
    let path = directory.join(META_NAME);
    let mut meta = meta::read(disk, directory)?.meta;
    let sequence = first_unused(disk, directory)?.max(meta.first_sequence);
    if !disk.exists(&segment_path(directory, sequence)) {
        let maker = Maker { disk, directory, mode: Mode::Write };
        let make = |bytes| maker.make(sequence, bytes, &AtomicBool::new(false));
        match make(planned_bytes(sequence, segment_bytes)) {
            // Only removing the old log makes room, and that happens only once the new log exists.
            Err(error) if error.is_for_want_of_space() => make(LOG_SEGMENT_MIN_BYTES)?,
            made => made?,
        };
    }
    (meta.base_index, meta.base_term) = base;
    if meta.hard_state.term < base.1 {
        meta.hard_state = HardState { term: base.1, vote: None };
    }
    meta.first_sequence = sequence;
    (meta.floor_sequence, meta.floor_offset) = (sequence, 0);
    // The snapshot holds everything committed up to its entry, and the leader sends the rest. The trust flag is kept:
    // the leader still decides when the node may vote again.
    let file = disk.open(&path, Mode::Write).map_err(|source| LogError::io("open", &path, None, source))?;
    meta.generation += 1;
    meta::write(file.as_ref(), &path, &meta)
}

/// The sequence of the first segment behind all that were ever written to.
fn first_unused(disk: &dyn Disk, directory: &Path) -> Result<u32, LogError> {
    let names = disk.list(directory).map_err(|source| LogError::io("list", directory, None, source))?;
    let mut unused = 1;
    for name in names {
        let FileName::Segment(sequence) = parse_file_name(&name) else { continue };
        let path = segment_path(directory, sequence);
        let file =
            disk.open(&path, Mode::Read).map_err(|source| LogError::io("open", &path, None, source))?;
        let length =
            file.length().map_err(|source| LogError::io("find the length of", &path, None, source))?;
        let mut header = [0; SEGMENT_HEADER_BYTES];
        let mut is_read = true;
        if length >= SEGMENT_HEADER_BYTES as u64 {
            bad_blocks::read_past(file.as_ref(), &mut header, 0, |_, read| is_read = read)
                .map_err(|source| LogError::io("read", &path, 0, source))?;
        }
        // An unreadable block may have been a header.
        if !is_read || header.iter().any(|byte| *byte != 0) {
            unused = unused.max(sequence + 1);
        }
    }
    Ok(unused)
}
