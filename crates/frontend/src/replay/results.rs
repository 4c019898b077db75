//! Commands that a server replicates as they came, although another server may get another result from them. The log gets their
//! result instead, in commands that every server has.
//!
//! | command | its result depends on |
//! |---|---|
//! | `SORT .. STORE` | the order of a hash table if weights are equal, the clock if patterns name fields, and a stale `errno` |
//! | `GEORADIUS .. STORE`, `GEOSEARCHSTORE` | the rounding of the machine's sine and cosine |
//! | `ZRANGESTORE .. BYLEX`, `ZREMRANGEBYLEX` | the random levels of a skip list, if scores differ |
//! | `ZRANGESTORE` with a negative offset | the encoding of the set |
//! | `ZINTERSTORE`, `ZUNIONSTORE` that multiply infinity by 0 | the server's release |
//! | `XADD`, `XTRIM` with `~` and `ACKED` or `DELREF` | nothing, but the server turns `~` into a bound that trims less |
//! | `XADD`, `XTRIM` with an exact `MAXLEN` and `ACKED` | the sizes of the stream's blocks, as the trim may stop at the end of a block |
//! | some commands on fields of hashes | the clock: a leader hides expired fields, which its followers still see |
//!
//! Other commands meet a defect of the server:
//!
//! | command | the server |
//! |---|---|
//! | `SET` with a condition | see `conditions.rs` |
//! | `XADD`, `XTRIM` with `MINID` | see `trim_bounds.rs` |
//! | `BITFIELD .. OVERFLOW FAIL` | makes the string long enough, and replicates nothing if each operation fails |
//! | `XDELEX .. DELREF` | replicates nothing if it has changed only the pending entries |
//! | `MSETEX`, `HSETEX` with a time that is given twice | rewrites only the last one, and a follower refuses that mixture |
//! | `HSETEX` of a key such as `XX` | leaves the key out of what it replicates |
//! | `HINCRBY`, `HINCRBYFLOAT` of the key `fields` | replicates an `HSETEX`, and takes the key in it for the option |
//! | `RESTORE` with a huge time to live | lets the time overflow, and then drops the key, crashes, or replicates a negative time |
//!
//! `redis/clients/results.rs` reads the results. `node/replication/translator.rs` has the cases that a follower can correct by itself.

use super::conditions::{Condition, Syntax, TIMES};
use super::fieldsets;
use super::trim_bounds::may_be_id;
use redisraft_model::effects::stream_options::{StreamOptions, is_option};
use redisraft_model::server::version::{Kind, Server};
use redisraft_text::number;

/// How to find and replicate the result of a command. Numbers are positions of its words.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Plan {
    /// The command replaces this key by a list.
    StoresList(usize),
    /// The command replaces this key by a sorted set.
    StoresSortedSet(usize),
    /// As [`Plan::StoresSortedSet`] for the first key, if one of these keys has an infinite score. Their weight is 0.
    StoresWeighted(Vec<usize>),
    /// The command removes members from the sorted set that is its first key. On every server their ranks are adjacent.
    RemovesMembers,
    /// The command changes these fields of its hash. Without `writes_values` it only deletes them or changes their expiry.
    ChangesFields { fields: Vec<usize>, writes_values: bool },
    /// The command is replicated, and then an `XTRIM` that deletes what a follower has left. The bound `min_id` is moved as
    /// by [`Plan::TrimsBelow`].
    Trims { only_acked: bool, min_id: Option<usize> },
    /// The command trims the entries below the id in this word, which is moved to a safe place first.
    TrimsBelow(usize),
    /// The command deletes acknowledged entries, down to the length in this word. A follower might delete more entries
    /// than the leader, so the trim is replicated only as an `XTRIM` up to an id.
    TrimsAckedTo(usize),
    /// The `SET` runs without its condition if that holds.
    SetsIf(Condition),
    /// The command is replicated, and then the new length of its string if an operation has failed.
    GrowsString,
    /// The command is replicated unless it fails, whether or not the server has counted a change.
    AlwaysReplicated,
    /// The command runs without these words, which later ones override.
    Omits(Vec<usize>),
    /// The command runs with [`LONGEST_LIFE_MS`] in place of this word, unless the server refuses the word itself.
    LivesTooLong(usize),
    /// The `HIMPORT SET` has its fields with it: see [`fieldsets`].
    Imports,
    /// The command gets this error.
    Refused(&'static str),
}

