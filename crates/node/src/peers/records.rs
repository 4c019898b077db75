//! What each peer has reported about itself, in one record for each peer.

use super::presences::{IDLE_PERIOD_US, SILENCE_US};
use crate::frames::{NodeMetadata, Presence};
use redisraft_consensus::{Index, NodeId, Raft};
use redisraft_model::records::notifications::Demand;
use redisraft_model::status::health::{Health, Problem};
use redisraft_net::Incarnation;
use std::collections::BTreeMap;

#[derive(Default)]
struct Record {
    /// When a frame of the peer last counted.
    heard_us: Option<u64>,
    metadata: Option<NodeMetadata>,
    health: Option<ReportedHealth>,
    /// [`Presence::held`].
    held: Index,
    /// The times of the first and the last in a row of presences which showed that this node does not reach the peer.
    one_way_us: Option<(u64, u64)>,
}

struct ReportedHealth {
    health: Health,
    at_us: u64,
    /// The process that has reported it. It does not hold for the one that is started next.
    from: Option<Incarnation>,
}

#[derive(Default)]
pub(crate) struct Records(BTreeMap<NodeId, Record>);

impl Records {
    /// A frame of `peer` has counted.
    pub(super) fn heard(&mut self, peer: NodeId, now_us: u64) {
        self.0.entry(peer).or_default().heard_us = Some(now_us);
    }

    /// Stores the metadata of a node if it is among `peers`, and forgets all nodes that are not. Returns whether the
    /// stored metadata has changed.
    pub(super) fn on_metadata(
        &mut self,
        from: NodeId,
        metadata: NodeMetadata,
        peers: &BTreeMap<NodeId, String>,
    ) -> bool {
        self.0.retain(|id, _| peers.contains_key(id));
        let is_update = peers.contains_key(&from) && self.metadata_of(from) != Some(&metadata);
        if is_update {
            self.0.entry(from).or_default().metadata = Some(metadata);
        }
        is_update
    }

    /// Stores the log position and the health in a presence of process `incarnation`. Returns whether the status
    /// changes.
    pub(super) fn on_presence(
        &mut self,
        from: NodeId,
        incarnation: Option<Incarnation>,
        Presence { held, health, .. }: Presence,
        now_us: u64,
    ) -> bool {
        let is_update = self.recent_health(from, now_us).is_none_or(|former| gist(former) != gist(&health));
        let record = self.0.entry(from).or_default();
        record.held = held;
        record.health = Some(ReportedHealth { health, at_us: now_us, from: incarnation });
        is_update
    }

    /// Records whether this node reaches a peer whose presence has just arrived. A peer without a leader may be
    /// unreachable for all, and then it is the one that is not ready. Returns whether the status may change.
    pub(super) fn note_way_back(
        &mut self,
        peer: NodeId,
        presence: &Presence,
        is_connected: bool,
        now_us: u64,
    ) -> bool {
        let is_one_way = presence.has_leader && !(presence.hears_you && is_connected);
        let record = self.0.entry(peer).or_default();
        let row = record.one_way_us.filter(|(_, last_us)| now_us <= last_us + SILENCE_US);
        record.one_way_us = is_one_way.then_some((row.map_or(now_us, |(since_us, _)| since_us), now_us));
        is_one_way || row.is_some()
    }

    /// Forgets the nodes that are not among `peers`. Those with metadata stay until [`Self::on_metadata`]: a node may
    /// return, and does not repeat its metadata.
    pub(super) fn forget_non_members(&mut self, peers: &BTreeMap<NodeId, String>) {
        self.0.retain(|id, record| peers.contains_key(id) || record.metadata.is_some());
    }

    /// The latest metadata of `peer`, or `None` if it has sent none.
    pub fn metadata_of(&self, peer: NodeId) -> Option<&NodeMetadata> {
        self.0.get(&peer)?.metadata.as_ref()
    }

    /// The notifications that the peers' gateways want logged. Only peers that were heard since `since_us` count.
    pub(super) fn notification_demands(&self, since_us: u64) -> impl Iterator<Item = Demand> + '_ {
        let heard = self.0.values().filter(move |record| record.heard_us >= Some(since_us));
        heard.filter_map(|record| Some(record.metadata.as_ref()?.notifications))
    }

    pub(super) fn have_sentinel_clients(&self) -> bool {
        self.0.values().flat_map(|record| &record.metadata).any(|metadata| metadata.has_sentinel_clients)
    }

    /// When a frame of `peer` last counted.
    pub fn heard_us(&self, peer: NodeId) -> Option<u64> {
        self.0.get(&peer)?.heard_us
    }

    /// The last entry that node `id` is known to have had on its disk, and can never have truncated.
    pub fn held_by(&self, id: NodeId, raft: &Raft) -> Index {
        let matched = raft.progress().find(|(peer, _)| *peer == id).map_or(0, |(_, peer)| peer.matched);
        let reported = self.0.get(&id).map_or(0, |record| record.held);
        reported.max(matched.min(raft.commit()))
    }

    /// Whether `peer` reaches this node and works with a leader, while this node does not reach it. One presence proves
    /// nothing: it may be the first after a restart, or the last before a crash.
    pub(super) fn is_one_way(&self, peer: NodeId, now_us: u64) -> bool {
        self.0.get(&peer).and_then(|record| record.one_way_us).is_some_and(|(since_us, last_us)| {
            last_us >= since_us + IDLE_PERIOD_US && now_us <= last_us + SILENCE_US
        })
    }

    /// The health that `peer` has reported lately. Its process may have ended since.
    pub(super) fn recent_health(&self, peer: NodeId, now_us: u64) -> Option<&Health> {
        self.recent_report(peer, now_us).map(|report| &report.health)
    }

    /// The health that `process` has reported lately as node `peer`.
    pub(super) fn health_of(
        &self,
        peer: NodeId,
        process: Option<Incarnation>,
        now_us: u64,
    ) -> Option<&Health> {
        self.recent_report(peer, now_us).filter(|report| report.from == process).map(|report| &report.health)
    }

    fn recent_report(&self, peer: NodeId, now_us: u64) -> Option<&ReportedHealth> {
        self.0.get(&peer)?.health.as_ref().filter(|report| now_us <= report.at_us + SILENCE_US)
    }
}

/// The part of a health that verdicts depend on. A change of the rest can wait for the next status.
fn gist(health: &Health) -> (Option<Problem>, &[NodeId], Vec<NodeId>) {
    (health.problem, &health.unheard, health.behind_ms.iter().map(|(id, _)| *id).collect())
}
