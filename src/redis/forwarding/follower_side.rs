//! `raft.follower-proxy yes`: what clients send to a node that does not lead is executed by the leader's server.
//!
//! The client is blocked, and its command sent on a connection of its own, as its user and in its database
//! (`link/forwarding/`). What did not reach a leader is sent again until `leader-wait-ms` is over. Where it is not known
//! whether a command was executed, the client's connection is closed, as on the leader.
//!
//! A transaction lives on the leader, from `MULTI` or `WATCH` on. Whatever ends it there without the client's doing closes the
//! client's connection: it must not go on as if it were in none.

use super::replies::relay;
use crate::link::{Forward, Forwarded, Guise, Outcome};
use crate::node::bridge::ToLinks;
use crate::redis::acl;
use crate::redis::ffi::{self, api, Context, Text};
use crate::redis::gate;
use crate::redis::main_thread::{self, MainThread};
use crate::redis::wait::{self, Reason};
use crate::resp::encode_command;
use crate::server::commands::Class;
use crate::server::forwarding::{Place, RemoteTransactions, Verb};
use redis_module::raw;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ffi::c_int;
use std::time::{Duration, Instant};

/// Between two looks for a leader.
const LOOK_PAUSE: Duration = Duration::from_millis(10);
/// A node that was elected may not be ready yet: it is asked less and less often.
const MAX_PAUSE: Duration = Duration::from_millis(100);

/// A client that waits for its reply.
struct Waiting {
    blocked: *mut raw::RedisModuleBlockedClient,
    verb: Verb,
    /// Its address is empty while it is not sent.
    command: Forward,
    sent_at: Instant,
    /// It is not sent again before.
    next_at: Instant,
    pause: Duration,
    /// Where it is not sent by then, there is no leader. Time that it has spent there does not count.
    deadline: Instant,
    /// The client gets this error instead of the reply.
    instead: Option<&'static str>,
    /// It means the moment at which the first leader had it (`XREAD .. $`), and must not begin anew with another.
    is_once: bool,
    /// Its connection is being closed.
    is_cut: bool,
}

#[derive(Default)]
pub struct FollowerSide {
    last: Cell<u64>,
    /// By number.
    waiting: RefCell<BTreeMap<u64, Waiting>>,
    pub transactions: RemoteTransactions,
    looking: Cell<bool>,
    pub forwarded: Cell<u64>,
    pub failed: Cell<u64>,
}

/// Whether commands of clients are forwarded by this node, if it does not lead.
pub fn is_on(state: &MainThread) -> bool {
    state.roles.is_member() && crate::redis::module_settings::current().follower_proxy
}

/// Whether this client's are: what comes from another node is not forwarded again, and a module that calls cannot wait.
pub fn is_wanted(ctx: Context, state: &MainThread) -> bool {
    is_on(state) && wait::is_possible(ctx) && !state.forwarding.leader.is_one(ffi::client_id(ctx))
}

/// `EXEC` and the like of a client without a transaction, in the server's words.
pub fn without_transaction(ctx: Context, name: &[u8]) -> Option<c_int> {
    match Verb::of(name) {
        Verb::Exec => Some(ffi::reply_error(ctx, "ERR EXEC without MULTI")),
        Verb::Discard => Some(ffi::reply_error(ctx, "ERR DISCARD without MULTI")),
        Verb::Unwatch => Some(ffi::reply_status(ctx, "OK")),
        _ => None,
    }
}

/// Commands that the server executes for itself, and that the leader must know of if it executes the rest: scripts that will
/// be called there, and messages, which only the leader's server sends to all nodes.
pub fn takes_local(name: &[u8], second: Option<&[u8]>, class: Class) -> bool {
    let is_scripts = |word: &[u8]| {
        [&b"load"[..], b"exists", b"flush"].iter().any(|wanted| word.eq_ignore_ascii_case(wanted))
    };
    class == Class::Publish || name.eq_ignore_ascii_case(b"script") && second.is_some_and(is_scripts)
}

impl FollowerSide {
    pub fn outstanding(&self) -> u64 {
        self.waiting.borrow().len() as u64
    }

    /// For the filter: whether this command, which would run here, may belong to a transaction on the leader. Who
    /// sends it is not known on Redis 7.0.
    pub fn takes(&self, client: impl Fn() -> Option<u64>, name: &[u8], class: Class) -> bool {
        if self.transactions.is_empty() {
            return false;
        }
        let ends = Verb::of(name) != Verb::Other;
        let leaves =
            || [&b"quit"[..], b"reset", b"auth", b"hello"].iter().any(|word| name.eq_ignore_ascii_case(word));
        match client() {
            None => ends || class == Class::Unknown,
            Some(client) => {
                ends && self.transactions.has(client) || self.transactions.is_queuing(client) && !leaves()
            }
        }
    }