/// The longest time to live that can be added to the clock until the year 2500. It is 292 million years, as is any longer one.
pub const LONGEST_LIFE_MS: i64 = i64::MAX - (1 << 44);

/// The commands that read and replicate a kind of result.
pub struct Needs {
    pub commands: &'static [&'static str],
    /// A command that only a server with such results has.
    pub witness: &'static str,
    pub purpose: &'static str,
}

const LISTS: Needs = Needs { commands: &["lrange", "rpush"], witness: "sort", purpose: "SORT with STORE" };
const SORTED_SETS: Needs = Needs {
    commands: &["zrange", "zadd"],
    witness: "zscore",
    purpose: "commands that store by place, by weight or by lexical order",
};
const REMOVALS: Needs = Needs {
    commands: &["zrange", "zrank", "zremrangebyrank", "zadd", "pexpireat"],
    witness: "zremrangebylex",
    purpose: "ZREMRANGEBYLEX where scores differ",
};
const FIELDS: Needs = Needs {
    commands: &["hpexpiretime", "hmget", "hset", "hdel", "hpersist", "hpexpireat"],
    witness: "hpexpire",
    purpose: "commands that meet an expired field",
};
const TRIMS: Needs = Needs {
    commands: &["xlen", "xinfo", "xrange", "xpending", "xtrim"],
    witness: "xdelex",
    purpose: "trimming with ACKED or DELREF",
};
pub const COPIES: Needs = Needs {
    commands: &["hlen", "dump", "pexpiretime", "restore"],
    witness: "delifeq",
    purpose: "COPY of a hash with an expired field",
};
const BOUNDS: Needs =
    Needs { commands: &["xinfo", "xrange"], witness: "xtrim", purpose: "trimming with MINID" };
const VALUES: Needs = Needs { commands: &["get"], witness: "set", purpose: "SET with IFEQ or IFNE" };
/// Digests of strings came in Redis 8.4, as did `TRIMSLOTS`. `DELEX` cannot show them, because Valkey has it without digests.
const DIGESTS: Needs =
    Needs { commands: &["digest"], witness: "trimslots", purpose: "SET with IFDEQ or IFDNE" };
pub const NEEDS: [Needs; 9] = [LISTS, SORTED_SETS, REMOVALS, FIELDS, TRIMS, COPIES, BOUNDS, VALUES, DIGESTS];

impl Plan {
    /// Returns `None` if the plan needs no command but its own.
    pub fn needs(&self) -> Option<Needs> {
        Some(match self {
            Plan::StoresList(_) => LISTS,
            Plan::StoresSortedSet(_) | Plan::StoresWeighted(_) => SORTED_SETS,
            Plan::RemovesMembers => REMOVALS,
            Plan::ChangesFields { .. } => FIELDS,
            Plan::Trims { .. } | Plan::TrimsAckedTo(_) => TRIMS,
            Plan::TrimsBelow(_) => BOUNDS,
            Plan::SetsIf(condition) if condition.test.compares_digest => DIGESTS,
            Plan::SetsIf(_) => VALUES,
            Plan::GrowsString
            | Plan::AlwaysReplicated
            | Plan::Omits(_)
            | Plan::LivesTooLong(_)
            | Plan::Imports
            | Plan::Refused(_) => return None,
        })
    }
}

/// The fewest words with which the command, named in lower case, has a [`Plan`] on some server.
pub fn fewest_planned_words(name: &str) -> usize {
    match name {
        "set" => 5,
        "himport" | "himport|set" => 0,
        "sort" | "georadius" | "georadiusbymember" | "geosearchstore" => 0,
        "zrangestore" | "zinterstore" | "zunionstore" | "zremrangebylex" => 0,
        "xadd" | "xtrim" | "xdelex" | "bitfield" | "msetex" | "restore" | "restore-asking" => 0,
        "hdel" | "hgetdel" | "hsetex" | "hincrby" | "hincrbyfloat" => 0,
        "hpersist" | "hexpire" | "hpexpire" | "hexpireat" | "hpexpireat" => 0,
        _ => usize::MAX,
    }
}

