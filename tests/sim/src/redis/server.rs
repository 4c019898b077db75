//! One server process as its main thread sees it: connections, dataset, stream, gate, and the turns of the event loop.

use super::blocking::BlockedPop;
use super::calls::Calls;
use super::commands::{Master, Reply, Request, Watched};
use super::dataset::Dataset;
use super::defects::Defects;
use super::dump::{Child, Saver};
use super::filter::Filtered;
use super::forwarding::Proxy;
use super::interruptions::{Pause, Script};
use super::maxmemory::Maxmemory;
use super::output::{Output, TIGHT, client};
use super::reads::Reads;
use super::replica::{Applied, Applying, Link, Replica};
use super::restoring::Restoring;
use super::roles::Host;
use super::rollback::Rollbacks;
use super::slots::Group;
use super::stream::Stream;
use super::subscriber::{SUBSCRIBER, Subscriber};
use crate::coverage;
use crate::features::Feature;
use crate::groups::plan::NAMES;
use crate::groups::visitors::Notice;
use crate::links::{CaptureStage, Links};
use crate::plan::{Habits, Inability, Plan};
use crate::process::RaftEvent;
use crate::random::Random;
use crate::small_map::SmallMap;
use redisraft_frontend::clients::Clients;
use redisraft_frontend::clients::pause::Postponed;
use redisraft_frontend::gate::{Gate, Limits, Mark, Parcel, Socket};
use redisraft_frontend::roles::Roles;
use redisraft_model::bridge::{Answer, Bridge, RequestId};
use redisraft_model::tap::Heard;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;
use std::sync::Arc;

const ACKNOWLEDGE_PERIOD_US: u64 = 1_000_000;
const EXPIRE_PERIOD_US: u64 = 100_000;
/// The event loop turns at least as often.
const CRON_PERIOD_US: u64 = 100_000;
/// How long a command waits for a leader.
pub(super) const LEADER_WAIT_US: u64 = 1_000_000;
/// When nothing is wrong any more, an executed batch is released or failed within this time.
const MAX_HELD_US: u64 = 5_000_000;

/// What leaves the server.
#[derive(Debug)]
pub enum Delivery {
    Reply {
        connection: u64,
        number: u64,
        reply: Reply,
    },
    /// Without a byte of what was not delivered before.
    Closed {
        connection: u64,
    },
    Answer {
        request_id: RequestId,
        answer: Answer,
    },
}

/// What a turn has brought.
#[derive(Default)]
pub struct Outcome {
    pub deliveries: Vec<Delivery>,
    pub events: Vec<RaftEvent>,
    pub applied: Vec<Applied>,
    /// The origins and numbers of the requests that were executed.
    pub executed: Vec<(u64, u64)>,
    /// The same for the forwarded requests whose replies this leader need not log, by the bounds of the manual.
    pub unlogged: Vec<(u64, u64)>,
    /// The clients that this node has disconnected for lack of a logged reply, each with its unanswered requests.
    pub lacked_reply: Vec<(u64, Vec<u64>)>,
    pub notices: Vec<Notice>,
    /// The server has forked.
    pub child: Option<Child>,
    pub poisoned: Option<Poisoned>,
    /// The messages and gaps that a gateway passes to its subscribers.
    pub heard: Vec<Heard>,
}

/// The server has died of a poison command in the middle of its turn.
pub struct Poisoned {
    /// How the dying server identifies the command, if a node has forwarded it.
    pub poison_command: Option<redisraft_net::PoisonCommand>,
    pub value: u64,
    pub connection: u64,
    /// How many of the turn's deliveries had been sent when the server died.
    pub deliveries: usize,
}

/// What a turn works with.
pub struct Turn<'a> {
    /// The process's monotonic clock.
    pub now_us: u64,
    /// The machine's wall clock.
    pub wall_ms: u64,
    pub random: &'a mut Random,
    pub bridge: &'a Bridge,
    pub links: &'a mut Links,
    pub outcome: &'a mut Outcome,
    /// The raft thread has used its wake-up.
    pub woken: bool,
}

