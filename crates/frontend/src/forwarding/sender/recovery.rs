//! Batches whose connections were lost. Such a batch is *in doubt*, and its writers wait until the log has the outcome.
//!
//! The log is final for a batch once an entry of a later term is committed. While the leader stays, it is asked to close the
//! connection, and logs that.

use super::Sender;
use super::batch::{ForwardedBatch, Part};
use super::outcome::{Outcome, Replies};
use super::receipts::{Answer, InDoubtBatch, Verdict};
use super::sending::Target;
use crate::forwarding::command::encode;
use crate::forwarding::host::{Disconnect, Effect, Handles, Host};
use bytes::Bytes;
use redisraft_consensus::Term;
use redisraft_model::bridge::ToLinks;
use redisraft_model::records::receipts::Logged;
use std::collections::BTreeMap;
use std::time::Duration;

/// A client in doubt waits this much longer than `leader-wait-ms`. Unlike a refusal, its disconnection may lose work.
pub(super) const GRACE: Duration = Duration::from_secs(10);
/// The interval between requests that the leader close the connection of a batch in doubt.
const CLOSING_PERIOD: Duration = Duration::from_millis(100);
/// The client id for batches of `RAFT.FORWARD CLOSE`. No real client has this id, so their replies are
/// discarded.
const THIS_NODE: u64 = 0;

#[derive(Default)]
pub(super) struct Recovery {
    /// The batches in doubt. All clients of such a batch may have gone by now.
    in_doubt_batches: Vec<u64>,
    /// The term of the last committed entry, and this node's origin when it learnt that.
    term: (u64, Term),
    /// The number of the last batch of `CLOSE` requests.
    closing: u64,
    next_closing_at: Duration,
}

impl Recovery {
    pub fn has_batches_in_doubt(&self) -> bool {
        !self.in_doubt_batches.is_empty()
    }

    fn is_final(&self, batch: &ForwardedBatch) -> bool {
        let (origin, term) = self.term;
        batch.receipts.is_closed()
            || batch.receipts.name.is_some_and(|name| name.origin == origin && batch.term < term)
    }
}

/// Reconstructs a client's outcomes from the log: the replies that the connection would have delivered, and what
/// happens to the client's other commands. `has_hung_up`: see P14.
fn outcomes(batch: &ForwardedBatch, part: &Part, verdict: &Verdict, has_hung_up: bool) -> Vec<Outcome> {
    // A client that has hung up gets no replies, because the server would then read the commands left in its socket.
    let presence = if has_hung_up { Err(Disconnect::HungUp) } else { Ok(()) };
    let write = batch.next_write(part, verdict.replies);
    if let Err(reason) = presence.and(write.map_or(Ok(()), |position| verdict.check(position))) {
        return vec![Outcome::Unknown(reason)];
    }
    let start = verdict.answers.partition_point(|(position, _)| *position < part.unanswered.start);
    let answers = verdict.answers[start..].iter().take_while(|(position, _)| *position < part.unanswered.end);
    let outcome = |(position, answer): &(usize, Answer)| match answer.clone() {
        Answer::Note(words) => Outcome::Note(words),
        Answer::Reply(reply) => {
            Outcome::Replies { position: *position, replies: Replies { all: [reply].into(), range: 0..1 } }
        }
    };
    let rest = (verdict.replies < part.unanswered.end).then_some(Outcome::WithoutEffect);
    answers.map(outcome).chain(rest).collect()
}

impl<H: Handles> Sender<H> {
    /// The connection has ended while it had a tagged batch. Reads are sent again at once.
    pub(super) fn on_lost(&mut self, host: &mut impl Host<H>, number: u64, in_doubt: InDoubtBatch) {
        let batch = self.batches.get_mut(&number).expect("a connection carries it");
        batch.receipts.in_doubt = Some(in_doubt);
        let parts: Vec<_> = batch.waiting().map(|part| (part.client, batch.only_reads(part))).collect();
        self.connections.spend(batch.connection);
        self.leave_connection(host, number);
        self.keeping(number, |sender| {
            for (client, only_reads) in parts {
                sender.deliver(host, client, number, Outcome::Lost);
                if only_reads {
                    sender.drop_part(host, number, client);
                    sender.deliver(host, client, number, Outcome::WithoutEffect);
                }
            }
        });
        self.recovery.in_doubt_batches.push(number);
    }

    /// Handles the receipts, gaps and terms that were read from the committed log.
    pub fn logged(&mut self, host: &mut impl Host<H>, logged: Vec<Logged>) {
        for record in logged {
            match record {
                Logged::Receipt(receipt) => {
                    if let Some(batch) = self.batches.get_mut(&receipt.client) {
                        batch.receipts.add(receipt);
                    }
                }
                Logged::Gap => self.batches.values_mut().for_each(|batch| batch.receipts.note_gap()),
                Logged::Split { turn, is_over } => {
                    self.batches.values_mut().for_each(|batch| batch.receipts.note_split(turn, is_over))
                }
                Logged::Term(term) => {
                    self.recovery.term = (host.receipts().origin(), term);
                    self.abandon_connections(host, term);
                }
            }
        }
    }