/// Finds the plans for one server.
#[derive(Clone, Copy)]
pub struct Planner {
    /// Redis since 7.4 skips an expired field in `HPERSIST`. `HSETEX` with a condition keeps the hash, and its time to live, while it
    /// replicates the deletion of the last field.
    persists_expired_fields: bool,
    /// Valkey since 9.0 skips expired fields in every command, but replicates them among the others.
    names_hidden_fields: bool,
    /// Redis 7.4 (not 7.4.7) and 8.0 (not 8.6) replicate `HINCRBYFLOAT` as an `HSET`, which removes the field's time to live.
    forgets_field_expiry: bool,
    /// Valkey since 9.0 looks for the options of `HSETEX` in its key too, and accepts a second time in it.
    misreads_hsetex: bool,
    conditions: Syntax,
}

impl Planner {
    /// An unidentified server is assumed to have all defects.
    pub fn of(server: Option<Server>) -> Planner {
        let has = |kind, since: [u32; 3], before: [u32; 3]| {
            server.is_none_or(|server| server.kind == kind && (since..before).contains(&server.version))
        };
        const LATER: [u32; 3] = [u32::MAX; 3];
        Planner {
            persists_expired_fields: has(Kind::Redis, [7, 4, 0], LATER),
            names_hidden_fields: has(Kind::Valkey, [9, 0, 0], LATER),
            forgets_field_expiry: has(Kind::Redis, [7, 4, 0], [7, 4, 7])
                || has(Kind::Redis, [8, 0, 0], [8, 6, 0]),
            misreads_hsetex: has(Kind::Valkey, [9, 0, 0], LATER),
            conditions: Syntax {
                takes_repetition: has(Kind::Redis, [8, 4, 0], LATER),
                takes_nx_or_xx: has(Kind::Redis, [8, 4, 0], [8, 10, 0]),
            },
        }
    }

    /// Returns `None` if the server replicates the command correctly, or refuses it. `word` returns a word by its position.
    pub fn plan<'a>(
        &self,
        word: impl Fn(usize) -> Option<&'a [u8]> + Copy,
        fields_expire: bool,
    ) -> Option<Plan> {
        let name = word(0)?;
        let named = |wanted: &str| name.eq_ignore_ascii_case(wanted.as_bytes());
        match name.first()?.to_ascii_lowercase() {
            b's' if named("sort") => {
                let takes = [("store", 1), ("by", 1), ("get", 1), ("limit", 2)];
                destination(word, 2, &takes).map(Plan::StoresList)
            }
            b's' if named("set") => Condition::of(word, self.conditions)
                .map_or_else(|error| Some(Plan::Refused(error)), |condition| condition.map(Plan::SetsIf)),
            b'b' if named("bitfield") => find(word, 2, "fail").map(|_| Plan::GrowsString),
            b'm' if named("msetex") => overridden_times(word).map(Plan::Omits),
            b'r' if named("restore") || named("restore-asking") => {
                let is_too_long = number::<i64>(word(2)?)? > LONGEST_LIFE_MS && is_length(word(2)?);
                (is_too_long && find(word, 4, "absttl").is_none()).then_some(Plan::LivesTooLong(2))
            }
            b'g' if named("georadius") || named("georadiusbymember") => {
                let first = if named("georadius") { 6 } else { 5 };
                destination(word, first, &[("store", 1), ("storedist", 1)]).map(Plan::StoresSortedSet)
            }
            b'g' if named("geosearchstore") => Some(Plan::StoresSortedSet(1)),
            b'z' if named("zrangestore") => {
                let is_negative_offset = |at| {
                    is_at(word, at, "limit") && word(at + 1).is_some_and(|offset| offset.starts_with(b"-"))
                };
                let has_negative_offset = positions(word, 5).any(is_negative_offset);
                (has_negative_offset || find(word, 5, "bylex").is_some()).then_some(Plan::StoresSortedSet(1))
            }
            b'z' if named("zinterstore") || named("zunionstore") => plan_for_weights(word),
            b'z' if named("zremrangebylex") => Some(Plan::RemovesMembers),
            b'x' if named("xadd") || named("xtrim") => plan_for_trim(word),
            b'x' if named("xdelex") => find(word, 2, "delref").map(|_| Plan::AlwaysReplicated),
            b'h' if named("himport") => fieldsets::unpacked(word).map(|_| Plan::Imports),
            b'h' if self.misreads_hsetex && named("hsetex") => plan_for_misread_hsetex(word),
            b'h' if fields_expire => self.plan_for_fields(word, named),
            _ => None,
        }
    }

    fn plan_for_fields<'a>(
        &self,
        word: impl Fn(usize) -> Option<&'a [u8]> + Copy,
        named: impl Fn(&str) -> bool,
    ) -> Option<Plan> {
        let listed = |keyword, step| listed(word, keyword, step);
        let increments = || named("hincrby") || named("hincrbyfloat");
        let sets_expiry = || ["hexpire", "hpexpire", "hexpireat", "hpexpireat"].into_iter().any(&named);
        let fields = if named("hincrbyfloat") && self.forgets_field_expiry
            || self.misreads_hsetex && increments() && is_at(word, 1, "fields")
        {
            return word(2).map(|_| Plan::ChangesFields { fields: vec![2], writes_values: true });
        } else if named("hsetex") && self.persists_expired_fields {
            find(word, 2, "fnx")?;
            let fields = listed(find(word, 2, "fields")?, 2).filter(|fields| !fields.is_empty())?;
            return Some(Plan::ChangesFields { fields, writes_values: true });
        } else if named("hpersist") && self.persists_expired_fields {
            listed(2, 1)?
        } else if !self.names_hidden_fields {
            return None;
        } else if named("hdel") {
            positions(word, 2).collect()
        } else if named("hpersist") || named("hgetdel") {
            listed(2, 1)?
        } else if sets_expiry() {
            listed(find(word, 3, "fields")?, 1)?
        } else {
            return None;
        };
        // A command that skips its only field is not replicated at all.
        (fields.len() > 1).then_some(Plan::ChangesFields { fields, writes_values: false })
    }
}

