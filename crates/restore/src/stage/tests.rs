//! The leader's steps on a model of its server.

use super::*;
use redisraft_frontend::keyspace::{Commands, LocalRedis, Maxmemory, Peek};
use redisraft_frontend::slots::{Fence, KEY, Map, Slots};
use redisraft_model::status::Status;
use redisraft_resp::Reply;
use redisraft_text::{glob, number};
use std::ffi::CStr;
use std::sync::Arc;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Model {
    keys: BTreeMap<(u32, Vec<u8>), Value>,
    /// By key and field, in database 0.
    fields: BTreeMap<[Vec<u8>; 2], Vec<u8>>,
    functions: Vec<u8>,
    evicted: u64,
    written: Written,
    /// Without deletions.
    writes: usize,
    receipts: Vec<Receipt>,
}

fn dump(text: &str) -> Vec<u8> {
    format!("\0{text}0123456789").into_bytes()
}

/// Each key is `database key value`.
fn model(keys: &[&str]) -> Model {
    let key = |text: &&str| {
        let words: Vec<&str> = text.split(' ').collect();
        ((words[0].parse().unwrap(), words[1].into()), (dump(words[2]), 0))
    };
    Model { keys: keys.iter().map(key).collect(), functions: dump("now"), ..Model::default() }
}

impl Commands for Model {
    fn call(&self, database: u32, words: &[&[u8]]) -> Result<Reply, String> {
        let bulk = |bytes: Option<Vec<u8>>| bytes.map_or(Reply::Nil, Reply::Bulk);
        Ok(match *words {
            [b"DUMP", key] => bulk(self.string(database, key)),
            [b"HGET", key, field] => bulk(self.fields.get(&[key.into(), field.into()]).cloned()),
            [b"FUNCTION", b"DUMP"] => Reply::Bulk(self.functions.clone()),
            // One key on each page.
            [b"SCAN", cursor, b"MATCH", pattern, ..] => {
                let cursor: usize = number(cursor).unwrap();
                let found = self.keys.keys().nth(cursor);
                let next = found.map_or(0, |_| cursor + 1);
                let wanted = found.filter(|(at, key)| *at == database && glob::matches(pattern, key));
                let keys = wanted.map(|(_, key)| Reply::Bulk(key.clone())).into_iter().collect();
                Reply::Array(vec![Reply::Bulk(next.to_string().into()), Reply::Array(keys)])
            }
            _ => return Err("ERR unknown command".into()),
        })
    }
}

impl LocalRedis for Model {
    fn write(&mut self, database: u32, _: Maxmemory, words: &[&[u8]]) -> Result<(), String> {
        match *words {
            [b"RESTORE", _, _, value, ..] | [b"FUNCTION", _, value, _] if value == dump("bad") => {
                return Err("ERR Bad data format".into());
            }
            [b"RESTORE", key, _, _, b"ABSTTL"] if self.keys.contains_key(&(database, key.to_vec())) => {
                return Err("BUSYKEY".into());
            }
            [b"RESTORE", key, expiry, value, ..] => {
                self.keys.insert((database, key.to_vec()), (value.to_vec(), number(expiry).unwrap()));
            }
            [b"SET", key, value] => drop(self.keys.insert((database, key.to_vec()), (value.to_vec(), 0))),
            [b"HSET", key, field, value] => {
                drop(self.fields.insert([key.to_vec(), field.to_vec()], value.to_vec()))
            }
            [b"FUNCTION", _, value, _] => self.functions = value.to_vec(),
            [b"UNLINK", ref keys @ ..] => {
                self.keys.retain(|(found, key), _| *found != database || !keys.contains(&key.as_slice()))
            }
            [b"FLUSHDB", _] => self.keys.retain(|(found, _), _| *found != database),
            [b"SWAPDB", one, other] => {
                let pair: [u32; 2] = [one, other].map(|word| number(word).unwrap());
                let moved = |at: u32| if pair.contains(&at) { pair[0] + pair[1] - at } else { at };
                let keys = std::mem::take(&mut self.keys).into_iter();
                self.keys = keys.map(|((at, key), value)| ((moved(at), key), value)).collect();
            }
            _ => panic!("{words:?}"),
        }
        self.writes += usize::from(words[0] != b"UNLINK");
        Ok(())
    }

