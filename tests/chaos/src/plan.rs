//! What happens in a run, all drawn from its seed before anything is started: the same seed draws the same plan.
//!
//! Swarm testing (Groce et al. 2012): each run first draws which faults exist at all. What the servers and the scheduler
//! make of a plan differs from run to run: who leads when a fault begins is seen only then.

use std::fmt;
use std::ops::Range;

use redisraft_sim::random::Random;

use crate::cache;
use crate::features::{self, Feature, Features};

/// Who is meant, resolved when the fault begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    Leader,
    /// Some other node: the so-manieth, counted around.
    Follower(usize),
    /// The node with this number, whoever leads. Only written plans name one.
    Node(usize),
}

/// A shape of the network: who does not reach whom.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    /// One node and the others.
    Isolated(Target),
    /// A minority with the leader in it, and the rest.
    Halves,
    /// Each node reaches its neighbours in a line only.
    Chain,
    /// Everybody hears the node; it hears nobody.
    Deaf(Target),
    /// It hears everybody; nobody hears it.
    Mute(Target),
    /// One node, cut off and not, several times a second.
    Flapping(Target),
}

/// How a part of the network is not there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Manner {
    /// Connections are closed.
    Closed,
    /// Connections stay open and carry nothing.
    Silent,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskFault {
    SyncFails,
    WriteFails,
    /// A write arrives in part and fails.
    WriteTorn,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    Command,
    Now,
    Signal,
}

/// When a slow script writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Moment {
    First,
    Last,
    /// First, and the script is part of a transaction.
    InTransaction,
}

/// The commands that `CLIENT PAUSE` postpones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Paused {
    Writes,
    All,
}

/// The files of a log's directory in which a byte is flipped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stored {
    /// The records of a segment, while the node is down.
    Records,
    /// The records of a sealed segment, while the node runs.
    SealedRecords,
    /// META or an index file, while the node is down.
    Bookkeeping,
    /// The dump of the snapshot, while the node runs.
    Snapshot,
}

/// The keys that `RAFT.RESTORE` returns to the past.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// Those of a pattern, amid the other faults.
    Pattern,
    /// The same after a snapshot of the node that is asked, so that it may need its backups.
    PatternBeforeSnapshot,
    /// The keys of one mistake, restored with `KEEP-LATER` while a client writes them.
    Mistake,
    /// All, in this way. That would undo the clients' history, so it waits for the end of its round.
    All(&'static str),
}

/// How a command ends the server that executes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Poison {
    /// A script that never returns. The script writes first, so `SCRIPT KILL` cannot stop it.
    EndlessScript,
    /// SIGSEGV.
    Crash,
    /// SIGKILL, as when the machine runs out of memory.
    SilentDeath,
}

/// What a write does to the servers that are fed it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Defect {
    Fails,
    /// It fails, and its key is too large to be logged.
    FailsOnLargeKey,
    Crashes,
    Asserts,
}

/// The server that a client is connected to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Via {
    Gateway,
    Node(Target),
}

/// The packets of one node that a firewall drops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Packets {
    /// Those between the module and its own server.
    Loopback,
    PeerPort,
    ClientPort,
}

