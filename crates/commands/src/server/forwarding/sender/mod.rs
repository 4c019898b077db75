//! The node that forwards: sends the commands of its clients to the leader's server at the end of each turn, and in
//! the middle of a long one.
//!
//! Commands that no leader has executed are sent again until `leader-wait-ms` is over. `doubts.rs` has those that a leader may have
//! executed. A node that begins to lead sends the remaining commands to its own server in the same way.

pub(super) mod attempts;
pub(super) mod bookkeeping;
pub(super) mod burst;
pub(super) mod catch_up;
pub(super) mod client;
pub(super) mod flow;
pub(super) mod pipeline;
pub(super) mod pool;
pub(super) mod receipts;
pub(super) mod recovery;
pub(super) mod replay;
pub(super) mod reply_place;
pub(super) mod script_cache;
pub(super) mod sentinel_pause;
pub(super) mod subscribers;
pub(super) mod suspicion;
pub(super) mod transaction;

use crate::link::{BatchOutcome, Forward, Forwarded, ForwardedSession};
use crate::model::bridge::ToLinks;
use crate::model::errors::no_leader;
use crate::model::receipts::{BatchName, Tag};
use crate::model::status::Status;
use crate::server::commands::{Class, Known};
use crate::server::forwarding::host::{Call, Effect, Fact, Handles, Host};
use crate::server::forwarding::{is_on, is_wrapped, why_transaction_ends, Route};
use crate::server::guests::REFUSAL as FULL;
use crate::server::routing::{leader_elsewhere, redirection};
use crate::server::tracking::keeps_up;
use attempts::{Leader, MIN_PAUSE};
use burst::Burst;
use catch_up::{last_message, CatchUp};
use client::{Client, Errands};
use flow::{Flow, Paused};
use pipeline::{Disconnect, Encoder, Refusal};
use pool::{Kind, Pool};
use receipts::Flight;
use recovery::Doubts;
use replay::Replay;
use rustc_hash::{FxBuildHasher, FxHashMap};
use script_cache::Library;
use sentinel_pause::Switch;
use std::cell::{Cell, RefCell};
use std::hash::BuildHasher;
use std::rc::Rc;
use std::time::Duration;
use transaction::Verb;

/// So many commands are sent without waiting for the end of the turn. The leader then works while this server reads on.
const EARLY_COMMANDS: usize = 16;
/// A leader that has declined commands is not asked again for this long.
const DECLINED_FOR: Duration = Duration::from_secs(1);
/// How soon backlogs are measured again while a connection waits for one. The server does not tell when it has written.
const FLOW_PERIOD: Duration = Duration::from_millis(1);
/// A shutdown ends a blocking command that has been at the leader for longer.
const BLOCKED_AFTER: Duration = Duration::from_millis(200);

/// A shutdown goes on forwarding for this long after the reply to a blocking command. A queue's worker records the job
/// that it has popped with its next command, and Celery drops the job if that fails.
const FOLLOW_UP: Duration = Duration::from_millis(200);

/// The new commands that are not forwarded, because of a shutdown.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Withheld {
    #[default]
    None,
    Blocking,
    All,
}

pub struct Follower<H: Handles> {
    /// The clients whose pipelines are not idle.
    pub(crate) clients: RefCell<FxHashMap<u64, Client<H>>>,
    /// The clients with commands but no batch under way, in order of arrival, unless they stand in line at the pool.
    due: RefCell<Vec<u64>>,
    /// How many commands were accepted since the last batches were sent.
    unsent: Cell<usize>,
    burst: Burst<H::User>,
    encoder: RefCell<Encoder>,
    catch_up: RefCell<CatchUp>,
    flow: RefCell<Flow>,
    pub(crate) pool: RefCell<Pool>,
    pub(crate) doubts: RefCell<Doubts>,
    pub library: RefCell<Library>,
    /// The node that has last declined the commands of users, the one that has declined messages, and when.
    declined: [Cell<Option<(u64, Duration)>>; 2],
    pub(crate) switch: Cell<Switch>,
    last_batch: Cell<u64>,
    /// A hash of the times of all turns and batches so far. It differs between clones of this process (P15).
    noise: Cell<u64>,
    leaderless_since: Cell<Option<Duration>>,
    timer_runs: Cell<bool>,
    withheld: Cell<Withheld>,
    /// When a blocking command last came back from the leader.
    unblocked_at: Cell<Option<Duration>>,
    pub forwarded: Cell<u64>,
    pub failed: Cell<u64>,
    /// The replies that came from the log, and the commands in doubt that were sent again.
    pub recovered: Cell<u64>,
    pub resent: Cell<u64>,
}

