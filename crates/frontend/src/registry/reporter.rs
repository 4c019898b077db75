//! The side of a follower or gateway: sends reports and queries to the leader's registry.
//!
//! The reporter has one connection of the forwarding links, with one *exchange* at a time: a forwarded batch and its
//! replies. It keeps that connection only while the server has subscribers or named clients, or has just asked
//! something, so an idle gateway does not count against the leader's `maxclients`.
//!
//! A *round* sends all changes from before its start, in as many exchanges as needed. The queries go with the last
//! exchange, and its reply releases the subscribers. So a subscription that was confirmed is counted, unless the leader
//! was silent for [`PATIENCE_US`].

use super::counts::Subscription;
use super::named_clients::NamedClients;
use super::request::{NOT_LEADING, Report, Request, Role, Sender};
use bytes::Bytes;
use redisraft_consensus::NodeId;
use redisraft_model::bridge::{REPORT_CONNECTION, ToLinks};
use redisraft_net::{BatchOutcome, Forward, Forwarded, ForwardedSession};
use std::collections::{HashSet, VecDeque};
use std::mem::take;

/// Once the leader has been silent for this long, neither subscribers nor `INFO` wait for the leader.
pub(super) const PATIENCE_US: u64 = 1_000_000;
/// The interval between reports: `HEARTBEAT_US` with subscribers or named clients, else `IDLE_PERIOD_US`.
pub(super) const HEARTBEAT_US: u64 = 1_000_000;
pub(super) const IDLE_PERIOD_US: u64 = 5_000_000;
/// Without such clients the connection stays open for this long after its last use.
pub(super) const LINGER_US: u64 = 1_000_000;
/// A connection is given up if an exchange has had no reply for this long.
pub(super) const TIMEOUT_US: u64 = 5_000_000;
/// After a change of leader, `PUBSUB` waits this long for the other servers to report their subscriptions.
pub(super) const SETTLE_US: u64 = 300_000;
/// The pause before a query that got [`NOT_LEADING`] is sent again.
pub(super) const REPEAT_US: u64 = 50_000;
/// The pause after a failure grows by `PAUSE_STEP_US` up to `MAX_PAUSE_US`. The first retry has no pause.
const PAUSE_STEP_US: u64 = 100_000;
const MAX_PAUSE_US: u64 = 1_000_000;
/// The bounds of one report, so that it does not hold up the leader's main thread.
pub(super) const MAX_NAMES: usize = 1024;
const MAX_REPORT_BYTES: usize = 256 << 10;
/// A longer name is not reported. It might exceed the leader's `proto-max-bulk-len`, which is at least 1 MB.
pub(super) const MAX_NAME_BYTES: usize = 64 << 10;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Leader {
    /// This server leads, is in no cluster, or does not forward.
    #[default]
    NotNeeded,
    Unknown,
    At {
        node: u64,
        address: String,
        term: u64,
    },
}

/// The server's state at the end of a turn.
pub struct View {
    pub now_us: u64,
    pub leader: Leader,
    pub role: Role,
    pub has_subscribers: bool,
}

/// Supplies the contents of a report. Each method may cost a call of the server.
pub trait Host {
    fn sender(&self) -> Sender;
    fn near_member(&self) -> Option<NodeId>;
    fn subscriptions(&self) -> Vec<Subscription>;
    fn subscribers(&self, subscription: &Subscription) -> u64;
    /// The reply to `CLIENT LIST ID` with these ids.
    fn list_clients(&self, ids: &[u64]) -> String;
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The leader's reply as RESP, which may be an error.
    Reply(Bytes),
    /// There is no registry to ask, so this server's own answer stands.
    Local,
    NoLeader,
}

/// `W` stands for a client that waits for an answer.
pub enum Effect<W> {
    TellLinks(ToLinks),
    /// Ends one [`Reporter::hold`] of this client.
    Release(u64),
    Answer(W, Outcome),
}

struct Question<W> {
    request: Request,
    until_us: u64,
    /// The question is not sent before this time.
    repeat_us: u64,
    /// `None` once the client has its answer, and for a request that no client has made.
    waiter: Option<W>,
}

impl<W> Question<W> {
    /// Whether the question must still wait for the other servers' reports, or for its next attempt. A question that
    /// might time out meanwhile does not wait for the reports.
    fn is_early(&self, now_us: u64, settled_us: u64) -> bool {
        let awaits_reports = !self.request.is_for_info() && self.until_us >= settled_us + SETTLE_US;
        now_us < self.repeat_us || awaits_reports && now_us < settled_us
    }
}

