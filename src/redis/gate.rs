//! The gate of `server/gate.rs` on the real server: holds clients, sets them free, and ends batches.
//!
//! While a slow script runs the server calls back into the module, so the gate is borrowed only within one call.

use super::{ffi, io_threads, marks, placeholder, symbols};
use crate::node::bridge::{Bridge, Epoch};
use crate::node::clock;
use crate::node::server::outage::Stage;
use crate::node::status::GateStats;
use crate::server::gate::{self, Access, Closed, Failed};
use std::cell::{Cell, RefCell};

#[derive(Default)]
pub struct Gate {
    gate: RefCell<gate::Gate>,
    /// Another module is loaded, so every held client is protected at once.
    has_other_modules: Cell<bool>,
}

impl Gate {
    /// Whether commands may be executed.
    pub fn is_open(&self) -> bool {
        self.gate.borrow().is_open()
    }

    /// Whether the gate is open or sealed.
    pub fn leads(&self) -> bool {
        self.gate.borrow().leads()
    }

    /// The epoch in which effects may be added to the stream. Returns 0 if the gate is closed or sealed.
    pub fn epoch(&self) -> Epoch {
        self.gate.borrow().epoch()
    }

    /// Seals the gate. Returns `false` if it is closed, or if the open batch has clients: try again after the next
    /// turn.
    pub fn try_seal(&self) -> bool {
        self.gate.borrow_mut().try_seal()
    }

    /// Lifts the seal. Returns whether the gate was sealed.
    pub fn unseal(&self) -> bool {
        self.gate.borrow_mut().unseal()
    }

    pub fn open(&self, epoch: Epoch) {
        self.gate.borrow_mut().open(epoch);
    }

    /// Records that the open batch may have changed the dataset.
    pub fn wrote(&self) {
        self.gate.borrow_mut().wrote();
    }

    /// Holds the client's replies until the open batch is released.
    pub fn hold(&self, client: u64, access: Access) {
        let hold = self.gate.borrow_mut().hold(client, access);
        if hold.needs_turn {
            ffi::next_turn(nothing);
        }
        if hold.protect {
            symbols::protect(client);
        } else if hold.begins && self.has_other_modules.get() {
            self.protect_all();
        } else if hold.begins && io_threads::are_on() {
            // By the end of the turn a thread may be reading for this client, or writing its reply (T1).
            self.gate.borrow_mut().silenced(client);
            symbols::silence(client);
        } else if hold.begins && symbols::has_replies(client) {
            // The server sends pending output as soon as the socket is writable, and the held reply would leave with
            // it.
            self.protect_all();
        }
    }

    /// Protects a silent client that sends another command, even one that touches no data.
    pub fn goes_on(&self, client: u64) {
        if self.gate.borrow_mut().goes_on(client) {
            symbols::protect(client);
        }
    }

    /// Protects the clients of the open batch. Call this before a command that may yield to the event loop.
    pub fn protect_all(&self) {
        protect(self.gate.borrow_mut().protect_all());
    }

    /// Records whether other modules are loaded. They can make the server serve clients at any time
    /// (`RedisModule_Yield`).
    pub fn beware_of_others(&self, are_there: bool) {
        self.has_other_modules.set(are_there);
    }

    pub fn has_other_modules(&self) -> bool {
        self.has_other_modules.get()
    }

    pub fn holds(&self, client: u64) -> bool {
        self.gate.borrow().holds(client)
    }

    /// Records the hashes of the keys that a held client has read; `None` means any key. Calls `keys` only if needed.
    pub fn has_read(&self, client: u64, keys: impl FnOnce() -> Option<Vec<u64>>) {
        if self.gate.borrow().asks_what_was_read(client) {
            let keys = keys();
            self.gate.borrow_mut().has_read(client, keys);
        }
    }

    /// Whether writes must be refused before execution, because an outage would hold them indefinitely.
    pub fn refuses_writes(&self) -> bool {
        self.gate.borrow().refuses_writes()
    }

    pub fn set_outage(&self, epoch: Epoch, stage: Stage) {
        self.gate.borrow_mut().set_outage(epoch, stage);
    }

