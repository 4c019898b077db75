//! Changes of the membership: one at a time, queued while another is under way (dissertation 4.1).
//!
//! Each entry adds, promotes, demotes, moves or removes one node, so any majority before it overlaps any after it.
//! The core accepts a change only when the previous one and an entry of the leader's own term are committed.

use super::ClusterMembership;
use super::moves::Move;
use super::removal::ANY_ROUND;
use crate::{Fatal, Node, World};
use bytes::Bytes;
use redisraft_consensus::{Input, NodeId, Refusal, Role};
use redisraft_model::bridge::{Answer, RequestId};
use redisraft_model::cluster::address::Addresses;
use redisraft_model::cluster::members::{Member, Members};
use redisraft_storage::log::{Entry, Kind};
use std::collections::VecDeque;
use std::fmt;

/// The most changes that can wait. Further ones are refused.
const MAX_QUEUED: usize = 64;

pub(crate) enum Change {
    /// Adds a learner. If it replaces a member, it waits until `wait_until_us` for that member to be down.
    Add {
        request_id: RequestId,
        id: NodeId,
        member: Member,
        wait_until_us: u64,
    },
    Promote {
        id: NodeId,
    },
    /// Takes the vote of a member that declines it. `round` is as for a [`Removal`].
    Demote {
        id: NodeId,
        round: u64,
    },
    Remove(Removal),
    /// Moves one member, or several that have taken each other's addresses.
    Move(Vec<Move>),
    /// Logs `NEEDS groups`, and stays queued until that is committed.
    NeedGroups {
        request_id: RequestId,
    },
}

/// One line for the server's log.
impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Change::Add { id, member: Member { address, peer_address, .. }, .. } => {
                write!(f, "node {id} joins: {address}, for the other nodes {peer_address}")
            }
            Change::Promote { id } => write!(f, "node {id} has caught up, and votes"),
            Change::Demote { id, .. } => write!(f, "node {id} has raft.voter no, and gives up its vote"),
            Change::Remove(Removal { id, asked_by: AskedBy::Successor(_), .. }) => {
                write!(f, "node {id} is removed: an empty node has its address, and replaces it")
            }
            Change::Remove(Removal { id, .. }) => write!(f, "node {id} is removed"),
            Change::NeedGroups { .. } => f.write_str("this cluster is a group from now on"),
            Change::Move(moves) => {
                let lines = moves.iter().map(|Move { id, addresses: Addresses { clients, peers } }| {
                    format!("node {id} moves to {clients}, for the other nodes {peers}")
                });
                f.write_str(&lines.collect::<Vec<_>>().join("; "))
            }
        }
    }
}

/// A request to remove a node.
pub(crate) struct Removal {
    pub id: NodeId,
    pub asked_by: AskedBy,
    /// Until when the removal may wait for the remaining voters to be up.
    pub wait_until_us: u64,
    /// The round of heartbeats that they must answer (N43).
    pub round: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AskedBy {
    Administrator(RequestId),
    /// The node that replaces it, which is added next.
    Successor(RequestId),
    /// The node itself, which received the request while it was the leader.
    Itself,
}

/// A change in the log that is not committed yet.
struct InFlight {
    index: u64,
    id: NodeId,
    /// The request to answer, and whether the answer is an invitation.
    waiting: Option<(RequestId, bool)>,
}

#[derive(Default)]
pub(crate) struct Changes {
    queue: VecDeque<Change>,
    in_flight: Option<InFlight>,
    /// The conflict between this node's new address and another member's has been logged.
    pub(super) own_address_refused: bool,
}

impl Changes {
    /// Whether another change can be queued.
    pub fn have_room(&self) -> bool {
        self.queue.len() < MAX_QUEUED
    }

    /// Whether no change is queued or in flight.
    pub fn are_idle(&self) -> bool {
        self.queue.is_empty() && self.in_flight.is_none()
    }

