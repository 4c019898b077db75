//! The self-test: proves on real connections that this server's replies can be held, before the gate first opens.
//!
//! The gate relies on internals of the server. So a thread connects to each type of listener when the server starts, and
//! sends `RAFT.CAPTURE <secret> <step>` for each [`Step`]. The gate *detains* the reply, and the thread watches its socket.
//!
//! No verdict depends on a time. A step waits until the gate has the reply, and fails only if bytes arrive too early, or
//! other bytes than those of the reply.
//!
//! Invariant:
//!
//! * G2: The gate opens only after the self-test has passed.

use super::{Outlet, Sockets};
use redisraft_model::bridge::{Bridge, SelfTest};
use redisraft_net::{Entrance, Probe};
use redisraft_resp::encode_command;
use std::io;
use std::sync::Arc;
use std::thread::sleep;
use std::time::Duration;

/// A detained reply must stay for so many turns of the event loop.
const SILENT_TURNS: usize = 3;
/// An attempt is given up when it has waited so many turns for one thing.
const MAX_TURNS: u32 = 2000;
/// After so many attempts that came to no verdict, a connection counts as impossible to test.
const ATTEMPTS: u32 = 3;
/// A Valkey that yields handles no event while one of its I/O threads polls for it, so that step is repeated.
const MAX_UNSEEN: u32 = 100;
/// If `client-output-buffer-limit normal` is lower than this, the server may close the connection at [`Step::Large`].
const MIN_OUTPUT_LIMIT: usize = 64 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    Small,
    /// The gate takes only a part, as a full socket does. It shuts the connection, and opens it again.
    Large,
    /// The server enters its event loop during the command, as for a slow script. That delays its other clients, so
    /// only a server that nobody has checked is put through it.
    Yield,
    /// The client is disconnected while a reply is held, as at the end of a leadership.
    Kill,
}

/// The second element of the reply to a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TestOutcome {
    Done,
    /// The server cannot yield now.
    Later,
    /// The module has not seen the server yield.
    Unseen,
}

impl Step {
    const ALL: [Step; 4] = [Step::Small, Step::Large, Step::Yield, Step::Kill];

    fn name(self) -> &'static str {
        match self {
            Step::Small => "small reply",
            Step::Large => "large reply",
            Step::Yield => "slow command",
            Step::Kill => "killed client",
        }
    }

    pub fn parse(word: &[u8]) -> Option<Step> {
        Step::ALL.into_iter().find(|step| step.name().as_bytes() == word)
    }

    /// The first element of the reply. A large one exceeds the server's first buffer, and what the gate keeps of it.
    pub fn text(self) -> Vec<u8> {
        let length = if self == Step::Large { 40_000 } else { 16 };
        (0..length).map(|at| (at % 251) as u8).collect()
    }

    fn reply(self, outcome: TestOutcome) -> Vec<u8> {
        let (text, outcome) = (self.text(), outcome as u8);
        [format!("*2\r\n${}\r\n", text.len()).as_bytes(), &text, format!("\r\n:{outcome}\r\n").as_bytes()]
            .concat()
    }
}

enum Problem {
    /// The hold does not work.
    Broken(&'static str),
    /// The attempt has come to no verdict.
    Interrupted(io::Error),
}

impl From<io::Error> for Problem {
    fn from(error: io::Error) -> Problem {
        Problem::Interrupted(error)
    }
}

const LEAKED: Problem = Problem::Broken("bytes have left that the gate should hold");

pub struct Tester<S: 'static> {
    pub outlet: &'static Outlet<S>,
    pub bridge: Arc<Bridge>,
    pub secret: String,
    /// The module was checked against this version of the server.
    pub is_checked: bool,
    /// The `client-output-buffer-limit` of normal clients at the start.
    pub output_limit: Option<usize>,
}

impl<S: Sockets + Send + Sync> Tester<S> {
    /// Starts the thread. The first entrance is that of the capture link.
    pub fn start(self, entrances: Vec<Entrance>) -> Result<(), String> {
        self.bridge.set_self_test(SelfTest::Running);
        redisraft_threads::spawn("raft-self-test", move || self.report(self.run(&entrances)))?;
        Ok(())
    }

    fn report(&self, verdict: SelfTest) {
        match &verdict {
            _ if verdict == self.bridge.self_test() => return,
            SelfTest::Failed(_) => log::error!("this node does not lead: its self-test has {verdict}"),
            _ => log::info!("the self-test has {verdict}"),
        }
        self.bridge.set_self_test(verdict);
    }

    /// A node cannot lead without its capture link, so it loses nothing by waiting until it can test that entrance. On a
    /// checked server another one may stay untested, such as TLS with clients of another authority.
    fn run(&self, entrances: &[Entrance]) -> SelfTest {
        // The server listens before its first turn.
        self.turn();
        let (mut passed, mut untested) = (Vec::new(), String::new());
        for (position, entrance) in entrances.iter().enumerate() {
            for attempt in 1.. {
                let (name, mut step) = (entrance.name(), "connection");
                let result = self.attempt(entrance, &mut step);
                self.release();
                let failed = |reason: &str| SelfTest::Failed(format!("on {name}, step '{step}': {reason}"));
                match result {
                    Ok(()) => {
                        passed.push(name);
                        break;
                    }
                    Err(Problem::Broken(reason)) => {
                        return failed(&format!("{reason}; use a server that docs/compatibility.md lists"));
                    }
                    Err(Problem::Interrupted(_)) if attempt < ATTEMPTS => {}
                    Err(Problem::Interrupted(error)) if self.is_checked && position > 0 => {
                        untested += &format!("; {name} is not tested: {error}");
                        break;
                    }
                    Err(Problem::Interrupted(error))
                        if step == Step::Large.name() && self.has_low_limit() =>
                    {
                        let advice = "raise client-output-buffer-limit normal to 64kb";
                        self.report(failed(&format!("{error}; {advice}; it is tried again")))
                    }
                    Err(Problem::Interrupted(error)) => {
                        self.report(failed(&format!("{error}; it is tried again")))
                    }
                }
                sleep(Duration::from_millis(5 << attempt.min(9)));
            }
        }
        if self.is_checked && self.has_low_limit() {
            untested += "; a large reply is not tested: client-output-buffer-limit normal is below 64kb";
        }
        SelfTest::Passed(format!("on {}{untested}", passed.join(" and ")))
    }

