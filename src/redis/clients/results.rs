//! Runs a command that has a [`Plan`], and puts its result into the replication stream. See `frontend/replay/results.rs`.
//!
//! The clock stands still within one command, so the reads before and after it see the same keys and fields as expired.

use crate::redis::sys::api::{CallReply, Ctx, How, OwnedStr, Str};
use redisraft_frontend::replay::conditions::Condition;
use redisraft_frontend::replay::fieldsets;
use redisraft_frontend::replay::results::{
    Field, LONGEST_LIFE_MS, Plan, bound_below, field_effects, first_removed,
};
use redisraft_frontend::replay::trim_bounds;
use redisraft_model::dataset::blessing::{self, Blessing};
use redisraft_resp::{Part, Reply, parse_part};
use std::collections::HashSet;
use std::ffi::{CStr, CString};

/// The most elements that one command reads or replicates.
const CHUNK: usize = 1024;

/// Like [`Ctx::call_as`] for `command`, whose first word is `name`.
pub fn call<'c>(ctx: &'c Ctx, plan: Plan, name: &CStr, how: How, command: &[&Str]) -> Option<CallReply<'c>> {
    assert!(how.replicates, "only a write has a plan");
    let replicated = || ctx.call_as(how, name, &command[1..]);
    let unreplicated = || ctx.call_as(How { replicates: false, ..how }, name, &command[1..]);
    let with_word = |at: usize, word: String| {
        let (mut words, word) = (command.to_vec(), OwnedStr::new(word));
        words[at] = &word;
        ctx.call_as(how, name, &words[1..])
    };
    let without = |omitted: &[usize]| {
        // The positions ascend.
        let kept = (1..command.len()).filter(|at| omitted.binary_search(at).is_err());
        ctx.call_as(how, name, &kept.map(|at| command[at]).collect::<Vec<_>>())
    };
    let key = command.get(1).map_or(&[][..], |key| key.bytes());
    let length = || integer(ctx, &[b"XLEN", key]);
    let trimmed_below = |at: usize| {
        safe_bound(ctx, key, command[at].bytes()).map_or_else(replicated, |bound| with_word(at, bound))
    };
    let adds_entry = name.to_bytes().eq_ignore_ascii_case(b"xadd");
    match plan {
        Plan::StoresList(at) | Plan::StoresSortedSet(at) => {
            let reply = unreplicated()?;
            if !reply.is_error() {
                replicate_stored(ctx, command[at].bytes(), matches!(plan, Plan::StoresList(_)));
            }
            Some(reply)
        }
        Plan::StoresWeighted(keys) if keys.iter().any(|at| has_infinite_score(ctx, command[*at].bytes())) => {
            call(ctx, Plan::StoresSortedSet(1), name, how, command)
        }
        Plan::StoresWeighted(_) => replicated(),
        Plan::RemovesMembers if has_one_score(ctx, key) => replicated(),
        Plan::RemovesMembers => {
            remove_members(ctx, key, command.get(2).map_or(&[], |min| min.bytes()), unreplicated)
        }
        Plan::ChangesFields { fields, writes_values } => {
            let names: Vec<&[u8]> = fields.iter().map(|at| command[*at].bytes()).collect();
            let read = || read_fields(ctx, key, &names, writes_values);
            let (before, reply, after) = (read(), unreplicated(), read());
            for ((name, before), after) in names.iter().zip(&before).zip(&after) {
                for effect in field_effects(key, name, before, after) {
                    replicate(ctx, &effect.iter().map(Vec::as_slice).collect::<Vec<_>>());
                }
            }
            reply
        }
        Plan::TrimsBelow(at) => trimmed_below(at),
        Plan::Trims { only_acked, min_id } => {
            let (before, reply, after) = (length(), min_id.map_or_else(replicated, trimmed_below)?, length());
            if !reply.is_error() && before > 0 && after < before + i64::from(adds_entry) {
                complete_trim(ctx, key, after, only_acked);
            }
            Some(reply)
        }
        Plan::TrimsAckedTo(at) if adds_entry => {
            // The entry is added first, with a length that no stream reaches. The server still checks all options.
            let (before, reply) = (length(), with_word(at, i64::MAX.to_string())?);
            // An `XADD` that adds no entry, such as a duplicate with `IDMP`, does not trim either.
            if length() > before
                && integer(ctx, &[b"XTRIM", key, b"MAXLEN", command[at].bytes(), b"ACKED"]) > 0
            {
                complete_trim(ctx, key, length(), true);
            }
            Some(reply)
        }
        Plan::TrimsAckedTo(_) => {
            let (before, reply, after) = (length(), unreplicated()?, length());
            if after < before {
                complete_trim(ctx, key, after, true);
            }
            Some(reply)
        }
        Plan::SetsIf(condition) if holds(ctx, &condition, command) => without(&condition.words),
        Plan::SetsIf(condition) => {
            without(&condition.words_if_failed(|at| command.get(at).map(|word| word.bytes())))
        }
        Plan::GrowsString => {
            let length = || ctx.peek(key).and_then(|(_, length)| length).unwrap_or(0);
            let (before, reply, after) = (length(), replicated()?, length());
            if after > before && reply.to_reply().elements().contains(&Reply::Nil) {
                let last_bit = (after * 8 - 1).to_string();
                replicate(ctx, &[b"BITFIELD", key, b"INCRBY", b"u1", last_bit.as_bytes(), b"0"]);
                ctx.signal_modified(ctx.selected_database(), command[1]);
            }
            Some(reply)
        }
        Plan::AlwaysReplicated => unreplicated().inspect(|reply| {
            if !reply.is_error() {
                ctx.replicate(name, &command[1..]);
            }
        }),
        Plan::Omits(words) => without(&words),
        Plan::LivesTooLong(at) if refuses_long_life(ctx, command[at].bytes()) => replicated(),
        Plan::LivesTooLong(at) => with_word(at, LONGEST_LIFE_MS.to_string()),
        // The dry run answers only with a refusal. The user needs no right to scripts.
        Plan::Imports => ctx.call_as(How { is_dry_run: true, ..how }, name, &command[1..]).or_else(|| {
            let words = Vec::from_iter(command.iter().map(|word| word.bytes()));
            let fields = fieldsets::unpacked(|at| words.get(at).copied())?;
            let count = fields.len().to_string();
            let start = [b"EVAL", fieldsets::SCRIPT.as_bytes(), b"1", words[2], count.as_bytes()];
            ctx.call_words(
                How { as_user: false, ..how },
                &[&start, &fields[..], &words[fieldsets::NAME + 1..]].concat(),
            )
        }),
        Plan::Refused(_) => unreachable!("the caller gives the error"),
    }
}

