//! Counts the replicated commands that have failed on this server.
//!
//! Only a statistic in `INFO` shows these errors, and `CONFIG RESETSTAT` clears it. So the statistic is read just
//! before that command and again before the next command, and its increases are added up.
//!
//! `INFO` costs far more than most commands, so it is not read while the server's count of all errors stands still.

use super::Ctx;
use super::info::Section;
use crate::redis::sys::internals::error_count;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

static TOTAL: AtomicU64 = AtomicU64::new(0);
/// The statistic at the last reading.
static LAST: AtomicU64 = AtomicU64::new(0);
/// The last command may have cleared the statistic.
static MAY_BE_RESET: AtomicBool = AtomicBool::new(false);
/// A transaction has queued `CONFIG RESETSTAT`, which the filter does not see again at `EXEC`.
static WAS_QUEUED: AtomicBool = AtomicBool::new(false);

/// The number of errors that the server would have sent to its master. It never decreases.
#[inline]
pub fn count(ctx: &Ctx) -> u64 {
    match error_count::has_changed() {
        true => recount(ctx),
        false => TOTAL.load(Relaxed),
    }
}

fn recount(ctx: &Ctx) -> u64 {
    let now = Section::of(ctx, c"stats").field(c"unexpected_error_replies").unwrap_or(0u64);
    let added = now.checked_sub(LAST.swap(now, Relaxed)).unwrap_or(now);
    TOTAL.fetch_add(added, Relaxed) + added
}

/// Called before each command, so that new errors cannot bring a cleared statistic back to its former value unseen.
#[inline(always)]
pub fn before_command(ctx: &Ctx) {
    if MAY_BE_RESET.load(Relaxed) {
        MAY_BE_RESET.store(false, Relaxed);
        recount(ctx);
    }
}

/// Called before the server executes or queues `CONFIG RESETSTAT`.
pub fn before_reset(ctx: &Ctx, is_queued: bool) {
    recount(ctx);
    MAY_BE_RESET.store(true, Relaxed);
    WAS_QUEUED.fetch_or(is_queued, Relaxed);
}

/// Called before an `EXEC` on a server that may have a master.
pub fn before_exec(ctx: &Ctx) {
    if WAS_QUEUED.load(Relaxed) {
        before_reset(ctx, true);
    }
}
