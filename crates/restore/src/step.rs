//! The requests of `RAFT.RESTORING`, by which the node of a restore has the leader carry it out.
//!
//! `auth.rs` takes the first four steps, and `stage/` the others. Each reply is one bulk string.

use crate::auth::Claim;
use redisraft_frontend::slots::Slots;
use redisraft_text::number;
use std::borrow::Cow;

/// The name of the command.
pub const NAME: &[u8] = b"RAFT.RESTORING";
pub const MALFORMED: &str = "this step is malformed";

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step<'s> {
    /// Asks for a nonce.
    Hello,
    /// Proves the cluster's secret for that nonce, as a node that forwards commands does.
    Proof(&'s [u8]),
    /// Asks any node for the oldest entry from which it has all later ones.
    Reach,
    /// Names the job of this connection's further steps.
    Job(Claim),

    /// Asks for the leader's databases and memory.
    LeaderInfo,
    /// Asks for the fingerprint of the leader's functions.
    Functions,
    /// Checks that the group can be restored to the moment at which it had `map`. `map` is empty if there was no map
    /// then. Replies the slots that have [moved](crate::ownership::Moved) since.
    Slots { map: &'s [u8] },
    /// Compares records that hold fingerprints with the leader's keys.
    Compare { records: &'s [u8] },
    /// Asks for one page of the leader's keys, except those of the slots that are `left_out`.
    List { database: u32, cursor: u64, scope: Scope<'s>, left_out: Slots },
    /// Like `List`, but replies whole names, and leaves out no slot.
    Names { database: u32, cursor: u64, scope: Scope<'s> },

    /// Binds a restore to this connection and this leadership. A swap has a spare database for each one of the past.
    Begin { id: &'s str, scope: Scope<'s>, spares: Vec<[u32; 2]> },
    /// Follows `Begin` for `KEEP-LATER`. The restore then changes only keys that have a record and were not written
    /// since.
    KeepLater { is_flush: bool },
    /// May follow `KeepLater`. The record of a key that was written since is then restored under another name (U12).
    Beside { prefix: &'s [u8] },
    /// The next bytes of the records. They are kept in memory, or written to the spare databases.
    Add(&'s [u8]),
    /// Adds fields with their records to the table of `RAFT.ONCE`.
    Remember { database: u32, records: Vec<[&'s [u8]; 2]> },
    /// From now on the leader notes which keys are written (U11).
    Watch,
    /// The keys of these records were written before `Watch`.
    Keep { names: &'s [u8] },
    /// Runs the restore's single transaction (U2), which ends with the receipt. `length` is the total length of the
    /// records. If `functions` is empty, the leader's functions stay unchanged. The keys in the `left_out` slots stay
    /// unchanged too.
    Commit { length: u64, functions: &'s [u8], map: &'s [u8], left_out: Slots },
    /// Makes sure that the restore is not committed later, and says so in the log (U3).
    End { id: &'s str },
}

/// The keys that are restored, and how.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope<'s> {
    /// All keys, in one transaction.
    All,
    /// The keys of this pattern, in one transaction.
    Matching(&'s [u8]),
    /// All keys, by a swap of databases.
    Swap,
}

impl<'s> Scope<'s> {
    pub fn new(pattern: Option<&'s [u8]>, is_swap: bool) -> Self {
        pattern.map_or(if is_swap { Scope::Swap } else { Scope::All }, Scope::Matching)
    }

    pub fn pattern(self) -> Option<&'s [u8]> {
        let Scope::Matching(pattern) = self else { return None };
        Some(pattern)
    }

    fn encode(self) -> Cow<'s, [u8]> {
        match self {
            Scope::All => b"all".into(),
            Scope::Matching(pattern) => [b"=", pattern].concat().into(),
            Scope::Swap => b"swap".into(),
        }
    }

    fn decode(word: &'s [u8]) -> Option<Self> {
        match word {
            b"all" => Some(Scope::All),
            [b'=', pattern @ ..] => Some(Scope::Matching(pattern)),
            b"swap" => Some(Scope::Swap),
            _ => None,
        }
    }
}

impl<'s> Step<'s> {
    /// The words after [`NAME`].
    pub fn encode(&self) -> Vec<Cow<'s, [u8]>> {
        let decimal = |number: u64| Cow::from(number.to_string().into_bytes());
        let (verb, arguments): (&str, Vec<Cow<[u8]>>) = match *self {
            Step::Hello => ("HELLO", Vec::new()),
            Step::Proof(proof) => ("PROOF", vec![proof.into()]),
            Step::Reach => ("REACH", Vec::new()),
            Step::Job(ref claim) => ("JOB", claim.words().map(Cow::from).into()),
            Step::LeaderInfo => ("FACTS", Vec::new()),
            Step::Functions => ("FUNCTIONS", Vec::new()),
            Step::Slots { map } => ("SLOTS", vec![map.into()]),
            Step::Compare { records } => ("COMPARE", vec![records.into()]),
            Step::List { database, cursor, scope, .. } => {
                ("LIST", vec![decimal(database.into()), decimal(cursor), scope.encode()])
            }
            Step::Begin { id, scope, ref spares } => {
                let spares = spares.as_flattened().iter().map(|database| decimal((*database).into()));
                ("BEGIN", [id.as_bytes().into(), scope.encode()].into_iter().chain(spares).collect())
            }
            Step::Names { database, cursor, scope } => {
                ("NAMES", vec![decimal(database.into()), decimal(cursor), scope.encode()])
            }
            Step::KeepLater { is_flush } => ("KEEP-LATER", vec![decimal(is_flush.into())]),
            Step::Beside { prefix } => ("BESIDE", vec![prefix.into()]),
            Step::Watch => ("WATCH", Vec::new()),
            Step::Keep { names } => ("KEEP", vec![names.into()]),
            Step::Add(bytes) => ("ADD", vec![bytes.into()]),
            Step::Remember { database, ref records } => {
                let records = records.as_flattened().iter().map(|word| Cow::from(*word));
                ("REMEMBER", [decimal(database.into())].into_iter().chain(records).collect())
            }
            Step::Commit { length, functions, map, .. } => {
                ("COMMIT", vec![decimal(length), functions.into(), map.into()])
            }
            Step::End { id } => ("END", vec![id.as_bytes().into()]),
        };
        // `left_out` is sent only if it has slots.
        let left_out = match self {
            Step::List { left_out, .. } | Step::Commit { left_out, .. } if !left_out.is_empty() => {
                Some(left_out.to_string().into_bytes().into())
            }
            _ => None,
        };
        [verb.as_bytes().into()].into_iter().chain(arguments).chain(left_out).collect()
    }

    /// Reads the words after [`NAME`].
    pub fn decode(words: &[&'s [u8]]) -> Option<Self> {
        Some(match *words {
            [b"HELLO"] => Step::Hello,
            [b"PROOF", proof] => Step::Proof(proof),
            [b"REACH"] => Step::Reach,
            [b"JOB", ref claim @ ..] => Step::Job(Claim::parse(claim)?),
            [b"FACTS"] => Step::LeaderInfo,
            [b"FUNCTIONS"] => Step::Functions,
            [b"SLOTS", map] => Step::Slots { map },
            [b"COMPARE", records] => Step::Compare { records },
            [b"LIST", database, cursor, scope, ref left_out @ ..] => Step::List {
                left_out: optional_slots(left_out)?,
                database: number(database)?,
                cursor: number(cursor)?,
                scope: Scope::decode(scope)?,
            },
            [b"BEGIN", id, scope, ref spares @ ..] => {
                let spares: Vec<u32> = spares.iter().map(|word| number(word)).collect::<Option<_>>()?;
                Step::Begin {
                    id: str::from_utf8(id).ok()?,
                    scope: Scope::decode(scope)?,
                    spares: pairs(&spares)?,
                }
            }
            [b"NAMES", database, cursor, scope] => Step::Names {
                database: number(database)?,
                cursor: number(cursor)?,
                scope: Scope::decode(scope)?,
            },
            [b"KEEP-LATER", flag @ (b"0" | b"1")] => Step::KeepLater { is_flush: flag == b"1" },
            [b"BESIDE", prefix] => Step::Beside { prefix },
            [b"WATCH"] => Step::Watch,
            [b"KEEP", names] => Step::Keep { names },
            [b"ADD", bytes] => Step::Add(bytes),
            [b"REMEMBER", database, ref records @ ..] => {
                Step::Remember { database: number(database)?, records: pairs(records)? }
            }
            [b"COMMIT", length, functions, map, ref left_out @ ..] => {
                Step::Commit { length: number(length)?, functions, map, left_out: optional_slots(left_out)? }
            }
            [b"END", id] => Step::End { id: str::from_utf8(id).ok()? },
            _ => return None,
        })
    }
}

fn optional_slots(words: &[&[u8]]) -> Option<Slots> {
    match words {
        [] => Some(Slots::default()),
        [slots] => str::from_utf8(slots).ok()?.parse().ok(),
        _ => None,
    }
}

fn pairs<T: Copy>(items: &[T]) -> Option<Vec<[T; 2]>> {
    let (pairs, rest) = items.as_chunks();
    rest.is_empty().then(|| pairs.to_vec())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(line: &str) -> Vec<&[u8]> {
        line.split(' ').map(str::as_bytes).collect()
    }

    #[test]
    fn arguments_keep_their_places_in_a_round_trip() {
        for (line, step) in [
            (
                "LIST 3 18446744073709551615 =a*",
                Step::List {
                    database: 3,
                    cursor: u64::MAX,
                    scope: Scope::Matching(b"a*"),
                    left_out: Slots::default(),
                },
            ),
            ("BEGIN ab =", Step::Begin { id: "ab", scope: Scope::Matching(b""), spares: Vec::new() }),
            (
                "BEGIN ab swap 0 15 1 14",
                Step::Begin { id: "ab", scope: Scope::Swap, spares: vec![[0, 15], [1, 14]] },
            ),
            ("REMEMBER 2 f r", Step::Remember { database: 2, records: vec![[b"f", b"r"]] }),
            (
                "COMMIT 9 f m",
                Step::Commit { length: 9, functions: b"f", map: b"m", left_out: Slots::default() },
            ),
            (
                "COMMIT 9 f m 0-16383",
                Step::Commit { length: 9, functions: b"f", map: b"m", left_out: Slots::all() },
            ),
        ] {
            assert_eq!(step.encode(), words(line));
            assert_eq!(Step::decode(&words(line)), Some(step));
        }
    }

    #[test]
    fn a_step_that_is_not_fully_understood_is_refused() {
        for line in
            ["FACTS x", "BEGIN 7 some", "BEGIN 7 swap 0", "LIST 4294967296 0 all", "REMEMBER 0 f", "JOB 7"]
        {
            assert_eq!(Step::decode(&words(line)), None, "{line}");
        }
    }
}
