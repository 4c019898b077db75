//! One connection of a client: it follows redirections, and knows of each request what became of it.

use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use redisraft_model::replies::errors::{LOST_LEADERS, STOPPED_LEADER};
use redisraft_sim::random::Random;

use crate::roster::Roster;
use cluster::{Connection, Value, encode};

/// What became of a request.
#[derive(Debug)]
pub enum Outcome {
    Replies(Vec<Value>),
    /// It was never sent.
    NotSent,
    /// It was sent, or part of it, and the connection ended or stayed silent.
    Unknown,
}

pub struct Session {
    roster: Roster,
    pub random: Random,
    /// With the port of its server.
    connection: Option<(u16, Connection)>,
    /// Where to connect next.
    next: Option<u16>,
    reply_timeout: Duration,
    /// Says `READONLY` on each connection: followers may answer its reads.
    readonly: bool,
    stop: Arc<AtomicBool>,
}

/// Longest pause before a refused request is sent again.
const MAX_PAUSE_MS: u64 = 60;
/// How often [`Session::call`] sends a command that is refused.
const ATTEMPTS: usize = 10;
/// Of a thousand connections whose reply is overdue, so many stay open. The others are closed while they wait.
const KEPT_OPEN_PER_MILLE: u64 = 700;

impl Session {
    pub fn new(roster: Roster, random: Random, reply_timeout: Duration, stop: Arc<AtomicBool>) -> Session {
        Session { roster, random, connection: None, next: None, reply_timeout, readonly: false, stop }
    }

    /// Says `READONLY` on each connection from now on.
    #[must_use]
    pub fn readonly(self) -> Session {
        Session { readonly: true, ..self }
    }

    pub fn is_stopped(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }

    /// Connects to any server with the next request, whoever leads.
    pub fn wander(&mut self) {
        self.connection = None;
        self.next = None;
    }

    /// Connects to this server with the next request.
    pub fn go_to(&mut self, port: u16) {
        (self.connection, self.next) = (None, Some(port));
    }

    /// Sends `request` once and waits for `count` replies.
    pub fn send(&mut self, request: &[u8], count: usize) -> Outcome {
        let Some((port, mut connection)) = self.connection.take().or_else(|| self.connect()) else {
            return Outcome::NotSent;
        };
        if connection.send_raw(request).is_err() {
            return Outcome::Unknown;
        }
        let mut replies = Vec::new();
        while replies.len() < count {
            match connection.receive() {
                Ok(reply) => replies.push(reply),
                Err(error) => {
                    if error.kind() == ErrorKind::TimedOut && self.random.chance(KEPT_OPEN_PER_MILLE) {
                        self.roster.overdue.add(port, connection, request, count - replies.len());
                    }
                    return Outcome::Unknown;
                }
            }
        }
        self.connection = Some((port, connection));
        Outcome::Replies(replies)
    }

    /// Sends one command, and follows refusals for a while. Returns `None` if its outcome is unknown, or nobody took it.
    pub fn call(&mut self, command: &[&str]) -> Option<Value> {
        for _ in 0..ATTEMPTS {
            match self.send(&encode(command), 1) {
                Outcome::Unknown => break,
                Outcome::NotSent => self.redirect(""),
                Outcome::Replies(replies) if is_refusal(&replies[0]) => self.redirect(&replies[0].text()),
                Outcome::Replies(mut replies) => return replies.pop(),
            }
        }
        None
    }

    fn connect(&mut self) -> Option<(u16, Connection)> {
        let port = self.next.take().unwrap_or_else(|| *self.random.pick(&self.roster.ports()));
        let mut connection = self.roster.connect_client(port, self.reply_timeout)?;
        if self.readonly {
            connection.call(&["READONLY"]).ok()?;
        }
        Some((port, connection))
    }

    /// After a refusal: goes where it points, or waits a little and tries any server.
    pub fn redirect(&mut self, refusal: &str) {
        self.connection = None;
        let port = refusal.strip_prefix("MOVED ").and_then(|rest| rest.rsplit(':').next());
        self.next = port.and_then(|port| port.parse().ok());
        // Two nodes may each take the other for the leader for a while.
        let pause_ms = if self.next.is_some() { 2 } else { self.random.between(2, MAX_PAUSE_MS) };
        std::thread::sleep(Duration::from_millis(pause_ms));
    }
}

/// Errors that say: certainly not executed, not here or not now.
pub fn is_refusal(reply: &Value) -> bool {
    const REFUSALS: [&str; 11] = [
        "MOVED ",
        "CLUSTERDOWN",
        "LOADING",
        "MASTERDOWN",
        "NOCLUSTER",
        "BUSY ",
        "EXECABORT",
        "NOAUTH", // the cluster has just got its first password
        "MISCONF No majority",
        STOPPED_LEADER,
        LOST_LEADERS,
    ];
    REFUSALS.iter().any(|prefix| reply.is_error(prefix))
}
