//! Clients with `CLIENT TRACKING` in every mode, whose caches must never be stale without being told.
//!
//! A client reads a key that does not exist, and another connection then writes it at the leader. Each key is written
//! once, so no later write can make up for a lost invalidation. The client goes on sending commands, so its connection
//! waits for a reply whenever the leader is slow or gone. A client that is disconnected drops its cache.
//!
//! A server that is stopped, is loading or runs a script cannot send invalidations. So the age of a stale key counts
//! only the time in which the client's server has answered each `PING` promptly, and in which the client itself has
//! run.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::{Duration, Instant};

use redisraft_sim::random::Random;

use crate::effects::{CACHES_WAITED, INVALIDATED};
use crate::fleet::{Fleet, Place};
use crate::session::Session;
use crate::threads::Worker;
use crate::violation::{Result, Violation};
use cluster::{Connection, Value, encode};

/// The manual promises two seconds. One more is allowed, because a `PING` does not show whether the module's own
/// threads have run.
pub const MAX_STALE: Duration = Duration::from_secs(3);
const PERIOD: Duration = Duration::from_millis(100);
/// A period that has taken longer than this does not count for the age of a key.
const PROMPT: Duration = Duration::from_millis(300);
/// A connection has nothing more to say if it is silent for this long.
const SILENCE: Duration = Duration::from_millis(5);
const TIMEOUT: Duration = Duration::from_secs(1);
/// One in this many commands of a client blocks on a list.
const BLOCKS_ONE_OF: u64 = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    Default,
    OptIn,
    OptOut,
    Broadcast,
    /// RESP2, with a subscriber that gets the invalidations.
    Redirect,
    /// The control: `BCAST` with the prefix of other keys.
    WrongPrefix,
}

pub const MODES: [Mode; 5] = [Mode::Default, Mode::OptIn, Mode::OptOut, Mode::Broadcast, Mode::Redirect];

/// A key to write, and where to report that the write was answered.
type Write = (String, Sender<String>);

/// Returns `None` if nothing has arrived in time.
fn poll(connection: &mut Connection, patience: Duration) -> io::Result<Option<(Value, Vec<u8>)>> {
    connection.set_timeout(patience)?;
    match connection.receive_raw() {
        Err(error) if error.kind() == ErrorKind::TimedOut => Ok(None),
        result => result.map(Some),
    }
}

/// Measures the time in which a server has answered promptly.
struct Clock {
    connection: Connection,
    is_asking: bool,
    read_at: Instant,
    time: Duration,
}

impl Clock {
    fn advance(&mut self) -> io::Result<()> {
        let was_asking = std::mem::replace(&mut self.is_asking, true);
        if !was_asking {
            self.connection.send(&["PING"])?;
        }
        let reply = poll(&mut self.connection, PERIOD)?;
        self.is_asking = reply.is_none();
        let period = std::mem::replace(&mut self.read_at, Instant::now()).elapsed();
        if !was_asking && period <= PROMPT && reply.is_some_and(|(reply, _)| !reply.is_error("")) {
            self.time += period;
        }
        Ok(())
    }
}

/// The connections of a client, and the keys that it has cached since they were opened.
struct Cache {
    connection: Connection,
    subscriber: Option<Connection>,
    clock: Clock,
    /// One item for each missing reply: the key, if the command is a read.
    awaited: VecDeque<Option<String>>,
    /// Each key with the time by `clock` at which its write was known to be answered.
    keys: BTreeMap<String, Option<Duration>>,
}

