//! The state of a node as plain data. The raft thread publishes it, and `INFO raft` and `CLUSTER` show it.
//!
//! A fact that cannot be known is `None`; it is shown as `-1`, never guessed.

pub mod backups;
pub mod gateways;
pub mod health;
pub mod latencies;
pub mod preflight;
pub mod timings;
pub mod unanswered;

use crate::cluster::node_role::NodeRole;
use crate::dataset::failures::FailureStatus;
use crate::dataset::rollback::RollbackStatus;
use crate::server::version::Server;
use redisraft_consensus::{Index, NodeId, Term};

/// The stage of the node's life cycle, shown as `raft_state`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum State {
    /// Neither `RAFT.CLUSTER INIT` nor `JOIN` has been given.
    #[default]
    Uninitialized,
    /// Asked to join, not a member yet.
    Joining,
    /// The dataset is catching up with the log.
    Loading,
    Up,
    /// The cluster has removed this node. It never returns under the same id.
    Removed,
}

impl State {
    pub fn name(self) -> &'static str {
        match self {
            State::Uninitialized => "uninitialized",
            State::Joining => "joining",
            State::Loading => "loading",
            State::Up => "up",
            State::Removed => "removed",
        }
    }
}

/// The node's Raft role.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Role {
    /// Not a member of any cluster.
    #[default]
    None,
    Follower,
    PreCandidate,
    Candidate,
    Leader,
}

impl Role {
    pub fn name(self) -> &'static str {
        match self {
            Role::None => "(none)",
            Role::Follower => "follower",
            Role::PreCandidate => "pre-candidate",
            Role::Candidate => "candidate",
            Role::Leader => "leader",
        }
    }
}

impl From<redisraft_consensus::Role> for Role {
    fn from(role: redisraft_consensus::Role) -> Self {
        match role {
            redisraft_consensus::Role::Follower => Role::Follower,
            redisraft_consensus::Role::PreCandidate => Role::PreCandidate,
            redisraft_consensus::Role::Candidate => Role::Candidate,
            redisraft_consensus::Role::Leader => Role::Leader,
        }
    }
}

/// This node's own link to a member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Connection {
    /// The member is this node.
    Own,
    Connected,
    Connecting,
    #[default]
    Disconnected,
}

impl Connection {
    pub fn name(self) -> &'static str {
        match self {
            Connection::Own => "self",
            Connection::Connected => "connected",
            Connection::Connecting => "connecting",
            Connection::Disconnected => "disconnected",
        }
    }
}

/// One member of the cluster, this node included.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberStatus {
    pub id: NodeId,
    /// `host:port` for clients.
    pub addr: String,
    /// `host:port` for peers.
    pub peer_addr: String,
    /// `false` = learner.
    pub voting: bool,
    /// What the member has last said that it is for.
    pub node_role: NodeRole,
    pub connection: Connection,
    /// The peer address at which this node dials the member. During a move it differs from `peer_addr`.
    pub dialled_addr: String,
    /// Why the latest attempt to connect has failed, while there is no connection.
    pub dial_error: Option<String>,
    /// The member has not answered for an election timeout, even if its connection is open.
    pub failed: bool,
    /// The member reaches this node and has a leader, but this node's frames do not get to it.
    pub is_one_way: bool,
    /// Seconds since the link was last up; 0 while it is.
    pub last_conn_secs: Option<u64>,
    pub conn_errors: u64,
    pub conn_oks: u64,
    /// The member's server, if it has reported it.
    pub server: Option<Server>,
    /// How far the member's clock is ahead of this node's, if the two have been compared.
    pub clock_ahead_ms: Option<i64>,
    /// The `raft.sentinel-port` of another member, if it has reported one.
    pub sentinel_port: Option<u16>,
    /// The users and settings in which it differs from most voters, such as `users,maxmemory`; empty if in none.
    pub differs: String,
    /// What the member has last said of its backups.
    pub backup: backups::BackupMetadata,
    /// See `restore/auth.rs`; empty if the member runs no restore.
    pub job_token: String,
    /// Known on a leader only.
    pub match_index: Option<Index>,
    /// Entries that the member does not have yet. Known on a leader only.
    pub lag_entries: Option<u64>,
    /// From a heartbeat to its answer. Known on a leader only.
    pub rtt_us: Option<u64>,
    /// The last entry that the member's server has executed. Known for this node and, on a leader, for learners.
    pub executed_index: Option<Index>,
    /// The member's problem as its leader sees it; empty if none is known.
    pub trouble: String,
    pub reported: health::Reported,
}

impl MemberStatus {
    /// Whether the member has a vote or wants none, so that it is not merely catching up.
    pub fn has_arrived(&self) -> bool {
        self.voting || self.node_role.declines_vote
    }
}

