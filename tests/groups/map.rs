//! The map of slots: its stored form, and what administrators do when groups are lost.

use crate::model;
use proptest::prelude::*;
use proptest::sample::{Index, select};
use redisraft_frontend::slots::{Ending, MAX_GROUPS, Map, MoveState, Node, Slots, Standing};

/// Recorded from release 0.3. Every later release must read it.
const STORED: &str = "slots-5f0c9b7e41d8a263 1 shop b id-b 4 2 300-309,400 500\n\
    range 0 99 b 2\n\
    range 100 16383 a 1\n\
    fence f00d-1 a 0-9\n\
    arriving beef-0 a 100-199\n\
    group a id-a 1 7 false no leader was found\n\
    node a 3 [::1]:6379 [::1]:16379 true false\n\
    group b id-b 0 9 false \n\
    move b m1 copying 0-199 a,c 100-199 1234 56 7 1 waits for group a\n\
    group c id-c 0 3 true ";

fn slots(text: &str) -> Slots {
    text.parse().unwrap()
}

fn three() -> [Map; 3] {
    model::maps(3).try_into().unwrap()
}

/// Slots 0-9 of `a` are fenced for the attempt `try` of the move `m` to `b`.
fn fenced() -> [Map; 3] {
    let [mut a, mut b, c] = three();
    b.want("m", &slots("0-9")).unwrap();
    b.arrive("try");
    a.put_up(a.fence_for(&b).unwrap());
    [a, b, c]
}

fn silence(map: &mut Map, name: &str) {
    map.groups.get_mut(name).unwrap().silence = "no answer".into();
}

#[track_caller]
fn refuses(map: &Map, change: impl Fn(&mut Map) -> Result<(), String>, reason: &str) {
    let mut changed = map.clone();
    let error = change(&mut changed).unwrap_err();
    assert!(error.contains(reason), "{error}");
    assert_eq!(changed, *map);
}

#[test]
fn the_recorded_form_is_read_and_written() {
    let map = Map::decode(STORED.as_bytes()).unwrap();
    assert_eq!(String::from_utf8(map.encode()).unwrap(), STORED);
    assert_eq!((&map.deployment[..], map.fences, map.failed_moves), ("shop", 4, 2));
    assert_eq!(
        [map.served(), map.to_clean_up.clone(), map.orphaned.clone()],
        ["10-99", "300-309,400", "500"].map(slots)
    );
    assert!(map.is_fenced_for("f00d-1") && map.is_arriving("beef-0") && map.groups["c"].has_left);
    let standings = map.standings("id-b");
    assert_eq!(
        [9, 10, 100].map(|slot| standings[slot]),
        [Standing::Fenced, Standing::Served, Standing::Foreign]
    );
    let (a, wish) = (&map.groups["a"], &map.own().moves[0]);
    assert_eq!((a.generation, a.serial, &a.silence[..]), (1, 7, "no leader was found"));
    let (addr, peer_addr) = ("[::1]:6379".into(), "[::1]:16379".into());
    assert_eq!(a.nodes, [Node { id: 3, addr, peer_addr, has_arrived: true, is_healthy: false }]);
    assert_eq!((wish.state, &wish.left), (MoveState::Copying, &slots("100-199")));
    assert_eq!([wish.keys, wish.percent, wish.pause_ms, wish.setbacks], [1234, 56, 7, 1]);
}

#[test]
fn damage_is_named() {
    for (from, to, reason) in [
        ("1 shop", "2 shop", "has format 2, and this release reads 1"),
        ("range 100", "range 101", "do not have each slot once"),
        ("99 b 2", "99 b 2 3", "line 2 is 'range 0 99 b 2 3'"),
        ("99 b 2", "99 b 18446744073709551615", "line 2"),
        ("16383 a", "16383 d", "a group that it does not list"),
        ("a 0-9", "a 0-100", "fences slots of another group"),
        ("a 100-199", "a 99-199", "slots arrive that it owns"),
        ("300-309", "199", "(S7)"),
        (" 500", " 50", "(S7)"),
    ] {
        let error = Map::decode(STORED.replacen(from, to, 1).as_bytes()).unwrap_err();
        assert!(error.contains(reason), "{to}: {error}");
    }
}

