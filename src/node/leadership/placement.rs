//! Where leadership belongs: never with a witness (V4), and with the voter of the highest `raft.priority` that is fit.
//!
//! Elections consider only the log, so that a failover is as quick as without node roles. A witness that has won one hands over
//! as soon as a voter with a dataset holds its whole log. Any other leader serves first, and hands over to a voter of a
//! higher rank once that has been fit without a break for a while. That time doubles after each attempt, so a node that fails
//! whenever it leads is tried ever less often.
//!
//! A node that was elected with an obstacle, or whose certificate is not valid, hands over to any fit voter. Other obstacles
//! that arise while it leads move nothing: they come with the clients, and would follow them to the next leader.
//!
//! The other reasons for a hand-over go first. A voter is not fit if one of them would take leadership away from it again.

use super::backoff::Backoff;
use crate::consensus::{NodeId, PeerProgress, Role};
use crate::model::status::outlook::Obstacle;
use crate::node::{Node, World};
use std::collections::BTreeMap;

/// How long a voter must have been fit. That is longer than a node lingers after it has handed over for a shutdown.
const STEADY_US: u64 = 5_000_000;
/// The same for a leader that cannot serve.
const RELIEF_US: u64 = 500_000;
/// How often a leader looks at the voters that outrank it.
const LOOK_US: u64 = 100_000;
/// How often a witness tries a successor that has failed before.
const RETRY_US: u64 = 1_000_000;

#[derive(Default)]
pub(crate) struct Placement {
    look_us: u64,
    /// Since when each voter that should take over has been fit.
    fit_since_us: BTreeMap<NodeId, u64>,
    backoff: Backoff,
    /// This node has had an obstacle without a break since before it was elected.
    was_elected_hindered: bool,
}

impl Node {
    /// Whether leadership may be handed to this peer.
    pub(crate) fn may_succeed(&self, id: NodeId, peer: &PeerProgress, now_us: u64) -> bool {
        !peer.learner && !self.node_role_of(id).is_witness && self.is_reachable(peer, now_us)
    }

    /// The rank of a successor. Its priority counts only while its log is recent, as a hand-over would wait for it.
    pub(crate) fn rank_of(&self, id: NodeId, peer: &PeerProgress, now_us: u64) -> (bool, u64) {
        let (wants_vote, priority) = self.node_role_of(id).rank();
        (wants_vote, if self.is_current(peer, now_us) { priority } else { 0 })
    }

    /// Where clients find the leader (V4).
    pub(crate) fn address_of_leader(&self) -> Option<String> {
        let leader = self.raft.leader().filter(|id| !self.node_role_of(*id).is_witness)?;
        Some(self.members().0.get(&leader)?.address.clone())
    }

    /// The voter that should take over from this node now, because of their roles.
    pub(super) fn better_placed_successor<W: World>(&mut self, world: &mut W) -> Option<NodeId> {
        let leads = self.raft.role() == Role::Leader;
        let has_obstacle = !self.findings().obstacles.is_empty();
        let was_elected_hindered = &mut self.leadership.placement.was_elected_hindered;
        *was_elected_hindered = has_obstacle && (*was_elected_hindered || !leads);
        if leads && self.settings.witness {
            return self.successor_of_witness(world.now_us());
        }
        if leads && self.server.serves() && !self.server.outage.refuses_writes() {
            return self.steady_successor(world);
        }
        let Placement { look_us, fit_since_us, .. } = &mut self.leadership.placement;
        *look_us = 0;
        fit_since_us.clear();
        None
    }

