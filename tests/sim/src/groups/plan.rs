//! What a seed with groups draws. Such a seed is short and its elections are quick, so that its time goes into moves.

use crate::features::{Feature, Features};
use crate::node_roles::NodeRolePlan;
use crate::plan::{Habits, NetworkPlan, Plan, USUAL_PING_PERIOD_US, WorstMoments};
use crate::random::Random;

pub const NAMES: [&str; 3] = ["a", "b", "c"];

/// What a cluster of a deployment has beside its [`Plan`].
#[derive(Clone, Copy, Debug)]
pub struct GroupPlan {
    pub name: &'static str,
    /// `raft.move-pause`.
    pub pause_us: u64,
    /// A whole scan takes so many calls.
    pub buckets: u64,
}

#[derive(Clone, Debug)]
pub struct DeploymentPlan {
    /// Those of each cluster.
    pub features: Features,
    pub groups: usize,
    pub fault_us: u64,
    /// Between groups, and between a client and a group.
    pub delay_us: u64,
    /// The mean time between two orders of the administrator.
    pub order_period_us: u64,
    /// Of a thousand `FENCE` and `OWN`, so many bring a fault of a leader.
    pub strike_per_mille: u64,
    /// Of a thousand calls, so many lose their connection, and arrive all the same.
    pub breaking_per_mille: u64,
    pub writers: usize,
    pub readers: usize,
    pub think_us: u64,
    pub pipeline: u64,
    pub expiring_per_mille: u64,
}

impl DeploymentPlan {
    pub fn draw(features: Features, random: &mut Random) -> DeploymentPlan {
        DeploymentPlan {
            features,
            groups: *random.pick(&[2, 3]),
            fault_us: random.between(1_000_000, 2_000_000),
            delay_us: *random.pick(&[100, 300, 1_000]),
            order_period_us: *random.pick(&[40_000, 150_000]),
            strike_per_mille: *random.pick(&[0, 200, 400, 700]),
            breaking_per_mille: *random.pick(&[0, 0, 5, 30]),
            writers: random.between(2, 5) as usize,
            readers: (1 + random.index(2)) * usize::from(features.has(Feature::Readonly)),
            think_us: *random.pick(&[2_000, 5_000, 15_000]),
            pipeline: *random.pick(&[1, 1, 3]),
            expiring_per_mille: *random.pick(&[0, 100, 400]),
        }
    }

    /// The plan of any seed, without the faults that remove a member or damage what it has stored.
    pub fn of_group(&self, group: usize, seed: u64) -> Plan {
        let (any, random) = (Plan::draw(seed, self.features), &mut Random::new(seed, 95));
        let needs_three = [Feature::NodeRoles, Feature::Memory, Feature::Replacing, Feature::Bootstrap]
            .iter()
            .any(|it| any.has(*it));
        let mut plan = Plan {
            group: Some(GroupPlan {
                name: NAMES[group],
                pause_us: *random.pick(&[20_000, 100_000, 500_000]),
                buckets: *random.pick(&[1, 20, 70]),
            }),
            founders: (*random.pick(&[1, 3, 3, 3])).max(if needs_three { 3 } else { 1 }),
            joiners: 0,
            unable: None,
            fault_us: self.fault_us,
            network: NetworkPlan {
                delay_us: any.network.delay_us.min(500),
                between_zones_us: any.network.between_zones_us.min(400),
                loss_per_mille: any.network.loss_per_mille.min(20),
                ..any.network
            },
            weights: any.weights.without_losses(),
            worst: WorstMoments { receipt_per_mille: any.worst.receipt_per_mille, ..WorstMoments::default() },
            request_timeout_ms: 20,
            election_timeout_ms: 20 * random.between(3, 6),
            segment_bytes: *random.pick(&[8 << 10, 8 << 10, 64 << 10]),
            log_max_file_bytes: *random.pick(&[4 << 10, 10 << 10, 30 << 10, 1 << 40]),
            snapshot_part_bytes: any.snapshot_part_bytes.max(1 << 10),
            dump_us: any.dump_us.min(20_000),
            sync_us: any.sync_us.min(1_000),
            scrub_bytes_per_s: 0,
            ping_period_us: USUAL_PING_PERIOD_US,
            clients: 0,
            readers: 0,
            habits: Habits { spells_transactions: true, ..any.habits },
            moving_per_mille: 0,
            in_memory: any.in_memory.iter().map(|host| host % 3).collect(),
            loses_disks_from_us: any.loses_disks_from_us.map(|_| random.below(self.fault_us)),
            ..any
        };
        plan.forks.longest_us = plan.forks.longest_us.min(200_000);
        if plan.has(Feature::NodeRoles) {
            plan.node_roles = NodeRolePlan::draw(&plan, random);
        }
        plan
    }
}