/// Runs `remove`, a `ZREMRANGEBYLEX` from the bound `min`, and replicates the ranks that it has removed.
fn remove_members<'c>(
    ctx: &'c Ctx,
    key: &[u8],
    min: &[u8],
    remove: impl FnOnce() -> Option<CallReply<'c>>,
) -> Option<CallReply<'c>> {
    let text = |rank: i64| rank.to_string().into_bytes();
    let (first, last) = rank_of_bound(ctx, key, min).map_or((0, -1), |rank| ((rank - 1).max(0), rank));
    let members = || strings(ctx, &[b"ZRANGE", key, &text(first), &text(last)]);
    let (before, reply) = (members(), remove()?);
    let Reply::Integer(count @ 1..) = reply.to_reply() else { return Some(reply) };
    match first_removed(first, &before, &members()) {
        Some(rank) => replicate(ctx, &[b"ZREMRANGEBYRANK", key, &text(rank), &text(rank + count - 1)]),
        // No known server reads from one place and removes from another, but none promises that.
        None => {
            replicate_stored(ctx, key, false);
            if let Some((Some(expiry_ms), _)) = ctx.peek(key) {
                replicate(ctx, &[b"PEXPIREAT", key, expiry_ms.to_string().as_bytes()]);
            }
        }
    }
    Some(reply)
}

