//! Swarm testing (Groce et al. 2012): each seed first draws which faults exist at all, and how often. A run in which
//! everything fails a little finds less than many runs that each overdo a few things.

use crate::backups::BackupPlan;
use crate::features::{Feature, Features};
use crate::forks::ForkPlan;
use crate::forwarding_faults::ForwardingPlan;
use crate::gateways::GatewayPlan;
use crate::groups::plan::GroupPlan;
use crate::network::Host;
use crate::node_roles::NodeRolePlan;
use crate::random::Random;
use redisraft_model::settings::Settings;
use std::collections::{BTreeMap, BTreeSet};

/// Of a replication stream: more than is written while a replica connects.
pub const ENOUGH_BACKLOG_BYTES: usize = 1 << 20;

/// Of a sync: a follower that is sent one small message at a time can make up for thousands of entries in time.
pub const SHORT_SYNC_US: u64 = 1_000;

/// How often a master pings its replicas, unless the seed draws frequent pings.
pub const USUAL_PING_PERIOD_US: u64 = 3_000_000;

#[derive(Clone, Debug, Default)]
pub struct NetworkPlan {
    pub delay_us: u64,
    /// What the way from one zone to another adds to that.
    pub between_zones_us: u64,
    pub loss_per_mille: u64,
    pub duplication_per_mille: u64,
    /// Frames overtake each other.
    pub reorders: bool,
    /// So many frames arrive any time up to `latest_us` later.
    pub late_per_mille: u64,
    pub latest_us: u64,
    pub garbage_per_mille: u64,
    /// Connections carry bytes, and reads end anywhere.
    pub in_pieces: bool,
}

impl NetworkPlan {
    /// The usual delay between the machines that are farthest apart.
    pub fn longest_way_us(&self) -> u64 {
        self.delay_us + self.between_zones_us
    }
}

/// Of a thousand worst moments, how many are used (`worst.rs`).
#[derive(Clone, Debug, Default)]
pub struct WorstMoments {
    /// A node has begun to lead.
    pub election_per_mille: u64,
    /// A leader has had its turn, as so often: it is cut off, and only the others know.
    pub isolate_per_mille: u64,
    /// A leader's log holds a change of the members that is not committed.
    pub change_per_mille: u64,
    /// A leader has made a fifth or seventh voter: the worst is done with that, and with the leader that follows.
    pub regroup_per_mille: u64,
    /// A snapshot has been received, and the log is not replaced yet.
    pub receipt_per_mille: u64,
    /// A part of a snapshot has been sent: what follows rots on the sender's disk.
    pub sending_per_mille: u64,
    /// A child has written its dump: it rots before it is taken over.
    pub dump_per_mille: u64,
    /// A turn after a server has gone on with its dataset: its feed is cut.
    pub feed_per_mille: u64,
    /// A leader that hands over has told its target to stand: the target hears it too late.
    pub telling_per_mille: u64,
    /// A leader has had its turn: from now on some voters are left behind, and then another loses what they lack.
    pub forget_per_mille: u64,
    /// Somebody is invited: a founder is away until the faults are over, and comes back elsewhere.
    pub away_per_mille: u64,
}

/// Weights of the faults that are drawn one after the other; 0 = does not exist.
#[derive(Clone, Debug, Default)]
pub struct Weights {
    pub crash: u64,
    /// The process dies between two calls of a turn.
    pub crash_inside: u64,
    pub power_loss: u64,
    pub partition: u64,
    pub reconnect: u64,
    pub pause: u64,
    pub stall_main: u64,
    pub clock: u64,
    pub cut_feed: u64,
    pub cut_capture: u64,
    pub false_hint: u64,
    pub slow_disk: u64,
    pub disk_error: u64,
    pub disk_full: u64,
    /// All disks are full at one time.
    pub disks_full: u64,
    /// A server crashes, and its process lives on for a moment.
    pub server_crash: u64,
    /// Bit rot and lying writes, within what the atlas allows.
    pub damage: u64,
    pub reconfigure: u64,
    pub refuse_promotion: u64,
    pub transfer: u64,
    /// `RAFT.DEBUG COMPACT`.
    pub compact: u64,
    pub refuse_fork: u64,
    /// `RAFT.NODE REMOVE`; not where disks damage what they store.
    pub remove: u64,
    /// All nodes are shut down and started, one after the other.
    pub rolling_restart: u64,
    pub chain: u64,
    pub bridge: u64,
    pub half_open: u64,
    /// One file of the log is put back from a backup; a kind of damage.
    pub stale_segment: u64,
    /// All of a log's directory is put back from a backup.
    pub old_directory: u64,
    /// Clones are started from copies of the directories.
    pub copy: u64,
}

