//! The controls of the judge of `Healthy`.

use std::time::Instant;

use cluster::{PATIENCE, millis, seconds, serial, wait_for};
use redisraft_chaos::judges::health::{Observations, SILENCE, Verdict, Watchers};

use super::assert_found;
use super::nodes::formed;

#[test]
fn healthy_node_that_executes_no_write_is_found() {
    let _serial = serial(seconds(120));
    let (fleet, _directory) = formed(1, &[]);
    assert!(fleet.ask(0, "ACL SETUSER default -set", PATIENCE).unwrap().is_ok());
    let mut verdict = Ok(0);
    wait_for("a status", PATIENCE, || {
        let watchers = Watchers::start(&fleet.roster);
        std::thread::sleep(seconds(2));
        verdict = watchers.stop().judge(millis(500));
        verdict.is_err()
    });
    assert_found(verdict, "node 0 says Healthy");
}

#[test]
fn only_a_node_that_has_just_recovered_may_say_healthy_after_five_silent_seconds() {
    let start = Instant::now();
    let judge = |silent_ms, is_healthy: fn(u64) -> bool| {
        let verdict = |at_ms| Verdict { asked: start + millis(at_ms), is_healthy: is_healthy(at_ms) };
        let verdicts = vec![(0..silent_ms).step_by(250).map(verdict).collect()];
        Observations { answered: vec![start, start + millis(silent_ms)], verdicts }.judge(SILENCE)
    };
    assert_eq!(judge(4_900, |_| true).unwrap(), 0);
    assert!(judge(20_000, |at_ms| !(4_000..19_000).contains(&at_ms)).unwrap() > 0);
    assert_found(judge(5_500, |_| true), "after 5.0 s");
    assert_found(judge(20_000, |at_ms| at_ms == 9_000), "after 9.0 s");
}
