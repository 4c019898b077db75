//! Helpers for tests that send `RAFT.TRANSFER_LEADER` and must also pass on a slow disk.
//!
//! After a leader steps down, it waits 500 ms to learn who the new leader is. The election needs two disk syncs, so it
//! can take longer on a busy disk. Such a hand-over is called *late* here. The leadership still moves, but the command
//! returns an error, and waiting clients get `-CLUSTERDOWN` instead of `-MOVED`.

use crate::Value;

const ATTEMPTS: usize = 5;

/// The old leader stepped down, but did not learn of a new leader within 500 ms.
pub struct Late;

fn is_late(reply: &Value) -> bool {
    reply.text().contains("no successor is known yet")
}

/// Whether this reply to `RAFT.TRANSFER_LEADER` says that the leader stepped down, even if the hand-over was late.
pub fn is_handed_over(reply: &Value) -> bool {
    reply.is_ok() || is_late(reply)
}

/// Checks that `RAFT.TRANSFER_LEADER` replied `OK`. Call it inside [`until_in_time`].
///
/// # Errors
/// Returns [`Late`] if the old leader did not learn of a new leader within 500 ms.
///
/// # Panics
/// Panics if the reply is any other error, such as a refusal to step down.
#[track_caller]
pub fn in_time(reply: &Value) -> Result<(), Late> {
    assert!(is_handed_over(reply), "{reply}");
    if is_late(reply) {
        return Err(Late);
    }
    Ok(())
}

/// Runs `scenario`, and runs it again each time it returns [`Late`]. A failed assertion ends the test at once.
///
/// # Panics
/// Panics if the scenario returns [`Late`] five times in a row.
pub fn until_in_time(mut scenario: impl FnMut() -> Result<(), Late>) {
    for _ in 0..ATTEMPTS {
        match scenario() {
            Ok(()) => return,
            Err(Late) => println!("the hand-over was late, so the scenario starts over"),
        }
    }
    panic!("the hand-over was late {ATTEMPTS} times in a row");
}
