//! A directory that is held by a descriptor, so that it stays the same whatever happens to its path.
//!
//! A path names another directory after a mount, an unmount, a rename, a removal, or a change of a symbolic link.
//! [`OpenDirectory`] is a [`Disk`] that resolves every path below its own from the descriptor, so none of its calls can
//! reach that other directory. [`OpenDirectory::check`] tells the owner that it has happened.
//!
//! The descriptor keeps the file system busy: `umount` without `--lazy` fails until the value is dropped.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::errno::Errno;
use nix::fcntl::{self, OFlag};
use nix::sys::stat::{self, FileStat};
use nix::sys::statvfs::fstatvfs;

use super::place::Place;
use super::{Disk, FileHandle, Guard, Mode, SystemDisk};

/// The directory that `path` named when it was opened. Paths outside of it go to [`SystemDisk`].
#[derive(Debug)]
pub struct OpenDirectory {
    path: PathBuf,
    descriptor: OwnedFd,
}

/// A path no longer names the directory that was opened. The owner adds what it does about that.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{} is no longer the directory that was opened: {cause}", .path.display())]
pub struct Displaced {
    pub path: PathBuf,
    cause: &'static str,
}

/// The size of a file system, and how much of it a user other than root may still fill.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Space {
    pub free_bytes: u64,
    pub total_bytes: u64,
}

impl OpenDirectory {
    /// Fails if `path` names no directory.
    pub fn at(path: &Path) -> io::Result<OpenDirectory> {
        let flags = OFlag::O_PATH | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC;
        Ok(OpenDirectory { path: path.into(), descriptor: fcntl::open(path, flags, stat::Mode::empty())? })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Checks that the path still names this directory. An error that proves nothing, such as `EIO` or `EACCES`, passes.
    /// Blocks while the disk does.
    pub fn check(&self) -> Result<(), Displaced> {
        // The descriptor keeps the inode alive, so its number cannot be given to another directory.
        let identity = |about: &FileStat| (about.st_dev, about.st_ino);
        let cause = match (stat::fstat(&self.descriptor), stat::stat(&self.path)) {
            (Ok(own), Ok(named)) if identity(&own) == identity(&named) => return Ok(()),
            (Ok(own), _) if own.st_nlink == 0 => "it was removed",
            (Ok(_), Ok(_)) => "a mount, an unmount, a rename or a symbolic link has put another one there",
            (_, Err(Errno::ENOENT | Errno::ENOTDIR)) => {
                "it was renamed or unmounted, and nothing is there now"
            }
            (Err(Errno::ESTALE | Errno::ENOTCONN), Ok(_)) => "its file system was mounted anew",
            _ => return Ok(()),
        };
        Err(Displaced { path: self.path.clone(), cause })
    }

    /// The space of this directory's file system. Blocks while the disk does.
    pub fn space(&self) -> io::Result<Space> {
        let disk = fstatvfs(&self.descriptor)?;
        let bytes = |blocks: u64| blocks.saturating_mul(disk.fragment_size());
        Ok(Space { free_bytes: bytes(disk.blocks_available()), total_bytes: bytes(disk.blocks()) })
    }

    fn place<'p>(&'p self, path: &'p Path) -> Place<'p> {
        match path.strip_prefix(&self.path) {
            Ok(rest) if rest.as_os_str().is_empty() => Place::below(self.descriptor.as_fd(), Path::new(".")),
            Ok(rest) => Place::below(self.descriptor.as_fd(), rest),
            Err(_) => Place::of(path),
        }
    }
}

impl Disk for OpenDirectory {
    fn pause(&self, duration: Duration) -> bool {
        SystemDisk.pause(duration)
    }

    fn create_directory(&self, path: &Path) -> io::Result<()> {
        self.place(path).create_directory()
    }

    fn sync_directory(&self, path: &Path) -> io::Result<()> {
        self.place(path).sync_directory()
    }

    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        self.place(path).list()
    }

    fn exists(&self, path: &Path) -> bool {
        self.place(path).exists()
    }

    fn open(&self, path: &Path, mode: Mode) -> io::Result<FileHandle> {
        self.place(path).open(mode)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        if from != self.path {
            return self.place(from).rename(self.place(to));
        }
        // No system call renames a directory by its descriptor.
        self.check().map_err(io::Error::other)?;
        SystemDisk.rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.place(path).remove()
    }

    fn lock(&self, path: &Path) -> io::Result<Option<Guard>> {
        self.place(path).lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use std::os::unix::fs::symlink;

    /// Makes one call of each kind below the directory's path, and leaves `LOCK` and `sub/deep/b`.
    fn work_in(directory: &OpenDirectory) {
        let path = |name: &str| directory.path().join(name);
        assert!(!directory.exists(&path("theirs")) && directory.remove(&path("theirs")).is_err());
        directory.create_directory(&path("sub/deep")).expect("made");
        for name in ["a", "c"] {
            directory.open(&path(name), Mode::CreateNew).expect("made").write_at(b"x", 0).expect("written");
        }
        directory.rename(&path("a"), &path("sub/deep/b")).expect("renamed");
        directory.remove(&path("c")).expect("removed");
        directory.lock(&path("LOCK")).expect("no error").expect("not held");
        directory.sync_directory(directory.path()).expect("synced");
        let mut names = directory.list(directory.path()).expect("listed");
        names.sort();
        assert_eq!(names, ["LOCK", "sub"]);
    }

    #[test]
    fn calls_stay_in_the_opened_directory_after_its_link_has_changed() {
        let home = tempfile::tempdir().expect("a directory");
        let [link, ours, other] = ["link", "ours", "other"].map(|name| home.path().join(name));
        [&ours, &other].iter().for_each(|path| fs::create_dir(path).expect("made"));
        fs::write(other.join("theirs"), "").expect("written");
        symlink(&ours, &link).expect("linked");
        let directory = OpenDirectory::at(&link).expect("opened");
        assert_eq!(directory.check(), Ok(()));

        fs::remove_file(&link).and_then(|()| symlink(&other, &link)).expect("linked anew");
        assert!(directory.check().is_err_and(|error| error.to_string().contains("another one")));
        work_in(&directory);
        assert!(directory.rename(&link, &home.path().join("aside")).is_err());
        assert!(ours.join("sub/deep/b").exists());
        assert_eq!(SystemDisk.list(&link).expect("listed"), ["theirs"]);
    }

    #[test]
    fn rename_and_removal_are_noticed() {
        let home = tempfile::tempdir().expect("a directory");
        let [path, aside] = ["log", "aside"].map(|name| home.path().join(name));
        fs::create_dir(&path).expect("made");
        let directory = OpenDirectory::at(&path).expect("opened");
        let finding = || directory.check().expect_err("displaced").to_string();
        directory.rename(&path, &aside).expect("renamed");
        assert!(finding().contains("renamed"));
        fs::rename(&aside, &path).expect("renamed back");
        assert_eq!(directory.check(), Ok(()));

        fs::remove_dir(&path).and_then(|()| fs::create_dir(&path)).expect("made anew");
        assert!(directory.check().is_err());
        assert!(directory.open(&path.join("a"), Mode::CreateNew).is_err());
        assert!(SystemDisk.list(&path).expect("listed").is_empty());
    }
}
