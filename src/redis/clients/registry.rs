//! Carries out on the real server what `frontend/registry/` decides.

use crate::redis::clients::tickets::UNPROVEN;
use crate::redis::clients::{Serving, long_replies};
use crate::redis::config::module_settings;
use crate::redis::sys::api::blocked::Blocked;
use crate::redis::sys::api::info::Section;
use crate::redis::sys::api::{self, CallReply, Ctx, Done, How, Str, timers, users};
use crate::redis::sys::callbacks::filter::Filtered;
use crate::redis::sys::internals::{sender, symbols};
use crate::redis::sys::output::{self, Unread};
use redisraft_frontend::dispatch::routing::leader_elsewhere;
use redisraft_frontend::gate::{Gate, Shows};
use redisraft_frontend::gateways::roster::{Roll, Roster};
use redisraft_frontend::registry::{
    Change, Coverage, Effect, Host, Kind, Leader, NOT_LEADING, Outcome, Query, Registry, Reporter, Request,
    Role, Sender, Subscription, Subscriptions, View, line_elsewhere, named_lines,
};
use redisraft_model::server::version::Server;
use redisraft_model::status::State;
use redisraft_model::time::clock;
use redisraft_net::{DECLINED, Forwarded, ONLY_FOR_NODES};
use redisraft_resp::{Part, write_bulk};
use std::cell::{Cell, OnceCell, RefCell};

/// How often servers that have stopped reporting are dropped, and a changed list of gateways is passed to the other
/// members.
const REVIEW_US: u64 = 1_000_000;
const BUSY: &str =
    "BUSY the leader is busy running a script. You can only call SCRIPT KILL or FUNCTION KILL.";

/// A callback that answers a blocked client, given the words of the client's command.
type Then = Box<dyn FnOnce(&Ctx, &[&Str], Outcome) -> Done>;

/// A client that waits for the leader's answer. Its socket is not read meanwhile, because the server would drop a
/// client that closes its sending side, as `nc` does.
struct Waiter(Blocked, Unread, Then);

impl Waiter {
    fn answer(self, outcome: Outcome) {
        let Waiter(blocked, unread, then) = self;
        blocked.wake(move |ctx, words| {
            unread.release();
            then(ctx, words, outcome)
        });
    }
}

/// Holds both the reporter and the registry, because any member may become the leader.
#[derive(Default)]
pub struct Reports {
    server: Option<Server>,
    port: OnceCell<u16>,
    subscriptions: RefCell<Subscriptions>,
    reporter: RefCell<Reporter<Waiter>>,
    /// The reporter is advanced at the end of this turn.
    is_due: Cell<bool>,
    registry: RefCell<Registry>,
    roster: RefCell<Roster>,
    reviewed_us: Cell<u64>,
}

impl Reports {
    pub fn new(server: Option<Server>) -> Reports {
        Reports { server, is_due: Cell::new(true), ..Reports::default() }
    }

    pub fn gateways(&self) -> Roll {
        self.roster.borrow().roll(env!("CARGO_PKG_VERSION"), self.server, clock::now_us())
    }

    /// Notes that the module refuses `RAFT.TAP` to this client.
    pub fn note_refused_gateway(&self, client: u64) {
        if let Some(host) = api::host_of(client).filter(|host| !host.is_empty()) {
            self.roster.borrow_mut().note_refusal(&host, clock::now_us());
        }
    }

    pub fn leader_changed(&self) {
        self.is_due.set(true);
    }

    pub fn on_forwarded(&self, report: Forwarded) {
        self.reporter.borrow_mut().on_forwarded(report, clock::now_us());
        self.is_due.set(true);
    }

    /// Unblocks all waiting clients, which get this server's own answer.
    pub fn end_waits(&self) {
        let waiters = self.reporter.borrow_mut().take_waiters();
        waiters.into_iter().for_each(|waiter| waiter.answer(Outcome::Local));
    }

    /// The client has disconnected.
    pub fn forget(&self, client: u64) {
        if self.subscriptions.borrow_mut().end_all(client) {
            timers::turn_again(); // the server frees some clients after the end of the turn
        }
        if self.reporter.borrow_mut().forget(client) {
            self.is_due.set(true);
        }
        self.registry.borrow_mut().forget(client);
    }
}

fn role(state: &Serving) -> Role {
    match module_settings::current() {
        settings if settings.gateway => Role::Gateway,
        settings if settings.plain_server && !state.slots.is_group() => Role::PlainMember,
        _ => Role::Member,
    }
}

