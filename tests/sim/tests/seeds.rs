//! A few seeds in the build of the tests, for `scripts/test.sh --quick`. The program `sim` runs many, optimized.

use redisraft_model::tap::Heard;
use redisraft_sim::Simulation;
use redisraft_sim::features::{Choice, Feature};
use redisraft_sim::plan::Plan;

#[test]
fn the_first_seeds_find_no_fault() {
    let mut answered = 0;
    let one_cluster = Choice { off: [Feature::Groups].into_iter().collect(), ..Choice::default() };
    for number in 0..2 {
        let mut simulation = Simulation::new(one_cluster.seed(number));
        simulation.run();
        answered += simulation.history.answered;
    }
    assert!(answered > 0, "no client was answered");
}

/// Runs a few short seeds in which the gateways deliver the n-th message `times(n)` times.
fn deliver(times: fn(u64) -> usize) {
    for number in 0..3 {
        let plan = Plan::draw(number, [Feature::Gateways].into_iter().collect());
        let mut simulation = Simulation::with_plan(number, Plan { fault_us: 2_000_000, ..plan });
        let mut count = 0;
        simulation.spoil_messages(Box::new(move |heard| {
            count += 1;
            let times = if heard == Heard::Gap { 1 } else { times(count) };
            vec![heard; times]
        }));
        simulation.run();
    }
}

#[test]
fn subscribers_that_hear_each_message_once_pass() {
    deliver(|_| 1);
}

#[test]
#[should_panic(expected = "A6: the subscriber of gateway")]
fn a_skipped_message_is_found() {
    deliver(|number| usize::from(number != 3));
}

#[test]
#[should_panic(expected = "A6: the subscriber of gateway")]
fn a_doubled_message_is_found() {
    deliver(|number| 1 + usize::from(number == 3));
}

#[test]
#[should_panic(expected = "stays connected without")]
fn a_subscriber_that_hears_nothing_is_found() {
    deliver(|_| 0);
}

#[test]
#[should_panic(expected = "U11: a restore leaves")]
fn a_restore_that_loses_a_later_write_is_found() {
    for number in 0..20 {
        let plan = Plan::draw(number, [Feature::Restores, Feature::Mistakes].into_iter().collect());
        if plan.founders + plan.joiners <= 3 {
            let mut simulation = Simulation::with_plan(number, Plan { fault_us: 2_000_000, ..plan });
            simulation.order_restores_often();
            simulation.hide_logged_writes();
            simulation.run();
        }
    }
}
