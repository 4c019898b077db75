//! What the other components ask of the local server. Only this folder knows the roles behind the answers.

use super::LocalServer;
use super::feed::Feed;
use super::role::{Following, Idle, Leading, ServerRole};
use redisraft_consensus::Index;
use redisraft_model::bridge::Epoch;
use redisraft_model::records::timestamp::Timestamp;

impl LocalServer {
    /// Whether clients are served: the server is a master, and its stream is being read.
    pub fn serves(&self) -> bool {
        matches!(&self.role, ServerRole::Leading(leading) if leading.downtime.is_none())
    }

    /// The epoch in which the server is a master, unless leadership is lost.
    pub fn epoch(&self) -> Option<Epoch> {
        match &self.role {
            ServerRole::Leading(leading) => Some(leading.epoch),
            _ => None,
        }
    }

    /// How far the stream of a server that leads has been read.
    pub fn captured_offset(&self) -> Option<u64> {
        match &self.role {
            ServerRole::Leading(leading) => Some(leading.capture.offset()),
            _ => None,
        }
    }

    /// Whether the server is a replica of this node, or has been told to become one.
    pub fn follows(&self) -> bool {
        matches!(self.role, ServerRole::Following(_) | ServerRole::Idle(_))
    }

    /// Whether the server runs no client's command, and has not been told to begin.
    pub fn is_shut(&self) -> bool {
        matches!(self.role, ServerRole::Following(_) | ServerRole::Draining(_) | ServerRole::Idle(_))
    }

    /// Whether a snapshot is on its way to the server.
    pub fn is_loading(&self) -> bool {
        matches!(self.role, ServerRole::Following(Following { loading: Some(_), .. }))
    }

    /// The last entry that has been put into the feed, if there is one.
    pub fn fed_index(&self) -> Option<Index> {
        match &self.role {
            ServerRole::Following(Following { feed: Some(feed), .. }) => Some(feed.next() - 1),
            _ => None,
        }
    }

    /// Whether the dataset is that of the log, with no key dirty or in doubt (L5, J4).
    pub fn is_exact(&self) -> bool {
        self.rollback.is_exact() && !self.failures.is_in_doubt()
    }

    /// Whether the server is connected to the feed and executes all of it.
    pub fn is_fed(&self) -> bool {
        matches!(
            self.role,
            ServerRole::Following(Following { feed: Some(_), connected: true, loading: None, .. })
        ) && self.is_exact()
    }

    /// The feed, if the server can fork at a command that is put into it now. The dataset then ends before `next`.
    pub fn feed_for_fork(&mut self) -> Option<&mut Feed> {
        let is_exact = self.is_exact();
        match &mut self.role {
            ServerRole::Following(Following { feed: Some(feed), connected: true, loading: None, .. }) => {
                (feed.is_between_chunks() && is_exact).then_some(feed)
            }
            _ => None,
        }
    }

    /// The last timestamp of this leadership, with its index.
    pub fn timestamp(&self) -> Option<(Index, Timestamp)> {
        match &self.role {
            ServerRole::Leading(leading) => leading.timestamp,
            _ => None,
        }
    }

    pub fn set_timestamp(&mut self, index: Index, timestamp: Timestamp) {
        self.role.leading().expect("only a leader logs timestamps").timestamp = Some((index, timestamp));
    }

    /// The last entry that may be purged without taking away one that the feed still needs.
    pub fn purge_limit(&self) -> Index {
        self.fed_index().unwrap_or(Index::MAX)
    }

    /// Whether the local server has been given entry `index`, so that a dump made by it from now on holds it.
    pub fn dataset_holds(&self, index: Index) -> bool {
        match &self.role {
            ServerRole::Following(Following { feed: Some(feed), loading: None, .. }) => {
                feed.next() > index && self.is_exact()
            }
            ServerRole::Following(_) | ServerRole::Idle(_) => false,
            ServerRole::Promoting { .. } | ServerRole::Leading(_) | ServerRole::Draining(_) => true,
        }
    }

    /// Whether the server is about to become a replica. A waiting client would block that, and no snapshot is made
    /// before it.
    pub fn is_to_follow(&self) -> bool {
        match &self.role {
            ServerRole::Following(following) => !following.connected,
            ServerRole::Promoting { lost, .. } => *lost,
            ServerRole::Leading(_) => false,
            ServerRole::Draining(_) => true,
            ServerRole::Idle(idle) => *idle == Idle::Unconnected,
        }
    }

    /// Notes that the main thread is told to stop executing for hand-over `attempt`.
    pub fn begin_seal(&mut self, attempt: u64) {
        self.role.leading().expect("only a server that serves is sealed").sealing = Some(attempt);
    }

    /// The main thread has stopped executing for hand-over `attempt`, and its stream ends at `offset`.
    pub fn sealed(&mut self, attempt: u64, offset: u64) {
        if let ServerRole::Leading(leading) | ServerRole::Draining(leading) = &mut self.role
            && leading.sealing == Some(attempt)
        {
            leading.sealed = Some(offset);
        }
    }

    /// Lifts the seal. Returns whether there was one, so that the main thread must be told.
    pub fn unseal(&mut self) -> bool {
        let Some(leading) = self.role.leading().filter(|leading| leading.sealing.is_some()) else {
            return false;
        };
        (leading.sealing, leading.sealed) = (None, None);
        true
    }

    /// Whether everything that the server has executed up to `offset` is in the log and answered.
    pub fn is_drained_to(&self, offset: u64) -> bool {
        let ServerRole::Leading(leading) = &self.role else { return false };
        leading.capture.offset() >= offset
            && leading.capture.is_empty()
            && leading.batches.is_empty()
            && leading.barriers.is_empty()
    }

    /// Whether the server is sealed, and everything that it has executed is in the log and answered.
    pub fn is_drained(&self) -> bool {
        matches!(&self.role, ServerRole::Leading(Leading { sealed: Some(offset), .. }) if self.is_drained_to(*offset))
    }

    /// The entry up to which a server that executes nothing any more holds the log, if it holds nothing else. Its own
    /// stream ends at `offset`, and it has last reported entry `applied`.
    pub fn resting_index(&self, offset: u64, applied: Index) -> Option<Index> {
        let index = match &self.role {
            ServerRole::Leading(leading) => {
                (leading.capture.offset() == offset && leading.capture.is_empty()).then_some(leading.executed)
            }
            ServerRole::Following(Following { feed: Some(feed), loading: None, .. }) => {
                (feed.is_between_chunks() && feed.next() == applied + 1).then_some(applied)
            }
            ServerRole::Following(Following { feed: None, holds, .. }) => holds.as_ref().map(|it| it.index),
            _ => None,
        };
        index.filter(|_| self.is_exact())
    }

    /// Whether the server has handed leadership over, and follows once the successor is known.
    pub fn awaits_successor(&self) -> bool {
        matches!(&self.role, ServerRole::Draining(leading) if leading.demote_due)
    }
}
