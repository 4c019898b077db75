//! `RAFT <command ..>`: runs a data command that the filter, or the client itself, has wrapped.
//!
//! On the leader the command is executed at once, and its reply is held by the gate. Elsewhere it is redirected;
//! where no leader is known it waits. An error is sent only for a command that was not executed.

use crate::model::clock;
use crate::model::errors::{NO_CLUSTER, NO_LEADER, REMOVED};
use crate::model::status::Status;
use crate::model::touched::name_of;
use crate::model::tree::Tree;
use crate::redis::acl;
use crate::redis::clients::{
    blocking, calls, foreign, forwarding, once, redirect, slots, tracking, transactions, wait, Serving,
};
use crate::redis::config::module_settings;
use crate::redis::sys::api::{self, Ctx, Done, Str};
use crate::redis::sys::internals::{sender, symbols};
use crate::redis::sys::output;
use crate::resp::Part;
use crate::server::commands::{Class, Known};
use crate::server::dispatch::{self, Turn};
use crate::server::gate::Shows;
use crate::server::routing::{self, Elsewhere, ReadsHere};
use crate::text::echo;
pub fn raft_command(ctx: &Ctx, state: &'static Serving, words: &[&Str]) -> Done {
    if words.get(1).is_some_and(|word| word.bytes().eq_ignore_ascii_case(b"migrate")) {
        hide_password(ctx, words);
    }
    let (follower, command) = (&state.forwarding.follower, &words[1..]);
    let bytes = command.iter().map(|word| word.bytes());
    if follower.accept_in_burst(|| ctx.client_id(), bytes, |user| user.may_run(ctx, command)) {
        return Done;
    }
    run(ctx, state, words, wait::Attempt::First)
}

/// Redacts the credentials of `RAFT MIGRATE host port key database timeout [option ..]` from `MONITOR` and the slow
/// log, as the native command does.
fn hide_password(ctx: &Ctx, words: &[&Str]) {
    let mut at = 7;
    while let Some(option) = words.get(at) {
        let secrets = match option.bytes().to_ascii_lowercase().as_slice() {
            b"auth" => 1,
            b"auth2" => 2,
            b"keys" => return,
            _ => 0,
        };
        (at + 1..=at + secrets).for_each(|secret| ctx.redact(secret));
        at += 1 + secrets;
    }
}

/// Executes, forwards or redirects a command, or makes it wait for a leader. `words` begins with `RAFT`.
pub fn run(ctx: &Ctx, state: &'static Serving, words: &[&Str], attempt: wait::Attempt) -> Done {
    if words.len() < 2 {
        return ctx.wrong_arity();
    }
    if state.clients.get(ctx.client_id()).is_closing {
        return ctx.reply_error(NO_LEADER); // never sent: the connection is closing
    }
    let command = &words[1..];
    let class = state.look_up(command).class;
    if let Some(result) = transactions::answer_aborted(ctx, state, command, class, attempt) {
        return result;
    }
    if let Some(result) = forwarding::run(ctx, state, command, class, attempt) {
        return result;
    }
    match class {
        Class::Unknown => refuse_unknown(ctx, command),
        Class::Read
        | Class::Write
        | Class::Publish
        | Class::Blocking { .. }
        | Class::Wait
        | Class::Transaction => execute(ctx, state, command, class, attempt),
        _ => slots::answer_local(ctx, state, command).unwrap_or_else(|| refuse_local(ctx)),
    }
}

