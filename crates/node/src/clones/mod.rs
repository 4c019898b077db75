//! Decides which process counts as a node when the node's directory was copied, so that several processes have its id.
//!
//! Cluster id, node id and secret are in the log's directory, so a *clone*, a process started from a copy of it, passes
//! the handshake. Raft is safe only while one id stands for one log and one vote. A clone dials the original's members,
//! because its log names them.
//!
//! * N10 A frame counts only if it comes from the process that answers at the address which this node dials for the
//!   sender's id. The handshake identifies each process by its *incarnation*, a number that differs at each start.
//! * N11 While the entry that changes a member's peer address is not known to be committed, no consensus message is
//!   exchanged with that member, unless this node has admitted it by one of the two exceptions below.
//!
//! # Why a clone is harmless
//!
//! 1. Nobody dials a clone. By N10 its votes, appends and acknowledgements do not count, it is sent nothing, and its
//!    link does not replace the original's. That also holds if it announces the original's address. The rule needs no
//!    stored state, so it holds as well for a member that has just restarted.
//! 2. So a clone can count only after a *move*, which is a change of the node's address in the log. `claims.rs` refuses
//!    a move on any sign of a clone. That keeps the original in the cluster, but steps 3 and 4 hold even if every sign
//!    is missed.
//! 3. The leader logs a move of node C as entry m. By N11 a node that holds m ignores both processes, so m commits on a
//!    majority that has neither. Every later majority contains a holder of m, which ignores the old process, and votes
//!    for no log without m. So the old process is never again part of a majority, even with a member that was down or
//!    cut off, and still dials it.
//! 4. The new process counts only after that. It may lack what C has acknowledged, but all committed entries before m
//!    are on the majority that holds m. It may vote in a term in which C has voted, but only for a holder of m, which
//!    is past the term of m. C's vote in a later term has elected nobody, by step 3.
//!
//! # The exceptions
//!
//! **The log is behind.** A process is sent m only when m is committed. So a process is admitted at once if its own log
//! has its present address, and is more up to date than this node's log. That is how a member that was down learns of a
//! move.
//!
//! **No majority without the mover.** If one of two nodes moves, or one of three while another is down, m cannot commit
//! as in step 3. A node then admits the moved process by itself, after twice the usual wait. Only this exception relies
//! on the signs of a clone. A clone is mistaken for the original if three things hold: neither the clone nor this node
//! can reach the original, this node does not remember the original with a longer log, and no other clone has called.
//!
//! If all members move at once, no member knows another's new address. An operator then introduces them to each other
//! (`relocation.rs`), and the second exception applies.

mod claims;
mod duplicates;
mod early_notices;
mod machine;
mod relocation;
mod view;

pub(super) use machine::Clones;

use crate::frames::{Frame, Payload, PresenceFrame, kinds};
use crate::membership::Basis;
use crate::{Fatal, Node, World};
use bytes::Bytes;
use redisraft_consensus::NodeId;
use redisraft_model::bridge::{Answer, RequestId};
use redisraft_model::cluster::address::Addresses;
use redisraft_model::cluster::location::{Location, Survey};
use redisraft_net::Caller;
use relocation::Relocation;
use view::{Effect, Link, View};