/// The positions of the fields behind `FIELDS <count>`.
fn listed<'a>(word: impl Fn(usize) -> Option<&'a [u8]>, keyword: usize, step: usize) -> Option<Vec<usize>> {
    let count = number(word(keyword + 1)?)?;
    Some(positions(word, keyword + 2).step_by(step).take(count).collect())
}

fn plan_for_misread_hsetex<'a>(word: impl Fn(usize) -> Option<&'a [u8]> + Copy) -> Option<Plan> {
    let keyword = find(word, 2, "fields")?;
    let times = (2..keyword).filter(|at| TIMES.iter().any(|name| is_at(word, *at, name))).count();
    let is_misread = times > 1 || ["nx", "xx", "fnx", "fxx"].iter().any(|name| is_at(word, 1, name));
    let fields = is_misread.then(|| listed(word, keyword, 2))?.filter(|fields| !fields.is_empty())?;
    Some(Plan::ChangesFields { fields, writes_values: true })
}

/// The positions of each time of an `MSETEX` that the same option overrides later, and of that time's option.
fn overridden_times<'a>(word: impl Fn(usize) -> Option<&'a [u8]> + Copy) -> Option<Vec<usize>> {
    let mut at = 2 + 2 * number::<u32>(word(1)?)? as usize;
    let (mut last, mut overridden) = (None, Vec::new());
    while word(at + 1).is_some() {
        if let Some(name) = TIMES.iter().find(|name| is_at(word, at, name)) {
            if let Some((_, earlier)) = last.replace((name, at)).filter(|(earlier, _)| *earlier == name) {
                overridden.extend([earlier, earlier + 1]);
            }
            at += 1;
        }
        at += 1;
    }
    (!overridden.is_empty()).then_some(overridden)
}

fn plan_for_weights<'a>(word: impl Fn(usize) -> Option<&'a [u8]> + Copy) -> Option<Plan> {
    let keys = 3..3 + number::<u32>(word(2)?)? as usize;
    // No weight is spelled like the option, and the last list of weights counts.
    let option = positions(word, keys.end).filter(|at| is_at(word, *at, "weights")).last()?;
    let mut weightless = Vec::new();
    for (key, at) in keys.zip(option + 1..) {
        match number::<f64>(word(at)?).filter(|weight| weight.is_finite()) {
            Some(0.0) => weightless.push(key),
            Some(_) => {}
            // The server also reads hexadecimal numbers, and any score may be 0.
            None => return Some(Plan::StoresSortedSet(1)),
        }
    }
    (!weightless.is_empty()).then_some(Plan::StoresWeighted(weightless))
}

