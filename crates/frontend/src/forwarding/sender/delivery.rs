//! Applies an outcome to a client: passes replies on, or prepares its commands to be sent again.

use super::Sender;
use super::catch_up::Held;
use super::client::Client;
use super::flow::Paused;
use super::outcome::Outcome;
use super::pipeline::Refusal;
use super::pool::Purpose;
use super::sending::refusal;
use super::transaction::Verb;
use crate::clients::tracking::keeps_up;
use crate::forwarding::host::{Disconnect, Fact, Handles, Host};
use bytes::Bytes;
use redisraft_net::Harm;
use std::time::Duration;

/// How often a client's commands are sent again after a lost connection. A command may itself make the leader close the
/// connection, for example by exceeding a buffer limit.
const MAX_LOSSES: u32 = 3;
/// The client's backlog is not measured if the last replies of its pipeline are shorter than this.
const SHORT_REPLIES_BYTES: usize = 256;

impl<H: Handles> Sender<H> {
    /// Gives the client an outcome of batch `number`, unless this node must catch up first.
    pub(super) fn deliver(&mut self, host: &mut impl Host<H>, id: u64, number: u64, outcome: Outcome) {
        if !self.clients.get(&id).is_some_and(|client| client.batch == number && client.is_sending()) {
            return;
        }
        self.update(host, id, |sender, host, client| {
            if !client.settling.is_empty()
                && !matches!(outcome, Outcome::Poisoned(_) | Outcome::Paused { .. })
            {
                return sender.conclude_settling(host, client, outcome);
            }
            let Some(barrier) = barrier_for(host, client, &outcome) else {
                return sender.conclude(host, client, outcome);
            };
            client.held += 1;
            sender.batches.get_mut(&number).expect("its outcome is being delivered").held += 1;
            sender.catch_up.push(Held { client: id, batch: number, outcome, barrier }, host.now());
            Ok(())
        });
    }

    /// Delivers the outcomes that have waited for a barrier up to `passed`, or for too long.
    pub(super) fn release_held(&mut self, host: &mut impl Host<H>, passed: u64) {
        while !self.catch_up.is_empty() {
            let Sender { catch_up, clients, batches, .. } = self;
            let awaits_receipt = |held: &Held| match (&held.outcome, clients.get(&held.client)) {
                (Outcome::Replies { position, replies }, Some(client)) if host.status().gateway.is_some() => {
                    let receipts = &batches[&held.batch].receipts;
                    client.last_message(replies).is_some_and(|at| receipts.awaits_receipt(position + at))
                }
                _ => false,
            };
            let Some(Held { client, batch, outcome, .. }) = catch_up.take(passed, host.now(), awaits_receipt)
            else {
                return;
            };
            if self.clients.get(&client).is_some_and(|client| client.batch == batch && client.held > 0) {
                self.update(host, client, |sender, host, client| {
                    client.held -= 1;
                    sender.conclude(host, client, outcome)
                });
            }
            self.batches.get_mut(&batch).expect("it has had a held outcome").held -= 1;
            self.remove_if_over(batch);
        }
    }

    fn conclude(
        &mut self,
        host: &mut impl Host<H>,
        client: &mut Client<H>,
        outcome: Outcome,
    ) -> Result<(), Disconnect> {
        let now = host.now();
        match outcome {
            Outcome::Replies { replies, .. } => self.pass_on(host, client, &replies, now),
            Outcome::Note(words) => {
                client.pipeline.note(&words);
                Ok(())
            }
            Outcome::Paused { connection, size } => {
                if self.connections.carries(connection, client.batch) {
                    self.flow.pause(Paused { client: client.id, connection, size, is_urgent: false });
                }
                client.write_early(host, now);
                Ok(())
            }
            Outcome::Poisoned(harm) => {
                let (node, id) = (client.node, client.id);
                let what = match harm {
                    Harm::Stop => "has crashed or stalled in",
                    Harm::OversizedEffects => "cannot log the effects of",
                };
                log::warn!("node {node} {what} a command of client {id}, which is not sent again");
                client.report_poison(&mut self.scripts, harm);
                Ok(())
            }
            Outcome::CutShort { answered } => {
                if answered == 0 {
                    client.cuts += 1;
                } else {
                    client.pipeline.shorten_batches(answered);
                }
                client.send_again_at_once(host);
                Ok(())
            }
            Outcome::Unsupported => {
                client.send_again_at_once(host);
                Ok(())
            }
            failure => {
                match failure {
                    Outcome::Lost | Outcome::WithoutEffect => client.note_loss(now),
                    _ => client.is_interrupted = true,
                }
                self.conclude_failure(host, client, failure, now)
            }
        }
    }

    fn pass_on(
        &mut self,
        host: &mut impl Host<H>,
        client: &mut Client<H>,
        replies: &[Bytes],
        now: Duration,
    ) -> Result<(), Disconnect> {
        if client.pipeline.iter().take(replies.len()).any(|command| command.verb == Verb::Block) {
            self.shutdown.note_unblocked(now);
        }
        replies.iter().try_for_each(|reply| client.pass_on(host, &mut self.scripts, reply))?;
        self.pacing.note_replies();
        let (bytes, has_more) = (replies.iter().map(Bytes::len).sum(), client.pipeline.unanswered() > 0);
        if has_more {
            client.restart_wait(host);
        }
        if has_more || bytes >= SHORT_REPLIES_BYTES {
            self.measure_backlog(host, client.id, bytes, now);
        }
        Ok(())
    }