/// What is left of the round under way.
struct Round<W> {
    unsent: Vec<Subscription>,
    held: Vec<u64>,
    questions: VecDeque<Question<W>>,
}

impl<W> Default for Round<W> {
    fn default() -> Self {
        Round { unsent: Vec::new(), held: Vec::new(), questions: VecDeque::new() }
    }
}

/// The forwarded batch that waits for its replies.
struct Exchange {
    until_us: u64,
    is_report_answered: bool,
}

pub struct Reporter<W> {
    leader: Leader,
    /// The leader has no registry, or does not let this server use it.
    is_declined: bool,
    is_connected: bool,
    /// The input of the next round. Changes are kept only while connected, because a new connection begins with a full
    /// report.
    changed: HashSet<Subscription>,
    held: Vec<u64>,
    questions: VecDeque<Question<W>>,
    named: NamedClients,
    round: Round<W>,
    exchange: Option<Exchange>,
    last_exchange: u64,
    /// When a report is due although nothing has changed.
    due_us: u64,
    used_until_us: u64,
    /// No exchange begins before this time.
    retry_us: u64,
    /// The time at which [`SETTLE_US`] ends for the current leader.
    settled_us: u64,
    failures: u64,
    /// Since when this server has tried in vain to get a reply.
    silent_since_us: Option<u64>,
    effects: Vec<Effect<W>>,
}

impl<W> Default for Reporter<W> {
    fn default() -> Self {
        Reporter {
            leader: Leader::NotNeeded,
            is_declined: false,
            is_connected: false,
            changed: HashSet::new(),
            held: Vec::new(),
            questions: VecDeque::new(),
            named: NamedClients::default(),
            round: Round::default(),
            exchange: None,
            last_exchange: 0,
            due_us: 0,
            used_until_us: 0,
            retry_us: 0,
            settled_us: 0,
            failures: 0,
            silent_since_us: None,
            effects: Vec::new(),
        }
    }
}

/// The inputs. Their effects are returned by the next [`Reporter::advance`].
impl<W> Reporter<W> {
    /// Whether there is a registry to ask, or will be after an election.
    pub fn has_registry(&self) -> bool {
        self.leader != Leader::NotNeeded && !self.is_declined
    }

    fn is_silent(&self, now_us: u64) -> bool {
        self.silent_since_us.is_some_and(|since_us| now_us >= since_us + PATIENCE_US)
    }

    /// A client is about to change its subscriptions. Returns whether its replies must wait for an [`Effect::Release`].
    pub fn hold(&mut self, client: u64, now_us: u64) -> bool {
        let holds = self.has_registry() && !self.is_silent(now_us);
        self.held.extend(holds.then_some(client));
        holds
    }

    pub fn note_changes(&mut self, changed: Vec<Subscription>) {
        if self.is_connected {
            self.changed.extend(changed);
        }
    }

    /// A command is about to set or clear the client's name.
    pub fn note_name(&mut self, client: u64) {
        self.named.note(client);
    }

    /// A command is about to change the client's line, if it has one: it subscribes, unsubscribes or resets.
    pub fn note_client(&mut self, client: u64) {
        if self.named.forget(client) {
            self.named.note(client);
        }
    }

    /// The client has disconnected. Returns whether there may be something to report.
    pub fn forget(&mut self, client: u64) -> bool {
        self.named.forget(client)
    }

    /// `waiter` gets one [`Effect::Answer`], after `wait_us` at the latest.
    pub fn ask(&mut self, request: Request, waiter: W, now_us: u64, wait_us: u64) {
        // Operators send `CLIENT LIST` during an outage, when this server's own answer is better than a late one.
        let until_us =
            now_us + if request == Request::Clients { PATIENCE_US } else { wait_us.max(PATIENCE_US) };
        self.questions.push_back(Question { request, until_us, repeat_us: 0, waiter: Some(waiter) });
    }

    /// Takes a report of the forwarding links on [`REPORT_CONNECTION`].
    pub fn on_forwarded(&mut self, Forwarded { number, outcome, .. }: Forwarded, now_us: u64) {
        if number != self.last_exchange || self.exchange.is_none() {
            return;
        }
        match outcome {
            BatchOutcome::Replies(replies) => replies.into_iter().for_each(|it| self.on_reply(it, now_us)),
            BatchOutcome::Paused { .. } => self.tell_links(ToLinks::Resume { client: REPORT_CONNECTION }),
            BatchOutcome::Declined => self.decline(now_us + IDLE_PERIOD_US),
            BatchOutcome::Refused(error) => {
                self.answer_if(&Outcome::Reply(format!("-{error}\r\n").into()), |_| true);
                self.fail(now_us);
            }
            _ => self.fail(now_us),
        }
    }