    /// A command of a client that has a transaction on the leader. `None`: it has none.
    pub fn go_on(&self, ctx: Context, state: &MainThread, command: &[Text], class: Class) -> Option<c_int> {
        let client = ffi::client_id(ctx);
        if !self.transactions.has(client) {
            return None;
        }
        let asked = match self.transactions.place(client, ffi::bytes(command[0]), class, guise_of(ctx)?)? {
            Place::Refused(refusal) => return Some(ffi::reply_error(ctx, &refusal)),
            Place::There(guise) => self.ask_as(ctx, state, command, class, guise),
            Place::Discard(guise) => {
                let instead = Some("EXECABORT Transaction discarded because of previous errors.");
                self.send_later(ctx, state, &[b"DISCARD"], guise, instead)
            }
        };
        Some(asked.unwrap_or_else(|| cut(ctx, client)))
    }

    /// Blocks the client until the leader has answered. `None`: it cannot be blocked now.
    pub fn ask(&self, ctx: Context, state: &MainThread, command: &[Text], class: Class) -> Option<c_int> {
        // Keys that this node's server watches for it are no matter to the leader.
        if class == Class::Transaction && state.transactions.may_watch(ffi::client_id(ctx)) {
            return Some(cut(ctx, ffi::client_id(ctx)));
        }
        self.ask_as(ctx, state, command, class, guise_of(ctx)?)
    }

    fn ask_as(
        &self,
        ctx: Context,
        state: &MainThread,
        command: &[Text],
        class: Class,
        guise: Guise,
    ) -> Option<c_int> {
        // The leader says what it thinks of a command that there is not.
        let refusal = (class != Class::Unknown).then(|| acl::refusal(ctx, command)).flatten();
        if let Some(refusal) = refusal {
            self.transactions.spoil(ffi::client_id(ctx));
            return Some(ffi::reply_error(ctx, &refusal));
        }
        let words: Vec<&[u8]> = command.iter().map(|word| ffi::bytes(*word)).collect();
        self.send_later(ctx, state, &words, guise, None)
    }

    fn send_later(
        &self,
        ctx: Context,
        state: &MainThread,
        words: &[&[u8]],
        guise: Guise,
        instead: Option<&'static str>,
    ) -> Option<c_int> {
        if !wait::is_possible(ctx) || wait::is_loading(ctx, state) {
            return None;
        }
        let (client, verb) = (ffi::client_id(ctx), Verb::of(words[0]));
        if verb.begins() {
            state.users.watch(ctx);
        }
        let blocked = wait::block(ctx)?;
        let number = self.last.get() + 1;
        self.last.set(number);
        let mut command = Vec::new();
        encode_command(&mut command, words);
        let continues = self.transactions.has(client);
        let (address, command) = (String::new(), command.into());
        let command = Forward { client, number, node: 0, address, guise, command, continues };
        let now = Instant::now();
        let deadline = now + Duration::from_millis(crate::redis::module_settings::current().leader_wait_ms);
        let is_once = words[0].eq_ignore_ascii_case(b"xread") && words.contains(&&b"$"[..]);
        let waiting = Waiting {
            blocked,
            verb,
            command,
            sent_at: now,
            next_at: now,
            pause: LOOK_PAUSE,
            deadline,
            instead,
            is_once,
            is_cut: false,
        };
        self.waiting.borrow_mut().insert(number, waiting);
        self.forwarded.set(self.forwarded.get() + 1);
        self.look(ctx, state);
        Some(ffi::OK)
    }

    /// Sends what is not sent, if there is a leader, and gives up what has waited for too long.
    fn look(&self, ctx: Context, state: &MainThread) {
        let status = state.bridge.status();
        let leader = crate::server::routing::leader_elsewhere(&status).zip(status.leader_id);
        let now = Instant::now();
        let mut given_up = Vec::new();
        let mut is_unsent = false;
        for (number, waiting) in self.waiting.borrow_mut().iter_mut() {
            if !waiting.command.address.is_empty() || waiting.is_cut {
                continue;
            }
            match leader {
                _ if state.gate.is_open() => given_up.push((*number, Reason::GoOn)),
                Some(_) if waiting.next_at > now => is_unsent = true,
                Some((address, node)) => {
                    (waiting.command.address, waiting.command.node) = (address.to_string(), node);
                    waiting.sent_at = now;
                    state.bridge.tell_raft(ToLinks::Forward(waiting.command.clone()));
                }
                None if waiting.deadline <= now => given_up.push((*number, Reason::Expired)),
                None => is_unsent = true,
            }
        }
        given_up.into_iter().for_each(|(number, reason)| self.give_up(ctx, state, number, reason));
        if is_unsent {
            self.look_later(ctx);
        }
    }

