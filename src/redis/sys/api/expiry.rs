//! Scans the keys, and looks at their times to live, without a command.

use super::{Ctx, OwnedStr, Str};
use redis_module::raw::{self, RedisModuleCtx, RedisModuleKey, RedisModuleScanCursor, RedisModuleString};
use std::ffi::{c_int, c_void};

/// Redis 7.0 ignores the last two flags, and counts the lookup as a hit or a miss.
const UNNOTICED: u32 = raw::REDISMODULE_READ
    | raw::REDISMODULE_OPEN_KEY_NOTOUCH
    | raw::REDISMODULE_OPEN_KEY_NONOTIFY
    | raw::REDISMODULE_OPEN_KEY_NOSTATS;

/// The server's wall clock, in milliseconds since 1970.
pub fn now_ms() -> u64 {
    // SAFETY: plain call.
    u64::try_from(unsafe { api!(RedisModule_Milliseconds)() }).unwrap_or(0)
}

/// When `key` of the selected database expires. The lookup deletes the key if that time has passed.
pub fn look(ctx: &Ctx, key: &[u8]) -> Option<u64> {
    let key = OwnedStr::new(key);
    // SAFETY: the handle is null for a missing key, and otherwise closed after its last use.
    unsafe {
        let opened = api!(RedisModule_OpenKey)(ctx.pointer(), key.pointer(), UNNOTICED as c_int);
        let opened = (!opened.is_null()).then(|| opened.cast())?;
        let expiry = api!(RedisModule_GetAbsExpire)(opened);
        api!(RedisModule_CloseKey)(opened);
        u64::try_from(expiry).ok()
    }
}

/// The position of a scan. It stays valid whatever happens to the keys, and is never freed.
pub struct Cursor(*mut RedisModuleScanCursor);

impl Default for Cursor {
    fn default() -> Cursor {
        // SAFETY: plain call.
        Cursor(unsafe { api!(RedisModule_ScanCursorCreate)() })
    }
}

impl Cursor {
    pub fn restart(&self) {
        // SAFETY: the cursor is the server's.
        unsafe { api!(RedisModule_ScanCursorRestart)(self.0) }
    }

    /// Passes the next few keys of the selected database to `each`, which must not call the server. Returns whether there
    /// are more.
    pub fn scan(&self, ctx: &Ctx, mut each: &mut dyn FnMut(&[u8])) -> bool {
        /// # Safety
        /// `RedisModule_Scan` calls this. `each` comes from a `&mut &mut dyn FnMut(&[u8])`.
        unsafe extern "C" fn on_key(
            _: *mut RedisModuleCtx,
            name: *mut RedisModuleString,
            _: *mut RedisModuleKey,
            each: *mut c_void,
        ) {
            (*each.cast::<&mut dyn FnMut(&[u8])>())(Str::at(name).bytes());
        }
        // SAFETY: the cursor is the server's, and `each` outlives the calls of `on_key`.
        unsafe { api!(RedisModule_Scan)(ctx.pointer(), self.0, Some(on_key), (&raw mut each).cast()) != 0 }
    }
}
