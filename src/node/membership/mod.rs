//! The members of the cluster, their addresses, and how both change.
//!
//! One node changes at a time (`changes.rs`). Joint consensus is not needed: an operator's changes come seconds apart,
//! and a replacement is an addition plus a removal. The core thus has only one membership in force.
//!
//! * **An isolated leader** cannot remove the others. The first removal needs a majority of the remaining voters, and
//!   `removal.rs` proposes it only if a majority is reachable both before and after the change.
//! * **A node counts as removed** when a committed membership lacks it and an earlier one had it, so snapshots list all
//!   ids ever used. The leader sends it the entry until that is committed, and then `removed.rs` tells it. The node
//!   renames its log directory, drops its dataset, and continues as before `JOIN`.
//! * **A learner's server** keeps running if a logged command fails, whereas a voter's server stops. `learners.rs`
//!   promotes it only when it has executed the log.
//! * **A learner can have the newest log** while another node's log already counts it as a voter. If it has to refuse
//!   that node's pre-vote, it campaigns without a vote of its own, commits one entry, and hands over.
//! * **A node that has moved** repeats its *presence* to each peer: its addresses and the end of its log. `copies/`
//!   tells it from a copy. The leader logs the move unless another member has one of the addresses. The scheme needs a
//!   majority that has not moved; `copies/mod.rs` has the argument.
//! * **A node that has lost its log** joins under a new id, which replaces the old one (`replacement.rs`).

mod address_book;
mod announcements;
mod changes;
mod history;
mod learners;
mod moves;
mod needs;
mod removal;
mod removed;
mod replacement;

use super::frames::MembershipFrame;
use super::{Node, World};
use crate::consensus::{Index, NodeId};
use crate::model::address::Addresses;
use crate::model::members::{Member, Members};
use crate::model::settings::Settings;
use address_book::AddressBook;
pub(super) use address_book::{rank, Basis};
pub(super) use changes::random_id;
use changes::Changes;
use history::History;
use learners::Learners;
pub(super) use needs::Needs;
use removal::Leaving;
use removed::RemovedNodes;
use std::collections::BTreeMap;

/// This node's view of who belongs to the cluster, and the changes that are in progress.
pub(super) struct ClusterMembership {
    own_id: NodeId,
    /// The addresses that this node announces. The leader writes them to the log if it holds others.
    pub own_addresses: Addresses,
    pub history: History,
    pub needs: Needs,
    pub address_book: AddressBook,
    /// When silent peers are next sent `own_addresses`.
    announce_at_us: u64,
    pub removed: RemovedNodes,
    changes: Changes,
    pub learners: Learners,
    leaving: Option<Leaving>,
}

impl ClusterMembership {
    pub fn new(
        own_id: NodeId,
        own_addresses: Addresses,
        history: Vec<(Index, Members)>,
    ) -> ClusterMembership {
        ClusterMembership {
            own_id,
            own_addresses,
            history: History::new(history),
            needs: Needs::default(),
            address_book: AddressBook::default(),
            announce_at_us: 0,
            removed: RemovedNodes::default(),
            changes: Changes::default(),
            learners: Learners::default(),
            leaving: None,
        }
    }

    /// Whether no change waits or is under way, whose request a hand-over would disturb.
    pub fn is_at_rest(&self) -> bool {
        self.changes.are_idle() && self.leaving.is_none()
    }

    /// Schedules the next repeated announcement one election timeout from now.
    pub fn announce_later(&mut self, now_us: u64, settings: &Settings) {
        self.announce_at_us = now_us + settings.election_timeout_ms * 1000;
    }

    pub fn deadline_us(&self) -> u64 {
        let leaving_us = self.leaving.as_ref().map_or(u64::MAX, Leaving::deadline_us);
        self.announce_at_us.min(self.removed.deadline_us()).min(leaving_us)
    }

    /// The peer address of each node that [`Node::dial`] connects to.
    pub fn peer_addresses(&self, committed: Index) -> BTreeMap<NodeId, String> {
        let mut peers = self.address_book.invited.clone();
        peers.extend(self.removed.addresses().map(|(id, address)| (id, address.clone())));
        for (_, members) in self.history.current(committed) {
            peers.extend(members.0.iter().map(|(id, member)| (*id, member.peer_address.clone())));
        }
        peers.extend(self.address_book.iter().map(|(id, announced)| (id, announced.addresses.peers.clone())));
        peers.remove(&self.own_id);
        peers
    }

    /// The peer address at which this node dials node `id`.
    pub fn dialled_address(&self, id: NodeId, committed: Index) -> Option<String> {
        self.peer_addresses(committed).remove(&id)
    }

    /// Why this node has admitted an announcement of node `id`, if it has.
    pub fn admitted(&self, id: NodeId) -> Option<&Basis> {
        self.address_book.get(id).map(|announced| &announced.basis)
    }
}

impl Node {
    /// Sets the members from a joiner's invitation. They apply until the log holds a membership.
    pub fn set_known_members<W: World>(&mut self, world: &mut W, members: Members) {
        let address = |(id, member): (&NodeId, &Member)| (*id, member.peer_address.clone());
        self.membership.address_book.invited = members.0.iter().map(address).collect();
        self.membership.history.entries[0].1 = members;
        self.dial(world);
    }

    pub(crate) fn on_membership_frame<W: World>(
        &mut self,
        world: &mut W,
        from: NodeId,
        notice: MembershipFrame,
    ) {
        match notice {
            MembershipFrame::MyAddress(addresses) => self.on_announcement(world, from, addresses),
            MembershipFrame::AddressOf { id, addresses } => self.on_relayed_claim(world, id, addresses),
            MembershipFrame::RemoveMe => self.on_remove_me(world, from),
            MembershipFrame::RemoveRefused { reason } => self.membership.leaving_failed(world, &reason),
            // The frame is for a removed node that used to run at this address.
            MembershipFrame::YouWereRemoved { id } if id != self.id => {}
            MembershipFrame::YouWereRemoved { .. } => self.membership.removed.told_by(from),
            MembershipFrame::Facts(facts) => self.on_facts(from, facts),
        }
    }

    /// Connects to the current and the last committed members, to peers that have announced themselves, and to
    /// recently removed nodes. A joiner also dials the members of its invitation until its log names them. Its first
    /// entries hold old memberships that may lack the leader, which sends no more entries without an answer.
    pub(crate) fn dial<W: World>(&mut self, world: &mut W) {
        self.membership.address_book.drop_outdated(self.membership.history.latest(), self.raft.last());
        let mut peers = self.membership.peer_addresses(self.committed);
        self.copies.adjust_peers(self.id, &mut peers);
        world.set_peers(&peers.into_iter().collect::<Vec<_>>());
    }
}
