//! Sending, repeating and relaying the announcements of addresses.
//!
//! A node announces its addresses when a link comes up, but that is not always enough. A joiner may still be reading
//! old memberships or an old snapshot. An announcement may arrive after a newer one. A node that has moved may be
//! unable to dial a new leader. Therefore a peer that has been silent for an election timeout is sent our addresses
//! again. A node that learns new addresses of a member relays them to the leader, or to all peers while there is
//! none. The same two rules correct wrong addresses.

use super::address_book::Basis;
use crate::consensus::{NodeId, Role};
use crate::link::NO_INCARNATION;
use crate::model::address::Addresses;
use crate::node::frames::{Frame, MembershipFrame};
use crate::node::{Node, World};

impl Node {
    pub(crate) fn pump_announcements<W: World>(&mut self, world: &mut W) {
        let now_us = world.now_us();
        if now_us < self.membership.announce_at_us {
            return;
        }
        let timeout_us = self.settings.election_timeout_ms * 1000;
        self.membership.announce_at_us = now_us + timeout_us;
        for peer in self.silent_peers(now_us, timeout_us) {
            self.announce_to(world, peer);
        }
    }

    /// On a leader, the peers that do not answer. On any other node, all peers while no leader is heard.
    fn silent_peers(&self, now_us: u64, timeout_us: u64) -> Vec<NodeId> {
        if self.raft.role() == Role::Leader {
            let silent =
                self.raft.progress().filter(|(_, peer)| now_us.saturating_sub(peer.heard_us) > timeout_us);
            return silent.map(|(id, _)| id).collect();
        }
        match self.raft.leader_silence_us(now_us).is_some_and(|silent_us| silent_us <= timeout_us) {
            true => Vec::new(),
            false => self
                .membership
                .peer_addresses(self.committed)
                .into_keys()
                .filter(|id| !self.was_removed(*id))
                .collect(),
        }
    }

    pub(crate) fn announce_to<W: World>(&self, world: &mut W, peer: NodeId) {
        let addresses = self.membership.own_addresses.clone();
        world.send(peer, Frame::Membership(MembershipFrame::MyAddress(addresses)));
    }

    /// Handles the addresses that node `id` has announced. It counts, so it also answers where it was dialled so far.
    pub(super) fn on_announcement<W: World>(&mut self, world: &mut W, id: NodeId, addresses: Addresses) {
        // Use the latest membership: nothing is known to be committed after a restart, and members may need each
        // other to make progress.
        let in_log = self.members().0.get(&id);
        if in_log.is_some_and(|member| !member.is_at(&addresses)) {
            self.relay_announcement(world, id, addresses.clone());
        }
        let basis = match world.incarnation_at(id) {
            Some(NO_INCARNATION) => Basis::LASTING,
            _ => Basis { overrides: in_log.map(|member| member.peer_address.clone()), ..Basis::default() },
        };
        self.admit(world, id, addresses, basis);
    }

    /// Dials node `id` at `addresses` from now on, so that the process which answers there counts.
    pub(crate) fn admit<W: World>(&mut self, world: &mut W, id: NodeId, addresses: Addresses, basis: Basis) {
        let is_elsewhere = self.members().0.get(&id).is_some_and(|member| !member.is_at(&addresses));
        let log = self.membership.history.current(self.committed);
        if self.membership.address_book.heard(id, addresses.clone(), basis, log) {
            match is_elsewhere {
                true => log::info!("node {id} has moved to {}", addresses.peers),
                false => log::debug!("node {id} is at {}", addresses.peers),
            }
            self.dial(world);
        }
    }

    /// Relays to the leader. Without one it relays to all peers, because moved nodes may need each other's votes.
    pub(crate) fn relay_announcement<W: World>(&self, world: &mut W, id: NodeId, addresses: Addresses) {
        let notice = MembershipFrame::AddressOf { id, addresses };
        match self.raft.leader() {
            Some(leader) if leader == self.id || leader == id => {}
            Some(leader) => world.send(leader, Frame::Membership(notice.clone())),
            None => {
                let others = self.membership.peer_addresses(self.committed).into_keys();
                others
                    .filter(|to| *to != id && !self.was_removed(*to))
                    .for_each(|to| world.send(to, Frame::Membership(notice.clone())))
            }
        }
    }
}
