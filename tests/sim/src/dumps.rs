//! The feature `dumps`: servers write dumps that have the right checksum and do not load. The leader may die at each step.
//!
//! | flaw | the check | a load |
//! |---|---|---|
//! | `Plain` | refuses it | must never happen |
//! | `Unchecked`, as a release without the check has left it | refuses it, except in the process that wrote it | crashes the server |
//! | `Hidden`, as in the value of another module | passes it | crashes the server of that machine |
//!
//! Only a minority of the machines has the last two. After the faults no node may report a dump that does not load.

use crate::coverage;
use crate::disk::Crash;
use crate::features::Feature;
use crate::network::Host;
use crate::random::Random;
use crate::redis::dataset::with_trailer;
use crate::redis::dump::Child;
use crate::simulation::Simulation;
use redisraft_storage::snapshot::{Loader, NotLoaded, Reading};

/// The purpose of this feature's random stream.
const FLAWS: u64 = 0x6475_6d70;
/// Each failure doubles the pause before the next dump, and the cluster must converge in time.
const MOST_FLAWS: u32 = 3;
const MARK: &[u8] = b"flaw of the dump";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flaw {
    Plain,
    Unchecked { host: u8, life: u8 },
    Hidden { host: u8 },
}

impl Flaw {
    fn add_to(self, dump: &[u8]) -> Vec<u8> {
        let bytes = match self {
            Flaw::Plain => [0, 0, 0],
            Flaw::Unchecked { host, life } => [1, host, life],
            Flaw::Hidden { host } => [2, host, 0],
        };
        with_trailer(dump, &[MARK, &bytes].concat())
    }

    pub fn of(dump: &[u8]) -> Option<Flaw> {
        // The end mark and the checksum follow the flaw.
        let (before, &[kind, host, life, ..]) = dump.split_last_chunk::<12>()?;
        before.ends_with(MARK).then_some(match kind {
            0 => Flaw::Plain,
            1 => Flaw::Unchecked { host, life },
            _ => Flaw::Hidden { host },
        })
    }

    /// Whether a load crashes the server on this machine.
    pub fn crashes(self, machine: Host) -> bool {
        !matches!(self, Flaw::Hidden { host } if host != machine as u8)
    }

    fn is_refused_by(self, loader: SimLoader) -> bool {
        match self {
            Flaw::Plain => true,
            Flaw::Unchecked { host, life } => (host, life) != (loader.host as u8, loader.life as u8),
            Flaw::Hidden { .. } => false,
        }
    }
}

/// The loader of one process.
#[derive(Clone, Copy)]
pub struct SimLoader {
    pub host: Host,
    pub life: u64,
}

impl Loader for SimLoader {
    fn begin(&self) -> Box<dyn Reading> {
        Box::new(SimReading(*self, Vec::new()))
    }
}

struct SimReading(SimLoader, Vec<u8>);

impl Reading for SimReading {
    fn feed(&mut self, piece: &[u8]) {
        self.1.extend_from_slice(piece);
    }

    fn finish(self: Box<Self>) -> Result<(), NotLoaded> {
        match Flaw::of(&self.1).is_some_and(|flaw| flaw.is_refused_by(self.0)) {
            true => Err(NotLoaded::Refused("a flawed key".into())),
            false => Ok(()),
        }
    }
}

/// Passes every dump. The judges of the backups do not know flaws.
pub struct BlindLoader;

impl Loader for BlindLoader {
    fn begin(&self) -> Box<dyn Reading> {
        Box::new(BlindLoader)
    }
}

impl Reading for BlindLoader {
    fn feed(&mut self, _: &[u8]) {}

    fn finish(self: Box<Self>) -> Result<(), NotLoaded> {
        Ok(())
    }
}

pub struct Flaws {
    random: Random,
    /// How many flawed dumps each machine has written.
    written: Vec<u32>,
}

impl Flaws {
    pub fn new(seed: u64) -> Flaws {
        Flaws { random: Random::new(seed, FLAWS), written: Vec::new() }
    }
}

impl Simulation {
    /// To be called before a child writes its dump.
    pub fn flaw_dump(&mut self, host: Host, child: &mut Child) {
        self.flaws.written.resize(self.machines.len(), 0);
        let is_on = self.plan.has(Feature::Dumps) && !self.healed && self.flaws.written[host] < MOST_FLAWS;
        if !is_on || !self.flaws.random.chance(400) {
            return;
        }
        self.flaws.written[host] += 1;
        // Another node must be able to lead, and to send a snapshot.
        let has_peers = ![Feature::NodeRoles, Feature::Memory].into_iter().any(|it| self.plan.has(it));
        let flaw = match self.flaws.random.below(3) {
            1 if has_peers && self.atlas_allows(host) => {
                Flaw::Unchecked { host: host as u8, life: self.machines[host].life as u8 }
            }
            2 if has_peers && self.atlas_allows(host) => Flaw::Hidden { host: host as u8 },
            _ => Flaw::Plain,
        };
        log::info!("machine {host} dumps wrongly: {flaw:?}");
        child.bytes = flaw.add_to(&child.bytes);
    }

    /// To be called when a dump has become the newest snapshot.
    pub fn judge_flaw(&mut self, host: Host, dump: &[u8]) {
        let Some(flaw) = self.plan.has(Feature::Dumps).then(|| Flaw::of(dump)).flatten() else { return };
        let loader = SimLoader { host, life: self.machines[host].life };
        let is_witness = self.machines[host].settings.witness;
        assert!(is_witness || !flaw.is_refused_by(loader), "N8: a dump that does not load is a snapshot");
        if !self.healed && self.flaws.random.chance(500) {
            self.crash_as(host, Crash::Process);
        }
    }

    pub fn die_of_flaw(&mut self, host: Host, flaw: Flaw) {
        assert_ne!(flaw, Flaw::Plain, "N8: a server is given a dump that does not load");
        coverage::mark("server crashed while it loaded its snapshot");
        self.crash_as(host, Crash::Process);
        self.endanger_leader();
    }

    /// To be called at each step of the handling of a flaw.
    pub fn endanger_leader(&mut self) {
        let is_on = self.plan.has(Feature::Dumps) && !self.healed;
        if let Some(leader) = self.leader().filter(|_| is_on && self.flaws.random.chance(300)) {
            coverage::mark("leader died beside a dump that does not load");
            self.crash_as(leader, Crash::Process);
        }
    }

    /// What the node on this machine reports of a dump that does not load.
    pub fn unloadable_at(&self, host: Host) -> Option<String> {
        let status = self.machines[host].process.as_ref()?.world.bridge.status();
        Some(status.member(status.node_id)?.reported.unloadable.clone()).filter(|report| !report.is_empty())
    }
}
