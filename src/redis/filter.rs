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
//! | in a script: a command that the server replicates wrongly | `RAFT.EFFECT <command>`, which corrects that, by [`see_all`] |
//! | `PUBLISH` on a leader whose disk is far behind | `RAFT PUBLISH ..`, whose reply waits for the disk |
//! | `CLIENT UNBLOCK <id>` of a client that was just served | `CLIENT UNBLOCK 0`, which matches no client |
//! | any other command, and one that the server will refuse itself | untouched |
//!
//! A transaction is all or nothing. A command that would be refused in the middle of `EXEC` is therefore refused when
//! it is queued, and by the server itself, which then discards the transaction. See [`is_refused_when_queued`].

use super::acl;
use super::data;
use super::ffi::{self, api, OwnedText, Text};
use super::forwarding;
use super::main_thread::{self, MainThread};
use super::{native_blocking, pause, sender, symbols, topology, transactions};
use crate::node::server::outage::name_of;
use crate::server::commands::{self, Class, Known};
use crate::server::gate::Access;
use crate::server::pause::Ending;
use crate::server::scripts;
use redis_module::raw;
use std::ffi::c_int;

const CAPTURE_PSYNC: &[u8] = b"RAFT.PSYNC";
/// `DEBUG` subcommands that change neither the dataset nor the replication stream. Their replies describe this node's
/// own dataset and are not linearizable.
const DEBUG_ALLOWED: &[&[u8]] = &[
    b"client-enforce-reply-list",
    b"client-eviction",
    b"dict-resizing",
    b"digest",
    b"digest-value",
    b"error",
    b"help",
    b"htstats",
    b"htstats-key",
    b"jmap",
    b"listpack",
    b"log",
    b"mallctl",
    b"mallctl-str",
    b"object",
    b"pause-cron",
    b"protocol",
    b"quicklist",
    b"quicklist-packed-threshold",
    b"replybuffer",
    b"script",
    b"sdslen",
    b"set-active-expire",
    b"set-disable-deny-scripts",
    b"sleep",
    b"stringmatch-len",
    b"stringmatch-test",
    b"structsize",
    b"ziplist",
];

type Filtered = *mut raw::RedisModuleCommandFilterCtx;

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

/// The fast path of [`runs_as_it_is`], for the usual case.
fn runs_plainly(state: &MainThread, command: Filtered, known: Known) -> bool {
    let writes = known.class == Class::Write;
    let may_be_in_command = state.executing.get() || state.script_began_us.get() > 0;
    if !state.gate.is_open() || may_be_in_command || writes && state.gate.refuses_writes() {
        return false;
    }
    let Some(client) = sender::client(command) else { return false };
    if state.queued.has(client) || state.pause.is_felt() {
        return false;
    }
    hold(state, command, client, known, writes);
    true
}

