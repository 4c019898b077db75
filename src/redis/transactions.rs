//! Transactions that cannot run here: `MULTI` and `WATCH` on a node that does not lead, refused or forwarded to the leader.
//!
//! A client may have sent the commands of its transaction behind the refused `MULTI`. On this node they are refused
//! as well, one by one, unless it becomes the leader between two of them: then the rest would run, without being a
//! transaction. So whoever was refused is disconnected when this node becomes the leader. The server frees it at the end
//! of the turn only: until then one of those commands, which waits for a leader, may be woken, and must not run either.

use super::ffi::{self, Context, Text};
use super::host::newest_client;
use super::{acl, gate, main_thread, symbols, wait};
use std::cell::{Cell, RefCell};
use std::collections::HashSet;
use std::ffi::c_int;

#[derive(Default)]
pub struct Transactions {
    refused: RefCell<HashSet<u64>>,
    /// Disconnected, and not freed yet.
    closing: RefCell<HashSet<u64>>,
    /// A `WATCH` has run here since this node leads.
    has_watched: Cell<bool>,
    /// Clients up to this one may have keys that this server watches, and another node knows nothing of.
    may_watch: Cell<u64>,
}

impl Transactions {
    /// The client was, or is about to be, told that its transaction cannot begin here. Returns whether that is the first time.
    pub fn refused(&self, client: u64) -> bool {
        self.refused.borrow_mut().insert(client)
    }

    /// `MULTI` or `WATCH` of the calling client, which has waited for a leader: this node is the leader now.
    pub fn begin(&self, ctx: Context, command: &[Text]) -> c_int {
        let client = ffi::client_id(ctx);
        // A user has written `RAFT MULTI` in a transaction or a script: what comes behind it must not run without it.
        if !wait::is_possible(ctx) {
            gate::cut_off(ctx, client);
            return ffi::OK;
        }
        if let Some(refusal) = acl::refusal(ctx, command) {
            self.refused(client);
            return ffi::reply_error(ctx, &refusal);
        }
        if ffi::bytes(command[0]).eq_ignore_ascii_case(b"multi") {
            symbols::begin_transaction(client);
            main_thread::get().queued.begin(client);
            return ffi::OK;
        }
        self.watches();
        command[1..].iter().for_each(|key| symbols::watch(client, *key));
        ffi::reply_status(ctx, "OK")
    }

    /// Its transaction has run, or ended, elsewhere.
    pub fn accepted(&self, client: u64) {
        self.refused.borrow_mut().remove(&client);
    }

    /// The client will be disconnected.
    pub fn close_later(&self, client: u64) {
        self.closing.borrow_mut().insert(client);
    }

    /// This server watches keys for somebody; who, Redis 7.0 does not say.
    pub fn watches(&self) {
        self.has_watched.set(true);
    }

    /// This node leads no more. The keys that are watched here will be written elsewhere.
    pub fn end_leading(&self, ctx: Context) {
        if self.has_watched.take() {
            self.suspect_all(ctx);
        }
    }

    /// Whoever is connected may have begun something that this module was not asked about.
    pub fn suspect_all(&self, ctx: Context) {
        self.may_watch.set(newest_client(ctx));
    }

    /// Its transaction must not go to another node.
    pub fn may_watch(&self, client: u64) -> bool {
        client <= self.may_watch.get()
    }

    /// The client is gone.
    pub fn forget(&self, client: u64) {
        self.refused.borrow_mut().remove(&client);
        self.closing.borrow_mut().remove(&client);
    }

    /// Nothing of this client may run any more.
    pub fn is_closing(&self, client: u64) -> bool {
        self.closing.borrow().contains(&client)
    }

    pub fn close_all(&self, ctx: Context) {
        for client in self.refused.take() {
            self.closing.borrow_mut().insert(client);
            gate::cut_off(ctx, client);
        }
    }
}
