//! Carries out on the simulated server what the real `frontend/forwarding/` decides.

use super::commands::{Reply, Request, Step};
use super::output::client;
use super::receipts::{delimiter_of, nonce_of};
use super::roles::Host;
use super::server::{Connection, Server, Turn};
use crate::coverage;
use redisraft_frontend::command_table::{self, Known};
use redisraft_frontend::dispatch::timeouts::Timeout;
use redisraft_frontend::forwarding::{
    self, BRIEF_LOSS, Call, Counts, Description, Effect, Fact, Forwarding, Handles, OutputCopies, Route,
    SINCE, Service,
};
use redisraft_frontend::gate::Admits;
use redisraft_model::bridge::ToLinks;
use redisraft_model::bridge::pairing::SharedPairing;
use redisraft_model::bridge::receipts::SharedReceipts;
use redisraft_model::status::{State, Status};
use redisraft_net::{Forward, ForwardedSession};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

#[derive(Default)]
pub struct Proxy {
    pub forwarding: Rc<Forwarding<Proxy>>,
    pub copies: OutputCopies,
    /// The node has been given a snapshot in the place of entries.
    pub has_skipped_entries: bool,
    /// The last turn in which a command waited and no leader was heard.
    pub leaderless_us: u64,
    /// The client whose command is running.
    caller: u64,
    /// A command waits for the end of a turn.
    pub is_due: bool,
    timer_us: Option<u64>,
    /// A shutdown has begun, and is aborted at this time.
    draining_until_us: Option<u64>,
    /// The clients to disconnect at the end of the turn.
    doomed: Vec<u64>,
    /// The connections of other nodes.
    nodes: Vec<u64>,
    /// The counts at the end of the last turn.
    counts: Counts,
}

impl Proxy {
    pub fn deadline_us(&self) -> u64 {
        self.timer_us.into_iter().chain(self.draining_until_us).min().unwrap_or(u64::MAX)
    }
}

/// Placeholders are filled in order, so the id of their client names them.
impl Handles for Proxy {
    type Placeholder = u64;
    type Blocked = u64;
    type User = ();

    fn takes_reply(_: &u64) -> bool {
        true
    }
}

impl Server {
    /// Another node has connected, and has proven that it is one.
    pub fn connect_node(&mut self, connection: u64) {
        self.connect(connection, false);
        self.proxy.forwarding.nodes.greet(connection, &nonce_of(connection), Service::Delimited);
        self.proxy.nodes.push(connection);
        self.proxy.forwarding.nodes.admit(connection, Default::default(), false);
    }

    pub(super) fn forwarding<T>(
        &mut self,
        turn: &mut Turn,
        ask: impl FnOnce(&Forwarding<Proxy>, &mut Host) -> T,
    ) -> T {
        ask(&self.proxy.forwarding.clone(), &mut Host { server: self, turn })
    }

    /// Whether the filter wraps the request for forwarding.
    pub(super) fn is_claimed(&mut self, id: u64, step: &Step, known: &Known, turn: &mut Turn) -> bool {
        let name = step.name();
        self.forwarding(turn, |forwarding, host| {
            forwarding.continues_burst(known, || Some(id))
                || forwarding.claim(host, || Some(id), name, |_| None, known.class).is_some()
        })
    }

    /// Offers a wrapped request to forwarding, and returns whether that has dealt with it.
    pub(super) fn forward(&mut self, id: u64, request: &Request, is_fresh: bool, turn: &mut Turn) -> bool {
        self.proxy.caller = id;
        let (arguments, is_read_here) = (request.arguments(), self.is_read_here(id, request));
        let words = [request.step.name(), &arguments];
        let word = &|index: usize| words.get(index).copied();
        let call = Call { client: id, known: &request.step.known(), word, is_fresh };
        let route = self.forwarding(turn, |forwarding, host| {
            if is_fresh && forwarding.accept_in_burst(|| id, words.into_iter(), |()| true) {
                coverage::mark("command forwarded in a burst");
                return Some(Route::Taken);
            }
            forwarding.run(host, call, || is_read_here)
        });
        self.follow_route(id, request, route)
    }

