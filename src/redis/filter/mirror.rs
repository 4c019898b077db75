//! Mirrors the state of clients that the module API does not show: transactions, watched keys, tracking and subscriptions.

use crate::redis::clients::{Serving, forwarding, gate, listeners, registry, slots};
use crate::redis::dataset::implicit_deletions;
use crate::redis::sys::api::{self, OwnedStr, replicated_errors, users};
use crate::redis::sys::callbacks::filter::Filtered;
use crate::redis::sys::internals::symbols;
use redisraft_frontend::clients::listeners::begins_to_listen;
use redisraft_frontend::clients::pause::Ending;
use redisraft_frontend::clients::tracking::{Mode, target_of};
use redisraft_frontend::clients::workers::is_pop;
use redisraft_frontend::command_table::Step;
use redisraft_frontend::dispatch::{self, Exec, Fact};
use redisraft_frontend::gate::{Hears, exemptions};
use redisraft_frontend::registry::Change;
use redisraft_frontend::replay::field_expiry::lets_fields_expire;

/// Mirrors server state that the command changes: transactions, client tracking, and whether hash fields may expire.
pub fn note(state: &'static Serving, command: &Filtered) {
    let (name, count) = (command.word(0).unwrap_or_default(), command.count());
    let is = |wanted: &[u8]| name.eq_ignore_ascii_case(wanted);
    let word = |at| command.word(at).unwrap_or_default();
    let runs = |step| {
        command.sender().into_iter().for_each(|it| state.clients.change(it.id(), |client| client.runs(step)))
    };
    note_listener(state, command);
    if let Some(change) = Change::of(name) {
        registry::note_change(state, command, change);
    }
    if is(b"client") && command.has(1, "setname")
        || is(b"hello") && (2..count).any(|at| command.has(at, "setname"))
    {
        registry::note_name(state, command);
    }
    if let Some(client) = (is(b"reset") && count == 1).then(|| command.sender_id()).flatten() {
        state.tracking.trackers.borrow_mut().mark_stale(client);
        registry::note_reset(state, client);
        state.fieldsets.borrow_mut().forget(client);
        state.clients.change(client, |client| client.leaves_untouched = false);
    }
    match Step::of(name) {
        Step::Exec => {
            if !state.gate.leads() {
                replicated_errors::before_exec(state.context);
            }
            execute_transaction(state, command, count)
        }
        Step::Watch if command.sender_id().is_none() => state.transactions.has_unseen_watch.set(true),
        // A script has a client of its own, and cannot begin a transaction.
        Step::Multi => runs(Step::Multi),
        Step::Watch => {
            runs(Step::Watch);
            command
                .sender()
                .into_iter()
                .for_each(|it| slots::note_watch(state, it.id(), &command.words()[1..]));
        }
        step @ (Step::Unwatch | Step::Discard | Step::Reset) if count == 1 => runs(step),
        _ if is(b"publish") || is(b"spublish") => {
            listeners::note_gap(state, command, 0);
            note_message(state, command)
        }
        _ if is(b"select") && count == 2 => note_database(state, command, word(1)),
        _ if is(b"eval") || is(b"eval_ro") || is(b"script") => {
            forwarding::mirror::note_script(state, command)
        }
        _ if is(b"client") && count == 3 && command.has(1, "no-touch") => note_touching(state, command),
        _ if is(b"client") && count > 2 && (command.has(1, "tracking") || command.has(1, "caching")) => {
            note_tracking(state, command)
        }
        _ if count > 2 && (is(b"client") || is(b"config")) => note_library(state, command),
        _ if is(b"config") && command.has(1, "resetstat") => replicated_errors::before_reset(
            state.context,
            command.sender_id().is_none_or(api::is_in_transaction),
        ),
        _ if is_pop(name) && state.context.runs_script() => state.wind_down.workers.script_pops(),
        _ if lets_fields_expire(name) => implicit_deletions::expect_field_expiry(state),
        _ => {}
    }
}

/// Libraries send these when they connect.
fn note_library(state: &'static Serving, command: &Filtered) {
    let Some(id) = command.sender().map(|client| client.id()) else { return };
    if command.has(1, "setinfo") && command.has(2, "lib-name") {
        state.clients.change(id, |client| client.library.is_named(command.word(3).unwrap_or_default()));
    } else if command.has(1, "setname") {
        state
            .clients
            .change(id, |client| client.library.names_connection(command.word(2).unwrap_or_default()));
    } else if command.has(1, "get") && command.has(2, "databases") && state.context.has_database(1) {
        state.clients.change(id, |client| client.library.learns_databases());
    }
}

