//! Removed nodes: how they learn of their removal, and how members keep them from interfering.
//!
//! A node may be down or cut off when its removal is committed. So every member sends it `YouWereRemoved`, both at
//! once and whenever the node makes contact later. A committed removal is final, because ids are never reused. Frames
//! of a removed node have no other effect.
//!
//! The cluster then replaces its secret (`rotation/`), and the node's links no longer come up. From then on the
//! handshake itself tells it (`net/handshake.rs`).

use super::Effect;
use super::history::History;
use crate::frames::{Frame, MembershipFrame};
use redisraft_consensus::{Index, NodeId};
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
pub(super) struct RemovedNodes {
    others: BTreeMap<NodeId, RemovedNode>,
    /// This node has been removed.
    own: bool,
    /// The number of ignored frames from removed nodes.
    refused_frames: u64,
}

impl RemovedNodes {
    pub fn is_own(&self) -> bool {
        self.own
    }

    /// Node `from` reports that this node was removed.
    pub fn reported_by(&mut self, from: NodeId) {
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

    pub fn refused_frames(&self) -> u64 {
        self.refused_frames
    }

    /// Tells the nodes that the entries after `before`, up to `committed`, have removed.
    pub fn on_commit(
        &mut self,
        own_id: NodeId,
        history: &History,
        before: Index,
        committed: Index,
        now_us: u64,
    ) -> Vec<Effect> {
        self.own |= history.was_removed(own_id, committed);
        let former = history.entries.iter().rev().find(|(index, _)| *index > 0 && *index <= before);
        let former = former.into_iter().flat_map(|(_, members)| &members.0);
        let mut effects = Vec::new();
        for (id, member) in former.filter(|(id, _)| **id != own_id && history.was_removed(**id, committed)) {
            log::info!("node {id} is no longer a member");
            self.keep_dialling(*id, member.peer_address.clone(), now_us);
            effects.push(tell(*id));
        }
        effects
    }

    /// Answers any frame of a removed node.
    pub fn on_frame(&mut self, from: NodeId, frame: Option<Frame>, now_us: u64) -> Vec<Effect> {
        self.refused_frames += 1;
        let Some(Frame::Membership(MembershipFrame::MyAddress(addresses))) = frame else {
            return vec![tell(from)];
        };
        log::info!("node {from} connects from {}, but is no longer a member", addresses.peers);
        self.keep_dialling(from, addresses.peers, now_us);
        vec![tell(from), Effect::Dial]
    }

    /// Drops the nodes that have been dialled long enough. Returns whether there were any.
    pub fn expire(&mut self, now_us: u64) -> bool {
        let is_due = now_us >= self.deadline_us();
        if is_due {
            self.others.retain(|_, node| now_us < node.until_us);
        }
        is_due
    }

    fn keep_dialling(&mut self, id: NodeId, peer_address: String, now_us: u64) {
        if self.others.len() < MAX_DIALLED || self.others.contains_key(&id) {
            self.others.insert(id, RemovedNode { peer_address, until_us: now_us + DIAL_REMOVED_US });
        }
    }
}

fn tell(id: NodeId) -> Effect {
    Effect::Send(id, MembershipFrame::YouWereRemoved { id })
}
