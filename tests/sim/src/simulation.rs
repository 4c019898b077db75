//! The simulation: machines, their network and their clients, moved by one queue of events.

use crate::backups::Backups;
use crate::bootstrap::{self, Bootstrap};
use crate::client::{Client, Workload};
use crate::clones::Clones;
use crate::disk::{Crash, was_injected};
use crate::features::{Feature, Seed};
use crate::forks::{self, Forks};
use crate::forwarder::Forwarders;
use crate::forwarding_faults::ForwardingFaults;
use crate::gateways::{self, Gateways, is_gateway};
use crate::groups::visitors::{Notice, Visitors};
use crate::history::History;
use crate::judge::Judge;
use crate::machine::{Machine, disk_error};
use crate::network::{Host, Network};
use crate::plan::{Plan, USUAL_PING_PERIOD_US};
use crate::process::{Ended, Process, RaftEvent};
use crate::queue::Queue;
use crate::random::Random;
use crate::redis::dump::Child;
use crate::redis::{Delivery, Reply, Request};
use crate::restarts::Rolling;
use crate::restores::{Happening, Restores};
use crate::worst::Worst;
use crate::{coverage, trace};
use redisraft_consensus::{NodeId, Role};
use redisraft_model::bridge::Answer;
use redisraft_net::{Caller, Incarnation, NO_INCARNATION, OutFrame};
use redisraft_node::Fatal;
use redisraft_node::frames::kinds;
use std::collections::BTreeMap;

/// What a write takes where it goes to memory.
const IN_MEMORY_US: u64 = 5;
/// More events than any seed needs: something goes round in circles.
const MAX_EVENTS: u64 = 5_000_000;
/// Frequent pings end after this many events. Each ping makes the leader ask all members to confirm its leadership, so
/// in a large cluster the pings alone would reach `MAX_EVENTS`.
const FREQUENT_PINGS_UNTIL_EVENTS: u64 = MAX_EVENTS / 2;
/// From a wake-up to the thread that it wakes.
const WAKE_US: u64 = 40;

#[derive(Debug)]
pub enum Event {
    /// On a link to the node `to_id`: the handshake refuses any other that runs there.
    Frame {
        to: Host,
        to_id: NodeId,
        from: Caller,
        kind: u8,
        header: Vec<u8>,
        payload: Vec<u8>,
    },
    /// The raft thread reads from a connection: who has dialled it, and whom.
    Read {
        host: Host,
        life: u64,
        link: (Caller, NodeId),
    },
    /// A hint from the links, for the process that lived when it was given.
    Hint {
        host: Host,
        life: u64,
        hint: RaftEvent,
    },
    RaftTurn {
        host: Host,
        life: u64,
    },
    MainTurn {
        host: Host,
        life: u64,
    },
    DiskDone {
        host: Host,
        life: u64,
        batch: u64,
    },
    SnapshotJobDone {
        host: Host,
        life: u64,
        node: NodeId,
    },
    /// The child that a server has forked has written its dump.
    ChildDone {
        host: Host,
        life: u64,
        child: Child,
    },
    Start {
        host: Host,
    },
    ToServer {
        host: Host,
        life: u64,
        connection: u64,
        requests: Vec<Request>,
    },
    ClientGone {
        host: Host,
        life: u64,
        connection: u64,
    },
    ToClient {
        client: usize,
        delivery: Delivery,
    },
    ToForwarder {
        connection: u64,
        reply: Reply,
    },
    ForwarderBreaks {
        connection: u64,
    },
    ClientActs {
        client: usize,
    },
    ClientTimeout {
        client: usize,
        connection: u64,
        request: u64,
    },
    Fault,
    Flap {
        one: Host,
        other: Host,
        left: u64,
    },
    HalfOpenOver {
        from: Host,
        to: Host,
    },
    RollingRestart,
    EditUsers,
    ClonesTurn,
    /// The module hears that its server crashes.
    ServerCrashes {
        host: Host,
        life: u64,
    },
    /// The process of a server that has crashed ends.
    ServerCrashed {
        host: Host,
        life: u64,
    },
    SlowDiskOver {
        host: Host,
    },
    DiskFullOver {
        host: Host,
    },
    DiskLost,
    MatchLogs,
    /// Of survey `number` of a machine without a node.
    Bootstrap {
        host: Host,
        number: u64,
        event: bootstrap::Event,
    },
    Join {
        host: Host,
        life: u64,
    },
    Invite {
        to: Host,
        joiner: Host,
        life: u64,
    },
    Invited {
        joiner: Host,
        life: u64,
        answer: Answer,
    },
    Audit,
    /// A thread of `threads.rs` goes on after its wait of this number.
    ThreadTurn {
        host: Host,
        life: u64,
        wait: u64,
    },
    /// A fault of a backup directory, or a look at one.
    Backups,
    Restore(Happening),
    Fork(forks::Happening),
    ResetConnection,
    EndRedirecting,
    /// A dying leader's report arrives on this connection. The report says that the poison command `value` has killed
    /// the leader.
    Poisoned {
        poison_command: redisraft_net::PoisonCommand,
        connection: u64,
        value: u64,
    },
    Gateway(gateways::Event),
}

