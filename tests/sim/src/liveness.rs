//! The second phase: nothing goes wrong any more, and the cluster has to converge and serve within a bound.
//!
//! Within 20 simulated seconds there is one leader, every machine that can start votes, all datasets are equal, and a
//! last read of all keys is answered. By then each client has its replies or a close, and no server has a parked
//! connection or unsent bytes. That holds at the gate's bounds too, and for clients that stop reading for a while.

use crate::client::Client;
use crate::network::Host;
use crate::plan::{ENOUGH_BACKLOG_BYTES, SHORT_SYNC_US};
use crate::redis::Step;
use crate::simulation::{Event, Simulation};
use crate::trace;
use redisraft_consensus::NodeId;

/// From the end of all faults to answers for everything that was ever asked.
const CONVERGE_US: u64 = 20_000_000;
/// Clients go on asking for so long.
const BUSY_US: u64 = 1_000_000;
const LOOK_PERIOD_US: u64 = 100_000;

impl Simulation {
    /// Runs the seed from its first event to the last question.
    pub fn run(&mut self) {
        let fault_us = self.plan.fault_us;
        self.run_until(fault_us, |_| false);
        self.heal();
        let healed_us = self.now_us().max(fault_us);
        self.run_until(healed_us + BUSY_US, |_| false);
        self.quiet = true;
        self.audit_from_us = self.now_us();
        self.last_write = self.workload.fresh_bundle();
        self.to_audit = (0..=self.last_write).collect();
        // The auditor may also ask like any other client, once a relocation starts the load again.
        self.clients.push(Client::writer(self.plan.habits.spells_transactions));
        self.queue.after(0, Event::Audit);
        // Tight bounds let a subscriber have a few bytes for each commit, so it gets more time while its backlog shrinks.
        for periods in 1.. {
            let backlog = self.subscribers_backlog();
            self.run_until(healed_us + periods * CONVERGE_US, |simulation| simulation.unfinished().is_none());
            // After dumps that have failed, a node pauses for up to a minute.
            let may_pause = periods * CONVERGE_US <= 60_000_000
                && (0..self.machines.len()).any(|host| self.unloadable_at(host).is_some());
            if self.unfinished().is_none()
                || !(may_pause || (1..backlog).contains(&self.subscribers_backlog()))
            {
                break;
            }
        }
        if let Some(missing) = self.unfinished() {
            panic!("no convergence within {CONVERGE_US} us after healing: {missing}\n{}", self.describe());
        }
        self.judge.evictions.add_to(&mut self.history);
        self.judge_restores();
        self.history.judge();
        self.judge_gateways();
        self.judge.messages.judge(&self.history.outside_bundles);
        self.judge.jobs.judge(&self.history.outside_bundles);
        self.await_idle_forwarders();
        self.stop_gateways();
        self.await_backups();
        self.plant_defect();
        self.plant_difference();
        self.tempt_leader();
        self.relocate_all();
    }

    fn subscribers_backlog(&self) -> usize {
        self.machines
            .iter()
            .flat_map(|machine| &machine.process)
            .map(|it| it.server.subscriber_backlog())
            .sum()
    }

    pub fn heal(&mut self) {
        self.healed = true;
        let now_us = self.plan.fault_us;
        self.network.heal();
        self.end_crashed_servers();
        self.backups.heal();
        self.heal_gateways();
        self.plan.backlog_bytes = ENOUGH_BACKLOG_BYTES;
        self.plan.sync_us = self.plan.sync_us.min(SHORT_SYNC_US);
        for one in 0..self.machines.len() {
            (0..one).for_each(|other| self.hint_up(one, other));
        }
        for host in 0..self.machines.len() {
            let machine = &mut self.machines[host];
            machine.disk.heal();
            machine.slow_sync_us = 0;
            machine.wall_skew_ms %= crate::machine::RIGHT_SKEW_MS;
            machine.crash_in_recovery = false;
            machine.paused_until_us = machine.paused_until_us.min(now_us);
            machine.stalled_until_us = machine.stalled_until_us.min(now_us);
            machine.node_stalled_until_us = machine.node_stalled_until_us.min(now_us);
            match &mut machine.process {
                Some(process) => {
                    process.world.calls_left.set(None);
                    process.server.refuse_promotion = false;
                    process.server.saver.refuse = false;
                    process.server.stream.backlog_limit_bytes = ENOUGH_BACKLOG_BYTES;
                    process.world.crash_replacing_per_mille = 0;
                }
                None => self.queue.after(0, Event::Start { host }),
            }
            self.plan_turns(host);
        }
    }

    /// Runs until `missing` finds nothing. It is asked only now and then, so it may be slow.
    pub fn converge(&mut self, extra_us: u64, missing: impl Fn(&mut Simulation) -> Option<String>) {
        let mut time_us = self.now_us();
        let end_us = time_us + CONVERGE_US + extra_us;
        while let Some(missing) = missing(self) {
            assert!(time_us < end_us, "no convergence after healing: {missing}\n{}", self.describe());
            time_us += LOOK_PERIOD_US;
            self.run_until(time_us, |_| false);
        }
    }