#[derive(Default)]
pub(super) struct Connection {
    inbox: VecDeque<Request>,
    pub output: Output,
    /// The filter has left this request to the server, which runs it unseen in a later turn, as after a pause.
    pub postponed: Option<Request>,
    /// A user's pause holds this command back.
    pub paused: Option<Filtered>,
    pub watched: Option<Watched>,
    /// The commands since `MULTI`, and whether one was refused.
    pub queue: Option<Vec<Filtered>>,
    pub is_spoiled: bool,
    /// The numbers of the requests that forwarding has taken and not answered, each with the connections that were lost since.
    pub forwarded: VecDeque<(u64, u32)>,
    /// The number of the last request that forwarding has sent.
    pub sent_through: u64,
    /// The term and the time of the last batch with a request of this client.
    pub last_sent: Option<(u64, std::time::Duration)>,
    /// The random id under which this node last forwarded a command of this client. The id changes if the node rejoins.
    pub tagged_by: Option<u64>,
    /// A shutdown has ended the wait of this client's blocking command at the leader.
    pub is_hung_up: bool,
    pub pop: Option<BlockedPop>,
    /// Forwarding has blocked it.
    pub is_forwarding: bool,
    /// Waits for a leader, or at a fence, with this request until this time.
    pub waiting: Option<(Request, u64)>,
    /// Has waited with this request, which the server runs again in its next turn.
    pub waking: Option<Request>,
    /// Waits for its turn in the feed.
    pub reading: bool,
    /// The number of the `RAFT.CHANGES` that it waits with.
    pub reads_changes: Option<u64>,
    /// It waits for the answer to this question about a watched key.
    pub request_id: Option<RequestId>,
    /// The origin of its last request. The connection of a node serves one client after the other.
    pub serves: u64,
    /// The last request was a tag, whose command has yet to come.
    pub follows_tag: bool,
    /// The client has closed the connection, and the close has reached this machine.
    pub closed: bool,
}

impl Connection {
    pub(super) fn is_blocked(&self) -> bool {
        self.waiting.is_some()
            || self.waking.is_some()
            || self.postponed.is_some()
            || self.reading
            || self.reads_changes.is_some()
            || self.request_id.is_some()
            || self.is_forwarding
            || self.pop.is_some()
    }

    /// Whether the server's next read finds the end of the connection. The server also reads from a blocked client.
    fn is_at_end(&self, habits: &Habits) -> bool {
        let waits = habits.models_closes && (self.is_forwarding || self.pop.is_some());
        self.closed && !self.output.is_parked && (waits || self.inbox.is_empty() && self.is_read())
    }

    /// The origin and number of the request that a pause holds back.
    pub(super) fn postponed_request(&self) -> Option<(u64, u64)> {
        let request = self.postponed.as_ref().or(self.paused.as_ref().map(|command| &command.request))?;
        Some((request.origin, request.number))
    }

    /// Whether the server takes its next request.
    pub(super) fn is_read(&self) -> bool {
        !self.is_blocked() && self.paused.is_none()
    }
}

pub(super) enum Role {
    Master,
    Replica(Replica),
}

