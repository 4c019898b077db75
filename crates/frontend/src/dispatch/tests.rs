//! Tries all combinations of the inputs against the invariants.

use super::*;
use crate::clients::Transaction;
use crate::command_table::{CommandTable, reply_of};
use std::cell::RefCell;

const FIXTURE: &str = include_str!("../../../../tests/fixtures/command-7.0.15.txt");
const OF_MODULES: &str = "m.get 2 readonly,module\nm.set 3 write,denyoom,module\nm.other 1 module\n\
                          raft -1 module\nraft.once -1 write,denyoom,module\n\
                          raft.watch -1 readonly,module\n";
const ADMITS: [Admits; 4] = [Admits::Nothing, Admits::NothingNow, Admits::Reads, Admits::All];

/// Every command of a real server and of a module, with its line of the fixture.
fn commands() -> Vec<(String, Known)> {
    let fixture = format!("{FIXTURE}{OF_MODULES}");
    let table = CommandTable::parse(&reply_of(&fixture), "").unwrap();
    let known = |line: &str| {
        let words: Vec<&str> = line.split([' ', '|']).collect();
        let count = words[words.len() - 2].parse::<i64>().unwrap().unsigned_abs() as usize;
        table.look_up(words[0].as_bytes(), || (words.len() == 4).then(|| words[1].as_bytes()), count)
    };
    let all =
        fixture.lines().filter(|line| !line.starts_with('#')).map(|line| (line.to_owned(), known(line)));
    all.chain([("unknown 1 -".to_owned(), Known::UNKNOWN)]).collect()
}

pub(super) fn named(name: &str) -> Known {
    commands().into_iter().find(|(line, _)| line.starts_with(&format!("{name} "))).unwrap().1
}

/// Whether the server's own flags say that the command reads or writes keys.
fn is_data(line: &str, known: &Known) -> bool {
    let is_flagged = line.contains("write") && !line.starts_with("readwrite") || line.contains(" readonly");
    known.class != Class::Local && !line.contains("rewrite") && (is_flagged || known.is_script)
}

/// Every record that the decisions can tell apart.
fn clients() -> Vec<Client> {
    let empty = Transaction::default();
    let with = |class, shows| {
        let mut transaction = empty;
        transaction.add(class, shows);
        transaction
    };
    let transactions = [
        empty,
        with(Class::Read, Shows::Keys),
        with(Class::Write, Shows::Anything),
        with(Class::Local, Shows::Anything),
        Transaction { is_aborted: true, ..empty },
    ];
    let records =
        |transaction| [false, true].map(|watches| Client { transaction, watches, ..Client::default() });
    transactions.map(Some).into_iter().chain([None]).flat_map(records).collect()
}

/// Runs `case` for every combination of the facts. A fact that a run does not ask for cannot change it, so each run
/// stands for all combinations that agree in what it has asked. `case` returns the invariant that it finds broken.
fn for_all_facts(
    about: impl std::fmt::Debug,
    case: impl Fn(&dyn Fn(Fact) -> bool) -> Result<(), &'static str>,
) {
    let asked: RefCell<Vec<(Fact, bool)>> = RefCell::default();
    loop {
        let verdict = case(&|fact| {
            let known = asked.borrow().iter().find(|(other, _)| *other == fact).map(|(_, value)| *value);
            known.unwrap_or_else(|| {
                asked.borrow_mut().push((fact, false));
                false
            })
        });
        let mut asked = asked.borrow_mut();
        assert_eq!(verdict, Ok(()), "{about:?} with {asked:?}");
        let Some(last) = asked.iter().rposition(|(_, value)| !value) else { return };
        asked.truncate(last + 1);
        asked[last].1 = true;
    }
}

