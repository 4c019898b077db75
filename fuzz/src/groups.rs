//! Groups and moves of slots: the map, the records of a move, `RAFT.STEP`, and what administrators type.

use crate::Seeds;
use crate::errors::one_short_line;
use crate::input::{Input, conversation, conversation_seed, encoded, words};
use crate::memory::within;
use redisraft_frontend::keyspace::{Commands, LocalRedis, Maxmemory, Peek};
use redisraft_frontend::shared_config::gossip::UsersCall;
use redisraft_frontend::slots::migrations::{Translation, translate};
use redisraft_frontend::slots::{Arrival, COUNT, Group, Hidden, Map, Slots, check_name};
use redisraft_groups::admin::{AdminCommand, GroupRequest};
use redisraft_groups::fuzz::{Backlog, GroupMetadata, Record};
use redisraft_groups::status::{self, Heard};
use redisraft_groups::step::{Step, slices};
use redisraft_groups::steps::{Context, GroupServer, Steps};
use redisraft_model::status::Status;
use redisraft_resp::{Reply, key_slot, parse_reply};
use sha2::{Digest, Sha256};
use std::ffi::CStr;
use std::rc::Rc;

/// A form, and then a map, records, steps, the words of an order, or group metadata and a reply of `RAFT.CHANGES`.
pub fn check(data: &[u8]) {
    let mut input = Input(data);
    within((256 << 10) + 256 * data.len(), || match input.u8() % 5 {
        0 => map(input.rest()),
        1 => records(input.rest()),
        2 => steps(input.rest()),
        3 => order(&words(input.rest())),
        _ => backlog(&words(input.rest())),
    });
}

fn map(bytes: &[u8]) {
    match Map::decode(bytes) {
        Ok(map) => {
            assert!(Map::is_stored_in(bytes));
            assert_eq!(Map::decode(&map.encode()).as_ref(), Ok(&map), "what is encoded comes back");
            let owned: usize = map.groups.keys().map(|name| map.owners.slots_of(name).len()).sum();
            assert_eq!(owned, usize::from(COUNT), "each slot has one owner");
            assert!(!map.served().overlaps(&map.hidden()));
        }
        Err(error) => one_short_line(&error),
    }
}

fn records(bytes: &[u8]) {
    let Ok(records) = Record::decode_all(bytes) else { return };
    let mut again = Vec::new();
    records.iter().for_each(|record| record.encode(&mut again));
    assert_eq!(Record::decode_all(&again).as_ref(), Ok(&records), "what is encoded comes back");
    assert!(records.is_empty() || Record::decode_all(&again[..again.len() - 1]).is_err(), "a cut is noticed");
}

/// A leader's server, which has the string `k`, and notes what is written.
#[derive(Default)]
struct Leader {
    map: Option<Rc<Map>>,
    hidden: Hidden,
    writes: usize,
}

impl Commands for Leader {
    fn call(&self, _: u32, command: &[&[u8]]) -> Result<Reply, String> {
        let bulk = |text: &str| Reply::Bulk(text.into());
        Ok(match command[0] {
            b"SCAN" => Reply::Array(vec![bulk("0"), Reply::Array(vec![bulk("k")])]),
            b"HSCAN" => Reply::Array(vec![bulk("0"), Reply::Array(vec![bulk("field"), bulk("5 1 :1")])]),
            b"MGET" => Reply::Array(vec![bulk("v"); command.len() - 1]),
            b"MODULE" => Reply::Array(Vec::new()),
            _ => Reply::Nil,
        })
    }
}

impl LocalRedis for Leader {
    fn write(&mut self, database: u32, _: Maxmemory, command: &[&[u8]]) -> Result<(), String> {
        if database != 0 {
            assert!(
                command[0].to_ascii_uppercase().ends_with(b"PUBLISH"),
                "a group runs no other command here"
            );
            return Ok(());
        }
        let keys: Vec<&[u8]> = match command[0] {
            b"MSET" => command[1..].iter().copied().step_by(2).collect(),
            b"UNLINK" => command[1..].to_vec(),
            b"SET" | b"RESTORE" => vec![command[1]],
            _ => Vec::new(),
        };
        let served = self.map.as_ref().map(|map| map.served()).unwrap_or_default();
        assert!(
            !keys.iter().any(|key| served.contains(key_slot(key))),
            "S7: a move changes no key that is served"
        );
        self.writes += 1;
        Ok(())
    }

