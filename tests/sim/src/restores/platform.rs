//! Models `System` of `restore/platform.rs`. It runs on the threads of `threads.rs`, and posts what they need.

use crate::backups::volume::Volume;
use crate::network::Host;
use crate::random::Random;
use crate::redis::dataset::Dataset;
use crate::redis::keyspace;
use crate::threads::{self, SPEED, Wait};
use redisraft_groups::call::{self, Words};
use redisraft_net::client::{CallError, Clock, Transport};
use redisraft_resp::{Limits, Reply, parse_command};
use redisraft_restore::platform::{Platform, Receive, Stream};
use redisraft_restore::{PAST_FILE, Recipe};
use redisraft_storage::log::disk::Disk;
use std::collections::{BTreeMap, VecDeque};
use std::io::{self, Read, Write};
use std::path::Path;
use std::sync::mpsc::RecvTimeoutError;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

/// A waiting thread looks again after the first of these times, and then ever later, up to the second.
const POLL_US: (u64, u64) = (200, 20_000);

/// What a thread asks of the simulation.
pub enum Post {
    Spawn(Box<dyn FnOnce() + Send>),
    /// The first command of a line opens it.
    Send {
        line: u64,
        address: Option<String>,
        words: Words,
    },
    Close {
        line: u64,
    },
}

pub struct Mail {
    pub posts: Vec<(Host, Post)>,
    /// What has arrived on each line.
    pub replies: BTreeMap<u64, Result<Reply, String>>,
    lines: u64,
    random: Random,
}

/// Is shared by the simulation and all its threads.
#[derive(Clone)]
pub struct Mailbox(Arc<Mutex<Mail>>);

impl Mailbox {
    pub fn new(random: Random) -> Mailbox {
        Mailbox(Arc::new(Mutex::new(Mail { posts: Vec::new(), replies: BTreeMap::new(), lines: 0, random })))
    }

    pub fn open(&self) -> MutexGuard<'_, Mail> {
        self.0.lock().expect("one thread runs")
    }
}

#[derive(Clone)]
pub struct Simulated {
    pub host: Host,
    pub mailbox: Mailbox,
    pub backups: Volume,
}

impl Simulated {
    fn post(&self, post: Post) {
        self.mailbox.open().posts.push((self.host, post));
    }
}

impl Clock for Simulated {
    fn now(&self) -> Duration {
        threads::now()
    }

    /// Longer than asked, as each turn of a thread costs two switches.
    fn sleep(&self, time: Duration) {
        threads::wait(Wait::Time(POLL_US.1.min(time.as_micros() as u64 / SPEED * 4)));
    }
}

impl Platform for Simulated {
    fn wall_clock(&self) -> i64 {
        threads::wall_clock()
    }

    fn wait(&self, timeout: Duration, receive: Receive) -> Result<(), RecvTimeoutError> {
        let (until, mut pause_us) = (threads::now() + timeout, POLL_US.0);
        loop {
            threads::wait(Wait::Time(pause_us));
            match receive(Duration::ZERO) {
                _ if threads::is_dead() => return Err(RecvTimeoutError::Disconnected),
                Err(RecvTimeoutError::Timeout) if threads::now() < until => {}
                outcome => return outcome,
            }
            pause_us = POLL_US.1.min(4 * pause_us);
        }
    }

    fn random(&self) -> Result<u64, String> {
        Ok(self.mailbox.open().random.draw())
    }

    fn spawn(&self, _: &str, work: Box<dyn FnOnce() + Send>) -> io::Result<()> {
        if threads::is_dead() {
            return Err(io::Error::other("the process has ended"));
        }
        self.post(Post::Spawn(work));
        Ok(())
    }

    fn connect(&self, address: Option<&str>) -> Result<Box<dyn Transport>, CallError> {
        let mut mail = self.mailbox.open();
        mail.lines += 1;
        Ok(Box::new(Line { platform: self.clone(), line: mail.lines, address: address.map(String::from) }))
    }

    fn load_past(
        &self,
        directory: &Path,
        _: &Recipe,
        _: &dyn Fn() -> Result<(), String>,
    ) -> Result<Box<dyn Stream>, String> {
        let file = std::fs::read(directory.join(PAST_FILE)).expect("it is written");
        // This server executes all commands, so its log has only the records about failures.
        let text = String::from_utf8_lossy(&file);
        let records = text.lines().filter(|line| line.starts_with("raft failure "));
        redisraft_restore::failures::check(&records.map(|it| format!("1:M # {it}\n")).collect::<String>())?;
        let mut dataset = Dataset::of_append_only(&file);
        for (db, key) in dataset.expired(threads::server_clock_ms()) {
            dataset.apply(db, &[b"DEL", &key]);
        }
        Ok(Box::new(PastServer { dataset, db: 0, output: VecDeque::new() }))
    }

    fn backup_disk(&self) -> Arc<dyn Disk> {
        Arc::new(self.backups.clone())
    }
}

struct Line {
    platform: Simulated,
    line: u64,
    address: Option<String>,
}

impl Transport for Line {
    fn send(&mut self, words: &[&[u8]], _: Duration) -> Result<(), CallError> {
        let Line { platform, line, address } = &*self;
        if !threads::is_dead() {
            platform.post(Post::Send { line: *line, address: address.clone(), words: call::words(words) });
        }
        Ok(())
    }

    fn receive(
        &mut self,
        timeout: Duration,
        period: Duration,
        is_wanted: &dyn Fn() -> bool,
    ) -> Result<Reply, CallError> {
        let Line { platform, line, .. } = &*self;
        let (until, mut reply) = (threads::now() + timeout, None);
        let mut receive = |_| {
            reply = platform.mailbox.open().replies.remove(line);
            reply.as_ref().map(drop).ok_or(RecvTimeoutError::Timeout)
        };
        loop {
            match platform.wait(period, &mut receive) {
                Ok(()) => return reply.expect("it has come").map_err(CallError::transient),
                Err(RecvTimeoutError::Timeout) if threads::now() < until && is_wanted() => {}
                Err(_) => return Err(CallError::transient("no reply has come")),
            }
        }
    }
}

impl Drop for Line {
    fn drop(&mut self) {
        self.platform.post(Post::Close { line: self.line });
    }
}

/// The second server.
struct PastServer {
    dataset: Dataset,
    db: u32,
    output: VecDeque<u8>,
}

impl Write for PastServer {
    /// Executes the first command.
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let mut ranges = Vec::new();
        let used =
            parse_command(bytes, &Limits::STREAM, &mut ranges).ok().flatten().expect("a whole command");
        match ranges.into_iter().map(|range| &bytes[range]).collect::<Vec<_>>()[..] {
            [b"SELECT", db] => {
                self.db = call::parse(db).expect("a database");
                self.output.extend(b"+OK\r\n");
            }
            ref words => self.output.extend(keyspace::read(&self.dataset, self.db, words)),
        }
        Ok(used)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Read for PastServer {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        self.output.read(bytes)
    }
}
