//! Members whose announced addresses differ from those in the log, and moves that are not committed yet.

use super::ClusterMembership;
use super::changes::Change;
use crate::clones::Clones;
use redisraft_consensus::{Index, NodeId};
use redisraft_model::cluster::address::Addresses;
use redisraft_model::cluster::members::Member;

/// The new addresses of a member.
#[derive(Clone, Debug)]
pub(crate) struct Move {
    pub id: NodeId,
    pub addresses: Addresses,
}

impl ClusterMembership {
    /// The index of the entry that keeps node `id` from counting (N11). Only the last membership can be uncommitted.
    pub fn blocking_entry_of(&self, id: NodeId, committed: Index) -> Option<Index> {
        let [.., (before_index, before), (index, latest)] = &self.history.entries[..] else {
            return None;
        };
        // Index 0 is an invitation, which is newer than the first entries of the log.
        if *index <= committed || *before_index == 0 {
            return None;
        }
        let (old, new) = (&before.0.get(&id)?.peer_address, &latest.0.get(&id)?.peer_address);
        (old != new && self.admitted(id).is_none()).then_some(*index)
    }

    /// Whether the log has this node at another peer address.
    pub fn is_displaced(&self) -> bool {
        self.history.latest().0.get(&self.own_id).is_some_and(|own| self.is_elsewhere(own))
    }

    /// As [`Self::is_displaced`], by the last membership that names this node. Its removal may not be committed, so the
    /// others may still count it, and must not take a clone for the process that its log vouches for (N11).
    pub fn was_last_elsewhere(&self) -> bool {
        let last = self.history.entries.iter().rev().find_map(|(_, members)| members.0.get(&self.own_id));
        last.is_some_and(|own| self.is_elsewhere(own))
    }

    fn is_elsewhere(&self, own: &Member) -> bool {
        own.peer_address != self.own_addresses.peers
    }

    /// The next change for members, this node included, that are not at the addresses in the log.
    pub(super) fn next_move(&mut self, clones: &mut Clones) -> Option<Change> {
        // A sole voter elects itself even if it is a clone. Its entry would convince the original's learners.
        if let Some(one) = self.move_of(clones, self.own_id).filter(|_| !clones.may_be_clone()) {
            let addresses = one.addresses.clone();
            match self.moves_with(clones, one) {
                Ok(moves) => return Some(Change::Move(moves)),
                Err(other) if !self.changes.own_address_refused => {
                    self.changes.own_address_refused = true;
                    log::error!("{addresses} is the address of node {other}: set raft.addr");
                }
                Err(_) => {}
            }
        }
        let one = self.move_of_peer(clones)?;
        let Move { id, addresses } = one.clone();
        match self.moves_with(clones, one) {
            Ok(moves) => Some(Change::Move(moves)),
            Err(other) => {
                log::error!("node {id} says that it is at {addresses}: there is node {other}");
                self.address_book.refuse(id);
                clones.refuse_move(id);
                None
            }
        }
    }

    /// Whether a peer is known to have moved, and the log does not say so yet.
    pub fn lacks_move(&self, clones: &Clones) -> bool {
        self.move_of_peer(clones).is_some()
    }

    fn move_of_peer(&self, clones: &Clones) -> Option<Move> {
        let admitted = self.address_book.moved(self.history.latest()).map(|(id, _)| id);
        admitted.into_iter().chain(clones.claims().movers()).find_map(|id| self.move_of(clones, id))
    }

    /// The move of member `id`, if its announced addresses differ from those in the log.
    fn move_of(&self, clones: &Clones, id: NodeId) -> Option<Move> {
        let addresses = match clones.claims().ripe(id) {
            _ if id == self.own_id => &self.own_addresses,
            Some(claimed) => claimed,
            None => &self.address_book.get(id)?.addresses,
        };
        let is_elsewhere = !self.history.latest().0.get(&id)?.is_at(addresses);
        is_elsewhere.then(|| Move { id, addresses: addresses.clone() })
    }

    /// Completes `first` with the moves of the members whose addresses it takes, so that no two members share an
    /// address after the entry. The error is a member that also claims one of the addresses.
    fn moves_with(&self, clones: &Clones, first: Move) -> Result<Vec<Move>, NodeId> {
        let mut moves = vec![first];
        let mut looked_at = 0;
        while let Some(one) = moves.get(looked_at).cloned() {
            looked_at += 1;
            for (other, member) in self.history.latest().0.iter().filter(|(other, _)| **other != one.id) {
                let planned = moves.iter().find(|one| one.id == *other);
                match planned {
                    Some(planned) if planned.addresses.overlap(&one.addresses) => return Err(*other),
                    None if one.addresses.overlap(&member.addresses()) => {
                        moves.push(self.move_of(clones, *other).ok_or(*other)?);
                    }
                    _ => {}
                }
            }
        }
        Ok(moves)
    }
}
