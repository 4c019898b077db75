//! Turns the raft thread's report on a batch into an outcome for each client of that batch.

use super::Sender;
use super::batch::{ForwardedBatch, Part, Share};
use super::flow::Paused;
use super::outcome::Outcome;
use super::receipts::InDoubtBatch;
use crate::clients::reserved_connections::REFUSAL as FULL;
use crate::forwarding::host::{Disconnect, Effect, Handles, Host};
use bytes::Bytes;
use redisraft_model::bridge::ToLinks;
use redisraft_net::{BatchOutcome, Forwarded, ReplySize};

impl<H: Handles> Sender<H> {
    /// Handles the raft thread's report on a batch. The report is ignored if no client waits for the batch any more.
    pub fn answered(&mut self, host: &mut impl Host<H>, report: Forwarded) {
        let Forwarded { client: connection, number, outcome } = report;
        if !self.connections.carries(connection, number) {
            return;
        }
        if !matches!(outcome, BatchOutcome::Paused { .. }) {
            self.flow.note_report(connection, host.now());
        }
        let batch = self.batches.get_mut(&number).expect("a connection carries it");
        let (node, term) = (batch.node, batch.term);
        let outcome = match outcome {
            BatchOutcome::Replies(replies) => return self.on_replies(host, number, replies),
            BatchOutcome::Paused { size } => return self.on_paused(host, number, size),
            BatchOutcome::InDoubt { nonce } => {
                return self.on_lost(host, number, InDoubtBatch { nonce, since: host.now() });
            }
            BatchOutcome::Note(words) => {
                let position = batch.answered();
                return self.deliver_to(
                    host,
                    number,
                    |part| part.unanswered.contains(&position),
                    Outcome::Note(words),
                );
            }
            BatchOutcome::Poisoned { position, harm } => {
                let is_poison = |part: &Part| position.is_none_or(|at| part.has(at));
                return self.deliver_to(host, number, is_poison, Outcome::Poisoned(harm));
            }
            BatchOutcome::CutShort => {
                return self.end_batch(host, number, |part| Outcome::CutShort { answered: part.answered });
            }
            BatchOutcome::CannotShare => {
                self.leadership.cannot_share = Some(term);
                Outcome::Unsupported
            }
            BatchOutcome::CannotSwitch => {
                self.leadership.cannot_switch = Some(term);
                Outcome::Unsupported
            }
            BatchOutcome::Elsewhere { stream_ids } => Outcome::Elsewhere { stream_ids },
            BatchOutcome::Declined => Outcome::Declined,
            BatchOutcome::Refused(reason) => {
                let can_wait =
                    reason.starts_with(FULL) && self.connections.pool.note_full(connection, node, host.now());
                if can_wait { Outcome::Full } else { Outcome::Refused(reason) }
            }
            BatchOutcome::NotSent(reason) => {
                log::debug!("forwarded batch {number} did not reach the leader: {reason}");
                Outcome::NotSent
            }
            BatchOutcome::Unknown(reason) => {
                log::debug!("lost the connection of forwarded batch {number}: {reason}");
                Outcome::Unknown(Disconnect::NoReceipts)
            }
        };
        self.connections.spend(connection);
        self.end_batch(host, number, |_| outcome.clone());
    }

    fn deliver_to(
        &mut self,
        host: &mut impl Host<H>,
        number: u64,
        is_one: impl Fn(&Part) -> bool,
        outcome: Outcome,
    ) {
        let clients: Vec<u64> =
            self.batches[&number].waiting().filter(|part| is_one(part)).map(|part| part.client).collect();
        clients.into_iter().for_each(|client| self.deliver(host, client, number, outcome.clone()));
    }

    fn on_replies(&mut self, host: &mut impl Host<H>, number: u64, replies: Vec<Bytes>) {
        let batch = self.batches.get_mut(&number).expect("a connection carries it");
        let (shares, connection) = (batch.divide(replies), batch.connection);
        if batch.is_answered() {
            self.leave_connection(host, number);
        }
        self.keeping(number, |sender| {
            for Share { client, outcome, is_long } in shares {
                if is_long {
                    sender.long_readers.add(client, host.now());
                }
                sender.deliver(host, client, number, outcome);
            }
        });
        self.close_if_unwanted(host, connection);
    }

