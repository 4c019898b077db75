//! Asks `frontend/slots/check/` about the commands of clients.

use crate::redis::clients::{Serving, slots};
use crate::redis::sys::callbacks::filter::Filtered;
use crate::redis::sys::{api, output};
use redisraft_frontend::clients::Client;
use redisraft_frontend::command_table::Known;
use redisraft_frontend::slots::check::{CheckOutcome, Pass, Stop, is_checked_on_arrival};
use redisraft_frontend::slots::span::Span;

#[inline(always)]
pub fn arrives(state: &Serving, command: &Filtered, known: &Known, id: u64, record: &Client) -> CheckOutcome {
    // The cluster may be a group by the time of `EXEC`.
    if record.transaction.is_some() && known.rule.is_some() && !state.slots.is_group() {
        state.clients.change(id, |client| client.queue(|it| it.is_unfit |= api::is_in_transaction(id)));
    }
    match state.slots.checker.is_on() {
        true => check(state, command, known, id, record),
        false => Ok(Pass::AsItIs),
    }
}

fn check(state: &Serving, command: &Filtered, known: &Known, id: u64, record: &Client) -> CheckOutcome {
    let checker = &state.slots.checker;
    let is_queuing = record.transaction.is_some_and(|it| it.is_aborted || api::is_in_transaction(id));
    // The source of an import selects databases like a client.
    if !state.roles.is_member()
        || state.is_importing.get()
        || !is_checked_on_arrival(known, state.gate.leads(), is_queuing)
    {
        return Ok(Pass::AsItIs);
    }
    slots::with_filtered(state, known, command, |checked| {
        if !is_queuing {
            if known.is_script && !output::is_yielding() {
                checker.begins(checked);
            }
            return checker.arrives(checked, None);
        }
        let mut transaction = state.clients.get(id).transaction;
        let outcome = checker.arrives(checked, transaction.as_mut());
        state.clients.change(id, |client| client.transaction = transaction);
        outcome
    })
}

/// Why the `EXEC` of this client must not run.
pub fn exec(state: &Serving, command: &Filtered, record: &Client) -> Option<Stop> {
    let checker = Some(&state.slots.checker).filter(|checker| checker.is_on())?;
    let conditions = if command.count() > 1 { slots::span_of(state, &command.words()) } else { Span::Empty };
    checker.exec(record, conditions, output::is_yielding()).err()
}
