//! The feature `relocation`: at the end of a seed all machines crash under load, and start at new addresses.
//!
//! The machines must not elect a leader by themselves. After one `RAFT.CLUSTER RELOCATE` at any machine, they must
//! agree on a log that has all committed entries and the new addresses. The operator repeats the command only if
//! machines crash meanwhile.

use crate::coverage;
use crate::disk::Crash;
use crate::features::Feature;
use crate::machine::Machine;
use crate::network::Host;
use crate::simulation::{Event, Simulation};
use redisraft_model::bridge::{AdminRequest, ToNode};
use redisraft_model::cluster::address::Addresses;
use redisraft_model::cluster::location::{Location, Stage, Survey};

/// Selects this feature's own random stream.
pub const STREAM: u64 = 680;
/// Longer than a node waits before it admits another node without a majority.
const SILENCE_US: u64 = 7_500_000;

impl Simulation {
    pub fn relocate_all(&mut self) {
        if !self.plan.has(Feature::Relocation) || !self.may_all_restart() {
            return;
        }
        let hosts = 0..self.machines.len();
        self.move_all_under_load();
        self.run_for(SILENCE_US);
        assert!(self.leader().is_none(), "a leader was elected without the operator\n{}", self.describe());
        let asked = self.relocating.index(hosts.len());
        self.relocate_at(asked);
        if self.relocating.chance(400) {
            // Machines crash when only some of the new addresses are logged, or none.
            let (end_us, moves) = (self.now_us() + SILENCE_US, self.relocating.index(hosts.len()));
            self.run_until(end_us, |it| it.logged_moves(asked) >= moves);
            for host in hosts.clone() {
                if self.relocating.chance(600) {
                    self.crash_as(host, Crash::Power);
                }
            }
            self.run_for(SILENCE_US);
            hosts.clone().for_each(|host| self.relocate_at(host));
            coverage::mark("relocation interrupted");
        }
        self.converge(2 * SILENCE_US, |it| {
            let behind = hosts.clone().find(|host| it.logged_moves(*host) < hosts.len());
            behind.map(|host| format!("machine {host} lacks new addresses")).or_else(|| it.unfinished())
        });
        coverage::mark("all members relocated");
    }

    /// Whether the machines are exactly the members, and no machine can lose its log. Also `false` for a sole voter,
    /// which needs no relocation.
    fn may_all_restart(&self) -> bool {
        let Some(leader) = self.leader().and_then(|host| self.machines[host].process.as_ref()?.node.as_ref())
        else {
            return false;
        };
        let is_sound = |(host, machine): (Host, &Machine)| {
            machine.node_id().is_some_and(|id| leader.members().0.contains_key(&id))
                && !machine.may_be_damaged
                && !self.plan.is_unable(host)
        };
        leader.raft().membership().voters.len() > 1
            && leader.members().0.len() == self.machines.len()
            && self.machines.iter().enumerate().all(is_sound)
    }

    fn move_all_under_load(&mut self) {
        self.quiet = false;
        (0..self.plan.clients).for_each(|client| self.queue.after(0, Event::ClientActs { client }));
        let load_us = self.relocating.between(1_000, 100_000);
        self.run_for(load_us);
        self.quiet = true;
        // The restart causes an election, so forks are no longer the only fault.
        self.plan.forks.is_calm = false;
        let mut addresses: Vec<Addresses> = self.machines.iter().map(|it| it.addresses.clone()).collect();
        addresses.rotate_left(1);
        let are_exchanged = self.relocating.chance(250);
        for (host, of_next) in addresses.into_iter().enumerate() {
            self.crash_as(host, Crash::Power);
            let unused = Addresses::new(format!("new{host}:5000"), format!("new{host}:15000"));
            let machine = &mut self.machines[host];
            machine.addresses = if are_exchanged { of_next } else { unused };
            machine.moves += 1;
        }
    }

    fn run_for(&mut self, time_us: u64) {
        self.run_until(self.now_us() + time_us, |_| false);
    }

    /// Sends `RAFT.CLUSTER RELOCATE` to `host`, unless its node has a leader.
    fn relocate_at(&mut self, host: Host) {
        let locate = |machine: &Machine| Location::of(&machine.process.as_ref()?.world.bridge.status());
        if locate(&self.machines[host]).is_none_or(|own| own.stage == Stage::HasLeader) {
            return;
        }
        let survey = Survey { found: self.machines.iter().filter_map(locate).collect(), ..Survey::default() };
        let process = self.machines[host].process.as_mut().expect("it has a location");
        let request_id = process.server.new_request_id();
        process.world.bridge.tell_raft(ToNode::Admin { request_id, request: AdminRequest::Relocate(survey) });
        self.plan_turns(host);
    }

    /// Counts the machines whose current address is in the log of `host`.
    fn logged_moves(&self, host: Host) -> usize {
        let Some(node) = self.machines[host].process.as_ref().and_then(|it| it.node.as_ref()) else {
            return 0;
        };
        let is_logged = |it: &&Machine| {
            node.members().0.get(&it.last_id).is_some_and(|member| member.is_at(&it.addresses))
        };
        self.machines.iter().filter(is_logged).count()
    }
}
