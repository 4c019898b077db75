//! Every setting of a node, defined once: the struct's field, the name users write, its bounds and its flags all
//! come from the list at the end of this file. Module arguments and `CONFIG` both work from [`SETTINGS`].

mod field;
pub mod overrides;
pub mod password_file;
mod setting;
mod units;

use redisraft_text::shortened;
pub use setting::{COMMENT, Kind, Setting, Syntax, Value, before_comment};
pub use units::Unit;

use crate::cluster::address;
use crate::cluster::node_role::NodeRole;
use crate::limits::{MAX_SNAPSHOT_PART_BYTES, MAX_SNAPSHOT_PARTS};
use field::{Choices, Field};
use std::fmt;

/// The values of `raft.loglevel`, named as in Redis.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogLevel {
    Debug,
    Verbose,
    Notice,
    Warning,
}

/// Whether every message between nodes is logged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trace {
    Off,
    On,
}

/// How many of the cluster's clients find the leader by `SENTINEL`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SentinelClients {
    Auto,
    None,
    Some,
    All,
}

/// Whether the users and some settings belong to the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShareConfig {
    /// It becomes `Yes` when this node founds a cluster. Any other node does as its cluster does, so an upgrade never
    /// replaces the users of a node.
    Auto,
    Yes,
    No,
}

/// What a cluster does with a command that several groups would refuse.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SlotRules {
    #[default]
    Off,
    Count,
    Enforce,
}