fn clients(plan: &Plan) -> Vec<Client> {
    let readers = (0..plan.readers).map(|_| Client::reader());
    (0..plan.clients).map(|_| Client::writer(plan.habits.spells_transactions)).chain(readers).collect()
}

pub struct Simulation {
    pub plan: Plan,
    pub queue: Queue<Event>,
    pub machines: Vec<Machine>,
    pub clones: Clones,
    pub forks: Forks,
    pub bootstrap: Bootstrap,
    pub backups: Backups,
    /// After `machines`, whose threads use its directory until they are dropped.
    pub restores: Restores,
    pub network: Network,
    pub judge: Judge,
    pub history: History,
    pub clients: Vec<Client>,
    pub workload: Workload,
    /// Connections to servers: machine, life and client of each.
    pub connections: BTreeMap<u64, (Host, u64, usize)>,
    pub connections_made: u64,
    pub forwarders: Forwarders,
    pub forwarding_faults: ForwardingFaults,
    pub gateways: Gateways,
    pub visitors: Visitors,
    /// Chance for events, faults and clients.
    pub random: Random,
    pub faults: Random,
    pub asking: Random,
    pub reading: Random,
    pub losing: Random,
    pub relocating: Random,
    pub assigning: Random,
    pub waking: Random,
    pub worst: Worst,
    pub administrators: crate::sharing::Administrators,
    /// The rolling restart under way.
    pub rolling: Option<Rolling>,
    /// Faults are over: the cluster has to converge.
    pub healed: bool,
    /// The machine whose dataset was made to differ.
    pub planted_at: Option<Host>,
    /// That machine has led since, and so may overrule the others.
    pub is_leader_planted: bool,
    pub planting: Random,
    pub flaws: crate::dumps::Flaws,
    /// Clients ask for nothing new.
    pub quiet: bool,
    /// Bundles that still have to be read at the end.
    pub to_audit: Vec<u32>,
    pub audit_from_us: u64,
    /// The bundle of the write that shows that the cluster still takes some.
    pub last_write: u32,
    pub fingerprint: u64,
}

impl Simulation {
    pub fn new(seed: Seed) -> Simulation {
        Simulation::with_plan(seed.number, Plan::draw(seed.number, seed.features))
    }