/// Whose subscribers this client is told of, or a client that has not sent `READONLY`.
pub fn coverage(state: &Serving, client: Option<u64>) -> Coverage {
    let is_readonly = client.is_some_and(|client| state.clients.get(client).is_readonly) && is_there(state);
    Coverage::of(&module_settings::current(), state.slots.is_group(), is_readonly)
}

fn leader(state: &Serving) -> Leader {
    let status = state.bridge.status();
    let forwards =
        module_settings::current().forwards() && matches!(status.state, State::Loading | State::Up);
    match status.leader_id.zip(leader_elsewhere(&status)) {
        _ if !forwards || status.leader_id == Some(status.node_id) => Leader::NotNeeded,
        Some((node, address)) => Leader::At { node, address: address.into(), term: status.term },
        None => Leader::Unknown,
    }
}

impl Host for Serving {
    fn sender(&self) -> Sender {
        let port = || Section::of(self.context, c"server").field(c"tcp_port").unwrap_or(0);
        Sender {
            origin: self.bridge.receipts.origin(),
            role: role(self),
            port: *self.reports.port.get_or_init(port),
            module: env!("CARGO_PKG_VERSION").into(),
            server: self.reports.server,
            clients: Section::of(self.context, c"clients").field(c"connected_clients").unwrap_or(0),
        }
    }

    fn near_member(&self) -> Option<u64> {
        Some(self.bridge.status().gateway.as_ref()?.distances.near.as_ref()?.id)
    }

    fn subscriptions(&self) -> Vec<Subscription> {
        self.reports.subscriptions.borrow().all()
    }

    fn subscribers(&self, Subscription { kind, name }: &Subscription) -> u64 {
        match kind {
            Kind::Pattern => self.reports.subscriptions.borrow().subscribers_of_pattern(name),
            _ => subscribers_of_channel(self.context, *kind, name),
        }
    }

    fn list_clients(&self, ids: &[u64]) -> String {
        let words =
            ["CLIENT", "LIST", "ID"].map(String::from).into_iter().chain(ids.iter().map(u64::to_string));
        self.context.call(&words.collect::<Vec<_>>()).map(|list| list.text()).unwrap_or_default()
    }
}

fn subscribers_of_channel(ctx: &Ctx, kind: Kind, channel: &[u8]) -> u64 {
    let pair = ctx.call_words(How::PLAIN, &Query::Subscribers(kind, vec![channel.into()]).words());
    pair.and_then(|pair| pair.to_reply().elements().get(1)?.number()).unwrap_or(0)
}

/// How many subscriptions on this server get a message on this channel.
pub fn receivers_here(ctx: &Ctx, state: &Serving, channel: &[u8], is_sharded: bool) -> u64 {
    if is_sharded {
        return subscribers_of_channel(ctx, Kind::ShardChannel, channel);
    }
    let by_pattern = state.reports.subscriptions.borrow().receivers_by_pattern(channel);
    subscribers_of_channel(ctx, Kind::Channel, channel) + by_pattern
}

/// Notes a command that changes subscriptions, before the server runs it.
pub fn note_change(state: &Serving, command: &Filtered, change: Change) {
    if state.is_in_command() {
        return; // the server refuses it
    }
    learn_sender(state);
    let may_run = |id: &u64| symbols::is_logged_in(*id) && !users::is_denied_to(*id, None, &command.words());
    let Some(client) = command.sender().map(output::Client::id).filter(may_run) else { return };
    state.reports.reporter.borrow_mut().note_client(client);
    let names: Vec<&[u8]> = (1..).map_while(|at| command.word(at)).collect();
    if state.reports.subscriptions.borrow_mut().note(client, change, &names, api::is_in_transaction(client)) {
        hold(state, client);
    }
}

/// Redis 7.0 does not show the sender of a command until the filter has learned where to find it.
fn learn_sender(state: &Serving) {
    if !sender::is_known() {
        state.logins.borrow().clients().for_each(sender::learn);
    }
}

/// Notes a command that names its client, before the server runs it.
pub fn note_name(state: &Serving, command: &Filtered) {
    learn_sender(state);
    if let Some(client) = command.sender_id() {
        state.reports.reporter.borrow_mut().note_name(client);
        advance_soon(state);
    }
}

/// Notes a `RESET`, before the server runs it.
pub fn note_reset(state: &Serving, client: u64) {
    state.reports.reporter.borrow_mut().note_client(client);
    if state.reports.subscriptions.borrow_mut().end_all(client) {
        hold(state, client);
    }
}

