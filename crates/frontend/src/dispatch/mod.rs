//! Decides whether and how each command runs, and what its reply must wait for at the gate (`frontend/gate/`).
//!
//! The inputs are the command, the record of its client, what the gate admits, and [`Fact`]s. The filter asks
//! [`dispatch`] when a command arrives. The server may run the command later, and a second function decides at that
//! moment:
//!
//! | the command | is decided by |
//! |---|---|
//! | was wrapped in `RAFT`, and runs now | [`turn`], and then [`wrapped`] |
//! | was blocked by the module, and a key is ready or its time is up | [`blocking`] |
//! | is `EXEC`, which runs the queued commands without the filter seeing them again | [`exec`] |
//! | was left to a paused server | [`postponed`] |
//! | arrives while the server reads input during a slow command inside the module | [`while_busy`] |
//!
//! The module also answers some commands that touch no data: see [`local`]. For a command that fails its slot check
//! inside the module, see [`stopped`].
//!
//! Invariants, which a test checks for all combinations of the inputs:
//!
//! * D1: For a command that is left to the server, the gate is told of everything that the reply may reveal, and
//!   possibly of more. A watch counts as revealing anything.
//! * D2: A data command is left to the server only while the gate is open, and only if the server cannot run it later,
//!   unnoticed, at a moment when the module would refuse it.
//! * D3: A command that is refused, by the module or because the server is busy, is not held.
//! * D4: A transaction is all or nothing. The module never refuses a command after the server has queued it, and no
//!   command of an aborted transaction is executed.
//! * D5: A command that fails its slot check is never left to the server.
//! * D6: The reply to a message waits for its commit, unless the leader's own client has sent it outside a transaction.

pub mod blocking;
pub mod expiring_reads;
pub mod local;
pub mod pipelined_reads;
pub mod recording;
pub mod refusals;
pub mod reviewed;
pub mod routing;
pub mod stopped;
pub mod timeouts;
pub mod unblock;
pub mod wrapped;

use crate::clients::Client;
use crate::clients::pause::Ending;
use crate::command_table::{Class, Known, Step};
use crate::gate::{Admits, Shows};

/// A fact about the server, the client or the words of the command. Some cost a call of the server, so they are asked
/// for one by one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fact {
    /// The server shows who sends a command, and filters a command only once. Redis 7.0 does neither.
    ShowsSenders,
    /// The server is in no cluster, and is a plain replica of another one.
    IsImporting,
    /// A user's `CLIENT PAUSE` is in force, so the server may postpone the command until this node no longer leads.
    IsPaused,
    /// The command arrives in the middle of another one. The server refuses it, or postpones it.
    IsBusy,
    /// A command is running, be it inside the module.
    IsInCommand,
    RunsScript,
    /// The leader's disk or the followers' servers are so far behind that writers are held back.
    IsBehind,
    /// The server has the client between `MULTI` and `EXEC`.
    IsQueuing,
    /// Forwarding claims the command: see [`crate::forwarding`].
    IsForwarded,
    /// The client is a node or a gateway that forwards commands.
    IsNode,
    /// The count of this message must include subscribers at other servers: see [`crate::registry`].
    CountsOthers,
    /// The module refuses the command with these words, whoever sends it.
    IsUnsupported,
    /// The client's user lacks a right to the command.
    IsDenied,
    /// The command carries a script that would keep its writes out of the log.
    HidesWrites,
    /// The server would replicate the command wrongly, so the module must run it.
    ReplicatesWrongly,
    /// A command of class [`Class::Blocking`] may wait with these options.
    Blocks,
    /// Time alone can end that wait, which might be while the gate is sealed.
    IsServedByTime,
    /// The check of its slot stops the command of a client: see [`crate::slots::check`].
    IsStopped,
    /// That check lets the command run only inside the module.
    IsAdapted,
    /// The command would take a job before a hand-over: see [`crate::clients::workers`].
    IsWithheld,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The server runs the command as it came.
    Native(Shows),
    /// The same, and it may block the client on keys.
    Blocks(Shows),
    /// The server queues the command. The reply to `EXEC` shows this as well.
    Queues(Shows),
    /// The command is wrapped. With `denies_oom` the server refuses the wrapper when its memory is full.
    Wraps { denies_oom: bool },
    /// The server's transaction is discarded, the record is aborted, and the command is wrapped.
    Aborts,
    /// The module refuses the command. In a transaction it makes the server refuse it.
    Refuses,
    /// The server will refuse the command itself.
    Fails,
    /// The command belongs to an import, of which the gate knows nothing.
    Imports,
}