    fn replicate(&mut self, _: u32, _: &CStr, arguments: &[&[u8]]) {
        self.receipts.push(Receipt::of_key(arguments[0]).unwrap());
    }

    fn peek(&self, database: u32, key: &[u8]) -> Option<Peek> {
        let (_, expiry) = self.keys.get(&(database, key.into()))?;
        Some(Peek { expiry: Some(*expiry).filter(|at| *at > 0), string_bytes: None })
    }

    fn string(&self, database: u32, key: &[u8]) -> Option<Vec<u8>> {
        self.keys.get(&(database, key.into())).map(|(value, _)| value.clone())
    }

    fn sizes(&self) -> Vec<u64> {
        (0..16).map(|database| self.keys.keys().filter(|(at, _)| *at == database).count() as u64).collect()
    }

    fn has_command(&self, name: &str) -> bool {
        name != "ft._list"
    }

    fn evictions(&self) -> u64 {
        self.evicted
    }
}

impl Dataset for Model {
    fn take_written(&mut self) -> Written {
        std::mem::take(&mut self.written)
    }

    fn status(&self) -> Arc<Status> {
        Arc::new(Status { cluster_id: "id".into(), ..Status::default() })
    }

    fn stall_limit_ms(&self) -> u64 {
        0
    }
}

const CALLER: Caller = Caller { client: 1, epoch: 1, now_us: 0 };
const NOW: [&str; 6] = ["0 a1 same", "0 a2 new", "0 a3 new", "0 b new", "0 __raft_once__ table", "2 a4 new"];
const PAST: [&str; 4] = ["0 a1 same", "0 a2 old", "0 a5 old", "1 a6 old"];
const SWAP: &str = "swap 0 15 1 14";

struct Scene {
    stage: Stage,
    data: Model,
    length: usize,
}

impl Scene {
    /// All records are added, the first one twice, in pieces that end anywhere.
    fn staged(scope: &str, past: &Model) -> Scene {
        let (mut bytes, mut scene) =
            (Vec::new(), Scene { stage: Stage::default(), data: model(&NOW), length: 0 });
        for ((database, key), (value, expiry)) in past.keys.iter().chain(past.keys.first_key_value()) {
            Record { database: *database, key, expiry: *expiry, value }.encode(&mut bytes);
        }
        scene.run(CALLER, &format!("BEGIN 7 {scope}")).unwrap();
        // After a failure the other pieces are refused.
        bytes.chunks(7).for_each(|piece| drop(scene.stage.step(&mut scene.data, CALLER, &Step::Add(piece))));
        Scene { length: bytes.len(), ..scene }
    }

    fn run(&mut self, caller: Caller, line: &str) -> Result<Vec<u8>, String> {
        let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        self.stage.step(&mut self.data, caller, &Step::decode(&words).unwrap())
    }

    fn commit(&mut self, caller: Caller, functions: &[u8]) -> Result<String, String> {
        let step =
            Step::Commit { length: self.length as u64, functions, map: b"", left_out: Slots::default() };
        let reply = self.stage.step(&mut self.data, caller, &step);
        reply.map(|reply| String::from_utf8(reply).unwrap())
    }

    fn assert_unchanged(&self) {
        assert_eq!((&self.data.keys, &self.data.functions), (&model(&NOW).keys, &dump("now")));
        assert!(self.data.receipts.iter().all(|receipt| !receipt.is_done));
    }
}

