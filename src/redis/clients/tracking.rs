//! `CLIENT TRACKING` on the real server. `frontend/clients/tracking/mod.rs` has the rules.

use crate::redis::clients::Serving;
use crate::redis::sys::api::{self, Ctx, Str, client_list, timers};
use crate::redis::sys::callbacks::filter::Filtered;
use crate::redis::sys::internals::{placeholder, sender, symbols, tracking};
use crate::redis::sys::output;
use redisraft_frontend::clients::client_list::Client;
use redisraft_frontend::clients::tracking::late_invalidations::{self, LateInvalidations, PERIOD_US};
use redisraft_frontend::clients::tracking::{Flushes, Trackers, keeps_up, reads_keys};
use redisraft_frontend::gate::Gate;
use redisraft_model::time::clock;
use std::cell::{Cell, RefCell};
use std::time::Duration;

#[derive(Default)]
pub struct Tracking {
    pub trackers: RefCell<Trackers>,
    flushes: RefCell<Flushes>,
    late: RefCell<LateInvalidations>,
    /// The timer for `late` is running.
    is_watching: Cell<bool>,
}

/// Whether the client tracks the keys of its present command.
pub fn caches(state: &Serving, client: u64) -> bool {
    state.tracks(client) && state.tracking.trackers.borrow().caches(client)
}

/// Tracks a key that this server has not read for the client. The table of a newer server may be of another kind, so
/// there the client is told not to cache the key.
pub fn remember(state: &Serving, client: u64, key: &[u8]) {
    match state.gate.is_checked {
        true => tracking::remember(client, key),
        false => tracking::invalidate(client, key),
    }
}

/// Tracks the keys of a command that the module runs for a client.
pub fn note_read(ctx: &Ctx, state: &Serving, command: &[&Str]) {
    let client = ctx.client_id();
    if caches(state, client) && reads_keys(command[0].bytes(), state.look_up(command).class) {
        ctx.keys(command).iter().for_each(|key| remember(state, client, key.bytes()));
    }
}

/// Shows forwarding a command that a script may have sent, because the script's client may have a cache at another server.
pub fn note_read_of_script(state: &Serving, command: &Filtered) {
    // Redis 7.0 takes the commands of a script for those of its client.
    if state.context.runs_script() && (command.sender().is_none() || !sender::are_shown()) {
        let words = command.words();
        if reads_keys(words[0].bytes(), state.look_up(&words).class) {
            let keys = || state.context.keys(&words).into_iter().map(Str::bytes).collect();
            state.forwarding.nodes.note_read(sender::current(), keys);
        }
    }
}

impl Tracking {
    /// The client gets a reply whose invalidation it may miss.
    pub fn invalidate_all(&self, client: u64) {
        if api::is_tracking(client) {
            self.flushes.borrow_mut().ask();
        }
    }
}

pub fn end_turn(state: &'static Serving) {
    let Tracking { trackers, flushes, is_watching, .. } = &state.tracking;
    trackers.borrow_mut().settle(|client| api::has_run_all(client).then(|| api::is_tracking(client)));
    let keeps_up = state.gate.leads() || !state.roles.is_member() || keeps_up(&state.bridge.status());
    if flushes.borrow_mut().is_due(keeps_up, clock::now_us()) {
        symbols::invalidate_all_keys();
    }
    // This check has its own timer, because the server's cron may run only once a second.
    if !trackers.borrow().is_empty() && !is_watching.replace(true) {
        timers::after(state.context, Duration::from_micros(PERIOD_US), move |_| {
            is_watching.set(false);
            find_late_invalidations(state);
        });
    }
}

fn find_late_invalidations(state: &Serving) {
    let may_hear = |client: &u64| state.tracking.trackers.borrow().may_hear(*client);
    let has_output = |client: &u64| {
        if is_held(state, *client) {
            return true;
        }
        // An invalidation may also lie before the first placeholder.
        placeholder::write_earlier(*client);
        placeholder::has_output_behind(*client).unwrap_or_else(|| output::has_replies(*client))
    };
    let waiting = output::with_gate(Gate::long_shut).into_iter().filter(may_hear).filter(has_output);
    state.tracking.late.borrow_mut().examine(state, waiting, clock::now_us());
}

/// Whether the client's output must not leave before the leader logs events (A8).
fn is_held(state: &Serving, client: u64) -> bool {
    state.gateway.as_ref().is_some_and(|subscribers| subscribers.holds(client))
}

impl late_invalidations::Host for Serving {
    fn describe(&self, client: u64) -> Option<Client> {
        client_list::one(self.context, client)
    }

    fn is_target(&self, client: u64) -> bool {
        self.tracking.trackers.borrow().is_target(client)
    }

    fn overtake(&self, client: u64, push: &[u8]) -> bool {
        !is_held(self, client) && placeholder::overtake(client, push)
    }

    fn disconnect(&self, client: u64) {
        output::disconnect([client], "it has a cache, and its output has been held back for a second");
    }
}
