//! Follows the committed log for the receipts of the batches that this node has forwarded. See `model/records/receipts.rs`.
//!
//! * P12 While receipts are awaited, every committed entry is read in order, or a gap is reported.

use super::log_view::LogView;
use super::studies::{Parts, Studies, Work};
use crate::{Fatal, World};
use redisraft_consensus::Index;
use redisraft_model::records::receipts::{Logged, Scanner};
use redisraft_storage::log::LogError;

/// The work of one turn.
pub(super) const TURN_STEPS: usize = 1 << 20;

pub(crate) struct ReceiptReader {
    scanner: Scanner,
    /// The last entry that was read or passed over.
    passed: Index,
    /// The last turn has left entries that it could have read.
    is_behind: bool,
    studies: Studies<0, Parts>,
}

impl ReceiptReader {
    pub fn new(origin: u64) -> ReceiptReader {
        ReceiptReader {
            scanner: Scanner::new(origin),
            passed: 0,
            is_behind: false,
            studies: Studies::default(),
        }
    }

    pub fn deadline_us(&self) -> u64 {
        if self.is_behind { 0 } else { self.studies.deadline_us() }
    }

    pub(super) fn turn<W: World>(
        &mut self,
        log: &LogView<W>,
        are_awaited: bool,
    ) -> Result<Vec<Logged>, Fatal> {
        let (commit, mut found) = (log.raft.commit(), Vec::new());
        self.is_behind = false;
        if !self.studies.is_empty() {
            self.studies.tidy(log);
        }
        if !are_awaited {
            self.passed = self.passed.max(commit);
            return Ok(found);
        }
        if self.passed < log.first_index() - 1 {
            self.passed = log.first_index() - 1;
            found.push(Logged::Gap);
        }
        // The entries that were passed over may have begun a term.
        log.raft.term_at(self.passed).into_iter().for_each(|term| self.scanner.read(term, &[], &mut found));
        let mut work = Work::up_to(TURN_STEPS);
        while self.passed < commit && !work.is_spent() {
            let parts = match self.studies.get(log, self.passed + 1, &mut work, |entry, _| Parts::of(entry)) {
                Ok(Some(studied)) => studied.result,
                // A turn follows when the entry is ready, or has been repaired.
                Ok(None) | Err(LogError::Damaged(_)) => return Ok(found),
                Err(error) => return Err(error.into()),
            };
            self.scanner.read(parts.term, &parts.control_records, &mut found);
            work.done += parts.control_records.len();
            self.passed += 1;
        }
        self.is_behind = self.passed < commit;
        Ok(found)
    }
}
