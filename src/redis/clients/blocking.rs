//! Blocking commands (`BLPOP`, `XREAD BLOCK`, ..) that run inside the module on the leader. The gate
//! holds the replies of those that the server blocks itself, so these only need [`refuse_native`].
//!
//! The command is tried at once; called by a module, it never blocks. If it finds no data, the client is blocked on the
//! command's keys, and the command is retried whenever one becomes ready. The reply is held like any other. A command
//! that can succeed by the passing of time (`XREADGROUP .. CLAIM`) is also retried periodically, as is one that is newer than the module.

use crate::redis::clients::{Serving, calls, forwarding, redirect, tracking, wait, workers};
use crate::redis::sys::api::blocked::{self, WaitsForKeys};
use crate::redis::sys::api::{self, Ctx, Done, How, OwnedStr, Str, timers};
use crate::redis::sys::internals::{idle_time, symbols};
use crate::redis::sys::output;
use redis_module::raw::KeyType;
use redisraft_frontend::clients::Clients;
use redisraft_frontend::dispatch::blocking::{self, Demand, Ended, Exhausted, Fact, Ready, ReadyKey};
use redisraft_frontend::dispatch::timeouts;
use redisraft_frontend::forwarding::stream_ids;
use redisraft_frontend::slots::errors;
use redisraft_frontend::slots::span::Span;
use redisraft_model::bridge::Bridge;
use redisraft_model::replies::errors::moved;
use redisraft_model::time::clock;
use redisraft_resp::Part;
use std::cell::{Cell, RefCell};
use std::collections::{HashMap, HashSet};
use std::time::Duration;

/// The interval for retrying time-dependent commands, and for checking that the streams of blocked group readers still
/// exist. The server has no callback for a deleted key.
const LOOK_PAUSE: Duration = Duration::from_millis(100);

/// The command to retry. Each `$` of `XREAD` is replaced by the id that it meant when the client began to wait.
struct Attempt {
    state: &'static Serving,
    words: Vec<OwnedStr>,
    demand: Option<Demand>,
    client: u64,
    span: Span,
    /// Identifies this wait, because the server may free it after the client has blocked again.
    number: u64,
    /// When the command first found nothing, and in which batch of the gate. `None` if it has no timeout.
    first_try: Option<(Duration, u64)>,
}

/// The keys that are looked at periodically for a client. There are none if the server signals all that can end its wait.
struct Polled {
    database: i32,
    keys: Vec<OwnedStr>,
    /// They are the streams of an `XREADGROUP`. Other commands keep waiting if their keys are deleted.
    are_streams: bool,
    /// The command can succeed without a signal.
    by_time: bool,
}

/// A client that waits.
struct Waiting {
    number: u64,
    polled: Polled,
    span: Span,
    /// The client has its reply, and the server will unblock it at the end of the turn.
    served: bool,
}

#[derive(Default)]
pub struct Blocking {
    clients: RefCell<HashMap<u64, Waiting>>,
    last: Cell<u64>,
    /// A check for deleted streams is scheduled.
    looking: Cell<bool>,
    is_redirection_due: Cell<bool>,
    /// The last batch that was settled when this node stopped leading.
    last_settled_batch: Cell<u64>,
    /// The keys that became ready while clients were paused, each with its database.
    postponed: RefCell<HashSet<(i32, Vec<u8>)>>,
    /// It is forgotten in each turn, and whenever a client is served, so that it does not rest on the offset alone.
    exhausted: RefCell<Exhausted>,
}

impl Blocking {
    /// To be called before the gate ends the leadership, after which it counts all batches as settled.
    pub fn before_step_down(&self, state: &Serving) {
        self.last_settled_batch.set(last_settled_batch(state));
    }

    /// Redirects all blocked clients when the next turn begins, because leadership is lost.
    ///
    /// Clients that are unblocked at the end of a turn get their replies at once, and stay in a list of the server for another
    /// turn. It searches that list for each one that disconnects, as all connections of forwarding nodes do.
    pub fn redirect_all(&self) {
        self.is_redirection_due.set(true);
        timers::turn_again();
    }

    /// Redirects the clients through their timeout callback, if that is due. The server cannot have begun to follow yet.
    pub fn begin_turn(&self, ctx: &Ctx) {
        self.exhausted.borrow_mut().forget();
        if self.is_redirection_due.take() {
            self.clients.take().into_keys().for_each(|client| end_wait(ctx, client));
        }
    }

