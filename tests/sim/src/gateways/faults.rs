//! The faults of gateways. They are injected independently of the cluster's faults, because the cluster does not depend
//! on any gateway.

use super::{Event, FIRST, Gateways};
use crate::coverage;
use crate::network::Host;
use crate::random::Random;
use crate::simulation::{self, Simulation};

/// Two clones of a gateway give their forwarded batches the same names only until their counters drift apart. So during
/// the first `FRAGILE_US`, `FRAGILE_PER_MILLE` of their batches lose the connection, and need a receipt.
const FRAGILE_US: u64 = 300_000;
const FRAGILE_PER_MILLE: u64 = 300;

#[derive(Clone, Copy, Debug)]
enum Fault {
    Crash,
    CutOff,
    CutFromLeader,
    Stall,
    ResetTap,
    Clone,
}

#[derive(Clone, Debug, Default)]
pub struct GatewayPlan {
    pub count: usize,
    /// The share of client connections that go to a gateway.
    pub clients_per_mille: u64,
    faults: Vec<Fault>,
    /// The mean time between two faults.
    fault_period_us: u64,
}

impl GatewayPlan {
    pub fn draw(calm: bool, random: &mut Random) -> GatewayPlan {
        use Fault::*;
        let mut faults = vec![Crash, CutOff, CutFromLeader, Stall, ResetTap, Clone];
        faults.retain(|_| !calm && random.chance(500));
        let has_clones = faults.iter().any(|fault| matches!(fault, Clone));
        GatewayPlan {
            count: if has_clones || random.chance(300) { 2 } else { 1 },
            clients_per_mille: *random.pick(&[300, 600, 900]),
            faults,
            fault_period_us: *random.pick(&[500_000, 2_000_000]),
        }
    }
}

impl Gateways {
    /// The share of this machine's batches that lose their connection because the gateway is a new clone.
    pub fn breaking_per_mille(&self, host: Host, now_us: u64) -> u64 {
        self.running
            .get(&host)
            .filter(|gateway| now_us < gateway.fragile_until_us)
            .map_or(0, |_| FRAGILE_PER_MILLE)
    }
}

impl Simulation {
    /// Injects one fault, and schedules the next.
    pub(super) fn gateway_fault(&mut self) {
        let (host, plan, random) =
            (self.gateways.draw_host(), &self.plan.gateways, &mut self.gateways.random);
        if self.healed || plan.faults.is_empty() {
            return;
        }
        let (fault, pause_us) = (*random.pick(&plan.faults), random.below(2 * plan.fault_period_us));
        let longest_us = *random.pick(&[20_000, 500_000, 3_000_000]);
        let for_us = random.below(longest_us);
        self.gateway_event_after(pause_us, Event::Fault);
        log::info!("gateway {host}: {fault:?} for {for_us} us");
        match fault {
            Fault::Crash => {
                coverage::mark("gateway crashed");
                self.stop_gateway(host);
                self.gateway_event_after(for_us, Event::Start { host });
            }
            Fault::CutOff => self.cut_gateway(host, 0..self.machines.len(), for_us),
            Fault::CutFromLeader => self.cut_gateway(host, self.leader(), for_us),
            Fault::Stall => {
                if let Some(gateway) = self.gateways.running.get_mut(&host) {
                    gateway.stalled_until_us = self.queue.now_us() + for_us;
                }
            }
            Fault::ResetTap => self.reset_taps(host),
            Fault::Clone => self.clone_gateway(),
        }
    }

    /// Drops all traffic from these members to the gateway. In one case of three, traffic in the other direction still
    /// arrives.
    fn cut_gateway(&mut self, host: Host, members: impl IntoIterator<Item = Host>, for_us: u64) {
        let is_heard = self.gateways.random.chance(333);
        for member in members {
            coverage::mark("gateway cut off");
            self.network.cut_gateways.insert((member, host));
            self.network.cut_gateways.extend((!is_heard).then_some((host, member)));
        }
        self.gateway_event_after(for_us, Event::CutOver { host });
    }

    /// Starts both gateways from the same process image, and gives each a client at once. If one client got the other
    /// client's reply, the check of the history would fail.
    fn clone_gateway(&mut self) {
        coverage::mark("gateway cloned");
        let origin = self.gateways.random.draw();
        for (client, host) in [FIRST, FIRST + 1].into_iter().enumerate() {
            self.stop_gateway(host);
            self.start_gateway(host, Some(origin));
            self.gateways.running.get_mut(&host).expect("it has started").fragile_until_us =
                self.now_us() + FRAGILE_US;
            if self.plan.group.is_some() {
                continue; // the clients belong to the deployment
            }
            self.disconnect(client);
            self.connect_to_gateway(client, host);
            self.queue.after(0, simulation::Event::ClientActs { client });
        }
    }

    pub fn heal_gateways(&mut self) {
        self.name_seeds();
        for host in self.gateways.hosts.clone() {
            match self.gateways.running.get_mut(&host) {
                Some(gateway) => gateway.stalled_until_us = 0,
                None => self.start_gateway(host, None),
            }
            self.reconnect_gateway(host);
            self.plan_gateway_turn(host);
        }
    }
}