/// Why a value, or all values together, cannot be used. Each reads as one line for the operator.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SettingsError {
    #[error(
        "{name}: {value} is not allowed{}, it must be {expected}",
        .cause.as_ref().map_or(String::new(), |cause| format!(" ({cause})"))
    )]
    Invalid { name: &'static str, value: String, cause: Option<String>, expected: String },
    #[error(
        "election-timeout ({election_timeout_ms} ms) must be more than twice request-timeout \
         ({request_timeout_ms} ms): one lost heartbeat would start an election"
    )]
    ElectionTimeoutTooShort { election_timeout_ms: u64, request_timeout_ms: u64 },
    #[error(
        "id {id} and persist no exclude each other: with its log in memory, this is another node after each start, and an \
         id is used once; leave id at 0"
    )]
    IdInMemory { id: u64 },
    #[error("cluster-password and cluster-password-file exclude each other: set one of them to \"\"")]
    TwoPasswords,
    #[error("gateway needs seeds: set them to the addresses of members of its cluster")]
    GatewayWithoutSeeds,
    #[error("group-seeds needs group-name: set it to the name that this cluster is to have as a group")]
    NoGroupName,
    #[error(
        "bootstrap is {bootstrap}, but seeds names {seeds} nodes: list all nodes that are to form the cluster in seeds"
    )]
    TooFewSeeds { bootstrap: u64, seeds: u64 },
    #[error(
        "bootstrap {bootstrap} would let the {seeds} seeds form two clusters: it must be at least {least}, or 0"
    )]
    BootstrapTooSmall { bootstrap: u64, seeds: u64, least: u64 },
    #[error("{node_role} and {other} exclude each other: {why}")]
    AgainstNodeRole { node_role: &'static str, other: &'static str, why: &'static str },
    #[error("override-config: '{pair}' is not allowed: {why}")]
    Override { pair: String, why: &'static str },
}

impl Settings {
    /// Falls back to the election timeout of earlier releases if heartbeats are too rare for the default. A
    /// configuration that sets only `request-timeout` thus keeps working.
    pub fn adapt_defaults(&mut self) {
        let is_too_short = self.election_timeout_ms <= self.request_timeout_ms.saturating_mul(2);
        if self.election_timeout_ms == ELECTION_TIMEOUT_MS && is_too_short {
            self.election_timeout_ms = LONG_ELECTION_TIMEOUT_MS;
        }
    }

    /// The user and password with which this node asks other nodes, if it has a password. May read a file.
    pub fn credentials(&self) -> Result<Option<(String, String)>, String> {
        let password = match self.cluster_password_file.as_str() {
            "" => self.cluster_password.clone(),
            path => password_file::read(path)?,
        };
        Ok((!password.is_empty()).then(|| (self.cluster_user.clone(), password)))
    }

    /// How long to wait for the local server or for a membership change: at least two election timeouts.
    pub fn server_timeout_us(&self) -> u64 {
        (2 * self.election_timeout_ms).max(MIN_SERVER_TIMEOUT_MS) * 1000
    }

    /// The lease that this node asks for when it leads, or 0. It is never longer than the election timeout.
    pub fn lease_us(&self) -> u64 {
        match (self.read_lease, self.read_lease_ms) {
            (false, _) => 0,
            (true, 0) => self.election_timeout_ms * 1000,
            (true, length_ms) => length_ms.min(self.election_timeout_ms) * 1000,
        }
    }

    /// The most messages with entries in flight to one peer. A count below the default is kept to the letter. Otherwise
    /// only the window in bytes matters: short messages would use up the count long before the link is full.
    pub fn messages_in_flight(&self) -> u64 {
        match self.append_req_max_count {
            count @ ..APPEND_COUNT => count,
            _ => MAX_APPEND_COUNT,
        }
    }

    /// The most parts of a snapshot in flight. A count below the default is kept to the letter. Otherwise it leaves room
    /// for a long link, and the measured rate keeps parts from queueing before a slow one.
    pub fn parts_in_flight(&self) -> u64 {
        match self.snapshot_req_max_count {
            count @ ..SNAPSHOT_COUNT => count,
            count => (8 * count).min(MAX_SNAPSHOT_PARTS),
        }
    }

    /// Describes the times that were probably meant in another unit, of those that differ from `before`.
    pub fn unusual_times(&self, before: &Settings) -> Vec<String> {
        /// A wrong unit is a factor of 1000.
        const FACTOR: u64 = 100;
        let describe = |setting: &Setting| {
            let (Kind::Number { default, unit, .. }, Value::Number(number)) =
                (setting.kind, setting.read(self))
            else {
                return None;
            };
            let is_unusual = match unit {
                Unit::Milliseconds => (1..=default / FACTOR).contains(&number),
                Unit::Seconds => number >= default * FACTOR,
                Unit::Count | Unit::Bytes | Unit::Period => false,
            };
            (is_unusual && setting.read(before) != Value::Number(number)).then(|| {
                let (name, unit) = (setting.name, unit.name());
                format!("raft.{name} is {number} {unit}, and its default is {default}: a number without a unit counts {unit}")
            })
        };
        SETTINGS.iter().filter_map(describe).collect()
    }

    /// The most bytes of written entries that stay in memory. A witness hardly reads any. Each would also keep its whole
    /// receive buffer alive, with the parts of a snapshot that came in it.
    pub fn cache_bytes(&self) -> u64 {
        if self.witness { 0 } else { self.log_max_cache_bytes }
    }

    /// Whether this node forwards data commands. A witness never does, as `raft.follower-proxy` may be shared.
    pub fn forwards(&self) -> bool {
        self.follower_proxy && !self.witness || self.gateway
    }

    pub fn node_role(&self) -> NodeRole {
        NodeRole { is_witness: self.witness, declines_vote: !self.voter, priority: self.priority }
    }

    /// Refuses what a witness, or a node without a vote, cannot do.
    fn validate_node_role(&self) -> Result<(), SettingsError> {
        const NO_DATASET: &str = "a witness has no dataset; set that on the other nodes only";
        const NEVER_LEADS: &str = "such a node never stays the leader; leave priority at 0";
        let (other, why) = match self.node_role() {
            NodeRole { is_witness: false, declines_vote: false, .. } => return Ok(()),
            NodeRole { priority: 1.., .. } => ("priority", NEVER_LEADS),
            NodeRole { is_witness: false, .. } => return Ok(()),
            _ if !self.persist => ("persist no", "a witness is there for its disk; leave persist at yes"),
            _ if !self.voter => ("voter no", "a witness is there for its vote; leave voter at yes"),
            _ if self.replication_port != 0 => ("replication-port", NO_DATASET),
            _ if !self.backup_dir.is_empty() => ("backup-dir", NO_DATASET),
            _ => return Ok(()),
        };
        Err(SettingsError::AgainstNodeRole {
            node_role: if self.witness { "witness yes" } else { "voter no" },
            other,
            why,
        })
    }

    /// Whether `raft.seeds` says that the cluster is to have more than one node.
    pub fn has_several_seeds(&self) -> bool {
        address::list(&self.seeds).len() > 1
    }

    /// Refuses what only a member can do.
    fn validate_gateway(&self) -> Result<(), SettingsError> {
        let other = match () {
            () if !self.gateway => return Ok(()),
            () if address::list(&self.seeds).is_empty() => return Err(SettingsError::GatewayWithoutSeeds),
            () if self.witness => "witness yes",
            () if self.bootstrap != 0 => "bootstrap",
            () if !self.group_seeds.is_empty() => "group-seeds",
            () if self.sentinel_port != 0 => "sentinel-port",
            () if self.replication_port != 0 => "replication-port",
            () if !self.backup_dir.is_empty() => "backup-dir",
            () => return Ok(()),
        };
        let why = "a gateway is no member; set that on members only";
        Err(SettingsError::AgainstNodeRole { node_role: "gateway yes", other, why })
    }

    fn validate_timeouts(&self) -> Result<(), SettingsError> {
        if self.election_timeout_ms <= self.request_timeout_ms.saturating_mul(2) {
            return Err(SettingsError::ElectionTimeoutTooShort {
                election_timeout_ms: self.election_timeout_ms,
                request_timeout_ms: self.request_timeout_ms,
            });
        }
        Ok(())
    }

    /// Checks that the values are valid together.
    pub fn validate(&self) -> Result<(), SettingsError> {
        for setting in SETTINGS {
            setting.check(&setting.read(self))?;
        }
        if !self.cluster_password.is_empty() && !self.cluster_password_file.is_empty() {
            return Err(SettingsError::TwoPasswords);
        }
        if !self.group_seeds.is_empty() && self.group_name.is_empty() {
            return Err(SettingsError::NoGroupName);
        }
        if !self.persist && self.id != 0 {
            return Err(SettingsError::IdInMemory { id: self.id });
        }
        self.validate_gateway()?;
        self.validate_node_role()?;
        self.validate_timeouts()?;
        self.validate_overrides()?;
        let (bootstrap, seeds) = (self.bootstrap, address::list(&self.seeds).len() as u64);
        // A node whose log is in memory forgets its cluster at a restart, so a majority of fresh seeds proves nothing.
        let least = if self.persist { seeds / 2 + 1 } else { seeds };
        match bootstrap {
            _ if bootstrap > seeds => Err(SettingsError::TooFewSeeds { bootstrap, seeds }),
            1.. if bootstrap < least => Err(SettingsError::BootstrapTooSmall { bootstrap, seeds, least }),
            _ => Ok(()),
        }
    }
}

/// Refuses `theirs`, the `raft.cluster-name` of another node, if a node named `own` must not join it. The text follows
/// the other node's address.
pub fn check_cluster_name(own: &str, theirs: &str) -> Result<(), String> {
    match theirs {
        _ if own.is_empty() || own == theirs => Ok(()),
        "" => Err(format!(
            "has no raft.cluster-name: set it to '{}' there if that is its cluster",
            shortened(own)
        )),
        _ => Err(format!("has raft.cluster-name '{}', not '{}'", shortened(theirs), shortened(own))),
    }
}

impl fmt::Debug for Settings {
    /// Without the values of hidden settings.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shown = |setting: &Setting| match setting.kind {
            _ if setting.hidden => "(hidden)".to_owned(),
            Kind::Enum { names, .. } => match setting.read(self) {
                Value::Choice(choice) => names[choice].to_owned(),
                other => other.to_string(),
            },
            _ => setting.read(self).to_string(),
        };
        f.debug_map().entries(SETTINGS.iter().map(|setting| (setting.name, shown(setting)))).finish()
    }
}

