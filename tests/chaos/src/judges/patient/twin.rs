//! A *twin* is a patient client that runs each command on the cluster and on a plain server, and compares the bytes of the
//! two replies.
//!
//! A command that the cluster refuses is not sent to the plain server, so later replies show whether the command had an
//! effect anyway. After a disconnection the outcome is unknown, so the twin continues with new keys.

use std::time::{Duration, Instant};

use redisraft_sim::random::Random;

use super::commands::{Command, Commands, NEWER, PREPARE};
use super::disturber::Disturber;
use super::excuses::Mishap;
use super::line::{End, Line, SCRIPT};
use crate::effects::{COMPARED, Effects};
use crate::features::Feature;
use crate::fleet::Fleet;
use crate::former_faults;
use crate::session::is_refusal;
use crate::violation::setup_failed;
use cluster::{Connection, Server, Value, is_native};

const MAX_PAUSE_MS: u64 = 200;
/// The pause between two pieces of a transaction.
const PIECE_PAUSE: Duration = Duration::from_millis(10);
/// How many bytes of each reply the report of a violation shows.
const SHOWN_BYTES: usize = 300;

pub struct Twin {
    name: String,
    /// How many sets of keys the twin has used.
    generations: u64,
    commands: Commands,
    plain: Connection,
    effects: Effects,
    /// See [`Plan::retries_blindly`](crate::plan::Plan::retries_blindly).
    retries_blindly: bool,
    /// The commands of the last pipeline that have no reply.
    unanswered: Vec<Command>,
    /// The last answered `SELECT` and `HELLO`, which a new connection repeats.
    session: [Command; 2],
    /// The user and password of a [tenant](super::tenants).
    pub login: Option<[&'static str; 2]>,
    pub disturber: Option<Disturber>,
    /// On Redis 7.0 the module words the error for a missing right itself.
    rewords_denials: bool,
}

fn show(reply: &[u8]) -> String {
    reply[..reply.len().min(SHOWN_BYTES)].escape_ascii().to_string()
}

fn send(line: &mut Line, commands: &[Command]) {
    let words: Vec<Vec<&str>> = commands.iter().map(|it| it.iter().map(String::as_str).collect()).collect();
    line.send(&words.iter().map(Vec::as_slice).collect::<Vec<_>>());
}

impl Twin {
    pub fn new(name: String, mut random: Random, plain: &Server, fleet: &Fleet) -> Twin {
        let mut plain = plain.connect();
        let sha = plain.call(&["SCRIPT", "LOAD", SCRIPT]).expect("a plain server answers").text();
        let session = [["SELECT", "0"], ["HELLO", *random.pick(&["2", "3"])]];
        let sets_expiries = !fleet.has(Feature::Maxmemory);
        let sends_newer = former_faults::may_send_newer_commands(&fleet.plan);
        let mut has = |name| plain.run(&format!("COMMAND INFO {name}")).array() != [Value::Nil];
        let newer = NEWER.into_iter().filter(|(name, _)| sends_newer && has(*name)).collect();
        Twin {
            name,
            login: None,
            disturber: None,
            rewords_denials: !is_native(&mut plain),
            generations: 0,
            commands: Commands { random, prefix: String::new(), sha, sets_expiries, newer },
            plain,
            effects: fleet.effects.clone(),
            retries_blindly: fleet.plan.retries_blindly,
            unanswered: Vec::new(),
            session: session.map(|words| words.map(str::to_owned).into()),
        }
    }

    pub(super) fn work(&mut self, line: &mut Line, goes_on: &dyn Fn() -> bool) -> Result<(), End> {
        line.name("twin")?;
        if !self.retries_blindly || self.unanswered.is_empty() {
            self.unanswered.clear();
            self.generations += 1;
            self.commands.prefix = format!("{}:{}:", self.name, self.generations);
        }
        self.ask_plain(&["RESET".to_owned()])?;
        if let Some([user, password]) = self.login {
            self.ask_plain(&["AUTH", user, password].map(str::to_owned))?;
        }
        let prepares = self.commands.newer.iter().any(|(name, _)| *name == "himport");
        let prepare = prepares.then(|| PREPARE.map(str::to_owned).into());
        self.unanswered.splice(..0, self.session.clone().into_iter().chain(prepare));
        self.pipeline(line)?;
        while goes_on() {
            if self.commands.random.chance(300) {
                self.transaction(line)?;
            } else {
                self.unanswered = self.commands.pipeline();
                if let Some(kind) = self.disturber.as_mut().and_then(|it| it.disturb(&self.session)) {
                    self.unanswered = self.commands.of_kind(kind);
                }
                self.pipeline(line)?;
            }
            std::thread::sleep(Duration::from_millis(self.commands.random.below(MAX_PAUSE_MS)));
        }
        Ok(())
    }

    fn pipeline(&mut self, line: &mut Line) -> Result<(), End> {
        send(line, &self.unanswered);
        while !self.unanswered.is_empty() {
            let (reply, bytes) = line.receive_raw()?;
            let command = self.unanswered.remove(0);
            if is_refusal(&reply) {
                line.note(Mishap::Error(reply.text()));
                continue;
            }
            self.compare(line, &command, &reply, &bytes).inspect_err(|_| self.unanswered.clear())?;
            if let Some(last) = self.session.iter_mut().find(|last| last[0] == command[0]) {
                *last = command;
            }
        }
        Ok(())
    }

    /// Sends a transaction in pieces of a random length.
    fn transaction(&mut self, line: &mut Line) -> Result<(), End> {
        let commands = self.commands.transaction();
        line.transaction = Some(Instant::now());
        for piece in commands.chunks(1 + self.commands.random.index(commands.len())) {
            std::thread::sleep(PIECE_PAUSE);
            send(line, piece);
            for command in piece {
                let (reply, bytes) = line.receive_raw()?;
                self.compare(line, command, &reply, &bytes)?;
            }
        }
        line.transaction = None;
        Ok(())
    }

    fn ask_plain(&mut self, command: &[String]) -> Result<Vec<u8>, End> {
        let reply = self.plain.send(command).and_then(|()| self.plain.receive_raw());
        reply.map(|(_, bytes)| bytes).map_err(setup_failed("the plain server")).map_err(End::Wrong)
    }

    /// Compares `reply` with the plain server's reply. An unexpected error, or an unexpected nil from `EXEC`, is an
    /// incident that needs an excuse. Any other difference is a violation.
    fn compare(
        &mut self,
        line: &mut Line,
        command: &[String],
        reply: &Value,
        bytes: &[u8],
    ) -> Result<(), End> {
        let expected = self.ask_plain(command)?;
        // The reply to `HELLO` describes the server, so compare only its type and its number of fields.
        let is_same_hello = command[0] == "HELLO" && bytes[..3] == expected[..3];
        let is_reworded =
            self.rewords_denials && [bytes, &expected].iter().all(|it| it.starts_with(b"-NOPERM "));
        if bytes == expected || is_same_hello || is_reworded {
            self.effects.add(COMPARED, 1);
            return Ok(());
        }
        let is_nil_expected = [&b"*-1\r\n"[..], b"_\r\n"].contains(&&expected[..]);
        Err(match reply {
            Value::Error(text) => line.note(Mishap::Error(text.clone())),
            Value::Nil if command[0] == "EXEC" && !is_nil_expected => line.note(Mishap::Nil),
            _ => {
                let expected = format!("{}, a plain server's reply to {}", show(&expected), command[0]);
                line.wrong(&show(bytes), &expected)
            }
        })
    }
}