    fn look_later(&self, ctx: &Ctx, state: &'static Serving) {
        if !self.looking.replace(true) {
            // Looking up an expired key deletes it, and the `DEL` enters the stream when the context ends. If a mark shared
            // that context, the server would wrap both in one transaction.
            timers::after(ctx, LOOK_PAUSE, move |ctx| {
                timers::by_the_server(ctx, 0, move |ctx| look_now(ctx, state))
            });
        }
    }

    fn polls_keys(&self) -> bool {
        self.clients.borrow().values().any(|waiting| !waiting.polled.keys.is_empty())
    }

    pub fn was_served(&self, client: u64) -> bool {
        self.clients.borrow().get(&client).is_some_and(|waiting| waiting.served)
    }

    fn without_stream(&self, ctx: &Ctx) -> Vec<u64> {
        let clients = self.clients.borrow();
        let is_gone = |waiting: &Waiting| {
            let mut keys = waiting.polled.keys.iter();
            !waiting.served
                && waiting.polled.are_streams
                && keys.any(|key| ctx.kind_of(waiting.polled.database, key) != Some(KeyType::Stream))
        };
        clients.iter().filter(|(_, waiting)| is_gone(waiting)).map(|(client, _)| *client).collect()
    }

    /// Signals the keys of time-dependent commands as ready, so that these are retried at the end of the turn.
    fn try_by_time(&self, ctx: &Ctx) {
        let clients = self.clients.borrow();
        for waiting in clients.values().filter(|waiting| waiting.polled.by_time && !waiting.served) {
            for key in &waiting.polled.keys {
                ctx.signal_ready(waiting.polled.database, key);
            }
        }
    }
}

fn last_settled_batch(state: &Serving) -> u64 {
    match state.gate.leads() {
        true => output::with_gate(|gate| gate.last_settled_batch()),
        false => state.blocking.last_settled_batch.get(),
    }
}

/// Runs the client's timeout callback now.
fn end_wait(ctx: &Ctx, client: u64) {
    if let Err(error) = ctx.call(&["CLIENT", "UNBLOCK", &client.to_string(), "TIMEOUT"]) {
        log::warn!("cannot unblock client {client}: {error}");
    }
}

/// Unblocks group readers whose stream is gone, so that their last try reports it, and retries time-dependent
/// commands and those that a pause has postponed.
fn look_now(ctx: &Ctx, state: &'static Serving) {
    state.blocking.looking.set(false);
    if !api::is_paused() {
        for (database, key) in state.blocking.postponed.take() {
            ctx.signal_ready(database, &OwnedStr::new(key));
        }
    }
    if state.gate.is_open() && !api::is_paused() {
        for client in state.blocking.without_stream(ctx) {
            end_wait(ctx, client);
        }
        state.blocking.try_by_time(ctx);
    }
    if state.blocking.polls_keys() || !state.blocking.postponed.borrow().is_empty() {
        state.blocking.look_later(ctx, state);
    }
}

/// Runs `command`, and blocks the client if it finds no data.
pub fn run(ctx: &Ctx, state: &'static Serving, command: &[&Str]) -> Done {
    let words = resolve_ids(ctx, command);
    let texts = OwnedStr::borrow_all(&words);
    let may_wait = ctx.can_block() && !timeouts::never_waits(&bytes_of(&texts));
    let on_nothing = if may_wait { OnNothing::Block } else { OnNothing::Answer };
    match try_now(ctx, state, &texts, on_nothing) {
        Tried::Answered => Done,
        Tried::Empty | Tried::Failed => {
            let timeout_ms = timeouts::timeout_ms(&state.table.borrow(), &bytes_of(&texts));
            match timeout_ms {
                // The try has already refused an invalid timeout.
                None => ctx.reply_error("ERR timeout is not a float or out of range"),
                Some(timeout_ms) => {
                    block(ctx, state, &texts, timeout_ms, bytes_of(command) != bytes_of(&texts))
                }
            }
        }
    }
}

/// Runs `command` as if its time were over.
pub fn try_once(ctx: &Ctx, state: &'static Serving, command: &[&Str]) -> Done {
    match try_now(ctx, state, command, OnNothing::Block) {
        Tried::Empty | Tried::Failed => ctx.reply_part(Part::NullArray),
        Tried::Answered => Done,
    }
}

enum Tried {
    Answered,
    Empty,
    /// The command has got an error that does not end its wait.
    Failed,
}

/// How a try handles a reply without data.
enum OnNothing<'k> {
    /// The last try: the client gets the reply.
    Answer,
    /// The first try: the client gets an error, and blocks on nil.
    Block,
    /// A later try, for this key: the client goes on waiting, unless the error [`ends_waiting`].
    Wait(&'k Str),
}

