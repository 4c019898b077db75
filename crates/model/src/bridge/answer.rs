//! What the raft thread answers to an administrator's request.

use redisraft_consensus::NodeId;

/// Answer to an administrator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    Ok,
    /// Success, with a description of the result.
    Text(String),
    /// Success, with the number of users that were deleted.
    Count(u64),
    Created {
        cluster_id: String,
    },
    Added {
        id: NodeId,
        cluster_id: String,
        secret: Vec<u8>,
        members: Vec<u8>,
    },
    /// The request must go to the leader at `address`.
    Moved {
        address: String,
    },
    NoLeader,
    /// The request was not carried out, for this reason.
    Refused(String),
    /// The change was not made, as its user has other rights than were checked. The server has those now.
    Outdated,
    /// Leadership was lost while node `id` was being added or removed, so the outcome is unknown.
    Unknown {
        id: NodeId,
    },
    /// The request was not begun, because the server loads a dataset. `leader` is the address of another node that leads.
    Loading {
        leader: Option<String>,
    },
    /// The client waits no longer. The request goes on.
    TimedOut,
}
