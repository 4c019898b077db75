//! Clients that the server itself blocks on keys (`BLPOP`, `XREAD BLOCK`), on Redis 7.2 and later and on Valkey.
//!
//! The server executes such a command again when a key is ready, and no filter sees that. It writes to its clients only at the end of
//! a turn, during a slow script, or from a write handler. So [`NativelyBlocked::hold_served`] looks for replies before the first two,
//! and a blocked client has no write handler.
//!
//! The client is also held when its command arrives. That confirms the empty keys which it saw, so a timeout may be answered while
//! the gate is sealed.

use super::gate::Gate;
use super::symbols::{self, Client};
use super::{ffi, io_threads};
use crate::server::gate::Access;
use std::cell::RefCell;

/// Each turn looks at every client of the list, for a few nanoseconds. Further clients wait in `blocking.rs`, in the same queues of
/// the server.
const MAX_CLIENTS: usize = 512;

/// The command for which a client waits.
pub struct Command {
    pub writes: bool,
    /// The hashes of the command's keys, if it only reads.
    pub keys_read: Option<Vec<u64>>,
    /// The slot of its first key.
    pub slot: u16,
}

struct Waiter {
    id: u64,
    /// Invariant: the client is connected, as [`NativelyBlocked::forget`] is called before the server frees it.
    client: Client,
    command: Command,
}

impl Waiter {
    fn has_replies(&self) -> bool {
        // SAFETY: see the invariant of `client`.
        unsafe { self.client.has_replies() }
    }

    fn hold(self, gate: &Gate) {
        if !gate.is_open() {
            return; // nothing is executed, so the reply is a timeout
        }
        if self.command.writes {
            gate.wrote();
            gate.hold(self.id, Access::Anything);
        } else {
            gate.hold(self.id, Access::Reads);
            gate.has_read(self.id, || self.command.keys_read);
        }
    }
}

#[derive(Default)]
pub struct NativelyBlocked {
    waiters: RefCell<Vec<Waiter>>,
}

impl NativelyBlocked {
    /// Whether the server may block this client itself. Earlier replies and pushed messages could give it a write handler, and
    /// another module or an I/O thread could let the server write at any moment.
    pub fn accepts(&self, gate: &Gate, id: u64) -> bool {
        self.waiters.borrow().len() < MAX_CLIENTS
            && symbols::can_unblock()
            && !gate.has_other_modules()
            && !io_threads::are_on()
            && !symbols::has_replies(id)
            && !ffi::gets_pushes(id)
    }

    /// Registers a connected client whose blocking command is about to run.
    pub fn add(&self, id: u64, command: Command) {
        let client = Client::find(id).expect("the sender of a command is connected");
        self.waiters.borrow_mut().push(Waiter { id, client, command });
    }

    /// Holds the clients that have got their reply.
    pub fn hold_served(&self, gate: &Gate) {
        let is_served = |waiter: &mut Waiter| waiter.has_replies() && !ffi::is_blocked(waiter.id);
        let served: Vec<Waiter> = self.waiters.borrow_mut().extract_if(.., is_served).collect();
        served.into_iter().for_each(|waiter| waiter.hold(gate));
    }

    /// The client that `sender` finds has sent another command. Its wait is over, even if the new command blocks it again.
    pub fn goes_on(&self, gate: &Gate, sender: impl FnOnce() -> Option<u64>) {
        if self.waiters.borrow().is_empty() {
            return;
        }
        if let Some(waiter) = sender().and_then(|id| self.take(id)) {
            waiter.hold(gate);
        }
    }

    /// Takes the write handler from a client to which another one has redirected its invalidations. To be called when a turn begins.
    pub fn defer_writes(&self, gate: &Gate) {
        for waiter in
            self.waiters.borrow().iter().filter(|waiter| waiter.has_replies() && !gate.holds(waiter.id))
        {
            symbols::protect(waiter.id);
            symbols::unprotect(waiter.id);
        }
    }

    /// Ends each wait with the error that `refusal` gives for its slot.
    pub fn refuse_all(&self, refusal: impl Fn(u16) -> String) {
        for waiter in self.waiters.take().into_iter().filter(|waiter| ffi::is_blocked(waiter.id)) {
            symbols::unblock_with_error(waiter.id, &refusal(waiter.command.slot));
        }
    }

    /// The server is about to free the client.
    pub fn forget(&self, id: u64) {
        self.take(id);
    }

    fn take(&self, id: u64) -> Option<Waiter> {
        let mut waiters = self.waiters.borrow_mut();
        let position = waiters.iter().position(|waiter| waiter.id == id)?;
        Some(waiters.swap_remove(position))
    }
}
