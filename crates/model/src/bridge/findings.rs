//! What other threads find out about the node's machine and server. The raft thread makes its [`Preflight`] of that.

use crate::status::gateways::Gateways;
use crate::status::preflight::{Certificate, Ineligibility, Preflight, Shortages};
use crate::status::timings::Timings;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

/// What can go wrong at a restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RestartRisk {
    /// The log's path no longer names its directory. The node then acknowledges nothing.
    LogDirectory,
    DamagedLog,
    ServerDirectory,
    TlsFiles,
    PasswordFile,
    Address,
    /// The cluster would refuse `raft.cluster-user` or `raft.cluster-password`.
    JoinLogin,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Findings {
    pub ineligibilities: BTreeSet<Ineligibility>,
    /// Each with the line that explains it.
    pub restart_risks: BTreeMap<RestartRisk, String>,
    pub certificates: Vec<Certificate>,
    pub shortages: Shortages,
    pub doubt: String,
    pub degradation: String,
    pub gateways: Arc<Gateways>,
    pub timings: Option<Arc<Timings>>,
}

impl Findings {
    pub fn preflight(&self) -> Preflight {
        Preflight {
            ineligibility: self.ineligibilities.first().copied(),
            restart_risk: self.restart_risks.values().next().cloned().unwrap_or_default(),
            certificates: self.certificates.clone(),
            shortages: self.shortages.clone(),
            doubt: self.doubt.clone(),
            degradation: self.degradation.clone(),
        }
    }
}

/// Any thread may write. Nobody is woken: the raft thread has a turn twice a second at least.
#[derive(Default)]
pub struct SharedFindings {
    findings: Mutex<Findings>,
    changes: AtomicU64,
}

impl SharedFindings {
    fn lock(&self) -> MutexGuard<'_, Findings> {
        self.findings.lock().expect("no holder of this lock can panic")
    }

    /// `change` returns whether it has changed anything, and so does this.
    fn update(&self, change: impl FnOnce(&mut Findings) -> bool) -> bool {
        let has_changed = change(&mut self.lock());
        self.changes.fetch_add(has_changed.into(), Ordering::SeqCst);
        has_changed
    }

    pub fn set_ineligibility(&self, ineligibility: Ineligibility, is_there: bool) {
        self.update(|it| {
            if is_there {
                it.ineligibilities.insert(ineligibility)
            } else {
                it.ineligibilities.remove(&ineligibility)
            }
        });
    }

    pub fn has_ineligibility(&self, ineligibility: Ineligibility) -> bool {
        self.lock().ineligibilities.contains(&ineligibility)
    }

    /// Records the latest check of a restart risk. Its line is logged when it is new, and when it no longer holds.
    pub fn set_restart_risk(&self, restart_risk: RestartRisk, line: Option<String>) {
        let mut former = None;
        let has_changed = self.update(|it| {
            former = it.restart_risks.remove(&restart_risk);
            it.restart_risks.extend(line.clone().map(|line| (restart_risk, line)));
            former != line
        });
        match (line, former) {
            (Some(line), _) if has_changed => log::error!("{line}"),
            (None, Some(former)) => log::info!("this no longer holds: {former}"),
            _ => {}
        }
    }

    /// A shortage is logged when it begins and when it ends, however its figures change in between.
    pub fn set_shortages(&self, shortages: Shortages) {
        let mut former = Shortages::default();
        self.update(|it| {
            former = std::mem::replace(&mut it.shortages, shortages.clone());
            former != shortages
        });
        for ((_, line), (_, former)) in shortages.named().into_iter().zip(former.named()) {
            match (line.is_empty(), former.is_empty()) {
                (false, true) => log::warn!("{line}"),
                (true, false) => log::info!("this no longer holds: {former}"),
                _ => {}
            }
        }
    }

    /// The line is logged, and shown until the process ends or another one follows.
    pub fn set_doubt(&self, line: String) {
        log::warn!("{line}");
        self.update(|it| std::mem::replace(&mut it.doubt, line) != it.doubt);
    }

    pub fn set_degradation(&self, line: String) {
        self.update(|it| std::mem::replace(&mut it.degradation, line) != it.degradation);
    }

    pub fn set_certificates(&self, certificates: &[Certificate]) {
        self.update(|it| std::mem::replace(&mut it.certificates, certificates.to_vec()) != certificates);
    }

    pub fn set_gateways(&self, gateways: Gateways) {
        self.update(|it| {
            let has_changed = *it.gateways != gateways;
            if has_changed {
                it.gateways = gateways.into();
            }
            has_changed
        });
    }

    pub fn set_timings(&self, timings: Timings) {
        self.update(|it| {
            it.timings = Some(timings.into());
            true
        });
    }

    pub fn restart_risk(&self, restart_risk: RestartRisk) -> Option<String> {
        self.lock().restart_risks.get(&restart_risk).cloned()
    }

    pub fn get(&self) -> Findings {
        self.lock().clone()
    }

    /// The findings, if they have changed since the call that left `seen`. Takes no lock otherwise.
    pub fn get_if_new(&self, seen: &mut u64) -> Option<Findings> {
        let changes = self.changes.load(Ordering::SeqCst);
        (std::mem::replace(seen, changes) != changes).then(|| self.get())
    }
}
