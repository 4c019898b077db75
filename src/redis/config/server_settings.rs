//! The server settings that the module controls while it runs, and those with which it refuses to load.

use crate::redis::config::{descriptors, module_settings, removed, tls};
use crate::redis::sys::api::Ctx;
use crate::redis::sys::internals::notifications;
use crate::redis::sys::probes;
use crate::redis::sys::process::{crash, signals};
use redisraft_config::server_defaults::is_default;
use redisraft_config::{output_limit, reviewed_settings};
use redisraft_frontend::gateways::{SHUTDOWN_SETTINGS, member_settings, without_save};
use redisraft_model::server::version::Kind;
use redisraft_storage::snapshot::plain_compression;
use std::ffi::CStr;
use std::fs;
use std::path::Path;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

const PING_PERIOD: &str = "repl-ping-replica-period";
const NO_PINGS: &str = "3600";
/// This setting keeps any value that compresses only single strings.
const COMPRESSION: &str = "rdbcompression";
/// The value of this setting lists all client classes.
const LIMIT: &str = output_limit::SETTING;

/// Name, value, reason. See docs/server-settings.md.
const OWNED: &[(&str, &str, &str)] = &[
    ("save", "", "the module makes its own snapshots, at exact positions of the log"),
    ("repl-backlog-ttl", "0", "the backlog stays while there is no link"),
    (LIMIT, "replica 0 0 0", "the capture link is bounded by the clients that are held"),
    (
        "maxmemory-clients",
        "0",
        "a held client cannot be evicted at once, so the server would evict all others",
    ),
    ("repl-diskless-load", "on-empty-db", "no second copy of a snapshot on disk"),
    (PING_PERIOD, NO_PINGS, "the raft thread sends its own pings"),
    ("repl-timeout", "60", "both local links have traffic every second"),
    ("shutdown-timeout", "0", "waiting for the capture link is needless, and would pause writes"),
    ("min-replicas-to-write", "0", "Raft counts replicas, not the server"),
    ("replica-read-only", "yes", "nothing but the feed writes on a follower"),
    ("propagation-error-behavior", "ignore", "the module finds a command that fails, and mends its keys"),
    ("replica-serve-stale-data", "yes", "the module itself decides what a follower answers"),
    ("replica-ignore-maxmemory", "yes", "evictions come from the leader"),
    ("import-mode", "no", "followers would show expired keys that the leader hides"),
    (
        "tls-replication",
        "no",
        "it would only apply to the feed, which stays inside this process. Replication is encrypted by raft.tls-enabled",
    ),
    ("appendonly", "no", "the raft log takes its place"),
];

/// Any reply that an I/O thread writes before the end of the turn must be kept, and be sent by the main thread.
const WITH_THREADS: (&str, &str, &str) =
    ("appendfsync", "always", "I/O threads then get replies only at the end of a turn");
static HAS_THREADS: AtomicBool = AtomicBool::new(false);
static IS_REDIS: AtomicBool = AtomicBool::new(false);

/// 0 without a limit.
static OUTPUT_LIMIT: AtomicUsize = AtomicUsize::new(0);

/// The lower of the hard and the soft limit on the output of normal clients, in bytes.
#[inline]
pub fn output_limit() -> Option<usize> {
    Some(OUTPUT_LIMIT.load(Ordering::Relaxed)).filter(|bytes| *bytes > 0)
}

pub fn read_output_limit(ctx: &Ctx) {
    let limit = output_limit::of_normal_clients(&ctx.config_get(LIMIT).unwrap_or_default());
    OUTPUT_LIMIT.store(limit.unwrap_or(0), Ordering::Relaxed);
}

pub fn has_threads() -> bool {
    HAS_THREADS.load(Ordering::Relaxed)
}

/// Since Redis 8.4 an I/O thread finds the keys of a command. If it calls a module for that, it changes the main thread's
/// count of nested commands without a lock, and the server fails an assertion. Older versions are treated alike.
pub fn threads_find_keys() -> bool {
    has_threads() && IS_REDIS.load(Ordering::Relaxed)
}