#[test]
fn both_ways_lead_to_the_past_and_keep_the_table_of_retries() {
    let expected = model(&[&PAST[..], &["0 __raft_once__ table"]].concat());
    for (scope, summary) in
        [("all", "3 keys deleted, 1 overwritten, 2 brought back"), (SWAP, "4 keys have taken the place of 5")]
    {
        let mut scene = Scene::staged(scope, &model(&PAST));
        assert!(model(&NOW).keys.iter().all(|(key, value)| scene.data.keys[key] == *value), "U2");
        assert_eq!(scene.commit(CALLER, &dump("then")).as_deref(), Ok(summary));
        assert_eq!((&scene.data.keys, &scene.data.functions), (&expected.keys, &dump("then")));
        assert_eq!(
            scene.data.receipts,
            [Receipt { id: "7".into(), is_done: true, ..Receipt::abandoned("") }]
        );
        assert!(scene.commit(CALLER, b"").is_err());
    }
}

#[test]
fn a_transaction_leaves_the_map_alone_and_does_not_run_behind_a_fence() {
    let map = Map::new("d", "a", "id", Vec::new());
    let fence = Some(Fence { attempt: "x".into(), target: "a".into(), slots: Slots::all() });
    let fenced = Map { fence, ..map.clone() };
    for (scope, past, map, runs) in [
        ("all", &PAST[..3], &map, true),
        ("swap 0 15", &PAST[..3], &map, true),
        ("all", &PAST[..3], &fenced, false),
        ("swap 0 15", &PAST[..3], &fenced, false),
        ("all", &PAST, &map, false),
        (SWAP, &PAST, &map, false),
    ] {
        let (mut scene, key) = (Scene::staged(scope, &model(past)), (MAP_DATABASE, KEY.to_vec()));
        scene.data.keys.insert(key.clone(), (map.encode(), 0));
        assert_eq!(scene.commit(CALLER, b"").is_ok(), runs, "{scope} {past:?}");
        assert_eq!(scene.data.keys.remove(&key), Some((map.encode(), 0)));
        assert_eq!(scene.data.keys == model(&NOW).keys, !runs);
    }
}

#[test]
fn restore_commits_only_if_it_leaves_out_the_moved_slots() {
    let slot = redisraft_resp::key_slot(b"b");
    let (moved, mut map) = (Slots::of([(slot, slot)]), Map::new("d", "a", "id", Vec::new()));
    map.owners = map.owners.with(&moved, "a", 3);
    for (scope, past, left_out, runs) in [
        ("all", "0 a1 old", &moved, true),
        ("all", "0 a1 old", &Slots::default(), false),
        ("all", "0 b old", &moved, false),
        ("swap 0 15", "0 a1 old", &moved, false),
    ] {
        let (mut scene, key) = (Scene::staged(scope, &model(&[past])), (MAP_DATABASE, KEY.to_vec()));
        scene.data.keys.insert(key.clone(), (map.encode(), 0));
        let (length, left_out) = (scene.length as u64, left_out.clone());
        let commit = Step::Commit { length, functions: b"", map: b"", left_out };
        assert_eq!(scene.stage.step(&mut scene.data, CALLER, &commit).is_ok(), runs, "{scope} {past}");
        scene.data.keys.remove(&key);
        if runs {
            assert_eq!(scene.data.keys, model(&[past, "0 b new", "0 __raft_once__ table"]).keys);
            assert_eq!(scene.data.receipts[0].spared, moved);
        } else {
            scene.assert_unchanged();
        }
    }
}

#[test]
fn the_table_of_retries_gains_what_it_has_lost_and_loses_nothing() {
    let table = |records: &[(usize, &str, &str)]| {
        records
            .iter()
            .map(|(at, field, record)| ([once::KEYS[*at].into(), (*field).into()], (*record).into()))
            .collect()
    };
    let mut scene = Scene::staged("all", &model(&PAST));
    scene.data.fields = table(&[(0, "newer", "1029"), (0, "older", "5"), (1, "previous", "1029")]);
    scene.run(CALLER, "REMEMBER 0 usage 1 lost 0 newer 5 older 1029 previous 5").unwrap();
    let expected = [(0, "newer", "1029"), (0, "older", "1029"), (1, "previous", "1029"), (0, "lost", "0")];
    assert_eq!(scene.data.fields, table(&expected));
}

