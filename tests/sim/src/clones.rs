//! Clones, which start from copies of the nodes' directories beside the originals.
//!
//! A clone runs the real node on a disk of its own. It has no server and no clients, and the judge does not look at it:
//! whatever it does to the original shows in the original. If the cluster commits a move to a clone, the two change
//! places, and the former node goes on as a clone at its old address.

use crate::disk::{Content, Crash};
use crate::machine::Machine;
use crate::network::Host;
use crate::process::{Ended, RaftEvent};
use crate::simulation::{Event, Simulation};
use crate::{coverage, trace};
use redisraft_consensus::{Index, NodeId, Role};
use redisraft_model::cluster::address::Addresses;
use redisraft_net::{Caller, Incarnation};
use redisraft_node::frames::{Encoded, kinds};
use std::collections::BTreeMap;

/// The time between two turns of a clone.
const TURN_US: u64 = 10_000;
/// The first host number of a clone, in traces and incarnations.
const FIRST_HOST: Host = 100;
const MAX_CLONES: usize = 8;
/// The longest time that a clone runs.
const LIFE_US: u64 = 9_000_000;
/// The atlas stops an unrecognised clone before a node could admit it without a majority, which `node/clones/mod.rs`
/// does not promise to survive. A clone of a machine that must stay is stopped before any move.
const UNRECOGNISED_US: u64 = 5_300_000;
const UNRECOGNISED_OF_FIXED_US: u64 = 2_600_000;
/// The time from the end of the clones until the nodes have forgotten them.
const FORGOTTEN_US: u64 = 4_000_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Place {
    /// At a new address.
    Elsewhere,
    /// It announces the original's address, at which only other clones of this kind find it.
    SameName,
    /// At the address from which its node has moved.
    LeftBehind,
}

pub struct ClonedNode {
    machine: Machine,
    id: NodeId,
    original: Host,
    place: Place,
    started_us: u64,
    /// What was committed when it started.
    started_at: Index,
    /// It cannot reach its original.
    is_walled: bool,
    /// Its original is kept from all others until a move is proposed.
    isolates: bool,
}

#[derive(Default)]
pub struct Clones {
    running: Vec<ClonedNode>,
    started: usize,
    /// Their next turn is planned.
    have_turns: bool,
    /// The machines that were mistaken for clones and stopped, and when each may start again.
    stopped_until_us: BTreeMap<Host, u64>,
}

impl ClonedNode {
    fn is_recognised(&self) -> bool {
        self.machine.process.as_ref().is_some_and(|process| process.world.bridge.status().is_clone)
    }

    fn is_at(&self, id: NodeId, address: &str) -> bool {
        self.id == id && self.machine.addresses.peers == address
    }
}

impl Simulation {
    /// Copies the directory of one machine, of some or of all, and starts a clone from each copy.
    pub fn copy_directories(&mut self, host: Host) {
        if !self.bootstrap.is_formed() {
            return;
        }
        let place = *self.faults.pick(&[Place::Elsewhere, Place::Elsewhere, Place::SameName]);
        let (is_walled, others_per_mille) = (self.faults.chance(500), *self.faults.pick(&[0, 0, 600, 1000]));
        let isolates = is_walled && others_per_mille == 0 && place == Place::Elsewhere;
        let host = if isolates { 0 } else { host };
        // Such clones may have their own history by now, and a later one would stop at the conflict with its log.
        if place == Place::SameName && self.clones.running.iter().any(|clone| clone.place == place) {
            return;
        }
        for original in 0..self.machines.len() {
            if original != host && !self.faults.chance(others_per_mille) {
                continue;
            }
            let machine = &self.machines[original];
            let name = format!("n{original}-copy{}", self.clones.started);
            let addresses = match place {
                Place::Elsewhere => Addresses::new(format!("{name}:5000"), format!("{name}:15000")),
                _ => machine.addresses.clone(),
            };
            if !machine.may_be_damaged && self.start_clone(original, machine.disk.copy(), addresses, place) {
                let clone = self.clones.running.last_mut().expect("just started");
                (clone.is_walled, clone.isolates) = (is_walled, isolates);
            }
        }
    }

