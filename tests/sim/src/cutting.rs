//! An operator truncates a log, as `raftlog-tool repair --truncate-at` does. Acknowledged entries may be lost, and
//! META records that.

use crate::coverage;
use crate::disk::{Crash, SimDisk};
use crate::machine::Machine;
use crate::network::Host;
use crate::plan::Plan;
use crate::simulation::Simulation;
use crate::store::{DIRECTORY, Store};
use redisraft_consensus::{Index, Term};
use redisraft_storage::log::disk::{Disk, Mode};
use redisraft_storage::log::meta::{self, META_NAME};
use redisraft_storage::log::{LogError, WriteRequest};
use std::path::Path;

/// Voters that are cut off while the others commit without them.
pub struct Behind {
    term: Term,
    /// What was committed then.
    commit: Index,
    hosts: Vec<Host>,
}

/// Entries that are committed before the worst is done: those who are cut off have none of them.
const ENOUGH: u64 = 4;

impl Simulation {
    /// As few voters as can commit go on without the others. Then one of them loses the end of its log, and meets only those
    /// that never had it: whom they elect, lacks it.
    pub fn play_forgetting(&mut self, leader: Host, term: Term, commit: Index) {
        let per_mille = self.plan.worst.forget_per_mille;
        match &self.worst.behind {
            Some(behind) if behind.term < term => self.worst.behind = None,
            Some(behind) if commit >= behind.commit + ENOUGH => self.forget_acknowledged(leader),
            Some(_) => {}
            None if self.worst.forgetting.chance(per_mille) => self.leave_behind(leader, term, commit),
            None => {}
        }
    }

    fn leave_behind(&mut self, leader: Host, term: Term, commit: Index) {
        let count = self.plan.founders;
        let mut others: Vec<Host> = (0..count).filter(|host| *host != leader).collect();
        while others.len() > (count - 1) / 2 {
            others.swap_remove(self.worst.forgetting.index(others.len()));
        }
        self.reconnect();
        self.cut_in_two(side_of(&others));
        self.worst.behind = Some(Behind { term, commit, hosts: others });
    }

    fn forget_acknowledged(&mut self, leader: Host) {
        let Some(Behind { commit, hosts: mut side, .. }) = self.worst.behind.take() else { return };
        let others = (0..self.plan.founders).filter(|host| *host != leader && !side.contains(host));
        let others: Vec<Host> = others.filter(|host| self.machines[*host].process.is_some()).collect();
        if others.is_empty() {
            return;
        }
        let target = *self.worst.forgetting.pick(&others);
        if !self.atlas_allows(target) {
            return;
        }
        self.crash_as(target, Crash::Process);
        let from = commit + 1 + self.worst.forgetting.below(ENOUGH);
        if self.machines[target].cut_log(&self.plan, from) {
            coverage::mark("log cut by an operator");
        }
        side.push(target);
        self.reconnect();
        self.cut_in_two(side_of(&side));
    }
}

/// For `cut_in_two`.
fn side_of(hosts: &[Host]) -> u64 {
    hosts.iter().map(|host| 1 << host).sum()
}

impl Machine {
    /// The log of a machine that is down ends before the entry `from`. False: it has none there, or nothing else has what is
    /// before.
    fn cut_log(&mut self, plan: &Plan, from: Index) -> bool {
        if self.process.is_some() || !Store::exists(&self.disk) {
            return false;
        }
        let Ok((mut store, _)) = Store::open(&self.disk, Machine::options(plan)) else { return false };
        let kept = store.base().0.max(self.snapshot_index);
        if from <= kept + 1 || from > store.last_index() {
            store.crash(Crash::Process);
            return false;
        }
        log::info!("cut from entry {from} on");
        let id = store.next_write();
        let cut = store.write_through(WriteRequest { id, truncate_from: Some(from), ..Default::default() });
        let (disk, _) = store.close();
        if cut.is_err() {
            disk.crash(Crash::Process);
            return false;
        }
        begin_recovering(&disk).expect("a disk without errors");
        disk.settle();
        if let Some(promise) = &mut self.promise {
            promise.cutting = true;
        }
        true
    }
}

/// Two generations, so that all four copies say it.
fn begin_recovering(disk: &SimDisk) -> Result<(), LogError> {
    let path = Path::new(DIRECTORY).join(META_NAME);
    let mut meta = meta::read(disk, Path::new(DIRECTORY))?.meta;
    meta.distrusted = true;
    let file = disk.open(&path, Mode::Write).expect("META was read");
    for _ in 0..2 {
        meta.generation += 1;
        meta::write(file.as_ref(), &path, &meta)?;
    }
    Ok(())
}
