//! The outcome of one client's commands in a batch.

use crate::forwarding::host::Disconnect;
use bytes::Bytes;
use redisraft_net::{Harm, ReplySize};
use std::ops::{Deref, Range};
use std::rc::Rc;

/// One client's share of the replies in a report.
#[derive(Clone)]
pub struct Replies {
    pub all: Rc<[Bytes]>,
    pub range: Range<usize>,
}

impl Deref for Replies {
    type Target = [Bytes];

    fn deref(&self) -> &[Bytes] {
        &self.all[self.range.clone()]
    }
}

/// Every outcome from `CutShort` on is about all unanswered commands of the client in that batch.
#[derive(Clone)]
pub enum Outcome {
    /// The replies to the client's next commands, of which the first has this position in the batch.
    Replies {
        position: usize,
        replies: Replies,
    },
    /// The leader's note on the first unanswered command.
    Note(Vec<Bytes>),
    /// The connection has paused in a reply for this client, and no other client waits for it.
    Paused {
        connection: u64,
        size: ReplySize,
    },
    /// One of the commands has harmed the leader.
    Poisoned(Harm),
    /// The connection has ended. The log will tell what the leader has executed.
    Lost,
    /// Replies in the batch were long. The commands have had no effect, and are sent again at once. The client has got
    /// `answered` replies from that batch.
    CutShort {
        answered: usize,
    },
    /// The leader cannot take a shared batch (P23), or one for several databases. The commands get a plainer batch.
    Unsupported,
    /// None of the commands has had an effect, or will have one.
    WithoutEffect,
    /// The node does not lead. `stream_ids`: those of the first command, if it is an `XREAD`.
    Elsewhere {
        stream_ids: Vec<Bytes>,
    },
    /// The leader's settings or its release do not allow forwarding in this session.
    Declined,
    /// The leader has reached its `maxclients`, and this node has another connection to it.
    Full,
    /// The leader has refused the connection with this error.
    Refused(String),
    NotSent,
    /// Any of the commands may have been executed.
    Unknown(Disconnect),
}
