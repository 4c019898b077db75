//! Transactions on a node that does not lead.
//!
//! Such a node answers as a replica of a Redis Cluster does, because libraries send a whole transaction at once and follow a
//! redirection only if `EXEC` says `-EXECABORT`. `MULTI` begins a transaction of the server. Its first data command *aborts* it. The
//! server would queue that command, so the filter discards the server's transaction, and the module answers up to `EXEC` or
//! `DISCARD`. Nothing of an aborted transaction is executed, even if this node becomes the leader meanwhile. A `MULTI` whose
//! client waits for the reply is redirected instead: see `lone_multi.rs`.
//!
//! `WATCH` is *refused*, and so is a `MULTI` that finds no leader. The commands behind them must not run without them, so the client
//! is disconnected when this node becomes the leader. The server frees a client only at the end of the turn: until then one of its
//! waiting commands may be woken, and must not run either.

use crate::redis::acl;
use crate::redis::clients::wait::{self, Attempt};
use crate::redis::clients::{Serving, redirect, slots};
use crate::redis::config::module_settings;
use crate::redis::sys::api::{Ctx, Done, Str, client_list, timers};
use crate::redis::sys::internals::symbols;
use crate::redis::sys::output;
use redisraft_frontend::clients::Clients;
use redisraft_frontend::command_table::{Class, Step};
use redisraft_frontend::dispatch::routing;
use redisraft_frontend::dispatch::routing::leader_elsewhere;
use redisraft_frontend::gate::Admits;
use redisraft_introspection::Answer;
use redisraft_model::status::State;
use std::cell::Cell;
use std::time::{Duration, Instant};

/// A hand-over waits for open transactions for `transfer-timeout` divided by this.
const PART_OF_TRANSFER: u32 = 20;

#[derive(Default)]
pub struct Transactions {
    /// A `WATCH` of an unknown client has run here since this node leads. Redis 7.0 may not say whose it is.
    pub has_unseen_watch: Cell<bool>,
    /// The hand-over that waits for open transactions, and until when.
    awaited: Cell<Option<(u64, Instant)>>,
}

impl Transactions {
    /// Whether the hand-over `attempt` should wait for a moment without open transactions, which it would have to close.
    pub fn delay_hand_over(&self, ctx: &Ctx, clients: &Clients, attempt: u64) -> bool {
        if !clients.have_transactions() {
            return false;
        }
        if self.awaited.get().is_none_or(|(of, _)| of != attempt) {
            let wait =
                Duration::from_millis(module_settings::current().transfer_timeout_ms) / PART_OF_TRANSFER;
            self.awaited.set(Some((attempt, Instant::now() + wait)));
            timers::after(ctx, wait, |_| timers::turn_again());
        }
        self.awaited.get().is_some_and(|(_, until)| Instant::now() < until)
    }

    /// This node has stopped leading. The keys that are watched here will be written elsewhere.
    pub fn end_leading(&self, ctx: &Ctx, clients: &Clients) {
        if self.has_unseen_watch.take() {
            clients.suspect_watchers(client_list::newest(ctx));
        }
    }
}

/// The client was, or is about to be, told that its transaction cannot begin here. Returns whether that is the first time.
pub fn refuse(clients: &Clients, client: u64) -> bool {
    !clients.change(client, |client| std::mem::replace(&mut client.is_refused, true))
}

/// Disconnects the refused clients, because this node leads now.
pub fn close_refused(clients: &Clients) {
    let refused =
        clients.change_all(|client| std::mem::take(&mut client.is_refused).then(|| client.is_closing = true));
    output::disconnect(
        refused.into_iter().map(|(client, ())| client),
        "its MULTI or WATCH was refused, and this node leads now",
    );
}

/// Executes a wrapped `MULTI` or `WATCH` for the calling client.
pub fn begin(ctx: &Ctx, state: &Serving, command: &[&Str]) -> Done {
    let (clients, client) = (&state.clients, ctx.client_id());
    // A user has written `RAFT MULTI` in a transaction or a script: the commands behind it must not run without it.
    if !ctx.can_block() {
        output::disconnect([client], "it has sent RAFT MULTI or RAFT WATCH in a transaction or script");
        return Done;
    }
    if let Some(refusal) = acl::refusal(ctx, command) {
        refuse(clients, client);
        return ctx.reply_error(&refusal);
    }
    let step = Step::of(command[0].bytes());
    clients.change(client, |client| client.runs(step));
    if step == Step::Multi {
        symbols::begin_transaction(client);
        return Done;
    }
    command[1..].iter().for_each(|key| symbols::watch(client, key));
    slots::note_watch(state, client, &command[1..]);
    ctx.reply_status("OK")
}

/// Answers a command of an aborted transaction. Returns `None` if the calling client has none.
pub fn answer_aborted(
    ctx: &Ctx,
    state: &'static Serving,
    command: &[&Str],
    class: Class,
    attempt: Attempt,
) -> Option<Done> {
    let client = ctx.client_id();
    let record = state.clients.get(client);
    if !record.is_aborted() {
        return None;
    }
    let name = command[0].bytes().to_ascii_lowercase();
    if matches!(name.as_slice(), b"exec" | b"discard") {
        state.clients.change(client, |client| (client.transaction, client.is_refused) = (None, false));
    }
    if state.slots.checker.is_on()
        && name != b"multi"
        && let Some(result) = slots::answer_aborted(ctx, state, command, class, attempt)
    {
        return Some(result);
    }
    Some(match name.as_slice() {
        b"exec" => match state.slots.checker.aborted_exec(&record).filter(|_| state.gate.is_open()) {
            Some(stop) => slots::refuse(ctx, state, stop),
            None => ctx.reply_error("EXECABORT Transaction discarded because of previous errors."),
        },
        b"discard" => ctx.reply_status("OK"),
        b"multi" => ctx.reply_error("ERR MULTI calls can not be nested"),
        _ if class.is_data() => {
            let status = state.bridge.status();
            match state.gate.is_open()
                || status.state == State::Removed
                || leader_elsewhere(&status).is_some()
            {
                true => redirect::redirect(ctx, state, command, &status),
                false => wait::reply_or_wait(ctx, state, (Answer::Wait, attempt), wait::again(state)),
            }
        }
        _ => {
            // `AUTH`, `CONFIG SET` and others carry passwords, which `MONITOR` would show as arguments of the wrapper.
            (2..=command.len()).for_each(|position| ctx.redact(position));
            ctx.reply_status("QUEUED")
        }
    })
}

/// Answers an `EXEC` whose transaction the filter has discarded because it may not run now.
pub fn deny_transaction(ctx: &Ctx, state: &'static Serving) -> Done {
    if let Some(result) = slots::answer_exec(ctx, state) {
        return result;
    }
    let status = state.bridge.status();
    if state.gate.admits() == Admits::Reads && routing::redirection(&status).is_none() {
        return ctx.reply_error(redirect::refusal_of_writes(&status));
    }
    ctx.reply_error(&redirect::unexecuted(state, ctx.client_id(), 0))
}
