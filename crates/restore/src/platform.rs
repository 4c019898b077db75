//! What a restore needs of its process: clocks, threads, connections and the second server. The simulator has its own.

use crate::history::CancelCheck;
use crate::past::{self, Recipe};
use redisraft_model::bridge::Bridge;
use redisraft_net::Encryption;
use redisraft_net::client::{CallError, Client, Clock, SystemClock, Transport};
use redisraft_storage::log::disk::{Disk, SystemDisk};
use std::io::{self, Read, Write};
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::mpsc::RecvTimeoutError;
use std::time::Duration;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Waits on a channel for at most the given time.
pub type Receive<'a> = &'a mut dyn FnMut(Duration) -> Result<(), RecvTimeoutError>;

pub trait Platform: Clock + Send + Sync {
    /// In seconds since 1970.
    fn wall_clock(&self) -> i64;
    /// Lets `receive` wait for `timeout` in all.
    fn wait(&self, timeout: Duration, receive: Receive) -> Result<(), RecvTimeoutError>;
    fn random(&self) -> Result<u64, String>;
    fn spawn(&self, name: &str, work: Box<dyn FnOnce() + Send>) -> io::Result<()>;
    /// Connects to a member's server, or without an address to this node's own.
    fn connect(&self, address: Option<&str>) -> Result<Box<dyn Transport>, CallError>;
    /// Starts a server that loads the file [`PAST_FILE`](crate::PAST_FILE) of `directory`, and connects to it. It ends
    /// with the connection.
    fn load_past(
        &self,
        directory: &Path,
        recipe: &Recipe,
        check: CancelCheck,
    ) -> Result<Box<dyn Stream>, String>;
    /// What reads `raft.backup-dir`.
    fn backup_disk(&self) -> Arc<dyn Disk>;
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
}

impl Clock for System {
    fn now(&self) -> Duration {
        SystemClock.now()
    }

    fn sleep(&self, time: Duration) {
        SystemClock.sleep(time);
    }
}

impl Platform for System {
    fn wall_clock(&self) -> i64 {
        jiff::Timestamp::now().as_second()
    }

    fn wait(&self, timeout: Duration, receive: Receive) -> Result<(), RecvTimeoutError> {
        receive(timeout)
    }

    fn random(&self) -> Result<u64, String> {
        getrandom::u64().map_err(|error| format!("no random number: {error}"))
    }

    fn spawn(&self, name: &str, work: Box<dyn FnOnce() + Send>) -> io::Result<()> {
        redisraft_threads::spawn(name, work)?;
        Ok(())
    }

    fn connect(&self, address: Option<&str>) -> Result<Box<dyn Transport>, CallError> {
        let encryption =
            Encryption::of(&self.bridge).ok_or_else(|| CallError::transient("the node is stopping"))?;
        let (address, tls) = match address {
            None => (self.server.to_string(), encryption.tls().filter(|_| self.server_in_tls)),
            Some(address) => (address.into(), encryption.required()),
        };
        let client = Client { tls: tls.cloned(), credentials: None, timeout: CONNECT_TIMEOUT };
        Ok(Box::new(client.connect(&address)?))
    }

    fn load_past(
        &self,
        directory: &Path,
        recipe: &Recipe,
        check: CancelCheck,
    ) -> Result<Box<dyn Stream>, String> {
        Ok(Box::new(past::start(directory, recipe, self.tie, check)?))
    }

    fn backup_disk(&self) -> Arc<dyn Disk> {
        Arc::new(SystemDisk)
    }
}
