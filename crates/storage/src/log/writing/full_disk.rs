//! Waiting while the disk is full. Acknowledged entries are safe, and pending ones are acknowledged once there is
//! space.
//!
//! Creating or growing an unused segment and writing the index file take new space on every file system. Records and
//! META overwrite allocated blocks, which takes new space only where blocks are copied on write: on btrfs, and on XFS
//! while a copy of the file shares them.
//!
//! A sync is never repeated by itself, because the kernel may show the pages of a failed one as written. A step waits
//! here only if each attempt writes again every byte that its sync is to make durable.
//!
//! So a batch, META or a repair is written again from memory. A sync of bytes that have left the memory is final even
//! here.
//!
//! A purge does not wait with a batch, because the log itself may have filled the disk. The purged entries were durable
//! before the batch was begun. Where blocks are copied on write the purge waits too, as it writes META: something other
//! than the log must free the first blocks.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use super::helper::Helper;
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

    /// Repeats `overwrite` while it fails because the disk is full. Returns any other error, and this one too if
    /// waiting is not possible.
    ///
    /// No purge runs meanwhile. It would write META, and so need the same space.
    pub fn overwrite(
        &mut self,
        helper: &mut Helper,
        mut overwrite: impl FnMut() -> Result<(), LogError>,
    ) -> Result<(), LogError> {
        let mut result = overwrite();
        while let Some(error) = result.as_ref().err().filter(|error| error.is_for_want_of_space()) {
            helper.give_up_free();
            if !self.pause(error) {
                break;
            }
            result = overwrite().inspect(|()| self.ended());
        }
        result
    }

    /// Called when the step that waited has succeeded.
    pub fn ended(&mut self) {
        if std::mem::take(&mut self.told) {
            ::log::info!("there is space again: the log goes on");
        }
    }
}
