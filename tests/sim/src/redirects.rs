//! The feature `redirects`: the cluster begins with `raft.follower-proxy no`, so its followers answer `MOVED`.
//!
//! A gateway needs that setting on at all members. So the operator turns it on late in the phase of faults, and starts the
//! gateways only then. Workers begin then too: without forwarding the server blocks them itself, which is not simulated.

use crate::features::Feature;
use crate::random::Random;
use crate::simulation::{Event, Simulation};
use redisraft::model::settings::Settings;
use std::sync::Arc;

/// Selects a random stream of this feature's own, so that its draws do not change those of other features.
const SWITCH: u64 = 520;

impl Simulation {
    /// To be called before any process starts.
    pub fn begin_redirecting(&mut self, seed: u64) {
        if std::mem::take(&mut self.plan.habits.proxies) {
            self.workload.forwarding.jobs_per_mille = 0;
            let at_us = self.plan.fault_us * Random::new(seed, SWITCH).between(70, 95) / 100;
            self.queue.at(at_us, Event::EndRedirecting);
        }
    }

    /// `CONFIG SET raft.follower-proxy yes` at all members, and the same in their files.
    pub fn end_redirecting(&mut self) {
        self.plan.habits.proxies = true;
        self.workload.forwarding = self.plan.forwarding;
        for host in 0..self.machines.len() {
            let machine = &mut self.machines[host];
            let follower_proxy = self.plan.has(Feature::Gateways);
            let settings = Settings { follower_proxy, ..(*machine.settings).clone() };
            machine.settings = Arc::new(settings.clone());
            if let Some(process) = &mut machine.process {
                process.settings = Arc::new(Settings { follower_proxy, ..(*process.settings).clone() });
                process.server.set_forwards(!process.settings.witness);
            }
            self.configure(host, settings);
        }
        self.start_gateways();
    }
}
