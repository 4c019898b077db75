//! Moves the new directories into place. Each step leaves either the old state or the new one.
//!
//! | step | a crash after it leaves |
//! |---|---|
//! | all directories are made in `DIR.recovering` | `DIR` unchanged; the next attempt removes the rest |
//! | `DIR.recovering` becomes `DIR.recovered` | the same |
//! | the log moves to `DIR.before-recovery-<time>` | no log: no node starts, and the next attempt finishes the work |
//! | `DIR.recovered/self` moves to `DIR` | the finished recovery |
//!
//! If `DIR` cannot be renamed, these are `DIR/recovering` and so on: see `storage/log/directory.rs`.

use super::build::{Beginning, build};
use super::error::RecoverError;
use super::examine::Found;
use redisraft_consensus::NodeId;
use redisraft_storage::log::Identity;
use redisraft_storage::log::directory::{Directory, OWN, RECOVERED, is_same_mount};
use redisraft_storage::log::disk::{Disk, parent_of};
use redisraft_storage::log::meta::META_NAME;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The beginning of the name under which the old log is kept.
pub const KEPT: &str = "before-recovery";

/// The directories that a recovery leaves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recovered {
    /// Where the old log is kept. `None` if an earlier attempt moved it.
    pub kept: Option<PathBuf>,
    /// The directories made for the other members.
    pub others: Vec<(NodeId, PathBuf)>,
}

/// Whether an earlier attempt was interrupted after it had moved the old log away.
pub fn is_interrupted(directory: &Path) -> bool {
    Directory::in_recovery(directory).is_some()
}

/// Creates the directories of all members of the new cluster, and moves them into place. The caller holds the log's
/// lock. The old log is moved below `backup`, which must be on the same mount, or else aside.
///
/// Fails on an I/O error or on new damage. The log is then unchanged, unless the error says otherwise.
pub fn recover(
    disk: &Arc<dyn Disk>,
    directory: &Path,
    found: &Found,
    beginning: &Beginning,
    backup: Option<&Path>,
) -> Result<Recovered, RecoverError> {
    if directory.file_name().is_none() {
        return Err(RecoverError::NoName { directory: directory.to_path_buf() });
    }
    let place = Directory::at(directory);
    let (half_made, made) = (place.aside("recovering"), place.aside(RECOVERED));
    let own = made.join(OWN);
    if let Some(backup) = backup {
        prepare_backup(directory, backup)?;
    }
    // An interrupted attempt leaves only copies, which are made again.
    remove(&half_made)?;
    if own.join(META_NAME).exists() {
        rename(disk, &made, &half_made)?;
        remove(&half_made)?;
    }
    // One that was interrupted at its very end leaves empty directories. Others are not removed by this.
    let _ = (fs::remove_dir(&own), fs::remove_dir(&made));
    if made.exists() {
        return Err(RecoverError::InTheWay { path: made });
    }
    let built = build_all(disk, directory, found, &half_made, beginning);
    let named = built.and_then(|()| rename(disk, &half_made, &made));
    if named.is_err() {
        // The first error is the one to report. Leftovers only take space.
        let _ = remove(&half_made);
    }
    named?;
    let kept = place.unused_name(KEPT, backup);
    let moved_out = place.move_out(disk.as_ref(), &kept);
    if directory.join(META_NAME).exists() {
        return Err(moved_out.expect_err("a log that was moved is gone").into());
    }
    if let Err(error) = moved_out.and_then(|()| place.move_in(disk.as_ref(), &own)) {
        let (directory, reason) = (directory.to_path_buf(), error.to_string());
        return Err(RecoverError::HalfPlaced { made: own, directory, kept, reason });
    }
    Ok(Recovered { kept: Some(kept), others: others(&made)? })
}

/// Does the last step of an interrupted attempt. Fails on an I/O error, or if no attempt was interrupted.
pub fn finish(disk: &Arc<dyn Disk>, directory: &Path) -> Result<Recovered, RecoverError> {
    let missing =
        || RecoverError::io("find an interrupted recovery of", directory)(io::ErrorKind::NotFound.into());
    let place = Directory::in_recovery(directory).ok_or_else(missing)?;
    let _lock = place.lock(disk.as_ref())?;
    let made = place.aside(RECOVERED);
    place.move_in(disk.as_ref(), &made.join(OWN))?;
    Ok(Recovered { kept: None, others: others(&made)? })
}

fn build_all(
    disk: &Arc<dyn Disk>,
    directory: &Path,
    found: &Found,
    to: &Path,
    beginning: &Beginning,
) -> Result<(), RecoverError> {
    disk.create_directory(to).map_err(RecoverError::io("create", to))?;
    for id in beginning.members.0.keys() {
        let name = if *id == found.node_id { OWN.to_string() } else { format!("member-{id}") };
        let identity = Identity { node_id: *id, ..beginning.identity.clone() };
        build(disk, directory, found, &to.join(name), &Beginning { identity, ..beginning.clone() })?;
    }
    disk.sync_directory(to).map_err(RecoverError::io("fsync", to))
}

/// Creates `backup`, and checks that the log can be renamed to there.
fn prepare_backup(directory: &Path, backup: &Path) -> Result<(), RecoverError> {
    fs::create_dir_all(backup).map_err(RecoverError::io("create", backup))?;
    match is_same_mount(directory, backup).map_err(RecoverError::io("look at", backup))? {
        true => Ok(()),
        false => {
            Err(RecoverError::OtherDisk { directory: directory.to_path_buf(), backup: backup.to_path_buf() })
        }
    }
}

/// Renames a directory within its parent. The new name is durable on return.
fn rename(disk: &Arc<dyn Disk>, from: &Path, to: &Path) -> Result<(), RecoverError> {
    disk.rename(from, to).map_err(RecoverError::io("rename", from))?;
    let parent = parent_of(to);
    disk.sync_directory(parent).map_err(RecoverError::io("fsync", parent))
}

/// Removes what an interrupted try has made.
fn remove(directory: &Path) -> Result<(), RecoverError> {
    match fs::remove_dir_all(directory) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(RecoverError::io("remove", directory)(error))
        }
        _ => Ok(()),
    }
}

/// Lists the directories of the other members, and removes `made` if there are none.
fn others(made: &Path) -> Result<Vec<(NodeId, PathBuf)>, RecoverError> {
    let mut found = Vec::new();
    for item in fs::read_dir(made).map_err(RecoverError::io("list", made))? {
        let path = item.map_err(RecoverError::io("list", made))?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if let Some(id) = name.strip_prefix("member-").and_then(|id| id.parse().ok()) {
            found.push((id, path));
        }
    }
    found.sort();
    if found.is_empty() {
        fs::remove_dir(made).map_err(RecoverError::io("remove", made))?;
    }
    Ok(found)
}