/// The log on disk.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogStatus {
    pub entries: u64,
    /// Last entry of the log.
    pub current_index: Index,
    pub commit_index: Index,
    /// Last entry that the local server holds.
    pub applied_index: Index,
    /// For how long the server has lacked an entry that the leader reported as committed. `None` until it has caught up once.
    pub lag_ms: Option<u64>,
    pub file_bytes: u64,
    pub cache_bytes: u64,
    pub cache_entries: u64,
    pub fsync_count: u64,
    pub fsync_max_us: u64,
    pub fsync_avg_us: u64,
    /// The number of segments that could not be prepared in advance, and the last such error.
    pub prepare_failures: u64,
    pub prepare_last_error: String,
    /// The number of entries found damaged since the start, and how many of them were repaired.
    pub corrupt_entries: u64,
    pub repaired_entries: u64,
    /// File, offset and index of the first entry that is damaged now; empty when none is.
    pub first_corrupt_entry: String,
    /// The node may have lost acknowledged entries, so it neither votes nor campaigns.
    pub recovering: bool,
}

/// The newest snapshot, and counters since the start.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SnapshotStatus {
    /// Empty when there is none.
    pub filename: String,
    pub last_index: Option<Index>,
    pub last_term: Option<Term>,
    pub size_bytes: Option<u64>,
    /// How long making it took, in seconds.
    pub time_secs: Option<u64>,
    pub created: u64,
    pub received: u64,
    pub in_progress: bool,
    /// For how long a witness has waited for the leader's snapshot; 0 while it needs none.
    pub wanted_secs: u64,
    /// The bytes of writes since the newest snapshot, without the overhead of their entries.
    pub written_bytes: u64,
    /// The next snapshot is due at about so many of them. It falls to `raft.log-max-file-size` when room is short.
    pub due_bytes: u64,
}

/// The last comparison of the datasets of all nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ComparisonStatus {
    /// The entry at which the datasets were compared, or `None` if this node has not compared them.
    pub index: Option<Index>,
    /// The number of nodes whose datasets agreed, and of those that differed.
    pub equal: u64,
    pub different: u64,
    /// This node's dataset is known to be wrong, and has not been replaced yet.
    pub differs: bool,
    /// The dataset is being replaced, only because another version of the server may have computed other values.
    pub is_unproven: bool,
    pub slices: SliceStatus,
}

/// The comparison in slices, since the start of this process.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SliceStatus {
    /// The rounds that this node has finished as the leader, and the keys or parts that the last one has left out.
    pub rounds: u64,
    pub skipped: u64,
    /// The progress of this node's unfinished round.
    pub round_keys: u64,
    pub round_percent: Option<u64>,
    /// The longest time for which the server has read a slice.
    pub longest_us: u64,
    /// The last difference that this node has found, or that was reported to it; empty if there was none.
    pub difference: String,
}

/// Counters of hand-overs, and of the stalls that cause them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HandoverStatus {
    /// The number of successful and of failed hand-overs since the start.
    pub done: u64,
    pub failed: u64,
    /// How often the disk, and the main thread, stalled for longer than the limit.
    pub disk_stalls: u64,
    pub main_stalls: u64,
    /// The disk or the main thread is stalled now.
    pub stalled: bool,
}

/// How long one stage takes, in microseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Latency {
    pub p50_us: u64,
    pub p99_us: u64,
    pub max_us: u64,
    /// The number and the sum of all measurements, from which a monitor computes recent averages.
    pub count: u64,
    pub total_us: u64,
}

/// The stages that the raft thread sees; `None` = nothing measured yet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StageLatencies {
    /// One write and sync of the log.
    pub sync: Option<Latency>,
    /// From appended to committed.
    pub commit: Option<Latency>,
    /// From committed to held by the local server.
    pub apply: Option<Latency>,
    /// From a read barrier taken to its release.
    pub read_barrier: Option<Latency>,
}

/// What a gateway has beside the leader.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GatewayStatus {
    /// The address of the member that it taps; empty while it looks for one.
    pub member: String,
    /// Why it cannot serve, other than for the lack of a leader; empty if there is no problem.
    pub blocker: String,
    /// It finds only members of another history than its own.
    pub must_restart: bool,
    /// None of its seeds leads to a member, so it would not find its cluster after a restart.
    pub has_outdated_seeds: bool,
    /// The members that do not answer the tapped one.
    pub failed: Vec<NodeId>,
    /// The address of the member that has answered last, and those of the members that it does not hear.
    pub last_report: Option<(String, Vec<String>)>,
    /// The last description that a member has given of its server.
    pub server: Option<crate::server::server_description::ServerDescription>,
    pub distances: Distances,
}

/// The round-trip times that a gateway has measured to the leader and to its near member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Distances {
    /// `None` if the leader has not been timed yet, has not answered, or runs a release without endorsements.
    pub leader_us: Option<u64>,
    pub near: Option<NearMember>,
}