impl Weights {
    /// Without the faults that remove a member or damage what it has stored.
    pub fn without_losses(&self) -> Weights {
        Weights { damage: 0, remove: 0, stale_segment: 0, old_directory: 0, copy: 0, ..*self }
    }
}

/// What the server of one joiner cannot do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Inability {
    /// It ends the link when it is given a dataset.
    Load,
    /// It loads, and meets an error in what follows.
    Execute,
}

/// How servers are set up, and what their users do besides reading and writing.
#[derive(Clone, Copy, Debug, Default)]
pub struct Habits {
    /// `raft.follower-proxy`, and how long a forwarded command waits for a leader.
    pub proxies: bool,
    pub leader_wait_us: u64,
    /// Clients send transactions command by command.
    pub spells_transactions: bool,
    /// Of a thousand scripts, so many are slow.
    pub slow_script_per_mille: u64,
    /// Of a thousand turns of a leader, so many bring a `CLIENT PAUSE`.
    pub pause_per_mille: u64,
    /// Models closes as on a real server: the server misses the close of a client that has a placeholder, and notices
    /// the close of a blocked client. This is on only with `gateways`, `workers` or `timeouts`, so that recorded seeds
    /// keep their histories.
    pub models_closes: bool,
}

#[derive(Clone, Debug)]
pub struct Plan {
    pub features: Features,
    /// Machines of the cluster that is there at the beginning.
    pub founders: usize,
    /// Machines that join later.
    pub joiners: usize,
    /// A joiner whose server never gets ready: nobody is to miss it, and it can be taken out.
    pub unable: Option<(Host, Inability)>,
    /// How long faults go on.
    pub fault_us: u64,
    pub network: NetworkPlan,
    pub weights: Weights,
    pub worst: WorstMoments,
    /// Mean time between two faults.
    pub fault_period_us: u64,
    pub election_timeout_ms: u64,
    pub request_timeout_ms: u64,
    pub max_inflight: u64,
    pub max_message_bytes: u64,
    pub segment_bytes: u64,
    pub direct_io: bool,
    /// What does not fit is read from the disk: most of a seed's entries, or none of them.
    pub log_cache_bytes: u64,
    /// A snapshot is due when the log has grown by so much.
    pub log_max_file_bytes: u64,
    /// What a leader's disk may be behind before clients wait for it.
    pub max_unwritten_bytes: u64,
    pub snapshot_parts: u64,
    pub snapshot_part_bytes: u64,
    /// What a server's child takes for a dump.
    pub dump_us: u64,
    pub sync_us: u64,
    /// A disk or a main thread that stands still for longer costs a leader its leadership.
    pub disk_stall_limit_ms: u64,
    pub main_stall_limit_ms: u64,
    /// How often the datasets of all nodes are compared; 0: never.
    pub digest_interval_secs: u64,
    /// The servers are newer than the module, so it compares their datasets by forks.
    pub reads_no_slices: bool,
    /// How fast the log is read to find what rots; 0: not at all.
    pub scrub_bytes_per_s: u64,
    pub backlog_bytes: usize,
    /// A master pings its replicas so often, also when it is about to become one.
    pub ping_period_us: u64,
    /// Every other time a master pings them once more, right before it becomes one.
    pub pings_as_it_follows: bool,
    /// With `raft.replication-port` leaders log timestamps also while they are idle.
    pub replication_port: u64,
    pub feed_kernel_bytes: usize,
    pub clients: usize,
    /// Clients that said `READONLY` and read at any node.
    pub readers: usize,
    pub think_us: u64,
    pub habits: Habits,
    /// Of a thousand forwarded batches, so many meet a connection that breaks or is refused.
    pub breaking_per_mille: u64,
    /// Requests that a client sends at once.
    pub pipeline: u64,
    /// Of a thousand registers written, so many expire.
    pub expiring_per_mille: u64,
    pub drift_ppm: u64,
    /// The first value of `raft.read-lease-ms`. Nodes change it later, each for itself.
    pub read_lease_ms: u64,
    /// Of a thousand faults, so many come with another lease setting on one node.
    pub lease_switch_per_mille: u64,
    /// Of a thousand starts of the first machine, so many are under another address.
    pub moving_per_mille: u64,
    /// Machines whose nodes keep their log in memory.
    pub in_memory: BTreeSet<Host>,
    /// From when on disks are lost, and empty nodes replace their members.
    pub loses_disks_from_us: Option<u64>,
    /// Machines whose first processes speak the peer protocol of the last release, and how many.
    pub former_lives: BTreeMap<Host, u64>,
    /// Machines whose first processes have an older server than the others, and how many. Empty: all servers are the same.
    pub old_servers: BTreeMap<Host, u64>,
    pub node_roles: NodeRolePlan,
    pub backups: BackupPlan,
    pub forks: ForkPlan,
    pub forwarding: ForwardingPlan,
    pub gateways: GatewayPlan,
    /// The cluster is one of a deployment.
    pub group: Option<GroupPlan>,
}

