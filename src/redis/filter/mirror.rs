//! Mirrors the state of clients that the module API does not show: transactions, watched keys and tracking.

use super::refusals::begins_tracking;
use super::words::{argument, insert, Filtered};
use crate::redis::main_thread::MainThread;
use crate::redis::{ffi, sender, symbols};
use crate::server::commands;
use crate::server::gate::Access;
use crate::server::pause::Ending;
use std::ffi::c_int;

/// Mirrors server state that the command changes: transactions, client tracking, and whether hash fields may expire.
pub fn note(state: &MainThread, command: Filtered, name: &[u8], count: c_int) {
    let is = |wanted: &[u8]| name.eq_ignore_ascii_case(wanted);
    let ends_transaction = is(b"exec") || is(b"discard");
    if count == 1 && (ends_transaction || is(b"unwatch") || is(b"reset")) {
        // `EXEC` and `DISCARD` do nothing outside of a transaction.
        if let Some(client) =
            sender::of(command).filter(|client| !ends_transaction || state.queued.has(*client))
        {
            state.transactions.unwatches(client);
        }
    }
    match name.len() {
        5 if is(b"watch") => state.transactions.watches(sender::of(command)),
        // A script has a client of its own, and cannot begin a transaction.
        5 if is(b"multi") => {
            let is_connected = |client: &u64| match sender::are_shown() {
                true => sender::client(command).is_some(),
                false => !symbols::client(*client).is_null(),
            };
            if let Some(client) = sender::of(command).filter(is_connected) {
                state.queued.begin(client);
            }
        }
        4 if is(b"exec") => execute_transaction(state, command),
        5 if is(b"reset") && count == 1 => end_transaction(state, command),
        6 if is(b"client")
            && count > 2
            && ffi::bytes(argument(command, 1)).eq_ignore_ascii_case(b"tracking") =>
        {
            note_tracking(state, command, count);
        }
        7 if is(b"discard") && count == 1 => end_transaction(state, command),
        _ if commands::lets_fields_expire(name) => state.has_field_expiry.set(true),
        _ => {}
    }
}

fn note_tracking(state: &MainThread, command: Filtered, count: c_int) {
    let turns_on = ffi::bytes(argument(command, 2)).eq_ignore_ascii_case(b"on");
    if let Some(client) = sender::of(command).filter(|_| turns_on) {
        state.tracking.turn_on(client, !begins_tracking(command, count));
    }
}

/// Holds the client at `EXEC`, because the server executes the queued commands without filtering them again.
fn execute_transaction(state: &MainThread, command: Filtered) {
    let client = state.queued.client(|| sender::of(command));
    let Some((client, transaction)) = client.and_then(|client| Some((client, state.queued.end(client)?)))
    else {
        return;
    };
    if state.gate.is_open() && sender::are_shown() && ffi::is_paused() {
        state.pause.add(state, client, Ending::Disconnect, transaction.has_script);
    }
    if !transaction.has_data {
        return;
    }
    // Clients are paused during a hand-over, and the transaction must not run when that pause ends.
    if !state.gate.is_open() || transaction.writes && state.gate.refuses_writes() {
        symbols::discard_transaction(client);
        return insert(command, &state.words.denied);
    }
    if transaction.writes {
        state.gate.wrote();
    }
    state.gate.hold(client, if transaction.writes { Access::Anything } else { Access::Reads });
    if transaction.has_script {
        state.script_begins(client, transaction.has_writing_script);
        state.prepare_for_yield();
    }
    if !transaction.writes {
        state.gate.has_read(client, || transaction.keys_read());
    }
}

fn end_transaction(state: &MainThread, command: Filtered) {
    if let Some(client) = state.queued.client(|| sender::of(command)) {
        state.queued.end(client);
    }
}
