//! Judges the reply to `RAFT.TRANSFER_LEADER`.
//!
//! A leader waits only half a second for its successor, whose election takes two syncs. With a busy disk the hand-over
//! is therefore late: the request gets an error, and waiting clients get `-CLUSTERDOWN` in place of `-MOVED`.

use crate::Value;

const ATTEMPTS: usize = 5;

/// The leadership was given up, but the successor was not elected in time.
pub struct Late;

fn is_late(reply: &Value) -> bool {
    reply.text().contains("no successor is known yet")
}

/// Whether the leader has given up its leadership, in time or late.
pub fn is_handed_over(reply: &Value) -> bool {
    reply.is_ok() || is_late(reply)
}

/// # Errors
/// When the hand-over was late.
///
/// # Panics
/// When the leadership was not handed over at all.
#[track_caller]
pub fn in_time(reply: &Value) -> Result<(), Late> {
    assert!(is_handed_over(reply), "{reply}");
    if is_late(reply) {
        return Err(Late);
    }
    Ok(())
}

/// Runs a scenario that needs a hand-over [in time](in_time), and starts it over if the hand-over was late. A failed
/// assertion is never repeated.
///
/// # Panics
/// When the hand-over is late in every attempt.
pub fn until_in_time(mut scenario: impl FnMut() -> Result<(), Late>) {
    for _ in 0..ATTEMPTS {
        match scenario() {
            Ok(()) => return,
            Err(Late) => println!("the hand-over was late, so the scenario starts over"),
        }
    }
    panic!("the hand-over was late {ATTEMPTS} times in a row");
}