    /// Redirects the client to this node, so that the request passes the filter again. If forwarding takes a blocking
    /// command over, the client is not redirected.
    pub(super) fn redirect_to_self(&mut self, id: u64, request: &Request, turn: &mut Turn) {
        let arguments = request.arguments();
        let words = [request.step.name(), &arguments];
        let word = &|index: usize| words.get(index).copied();
        let call = Call { client: id, known: &request.step.known(), word, is_fresh: false };
        let route = self.forwarding(turn, |forwarding, host| forwarding.redirect(host, call));
        if !self.follow_route(id, request, route) {
            self.reply(id, request.number, Reply::NoLeader);
        }
    }

    /// Returns whether forwarding has dealt with the request.
    fn follow_route(&mut self, id: u64, request: &Request, route: Option<Route>) -> bool {
        match (route, self.connections.get_mut(&id)) {
            (None, _) => return false,
            (Some(Route::Taken), None) => {}
            (Some(Route::Taken), Some(connection)) => connection.forwarded.push_back((request.number, 0)),
            (Some(Route::Refused(error)), Some(connection)) if error.ends_with(&nonce_of(id)) => {
                if self.gate.is_open() {
                    coverage::mark("forwarded command fenced off by a leader");
                }
                connection.output.push(request.number, Reply::Aside(error))
            }
            (route, _) => panic!("{request:?} gets {route:?}"),
        }
        true
    }

    /// Runs the timers of forwarding, and sends the commands of this turn.
    pub(super) fn send_forwarded(&mut self, turn: &mut Turn) {
        let now_us = turn.now_us;
        self.forwarding(turn, |forwarding, host| {
            if host.server.proxy.timer_us.take_if(|at_us| *at_us <= now_us).is_some() {
                forwarding.sender().timer_fired();
            }
            if host.server.proxy.draining_until_us.take_if(|at_us| *at_us <= now_us).is_some() {
                forwarding.sender().resume();
            }
            if host.server.proxy.is_due && host.server.is_disturbed(5) {
                coverage::mark("forwarding drained for a shutdown");
                host.server.proxy.draining_until_us = Some(now_us + host.server.random.long_tailed(20_000));
                forwarding.sender().drain(host, false);
            }
            for id in std::mem::take(&mut host.server.proxy.doomed) {
                forwarding.sender().disconnect(host, id);
            }
            let is_leaderless = |status: &Status| status.leader_id.is_none() || status.leader_is_silent;
            if forwarding.counts().outstanding > 0 && is_leaderless(&host.turn.bridge.status()) {
                host.server.proxy.leaderless_us = now_us;
            }
            forwarding.sender().end_turn(host);
            let counts = forwarding.counts();
            let before = std::mem::replace(&mut host.server.proxy.counts, counts);
            if counts.recovered > before.recovered {
                let is_gateway = host.turn.bridge.status().gateway.is_some();
                coverage::mark(if is_gateway {
                    "reply taken from a tap"
                } else {
                    "reply taken from the log"
                });
            }
            if counts.resent > before.resent {
                coverage::mark("command in doubt sent again");
            }
        });
        self.proxy.is_due = false;
    }

    /// The client of this node whose requests have this origin.
    pub(super) fn forwarded_client(&mut self, origin: u64) -> Option<&mut Connection> {
        self.connections.values_mut().find(|one| one.serves == origin && !one.forwarded.is_empty())
    }

