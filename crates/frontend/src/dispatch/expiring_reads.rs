//! Decides which reads a follower leaves to the leader, because only the leader can tell whether their data has expired.
//!
//! A follower shows data until the log deletes it. That is wrong in two cases:
//!
//! * The leader hides expired fields of a hash or a set without deleting them, so the log does not have all that its
//!   clients have seen.
//! * The leader deletes an expired key only when a client or its sampling finds it, which can take minutes.

/// The clocks of two nodes differ by less than this, or the status names one of them.
const CLOCKS_DIFFER_MS: i64 = 2000;

/// The times that a value has left by this machine's clock. They are negative once they have passed.
#[derive(Clone, Copy, Debug)]
pub struct TimesToLive {
    pub key_ms: Option<i64>,
    /// That of the first field to expire. It is 0 if the server tells only that some field has a time.
    pub field_ms: Option<i64>,
}

impl TimesToLive {
    pub fn need_leader(self) -> bool {
        self.key_ms.is_some_and(|ms| ms < -CLOCKS_DIFFER_MS)
            || self.field_ms.is_some_and(|ms| ms < CLOCKS_DIFFER_MS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leader_reads_a_key_that_is_overdue_and_a_field_that_it_may_hide() {
        for (key_ms, field_ms, expected) in [
            (None, None, false),
            (Some(-CLOCKS_DIFFER_MS), Some(CLOCKS_DIFFER_MS), false),
            (Some(-CLOCKS_DIFFER_MS - 1), None, true),
            (None, Some(CLOCKS_DIFFER_MS - 1), true),
        ] {
            assert_eq!(TimesToLive { key_ms, field_ms }.need_leader(), expected, "{key_ms:?} {field_ms:?}");
        }
    }
}
