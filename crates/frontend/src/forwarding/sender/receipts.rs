//! Collects the receipts of a batch from the log. They give the batch's outcome if its connection is lost.

use crate::forwarding::HAND_OVER;
use crate::forwarding::host::Disconnect;
use bytes::Bytes;
use redisraft_model::records::receipts::Receipt;
use redisraft_net::{Aside, BatchName};
use redisraft_resp::{Part, ReplyEnd, parse_part};
use std::time::Duration;

/// The connection of the batch has ended.
pub struct InDoubtBatch {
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

/// The answers to a lost batch, as reconstructed from the log.
pub struct Verdict {
    /// The logged answers, each with the position of its command.
    pub answers: Vec<(usize, Answer)>,
    /// The number of replies among them.
    pub replies: usize,
    /// No command from this position on has had an effect, unless a receipt is missing.
    begun: usize,
    has_gap: bool,
}

#[derive(Clone)]
pub enum Answer {
    Reply(Bytes),
    Note(Vec<Bytes>),
}

impl Verdict {
    /// Fails if the write at `position`, which has no logged reply, may have had an effect.
    pub fn check(&self, position: usize) -> Result<(), Disconnect> {
        match self.has_gap {
            true => Err(Disconnect::Gap),
            false if position < self.begun => Err(Disconnect::NoReply),
            false => Ok(()),
        }
    }
}

#[derive(Default)]
pub struct Receipts {
    /// Present if the batch has a tag.
    pub name: Option<BatchName>,
    pub in_doubt: Option<InDoubtBatch>,
    /// The leader has begun a planned hand-over while it had this batch.
    pub is_handed_over: bool,
    /// One record for each name that the batch may have. The full name is known only once the batch is in doubt, so
    /// receipts for a clone of this process are kept too, in separate records (P15).
    records: Vec<Record>,
    /// A receipt may be missing for good.
    has_gap: bool,
    /// The log ends within this turn of the leader, whose receipts come with its last entry.
    split_turn: Option<u64>,
}

impl Receipts {
    pub fn new(name: Option<BatchName>) -> Receipts {
        Receipts { name, ..Receipts::default() }
    }

    pub fn add(&mut self, receipt: Receipt) {
        self.is_handed_over |= receipt.is_last && receipt.number == HAND_OVER;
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
        Some(self.name?.on(&self.in_doubt.as_ref()?.nonce))
    }

    fn own_record(&self) -> Option<usize> {
        let name = self.name_in_doubt()?;
        self.records.iter().position(|record| record.number == name.number)
    }

    /// Whether the leader has closed the connection of a batch in doubt, and all its receipts are here.
    pub fn is_closed(&self) -> bool {
        self.own_record().is_some_and(|at| self.records[at].is_closed)
    }

    /// Whether a receipt for the command at `position` is still expected from the log.
    pub fn awaits_receipt(&self, position: usize) -> bool {
        let is_awaited = |record: &Record| !record.has_gap && record.begun <= position;
        self.name.is_some() && !self.has_gap && self.records.iter().all(is_awaited)
    }

    pub fn note_gap(&mut self) {
        self.has_gap = true;
    }

    pub fn note_split(&mut self, turn: u64, is_over: bool) {
        self.has_gap |= self.split_turn.is_some_and(|other| other != turn);
        self.split_turn = (!is_over).then_some(turn);
    }

    /// Whether the log counts a command as begun whose reply only its leader can still give. `answered` replies have come.
    pub fn lacks_reply(&self, answered: usize) -> bool {
        self.records.iter().any(|record| record.answers().max(answered) < record.begun)
    }

    /// Works out from the receipts what happened to a batch whose connection was lost. Call this only when the log can
    /// get no more receipts for the batch, or after [`Receipts::note_gap`].
    pub fn settle(&mut self) -> Verdict {
        let record = self.own_record().map(|at| self.records.swap_remove(at)).unwrap_or_default();
        let InDoubtBatch { nonce, .. } = self.in_doubt.take().expect("only a batch in doubt is settled");
        let has_gap = self.has_gap || record.has_gap || self.split_turn.is_some();
        let mut verdict = Verdict { answers: Vec::new(), replies: 0, begun: record.begun, has_gap };
        let mut output = Bytes::from(record.output);
        while let Ok(Some(length)) = ReplyEnd::default().find(&output) {
            let wrapped = output.split_to(length);
            // An empty answer may come from a surplus delimiter, so the later answers cannot be trusted (P24).
            let Ok(Some((Part::Bulk(content @ [_, ..]), _))) = parse_part(&wrapped) else { break };
            let answer = wrapped.slice_ref(content);
            match Aside::of(&answer, &nonce) {
                // The leader has executed nothing from here on.
                Some(Aside::Redirection(_) | Aside::Later) => {
                    return Verdict { begun: 0, has_gap: false, ..verdict };
                }
                Some(Aside::Note(words)) => verdict.answers.push((verdict.replies, Answer::Note(words))),
                None => {
                    verdict.answers.push((verdict.replies, Answer::Reply(answer)));
                    verdict.replies += 1;
                }
            }
        }
        verdict
    }
}
