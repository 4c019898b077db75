//! Follows the committed log for the receipts of the batches that this node has forwarded. See `model/records/receipts.rs`.
//!
//! * P12 While receipts are awaited, every committed entry is read in order, or a gap is reported.

use super::log_view::LogView;
use crate::{Fatal, World};
use redisraft_consensus::Index;
use redisraft_model::records::receipts::{Logged, Scanner};
use redisraft_storage::log::Kind;

/// The work of one turn. An entry counts as [`ENTRY_BYTES`] longer than its payload.
pub(super) const TURN_BYTES: usize = 4 << 20;
pub(super) const ENTRY_BYTES: usize = 256;

pub(crate) struct ReceiptReader {
    scanner: Scanner,
    /// The last entry that was read or passed over.
    passed: Index,
    /// The last turn has left entries that it could have read.
    is_behind: bool,
}

impl ReceiptReader {
    pub fn new(origin: u64) -> ReceiptReader {
        ReceiptReader { scanner: Scanner::new(origin), passed: 0, is_behind: false }
    }

    pub fn deadline_us(&self) -> u64 {
        if self.is_behind { 0 } else { u64::MAX }
    }

    pub(super) fn turn<W: World>(
        &mut self,
        log: &LogView<W>,
        are_awaited: bool,
    ) -> Result<Vec<Logged>, Fatal> {
        let (commit, mut found) = (log.raft.commit(), Vec::new());
        self.is_behind = false;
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
        for entry in
            log.read_committed(self.passed + 1..=commit, TURN_BYTES, ENTRY_BYTES)?.unwrap_or_default()
        {
            self.scanner.read(
                entry.term,
                if entry.kind == Kind::Normal { &entry.payload } else { &[] },
                &mut found,
            );
            (self.passed, self.is_behind) = (entry.index, entry.index < commit);
        }
        Ok(found)
    }
}