    /// Asserts that no command is sent again after its client's close has reached this machine, unless it goes to
    /// the same leader within [`BRIEF_LOSS`].
    fn judge_batch(&mut self, batch: &Forward, now: Duration) {
        let term = batch.tag.map(|tag| tag.term);
        let mut clients = Vec::new();
        let mut requests = batch.commands.iter().map(|command| Request::decode(command)).peekable();
        while let Some(request) = requests.next() {
            let Some(client) = self.forwarded_client(request.origin) else { continue };
            client.tagged_by = batch.tag.map(|tag| tag.name.origin);
            // A `WATCH` before `WATCHED SINCE` restores the client's state. The client's own request may still follow.
            let is_replay = requests.peek().is_some_and(|next| {
                matches!(&next.step, Step::OfNode(words) if words.get(1).is_some_and(|verb| verb == SINCE))
            });
            let is_repeated = (client.forwarded[0].0..=client.sent_through).contains(&request.number);
            let is_brief =
                client.last_sent.is_some_and(|(last, at)| Some(last) == term && now <= at + BRIEF_LOSS);
            clients.push(request.origin);
            assert!(
                !(is_repeated && client.closed && !is_brief),
                "P14: {request:?} is sent again after its client has closed"
            );
            if is_repeated && is_brief {
                client.sent_through = request.number; // the loss is no interruption for the later requests either
            } else if !is_replay {
                client.sent_through = client.sent_through.max(request.number);
            }
        }
        for origin in clients {
            self.forwarded_client(origin)
                .into_iter()
                .for_each(|client| client.last_sent = term.zip(Some(now)));
        }
    }

    /// Records that the leader has cut this request off. A cut is not
    /// an interruption, so P14 allows the request to be sent again.
    pub fn note_harmless_cut(&mut self, origin: u64, number: u64) {
        for client in self.connections.values_mut().filter(|one| one.serves == origin) {
            if client.forwarded.iter().any(|(forwarded, _)| *forwarded == number) {
                client.sent_through = client.sent_through.min(number.saturating_sub(1));
            }
        }
    }

    /// The replies to the client's next forwarded requests.
    fn numbered(&mut self, id: u64, replies: &[u8]) -> Vec<(u64, Reply)> {
        let Some(connection) = self.connections.get_mut(&id) else { return Vec::new() };
        let number = |line| {
            (connection.forwarded.pop_front().expect("P2: a reply has a request").0, Reply::decode(line))
        };
        let replies: Vec<_> =
            std::str::from_utf8(replies).expect("replies are text").lines().map(number).collect();
        for (_, reply) in &replies {
            coverage::mark(match reply {
                Reply::NoLeader | Reply::Moved { .. } => "forwarded command refused",
                Reply::Queued => "transaction forwarded",
                _ => "forwarded command answered",
            });
        }
        replies
    }
}

impl forwarding::Host<Proxy> for Host<'_, '_> {
    fn now(&self) -> Duration {
        Duration::from_micros(self.turn.now_us)
    }

    fn connection_timeout(&self) -> Duration {
        Duration::from_secs(3)
    }

    fn leader_wait(&self) -> Duration {
        Duration::from_micros(self.server.habits.leader_wait_us)
    }

    fn status(&self) -> Arc<Status> {
        self.turn.bridge.status()
    }

    fn admits(&self) -> Admits {
        self.server.gate.admits()
    }

