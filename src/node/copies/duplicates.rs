//! Two processes with one id: the reports of both and of their peers, and what a copy does once it knows.
//!
//! A process that its log has at another peer address dials that address under its own id. If another process answers,
//! both know. A copy also learns what it is when a peer turns it away. It then says so in its presence, so that no peer
//! takes it for a node that has moved, even when the original goes down later.
//!
//! Nodes of earlier releases believe every caller. So a displaced process hangs up on them until it has waited as long
//! as a move takes, and a copy does so for good.

use super::claims::TIMEOUT_US;
use crate::consensus::NodeId;
use crate::link::INCARNATIONS_VERSION;
use crate::model::address::Addresses;
use crate::model::members::Members;
use crate::node::frames::{Frame, PresenceFrame};
use crate::node::{Node, World};
use std::collections::{BTreeMap, BTreeSet};

/// What to do about a copy.
const REMEDY: &str = "Stop the copy, or make it a cluster of its own with raftlog-tool recover";

/// A second process with the id of a node.
struct Sighting {
    /// One line for the log and for `INFO`.
    report: String,
    since_us: u64,
    last_us: u64,
}

/// The start of a process that its log had at another peer address.
struct Arrival {
    former_address: String,
    started_us: u64,
    /// Nobody has objected for as long as a move takes, or a leader has been found.
    is_over: bool,
    /// The peers of earlier releases, which are not dialled meanwhile.
    avoided: BTreeSet<NodeId>,
}

#[derive(Default)]
pub(crate) struct Duplicates {
    sightings: BTreeMap<NodeId, Sighting>,
    arrival: Option<Arrival>,
    /// Why this process is a copy, if it is known to be one.
    verdict: Option<String>,
}

impl Duplicates {
    pub fn new(own_id: NodeId, own: &Addresses, members: &Members, now_us: u64) -> Duplicates {
        let logged = members.0.get(&own_id).map(|member| member.peer_address.clone());
        let arrival = logged.filter(|logged| *logged != own.peers).map(|former_address| Arrival {
            former_address,
            started_us: now_us,
            is_over: false,
            avoided: BTreeSet::new(),
        });
        Duplicates { arrival, ..Duplicates::default() }
    }

    pub fn is_copy(&self) -> bool {
        self.verdict.is_some()
    }

    /// Whether this process is displaced, and may yet turn out to be a copy, or has.
    pub fn is_in_doubt(&self) -> bool {
        self.arrival.as_ref().is_some_and(|arrival| !arrival.is_over || self.is_copy())
    }

    /// The node other than `id` of which a copy has been running for longest, and since when.
    pub fn oldest_besides(&self, id: NodeId) -> Option<(NodeId, u64)> {
        let others = self.sightings.iter().filter(|(other, _)| **other != id);
        others.map(|(other, sighting)| (*other, sighting.since_us)).min_by_key(|(_, since_us)| *since_us)
    }

    /// Adds this node's former address to the peers that are dialled, and takes the avoided ones out.
    pub fn adjust(&self, own_id: NodeId, peers: &mut BTreeMap<NodeId, String>) {
        if let Some(arrival) = &self.arrival {
            peers.retain(|id, _| !arrival.avoided.contains(id));
            peers.insert(own_id, arrival.former_address.clone());
        }
    }

    /// One line about the duplicate that matters most to node `own_id`; empty if none is known.
    pub fn report(&self, own_id: NodeId) -> String {
        let sighting = self.sightings.get(&own_id).or(self.sightings.values().next());
        self.verdict.as_ref().or(sighting.map(|sighting| &sighting.report)).cloned().unwrap_or_default()
    }
}

impl Node {
    /// A second process with the id of another node has called.
    pub(crate) fn on_duplicate<W: World>(
        &mut self,
        world: &mut W,
        id: NodeId,
        addresses: &Addresses,
        reason: Option<&str>,
    ) {
        let because = reason.map_or(String::new(), |reason| format!(" ({reason})"));
        let report = format!(
            "two processes have id {id}: the one that calls itself {} is a copy, and is ignored{because}",
            addresses.peers
        );
        self.sight(world, id, report);
        world.send(id, Frame::Presence(PresenceFrame::Duplicate(addresses.clone())));
    }

    /// A second process with this node's id gives `peer_address` as its own.
    pub(crate) fn on_own_duplicate<W: World>(&mut self, world: &mut W, peer_address: &str) {
        let report =
            format!("two processes have id {}: this one, and one that calls itself {peer_address}", self.id);
        self.sight(world, self.id, report);
    }

