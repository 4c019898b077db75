//! The feature `forming`: all machines start empty, and bootstrap the cluster from `raft.seeds` and `raft.bootstrap`.
//!
//! The election of the founder and the text of a standing are the code of `admin/bootstrap/`, and a seed's stage is
//! that of `admin/seeds.rs`. This file models the pauses, the calls between the seeds, and the two small files. The
//! founders are the seeds.
//!
//! The atlas counts on the votes of all seeds. So faults that damage, move, clone or remove a node begin after the
//! bootstrap. The operator then takes `raft.bootstrap` out, and nodes join as in other seeds.

use crate::coverage;
use crate::disk::{Crash, was_injected};
use crate::features::Feature;
use crate::machine::{Machine, disk_error};
use crate::network::Host;
use crate::plan::Plan;
use crate::random::Random;
use crate::simulation::{self, Simulation};
use redisraft_admin::bootstrap::{Answers, SeedStage, Standing, Step, next_step};
use redisraft_admin::seeds::View;
use redisraft_consensus::Raft;
use redisraft_model::status::State;
use std::collections::{BTreeMap, BTreeSet};

const STREAM: u64 = 110;
/// A survey ends then, with the answers that it has.
const TIMEOUT_US: u64 = 500_000;
const PAUSE_US: u64 = 100_000;

#[derive(Debug)]
pub enum Event {
    Asks {
        seed: Host,
    },
    Answered {
        seed: Host,
        text: String,
    },
    TimesOut,
    /// The bootstrap vote is on the disk.
    Voted {
        seed: String,
    },
    /// The raft thread runs `INIT`.
    Founds,
}

struct Survey {
    number: u64,
    life: u64,
    /// As it was when the survey began.
    own: Standing,
    answers: Answers,
    /// It has come to this step, which is not finished.
    step: Option<Step>,
}

pub struct Bootstrap {
    is_formed: bool,
    bootstrap: usize,
    founder: Option<Host>,
    /// The files beside each log. A process in memory forgets its bootstrap vote.
    votes: BTreeMap<Host, (u64, String)>,
    traces: BTreeSet<Host>,
    surveys: BTreeMap<Host, Survey>,
    numbers: u64,
    random: Random,
}

fn name_of(seed: Host) -> String {
    format!("seed{seed}")
}

impl Bootstrap {
    pub fn new(seed: u64, plan: &Plan) -> Bootstrap {
        let mut random = Random::new(seed, STREAM);
        let needs_all = !plan.in_memory.is_empty() || random.chance(200);
        Bootstrap {
            is_formed: !plan.has(Feature::Bootstrap),
            bootstrap: if needs_all { plan.founders } else { plan.founders / 2 + 1 },
            founder: None,
            votes: BTreeMap::new(),
            traces: BTreeSet::new(),
            surveys: BTreeMap::new(),
            numbers: 0,
            random,
        }
    }

    /// Each seed has known that all seeds vote.
    pub fn is_formed(&self) -> bool {
        self.is_formed
    }
}

impl Simulation {
    /// Starts the machines one by one, often in a network that is split.
    pub fn begin_bootstrap(&mut self) {
        let random = &mut self.bootstrap.random;
        let spread_us = self.plan.fault_us / random.pick(&[1000, 20, 8]);
        for host in 0..self.machines.len() {
            self.queue.at(random.below(spread_us), simulation::Event::Start { host });
        }
        // Each pair by itself, so that the seeds see different majorities.
        let cut_per_mille = if self.plan.weights.reconnect > 0 { *random.pick(&[0, 250, 400]) } else { 0 };
        for one in 0..self.machines.len() {
            (0..one)
                .filter(|_| random.chance(cut_per_mille))
                .for_each(|other| self.network.cut_pair(one, other));
        }
    }

    pub fn note_formed(&mut self) {
        let seeds = &self.machines[..self.plan.founders];
        let knows_all = |raft: &Raft| {
            raft.membership_index() <= raft.commit()
                && seeds.iter().all(|seed| raft.membership().is_voter(seed.last_id))
        };
        if !self.bootstrap.is_formed && (0..seeds.len()).all(|seed| self.raft_on(seed).is_some_and(knows_all))
        {
            self.bootstrap.is_formed = true;
            if !self.healed {
                coverage::mark("cluster formed under faults");
            }
        }
    }

    fn standing(&mut self, host: Host) -> Standing {
        let (machine, bootstrap) = (&self.machines[host], &mut self.bootstrap);
        let step =
            bootstrap.surveys.get(&host).filter(|it| it.life == machine.life).and_then(|it| it.step.as_ref());
        let is_asking = matches!(step, Some(Step::Found | Step::Join(_)));
        let view = View {
            settings: &machine.settings,
            state: if machine.node_id().is_some() { State::Up } else { State::Uninitialized },
            cluster_id: "c",
            voters: 0,
            has_request: false,
            traces: bootstrap.traces.contains(&host).then(|| "has no log, but had one".into()),
            data: None,
        };
        let stage = view.stage(is_asking);
        if matches!(stage, SeedStage::Member(_)) && !machine.in_memory {
            bootstrap.traces.insert(host);
        }
        let vote = bootstrap.votes.get(&host).filter(|(life, _)| !machine.in_memory || *life == machine.life);
        Standing {
            process: format!("{host}-{}", machine.life),
            terms: format!("seeds/{}", bootstrap.bootstrap),
            name: Some(String::new()),
            vote: vote.map(|(_, seed)| seed.clone()),
            stage,
            cannot_found: machine.settings.node_role().founding_blocker().is_some(),
            is_founding: false,
        }
    }

