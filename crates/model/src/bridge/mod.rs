//! The channel between the server's main thread and the raft thread. Each direction has a queue and a wake-up, and
//! the few numbers that change with every executed batch are atomics. A queue wakes its receiver at most once until it
//! is drained. Neither thread waits for the other, except before a fork and at shutdown.

mod answer;
pub mod backups;
pub mod changes;
pub mod findings;
pub mod group_messages;
mod mailbox;
pub mod meters;
pub mod pairing;
pub mod receipts;
pub mod replicas;
pub mod takeover;
pub mod waiting;

use crate::cluster::address::Addresses;
use crate::dataset::digest::Digest;
use crate::dataset::failures;
use crate::dataset::rollback::{Key, KeyState, Unread};
use crate::dataset::slices::{self, Order, Slice};
use crate::effects::touched::{Touched, Words};
use crate::links::{Forward, Forwarded, PackedEncryption, PeerIdentity};
use crate::records::notifications::{Demand, SharedDemand};
use crate::records::receipts::Logged;
use crate::server::capabilities::Capabilities;
use crate::settings::Settings;
use crate::shared_config::{Edit, FromServer, ToServer};
use crate::status::Status;
pub use answer::Answer;
use mailbox::Mailbox;
use redisraft_consensus::{Index, NodeId, Position};
use redisraft_storage::limits::Secret;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, Sender, SyncSender, sync_channel};
use std::sync::{Arc, Mutex, OnceLock};

/// Numbers the periods in which the local server is a master, from 1 in each process; 0 means none. An epoch is not a
/// Raft term: a leader that loses its local stream closes its gate, rebuilds its dataset, and opens again in that term.
pub type Epoch = u64;
/// Identifies a request until its [`Answer`] has come.
pub type RequestId = u64;

/// A message from the main thread to the raft thread, by addressee. All share one queue, so their order is kept.
#[derive(Debug)]
pub enum ToRaft {
    Node(ToNode),
    Links(ToLinks),
    Runtime(ToRuntime),
}

impl From<ToNode> for ToRaft {
    fn from(message: ToNode) -> ToRaft {
        ToRaft::Node(message)
    }
}

impl From<ToLinks> for ToRaft {
    fn from(message: ToLinks) -> ToRaft {
        ToRaft::Links(message)
    }
}

impl From<ToRuntime> for ToRaft {
    fn from(message: ToRuntime) -> ToRaft {
        ToRaft::Runtime(message)
    }
}

