//! What the machines ask for, and how they read replies and errors.

use crate::step::Step;
use redisraft_frontend::slots::Map;
use redisraft_model::replies::errors::NO_CLUSTER;
use redisraft_net::client::{CallError, Cause, ErrorCode};
use redisraft_resp::Reply;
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
    Step(To, Step<'static>),
    /// A step whose reply is not awaited. Its failure is the outcome of a later action on that connection.
    Send(To, Step<'static>),
    /// `RAFT.CHANGES`, with this index.
    Changes(To, Option<u64>),
    /// Waits for so many milliseconds, or until the map changes.
    Rest(u64),
}

impl Action {
    /// Whether this may scan or clean up a chunk of keys. No client waits for such a step.
    pub fn is_chunk(&self) -> bool {
        matches!(self, Action::Step(_, Step::Scan { .. } | Step::Next { .. }))
    }
}

/// How the error of a step ends while its group is suspended. Release 0.6.0 matches this text.
const SUSPENDED: &str = "was restored, and waits for RAFT.GROUP RESUME";
const UNFORMED: &str = "is not formed yet, and waits for RAFT.GROUP FORM";

/// Says that the group of this map is suspended, and which command it waits for.
pub(super) fn suspension(map: &Map) -> String {
    format!("group {} {}", map.name, if map.awaits_forming() { UNFORMED } else { SUSPENDED })
}

/// Classifies an error reply of a group.
pub fn error_of(reply: &str) -> CallError {
    let error = CallError::of_reply(reply);
    match error.code() {
        Some(code) if code.lacks_rights() => error.with_reason(format_args!(
            "{reply} (raft.cluster-user needs its password, and +raft.step +raft.changes in all groups)"
        )),
        Some(ErrorCode::TryAgain) if reply.ends_with(SUSPENDED) || reply.ends_with(UNFORMED) => {
            error.with_cause(Cause::Suspended)
        }
        _ if reply == NO_CLUSTER => error.with_cause(Cause::NoCluster),
        _ => error,
    }
}

pub fn malformed() -> CallError {
    CallError::permanent("a call between groups is malformed: see that all run compatible releases")
}

/// `Nil` at first, and after an action without a reply.
pub type CallResult = Result<Reply, CallError>;

/// A client of leaders, without sockets or a clock. It lives for one leadership.
pub trait Machine {
    fn next(&mut self, last: CallResult, now_us: u64) -> Action;
}

pub fn words(words: &[&[u8]]) -> Words {
    words.iter().map(|word| word.to_vec()).collect()
}

pub fn text(value: impl ToString) -> Vec<u8> {
    value.to_string().into_bytes()
}

pub fn parse<T: FromStr>(word: &[u8]) -> Result<T, CallError> {
    std::str::from_utf8(word).ok().and_then(|text| text.parse().ok()).ok_or_else(malformed)
}

pub fn elements(reply: Reply) -> Result<Vec<Reply>, CallError> {
    let Reply::Array(elements) = reply else { return Err(malformed()) };
    Ok(elements)
}

pub fn bulks(reply: Reply) -> Result<Words, CallError> {
    let bulk = |element| if let Reply::Bulk(bytes) = element { Ok(bytes) } else { Err(malformed()) };
    elements(reply)?.into_iter().map(bulk).collect()
}

/// The first elements. A later release may add others.
pub fn first<T, const N: usize>(mut all: Vec<T>) -> Result<[T; N], CallError> {
    all.truncate(N);
    all.try_into().map_err(|_| malformed())
}

/// The map with which a reply begins.
pub fn map_in(reply: Words) -> Result<Map, CallError> {
    let [map] = first(reply)?;
    Ok(Map::decode(&map)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use redisraft_model::replies::errors::REMOVED;

    #[test]
    fn the_texts_of_release_0_3_are_recognized() {
        let suspended = "TRYAGAIN group a was restored, and waits for RAFT.GROUP RESUME";
        let outside = "NOCLUSTER No Raft Cluster: start one with RAFT.CLUSTER INIT, or join one with RAFT.CLUSTER JOIN host:port";
        assert_eq!(
            [suspended, outside, REMOVED].map(|reply| error_of(reply).cause),
            [Cause::Suspended, Cause::NoCluster, Cause::Reply(ErrorCode::Other)]
        );
    }
}
