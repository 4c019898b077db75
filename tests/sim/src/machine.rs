//! One machine: its disk and its clock outlive the processes on it.

use crate::clock::Clock;
use crate::disk::{Content, Crash, SimDisk, was_injected};
use crate::dumps::SimLoader;
use crate::features::Feature;
use crate::network::Host;
use crate::plan::Plan;
use crate::process::{Process, RaftEvent};
use crate::random::Random;
use crate::redis::{Dataset, Server};
use crate::simulation::{Event, Simulation};
use crate::snapshots::Worker;
use crate::store::{DIRECTORY, Promise, Store};
use crate::world::SimWorld;
use crate::{backups, coverage};
use bytes::Bytes;
use redisraft_consensus::{Membership, NodeId};
use redisraft_model::bridge::RequestId;
use redisraft_model::cluster::address::Addresses;
use redisraft_model::cluster::members::{Member, Members};
use redisraft_model::settings::Settings;
use redisraft_model::settings::ShareConfig;
use redisraft_net::{OLDEST_VERSION, PROTOCOL_VERSION};
use redisraft_node::{Fatal, runtime};
use redisraft_storage::log::{Entry, HardState, Identity, Kind, LogError, Options, Recovery, WriteRequest};
use redisraft_storage::snapshot::{About, Loader, SnapshotError};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::sync::Arc;

/// Wall clocks that are less far apart than this count as right, whatever the error of their comparison.
pub const RIGHT_SKEW_MS: u64 = 500;

pub struct Machine {
    host: Host,
    pub addresses: Addresses,
    pub disk: SimDisk,
    pub clock: Clock,
    /// What the wall clock shows more than the true time.
    pub wall_skew_ms: u64,
    /// Counts the processes so far.
    pub life: u64,
    pub process: Option<Process>,
    pub settings: Arc<Settings>,
    /// When the next turn of each thread is planned.
    pub raft_at_us: u64,
    pub main_at_us: u64,
    /// When it asks for an invitation.
    pub join_at_us: u64,
    pub paused_until_us: u64,
    pub stalled_until_us: u64,
    /// The thread of the node stands still, and the server's goes on.
    pub node_stalled_until_us: u64,
    /// What each sync takes longer, for now.
    pub slow_sync_us: u64,
    /// The atlas has this machine among those whose disk may damage what it stores.
    pub may_be_damaged: bool,
    /// It refused to start: what it stores is damaged.
    pub refused: bool,
    /// The process that comes up next dies while it recovers.
    pub crash_in_recovery: bool,
    pub promise: Option<Promise>,
    /// A segment of its log as it once was.
    pub backup: Option<(String, Vec<u8>)>,
    /// All of its files as they once were.
    pub old_directory: Option<BTreeMap<String, Content>>,
    /// The notes that the last process has left.
    pub notes: Vec<redisraft_model::dataset::failures::Note>,
    pub secrets: Option<crate::secrets::Kept>,
    /// Entry of the newest snapshot that was durable.
    pub snapshot_index: u64,
    /// The node that runs here, or ran here last; 0: none.
    pub last_id: NodeId,
    /// Its node keeps its log in memory: what lies on the disk goes with the process.
    pub in_memory: bool,
    /// The node `last_id` has gone with the disk.
    pub has_lost_disk: bool,
    /// The members that its last node knew.
    pub membership: Membership,
    /// How often it got another address.
    pub moves: u64,
    /// Removals that were asked for here.
    pub removals: BTreeMap<RequestId, NodeId>,
    /// What an RDB would bring back.
    stale: Option<(Dataset, String, u64)>,
    /// Who asked for an invitation here.
    pub pending_requests: BTreeMap<RequestId, (Host, u64)>,
    /// Transfers that were asked for here.
    pub transfers: BTreeSet<RequestId>,
    pub random: Random,
}

