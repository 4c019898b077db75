//! Makes room on a disk that is short of it: for the log, if that is on the same one, for entries, and for a dump.
//!
//! Files go in this order, until there is enough: duplicates, dumps that were found damaged, and the oldest backups
//! with their entries. The entries after the last backup go only for the log, or for a dump that then fits.
//!
//! * K10 No lack of room removes the last backup, and a backup goes only after a later one was verified.
//! * K11 Apart from duplicates, files are removed for lack of space only if their removal can free all the missing
//!   bytes.

use crate::error::BackupError;
use crate::folder::Folder;
use crate::names::Name;
use crate::writer::{Between, Writer};
use crate::{merge, retention};
use std::path::PathBuf;
use std::time::Duration;

const BLOCK_BYTES: u64 = 4096;
/// For headers, labels and the file system's own records.
const SLACK_BYTES: u64 = 64 << 10;
/// Some file systems show freed space only after their next commit. Removals wait for that.
const SETTLING: Duration = Duration::from_secs(5);
/// A disk that has refused writes for this long is full, whatever free space it shows. A quota looks like that.
const REFUSING: Duration = Duration::from_secs(30);

/// The space that a file of this length takes.
pub(super) fn on_disk(bytes: u64) -> u64 {
    bytes.next_multiple_of(BLOCK_BYTES)
}

/// The disk of the backups.
#[derive(Clone, Copy)]
pub(super) struct Space {
    /// `u64::MAX` if the file system does not say.
    pub free: u64,
    /// The free bytes that belong to the log; 0 if that is elsewhere.
    pub reserve: u64,
    /// The part of `reserve` without which the log cannot append. The rest is for its next snapshot.
    pub append_reserve: u64,
}

impl Space {
    /// How many bytes are missing to write so many.
    pub fn lack(self, bytes: u64) -> u64 {
        let slack = if bytes > 0 { SLACK_BYTES } else { 0 };
        (self.reserve + bytes + slack).saturating_sub(self.free)
    }
}

/// What needs room.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Need {
    Log,
    Entries,
    Dump,
}

#[derive(Default)]
pub(super) struct Room {
    settles_until: Duration,
    /// Since when the disk has refused each kind of write as full.
    refused_since: [Option<Duration>; 3],
    /// It has done so for [`REFUSING`], and just now again.
    is_refused: [bool; 3],
    /// The room of the dump that is being copied does not show as free space, so entries must not take any.
    is_dump_tight: bool,
    /// Removing older backups would not make room for the latest entries. Only a new dump can replace the saved
    /// entries.
    pub needs_new_dump: bool,
}

impl Room {
    /// Notes how a write has ended. Returns `true` if the next one will be given room that seems to be there already.
    /// It should come at once, as the disk may recover by itself.
    pub fn note<T>(&mut self, need: Need, result: &Result<T, BackupError>, now: Duration) -> bool {
        let since = &mut self.refused_since[need as usize];
        *since = result.as_ref().is_err_and(BackupError::is_full).then(|| since.unwrap_or(now));
        self.is_refused[need as usize] = since.take_if(|since| now - *since >= REFUSING).is_some();
        self.is_refused[need as usize]
    }

    /// Removes files until `bytes` can be written, or fails. `between` must not write to the folder.
    pub fn make(
        &mut self,
        writer: &mut Writer,
        (need, bytes): (Need, u64),
        (space, now): (&dyn Fn() -> Space, Duration),
        between: Between,
    ) -> Result<(), BackupError> {
        let is_refused = std::mem::take(&mut self.is_refused[need as usize]);
        let bytes = match need {
            Need::Entries if self.is_dump_tight && writer.unwritten > 0 => {
                return Err(no_room(&writer.folder, space()));
            }
            Need::Entries => bytes + writer.unwritten,
            Need::Dump => {
                self.is_dump_tight = is_refused;
                bytes
            }
            Need::Log => bytes,
        };
        let mut hidden_lack = if is_refused { bytes + SLACK_BYTES } else { 0 };
        loop {
            let before = space();
            let lack = before.lack(bytes).max(std::mem::take(&mut hidden_lack));
            let wanted = useful_bytes(&writer.folder, need, lack, before, bytes);
            if need == Need::Entries {
                self.needs_new_dump = wanted < lack;
            }
            if lack == 0 {
                return Ok(());
            }
            let freed = match is_refused || now >= self.settles_until {
                true => free(writer, wanted, need, between)?,
                false => 0,
            };
            match freed {
                0 if before.lack(bytes) == 0 => return Ok(()),
                0 => return Err(no_room(&writer.folder, before)),
                _ if space().free < before.free.saturating_add(freed / 2) => {
                    self.settles_until = now + SETTLING
                }
                _ => {}
            }
        }
    }
}