    /// A process without a node asks all seeds for their standing.
    pub fn survey(&mut self, host: Host) {
        self.bootstrap.surveys.remove(&host);
        self.bootstrap.numbers += 1;
        let (number, life, own) = (self.bootstrap.numbers, self.machines[host].life, self.standing(host));
        self.bootstrap
            .surveys
            .insert(host, Survey { number, life, own, answers: Answers::new(), step: None });
        for seed in 0..self.plan.founders {
            self.send_bootstrap((host, seed), host, number, Event::Asks { seed });
        }
        self.queue.after(TIMEOUT_US, simulation::Event::Bootstrap { host, number, event: Event::TimesOut });
    }

    fn send_bootstrap(&mut self, (from, to): (Host, Host), host: Host, number: u64, event: Event) {
        if let Some(at_us) = self.network.arrivals(from, to, self.now_us()).first() {
            self.queue.at(*at_us, simulation::Event::Bootstrap { host, number, event });
        }
    }

    /// An event of survey `number` of the process on `host`.
    pub fn continue_bootstrap(&mut self, host: Host, number: u64, event: Event) {
        let is_current =
            |survey: &&mut Survey| (survey.number, survey.life) == (number, self.machines[host].life);
        let Some(survey) = self.bootstrap.surveys.get_mut(&host).filter(is_current) else { return };
        let machine = &self.machines[if let Event::Asks { seed } = event { seed } else { host }];
        let stands_until_us = machine.paused_until_us.max(machine.stalled_until_us).min(self.plan.fault_us);
        if machine.process.is_none() || machine.disk.is_crashing() {
            // The survey of a crashing process ends with it, and another seed's runs into its timeout.
            return;
        }
        if self.queue.now_us() < stands_until_us {
            return self.queue.at(stands_until_us, simulation::Event::Bootstrap { host, number, event });
        }
        crate::trace::set_machine(host);
        match event {
            Event::Asks { seed } => {
                let text = self.standing(seed).encode();
                self.send_bootstrap((seed, host), host, number, Event::Answered { seed, text });
            }
            Event::Answered { .. } | Event::TimesOut if survey.step.is_some() => {}
            Event::Answered { seed, text } => {
                survey
                    .answers
                    .insert(name_of(seed), Ok(Standing::decode(text.as_bytes()).expect("a standing")));
                if survey.answers.len() == self.plan.founders {
                    self.take_step(host);
                }
            }
            Event::TimesOut => self.take_step(host),
            Event::Voted { seed } => {
                let life = survey.life;
                let before = self.bootstrap.votes.insert(host, (life, seed));
                coverage::mark(if before.is_some() { "pledge changed" } else { "seed pledged" });
                self.join_after(PAUSE_US, host, life);
            }
            Event::Founds => self.found(host),
        }
    }

    fn take_step(&mut self, host: Host) {
        let Bootstrap { surveys, bootstrap, random, .. } = &mut self.bootstrap;
        let Survey { number, life, own, answers, step: taken } =
            surveys.get_mut(&host).expect("it is under way");
        for seed in (0..self.plan.founders).map(name_of) {
            answers.entry(seed.clone()).or_insert_with(|| Err(format!("{seed} does not answer")));
        }
        let (step, number, life) = (next_step(own, *bootstrap, answers), *number, *life);
        log::info!("forming a cluster: {step:?}");
        let delay_us = random.long_tailed(20_000).min(TIMEOUT_US);
        match taken.insert(step).clone() {
            Step::Wait(_) => self.join_after(PAUSE_US + delay_us, host, life),
            Step::BootstrapVote(seed) => self
                .queue
                .after(delay_us, simulation::Event::Bootstrap { host, number, event: Event::Voted { seed } }),
            Step::Found => self
                .queue
                .after(delay_us, simulation::Event::Bootstrap { host, number, event: Event::Founds }),
            Step::Join(members) => {
                let member = random.pick(&members);
                let seed = (0..self.plan.founders).find(|seed| name_of(*seed) == *member).expect("a seed");
                self.ask_to_join(host, life, &[seed]);
            }
        }
    }

    fn found(&mut self, host: Host) {
        let (now_us, id) = (self.now_us(), 1 + self.bootstrap.random.below(1 << 30));
        let machine = &mut self.machines[host];
        let life = machine.life;
        if machine.node_id().is_some() {
            return; // a late invitation has come
        }
        let first = Machine::first_entry([(id, &*machine)].into_iter());
        match machine.create_log(&self.plan, id, Some(first)) {
            Ok(store) => machine.promise = Some(store.crash(Crash::Process)),
            Err(error) => {
                assert!(disk_error(&error.into()).is_some_and(was_injected), "machine {host} cannot found");
                machine.wipe();
                self.bootstrap.surveys.remove(&host);
                return self.join_after(PAUSE_US, host, life);
            }
        }
        if let Some(founder) = self.bootstrap.founder.replace(host) {
            panic!("two clusters: machine {founder} has founded one, and machine {host} founds another");
        }
        coverage::mark(if host == 0 {
            "cluster founded by the lowest seed"
        } else {
            "cluster founded by another seed"
        });
        machine.last_id = id;
        machine.disk.settle();
        match machine.start_founder(&self.plan, now_us) {
            Ok(()) => self.plan_turns(host),
            Err(error) => {
                assert!(disk_error(&error).is_some_and(was_injected), "machine {host} cannot found: {error}");
                self.crash_as(host, Crash::Process);
            }
        }
    }
}
