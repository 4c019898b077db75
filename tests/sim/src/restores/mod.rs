//! The feature `restores`: administrators who send `RAFT.RESTORE` to any node, which runs the crate `restore`.
//!
//! `platform.rs` and `lines.rs` give that code its threads, connections and second server. Its own files are real ones,
//! in a temporary directory. `judge.rs` has the checks.
//!
//! Administrators return to entries and times, and undo that: all keys or those of a pattern, by a transaction or a
//! swap, from the log or the backups. Some orders overlap, and some wait for a follower that lags. Either node may
//! crash. `mistakes.rs` adds flushes and `KEEP-LATER`.
//!
//! Not simulated: `BEFORE-WRITE`, `BACKUP`, `BESIDE`, restores in groups, functions, rights, clients that write to a
//! spare database, and faults of the disk that holds the undo.

mod eras;
mod judge;
mod lines;
pub mod mistakes;
mod platform;

use crate::features::Feature;
use crate::machine::Machine;
use crate::network::Host;
use crate::plan::Plan;
use crate::random::Random;
use crate::redis::Dataset;
use crate::simulation::{Event, Simulation};
use crate::store::DIRECTORY;
use crate::{backups, coverage};
use lines::Line;
use platform::{Mailbox, Simulated};
use redisraft_backup::utc;
use redisraft_consensus::Index;
use redisraft_frontend::dispatch::refusals::lack_of_dataset;
use redisraft_model::bridge::{Answer, RequestId};
use redisraft_model::shared_config::CheckedRights;
use redisraft_restore::{Local, Recipe, Restorer, Site};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

const USER: &[u8] = b"default";
const PATTERNS: [&str; 5] = ["r:*", "[cl]:*", "*[02468]", "?:1*", "none"];

#[derive(Debug)]
pub enum Happening {
    Order,
    /// An order waits until then for a node that hears its leader and lacks committed entries.
    AwaitLaggard {
        until_us: u64,
    },
    /// The administrator has read the plan of this order.
    Confirm {
        order: usize,
    },
    Crash {
        host: Host,
    },
}

/// Of a thousand steps that write, so many meet each of these faults.
#[derive(Clone, Copy)]
struct Faults {
    breaking_per_mille: u64,
    crash_per_mille: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Target {
    Entry(Index),
    Time(i64),
    /// The moment before the restore of this order.
    Undo(usize),
    /// A span of entries that `KEEP-LATER` reverts.
    Entries {
        after: Index,
        last: Index,
    },
    Flush,
}

/// One `RAFT.RESTORE`, and what was answered.
#[derive(Debug)]
struct Order {
    host: Host,
    life: u64,
    target: Target,
    pattern: Option<&'static str>,
    /// The last committed entry when it was sent.
    committed: Index,
    /// The last committed entry when the plan arrived.
    planned_at: Index,
    keeps_later: bool,
    is_at_leader: bool,
    /// The command that waits for its answer.
    request_id: Option<RequestId>,
    plan: Option<String>,
    is_confirmed: bool,
    outcome: Option<String>,
    /// The digest of the undo that the node has kept.
    undo: Option<u64>,
}

impl Order {
    /// The last word of its plan.
    fn id(&self) -> Option<&str> {
        self.plan.as_ref()?.rsplit(' ').next()
    }
}

/// The `dir` of all servers. It is removed with this value.
struct Home(PathBuf);

impl Home {
    fn create() -> Home {
        static COUNT: AtomicU64 = AtomicU64::new(0);
        let name = format!("redisraft-sim-{}-{}", std::process::id(), COUNT.fetch_add(1, Relaxed));
        let path = std::env::temp_dir().join(name);
        // A seed that failed in an earlier process of this id may have left it.
        drop(std::fs::remove_dir_all(&path));
        std::fs::create_dir(&path).expect("a temporary directory");
        Home(path)
    }
}

impl Drop for Home {
    fn drop(&mut self) {
        drop(std::fs::remove_dir_all(&self.0));
    }
}

pub struct Restores {
    orders: Vec<Order>,
    /// The mean time between two orders.
    period_us: u64,
    /// Of a thousand orders, so many have a pattern. Of the others so many ask for a swap.
    pattern_per_mille: u64,
    swap_per_mille: u64,
    faults: Faults,
    mailbox: Mailbox,
    lines: BTreeMap<u64, Line>,
    home: Option<Home>,
    random: Random,
    /// The random stream of the feature `mistakes`.
    mistakes: Random,
    hides_logged_writes: bool,
}

impl Restores {
    pub fn new(seed: u64, plan: &Plan) -> Restores {
        let mut random = Random::new(seed, 320);
        let crash_per_mille = if plan.weights.crash > 0 { *random.pick(&[0, 60, 200]) } else { 0 };
        Restores {
            orders: Vec::new(),
            period_us: *random.pick(&[600_000, 1_200_000, 2_400_000]),
            pattern_per_mille: *random.pick(&[0, 300, 700]),
            swap_per_mille: *random.pick(&[300, 1000]),
            faults: Faults { breaking_per_mille: *random.pick(&[0, 30, 200]), crash_per_mille },
            mailbox: Mailbox::new(Random::new(seed, 321)),
            lines: BTreeMap::new(),
            home: plan.has(Feature::Restores).then(Home::create),
            random,
            mistakes: Random::new(seed, 322),
            hides_logged_writes: false,
        }
    }
}

impl Simulation {
    pub fn on_restore(&mut self, happening: Happening) {
        match happening {
            Happening::Order if !self.quiet => {
                let Restores { random, period_us, .. } = &mut self.restores;
                // Some restores run at the same time.
                let longest_us = if random.chance(350) { 5_000 } else { 2 * *period_us };
                self.queue.after(random.below(longest_us), Event::Restore(Happening::Order));
                let until_us = if random.chance(300) { self.queue.now_us() + *period_us } else { 0 };
                self.await_laggard(until_us);
            }
            Happening::AwaitLaggard { until_us } if !self.quiet => self.await_laggard(until_us),
            Happening::Confirm { order } if !self.quiet => self.confirm_restore(order),
            Happening::Crash { host } if !self.healed => {
                coverage::mark("crashed inside a restore");
                self.crash(host);
            }
            _ => {}
        }
    }