/// The rank at which the server's search for the lower bound `min` ends.
///
/// A read searches a skip list as a removal does, but first gives up if an end of the set is beyond the range. So the
/// search is tried from both sides. Returns `None` if the last member is below `min`, and the first one is not.
fn rank_of_bound(ctx: &Ctx, key: &[u8], min: &[u8]) -> Option<i64> {
    let Some(below) = bound_below(min) else { return Some(0) };
    let rank_of_first = |range: &[&[u8]]| {
        let member =
            strings(ctx, &[&[b"ZRANGE", key], range, &[b"BYLEX", b"LIMIT", b"0", b"1"]].concat()).pop()?;
        Some(integer(ctx, &[b"ZRANK", key, &member]))
    };
    rank_of_first(&[min, b"+"]).or_else(|| Some(rank_of_first(&[&below, b"-", b"REV"])? + 1))
}

/// Whether the server refuses this time to live in `RESTORE`, as the newer ones do. The trial has a dump of an unknown
/// type and without a checksum, which no server loads.
fn refuses_long_life(ctx: &Ctx, life_ms: &[u8]) -> bool {
    let trial: [&[u8]; 5] =
        [b"RESTORE", b"\0raft\0trial", life_ms, b"\xc8\x09\0\0\0\0\0\0\0\0\0", b"REPLACE"];
    ctx.call_words(How::PLAIN, &trial).is_some_and(|reply| reply.text().contains("invalid expire time"))
}

/// False if the key has another type, which the server then reports.
fn holds(ctx: &Ctx, condition: &Condition, command: &[&Str]) -> bool {
    let (key, operand) = (command[1].bytes(), command[condition.operand].bytes());
    // A long value is not copied only to find that it differs.
    let length = || ctx.peek(key)?.1;
    if !condition.test.compares_digest && length().is_some_and(|length| length != operand.len()) {
        return !condition.test.wants_equal;
    }
    let read: &[u8] = if condition.test.compares_digest { b"DIGEST" } else { b"GET" };
    ask(ctx, &[read, key])
        .is_some_and(|found| condition.test.holds((!found.is_null()).then(|| found.bytes()), operand))
}

/// The `MINID` that trims the same entries as `bound`, and empties no block. Returns `None` if `bound` stays as it is.
fn safe_bound(ctx: &Ctx, key: &[u8], bound: &[u8]) -> Option<String> {
    ids(ctx, &[b"XRANGE", key, bound, b"+", b"COUNT", b"1"]).pop().or_else(|| {
        ctx.peek(key)?; // an error of `XINFO` would be counted in `INFO errorstats`
        let stream = ask(ctx, &[b"XINFO", b"STREAM", key])?.to_reply();
        trim_bounds::beyond(stream.field("last-generated-id")?.bytes()?, bound)
    })
}

/// Runs a command whatever the client's rights, and does not replicate it.
pub fn ask<'c>(ctx: &'c Ctx, words: &[&[u8]]) -> Option<CallReply<'c>> {
    ctx.call_words(How::PLAIN, words).filter(|reply| !reply.is_error())
}

/// The parts of a reply, without those that begin an array.
fn leaves<'r>(reply: &'r CallReply) -> impl Iterator<Item = Part<'r>> {
    let mut rest = reply.encoded();
    let parts = std::iter::from_fn(move || {
        let (part, length) = parse_part(rest).expect("the server's own reply")?;
        rest = &rest[length..];
        Some(part)
    });
    parts.filter(|part| !matches!(part, Part::Array(_)))
}

/// Empty if the key has another type.
fn strings(ctx: &Ctx, words: &[&[u8]]) -> Vec<Vec<u8>> {
    ask(ctx, words).map_or_else(Vec::new, |reply| reply.strings())
}

