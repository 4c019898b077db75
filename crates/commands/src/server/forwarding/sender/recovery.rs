//! The node that forwards: batches whose connections were lost. Their clients wait until the log has the outcome.
//!
//! The log is final for a batch once an entry of a later term is committed. While the leader stays, it is asked to close the
//! connection, and logs that.
//!
//! A command that has waited for a key since before the last member's upgrade would have no receipt. The leader is asked to
//! *recall* such commands: it sends them back, and they come again with a tag.

use super::client::Client;
use super::pipeline::{encode, Disconnect};
use super::receipts::Doubt;
use super::transaction::Verb;
use super::{leader, Follower};
use crate::consensus::Term;
use crate::link::{BatchOutcome, Forward, Forwarded, ForwardedSession};
use crate::model::bridge::ToLinks;
use crate::model::receipts::Logged;
use crate::server::forwarding::host::{Effect, Handles, Host};
use bytes::Bytes;
use std::rc::Rc;
use std::time::Duration;

/// A client in doubt waits this much longer than `leader-wait-ms`. Unlike a refusal, its disconnection may lose work.
const GRACE: Duration = Duration::from_secs(10);
/// The leader is asked to close a connection this often.
const CLOSING_PERIOD: Duration = Duration::from_millis(100);
/// A command may be the reason why the leader closes its connection, as by the limit of its buffers.
const MAX_LOSSES: u32 = 3;
/// A command may be on its way during a recall, so that is repeated.
const RECALLS: u8 = 20;
/// The borrower of the connection that carries the closings and recalls. No client has this id.
const THIS_NODE: u64 = 0;

#[derive(Default)]
pub(crate) struct Doubts {
    /// They may have gone, or have another batch by now.
    clients: Vec<u64>,
    /// The term of the last committed entry, and this node's origin when it learnt that.
    term: (u64, Term),
    closing: Option<Closing>,
    next_closing_at: Duration,
    /// How many more recalls may be asked for.
    recalls: u8,
}

/// The batch of closings that is under way.
struct Closing {
    connection: u64,
    number: u64,
    unanswered: usize,
}

impl Doubts {
    pub fn is_empty(&self) -> bool {
        self.clients.is_empty()
    }

    /// A command that may wait for a key was sent without a tag.
    pub fn note_untagged_wait(&mut self) {
        self.recalls = RECALLS;
    }

    fn is_final<H: Handles>(&self, client: &Client<H>) -> bool {
        let (origin, term) = self.term;
        client.flight.is_closed()
            || client.flight.name.is_some_and(|name| name.origin == origin && client.term < term)
    }
}

impl<H: Handles> Follower<H> {
    /// The connection with this nonce has ended while it had the client's tagged batch.
    pub(crate) fn doubt(
        &self,
        host: &impl Host<H>,
        client: &mut Client<H>,
        nonce: Bytes,
    ) -> Result<(), Disconnect> {
        client.note_loss(host.now());
        if client.flight.is_hung_up {
            return Err(Disconnect::Shutdown);
        }
        if !client.pipeline.sent_writes().any(|may_write| may_write) {
            return self.send_again(host, client);
        }
        client.flight.doubt = Some(Doubt { nonce, since: host.now() });
        self.doubts.borrow_mut().clients.push(client.id);
        Ok(())
    }

    /// The unanswered commands have had no effect. They look for a leader as new ones do.
    pub(crate) fn send_again(&self, host: &impl Host<H>, client: &mut Client<H>) -> Result<(), Disconnect> {
        if client.losses > MAX_LOSSES {
            return Err(Disconnect::Repeated);
        }
        self.resent.set(self.resent.get() + client.pipeline.take_back() as u64);
        client.restart_wait(host);
        if client.pipeline.first().is_some_and(|first| first.verb == Verb::Block) {
            client.attempts.stay_blocked();
        }
        client.rewind(&self.library)
    }

    /// Takes the news of the committed log.
    pub fn logged(&self, host: &mut impl Host<H>, logged: Vec<Logged>) {
        let mut clients = self.clients.borrow_mut();
        for news in logged {
            match news {
                Logged::Receipt(receipt) => {
                    if let Some(client) = clients.get_mut(&receipt.client).filter(|it| it.is_sending()) {
                        client.flight.add(receipt);
                    }
                }
                Logged::Gap => clients.values_mut().for_each(|client| client.flight.note_gap()),
                Logged::Split { turn, is_over } => {
                    clients.values_mut().for_each(|client| client.flight.note_split(turn, is_over))
                }
                Logged::Term(term) => {
                    self.doubts.borrow_mut().term = (host.receipts().origin(), term);
                    // A leader that has vanished closes no connection. One that lives may yet send a reply that a module
                    // has delayed, so for that it has the time of any former leader.
                    let outdated = clients.values().filter(|client| {
                        client.term < term && client.is_sending() && !client.flight.lacks_reply()
                    });
                    let mut connections: Vec<u64> = outdated.filter_map(Client::carrier).collect();
                    connections.sort_unstable();
                    for client in connections {
                        host.carry_out(Effect::TellRaft(ToLinks::Abandon { client }));
                    }
                }
            }
        }
    }

