//! The command filter: sees every command before the server does.
//!
//! | command | becomes |
//! |---|---|
//! | from the feed: `<token> SET k v` | `SET k v`, native: the log is never intercepted again |
//! | from the feed of a learner, after an error | `PING` |
//! | a data command during an import | the same: the server is a plain replica, see `import.rs` |
//! | a data command, on a leader whose server identifies the sender | the same, and its client is held: see [`runs_as_it_is`] |
//! | any other data command | `RAFT <command>`, which executes, waits, or redirects |
//! | one that the server refuses when the memory is full | `RAFT.DENYOOM <command>`, which it refuses as well |
//! | `MULTI`, `WATCH` where this node does not lead | `RAFT MULTI`: see `transactions.rs` |
//! | a command of a transaction that was redirected | `RAFT <command>`, which does not execute it |
//! | `PUBLISH` where this node does not lead, and what else `forwarding::claim` names | `RAFT PUBLISH ..`, which forwards |
//! | a write other than a script, during `CLIENT PAUSE` | `RAFT <command>`, which the server postpones: see `pause.rs` |
//! | `REPLICAOF`, `PSYNC`, `DEBUG RELOAD`, .. | `RAFT.DENIED REPLICAOF ..` |
//! | `SHUTDOWN` of a leader | `RAFT.SHUTDOWN SHUTDOWN ..`, which hands leadership over first |
//! | `ACL SETUSER ..` | the same with the rights to these commands at its end |
//! | `ACL LOAD` | `RAFT.ACL ACL LOAD`, which gives them to everybody again |
//! | `ACL SAVE`, `CONFIG REWRITE` | `RAFT.ACL ACL SAVE`, which keeps them out of the file |
//! | `CLUSTER`, `READONLY`, `ROLE`, `INFO`, .. | `RAFT.TOPOLOGY CLUSTER ..` |
//! | `RAFT.PSYNC <secret> ..` of the capture link | `PSYNC ..` |
//! | a name with a zero byte in it | `RAFT.DENIED ..`, by [`see_all`] |
//! | in a script: a command that the server replicates wrongly | `RAFT.EFFECT ..`, which corrects that, by [`see_all`] |
//! | `PUBLISH` on a leader whose disk is far behind | `RAFT PUBLISH ..`, whose reply waits for the disk |
//! | `CLIENT UNBLOCK <id>` of a client that was just served | `CLIENT UNBLOCK 0`, which matches no client |
//! | any other command, and one that the server will refuse itself | untouched |
//!
//! A transaction is all or nothing. A command that would be refused in the middle of `EXEC` is therefore refused when
//! it is queued, and by the server itself, which then discards the transaction. See [`is_refused_when_queued`].

mod mirror;
mod native;
mod refusals;
mod words;

use super::ffi::{self, OwnedText, Text};
use super::main_thread::{self, MainThread};
use super::{effect, forwarding, once, sender, topology, transactions};
use crate::server::commands::{Class, Known};
use crate::server::scripts;
use mirror::note;
use native::{note_postponed, runs_as_it_is, runs_plainly};
use refusals::{is_refused, is_refused_when_queued, refuse};
use std::ffi::c_int;
use words::{argument, count, delete, insert, insert_at, reader, replace, Filtered};

const CAPTURE_PSYNC: &[u8] = b"RAFT.PSYNC";

