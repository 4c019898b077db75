//! `CLIENT PAUSE` on a leader. The server pauses its clients itself, and no postponed command may outlive the leadership.
//!
//! A write that arrives during a pause is wrapped, and is decided anew when the pause ends. Reads, scripts and `EXEC` stay native,
//! because a pause of writes may let them run: `frontend/clients/pause.rs` keeps track of them. The pause ends with the leadership, and with
//! any hand-over that has sealed the gate. A node that forwards ends it just before the seal, so that those commands are answered.

use crate::redis::clients::gate::Gate;
use crate::redis::clients::{Serving, redirect};
use crate::redis::sys::api::{self, Ctx, timers};
use crate::redis::sys::internals::{paused_expiry, symbols};
use crate::redis::sys::output;
use redisraft_frontend::clients::pause::{Ending, Postponed};
use std::cell::RefCell;

#[derive(Default)]
pub struct Pause {
    postponed: RefCell<Postponed>,
}

impl Pause {
    pub fn has_commands(&self) -> bool {
        !self.postponed.borrow().is_empty()
    }

    pub fn are_resuming(&self) -> bool {
        self.postponed.borrow().are_resuming(api::is_paused)
    }

    /// Registers a native command that arrives during a pause.
    pub fn add(&self, ctx: &Ctx, client: u64, ending: Ending) {
        paused_expiry::watch(ctx);
        self.postponed.borrow_mut().add(client, ending);
    }

    /// The client has sent another command, so a postponed one has run. Or it has disconnected.
    #[inline]
    pub fn forget(&self, client: u64) {
        if self.has_commands() {
            self.postponed.borrow_mut().remove(client);
        }
    }

    /// To be called at the end of a turn, before its batch is closed.
    pub fn end_turn(&self, ctx: &Ctx, gate: &Gate) {
        paused_expiry::end_turn(ctx, gate.is_open());
        let is_paused = self.has_commands() && api::is_paused();
        self.postponed.borrow_mut().end_turn(is_paused, api::is_blocked);
        if self.are_resuming() {
            timers::turn_again();
        }
    }

    /// Ends the postponed commands unexecuted. To be called before a pause ends behind a gate that is not open.
    pub fn refuse_all(&self, state: &Serving) {
        let commands = self.postponed.borrow_mut().take();
        for (client, ending) in commands {
            let error = |slot| redirect::unexecuted(state, client, slot);
            match ending {
                Ending::Redirect(slot) if symbols::unblock_with_error(client, || error(slot)) => {}
                _ => output::disconnect(
                    [client],
                    "a pause has postponed its command, which this node can no longer execute",
                ),
            }
        }
    }
}