// Each of these has a stream of its own, so that seeds which do not have it go on as they did before it was there.
const READERS: u64 = 10;
const IN_MEMORY: u64 = 11;
const RESTARTS: u64 = 12;
const SHAPES: u64 = 13;
const SCRUB: u64 = 14;
const STALE: u64 = 15;
const WORST: u64 = 16;
const REGROUPING: u64 = 17;
const DUMP: u64 = 18;
const PINGS: u64 = 19;
const ISOLATION: u64 = 21;
const TELLING: u64 = 22;
const FORGETTING: u64 = 24;
const RESTORING: u64 = 26;
const AWAY: u64 = 29;
const PIECES: u64 = 31;
const STALLS: u64 = 33;
const UNWRITTEN: u64 = 34;
const CACHE: u64 = 35;
const FORMER: u64 = 36;
const NO_SPACE: u64 = 40;
const UNABLE: u64 = 38;
const CRASHING: u64 = 41;
const TIMESTAMPS: u64 = 42;
const COPIES: u64 = 50;
const LEASE: u64 = 61;
const LEASE_SWITCHES: u64 = 70;
const HABITS: u64 = 62;
const DUTIES: u64 = 90;
const BACKUPS: u64 = 300;
const FORKS: u64 = 400;
const FORWARDING: u64 = 500;
const GATEWAYS: u64 = 510;

/// A fifth of the election timeout, about a heartbeat, and the whole election timeout.
pub const LEASES_MS: [u64; 4] = [20, 60, 0, 1000];

impl Plan {
    pub fn is_unable(&self, host: Host) -> bool {
        self.unable.is_some_and(|(unable, _)| unable == host)
    }

    pub fn cluster_id(&self) -> String {
        self.group.map_or("c", |group| group.name).repeat(32)
    }

    pub fn has(&self, feature: Feature) -> bool {
        self.features.has(feature)
    }

