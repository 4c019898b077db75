//! Decides what a client is told when the check of the slot stops its command inside the module.

use super::{Admits, Turn, turn};
use crate::clients::Transaction;
use crate::command_table::{Known, Step};
use crate::slots::check::{CheckOutcome, Checker, Pass, Stop};
use crate::slots::span::Span;

/// What happens to a wrapped data command behind an open gate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Checked {
    /// It goes on as usual.
    Passes,
    /// The module runs its adapted form.
    Adapts,
    /// Its client waits until the fence around this slot has ended.
    Waits(u16),
    /// Its client is redirected to this node, because a command can wait only once.
    SendsHere,
    Refuses(Stop),
}

/// `outcome` is that of the check. `closing` gives the command's slot if a fence is about to be put around it, and the client
/// can be blocked. That fence waits for the writes of other modules, so no new one may begin.
pub fn checked(
    command: &Known,
    outcome: CheckOutcome,
    admits: Admits,
    has_waited: bool,
    closing: impl FnOnce() -> Option<u16>,
) -> Checked {
    let at_fence = |slot| if has_waited { Checked::SendsHere } else { Checked::Waits(slot) };
    match outcome {
        Ok(Pass::AsItIs) if is_of_other_module(command) && command.class.writes() => {
            closing().map_or(Checked::Passes, at_fence)
        }
        Ok(Pass::AsItIs) => Checked::Passes,
        Ok(Pass::Adapted) if turn(command, admits) == Turn::IsRefused => Checked::Passes,
        Ok(Pass::Adapted) => Checked::Adapts,
        Err(Stop::Fenced(slot)) => at_fence(slot),
        Err(stop) => Checked::Refuses(stop),
    }
}

/// Whether the client of a command that has waited at the fence around `slot` must send it again. Another module could not
/// block the client now. Any other command starts over inside the module.
pub fn is_sent_again(command: &Known, slot: u16, admits: Admits, checker: &Checker) -> bool {
    is_of_other_module(command) && admits.is_open() && checker.serves(Span::One(slot))
}

fn is_of_other_module(command: &Known) -> bool {
    command.is_foreign && command.step != Step::Once
}

/// The answer to a command of a transaction that is not executed, or to its `EXEC`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Discarded {
    /// `+QUEUED`.
    Queues,
    /// The client must send the whole transaction again: see [`destination`].
    SendsAgain(u16),
    /// The same when the fence around this slot has ended, so that the client is sent to the right group.
    Waits(u16),
    Refuses(Stop),
}

/// The answer to a data command of an aborted transaction. `check` gives the outcome of its check, and its slot. Returns
/// `None` if the check has no part in the abort.
pub fn aborted(
    transaction: &Transaction,
    admits: Admits,
    has_waited: bool,
    checker: &Checker,
    check: impl FnOnce() -> (CheckOutcome, Span),
) -> Option<Discarded> {
    if !admits.is_open() || transaction.span == Span::Empty && !transaction.is_unfit {
        return None;
    }
    Some(match check() {
        (Err(stop), _) => discarded(stop, has_waited, checker),
        (Ok(_), Span::One(slot)) if !transaction.is_unfit => Discarded::SendsAgain(slot),
        (Ok(_), _) => Discarded::Queues,
    })
}

/// The answer for a transaction that the check has stopped.
pub fn discarded(stop: Stop, has_waited: bool, checker: &Checker) -> Discarded {
    match stop {
        Stop::Fenced(slot) if !has_waited && checker.is_fenced(Span::One(slot)) => Discarded::Waits(slot),
        Stop::Fenced(slot) => Discarded::SendsAgain(slot),
        _ => Discarded::Refuses(stop),
    }
}

/// Where a client sends a transaction again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Destination<'s> {
    /// This group does not serve the slot, and the error for that says who does.
    OtherGroup(Stop),
    Leader(&'s str),
    /// The client is told to try again.
    SameNode,
}