    /// Takes the clients that wait for an answer, because no client may be blocked when the server changes its role.
    pub fn take_waiters(&mut self) -> Vec<W> {
        self.round.questions.iter_mut().chain(&mut self.questions).filter_map(|it| it.waiter.take()).collect()
    }

    /// To be called at the end of a turn with an input or a new leader, after the turn's commands have run, and about ten
    /// times a second.
    pub fn advance(&mut self, view: &View, host: &impl Host) -> Vec<Effect<W>> {
        let now_us = view.now_us;
        if view.leader != self.leader {
            self.close();
            self.leader = view.leader.clone();
            // Do not wait at this server's first contact with a leader, because that leader may have led for a long
            // time.
            self.settled_us = if self.last_exchange > 0 { now_us + SETTLE_US } else { 0 };
            (self.is_declined, self.due_us, self.retry_us, self.failures) = (false, 0, 0, 0);
            self.silent_since_us.take_if(|_| self.held.is_empty());
        }
        if self.exchange.as_ref().is_some_and(|exchange| now_us >= exchange.until_us) {
            self.fail(now_us);
        }
        self.end_waits(now_us);
        if view.role.is_standalone() && self.has_registry() {
            self.named.advance(now_us);
        } else if self.named.is_started() {
            self.close(); // the leader drops the lines with the connection
        }
        let is_due = view.role.is_standalone() && now_us >= self.due_us
            || self.needs_connection(view) && (!self.is_connected || now_us >= self.due_us);
        if self.leader == Leader::Unknown {
            self.silent_since_us.get_or_insert(now_us);
        } else if self.exchange.is_none() && (is_due || self.has_work(now_us)) {
            self.send(view, host);
        } else if self.exchange.is_none() {
            self.silent_since_us = None;
            if !self.needs_connection(view) && now_us >= self.used_until_us {
                self.close();
            }
        }
        take(&mut self.effects)
    }
}

impl<W> Reporter<W> {
    /// Whether the leader keeps something for this server that ends with the connection.
    fn needs_connection(&self, view: &View) -> bool {
        view.has_subscribers || self.named.needs_connection()
    }

    fn has_work(&self, now_us: u64) -> bool {
        !(self.round.unsent.is_empty()
            && self.changed.is_empty()
            && self.held.is_empty()
            && !self.named.has_unsent()
            && self.questions.iter().all(|question| question.is_early(now_us, self.settled_us)))
    }

    fn tell_links(&mut self, request: ToLinks) {
        self.effects.push(Effect::TellLinks(request));
    }

    /// Releases or answers the clients whose wait has timed out, or who have no registry to wait for.
    fn end_waits(&mut self, now_us: u64) {
        let is_silent = self.is_silent(now_us);
        if is_silent || !self.has_registry() {
            self.effects.extend(self.round.held.drain(..).chain(self.held.drain(..)).map(Effect::Release));
        }
        if !self.has_registry() {
            self.answer_if(&Outcome::Local, |_| true);
        }
        // Health checks send `INFO`, so it does not wait for an election.
        let skips_keyspace = is_silent || self.leader == Leader::Unknown;
        self.answer_if(&Outcome::NoLeader, |it| {
            now_us >= it.until_us
                || skips_keyspace && it.request.is_for_info()
                || is_silent && it.request == Request::Clients
        });
    }

    fn answer_if(&mut self, outcome: &Outcome, is_over: impl Fn(&Question<W>) -> bool) {
        let over = self.round.questions.iter_mut().chain(&mut self.questions).filter(|it| is_over(it));
        self.effects.extend(over.filter_map(|it| Some(Effect::Answer(it.waiter.take()?, outcome.clone()))));
        self.questions.retain(|question| question.waiter.is_some());
    }