    pub fn draw(seed: u64, features: Features) -> Plan {
        let random = &mut Random::new(seed, 1);
        let forks = match features.has(Feature::Forks) {
            true => ForkPlan::draw(features, &mut Random::new(seed, FORKS)),
            false => ForkPlan::default(),
        };
        let calm = random.chance(100) || forks.is_calm;
        let request_timeout_ms = *random.pick(&[20, 50, 100]);
        let mut plan = Plan {
            features,
            founders: *random.pick(&[1, 3, 3, 3, 3, 5, 5, 7]),
            joiners: if random.chance(300) { random.between(1, 3) as usize } else { 0 },
            fault_us: random.between(8_000_000, 25_000_000),
            network: network(random, calm),
            weights: if calm { Weights::default() } else { weights(random) },
            worst: WorstMoments::default(),
            fault_period_us: *random.pick(&[100_000, 300_000, 1_000_000]),
            election_timeout_ms: request_timeout_ms * random.between(3, 10),
            request_timeout_ms,
            max_inflight: *random.pick(&[1, 2, 8, 64]),
            max_message_bytes: *random.pick(&[64, 1024, 1 << 20]),
            segment_bytes: *random.pick(&[8 << 10, 8 << 10, 16 << 10, 64 << 10]),
            direct_io: random.chance(500),
            log_cache_bytes: *Random::new(seed, CACHE).pick(&[0, 2_000, 16 << 20]),
            log_max_file_bytes: *random.pick(&[3 << 10, 10 << 10, 10 << 10, 30 << 10, 1 << 40]),
            max_unwritten_bytes: *Random::new(seed, UNWRITTEN).pick(&[300, 3_000, 64 << 20, 64 << 20]),
            snapshot_parts: *random.pick(&[1, 2, 8, 32]),
            snapshot_part_bytes: *random.pick(&[128, 1 << 10, 64 << 10]),
            dump_us: *random.pick(&[500, 20_000, 300_000]),
            sync_us: *random.pick(&[50, 200, 1_000, 5_000]),
            disk_stall_limit_ms: 0,
            main_stall_limit_ms: 0,
            digest_interval_secs: features.has(Feature::Digests).into(),
            reads_no_slices: Random::new(seed, crate::digests::UNCHECKED).chance(250),
            scrub_bytes_per_s: 0,
            ping_period_us: USUAL_PING_PERIOD_US,
            pings_as_it_follows: false,
            replication_port: u64::from(
                features.has(Feature::Timestamps) && Random::new(seed, TIMESTAMPS).chance(200),
            ),
            backlog_bytes: *random.pick(&[200, 4 << 10, ENOUGH_BACKLOG_BYTES]),
            feed_kernel_bytes: *random.pick(&[0, 300, 64 << 10]),
            clients: random.between(2, 8) as usize,
            readers: 0,
            habits: Habits::default(),
            breaking_per_mille: 0,
            think_us: *random.pick(&[5_000, 20_000, 60_000]),
            pipeline: *random.pick(&[1, 1, 2, 5]),
            expiring_per_mille: *random.pick(&[0, 0, 100, 400]),
            drift_ppm: *random.pick(&[0, 0, 10_000, 100_000]),
            moving_per_mille: *random.pick(&[0, 0, 0, 100]),
            read_lease_ms: *Random::new(seed, LEASE).pick(&LEASES_MS),
            lease_switch_per_mille: 0,
            node_roles: NodeRolePlan::default(),
            backups: BackupPlan::default(),
            forks,
            forwarding: ForwardingPlan::default(),
            gateways: GatewayPlan::default(),
            in_memory: BTreeSet::new(),
            loses_disks_from_us: None,
            former_lives: BTreeMap::new(),
            old_servers: BTreeMap::new(),
            unable: None,
            group: None,
        };
        if plan.has(Feature::Replacing) || plan.has(Feature::Bootstrap) {
            plan.founders = plan.founders.max(3);
        }
        if plan.weights.damage > 0 || plan.founders == 1 {
            plan.weights.remove = 0;
        }
        plan.draw_former(&mut after_first_draw(seed, FORMER));
        if plan.has(Feature::NodeRoles) {
            plan.joiners = plan.joiners.max(Random::new(seed, DUTIES + 1).index(2));
        }
        if plan.has(Feature::Readonly) {
            plan.readers = after_first_draw(seed, READERS).between(1, 4) as usize;
        }
        if plan.has(Feature::Memory) {
            plan.draw_in_memory(&mut after_first_draw(seed, IN_MEMORY));
        }
        if !calm {
            plan.weights.rolling_restart = some(&mut Random::new(seed, RESTARTS), 250);
            let shapes = &mut Random::new(seed, SHAPES);
            plan.weights.chain = some(shapes, 150);
            plan.weights.bridge = some(shapes, 150);
            plan.weights.half_open = some(shapes, 150);
            plan.weights.disks_full = some(&mut Random::new(seed, NO_SPACE), 200);
            plan.weights.server_crash = some(&mut Random::new(seed, CRASHING), 250);
            let stale_segment = some(&mut Random::new(seed, STALE), 400);
            plan.weights.stale_segment = if plan.weights.damage > 0 { stale_segment } else { 0 };
            plan.draw_worst_moments(&mut Random::new(seed, WORST));
            plan.draw_isolation(&mut Random::new(seed, ISOLATION));
            plan.draw_regrouping(&mut Random::new(seed, REGROUPING));
            let may_go = plan.joiners > 0 && plan.founders >= 3 && plan.in_memory.is_empty();
            let away = *Random::new(seed, AWAY).pick(&[0, 0, 1000]);
            plan.worst.away_per_mille = if may_go { away } else { 0 };
            if plan.may_rot_snapshots() {
                plan.worst.dump_per_mille = *Random::new(seed, DUMP).pick(&[0, 0, 0, 0, 200, 600]);
                let may_restore = plan.founders >= 3 && !plan.has(Feature::Leases);
                let old_directory = 2 * some(&mut Random::new(seed, RESTORING), 300);
                plan.weights.old_directory = if may_restore { old_directory } else { 0 };
                plan.draw_forgetting(&mut Random::new(seed, FORGETTING));
            }
        }
        if plan.has(Feature::Leases) && !calm {
            plan.lease_switch_per_mille = *Random::new(seed, LEASE_SWITCHES).pick(&[0, 0, 200, 1000]);
        }
        plan.draw_pings(calm, &mut Random::new(seed, PINGS));
        plan.draw_telling(calm, &mut Random::new(seed, TELLING));
        plan.network.in_pieces = Random::new(seed, PIECES).chance(300);
        plan.scrub_bytes_per_s = *Random::new(seed, SCRUB).pick(&[0, 50_000, 1_000_000]);
        plan.draw_unable(&mut Random::new(seed, UNABLE));
        plan.draw_stall_limits(&mut Random::new(seed, STALLS));
        plan.draw_clones(&mut Random::new(seed, COPIES));
        if plan.has(Feature::Habits) {
            plan.draw_habits(calm, &mut after_first_draw(seed, HABITS));
        }
        if [Feature::Gateways, Feature::Workers, Feature::Timeouts].iter().any(|feature| plan.has(*feature)) {
            plan.draw_forwarding(calm, &mut Random::new(seed, FORWARDING));
        }
        if plan.has(Feature::Gateways) {
            plan.gateways = GatewayPlan::draw(calm, &mut Random::new(seed, GATEWAYS));
        }
        if plan.has(Feature::Replacing) {
            plan.lose_disks();
        }
        if plan.has(Feature::NodeRoles) {
            plan.node_roles = NodeRolePlan::draw(&plan, &mut Random::new(seed, DUTIES));
        }
        if plan.has(Feature::Backups) {
            plan.backups = BackupPlan::draw(calm, &mut Random::new(seed, BACKUPS));
        }
        if plan.has(Feature::Zones) {
            plan.draw_zones(&mut Random::new(seed, crate::zones::STREAM));
        }
        if forks.is_calm {
            plan.leave_only_forks();
        }
        plan
    }

