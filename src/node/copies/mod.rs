//! Which process is a node, when several have its directory.
//!
//! Cluster id, node id and secret are in the log's directory, so a copy of it passes the handshake. Raft is safe only
//! while one id stands for one log and one vote. A copy dials the original's members, because its log names them.
//!
//! * N10 A frame counts only if it comes from the process that answers at the address which this node dials for the
//!   sender's id. The handshake names each process by its incarnation.
//! * N11 While the entry that changes a member's peer address is not known to be committed, no consensus message is
//!   exchanged with that member, unless this node has admitted it by one of the two exceptions below.
//!
//! # Why a copy is harmless
//!
//! 1. Nobody dials a copy. By N10 its votes, appends and acknowledgements do not count, it is sent nothing, and its
//!    link does not replace the original's. That also holds if it announces the original's address. It needs no
//!    memory, so it holds as well for a member that has just restarted.
//! 2. So a copy can count only after a move. `claims.rs` refuses a move on any sign of a copy. These signs keep the
//!    cluster as it was, but steps 3 and 4 do not depend on them.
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
//! **The log is behind.** A process is sent m only when m is committed. So if its own log has it at its address, and is
//! more up to date than this node's, it is admitted at once. That is how a member that was down learns of a move.
//!
//! **No majority without the mover.** If one of two nodes moves, or one of three while another is down, m cannot commit
//! as in step 3. A node then admits the mover by itself, after twice the usual wait. This alone rests on the signs: a
//! copy is mistaken for the node if the node is unreachable both for the copy and for this node, and this node does not
//! remember it with a longer log, and no other copy has called.
//!
//! Processes of earlier releases name no incarnation, so two of them with one id cannot be told apart.

pub(super) mod claims;
pub(super) mod duplicates;

use crate::consensus::{Index, NodeId};
use crate::link::{Caller, NO_INCARNATION};
use crate::node::frames::{kinds, Frame, MembershipFrame, Payload, PresenceFrame};
use crate::node::{Fatal, Node, World};
use bytes::Bytes;
use std::collections::VecDeque;

/// The most notices that wait, of all callers together.
const MAX_EARLY_NOTICES: usize = 64;

/// Notices that arrived before this node had reached their sender. Unlike consensus messages they are not repeated.
#[derive(Default)]
pub(crate) struct EarlyNotices(VecDeque<(Caller, u8, Vec<u8>)>);

impl EarlyNotices {
    /// Keeps the newest notice of each kind and caller.
    fn keep(&mut self, caller: Caller, kind: u8, header: &[u8]) {
        self.0.retain(|notice| (notice.0, notice.1) != (caller, kind));
        if self.0.len() == MAX_EARLY_NOTICES {
            self.0.pop_front();
        }
        self.0.push_back((caller, kind, header.to_vec()));
    }

    fn take(&mut self, caller: Caller) -> Option<(u8, Vec<u8>)> {
        let at = self.0.iter().position(|notice| notice.0 == caller)?;
        self.0.remove(at).map(|(_, kind, header)| (kind, header))
    }
}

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
            self.on_frame_of_stranger(world, caller, kind, header, payload.into());
            return Ok(());
        }
        self.on_peer_frame(world, caller.id, kind, header, payload)
    }

    /// Whether the frames of `caller` are those of the node with its id (N10, N11).
    pub(crate) fn counts<W: World>(&self, world: &W, Caller { id, incarnation }: Caller) -> bool {
        // A process of an earlier release cannot show that its move is committed.
        let is_fenced = || incarnation != NO_INCARNATION && self.fence_of(id).is_some();
        id != self.id && world.incarnation_at(id) == Some(incarnation) && !is_fenced()
    }

    /// The index of the entry that keeps node `id` from counting (N11). Only the last membership can be uncommitted.
    pub(crate) fn fence_of(&self, id: NodeId) -> Option<Index> {
        let [.., (before_index, before), (index, latest)] = &self.membership.history.entries[..] else {
            return None;
        };
        // Index 0 is an invitation, which is newer than the first entries of the log.
        if *index <= self.committed || *before_index == 0 {
            return None;
        }
        let (old, new) = (&before.0.get(&id)?.peer_address, &latest.0.get(&id)?.peer_address);
        (old != new && self.membership.address_book.get(id).is_none()).then_some(*index)
    }

    /// Handles the notices that node `id` has sent before it counted.
    pub(crate) fn take_early_notices<W: World>(&mut self, world: &mut W, id: NodeId) -> Result<(), Fatal> {
        if self.membership.early_notices.0.is_empty() {
            return Ok(());
        }
        let caller = world.incarnation_at(id).map(|incarnation| Caller { id, incarnation });
        let Some(caller) = caller.filter(|caller| self.counts(world, *caller)) else { return Ok(()) };
        while let Some((kind, header)) = self.membership.early_notices.take(caller) {
            self.on_peer_frame(world, id, kind, &header, &Bytes::new())?;
        }
        Ok(())
    }

    /// A process that does not count can say where it is, and nothing else.
    fn on_frame_of_stranger<W: World>(
        &mut self,
        world: &mut W,
        caller: Caller,
        kind: u8,
        header: &[u8],
        payload: Payload,
    ) {
        let is_old = caller.incarnation == NO_INCARNATION;
        if kinds::NOTICES.contains(&kind) && payload.bytes.is_empty() {
            self.membership.early_notices.keep(caller, kind, header);
        }
        let frame = match kind {
            kinds::PRESENCE => Frame::decode(kind, header, payload),
            kinds::MY_ADDRESS if is_old => Frame::decode(kind, header, payload),
            _ => return,
        };
        match frame {
            Ok(Frame::Presence(PresenceFrame::Presence(presence))) => {
                self.on_presence_of_stranger(world, caller, presence)
            }
            Ok(Frame::Membership(MembershipFrame::MyAddress(addresses))) => {
                self.on_address_of_stranger(world, caller, addresses)
            }
            _ => self.reports.bad_frames += 1,
        }
    }
}
