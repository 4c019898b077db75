//! Clients that wait for a leader, or at a fence: a failover or a move is a short pause to them, not an error.

use crate::redis::clients::{Serving, forwarding};
use crate::redis::config::module_settings;
use crate::redis::sys::api::blocked::Blocked;
use crate::redis::sys::api::{Ctx, Done, Str, timers};
use redisraft_frontend::clients::Clients;
use redisraft_frontend::slots::errors;
use redisraft_introspection::Answer;
use redisraft_model::replies::errors::{LOADING, NO_LEADER};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

/// A command may wait only at its first attempt.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Attempt {
    First,
    /// The command has waited already.
    Last,
}

/// Runs a command again from the start, with all its words.
type Again = Box<dyn FnOnce(&Ctx, &[&Str]) -> Done>;

/// Those that wait at a fence have their slot.
#[derive(Default)]
pub struct Waiters(RefCell<BTreeMap<Blocked, (Again, Option<u16>)>>);

impl Waiters {
    /// A leader is known, or this node leads on: all waiting commands run again.
    pub fn wake_all(&self) {
        for (blocked, (again, _)) in self.0.take() {
            blocked.wake(again);
        }
    }

    pub fn wake_at_fences(&self, is_over: impl Fn(u16) -> bool) {
        let (due, others) = self.0.take().into_iter().partition(|(_, (_, slot))| slot.is_some_and(&is_over));
        self.0.replace(others);
        Waiters(RefCell::new(due)).wake_all();
    }
}

/// What a woken client does: its command runs again from the start.
pub fn again(state: &'static Serving) -> impl FnOnce(&Ctx, &[&Str]) -> Done + 'static {
    move |ctx, words| (state.run_again)(ctx, state, words)
}

/// Blocks the client for `leader-wait-ms`, and calls `again` when a leader is known.
///
/// # Errors
/// The error to reply with, if the client cannot wait.
pub fn begin(
    ctx: &Ctx,
    state: &'static Serving,
    again: impl FnOnce(&Ctx, &[&Str]) -> Done + 'static,
) -> Result<(), &'static str> {
    begin_within(ctx, state, Duration::MAX, again)
}

/// As [`begin`], for a command that must end after `most`.
pub fn begin_within(
    ctx: &Ctx,
    state: &'static Serving,
    most: Duration,
    again: impl FnOnce(&Ctx, &[&Str]) -> Done + 'static,
) -> Result<(), &'static str> {
    if state.is_loading(ctx) {
        return Err(LOADING);
    }
    block(ctx, state, Box::new(again), None, most).ok_or(NO_LEADER)
}

/// Blocks the client for `leader-wait-ms`, and calls `again` when the fence around `slot` or the leadership has ended.
pub fn at_fence(
    ctx: &Ctx,
    state: &'static Serving,
    slot: u16,
    is_in_transaction: bool,
    again: impl FnOnce(&Ctx, &[&Str]) -> Done + 'static,
) -> Done {
    let turn_away = || state.forwarding.nodes.turn_away_shared(ctx.client_id(), is_in_transaction);
    if let Some(error) = ctx.can_block().then(turn_away).flatten() {
        return ctx.reply_error(&error);
    }
    match block(ctx, state, Box::new(again), Some(slot), Duration::MAX) {
        Some(()) => Done,
        None => ctx.reply_error(&errors::fenced(slot)),
    }
}

fn block(ctx: &Ctx, state: &'static Serving, again: Again, slot: Option<u16>, most: Duration) -> Option<()> {
    let timeout = Duration::from_millis(module_settings::current().leader_wait_ms).min(most);
    let blocked = (!timeout.is_zero()).then(|| Blocked::new(ctx)).flatten()?;
    let client = ctx.client_id();
    state.forwarding.nodes.park(&mut forwarding::host(state), client, &[]);
    let again = Box::new(move |ctx: &Ctx, words: &[&Str]| {
        state.forwarding.nodes.wake(&mut forwarding::host(state), ctx.client_id());
        again(ctx, words)
    });
    state.waiters.0.borrow_mut().insert(blocked, (again, slot));
    timers::after(ctx, timeout, move |_| {
        let waiter = state.waiters.0.borrow_mut().remove(&blocked);
        if waiter.is_some() {
            state.forwarding.nodes.unpark(&mut forwarding::host(state), client);
        }
        blocked.wake(move |ctx, words| match waiter.and_then(|(_, slot)| slot) {
            Some(slot) => ctx.reply_error(&errors::fenced(slot)),
            None => expired(ctx, &state.clients, words),
        });
    });
    Some(())
}

/// Answers a client whose wait has timed out. `words` begins with the wrapper.
fn expired(ctx: &Ctx, clients: &Clients, words: &[&Str]) -> Done {
    if words.get(1).is_some_and(|name| name.is("multi") || name.is("watch")) {
        clients.change(ctx.client_id(), |client| client.is_refused = true);
    }
    ctx.reply_error(NO_LEADER)
}

/// Sends a view of the cluster, or waits until there is one.
pub fn reply_or_wait(
    ctx: &Ctx,
    state: &'static Serving,
    (answer, attempt): (Answer, Attempt),
    again: impl FnOnce(&Ctx, &[&Str]) -> Done + 'static,
) -> Done {
    match answer {
        Answer::Now(reply) => ctx.reply_tree(&reply),
        Answer::Wait if attempt == Attempt::First && ctx.can_block() => {
            begin(ctx, state, again).map_or_else(|reason| ctx.reply_error(reason), |()| Done)
        }
        Answer::Wait => ctx.reply_error(NO_LEADER),
    }
}