fn try_now(ctx: &Ctx, state: &'static Serving, command: &[&Str], on_nothing: OnNothing) -> Tried {
    match calls::call(ctx, state, command) {
        Ok(reply) if reply.is_null() && !matches!(on_nothing, OnNothing::Answer) => return Tried::Empty,
        Ok(reply)
            if reply.is_error()
                && matches!(on_nothing, OnNothing::Wait(key) if !ends_waiting(ctx, command, key)) =>
        {
            return Tried::Failed;
        }
        Ok(reply) => reply.forward(ctx),
        Err(message) => ctx.reply_error(&message),
    };
    tracking::note_read(ctx, state, command);
    state.forwarding.nodes.wake(&mut forwarding::host(state), ctx.client_id());
    Tried::Answered
}

/// Whether an error in a later try goes to the client.
fn ends_waiting(ctx: &Ctx, command: &[&Str], key: &Str) -> bool {
    blocking::error_ends_wait(command[0].bytes(), |awaited| {
        ctx.call_as(How::PLAIN, c"TYPE", &[key]).is_some_and(|reply| reply.text() == awaited)
    })
}

fn block(ctx: &Ctx, state: &'static Serving, texts: &[&Str], timeout_ms: i64, has_new_ids: bool) -> Done {
    let keys = ctx.keys(texts);
    let client = ctx.client_id();
    let reads_for_group = texts[0].bytes().eq_ignore_ascii_case(b"xreadgroup");
    // A module is told only that a list has been created, and `BLMOVEM .. EXACTLY` waits for one to grow.
    let is_new = !timeouts::is_known(texts[0].bytes());
    let watched = if reads_for_group || is_new { &keys[..] } else { &[] };
    let polled = Polled {
        database: ctx.selected_database(),
        keys: watched.iter().map(|key| OwnedStr::new(key.bytes())).collect(),
        are_streams: reads_for_group,
        by_time: is_new || reads_for_group && state.table.borrow().is_served_by_time(&bytes_of(texts)),
    };
    let number = state.blocking.last.get() + 1;
    state.blocking.last.set(number);
    let words = texts.iter().map(|word| OwnedStr::new(word.bytes())).collect();
    let span = Span::of(bytes_of(&keys));
    let first_try = (timeout_ms > 0).then(|| {
        (Duration::from_micros(clock::now_us()), output::with_gate(|gate| gate.confirm_open_batch()))
    });
    let demand = Demand::of(&state.table.borrow(), &bytes_of(texts));
    if !blocked::on_keys(
        ctx,
        &keys,
        timeout_ms,
        Attempt { state, words, demand, client, span, number, first_try },
    ) {
        return ctx.reply_error("ERR the server does not let this connection wait: use another connection");
    }
    state.blocking.clients.borrow_mut().insert(client, Waiting { number, polled, span, served: false });
    // With the note, a forwarding node can end an `XREAD` at its deadline even if this leader crashes.
    let words = if has_new_ids || timeout_ms > 0 { bytes_of(texts) } else { Vec::new() };
    state.forwarding.nodes.park(&mut forwarding::host(state), client, stream_ids(&words));
    if reads_for_group || is_new {
        state.blocking.look_later(ctx, state);
    }
    Done
}

impl Attempt {
    /// Lets `send` pass the command on to a leader. Forwarding learns what it needs to keep the deadline.
    fn send_on(&self, texts: &[&Str], send: impl FnOnce() -> Done) -> Done {
        let (state, client) = (self.state, self.client);
        let Some((began, batch)) = self.first_try else { return send() };
        // A leader that had lost its majority may have missed an element.
        let has_found_nothing = batch <= last_settled_batch(state);
        if has_found_nothing {
            let (host, words) = (&mut forwarding::host(state), bytes_of(texts));
            state.forwarding.nodes.note_found_nothing(host, client, stream_ids(&words));
        }
        let done = send();
        state.forwarding.sender().continue_wait(client, began, has_found_nothing);
        done
    }

    fn is(&self, fact: Fact) -> bool {
        match fact {
            Fact::ServesKeys => self.state.slots.checker.serves(self.span),
            Fact::IsPaused => api::is_paused() || workers::withholds_from(self.state, self.client),
            // A broken connection counts as fenced. The server would drop the reply, so no receipt could record the
            // popped element.
            Fact::IsFenced => {
                let nodes = &self.state.forwarding.nodes;
                nodes.is_barred(self.client) || nodes.has(self.client) && !symbols::takes_replies(self.client)
            }
        }
    }
}