    /// The last client writes once, then reads every bundle once more.
    pub fn audit(&mut self) {
        let auditor = self.clients.len() - 1;
        let now_us = self.now_us();
        self.queue.after(100_000, Event::Audit);
        self.remove_unable();
        self.restart_suspects();
        if self.clients[auditor].is_waiting() {
            return;
        }
        let left = self.to_audit.clone();
        self.to_audit =
            left.into_iter().filter(|bundle| !self.history.is_audited(*bundle, self.audit_from_us)).collect();
        let Some(bundle) = self.to_audit.first().copied() else { return };
        if self.clients[auditor].connection.is_none() {
            let address = self.leader().map(|host| self.machines[host].addresses.clients.clone());
            if !self.connect(auditor, address.as_deref()) {
                return;
            }
        }
        let steps: Vec<(u32, Step)> = match self.history.is_written(self.last_write) {
            false => vec![(self.last_write, Step::WriteAll { value: self.workload.fresh_value() })],
            true => {
                let next = self.to_audit.iter().copied().filter(|b| *b < bundle + 50);
                next.map(|bundle| (bundle, Step::ReadAll)).collect()
            }
        };
        let auditor_sends = |(bundle, step)| self.clients[auditor].send(bundle, step, now_us, None);
        let requests = steps.into_iter().map(auditor_sends).collect();
        self.send_requests(auditor, requests);
    }

    /// A member whose join was not finished when its machine went, and that came back elsewhere as another one: an
    /// administrator has to take it out. One that came back at its old place takes the place of the former.
    fn is_nobody(&self, leader: Host, id: NodeId) -> bool {
        let process = self.machines[leader].process.as_ref().expect("it leads");
        let address = process.world.peers.iter().find(|(peer, _)| *peer == id).map(|(_, address)| address);
        self.machines.iter().all(|machine| {
            machine.last_id != id && address.is_some_and(|address| machine.addresses.peers != *address)
        })
    }

    /// What has not converged yet.
    pub fn unfinished(&self) -> Option<String> {
        if self.clients.iter().any(Client::is_waiting) {
            return Some("B7: clients wait for answers".into());
        }
        if !self.to_audit.is_empty() {
            return Some(format!("{} bundles were not read", self.to_audit.len()));
        }
        let Some(leader) = self.leader() else { return Some("nobody leads".into()) };
        let leading = self.machines[leader].process.as_ref()?.node.as_ref()?.raft();
        let last = leading.last().index;
        if last != self.judge.committed() {
            return Some("not all is committed".into());
        }
        let mut learners = leading.membership().learners.iter();
        if let Some(learner) = learners.find(|id| !self.is_nobody(leader, **id) && !self.declines_vote(**id))
        {
            return Some(format!("node {learner} has no vote yet"));
        }
        for host in 0..self.machines.len() {
            let machine = &self.machines[host];
            if machine.refused || self.plan.is_unable(host) {
                continue;
            }
            let Some(process) = &machine.process else { return Some(format!("machine {host} is down")) };
            // Who was taken out joins anew as well; who has lost all by damage cannot, before it is taken out.
            let Some(node) = &process.node else {
                match machine.may_be_damaged {
                    true => continue,
                    false => return Some(format!("machine {host} has not joined")),
                }
            };
            let raft = node.raft();
            let is_member = leading.membership().nodes().any(|id| id == node.id());
            let applied = process.world.bridge.applied();
            if let Some(report) = self.unloadable_at(host).filter(|_| is_member) {
                return Some(format!("machine {host} reports: {report}"));
            }
            if process.server.holds_a_batch() {
                return Some(format!("the server of machine {host} holds a batch"));
            }
            if let Some(connection) = process.server.neglected_connection() {
                return Some(format!("B7: the server of machine {host} neglects connection {connection}"));
            }
            // Who knows only nodes that are not there any more, or are elsewhere, has nobody to ask.
            let is_there = |id| leading.membership().nodes().any(|other| other == id);
            let mut peers = process.world.peers.iter();
            let may_hear = peers.any(|(id, address)| is_there(*id) && self.found_at(*id, address).is_some());
            if !is_member && may_hear && self.judge.was_removed(node.id()) {
                return Some(format!("machine {host} does not know that node {} was removed", node.id()));
            }
            if is_member && (raft.term() != leading.term() || raft.commit() != last) {
                return Some(format!("machine {host} has committed {} of {last}", raft.commit()));
            }
            let held = if process.settings.witness { 0 } else { last };
            if is_member && host != leader && applied != held {
                return Some(format!("the server of machine {host} holds {applied} of {last}"));
            }
            if let Some(missing) = is_member.then(|| self.lacks_users(host)).flatten() {
                return Some(missing);
            }
            let dataset = &process.server.dataset;
            let digests = (dataset.digest(), dataset.exposed_digest());
            if is_member && digests != (self.judge.digest(held), self.judge.exposed_digest(held)) {
                return Some(format!("the server of machine {host} holds another dataset"));
            }
        }
        self.unfinished_restore().or_else(|| self.unfinished_rotation(leader))
    }

    /// One line for each machine.
    pub fn describe(&self) -> String {
        trace::set_time(self.now_us());
        let line = |host: Host| {
            let machine = &self.machines[host];
            let Some(process) = &machine.process else {
                return format!("m{host}: down{}", if machine.refused { ", its log is refused" } else { "" });
            };
            let Some(node) = &process.node else { return format!("m{host}: no member") };
            let raft = node.raft();
            format!(
                "m{host}: node {} {:?} term {} leader {:?} commit {} durable {} last {:?} applied {} gate {} {:?}",
                node.id(),
                raft.role(),
                raft.term(),
                raft.leader(),
                raft.commit(),
                raft.durable(),
                raft.last(),
                process.world.bridge.applied(),
                process.server.gate_is_open(),
                raft.membership()
            )
        };
        (0..self.machines.len()).map(line).collect::<Vec<_>>().join("\n")
    }
}
