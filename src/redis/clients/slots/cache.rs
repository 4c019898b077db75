//! Reads and writes the key of the map, and ends what a new map allows no longer.

use super::hiding;
use crate::redis::clients::{Serving, blocking, listeners};
use crate::redis::sys::api::{self, Ctx, How, client_list, timers};
use crate::redis::sys::internals::symbols;
use crate::redis::sys::output;
use redisraft_frontend::replay::modules::MAX_WAIT_US;
use redisraft_frontend::slots::check::Layout;
use redisraft_frontend::slots::rules::{POLICY, sparing_policy};
use redisraft_frontend::slots::span::Span;
use redisraft_frontend::slots::{DATABASE, KEY, Map, Slots};
use std::rc::Rc;
use std::time::Duration;

/// Writes the map through the log, whatever the memory in use. It is in force at once.
pub fn store(state: &'static Serving, ctx: &Ctx, map: Map) {
    assert!(state.gate.is_open() && !api::is_paused(), "R2: the map is written like any key");
    let is_written = ctx.in_database(DATABASE, || {
        let set =
            || ctx.call_words(How { replicates: true, ..How::PLAIN }, &[&b"SET"[..], KEY, &map.encode()]);
        ctx.selected_database() == DATABASE && set().is_some_and(|reply| !reply.is_error())
    });
    assert!(is_written, "a group has the command SET, and the database of its map");
    if map.hidden() != state.slots.map().map(|before| before.hidden()).unwrap_or_default() {
        hiding::tell_capture(ctx, &map.hidden());
    }
    adopt(state, Some(Ok(map)), true);
}

/// Deletes the map through the log. The cluster is no group from then on.
pub fn remove(state: &'static Serving, ctx: &Ctx) {
    assert!(state.gate.is_open() && !api::is_paused(), "R2: the map is written like any key");
    let delete = || ctx.call_words(How { replicates: true, ..How::PLAIN }, &[&b"DEL"[..], KEY]);
    let is_deleted = ctx.in_database(DATABASE, || delete().is_some_and(|reply| !reply.is_error()));
    assert!(is_deleted, "a group has the command DEL");
    adopt(state, None, true);
}

/// To be called just before a fence around `slots` is stored. Returns why it must be tried again: a command that has
/// passed the check might run behind it.
pub fn prepare_fence(state: &'static Serving, ctx: &Ctx, slots: &Slots) -> Result<(), String> {
    if api::is_paused() || state.pause.has_commands() {
        return Err("commands are postponed by CLIENT PAUSE".into());
    }
    if ctx.runs_transaction() || state.is_in_command() {
        return Err("a transaction or a script is running".into());
    }
    if state.foreign.are_done_in(|span| span.meets(|slot| slots.contains(slot))) {
        state.slots.closing.take();
        return Ok(());
    }
    let closing = Rc::new(slots.clone());
    state.slots.closing.replace(Some(closing.clone()));
    timers::after(ctx, Duration::from_micros(MAX_WAIT_US), move |_| {
        if state.slots.closing.borrow_mut().take_if(|last| Rc::ptr_eq(last, &closing)).is_some() {
            wake(state);
        }
    });
    Err("a write of another module is still running".into())
}

/// To be called by the feed between two entries.
#[inline]
pub fn read_if_stale(state: &'static Serving) {
    if state.slots.is_stale.get() {
        read_again(state);
    }
}

/// A value that does not begin like a map is that of a client, in a cluster without groups.
pub fn read_again(state: &'static Serving) {
    state.slots.is_stale.set(false);
    let value = state.context.string_of(DATABASE, KEY).filter(|value| Map::is_stored_in(value));
    if value.is_some() || state.slots.is_group() {
        adopt(state, value.map(|value| Map::decode(&value)), false);
    }
}

/// `is_next`: no map lies between the last one and this.
fn adopt(state: &'static Serving, map: Option<Result<Map, String>>, is_next: bool) {
    let (ctx, slots, was_group) = (state.context, &state.slots, state.slots.is_group());
    let layout = map.as_ref().map(|map| match map {
        Ok(map) => Layout {
            standings: map.standings(&state.bridge.identity().map_or(String::new(), |own| own.cluster_id)),
            is_moving: map.is_moving(),
            has_foreign_keys: map.has_foreign_keys(),
        },
        Err(error) => {
            log::error!("this node serves no key, because it cannot read the map of slots: {error}");
            Layout::default()
        }
    });
    let fences = || slots.map().map_or(0, |map| map.fences);
    let fences_before = fences();
    slots.map.replace(map.and_then(Result::ok).map(Rc::new));
    let has_missed_fence = !is_next && fences() != fences_before;
    if slots.checker.adopt(&state.clients, layout, has_missed_fence) {
        state.foreign.restart_reads(state);
        blocking::end_unserved(state);
        // A `FLUSHDB` beside the map would do this too, but Search drops its indexes when any database is flushed.
        timers::after(ctx, Duration::ZERO, |_| symbols::invalidate_all_keys());
    }
    let has_left = slots.map().is_some_and(|map| map.own().has_left);
    if has_left && !slots.checker.has_left() {
        listeners::disconnect_subscribers(state);
    }
    slots.checker.set_has_left(has_left);
    state.bridge.group_messages.set_membership(slots.is_group(), has_left);
    hiding::adopt(state);
    if !was_group {
        close_other_databases(state);
        keep_policy(state);
    }
    wake(state);
}

fn wake(state: &Serving) {
    state.waiters.wake_at_fences(|slot| !state.slots.checker.is_fenced(Span::One(slot)));
}

/// Also closes the clients whose postponed command may choose a database.
fn close_other_databases(state: &Serving) {
    for client in ["normal", "pubsub"].into_iter().flat_map(|kind| client_list::of_type(state.context, kind))
    {
        let may_select =
            client.flags.contains(['b', 'u']) && ["select", "exec"].contains(&client.command.as_str());
        if may_select || api::database_of(client.id) != Some(0) {
            state.clients.change(client.id, |client| client.is_closing = true);
            output::disconnect([client.id], "a group has only database 0");
        }
    }
}

/// Replaces a policy that would evict the map. `CONFIG SET` refuses it, but a node may have been started with it.
pub fn keep_policy(state: &Serving) {
    let policy = state.slots.is_group().then(|| state.context.config_get(POLICY).ok()).flatten();
    if let Some(policy) = policy.and_then(|policy| sparing_policy(policy.as_bytes())) {
        log::warn!(
            "{POLICY} is '{policy}' while this node is in a group: allkeys-* would evict the map of slots"
        );
        state
            .context
            .call(&["CONFIG", "SET", POLICY, &policy])
            .expect("each allkeys-* policy has such a twin");
    }
}
