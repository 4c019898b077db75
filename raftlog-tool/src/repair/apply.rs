//! Carries out a plan.
//!
//! A cut takes these steps. A crash between any two leaves a log that is either refused or correct, never one that
//! hides its loss.
//!
//! 1. META, the segment and its index file are copied aside.
//! 2. META is written: the durable data ends at the cut, and the node is marked as recovering, so it no longer votes.
//! 3. The files of later segments are moved aside, the latest first, so that there is never a gap.
//! 4. The index file is replaced by one that ends at the cut.
//! 5. The segment is zeroed from the cut on.

use std::path::{Path, PathBuf};

use redisraft_storage::log::disk::{Disk, Mode, SystemDisk};
use redisraft_storage::log::meta::{self, META_NAME, Meta};
use redisraft_storage::log::segment::index_path;
use redisraft_storage::log::{LogError, Reader};

use super::files;
use super::plan::{Action, Cut, index_of};
use crate::failure::Failure;

/// Carries out the planned actions. Returns the directory with the original files.
pub fn carry_out(
    directory: &Path,
    reader: &Reader,
    actions: &[Action],
    backup: Option<&Path>,
) -> Result<PathBuf, Failure> {
    let aside = files::cut_directory(backup.unwrap_or(directory))?;
    for action in actions {
        match action {
            Action::Rewrite { file, offset, bytes, .. } => {
                files::copy_into(file, &aside)?;
                files::write_at(file, bytes, *offset)?;
            }
            Action::ZeroTorn { file, offset, bytes, .. } => {
                files::copy_into(file, &aside)?;
                files::zero(file, *offset, offset + bytes)?;
            }
            Action::Lengthen { file, to, distrusted, .. } => {
                if *distrusted {
                    files::copy_into(&directory.join(META_NAME), &aside)?;
                    write_meta(directory, Meta { distrusted: true, ..reader.meta().clone() })?;
                }
                files::copy_into(file, &aside)?;
                files::lengthen(file, *to)?;
            }
            Action::RebuildIndex { file, segment } => {
                if file.exists() {
                    files::copy_into(file, &aside)?;
                }
                let records = redisraft_storage::log::segment::segment_path(directory, *segment);
                if let Some(index) = index_of(reader, &records, *segment, u64::MAX)? {
                    files::replace(file, &index)?;
                }
            }
            Action::Truncate(cut) => truncate(directory, reader, cut, &aside)?,
        }
    }
    Ok(aside)
}

fn truncate(directory: &Path, reader: &Reader, cut: &Cut, aside: &Path) -> Result<(), Failure> {
    let index_file = index_path(directory, cut.segment);
    let whole = cut.offset == 0;
    let index = if whole { None } else { index_of(reader, &cut.file, cut.segment, cut.offset)? };
    files::copy_into(&directory.join(META_NAME), aside)?;
    let stays = !cut.moved.contains(&cut.file);
    if stays {
        files::copy_into(&cut.file, aside)?;
        if index_file.exists() {
            files::copy_into(&index_file, aside)?;
        }
    }
    lower_floor(directory, reader, cut)?;
    for file in &cut.moved {
        files::move_into(file, aside)?;
    }
    if !stays {
        return Ok(());
    }
    match index {
        Some(index) => files::replace(&index_file, &index)?,
        None if index_file.exists() => files::move_into(&index_file, aside)?,
        None => {}
    }
    files::zero(&cut.file, cut.offset, files::length(&cut.file)?)
}

fn lower_floor(directory: &Path, reader: &Reader, cut: &Cut) -> Result<(), Failure> {
    let mut meta = reader.meta().clone();
    meta.distrusted = cut.distrusted;
    // A segment that goes whole leaves the one before it, if there is one, as the last.
    let whole = cut.offset == 0 && cut.segment > meta.first_sequence;
    (meta.floor_sequence, meta.floor_offset) = (cut.segment - u32::from(whole), cut.offset);
    write_meta(directory, meta)
}

/// Two generations, so that all four copies say it.
fn write_meta(directory: &Path, mut meta: Meta) -> Result<(), Failure> {
    let path = directory.join(META_NAME);
    let open = SystemDisk.open(&path, Mode::Write);
    let file = open.map_err(|source| Failure::File { verb: "open", path: path.clone(), source })?;
    for _ in 0..2 {
        meta.generation += 1;
        meta::write(file.as_ref(), &path, &meta)?;
    }
    Ok(())
}

/// Marks a node as trusted that has always been the only member. No other node has its lost entries, so it may continue
/// alone.
pub fn trust(directory: &Path, reader: &Reader) -> Result<(), Failure> {
    write_meta(directory, Meta { distrusted: false, ..reader.meta().clone() })
}

/// Reads the repaired log again as a check, and returns its last index.
pub fn check(directory: &Path) -> Result<u64, LogError> {
    let reader = Reader::open(directory)?;
    let end = reader.scan_past_damage(&mut |_| std::ops::ControlFlow::Continue(()))?;
    Ok(end.sequence.last_index())
}
