//! What forwarding asks of the real or the simulated server.

use super::output_copies::OutputCopies;
use crate::command_table::Known;
use crate::dispatch::timeouts::Timeout;
use crate::gate::{Admits, Client};
use redisraft_model::bridge::ToLinks;
use redisraft_model::bridge::pairing::SharedPairing;
use redisraft_model::bridge::receipts::SharedReceipts;
use redisraft_model::status::Status;
use redisraft_net::{ForwardedSession, PoisonCommand};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// The things of a server that forwarding keeps between two calls.
pub trait Handles {
    /// A place in a client's output. Until the place is filled, the server does not read from the client, and writes to
    /// the client only after [`Effect::WriteUpTo`].
    type Placeholder;
    type Blocked: Copy + PartialEq;
    type User;

    /// False after `CLIENT REPLY OFF`.
    fn takes_reply(placeholder: &Self::Placeholder) -> bool;
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fact {
    IsMember,
    IsRemoved,
    /// `raft.follower-proxy` is `yes`.
    Proxies,
    /// The server loads a large dataset, or is about to. It passes no reply on meanwhile.
    AwaitsDataset,
    /// A slow script is running, so the server answers `-BUSY`.
    IsBusy,
    /// `CLIENT PAUSE` is in effect, for writes or for all commands.
    IsPaused,
    /// The filter is shown who sends a command.
    ShowsSenders,
    /// The filter can tell who sends a command, if need be by what it has learnt.
    KnowsSenders,
    /// The running command is neither in a transaction nor in a script.
    CanWait,
    /// Scripts and modules call commands through clients that have no connection.
    IsConnected(u64),
    /// The client has `CLIENT TRACKING` on, without `BCAST`.
    Tracks(u64),
    /// It tracks the keys of its present command.
    Caches(u64),
    /// Some client of this node has `CLIENT TRACKING` on.
    HasTrackers,
    /// This node's server queues the client's commands.
    IsQueuing(u64),
    /// This node's server may watch keys for the client.
    MayWatch(u64),
    /// While it was busy, it may have executed a `WATCH` or `MULTI` of the client that the filter has not seen.
    IsSuspected(u64),
    /// It has aborted the client's transaction, or has lost the keys that the client watches.
    HasLostTransaction(u64),
    /// It has blocked the client, or has postponed its command.
    IsBlocked(u64),
    /// `IsBlocked` holds, or the server serves other clients in the middle of this client's command.
    IsInCommand(u64),
    /// The server has unblocked the client, but has not yet run the command that it may have postponed.
    IsResuming(u64),
    /// The server has decided to close the client, and drops all further replies to it.
    IsClosing(u64),
    /// This node's server has a database with this number.
    HasDatabase(i32),
    /// `client-output-buffer-limit` has a limit for normal clients.
    LimitsOutput,
    /// A Sentinel client has asked some node of the cluster.
    HasSentinelClients,
    /// The client has closed its end, which a server that does not read it has not seen.
    HasHungUp(u64),
    /// The cluster's users may not allow the client's login. The leader checks only rights, not passwords.
    AwaitsLogin(u64),
    /// The client has subscribed to keyspace events that the leader does not log yet. It would miss those of its own writes.
    AwaitsSubscription(u64),
    /// The server has output for the client that it has not written.
    HasReplies(u64),
    /// [`Host::backlog`] leaves out long strings until they are written, because the output only refers to them.
    UndercountsBacklog,
}

#[allow(clippy::large_enum_variant)] // an effect is carried out at once, and never kept in a queue
pub enum Effect<'a, H: Handles> {
    TellRaft(ToLinks),
    Fill(H::Placeholder, &'a [u8]),
    /// The server writes the client's output up to this placeholder, which is its first, or all of it if there is none. That
    /// ends when a placeholder is made or filled.
    WriteUpTo(u64, Option<&'a H::Placeholder>),
    /// The server stops reading a blocked client. It would otherwise take in the whole pipeline.
    PauseReading(u64),
    /// The server reads the client again, after the commands that it has already taken in.
    ResumeReading(u64),
    /// Puts a reply at the end of the client's output.
    Append(u64, &'a [u8]),
    /// Unblocks a client without a reply.
    Unblock(H::Blocked),
    /// If the client has a cache, all caches are told to drop all keys at the end of the turn.
    InvalidateAll(u64),
    /// This node's server tells the client when the key changes.
    Track(u64, &'a [u8]),
    /// The client is told to drop the key from its cache.
    Invalidate(u64, &'a [u8]),
    /// The client's next commands are for this database, which exists.
    Select(u64, i32),
    /// Puts a script into the cache of this node's server.
    LoadScript(&'a [u8]),
    /// Empties that cache.
    FlushScripts,
    /// No further command of the client is executed.
    Doom(u64),
    /// Closes the connection without a byte of what is in its output.
    CutOff(u64),
    /// Calls `Sender::disconnect` at the end of the turn.
    DisconnectLater(u64),
    /// Calls `Sender::timer_fired` after this time.
    StartTimer(Duration),
    /// A command is to be sent: the turn must end, and a signal must wait for the reply.
    Began,
    /// The server takes another turn without sleeping.
    TurnAgain,
    /// A signal need not wait for replies any more.
    GaveUp,
    /// Calls `Sender::user_changed` when the calling client changes its user.
    WatchUser,
    /// The filter finds out where the server keeps the sender of a command.
    LearnSender(u64),
    /// The server may have executed `MULTI` or `WATCH` for any client.
    SuspectTransactions,
    /// Calls `Gate::begin_forwarded`.
    BeginForwarded {
        client: Client,
        is_endorsed: bool,
    },
    /// Makes the server write some of the client's output now.
    Flush(u64),
    /// `Nodes::delimit_ended` must be called before the server sleeps, or waits for the end of a slow command.
    DelimitSoon,
    /// Ends the connection of a forwarding node at once, with the name of a command that must not be sent again.
    ReportPoison(u64, PoisonCommand),
    /// Puts a `PING` with this argument into the replication stream.
    Log(&'a [u8]),
    /// This node's server forgets the transaction and the watched keys of the client.
    DiscardTransaction(u64),
    /// The client is about to be disconnected.
    Explain(u64, Disconnect),
}

/// Why a client must be disconnected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Disconnect {
    #[error("the leader had its command and did not answer, and its server could not log receipts yet")]
    NoReceipts,
    #[error("the leader had its command and did not answer, and the log here may lack its receipt")]
    Gap,
    #[error("the leader has begun its command, and has logged no reply")]
    NoReply,
    #[error("the leader had its command and did not answer, and no leader has told the outcome in time")]
    TimedOut,
    #[error("the leader closes the connection each time that it gets its command")]
    Repeated,
    #[error("it has closed its connection while its command was waiting for a leader")]
    HungUp,
    #[error("this node shuts down while it waits for a key")]
    Shutdown,
    #[error("its transaction cannot be continued")]
    Transaction,
    #[error(
        "this node's server was busy for longer than busy-reply-threshold, and may have taken a part of its transaction"
    )]
    Busy,
    #[error("this node's server is about to load a dataset")]
    Loading,
    #[error("its user has changed within its transaction")]
    UserChanged,
    #[error("its transaction has a SELECT, and the database of its next command is not known")]
    UnknownDatabase,
}

/// The server's state of a client.
pub struct Description {
    pub forwarded_session: ForwardedSession,
    /// The number of queued commands, if the client is inside `MULTI`. The server queues no more once the transaction
    /// is bound to fail.
    pub queued: Option<usize>,
    /// A key that the client watches has changed.
    pub is_dirty: bool,
}

/// A command that the server is running.
#[derive(Clone, Copy)]
pub struct Call<'a> {
    pub client: u64,
    pub known: &'a Known,
    /// The word at an index, from the name on.
    pub word: &'a dyn Fn(usize) -> Option<&'a [u8]>,
    /// The command has not waited yet.
    pub is_fresh: bool,
}

impl<'a> Call<'a> {
    pub fn name(&self) -> &'a [u8] {
        (self.word)(0).expect("a command has a name")
    }

    pub fn words(&self) -> Vec<&'a [u8]> {
        (0..).map_while(self.word).collect()
    }
}

/// All calls are synchronous. The server frees no client during a call, so the sender is never entered twice: only the
/// filter may run, and the filter treats a borrowed sender as idle.
pub trait Host<H: Handles> {
    /// Reads a monotonic clock.
    fn now(&self) -> Duration;
    /// `raft.leader-wait-ms`.
    fn leader_wait(&self) -> Duration;
    /// `raft.connection-timeout`.
    fn connection_timeout(&self) -> Duration;
    fn status(&self) -> Arc<Status>;
    fn admits(&self) -> Admits;
    fn is(&self, fact: Fact) -> bool;
    fn carry_out(&mut self, effect: Effect<H>);
    fn receipts(&self) -> &SharedReceipts;
    fn pairing(&self) -> &SharedPairing;
    fn copies(&self) -> &OutputCopies;
    /// The end of the replication stream.
    fn stream_offset(&self) -> u64;
    /// Returns `None` for a client on a Unix socket.
    fn address_of(&self, client: u64) -> Option<SocketAddr>;
    /// Returns `None` for a client whose transaction must end here, such as one in the middle of a command.
    fn describe(&self, client: u64) -> Option<Description>;
    /// Reserves the end of the output of a connected client.
    fn reserve(&mut self, client: u64) -> H::Placeholder;
    /// Reserves the place just before a placeholder. Returns `None` if the client takes no further replies.
    fn reserve_before(&mut self, placeholder: &H::Placeholder) -> Option<H::Placeholder>;
    /// The memory of the client's output that the server has not written, as `client-output-buffer-limit` counts it.
    fn backlog(&self, client: u64) -> usize;
    /// The bytes that the server has written, and that are still in the client's socket.
    fn bytes_in_socket(&self, client: u64) -> usize;
    /// The hash slot of the first key.
    fn slot_of(&self, words: &[&[u8]]) -> u16;
    /// The keys that a command names.
    fn keys(&self, words: &[&[u8]]) -> Vec<Vec<u8>>;
    /// Returns the number of a barrier, which the server passes once it has executed all that is committed now. Returns
    /// `None` unless the server follows.
    fn ask_for_barrier(&mut self) -> Option<u64>;
    /// The number of the last barrier that the server has passed.
    fn last_barrier(&self) -> u64;
    /// Whether a command of class [`Class::Blocking`] may wait with these options.
    fn blocks(&self, words: &[&[u8]]) -> bool;
    /// See [`Timeout::of`].
    fn timeout(&self, words: &[&[u8]]) -> Option<Timeout>;
    /// The number of subscriptions on this node that a message reaches.
    fn subscribers(&self, channel: &[u8], is_sharded: bool) -> i64;
    /// Executes `PUBLISH` or `SPUBLISH` for the subscribers of this node alone, and returns their number.
    fn publish_here(&mut self, words: &[&[u8]]) -> Option<i64>;

    /// The user, database and protocol of the calling client.
    fn forwarded_session(&self) -> ForwardedSession;
    /// Checks the rights of the calling client. An error is its reply.
    fn authorize(&self) -> Result<Option<H::User>, String>;
    /// Blocks the calling client, unless the server refuses.
    fn block(&mut self) -> Option<H::Blocked>;
}

/// Whether this node forwards data commands while it does not lead.
pub fn is_on<H: Handles>(host: &impl Host<H>) -> bool {
    host.is(Fact::IsMember) && host.is(Fact::Proxies)
}

/// The reason for disconnecting a client whose transaction is open on this node's own server.
pub fn why_transaction_ends<H: Handles>(host: &impl Host<H>, client: u64) -> Disconnect {
    if host.is(Fact::IsSuspected(client)) { Disconnect::Busy } else { Disconnect::Transaction }
}
