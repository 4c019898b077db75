//! When a node sends its [`NodeMetadata`], and to whom.
//!
//! A node sends its metadata when a link comes up, and whenever it changes. Peers of protocol version 1 get none.
//!
//! `applied` changes all the time, so it does not count as a change. A follower reports it only to the leader, which
//! needs it to promote a learner, to brake writers, and to choose a successor.
//!
//! Frames can be lost, so these nodes repeat their metadata once a second:
//!
//! * a follower, to the leader;
//! * a node with a [`NodeRole`], because a peer ignores metadata until its log names the sender;
//! * a node whose [`Preflight`] check has ever found something, or that has had trouble, because a peer that misses the
//!   end of that would avoid the node for ever;
//! * a node that knows of a loss, which all must learn;
//! * a node whose gateways want notifications, because that demand expires.
//!
//! On a real server every node repeats them in effect, because its timings change each second. Backups and the status
//! rely on that to learn that a backup has ended, or that commands are answered again.

use crate::frames::NodeMetadata;
use redisraft_consensus::{Index, NodeId};
use redisraft_model::cluster::node_role::NodeRole;
use redisraft_model::dataset::failures::Losses;
use redisraft_model::records::notifications::Demand;
use redisraft_model::server::version::Server;
use redisraft_model::status::backups::BackupMetadata;
use redisraft_model::status::gateways::Gateways;
use redisraft_model::status::preflight::Preflight;
use redisraft_model::status::timings::Timings;
use redisraft_model::status::unanswered::Unanswered;
use std::sync::Arc;

/// The shortest and the longest time between two progress reports.
const PROGRESS_US: u64 = 50_000;
const REPEAT_US: u64 = 1_000_000;

/// The metadata that all peers are sent when it changes. It is borrowed, because each turn compares it.
#[derive(PartialEq, Eq)]
pub(super) struct View<'a> {
    pub trouble: &'a str,
    pub unloadable: &'a str,
    pub abstains: bool,
    pub has_sentinel_clients: bool,
    pub backup: &'a BackupMetadata,
    pub job_token: &'a str,
    pub node_role: NodeRole,
    pub preflight: &'a Preflight,
    pub unanswered: Option<&'a Unanswered>,
    pub notifications: Demand,
    /// An unchanged list is recognized by comparing pointers.
    pub gateways: &'a Arc<Gateways>,
    /// The timings change once a second. In between, they are recognized as unchanged by comparing pointers.
    pub timings: &'a Option<Arc<Timings>>,
    pub losses: &'a Losses,
}

impl View<'_> {
    fn of(metadata: &NodeMetadata) -> View<'_> {
        View {
            trouble: &metadata.trouble,
            unloadable: &metadata.unloadable,
            abstains: metadata.abstains,
            has_sentinel_clients: metadata.has_sentinel_clients,
            backup: &metadata.backup,
            job_token: &metadata.job_token,
            node_role: metadata.node_role,
            preflight: &metadata.preflight,
            unanswered: metadata.unanswered.as_ref(),
            notifications: metadata.notifications,
            gateways: &metadata.gateways,
            timings: &metadata.timings,
            losses: &metadata.losses,
        }
    }

    /// Adds `applied`, and the fields that never change.
    pub fn to_metadata(&self, applied: Index, server: Option<Server>, sentinel_port: u16) -> NodeMetadata {
        NodeMetadata {
            server,
            module: env!("CARGO_PKG_VERSION").to_string(),
            applied,
            trouble: self.trouble.to_string(),
            unloadable: self.unloadable.to_string(),
            abstains: self.abstains,
            sentinel_port,
            has_sentinel_clients: self.has_sentinel_clients,
            backup: self.backup.clone(),
            job_token: self.job_token.to_string(),
            node_role: self.node_role,
            preflight: self.preflight.clone(),
            unanswered: self.unanswered.cloned(),
            notifications: self.notifications,
            gateways: self.gateways.clone(),
            timings: self.timings.clone(),
            losses: self.losses.clone(),
        }
    }
}

/// The metadata that all peers were last sent.
#[derive(Default)]
pub(super) struct Broadcast {
    sent: NodeMetadata,
    sent_us: u64,
    has_had_finding: bool,
}

impl Broadcast {
    /// Whether all peers must be sent the metadata now.
    pub fn is_due(&self, view: &View, now_us: u64) -> bool {
        let repeats = view.node_role != NodeRole::default()
            || self.has_had_finding
            || view.notifications.classes.is_some();
        *view != View::of(&self.sent) || repeats && now_us >= self.sent_us + REPEAT_US
    }

    pub fn sent(&mut self, metadata: NodeMetadata, now_us: u64) {
        self.has_had_finding |= metadata.preflight != Preflight::default()
            || !metadata.trouble.is_empty()
            || metadata.losses != Losses::default();
        (self.sent, self.sent_us) = (metadata, now_us);
    }
}

/// A follower's reports of its progress.
#[derive(Default)]
pub(super) struct ProgressReports {
    sent: Option<(NodeId, Index)>,
    sent_us: u64,
    due_us: Option<u64>,
}

impl ProgressReports {
    /// Returns the leader if it must be sent the metadata now. `progress` is a follower's leader and the entry that its
    /// server has executed, and `None` on any other node.
    pub fn poll(&mut self, progress: Option<(NodeId, Index)>, now_us: u64) -> Option<NodeId> {
        let due_us = self.sent_us + if progress == self.sent { REPEAT_US } else { PROGRESS_US };
        self.due_us = progress.map(|_| due_us);
        let (leader, _) = progress.filter(|_| now_us >= due_us)?;
        *self = ProgressReports { sent: progress, sent_us: now_us, due_us: Some(now_us + REPEAT_US) };
        Some(leader)
    }

    pub fn deadline_us(&self) -> u64 {
        self.due_us.unwrap_or(u64::MAX)
    }
}
