//! Restarts the time after which the server's `timeout` closes an idle client. The server does so only when it reads or
//! writes.

use crate::redis::sys::api::{Ctx, api};
use crate::redis::sys::output::Client;
use crate::redis::sys::probes;
use std::sync::OnceLock;
use std::time::SystemTime;

/// The server's cached clock is at most this many seconds from the real one.
const MAX_LAG_S: u64 = 3600;

/// The offset, in words, of the last-interaction time in the server's client struct. `None` if the search has failed.
static WORD: OnceLock<Option<usize>> = OnceLock::new();

/// The wall clock, in the server's unit.
pub fn now_s() -> i64 {
    SystemTime::UNIX_EPOCH.elapsed().map_or(0, |time| time.as_secs() as i64)
}

/// Searches for the field once, in a client that has just connected. Several of its words hold the present time. Only
/// one changes `idle` in `CLIENT LIST`.
pub fn learn(ctx: &Ctx, id: u64) {
    const AGE_S: i64 = 1_000_000;
    let is_aged = || {
        let line = ctx.call(&["CLIENT", "LIST", "ID", &id.to_string()]).map(|reply| reply.text());
        let idle_s = |line: String| line.split(' ').find_map(|it| it.strip_prefix("idle=")?.parse().ok());
        line.ok().and_then(idle_s).is_some_and(|idle_s: i64| idle_s >= AGE_S)
    };
    // SAFETY: the client is alive. Only words within its allocation are read, and each that is changed holds a time, and is
    // restored.
    let search = |client: Client| unsafe {
        let is_field = |word: &usize| {
            let field = client.pointer().cast::<i64>().add(*word);
            let time = field.read_volatile();
            time.abs_diff(now_s()) <= MAX_LAG_S && {
                field.write_volatile(time - AGE_S);
                let is_aged = is_aged();
                field.write_volatile(time);
                is_aged
            }
        };
        (0..api!(RedisModule_MallocUsableSize)(client.pointer()) / size_of::<i64>()).find(is_field)
    };
    // A client that has no connection, such as that of a script, proves nothing.
    let Some(word) = WORD.get().is_none().then(|| Client::with(id, search)).flatten() else { return };
    let loss = "keep timeout at 0, or it may close clients that wait for a forwarded command";
    let find = || word.ok_or("the clients of this server differ from those that the module knows".into());
    WORD.get_or_init(|| probes::probe("idle_time", loss, find));
}

/// Does nothing if the client is gone, or unless [`learn`] has found the field.
pub fn restart(id: u64) {
    let Some(Some(word)) = WORD.get() else { return };
    // SAFETY: an aligned field of a live client. An I/O thread may only store the present time there too.
    Client::with(id, |client| unsafe { client.pointer().cast::<i64>().add(*word).write_volatile(now_s()) });
}
