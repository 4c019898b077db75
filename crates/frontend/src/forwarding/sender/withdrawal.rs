//! Ends the waits of blocking commands that no leader will end: see `wait.rs`.
//!
//! A command that is at a leader must be *withdrawn* first. A read is simply dropped. A pop may have taken an element, so
//! its client gets no nil until the leader or the log has told the outcome (P1). To get that outcome for a
//! `CLIENT UNBLOCK`, this node hangs up: the leader then drops the pop or has already answered it. The caller of
//! `CLIENT UNBLOCK` waits meanwhile, and gets 0 if the pop has won.

use super::Sender;
use super::outcome::Outcome;
use super::recovery::GRACE;
use super::reply_place::ReplyPlace;
use super::sending::Target;
use super::transaction::Verb;
use super::wait::Interruption;
use crate::dispatch::unblock::Unblock;
use crate::forwarding::host::{Disconnect, Effect, Handles, Host};
use redisraft_model::bridge::ToLinks;
use std::rc::Rc;
use std::time::Duration;

/// A hang-up is repeated, because it misses a connection that is not open yet.
const HANG_UP_PERIOD: Duration = Duration::from_millis(100);

/// A `CLIENT UNBLOCK` whose outcome is not known yet.
pub(super) struct Unblocking<H: Handles> {
    client: u64,
    interruption: Rc<Interruption>,
    /// The client that has sent it, unless that has its reply.
    caller: Option<(u64, H::Blocked)>,
    next_hang_up_at: Duration,
}

impl<H: Handles> Unblocking<H> {
    fn answer(&mut self, host: &mut impl Host<H>, is_unblocked: bool) {
        if let Some((caller, blocked)) = self.caller.take() {
            let reply = if is_unblocked { b":1\r\n" } else { b":0\r\n" };
            ReplyPlace::<H>::Blocked(blocked).fill(host, caller, &mut Vec::new(), reply);
        }
    }

    fn is_over(&self) -> bool {
        Rc::strong_count(&self.interruption) == 1
    }
}

impl<H: Handles> Sender<H> {
    /// The command that was just accepted has waited at this node's own server since `began`.
    pub fn continue_wait(&mut self, id: u64, began: Duration, has_found_nothing: bool) {
        let last = self.clients.get_mut(&id).and_then(|client| client.pipeline.commands().next_back());
        let Some(wait) = last.filter(|last| last.verb == Verb::Block).map(|last| last.bookkeeping.wait_mut())
        else {
            return;
        };
        wait.began_at(began);
        if has_found_nothing {
            wait.note_found_nothing();
        }
    }

    pub(in crate::forwarding) fn may_wait_for_key(&self, id: u64) -> bool {
        self.clients.get(&id).is_some_and(|client| client.pipeline.iter().any(|it| it.verb == Verb::Block))
    }

    /// `CLIENT UNBLOCK` of the calling client. Returns its result, or `None` if it is answered later.
    pub fn unblock(&mut self, host: &mut impl Host<H>, caller: u64, request: Unblock) -> Option<bool> {
        let Unblock { client, reason } = request;
        let found = self.clients.get_mut(&client);
        let command = found.and_then(|found| found.pipeline.commands().find(|it| it.verb == Verb::Block));
        let wait = command.map(|command| command.bookkeeping.wait_mut());
        let Some(wait) = wait.filter(|wait| wait.interruption.is_none()) else { return Some(false) };
        let interruption = Rc::new(Interruption { reason, has_ended_wait: false.into() });
        wait.interruption = Some(interruption.clone());
        let caller = host.block().map(|blocked| (caller, blocked));
        self.unblockings.push(Unblocking { client, interruption, caller, next_hang_up_at: host.now() });
        host.carry_out(Effect::TurnAgain);
        caller.is_none().then_some(true)
    }

