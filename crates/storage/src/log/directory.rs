//! Moves a whole log out of its directory, and another one in.
//!
//! Most directories are renamed for that, and a former log is kept beside them, as `DIR.<name>`. A *fixed* directory
//! cannot be renamed: a disk is mounted there, it is a symbolic link to another place, or its parent is read-only.
//! Its files are moved instead, and a former log is kept inside, as `DIR/<name>`. `LOCK` and all that is not part of a
//! log, such as `lost+found`, stay.
//!
//! A directory holds a log only while it holds META, so META leaves first and arrives last:
//!
//! | step | a crash after it leaves |
//! |---|---|
//! | `DIR/<name>.moving` is made | the log, and an empty directory |
//! | META moves there | no log: the next start, or the next log that is made, finishes the move |
//! | the other files follow, and `<name>.moving` becomes `<name>` | no log, and no file of one |
//! | the files of another log move in | no log: that one still has its META, and the move can be repeated |
//! | its META moves in | that log |

use std::fs;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use nix::unistd::{AccessFlags, access};

use super::disk::{Disk, Guard, parent_of};
use super::error::LogError;
use super::format::meta::META_NAME;
use super::format::rotation::ROTATION_NAME;
use super::format::segment::{FileName, parse_file_name};
use super::recovery::{LOCK_NAME, lock};

/// The name under which `raftlog-tool recover` keeps the finished directories of all members.
pub const RECOVERED: &str = "recovered";
/// The one among them that is to replace this log.
pub const OWN: &str = "self";

const MOVING_SUFFIX: &str = ".moving";
/// All files of `crates/storage/src/snapshot/` begin with this.
const SNAPSHOT_PREFIX: &str = "snapshot-";

/// The directory of a log, which need not exist.
pub struct Directory {
    path: PathBuf,
    is_fixed: bool,
}

impl Directory {
    pub fn at(given: &Path) -> Directory {
        let path: PathBuf = given.components().collect();
        // `raft.log-filename .` names the server's own directory.
        let has_name =
            path.file_name().is_some() && !given.to_string_lossy().trim_end_matches('/').ends_with("/.");
        let is_fixed = !has_name
            || path.is_symlink()
            || is_same_mount(&path, parent_of(&path)).is_ok_and(|is_same| !is_same)
            || has_read_only_parent(&path);
        Directory { path, is_fixed }
    }

    /// Both forms, for what an earlier process has left: it may have had other mounts or rights.
    fn either(given: &Path) -> [Directory; 2] {
        [false, true].map(|is_fixed| Directory { path: given.components().collect(), is_fixed })
    }

    /// The directory, if a recovery has moved its log out and not yet the new one in.
    pub fn in_recovery(given: &Path) -> Option<Directory> {
        Directory::either(given).into_iter().find(|directory| {
            let path = &directory.path;
            let is_vacant = !if directory.is_fixed { path.join(META_NAME).exists() } else { path.exists() };
            is_vacant && directory.aside(RECOVERED).join(OWN).join(META_NAME).exists()
        })
    }

    /// Whether a former log is kept under a name that begins with `prefix`.
    pub fn keeps(given: &Path, prefix: &str) -> bool {
        Directory::either(given).iter().any(|directory| {
            let start = directory.aside(prefix);
            let name = start.file_name().unwrap_or_default().to_string_lossy();
            let mut items = fs::read_dir(parent_of(&start)).into_iter().flatten().flatten();
            items.any(|item| item.file_name().to_string_lossy().starts_with(name.as_ref()))
        })
    }

    /// Where something is kept that belongs to the log and is no part of it. The log's files can be renamed to there.
    pub fn aside(&self, name: &str) -> PathBuf {
        match self.is_fixed {
            true => self.path.join(name),
            false => with_suffix(&self.path, &format!(".{name}")),
        }
    }

