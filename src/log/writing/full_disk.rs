//! A full disk is waited out: what was acknowledged is safe, and what waits is acknowledged when there is space again.
//!
//! Only what can be tried again comes here: making and growing a segment that is not in use, and writing the index
//! file. Records go into space that is there already, so they never meet a full disk.

use std::sync::atomic::AtomicU64;
use std::sync::Arc;
use std::time::Duration;

use super::queue::{Purge, Shared};
use crate::log::disk::Disk;
use crate::log::error::LogError;

/// Pause before a full disk is tried again.
const PAUSE: Duration = Duration::from_millis(100);

pub struct FullDisk {
    disk: Arc<dyn Disk>,
    shared: Arc<Shared>,
    wait: bool,
    /// Somebody waits, and it was said why.
    told: bool,
}

impl FullDisk {
    /// `wait`: false makes a full disk an error.
    pub fn new(disk: Arc<dyn Disk>, shared: Arc<Shared>, wait: bool) -> FullDisk {
        FullDisk { disk, shared, wait, told: false }
    }

    /// What shows others that the disk works.
    pub fn progress(&self) -> &AtomicU64 {
        self.shared.progress()
    }

    /// A purge that was asked for: it may be all that ever makes space.
    pub fn take_purge(&self) -> Option<Purge> {
        self.shared.take_purge()
    }

    /// Waits a moment after `error`, for want of space. False: the log is being closed and nobody waits for what waits
    /// here, or the disk is one that nobody can wait for.
    pub fn pause(&mut self, error: &LogError) -> bool {
        if !self.wait || self.shared.is_closing() {
            return false;
        }
        if !std::mem::replace(&mut self.told, true) {
            ::log::error!("{error}; until then nothing new is acknowledged by this node");
        }
        self.disk.pause(PAUSE)
    }

    /// What waited is done.
    pub fn ended(&mut self) {
        if std::mem::take(&mut self.told) {
            ::log::warn!("there is space again: the log goes on");
        }
    }
}