    /// Ends the other faults that take a node or its vote for good, because the atlas counts those apart. No machine
    /// moves, as its successor would have another address.
    fn lose_disks(&mut self) {
        self.weights = self.weights.without_losses();
        self.worst = WorstMoments {
            sending_per_mille: 0,
            dump_per_mille: 0,
            forget_per_mille: 0,
            away_per_mille: 0,
            regroup_per_mille: 0,
            ..self.worst
        };
        self.moving_per_mille = 0;
        self.loses_disks_from_us = Some(self.fault_us);
        self.fault_us += crate::losing::LOSING_US;
    }

    /// These matter most when the leader changes, so it is often asked to hand over.
    fn draw_habits(&mut self, calm: bool, random: &mut Random) {
        self.habits = Habits {
            proxies: random.chance(750),
            leader_wait_us: *random.pick(&[0, 100_000, 1_000_000]),
            spells_transactions: true,
            slow_script_per_mille: *random.pick(&[0, 20, 200]),
            pause_per_mille: *random.pick(&[0, 2, 20]),
            models_closes: false,
        };
        if !calm {
            self.breaking_per_mille = *random.pick(&[0, 5, 30]);
            self.weights.transfer = self.weights.transfer.max(some(random, 700));
        }
    }

    /// Modules and servers are upgraded node by node.
    fn draw_former(&mut self, random: &mut Random) {
        let machines = 0..self.founders + self.joiners;
        let mut lives = |feature| {
            let lives = machines.clone().map(|host| (host, *random.pick(&[0, 1, 1, 2, 5]))).collect();
            if self.features.has(feature) { lives } else { BTreeMap::new() }
        };
        (self.former_lives, self.old_servers) = (lives(Feature::Upgrade), lives(Feature::Servers));
    }