    /// Handles an outcome that has ended the connection.
    fn conclude_failure(
        &mut self,
        host: &mut impl Host<H>,
        client: &mut Client<H>,
        failure: Outcome,
        now: Duration,
    ) -> Result<(), Disconnect> {
        let waits_for_key = client.pipeline.first().is_some_and(|first| first.verb == Verb::Block);
        match failure {
            Outcome::Lost | Outcome::Unknown(_) if client.is_hung_up => Err(Disconnect::Shutdown),
            Outcome::Unknown(reason) => Err(reason),
            Outcome::Lost => {
                client.losses += 1;
                if !self.batches[&client.batch].receipts.is_handed_over {
                    client.suspect_sent_commands(now);
                }
                Ok(())
            }
            // This node has ended the connection itself, and will answer the command.
            Outcome::WithoutEffect if client.interruption().is_some() => {
                client.send_again_at_once(host);
                client.rewind(&mut self.scripts)
            }
            Outcome::WithoutEffect if client.losses > MAX_LOSSES => Err(Disconnect::Repeated),
            Outcome::WithoutEffect => {
                self.counts.resent += client.pipeline.sent() as u64;
                client.send_again_at_once(host);
                if waits_for_key {
                    client.attempts.stay_blocked();
                }
                client.rewind(&mut self.scripts)
            }
            Outcome::Elsewhere { stream_ids } => {
                client.attempts.discount_attempt(now);
                if waits_for_key {
                    client.attempts.stay_blocked();
                }
                let is_resolved = !waits_for_key || client.pipeline.resolve_ids(&stream_ids);
                client.retry(&mut self.scripts, now)?;
                let refusal = (!is_resolved).then(|| refusal(host));
                refusal.map_or(Ok(()), |refusal| client.refuse(host, &refusal))
            }
            Outcome::Declined => {
                let purpose = Purpose::of(&client.pipeline.first().expect("it was sent").forwarded_session);
                self.leadership.declined[purpose as usize] = Some((client.node, now));
                client.retry(&mut self.scripts, now)
            }
            Outcome::Full => {
                client.send_again_at_once(host);
                Ok(())
            }
            Outcome::Refused(reason) => {
                let refusal = Refusal::Error(reason);
                // The leader may lack only the database in which the batch begins.
                let refused = client.pipeline.in_first_session();
                (0..client.pipeline.take_back().min(refused)).try_for_each(|_| client.refuse(host, &refusal))
            }
            Outcome::NotSent => {
                client.attempts.discount_connecting(host.connection_timeout(), now);
                client.retry(&mut self.scripts, now)
            }
            _ => unreachable!("the connection goes on after any other outcome"),
        }
    }

    /// Handles the outcome of a batch that settles scripts (`script_cache.rs`). Such a batch is safe to repeat, and
    /// does not use the connection of the client's transaction.
    fn conclude_settling(
        &mut self,
        host: &mut impl Host<H>,
        client: &mut Client<H>,
        outcome: Outcome,
    ) -> Result<(), Disconnect> {
        let (mut scripts, mut refusal) = (std::mem::take(&mut client.settling), None);
        match outcome {
            Outcome::Replies { replies, .. } => {
                let busy = replies.iter().find(|reply| reply.starts_with(b"-BUSY"));
                refusal = busy.map(|busy| String::from_utf8_lossy(&busy[1..]).trim_end().to_string());
                client.restart_wait(host);
                if refusal.is_some() {
                    self.drop_part(host, client.batch, client.id);
                } else {
                    // A leader that answers with an error is not asked again.
                    for (reply, script) in replies.iter().zip(scripts.drain(..replies.len())) {
                        self.scripts.learn_from_leader(script.hash, reply);
                        client.settle_script(&mut self.scripts, &script.hash);
                    }
                    client.settling = scripts;
                }
            }
            Outcome::Full => client.restart_wait(host),
            Outcome::Refused(reason) if scripts.iter().any(|script| script.body().is_some()) => {
                refusal = Some(reason)
            }
            // The leader probably has the script. A client that has a connection should not fail because a second
            // connection is refused.
            Outcome::Declined | Outcome::Refused(_) => {
                scripts.iter().for_each(|script| client.settle_script(&mut self.scripts, &script.hash))
            }
            _ => {
                client.attempts.discount_connecting(host.connection_timeout(), host.now());
                client.attempts.pause(host.now())
            }
        }
        refusal.map_or(Ok(()), |reason| client.refuse(host, &Refusal::Error(reason)))
    }
}

/// The barrier that the outcome must wait for, if it is held: see `catch_up.rs`.
fn barrier_for<H: Handles>(host: &mut impl Host<H>, client: &Client<H>, outcome: &Outcome) -> Option<u64> {
    let is_behind = client.held > 0;
    let Outcome::Replies { replies, .. } = outcome else { return is_behind.then_some(0) };
    // Behind a held outcome, the commands of these replies are not at the front of the pipeline yet.
    let writes = || is_behind || client.pipeline.iter().take(replies.len()).any(|it| it.bookkeeping.writes);
    let invalidates = host.is(Fact::HasTrackers) && writes();
    let publishes = is_behind || client.last_message(replies).is_some();
    let barrier =
        ((invalidates || publishes) && keeps_up(&host.status())).then(|| host.ask_for_barrier()).flatten();
    barrier.or((is_behind || publishes && host.status().gateway.is_some()).then_some(0))
}
