//! The gate of `server/gate.rs` on the real server: holds clients, sets them free, and writes marks into the stream.
//!
//! While a slow script runs the server calls back into the module, so the gate is borrowed only within one call.

use super::{ffi, symbols};
use crate::node::bridge::{Bridge, Epoch};
use crate::node::clock;
use crate::node::server::outage::Stage;
use crate::node::status::GateStats;
use crate::server::gate::{self, Access, Closed, Failed, Mark};
use std::cell::{Cell, RefCell};
use std::ffi::CString;

#[derive(Default)]
pub struct Gate {
    gate: RefCell<gate::Gate>,
    /// Each client is protected at once.
    has_other_modules: Cell<bool>,
}

impl Gate {
    /// Commands may be executed.
    pub fn is_open(&self) -> bool {
        self.gate.borrow().is_open()
    }

    /// Open or sealed.
    pub fn leads(&self) -> bool {
        self.gate.borrow().leads()
    }

    /// The leadership whose effects are in the stream; 0 = none, or nothing may be put there any more.
    pub fn epoch(&self) -> Epoch {
        self.gate.borrow().epoch()
    }

    /// Seals the gate, unless something was executed since the last batch was closed: then again after the next turn.
    pub fn try_seal(&self) -> bool {
        self.gate.borrow_mut().try_seal()
    }

    /// True: it was sealed.
    pub fn unseal(&self) -> bool {
        self.gate.borrow_mut().unseal()
    }

    pub fn open(&self, epoch: Epoch) {
        self.gate.borrow_mut().open(epoch);
    }

    /// The open batch has, or may have, changed the dataset.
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
        } else if hold.begins && (self.has_other_modules.get() || symbols::has_replies(client)) {
            // What it has not taken yet is written as soon as it can take more, and all that is behind it.
            self.protect_all();
        }
    }

    /// A command of this client runs that does not touch data.
    pub fn goes_on(&self, client: u64) {
        if self.gate.borrow_mut().goes_on(client) {
            symbols::protect(client);
        }
    }

    /// To be called before a command that may let the server serve others, and write to them.
    pub fn protect_all(&self) {
        protect(self.gate.borrow_mut().protect_all());
    }

    /// Other modules are loaded. They may let the server serve clients at any time (`RedisModule_Yield`).
    pub fn beware_of_others(&self, are_there: bool) {
        self.has_other_modules.set(are_there);
    }

    pub fn has_other_modules(&self) -> bool {
        self.has_other_modules.get()
    }

    pub fn holds(&self, client: u64) -> bool {
        self.gate.borrow().holds(client)
    }

    /// A client that is held has read `keys`, by their names; `None`: it may have read anything. Not asked for if it is no matter.
    pub fn has_read(&self, client: u64, keys: impl FnOnce() -> Option<Vec<u64>>) {
        if self.gate.borrow().asks_what_was_read(client) {
            let keys = keys();
            self.gate.borrow_mut().has_read(client, keys);
        }
    }

    /// Writes are refused before they are executed: they would be held for nobody knows how long.
    pub fn refuses_writes(&self) -> bool {
        self.gate.borrow().refuses_writes()
    }

    pub fn set_outage(&self, epoch: Epoch, stage: Stage) {
        self.gate.borrow_mut().set_outage(epoch, stage);
    }

    /// During an outage: tells the raft thread of the clients that have only read. `position`: where the stream stands now.
    pub fn tell_reads(&self, bridge: &Bridge, position: impl FnOnce() -> Result<u64, String>) {
        if !self.gate.borrow().has_reads_to_tell() {
            return;
        }
        self.protect_all();
        match position() {
            Ok(offset) => bridge.tell_raft(self.gate.borrow_mut().tell_reads(offset)),
            Err(error) => log::error!("reads wait for all that was written: {error}"),
        }
    }

    /// Answers clients whose reads have seen nothing that is not committed.
    pub fn release_reads(&self, epoch: Epoch, reads: &[(u64, u64)]) {
        set_free(self.gate.borrow_mut().release_reads(epoch, reads));
    }

    /// Runs `work` for a client that is not held: while a slow script runs, the server must not read from it.
    pub fn shield<T>(&self, client: u64, work: impl FnOnce() -> T) -> T {
        symbols::protect(client);
        let result = work();
        if !self.holds(client) {
            symbols::unprotect(client);
        }
        result
    }

    /// What this turn has executed was closed as a batch; what comes now belongs to the next one.
    pub fn has_slept(&self) -> bool {
        self.gate.borrow().has_slept()
    }

    pub fn after_sleep(&self) {
        self.gate.borrow_mut().begin_turn();
    }

    /// Closes the batch of this turn. Called before the server writes to its clients. `forked`: see [`Mark`].
    pub fn before_sleep(&self, ctx: ffi::Context, bridge: &Bridge, forked: Option<u64>) {
        let closed = self.gate.borrow_mut().end_turn(clock::now_us(), forked, || may_answer_at_once(bridge));
        let Closed { barrier, mark, silence, protect: late, free } = closed;
        silence.into_iter().for_each(symbols::silence);
        protect(late);
        if let Some(sequence) = barrier {
            bridge.read_barrier(self.epoch(), sequence);
        }
        mark.into_iter().for_each(|mark| write(ctx, mark));
        set_free(free);
    }

    /// Lets the clients of all batches up to the released one go.
    pub fn release(&self, bridge: &Bridge) {
        if self.leads() {
            let released = bridge.released(self.gate.borrow().leadership());
            set_free(self.gate.borrow_mut().release(released, clock::now_us()));
        }
    }

    /// Closes the gate, and the connections of all whom it holds.
    pub fn fail(&self, ctx: ffi::Context) {
        let Failed { clients, mark } = self.gate.borrow_mut().fail();
        clients.into_iter().for_each(|client| cut_off(ctx, client));
        mark.into_iter().for_each(|mark| write(ctx, mark));
    }

    pub fn stats(&self) -> GateStats {
        self.gate.borrow().stats()
    }
}

/// Whether a batch that only read may be answered without asking anybody. First the lease, then the clock: at the moment
/// of the first look the lease had not been given up, and if its time was not over at the second, it was not at the first.
/// The batch was executed before both, so however long the process stands still from here on, its replies were the
/// newest state at that moment, which lies between the commands and their replies.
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

/// Closes a connection without a byte of what is in its output buffer; a client that is gone is no matter.
/// Protecting it makes the server free it later: it may be the one whose command is running.
pub fn cut_off(ctx: ffi::Context, client: u64) {
    if symbols::protect(client) {
        close(ctx, client);
        symbols::unprotect(client);
    }
}

fn close(ctx: ffi::Context, client: u64) {
    // To Valkey 8.1 the client whose command runs is the one who asks.
    if let Err(error) = ffi::call(ctx, &["CLIENT", "KILL", "ID", &client.to_string(), "SKIPME", "no"]) {
        log::error!("cannot close client {client}: {error}");
    }
}

fn write(ctx: ffi::Context, mark: Mark) {
    let words: Vec<CString> =
        mark.words().into_iter().map(|word| CString::new(word).expect("digits")).collect();
    ffi::replicate(ctx, c"RAFT.MARK", &words.iter().map(CString::as_c_str).collect::<Vec<_>>());
}

/// Only there to make the event loop turn.
pub unsafe extern "C" fn nothing(_: *mut std::ffi::c_void) {}
