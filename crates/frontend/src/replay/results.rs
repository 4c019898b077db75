//! Commands that a server replicates as they came, although another server may get another result from them. The log gets their
//! result instead, in commands that every server has.
//!
//! | command | its result depends on |
//! |---|---|
//! | `SORT .. STORE` | the order of a hash table if weights are equal, the clock if patterns name fields, and a stale `errno` |
//! | `GEORADIUS .. STORE`, `GEOSEARCHSTORE` | the rounding of the machine's sine and cosine |
//! | `ZRANGESTORE .. BYLEX`, `ZREMRANGEBYLEX` | the random levels of a skip list, if scores differ |
//! | `XADD`, `XTRIM` with `~` and `ACKED` or `DELREF` | nothing, but the server turns `~` into a bound that trims less |
//! | `XADD`, `XTRIM` with an exact `MAXLEN` and `ACKED` | the sizes of the stream's blocks, as the trim may stop at the end of a block |
//! | some commands on fields of hashes | the clock: a leader hides expired fields, which its followers still see |
//!
//! `redis/clients/results.rs` reads the results. `node/replication/translator.rs` has the cases that a follower can correct by itself.

use redisraft_model::effects::stream_options::{StreamOptions, is_option};
use redisraft_model::server::version::{Kind, Server};
use std::collections::HashSet;

/// How to find and replicate the result of a command. Numbers are positions of its words.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Plan {
    /// The command replaces this key by a list.
    StoresList(usize),
    /// The command replaces this key by a sorted set.
    StoresSortedSet(usize),
    /// The command removes members from the sorted set that is its first key.
    RemovesMembers,
    /// The command changes these fields of its hash. Without `writes_values` it only deletes them or changes their expiry.
    ChangesFields { fields: Vec<usize>, writes_values: bool },
    /// The command is replicated, and then an `XTRIM` that deletes what a follower has left.
    Trims { only_acked: bool },
    /// The command deletes acknowledged entries, down to the length in this word. A follower might delete more entries
    /// than the leader, so the trim is replicated only as an `XTRIM` up to an id.
    TrimsAckedTo(usize),
}

/// The commands that read and replicate a kind of result.
pub struct Needs {
    pub commands: &'static [&'static str],
    /// A command that only a server with such results has.
    pub witness: &'static str,
    pub purpose: &'static str,
}

const LISTS: Needs = Needs { commands: &["lrange", "rpush"], witness: "sort", purpose: "SORT with STORE" };
const SORTED_SETS: Needs = Needs {
    commands: &["zrange", "zadd", "zrem"],
    witness: "zscore",
    purpose: "commands that store or remove by place or by lexical order",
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
pub const NEEDS: [Needs; 5] = [LISTS, SORTED_SETS, FIELDS, TRIMS, COPIES];

impl Plan {
    pub fn needs(&self) -> Needs {
        match self {
            Plan::StoresList(_) => LISTS,
            Plan::StoresSortedSet(_) | Plan::RemovesMembers => SORTED_SETS,
            Plan::ChangesFields { .. } => FIELDS,
            Plan::Trims { .. } | Plan::TrimsAckedTo(_) => TRIMS,
        }
    }
}

/// Whether some form of the command, named in lower case, has a [`Plan`] on some server.
pub fn may_need_plan(name: &str) -> bool {
    let stores = ["sort", "georadius", "georadiusbymember", "geosearchstore", "zrangestore"];
    let removes = ["zremrangebylex", "xadd", "xtrim", "hdel", "hgetdel"];
    let changes_fields =
        ["hpersist", "hexpire", "hpexpire", "hexpireat", "hpexpireat", "hsetex", "hincrbyfloat"];
    stores.contains(&name) || removes.contains(&name) || changes_fields.contains(&name)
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
            b'g' if named("georadius") || named("georadiusbymember") => {
                let first = if named("georadius") { 6 } else { 5 };
                destination(word, first, &[("store", 1), ("storedist", 1)]).map(Plan::StoresSortedSet)
            }
            b'g' if named("geosearchstore") => Some(Plan::StoresSortedSet(1)),
            b'z' if named("zrangestore") => find(word, 5, "bylex").map(|_| Plan::StoresSortedSet(1)),
            b'z' if named("zremrangebylex") => Some(Plan::RemovesMembers),
            b'x' if named("xadd") || named("xtrim") => plan_for_trim(word),
            b'h' if fields_expire => self.plan_for_fields(word, named),
            _ => None,
        }
    }

    fn plan_for_fields<'a>(
        &self,
        word: impl Fn(usize) -> Option<&'a [u8]> + Copy,
        named: impl Fn(&str) -> bool,
    ) -> Option<Plan> {
        // The fields behind `FIELDS <count>`.
        let listed = |keyword: usize, step: usize| -> Option<Vec<usize>> {
            let count: usize = std::str::from_utf8(word(keyword + 1)?).ok()?.parse().ok()?;
            Some((keyword + 2..).step_by(step).take(count).take_while(|at| word(*at).is_some()).collect())
        };
        let sets_expiry = || ["hexpire", "hpexpire", "hexpireat", "hpexpireat"].into_iter().any(&named);
        let fields = if named("hincrbyfloat") && self.forgets_field_expiry {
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
            (2..).take_while(|at| word(*at).is_some()).collect()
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

fn plan_for_trim<'a>(word: impl Fn(usize) -> Option<&'a [u8]> + Copy) -> Option<Plan> {
    let StreamOptions { is_approximate, only_acked, deletes_references, max_length, .. } =
        StreamOptions::of(word);
    if is_approximate {
        return (only_acked || deletes_references).then_some(Plan::Trims { only_acked });
    }
    max_length.filter(|at| only_acked && word(*at).is_some_and(is_length)).map(Plan::TrimsAckedTo)
}

/// Whether the server accepts this word as a length: a number without a sign or leading zeros.
fn is_length(word: &[u8]) -> bool {
    let number = std::str::from_utf8(word).ok().and_then(|text| text.parse::<i64>().ok());
    number.is_some_and(|number| number >= 0 && number.to_string().as_bytes() == word)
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

/// The members of `before` that are not in `after`.
pub fn removed<'a>(before: &'a [Vec<u8>], after: &[Vec<u8>]) -> Vec<&'a [u8]> {
    let kept: HashSet<&Vec<u8>> = after.iter().collect();
    before.iter().filter(|member| !kept.contains(member)).map(Vec::as_slice).collect()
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
        assert!(plan.is_none() || may_need_plan(&words[0].to_ascii_lowercase()), "{line}");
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
            ("XTRIM s MAXLEN ~ 5 LIMIT 9 ACKED", Some(Plan::Trims { only_acked: true })),
            ("XADD s DELREF IDMP acked * MINID ~ 5 * f v", Some(Plan::Trims { only_acked: false })),
            ("XADD s MAXLEN ~ 5 * acked delref", None),
            ("XTRIM s MAXLEN = 5 ACKED", Some(Plan::TrimsAckedTo(4))),
            ("XADD s ACKED MAXLEN 0 * f v", Some(Plan::TrimsAckedTo(4))),
            ("XADD s ACKED MAXLEN -1 * f v", None),
            ("XADD s ACKED MAXLEN 05 * f v", None),
            ("XTRIM s ACKED MAXLEN", None),
            ("XTRIM s MINID 5 ACKED", None),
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