impl Choices for LogLevel {
    const VARIANTS: &'static [Self] =
        &[LogLevel::Debug, LogLevel::Verbose, LogLevel::Notice, LogLevel::Warning];
}

impl Choices for ShareConfig {
    const VARIANTS: &'static [Self] = &[Self::Auto, Self::Yes, Self::No];
}

impl Choices for SlotRules {
    const VARIANTS: &'static [Self] = &[Self::Off, Self::Count, Self::Enforce];
}

impl Choices for Trace {
    const VARIANTS: &'static [Self] = &[Trace::Off, Trace::On];
}

impl Choices for SentinelClients {
    const VARIANTS: &'static [Self] = &[Self::Auto, Self::None, Self::Some, Self::All];
}

const fn switch(default: bool) -> Kind {
    Kind::Bool { default }
}

const fn number(default: u64, min: u64, max: u64) -> Kind {
    Kind::Number { default, min, max, unit: Unit::Count }
}

const fn millis(default: u64, min: u64, max: u64) -> Kind {
    Kind::Number { default, min, max, unit: Unit::Milliseconds }
}

const fn seconds(default: u64, min: u64, max: u64) -> Kind {
    Kind::Number { default, min, max, unit: Unit::Seconds }
}

const fn period(default: u64, min: u64, max: u64) -> Kind {
    Kind::Number { default, min, max, unit: Unit::Period }
}

