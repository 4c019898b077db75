//! One run: a fresh cluster, clients, rounds of faults, and what must hold after each.

use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use redisraft_sim::random::Random;

use crate::cache;
use crate::client::{Client, Habit};
use crate::effects::{
    BACKUPS_REBUILT, DELETED_USERS, FLIPPED_IN_LOG, OVERDUE, READ_ON_REPLICA, RECOVERED, REVOKED_LOGINS,
    SILENT_STATUSES,
};
use crate::features::Feature;
use crate::fleet::Fleet;
use crate::judges::caches::{Caches, MAX_STALE, MODES};
use crate::judges::deadlines::{BOUNDS, Deadlines};
use crate::judges::impatient::Impatients;
use crate::judges::observer::Observer;
use crate::judges::patient::Patients;
use crate::judges::replica::Replica;
use crate::judges::scans::Scans;
use crate::judges::watcher::{self, Watcher};
use crate::judges::{backups, changes, health, logins, logs, resources, silence, warden};
use crate::nemesis::{Nemesis, NewClient};
use crate::plan::{DROPS, Event, Plan};
use crate::record::Record;
use crate::session::Session;
use crate::summary::Summary;
use crate::threads::{Worker, lock, within};
use crate::violation::{Result, Violation, setup_failed};
use crate::workload::{Kind, Workload};
use cluster::machine::{drop_only, is_in_private_network};
use cluster::{PATIENCE, is_native};

/// Replies for which a client waits for so long, each client one of them: a patient one meets a leader that stood still.
const REPLY_TIMEOUTS_MS: [u64; 3] = [700, 3_000, 8_000];
/// How long the client of a slow script waits for its reply.
const SCRIPT_TIMEOUT: Duration = Duration::from_secs(10);
/// Answers after the faults that show that the cluster serves again.
const SERVED: u64 = 100;

/// A run that has failed.
#[derive(Debug)]
pub struct Failure {
    pub seed: u64,
    pub violation: Violation,
    /// Where the plan, the history, the servers' logs and their directories are kept.
    pub kept: PathBuf,
}

impl std::fmt::Display for Failure {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Failure { seed, violation, kept } = self;
        write!(formatter, "seed {seed} FAILED: {violation}\nhistory, logs and plan: {}", kept.display())
    }
}

/// Runs a plan in a new directory below `parent`, which is removed if nothing is found.
///
/// # Errors
/// What was found.
pub fn run(plan: &Plan, parent: &Path, bound: Duration, summary: &mut Summary) -> RunResult {
    let kept = parent.join(format!("chaos-{}-{}", plan.seed, std::process::id()));
    let failed = |violation| Failure { seed: plan.seed, violation, kept: kept.clone() };
    summary.add_plan(plan);
    fs::create_dir_all(&kept).map_err(setup_failed(&kept.to_string_lossy())).map_err(failed)?;
    let mut fleet = Fleet::spawn_all(&kept, plan).map_err(failed)?;
    let record = Arc::<Mutex<Record>>::default();
    let workload = Arc::new(Mutex::new(Workload::new(plan.expiring_per_mille)));
    let mut run = Run { plan, record: &record, workload, bound };
    let result = catch_unwind(AssertUnwindSafe(|| run.perform(&mut fleet, summary)));
    let result = result.unwrap_or_else(|_| Err(Violation::Setup("the run itself has panicked".to_owned())));
    fleet.kill_all();
    if plan.kinds().iter().any(|kind| DROPS.contains(kind)) && is_in_private_network() {
        drop_only(&[]); // the run may have ended during the fault
    }
    // A crash explains more than what has followed from it.
    if let Err(violation) = logs::find_crashes(&fleet).and(result) {
        fleet.keep_logs();
        // What cannot be kept is missing; the run has failed already.
        let _ = fs::write(kept.join("plan.txt"), plan.to_string());
        let _ = fs::write(kept.join("history.txt"), lock(&record).text());
        let _ = fs::write(kept.join("failure.txt"), violation.to_string());
        return Err(failed(violation));
    }
    drop(fleet);
    // Leftovers are in nobody's way.
    let _ = fs::remove_dir_all(&kept);
    Ok(())
}

type RunResult = std::result::Result<(), Failure>;

struct Run<'a> {
    plan: &'a Plan,
    record: &'a Arc<Mutex<Record>>,
    workload: Arc<Mutex<Workload>>,
    bound: Duration,
}

/// The copies of the dataset outside the cluster.
struct Copies {
    replica: Option<Replica>,
    reader: changes::Reader,
    watcher: Watcher,
}

/// Clients at work.
struct Crowd {
    stop: Arc<AtomicBool>,
    threads: Vec<JoinHandle<Result<()>>>,
}

impl Crowd {
    fn is_over(&self) -> bool {
        self.threads.iter().any(JoinHandle::is_finished)
    }