impl Cache {
    /// Connects and turns tracking on.
    fn open(place: &Place, mode: Mode, prefix: &str) -> Option<Cache> {
        let (mut connection, mut subscriber) = (place.connect(TIMEOUT)?, None);
        let options = match mode {
            Mode::Default => String::new(),
            Mode::OptIn => "OPTIN".into(),
            Mode::OptOut => "OPTOUT".into(),
            Mode::Broadcast => format!("BCAST PREFIX {prefix}"),
            Mode::WrongPrefix => "BCAST PREFIX other".into(),
            Mode::Redirect => {
                let subscriber = subscriber.insert(place.connect(TIMEOUT)?);
                let id = subscriber.call(&["CLIENT", "ID"]).ok()?;
                subscriber.call(&["SUBSCRIBE", "__redis__:invalidate"]).ok().filter(|it| !it.is_error(""))?;
                format!("REDIRECT {}", id.text())
            }
        };
        if subscriber.is_none() {
            connection.call(&["HELLO", "3"]).ok().filter(|reply| !reply.is_error(""))?;
        }
        let command =
            Vec::from_iter(["CLIENT", "TRACKING", "on"].into_iter().chain(options.split_whitespace()));
        connection.call(&command).ok().filter(Value::is_ok)?;
        let clock = Clock {
            connection: place.connect(TIMEOUT)?,
            is_asking: false,
            read_at: Instant::now(),
            time: Duration::ZERO,
        };
        Some(Cache { connection, subscriber, clock, awaited: VecDeque::new(), keys: BTreeMap::new() })
    }
}

struct Client {
    place: Place,
    mode: Mode,
    prefix: String,
    commands: u64,
    writes: Sender<Write>,
    written: (Sender<String>, Receiver<String>),
    counts: Counts,
}

#[derive(Default)]
struct Counts {
    /// The keys that were invalidated by name.
    invalidated: u64,
    /// The orders to drop all keys that have come while a reply was missing.
    told_while_waiting: u64,
}

impl Client {
    /// Runs until the client is stopped and has no stale key. Fails if a key is still stale `bound` after the stop.
    fn work(mut self, goes_on: &dyn Fn() -> bool, max_stale: Duration, bound: Duration) -> Result<Counts> {
        let (mut open, mut stopped_at) = (None, None);
        loop {
            std::thread::sleep(PERIOD);
            stopped_at = stopped_at.or_else(|| (!goes_on()).then(Instant::now));
            if open.is_none() && stopped_at.is_none() {
                open = Cache::open(&self.place, self.mode, &self.prefix);
            }
            open.take_if(|cache| self.advance(cache, stopped_at.is_none()).is_err());
            let oldest = open.as_ref().and_then(|cache| {
                cache.keys.iter().filter_map(|(key, since)| Some((cache.clock.time - (*since)?, key))).max()
            });
            match (oldest, stopped_at) {
                (None, Some(_)) => return Ok(self.counts),
                (Some((age, key)), _)
                    if age > max_stale || stopped_at.is_some_and(|at| at.elapsed() > bound) =>
                {
                    let (place, mode) = (Place::name(self.place.node), format!("{:?}", self.mode));
                    return Err(Violation::StaleCache { place, mode, key: key.clone(), age });
                }
                _ => {}
            }
        }
    }

    /// The clock is read first, so all that the server has sent by that time is seen.
    fn advance(&mut self, cache: &mut Cache, sends: bool) -> io::Result<()> {
        cache.clock.advance()?;
        for key in self.written.1.try_iter() {
            cache.keys.entry(key).and_modify(|since| *since = Some(cache.clock.time));
        }
        while let Some((message, _)) = cache.subscriber.as_mut().map_or(Ok(None), |it| poll(it, SILENCE))? {
            self.invalidate(cache, &message);
            // As with a plain server, a message on the other connection may overtake the reply that it is about.
            let keys = message.array().last().cloned();
            let is_named = |key: &mut String| match &keys {
                Some(Value::Array(keys)) => keys.iter().any(|named| named.text() == *key),
                _ => true,
            };
            cache.awaited.iter_mut().for_each(|read| drop(read.take_if(is_named)));
        }
        while let Some((value, bytes)) = poll(&mut cache.connection, SILENCE)? {
            if bytes.starts_with(b">") {
                self.invalidate(cache, &value);
            } else if let Some(key) = cache.awaited.pop_front().flatten().filter(|_| value == Value::Nil) {
                cache.keys.insert(key.clone(), None);
                // The writer may have been stopped.
                let _ = self.writes.send((key, self.written.0.clone()));
            } else if value.is_error("") {
                // The refused command may have been `CLIENT CACHING`, so the next read may not be tracked.
                cache.awaited.iter_mut().for_each(|read| *read = None);
            }
        }
        if sends && cache.awaited.is_empty() {
            self.send(cache)?;
        }
        Ok(())
    }

