//! A reader of `RAFT.WATCH` that wanders between the nodes and the gateway, with nothing but its index.
//!
//! It must be told of exactly those keys of the cache (`cache.rs`) that the entries of `RAFT.CHANGES` write, under the
//! same indexes. Its index must also reach the end of the log, although most entries do not concern it.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use redisraft_sim::random::Random;

use super::changes::Reader;
use crate::effects::WATCHED;
use crate::fleet::Fleet;
use crate::threads::{Worker, lock, within};
use crate::violation::{Result, Violation};
use cluster::{Connection, Value};

/// It matches the keys that the judge expects. A control watches others.
pub const PATTERN: &str = "cache:*";
const CALLS_AT_EACH_PLACE: usize = 8;
const PERIOD: Duration = Duration::from_millis(60);
const BLOCK_MS: &str = "100";
const REPLY: Duration = Duration::from_millis(600);
/// After so many replies `PURGED` in a row, the watcher goes on where a log begins.
const MAX_PURGED: usize = 20;

/// What a watcher has been told.
#[derive(Default)]
pub struct Seen {
    /// The indexes that its replies have covered.
    covered: Vec<Range<u64>>,
    keys: BTreeMap<u64, Vec<String>>,
    violation: Option<Violation>,
}

impl Seen {
    /// Takes the reply to a call for the changes from `asked` on, and returns the next index.
    ///
    /// # Errors
    /// When the reply repeats an entry, or its indexes are out of order.
    pub fn accept(&mut self, asked: u64, reply: &Value) -> Result<u64> {
        let next = reply.array()[0].integer() as u64;
        let entries = match reply.array()[1].array() {
            // The time of the call was up while it was behind. The reply covers the same as one without entries.
            [only] if only.array()[0].integer() as u64 + 1 == next && only.array()[1].array().is_empty() => {
                &[]
            }
            entries => entries,
        };
        let indexes = Vec::from_iter(entries.iter().map(|it| it.array()[0].integer() as u64).chain([next]));
        if indexes[0] < asked || !indexes.is_sorted_by(|one, other| one < other) {
            let what =
                format!("the call for {asked} has given these entries and this next index: {indexes:?}");
            return Err(Violation::Watch(what));
        }
        for (index, entry) in indexes.iter().zip(entries) {
            let keys = entry.array()[1].array().iter().map(|change| change.array()[1].text());
            self.keys.insert(*index, keys.filter(|key| !key.is_empty()).collect());
        }
        self.covered.push(asked..next);
        Ok(next)
    }

    /// Compares the indexes that both have covered, and forgets them. Returns the number of equal changes.
    fn compare(&mut self, logged: Range<u64>, entries: &BTreeMap<u64, Value>) -> Result<u64> {
        let mut compared = 0;
        for range in &mut self.covered {
            for index in range.start.max(logged.start)..range.end.min(logged.end) {
                let told = self.keys.remove(&index).unwrap_or_default();
                let written = entries.get(&index).map(written_keys).unwrap_or_default();
                if told != written {
                    let what = format!("entry {index} writes {written:?}, and the watcher was told {told:?}");
                    return Err(Violation::Watch(what));
                }
                compared += told.len() as u64;
            }
            range.start = range.start.max(logged.end);
        }
        self.covered.retain(|range| range.end >= logged.end);
        Ok(compared)
    }
}

/// The keys of the cache that the effects of an entry name in database 0. No effect only reads one.
fn written_keys(effects: &Value) -> Vec<String> {
    let (mut keys, mut is_in_first_database) = (Vec::new(), true);
    for effect in effects.array() {
        let mut words = effect.array().iter().map(Value::text);
        if words.next().is_some_and(|name| name.eq_ignore_ascii_case("select")) {
            is_in_first_database = words.next().is_some_and(|database| database == "0");
        } else if is_in_first_database {
            keys.extend(words.filter(|word| word.starts_with(PATTERN.trim_end_matches('*'))));
        }
    }
    keys
}

pub struct Watcher {
    _worker: Worker<()>,
    seen: Arc<Mutex<Seen>>,
}

impl Watcher {
    pub fn start(fleet: &Fleet, pattern: &'static str) -> Watcher {
        let (roster, seen) = (fleet.roster.clone(), Arc::<Mutex<Seen>>::default());
        let gateway = fleet.places().into_iter().find(|place| place.node.is_none());
        let mut random = Random::new(fleet.plan.seed, 96);
        let mut position = Position { pattern, index: 1, purged: 0, seen: Arc::clone(&seen) };
        let _worker = Worker::start(move |goes_on| {
            while goes_on() {
                let connection = match gateway.as_ref().filter(|_| random.below(3) == 0) {
                    Some(gateway) => gateway.connect(REPLY),
                    None => roster.connect_client(*random.pick(&roster.ports()), REPLY),
                };
                if let Some(Err(violation)) = connection.map(|connection| position.visit(connection)) {
                    return lock(&position.seen).violation = Some(violation);
                }
                std::thread::sleep(PERIOD / 4);
            }
        });
        Watcher { _worker, seen }
    }

    /// To be called when `reader` has been judged.
    ///
    /// # Errors
    /// When a change was left out, repeated or invented, or the watcher does not catch up within `bound`.
    pub fn judge(&self, fleet: &Fleet, reader: &Reader, bound: Duration) -> Result<()> {
        let (logged, entries) = reader.entries();
        let verdict = within(bound, || {
            let mut seen = lock(&self.seen);
            let has_caught_up = seen.covered.last().is_some_and(|range| range.end >= logged.end);
            seen.violation
                .clone()
                .map(Err)
                .or_else(|| has_caught_up.then(|| seen.compare(logged.clone(), &entries)))
        });
        let compared = verdict.ok_or_else(|| fleet.not_alive("watcher at the end of the log", bound))??;
        fleet.effects.add(WATCHED, compared);
        Ok(())
    }
}

struct Position {
    pattern: &'static str,
    index: u64,
    /// The number of replies `PURGED` since the last entries.
    purged: usize,
    seen: Arc<Mutex<Seen>>,
}

impl Position {
    /// Watches at one place until its first error.
    fn visit(&mut self, mut connection: Connection) -> Result<()> {
        for _ in 0..CALLS_AT_EACH_PLACE {
            let call = ["RAFT.WATCH", self.pattern, &self.index.to_string(), "BLOCK", BLOCK_MS];
            match connection.call(&call) {
                Ok(reply @ Value::Array(_)) => {
                    (self.index, self.purged) = (lock(&self.seen).accept(self.index, &reply)?, 0)
                }
                Ok(reply) if reply.is_error("HISTORY") => return Err(Violation::Watch(reply.text())),
                Ok(reply) if reply.is_error("PURGED") => {
                    self.purged += 1;
                    let first = reply.text().split(' ').nth(1).and_then(|first| first.parse().ok());
                    self.index = first.filter(|_| self.purged > MAX_PURGED).unwrap_or(self.index);
                    break;
                }
                _ => break,
            }
            std::thread::sleep(PERIOD);
        }
        Ok(())
    }
}