    /// Ends them; what the first of them that met something that may not be has met.
    fn stop(mut self) -> Result<()> {
        self.stop.store(true, Ordering::Relaxed);
        let results: Vec<Result<()>> =
            self.threads.drain(..).map(|thread| thread.join().expect("a client failed")).collect();
        results.into_iter().collect()
    }
}

impl Drop for Crowd {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

impl Run<'_> {
    fn perform(&mut self, fleet: &mut Fleet, summary: &mut Summary) -> Result<()> {
        fleet.form()?;
        fleet.load_library()?;
        if fleet.has(Feature::Forwarding) {
            fleet.start_gateway(self.bound)?;
        }
        let connection = fleet.roster.connect(fleet.port(0), PATIENCE);
        summary.can_pause |= connection.is_some_and(|mut connection| is_native(&mut connection));
        let observer = Observer::start(fleet.roster.clone());
        let replica = fleet.has(Feature::ReplicationPort).then(|| Replica::start(fleet));
        let watcher = Watcher::start(fleet, watcher::PATTERN);
        let copies = Copies { replica, reader: changes::Reader::start(fleet)?, watcher };
        let new_client = self.clients_of_faults(fleet);
        let mut nemesis = Nemesis::new(fleet, &observer, new_client, self.bound);
        let mut rounds = self.plan.rounds.iter().enumerate();
        let result =
            rounds.try_for_each(|(number, events)| self.round(number, events, &mut nemesis, &copies));
        let result = result.and_then(|()| self.judge_backups(nemesis.fleet));
        drop(copies);
        observer.look_again(&nemesis.fleet.roster);
        observer.stop_looking();
        let result = result.and_then(|()| self.judge_resources(&nemesis));
        nemesis.fleet.effects.add(RECOVERED, nemesis.fleet.recovered_at_gateway().unwrap_or(0));
        // It goes with the directory, unless the run fails.
        let _ = fs::write(nemesis.fleet.directory().join("chronicle.txt"), nemesis.chronicle.to_string());
        summary.add_run(self.plan, &lock(self.record), &nemesis, &observer.view());
        result?;
        drop(observer);
        fleet.kill_all();
        let flipped = fleet.effects.counts().get(FLIPPED_IN_LOG).copied().unwrap_or(0);
        logs::compare(&fleet.present().into_iter().map(|node| fleet.log(node)).collect::<Vec<_>>(), flipped)
    }

    fn judge_backups(&self, fleet: &Fleet) -> Result<()> {
        if fleet.has(Feature::Backups) {
            fleet.effects.add(BACKUPS_REBUILT, backups::judge(fleet, self.bound)?);
        }
        Ok(())
    }

    fn judge_resources(&self, nemesis: &Nemesis) -> Result<()> {
        let is_due = self.plan.judges_resources && !nemesis.notes.stops_forwarding.load(Ordering::Relaxed);
        let Some(gateway) = nemesis.fleet.gateway.as_ref().filter(|_| is_due) else { return Ok(()) };
        resources::judge(nemesis.fleet, gateway, self.bound)?;
        // Wait until all nodes have the burst's write, because the logs are compared next.
        let converged = within(self.bound, || nemesis.fleet.has_converged().then_some(()));
        converged.ok_or_else(|| nemesis.fleet.not_alive("agreement of all nodes", self.bound))
    }