/// A message for the `Node`.
#[derive(Debug)]
pub enum ToNode {
    /// The leadership must be confirmed after batch `sequence`, whether or not that is committed.
    ReadBarrier {
        epoch: Epoch,
        sequence: u64,
    },
    /// `REPLICAOF NO ONE` was run: the dataset is that of the last entry fed, and the stream of effects
    /// starts after `offset` of `replid`.
    Promoted {
        epoch: Epoch,
        replid: String,
        offset: u64,
    },
    /// The server refused `REPLICAOF NO ONE`. This ends the process.
    PromotionFailed {
        epoch: Epoch,
        reason: String,
    },
    /// The reply is an [`Answer`] with this request id. While there is no node, it is a refusal.
    Admin {
        request_id: RequestId,
        request: AdminRequest,
    },
    Sharing(FromServer),
    /// `RAFT.CHANGES` or `RAFT.WATCH`. The reply has the same name.
    Changes(changes::Call, changes::Question),
    /// `RAFT.TAP`. The reply is `Changes`.
    Tap(changes::Call, crate::tap::Question),
    /// A client that has called one of these two has disconnected.
    ReaderGone {
        client: u64,
    },
    /// The clients of this gateway have changed what they need from the tapped member.
    GatewayWantsChanged,
    /// About the logins of this gateway's clients.
    Tickets(crate::tickets::Request),
    /// The answer is the `Count` 1 if a key was touched, and otherwise 0.
    Watched(RequestId, receipts::WatchQuestion),
    /// Tell the peers the job token of this node's restore; empty if it has none.
    Vouch(String),
    /// Rebuild the dataset of this leadership from the snapshot and the log.
    Reload {
        epoch: Epoch,
    },
    /// Precedes `Digested`. `unseen` names what neither digest covers, or is empty.
    ValuesRead {
        attempt: u64,
        values: crate::dataset::digest::ModuleValues,
        unseen: String,
    },
    /// The server has computed the digest of its dataset, or has failed to.
    Digested {
        attempt: u64,
        digest: Result<Digest, String>,
    },
    /// The server has read a slice of its dataset, or has not.
    Sliced {
        attempt: u64,
        slice: Result<Box<Slice>, slices::Unread>,
    },
    /// A thread has entered `fork()`, for whatever purpose, and waits until `go` is dropped.
    Forking {
        page_table_bytes: u64,
        go: Sender<()>,
    },
    /// That `fork()` has returned.
    Forked {
        took_us: u64,
    },
    /// The server has forked a child that writes the dump of attempt `attempt`.
    SnapshotForked {
        attempt: u64,
    },
    /// The child has finished the dump.
    SnapshotSaved {
        attempt: u64,
        file: PathBuf,
    },
    SnapshotFailed {
        attempt: u64,
        reason: String,
    },
    /// The server executes nothing until `Unseal` or `Demote`. Its stream ends at `offset`.
    Sealed {
        attempt: u64,
        offset: u64,
    },
    Failures(failures::Report),
    /// The server has stopped, and its stream ends at `offset`. The reply is the entry of a parting dump, if one is of use.
    Parting {
        offset: u64,
        reply: Sender<Option<Position>>,
    },
    Parted {
        position: Position,
        bytes: u64,
    },
    /// The reply to `ReadSealedStates`.
    SealedStatesRead {
        attempt: u64,
        states: Result<Vec<KeyState>, Unread>,
    },
    /// The reply to `ReadStates`.
    StatesRead {
        attempt: u64,
        states: Result<Vec<KeyState>, Unread>,
    },
    /// The reply to `Empty`: the dataset has been dropped.
    Emptied {
        load: u64,
    },
}

/// What an administrator, or the module in its place, asks of the node.
#[derive(Debug)]
pub enum AdminRequest {
    /// Add a node as a learner. With `id` 0 the leader chooses the id.
    AddNode { id: NodeId, addresses: Addresses },
    /// Add a learner whose log is in memory. The leader chooses the id.
    AddInMemory { addresses: Addresses },
    /// Remove a member.
    RemoveNode { id: NodeId },
    /// Dial the members at the new addresses at which they were found, and answer when the log has those.
    Relocate(crate::cluster::location::Survey),
    /// Hand leadership over to `target`, or to a voter of this node's choice.
    Transfer { target: Option<NodeId> },
    /// Hand leadership over to `target`, even if it is ineligible to lead.
    ForceTransfer { target: NodeId },
    /// Change the shared users or settings.
    Edit(Edit),
    /// Commit that this cluster is a group, unless that is so already. For the leader.
    NeedGroups,
    /// Replace the secret of the cluster.
    RotateSecret,
    /// Make a snapshot. With `wait`, answer only when it is durable.
    Compact { wait: bool },
    /// Remove the values that were deleted by now from this node's snapshot and log.
    Erase,
    /// Take a backup, and answer when it is verified.
    BackUp,
    /// Keep new effects out of the leader's log for up to `time_us`. The answer is the term and the last index.
    HoldLog { time_us: u64 },
    /// End the hold. The answer is the term and the last index, once that index is committed and the leadership is
    /// confirmed.
    ReleaseLog,
    /// An operator has seen the losses up to this one.
    Acknowledge { loss: u64 },
    /// Compare the datasets of all nodes.
    Compare,
}

/// A dataset from another cluster's backups, with which a new cluster begins.
#[derive(Clone, Debug)]
pub struct Restored {
    /// This file is moved, and becomes the first snapshot.
    pub dump: PathBuf,
    /// The encoded users and settings; empty if there are none.
    pub config: Vec<u8>,
}

