//! Histories with known verdicts, and a comparison with a search that takes no shortcuts.

use crate::model::State;
use crate::{Event, Operation, Verdict, judge};
use std::hash::{DefaultHasher, Hasher};

fn at(sent_us: u64, answered_us: u64, operation: Operation) -> Event {
    Event { sent_us, answered_us: (answered_us > 0).then_some(answered_us), operation }
}

fn read(found: u64) -> Operation {
    Operation::ReadRegister { found: (found > 0).then_some(found) }
}

fn set(value: u64) -> Operation {
    Operation::SetRegister { value }
}

fn all(register: u64, counter: u64, list: &[u64]) -> Operation {
    Operation::ReadAll { register: Some(register), counter, list: list.to_vec() }
}

#[test]
fn what_one_register_can_do() {
    assert_eq!(judge(&[]), Verdict::Linearizable);
    assert_eq!(judge(&[at(1, 4, set(7)), at(2, 3, read(0)), at(5, 6, read(7))]), Verdict::Linearizable);
    assert_eq!(judge(&[at(1, 4, set(7)), at(2, 3, read(7)), at(3, 5, read(7))]), Verdict::Linearizable);
    let unknown = [at(1, 0, set(7)), at(2, 3, read(0)), at(8, 9, read(7))];
    assert_eq!(judge(&unknown), Verdict::Linearizable, "it may take effect late");
    assert_eq!(judge(&unknown[..2]), Verdict::Linearizable, "or never");
}

#[test]
fn what_no_register_can_do() {
    let stale = [at(1, 2, set(7)), at(3, 4, read(0))];
    let from_nowhere = [at(1, 2, read(7))];
    let seen_and_gone = [at(1, 0, set(7)), at(2, 3, read(7)), at(4, 5, read(0))];
    let swapped = Operation::CompareAndSet { expected: Some(7), value: 8 };
    let lost_update = [at(1, 2, set(7)), at(3, 4, swapped.clone()), at(5, 6, swapped)];
    let twice = [
        at(1, 2, Operation::Increment { count: Some(1) }),
        at(3, 4, Operation::Increment { count: Some(1) }),
    ];
    let half = [at(1, 2, Operation::WriteAll { value: 7, count: Some(1) }), at(3, 4, all(7, 1, &[]))];
    let order = [
        at(1, 2, Operation::Append { value: 1, length: Some(1) }),
        at(3, 4, Operation::Append { value: 2, length: Some(2) }),
        at(5, 6, Operation::ReadAll { register: None, counter: 0, list: vec![2, 1] }),
    ];
    let went_back = [at(1, 10, set(7)), at(2, 3, read(7)), at(4, 5, read(0))];
    let overwritten = [at(1, 2, set(7)), at(3, 4, set(8)), at(5, 6, read(7))];
    for history in [
        &stale[..],
        &went_back,
        &overwritten,
        &from_nowhere,
        &seen_and_gone,
        &lost_update,
        &twice,
        &half,
        &order,
    ] {
        assert_eq!(judge(history), Verdict::Impossible, "{history:?}");
    }
}

#[test]
fn a_register_expires_once_at_most_and_only_its_own_value() {
    let expire = at(1, 0, Operation::ExpireRegister { value: 7 });
    let fine = [at(1, 2, set(7)), expire.clone(), at(3, 4, read(7)), at(5, 6, read(0))];
    assert_eq!(judge(&fine), Verdict::Linearizable);
    let back = [at(1, 2, set(7)), expire.clone(), at(3, 4, read(0)), at(5, 6, read(7))];
    assert_eq!(judge(&back), Verdict::Impossible);
    let other = [at(1, 2, set(8)), expire, at(3, 4, read(0))];
    assert_eq!(judge(&other), Verdict::Impossible);
}