/// Keeps the client's replies back until the leader has the new counts.
pub fn hold(state: &Serving, client: u64) {
    // A server that is busy or loading does not reach the end of a turn, where the client would be released.
    let can_wait = !state.is_in_command() && !state.is_loading(state.context);
    if can_wait && state.reports.reporter.borrow_mut().hold(client, clock::now_us()) {
        output::with_client(client, Gate::pin);
    }
    advance_soon(state);
}

fn advance_soon(state: &Serving) {
    state.reports.is_due.set(true);
    if state.gate.has_slept() {
        timers::turn_again();
    }
}

/// Sends a request to the leader, and lets `then` answer the calling client. `then` runs at once if there is no
/// registry, or if the client cannot wait.
pub fn ask(
    ctx: &Ctx,
    state: &Serving,
    words: &[&Str],
    request: Request,
    then: impl FnOnce(&Ctx, &[&Str], Outcome) -> Done + 'static,
) -> Done {
    let asks = is_there(state) && !state.is_loading(ctx);
    let Some(blocked) = asks.then(|| Blocked::new(ctx)).flatten() else {
        return then(ctx, words, Outcome::Local);
    };
    let waiter = Waiter(blocked, Unread::new(ctx.client_id()), Box::new(then));
    let wait_us = module_settings::current().leader_wait_ms * 1000;
    state.reports.reporter.borrow_mut().ask(request, waiter, clock::now_us(), wait_us);
    advance_soon(state);
    Done
}

pub fn has_subscribers(state: &Serving) -> bool {
    !state.reports.subscriptions.borrow().is_empty()
}

/// Whether the leader keeps a registry for this server.
pub fn is_there(state: &Serving) -> bool {
    state.reports.reporter.borrow().has_registry()
}

pub fn end_turn(state: &Serving) {
    let reports = &state.reports;
    if !reports.is_due.take() && reports.subscriptions.borrow().is_settled() {
        return;
    }
    let is_subscribed = |client| api::has_run_all(client).then(|| api::is_subscribed(client));
    let changed = reports.subscriptions.borrow_mut().settle(is_subscribed);
    let has_subscribers = has_subscribers(state);
    let view = View { now_us: clock::now_us(), leader: leader(state), role: role(state), has_subscribers };
    reports.reporter.borrow_mut().note_changes(changed);
    let effects = reports.reporter.borrow_mut().advance(&view, state);
    for effect in effects {
        match effect {
            Effect::TellLinks(request) => state.bridge.tell_raft(request),
            Effect::Release(client) => drop(output::with_client(client, Gate::unpin)),
            Effect::Answer(waiter, outcome) => waiter.answer(outcome),
        }
    }
}

/// Called from the server's cron.
pub fn look(ctx: &Ctx, state: &Serving) {
    let (reports, now_us) = (&state.reports, clock::now_us());
    reports.is_due.set(true);
    if now_us < reports.reviewed_us.get() + REVIEW_US {
        return;
    }
    reports.reviewed_us.set(now_us);
    let silent = reports.registry.borrow_mut().expire(now_us);
    silent.into_iter().for_each(output::cut_off);
    let gateways = state.gate.leads().then(|| reports.registry.borrow().gateways());
    state.bridge.findings.set_gateways(gateways.unwrap_or_default());
    let status = state.bridge.status();
    reports.roster.borrow_mut().review(status.leader().map(|it| &*it.reported.gateways), now_us);
    let misses_any = reports.roster.borrow().misses_any();
    if misses_any && let Ok(log) = ctx.call(&["ACL", "LOG"]) {
        reports.roster.borrow_mut().read_acl_log(&log.to_reply(), now_us);
    }
}

