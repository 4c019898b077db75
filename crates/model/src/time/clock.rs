//! The clock of elections and leases.

use nix::time::{ClockId, clock_gettime};

/// Microseconds since boot, the same on both threads. The clock is monotonic and keeps running during a suspend, so
/// that a suspended leader wakes up with its lease expired.
pub fn now_us() -> u64 {
    let now = clock_gettime(ClockId::CLOCK_BOOTTIME).expect("Linux has this clock since 2.6.39");
    now.tv_sec() as u64 * 1_000_000 + now.tv_nsec() as u64 / 1000
}
