//! Disconnects and refuses clients that only listen. `server/listeners.rs` decides when.

use super::ffi::{self, Context};
use super::main_thread::{self, MainThread};
use super::{host, module_settings};
use crate::node::clock;
use crate::node::status::State;
use crate::server::listeners::{begins_to_listen, Reason, Watch};
use crate::server::views::REMOVED;
use std::ffi::c_int;
use std::time::Duration;

/// How often the status is looked at.
const PERIOD: Duration = Duration::from_millis(250);

/// Follows the node's status from now on.
pub fn watch(ctx: Context, mut watch: Watch) {
    main_thread::get().timers.after(ctx, PERIOD, move |ctx| {
        let (state, timeout_ms) = (main_thread::get(), module_settings::current().election_timeout_ms);
        // The flags of `CLIENT LIST`: `P` subscribed, `t` tracking, `O` monitor.
        match watch.observe(&state.bridge.status(), timeout_ms, clock::now_us()) {
            _ if state.import.is_on() => {} // the source of the import sends the news
            Some(Reason::Removed) => host::close_clients(ctx, &['P', 't', 'O'], 0),
            // Caches are invalidated long before this. A monitor may belong to an administrator who looks for the cause.
            Some(Reason::CutOff) => host::close_clients(ctx, &['P'], 0),
            None => {}
        }
        self::watch(ctx, watch);
    });
}

/// Whether this node was removed, so that no message of the cluster reaches it or leaves it.
pub fn is_removed(state: &MainThread) -> bool {
    state.bridge.status().state == State::Removed && !state.import.is_on()
}

/// Whether the command would wait for news that this removed node never gets.
pub fn is_refused<'w>(state: &MainThread, word: impl Fn(usize) -> Option<&'w [u8]>) -> bool {
    begins_to_listen(word) && is_removed(state)
}

/// Answers with an error, and then disconnects the client: a library that subscribes again by itself reports no error,
/// and looks for another node only when its connection is lost.
pub fn refuse(ctx: Context, state: &MainThread) -> c_int {
    state.sentinel.close_after_replies(ffi::client_id(ctx));
    ffi::reply_error(ctx, REMOVED)
}