    pub fn with_plan(seed: u64, plan: Plan) -> Simulation {
        let queue = Queue::new();
        let machines =
            (0..plan.founders + plan.joiners).map(|host| Machine::new(seed, host, &plan)).collect();
        let mut simulation = Simulation {
            network: Network::new(plan.network.clone(), Random::new(seed, 2)),
            queue,
            machines,
            clones: Clones::default(),
            forks: Forks::new(seed),
            bootstrap: Bootstrap::new(seed, &plan),
            backups: Backups::new(seed, &plan),
            restores: Restores::new(seed, &plan),
            judge: Judge::default(),
            history: History::default(),
            clients: clients(&plan),
            workload: Workload::new(0, plan.expiring_per_mille, plan.features),
            connections: BTreeMap::new(),
            connections_made: 0,
            visitors: Visitors::default(),
            forwarders: Forwarders::new(Random::new(seed, 63)),
            forwarding_faults: ForwardingFaults::new(seed),
            gateways: Gateways::new(seed, &plan),
            random: Random::new(seed, 3),
            faults: Random::new(seed, 4),
            asking: Random::new(seed, 5),
            reading: Random::new(seed, 30),
            losing: Random::new(seed, 81),
            relocating: Random::new(seed, crate::relocation::STREAM),
            assigning: Random::new(seed, 92),
            waking: Random::new(seed, 302),
            worst: Worst::new(seed),
            rolling: None,
            healed: false,
            planted_at: None,
            is_leader_planted: false,
            planting: Random::new(seed, crate::digests::PLANTING),
            flaws: crate::dumps::Flaws::new(seed),
            administrators: Default::default(),
            quiet: false,
            to_audit: Vec::new(),
            audit_from_us: 0,
            last_write: 0,
            fingerprint: 0,
            plan,
        };
        simulation.judge.effects = simulation.plan.group.map(|_| Vec::new());
        match simulation.plan.has(Feature::Bootstrap) {
            true => simulation.begin_bootstrap(),
            false => simulation.found_cluster(),
        }
        for client in 0..simulation.clients.len() {
            simulation.queue.at(1000 * client as u64, Event::ClientActs { client });
        }
        simulation.queue.at(500_000, Event::Fault);
        if simulation.plan.has(Feature::Users) {
            simulation.queue.at(0, Event::EditUsers);
        }
        simulation.queue.at(1_000_000, Event::MatchLogs);
        if simulation.plan.has(Feature::Backups) {
            simulation.queue.at(0, Event::Backups);
        }
        if simulation.plan.has(Feature::Restores) {
            simulation.judge.entries = Some(Vec::new());
            simulation.queue.at(500_000, Event::Restore(Happening::Order));
        }
        if simulation.plan.has(Feature::Forks) {
            simulation.queue.at(1_500_000, Event::Fork(forks::Happening::UserForks));
        }
        simulation.workload.forwarding = simulation.plan.forwarding;
        if simulation.plan.forwarding.reset_period_us > 0 {
            simulation.queue.at(500_000, Event::ResetConnection);
        }
        match simulation.plan.has(Feature::Redirects) {
            true => simulation.begin_redirecting(seed),
            false => simulation.start_gateways(),
        }
        if simulation.plan.forks.is_calm {
            simulation.network.steady();
        }
        if let Some(at_us) = simulation.plan.loses_disks_from_us {
            simulation.queue.at(at_us, Event::DiskLost);
        }
        simulation
    }

    pub fn now_us(&self) -> u64 {
        self.queue.now_us()
    }

    /// Lets everything happen up to `end_us`, or until `enough`.
    pub fn run_until(&mut self, end_us: u64, enough: impl Fn(&Simulation) -> bool) {
        while !enough(self) {
            let Some(event) = self.queue.next(end_us) else { return };
            assert!(
                self.queue.scheduled() < MAX_EVENTS,
                "{MAX_EVENTS} events after {} ms, with {} committed entries: something goes round in circles",
                self.now_us() / 1000,
                self.judge.committed()
            );
            if self.queue.scheduled() >= FREQUENT_PINGS_UNTIL_EVENTS {
                self.end_frequent_pings();
            }
            trace::set_time(self.queue.now_us());
            self.dispatch(event);
        }
    }

    fn end_frequent_pings(&mut self) {
        self.plan.ping_period_us = USUAL_PING_PERIOD_US;
        for process in self.machines.iter_mut().flat_map(|machine| &mut machine.process) {
            process.server.ping_period_us = USUAL_PING_PERIOD_US;
        }
    }

