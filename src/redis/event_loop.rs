//! The turns of the server's event loop: what the raft thread asks for, and the batch that each turn closes.

use super::ffi::{self, Context};
use super::host::{replication_position, Host};
use super::main_thread::{self, MainThread};
use super::{sender, signals};
use crate::halt;
use crate::node::bridge::{ToMain, ToRuntime};
use redis_module::raw;
use std::ffi::{c_int, c_void};

/// The event loop calls it when the raft thread has used its wake-up. What it asks for is done at the end of the
/// turn, in a context that puts marks into the replication stream at once.
pub unsafe extern "C" fn on_wake(fd: c_int, _: *mut c_void, _: c_int) {
    let mut counter = [0u8; 8];
    // An eventfd gives eight bytes or, when somebody else was faster, none; either way the queues are looked at.
    let _ = libc::read(fd, counter.as_mut_ptr().cast(), counter.len());
    let state = main_thread::get();
    state.woken.set(true);
    state.natively_blocked.hold_served(&state.gate);
    state.gate.release(&state.bridge);
}

fn handle_messages(ctx: Context, state: &MainThread) {
    if !state.woken.take() {
        return;
    }
    if let Some(signal) = signals::take() {
        state.shutdown.signalled(ctx, state, signal);
    }
    // What was decided while this thread was busy: leadership may be lost in what follows.
    state.gate.release(&state.bridge);
    let mut messages = Vec::new();
    state.bridge.take_for_main(&mut messages);
    messages.into_iter().for_each(|message| handle(ctx, state, message));
    state.gate.release(&state.bridge); // what was released between the two looks
}

fn handle(ctx: Context, state: &MainThread, message: ToMain) {
    let (roles, mut host) = (&state.roles, Host { ctx, state });
    match message {
        ToMain::Follow { port } => roles.follow(&mut host, port),
        ToMain::Promote { epoch } => roles.lead(&mut host, epoch),
        ToMain::Demote { epoch } => {
            log::debug!("leadership {epoch} is over: closing held clients");
            roles.stop_leading(&mut host);
        }
        ToMain::Empty { load, is_long } => roles.load(&mut host, load, is_long),
        ToMain::Retire => roles.retire(&mut host),
        ToMain::Snapshot { epoch, attempt, file } => state.saver.ask(epoch, attempt, file),
        ToMain::Digest { epoch, attempt } => state.digester.ask(epoch, attempt),
        ToMain::Seal { attempt } => roles.seal(&mut host, attempt),
        ToMain::Unseal => roles.unseal(&mut host),
        ToMain::Outage { epoch, stage } => state.gate.set_outage(epoch, stage),
        ToMain::ReadsReleased { epoch, reads } => state.gate.release_reads(epoch, &reads),
        ToMain::LeaderChanged => {
            let status = state.bridge.status();
            if crate::server::routing::leader_elsewhere(&status).is_some() {
                state.waiters.wake_all();
            }
            state.forwarding.follower.leader_changed(ctx, state);
        }
        ToMain::Forwarded(forwarded) => state.forwarding.follower.answered(ctx, state, forwarded),
        ToMain::Answer { ticket, answer } => {
            if !state.shutdown.answer(ctx, ticket, &answer) {
                state.tickets.answer(ticket, Some(answer));
            }
        }
    }
}

/// Each turn of the event loop, before the server sleeps and writes to its clients, and after.
pub unsafe extern "C" fn on_event_loop(
    ctx: Context,
    _: raw::RedisModuleEvent,
    subevent: u64,
    _: *mut c_void,
) {
    // Another thread may have crashed.
    halt::pass();
    let state = main_thread::get();
    match subevent {
        BEFORE_SLEEP => {
            sender::learn_from_silence();
            state.natively_blocked.hold_served(&state.gate);
            // Before the batch is closed: a leadership that ends now puts its last mark in place of this batch's. Two would be wrapped in
            // a transaction.
            handle_messages(ctx, state);
            state.roles.end_turn(&mut Host { ctx, state });
            state.timers.turn(ctx);
            state.gate.tell_reads(&state.bridge, || replication_position(ctx).map(|(_, offset)| offset));
            let epoch = state.gate.epoch();
            let forked = state.saver.fork_if_due(ctx, &state.bridge, epoch);
            let forked = forked.or_else(|| state.digester.fork_if_due(ctx, &state.bridge, epoch));
            state.hold_script_caller();
            state.gate.before_sleep(ctx, &state.bridge, forked);
            state.follower_reads.tell(state);
            state.access.begin(ctx);
        }
        _ => {
            state.turn_begins();
            state.gate.after_sleep();
            state.roles.begin_turn(&mut Host { ctx, state });
        }
    }
}

const BEFORE_SLEEP: u64 = 0;

/// A key expired or was evicted, or a hash changed, which may be a field that expired: a batch that has only read
/// has written after all.
pub unsafe extern "C" fn on_key_gone(
    _: Context,
    _: c_int,
    _: *const std::ffi::c_char,
    _: super::ffi::Text,
) -> c_int {
    main_thread::get().gate.wrote();
    ffi::OK
}

/// A client came or went.
pub unsafe extern "C" fn on_client(_: Context, _: raw::RedisModuleEvent, subevent: u64, data: *mut c_void) {
    if subevent == raw::REDISMODULE_SUBEVENT_CLIENT_CHANGE_DISCONNECTED {
        let (client, state) = (&*data.cast::<raw::RedisModuleClientInfo>(), main_thread::get());
        sender::look_again();
        state.transactions.forget(client.id);
        state.queued.end(client.id);
        state.natively_blocked.forget(client.id);
        state.follower_reads.end(client.id);
        state.users.forget(client.id);
        state.trackers.borrow_mut().remove(&client.id);
        state.forwarding.forget(state, client.id);
    }
}

/// The server is ending: the raft thread writes what it has and stops.
pub unsafe extern "C" fn on_shutdown(_: Context, _: raw::RedisModuleEvent, _: u64, _: *mut c_void) {
    let state = main_thread::get();
    state.bridge.tell_raft(ToRuntime::Shutdown);
    if let Some(thread) = state.raft_thread.borrow_mut().take() {
        if thread.join().is_err() {
            log::error!("the raft thread ended with a panic");
        }
    }
}

/// `RAFT.APPLIED <index>`: the feed says what the dataset holds now.
pub unsafe extern "C" fn applied_command(ctx: Context, argv: *mut super::ffi::Text, argc: c_int) -> c_int {
    let words = ffi::arguments(argv, argc);
    let index = words.get(1).and_then(|word| std::str::from_utf8(ffi::bytes(*word)).ok()?.parse().ok());
    match index.filter(|_| super::data::is_from_feed(ctx)) {
        Some(index) => {
            let state = main_thread::get();
            sender::learn(ffi::client_id(ctx));
            state.roles.has_dataset();
            if state.feed_errors.check(ctx, state, index) {
                state.bridge.set_applied(index);
            }
            ffi::reply_status(ctx, "OK")
        }
        None => ffi::reply_error(ctx, "ERR RAFT.APPLIED is part of the replication stream"),
    }
}

/// `RAFT.MARK` is only ever read in the replication stream.
pub unsafe extern "C" fn mark_command(ctx: Context, _: *mut super::ffi::Text, _: c_int) -> c_int {
    ffi::reply_error(ctx, "ERR RAFT.MARK is part of the replication stream")
}