const WRAPS: Verdict = Verdict::Wraps { denies_oom: false };

/// The verdict on a command that arrives. `client` is `None` if a script or a module sends it: the gate then holds their
/// caller, and sees their effects in the stream.
#[inline]
pub fn dispatch(
    command: &Known,
    client: Option<&Client>,
    admits: Admits,
    is: impl Fn(Fact) -> bool,
) -> Verdict {
    if command.class.is_data() && is(Fact::IsImporting) {
        return Verdict::Imports;
    }
    let queues = client.filter(|client| client.transaction.is_some());
    if let Some(verdict) = queues.and_then(|client| aborted(command, client, admits, &is)) {
        return verdict;
    }
    if is(Fact::IsForwarded) {
        return WRAPS;
    }
    if !command.is_plain && is(Fact::IsUnsupported) {
        return Verdict::Refuses;
    }
    if is(Fact::IsStopped) {
        return if queues.is_some() && is(Fact::IsQueuing) { Verdict::Aborts } else { WRAPS };
    }
    if client.is_none() && runs_inside(command, admits, &is) {
        return Verdict::Native(command.shows);
    }
    let verdict = route(command, admits, |fact| match fact {
        Fact::ShowsSenders => client.is_some() && is(fact),
        Fact::IsQueuing => queues.is_some() && is(fact),
        _ => is(fact),
    });
    let follows_pause = queues.and_then(|client| client.transaction).is_some_and(|it| it.pauses);
    let may_need_module = command.is_script || matches!(verdict, Verdict::Wraps { .. });
    match verdict {
        _ if follows_pause && command.class.writes() && may_need_module => Verdict::Refuses,
        _ if queues.is_some() => refused_when_queued(command, verdict, &is).unwrap_or(verdict),
        // A retry takes no memory.
        Verdict::Wraps { .. } if command.step == Step::Once => WRAPS,
        _ => verdict,
    }
}

/// A shortcut for most commands of a leader's clients. If it holds, and neither forwarding, a slot nor a hand-over claims the
/// command, then [`dispatch`] would leave the command to the server, and [`postponed`] would return `None`.
#[inline(always)]
pub fn is_ordinary(command: &Known, client: &Client, admits: Admits, is: impl Fn(Fact) -> bool) -> bool {
    command.is_plain
        && client.transaction.is_none()
        && admits == Admits::All
        && is(Fact::ShowsSenders)
        && !(is(Fact::IsImporting) || is(Fact::IsBusy) || is(Fact::IsPaused))
        && !(command.may_need_plan && is(Fact::ReplicatesWrongly))
}

/// A node that does not lead answers as a replica of a Redis Cluster does: the first command that needs the leader aborts
/// the transaction, and the module answers up to its end.
fn aborted(command: &Known, client: &Client, admits: Admits, is: impl Fn(Fact) -> bool) -> Option<Verdict> {
    let is_left_to_server = match command.step {
        // Redis 7.0 filters a wrapped command again after a pause.
        Step::Quit | Step::Reset | Step::Wrapper => true,
        // The server refuses any command during a slow script, and a refused `EXEC` ends a transaction.
        Step::Exec | Step::Discard => is(Fact::IsInCommand),
        _ => command.class == Class::Unknown,
    };
    let is_misplaced = !admits.leads() && command.class.is_data() && command.step != Step::Multi;
    if is_left_to_server {
        None
    } else if (client.is_aborted() || is_misplaced) && is(Fact::IsQueuing) {
        Some(Verdict::Aborts)
    } else {
        client.is_aborted().then_some(WRAPS)
    }
}

fn runs_inside(command: &Known, admits: Admits, is: impl Fn(Fact) -> bool) -> bool {
    let may_run = match command.class {
        // The server answers a script's `WAIT` at once, and would refuse it `RAFT`.
        Class::Wait => is(Fact::RunsScript),
        class => class.is_data() && !hides_writes(command, &is),
    };
    may_run && admits.is_open() && is(Fact::ShowsSenders)
}