    fn dispatch(&mut self, event: Event) {
        match event {
            Event::Frame { to, to_id, from, kind, header, payload } if self.plan.network.in_pieces => {
                let payloads = vec![payload.into()];
                self.arrive_on_wire(to, (from, to_id), OutFrame { kind, header, payloads });
            }
            Event::Read { host, life, link } => self.read_wire(host, life, link),
            Event::Frame { to, to_id, from, kind, header, payload } => {
                let event = RaftEvent::Frame { to: to_id, from, kind, header, payload: payload.into() };
                let life = self.machines[to].life;
                self.give_raft(to, life, event);
            }
            Event::Hint { host, life, hint } => {
                let machine = &self.machines[host];
                let Some(process) = machine.process.as_ref().filter(|process| process.life == life) else {
                    return;
                };
                let hint = match hint {
                    RaftEvent::PeerUp { id } => {
                        let Some((_, address)) = process.world.peers.iter().find(|(peer, _)| *peer == id)
                        else {
                            return; // it is not dialled
                        };
                        match self.found_at(id, address) {
                            Some(_) => hint,
                            // Whoever runs there now refuses the handshake.
                            None => RaftEvent::PeerUnreachable { id },
                        }
                    }
                    other => other,
                };
                self.give_raft(host, life, hint);
            }
            Event::RaftTurn { host, life } => self.raft_turn(host, life),
            Event::MainTurn { host, life } => self.main_turn(host, life),
            Event::DiskDone { host, life, batch } => self.disk_done(host, life, batch),
            Event::SnapshotJobDone { host, life, node } => self.snapshot_job_done(host, life, node),
            Event::ChildDone { host, life, child } => self.child_done(host, life, child),
            Event::Start { host } => self.start(host),
            Event::ToServer { host, life, connection, requests } => {
                self.reach_server(host, life, connection, requests)
            }
            Event::ClientGone { host, life, connection } => self.client_gone(host, life, connection),
            Event::ToClient { client, delivery } => self.reach_client(client, delivery),
            Event::ToForwarder { connection, reply } => self.reach_forwarder(connection, reply),
            Event::ForwarderBreaks { connection } => self.break_forwarder(connection),
            Event::ClientActs { client } => self.client_acts(client),
            Event::ClientTimeout { client, connection, request } => {
                self.client_timeout(client, connection, request)
            }
            Event::Fault => self.fault(),
            Event::Flap { one, other, left } => self.flap(one, other, left),
            Event::HalfOpenOver { from, to } => self.half_open_over(from, to),
            Event::RollingRestart => self.go_on_restarting(),
            Event::EditUsers => self.edit_users(),
            Event::ClonesTurn => self.clones_turn(),
            Event::ServerCrashes { host, life } => self.stop_crashing_node(host, life),
            Event::ServerCrashed { host, life } => self.end_crashed_server(host, life),
            Event::SlowDiskOver { host } => self.machines[host].slow_sync_us = 0,
            Event::DiskFullOver { host } => self.machines[host].disk.set_full(false),
            Event::DiskLost => self.lose_disk(),
            Event::MatchLogs => self.match_logs(),
            Event::Bootstrap { host, number, event } => self.continue_bootstrap(host, number, event),
            Event::Join { host, life } => self.join(host, life),
            Event::Invite { to, joiner, life } => self.invite(to, joiner, life),
            Event::Invited { joiner, life, answer } => self.invited(joiner, life, answer),
            Event::Audit => self.audit(),
            Event::ThreadTurn { host, life, wait } => self.thread_turn(host, life, wait),
            Event::Backups => self.visit_backups(),
            Event::Restore(happening) => self.on_restore(happening),
            Event::Fork(happening) => self.on_fork(happening),
            Event::ResetConnection => self.reset_connection(),
            Event::EndRedirecting => self.end_redirecting(),
            Event::Poisoned { connection, value, poison_command } => {
                self.hear_poison_report(connection, value, poison_command)
            }
            Event::Gateway(event) => self.on_gateway(event),
        }
    }

    /// Notes something in the history of the seed: two runs of it must note the same.
    pub fn note(&mut self, what: u64) {
        let mixed = self.fingerprint ^ what ^ self.now_us().rotate_left(32);
        self.fingerprint = mixed.wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(29);
    }

    /// The process of a member or a gateway, if it still lives.
    pub fn process_at(&mut self, host: Host, life: u64) -> Option<&mut Process> {
        match is_gateway(host) {
            true => self.gateways.process_of(host, life),
            false => self.machines[host].process_of(life),
        }
    }