/// The settings that the module controls from its load on, even outside a cluster. The memory test would also keep a
/// crashed server alive for seconds.
const OWNED_FROM_LOAD: &[(&str, &str, &str)] = &[
    (
        "crash-memcheck-enabled",
        "no",
        "the test writes over memory that threads of the module are using (redis-server --test-memory tests it as well)",
    ),
    (COMPRESSION, "yes", "a snapshot that is compressed as a whole cannot be verified or labelled"),
];

/// Where the server listened when the module was loaded.
static LISTENING: OnceLock<Vec<(&str, String)>> = OnceLock::new();
const AS_AT_START: &str = "its addresses are known to the cluster, and to the module's own link: change them in the configuration \
                           file, and start the node anew";

/// The settings that the module controls in a cluster: name, value, reason.
pub fn owned() -> impl Iterator<Item = (&'static str, &'static str, &'static str)> {
    // A gateway's address is known only to its programs, and it passes that address on when another process replaces it.
    let is_free = |name: &str| name == "bind" && module_settings::current().gateway;
    let listening = LISTENING.get().into_iter().flatten().filter(move |(name, _)| !is_free(name));
    let listening = listening.map(|(name, value)| (*name, value.as_str(), AS_AT_START));
    let threads = has_threads().then_some(WITH_THREADS);
    OWNED.iter().copied().chain(threads).chain(listening).chain(removed::owned_settings())
}

/// Reports which of a user's settings are newer than the module. Only an unchecked server has such settings.
pub fn report_unreviewed<'n>(is_checked: bool, given: impl Iterator<Item = &'n str>) {
    if let Some(warning) = (!is_checked).then(|| reviewed_settings::warning(given)).flatten() {
        probes::degrade("settings", warning);
    }
}

/// Applies the owned settings. Called when the node first follows a cluster's log.
pub fn take_over(ctx: &Ctx) {
    let kept = KEEPS.swap(true, Ordering::Relaxed);
    for (name, value, reason) in owned() {
        replace(ctx, name, value, reason);
    }
    keep_gateway_from_saving(ctx);
    KEEPS.store(kept, Ordering::Relaxed);
    descriptors::reserve(ctx);
}

/// Enforces an owned setting for the first time, with a warning if the user has chosen another value.
fn replace(ctx: &Ctx, name: &str, value: &str, reason: &str) {
    let former = ctx.config_get(name).unwrap_or_default();
    if let Some(value) = own(ctx, name, value, reason) {
        tell_replaced(name, &former, value, reason);
    }
}

/// Logs that the module has put `value` in place of `former`. A default of the server needs no warning.
pub fn tell_replaced(name: &str, former: &str, value: &str, reason: &str) {
    let level = if is_default(name, former) { log::Level::Debug } else { log::Level::Warn };
    log::log!(level, "the module has changed {name} from '{former}' to '{value}': {reason}");
}

fn keep_gateway_from_saving(ctx: &Ctx) {
    const REASON: &str = "a gateway has no dataset, and would not start beside a dump";
    for name in SHUTDOWN_SETTINGS.into_iter().filter(|_| module_settings::current().gateway) {
        let options = without_save(&ctx.config_get(name).unwrap_or_default());
        if let Some(value) = own(ctx, name, &options, REASON) {
            log::warn!("{name} is '{value}': {REASON}");
        }
    }
}

/// Enforces one owned setting. Returns the new value if the setting had another.
fn own<'v>(ctx: &Ctx, name: &str, value: &'v str, reason: &str) -> Option<&'v str> {
    // Not every server has every setting, for example one built without TLS.
    let current = ctx.config_get(name).ok()?;
    let is_set = match name {
        LIMIT => ["slave 0 0 0", "replica 0 0 0"].iter().any(|limit| current.contains(limit)),
        COMPRESSION => plain_compression(&current) == current,
        _ => current == value,
    };
    if is_set {
        return None;
    }
    set(ctx, name, value, reason);
    if name == "appendonly" {
        remove_unfinished_append_file(ctx);
    }
    Some(value)
}

