//! A deployment: two or three simulated clusters on one time line, which move slots to each other under their clients.
//!
//! ```text
//!   clients ----------------------.              .--> cluster a --.
//!                                 +--> links ----+--> cluster b --+--> committed effects --> umpire
//!   movers, envoys, orders --> lines             `--> cluster c --'
//! ```
//!
//! * Real code, beside that of each cluster: the check of a command's slot, the map, the steps, the mover, the envoy, and
//!   the node's answers to `RAFT.CHANGES`.
//! * Models: the threads (`desk.rs`), their connections (`line.rs`), and the administrator's orders.
//!
//! The clusters become groups under their clients, and then move ranges of slots back and forth. Some moves are
//! cancelled. Each bundle of keys lies in database 0 under one hash tag. Each cluster has the faults of other seeds,
//! except damage to stored data and removals, and those of `strikes.rs`. With the feature `gateways`, each group has
//! its own gateways.
//!
//! The history of each bundle must be linearizable across the groups. After the faults each slot has one owner, and no
//! group has a foreign key. A run of 100 seeds or more must reach each mark of `OF_GROUPS`, and move keys as often as
//! it has seeds.
//!
//! Not simulated: `RAFT.ONCE`, flushes, full targets, messages and users between groups, groups that leave or are
//! restored, and a transaction that watches another slot than it writes. `tests/groups/` has the first three.

mod clients;
mod desk;
mod ending;
mod line;
mod links;
mod orders;
pub mod plan;
mod strikes;
mod umpire;
pub mod visitors;

use crate::client::{Client, Workload};
use crate::features::Seed;
use crate::history::History;
use crate::network::Host;
use crate::queue::Queue;
use crate::random::Random;
use crate::redis::{Delivery, FIRST_TAGGED};
use crate::{Simulation, trace};
use links::Caller;
use plan::DeploymentPlan;
use std::collections::BTreeMap;
use visitors::Notice;

/// A group, and one of its machines.
type Place = (usize, Host);

enum Event {
    Arrives { link: u64, delivery: Delivery },
    ClientActs { client: usize },
    ClientTimeout { client: usize, request: u64 },
    ThreadActs { thread: u64 },
    Order,
    Strike(strikes::Strike),
    Mend { group: usize },
}

pub struct Deployment {
    pub plan: DeploymentPlan,
    pub groups: Vec<Simulation>,
    pub history: History,
    queue: Queue<Event>,
    random: Random,
    clients: Vec<Client>,
    workload: Workload,
    links: BTreeMap<u64, links::Link>,
    /// Until when nothing passes between a machine and other groups.
    cut_until_us: BTreeMap<Place, u64>,
    desks: BTreeMap<Place, desk::Desk>,
    threads: BTreeMap<u64, desk::Thread>,
    /// The last number of a link, a thread or a move.
    numbers: u64,
    umpire: umpire::Umpire,
    /// Faults and orders are over.
    healed: bool,
    /// Clients ask for nothing new.
    quiet: bool,
}

impl Deployment {
    pub fn new(seed: Seed) -> Deployment {
        let mut random = Random::new(seed.number, 1);
        let plan = DeploymentPlan::draw(seed.features, &mut random);
        let cluster = |group| {
            let seed = random.draw();
            Simulation::with_plan(seed, plan.of_group(group, seed))
        };
        let writers = (0..plan.writers).map(|_| Client::writer(true));
        let clients: Vec<Client> = writers.chain((0..plan.readers).map(|_| Client::reader())).collect();
        let mut queue = Queue::new();
        (0..clients.len()).for_each(|client| queue.at(0, Event::ClientActs { client }));
        queue.at(0, Event::Order);
        Deployment {
            groups: (0..plan.groups).map(cluster).collect(),
            history: History::default(),
            queue,
            random,
            clients,
            workload: Workload::new(FIRST_TAGGED, plan.expiring_per_mille, seed.features),
            links: BTreeMap::new(),
            cut_until_us: BTreeMap::new(),
            desks: BTreeMap::new(),
            threads: BTreeMap::new(),
            numbers: 0,
            umpire: umpire::Umpire::new(plan.groups),
            healed: false,
            quiet: false,
            plan,
        }
    }

    fn now_us(&self) -> u64 {
        self.queue.now_us()
    }

    fn number(&mut self) -> u64 {
        self.numbers += 1;
        self.numbers
    }

    /// Runs the events of all queues in the order of their times.
    fn run_for(&mut self, time_us: u64) {
        let end_us = self.now_us() + time_us;
        loop {
            let due = self.groups.iter().map(|group| group.queue.next_us());
            let now_us = due.fold(self.queue.next_us().min(end_us), u64::min);
            self.queue.advance(now_us);
            self.groups.iter_mut().for_each(|group| group.queue.advance(now_us));
            trace::set_time(now_us);
            if let Some(group) = self.groups.iter().position(|group| group.queue.next_us() == now_us) {
                trace::set_group(plan::NAMES[group]);
                self.groups[group].run_until(now_us, |group| !group.visitors.notices.is_empty());
                self.take_notices(group);
            } else if let Some(event) = self.queue.next(now_us) {
                self.dispatch(event);
            } else {
                return;
            }
        }
    }

    fn dispatch(&mut self, event: Event) {
        match event {
            Event::Arrives { link, delivery } => match self.links.get(&link).map(|it| it.caller) {
                Some(Caller::Client(client)) => self.reach_client(client, delivery),
                Some(Caller::Thread(thread, _)) => self.reach_thread(thread, link, delivery),
                None => {}
            },
            Event::ClientActs { client } => self.client_acts(client),
            Event::ClientTimeout { client, request } => self.client_timeout(client, request),
            Event::ThreadActs { thread } => self.thread_acts(thread),
            Event::Order => self.give_order(),
            Event::Strike(strike) => self.strike(strike),
            Event::Mend { group } => self.mend(group),
        }
    }

    fn take_notices(&mut self, group: usize) {
        for (db, effect) in self.groups[group].judge.effects.iter_mut().flat_map(std::mem::take) {
            self.umpire.commit(group, db, &effect, !self.healed);
        }
        for (host, notice) in std::mem::take(&mut self.groups[group].visitors.notices) {
            match notice {
                Notice::Sent { link, delivery } => self.send_back(link, delivery),
                Notice::Executed { origin, number } => self.history.executed(origin, number),
                Notice::Doubted { origin, number } => self.history.doubt(origin, number),
                Notice::Took { connection, step } => self.aim(group, connection, &step),
                Notice::Shown(map) => self.show((group, host), map),
                Notice::Ended => {
                    self.end_threads((group, host));
                    self.reset_links((group, host));
                }
            }
        }
    }

    /// The machines and the committed map of each group.
    pub fn describe(&self) -> String {
        let describe = |(group, cluster): (usize, &Simulation)| {
            format!("group {}:\n{}\n{:?}\n", plan::NAMES[group], cluster.describe(), self.umpire.map(group))
        };
        self.groups.iter().enumerate().map(describe).collect()
    }
}