fn check(holds: bool, invariant: &'static str) -> Result<(), &'static str> {
    holds.then_some(()).ok_or(invariant)
}

/// Checks the verdict on a data command that the server runs or queues for a client.
fn check_native(
    known: &Known,
    verdict: Verdict,
    admits: Admits,
    is: &dyn Fn(Fact) -> bool,
) -> Result<(), &'static str> {
    let (writes, is_queued) = (known.class.writes(), matches!(verdict, Verdict::Queues(_)));
    check(admits.is_open() && is(Fact::ShowsSenders) && !is(Fact::IsForwarded), "D2")?;
    check(!known.is_script || !is(Fact::HidesWrites), "D2")?;
    check(known.is_plain && !known.may_need_plan || !is(Fact::ReplicatesWrongly), "D2")?;
    check(!writes || is_queued || admits == Admits::All, "D2")?;
    check(!writes || known.is_script || !is(Fact::IsPaused), "D2")?;
    let waits = matches!(known.class, Class::Blocking { .. }) && !is_queued && is(Fact::Blocks);
    check(waits == matches!(verdict, Verdict::Blocks(_)) && !(waits && is(Fact::IsServedByTime)), "D2")?;
    check(!is(Fact::IsBusy), "D3")
}

fn check_arrival(
    (known, is_data): (&Known, bool),
    client: &Client,
    admits: Admits,
    is: &dyn Fn(Fact) -> bool,
) -> Result<(), &'static str> {
    let (verdict, queues) = (dispatch(known, Some(client), admits, is), client.transaction.is_some());
    let shows = match verdict {
        Verdict::Native(shows) | Verdict::Blocks(shows) | Verdict::Queues(shows) => shows,
        Verdict::Imports => return check(is(Fact::IsImporting), "D2"),
        Verdict::Aborts => {
            return check(queues && (client.is_aborted() || !admits.leads() || is(Fact::IsStopped)), "D4");
        }
        Verdict::Refuses => return Ok(()),
        Verdict::Fails => {
            return check(queues && (known.class == Class::Shutdown || is(Fact::IsDenied)), "D1");
        }
        Verdict::Wraps { .. } if !queues || !is_data || client.is_aborted() || is(Fact::IsForwarded) => {
            return Ok(());
        }
        Verdict::Wraps { .. } if is(Fact::IsStopped) => return check(!is(Fact::IsQueuing), "D4"),
        Verdict::Wraps { denies_oom } => {
            check(admits.leads() || !is(Fact::IsQueuing), "D4")?;
            check(denies_oom == (known.denies_oom && known.class.writes() && admits.leads()), "D4")?;
            return check(!(is(Fact::IsDenied) || known.is_script && is(Fact::HidesWrites)), "D4");
        }
    };
    check(!client.is_aborted() || !known.class.is_data(), "D4")?;
    check(!(is(Fact::IsStopped) || is_data && is(Fact::IsAdapted)), "D5")?;
    let is_message = known.class == Class::Publish;
    let is_queuing = queues && (known.shows != Shows::Nothing || is_message) && is(Fact::IsQueuing);
    if is_message {
        check((shows == Shows::Anything) == (is_queuing || is(Fact::IsNode)), "D6")?;
        check(admits == Admits::All || is_queuing || !is(Fact::IsNode), "D6")?;
    }
    check(shows >= known.shows && matches!(verdict, Verdict::Queues(_)) == is_queuing, "D1")?;
    if !is_data {
        return Ok(());
    }
    check(
        shows >= if known.class.writes() || known.is_script { Shows::Anything } else { Shows::Keys },
        "D1",
    )?;
    check(!known.is_foreign, "D2")?;
    check(!is(Fact::IsPaused) || postponed(known, client, admits, is, || 0).is_some(), "D2")?;
    check_native(known, verdict, admits, is)
}

#[test]
fn all_combinations_keep_the_invariants_for_a_command_that_arrives() {
    let mut seen = Vec::new();
    for (line, known) in commands() {
        let is_data = is_data(&line, &known);
        assert!(!line.starts_with("m.") || known.shows == Shows::Anything, "D1: {line}");
        if seen.contains(&(known, is_data)) {
            continue;
        }
        seen.push((known, is_data));
        for admits in ADMITS {
            for client in clients() {
                for_all_facts((&line, client, admits), |is| {
                    check_arrival((&known, is_data), &client, admits, is)
                });
            }
            for_all_facts((&line, "inside", admits), |is| match dispatch(&known, None, admits, is) {
                Verdict::Native(_) if is_data => {
                    check(admits.is_open() && !(known.is_script && is(Fact::HidesWrites)), "D2")
                }
                verdict => {
                    check(!matches!(verdict, Verdict::Aborts | Verdict::Queues(_) | Verdict::Blocks(_)), "D4")
                }
            });
        }
        for_all_facts((&line, "busy"), |is| match while_busy(&known, is) {
            Verdict::Native(shows) if is_data => {
                check(shows == Shows::Nothing && !is(Fact::ShowsSenders), "D2")
            }
            _ => Ok(()),
        });
    }
    assert!(seen.len() > 20, "only {} kinds of command", seen.len());
}

