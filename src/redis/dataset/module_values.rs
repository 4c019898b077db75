//! Reads the server's newer types and the values of other modules: all values in the digest's child process, or a single value for a
//! slice.

use crate::redis::clients::results::ask;
use crate::redis::sys::api::Ctx;
use crate::redis::sys::internals::digest::{Opaque, digest_of};
use crate::redis::sys::internals::values::Key;
use redisraft_frontend::keyspace::dump;
use redisraft_model::dataset::digest::{DIGEST_BYTES, Digest, ModuleValues, mix};
use redisraft_model::dataset::slices::other_types::{Reading, is_sparse, rounded_magnitude};
use redisraft_model::dataset::slices::{Hasher, PART_BYTES};
use redisraft_resp::Reply;
use std::cell::RefCell;
use std::collections::BTreeSet;

/// The most samples of a series that are read at once, by the child and for a slice.
const SAMPLES: &[u8] = b"10000";
const SLICE_SAMPLES: &[u8] = b"256";
/// A leader's commands delete a key that has expired, so one that expires so soon is not read for a slice.
const EXPIRY_MARGIN_MS: i64 = 1000;
/// Even to measure a value may take long. So many values of more than so many bytes are remembered, and not asked again.
const LONG_VALUES: usize = 4096;
const LONG_BYTES: u64 = 4 * PART_BYTES;
/// The fields of `TS.INFO` that are compared. A series forgets a rule whose other key is gone only when it is read.
const PROPERTIES: [&str; 3] = ["retentionTime", "duplicatePolicy", "labels"];

/// Returns the digest of the values, and the names of what it does not cover.
pub fn read(ctx: &Ctx, groups: &[Opaque]) -> (ModuleValues, BTreeSet<String>) {
    let (mut digest, mut unseen) = ([0; DIGEST_BYTES], BTreeSet::new());
    for Opaque { database, keys, .. } in groups {
        ctx.select_database(*database);
        let kind = ask(ctx, &[b"TYPE", &keys[0]]).map_or("unknown".into(), |reply| reply.text());
        let reading = Reading::of(&kind);
        // The same value may be compressed in several ways.
        let is_ready = !matches!(reading, Some(Reading::Dump | Reading::Array))
            || ctx.call(&["CONFIG", "SET", "rdbcompression", "no"]).is_ok();
        for key in keys {
            let mut of_key = [0; DIGEST_BYTES];
            let mut add = |bytes: &[u8]| mix(&mut of_key, bytes);
            add(&database.to_be_bytes());
            add(key);
            let read = |reading| match reading {
                Reading::Native => digest_of(ctx, key).map(|digest| add(&digest)),
                _ => read_value(ctx, reading, key, add),
            };
            match reading.filter(|_| is_ready).and_then(read) {
                Some(()) => digest.iter_mut().zip(of_key).for_each(|(sum, byte)| *sum ^= byte),
                None => drop(unseen.insert(format!("values of type {kind}"))),
            }
        }
    }
    let modules = modules(ctx);
    if modules.iter().any(|(name, _)| name == "search") {
        unseen.insert("search indexes".into());
    }
    let mut readers: Digest = [0; DIGEST_BYTES];
    modules.iter().for_each(|(name, version)| mix(&mut readers, format!("{name} {version}").as_bytes()));
    (ModuleValues { readers, digest }, unseen)
}

/// The values that are too long for a slice, by a hash of their name and address.
#[derive(Default)]
pub struct LongValues(RefCell<BTreeSet<u64>>);

/// Carries [`Value::opaque`](redisraft_model::dataset::slices::Value::opaque) out. The key's database is selected.
pub fn read_part(
    ctx: &Ctx,
    key: &Key,
    from: u64,
    hasher: &mut Hasher,
    long: &LongValues,
) -> Result<Option<u64>, String> {
    const EXPIRING: &str = "values of other modules that were about to expire";
    let open = || key.open().ok_or(EXPIRING);
    let (left_ms, address) = open().map(|value| (value.time_to_live_ms(), value.address()))?;
    if !ctx.is_from_feed() && left_ms.is_some_and(|left_ms| left_ms < EXPIRY_MARGIN_MS) {
        return Err(EXPIRING.into());
    }
    let (name, mut identity) = (key.name(), Hasher::default());
    identity.add(name);
    identity.number(address as u64);
    let identity = identity.digest();
    let read = || {
        let kind = ask(ctx, &[b"TYPE", name]).map_or("unknown".into(), |reply| reply.text());
        let unread = || format!("values of type {kind}");
        let reading = Reading::of(&kind).ok_or_else(unread)?;
        hasher.add(kind.as_bytes());
        if reading == Reading::Series {
            let next = read_page(ctx, name, from as i64, SLICE_SAMPLES, |bytes| hasher.add(bytes));
            return next.map(|next| next.map(|time| time as u64)).ok_or_else(unread);
        }
        if reading == Reading::Array {
            let count = |command: &[u8]| ask_number(ctx, &[command, name]).ok_or_else(unread);
            if is_sparse(count(b"ARLEN")?, count(b"ARCOUNT")?) {
                return Err("sparse arrays".into());
            }
        }
        let mut long = long.0.borrow_mut();
        let memory_bytes =
            if long.contains(&identity) { LONG_BYTES } else { open().map(|value| value.memory_bytes())? };
        let digest = || open().map(|value| (value.digest(), reading));
        let result = match (memory_bytes <= PART_BYTES).then(digest).transpose()? {
            None => Err(format!("{} of more than {} kB", unread(), PART_BYTES >> 10)),
            Some((Some(digest), _)) => {
                hasher.add(&digest);
                add_beyond_digest(ctx, reading, name, hasher).ok_or_else(unread)
            }
            Some((None, Reading::Dump)) => ask(ctx, &[b"DUMP", name])
                .and_then(|reply| dump::module_words(reply.bytes(), |word| hasher.add(word)))
                .ok_or_else(unread),
            Some((None, reading)) => {
                read_value(ctx, reading, name, |bytes| hasher.add(bytes)).ok_or_else(unread)
            }
        };
        if memory_bytes.max(hasher.bytes()) > LONG_BYTES && long.len() < LONG_VALUES {
            long.insert(identity);
        }
        result.map(|()| None)
    };
    key.unnoticed(read).ok_or("values of other modules")?
}

