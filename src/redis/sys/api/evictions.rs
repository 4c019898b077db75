//! Counts evicted keys. The count in `INFO` would not do, as `CONFIG RESETSTAT` clears it.

use super::{Ctx, OK};
use redis_module::raw::{self, RedisModuleCtx, RedisModuleString};
use std::ffi::{c_char, c_int};
use std::sync::Once;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

static COUNT: AtomicU64 = AtomicU64::new(0);

/// The keys that were evicted since the first call. Until then no write pays for a subscriber.
pub fn count(ctx: &Ctx) -> u64 {
    static SUBSCRIPTION: Once = Once::new();
    SUBSCRIPTION.call_once(|| {
        let events = raw::REDISMODULE_NOTIFY_EVICTED as c_int;
        // SAFETY: the callback is a function of this module, which is never unloaded.
        let result =
            unsafe { api!(RedisModule_SubscribeToKeyspaceEvents)(ctx.pointer(), events, Some(on_eviction)) };
        assert_eq!(result, OK, "a subscription cannot fail");
    });
    COUNT.load(Relaxed)
}

extern "C" fn on_eviction(
    _: *mut RedisModuleCtx,
    _: c_int,
    _: *const c_char,
    _: *mut RedisModuleString,
) -> c_int {
    COUNT.fetch_add(1, Relaxed);
    OK
}