    fn start_clone(
        &mut self,
        original: Host,
        files: BTreeMap<String, Content>,
        addresses: Addresses,
        place: Place,
    ) -> bool {
        if self.clones.running.len() >= MAX_CLONES {
            return false;
        }
        let (host, started_us) = (FIRST_HOST + self.clones.started, self.now_us());
        self.clones.started += 1;
        trace::set_machine(host);
        let mut machine = Machine::new(self.faults.draw(), host, &self.plan);
        machine.addresses = addresses;
        machine.disk.put_copy_back(files);
        let Some(id) = machine.start_unwatched(&self.plan, started_us) else { return false };
        // A sole voter is a cluster of its own, and is told from the original only if it reaches that.
        let process = machine.process.as_ref().expect("just started");
        if process.node.as_ref().is_none_or(|node| node.raft().membership().voters.len() < 2) {
            return false;
        }
        log::info!("a copy of machine {original} starts: {place:?}");
        coverage::mark("copy started");
        if !std::mem::replace(&mut self.clones.have_turns, true) {
            self.queue.after(TURN_US, Event::ClonesTurn);
        }
        let started_at = self.judge.committed();
        self.clones.running.push(ClonedNode {
            machine,
            id,
            original,
            place,
            started_us,
            started_at,
            is_walled: false,
            isolates: false,
        });
        true
    }

    pub fn clones_turn(&mut self) {
        let (now_us, healed) = (self.now_us(), self.healed);
        let mut at = 0;
        while let Some(clone) = self.clones.running.get(at) {
            let life_us = match () {
                _ if clone.is_recognised() || clone.place == Place::SameName => LIFE_US,
                _ if self.may_move(clone.original) => UNRECOGNISED_US,
                _ => UNRECOGNISED_OF_FIXED_US,
            };
            if self.has_taken_over(clone) {
                let clone = self.clones.running.remove(at);
                self.change_places(clone);
            } else if healed || now_us > clone.started_us + life_us || !self.clone_turn(at) {
                self.clones.running.remove(at);
            } else {
                at += 1;
            }
        }
        self.clones.have_turns = !self.clones.running.is_empty();
        if self.clones.have_turns {
            self.queue.after(TURN_US, Event::ClonesTurn);
        }
    }

    /// For each node whose latest membership is newer than the clone and has its address: whether the node knows that
    /// membership to be committed.
    fn moves_to<'a>(&'a self, clone: &'a ClonedNode) -> impl Iterator<Item = bool> + 'a {
        let nodes = self.machines.iter().filter_map(|machine| machine.process.as_ref()?.node.as_ref());
        let is_there = move |node: &&redisraft_node::Node| {
            let member = node.members().0.get(&clone.id);
            clone.place != Place::SameName
                && node.raft().membership_index() > clone.started_at
                && member.is_some_and(|member| member.is_at(&clone.machine.addresses))
        };
        nodes.filter(is_there).map(|node| node.raft().membership_index() <= node.raft().commit())
    }

    fn has_taken_over(&self, clone: &ClonedNode) -> bool {
        self.moves_to(clone).any(|is_committed| is_committed)
    }

    fn change_places(&mut self, clone: ClonedNode) {
        let host = clone.original;
        if self.machines[host].last_id != clone.id {
            return;
        }
        log::info!("machine {host} and its copy change places");
        coverage::mark("copy took over");
        self.crash_as(host, Crash::Process);
        let machine = &mut self.machines[host];
        let (files, is_sound) = (machine.disk.copy(), !machine.may_be_damaged);
        machine.wipe();
        machine.disk.put_copy_back(clone.machine.disk.copy());
        (machine.moves, machine.refused) = (machine.moves + 1, false);
        let addresses = std::mem::replace(&mut machine.addresses, clone.machine.addresses);
        self.queue.after(0, Event::Start { host });
        if is_sound && !self.healed {
            self.start_clone(host, files, addresses, Place::LeftBehind);
        }
    }