    fn give_raft(&mut self, host: Host, life: u64, event: RaftEvent) {
        if let Some(process) = self.machines[host].process_of(life) {
            process.inbox.push_back(event);
            self.plan_turns(host);
        }
    }

    /// Sees to it that each thread of a machine has its next turn.
    pub fn plan_turns(&mut self, host: Host) {
        if is_gateway(host) {
            return self.plan_gateway_turn(host);
        }
        let now_us = self.now_us();
        let machine = &mut self.machines[host];
        let Some(process) = &machine.process else { return };
        let life = machine.life;
        let wake_us = now_us + 1 + self.random.below(WAKE_US);
        let raft_us = match process.raft_has_work() || process.world.wake_raft.is_set() {
            true => wake_us,
            false => machine.clock.true_us(process.node.as_ref().map_or(u64::MAX, |node| node.deadline_us())),
        };
        let main_us = match process.main_has_work() || process.world.wake_main.is_set() {
            true => wake_us,
            false => machine.clock.true_us(process.server.deadline_us()),
        };
        let (raft_us, main_us) = (
            raft_us.max(machine.paused_until_us).max(machine.node_stalled_until_us),
            main_us.max(machine.paused_until_us).max(machine.stalled_until_us),
        );
        if raft_us < machine.raft_at_us {
            machine.raft_at_us = raft_us.max(now_us);
            self.queue.at(raft_us, Event::RaftTurn { host, life });
        }
        if main_us < machine.main_at_us {
            machine.main_at_us = main_us.max(now_us);
            self.queue.at(main_us, Event::MainTurn { host, life });
        }
    }

    fn raft_turn(&mut self, host: Host, life: u64) {
        let now_us = self.now_us();
        let machine = &mut self.machines[host];
        if machine.life != life || machine.raft_at_us != now_us || machine.process.is_none() {
            return; // another turn was planned in its place
        }
        machine.raft_at_us = u64::MAX;
        if machine.disk.is_crashing() {
            return; // both threads stand
        }
        if now_us < machine.paused_until_us.max(machine.node_stalled_until_us) {
            return self.plan_turns(host);
        }
        trace::set_machine(host);
        let local_us = machine.clock.local_us(now_us);
        self.show_peers(host);
        let has_threads = self.plan.has(Feature::Backups) || self.plan.has(Feature::Restores);
        let wall_clock_ms = has_threads.then(|| self.wall_clock_ms(host));
        let time_ms = self.machines[host].server_clock_ms(now_us);
        let process = self.machines[host].process.as_mut().expect("checked above");
        process.world.wall_clock_ms = wall_clock_ms;
        process.world.server_clock = Some(redisraft_node::ClockReading { now_us: local_us, time_ms });
        process.world.wake_raft.take();
        let ended = process.raft_turn(local_us);
        self.judge.note_commit(process.node.as_ref().map_or(0, |node| node.raft().commit()), now_us);
        match ended {
            Ended::No { look_again } => {
                let replies = process.send_replies(local_us, &mut self.random);
                self.hear_messages(host);
                self.observe(host);
                replies.into_iter().for_each(|reply| self.deliver(host, reply));
                self.use_worst_moment(host);
                self.flush(host);
                self.serve_forwarder((host, life));
                self.retire_if_removed(host);
                self.start_backups(host);
                self.wake_threads(host);
                self.run_forks(host);
                if look_again {
                    self.machines[host].process.as_ref().expect("goes on").world.wake_raft.set();
                }
                self.plan_turns(host);
            }
            Ended::Dead => {
                coverage::mark("crashed inside a turn");
                self.observe_commits(host);
                self.send_frames(host);
                self.crash(host);
            }
            Ended::Fatal(fatal) => {
                self.observe_commits(host);
                self.send_frames(host);
                self.fatal(host, fatal);
            }
        }
    }

    /// The machine of a node, if it is at this address.
    pub fn found_at(&self, id: NodeId, peer_address: &str) -> Option<Host> {
        let is_there =
            |machine: &Machine| machine.node_id() == Some(id) && machine.addresses.peers == peer_address;
        self.machines.iter().position(is_there)
    }

