//! Checks whether this group serves the slot of a command's keys. `frontend/dispatch/` acts on the result.
//!
//! Invariants:
//!
//! * S1: A command on a key is executed only if its slot is served at that position of the replication stream.
//! * S8: On a group no command of a client reaches another database than 0.
//!
//! Some commands run later than the filter sees them, or without a client:
//!
//! | the command | keeps S1 by |
//! |---|---|
//! | is wrapped in `RAFT`, also after a wait or as a read on a follower | [`Checker::runs`] |
//! | is queued | [`Checker::exec`], from the slot in the client's record |
//! | is a script's or another module's | [`Checker::inside`] |
//! | is `WATCH` | [`Checker::adopt`], because the server never touches a missing key that has moved |
//! | is blocked on keys | the end of its wait, unless [`Checker::serves`] them |
//! | is postponed by a pause, or is running in another module | the fence, which waits until the command has run |

use super::Standing;
use super::rules::{Breach, Rule};
use super::span::Span;
use crate::clients::{Client, Clients, Transaction};
use crate::command_table::{Class, Known, Step};
use redisraft_model::settings::SlotRules;
use std::cell::{Cell, RefCell};

/// What the check needs of a map.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Layout {
    /// One for each slot, or none if the map cannot be read.
    pub standings: Vec<Standing>,
    pub is_moving: bool,
    pub has_foreign_keys: bool,
}

/// A command as the check sees it.
pub trait Command {
    fn known(&self) -> &Known;
    fn words(&self) -> Vec<&[u8]>;
    fn for_each_key(&self, visit: impl FnMut(&[u8]));
    /// Whether it stands inside a `RAFT.ONCE`.
    fn is_once(&self) -> bool;

    #[inline]
    fn span(&self) -> Span {
        let mut span = Span::Empty;
        self.for_each_key(|key| span = span.with(Span::of_key(key)));
        span
    }
}

/// Why a command is not executed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stop {
    Breaks(Breach),
    Fenced(u16),
    Foreign(u16),
    /// This group serves no slot: it has no map yet, cannot read it, or was restored.
    Down,
    /// A flush would delete half of a move.
    Moving,
    /// An `EXEC` whose commands were not all checked, or that the server would postpone.
    Unchecked,
    /// An `EXEC` whose watched keys another group may have changed.
    WatchLost,
}

/// How a command runs that is not stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pass {
    AsItIs,
    /// The module runs it: a flush for database 0 alone, a listing without the keys of other groups.
    Adapted,
}

pub type CheckOutcome = Result<Pass, Stop>;

#[derive(Default)]
pub struct Checker {
    /// Whether anything is checked. Otherwise a command pays only for this flag.
    is_on: Cell<bool>,
    rules: Cell<SlotRules>,
    /// The cluster is to become a group by itself, and serves no key before.
    awaits_map: Cell<bool>,
    /// The group has left its deployment, so it exchanges no messages with the others.
    has_left: Cell<bool>,
    layout: RefCell<Option<Layout>>,
    /// The slot of the last script or transaction that has begun.
    declared: Cell<Span>,
    breaches: [Cell<u64>; Breach::COUNT],
}

impl Checker {
    #[inline]
    pub fn is_on(&self) -> bool {
        self.is_on.get()
    }

    pub fn is_group(&self) -> bool {
        self.layout.borrow().is_some()
    }

    pub fn has_left(&self) -> bool {
        self.has_left.get()
    }

    pub fn set_has_left(&self, has_left: bool) {
        self.has_left.set(has_left);
    }

    pub fn breaches(&self, breach: Breach) -> u64 {
        self.breaches[breach as usize].get()
    }

    /// Checks that this cluster may become a group without breaking the programs that it has seen.
    pub fn check_clients(&self) -> Result<(), String> {
        let counted =
            Breach::REFUSED_BY_GROUPS.into_iter().map(|(breach, what)| (self.breaches(breach), what));
        let counted = counted.filter(|(count, _)| *count > 0).map(|(count, what)| format!("{count} {what}"));
        match Vec::from_iter(counted).join(", ") {
            counted if counted.is_empty() || self.is_group() => Ok(()),
            counted => Err(format!(
                "a group would refuse commands that this leader has counted since its start ({counted}): change the \
                 programs that send them (docs/slots.md), then add FORCE"
            )),
        }
    }

    pub fn configure(&self, clients: &Clients, rules: SlotRules, awaits_map: bool) {
        self.rules.set(rules);
        self.awaits_map.set(awaits_map);
        self.switch(clients);
    }

