//! The connection of a patient client. It waits for each reply however long that takes, and notes all else that it sees.

use std::fmt::Display;
use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use super::excuses::{Incident, Mishap};
use crate::fleet::Place;
use crate::violation::Violation;
use cluster::{Connection, Value, encode};

pub const SCRIPT: &str = "return redis.call('INCR', KEYS[1])";
/// How often a client that waits looks whether the run has given up.
const LOOK: Duration = Duration::from_millis(500);
/// The timeout while a connection is being set up. With a short timeout, abandoned TLS handshakes would swamp a busy
/// server.
const OPENING: Duration = Duration::from_secs(3);
/// How many characters of each command the report of a violation shows.
const SHOWN_CHARS: usize = 120;

/// What clients have seen.
#[derive(Default)]
pub struct Diary {
    pub operations: u64,
    pub incidents: Vec<Incident>,
    /// When writes were answered.
    pub served: Vec<Instant>,
    /// The first and the last reply of each connection.
    pub lives: Vec<(Instant, Instant)>,
}

/// Why a client cannot go on with its connection.
pub enum End {
    /// The diary has the incident.
    Noted,
    Wrong(Violation),
}

pub struct Line<'a> {
    node: Option<usize>,
    connection: Connection,
    client: i64,
    pub sha: String,
    pub diary: &'a mut Diary,
    gives_up: Arc<AtomicBool>,
    /// When the open transaction was begun.
    pub transaction: Option<Instant>,
    request: String,
    since: Instant,
}

impl<'a> Line<'a> {
    /// The promise begins when a server has served the connection: one that starts, joins or is cut off may refuse it.
    pub fn open(place: &Place, diary: &'a mut Diary, gives_up: &Arc<AtomicBool>) -> Option<Line<'a>> {
        let mut connection = place.connect(OPENING)?;
        let Value::Integer(client) = connection.call(&["CLIENT", "ID"]).ok()? else { return None };
        let Value::Bulk(sha) = connection.call(&["SCRIPT", "LOAD", SCRIPT]).ok()? else { return None };
        connection.call(&["SET", "patient:served", "1"]).ok().filter(Value::is_ok)?;
        connection.set_timeout(LOOK).ok()?;
        let now = Instant::now();
        diary.served.push(now);
        diary.lives.push((now, now));
        Some(Line {
            node: place.node,
            connection,
            client,
            sha: String::from_utf8(sha).ok()?,
            diary,
            gives_up: Arc::clone(gives_up),
            transaction: None,
            request: String::new(),
            since: now,
        })
    }

    pub fn note(&mut self, mishap: Mishap) -> End {
        let (node, client, request, since) = (self.node, self.client, self.request.clone(), self.since);
        self.diary.incidents.push(Incident { node, client, request, mishap, since, noticed: Instant::now() });
        End::Noted
    }

    pub fn wrong(&self, found: &dyn Display, expected: &str) -> End {
        let what = format!("{} was answered with {found} in place of {expected}", self.request);
        End::Wrong(Violation::Patient { place: Place::name(self.node), client: self.client, what })
    }

    pub fn name(&mut self, name: &str) -> Result<(), End> {
        self.send(&[&["CLIENT", "SETNAME", name]]);
        self.expect("OK").map(drop)
    }

    /// Sends these commands at once.
    pub fn send(&mut self, commands: &[&[&str]]) {
        let show = |words: &&[&str]| words.join(" ").escape_debug().take(SHOWN_CHARS).collect::<String>();
        self.request = commands.iter().map(show).collect::<Vec<_>>().join(" | ");
        self.since = self.transaction.unwrap_or_else(Instant::now);
        // A connection that has ended shows at the reply.
        drop(self.connection.send_raw(&commands.iter().flat_map(|words| encode(words)).collect::<Vec<_>>()));
    }

    /// Returns `None` for an error, which says that the command was not executed.
    pub fn receive(&mut self) -> Result<Option<Value>, End> {
        match self.receive_raw()?.0 {
            Value::Error(text) => {
                self.note(Mishap::Error(text));
                Ok(None)
            }
            reply => Ok(Some(reply)),
        }
    }

    /// Returns the next reply, even an error, together with its bytes.
    pub fn receive_raw(&mut self) -> Result<(Value, Vec<u8>), End> {
        loop {
            match self.connection.receive_raw() {
                Ok(reply @ (Value::Error(_), _)) => return Ok(reply),
                Ok(reply) => {
                    self.diary.operations += 1;
                    self.diary.lives.last_mut().expect("this connection is there").1 = Instant::now();
                    return Ok(reply);
                }
                Err(error) if error.kind() != ErrorKind::TimedOut => {
                    return Err(self.note(Mishap::Closed { in_transaction: self.transaction.is_some() }));
                }
                Err(_) if self.gives_up.load(Ordering::Relaxed) => return Err(self.note(Mishap::Silence)),
                Err(_) => {}
            }
        }
    }

    /// Returns whether the command was executed.
    pub fn expect(&mut self, expected: &str) -> Result<bool, End> {
        match self.receive()? {
            Some(reply) if reply.text() == expected => Ok(true),
            Some(Value::Nil) if self.transaction.is_some() && expected.contains(' ') => {
                Err(self.note(Mishap::Nil))
            }
            Some(reply) => Err(self.wrong(&reply, expected)),
            None => Ok(false),
        }
    }
}
