//! A restore in place after slots have moved.

use super::{refuses, small};
use crate::restore::{confirm, expect, next, restore};
use cluster::{Deployment, seconds, serial};
use redisraft_resp::key_slot;

/// The hash tags of three slots. [`key`] pads each key, so that its name is longer than the part that a plan shows.
const TAGS: [&str; 3] = ["stays", "departs", "arrives"];

fn key(tag: &str, name: &str) -> String {
    format!("{}{{{tag}}}{name}", "-".repeat(70))
}

fn slot(tag: &str) -> u16 {
    key_slot(tag.as_bytes())
}

fn move_to(all: &Deployment, tag: &str, target: &str) {
    all.order(0, &format!("RAFT.SLOTS MOVE {} TO {target} WAIT", slot(tag)));
    all.wait_settled();
}

fn write(all: &Deployment, name: &str, value: &str) {
    TAGS.iter().for_each(|tag| assert!(all.client().run(&format!("SET {} {value}", key(tag, name))).is_ok()));
}

/// Returns the value of the key `name` in each of the three slots, or `-` if the key is missing.
fn read(all: &Deployment, name: &str) -> [String; 3] {
    TAGS.map(|tag| match all.client().run(&format!("EXISTS {}", key(tag, name))).integer() {
        0 => "-".into(),
        _ => all.client().run(&format!("GET {}", key(tag, name))).text(),
    })
}

/// The last entry of group `a`.
fn last_entry(all: &Deployment) -> i64 {
    all.run(0, "RAFT.CHANGES").array()[0].integer() - 1
}

/// Starts two groups. Group `b` owns the slot of the tag `arrives`, and each of the three slots has the key `k`.
fn start() -> Deployment {
    let all = small(2);
    move_to(&all, "arrives", "b");
    write(&all, "k", "old");
    all
}

#[test]
fn restore_and_undo_change_only_the_slots_that_have_not_moved() {
    let _serial = serial(seconds(300));
    let all = start();
    let (a, back) = (&all.groups[0], format!("RAFT.RESTORE ENTRY {}", last_entry(&all)));
    let outdated = next(&expect(a, 0, &back, &["keys: all"]));
    move_to(&all, "departs", "b");
    expect(a, 0, &outdated, &["nothing was restored", "plan again"]);

    write(&all, "k", "new");
    let departed = format!("they have left this group since: {}", slot("departs"));
    restore(a, 0, &format!("{back} BY SWAP"), &[&departed, "overwritten: 1", "brought back: 0"]);
    assert_eq!(
        (read(&all, "k"), all.order(0, "DBSIZE")),
        (["old", "new", "new"].map(String::from), "1".into())
    );

    move_to(&all, "arrives", "a");
    write(&all, "k", "newer");
    write(&all, "created", "v");
    refuses(&all, 0, &format!("{back} BY SWAP"), "of some slots");
    let arrived = format!("they have come to this group since: {}", slot("arrives"));
    let undo =
        restore(a, 0, &back, &[&departed, &arrived, "deleted: 1", "overwritten: 1", "brought back: 0"]);
    assert_eq!([read(&all, "k"), read(&all, "created")], [["old", "newer", "newer"], ["-", "v", "v"]]);
    assert_eq!(all.order(0, "DBSIZE"), "3");

    write(&all, "k", "newest");
    restore(a, 0, &undo, &[&format!("that restore has left them out: {}", slot("arrives"))]);
    assert_eq!([read(&all, "k"), read(&all, "created")], [["newer", "newest", "newest"], ["v"; 3]]);
}

#[test]
fn keep_later_reverts_a_flush_in_the_slots_that_have_not_moved() {
    let _serial = serial(seconds(300));
    let all = start();
    write(&all, "rewritten", "old");
    all.order(0, "FLUSHALL");
    move_to(&all, "departs", "b");
    move_to(&all, "arrives", "a");
    write(&all, "rewritten", "new");
    let parts = ["slots NOT restored", "brought back: 1", "kept, because written since: 1"];
    let undo = restore(&all.groups[0], 0, "RAFT.RESTORE BEFORE-FLUSH KEEP-LATER", &parts);
    assert_eq!([read(&all, "k"), read(&all, "rewritten")], [["old", "-", "old"], ["new"; 3]]);
    assert_eq!(all.order(0, "DBSIZE"), "4");
    restore(&all.groups[0], 0, &undo, &["deleted: 1"]);
    assert_eq!(read(&all, "k"), ["-", "-", "old"]);
}

#[test]
fn former_values_come_back_in_the_slots_of_their_keys() {
    let _serial = serial(seconds(300));
    let all = start();
    let keys = ["jobs", "a}b"];
    keys.iter().for_each(|key| _ = all.order(0, &format!("LPUSH {key} former")));
    all.order(0, "FLUSHALL");
    keys.iter().for_each(|key| _ = all.order(0, &format!("LPUSH {key} later")));
    restore(&all.groups[0], 0, "RAFT.RESTORE BEFORE-FLUSH KEEP-LATER BESIDE former:", &["beside them: 2"]);
    for (key, pattern) in keys.into_iter().zip(["former:{jobs}", "former:*a}b"]) {
        let name = all.order(0, &format!("KEYS {pattern}"));
        assert_eq!(all.order(0, &format!("LMOVE {name} {key} LEFT RIGHT")), "former");
    }
}

#[test]
fn keep_later_does_not_revert_the_writes_of_a_slot_move() {
    let _serial = serial(seconds(300));
    let all = start();
    let first = last_entry(&all);
    write(&all, "k", "wrong");
    // With read leases, the source of a move also logs a write to the map's database, to prove that it still leads.
    (0..2).for_each(|group| _ = all.order(group, "CONFIG SET raft.read-lease yes"));
    move_to(&all, "departs", "b");
    move_to(&all, "arrives", "a");
    let line = format!("RAFT.RESTORE ENTRY {first} UNTIL {} KEEP-LATER", last_entry(&all));
    let plan = expect(&all.groups[0], 0, &line, &["deleted: 0", "overwritten: 1", "brought back: 0"]);
    confirm(&all.groups[0], 0, &next(&plan));
    assert_eq!(read(&all, "k"), ["old", "wrong", "wrong"]);
}
