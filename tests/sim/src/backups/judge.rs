//! The checks of backups.
//!
//! * Each entry and time that a directory claims to cover is rebuilt as the dataset that was committed there. Only
//!   damage from outside may keep it from being rebuilt at all.
//! * Verification finds nothing in a directory without such damage. It finds each file that is cut or rotten, and the
//!   entries that are lost with an empty file, or with a missing one that later files follow.
//! * The node is told that an entry is saved only when no loss of power can take it.
//! * After the faults each node's backups reach the last entry and report no failure, without anybody's help.

use super::volume::Volume;
use super::{DAY_SECS, DIRECTORY, Damage, damage};
use crate::coverage;
use crate::network::Host;
use crate::redis::Dataset;
use crate::simulation::Simulation;
use redisraft_backup::{BackupError, Catalog, Directory, Folder, Gap, Moment};
use redisraft_consensus::Index;
use redisraft_model::bridge::backups::Report;
use redisraft_model::status::timings::Timings;
use redisraft_storage::log::Kind;
use std::path::Path;

/// The room that backups need beside two dumps.
const SPARE_BYTES: u64 = 100 << 10;
/// The head of a file of entries is shorter.
const HEAD_BYTES: usize = 128;

/// What `raftlog-tool backups --verify` reports.
fn verify(catalog: &Catalog) -> Vec<String> {
    let of_folder = |folder: &Folder| {
        let gaps = folder.gaps().into_iter().map(|gap| gap.to_string());
        let errors = folder.verify_all().into_iter().map(|error| error.to_string());
        folder.damaged_files().into_iter().chain(gaps).chain(errors)
    };
    catalog.folders.iter().chain(&catalog.without_backup).flat_map(of_folder).collect()
}

/// The first entry of a file of entries, by its name.
fn first_entry(path: &str) -> Option<Index> {
    path.strip_suffix(".entries")?.rsplit('-').nth(1)?.parse().ok()
}

impl Simulation {
    fn catalog(&self, volume: &Volume) -> Catalog {
        let read = Catalog::read_from(volume.disk(), Path::new(DIRECTORY), &self.plan.cluster_id());
        read.expect("a sound disk can be read")
    }

    /// Rebuilds a moment, compares it with the committed dataset, and returns its entry.
    fn rebuild(&self, catalog: &Catalog, moment: Moment) -> Result<Index, BackupError> {
        let past = catalog.at(moment)?;
        let mut dump = vec![0; past.backup.bytes as usize];
        past.dump.read_at(&mut dump, 0).expect("it was verified");
        let mut dataset = Dataset::of(&dump);
        for entry in past.entries {
            let entry = entry?;
            assert!(self.judge.is_decided(&entry), "K4: the backups have another entry {}", entry.index);
            dataset.replay(if entry.kind == Kind::Normal { &entry.payload } else { &[] });
        }
        assert_eq!(dataset.digest(), self.judge.digest(past.index), "K3: the backups of {moment:?} differ");
        match moment {
            Moment::Entry(index) => assert_eq!(past.index, index, "K3: another entry is rebuilt"),
            Moment::Time(second) => {
                let before = self.judge.seconds.range(..=past.index).next_back().map(|(_, second)| second);
                let after = self.judge.seconds.get(&(past.index + 1));
                let is_right = before < Some(&second) && Some(&second) <= after;
                assert!(is_right, "K3: {moment:?} is rebuilt as the time between {before:?} and {after:?}");
            }
        }
        Ok(past.index)
    }

