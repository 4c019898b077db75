//! What a number of runs has done and met, and whether it proves anything.
//!
//! A run of 20 minutes or more fails unless it has had every feature, operation and kind of fault, and a reply from the
//! log. Its second half passes over seeds that add nothing of what is still missing.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use crate::effects::{self, Counts, PAUSES};
use crate::features::{self, Feature, Features};
use crate::fleet::former_module;
use crate::judges::observer::View;
use crate::nemesis::Nemesis;
use crate::plan::{
    DEFECTS, DROPS, FULL_ROLLBACK, FormerRelease, KINDS, OF_SUCCESSION, OTHER_RELEASE, Plan, WRONG_DUMPS,
};
use crate::record::Record;
use crate::shim::Control;
use crate::violation::{Result, Violation};

#[derive(Default)]
pub struct Summary {
    pub seeds: Vec<u64>,
    /// The features of each of them.
    features: Vec<Features>,
    /// The servers take `CLIENT PAUSE`, which Redis 7.0 refuses.
    pub can_pause: bool,
    pub former_release: FormerRelease,
    /// Each seed loads the module with defects. A node with an unknown module never rolls back single keys.
    pub always_has_defects: bool,
    answered: Counts,
    unknown: Counts,
    refused: BTreeMap<String, u64>,
    /// Faults by kind that were planned, and that were done.
    planned: Counts,
    done: Counts,
    /// What came of the faults.
    effects: Counts,
    /// What patient clients have seen, by the bound that allows it.
    excused_closings: Counts,
    excused_errors: Counts,
    /// The seeds with a gateway of the current release, and those with one of the former release.
    gateways: [u64; 2],
    leader_changes: u64,
    longest_silence: Duration,
    longest_silence_seed: u64,
}

fn add<K: Ord + Clone>(sum: &mut BTreeMap<K, u64>, more: &BTreeMap<K, u64>) {
    for (name, count) in more {
        *sum.entry(name.clone()).or_default() += count;
    }
}

/// The kinds of operations that a long run must all have had answered.
const OPERATIONS: [&str; 12] = [
    "read",
    "set",
    "delete",
    "compare-and-set",
    "increment",
    "append",
    "read all",
    "write all",
    "take lock",
    "give lock",
    "add member",
    "read members",
];

/// What must have come of a long run, each with the kind of fault or the feature that brings it about.
const EFFECTS: [(&str, &str); 61] = [
    ("connections torn at a byte", "tear"),
    ("connections cut", "partition"),
    ("messages held back", "partition"),
    ("messages that were late", "delay"),
    ("syncs that failed", "failing disk"),
    ("syncs that were slow", "slow disk"),
    ("syncs that hung", "hanging disk"),
    ("writes that failed", "failing disk"),
    ("writes without space", "full disk"),
    ("writes that were torn", "failing disk"),
    ("times that were shifted", "clock jump"),
    ("times of elections that were shifted", "clock drift"),
    ("transfers that were made", "transfer"),
    ("compactions that were made", "compaction"),
    ("nodes that were taken out", "removal"),
    ("sleeps to their end", "sleep"),
    ("scripts to their end", "script"),
    ("slow scripts that have written", "writing script"),
    ("reloads that were made", "reload"),
    ("rotations of the secret", "rotation"),
    (PAUSES, "client pause"),
    (effects::OVERDUE, "pause"),
    (effects::PARTIAL_ROLLBACKS, "partition"),
    (effects::FULL_ROLLBACKS, FULL_ROLLBACK),
    (effects::ROLLBACKS_COMPARED, "partition"),
    (effects::SPOILT_DUMPS, WRONG_DUMPS),
    (effects::REPLACED, "wiped disk"),
    (effects::FLIPPED_IN_LOG, "damaged log"),
    (effects::FLIPPED_IN_SNAPSHOT, "damaged snapshot"),
    (effects::MISTAKES, "restore"),
    (effects::RESTORES, "restore"),
    (effects::WHOLE_RESTORES, "whole restore"),
    (effects::PASSWORDS, "password"),
    (effects::REVOKED_LOGINS, "password"),
    (effects::SETTINGS, "setting"),
    (effects::CHANGES_MIRRORED, "kill"),
    (effects::CHANGES_REREAD, "kill"),
    (effects::WATCHED, "kill"),
    (effects::SCANS_REPEATED, "transfer"),
    (effects::JOINED_BY_SEEDS, "Seeds"),
    (effects::BACKUPS_REBUILT, "Backups"),
    (effects::DELETED_USERS, "SharedConfig"),
    (effects::READ_ON_REPLICA, "ReplicationPort"),
    (effects::EVICTED, "Maxmemory"),
    (effects::FORWARDED, "Forwarding"),
    (effects::PATIENT_OPERATIONS, "Forwarding"),
    (effects::PATIENT_JOBS, "Forwarding"),
    (effects::PATIENT_CHANGES, "Forwarding"),
    (effects::RECOVERED, "Forwarding"),
    (effects::ENDORSED, "Forwarding"),
    (effects::COMPARED, "Forwarding"),
    (effects::DISTURBANCES, "Forwarding"),
    (effects::LIMITED, "Forwarding"),
    (effects::ABANDONED, "Forwarding"),
    (effects::TIMEOUTS, "Forwarding"),
    (effects::INVALIDATED, "Forwarding"),
    (effects::CACHES_WAITED, "Forwarding"),
    (effects::BURSTS, "Forwarding"),
    (effects::IDLE_CLUSTERS, "Forwarding"),
    (effects::RESETS, "reset"),
    (effects::POISONED, "crashing command"),
];