    /// The atlas times the clones, so no clock jumps.
    fn draw_clones(&mut self, random: &mut Random) {
        if self.in_memory.is_empty() && self.founders > 1 && random.chance(500) {
            self.weights.copy = random.between(1, 5);
            self.weights.clock = 0;
            self.weights.reconnect = self.weights.reconnect.max(3);
        }
    }

    fn draw_unable(&mut self, random: &mut Random) {
        let inability = *random.pick(&[Inability::Load, Inability::Execute]);
        if self.joiners > 0 && random.chance(500) {
            self.unable = Some((self.founders + random.index(self.joiners), inability));
        }
    }

    /// Not where disks damage what they store: then other nodes lose their vote as well.
    fn draw_in_memory(&mut self, random: &mut Random) {
        let likely = *random.pick(&[300, 600, 1000]);
        let machines = 0..self.founders + self.joiners;
        self.in_memory = machines.filter(|_| random.chance(likely)).collect();
        if self.in_memory.is_empty() {
            self.in_memory.insert(random.index(self.founders));
        }
        if self.weights.reconnect > 0 {
            self.weights.damage = 0;
            self.weights.crash = self.weights.crash.max(random.between(1, 10));
        }
    }

    /// Not where nodes end for good, or are taken out: the atlas counts the founders.
    fn may_rot_snapshots(&self) -> bool {
        self.in_memory.is_empty() && self.weights.remove == 0
    }

    /// Who is cut off at each change must be connected again before the next.
    fn draw_worst_moments(&mut self, random: &mut Random) {
        let rots = self.may_rot_snapshots();
        let mut some = || *random.pick(&[0, 0, 0, 200, 600]);
        self.worst = WorstMoments {
            election_per_mille: some(),
            change_per_mille: some(),
            receipt_per_mille: some(),
            sending_per_mille: if rots { some() } else { 0 },
            ..WorstMoments::default()
        };
        if self.worst.election_per_mille + self.worst.change_per_mille > 0 {
            self.weights.reconnect = self.weights.reconnect.max(random.between(3, 10));
        }
    }

