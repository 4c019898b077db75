//! Writes the gate's marks into the server's replication stream.
//!
//! `RedisModule_Replicate` counts as a change of the dataset, and ends the server during `CLIENT PAUSE`. So since Redis 7.2 a mark
//! takes the way of the server's own pings to its replicas, by functions outside the module API. A server that does not export them
//! gets the mark through the API.

use super::ffi::{self, Context, OwnedText, Text};
use super::symbols::symbol;
use crate::server::gate::Mark;
use std::ffi::{c_int, c_void};
use std::mem::transmute;
use std::sync::OnceLock;

type Step = unsafe extern "C" fn();
type Enter = unsafe extern "C" fn(sets_time: c_int, time_us: i64);
type NewList = unsafe extern "C" fn() -> usize;
type FeedSlaves = unsafe extern "C" fn(replicas: usize, database: c_int, *const Text, c_int);
type FeedReplicas = unsafe extern "C" fn(database: c_int, *const Text, c_int);

enum Feed {
    /// Redis asks this list only whether it is empty, and only if there is no backlog.
    Redis(FeedSlaves, usize),
    Valkey(FeedReplicas),
}

struct Functions {
    exit_unit: Step,
    /// Replicates the effects that have collected in an execution unit, once that is over.
    finish_unit: Step,
    enter_unit: Enter,
    feed: Feed,
}

fn functions() -> Option<&'static Functions> {
    static FOUND: OnceLock<Option<Functions>> = OnceLock::new();
    FOUND.get_or_init(|| find().ok()).as_ref()
}

fn find() -> Result<Functions, String> {
    // SAFETY: these are the signatures in all servers that export the names. The list is never freed.
    unsafe {
        Ok(Functions {
            exit_unit: transmute::<*mut c_void, Step>(symbol(c"exitExecutionUnit")?),
            finish_unit: transmute::<*mut c_void, Step>(symbol(c"postExecutionUnitOperations")?),
            enter_unit: transmute::<*mut c_void, Enter>(symbol(c"enterExecutionUnit")?),
            feed: match symbol(c"replicationFeedReplicas") {
                Ok(feed) => Feed::Valkey(transmute::<*mut c_void, FeedReplicas>(feed)),
                Err(_) => Feed::Redis(
                    transmute::<*mut c_void, FeedSlaves>(symbol(c"replicationFeedSlaves")?),
                    transmute::<*mut c_void, NewList>(symbol(c"listCreate")?)(),
                ),
            },
        })
    }
}

/// Whether a mark may be written while clients are paused.
pub fn survive_pauses() -> bool {
    functions().is_some()
}

/// Puts the effects so far into the stream. To be called by the callback at the end of a turn.
pub fn flush_effects() {
    let Some(functions) = functions() else { return };
    // SAFETY: the server's main thread. The callback is the only execution unit, and is one again afterwards.
    unsafe {
        (functions.exit_unit)();
        (functions.finish_unit)();
        (functions.enter_unit)(0, 0);
    }
}

/// Appends the mark behind all effects so far. `ctx` must be that of the callback at the end of a turn.
pub fn write(ctx: Context, mark: Mark) {
    let numbers = mark.words();
    let words = ["RAFT.MARK"].into_iter().chain(numbers.iter().map(String::as_str));
    let owned: Vec<OwnedText> = words.map(|word| OwnedText::new(word.as_bytes())).collect();
    let words: Vec<Text> = owned.iter().map(|word| word.0).collect();
    let Some(functions) = functions() else { return ffi::replicate(ctx, c"RAFT.MARK", &words[1..]) };
    let database = ffi::selected_database(ctx);
    // SAFETY: the server's main thread. The callback is the only execution unit, and is one again afterwards. The words are copied.
    unsafe {
        (functions.exit_unit)();
        (functions.finish_unit)();
        match functions.feed {
            Feed::Redis(feed, replicas) => feed(replicas, database, words.as_ptr(), words.len() as c_int),
            Feed::Valkey(feed) => feed(database, words.as_ptr(), words.len() as c_int),
        }
        (functions.enter_unit)(0, 0);
    }
}