pub unsafe extern "C" fn run(command: Filtered) {
    let state = main_thread::get();
    let count = count(command);
    if count == 0 {
        return;
    }
    let name = ffi::bytes(argument(command, 0));
    if name.first() == state.feed_token.first() && name == state.feed_token {
        return match state.feed_errors.are_met() {
            true => ignore(state, command, count),
            false => delete(command, 0),
        };
    }
    if name.eq_ignore_ascii_case(CAPTURE_PSYNC) && count == 4 {
        return capture_psync(state, command);
    }
    state.transactions.lone.goes_on(state, || sender::of(command), name);
    let second = || (count > 1).then(|| ffi::bytes(argument(command, 1)));
    let known = state.table.borrow().look_up(name, second, count as usize);
    if forwarding::continues_burst(state, command, known.is_plain) {
        insert(command, &state.words.raft);
        return state.passed.set(command as usize);
    }
    if state.import.is_on() && forwarding::is_data(known.class) {
        return;
    }
    let forwarding_word = forwarding::claim(state, command, name, second, known.class);
    if forwarding_word.is_none() && known.is_plain && runs_plainly(state, command, known) {
        return state.passed.set(command as usize);
    }
    let Some(client) = state.pause.is_felt().then(|| sender::client(command)).flatten() else {
        return route(state, command, known, forwarding_word);
    };
    state.pause.goes_on(state, client);
    let first = argument(command, 0);
    route(state, command, known, forwarding_word);
    if argument(command, 0) == first && state.gate.is_open() && ffi::is_paused() {
        note_postponed(state, command, client, known.class);
    }
}

/// Decides on a command that has not taken the fast path.
fn route(state: &MainThread, command: Filtered, known: Known, forwarding_word: Option<&OwnedText>) {
    let (count, name) = (count(command), ffi::bytes(argument(command, 0)));
    state.hold_script_caller();
    state.natively_blocked.goes_on(&state.gate, || sender::client(command));
    if let Some(client) = sender::of(command) {
        state.gate.goes_on(client);
    }
    let (class, second) = (known.class, (count > 1).then(|| ffi::bytes(argument(command, 1))));
    if known.is_foreign {
        state.prepare_for_yield();
    }
    let queues = state.queued.client(|| sender::of(command));
    if queues.is_some_and(|client| transactions::aborts(state, client, name, class)) {
        return insert(command, &state.words.raft);
    }
    if let Some(word) = forwarding_word {
        return insert(command, word);
    }
    if is_refused(state, command, count, class) {
        return refuse(state, command, queues.is_some());
    }
    if state.gate.is_open() && sender::are_shown() && runs_as_it_is(state, command, known, queues) {
        return;
    }
    if queues.is_some_and(|client| is_refused_when_queued(state, command, client, class)) {
        return;
    }
    match class {
        Class::Local if name.eq_ignore_ascii_case(b"info") || name.eq_ignore_ascii_case(b"role") => {
            let words: Vec<Text> = (0..count).map(|at| argument(command, at)).collect();
            if topology::describes_replication(state, sender::of(command), &words) {
                insert(command, &state.words.topology);
            }
        }
        Class::Local if name.eq_ignore_ascii_case(b"acl") => keep_access(state, command, second),
        Class::Local
            if name.eq_ignore_ascii_case(b"config")
                && second.is_some_and(|word| word.eq_ignore_ascii_case(b"rewrite")) =>
        {
            insert(command, &state.words.acl)
        }
        Class::Local if name.eq_ignore_ascii_case(b"client") && unblocks_served(state, command, count) => {
            replace(command, 2, &state.words.nobody)
        }
        Class::Publish if state.gate.is_open() && (state.bridge.is_behind() || ffi::is_paused()) => {
            insert(command, &state.words.raft)
        }
        Class::Unknown
        | Class::Local
        | Class::ReplConf
        | Class::Publish
        | Class::Replication
        | Class::Debug => {}
        Class::Shutdown => {
            let options = (1..count).map(|i| ffi::bytes(argument(command, i)));
            if state.shutdown.takes(state, &options.collect::<Vec<_>>()) {
                insert(command, &state.words.shutdown);
            }
        }
        // At `EXEC` the server checks the flags of the queued commands, so that half a transaction never runs. A node
        // that does not lead must redirect even if its own memory is full.
        Class::Write if queues.is_none() && once::is_named(name) => insert(command, &state.words.raft), // a retry takes no memory
        Class::Write | Class::Blocking { write: true } if state.gate.leads() && known.denies_oom => {
            insert(command, &state.words.raft_denyoom)
        }
        Class::Read | Class::Write | Class::Blocking { .. } | Class::Wait => {
            insert(command, &state.words.raft)
        }
        Class::Transaction if may_begin(state) => {}
        Class::Transaction => insert(command, &state.words.raft),
        Class::Cluster | Class::ReadonlyMode => insert(command, &state.words.topology),
    }
}

