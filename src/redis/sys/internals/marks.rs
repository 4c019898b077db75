//! Writes the gate's marks into the server's replication stream.
//!
//! `RedisModule_Replicate` counts as a change of the dataset, ends the server during `CLIENT PAUSE`, and takes effect only after
//! the callback. So a mark takes the way of the server's own pings to its replicas, by functions outside the module API.

use super::function;
use crate::redis::sys::api::{self, Ctx, OwnedStr, Str, lock};
use redis_module::raw::RedisModuleString;
use redisraft_frontend::gate::Mark;
use std::ffi::{CStr, c_int};
use std::sync::OnceLock;

type Step = unsafe extern "C" fn();
type Enter = unsafe extern "C" fn(sets_time: c_int, time_us: i64);
type FeedSlaves =
    unsafe extern "C" fn(replicas: *const usize, database: c_int, *mut *mut RedisModuleString, c_int);
type FeedReplicas = unsafe extern "C" fn(database: c_int, *mut *mut RedisModuleString, c_int);

/// An empty list of the server, which has six words. Redis asks its list of replicas only whether it is empty, and only if
/// there is no backlog.
static NO_REPLICAS: [usize; 16] = [0; 16];

enum Feed {
    Redis(FeedSlaves),
    Valkey(FeedReplicas),
}

struct Functions {
    /// Since Redis 7.2 effects are replicated only outside of any *execution unit*.
    unit: Option<(Step, Enter)>,
    /// Replicates the effects that have collected.
    replicate: Step,
    feed: Feed,
}

static FUNCTIONS: OnceLock<Functions> = OnceLock::new();

fn functions() -> &'static Functions {
    lock::assert_held();
    FUNCTIONS.get().expect("found at load")
}

/// Finds the server's functions at load.
pub fn find() -> Result<(), String> {
    // SAFETY: these are the signatures in all servers that export the names.
    let functions = unsafe {
        let (unit, replicate) = match api::is_since_7_2() {
            true => (
                Some((function(c"exitExecutionUnit")?, function(c"enterExecutionUnit")?)),
                c"postExecutionUnitOperations",
            ),
            false => (None, c"propagatePendingCommands"),
        };
        let feed = match function(c"replicationFeedReplicas") {
            Ok(feed) => Feed::Valkey(feed),
            Err(_) => Feed::Redis(function(c"replicationFeedSlaves")?),
        };
        Functions { unit, replicate: function(replicate)?, feed }
    };
    FUNCTIONS.get_or_init(|| functions);
    Ok(())
}

/// Puts the effects so far into the stream. To be called by the callback at the end of a turn.
pub fn flush_effects() {
    let Functions { unit, replicate, .. } = functions();
    // SAFETY: the server's main thread. The callback is the only execution unit, and is one again afterwards.
    unsafe {
        unit.iter().for_each(|(exit, _)| exit());
        replicate();
        unit.iter().for_each(|(_, enter)| enter(0, 0));
    }
}

/// Appends the mark to the stream. Call [`flush_effects`] first.
pub fn write(ctx: &Ctx, mark: Mark) {
    write_in(ctx.selected_database(), mark);
}

/// The server puts no `SELECT` before a command in this database. On Redis 7.0 that holds only right after a promotion.
const NO_DATABASE: c_int = -1;

/// Appends a mark right after a promotion.
pub fn write_first(mark: Mark) {
    write_in(NO_DATABASE, mark);
}

fn write_in(database: c_int, mark: Mark) {
    feed(database, b"RAFT.MARK", &mark.words());
}

/// Appends another command that only the capture reads. No effects may be waiting for the stream.
pub fn write_command(ctx: &Ctx, name: &CStr, arguments: &[String]) {
    feed(ctx.selected_database(), name.to_bytes(), arguments);
}

/// Appends such a command at once, ahead of the effects that are waiting.
pub fn write_note(database: c_int, name: &CStr, arguments: &[String]) {
    feed(database, name.to_bytes(), arguments);
}

/// Appends receipts. No effects may be waiting for the stream.
pub fn write_ping(ctx: &Ctx, word: &[u8]) {
    feed(ctx.selected_database(), b"PING", &[word]);
}

fn feed(database: c_int, name: &[u8], arguments: &[impl AsRef<[u8]>]) {
    let words = [name].into_iter().chain(arguments.iter().map(AsRef::as_ref));
    let owned: Vec<OwnedStr> = words.map(OwnedStr::new).collect();
    let words = OwnedStr::borrow_all(&owned);
    let (argv, argc) = Str::vector(&words);
    // SAFETY: the server's main thread. The words are copied.
    unsafe {
        match functions().feed {
            Feed::Redis(feed) => feed(NO_REPLICAS.as_ptr(), database, argv, argc),
            Feed::Valkey(feed) => feed(database, argv, argc),
        }
    }
}
