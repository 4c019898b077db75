//! The node that forwards: sends the commands of its clients to the leader's server, and gives them the replies.
//!
//! ```text
//!   a command --accept--> its client's pipeline --end of turn--> a batch --> a connection --> the leader
//!   its reply <--------- an outcome for each client <--------- a report on the batch, or its receipts in the log
//! ```
//!
//! [`Sender`] is a state machine. Each of its public methods is an event, and all its effects go through the [`Host`].
//!
//! | file | job |
//! |---|---|
//! | `mod.rs` | takes commands, and ends a turn |
//! | `sending.rs` | puts the commands that are due into batches |
//! | `reports.rs` | turns a report on a batch into an outcome for each of its clients |
//! | `delivery.rs` | applies an outcome to a client |
//! | `recovery.rs` | finds the outcomes of a lost batch in the log |
//! | `withdrawal.rs` | ends the waits of blocking commands that no leader will end |
//! | `shutdown.rs` | ends forwarding before this node stops |
//!
//! Each of the other files defines one type that the files above use.

mod attempts;
mod batch;
mod bookkeeping;
mod burst;
mod catch_up;
mod client;
mod connections;
mod delivery;
mod flow;
mod outcome;
mod pacing;
mod pipeline;
mod poison;
mod pool;
mod receipts;
mod recovery;
pub(super) mod replay;
mod reply_place;
mod reports;
pub(super) mod script_cache;
mod selections;
mod sending;
pub(super) mod sentinel_pause;
mod sharing;
mod shutdown;
mod subscribers;
pub(super) mod transaction;
mod wait;
mod withdrawal;

use super::command::{Encoder, Route, is_wrapped};
use super::host::{Call, Disconnect, Effect, Fact, Handles, Host, is_on, why_transaction_ends};
use crate::command_table::{Class, Known};
use attempts::MIN_PAUSE;
use batch::ForwardedBatch;
use burst::Burst;
use bytes::Bytes;
use catch_up::CatchUp;
pub use client::BRIEF_LOSS;
use client::{Client, LastSession};
use connections::Connections;
use flow::Flow;
use pacing::{Pace, Pacing};
use recovery::Recovery;
use redisraft_model::bridge::ToLinks;
use replay::Replay;
use reply_place::ReplyPlace;
use rustc_hash::FxHashMap;
use script_cache::ScriptCache;
use sending::Leadership;
use sentinel_pause::SentinelPause;
use sharing::LongReaders;
use shutdown::Shutdown;
use std::time::Duration;
use transaction::Verb;
use withdrawal::Unblocking;

/// How soon backlogs are measured again while a connection is paused. Polling is needed because the server does not
/// report its writes.
const FLOW_PERIOD: Duration = Duration::from_millis(1);
const MAX_SPARE_CLIENTS: usize = 512;

/// The numbers of commands since this process began.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    pub forwarded: u64,
    /// Commands whose clients were disconnected.
    pub failed: u64,
    /// Commands whose replies came from the log.
    pub recovered: u64,
    /// Commands that were in doubt, and were sent again.
    pub resent: u64,
    /// Commands that have no reply yet.
    pub outstanding: u64,
}

pub struct Sender<H: Handles> {
    /// The clients whose pipelines are not idle.
    clients: FxHashMap<u64, Box<Client<H>>>,
    /// The allocations of idle clients, kept for reuse. A client that does not pipeline becomes idle after each
    /// command.
    #[allow(clippy::vec_box)] // they return to `clients` without an allocation
    spare: Vec<Box<Client<H>>>,
    /// The clients with commands but no batch under way, in order of arrival, unless they stand in line at the pool.
    due: Vec<u64>,
    pacing: Pacing,
    burst: Burst<H::User>,
    encoder: Encoder,
    last_session: LastSession,
    /// By their numbers. A batch stays while its connection carries it, while it is in doubt, or while an outcome is held.
    batches: FxHashMap<u64, ForwardedBatch>,
    last_batch: u64,
    /// A hash of the times of all turns and batches so far. It differs between clones of this process (P15).
    noise: u64,
    connections: Connections,
    long_readers: LongReaders,
    flow: Flow,
    catch_up: CatchUp,
    recovery: Recovery,
    scripts: ScriptCache,
    leadership: Leadership,
    shutdown: Shutdown,
    unblockings: Vec<Unblocking<H>>,
    /// When the next timer fires, if one runs.
    timer_at: Option<Duration>,
    counts: Counts,
}