    /// Returns `false` if the clone has stopped.
    fn clone_turn(&mut self, at: usize) -> bool {
        self.isolate_original(at);
        let now_us = self.now_us();
        let clone = &self.clones.running[at];
        let peers = &clone.machine.process.as_ref().expect("it runs").world.peers;
        let listeners: BTreeMap<NodeId, Incarnation> = peers
            .iter()
            .filter_map(|(id, address)| Some((*id, self.found_by(clone, *id, address)?)))
            .collect();
        let clone = &mut self.clones.running[at];
        let (local_us, was_recognised) = (clone.machine.clock.local_us(now_us), clone.is_recognised());
        let process = clone.machine.process.as_mut().expect("it runs");
        trace::set_machine(host_of(process.world.incarnation));
        let new = listeners
            .iter()
            .filter(|(id, incarnation)| process.world.incarnations.get(id) != Some(incarnation));
        process.inbox.extend(new.map(|(id, _)| RaftEvent::PeerUp { id: *id }));
        process.world.versions.extend(listeners.keys().map(|id| (*id, redisraft_net::PROTOCOL_VERSION)));
        process.world.link(&Vec::from_iter(listeners.clone()));
        if !matches!(process.raft_turn(local_us), Ended::No { .. }) {
            return false;
        }
        let store = process.world.store.as_mut().expect("a node has a log");
        if store.start_writing(local_us) {
            store.done();
        }
        if process.node.as_ref().is_some_and(|node| node.raft().role() == Role::Leader) {
            coverage::mark("copies have a leader");
        }
        let from = Caller { id: clone.id, incarnation: process.world.incarnation };
        let (sent, turned_away) =
            (std::mem::take(&mut process.world.sent), std::mem::take(&mut process.world.turned_away));
        if clone.is_recognised() && !was_recognised {
            coverage::mark("copy recognised");
        }
        for (to_id, frame) in sent {
            listeners.get(&to_id).into_iter().for_each(|to| self.send_of_clone(from, (to_id, *to), &frame));
        }
        turned_away.into_iter().for_each(|(caller, reason)| self.turn_away(from.id, caller, reason));
        true
    }

    fn isolate_original(&mut self, at: usize) {
        let clone = &self.clones.running[at];
        if !clone.isolates {
            return;
        }
        let (original, is_proposed) = (clone.original, self.moves_to(clone).next().is_some());
        if is_proposed || clone.is_recognised() {
            self.clones.running[at].isolates = false;
            return self.reconnect();
        }
        (0..self.machines.len()).for_each(|other| self.network.cut_pair(original, other));
    }

    /// The process that `clone` reaches when it dials node `id` at `address`.
    fn found_by(&self, clone: &ClonedNode, id: NodeId, address: &str) -> Option<Incarnation> {
        let is_seen = |other: &&ClonedNode| {
            other.is_at(id, address) && (other.place != Place::SameName || clone.place == Place::SameName)
        };
        let original =
            || self.found_at(id, address).filter(|host| !clone.is_walled || *host != clone.original);
        let machine = match self.clones.running.iter().find(is_seen) {
            Some(other) => &other.machine,
            None => &self.machines[original()?],
        };
        Some(machine.process.as_ref()?.world.incarnation)
    }

    fn send_of_clone(&mut self, from: Caller, (to_id, to): (NodeId, Incarnation), frame: &Encoded) {
        let (kind, header, payload) = (frame.kind, frame.header.clone(), frame.payloads.concat());
        match host_of(to) {
            to if to < FIRST_HOST => {
                self.queue.after(300, Event::Frame { to, to_id, from, kind, header, payload })
            }
            _ => self
                .give_clone(to, RaftEvent::Frame { to: to_id, from, kind, header, payload: payload.into() }),
        }
    }