/// What sets one node apart from the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Duty {
    Witness,
    Preferred,
    NoVote,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    Kill(Target),
    /// So many at once, the leader first.
    KillSeveral(usize),
    Pause(Target),
    Partition(Shape, Manner),
    /// The leader is cut off, and then executes a write that a partial rollback cannot undo.
    FullRollback(Manner),
    /// All servers write dumps that they cannot load, and the leader is killed at this step.
    WrongDumps(DumpStep),
    /// All that the node sends arrives later.
    Delay(Target, u64),
    /// Connections of the node end at any byte, again and again.
    Tear(Target),
    DiskSlow(Target, u64),
    DiskHangs(Target),
    DiskFails(Target, DiskFault),
    DiskFull(Target),
    /// In milliseconds.
    ClockJump(Target, i64),
    /// In millionths; leases stand clocks that are less than a tenth off.
    ClockDrift(Target, i64),
    /// The time of day of one node is off by so many milliseconds, while locks are held. It has a round of its own.
    WrongClock(Target, i64),
    /// All followers execute one client's writes more slowly than the leader. It has a round of its own.
    SlowFollowers,
    /// `CLIENT KILL TYPE replica` and `master`: the link between the module and its server, whichever there is.
    CutLocal(Target),
    Transfer,
    Compact(Target),
    Shutdown(Target, Ending),
    /// `DEBUG SLEEP`, in milliseconds.
    Sleep(Target, u64),
    /// A script that computes for so long, in milliseconds.
    Script(u64),
    /// A script that writes and computes for so long, in milliseconds. Its client is part of the history.
    WritingScript(u64, Moment),
    /// `CLIENT PAUSE` on the leader, for so many milliseconds.
    PauseClients(u64, Paused),
    /// `DEBUG RELOAD` on the leader, which makes a snapshot first.
    Reload,
    /// `DEBUG LOADAOF` on the leader.
    LoadLog,
    /// `RAFT.ROTATE_SECRET`.
    Rotate(Target),
    /// A new node.
    Join,
    /// A node is taken out, and a new one comes in its place.
    Remove(Target),
    /// The node starts again with an empty disk.
    Wipe(Target),
    /// The node is restarted when the fault ends, so that it meets the damage.
    Flip(Target, Stored),
    Restore(Scope),
    /// `default` gets a new password, and loses the former one.
    ChangePassword,
    /// `CONFIG SET` of a shared setting.
    ChangeSetting,
    /// The node is stopped, and starts with the module of the former release, or with the present one again.
    SwitchRelease(Target),
    /// Single connections from the gateway and the followers to the leader are reset, again and again.
    Resets,
    /// A client sends a command that stops the server which executes it. This needs a healthy cluster, so it is the
    /// first fault of its round.
    Poison(Poison, Via),
    /// All nodes restart at new peer addresses, and the target gets `RAFT.CLUSTER RELOCATE`. No other fault is in that
    /// round.
    NewAddresses(Target),
    /// These faults have a round of their own, and need a run in its own network namespace.
    Drop(Target, Packets),
    /// A write that the leader answers, and that its followers cannot execute. With a time in milliseconds, the leader
    /// is killed so long after its answer. These faults have a round of their own.
    Defect(Defect, Option<u64>),
}

/// The kinds that a run draws from, and that a long run must all have had.
pub const KINDS: [&str; 46] = [
    "kill",
    "kill several",
    "pause",
    "partition",
    "delay",
    "tear",
    "slow disk",
    "hanging disk",
    "failing disk",
    "full disk",
    "clock jump",
    "clock drift",
    "local link",
    "transfer",
    "compaction",
    "shutdown",
    "sleep",
    "script",
    "join",
    "removal",
    "writing script",
    "client pause",
    "reload",
    "rotation",
    "wiped disk",
    "damaged log",
    "damaged snapshot",
    "restore",
    "whole restore",
    "password",
    "setting",
    OTHER_RELEASE,
    "reset",
    "endless script",
    "crashing command",
    "killing command",
    NEW_ADDRESSES,
    FULL_ROLLBACK,
    DROPS[0],
    DROPS[1],
    DROPS[2],
    WRONG_DUMPS,
    DEFECTS[0],
    DEFECTS[1],
    OF_SUCCESSION[0],
    OF_SUCCESSION[1],
];
pub const OF_SUCCESSION: [&str; 2] = ["wrong clock", "slow followers"];
pub const DEFECTS: [&str; 2] = ["failing write", "crashing write"];
/// In the order of [`Packets`].
pub const DROPS: [&str; 3] = ["dropped loopback", "dropped peer port", "dropped client port"];
/// Packets are dropped for longer than a status may take to say so.
pub const DROP_MS: u64 = 8_000;
/// TCP doubles its pause between retransmissions, so a connection may stay silent for this long after [`DROP_MS`].
pub const RETRANSMISSION_MS: u64 = 6_000;
pub const OTHER_RELEASE: &str = "other release";
pub const WRONG_DUMPS: &str = "wrong dumps";
const NEW_ADDRESSES: &str = "new addresses";
pub const FULL_ROLLBACK: &str = "full rollback";
/// The kinds from here on have a schedule of their own, so that they overlap with the others.
const SECOND_SCHEDULE: usize = 20;
/// The positions in [`KINDS`] of the faults that need forwarding. [`Plan::draw`] adds each later kind separately.
const OF_FORWARDING: Range<usize> = 32..36;
/// The setting for a plan with an endless script. With the default limit, each such script would take ten seconds.
pub const STALL_LIMIT: (&str, u64) = ("raft.main-stall-limit", 3_000);