    /// Gives each client that still waits its last outcome.
    fn end_batch(&mut self, host: &mut impl Host<H>, number: u64, outcome: impl Fn(&Part) -> Outcome) {
        let batch = self.batches.get_mut(&number).expect("a connection carries it");
        let (parts, connection) = (batch.take_waiting(), batch.connection);
        self.leave_connection(host, number);
        self.keeping(number, |sender| {
            parts.iter().for_each(|part| sender.deliver(host, part.client, number, outcome(part)))
        });
        self.close_if_unwanted(host, connection);
    }

    /// Detaches the batch from its connection, which will deliver no more replies to that batch.
    pub(super) fn leave_connection(&mut self, host: &mut impl Host<H>, number: u64) {
        let connection = self.batches[&number].connection;
        self.connections.end_batch(connection, number);
        self.release_if_unused(host, connection);
    }

    /// Keeps a batch while `work` runs, which may disconnect its last client. Then removes the batch if it is over.
    pub(super) fn keeping(&mut self, number: u64, work: impl FnOnce(&mut Self)) {
        self.batches.entry(number).and_modify(|batch| batch.held += 1);
        work(self);
        self.batches.entry(number).and_modify(|batch| batch.held -= 1);
        self.remove_if_over(number);
    }

    pub(super) fn remove_if_over(&mut self, number: u64) {
        let is_over = |batch: &ForwardedBatch| {
            batch.held == 0
                && batch.waiting().next().is_none()
                && !self.connections.carries(batch.connection, number)
        };
        if self.batches.get(&number).is_some_and(is_over) {
            self.batches.remove(&number);
        }
    }

    /// The client waits for no further reply to this batch.
    pub(super) fn drop_part(&mut self, host: &mut impl Host<H>, number: u64, client: u64) {
        let Some(batch) = self.batches.get_mut(&number) else { return };
        batch.drop_part(client);
        let connection = batch.connection;
        self.close_if_unwanted(host, connection);
        self.remove_if_over(number);
    }

    /// Closes a connection whose remaining replies nobody waits for. The leader then drops what it has not executed.
    fn close_if_unwanted(&mut self, host: &mut impl Host<H>, connection: u64) {
        // A batch that is still being filled is not in `batches` yet, and counts as wanted.
        let is_wanted =
            |number: &u64| self.batches.get(number).is_none_or(|batch| batch.waiting().next().is_some());
        let numbers = self.connections.batches(connection);
        if numbers.is_empty() || numbers.iter().any(is_wanted) {
            return;
        }
        self.connections.spend(connection);
        for number in numbers {
            self.leave_connection(host, number);
            self.remove_if_over(number);
        }
    }

    /// The connection has read its share of replies, and waits to be resumed. A slow reader of the current reply must
    /// not delay other clients (P22). So clients with only reads outstanding move to another connection, and this
    /// connection is resumed for clients with writes.
    fn on_paused(&mut self, host: &mut impl Host<H>, number: u64, size: ReplySize) {
        let (batch, now) = (&self.batches[&number], host.now());
        let (connection, part) = (batch.connection, batch.next_part().expect("a reply has a command"));
        let client = part.client;
        if size == ReplySize::Short && !batch.has_long_replies(part) && self.flow.has_room(client, now) {
            return host.carry_out(Effect::TellRaft(ToLinks::Resume { client: connection }));
        }
        if batch.waiting().any(|part| part.client == client) {
            self.long_readers.add(client, now);
        }
        self.connections.stop_sharing(connection);
        let mut waiting = Vec::new();
        for number in self.connections.batches(connection) {
            let batch = &self.batches[&number];
            waiting.extend(batch.waiting().map(|part| (number, part.clone(), batch.only_reads(part))));
        }
        let is_urgent = waiting
            .iter()
            .any(|(other, part, only_reads)| !only_reads && (*other, part.client) != (number, client));
        if is_urgent {
            self.flow.pause(Paused { client, connection, size, is_urgent });
        }
        for (other, part, only_reads) in waiting {
            if (other, part.client) == (number, client) && !is_urgent {
                self.deliver(host, client, number, Outcome::Paused { connection, size });
            } else if only_reads {
                self.keeping(other, |sender| {
                    sender.drop_part(host, other, part.client);
                    sender.deliver(host, part.client, other, Outcome::CutShort { answered: part.answered });
                });
            }
        }
    }
}
