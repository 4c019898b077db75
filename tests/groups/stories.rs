//! Single runs of the model that the search cannot reach, and the simulation seldom or never.

use crate::model::{PAUSE_US, Setup, Way, World, Write, order, wish};
use redisraft_frontend::slots::{MoveState, Slots};
use redisraft_groups::call::Action;
use redisraft_groups::step::Step;
use redisraft_resp::key_slot;
use std::rc::Rc;

const MOVER_OF_B: usize = 3;

fn run_until(world: &mut World, setup: &Setup, step: &str) {
    for _ in 0..50 {
        world.run(setup, MOVER_OF_B, Way::Plain);
        (0..2).for_each(|group| world.commit(setup, group, world.groups[group].tail.len()));
        if world.threads[MOVER_OF_B].step() == step.as_bytes() {
            return;
        }
    }
    panic!("the mover does not come to {step}");
}

#[test]
fn a_scan_starts_over_at_a_new_leader() {
    let keys: Vec<Vec<u8>> = (0..50).map(|number| vec![number]).collect();
    let (mut world, setup) = (World::new(2, &keys), Setup { buckets: 32, ..Setup::default() });
    assert!(world.order(&setup, 1, wish(&world.groups[0].committed.map, "m", &Slots::all())));
    run_until(&mut world, &setup, "PUT");
    world.elect(&setup, 0, 0, false);
    run_until(&mut world, &setup, "SYNC");
    assert_eq!(world.groups[1].committed.counters.len(), keys.len());
}

/// The source is recovered at its former addresses, so the mover reaches it before its new map is heard.
#[test]
fn a_fence_that_the_source_has_lost_does_not_count() {
    let (mut world, setup) = (World::new(2, &["counter".into()]), Setup::default());
    assert!(world.order(&setup, 1, wish(&world.groups[0].committed.map, "m", &Slots::all())));
    run_until(&mut world, &setup, "FENCE");
    assert!(world.write(&setup, 0, &Write::Increment("counter".into())));
    let mut recovered = world.groups[0].leader.data.clone();
    run_until(&mut world, &setup, "STATES");

    Rc::make_mut(&mut recovered.map).resume("a");
    world.groups[0].committed = recovered;
    world.elect(&setup, 0, 0, false);
    run_until(&mut world, &setup, "NEXT");
    assert_eq!(world.groups[1].committed.map.own().moves[0].message, "the source was replaced");
}

#[test]
fn take_cleans_up_the_copied_keys_of_a_broken_move_and_cancels_it() {
    let (mut world, setup) = (World::new(2, &["counter".into()]), Setup::default());
    assert!(world.order(&setup, 1, wish(&world.groups[0].committed.map, "m", &Slots::all())));
    run_until(&mut world, &setup, "FENCE");
    assert_eq!(world.groups[1].leader.data.counters.len(), 1);
    assert!(world.order(&setup, 1, order(Step::Silent { group: "a".into(), reason: "lost".into() })));
    while world.groups[1].leader.data.map.served().is_empty() {
        assert!(world.order(&setup, 1, order(Step::Take { slots: Slots::all() })));
    }
    let taken = &world.groups[1].leader.data;
    assert_eq!((taken.counters.len(), taken.map.own().moves[0].state.name()), (0, "cancelled"));
}

#[test]
fn many_expired_copies_are_asked_for_before_the_fence() {
    let keys: Vec<Vec<u8>> = (0..300u16).map(|number| number.to_be_bytes().into()).collect();
    let (mut world, setup) = (World::new(2, &keys), Setup::default());
    assert!(world.order(&setup, 1, wish(&world.groups[0].committed.map, "m", &Slots::all())));
    run_until(&mut world, &setup, "NOTE");
    keys.into_iter().for_each(|key| assert!(world.write(&setup, 1, &Write::Expire(key))));
    run_until(&mut world, &setup, "FENCE");
    assert_eq!(world.groups[1].committed.hidden.deletions().count(), 0);
}

/// Runs the mover of `b` until its move has ended. The large key `busy` is written before each step for which
/// `is_written` is true. Copying that key takes twice `raft.move-pause`.
fn move_with_busy_key(world: &mut World, setup: &Setup, is_written: fn(&[u8]) -> bool) -> MoveState {
    let count = world.groups.len();
    let (mover, busy) = (count + 1, Write::Increment("busy".into()));
    assert!(world.order(setup, 1, wish(&world.groups[0].committed.map, "m", &Slots::all())));
    for _ in 0..1000 {
        let thread = world.threads[mover].clone();
        if is_written(thread.step()) {
            world.write(setup, 0, &busy);
        }
        if matches!(&*thread.action, Action::Step(_, Step::States { keys }) if keys.iter().any(|key| **key == *b"busy"))
        {
            world.now_us += 2 * PAUSE_US;
        }
        // Thread 1 is the thread with which `a` asks `b` about its fence.
        for thread in [mover, 1] {
            world.run(setup, thread, Way::Plain);
            (0..count).for_each(|group| world.commit(setup, group, world.groups[group].tail.len()));
        }
        let map = &world.groups[1].committed.map;
        if !map.own().moves[0].state.is_open() && !map.has_foreign_keys() {
            return map.own().moves[0].state;
        }
    }
    panic!("the move does not end");
}

#[test]
fn busy_large_key_keeps_only_its_own_slot_from_moving() {
    let slot = key_slot(b"busy");
    let moments: [fn(&[u8]) -> bool; 2] = [|_| true, |step| step == b"FENCE"];
    for is_written in moments {
        let keys = ["busy", "{busy}neighbour", "other"].map(Vec::from);
        let (mut world, setup) = (World::new(2, &keys), Setup { padding: 70_000, ..Setup::default() });
        assert_eq!(move_with_busy_key(&mut world, &setup, is_written), MoveState::Failed);
        let target = &world.groups[1].committed;
        assert_eq!(Slots::all().difference(&target.map.served()), Slots::of([(slot, slot)]));
        assert_eq!(Vec::from_iter(target.counters.keys()), [b"other"]);
    }
}