/// How far the leader has got with a dump that does not load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DumpStep {
    Asked,
    Written,
    Refused,
    /// The next dump would load.
    Mended,
}

impl DumpStep {
    const ALL: [DumpStep; 4] = [DumpStep::Asked, DumpStep::Written, DumpStep::Refused, DumpStep::Mended];
}

impl Fault {
    /// One of [`KINDS`].
    pub fn kind(&self) -> &'static str {
        match self {
            Fault::Kill(_) => "kill",
            Fault::KillSeveral(_) => "kill several",
            Fault::Pause(_) => "pause",
            Fault::Partition(..) => "partition",
            Fault::FullRollback(_) => FULL_ROLLBACK,
            Fault::WrongDumps(_) => WRONG_DUMPS,
            Fault::Delay(..) => "delay",
            Fault::Tear(_) => "tear",
            Fault::DiskSlow(..) => "slow disk",
            Fault::DiskHangs(_) => "hanging disk",
            Fault::DiskFails(..) => "failing disk",
            Fault::DiskFull(_) => "full disk",
            Fault::ClockJump(..) => "clock jump",
            Fault::ClockDrift(..) => "clock drift",
            Fault::WrongClock(..) => OF_SUCCESSION[0],
            Fault::SlowFollowers => OF_SUCCESSION[1],
            Fault::CutLocal(_) => "local link",
            Fault::Transfer => "transfer",
            Fault::Compact(_) => "compaction",
            Fault::Shutdown(..) => "shutdown",
            Fault::Sleep(..) => "sleep",
            Fault::Script(_) => "script",
            Fault::WritingScript(..) => "writing script",
            Fault::PauseClients(..) => "client pause",
            Fault::Reload | Fault::LoadLog => "reload",
            Fault::Rotate(_) => "rotation",
            Fault::Join => "join",
            Fault::Remove(_) => "removal",
            Fault::Wipe(_) => "wiped disk",
            Fault::Flip(_, Stored::Snapshot) => "damaged snapshot",
            Fault::Flip(..) => "damaged log",
            Fault::Restore(Scope::All(_)) => "whole restore",
            Fault::Restore(_) => "restore",
            Fault::ChangePassword => "password",
            Fault::ChangeSetting => "setting",
            Fault::SwitchRelease(_) => OTHER_RELEASE,
            Fault::Defect(Defect::Fails | Defect::FailsOnLargeKey, _) => DEFECTS[0],
            Fault::Defect(Defect::Crashes | Defect::Asserts, _) => DEFECTS[1],
            Fault::Resets => "reset",
            Fault::NewAddresses(_) => NEW_ADDRESSES,
            Fault::Drop(_, packets) => DROPS[*packets as usize],
            Fault::Poison(Poison::EndlessScript, _) => "endless script",
            Fault::Poison(Poison::Crash, _) => "crashing command",
            Fault::Poison(Poison::SilentDeath, _) => "killing command",
        }
    }

    fn draw(kind: &str, nodes: usize, random: &mut Random) -> Fault {
        let target = match random.chance(600) {
            true => Target::Leader,
            false => Target::Follower(random.index(nodes)),
        };
        let via = if target == Target::Leader { Via::Gateway } else { Via::Node(target) };
        match kind {
            "kill" => Fault::Kill(target),
            "kill several" => Fault::KillSeveral(random.between(2, nodes as u64) as usize),
            "pause" => Fault::Pause(target),
            "partition" => {
                let shape = match random.below(7) {
                    0 | 1 => Shape::Isolated(target),
                    2 => Shape::Halves,
                    3 => Shape::Chain,
                    4 => Shape::Deaf(target),
                    5 => Shape::Mute(target),
                    _ => Shape::Flapping(target),
                };
                Fault::Partition(shape, *random.pick(&[Manner::Closed, Manner::Silent]))
            }
            FULL_ROLLBACK => Fault::FullRollback(*random.pick(&[Manner::Closed, Manner::Silent])),
            WRONG_DUMPS => Fault::WrongDumps(*random.pick(&DumpStep::ALL)),
            "delay" => Fault::Delay(target, *random.pick(&[5, 30, 150])),
            "tear" => Fault::Tear(target),
            "slow disk" => Fault::DiskSlow(target, *random.pick(&[5_000, 50_000, 500_000])),
            "hanging disk" => Fault::DiskHangs(target),
            "failing disk" => {
                let faults = [DiskFault::SyncFails, DiskFault::WriteFails, DiskFault::WriteTorn];
                Fault::DiskFails(target, *random.pick(&faults))
            }
            "full disk" => Fault::DiskFull(target),
            "clock jump" => Fault::ClockJump(target, *random.pick(&[-3_600_000, -500, 500, 3_600_000])),
            "clock drift" => Fault::ClockDrift(target, *random.pick(&[-90_000, 90_000])),
            "wrong clock" => Fault::WrongClock(target, *random.pick(&[-3_600_000, 3_600_000])),
            "slow followers" => Fault::SlowFollowers,
            "local link" => Fault::CutLocal(target),
            "transfer" => Fault::Transfer,
            "compaction" => Fault::Compact(target),
            "shutdown" => {
                Fault::Shutdown(target, *random.pick(&[Ending::Command, Ending::Now, Ending::Signal]))
            }
            "sleep" => Fault::Sleep(target, random.between(200, 3_000)),
            "script" => Fault::Script(random.between(200, 2_000)),
            "writing script" => {
                let moments = [Moment::First, Moment::First, Moment::Last, Moment::InTransaction];
                Fault::WritingScript(*random.pick(&[20, 80, 400]), *random.pick(&moments))
            }
            "client pause" => {
                Fault::PauseClients(random.between(50, 1_000), *random.pick(&[Paused::Writes, Paused::All]))
            }
            "reload" => *random.pick(&[Fault::Reload, Fault::LoadLog]),
            "rotation" => Fault::Rotate(target),
            "join" => Fault::Join,
            "removal" => Fault::Remove(target),
            "wiped disk" => Fault::Wipe(target),
            "damaged log" => {
                let stored = [Stored::Records, Stored::Records, Stored::SealedRecords, Stored::Bookkeeping];
                Fault::Flip(target, *random.pick(&stored))
            }
            "damaged snapshot" => Fault::Flip(target, Stored::Snapshot),
            "restore" => {
                Fault::Restore(*random.pick(&[Scope::Pattern, Scope::Mistake, Scope::PatternBeforeSnapshot]))
            }
            "whole restore" => Fault::Restore(Scope::All(random.pick::<&str>(&["TRANSACTION", "SWAP"]))),
            "password" => Fault::ChangePassword,
            "setting" => Fault::ChangeSetting,
            OTHER_RELEASE => Fault::SwitchRelease(target),
            "failing write" | "crashing write" => {
                let defects = match kind {
                    "failing write" => {
                        &[Defect::Fails, Defect::Fails, Defect::Fails, Defect::FailsOnLargeKey][..]
                    }
                    _ => &[Defect::Crashes, Defect::Asserts],
                };
                let death_ms = random.chance(400).then(|| *random.pick(&[0, 2, 5, 10, 30, 100, 300, 1_000]));
                Fault::Defect(*random.pick(defects), death_ms)
            }
            "reset" => Fault::Resets,
            NEW_ADDRESSES => Fault::NewAddresses(target),
            "dropped loopback" => Fault::Drop(target, Packets::Loopback),
            "dropped peer port" => Fault::Drop(target, Packets::PeerPort),
            "dropped client port" => Fault::Drop(target, Packets::ClientPort),
            "endless script" => Fault::Poison(Poison::EndlessScript, via),
            "crashing command" => Fault::Poison(Poison::Crash, via),
            "killing command" => Fault::Poison(Poison::SilentDeath, via),
            other => unreachable!("{other} is not one of KINDS"),
        }
    }
}