/// `RAFT.FORWARD <VERB> ..` of another server. With `raft.follower-proxy yes` a member may act as any user, so these
/// requests give it no further right. A gateway is answered if one of its users could ask the same.
pub fn serve(ctx: &Ctx, state: &Serving, words: &[&Str]) -> Done {
    let client = ctx.client_id();
    if !state.forwarding.nodes.is_proven(client) {
        return ctx.reply_error(ONLY_FOR_NODES);
    }
    if !module_settings::current().follower_proxy {
        return ctx.reply_error(DECLINED);
    }
    match Request::parse(&words.iter().map(|word| word.bytes()).collect::<Vec<_>>()) {
        None => ctx.reply_error("ERR this node does not know that request to its registry"),
        Some(Request::Report(report)) => {
            let host = api::host_of(client).unwrap_or_default();
            let result = state.reports.registry.borrow_mut().report(client, &host, report, clock::now_us());
            result.iter().flatten().for_each(|earlier| output::cut_off(*earlier));
            result.map_or_else(|error| ctx.reply_error(error), |_| ctx.reply_status("OK"))
        }
        Some(Request::Near(id)) => {
            state.reports.registry.borrow_mut().set_near(client, id);
            ctx.reply_status("OK")
        }
        Some(Request::Named(lines)) => {
            state.reports.registry.borrow_mut().set_lines(client, lines);
            ctx.reply_status("OK")
        }
        Some(request) if !state.tickets.allow_any(ctx, &[&request.command()]) => ctx.reply_error(UNPROVEN),
        Some(_) if state.is_in_command() => ctx.reply_error(BUSY),
        Some(Request::Pubsub(_) | Request::Clients) if !state.gate.is_open() => ctx.reply_error(NOT_LEADING),
        Some(Request::Pubsub(query)) => {
            // As for a read of no key, the reply waits until the leadership is confirmed.
            state.gate.hold_caller(ctx, Shows::Keys, &[]);
            answer_here(ctx, state, &query)
        }
        Some(Request::Clients) => {
            let lines = own_lines(ctx, state) + &lines_elsewhere(state, client);
            long_replies::send(ctx, state, |out| write_bulk(out, lines.as_bytes()))
                .unwrap_or_else(|| ctx.reply_bulk(lines.as_bytes()))
        }
        Some(Request::Keyspace) => {
            ctx.reply_result(ctx.call(&["INFO", "keyspace"]).map_err(|it| format!("ERR {it}")))
        }
        Some(Request::Dataset) => {
            ctx.reply_result(ctx.call(&["INFO", "keyspace", "memory"]).map_err(|it| format!("ERR {it}")))
        }
    }
}

/// The leader's named clients as other servers show them, if the leader poses as a standalone server too.
fn own_lines(ctx: &Ctx, state: &Serving) -> String {
    let list = role(state).is_standalone().then(|| ctx.call(&["CLIENT", "LIST"]).ok()).flatten();
    let (list, status) = (list.map(|list| list.text()).unwrap_or_default(), state.bridge.status());
    let (origin, address) = (state.bridge.receipts.origin(), status.leader_addr.as_deref().unwrap_or("?"));
    named_lines(&list).map(|line| line_elsewhere(line, origin, address)).collect()
}

/// The named clients in this server's own registry, for the reply to `asker`.
pub fn lines_elsewhere(state: &Serving, asker: u64) -> String {
    state.reports.registry.borrow().lines_for(asker)
}

/// Answers `PUBSUB` from this server and its own registry.
pub fn answer_here(ctx: &Ctx, state: &Serving, query: &Query) -> Done {
    let own = match ctx.call(&query.words()) {
        Ok(own) => own.to_reply(),
        Err(error) => return ctx.reply_error(&format!("ERR {error}")),
    };
    let Reports { registry, subscriptions, .. } = &state.reports;
    let reply = registry.borrow().answer(query, &own, subscriptions.borrow().patterns());
    // The connection of another server carries the reports and questions of all its clients. That server applies its
    // own limit to the client that has asked.
    let is_for_node = state.forwarding.nodes.has(ctx.client_id());
    let sent = is_for_node.then(|| long_replies::send(ctx, state, |out| out.extend_from_slice(&reply)));
    sent.flatten().unwrap_or_else(|| ctx.reply_encoded(&reply))
}

/// What the leader adds to the count of this client's `PUBLISH` or `SPUBLISH`.
#[inline]
pub fn receivers_elsewhere(state: &Serving, client: u64, name: &[u8], channel: &[u8]) -> u64 {
    let registry = state.reports.registry.borrow();
    if !registry.has_subscriptions() {
        return 0;
    }
    let kind = if name.eq_ignore_ascii_case(b"spublish") { Kind::ShardChannel } else { Kind::Channel };
    let nodes = &state.forwarding.nodes;
    // A new leader forwards the waiting commands of its clients to its own server.
    let is_own = !nodes.has(client) || nodes.origin(client) == Some(state.bridge.receipts.origin());
    let coverage = coverage(state, None);
    match is_own {
        true if coverage == Coverage::All => registry.receivers(kind, channel),
        true => 0,
        false => {
            nodes.origin(client).map_or(0, |origin| registry.receivers_for(origin, coverage, kind, channel))
        }
    }
}

/// Sends the server's reply to a wrapped message, with the subscribers at other servers.
pub fn reply_to_message(ctx: &Ctx, state: &Serving, command: &[&Str], reply: &CallReply) -> Done {
    let elsewhere = receivers_elsewhere(state, ctx.client_id(), command[0].bytes(), command[1].bytes());
    match reply.to_reply().number::<i64>() {
        Some(here) => ctx.reply_part(Part::Integer(here + elsewhere as i64)),
        None => reply.forward(ctx),
    }
}