fn note_touching(state: &'static Serving, command: &Filtered) {
    let is_valid = (command.has(2, "on") || command.has(2, "off")) && api::is_since_7_2();
    if let Some(client) =
        command.sender().filter(|it| is_valid && !users::is_denied_to(it.id(), None, &command.words()))
    {
        state.clients.change(client.id(), |client| client.leaves_untouched = command.has(2, "on"));
    }
}

/// Mirrors `CLIENT TRACKING` and `CLIENT CACHING`.
fn note_tracking(state: &'static Serving, command: &Filtered) {
    let Some(id) = command.sender_id() else { return };
    let trackers = || state.tracking.trackers.borrow_mut();
    if command.has(1, "tracking") && command.has(2, "on") {
        let options = Vec::from_iter((3..).map_while(|at| command.word(at)));
        trackers().turn_on(id, Mode::of(&options), api::is_tracking(id), api::is_in_transaction(id));
        let may_run = || symbols::is_logged_in(id) && !users::is_denied_to(id, None, &command.words());
        if let Some(target) = target_of(&options).filter(|target| symbols::is_connected(*target) && may_run())
        {
            trackers().redirect_to(target);
        }
        state.gateway.iter().for_each(|subscribers| subscribers.tell_wants(state));
    } else if command.has(1, "tracking") {
        trackers().mark_stale(id);
    } else if command.has(1, "caching")
        && command.count() == 3
        && !users::is_denied_to(id, None, &command.words())
    {
        trackers().give_caching(id, command.word(2).unwrap_or_default());
    }
}

/// The rights to a queued command depend on the database of a queued `SELECT`.
fn note_database(state: &'static Serving, command: &Filtered, number: &[u8]) {
    let client = command.sender().filter(|client| state.clients.get(client.id()).transaction.is_some());
    let number = std::str::from_utf8(number).ok().and_then(|text| text.parse().ok());
    if let Some((client, database)) = client.zip(number).filter(|(_, it)| state.context.has_database(*it)) {
        state.clients.change(client.id(), |client| client.queue(|it| it.database = Some(database)));
    }
}

/// Tells the gate of a client that the server will send more than replies.
fn note_listener(state: &'static Serving, command: &Filtered) {
    let hears = exemptions::hears(|at| command.word(at));
    if hears == Hears::Nothing {
        return;
    }
    if begins_to_listen(|at| command.word(at)) {
        state.gateway.iter().for_each(|subscribers| subscribers.note(state, command));
    }
    match command.sender_id() {
        Some(client) => state.gate.listen(client, hears),
        None => state.has_unknown_listeners.set(true),
    }
    if command.has(0, "client") {
        exemptions::redirected_to(|at| command.word(at))
            .into_iter()
            .for_each(|client| state.gate.listen(client, hears));
    }
}

/// Tells the gate of a plain message: one that a client of this server has sent, and that the server publishes at once or
/// refuses. A forwarded message is not plain, because its node sends it again if it is not committed.
fn note_message(state: &'static Serving, command: &Filtered) {
    let is_direct = |id| state.clients.get(id).transaction.is_none() && !state.forwarding.nodes.has(id);
    let is_plain = state.gate.is_open()
        && !state.is_in_command()
        && command.proven_sender().is_some_and(|client| is_direct(client.id()));
    exemptions::message(|at| command.word(at)).filter(|_| is_plain).into_iter().for_each(gate::vouch_for);
}

/// Holds the client at `EXEC`, because the server executes the queued commands without filtering them again.
fn execute_transaction(state: &'static Serving, command: &Filtered, count: usize) {
    let Some(client) = command.sender() else { return };
    let known = state.table.borrow().look_up(b"exec", || None, count);
    let record = state.clients.get(client.id());
    let stop = super::slots::exec(state, command, &record);
    let is = |fact| match fact {
        Fact::IsStopped => stop.is_some(),
        _ => super::facts::is(state, command, known.class, Some(client.id()), fact),
    };
    let verdict = dispatch::exec(&known, count > 1, &record, state.gate.admits(), is);
    let keys = state.clients.end_transaction(client.id());
    match verdict {
        Exec::IsLeft => {}
        Exec::IsBusy | Exec::IsDenied => {
            command.discard_transaction();
            state.clients.change(client.id(), |client| client.end_watch());
            if verdict == Exec::IsDenied {
                state.clients.change(client.id(), |client| client.stopped_exec = stop);
                command.insert(0, &OwnedStr::new("RAFT.DENIED"));
            }
        }
        Exec::Runs { shows, may_be_postponed } => {
            if may_be_postponed {
                state.pause.add(state.context, client.id(), Ending::Disconnect);
            }
            state.gate.hold(client, shows, &keys);
        }
    }
}