/// A message for the runtime, which creates the node and owns the thread.
#[derive(Debug)]
pub enum ToRuntime {
    /// `RAFT.CLUSTER INIT`.
    Init {
        request_id: RequestId,
        cluster_id: Option<String>,
        /// The server's replication id and offset, if it holds data. It follows the feed already, and its data becomes
        /// the first snapshot.
        data: Option<(String, u64)>,
        /// With `FROM`: what the cluster begins with in place of the server's data.
        restored: Option<Restored>,
    },
    /// A step of `RAFT.CLUSTER INIT TAKEOVER`.
    Takeover(takeover::TakeoverRequest),
    /// `RAFT.CLUSTER JOIN`.
    Join {
        request_id: RequestId,
        addresses: Vec<String>,
        /// The capabilities of this server, or `None` to join without checking them.
        capabilities: Option<Capabilities>,
    },
    /// Check that `peer_address` can be reached, then pass `request`, which adds that peer, to the node.
    Invite {
        request_id: RequestId,
        peer_address: String,
        request: ToNode,
    },
    /// A request of the thread of an external replica.
    Replica {
        replica: u64,
        request: replicas::ReplicaRequest,
        reply: Sender<replicas::Reply>,
    },
    ReplicaGone {
        replica: u64,
    },
    /// A request of the backup thread.
    Backup(backups::BackupRequest),
    /// The settings have changed.
    Configure(Arc<Settings>),
    /// End the raft thread.
    Shutdown,
}

/// A message for the connections of the raft thread.
#[derive(Debug)]
pub enum ToLinks {
    /// Use this encryption for new connections to peers.
    Encrypt(PackedEncryption),
    /// A gateway proves this to the leader from now on.
    Prove(crate::tickets::Credential),
    /// Send the current encryption to another thread.
    TellEncryption(Sender<PackedEncryption>),
    /// Send a client's command to the leader's server. The reply is `Forwarded`.
    Forward(Forward),
    /// The address of the leader's server, or `None` while there is no leader.
    ForwardTo { address: Option<String> },
    /// End the wait of the blocking command on this connection to the leader. The reply is `Forwarded`.
    HangUp { client: u64 },
    /// Read further replies on this connection, which has paused.
    Resume { client: u64 },
    /// Close this connection if its forwarded batch is tagged, as the log has its outcome. The reply is `Forwarded`.
    Abandon { client: u64 },
    /// Close this connection to the leader.
    EndForward { client: u64 },
}

/// The connection of the forwarding links on which the main thread reports to the leader's registry. The connections of
/// clients are numbered from 1.
pub const REPORT_CONNECTION: u64 = u64::MAX - 1;