pub struct Server {
    pub dataset: Dataset,
    pub stream: Stream,
    pub(super) role: Role,
    pub(super) gate: Gate,
    /// What the raft thread has sent, and not yet reported to the gate.
    pub(super) parcel: Option<Parcel>,
    /// The raft thread goes on sending in its next turn.
    pub raft_thread_sends: bool,
    pub saver: Saver,
    pub users: crate::sharing::Users,
    pub(super) reads: Reads,
    pub(super) proxy: Proxy,
    pub(super) clients: Clients,
    pub(super) group: Group,
    pub calls: Calls,
    pub(super) restoring: Option<Restoring>,
    pub(super) rollbacks: Rollbacks,
    pub defects: Defects,
    pub(super) habits: Habits,
    /// Draws what [`Habits`] brings.
    pub(super) random: Random,
    pub subscriber: Option<Subscriber>,
    /// The feature `gaps` is on.
    pub(super) heeds_gaps: bool,
    pub(super) maxmemory: Option<Maxmemory>,
    pub(super) script: Option<Script>,
    /// The turn can be interrupted at this point.
    pub(super) may_be_slow: bool,
    /// A user's `CLIENT PAUSE`, and the native commands that the filter has left to the server during it.
    pub(super) pause: Option<Pause>,
    pub(super) registered: Postponed,
    /// The connections that were closed in this turn.
    freed: Vec<u64>,
    /// The output of those connections, which a receipt may still need.
    pub(super) freed_output: BTreeMap<u64, Output>,
    /// PSYNC names the stream; else it asks for everything.
    pub(super) has_history: bool,
    pub(super) connections: SmallMap<u64, Connection>,
    pub(super) limits: Limits,
    /// The sockets that are full, each with the time at which it has room again.
    pub(super) full: BTreeMap<Socket, u64>,
    /// As Redis 7.0 does not, the server shows the filter who sends a command.
    pub(super) runs_natively: bool,
    pub(super) roles: Rc<Roles>,
    /// The server's own pause of all clients ends by then; 0: there is none.
    pub(super) paused_until_us: u64,
    /// It reads its own dump until then.
    pub(super) loading_until_us: u64,
    /// Another turn is wanted, though nothing happens.
    pub(super) turns_again: bool,
    pub(super) election_timeout_ms: u64,
    cron_at_us: u64,
    /// The next REPLICAOF NO ONE fails.
    pub refuse_promotion: bool,
    pub inability: Option<Inability>,
    /// Whether a poison command would kill the server in this turn.
    pub may_be_poisoned: bool,
    pub(super) feed_token: Vec<u8>,
    acknowledge_at_us: u64,
    pub(super) expire_at_us: u64,
    /// `repl-ping-replica-period`.
    pub ping_period_us: u64,
    pub(super) ping_at_us: u64,
    pub(super) pings_as_it_follows: bool,
    woken: bool,
    pending_requests: u64,
    /// Administrators wait for the answers to these.
    pub(super) open_requests: BTreeSet<RequestId>,
    /// Nothing has gone wrong since.
    pub(super) healed_us: Option<u64>,
}

impl Server {
    /// `stale`: dataset, id and offset that an old RDB brought back, which the log knows nothing of.
    pub fn new(
        now_us: u64,
        feed_token: Vec<u8>,
        plan: &Plan,
        random: &mut Random,
        stale: Option<(Dataset, String, u64)>,
        bridge: Arc<Bridge>,
    ) -> Server {
        let limits = if random.chance(250) { TIGHT } else { Limits::USUAL };
        let has_history = stale.is_some();
        let (dataset, replid, offset) = stale.unwrap_or_else(|| (Dataset::default(), random.replid(), 0));
        let (clients, group, mut calls) = (Clients::default(), Group::default(), Calls::default());
        if let Some(own) = plan.group {
            // All but the first group have `raft.group-seeds`.
            group.checker.configure(&clients, Default::default(), own.name != NAMES[0]);
            (calls.pause_us, calls.buckets, calls.confirms_reads) =
                (own.pause_us, own.buckets, !plan.has(Feature::Leases));
        }
        let rollbacks = Rollbacks::new(plan, Random::new(random.clone().draw(), 128), &bridge);
        let defects = Defects::new(plan, Random::new(random.clone().draw(), 129));
        Server {
            defects,
            dataset,
            stream: Stream::new(replid, offset, plan.backlog_bytes),
            role: Role::Master,
            gate: Gate::new(bridge, limits),
            parcel: None,
            raft_thread_sends: false,
            saver: Saver::new(plan.reads_no_slices),
            users: Default::default(),
            reads: Reads::default(),
            proxy: Proxy::default(),
            clients,
            group,
            calls,
            restoring: plan.has(Feature::Restores).then(Restoring::default),
            rollbacks,
            habits: plan.habits,
            random: Random::new(random.clone().draw(), 60),
            maxmemory: plan
                .has(Feature::Eviction)
                .then(|| Maxmemory::draw(Random::new(random.clone().draw(), 111))),
            subscriber: plan.has(Feature::Messages).then(Subscriber::default),
            heeds_gaps: plan.has(Feature::Gaps),
            script: None,
            may_be_slow: false,
            pause: None,
            registered: Postponed::default(),
            freed: Vec::new(),
            freed_output: BTreeMap::new(),
            has_history,
            connections: SmallMap::default(),
            limits,
            full: BTreeMap::new(),
            runs_natively: random.chance(700),
            roles: Rc::default(),
            paused_until_us: 0,
            loading_until_us: 0,
            turns_again: false,
            election_timeout_ms: plan.election_timeout_ms,
            cron_at_us: now_us,
            refuse_promotion: false,
            inability: None,
            may_be_poisoned: false,
            feed_token,
            acknowledge_at_us: now_us,
            expire_at_us: now_us,
            ping_period_us: plan.ping_period_us,
            ping_at_us: now_us + random.below(plan.ping_period_us),
            pings_as_it_follows: plan.pings_as_it_follows,
            woken: false,
            pending_requests: 0,
            open_requests: BTreeSet::new(),
            healed_us: None,
        }
    }

