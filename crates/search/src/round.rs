//! Runs a round of trials on the servers, and compares.

use crate::arguments::{Generator, Samples};
use crate::client::{Client, words};
use crate::commands::Command;
use crate::dataset::{LIBRARY, describe, unreplicated};
use crate::trial::{Deck, Trial};
use crate::{Fault, Finding, Report, Words};
use redisraft_resp::{Reply, info_field};
use std::io::{self, Read, Write};
use std::ops::Range;
use std::time::{Duration, Instant};

/// The databases of the trials. Calls move keys to the first two.
const DATABASES: Range<usize> = 2..16;

/// How long a follower may take to execute a round.
const CATCH_UP: Duration = Duration::from_secs(30);

/// The prefix that runs a command on a node's own dataset.
const LOCALLY: [&str; 2] = ["RAFT.DEBUG", "EXEC"];

/// Returns the database, name and dump of each key that is no string.
const DUMPS: &str = "local found = {} for database = 0, 15 do redis.call('SELECT', database) \
    for _, key in ipairs(redis.call('KEYS', '*')) do if redis.call('TYPE', key).ok ~= 'string' then \
    table.insert(found, {database, key, redis.call('DUMP', key)}) end end end return found";

pub struct Stage<S> {
    plain: Client<S>,
    leader: Client<S>,
    follower: Client<S>,
    deck: Deck,
    /// The reply of `INFO server`.
    server: String,
    rounds: u64,
    /// The follower's `raft_failed_commands` after the last round.
    failed_commands: Option<String>,
}

/// A fault, the database in which it has shown, and its details.
type Seen = (Fault, Option<usize>, String);

impl<S: Read + Write> Stage<S> {
    pub fn new(mut plain: Client<S>, mut leader: Client<S>, mut follower: Client<S>) -> io::Result<Self> {
        for client in [&mut plain, &mut leader] {
            client.ask(&["FUNCTION", "LOAD", "REPLACE", LIBRARY])?;
        }
        plain.ask(&["CONFIG", "SET", "save", ""])?; // or each `FLUSHALL` would write a dump
        plain.ask(&["RPUSH", "sample", "a", "b"])?;
        let dump = plain.ask(&["DUMP", "sample"])?.into_bytes().unwrap_or_default();
        let server = plain.ask(&["INFO", "server"])?.text().unwrap_or_default();
        let (deck, failed_commands) =
            (Deck::new(Samples(vec![("dump", dump)])), failed_commands(&mut follower)?);
        Ok(Stage { plain, leader, follower, deck, server, rounds: 0, failed_commands })
    }

    /// Plays a round of `command`. Some of its calls follow a call of one other command of its `group`.
    pub fn play(
        &mut self,
        generator: &mut Generator,
        command: &Command,
        group: &[&Command],
        report: &mut Report,
    ) -> Option<Finding> {
        let commands = [*generator.one(group), command];
        let options: Vec<_> = group.iter().flat_map(|command| command.tokens()).collect();
        let trials: Vec<_> = DATABASES.map(|_| self.deck.draw(generator, commands, &options)).collect();
        let left_out: Vec<_> =
            commands.iter().flat_map(|command| unreplicated(&self.server, &command.name)).collect();
        let seen = self.examine(&trials, &left_out, report);
        let (fault, database, details) =
            seen.unwrap_or_else(|error| Some((Fault::NoAnswer, None, format!("  {error}"))))?;
        let trial = database.and_then(|database| trial_in(&trials, database));
        let calls =
            trial.map_or_else(|| trials.iter().map(Trial::show).collect::<Vec<_>>().join("\n"), Trial::show);
        Some(Finding { fault, calls, details })
    }

    fn examine(
        &mut self,
        trials: &[Trial],
        left_out: &[&str],
        report: &mut Report,
    ) -> io::Result<Option<Seen>> {
        self.rounds += 1;
        let theirs = run(&mut self.plain, trials, Trial::is_comparable, self.rounds)?;
        let ours = run(&mut self.leader, trials, |_| true, self.rounds)?;
        report.calls += ours.iter().flatten().count();
        report.accepted += ours.iter().flatten().filter(|output| !is_refusal(output)).count();
        self.await_follower()?;
        let failed = failed_commands(&mut self.follower)?;
        if std::mem::replace(&mut self.failed_commands, failed) != self.failed_commands {
            return Ok(Some((
                Fault::CommandFailed,
                None,
                "  the follower's log names the command".to_owned(),
            )));
        }
        let question = describe("*", DATABASES.end, left_out);
        let question: Vec<_> = LOCALLY.into_iter().chain(question.iter().map(String::as_str)).collect();
        let plain = lines(self.plain.ask(&question[LOCALLY.len()..])?);
        let [leader, follower] = [lines(self.leader.ask(&question)?), lines(self.follower.ask(&question)?)];
        let is_comparable = |database| match trial_in(trials, database) {
            Some(trial) if !trial.uses_other_database() => trial.is_comparable(),
            _ => trials.iter().all(Trial::is_comparable),
        };
        let seen = (0..DATABASES.end).find_map(|database| {
            let [plain, leader, follower] =
                [&plain, &leader, &follower].map(|lines| lines_in(lines, database));
            let replies = |all: &[Vec<Vec<u8>>]| {
                let outputs = database.checked_sub(DATABASES.start).map_or(&[][..], |at| &all[at]);
                outputs.concat().escape_ascii().to_string().replace("\\r\\n", " ")
            };
            let (fault, ours, (name, theirs)) = if leader != follower {
                (Fault::FollowerDiffers, leader, ("follower:", follower))
            } else if is_comparable(database) && !are_alike(&replies(&ours), &replies(&theirs)) {
                (Fault::RepliesDiffer, replies(&ours), ("plain:   ", replies(&theirs)))
            } else if is_comparable(database) && !are_alike(&leader, &plain) {
                (Fault::LeaderDiffers, leader, ("plain:   ", plain))
            } else {
                return None;
            };
            Some((fault, Some(database), format!("  leader:   {ours}\n  {name} {theirs}")))
        });
        seen.map_or_else(|| self.load_dumps(), |seen| Ok(Some(seen)))
    }

