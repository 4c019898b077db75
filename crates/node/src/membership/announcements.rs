//! Sending, repeating and relaying the announcements of addresses.
//!
//! A node announces its addresses when a link comes up, but that is not always enough. A joiner may still be reading
//! old memberships or an old snapshot. An announcement may arrive after a newer one. A node that has moved may be
//! unable to dial a new leader. Therefore a peer that has been silent for an election timeout is sent our addresses
//! again. A node that learns new addresses of a member relays them to the leader, or to all peers while there is
//! none. The same two rules correct wrong addresses.

use super::address_book::Basis;
use super::{ClusterMembership, Effect};
use crate::frames::MembershipFrame;
use redisraft_consensus::{Index, NodeId, Raft, Role};
use redisraft_model::cluster::address::Addresses;
use redisraft_model::settings::Settings;

#[derive(Clone, Copy)]
pub(super) struct View<'a> {
    pub raft: &'a Raft,
    pub committed: Index,
}

impl ClusterMembership {
    /// Schedules the next repeated announcement one election timeout from now.
    pub fn announce_later(&mut self, now_us: u64, settings: &Settings) {
        self.announce_at_us = now_us + settings.election_timeout_ms * 1000;
    }

    pub fn announcement(&self) -> MembershipFrame {
        MembershipFrame::MyAddress(self.own_addresses.clone())
    }

    /// Repeats this node's addresses to the silent peers, if that is due.
    pub(super) fn repeat_announcement(
        &mut self,
        view: View,
        settings: &Settings,
        now_us: u64,
    ) -> Vec<Effect> {
        if now_us < self.announce_at_us {
            return Vec::new();
        }
        self.announce_later(now_us, settings);
        let silent = self.silent_peers(view, now_us, settings.election_timeout_ms * 1000);
        silent.into_iter().map(|peer| Effect::Send(peer, self.announcement())).collect()
    }

    /// On a leader, the peers that do not answer. On any other node, all peers while no leader is heard.
    fn silent_peers(&self, View { raft, committed }: View, now_us: u64, timeout_us: u64) -> Vec<NodeId> {
        if raft.role() == Role::Leader {
            let silent =
                raft.progress().filter(|(_, peer)| now_us.saturating_sub(peer.heard_us) > timeout_us);
            return silent.map(|(id, _)| id).collect();
        }
        match raft.leader_silence_us(now_us).is_some_and(|silent_us| silent_us <= timeout_us) {
            true => Vec::new(),
            false => self.peers_not_removed(committed),
        }
    }

    fn peers_not_removed(&self, committed: Index) -> Vec<NodeId> {
        let peers = self.peer_addresses(committed).into_keys();
        peers.filter(|id| !self.history.was_removed(*id, committed)).collect()
    }

    /// Handles the addresses that node `id` has announced. It counts, so it answers where it was dialled so far.
    pub(super) fn on_announcement(&mut self, view: View, id: NodeId, addresses: Addresses) -> Vec<Effect> {
        let mut effects = Vec::new();
        // Use the latest membership: nothing is known to be committed after a restart, and members may need each
        // other to make progress.
        let in_log = self.history.latest().0.get(&id);
        if in_log.is_some_and(|member| !member.is_at(&addresses)) {
            effects = self.relay(view, id, addresses.clone());
        }
        let basis = Basis { overrides: in_log.map(|member| member.peer_address.clone()), ..Basis::default() };
        effects.extend(self.admit(view, id, addresses, basis));
        effects
    }

    /// Dials node `id` at `addresses` from now on, so that the process which answers there counts.
    pub(super) fn admit(
        &mut self,
        view: View,
        id: NodeId,
        addresses: Addresses,
        basis: Basis,
    ) -> Vec<Effect> {
        if !self.address_book.heard(id, addresses.clone(), basis, self.history.current(view.committed)) {
            return Vec::new();
        }
        match self.history.latest().0.get(&id).is_some_and(|member| !member.is_at(&addresses)) {
            true => log::info!("node {id} has moved to {}", addresses.peers),
            false => log::debug!("node {id} is at {}", addresses.peers),
        }
        vec![Effect::Dial]
    }

    /// Relays to the leader. Without one it relays to all peers, because moved nodes may need each other's votes.
    pub(super) fn relay(&self, view: View, id: NodeId, addresses: Addresses) -> Vec<Effect> {
        let notice = MembershipFrame::AddressOf { id, addresses };
        let targets =
            view.raft.leader().map_or_else(|| self.peers_not_removed(view.committed), |it| vec![it]);
        let others = targets.into_iter().filter(|to| *to != id && *to != self.own_id);
        others.map(|to| Effect::Send(to, notice.clone())).collect()
    }
}
