//! Where the local Redis stands with the log: who feeds whom.
//!
//! ```text
//!            own-term entry applied            NO ONE done
//!  Following ----------------------> Promoting -----------> Leading
//!      ^                                  `---- lost ----.     | leadership lost
//!      |      last mark read, REPLICAOF                  v     v
//!      `------------------------------------------------ Draining
//! ```

use super::batches::Batches;
use super::capture::Capture;
use super::feed::Feed;
use super::load_snapshot::{Attempts, Loading};
use crate::consensus::Index;
use crate::node::bridge::Epoch;

/// What the local Redis' dataset is, when that is known exactly.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DatasetPosition {
    /// Replication id of the server at that point.
    pub replid: String,
    /// Last entry of the log whose effects the dataset holds, with all before it.
    pub index: Index,
    /// Replication offset of the server at that point.
    pub offset: u64,
}

impl DatasetPosition {
    /// Redis asks for the byte after it: not one was executed later.
    pub fn is_at(&self, replid: &str, wanted: i64) -> bool {
        self.replid == replid && i64::try_from(self.offset + 1) == Ok(wanted)
    }
}

/// Redis is a replica of this node, or about to become one.
#[derive(Default)]
pub struct Following {
    pub feed: Option<Feed>,
    /// A snapshot goes before the first bytes of the feed.
    pub loading: Option<Loading>,
    pub connected: bool,
    pub attempts: Attempts,
    /// Known when Redis comes from a leadership that left nothing behind which the log does not hold.
    pub holds: Option<DatasetPosition>,
    /// When the link must be given a PING.
    pub ping_at_us: u64,
    /// Committed entries wait for `chunk_at_us`.
    pub chunk_due: bool,
    /// The next chunk is sent at this time or later.
    pub chunk_at_us: u64,
}

/// Redis is a master, and its effects are read by this node.
pub struct Leading {
    pub epoch: Epoch,
    pub replid: String,
    pub capture: Capture,
    pub batches: Batches,
    /// Barriers of this turn, for which leadership is not being confirmed yet.
    pub barriers: Vec<u64>,
    /// Last entry that holds effects of this leadership, or the last one fed before it.
    pub executed: Index,
    /// The dataset holds effects that no entry of the log holds.
    pub dirty: bool,
    /// The link is down and must be opened again at this time.
    pub reopen_at_us: Option<u64>,
    /// Since when the stream does not flow; `None`: it does.
    pub down_since_us: Option<u64>,
    /// How long the next pause before opening it will be.
    pub reopen_pause_us: u64,
    pub acknowledge_at_us: u64,
    /// The hand-over for which the main thread was told to execute nothing any more.
    pub sealing: Option<u64>,
    /// It executes nothing: the stream ends at this offset, without a last mark.
    pub sealed: Option<u64>,
    /// Leadership was handed over; the main thread is told of it when the successor is known.
    pub demote_due: bool,
}

pub enum ServerRole {
    Following(Following),
    /// `lost`: leadership went before Redis had answered.
    Promoting {
        epoch: Epoch,
        lost: bool,
    },
    Leading(Leading),
    /// Leadership is lost; the stream is read up to the last mark.
    Draining(Leading),
}

impl ServerRole {
    /// Nothing is known of the dataset: Redis will be given all of it.
    pub fn fresh() -> ServerRole {
        ServerRole::Following(Following::default())
    }

    pub fn leading(&mut self) -> Option<&mut Leading> {
        match self {
            ServerRole::Leading(leading) => Some(leading),
            _ => None,
        }
    }

    /// Clients are answered: Redis is a master, and its effects are read.
    pub fn serves(&self) -> bool {
        matches!(self, ServerRole::Leading(leading) if leading.down_since_us.is_none())
    }

    pub fn deadline_us(&self) -> u64 {
        match self {
            ServerRole::Following(following)
                if following.feed.is_some() && following.connected && following.loading.is_none() =>
            {
                match following.chunk_due {
                    true => following.ping_at_us.min(following.chunk_at_us),
                    false => following.ping_at_us,
                }
            }
            ServerRole::Following(Following {
                feed: None, connected: true, attempts, ping_at_us, ..
            }) => attempts.load_at_us.map_or(u64::MAX, |at| at.min(*ping_at_us)),
            ServerRole::Leading(leading) | ServerRole::Draining(leading) => {
                leading.acknowledge_at_us.min(leading.reopen_at_us.unwrap_or(u64::MAX))
            }
            _ => u64::MAX,
        }
    }

    /// Up to here the log may be purged for the sake of the local Redis: it is fed what follows.
    pub fn purge_limit(&self) -> Index {
        match self {
            ServerRole::Following(Following { feed: Some(feed), .. }) => feed.next() - 1,
            _ => Index::MAX,
        }
    }

    /// Whether the local Redis has been given entry `index`, so that a dump made by it from now on holds it.
    pub fn dataset_holds(&self, index: Index) -> bool {
        match self {
            ServerRole::Following(Following { feed: Some(feed), loading: None, .. }) => feed.next() > index,
            ServerRole::Following(_) => false,
            ServerRole::Promoting { .. } | ServerRole::Leading(_) | ServerRole::Draining(_) => true,
        }
    }

    /// The local server is to become a replica, or may have to: it cannot while a client waits, and no snapshot is made before.
    pub fn is_to_follow(&self) -> bool {
        match self {
            ServerRole::Following(following) => !following.connected,
            ServerRole::Promoting { lost, .. } => *lost,
            ServerRole::Leading(_) => false,
            ServerRole::Draining(_) => true,
        }
    }
}
