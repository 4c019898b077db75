//! A reader of `RAFT.CHANGES` that wanders from node to node, and executes each entry on a plain server, its mirror.
//!
//! At each node it first reads again what the former one has given it. An entry that was left out, or was not committed,
//! shows there or in the mirror's dataset. The mirror expires no key by itself.

use std::collections::BTreeMap;
use std::fs;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use redisraft_sim::random::Random;

use crate::effects::{CHANGES_MIRRORED, CHANGES_REREAD};
use crate::fleet::{Fleet, INFO_PATIENCE};
use crate::roster::Roster;
use crate::session::is_refusal;
use crate::threads::{Worker, lock, within};
use crate::violation::{Result, Violation, setup_failed};
use cluster::{Connection, PATIENCE, Server, Setup, Value, encode};

const CALLS_AT_EACH_NODE: usize = 8;
const PERIOD: Duration = Duration::from_millis(60);
const BLOCK_MS: &str = "100";
const REPLY: Duration = Duration::from_millis(600);

/// The entries that a reader has been given.
pub struct Stream {
    /// It has all entries with effects from this index on, and before `next`.
    first: u64,
    next: u64,
    entries: BTreeMap<u64, Value>,
    reread: u64,
}

impl Stream {
    pub fn from(index: u64) -> Stream {
        Stream { first: index, next: index, entries: BTreeMap::new(), reread: 0 }
    }

    /// Takes the reply to a call for the entries from `asked` on. Returns the index to ask for next, and the effects of
    /// the new entries.
    ///
    /// # Errors
    /// When the entries are out of order or of range, or differ from those of an earlier reply.
    pub fn accept(&mut self, asked: u64, reply: &Value) -> Result<(u64, Vec<Value>)> {
        assert!(asked <= self.next, "a reader leaves no entries out");
        let failed = |what: String| Err(Violation::Changes(format!("the call for {asked} {what}")));
        let Value::Array(parts) = reply else { return failed(format!("was answered with {reply}")) };
        let next = parts[0].integer() as u64;
        let entries = parts[1].array().iter().map(|it| (it.array()[0].integer() as u64, &it.array()[1]));
        let indexes: Vec<u64> = entries.clone().map(|(index, _)| index).chain([next]).collect();
        if indexes[0] < asked || !indexes.is_sorted_by(|one, other| one < other) {
            return failed(format!("has given these entries and this next index: {indexes:?}"));
        }
        let entries: BTreeMap<u64, &Value> = entries.collect();
        for index in asked.max(self.first)..next.min(self.next) {
            let (before, now) = (self.entries.get(&index), entries.get(&index).copied());
            if before != now {
                let [before, now] = [before, now].map(|it| it.map(Value::text));
                return failed(format!("has given {now:?} as entry {index}, and an earlier one {before:?}"));
            }
            self.reread += u64::from(now.is_some());
        }
        let new: Vec<(u64, Value)> =
            entries.range(self.next..).map(|(index, it)| (*index, (*it).clone())).collect();
        self.entries.extend(new.iter().cloned());
        self.next = self.next.max(next);
        Ok((next, new.into_iter().map(|(_, effects)| effects).collect()))
    }
}

struct State {
    stream: Stream,
    mirror: Connection,
    violation: Option<Violation>,
}

impl State {
    fn take(&mut self, asked: u64, reply: &Value) -> Result<u64> {
        let (next, new) = self.stream.accept(asked, reply)?;
        let bytes =
            |word: &Value| if let Value::Bulk(bytes) = word { bytes.clone() } else { word.text().into() };
        let select = Value::Array(vec!["SELECT".into(), "0".into()]);
        let commands: Vec<&Value> =
            new.iter().flat_map(|it| [&select].into_iter().chain(it.array())).collect();
        let request =
            commands.iter().flat_map(|it| encode(&it.array().iter().map(bytes).collect::<Vec<_>>()));
        self.mirror.send_raw(&request.collect::<Vec<u8>>()).map_err(setup_failed("the mirror"))?;
        for command in commands {
            let reply = self.mirror.receive().map_err(setup_failed("the mirror"))?;
            if reply.is_error("") {
                return Err(Violation::Changes(format!("the mirror has answered {command} with {reply}")));
            }
        }
        Ok(next)
    }
}

pub struct Reader {
    _worker: Worker<()>,
    pub mirror: Server,
    state: Arc<Mutex<State>>,
}