/// A fault in the time of its round.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    pub at_ms: u64,
    pub lasts_ms: u64,
    pub fault: Fault,
}

/// Whether nodes run the former release.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum FormerRelease {
    /// As the seed says.
    #[default]
    Drawn,
    /// Some or all nodes begin with it, and each round switches nodes in both directions. At least one keeps it.
    Always,
    Never,
}

/// How long and how large runs are.
#[derive(Clone, Debug)]
pub struct Scale {
    /// Nodes to begin with; `None`: drawn.
    pub nodes: Option<usize>,
    pub rounds: usize,
    pub round_ms: u64,
    /// At most.
    pub clients: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    pub seed: u64,
    pub nodes: usize,
    pub clients: usize,
    /// Mean pause of a client between two operations.
    pub think_us: u64,
    pub expiring_per_mille: u64,
    pub features: Features,
    /// Sizes and times on every node that the shipped file leaves at their defaults.
    pub tuning: Vec<(&'static str, u64)>,
    pub backup_interval: &'static str,
    /// A fault that cannot begin yet waits, with all later ones. Otherwise it is left out.
    pub waits_for_faults: bool,
    /// So many nodes begin with the former release, the founder first.
    pub former_nodes: usize,
    /// The gateway runs the former release, from the beginning to the end.
    pub has_former_gateway: bool,
    /// The last node of the former release is not upgraded.
    pub stays_mixed: bool,
    /// The run ends with a burst at the gateway, and waits until the idle connections are closed.
    pub judges_resources: bool,
    /// Twins resend their unanswered commands after a disconnection. This tests the judges: the run must fail.
    pub retries_blindly: bool,
    pub rounds: Vec<Vec<Event>>,
}

impl Plan {
    pub fn draw(seed: u64, scale: &Scale) -> Plan {
        let features = features::draw(&mut Random::new(seed, 2));
        let random = &mut Random::new(seed, 1);
        let nodes = *random.pick(&[3, 3, 5]);
        let nodes = scale.nodes.unwrap_or(nodes);
        let election_timeout_ms = *random.pick(&[400, 1000, 1000]);
        let tuning = vec![
            ("raft.log-segment-size", *random.pick(&[64 << 10, 256 << 10, 4 << 20])),
            ("raft.log-max-file-size", *random.pick(&[100_000, 400_000, 128_000_000])),
            ("raft.log-scrub-rate", *random.pick(&[0, 4 << 20])),
            ("raft.election-timeout", election_timeout_ms),
            ("raft.request-timeout", election_timeout_ms / 4),
            ("raft.read-lease-ms", *random.pick(&[0, election_timeout_ms / 5])),
            // From then on a script lets its server read from other clients and write to them.
            ("busy-reply-threshold", *random.pick(&[5, 50, 5_000])),
        ];
        let clients = random.between(scale.clients / 2 + 1, scale.clients);
        let mut plan = Plan {
            seed,
            nodes,
            clients: clients as usize,
            think_us: clients * 1_000_000 / random.pick(&TASKS_PER_SECOND),
            expiring_per_mille: *random.pick(&[0, 100, 400]),
            features,
            tuning,
            backup_interval: random.pick::<&str>(&["5s", "20s", "1d"]),
            waits_for_faults: false,
            former_nodes: 0,
            has_former_gateway: false,
            stays_mixed: false,
            judges_resources: true,
            retries_blindly: false,
            rounds: vec![Vec::new(); scale.rounds],
        };
        let (first, second) = KINDS[..OF_FORWARDING.start].split_at(SECOND_SCHEDULE);
        let is_shared = plan.has(Feature::SharedConfig);
        for (kinds, periods_ms) in [(first, &[800, 1_500, 3_000][..]), (second, &[1_200, 2_500])] {
            let possible =
                kinds.iter().copied().filter(|it| is_shared || !["password", "setting"].contains(it));
            let mut kinds: Vec<&str> = possible.filter(|_| random.chance(400)).collect();
            if kinds.is_empty() {
                kinds.push("kill");
            }
            for events in &mut plan.rounds {
                events.extend(round(&kinds, periods_ms, nodes, scale, random));
                events.sort_by_key(|event| event.at_ms);
            }
        }
        if plan.has(Feature::Forwarding) {
            plan.draw_faults_of_forwarding(scale);
        }
        plan.draw_full_rollbacks(scale);
        plan.draw_drops();
        plan.draw_wrong_dumps();
        plan.draw_succession();
        if Random::new(seed, 106).chance(300) {
            plan.turn_on_defects(scale);
        }
        let random = &mut Random::new(seed, 68);
        if random.chance(400) {
            let fault = Fault::draw(NEW_ADDRESSES, nodes, random);
            plan.rounds.push(vec![Event { at_ms: 2 * FIRST_FAULT_MS, lasts_ms: 0, fault }]);
        }
        plan
    }