    fn look_later(&self, ctx: Context) {
        if !self.looking.replace(true) {
            main_thread::get().timers.after(ctx, LOOK_PAUSE, |ctx| {
                let state = main_thread::get();
                state.forwarding.follower.looking.set(false);
                state.forwarding.follower.look(ctx, state);
            });
        }
    }

    /// This node is the leader now: a transaction that no other leader has heard of begins here.
    pub fn begin_here(&self, state: &MainThread) {
        let begins_here = |waiting: &Waiting| {
            let is_unsent = waiting.command.address.is_empty() && !waiting.command.continues;
            waiting.verb.begins() && is_unsent && !waiting.is_cut
        };
        let (here, others) = self.waiting.take().into_iter().partition(|(_, waiting)| begins_here(waiting));
        self.waiting.replace(others);
        let here: BTreeMap<u64, Waiting> = here;
        for waiting in here.into_values() {
            state.transactions.accepted(waiting.command.client);
            state.waiters.wake(waiting.blocked, Reason::GoOn);
        }
    }

    /// It was not executed elsewhere. What follows a `MULTI` or `WATCH` must not run without it, nor a part of a transaction.
    fn give_up(&self, ctx: Context, state: &MainThread, number: u64, reason: Reason) {
        let is_alone =
            |waiting: &mut Waiting| !waiting.command.continues && !waiting.verb.begins() && !waiting.is_cut;
        let alone = {
            let mut all = self.waiting.borrow_mut();
            all.get_mut(&number).is_some_and(is_alone).then(|| all.remove(&number)).flatten()
        };
        match alone {
            Some(waiting) => state.waiters.wake(waiting.blocked, reason),
            None => self.cut_off(ctx, |waiting| waiting.command.number == number),
        }
    }

    /// What the raft thread tells of a command.
    pub fn answered(&self, ctx: Context, state: &MainThread, forwarded: Forwarded) {
        let Forwarded { client, number, outcome } = forwarded;
        let is_waiting = self.waiting.borrow().get(&number).is_some_and(|waiting| !waiting.is_cut);
        match outcome {
            _ if !is_waiting => {}
            Outcome::Reply(reply) => self.give(ctx, state, number, &reply),
            Outcome::Refused(reason) => self.give(ctx, state, number, format!("-{reason}\r\n").as_bytes()),
            Outcome::Elsewhere => self.try_again(ctx, state, number, true),
            Outcome::NotSent(reason) => {
                log::debug!("a command of client {client} did not reach the leader: {reason}");
                self.try_again(ctx, state, number, false);
            }
            Outcome::Unknown(reason) => {
                log::info!(
                    "closing client {client}: the leader had its command, and did not answer: {reason}"
                );
                self.cut_off(ctx, |waiting| waiting.command.number == number);
            }
        }
    }

    /// Who was asked does not lead any more (`had_it`), or cannot be reached.
    fn try_again(&self, ctx: Context, state: &MainThread, number: u64, had_it: bool) {
        let is_over = {
            let mut all = self.waiting.borrow_mut();
            let waiting = all.get_mut(&number).expect("the caller has looked");
            waiting.command.address.clear();
            waiting.deadline += waiting.sent_at.elapsed();
            waiting.next_at = Instant::now() + waiting.pause;
            waiting.pause = (2 * waiting.pause).min(MAX_PAUSE);
            waiting.command.continues || had_it && waiting.is_once || waiting.deadline <= Instant::now()
        };
        match is_over {
            // Where a leader is known, the client may reach it.
            true => self.give_up(ctx, state, number, Reason::GoOn),
            // Not at once: who leads is found out a moment later.
            false => self.look_later(ctx),
        }
    }