/// A message from the raft thread to the main thread. Messages are handled in order.
#[derive(Debug, PartialEq, Eq)]
pub enum ToMain {
    /// `REPLICAOF 127.0.0.1 <port>`.
    Follow {
        port: u16,
    },
    /// `REPLICAOF NO ONE`, open the gate, answer `Promoted`.
    Promote {
        epoch: Epoch,
    },
    /// A hand-over has begun: stop executing commands, then answer `Sealed`.
    Seal {
        attempt: u64,
    },
    /// The hand-over has failed: execute commands again.
    Unseal,
    /// Leadership is lost: close the gate, and suspend or fail held clients. Unless the server is sealed, put `RAFT.MARK
    /// <epoch> FINAL_SEQUENCE` into the stream.
    Demote {
        epoch: Epoch,
    },
    /// The leadership `epoch` begins or ceases to refuse writes. This may precede its `Promote`.
    Outage {
        epoch: Epoch,
        refuses_writes: bool,
    },
    /// Drop the whole dataset before another one is loaded, then answer `Emptied`. A server that is not empty would
    /// first write the new dataset to disk, over the user's own dump.
    Empty {
        load: u64,
        /// The load takes long enough for the server to answer clients in between.
        is_long: bool,
    },
    /// Fork for a dump at the end of this turn, and put `RAFT.MARK <epoch> <sequence> <attempt>` into the stream.
    /// Epoch 0 needs no mark: there is no cluster yet, so no client can write.
    Snapshot {
        epoch: Epoch,
        attempt: u64,
        /// The name of the dump in the server's directory.
        file: String,
    },
    /// Like `Snapshot`, but the child computes a digest. The reply is `Digested`.
    Digest {
        epoch: Epoch,
        attempt: u64,
    },
    /// Like `Digest`, but the server reads a slice itself. The reply is `Sliced`.
    Slice {
        epoch: Epoch,
        attempt: u64,
        order: Box<Order>,
    },
    /// The sealed server reads the states of these keys at once.
    ReadSealedStates {
        attempt: u64,
        keys: Vec<Key>,
    },
    /// Like `Snapshot`, but the server reads the states of these keys instead of forking. The reply is `StatesRead`.
    ReadStates {
        epoch: Epoch,
        attempt: u64,
        keys: Vec<Key>,
    },
    /// Replicate the states of these keys at the end of this turn. The reply is `StatesLogged`.
    LogStates {
        epoch: Epoch,
        keys: Vec<Key>,
    },
    /// A rollback has ended, and the feed has left out effects on these keys.
    RolledBack {
        keys: Vec<Key>,
    },
    Sharing(ToServer),
    /// This node was removed: drop the data and become a server without a cluster.
    Retire,
    /// [`Bridge::identity`] has other secrets.
    SecretsChanged,
    /// The leader has changed, so clients that wait for one may continue.
    LeaderChanged,
    Answer {
        request_id: RequestId,
        answer: Answer,
    },
    Changes(changes::Call, changes::ChangesOutcome),
    /// A member has watchers with these clues, and takes this node for the leader.
    Watched(Vec<crate::effects::sieve::Clue>),
    /// For the subscribers of a gateway. A member is only told of gaps.
    Heard(Vec<crate::tap::Heard>),
    /// The caches of a gateway have heard of all writes that were committed before this barrier.
    BarrierPassed(u64),
    /// About the logins of a gateway's clients.
    Tickets(crate::tickets::Report),
    /// The outcome of a forwarded command.
    Forwarded(Forwarded),
    Logged(Vec<Logged>),
}

/// The sequence of an epoch's last mark. All effects of the epoch come before that mark.
pub const FINAL_SEQUENCE: u64 = u64::MAX;

/// The suffix of every refusal after which this node is still the leader.
pub const LEADS_ON: &str = "; this node leads on";

/// Takes a committed entry that may hold messages for other groups. The raft thread calls it, so it must not block.
pub type Relay = Box<dyn Fn(bytes::Bytes) + Send + Sync>;

/// The verdict of `frontend/gate/self_test.rs`. The server is promoted only after it has passed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SelfTest {
    Running,
    /// With the connections that were tested.
    Passed(String),
    /// With the step and the reason.
    Failed(String),
}

impl std::fmt::Display for SelfTest {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            SelfTest::Running => write!(formatter, "running"),
            SelfTest::Passed(details) => write!(formatter, "passed {details}"),
            SelfTest::Failed(details) => write!(formatter, "failed {details}"),
        }
    }
}

/// What became of the replies that the raft thread has released.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Replies {
    Sent,
    /// It must go on sending after a turn, which is due at once.
    Unsent,
    /// The main thread is to send them. The raft thread looks again in its next turn.
    LeftToServer,
}

type Wake = Box<dyn Fn() + Send + Sync>;

