//! `chaos`: random faults, one at a time. It ends with a healthy cluster.
//!
//! With several groups, a move of slots begins just before every second node fault, so that the move and the fault may
//! overlap.

use std::time::{Duration, Instant};

use fastrand::Rng;

use crate::cli::ChaosArguments;
use crate::control::{Fault, GroupName, Request, Target, ask};
use crate::signals::Signals;
use crate::{Result, say};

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

/// The faults for a sandbox of this size, each with its group. Groups of one node get only moves, because they cannot
/// survive a node fault.
fn plan(mut dice: Rng, groups: u8, nodes: u8) -> impl Iterator<Item = (Fault, GroupName)> {
    faults(dice.clone()).zip(0u64..).flat_map(move |(fault, number)| {
        let moves = groups > 1 && (nodes == 1 || number.is_multiple_of(2));
        let of_slots = moves.then(|| (Fault::Move(dice.u64(..)), GroupName(0)));
        let of_node = (groups == 1 || nodes > 1).then(|| (fault, GroupName(dice.u8(..groups))));
        of_slots.into_iter().chain(of_node)
    })
}

/// The number of groups, and that of the nodes in each.
fn size(port: u16) -> Result<(u8, u8)> {
    let text = ask(port, Request::Size)?;
    let numbers =
        text.split_once(' ').and_then(|(groups, nodes)| groups.parse().ok().zip(nodes.parse().ok()));
    numbers.ok_or_else(|| "the sandbox is of another release".into())
}

pub fn run(port: u16, arguments: &ChaosArguments) -> Result<()> {
    let signals = Signals::catch()?;
    let random = || getrandom::u64().map_err(|error| format!("the system gives no random numbers: {error}"));
    let seed = arguments.seed.map_or_else(|| random().map(|number| number % 1_000_000), Ok)?;
    let mut dice = Rng::with_seed(seed);
    let began = Instant::now();
    let time_left = || arguments.seconds.map_or(Duration::MAX, |limit| limit.saturating_sub(began.elapsed()));
    let report = |text: &str| say(&format!("{:6.1} s  {text}", began.elapsed().as_secs_f64()));
    let (mut caused, (groups, nodes)) = (0, size(port)?);
    for (fault, group) in plan(dice.fork(), groups, nodes) {
        let mut wait = || signals.sleep(arguments.interval.mul_f64(0.5 + dice.f64()).min(time_left()));
        let text = ask(port, Request::CauseAlone(fault, group))?;
        // After the first fault, so that a refusal stands alone.
        let heading =
            if caused == 0 { say(&format!("Chaos with --seed {seed}. Ctrl-C ends it.")) } else { Ok(()) };
        caused += 1;
        // The fault must be ended even if nobody reads the output any more.
        let printed = heading.and_then(|()| report(&text));
        if matches!(fault, Fault::Kill(_) | Fault::Pause(_)) {
            wait();
            report(&ask(port, Request::Resume)?)?;
        }
        printed?;
        if arguments.count == Some(caused) {
            break;
        }
        if nodes == 1 || !matches!(fault, Fault::Move(_)) {
            wait();
        }
        if signals.has_come() || time_left().is_zero() {
            break;
        }
    }
    if groups > 1 {
        report(&ask(port, Request::Settle)?)?;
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

    #[test]
    fn chaos_moves_slots_only_with_several_groups_and_faults_every_group() {
        let drawn = |groups, nodes| plan(Rng::with_seed(1), groups, nodes).take(60).collect::<Vec<_>>();
        let moves =
            |groups, nodes| drawn(groups, nodes).iter().filter(|it| matches!(it.0, Fault::Move(_))).count();
        assert_eq!([moves(1, 3), moves(3, 3), moves(3, 1)], [0, 20, 60]);
        assert!((0..3).all(|group| drawn(3, 3).iter().any(|it| it.1 == GroupName(group))));
    }
}
