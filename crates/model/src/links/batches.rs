//! The batches of commands that the main thread has forwarded to the leader, and the reports on them.

use super::{Switch, Tag};
use bytes::Bytes;

/// The state of a connection with which the leader executes forwarded commands.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ForwardedSession {
    /// The name of a shared user is followed by [`ForwardedSession::BORN`] and its `born` at the sender.
    pub user: Vec<u8>,
    pub database: i32,
    /// The client speaks RESP3.
    pub resp3: bool,
    /// The client has `CLIENT NO-TOUCH` on.
    pub leaves_untouched: bool,
}

/// Cannot collide with an ACL user, because user names contain no space.
const PUBLISHER: &[u8] = b"raft publisher";

impl ForwardedSession {
    /// No user's name has this byte.
    pub const BORN: u8 = b'\t';

    /// [`ForwardedSession::user`] without the `born`, and that number.
    pub fn split_born(&self) -> (&[u8], Option<u64>) {
        let mut parts = self.user.splitn(2, |byte| *byte == Self::BORN);
        (parts.next().unwrap_or_default(), parts.next().and_then(redisraft_text::number))
    }

    /// The session that may only publish. A leader admits it without `follower-proxy`.
    pub fn publisher() -> ForwardedSession {
        ForwardedSession { user: PUBLISHER.to_vec(), database: 0, resp3: false, leaves_untouched: false }
    }

    /// The session that may only publish, and only where the leader's ACL allows `user` to publish.
    pub fn publisher_for(user: &[u8]) -> ForwardedSession {
        ForwardedSession { user: [PUBLISHER, b" ", user].concat(), ..ForwardedSession::publisher() }
    }

    pub fn is_publisher(&self) -> bool {
        self.user.starts_with(PUBLISHER)
    }

    /// The ACL user whose rights count. `None` for [`ForwardedSession::publisher`].
    pub fn acl_user(&self) -> Option<&[u8]> {
        let (user, _) = self.split_born();
        user.strip_prefix(PUBLISHER).map_or(Some(user), |rest| rest.strip_prefix(b" "))
    }
}

/// A batch of commands for one connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Forward {
    pub client: u64,
    /// The outcomes of the batch carry this number.
    pub number: u64,
    /// The node that is to execute the batch, and `host:port` of its server.
    pub node: u64,
    pub address: String,
    pub forwarded_session: ForwardedSession,
    /// At least one, each as RESP.
    pub commands: Vec<Bytes>,
    /// The commands at which the database changes, by their positions. Only an unshared batch with a tag has any, and
    /// never for its first command.
    pub switches: Vec<(usize, Switch)>,
    /// The batch continues a transaction, so a new connection cannot carry it.
    pub continues: bool,
    /// The word before the first command, for a server that gives receipts.
    pub tag: Option<Tag>,
}

/// The connection of probes (`gateway/probe.rs`). The main thread numbers its connections from 1.
pub const PROBE_CONNECTION: u64 = u64::MAX;

impl Forward {
    /// A batch of one command that the sender makes itself, with the session [`ForwardedSession::publisher`].
    pub fn of_publisher(
        client: u64,
        number: u64,
        node: u64,
        address: &str,
        command: &'static [u8],
    ) -> Forward {
        Forward {
            client,
            number,
            node,
            address: address.into(),
            forwarded_session: ForwardedSession::publisher(),
            commands: vec![Bytes::from_static(command)],
            switches: Vec::new(),
            continues: false,
            tag: None,
        }
    }

    pub fn is_shared(&self) -> bool {
        self.tag.is_some_and(|tag| tag.is_shared)
    }
}

/// A report on batch `number` of a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Forwarded {
    pub client: u64,
    pub number: u64,
    pub outcome: BatchOutcome,
}

/// Every outcome from `CutShort` on is about all unanswered commands of the batch. Those from `Elsewhere` on end the
/// connection, and each later batch on it gets such an outcome too.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BatchOutcome {
    /// The server's replies to the next commands, as they came.
    Replies(Vec<Bytes>),
    /// The server's note on the first unanswered command.
    Note(Vec<Bytes>),
    /// No more is read until the main thread resumes the connection.
    Paused { size: ReplySize },
    /// The command at this position of the batch has harmed the server. Without a position, it may be any command of
    /// the batch. The end of the connection is reported next.
    Poisoned { position: Option<usize>, harm: Harm },
    /// The batch's replies have become long, so the server has executed none of the unanswered commands. They may be
    /// sent again at once.
    CutShort,
    /// The node does not lead, and has executed none of the commands. `stream_ids`: those of the first one, if it is an `XREAD`.
    Elsewhere { stream_ids: Vec<Bytes> },
    /// The node's settings do not allow forwarding in this session.
    Declined,
    /// The batch is shared, and the server cannot delimit its answers yet.
    CannotShare,
    /// The batch has switches, and the server does not know them.
    CannotSwitch,
    /// The server has refused the connection with this error.
    Refused(String),
    /// No command was sent completely, for this reason.
    NotSent(String),
    /// The connection ended before the replies came. Any of the commands may have been executed.
    Unknown(String),
    /// As `Unknown`, but the batch had a tag, so the log will show the outcome. `nonce` is the connection's nonce.
    InDoubt { nonce: Bytes },
}

/// How much a paused connection will buffer once it is resumed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ReplySize {
    /// At most the connection's share.
    Short,
    /// One reply of up to about 1 MiB. If the reply proves longer, the connection pauses again.
    Medium,
    /// One reply of any length.
    Long,
}

/// What a poison command has done to the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Harm {
    /// The server has crashed or stalled in the command.
    Stop,
    /// The command has written more than an entry may hold, so the server must undo the command.
    OversizedEffects,
}