#[test]
fn the_shortcut_for_ordinary_commands_agrees_with_the_full_decision() {
    let (claims, mut seen) =
        ([Fact::IsForwarded, Fact::IsStopped, Fact::IsAdapted, Fact::IsWithheld], Vec::new());
    for (line, known) in commands() {
        if seen.contains(&known) {
            continue;
        }
        seen.push(known);
        for (client, admits) in clients().into_iter().flat_map(|client| ADMITS.map(|admits| (client, admits)))
        {
            for_all_facts((&line, client, admits), |is| {
                if !is_ordinary(&known, &client, admits, is) || claims.into_iter().any(is) {
                    return Ok(());
                }
                check(dispatch(&known, Some(&client), admits, is) == Verdict::Native(known.shows), "D1")?;
                check(postponed(&known, &client, admits, is, || 0).is_none(), "D2")
            });
        }
    }
    for name in ["get", "set"] {
        assert!(is_ordinary(&named(name), &Client::default(), Admits::All, |fact| fact == Fact::ShowsSenders));
    }
}

#[test]
fn all_combinations_keep_the_invariants_for_exec() {
    let forms = [(named("exec"), false), (named("exec"), true), (Known::UNKNOWN, true)];
    for (client, admits) in clients().into_iter().flat_map(|client| ADMITS.map(|admits| (client, admits))) {
        for (known, has_arguments) in forms {
            for_all_facts((client, admits, known.class, has_arguments), |is| {
                let verdict = exec(&known, has_arguments, &client, admits, is);
                check((verdict == Exec::IsBusy) == (is(Fact::IsBusy) && is(Fact::RunsScript)), "D3")?;
                let (Exec::Runs { shows, may_be_postponed }, Some(queued)) = (verdict, client.transaction)
                else {
                    return match verdict {
                        Exec::Runs { shows, .. } => check(shows == Shows::Anything, "D1"),
                        Exec::IsLeft => check(known.class == Class::Unknown || is(Fact::IsImporting), "D1"),
                        _ => check(
                            verdict == Exec::IsBusy || admits != Admits::All || is(Fact::IsStopped),
                            "D2",
                        ),
                    };
                };
                check(!is(Fact::IsStopped), "D5")?;
                let is_conditional = client.watches || has_arguments;
                check(shows >= if is_conditional { Shows::Anything } else { queued.shows }, "D1")?;
                check(admits.is_open() || !(queued.has_data || is_conditional), "D2")?;
                check(admits == Admits::All || !queued.writes, "D2")?;
                check(
                    may_be_postponed == (admits.is_open() && is(Fact::IsPaused) && is(Fact::ShowsSenders)),
                    "D2",
                )
            });
        }
    }
}

#[test]
fn a_wrapped_command_is_executed_only_behind_an_open_gate_and_is_then_held() {
    for (line, known) in commands().into_iter().filter(|(line, known)| is_data(line, known)) {
        for admits in ADMITS {
            let expected = match admits {
                Admits::Nothing | Admits::NothingNow => Turn::Elsewhere,
                Admits::Reads if known.class.writes() => Turn::IsRefused,
                _ => Turn::Executes(known.shows.max(Shows::Keys)),
            };
            assert_eq!(turn(&known, admits), expected, "{line}");
        }
    }
}

#[test]
fn the_usual_commands_run_as_they_came() {
    let usual = |name: &str| {
        let is = |fact| matches!(fact, Fact::ShowsSenders | Fact::Blocks);
        dispatch(&named(name), Some(&Client::default()), Admits::All, is)
    };
    assert_eq!(
        ["set", "get", "ping"].map(usual),
        [Shows::Anything, Shows::Keys, Shows::Nothing].map(Verdict::Native)
    );
    assert_eq!(["blpop", "xread"].map(usual), [Shows::Anything, Shows::Keys].map(Verdict::Blocks));
    assert_eq!(["m.get", "m.set"].map(usual), [false, true].map(|denies_oom| Verdict::Wraps { denies_oom }));
}