pub fn settings(plan: &Plan, id: NodeId) -> Settings {
    Settings {
        id,
        election_timeout_ms: plan.election_timeout_ms,
        request_timeout_ms: plan.request_timeout_ms,
        append_req_max_count: plan.max_inflight,
        append_req_max_bytes: plan.max_message_bytes,
        log_max_file_bytes: if plan.has(Feature::Growth) {
            crate::growth::LOG_BYTES
        } else {
            plan.log_max_file_bytes
        },
        read_lease: plan.has(Feature::Leases),
        follower_proxy: plan.has(Feature::Gateways) && !plan.has(Feature::Redirects),
        share_config: if plan.has(Feature::Users) { ShareConfig::Yes } else { ShareConfig::No },
        read_lease_ms: plan.read_lease_ms,
        replication_port: plan.replication_port,
        snapshot_req_max_count: plan.snapshot_parts,
        snapshot_req_max_bytes: plan.snapshot_part_bytes,
        log_scrub_bytes_per_s: plan.scrub_bytes_per_s,
        digest_interval_secs: plan.digest_interval_secs,
        disk_stall_limit_ms: plan.disk_stall_limit_ms,
        main_stall_limit_ms: plan.main_stall_limit_ms,
        replace_lost_nodes: plan.loses_disks_from_us.is_some(),
        backup_interval_secs: plan.backups.interval_secs,
        backup_retention_secs: plan.backups.retention_secs,
        ..Settings::default()
    }
}

impl Machine {
    pub fn new(seed: u64, host: Host, plan: &Plan) -> Machine {
        let mut random = Random::new(seed, 100 + host as u64);
        let rate_ppm = 1_000_000 + random.below(2 * plan.drift_ppm + 1) - plan.drift_ppm;
        let id = if host < plan.founders && !plan.has(Feature::Bootstrap) { host as u64 + 1 } else { 0 };
        let name = plan.group.map_or("n", |group| group.name);
        Machine {
            host,
            addresses: Addresses {
                clients: format!("{name}{host}:5000"),
                peers: format!("{name}{host}:15000"),
            },
            disk: SimDisk::new(Random::new(seed, 200 + host as u64)),
            clock: Clock::new(random.below(1 << 40), rate_ppm),
            wall_skew_ms: random.below(RIGHT_SKEW_MS),
            life: 0,
            process: None,
            settings: Arc::new(Settings {
                persist: !plan.in_memory.contains(&host),
                witness: plan.node_roles.witnesses.contains(&host),
                backup_dir: if plan.takes_backups(host) { backups::DIRECTORY } else { "" }.into(),
                ..settings(plan, id)
            }),
            raft_at_us: u64::MAX,
            main_at_us: u64::MAX,
            join_at_us: u64::MAX,
            paused_until_us: 0,
            stalled_until_us: 0,
            node_stalled_until_us: 0,
            slow_sync_us: 0,
            may_be_damaged: false,
            refused: false,
            crash_in_recovery: false,
            promise: None,
            backup: None,
            old_directory: None,
            notes: Vec::new(),
            secrets: plan.has(Feature::Secrets).then(|| crate::secrets::Kept::new((host as u64) << 32)),
            snapshot_index: 0,
            last_id: id,
            in_memory: plan.in_memory.contains(&host),
            has_lost_disk: false,
            membership: Membership::default(),
            moves: 0,
            removals: BTreeMap::new(),
            stale: None,
            pending_requests: BTreeMap::new(),
            transfers: BTreeSet::new(),
            random,
        }
    }

    /// The process of this life, if it still lives.
    pub fn process_of(&mut self, life: u64) -> Option<&mut Process> {
        self.process.as_mut().filter(|process| process.life == life)
    }

    /// The highest version of the protocol that its process speaks.
    pub fn protocol_version(&self, plan: &Plan) -> u32 {
        match plan.former_lives.get(&self.host) {
            Some(lives) if self.life <= *lives => OLDEST_VERSION,
            _ => PROTOCOL_VERSION,
        }
    }

    /// What the node believes to run in. All of these execute the same here.
    fn server(&self, plan: &Plan, life: u64) -> Option<redisraft_model::server::version::Server> {
        let lives = plan.old_servers.get(&self.host)?;
        let release = if life <= *lives { "redis 7.0.15" } else { "redis 8.8.0" };
        Some(release.parse().expect("a server"))
    }