    /// With a probability of 30 %, adds one [`Fault::FullRollback`] to each round of the plan.
    fn draw_full_rollbacks(&mut self, scale: &Scale) {
        let random = &mut Random::new(self.seed, 8);
        if !random.chance(300) {
            return;
        }
        for events in &mut self.rounds {
            let fault = Fault::draw(FULL_ROLLBACK, self.nodes, random);
            let at_ms = 2 * FIRST_FAULT_MS + random.below(scale.round_ms / 2 + 1);
            // The partition lasts long enough for the other nodes to elect a leader.
            events.push(Event { at_ms, lasts_ms: 5_000, fault });
            events.sort_by_key(|event| event.at_ms);
        }
    }

    /// With a probability of 40 %, adds a round of [`Fault::WrongDumps`], in which all nodes then restart from their files.
    fn draw_wrong_dumps(&mut self) {
        let random = &mut Random::new(self.seed, 47);
        if random.chance(400) {
            let fault = Fault::draw(WRONG_DUMPS, self.nodes, random);
            let restart =
                Event { at_ms: FIRST_FAULT_MS + 3_000, lasts_ms: 100, fault: Fault::KillSeveral(self.nodes) };
            self.rounds.push(vec![Event { at_ms: FIRST_FAULT_MS, lasts_ms: 4_000, fault }, restart]);
        }
    }

