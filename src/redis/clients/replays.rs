//! Keeps the keyspace events of entries that the server executes a second time from its subscribers.

use crate::redis::clients::{Serving, registry};
use crate::redis::sys::internals::notifications;
use redisraft_consensus::Index;
use std::cell::Cell;

#[derive(Default)]
pub struct Replays {
    /// The feed's present command is of an entry that no subscriber lacks.
    is_running: Cell<bool>,
    has_rule: Cell<bool>,
}

/// The feed is about to run a command of this entry, or with 0 of none.
#[inline]
pub fn note_entry(state: &'static Serving, index: Index) {
    let is_replay = index != 0 && index <= state.bridge.replayed();
    state.replays.is_running.set(is_replay);
    // The rule costs each later write a callback, so a node that starts without subscribers does not get it.
    if is_replay
        && !state.replays.has_rule.get()
        && notifications::are_on()
        && registry::has_subscribers(state)
    {
        state.replays.has_rule.set(true);
        notifications::hide(|_, _| state.replays.is_running.get());
    }
}
