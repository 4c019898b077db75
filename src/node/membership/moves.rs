//! Members whose announced addresses differ from those in the log.

use super::changes::Change;
use super::ClusterMembership;
use crate::consensus::NodeId;
use crate::model::address::Addresses;

/// The new addresses of a member.
#[derive(Clone, Debug)]
pub(crate) struct Move {
    pub id: NodeId,
    pub addresses: Addresses,
}

impl ClusterMembership {
    /// The next change for members, this node included, that are not at the addresses in the log.
    pub(super) fn next_move(&mut self) -> Option<Change> {
        // A sole voter elects itself even if it is a copy. Its entry would convince the original's learners.
        if let Some(one) = self.move_of(self.own_id).filter(|_| !self.duplicates.is_in_doubt()) {
            let addresses = one.addresses.clone();
            match self.moves_with(one) {
                Ok(moves) => return Some(Change::Move(moves)),
                Err(other) if !self.changes.own_address_refused => {
                    self.changes.own_address_refused = true;
                    log::error!("{addresses} is the address of node {other}: set raft.addr");
                }
                Err(_) => {}
            }
        }
        let admitted = self.address_book.moved(self.history.latest()).map(|(id, _)| id);
        let one = admitted.into_iter().chain(self.claims.movers()).find_map(|id| self.move_of(id))?;
        let Move { id, addresses } = one.clone();
        match self.moves_with(one) {
            Ok(moves) => Some(Change::Move(moves)),
            Err(other) => {
                log::error!("node {id} says that it is at {addresses}: there is node {other}");
                self.address_book.refuse(id);
                self.claims.refuse(id);
                None
            }
        }
    }

    /// The move of member `id`, if its announced addresses differ from those in the log.
    fn move_of(&self, id: NodeId) -> Option<Move> {
        let addresses = match self.claims.ripe(id) {
            _ if id == self.own_id => &self.own_addresses,
            Some(claimed) => claimed,
            None => &self.address_book.get(id)?.addresses,
        };
        let is_elsewhere = !self.history.latest().0.get(&id)?.is_at(addresses);
        is_elsewhere.then(|| Move { id, addresses: addresses.clone() })
    }

    /// Completes `first` with the moves of the members whose addresses it takes, so that no two members share an
    /// address after the entry. The error is a member that also claims one of the addresses.
    fn moves_with(&self, first: Move) -> Result<Vec<Move>, NodeId> {
        let mut moves = vec![first];
        let mut looked_at = 0;
        while let Some(one) = moves.get(looked_at).cloned() {
            looked_at += 1;
            for (other, member) in self.history.latest().0.iter().filter(|(other, _)| **other != one.id) {
                let planned = moves.iter().find(|one| one.id == *other);
                match planned {
                    Some(planned) if planned.addresses.overlap(&one.addresses) => return Err(*other),
                    None if one.addresses.overlap(&member.addresses()) => {
                        moves.push(self.move_of(*other).ok_or(*other)?);
                    }
                    _ => {}
                }
            }
        }
        Ok(moves)
    }
}