impl Node {
    /// A frame has arrived from an authenticated process, which may or may not be the node whose id it has.
    pub fn on_call<'a, W: World>(
        &mut self,
        world: &mut W,
        caller: Caller,
        kind: u8,
        header: &[u8],
        payload: impl Into<Payload<'a>>,
    ) -> Result<(), Fatal> {
        if self.counts(world, caller) {
            self.take_early_notices(world, caller.id)?;
            self.peers.heard(caller.id, world.now_us());
        } else if caller.id == self.id || !self.was_removed(caller.id) {
            self.on_frame_of_unverified(world, caller, kind, header, payload.into());
            return Ok(());
        }
        self.on_peer_frame(world, caller.id, kind, header, payload)
    }

    /// Whether the frames of `caller` are those of the node with its id (N10, N11).
    pub(crate) fn counts<W: World>(&self, world: &W, Caller { id, incarnation }: Caller) -> bool {
        let is_blocked = || self.membership.blocking_entry_of(id, self.committed).is_some();
        id != self.id && world.incarnation_at(id) == Some(incarnation) && !is_blocked()
    }

    /// Handles the notices that node `id` has sent before it counted.
    pub(crate) fn take_early_notices<W: World>(&mut self, world: &mut W, id: NodeId) -> Result<(), Fatal> {
        if !self.clones.has_notices() {
            return Ok(());
        }
        let caller = world.incarnation_at(id).map(|incarnation| Caller { id, incarnation });
        let Some(caller) = caller.filter(|caller| self.counts(world, *caller)) else { return Ok(()) };
        while let Some((kind, header)) = self.clones.take_notice(caller) {
            self.on_peer_frame(world, id, kind, &header, &Bytes::new())?;
        }
        Ok(())
    }

    /// A process that does not count can say where it is, and nothing else.
    fn on_frame_of_unverified<W: World>(
        &mut self,
        world: &mut W,
        caller: Caller,
        kind: u8,
        header: &[u8],
        payload: Payload,
    ) {
        if kinds::Membership::try_from(kind).is_ok() && payload.bytes.is_empty() {
            self.clones.keep_notice(caller, kind, header);
        }
        if kind != kinds::Presence::Presence as u8 {
            return;
        }
        match Frame::decode(kind, header, payload) {
            Ok(Frame::Presence(PresenceFrame::Presence(presence))) => {
                self.ask_clones(world, caller.id, |clones, view| clones.on_presence(view, caller, presence))
            }
            _ => self.reports.bad_frames += 1,
        }
    }

    pub(crate) fn on_relayed_claim<W: World>(&mut self, world: &mut W, id: NodeId, addresses: Addresses) {
        self.ask_clones(world, id, |clones, view| clones.on_relayed_claim(view, id, addresses));
    }

    pub(crate) fn on_own_duplicate<W: World>(&mut self, world: &mut W, peer_address: &str) {
        self.ask_clones(world, self.id, |clones, view| clones.on_own_duplicate(view, peer_address));
    }

    /// Node `by` takes this process for a clone.
    pub fn on_turned_away<W: World>(&mut self, world: &mut W, by: NodeId, reason: &str) {
        self.ask_clones(world, self.id, |clones, view| clones.on_turned_away(view, by, reason));
    }

    /// Called when a process has answered at the address that the log had for this node.
    pub(crate) fn on_former_address_up<W: World>(&mut self, world: &mut W) {
        self.ask_clones(world, self.id, Clones::check_former_address);
    }

    /// Called with each round of presences.
    pub(crate) fn review_clones<W: World>(&mut self, world: &mut W) {
        self.ask_clones(world, self.id, Clones::check_former_address);
        self.ask_clones(world, self.id, Clones::review);
        let outcome = self
            .clones
            .relocation
            .as_ref()
            .and_then(|it| Some((it.request_id, it.outcome(&world.bridge().status())?)));
        if let Some((request_id, answer)) = outcome {
            self.clones.relocation = None;
            world.bridge().answer(request_id, answer);
        }
    }

    pub(crate) fn on_relocate<W: World>(&mut self, world: &mut W, request_id: RequestId, survey: Survey) {
        self.report_now(world);
        let nodes = match relocation::plan(&world.bridge().status(), survey) {
            Ok(nodes) => nodes,
            Err(reason) => return world.bridge().answer(request_id, Answer::Refused(reason)),
        };
        log::info!("RAFT.CLUSTER RELOCATE has confirmed the addresses of {} nodes", nodes.len());
        for Location { id, addresses, .. } in nodes.iter().cloned() {
            let is_dialled =
                self.membership.dialled_address(id, self.committed).as_ref() == Some(&addresses.peers);
            if id != self.id && !is_dialled && !self.was_removed(id) {
                let overrides = self.members().0.get(&id).map(|member| member.peer_address.clone());
                self.admit(world, id, addresses, Basis { overrides, ..Basis::default() });
            }
        }
        if let Some(earlier) = self.clones.relocation.replace(Relocation { request_id, nodes }) {
            world.bridge().answer(earlier.request_id, Answer::TimedOut);
        }
    }

    /// Lets `decide` handle an event about node `about`, and carries out the effects.
    fn ask_clones<W: World>(
        &mut self,
        world: &mut W,
        about: NodeId,
        decide: impl FnOnce(&mut Clones, &View) -> Vec<Effect>,
    ) {
        let view = View {
            id: self.id,
            incarnation: world.incarnation(),
            raft: &self.raft,
            committed: self.committed,
            membership: &self.membership,
            peers: self.peers.records(),
            link: Link {
                is_connected: world.peer_report(about).connected,
                incarnation: world.incarnation_at(about),
            },
            election_timeout_us: self.settings.election_timeout_ms * 1000,
            now_us: world.now_us(),
        };
        for effect in decide(&mut self.clones, &view) {
            match effect {
                Effect::Admit(id, addresses, basis) => self.admit(world, id, addresses, basis),
                Effect::Relay(id, addresses) => self.relay_announcement(world, id, addresses),
                Effect::TellOriginal(id, clone) => {
                    world.send(id, Frame::Presence(PresenceFrame::Duplicate(clone)))
                }
                Effect::TurnAway(caller, reason) => world.turn_away(caller, &reason),
                Effect::NoteWayBack(id, presence) => self.note_way_back(world, id, &presence),
                Effect::Dial => self.dial(world),
                Effect::PresenceToFormerAddress => self.send_presence(world, self.id),
                Effect::PresenceToAll => self.send_presences(world),
                Effect::Touch => self.reports.touch(),
                Effect::Report => self.report_now(world),
            }
        }
    }
}