proptest! {
    #[test]
    fn any_reason_survives_as_one_line(reason in "(?s).{0,12}[ \n]{0,2}") {
        let [_, mut b, _] = fenced();
        let mut expected = b.clone();
        b.give_up(Ending::Failure, &reason);
        expected.give_up(Ending::Failure, &reason.replace('\n', " "));
        prop_assert_eq!(Map::decode(&b.encode()), Ok(expected));
    }

    #[test]
    fn damaged_text_is_refused_or_is_a_sound_map(
        place: Index,
        byte: u8,
        word in select(&["", "\n", "-", "none", "a", "b", "d", "0", "16384", "65535", "0-16383", "281474976710655"]),
    ) {
        let (mut words, mut bytes): (Vec<&str>, Vec<u8>) = (STORED.split(' ').collect(), STORED.into());
        let mut lines: Vec<&str> = STORED.lines().collect();
        (*place.get_mut(&mut words), *place.get_mut(&mut bytes)) = (word, byte);
        lines.remove(place.index(lines.len()));
        let texts = [words.join(" ").into(), lines.join("\n").into(), STORED[..place.index(STORED.len())].into(), bytes];
        for map in texts.iter().flat_map(|text| Map::decode(text)).filter(|map| map.deployment == "shop") {
            prop_assert_eq!(Map::decode(&map.encode()), Ok(map.clone()));
            for mut other in fenced() {
                other.merge(&map);
                prop_assert_eq!(other.defect(), None);
                prop_assert!(other.owners.epoch() >= map.owners.epoch());
            }
        }
    }
}

#[test]
fn a_repeated_admission_does_not_suspend_the_group() {
    let [mut a, mut b, _] = three();
    a.admit("b", b.own().clone()).unwrap();
    b.merge(&a);
    assert!(!b.is_suspended(&b.own().cluster_id));
}

#[test]
fn a_fence_needs_the_present_version_and_generation() {
    let [mut a, b, _] = fenced();
    assert_eq!(Map { owners: a.owners.with(&slots("9"), "a", 3), ..a.clone() }.fence_for(&b), None);
    a.resume("restored");
    assert_eq!(a.fence_for(&b), None);
}

#[test]
fn only_the_answer_of_its_target_about_its_attempt_lifts_a_fence() {
    let [mut a, mut b, c] = fenced();
    a.merge_answer(&b, "try");
    a.merge_answer(&c, "try");
    b.cancel("m").unwrap();
    a.merge_answer(&b, "earlier");
    assert_eq!(a.fenced(), slots("0-9"));
    a.merge_answer(&b, "try");
    assert_eq!(a.served(), Slots::all());
}

#[test]
fn take_outranks_a_move_that_the_lost_target_has_completed() {
    let [mut a, mut b, _] = fenced();
    b.own_arrived(0);
    refuses(&a, |a| a.take(&slots("0-4")), "group b answers");
    silence(&mut a, "b");
    a.take(&slots("0-4")).unwrap();
    assert_eq!((a.fenced(), a.has_foreign_keys()), (slots("5-9"), false));
    b.merge(&a);
    a.merge(&b);
    assert_eq!(
        [b.served(), b.orphaned, a.served(), a.to_clean_up],
        ["5-9", "0-4", "0-4,10-16383", "5-9"].map(slots)
    );
}

#[test]
fn a_source_keeps_the_keys_of_fenced_slots_that_are_taken_and_not_moved() {
    let [a, b, c] = fenced();
    for mut taker in [b, c] {
        let mut a = a.clone();
        silence(&mut taker, "a");
        taker.take(&slots("0-4")).unwrap();
        a.merge(&taker);
        assert_eq!([a.fenced(), a.orphaned, a.to_clean_up], ["5-9", "0-4", "none"].map(slots));
    }
}

#[test]
fn orphaned_keys_stay_until_they_are_discarded_or_taken_back() {
    let [mut a, mut b, _] = three();
    refuses(&b, |b| b.take(&slots("0-9")), "group a answers");
    silence(&mut b, "a");
    b.take(&slots("0-9")).unwrap();
    a.merge(&b);
    assert_eq!((&a.orphaned, a.to_clean_up.len(), a.fences), (&slots("0-9"), 0, 1));
    refuses(&a, |a| a.want("m", &slots("5-20")), "RAFT.SLOTS DISCARD 5-9");
    refuses(&a, |a| a.discard(&slots("9-10")), "this group has 0-9");
    a.discard(&slots("0-4")).unwrap();
    a.take(&slots("5-9")).unwrap();
    b.merge(&a);
    assert_eq!(
        [a.served(), a.to_clean_up, a.orphaned, b.orphaned],
        ["5-16383", "0-4", "none", "5-9"].map(slots)
    );
}