#[test]
fn value_with_two_expiries_may_vanish_from_the_earlier_one_on() {
    let expire = |sent_us| at(sent_us, 0, Operation::ExpireRegister { value: 7 });
    for (first_us, second_us, verdict) in
        [(1, 9, Verdict::Linearizable), (9, 1, Verdict::Linearizable), (8, 9, Verdict::Impossible)]
    {
        let history = [at(1, 2, set(7)), expire(first_us), at(3, 4, read(0)), expire(second_us)];
        assert_eq!(judge(&history), verdict, "{history:?}");
    }
}

#[test]
fn what_nobody_saw_may_have_been_deleted_or_counted() {
    let delete = |removed| Operation::DeleteRegister { removed };
    assert_eq!(judge(&[at(1, 0, set(7)), at(2, 3, delete(Some(true)))]), Verdict::Linearizable);
    let both = [at(1, 0, set(7)), at(2, 3, delete(Some(true))), at(4, 5, delete(Some(true)))];
    assert_eq!(judge(&both), Verdict::Impossible);
    let count = |count| Operation::Increment { count };
    assert_eq!(judge(&[at(1, 0, count(None)), at(2, 3, count(Some(2)))]), Verdict::Linearizable);
    assert_eq!(judge(&[at(4, 0, count(None)), at(2, 3, count(Some(2)))]), Verdict::Impossible);
    let vanished = [at(1, 2, set(7)), at(3, 0, delete(None)), at(4, 5, read(0)), at(6, 7, read(7))];
    assert_eq!(judge(&vanished[..3]), Verdict::Linearizable);
    assert_eq!(judge(&vanished), Verdict::Impossible);
    let unseen = Operation::WriteAll { value: 9, count: None };
    let counted = [at(1, 0, unseen), at(2, 3, count(Some(2))), at(4, 5, all(7, 2, &[]))];
    assert_eq!(judge(&counted[..2]), Verdict::Linearizable, "its value may be there");
    assert_eq!(judge(&counted), Verdict::Impossible, "it would be in the list");
}

#[test]
fn a_lock_has_one_holder_and_only_its_holder_gives_it_back() {
    let take = |value, taken| Operation::SetIfAbsent { value, taken };
    let give = |value, removed| Operation::DeleteIfEqual { value, removed };
    let fine = [
        at(1, 2, take(7, Some(true))),
        at(3, 4, take(8, Some(false))),
        at(5, 6, give(8, Some(false))),
        at(7, 8, give(7, Some(true))),
        at(9, 10, take(9, Some(true))),
    ];
    assert_eq!(judge(&fine), Verdict::Linearizable);
    let two_holders = [at(1, 2, take(7, Some(true))), at(3, 4, take(8, Some(true)))];
    assert_eq!(judge(&two_holders), Verdict::Impossible);
    let never_held = [at(1, 2, take(8, Some(false)))];
    assert_eq!(judge(&never_held), Verdict::Impossible);
    let unknown = [at(1, 0, take(7, None)), at(3, 4, take(8, Some(false))), at(5, 6, give(7, Some(true)))];
    assert_eq!(judge(&unknown), Verdict::Linearizable, "it was taken");
    let given_late = [fine[0].clone(), at(3, 0, give(7, None)), at(5, 6, take(8, Some(true)))];
    assert_eq!(judge(&given_late), Verdict::Linearizable, "it was given back");
    let lost = [fine[0].clone(), at(3, 4, read(0))];
    assert_eq!(judge(&lost), Verdict::Impossible);
}

#[test]
fn a_set_keeps_what_was_added() {
    let add = |value| Operation::AddMember { value };
    let all = |members: &[u64]| Operation::ReadMembers { members: members.to_vec() };
    let fine = [at(1, 2, add(7)), at(1, 4, add(8)), at(3, 5, all(&[7])), at(6, 7, all(&[8, 7]))];
    assert_eq!(judge(&fine), Verdict::Linearizable);
    assert_eq!(judge(&[at(1, 2, add(7)), at(3, 4, all(&[]))]), Verdict::Impossible);
    assert_eq!(judge(&[at(1, 0, add(7)), at(3, 4, all(&[])), at(5, 6, all(&[7]))]), Verdict::Linearizable);
    assert_eq!(judge(&[at(1, 0, add(7)), at(3, 4, all(&[7])), at(5, 6, all(&[]))]), Verdict::Impossible);
    assert_eq!(judge(&[at(1, 2, all(&[9]))]), Verdict::Impossible);
}

