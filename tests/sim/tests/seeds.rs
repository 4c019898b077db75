//! A few seeds in the build of the tests, for `scripts/test.sh --quick`. The program `sim` runs many, optimized.

use redisraft_sim::Simulation;

#[test]
fn the_first_seeds_find_no_fault() {
    let mut answered = 0;
    for seed in 0..2 {
        let mut simulation = Simulation::new(seed);
        simulation.run();
        answered += simulation.history.answered;
    }
    assert!(answered > 0, "no client was answered");
}