const fn bytes(default: u64, min: u64, max: u64) -> Kind {
    Kind::Number { default, min, max, unit: Unit::Bytes }
}

const fn text(default: &'static str, syntax: Syntax) -> Kind {
    Kind::Text { default, syntax }
}

const fn choice(
    default: usize,
    names: &'static [&'static str],
    also: &'static [(&'static str, usize)],
) -> Kind {
    Kind::Enum { default, names, also }
}

const KIB: u64 = 1 << 10;
const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;
pub const MAX_SEEDS: usize = 64;
const HOUR_MS: u64 = 3_600_000;
const ELECTION_TIMEOUT_MS: u64 = 400;
/// The default of `raft.log-max-file-size`. Only its value tells it from a limit: shared settings, a refused `CONFIG SET`
/// and tools that write back what `CONFIG GET` has shown all set defaults too.
pub const DEFAULT_LOG_BYTES: u64 = 128_000_000;
const APPEND_COUNT: u64 = 8;
const MAX_APPEND_COUNT: u64 = 1024;
const SNAPSHOT_COUNT: u64 = 32;
/// The default of former releases.
const LONG_ELECTION_TIMEOUT_MS: u64 = 1000;
/// On a busy machine a server can take this long for a few milliseconds of work, however short the election timeout
/// is.
const MIN_SERVER_TIMEOUT_MS: u64 = 2000;