/// The id and address of the node that executes commands now, which may be this one.
pub(crate) fn leader<'s, H: Handles>(host: &impl Host<H>, status: &'s Status) -> Option<(u64, &'s str)> {
    let address =
        if host.admits().is_open() { status.leader_addr.as_deref() } else { leader_elsewhere(status) };
    status.leader_id.zip(address)
}

/// The answer to a command that could not be forwarded. The client may be able to reach the leader itself.
fn refusal<H: Handles>(host: &impl Host<H>) -> Refusal {
    let status = host.status();
    let address = leader(host, &status).map(|(_, address)| address).or(redirection(&status));
    let address = address.filter(|_| status.gateway.is_none()); // its clients take it for a plain server
    address.map_or_else(|| Refusal::Error(no_leader(&status)), |address| Refusal::Moved(address.into()))
}

impl<H: Handles> Default for Follower<H> {
    fn default() -> Self {
        Follower {
            clients: Default::default(),
            due: Default::default(),
            unsent: Default::default(),
            burst: Default::default(),
            encoder: Default::default(),
            catch_up: Default::default(),
            flow: Default::default(),
            pool: Default::default(),
            doubts: Default::default(),
            library: Default::default(),
            declined: Default::default(),
            switch: Default::default(),
            last_batch: Default::default(),
            noise: Default::default(),
            leaderless_since: Default::default(),
            timer_runs: Default::default(),
            withheld: Default::default(),
            unblocked_at: Default::default(),
            forwarded: Default::default(),
            failed: Default::default(),
            recovered: Default::default(),
            resent: Default::default(),
        }
    }
}

impl<H: Handles> Follower<H> {
    pub fn outstanding(&self) -> u64 {
        self.clients.borrow().values().map(|client| client.pipeline.unanswered() as u64).sum()
    }

    /// Whether the leader queues the client's commands.
    pub fn is_queuing(&self, id: u64) -> bool {
        self.clients.borrow().get(&id).is_some_and(|client| client.pipeline.transaction.is_queuing())
    }

