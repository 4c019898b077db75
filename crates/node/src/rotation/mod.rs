//! Replaces the cluster's secret while the cluster serves: after each removal, and at `RAFT.ROTATE_SECRET`.
//!
//! Each node goes through the stages of [`Secrets`]: `One`, `Prepared`, `Switched`, and `One` again. The leader takes
//! the first step at once, and each later step when every member has reported that the previous stage is on its disk.
//! The leader then orders the members to follow. The next leader finishes what a crash has interrupted, or begins anew
//! if only other members are prepared. The log has no part in this.
//!
//! * N21 Every member accepts the secret that any member uses.
//! * N22 A request is answered with success only when all members hold nothing but a secret that was made after it.
//! * N23 A new secret leaves a node only encrypted for one member, or in the invitation of a joining node.
//!
//! # After a removal
//!
//! A secret's label (`model/secret_label.rs`) says how many nodes had been removed when it was made. A leader that
//! counts more owes a rotation, so neither a restart nor an election can lose one. It begins when all members have
//! answered within one period, since no node can be added until it ends. It also waits for other changes of the members,
//! for a restore, and for the upgrade of members of the last release, which could not tell a removed node of its removal
//! afterwards. Such a rotation leaves the trust in gateways as it is.
//!
//! # Why N21 holds
//!
//! 1. A member obeys only the leader of its term, and reports only in a term that is on its disk. So once it has reported
//!    in a term, no leader of an earlier term changes its secrets. An order names the stage that it starts from, and no
//!    stage recurs within a term, so a late order has no effect either.
//! 2. A leader switches when all members have reported the new secret in its term. Every later leader is one of those
//!    members, and so has the secret. Only a leader that lacks a secret orders it dropped, so by step 1 that secret was
//!    never used.
//! 3. A leader drops the old secret when all members have reported that they use the new one.
//! 4. "All members" includes learners, and a node whose removal is not committed. The leader has committed an entry of
//!    its term, so it knows them all. It adds no member while it holds two secrets.
//!
//! # Why every member must come back
//!
//! A member that is down knows only the old secret, as a removed member does. If that secret were enough to rejoin, the
//! removed member could rejoin too. So a rotation ends only when each member has answered at its own address, or is
//! removed.

mod keyring;
mod machine;
#[cfg(test)]
pub(super) mod tests;

pub use keyring::{KeyShare, Keyring};
pub(super) use machine::Rotation;

use crate::frames::{Frame, RotationFrame};
use crate::{Node, World};
use machine::{Effect, View};
use redisraft_consensus::{Index, NodeId, Role};
use redisraft_model::bridge::{Answer, RequestId};
use redisraft_net::PROTOCOL_VERSION;
use redisraft_storage::log::Secrets;

/// The number of removed nodes, as far as this node has committed.
#[derive(Default)]
pub(super) struct Removals {
    /// As in a label.
    count: u8,
    /// The revision of the history at which they were counted. `None` if the links must be told again.
    counted_at: Option<(Index, Index)>,
}

impl Node {
    /// Continues with the secrets that the log's directory holds. Call it before the first turn.
    pub fn resume_rotation(&mut self, secrets: Secrets) {
        self.rotation = Rotation::new(secrets);
    }

    /// `RAFT.ROTATE_SECRET`.
    pub(super) fn on_rotate<W: World>(&mut self, world: &mut W, request_id: RequestId) {
        let now_us = world.now_us();
        match world.keyring() {
            Some(keyring) => self.rotation.request(keyring, request_id, now_us),
            None => {
                world.bridge().answer(request_id, Answer::Refused("this build cannot exchange keys".into()))
            }
        }
    }

    pub(super) fn on_rotation_frame<W: World>(&mut self, world: &mut W, from: NodeId, frame: RotationFrame) {
        self.rotate(world, |rotation, keyring, view| rotation.receive(keyring, view, from, frame));
    }

    pub(super) fn pump_rotation<W: World>(&mut self, world: &mut W) {
        self.count_removals(world);
        if self.rotation.has_work() || self.owes_rotation() {
            self.rotate(world, Rotation::turn);
        }
    }

    fn count_removals<W: World>(&mut self, world: &mut W) {
        let (history, Some(keyring)) = (&self.membership.history, world.keyring()) else { return };
        let revision = Some(history.revision(self.committed));
        if self.removals.counted_at != revision {
            let removed = history.removed_ids(self.committed);
            self.removals = Removals { count: removed.len() as u8, counted_at: revision };
            keyring.bid_farewell(removed);
        }
    }

    fn knows_all_members(&self) -> bool {
        self.raft.role() == Role::Leader && self.raft.own_term_committed()
    }

    /// Whether this node leads, and a removed node may know the secret that it uses.
    pub(super) fn owes_rotation(&self) -> bool {
        self.rotation.label().removals != self.removals.count && self.knows_all_members()
    }

    /// Whether a rotation that nobody has asked for would disturb nothing now.
    fn may_rotate_unasked<W: World>(&self, world: &W) -> bool {
        let runs_restore = |id: &NodeId| !self.job_token_of(*id).is_empty();
        self.membership.is_at_rest()
            && self.are_all_upgraded(world)
            && !self.members().0.keys().any(runs_restore)
    }

    fn are_all_upgraded<W: World>(&self, world: &W) -> bool {
        self.members().0.keys().all(|id| *id == self.id || world.peer_version(*id) == PROTOCOL_VERSION)
    }

    pub(super) fn has_former_member<W: World>(&self, world: &W) -> bool {
        self.members().0.keys().any(|id| *id != self.id && world.is_of_last_release(*id))
    }

    /// Whether a new secret is kept from gateways. A silent member changes nothing about that.
    fn reserves_secret<W: World>(&self, world: &W) -> bool {
        match self.rotation.label().is_reserved {
            true => !self.has_former_member(world),
            false => self.are_all_upgraded(world),
        }
    }

    fn rotate<W: World>(&mut self, world: &mut W, step: impl FnOnce(&mut Rotation, &mut dyn Keyring, &View)) {
        self.count_removals(world);
        let (raft, history) = (&self.raft, &self.membership.history);
        let members = history.current(self.committed).iter().flat_map(|(_, members)| &members.0);
        let view = View {
            id: self.id,
            term: raft.term(),
            leader: raft.leader(),
            // META is written before the entries of its term.
            is_term_durable: raft.term_at(raft.durable()) == Some(raft.term()),
            knows_all_members: self.knows_all_members(),
            others: members.filter(|(id, _)| **id != self.id).map(|(id, it)| (*id, &*it.address)).collect(),
            reserves_secret: self.reserves_secret(world),
            removals: self.removals.count,
            may_rotate_unasked: self.may_rotate_unasked(world),
            now_us: world.now_us(),
            period_us: self.settings.request_timeout_ms * 1000,
        };
        let Some(keyring) = world.keyring() else { return };
        let before = self.rotation.secrets();
        step(&mut self.rotation, keyring, &view);
        for effect in self.rotation.take_effects() {
            match effect {
                Effect::Send(to, frame) => world.send(to, Frame::Rotation(frame)),
                Effect::Answer(request_id, answer) => world.bridge().answer(request_id, answer),
            }
        }
        if self.rotation.secrets() != before {
            self.secret = self.rotation.secrets().used().to_vec();
            self.removals.counted_at = None;
            self.count_removals(world);
            self.report_now(world);
        }
    }
}
