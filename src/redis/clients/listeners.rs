//! Disconnects and refuses clients that only listen. `frontend/clients/listeners.rs` decides when.

use crate::redis::clients::{Serving, send_away};
use crate::redis::config::module_settings;
use crate::redis::sys::api::{Ctx, Done, timers};
use crate::redis::sys::callbacks::filter::Filtered;
use redisraft_frontend::clients::listeners::Reason;
use redisraft_model::bridge::group_messages::GAP_CHANNEL;
use redisraft_model::status::State;
use redisraft_model::time::clock;
use std::time::Duration;

pub const MISSED_MESSAGES: &str = "it is a subscriber, and may miss messages";

/// Looks at the node's status in each turn of the server's cron. A standing timer would do as well, but the server would
/// name it as the reason why the module cannot be unloaded.
pub fn look(ctx: &Ctx, state: &'static Serving) {
    let timeout_ms = module_settings::current().election_timeout_ms;
    // The flags of `CLIENT LIST`: `P` subscribed, `t` tracking, `O` monitor.
    let reason = state.listeners.borrow_mut().observe(&state.bridge.status(), timeout_ms, clock::now_us());
    match reason {
        _ if state.is_importing.get() => {} // the source of the import sends the messages and writes
        Some(Reason::Removed) => send_away::close_clients(ctx, &['P', 't', 'O'], 0, "this node was removed"),
        // Caches are invalidated long before this. A monitor may belong to an administrator who looks for the cause.
        Some(Reason::CutOff) => send_away::close_clients(ctx, &['P'], 0, MISSED_MESSAGES),
        None => {}
    }
}

/// Disconnects all subscribers once the running command is over.
pub fn disconnect_subscribers(state: &Serving) {
    timers::after(state.context, Duration::ZERO, |ctx| {
        send_away::close_clients(ctx, &['P'], 0, MISSED_MESSAGES)
    });
}

/// Disconnects all subscribers if the command reports that messages of another group are missing. The command's name is
/// the word at `start`.
pub fn note_gap(state: &Serving, command: &Filtered, start: usize) {
    if state.slots.is_group()
        && command.word(start + 1) == Some(GAP_CHANNEL)
        && command.has(start, "spublish")
    {
        log::warn!("disconnecting all subscribers, as messages of another group may be lost");
        disconnect_subscribers(state);
    }
}

/// Whether this node was removed, so that no message of the cluster reaches it or leaves it.
pub fn is_removed(state: &'static Serving) -> bool {
    state.bridge.status().state == State::Removed && !state.is_importing.get()
}

/// Answers with an error, and then disconnects the client: a library that subscribes again by itself reports no error,
/// and looks for another node only when its connection is lost.
pub fn refuse(ctx: &Ctx, state: &'static Serving, error: &str) -> Done {
    send_away::close_after_replies(state, ctx.client_id());
    ctx.reply_error(error)
}
