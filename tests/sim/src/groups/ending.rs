//! The course of a seed. After the faults all moves must end, another one must succeed, and every bundle is read.

use super::desk::Job;
use super::{Deployment, Place};
use crate::client::Client;
use crate::coverage;
use crate::redis::{FIRST_TAGGED, Step, slot_of};
use redisraft_frontend::slots::{COUNT, Map};
use redisraft_model::settings::Settings;

/// Less than the rest of an idle mover, so that a missed change of the map shows.
const CONVERGE_US: u64 = 20_000_000;
const LOOK_PERIOD_US: u64 = 10_000;
const LAST_MOVE: &str = "last";

impl Deployment {
    pub fn run(&mut self) {
        self.run_for(self.plan.fault_us);
        self.heal();
        self.converge(|it| it.unsettled());
        self.move_once_more();
        self.quiet = true;
        self.groups.iter_mut().for_each(|group| group.quiet = true);
        self.clients.push(Client::new());
        let from_us = self.now_us();
        self.converge(|it| it.unsettled().or_else(|| it.audit(from_us)));
        self.judge_gateways();
        self.converge(|it| it.unsettled().or_else(|| it.groups.iter().find_map(|group| group.unfinished())));
        // The umpire knows that no two groups serve a slot, and that no foreign key outlives the clean-up.
        let served: usize = self.umpire.maps().map(|map| map.served().len()).sum();
        assert_eq!(served, usize::from(COUNT), "some slots have no owner\n{}", self.describe());
        self.groups.iter_mut().for_each(|group| group.judge.evictions.add_to(&mut self.history));
        self.history.judge();
        let wanted: Vec<u64> = self.groups.iter().map(|group| group.judge.committed()).collect();
        let patience_us = self.groups.iter().map(|group| group.plan.backup_patience_us()).max();
        self.converge_within(CONVERGE_US + patience_us.expect("there are groups"), |it| {
            it.groups.iter_mut().zip(&wanted).find_map(|(group, index)| group.lacks_backup(*index))
        });
    }

    fn heal(&mut self) {
        self.healed = true;
        self.cut_until_us.clear();
        let pause_us = Settings::default().move_pause_ms * 1000;
        for group in 0..self.groups.len() {
            let cluster = &mut self.groups[group];
            cluster.heal();
            cluster.plan.group.iter_mut().for_each(|plan| plan.pause_us = pause_us);
            let processes = cluster.machines.iter_mut().flat_map(|machine| &mut machine.process);
            processes.for_each(|process| process.server.calls.pause_us = pause_us);
            self.take_notices(group);
        }
    }

    /// Runs until nothing is missing.
    fn converge(&mut self, missing: impl Fn(&mut Deployment) -> Option<String>) {
        self.converge_within(CONVERGE_US, missing);
    }

    fn converge_within(&mut self, time_us: u64, missing: impl Fn(&mut Deployment) -> Option<String>) {
        let end_us = self.now_us() + time_us;
        while let Some(missing) = missing(self) {
            assert!(self.now_us() < end_us, "no convergence after healing: {missing}\n{}", self.describe());
            self.run_for(LOOK_PERIOD_US);
        }
    }

    fn unsettled(&self) -> Option<String> {
        let any = |is: &dyn Fn(&Map) -> bool| self.umpire.maps().any(is);
        let missing = match () {
            _ if self.umpire.maps().count() < self.groups.len() => "a cluster is no group",
            _ if self.threads.values().any(|thread| thread.job == Job::Order) => "an order is not answered",
            _ if any(&|map| map.fence.is_some()) => "a fence stands",
            _ if any(&|map| map.moves().any(|(_, it)| it.state.is_open())) => "a move is open",
            _ if any(&Map::has_foreign_keys) => "foreign keys are not swept",
            _ if any(&|one| any(&|other| one.owners != other.owners)) => "the groups name different owners",
            _ => return None,
        };
        Some(missing.into())
    }

    fn move_once_more(&mut self) {
        let source = self.umpire.server_of(0).expect("slot 0 has an owner");
        let target = (source + 1) % self.groups.len();
        let slots = self.umpire.map(source).expect("it is a group").owned();
        let last = |it: &Deployment| {
            it.umpire.map(target)?.own().moves.iter().find(|it| it.name == LAST_MOVE).cloned()
        };
        // An order that has come late may bring the same slots.
        let is_needless = |it: &Deployment| {
            it.umpire.map(target).is_some_and(|map| slots.difference(&map.owned()).is_empty())
        };
        self.converge(|it| {
            it.unsettled().or_else(|| {
                (last(it).is_none() && !is_needless(it)).then(|| {
                    it.want(target, LAST_MOVE, &slots);
                    "the last move is refused".into()
                })
            })
        });
        if let Some(failed) = last(self).filter(|it| !it.left.is_empty()) {
            panic!("a move without faults has failed: {}", failed.message);
        }
    }

    /// Each gateway must say `ready`, and serve a read if its group has a bundle.
    fn judge_gateways(&mut self) {
        for group in 0..self.groups.len() {
            for host in self.groups[group].gateways.hosts.clone() {
                self.converge(|it| it.groups[group].why_unready(host));
                let answered = self.history.answered;
                self.converge(|it| it.read_through((group, host), answered));
            }
            self.groups[group].stop_gateways();
            self.take_notices(group);
        }
    }

    /// Makes the last client read through this gateway. Returns `None` once a read is served. `answered` is the number
    /// of replies that the history had before the first attempt.
    fn read_through(&mut self, gateway: Place, answered: u64) -> Option<String> {
        if self.history.answered > answered {
            coverage::mark("gateway served after the faults");
            return None;
        }
        let (auditor, now_us) = (self.clients.len() - 1, self.now_us());
        if !self.clients[auditor].is_waiting() {
            let is_served = |bundle: &u32| self.umpire.server_of(slot_of(*bundle)) == Some(gateway.0);
            let bundle = (FIRST_TAGGED..self.workload.bundles()).find(is_served)?;
            self.connect(auditor, gateway);
            let request = self.clients[auditor].send(bundle, Step::ReadAll, now_us, None);
            self.send_requests(auditor, vec![request]);
        }
        Some(format!("the gateway at {gateway:?} has said that it is ready, and serves no command"))
    }

    /// The last client reads the bundles of one group after the other.
    fn audit(&mut self, from_us: u64) -> Option<String> {
        if self.clients.iter().any(Client::is_waiting) {
            return Some("clients wait for answers".into());
        }
        let (auditor, now_us) = (self.clients.len() - 1, self.now_us());
        let mut unread: Vec<u32> = (FIRST_TAGGED..self.workload.bundles()).collect();
        unread.retain(|bundle| !self.history.is_audited(*bundle, from_us));
        let group = self.umpire.server_of(slot_of(*unread.first()?)).expect("each slot has an owner");
        unread.retain(|bundle| self.umpire.server_of(slot_of(*bundle)) == Some(group));
        if self.groups[group].leader().is_some_and(|host| self.connect(auditor, (group, host))) {
            let read = |bundle: &u32| self.clients[auditor].send(*bundle, Step::ReadAll, now_us, None);
            let requests = unread.iter().map(read).collect();
            self.send_requests(auditor, requests);
        }
        Some(format!("the bundles {unread:?} were not read"))
    }
}