    /// Who is cut off so often must be connected again soon.
    fn draw_isolation(&mut self, random: &mut Random) {
        if random.chance(150) {
            self.worst.isolate_per_mille = 1;
            self.readers = self.readers.max(3);
            self.weights.reconnect = self.weights.reconnect.max(10);
        }
    }

    /// The worst of it needs an even number of voters: there are some who join.
    fn draw_regrouping(&mut self, random: &mut Random) {
        if self.worst.change_per_mille > 0 && self.weights.remove > 0 {
            self.worst.regroup_per_mille = *random.pick(&[500, 1000]);
            self.joiners = self.joiners.max(2);
        }
    }

    /// What a master sends while it becomes a replica counts where it goes on.
    fn draw_pings(&mut self, calm: bool, random: &mut Random) {
        self.ping_period_us = if random.chance(200) { 500 } else { USUAL_PING_PERIOD_US };
        self.worst.feed_per_mille = if calm { 0 } else { *random.pick(&[0, 300]) };
        self.pings_as_it_follows = self.worst.feed_per_mille > 0 && random.chance(400);
    }

    fn draw_telling(&mut self, calm: bool, random: &mut Random) {
        if !calm && random.chance(200) {
            self.worst.telling_per_mille = *random.pick(&[300, 1000]);
            self.weights.transfer = self.weights.transfer.max(random.between(3, 10));
            self.weights.reconnect = self.weights.reconnect.max(random.between(3, 10));
        }
    }

    fn draw_forgetting(&mut self, random: &mut Random) {
        if random.chance(150) {
            self.worst.forget_per_mille = *random.pick(&[1, 5]);
            self.weights.reconnect = self.weights.reconnect.max(random.between(3, 10));
        }
    }

    /// With the usual limits hardly anything stands still for long enough.
    fn draw_stall_limits(&mut self, random: &mut Random) {
        let usual = Settings::default();
        self.disk_stall_limit_ms = *random.pick(&[300, usual.disk_stall_limit_ms]);
        self.main_stall_limit_ms = *random.pick(&[300, usual.main_stall_limit_ms]);
    }
}

/// The histories of the kept seeds depend on these streams beginning at their second number.
fn after_first_draw(seed: u64, purpose: u64) -> Random {
    let mut random = Random::new(seed, purpose);
    random.draw();
    random
}

fn network(random: &mut Random, calm: bool) -> NetworkPlan {
    let delay_us = *random.pick(&[100, 300, 2_000]);
    if calm {
        return NetworkPlan { delay_us, ..NetworkPlan::default() };
    }
    let mut some = |values: &[u64]| if random.chance(500) { *random.pick(values) } else { 0 };
    NetworkPlan {
        delay_us,
        between_zones_us: 0,
        loss_per_mille: some(&[2, 20, 100]),
        duplication_per_mille: some(&[5, 50, 200]),
        reorders: some(&[1]) == 1,
        late_per_mille: some(&[1, 10, 50]),
        latest_us: 2_000_000,
        garbage_per_mille: some(&[1, 10]),
        in_pieces: false,
    }
}

/// The weight of a fault that so many of a thousand seeds have.
fn some(random: &mut Random, likely: u64) -> u64 {
    if random.chance(likely) { random.between(1, 10) } else { 0 }
}

fn weights(random: &mut Random) -> Weights {
    let mut some = |likely: u64| some(random, likely);
    Weights {
        crash: some(600),
        crash_inside: some(600),
        power_loss: some(500),
        partition: some(600),
        reconnect: 10,
        pause: some(400),
        stall_main: some(300),
        clock: some(300),
        cut_feed: some(400),
        cut_capture: some(400),
        false_hint: some(300),
        slow_disk: some(400),
        disk_error: some(300),
        disk_full: some(200),
        damage: some(300),
        reconfigure: some(200),
        refuse_promotion: some(100),
        transfer: some(400),
        compact: some(300),
        refuse_fork: some(300),
        remove: some(250),
        ..Weights::default()
    }
}
