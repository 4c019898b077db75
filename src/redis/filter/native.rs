//! The data commands that a leader's server executes as they came. The filter only holds their clients.

use super::words::{argument, count, reader, Filtered};
use crate::node::server::outage::name_of;
use crate::redis::ffi::{self, Text};
use crate::redis::main_thread::MainThread;
use crate::redis::{data, forwarding, native_blocking, sender};
use crate::server::commands::{Class, Known};
use crate::server::gate::Access;
use crate::server::pause::Ending;
use crate::server::scripts;
use std::ffi::c_int;

/// The fast path of [`runs_as_it_is`], for the usual case.
pub fn runs_plainly(state: &MainThread, command: Filtered, known: Known) -> bool {
    let writes = known.class == Class::Write;
    let may_be_in_command = state.executing.get() || state.script_began_us.get() > 0;
    if !state.gate.is_open() || may_be_in_command || writes && state.gate.refuses_writes() {
        return false;
    }
    let Some(client) = sender::client(command) else { return false };
    let is_corrected = known.may_need_plan && state.quirks.replicates_wrongly(reader(command), false);
    if state.queued.has(client) || state.pause.is_felt() || is_corrected {
        return false;
    }
    hold(state, command, client, known, writes);
    true
}

/// Registers a command that is left to a paused leader, unless it could run on any node. `EXEC` is registered by
/// `mirror.rs`.
pub fn note_postponed(state: &MainThread, command: Filtered, client: u64, class: Class) {
    let words: Vec<Text> = (0..count(command)).map(|at| argument(command, at)).collect();
    let is = |at: usize, wanted: &[u8]| {
        words.get(at).is_some_and(|word| ffi::bytes(*word).eq_ignore_ascii_case(wanted))
    };
    let pauses = is(0, b"client") && is(1, b"pause");
    if !forwarding::is_data(class) && !pauses {
        return;
    }
    let ending = match class == Class::Transaction || state.queued.has(client) {
        true => Ending::Disconnect,
        false => Ending::Redirect(data::slot_of(state.context, &words)),
    };
    let name = ffi::bytes(words[0]);
    state.pause.add(state, client, ending, scripts::is_writing(name) || scripts::is_read_only(name));
}

/// Holds the client before its command runs.
fn hold(state: &MainThread, command: Filtered, client: u64, known: Known, writes: bool) {
    if writes {
        state.gate.wrote();
    }
    state.gate.hold(client, if writes { Access::Anything } else { Access::Reads });
    if !writes {
        state.gate.has_read(client, || keys_read(state, command, known));
    }
}

/// The hashes of the keys that a read accesses, or `None` if it may access any key.
fn keys_read(state: &MainThread, command: Filtered, known: Known) -> Option<Vec<u64>> {
    let count = count(command);
    match known.keys(count as usize) {
        Some(keys) => Some(keys.map(|at| name_of(ffi::bytes(argument(command, at as c_int)))).collect()),
        None => {
            let words: Vec<Text> = (0..count).map(|at| argument(command, at)).collect();
            data::keys_read(state.context, &words)
        }
    }
}

/// Whether the leader's server executes the command natively. If so, its client is held before the server could write
/// to it.
///
/// A command runs inside the module if it is to be refused, if another module brings it, if the server replicates it wrongly, or if
/// it may block a client that `native_blocking.rs` does not accept. So does a command that arrives during a slow script: the server
/// refuses it at once, and its client must not be held until the script ends.
pub fn runs_as_it_is(state: &MainThread, command: Filtered, known: Known, queues: Option<u64>) -> bool {
    let count = count(command);
    let word = |at: usize| (at < count as usize).then(|| ffi::bytes(argument(command, at as c_int)));
    let name = word(0).unwrap_or_default();
    let writes = match known.class {
        Class::Read | Class::Blocking { write: false } => {
            state.quirks.may_delete(name) && state.has_field_expiry.get()
        }
        Class::Write | Class::Blocking { write: true } => true,
        // The server answers a script's `WAIT` at once, and would refuse it `RAFT`.
        Class::Wait => return sender::client(command).is_none() && state.runs_script(),
        _ => return false,
    };
    if scripts::hides_writes(word) {
        return false;
    }
    let Some(client) = sender::client(command) else {
        // The sender is a script or another module. Its caller is already held, and its writes belong to the open
        // batch.
        if writes {
            state.gate.wrote();
        }
        return true;
    };
    let is_queued = queues.is_some() && ffi::is_in_transaction(client);
    let words = || (0..count as usize).filter_map(word).collect::<Vec<&[u8]>>();
    let may_block =
        matches!(known.class, Class::Blocking { .. }) && !is_queued && state.table.borrow().blocks(&words());
    // A command that time alone can serve could run while the gate is sealed.
    let blocks_natively = || {
        state.natively_blocked.accepts(&state.gate, client)
            && !state.table.borrow().is_served_by_time(&words())
    };
    let script_writes = scripts::is_writing(name);
    let is_script = script_writes || scripts::is_read_only(name);
    let is_write = matches!(known.class, Class::Write | Class::Blocking { write: true });
    if known.is_foreign
        || state.is_in_command()
        || is_write && !is_script && ffi::is_paused()
        || writes && !is_queued && state.gate.refuses_writes()
        || state.quirks.replicates_wrongly(word, is_queued)
        || may_block && !blocks_natively()
    {
        return false;
    }
    if is_queued {
        match writes {
            true => state.queued.add_write(client),
            false => state.queued.add_read(client, keys_read(state, command, known)),
        }
        if is_script {
            state.queued.add_script(client, script_writes);
        }
        return true;
    }
    if is_script {
        state.script_begins(client, script_writes);
    }
    hold(state, command, client, known, writes);
    if may_block {
        let words: Vec<Text> = (0..count).map(|at| argument(command, at)).collect();
        let keys_read = if writes { None } else { data::keys_read(state.context, &words) };
        let slot = data::slot_of(state.context, &words);
        state.natively_blocked.add(client, native_blocking::Command { writes, keys_read, slot });
    }
    true
}
