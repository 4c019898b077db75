//! Does to the servers what the plan says, and takes it back when its time is over.
//!
//! | faults of | are |
//! |---|---|
//! | processes | `kill -9`, SIGSTOP, shutdowns, slow scripts, `CLIENT PAUSE`, `DEBUG SLEEP`, `RELOAD` and `LOADAOF`, a cut local link |
//! | the network | a proxy between the peers cuts, stalls, delays, tears and flaps links; a leader that is cut off loads a function, and so needs a full rollback |
//! | packets | nftables drops those of a node's port for peers or for clients, or of its loopback, in a round of their own |
//! | forwarding | the shim resets single connections to the leader; a client sends an endless script, or a command that crashes or kills its server |
//! | servers | a write of another module fails or crashes on the followers, and its leader may be killed; in a round of their own |
//! | disks and clocks | the shim makes syncs and writes fail or hang, fills the disk and moves the clocks |
//! | successors | one wrong time of day beside locks, and followers that execute slowly; each in a round of its own |
//! | stored data | a wiped disk, or a flipped bit in a segment, an index file, META or a snapshot; on a minority of the voters in each round |
//! | dumps | the shim adds a key that no server loads, and the leader dies at one step of that, in a round of its own |
//! | operators | transfers, joins, removals, snapshots, rotations of the secret, changes of passwords, users and shared settings, and `RAFT.RESTORE`. One of all keys waits until only the cache writes |
//! | addresses | all nodes restart at new peer addresses, in a last round of their own |
//! | releases | a restart with the module of the last release, and back |
//!
//! A wiped node must replace itself if its features allow that. Otherwise the run does what the manual asks of an
//! operator. It also replaces a node that refuses to start with its damaged snapshot.

pub mod damage;
mod defects;
mod dumps;
mod firewall;
mod forwarding;
mod notes;
mod operator;
mod relocation;
mod rollback;
mod succession;

use std::sync::mpsc::channel;
use std::sync::{Arc, Mutex};
use std::thread::{JoinHandle, ThreadId};
use std::time::{Duration, Instant};

use redisraft_sim::random::Random;

use crate::chronicle::{Chronicle, Circumstance};
use crate::client::Client;
use crate::effects::{Counts, FLIPPED_IN_LOG, FLIPPED_IN_SNAPSHOT, OVERDUE, PAUSES};
use crate::features::Feature;
use crate::fleet::{Fleet, former_module};
use crate::judges::observer::Observer;
use crate::judges::silence;
use crate::plan::{DiskFault, Ending, Event, Fault, Manner, Moment, Paused, Scope, Shape, Stored, Target};
use crate::shim::{Sync, Write};
use crate::threads::{lock, within};
use crate::violation::Result;
use cluster::Value;
use operator::{Notes, Operator};

const TICK: Duration = Duration::from_millis(20);
/// How long a flapping link stays as it is.
const FLAP: Duration = Duration::from_millis(150);
/// How long whoever sends an administrator's command waits for its reply.
const REPLY: Duration = Duration::from_secs(10);
/// One of so many times that bytes come to be carried on, their connection ends.
const TORN_ONE_OF: u64 = 40;
/// With fewer nodes none is taken out.
const SMALLEST_CLUSTER: usize = 2;

/// Pairs of ids: what the first says to the second.
type Pairs = Vec<(u64, u64)>;

/// How a fault is taken back.
enum Undo {
    Nothing,
    Start(usize),
    StartAll(Vec<usize>),
    Restart(usize),
    Resume(usize),
    Heal(Pairs),
    Flap {
        pairs: Pairs,
        fault: cluster::Fault,
        next: Instant,
        cut: bool,
    },
    Disk(usize),
    Clock(usize),
    Resets,
    Dumps,
    Firewall(Vec<Circumstance>),
    /// The firewall is open again, and TCP has yet to notice that.
    Retransmission(Vec<Circumstance>),
}

struct Active {
    until: Instant,
    undo: Undo,
    /// It keeps messages from arriving.
    cuts: bool,
}

/// Makes a client whose operations are part of the history.
pub type NewClient = Box<dyn FnMut() -> Client>;

