//! `RAFT <command ..>`: runs a data command that the filter, or the client itself, has wrapped.
//!
//! On the leader the command is executed at once, and its reply is held by the gate. Elsewhere it is redirected;
//! where no leader is known it waits. An error is sent only for a command that was not executed.
//! `frontend/dispatch/wrapped/` decides.

use crate::redis::acl;
use crate::redis::clients::keys::with_keys;
use crate::redis::clients::{
    Serving, blocking, calls, description, facts, fieldsets, foreign, forwarding, lone_multi, once, redirect,
    registry, slots, tracking, transactions, wait, watchers, wind_down,
};
use crate::redis::config::module_settings;
use crate::redis::sys::api::users::User;
use crate::redis::sys::api::{Ctx, Done, Str};
use crate::redis::sys::internals::{sender, symbols};
use crate::redis::sys::output;
use redisraft_frontend::command_table::{Class, Known, Step};
use redisraft_frontend::dispatch::wrapped::{self, Answer, Elsewhere, Execution, Fact, ReplyFact};
use redisraft_frontend::dispatch::{self, Turn};
use redisraft_frontend::forwarding::Route;
use redisraft_frontend::gate::Shows;
use redisraft_model::replies::errors::{NO_CLUSTER, NO_LEADER, REMOVED, moved};
use redisraft_model::replies::tree::Tree;
use redisraft_resp::Part;
use redisraft_text::echo;

