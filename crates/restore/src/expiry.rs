//! Reads from the log which keys and fields have expired, and which deadlines the writes have set.
//!
//! Valkey logs a client's `EXPIREAT key 1` as an expiry, and likewise any other command that is given a time in the
//! past. Only the earlier deadline of the key or field distinguishes such a deletion from the end of a time to live.

use redisraft_frontend::keyspace::dump::hash;
use redisraft_model::effects::access::Name;
use redisraft_model::records::implicit_deletions::{Cause, ImplicitDeletion};
use redisraft_resp::Effect;
use std::collections::HashMap;

/// Further deadlines are not remembered, so their expiry stays unexplained.
const MAX_DEADLINES: usize = 1 << 24;

/// A field of a hash, a member of a set, or `None` for the whole key.
pub type Part<'p> = Option<&'p [u8]>;

/// The key, or the fields of a key, that one effect has expired.
pub struct Expiry<'p> {
    pub name: Name<'p>,
    pub parts: Vec<Part<'p>>,
}

impl<'p> Expiry<'p> {
    /// Returns `None` for an eviction, and for any effect that is logged as a client's.
    pub fn of(effect: &Effect<'p, '_>) -> Option<Expiry<'p>> {
        let parts = match Cause::of(effect.name(), effect.bytes.len())? {
            Cause::ImplicitDeletion(ImplicitDeletion::Evicted) => return None,
            Cause::ImplicitDeletion(ImplicitDeletion::Expired) => vec![None],
            Cause::ImplicitDeletion(ImplicitDeletion::Fields | ImplicitDeletion::Members)
            | Cause::FurtherFields => effect.arguments().skip(2).map(Some).collect(),
        };
        Some(Expiry { name: (effect.database as u32, effect.argument(1)?), parts })
    }
}

/// A database, and the hashes of a key and of its field.
type Subject = (u32, u64, Option<u64>);

fn subject((database, key): Name, part: Part) -> Subject {
    (database, hash(key), part.map(hash))
}

/// The deadlines of keys and fields, in seconds since 1970.
#[derive(Default)]
pub struct Deadlines(HashMap<Subject, i64>);

impl Deadlines {
    /// The deadlines that this effect sets. The log has only absolute times.
    pub fn of(effect: &Effect) -> Deadlines {
        let mut deadlines = Deadlines::default();
        if let Some((at_ms, subjects)) = timed(effect).filter(|(at_ms, _)| *at_ms > 0) {
            deadlines.0.extend(subjects.into_iter().map(|subject| (subject, at_ms / 1000)));
        }
        deadlines
    }

    pub fn extend(&mut self, newer: Deadlines) {
        let room = MAX_DEADLINES.saturating_sub(self.0.len());
        self.0.extend(newer.0.into_iter().take(room));
    }

    /// Whether each key or field of `expiry` had reached its deadline by `second`. Returns `None` if the answer depends
    /// on a deadline that is not known.
    pub fn are_due(&self, expiry: &Expiry, second: Option<i64>) -> Option<bool> {
        let (database, key, _) = subject(expiry.name, None);
        let is_due = |part: &Part| {
            let deadline = self.0.get(&(database, key, part.map(hash)))?;
            Some(second.is_none_or(|second| *deadline <= second + 1))
        };
        let verdicts: Vec<_> = expiry.parts.iter().map(is_due).collect();
        match verdicts.contains(&Some(false)) {
            true => Some(false),
            false => (!verdicts.contains(&None)).then_some(true),
        }
    }
}

/// The time in milliseconds that an effect gives, and the keys or fields that get it.
fn timed(effect: &Effect) -> Option<(i64, Vec<Subject>)> {
    let is = |at, word: &str| effect.argument(at).is_some_and(|it| it.eq_ignore_ascii_case(word.as_bytes()));
    let find = |from: usize, word: &str| (from..effect.len()).find(|at| is(*at, word));
    let key = |at| Some(subject((effect.database as u32, effect.argument(at)?), None));
    // The positions of the items that follow the count at `at`.
    let counted = |at: usize, step: usize| {
        let end = at + 1 + step * effect.number::<u32>(at)? as usize;
        (end <= effect.len()).then_some(at + 1..end)
    };
    let fields = |list: std::ops::Range<usize>, step| {
        let (database, key, _) = key(1)?;
        Some(list.step_by(step).map(|at| (database, key, effect.argument(at).map(hash))).collect())
    };
    let (time_at, subjects) = if effect.is("pexpireat") || effect.is("restore") {
        (2, vec![key(1)?])
    } else if effect.is("set") {
        (find(3, "pxat")? + 1, vec![key(1)?])
    } else if effect.is("msetex") {
        let pairs = counted(1, 2)?;
        (find(pairs.end, "pxat")? + 1, pairs.step_by(2).filter_map(key).collect())
    } else if effect.is("hpexpireat") {
        (2, fields(counted(find(3, "fields")? + 1, 1)?, 1)?)
    } else if effect.is("spexpireat") {
        (2, fields(counted(find(3, "members")? + 1, 1)?, 1)?)
    } else if effect.is("saddex") {
        let members = counted(find(2, "members")? + 1, 1)?;
        let option = (2..members.start).chain(members.end..effect.len()).find(|at| is(*at, "pxat"))?;
        (option + 1, fields(members, 1)?)
    } else if effect.is("hsetex") {
        // The options stand before or after the fields.
        let pairs = counted(find(2, "fields")? + 1, 2)?;
        let option = (2..pairs.start).chain(pairs.end..effect.len()).find(|at| is(*at, "pxat"))?;
        (option + 1, fields(pairs, 2)?)
    } else {
        return None;
    };
    Some((effect.number(time_at)?, subjects))
}

#[cfg(test)]
mod tests {
    use super::*;
    use redisraft_model::records::timestamp::sample::entry;
    use redisraft_resp::effects;

    #[test]
    fn each_command_that_sets_a_deadline_explains_its_expiry() {
        for (write, expiry, expected) in [
            ("PEXPIREAT a 5000 NX", "dEL a", Some(true)),
            ("PEXPIREAT a 9000", "uNLINK a", Some(false)),
            ("SET a pxat PXAT 5000", "dEL a", Some(true)),
            ("SET a 5000", "dEL a", None),
            ("RESTORE a 5000 v REPLACE ABSTTL", "dEL a", Some(true)),
            ("RESTORE a 0 v REPLACE ABSTTL", "dEL a", None),
            ("msetex 2 pxat 9000 a v PXAT 5000", "dEL a", Some(true)),
            ("msetex 4000000000 a v PXAT 5000", "dEL a", None),
            ("HPEXPIREAT a 5000 NX FIELDS 2 f g", "hDEL a g f", Some(true)),
            ("HPEXPIREAT a 5000 FIELDS 1 f", "HdEL a f g", None),
            ("HPEXPIREAT a 5000 FIELDS 1 f", "dEL a", None),
            ("HSETEX a PXAT 5000 FIELDS 2 f 1 g 2", "hDEL a g", Some(true)),
            ("HSETEX a FIELDS 1 pxat 5000 PXAT 9000", "hDEL a pxat", Some(false)),
        ] {
            let payload = entry(&format!("{write}; {expiry}"));
            let mut walk = effects(&payload);
            let deadlines = Deadlines::of(&walk.step().unwrap());
            let found = Expiry::of(&walk.step().unwrap()).unwrap();
            assert_eq!(deadlines.are_due(&found, Some(5)), expected, "{write}; {expiry}");
        }
    }
}