    fn round(
        &mut self,
        number: usize,
        events: &[Event],
        nemesis: &mut Nemesis,
        copies: &Copies,
    ) -> Result<()> {
        let (roster, random) =
            (nemesis.fleet.roster.clone(), |purpose| Random::new(self.plan.seed, purpose + number as u64));
        let scans = Scans::start(nemesis.fleet, number, self.bound)?;
        let crowd = self.start_clients(number, nemesis.fleet);
        let session = Session::new(roster.clone(), random(400), Duration::from_secs(1), Arc::default());
        let cache = cache::fill(session, self.plan.has(Feature::Maxmemory));
        let warden =
            self.plan.has(Feature::SharedConfig).then(|| warden::start(nemesis.fleet, random(500), number));
        let intruder = logins::start(roster.clone());
        let mut patients = Patients::start(nemesis.fleet, number);
        let impatients = Impatients::start(nemesis.fleet, number);
        let deadlines = Deadlines::start(nemesis.fleet, number, events, BOUNDS);
        let caches = Caches::start(nemesis.fleet, number, &MODES, MAX_STALE, self.bound);
        let watchers = health::Watchers::start(&roster);
        lock(self.record).start_listening();
        let played = nemesis.play(events, &|| crowd.is_over() || patients.has_twin_ended());
        let served = played.and_then(|()| self.serve(nemesis, &crowd));
        let health = watchers.stop().judge(health::SILENCE);
        // What a client has met explains more than that the cluster does not serve.
        let (met, users) = (crowd.stop(), warden.map(Worker::stop));
        met?;
        let mut users = users.transpose()?.unwrap_or_default();
        nemesis.fleet.effects.add(SILENT_STATUSES, health?);
        served?;
        let dismissed = nemesis.await_service(&mut || patients.dismiss());
        let testimony = patients.stop(nemesis.fleet, self.bound)?;
        // A client that has waited in vain is in the testimony.
        dismissed.or_else(|it| if matches!(it, Violation::NotAlive { .. }) { Ok(()) } else { Err(it) })?;
        nemesis.finish_errands()?;
        impatients.judge(nemesis.fleet, self.bound)?;
        deadlines.judge(&nemesis.chronicle)?;
        caches.judge(nemesis.fleet)?;
        scans.judge(nemesis.fleet)?;
        nemesis.restore_all()?;
        cache.stop();
        self.audit(nemesis.fleet)?;
        nemesis.converge()?;
        let dropped = nemesis.fleet.take_dropped_users();
        users.deleted.extend(dropped.clone());

        let (fleet, bound) = (&*nemesis.fleet, self.bound);
        fleet.effects.add(REVOKED_LOGINS, intruder.stop().judge(bound)?);
        users.judge(fleet, bound)?;
        dropped.into_iter().for_each(|user| roster.revoke(Some((user, warden::PASSWORD.to_owned()))));
        fleet.effects.add(DELETED_USERS, users.tried);
        lock(&nemesis.notes.settings).judge(fleet, bound)?;
        fleet.effects.add(OVERDUE, silence::judge(&roster, bound)?);
        if let Some(replica) = &copies.replica {
            fleet.effects.add(READ_ON_REPLICA, replica.judge(fleet, bound)?);
        }
        copies.reader.judge(fleet, bound)?;
        copies.watcher.judge(fleet, &copies.reader, bound)?;
        lock(self.record).judge()?;
        testimony.judge(fleet, &nemesis.chronicle)
    }

    fn start_clients(&self, round: usize, fleet: &Fleet) -> Crowd {
        let stop = Arc::<AtomicBool>::default();
        let threads = (0..self.plan.clients).map(|number| {
            let client = self.client(number, 100 * round + number, fleet, &stop);
            std::thread::spawn(move || client.work())
        });
        Crowd { threads: threads.collect(), stop }
    }

    fn client(&self, number: usize, purpose: usize, fleet: &Fleet, stop: &Arc<AtomicBool>) -> Client {
        let random = Random::new(self.plan.seed, 1000 + purpose as u64);
        let timeout = Duration::from_millis(REPLY_TIMEOUTS_MS[number / 3 % REPLY_TIMEOUTS_MS.len()]);
        let session = Session::new(fleet.roster.clone(), random, timeout, Arc::clone(stop));
        let reads = Habit::of(number) == Habit::Reader;
        Client {
            number,
            session: if reads { session.readonly() } else { session },
            record: Arc::clone(self.record),
            workload: Arc::clone(&self.workload),
            think_us: self.plan.think_us,
        }
    }

    fn clients_of_faults(&self, fleet: &Fleet) -> NewClient {
        let (roster, record, workload) =
            (fleet.roster.clone(), Arc::clone(self.record), Arc::clone(&self.workload));
        let mut seeds = Random::new(self.plan.seed, 4);
        Box::new(move || {
            let random = Random::new(seeds.below(u64::MAX), 1);
            let session = Session::new(roster.clone(), random, SCRIPT_TIMEOUT, Arc::default());
            Client {
                number: 0,
                session,
                record: Arc::clone(&record),
                workload: Arc::clone(&workload),
                think_us: 0,
            }
        })
    }

    /// All faults are over: the cluster must answer again.
    fn serve(&self, nemesis: &mut Nemesis, crowd: &Crowd) -> Result<()> {
        nemesis.heal()?;
        let goal = lock(self.record).answers() + SERVED;
        nemesis.await_service(&mut || lock(self.record).answers() >= goal || crowd.is_over())
    }

    /// Writes once, then reads everything: what was acknowledged must be there.
    fn audit(&self, fleet: &Fleet) -> Result<()> {
        let mut reader = self.client(3, 99, fleet, &Arc::default());
        let deadline = Instant::now() + self.bound;
        let fresh = lock(&self.workload).fresh_bundle();
        while !reader.write_all(fresh)? {
            if Instant::now() > deadline {
                return Err(fleet.not_alive("answer to a last write", self.bound));
            }
        }
        for bundle in 0..lock(&self.workload).bundles() {
            loop {
                let answered = match Kind::of(bundle) {
                    Kind::Data => reader.read_all(bundle)?,
                    Kind::Lock => reader.read(bundle)? && reader.read_members(bundle)?,
                };
                if answered {
                    break;
                }
                if Instant::now() > deadline {
                    return Err(fleet.not_alive("answer to a last read", self.bound));
                }
            }
        }
        Ok(())
    }
}