    fn give(&self, ctx: Context, state: &MainThread, number: u64, reply: &[u8]) {
        let begins_none = |waiting: &Waiting| {
            waiting.verb.begins()
                && !self.transactions.is_queuing(waiting.command.client)
                && is_passing(reply)
        };
        if self.waiting.borrow().get(&number).is_some_and(begins_none) {
            // What comes behind it may be executed.
            return self.cut_off(ctx, |waiting| waiting.command.number == number);
        }
        let waiting = self.waiting.borrow_mut().remove(&number).expect("the caller has looked");
        let (client, verb) = (waiting.command.client, waiting.verb);
        self.transactions.note(client, verb, &waiting.command.guise, reply);
        match self.transactions.has(client) {
            // It would be in none, should this node begin to lead.
            true => {
                state.transactions.refused(client);
            }
            false => state.transactions.accepted(client),
        }
        // SAFETY: the client is blocked, as it was on the list; the context is freed below.
        let ctx = unsafe { api!(RedisModule_GetThreadSafeContext)(waiting.blocked) };
        match waiting.instead {
            Some(error) => drop(ffi::reply_error(ctx, error)),
            None => relay(ctx, reply),
        }
        // SAFETY: made above, freed once; the global lock was never taken or given up.
        unsafe { api!(RedisModule_FreeThreadSafeContext)(ctx) };
        state.waiters.wake(waiting.blocked, Reason::Answered);
    }

    /// Another node leads, or none.
    pub fn leader_changed(&self, ctx: Context, state: &MainThread) {
        if self.forwarded.get() > 0 {
            let address = state.bridge.status().leader_addr.clone();
            state.bridge.tell_raft(ToLinks::ForwardTo { address });
            self.look(ctx, state);
        }
    }

    /// This node's server has executed one command for so long. One that is busy refuses commands before they come here, and
    /// executes `MULTI` and `WATCH` by itself.
    pub fn was_busy(&self, ctx: Context, state: &MainThread, time: Duration) {
        if time < Duration::from_millis(1) || !is_on(state) {
            return;
        }
        let limit_ms = ffi::config_get(ctx, "busy-reply-threshold").ok().and_then(|text| text.parse().ok());
        if limit_ms.is_none_or(|limit_ms: u128| limit_ms > 0 && time.as_millis() >= limit_ms) {
            state.transactions.suspect_all(ctx);
            self.transactions.clients().into_iter().for_each(|client| gate::cut_off(ctx, client));
        }
    }

    /// The server is about to end whoever is blocked, with an error that may be wrong. True: somebody still is.
    pub fn cut_all(&self, ctx: Context) -> bool {
        self.cut_off(ctx, |_| true);
        !self.waiting.borrow().is_empty()
    }

    /// Closes the connections of those that are due. The server then tells that they were blocked.
    fn cut_off(&self, ctx: Context, is_due: impl Fn(&Waiting) -> bool) {
        let mut clients = Vec::new();
        for waiting in self.waiting.borrow_mut().values_mut().filter(|waiting| !waiting.is_cut) {
            if is_due(waiting) {
                waiting.is_cut = true;
                clients.push(waiting.command.client);
            }
        }
        for client in clients {
            self.failed.set(self.failed.get() + 1);
            gate::cut_off(ctx, client);
        }
    }

    /// `AUTH`, or `RESET`, which would have ended the transaction here. Not closed at once: the server is in the middle of it.
    pub fn user_changed(&self, state: &MainThread, client: u64) {
        if self.transactions.has(client) {
            state.transactions.close_later(client);
            state.timers.after(state.context, Duration::ZERO, move |ctx| gate::cut_off(ctx, client));
        }
    }

    /// The client has left while it was blocked; true when it was one of these.
    pub fn forget_blocked(&self, blocked: *mut raw::RedisModuleBlockedClient) -> bool {
        let mut all = self.waiting.borrow_mut();
        let before = all.len();
        all.retain(|_, waiting| waiting.blocked != blocked);
        all.len() < before
    }

    /// The client is gone.
    pub fn forget(&self, state: &MainThread, client: u64) {
        self.transactions.forget(client);
        if self.forwarded.get() > 0 {
            state.bridge.tell_raft(ToLinks::EndForward { client });
        }
    }
}

/// An error that may be over when the next command comes.
fn is_passing(reply: &[u8]) -> bool {
    let lasts = [&b"-NOPERM"[..], b"-ERR wrong number"].iter().any(|start| reply.starts_with(start));
    reply != b"+OK\r\n" && !lasts
}

fn cut(ctx: Context, client: u64) -> c_int {
    gate::cut_off(ctx, client);
    ffi::OK
}

/// `None`: nobody's; a module calls for itself.
fn guise_of(ctx: Context) -> Option<Guise> {
    Some(Guise {
        user: ffi::bytes(acl::user_name(ctx)?.0).to_vec(),
        database: ffi::selected_database(ctx),
        resp3: ffi::context_flags(ctx) & raw::REDISMODULE_CTX_FLAGS_RESP3 != 0,
    })
}
