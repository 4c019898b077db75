//! Carries out the slot check of `frontend/slots/check/`, and keeps the copy of the slot map that the check reads.

mod adapted;
mod answers;
mod cache;
mod command;
pub mod hiding;
pub mod inside;

pub use answers::{answer_aborted, answer_exec, answer_local, answer_read, answer_wrapped, refuse};
pub use cache::{keep_policy, prepare_fence, read_again, read_if_stale, remove, store};
pub use command::{begins, span_of, with_filtered};

use crate::redis::clients::Serving;
use crate::redis::sys::api::{OwnedStr, Str};
use redisraft_frontend::slots::check::{CheckOutcome, Checker};
use redisraft_frontend::slots::span::Span;
use redisraft_frontend::slots::{Map, Slots};
use redisraft_model::settings::Settings;
use std::cell::{Cell, RefCell};
use std::rc::Rc;

#[derive(Default)]
pub struct Group {
    pub checker: Checker,
    pub hiding: hiding::Hiding,
    map: RefCell<Option<Rc<Map>>>,
    /// The feed or a load may have changed the key of the map.
    is_stale: Cell<bool>,
    /// The slots of a fence that waits for writes of other modules. No more of them begin meanwhile.
    closing: RefCell<Option<Rc<Slots>>>,
    /// See `inside.rs`.
    replaced: Cell<Option<(OwnedStr, CheckOutcome)>>,
}

impl Group {
    /// The map in this server's dataset. On a leader it may not be committed yet.
    pub fn map(&self) -> Option<Rc<Map>> {
        self.map.borrow().clone()
    }

    /// Whether the dataset has a map, be it one that this release cannot read.
    pub fn is_group(&self) -> bool {
        self.checker.is_group()
    }
}

pub fn configure(state: &Serving, settings: &Settings) {
    state.slots.checker.configure(&state.clients, settings.slot_rules, !settings.group_seeds.is_empty());
}

/// The feed is about to write the key of the map, or a dataset has been loaded.
pub fn mark_stale(state: &'static Serving) {
    state.slots.is_stale.set(true);
    hiding::mark_stale(state);
    if state.slots.is_group() {
        state.foreign.restart_reads(state); // their threads would see what follows a fence
    }
}

/// The server watches these keys for the client.
pub fn note_watch(state: &Serving, client: u64, keys: &[&Str]) {
    let span = Span::of(keys.iter().map(|key| key.bytes()));
    state.clients.change(client, |client| client.watched = client.watched.with(span));
}