    /// The nodes that a machine dials, and their addresses.
    fn peers_of(&self, host: Host) -> &[(NodeId, String)] {
        self.machines[host].process.as_ref().map_or(&[], |process| &process.world.peers)
    }

    /// Tells the machine's process which nodes answer at the addresses that it dials, and in which protocol version.
    fn show_peers(&mut self, host: Host) {
        let (peers, own) = (self.peers_of(host), self.machines[host].protocol_version(&self.plan));
        let (mut listeners, mut vacant) = (Vec::with_capacity(peers.len()), Vec::new());
        let mut versions = Vec::with_capacity(self.machines.len());
        for (id, address) in peers {
            match self.found_at(*id, address) {
                Some(other) if self.network.is_cut(host, other) => {}
                Some(other) => listeners.push((*id, self.incarnation_on(other))),
                None => listeners.extend(self.clone_at(*id, address).map(|copy| (*id, copy))),
            }
        }
        for (other, machine) in self.machines.iter().enumerate() {
            if let Some(id) = machine.node_id() {
                versions.push((id, own.min(machine.protocol_version(&self.plan))));
            } else if machine.process.is_some() && !self.network.is_cut(host, other) {
                let dialled = peers.iter().filter(|(_, address)| *address == machine.addresses.peers);
                vacant.extend(dialled.map(|(id, _)| *id));
            }
        }
        let world = &mut self.machines[host].process.as_mut().expect("it has a turn").world;
        world.link(&listeners);
        world.vacant = vacant;
        world.versions.extend(versions); // as on the last link that was up
    }

    fn incarnation_on(&self, host: Host) -> Incarnation {
        self.machines[host].process.as_ref().map_or(NO_INCARNATION, |process| process.world.incarnation)
    }

    fn hear_messages(&mut self, host: Host) {
        let server = &mut self.machines[host].process.as_mut().expect("it had a turn").server;
        if let Some(subscriber) = &mut server.subscriber {
            self.judge.messages.heard(subscriber.heard.drain(..), self.queue.now_us());
        }
    }

    fn observe(&mut self, host: Host) {
        self.check_unable(host);
        self.check_leases(host);
        self.check_calm_leadership(host);
        self.check_comparison(host);
        self.note_declared_loss(host);
        self.note_witness(host);
        self.note_formed();
        let machine = &mut self.machines[host];
        let process = machine.process.as_mut().expect("it had a turn");
        process.note_marks(machine.settings.messages_in_flight());
        if let Some(node) = &process.node {
            let replaced = process.world.replaced.take().filter(|_| !machine.may_be_damaged);
            let store = process.world.store();
            if let Some(promise) = replaced {
                store.keeps(&promise).expect("a replaced log keeps term and vote");
            }
            self.judge.observe(node, store, machine.may_be_damaged, &mut process.judged);
            let what = node.raft().commit() << 20 ^ node.raft().term() << 4 ^ node.raft().role() as u64;
            self.note(what ^ (host as u64) << 56);
        }
        self.check_pairings();
    }

    fn observe_commits(&mut self, host: Host) {
        let machine = &mut self.machines[host];
        let process = machine.process.as_mut().expect("it had a turn");
        if let (Some(node), Some(store)) = (&process.node, &process.world.store) {
            self.judge.observe_commits(node, store, machine.may_be_damaged, &mut process.judged);
        }
    }

    /// Sends what was queued, then lets the disk begin with what was queued for it.
    fn flush(&mut self, host: Host) {
        self.send_frames(host);
        let process = self.machines[host].process.as_mut().expect("it had a turn");
        for id in std::mem::take(&mut process.world.dialled) {
            if let Some(peer) = self.machines.iter().position(|machine| machine.node_id() == Some(id)) {
                self.link_up(host, peer);
            }
        }
        self.start_writing(host);
        self.start_snapshot_job(host);
    }

