//! Ctrl-C, SIGTERM and SIGHUP, as a question that every wait asks.

use std::cell::Cell;
use std::os::fd::{AsFd, BorrowedFd};
use std::time::Duration;

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::{SigSet, Signal};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use procfs::process::Process;

use crate::Result;

pub struct Signals {
    queue: SignalFd,
    has_come: Cell<bool>,
}

impl Signals {
    /// From now on these signals do not end the process. Blocked signals also reach pid 1 of a container.
    ///
    /// Linux queues a blocked signal even if it is ignored, so SIGHUP is left alone under `nohup`. SIGINT is always caught,
    /// because a shell makes every background job of a script ignore it.
    pub fn catch() -> Result<Self> {
        let mut set = SigSet::from_iter([Signal::SIGINT, Signal::SIGTERM]);
        if !is_ignored(Signal::SIGHUP) {
            set.add(Signal::SIGHUP);
        }
        let flags = SfdFlags::SFD_NONBLOCK | SfdFlags::SFD_CLOEXEC;
        let queue = set.thread_block().and_then(|()| SignalFd::with_flags(&set, flags));
        let queue = queue.map_err(|error| format!("cannot catch signals: {error}"))?;
        Ok(Self { queue, has_come: Cell::new(false) })
    }

    /// Whether one has come, now or earlier.
    pub fn has_come(&self) -> bool {
        if matches!(self.queue.read_signal(), Ok(Some(_))) {
            self.has_come.set(true);
        }
        self.has_come.get()
    }

    /// Sleeps for `time`, or until a signal comes.
    pub fn sleep(&self, time: Duration) {
        if !self.has_come() {
            let timeout = PollTimeout::try_from(time).unwrap_or(PollTimeout::MAX);
            let _ = poll(&mut [PollFd::new(self.queue.as_fd(), PollFlags::POLLIN)], timeout);
        }
    }

    /// Waits until `file` can be read. Returns `false` if a signal comes first.
    pub fn wait_readable(&self, file: BorrowedFd) -> bool {
        while !self.has_come() {
            let mut files = [file, self.queue.as_fd()].map(|file| PollFd::new(file, PollFlags::POLLIN));
            if poll(&mut files, PollTimeout::NONE).is_ok() && files[0].any() == Some(true) {
                return true;
            }
        }
        false
    }
}

fn is_ignored(signal: Signal) -> bool {
    let status = Process::myself().and_then(|process| process.status());
    status.is_ok_and(|status| status.sigign & (1 << (signal as i32 - 1)) != 0)
}
