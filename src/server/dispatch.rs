//! Decides how a client's command runs, and what the gate is told about its reply.
//!
//! The filter asks when the command arrives. A command that it wraps in `RAFT` is decided by [`wrapped`] at the moment
//! at which the server runs it. Refusals, forwarding and the rewriting of administrative commands come before this.
//!
//! Invariants, which a test checks for all combinations of the inputs:
//!
//! * D1: A command that is left to the server is reported with at least what its reply may show.
//! * D2: A data command is left to the server only while the gate is open, and only if it will not run unseen later
//!   where it should have been refused.
//! * D3: A command that is refused, by the module or because the server is busy, is not held.

use super::commands::{Class, Known};
use super::gate::Shows;

/// What the gate admits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admits {
    /// This node does not lead.
    Nothing,
    /// It hands its leadership over. Clients are paused.
    NothingNow,
    /// No majority can write.
    Reads,
    All,
}

impl Admits {
    pub fn leads(self) -> bool {
        self != Admits::Nothing
    }

    pub fn is_open(self) -> bool {
        matches!(self, Admits::Reads | Admits::All)
    }
}

/// A fact about the server, the client or the words of the command. Some cost a call of the server, so they are asked
/// for one by one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fact {
    /// The server shows who sends a command, and filters a command only once. Redis 7.0 does neither.
    RunsNatively,
    /// A user's `CLIENT PAUSE` is in force, so the server may postpone the command.
    IsPaused,
    /// The command arrives in the middle of another one. The server refuses it, or postpones it.
    IsBusy,
    /// The leader's disk is so far behind that the stream is not read.
    IsBehind,
    /// The client is between `MULTI` and `EXEC`.
    IsQueuing,
    /// The module must run the command itself: the server would replicate it wrongly, or it is a script that hides writes.
    NeedsModule,
    /// A command of class [`Class::Blocking`] may wait with these options.
    Blocks,
    /// Time alone can end that wait, which might be while the gate is sealed.
    IsServedByTime,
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
}

/// The verdict on a command of a connected client.
#[inline]
pub fn dispatch(command: &Known, admits: Admits, is: impl Fn(Fact) -> bool) -> Verdict {
    let left_alone = || match command.shows != Shows::Nothing && is(Fact::IsQueuing) {
        true => Verdict::Queues(command.shows),
        false => Verdict::Native(command.shows),
    };
    match command.class {
        Class::Read | Class::Write | Class::Blocking { .. } => data(command, admits, is),
        Class::Wait => Verdict::Wraps { denies_oom: false },
        // Nothing waits for a message, so nothing else would slow down a client that fills the stream with them.
        Class::Publish if admits.is_open() && (is(Fact::IsBehind) || is(Fact::IsPaused)) => {
            Verdict::Wraps { denies_oom: false }
        }
        // Behind the seal the command waits. Redis 7.0 filters it again afterwards. Newer servers do not, so it must
        // already be wrapped in case another node leads by then.
        Class::Transaction if !(admits.is_open() || admits.leads() && !is(Fact::RunsNatively)) => {
            Verdict::Wraps { denies_oom: false }
        }
        _ => left_alone(),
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
        || !is(Fact::RunsNatively)
        || is(Fact::IsBusy)
        || would_be_postponed()
        || is(Fact::NeedsModule)
    {
        return wrap;
    }
    if is(Fact::IsQueuing) {
        return Verdict::Queues(command.shows);
    }
    let blocks = matches!(command.class, Class::Blocking { .. }) && is(Fact::Blocks);
    match () {
        _ if writes && admits == Admits::Reads || blocks && is(Fact::IsServedByTime) => wrap,
        _ if blocks => Verdict::Blocks(command.shows),
        _ => Verdict::Native(command.shows),
    }
}

/// What happens to a wrapped data command, or to an `EXEC`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Turn {
    /// It is executed now, and the reply is held.
    Executes(Shows),
    /// No majority can write, so it is not executed.
    IsRefused,
    /// See [`super::routing::elsewhere`].
    Elsewhere,
}

/// The verdict on a wrapped command.
pub fn wrapped(command: &Known, admits: Admits) -> Turn {
    match command.class {
        // The filter has wrapped the message to make its client wait.
        Class::Publish => execution(Shows::Anything, true, admits),
        // The module answers with the number of nodes that have the client's earlier writes, whose replies leave first.
        Class::Wait => execution(Shows::Keys, false, admits),
        class => execution(command.shows, class.writes(), admits),
    }
}