    /// `readonly`: it says `READONLY` at once.
    pub fn connect(&mut self, connection: u64, readonly: bool) {
        self.connections.insert(connection, Connection::default());
        self.clients.change(connection, |client| client.is_readonly = readonly);
    }

    /// A client's request arrives. False: its connection is not there.
    pub fn receive(&mut self, connection: u64, request: Request) -> bool {
        match self.connections.get_mut(&connection) {
            Some(open) => open.inbox.push_back(request),
            None => return false,
        }
        true
    }

    /// The client has gone; what it has sent is still read.
    pub fn client_closed(&mut self, id: u64) {
        if let Some(connection) = self.connections.get_mut(&id) {
            connection.closed = true;
            if std::mem::take(&mut connection.reading) {
                self.reads.forget(id);
            }
        }
    }

    pub fn new_request_id(&mut self) -> RequestId {
        self.pending_requests += 1;
        self.open_requests.insert(self.pending_requests);
        self.pending_requests
    }

    pub fn set_forwards(&mut self, forwards: bool) {
        self.habits.proxies = forwards;
    }

    pub fn gate_is_open(&self) -> bool {
        self.gate.is_open()
    }

    /// For the time after all faults: whatever was held before has had the same time to be released or failed.
    /// That time begins once the entries that the faults have left can be committed, which takes `backlog_us`.
    pub fn check_held(&mut self, now_us: u64, backlog_us: u64) {
        let healed_us = *self.healed_us.get_or_insert(now_us + backlog_us);
        let held_us =
            self.gate.held_since_us().map_or(0, |at_us| now_us.saturating_sub(at_us.max(healed_us)));
        assert!(held_us < MAX_HELD_US, "a batch is held for {held_us} us, and nothing is wrong");
    }

    /// The server's pings keep batches under way, so only those count that a client waits for.
    pub fn holds_a_batch(&self) -> bool {
        self.gate.stats().held_clients > 0
    }

    pub fn position(&self) -> (String, u64) {
        (self.stream.replid.clone(), self.stream.offset)
    }

    /// A slow script is running, so the server turns only when that yields.
    pub fn is_busy(&self) -> bool {
        self.script.is_some()
    }

    /// Some client can be served now.
    pub fn has_work(&self) -> bool {
        if self.turns_again || self.proxy.is_due || !self.freed.is_empty() || self.saver.has_work() {
            return true;
        }
        let paused = self.is_paused();
        let can = |connection: &Connection| {
            let idle = connection.is_read() && !connection.output.is_parked;
            let asks = !connection.inbox.is_empty() && !paused;
            idle && asks
                || connection.is_at_end(&self.habits)
                || connection.output.can_write()
                || connection.postponed.is_some() && self.gate.is_open() && !paused
                || connection.paused.is_some() && self.pause.is_none() && !paused
        };
        self.connections.values().any(can) || self.subscriber.as_ref().is_some_and(Subscriber::can_write)
    }

