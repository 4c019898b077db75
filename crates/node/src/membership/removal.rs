//! The removal of a node: when it is allowed, and how a leader removes itself.
//!
//! A removal is refused if it would leave no reachable majority, because its entry could never be committed. There is
//! no way to force one; removing a dead node only needs the others to be up. A voter counts as up once it has shown
//! this leader that its log is recent. A voter that has been silent since an earlier leadership, is receiving a
//! snapshot, or has a full disk would block every later commit.
//!
//! * N43 A voter that is up loses its vote only if the voters that are counted on have answered a heartbeat which was
//!   sent after that was asked for. One that fell silent just before would look healthy for half an election timeout.
//!
//! **A leader hands over first**, which clients do not notice, and then asks its successor to remove it. If it
//! committed its own removal and stopped, the clients held at that moment would be closed with an unknown outcome.

use super::ClusterMembership;
use super::changes::{AskedBy, Change, Removal, too_many};
use crate::frames::{Frame, MembershipFrame};
use crate::{Node, World};
use redisraft_consensus::{NodeId, PeerProgress, Role};
use redisraft_model::bridge::{Answer, RequestId};

/// How long a leaving leader waits for earlier changes, and then again for its successor to remove it.
const LEAVING_US: u64 = 4_000_000;

/// Any answer to this leader is of this round or a later one.
pub(super) const ANY_ROUND: u64 = 0;

/// Why a node cannot be removed.
pub(crate) struct Blocker {
    pub reason: String,
    /// Waiting does not help.
    pub lasting: bool,
}

/// How likely a voter is to acknowledge the next entry.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Health {
    /// The voter's process is not running.
    Gone,
    /// The voter has not been heard recently, or lacks entries. That may change soon.
    Behind,
    Up,
}

/// The state of a leader, or former leader, that was asked to remove itself.
pub(crate) struct Leaving {
    pending_requests: Vec<RequestId>,
    until_us: u64,
    /// As for any [`Removal`].
    wait_until_us: u64,
    round: u64,
    /// The hand-over has begun or finished. Until then this node waits for earlier changes.
    begun: bool,
    /// When `RemoveMe` is repeated; `None` before it was first sent.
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
            for request_id in leaving.pending_requests {
                world.bridge().answer(request_id, answer.clone());
            }
        }
    }

    /// Answers the requests for this node's removal, which is now committed.
    pub fn has_left<W: World>(&mut self, world: &mut W) {
        for request_id in self.leaving.take().into_iter().flat_map(|leaving| leaving.pending_requests) {
            world.bridge().answer(request_id, Answer::Ok);
        }
    }
}

impl Node {
    /// `RAFT.NODE REMOVE`.
    pub fn on_remove_node<W: World>(&mut self, world: &mut W, request_id: RequestId, id: NodeId) {
        if self.raft.role() != Role::Leader {
            let answer = self.not_leader();
            return world.bridge().answer(request_id, answer);
        }
        let now_us = world.now_us();
        let refuse = |reason| world.bridge().answer(request_id, Answer::Refused(reason));
        if self.was_removed(id) {
            refuse(format!("node {id} was removed already"));
        } else if !self.members().0.contains_key(&id) {
            refuse(format!("node {id} is not a member, see RAFT.INFO"));
        } else if !self.membership.changes.have_room() {
            refuse(too_many());
        } else if id == self.id {
            self.want_to_leave(request_id, now_us);
        } else {
            self.push_removal(id, AskedBy::Administrator(request_id), now_us);
        }
    }

    fn push_removal(&mut self, id: NodeId, asked_by: AskedBy, now_us: u64) {
        let (wait_until_us, round) = (self.wait_until_us(now_us), self.fresh_round());
        self.membership.changes.keep_from_voting(id);
        self.membership.changes.push(Change::Remove(Removal { id, asked_by, wait_until_us, round }));
    }

    /// Sends heartbeats in this turn or the next, and returns their round (N43).
    pub(super) fn fresh_round(&mut self) -> u64 {
        self.raft.hasten_heartbeats().expect("only a leader changes the membership")
    }

    /// Until when a change that is requested now may wait for other nodes to respond.
    pub(super) fn wait_until_us(&self, now_us: u64) -> u64 {
        now_us + self.settings.server_timeout_us()
    }

    /// Checks that a majority of the voters is up, both with and without `id`, and one that is no witness (V5). Only
    /// a voter that has answered `round` counts.
    pub(super) fn check_removal(&self, id: NodeId, round: u64, now_us: u64) -> Result<(), Blocker> {
        let voters: Vec<NodeId> = self.members().membership().voters.into_iter().collect();
        let left: Vec<NodeId> = voters.iter().copied().filter(|voter| *voter != id).collect();
        if left.is_empty() {
            let reason = format!("node {id} is the last voter: without it there is no cluster");
            return Err(Blocker { reason, lasting: true });
        }
        let count = |of: &[NodeId], is: Health| {
            of.iter().filter(|voter| self.health(**voter, round, now_us) >= is).count()
        };
        let suffices = |is| count(&left, is) > left.len() / 2 && count(&voters, is) > voters.len() / 2;
        if left.len() == voters.len() {
            return Ok(());
        }
        if suffices(Health::Up) {
            return self.check_dataset_remains(id, &left, round, now_us);
        }
        let is_down = |voter: &&NodeId| self.health(**voter, round, now_us) < Health::Up;
        let down: Vec<String> = left.iter().filter(is_down).map(NodeId::to_string).collect();
        let reason = format!(
            "without node {id} there are {} voters left, of which {} must be up and hold the log, and only {} do: the \
             cluster would stop. Start node {} first, or let it catch up, or remove it if it is gone for good",
            left.len(),
            left.len() / 2 + 1,
            count(&left, Health::Up),
            down.join(", ")
        );
        Err(Blocker { reason, lasting: !suffices(Health::Behind) })
    }