/// Registers a command that is left to a paused leader, unless it could run on any node. `EXEC` is registered by
/// [`execute_transaction`].
fn note_postponed(state: &MainThread, command: Filtered, client: u64, class: Class) {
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
fn runs_as_it_is(state: &MainThread, command: Filtered, known: Known, queues: Option<u64>) -> bool {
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
        || state.quirks.replicates_wrongly(name)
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

/// Whether the command is refused for every user.
fn is_refused(state: &MainThread, command: Filtered, count: c_int, class: Class) -> bool {
    let word =
        |position| (position < count as usize).then(|| ffi::bytes(argument(command, position as c_int)));
    let is = |wanted: &[u8]| word(0).is_some_and(|name| name.eq_ignore_ascii_case(wanted));
    match class {
        Class::Replication => true,
        Class::Debug => {
            word(1).is_some_and(|second| !DEBUG_ALLOWED.iter().any(|a| second.eq_ignore_ascii_case(a)))
        }
        Class::Local if is(b"client") => is_refused_client_command(state, command, count),
        Class::Local if is(b"script") => scripts::hides_writes(word) || scripts::begins_debugging(word),
        _ => false,
    }
}

/// Refuses the command. In a transaction the server itself must refuse it, or the other commands would be executed. So
/// the command gets an unknown name, whose text gives the reason.
fn refuse(state: &MainThread, command: Filtered, is_queued: bool) {
    if !is_queued {
        return insert(command, &state.words.denied);
    }
    let words: Vec<&[u8]> = (0..count(command)).map(|at| ffi::bytes(argument(command, at))).collect();
    let reason = topology::denial(&words);
    insert(command, &OwnedText::new(reason.strip_prefix("ERR ").unwrap_or(reason).as_bytes()));
}

/// Whether the server will refuse the command instead of queuing it. May rewrite the command to that end.
fn is_refused_when_queued(state: &MainThread, command: Filtered, client: u64, class: Class) -> bool {
    let words: Vec<Text> = (0..count(command)).map(|at| argument(command, at)).collect();
    match class {
        Class::Unknown | Class::Transaction | Class::ReplConf | Class::Replication | Class::Debug => false,
        Class::Shutdown => true, // not allowed in a transaction
        Class::Local => {
            if let [name, database] = words[..] {
                if ffi::bytes(name).eq_ignore_ascii_case(b"select") {
                    note_database(state, client, database);
                }
            }
            false
        }
        Class::Read | Class::Write
            if scripts::hides_writes(|at| words.get(at).map(|word| ffi::bytes(*word))) =>
        {
            refuse(state, command, true);
            true
        }
        // If the command were wrapped, the server would check only the right to `RAFT`, which every user has.
        _ => acl::is_denied_to(client, state.queued.database(client), &words),
    }
}

fn note_database(state: &MainThread, client: u64, database: Text) {
    let number = std::str::from_utf8(ffi::bytes(database)).ok().and_then(|text| text.parse().ok());
    if let Some(database) = number.filter(|database| ffi::has_database(state.context, *database)) {
        state.queued.select(client, database);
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
        note(state, command, name, count);
        if scripts::is_writing(name) || scripts::is_read_only(name) {
            state.prepare_for_yield();
        }
        if state.in_script.get() && state.quirks.replicates_wrongly(name) && state.is_in_command() {
            return insert(command, &state.words.effect);
        }
    }
    let has_zero = |position| position < count && ffi::bytes(argument(command, position)).contains(&0);
    let is_found_by_second = || state.table.borrow().has_subcommands(ffi::bytes(argument(command, 0)));
    if has_zero(0) || has_zero(1) && is_found_by_second() {
        refuse(state, command, state.queued.client(|| sender::of(command)).is_some());
    }
}

/// Mirrors server state that the command changes: transactions, client tracking, and whether hash fields may expire.
fn note(state: &MainThread, command: Filtered, name: &[u8], count: c_int) {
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
        5 if is(b"reset") && count == 1 => {
            note_tracking(state, command, false);
            end_transaction(state, command);
        }
        6 if is(b"client")
            && count > 2
            && ffi::bytes(argument(command, 1)).eq_ignore_ascii_case(b"tracking") =>
        {
            note_tracking(state, command, begins_tracking(command, count));
        }
        7 if is(b"discard") && count == 1 => end_transaction(state, command),
        _ if commands::lets_fields_expire(name) => state.has_field_expiry.set(true),
        _ => {}
    }
}

fn note_tracking(state: &MainThread, command: Filtered, tracks: bool) {
    let mut trackers = state.trackers.borrow_mut();
    match sender::of(command) {
        Some(client) if tracks => drop(trackers.insert(client)),
        Some(client) => drop(trackers.remove(&client)),
        None => {}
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

/// `CLIENT TRACKING` without `BCAST` is refused on Redis 7.0: the server tracks keys by the client that reads them, which
/// is the module's there, so no invalidation would be sent.
fn is_refused_client_command(state: &MainThread, command: Filtered, count: c_int) -> bool {
    let is =
        |position: c_int, word: &[u8]| ffi::bytes(argument(command, position)).eq_ignore_ascii_case(word);
    if count < 2 || !is(1, b"tracking") {
        return count > 1 && is(1, b"pause") && !pause::is_possible(state);
    }
    !ffi::is_since_7_2() && begins_tracking(command, count)
}

/// `CLIENT TRACKING on` without `BCAST`.
fn begins_tracking(command: Filtered, count: c_int) -> bool {
    let is =
        |position: c_int, word: &[u8]| ffi::bytes(argument(command, position)).eq_ignore_ascii_case(word);
    count > 2 && is(2, b"on") && !(3..count).any(|position| is(position, b"bcast"))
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

fn count(command: Filtered) -> c_int {
    // SAFETY: the server passes a live context to the filter.
    unsafe { api!(RedisModule_CommandFilterArgsCount)(command) }
}

fn argument(command: Filtered, position: c_int) -> Text {
    // SAFETY: `position` is below the count; the string lives as long as the filter runs.
    unsafe { api!(RedisModule_CommandFilterArgGet)(command, position) as Text }
}

fn replace(command: Filtered, position: c_int, word: &OwnedText) {
    // SAFETY: `position` is below the count; the string is given away with a reference of its own.
    unsafe { api!(RedisModule_CommandFilterArgReplace)(command, position, word.share()) };
}

fn delete(command: Filtered, position: c_int) {
    // SAFETY: `position` is below the count.
    unsafe { api!(RedisModule_CommandFilterArgDelete)(command, position) };
}

fn insert(command: Filtered, word: &OwnedText) {
    insert_at(command, 0, word);
}

fn insert_at(command: Filtered, position: c_int, word: &OwnedText) {
    // SAFETY: the context is alive, the position at most the count; the string is given away with a reference of its own.
    unsafe { api!(RedisModule_CommandFilterArgInsert)(command, position, word.share()) };
}
