//! `RAFT.RESTORE` under load: all its keys return to the past or none, as its reply says.
//!
//! Each attempt has keys of its own, so one whose outcome is unknown disturbs no later one. The clients' history shows
//! that all other keys stay as they are.

use std::time::Duration;

use crate::plan::Scope;
use crate::roster::Roster;
use crate::session::Session;
use crate::threads::within;
use crate::violation::{Result, Violation};
use cluster::{PATIENCE, Value};

const NAMES: [&str; 4] = ["unchanged", "overwritten", "deleted", "added"];
/// What `MGET` gives for them.
pub const PAST: &str = "past past past (nil)";
pub const PRESENT: &str = "past present (nil) present";
const CHANGE: &str =
    "redis.call('MSET', KEYS[2], 'present', KEYS[4], 'present') return redis.call('DEL', KEYS[3])";
/// The backups lack the writes of the last second or two.
const UNTIL_SAVED: Duration = Duration::from_millis(2_500);

pub enum Outcome {
    Restored,
    /// The plan or its confirmation was refused for want of memory.
    NoRoom,
    /// It was refused for another reason, or nobody knows what came of it.
    Failed,
}

impl Outcome {
    pub(super) fn of_refusal(reply: &str) -> Outcome {
        match reply.contains("raise maxmemory") {
            true => Outcome::NoRoom,
            false => Outcome::Failed,
        }
    }
}

/// Writes keys that begin with `prefix`, changes them, and asks the node at `port` to return to the first state.
///
/// # Errors
/// When the keys contradict the reply.
pub fn attempt(
    roster: &Roster,
    session: &mut Session,
    port: u16,
    scope: Scope,
    prefix: &str,
) -> Result<Outcome> {
    let keys = NAMES.map(|name| format!("{prefix}:{name}"));
    let keys = keys.each_ref().map(String::as_str);
    let Some(entry) = write_twice(session, keys) else { return Ok(Outcome::Failed) };
    if scope == Scope::PatternBeforeSnapshot {
        roster.ask(port, "RAFT.DEBUG COMPACT ASYNC 1", PATIENCE);
        std::thread::sleep(UNTIL_SAVED);
    }
    let order = match scope {
        Scope::All(way) => format!("RAFT.RESTORE ENTRY {entry} BY {way}"),
        _ => format!("RAFT.RESTORE ENTRY {entry} MATCH {prefix}:*"),
    };
    // A follower may not have heard of that entry's commit yet.
    roster.ask(port, "RAFT.CHANGES", PATIENCE);
    let plan = match roster.ask(port, &order, PATIENCE) {
        Some(Value::Array(plan)) => plan,
        refusal => return Ok(refusal.map_or(Outcome::Failed, |it| Outcome::of_refusal(&it.text()))),
    };
    let confirmation = plan.last().map(Value::text).unwrap_or_default();
    let reply = roster.ask(port, &confirmation, PATIENCE).map(|reply| reply.text()).unwrap_or_default();
    let read = [&["MGET"], &keys[..]].concat();
    match within(PATIENCE, || if roster.is_closed() { Some(None) } else { session.call(&read).map(Some) }) {
        Some(Some(found)) if judge(&reply, &found.text())? => Ok(Outcome::Restored),
        _ => Ok(Outcome::of_refusal(&reply)),
    }
}

/// Returns an entry at which the keys have their first state.
fn write_twice(session: &mut Session, keys: [&str; 4]) -> Option<i64> {
    session.call(&["MSET", keys[0], "past", keys[1], "past", keys[2], "past"]).filter(Value::is_ok)?;
    let Value::Array(end) = session.call(&["RAFT.CHANGES"])? else { return None };
    session.call(&[&["EVAL", CHANGE, "4"], &keys[..]].concat()).filter(|it| *it == Value::Integer(1))?;
    Some(end[0].integer() - 1)
}

/// Returns whether the reply says that the keys were restored.
///
/// # Errors
/// When `found` is neither state, or not the one that the reply names.
pub fn judge(reply: &str, found: &str) -> Result<bool> {
    let (is_restored, is_unchanged) =
        (reply.starts_with("restored:"), reply.contains("ERR nothing was restored"));
    match found {
        PAST if !is_unchanged => Ok(is_restored),
        PRESENT if !is_restored => Ok(false),
        _ => Err(Violation::Restore { reply: reply.to_owned(), found: found.to_owned() }),
    }
}