    fn has_low_limit(&self) -> bool {
        self.output_limit.is_some_and(|bytes| bytes < MIN_OUTPUT_LIMIT)
    }

    fn attempt(&self, entrance: &Entrance, current: &mut &str) -> Result<(), Problem> {
        let probe = &mut Probe::connect(entrance)?;
        self.send(probe, None)?;
        let line = self.receive(probe, |bytes| bytes.ends_with(b"\n"))?;
        if line != b"+OK\r\n" {
            return Err(
                io::Error::other(String::from_utf8_lossy(&line).trim_matches(['-', '\r', '\n'])).into()
            );
        }
        for step in Step::ALL {
            *current = step.name();
            match step {
                Step::Yield if self.is_checked => {}
                Step::Large if self.is_checked && self.has_low_limit() => {}
                Step::Kill => self.kill(probe)?,
                _ => self.repeat_until_done(probe, step)?,
            }
        }
        Ok(())
    }

    fn repeat_until_done(&self, probe: &mut Probe, step: Step) -> Result<(), Problem> {
        let mut unseen = 0;
        while unseen < MAX_UNSEEN {
            match self.hold_and_release(probe, step)? {
                TestOutcome::Done => return Ok(()),
                outcome => unseen += u32::from(outcome == TestOutcome::Unseen),
            }
            sleep(Duration::from_millis(20));
        }
        Err(Problem::Broken("the module cannot tell when the server yields"))
    }

    fn hold_and_release(&self, probe: &mut Probe, step: Step) -> Result<TestOutcome, Problem> {
        self.hold(probe, step)?;
        self.release();
        let length = step.reply(TestOutcome::Done).len();
        let reply = self.receive(probe, |bytes| bytes.len() >= length)?;
        let mut outcomes = [TestOutcome::Done, TestOutcome::Later, TestOutcome::Unseen].into_iter();
        outcomes
            .find(|one| step.reply(*one) == reply)
            .ok_or(Problem::Broken("the reply has changed on its way"))
    }

    fn kill(&self, probe: &mut Probe) -> Result<(), Problem> {
        self.hold(probe, Step::Small)?;
        self.send(probe, Some(Step::Kill))?;
        self.wait(|| {
            probe.has_input().map_or(Ok(true), |has_input| if has_input { Err(LEAKED) } else { Ok(false) })
        })
    }

    /// Makes the server answer, and watches that the gate takes the reply and keeps it.
    fn hold(&self, probe: &mut Probe, step: Step) -> Result<(), Problem> {
        self.send(probe, Some(step))?;
        let is_silent = || if probe.has_input()? { Err(LEAKED) } else { Ok(()) };
        let is_kept = || self.outlet.with_gate(|gate| gate.has_detained(step == Step::Large));
        self.wait(|| is_silent().map(|()| is_kept()))?;
        (0..SILENT_TURNS).for_each(|_| self.turn());
        is_silent()
    }

    fn release(&self) {
        self.outlet.with_gate(|gate| gate.release_detained());
        self.outlet.send_all();
    }

    fn send(&self, probe: &mut Probe, step: Option<Step>) -> io::Result<()> {
        let words = ["RAFT.CAPTURE", &self.secret].into_iter().chain(step.map(Step::name));
        let mut command = bytes::BytesMut::new();
        encode_command(&mut command, &words.map(str::as_bytes).collect::<Vec<_>>());
        probe.send(&command)
    }

    fn receive(&self, probe: &mut Probe, is_whole: impl Fn(&[u8]) -> bool) -> Result<Vec<u8>, Problem> {
        let mut bytes = Vec::new();
        self.wait(|| Ok(probe.receive(&mut bytes).map(|()| is_whole(&bytes))?))?;
        Ok(bytes)
    }

    /// Counts turns and not time, because a server that loads a dataset may make none for minutes.
    fn wait(&self, mut is_over: impl FnMut() -> Result<bool, Problem>) -> Result<(), Problem> {
        for turns in 0..MAX_TURNS {
            if is_over()? {
                return Ok(());
            }
            self.turn();
            sleep(Duration::from_micros(10 * u64::from(turns)));
        }
        Err(io::Error::other("the server does not go on").into())
    }

    /// Makes the event loop turn, and waits for the end of a turn.
    fn turn(&self) {
        let turns = || self.outlet.with_gate(|gate| gate.turns());
        let (before, mut pause) = (turns(), Duration::from_micros(50));
        self.outlet.wake();
        while turns() == before {
            sleep(pause);
            pause = (pause * 3 / 2).min(Duration::from_millis(20));
        }
    }
}
