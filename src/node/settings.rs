//! Every setting of a node, defined once: the struct's field, the name users write, its bounds and its flags all
//! come from the list at the end of this file. Module arguments and `CONFIG` both work from [`SETTINGS`].

use super::address::{self, HostPort};
use super::limits::{MAX_SNAPSHOT_PARTS, MAX_SNAPSHOT_PART_BYTES};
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

/// The value of one setting, detached from its field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    Bool(bool),
    Number(u64),
    Text(String),
    /// Position in the names of the setting's [`Kind::Enum`].
    Choice(usize),
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Value::Bool(true) => f.write_str("yes"),
            Value::Bool(false) => f.write_str("no"),
            Value::Number(number) => write!(f, "{number}"),
            Value::Text(text) => f.write_str(text),
            Value::Choice(choice) => write!(f, "choice {choice}"),
        }
    }
}

/// The type, default and bounds of a setting.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Kind {
    Bool {
        default: bool,
    },
    /// `memory` numbers are bytes and may be written with a unit (`64mb`).
    Number {
        default: u64,
        min: u64,
        max: u64,
        memory: bool,
    },
    Text {
        default: &'static str,
        syntax: Syntax,
    },
    /// `also` lists aliases, each with the position of its value in `names`.
    Enum {
        default: usize,
        names: &'static [&'static str],
        also: &'static [(&'static str, usize)],
    },
}

/// The required form of a text setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Syntax {
    Any,
    NotEmpty,
    /// Not empty, and without blanks or control characters.
    Word,
    /// `host:port`, or empty to derive the address.
    OptionalAddress,
    /// Like [`OptionalAddress`](Syntax::OptionalAddress), but not a wildcard address.
    OptionalAnnounced,
    /// Announced addresses, separated by commas or blanks.
    Addresses,
}

/// One setting.
pub struct Setting {
    /// As users write it, without the `raft.` prefix.
    pub name: &'static str,
    pub kind: Kind,
    /// Can be chosen only when the module is loaded.
    pub immutable: bool,
    /// A secret: never shown, not even in an error.
    pub hidden: bool,
    read: fn(&Settings) -> Value,
    write: fn(&mut Settings, Value) -> bool,
}

/// Why a value, or all values together, cannot be used. Each reads as one line for the operator.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SettingsError {
    #[error("{name}: {value} is not allowed, it must be {expected}")]
    Invalid { name: &'static str, value: String, expected: String },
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
    #[error("bootstrap is {bootstrap}, but seeds names {seeds} nodes: list all nodes that are to form the cluster in seeds")]
    TooFewSeeds { bootstrap: u64, seeds: u64 },
    #[error("bootstrap {bootstrap} would let the {seeds} seeds form two clusters: it must be at least {least}, or 0")]
    BootstrapTooSmall { bootstrap: u64, seeds: u64, least: u64 },
}