    /// Ends the doubts for which the log is final or the time is over, and asks the leader about the others.
    pub(crate) fn settle_doubts(&self, host: &mut impl Host<H>) {
        if self.doubts.borrow().is_empty() && self.doubts.borrow().recalls == 0 {
            return;
        }
        let (now, ids) = (host.now(), std::mem::take(&mut self.doubts.borrow_mut().clients));
        for id in ids {
            let mut clients = self.clients.borrow_mut();
            let Some(client) = clients.get_mut(&id) else { continue };
            let Some(since) = client.flight.doubt.as_ref().map(|doubt| doubt.since) else { continue };
            let settled = if self.doubts.borrow().is_final(client) {
                // After the replies the server would read the commands that a closed connection has left in its socket.
                let may_write: Vec<bool> = client.pipeline.sent_writes().collect();
                client.check_presence(host).and_then(|()| client.flight.settle(&may_write))
            } else if now < since + host.leader_wait() + GRACE {
                self.doubts.borrow_mut().clients.push(id);
                continue;
            } else {
                Err(Disconnect::TimedOut)
            };
            let (connection, number) = (client.connection.expect("it has carried the batch"), client.batch.0);
            drop(clients);
            match settled {
                Ok(outcomes) => {
                    let replies =
                        outcomes.iter().filter(|outcome| matches!(outcome, BatchOutcome::Replies(_)));
                    self.recovered.set(self.recovered.get() + replies.count() as u64);
                    for outcome in outcomes.into_iter().chain([BatchOutcome::WithoutEffect]) {
                        self.answered(host, Forwarded { client: connection, number, outcome });
                    }
                }
                Err(reason) => self.update(host, id, |_, _| Err(reason)),
            }
        }
        self.ask_for_closings(host, now);
    }

    fn ask_for_closings(&self, host: &mut impl Host<H>, now: Duration) {
        let (status, mut doubts) = (host.status(), self.doubts.borrow_mut());
        let is_due = doubts.closing.is_none() && now >= doubts.next_closing_at;
        let Some((node, address)) = leader(host, &status).filter(|_| is_due) else { return };
        let clients = self.clients.borrow();
        let closing = |id| {
            let Client { flight, .. } = clients.get(id).filter(|client| client.term == status.term)?;
            Some(encode(&[
                b"RAFT.FORWARD",
                b"CLOSE",
                &flight.doubt.as_ref()?.nonce,
                flight.name_in_doubt()?.to_string().as_bytes(),
            ]))
        };
        let mut commands: Vec<Bytes> = doubts.clients.iter().filter_map(closing).collect();
        if doubts.recalls > 0 && status.leader_gives_receipts {
            let is_untagged = |client: &Client<H>| client.flight.name.is_none() && client.pipeline.may_wait();
            doubts.recalls = if clients.values().any(is_untagged) { doubts.recalls - 1 } else { 0 };
            commands.extend((doubts.recalls > 0).then(|| encode(&[b"RAFT.FORWARD", b"RECALL"])));
        }
        let forwarded_session = ForwardedSession::publisher();
        let lend =
            || self.pool.borrow_mut().lend(THIS_NODE, &Rc::new(forwarded_session.clone()), node, false, now);
        let Some(connection) = (!commands.is_empty()).then(lend).flatten() else { return };
        let number = self.next_number();
        doubts.closing = Some(Closing { connection, number, unanswered: commands.len() });
        doubts.next_closing_at = now + CLOSING_PERIOD;
        host.carry_out(Effect::TellRaft(ToLinks::Forward(Forward {
            client: connection,
            number,
            node,
            address: address.into(),
            forwarded_session,
            commands,
            continues: false,
            tag: None,
        })));
    }

    /// Takes a report that no client awaits. What a closing has achieved is in the log.
    pub(crate) fn closings_answered(&self, host: &mut impl Host<H>, report: Forwarded) {
        let mut doubts = self.doubts.borrow_mut();
        let Some(closing) = doubts.closing.as_mut().filter(|closing| closing.number == report.number) else {
            return;
        };
        if let BatchOutcome::Paused { .. } = report.outcome {
            return host.carry_out(Effect::TellRaft(ToLinks::Resume { client: closing.connection }));
        }
        let is_clean = matches!(report.outcome, BatchOutcome::Replies(_));
        if let BatchOutcome::Replies(replies) = report.outcome {
            closing.unanswered -= replies.len();
        }
        if !is_clean || closing.unanswered == 0 {
            self.give_back(host, closing.connection, is_clean);
            doubts.closing = None;
        }
    }
}