    /// Adds a round for each of [`OF_SUCCESSION`], each with a probability of 40 %.
    fn draw_succession(&mut self) {
        let random = &mut Random::new(self.seed, 111);
        for (kind, lasts_ms) in OF_SUCCESSION.into_iter().zip([3_000, 12_000]) {
            if random.chance(400) && !self.has(Feature::Maxmemory) {
                let fault = Fault::draw(kind, self.nodes, random);
                self.rounds.push(vec![Event { at_ms: 2 * FIRST_FAULT_MS, lasts_ms, fault }]);
            }
        }
    }

    /// With a probability of 40 %, adds a round with two kinds of [`Fault::Drop`], one after the other.
    fn draw_drops(&mut self) {
        let random = &mut Random::new(self.seed, 93);
        if !random.chance(400) {
            return;
        }
        let first = random.index(DROPS.len());
        let event = |number: usize| Event {
            at_ms: 2 * FIRST_FAULT_MS + number as u64 * (DROP_MS + RETRANSMISSION_MS),
            lasts_ms: DROP_MS,
            fault: Fault::draw(DROPS[(first + number) % DROPS.len()], self.nodes, random),
        };
        let events = (0..2).map(event).collect();
        self.rounds.push(events);
    }

    /// Adds a round of [`Fault::Defect`]s, unless there is one.
    pub fn turn_on_defects(&mut self, scale: &Scale) {
        if self.has_defects() {
            return;
        }
        let random = &mut Random::new(self.seed, 107);
        let event = |number: u64| {
            let fault = Fault::draw(DEFECTS[usize::from(random.chance(300))], self.nodes, random);
            Event { at_ms: (2 + number) * FIRST_FAULT_MS, lasts_ms: random.between(0, 1_500), fault }
        };
        let events = (0..scale.round_ms.div_ceil(2_500)).map(event).collect();
        // The round of new addresses stays the last.
        let is_relocation = |events: &Vec<Event>| events.iter().any(|it| it.fault.kind() == NEW_ADDRESSES);
        self.rounds.insert(self.rounds.iter().position(is_relocation).unwrap_or(self.rounds.len()), events);
    }

    /// Whether the servers need the module whose writes are replicated wrongly.
    pub fn has_defects(&self) -> bool {
        self.rounds.iter().flatten().any(|event| DEFECTS.contains(&event.fault.kind()))
    }