impl Setting {
    /// The setting named `name` (any case, no prefix).
    pub fn find(name: &str) -> Option<&'static Setting> {
        SETTINGS.iter().find(|setting| setting.name.eq_ignore_ascii_case(name))
    }

    pub fn default_value(&self) -> Value {
        match self.kind {
            Kind::Bool { default } => Value::Bool(default),
            Kind::Number { default, .. } => Value::Number(default),
            Kind::Text { default, .. } => Value::Text(default.to_owned()),
            Kind::Enum { default, .. } => Value::Choice(default),
        }
    }

    /// Reads `text` as users write it.
    pub fn parse(&self, text: &str) -> Result<Value, SettingsError> {
        let value = match self.kind {
            Kind::Bool { .. } => match text.to_ascii_lowercase().as_str() {
                "yes" => Some(Value::Bool(true)),
                "no" => Some(Value::Bool(false)),
                _ => None,
            },
            Kind::Number { memory: true, .. } => parse_memory(text).map(Value::Number),
            Kind::Number { .. } => parse_digits(text).map(Value::Number),
            Kind::Text { .. } => Some(Value::Text(text.to_owned())),
            Kind::Enum { names, also, .. } => {
                let names = names.iter().enumerate().map(|(choice, name)| (*name, choice));
                let mut names = names.chain(also.iter().copied());
                names
                    .find(|(name, _)| name.eq_ignore_ascii_case(text))
                    .map(|(_, choice)| Value::Choice(choice))
            }
        };
        let value = value.ok_or_else(|| self.invalid(text))?;
        self.check(&value)?;
        Ok(value)
    }

    /// The value that `settings` holds.
    pub fn read(&self, settings: &Settings) -> Value {
        (self.read)(settings)
    }

    /// Stores `value` in `settings`, unless it is out of bounds or of the wrong kind. [`Settings::validate`] checks
    /// it against the other settings.
    pub fn write(&self, settings: &mut Settings, value: Value) -> Result<(), SettingsError> {
        self.check(&value)?;
        let shown = value.to_string();
        if (self.write)(settings, value) {
            Ok(())
        } else {
            Err(self.invalid(&shown))
        }
    }

    /// Describes the allowed values, as in "a number from 1 to 10".
    pub fn expected(&self) -> String {
        match self.kind {
            Kind::Bool { .. } => "yes or no".to_owned(),
            Kind::Number { min, max, memory: true, .. } => {
                format!("a number of bytes from {min} to {max}, units as in 64mb")
            }
            Kind::Number { min, max, .. } => format!("a number from {min} to {max}"),
            Kind::Text { syntax: Syntax::Any, .. } => "text without a zero byte".to_owned(),
            Kind::Text { syntax: Syntax::Word, .. } => "one word of printable ASCII".to_owned(),
            Kind::Text { syntax: Syntax::NotEmpty, .. } => "text that is not empty".to_owned(),
            Kind::Text { syntax: Syntax::OptionalAddress, .. } => {
                "host:port, as in 10.0.0.1:6379, db1.example.org:6379 or [::1]:6379".to_owned()
            }
            Kind::Text { syntax: Syntax::OptionalAnnounced, .. } => {
                "host:port where others reach this node, as in 10.0.0.1:6379, db1.example.org:6379 or [2001:db8::1]:6379"
                    .to_owned()
            }
            Kind::Text { syntax: Syntax::Addresses, .. } => {
                format!("up to {MAX_SEEDS} times host:port, separated by commas or blanks, as in db1:6379,10.0.0.2:6379")
            }
            Kind::Enum { names, .. } => format!("one of {}", names.join(", ")),
        }
    }

    fn check(&self, value: &Value) -> Result<(), SettingsError> {
        let valid = match (self.kind, value) {
            (Kind::Bool { .. }, Value::Bool(_)) => true,
            (Kind::Number { min, max, .. }, Value::Number(number)) => (min..=max).contains(number),
            (Kind::Text { syntax, .. }, Value::Text(text)) => {
                !text.contains('\0')
                    && match syntax {
                        Syntax::Any => true,
                        Syntax::NotEmpty => !text.is_empty(),
                        Syntax::Word => !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic()),
                        Syntax::OptionalAddress => text.is_empty() || HostPort::parse(text).is_ok(),
                        Syntax::Addresses => {
                            let addresses = address::list(text);
                            addresses.len() <= MAX_SEEDS
                                && addresses.iter().all(|address| HostPort::parse_announced(address).is_ok())
                        }
                        Syntax::OptionalAnnounced => {
                            text.is_empty() || HostPort::parse_announced(text).is_ok()
                        }
                    }
            }
            (Kind::Enum { names, .. }, Value::Choice(choice)) => *choice < names.len(),
            _ => false,
        };
        if valid {
            Ok(())
        } else {
            Err(self.invalid(&value.to_string()))
        }
    }

    fn invalid(&self, value: &str) -> SettingsError {
        let value = if self.hidden { "(hidden)".to_owned() } else { format!("'{}'", shortened(value)) };
        SettingsError::Invalid { name: self.name, value, expected: self.expected() }
    }
}