    fn replicate(&mut self, _: u32, _: &CStr, _: &[&[u8]]) {}

    fn peek(&self, _: u32, key: &[u8]) -> Option<Peek> {
        (key == b"k").then_some(Peek { expiry: Some(7), string_bytes: Some(1) })
    }

    fn string(&self, _: u32, _: &[u8]) -> Option<Vec<u8>> {
        unreachable!("a step reads strings by MGET")
    }

    fn sizes(&self) -> Vec<u64> {
        unreachable!("a step reads INFO keyspace")
    }

    fn has_command(&self, _: &str) -> bool {
        true
    }

    fn evictions(&self) -> u64 {
        0
    }
}

impl GroupServer for Leader {
    fn map(&self) -> Option<Rc<Map>> {
        self.map.clone()
    }

    fn store(&mut self, map: Map) {
        // Every other node, and this one after a restart, has only the bytes.
        let stored = Map::decode(&map.encode()).expect("a map that is stored can be read");
        assert_eq!(stored.encode(), map.encode());
        self.hidden.follow(Some(&map));
        self.map = Some(Rc::new(map));
    }

    fn with_hidden<T>(&mut self, work: impl FnOnce(&mut Hidden) -> T) -> T {
        work(&mut self.hidden)
    }

    fn announce(&mut self, _: char, _: &CStr, _: &[u8]) {}

    fn prepare_fence(&mut self, _: &Slots) -> Result<(), String> {
        Ok(())
    }
}

/// Group `a` has all slots, and `b` has joined.
fn maps() -> [Map; 2] {
    let mut first = Map::new("d", "a", "id-a", Vec::new());
    let joined =
        first.admit("b", Group { cluster_id: "id-b".into(), ..Group::default() }).expect("a new name");
    [first, joined]
}

/// The senders `A` and `B` are threads of the leaders of `a` and `b`. Other senders are clients of one of them. The word
/// `@` stands for the map of the other group.
fn steps(bytes: &[u8]) {
    let mut groups = maps().map(|map| {
        let status = Status { cluster_id: map.own().cluster_id.clone(), ..Status::default() };
        (Steps::default(), Leader { map: Some(Rc::new(map)), ..Leader::default() }, status)
    });
    for (second, (sender, words)) in (1..).zip(conversation(bytes)) {
        let other = groups[usize::from(sender % 2)].1.map.as_ref().expect("a group").encode();
        let words: Vec<&[u8]> =
            words.into_iter().map(|word| if word == b"@" { &other } else { word }).collect();
        decoders(words.get(1..).unwrap_or_default());
        let (steps, leader, status) = &mut groups[usize::from(1 - sender % 2)];
        let (is_own, writes) = (b"AB".contains(&sender), leader.writes);
        let context = Context {
            client: sender.into(),
            is_own,
            epoch: 1,
            now_us: second * 1_000_000,
            pause_us: 100_000,
            batch: 16,
            confirms_reads: false,
            status,
        };
        if let Err(failure) = steps.take(leader, &context, &words) {
            assert!(!failure.reason().is_empty() && !failure.reason().contains(['\r', '\n']), "{failure:?}");
        }
        assert!(is_own || leader.writes == writes, "S4: keys arrive only by the group's own mover");
    }
}

/// The words follow the recipient of `RAFT.STEP`, or that of `RAFT.USERS`.
fn decoders(words: &[&[u8]]) {
    if let Ok(step) = Step::decode(words) {
        assert_eq!(Step::decode(&slices(&step.encode())).as_ref(), Ok(&step), "what is encoded comes back");
    }
    if let Some(call) = UsersCall::decode(words) {
        let encoded = call.encode();
        assert_eq!(UsersCall::decode(&Vec::from_iter(encoded.iter().map(Vec::as_slice))), Some(call));
    }
}

