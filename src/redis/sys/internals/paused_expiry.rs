//! Deletes the expired keys that clients have looked for during a pause of writes.
//!
//! A paused server hides such a key, but neither deletes it nor replicates a `DEL`. A follower, or the next leader, could then show
//! the key again. So the module lets the server expire these keys at the end of the turn, and the replies that have shown them as
//! gone wait for that to be committed. Keys that nobody reads stay until the pause ends.

use super::{function, marks};
use crate::redis::sys::api::{self, Ctx, Locked, OK, OwnedStr, Str, api};
use crate::redis::sys::probes;
use redis_module::raw::{self, RedisModuleCtx, RedisModuleString};
use std::cell::RefCell;
use std::ffi::{c_char, c_int};

/// The server's `PAUSE_ACTION_EXPIRE | PAUSE_ACTION_REPLICA` and `PAUSE_BY_CLIENT_COMMAND`, since Redis 7.2.
const EXPIRY_AND_REPLICATION: u32 = 1 << 2 | 1 << 4;
const BY_CLIENT_COMMAND: c_int = 0;

type PausedActions = unsafe extern "C" fn(mask: u32) -> u32;
/// Keeps the end of the pause if `end_ms` is earlier.
type PauseActions = unsafe extern "C" fn(purpose: c_int, end_ms: i64, actions: u32);

/// The databases and names of the keys that were not found in this turn.
static MISSED: Locked<RefCell<Vec<(i32, OwnedStr)>>> = Locked::new();

/// To be called before a command runs during a pause. A server that is never paused saves a callback for each missing key.
pub fn watch(ctx: &Ctx) {
    MISSED.get_or_init(|| {
        let events = raw::REDISMODULE_NOTIFY_KEY_MISS as c_int;
        // SAFETY: the callback is a function of this module, which is never unloaded.
        let result =
            unsafe { api!(RedisModule_SubscribeToKeyspaceEvents)(ctx.pointer(), events, Some(on_miss)) };
        assert_eq!(result, OK, "a subscription cannot fail");
        RefCell::default()
    });
}

/// To be called at the end of a turn, before its batch is closed.
pub fn end_turn(ctx: &Ctx, is_gate_open: bool) {
    let take = || MISSED.get().map(RefCell::take).unwrap_or_default();
    let missed = take();
    if missed.is_empty() || !is_gate_open {
        return;
    }
    let look_up = || {
        for (database, key) in &missed {
            ctx.kind_of(*database, key);
        }
        marks::flush_effects();
    };
    let loss = "keys that expire during CLIENT PAUSE stay on the other nodes until it ends";
    probes::probe("expiry_in_pause", loss, || with_expiry(look_up));
    take();
}

/// Runs `work` while the server may expire keys and replicate that. Clients stay paused.
fn with_expiry(work: impl FnOnce()) -> Result<(), String> {
    // SAFETY: the server's main thread, outside of any command. These are the signatures in all servers that export the names.
    unsafe {
        let paused = function::<PausedActions>(c"isPausedActions")?(u32::MAX);
        let pause = function::<PauseActions>(c"pauseActions")?;
        pause(BY_CLIENT_COMMAND, 0, paused & !EXPIRY_AND_REPLICATION);
        work();
        pause(BY_CLIENT_COMMAND, 0, paused);
    }
    Ok(())
}

/// # Safety
/// The server calls this for a keyspace event, while it holds its global lock.
unsafe extern "C" fn on_miss(
    ctx: *mut RedisModuleCtx,
    _: c_int,
    _: *const c_char,
    key: *mut RedisModuleString,
) -> c_int {
    let ctx = Ctx::enter(ctx);
    if let Some(missed) = MISSED.get().filter(|_| api::is_paused()) {
        missed.borrow_mut().push((ctx.selected_database(), OwnedStr::new(Str::at(key).bytes())));
    }
    OK
}
