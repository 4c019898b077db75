//! Keeps the events of hidden keys from clients, and tells the capture their slots (`frontend/slots/hidden.rs`).

use crate::redis::clients::Serving;
use crate::redis::sys::api::{Ctx, OwnedStr};
use crate::redis::sys::internals::marks;
use crate::redis::sys::internals::notifications::{self, Notification};
use redisraft_frontend::slots::{DATABASE, Hidden, KEY, Map, Slots};
use redisraft_node::replication::moves;
use std::cell::{Cell, RefCell};

#[derive(Default)]
pub struct Hiding {
    pub hidden: RefCell<Hidden>,
    /// The map has been written since `hidden` followed it. The feed may write a map and its keys in one transaction.
    is_stale: Cell<bool>,
    is_watching: Cell<bool>,
    in_step: Cell<bool>,
}

impl Hiding {
    fn follow(&self, map: Option<&Map>) {
        self.is_stale.set(false);
        self.hidden.borrow_mut().follow(map);
    }

    fn hides(&self, ctx: &Ctx, notification: &Notification) -> bool {
        let Notification { database, event, key } = *notification;
        if database != 0 {
            let is_map = database == DATABASE && key == KEY;
            self.is_stale.set(self.is_stale.get() || is_map);
            return is_map;
        }
        if self.is_stale.get() {
            self.follow(ctx.string_of(DATABASE, KEY).and_then(|value| Map::decode(&value).ok()).as_ref());
        }
        self.hidden.borrow_mut().hides(event, key) || self.in_step.get() && event == b"keymiss"
    }
}

/// A group pays for the callback only once it has notifications or hidden keys.
fn watch(state: &'static Serving) {
    let hiding = &state.slots.hiding;
    let is_needed = || notifications::are_on() || !hiding.hidden.borrow().slots().is_empty();
    if !hiding.is_watching.get() && state.slots.is_group() && is_needed() {
        hiding.is_watching.set(true);
        notifications::hide(move |ctx, notification| hiding.hides(ctx, notification));
    }
}

pub(super) fn adopt(state: &'static Serving) {
    state.slots.hiding.follow(state.slots.map().as_deref());
    watch(state);
}

/// The dataset may have another map before the next event.
pub(super) fn mark_stale(state: &'static Serving) {
    state.slots.hiding.is_stale.set(true);
    watch(state);
}

/// Runs a step of `RAFT.STEP`, whose lookups of missing keys are not announced.
pub fn in_step<T>(state: &'static Serving, step: impl FnOnce() -> T) -> T {
    watch(state);
    state.slots.hiding.in_step.set(true);
    let result = step();
    state.slots.hiding.in_step.set(false);
    result
}

/// The capture of a new leadership knows of no hidden slots.
pub fn begin_leading(ctx: &Ctx, state: &Serving) {
    if let Some(slots) = state.slots.map().map(|map| map.hidden()).filter(|slots| !slots.is_empty()) {
        marks::write_command(ctx, moves::SLOTS, &moves::arguments(slots.runs()));
    }
}

/// To be called with the write of a map that hides other slots than the one before.
pub(super) fn tell_capture(ctx: &Ctx, slots: &Slots) {
    let arguments: Vec<OwnedStr> = moves::arguments(slots.runs()).iter().map(OwnedStr::new).collect();
    ctx.replicate(moves::SLOTS, &OwnedStr::borrow_all(&arguments));
}