    /// The node that runs here.
    pub fn node_id(&self) -> Option<NodeId> {
        self.process.as_ref()?.node.as_ref().map(|node| node.id())
    }

    pub fn options(plan: &Plan) -> Options {
        let Plan { segment_bytes, direct_io, log_cache_bytes: cache_bytes, .. } = *plan;
        Options { segment_bytes, direct_io, cache_bytes, ..Options::default() }
    }

    fn member(&self) -> Member {
        Member {
            voting: true,
            address: self.addresses.clients.clone(),
            peer_address: self.addresses.peers.clone(),
            in_memory: self.in_memory,
        }
    }

    /// The first entry of a cluster of these nodes.
    pub fn first_entry<'a>(nodes: impl Iterator<Item = (NodeId, &'a Machine)>) -> Entry {
        let members = Members(nodes.map(|(id, machine)| (id, machine.member())).collect());
        Entry::new(1, 1, Kind::Membership, Bytes::from(members.encode()))
    }

    /// Starts the node of the log that the running process has just created.
    pub fn start_founder(&mut self, plan: &Plan, now_us: u64) -> Result<(), Fatal> {
        let Opened::Log(store, snapshots) = self.open(plan)? else { panic!("a founder's log has an entry") };
        self.disk.settle();
        let process = self.process.as_mut().expect("it runs");
        (process.world.store, process.world.snapshots) = (Some(store), Some(*snapshots));
        process.world.now_us = self.clock.local_us(now_us);
        process.start_node(self.random.draw(), &self.addresses)
    }

    /// Makes the log of a node of the cluster; `first`: its first entry, if it is there from the beginning.
    pub fn create_log(&mut self, plan: &Plan, id: NodeId, first: Option<Entry>) -> Result<Store, LogError> {
        let identity = Identity { cluster_id: plan.cluster_id(), node_id: id, secret: crate::secrets::FIRST };
        let mut store = Store::create(&self.disk, identity, Machine::options(plan))?;
        if let Some(first) = first {
            let hard_state = Some(HardState { term: 1, vote: None });
            store.write_through(WriteRequest {
                id: 1,
                hard_state,
                entries: vec![first],
                ..Default::default()
            })?;
        }
        Ok(store)
    }

    /// The disk is a new one, and nothing was promised.
    pub fn wipe(&mut self) {
        self.disk.wipe();
        self.promise = None;
        self.backup = None;
        self.old_directory = None;
        self.notes.clear();
        self.snapshot_index = 0;
    }

    /// The snapshot store beside a log that was just made.
    pub fn create_snapshots(&self, plan: &Plan, store: &mut Store) -> Result<Worker, Fatal> {
        let (disk, loader) = (Arc::new(self.disk.clone()), self.loader(plan, self.life));
        let (snapshots, anew) = runtime::beside(disk, Path::new(DIRECTORY), store.log_mut(), loader)?;
        assert!(anew.is_none(), "a new log has no snapshot");
        Ok(Worker::new(snapshots, self.disk.clone(), plan))
    }

    fn loader(&self, plan: &Plan, life: u64) -> Option<Arc<dyn Loader>> {
        let has_loader = plan.has(Feature::Dumps) && !self.settings.witness;
        has_loader.then(|| Arc::new(SimLoader { host: self.host, life }) as _)
    }

    /// The wall clock by which keys expire.
    pub fn server_clock_ms(&self, now_us: u64) -> u64 {
        now_us / 1000 + self.wall_skew_ms
    }

    /// A new process with nothing but a server.
    fn new_process(&mut self, plan: &Plan, now_us: u64, store: Option<Store>) -> Process {
        self.life += 1;
        if self.protocol_version(plan) < PROTOCOL_VERSION {
            coverage::mark("process of the last release");
        }
        let random = Random::new(self.random.draw(), 1);
        let feed_token = format!("token{:016x}", self.random.draw()).into_bytes();
        let local_us = self.clock.local_us(now_us);
        let stale = self.stale.take();
        let mut world = SimWorld::new(random, store, plan.feed_kernel_bytes);
        let bridge = world.bridge.clone();
        let mut server = Server::new(local_us, feed_token.clone(), plan, &mut self.random, stale, bridge);
        if self.settings.witness {
            server.set_forwards(false);
        }
        server.inability = plan.unable.filter(|_| plan.is_unable(self.host)).map(|(_, what)| what);
        world.incarnation = crate::clones::incarnation(self.host, self.life);
        world.max_unwritten_bytes = plan.max_unwritten_bytes;
        world.notes = self.notes.clone();
        world.secrets = self.secrets.clone();
        world.has_growth = plan.has(Feature::Growth);
        world.logs_timestamps = plan.has(Feature::Timestamps);
        (world.server, world.former_server) =
            (self.server(plan, self.life), self.server(plan, self.life - 1));
        let may_crash = plan.weights.crash_inside > 0 && !self.in_memory;
        world.crash_replacing_per_mille = if may_crash { 400 } else { 0 };
        Process::new(self.life, world, server, self.settings.clone(), feed_token)
    }

    /// Opens the log and the snapshots beside it, and makes both fit, as the runtime does. Nothing has settled on return.
    fn open(&mut self, plan: &Plan) -> Result<Opened, Fatal> {
        let (mut store, recovery) = Store::open(&self.disk, Machine::options(plan))?;
        log::info!("{recovery}");
        note_recovery(&recovery, &store);
        if store.last_index() == 0 {
            return Ok(Opened::Unfinished(store));
        }
        let (disk, loader) = (Arc::new(self.disk.clone()), self.loader(plan, self.life + 1));
        let (snapshots, anew) = runtime::beside(disk, Path::new(DIRECTORY), store.log_mut(), loader)?;
        if let Some(base) = anew {
            coverage::mark("interrupted installation finished");
            if let Some(promise) = &mut self.promise {
                promise.cutting = true;
            }
            let (disk, options) = store.close();
            redisraft_storage::log::replace(&disk, Path::new(DIRECTORY), base, options.segment_bytes)?;
            (store, _) = Store::open(&disk, options)?;
        }
        Ok(Opened::Log(store, Box::new(Worker::new(snapshots, self.disk.clone(), plan))))
    }

    /// Starts the node of a disk that has promised nothing. Returns its id, or `None` if the disk holds no whole node.
    pub fn start_unwatched(&mut self, plan: &Plan, now_us: u64) -> Option<NodeId> {
        let Opened::Log(store, snapshots) = Store::exists(&self.disk).then(|| self.open(plan))?.ok()? else {
            return None;
        };
        self.disk.settle();
        let mut process = self.new_process(plan, now_us, Some(store));
        process.world.now_us = self.clock.local_us(now_us);
        process.world.snapshots = Some(*snapshots);
        process.start_node(self.random.draw(), &self.addresses).ok()?;
        self.process = Some(process);
        self.node_id()
    }

    /// What was promised is there.
    fn keeps_promises(&self, store: &Store, snapshot: Option<&About>) -> Result<(), String> {
        let index = snapshot.map_or(0, |about| about.id.index);
        if index < self.snapshot_index {
            return Err(format!(
                "the snapshot of entry {} was durable, {index} came back",
                self.snapshot_index
            ));
        }
        self.promise.as_ref().map_or(Ok(()), |promise| store.keeps(promise))
    }

    fn forget(&mut self) {
        self.raft_at_us = u64::MAX;
        self.main_at_us = u64::MAX;
        self.pending_requests.clear();
        self.transfers.clear();
        self.removals.clear();
    }
}

