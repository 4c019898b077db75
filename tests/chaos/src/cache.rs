//! A client that fills a cache. Nobody judges what it reads: it is the load that `maxmemory` evicts and restores discard.

use std::time::Duration;

use crate::session::Session;
use crate::threads::Worker;

/// The limit of a run with that feature, as `CONFIG GET` shows it.
pub const MAXMEMORY: &str = "20971520";
/// A limit that holds the whole cache twice.
pub const ROOM_FOR_A_SWAP: &str = "400000000";
/// Only keys with a time to live are evicted, as the history allows.
pub const LIMIT: [(&str, &str); 2] = [("maxmemory", MAXMEMORY), ("maxmemory-policy", "volatile-lru")];
/// A value of this length fills that in about three seconds.
const LARGE_BYTES: usize = 256 << 10;
const SMALL_BYTES: usize = 100;
const KEYS: u64 = 200;
const PERIOD: Duration = Duration::from_millis(40);
/// `SETRANGE` makes a long value from a short entry of the log. The keys outlive any jump of a clock.
const FILL: &str =
    "redis.call('SETRANGE', KEYS[1], ARGV[1], ARGV[2]) return redis.call('EXPIRE', KEYS[1], 1000000)";

pub fn fill(mut session: Session, outgrows_limit: bool) -> Worker<()> {
    let offset = if outgrows_limit { LARGE_BYTES } else { SMALL_BYTES }.to_string();
    Worker::start(move |goes_on| {
        while goes_on() {
            let key = format!("cache:{}", session.random.below(KEYS));
            let end = format!("{:016x}", session.random.draw());
            session.call(&["EVAL", FILL, "1", &key, &offset, &end]);
            std::thread::sleep(PERIOD);
        }
    })
}