impl<H: Handles> Default for Sender<H> {
    fn default() -> Self {
        Sender {
            clients: Default::default(),
            spare: Default::default(),
            due: Default::default(),
            pacing: Default::default(),
            burst: Default::default(),
            encoder: Default::default(),
            last_session: Default::default(),
            batches: Default::default(),
            last_batch: Default::default(),
            noise: Default::default(),
            connections: Default::default(),
            long_readers: Default::default(),
            flow: Default::default(),
            catch_up: Default::default(),
            recovery: Default::default(),
            scripts: Default::default(),
            leadership: Default::default(),
            shutdown: Default::default(),
            unblockings: Default::default(),
            timer_at: Default::default(),
            counts: Default::default(),
        }
    }
}

impl<H: Handles> Sender<H> {
    pub(super) fn counts(&self) -> Counts {
        Counts { outstanding: self.outstanding(), ..self.counts }
    }

    fn outstanding(&self) -> u64 {
        self.clients.values().map(|client| client.pipeline.unanswered() as u64).sum()
    }

    pub fn scripts(&mut self) -> &mut ScriptCache {
        &mut self.scripts
    }

    pub(super) fn has_clients(&self) -> bool {
        !self.clients.is_empty()
    }

    pub(super) fn is_queuing(&self, id: u64) -> bool {
        self.clients.get(&id).is_some_and(|client| client.pipeline.transaction.is_queuing())
    }

    pub(super) fn delays_subscriptions(&self, id: u64, is_subscribed: bool) -> bool {
        let first = self.clients.get(&id).and_then(|client| client.pipeline.first());
        first.is_some_and(|first| !is_subscribed || first.forwarded_session.resp3)
    }

    /// Leaves out a client whose commands are held back because it does not read its replies.
    pub(super) fn unblocked_waiters(&self) -> Vec<u64> {
        let waits = |client: &&Client<H>| {
            let is_blocked = client.pipeline.places().any(|place| matches!(place, ReplyPlace::Blocked(_)));
            let first = client.pipeline.first().filter(|_| !is_blocked);
            first.is_some_and(|first| first.verb == Verb::Block || !self.flow.has_backlog(client.id))
        };
        self.clients.values().map(Box::as_ref).filter(waits).map(|client| client.id).collect()
    }

    /// Whether a command must be forwarded behind its client's earlier commands. If not, the local server may answer it
    /// behind their placeholders.
    pub(super) fn claims(
        &mut self,
        host: &mut impl Host<H>,
        client: impl Fn() -> Option<u64>,
        name: &[u8],
        class: Class,
        is_for_scripts: bool,
    ) -> bool {
        if self.clients.is_empty() {
            return false;
        }
        let Some(client) = client().and_then(|id| self.clients.get_mut(&id)) else { return false };
        if client.pipeline.awaits_database() {
            // The client could not stay blocked, as when this node has changed its role.
            host.carry_out(Effect::Explain(client.id, Disconnect::UnknownDatabase));
            disconnect_later(host, client.id);
        }
        // The server never refuses `RESET`, so the client can be forgotten here. The leader drops the transaction when
        // the connection closes.
        if class == Class::Local && name.eq_ignore_ascii_case(b"reset") && client.pipeline.unanswered() == 0 {
            let id = client.id;
            self.forget(host, id);
            return false;
        }
        let follows = class.is_data()
            || is_for_scripts
            || client.pipeline.transaction.takes(name, class) && !is_wrapped(name);
        if host.is(Fact::IsBusy) {
            leave_to_busy_server(host, client);
        } else if !follows {
            client.reserve_parked(host);
            // A client that tracks keys has no bursts, and may send `CLIENT CACHING` before each read.
            if name.eq_ignore_ascii_case(b"client") && !host.is(Fact::Tracks(client.id)) {
                client.separate_bursts(host);
            }
        }
        follows
    }

