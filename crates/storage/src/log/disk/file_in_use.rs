//! Finds out whether a file is open elsewhere, by asking the kernel for a lease.
#![allow(unsafe_code)]

use std::fs::File;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;

use nix::libc;

/// The value on Linux (asm-generic/fcntl.h).
const F_SETSIG: libc::c_int = 10;

/// Whether the file has been removed and has no other open descriptor, so that no process can see a change to it.
pub fn is_unseen(file: &File) -> bool {
    file.metadata().is_ok_and(|metadata| metadata.nlink() == 0) && is_used_here_only(file)
}

/// Whether this is the file's only open descriptor in any process. The kernel grants a write lease only in that case.
/// Returns `false` where the kernel cannot tell.
pub fn is_used_here_only(file: &File) -> bool {
    let descriptor = file.as_raw_fd();
    // SAFETY: all calls take a descriptor that is open and a number, and touch no memory of this process.
    unsafe {
        // A process that opens a leased file makes the kernel signal the holder, and waits until the lease is released,
        // which is at once. SIGURG is ignored by default, whereas SIGIO would kill the server.
        libc::fcntl(descriptor, F_SETSIG, libc::SIGURG);
        let granted = libc::fcntl(descriptor, libc::F_SETLEASE, libc::F_WRLCK) == 0;
        if granted {
            libc::fcntl(descriptor, libc::F_SETLEASE, libc::F_UNLCK);
        }
        granted
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::{self, OpenOptions};

    #[test]
    fn a_file_is_seen_by_its_names_and_by_who_has_it_open() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("a");
        fs::write(&path, "text").expect("written");
        let open = || OpenOptions::new().read(true).write(true).open(&path).expect("open");
        let (file, reader) = (open(), File::open(&path).expect("open"));
        let link = directory.path().join("b");
        fs::hard_link(&path, &link).expect("a second name");
        fs::remove_file(&path).expect("removed");
        assert!(!is_unseen(&file), "it has another name");
        fs::remove_file(&link).expect("removed");
        assert!(!is_unseen(&file), "somebody has it open");
        drop(reader);
        assert!(is_unseen(&file));
        assert!(is_unseen(&file), "and stays so");
    }
}
