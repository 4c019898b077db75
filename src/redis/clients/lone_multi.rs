//! The reply to `MULTI` on a node that redirects, which depends on whether the client waits for it.
//!
//! A library that sends a transaction at once needs `+OK`: see `transactions.rs`. A client that waits for each reply, such as
//! `redis-cli -c`, follows the first `-MOVED` with that command alone, and would execute the rest outside of a transaction. It needs
//! `-MOVED` for the `MULTI` itself. So the reply is left out until the client's next command arrives, or [`TIMEOUT`] is over.
//!
//! Invariant: the filters call [`goes_on`] before the server can answer that next command, so replies keep their order.

use crate::redis::clients::{Serving, send_away};
use crate::redis::sys::api::{Ctx, Done, client_list, timers};
use crate::redis::sys::internals::{placeholder, symbols};
use crate::redis::sys::output;
use redisraft_frontend::clients::{Client, Clients, LoneMulti};
use redisraft_frontend::command_table::Step;
use std::time::Duration;

/// Some libraries write each command of a transaction by a system call of its own.
const TIMEOUT: Duration = Duration::from_millis(10);
const ENCODED_MULTI: &[u8] = b"*1\r\n$5\r\nMULTI\r\n";

/// Answers the `MULTI` of the calling client, now or later. `moved` is its redirection.
pub fn answer(ctx: &Ctx, state: &'static Serving, moved: String) -> Done {
    let client = ctx.client_id();
    if output::has_unsent(client) || !symbols::takes_replies(client) {
        begin(state, client); // it does not wait for replies
    } else if state.is_loading(ctx) {
        // No timer runs during a load. The server's buffer still holds the `MULTI`.
        decide(ctx, state, client, &moved, ENCODED_MULTI.len() + b"RAFTMULTI".len());
    } else {
        state.clients.change(client, |client| client.lone_multi = Some(LoneMulti::Unanswered));
        timers::after(ctx, TIMEOUT, move |ctx| {
            if state
                .clients
                .change(client, |client| client.lone_multi.take_if(|it| *it == LoneMulti::Unanswered))
                .is_some()
            {
                decide(ctx, state, client, &moved, 0);
            }
        });
    }
    Done
}

/// No further command has reached the filter. More input than `own_bytes` is the beginning of one.
fn decide(ctx: &Ctx, state: &'static Serving, client: u64, moved: &str, own_bytes: usize) {
    let has_more = client_list::one(ctx, client).is_some_and(|client| client.input_bytes > own_bytes);
    if has_more || state.gate.leads() {
        return begin(state, client);
    }
    state.clients.change(client, |client| {
        (client.is_refused, client.lone_multi) = (true, Some(LoneMulti::Redirected))
    });
    let error = send_away::error(state, client, moved);
    placeholder::append_reply(client, format!("-{error}\r\n").as_bytes());
}

/// For the filters: the client that `sender` finds has sent the command `name`.
#[inline]
pub fn goes_on(clients: &Clients, sender: impl FnOnce() -> Option<u64>, name: &[u8]) {
    let Some(client) = (!clients.is_empty()).then(sender).flatten() else { return };
    if clients.get(client).lone_multi.is_some()
        && clients.change(client, |client| client.goes_on(Step::of(name)))
    {
        symbols::begin_transaction(client);
    }
}

/// Begins a transaction of the server, which answers `+OK`.
fn begin(state: &'static Serving, client: u64) {
    symbols::begin_transaction(client);
    state.clients.change(client, Client::begin_transaction);
}