    /// Takes a new map. `has_missed_fence`: a slot may have left and come back since the last one. Returns whether
    /// a slot has ceased to be served, if only for a time.
    pub fn adopt(&self, clients: &Clients, layout: Option<Layout>, has_missed_fence: bool) -> bool {
        let has_lost = match self.layout.replace(layout) {
            Some(before) => (0..)
                .zip(before.standings)
                .any(|(slot, was)| was == Standing::Served && self.standing(slot) != was),
            None => !self.serves(Span::Any),
        };
        let has_lost = has_lost || has_missed_fence;
        self.switch(clients);
        if has_lost {
            let is_lost = |slot| has_missed_fence || !self.serves(Span::One(slot));
            clients.change_all(|client| client.watched.meets(is_lost).then(|| client.has_lost_watch = true));
        }
        has_lost
    }

    fn switch(&self, clients: &Clients) {
        let is_on = self.rules.get() != SlotRules::Off || self.awaits_map.get() || self.is_group();
        if !self.is_on.replace(is_on) && is_on {
            self.declared.set(Span::Any);
            clients.change_all(|client| {
                client.transaction.as_mut().filter(|it| !it.is_aborted).map(|it| it.span = Span::Any)
            });
        }
    }

    #[inline]
    fn standing(&self, slot: u16) -> Standing {
        match &*self.layout.borrow() {
            Some(layout) => layout.standings.get(usize::from(slot)).copied().unwrap_or(Standing::Suspended),
            None if self.awaits_map.get() => Standing::Suspended,
            None => Standing::Served,
        }
    }

    /// Why these keys are not served, if they are not.
    #[inline]
    pub fn admit(&self, span: Span) -> Result<(), Stop> {
        let is_whole = |layout: &Layout| layout.standings.iter().all(|it| *it == Standing::Served);
        match span {
            Span::Empty => Ok(()),
            Span::One(slot) => match self.standing(slot) {
                Standing::Served => Ok(()),
                Standing::Fenced => Err(Stop::Fenced(slot)),
                Standing::Foreign => Err(Stop::Foreign(slot)),
                Standing::Suspended => Err(Stop::Down),
            },
            Span::Any if self.standing(0) == Standing::Suspended => Err(Stop::Down),
            Span::Any => self.layout.borrow().iter().all(is_whole).then_some(()).ok_or(Stop::Unchecked),
        }
    }

    pub fn serves(&self, span: Span) -> bool {
        self.admit(span).is_ok()
    }

    pub fn is_fenced(&self, span: Span) -> bool {
        matches!(self.admit(span), Err(Stop::Fenced(_)))
    }

    /// Whether a listing shows this key. Without the fenced ones a scan could miss a key that never moves.
    pub fn lists(&self, key: &[u8]) -> bool {
        matches!(self.admit(Span::of_key(key)), Ok(()) | Err(Stop::Fenced(_)))
    }

    /// A group lets a script use any key that it serves, as Redis Cluster does.
    fn judge(&self, breach: Option<Breach>, counts: bool) -> Result<(), Stop> {
        let Some(breach) = breach else { return Ok(()) };
        self.breaches[breach as usize].set(self.breaches(breach) + u64::from(counts));
        match self.rules.get() == SlotRules::Enforce || self.is_group() && breach != Breach::UndeclaredKey {
            true => Err(Stop::Breaks(breach)),
            false => Ok(()),
        }
    }

    /// Checks and counts a client's command that arrives, and notes it in the transaction that it joins.
    #[inline]
    pub fn arrives(&self, command: &impl Command, transaction: Option<&mut Transaction>) -> CheckOutcome {
        let Some(transaction) = transaction else { return self.check(command, None, true) };
        let outcome = self.check(command, Some(transaction.span), true);
        match outcome {
            Err(Stop::Breaks(_) | Stop::Moving) => transaction.is_unfit = true,
            _ => transaction.span = transaction.span.with(command.span()),
        }
        transaction.flushes |= command.known().rule.is_some_and(Rule::flushes);
        outcome
    }

    /// Checks a wrapped command when it runs. `aborted` is the slot of its transaction, if the module answers that.
    pub fn runs(&self, command: &impl Command, aborted: Option<Span>) -> CheckOutcome {
        self.check(command, aborted, false)
    }

    #[inline]
    fn check(&self, command: &impl Command, queued: Option<Span>, counts: bool) -> CheckOutcome {
        let (known, span) = (command.known(), command.span());
        let is_crossing = match (queued, span) {
            (Some(Span::One(earlier)), Span::One(slot)) => earlier != slot,
            _ => span == Span::Any,
        };
        let breach = breach_of(command).or(is_crossing.then_some(Breach::CrossSlot));
        self.judge(breach, counts)?;
        self.admit(span)?;
        self.admit_message(command)?;
        self.over_all_keys(known, queued.is_some())
    }

    /// Checks a wrapped command inside `EXEC`. This stops only what the filter could not see when it was queued.
    pub fn in_exec(&self, command: &impl Command) -> CheckOutcome {
        self.judge(breach_of(command).filter(|_| self.is_group()), false)?;
        self.each_key(command)
    }

