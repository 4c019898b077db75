//! What a member reports to the others about its condition, so that each node can judge the whole cluster.

use super::gateways::Gateways;
use super::preflight::Preflight;
use super::timings::Timings;
use super::unanswered::Unanswered;
use redisraft_consensus::NodeId;
use std::sync::Arc;

/// A node that needs longer to store or to execute an entry is still catching up.
pub const MAX_LAG_MS: u64 = 2000;
/// A leader slows its writers down while the servers of all its successors lag by this much.
pub const BRAKE_LAG_MS: u64 = 500;

/// Why a node is less than a full member, by its own account. The numbers are those on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Problem {
    Cloned = 1,
    /// Its server cannot load the snapshot.
    Trouble = 2,
    DiskStalled = 3,
    /// The disk has no room for another file of the log.
    DiskFull = 4,
    /// The node is recovering, or its log has a corrupt entry.
    Repairing = 5,
    NoLeader = 6,
    MainStalled = 7,
    /// A comparison has found that, or its server has failed to execute a command.
    DatasetDiffers = 8,
    SelfTestFailed = 9,
    Loading = 10,
    /// Its server lags behind its own log.
    Executing = 11,
}

impl Problem {
    /// The gravest first.
    pub const ALL: [Problem; 11] = [
        Problem::Cloned,
        Problem::Trouble,
        Problem::DiskStalled,
        Problem::DiskFull,
        Problem::Repairing,
        Problem::NoLeader,
        Problem::MainStalled,
        Problem::DatasetDiffers,
        Problem::SelfTestFailed,
        Problem::Loading,
        Problem::Executing,
    ];

    /// Whether a node with this flaw does not campaign.
    pub fn abstains(self) -> bool {
        matches!(
            self,
            Problem::DiskStalled | Problem::MainStalled | Problem::DatasetDiffers | Problem::SelfTestFailed
        )
    }

    /// What can follow the node's name in a sentence.
    pub fn phrase(self) -> &'static str {
        match self {
            Problem::Cloned => "is a copy of a node",
            Problem::Trouble => "cannot work",
            Problem::DiskStalled => "has a stalled disk",
            Problem::DiskFull => "has no room for another file of the log",
            Problem::Repairing => "is repairing its log",
            Problem::NoLeader => "hears no leader",
            Problem::MainStalled => "has a stalled main thread",
            Problem::DatasetDiffers => "has a wrong dataset",
            Problem::SelfTestFailed => "has failed the self-test, and never leads",
            Problem::Loading => "is loading its dataset or changing its role",
            Problem::Executing => "has a server that is catching up",
        }
    }
}

/// The part of a node's condition that changes all the time. It travels with each presence.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Health {
    /// The gravest one.
    pub problem: Option<Problem>,
    /// As [`super::LogStatus::lag_ms`].
    pub lag_ms: Option<u64>,
    pub disk_free_bytes: Option<u64>,
    /// The members with which it has no working link.
    pub unheard: Vec<NodeId>,
    /// From a leader: the members that have lacked an entry for longer than [`MAX_LAG_MS`], and for how long.
    pub behind_ms: Vec<(NodeId, u64)>,
}

/// All that a member has reported to this node about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reported {
    /// The version of its module, once its metadata has arrived.
    pub module: Option<String>,
    /// Why its server cannot work; empty if there is no problem.
    pub trouble: String,
    /// One line on a dump that its server's loader has not read; empty if there is none.
    pub unloadable: String,
    /// It does not campaign, because it is stalled or its dataset is wrong.
    pub abstains: bool,
    /// `None` unless they are recent, and of the process that runs now.
    pub health: Option<Health>,
    pub preflight: Preflight,
    pub unanswered: Option<Unanswered>,
    /// The gateways that report to this member. Only a leader has any.
    pub gateways: Arc<Gateways>,
    pub timings: Option<Arc<Timings>>,
}