    fn start_writing(&mut self, host: Host) {
        let now_us = self.now_us();
        let machine = &mut self.machines[host];
        let life = machine.life;
        let local_us = machine.clock.local_us(now_us);
        let process = machine.process.as_mut().expect("it had a turn");
        let Some(store) = &mut process.world.store else { return };
        let begun = store.start_writing(local_us);
        if let Some(error) = store.scrub_failure().filter(|_| !machine.may_be_damaged) {
            panic!("machine {host} is sound, and its scrubber says: {error}");
        }
        if begun {
            let sync_us = match self.healed {
                _ if machine.in_memory => IN_MEMORY_US,
                true => self.plan.sync_us,
                false => self.faults.long_tailed(self.plan.sync_us) + machine.slow_sync_us,
            };
            let batch = store.batch().expect("it has begun");
            self.queue.after(sync_us.max(1) + store.waited_us, Event::DiskDone { host, life, batch });
        }
    }

    fn disk_done(&mut self, host: Host, life: u64, batch: u64) {
        let now_us = self.now_us();
        let paused_until_us = self.machines[host].paused_until_us;
        let Some(process) = self.machines[host].process_of(life) else { return };
        if now_us < paused_until_us {
            return self.queue.at(paused_until_us, Event::DiskDone { host, life, batch });
        }
        trace::set_machine(host);
        let Some(store) = &mut process.world.store else { return };
        if store.batch() != Some(batch) {
            return; // was waited for, before the log was replaced
        }
        store.done();
        process.world.wake_raft.set();
        self.start_writing(host);
        self.plan_turns(host);
    }

    pub fn send_frames(&mut self, host: Host) {
        let now_us = self.now_us();
        let Some(process) = &mut self.machines[host].process else { return };
        let Some(id) = process.node.as_ref().map(|node| node.id()) else { return };
        if process.world.sent.is_empty() && process.world.turned_away.is_empty() {
            return;
        }
        let own = Caller { id, incarnation: process.world.incarnation };
        let turned_away = std::mem::take(&mut process.world.turned_away);
        let sent = std::mem::take(&mut process.world.sent);
        let sends_snapshot = sent.iter().any(|(_, frame)| frame.kind == kinds::Snapshot::Part as u8);
        let told =
            sent.iter().find(|(_, frame)| frame.kind == kinds::Raft::TimeoutNow as u8).map(|(id, _)| *id);
        for (to_id, frame) in sent {
            // Frames leave only on links that were dialled.
            let Some((_, address)) = self.peers_of(host).iter().find(|(peer, _)| *peer == to_id) else {
                continue;
            };
            let Some(to) = self.found_at(to_id, address) else {
                self.send_to_clone(own, (to_id, &address.clone()), frame);
                continue;
            };
            let from = Caller { id, incarnation: self.incarnation_on(host) };
            for at_us in self.network.arrivals(host, to, now_us) {
                let (mut kind, mut header) = (frame.kind, frame.header.clone());
                let mut payload = frame.payloads.concat();
                self.network.garble(&mut kind, &mut header, &mut payload);
                self.queue.at(at_us, Event::Frame { to, to_id, from, kind, header, payload });
            }
        }
        turned_away.into_iter().for_each(|(caller, reason)| self.turn_away(id, caller, reason));
        if let Some(target) =
            told.and_then(|id| self.machines.iter().position(|machine| machine.node_id() == Some(id)))
        {
            self.note_successor(host, target);
            self.tell_too_late(host, target);
        }
        if sends_snapshot {
            if self.machines[host].settings.witness {
                coverage::mark("witness sent a part of a snapshot");
            }
            self.rot_while_sending(host);
        }
    }