/// What the disk said to a node that cannot go on, if it was that.
pub fn disk_error(fatal: &Fatal) -> Option<&io::Error> {
    match fatal {
        Fatal::Log(LogError::Io { source, .. }) => Some(source),
        Fatal::Snapshot(SnapshotError::Io { source, .. }) => Some(source),
        _ => None,
    }
}

/// What a start finds.
enum Opened {
    Log(Store, Box<Worker>),
    /// A log without an entry.
    Unfinished(Store),
}

fn note_recovery(recovery: &Recovery, store: &Store) {
    let marks = [
        (recovery.torn.is_some(), "torn tail dropped"),
        (!recovery.rebuilt_indexes.is_empty(), "index file made anew"),
        (recovery.damaged_meta_copies > 0, "copy of META made anew"),
        (!store.corrupt_entries().is_empty(), "started with holes"),
    ];
    marks.into_iter().filter(|(seen, _)| *seen).for_each(|(_, name)| coverage::mark(name));
}

impl Simulation {
    /// The logs of a cluster as it is after its first hour, without the hour.
    pub fn found_cluster(&mut self) {
        for host in 0..self.plan.founders {
            let first = Machine::first_entry((1..).zip(&self.machines[..self.plan.founders]));
            let machine = &mut self.machines[host];
            let store = machine.create_log(&self.plan, host as u64 + 1, Some(first)).expect("a sound disk");
            machine.promise = Some(store.crash(Crash::Process));
        }
        (0..self.machines.len()).for_each(|host| self.queue.at(0, Event::Start { host }));
    }