    /// The simulator ends the threads of a node that is removed, so its orders end as in a crash.
    pub fn abandon_restores(&mut self, host: Host) {
        const NO_LIFE: u64 = 0;
        let orders = self.restores.orders.iter_mut().filter(|order| order.host == host);
        orders.for_each(|order| order.life = NO_LIFE);
        self.serve_restores();
    }

    fn await_laggard(&mut self, until_us: u64) {
        let current = |machine: &Machine| machine.process.as_ref()?.node.as_ref()?.current_index();
        let lags = |machine| current(machine).is_some_and(|index| index + 2 < self.judge.committed());
        match self.machines.iter().position(lags) {
            None if self.now_us() < until_us => {
                self.queue.after(5_000, Event::Restore(Happening::AwaitLaggard { until_us }))
            }
            laggard => self.order_restore(laggard),
        }
    }

    /// Returns `None` if this machine takes no `RAFT.RESTORE` now.
    fn restorer(&mut self, host: Host) -> Option<Arc<Restorer>> {
        let (now_us, machine) = (self.now_us(), &mut self.machines[host]);
        let is_running =
            now_us >= machine.paused_until_us.max(machine.stalled_until_us) && !machine.disk.is_crashing();
        let process = machine.process.as_mut().filter(|process| is_running && process.node.is_some())?;
        let bridge = &process.world.bridge;
        let begin = || {
            let (mailbox, backups) = (self.restores.mailbox.clone(), self.backups.volume(host));
            let home = self.restores.home.as_ref().expect("the seed has restores").0.clone();
            let disk = Arc::new(machine.disk.clone());
            let site = Site { disk, log_directory: DIRECTORY.into(), home, port: host as u16, release: None };
            Restorer::on(Box::new(Simulated { host, mailbox, backups }), site, bridge.clone())
        };
        lack_of_dataset(&bridge.status())
            .is_none()
            .then(|| process.restorer.get_or_insert_with(begin).clone())
    }

    fn draw_order(&mut self, laggard: Option<Host>) -> Order {
        let (committed, leader) = (self.judge.committed(), self.leader());
        let Restores { orders, random, .. } = &mut self.restores;
        let undone = orders.iter().rposition(|order| order.is_confirmed).filter(|_| random.chance(250));
        let anybody = laggard.unwrap_or(random.index(self.machines.len()));
        let host = undone.filter(|_| random.chance(700)).map_or(anybody, |order| orders[order].host);
        let now = (self.wall_clock_ms(host) / 1000) as i64;
        let Restores { orders, random, pattern_per_mille, .. } = &mut self.restores;
        let pattern = random.chance(*pattern_per_mille).then(|| *random.pick(&PATTERNS));
        let (seconds, entries) = *random.pick(&[(1, 10), (1, 10), (5, 50), (150, committed + 1)]);
        let (target, pattern) = match undone {
            Some(order) => (Target::Undo(order), orders[order].pattern),
            None if self.plan.has(Feature::Timestamps) && random.chance(600) => {
                (Target::Time(now - random.below(seconds) as i64), pattern)
            }
            None => (Target::Entry(committed.saturating_sub(random.below(entries)).max(1)), pattern),
        };
        let (life, is_at_leader) = (self.machines[host].life, leader == Some(host));
        let (request_id, plan, is_confirmed, outcome, undo) = Default::default();
        Order {
            host,
            life,
            target,
            pattern,
            committed,
            planned_at: 0,
            keeps_later: false,
            is_at_leader,
            request_id,
            plan,
            is_confirmed,
            outcome,
            undo,
        }
    }

