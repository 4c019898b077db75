//! The backup thread, which alone touches `raft.backup-dir`. It sleeps while that is not set.

use crate::clock::Second;
use crate::directory::{Directory, Mount, SystemDirectory};
use crate::error::BackupError;
use crate::worker::{BackupWorker, Source};
use crate::writer::Dump;
use redisraft_model::bridge::backups::{BackupRequest, Report, View};
use redisraft_model::bridge::{Bridge, ToRuntime};
use redisraft_storage::log::Entry;
use redisraft_storage::log::disk::{Disk, SystemDisk};
use redisraft_storage::snapshot::Loader;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::mpsc::{Sender, channel};
use std::time::Duration;

/// The node in this process.
pub struct LocalNode {
    pub bridge: Arc<Bridge>,
    /// The disk of the log, which may be memory.
    pub disk: Arc<dyn Disk>,
    pub log_directory: PathBuf,
    pub loader: Arc<dyn Loader>,
}

impl LocalNode {
    /// Starts the thread. A relative `raft.backup-dir` is below `home`.
    pub fn start_backups(self, home: PathBuf) -> Result<(), String> {
        let alarm = self.bridge.backup_alarm();
        // The bridge, which the worker holds, has the other end of the alarm. So a wait cannot fail.
        let run = move || {
            let mut worker = BackupWorker::new(self, home);
            loop {
                match worker.round() {
                    Some(pause) => alarm.recv_timeout(pause).unwrap_or_default(),
                    None => alarm.recv().unwrap_or_default(),
                }
            }
        };
        redisraft_threads::spawn("raft-backup", run)?;
        Ok(())
    }

    fn ask<T>(&self, request: impl FnOnce(Sender<T>) -> BackupRequest) -> Option<T> {
        redisraft_storage::halt::pass();
        let (sender, receiver) = channel();
        self.bridge.tell_raft(ToRuntime::Backup(request(sender)));
        receiver.recv().ok()
    }
}

impl Source for LocalNode {
    fn look(&self, report: Option<Report>) -> Option<View> {
        self.ask(|reply| BackupRequest::Look(report, reply))
    }

    fn entries(&self, wanted: RangeInclusive<u64>) -> Vec<Entry> {
        self.ask(|reply| BackupRequest::Entries(wanted, reply)).unwrap_or_default()
    }

    fn dump(&self, wanted: u64) -> Result<Option<Dump>, BackupError> {
        let base = self.ask(|reply| BackupRequest::Snapshot(wanted, reply));
        base.map(|base| Dump::open(&base, &*self.disk, &self.log_directory)).transpose()
    }

    fn open(&self, path: &Path, mount: &mut Option<Mount>) -> Result<Rc<dyn Directory>, BackupError> {
        Ok(Rc::new(SystemDirectory::open(path, mount, &self.log_directory)?))
    }

    fn take_suspect_files(&self) -> Vec<PathBuf> {
        self.bridge.suspect_backups.take()
    }

    fn loader(&self) -> Arc<dyn Loader> {
        self.loader.clone()
    }

    fn now(&self) -> Duration {
        SystemDisk.now()
    }

    fn wall_clock(&self) -> Second {
        jiff::Timestamp::now().as_second()
    }
}
