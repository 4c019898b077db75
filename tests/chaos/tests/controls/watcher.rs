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
