//! Finds the server that holds a log without taking its lock, which could turn a starting server away.

use std::fs::File;
use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use nix::sys::stat::makedev;
use procfs::{FromRead, LockKind, LockType, Locks};

/// The kernel returns its table of locks in parts of at most a page. If another lock is released between two parts, a
/// line can be skipped. So the table is read with a large buffer, and up to this many times.
const READINGS: usize = 5;
const TABLE_BYTES: usize = 1 << 16;

/// Process id of the writer, as the kernel's table of locks says; `None` if there is none.
pub fn find(directory: &Path) -> Option<u32> {
    let metadata = std::fs::metadata(directory.join("LOCK")).ok()?;
    (0..READINGS).find_map(|_| {
        let mut table = String::with_capacity(TABLE_BYTES);
        File::open("/proc/locks").ok()?.read_to_string(&mut table).ok()?;
        find_in(&table, metadata.dev(), metadata.ino())
    })
}

/// Each line is parsed by itself, so that a lock of an unknown form hides no other. An arrow marks a process that waits.
fn find_in(table: &str, device: u64, inode: u64) -> Option<u32> {
    let held = table.lines().filter(|line| !line.contains("->"));
    let mut locks = held.filter_map(|line| Locks::from_read(line.as_bytes()).ok()?.0.pop());
    let lock = locks.find(|lock| {
        matches!((&lock.lock_type, &lock.kind), (LockType::FLock, LockKind::Write))
            && (makedev(lock.devmaj.into(), lock.devmin.into()), lock.inode) == (device, inode)
    })?;
    lock.pid?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

    #[test]
    fn holder_is_found_while_other_locks_come_and_go() {
        let (directory, is_over) = (tempfile::tempdir().unwrap(), AtomicBool::new(false));
        let lock = |name: &str| {
            let file = File::create(directory.path().join(name)).unwrap();
            file.lock().unwrap();
            file
        };
        let _held = lock("LOCK");
        let misses = std::thread::scope(|scope| {
            scope.spawn(|| {
                while !is_over.load(Relaxed) {
                    drop(["a", "b", "c", "d"].map(lock));
                }
            });
            let misses = (0..2000).filter(|_| find(directory.path()).is_none()).count();
            is_over.store(true, Relaxed);
            misses
        });
        assert_eq!(misses, 0);
    }

    #[test]
    fn the_holder_is_found_by_device_and_inode() {
        let table = "1: POSIX  ADVISORY  WRITE 1 fd:01:77 0 EOF\n2: -> FLOCK  ADVISORY  WRITE 2 fd:01:77 0 EOF\n\
                     3: FLOCK  ADVISORY  WRITE 3 fd:01:77 0 EOF\n";
        assert_eq!(find_in(table, 0xfd01, 77), Some(3));
        assert_eq!(find_in(table, 0xfd01, 78), None);
        assert_eq!(find_in(table, 0xfd02, 77), None);
    }
}
