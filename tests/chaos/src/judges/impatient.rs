//! Clients whose timeout is shorter than a failover. After a timeout, a client closes its connection and continues on a
//! spare connection.
//!
//! Each client appends numbers to its own list, each with the term in which the leader executes the write. An abandoned
//! write may still take effect at the leader that has received it, as on a plain server. But a later leader must not
//! execute that write after a newer, answered write.

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use redisraft_sim::random::Random;

use crate::effects::ABANDONED;
use crate::fleet::{Fleet, Place};
use crate::session::Session;
use crate::threads::{Worker, within};
use crate::violation::{Result, Violation};
use cluster::{Connection, PATIENCE, Value, parse_info};

const APPEND: &str = "local term = redis.call('INFO', 'raft'):match('raft_current_term:(%d+)') \
                      return redis.call('RPUSH', KEYS[1], ARGV[1] .. ':' .. term)";
/// How long a client waits for a reply. With 2 ms, the client abandons writes even when nothing fails.
const TIMEOUTS_MS: [u64; 7] = [2, 50, 100, 100, 200, 200, 300];
/// The timeout of the first write after an abandoned write. It is longer than a failover.
const LONG_TIMEOUT: Duration = Duration::from_secs(4);
const MAX_PAUSE_MS: u64 = 500;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Answered,
    Refused,
    /// The client has closed its connection. `term` is the latest term that its server knew right after the close.
    Abandoned {
        term: u64,
    },
    Unknown,
}

/// Describes the first violation in `list`, which has the number and term of each executed write. The number of a write
/// is its position in `outcomes`.
pub fn fault(outcomes: &[Outcome], list: &[(usize, u64)]) -> Option<String> {
    let (mut is_executed, mut last_answered) = (vec![false; outcomes.len()], 0);
    for &(number, executed_in) in list {
        let is_late = number < last_answered;
        match outcomes[number] {
            _ if is_executed[number] => return Some(format!("write {number} was executed twice")),
            Outcome::Refused => return Some(format!("write {number} was refused, and executed")),
            Outcome::Answered if is_late => return Some(format!("write {number} is out of order")),
            Outcome::Answered => last_answered = number,
            Outcome::Abandoned { term } if is_late && term < executed_in => {
                return Some(format!(
                    "the connection of write {number} was closed in term {term}, and the leader of term {executed_in} \
                     has executed it after the answered write {last_answered}"
                ));
            }
            Outcome::Abandoned { .. } | Outcome::Unknown => {}
        }
        is_executed[number] = true;
    }
    let lost = (0..outcomes.len()).find(|at| outcomes[*at] == Outcome::Answered && !is_executed[*at]);
    lost.map(|number| format!("the answered write {number} is lost"))
}

/// Returns the server's term after two `PING`s. These give the server two turns to read the last command and the close
/// of the client's other connection.
fn term_after_close(connection: &mut Connection) -> Option<u64> {
    (0..2).try_for_each(|_| connection.call(&["PING"]).ok().map(drop))?;
    parse_info(&connection.call(&["INFO", "raft"]).ok()?.text()).get("raft_current_term")?.parse().ok()
}

struct Writer {
    place: Place,
    key: String,
    random: Random,
    outcomes: Vec<Outcome>,
}

impl Writer {
    fn pause(&mut self) {
        std::thread::sleep(Duration::from_millis(self.random.below(MAX_PAUSE_MS)));
    }

    fn write(&mut self, connection: &mut Connection, timeout: Duration) -> std::io::Result<()> {
        connection.set_timeout(timeout)?;
        let reply = connection.call(&["EVAL", APPEND, "1", &self.key, &self.outcomes.len().to_string()]);
        self.outcomes.push(match reply {
            Ok(Value::Error(_)) => Outcome::Refused,
            Ok(_) => Outcome::Answered,
            Err(_) => Outcome::Unknown,
        });
        reply.map(drop)
    }

    /// Writes until the server closes or refuses a connection. The spare connection is opened in advance, because a login
    /// waits for the next leader.
    fn work(&mut self, goes_on: &dyn Fn() -> bool) -> Option<()> {
        let (mut connection, mut spare) =
            (self.place.connect(LONG_TIMEOUT)?, self.place.connect(LONG_TIMEOUT)?);
        while goes_on() {
            let timeout = Duration::from_millis(*self.random.pick(&TIMEOUTS_MS));
            match self.write(&mut connection, timeout) {
                Ok(()) => {}
                Err(error) if error.kind() == ErrorKind::TimedOut => {
                    connection = spare; // closes the one that has timed out
                    let term = term_after_close(&mut connection)?;
                    *self.outcomes.last_mut()? = Outcome::Abandoned { term };
                    self.write(&mut connection, LONG_TIMEOUT).ok()?;
                    spare = self.place.connect(LONG_TIMEOUT)?;
                }
                Err(_) => return None,
            }
            self.pause();
        }
        Some(())
    }
}

/// The impatient clients of one round: two at the gateway, and one at each of two nodes.
pub struct Impatients(Vec<Worker<Writer>>);

impl Impatients {
    pub fn start(fleet: &Fleet, round: usize) -> Impatients {
        let (places, mut seeds) = (fleet.places(), Random::new(fleet.plan.seed, 700 + round as u64));
        let start = |(at, place): (usize, &Place)| {
            let (key, random) = (format!("impatient:{round}:{at}"), Random::new(seeds.draw(), 1));
            let mut writer = Writer { place: place.clone(), key, random, outcomes: Vec::new() };
            Worker::start(move |goes_on| {
                while goes_on() && writer.work(goes_on).is_none() {
                    writer.pause();
                }
                writer
            })
        };
        Impatients(places.iter().rev().take(3).chain(places.last()).enumerate().map(start).collect())
    }

    /// Stops the clients, and checks their lists. Call this when the cluster serves again.
    ///
    /// # Errors
    /// When a list has a [`fault`].
    pub fn judge(self, fleet: &Fleet, bound: Duration) -> Result<()> {
        self.0.iter().for_each(Worker::ask_to_stop);
        for Writer { place, key, random, outcomes } in self.0.into_iter().map(Worker::stop) {
            let mut session = Session::new(fleet.roster.clone(), random, PATIENCE, Arc::default());
            let list =
                within(bound, || session.call(&["LRANGE", &key, "0", "-1"]).filter(|it| !it.is_error("")));
            let list = list.ok_or_else(|| fleet.not_alive("answer to a last read", bound))?.text();
            let parse = |element: &str| {
                let (number, term) = element.split_once(':')?;
                number.parse().ok().zip(term.parse().ok())
            };
            let list: Vec<(usize, u64)> = list.split(' ').filter_map(parse).collect();
            if let Some(what) = fault(&outcomes, &list) {
                return Err(Violation::Impatient { place: Place::name(place.node), key, what });
            }
            let is_followed =
                |pair: &&[Outcome]| matches!(pair, [Outcome::Abandoned { .. }, Outcome::Answered]);
            fleet.effects.add(ABANDONED, outcomes.windows(2).filter(is_followed).count() as u64);
        }
        Ok(())
    }
}
