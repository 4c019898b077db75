//! Decides which reads of a pipeline a follower answers without asking the leader again.
//!
//! A client's first read waits for the feed, and the client's socket is not read meanwhile. So all commands in its
//! input buffer had arrived before the leader was asked, and that confirmation covers them too. The server runs them
//! when it unblocks the client, which is outside the feed. A read waits for a confirmation of its own if either of
//! these differences could change its result:
//!
//! * Outside the feed a replica hides the keys and fields that have expired by its own clock.
//! * The feed may have stopped in the middle of an entry.

use crate::command_table::{Class, Known};
use crate::gate::Shows;

/// The value of a key, whether it has expired or not.
#[derive(Clone, Copy, Debug)]
pub struct Value {
    /// By this machine's clock.
    pub time_to_live_ms: Option<i64>,
    /// It is a hash or a set, whose fields or members may expire.
    pub has_fields: bool,
}

/// Whether a read that an earlier confirmation covers may run now. `values` has one item for each key that the read names,
/// and `fields_expire` tells whether any value of the database has a field or member with a time to live.
pub fn may_run_now(
    command: &Known,
    is_between_entries: bool,
    values: impl Iterator<Item = Option<Value>>,
    fields_expire: impl Fn() -> bool,
) -> bool {
    let may_be_hidden =
        |value: Value| value.time_to_live_ms.is_some_and(|ms| ms <= 0) || value.has_fields && fields_expire();
    let reads_named_keys = command.class == Class::Read && command.is_plain && command.shows == Shows::Keys;
    let mut values = values.peekable();
    is_between_entries && reads_named_keys && values.peek().is_some() && !values.flatten().any(may_be_hidden)
}

#[cfg(test)]
mod tests {
    use super::*;

    const GET: Known = Known { class: Class::Read, is_plain: true, shows: Shows::Keys, ..Known::UNKNOWN };

    fn value(time_to_live_ms: Option<i64>, has_fields: bool) -> Option<Value> {
        Some(Value { time_to_live_ms, has_fields })
    }

    #[test]
    fn read_of_a_value_that_may_have_expired_locally_waits_for_the_feed() {
        for (values, fields_expire, expected) in [
            (vec![None, value(None, false), value(Some(1), false)], true, true),
            (vec![value(None, false), value(Some(0), false)], false, false),
            (vec![value(None, true)], false, true),
            (vec![value(None, true)], true, false),
            (vec![], false, false),
        ] {
            assert_eq!(
                may_run_now(&GET, true, values.iter().copied(), || fields_expire),
                expected,
                "{values:?}"
            );
        }
    }

    #[test]
    fn only_a_plain_read_between_entries_reuses_a_confirmation() {
        let runs = |command, is_between_entries| {
            may_run_now(&command, is_between_entries, [None].into_iter(), || false)
        };
        assert!(runs(GET, true) && !runs(GET, false));
        assert!(
            !runs(Known { shows: Shows::Anything, ..GET }, true)
                && !runs(Known { is_plain: false, ..GET }, true)
        );
    }
}
