//! Makes one thread of a server stand still, as a disk that hangs does to the thread that syncs it.

use std::fs;
use std::time::Duration;

use nix::libc::{FUTEX_PRIVATE_FLAG, FUTEX_WAKE, SYS_futex, SYS_write, c_long};
use nix::sys::ptrace::{self, Options};
use nix::sys::wait::{WaitPidFlag, waitpid};
use nix::unistd::Pid;

/// A thread that only computes is stopped anywhere after so many tries.
const TRIES: usize = 200;

/// A thread that stands still until this is dropped, by the same thread of the test that made it.
pub struct Hung(Pid);

impl Hung {
    /// Stops the thread called `name` of process `process`.
    ///
    /// # Panics
    /// When there is no such thread, or this account may not stop it.
    pub fn thread(process: i32, name: &str) -> Self {
        let tasks = fs::read_dir(format!("/proc/{process}/task")).expect("a running process");
        let is_it = |path: &std::path::Path| {
            fs::read_to_string(path.join("comm"))
                .is_ok_and(|comm| comm.trim_end() == &name[..name.len().min(15)])
        };
        let task = tasks.flatten().map(|task| task.path()).find(|path| is_it(path));
        let task = task.unwrap_or_else(|| panic!("process {process} has no thread {name}"));
        let thread = task.file_name().and_then(|name| name.to_str()?.parse().ok()).expect("a thread id");
        Self::stop(Pid::from_raw(thread))
    }

    /// Stops the main thread of process `process`.
    ///
    /// # Panics
    /// When this account may not.
    pub fn main_thread(process: i32) -> Self {
        Self::stop(Pid::from_raw(process))
    }

    /// A disk stops a thread in a system call. Elsewhere it may hold a lock, and other threads would stand still with it.
    fn stop(thread: Pid) -> Self {
        for _ in 0..TRIES {
            let hung = Self::stop_anywhere(thread);
            if hung.is_waiting() {
                return hung;
            }
            drop(hung);
            std::thread::sleep(Duration::from_millis(1));
        }
        Self::stop_anywhere(thread)
    }

    /// Whether it is in a system call, other than those with which it wakes a thread or logs.
    fn is_waiting(&self) -> bool {
        // The number of the call or -1, and the arguments: see proc(5).
        let Ok(line) = fs::read_to_string(format!("/proc/{}/syscall", self.0)) else { return true };
        let words: Vec<&str> = line.split(' ').collect();
        let wake = format!("{:#x}", FUTEX_WAKE | FUTEX_PRIVATE_FLAG);
        words[0]
            .parse::<c_long>()
            .is_ok_and(|call| call >= 0 && call != SYS_write && (call != SYS_futex || words[2] != wake))
    }

    fn stop_anywhere(thread: Pid) -> Self {
        ptrace::seize(thread, Options::empty()).expect("this account may trace its children");
        ptrace::interrupt(thread).expect("a traced thread can be stopped");
        waitpid(thread, Some(WaitPidFlag::__WALL)).expect("the thread stops");
        Self(thread)
    }
}

impl Drop for Hung {
    fn drop(&mut self) {
        // An error means that its process has ended.
        let _ = ptrace::detach(self.0, None);
    }
}
