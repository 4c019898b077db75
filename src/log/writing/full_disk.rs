//! Waiting while the disk is full. Acknowledged entries are safe, and pending ones are acknowledged once there is
//! space.
//!
//! Only steps that can be retried wait here: creating or growing an unused segment, and writing the index file. Records
//! go into preallocated space, so they never meet a full disk.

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
    /// Whether the current wait has been logged.
    told: bool,
}

impl FullDisk {
    /// `wait`: false makes a full disk an error.
    pub fn new(disk: Arc<dyn Disk>, shared: Arc<Shared>, wait: bool) -> FullDisk {
        FullDisk { disk, shared, wait, told: false }
    }

    /// The counter that shows other threads that the disk works.
    pub fn progress(&self) -> &AtomicU64 {
        self.shared.progress()
    }

    /// Takes a pending purge, which may be the only way to free space.
    pub fn take_purge(&self) -> Option<Purge> {
        self.shared.take_purge()
    }

    /// Pauses after `error`, a full disk. Returns `false` if the caller must give up: waiting is turned off, the log is
    /// being closed, or the disk cannot wait.
    pub fn pause(&mut self, error: &LogError) -> bool {
        if !self.wait || self.shared.is_closing() {
            return false;
        }
        if !std::mem::replace(&mut self.told, true) {
            ::log::error!("{error}; until then nothing new is acknowledged by this node");
        }
        self.disk.pause(PAUSE)
    }

    /// Called when the step that waited has succeeded.
    pub fn ended(&mut self) {
        if std::mem::take(&mut self.told) {
            ::log::info!("there is space again: the log goes on");
        }
    }
}