    /// Whether a promotion of `id` can be queued now. A learner that is being removed is not promoted first.
    pub fn may_promote(&self, id: NodeId) -> bool {
        let waits =
            self.queue.iter().any(|change| matches!(change, Change::Promote { id: other } if *other == id));
        !waits && !self.lets_go(id) && self.in_flight.is_none() && self.have_room()
    }

    pub fn push(&mut self, change: Change) {
        self.queue.push_back(change);
    }

    /// Drops the queued promotion of a learner that is being removed.
    pub fn keep_from_voting(&mut self, id: NodeId) {
        self.queue.retain(|change| !matches!(change, Change::Promote { id: other } if *other == id));
    }

    /// Whether the removal of `id` is queued.
    pub fn lets_go(&self, id: NodeId) -> bool {
        self.queue.iter().any(|change| matches!(change, Change::Remove(removal) if removal.id == id))
    }
}

/// The action for the change at the head of the queue.
enum Next {
    Propose(Members),
    /// The change is no longer needed.
    Done,
    /// The learner is a member already, but has not received its invitation.
    Invite(NodeId),
    /// Try again in a later turn.
    Wait,
    /// Remove this member first: it has lost its log, and the joiner has its address.
    Replace(NodeId),
    Refuse(String),
}

impl ClusterMembership {
    fn used_before(&self, id: NodeId) -> Option<String> {
        let used = id != 0 && self.id_is_used(id);
        used.then(|| format!("node id {id} was used already; an id is used once, ever (0 = choose one)"))
    }

    /// The member, other than `id`, that has one of these addresses.
    fn others_address(&self, id: NodeId, addresses: &Addresses) -> Option<NodeId> {
        let claimed = |member: &Member| member.addresses().overlap(addresses);
        self.history
            .latest()
            .0
            .iter()
            .find(|(other, member)| **other != id && claimed(member))
            .map(|(other, _)| *other)
    }

    fn id_is_used(&self, id: NodeId) -> bool {
        let queued =
            self.changes.queue.iter().any(|c| matches!(c, Change::Add { id: other, .. } if *other == id));
        queued || self.history.has_named(id)
    }

    fn unused_id<W: World>(&self, world: &mut W) -> NodeId {
        loop {
            let id = random_id(world);
            if !self.id_is_used(id) {
                return id;
            }
        }
    }
}

impl Node {
    /// Adds a node as a learner. With `id` 0 this node chooses the id.
    pub fn on_add_node<W: World>(
        &mut self,
        world: &mut W,
        request_id: RequestId,
        id: NodeId,
        addresses: Addresses,
    ) {
        let member = Member::learner(addresses, false);
        self.on_add_member(world, request_id, id, member);
    }

    /// Adds a learner whose log is in memory. It replaces any in-memory member at its address.
    pub fn on_add_in_memory<W: World>(&mut self, world: &mut W, request_id: RequestId, addresses: Addresses) {
        let member = Member::learner(addresses, true);
        self.on_add_member(world, request_id, 0, member);
    }

    fn on_add_member<W: World>(&mut self, world: &mut W, request_id: RequestId, id: NodeId, member: Member) {
        if self.raft.role() != Role::Leader {
            let answer = self.not_leader();
            return world.bridge().answer(request_id, answer);
        }
        let again = id != 0 && self.members().0.get(&id) == Some(&member);
        let refusal = if !self.membership.changes.have_room() {
            Some(too_many())
        } else if again {
            None // the joiner missed its invitation and asks again
        } else {
            self.membership.used_before(id)
        };
        match refusal {
            Some(reason) => world.bridge().answer(request_id, Answer::Refused(reason)),
            None => {
                let wait_until_us = self.wait_until_us(world.now_us());
                self.membership.changes.push(Change::Add { request_id, id, member, wait_until_us });
            }
        }
    }

    pub(crate) fn on_need_groups<W: World>(&mut self, world: &mut W, request_id: RequestId) {
        if self.raft.role() != Role::Leader {
            world.bridge().answer(request_id, self.not_leader());
        } else if self.membership.changes.have_room() {
            self.membership.changes.push(Change::NeedGroups { request_id });
        } else {
            world.bridge().answer(request_id, Answer::Refused(too_many()));
        }
    }

