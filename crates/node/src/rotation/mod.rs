//! Replaces the cluster's secret while the cluster serves: `RAFT.ROTATE_SECRET`.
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
use redisraft_consensus::{NodeId, Role};
use redisraft_model::bridge::{Answer, RequestId};
use redisraft_model::tickets;
use redisraft_net::PROTOCOL_VERSION;
use redisraft_storage::log::Secrets;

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
        if self.rotation.has_work() {
            self.rotate(world, Rotation::turn);
        }
    }

    pub(super) fn has_former_member<W: World>(&self, world: &W) -> bool {
        self.members().0.keys().any(|id| *id != self.id && world.is_of_last_release(*id))
    }

    /// Whether a new secret is kept from gateways. A silent member changes nothing about that.
    fn reserves_secret<W: World>(&self, world: &W) -> bool {
        let is_current = |id: &NodeId| *id == self.id || world.peer_version(*id) == PROTOCOL_VERSION;
        match tickets::is_reserved(&self.rotation.secrets().used()) {
            true => !self.has_former_member(world),
            false => self.members().0.keys().all(is_current),
        }
    }

    fn rotate<W: World>(&mut self, world: &mut W, step: impl FnOnce(&mut Rotation, &mut dyn Keyring, &View)) {
        let (raft, history) = (&self.raft, &self.membership.history);
        let members = history.current(self.committed).iter().flat_map(|(_, members)| &members.0);
        let view = View {
            id: self.id,
            term: raft.term(),
            leader: raft.leader(),
            // META is written before the entries of its term.
            is_term_durable: raft.term_at(raft.durable()) == Some(raft.term()),
            knows_all_members: raft.role() == Role::Leader && raft.own_term_committed(),
            others: members.filter(|(id, _)| **id != self.id).map(|(id, it)| (*id, &*it.address)).collect(),
            reserves_secret: self.reserves_secret(world),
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
            self.report_now(world);
        }
    }
}