    /// A process starts on this machine.
    pub fn start(&mut self, host: Host) {
        let now_us = self.now_us();
        let machine = &self.machines[host];
        if machine.process.is_some() || machine.refused || self.stays_away(host) {
            return;
        }
        crate::trace::set_machine(host);
        self.move_by_chance(host);
        self.convert_by_chance(host);
        let machine = &mut self.machines[host];
        let may_be_deceived = machine.disk.shows_what_was_not_synced();
        let opened = match Store::exists(&machine.disk) {
            false => None,
            true => match machine.open(&self.plan) {
                Ok(opened) => Some(opened),
                Err(error) => return self.start_failed(host, &error),
            },
        };
        if std::mem::take(&mut machine.crash_in_recovery) {
            if opened.is_some() {
                coverage::mark("crashed while recovering");
            }
            drop(opened);
            machine.disk.crash(if machine.random.chance(500) { Crash::Power } else { Crash::Process });
            self.queue.after(50_000, Event::Start { host });
            return;
        }
        machine.disk.settle();
        let has_promised = machine.promise.is_some_and(|promise| promise.last.0 > 0 && !promise.cutting);
        assert!(
            !has_promised || machine.may_be_damaged || matches!(opened, Some(Opened::Log(..))),
            "machine {host} lost its whole log"
        );
        // A node that was stopped before the first entry came has promised nothing, and joins anew.
        let (store, snapshots) = match opened {
            Some(Opened::Log(store, snapshots)) => {
                if let (Err(broken), false) =
                    (machine.keeps_promises(&store, snapshots.durable()), machine.may_be_damaged)
                {
                    panic!("machine {host} forgot what was on its disk: {broken}");
                }
                // What it has read back counts for the others from now on.
                if may_be_deceived && !self.healed && self.worst.deceiving.chance(300) {
                    coverage::mark("loss of power after a sync had failed");
                    machine.snapshot_index = snapshots.crash().map_or(0, |id| id.index);
                    machine.promise = Some(store.crash(Crash::Power));
                    self.queue.after(50_000, Event::Start { host });
                    return;
                }
                (Some(store), Some(*snapshots))
            }
            Some(Opened::Unfinished(store)) => {
                coverage::mark("unfinished join set aside");
                drop(store);
                machine.wipe();
                (None, None)
            }
            None => (None, None),
        };
        let has_log = store.is_some();
        let mut process = machine.new_process(&self.plan, now_us, store);
        process.world.now_us = machine.clock.local_us(now_us);
        process.world.snapshots = snapshots;
        let seed = machine.random.draw();
        if has_log && let Err(fatal) = process.start_node(seed, &machine.addresses) {
            drop(process);
            return self.start_failed(host, &fatal);
        }
        machine.process = Some(process);
        if has_log {
            self.announce(host);
        } else {
            // Links to the node that was here find that it is not any more.
            (0..self.machines.len()).filter(|peer| *peer != host).for_each(|peer| self.link_up(peer, host));
            let life = self.machines[host].life;
            self.join_after(10_000, host, life);
        }
        self.start_snapshot_job(host);
        self.plan_turns(host);
    }

