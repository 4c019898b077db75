//! Changes the dataset of a temporary server: deletes the keys of some slots, and copies keys and functions from
//! another temporary server.

use crate::past::PastServer;
use crate::past_dump::{Observer, Progress};
use crate::records::{Record, shown};
use redisraft_frontend::keyspace::dump::is_time_series;
use redisraft_frontend::keyspace::{Cursor, Scan};
use redisraft_frontend::once;
use redisraft_frontend::slots::{self, Map, Slots};
use redisraft_model::dataset::blessing;
use redisraft_resp::{Reply, key_slot};
use std::collections::BTreeMap;

/// A limit on the size of an argument that exceeds the dump of any value that fits into memory.
const WORD_LIMIT: &[u8] = b"1024gb";

/// Raises the limits on the size of commands, and selects database 0. Also turns the append only file off, because the
/// server saves a dump at the end.
pub fn prepare(server: &mut PastServer) -> Result<(), String> {
    let settings: [[&[u8]; 2]; 3] = [
        [b"appendonly", b"no"],
        [b"proto-max-bulk-len", WORD_LIMIT],
        [b"client-query-buffer-limit", WORD_LIMIT],
    ];
    server.pipeline(&settings.map(|[name, value]| vec![&b"CONFIG"[..], b"SET", name, value]))?;
    server.call(&[b"SELECT", b"0"]).map(drop)
}

pub fn store_map(server: &mut PastServer, map: &Map) -> Result<(), String> {
    server.call(&[b"SELECT", slots::DATABASE.to_string().as_bytes()])?;
    server.call(&[b"SET", slots::KEY, &map.encode()]).map(drop)
}

/// Passes the keys of these slots to `visit`, page by page. The keys of the `RAFT.ONCE` table belong to no slot, and
/// are skipped.
fn scan(
    server: &mut PastServer,
    slots: &Slots,
    observer: Observer,
    mut visit: impl FnMut(&mut PastServer, &[Vec<u8>]) -> Result<(), String>,
) -> Result<(), String> {
    if slots.is_empty() {
        return Ok(());
    }
    let (mut cursor, mut scanned) = (Cursor::START, 0);
    while let Some(mut keys) = server.next_page(Scan::Keys, &mut cursor)? {
        scanned += keys.len() as u64;
        observer(Progress::Dividing { keys: scanned })?;
        keys.retain(|key| slots.contains(key_slot(key)) && !once::KEYS.contains(&&key[..]));
        if !keys.is_empty() {
            visit(server, &keys)?;
        }
    }
    Ok(())
}

pub fn delete(server: &mut PastServer, slots: &Slots, observer: Observer) -> Result<(), String> {
    scan(server, slots, observer, |server, keys| {
        server
            .call(&[&b"DEL"[..]].into_iter().chain(keys.iter().map(Vec::as_slice)).collect::<Vec<_>>())
            .map(drop)
    })
}

/// Copies the keys of these slots. Also copies the records of `RAFT.ONCE`, as a move does.
pub fn copy_keys(
    from: &mut PastServer,
    to: &mut PastServer,
    slots: &Slots,
    observer: Observer,
) -> Result<(), String> {
    scan(from, slots, observer, |from, keys| {
        let mut series = Vec::new();
        from.visit_keys(0, keys, &mut |records: &[(Record, u64)]| {
            let expiries: Vec<String> = records.iter().map(|(record, _)| record.expiry.to_string()).collect();
            let (mut commands, mut blessings): (Vec<Vec<&[u8]>>, _) = (Vec::new(), Vec::new());
            for ((Record { key, value, .. }, _), expiry) in records.iter().zip(&expiries) {
                series.extend(is_time_series(value).then(|| key.to_vec()));
                let (dump, blessing) = blessing::split(value);
                commands.push(vec![b"RESTORE", key, expiry.as_bytes(), dump, b"REPLACE", b"ABSTTL"]);
                blessings.extend(blessing.map(|it| it.command(key).to_vec()));
            }
            to.pipeline(&commands)?;
            to.pipeline_with_errors(&blessings)?.iter().try_for_each(blessing::check)
        })?;
        series.iter().try_for_each(|key| check_series(from, key))
    })?;
    for hash in once::KEYS {
        from.fields(hash)?.iter().try_for_each(|words| remember(to, words.as_chunks().0))?;
    }
    Ok(())
}

/// Fails if a time series has compaction rules, because `RESTORE` drops them.
fn check_series(server: &mut PastServer, key: &[u8]) -> Result<(), String> {
    match server.call(&[b"TS.INFO", key])?.field("rules") {
        Some(Reply::Array(rules)) if rules.is_empty() => Ok(()),
        _ => Err(format!(
            "the series {} would lose its compaction rules: give the groups their former names, and no slots",
            shown(key)
        )),
    }
}

/// Like [`once::merge`], but for many pairs of a field and a record at once.
fn remember(server: &mut PastServer, records: &[[Vec<u8>; 2]]) -> Result<(), String> {
    let questions =
        records.iter().flat_map(|[field, _]| once::KEYS.map(|hash| vec![&b"HGET"[..], hash, field]));
    let known = server.pipeline(&questions.collect::<Vec<_>>())?;
    let mut commands: Vec<Vec<&[u8]>> = Vec::new();
    for ([field, record], known) in records.iter().zip(known.chunks(once::KEYS.len())) {
        let is_newer =
            known.iter().filter_map(Reply::bytes).all(|it| once::sequence_of(it) < once::sequence_of(record));
        if is_newer && field != once::USAGE {
            commands.push(vec![b"HSET", once::KEYS[0], field, record]);
        }
    }
    server.pipeline(&commands).map(drop)
}

/// The code of each library, by its name.
fn libraries(server: &mut PastServer) -> Result<BTreeMap<String, Vec<u8>>, String> {
    let library =
        |it: &Reply| Some((it.field("library_name")?.text()?, it.field("library_code")?.bytes()?.to_vec()));
    Ok(server.call(&[b"FUNCTION", b"LIST", b"WITHCODE"])?.elements().iter().filter_map(library).collect())
}

/// Copies the function libraries. `source` and `target` are the names of the two groups. A library whose code differs
/// is an error; with `is_forced`, the target keeps its own version instead.
pub fn copy_functions(
    from: &mut PastServer,
    to: &mut PastServer,
    [source, target]: [&str; 2],
    is_forced: bool,
) -> Result<(), String> {
    let known = libraries(to)?;
    for (name, code) in libraries(from)? {
        match known.get(&name) {
            None => drop(to.call(&[b"FUNCTION", b"LOAD", &code])?),
            Some(own) if *own == code || is_forced => {}
            Some(_) => {
                return Err(format!(
                    "the library '{name}' has other code in group {source} than in group {target}: add FORCE to keep \
                     that of {target}"
                ));
            }
        }
    }
    Ok(())
}