    pub(super) fn came_while_busy(&mut self, host: &mut impl Host<H>, id: u64) {
        if let Some(client) = self.clients.get_mut(&id) {
            leave_to_busy_server(host, client);
        }
    }

    /// Whether this node answers a claimed command itself. Without `follower-proxy` only messages follow forwarded messages.
    pub(super) fn leaves(&mut self, host: &mut impl Host<H>, id: u64, class: Class) -> bool {
        let client = self.clients.get_mut(&id).expect("it has claimed the command");
        let only_publishes = class != Class::Publish
            && client.pipeline.commands().all(|command| command.forwarded_session.is_publisher());
        if !only_publishes || client.pipeline.transaction.is_open() || is_on(host) {
            return false;
        }
        client.reserve_parked(host);
        true
    }

    /// Continues a transaction that this node's server has begun. Returns whether it can.
    pub(super) fn adopt(&mut self, host: &impl Host<H>, id: u64, replay: Replay) -> bool {
        let mut client = Box::new(Client::new(id));
        client.restart_wait(host);
        let is_adopted = !self.clients.contains_key(&id)
            && client.pipeline.adopt(replay).is_some()
            && !client.pipeline.is_idle();
        self.clients.extend(is_adopted.then_some((id, client)));
        is_adopted
    }

    /// Takes a command of the calling client, which is answered later.
    pub(super) fn accept(&mut self, host: &mut impl Host<H>, call: Call) -> Route {
        let (id, class) = (call.client, call.known.class);
        self.burst.end();
        if class == Class::Transaction {
            // Disconnect a client that may watch keys on this node's server, because the leader knows nothing of those
            // keys.
            if host.is(Fact::MayWatch(id)) {
                host.carry_out(Effect::Explain(id, why_transaction_ends(host, id)));
                disconnect_later(host, id);
                return Route::Taken;
            }
            host.carry_out(Effect::WatchUser);
        }
        if self.pacing.is_full() {
            self.send_due(host, Some(id));
        }
        let client = self.clients.entry(id).or_insert_with(|| Client::reusing(self.spare.pop(), id));
        let is_first = client.pipeline.unanswered() == 0;
        let common = (&mut self.scripts, &mut self.encoder, &mut self.last_session);
        match client.push(host, common, call, self.shutdown.withholds(class)) {
            Ok(Some(user)) if call.is_fresh && !host.admits().leads() => self.burst.begin(id, user),
            Ok(_) => {}
            Err(reason) => {
                client.reserve_parked(host);
                if client.pipeline.is_idle() {
                    self.clients.remove(&id);
                }
                return Route::Refused(reason);
            }
        }
        self.count_accepted();
        if is_first {
            self.due.push(id);
            self.pacing.note_pipeline(class.writes());
            host.carry_out(Effect::Began);
        }
        Route::Taken
    }

    pub(super) fn continues_burst(&mut self, known: &Known, client: impl FnOnce() -> Option<u64>) -> bool {
        self.burst.announce(known.is_plain, known.class.writes(), client)
    }