/// The state that the two threads share.
pub struct Bridge {
    to_raft: Mailbox<ToRaft>,
    to_main: Mailbox<ToMain>,
    wake_raft: Wake,
    wake_main: Wake,
    backup_alarm: OnceLock<SyncSender<()>>,
    /// See [`Bridge::released`], [`Bridge::confirmed`] and [`Bridge::awaited`]. All belong to `released_epoch`.
    released: AtomicU64,
    confirmed: AtomicU64,
    awaited: AtomicU64,
    released_epoch: AtomicU64,
    /// See [`Bridge::take_has_released`].
    has_released: AtomicBool,
    /// See [`Bridge::begin_crash`].
    crash_is_untold: AtomicBool,
    pub touched: Touched,
    /// Set once this server is in a group.
    pub relay: OnceLock<Relay>,
    pub group_messages: group_messages::GroupMessages,
    pub notification_demand: SharedDemand,
    pub suspect_backups: backups::SuspectFiles,
    pub findings: findings::SharedFindings,
    pub meters: meters::Meters,
    pub waiting: waiting::Waiting,
    pub pairing: pairing::SharedPairing,
    pub receipts: Arc<receipts::SharedReceipts>,
    /// The number of the last follower read that waits for a read index.
    reads_wanted: AtomicU64,
    /// See [`Bridge::lease_until_us`].
    lease_until_us: AtomicU64,
    /// The last entry that the local server has executed, as reported by `RAFT.APPLIED`.
    applied: AtomicU64,
    /// See [`Bridge::replayed`].
    replayed: AtomicU64,
    /// See [`Bridge::read_barrier`].
    reads_wait: AtomicBool,
    /// See [`Bridge::is_behind`].
    is_behind: AtomicBool,
    /// A Sentinel client has asked this node or a peer for the leader. Never reset.
    has_sentinel_clients: AtomicBool,
    /// See [`Bridge::user_changes`].
    user_changes: AtomicU64,
    /// The raft thread is woken when `applied` reaches this index.
    applied_wanted: AtomicU64,
    /// The last ping sent to the main thread, and the last one that it answered.
    asked: AtomicU64,
    answered: AtomicU64,
    /// The free bytes on the disk of the log; `u64::MAX` until they are known.
    disk_free_bytes: AtomicU64,
    status: Mutex<Arc<Status>>,
    identity: Mutex<Option<PeerIdentity>>,
    /// A simulated server has no sockets to test, so this begins as passed.
    self_test: Mutex<SelfTest>,
    /// See [`Bridge::rollback_blocker`].
    rollback_blocker: Mutex<Option<String>>,
}

impl Bridge {
    /// `wake_raft` and `wake_main` are called from the other thread and must not block.
    pub fn new(wake_raft: Wake, wake_main: Wake) -> Bridge {
        Bridge {
            relay: OnceLock::new(),
            group_messages: Default::default(),
            notification_demand: Default::default(),
            to_raft: Mailbox::new(),
            to_main: Mailbox::new(),
            wake_raft,
            wake_main,
            backup_alarm: OnceLock::new(),
            released: AtomicU64::new(0),
            confirmed: AtomicU64::new(0),
            awaited: AtomicU64::new(0),
            released_epoch: AtomicU64::new(0),
            has_released: AtomicBool::new(false),
            crash_is_untold: AtomicBool::new(false),
            touched: Touched::default(),
            suspect_backups: backups::SuspectFiles::default(),
            findings: Default::default(),
            meters: Default::default(),
            waiting: Default::default(),
            pairing: Default::default(),
            receipts: Default::default(),
            reads_wanted: AtomicU64::new(0),
            lease_until_us: AtomicU64::new(0),
            applied: AtomicU64::new(0),
            replayed: AtomicU64::new(0),
            reads_wait: AtomicBool::new(false),
            is_behind: AtomicBool::new(false),
            has_sentinel_clients: AtomicBool::new(false),
            user_changes: AtomicU64::new(0),
            applied_wanted: AtomicU64::new(u64::MAX),
            asked: AtomicU64::new(0),
            answered: AtomicU64::new(0),
            disk_free_bytes: AtomicU64::new(u64::MAX),
            status: Mutex::new(Arc::new(Status::default())),
            identity: Mutex::new(None),
            self_test: Mutex::new(SelfTest::Passed(String::new())),
            rollback_blocker: Mutex::new(Some("the server has not been examined".into())),
        }
    }

    // Main thread.

    pub fn tell_raft(&self, message: impl Into<ToRaft>) {
        self.to_raft.push(message.into());
        self.wake_raft();
    }