    pub(super) fn judge_backups(&mut self, host: Host) {
        let store = self.backups.store(host);
        let (volume, is_damaged) = (store.volume.copy(), !store.damaged.is_empty());
        let catalog = self.catalog(&volume);
        // A node whose disk is damaged may commit what the judge cannot read yet.
        if catalog.folders.iter().any(|folder| folder.last_known() > self.judge.committed()) {
            return assert!(is_damaged || self.machines.iter().any(|it| it.may_be_damaged), "K4");
        }
        let (chains, spans, random) = (catalog.entries(), catalog.spans(), &mut self.backups.random);
        let moment = match (chains.get(random.index(chains.len())), spans.get(random.index(2 * spans.len())))
        {
            (_, Some(span)) => Moment::Time(random.between(span.from as u64, span.to as u64) as i64),
            (Some(chain), _) if random.chance(500) => Moment::Entry(*chain.end()),
            (Some(chain), _) => Moment::Entry(random.between(*chain.start(), *chain.end())),
            (None, _) => return,
        };
        match (self.rebuild(&catalog, moment), moment) {
            (Ok(_), Moment::Entry(_)) => coverage::mark("entry rebuilt from backups"),
            (Ok(_), Moment::Time(_)) => coverage::mark("time rebuilt from backups"),
            (Err(BackupError::Ambiguous(_)), Moment::Time(_)) if self.has_clock_gone_back() => {}
            (Err(error), _) => assert!(is_damaged, "machine {host} cannot rebuild {moment:?}: {error}"),
        }
        if !is_damaged && self.backups.random.chance(300) {
            self.judge_verification(&volume, &catalog);
        }
    }

    fn has_clock_gone_back(&self) -> bool {
        !self.judge.seconds.values().is_sorted()
    }

    /// `volume` is a copy of a directory without damage.
    fn judge_verification(&mut self, volume: &Volume, intact: &Catalog) {
        for folder in &intact.folders {
            let (files, errors) = (folder.damaged_files(), folder.verify_all());
            assert!(files.is_empty() && errors.is_empty(), "K1, K2: {files:?} {errors:?}");
        }
        let Some((path, how)) = damage(volume, &mut self.backups.random) else { return };
        let catalog = self.catalog(volume);
        let found = verify(&catalog);
        let covers = |catalog: &Catalog, index| catalog.entries().iter().any(|chain| chain.contains(&index));
        let lost = intact.entries().into_iter().flatten().find(|index| !covers(&catalog, *index));
        // A crash of release 0.3 may leave a file without its head. Only the other files can show that it is not of 0.3.
        let files = volume.disk.lengths().into_iter().filter(|(path, _)| first_entry(path).is_some());
        let is_unseen = how == Damage::Missing || first_entry(&path).is_none() || files.count() == 1;
        let is_headless = is_unseen && volume.disk.contents_of(Path::new(&path)).len() < HEAD_BYTES;
        let is_followed = |lost: &Index| {
            let mut firsts = volume.disk.lengths().into_iter().filter_map(|(path, _)| first_entry(&path));
            firsts.any(|first| first > *lost)
        };
        let lost =
            lost.filter(|lost| first_entry(&path).is_some() && (how != Damage::Missing || is_followed(lost)));
        if is_headless && lost.is_none() && !found.iter().any(|line| line.contains(&path)) {
            return;
        }
        let is_told = is_headless || found.iter().any(|line| line.contains(&path));
        assert!(is_told, "K8: {path} is {how:?}, and verification says {found:?}");
        // An export looks only at the gaps. A file that begins with or inside the damaged one passes for its successor.
        let is_overlapped = |lost: &Index| {
            let mut others = volume.disk.lengths().into_iter().filter(|(other, _)| *other != path);
            !is_followed(lost) && others.any(|(other, _)| first_entry(&other) >= first_entry(&path))
        };
        let lost = lost.filter(|lost| !is_overlapped(lost));
        let shows = |gap: Gap, lost| gap.missing.contains(&lost) || gap.file == Some(path.clone().into());
        let is_gap = |lost| catalog.folders.iter().flat_map(Folder::gaps).any(|gap| shows(gap, lost));
        assert!(
            lost.is_none_or(is_gap),
            "K8: {path} is {how:?}, entry {lost:?} is lost, and no gap has it: {found:?}"
        );
        coverage::mark(match how {
            Damage::Missing => "missing backup reported",
            Damage::Empty => "empty backup reported",
            Damage::Cut => "cut backup reported",
            Damage::Rotten => "rotten backup reported",
        });
    }