fn hides_writes(command: &Known, is: impl Fn(Fact) -> bool) -> bool {
    !command.is_plain && matches!(command.class, Class::Read | Class::Write) && is(Fact::HidesWrites)
}

/// The server would queue a wrapper without looking at the command in it. A command that would be refused in the middle of
/// `EXEC` is therefore refused now, and by the server itself, which then discards the transaction.
fn refused_when_queued(command: &Known, verdict: Verdict, is: impl Fn(Fact) -> bool) -> Option<Verdict> {
    let is_wrapped = matches!(verdict, Verdict::Wraps { .. });
    match command.class {
        Class::Shutdown => Some(Verdict::Fails),
        _ if is_wrapped && hides_writes(command, &is) => Some(Verdict::Refuses),
        Class::Publish | Class::Cluster | Class::ReadonlyMode => is(Fact::IsDenied).then_some(Verdict::Fails),
        Class::Transaction => None,
        _ => (is_wrapped && is(Fact::IsDenied)).then_some(Verdict::Fails),
    }
}

#[inline]
fn route(command: &Known, admits: Admits, is: impl Fn(Fact) -> bool) -> Verdict {
    match command.class {
        Class::Read | Class::Write | Class::Blocking { .. } => data(command, admits, is),
        Class::Wait => WRAPS,
        Class::Transaction if command.takes_job && is(Fact::IsWithheld) => WRAPS,
        // A local client's `PUBLISH` normally waits for nothing. Only the wrapper slows down a client that floods the
        // stream with messages.
        Class::Publish if admits.is_open() && (is(Fact::IsBehind) || is(Fact::IsPaused)) => WRAPS,
        Class::Publish if admits.is_open() && is(Fact::CountsOthers) => WRAPS,
        // D6. While no majority can write, the wrapper or `EXEC` refuses the message.
        Class::Publish if is(Fact::IsQueuing) => Verdict::Queues(Shows::Anything),
        Class::Publish if is(Fact::IsNode) => match admits {
            Admits::All => Verdict::Native(Shows::Anything),
            _ => WRAPS,
        },
        // Behind the seal the command waits. Redis 7.0 filters it again afterwards. Newer servers do not, so it must
        // already be wrapped in case another node leads by then.
        Class::Transaction if !(admits.is_open() || admits.leads() && !is(Fact::ShowsSenders)) => WRAPS,
        _ if command.shows != Shows::Nothing && is(Fact::IsQueuing) => Verdict::Queues(command.shows),
        _ => Verdict::Native(command.shows),
    }
}

#[inline]
fn data(command: &Known, admits: Admits, is: impl Fn(Fact) -> bool) -> Verdict {
    let writes = command.class.writes();
    // At `EXEC` the server checks the flags of the queued commands, so that half a transaction never runs. A node that
    // does not lead must redirect even if its own memory is full.
    let wrap = Verdict::Wraps { denies_oom: writes && command.denies_oom && admits.leads() };
    // A pause of writes may let a script run, depending on flags that only the server knows.
    let would_be_postponed = || writes && !command.is_script && is(Fact::IsPaused);
    if !admits.is_open()
        || command.is_foreign
        || is(Fact::IsAdapted)
        || (command.takes_job || command.is_script) && is(Fact::IsWithheld)
        || !is(Fact::ShowsSenders)
        || is(Fact::IsBusy)
        || would_be_postponed()
        || hides_writes(command, &is)
        || (!command.is_plain || command.may_need_plan) && is(Fact::ReplicatesWrongly)
    {
        return wrap;
    }
    if is(Fact::IsQueuing) {
        return Verdict::Queues(command.shows);
    }
    let blocks = matches!(command.class, Class::Blocking { .. }) && is(Fact::Blocks);
    if writes && admits == Admits::Reads || blocks && is(Fact::IsServedByTime) {
        wrap
    } else if blocks {
        Verdict::Blocks(command.shows)
    } else {
        Verdict::Native(command.shows)
    }
}