/// What must also have come of a long run that always has the former release.
const EFFECTS_OF_BOTH_RELEASES: [(&str, &str); 6] = [
    (effects::UPGRADES, OTHER_RELEASE),
    (effects::DOWNGRADES, OTHER_RELEASE),
    (effects::GATEWAYS[0][0], "Forwarding"),
    (effects::GATEWAYS[0][1], "Forwarding"),
    (effects::GATEWAYS[1][0], "Forwarding"),
    (effects::GATEWAYS[1][1], "Forwarding"),
];

impl Summary {
    pub fn add_plan(&mut self, plan: &Plan) {
        self.seeds.push(plan.seed);
        self.features.push(plan.features.clone());
    }

    pub fn add_run(&mut self, plan: &Plan, record: &Record, nemesis: &Nemesis, view: &View) {
        add(&mut self.answered, &record.answered);
        add(&mut self.unknown, &record.unknown);
        add(&mut self.refused, &record.refused);
        add(&mut self.done, &nemesis.done);
        add(&mut self.effects, &nemesis.fleet.effects.counts());
        add(&mut self.effects, &view.sums);
        add(&mut self.excused_closings, &nemesis.fleet.excused_closings.counts());
        add(&mut self.excused_errors, &nemesis.fleet.excused_errors.counts());
        for event in plan.rounds.iter().flatten() {
            *self.planned.entry(event.fault.kind()).or_default() += 1;
        }
        let disturbed = nemesis.fleet.proxy.disturbed();
        for (name, count) in [
            ("connections torn at a byte", disturbed.torn),
            ("connections cut", disturbed.cut),
            ("messages held back", disturbed.stalled),
            ("messages that were late", disturbed.delayed),
        ] {
            *self.effects.entry(name).or_default() += count;
        }
        for done in nemesis.fleet.controls().map(Control::done) {
            for (name, count) in [
                (effects::RESETS, done.resets),
                (effects::SPOILT_DUMPS, done.spoilt_dumps),
                ("syncs that failed", done.failed_syncs),
                ("syncs that were slow", done.slow_syncs),
                ("syncs that hung", done.hung_syncs),
                ("writes that failed", done.failed_writes),
                ("writes without space", done.writes_without_space),
                ("writes that were torn", done.torn_writes),
                ("times that were shifted", done.shifted_times),
                ("times of elections that were shifted", done.shifted_steady_times),
            ] {
                *self.effects.entry(name).or_default() += count;
            }
        }
        if let Some(gateway) = &nemesis.fleet.gateway {
            let release = usize::from(gateway.setup().library.is_some());
            self.gateways[release] += 1;
            for (_, is_former) in nemesis.chronicle.leaderships() {
                *self.effects.entry(effects::GATEWAYS[release][usize::from(is_former)]).or_default() += 1;
            }
        }
        self.leader_changes += view.leader_changes();
        if record.longest_silence > self.longest_silence {
            (self.longest_silence, self.longest_silence_seed) = (record.longest_silence, plan.seed);
        }
    }

    /// Operations that were answered.
    pub fn answers(&self) -> u64 {
        self.answered.values().sum()
    }

    /// How often this has come of the faults.
    pub fn effect(&self, name: &str) -> u64 {
        self.effects.get(name).copied().unwrap_or(0)
    }

    fn seeds_with(&self, features: &[Feature]) -> usize {
        self.features.iter().filter(|on| features.iter().all(|feature| on.contains(feature))).count()
    }

    /// What a long run must have had and has not, each with the kind of fault or the feature that brings it about.
    fn missing(&self) -> Vec<(String, String)> {
        let kinds = KINDS.into_iter().filter(|kind| !self.done.contains_key(kind));
        let impossible: &[&str] = match self.former_release {
            FormerRelease::Drawn => &[],
            FormerRelease::Always => &[DEFECTS[0], DEFECTS[1], OF_SUCCESSION[0], OF_SUCCESSION[1]],
            FormerRelease::Never => &[OTHER_RELEASE],
        };
        let kinds = kinds.filter(|kind| !impossible.contains(kind)).map(|kind| (kind, kind));
        let always_mixes = self.former_release == FormerRelease::Always;
        let effects = EFFECTS
            .into_iter()
            .chain(EFFECTS_OF_BOTH_RELEASES.into_iter().filter(|_| always_mixes))
            .filter(|(name, _)| self.effect(name) == 0 && (*name != PAUSES || self.can_pause))
            .filter(|(name, _)| *name != effects::PARTIAL_ROLLBACKS || !self.always_has_defects);
        let operations =
            OPERATIONS.into_iter().filter(|it| !self.answered.contains_key(it)).map(|it| (it, "kill"));
        let features = features::all().filter(|it| self.seeds_with(&[*it]) == 0).map(|it| format!("{it:?}"));
        let named =
            kinds.chain(effects).chain(operations).map(|(name, cause)| (name.to_owned(), cause.to_owned()));
        named.chain(features.map(|name| (name.clone(), name))).collect()
    }