    /// One turn of the event loop.
    pub fn turn(&mut self, turn: &mut Turn) {
        self.woken |= turn.woken;
        match self.script {
            None => self.begin_turn(turn),
            Some(_) => self.continue_script(turn),
        }
        match self.script {
            None => self.end_turn(turn),
            Some(_) => self.delimit_ended(turn),
        }
    }

    /// The turn up to the commands of clients, one of which may be a slow script.
    fn begin_turn(&mut self, turn: &mut Turn) {
        if self.paused_until_us <= turn.now_us {
            self.paused_until_us = 0;
        }
        let is_cron = turn.now_us >= self.cron_at_us;
        if is_cron {
            self.cron_at_us = turn.now_us + CRON_PERIOD_US;
        }
        self.turns_again = false;
        self.gate.begin_turn();
        self.roles.clone().begin_turn(&mut Host { server: self, turn });
        // The order of what the event loop finds in one turn is chance.
        self.note_room(turn);
        self.saver.poll(turn.bridge);
        self.serve_subscriber(turn);
        self.timers(turn);
        if is_cron {
            self.look_at_restores(turn);
            self.forwarding(turn, |all, host| all.nodes.unpark_unblocked(host));
        }
        self.flush_if_asked(turn);
        self.go_on_evicting(turn);
        self.end_pause_if_due(turn);
        self.time_workers_out(turn);
        self.serve_workers(turn);
        self.run_postponed(turn);
        self.run_paused(turn);
        self.pause_by_chance(turn);
        self.may_be_slow = self.pause.is_none();
        self.link_keys(turn);
        self.write_exposed_keys(turn);
        self.serve_clients(turn);
        self.may_be_slow = false;
    }

    fn end_turn(&mut self, turn: &mut Turn) {
        // The server may read a reset right after a command, before it has written the command's reply.
        if self.habits.models_closes {
            self.free_closed(turn);
        }
        self.run_woken(turn);
        self.read_feed(turn);
        self.delimit_ended(turn);
        // Before the server sleeps and writes to its clients.
        self.end_pause_if_due(turn);
        let is_paused = self.pause.is_some() || self.is_paused();
        self.registered.end_turn(is_paused, |id| self.connections.get(&id).is_some_and(|one| !one.is_read()));
        self.turns_again |= self.registered.are_resuming(|| is_paused);
        if std::mem::take(&mut self.woken) {
            self.handle_messages(turn);
        }
        self.roles.clone().end_turn(&mut Host { server: self, turn });
        self.send_forwarded(turn);
        self.show_map(turn);
        let epoch = self.gate.epoch();
        let forked = self.saver.fork_if_due(epoch, &self.dataset, turn.bridge);
        let forked = forked.or_else(|| self.saver.digest_if_due(epoch, &self.dataset, turn.bridge));
        let forked = forked.or_else(|| self.read_states(epoch, turn));
        let forked = forked.or_else(|| self.saver.slicer.read_if_due(epoch, &self.dataset, turn.bridge));
        self.delimit_ended(turn);
        self.close_batch(forked, turn);
        // Servers with threads of their own may execute commands before they write to their clients.
        if turn.random.chance(20) {
            self.serve_clients(turn);
        }
        // And a module's callback may write without any command.
        if turn.random.chance(20) && self.expire(turn.wall_ms) {
            coverage::mark("write that no command explains");
        }
        self.reads.tell(turn.bridge);
        turn.outcome.child = self.saver.take_child();
        self.write_replies(false, turn);
        self.free_closed(turn);
        self.turns_again |= self.gate.take_needs_turn();
        self.serve_capture(turn);
        self.stream.end_turn();
    }

