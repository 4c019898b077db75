//! `chaos`: random faults, one at a time. It ends with a healthy cluster.

use std::time::{Duration, Instant};

use fastrand::Rng;

use crate::cli::ChaosArguments;
use crate::control::{ask, Fault, Request, Target};
use crate::signals::Signals;
use crate::{random, say, Result};

const FAULTS: [Fault; 5] = [
    Fault::Kill(Target::Leader),
    Fault::Pause(Target::Leader),
    Fault::HandOver,
    Fault::Kill(Target::Follower),
    Fault::Pause(Target::Follower),
];

/// Each run of five has every fault once, so that a short test misses none.
fn faults(mut dice: Rng) -> impl Iterator<Item = Fault> {
    let round = move || {
        let mut round = FAULTS;
        dice.shuffle(&mut round);
        round
    };
    std::iter::repeat_with(round).flatten()
}

pub fn run(port: u16, arguments: &ChaosArguments) -> Result<()> {
    let signals = Signals::catch()?;
    let seed = arguments.seed.map_or_else(|| random().map(|number| number % 1_000_000), Ok)?;
    let mut dice = Rng::with_seed(seed);
    let began = Instant::now();
    let time_left = || arguments.seconds.map_or(Duration::MAX, |limit| limit.saturating_sub(began.elapsed()));
    let report = |text: &str| say(&format!("{:6.1} s  {text}", began.elapsed().as_secs_f64()));
    let mut caused = 0;
    for fault in faults(dice.fork()) {
        let mut wait = || signals.sleep(arguments.interval.mul_f64(0.5 + dice.f64()).min(time_left()));
        let text = ask(port, Request::CauseAlone(fault))?;
        // After the first fault, so that a refusal stands alone.
        let heading =
            if caused == 0 { say(&format!("Chaos with --seed {seed}. Ctrl-C ends it.")) } else { Ok(()) };
        caused += 1;
        // The fault must be ended even if nobody reads the output any more.
        let printed = heading.and_then(|()| report(&text));
        if fault != Fault::HandOver {
            wait();
            report(&ask(port, Request::Resume)?)?;
        }
        printed?;
        if arguments.count == Some(caused) {
            break;
        }
        wait();
        if signals.has_come() || time_left().is_zero() {
            break;
        }
    }
    say(&format!("Chaos has ended after {caused} {}.", if caused == 1 { "fault" } else { "faults" }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_seed_decides_the_order_and_each_round_has_every_fault() {
        let drawn = |seed| faults(Rng::with_seed(seed)).take(20).collect::<Vec<_>>();
        assert_eq!(drawn(1), drawn(1));
        assert_ne!(drawn(1), drawn(2));
        for round in drawn(1).chunks(FAULTS.len()) {
            assert!(FAULTS.iter().all(|fault| round.contains(fault)), "{round:?}");
        }
    }
}