    fn give_clone(&mut self, incarnation: Incarnation, event: RaftEvent) {
        let mut processes = self.clones.running.iter_mut().filter_map(|clone| clone.machine.process.as_mut());
        if let Some(process) = processes.find(|process| process.world.incarnation == incarnation) {
            process.inbox.push_back(event);
        }
    }

    /// The clone that a machine reaches when it dials node `id` at `address`.
    pub fn clone_at(&self, id: NodeId, address: &str) -> Option<Incarnation> {
        let clone = self
            .clones
            .running
            .iter()
            .find(|clone| clone.place != Place::SameName && clone.is_at(id, address))?;
        Some(clone.machine.process.as_ref()?.world.incarnation)
    }

    /// A machine sends a frame to an address at which no machine has that node.
    pub fn send_to_clone(&mut self, from: Caller, (to, address): (NodeId, &str), frame: Encoded) {
        let Some(incarnation) = self.clone_at(to, address) else { return };
        let mut clones = self.clones.running.iter();
        if let Some(clone) = clones.find(|clone| clone.place == Place::Elsewhere && clone.is_at(to, address))
        {
            // A leader may commit the move and log the next change of members in one turn.
            if self.has_taken_over(clone)
                || self.judge.has_moved(to, &clone.machine.addresses, clone.started_at)
            {
                return; // it is about to be restarted as the node
            }
            assert!(
                kinds::Raft::try_from(frame.kind).is_err(),
                "N11: node {} counts a copy of node {to} before the move is committed",
                from.id
            );
        }
        let payload = frame.payloads.concat().into();
        self.give_clone(
            incarnation,
            RaftEvent::Frame { to, from, kind: frame.kind, header: frame.header, payload },
        );
    }

    /// Node `by` ends the link of `caller`.
    pub fn turn_away(&mut self, by: NodeId, caller: Caller, reason: String) {
        let hint = RaftEvent::TurnedAway { by, reason };
        let is_caller = |machine: &Machine| {
            machine.process.as_ref().is_some_and(|process| process.world.incarnation == caller.incarnation)
        };
        match self.machines.iter().position(is_caller) {
            Some(host) => self.queue.after(1_000, Event::Hint { host, life: self.machines[host].life, hint }),
            None => self.give_clone(caller.incarnation, hint),
        }
    }

    /// A node that moved while clones ran may be mistaken for one. The operator restarts it when they are gone.
    pub fn restart_suspects(&mut self) {
        // A late frame of an earlier process looks like the frame of a clone.
        let may_be_mistaken = self.clones.started > 0 || self.plan.network.late_per_mille > 0;
        if !may_be_mistaken || self.now_us() < self.plan.fault_us + FORGOTTEN_US {
            return;
        }
        for host in 0..self.machines.len() {
            if self.machines[host]
                .process
                .as_ref()
                .is_some_and(|process| process.world.bridge.status().is_clone)
            {
                // Two suspects keep each other suspect. So the second time the operator waits until they are forgotten.
                let is_again = self.clones.stopped_until_us.contains_key(&host);
                let until_us = self.now_us() + if is_again { FORGOTTEN_US } else { 0 };
                self.clones.stopped_until_us.insert(host, until_us);
                self.crash_as(host, Crash::Process);
                if is_again {
                    self.queue.at(until_us, Event::Start { host });
                }
            }
        }
    }

    pub fn is_stopped_as_suspect(&self, host: Host) -> bool {
        self.clones.stopped_until_us.get(&host).is_some_and(|until_us| self.now_us() < *until_us)
    }
}

/// The incarnation of a process.
pub fn incarnation(host: Host, life: u64) -> Incarnation {
    (host as u64) << 32 | life
}

fn host_of(incarnation: Incarnation) -> Host {
    (incarnation >> 32) as Host
}