    /// When the next turn must be, even if nothing happens.
    pub fn deadline_us(&self) -> u64 {
        if let Some(script) = &self.script {
            return script.yields_us;
        }
        let pause = if self.is_paused() { self.paused_until_us } else { u64::MAX };
        let pause =
            pause.min(self.pause.map_or(u64::MAX, |pause| pause.ends_us)).min(self.proxy.deadline_us());
        let waiting = self.connections.values().filter_map(|c| Some(c.waiting.as_ref()?.1)).min();
        let role = match &self.role {
            Role::Replica(Replica { link: Link::Connect { at_us }, .. }) => *at_us,
            Role::Replica(_) => self.acknowledge_at_us,
            Role::Master => self.expire_at_us.min(self.ping_at_us),
        };
        let pops = self.connections.values().filter_map(|one| Some(one.pop.as_ref()?.until_us));
        let waiting = waiting.into_iter().chain(pops).chain(self.full.values().copied()).min();
        self.cron_at_us.min(pause).min(role).min(waiting.unwrap_or(u64::MAX)).min(self.reads.deadline_us())
    }

    fn close_batch(&mut self, forked: Option<u64>, turn: &mut Turn) {
        self.log_receipts(turn);
        let is_leased = || {
            let is_leased = turn.bridge.is_confirmed(true, || turn.now_us);
            if is_leased {
                coverage::mark("read under a lease");
            }
            is_leased
        };
        if let Some(mark) = self.gate.end_turn(turn.now_us, self.stream.offset, forked, is_leased) {
            self.mark(mark);
            self.gate.marked(self.stream.offset);
        }
        self.send_released(turn);
        self.change_handlers(turn);
    }

    pub(super) fn mark(&mut self, mark: Mark) {
        assert!(!self.is_paused(), "R2: a server that replicates while clients are paused ends itself");
        self.stream.mark(mark);
    }

    pub(super) fn is_paused(&self) -> bool {
        self.paused_until_us > 0
    }

    fn timers(&mut self, turn: &mut Turn) {
        match &self.role {
            Role::Master => {
                if turn.now_us >= self.expire_at_us {
                    self.expire_at_us = turn.now_us + EXPIRE_PERIOD_US;
                    self.expire(turn.wall_ms);
                }
                if turn.now_us >= self.ping_at_us {
                    self.ping_at_us = turn.now_us + self.ping_period_us;
                    self.stream.ping();
                }
            }
            Role::Replica(replica) => {
                if turn.now_us >= self.acknowledge_at_us {
                    self.acknowledge_at_us = turn.now_us + ACKNOWLEDGE_PERIOD_US;
                    if matches!(replica.link, Link::Up { .. }) {
                        turn.outcome.events.push(RaftEvent::FeedAck { offset: self.stream.offset });
                    }
                }
            }
        }
        let expired: Vec<u64> =
            self.connections.iter().filter(|(_, c)| over(c, turn.now_us)).map(|(id, _)| *id).collect();
        for id in expired {
            let connection = self.connections.get_mut(&id).expect("listed above");
            let (request, _) = connection.waiting.take().expect("listed above");
            connection.output.push(request.number, Reply::NoLeader);
        }
        while let Some(late) = self.reads.take_late(turn.now_us) {
            coverage::mark("read at a follower given up");
            self.has_read(late.connection, late.request.number, Reply::NoLeader);
        }
    }

    /// A closed gate means that the module is about to follow: the server is paused then, and expires nothing.
    /// Returns whether a key has expired.
    pub(super) fn expire(&mut self, wall_ms: u64) -> bool {
        if !self.gate.is_open() || self.is_paused() || self.pause.is_some() {
            return false;
        }
        if !self.group.hidden.slots().is_empty() {
            self.tell_hidden_slots_once();
            self.dataset
                .expired(wall_ms)
                .iter()
                .for_each(|(_, key)| _ = self.group.hidden.hides(b"expired", key));
        }
        let mut master = Master { dataset: &mut self.dataset, stream: &mut self.stream, wall_ms };
        let has_expired = master.expire();
        if has_expired {
            coverage::mark("key expired");
        }
        has_expired
    }

