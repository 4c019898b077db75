//! `CLIENT TRACKING` on the real server. `server/tracking.rs` has the rules.

use crate::model::bridge::Bridge;
use crate::model::clock;
use crate::redis::clients::gate::Gate;
use crate::redis::clients::Serving;
use crate::redis::sys::api::{self, Ctx, Str};
use crate::redis::sys::internals::{symbols, tracking};
use crate::server::roles::Roles;
use crate::server::tracking::{keeps_up, reads_keys, Flushes, Trackers};
use std::cell::RefCell;

#[derive(Default)]
pub struct Tracking {
    pub trackers: RefCell<Trackers>,
    flushes: RefCell<Flushes>,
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

impl Tracking {
    /// The client gets a reply for which its output had no place reserved, so an invalidation may be before it.
    pub fn note_late_reply(&self, client: u64) {
        if api::is_tracking(client) {
            self.flushes.borrow_mut().ask();
        }
    }

    pub fn end_turn(&self, gate: &Gate, roles: &Roles, bridge: &Bridge) {
        self.trackers
            .borrow_mut()
            .settle(|client| api::has_run_all(client).then(|| api::is_tracking(client)));
        let keeps_up = gate.leads() || !roles.is_member() || keeps_up(&bridge.status());
        if self.flushes.borrow_mut().is_due(keeps_up, clock::now_us()) {
            symbols::invalidate_all_keys();
        }
    }
}