#[test]
fn many_unknown_outcomes_are_decided() {
    let mut history: Vec<Event> = (0..40).map(|i| at(i, 0, set(i + 1))).collect();
    history.extend((0..40).map(|i| at(100 + 2 * i, 101 + 2 * i, read(1 + i))));
    assert_eq!(judge(&history), Verdict::Linearizable);
    // The last look at the list says in which order they took effect.
    let write = |value| at(value % 3, 0, Operation::WriteAll { value, count: None });
    let mut history: Vec<Event> = (1..=20).map(write).collect();
    history.extend((1..=10).map(|i| at(i, 0, Operation::Increment { count: None })));
    let order: Vec<u64> = (1..=20).map(|i| i * 8 % 21).collect();
    history.push(at(50, 60, all(order[19], 25, &order)));
    assert_eq!(judge(&history), Verdict::Linearizable);
}

#[test]
fn of_two_comparisons_with_one_value_only_one_succeeds() {
    let swap = |value| Operation::CompareAndSet { expected: Some(1), value };
    let failed = Operation::CompareFailed { expected: Some(1) };
    let one_won = [at(1, 2, set(1)), at(3, 9, swap(2)), at(4, 8, failed.clone()), at(10, 11, read(2))];
    assert_eq!(judge(&one_won), Verdict::Linearizable);
    assert_eq!(judge(&[at(1, 2, set(1)), at(3, 9, swap(2)), at(4, 8, swap(3))]), Verdict::Impossible);
    assert_eq!(judge(&[at(1, 2, set(1)), at(3, 4, failed)]), Verdict::Impossible);
}

/// Such histories come from a long time without a leader.
#[test]
fn a_violation_among_many_unknown_writes_is_found() {
    let mut history: Vec<Event> = (1..=60).map(|value| at(value, 0, set(value))).collect();
    let failed = Operation::CompareFailed { expected: Some(99) };
    history.extend([at(100, 101, failed), at(102, 103, read(7)), at(104, 105, read(50))]);
    assert_eq!(judge(&history), Verdict::Linearizable);
    history.push(at(106, 107, read(7)));
    assert_eq!(judge(&history), Verdict::Impossible);
}

/// Tries every order of the open events.
fn has_an_order(open: &[Event], state: State) -> bool {
    let Some(limit_us) = open.iter().filter_map(|event| event.answered_us).min() else { return true };
    (0..open.len()).filter(|next| open[*next].sent_us <= limit_us).any(|next| {
        let mut rest = open.to_vec();
        rest.remove(next).operation.apply(state).is_some_and(|after| has_an_order(&rest, after))
    })
}

#[test]
fn shortcuts_change_no_verdict_on_a_register() {
    const HISTORIES: usize = 20_000;
    let mut hasher = DefaultHasher::new();
    let mut below = |bound: u64| {
        hasher.write_u8(0);
        hasher.finish() % bound
    };
    let mut linearizable = 0;
    for _ in 0..HISTORIES {
        let draw = |value: u64| {
            let sent_us = 2 * value + below(3);
            let (answered_us, other) = (sent_us + below(4), below(value));
            let expected = (other > 0).then_some(other);
            match below(4) {
                0 => at(sent_us, answered_us * below(2), set(value)),
                1 => at(sent_us, answered_us * below(2), Operation::CompareAndSet { expected, value }),
                2 => at(sent_us, answered_us, Operation::CompareFailed { expected }),
                _ => at(sent_us, answered_us, read(other)),
            }
        };
        let history: Vec<Event> = (1..=5).map(draw).collect();
        let expected = has_an_order(&history, State::default());
        assert_eq!(judge(&history) == Verdict::Linearizable, expected, "{history:?}");
        linearizable += usize::from(expected);
    }
    assert!((HISTORIES / 10..HISTORIES * 9 / 10).contains(&linearizable), "{linearizable} are linearizable");
}
