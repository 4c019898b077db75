//! Restarts the time after which the server's `timeout` closes an idle client. The server does so only when it reads or
//! writes.

use super::function;
use crate::redis::sys::api::api;
use crate::redis::sys::output::Client;
use std::ffi::{CStr, c_char, c_int, c_void};
use std::sync::OnceLock;
use std::time::SystemTime;

/// The last argument hides the user's data. Older servers ignore it by the C calling convention.
type Describe = unsafe extern "C" fn(*mut c_char, *mut c_void, c_int) -> *mut c_char;

/// The server's cached clock is at most this many seconds from the real one at load.
const MAX_LAG_S: u64 = 3600;

/// The position of the time of the last interaction in a client, in words.
static WORD: OnceLock<usize> = OnceLock::new();

/// The wall clock, in the server's unit.
pub fn now_s() -> i64 {
    SystemTime::UNIX_EPOCH.elapsed().map_or(0, |time| time.as_secs() as i64)
}

/// Finds the field at load. Several words of a new client hold the present time. Only one changes `idle` in `CLIENT LIST`.
pub fn find() -> Result<(), String> {
    // SAFETY: the functions have these signatures in all servers. The client is ours and has no connection. Only words
    // within its allocation are read, and each that is changed holds a time, and is restored.
    let found = unsafe {
        let create = function::<unsafe extern "C" fn(*mut c_void) -> *mut c_void>(c"createClient")?;
        let free = function::<unsafe extern "C" fn(*mut c_void)>(c"freeClient")?;
        let describe = function::<Describe>(c"catClientInfoString")?;
        let new_text = function::<unsafe extern "C" fn() -> *mut c_char>(c"sdsempty")?;
        let free_text = function::<unsafe extern "C" fn(*mut c_char)>(c"sdsfree")?;
        let client = create(std::ptr::null_mut());
        let is_field = |word: &usize| {
            let field = client.cast::<i64>().add(*word);
            let time = field.read_volatile();
            if time.abs_diff(now_s()) > MAX_LAG_S {
                return false;
            }
            field.write_volatile(time - 1000);
            let text = describe(new_text(), client, 0);
            field.write_volatile(time);
            let is_idle = CStr::from_ptr(text).to_string_lossy().contains(" idle=1000 ");
            free_text(text);
            is_idle
        };
        let found = (0..api!(RedisModule_MallocUsableSize)(client) / size_of::<i64>()).find(is_field);
        free(client);
        found
    };
    let word = found.ok_or("the clients of this server differ from those that the module knows")?;
    WORD.get_or_init(|| word);
    Ok(())
}

/// Does nothing if the client is gone, or if [`find`] has failed.
pub fn restart(id: u64) {
    let Some(word) = WORD.get() else { return };
    // SAFETY: an aligned field of a live client. An I/O thread may only store the present time there too.
    Client::with(id, |client| unsafe { client.pointer().cast::<i64>().add(*word).write_volatile(now_s()) });
}