/// The verdict on a client's command that arrives while another yields inside the module. The server refuses it, or
/// postpones it. Only Redis 7.0 then filters it again.
pub fn while_busy(command: &Known, is: impl Fn(Fact) -> bool) -> Verdict {
    match command.class.is_data() && command.class != Class::Transaction {
        true if is(Fact::ShowsSenders) => WRAPS,
        true => Verdict::Native(Shows::Nothing),
        false if is(Fact::IsStopped) => WRAPS,
        false => Verdict::Native(command.shows),
    }
}

fn may_be_postponed(admits: Admits, is: impl Fn(Fact) -> bool) -> bool {
    admits.is_open() && is(Fact::IsPaused) && is(Fact::ShowsSenders)
}

/// For a command that was left to the server: if a pause may postpone it, how it ends should the leadership end first.
/// `slot` gives the slot of its first key.
#[inline]
pub fn postponed(
    command: &Known,
    client: &Client,
    admits: Admits,
    is: impl Fn(Fact) -> bool,
    slot: impl FnOnce() -> u16,
) -> Option<Ending> {
    let needs_leader = command.class.is_data() || command.step == Step::Pause;
    (needs_leader && may_be_postponed(admits, is)).then(|| {
        match command.class == Class::Transaction || client.transaction.is_some() {
            true => Ending::Disconnect,
            false => Ending::Redirect(slot()),
        }
    })
}

/// What happens to an `EXEC`. It ends the transaction in the record in any case.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exec {
    /// The server runs it, now or after a pause, and the reply is held.
    Runs { shows: Shows, may_be_postponed: bool },
    /// The server answers `-EXECABORT` during a slow script, which must not wait: this client may be the one to end the
    /// script. As the reply is not held, the server's transaction is discarded first.
    IsBusy,
    /// The server's transaction is discarded, and the module says why.
    IsDenied,
    /// The server discards it because of its arguments, or it belongs to an import.
    IsLeft,
}

/// The verdict on an `EXEC`. Newer servers take conditions on keys as its arguments, and `command` is unknown to the others.
pub fn exec(
    command: &Known,
    has_arguments: bool,
    client: &Client,
    admits: Admits,
    is: impl Fn(Fact) -> bool,
) -> Exec {
    if is(Fact::IsBusy) && is(Fact::RunsScript) {
        return Exec::IsBusy;
    }
    let Some(mut transaction) = client.transaction else {
        // The module may have missed a `MULTI`.
        return Exec::Runs { shows: Shows::Anything, may_be_postponed: false };
    };
    if has_arguments && command.class == Class::Unknown || is(Fact::IsImporting) {
        return Exec::IsLeft;
    }
    if client.watches || has_arguments {
        transaction.add(Class::Read, Shows::Anything);
    }
    // Clients are paused during a hand-over, and the transaction must not run when that pause ends.
    if transaction.has_data
        && !matches!(admit(transaction.shows, transaction.writes, admits), Turn::Executes(_))
    {
        return Exec::IsDenied;
    }
    if is(Fact::IsStopped) {
        return Exec::IsDenied;
    }
    let may_be_postponed = may_be_postponed(admits, is);
    Exec::Runs { shows: transaction.shows, may_be_postponed }
}

/// What happens to a wrapped data command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Turn {
    /// It is executed now, and the reply is held.
    Executes(Shows),
    /// No majority can write, so it is not executed.
    IsRefused,
    /// See [`wrapped::elsewhere`].
    Elsewhere,
}

/// Whether the gate admits a wrapped command.
pub fn turn(command: &Known, admits: Admits) -> Turn {
    match command.class {
        // The filter has wrapped the message to make its client wait.
        Class::Publish => admit(Shows::Anything, true, admits),
        // The module answers with the number of nodes that have the client's earlier writes, whose replies leave first.
        Class::Wait => admit(Shows::Keys, false, admits),
        class => admit(command.shows, class.writes(), admits),
    }
}

fn admit(shows: Shows, writes: bool, admits: Admits) -> Turn {
    match admits {
        Admits::Nothing | Admits::NothingNow => Turn::Elsewhere,
        Admits::Reads if writes => Turn::IsRefused,
        Admits::Reads | Admits::All => Turn::Executes(shows),
    }
}

#[cfg(test)]
mod tests;