    pub fn turn_on_forwarding(&mut self, scale: &Scale) {
        if self.features.insert(Feature::Forwarding) {
            self.draw_faults_of_forwarding(scale);
        }
    }

    fn draw_faults_of_forwarding(&mut self, scale: &Scale) {
        let random = &mut Random::new(self.seed, 7);
        let (resets, poisons) = KINDS[OF_FORWARDING].split_at(1);
        let (has_resets, has_poison) = (random.chance(600), random.chance(600));
        for events in &mut self.rounds[..scale.rounds] {
            if has_resets {
                events.extend(round(resets, &[3_000, 6_000], self.nodes, scale, random));
            }
            if has_poison {
                let fault = Fault::draw(random.pick::<&str>(poisons), self.nodes, random);
                events.insert(0, Event { at_ms: FIRST_FAULT_MS, lasts_ms: 0, fault });
            }
            events.sort_by_key(|event| event.at_ms);
        }
        if self.kinds().contains(&"endless script") {
            self.tuning.push(STALL_LIMIT);
        }
    }

    /// Half of the plans with forwarding whose founder runs the former release also get a gateway of that release. They
    /// have no rotation, which is how an operator shuts such a gateway out.
    pub fn set_former_release(&mut self, choice: FormerRelease, scale: &Scale) {
        let random = &mut Random::new(self.seed, 108);
        match choice {
            FormerRelease::Drawn => {}
            FormerRelease::Always => {
                self.stays_mixed = true;
                self.former_nodes = *random.pick(&[1, self.nodes]);
                for events in &mut self.rounds[..scale.rounds] {
                    events.extend(round(&[OTHER_RELEASE], &[6_000], self.nodes, scale, random));
                    events.sort_by_key(|event| event.at_ms);
                }
                // A member of the former release is sent no such write (`former_faults.rs`).
                self.rounds.retain(|events| !events.iter().any(|it| DEFECTS.contains(&it.fault.kind())));
            }
            FormerRelease::Never => {
                self.rounds.iter_mut().for_each(|events| events.retain(|it| it.fault.kind() != OTHER_RELEASE))
            }
        }
        self.has_former_gateway =
            self.has(Feature::Forwarding) && self.former_nodes > 0 && random.chance(500);
        if self.has_former_gateway {
            self.rounds
                .iter_mut()
                .for_each(|events| events.retain(|it| !matches!(it.fault, Fault::Rotate(_))));
        }
    }

    /// Whether any server runs the former release at any time.
    pub fn has_former_release(&self) -> bool {
        self.former_nodes > 0 || self.kinds().contains(&OTHER_RELEASE)
    }

    pub fn has(&self, feature: Feature) -> bool {
        self.features.contains(&feature)
    }

    /// Node 0 founds the cluster, and node `nodes` is the first to join later.
    pub fn duty(&self, node: usize) -> Option<Duty> {
        match node {
            1 if self.has(Feature::Witness) => Some(Duty::Witness),
            2 if self.has(Feature::Priority) => Some(Duty::Preferred),
            _ if self.has(Feature::NonVoters) && [3, self.nodes + 1].contains(&node) => Some(Duty::NoVote),
            _ => None,
        }
    }

    /// The settings of a node beside those of the shipped file.
    pub fn settings_of(&self, node: usize) -> Vec<(&'static str, String)> {
        let of_features = self.features.iter().flat_map(|feature| match feature {
            Feature::Maxmemory => &cache::LIMIT[..],
            Feature::Leases => &[("raft.read-lease", "yes")],
            Feature::Tls => &[("raft.tls-enabled", "yes")],
            _ => &[],
        });
        let of_duty = self.duty(node).map(|duty| match duty {
            Duty::Witness => ("raft.witness", "yes"),
            Duty::Preferred => ("raft.priority", "1"),
            Duty::NoVote => ("raft.voter", "no"),
        });
        let words = of_features.copied().chain(of_duty).map(|(name, value)| (name, value.to_owned()));
        self.tuning.iter().map(|(name, number)| (*name, number.to_string())).chain(words).collect()
    }