/// The follower that answers a gateway much sooner than the leader, and endorses its reads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NearMember {
    pub id: NodeId,
    pub address: String,
    pub time_us: u64,
}

/// All that the raft thread publishes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// When the node published this, by the monotonic clock.
    pub published_us: u64,
    pub state: State,
    pub role: Role,
    /// Empty before `INIT` or `JOIN`.
    pub cluster_id: String,
    /// 0 before the node has an id.
    pub node_id: NodeId,
    pub node_role: NodeRole,
    /// Why this node's server cannot hold the dataset of the log; empty if there is no problem.
    pub trouble: String,
    /// One line about two processes that have one id; empty while none are known.
    pub duplicate: String,
    /// This process is the one of them that does not count.
    pub is_clone: bool,
    /// This process has started at a new address, and has not ruled out that it is a clone.
    pub may_be_clone: bool,
    /// The addresses that the node announces, which the log may not have yet. `None` while there is no node.
    pub addresses: Option<crate::cluster::address::Addresses>,
    /// Why a joining node has no invitation yet; empty before the first refusal.
    pub join_blocker: String,
    /// This node accepts two secrets of the cluster.
    pub is_rotating_secret: bool,
    /// A member is known to be of the last release, which needs gateways that have the secret.
    pub has_former_member: bool,
    /// This node gives the secret to gateways: see [`crate::tickets`].
    pub trusts_gateways: bool,
    pub term: Term,
    pub vote: Option<NodeId>,
    pub leader_id: Option<NodeId>,
    /// The leader has missed more than two heartbeats, so clients are not redirected to it.
    pub leader_is_silent: bool,
    /// The leader's `host:port` for clients, unless the leader is a witness (V4).
    pub leader_addr: Option<String>,
    /// In the order of their ids, this node included.
    pub members: Vec<MemberStatus>,
    /// The voters of the earlier memberships that can return, because the later ones are not committed.
    pub former_voters: Vec<Vec<NodeId>>,
    /// This node has created the cluster, and refuses writes until another of its seeds votes.
    pub awaits_second_voter: bool,
    pub log: LogStatus,
    pub snapshot: SnapshotStatus,
    pub backup: backups::BackupStatus,
    pub comparison: ComparisonStatus,
    pub rollback: RollbackStatus,
    pub failures: FailureStatus,
    /// The users and the listed settings belong to the cluster.
    pub shares_config: bool,
    /// A committed membership has the line `NEEDS groups`.
    pub needs_groups: bool,
    pub leader_changes: u64,
    pub handover: HandoverStatus,
    /// Refused connections by reason; the reasons are words joined by `_`.
    pub rejected_links: Vec<(&'static str, u64)>,
    pub stages: StageLatencies,
    /// `None` unless this server is a gateway, which lists no `members`.
    pub gateway: Option<GatewayStatus>,
}

impl Status {
    /// When the node published this, in seconds since 1970.
    pub fn wall_clock_secs(&self) -> u64 {
        self.backup.now
    }

    /// The member with this id.
    pub fn member(&self, id: NodeId) -> Option<&MemberStatus> {
        self.members.iter().find(|member| member.id == id)
    }

    /// The leader as clients are told of it: a member that is not silent, and no witness (V4).
    pub fn leader(&self) -> Option<&MemberStatus> {
        self.heard_leader().filter(|leader| !leader.node_role.is_witness)
    }

    /// The leader, if it is a member and not silent.
    pub fn heard_leader(&self) -> Option<&MemberStatus> {
        self.leader_id.filter(|_| !self.leader_is_silent).and_then(|id| self.member(id))
    }

    /// Whether this node leads, and clients belong here (V4).
    pub fn is_master(&self) -> bool {
        self.role == Role::Leader && !self.node_role.is_witness
    }

    /// Whether this node is a voter.
    pub fn is_voting(&self) -> bool {
        self.member(self.node_id).is_some_and(|member| member.voting)
    }
}

/// The main thread's counters of the gate.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GateStats {
    /// Clients whose replies are held now.
    pub held_clients: u64,
    /// The bytes that the gate keeps for them, and for slow readers.
    pub held_bytes: u64,
    pub released_batches: u64,
    /// Clients closed because leadership was lost before their command committed.
    pub failed_clients: u64,
    /// Executed batches of reads that were answered by a lease, or by the leader's own state, without waiting.
    pub immediate_batches: u64,
    /// Forwarded batches of reads that needed no round, because a follower had endorsed them.
    pub endorsed_batches: u64,
    /// Reads that were answered here while another node led.
    pub follower_reads: u64,
    /// How long the lease lasts from now on.
    pub lease_left_us: u64,
    pub proxy_reqs: u64,
    pub proxy_failed_reqs: u64,
    pub proxy_recovered_reqs: u64,
    pub proxy_resent_reqs: u64,
    pub proxy_outstanding_reqs: u64,
    /// From executed to answered.
    pub held: Option<Latency>,
}