/// 0 if the key has another type.
pub(super) fn integer(ctx: &Ctx, words: &[&[u8]]) -> i64 {
    match ask(ctx, words).map(|reply| reply.to_reply()) {
        Some(Reply::Integer(number)) => number,
        _ => 0,
    }
}

pub(super) fn replicate(ctx: &Ctx, words: &[&[u8]]) {
    let name = CString::new(words[0]).expect("the module's own word");
    OwnedStr::with(&words[1..], |args| ctx.replicate(&name, args));
}

/// Replicates the whole of a list or sorted set, without its time to live.
fn replicate_stored(ctx: &Ctx, key: &[u8], is_list: bool) {
    replicate(ctx, &[b"DEL", key]);
    for start in (0..).step_by(CHUNK) {
        let [first, last] = [start, start + CHUNK - 1].map(|rank| rank.to_string().into_bytes());
        let (name, values) = match is_list {
            true => ("RPUSH", strings(ctx, &[b"LRANGE", key, &first, &last])),
            false => {
                let mut pairs = strings(ctx, &[b"ZRANGE", key, &first, &last, b"WITHSCORES"]);
                pairs.as_chunks_mut::<2>().0.iter_mut().for_each(|pair| pair.swap(0, 1));
                ("ZADD", pairs)
            }
        };
        if values.is_empty() {
            // The command has kept the blessing of the former value, and the `DEL` has not.
            let blessing = (start > 0).then(|| ask(ctx, &blessing::question(key))).flatten();
            if blessing.is_some_and(|reply| Blessing::of(&reply.to_reply()) == Blessing::Set) {
                replicate(ctx, &Blessing::Set.command(key));
            }
            return;
        }
        let words = [name.as_bytes(), key].into_iter().chain(values.iter().map(Vec::as_slice));
        replicate(ctx, &words.collect::<Vec<_>>());
    }
}

/// The lowest and the highest score of a sorted set.
fn outer_scores(ctx: &Ctx, key: &[u8]) -> [Option<Vec<u8>>; 2] {
    [&b"0"[..], b"-1"].map(|rank| strings(ctx, &[b"ZRANGE", key, rank, rank, b"WITHSCORES"]).pop())
}

/// Whether the members of the sorted set are in lexical order, as the commands by that order assume.
fn has_one_score(ctx: &Ctx, key: &[u8]) -> bool {
    let [lowest, highest] = outer_scores(ctx, key);
    lowest == highest
}

fn has_infinite_score(ctx: &Ctx, key: &[u8]) -> bool {
    outer_scores(ctx, key).iter().flatten().any(|score| score.ends_with(b"inf"))
}

/// Empty if the key has another type. On Redis, reading the values deletes the expired ones among the fields on all nodes.
fn read_fields(ctx: &Ctx, key: &[u8], names: &[&[u8]], with_values: bool) -> Vec<Field> {
    let values = with_values.then(|| ask(ctx, &[&[b"HMGET", key], names].concat())).flatten();
    let mut values = values.iter().flat_map(leaves);
    let count = names.len().to_string();
    let times = ask(ctx, &[&[b"HPEXPIRETIME", key, b"FIELDS", count.as_bytes()], names].concat());
    let field = |time| {
        let Part::Integer(expiry_ms) = time else { return None };
        let value = values.next().and_then(|value| match value {
            Part::Bulk(value) => Some(value.to_vec()),
            _ => None,
        });
        Some(Field { expiry_ms, value })
    };
    times.iter().flat_map(leaves).filter_map(field).collect()
}