    /// The kinds of faults that it has.
    pub fn kinds(&self) -> Vec<&'static str> {
        let has = |kind: &&str| self.rounds.iter().flatten().any(|event| event.fault.kind() == *kind);
        KINDS.into_iter().filter(has).collect()
    }
}

/// The paces of all clients together. They leave most of a core to the servers, and to whatever runs beside them.
const TASKS_PER_SECOND: [u64; 3] = [150, 300, 600];
/// The time of a round's first fault. The round's clients have connected by then.
const FIRST_FAULT_MS: u64 = 500;
/// New nodes in one round; each is a process more on the machine.
pub const MAX_JOINS_PER_ROUND: usize = 2;

fn round(kinds: &[&str], periods_ms: &[u64], nodes: usize, scale: &Scale, random: &mut Random) -> Vec<Event> {
    let period_ms = *random.pick(periods_ms);
    let mut events = Vec::new();
    let mut joins = 0;
    let mut at_ms = FIRST_FAULT_MS;
    while at_ms < scale.round_ms {
        let kind = *random.pick(kinds);
        let fault = Fault::draw(kind, nodes, random);
        let lasts_ms = match fault {
            // Long enough for another leader, or shorter than an election.
            Fault::Pause(_) | Fault::Partition(..) | Fault::DiskHangs(_) => {
                *random.pick(&[300, 2_500, 5_000])
            }
            _ => random.between(300, 3_000),
        };
        let comes = matches!(fault, Fault::Join | Fault::Remove(_));
        joins += usize::from(comes);
        if !comes || joins <= MAX_JOINS_PER_ROUND {
            events.push(Event { at_ms, lasts_ms, fault });
        }
        at_ms += random.between(period_ms / 4, period_ms * 7 / 4);
    }
    events
}

impl fmt::Display for Plan {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            formatter,
            "seed {}: {} nodes, {} clients, pauses of {} us, {} per mille expire, a backup each {}",
            self.seed, self.nodes, self.clients, self.think_us, self.expiring_per_mille, self.backup_interval,
        )?;
        writeln!(formatter, "features: {:?}\ntuning: {:?}", self.features, self.tuning)?;
        writeln!(formatter, "nodes that begin with the former release: {}", self.former_nodes)?;
        writeln!(formatter, "the gateway runs the former release: {}", self.has_former_gateway)?;
        for (number, events) in self.rounds.iter().enumerate() {
            writeln!(formatter, "round {number}")?;
            for event in events {
                writeln!(
                    formatter,
                    "  {:>6} ms, for {:>4} ms: {:?}",
                    event.at_ms, event.lasts_ms, event.fault
                )?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SCALE: Scale = Scale { nodes: None, rounds: 2, round_ms: 20_000, clients: 8 };

    #[test]
    fn a_seed_has_one_plan_and_seeds_differ() {
        assert_eq!(Plan::draw(7, &SCALE), Plan::draw(7, &SCALE));
        assert_ne!(Plan::draw(7, &SCALE), Plan::draw(8, &SCALE));
    }

    #[test]
    fn gateways_of_both_releases_are_drawn_beside_few_and_many_former_nodes() {
        let plans = (0..50).map(|seed| {
            let mut plan = Plan::draw(seed, &SCALE);
            plan.set_former_release(FormerRelease::Always, &SCALE);
            assert!(plan.former_nodes > 0 && plan.kinds().contains(&OTHER_RELEASE) && !plan.has_defects());
            plan
        });
        let with_gateway = plans.filter(|plan| plan.has(Feature::Forwarding));
        let pairs = with_gateway.map(|plan| (plan.has_former_gateway, plan.former_nodes == plan.nodes));
        assert_eq!(std::collections::BTreeSet::from_iter(pairs).len(), 4);
    }

    #[test]
    fn every_kind_of_fault_is_drawn_and_named() {
        let mut kinds: Vec<&str> = (0..50).flat_map(|seed| Plan::draw(seed, &SCALE).kinds()).collect();
        kinds.sort_unstable();
        kinds.dedup();
        assert_eq!(kinds.len(), KINDS.len(), "{kinds:?}");
        for kind in KINDS {
            assert_eq!(Fault::draw(kind, 5, &mut Random::new(1, 1)).kind(), kind);
        }
    }
}
