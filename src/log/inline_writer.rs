//! The work of the log's threads, done step by step for a caller that has only one thread, such as the simulator.

use std::sync::Arc;

use super::disk::Guard;
use super::error::LogError;
use super::scrub::Scrub;
use super::writing::sync_thread::Syncer;

/// The threads of a log, for a program that has only one: whatever they would do is done in `run_once`. Dropping it
/// is a crash: what was not written is lost.
pub struct InlineWriter {
    syncer: Syncer,
    scrub: Scrub,
    closed: bool,
    /// Released with the log's, when both are gone.
    _lock: Arc<Guard>,
}

impl InlineWriter {
    pub(super) fn new(syncer: Syncer, scrub: Scrub, lock: Arc<Guard>) -> InlineWriter {
        InlineWriter { syncer, scrub, closed: false, _lock: lock }
    }

    /// Writes and syncs the next batch; without one, does what is due by the disk's clock; without that, what the
    /// helper or the scrubber would do. After the [`Log`](super::Log) was dropped, closes the files. False: there is nothing to do now.
    ///
    /// An error is told by [`Log::durable`](super::Log::durable); nothing is done after it.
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
