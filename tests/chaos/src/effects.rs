//! Counts of what came of the faults, and of what the judges have looked at.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use crate::threads::lock;

pub type Counts = BTreeMap<&'static str, u64>;

/// The counts of one run, shared by its threads.
#[derive(Clone, Default)]
pub struct Effects(Arc<Mutex<Counts>>);

impl Effects {
    pub fn add(&self, name: &'static str, count: u64) {
        *lock(&self.0).entry(name).or_default() += count;
    }

    pub fn counts(&self) -> Counts {
        lock(&self.0).clone()
    }
}

pub const ABANDONED: &str = "abandoned writes that an answered one followed";
pub const BACKUPS_REBUILT: &str = "datasets rebuilt from backups";
pub const BURSTS: &str = "bursts that a gateway served within its memory";
pub const CACHES_WAITED: &str = "caches that dropped all keys while they awaited a reply";
pub const CHANGES_MIRRORED: &str = "mirrors of RAFT.CHANGES that were compared";
pub const CHANGES_REREAD: &str = "entries of RAFT.CHANGES that were read twice";
pub const COMPARED: &str = "replies that equal those of a plain server";
pub const DELETED_USERS: &str = "connections of deleted users that were tried";
pub const DISTURBANCES: &str = "commands that disturbers sent beside tenants";
pub const DOWNGRADES: &str = "nodes that were downgraded";
pub const ENDORSED: &str = "forwarded batches of reads that a follower endorsed";
pub const EVICTED: &str = "keys that were evicted";
pub const FLIPPED_IN_LOG: &str = "bytes flipped in logs";
pub const FLIPPED_IN_SNAPSHOT: &str = "bytes flipped in snapshots";
pub const FORWARDED: &str = "commands that followers forwarded";
pub const FULL_ROLLBACKS: &str = "rollbacks by a reload";
pub const IDLE_CLUSTERS: &str = "idle clusters that closed all forwarding connections";
pub const INVALIDATED: &str = "cached keys that were invalidated by name";
pub const JOINED_BY_SEEDS: &str = "nodes that joined by their seeds";
pub const LIMITED: &str = "disturbers that exceeded a limit and were disconnected";
pub const OVERDUE: &str = "overdue requests that got their reply or a close";
pub const PARTIAL_ROLLBACKS: &str = "rollbacks of single keys";
pub const MISTAKES: &str = "mistakes that were taken back under later writes";
pub const PASSWORDS: &str = "passwords that were changed";
pub const PATIENT_CHANGES: &str = "changes of leader that patient connections lived through";
pub const PATIENT_JOBS: &str = "jobs that patient clients took";
pub const PATIENT_OPERATIONS: &str = "commands of patient clients that were answered";
pub const PAUSES: &str = "pauses of clients";
pub const POISONED: &str = "servers that a command ended";
pub const READ_ON_REPLICA: &str = "elements read on an external replica";
pub const RECOVERED: &str = "replies that came from the log";
pub const RELOCATIONS: &str = "clusters that one command brought to new addresses";
pub const REPLACED: &str = "wiped nodes that replaced themselves";
pub const RESETS: &str = "forwarding connections that were reset";
pub const RESTORES: &str = "restores of some keys";
pub const REVOKED_LOGINS: &str = "revoked logins that a node accepted and ended";
pub const SPOILT_DUMPS: &str = "dumps that do not load";
pub const ROLLBACKS_COMPARED: &str = "rollbacks after which the datasets were compared at once";
pub const SCANS_REPEATED: &str = "complete scans that had started over";
pub const SETTINGS: &str = "shared settings that were changed";
pub const SILENT_STATUSES: &str = "statuses that were judged while no write was answered";
pub const TIMEOUTS: &str = "timeouts of blocking commands that were measured";
pub const UPGRADES: &str = "nodes that were upgraded";
pub const WATCHED: &str = "changes of RAFT.WATCH that were compared with the log";
pub const WHOLE_RESTORES: &str = "restores of all keys";

/// The leaderships in runs with a gateway, by the release of the gateway and then by that of the leader. The current
/// release comes first.
pub const GATEWAYS: [[&str; 2]; 2] = [
    [
        "gateway of the current release: leaders of the current one",
        "gateway of the current release: leaders of the former one",
    ],
    [
        "gateway of the former release: leaders of the current one",
        "gateway of the former release: leaders of the former one",
    ],
];
