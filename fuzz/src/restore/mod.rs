//! Restores: what administrators type, times, the records of the past, the entries that are searched, `RAFT.RESTORING`.

mod steps;

use crate::Seeds;
use crate::errors::one_short_line;
use crate::input::{Input, commands, encoded, words};
use crate::memory::within;
use redisraft_frontend::keyspace::Scan;
use redisraft_frontend::keyspace::dump::{fingerprint, is_same, is_time_series, registers};
use redisraft_model::records::timestamp::Timestamp;
use redisraft_resp::{effects, key_slot, parse_reply};
use redisraft_restore::RestoreCommand;
use redisraft_restore::fuzz::{LeaderInfo, Mistake, Moment, Moved, Receipt, Record, Search, Until};
use redisraft_restore::given_time::GivenTime;

/// A form, and then the words of an order, a time, records, a value, a reply, entries, or steps.
pub fn check(data: &[u8]) {
    let mut input = Input(data);
    // The time zones are listed when one is named first.
    within((2 << 20) + 256 * data.len(), || match input.u8() % 7 {
        0 => order(&words(input.rest())),
        1 => time(&String::from_utf8_lossy(input.rest())),
        2 => records(input),
        3 => value(input.rest()),
        4 => reply(input.rest()),
        5 => entries(&words(input.rest())),
        _ => steps::check(input.rest()),
    });
}

fn order(words: &[&[u8]]) {
    match RestoreCommand::parse(words) {
        Ok(RestoreCommand::Confirm(id)) => {
            assert!(!id.is_empty() && id.bytes().all(|byte| byte.is_ascii_hexdigit()), "an id names a file")
        }
        Ok(RestoreCommand::Plan(wish)) => {
            let has_pattern = |pair: &[&[u8]]| {
                pair[0].eq_ignore_ascii_case(b"match") && Some(pair[1]) == wish.pattern.as_deref()
            };
            assert!(wish.pattern.is_none() || words.windows(2).any(has_pattern));
            for (prefix, key) in
                wish.beside.iter().flat_map(|prefix| words.iter().map(move |key| (prefix, key)))
            {
                assert_eq!(
                    key_slot(&prefix.name(key)),
                    key_slot(key),
                    "a former value is in the slot of its key"
                );
            }
        }
        Ok(RestoreCommand::Kept { .. }) => assert!(words.len() <= 2),
        Ok(_) => assert_eq!(words.len(), 1),
        Err(error) => about_a_time(&error, words.concat().len() + words.len()),
    }
}

fn time(text: &str) {
    match GivenTime::parse(text) {
        Ok(GivenTime { second, .. }) => {
            assert_eq!(second.subsec_nanosecond(), 0);
            let shown = GivenTime::parse(&second.to_string());
            assert_eq!(shown, Ok(GivenTime { second, is_rounded: false }), "what is shown is the same time");
        }
        Err(error) => about_a_time(&error, text.len()),
    }
}

/// Such an error may repeat the time, to show how it is written.
fn about_a_time(error: &str, typed_bytes: usize) {
    assert!(error.len() < 1000 + 3 * typed_bytes && !error.contains(['\r', '\n']), "{error:?}");
}

/// The records arrive in two pieces. The same bytes are also decoded as a `LeaderInfo`, and as a receipt.
fn records(mut input: Input) {
    let (cut, bytes) = (usize::from(input.u8()), input.rest());
    if let Some(leader_info) = LeaderInfo::decode(bytes) {
        assert_eq!(LeaderInfo::decode(&leader_info.encode()), Some(leader_info));
    }
    if let Some(moved) = Moved::decode(bytes) {
        assert_eq!(Moved::decode(&moved.encode()), Some(moved));
    }
    if let Some(receipt) = Receipt::of_key(bytes) {
        assert_eq!(Receipt::of_key(&receipt.key()), Some(receipt));
    }
    let (records, length) = match Record::decode_all(bytes) {
        Ok(decoded) => decoded,
        Err(error) => return one_short_line(&error),
    };
    let (first, used) = Record::decode_all(&bytes[..cut.min(length)]).expect("the start of valid records");
    let (second, _) = Record::decode_all(&bytes[used..length]).expect("the rest of valid records");
    assert_eq!([first, second].concat(), records, "pieces are like the whole");
    let mut again = Vec::new();
    records.iter().for_each(|record| record.encode(&mut again));
    assert_eq!(Record::decode_all(&again), Ok((records, again.len())), "what is encoded comes back");
}

/// A reply of `DUMP`. Its words are also the members of a set, whose order does not matter, and whose bytes do.
fn value(dump: &[u8]) {
    assert!(!is_time_series(dump) || dump[0] == 7);
    assert!(registers(dump).is_none() || dump[0] == 0);
    let mut other = dump.to_vec();
    other.iter_mut().rev().skip(10).take(1).for_each(|last| *last ^= 1);
    // The number of elements takes up to nine bytes, and is not compared: it follows from them.
    assert!(dump.len() <= 20 || !is_same(dump, &other), "a value that differs is restored");

    let mut members: Vec<&[u8]> = words(dump).into_iter().filter(|word| word.len() < 64).take(63).collect();
    let set = |members: &[&[u8]]| {
        let strings = members.iter().flat_map(|member| [&[member.len() as u8], *member].concat());
        [2, members.len() as u8].into_iter().chain(strings).chain([0; 10]).collect::<Vec<u8>>()
    };
    let forward = set(&members);
    members.reverse();
    assert!(is_same(&forward, &set(&members)) && fingerprint(&forward) == fingerprint(&set(&members)));
}