/// A server leaves this file behind if `appendonly` is turned off before its first rewrite has ended.
fn remove_unfinished_append_file(ctx: &Ctx) {
    if let (Ok(directory), Ok(name)) = (ctx.config_get("appenddirname"), ctx.config_get("appendfilename")) {
        // The directory stays if it has other files.
        let file = Path::new(&directory).join(format!("temp-{name}.incr"));
        let _ = fs::remove_file(file).and_then(|()| fs::remove_dir(&directory));
    }
}

/// The longest replication backlog of a leader, in bytes.
const LONG_BACKLOG: u64 = 16 << 20;
/// A leader's backlog is at most `maxmemory` divided by this, because the server counts it as used memory.
const PART_OF_MEMORY: u64 = 16;

/// Sizes the replication backlog. On a leader the capture link resumes from it after a disconnect; on a follower it is
/// unused.
pub fn size_backlog(ctx: &Ctx, leads: bool) {
    let number = |name| ctx.config_get(name).ok().and_then(|text| text.parse::<u64>().ok());
    let long = number("maxmemory")
        .filter(|limit| *limit > 0)
        .map_or(LONG_BACKLOG, |limit| LONG_BACKLOG.min(limit / PART_OF_MEMORY));
    let (bytes, reason) = match leads {
        true => (long, "it only lets a cut local link resume, as nodes catch up from the raft log"),
        false => (1 << 20, "nobody replicates from a follower"),
    };
    let former = number(BACKLOG).unwrap_or(bytes);
    set(ctx, BACKLOG, &bytes.to_string(), reason);
    // The server raises a small value. `CONFIG REWRITE` may have saved a leader's.
    let own = OWN_BACKLOG.swap(number(BACKLOG).unwrap_or(bytes), Ordering::Relaxed);
    if ![own, long, bytes].contains(&former) {
        tell_replaced(BACKLOG, &former.to_string(), &bytes.to_string(), reason);
    }
}

/// The size that the module has last given the backlog.
static OWN_BACKLOG: AtomicU64 = AtomicU64::new(0);
const BACKLOG: &str = "repl-backlog-size";

/// Applies [`OWNED_FROM_LOAD`].
pub fn take_at_load(ctx: &Ctx) {
    KEEPS.store(true, Ordering::Relaxed);
    for (name, value, reason) in OWNED_FROM_LOAD {
        replace(ctx, name, value, reason);
    }
    KEEPS.store(false, Ordering::Relaxed);
}

/// Set while the module itself changes settings, so that [`changed`] does not react to them.
static KEEPS: AtomicBool = AtomicBool::new(false);

/// Called after every `CONFIG SET`, including the module's own. `leads` is `None` outside a cluster.
pub fn changed(ctx: &Ctx, names: &[&CStr], leads: Option<bool>) {
    if names.contains(&c"crash-log-enabled") {
        signals::install_again();
        crash::install();
    }
    if KEEPS.swap(true, Ordering::Relaxed) {
        return;
    }
    if is_among(LIMIT, names) {
        read_output_limit(ctx);
    }
    if is_among(tls::REPLICATION, names) {
        tls::note_replication_setting(ctx);
    }
    for (name, value, reason) in OWNED_FROM_LOAD.iter().filter(|(name, ..)| is_among(name, names)) {
        if let Some(value) = own(ctx, name, value, reason) {
            log::warn!("{name} is '{value}' while this module is loaded: {reason}");
        }
    }
    if let Some(leads) = leads {
        keep_for_cluster(ctx, leads, names);
    }
    KEEPS.store(false, Ordering::Relaxed);
}

/// Warns of each of these settings that a client has changed on a gateway in vain.
pub fn warn_on_gateway(names: &[&CStr]) {
    let names = names.iter().filter(|_| !KEEPS.load(Ordering::Relaxed));
    names
        .filter_map(|name| member_settings::warning(&name.to_string_lossy()))
        .for_each(|line| log::warn!("{line}"));
}