    /// The learner at exactly these addresses that never acknowledged an entry, because its invitation was lost.
    fn invited_before(&self, id: NodeId, joiner: &Member) -> Option<NodeId> {
        // A restarted in-memory node is a new node.
        if joiner.in_memory {
            return None;
        }
        let same = |(known, member): &(&NodeId, &Member)| *member == joiner && (id == 0 || id == **known);
        let committed =
            self.membership.history.entries.iter().rev().find(|(index, _)| *index <= self.committed)?;
        let known = *committed.1.0.iter().find(same)?.0;
        self.raft.progress().any(|(peer, progress)| peer == known && progress.matched == 0).then_some(known)
    }

    fn added(&self, id: NodeId) -> Answer {
        let (cluster_id, secret) = (self.cluster_id.clone(), self.secret.clone());
        Answer::Added { id, cluster_id, secret, members: self.encode_members(self.members()) }
    }

    pub(crate) fn not_leader(&self) -> Answer {
        self.address_of_leader().map_or(Answer::NoLeader, |address| Answer::Moved { address })
    }

    /// Proposes the next change once the one before is committed.
    pub(crate) fn pump_changes<W: World>(&mut self, world: &mut W) -> Result<(), Fatal> {
        // `in_flight` is a second line of defence that no test can reach: the core also refuses a second change,
        // which is then queued again.
        let waits = self.membership.changes.in_flight.is_some() || self.leadership.handover.holds_clients();
        if waits || !self.raft.own_term_committed() {
            return Ok(());
        }
        let change =
            self.membership.changes.queue.pop_front().or_else(|| self.membership.next_move(&mut self.clones));
        let Some(mut change) = change.or_else(|| self.next_demotion(world.now_us())) else { return Ok(()) };
        if let Change::Add { id: id @ 0, member, .. } = &mut change {
            *id = self.invited_before(0, member).unwrap_or_else(|| self.membership.unused_id(world));
        }
        match self.next_members(world, &change) {
            Next::Propose(members) => self.propose_change(world, change, &members)?,
            Next::Wait => self.membership.changes.queue.push_front(change),
            Next::Replace(former) => {
                if let Change::Add { request_id, .. } = &change {
                    let (asked_by, wait_until_us) = (AskedBy::Successor(*request_id), world.now_us());
                    // The former member is gone, so no majority is lost with its vote.
                    let removal = Removal { id: former, asked_by, wait_until_us, round: ANY_ROUND };
                    self.membership.changes.queue.push_front(change);
                    self.membership.changes.queue.push_front(Change::Remove(removal));
                    return self.pump_changes(world);
                }
            }
            Next::Invite(id) => {
                if let Change::Add { request_id, .. } = change {
                    world.bridge().answer(request_id, self.added(id));
                }
            }
            Next::Done => {
                if let Change::Remove(Removal { asked_by: AskedBy::Administrator(request_id), .. }) = change {
                    world.bridge().answer(request_id, Answer::Ok);
                } else if let Change::NeedGroups { request_id, .. } = change {
                    self.report_now(world); // the status must show it before the answer
                    world.bridge().answer(request_id, Answer::Ok);
                }
            }
            Next::Refuse(reason) => self.refuse_change(world, &change, reason),
        }
        Ok(())
    }

    /// The next voter that declines its vote, and can do without. A leader that declines hands over instead.
    fn next_demotion(&mut self, now_us: u64) -> Option<Change> {
        let mut voters = self.raft.membership().voters.iter().copied().filter(|id| *id != self.id);
        let id = voters.find(|id| {
            self.node_role_of(*id).declines_vote && self.check_removal(*id, ANY_ROUND, now_us).is_ok()
        })?;
        Some(Change::Demote { id, round: self.fresh_round() })
    }

