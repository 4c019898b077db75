//! The sync thread: takes everything that is queued, writes it as one batch, syncs once and notifies the caller.

use std::sync::Arc;

use super::queue::{Shared, Task};
use super::unrepaired::Unrepaired;
use super::writer::LogWriter;
use crate::log::error::LogError;
use crate::log::{SharedNotify, lock};

/// The side of the log that writes: owner of the files, fed through `Shared`.
pub struct Syncer {
    pub shared: Arc<Shared>,
    pub writer: LogWriter,
    pub corrupt_entries: Arc<Unrepaired>,
    pub notify: SharedNotify,
}

impl Syncer {
    /// Runs the sync thread until the log is closed or a write fails.
    pub fn run(mut self) {
        if let Err(error) = self.write_all() {
            self.fail(error);
        }
    }

    fn write_all(&mut self) -> Result<(), LogError> {
        while let Some(task) = self.shared.next_task(self.writer.needs_maintenance()) {
            self.perform(task)?;
            self.writer.maintain()?;
        }
        self.writer.close()
    }

    pub fn perform(&mut self, task: Task) -> Result<(), LogError> {
        let Some(_work) = self.writer.begin_work() else { return Ok(()) };
        if let Some(error) = self.shared.failure() {
            return Err(error.clone());
        }
        match task {
            Task::Write(batch) => {
                let id = batch.last().expect("a batch is not empty").id;
                self.writer.write_batch(&batch, self.shared.fsync())?;
                self.corrupt_entries.set_durable_place(self.writer.durable_place());
                self.shared.publish(&mut self.writer.placements, &mut self.writer.new_segments, id);
                // The batch is freed before the notification, so that the raft thread never waits for that.
                drop(batch);
                (self.notify)();
            }
            Task::Purge(purge) => self.writer.purge(purge)?,
            Task::Mend(mends) => {
                self.writer.mend(mends.iter().map(|mend| &mend.rewrite))?;
                let ended = mends.iter().filter(|mend| self.corrupt_entries.mended(mend)).count();
                if ended > 0 {
                    (self.notify)();
                }
            }
            Task::Secrets(secrets) => {
                let result = self.writer.store_secrets(secrets)?;
                *lock(&self.shared.stored_secrets) = Some(result);
                (self.notify)();
            }
            Task::Erase(erasure) => {
                if let Some(end) = self.writer.begin_erasure(&erasure)? {
                    self.corrupt_entries.set_durable_place(self.writer.durable_place());
                    let id = self.shared.durable()?;
                    self.shared.publish(&mut self.writer.placements, &mut self.writer.new_segments, id);
                    erasure.ended(end);
                }
                (self.notify)();
            }
            Task::Maintain => {}
        }
        Ok(())
    }

    pub fn fail(&self, error: LogError) {
        self.shared.fail(error);
        (self.notify)();
    }
}