    fn await_follower(&mut self) -> io::Result<()> {
        let (since, round) = (Instant::now(), self.rounds.to_string());
        // With this write the follower hears that the round is committed. It changes nothing.
        self.leader.ask(&["SET", "round", &round])?;
        while self.follower.call(&[&LOCALLY[..], &["GET", "round"]].concat())?.text().as_ref() != Some(&round)
        {
            if since.elapsed() > CATCH_UP {
                return Err(self.follower.failure("it does not execute the log"));
            }
            std::thread::sleep(Duration::from_millis(1));
        }
        Ok(())
    }

    /// `RESTORE` reads a key with the same code as a server that loads a whole dump.
    fn load_dumps(&mut self) -> io::Result<Option<Seen>> {
        for node in [&mut self.leader, &mut self.follower] {
            let found = node.ask(&[&LOCALLY[..], &["EVAL_RO", DUMPS, "0"]].concat())?;
            let keys: Vec<&[Reply; 3]> =
                found.elements().iter().filter_map(|key| key.elements().first_chunk()).collect();
            let restore = |[_, _, dump]: &&[Reply; 3]| {
                let mut command = words(&["RESTORE", "loaded", "0", "REPLACE"]);
                command.insert(3, dump.bytes().unwrap_or_default().to_vec());
                vec![command]
            };
            let outputs = self.plain.run(&keys.iter().map(restore).collect::<Vec<_>>())?;
            if let Some(([database, key, _], error)) =
                keys.iter().zip(outputs).find(|(_, output)| is_refusal(output))
            {
                let (key, error) = (key.text().unwrap_or_default(), String::from_utf8_lossy(&error));
                let details = format!("  the key {key} of {}: {}", node.name, error.trim_end());
                return Ok(Some((Fault::DumpDoesNotLoad, database.number(), details)));
            }
        }
        Ok(None)
    }
}

/// Empties the server, and runs the chosen trials. Returns the output of each call of each trial.
fn run<S: Read + Write>(
    client: &mut Client<S>,
    trials: &[Trial],
    is_chosen: impl Fn(&Trial) -> bool,
    round: u64,
) -> io::Result<Vec<Vec<Vec<u8>>>> {
    let select = |database: usize| words(&["SELECT", &database.to_string()]);
    let mut steps: Vec<Vec<Words>> = vec![vec![words(&["FLUSHALL"])]];
    let mut places = Vec::new();
    for (database, trial) in DATABASES.zip(trials) {
        if is_chosen(trial) {
            steps.push([&[select(database)], &trial.setup[..]].concat());
            places.push(steps.len()..steps.len() + trial.calls.len());
            steps.extend(trial.calls.iter().map(|(form, call)| form.wrap(call)));
        } else {
            places.push(0..0);
        }
    }
    steps.push(vec![select(0), words(&["SET", "round", &round.to_string()])]);
    let outputs = client.run(&steps)?;
    Ok(places.into_iter().map(|place| outputs[place].to_vec()).collect())
}

/// `None` if the module has no such field.
fn failed_commands<S: Read + Write>(node: &mut Client<S>) -> io::Result<Option<String>> {
    let info = node.ask(&["INFO", "raft"])?.text().unwrap_or_default();
    Ok(info_field(&info, "raft_failed_commands").map(str::to_owned))
}

fn trial_in(trials: &[Trial], database: usize) -> Option<&Trial> {
    trials.get(database.checked_sub(DATABASES.start)?)
}

fn is_refusal(output: &[u8]) -> bool {
    output.split(|byte| *byte == b'\n').any(|line| line.starts_with(b"-"))
}

fn lines(description: Reply) -> Vec<String> {
    description
        .elements()
        .iter()
        .filter_map(Reply::bytes)
        .map(|line| line.escape_ascii().to_string())
        .collect()
}

fn lines_in(lines: &[String], database: usize) -> String {
    let prefix = format!("{database} ");
    lines.iter().filter_map(|line| line.strip_prefix(&prefix)).collect::<Vec<_>>().join("; ")
}

/// Whether two texts are equal but for times, which two servers have read from the clock up to a minute apart.
fn are_alike(one: &str, other: &str) -> bool {
    fn runs(text: &str) -> impl Iterator<Item = &[u8]> {
        text.as_bytes().chunk_by(|left, right| left.is_ascii_digit() == right.is_ascii_digit())
    }
    let time_ms = |run: &[u8]| str::from_utf8(run).ok().filter(|run| run.len() == 13)?.parse::<u64>().ok();
    let are_near = |(one, other)| {
        time_ms(one).zip(time_ms(other)).is_some_and(|(one, other)| one.abs_diff(other) < 60_000)
    };
    one == other
        || one.len() == other.len()
            && runs(one).zip(runs(other)).all(|pair| pair.0 == pair.1 || are_near(pair))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_times_may_differ_between_two_servers() {
        assert!(are_alike("k 10 until 1800000000000", "k 10 until 1800000000007"));
        assert!(!are_alike("k 10 until 1800000000000", "k 11 until 1800000000000"));
        assert!(!are_alike("k 10 until 1800000000000", "k 10 until 1800000100000"));
        assert!(!are_alike("k 10", "k 10; l 10"));
    }
}