fn plan_for_trim<'a>(word: impl Fn(usize) -> Option<&'a [u8]> + Copy) -> Option<Plan> {
    let StreamOptions { is_approximate, only_acked, deletes_references, max_length, min_id, .. } =
        StreamOptions::of(word);
    let min_id = min_id.filter(|at| word(*at).is_some_and(may_be_id));
    if is_approximate {
        // Any other approximate trim drops only whole blocks, and is replicated with the id of an entry.
        return (only_acked || deletes_references).then_some(Plan::Trims { only_acked, min_id });
    }
    if let Some(at) = min_id {
        return Some(Plan::TrimsBelow(at));
    }
    max_length.filter(|at| only_acked && word(*at).is_some_and(is_length)).map(Plan::TrimsAckedTo)
}

/// Whether the server accepts this word as a length: a number without a sign or leading zeros.
fn is_length(word: &[u8]) -> bool {
    let number = std::str::from_utf8(word).ok().and_then(|text| text.parse::<i64>().ok());
    number.is_some_and(|number| number >= 0 && number.to_string().as_bytes() == word)
}

/// The positions of the words from `start` on.
fn positions<'a>(word: impl Fn(usize) -> Option<&'a [u8]>, start: usize) -> impl Iterator<Item = usize> {
    (start..).take_while(move |at| word(*at).is_some())
}

fn is_at<'a>(word: impl Fn(usize) -> Option<&'a [u8]>, at: usize, name: &str) -> bool {
    word(at).is_some_and(|word| is_option(word, name))
}

/// The position of the first word from `start` on that is the option `name`.
fn find<'a>(word: impl Fn(usize) -> Option<&'a [u8]>, start: usize, name: &str) -> Option<usize> {
    let mut words = (start..).map_while(|at| Some((at, word(at)?)));
    words.find(|(_, word)| is_option(word, name)).map(|(at, _)| at)
}

/// The position of the key behind the last `STORE` or `STOREDIST`. `takes` has the options with values, and how many.
fn destination<'a>(
    word: impl Fn(usize) -> Option<&'a [u8]>,
    mut at: usize,
    takes: &[(&str, usize)],
) -> Option<usize> {
    let mut found = None;
    while let Some(option) = word(at) {
        let (name, values) = takes.iter().find(|(name, _)| is_option(option, name)).unwrap_or(&("", 0));
        if name.starts_with("store") && word(at + 1).is_some() {
            found = Some(at + 1);
        }
        at += 1 + values;
    }
    found
}

/// The upper bound of the members that are below the lower bound `min`. Returns `None` unless `min` names a member.
pub fn bound_below(min: &[u8]) -> Option<Vec<u8>> {
    match min.split_first()? {
        (b'[', member) => Some([b"(", member].concat()),
        (b'(', member) => Some([b"[", member].concat()),
        _ => None,
    }
}

/// The rank at which a run of members has been removed. `before` and `after` are the members of the same ranks, which
/// begin at `first_rank`. Returns `None` if they do not show the beginning of the run.
pub fn first_removed(first_rank: i64, before: &[Vec<u8>], after: &[Vec<u8>]) -> Option<i64> {
    let kept = before.iter().zip(after).take_while(|(before, after)| before == after).count();
    (kept < before.len() && (kept > 0 || first_rank == 0)).then_some(first_rank + kept as i64)
}

/// A field of a hash, as the leader shows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Field {
    /// The reply of `HPEXPIRETIME`: a time, [`NO_EXPIRY`] or [`NO_FIELD`].
    pub expiry_ms: i64,
    /// `None` if there is no such field, or if values were not read.
    pub value: Option<Vec<u8>>,
}

const NO_EXPIRY: i64 = -1;
const NO_FIELD: i64 = -2;