    pub(super) fn serve_clients(&mut self, turn: &mut Turn) {
        let paused = self.is_paused();
        let asking = self.connections.iter().filter(|(_, one)| !paused && !one.inbox.is_empty());
        let ids: Vec<u64> = asking.map(|(id, _)| *id).collect();
        for id in ids {
            // A pipeline that was read is executed to its end, even if its first command holds the client.
            let Some(Connection { inbox, output, .. }) = self.connections.get(&id) else { continue };
            if inbox.is_empty() || output.is_parked || self.gate.refuses(client(id).socket, true) {
                continue;
            }
            while let Some(connection) = self.connections.get_mut(&id) {
                if !connection.is_read() || self.script.as_ref().is_some_and(|script| script.caller == id) {
                    break;
                }
                let Some(request) = connection.inbox.pop_front() else { break };
                self.filter(id, request, turn);
            }
        }
    }

    fn run_postponed(&mut self, turn: &mut Turn) {
        if !self.gate.is_open() || self.is_paused() {
            return;
        }
        let postponed =
            self.connections.iter_mut().filter_map(|(id, one)| Some((*id, one.postponed.take()?)));
        for (id, request) in postponed.collect::<Vec<_>>() {
            self.execute(id, Filtered { request, is_wrapped: false }, turn);
        }
    }

    /// The commands that were postponed must not run behind a closed gate.
    pub(super) fn redirect_postponed(&mut self) {
        for connection in self.connections.values_mut() {
            if let Some(request) = connection.postponed.take() {
                connection.output.push(request.number, Reply::NoLeader);
            }
        }
    }

    /// A read at this follower has its reply.
    fn has_read(&mut self, id: u64, number: u64, reply: Reply) {
        if let Some(connection) = self.connections.get_mut(&id) {
            connection.reading = false;
            connection.output.push(number, reply);
        }
    }

    /// Whoever waits for a leader tries again.
    pub(super) fn wake_waiters(&mut self) {
        for connection in self.connections.values_mut() {
            if let Some((request, _)) = connection.waiting.take() {
                coverage::mark("client waited for a leader");
                connection.waking = Some(request);
                self.turns_again = true;
            }
        }
    }

    /// Whoever reads here starts over.
    pub(super) fn wake_readers(&mut self) {
        for read in self.reads.take_all() {
            if let Some(connection) = self.connections.get_mut(&read.connection) {
                coverage::mark("read at a follower that was promoted or removed");
                connection.reading = false;
                connection.waking = Some(read.request);
                self.turns_again = true;
            }
        }
    }

    pub(super) fn are_waking(&self) -> bool {
        self.connections.values().any(|connection| connection.waking.is_some())
    }

    /// The server runs the commands of those that were woken again, even while clients are paused.
    fn run_woken(&mut self, turn: &mut Turn) {
        let ids: Vec<u64> =
            self.connections.iter().filter(|(_, c)| c.waking.is_some()).map(|(id, _)| *id).collect();
        for id in ids {
            let request = self.connections.get_mut(&id).and_then(|connection| connection.waking.take());
            self.forwarding(turn, |all, host| all.nodes.wake(host, id));
            self.run_wrapped(id, request.expect("listed above"), false, turn);
        }
    }

    /// The server frees the clients that have gone, whatever the gate keeps for them.
    fn free_closed(&mut self, turn: &mut Turn) {
        let ended = self.connections.iter().filter(|(_, one)| one.is_at_end(&self.habits));
        let mut gone: Vec<u64> = ended.map(|(id, _)| *id).collect();
        // The gate keeps the server from reading a client that has a placeholder.
        gone.retain(|id| !self.habits.models_closes || !self.gate.refuses(client(*id).socket, true));
        gone.into_iter().for_each(|id| self.cut_off(id, turn));
        for id in std::mem::take(&mut self.freed) {
            self.clients.forget(id);
            self.forget_reader(id, turn);
            self.registered.remove(id);
            self.forwarding(turn, |all, host| all.forget(host, id));
            self.freed_output.remove(&id);
        }
    }

