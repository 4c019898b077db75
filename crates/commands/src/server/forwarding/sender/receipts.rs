//! The node that forwards: what the log says of a client's batch, and what follows from that if its connection is lost.

use super::pipeline::Disconnect;
use crate::link::{Aside, BatchOutcome};
use crate::model::receipts::{BatchName, Receipt};
use crate::resp::ReplyEnd;
use crate::server::forwarding::output_copies::SHORT_BATCH_BYTES;
use bytes::Bytes;
use std::time::Duration;

/// The connection of the batch has ended.
pub struct Doubt {
    pub nonce: Bytes,
    pub since: Duration,
}

/// What the receipts with one name say.
#[derive(Default)]
struct Record {
    number: u64,
    begun: usize,
    output: Vec<u8>,
    has_gap: bool,
    is_closed: bool,
}

impl Record {
    fn add(&mut self, receipt: Receipt) {
        if receipt.is_last {
            self.is_closed = true;
        } else if receipt.offset == self.output.len() {
            self.begun = receipt.begun;
            self.output.extend_from_slice(&receipt.output);
        } else {
            self.has_gap = true;
        }
    }

    fn answers(&self) -> usize {
        let mut rest = &self.output[..];
        let answers = std::iter::from_fn(|| {
            rest = &rest[ReplyEnd::default().find(rest).ok()??..];
            Some(())
        });
        answers.count()
    }
}

#[derive(Default)]
pub struct Flight {
    /// Present if the batch has a tag.
    pub name: Option<BatchName>,
    /// The replies that the client has been given, and their length.
    pub answered: usize,
    pub answered_bytes: usize,
    pub doubt: Option<Doubt>,
    /// A shutdown has ended the wait of its blocking command, which must not be sent again.
    pub is_hung_up: bool,
    /// The full name of the batch is known only once it is in doubt. Until then the receipts of a clone's batch are kept
    /// too, apart from its own (P15).
    records: Vec<Record>,
    /// A receipt may be missing for good.
    has_gap: bool,
    /// The log ends within this turn of the leader, whose receipts come with its last entry.
    split_turn: Option<u64>,
}

impl Flight {
    pub fn new(name: Option<BatchName>) -> Flight {
        Flight { name, ..Flight::default() }
    }

    /// Whether the leader may have sent the rest of the batch back only because of the replies so far. That rest is sent
    /// again at once. If the leader had another reason, it sends that second batch back without any reply.
    pub fn is_long(&self) -> bool {
        // The leader counts the memory of the replies, which is up to a block of 20 KiB more than their length.
        self.answered_bytes >= SHORT_BATCH_BYTES / 4
    }

    /// Takes a receipt for any batch of this client.
    pub fn add(&mut self, receipt: Receipt) {
        if !self.name.is_some_and(|name| name.may_become(receipt.number)) {
            return;
        }
        let at =
            self.records.iter().position(|record| record.number == receipt.number).unwrap_or_else(|| {
                self.records.push(Record { number: receipt.number, ..Record::default() });
                self.records.len() - 1
            });
        self.records[at].add(receipt);
    }

    /// The name under which the batch was sent, if its connection has ended.
    pub fn name_in_doubt(&self) -> Option<BatchName> {
        Some(self.name?.on(&self.doubt.as_ref()?.nonce))
    }

    fn own_record(&self) -> Option<usize> {
        let name = self.name_in_doubt()?;
        self.records.iter().position(|record| record.number == name.number)
    }

    /// Whether the leader has closed the connection of a batch in doubt, and all its receipts are here.
    pub fn is_closed(&self) -> bool {
        self.own_record().is_some_and(|at| self.records[at].is_closed)
    }

    /// Whether the log has yet to show the unanswered command at `position`, and can be expected to.
    pub fn awaits_receipt(&self, position: usize) -> bool {
        let is_awaited = |record: &Record| !record.has_gap && record.begun <= self.answered + position;
        self.name.is_some() && !self.has_gap && self.records.iter().all(is_awaited)
    }

    pub fn note_gap(&mut self) {
        self.has_gap = true;
    }

    pub fn note_split(&mut self, turn: u64, is_over: bool) {
        self.has_gap |= self.split_turn.is_some_and(|other| other != turn);
        self.split_turn = (!is_over).then_some(turn);
    }

    /// Whether the log counts a command as begun whose reply only its leader can still give.
    pub fn lacks_reply(&self) -> bool {
        self.records.iter().any(|record| record.answers().max(self.answered) < record.begun)
    }

    /// What the connection would have brought, once the log is final. No command after these replies has had an effect.
    /// `may_write` tells that for each unanswered command of the batch.
    pub fn settle(&mut self, may_write: &[bool]) -> Result<Vec<BatchOutcome>, Disconnect> {
        let record = self.own_record().map(|at| self.records.swap_remove(at)).unwrap_or_default();
        let nonce = self.doubt.take().expect("only a batch in doubt is settled").nonce;
        let (mut output, mut outcomes) = (Bytes::from(record.output), Vec::new());
        let mut replies = 0;
        while let Ok(Some(length)) = ReplyEnd::default().find(&output) {
            let answer = output.split_to(length);
            let outcome = match Aside::of(&answer, &nonce) {
                Some(Aside::Redirection(_)) => return Ok(outcomes),
                Some(Aside::Note(words)) => BatchOutcome::Note(words),
                None => BatchOutcome::Replies(vec![answer]),
            };
            let is_new = (self.answered..self.answered + may_write.len()).contains(&replies);
            replies += usize::from(matches!(outcome, BatchOutcome::Replies(_)));
            outcomes.extend(is_new.then_some(outcome));
        }
        let mut unanswered =
            (self.answered..).zip(may_write).filter(|(at, writes)| *at >= replies && **writes);
        match unanswered.next() {
            Some(_) if self.has_gap || record.has_gap || self.split_turn.is_some() => Err(Disconnect::Gap),
            Some((at, _)) if at < record.begun => Err(Disconnect::NoReply),
            _ => Ok(outcomes),
        }
    }
}