pub fn raft_command(ctx: &Ctx, state: &'static Serving, words: &[&Str]) -> Done {
    let name = words.get(1).map_or(&[][..], |word| word.bytes());
    if name.eq_ignore_ascii_case(b"migrate") {
        hide_password(ctx, words);
    } else if name.eq_ignore_ascii_case(b"config") || name.eq_ignore_ascii_case(b"acl") {
        // A forwarded transaction wraps these too, and they may carry passwords.
        (3..words.len()).for_each(|position| ctx.redact(position));
    }
    let command = &words[1..];
    let bytes = command.iter().map(|word| word.bytes());
    let is_whole = || description::refusal_of_partial(ctx, state, command).is_none();
    let may_run = |user: &User| user.may_run(ctx, command) && is_whole();
    if state.forwarding.accept_in_burst(|| ctx.client_id(), bytes, may_run) {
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
    if let Some((at, packed)) = fieldsets::packed(state, ctx.client_id(), words) {
        let mut words = words.to_vec();
        words[at] = &packed;
        return run_packed(ctx, state, &words, attempt);
    }
    run_packed(ctx, state, words, attempt)
}

fn run_packed(ctx: &Ctx, state: &'static Serving, words: &[&Str], attempt: wait::Attempt) -> Done {
    let command = &words[1..];
    let known = state.look_up(command);
    if let Some(result) = transactions::answer_aborted(ctx, state, command, known.class, attempt) {
        return result;
    }
    if let Some(result) = wind_down::turn_away(ctx, state, command, &known) {
        return result;
    }
    if let Some(result) = forward(ctx, state, command, &known, attempt) {
        state.follower_reads.end_confirmation(ctx.client_id()); // later reads must see this command
        return result;
    }
    match known.class {
        Class::Unknown => refuse_unknown(ctx, command),
        class if class.is_data() => execute(ctx, state, command, &known, attempt),
        _ => slots::answer_local(ctx, state, command)
            .or_else(|| forwarding::unblock::answer(ctx, state, command))
            .unwrap_or_else(|| refuse_local(ctx)),
    }
}

/// Forwards or answers `command`. Returns `None` if forwarding has nothing to do with it.
fn forward(
    ctx: &Ctx,
    state: &'static Serving,
    command: &[&Str],
    known: &Known,
    attempt: wait::Attempt,
) -> Option<Done> {
    let is_read_here = || wrapped::is_read_here(known, |fact| facts::is(ctx, state, command, attempt, fact));
    let route =
        forwarding::route((ctx, state, command), known, attempt == wait::Attempt::First, |host, call| {
            state.forwarding.run(host, call, is_read_here)
        });
    Some(match route? {
        Route::Taken => Done,
        Route::Refused(reason) => ctx.reply_error(&reason),
        Route::Execute => execute(ctx, state, command, known, attempt),
        Route::SendHere => redirect::redirect_to_self(ctx, state, command),
        Route::PublishHere => {
            forwarding::publish(ctx, command).map_or_else(|| ctx.wrong_arity(), |reply| reply.forward(ctx))
        }
    })
}

/// Runs the command of a client that has waited. The files that block clients reach this by [`wait::again`].
pub fn run_again(ctx: &Ctx, state: &'static Serving, words: &[&Str]) -> Done {
    run(ctx, state, words, wait::Attempt::Last)
}

fn refuse_local(ctx: &Ctx) -> Done {
    ctx.reply_error("ERR RAFT runs commands that read or write data; send others as they are")
}

fn execute(
    ctx: &Ctx,
    state: &'static Serving,
    command: &[&Str],
    known: &Known,
    attempt: wait::Attempt,
) -> Done {
    if state.slots.checker.is_on()
        && state.gate.is_open()
        && let Some(result) = slots::answer_wrapped(ctx, state, known, command, attempt)
    {
        return result;
    }
    let shows = match dispatch::turn(known, state.gate.admits()) {
        Turn::Executes(shows) => shows,
        Turn::IsRefused => {
            return once::answer_retry(ctx, state, command)
                .unwrap_or_else(|| ctx.reply_error(redirect::refusal_of_writes(&state.bridge.status())));
        }
        Turn::Elsewhere => return elsewhere(ctx, state, command, known, attempt),
    };
    let is = |fact| facts::is(ctx, state, command, attempt, fact);
    if wrapped::awaits_hand_over(known, is) && wait::begin(ctx, state, wait::again(state)).is_ok() {
        return Done;
    }
    if let Some(result) =
        (attempt == wait::Attempt::First).then(|| wind_down::withhold(ctx, state, command, known)).flatten()
    {
        return result;
    }
    let hold = |shows, keys: &[u64]| state.gate.hold_caller(ctx, shows, keys);
    let hold_with_keys = || match shows {
        Shows::Keys => with_keys(ctx, known, command.len(), |at| command[at], hold),
        _ => hold(shows, &[]),
    };
    match wrapped::execution(known, is) {
        Execution::Calls => {
            hold_with_keys();
            call_and_reply(ctx, state, command, known, attempt)
        }
        Execution::CallsShielded => {
            hold_with_keys();
            symbols::shield(ctx.client_id(), || call_and_reply(ctx, state, command, known, attempt))
        }
        Execution::Blocks => {
            hold_with_keys();
            blocking::run(ctx, state, command)
        }
        Execution::ReadsLog => watchers::run(ctx, state, command),
        Execution::CountsReplicas => {
            hold(shows, &[]);
            execute_wait(ctx, state, command)
        }
        Execution::BeginsTransaction => transactions::begin(ctx, state, command),
        Execution::SendsHere => redirect::redirect_to_self(ctx, state, command),
        Execution::IsUntracked => ctx.reply_error(NOT_TRACKED),
    }
}

fn call_and_reply(
    ctx: &Ctx,
    state: &'static Serving,
    command: &[&Str],
    known: &Known,
    attempt: wait::Attempt,
) -> Done {
    let is = |fact| facts::is(ctx, state, command, attempt, fact);
    let result =
        calls::call_or_promise(ctx, state, command, attempt == wait::Attempt::First && ctx.can_block());
    if wrapped::tracks_keys(known, is) {
        tracking::note_read(ctx, state, command);
    }
    let reply = match result {
        Ok(reply) => reply,
        Err(message) => return ctx.reply_error(&message),
    };
    let answer = wrapped::answer(known, is, |fact| match fact {
        ReplyFact::IsPromise => reply.is_promise(),
        ReplyFact::CouldNotBlock => foreign::could_not_block(&reply),
        ReplyFact::IsOutOfMemory => reply.is_error() && reply.bytes().starts_with(b"OOM"),
    });
    match answer {
        Answer::Reply if known.class == Class::Publish => {
            registry::reply_to_message(ctx, state, command, &reply)
        }
        Answer::Reply => reply.forward(ctx),
        Answer::ReplyUnlessRetry => {
            once::answer_retry(ctx, state, command).unwrap_or_else(|| reply.forward(ctx))
        }
        Answer::Later => state.foreign.wait_for(ctx, state, command, reply),
        Answer::SendsHere => redirect::redirect_to_self(ctx, state, command),
        Answer::Disconnects => {
            output::disconnect([ctx.client_id()], "the outcome of its command cannot be told");
            Done
        }
    }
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
    known: &Known,
    attempt: wait::Attempt,
) -> Done {
    let is_first_refusal =
        known.class == Class::Transaction && transactions::refuse(&state.clients, ctx.client_id());
    let take_refusal_back = || {
        if is_first_refusal {
            state.clients.change(ctx.client_id(), |client| client.is_refused = false);
        }
    };
    let status = state.bridge.status();
    let can_wait = attempt == wait::Attempt::First && ctx.can_block();
    if can_wait {
        sender::learn(ctx.client_id()); // after a start, a client's `MULTI` can come before the feed
    }
    let is = |fact| facts::is(ctx, state, command, attempt, fact);
    let mut verdict = wrapped::elsewhere(known, &status, can_wait, is);
    if verdict == Elsewhere::ReadHere {
        if known.step == Step::WatchLog {
            return watchers::run(ctx, state, command);
        }
        if let Some(result) = state.follower_reads.ask(ctx, state, command, known) {
            if state.gate.has_slept() {
                state.follower_reads.tell(&state.bridge);
            }
            return result;
        }
        // The client cannot wait for the feed, so it is treated as on a server without one.
        verdict = wrapped::elsewhere(known, &status, can_wait, |fact| fact != Fact::Follows && is(fact));
    }
    match verdict {
        Elsewhere::NoCluster => ctx.reply_error(NO_CLUSTER),
        Elsewhere::Removed => ctx.reply_error(REMOVED),
        Elsewhere::Redirect(_) => redirect::redirect(ctx, state, command, &status),
        Elsewhere::LoneMulti(address) => {
            take_refusal_back();
            lone_multi::answer(ctx, state, moved(0, address))
        }
        Elsewhere::DeniedMulti => transactions::begin(ctx, state, command), // which sends the error
        Elsewhere::Wait if known.step == Step::WatchLog => watchers::wait_for_leader(ctx, state, command)
            .map_or_else(|reason| ctx.reply_error(reason), |()| Done),
        Elsewhere::Wait => match wait::begin(ctx, state, wait::again(state)) {
            Ok(()) => {
                take_refusal_back();
                Done
            }
            Err(reason) => ctx.reply_error(reason),
        },
        Elsewhere::ReadHere | Elsewhere::NoLeader => ctx.reply_error(NO_LEADER),
    }
}

const NOT_TRACKED: &str = "ERR not supported with CLIENT TRACKING: the server would not tell when the keys of this command, which \
                           another module brings, are changed; turn it off, or use BCAST";

/// Refuses `RAFT NOSUCHCOMMAND` or `RAFT GET`. The server is not called for its own error text, because it might find a
/// command that the table does not know, and run it.
pub fn refuse_unknown(ctx: &Ctx, command: &[&Str]) -> Done {
    let name = echo(&*command[0].lossy());
    let reason = format!("ERR unknown command '{name}', or wrong subcommand or number of arguments for it");
    ctx.reply_error(&reason)
}
