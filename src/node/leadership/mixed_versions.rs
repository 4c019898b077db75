//! The choice of a leader in a cluster whose servers differ in version.
//!
//! A leader replicates commands in the form that its own server gives them. An unknown command ends a follower's
//! server, and does so again after each restart. A leader that some voters may be unable to follow therefore hands
//! over to a voter that more of them can follow. This happens after the leader has begun to serve, so elections are
//! not delayed. If there is no such voter, the leader stays and logs one warning.
//!
//! Each hand-over leaves fewer voters behind, so the sequence ends. In case nodes hold conflicting facts about each
//! other, the pause between hand-overs also grows.

use super::backoff::Backoff;
use crate::consensus::{NodeId, Role};
use crate::model::version::can_follow;
use crate::model::version::Server;
use crate::node::frames::Facts;
use crate::node::{Node, World};

/// How often a leader checks the versions.
const LOOK_US: u64 = 100_000;
/// Shortest time between two hand-overs for this reason.
const PAUSE_US: u64 = 5_000_000;

#[derive(Default)]
pub(crate) struct MixedVersions {
    look_us: u64,
    /// When leadership was last offered for this reason.
    offered_us: Option<u64>,
    backoff: Backoff,
    /// The warning about a voter that may be unable to follow has been logged.
    has_warned: bool,
}

impl Node {
    pub(crate) fn server_of<W: World>(&self, world: &W, id: NodeId) -> Option<Server> {
        match id == self.id {
            true => world.server(),
            false => self.peers.facts_of(id).and_then(|facts| facts.server),
        }
    }

    /// The voters whose servers may be unable to follow the server of `leader`. Unknown servers are left out,
    /// and so are those of witnesses, which execute nothing.
    pub(super) fn left_behind<W: World>(&self, world: &W, leader: NodeId) -> Vec<(NodeId, Server)> {
        let Some(leading) = self.server_of(world, leader) else { return Vec::new() };
        let voters = self
            .members()
            .0
            .iter()
            .filter(|(id, member)| member.voting && !self.node_role_of(**id).is_witness);
        let known = voters.filter_map(|(id, _)| Some((*id, self.server_of(world, *id)?)));
        known.filter(|(_, server)| !can_follow(*server, leading)).collect()
    }

    /// The voter that should take over because more voters can follow its server, if there is one.
    pub(super) fn more_compatible_successor<W: World>(&mut self, world: &W) -> Option<NodeId> {
        let now_us = world.now_us();
        if self.raft.role() != Role::Leader || !self.server.serves() {
            self.leadership.mixed_versions.look_us = now_us;
            self.leadership.mixed_versions.has_warned = false;
            return None;
        }
        if now_us < self.leadership.mixed_versions.look_us {
            return None;
        }
        self.leadership.mixed_versions.look_us = now_us + LOOK_US;
        let left_behind = self.left_behind(world, self.id);
        let Some((behind, server)) = left_behind.first() else {
            self.leadership.mixed_versions.has_warned = false;
            return None;
        };
        let own = world.server().map_or(String::new(), |server| server.to_string());
        let Some(successor) = self.least_left_behind(world, left_behind.len()) else {
            if !std::mem::replace(&mut self.leadership.mixed_versions.has_warned, true) {
                log::warn!(
                    "node {behind} runs {server}, and may not know commands that this leader's {own} replicates: its server \
                     would end. No voter with an older server can lead: upgrade node {behind}"
                );
            }
            return None;
        };
        let pause_us = self.leadership.mixed_versions.backoff.stretch(PAUSE_US, now_us);
        if self.leadership.mixed_versions.offered_us.is_some_and(|offered_us| now_us < offered_us + pause_us)
        {
            return None;
        }
        self.leadership.mixed_versions.offered_us = Some(now_us);
        self.leadership.mixed_versions.backoff.handed_over(now_us);
        log::info!(
            "node {behind} runs {server}, and may not be able to follow {own}: node {successor} is to lead"
        );
        Some(successor)
    }

    /// The voter that can lead and leaves the fewest behind, if these are fewer than `limit`.
    fn least_left_behind<W: World>(&self, world: &W, limit: usize) -> Option<NodeId> {
        let now_us = world.now_us();
        let may_lead = |facts: &Facts| !facts.abstains && facts.trouble.is_empty() && facts.server.is_some();
        let voters = self.raft.progress().filter(|(id, peer)| {
            self.may_succeed(*id, peer, now_us)
                && self.peers.facts_of(*id).is_some_and(may_lead)
                && (self.can_serve(*id, now_us) || self.is_hindered(world))
        });
        let ranked = voters.map(|(id, peer)| {
            let has_failed = self.leadership.handover.failed_target == Some(id);
            (
                self.left_behind(world, id).len(),
                has_failed,
                !self.can_serve(id, now_us),
                self.sharing.differences.is_outvoted(id),
                u64::MAX - peer.matched,
                id,
            )
        });
        ranked.filter(|(behind, ..)| *behind < limit).min().map(|(.., id)| id)
    }
}