#[test]
fn a_pattern_leaves_other_keys_and_writes_only_what_differs() {
    let mut past = model(&PAST);
    let mut scene = Scene::staged("=a*", &past);
    scene.commit(CALLER, b"").unwrap();
    assert_eq!(scene.data.keys, model(&[&PAST[..], &["0 b new", "0 __raft_once__ table"]].concat()).keys);
    assert_eq!((scene.data.writes, &scene.data.functions), (3, &dump("now")));
    past.keys.values_mut().for_each(|(_, expiry)| *expiry = 9);
    let mut scene = Scene::staged("=a*", &past);
    scene.commit(CALLER, b"").unwrap();
    assert_eq!(scene.data.value(0, b"a1"), Ok(Some((dump("same"), 9))));
}

#[test]
fn a_value_that_the_leader_does_not_take_changes_nothing() {
    for scope in ["all", SWAP] {
        for (last, functions) in [("1 z bad", "then"), ("1 z good", "bad")] {
            let mut scene = Scene::staged(scope, &model(&[&PAST[..], &[last]].concat()));
            assert!(scene.commit(CALLER, &dump(functions)).is_err());
            scene.assert_unchanged();
        }
    }
}

#[test]
fn a_restore_ends_with_its_connection_its_leadership_or_its_end() {
    let (next, outsider) = (Caller { epoch: 2, ..CALLER }, Caller { client: 2, ..CALLER });
    let ends: [&dyn Fn(&mut Scene); 5] = [
        &|scene| scene.stage.clean_up_if_due(&mut scene.data, 1, 0, |_| false),
        &|scene| scene.stage.clean_up_if_due(&mut scene.data, 1, TIMEOUT_US + 1, |_| true),
        &|scene| Stage::default().clean_up_if_due(&mut scene.data, 2, 0, |_| true),
        &|scene| drop(scene.run(outsider, "END 7")),
        &|scene| drop(scene.run(next, "FACTS")),
    ];
    for end in ends {
        let mut scene = Scene::staged(SWAP, &model(&PAST));
        assert!(scene.commit(next, b"").is_err() && scene.commit(outsider, b"").is_err());
        assert_eq!(scene.run(outsider, "BEGIN 8 all"), Err("restore 7 is running".into()));
        scene.run(outsider, "END 8").unwrap();
        assert_eq!(scene.data.sealed(), [14, 15]);
        end(&mut scene);
        scene.assert_unchanged();
        assert!(scene.commit(CALLER, b"").is_err(), "U3");
        scene.assert_unchanged();
    }
}

#[test]
fn a_spare_database_that_was_disturbed_is_not_swapped_in() {
    type Disturb = fn(&mut Model);
    let cases: [(Disturb, &str); 2] = [
        (|data| data.evicted += 1, "evicted"),
        (|data| data.force(14, &[b"FLUSHDB", b"SYNC"]).unwrap(), "has flushed"),
    ];
    for (disturb, reason) in cases {
        let mut scene = Scene::staged(SWAP, &model(&PAST));
        disturb(&mut scene.data);
        assert!(scene.commit(CALLER, b"").unwrap_err().contains(reason));
        scene.assert_unchanged();
    }
}

#[test]
fn write_of_a_client_ends_a_swap_and_stays() {
    let ends: [&dyn Fn(&mut Scene); 3] =
        [&|_| {}, &|scene| scene.stage.clean_up_if_due(&mut scene.data, 1, 0, |_| true), &|scene| {
            drop(scene.run(CALLER, "END 7"))
        }];
    for end in ends {
        let mut scene = Scene::staged(SWAP, &model(&PAST));
        scene.data.keys.extend(model(&["15 k v", "15 a2 v"]).keys);
        scene.data.written = ["k", "a2", "deleted"].map(|key| (15, key.into())).into();
        end(&mut scene);
        assert!(scene.commit(CALLER, b"").unwrap_err().contains("has written to the spare database 15"));
        assert_eq!(scene.data.keys, model(&[&NOW[..], &["15 k v", "15 a2 v"]].concat()).keys);
    }
}