impl Reader {
    /// # Errors
    /// When the cluster does not name its history.
    pub fn start(fleet: &Fleet) -> Result<Reader> {
        let history =
            within(PATIENCE, || fleet.ask(0, "RAFT.CHANGES HISTORY", PATIENCE).filter(|it| !it.is_error("")));
        let history = history.ok_or_else(|| fleet.not_alive("name of the history", PATIENCE))?.text();
        let mirror = Server::start(fleet.with_other_module(Setup::plain()));
        let mut connection = mirror.connect();
        assert!(connection.run("DEBUG SET-ACTIVE-EXPIRE 0").is_ok());
        let state = State { stream: Stream::from(1), mirror: connection, violation: None };
        let state = Arc::new(Mutex::new(state));
        let (roster, shared, mut random) =
            (fleet.roster.clone(), Arc::clone(&state), Random::new(fleet.plan.seed, 5));
        let _worker = Worker::start(move |goes_on| {
            let mut from = 1;
            while goes_on() {
                let arrived_with = lock(&shared).stream.next;
                match visit(&roster, *random.pick(&roster.ports()), &history, from, &shared) {
                    Ok(true) => from = arrived_with,
                    Ok(false) => std::thread::sleep(PERIOD / 4),
                    Err(violation) => return lock(&shared).violation = Some(violation),
                }
            }
        });
        Ok(Reader { _worker, mirror, state })
    }

    /// To be called when the cluster has converged.
    ///
    /// # Errors
    /// When a reply was wrong, or the mirror does not get the cluster's dataset within `bound`.
    pub fn judge(&self, fleet: &Fleet, bound: Duration) -> Result<()> {
        let mut is_copied = false;
        let verdict = within(bound, || {
            let mut state = lock(&self.state);
            if let Some(violation) = state.violation.clone() {
                return Some(Err(violation));
            }
            let call = format!("RAFT.CHANGES {} COUNT 1", state.stream.next);
            let has_purged =
                |node| fleet.ask(node, &call, INFO_PATIENCE).is_some_and(|it| it.is_error("PURGED"));
            if fleet.present().into_iter().all(has_purged) {
                is_copied |= self.begin_from_copy(fleet, &mut state).is_some();
            }
            fleet.effects.add(CHANGES_REREAD, std::mem::take(&mut state.stream.reread));
            drop(state);
            fleet.has_dataset_of(&self.mirror).then_some(Ok(()))
        });
        fleet.effects.add(if is_copied { "mirrors that began from a copy" } else { CHANGES_MIRRORED }, 1);
        verdict.unwrap_or_else(|| {
            let next = lock(&self.state).stream.next;
            drop(self.mirror.connect().run("SAVE"));
            drop(fs::copy(self.mirror.directory().join("dump.rdb"), fleet.directory().join("mirror.rdb")));
            Err(Violation::Changes(format!("the entries before {next} give another dataset, see mirror.rdb")))
        })
    }

    /// The indexes that it has read, and the effects of each entry among them.
    pub fn entries(&self) -> (Range<u64>, BTreeMap<u64, Value>) {
        let stream = &lock(&self.state).stream;
        (stream.first..stream.next, stream.entries.clone())
    }

    /// All nodes have purged the reader's next entry, so the mirror loads a new snapshot.
    fn begin_from_copy(&self, fleet: &Fleet, state: &mut State) -> Option<()> {
        let node = fleet.with_dataset()[0];
        fleet.ask(node, "RAFT.DEBUG COMPACT", PATIENCE).filter(Value::is_ok)?;
        let (index, dump) = fleet.snapshot(node).filter(|(index, _)| *index >= state.stream.next)?;
        fs::copy(dump, self.mirror.directory().join("dump.rdb")).ok()?;
        assert!(state.mirror.run("DEBUG RELOAD NOSAVE").is_ok(), "a plain server loads a snapshot");
        state.stream = Stream::from(index + 1);
        Some(())
    }
}

/// Reads at one node for a while. Returns whether it has given anything.
fn visit(roster: &Roster, port: u16, history: &str, mut asked: u64, state: &Mutex<State>) -> Result<bool> {
    let Some(mut connection) = roster.connect_client(port, REPLY) else { return Ok(false) };
    let mut has_read = false;
    for _ in 0..CALLS_AT_EACH_NODE {
        let call = ["RAFT.CHANGES", &asked.to_string(), "BLOCK", BLOCK_MS, "HISTORY", history];
        let Ok(reply) = connection.call(&call) else { break };
        let mut state = lock(state);
        if reply.is_error("PURGED") && asked < state.stream.next {
            asked = state.stream.next;
            continue;
        }
        if is_refusal(&reply) || reply.is_error("TRYAGAIN") || reply.is_error("PURGED") {
            break;
        }
        (asked, has_read) = (state.take(asked, &reply)?, true);
        drop(state);
        std::thread::sleep(PERIOD);
    }
    Ok(has_read)
}