    fn start_failed(&mut self, host: Host, error: &Fatal) {
        log::info!("does not start: {error}");
        let machine = &mut self.machines[host];
        machine.disk.crash(Crash::Process);
        let of_disk = disk_error(error);
        let expected = machine.may_be_damaged || of_disk.is_some_and(was_injected);
        assert!(expected, "machine {host} refuses its log without a fault: {error}");
        match of_disk {
            Some(_) => {
                coverage::mark("start failed by its disk");
                self.queue.after(100_000, Event::Start { host });
            }
            None => {
                coverage::mark("damaged log refused");
                machine.refused = true;
            }
        }
    }

    /// The process of this machine dies, as the plan's crashes go.
    pub fn crash(&mut self, host: Host) {
        let weights = &self.plan.weights;
        let power = self.faults.below(weights.power_loss + weights.crash.max(1)) < weights.power_loss;
        self.crash_as(host, if power { Crash::Power } else { Crash::Process });
    }

    pub fn crash_as(&mut self, host: Host, crash: Crash) {
        let now_us = self.now_us();
        if !self.atlas_allows_end(host) {
            return;
        }
        let machine = &mut self.machines[host];
        let Some(mut process) = machine.process.take() else { return };
        process.threads.end_all();
        self.backups.crash(host, crash);
        log::info!("machine {host} crashes: {crash:?}");
        if crash == Crash::Power {
            coverage::mark("loss of power");
        }
        machine.forget();
        let Process { world, server, node, .. } = process;
        machine.notes = world.notes;
        machine.secrets = world.secrets;
        if let Some(node) = &node {
            machine.membership = node.raft().membership().clone();
        }
        if machine.random.chance(200) {
            let (replid, offset) = server.position();
            machine.stale = Some((server.dataset, replid, offset));
        }
        if let Some(id) = world.snapshots.and_then(Worker::crash) {
            machine.snapshot_index = id.index;
        }
        match world.store {
            Some(store) => machine.promise = Some(store.crash(crash)),
            None => {
                machine.promise = world.replacing.or(machine.promise);
                machine.disk.crash(crash);
            }
        }
        if machine.in_memory {
            machine.forget_node();
            if node.is_some() {
                coverage::mark("log in memory lost");
            }
        }
        machine.paused_until_us = 0;
        machine.stalled_until_us = 0;
        machine.node_stalled_until_us = 0;
        self.connections_broken(host);
        for peer in (0..self.machines.len()).filter(|peer| *peer != host) {
            if crash == Crash::Process && !self.network.is_cut(host, peer) && self.faults.chance(800) {
                self.hint_down(peer, host);
            }
        }
        let down_us = match self.healed {
            true => 10_000,
            false => self.faults.long_tailed(*self.faults.clone().pick(&[1_000, 100_000, 1_000_000])),
        };
        self.queue.at(now_us + down_us, Event::Start { host });
    }

    /// `host` learns that the process on `peer` is gone.
    pub fn hint_down(&mut self, host: Host, peer: Host) {
        let Some(id) = self.known_id(peer) else { return };
        let life = self.machines[host].life;
        let delay_us = self.faults.below(20_000);
        self.queue.after(delay_us, Event::Hint { host, life, hint: RaftEvent::PeerUnreachable { id } });
    }

    /// Links between these two are there again, if both run.
    pub fn hint_up(&mut self, one: Host, other: Host) {
        self.link_up(one, other);
        self.link_up(other, one);
    }

    /// The link that `host` has dialled to `peer` takes frames.
    pub fn link_up(&mut self, host: Host, peer: Host) {
        let running = self.machines[peer].process.is_some() && !self.network.is_cut(host, peer);
        let Some(id) = self.known_id(peer).filter(|_| running) else { return };
        let life = self.machines[host].life;
        self.queue.after(1_000, Event::Hint { host, life, hint: RaftEvent::PeerUp { id } });
    }

    fn announce(&mut self, host: Host) {
        for peer in (0..self.machines.len()).filter(|peer| *peer != host) {
            self.hint_up(host, peer);
        }
    }

    /// The id of the node on a machine, running or not.
    fn known_id(&self, host: Host) -> Option<NodeId> {
        Some(self.machines[host].last_id).filter(|id| *id > 0)
    }
}
