//! The exchange of [`Presence`] frames, and what this node remembers of each peer from them.
//!
//! A presence serves two ends. From a process that does not count it is a claim (`membership/claims.rs`). From one that
//! counts it shows how much that node has on its disk, and whether frames get through in both directions. It also
//! carries the node's health (`health.rs`).

use crate::consensus::{Index, NodeId};
use crate::link::Caller;
use crate::node::frames::{Frame, Presence, PresenceFrame};
use crate::node::{Node, World};
use std::collections::BTreeMap;

/// The time between two presences while the log grows, and while it does not.
const BUSY_PERIOD_US: u64 = 100_000;
const IDLE_PERIOD_US: u64 = 500_000;
/// A peer is no longer heard when several of its presences are missing.
pub(super) const SILENCE_US: u64 = 4 * IDLE_PERIOD_US;

#[derive(Default)]
struct Known {
    /// When a frame last counted.
    heard_us: Option<u64>,
    held: Index,
    /// The times of the first and the last in a row of presences which showed that this node does not reach the peer.
    one_way_us: Option<(u64, u64)>,
}

#[derive(Default)]
pub(crate) struct Presences {
    peers: BTreeMap<NodeId, Known>,
    sent_us: u64,
    sent_held: Index,
    due_us: u64,
}

impl Presences {
    pub fn heard(&mut self, peer: NodeId, now_us: u64) {
        self.peers.entry(peer).or_default().heard_us = Some(now_us);
    }

    /// When a frame of `peer` last counted; 0 if none has.
    pub fn heard_us(&self, peer: NodeId) -> u64 {
        self.peers.get(&peer).and_then(|known| known.heard_us).unwrap_or(0)
    }

    pub fn deadline_us(&self) -> u64 {
        self.due_us
    }
}

impl Node {
    pub(crate) fn on_presence_frame<W: World>(&mut self, world: &mut W, from: NodeId, frame: PresenceFrame) {
        match frame {
            PresenceFrame::Presence(presence) => {
                self.peers.presences.peers.entry(from).or_default().held = presence.held;
                if let Some(incarnation) = world.incarnation_at(from) {
                    self.membership.claims.close(Caller { id: from, incarnation }, &presence.addresses);
                }
                self.note_way_back(world, from, &presence);
                self.on_health(world, from, presence.health);
            }
            PresenceFrame::Duplicate(addresses) => self.on_own_duplicate(world, &addresses.peers),
        }
    }

    /// The last entry that node `id` is known to have had on its disk, and can never have truncated.
    pub(crate) fn held_by(&self, id: NodeId) -> Index {
        let matched = self.raft.progress().find(|(peer, _)| *peer == id).map_or(0, |(_, peer)| peer.matched);
        let reported = self.peers.presences.peers.get(&id).map_or(0, |known| known.held);
        reported.max(matched.min(self.raft.commit()))
    }

    /// Records whether this node reaches a peer whose presence has just arrived. A peer without a leader may be
    /// unreachable for all, and then it is the one that is not ready.
    pub(crate) fn note_way_back<W: World>(&mut self, world: &mut W, peer: NodeId, presence: &Presence) {
        let now_us = world.now_us();
        let is_one_way = presence.has_leader && !(presence.hears_you && world.peer_report(peer).connected);
        let known = self.peers.presences.peers.entry(peer).or_default();
        let since_us = known
            .one_way_us
            .filter(|(_, last_us)| now_us <= last_us + SILENCE_US)
            .map(|(since_us, _)| since_us);
        if is_one_way || since_us.is_some() {
            self.reports.touch();
        }
        known.one_way_us = is_one_way.then_some((since_us.unwrap_or(now_us), now_us));
    }

    /// Whether `peer` reaches this node and works with a leader, while this node does not reach it. One presence proves
    /// nothing: it may be the first after a restart, or the last before a crash.
    pub(crate) fn is_one_way(&self, peer: NodeId, now_us: u64) -> bool {
        let row = self.peers.presences.peers.get(&peer).and_then(|known| known.one_way_us);
        row.is_some_and(|(since_us, last_us)| {
            last_us >= since_us + IDLE_PERIOD_US && now_us <= last_us + SILENCE_US
        })
    }

    pub(super) fn hears_other_leader(&self, now_us: u64) -> bool {
        let timeout_us = self.settings.election_timeout_ms * 1000;
        self.raft.leader_silence_us(now_us).is_some_and(|silent_us| silent_us <= timeout_us)
    }

    fn held(&self) -> Index {
        self.raft.commit().min(self.raft.durable())
    }

    pub(crate) fn send_presence<W: World>(&self, world: &mut W, peer: NodeId) {
        let now_us = world.now_us();
        let heard_us = self.peers.presences.peers.get(&peer).and_then(|known| known.heard_us);
        let presence = Presence {
            addresses: self.membership.own_addresses.clone(),
            last: self.raft.last(),
            held: self.held(),
            is_displaced: self.was_last_elsewhere(),
            is_distrusted: !self.raft.is_trusted(),
            is_copy: self.membership.duplicates.is_copy(),
            has_leader: self.raft.leader() == Some(self.id) || self.hears_other_leader(now_us),
            hears_you: heard_us.is_some_and(|heard_us| now_us <= heard_us + SILENCE_US),
            health: self.own_health(world),
        };
        world.send(peer, Frame::Presence(PresenceFrame::Presence(presence)));
    }

    pub(crate) fn send_presences<W: World>(&mut self, world: &mut W) {
        let peers = self.membership.peer_addresses(self.committed);
        self.peers.presences.peers.retain(|id, _| peers.contains_key(id));
        peers.into_keys().for_each(|peer| self.send_presence(world, peer));
        (self.peers.presences.sent_us, self.peers.presences.sent_held) = (world.now_us(), self.held());
    }

    pub(crate) fn pump_presences<W: World>(&mut self, world: &mut W) {
        let now_us = world.now_us();
        if self.hears_other_leader(now_us) {
            self.membership.claims.led_us = now_us;
        }
        if self.membership.address_book.drop_outdated(self.membership.history.latest(), self.raft.last()) {
            self.dial(world);
        }
        let is_busy = self.held() != self.peers.presences.sent_held;
        let mut due_us = self.peers.presences.sent_us + if is_busy { BUSY_PERIOD_US } else { IDLE_PERIOD_US };
        if now_us >= due_us {
            self.membership.claims.expire(now_us, self.settings.election_timeout_ms * 1000);
            self.review_duplicates(world);
            self.note_unproven(now_us);
            self.send_presences(world);
            due_us = now_us + IDLE_PERIOD_US;
        }
        self.peers.presences.due_us = due_us;
    }
}