    fn is(&self, fact: Fact) -> bool {
        let server = &*self.server;
        match fact {
            Fact::IsMember => server.roles.is_member(),
            Fact::IsRemoved => self.status().state == State::Removed,
            Fact::Proxies => server.habits.proxies,
            Fact::AwaitsDataset => server.roles.awaits_dataset(),
            Fact::IsBusy => server.script.is_some(),
            Fact::IsPaused => server.pause.is_some(),
            Fact::ShowsSenders => server.runs_natively,
            Fact::KnowsSenders | Fact::CanWait => true,
            Fact::HasDatabase(database) => database == 0,
            Fact::IsConnected(id) => server.connections.contains_key(&id),
            Fact::Tracks(_)
            | Fact::Caches(_)
            | Fact::UndercountsBacklog
            | Fact::LimitsOutput
            | Fact::IsResuming(_)
            | Fact::IsClosing(_)
            | Fact::HasSentinelClients
            | Fact::AwaitsLogin(_)
            | Fact::AwaitsSubscription(_) => false,
            Fact::HasHungUp(id) => server.connections.get(&id).is_some_and(|one| one.closed),
            // The replies to writes then wait for the feed.
            Fact::HasTrackers => self.status().node_id % 2 == 0 && self.status().gateway.is_none(),
            Fact::IsQueuing(id) => server.clients.get(id).transaction.is_some(),
            Fact::HasReplies(id) => {
                let open = server.connections.get(&id).map(|one| &one.output);
                open.or(server.freed_output.get(&id)).is_some_and(|output| output.has_replies())
            }
            Fact::IsInCommand(id) => {
                server.script.as_ref().is_some_and(|script| script.caller == id)
                    || server.connections.get(&id).is_some_and(|one| !one.is_read() || one.follows_tag)
            }
            Fact::MayWatch(id) => server.clients.get(id).watches,
            Fact::IsSuspected(id) => server.clients.is_suspected(id),
            Fact::HasLostTransaction(id) => server.clients.get(id).has_lost_transaction(),
            Fact::IsBlocked(id) => server.connections.get(&id).is_some_and(|one| !one.is_read()),
        }
    }

    fn carry_out(&mut self, effect: Effect<Proxy>) {
        let Host { server, turn } = self;
        match effect {
            Effect::TellRaft(message) => {
                if let ToLinks::Forward(batch) = &message {
                    log::debug!("sends {batch:?}");
                    server.judge_batch(batch, Duration::from_micros(turn.now_us));
                }
                turn.bridge.tell_raft(message)
            }
            Effect::Fill(id, replies) => {
                let replies = server.numbered(id, replies);
                if let Some(connection) = server.connections.get_mut(&id) {
                    connection.output.fill(replies);
                    server.gate.unpin(client(id));
                }
            }
            Effect::Append(id, bytes) if bytes == delimiter_of(id).bytes() => {
                server.connections.get_mut(&id).into_iter().for_each(|one| one.output.delimit())
            }
            Effect::DelimitSoon => server.proxy.is_due |= server.script.is_none(),
            Effect::Append(id, note) if note.starts_with(b"-NOTE") => {
                server.reply(id, 0, Reply::Aside(String::from_utf8_lossy(&note[1..]).trim_end().into()))
            }
            Effect::BeginForwarded { client, is_endorsed } => {
                if is_endorsed {
                    coverage::mark("forwarded reads endorsed");
                }
                server.gate.begin_forwarded(client, is_endorsed)
            }
            Effect::Flush(id) => server.flush(id, turn),
            Effect::Log(word) => server.stream.propagate(0, &[b"PING", word]),
            Effect::DiscardTransaction(id) => {
                coverage::mark("transaction adopted by forwarding");
                let connection = server.connections.get_mut(&id).expect("it was described");
                (connection.queue, connection.watched) = (None, None);
                server.clients.change(id, |client| client.runs(command_table::Step::Reset));
            }
            Effect::Explain(id, reason) => server.judge_disconnection(id, reason, turn),
            Effect::Append(id, replies) => {
                for (number, reply) in server.numbered(id, replies) {
                    server.reply(id, number, reply);
                }
            }
            Effect::Unblock(id) => {
                server.connections.get_mut(&id).into_iter().for_each(|one| one.is_forwarding = false)
            }
            Effect::Doom(id) => server.clients.change(id, |client| client.is_closing = true),
            Effect::CutOff(id) => {
                let is_abandoned =
                    server.connections.get(&id).is_some_and(|one| one.closed && !one.forwarded.is_empty());
                coverage::mark(if is_abandoned {
                    "command of a closed client dropped"
                } else {
                    "client disconnected by forwarding"
                });
                server.cut_off(id, turn);
            }
            Effect::DisconnectLater(id) => {
                server.proxy.doomed.push(id);
                server.proxy.is_due = true;
            }
            Effect::StartTimer(time) => server.proxy.timer_us = Some(turn.now_us + time.as_micros() as u64),
            Effect::Began => server.proxy.is_due = true,
            Effect::TurnAgain => server.proxy.timer_us = Some(turn.now_us),
            Effect::Select(..) => unreachable!("no transaction has a SELECT"),
            Effect::WriteUpTo(..)
            | Effect::PauseReading(_)
            | Effect::ResumeReading(_)
            | Effect::ReportPoison(..) => {
                unreachable!("all commands and replies are short")
            }
            // These servers have no signals, users, tracking or cache of scripts, and run no script while they follow.
            Effect::InvalidateAll(_)
            | Effect::Track(..)
            | Effect::Invalidate(..)
            | Effect::LoadScript(_)
            | Effect::FlushScripts
            | Effect::GaveUp
            | Effect::WatchUser
            | Effect::LearnSender(_)
            | Effect::SuspectTransactions => {}
        }
    }

