//! What a node has measured in the last minute. Each node reports it, so that any node can say why writes are slow.

use redisraft_consensus::NodeId;

/// The limits on the lengths of [`Timings::pauses`] and [`Timings::round_trips`].
pub const MAX_PAUSES: usize = 8;
pub const MAX_ROUND_TRIPS: usize = 64;

/// How long one kind of event has taken in the last minute.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Timing {
    /// The usual time in the last few seconds that had such events. `None` if there were too few events to tell.
    pub now_us: Option<u64>,
    pub mean_us: u64,
    pub worst_us: u64,
    pub worst_age_secs: u64,
}

/// What has kept the main thread from its other clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Work {
    Fork,
    /// The name of a command, and never an argument. Invariant: [`is_command_name`].
    Command(String),
    Unknown,
}

/// Whether a name is safe to show.
pub fn is_command_name(name: &str) -> bool {
    (1..=64).contains(&name.len()) && name.bytes().all(|byte| byte.is_ascii_graphic())
}

/// The slow turns of the main thread that one kind of work has caused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pause {
    pub work: Work,
    pub longest_us: u64,
    /// The age of the latest such turn.
    pub age_secs: u64,
    /// How many of the last few seconds had such a turn.
    pub recent_secs: u64,
}

/// A timing is `None` if the last minute had no such event. Only a leader has `write`, `commit` and `round_trips`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Timings {
    /// A time of this length or more is slow.
    pub threshold_us: u64,
    /// The wait for the main thread, plus `commit`.
    pub write: Option<Timing>,
    /// From the execution of a write to its reply.
    pub commit: Option<Timing>,
    pub disk: Option<Timing>,
    /// The longest turn of the main thread in each second.
    pub turn: Option<Timing>,
    pub fork: Option<Timing>,
    /// The main thread's wait for a CPU, each time that it is ready to run.
    pub cpu: Option<Timing>,
    /// The length of each stop that a CPU limit imposes on the process. A second without a stop counts as 0.
    pub throttle: Option<Timing>,
    /// The percentage of retransmissions among the TCP segments that the node's host has sent in the last few seconds.
    pub resent_percent: u64,
    pub round_trips: Vec<(NodeId, Timing)>,
    /// The latest first.
    pub pauses: Vec<Pause>,
}

impl Timings {
    /// The timings under their names in node metadata, `INFO` and `RAFT.STATUS MAP`.
    pub fn named(&self) -> [(&'static str, Option<Timing>); 6] {
        let Timings { write, commit, disk, turn, fork, cpu, .. } = *self;
        [("write", write), ("commit", commit), ("disk", disk), ("turn", turn), ("fork", fork), ("cpu", cpu)]
    }

    pub fn round_trip(&self, peer: NodeId) -> Option<Timing> {
        self.round_trips.iter().find(|(id, _)| *id == peer).map(|(_, timing)| *timing)
    }
}
