//! Taking a node out: when it may be done, and how a leader goes itself.
//!
//! A removal is refused while it would leave the cluster without a majority that can be reached: its entry could never be
//! committed. So there is no way to force one: removing a dead node needs only that the others are up. A voter counts when it
//! has shown, to this leader, that it holds what the log held a moment ago: one that is silent since an earlier
//! leadership, is being sent a snapshot, or has a full disk, would hold up every commit from then on.
//!
//! **A leader hands over first**, in the planned way that no client notices, and then asks its successor to be removed,
//! like any follower. The other way, to commit its own removal while it leads and to stop then, was not taken: between
//! that commit and the successor's first one whoever was held would be closed with an unknown outcome.

use super::changes::{too_many, AskedBy, Change, Removal};
use super::ClusterMembership;
use crate::consensus::{NodeId, PeerProgress, Role};
use crate::node::bridge::{Answer, Ticket};
use crate::node::frames::MembershipFrame;
use crate::node::{Node, World};

/// A successor that has not taken this node out for this long after it was asked to hand over.
const LEAVING_US: u64 = 4_000_000;

/// Why a node cannot go.
pub(crate) struct Obstacle {
    pub reason: String,
    /// Waiting does not help.
    pub lasting: bool,
}

/// How likely a voter is to acknowledge the next entry.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Health {
    /// Its process is not there.
    Gone,
    /// It has not been heard for a moment, or not yet, or lacks what others have: that may change.
    Behind,
    Up,
}

/// This node, which leads or has led, was told to remove itself.
pub(crate) struct Leaving {
    tickets: Vec<Ticket>,
    until_us: u64,
    /// As for any [`Removal`].
    wait_until_us: u64,
    /// Leadership is being handed over, or is gone. Before, changes that were asked for earlier are waited for.
    begun: bool,
    /// When the new leader is asked again; `None`: it was not asked yet.
    ask_again_us: Option<u64>,
}

impl Leaving {
    pub fn deadline_us(&self) -> u64 {
        self.until_us.min(self.ask_again_us.unwrap_or(u64::MAX))
    }
}

impl ClusterMembership {
    pub fn leaving_failed<W: World>(&mut self, world: &mut W, reason: &str) {
        if let Some(leaving) = self.leaving.take() {
            log::warn!("this node was not removed: {reason}");
            let answer = Answer::Refused(reason.to_string());
            leaving.tickets.into_iter().for_each(|ticket| world.bridge().answer(ticket, answer.clone()));
        }
    }

    /// This node is out.
    pub fn has_left<W: World>(&mut self, world: &mut W) {
        for ticket in self.leaving.take().into_iter().flat_map(|leaving| leaving.tickets) {
            world.bridge().answer(ticket, Answer::Ok);
        }
    }
}

impl Node {
    /// `RAFT.NODE REMOVE`.
    pub fn on_remove_node<W: World>(&mut self, world: &mut W, ticket: Ticket, id: NodeId) {
        if self.raft.role() != Role::Leader {
            let answer = self.not_leader();
            return world.bridge().answer(ticket, answer);
        }
        let now_us = world.now_us();
        let obstacle = match () {
            _ if self.was_removed(id) => Some(format!("node {id} was removed already")),
            _ if !self.members().0.contains_key(&id) => {
                Some(format!("node {id} is not a member, see RAFT.INFO"))
            }
            _ if !self.membership.changes.have_room() => Some(too_many()),
            _ if id == self.id => {
                self.want_to_leave(ticket, now_us);
                None
            }
            _ => {
                let asked_by = AskedBy::Administrator(ticket);
                self.push_removal(id, asked_by, now_us);
                None
            }
        };
        if let Some(reason) = obstacle {
            world.bridge().answer(ticket, Answer::Refused(reason));
        }
    }

    fn push_removal(&mut self, id: NodeId, asked_by: AskedBy, now_us: u64) {
        let wait_until_us = self.wait_until_us(now_us);
        self.membership.changes.keep_from_voting(id);
        self.membership.changes.push(Change::Remove(Removal { id, asked_by, wait_until_us }));
    }

    /// How long a change may wait for what others are about to show.
    pub(super) fn wait_until_us(&self, now_us: u64) -> u64 {
        now_us + self.settings.server_patience_us()
    }

    /// Whether the members without `id` can go on: a majority of their voters is up, and of the present ones.
    pub(super) fn check_removal(&self, id: NodeId, now_us: u64) -> Result<(), Obstacle> {
        let voters: Vec<NodeId> = self.members().membership().voters.into_iter().collect();
        let left: Vec<NodeId> = voters.iter().copied().filter(|voter| *voter != id).collect();
        if left.is_empty() {
            let reason = format!("node {id} is the last voter: without it there is no cluster");
            return Err(Obstacle { reason, lasting: true });
        }
        let count =
            |of: &[NodeId], is: Health| of.iter().filter(|voter| self.health(**voter, now_us) >= is).count();
        let suffices = |is| count(&left, is) > left.len() / 2 && count(&voters, is) > voters.len() / 2;
        if left.len() == voters.len() || suffices(Health::Up) {
            return Ok(());
        }
        let is_down = |voter: &&NodeId| self.health(**voter, now_us) < Health::Up;
        let down: Vec<String> = left.iter().filter(is_down).map(NodeId::to_string).collect();
        let reason = format!(
            "without node {id} there are {} voters left, of which {} must be up and hold the log, and only {} do: the \
             cluster would stop. Start node {} first, or let it catch up, or remove it if it is gone for good",
            left.len(),
            left.len() / 2 + 1,
            count(&left, Health::Up),
            down.join(", ")
        );
        Err(Obstacle { reason, lasting: !suffices(Health::Behind) })
    }