    /// The backup thread of `host` tells its node how things stand.
    pub fn judge_report(&mut self, host: Host, report: Report) {
        let before = self.backups.reports.insert(host, report.clone()).unwrap_or_default();
        // The files of a shared directory may be those of another node, and a log that lacks room is kept for nobody.
        if report.saved > before.saved && !self.backups.is_shared && !self.plan.backups.is_beside_log {
            let is_saved = |path: &String| first_entry(path).is_some_and(|first| Some(first) <= report.saved);
            let unsynced = self.backups.store(host).volume.disk.unsynced_names().into_iter().find(is_saved);
            assert_eq!(unsynced, None, "K2: entry {:?} counts as saved, and may yet be lost", report.saved);
        }
        let [then, now] = [&before, &report].map(|it| it.listing.clone().unwrap_or_default());
        let has = |words: &str| report.failure.contains(words) && !before.failure.contains(words);
        let marks = [
            (has("room") || has("no storage space"), "backup directory is full"),
            (has("simulated"), "backup directory fails"),
            (report.failure.is_empty() && !before.failure.is_empty(), "backups resumed"),
            (now.backups.len() < then.backups.len(), "backup removed"),
            (now.entries.len() > then.entries.len().max(1), "backups have a gap"),
            (now.unusable.len() > then.unusable.len(), "backup found damaged"),
        ];
        marks.into_iter().filter(|(is_seen, _)| *is_seen).for_each(|(_, name)| coverage::mark(name));
        assert!(!has("this cluster does not have"), "K6: {}", report.failure);
        self.note(report.saved.unwrap_or(0) ^ report.last_time << 24);
    }

    /// After the cluster has converged.
    pub fn await_backups(&mut self) {
        let wanted = self.judge.committed();
        self.converge(self.plan.backup_patience_us(), |it| it.lacks_backup(wanted));
    }

    /// Names a member whose backups fail, or lead to no entry from `wanted` on.
    pub fn lacks_backup(&mut self, wanted: Index) -> Option<String> {
        let members =
            self.leader().and_then(|leader| self.raft_on(leader)).map(|raft| raft.membership().clone());
        let is_due = |host: &Host| {
            let is_member = |id| members.as_ref().is_none_or(|members| members.nodes().any(|it| it == id));
            let is_open = self.plan.takes_backups(*host) && !self.backups.complete.contains(host);
            is_open && !self.plan.is_unable(*host) && self.machines[*host].node_id().is_some_and(is_member)
        };
        let hosts: Vec<Host> = (0..self.machines.len()).filter(is_due).collect();
        let mut missing = None;
        for host in hosts {
            match self.reaches(host, wanted) {
                Ok(()) => _ = self.backups.complete.insert(host),
                Err(why) => {
                    missing = Some(format!("the backups of machine {host} lack entry {wanted}: {why}"))
                }
            }
        }
        if missing.is_some() {
            self.renew_timings();
        }
        missing
    }

    /// A real server has new timings each second, so its node repeats its metadata. That corrects a peer which
    /// believes, from a late frame, that this node is still taking a backup. The timings are modelled only at the end
    /// of a seed, because they would hide the loss of metadata that a node must repeat by itself.
    fn renew_timings(&self) {
        let timings = Timings { threshold_us: self.now_us() / 1_000_000, ..Timings::default() };
        for process in self.machines.iter().flat_map(|machine| &machine.process) {
            process.world.bridge.findings.set_timings(timings.clone());
        }
    }

    fn reaches(&mut self, host: Host, wanted: Index) -> Result<(), String> {
        let process = self.machines[host].process.as_ref().expect("it has a node");
        let (store, plan) = (self.backups.store(host), &self.plan.backups);
        let dump_bytes = self.judge.dataset().dump().len() as u64;
        store.volume.grow_to(if plan.is_beside_log { u64::MAX } else { 2 * dump_bytes + SPARE_BYTES });
        if plan.interval_secs == DAY_SECS {
            // The scrub would take a day to find these.
            store.damaged.iter().for_each(|path| process.world.bridge.suspect_backups.add(Path::new(path)));
        }
        let volume = store.volume.clone();
        match self.backups.reports.get(&host).ok_or("its thread is silent")? {
            Report { failure, .. } if !failure.is_empty() => return Err(failure.clone()),
            Report { saved, .. } if *saved < Some(wanted) => return Err(format!("{saved:?} is saved")),
            _ => {}
        }
        let catalog = self.catalog(&volume);
        let last = catalog.folders.last().ok_or("there is no backup")?.last_entry();
        match last.and_then(|last| self.rebuild(&catalog, Moment::Entry(last))) {
            Ok(last) if last >= wanted => Ok(()),
            Ok(last) => Err(format!("they end at {last}")),
            Err(error) => Err(error.to_string()),
        }
    }
}
