//! Models `backup/thread.rs`: joins the real [`BackupWorker`] to a simulated node, volume and clock.

use super::volume::Volume;
use crate::disk::SimDisk;
use crate::dumps::BlindLoader;
use crate::store::DIRECTORY;
use crate::threads::{self, SPEED, Wait};
use redisraft_backup::{BackupError, BackupWorker, Directory, Dump, Mount, Second, Source};
use redisraft_model::bridge::backups::{BackupRequest, Report, View};
use redisraft_model::bridge::{Bridge, ToRuntime};
use redisraft_storage::log::Entry;
use redisraft_storage::snapshot::Loader;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::mpsc::{Sender, TryRecvError, channel};
use std::time::Duration;

pub struct LocalNode {
    pub bridge: Arc<Bridge>,
    pub log_disk: SimDisk,
    pub volume: Volume,
}

impl LocalNode {
    /// Each pause is `slowness` times as long as the keeper wishes, because each round makes a file that all later
    /// rounds list.
    pub fn keep_backups(self, slowness: u64) {
        let mut worker = BackupWorker::new(self, "/".into());
        while !threads::is_dead() {
            let pause = worker.round().unwrap_or(Duration::from_secs(1));
            threads::wait(Wait::Time(pause.as_micros() as u64 * slowness / SPEED));
        }
    }

    fn ask<T>(&self, mut wait: Wait, request: impl FnOnce(Sender<T>) -> BackupRequest) -> Option<T> {
        let (sender, receiver) = channel();
        if !threads::is_dead() {
            self.bridge.tell_raft(ToRuntime::Backup(request(sender)));
        }
        loop {
            threads::wait(std::mem::replace(&mut wait, Wait::Node));
            match receiver.try_recv() {
                _ if threads::is_dead() => return None,
                Err(TryRecvError::Empty) => {}
                reply => return reply.ok(),
            }
        }
    }
}

impl Source for LocalNode {
    fn look(&self, report: Option<Report>) -> Option<View> {
        self.ask(report.clone().map_or(Wait::Node, Wait::Reported), |reply| {
            BackupRequest::Look(report, reply)
        })
    }

    fn entries(&self, wanted: RangeInclusive<u64>) -> Vec<Entry> {
        self.ask(Wait::Node, |reply| BackupRequest::Entries(wanted, reply)).unwrap_or_default()
    }

    fn dump(&self, wanted: u64) -> Result<Option<Dump>, BackupError> {
        let base = self.ask(Wait::Node, |reply| BackupRequest::Snapshot(wanted, reply));
        base.map(|base| Dump::open(&base, &self.log_disk, Path::new(DIRECTORY))).transpose()
    }

    fn open(&self, _: &Path, _: &mut Option<Mount>) -> Result<Rc<dyn Directory>, BackupError> {
        Ok(Rc::new(self.volume.clone()))
    }

    fn take_suspect_files(&self) -> Vec<PathBuf> {
        self.bridge.suspect_backups.take()
    }

    fn loader(&self) -> Arc<dyn Loader> {
        Arc::new(BlindLoader)
    }

    fn now(&self) -> Duration {
        threads::now()
    }

    fn wall_clock(&self) -> Second {
        threads::wall_clock()
    }
}