    /// An unused name for a former log, with `why` and the time. It is below `parent` if that is given.
    pub fn unused_name(&self, why: &str, parent: Option<&Path>) -> PathBuf {
        let seconds = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs());
        let aside = self.aside(&format!("{why}-{seconds}"));
        let first = parent.map_or(aside.clone(), |parent| parent.join(aside.file_name().unwrap_or_default()));
        let later = (1..).map(|number| with_suffix(&first, &format!("-{number}")));
        let mut names = [first.clone()].into_iter().chain(later);
        names.find(|name| name.symlink_metadata().is_err()).expect("some number is free")
    }

    /// Moves the log to the new directory `to`, on the same mount. That is durable on return. After an error the log is
    /// whole if META is still there, and gone otherwise.
    pub fn move_out(&self, disk: &dyn Disk, to: &Path) -> Result<(), LogError> {
        if !self.is_fixed {
            return rename_durably(disk, &self.path, to);
        }
        finish_moving_out(disk, &self.path, &list(disk, &self.path)?)?;
        let moving = with_suffix(&self.path.join(to.file_name().unwrap_or_default()), MOVING_SUFFIX);
        disk.create_directory(&moving).map_err(failed("create", &moving))?;
        sync(disk, &self.path)?;
        rename_durably(disk, &self.path.join(META_NAME), &moving.join(META_NAME))?;
        move_all_but_meta(disk, &self.path, &moving)?;
        rename_durably(disk, &moving, to)
    }

    /// Moves the log of directory `from` here, after [`Directory::move_out`]. That is durable on return, and can be
    /// repeated after an error or a crash.
    pub fn move_in(&self, disk: &dyn Disk, from: &Path) -> Result<(), LogError> {
        if !self.is_fixed {
            return rename_durably(disk, from, &self.path);
        }
        assert!(!disk.exists(&self.path.join(META_NAME)), "the files of two logs are never mixed");
        finish_moving_out(disk, &self.path, &list(disk, &self.path)?)?;
        let lock = from.join(LOCK_NAME);
        if disk.exists(&lock) {
            disk.remove(&lock).map_err(failed("remove", &lock))?;
        }
        move_all_but_meta(disk, from, &self.path)?;
        rename_durably(disk, &from.join(META_NAME), &self.path.join(META_NAME))?;
        fs::remove_dir(from).map_err(failed("remove", from))
    }

    /// Takes the lock of a fixed directory that holds no log. Any other directory leaves and arrives with its lock.
    pub fn lock(&self, disk: &dyn Disk) -> Result<Option<Guard>, LogError> {
        self.is_fixed.then(|| lock(disk, &self.path)).transpose()
    }

    /// Finishes a move of the log out of a directory that holds no META, if a crash has interrupted one.
    pub fn tidy_up(disk: &dyn Disk, path: &Path) -> Result<(), LogError> {
        if !disk.exists(path) || !list(disk, path)?.iter().any(|name| name.ends_with(MOVING_SUFFIX)) {
            return Ok(());
        }
        let _lock = lock(disk, path)?;
        finish_moving_out(disk, path, &list(disk, path)?).map(drop)
    }
}

/// Finishes the interrupted moves among the `names` of `directory`. Returns `true` if that has moved files.
pub(super) fn finish_moving_out(
    disk: &dyn Disk,
    directory: &Path,
    names: &[String],
) -> Result<bool, LogError> {
    let mut has_moved = false;
    for name in names {
        let Some(target) = name.strip_suffix(MOVING_SUFFIX) else { continue };
        let moving = directory.join(name);
        if disk.exists(&directory.join(META_NAME)) || !disk.exists(&moving.join(META_NAME)) {
            // The move has not begun. This fails for anything but an empty directory, which is then not ours.
            let _ = fs::remove_dir(&moving);
            continue;
        }
        // The process that moved META may not have synced that.
        sync(disk, &moving)?;
        sync(disk, directory)?;
        move_all_but_meta(disk, directory, &moving)?;
        rename_durably(disk, &moving, &directory.join(target))?;
        has_moved = true;
    }
    Ok(has_moved)
}

/// Moves segments, index files, snapshots and the file of a rotation. That is durable on return.
fn move_all_but_meta(disk: &dyn Disk, from: &Path, to: &Path) -> Result<(), LogError> {
    let is_of_log = |name: &String| {
        parse_file_name(name) != FileName::Other || name.starts_with(SNAPSHOT_PREFIX) || name == ROTATION_NAME
    };
    for name in list(disk, from)?.into_iter().filter(is_of_log) {
        let file = from.join(&name);
        disk.rename(&file, &to.join(name)).map_err(failed("rename", &file))?;
    }
    sync(disk, to)?;
    sync(disk, from)
}

fn rename_durably(disk: &dyn Disk, from: &Path, to: &Path) -> Result<(), LogError> {
    disk.rename(from, to).map_err(failed("rename", from))?;
    sync(disk, parent_of(to))?;
    sync(disk, parent_of(from))
}

fn sync(disk: &dyn Disk, directory: &Path) -> Result<(), LogError> {
    disk.sync_directory(directory).map_err(failed("fsync", directory))
}

fn list(disk: &dyn Disk, directory: &Path) -> Result<Vec<String>, LogError> {
    disk.list(directory).map_err(failed("list", directory))
}

fn failed<'p>(operation: &'static str, path: &'p Path) -> impl FnOnce(io::Error) -> LogError + 'p {
    move |source| LogError::io(operation, path, None, source)
}

fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}

/// Whether the directory exists, and nothing can be made beside it.
pub fn has_read_only_parent(path: &Path) -> bool {
    path.exists() && access(parent_of(path), AccessFlags::W_OK).is_err()
}

/// Whether a file can be renamed from one directory into the other. The device alone does not tell: a bind mount, as
/// that of a container's volume, may have the device of its parent.
pub fn is_same_mount(one: &Path, other: &Path) -> io::Result<bool> {
    let mount = |path: &Path| -> io::Result<(u64, Option<String>)> {
        // `O_PATH` needs no right to read the directory.
        let directory = fs::OpenOptions::new().read(true).custom_flags(nix::libc::O_PATH).open(path)?;
        let about = fs::read_to_string(format!("/proc/self/fdinfo/{}", directory.as_raw_fd()));
        let id = about.unwrap_or_default().lines().find(|line| line.starts_with("mnt_id:")).map(String::from);
        Ok((directory.metadata()?.dev(), id))
    };
    Ok(mount(one)? == mount(other)?)
}