/// Runs the command of a client that has waited.
pub fn again(state: &'static Serving) -> impl FnOnce(&Ctx, &[&Str]) -> Done + 'static {
    move |ctx, words| run(ctx, state, words, wait::Attempt::Last)
}

fn refuse_local(ctx: &Ctx) -> Done {
    ctx.reply_error("ERR RAFT runs commands that read or write data; send others as they are")
}

pub fn execute(
    ctx: &Ctx,
    state: &'static Serving,
    command: &[&Str],
    class: Class,
    attempt: wait::Attempt,
) -> Done {
    let known = state.look_up(command);
    if state.slots.checker.is_on() && state.gate.is_open() {
        if let Some(result) = slots::answer_wrapped(ctx, state, &known, command, attempt) {
            return result;
        }
    }
    let shows = match dispatch::wrapped(&known, state.gate.admits()) {
        Turn::Executes(shows) => shows,
        Turn::IsRefused => {
            return once::answer_retry(ctx, state, command)
                .unwrap_or_else(|| ctx.reply_error(redirect::NO_MAJORITY_WRITES))
        }
        Turn::Elsewhere => return elsewhere(ctx, state, command, class, attempt),
    };
    let has_waited = attempt == wait::Attempt::Last;
    let is_awaited =
        || state.roles.due_hand_over().is_some_and(|attempt| state.foreign.awaited.has_delayed(attempt));
    if known.is_foreign && !has_waited && is_awaited() && wait::begin(ctx, state, again(state)).is_ok() {
        return Done;
    }
    let blocks = matches!(class, Class::Blocking { .. }) && blocking_words(state, command);
    match class {
        // The client has waited for a leader.
        Class::Read if state.tracks(ctx.client_id()) && !known.is_foreign => {
            return redirect::send_here(ctx, state, command);
        }
        Class::Read if state.tracks(ctx.client_id()) && !state.gate.is_checked => {
            return ctx.reply_error(NOT_TRACKED)
        }
        // Unlike a fresh command, one that has waited for a leader is not postponed by the server.
        _ if has_waited && (blocks || (class.writes() || class == Class::Publish) && api::is_paused()) => {
            return redirect::send_here(ctx, state, command);
        }
        Class::Wait => {
            state.gate.hold_caller(ctx, shows, &[]);
            return execute_wait(ctx, state, command);
        }
        // The client waited for a leader, and this node was elected.
        Class::Transaction => return transactions::begin(ctx, state, command),
        _ => {}
    }
    match shows {
        Shows::Keys => with_keys(
            ctx,
            &known,
            command.len(),
            |at| command[at],
            |shows, keys| state.gate.hold_caller(ctx, shows, keys),
        ),
        _ => state.gate.hold_caller(ctx, shows, &[]),
    }
    match blocks {
        true => blocking::run(ctx, state, command),
        false if known.is_script || known.is_foreign => {
            symbols::shield(ctx.client_id(), || call_and_reply(ctx, state, command, attempt))
        }
        false => call_and_reply(ctx, state, command, attempt),
    }
}

fn blocking_words(state: &'static Serving, command: &[&Str]) -> bool {
    state.table.borrow().blocks(&command.iter().map(|word| word.bytes()).collect::<Vec<_>>())
}

fn call_and_reply(ctx: &Ctx, state: &'static Serving, command: &[&Str], attempt: wait::Attempt) -> Done {
    let is_fresh = attempt == wait::Attempt::First;
    let result = calls::call_or_promise(ctx, state, command, is_fresh && ctx.can_block());
    // The server does not track the keys of another module's command that this module calls.
    if state.tracks(ctx.client_id())
        && state.look_up(command).is_foreign
        && acl::refusal(ctx, command).is_none()
    {
        tracking::note_read(ctx, state, command);
    }
    match result {
        Ok(reply) if reply.is_promise() => state.foreign.wait_for(ctx, state, command, reply),
        // The command would have worked if its client had not waited for a leader.
        Ok(reply) if !is_fresh && api::is_since_7_2() && foreign::could_not_block(&reply) => {
            match state.look_up(command).class {
                Class::Read => redirect::send_here(ctx, state, command),
                _ => {
                    output::cut_off(ctx.client_id()); // the module's thread may still write
                    Done
                }
            }
        }
        Ok(reply) if reply.is_error() && reply.bytes().starts_with(b"OOM") => {
            once::answer_retry(ctx, state, command).unwrap_or_else(|| reply.forward(ctx))
        }
        Ok(reply) => reply.forward(ctx),
        Err(message) => ctx.reply_error(&message),
    }
}

/// Calls `then` with what a read of `count` words shows, and the hashes of its keys. One without keys shows anything.
pub fn with_keys<'w, T>(
    ctx: &Ctx,
    known: &Known,
    count: usize,
    word: impl Fn(usize) -> &'w Str,
    then: impl FnOnce(Shows, &[u64]) -> T,
) -> T {
    let hash = |key: &Str| name_of(key.bytes());
    let keys: Vec<u64> = match (known.keys, known.keys(count)) {
        (Some((first, last, _)), _) if first as i64 == last && first < count => {
            return then(Shows::Keys, &[hash(word(first))])
        }
        (_, Some(positions)) => positions.map(&word).map(hash).collect(),
        (_, None) => ctx.keys(&(0..count).map(&word).collect::<Vec<_>>()).into_iter().map(hash).collect(),
    };
    then(if keys.is_empty() { Shows::Anything } else { Shows::Keys }, &keys)
}