    fn successor_of_witness(&mut self, now_us: u64) -> Option<NodeId> {
        if now_us < self.leadership.placement.look_us {
            return None;
        }
        let (last, failed) = (self.raft.last().index, self.leadership.handover.failed_target);
        let voters = || self.raft.progress().filter(|(id, peer)| self.may_succeed(*id, peer, now_us));
        // A voter that can serve and keeps up will hold the whole log in a moment.
        let is_choosy = voters().any(|(id, peer)| {
            Some(id) != failed && self.can_serve(id, now_us) && self.is_current(&peer, now_us)
        });
        let holders =
            voters().filter(|(id, peer)| peer.matched == last && (!is_choosy || self.can_serve(*id, now_us)));
        let (successor, _) = holders.max_by_key(|(id, peer)| {
            (
                Some(*id) != failed,
                self.has_no_trouble(*id),
                self.fitness_of(*id, now_us),
                self.rank_of(*id, peer, now_us),
                peer.heard_us,
            )
        })?;
        // A successor that declines does so at once, and may do so for long.
        self.leadership.placement.look_us =
            now_us + if failed == Some(successor) { RETRY_US } else { LOOK_US };
        log::info!("this node is a witness, and has passed its log on: node {successor} is to lead");
        Some(successor)
    }

    fn steady_successor<W: World>(&mut self, world: &mut W) -> Option<NodeId> {
        let now_us = world.now_us();
        if now_us < self.leadership.placement.look_us {
            return None;
        }
        let obstacle = self.obstacle_to_staying();
        let is_better = |id: NodeId| match obstacle {
            Some(_) => !self.node_role_of(id).declines_vote,
            None => self.node_role_of(id).rank() > self.settings.node_role().rank(),
        };
        let higher = self.raft.progress().filter(|(id, _)| is_better(*id));
        let before = &self.leadership.placement.fit_since_us;
        let fit = higher.filter(|(id, peer)| self.is_fit(world, *id, peer));
        let fit: BTreeMap<_, _> =
            fit.map(|(id, _)| (id, before.get(&id).copied().unwrap_or(now_us))).collect();
        let steady_us = if obstacle.is_some() { RELIEF_US } else { STEADY_US };
        let steady_us = self.leadership.placement.backoff.stretch(steady_us, now_us);
        let steady = fit.iter().filter(|(_, since_us)| now_us - **since_us >= steady_us).map(|(id, _)| *id);
        let successor = steady.max_by_key(|id| self.node_role_of(*id).rank());
        let placement = &mut self.leadership.placement;
        (placement.look_us, placement.fit_since_us) = (now_us + LOOK_US, fit);
        let successor = successor.filter(|_| self.membership.is_at_rest())?;
        placement.fit_since_us.remove(&successor);
        placement.backoff.handed_over(now_us);
        match (obstacle, self.settings.voter) {
            (Some(obstacle), _) => log::info!("this node {}: node {successor} is to lead", obstacle.phrase()),
            (None, true) => log::info!("node {successor} has a higher raft.priority, and is to lead"),
            (None, false) => log::info!("this node has raft.voter no: node {successor} is to lead"),
        }
        Some(successor)
    }

    /// The obstacle that another leader would not get.
    fn obstacle_to_staying(&self) -> Option<Obstacle> {
        let is_own = |obstacle: &Obstacle| {
            *obstacle == Obstacle::Certificate || self.leadership.placement.was_elected_hindered
        };
        self.findings().obstacles.iter().copied().find(is_own)
    }

    /// Whether the peer would serve at once, and stay the leader. Releases that send no health report show less of that.
    fn is_fit<W: World>(&self, world: &mut W, id: NodeId, peer: &PeerProgress) -> bool {
        let (now_us, told) = (world.now_us(), self.told_by(world, id));
        let is_sound = told.health.map_or(told.is_earlier_release, |health| {
            health.problem.is_none()
                && !health.unheard.iter().any(|other| *other == self.id || self.may_be_up(*other, now_us))
        });
        self.may_succeed(id, peer, now_us)
            && self.is_current(peer, now_us)
            && is_sound
            && self.has_no_trouble(id)
            && self.can_serve(id, now_us)
            && !self.sharing.differences.is_outvoted(id)
            && self.left_behind(world, id).len() <= self.left_behind(world, self.id).len()
    }
}