#[test]
fn only_a_sealed_database_is_cleaned_up() {
    let mut data = model(&["3 k v", "15 k v"]);
    data.keys.extend([3, 15].map(|database| ((database, SEAL_KEY.to_vec()), (seal(15), 0))));
    Stage::default().clean_up_if_due(&mut data, 1, 0, |_| true);
    assert_eq!(data.leader_info().unwrap().sizes, [(3, 2)].into());
}

/// A restore with `KEEP-LATER` that has received all its records and `WATCH`.
fn watching(scope: &str, is_flush: bool, past: &[&str], created: &[&str]) -> Scene {
    let (mut bytes, mut scene) =
        (Vec::new(), Scene { stage: Stage::default(), data: model(&NOW), length: 0 });
    for ((database, key), (value, expiry)) in &model(past).keys {
        Record { database: *database, key, expiry: *expiry, value }.encode(&mut bytes);
    }
    created.iter().for_each(|key| Record::absent(0, key.as_bytes()).encode(&mut bytes));
    scene.run(CALLER, &format!("BEGIN 7 {scope}")).unwrap();
    for step in
        [Step::KeepLater { is_flush }].into_iter().chain(bytes.chunks(7).map(Step::Add)).chain([Step::Watch])
    {
        scene.stage.step(&mut scene.data, CALLER, &step).unwrap();
    }
    Scene { length: bytes.len(), ..scene }
}

#[test]
fn keep_later_skips_keys_that_the_log_or_an_event_names_or_that_exist() {
    for scope in ["all", "swap 0 15"] {
        let mut scene =
            watching(scope, true, &["0 a2 old", "0 logged old", "0 notified old", "0 read old"], &[]);
        let mut names = Vec::new();
        Record::absent(0, b"logged").encode(&mut names);
        scene.stage.step(&mut scene.data, CALLER, &Step::Keep { names: &names }).unwrap();
        scene.stage.note_event(0, b"del", b"notified");
        scene.stage.note_event(0, b"keymiss", b"read");
        let reply = scene.commit(CALLER, b"").unwrap();
        assert!(["1 brought back\n", "a2", "notified"].iter().all(|part| reply.contains(part)), "{reply}");
        assert_eq!(scene.data.keys, model(&[&NOW[..], &["0 read old"]].concat()).keys, "{scope}");
    }
}

#[test]
fn keep_later_notices_a_write_without_an_event() {
    let mut scene = watching("all", false, &["0 a1 old", "0 a2 old"], &["a3", "b"]);
    scene.data.keys.extend(model(&["0 a2 silent", "0 b silent"]).keys);
    assert!(scene.commit(CALLER, b"").unwrap().starts_with("1 keys deleted, 1 overwritten, 0 brought back"));
    assert_eq!(
        scene.data.keys,
        model(&[&["0 a1 old", "0 a2 silent", "0 b silent"], &NOW[4..]].concat()).keys
    );
}

#[test]
fn count_that_pfcount_stores_during_the_restore_is_no_write() {
    // Two dumps of one HyperLogLog: a plain string without a count, and a compressed one with a count.
    let stale = b"\0\x12HYLL\x01\0\0\0\0\0\0\0\0\0\0\x80\x7f\xff0123456789";
    let counted = b"\0\xc3\x10\x12\x09HYLL\x01\0\0\0\x07\0\x80\0\x01\x7f\xff0123456789";
    let mut data = model(&[]);
    data.keys.insert((0, b"a1".into()), (stale.into(), 0));
    let (mut later, mut held) = (LaterWrites::new(false), Vec::new());
    let record = Record::absent(0, b"a1");
    record.encode(&mut held);
    later.note_versions(&data, &held).unwrap();
    later.is_watching = true;
    data.keys.insert((0, b"a1".into()), (counted.into(), 0));
    assert_eq!(later.select(&data, &[record]).unwrap().surplus.len(), 1);
}

#[test]
fn keep_later_fails_after_a_flush_in_its_last_moments() {
    for scope in ["all", SWAP] {
        let mut scene = watching(scope, true, &PAST, &[]);
        scene.stage.note_flush();
        assert!(scene.commit(CALLER, b"").unwrap_err().contains("flushed or swapped"));
        scene.assert_unchanged();
    }
}
