//! The commands that a server sends to the registry. Each begins with `RAFT.FORWARD` and [`VERB`].
//!
//! ```text
//!   REPORT <origin> <role> <port> <module> <server> <clients> [<kind> <name> <count>] ..    -> +OK
//!   PUBSUB <subcommand> ..                                                                   -> as PUBSUB
//!   KEYSPACE                                                                                 -> as INFO keyspace
//!   DATASET                                                                                  -> as INFO keyspace memory
//!   NAMED [<client id> <line>] ..                                                            -> +OK
//!   NEAR <node id>                                                                           -> +OK
//!   CLIENTS                                                                                  -> the others' lines
//! ```
//!
//! A count replaces the count that the same connection has reported for that name.
//!
//! Only a confirmed leader answers `PUBSUB`. Each server takes its subscriptions to a new leader as soon as it hears of
//! the election, so a former leader's counts are too low. A leader holds its reply until a majority has confirmed that
//! it leads. A node whose gate is not open replies with [`NOT_LEADING`].

use super::counts::{Kind, Subscription};
use super::named_clients::{Line, MAX_LINE_BYTES};
use super::reporter::MAX_NAME_BYTES;
use bytes::Bytes;
use redisraft_consensus::NodeId;
use redisraft_model::server::version::Server;
use redisraft_model::status::gateways::is_version;
use redisraft_resp::encode_command;
use redisraft_text::number;

/// The handshake has a user name at this position. User names contain no space, so the two cannot be confused.
pub const VERB: &[u8] = b"raft registry";
/// The error after which the sender repeats its query. The sender's client never sees this error.
pub const NOT_LEADING: &str = "TRYAGAIN this node's registry does not count for the cluster now";

const KINDS: [&[u8]; 3] = [b"channel", b"pattern", b"shard"];
const ROLES: [(Role, &[u8]); 3] =
    [(Role::Member, b"member"), (Role::PlainMember, b"plain"), (Role::Gateway, b"gateway")];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Member,
    /// A member with `raft.plain-server yes`.
    PlainMember,
    Gateway,
}

impl Role {
    /// Whether it poses as a standalone server, and so always reports.
    pub fn is_standalone(self) -> bool {
        self != Role::Member
    }
}

/// The server that reports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sender {
    /// The origin in the names of its forwarded batches.
    pub origin: u64,
    pub role: Role,
    pub port: u16,
    /// The version of its module.
    pub module: String,
    pub server: Option<Server>,
    pub clients: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    pub sender: Sender,
    pub counts: Vec<(Subscription, u64)>,
}

/// A subcommand of `PUBSUB`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Query {
    /// `CHANNELS` and `SHARDCHANNELS`, with their pattern.
    Channels(Kind, Option<Vec<u8>>),
    /// `NUMSUB` and `SHARDNUMSUB`.
    Subscribers(Kind, Vec<Vec<u8>>),
    /// `NUMPAT`.
    Patterns,
}

impl Query {
    /// `words` follow `PUBSUB`. Returns `None` for `HELP`, for what the server refuses, and for a pattern
    /// that is too long for the registry.
    pub fn parse(words: &[&[u8]]) -> Option<Query> {
        let (subcommand, arguments) = words.split_first()?;
        let subcommand = subcommand.to_ascii_lowercase();
        let (kind, subcommand) = match subcommand.strip_prefix(b"shard") {
            Some(rest) => (Kind::ShardChannel, rest),
            None => (Kind::Channel, &subcommand[..]),
        };
        let owned = || arguments.iter().map(|word| word.to_vec());
        match (subcommand, arguments.len()) {
            (b"channels", 0 | 1) if arguments.iter().all(|pattern| pattern.len() <= MAX_NAME_BYTES) => {
                Some(Query::Channels(kind, owned().next()))
            }
            (b"numsub", _) => Some(Query::Subscribers(kind, owned().collect())),
            (b"numpat", 0) if kind == Kind::Channel => Some(Query::Patterns),
            _ => None,
        }
    }