/// The words follow `RAFT.GROUP`, `RAFT.SLOTS` and `CLUSTER`.
fn order(words: &[&[u8]]) {
    for request in [GroupRequest::of_group(words), GroupRequest::of_slots(words)] {
        match request {
            Ok(GroupRequest::AdminCommand(AdminCommand::Move { slots, target, .. })) => {
                assert!(check_name(target.as_bytes()).is_ok());
                named_slots(&slots);
            }
            Ok(GroupRequest::AdminCommand(AdminCommand::Take(slots))) => {
                assert!(words[words.len() - 1].eq_ignore_ascii_case(b"force"), "only FORCE loses keys");
                named_slots(&slots);
            }
            Ok(_) => {}
            Err(error) => one_short_line(&error),
        }
    }
    let [mut map, _] = maps();
    map.groups.get_mut("b").expect("it has joined").nodes.push(Default::default());
    match translate(&map, words) {
        Ok(Translation::Run(order, _)) => {
            let order: Vec<&[u8]> = order.iter().map(String::as_bytes).collect();
            assert!(GroupRequest::of_slots(&order).is_ok(), "a stock command becomes a valid order");
        }
        Ok(Translation::Reply(_)) => {}
        Err(error) => one_short_line(&error),
    }
}

fn named_slots(slots: &Slots) {
    assert!(!slots.is_empty() && slots.runs().all(|(first, last)| first <= last && last < COUNT));
    assert!(slots.runs().zip(slots.runs().skip(1)).all(|(run, next)| run.1 + 1 < next.0));
    assert_eq!(slots.to_string().parse().as_ref(), Ok(slots), "what is shown is the same slots");
}

fn backlog(words: &[&[u8]]) {
    let [metadata, reply, ..] = words else { return };
    let Ok(metadata) = GroupMetadata::decode(metadata) else { return };
    let lacks_nothing =
        metadata.all(GroupMetadata::SERVER).count() > 1 || metadata.check_source(&metadata).is_ok();
    assert!(
        lacks_nothing && metadata.word_limit().is_none_or(|_| metadata.all(GroupMetadata::LIMIT).count() > 0)
    );
    let Ok(Some((reply, _))) = parse_reply(reply) else { return };
    show(&metadata, &reply);
    let arrival = Arrival { attempt: "t".into(), source: "a".into(), slots: Slots::of([(0, 8191)]) };
    let mut backlog = Backlog::new(&metadata);
    if let Err(failure) = backlog.read(reply, &arrival) {
        one_short_line(failure.reason());
    }
    assert!(
        backlog.keys().all(|key| arrival.slots.contains(key_slot(key))),
        "only keys that move are pulled"
    );
    assert!(Record::decode_all(&backlog.records).is_ok());
}

/// Renders `RAFT.STATUS ALL` as if group `a` had sent this metadata, and this reply as its status.
fn show(metadata: &GroupMetadata, reply: &Reply) {
    let [a, b] = maps();
    let of_a =
        Heard { map: Ok(a.clone()), status: Some(Ok(reply.clone())), metadata: Some(metadata.clone()) };
    let of_b = Heard { map: Ok(b), status: None, metadata: Some(GroupMetadata::default()) };
    let lines = status::lines(&a, &[("a".into(), of_a), ("b".into(), of_b)].into(), 0);
    assert!(!lines.iter().any(|line| line.contains(['\r', '\n'])), "a status line has no line end");
}