/// Answers `WAIT` with half the voters: when the reply leaves, a majority has the connection's earlier writes on disk.
/// Calling the server's own `WAIT` would abort the process.
fn execute_wait(ctx: &Ctx, state: &'static Serving, command: &[&Str]) -> Done {
    if let Some(refusal) = acl::refusal_of_known(ctx, command) {
        return ctx.reply_error(&refusal);
    }
    let voters = state.bridge.status().members.iter().filter(|member| member.voting).count();
    let replicas = (voters / 2) as i64;
    if command[0].bytes().eq_ignore_ascii_case(b"waitaof") {
        let settings = module_settings::current();
        let is_synced = settings.persist && settings.log_fsync;
        let counts = if is_synced { [1, replicas] } else { [0, 0] };
        return ctx.reply_tree(&Tree::Array(counts.map(Tree::Integer).into()));
    }
    ctx.reply_part(Part::Integer(replicas))
}

/// Handles a command while the gate is not open.
fn elsewhere(
    ctx: &Ctx,
    state: &'static Serving,
    command: &[&Str],
    class: Class,
    attempt: wait::Attempt,
) -> Done {
    // Undone below if the client waits instead.
    let is_first_refusal =
        class == Class::Transaction && transactions::refuse(&state.clients, ctx.client_id());
    let status = state.bridge.status();
    let is_fresh = attempt == wait::Attempt::First;
    let can_wait = is_fresh && ctx.can_block();
    if can_wait {
        sender::learn(ctx.client_id()); // after a start, a client's `MULTI` can come before the feed
    }
    let reads_here = match is_fresh && is_read_here(ctx, state, command, class) {
        false => ReadsHere::No,
        true if state.clients.get(ctx.client_id()).is_readonly => ReadsHere::IfUp,
        true => ReadsHere::Always,
    };
    let mut way = routing::elsewhere(&status, can_wait, reads_here);
    if way == Elsewhere::ReadHere {
        if let Some(result) = state.follower_reads.ask(ctx, state, command) {
            if state.gate.has_slept() {
                state.follower_reads.tell(&state.bridge);
            }
            return result;
        }
        way = routing::elsewhere(&status, can_wait, ReadsHere::No);
    }
    match way {
        Elsewhere::NoCluster => ctx.reply_error(NO_CLUSTER),
        Elsewhere::Removed if !came_to_cluster(ctx, state, &status) => ctx.reply_error(REMOVED),
        Elsewhere::Redirect(_) | Elsewhere::Removed => {
            transactions::begin_on_follower(ctx, state, command, is_first_refusal)
                .unwrap_or_else(|| redirect::redirect(ctx, state, command, &status))
        }
        Elsewhere::Wait => match wait::begin(ctx, state, again(state)) {
            Ok(()) => {
                if is_first_refusal {
                    state.clients.change(ctx.client_id(), |client| client.is_refused = false);
                }
                Done
            }
            Err(reason) => ctx.reply_error(reason),
        },
        _ => ctx.reply_error(NO_LEADER),
    }
}

/// Whether a removed node redirects this client. Clients that connect much later are told that the node was removed.
fn came_to_cluster(ctx: &Ctx, state: &'static Serving, status: &Status) -> bool {
    status.leader_addr.is_some() && state.roles.sends_on(ctx.client_id(), clock::now_us())
}

/// Whether this follower answers the command from its own dataset, because its client has said `READONLY`.
pub fn is_read_here(ctx: &Ctx, state: &'static Serving, command: &[&Str], class: Class) -> bool {
    only_reads(state, command, class) && state.follower_reads.serve(ctx, state, command)
}

/// Whether the command changes nothing and never waits.
fn only_reads(state: &'static Serving, command: &[&Str], class: Class) -> bool {
    match class {
        // On Redis 7.0 a command of another module cannot block its client.
        Class::Read if state.look_up(command).is_foreign => {
            api::is_since_7_2() && !state.quirks.lags_on_followers(command[0].bytes())
        }
        Class::Read => true,
        Class::Blocking { write: false } => !blocking_words(state, command),
        _ => false,
    }
}

const NOT_TRACKED: &str =
    "ERR not supported with CLIENT TRACKING: the server would not tell when the keys of this command, which \
                           another module brings, are changed; turn it off, or use BCAST";
/// Refuses `RAFT NOSUCHCOMMAND` or `RAFT GET`. The server is not called for its own error text, because it might find a
/// command that the table does not know, and run it.
pub fn refuse_unknown(ctx: &Ctx, command: &[&Str]) -> Done {
    let name = echo(&*command[0].lossy());
    let reason = format!("ERR unknown command '{name}', or wrong subcommand or number of arguments for it");
    ctx.reply_error(&reason)
}
