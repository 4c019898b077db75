//! Makes the dump for a snapshot: the server forks a child that writes the dataset at an exact position of the log.
//!
//! A follower forks when the feed sends `RAFT.SNAPSHOT`. A leader forks at the end of a turn of the event loop, and
//! writes a mark to the stream. The dump has its own file and a child of the module, so `dbfilename`, `SAVE`, `BGSAVE` and
//! `LASTSAVE` work as usual, except that the server runs only one child at a time.

use crate::redis::sys::api::{Ctx, fork, info, timers};
use crate::redis::sys::internals::symbols;
use redisraft_model::bridge::{Bridge, Epoch, ToNode};
use redisraft_storage::log::disk::{Disk, OpenDirectory};
use std::cell::RefCell;
use std::ffi::CString;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// How often to check whether the child has finished.
const POLL: Duration = Duration::from_millis(20);

/// A dump that the raft thread has requested for the end of this turn.
struct Due {
    epoch: Epoch,
    attempt: u64,
    file: String,
}

struct Running {
    attempt: u64,
    /// The working directory at the fork, in which the child writes.
    directory: OpenDirectory,
    path: PathBuf,
    child: i32,
}

impl Running {
    /// Removes what a killed child has left.
    fn remove_temporary_file(&self) {
        let _ = self.directory.remove(&self.path.with_file_name(format!("temp-{}.rdb", self.child)));
    }
}

pub struct Saver {
    bridge: Arc<Bridge>,
    due: RefCell<Option<Due>>,
    running: RefCell<Option<Running>>,
}

impl Saver {
    pub fn new(bridge: Arc<Bridge>) -> Saver {
        Saver { bridge, due: RefCell::default(), running: RefCell::default() }
    }

    pub fn ask(&self, epoch: Epoch, attempt: u64, file: String) {
        *self.due.borrow_mut() = Some(Due { epoch, attempt, file });
    }

    /// Forks if a dump was requested in the leadership `epoch`. Returns the attempt, which belongs in the next mark.
    pub fn fork_if_due(&'static self, ctx: &Ctx, epoch: Epoch) -> Option<u64> {
        let Due { epoch: wanted, attempt, file } = self.due.take()?;
        let blocker = (wanted != epoch).then_some("leadership was lost");
        self.begin(ctx, attempt, &file, blocker).then_some(attempt)
    }

    /// Forks unless `blocker` prevents it, and returns whether it did. Reports either outcome to the raft thread.
    pub fn begin(&'static self, ctx: &Ctx, attempt: u64, file: &str, blocker: Option<&str>) -> bool {
        let forked = blocker.map_or_else(|| self.fork(ctx, attempt, file), |reason| Err(reason.into()));
        forked.map_err(|reason| self.bridge.tell_raft(ToNode::SnapshotFailed { attempt, reason })).is_ok()
    }

    /// Starts the child.
    fn fork(&'static self, ctx: &Ctx, attempt: u64, file: &str) -> Result<(), String> {
        if self.running.borrow().is_some() {
            return Err("a dump is being written already".into());
        }
        // The server keeps its working directory when the path in `dir` comes to name another one.
        let directory = OpenDirectory::at(Path::new("."))
            .map_err(|error| format!("cannot open the server's dir: {error}"))?;
        let path = directory.path().join(file);
        // Remove any old file: the child renames its dump last, so the file's existence means success.
        match directory.remove(&path) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                return Err(format!("cannot remove the old {}: {error}", path.display()));
            }
            _ => {}
        }
        let name = CString::new(file).map_err(|error| error.to_string())?;
        let child = fork::spawn(ctx, |child| symbols::save(child, &name), || {})
            .ok_or("the server cannot fork now: another child of it is running, or memory is short")?;
        *self.running.borrow_mut() = Some(Running { attempt, directory, path, child });
        self.bridge.tell_raft(ToNode::SnapshotForked { attempt });
        timers::after(ctx, POLL, |ctx| self.poll(ctx));
        Ok(())
    }

    /// Kills the child, whose dataset is about to be dropped. The next poll reports the result.
    pub fn abandon(&self) {
        if let Some(running) = &*self.running.borrow() {
            fork::kill(running.child);
            running.remove_temporary_file();
        }
    }

    /// Reports the result to the raft thread if the child has finished, and otherwise polls again later.
    fn poll(&'static self, ctx: &Ctx) {
        let Some(running) = self.running.take() else { return };
        // Wait even if the file exists: the server cannot fork again until it has reaped this child.
        if info::field(ctx, "persistence", "module_fork_in_progress") == Some(1) {
            *self.running.borrow_mut() = Some(running);
            return timers::after(ctx, POLL, |ctx| self.poll(ctx));
        }
        running.remove_temporary_file();
        let Running { attempt, directory, path, .. } = running;
        self.bridge.tell_raft(match path.exists() {
            true => ToNode::SnapshotSaved { attempt, file: path },
            false if directory.remove(&path).is_ok() => {
                ToNode::SnapshotFailed { attempt, reason: "the server's dir was changed meanwhile".into() }
            }
            false => {
                let reason = "the server's child could not write the dump; its log says why".to_string();
                ToNode::SnapshotFailed { attempt, reason }
            }
        });
    }
}
