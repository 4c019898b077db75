//! Judges what the next leader inherits: locks that no wrong clock has freed, and a backlog that it can execute soon.

use crate::violation::{Result, Violation};
use cluster::Value;

/// The time to live of a lock. It outlasts any round, and is shorter than the jump of a wrong clock.
pub const LOCK_SECONDS: u64 = 1_800;
/// The time that a slow follower needs for one slow write.
pub const SLOW_WRITE_MS: u32 = 100;
/// The most work that the best follower may have left when the load ends.
const MAX_BACKLOG_MS: i64 = 5_000;

/// `exists` is the leader's reply to `EXISTS` for a lock that was taken in this round.
///
/// # Errors
/// When the lock is gone.
pub fn judge_lock(key: &str, exists: &Value) -> Result<()> {
    match exists {
        Value::Integer(1) => Ok(()),
        _ => Err(Violation::Succession(format!("a wrong clock has freed the lock {key}"))),
    }
}

/// `answered` is the number of slow writes that the leader has answered, and `executed` has that of each other voter.
///
/// # Errors
/// When none of these voters could take over in time.
pub fn judge_backlog(answered: i64, executed: &[i64]) -> Result<()> {
    match executed.iter().max().map(|best| (answered - best) * i64::from(SLOW_WRITE_MS)) {
        Some(backlog_ms) if backlog_ms > MAX_BACKLOG_MS => Err(Violation::Succession(format!(
            "the best follower has {backlog_ms} ms of writes left to execute"
        ))),
        _ => Ok(()),
    }
}
