//! Single runs of the model that the search cannot reach, and the simulation seldom or never.

use crate::model::{order, wish, Setup, Way, World, Write};
use redisraft::groups::step::Step;
use redisraft::server::slots::Slots;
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
fn take_sweeps_the_copies_of_a_broken_move_and_cancels_it() {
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
    assert_eq!(world.groups[1].committed.hidden.lapses().count(), 0);
}