    /// Asks for a confirmation of the leadership. The raft thread is not woken while the next round cannot start
    /// before the peers reply, as their replies wake it.
    pub fn read_barrier(&self, epoch: Epoch, sequence: u64) {
        self.to_raft.push(ToNode::ReadBarrier { epoch, sequence }.into());
        if !self.reads_wait.load(Ordering::SeqCst) {
            self.wake_raft();
        }
    }

    /// Reports that follower reads up to number `through` are waiting. `RAFT.READ` in the feed executes them.
    pub fn want_reads(&self, through: u64) {
        self.reads_wanted.store(through, Ordering::SeqCst);
        self.wake_raft();
    }

    /// Has the raft thread tell the leader that the server is crashing at a command of the log. A signal handler may call
    /// this, and [`Bridge::is_crash_untold`].
    pub fn begin_crash(&self) {
        self.crash_is_untold.store(true, Ordering::SeqCst);
        (self.wake_raft)();
    }

    pub fn is_crash_untold(&self) -> bool {
        self.crash_is_untold.load(Ordering::SeqCst)
    }

    pub fn crash_was_told(&self) {
        self.crash_is_untold.store(false, Ordering::SeqCst);
    }

    fn wake_raft(&self) {
        if self.to_raft.must_wake() {
            (self.wake_raft)();
        }
    }

    pub fn take_for_main(&self, into: &mut Vec<ToMain>) {
        self.to_main.taking();
        self.to_main.take(into);
        self.answered.store(self.asked.load(Ordering::SeqCst), Ordering::SeqCst);
    }

    /// Whether the leader's disk or the followers' servers are so far behind that writers are held back. Any client that
    /// adds to the stream must then wait, even if its command needs no commit.
    pub fn is_behind(&self) -> bool {
        self.is_behind.load(Ordering::Relaxed)
    }

    /// The last mark of `epoch` whose effects are committed, and after which the leadership is confirmed.
    pub fn released(&self, epoch: Epoch) -> u64 {
        self.of_epoch(epoch, &self.released)
    }

    /// The last read barrier of `epoch` after which the leadership is confirmed.
    pub fn confirmed(&self, epoch: Epoch) -> u64 {
        self.of_epoch(epoch, &self.confirmed)
    }

    /// The last mark of `epoch` that may still be released although that leadership has ended, or 0.
    pub fn awaited(&self, epoch: Epoch) -> u64 {
        self.of_epoch(epoch, &self.awaited)
    }

    fn of_epoch(&self, epoch: Epoch, sequence: &AtomicU64) -> u64 {
        let sequence = sequence.load(Ordering::SeqCst);
        match self.released_epoch.load(Ordering::SeqCst) == epoch {
            true => sequence,
            false => 0,
        }
    }

    /// `RAFT.APPLIED index` was run.
    pub fn set_applied(&self, index: Index) {
        self.applied.store(index, Ordering::SeqCst);
        if index >= self.applied_wanted.load(Ordering::SeqCst) {
            self.applied_wanted.store(u64::MAX, Ordering::SeqCst);
            self.wake_raft();
        }
    }

    /// Counts the changes of shared users in the server. Rights that were checked before the last one may be gone.
    pub fn user_changes(&self) -> u64 {
        self.user_changes.load(Ordering::SeqCst)
    }

    pub fn note_user_change(&self) {
        self.user_changes.fetch_add(1, Ordering::SeqCst);
    }

    /// Waits for the Raft thread. Returns `None` if the node is stopping.
    pub fn packed_encryption(&self) -> Option<PackedEncryption> {
        let (sender, receiver) = std::sync::mpsc::channel();
        self.tell_raft(ToLinks::TellEncryption(sender));
        receiver.recv().ok()
    }

    pub fn status(&self) -> Arc<Status> {
        self.status.lock().expect("no holder of this lock can panic").clone()
    }

    /// As [`Self::status`], for a signal handler, whose own thread may hold the lock.
    pub fn try_status(&self) -> Option<Arc<Status>> {
        self.status.try_lock().ok().map(|status| status.clone())
    }

    /// This node's id, its cluster's id, and the secret that the members share.
    pub fn identity(&self) -> Option<PeerIdentity> {
        self.identity.lock().expect("no holder of this lock can panic").clone()
    }

