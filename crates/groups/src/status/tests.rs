//! Tests the replies of `RAFT.HEALTH ALL` and `RAFT.STATUS ALL`, with prepared answers of the groups.

use super::*;
use redisraft_frontend::slots::sample::map;
use redisraft_frontend::slots::{Fence, Slots};

/// The answers of the groups in [`map`], when all of them serve.
fn answers() -> Answers {
    ["a", "b", "c"].map(|name| (name.into(), Heard::of(Ok(Map { name: name.into(), ..map() })))).into()
}

fn map_of<'a>(answers: &'a mut Answers, name: &str) -> &'a mut Map {
    answers.get_mut(name).unwrap().map.as_mut().unwrap()
}

fn silence(answers: &mut Answers, name: &str) {
    answers.insert(name.into(), Heard::of(Err("refused".into())));
}

/// Group `a` has fenced slot 5 for `c`.
fn fence(answers: &mut Answers) {
    map_of(answers, "a").fence =
        Some(Fence { attempt: "x".into(), target: "c".into(), slots: Slots::of([(5, 5)]) });
}

/// Changes the map of `teller` so that slot 5 has moved to `owner`.
fn give(answers: &mut Answers, teller: &str, owner: &str) {
    map_of(answers, teller).owners = map().owners.with(&Slots::of([(5, 5)]), owner, 2);
}

#[test]
fn verdict_fails_exactly_while_a_slot_is_not_served() {
    type Change = fn(&mut Answers);
    let fenced = "group a does not serve the slots 5: they are fenced for group c, which does not answer";
    let cases: [(&[Change], Option<&str>); 9] = [
        (&[], None),
        (&[|it| silence(it, "b")], Some("group b does not serve the slots 100-199,300: refused")),
        (&[|it| silence(it, "c")], None),
        (&[fence], None),
        (&[fence, |it| silence(it, "c")], Some(fenced)),
        (
            &[fence, |it| map_of(it, "a").groups.get_mut("c").unwrap().silence = "cut off".into()],
            Some(fenced),
        ),
        // The target has answered before the move, and the source after it.
        (&[|it| give(it, "a", "c")], None),
        (
            &[|it| give(it, "a", "c"), |it| silence(it, "c")],
            Some("group c does not serve the slots 5: refused"),
        ),
        (
            &[|it| give(it, "b", "new")],
            Some("group new does not serve the slots 5: this node does not know its addresses yet"),
        ),
    ];
    for (number, (changes, expected)) in cases.into_iter().enumerate() {
        let mut answers = answers();
        changes.iter().for_each(|change| change(&mut answers));
        assert_eq!(verdict(&map(), &answers).err().as_deref(), expected, "case {number}");
    }
}

#[test]
fn unreported_values_are_shown_as_unknown_and_not_as_differences() {
    let mut answers = answers();
    for (name, metadata) in [
        (
            "a",
            "library shop\ncode shop 0123456789\nsetting maxmemory-policy noeviction\nsetting maxmemory-samples 5",
        ),
        (
            "b",
            "library shop\ncode shop abcdefabcd\nsetting maxmemory-policy volatile-ttl\nsetting maxmemory-samples 5",
        ),
        ("c", "server redis 7.0.15\nmodule bf\nlibrary shop"),
    ] {
        answers.get_mut(name).unwrap().metadata = GroupMetadata::decode(metadata.as_bytes()).ok();
    }
    let expected = "\
Healthy: 3 groups, and all slots are served

GROUP  SLOTS  STATE   READY   MAY FAIL  MODULE   SERVER        BACKUP
a      16283  serves  3 of 3  unknown   unknown  unknown       unknown
b      101    serves  1 of 1  unknown   unknown  unknown       unknown
c      0      serves  1 of 1  unknown   unknown  redis 7.0.15  unknown

* group c: the release of its leader tells neither settings nor the code of functions
* the groups DIFFER in maxmemory-policy: 'noeviction' in a; 'volatile-ttl' in b. No slot can
  move between them
* the groups DIFFER in the module bf: missing in a, b; loaded in c
* the groups DIFFER in the library shop: code 01234567 in a; code abcdefab in b";
    let own = &mut map_of(&mut answers, "a").groups.get_mut("a").unwrap().nodes;
    *own = vec![map().groups["b"].nodes[0].clone(); 3];
    assert_eq!(lines(&map(), &answers, 0).join("\n"), expected);
}
