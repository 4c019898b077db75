//! The feature `digests`: nodes compare their datasets each second. No fault may make them even suspect a difference. When
//! the cluster has converged, one is planted, which they must name, and repair where a majority can. The
//! leader's dataset prevails then.

use crate::coverage;
use crate::features::Feature;
use crate::network::Host;
use crate::redis::dataset::{Item, TEXT_DB, Value};
use crate::redis::slices::Planted;
use crate::simulation::Simulation;
use redisraft_model::dataset::slices::key_name;

/// The purpose of this feature's random stream.
pub const PLANTING: u64 = 0x736c_6963;
/// The purpose of the stream that decides whether the servers can read slices.
pub const UNCHECKED: u64 = 0x666f_726b;
/// A node that has missed slices is left alone for a while.
const EXTRA_US: u64 = 20_000_000;

impl Simulation {
    /// To be called after each turn of a node.
    pub fn check_comparison(&self, host: Host) {
        let Some(process) = &self.machines[host].process else { return };
        let status = &process.world.bridge.status().comparison;
        let is_planted = self.planted_at == Some(host) || self.is_leader_planted;
        if status.is_unproven {
            coverage::mark("snapshot taken for another server");
        }
        assert!(!status.differs || is_planted, "N42: a dataset that is right is taken for a wrong one");
        let difference = &status.slices.difference;
        assert!(difference.is_empty() || self.planted_at.is_some(), "N40: a false alarm: {difference}");
        if status.equal > 1 {
            coverage::mark(if status.slices.rounds > 0 {
                "datasets compared in slices"
            } else {
                "datasets compared"
            });
        }
    }

    /// The machines of the members that have a dataset, with their votes. `None` unless all of them run.
    fn comparing_hosts(&self) -> Option<Vec<(Host, bool)>> {
        let leader = self.machines[self.leader()?].process.as_ref()?;
        let (node, mut hosts) = (leader.node.as_ref()?, Vec::new());
        for (id, member) in &node.members().0 {
            let runs = |host: &Host| {
                let process = self.machines[*host].process.as_ref();
                process.and_then(|process| process.node.as_ref()).is_some_and(|node| node.id() == *id)
            };
            let host = (0..self.machines.len()).find(runs).filter(|host| !self.plan.is_unable(*host))?;
            hosts.extend(
                (!self.machines[host].process.as_ref()?.settings.witness).then_some((host, member.voting)),
            );
        }
        Some(hosts)
    }

    /// To be called when the cluster has converged, and no client writes.
    pub fn plant_difference(&mut self) {
        let is_on = self.plan.digest_interval_secs > 0 && !self.plan.reads_no_slices;
        let Some(hosts) = self.comparing_hosts().filter(|hosts| is_on && hosts.len() > 1) else { return };
        let leader = self.leader();
        let random = &mut self.planting;
        let (host, _) = *random.pick(&hosts);
        self.is_leader_planted = leader == Some(host);
        if !hosts.iter().any(|(other, is_voting)| *is_voting && *other != host) {
            return; // the only voter with a dataset is the majority, and so is right
        }
        let server = &mut self.machines[host].process.as_mut().expect("it runs").server;
        let is_lasting =
            |key: &&[u8]| server.dataset.item(TEXT_DB, key).is_some_and(|it| it.expires_at_ms.is_none());
        let keys: Vec<Vec<u8>> = server.dataset.keys_in(TEXT_DB).filter(is_lasting).map(Vec::from).collect();
        let item = Some(Item { value: Value::Text(b"planted".to_vec()), expires_at_ms: None });
        let (planted, mark) = match random.below(if keys.is_empty() { 1 } else { 3 }) {
            0 => (
                Planted { database: random.below(3) as u32, key: b"planted".to_vec(), item },
                "extra key named",
            ),
            1 => (Planted { database: TEXT_DB, key: random.pick(&keys).clone(), item }, "changed key named"),
            _ => (
                Planted { database: TEXT_DB, key: random.pick(&keys).clone(), item: None },
                "missing key named",
            ),
        };
        let name = key_name(planted.database, &planted.key);
        (server.saver.slicer.planted, self.planted_at) = (Some(planted.clone()), Some(host));
        self.converge(EXTRA_US, |simulation| {
            simulation.is_leader_planted |= simulation.leader() == Some(host);
            let mut processes = simulation.machines.iter().flat_map(|machine| &machine.process);
            let is_named =
                processes.any(|it| it.world.bridge.status().comparison.slices.difference.contains(&name));
            if is_named {
                return None;
            }
            // A late hand-over may end in a reload, which takes the difference away.
            if let Some(process) = &mut simulation.machines[host].process {
                process.server.saver.slicer.planted.get_or_insert_with(|| planted.clone());
            }
            Some(format!("nobody names {name} of machine {host}"))
        });
        coverage::mark(mark);
        let voters = hosts.iter().filter(|(_, is_voting)| *is_voting).count();
        let others = hosts.iter().filter(|(other, is_voting)| *is_voting && *other != host).count();
        let has_majority = others > voters / 2 && !self.plan.features.has(Feature::Servers);
        self.converge(EXTRA_US, |simulation| {
            let leads = simulation.leader() == Some(host);
            simulation.is_leader_planted |= leads;
            let mut processes = simulation.machines.iter().flat_map(|machine| &machine.process);
            let differs = processes.any(|it| it.world.bridge.status().comparison.differs);
            let process = simulation.machines[host].process.as_mut()?;
            // No dump holds what is planted, so it ends when the leader has overruled the others.
            if leads && differs {
                coverage::mark("majority overruled by the leader");
            }
            let is_planted =
                process.server.saver.slicer.planted.take_if(|_| !has_majority || leads && differs).is_some()
                    || process.server.saver.slicer.planted.is_some();
            match is_planted || differs {
                true => Some(format!("the dataset of machine {host} is not replaced")),
                false => simulation.unfinished(),
            }
        });
        if has_majority {
            coverage::mark("wrong dataset replaced");
        }
    }
}
