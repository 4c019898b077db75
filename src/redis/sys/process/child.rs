//! The module's work in forked children of the server, mainly in those that write a snapshot or a user's dump.

use crate::redis::sys::process::open_files;
use redisraft_storage::limits::DISK_CHUNK_BYTES;
use redisraft_storage::log::LOCK_NAME;
use std::fs::File;
use std::os::fd::AsRawFd;
use std::os::fd::IntoRawFd;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::sync::atomic::{AtomicI32, AtomicU32, Ordering};
use std::time::Duration;

/// How often the size of the dump is polled.
const PERIOD: Duration = Duration::from_millis(1);
/// How many periods to wait for the dump file, which the server creates just before or after its start event.
const TIMEOUT_PERIODS: u32 = 1000;

/// Makes every forked child release its inherited connections and the log's lock. This covers children that write a
/// dump or an AOF, and those of other modules.
pub fn install() -> Result<(), String> {
    PROCESS.store(std::process::id(), Ordering::Relaxed);
    let null = File::options().read(true).write(true).open("/dev/null");
    NULL.store(
        null.map_err(|error| format!("cannot open /dev/null: {error}"))?.into_raw_fd(),
        Ordering::Relaxed,
    );
    // SAFETY: names a function of this module, which is never unloaded.
    let result = unsafe { libc::pthread_atfork(None, None, Some(let_go)) };
    assert_eq!(result, 0, "this fails only for lack of memory");
    Ok(())
}

/// `/dev/null`, opened in advance because the child may have no free descriptor.
static NULL: AtomicI32 = AtomicI32::new(-1);

/// Runs first in the child, which has inherited every connection and the log's lock. If the child kept them and the
/// server were killed, peers and clients would keep waiting, and the server could not restart.
///
/// Each descriptor is replaced by `/dev/null` instead of closed. Otherwise the dump could get its number while other
/// code still uses that number as a socket.
///
/// # Safety
/// The caller is a child that was just forked, in which nothing needs these descriptors.
unsafe extern "C" fn let_go() {
    let null = NULL.load(Ordering::Relaxed);
    open_files::each(|open| {
        if open.is_link() || open.is_named(LOCK_NAME.as_bytes()) {
            libc::dup3(null, open.number, libc::O_CLOEXEC);
        }
    });
}

/// Makes the kernel end the program of `command` with the thread that starts it.
pub fn tie(command: &mut Command) {
    let parent = std::process::id();
    // SAFETY: two system calls between fork and exec, and no allocation.
    unsafe {
        command.pre_exec(move || {
            let is_tied = libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL) == 0;
            if !is_tied || libc::getppid() as u32 != parent {
                libc::_exit(1);
            }
            Ok(())
        })
    };
}

/// The server's process id: a child that it forks has another.
static PROCESS: AtomicU32 = AtomicU32::new(0);

/// Called in the process that begins to write a dump, which for `SAVE` is the server itself.
pub fn begins_dump() {
    if std::process::id() == PROCESS.load(Ordering::Relaxed) {
        return;
    }
    // If the thread cannot start, the dump is written without pacing.
    let _ = redisraft_threads::spawn("raft-dump-pace", pace);
}

/// Flushes the dump to disk in small chunks. The server flushes only every 4 MiB, which delays the log's next sync by
/// about 10 ms each time. The thread ends with the child.
fn pace() {
    let name = format!("temp-{}.rdb", std::process::id());
    let opened = (0..TIMEOUT_PERIODS).find_map(|_| {
        let file = File::open(&name).ok();
        if file.is_none() {
            std::thread::sleep(PERIOD);
        }
        file
    });
    let Some(file) = opened else { return }; // a dump for a socket has no file
    let flags =
        libc::SYNC_FILE_RANGE_WAIT_BEFORE | libc::SYNC_FILE_RANGE_WRITE | libc::SYNC_FILE_RANGE_WAIT_AFTER;
    let (mut given, slice) = (0, DISK_CHUNK_BYTES as i64);
    while let Ok(about) = file.metadata() {
        while given + slice <= about.len() as i64 {
            // SAFETY: a system call on an open descriptor. A failure is harmless, because the server syncs the dump
            // itself.
            unsafe { libc::sync_file_range(file.as_raw_fd(), given, slice, flags) };
            given += slice;
        }
        std::thread::sleep(PERIOD);
    }
}