    /// Whether a command must go the way of its client's earlier ones. If not, the server may answer it behind their slots.
    pub(crate) fn claims(
        &self,
        host: &mut impl Host<H>,
        client: impl Fn() -> Option<u64>,
        name: &[u8],
        class: Class,
        is_for_scripts: bool,
    ) -> bool {
        if self.clients.borrow().is_empty() {
            return false;
        }
        let mut clients = self.clients.borrow_mut();
        let Some(client) = client().and_then(|id| clients.get_mut(&id)) else { return false };
        // The server never refuses `RESET`. The leader drops the transaction with its connection.
        if class == Class::Local && name.eq_ignore_ascii_case(b"reset") && client.pipeline.unanswered() == 0 {
            let id = client.id;
            drop(clients);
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

    pub(crate) fn came_while_busy(&self, host: &mut impl Host<H>, id: u64) {
        if let Some(client) = self.clients.borrow_mut().get_mut(&id) {
            leave_to_busy_server(host, client);
        }
    }

    /// Whether this node answers a claimed command itself. Without `follower-proxy` only messages follow forwarded messages.
    pub(crate) fn leaves(&self, host: &mut impl Host<H>, id: u64, class: Class) -> bool {
        let mut clients = self.clients.borrow_mut();
        let client = clients.get_mut(&id).expect("it has claimed the command");
        let only_publishes = class != Class::Publish
            && client.pipeline.commands().all(|command| command.forwarded_session.is_publisher());
        if !only_publishes || client.pipeline.transaction.is_open() || is_on(host) {
            return false;
        }
        client.reserve_parked(host);
        true
    }

    /// Continues a transaction that this node's server has begun. Returns whether it can.
    pub(crate) fn adopt(&self, host: &impl Host<H>, id: u64, replay: Replay) -> bool {
        let (mut clients, mut client) = (self.clients.borrow_mut(), Client::new(host, id));
        let is_adopted = !clients.contains_key(&id)
            && client.pipeline.adopt(replay).is_some()
            && !client.pipeline.is_idle();
        clients.extend(is_adopted.then_some((id, client)));
        is_adopted
    }

    /// Takes a command of the calling client, which is answered later.
    pub(crate) fn accept(&self, host: &mut impl Host<H>, call: Call) -> Route {
        let Call { client: id, class, .. } = call;
        self.burst.end();
        if class == Class::Transaction {
            // The leader knows nothing of keys that this node's server watches.
            if host.is(Fact::MayWatch(id)) {
                host.carry_out(Effect::Explain(id, why_transaction_ends(host, id)));
                disconnect_later(host, id);
                return Route::Taken;
            }
            host.carry_out(Effect::WatchUser);
        }
        if self.unsent.get() >= EARLY_COMMANDS {
            self.send_due(host, Some(id));
        }
        let mut clients = self.clients.borrow_mut();
        let client = clients.entry(id).or_insert_with(|| Client::new(host, id));
        let is_withheld = match self.withheld.get() {
            Withheld::None => false,
            Withheld::Blocking => matches!(class, Class::Blocking { .. }),
            Withheld::All => true,
        };
        let is_first = client.pipeline.unanswered() == 0;
        match client.push(host, &self.library, call, is_withheld) {
            Ok(Some(user)) if call.is_fresh && !host.admits().leads() => self.burst.begin(id, user),
            Ok(_) => {}
            Err(reason) => {
                client.reserve_parked(host);
                if client.pipeline.is_idle() {
                    clients.remove(&id);
                }
                return Route::Refused(reason);
            }
        }
        self.count_accepted();
        if is_first {
            self.due.borrow_mut().push(id);
            host.carry_out(Effect::Began);
        }
        Route::Taken
    }

    /// To be called by the filter for each command. Returns whether the command needs nothing but `RAFT` before it.
    pub fn continues_burst(&self, known: &Known, client: impl FnOnce() -> Option<u64>) -> bool {
        self.burst.announce(known.is_plain, known.class.writes(), client)
    }

    /// Takes the command of the calling client if it continues a burst. Any other command must take the full way.
    pub fn accept_in_burst<'w>(
        &self,
        client: impl FnOnce() -> u64,
        words: impl ExactSizeIterator<Item = &'w [u8]> + Clone,
        may_run: impl FnOnce(&H::User) -> bool,
    ) -> bool {
        let accept = |id, user: &H::User, writes| {
            let encode = || self.encoder.borrow_mut().encode(words);
            may_run(user)
                && self.clients.borrow_mut().get_mut(&id).is_some_and(|client| client.join(encode(), writes))
        };
        let is_accepted = self.burst.go_on(client, accept);
        if is_accepted {
            self.count_accepted();
        }
        is_accepted
    }

    fn count_accepted(&self) {
        self.forwarded.set(self.forwarded.get() + 1);
        self.unsent.set(self.unsent.get() + 1);
    }

    /// Sends the commands that are due, except those of the client whose command is running.
    fn send_due(&self, host: &mut impl Host<H>, running: Option<u64>) {
        self.unsent.set(0);
        if self.clients.borrow().is_empty() && self.due.borrow().is_empty() {
            return;
        }
        let (status, now) = (host.status(), host.now());
        if self.awaits_switch(host, running) {
            return;
        }
        let leader = leader(host, &status);
        let in_line =
            std::iter::from_fn(|| self.pool.borrow_mut().next_in_line(leader.map(|(node, _)| node), now));
        for id in in_line.chain(self.due.take()) {
            match running == Some(id) {
                true => self.due.borrow_mut().push(id),
                false => {
                    self.update(host, id, |host, client| self.advance(host, client, leader, status.term, now))
                }
            }
        }
    }

    /// Whether nothing may be sent yet: see [`Switch`].
    fn awaits_switch(&self, host: &mut impl Host<H>, running: Option<u64>) -> bool {
        if self.switch.get() == Switch::None {
            return false;
        }
        let is_succeeded = leader_elsewhere(&host.status()).is_some();
        let is_wanted = || is_on(host) && host.is(Fact::HasSentinelClients);
        self.switch.set(self.switch.get().at(host.now(), is_succeeded, is_wanted));
        if self.switch.get() == Switch::Over {
            let mut gone: Vec<u64> = self.clients.borrow().keys().copied().collect();
            gone.retain(|id| running != Some(*id) && host.is(Fact::HasHungUp(*id)));
            for id in gone {
                self.disconnect(host, id);
            }
        }
        matches!(self.switch.get(), Switch::Until(_))
    }

    /// Sends the commands of this turn, and those that are due again. Called before the server writes to its clients.
    pub fn end_turn(&self, host: &mut impl Host<H>) {
        self.burst.end();
        self.release_reports(host, if host.admits().leads() { u64::MAX } else { host.last_barrier() });
        self.settle_doubts(host);
        self.send_due(host, None);
        let now = host.now();
        self.stir_noise(now);
        self.resume_connections(host, now);
        let expired = self.pool.borrow_mut().take_expired(now);
        expired
            .into_iter()
            .for_each(|client| host.carry_out(Effect::TellRaft(ToLinks::EndForward { client })));
        if self.clients.borrow().is_empty() {
            host.receipts().set_awaited(false);
        }
        let has_waits = !self.due.borrow().is_empty()
            || !self.doubts.borrow().is_empty()
            || matches!(self.switch.get(), Switch::Until(_)) && !self.clients.borrow().is_empty()
            || !self.catch_up.borrow().is_empty();
        let has_paused = self.flow.borrow().has_paused();
        if (has_waits || has_paused) && !self.timer_runs.replace(true) {
            host.carry_out(Effect::StartTimer(if has_paused { FLOW_PERIOD } else { MIN_PAUSE }));
        }
    }

    fn measure_backlog(&self, host: &impl Host<H>, id: u64, added: usize, now: Duration) {
        self.flow.borrow_mut().measure(id, host.backlog(id), added, || host.bytes_in_socket(id), now);
    }

    fn is_behind_in_reading(&self, host: &impl Host<H>, id: u64, now: Duration) -> bool {
        if self.flow.borrow().has_backlog(id) {
            self.measure_backlog(host, id, 0, now);
        }
        !self.flow.borrow().has_room(id, now)
    }

    /// Lets the paused connections read on whose clients have room for more replies (P17).
    fn resume_connections(&self, host: &mut impl Host<H>, now: Duration) {
        if !self.flow.borrow().has_paused() {
            return;
        }
        let behind = self.flow.borrow().to_measure();
        for id in behind {
            self.measure_backlog(host, id, 0, now);
            self.clients.borrow_mut().entry(id).and_modify(|client| client.write_early(host, now));
        }
        let resumed = self.flow.borrow_mut().resume(now);
        resumed.into_iter().for_each(|client| host.carry_out(Effect::TellRaft(ToLinks::Resume { client })));
    }

    pub fn timer_fired(&self) {
        self.timer_runs.set(false);
    }

    /// Changes a client that is not in `due`, and restores the invariants of `clients`, `due` and `pool`.
    pub(crate) fn update<S: Host<H>>(
        &self,
        host: &mut S,
        id: u64,
        change: impl FnOnce(&mut S, &mut Client<H>) -> Result<(), Disconnect>,
    ) {
        // Taken out meanwhile, because the server may call back.
        let Some(mut client) = self.clients.borrow_mut().remove(&id) else { return };
        let result = change(host, &mut client);
        if !client.is_sending() && result.is_ok() {
            if !client.pipeline.continues() {
                self.release(host, &mut client);
            }
            match client.lacks.take() {
                Some(kind) => self.pool.borrow_mut().line_up(id, kind),
                None if client.pipeline.unanswered() > 0 => self.due.borrow_mut().push(id),
                None => {}
            }
        }
        if !client.pipeline.is_idle() || result.is_err() {
            self.clients.borrow_mut().insert(id, client);
        }
        if let Err(reason) = result {
            host.carry_out(Effect::Explain(id, reason));
            self.disconnect(host, id);
        }
    }

    fn note_leader(&self, leader: Option<(u64, &str)>, now: Duration) -> Leader {
        let since = self.leaderless_since.get().unwrap_or(now);
        self.leaderless_since.set(leader.is_none().then_some(since));
        leader.map_or(Leader::MissingSince(since), |(node, _)| Leader::Known(node))
    }

    /// Refuses the first commands as far as no leader takes them, and sends the next ones.
    fn advance(
        &self,
        host: &mut impl Host<H>,
        client: &mut Client<H>,
        leader: Option<(u64, &str)>,
        term: u64,
        now: Duration,
    ) -> Result<(), Disconnect> {
        client.note_term(leader.map(|_| term));
        let awaits_login = leader.is_some() && host.is(Fact::AwaitsLogin(client.id));
        while let Some(first) = client.pipeline.first().filter(|first| !first.is_withheld) {
            let declined = self.declined[Kind::of(&first.forwarded_session) as usize]
                .get()
                .filter(|(_, at)| now < *at + DECLINED_FOR);
            let declines =
                |node| !client.pipeline.continues() && declined.is_some_and(|(other, _)| other == node);
            if let Some(error) = client.pipeline.suspicion(term) {
                client.pipeline.drop_replay_before_exec();
                client.refuse(host, &Refusal::Error(error.into()))?;
                continue;
            }
            match (client.pipeline.aborted().cloned(), leader) {
                (Some(refusal), _) => client.refuse(host, &refusal)?,
                (_, Some((node, _))) if declines(node) => {
                    let refusal = refusal(host);
                    client.fall_back(host, &refusal)?
                }
                // A removed node will hear of no leader.
                _ if client.attempts.is_over(self.note_leader(leader, now), now)
                    || leader.is_none() && host.is(Fact::IsRemoved)
                    || awaits_login && !client.attempts.may_await_login(now) =>
                {
                    client.check_presence(host)?;
                    let refusal = refusal(host);
                    client.refuse(host, &refusal)?
                }
                (_, Some(leader)) if client.attempts.may_send(now) && !awaits_login => {
                    client.check_presence(host)?;
                    if self.is_behind_in_reading(host, client.id, now) {
                        client.write_early(host, now);
                        break;
                    }
                    if client.pipeline.continues() && (client.batch.1, client.term) != (leader.0, term) {
                        client.rewind(&self.library)?;
                        self.release(host, client);
                    }
                    self.send(host, client, leader, term);
                    break;
                }
                _ => break,
            }
        }
        Ok(())
    }

    /// Sends the client's next batch, or first the errands for its scripts (P8).
    fn send(&self, host: &mut impl Host<H>, client: &mut Client<H>, (node, address): (u64, &str), term: u64) {
        let scripts = client.unsettled_scripts(term);
        let (forwarded_session, is_brief, own) = match scripts.is_empty() {
            true => {
                let first = client.pipeline.first().expect("a command is due");
                (first.forwarded_session.clone(), client.pipeline.is_brief(), client.connection)
            }
            false => (Rc::new(ForwardedSession::publisher()), true, None),
        };
        let borrow =
            || self.pool.borrow_mut().lend(client.id, &forwarded_session, node, is_brief, host.now());
        let Some(connection) = own.or_else(borrow) else {
            client.lacks = Some(Kind::of(&forwarded_session));
            return;
        };
        let number = self.next_number();
        if client.term != term {
            client.losses = 0;
        }
        (client.batch, client.term) = ((number, node), term);
        client.attempts.sends(node, host.now());
        let ((forwarded_session, commands), continues) = if scripts.is_empty() {
            client.connection = Some(connection);
            (client.pipeline.send(), client.pipeline.continues())
        } else {
            let commands = scripts.iter().map(|script| script.errand()).collect();
            client.errands = Some(Errands { connection, scripts });
            ((ForwardedSession::publisher(), commands), false)
        };
        let name = BatchName::new(host.receipts().origin(), client.id, number, self.stir_noise(host.now()));
        client.flight = Flight::new(host.status().leader_gives_receipts.then_some(name));
        let writes =
            client.pipeline.sent_writes().rposition(|may_write| may_write).map_or(0, |last| last + 1);
        let tag = client.flight.name.map(|name| Tag { name, term, writes });
        if tag.is_some() {
            host.receipts().set_awaited(true);
        } else if client.pipeline.may_wait() {
            self.doubts.borrow_mut().note_untagged_wait();
        }
        let batch = Forward {
            client: connection,
            number,
            node,
            address: address.into(),
            forwarded_session,
            commands,
            continues,
            tag,
        };
        host.carry_out(Effect::TellRaft(ToLinks::Forward(batch)));
    }

    fn stir_noise(&self, now: Duration) -> u32 {
        self.noise.set(FxBuildHasher.hash_one((self.noise.get(), now)));
        self.noise.get() as u32
    }

    pub(crate) fn next_number(&self) -> u64 {
        self.last_batch.set(self.last_batch.get() + 1);
        self.last_batch.get()
    }

    pub(crate) fn give_back(&self, host: &mut impl Host<H>, connection: u64, is_clean: bool) {
        if !self.pool.borrow_mut().take_back(connection, is_clean, host.now()) {
            host.carry_out(Effect::TellRaft(ToLinks::EndForward { client: connection }));
        }
    }

    /// Gives the client's connection back. Another client gets it only if the leader keeps nothing on it (P7).
    fn release(&self, host: &mut impl Host<H>, client: &mut Client<H>) {
        let Some(connection) = client.connection.take() else { return };
        let is_clean = !std::mem::take(&mut client.is_spent)
            && client.pipeline.sent() == 0
            && !client.pipeline.continues();
        self.give_back(host, connection, is_clean);
    }

    /// The client that awaits this report.
    fn addressee(&self, report: &Forwarded) -> Option<u64> {
        let id = self.pool.borrow().borrower(report.client)?;
        let awaits = |client: &Client<H>| client.batch.0 == report.number && client.is_sending();
        self.clients.borrow().get(&id).is_some_and(awaits).then_some(id)
    }

    /// Handles the raft thread's report on a batch.
    pub fn answered(&self, host: &mut impl Host<H>, report: Forwarded) {
        let Some(id) = self.addressee(&report) else { return self.closings_answered(host, report) };
        self.update(host, id, |host, client| {
            let is_for_any_batch = matches!(report.outcome, BatchOutcome::Blamed | BatchOutcome::Paused { .. });
            if client.errands.is_some() && !is_for_any_batch {
                self.flow.borrow_mut().note_report(id, host.now());
                return self.conclude_errands(host, client, report.outcome);
            }
            let is_behind = client.waiting_reports > 0;
            let invalidates = matches!(&report.outcome, BatchOutcome::Replies(replies) if host.is(Fact::HasTrackers)
                && (is_behind || client.pipeline.commands().take(replies.len()).any(|command| command.notes.writes)));
            // Behind a waiting report, the positions of these replies in the pipeline are not known yet.
            let publishes = is_behind && matches!(report.outcome, BatchOutcome::Replies(_))
                || last_message(client, &report.outcome).is_some();
            let barrier =
                ((invalidates || publishes) && keeps_up(&host.status())).then(|| host.ask_for_barrier()).flatten();
            if barrier.is_none() && !is_behind && !(publishes && host.status().gateway.is_some()) {
                return self.conclude(host, client, report.outcome);
            }
            client.waiting_reports += 1;
            self.catch_up.borrow_mut().push(report, barrier.unwrap_or(0), host.now());
            Ok(())
        });
    }

    /// Handles the reports that have waited for a barrier up to `passed`, or for too long.
    fn release_reports(&self, host: &mut impl Host<H>, passed: u64) {
        while !self.catch_up.borrow().is_empty() {
            let awaits_receipt =
                |report: &Forwarded| host.status().gateway.is_some() && self.awaits_receipt(report);
            let Some(report) = self.catch_up.borrow_mut().take(passed, host.now(), awaits_receipt) else {
                return;
            };
            if let Some(id) = self.addressee(&report) {
                self.update(host, id, |host, client| {
                    client.waiting_reports -= 1;
                    self.conclude(host, client, report.outcome)
                });
            }
        }
    }

    /// Whether the report answers a message whose receipt has not arrived.
    fn awaits_receipt(&self, report: &Forwarded) -> bool {
        let (id, mut clients) = (self.addressee(report), self.clients.borrow_mut());
        let Some(client) = id.and_then(|id| clients.get_mut(&id)) else { return false };
        last_message(client, &report.outcome).is_some_and(|position| client.flight.awaits_receipt(position))
    }

    fn conclude(
        &self,
        host: &mut impl Host<H>,
        client: &mut Client<H>,
        outcome: BatchOutcome,
    ) -> Result<(), Disconnect> {
        let now = host.now();
        if !matches!(outcome, BatchOutcome::Paused { .. }) {
            self.flow.borrow_mut().note_report(client.id, now);
        }
        client.is_spent |= !matches!(
            outcome,
            BatchOutcome::Replies(_) | BatchOutcome::Note(_) | BatchOutcome::Paused { .. }
        );
        let is_cut_short = matches!(outcome, BatchOutcome::Elsewhere { .. }) && client.flight.is_long();
        client.is_interrupted |= client.is_spent && !is_cut_short;
        let can_wait = |client: &Client<H>| {
            let connection = client.connection.expect("it has carried the batch");
            self.pool.borrow_mut().note_full(connection, client.batch.1, host.now())
        };
        match outcome {
            BatchOutcome::Refused(reason) if reason.starts_with(FULL) && can_wait(client) => {
                client.restart_wait(host);
                client.pipeline.take_back();
                Ok(())
            }
            BatchOutcome::Replies(replies) => {
                client.restart_wait(host);
                if client.pipeline.commands().take(replies.len()).any(|command| command.verb == Verb::Block) {
                    self.unblocked_at.set(Some(host.now()));
                }
                replies.iter().try_for_each(|reply| client.pass_on(host, &self.library, reply))?;
                self.measure_backlog(host, client.id, replies.iter().map(|reply| reply.len()).sum(), now);
                Ok(())
            }
            BatchOutcome::Paused { size } => {
                let connection = client.carrier().expect("it has a batch");
                self.flow.borrow_mut().pause(Paused { client: client.id, connection, size });
                client.write_early(host, now);
                Ok(())
            }
            BatchOutcome::Note(words) => {
                client.pipeline.note(&words);
                Ok(())
            }
            BatchOutcome::Blamed => {
                let (node, id) = (client.batch.1, client.id);
                log::warn!(
                    "node {node} has crashed or stalled in a command of client {id}, which is not sent again"
                );
                client.blame(&self.library);
                Ok(())
            }
            BatchOutcome::InDoubt { nonce } => self.doubt(host, client, nonce),
            BatchOutcome::WithoutEffect => self.send_again(host, client),
            BatchOutcome::Elsewhere { stream_ids } => {
                client.attempts.discount_attempt(host.now());
                if client.pipeline.first().is_some_and(|first| first.verb == Verb::Block) {
                    client.attempts.stay_blocked();
                }
                let is_resolved = client.pipeline.resolve_ids(&stream_ids);
                client.retry(&self.library, host.now())?;
                match is_resolved {
                    true => Ok(()),
                    false => {
                        let refusal = refusal(host);
                        client.refuse(host, &refusal)
                    }
                }
            }
            BatchOutcome::Declined => {
                let kind = Kind::of(&client.pipeline.first().expect("it was sent").forwarded_session);
                self.declined[kind as usize].set(Some((client.batch.1, host.now())));
                client.retry(&self.library, host.now())
            }
            BatchOutcome::Refused(reason) => {
                let refusal = Refusal::Error(reason);
                (0..client.pipeline.take_back()).try_for_each(|_| client.refuse(host, &refusal))
            }
            BatchOutcome::NotSent(reason) => {
                log::debug!("a command of client {} did not reach the leader: {reason}", client.id);
                client.attempts.discount_connecting(host.connection_timeout(), now);
                client.retry(&self.library, host.now())
            }
            BatchOutcome::Unknown(reason) => {
                log::debug!("lost the connection of client {} to the leader: {reason}", client.id);
                Err(if client.flight.is_hung_up { Disconnect::Shutdown } else { Disconnect::NoReceipts })
            }
        }
    }

    /// An errand may be repeated. It leaves the connection of the client's transaction alone.
    fn conclude_errands(
        &self,
        host: &mut impl Host<H>,
        client: &mut Client<H>,
        outcome: BatchOutcome,
    ) -> Result<(), Disconnect> {
        let Errands { connection, mut scripts } = client.errands.take().expect("they are under way");
        let (mut is_clean, mut refusal) = (false, None);
        match outcome {
            BatchOutcome::Replies(replies) => {
                refusal = replies
                    .iter()
                    .find(|reply| reply.starts_with(b"-BUSY"))
                    .map(|busy| String::from_utf8_lossy(&busy[1..]).trim_end().to_string());
                for (reply, script) in
                    replies.iter().zip(scripts.drain(..replies.len())).filter(|_| refusal.is_none())
                {
                    self.library.borrow_mut().conclude(&script, reply, client.term);
                }
                client.restart_wait(host);
                is_clean = scripts.is_empty();
                if !is_clean && refusal.is_none() {
                    client.errands = Some(Errands { connection, scripts });
                    return Ok(());
                }
            }
            BatchOutcome::Declined => scripts.iter().for_each(|script| script.settle(client.term)),
            BatchOutcome::Refused(reason)
                if reason.starts_with(FULL)
                    && self.pool.borrow_mut().note_full(connection, client.batch.1, host.now()) =>
            {
                client.restart_wait(host)
            }
            // The script is probably there, and a client that has a connection should not fail for the lack of another one.
            BatchOutcome::Refused(_) if scripts.iter().all(|script| script.body().is_none()) => {
                scripts.iter().for_each(|script| script.settle(client.term))
            }
            BatchOutcome::Refused(reason) => refusal = Some(reason),
            _ => {
                client.attempts.discount_connecting(host.connection_timeout(), host.now());
                client.attempts.pause(host.now())
            }
        }
        self.give_back(host, connection, is_clean);
        refusal.map_or(Ok(()), |reason| client.refuse(host, &Refusal::Error(reason)))
    }

    /// Another node leads, or none.
    pub fn leader_changed(&self, host: &mut impl Host<H>) {
        self.awaits_switch(host, None); // the time begins with Sentinel's event
        if self.forwarded.get() > 0 {
            let address = host.status().leader_addr.clone();
            host.carry_out(Effect::TellRaft(ToLinks::ForwardTo { address }));
            let now = host.now();
            self.note_leader(leader(host, &host.status()), now);
            self.clients.borrow_mut().values_mut().for_each(|client| client.attempts.end_pause(now));
        }
    }

    /// This node's server has spent `time` on one command. A busy server refuses commands before the filter sees them, and executes
    /// `MULTI` and `WATCH` itself.
    /// `limit_ms` reads `busy-reply-threshold`.
    pub fn was_busy(&self, host: &mut impl Host<H>, time: Duration, limit_ms: impl FnOnce() -> Option<u128>) {
        if time < Duration::from_millis(1) || !is_on(host) {
            return;
        }
        if limit_ms().is_none_or(|limit_ms| limit_ms > 0 && time.as_millis() >= limit_ms) {
            host.carry_out(Effect::SuspectTransactions);
            for client in self.clients.borrow_mut().values_mut() {
                if client.pipeline.transaction.is_open() || client.is_parked() {
                    host.carry_out(Effect::Explain(client.id, Disconnect::Busy));
                    disconnect_later(host, client.id);
                }
            }
        }
    }

    /// Leaves no client blocked, as `REPLICAOF` would answer it with an error although its command may be executed. Before a long load,
    /// during which no reply is passed on, clients with unanswered commands are disconnected.
    pub fn end_waits(&self, host: &mut impl Host<H>) {
        self.release_reports(host, u64::MAX);
        let mut waiting = Vec::new();
        for (id, client) in self.clients.borrow_mut().iter_mut() {
            if let Some(slot) = client.last_slot() {
                slot.park(host);
                waiting.push(*id);
            }
        }
        if host.is(Fact::AwaitsDataset) {
            host.carry_out(Effect::GaveUp);
            for id in waiting {
                self.disconnect(host, id);
            }
        }
    }

    /// Withholds new commands for a shutdown, and returns whether the earlier ones are answered. Waits for keys are ended,
    /// or the leader could pop an element for a node that exits before it has passed it on.
    /// `is_late`: no time is left for [`FOLLOW_UP`].
    pub fn drain(&self, host: &mut impl Host<H>, is_late: bool) -> bool {
        let (mut is_drained, mut may_follow_up) = (true, self.expects_follow_up(host));
        for client in self.clients.borrow_mut().values_mut() {
            let Some(first) = client.pipeline.first().filter(|first| !first.is_withheld) else { continue };
            is_drained = false;
            may_follow_up |= first.verb == Verb::Block;
            let is_blocked =
                first.verb == Verb::Block && client.attempts.since_sent(host.now()) >= BLOCKED_AFTER;
            if let Some(connection) = client.connection.filter(|_| is_blocked) {
                (client.is_spent, client.flight.is_hung_up) = (true, true);
                host.carry_out(Effect::TellRaft(ToLinks::HangUp { client: connection }));
            }
        }
        may_follow_up &= !is_late;
        if self.withheld.get() != Withheld::All {
            self.withheld.set(if may_follow_up { Withheld::Blocking } else { Withheld::All });
        }
        is_drained && !may_follow_up
    }

    /// Whether a shutdown has anything to wait for.
    pub fn has_work(&self, host: &impl Host<H>) -> bool {
        self.outstanding() > 0 || self.expects_follow_up(host)
    }

    /// See [`FOLLOW_UP`].
    fn expects_follow_up(&self, host: &impl Host<H>) -> bool {
        self.unblocked_at.get().is_some_and(|at| host.now() < at + FOLLOW_UP)
    }

    /// The shutdown was aborted.
    pub fn resume(&self) {
        self.withheld.set(Withheld::None);
        for client in self.clients.borrow_mut().values_mut() {
            client.pipeline.commands().for_each(|command| command.is_withheld = false);
        }
    }

    /// `AUTH`, or a `RESET` behind unanswered commands, has changed the client's user, to whom its transaction belongs.
    pub fn user_changed(&self, host: &mut impl Host<H>, id: u64) {
        if self.clients.borrow().get(&id).is_some_and(|client| client.pipeline.transaction.is_open()) {
            disconnect_later(host, id);
        }
    }

    /// Closes the client's connection, and drops its commands.
    pub fn disconnect(&self, host: &mut impl Host<H>, id: u64) {
        if host.is(Fact::IsConnected(id)) {
            let unanswered = self.clients.borrow().get(&id).map_or(0, |client| client.pipeline.unanswered());
            self.failed.set(self.failed.get() + unanswered as u64);
            host.carry_out(Effect::Doom(id));
            host.carry_out(Effect::CutOff(id));
        }
        self.forget(host, id);
    }

    /// Drops the commands of a client to which the server writes no more.
    pub(crate) fn forget(&self, host: &mut impl Host<H>, id: u64) {
        self.flow.borrow_mut().forget(id);
        let Some(mut client) = self.clients.borrow_mut().remove(&id) else { return };
        self.release(host, &mut client);
        client.errands.iter().for_each(|errands| self.give_back(host, errands.connection, false));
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