    /// Whether nothing is missing that can be had, or this plan may bring about some of it.
    pub fn is_helped_by(&self, plan: &Plan) -> bool {
        let mut causes: Vec<String> = self.missing().into_iter().map(|(_, cause)| cause).collect();
        causes.retain(|cause| cause != OTHER_RELEASE || former_module().is_some());
        let kinds = plan.kinds().into_iter().map(str::to_owned);
        causes.is_empty()
            || kinds.chain(plan.features.iter().map(|it| format!("{it:?}"))).any(|it| causes.contains(&it))
    }

    /// All in one line.
    pub fn counts(&self, failures: usize) -> String {
        format!(
            "{} seeds, {failures} failed, {} faults of {} of {} kinds, {} changes of leader, {} operations answered, \
             {} of patient clients, {} compared with a plain server, {} replies from the log, {} upgrades, \
             {} downgrades, {} gateways of the current release and {} of the former",
            self.seeds.len(),
            self.done.values().sum::<u64>(),
            self.done.len(),
            KINDS.len(),
            self.leader_changes,
            self.answers(),
            self.effect(effects::PATIENT_OPERATIONS),
            self.effect(effects::COMPARED),
            self.effect(effects::RECOVERED),
            self.effect(effects::UPGRADES),
            self.effect(effects::DOWNGRADES),
            self.gateways[0],
            self.gateways[1]
        )
    }

    /// Says whether what was planned has happened. A `long` run must have had everything.
    ///
    /// # Errors
    /// Naming what has not.
    pub fn prove(&self, long: bool) -> Result<()> {
        // A short run has each fault once or twice: a single one may have found nobody to be done to.
        let never = self.missing().into_iter().filter(|_| long).map(|(name, _)| match name.as_str() {
            OTHER_RELEASE if former_module().is_none() => {
                format!("{name} (FORMER_MODULE must name its module)")
            }
            kind if DROPS.contains(&kind) && !cluster::machine::is_in_private_network() => {
                format!("{name} (the run needs the right to make a network namespace)")
            }
            _ => name,
        });
        let never: Vec<String> = never.collect();
        let fewest = 100 * self.seeds.len() as u64;
        if self.answers() < fewest {
            return Err(Violation::Vacuous(format!("{} answers, fewer than {fewest}", self.answers())));
        }
        if self.done.is_empty() {
            return Err(Violation::Vacuous("no fault was done".to_owned()));
        }
        match never.is_empty() {
            true => Ok(()),
            false => Err(Violation::Vacuous(format!("never happened: {}", never.join(", ")))),
        }
    }
}

fn table<K: fmt::Display>(
    formatter: &mut fmt::Formatter<'_>,
    title: &str,
    counts: &BTreeMap<K, u64>,
) -> fmt::Result {
    writeln!(formatter, "{title}: {}", counts.values().sum::<u64>())?;
    counts.iter().try_for_each(|(name, count)| writeln!(formatter, "{count:>10}  {name}"))
}

impl fmt::Display for Summary {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        table(formatter, "answered", &self.answered)?;
        table(formatter, "of unknown outcome (only what writes)", &self.unknown)?;
        table(formatter, "refused, and sent again", &self.refused)?;
        table(formatter, "closings of patient clients, all excused", &self.excused_closings)?;
        table(formatter, "errors and nils of patient clients, all excused", &self.excused_errors)?;
        writeln!(formatter, "faults: {}", self.done.values().sum::<u64>())?;
        for (kind, planned) in &self.planned {
            let done = self.done.get(kind).copied().unwrap_or(0);
            writeln!(formatter, "{done:>10}  {kind} (planned: {planned})")?;
        }
        writeln!(formatter, "what came of them")?;
        self.effects.iter().try_for_each(|(name, count)| writeln!(formatter, "{count:>10}  {name}"))?;
        writeln!(formatter, "{:>10}  changes of leader", self.leader_changes)?;
        writeln!(
            formatter,
            "longest time without an answer, under faults: {:.1} s (seed {})",
            self.longest_silence.as_secs_f64(),
            self.longest_silence_seed
        )?;
        writeln!(formatter, "features, on in so many of {} seeds", self.seeds.len())?;
        features::all().try_for_each(|it| writeln!(formatter, "{:>10}  {it:?}", self.seeds_with(&[it])))?;
        let pairs = features::all()
            .flat_map(|one| features::all().filter(move |it| one < *it).map(move |it| [one, it]));
        let rarest = pairs.min_by_key(|pair| self.seeds_with(pair)).expect("there are features");
        writeln!(formatter, "{:>10}  the rarest pair: {rarest:?}", self.seeds_with(&rarest))?;
        let seeds: Vec<String> = self.seeds.iter().map(u64::to_string).collect();
        write!(formatter, "seeds: {}", seeds.join(" "))
    }
}
