//! A few seeds in the build of the tests, for `scripts/test.sh --quick`. The program `sim` runs many, optimized.

use redisraft_sim::features::{Choice, Feature};
use redisraft_sim::Simulation;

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