/// Restores the owned settings, and updates the limits that depend on the changed settings `names`.
fn keep_for_cluster(ctx: &Ctx, leads: bool, names: &[&CStr]) {
    let changed = |wanted: &CStr| names.contains(&wanted);
    if changed(c"maxmemory") && leads {
        size_backlog(ctx, true);
    }
    if SHUTDOWN_SETTINGS.iter().any(|name| is_among(name, names)) {
        keep_gateway_from_saving(ctx);
    }
    if changed(c"maxclients") {
        descriptors::reserve(ctx);
    }
    for (name, value, reason) in owned().filter(|(name, ..)| is_among(name, names)) {
        if let Some(value) = own(ctx, name, value, reason) {
            log::warn!("{name} is '{value}' while this node is in a cluster: {reason}");
        }
    }
}

/// Whether the setting is among `changed`, where its older name has "slave" for "replica".
fn is_among(name: &str, changed: &[&CStr]) -> bool {
    changed.iter().any(|other| other.to_string_lossy().replace("slave", "replica") == name)
}

fn set(ctx: &Ctx, name: &str, value: &str, reason: &str) {
    if let Err(error) = ctx.call(&["CONFIG", "SET", name, value]) {
        let problem = format!("cannot set {name} to '{value}' ({reason}): {error}");
        // Without one of these a dataset may differ from the log. With `tls-replication` it only never arrives.
        assert!(name == "tls-replication" || OWNED.iter().all(|(owned, ..)| *owned != name), "{problem}");
        log::warn!("{problem}");
    }
}

/// Ends the replication that the configuration asks for, or returns an error if the user may have meant it.
pub fn drop_master(ctx: &Ctx, is_member: bool) -> Result<(), String> {
    let master = ctx.config_get("replicaof")?;
    if master.is_empty() {
        return Ok(());
    }
    // `CONFIG REWRITE` saves the module's own master, and the source of an import.
    let is_feed = master.starts_with("127.0.0.1 ") && ctx.config_get(PING_PERIOD)? == NO_PINGS;
    match (is_feed, is_member) {
        (true, _) => {}
        (false, true) => log::warn!("replicaof {master} is ignored, as this node has a log: remove it from the configuration"),
        (false, false) if module_settings::current().gateway => return Err(format!(
            "replicaof is {master}, but a gateway has no dataset: remove it from the configuration, and name members in raft.seeds"
        )),
        (false, false) => return Err(
            "replicaof is set: replication is managed by raft; remove it from the configuration. To copy a live server before RAFT.CLUSTER INIT, send the command REPLICAOF".into()
        ),
    }
    ctx.call(&["REPLICAOF", "NO", "ONE"]).map(drop)
}

/// Returns an error if the server's settings do not allow the module to run. Also records where the server listens,
/// and where it keeps `notify-keyspace-events`.
pub fn check(ctx: &Ctx) -> Result<(), String> {
    let is = |name: &str, value: &str| -> Result<bool, String> { Ok(ctx.config_get(name)? == value) };
    if is("cluster-enabled", "yes")? {
        return Err(
            "cluster-enabled is yes: raft is a cluster of its own; remove it from the configuration".into()
        );
    }
    if is("appendonly", "yes")? {
        return Err("appendonly is yes: the raft log takes its place, and a gateway stores nothing. If this server has data \
                    that a new cluster is to begin with, start it without the module first, and end it by SHUTDOWN SAVE. Then \
                    set appendonly no, and start it with the module"
            .into());
    }
    HAS_THREADS.store(!is("io-threads", "1")?, Ordering::Relaxed);
    IS_REDIS.store(
        crate::redis::sys::api::info::release(ctx).is_some_and(|server| server.kind == Kind::Redis),
        Ordering::Relaxed,
    );
    let mut listening = vec![("port", ctx.config_get("port")?), ("bind", ctx.config_get("bind")?)];
    // A server built without TLS has no `tls-port`.
    listening.extend(ctx.config_get("tls-port").map(|port| ("tls-port", port)));
    LISTENING.get_or_init(|| listening);
    tls::note_replication_setting(ctx);
    notifications::find(ctx)
}