    /// Closes a connection without a byte of what is in its output buffer.
    pub(super) fn cut_off(&mut self, id: u64, turn: &mut Turn) {
        self.close_socket(id);
        if let Some(subscriber) = self.subscriber.as_mut().filter(|_| id == SUBSCRIBER) {
            coverage::mark("subscriber cut off");
            return subscriber.disconnect();
        }
        self.freed.push(id);
        turn.outcome.unlogged.extend(self.connections.get(&id).and_then(Connection::postponed_request));
        let Some(Connection { output, closed, .. }) = self.connections.remove(&id) else { return };
        self.freed_output.insert(id, output);
        if !closed {
            turn.outcome.deliveries.push(Delivery::Closed { connection: id });
        }
    }

    fn read_feed(&mut self, turn: &mut Turn) {
        if self.is_paused() {
            return; // the feed is a client as well
        }
        let Role::Replica(replica) = &mut self.role else { return };
        if let Link::Connect { at_us } = replica.link {
            if turn.now_us < at_us {
                return;
            }
            let (number, replaced) = turn.links.connect_feed();
            if replaced {
                turn.outcome.events.push(RaftEvent::FeedLost);
            }
            replica.link = Link::Asked { number };
            let (replid, offset) = match self.has_history {
                true => (self.stream.replid.clone(), self.stream.offset as i64 + 1),
                false => ("?".to_string(), -1),
            };
            turn.outcome.events.push(RaftEvent::FeedPsync { replid, offset });
            return;
        }
        let (Link::Asked { number } | Link::Up { number }) = replica.link else { return };
        let mut on = Applying {
            dataset: &mut self.dataset,
            stream: &mut self.stream,
            has_history: &mut self.has_history,
            bridge: turn.bridge,
            feed_token: &self.feed_token,
            applied: &mut turn.outcome.applied,
            saver: &mut self.saver,
            reads: &mut self.reads,
            group: &mut self.group,
            clients: &self.clients,
            inability: self.inability,
            defects: &mut self.defects,
        };
        let (mut alive, mut ends) = (false, false);
        if let Some(link) = turn.links.feed.as_mut().filter(|link| link.number == number) {
            alive = true;
            for _ in 0..turn.random.between(1, 4) {
                alive = alive && replica.read(link, turn.random, &mut on);
            }
            ends = !alive && !link.closed;
        }
        if ends {
            turn.outcome.events.push(RaftEvent::FeedLost);
        }
        if !alive {
            replica.disconnected(turn.now_us + turn.random.between(500, 200_000));
            turn.links.feed = turn.links.feed.take().filter(|link| link.number != number);
        }
        if !turn.outcome.applied.is_empty() || self.defects.feed_errors.is_in_doubt() {
            self.roles.has_dataset();
        }
        for (id, number, reply) in self.reads.take_answered() {
            self.has_read(id, number, reply);
        }
    }

    /// Answers the raft thread's PSYNC, and sends it what is new in the stream.
    fn serve_capture(&mut self, turn: &mut Turn) {
        let Some(link) = &mut turn.links.capture else { return };
        // Until then it is an ordinary client.
        if link.stage == CaptureStage::Requested && self.paused_until_us == 0 {
            let known = link.replid == self.stream.replid && self.stream.since(link.next).is_some();
            link.stage = match known {
                true => {
                    turn.outcome.events.push(RaftEvent::CaptureUp);
                    CaptureStage::Up
                }
                false => CaptureStage::Lost { resumable: false },
            };
        }
        if link.stage == CaptureStage::Up {
            match self.stream.since(link.next) {
                Some(bytes) => link.send(bytes),
                None => link.stage = CaptureStage::Lost { resumable: false },
            }
        }
    }
}

fn over(connection: &Connection, now_us: u64) -> bool {
    connection.waiting.as_ref().is_some_and(|(_, until_us)| now_us >= *until_us)
}
