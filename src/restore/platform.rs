//! What a restore needs of its process: clocks, threads, connections and the second server. The simulator has its own.

use super::history::Check;
use super::past::{self, Recipe};
use crate::link::client::{Client, Conversation};
use crate::log::disk::{Disk, SystemDisk};
use crate::model::bridge::Bridge;
use crate::resp::Reply;
use crate::threads;
use std::io::{self, Read, Write};
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::sync::mpsc::RecvTimeoutError;
use std::sync::Arc;
use std::time::{Duration, Instant};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// How often a command that waits asks whether its reply is still wanted.
const LOOK_PERIOD: Duration = Duration::from_secs(1);

/// Waits on a channel for at most the given time.
pub type Receive<'a> = &'a mut dyn FnMut(Duration) -> Result<(), RecvTimeoutError>;

pub trait Platform: Send + Sync {
    /// Monotonic.
    fn now(&self) -> Duration;
    /// In seconds since 1970.
    fn wall_clock(&self) -> i64;
    fn sleep(&self, time: Duration);
    /// Lets `receive` wait for `timeout` in all.
    fn wait(&self, timeout: Duration, receive: Receive) -> Result<(), RecvTimeoutError>;
    fn random(&self) -> Result<u64, String>;
    fn spawn(&self, name: &str, work: Box<dyn FnOnce() + Send>) -> io::Result<()>;
    /// Connects to a member's server, or without an address to this node's own.
    fn connect(&self, address: Option<&str>) -> Result<Box<dyn Connection>, String>;
    /// Starts a server that loads the file [`PAST_FILE`](super::PAST_FILE) of `directory`, and connects to it. It ends
    /// with the connection.
    fn load_past(&self, directory: &Path, recipe: &Recipe, check: Check) -> Result<Box<dyn Stream>, String>;
    /// What reads `raft.backup-dir`.
    fn backup_disk(&self) -> Arc<dyn Disk>;
}

pub trait Connection {
    /// Sends a command, and waits for its reply for at most `timeout`, and only while `goes_on` says so.
    fn ask(
        &mut self,
        words: &[&[u8]],
        timeout: Duration,
        goes_on: &dyn Fn() -> bool,
    ) -> Result<Reply, String>;
}

pub trait Stream: Read + Write {}

impl<S: Read + Write> Stream for S {}

/// The process of a real server.
pub(super) struct System {
    pub bridge: Arc<Bridge>,
    pub server: SocketAddr,
    pub server_in_tls: bool,
    /// Makes a program end with the thread that starts it.
    pub tie: fn(&mut Command),
    pub started: Instant,
}

impl Platform for System {
    fn now(&self) -> Duration {
        self.started.elapsed()
    }

    fn wall_clock(&self) -> i64 {
        jiff::Timestamp::now().as_second()
    }

    fn sleep(&self, time: Duration) {
        std::thread::sleep(time);
    }

    fn wait(&self, timeout: Duration, receive: Receive) -> Result<(), RecvTimeoutError> {
        receive(timeout)
    }

    fn random(&self) -> Result<u64, String> {
        getrandom::u64().map_err(|error| format!("no random number: {error}"))
    }

    fn spawn(&self, name: &str, work: Box<dyn FnOnce() + Send>) -> io::Result<()> {
        threads::spawn(name, work)?;
        Ok(())
    }

    fn connect(&self, address: Option<&str>) -> Result<Box<dyn Connection>, String> {
        let encryption = self.bridge.encryption().ok_or("the node is stopping")?;
        let (address, tls) = match address {
            None => (self.server.to_string(), encryption.tls().filter(|_| self.server_in_tls)),
            Some(address) => (address.into(), encryption.required()),
        };
        let client = Client { tls: tls.cloned(), credentials: None, timeout: CONNECT_TIMEOUT };
        Ok(Box::new(client.converse(&address).map_err(|error| error.to_string())?))
    }

    fn load_past(&self, directory: &Path, recipe: &Recipe, check: Check) -> Result<Box<dyn Stream>, String> {
        Ok(Box::new(past::start(directory, recipe, self.tie, check)?))
    }

    fn backup_disk(&self) -> Arc<dyn Disk> {
        Arc::new(SystemDisk)
    }
}

impl Connection for Conversation {
    fn ask(
        &mut self,
        words: &[&[u8]],
        timeout: Duration,
        goes_on: &dyn Fn() -> bool,
    ) -> Result<Reply, String> {
        Conversation::ask(self, words, timeout, (LOOK_PERIOD, goes_on)).map_err(|error| error.to_string())
    }
}