/// The verdict on an `EXEC`. `shows` is the most that one of its commands or its watched keys show.
pub fn execution(shows: Shows, writes: bool, admits: Admits) -> Turn {
    match admits {
        Admits::Nothing | Admits::NothingNow => Turn::Elsewhere,
        Admits::Reads if writes => Turn::IsRefused,
        Admits::Reads | Admits::All => Turn::Executes(shows),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::commands::{tree_of, CommandTable};

    const FACTS: [Fact; 8] = [
        Fact::RunsNatively,
        Fact::IsPaused,
        Fact::IsBusy,
        Fact::IsBehind,
        Fact::IsQueuing,
        Fact::NeedsModule,
        Fact::Blocks,
        Fact::IsServedByTime,
    ];
    const FIXTURE: &str = include_str!("../../tests/fixtures/command-7.0.15.txt");
    const OF_MODULES: &str = "m.get 2 readonly,module\nm.set 3 write,denyoom,module\nm.other 1 module\n";

    /// Every command of a real server and of a module, under every state of the gate.
    fn commands() -> Vec<(String, Known, Admits)> {
        let fixture = format!("{FIXTURE}{OF_MODULES}");
        let table = CommandTable::parse(&tree_of(&fixture), "").unwrap();
        let mut all = Vec::new();
        for line in fixture.lines().filter(|line| !line.starts_with('#')) {
            let words: Vec<&str> = line.split([' ', '|']).collect();
            let count = words[words.len() - 2].parse::<i64>().unwrap().unsigned_abs() as usize;
            let known =
                table.look_up(words[0].as_bytes(), || (words.len() == 4).then(|| words[1].as_bytes()), count);
            let admits = [Admits::Nothing, Admits::NothingNow, Admits::Reads, Admits::All];
            all.extend(admits.map(|admits| (line.to_owned(), known, admits)));
        }
        all
    }

    fn is_data(line: &str, known: &Known) -> bool {
        let is_flagged =
            line.contains("write") && !line.starts_with("readwrite") || line.contains(" readonly");
        known.class != Class::Local && !line.contains("rewrite") && (is_flagged || known.is_script)
    }

    #[test]
    fn all_combinations_keep_the_invariants() {
        for (line, known, admits) in commands() {
            for bits in 0..1 << FACTS.len() {
                let is = |fact| bits >> FACTS.iter().position(|other| *other == fact).unwrap() & 1 == 1;
                let verdict = dispatch(&known, admits, is);
                let check = |holds: bool, invariant: &str| {
                    assert!(
                        holds,
                        "{invariant}: {line}, {admits:?}, {:?}: {verdict:?}",
                        FACTS.map(|fact| (fact, is(fact)))
                    );
                };
                let (Verdict::Native(shows) | Verdict::Blocks(shows) | Verdict::Queues(shows)) = verdict
                else {
                    continue;
                };
                let is_queued = matches!(verdict, Verdict::Queues(_));
                check(!is_queued || is(Fact::IsQueuing), "D1");
                check(!known.is_foreign || shows == Shows::Anything, "D1");
                if !is_data(&line, &known) {
                    continue;
                }
                let writes = known.class.writes();
                check(shows >= if writes || known.is_script { Shows::Anything } else { Shows::Keys }, "D1");
                check(admits.is_open() && is(Fact::RunsNatively) && !is(Fact::NeedsModule), "D2");
                check(!writes || is_queued || admits == Admits::All, "D2");
                check(!writes || known.is_script || !is(Fact::IsPaused), "D2");
                let waits = matches!(known.class, Class::Blocking { .. }) && is(Fact::Blocks) && !is_queued;
                check(
                    waits == matches!(verdict, Verdict::Blocks(_)) && !(waits && is(Fact::IsServedByTime)),
                    "D2",
                );
                check(!is(Fact::IsBusy), "D3");
            }
        }
    }

    #[test]
    fn a_wrapped_command_is_executed_only_behind_an_open_gate_and_is_then_held() {
        for (line, known, admits) in commands().into_iter().filter(|(line, known, _)| is_data(line, known)) {
            let expected = match admits {
                Admits::Nothing | Admits::NothingNow => Turn::Elsewhere,
                Admits::Reads if known.class.writes() => Turn::IsRefused,
                _ => Turn::Executes(known.shows.max(Shows::Keys)),
            };
            assert_eq!(wrapped(&known, admits), expected, "{line}");
        }
    }

    #[test]
    fn the_usual_commands_run_as_they_came() {
        let usual = |name: &str| {
            let (_, known, _) =
                commands().into_iter().find(|(line, ..)| line.starts_with(&format!("{name} "))).unwrap();
            dispatch(&known, Admits::All, |fact| matches!(fact, Fact::RunsNatively | Fact::Blocks))
        };
        assert_eq!(
            ["set", "get", "ping"].map(usual),
            [Shows::Anything, Shows::Keys, Shows::Nothing].map(Verdict::Native)
        );
        assert_eq!(["blpop", "xread"].map(usual), [Shows::Anything, Shows::Keys].map(Verdict::Blocks));
        assert_eq!(
            ["m.get", "m.set"].map(usual),
            [false, true].map(|denies_oom| Verdict::Wraps { denies_oom })
        );
    }
}
