//! The system calls that take a name. Each resolves it from a directory's descriptor.

use std::fs::{File, TryLockError};
use std::io;
use std::os::fd::BorrowedFd;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

use nix::dir::Dir;
use nix::errno::Errno;
use nix::fcntl::{AT_FDCWD, AtFlags, OFlag, openat, renameat};
use nix::sys::stat::{self, SFlag, fstatat, mkdirat};
use nix::unistd::{UnlinkatFlags, unlinkat};

use super::{BLOCK_BYTES, FileHandle, Guard, Mode, SystemFile};

/// A path, and the directory at which it begins unless it is absolute.
#[derive(Clone, Copy)]
pub(super) struct Place<'p> {
    start: BorrowedFd<'p>,
    path: &'p Path,
}

impl<'p> Place<'p> {
    /// A path as the process resolves it.
    pub fn of(path: &'p Path) -> Place<'p> {
        Place { start: AT_FDCWD, path }
    }

    pub fn below(start: BorrowedFd<'p>, path: &'p Path) -> Place<'p> {
        Place { start, path }
    }

    /// `permissions` are those of a file that the call creates.
    fn file(self, flags: OFlag, permissions: u32) -> io::Result<File> {
        let permissions = stat::Mode::from_bits_truncate(permissions);
        loop {
            match openat(self.start, self.path, flags | OFlag::O_CLOEXEC, permissions) {
                Err(Errno::EINTR) => {}
                opened => return Ok(opened?.into()),
            }
        }
    }

    pub fn create_directory(self) -> io::Result<()> {
        let make = || mkdirat(self.start, self.path, stat::Mode::from_bits_truncate(0o777));
        let made = match (make(), self.path.parent().filter(|parent| !parent.as_os_str().is_empty())) {
            (Err(Errno::ENOENT), Some(path)) => Place { path, ..self }.create_directory().map(|()| make())?,
            (made, _) => made,
        };
        let is_directory = || {
            let about = fstatat(self.start, self.path, AtFlags::empty());
            about.is_ok_and(|about| about.st_mode & SFlag::S_IFMT.bits() == SFlag::S_IFDIR.bits())
        };
        made.or_else(|errno| if is_directory() { Ok(()) } else { Err(errno.into()) })
    }

    pub fn sync_directory(self) -> io::Result<()> {
        self.file(OFlag::O_RDONLY, 0)?.sync_all()
    }

    pub fn list(self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for item in Dir::from_fd(self.file(OFlag::O_RDONLY | OFlag::O_DIRECTORY, 0)?.into())? {
            // A name that is not UTF-8 is none of ours.
            let item = item?;
            let name = item.file_name().to_str().ok().filter(|name| !matches!(*name, "." | ".."));
            names.extend(name.map(String::from));
        }
        Ok(names)
    }

    /// A path that cannot be examined counts as existing: opening it then reports the reason.
    pub fn exists(self) -> bool {
        !matches!(fstatat(self.start, self.path, AtFlags::empty()), Err(Errno::ENOENT))
    }

    pub fn open(self, mode: Mode) -> io::Result<FileHandle> {
        let access = match mode {
            Mode::Read | Mode::Uncached => OFlag::O_RDONLY,
            Mode::Write | Mode::Direct => OFlag::O_RDWR,
            Mode::CreateNew => OFlag::O_RDWR | OFlag::O_CREAT | OFlag::O_EXCL,
        };
        let file = self.file(access, 0o600)?;
        let direct =
            matches!(mode, Mode::Direct | Mode::Uncached).then(|| self.open_direct(access)).flatten();
        Ok(Arc::new(SystemFile { file, direct, uncached: mode == Mode::Uncached }))
    }

    /// Opens a file with O_DIRECT and reads one block as a test. Returns `None` if the file system does not support
    /// that, or not with this block size.
    fn open_direct(self, access: OFlag) -> Option<File> {
        let file = self.file(access | OFlag::O_DIRECT | OFlag::O_DSYNC, 0).ok()?;
        let mut buffer = vec![0; 2 * BLOCK_BYTES];
        let start = buffer.as_ptr().align_offset(BLOCK_BYTES);
        file.read_exact_at(buffer.get_mut(start..start + BLOCK_BYTES)?, 0).ok()?;
        Some(file)
    }

    pub fn rename(self, to: Place) -> io::Result<()> {
        Ok(renameat(self.start, self.path, to.start, to.path)?)
    }

    pub fn remove(self) -> io::Result<()> {
        Ok(unlinkat(self.start, self.path, UnlinkatFlags::NoRemoveDir)?)
    }

    pub fn lock(self) -> io::Result<Option<Guard>> {
        let file = self.file(OFlag::O_RDWR | OFlag::O_CREAT, 0o666)?;
        let lock = match file.try_lock() {
            Ok(()) => Locked(file),
            Err(TryLockError::WouldBlock) => return Ok(None),
            Err(TryLockError::Error(error)) => return Err(error),
        };
        lock.0.set_len(0)?;
        lock.0.write_all_at(format!("{}\n", std::process::id()).as_bytes(), 0)?;
        Ok(Some(Box::new(lock)))
    }
}

/// A locked file. Closing it would not release the lock while a forked child still has its descriptor.
struct Locked(File);

impl Drop for Locked {
    fn drop(&mut self) {
        let _ = self.0.unlock();
    }
}
