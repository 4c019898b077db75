//! What the raft thread and the main thread tell each other about the shared configuration.

use super::profile::Values;
use super::{Change, Edit, UsersAndSettings};
use redisraft_consensus::{NodeId, Term};
use std::sync::Arc;

/// Names a leader's question whether a change can be made.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CheckId {
    pub leader: NodeId,
    pub term: Term,
    pub number: u64,
}

/// The node at which a change was requested. Only the leader knows it, so other members are told [`Asker::Other`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Asker {
    Witness,
    Other,
}

#[derive(Debug, PartialEq, Eq)]
pub enum ToServer {
    /// Make the change, and answer `Applied`.
    Apply(Arc<Change>),
    /// Try the items without changing anything, and answer `Checked`.
    Check(CheckId, UsersAndSettings, Asker),
    /// Answer `Begin`.
    Describe,
    /// The answer to this `Confirm` and all earlier ones.
    Confirmed(u64),
    /// Another member has the cluster's users in a version that this server lacks.
    Expect,
    /// This node has founded its cluster.
    Founded,
}

#[derive(Debug)]
pub enum FromServer {
    /// The server has made the oldest change that it had not answered.
    Applied,
    /// With the server's error, if it refuses.
    Checked(CheckId, Option<String>),
    /// Answer `Confirmed` behind every change that is committed now, wherever.
    Confirm(u64),
    /// The server's own users and settings.
    Begin(Edit),
    /// The values that are compared among nodes have changed, or the node may not know them.
    Values(Values),
}
