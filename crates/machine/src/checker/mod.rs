//! Runs `redis-check-rdb`, which is the server's own program under another name. It loads one key at a time with the
//! server's loader, and stops at the first one that it cannot load. It has no modules, so it checks only the framing of
//! their values.
//!
//! * The program is spawned without a fork, which would stop the server while its page tables are copied. So no code may
//!   run between the spawn and the exec.
//! * The dump goes through a pipe, because it may be in memory, or still on its way from a peer. The program also ends by
//!   that pipe if the server dies.
//! * The verdict is read from the output. The server reaps any child while it has one of its own, so the exit status
//!   may be lost.
//! * The priority stays as it is, because the sandbox of Debian's unit kills a process that changes one.

mod report;

use crate::program::{BehindLoader, EXECUTED};
use nix::fcntl::{FcntlArg, OFlag, fcntl};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use redisraft_model::server::elements::Converter;
use redisraft_model::server::version::Server;
use redisraft_storage::snapshot::{Loader, NotLoaded, Reading};
use report::Report;
use std::ffi::OsString;
use std::io::{self, ErrorKind, PipeReader, PipeWriter, Read, Write};
use std::os::fd::AsFd;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command};
use std::time::Duration;

/// Redis and Valkey both check a dump under this name.
const NAME: &str = "redis-check-rdb";
const INPUT: &str = "/proc/self/fd/0";
const PIPE_BYTES: i32 = 1 << 20;
/// How long the program may neither read nor write. It does neither while it frees a key, which may be very large.
const STALL: Duration = Duration::from_secs(600);

/// The way to start the program.
pub struct Checker {
    program: PathBuf,
    /// The arguments for the dynamic loader, if that is the program.
    arguments: Vec<OsString>,
    /// The program is given a dump in the form in which the node would give it to this server.
    release: Option<Server>,
}

impl Checker {
    /// The checker of the running server. `address` is in the server's code. Behind a dynamic loader the program is
    /// known only by its path, so after an upgrade the new program checks, which is the one that will load the dump.
    pub fn of_this_server(address: usize, release: Option<Server>) -> Result<Checker, String> {
        let arguments =
            BehindLoader::find(address)?.map_or(Vec::new(), |BehindLoader { program, libraries }| {
                vec!["--library-path".into(), libraries.into(), "--argv0".into(), NAME.into(), program.into()]
            });
        Ok(Checker { program: EXECUTED.into(), arguments, release })
    }

    pub fn at(program: PathBuf) -> Checker {
        Checker { program, arguments: Vec::new(), release: None }
    }

    fn spawn(&self) -> io::Result<Process> {
        let ((stdin, input), (output, stdout)) = (io::pipe()?, io::pipe()?);
        fcntl(&input, FcntlArg::F_SETFL(OFlag::O_NONBLOCK))?;
        // A pipe of the default size works too, with more switches between the processes.
        let _ = fcntl(&input, FcntlArg::F_SETPIPE_SZ(PIPE_BYTES));
        let mut command = Command::new(&self.program);
        command.arg0(NAME).args(&self.arguments).arg(INPUT).env_remove("NOTIFY_SOCKET");
        let child = command.stdin(stdin).stdout(stdout.try_clone()?).stderr(stdout).spawn()?;
        // If memory runs out, the kernel ends this process first.
        let _ = std::fs::write(format!("/proc/{}/oom_score_adj", child.id()), "1000");
        Ok(Process { child, input: Some(input), output })
    }
}

impl Loader for Checker {
    fn begin(&self) -> Box<dyn Reading> {
        let process =
            self.spawn().map_err(|error| format!("cannot start {}: {error}", self.program.display()));
        Box::new(Check {
            process,
            converter: self.release.and_then(Converter::for_server),
            report: Report::default(),
        })
    }
}

struct Process {
    child: Child,
    /// `None` once the dump is complete, or the program has stopped reading.
    input: Option<PipeWriter>,
    output: PipeReader,
}

impl Process {
    /// Waits until the program reads or writes. Takes what it has read off `piece`, and adds its output to `report`.
    fn exchange(&mut self, piece: &mut &[u8], report: &mut Report) -> io::Result<()> {
        let mut pipes = vec![PollFd::new(self.output.as_fd(), PollFlags::POLLIN)];
        pipes.extend(self.input.as_ref().map(|input| PollFd::new(input.as_fd(), PollFlags::POLLOUT)));
        if poll(&mut pipes, PollTimeout::try_from(STALL).expect("a few minutes"))? == 0 {
            return Err(io::Error::other(format!("it has made no progress for {} s", STALL.as_secs())));
        }
        if pipes[0].any() == Some(true) {
            let mut bytes = [0; 4096];
            let length = self.output.read(&mut bytes)?;
            report.add(&bytes[..length]);
        } else if let Some(input) = &mut self.input {
            match input.write(piece) {
                Err(error) if error.kind() == ErrorKind::BrokenPipe => self.input = None,
                written => *piece = &piece[written?..],
            }
        }
        Ok(())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // If the server has reaped the child, its id may be another process's.
        if matches!(self.child.try_wait(), Ok(None)) {
            let _ = self.child.kill().and_then(|()| self.child.wait());
        }
    }
}

struct Check {
    process: Result<Process, String>,
    converter: Option<Converter>,
    report: Report,
}

impl Check {
    fn exchange(&mut self, piece: &mut &[u8]) {
        let Ok(process) = &mut self.process else { return };
        match process.exchange(piece, &mut self.report) {
            Err(error) if !matches!(error.kind(), ErrorKind::Interrupted | ErrorKind::WouldBlock) => {
                self.process = Err(format!("{NAME}: {error}"))
            }
            _ => {}
        }
    }

    fn send(&mut self, mut piece: &[u8]) {
        while !piece.is_empty() && self.is_running() {
            self.exchange(&mut piece);
        }
    }

    fn is_running(&self) -> bool {
        self.process.is_ok() && !self.report.is_complete()
    }
}

impl Reading for Check {
    fn feed(&mut self, piece: &[u8]) {
        self.report.note_head(piece);
        let converted = self.converter.as_mut().map(|converter| converter.push(piece));
        self.send(converted.as_deref().unwrap_or(piece));
    }

    fn finish(mut self: Box<Self>) -> Result<(), NotLoaded> {
        let end = self.converter.as_mut().map(Converter::finish).unwrap_or_default();
        self.send(&end);
        self.process.iter_mut().for_each(|process| process.input = None);
        while self.is_running() {
            self.exchange(&mut &[][..]);
        }
        self.process.as_ref().map_err(|reason| NotLoaded::Unchecked(reason.clone()))?;
        self.report.verdict()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn program_that_is_missing_or_gives_no_verdict_passes_no_dump() {
        for (program, reason) in [("/nowhere", "cannot start /nowhere"), ("true", "ended without a verdict")]
        {
            let mut reading = Checker::at(program.into()).begin();
            (0..4).for_each(|_| reading.feed(&vec![0; PIPE_BYTES as usize]));
            let result = reading.finish();
            assert!(
                matches!(&result, Err(NotLoaded::Unchecked(text)) if text.contains(reason)),
                "{result:?}"
            );
        }
    }
}
