//! Clients that scan all keys, a hash, a set and a sorted set, and carry their cursors from server to server. Each scan must
//! end, and must return every element that was written before the faults.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use redisraft_sim::random::Random;

use crate::effects::SCANS_REPEATED;
use crate::fleet::Fleet;
use crate::session::Session;
use crate::threads::{Worker, within};
use crate::violation::{Result, Violation};
use cluster::Value;

/// More than a server keeps in a listpack, which it returns in one page.
pub const ELEMENTS: usize = 600;
const PREFIX: &str = "scanned:";
/// The words before the cursor, and the count. `SCAN` also passes the keys of all other clients.
pub const COMMANDS: [(&str, &str); 4] =
    [("SCAN", "100"), ("HSCAN scan:hash", "30"), ("SSCAN scan:set", "30"), ("ZSCAN scan:ranks", "30")];
const PAUSE: Duration = Duration::from_millis(50);
const REPLY_TIMEOUT: Duration = Duration::from_secs(3);
/// After so many of a thousand pages, a client connects to any server.
const WANDERS_PER_MILLE: u64 = 100;
/// The only error that a scan may get, and only after `READONLY`.
const KEEPS_MOVING: &str = "ERR this scan keeps moving between servers";

/// The commands that write the elements. They may be repeated.
pub fn filling() -> [String; 4] {
    let each = |before: &str, after: &str| -> String {
        (0..ELEMENTS).map(|number| format!(" {before}{PREFIX}{number}{after}")).collect()
    };
    [
        format!("MSET{}", each("", " v")),
        format!("HSET scan:hash{}", each("", " v")),
        format!("SADD scan:set{}", each("", "")),
        format!("ZADD scan:ranks{}", each("1 ", "")),
    ]
}

/// Runs one of [`COMMANDS`] to its end, and returns whether it has repeated elements. `call` returns the reply to a page, or
/// `None` to give up.
///
/// # Errors
/// When the scan misses an element, does not end, or gets an error or a cursor that libraries would round.
pub fn scan(
    (command, count): (&str, &str),
    is_readonly: bool,
    mut call: impl FnMut(&[&str]) -> Option<Value>,
) -> Result<bool> {
    let violation = |what: String| Violation::Scan { command: command.to_owned(), what };
    let (mut cursor, mut seen, mut returned) = ("0".to_owned(), BTreeSet::new(), 0);
    loop {
        let words: Vec<&str> = command.split(' ').chain([&cursor, "COUNT", count]).collect();
        let reply = call(&words).ok_or_else(|| violation("it has not ended after the faults".into()))?;
        let page = match &reply {
            Value::Array(parts) if parts[0].text().len() <= 14 => parts,
            _ if is_readonly && reply.is_error(KEEPS_MOVING) => return Ok(false),
            _ => return Err(violation(format!("the cursor {cursor} was answered with {reply}"))),
        };
        for name in page[1].array().iter().map(Value::text).filter(|name| name.starts_with(PREFIX)) {
            seen.insert(name);
            returned += 1;
        }
        cursor = page[0].text();
        match (cursor.as_str(), ELEMENTS - seen.len()) {
            ("0", 0) => return Ok(returned > ELEMENTS),
            ("0", missed) => return Err(violation(format!("it has missed {missed} of {ELEMENTS} elements"))),
            _ => {}
        }
    }
}

/// Returns the number of scans that have repeated elements. When it is told to stop, it hurries to the end of its scan.
fn work(mut session: Session, is_readonly: bool, bound: Duration, goes_on: &dyn Fn() -> bool) -> Result<u64> {
    let (mut repeated, mut deadline) = (0, None);
    while goes_on() {
        let command = *session.random.pick(&COMMANDS);
        let call = |words: &[&str]| loop {
            if goes_on() {
                std::thread::sleep(PAUSE);
                if session.random.chance(WANDERS_PER_MILLE) {
                    session.wander();
                }
            } else if Instant::now() > *deadline.get_or_insert_with(|| Instant::now() + bound) {
                return None;
            }
            if let Some(reply) = session.call(words) {
                return Some(reply);
            }
        };
        repeated += u64::from(scan(command, is_readonly, call)?);
    }
    Ok(repeated)
}

/// The scanning clients of one round.
pub struct Scans(Vec<Worker<Result<u64>>>);

impl Scans {
    /// Writes the elements, and starts the clients.
    ///
    /// # Errors
    /// When the elements cannot be written within `bound`.
    pub fn start(fleet: &Fleet, round: usize, bound: Duration) -> Result<Scans> {
        let mut seeds = Random::new(fleet.plan.seed, 9600 + round as u64);
        let mut session = || {
            Session::new(fleet.roster.clone(), Random::new(seeds.draw(), 1), REPLY_TIMEOUT, Arc::default())
        };
        let mut writer = session();
        for line in filling() {
            let words: Vec<&str> = line.split(' ').collect();
            let written = within(bound, || writer.call(&words).filter(|reply| !reply.is_error("")));
            written.ok_or_else(|| fleet.not_alive("write of the elements to scan", bound))?;
        }
        let start =
            |(session, is_readonly)| Worker::start(move |goes_on| work(session, is_readonly, bound, goes_on));
        Ok(Scans([(writer, false), (session().readonly(), true)].map(start).into()))
    }

    /// Lets the clients end their scans. Call this when the cluster serves again.
    ///
    /// # Errors
    /// As [`scan`].
    pub fn judge(self, fleet: &Fleet) -> Result<()> {
        self.0.iter().for_each(Worker::ask_to_stop);
        self.0
            .into_iter()
            .try_for_each(|worker| worker.stop().map(|count| fleet.effects.add(SCANS_REPEATED, count)))
    }
}
