//! Measures a value of another module without `MEMORY USAGE`.
//!
//! Since Redis 8.6 a key's metadata, such as its time to live, lies in front of its object. For a module's value
//! `MEMORY USAGE` still asks the allocator for the size of the object. jemalloc tolerates a pointer into the middle of an
//! allocation, but the allocator of libc crashes.

use super::function;
use super::values::Handle;
use crate::redis::sys::api::{Ctx, OwnedStr, api};
use crate::redis::sys::probes;
use redis_module::raw::{self, KeyType};
use std::ffi::c_int;
use std::sync::LazyLock;

type Text = *mut raw::RedisModuleString;
pub(super) type Measure =
    unsafe extern "C" fn(name: Text, value: Text, samples: usize, database: c_int) -> usize;

/// The server's function that asks a module how much memory one of its values takes.
// SAFETY: the function has this signature in all servers.
pub(super) static MEASURE: LazyLock<Result<Measure, String>> =
    LazyLock::new(|| unsafe { function(c"moduleGetMemUsage") });

/// The bytes that its module reports for the value of `key` in the selected database, even if the key has expired.
/// Returns `None` if `MEMORY USAGE` is safe for this key. `samples` is as for that command.
pub fn bytes_of(ctx: &Ctx, key: &[u8], samples: usize) -> Option<u64> {
    const MODE: u32 = raw::REDISMODULE_READ
        | raw::REDISMODULE_OPEN_KEY_NOEFFECTS
        | raw::REDISMODULE_OPEN_KEY_ACCESS_EXPIRED;
    // SAFETY: the function is set while the module is loaded, and never after.
    unsafe { raw::RedisModule_CreateKeyMetaClass }?;
    let (name, samples) = (OwnedStr::new(key), if samples == 0 { usize::MAX >> 1 } else { samples });
    // SAFETY: a null handle has the type of a missing key. Any other is longer than `Handle`, and its value is used only
    // if the words before that are as expected. The handle is closed.
    unsafe {
        let opened = api!(RedisModule_OpenKey)(ctx.pointer(), name.pointer(), MODE as c_int).cast();
        let bytes = (api!(RedisModule_KeyType)(opened) == KeyType::Module as c_int).then(|| {
            let handle = opened.cast::<Handle>().read();
            let find = || match handle.was_opened_with(ctx, &name, MODE as c_int) {
                true => MEASURE.clone(),
                false => Err("an open key has another layout".into()),
            };
            let loss = "a write of another module may pause the server, because its value is dumped whatever its size";
            let measure = probes::probe("module_memory", loss, find);
            measure.map_or(0, |measure| measure(handle.name, handle.value, samples, ctx.selected_database()) as u64)
        });
        api!(RedisModule_CloseKey)(opened);
        bytes
    }
}
