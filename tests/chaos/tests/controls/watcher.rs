//! The controls of the judge of `RAFT.WATCH`.

use cluster::{PATIENCE, seconds, serial};
use redisraft_chaos::judges::changes::Reader;
use redisraft_chaos::judges::watcher::{PATTERN, Seen, Watcher};

use super::assert_found;
use super::nodes::formed;

#[test]
fn a_watcher_that_misses_a_change_or_gets_another_key_or_an_entry_twice_is_found() {
    let _serial = serial(seconds(120));
    let (fleet, _directory) = formed(1, &[]);
    let reader = Reader::start(&fleet).unwrap();
    let [right, narrow, wide] = [PATTERN, "cache:1", "*"].map(|pattern| Watcher::start(&fleet, pattern));
    assert!(fleet.ask(0, "MSET cache:1 a cache:2 b other c", PATIENCE).unwrap().is_ok());
    reader.judge(&fleet, PATIENCE).unwrap();
    right.judge(&fleet, &reader, PATIENCE).unwrap();
    assert_found(narrow.judge(&fleet, &reader, PATIENCE), r#"was told ["cache:1"]"#);
    assert_found(wide.judge(&fleet, &reader, PATIENCE), r#""other"]"#);

    let (mut seen, reply) = (Seen::default(), fleet.ask(0, "RAFT.WATCH * 1", PATIENCE).unwrap());
    let next = seen.accept(1, &reply).unwrap();
    assert_found(seen.accept(next, &reply), "has given these entries");
}

#[test]
fn a_watcher_gets_all_of_a_long_deletion_beside_a_crowd_and_the_worst_pattern() {
    let _serial = serial(seconds(240));
    let (fleet, _directory) = formed(1, &[]);
    let reader = Reader::start(&fleet).unwrap();
    let watcher = Watcher::start(&fleet, PATTERN);
    let first = fleet.ask(0, "RAFT.WATCH *", PATIENCE).unwrap().array()[0].integer().to_string();
    let patterns = (0..300).map(|at| format!("cache:*:{at}:z")).chain([format!("*[{}]", "A".repeat(509))]);
    let mut crowd = Vec::from_iter(patterns.map(|pattern| {
        let mut connection = fleet.roster.connect(fleet.port(0), PATIENCE).unwrap();
        connection.send(&["RAFT.WATCH", &pattern, &first, "BLOCK", "3000"]).unwrap();
        connection
    }));
    let names = String::from_iter((0..8000).map(|at| format!(" cache:{at:030}")));
    assert!(fleet.ask(0, "SET cache:1 a", PATIENCE).unwrap().is_ok());
    assert_eq!(fleet.ask(0, &format!("DEL cache:1{names}"), PATIENCE).unwrap().integer(), 1);
    reader.judge(&fleet, PATIENCE).unwrap();
    watcher.judge(&fleet, &reader, PATIENCE).unwrap();
    for connection in &mut crowd {
        let reply = connection.receive().unwrap();
        assert!(reply.array()[1].array().iter().all(|entry| entry.array()[1].array().is_empty()), "{reply}");
    }
}