fn ask_number(ctx: &Ctx, words: &[&[u8]]) -> Option<u64> {
    ask(ctx, words)?.to_reply().number()
}

/// Adds what the server's digest of a small value lacks.
fn add_beyond_digest(ctx: &Ctx, reading: Reading, key: &[u8], hasher: &mut Hasher) -> Option<()> {
    match reading {
        Reading::Array => hasher.add(ask(ctx, &[b"ARNEXT", key])?.encoded()),
        Reading::Vectors => {
            let count = ask_number(ctx, &[b"VCARD", key])?.to_string();
            let mut names = ask(ctx, &[b"VRANDMEMBER", key, count.as_bytes()])?.to_reply().into_strings()?;
            names.sort_unstable();
            for name in names {
                // The reply has the quantization, the normalized vector, and its magnitude.
                let raw = ask(ctx, &[b"VEMB", key, &name, b"RAW"])?.to_reply();
                hasher.add(rounded_magnitude(raw.elements().get(2)?.text()?.parse().ok()?).as_bytes());
            }
        }
        _ => {}
    }
    Some(())
}

fn read_value(ctx: &Ctx, reading: Reading, key: &[u8], mut add: impl FnMut(&[u8])) -> Option<()> {
    let reply = match reading {
        Reading::Vectors | Reading::Digest | Reading::Native => None,
        Reading::Dump | Reading::Array => ask(ctx, &[b"DUMP", key]),
        Reading::Document => ask(ctx, &[b"JSON.GET", key]),
        Reading::Ranking => ask(ctx, &[b"TOPK.LIST", key, b"WITHCOUNT"]),
        Reading::Series => return read_series(ctx, key, add),
    };
    reply.map(|reply| add(reply.encoded()))
}

fn read_series(ctx: &Ctx, key: &[u8], mut add: impl FnMut(&[u8])) -> Option<()> {
    let mut from = Some(0);
    while let Some(first) = from {
        from = read_page(ctx, key, first, SAMPLES, &mut add)?;
    }
    Some(())
}

/// Reads `count` samples of a series from time `first`, and at time 0 its properties. Returns the time of the next page.
fn read_page(
    ctx: &Ctx,
    key: &[u8],
    first: i64,
    count: &[u8],
    mut add: impl FnMut(&[u8]),
) -> Option<Option<i64>> {
    if first == 0 {
        let info = ask(ctx, &[b"TS.INFO", key])?.to_reply();
        PROPERTIES.iter().for_each(|name| add_reply(info.field(name).unwrap_or(&Reply::Nil), &mut add));
    }
    let page = ask(ctx, &[b"TS.RANGE", key, first.to_string().as_bytes(), b"+", b"COUNT", count])?;
    add(page.encoded());
    let Reply::Array(samples) = page.to_reply() else { return None };
    let Some(Reply::Array(last)) = samples.last() else { return Some(None) };
    let Some(Reply::Integer(time)) = last.first() else { return None };
    Some(time.checked_add(1))
}

fn add_reply(reply: &Reply, add: &mut impl FnMut(&[u8])) {
    match reply {
        Reply::Array(parts) => parts.iter().for_each(|part| add_reply(part, add)),
        Reply::Integer(number) => add(&number.to_be_bytes()),
        _ => add(reply.text().unwrap_or_default().as_bytes()),
    }
}

/// The names and versions of the other modules.
pub fn modules(ctx: &Ctx) -> BTreeSet<(String, i64)> {
    let Some(Reply::Array(list)) = ask(ctx, &[b"MODULE", b"LIST"]).map(|reply| reply.to_reply()) else {
        return BTreeSet::new();
    };
    let described = |module: &Reply| {
        Some((module.field("name")?.text().filter(|name| name != "raft")?, module.field("ver")?.number()?))
    };
    list.iter().filter_map(described).collect()
}
