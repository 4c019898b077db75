//! Child processes that cannot outlive this one, and the way into the background. All `unsafe` of the program is here.

use std::fs::{self, File};
use std::io::{self, PipeWriter, Read, Write};
use std::os::fd::{AsFd, RawFd};
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};

use nix::errno::Errno;
use nix::sys::prctl;
use nix::sys::signal::{SigHandler, SigSet, Signal, kill, killpg, signal};
use nix::sys::wait::{Id, WaitPidFlag, WaitStatus, waitid, waitpid};
use nix::unistd::{self, ForkResult, Pid};

use crate::signals::Signals;

/// Makes this process the only one that reaps its descendants.
pub fn adopt_descendants() {
    // SAFETY: no handler is installed. An inherited SIG_IGN would have the kernel reap children, and free their pids.
    let _ = unsafe { signal(Signal::SIGCHLD, SigHandler::SigDfl) };
    // For the fork of a killed server. Where this fails, init reaps it.
    let _ = prctl::set_child_subreaper(true);
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    Running,
    Paused,
    Ended,
}

/// A child with a process group of its own, which is killed when this is dropped.
///
/// Invariant: only `drop` reaps the child. Until then the kernel gives its pid to no other process or group.
pub struct Process(Pid);

impl Process {
    pub fn spawn(command: &mut Command) -> io::Result<Self> {
        let parent = Pid::this();
        let prepare = move || {
            SigSet::empty().thread_set_mask()?;
            prctl::set_pdeathsig(Signal::SIGKILL)?;
            // The parent may have died before that call.
            (Pid::parent() == parent).then_some(()).ok_or(Errno::ESRCH.into())
        };
        // SAFETY: `prepare` only makes system calls, and allocates nothing.
        let child = unsafe { command.process_group(0).pre_exec(prepare) }.spawn()?;
        Ok(Self(Pid::from_raw(child.id().cast_signed())))
    }

    pub fn pid(&self) -> Pid {
        self.0
    }

    pub fn state(&self) -> State {
        self.look(WaitPidFlag::WNOHANG)
    }

    /// Returns when all its threads stand still.
    pub fn pause(&self) {
        let _ = killpg(self.0, Signal::SIGSTOP);
        self.look(WaitPidFlag::empty());
    }

    pub fn resume(&self) {
        let _ = killpg(self.0, Signal::SIGCONT);
    }

    fn look(&self, flags: WaitPidFlag) -> State {
        let flags = flags | WaitPidFlag::WEXITED | WaitPidFlag::WSTOPPED | WaitPidFlag::WNOWAIT;
        match waitid(Id::Pid(self.0), flags) {
            Ok(WaitStatus::StillAlive) => State::Running,
            Ok(WaitStatus::Stopped(..)) => State::Paused,
            _ => State::Ended,
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = killpg(self.0, Signal::SIGKILL);
        while waitpid(Pid::from_raw(-self.0.as_raw()), None).is_ok() {}
    }
}

/// Closes what the caller has left open, such as a lock or a pipe, which a process in the background would hold for ever.
/// Call it before any file is opened.
pub fn close_inherited_files() {
    let entries = fs::read_dir("/proc/self/fd").into_iter().flatten().flatten();
    let open: Vec<RawFd> = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect();
    for file in open.into_iter().filter(|file| *file > 2) {
        let _ = unistd::close(file);
    }
}

pub enum Side {
    /// Success if the child is ready. Otherwise it has ended, and has said why.
    Parent(ExitCode),
    Child(WaitingParent),
}

/// Forks. The parent waits until the child releases it or ends, and passes a signal on to the child.
pub fn fork_into_background(signals: &Signals) -> io::Result<Side> {
    let (mut reader, writer) = io::pipe()?;
    // SAFETY: this program has one thread.
    let ForkResult::Parent { child } = unsafe { unistd::fork() }? else {
        unistd::setsid()?;
        return Ok(Side::Child(WaitingParent(writer)));
    };
    drop(writer);
    if !signals.wait_readable(reader.as_fd()) {
        kill(child, Signal::SIGTERM)?;
    } else if reader.read(&mut [0])? == 1 {
        return Ok(Side::Parent(ExitCode::SUCCESS));
    }
    waitpid(child, None)?;
    Ok(Side::Parent(ExitCode::FAILURE))
}

pub struct WaitingParent(PipeWriter);

impl WaitingParent {
    /// Lets go of the caller's terminal, pipes and directory, and has the parent exit with 0. Fails if it was killed.
    pub fn release(mut self) -> io::Result<()> {
        let null = File::options().read(true).write(true).open("/dev/null")?;
        std::env::set_current_dir("/")?;
        unistd::dup2_stdin(&null)?;
        unistd::dup2_stdout(&null)?;
        unistd::dup2_stderr(&null)?;
        self.0.write_all(&[0])
    }
}