    /// Reports read-only clients to the raft thread during an outage. `position` returns the end offset of the stream.
    pub fn tell_reads(&self, bridge: &Bridge, position: impl FnOnce() -> Result<u64, String>) {
        if !self.gate.borrow().has_reads_to_tell() {
            return;
        }
        self.protect_all();
        match position() {
            Ok(offset) => bridge.tell_raft(self.gate.borrow_mut().tell_reads(offset)),
            Err(error) => {
                log::error!("cannot find the end of the stream, so reads wait for all writes: {error}")
            }
        }
    }

    /// Releases clients whose reads have seen only committed data.
    pub fn release_reads(&self, epoch: Epoch, reads: &[(u64, u64)]) {
        set_free(self.gate.borrow_mut().release_reads(epoch, reads));
    }

    /// Protects a client that is not held while `work` runs, so that the server does not read from it during a slow
    /// script.
    pub fn shield<T>(&self, client: u64, work: impl FnOnce() -> T) -> T {
        symbols::protect(client);
        let result = work();
        if !self.holds(client) {
            symbols::unprotect(client);
        }
        result
    }

    /// Whether this turn's batch is already closed, so that further commands belong to the next one.
    pub fn has_slept(&self) -> bool {
        self.gate.borrow().has_slept()
    }

    pub fn after_sleep(&self) {
        self.gate.borrow_mut().begin_turn();
    }

    /// Closes the batch of this turn. Called before the server writes to its clients. `forked`: see [`gate::Mark`].
    pub fn before_sleep(&self, ctx: ffi::Context, bridge: &Bridge, forked: Option<u64>) {
        let closed = self.gate.borrow_mut().end_turn(clock::now_us(), forked, || may_answer_at_once(bridge));
        let Closed { barrier, mark, silence, protect: late, free } = closed;
        silence.into_iter().for_each(symbols::silence);
        protect(late);
        if let Some(sequence) = barrier {
            bridge.read_barrier(self.epoch(), sequence);
        }
        mark.into_iter().for_each(|mark| marks::write(ctx, mark));
        set_free(free);
    }

    /// Frees the clients of all batches that the raft thread has released.
    pub fn release(&self, bridge: &Bridge) {
        if self.leads() {
            let released = bridge.released(self.gate.borrow().leadership());
            set_free(self.gate.borrow_mut().release(released, clock::now_us()));
        }
    }

    /// Closes the gate and disconnects all held clients.
    pub fn fail(&self, ctx: ffi::Context) {
        let Failed { clients, mark } = self.gate.borrow_mut().fail();
        clients.into_iter().for_each(|client| cut_off(ctx, client));
        mark.into_iter().for_each(|mark| marks::write(ctx, mark));
    }

    pub fn stats(&self) -> GateStats {
        self.gate.borrow().stats()
    }

    /// Whether a signal has interrupted a change of the gate, which then cannot be read.
    pub fn is_changing(&self) -> bool {
        self.gate.try_borrow().is_err()
    }
}

/// Whether a read-only batch may be answered without a read barrier.
///
/// The lease must be read before the clock. If the clock then shows that it has not expired, the lease was valid at the
/// moment it was read. That moment lies between the batch's execution and its replies, so the replies are linearizable
/// however long the process stalls afterwards.
fn may_answer_at_once(bridge: &Bridge) -> bool {
    let until_us = bridge.lease_until_us();
    !super::module_settings::current().quorum_reads || (until_us > 0 && clock::now_us() < until_us)
}

fn protect(clients: Vec<u64>) {
    for client in clients {
        symbols::protect(client);
    }
}

fn set_free(clients: Vec<u64>) {
    clients.into_iter().for_each(symbols::release);
}

/// Disconnects a client, if it still exists, without flushing its output buffer. Protecting it first makes the server
/// free it later, which matters if its own command is running.
pub fn cut_off(ctx: ffi::Context, client: u64) {
    if symbols::protect(client) {
        close(ctx, client);
        placeholder::note_cut_off(client);
        symbols::unprotect(client);
    }
}

fn close(ctx: ffi::Context, client: u64) {
    // `SKIPME no`, because Valkey 8.1 treats the client whose command is running as the caller.
    if let Err(error) = ffi::call(ctx, &["CLIENT", "KILL", "ID", &client.to_string(), "SKIPME", "no"]) {
        log::error!("cannot close client {client}: {error}");
    }
}

/// An empty callback that is scheduled to make the event loop turn.
pub unsafe extern "C" fn nothing(_: *mut std::ffi::c_void) {}