    fn sight<W: World>(&mut self, world: &mut W, id: NodeId, report: String) {
        let (now_us, reports) = (world.now_us(), &mut self.reports);
        let sighting = self.membership.duplicates.sightings.entry(id).or_insert_with(|| {
            log::error!("{report}. {REMEDY}");
            reports.touch();
            Sighting { report, since_us: now_us, last_us: now_us }
        });
        sighting.last_us = now_us;
    }

    /// Node `by` takes this process for a copy. A process that has a leader knows better.
    pub fn on_turned_away<W: World>(&mut self, world: &mut W, by: NodeId, reason: &str) {
        if self.membership.duplicates.is_copy() || self.is_accepted() {
            return;
        }
        let witness = if by == self.id { String::new() } else { format!(", says node {by}") };
        let verdict = format!("two processes have id {}, and this one is a copy: {reason}{witness}", self.id);
        log::error!("{verdict}. It takes no part in the cluster. {REMEDY}");
        self.membership.duplicates.verdict = Some(verdict);
        self.send_presences(world);
        self.report_now(world);
    }

    /// Whether a majority counts this process as the node. A sole voter proves nothing by electing itself, but without
    /// other members it can harm nobody.
    fn is_accepted(&self) -> bool {
        let has_voters = self.raft.membership().voters.iter().any(|id| *id != self.id);
        self.members().0.keys().eq([&self.id]) || has_voters && self.raft.leader().is_some()
    }

    /// Called when the link to `peer` is up. Returns whether it is to be used.
    pub(crate) fn may_use_link<W: World>(&mut self, world: &mut W, peer: NodeId) -> bool {
        if peer == self.id {
            self.ask_former_address(world);
            return false;
        }
        let duplicates = &mut self.membership.duplicates;
        let avoids = duplicates.is_in_doubt() && world.peer_version(peer) < INCARNATIONS_VERSION;
        if let Some(arrival) = duplicates.arrival.as_mut().filter(|_| avoids) {
            arrival.avoided.insert(peer);
            self.dial(world);
        }
        !avoids
    }

    /// Acts on who answers at the address that the log had for this node.
    fn ask_former_address<W: World>(&mut self, world: &mut W) {
        let Some(Arrival { former_address, .. }) = &self.membership.duplicates.arrival else { return };
        let former_address = former_address.clone();
        match world.incarnation_at(self.id).filter(|_| world.peer_report(self.id).connected) {
            None => {}
            // The address is another name of the present one.
            Some(incarnation) if incarnation == world.incarnation() => {
                self.membership.duplicates.arrival = None;
                self.dial(world);
            }
            Some(_) => {
                self.on_turned_away(world, self.id, &format!("the other one answers at {former_address}"));
                if !self.membership.duplicates.is_copy() {
                    self.on_own_duplicate(world, &former_address);
                }
                self.send_presence(world, self.id);
            }
        }
    }

    /// Lets go of what is no longer true. Called with each round of presences.
    pub(crate) fn review_duplicates<W: World>(&mut self, world: &mut W) {
        self.ask_former_address(world);
        let now_us = world.now_us();
        let (is_accepted, is_displaced) = (self.is_accepted(), self.is_displaced());
        let duplicates = &mut self.membership.duplicates;
        duplicates.sightings.retain(|id, sighting| {
            let is_gone = now_us > sighting.last_us + TIMEOUT_US;
            if is_gone {
                log::info!("the second process with id {id} is no longer heard");
            }
            !is_gone
        });
        if duplicates.verdict.take_if(|_| is_accepted).is_some() {
            log::info!("the cluster counts this process as node {} after all", self.id);
        }
        let Some(arrival) = duplicates.arrival.as_mut().filter(|_| duplicates.verdict.is_none()) else {
            return;
        };
        let has_waited = now_us >= arrival.started_us + TIMEOUT_US;
        if has_waited || is_accepted {
            arrival.is_over = true;
            arrival.avoided.clear();
        }
        if has_waited && !is_displaced && !duplicates.sightings.contains_key(&self.id) {
            duplicates.arrival = None;
        }
        self.dial(world);
    }

    /// As [`Self::is_displaced`], by the last membership that names this node. Its removal may not be committed, so the
    /// others may still count it, and must not take a copy for the process that its log vouches for (N11).
    pub(crate) fn was_last_elsewhere(&self) -> bool {
        let last =
            self.membership.history.entries.iter().rev().find_map(|(_, members)| members.0.get(&self.id));
        last.is_some_and(|member| member.peer_address != self.membership.own_addresses.peers)
    }

    /// Whether the log has this node at another peer address.
    pub(crate) fn is_displaced(&self) -> bool {
        let own = &self.membership.own_addresses.peers;
        self.members().0.get(&self.id).is_some_and(|member| member.peer_address != *own)
    }
}