    /// Withdraws each command that `CLIENT UNBLOCK` is to end, once the earlier commands of its client are answered.
    pub(super) fn withdraw_interrupted(&mut self, host: &mut impl Host<H>, now: Duration) {
        for at in 0..self.unblockings.len() {
            let Unblocking { client: id, next_hang_up_at, .. } = self.unblockings[at];
            if self.clients.get(&id).is_none_or(|client| client.interruption().is_none()) {
                continue;
            }
            self.withdraw_read(host, id);
            if self.connections.pool.leave_line(id) {
                self.due.push(id);
            } else if next_hang_up_at <= now && self.hang_up(host, id) {
                self.unblockings[at].next_hang_up_at = now + HANG_UP_PERIOD;
            }
        }
    }

    /// Ends the connection on which the client's first command waits. Returns whether there is one. Without receipts the
    /// outcome would stay unknown, so the command goes on waiting.
    fn hang_up(&mut self, host: &mut impl Host<H>, id: u64) -> bool {
        let Some(client) = self.clients.get_mut(&id).filter(|client| client.pipeline.sent() == 1) else {
            return false;
        };
        let Some(connection) = client.connection.filter(|it| self.connections.carries(*it, client.batch))
        else {
            return false;
        };
        if self.batches[&client.batch].receipts.name.is_none() {
            client.pipeline.first_wait().into_iter().for_each(|wait| wait.interruption = None);
            return false;
        }
        self.connections.spend(connection);
        host.carry_out(Effect::TellRaft(ToLinks::HangUp { client: connection }));
        true
    }

    /// Answers each `CLIENT UNBLOCK` whose command has ended, in whichever way.
    pub(super) fn answer_unblockings(&mut self, host: &mut impl Host<H>) {
        self.unblockings.retain_mut(|unblocking| {
            if unblocking.is_over() {
                unblocking.answer(host, unblocking.interruption.has_ended_wait.get());
            }
            !unblocking.is_over()
        });
    }

    /// No client may stay blocked through a change of role. The commands are still withdrawn.
    pub(super) fn release_unblockers(&mut self, host: &mut impl Host<H>) {
        self.answer_unblockings(host);
        self.unblockings.iter_mut().for_each(|unblocking| unblocking.answer(host, true));
    }

    /// Withdraws the commands that should have ended at a leader which is gone. A vanished host closes no connection.
    ///
    /// A read that cannot get nil then waits for a leader like any other command, unless it is `RAFT.WATCH`. The
    /// outcome of a pop is unknown, so its client is disconnected, and no sooner than if the leader had crashed.
    pub(super) fn withdraw_overdue(&mut self, host: &mut impl Host<H>, now: Duration) {
        let Some(missing_since) = self.leadership.missing_since().filter(|_| self.has_clients()) else {
            return;
        };
        if Target::of(host, &host.status()).is_some() {
            return;
        }
        let overdue = self.clients.values().filter(|it| it.is_overdue(now) || it.interruption().is_some());
        let mut overdue: Vec<u64> = overdue.map(|client| client.id).collect();
        overdue.sort_unstable();
        let waited_until = now.saturating_sub(host.leader_wait());
        for id in overdue {
            self.withdraw_read(host, id);
            let Some(client) = self.clients.get(&id) else { continue };
            let has_waited = client.is_overdue(waited_until) || client.interruption().is_some();
            if has_waited && waited_until >= missing_since + GRACE {
                self.deliver(host, id, client.batch, Outcome::Unknown(Disconnect::TimedOut));
            }
        }
    }

    /// Drops the client's first command from its batch, if that command is a read.
    fn withdraw_read(&mut self, host: &mut impl Host<H>, id: u64) {
        let Some(client) = self.clients.get(&id).filter(|it| it.pipeline.sent() == 1 && it.held == 0) else {
            return;
        };
        let number = client.batch;
        if client.pipeline.first().is_some_and(|first| !first.may_write) {
            self.keeping(number, |sender| {
                sender.drop_part(host, number, id);
                sender.deliver(host, id, number, Outcome::WithoutEffect);
            });
        }
    }
}
