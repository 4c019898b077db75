//! This node's own [`Health`], and those that its peers have sent. No guarantee depends on them.

use super::presences::SILENCE_US;
use crate::consensus::{NodeId, Role};
use crate::link::Incarnation;
use crate::model::status::health::{Health, Problem, Told, MAX_LAG_MS};
use crate::node::frames::kinds;
use crate::node::limits::MEMORY_SEGMENT_MAX_BYTES;
use crate::node::{Node, World};
use std::collections::BTreeMap;

struct Received {
    health: Health,
    at_us: u64,
    /// What a process has said does not hold for the one that is started after it.
    from: Option<Incarnation>,
}

#[derive(Default)]
pub(crate) struct PeerHealth {
    received: BTreeMap<NodeId, Received>,
    /// On a leader: since when it has waited for each peer's first proof that its log is recent.
    unproven_us: BTreeMap<NodeId, u64>,
}

impl Node {
    pub(super) fn on_health<W: World>(&mut self, world: &W, from: NodeId, health: Health) {
        let (at_us, received) = (world.now_us(), &mut self.peers.health.received);
        received.retain(|_, earlier| at_us <= earlier.at_us + SILENCE_US);
        let former = received.insert(from, Received { health, at_us, from: world.incarnation_at(from) });
        if former.is_none_or(|former| gist(&former.health) != gist(&received[&from].health)) {
            self.reports.touch();
        }
    }

    /// Notes the peers that have not shown this leader yet how recent their logs are.
    pub(super) fn note_unproven(&mut self, now_us: u64) {
        let before = &self.peers.health.unproven_us;
        let unproven = self.raft.progress().filter(|(_, progress)| progress.current_us.is_none());
        self.peers.health.unproven_us =
            unproven.map(|(id, _)| (id, before.get(&id).copied().unwrap_or(now_us))).collect();
    }

    pub(crate) fn has_full_disk<W: World>(&self, world: &W) -> bool {
        let segment_bytes = match self.settings.persist {
            true => self.settings.log_segment_bytes,
            false => self.settings.log_segment_bytes.min(MEMORY_SEGMENT_MAX_BYTES),
        };
        world.bridge().disk_free_bytes().is_some_and(|free| free < segment_bytes)
    }

    /// The vitals that a peer has sent lately. Its process may have ended since.
    pub(crate) fn recent_health(&self, id: NodeId, now_us: u64) -> Option<&Health> {
        let received = self.peers.health.received.get(&id);
        received.filter(|received| now_us <= received.at_us + SILENCE_US).map(|received| &received.health)
    }

    pub(super) fn own_health<W: World>(&self, world: &mut W) -> Health {
        let now_us = world.now_us();
        let lag_ms = self.reports.lag.milliseconds(now_us);
        let disk_free_bytes = world.bridge().disk_free_bytes();
        let has_full_disk = self.has_full_disk(world);
        let has = |problem: &Problem| match problem {
            Problem::Copy => self.membership.duplicates.is_copy(),
            Problem::Trouble => !self.server.trouble.is_empty(),
            Problem::DiskStalled => self.leadership.watchdog.stalls.disk,
            Problem::DiskFull => has_full_disk,
            Problem::Repairing => {
                !self.raft.is_trusted()
                    || !self.repair.entries.first_hole().is_empty()
                    || self.is_witness_without_snapshot()
            }
            Problem::NoLeader => self.raft.role() != Role::Leader && !self.hears_other_leader(now_us),
            Problem::MainStalled => self.leadership.watchdog.stalls.main,
            Problem::DatasetDiffers => self.repair.datasets.differs(),
            Problem::SelfTestFailed => self.leadership.is_unfit,
            Problem::Loading => !self.is_serving(),
            Problem::Executing => lag_ms.is_none_or(|lag_ms| lag_ms > MAX_LAG_MS),
        };
        let others = self.members().0.keys().copied().filter(|id| *id != self.id);
        let is_unheard = |id: &NodeId| {
            !world.peer_report(*id).connected || self.has_failed(*id) || self.is_one_way(*id, now_us)
        };
        Health {
            problem: Problem::ALL.into_iter().find(has),
            lag_ms,
            disk_free_bytes,
            unheard: others.filter(is_unheard).collect(),
            behind_ms: self.behind_ms(now_us),
        }
    }

    fn behind_ms(&self, now_us: u64) -> Vec<(NodeId, u64)> {
        // An idle peer shows only once a heartbeat that it is current.
        let limit_ms = MAX_LAG_MS + self.settings.request_timeout_ms;
        let lacking = self.raft.progress().filter(|(_, progress)| progress.matched < self.raft.last().index);
        let lags = lacking.filter_map(|(id, progress)| {
            let since_us = progress.current_us.or(self.peers.health.unproven_us.get(&id).copied())?;
            Some((id, now_us.saturating_sub(since_us) / 1000))
        });
        lags.filter(|(_, lag_ms)| *lag_ms > limit_ms).collect()
    }

    pub(crate) fn told_by<W: World>(&self, world: &mut W, id: NodeId) -> Told {
        let outlook = self.outlook_of(id).cloned().unwrap_or_default();
        if id == self.id {
            return Told {
                module: Some(env!("CARGO_PKG_VERSION").to_string()),
                trouble: self.server.trouble.clone(),
                abstains: self.abstains(),
                is_earlier_release: false,
                health: Some(self.own_health(world)),
                outlook,
            };
        }
        let facts = self.peers.facts_of(id);
        let is_valid = |received: &&Received| {
            world.now_us() <= received.at_us + SILENCE_US && received.from == world.incarnation_at(id)
        };
        Told {
            module: facts.map(|facts| facts.module.clone()),
            trouble: facts.map_or(String::new(), |facts| facts.trouble.clone()),
            abstains: facts.is_some_and(|facts| facts.abstains),
            is_earlier_release: world.peer_version(id) < kinds::since(kinds::PRESENCE),
            health: self.peers.health.received.get(&id).filter(is_valid).map(|known| known.health.clone()),
            outlook,
        }
    }
}

/// What verdicts depend on. A change of the rest can wait for the next status.
fn gist(health: &Health) -> (Option<Problem>, &[NodeId], Vec<NodeId>) {
    (health.problem, &health.unheard, health.behind_ms.iter().map(|(id, _)| *id).collect())
}