    pub(super) fn accept_in_burst<'w>(
        &mut self,
        client: impl FnOnce() -> u64,
        words: impl ExactSizeIterator<Item = &'w [u8]> + Clone,
        may_run: impl FnOnce(&H::User) -> bool,
    ) -> bool {
        let Sender { burst, encoder, clients, .. } = self;
        let accept = |id, user: &H::User, writes| {
            may_run(user)
                && clients.get_mut(&id).is_some_and(|client| client.join(encoder.encode(words), writes))
        };
        let is_accepted = burst.go_on(client, accept);
        if is_accepted {
            self.count_accepted();
        }
        is_accepted
    }

    fn count_accepted(&mut self) {
        self.counts.forwarded += 1;
        self.pacing.note_command();
    }

    /// Sends the commands of this turn, and those that are due again. Called before the server writes to its clients.
    pub fn end_turn(&mut self, host: &mut impl Host<H>) {
        self.burst.end();
        self.release_held(host, if host.admits().leads() { u64::MAX } else { host.last_barrier() });
        self.recover(host);
        let now = host.now();
        self.withdraw_overdue(host, now);
        self.withdraw_interrupted(host, now);
        let pace = self.pacing.end_turn(now, self.due.len(), |batch| self.batches.contains_key(&batch));
        match pace {
            Pace::Send => self.send_due(host, None),
            Pace::ReadOn => host.carry_out(Effect::TurnAgain),
            Pace::Wait(_) => {}
        }
        self.answer_unblockings(host);
        self.stir_noise(now);
        self.resume_connections(host, now);
        for client in self.connections.pool.take_expired(now) {
            host.carry_out(Effect::TellRaft(ToLinks::EndForward { client }));
        }
        if self.clients.is_empty() {
            host.receipts().set_awaited(false);
        }
        let has_waits = !self.due.is_empty()
            || self.recovery.has_batches_in_doubt()
            || matches!(self.leadership.sentinel_pause, SentinelPause::Until(_)) && self.has_clients()
            || !self.unblockings.is_empty()
            || !self.catch_up.is_empty();
        let time = match pace {
            _ if self.flow.has_paused() => Some(FLOW_PERIOD),
            Pace::Wait(time) => Some(time),
            Pace::ReadOn => None,
            Pace::Send => has_waits.then_some(MIN_PAUSE),
        };
        if let Some(time) = time.filter(|time| self.timer_at.is_none_or(|at| now + *time < at)) {
            self.timer_at = Some(now + time);
            host.carry_out(Effect::StartTimer(time));
        }
    }

    pub fn timer_fired(&mut self) {
        self.timer_at = None;
    }

    /// Resumes the paused connections whose clients have room for more replies (P17).
    fn resume_connections(&mut self, host: &mut impl Host<H>, now: Duration) {
        if !self.flow.has_paused() {
            return;
        }
        for id in self.flow.to_measure() {
            self.measure_backlog(host, id, 0, now);
            self.clients.entry(id).and_modify(|client| client.write_early(host, now));
        }
        for client in self.flow.resume(now) {
            host.carry_out(Effect::TellRaft(ToLinks::Resume { client }));
        }
    }

    fn measure_backlog(&mut self, host: &impl Host<H>, id: u64, added: usize, now: Duration) {
        self.flow.measure(id, host.backlog(id), added, || host.bytes_in_socket(id), now);
    }

    /// Changes a client that is not in `due`, and restores the invariants of `clients`, `due` and `connections`.
    fn update<S: Host<H>>(
        &mut self,
        host: &mut S,
        id: u64,
        change: impl FnOnce(&mut Self, &mut S, &mut Client<H>) -> Result<(), Disconnect>,
    ) {
        let Some(mut client) = self.clients.remove(&id) else { return };
        let result = change(self, host, &mut client);
        if !client.is_sending() && result.is_ok() {
            if !client.pipeline.continues() {
                self.release(host, &mut client);
            }
            match client.lacks.take() {
                Some(purpose) => self.connections.pool.line_up(id, purpose),
                None if client.pipeline.unanswered() > 0 => self.due.push(id),
                None => {}
            }
        }
        if !client.pipeline.is_idle() || result.is_err() {
            self.clients.insert(id, client);
        } else if self.spare.len() < MAX_SPARE_CLIENTS && client.pipeline.is_small() {
            self.spare.push(client);
        }
        if let Err(reason) = result {
            host.carry_out(Effect::Explain(id, reason));
            self.disconnect(host, id);
        }
    }

    /// Returns the client's own connection to the pool. The connection is reused only if the leader keeps no state on
    /// it (P7).
    fn release(&mut self, host: &mut impl Host<H>, client: &mut Client<H>) {
        let Some(connection) = client.connection.take() else { return };
        if client.pipeline.continues() || client.pipeline.sent() > 0 {
            self.connections.spend(connection);
        }
        self.connections.set_held(connection, false);
        self.release_if_unused(host, connection);
    }

    fn release_if_unused(&mut self, host: &mut impl Host<H>, connection: u64) {
        if self.connections.release_if_unused(connection, host.now()) {
            self.flow.note_report(connection, host.now());
            host.carry_out(Effect::TellRaft(ToLinks::EndForward { client: connection }));
        }
    }

    /// This node's server begins to execute commands itself. See [`ScriptCache::load_all`].
    pub(super) fn begin_leading(&mut self) -> (bool, Vec<Bytes>) {
        self.leadership.sentinel_pause = SentinelPause::Led;
        self.scripts.load_all()
    }

    /// Called after this node's server has spent `time` on one command. A busy server refuses commands before the
    /// filter sees them, and executes `MULTI` and `WATCH` itself. `limit_ms` reads `busy-reply-threshold`.
    pub fn was_busy(
        &mut self,
        host: &mut impl Host<H>,
        time: Duration,
        limit_ms: impl FnOnce() -> Option<u128>,
    ) {
        if time < Duration::from_millis(1) || !is_on(host) {
            return;
        }
        if limit_ms().is_none_or(|limit_ms| limit_ms > 0 && time.as_millis() >= limit_ms) {
            host.carry_out(Effect::SuspectTransactions);
            for client in self.clients.values_mut() {
                if client.pipeline.transaction.is_open() || client.is_parked() {
                    host.carry_out(Effect::Explain(client.id, Disconnect::Busy));
                    disconnect_later(host, client.id);
                }
            }
        }
    }

    /// Unblocks all clients, because `REPLICAOF` would answer a blocked client with an error although its command may
    /// be executed. Before a long load, during which no reply is passed on, clients with unanswered commands are
    /// disconnected.
    pub fn end_waits(&mut self, host: &mut impl Host<H>) {
        self.release_held(host, u64::MAX);
        self.release_unblockers(host);
        let mut waiting = Vec::new();
        for (id, client) in &mut self.clients {
            if let Some(place) = client.last_place() {
                place.park(host);
                waiting.push(*id);
            }
        }
        if host.is(Fact::AwaitsDataset) {
            host.carry_out(Effect::GaveUp);
            for id in waiting {
                host.carry_out(Effect::Explain(id, Disconnect::Loading));
                self.disconnect(host, id);
            }
        }
    }

    /// Called when `AUTH`, or a `RESET` behind unanswered commands, has changed the client's user. An open transaction
    /// belongs to the former user.
    pub fn user_changed(&self, host: &mut impl Host<H>, id: u64) {
        if self.clients.get(&id).is_some_and(|client| client.pipeline.transaction.is_open()) {
            host.carry_out(Effect::Explain(id, Disconnect::UserChanged));
            disconnect_later(host, id);
        }
    }

    /// Closes the client's connection, and drops its commands.
    pub fn disconnect(&mut self, host: &mut impl Host<H>, id: u64) {
        if host.is(Fact::IsConnected(id)) {
            self.counts.failed +=
                self.clients.get(&id).map_or(0, |client| client.pipeline.unanswered() as u64);
            host.carry_out(Effect::Doom(id));
            host.carry_out(Effect::CutOff(id));
        }
        self.forget(host, id);
    }

    /// Drops the commands of a client to which the server writes no more.
    pub(super) fn forget(&mut self, host: &mut impl Host<H>, id: u64) {
        self.flow.forget(id);
        self.long_readers.forget(id);
        let Some(mut client) = self.clients.remove(&id) else { return };
        self.drop_part(host, client.batch, id);
        self.release(host, &mut client);
        client.abandon(host);
    }
}

/// During a slow script this node's server refuses a command itself, or executes it if it is `MULTI` or `WATCH`. A
/// forwarded transaction would then continue without that command (P3).
fn leave_to_busy_server<H: Handles>(host: &mut impl Host<H>, client: &mut Client<H>) {
    client.reserve_parked(host);
    if client.pipeline.transaction.is_open() {
        host.carry_out(Effect::Explain(client.id, Disconnect::Busy));
        disconnect_later(host, client.id);
    }
}

/// Disconnects a client at the end of the turn, because the server may be in the middle of its command.
fn disconnect_later<H: Handles>(host: &mut impl Host<H>, id: u64) {
    host.carry_out(Effect::Doom(id));
    host.carry_out(Effect::DisconnectLater(id));
}
