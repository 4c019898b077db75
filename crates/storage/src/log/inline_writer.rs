//! The work of the log's threads, done step by step for a caller that has only one thread, such as the simulator.

use std::sync::Arc;

use super::disk::Guard;
use super::error::LogError;
use super::scrub::Scrub;
use super::writing::sync_thread::Syncer;

/// Stands in for the threads of a log: `run_once` does their work. Dropping it acts like a crash and loses unwritten
/// requests.
pub struct InlineWriter {
    syncer: Syncer,
    scrub: Scrub,
    closed: bool,
    /// The directory lock, released when both the log and this writer are dropped.
    _lock: Arc<Guard>,
}

impl InlineWriter {
    pub(super) fn new(syncer: Syncer, scrub: Scrub, lock: Arc<Guard>) -> InlineWriter {
        InlineWriter { syncer, scrub, closed: false, _lock: lock }
    }

    /// Does the first of these that is due: write and sync a batch, do periodic syncs, run the helper or the scrubber.
    /// Closes the files after the [`Log`](super::Log) was dropped. Returns `false` if there was nothing to do.
    ///
    /// [`Log::durable`](super::Log::durable) reports errors. No work is done after an error.
    pub fn run_once(&mut self) -> bool {
        if self.closed || self.syncer.shared.failure().is_some() {
            return false;
        }
        match self.step() {
            Ok(worked) => worked,
            Err(error) => {
                self.syncer.fail(error);
                true
            }
        }
    }

    fn step(&mut self) -> Result<bool, LogError> {
        let (task, closing) = self.syncer.shared.poll_task();
        let worked = task.is_some();
        if let Some(task) = task {
            self.syncer.perform(task)?;
        }
        let writer = &mut self.syncer.writer;
        if writer.maintain()? || worked || writer.help() || self.scrub.step() {
            return Ok(true);
        }
        if closing {
            writer.close()?;
            self.closed = true;
        }
        Ok(closing)
    }
}
