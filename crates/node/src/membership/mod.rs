//! The members of the cluster, their addresses, and how both change.
//!
//! One node changes at a time (`changes.rs`). Joint consensus is not needed: an operator's changes come seconds apart,
//! and a replacement is an addition plus a removal. The core thus has only one membership in force.
//!
//! * **An isolated leader** cannot remove the others. The first removal needs a majority of the remaining voters, and
//!   `removal.rs` proposes it only if a majority is reachable both before and after the change.
//! * **A node counts as removed** when a committed membership lacks it and an earlier one had it, so snapshots list all
//!   ids ever used. The leader replicates to the node until the removal is committed, and then `removed.rs` notifies
//!   the node. The node renames its log directory, drops its dataset, and continues as before `JOIN`.
//! * **A learner's server** keeps running if a logged command fails, whereas a voter's server stops. `learners.rs`
//!   promotes a learner only when its server has executed the log.
//! * **A learner can have the newest log** while another node's log already counts it as a voter. If the learner has to
//!   refuse that node's pre-vote, the learner campaigns without a vote of its own, commits one entry, and hands over.
//! * **A node that has moved** repeats its *presence* to each peer: its addresses and the end of its log.
//!   `node/clones/` distinguishes such a node from a clone. The leader logs the move unless another member has one of
//!   the addresses. If all have moved, an operator must introduce them to each other; `node/clones/mod.rs` has the
//!   argument.
//! * **A founder with several seeds** refuses the writes of clients until a second node votes, because its own disk
//!   would have the only copy. It logs all that the others need in order to join, such as members, users and marks.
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

use crate::frames::{Frame, MembershipFrame};
use crate::{Node, World};
use address_book::AddressBook;
pub(super) use address_book::{Basis, rank};
pub(super) use changes::random_id;
use changes::{Change, Changes};
use history::History;
use learners::Learners;
pub(super) use needs::Needs;
use redisraft_consensus::{Index, NodeId, Position};
use redisraft_model::bridge::Answer;
use redisraft_model::cluster::address::Addresses;
use redisraft_model::cluster::members::{Member, Members};
use removal::{Blocker, Leaving};
use removed::RemovedNodes;
use replacement::Place;
use std::collections::BTreeMap;

/// This node's view of who belongs to the cluster, and the changes that are in progress.
pub(super) struct ClusterMembership {
    own_id: NodeId,
    /// The addresses that this node announces. The leader writes them to the log if it holds others.
    pub own_addresses: Addresses,
    pub history: History,
    pub needs: Needs,
    /// This node has created the cluster, and none of its other seeds has got a vote yet.
    pub awaits_second_voter: bool,
    address_book: AddressBook,
    /// When silent peers are next sent `own_addresses`.
    announce_at_us: u64,
    removed: RemovedNodes,
    changes: Changes,
    learners: Learners,
    leaving: Option<Leaving>,
}

/// What an announcement or a removal asks the node to do.
#[allow(clippy::large_enum_variant)] // nearly all are frames
enum Effect {
    Send(NodeId, MembershipFrame),
    /// The addresses to dial have changed.
    Dial,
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
            awaits_second_voter: false,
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

    /// The number of frames from removed nodes that were ignored.
    pub fn refused_frames(&self) -> u64 {
        self.removed.refused_frames()
    }

    /// Drops the announcements that a log which ends at `last` has outdated. Returns whether there were any.
    pub fn drop_outdated(&mut self, last: Position) -> bool {
        self.address_book.drop_outdated(self.history.latest(), last)
    }

    #[cfg(test)]
    pub fn knows_of_own_removal(&self) -> bool {
        self.removed.is_own()
    }

    #[cfg(test)]
    pub fn dials_by_invitation(&self) -> bool {
        !self.address_book.invited.is_empty()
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

    /// The peer address that this node has admitted for node `id` in place of the one in the log.
    pub fn admitted_address(&self, id: NodeId) -> Option<&String> {
        self.address_book.get(id).map(|announced| &announced.addresses.peers)
    }

    /// Why this node has admitted an announcement of node `id`, if it has.
    pub fn admitted(&self, id: NodeId) -> Option<&Basis> {
        self.address_book.get(id).map(|announced| &announced.basis)
    }
}

/// Addresses and links.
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
            MembershipFrame::MyAddress(addresses) => {
                self.announce(world, |membership, view| membership.on_announcement(view, from, addresses))
            }
            MembershipFrame::AddressOf { id, addresses } => self.on_relayed_claim(world, id, addresses),
            MembershipFrame::RemoveMe => self.on_remove_me(world, from),
            MembershipFrame::RemoveRefused { reason } => self.membership.leaving_failed(world, &reason),
            // The frame is for a removed node that used to run at this address.
            MembershipFrame::YouWereRemoved { id } if id != self.id => {}
            MembershipFrame::YouWereRemoved { .. } => self.membership.removed.reported_by(from),
            MembershipFrame::NodeMetadata(metadata) => self.on_metadata(world, from, metadata),
        }
    }

    /// Connects to the current and the last committed members, to peers that have announced themselves, and to
    /// recently removed nodes. A joiner also dials the members of its invitation until its log names them. Its first
    /// entries hold old memberships that may lack the leader, which sends no more entries without an answer.
    pub(crate) fn dial<W: World>(&mut self, world: &mut W) {
        self.membership.drop_outdated(self.raft.last());
        let mut peers = self.membership.peer_addresses(self.committed);
        self.clones.adjust_peers(self.id, &mut peers);
        world.set_peers(&peers.into_iter().collect::<Vec<_>>());
    }

    pub(crate) fn pump_announcements<W: World>(&mut self, world: &mut W) {
        let view = announcements::View { raft: &self.raft, committed: self.committed };
        let effects = self.membership.repeat_announcement(view, &self.settings, world.now_us());
        self.carry_out_for_members(world, effects);
    }

    pub(crate) fn admit<W: World>(&mut self, world: &mut W, id: NodeId, addresses: Addresses, basis: Basis) {
        self.announce(world, |membership, view| membership.admit(view, id, addresses, basis));
    }

    pub(crate) fn relay_announcement<W: World>(&mut self, world: &mut W, id: NodeId, addresses: Addresses) {
        self.announce(world, |membership, view| membership.relay(view, id, addresses));
    }

    fn announce<W: World>(
        &mut self,
        world: &mut W,
        decide: impl FnOnce(&mut ClusterMembership, announcements::View) -> Vec<Effect>,
    ) {
        let view = announcements::View { raft: &self.raft, committed: self.committed };
        let effects = decide(&mut self.membership, view);
        self.carry_out_for_members(world, effects);
    }

    fn carry_out_for_members<W: World>(&mut self, world: &mut W, effects: Vec<Effect>) {
        for effect in effects {
            match effect {
                Effect::Send(to, notice) => world.send(to, Frame::Membership(notice)),
                Effect::Dial => self.dial(world),
            }
        }
    }
}