/// One line per setting: documentation, field, type, name, what it accepts, flags.
macro_rules! settings {
    ($($(#[doc = $about:literal])+ $field:ident: $type:ty, $name:literal, $kind:expr $(, $flag:ident)*;)+) => {
        /// All settings of a node. See docs/settings.md for what each does.
        #[derive(Clone, PartialEq)]
        pub struct Settings {
            $($(#[doc = $about])+ pub $field: $type,)+
        }

        impl Default for Settings {
            fn default() -> Self {
                Settings {
                    $($field: setting_by_name($name)
                        .and_then(|setting| Field::from_value(setting.default_value()))
                        .expect("the default of a setting is of its field's type"),)+
                }
            }
        }

        /// Every setting, in the order of the documentation.
        pub static SETTINGS: &[Setting] = &[$(
            Setting {
                name: $name,
                kind: $kind,
                read: |settings| settings.$field.to_value(),
                write: |settings, value| match Field::from_value(value) {
                    Some(value) => {
                        settings.$field = value;
                        true
                    }
                    None => false,
                },
                $($flag: true,)*
                ..PLAIN
            },
        )+];
    };
}

/// The flags of a setting whose line names none.
const PLAIN: Setting = Setting {
    name: "",
    kind: Kind::Bool { default: false },
    immutable: false,
    hidden: false,
    read: |_| Value::Bool(false),
    write: |_, _| false,
};

fn setting_by_name(name: &str) -> Option<&'static Setting> {
    SETTINGS.iter().find(|setting| setting.name == name)
}

settings! {
    /// Identity of the node; 0 = choose one at random.
    id: u64, "id", number(0, 0, i64::MAX as u64), immutable;
    /// The address announced to clients and joiners; empty = an address of the server's `bind` and its port.
    addr: String, "addr", text("", Syntax::OptionalAnnounced), immutable;
    /// Where peers connect; empty = the host of `addr`, the server's port + 10000.
    peer_addr: String, "peer-addr", text("", Syntax::OptionalAnnounced), immutable;
    /// Where this node listens for peers; empty = the port of `peer_addr` on the server's bind addresses. To be
    /// given when a forwarder stands between `peer_addr` and this process.
    peer_listen: String, "peer-listen", text("", Syntax::OptionalAddress), immutable;
    /// This node joins or bootstraps a cluster only with nodes that have the same name; empty = with any.
    cluster_name: String, "cluster-name", text("", Syntax::OptionalWord);
    /// The nodes through which a node outside any cluster joins one by itself, or bootstraps one.
    seeds: String, "seeds", text("", Syntax::Addresses);
    /// How many of the seeds must agree to form a new cluster; 0 = they never do.
    bootstrap: u64, "bootstrap", number(0, 0, MAX_SEEDS as u64);
    /// The name under which this cluster joins the deployment of `group_seeds`.
    group_name: String, "group-name", text("", Syntax::OptionalWord);
    /// Nodes of other groups, through which this cluster becomes a group by itself. It serves no key before.
    group_seeds: String, "group-seeds", text("", Syntax::Addresses);
    /// For how long a move may make the clients of its slots wait.
    move_pause_ms: u64, "move-pause", millis(500, 1, HOUR_MS);
    /// About how many short strings this node gives out at once, as the source of a move.
    move_batch: u64, "move-batch", number(512, 100, 2000);
    /// `true` = as the leader, this node lets an empty node replace the member whose address it has.
    replace_lost_nodes: bool, "replace-lost-nodes", switch(false);
    /// `true` = this node votes and keeps the log, but no dataset.
    witness: bool, "witness", switch(false), immutable;
    /// `true` = this server is no member, and forwards all data commands to the cluster of `seeds`.
    gateway: bool, "gateway", switch(false), immutable;
    /// `false` = this node stays without a vote.
    voter: bool, "voter", switch(true);
    /// Leadership moves to the voter with the highest priority that is fit for it.
    priority: u64, "priority", number(0, 0, 1000);
    /// A port on which servers outside the cluster replicate its committed data; 0 = none.
    replication_port: u64, "replication-port", number(0, 0, 65535), immutable;
    /// Directory of the log, relative to the server's `dir`.
    log_filename: String, "log-filename", text("raftlog", Syntax::NotEmpty), immutable;
    /// Whether an entry counts as written only after it was synced to the disk.
    log_fsync: bool, "log-fsync", switch(true);
    /// `false` = the log lives in memory and the node comes back as a new member.
    persist: bool, "persist", switch(true), immutable;
    /// Snapshot and purge beyond this size. With the default, the log also grows to the size of the snapshot.
    log_max_file_bytes: u64, "log-max-file-size", bytes(DEFAULT_LOG_BYTES, 4 * KIB, i64::MAX as u64);
    /// Bytes of entries that are kept although a snapshot covers them.
    log_keep_bytes: u64, "log-keep-size", bytes(0, 0, i64::MAX as u64);
    /// Directory of the backups, relative to the server's `dir`; empty = this node takes none.
    backup_dir: String, "backup-dir", text("", Syntax::Any);
    /// A backup is taken whenever the time since 1970 passes a multiple of this.
    backup_interval_secs: u64, "backup-interval", period(86_400, 1, 31_536_000);
    /// For how long every moment can be restored.
    backup_retention_secs: u64, "backup-retention", period(604_800, 3600, 3_153_600_000);
    /// Size of one file of the log.
    log_segment_bytes: u64, "log-segment-size", bytes(64 * MIB, 64 * KIB, GIB), immutable;
    /// Bytes of the log read and checked in the background each second; 0 = none.
    log_scrub_bytes_per_s: u64, "log-scrub-rate", bytes(80_000, 0, GIB);
    /// How often the datasets of all nodes are compared, in seconds; 0 = only on request.
    digest_interval_secs: u64, "digest-interval", seconds(3600, 0, 31_536_000);
    /// Recent entries kept at hand for followers.
    log_max_cache_bytes: u64, "log-max-cache-size", bytes(64_000_000, 0, i64::MAX as u64);
    /// A follower that hears nothing from its leader for 1x..1.1x this long stands for election.
    election_timeout_ms: u64, "election-timeout", millis(ELECTION_TIMEOUT_MS, 3, HOUR_MS);
    /// Period of heartbeats.
    request_timeout_ms: u64, "request-timeout", millis(100, 1, HOUR_MS);
    /// How long opening a connection to a peer may take.
    connection_timeout_ms: u64, "connection-timeout", millis(3000, 1, HOUR_MS);
    /// How long `RAFT.CLUSTER JOIN` goes on trying.
    join_timeout_ms: u64, "join-timeout", millis(120_000, 1, 24 * HOUR_MS);
    /// How long a member may take to answer a joiner, in addition to `connection-timeout`.
    response_timeout_ms: u64, "response-timeout", millis(1000, 1, HOUR_MS);
    /// Pause between two attempts to reach a peer.
    reconnect_interval_ms: u64, "reconnect-interval", millis(100, 1, HOUR_MS);
    /// See [`Settings::messages_in_flight`].
    append_req_max_count: u64, "append-req-max-count", number(APPEND_COUNT, 1, MAX_APPEND_COUNT);
    /// Most bytes of entries in one message (a single entry may exceed it).
    append_req_max_bytes: u64, "append-req-max-size", bytes(2 * MIB, KIB, GIB);
    /// See [`Settings::parts_in_flight`].
    snapshot_req_max_count: u64, "snapshot-req-max-count", number(SNAPSHOT_COUNT, 1, MAX_SNAPSHOT_PARTS);
    /// Length of one snapshot chunk.
    snapshot_req_max_bytes: u64, "snapshot-req-max-size", bytes(64 * KIB, KIB, MAX_SNAPSHOT_PART_BYTES);
    /// `true` = the leader polls instead of sleeping while a lone client waits for nearby peers.
    busy_poll: bool, "busy-poll", switch(true);
    /// `false` = the leader answers reads from its own state: they may be stale.
    quorum_reads: bool, "quorum-reads", switch(true);
    /// `true` = the leader answers reads without a round while its lease holds (bounded clock drift assumed).
    read_lease: bool, "read-lease", switch(false);
    /// The length of a lease, which is what it adds to a failover; 0 = the election timeout.
    read_lease_ms: u64, "read-lease-ms", millis(0, 0, HOUR_MS);
    /// `true` = a follower forwards commands to the leader instead of answering `-MOVED`.
    follower_proxy: bool, "follower-proxy", switch(false);
    /// `RAFT.ONCE` remembers a command at least this long.
    once_retention_ms: u64, "once-retention-ms", millis(600_000, 1, 24 * HOUR_MS);
    /// `RAFT.ONCE` refuses new commands while the records of one such period, in one database, take this much.
    once_max_bytes: u64, "once-max-size", bytes(64 * MIB, KIB, 64 * GIB);
    /// Whether the commands that several groups would refuse are counted, or refused.
    slot_rules: SlotRules, "slot-rules", choice(0, &["off", "count", "enforce"], &[("no", 0)]);
    /// The name under which Sentinel clients ask for the leader.
    sentinel_name: String, "sentinel-name", text("mymaster", Syntax::Word);
    /// A port on which this node answers as a Sentinel only; 0 = none.
    sentinel_port: u64, "sentinel-port", number(0, 0, 65535), immutable;
    /// Decides how a node that does not lead treats connections that may be those of Sentinel clients.
    sentinel_clients: SentinelClients, "sentinel-clients", choice(0, &["auto", "none", "some", "all"], &[]);
    /// The value of `cluster_enabled` in `INFO`.
    info_cluster_enabled: bool, "info-cluster-enabled", switch(true);
    /// The node answers as a server that is no part of a cluster, and has no replicas.
    plain_server: bool, "plain-server", switch(false);
    /// How long a data command waits for a leader before `-CLUSTERDOWN`.
    leader_wait_ms: u64, "leader-wait-ms", millis(1500, 0, HOUR_MS);
    /// How long a hand-over may take. After that this node stays the leader, or shuts down without one.
    transfer_timeout_ms: u64, "transfer-timeout", millis(2000, 100, HOUR_MS);
    /// A leader whose disk finishes nothing for this long hands over; 0 = never.
    disk_stall_limit_ms: u64, "disk-stall-limit", millis(3000, 0, HOUR_MS);
    /// A leader whose main thread does not answer for this long hands over; 0 = never. The default is twice that of
    /// the server's `busy-reply-threshold`.
    main_stall_limit_ms: u64, "main-stall-limit", millis(10_000, 0, HOUR_MS);
    /// `true` = the server skips logged commands that it cannot execute, so its dataset differs from the others'.
    skip_failing_commands: bool, "skip-failing-commands", switch(false);
    /// Commands that run locally and are never intercepted, separated by commas or blanks.
    ignored_commands: String, "ignored-commands", text("", Syntax::Any);
    /// Whether the users and the settings of `shared_config::SETTINGS` belong to the cluster.
    share_config: ShareConfig, "share-config", choice(0, &["auto", "yes", "no"], &[]);
    /// Values that this node uses in place of the shared ones, as `name=value` pairs.
    override_config: String, "override-config", text("", Syntax::Any);
    /// The users that this node keeps as its own files define them, although users are shared.
    local_user: String, "local-user", text("", Syntax::Words), immutable;
    /// User of the connection that asks to join.
    cluster_user: String, "cluster-user", text("default", Syntax::NotEmpty);
    /// Password of that user.
    cluster_password: String, "cluster-password", text("", Syntax::Any), hidden;
    /// A file that holds that password, read at each use; empty = none.
    cluster_password_file: String, "cluster-password-file", text("", Syntax::Any);
    /// Whether peers and joiners talk TLS, with the server's own `tls-*` settings.
    tls_enabled: bool, "tls-enabled", switch(false);
    /// The lowest level of the module's messages that reaches the server's log.
    loglevel: LogLevel, "loglevel", choice(2, &["debug", "verbose", "notice", "warning"], &[]);
    /// Whether every message between nodes is logged.
    trace: Trace, "trace", choice(0, &["off", "on"], &[("no", 0), ("yes", 1)]);
}

/// Documented settings of RedisRaft that have no effect here. They are accepted, and reported in the server's log.
pub static FOREIGN: &[&str] = &[
    "external-sharding",
    "interval",
    "periodic-interval",
    "proxy-response-timeout",
    "scan-size",
    "sharding",
    "shardgroup-update-interval",
    "slot-config",
];

/// The log line for a setting in [`FOREIGN`].
pub fn foreign_is_ignored(name: &str) -> String {
    let why = if name.contains("shard") || name.contains("slot") { ": a cluster holds all keys" } else { "" };
    format!("raft.{name} is a setting of RedisRaft that means nothing here{why}; take it out")
}

#[cfg(test)]
mod tests;
