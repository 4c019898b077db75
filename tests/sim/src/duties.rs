//! Witnesses, priorities and members without a vote, which only the seeds of [`DUTY_SEEDS`] have.
//!
//! The atlas of faults stays as it is, because the disk of a witness is that of any voter. It counts on the votes of the
//! founders, so only joiners decline theirs.

use crate::coverage;
use crate::network::Host;
use crate::plan::Plan;
use crate::random::Random;
use crate::simulation::Simulation;
use redisraft::consensus::Role;
use redisraft::node::settings::Settings;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Other seeds have no duties, so they keep the histories by which they find mutants.
pub const DUTY_SEEDS: std::ops::Range<u64> = 2_000_000..3_000_000;

#[derive(Clone, Debug, Default)]
pub struct DutyPlan {
    /// The machines that begin as witnesses. No others become one.
    pub witnesses: BTreeSet<Host>,
    /// Of a thousand restarts of such a machine, so many are with the other value of `raft.witness`.
    pub conversion_per_mille: u64,
    /// Of a thousand faults, so many come with another `raft.priority` or `raft.voter` on one node.
    pub change_per_mille: u64,
}

impl DutyPlan {
    pub fn draw(plan: &Plan, random: &mut Random) -> DutyPlan {
        let drawn = (0..(plan.founders - 1) / 2).map(|_| random.index(plan.founders + plan.joiners));
        DutyPlan {
            witnesses: drawn
                .filter(|host| !plan.in_memory.contains(host) && !plan.is_unable(*host))
                .collect(),
            conversion_per_mille: *random.pick(&[0, 0, 300]),
            change_per_mille: *random.pick(&[0, 50, 300]),
        }
    }
}

impl Simulation {
    /// Before a process starts.
    pub fn convert_by_chance(&mut self, host: Host) {
        let (duties, machine) = (&self.plan.duties, &mut self.machines[host]);
        if duties.witnesses.contains(&host)
            && machine.life > 0
            && self.assigning.chance(duties.conversion_per_mille)
        {
            let witness = !machine.settings.witness;
            machine.settings = Arc::new(Settings { witness, ..(*machine.settings).clone() });
            coverage::mark(if witness {
                "node converted to a witness"
            } else {
                "witness converted to a node"
            });
        }
    }

    /// `CONFIG SET` of `raft.priority` and `raft.voter` on one node.
    pub fn change_duty(&mut self) {
        let (random, plan) = (&mut self.assigning, &self.plan);
        // The last machine is a joiner, if there is one.
        let host =
            if random.chance(500) { self.machines.len() - 1 } else { random.index(self.machines.len()) };
        if random.chance(plan.duties.change_per_mille) && !plan.duties.witnesses.contains(&host) {
            let voter = host < plan.founders || random.chance(400);
            let priority = if voter { random.below(3) } else { 0 };
            self.configure(host, Settings { voter, priority, ..(*self.machines[host].settings).clone() });
        }
    }

    /// V3, after a turn of the main thread.
    pub fn check_witness(&self, host: Host, was_fed: bool) {
        let process = self.machines[host].process.as_ref().expect("it had a turn");
        let is_at_work = was_fed || process.server.gate_is_open();
        assert!(!(process.settings.witness && is_at_work), "V3: the server of witness {host} is at work");
    }

    /// After a turn of the raft thread.
    pub fn note_witness(&self, host: Host) {
        let process = self.machines[host].process.as_ref().filter(|process| process.settings.witness);
        let Some((process, node)) = process.and_then(|process| Some((process, process.node.as_ref()?)))
        else {
            return;
        };
        let status = process.world.bridge.status();
        if node.raft().role() == Role::Leader {
            coverage::mark("witness leads");
            assert_ne!(status.leader_addr.as_ref(), Some(&self.machines[host].addresses.clients), "V4");
        }
        if status.snapshot.received > 0 && status.snapshot.wanted_secs > 0 && node.raft().base().index > 0 {
            coverage::mark("witness asks for another snapshot");
        }
    }

    /// The leader on `host` has told `target` to stand.
    pub fn note_successor(&self, host: Host, target: Host) {
        let (leader, target) = (&self.machines[host], &self.machines[target]);
        if leader.transfers.is_empty() && target.settings.priority > leader.settings.priority {
            coverage::mark("handed over to a higher priority");
        }
    }

    /// Whether node `id` runs, and wants no vote.
    pub fn declines_vote(&self, id: u64) -> bool {
        let mut statuses =
            self.machines.iter().filter_map(|machine| Some(machine.process.as_ref()?.world.bridge.status()));
        statuses.any(|status| status.node_id == id && status.duty.declines_vote)
    }
}
