//! Forks that freeze a machine for up to seconds, those of the module and those of a user's `BGSAVE`.
//!
//! The dataset is copied when the server's turn asks for the child. The announcement and the freeze follow that turn.
//!
//! Some seeds have no other fault. There no follower stands against its leader, no leader loses its quorum, and no two
//! founders write a dump at once.

use crate::coverage;
use crate::features::{Feature, Features};
use crate::network::Host;
use crate::plan::Plan;
use crate::random::Random;
use crate::simulation::{Event, Simulation};
use redisraft_consensus::{NodeId, Role, Term};
use redisraft_model::bridge::ToNode;
use redisraft_model::settings::Settings;
use std::collections::BTreeMap;
use std::sync::mpsc::{Receiver, TryRecvError, channel};

#[derive(Clone, Copy, Debug, Default)]
pub struct ForkPlan {
    /// The longest that a fork takes.
    pub longest_us: u64,
    /// The size of the page tables, for each microsecond of that. The node expects 50.
    bytes_per_us: u64,
    /// Forks are the only fault.
    pub is_calm: bool,
}

impl ForkPlan {
    pub fn draw(features: Features, random: &mut Random) -> ForkPlan {
        // Each of these brings faults.
        let disturbing = [Feature::Groups, Feature::Replacing, Feature::Bootstrap];
        let is_calm = random.chance(400) && !disturbing.iter().any(|feature| features.has(*feature));
        let longest_us =
            *random.pick(if is_calm { &[700_000, 2_000_000][..] } else { &[1_000, 100_000, 2_000_000] });
        ForkPlan { longest_us, bytes_per_us: *random.pick(&[10, 25]), is_calm }
    }
}

#[derive(Debug)]
pub enum Happening {
    UserForks,
    Over { host: Host, life: u64, took_us: u64 },
}

pub struct Forks {
    random: Random,
    /// The threads that wait in `fork()`, with their machine and its life.
    waiting: Vec<(Host, u64, Receiver<()>)>,
    /// The role, term and leader of each machine after its last turn.
    seen: BTreeMap<Host, (Role, Term, Option<NodeId>)>,
}

impl Forks {
    pub fn new(seed: u64) -> Forks {
        Forks { random: Random::new(seed, 401), waiting: Vec::new(), seen: BTreeMap::new() }
    }
}

impl Plan {
    /// Takes away what could cause an election, or make a snapshot urgent.
    pub fn leave_only_forks(&mut self) {
        let usual = Settings::default();
        self.disk_stall_limit_ms = usual.disk_stall_limit_ms;
        self.main_stall_limit_ms = usual.main_stall_limit_ms;
        self.weights = Default::default();
        self.sync_us = self.sync_us.min(200);
        self.log_max_file_bytes = self.log_max_file_bytes.min(10 << 10);
    }
}

impl Simulation {
    pub fn on_fork(&mut self, happening: Happening) {
        match happening {
            Happening::UserForks if self.healed => {}
            Happening::UserForks => {
                let host = self.forks.random.index(self.machines.len());
                self.enter_fork(host);
                let pause_us = self.forks.random.below(6_000_000);
                self.queue.after(pause_us, Event::Fork(Happening::UserForks));
            }
            Happening::Over { host, life, took_us } => {
                if let Some(process) = self.machines[host].process_of(life) {
                    process.world.bridge.tell_raft(ToNode::Forked { took_us });
                    self.plan_turns(host);
                }
            }
        }
    }

    /// A thread of this machine calls `fork()`.
    pub fn enter_fork(&mut self, host: Host) {
        let Some(process) = self.machines[host].process.as_ref().filter(|_| self.plan.has(Feature::Forks))
        else {
            return;
        };
        let (ForkPlan { longest_us, bytes_per_us, .. }, (go, gone)) = (self.plan.forks, channel());
        process.world.bridge.tell_raft(ToNode::Forking { page_table_bytes: longest_us * bytes_per_us, go });
        self.forks.waiting.push((host, process.life, gone));
        self.plan_turns(host);
    }

    /// Runs the forks that the node has let go on in its turn. In some of them only the server's thread stands still.
    pub fn run_forks(&mut self, host: Host) {
        let (now_us, life) = (self.now_us(), self.machines[host].life);
        let may_go = |(at, _, gone): &mut (Host, u64, Receiver<()>)| {
            *at == host && gone.try_recv() == Err(TryRecvError::Disconnected)
        };
        let going = self.forks.waiting.extract_if(.., may_go).filter(|(_, of, _)| *of == life).count();
        for _ in 0..going {
            let (random, machine) = (&mut self.forks.random, &mut self.machines[host]);
            let longest_us = self.plan.forks.longest_us / if random.chance(300) { 1 } else { 100 };
            let took_us = random.below(longest_us).min(self.plan.fault_us.saturating_sub(now_us));
            let is_frozen = random.chance(800);
            let until_us =
                if is_frozen { &mut machine.paused_until_us } else { &mut machine.stalled_until_us };
            *until_us = (now_us + took_us).max(*until_us);
            self.queue
                .after(took_us + random.below(200), Event::Fork(Happening::Over { host, life, took_us }));
            if is_frozen && took_us > 2 * self.plan.election_timeout_ms * 1000 && self.is_calm() {
                let leads = self.leader() == Some(host);
                coverage::mark(if leads {
                    "long fork of a calm leader"
                } else {
                    "long fork of a calm follower"
                });
            }
        }
    }

    /// Restores bring crashes of their own.
    fn is_calm(&self) -> bool {
        self.plan.forks.is_calm
            && self.machines.iter().all(|machine| machine.life == 1 && machine.process.is_some())
    }

    /// Call it after each turn of the node.
    pub fn check_calm_leadership(&mut self, host: Host) {
        let Some(raft) = self.raft_on(host).filter(|_| self.is_calm()) else { return };
        let (now, votes) = ((raft.role(), raft.term(), raft.leader()), raft.is_voter());
        if let Some((role, term, Some(leader))) = self.forks.seen.insert(host, now) {
            // A hand-over begins a new term at once, and a leader without a vote resigns.
            let has_given_up = now.2.is_none() && now.1 == term && (role == Role::Follower || votes);
            assert!(
                !has_given_up,
                "machine {host} gives up leader {leader} of term {term}, and forks are the only fault"
            );
        }
    }

    /// Call it when `host` has forked for a dump. A joiner is left out, because a founder may not know it yet.
    pub fn check_single_dump(&self, host: Host) {
        if !self.is_calm() || host >= self.plan.founders {
            return;
        }
        let dumps = |other: &Host| {
            self.machines[*other].process.as_ref().is_some_and(|it| it.server.saver.has_child())
        };
        let dumping: Vec<Host> = (0..self.plan.founders).filter(dumps).collect();
        assert!(dumping.len() <= 1, "T1: machines {dumping:?} write their dumps at once");
    }
}
