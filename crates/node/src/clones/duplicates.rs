//! Two processes with one id: the reports of both and of their peers, and what a clone does once it knows.
//!
//! A process that its log has at another peer address dials that address under its own id. If another process answers,
//! both know. A clone also learns what it is when a peer turns it away. It then says so in its presence, so that no
//! peer takes it for a node that has moved, even when the original goes down later.

use super::claims::TIMEOUT_US;
use super::view::{Effect, View};
use redisraft_consensus::NodeId;
use redisraft_model::cluster::address::Addresses;
use redisraft_model::cluster::members::Members;
use std::collections::BTreeMap;

/// What to do about a clone.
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
}

#[derive(Default)]
pub(super) struct Duplicates {
    sightings: BTreeMap<NodeId, Sighting>,
    arrival: Option<Arrival>,
    /// Why this process is a clone, if it is known to be one.
    verdict: Option<String>,
}

impl Duplicates {
    pub fn new(own_id: NodeId, own: &Addresses, members: &Members, now_us: u64) -> Duplicates {
        let logged = members.0.get(&own_id).map(|member| member.peer_address.clone());
        let arrival = logged.filter(|logged| *logged != own.peers).map(|former_address| Arrival {
            former_address,
            started_us: now_us,
            is_over: false,
        });
        Duplicates { arrival, ..Duplicates::default() }
    }

    pub fn is_clone(&self) -> bool {
        self.verdict.is_some()
    }

    /// Whether this process is displaced, and is a clone or may yet turn out to be one.
    pub fn may_be_clone(&self) -> bool {
        self.arrival.as_ref().is_some_and(|arrival| !arrival.is_over || self.is_clone())
    }

    /// The node other than `id` whose clone has been running for longest, and since when.
    pub fn oldest_besides(&self, id: NodeId) -> Option<(NodeId, u64)> {
        let others = self.sightings.iter().filter(|(other, _)| **other != id);
        others.map(|(other, sighting)| (*other, sighting.since_us)).min_by_key(|(_, since_us)| *since_us)
    }

    /// Adds this node's former address to the peers that are dialled.
    pub fn adjust(&self, own_id: NodeId, peers: &mut BTreeMap<NodeId, String>) {
        if let Some(arrival) = &self.arrival {
            peers.insert(own_id, arrival.former_address.clone());
        }
    }

    /// One line about the duplicate that matters most to node `own_id`; empty if none is known.
    pub fn report(&self, own_id: NodeId) -> String {
        let sighting = self.sightings.get(&own_id).or(self.sightings.values().next());
        self.verdict.as_ref().or(sighting.map(|sighting| &sighting.report)).cloned().unwrap_or_default()
    }

    /// A second process with the id of another node has called.
    pub fn on_clone_of_peer(
        &mut self,
        view: &View,
        id: NodeId,
        addresses: &Addresses,
        reason: Option<&str>,
    ) -> Vec<Effect> {
        let because = reason.map_or(String::new(), |reason| format!(" ({reason})"));
        let report = format!(
            "two processes have id {id}: the one that calls itself {} is a copy, and is ignored{because}",
            addresses.peers
        );
        let mut effects = self.sight(id, report, view.now_us);
        effects.push(Effect::TellOriginal(id, addresses.clone()));
        effects
    }

    /// A second process with this node's id gives `peer_address` as its own.
    pub fn on_own_duplicate(&mut self, view: &View, peer_address: &str) -> Vec<Effect> {
        let report =
            format!("two processes have id {}: this one, and one that calls itself {peer_address}", view.id);
        self.sight(view.id, report, view.now_us)
    }

    fn sight(&mut self, id: NodeId, report: String, now_us: u64) -> Vec<Effect> {
        if let Some(sighting) = self.sightings.get_mut(&id) {
            sighting.last_us = now_us;
            return Vec::new();
        }
        log::error!("{report}. {REMEDY}");
        self.sightings.insert(id, Sighting { report, since_us: now_us, last_us: now_us });
        vec![Effect::Touch]
    }

    /// Node `by` takes this process for a clone. A process that has a leader knows better.
    pub fn on_turned_away(&mut self, view: &View, by: NodeId, reason: &str) -> Vec<Effect> {
        if self.is_clone() || view.is_accepted() {
            return Vec::new();
        }
        let witness = if by == view.id { String::new() } else { format!(", says node {by}") };
        let verdict = format!("two processes have id {}, and this one is a copy: {reason}{witness}", view.id);
        log::error!("{verdict}. It takes no part in the cluster. {REMEDY}");
        self.verdict = Some(verdict);
        vec![Effect::PresenceToAll, Effect::Report]
    }

    /// Acts on who answers at the address that the log had for this node. `view.link` is the link to it.
    pub fn check_former_address(&mut self, view: &View) -> Vec<Effect> {
        let answers = view.link.incarnation.filter(|_| view.link.is_connected);
        let (Some(arrival), Some(incarnation)) = (&self.arrival, answers) else { return Vec::new() };
        // The address is another name of the present one.
        if incarnation == view.incarnation {
            self.arrival = None;
            return vec![Effect::Dial];
        }
        let address = arrival.former_address.clone();
        let mut effects = self.on_turned_away(view, view.id, &format!("the other one answers at {address}"));
        if !self.is_clone() {
            effects.extend(self.on_own_duplicate(view, &address));
        }
        effects.push(Effect::PresenceToFormerAddress);
        effects
    }

    /// Drops the sightings and the verdict that no longer hold, and ends a displaced process's wait when due.
    pub fn review(&mut self, view: &View) -> Vec<Effect> {
        let is_accepted = view.is_accepted();
        self.sightings.retain(|id, sighting| {
            let is_gone = view.now_us > sighting.last_us + TIMEOUT_US;
            if is_gone {
                log::info!("the second process with id {id} is no longer heard");
            }
            !is_gone
        });
        if self.verdict.take_if(|_| is_accepted).is_some() {
            log::info!("the cluster counts this process as node {} after all", view.id);
        }
        let Some(arrival) = self.arrival.as_mut().filter(|_| self.verdict.is_none()) else {
            return Vec::new();
        };
        let has_waited = view.now_us >= arrival.started_us + TIMEOUT_US;
        if has_waited || is_accepted {
            arrival.is_over = true;
        }
        if has_waited && !view.membership.is_displaced() && !self.sightings.contains_key(&view.id) {
            self.arrival = None;
        }
        vec![Effect::Dial]
    }
}