/// Escapes and shortens a user's text, so that an error can quote it in one line.
pub fn shortened(text: &str) -> String {
    const MAX_CHARS: usize = 64;
    let mut letters = text.escape_debug();
    let mut shown: String = letters.by_ref().take(MAX_CHARS).collect();
    if letters.next().is_some() {
        shown.push_str("..");
    }
    shown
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

    /// The user and password with which this node asks other nodes, if it has a password.
    pub fn credentials(&self) -> Option<(String, String)> {
        (!self.cluster_password.is_empty())
            .then(|| (self.cluster_user.clone(), self.cluster_password.clone()))
    }

    /// How long to wait for the local server or for a membership change: at least two election timeouts.
    pub fn server_patience_us(&self) -> u64 {
        (2 * self.election_timeout_ms).max(MIN_SERVER_PATIENCE_MS) * 1000
    }

    /// Checks that the values are valid together.
    pub fn validate(&self) -> Result<(), SettingsError> {
        for setting in SETTINGS {
            setting.check(&setting.read(self))?;
        }
        if !self.persist && self.id != 0 {
            return Err(SettingsError::IdInMemory { id: self.id });
        }
        if self.election_timeout_ms <= self.request_timeout_ms.saturating_mul(2) {
            return Err(SettingsError::ElectionTimeoutTooShort {
                election_timeout_ms: self.election_timeout_ms,
                request_timeout_ms: self.request_timeout_ms,
            });
        }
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

fn parse_digits(text: &str) -> Option<u64> {
    // `u64::from_str` would also take a leading plus sign.
    if text.is_empty() || !text.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    text.parse().ok()
}

/// A number of bytes in Redis' notation: `k m g` are powers of 1000, `kb mb gb` powers of 1024, `b` bytes.
fn parse_memory(text: &str) -> Option<u64> {
    let digits = text.bytes().take_while(u8::is_ascii_digit).count();
    let (number, unit) = text.split_at(digits);
    let factor: u64 = match unit.to_ascii_lowercase().as_str() {
        "" | "b" => 1,
        "k" => 1000,
        "kb" => 1 << 10,
        "m" => 1000 * 1000,
        "mb" => 1 << 20,
        "g" => 1000 * 1000 * 1000,
        "gb" => 1 << 30,
        _ => return None,
    };
    parse_digits(number)?.checked_mul(factor)
}

/// Converts the type of a field to and from a [`Value`].
trait Field: Sized {
    fn to_value(&self) -> Value;
    fn from_value(value: Value) -> Option<Self>;
}

impl Field for bool {
    fn to_value(&self) -> Value {
        Value::Bool(*self)
    }
    fn from_value(value: Value) -> Option<Self> {
        match value {
            Value::Bool(value) => Some(value),
            _ => None,
        }
    }
}

impl Field for u64 {
    fn to_value(&self) -> Value {
        Value::Number(*self)
    }
    fn from_value(value: Value) -> Option<Self> {
        match value {
            Value::Number(value) => Some(value),
            _ => None,
        }
    }
}

impl Field for String {
    fn to_value(&self) -> Value {
        Value::Text(self.clone())
    }
    fn from_value(value: Value) -> Option<Self> {
        match value {
            Value::Text(value) => Some(value),
            _ => None,
        }
    }
}

/// Names of an enum setting, in the order of the enum's variants.
trait Choices: Copy + PartialEq + 'static {
    const VARIANTS: &'static [Self];
}

impl Choices for LogLevel {
    const VARIANTS: &'static [Self] =
        &[LogLevel::Debug, LogLevel::Verbose, LogLevel::Notice, LogLevel::Warning];
}

impl Choices for Trace {
    const VARIANTS: &'static [Self] = &[Trace::Off, Trace::On];
}

impl Choices for SentinelClients {
    const VARIANTS: &'static [Self] = &[Self::Auto, Self::None, Self::Some, Self::All];
}

impl<T: Choices> Field for T {
    fn to_value(&self) -> Value {
        let choice = T::VARIANTS.iter().position(|variant| variant == self);
        Value::Choice(choice.expect("every variant of an enum setting is listed in VARIANTS"))
    }
    fn from_value(value: Value) -> Option<Self> {
        match value {
            Value::Choice(choice) => T::VARIANTS.get(choice).copied(),
            _ => None,
        }
    }
}

const fn switch(default: bool) -> Kind {
    Kind::Bool { default }
}

const fn number(default: u64, min: u64, max: u64) -> Kind {
    Kind::Number { default, min, max, memory: false }
}

const fn bytes(default: u64, min: u64, max: u64) -> Kind {
    Kind::Number { default, min, max, memory: true }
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
const MAX_SEEDS: usize = 64;
const HOUR_MS: u64 = 3_600_000;
const ELECTION_TIMEOUT_MS: u64 = 400;
/// The default of former releases.
const LONG_ELECTION_TIMEOUT_MS: u64 = 1000;
/// On a busy machine a server can take this long for a few milliseconds of work, however short the election timeout
/// is.
const MIN_SERVER_PATIENCE_MS: u64 = 2000;

/// One line per setting: documentation, field, type, name, what it accepts, flags.
macro_rules! settings {
    ($($(#[doc = $about:literal])+ $field:ident: $type:ty, $name:literal, $kind:expr $(, $flag:ident)*;)+) => {
        /// All settings of a node. See docs/reference.md for what each does.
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
    /// The nodes through which a node outside any cluster joins one by itself, or forms one.
    seeds: String, "seeds", text("", Syntax::Addresses);
    /// How many of the seeds must agree to form a new cluster; 0 = they never do.
    bootstrap: u64, "bootstrap", number(0, 0, MAX_SEEDS as u64);
    /// A port on which servers outside the cluster replicate its committed data; 0 = none.
    replication_port: u64, "replication-port", number(0, 0, 65535), immutable;
    /// Directory of the log, relative to the server's `dir`.
    log_filename: String, "log-filename", text("raftlog", Syntax::NotEmpty), immutable;
    /// Whether an entry counts as written only after it was synced to the disk.
    log_fsync: bool, "log-fsync", switch(true);
    /// `false` = the log lives in memory and the node comes back as a new member.
    persist: bool, "persist", switch(true), immutable;
    /// Snapshot and purge beyond this size.
    log_max_file_bytes: u64, "log-max-file-size", bytes(128_000_000, 4 * KIB, i64::MAX as u64);
    /// Bytes of entries that are kept although a snapshot covers them.
    log_keep_bytes: u64, "log-keep-size", bytes(0, 0, i64::MAX as u64);
    /// Size of one file of the log.
    log_segment_bytes: u64, "log-segment-size", bytes(64 * MIB, 64 * KIB, GIB), immutable;
    /// Bytes of the log read and checked in the background each second; 0 = none.
    log_scrub_bytes_per_s: u64, "log-scrub-rate", bytes(4 * MIB, 0, GIB);
    /// How often the datasets of all nodes are compared, in seconds; 0 = only on request.
    digest_interval_secs: u64, "digest-interval", number(3600, 0, 31_536_000);
    /// Recent entries kept at hand for followers.
    log_max_cache_bytes: u64, "log-max-cache-size", bytes(64_000_000, 0, i64::MAX as u64);
    /// A follower that hears nothing from its leader for 1x..1.1x this long stands for election.
    election_timeout_ms: u64, "election-timeout", number(ELECTION_TIMEOUT_MS, 3, HOUR_MS);
    /// Period of heartbeats.
    request_timeout_ms: u64, "request-timeout", number(100, 1, HOUR_MS);
    /// How long opening a connection to a peer may take.
    connection_timeout_ms: u64, "connection-timeout", number(3000, 1, HOUR_MS);
    /// How long `RAFT.CLUSTER JOIN` goes on trying.
    join_timeout_ms: u64, "join-timeout", number(120_000, 1, 24 * HOUR_MS);
    /// How long a member may take to answer a joiner, in addition to `connection-timeout`.
    response_timeout_ms: u64, "response-timeout", number(1000, 1, HOUR_MS);
    /// Pause between two attempts to reach a peer.
    reconnect_interval_ms: u64, "reconnect-interval", number(100, 1, HOUR_MS);
    /// Window to one peer: messages with entries in flight.
    append_req_max_count: u64, "append-req-max-count", number(8, 1, 1024);
    /// Most bytes of entries in one message (a single entry may exceed it).
    append_req_max_bytes: u64, "append-req-max-size", bytes(2 * MIB, KIB, GIB);
    /// Window to one peer: snapshot chunks in flight.
    snapshot_req_max_count: u64, "snapshot-req-max-count", number(32, 1, MAX_SNAPSHOT_PARTS);
    /// Length of one snapshot chunk.
    snapshot_req_max_bytes: u64, "snapshot-req-max-size", bytes(64 * KIB, KIB, MAX_SNAPSHOT_PART_BYTES);
    /// `false` = the leader answers reads from its own state: they may be stale.
    quorum_reads: bool, "quorum-reads", switch(true);
    /// `true` = the leader answers reads without a round while its lease holds (bounded clock drift assumed).
    read_lease: bool, "read-lease", switch(false);
    /// `true` = a follower forwards commands to the leader instead of answering `-MOVED`.
    follower_proxy: bool, "follower-proxy", switch(false);
    /// `RAFT.ONCE` remembers a command at least this long.
    once_retention_ms: u64, "once-retention-ms", number(600_000, 1, 24 * HOUR_MS);
    /// `RAFT.ONCE` refuses new commands while the records of one such period, in one database, take this much.
    once_max_bytes: u64, "once-max-size", bytes(64 * MIB, KIB, 64 * GIB);
    /// The name under which Sentinel clients ask for the leader.
    sentinel_name: String, "sentinel-name", text("mymaster", Syntax::Word);
    /// A port on which this node answers as a Sentinel only; 0 = none.
    sentinel_port: u64, "sentinel-port", number(0, 0, 65535), immutable;
    /// Decides how a node that does not lead treats connections that may be those of Sentinel clients.
    sentinel_clients: SentinelClients, "sentinel-clients", choice(0, &["auto", "none", "some", "all"], &[]);
    /// The value of `cluster_enabled` in `INFO`.
    info_cluster_enabled: bool, "info-cluster-enabled", switch(true);
    /// How long a data command waits for a leader before `-CLUSTERDOWN`.
    leader_wait_ms: u64, "leader-wait-ms", number(1500, 0, HOUR_MS);
    /// How long a hand-over may take. After that this node stays the leader, or shuts down without one.
    transfer_timeout_ms: u64, "transfer-timeout", number(2000, 100, HOUR_MS);
    /// A leader whose disk finishes nothing for this long hands over; 0 = never.
    disk_stall_limit_ms: u64, "disk-stall-limit", number(3000, 0, HOUR_MS);
    /// A leader whose main thread does not answer for this long hands over; 0 = never. The default is twice that of
    /// the server's `busy-reply-threshold`.
    main_stall_limit_ms: u64, "main-stall-limit", number(10_000, 0, HOUR_MS);
    /// `true` = the server skips logged commands that it cannot execute, so its dataset differs from the others'.
    skip_failing_commands: bool, "skip-failing-commands", switch(false);
    /// Commands that run locally and are never intercepted, separated by commas or blanks.
    ignored_commands: String, "ignored-commands", text("", Syntax::Any);
    /// User of the connection that asks to join.
    cluster_user: String, "cluster-user", text("default", Syntax::NotEmpty);
    /// Password of that user.
    cluster_password: String, "cluster-password", text("", Syntax::Any), hidden;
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
mod tests {
    use super::*;

    fn setting(name: &str) -> &'static Setting {
        Setting::find(name).unwrap_or_else(|| panic!("no setting {name}"))
    }

    #[test]
    fn defaults_are_those_of_the_documentation_and_valid_together() {
        let settings = Settings::default();
        assert_eq!(settings.validate(), Ok(()));
        assert_eq!((settings.election_timeout_ms, settings.request_timeout_ms), (400, 100));
        assert_eq!((settings.log_segment_bytes, settings.append_req_max_bytes), (64 << 20, 2 << 20));
        assert_eq!(settings.log_scrub_bytes_per_s, 4 << 20);
        assert_eq!((settings.loglevel, settings.trace), (LogLevel::Notice, Trace::Off));
        assert!(settings.persist && settings.log_fsync && settings.quorum_reads);
    }

    #[test]
    fn every_setting_reads_back_what_was_written() {
        for (position, setting) in SETTINGS.iter().enumerate() {
            let name = setting.name;
            assert!(SETTINGS[..position].iter().all(|other| other.name != name), "{name} is listed twice");
            let other = match setting.kind {
                Kind::Bool { default } => Value::Bool(!default),
                Kind::Number { default, min, max, .. } => {
                    Value::Number(if default == max { min } else { max })
                }
                Kind::Text { .. } => Value::Text("host:17".to_owned()),
                Kind::Enum { default, names, .. } => Value::Choice((default + 1) % names.len()),
            };
            let mut settings = Settings::default();
            assert_eq!(setting.read(&settings), setting.default_value(), "{name}");
            setting.write(&mut settings, other.clone()).unwrap();
            assert_eq!(setting.read(&settings), other, "{name}");
            setting.write(&mut settings, setting.default_value()).unwrap();
            assert_eq!(settings, Settings::default(), "{name} writes more than its own field");
        }
    }

    #[test]
    fn enum_names_match_their_variants() {
        for (text, level) in [("debug", LogLevel::Debug), ("WARNING", LogLevel::Warning)] {
            let mut settings = Settings::default();
            let value = setting("loglevel").parse(text).unwrap();
            setting("loglevel").write(&mut settings, value).unwrap();
            assert_eq!(settings.loglevel, level);
        }
        for setting in SETTINGS {
            if let Kind::Enum { names, .. } = setting.kind {
                let mut settings = Settings::default();
                for choice in 0..names.len() {
                    setting.write(&mut settings, Value::Choice(choice)).expect("a variant for every name");
                }
            }
        }
    }

    #[test]
    fn trace_is_switched_as_other_settings_are() {
        for (text, choice) in [("off", 0), ("on", 1), ("no", 0), ("YES", 1)] {
            assert_eq!(setting("trace").parse(text), Ok(Value::Choice(choice)), "{text}");
        }
    }

    #[test]
    fn what_stands_for_every_address_is_announced_to_nobody() {
        for name in ["addr", "peer-addr"] {
            for any in ["0.0.0.0:6379", "[::]:6379", "[::ffff:0.0.0.0]:6379"] {
                let message = setting(name).parse(any).unwrap_err().to_string();
                assert!(message.contains(any) && message.contains("as in 10.0.0.1:6379"), "{message}");
            }
        }
        assert!(setting("peer-listen").parse("0.0.0.0:16379").is_ok());
    }

    #[test]
    fn memory_units_are_those_of_redis() {
        let size = setting("log-max-file-size");
        for (text, bytes) in [
            ("64mb", 64 << 20),
            ("1GB", 1 << 30),
            ("5k", 5000),
            ("5kb", 5120),
            ("1m", 1_000_000),
            ("4096b", 4096),
        ] {
            assert_eq!(size.parse(text), Ok(Value::Number(bytes)), "{text}");
        }
        for text in ["", "mb", "1tb", "-1", "+1", "1.5gb", "4095", "99999999999gb", "64 mb", "0x40"] {
            assert!(size.parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn bad_values_are_refused_with_what_is_allowed() {
        for (name, text, message) in [
            (
                "request-timeout",
                "64mb",
                "request-timeout: '64mb' is not allowed, it must be a number from 1 to 3600000",
            ),
            ("log-fsync", "maybe", "log-fsync: 'maybe' is not allowed, it must be yes or no"),
            ("trace", "all", "trace: 'all' is not allowed, it must be one of off, on"),
            ("log-filename", "", "log-filename: '' is not allowed, it must be text that is not empty"),
            (
                "cluster-password",
                "sec\0ret",
                "cluster-password: (hidden) is not allowed, it must be text without a zero byte",
            ),
        ] {
            assert_eq!(setting(name).parse(text).unwrap_err().to_string(), message);
        }
        let message = setting("addr").parse("local\nhost").unwrap_err().to_string();
        assert!(
            message.starts_with("addr: 'local\\nhost' is not allowed, it must be host:port"),
            "{message}"
        );
    }

    #[test]
    fn a_hostile_value_gives_one_short_line() {
        for hostile in ["x".repeat(1 << 20), "\u{1}\r\n".repeat(30)] {
            for name in ["addr", "persist", "id", "log-max-file-size", "loglevel"] {
                let error = setting(name).parse(&hostile).unwrap_err().to_string();
                assert!(error.len() < 300 && !error.contains('\n') && error.contains(".."), "{error}");
            }
        }
        assert_eq!(shortened("as it is"), "as it is");
    }

    #[test]
    fn a_value_of_another_kind_is_refused() {
        let mut settings = Settings::default();
        assert!(setting("id").write(&mut settings, Value::Bool(true)).is_err());
        assert!(setting("trace").write(&mut settings, Value::Choice(2)).is_err());
        assert_eq!(settings, Settings::default());
    }

    #[test]
    fn the_election_timeout_must_be_more_than_twice_the_request_timeout() {
        let mut settings =
            Settings { election_timeout_ms: 400, request_timeout_ms: 200, ..Settings::default() };
        assert_eq!(
            settings.validate(),
            Err(SettingsError::ElectionTimeoutTooShort { election_timeout_ms: 400, request_timeout_ms: 200 })
        );
        settings.election_timeout_ms = 401;
        assert_eq!(settings.validate(), Ok(()));
    }

    #[test]
    fn rare_heartbeats_alone_are_valid_as_in_former_releases() {
        for (request_timeout_ms, election_timeout_ms) in [(199, 400), (200, 1000), (499, 1000)] {
            let mut settings = Settings { request_timeout_ms, ..Settings::default() };
            settings.adapt_defaults();
            assert_eq!((settings.election_timeout_ms, settings.validate()), (election_timeout_ms, Ok(())));
        }
        let mut settings =
            Settings { request_timeout_ms: 200, election_timeout_ms: 399, ..Settings::default() };
        settings.adapt_defaults();
        assert!(settings.validate().is_err(), "somebody has set it");
    }

    #[test]
    fn secrets_are_not_shown() {
        let settings = Settings { cluster_password: "hunter2".to_owned(), ..Settings::default() };
        let shown = format!("{settings:?}");
        assert!(shown.contains(r#""cluster-password": "(hidden)""#) && !shown.contains("hunter2"), "{shown}");
        assert!(shown.contains(r#""loglevel": "notice""#), "{shown}");
    }

    #[test]
    fn a_log_in_memory_has_no_id_of_its_own() {
        let settings = Settings { persist: false, ..Settings::default() };
        assert_eq!(settings.validate(), Ok(()));
        let settings = Settings { id: 7, ..settings };
        assert_eq!(settings.validate(), Err(SettingsError::IdInMemory { id: 7 }));
    }

    #[test]
    fn values_assigned_past_the_checks_are_found() {
        let settings = Settings { addr: "nowhere".to_owned(), ..Settings::default() };
        assert!(matches!(settings.validate(), Err(SettingsError::Invalid { name: "addr", .. })));
    }
}
