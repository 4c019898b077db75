//! Clients whose blocking commands find nothing, and must end when their timeouts do.
//!
//! A failover or a starved machine delays any reply, so lateness is not measured by the clock. Each client alternates
//! between a write on a second connection and one [`TICK`] of waiting. Only a step whose write is answered counts as
//! *served time*, and with two ticks at most. So served time stands still in a stall, and never runs faster than the
//! clock. A timeout that starts again at a new leader adds up the served time at both leaders.

use std::io::ErrorKind;
use std::time::{Duration, Instant};

use redisraft_sim::random::Random;

use crate::chronicle::{Chronicle, Circumstance};
use crate::effects::{Effects, TIMEOUTS};
use crate::fleet::{Fleet, Place};
use crate::plan::{Event, Fault};
use crate::threads::Worker;
use crate::violation::{Result, Violation};
use cluster::{Connection, Value};

const TICK: Duration = Duration::from_millis(100);
/// A client gives its connections up if a login or a write takes longer.
const GIVE_UP: Duration = Duration::from_secs(4);
/// How long before or after its cause a client may notice something.
const SLACK: Duration = Duration::from_secs(1);

/// `{s}` and `{ms}` stand for the timeout in seconds and in milliseconds. Nothing writes these keys.
const COMMANDS: [&str; 4] = [
    "XREAD BLOCK {ms} STREAMS deadline:stream $",
    "BLPOP deadline:list {s}",
    "BLMOVE deadline:list deadline:taken LEFT LEFT {s}",
    "BZMPOP {s} 1 deadline:set MIN",
];

/// The timeout that the clients send, and the bounds of its end.
#[derive(Clone, Copy)]
pub struct Bounds {
    pub timeout: Duration,
    /// By the clock.
    pub earliest: Duration,
    /// In served time.
    pub latest: Duration,
}

pub const BOUNDS: Bounds = Bounds {
    timeout: Duration::from_secs(5),
    earliest: Duration::from_millis(4_900),
    latest: Duration::from_millis(6_500),
};

/// A command that has not ended within its bounds.
struct Miss {
    node: Option<usize>,
    command: String,
    what: String,
    from: Instant,
    until: Instant,
}

impl Miss {
    /// Whether this circumstance may have delayed the command, and not the writes beside it.
    fn is_excused_by(&self, circumstance: Circumstance) -> bool {
        // A pop that has lost its leader waits until its node can read the outcome in the log.
        let is_pop = !self.command.starts_with("XREAD");
        match circumstance {
            Circumstance::ForwardingIsOff | Circumstance::BadDisk | Circumstance::NoClientPort(_) => true,
            Circumstance::Loads(node) => self.node == Some(node),
            // The node's clock may have jumped.
            Circumstance::StandsStill(node) if self.node == Some(node) => true,
            Circumstance::StandsStill(_) | Circumstance::Cut(..) | Circumstance::NoLoopback(_) => is_pop,
            _ => false,
        }
    }

    fn is_excused(&self, chronicle: &Chronicle) -> bool {
        let mut spans = chronicle.spans.iter().filter(|span| self.is_excused_by(span.what));
        spans.any(|span| span.from <= self.until + SLACK && self.from <= span.until + SLACK)
    }
}

struct Waiter {
    place: Place,
    bounds: Bounds,
    random: Random,
    effects: Effects,
    misses: Vec<Miss>,
}

impl Waiter {
    /// Sends one blocking command. Returns `None` if the connections cannot be used again. Other judges decide on errors
    /// and disconnections.
    fn wait(&mut self, [waiting, writing]: &mut [Connection; 2], goes_on: &dyn Fn() -> bool) -> Option<()> {
        let Bounds { timeout, earliest, latest } = self.bounds;
        let (seconds, ms) = (timeout.as_secs_f64().to_string(), timeout.as_millis().to_string());
        let command = self.random.pick(&COMMANDS).replace("{s}", &seconds).replace("{ms}", &ms);
        let (from, mut served) = (Instant::now(), Duration::ZERO);
        waiting.set_timeout(TICK).ok()?;
        waiting.send(&Vec::from_iter(command.split(' '))).ok()?;
        let what = loop {
            let step = Instant::now();
            let is_served = goes_on().then(|| writing.call(&["SET", "deadline:served", "1"]))?.ok()?.is_ok();
            match waiting.receive() {
                Ok(Value::Nil) => {
                    let time = from.elapsed();
                    break (time < earliest).then(|| format!("has ended after only {time:.1?}"));
                }
                Err(error) if error.kind() == ErrorKind::TimedOut => {
                    served += step.elapsed().min(2 * TICK) * u32::from(is_served)
                }
                _ => return None,
            }
            if served > latest {
                break Some(format!("still waits after {served:.1?} in which writes were answered"));
            }
        };
        self.effects.add(TIMEOUTS, 1);
        let Some(what) = what else { return Some(()) };
        self.misses.push(Miss { node: self.place.node, command, what, from, until: Instant::now() });
        None
    }

    fn work(&mut self, goes_on: &dyn Fn() -> bool) -> Option<()> {
        let mut connections = [self.place.connect(GIVE_UP)?, self.place.connect(GIVE_UP)?];
        loop {
            self.wait(&mut connections, goes_on)?;
        }
    }
}

/// The waiting clients of one round: one at each node, and one at the gateway.
pub struct Deadlines(Vec<Worker<Vec<Miss>>>);

impl Deadlines {
    /// Starts no client if a fault changes a clock. A server measures timeouts by its wall clock, also without the module.
    pub fn start(fleet: &Fleet, round: usize, events: &[Event], bounds: Bounds) -> Deadlines {
        let changes_clock = |event: &Event| {
            matches!(event.fault, Fault::ClockJump(..) | Fault::ClockDrift(..) | Fault::WrongClock(..))
        };
        if events.iter().any(changes_clock) {
            return Deadlines(Vec::new());
        }
        let mut seeds = Random::new(fleet.plan.seed, 9_600 + round as u64);
        let start = |place| {
            let (random, effects) = (Random::new(seeds.draw(), 1), fleet.effects.clone());
            let mut waiter = Waiter { place, bounds, random, effects, misses: Vec::new() };
            Worker::start(move |goes_on| {
                while goes_on() {
                    waiter.work(goes_on);
                    std::thread::sleep(TICK);
                }
                waiter.misses
            })
        };
        Deadlines(fleet.places().into_iter().map(start).collect())
    }

    /// Stops the clients.
    ///
    /// # Errors
    /// When a command has ended too early or too late, and nothing in the chronicle explains that.
    pub fn judge(self, chronicle: &Chronicle) -> Result<()> {
        self.0.iter().for_each(Worker::ask_to_stop);
        let miss = self.0.into_iter().flat_map(Worker::stop).find(|miss| !miss.is_excused(chronicle));
        miss.map_or(Ok(()), |Miss { node, command, what, from, .. }| {
            Err(Violation::Deadline {
                place: Place::name(node),
                command,
                sent: chronicle.seconds(from),
                what,
            })
        })
    }
}