    /// Whether a node was heard a moment ago, and its process has not ended since. One that could not be heard yet, for this
    /// leadership is as young as that, may be.
    pub(crate) fn may_be_up(&self, id: NodeId, now_us: u64) -> bool {
        self.raft.progress().any(|(peer, progress)| peer == id && self.is_reachable(&progress, now_us))
    }

    fn health(&self, voter: NodeId, now_us: u64) -> Health {
        let progress = self.raft.progress().find(|(peer, _)| *peer == voter).map(|(_, progress)| progress);
        // An election timeout: a commit that takes longer holds up clients for longer than the loss of a leader does.
        let current_since_us = now_us.saturating_sub(self.settings.election_timeout_ms * 1000);
        let is_current =
            |progress: &PeerProgress| progress.current_us.is_some_and(|at| at >= current_since_us);
        match progress {
            _ if voter == self.id => Health::Up,
            Some(progress) if self.is_reachable(&progress, now_us) && is_current(&progress) => Health::Up,
            Some(progress) if progress.reachable => Health::Behind,
            _ => Health::Gone,
        }
    }

    /// The leader itself is to go.
    fn want_to_leave(&mut self, ticket: Ticket, now_us: u64) {
        let until_us = now_us + LEAVING_US;
        let wait_until_us = self.wait_until_us(now_us);
        let leaving =
            Leaving { tickets: Vec::new(), until_us, wait_until_us, begun: false, ask_again_us: None };
        self.membership.leaving.get_or_insert(leaving).tickets.push(ticket);
    }

    /// Hands over, and asks whoever leads then to take this node out.
    pub(crate) fn pump_leaving<W: World>(&mut self, world: &mut W) {
        let Some(Leaving { until_us, wait_until_us, begun, .. }) = self.membership.leaving else { return };
        let now_us = world.now_us();
        if now_us >= until_us {
            let reason = match begun {
                true => {
                    "leadership was handed over, but the new leader has not removed this node in time: ask it"
                }
                false => "other changes of the membership take too long: try again later",
            };
            return self.membership.leaving_failed(world, reason);
        }
        if self.raft.role() == Role::Leader {
            let outcome = match begun {
                true if self.leadership.is_handing_over() => Ok(()),
                true => {
                    Err("leadership could not be handed over, see the server's log; this node leads on"
                        .into())
                }
                false if self.membership.changes.are_idle() => match self.check_removal(self.id, now_us) {
                    Ok(()) => self.begin_leaving(world, now_us),
                    Err(obstacle) if !obstacle.lasting && now_us < wait_until_us => Ok(()),
                    Err(obstacle) => Err(obstacle.reason),
                },
                false => Ok(()),
            };
            if let Err(reason) = outcome {
                self.membership.leaving_failed(world, &reason);
            }
            return;
        }
        let Some(leaving) = &mut self.membership.leaving else { return };
        leaving.begun = true; // however it came about
        if leaving.ask_again_us.is_some_and(|at| now_us < at) {
            return;
        }
        // Without a leader there is nothing to be woken for: it is asked as soon as there is one.
        let leader = self.raft.leader();
        leaving.ask_again_us = leader.map(|_| now_us + self.settings.request_timeout_ms * 1000);
        if let Some(leader) = leader {
            self.peers.notify(world, leader, &MembershipFrame::RemoveMe);
        }
    }

    fn begin_leaving<W: World>(&mut self, world: &mut W, now_us: u64) -> Result<(), String> {
        if !self.leadership.is_handing_over() {
            self.begin_handover(world, None)?;
        }
        if let Some(leaving) = &mut self.membership.leaving {
            leaving.begun = true;
            leaving.until_us = now_us + self.settings.transfer_timeout_ms * 1000 + LEAVING_US;
        }
        Ok(())
    }

    /// A member asks to be taken out; it repeats that.
    pub(super) fn on_remove_me<W: World>(&mut self, world: &mut W, from: NodeId) {
        let leads = self.raft.role() == Role::Leader && self.members().0.contains_key(&from);
        if !leads || self.membership.changes.lets_go(from) {
            return;
        }
        match self.membership.changes.have_room() {
            true => self.push_removal(from, AskedBy::Itself, world.now_us()),
            false => self.refuse_removal(world, from, too_many()),
        }
    }

    /// Answers `RemoveMe`.
    pub(crate) fn refuse_removal<W: World>(&self, world: &mut W, id: NodeId, reason: String) {
        self.peers.notify(world, id, &MembershipFrame::RemoveRefused { reason });
    }
}
