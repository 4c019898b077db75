//! Removed nodes: how they learn of their removal, and how members keep them from interfering.
//!
//! A node may be down or cut off when its removal is committed. So every member sends it `YouWereRemoved`, both at
//! once and whenever the node makes contact later. A committed removal is final, because ids are never reused. Frames
//! of a removed node have no other effect.

use crate::consensus::NodeId;
use crate::model::address::Addresses;
use crate::model::bridge::Answer;
use crate::model::members::Members;
use crate::node::frames::{Frame, MembershipFrame};
use crate::node::{Node, World};
use std::collections::BTreeMap;

/// How long a removed node is still dialled, so that it can be told.
const DIAL_REMOVED_US: u64 = 10_000_000;
/// The most removed nodes that are dialled at once.
const MAX_DIALLED: usize = 32;

struct RemovedNode {
    peer_address: String,
    until_us: u64,
}

#[derive(Default)]
pub(crate) struct RemovedNodes {
    others: BTreeMap<NodeId, RemovedNode>,
    /// This node has been removed.
    own: bool,
    /// The number of ignored frames from removed nodes.
    pub refused_frames: u64,
}

impl RemovedNodes {
    #[cfg(test)]
    pub fn is_own(&self) -> bool {
        self.own
    }

    /// Node `from` reports that this node was removed.
    pub fn told_by(&mut self, from: NodeId) {
        if !self.own {
            log::info!("node {from} reports that this node was removed");
        }
        self.own = true;
    }

    pub fn addresses(&self) -> impl Iterator<Item = (NodeId, &String)> {
        self.others.iter().map(|(id, node)| (*id, &node.peer_address))
    }

    pub fn deadline_us(&self) -> u64 {
        self.others.values().map(|node| node.until_us).min().unwrap_or(u64::MAX)
    }
}

impl Node {
    /// Whether the removal of node `id` is committed.
    pub(crate) fn was_removed(&self, id: NodeId) -> bool {
        self.membership.history.was_removed(id, self.committed)
    }

    /// Whether this node has been removed and its server no longer leads, so that it can retire.
    pub fn is_removed(&self) -> bool {
        self.membership.removed.own && self.server.follows()
    }

    /// Handles the memberships among the newly committed entries after `before`.
    pub(crate) fn members_committed<W: World>(&mut self, world: &mut W, before: u64) {
        let is_news = |(index, _): &(u64, Members)| *index > before && *index <= self.committed;
        if !self.membership.history.entries.iter().any(is_news) {
            return;
        }
        self.membership.removed.own |= self.was_removed(self.id);
        let former =
            self.membership.history.entries.iter().rev().find(|(index, _)| *index > 0 && *index <= before);
        let left: Vec<(NodeId, String)> = former
            .iter()
            .flat_map(|(_, members)| &members.0)
            .filter(|(id, _)| **id != self.id && self.was_removed(**id))
            .map(|(id, member)| (*id, member.peer_address.clone()))
            .collect();
        for (id, peer_address) in left {
            log::info!("node {id} is no longer a member");
            self.tell_removed(world, id, peer_address);
        }
        self.membership.address_book.committed(&self.membership.history, self.committed);
        self.dial(world);
        self.report_now(world);
    }

    /// Tells a node of its removal, and keeps dialling it for a while.
    fn tell_removed<W: World>(&mut self, world: &mut W, id: NodeId, peer_address: String) {
        let others = &mut self.membership.removed.others;
        if others.len() < MAX_DIALLED || others.contains_key(&id) {
            others.insert(id, RemovedNode { peer_address, until_us: world.now_us() + DIAL_REMOVED_US });
        }
        world.send(id, Frame::Membership(MembershipFrame::YouWereRemoved { id }));
    }

    pub(crate) fn pump_removed<W: World>(&mut self, world: &mut W) {
        let now_us = world.now_us();
        if now_us >= self.membership.removed.deadline_us() {
            self.membership.removed.others.retain(|_, node| now_us < node.until_us);
            self.dial(world);
        }
    }

    /// Answers any frame of a removed node with `YouWereRemoved`.
    pub(crate) fn on_frame_of_removed<W: World>(
        &mut self,
        world: &mut W,
        from: NodeId,
        frame: Option<Frame>,
    ) {
        self.membership.removed.refused_frames += 1;
        match frame {
            Some(Frame::Membership(MembershipFrame::MyAddress(Addresses {
                peers: peer_address, ..
            }))) => {
                log::info!("node {from} connects from {peer_address}, but is no longer a member");
                self.tell_removed(world, from, peer_address);
                self.dial(world);
            }
            _ => world.send(from, Frame::Membership(MembershipFrame::YouWereRemoved { id: from })),
        }
        self.reports.touch();
    }

    /// Answers all waiting requests of this removed node and closes its links. The caller disposes of the dataset and
    /// the log.
    pub fn retire<W: World>(&mut self, world: &mut W) {
        self.give_up_sharing(world);
        assert!(self.is_removed(), "a member does not retire");
        self.membership.has_left(world);
        self.changes_lost(world);
        let refusal =
            Answer::Refused("this node was removed meanwhile: repeat the command at a member".into());
        self.rotation.take_requests().for_each(|ticket| world.bridge().answer(ticket, refusal.clone()));
        self.snapshots.answer_before_role_change(world);
        self.give_up_backups(world);
        world.set_peers(&[]);
    }

    /// The address to which clients are redirected after this node's removal.
    pub fn where_to_go(&self) -> Option<String> {
        let serves = |id: NodeId| id != self.id && !self.node_role_of(id).is_witness;
        let others = || self.members().0.iter().filter(|(id, member)| serves(**id) && member.voting);
        let leader = others().find(|(id, _)| self.raft.leader() == Some(**id));
        leader.or_else(|| others().next()).map(|(_, member)| member.address.clone())
    }
}