/// Replicates an exact trim that leaves what this server has left of the stream.
///
/// With `ACKED` the server has deleted the entries that no group needs, in order, until it stopped. So the first such entry that is
/// left bounds them.
fn complete_trim(ctx: &Ctx, key: &[u8], length: i64, only_acked: bool) {
    match only_acked.then(|| first_unneeded(ctx, key)) {
        None => replicate(ctx, &[b"XTRIM", key, b"MAXLEN", length.to_string().as_bytes(), b"DELREF"]),
        Some(Some(id)) => replicate(ctx, &[b"XTRIM", key, b"MINID", id.as_bytes(), b"ACKED"]),
        Some(None) => replicate(ctx, &[b"XTRIM", key, b"MAXLEN", b"0", b"ACKED"]),
    }
}

/// The id of the first entry that every group has read, and that is pending in none.
fn first_unneeded(ctx: &Ctx, key: &[u8]) -> Option<String> {
    let groups = groups(ctx, key);
    let numbers = |id: &&[u8]| -> Vec<u64> {
        String::from_utf8_lossy(id).split('-').filter_map(|number| number.parse().ok()).collect()
    };
    let last_read = groups.iter().map(|(_, id)| id.as_slice()).min_by_key(numbers).unwrap_or(b"+");
    let (mut start, mut count) = ("-".to_string(), 1);
    loop {
        let ids =
            ids(ctx, &[b"XRANGE", key, start.as_bytes(), last_read, b"COUNT", count.to_string().as_bytes()]);
        let (first, last) = (ids.first()?.as_bytes(), ids.last()?);
        let all = i64::MAX.to_string();
        let pending_in = |(name, _): &(Vec<u8>, _)| {
            self::ids(ctx, &[b"XPENDING", key, name, first, last.as_bytes(), all.as_bytes()])
        };
        let pending: HashSet<String> = groups.iter().flat_map(pending_in).collect();
        if let Some(id) = ids.iter().find(|id| !pending.contains(*id)) {
            return Some(id.clone());
        }
        (start, count) = (format!("({last}"), CHUNK.min(count * 8));
    }
}

/// The name and last delivered id of each group of a stream.
fn groups(ctx: &Ctx, key: &[u8]) -> Vec<(Vec<u8>, Vec<u8>)> {
    let reply = ask(ctx, &[b"XINFO", b"GROUPS", key]);
    let parts: Vec<Part> = reply.iter().flat_map(leaves).collect();
    let values = |wanted: &'static [u8]| {
        parts.as_chunks::<2>().0.iter().filter_map(move |pair| match pair {
            [Part::Bulk(name), Part::Bulk(value)] if *name == wanted => Some(value.to_vec()),
            _ => None,
        })
    };
    values(b"name").zip(values(b"last-delivered-id")).collect()
}

/// The ids in the reply of `XRANGE` or `XPENDING`.
fn ids(ctx: &Ctx, words: &[&[u8]]) -> Vec<String> {
    let Some(entries) = ask(ctx, words).map(|reply| reply.to_reply()) else { return Vec::new() };
    entries.elements().iter().filter_map(|entry| entry.elements().first()?.text()).collect()
}

/// Follows a `COPY` that has succeeded on Valkey. The leader leaves the expired fields of a hash out, but a follower would copy them,
/// and never hear of their expiry.
pub fn complete_copy(ctx: &Ctx, command: &[&Str], database: Option<i32>) {
    let [source, target] = [1, 2].map(|at| command[at].bytes());
    let (fields, selected) = (integer(ctx, &[b"HLEN", source]), ctx.selected_database());
    ctx.select_database(database.unwrap_or(selected));
    match integer(ctx, &[b"HLEN", target]) {
        copied if copied == fields => {}
        0 => {
            ask(ctx, &[b"DEL", target]); // the server has made a hash without fields
            replicate(ctx, &[b"DEL", target]);
        }
        _ => {
            let dump = ask(ctx, &[b"DUMP", target]).expect("any key can be dumped");
            let expiry_ms = integer(ctx, &[b"PEXPIRETIME", target]).max(0).to_string();
            replicate(ctx, &[b"RESTORE", target, expiry_ms.as_bytes(), dump.bytes(), b"REPLACE", b"ABSTTL"]);
        }
    }
    ctx.select_database(selected);
}