impl WaitsForKeys for Attempt {
    fn ready(&self, ctx: &Ctx, key: &Str) -> bool {
        let (state, exhausted) = (self.state, &self.state.blocking.exhausted);
        let ready_key = ReadyKey {
            database: ctx.selected_database(),
            name: key.bytes(),
            offset: output::stream_offset(),
        };
        if self.demand.as_ref().is_some_and(|demand| exhausted.borrow().has(ready_key, demand)) {
            return false;
        }
        match blocking::ready(state.gate.admits(), |fact| self.is(fact)) {
            Ready::Stays => false,
            Ready::Postpones => {
                state.blocking.postponed.borrow_mut().insert((ctx.selected_database(), key.bytes().to_vec()));
                state.blocking.look_later(ctx, state);
                false
            }
            Ready::Retries => {
                let tried = try_now(ctx, state, &OwnedStr::borrow_all(&self.words), OnNothing::Wait(key));
                match (&tried, &self.demand) {
                    (Tried::Answered, _) => exhausted.borrow_mut().forget(),
                    (Tried::Empty, Some(demand)) => exhausted.borrow_mut().note(ready_key, demand),
                    _ => {}
                }
                let is_served = matches!(tried, Tried::Answered);
                if let Some(waiting) = state.blocking.clients.borrow_mut().get_mut(&self.client) {
                    waiting.served |= is_served;
                }
                is_served
            }
        }
    }

    /// Also called when [`end_wait`] ends the wait.
    fn timed_out(&self, ctx: &Ctx) -> Done {
        let (state, texts) = (self.state, OwnedStr::borrow_all(&self.words));
        state.forwarding.nodes.unpark(&mut forwarding::host(state), self.client);
        // The server may look for idle clients before it writes the reply, or before there is one.
        idle_time::restart(self.client);
        // An empty result is a null array for every command.
        match blocking::ended(state.gate.admits(), |fact| self.is(fact)) {
            Ended::IsEmpty => ctx.reply_part(Part::NullArray),
            Ended::Retries => try_once(ctx, state, &texts),
            Ended::SendsHere => self.send_on(&texts, || redirect::redirect_to_self(ctx, state, &texts)),
            Ended::StartsOver => self.send_on(&texts, || {
                wait::again(state)(ctx, &[&[&*OwnedStr::new("RAFT")], &texts[..]].concat())
            }),
        }
    }
}

impl Drop for Attempt {
    fn drop(&mut self) {
        let mut clients = self.state.blocking.clients.borrow_mut();
        if clients.get(&self.client).is_some_and(|waiting| waiting.number == self.number) {
            clients.remove(&self.client);
        }
    }
}

fn bytes_of<'a>(command: &[&'a Str]) -> Vec<&'a [u8]> {
    command.iter().map(|word| word.bytes()).collect()
}

/// Copies the command, replacing each `$` of `XREAD` by the stream's last id.
fn resolve_ids(ctx: &Ctx, command: &[&Str]) -> Vec<OwnedStr> {
    let words = bytes_of(command);
    let mut resolved: Vec<OwnedStr> = words.iter().map(OwnedStr::new).collect();
    for (id, stream) in blocking::open_ids(&words) {
        resolved[id] = OwnedStr::new(last_id(ctx, command[stream]).as_bytes());
    }
    resolved
}

/// The last id of a stream, or `0-0` if there is none. The try itself refuses a key of another type.
fn last_id(ctx: &Ctx, key: &Str) -> String {
    let info = ctx.call_as(How::PLAIN, c"XINFO", &[&OwnedStr::new("STREAM"), key]);
    info.and_then(|info| info.to_reply().field("last-generated-id")?.text()).unwrap_or_else(|| "0-0".into())
}

/// Makes the clients send their commands again that wait for keys which are served no longer. Such a key may be ready
/// already, and the server would serve its client after the running command.
pub fn end_unserved(state: &'static Serving) {
    let is_lost = |span| !state.slots.checker.serves(span);
    let status = state.bridge.status();
    for (client, (slot, _)) in
        state.clients.change_all(|client| client.blocked_on.take_if(|(_, span)| is_lost(*span)))
    {
        symbols::unblock_with_error(client, || {
            status.leader_addr.as_ref().map_or_else(|| errors::fenced(slot), |own| moved(slot, own))
        });
    }
    let lost: Vec<u64> = (state.blocking.clients.borrow().iter())
        .filter(|(_, it)| !it.served && is_lost(it.span))
        .map(|(client, _)| *client)
        .collect();
    for client in lost {
        end_wait(state.context, client);
    }
}

/// Redirects the clients that the server itself has blocked on keys, because the leadership is over.
pub fn refuse_native(clients: &Clients, bridge: &Bridge) {
    for (client, (slot, _)) in clients.change_all(|client| client.blocked_on.take()) {
        symbols::unblock_with_error(client, || redirect::not_leader(bridge, slot));
    }
}