#[test]
fn two_takes_of_one_slot_end_with_one_owner() {
    let [_, mut b, mut c] = three();
    for map in [&mut b, &mut c] {
        silence(map, "a");
        map.take(&slots("7")).unwrap();
    }
    let told = b.clone();
    b.merge(&c);
    c.merge(&told);
    assert_eq!([b.served(), b.orphaned, c.served()], ["none", "7", "7"].map(slots));
}

#[test]
fn a_forgotten_group_stays_out_until_it_is_resumed() {
    let [mut a, mut b, _] = fenced();
    refuses(&a, |a| a.forget("d"), "the groups are a, b, c");
    refuses(&a, |a| a.forget("b"), "group b answers");
    silence(&mut a, "b");
    refuses(&a, |a| a.forget("b"), "may own the slots 0-9");
    a.take(&slots("0-9")).unwrap();
    a.forget("b").unwrap();
    a.merge(&b);
    b.merge(&a);
    assert!(a.member("b").is_err() && b.is_suspended("b"));
    b.resume("b");
    a.merge(&b);
    assert!(a.member("b").is_ok() && !b.is_suspended("b"));
}

#[test]
fn resume_cancels_moves_and_suspends_the_former_cluster() {
    let [_, mut former, _] = fenced();
    let mut b = former.clone();
    assert_eq!(b.standings("restored")[0], Standing::Suspended);
    b.resume("restored");
    assert_eq!((b.own().moves[0].state, &b.to_clean_up), (MoveState::Cancelled, &slots("0-9")));
    b.merge(&former);
    former.merge(&b);
    assert!(!b.is_suspended("restored") && former.is_suspended("b"));
}

#[test]
fn a_resumed_source_keeps_its_fence_until_the_target_has_closed_the_attempt() {
    let [mut a, mut b, _] = fenced();
    a.resume("restored");
    assert!(a.is_fenced_for("try"));
    b.merge(&a);
    a.merge_answer(&b, "try");
    assert_eq!((a.served(), b.own().moves[0].state), (Slots::all(), MoveState::Waiting));
}

#[test]
fn a_move_fails_at_its_third_setback() {
    let [_, mut b, _] = fenced();
    for ending in [Ending::Setback, Ending::Retry, Ending::Setback, Ending::Setback] {
        assert_eq!(b.own().moves[0].state, MoveState::Copying);
        b.give_up(ending, "too slow");
        assert_eq!(std::mem::take(&mut b.to_clean_up), slots("0-9"));
        b.arrive("again");
    }
    assert_eq!(b.failed_moves, 1);
    refuses(&b, |b| b.cancel("m"), "has ended as 'failed'");
}

#[test]
fn refused_changes_say_why_and_change_nothing() {
    let [a, b, c] = fenced();
    refuses(&a, Map::leave, "BALANCE a=0");
    refuses(&b, Map::leave, "CANCEL m");
    refuses(&a, |a| a.want("n", &slots("20")), "owns the slots 20 already");
    refuses(&b, |b| b.want("n", &slots("9-20")), "the slots 9 are moving to group b");
    refuses(&c, |c| c.want("n", &Slots::of((0..513).map(|at| (2 * at, 2 * at)))), "1026 ranges");
    let [mut a, ..] = three();
    refuses(&a, |a| a.admit("b", c.own().clone()).map(drop), "has a group 'b' already");
    (3..MAX_GROUPS).for_each(|at| drop(a.admit(&at.to_string(), c.own().clone()).unwrap()));
    refuses(&a, |a| a.admit("d", c.own().clone()).map(drop), "at most 32 groups");
}

#[test]
fn deferred_slot_comes_after_the_slots_of_all_sources() {
    let [_, mut b, _] = three();
    b.owners = b.owners.with(&slots("5-9"), "c", 2);
    b.want("m", &slots("0-9")).unwrap();
    b.arrive("first");
    refuses(&b, |map| map.defer(&slots("0-4")), "needs a slot");
    b.defer(&slots("0")).unwrap();
    assert_eq!((&b.to_clean_up, b.defect()), (&slots("0"), None));
    for expected in ["1-4", "5-9", "0"] {
        assert_eq!(b.arriving.as_ref().unwrap().slots, slots(expected));
        b.own_arrived(0);
        b.to_clean_up = Slots::default();
        b.arrive_before("next", &slots("0"));
    }
    assert_eq!(b.own().moves[0].state, MoveState::Done);
}