    /// The whole command.
    pub fn words(&self) -> Vec<&[u8]> {
        let (subcommand, arguments): (&[u8], &[Vec<u8>]) = match self {
            Query::Channels(Kind::ShardChannel, pattern) => (b"SHARDCHANNELS", pattern.as_slice()),
            Query::Channels(_, pattern) => (b"CHANNELS", pattern.as_slice()),
            Query::Subscribers(Kind::ShardChannel, names) => (b"SHARDNUMSUB", names),
            Query::Subscribers(_, names) => (b"NUMSUB", names),
            Query::Patterns => (b"NUMPAT", &[]),
        };
        [b"PUBSUB", subcommand].into_iter().chain(arguments.iter().map(Vec::as_slice)).collect()
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    Report(Report),
    Pubsub(Query),
    Keyspace,
    /// The keyspace and the memory.
    Dataset,
    /// Replaces the lines of these clients. It follows a report on the same connection.
    Named(Vec<Line>),
    /// Names the gateway's near member, until its next report. It follows a report on the same connection.
    Near(NodeId),
    Clients,
}

impl Request {
    /// Whether a gateway's `INFO` waits for it.
    pub fn is_for_info(&self) -> bool {
        matches!(self, Request::Keyspace | Request::Dataset)
    }

    /// The client's command that a question answers. Empty for a report.
    pub fn command(&self) -> Vec<&[u8]> {
        match self {
            Request::Pubsub(query) => query.words(),
            Request::Keyspace | Request::Dataset => vec![b"INFO"],
            Request::Clients => vec![b"CLIENT", b"LIST"],
            Request::Report(_) | Request::Named(_) | Request::Near(_) => Vec::new(),
        }
    }

    /// `words` follow [`VERB`].
    pub fn parse(words: &[&[u8]]) -> Option<Request> {
        match words {
            [b"REPORT", origin, role, port, module, server, clients, counts @ ..]
                if counts.len().is_multiple_of(3) =>
            {
                let sender = Sender {
                    origin: number(origin)?,
                    role: ROLES.iter().find(|(_, word)| word == role)?.0,
                    port: number(port)?,
                    module: std::str::from_utf8(module).ok().filter(|it| is_version(it))?.into(),
                    server: std::str::from_utf8(server).ok().and_then(|text| text.parse().ok()),
                    clients: number(clients)?,
                };
                let count = |words: &[&[u8]]| {
                    let kind = Kind::ALL[KINDS.iter().position(|kind| *kind == words[0])?];
                    // Counts are limited to 32 bits, so that their 64-bit sums cannot overflow.
                    Some((Subscription { kind, name: words[1].into() }, number::<u32>(words[2])?.into()))
                };
                Some(Request::Report(Report {
                    sender,
                    counts: counts.chunks(3).map(count).collect::<Option<_>>()?,
                }))
            }
            [b"PUBSUB", query @ ..] => Query::parse(query).map(Request::Pubsub),
            [b"KEYSPACE"] => Some(Request::Keyspace),
            [b"DATASET"] => Some(Request::Dataset),
            [b"NAMED", pairs @ ..] if pairs.len().is_multiple_of(2) => {
                let is_line = |line: &&str| line.len() <= MAX_LINE_BYTES && !line.contains('\n');
                let line = |pair: &[&[u8]]| {
                    Some((number(pair[0])?, std::str::from_utf8(pair[1]).ok().filter(is_line)?.into()))
                };
                pairs.chunks(2).map(line).collect::<Option<_>>().map(Request::Named)
            }
            [b"NEAR", id] => number(id).map(Request::Near),
            [b"CLIENTS"] => Some(Request::Clients),
            _ => None,
        }
    }

    /// The whole command as RESP.
    pub fn encode(&self) -> Bytes {
        let text = |value: &dyn ToString| value.to_string().into_bytes();
        let words: Vec<Vec<u8>> = match self {
            Request::Report(Report { sender, counts }) => {
                let Sender { origin, role, port, module, server, clients } = sender;
                let server = server.map_or(Vec::new(), |server| text(&server));
                let role = ROLES[*role as usize].1.into();
                let head =
                    [text(&"REPORT"), text(origin), role, text(port), text(module), server, text(clients)];
                let counts = counts.iter().flat_map(|(subscription, count)| {
                    [KINDS[subscription.kind as usize].into(), subscription.name.to_vec(), text(count)]
                });
                head.into_iter().chain(counts).collect()
            }
            Request::Pubsub(query) => query.words().into_iter().map(Vec::from).collect(),
            Request::Keyspace => vec![text(&"KEYSPACE")],
            Request::Dataset => vec![text(&"DATASET")],
            Request::Named(lines) => {
                let pairs = lines.iter().flat_map(|(id, line)| [text(id), text(line)]);
                [text(&"NAMED")].into_iter().chain(pairs).collect()
            }
            Request::Near(id) => vec![text(&"NEAR"), text(id)],
            Request::Clients => vec![text(&"CLIENTS")],
        };
        let words = [b"RAFT.FORWARD", VERB].into_iter().chain(words.iter().map(Vec::as_slice));
        let mut command = Vec::new();
        encode_command(&mut command, &words.collect::<Vec<_>>());
        command.into()
    }
}