    /// Ends the connections of terms before `term`, because a leader that has vanished closes none. A connection with
    /// a batch that needs the former leader's answer stays open, and the usual timeout for former leaders applies.
    fn abandon_connections(&self, host: &mut impl Host<H>, term: Term) {
        let mut stays_open = BTreeMap::<u64, bool>::new();
        for (number, batch) in &self.batches {
            if batch.term < term && self.connections.carries(batch.connection, *number) {
                *stays_open.entry(batch.connection).or_default() |= self.needs_former_leader(batch);
            }
        }
        for (client, _) in stays_open.into_iter().filter(|(_, stays_open)| !stays_open) {
            host.carry_out(Effect::TellRaft(ToLinks::Abandon { client }));
        }
    }

    /// Whether abandoning the batch would fail a command that a live former leader can still save:
    ///
    /// * A begun command has no logged reply. The leader may yet send a reply that a module has delayed.
    /// * A command would be refused after one more lost connection (P16). The log does not announce a hand-over to
    ///   every batch, but a leader that has handed over answers the command or sends it back.
    fn needs_former_leader(&self, batch: &ForwardedBatch) -> bool {
        let clients = batch.waiting().filter_map(|part| self.clients.get(&part.client));
        let mut sent = clients.flat_map(|client| client.pipeline.iter().take(client.pipeline.sent()));
        batch.receipts.lacks_reply(batch.answered())
            || sent.any(|command| command.bookkeeping.is_last_attempt(batch.term))
    }

    /// Resolves each batch in doubt for which the log is final or the wait has timed out. Asks the leader to close the
    /// connections of the other batches.
    pub(super) fn recover(&mut self, host: &mut impl Host<H>) {
        if !self.recovery.has_batches_in_doubt() {
            return;
        }
        let now = host.now();
        for number in std::mem::take(&mut self.recovery.in_doubt_batches) {
            let Some(batch) = self.batches.get_mut(&number).filter(|batch| batch.waiting().next().is_some())
            else {
                continue;
            };
            let since = batch.receipts.in_doubt.as_ref().expect("it is in doubt").since;
            // A node that was removed and has joined again has a new origin, and reads no receipts for the old origin.
            let has_rejoined =
                batch.receipts.name.is_some_and(|name| name.origin != host.receipts().origin());
            if has_rejoined {
                batch.receipts.note_gap();
            }
            let verdict = (has_rejoined || self.recovery.is_final(batch)).then(|| batch.receipts.settle());
            if verdict.is_none() && now < since + host.leader_wait() + GRACE {
                self.recovery.in_doubt_batches.push(number);
                continue;
            }
            let mut settled = Vec::new();
            for part in batch.take_waiting() {
                let outcomes = match &verdict {
                    Some(verdict) => {
                        let has_hung_up = self.clients.get_mut(&part.client).is_some_and(|client| {
                            client.is_interrupted |= batch.term != host.status().term;
                            client.check_presence(host).is_err()
                        });
                        outcomes(batch, &part, verdict, has_hung_up)
                    }
                    None => vec![Outcome::Unknown(Disconnect::TimedOut)],
                };
                settled.extend(outcomes.into_iter().map(|outcome| (part.client, outcome)));
            }
            self.keeping(number, |sender| {
                for (client, outcome) in settled {
                    sender.counts.recovered += u64::from(matches!(outcome, Outcome::Replies { .. }));
                    sender.deliver(host, client, number, outcome);
                }
            });
        }
        self.ask_for_closings(host, now);
    }

    /// Sends the `CLOSE` requests that are due. The replies are ignored, because the log shows the result.
    fn ask_for_closings(&mut self, host: &mut impl Host<H>, now: Duration) {
        let (status, recovery) = (host.status(), &mut self.recovery);
        let is_due = !self.batches.contains_key(&recovery.closing) && now >= recovery.next_closing_at;
        let Some(target) = Target::of(host, &status).filter(|_| is_due) else { return };
        let closing = |number| {
            let ForwardedBatch { receipts, .. } =
                self.batches.get(number).filter(|batch| batch.term == status.term)?;
            let name = receipts.name_in_doubt()?.to_string();
            Some(encode(&[b"RAFT.FORWARD", b"CLOSE", &receipts.in_doubt.as_ref()?.nonce, name.as_bytes()]))
        };
        let commands: Vec<Bytes> = recovery.in_doubt_batches.iter().filter_map(closing).collect();
        if !commands.is_empty()
            && let Some(number) = self.send_own(host, THIS_NODE, commands, &target, false)
        {
            (self.recovery.closing, self.recovery.next_closing_at) = (number, now + CLOSING_PERIOD);
        }
    }
}