/// The commands that turn the field `name` of the hash `key` from `before` into `after`.
pub fn field_effects(key: &[u8], name: &[u8], before: &Field, after: &Field) -> Vec<Vec<Vec<u8>>> {
    let command = |words: &[&[u8]]| words.iter().map(|word| word.to_vec()).collect::<Vec<_>>();
    let expire =
        |at_ms: i64| command(&[b"HPEXPIREAT", key, at_ms.to_string().as_bytes(), b"FIELDS", b"1", name]);
    match (&after.value, after.expiry_ms) {
        _ if before == after => Vec::new(),
        (Some(value), NO_EXPIRY) => vec![command(&[b"HSET", key, name, value])],
        // In its last millisecond Redis shows a field's value, but not its time. Any past time lets the field expire.
        (Some(value), at_ms) => vec![command(&[b"HSET", key, name, value]), expire(at_ms.max(1))],
        (None, NO_FIELD) => vec![command(&[b"HDEL", key, name])],
        (None, NO_EXPIRY) => vec![command(&[b"HPERSIST", key, b"FIELDS", b"1", name])],
        (None, at_ms) => vec![expire(at_ms)],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan(server: &str, line: &str) -> Option<Plan> {
        let words: Vec<&str> = line.split(' ').collect();
        let plan =
            Planner::of(server.parse().ok()).plan(|at| words.get(at).map(|word| word.as_bytes()), true);
        assert!(
            plan.is_none() || words.len() >= fewest_planned_words(&words[0].to_ascii_lowercase()),
            "{line}"
        );
        plan
    }

    #[test]
    fn options_are_read_as_the_server_reads_them() {
        for (line, expected) in [
            ("SORT s BY w:* ALPHA STORE out", Some(Plan::StoresList(6))),
            ("sort s store a LIMIT 0 1 Store\0x b", Some(Plan::StoresList(8))),
            ("SORT s STORE store DESC", Some(Plan::StoresList(3))),
            ("SORT store BY store GET store ALPHA", None),
            ("SORT s STORE", None),
            ("GEORADIUS g 1 1 5 km STORE a STOREDIST b", Some(Plan::StoresSortedSet(9))),
            ("GEORADIUSBYMEMBER g store 5 km", None),
            ("GEORADIUSBYMEMBER g m 5 km STORE a", Some(Plan::StoresSortedSet(6))),
            ("ZRANGESTORE a b - + REV BYLEX", Some(Plan::StoresSortedSet(1))),
            ("ZRANGESTORE bylex b 0 1", None),
            ("ZREMRANGEBYLEX z - +", Some(Plan::RemovesMembers)),
            ("XTRIM s MAXLEN ~ 5 LIMIT 9 ACKED", Some(Plan::Trims { only_acked: true, min_id: None })),
            (
                "XADD s DELREF IDMP acked * MINID ~ 5 * f v",
                Some(Plan::Trims { only_acked: false, min_id: Some(8) }),
            ),
            ("XADD s MAXLEN ~ 5 * acked delref", None),
            ("XTRIM s MAXLEN = 5 ACKED", Some(Plan::TrimsAckedTo(4))),
            ("XADD s ACKED MAXLEN 0 * f v", Some(Plan::TrimsAckedTo(4))),
            ("XADD s ACKED MAXLEN -1 * f v", None),
            ("XADD s ACKED MAXLEN 05 * f v", None),
            ("XTRIM s ACKED MAXLEN", None),
            ("XTRIM s MINID 5 ACKED", Some(Plan::TrimsBelow(3))),
            ("XADD minid MINID = 5-1 * minid 7", Some(Plan::TrimsBelow(4))),
            ("XADD s MINID ~ 5 * f v", None),
            ("XTRIM s MINID (5", None),
            ("XTRIM s MINID", None),
            ("XDELEX s IDS 1 1-1 DELREF", Some(Plan::AlwaysReplicated)),
            ("XDELEX delref IDS 1 1-1", None),
            ("ZRANGESTORE a b 0 9 BYSCORE LIMIT -1 5", Some(Plan::StoresSortedSet(1))),
            ("ZRANGESTORE a b 0 9 BYSCORE LIMIT 1 -1", None),
            (
                "ZINTERSTORE d 2 a b WEIGHTS 0 1 AGGREGATE SUM WEIGHTS 1 -0.0",
                Some(Plan::StoresWeighted(vec![4])),
            ),
            ("ZUNIONSTORE d 2 a b WEIGHTS 1 -inf", Some(Plan::StoresSortedSet(1))),
            ("ZINTERSTORE d 2 weights 0 WEIGHTS 1 2", None),
            ("BITFIELD k OVERFLOW FAIL INCRBY u8 0 1", Some(Plan::GrowsString)),
            ("BITFIELD fail INCRBY u8 0 1", None),
            ("MSETEX 1 ex 1 EX 1 NX ex 2 EX 3", Some(Plan::Omits(vec![4, 5, 7, 8]))),
            ("MSETEX 1 k v EX 1 PX 2", None),
            ("RESTORE k 9223372036854775807 dump REPLACE", Some(Plan::LivesTooLong(2))),
            ("RESTORE k 9223372036854775807 dump ABSTTL", None),
            ("RESTORE k 5000 dump", None),
            ("SET k v IFEQ a IFNE b", Some(Plan::Refused("ERR syntax error"))),
            ("XTRIM s MAXLEN 5 DELREF", None),
            ("SET k v", None),
        ] {
            assert_eq!(plan("redis 8.8.0", line), expected, "{line}");
        }
    }

    #[test]
    fn each_server_has_its_own_commands_on_fields() {
        let fields = |fields: &[usize], writes_values| {
            Some(Plan::ChangesFields { fields: fields.to_vec(), writes_values })
        };
        for (server, line, expected) in [
            ("valkey 9.0.3", "HDEL h a b", fields(&[2, 3], false)),
            ("valkey 9.0.3", "HDEL h a", None),
            ("valkey 9.0.3", "HPEXPIRE h 5 NX FIELDS 2 fields b", fields(&[6, 7], false)),
            ("valkey 9.0.3", "HGETDEL h FIELDS 18446744073709551615 a b", fields(&[4, 5], false)),
            ("valkey 9.1.0", "HSETEX xx EX 5 FIELDS 1 a 1", fields(&[6], true)),
            ("valkey 9.1.0", "HSETEX h EX 5 EX 6 FIELDS 1 a 1", fields(&[8], true)),
            ("valkey 9.1.0", "HSETEX h XX EX 5 FIELDS 1 ex 1", None),
            ("valkey 9.1.0", "HINCRBY Fields a 1", fields(&[2], true)),
            ("valkey 9.1.0", "HINCRBY h fields 1", None),
            ("valkey 8.1.1", "HDEL h a b", None),
            ("redis 8.8.0", "HDEL h a b", None),
            ("redis 7.4.7", "HPERSIST h FIELDS 2 a b", fields(&[4, 5], false)),
            ("redis 8.8.0", "HSETEX h FNX PX 5 FIELDS 2 a 1 b 2", fields(&[7, 9], true)),
            ("redis 8.8.0", "HSETEX h PX 5 FIELDS 2 a 1 b 2", None),
            ("redis 8.0.2", "HINCRBYFLOAT h a 1", fields(&[2], true)),
            ("redis 8.6.2", "HINCRBYFLOAT h a 1", None),
        ] {
            assert_eq!(plan(server, line), expected, "{server}: {line}");
        }
    }

    #[test]
    fn a_removal_is_located_only_if_the_member_before_it_is_seen_to_stay() {
        let members = |letters: &str| Vec::from_iter(letters.bytes().map(|letter| vec![letter]));
        for (first_rank, before, after, expected) in [
            (5, "ab", "ax", Some(6)),
            (5, "ab", "a", Some(6)),
            (0, "abcd", "abd", Some(2)),
            (0, "a", "", Some(0)),
            (5, "ab", "bx", None),
            (5, "ab", "ab", None),
            (0, "", "", None),
        ] {
            assert_eq!(
                first_removed(first_rank, &members(before), &members(after)),
                expected,
                "{before} {after}"
            );
        }
    }

    #[test]
    fn a_field_is_replicated_as_it_has_become() {
        let field = |value: Option<&str>, expiry_ms| Field { value: value.map(Into::into), expiry_ms };
        for (before, after, expected) in [
            (field(None, NO_FIELD), field(None, NO_FIELD), ""),
            (field(None, 5), field(None, NO_FIELD), "HDEL h f"),
            (field(None, 5), field(None, NO_EXPIRY), "HPERSIST h FIELDS 1 f"),
            (field(None, NO_EXPIRY), field(None, 7), "HPEXPIREAT h 7 FIELDS 1 f"),
            (field(None, NO_FIELD), field(Some("v"), NO_EXPIRY), "HSET h f v"),
            (field(Some("u"), 7), field(Some("v"), 7), "HSET h f v;HPEXPIREAT h 7 FIELDS 1 f"),
            (field(Some("u"), NO_FIELD), field(Some("v"), NO_FIELD), "HSET h f v;HPEXPIREAT h 1 FIELDS 1 f"),
        ] {
            let effects = field_effects(b"h", b"f", &before, &after);
            let lines: Vec<Vec<u8>> = effects.iter().map(|words| words.join(&b' ')).collect();
            assert_eq!(String::from_utf8_lossy(&lines.join(&b';')), expected);
        }
    }
}