/// Turns the command into `PING`. After an error the feed is not executed, because the server would log every further
/// error.
fn ignore(state: &MainThread, command: Filtered, count: c_int) {
    (1..count).rev().for_each(|position| delete(command, position));
    replace(command, 0, &state.words.ping);
}

/// The second filter. Unlike [`run`], it also sees the commands that arrive while this module calls the server: those
/// of scripts and other modules, and a `WATCH` that the server executes during a slow script.
///
/// This filter also refuses names with a zero byte. The server compares names only up to that byte, so it takes
/// `SET\0x` for `SET` if both hash to the same bucket, while the table does not. The effects would enter the stream
/// under a name that other servers do not find.
pub unsafe extern "C" fn see_all(command: Filtered) {
    let (count, state) = (count(command), main_thread::get());
    if state.passed.take() == command as usize {
        return; // `run` has found the whole name in the table, and a plain command needs no `note`
    }
    if count > 0 {
        let name = ffi::bytes(argument(command, 0));
        state.transactions.lone.goes_on(state, || sender::of(command), name);
        note(state, command, name, count);
        if scripts::is_writing(name) || scripts::is_read_only(name) {
            state.prepare_for_yield();
        }
        let is_corrected = || state.quirks.replicates_wrongly(reader(command), false);
        if state.in_script.get() && count > 1 && is_corrected() && state.is_in_command() {
            return wrap_in_script(state, command);
        }
    }
    let has_zero = |position| position < count && ffi::bytes(argument(command, position)).contains(&0);
    let is_found_by_second = || state.table.borrow().has_subcommands(ffi::bytes(argument(command, 0)));
    if has_zero(0) || has_zero(1) && is_found_by_second() {
        refuse(state, command, state.queued.client(|| sender::of(command)).is_some());
    }
}

/// Turns a script's command into `RAFT.EFFECT`, unless the server will refuse it.
fn wrap_in_script(state: &MainThread, command: Filtered) {
    let words = [0, 1].map(|at| ffi::bytes(argument(command, at)));
    let known = state.table.borrow().look_up(words[0], || None, count(command) as usize);
    if known.class != Class::Unknown {
        (0..).zip(&effect::wrap(words, known.denies_oom)).for_each(|(at, word)| replace(command, at, word));
    }
}

/// Whether the command is `CLIENT UNBLOCK` for a client that was just served. That client stays blocked until the turn
/// ends, so the server would send it an error after its reply.
fn unblocks_served(state: &MainThread, command: Filtered, count: c_int) -> bool {
    let word = |position| ffi::bytes(argument(command, position));
    if count < 3 || !word(1).eq_ignore_ascii_case(b"unblock") {
        return false;
    }
    let client = std::str::from_utf8(word(2)).ok().and_then(|id| id.parse().ok());
    client.is_some_and(|client| state.blocked.was_served(client))
}

/// Whether `MULTI` or `WATCH` may run natively. While the gate is sealed, clients are paused and the command waits.
/// Redis 7.0 filters it again afterwards. Newer servers do not, so it must already be wrapped in case another node
/// leads by then.
fn may_begin(state: &MainThread) -> bool {
    match ffi::is_since_7_2() {
        true => state.gate.is_open(),
        false => state.gate.leads(),
    }
}

/// Rewrites `ACL` commands so that every user keeps the rights to this filter's wrapper commands.
fn keep_access(state: &MainThread, command: Filtered, second: Option<&[u8]>) {
    let second = second.unwrap_or_default();
    if second.eq_ignore_ascii_case(b"setuser") {
        state.access.granted.iter().for_each(|rule| insert_at(command, count(command), rule));
    } else if second.eq_ignore_ascii_case(b"load") || second.eq_ignore_ascii_case(b"save") {
        insert(command, &state.words.acl);
    }
}

fn capture_psync(state: &MainThread, command: Filtered) {
    if ffi::bytes(argument(command, 1)) == state.capture_secret {
        sender::check(command);
        delete(command, 0);
        replace(command, 0, &state.words.psync);
    }
}
