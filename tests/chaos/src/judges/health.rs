//! Whenever no command has been answered for five seconds, no status says `Healthy`.
//!
//! At each node one client writes, and another asks for `RAFT.STATUS`. A cluster that has just recovered is healthy a
//! moment before its first reply, and its next fault may begin in that moment. So a `Healthy` after five silent seconds
//! is wrong if the node has said nothing else in those seconds, or if the silence outlasts the time that a node needs
//! to notice a new fault.

use std::collections::VecDeque;
use std::io::ErrorKind;
use std::time::{Duration, Instant};

use crate::plan::MAX_JOINS_PER_ROUND;
use crate::roster::Roster;
use crate::threads::Worker;
use crate::violation::{Result, Violation};
use cluster::Connection;

pub const SILENCE: Duration = Duration::from_secs(5);
/// The time between two writes, and between two statuses.
const PERIOD: Duration = Duration::from_millis(200);
/// When a write has waited this long, another write is sent on a new connection.
const PATIENCE: Duration = Duration::from_secs(1);
const MAX_WAITING: usize = 8;
const WRITE: [&str; 3] = ["SET", "health", "1"];

/// One reply to `RAFT.STATUS`.
pub struct Verdict {
    pub asked: Instant,
    pub is_healthy: bool,
}

/// What the clients have seen.
pub struct Observations {
    /// The start of the observation, each answered write, and the end, in order.
    pub answered: Vec<Instant>,
    /// The statuses of each node, in order.
    pub verdicts: Vec<Vec<Verdict>>,
}

pub struct Watchers {
    started: Instant,
    writers: Vec<Worker<Vec<Instant>>>,
    askers: Vec<Worker<Vec<Verdict>>>,
}

impl Watchers {
    pub fn start(roster: &Roster) -> Watchers {
        // A node that joins later may lead, so there are a few more writers than there are nodes now.
        let writer = |node| {
            let roster = roster.clone();
            Worker::start(move |goes_on| write(&roster, node, goes_on))
        };
        let asker = |port| {
            let roster = roster.clone();
            Worker::start(move |goes_on| ask(&roster, port, goes_on))
        };
        Watchers {
            started: Instant::now(),
            writers: (0..roster.ports().len() + 2 * MAX_JOINS_PER_ROUND).map(writer).collect(),
            askers: roster.ports().into_iter().map(asker).collect(),
        }
    }

    pub fn stop(self) -> Observations {
        let ended = Instant::now();
        self.writers.iter().for_each(Worker::ask_to_stop);
        self.askers.iter().for_each(Worker::ask_to_stop);
        let mut answered: Vec<Instant> = self.writers.into_iter().flat_map(Worker::stop).collect();
        answered.retain(|at| *at < ended);
        answered.extend([self.started, ended]);
        answered.sort();
        Observations { answered, verdicts: self.askers.into_iter().map(Worker::stop).collect() }
    }
}

/// Returns the times at which a write was executed, or refused for the lack of memory as on a plain server.
fn write(roster: &Roster, node: usize, goes_on: &dyn Fn() -> bool) -> Vec<Instant> {
    let (mut answered, mut idle) = (Vec::new(), None);
    let mut waiting: VecDeque<(Instant, Connection)> = VecDeque::new();
    while goes_on() {
        if waiting.back().is_none_or(|(sent, _)| sent.elapsed() >= PATIENCE) {
            let connection = idle.take().or_else(|| roster.connect(*roster.ports().get(node)?, PATIENCE));
            let send = |mut connection: Connection| {
                connection.send(&WRITE).and_then(|()| connection.set_timeout(PERIOD / 100)).ok()?;
                Some((Instant::now(), connection))
            };
            waiting.extend(connection.and_then(send));
            waiting.drain(..waiting.len().saturating_sub(MAX_WAITING));
        }
        std::thread::sleep(PERIOD);
        for (sent, mut connection) in std::mem::take(&mut waiting) {
            match connection.receive() {
                Ok(reply) => {
                    answered.extend((reply.is_ok() || reply.is_error("OOM")).then(Instant::now));
                    idle = (!reply.is_error("NOAUTH")).then_some(connection);
                }
                Err(error) if error.kind() == ErrorKind::TimedOut => waiting.push_back((sent, connection)),
                Err(_) => {}
            }
        }
    }
    answered
}

fn ask(roster: &Roster, port: u16, goes_on: &dyn Fn() -> bool) -> Vec<Verdict> {
    let (mut verdicts, mut open) = (Vec::new(), None);
    while goes_on() {
        open = open.or_else(|| roster.connect(port, PATIENCE));
        let asked = Instant::now();
        let reply = open.as_mut().and_then(|connection| connection.call(&["RAFT.STATUS"]).ok());
        open = open.filter(|_| reply.as_ref().is_some_and(|reply| !reply.is_error("")));
        let is_healthy = |reply: cluster::Value| reply.text().starts_with("Healthy");
        verdicts.extend(reply.map(|it| Verdict { asked, is_healthy: is_healthy(it) }));
        std::thread::sleep(PERIOD);
    }
    verdicts
}

impl Observations {
    /// Returns the number of statuses that were asked for after `silence` without an answered write.
    ///
    /// # Errors
    /// When one of them has wrongly said `Healthy`.
    pub fn judge(&self, silence: Duration) -> Result<u64> {
        let mut judged = 0;
        for pair in self.answered.windows(2).filter(|pair| pair[1] - pair[0] > silence) {
            for (node, verdicts) in self.verdicts.iter().enumerate() {
                // A reply is noticed up to a period late.
                let is_due = |it: &&Verdict| pair[0] + silence <= it.asked && it.asked + 2 * PERIOD < pair[1];
                for Verdict { asked, is_healthy } in verdicts.iter().filter(is_due) {
                    judged += 1;
                    let before =
                        verdicts.iter().filter(|it| it.asked <= *asked && *asked <= it.asked + silence);
                    // If there are only few statuses, the node or the whole machine has been paused.
                    let is_steady = before.clone().all(|it| it.is_healthy)
                        && 2 * PERIOD * before.count() as u32 >= silence;
                    if *is_healthy && (is_steady || *asked + silence <= pair[1]) {
                        return Err(Violation::FalseHealth {
                            node,
                            seconds: (*asked - pair[0]).as_secs_f64(),
                            began: (pair[0] - self.answered[0]).as_secs_f64(),
                        });
                    }
                }
            }
        }
        Ok(judged)
    }
}