    fn order_restore(&mut self, laggard: Option<Host>) {
        let mut order = self.draw_order(laggard);
        let Some(restorer) = self.restorer(order.host) else { return };
        self.draw_mistake(&mut order);
        let matching = order.pattern.map_or(String::new(), |pattern| format!(" MATCH {pattern}"));
        let mut line = match order.target {
            Target::Entry(index) => format!("ENTRY {index}{matching}"),
            Target::Entries { after, last } => format!("ENTRY {after} UNTIL {last}{matching}"),
            Target::Flush => format!("BEFORE-FLUSH{matching}"),
            Target::Time(second) => format!("TIME {}{matching}", utc(second)),
            Target::Undo(order) => {
                format!("UNDO {}", self.restores.orders[order].id().expect("it has a plan"))
            }
        };
        if order.keeps_later {
            line += " KEEP-LATER";
        } else if matches!(order.target, Target::Undo(undone) if self.restores.orders[undone].keeps_later) {
            line += " FORCE";
        }
        let can_swap = order.pattern.is_none() && (!order.keeps_later || order.target == Target::Flush);
        if can_swap && self.restores.random.chance(self.restores.swap_per_mille) {
            line += " BY SWAP";
        }
        log::info!("machine {}: RAFT.RESTORE {line}", order.host);
        let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        let Ok(redisraft_restore::RestoreCommand::Plan(wish)) =
            redisraft_restore::RestoreCommand::parse(&words)
        else {
            panic!("{line} is refused")
        };
        let local = Local {
            checked_rights: CheckedRights { user: USER.into(), rights: 0 },
            recipe: Recipe::new(&[], &redisraft_resp::Reply::Nil, 0),
            backups: if self.plan.takes_backups(order.host) { backups::DIRECTORY } else { "" }.into(),
        };
        let host = order.host;
        let request_id =
            self.machines[host].process.as_mut().expect("it has a restorer").server.new_request_id();
        order.request_id = Some(request_id);
        self.restores.orders.push(order);
        restorer.plan(wish, local, request_id);
        self.serve_restores();
        self.plan_turns(host);
    }

    fn confirm_restore(&mut self, at: usize) {
        let Order { host, life, .. } = self.restores.orders[at];
        let Some(restorer) = self.restorer(host).filter(|_| self.machines[host].life == life) else { return };
        if self.restores.random.chance(50) {
            return drop(restorer.cancel());
        }
        let request_id =
            self.machines[host].process.as_mut().expect("it has a restorer").server.new_request_id();
        let order = &mut self.restores.orders[at];
        (order.request_id, order.is_confirmed) = (Some(request_id), true);
        restorer.confirm(order.id().expect("it has a plan"), USER, request_id);
        self.plan_turns(host);
    }

    pub fn restore_answered(&mut self, host: Host, request_id: RequestId, answer: &Answer) {
        let (asked, Restores { orders, random, home, .. }) =
            ((host, self.machines[host].life, Some(request_id)), &mut self.restores);
        let Some(at) = orders.iter().rposition(|order| (order.host, order.life, order.request_id) == asked)
        else {
            return;
        };
        log::info!("machine {host} answers RAFT.RESTORE: {answer:?}");
        let order = &mut orders[at];
        order.request_id = None;
        match answer {
            Answer::Text(plan) if !order.is_confirmed => {
                (order.plan, order.planned_at) = (Some(plan.clone()), self.judge.committed());
                // Plans that are made at about the same time are often confirmed together.
                let at_us = (self.queue.now_us() + random.long_tailed(5_000))
                    .next_multiple_of(*random.pick(&[1, 100_000, 100_000]));
                self.queue.at(at_us, Event::Restore(Happening::Confirm { order: at }));
            }
            Answer::Text(text) | Answer::Refused(text) => order.outcome = Some(text.clone()),
            _ => panic!("RAFT.RESTORE gets {answer:?}"),
        }
        if order.outcome.as_ref().is_some_and(|text| text.contains("To undo it")) {
            let name = format!("raft-undo-{host}/{}.aof", order.id().expect("it has a plan"));
            // The next restore at this node removes the file, perhaps before this reply has left.
            let file = std::fs::read(home.as_ref().expect("the seed has restores").0.join(name));
            order.undo = file.ok().map(|file| judge::digest_without_spares(&Dataset::of_append_only(&file)));
        }
        self.note(at as u64);
    }
}
