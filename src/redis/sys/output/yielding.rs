//! Makes the server enter its event loop in the middle of a command, for the self-test.

use super::is_yielding;
use crate::redis::sys::api::{Ctx, api, timers};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

const THRESHOLD: &str = "busy-reply-threshold";
static IS_SEEN: AtomicBool = AtomicBool::new(false);

/// Yields once, and returns whether [`is_yielding`] has told so. The server postpones other clients' commands meanwhile.
pub fn is_seen(ctx: &Ctx) -> bool {
    let Ok(threshold) = ctx.config_get(THRESHOLD) else { return false };
    let set = |value: &str| ctx.call(&["CONFIG", "SET", THRESHOLD, value]).is_ok();
    // A context may first yield after the threshold that was in force when it was made.
    let is_set = set("0");
    // SAFETY: a context that nothing else uses, and that is freed once.
    let is_restored = unsafe {
        let impatient = api!(RedisModule_GetDetachedThreadSafeContext)(ctx.pointer());
        let is_restored = set(&threshold);
        IS_SEEN.store(false, Relaxed);
        timers::next_turn(|| IS_SEEN.store(is_yielding(), Relaxed));
        api!(RedisModule_Yield)(impatient, 0, std::ptr::null());
        api!(RedisModule_FreeThreadSafeContext)(impatient);
        is_restored
    };
    is_set && is_restored && IS_SEEN.load(Relaxed)
}