    fn next_members<W: World>(&self, world: &W, change: &Change) -> Next {
        let mut members = self.members().clone();
        match change {
            Change::Add { id, member, wait_until_us, .. } => {
                if let Some(known) = self.invited_before(*id, member) {
                    return Next::Invite(known);
                }
                let addresses = member.addresses();
                if let Some((former, blocker)) = self.predecessor(world, member) {
                    let now_us = world.now_us();
                    let may_pass = match &blocker {
                        Some(blocker) => !blocker.lasting,
                        None => self.check_removal(former, ANY_ROUND, now_us).is_err_and(|it| !it.lasting),
                    };
                    return match blocker {
                        _ if may_pass && now_us < *wait_until_us => Next::Wait,
                        Some(blocker) => Next::Refuse(blocker.reason),
                        None => Next::Replace(former),
                    };
                }
                let refusal = self.membership.used_before(*id).or_else(|| {
                    let other = self.membership.others_address(*id, &addresses)?;
                    Some(format!("{addresses} is the address of node {other} already: if that node has lost its log, run \
                         RAFT.NODE REMOVE {other} at the leader. Otherwise correct raft.addr"))
                });
                if let Some(reason) = refusal {
                    return Next::Refuse(reason);
                }
                // An invitation has one secret (N21).
                if self.rotation.is_under_way() {
                    let reason = "the cluster's secret is being rotated, which ends when every member is up or removed";
                    return if world.now_us() < *wait_until_us {
                        Next::Wait
                    } else {
                        Next::Refuse(reason.into())
                    };
                }
                members.0.insert(*id, member.clone());
            }
            Change::Promote { id } => match members.0.get_mut(id).filter(|member| !member.voting) {
                Some(_) if !self.may_be_up(*id, world.now_us()) => return Next::Done, // the core reports the learner again
                Some(member) => member.voting = true,
                None => return Next::Done, // votes already, or is gone
            },
            Change::Demote { id, round } => match members.0.get_mut(id).filter(|member| member.voting) {
                Some(member) if self.check_removal(*id, *round, world.now_us()).is_ok() => {
                    member.voting = false
                }
                // The wait ends when a silent voter counts as down. `next_demotion` finds the member again.
                Some(_) if self.check_removal(*id, ANY_ROUND, world.now_us()).is_ok() => return Next::Wait,
                _ => return Next::Done,
            },
            Change::Remove(removal) => {
                if !members.0.contains_key(&removal.id) {
                    return Next::Done;
                }
                if let Err(blocker) = self.check_removal(removal.id, removal.round, world.now_us()) {
                    let waits = !blocker.lasting && world.now_us() < removal.wait_until_us;
                    return if waits { Next::Wait } else { Next::Refuse(blocker.reason) };
                }
                members.0.remove(&removal.id);
            }
            Change::NeedGroups { .. } if self.membership.needs.groups_at(self.committed) => {
                return Next::Done;
            }
            Change::NeedGroups { .. } => {}
            Change::Move(moves) => {
                for Move { id, addresses } in moves {
                    let Some(member) = members.0.get_mut(id) else { return Next::Done };
                    (member.address, member.peer_address) =
                        (addresses.clients.clone(), addresses.peers.clone());
                }
            }
        }
        Next::Propose(members)
    }

    fn propose_change<W: World>(
        &mut self,
        world: &mut W,
        change: Change,
        members: &Members,
    ) -> Result<(), Fatal> {
        match change {
            Change::NeedGroups { .. } => self.propose_payload(world, members, members.encode_with(true))?,
            _ => self.propose_members(world, members)?,
        }
        match self.refused.take() {
            None => {
                let (id, waiting) = match &change {
                    Change::Add { request_id, id, .. } => (*id, Some((*request_id, true))),
                    Change::Remove(Removal { id, asked_by: AskedBy::Administrator(request_id), .. }) => {
                        (*id, Some((*request_id, false)))
                    }
                    Change::Promote { id }
                    | Change::Demote { id, .. }
                    | Change::Remove(Removal { id, .. }) => (*id, None),
                    Change::Move(moves) => (moves[0].id, None),
                    Change::NeedGroups { .. } => (self.id, None),
                };
                log::info!("{change} (entry {})", self.raft.last().index);
                self.membership.changes.in_flight =
                    Some(InFlight { index: self.raft.last().index, id, waiting });
                if matches!(change, Change::NeedGroups { .. }) {
                    self.membership.changes.queue.push_front(change);
                }
            }
            Some(Refusal::ChangeInProgress | Refusal::TermNotCommitted) => {
                self.membership.changes.queue.push_front(change)
            }
            Some(reason) => self.refuse_change(world, &change, format!("the change was not made: {reason}")),
        }
        Ok(())
    }

