//! Reads the values of other modules that the server's digest leaves out, in the digest's child.

use crate::model::digest::{Digest, ModuleValues, DIGEST_BYTES};
use crate::redis::clients::results::ask;
use crate::redis::sys::api::Ctx;
use crate::redis::sys::internals::digest::{Mixer, Opaque};
use crate::replay::modules::Reading;
use crate::resp::Reply;
use std::collections::BTreeSet;

/// The most samples of a series that are read at once.
const SAMPLES: &[u8] = b"10000";
/// The fields of `TS.INFO` that are compared. A series forgets a rule whose other key is gone only when it is read.
const PROPERTIES: [&str; 3] = ["retentionTime", "duplicatePolicy", "labels"];

/// Returns the digest of the values, and the names of what it does not cover.
pub fn read(ctx: &Ctx, mixer: Mixer, groups: &[Opaque]) -> (ModuleValues, BTreeSet<String>) {
    let (mut digest, mut unseen) = ([0; DIGEST_BYTES], BTreeSet::new());
    for Opaque { database, keys } in groups {
        ctx.select_database(*database);
        let kind = ask(ctx, &[b"TYPE", &keys[0]]).map_or("unknown".into(), |reply| reply.text());
        let reading = Reading::of(&kind);
        // The same value may be compressed in several ways.
        let is_ready =
            reading != Some(Reading::Dump) || ctx.call(&["CONFIG", "SET", "rdbcompression", "no"]).is_ok();
        for key in keys {
            let mut of_key = [0; DIGEST_BYTES];
            let mut add = |bytes: &[u8]| mixer.mix(&mut of_key, bytes);
            add(&database.to_be_bytes());
            add(key);
            match reading.filter(|_| is_ready).and_then(|reading| read_value(ctx, reading, key, add)) {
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
    modules
        .iter()
        .for_each(|(name, version)| mixer.mix(&mut readers, format!("{name} {version}").as_bytes()));
    (ModuleValues { readers, digest }, unseen)
}

fn read_value(ctx: &Ctx, reading: Reading, key: &[u8], mut add: impl FnMut(&[u8])) -> Option<()> {
    let reply = match reading {
        Reading::Dump => ask(ctx, &[b"DUMP", key]),
        Reading::Document => ask(ctx, &[b"JSON.GET", key]),
        Reading::Ranking => ask(ctx, &[b"TOPK.LIST", key, b"WITHCOUNT"]),
        Reading::Series => return read_series(ctx, key, add),
    };
    reply.map(|reply| add(reply.encoded()))
}

fn read_series(ctx: &Ctx, key: &[u8], mut add: impl FnMut(&[u8])) -> Option<()> {
    let info = ask(ctx, &[b"TS.INFO", key])?.to_reply();
    PROPERTIES.iter().for_each(|name| add_reply(info.field(name).unwrap_or(&Reply::Nil), &mut add));
    let mut from = Some(0_i64);
    while let Some(first) = from {
        let page = ask(ctx, &[b"TS.RANGE", key, first.to_string().as_bytes(), b"+", b"COUNT", SAMPLES])?;
        add(page.encoded());
        let Reply::Array(samples) = page.to_reply() else { return None };
        let Some(Reply::Array(last)) = samples.last() else { break };
        let Some(Reply::Integer(time)) = last.first() else { return None };
        from = time.checked_add(1);
    }
    Some(())
}

fn add_reply(reply: &Reply, add: &mut impl FnMut(&[u8])) {
    match reply {
        Reply::Array(parts) => parts.iter().for_each(|part| add_reply(part, add)),
        Reply::Integer(number) => add(&number.to_be_bytes()),
        _ => add(reply.text().unwrap_or_default().as_bytes()),
    }
}

/// The names and versions of the other modules.
fn modules(ctx: &Ctx) -> BTreeSet<(String, i64)> {
    let Some(Reply::Array(list)) = ask(ctx, &[b"MODULE", b"LIST"]).map(|reply| reply.to_reply()) else {
        return BTreeSet::new();
    };
    let described = |module: &Reply| {
        Some((module.field("name")?.text().filter(|name| name != "raft")?, module.field("ver")?.number()?))
    };
    list.iter().filter_map(described).collect()
}