/// The first moments of a cluster.
impl Node {
    /// Makes this founder refuse writes until a second node votes. Call it before the first turn.
    pub fn await_second_voter(&mut self) {
        self.membership.awaits_second_voter = true;
    }

    pub(crate) fn pump_founding<W: World>(&mut self, world: &mut W) {
        if !self.membership.awaits_second_voter {
            return;
        }
        let (_, committed) = &self.membership.history.current(self.committed)[0];
        if committed.0.values().filter(|member| member.voting).count() > 1
            || !self.settings.has_several_seeds()
        {
            self.membership.awaits_second_voter = false;
            world.end_founding();
            self.tell_whether_writable(world);
            self.reports.hurry();
        }
    }
}

/// The conditions of changes.
impl Node {
    /// Encodes `members` for the end of the log.
    pub(crate) fn encode_members(&self, members: &Members) -> Vec<u8> {
        self.membership.needs.encode(members)
    }

    /// The core reports that a learner's log has caught up. It repeats this until the learner votes.
    pub(crate) fn learner_ready(&mut self, id: NodeId) {
        let view = learners::View {
            committed: self.committed,
            may_promote: self.membership.changes.may_promote(id),
            metadata: self.peers.metadata_of(id),
        };
        if self.membership.learners.is_ready(id, &view) {
            self.membership.changes.push(Change::Promote { id });
        }
    }

    /// The member that `joiner` would replace, and what keeps it from that.
    fn predecessor<W: World>(&self, world: &W, joiner: &Member) -> Option<(NodeId, Option<Blocker>)> {
        let id = replacement::predecessor(self.members(), self.id, joiner, self.settings.replace_lost_nodes)?;
        let dialled = self.membership.dialled_address(id, self.committed);
        let place = Place {
            id,
            may_be_up: self.may_be_up(id, world.now_us()),
            is_in_memory: self.members().0[&id].in_memory,
            is_vacant: world.is_vacant(id),
            is_claimed: self.clones.claims().has_open(id)
                || dialled.is_some_and(|it| it != joiner.peer_address),
            leader_has_corrupt_entries: !world.corrupt_entries().is_empty(),
        };
        Some((id, place.blocker(joiner)))
    }
}

/// Removed nodes, this one included.
impl Node {
    /// Whether the removal of node `id` is committed.
    pub(crate) fn was_removed(&self, id: NodeId) -> bool {
        self.membership.history.was_removed(id, self.committed)
    }

    /// Node `by` has proven in a handshake that this node was removed.
    pub fn on_farewell(&mut self, by: NodeId) {
        self.membership.removed.reported_by(by);
    }

    /// Whether this node has been removed and its server no longer leads, so that it can retire.
    pub fn is_removed(&self) -> bool {
        self.membership.removed.is_own() && self.server.follows()
    }

    /// Handles the memberships among the newly committed entries after `before`.
    pub(crate) fn members_committed<W: World>(&mut self, world: &mut W, before: Index) {
        let ClusterMembership { history, removed, address_book, .. } = &mut self.membership;
        if !history.entries.iter().any(|(index, _)| *index > before && *index <= self.committed) {
            return;
        }
        let effects = removed.on_commit(self.id, history, before, self.committed, world.now_us());
        address_book.committed(history, self.committed);
        self.carry_out_for_members(world, effects);
        self.dial(world);
        self.report_now(world);
    }

    pub(crate) fn pump_removed<W: World>(&mut self, world: &mut W) {
        if self.membership.removed.expire(world.now_us()) {
            self.dial(world);
        }
    }

    pub(crate) fn on_frame_of_removed<W: World>(
        &mut self,
        world: &mut W,
        from: NodeId,
        frame: Option<Frame>,
    ) {
        let effects = self.membership.removed.on_frame(from, frame, world.now_us());
        self.carry_out_for_members(world, effects);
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
        self.rotation
            .take_requests()
            .for_each(|request_id| world.bridge().answer(request_id, refusal.clone()));
        if let Some(request_id) = self.clones.give_up_relocation() {
            world.bridge().answer(request_id, refusal);
        }
        self.snapshots.answer_before_role_change(world);
        self.give_up_backups(world);
        self.server.give_up_deposed(world);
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
