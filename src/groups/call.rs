//! Requests and their outcomes, as the machines see them.

use crate::resp::Reply;
use crate::server::slots::Map;
use std::str::FromStr;

pub type Words = Vec<Vec<u8>>;

#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum To {
    /// This node's own server.
    Own,
    /// The leader of this group.
    Group(String),
    /// The leader of whichever group has a node at this address.
    Address(String),
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Action {
    Step(To, Words),
    /// A step whose reply is not awaited. Its failure is the outcome of a later action on that connection.
    Send(To, Words),
    /// `RAFT.CHANGES`, with this index.
    Changes(To, Option<u64>),
    /// Waits for so many milliseconds, or until the map changes.
    Rest(u64),
}

impl Action {
    /// Whether this may be a slice of a scan or a sweep, for which no client waits.
    pub fn is_slice(&self) -> bool {
        matches!(self, Action::Step(_, step) if step[0] == b"SCAN" || step[0] == b"NEXT")
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Failure {
    /// The request may have been executed or not. A later one may succeed, perhaps at another server.
    Passing(String),
    /// The request was refused, and would be again.
    Lasting(String),
}

/// How the reason begins if a leader has accepted a connection, and then not answered on it.
pub const BROKEN: &str = "the connection broke";

impl Failure {
    /// Classifies an error reply.
    pub fn of(error: &str) -> Failure {
        match error.split_once(' ') {
            Some(("ERR", reason)) if !reason.starts_with("max number of clients") => {
                Failure::Lasting(reason.into())
            }
            Some(("NOPERM" | "NOAUTH" | "WRONGPASS", _)) => Failure::Lasting(format!(
                "{error} (raft.cluster-user needs its password, and +raft.step +raft.changes in all groups)"
            )),
            _ => Failure::Passing(error.into()),
        }
    }

    /// The error reply that [`Failure::of`] reads.
    pub fn reply(&self) -> String {
        match self {
            Failure::Passing(reason) => format!("TRYAGAIN {reason}"),
            Failure::Lasting(reason) => format!("ERR {reason}"),
        }
    }

    pub fn reason(&self) -> &str {
        let (Failure::Passing(reason) | Failure::Lasting(reason)) = self;
        reason
    }

    pub fn malformed() -> Failure {
        Failure::Lasting("a call between groups is malformed: see that all run compatible releases".into())
    }
}

impl From<String> for Failure {
    fn from(reason: String) -> Failure {
        Failure::Lasting(reason)
    }
}

/// `Nil` at first, and after an action without a reply.
pub type Outcome = Result<Reply, Failure>;

/// A client of leaders, without sockets or a clock. It lives for one leadership.
pub trait Machine {
    fn next(&mut self, last: Outcome, now_us: u64) -> Action;
}

pub fn words(words: &[&[u8]]) -> Words {
    words.iter().map(|word| word.to_vec()).collect()
}

pub fn text(value: impl ToString) -> Vec<u8> {
    value.to_string().into_bytes()
}

pub fn parse<T: FromStr>(word: &[u8]) -> Result<T, Failure> {
    std::str::from_utf8(word).ok().and_then(|text| text.parse().ok()).ok_or_else(Failure::malformed)
}

pub fn elements(reply: Reply) -> Result<Vec<Reply>, Failure> {
    let Reply::Array(elements) = reply else { return Err(Failure::malformed()) };
    Ok(elements)
}

pub fn bulks(reply: Reply) -> Result<Words, Failure> {
    let bulk = |element| if let Reply::Bulk(bytes) = element { Ok(bytes) } else { Err(Failure::malformed()) };
    elements(reply)?.into_iter().map(bulk).collect()
}

/// The first elements. A later release may add others.
pub fn first<T, const N: usize>(mut all: Vec<T>) -> Result<[T; N], Failure> {
    all.truncate(N);
    all.try_into().map_err(|_| Failure::malformed())
}

/// The map with which a reply begins.
pub fn map_in(reply: Words) -> Result<Map, Failure> {
    let [map] = first(reply)?;
    Ok(Map::decode(&map)?)
}