pub fn seeds() -> Seeds {
    let text = |bytes: Vec<u8>| String::from_utf8(bytes).expect("text");
    let [mut source, mut target] = maps();
    target.set_nodes(vec![Default::default()]);
    target.want("m", &Slots::of([(0, 9000)])).expect("a move");
    target.arrive("t");
    source.merge(&target);
    source.put_up(source.fence_for(&target).expect("a fence"));
    let (source, target) = (text(source.encode()), text(target.encode()));

    let records = text(encoded(&["s k v", "s {k}2 v 9", "d {k}3 v", "a {k}4", "l k expired", "o field 6"]));
    let put = format!("B*\tPUT\tt\t0\t{records}");
    let (want, next) = ("b*\tWANT\t@\tm\t0-9000", "B*\tNEXT\tt");
    let moved = [
        want,
        next,
        "ad/a\tSCAN\t0-9000\t0 0",
        "ad/a\tSCAN\t0-9000\t1 0",
        &put,
        "B*\tNOTE\tt\t1\t50\tslow",
        "a*\tFENCE\t@",
        "a*\tSTATES\tk\tx",
        "A*\tTELL\tb",
        "B*\tOWN\tt\t1\t@\t5",
        "a*\tSYNC\t@\t\tfalse",
        "A*\tNEXT\tu",
    ];
    let lost =
        [want, next, "B*\tSILENT\ta\tdown", "B*\tTAKE\t0-16383", "a*\tSYNC\t@\t\tfalse", "A*\tDISCARD\t0-9"];
    let given_up = [want, next, "a*\tFENCE\t@", "b*\tSYNC\t@\tt\ttrue", "b*\tCANCEL\tm", "A*\tHEAR\t@\tt"];
    let newcomer = text(Map::new("d", "c", "id-c", Vec::new()).encode());
    let (admit, sync) = (format!("a*\tADMIT\t{newcomer}"), format!("a*\tSYNC\t{source}\t\tfalse"));
    let members = [
        &admit,
        "A*\tSILENT\tc\tdown",
        "A*\tFORGET\tc",
        "B*\tLEAVE",
        "B*\tCREATE\t@",
        &sync,
        "A*\tRESUME\t@",
    ];
    let others = [
        "a*\tFACTS",
        "a*\tMAP",
        "a*\tPUBLISH\tPUBLISH\tc\tm",
        "a*\tPOINT\tSAVED\t20261223T000002Z-01c00005",
        "a*\tNEXT\tt",
        "B*\tNEWCOMER\td\tc",
    ];
    let foreign_key = format!("B*\tPUT\tt2\t0\t{}", text(encoded(&["s k v"])));
    let second_move = [&moved[..], &["b*\tWANT\t@\tm2\t9001-9999", "B*\tNEXT\tt2", &foreign_key]].concat();

    let effects =
        text(encoded(&["MSET k v x v", "HSET __raft_once__ f 1", "SELECT 1", "COPY a k", "FLUSHALL"]));
    let metadata = "server redis 8.0.1\nmodule bf\nlimit proto-max-bulk-len 9\nkeys mset 1 -1 2\n";
    let node = &redisraft_text::hex(&Sha256::digest("id-b:0"))[..40];
    let long_pause = [want, next, "a*\tFENCE\t@", "B*\tOWN\tt\t0\t@\t281474976710656"];
    vec![
        ("source", format!("\0{source}").into()),
        ("target", format!("\0{target}").into()),
        ("records", format!("\x01{records}").into()),
        ("moved", conversation_seed(2, &second_move)),
        ("lost", conversation_seed(2, &lost)),
        ("given-up", conversation_seed(2, &given_up)),
        ("members", conversation_seed(2, &members)),
        ("others", conversation_seed(2, &others)),
        ("found-map-that-cannot-be-read", conversation_seed(2, &long_pause)),
        ("move", b"\x03MOVE\t[0-99],200\t7\tTO\tb\tWAIT".into()),
        ("take", b"\x03TAKE\t5-9\tFORCE".into()),
        ("balance", b"\x03BALANCE\ta=1.5,b=0\tDRYRUN".into()),
        ("join", b"\x03JOIN\tc\th:1,[::1]:2".into()),
        ("migrate", format!("\x03MIGRATESLOTS\tSLOTSRANGE\t0\t99\tNODE\t{node}").into()),
        ("changes", format!("\x04{metadata}\t*2\r\n:9\r\n*1\r\n*2\r\n:8\r\n*5\r\n{effects}").into()),
    ]
}
