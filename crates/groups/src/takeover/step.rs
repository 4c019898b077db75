//! What the coordinator of a takeover asks a new node by `RAFT.CLUSTER TAKEOVER`, and the node's answers.

use crate::call::{Words, malformed, parse, text};
use redisraft_admin::import::Position;
use redisraft_frontend::slots::Map;
use redisraft_net::client::CallError;

/// The command that carries a [`TakeoverStep`] as its arguments.
pub const COMMAND: [&str; 2] = ["RAFT.CLUSTER", "TAKEOVER"];

/// Each step is answered by a [`Phase`], or by the error that has ended the node's takeover.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TakeoverStep {
    Poll,
    /// Puts this map into the dataset, and dumps the dataset. The node gives up if the connection closes before
    /// `Commit`.
    Begin(Box<Map>),
    /// Founds the cluster as soon as the node has the stream up to this position.
    Commit(Position),
}

/// A new node's progress in the takeover.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Phase {
    /// The node follows the replication stream with this id, and no takeover is running.
    Copying(String),
    /// The node is loading, dumping or committing, or is ending the takeover of another connection.
    Busy,
    /// The node's dump is durable, and so is the stream up to this offset.
    Logging(u64),
    /// The node is a member of a cluster that has this map.
    Founded(Box<Map>),
}

impl TakeoverStep {
    pub fn encode(&self) -> Words {
        match self {
            TakeoverStep::Poll => vec![text("POLL")],
            TakeoverStep::Begin(map) => vec![text("BEGIN"), map.encode()],
            TakeoverStep::Commit((replid, offset)) => vec![text("COMMIT"), text(replid), text(offset)],
        }
    }

    pub fn decode(words: &[&[u8]]) -> Result<TakeoverStep, CallError> {
        Ok(match *words {
            [b"POLL"] => TakeoverStep::Poll,
            [b"BEGIN", map] => TakeoverStep::Begin(Map::decode(map)?.into()),
            [b"COMMIT", replid, offset] => TakeoverStep::Commit((parse(replid)?, parse(offset)?)),
            _ => return Err(malformed()),
        })
    }
}

impl Phase {
    pub fn encode(&self) -> Words {
        match self {
            Phase::Copying(replid) => vec![text("COPYING"), text(replid)],
            Phase::Busy => vec![text("BUSY")],
            Phase::Logging(offset) => vec![text("LOGGING"), text(offset)],
            Phase::Founded(map) => vec![text("FOUNDED"), map.encode()],
        }
    }

    /// Ignores extra words, which a later release may add.
    pub fn decode(words: &[&[u8]]) -> Result<Phase, CallError> {
        Ok(match *words {
            [b"COPYING", replid, ..] => Phase::Copying(parse(replid)?),
            [b"BUSY", ..] => Phase::Busy,
            [b"LOGGING", offset, ..] => Phase::Logging(parse(offset)?),
            [b"FOUNDED", map, ..] => Phase::Founded(Map::decode(map)?.into()),
            _ => return Err(malformed()),
        })
    }
}
