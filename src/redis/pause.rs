//! `CLIENT PAUSE` on a leader. The server pauses its clients itself, and this file keeps the gate tight meanwhile.
//!
//! A write that arrives during a pause is wrapped, and is decided anew when the pause ends. Reads, scripts and `EXEC` stay native,
//! because a pause of writes may let them run: `server/pause.rs` keeps track of them. The pause ends with the leadership, and with
//! any hand-over that has sealed the gate.

use super::ffi::{self, Context};
use super::main_thread::MainThread;
use super::paused_expiry::PausedExpiry;
use super::{data, gate, marks, sender, symbols};
use crate::server::gate::Access;
use crate::server::pause::{Ending, Postponed};
use std::cell::RefCell;

/// The time after which a script lets the server write to its clients. 0 means never.
const THRESHOLD: &str = "busy-reply-threshold";

#[derive(Default)]
pub struct Pause {
    pub expiry: PausedExpiry,
    postponed: RefCell<Postponed>,
    /// The operator's [`THRESHOLD`], while the server's is 0. No callback precedes a resumed script, so the module could not
    /// protect the held clients before that script lets the server write to them.
    threshold: RefCell<Option<String>>,
}

/// Whether a client may pause this server. On a follower the pause would stop the feed, and Redis 7.0 would filter the postponed
/// commands twice.
pub fn is_possible(state: &MainThread) -> bool {
    state.gate.is_open() && sender::are_shown() && marks::survive_pauses()
}

impl Pause {
    /// Whether every command must pass [`Self::goes_on`], and may need [`Self::add`].
    pub fn is_felt(&self) -> bool {
        ffi::is_paused() || self.has_commands()
    }

    pub fn has_commands(&self) -> bool {
        !self.postponed.borrow().is_empty()
    }

    pub fn has_script(&self) -> bool {
        self.postponed.borrow().has_script()
    }

    pub fn are_resuming(&self) -> bool {
        self.postponed.borrow().are_resuming()
    }

    /// Registers a native command that arrives during a pause.
    pub fn add(&self, state: &MainThread, client: u64, ending: Ending, has_script: bool) {
        self.expiry.watch(state.context);
        self.postponed.borrow_mut().add(client, ending, has_script);
        if has_script && self.threshold.borrow().is_none() {
            self.keep_scripts_from_yielding(state.context);
        }
    }

    /// The client has sent another command, so a postponed one has run.
    pub fn goes_on(&self, state: &MainThread, client: u64) {
        if self.postponed.borrow_mut().remove(client) {
            hold(state, client);
        }
    }

    /// The client has disconnected.
    pub fn forget(&self, client: u64) {
        self.postponed.borrow_mut().remove(client);
    }

    /// Holds the clients whose commands may have been resumed in this turn so far.
    pub fn hold_resumed(&self, state: &MainThread) {
        let resumed = self.postponed.borrow().resumed(ffi::is_blocked);
        resumed.into_iter().for_each(|client| hold(state, client));
    }

    /// Must be the first step at the end of a turn, before a client is released.
    pub fn end_turn(&self, ctx: Context, state: &MainThread) {
        self.expiry.end_turn(ctx, state.gate.is_open());
        if self.has_commands() {
            let resumed = self.postponed.borrow_mut().end_turn(ffi::is_paused(), ffi::is_blocked);
            resumed.into_iter().for_each(|client| hold(state, client));
            if self.are_resuming() {
                ffi::next_turn(gate::nothing);
            }
        }
        if self.threshold.borrow().is_some() && !self.is_felt() {
            self.let_scripts_yield(ctx);
        }
    }

    /// Ends the postponed commands unexecuted. To be called before a pause ends behind a gate that is not open.
    pub fn refuse_all(&self, ctx: Context, state: &MainThread) {
        let commands = self.postponed.borrow_mut().take();
        for (client, ending) in commands {
            match ending {
                Ending::Redirect(slot) if ffi::is_blocked(client) => {
                    symbols::unblock_with_error(client, &data::not_leader(state, slot))
                }
                _ => gate::cut_off(ctx, client),
            }
        }
    }

    /// Follows a `CONFIG SET`, which may have named [`THRESHOLD`].
    pub fn settings_changed(&self, ctx: Context) {
        if self.threshold.borrow().is_some() {
            self.keep_scripts_from_yielding(ctx);
        }
    }

    /// Runs `work` with the operator's settings.
    pub fn with_own_settings<T>(&self, ctx: Context, work: impl FnOnce() -> T) -> T {
        let were_changed = self.threshold.borrow().is_some();
        self.let_scripts_yield(ctx);
        let result = work();
        if were_changed {
            self.keep_scripts_from_yielding(ctx);
        }
        result
    }

    fn keep_scripts_from_yielding(&self, ctx: Context) {
        let current = ffi::config_get(ctx, THRESHOLD).expect("every server has this setting");
        if current == "0" {
            self.threshold.borrow_mut().get_or_insert(current);
            return;
        }
        self.threshold.replace(Some(current));
        set_threshold(ctx, "0");
    }

    fn let_scripts_yield(&self, ctx: Context) {
        if let Some(threshold) = self.threshold.take() {
            set_threshold(ctx, &threshold);
        }
    }
}

fn set_threshold(ctx: Context, value: &str) {
    ffi::call(ctx, &["CONFIG", "SET", THRESHOLD, value])
        .expect("the server takes 0, and any value that it had");
}

fn hold(state: &MainThread, client: u64) {
    if !state.gate.is_open() {
        return; // the seal has a pause of its own, so the client has only timed out in a wait for keys
    }
    state.gate.wrote();
    state.gate.hold(client, Access::Anything);
}
