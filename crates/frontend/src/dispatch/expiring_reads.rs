//! Decides how a follower serves a read whose data may have expired.
//!
//! A follower shows data until the log deletes it. That is wrong in two cases:
//!
//! * The leader hides expired fields of a hash or a set without deleting them, so the log does not have all that its
//!   clients have seen.
//! * The leader deletes an expired key only when a client or its sampling finds it, which can take minutes.

use redisraft_model::status::preflight::CLOCK_TOLERANCE_MS;

/// The clocks of two nodes differ by less than this, or the status names one of them.
const CLOCKS_DIFFER_MS: i64 = CLOCK_TOLERANCE_MS.cast_signed();

/// The times that a value has left by this machine's clock. They are negative once they have passed.
#[derive(Clone, Copy, Debug)]
pub struct TimesToLive {
    pub key_ms: Option<i64>,
    /// That of the first field to expire. It is 0 if the server tells only that some field has a time.
    pub field_ms: Option<i64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fact {
    Forwards,
    /// The client has sent `READONLY`. The library of a Sentinel client has not, and follows no redirection.
    TakesRedirection,
    /// The server can hide what has expired by its own clock during this read, and that clock is not known to be wrong.
    CanHide,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum View {
    /// The follower shows all that the log has not deleted.
    AsLogged,
    /// The follower hides what has expired by its own clock, as a plain replica does.
    ByOwnClock,
    /// The read is forwarded or redirected.
    AtLeader,
}

/// `values` has an item for each key that the read names and that exists.
pub fn view(values: impl Iterator<Item = TimesToLive>, is: impl Fn(Fact) -> bool) -> View {
    let (mut is_overdue, mut may_hide_field) = (false, false);
    for TimesToLive { key_ms, field_ms } in values {
        is_overdue |= key_ms.is_some_and(|ms| ms < -CLOCKS_DIFFER_MS);
        may_hide_field |= field_ms.is_some_and(|ms| ms < CLOCKS_DIFFER_MS);
    }
    if !is_overdue && !may_hide_field {
        return View::AsLogged;
    }
    // An overdue key costs one redirection, because the leader then deletes it. A hash may need one for every read.
    let is_redirected = is(Fact::TakesRedirection) && (is_overdue || !is(Fact::CanHide));
    if is_redirected || is(Fact::Forwards) {
        View::AtLeader
    } else if is(Fact::CanHide) {
        View::ByOwnClock
    } else {
        View::AsLogged
    }
}

#[cfg(test)]
mod tests {
    use super::Fact::*;
    use super::*;

    #[test]
    fn overdue_key_and_field_that_the_leader_may_hide_are_not_shown_as_logged() {
        let (overdue, soon) = (Some(-CLOCKS_DIFFER_MS - 1), Some(CLOCKS_DIFFER_MS - 1));
        let rows: [(_, _, &[Fact], _); 9] = [
            (None, None, &[Forwards], View::AsLogged),
            (Some(-CLOCKS_DIFFER_MS), Some(CLOCKS_DIFFER_MS), &[Forwards], View::AsLogged),
            (overdue, None, &[Forwards, CanHide], View::AtLeader),
            (overdue, None, &[TakesRedirection, CanHide], View::AtLeader),
            (overdue, None, &[CanHide], View::ByOwnClock),
            (None, soon, &[Forwards, CanHide], View::AtLeader),
            (None, soon, &[TakesRedirection, CanHide], View::ByOwnClock),
            (None, soon, &[TakesRedirection], View::AtLeader),
            (None, soon, &[], View::AsLogged),
        ];
        for (key_ms, field_ms, facts, expected) in rows {
            let found = view([TimesToLive { key_ms, field_ms }].into_iter(), |fact| facts.contains(&fact));
            assert_eq!(found, expected, "{key_ms:?} {field_ms:?} {facts:?}");
        }
    }
}