fn no_room(folder: &Folder, Space { free, reserve, .. }: Space) -> BackupError {
    let reason = match reserve {
        0 => format!("its disk has only {} MiB free", free >> 20),
        _ => format!("the log is on the same file system, and needs its last {} MiB", reserve >> 20),
    };
    let advice = "Give the backups room for two dumps at least, and for the entries between them";
    BackupError::NoRoom { folder: folder.path.clone(), reason: format!("{reason}. {advice}") }
}

/// The dumps with a note of damage, each with the length of the newest intact one.
fn damaged_dumps(folder: &Folder) -> Vec<(PathBuf, u64)> {
    let Some(newest) = folder.backups.last() else { return Vec::new() };
    let is_dump = |path: &&PathBuf| matches!(Name::of(path), Some(Name::Dump { .. }));
    let noted = folder.noted.iter().filter(is_dump).filter(|path| folder.unusable.contains_key(*path));
    noted.map(|path| (path.clone(), newest.bytes)).collect()
}

/// How many of the `lack` missing bytes are worth freeing in order to write `bytes` (K11). Under a quota, `lack` is a
/// guess that exceeds the shortage in `space`.
fn useful_bytes(folder: &Folder, need: Need, lack: u64, space: Space, bytes: u64) -> u64 {
    let can_free = |missing: u64| missing == 0 || missing <= removable(folder, need);
    let lack_to_append = space.append_reserve.saturating_sub(space.free);
    match need {
        Need::Entries if can_free(space.lack(bytes)) => lack,
        Need::Log | Need::Dump if can_free(lack) => lack,
        Need::Log if can_free(lack_to_append) => lack_to_append,
        _ => 0,
    }
}

/// The bytes that [`free`] can remove: everything but the last backup. The entries after that backup are not removed to
/// make room for newer entries.
fn removable(folder: &Folder, need: Need) -> u64 {
    let dumps = folder.backups.iter().rev().skip(1).map(|backup| backup.bytes);
    let damaged = damaged_dumps(folder).into_iter().map(|(_, bytes)| bytes);
    let last_backup = folder.backups.last().map_or(0, |backup| backup.index);
    let logs = folder.logs.iter().filter(|log| need != Need::Entries || log.summary.last < last_backup);
    dumps.chain(damaged).chain(logs.map(|log| log.bytes)).map(on_disk).sum()
}

/// Returns the bytes that were freed, which may be fewer than `wanted`.
fn free(writer: &mut Writer, wanted: u64, need: Need, between: Between) -> Result<u64, BackupError> {
    let reason = match need {
        Need::Log => "the log needs room on the same disk",
        Need::Entries => "the disk has no room for new entries",
        Need::Dump => "the disk has no room for a new backup",
    };
    let mut freed = 0;
    for merged in merge::with_duplicates(&writer.folder) {
        freed += merge::remove_duplicates(writer, &merged, between)?;
    }
    while freed < wanted {
        let (folder, damaged) = (&writer.folder, damaged_dumps(&writer.folder));
        let Some(oldest) = folder.backups.first().cloned() else { break };
        freed += if folder.logs.iter().any(|log| log.summary.last < oldest.index) {
            retention::remove_oldest(writer, 0, oldest.index, reason, between)?
        } else if !damaged.is_empty() {
            let is_intact = writer.verify_survivor(&oldest, between)?;
            writer.remove_all(if is_intact { &damaged } else { &[] }, reason, between)?
        } else if let Some(next) = folder.backups.get(1).map(|backup| backup.index) {
            retention::remove_oldest(writer, 1, next, reason, between)?
        } else {
            break;
        };
    }
    if freed < wanted && need != Need::Entries {
        let newest = newest_entries(&writer.folder, wanted - freed);
        freed += writer.remove_all(&newest, reason, between)?;
    }
    Ok(freed)
}

/// The newest files of entries that take `wanted` bytes, so that the older ones still continue their backup. The very
/// last file stays if the others suffice, because it shows the gap to every reader (K8).
fn newest_entries(folder: &Folder, wanted: u64) -> Vec<(PathBuf, u64)> {
    let files = || folder.logs.iter().rev().map(|log| (log.path.clone(), log.bytes));
    let others_suffice = files().skip(1).map(|(_, bytes)| on_disk(bytes)).sum::<u64>() >= wanted;
    let mut taken = 0;
    let is_needed = |(_, bytes): &(PathBuf, u64)| {
        let before = taken;
        taken += on_disk(*bytes);
        before < wanted
    };
    files().skip(others_suffice.into()).take_while(is_needed).collect()
}