    fn refuse_change<W: World>(&mut self, world: &mut W, change: &Change, reason: String) {
        match change {
            Change::Add { request_id, .. } | Change::NeedGroups { request_id, .. } => {
                world.bridge().answer(*request_id, Answer::Refused(reason))
            }
            Change::Remove(Removal { id, asked_by, .. }) => match asked_by {
                AskedBy::Administrator(request_id) => {
                    world.bridge().answer(*request_id, Answer::Refused(reason))
                }
                AskedBy::Successor(request_id) => {
                    let waits = |c: &Change| matches!(c, Change::Add { request_id: other, .. } if other == request_id);
                    self.membership.changes.queue.retain(|change| !waits(change));
                    world.bridge().answer(*request_id, Answer::Refused(reason));
                }
                AskedBy::Itself => self.refuse_removal(world, *id, reason),
            },
            Change::Promote { .. } | Change::Demote { .. } | Change::Move(_) => {
                log::info!("postponed: {change}: {reason}")
            }
        }
    }

    pub(crate) fn propose_members<W: World>(
        &mut self,
        world: &mut W,
        members: &Members,
    ) -> Result<(), Fatal> {
        self.propose_payload(world, members, self.encode_members(members))
    }

    fn propose_payload<W: World>(
        &mut self,
        world: &mut W,
        members: &Members,
        payload: Vec<u8>,
    ) -> Result<(), Fatal> {
        let entry = Entry::new(0, 0, Kind::Membership, Bytes::from(payload));
        let (membership, bytes) = (members.membership(), entry.payload.len() as u32);
        self.refused = None;
        self.step(world, Input::ProposeMembership { membership, bytes }, &[entry])
    }

    pub(crate) fn changes_committed<W: World>(&mut self, world: &mut W, commit: u64) {
        let Some(done) = self.membership.changes.in_flight.take_if(|change| change.index <= commit) else {
            return;
        };
        match done.waiting {
            Some((request_id, true)) => world.bridge().answer(request_id, self.added(done.id)),
            Some((request_id, false)) => world.bridge().answer(request_id, Answer::Ok),
            None => {}
        }
    }

    /// Leadership is lost. Queued requests are redirected to the new leader, and the one in flight has an unknown
    /// outcome.
    pub(crate) fn changes_lost<W: World>(&mut self, world: &mut W) {
        self.membership.learners.forget();
        let elsewhere = self.not_leader();
        for change in self.membership.changes.queue.drain(..) {
            match change {
                Change::Add { request_id, .. }
                | Change::NeedGroups { request_id, .. }
                | Change::Remove(Removal { asked_by: AskedBy::Administrator(request_id), .. }) => {
                    world.bridge().answer(request_id, elsewhere.clone());
                }
                Change::Remove(_) | Change::Promote { .. } | Change::Demote { .. } | Change::Move(_) => {}
            }
        }
        let lost = self.membership.changes.in_flight.take();
        if let Some((id, (request_id, _))) = lost.and_then(|change| Some((change.id, change.waiting?))) {
            world.bridge().answer(request_id, Answer::Unknown { id });
        }
    }
}

pub(super) fn too_many() -> String {
    format!("{MAX_QUEUED} membership changes are waiting already; try again later")
}

/// Ids are positive 31-bit numbers, as in RedisRaft, so that its clients and scripts can hold them.
pub fn random_id<W: World>(world: &mut W) -> NodeId {
    let hex = world.fresh_replid();
    let number = u64::from_str_radix(&hex[..8], 16).expect("a replication id is hex");
    (number & 0x7fff_ffff).max(1)
}