    fn receipts(&self) -> &SharedReceipts {
        &self.turn.bridge.receipts
    }

    fn pairing(&self) -> &SharedPairing {
        &self.turn.bridge.pairing
    }

    fn copies(&self) -> &OutputCopies {
        &self.server.proxy.copies
    }

    fn address_of(&self, _: u64) -> Option<std::net::SocketAddr> {
        None
    }

    fn stream_offset(&self) -> u64 {
        self.server.stream.offset
    }

    fn describe(&self, id: u64) -> Option<Description> {
        self.server.connections.get(&id).map(|connection| Description {
            forwarded_session: self.forwarded_session(),
            queued: connection.queue.as_ref().map(Vec::len),
            is_dirty: connection.watched.is_some_and(|watched| watched.is_changed(&self.server.dataset)),
        })
    }

    fn reserve(&mut self, id: u64) -> u64 {
        self.server.gate.pin(client(id));
        self.server.connections.get_mut(&id).expect("it is connected").output.reserve();
        id
    }

    fn reserve_before(&mut self, _: &u64) -> Option<u64> {
        None
    }

    /// Now and then reports a long backlog of replies to another node, so that the leader cuts that node's batch short.
    fn backlog(&self, id: u64) -> usize {
        let seems_long = self.turn.now_us.is_multiple_of(23)
            && self.server.proxy.nodes.contains(&id)
            && self.is(Fact::HasReplies(id));
        usize::from(seems_long) * (4 << 20)
    }

    fn bytes_in_socket(&self, _: u64) -> usize {
        0
    }

    fn slot_of(&self, _: &[&[u8]]) -> u16 {
        0
    }

    fn keys(&self, _: &[&[u8]]) -> Vec<Vec<u8>> {
        unreachable!("no client caches keys")
    }

    fn ask_for_barrier(&mut self) -> Option<u64> {
        let follows = !self.server.gate.admits().leads() && !self.server.users.is_of_gateway;
        follows.then(|| self.server.reads.ask_for_barrier())
    }

    fn last_barrier(&self) -> u64 {
        self.server.reads.reached
    }

    fn blocks(&self, _: &[&[u8]]) -> bool {
        true
    }

    /// A request has its timeout among its binary arguments, which are never rewritten.
    fn timeout(&self, _: &[&[u8]]) -> Option<Timeout> {
        None
    }

    fn subscribers(&self, _: &[u8], _: bool) -> i64 {
        0
    }

    fn publish_here(&mut self, _: &[&[u8]]) -> Option<i64> {
        unreachable!("each leader takes the messages of gateways")
    }

    fn forwarded_session(&self) -> ForwardedSession {
        ForwardedSession { user: b"default".to_vec(), database: 0, resp3: false, leaves_untouched: false }
    }

    fn authorize(&self) -> Result<Option<()>, String> {
        Ok(Some(()))
    }

    fn block(&mut self) -> Option<u64> {
        let id = self.server.proxy.caller;
        self.server.connections.get_mut(&id).expect("it asks").is_forwarding = true;
        Some(id)
    }
}