/// `is_node`: the caller is a forwarding node, whose client follows no redirection.
pub fn destination<'s>(
    slot: u16,
    admits: Admits,
    checker: &Checker,
    leader: Option<&'s str>,
    is_node: bool,
) -> Destination<'s> {
    match (checker.admit(Span::One(slot)), leader) {
        (Err(stop @ (Stop::Foreign(_) | Stop::Down)), _) if admits.is_open() => Destination::OtherGroup(stop),
        (_, Some(leader)) if !is_node => Destination::Leader(leader),
        _ => Destination::SameNode,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clients::Clients;
    use crate::dispatch::tests::named;
    use crate::slots::Standing;
    use crate::slots::check::Layout;

    const SERVED: u16 = 0;
    const FENCED: u16 = 1;
    const FOREIGN: u16 = 2;

    fn checker() -> Checker {
        let standings = vec![Standing::Served, Standing::Fenced, Standing::Foreign];
        let checker = Checker::default();
        checker.adopt(&Clients::default(), Some(Layout { standings, ..Layout::default() }), false);
        checker
    }

    #[test]
    fn a_stopped_command_waits_once_at_a_fence_and_is_otherwise_refused() {
        let rows = [
            ("set", Err(Stop::Fenced(7)), Admits::All, false, Checked::Waits(7)),
            ("set", Err(Stop::Fenced(7)), Admits::All, true, Checked::SendsHere),
            ("get", Err(Stop::Foreign(7)), Admits::All, false, Checked::Refuses(Stop::Foreign(7))),
            ("flushall", Ok(Pass::Adapted), Admits::All, false, Checked::Adapts),
            ("flushall", Ok(Pass::Adapted), Admits::Reads, false, Checked::Passes),
            ("keys", Ok(Pass::Adapted), Admits::Reads, false, Checked::Adapts),
        ];
        for (name, outcome, admits, has_waited, expected) in rows {
            assert_eq!(checked(&named(name), outcome, admits, has_waited, || None), expected, "{name}");
        }
    }

    #[test]
    fn no_write_of_another_module_begins_before_a_fence() {
        let at = |name, closing| checked(&named(name), Ok(Pass::AsItIs), Admits::All, false, || closing);
        assert_eq!(at("m.set", Some(7)), Checked::Waits(7));
        assert_eq!(at("m.set", None), Checked::Passes);
        assert_eq!(["m.get", "set", "raft.once"].map(|name| at(name, Some(7))), [Checked::Passes; 3]);
        let after = |name, slot, admits| is_sent_again(&named(name), slot, admits, &checker());
        assert!(after("m.set", SERVED, Admits::All) && !after("set", SERVED, Admits::All));
        assert!(!after("m.set", FOREIGN, Admits::All) && !after("m.set", SERVED, Admits::Nothing));
    }

    #[test]
    fn an_aborted_transaction_is_sent_again_only_if_that_can_help() {
        let fit = Transaction { span: Span::One(SERVED), ..Transaction::default() };
        let unfit = Transaction { is_unfit: true, ..Transaction::default() };
        let (passes, fenced) = (Ok(Pass::AsItIs), |slot| Err(Stop::Fenced(slot)));
        let rows = [
            (fit, passes, Span::One(SERVED), false, Some(Discarded::SendsAgain(SERVED))),
            (fit, passes, Span::Empty, false, Some(Discarded::Queues)),
            (unfit, passes, Span::One(SERVED), false, Some(Discarded::Queues)),
            (fit, fenced(FENCED), Span::One(FENCED), false, Some(Discarded::Waits(FENCED))),
            (fit, fenced(FENCED), Span::One(FENCED), true, Some(Discarded::SendsAgain(FENCED))),
            (fit, fenced(SERVED), Span::One(SERVED), false, Some(Discarded::SendsAgain(SERVED))),
            (fit, Err(Stop::Down), Span::Any, false, Some(Discarded::Refuses(Stop::Down))),
            (Transaction::default(), passes, Span::One(SERVED), false, None),
        ];
        for (row, (transaction, outcome, span, has_waited, expected)) in rows.into_iter().enumerate() {
            let at = |admits| aborted(&transaction, admits, has_waited, &checker(), || (outcome, span));
            assert_eq!((at(Admits::All), at(Admits::NothingNow)), (expected, None), "row {row}");
        }
    }

    #[test]
    fn only_a_leader_sends_a_transaction_to_another_group() {
        let leader = Some("leader:1");
        let rows = [
            (FOREIGN, Admits::All, leader, true, Destination::OtherGroup(Stop::Foreign(FOREIGN))),
            (FOREIGN, Admits::Nothing, leader, false, Destination::Leader("leader:1")),
            (FENCED, Admits::All, leader, false, Destination::Leader("leader:1")),
            (SERVED, Admits::All, leader, true, Destination::SameNode),
            (SERVED, Admits::Nothing, None, false, Destination::SameNode),
        ];
        for (row, (slot, admits, leader, is_node, expected)) in rows.into_iter().enumerate() {
            assert_eq!(destination(slot, admits, &checker(), leader, is_node), expected, "row {row}");
        }
    }
}
