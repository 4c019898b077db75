//! The server's part in rollbacks of single keys, and writes that give them something to do.
//!
//! The clients' keys are independent of each other. So a leader also writes keys of its own, as a module's timer might: it moves
//! elements between queues, and copies, renames and moves counters. Rarely it writes what a rollback must not restore by itself.
//! The judge compares the dataset at the `RAFT.APPLIED` that ends each rollback.
//!
//! Without the feature `rollbacks` each rollback is a reload.

use super::commands::Master;
use super::dataset::{DUMP_FOOTER, Dataset, LIST_DB, TEXT_DB};
use super::server::{Server, Turn};
use crate::features::Feature;
use crate::plan::Plan;
use crate::random::Random;
use crate::{coverage, trace};
use redisraft_frontend::keyspace::Commands;
use redisraft_frontend::keyspace::key_states::{self, StateReader};
use redisraft_model::bridge::{Bridge, Epoch};
use redisraft_model::dataset::rollback::{Key, MAX_STATE_BYTES};
use redisraft_resp::Reply;

const DATABASES: [u32; 2] = [LIST_DB, TEXT_DB];
const QUEUES: u64 = 4;
const COUNTERS: u64 = 3;
/// Each write causes further turns. Without a pause they would outrun a slow network, and clients would wait behind them.
const WRITE_PERIOD_US: u64 = 20_000;
/// Two of the counters fit into one answer.
const COUNTER_BYTES: u64 = MAX_STATE_BYTES * 2 / 5;
/// The keys whose values are said to be long, and of another module.
pub(super) const LONG: &str = "long";
const FOREIGN: &str = "foreign";
/// Begins the name of a key that only one process writes.
const OWN: &str = "own:";

pub(super) struct Rollbacks {
    reader: StateReader,
    is_asked: bool,
    /// Draws the writes, if there are any.
    random: Option<Random>,
    write_at_us: u64,
    own_key: String,
}

impl Rollbacks {
    pub fn new(plan: &Plan, mut random: Random, bridge: &Bridge) -> Rollbacks {
        let is_on = plan.has(Feature::Rollbacks);
        if is_on {
            trace::listen();
            bridge.set_rollback_blocker(None);
        }
        let own_key = format!("{OWN}{}", random.below(1000));
        // The judges of groups know all keys.
        let random = (is_on && plan.group.is_none()).then_some(random);
        Rollbacks { reader: StateReader::default(), is_asked: false, random, write_at_us: 0, own_key }
    }

    pub fn ask(&mut self, epoch: Epoch, attempt: u64, keys: Vec<Key>) {
        self.reader.ask(epoch, attempt, keys);
        self.is_asked = true;
    }

    pub fn ended(&self, keys: &[Key]) {
        coverage::mark("keys rolled back");
        if keys.iter().any(|key| key.name.starts_with(OWN.as_bytes()) && key.name != self.own_key.as_bytes())
        {
            coverage::mark("doubt spread to another key");
        }
    }

    /// Draws a write that succeeds on `dataset`, with its database.
    /// No value is a number, which the judge of restores would take for that of a client.
    fn draw(&mut self, dataset: &Dataset) -> Option<(u32, String)> {
        let random = self.random.as_mut()?;
        let side = usize::from(random.chance(200));
        let (db, other_db) = (DATABASES[side], DATABASES[1 - side]);
        let [queue, next] = [(); 2].map(|()| format!("queue{}", random.below(QUEUES)));
        let (counter, own) = (format!("counter{}", random.below(COUNTERS)), &self.own_key);
        let has = |db, key: &str| dataset.dump_key(db, key.as_bytes()).is_some();
        let words = match random.below(1500) {
            0..12 => format!("SET {LONG} x"),
            12..24 => format!("SET {FOREIGN} x"),
            24..28 => "OTHER.SET other 1".to_string(),
            28..400 if has(db, &queue) => format!("LMOVE {queue} {next} LEFT RIGHT"),
            28..400 => format!("RPUSH {queue} x{}", random.below(1000)),
            400..440 if has(db, &queue) => format!("DEL {queue}"),
            440..600 => format!("INCR {counter}"),
            600..750 if has(db, &counter) => format!("COPY {counter} {own} REPLACE"),
            750..800 if has(db, own) => format!("RENAME {own} {counter}"),
            800..850 if has(db, &counter) && !has(other_db, &counter) => format!("MOVE {counter} {other_db}"),
            _ => return None,
        };
        Some((db, words))
    }
}

/// A master's dataset, which hides the keys that are past their time.
pub(super) struct Local<'a> {
    pub dataset: &'a Dataset,
    pub wall_ms: u64,
}

impl Commands for Local<'_> {
    fn call(&self, db: u32, words: &[&[u8]]) -> Result<Reply, String> {
        let name = words[if words[0] == b"MEMORY" { 2 } else { 1 }];
        let stored = self.dataset.dump_key(db, name);
        let is_shown =
            |(_, at_ms): &(_, Option<u64>)| words[0] == b"MEMORY" || at_ms.is_none_or(|at| at > self.wall_ms);
        Ok(match (words[0], stored.filter(is_shown)) {
            (b"MEMORY" | b"DUMP", None) => Reply::Nil,
            (b"MEMORY", _) if name.ends_with(LONG.as_bytes()) => Reply::Integer(1 << 30),
            (b"MEMORY", _) if name.starts_with(b"counter") => Reply::Integer(COUNTER_BYTES as i64),
            (b"MEMORY", _) => Reply::Integer(100),
            (b"TYPE", None) => Reply::Status("none".into()),
            (b"TYPE", _) => Reply::Status(if name == FOREIGN.as_bytes() { "other" } else { "string" }.into()),
            (b"PEXPIRETIME", state) => {
                Reply::Integer(state.map_or(-2, |(_, at_ms)| at_ms.map_or(-1, |at_ms| at_ms as i64)))
            }
            (b"DUMP", Some((dump, _))) => Reply::Bulk([&dump, DUMP_FOOTER].concat()),
            _ => panic!("a rollback sends {}", words[0].escape_ascii()),
        })
    }
}

impl Server {
    pub(super) fn link_keys(&mut self, turn: &mut Turn) {
        if !self.gate.is_open() || self.is_paused() || self.pause.is_some() || self.healed_us.is_some() {
            return;
        }
        if turn.now_us < self.rollbacks.write_at_us {
            return;
        }
        if let Some((db, words)) = self.rollbacks.draw(&self.dataset) {
            self.rollbacks.write_at_us = turn.now_us + WRITE_PERIOD_US;
            let mut master =
                Master { dataset: &mut self.dataset, stream: &mut self.stream, wall_ms: turn.wall_ms };
            master.write(db, &words.split(' ').map(str::as_bytes).collect::<Vec<_>>());
        }
    }

    pub(super) fn read_sealed_states(&mut self, attempt: u64, keys: Vec<Key>, turn: &Turn) {
        coverage::mark("states carried to another server");
        key_states::read_now(
            &Local { dataset: &self.dataset, wall_ms: turn.wall_ms },
            attempt,
            keys,
            turn.bridge,
        );
    }

    /// A real server deletes an expired key when it is read, unless clients are paused.
    pub(super) fn read_states(&mut self, epoch: Epoch, turn: &mut Turn) -> Option<u64> {
        if std::mem::take(&mut self.rollbacks.is_asked) {
            self.expire(turn.wall_ms);
        }
        let local = Local { dataset: &self.dataset, wall_ms: turn.wall_ms };
        self.rollbacks.reader.read_if_due(&local, epoch, turn.bridge)
    }
}