    fn main_turn(&mut self, host: Host, life: u64) {
        let (now_us, may_be_poisoned) = (self.now_us(), self.may_be_poisoned(host));
        let machine = &mut self.machines[host];
        if machine.life != life || machine.main_at_us != now_us || machine.process.is_none() {
            return;
        }
        machine.main_at_us = u64::MAX;
        if machine.disk.is_crashing() {
            return;
        }
        if now_us < machine.paused_until_us.max(machine.stalled_until_us) {
            return self.plan_turns(host);
        }
        trace::set_machine(host);
        let local_us = machine.clock.local_us(now_us);
        let wall_ms = machine.server_clock_ms(now_us);
        let process = machine.process.as_mut().expect("checked above");
        let version = process.server.users.state.version;
        if process.server.users.host.is_none() && self.plan.has(Feature::Users) {
            process.server.users.host = Some(host);
            process.server.users.is_of_group = self.plan.group.is_some();
            process.server.users.tell_values(&process.world.bridge);
        }
        process.server.may_be_poisoned = may_be_poisoned;
        let outcome = process.main_turn(local_us, wall_ms, &mut self.random);
        if let Some(flaw) = process.server.saver.loaded_flaw.take().filter(|flaw| flaw.crashes(host)) {
            return self.die_of_flaw(host, flaw);
        }
        if let Some(poisoned) = outcome.poisoned {
            outcome.deliveries.into_iter().take(poisoned.deliveries).for_each(|it| self.deliver(host, it));
            return self.die_of_poison(host, poisoned.connection, poisoned.value, poisoned.poison_command);
        }
        if process.server.defects.has_crashed {
            return self.crash_at_fed_command(host);
        }
        if self.healed {
            // Some plans send one entry in each round trip.
            let backlog = process
                .node
                .as_ref()
                .map_or(0, |node| node.raft().last().index.saturating_sub(node.raft().commit()));
            process
                .server
                .check_held(local_us, backlog * (2 * self.plan.network.longest_way_us() + self.plan.sync_us));
        }
        let node = process.node.as_ref().map_or(0, |node| node.id());
        let forks = std::mem::take(&mut process.server.saver.forks);
        (0..forks).for_each(|_| self.enter_fork(host));
        self.hear_messages(host);
        self.check_witness(host, !outcome.applied.is_empty());
        for applied in outcome.applied {
            self.judge.applied(node, applied);
            self.judge.shared.check_fed(applied.index, version);
            self.note(applied.digest);
        }
        self.history.note_unlogged(outcome.unlogged);
        outcome.lacked_reply.iter().for_each(|(origin, numbers)| self.history.lacked_reply(*origin, numbers));
        for (origin, number) in outcome.executed {
            match self.plan.group {
                Some(_) => self.visitors.notices.push((host, Notice::Executed { origin, number })),
                None => self.history.executed(origin, number),
            }
        }
        self.visitors.notices.extend(outcome.notices.into_iter().map(|notice| (host, notice)));
        for delivery in outcome.deliveries {
            self.deliver(host, delivery);
        }
        if let Some(child) = outcome.child {
            self.forked(host, child);
        }
        self.plan_turns(host);
    }

    /// A node cannot go on. That is right after a fault of its disk, and a defect otherwise.
    fn fatal(&mut self, host: Host, fatal: Fatal) {
        log::info!("stops: {fatal}");
        let machine = &self.machines[host];
        let expected = match &fatal {
            fatal if disk_error(fatal).is_some_and(was_injected) => true,
            Fatal::Snapshot(_) | Fatal::SnapshotDamaged { .. } | Fatal::Log(_) => machine.may_be_damaged,
            Fatal::Promotion(_) => true,
            Fatal::Unhealable { .. } | Fatal::CutAlone { .. } => machine.may_be_damaged,
            Fatal::OnlyWitnesses => return self.give_dataset_back(host),
            Fatal::Capture(_) | Fatal::Entry(_) | Fatal::Start(_) => false,
        };
        assert!(expected, "machine {host} stops without a fault: {fatal}");
        assert!(!machine.in_memory, "machine {host} stops, and nothing has failed there: {fatal}");
        coverage::mark("stopped by its disk");
        self.crash_as(host, Crash::Process);
    }

    fn match_logs(&mut self) {
        let stores: Vec<_> = self
            .machines
            .iter()
            .filter_map(|machine| Some((machine.node_id()?, machine.process.as_ref()?.world.store.as_ref()?)))
            .collect();
        self.judge.match_logs(&stores);
        self.queue.after(1_000_000, Event::MatchLogs);
    }

    /// The machine whose node leads in the latest term.
    pub fn leader(&self) -> Option<Host> {
        let leads = |machine: &Machine| {
            let raft = machine.process.as_ref()?.node.as_ref()?.raft();
            (raft.role() == Role::Leader).then(|| raft.term())
        };
        let hosts = (0..self.machines.len()).filter_map(|host| Some((leads(&self.machines[host])?, host)));
        hosts.max().map(|(_, host)| host)
    }
}