    /// The secret of [`Self::identity`].
    pub fn secret(&self) -> Option<Secret> {
        self.identity.lock().expect("no holder of this lock can panic").as_ref().map(|it| it.secret)
    }

    /// The end of the lease by `clock::now_us`, or 0 without one. No other node leads before then.
    pub fn lease_until_us(&self) -> u64 {
        self.lease_until_us.load(Ordering::SeqCst)
    }

    /// Whether a batch that has been executed may be answered without a read barrier.
    ///
    /// The lease must be read before the clock. If the clock then shows that it has not expired, the lease was valid at
    /// the moment it was read. That moment lies between the batch's execution and its replies, so the replies are
    /// linearizable however long the process stalls afterwards.
    #[inline]
    pub fn is_confirmed(&self, quorum_reads: bool, now_us: impl FnOnce() -> u64) -> bool {
        let until_us = self.lease_until_us();
        !quorum_reads || (until_us > 0 && now_us() < until_us)
    }

    pub fn self_test(&self) -> SelfTest {
        self.self_test.lock().expect("no holder of this lock can panic").clone()
    }

    /// Why this node must not lead, if the self-test has failed.
    pub fn self_test_failure(&self) -> Option<String> {
        let verdict = self.self_test.lock().expect("no holder of this lock can panic");
        matches!(*verdict, SelfTest::Failed(_)).then(|| format!("the self-test has {verdict}"))
    }

    /// May be called on any thread.
    pub fn set_self_test(&self, verdict: SelfTest) {
        *self.self_test.lock().expect("no holder of this lock can panic") = verdict;
        self.wake_raft();
    }

    /// Why the server can neither have single keys rolled back nor read them for another node, if that is so.
    pub fn rollback_blocker(&self) -> Option<String> {
        self.rollback_blocker.lock().expect("no holder of this lock can panic").clone()
    }

    pub fn set_rollback_blocker(&self, blocker: Option<String>) {
        *self.rollback_blocker.lock().expect("no holder of this lock can panic") = blocker;
    }

    /// May be called on any thread.
    pub fn set_disk_free_bytes(&self, bytes: u64) {
        self.disk_free_bytes.store(bytes, Ordering::Relaxed);
    }

    /// The backup thread waits on this.
    pub fn backup_alarm(&self) -> Receiver<()> {
        let (sender, receiver) = sync_channel(1);
        self.backup_alarm.set(sender).expect("there is one backup thread");
        receiver
    }

    // Raft thread.

    pub fn disk_free_bytes(&self) -> Option<u64> {
        Some(self.disk_free_bytes.load(Ordering::Relaxed)).filter(|bytes| *bytes != u64::MAX)
    }

    pub fn wake_backups(&self) {
        // If the channel is full, the thread has been woken already.
        self.backup_alarm.get().inspect(|alarm| alarm.try_send(()).unwrap_or_default());
    }

    pub fn reads_wanted(&self) -> u64 {
        self.reads_wanted.load(Ordering::SeqCst)
    }

    pub fn has_sentinel_clients(&self) -> bool {
        self.has_sentinel_clients.load(Ordering::Relaxed)
    }

    /// May be called on any thread. The raft thread reports it to the peers in its next turn.
    pub fn note_sentinel_clients(&self) {
        self.has_sentinel_clients.store(true, Ordering::Relaxed);
    }

    pub fn set_behind(&self, is_behind: bool) {
        self.is_behind.store(is_behind, Ordering::Relaxed);
    }

    pub fn set_lease(&self, until_us: u64) {
        self.lease_until_us.store(until_us, Ordering::SeqCst);
    }

    /// Records whether the next read round waits for peers. Returns `true` if a message arrived without a wake-up, in which
    /// case the raft thread must check its queue before it sleeps.
    #[must_use]
    pub fn set_reads_wait(&self, wait: bool) -> bool {
        let before = self.reads_wait.swap(wait, Ordering::SeqCst);
        before && !wait && !self.to_raft.lock().is_empty()
    }