pub struct Nemesis<'a> {
    pub fleet: &'a mut Fleet,
    pub observer: &'a Observer,
    active: Vec<Active>,
    /// Faults by kind, when they could be done.
    pub done: Counts,
    pub notes: Arc<Notes>,
    random: Random,
    /// How long the cluster may take for anything after the faults.
    bound: Duration,
    /// Administrators' commands, and the clients of slow scripts that write.
    errands: Vec<JoinHandle<Result<()>>>,
    /// What holds as long as one of them lasts.
    lasting: Vec<(Circumstance, ThreadId)>,
    pub chronicle: Chronicle,
    new_client: NewClient,
    /// A restore of all keys that waits for the end of the round.
    whole_restore: Option<Scope>,
    /// Nodes that a leader said it has taken out, since the last look.
    removed: Arc<Mutex<Vec<usize>>>,
}

impl<'a> Nemesis<'a> {
    pub fn new(
        fleet: &'a mut Fleet,
        observer: &'a Observer,
        new_client: NewClient,
        bound: Duration,
    ) -> Nemesis<'a> {
        let notes = Arc::<Notes>::default();
        *lock(&notes.password) = fleet.roster.password();
        Nemesis {
            random: Random::new(fleet.plan.seed, 6),
            fleet,
            observer,
            active: Vec::new(),
            done: Counts::new(),
            notes,
            bound,
            errands: Vec::new(),
            lasting: Vec::new(),
            chronicle: Chronicle::default(),
            new_client,
            whole_restore: None,
            removed: Arc::default(),
        }
    }

    /// Plays one round, to the end of its last fault.
    ///
    /// # Errors
    /// When a server ends by itself or two lead in one term.
    pub fn play(&mut self, events: &[Event], is_over: &dyn Fn() -> bool) -> Result<()> {
        let mut started = Instant::now();
        let mut events = events.iter().peekable();
        while (events.peek().is_some() || !self.active.is_empty()) && !is_over() {
            if let Some(event) =
                events.peek().filter(|it| started.elapsed() >= Duration::from_millis(it.at_ms))
            {
                if let Some(undo) = self.begin(event)? {
                    *self.done.entry(event.fault.kind()).or_default() += 1;
                    if matches!(event.fault, Fault::Poison(..) | Fault::Defect(..)) {
                        // Shift the schedule, so that the later faults keep their intervals.
                        started = Instant::now() - Duration::from_millis(event.at_ms);
                    }
                    // These two faults are over when `begin` returns.
                    let is_over = matches!(event.fault, Fault::WrongClock(..) | Fault::SlowFollowers);
                    let until =
                        Instant::now() + Duration::from_millis(if is_over { 0 } else { event.lasts_ms });
                    let cuts =
                        matches!(event.fault, Fault::Partition(..) | Fault::FullRollback(_) | Fault::Tear(_));
                    self.active.push(Active { until, undo, cuts });
                    events.next();
                } else if !self.fleet.plan.waits_for_faults {
                    events.next();
                } else if started.elapsed() > self.bound {
                    return Err(self.fleet.not_alive("occasion for a fault", self.bound));
                }
            }
            self.tick()?;
            std::thread::sleep(TICK);
        }
        Ok(())
    }

    /// Ends what is over, and looks after the servers.
    ///
    /// # Errors
    /// As [`play`](Self::play).
    pub fn tick(&mut self) -> Result<()> {
        self.look();
        let now = Instant::now();
        for at in (0..self.active.len()).rev() {
            if self.active[at].until <= now {
                let over = self.active.remove(at);
                self.undo(over.undo)?;
            } else if let Undo::Flap { pairs, fault, next, cut } = &mut self.active[at].undo
                && *next <= now
            {
                (*cut, *next) = (!*cut, now + FLAP);
                for (from, to) in pairs.iter() {
                    match *cut {
                        true => self.fleet.proxy.set(*from, *to, *fault),
                        false => self.fleet.proxy.heal(*from, *to),
                    }
                }
            }
        }
        if self.resets_connections() {
            self.steer_resets();
        }
        self.replace_removed()?;
        self.observer.check()?;
        self.fleet.tend()
    }

    /// For every node that was taken out a new one comes.
    fn replace_removed(&mut self) -> Result<()> {
        let removed = std::mem::take(&mut *lock(&self.removed));
        for node in removed {
            self.fleet.nodes[node].leaving = true;
            let new = self.fleet.spawn()?;
            self.join_when_ready(new);
        }
        Ok(())
    }

    /// Takes back all faults; every server is started.
    ///
    /// # Errors
    /// When one cannot be.
    pub fn heal(&mut self) -> Result<()> {
        for over in std::mem::take(&mut self.active) {
            self.undo(over.undo)?;
        }
        self.fleet.proxy.heal_all();
        for number in 0..self.fleet.nodes.len() {
            if self.fleet.nodes[number].leaving {
                self.fleet.retire(number);
            }
            self.fleet.mend(number);
        }
        self.fleet.tend()
    }

    /// Looks after the servers until the clients are served.
    ///
    /// # Errors
    /// When they are not within the bound.
    pub fn await_service(&mut self, is_served: &mut dyn FnMut() -> bool) -> Result<()> {
        let deadline = Instant::now() + self.bound;
        while !is_served() {
            self.tick()?;
            if Instant::now() > deadline {
                return Err(self.fleet.not_alive("service", self.bound));
            }
            std::thread::sleep(TICK);
        }
        Ok(())
    }

    /// Waits for the administrators' commands and the slow scripts that are under way.
    ///
    /// # Errors
    /// When one of them has met what may not be, or is not done within the bound.
    pub fn finish_errands(&mut self) -> Result<()> {
        let deadline = Instant::now() + self.bound;
        while let Some(errand) = self.errands.pop() {
            while !errand.is_finished() {
                self.tick()?;
                if Instant::now() > deadline {
                    return Err(self
                        .fleet
                        .not_alive("end of a restore, or of another task of the operator", self.bound));
                }
                std::thread::sleep(TICK);
            }
            errand.join().expect("an errand has panicked")?;
        }
        Ok(())
    }

    /// Makes the restore of all keys, if the round had one. The clients of the history must have stopped.
    ///
    /// # Errors
    /// As [`finish_errands`](Self::finish_errands).
    pub fn restore_all(&mut self) -> Result<()> {
        if let Some(scope) = self.whole_restore.take() {
            // Every overdue write has had its effect by then, or will have none.
            self.fleet.effects.add(OVERDUE, silence::judge(&self.fleet.roster, self.bound)?);
            self.operate(move |operator| operator.restore(scope));
        }
        self.finish_errands()
    }

    /// Waits until all nodes are sound members with one dataset.
    ///
    /// # Errors
    /// When they are not within the bound.
    pub fn converge(&mut self) -> Result<()> {
        let mut deadline = Instant::now() + self.bound;
        while !self.fleet.has_converged() {
            self.tick()?;
            if Instant::now() > deadline {
                return Err(self.fleet.not_alive("agreement of all nodes", self.bound));
            }
            if self.fleet.help_outsiders() {
                deadline = Instant::now() + self.bound;
            }
            std::thread::sleep(5 * TICK);
        }
        self.fleet.note_convergence();
        self.notes.note_convergence();
        self.look();
        Ok(())
    }

    /// Nodes that are or may become members, the one that leads, or has led last, first.
    fn around_leader(&self) -> Vec<usize> {
        let mut nodes = self.fleet.present();
        let leader = self.observer.view().leader;
        let first = nodes.iter().position(|node| Some(*node) == leader).unwrap_or(0);
        nodes.rotate_left(first);
        nodes
    }

    fn leader(&self) -> usize {
        self.around_leader()[0]
    }

    fn resolve(&self, target: Target) -> usize {
        let nodes = self.around_leader();
        match target {
            Target::Leader => nodes[0],
            Target::Node(node) => node,
            Target::Follower(which) => nodes[1 + which % (nodes.len() - 1)],
        }
    }

    fn is_running(&mut self, node: usize) -> bool {
        self.fleet.nodes[node].server.is_running()
    }

    /// Sends an administrator's command without waiting for what comes of it. A reply that begins as it should is counted.
    fn errand(&mut self, node: usize, command: &[&str], expected: &'static str, effect: &'static str) {
        let (port, roster, effects) =
            (self.fleet.port(node), self.fleet.roster.clone(), self.fleet.effects.clone());
        let words: Vec<String> = command.iter().map(|word| (*word).to_owned()).collect();
        self.errands.push(std::thread::spawn(move || {
            let words: Vec<&str> = words.iter().map(String::as_str).collect();
            let reply = roster.ask_words(port, &words, REPLY);
            effects.add(effect, reply.is_some_and(|reply| reply.text().starts_with(expected)).into());
            Ok(())
        }));
    }

    /// Begins a task of the operator, which goes on beside the later faults.
    fn operate(&mut self, task: impl FnOnce(Operator) -> Result<()> + Send + 'static) -> Option<Undo> {
        let operator = Operator {
            roster: self.fleet.roster.clone(),
            effects: self.fleet.effects.clone(),
            notes: Arc::clone(&self.notes),
            features: self.fleet.plan.features.clone(),
            random: Random::new(self.random.draw(), 1),
        };
        self.errands.push(std::thread::spawn(move || task(operator)));
        Some(Undo::Nothing)
    }

    /// `None`: nobody was there whom it could be done to.
    fn begin(&mut self, Event { fault, lasts_ms, .. }: &Event) -> Result<Option<Undo>> {
        Ok(match *fault {
            Fault::Kill(target) => {
                let node = self.resolve(target);
                self.kill(node);
                Some(Undo::Start(node))
            }
            Fault::KillSeveral(count) => {
                let mut nodes = self.around_leader();
                nodes.truncate(count);
                nodes.iter().for_each(|node| self.kill(*node));
                Some(Undo::StartAll(nodes))
            }
            Fault::Pause(target) => self.pause(target),
            Fault::Partition(shape, manner) => self.partition(shape, manner),
            Fault::FullRollback(manner) => self.provoke_full_rollback(manner)?,
            Fault::WrongDumps(step) => self.spoil_dumps(step)?,
            Fault::Delay(target, delay_ms) => {
                let node = self.resolve(target);
                self.set_around(node, cluster::Fault::Delay(Duration::from_millis(delay_ms)))
            }
            Fault::Tear(target) => {
                let node = self.resolve(target);
                self.set_around(node, cluster::Fault::Tear { one_of: TORN_ONE_OF })
            }
            Fault::DiskSlow(..) | Fault::DiskHangs(_) | Fault::DiskFails(..) | Fault::DiskFull(_) => {
                Some(self.break_disk(fault))
            }
            Fault::ClockJump(target, offset_ms) => Some(self.shift_clock(target, offset_ms, 0)),
            Fault::ClockDrift(target, drift_ppm) => Some(self.shift_clock(target, 0, drift_ppm)),
            Fault::WrongClock(target, offset_ms) => self.falsify_clock(target, offset_ms, *lasts_ms)?,
            Fault::SlowFollowers => self.slow_followers(*lasts_ms)?,
            Fault::CutLocal(target) => {
                let node = self.resolve(target);
                let server = &self.fleet.nodes[node].server;
                let ask = |line: String| self.fleet.ask(node, &line, Duration::from_millis(300));
                let kill = |whose| {
                    let mut filter = format!("TYPE {whose}");
                    // With I/O threads even a plain Redis 8.6 or 8.8 crashes if a replica is killed that has just connected.
                    if whose == "replica" && server.setup().io_threads.is_some() {
                        let list =
                            ask(format!("CLIENT LIST {filter}")).map(|list| list.text()).unwrap_or_default();
                        let number = |name| {
                            list.split(' ').find_map(|word| word.strip_prefix(name)?.parse::<u64>().ok())
                        };
                        let Some(id) = number("id=").filter(|_| number("age=") >= Some(2)) else {
                            return false;
                        };
                        filter = format!("ID {id}");
                    }
                    matches!(ask(format!("CLIENT KILL {filter}")), Some(Value::Integer(count)) if count > 0)
                };
                // A leader's server has a replica, a follower's a master: the module.
                (kill("replica") || kill("master")).then_some(Undo::Nothing)
            }
            Fault::Transfer => {
                let leader = self.leader();
                self.errand(leader, &["RAFT.TRANSFER_LEADER"], "OK", "transfers that were made");
                Some(Undo::Nothing)
            }
            Fault::Compact(target) => {
                let node = self.resolve(target);
                self.errand(node, &["RAFT.DEBUG", "COMPACT"], "OK", "compactions that were made");
                Some(Undo::Nothing)
            }
            Fault::Shutdown(target, ending) => self.shut_down(self.resolve(target), ending),
            Fault::Sleep(target, sleep_ms) => {
                let node = self.resolve(target);
                let seconds = format!("{:.3}", sleep_ms as f64 / 1000.0);
                self.errand(node, &["DEBUG", "SLEEP", &seconds], "OK", "sleeps to their end");
                self.during_errand(Circumstance::StandsStill(node));
                Some(Undo::Nothing)
            }
            Fault::Script(script_ms) => {
                let (leader, script) =
                    (self.leader(), cluster::slow_script(cluster::millis(script_ms), "return 1"));
                self.errand(leader, &["EVAL", &script, "0"], "1", "scripts to their end");
                self.during_errand(Circumstance::SlowScript);
                Some(Undo::Nothing)
            }
            Fault::WritingScript(script_ms, moment) => {
                self.write_slowly(script_ms, moment);
                self.during_errand(Circumstance::SlowScript);
                Some(Undo::Nothing)
            }
            Fault::PauseClients(pause_ms, paused) => {
                let mode = if paused == Paused::Writes { "WRITE" } else { "ALL" };
                self.errand(self.leader(), &["CLIENT", "PAUSE", &pause_ms.to_string(), mode], "OK", PAUSES);
                self.during_errand(Circumstance::PauseBegins);
                Some(Undo::Nothing)
            }
            Fault::Reload | Fault::LoadLog => {
                let word = if *fault == Fault::Reload { "RELOAD" } else { "LOADAOF" };
                self.errand(self.leader(), &["DEBUG", word], "OK", "reloads that were made");
                self.during_errand(Circumstance::Reload);
                Some(Undo::Nothing)
            }
            Fault::Rotate(target) => {
                let node = self.resolve(target);
                self.errand(node, &["RAFT.ROTATE_SECRET"], "OK", "rotations of the secret");
                Some(Undo::Nothing)
            }
            Fault::Join => {
                let node = self.fleet.spawn()?;
                self.join_when_ready(node);
                Some(Undo::Nothing)
            }
            Fault::Remove(target) => {
                let node = self.resolve(target);
                self.remove(node)
            }
            Fault::Wipe(target) => self.wipe(target)?,
            Fault::Flip(target, stored) => self.flip(target, stored),
            Fault::Restore(scope @ Scope::All(_)) => {
                self.whole_restore.replace(scope).is_none().then_some(Undo::Nothing)
            }
            Fault::Restore(scope) => self.operate(move |operator| operator.restore(scope)),
            Fault::ChangePassword => {
                let undo = self.operate(Operator::change_password);
                self.during_errand(Circumstance::PasswordChanges);
                undo
            }
            Fault::ChangeSetting => self.operate(Operator::change_setting),
            Fault::SwitchRelease(target) => self.switch_release(target),
            Fault::NewAddresses(target) => self.relocate(target)?,
            Fault::Drop(target, packets) => self.drop_packets(self.resolve(target), packets),
            Fault::Resets => self.fleet.gateway.is_some().then_some(Undo::Resets),
            Fault::Defect(defect, death_ms) => self.break_write(defect, death_ms, *lasts_ms)?,
            Fault::Poison(poison, via) => self.poison(poison, via)?,
        })
    }

    fn undo(&mut self, undo: Undo) -> Result<()> {
        match undo {
            Undo::Nothing | Undo::Retransmission(_) => {}
            Undo::Firewall(circumstances) => self.open_firewall(circumstances),
            Undo::Dumps => self.mend_dumps(),
            Undo::Resets => self.steer_resets(),
            Undo::Start(node) => self.release(node)?,
            Undo::StartAll(nodes) => nodes.into_iter().try_for_each(|node| self.release(node))?,
            Undo::Restart(node) => {
                self.kill(node);
                self.release(node)?;
            }
            Undo::Resume(node) => {
                let node = &mut self.fleet.nodes[node];
                node.paused -= 1;
                if node.paused == 0 && node.server.pid().is_some() {
                    node.server.resume();
                }
            }
            Undo::Heal(pairs) | Undo::Flap { pairs, .. } => {
                pairs.into_iter().for_each(|(from, to)| self.fleet.proxy.heal(from, to));
            }
            Undo::Disk(node) => {
                let node = &mut self.fleet.nodes[node];
                node.disk_faults = node.disk_faults.saturating_sub(1);
                if node.disk_faults == 0 {
                    node.control.set_sync(Sync::Fine);
                    node.control.set_write(Write::Fine);
                }
            }
            Undo::Clock(node) => self.fleet.nodes[node].control.mend_clocks(),
        }
        Ok(())
    }

    /// The node that is meant, if it is a sound member and only a minority of the voters would have lost data with it.
    fn victim(&self, target: Target) -> Option<usize> {
        let node = self.resolve(target);
        (self.fleet.spare_disks > 0 && self.fleet.nodes[node].id.is_some()).then_some(node)
    }

    fn spend_disk(&mut self, node: usize, what: &str) {
        self.fleet.spare_disks -= 1;
        self.fleet.has_lost_data = true;
        self.fleet.nodes[node].losses.push(what.to_owned());
    }

    fn wipe(&mut self, target: Target) -> Result<Option<Undo>> {
        let Some(node) = self.victim(target) else { return Ok(None) };
        self.spend_disk(node, "wiped");
        self.kill(node);
        self.fleet.wipe(node)?;
        Ok(Some(Undo::Start(node)))
    }

    fn flip(&mut self, target: Target, stored: Stored) -> Option<Undo> {
        let node = self.victim(target)?;
        let log = self.fleet.log(node);
        if matches!(stored, Stored::Records | Stored::Bookkeeping) {
            self.fleet.nodes[node].server.kill();
        }
        let files = match stored {
            Stored::Records | Stored::SealedRecords => {
                damage::segments(&log, stored == Stored::SealedRecords)
            }
            Stored::Bookkeeping => damage::bookkeeping(&log),
            Stored::Snapshot => {
                if self.fleet.snapshot(node).is_none() {
                    self.fleet.ask(node, "RAFT.DEBUG COMPACT", Duration::from_secs(1));
                }
                self.fleet.snapshot(node).and_then(|(_, dump)| damage::whole(dump)).into_iter().collect()
            }
        };
        let flipped = damage::flip(&files, &mut self.random);
        if let Some((path, offset)) = &flipped {
            self.spend_disk(node, &format!("flipped {} at {offset}", path.display()));
            let is_snapshot = stored == Stored::Snapshot;
            self.fleet.effects.add(if is_snapshot { FLIPPED_IN_SNAPSHOT } else { FLIPPED_IN_LOG }, 1);
            let name =
                path.file_stem().filter(|_| is_snapshot).map(|name| name.to_string_lossy().into_owned());
            self.fleet.nodes[node].damaged_snapshots.extend(name);
        }
        if matches!(stored, Stored::Records | Stored::Bookkeeping) {
            self.kill(node);
            return Some(Undo::Start(node));
        }
        flipped.map(|_| Undo::Restart(node))
    }

    fn switch_release(&mut self, target: Target) -> Option<Undo> {
        let node = self.resolve(target);
        former_module().filter(|_| self.fleet.nodes[node].id.is_some())?;
        let undo = self.shut_down(node, Ending::Signal)?;
        let is_other = |other: usize| other != node && self.fleet.nodes[other].starts_former_release;
        let is_needed = self.fleet.plan.stays_mixed && !self.fleet.present().into_iter().any(is_other);
        let starts_former_release = &mut self.fleet.nodes[node].starts_former_release;
        *starts_former_release = is_needed || !*starts_former_release;
        Some(undo)
    }

    /// Another client queues a script before the slow one begins, and sends its `EXEC` in the middle of it.
    fn write_slowly(&mut self, script_ms: u64, moment: Moment) {
        let (port, time) = (self.fleet.port(self.leader()), cluster::millis(script_ms));
        let [mut slow, mut other] = [(); 2].map(|()| (self.new_client)());
        slow.session.go_to(port);
        other.session.go_to(port);
        let (queued, await_queued) = channel::<()>();
        self.errands.push(std::thread::spawn(move || {
            let meanwhile = || {
                drop(queued);
                std::thread::sleep(time / 2);
            };
            other.write_around(meanwhile).map(drop)
        }));
        let effects = self.fleet.effects.clone();
        self.errands.push(std::thread::spawn(move || {
            // The channel closes when the other client has queued its script, or has given up.
            await_queued.recv().unwrap_or_default();
            effects.add("slow scripts that have written", slow.write_slowly(time, moment)?.into());
            Ok(())
        }));
    }

    fn kill(&mut self, node: usize) {
        self.fleet.nodes[node].server.kill();
        self.fleet.nodes[node].down += 1;
    }

    /// One fault less keeps the process away. If it should have ended and has not, it is killed now.
    fn release(&mut self, number: usize) -> Result<()> {
        let node = &mut self.fleet.nodes[number];
        node.down -= 1;
        if node.down == 0 {
            node.server.kill();
        }
        self.fleet.start_if_free(number)
    }

    fn pause(&mut self, target: Target) -> Option<Undo> {
        let node = self.resolve(target);
        if !self.is_running(node) {
            return None;
        }
        self.fleet.nodes[node].server.pause();
        self.fleet.nodes[node].paused += 1;
        Some(Undo::Resume(node))
    }

    fn shut_down(&mut self, node: usize, ending: Ending) -> Option<Undo> {
        if !self.is_running(node) {
            return None;
        }
        self.fleet.nodes[node].down += 1;
        match ending {
            // The only answer to it is the end of the connection.
            Ending::Command => self.errand(node, &["SHUTDOWN"], "", "shutdowns that were answered"),
            Ending::Now => self.errand(node, &["SHUTDOWN", "NOW"], "", "shutdowns that were answered"),
            Ending::Signal => self.fleet.nodes[node].server.signal_term(),
        }
        Some(Undo::Start(node))
    }

    /// Asks the leader to take a node out. What comes of it is seen later.
    fn remove(&mut self, node: usize) -> Option<Undo> {
        let (id, port) = (self.id(node)?, self.fleet.port(self.leader()));
        let staying = self.fleet.present().into_iter().filter(|node| !self.fleet.nodes[*node].leaving);
        if self.fleet.nodes[node].leaving || staying.count() <= SMALLEST_CLUSTER || self.fleet.has_lost_data {
            return None;
        }
        self.fleet.nodes[node].asked_to_go = true;
        // Fewer voters may be left, of which fewer may lose their disks.
        self.fleet.spare_disks = 0;
        let removed = Arc::clone(&self.removed);
        self.operate(move |Operator { roster, effects, .. }| {
            if roster.ask(port, &format!("RAFT.NODE REMOVE {id}"), REPLY).is_some_and(|reply| reply.is_ok()) {
                lock(&removed).push(node);
                effects.add("nodes that were taken out", 1);
            }
            Ok(())
        })
    }

    /// A new node without seeds is told to join as soon as it answers.
    fn join_when_ready(&mut self, node: usize) {
        if self.fleet.has(Feature::Seeds) {
            return;
        }
        let (port, command) = (self.fleet.port(node), self.fleet.join_command(node));
        self.operate(move |Operator { roster, effects, .. }| {
            let connection = within(REPLY, || roster.connect(port, REPLY));
            let reply = connection.and_then(|mut it| it.call(&command.split(' ').collect::<Vec<_>>()).ok());
            effects
                .add("nodes that joined at once", reply.is_some_and(|it| it.text().starts_with("OK")).into());
            Ok(())
        });
    }

    fn break_disk(&mut self, fault: &Fault) -> Undo {
        let (target, sync, write) = match *fault {
            Fault::DiskSlow(target, delay_us) => (target, Sync::Slow { delay_us }, Write::Fine),
            Fault::DiskHangs(target) => (target, Sync::Hangs, Write::Fine),
            Fault::DiskFails(target, DiskFault::SyncFails) => (target, Sync::Fails, Write::Fine),
            Fault::DiskFails(target, DiskFault::WriteFails) => (target, Sync::Fine, Write::Fails),
            Fault::DiskFails(target, DiskFault::WriteTorn) => (target, Sync::Fine, Write::Half),
            Fault::DiskFull(target) => (target, Sync::Fine, Write::NoSpace),
            ref other => unreachable!("{other:?} is not a fault of the disk"),
        };
        let number = self.resolve(target);
        let node = &mut self.fleet.nodes[number];
        node.control.set_sync(sync);
        node.control.set_write(write);
        node.disk_faults += 1;
        Undo::Disk(number)
    }

    fn shift_clock(&mut self, target: Target, offset_ms: i64, drift_ppm: i64) -> Undo {
        let node = self.resolve(target);
        // The one of elections goes back on no machine, and where leases rest on it, it does not jump either.
        let jump_ms = if self.fleet.has(Feature::Leases) { 0 } else { u32::try_from(offset_ms).unwrap_or(0) };
        if jump_ms > 0 {
            self.chronicle.note(Circumstance::StandsStill(node));
        }
        let control = &self.fleet.nodes[node].control;
        control.set_clock(offset_ms, drift_ppm);
        control.set_steady_clock(jump_ms, drift_ppm);
        Undo::Clock(node)
    }

    fn id(&self, node: usize) -> Option<u64> {
        self.observer.view().ids.get(&node).copied()
    }

    /// What the proxy calls a node. Early in a run on a busy machine, the observer may not have seen the node yet.
    fn name(&self, node: usize) -> Option<u64> {
        match self.fleet.roster.tls {
            Some(_) => Some(cluster::peer_port(self.fleet.port(node)).into()),
            None => self.id(node).or_else(|| self.fleet.nodes[node].id.as_ref()?.parse().ok()),
        }
    }

    /// Applies a fault to all that a node says to others and hears from them.
    fn set_around(&mut self, node: usize, fault: cluster::Fault) -> Option<Undo> {
        let pairs = self.pairs(&|from, to| from == node || to == node);
        self.apply(pairs, fault)
    }

    /// The pairs of nodes, by their numbers, for which `is_meant` holds.
    fn pairs(&self, is_meant: &dyn Fn(usize, usize) -> bool) -> Pairs {
        let nodes = self.fleet.present();
        let all = nodes.iter().flat_map(|from| nodes.iter().map(move |to| (*from, *to)));
        all.filter(|(from, to)| from != to && is_meant(*from, *to))
            .filter_map(|(from, to)| Some((self.name(from)?, self.name(to)?)))
            .collect()
    }

    fn apply(&mut self, pairs: Pairs, fault: cluster::Fault) -> Option<Undo> {
        pairs.iter().for_each(|(from, to)| self.fleet.proxy.set(*from, *to, fault));
        (!pairs.is_empty()).then_some(Undo::Heal(pairs))
    }

    fn partition(&mut self, shape: Shape, manner: Manner) -> Option<Undo> {
        let fault = match manner {
            Manner::Closed => cluster::Fault::Cut,
            Manner::Silent => cluster::Fault::Stall,
        };
        let nodes = self.around_leader();
        // Places in a line that begins with the leader.
        let place = |node: usize| nodes.iter().position(|at| *at == node).unwrap_or(0);
        let pairs = match shape {
            Shape::Isolated(target) | Shape::Flapping(target) => {
                let node = self.resolve(target);
                self.pairs(&|from, to| from == node || to == node)
            }
            Shape::Halves => {
                let minority = (nodes.len() - 1) / 2;
                self.pairs(&|from, to| (place(from) < minority) != (place(to) < minority))
            }
            Shape::Chain => self.pairs(&|from, to| place(from).abs_diff(place(to)) > 1),
            Shape::Deaf(target) => {
                let node = self.resolve(target);
                self.pairs(&|_, to| to == node)
            }
            Shape::Mute(target) => {
                let node = self.resolve(target);
                self.pairs(&|from, _| from == node)
            }
        };
        match shape {
            Shape::Flapping(_) if !pairs.is_empty() => {
                Some(Undo::Flap { pairs, fault, next: Instant::now(), cut: false })
            }
            _ => self.apply(pairs, fault),
        }
    }
}