    /// The command is about to run. Only a script is bound to the slot of its keys.
    pub fn begins(&self, command: &impl Command) {
        self.declared.set(if command.known().is_script { command.span() } else { Span::Any });
    }

    /// Checks and counts a command of a script or another module. `is_declared`: it belongs to the script that
    /// [`Checker::begins`] was last told of.
    pub fn inside(&self, command: &impl Command, is_declared: bool) -> CheckOutcome {
        if command.known().is_script && !is_declared {
            self.begins(command);
        }
        let declared = self.declared.get();
        let is_undeclared = is_declared && declared.with(command.span()) != declared;
        let flushes_all = command.known().rule == Some(Rule::FlushAll);
        let breach = breach_of(command).or(flushes_all.then_some(Breach::Database));
        self.judge(breach.or(is_undeclared.then_some(Breach::UndeclaredKey)), true)?;
        self.each_key(command)
    }

    /// A group that has left or is suspended passes no message on. The channel is then checked like a key, in a slot
    /// that the group does not serve.
    #[inline]
    fn admit_message(&self, command: &impl Command) -> Result<(), Stop> {
        let is_apart = || self.has_left() || self.is_group() && self.standing(0) == Standing::Suspended;
        if command.known().class != Class::Publish || !is_apart() {
            return Ok(());
        }
        self.admit(command.words().get(1).map_or(Span::Empty, |channel| Span::of_key(channel)))
    }

    fn each_key(&self, command: &impl Command) -> CheckOutcome {
        let mut result = self.admit_message(command);
        command.for_each_key(|key| result = result.and(self.admit(Span::of_key(key))));
        result.and_then(|()| self.over_all_keys(command.known(), false))
    }

    /// A queued flush or listing is always wrapped, because a move may begin before its `EXEC`.
    #[inline]
    fn over_all_keys(&self, known: &Known, is_queued: bool) -> CheckOutcome {
        let Some(rule @ (Rule::FlushAll | Rule::FlushDb | Rule::ListsKeys)) = known.rule else {
            return Ok(Pass::AsItIs);
        };
        let Some(layout) = &*self.layout.borrow() else { return Ok(Pass::AsItIs) };
        let is_ignored = known.class == Class::Local;
        match rule {
            Rule::FlushAll if is_ignored => Err(Stop::Breaks(Breach::Database)),
            _ if rule.flushes() && layout.is_moving => Err(Stop::Moving),
            _ if is_ignored => Ok(Pass::AsItIs),
            _ if self.standing(0) == Standing::Suspended => Err(Stop::Down),
            Rule::ListsKeys if layout.has_foreign_keys => Ok(Pass::Adapted),
            _ if rule == Rule::FlushAll || is_queued => Ok(Pass::Adapted),
            _ => Ok(Pass::AsItIs),
        }
    }

    /// Checks an `EXEC` that is about to run. `conditions` are the keys among its own arguments. `is_busy`: the server
    /// postpones it until another module's command is over, and a fence may come first.
    pub fn exec(&self, client: &Client, conditions: Span, is_busy: bool) -> Result<(), Stop> {
        let Some(transaction) = client.transaction else { return Ok(()) };
        let span = transaction.span.with(conditions);
        if !is_busy {
            self.declared.set(span);
        }
        self.judge((span == Span::Any && span != transaction.span).then_some(Breach::CrossSlot), true)?;
        match &*self.layout.borrow() {
            _ if client.has_lost_watch => Err(Stop::WatchLost),
            Some(_) if transaction.is_unfit || is_busy => Err(Stop::Unchecked),
            Some(layout) if transaction.flushes && layout.is_moving => Err(Stop::Moving),
            _ => self.admit(span),
        }
    }

    /// What the `EXEC` of an aborted transaction says in place of `-EXECABORT`. A slot that has stayed counts as fenced,
    /// because the library takes a second redirection to the same node for a loop.
    pub fn aborted_exec(&self, client: &Client) -> Option<Stop> {
        let transaction = client.transaction.filter(|it| !it.is_unfit)?;
        let Span::One(slot) = transaction.span else { return None };
        (self.is_group() && client.library.reads_only_exec())
            .then(|| self.admit(transaction.span).err().unwrap_or(Stop::Fenced(slot)))
    }
}

#[inline]
fn breach_of(command: &impl Command) -> Option<Breach> {
    if command.is_once() && command.span() == Span::Empty {
        return Some(Breach::OnceWithoutKeys);
    }
    command.known().rule?.breach(&command.words())
}

/// Whether a client's command is checked when it arrives. A node that does not lead sends data commands to its leader,
/// or checks them when it reads.
#[inline]
pub fn is_checked_on_arrival(known: &Known, leads: bool, is_queuing: bool) -> bool {
    match known.step {
        Step::Exec => false,
        Step::Watch if is_queuing => false, // the server refuses it, and goes on with the transaction
        _ => leads || known.class == Class::Local && known.rule.is_some(),
    }
}

#[cfg(test)]
mod tests;
