//! Reads the server's count of error replies where the server keeps it, which takes no time.
//!
//! Its place in the global variable `server` depends on the build, so it is learned during an error of the self-test:
//! exactly one word then rises from the number that `INFO` shows to the next one.

use super::notifications::numbers_of_server;
use crate::redis::sys::api::Ctx;
use crate::redis::sys::api::info::Section;
use crate::redis::sys::probes;
use std::sync::atomic::{AtomicPtr, AtomicU64, Ordering::Relaxed};

static PLACE: AtomicPtr<u64> = AtomicPtr::new(std::ptr::null_mut());
/// The count at the last look.
static SEEN: AtomicU64 = AtomicU64::new(u64::MAX);

/// Runs `fail`, which must give one error reply to a connected client, and finds the count by that.
pub fn learn<T>(ctx: &Ctx, fail: impl FnOnce() -> T) -> T {
    if !PLACE.load(Relaxed).is_null() {
        return fail();
    }
    let before: Option<u64> = Section::of(ctx, c"stats").field(c"total_error_replies");
    let words = numbers_of_server().unwrap_or_default();
    let words = words.as_chunks::<2>().0.iter().map(|[first, _]| first.cast::<u64>());
    let mut found: Vec<*mut u64> = words.filter(|word| Some(read(*word)) == before).collect();
    let result = fail();
    found.retain(|word| Some(read(*word)) == before.map(|before| before + 1));
    let find = || match found[..] {
        [word] => Ok(word),
        _ => Err("this server hides its count of errors".into()),
    };
    if let Some(word) = probes::probe("error_count", "a follower needs more time for each command", find) {
        PLACE.store(word, Relaxed);
    }
    result
}

/// Whether the server may have had an error since the last call.
#[inline]
pub fn has_changed() -> bool {
    let place = PLACE.load(Relaxed);
    if place.is_null() {
        return true;
    }
    let (count, seen) = (read(place), SEEN.load(Relaxed));
    SEEN.store(count, Relaxed);
    count != seen
}

#[inline]
fn read(word: *mut u64) -> u64 {
    // SAFETY: an aligned word of `server`, which is static. Another thread may be writing it.
    unsafe { AtomicU64::from_ptr(word) }.load(Relaxed)
}