    fn check_dataset_remains(
        &self,
        id: NodeId,
        left: &[NodeId],
        round: u64,
        now_us: u64,
    ) -> Result<(), Blocker> {
        let with_dataset = left.iter().filter(|voter| !self.node_role_of(**voter).is_witness);
        let best = with_dataset.map(|voter| self.health(*voter, round, now_us)).max();
        let reason = match best {
            Some(Health::Up) => return Ok(()),
            Some(_) => format!(
                "without node {id} only witnesses are up and hold the log: start another node first, or let \
                 it catch up"
            ),
            None => format!(
                "node {id} is the last voter with a dataset: witnesses alone serve no client. Add another \
                 node first"
            ),
        };
        Err(Blocker { reason, lasting: best != Some(Health::Behind) })
    }

    /// Whether the peer has lately shown that its log is recent. The limit is one election timeout: a slower commit would
    /// delay clients more than the loss of a leader does.
    pub(crate) fn is_current(&self, peer: &PeerProgress, now_us: u64) -> bool {
        let since_us = now_us.saturating_sub(self.settings.election_timeout_ms * 1000);
        peer.current_us.is_some_and(|at| at >= since_us)
    }

    /// Whether a node was heard recently and its process has not ended since. Right after an election, a node that
    /// has had no time to answer counts too.
    pub(crate) fn may_be_up(&self, id: NodeId, now_us: u64) -> bool {
        self.raft.progress().any(|(peer, progress)| peer == id && self.is_reachable(&progress, now_us))
    }

    fn health(&self, voter: NodeId, round: u64, now_us: u64) -> Health {
        let progress = self.raft.progress().find(|(peer, _)| *peer == voter).map(|(_, progress)| progress);
        let is_up = |progress: &PeerProgress| {
            self.is_reachable(progress, now_us)
                && self.is_current(progress, now_us)
                && self.raft.has_answered(voter, round)
        };
        match progress {
            _ if voter == self.id => Health::Up,
            Some(progress) if is_up(&progress) => Health::Up,
            Some(progress) if progress.reachable => Health::Behind,
            _ => Health::Gone,
        }
    }

    /// Records a request to remove this leader itself.
    fn want_to_leave(&mut self, request_id: RequestId, now_us: u64) {
        let until_us = now_us + LEAVING_US;
        // The refusal must name the silent voter, even if the election timeout is long.
        let wait_until_us = self.wait_until_us(now_us).min(until_us - LEAVING_US / 4);
        let leaving = Leaving {
            pending_requests: Vec::new(),
            until_us,
            wait_until_us,
            round: self.fresh_round(),
            begun: false,
            ask_again_us: None,
        };
        self.membership.leaving.get_or_insert(leaving).pending_requests.push(request_id);
    }

    /// Hands over, and asks the new leader to remove this node.
    pub(crate) fn pump_leaving<W: World>(&mut self, world: &mut W) {
        let Some(Leaving { until_us, wait_until_us, round, begun, .. }) = self.membership.leaving else {
            return;
        };
        let now_us = world.now_us();
        if now_us >= until_us {
            let reason = match begun {
                true => {
                    "leadership was handed over, but the new leader has not removed this node in time: \
                     repeat the command there"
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
                false if self.membership.changes.are_idle() => {
                    match self.check_removal(self.id, round, now_us) {
                        Ok(()) => self.begin_leaving(world, now_us),
                        Err(blocker) if !blocker.lasting && now_us < wait_until_us => Ok(()),
                        Err(blocker) => Err(blocker.reason),
                    }
                }
                false => Ok(()),
            };
            if let Err(reason) = outcome {
                self.membership.leaving_failed(world, &reason);
            }
            return;
        }
        let Some(leaving) = &mut self.membership.leaving else { return };
        leaving.begun = true; // even if leadership was lost in another way
        if leaving.ask_again_us.is_some_and(|at| now_us < at) {
            return;
        }
        // No timer is needed without a leader: the turn that learns of one asks it.
        let leader = self.raft.leader();
        leaving.ask_again_us = leader.map(|_| now_us + self.settings.request_timeout_ms * 1000);
        if let Some(leader) = leader {
            world.send(leader, Frame::Membership(MembershipFrame::RemoveMe));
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

    /// A member asks to be removed. It repeats the request, so duplicates are ignored.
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
        world.send(id, Frame::Membership(MembershipFrame::RemoveRefused { reason }));
    }
}