    /// The keys are the last element of a push, and of a message.
    fn invalidate(&mut self, cache: &mut Cache, push: &Value) {
        if let Some(Value::Array(keys)) = push.array().last() {
            self.counts.invalidated +=
                keys.iter().filter_map(|key| cache.keys.remove(&key.text())).count() as u64;
        } else {
            self.counts.told_while_waiting += u64::from(!cache.awaited.is_empty());
            cache.keys.clear();
        }
    }

    fn send(&mut self, cache: &mut Cache) -> io::Result<()> {
        self.commands += 1;
        let key = format!("{}{}", self.prefix, self.commands);
        if self.commands.is_multiple_of(BLOCKS_ONE_OF) {
            cache.awaited.push_back(None);
            return cache.connection.send(&["BLPOP", &key, "0.3"]);
        }
        let mut request = Vec::new();
        if self.mode == Mode::OptIn {
            cache.awaited.push_back(None);
            request = encode(&["CLIENT", "CACHING", "yes"]);
        }
        request.extend(encode(&["GET", &key]));
        cache.awaited.push_back(Some(key));
        cache.connection.send_raw(&request)
    }
}

/// The caching clients of one round: one for each mode at the gateway, and one at each node. None without forwarding.
pub struct Caches {
    clients: Vec<Worker<Result<Counts>>>,
    writer: Worker<()>,
}

impl Caches {
    /// A key may be stale for `max_stale` by its client's clock, and for `bound` after the end of the round.
    pub fn start(
        fleet: &Fleet,
        round: usize,
        modes: &[Mode],
        max_stale: Duration,
        bound: Duration,
    ) -> Caches {
        let mut random = Random::new(fleet.plan.seed, 800 + round as u64);
        let (writes, wanted) = channel::<Write>();
        let mut clients = Vec::new();
        for place in fleet.places() {
            let modes = if place.node.is_some() { std::slice::from_ref(random.pick(modes)) } else { modes };
            for mode in modes {
                let client = Client {
                    place: place.clone(),
                    mode: *mode,
                    prefix: format!("tracked:{round}:{}:", clients.len()),
                    commands: 0,
                    writes: writes.clone(),
                    written: channel(),
                    counts: Counts::default(),
                };
                clients.push(Worker::start(move |goes_on| client.work(goes_on, max_stale, bound)));
            }
        }
        let mut session = Session::new(fleet.roster.clone(), random, TIMEOUT, Arc::default());
        let writer = Worker::start(move |goes_on| {
            while goes_on() {
                let (key, written) = match wanted.recv_timeout(PERIOD) {
                    Ok(write) => write,
                    Err(RecvTimeoutError::Timeout) => continue,
                    Err(RecvTimeoutError::Disconnected) => break,
                };
                if session.call(&["SET", &key, "v"]).is_some_and(|reply| reply.is_ok()) {
                    // Its client may have ended.
                    let _ = written.send(key);
                }
            }
        });
        Caches { clients, writer }
    }

    /// Stops the clients.
    ///
    /// # Errors
    /// When a key has been stale for too long.
    pub fn judge(self, fleet: &Fleet) -> Result<()> {
        self.writer.stop();
        self.clients.iter().for_each(Worker::ask_to_stop);
        self.clients.into_iter().try_for_each(|client| {
            let counts = client.stop()?;
            fleet.effects.add(INVALIDATED, counts.invalidated);
            fleet.effects.add(CACHES_WAITED, counts.told_while_waiting);
            Ok(())
        })
    }
}