    /// Begins the next exchange of the round, or the first of a new one.
    fn send(&mut self, view: &View, host: &impl Host) {
        let Leader::At { node, address, .. } = self.leader.clone() else { return };
        let now_us = view.now_us;
        if now_us < self.retry_us {
            return;
        }
        if self.has_work(now_us) {
            self.used_until_us = now_us + LINGER_US;
        }
        if self.round.unsent.is_empty() {
            let unsent = if self.is_connected {
                take(&mut self.changed).into_iter().collect()
            } else {
                host.subscriptions()
            };
            let (early, questions) =
                take(&mut self.questions).into_iter().partition(|it| it.is_early(now_us, self.settled_us));
            self.questions = early;
            self.round = Round { unsent, held: take(&mut self.held), questions };
        }
        let report = Report { sender: host.sender(), counts: self.next_counts(host) };
        let mut commands = vec![Request::Report(report).encode()];
        if self.round.unsent.is_empty() {
            let named = self.named.has_unsent().then(|| self.named.next_lines(|ids| host.list_clients(ids)));
            for request in
                [named.map(Request::Named), host.near_member().map(Request::Near)].into_iter().flatten()
            {
                self.round.questions.push_front(Question {
                    request,
                    until_us: 0,
                    repeat_us: 0,
                    waiter: None,
                });
            }
            commands.extend(self.round.questions.iter().map(|question| question.request.encode()));
        }
        self.last_exchange += 1;
        self.exchange = Some(Exchange { until_us: now_us + TIMEOUT_US, is_report_answered: false });
        self.silent_since_us.get_or_insert(now_us);
        self.due_us = now_us + if self.needs_connection(view) { HEARTBEAT_US } else { IDLE_PERIOD_US };
        // Changes must not go over a new connection, because the leader drops the earlier reports with the old
        // connection.
        let continues = std::mem::replace(&mut self.is_connected, true);
        self.tell_links(ToLinks::Forward(Forward {
            client: REPORT_CONNECTION,
            number: self.last_exchange,
            node,
            address,
            forwarded_session: ForwardedSession::publisher(),
            commands,
            switches: Vec::new(),
            continues,
            tag: None,
        }));
    }

    fn next_counts(&mut self, host: &impl Host) -> Vec<(Subscription, u64)> {
        let (mut counts, mut bytes) = (Vec::new(), 0);
        while counts.len() < MAX_NAMES && bytes < MAX_REPORT_BYTES {
            let Some(subscription) = self.round.unsent.pop() else { break };
            if subscription.name.len() <= MAX_NAME_BYTES {
                bytes += subscription.name.len();
                let count = host.subscribers(&subscription);
                counts.push((subscription, count));
            }
        }
        counts
    }

    fn on_reply(&mut self, reply: Bytes, now_us: u64) {
        let Some(exchange) = &mut self.exchange else { return };
        if std::mem::replace(&mut exchange.is_report_answered, true) {
            self.on_answer(reply, now_us);
        } else if reply.starts_with(b"-") {
            return self.decline(now_us + IDLE_PERIOD_US);
        }
        (self.is_declined, self.failures, self.silent_since_us) = (false, 0, None);
        if self.round.unsent.is_empty() {
            self.effects.extend(self.round.held.drain(..).map(Effect::Release));
        }
        if !self.round.unsent.is_empty() || self.round.questions.is_empty() {
            self.exchange = None;
        }
    }

    /// Takes the reply to the round's first question.
    fn on_answer(&mut self, reply: Bytes, now_us: u64) {
        let Some(question) = self.round.questions.pop_front() else { return };
        if reply.strip_prefix(b"-").is_some_and(|error| error.starts_with(NOT_LEADING.as_bytes())) {
            // The connection stays open, because the node may be a new leader that needs this server's subscriptions.
            self.questions.push_back(Question { repeat_us: now_us + REPEAT_US, ..question });
        } else if let Some(waiter) = question.waiter {
            self.effects.push(Effect::Answer(waiter, Outcome::Reply(reply)));
        }
    }

    fn decline(&mut self, retry_us: u64) {
        self.close();
        (self.is_declined, self.due_us, self.retry_us, self.silent_since_us) = (true, 0, retry_us, None);
    }

    fn fail(&mut self, now_us: u64) {
        self.close();
        (self.due_us, self.retry_us) = (0, now_us + (self.failures * PAUSE_STEP_US).min(MAX_PAUSE_US));
        self.failures += 1;
    }

    /// Closes the connection. The clients of the round wait for the next round.
    fn close(&mut self) {
        if take(&mut self.is_connected) {
            self.tell_links(ToLinks::EndForward { client: REPORT_CONNECTION });
        }
        self.named.stop();
        let Round { held, mut questions, .. } = take(&mut self.round);
        self.held.extend(held);
        questions.append(&mut self.questions);
        (self.questions, self.changed, self.exchange) = (questions, HashSet::new(), None);
    }
}
