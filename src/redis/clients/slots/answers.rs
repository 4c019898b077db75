//! Answers a client's command that the check does not let pass, as `frontend/dispatch/stopped.rs` decides.

use super::adapted;
use super::command::{span_of, with_words};
use crate::redis::acl;
use crate::redis::clients::wait::{self, Attempt};
use crate::redis::clients::{Serving, redirect};
use crate::redis::sys::api::{Ctx, Done, Str};
use redisraft_frontend::command_table::{Class, Known};
use redisraft_frontend::dispatch::stopped::{self, Checked, Destination, Discarded};
use redisraft_frontend::gate::Shows;
use redisraft_frontend::slots::check::{Command, Pass, Stop};
use redisraft_frontend::slots::span::Span;
use redisraft_frontend::slots::{KEY, errors};
use redisraft_model::effects::touched::name_of;
use redisraft_model::replies::errors::moved;
use redisraft_resp::Part;

/// Checks a wrapped data command behind an open gate. Returns `None` if it runs as usual.
pub fn answer_wrapped(
    ctx: &Ctx,
    state: &'static Serving,
    known: &Known,
    command: &[&Str],
    attempt: Attempt,
) -> Option<Done> {
    let checker = &state.slots.checker;
    let outcome = with_words(state, command, |checked| match ctx.runs_transaction() {
        true => checker.in_exec(checked),
        false => checker.runs(checked, None),
    });
    let closing = || match (&*state.slots.closing.borrow(), span_of(state, command)) {
        (Some(slots), Span::One(slot)) if slots.contains(slot) && ctx.can_block() => Some(slot),
        _ => None,
    };
    let denial = || acl::refusal_of_known(ctx, command).map(|refusal| ctx.reply_error(&refusal));
    let known = *known;
    Some(match stopped::checked(&known, outcome, state.gate.admits(), attempt == Attempt::Last, closing) {
        Checked::Passes => return None,
        Checked::Adapts => {
            state.gate.hold_caller(ctx, Shows::Anything, &[]);
            adapted::run(ctx, state, command)
        }
        Checked::SendsHere => denial().unwrap_or_else(|| redirect::redirect_to_self(ctx, state, command)),
        Checked::Refuses(stop) => denial().unwrap_or_else(|| refuse(ctx, state, stop)),
        Checked::Waits(slot) => denial().unwrap_or_else(|| {
            wait::at_fence(ctx, state, slot, false, move |ctx, words| {
                match stopped::is_sent_again(&known, slot, state.gate.admits(), checker) {
                    true => redirect::redirect_to_self(ctx, state, &words[1..]),
                    false => wait::again(state)(ctx, words),
                }
            })
        }),
    })
}

/// Answers a command that is no data command, if the check stops it.
pub fn answer_local(ctx: &Ctx, state: &Serving, command: &[&Str]) -> Option<Done> {
    let stop = with_words(state, command, |checked| state.slots.checker.runs(checked, None)).err()?;
    (2..=command.len()).for_each(|position| ctx.redact(position)); // `CONFIG SET` carries passwords
    Some(
        acl::refusal_of_known(ctx, command)
            .map_or_else(|| refuse(ctx, state, stop), |refusal| ctx.reply_error(&refusal)),
    )
}

/// Checks a read on a follower at its position of the log. Returns `None` if it runs as usual.
pub fn answer_read(ctx: &Ctx, state: &'static Serving, command: &[&Str]) -> Option<Done> {
    let checker = &state.slots.checker;
    match with_words(state, command, |checked| checker.arrives(checked, None)) {
        Ok(Pass::AsItIs) => None,
        Ok(Pass::Adapted) => Some(adapted::run(ctx, state, command)),
        Err(stop) => Some(refuse(ctx, state, stop)),
    }
}

/// Answers a command of an aborted transaction. Returns `None` if the check has no part in that.
pub fn answer_aborted(
    ctx: &Ctx,
    state: &'static Serving,
    command: &[&Str],
    class: Class,
    attempt: Attempt,
) -> Option<Done> {
    let transaction = state.clients.get(ctx.client_id()).transaction?;
    if !class.is_data() {
        return answer_local(ctx, state, command);
    }
    let checker = &state.slots.checker;
    let check = || with_words(state, command, |it| (checker.runs(it, Some(transaction.span)), it.span()));
    let verdict =
        stopped::aborted(&transaction, state.gate.admits(), attempt == Attempt::Last, checker, check)?;
    Some(answer_discarded(ctx, state, verdict))
}

/// Answers an `EXEC` whose transaction the filter has discarded. Returns `None` unless the check was the reason.
pub fn answer_exec(ctx: &Ctx, state: &'static Serving) -> Option<Done> {
    let stop = state.clients.change(ctx.client_id(), |client| client.stopped_exec.take())?;
    state
        .gate
        .is_open()
        .then(|| answer_discarded(ctx, state, stopped::discarded(stop, false, &state.slots.checker)))
}

fn answer_discarded(ctx: &Ctx, state: &'static Serving, verdict: Discarded) -> Done {
    match verdict {
        Discarded::Queues => ctx.reply_status("QUEUED"),
        Discarded::SendsAgain(slot) => send_again(ctx, state, slot),
        Discarded::Waits(slot) => {
            wait::at_fence(ctx, state, slot, true, move |ctx, _| send_again(ctx, state, slot))
        }
        Discarded::Refuses(stop) => refuse(ctx, state, stop),
    }
}

/// Tells the client where to send its whole transaction again.
fn send_again(ctx: &Ctx, state: &Serving, slot: u16) -> Done {
    let (status, is_node) = (state.bridge.status(), state.forwarding.nodes.has(ctx.client_id()));
    let leader = status.leader_addr.as_deref();
    match stopped::destination(slot, state.gate.admits(), &state.slots.checker, leader, is_node) {
        Destination::OtherGroup(stop) => refuse(ctx, state, stop),
        Destination::Leader(address) => ctx.reply_error(&moved(slot, address)),
        Destination::SameNode => ctx.reply_error(&errors::fenced(slot)),
    }
}

/// The reply waits until the map is committed (S2). A forwarding node passes it on like any other.
pub fn refuse(ctx: &Ctx, state: &Serving, stop: Stop) -> Done {
    if state.gate.is_open() && !matches!(stop, Stop::Breaks(_)) {
        state.gate.hold_caller(ctx, Shows::Keys, &[name_of(KEY)]);
    }
    match errors::for_client(stop, state.slots.map().as_deref(), state.slots.is_group()) {
        Some(error) => ctx.reply_error(&error),
        None => ctx.reply_part(Part::NullArray),
    }
}