    pub fn take_for_raft(&self, into: &mut Vec<ToRaft>) {
        self.to_raft.taking();
        self.to_raft.take(into);
    }

    pub fn tell_main(&self, message: ToMain) {
        self.to_main.push(message);
        self.wake_main();
    }

    /// Wakes the main thread only for what may end a client's wait. A reply wakes it for the rest.
    pub fn tell_logged(&self, logged: Vec<Logged>) {
        let may_wait = logged.iter().all(|it| matches!(it, Logged::Receipt(receipt) if !receipt.is_last));
        self.to_main.push(ToMain::Logged(logged));
        // The reply to a `PUBLISH` at a gateway waits for its receipt.
        if !may_wait || self.status().gateway.is_some() {
            self.wake_main();
        }
    }

    pub fn set_notification_demand(&self, demand: Demand) {
        if self.notification_demand.set(demand) {
            self.wake_main();
        }
    }

    pub fn answer(&self, request_id: RequestId, answer: Answer) {
        self.tell_main(ToMain::Answer { request_id, answer });
    }

    fn wake_main(&self) {
        if self.to_main.must_wake() {
            (self.wake_main)();
        }
    }

    /// Asks the main thread for a sign of life: it answers when it takes its messages.
    pub fn ping(&self, number: u64) {
        self.asked.store(number, Ordering::SeqCst);
        self.wake_main();
    }

    /// The last ping that the main thread has answered.
    pub fn answered(&self) -> u64 {
        self.answered.load(Ordering::SeqCst)
    }

    /// Must be called before the main thread learns of the epoch.
    pub fn start_epoch(&self, epoch: Epoch) {
        self.released.store(0, Ordering::SeqCst);
        self.confirmed.store(0, Ordering::SeqCst);
        self.released_epoch.store(epoch, Ordering::SeqCst);
    }

    pub fn release(&self, sequence: u64) {
        assert!(sequence >= self.released.load(Ordering::SeqCst), "batches are released in order");
        self.released.store(sequence, Ordering::SeqCst);
        self.has_released.store(true, Ordering::Relaxed);
    }

    pub fn confirm(&self, sequence: u64) {
        self.confirmed.store(sequence, Ordering::SeqCst);
        self.has_released.store(true, Ordering::Relaxed);
    }

    pub fn set_awaited(&self, sequence: u64) {
        self.awaited.store(sequence, Ordering::SeqCst);
        self.has_released.store(true, Ordering::Relaxed);
    }

    /// Records what the effects of batch `sequence` have touched.
    pub fn touch(&self, sequence: u64, words: &Words) {
        if self.touched.record(sequence, words, self.released.load(Ordering::SeqCst)) {
            self.has_released.store(true, Ordering::Relaxed);
        }
    }

    /// Returns `true` once if held replies may have become free. The raft thread sends them, and wakes nobody for that.
    pub fn take_has_released(&self) -> bool {
        self.has_released.swap(false, Ordering::Relaxed)
    }

    pub fn applied(&self) -> Index {
        self.applied.load(Ordering::SeqCst)
    }

    /// The feed's entries up to here are replays, of which subscribers must hear nothing.
    pub fn replayed(&self) -> Index {
        self.replayed.load(Ordering::SeqCst)
    }

    pub fn set_replayed(&self, index: Index) {
        self.replayed.store(index, Ordering::SeqCst);
    }

    /// Sets the applied index when a new feed begins.
    pub fn reset_applied(&self, index: Index) {
        self.applied.store(index, Ordering::SeqCst);
    }

    /// Asks for a wake-up when `applied` reaches `index`. The caller must read `applied` again afterwards, as it may
    /// have got there already.
    pub fn want_applied(&self, index: Index) {
        self.applied_wanted.store(index, Ordering::SeqCst);
    }

    pub fn set_identity(&self, identity: Option<PeerIdentity>) {
        *self.identity.lock().expect("no holder of this lock can panic") = identity;
    }

    pub fn publish(&self, status: Arc<Status>) {
        *self.status.lock().expect("no holder of this lock can panic") = status;
    }
}

#[cfg(test)]
mod tests;