/// A page of a scan.
fn reply(bytes: &[u8]) {
    let Ok(Some((reply, _))) = parse_reply(bytes) else { return };
    match Scan::Keys.page(0, 1, |_| Ok(reply.clone())) {
        Ok((_, keys)) => assert_eq!(keys.len(), reply.elements()[1].elements().len(), "no key is left out"),
        Err(error) => one_short_line(&error),
    }
}

/// A restore cuts the log only between two commands, and never inside a transaction.
fn entries(payloads: &[&[u8]]) {
    const FIRST: u64 = 5;
    for stamp in payloads.iter().filter_map(|payload| Timestamp::decode(payload)) {
        assert_eq!(Timestamp::decode(&stamp.encode()), Some(stamp));
    }
    for moment in [
        Moment::BeforeFlush,
        Moment::BeforeRestore("ab".into()),
        Moment::Time(100),
        Moment::Entry(6),
        Moment::BeforeWrite { database: 0, key: b"b".into(), counts_expiry: true },
    ] {
        let mut search = Search::new(moment, FIRST);
        payloads.iter().for_each(|payload| search.take(payload));
        let cut = match search.finish(200) {
            Ok(Some(found)) if found.cut.bytes > 0 => found.cut,
            Ok(_) => continue,
            Err(error) => {
                one_short_line(&error);
                continue;
            }
        };
        let mut mistake = Mistake::new(cut, Until::Transaction, None);
        let read =
            payloads[(cut.index - FIRST) as usize..].iter().try_for_each(|payload| mistake.take(payload));
        match read.and_then(|()| mistake.close()) {
            Ok(lines) => {
                assert!(!lines.concat().contains(['\r', '\n']), "the log cannot add lines to a plan")
            }
            Err(error) => one_short_line(&error),
        }
        let payload = payloads[(cut.index - FIRST) as usize];
        let kept = &payload[..cut.bytes];
        let mut walk = effects(kept);
        while walk.step().is_some() {}
        assert!(walk.rest().is_empty());
        // No server writes a transaction into another.
        let is_nested = brackets(payload).windows(2).any(|pair| pair == [b"multi"; 2]);
        assert!(is_nested || brackets(kept).last().is_none_or(|name| name == b"exec"));
    }
}

/// The names of the commands that begin and end a transaction.
fn brackets(payload: &[u8]) -> Vec<Vec<u8>> {
    let names = commands(payload).into_iter().filter_map(|words| Some(words.first()?.to_ascii_lowercase()));
    names.filter(|name| name == b"multi" || name == b"exec").collect()
}

pub fn seeds() -> Seeds {
    let stamp = |second: u64| Timestamp { time_ms: second * 1000, origin: 1, offset: 2 }.encode();
    let mut restored = encoded(&["SET a 1", "MULTI", "SET b 1", "FLUSHDB", "EXEC", "MULTI", "SELECT 2"]);
    let receipt =
        Receipt { id: "ab".into(), is_done: true, pattern: Some(b"k*".into()), spared: Default::default() }
            .key();
    redisraft_resp::encode_command(&mut restored, &[b"DEL", &receipt]);
    let entries = [stamp(99), restored, stamp(101), stamp(98)].join(&b'\t');
    let leader_info = LeaderInfo { databases: 16, sizes: [(0, 5)].into(), ..LeaderInfo::default() };
    let times = [
        ("time-iso", "2026-12-23T14:05:30.5+01:00"),
        ("time-log", "1234:M 23 Dec 2026 14:05:30.123 * Ready"),
        ("time-date", "Wed Dec 23 14:05:30 UTC 2026"),
        ("time-zone", "2026-10-25 02:30 Europe/Berlin"),
        ("time-ago", "1h 30.5m ago"),
        ("time-yesterday", "yesterday 14:05"),
        ("time-unix", "@1798034700.5"),
        ("time-dashes", "2026-12-23_14-05"),
    ];
    let mut seeds = vec![
        ("plan", b"\x00TIME\t2026-12-23\t14:05Z\tMATCH\tk*\tBY\tSWAP".into()),
        ("beside", b"\x00BEFORE-WRITE\ta}b\tKEEP-LATER\tBESIDE\tformer:".into()),
        ("undo", b"\x00UNDO\t0aF".into()),
        ("confirm", b"\x00CONFIRM\t0aF".into()),
        ("records", [&[2, 40], &encoded(&["0 k 0 v", "15 l 1798034700000 w"])[..]].concat()),
        ("facts", [&[2, 0], &leader_info.encode()[..]].concat()),
        ("receipt", [&[2, 0], &receipt[..]].concat()),
        ("hash", b"\x03\x04\x02\x01a\xc0\x07\x01b\xc3\x02\x05xy\x0b\x0012345678".into()),
        ("members", b"\x03one\ttwo\tthree".into()),
        ("reply", b"\x04*2\r\n$1\r\n0\r\n*3\r\n$1\r\nk\r\n:5\r\n+OK\r\n".into()),
        ("found-longest-array", b"\x04*2\r\n*18446744073709551615\r\n".into()),
        ("entries", [&[5], &entries[..]].concat()),
    ];
    seeds.extend(times.map(|(name, text)| (name, format!("\x01{text}").into())));
    seeds.extend(steps::seeds(6));
    seeds
}
