//! Answers a client's command that the check does not let pass.

use super::adapted;
use super::command::{span_of, with_words};
use crate::model::errors::moved;
use crate::model::touched::name_of;
use crate::redis::acl;
use crate::redis::clients::wait::{self, Attempt};
use crate::redis::clients::{data, redirect, Serving};
use crate::redis::sys::api::{Ctx, Done, Str};
use crate::resp::Part;
use crate::server::commands::{Class, Known, Step};
use crate::server::dispatch::{self, Turn};
use crate::server::gate::Shows;
use crate::server::slots::check::{Command, Pass, Stop};
use crate::server::slots::errors;
use crate::server::slots::span::Span;
use crate::server::slots::KEY;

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
    let is_of_module = known.is_foreign && known.step != Step::Once;
    let closing = || match (&*state.slots.closing.borrow(), span_of(state, command)) {
        (Some(slots), Span::One(slot)) if slots.contains(slot) && ctx.can_block() => Some(Stop::Fenced(slot)),
        _ => None,
    };
    let stop = match outcome {
        Ok(Pass::AsItIs) => (is_of_module && known.class.writes()).then(closing)??,
        Ok(Pass::Adapted) if dispatch::turn(known, state.gate.admits()) == Turn::IsRefused => return None,
        Ok(Pass::Adapted) => {
            state.gate.hold_caller(ctx, Shows::Anything, &[]);
            return Some(adapted::run(ctx, state, command));
        }
        Err(stop) => stop,
    };
    Some(match (acl::refusal_of_known(ctx, command), stop) {
        (Some(refusal), _) => ctx.reply_error(&refusal),
        // A command can wait only once.
        (None, Stop::Fenced(_)) if attempt == Attempt::Last => redirect::send_here(ctx, state, command),
        (None, Stop::Fenced(slot)) => wait::at_fence(ctx, state, slot, move |ctx, words| {
            // Another module could not block the client now.
            match is_of_module && state.gate.is_open() && state.slots.checker.serves(Span::One(slot)) {
                true => redirect::send_here(ctx, state, &words[1..]),
                false => data::again(state)(ctx, words),
            }
        }),
        (None, stop) => refuse(ctx, state, stop),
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
    if !state.gate.is_open() || transaction.span == Span::Empty && !transaction.is_unfit {
        return None;
    }
    let checker = &state.slots.checker;
    Some(
        match with_words(state, command, |checked| {
            (checker.runs(checked, Some(transaction.span)), checked.span())
        }) {
            (Err(stop), _) => refuse_transaction(ctx, state, stop, attempt),
            (Ok(_), Span::One(slot)) if !transaction.is_unfit => send_again(ctx, state, slot),
            (Ok(_), _) => ctx.reply_status("QUEUED"),
        },
    )
}

/// Answers an `EXEC` whose transaction the filter has discarded. Returns `None` unless the check was the reason.
pub fn answer_exec(ctx: &Ctx, state: &'static Serving) -> Option<Done> {
    let stop = state.clients.change(ctx.client_id(), |client| client.stopped_exec.take())?;
    state.gate.is_open().then(|| refuse_transaction(ctx, state, stop, Attempt::First))
}

/// The client hears of a fence only when it is over, so that it sends its transaction to the right group.
fn refuse_transaction(ctx: &Ctx, state: &'static Serving, stop: Stop, attempt: Attempt) -> Done {
    match stop {
        Stop::Fenced(slot) if attempt == Attempt::First && state.slots.checker.is_fenced(Span::One(slot)) => {
            wait::at_fence(ctx, state, slot, move |ctx, _| send_again(ctx, state, slot))
        }
        Stop::Fenced(slot) => send_again(ctx, state, slot),
        _ => refuse(ctx, state, stop),
    }
}

/// Tells the client where to send its whole transaction again. The client of a forwarding node follows no redirection.
fn send_again(ctx: &Ctx, state: &Serving, slot: u16) -> Done {
    match (state.slots.checker.admit(Span::One(slot)), &state.bridge.status().leader_addr) {
        (Err(stop @ (Stop::Foreign(_) | Stop::Down)), _) if state.gate.is_open() => refuse(ctx, state, stop),
        (_, Some(leader)) if !state.forwarding.nodes.has(ctx.client_id()) => {
            ctx.reply_error(&moved(slot, leader))
        }
        _ => ctx.reply_error(&errors::fenced(slot)),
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
