//! Finds the members whose clocks differ from those of the others. Keys expire by the leader's clock.
//!
//! Each member reports its time once a second. A report can only arrive late, so a reported time that is *ahead* of the
//! receiver's clock proves a difference, whatever the delay was. Each member also reports how far it is behind the
//! clock that is furthest ahead. The member with the median distance is taken to have the right time.

use super::table::duration;
use super::{AssessedMember, Overview};
use redisraft_model::status::timings::Clock;

/// A report may be a second old, so a smaller difference cannot be distinguished from that delay.
const TOLERANCE_MS: u64 = 2000;
/// The verdict changes only after this many checks in a row agree, because the members see a jump at different moments.
const SETTLED_LOOKS: u32 = 3;

fn clock_of(assessed: &AssessedMember) -> Option<Clock> {
    assessed.health().and(assessed.member.reported.timings.as_ref()?.clock)
}

impl Overview<'_> {
    /// What this node reports to the others when its clock shows `time_ms`.
    pub fn own_clock(&self, time_ms: u64) -> Clock {
        let others = self.members.iter().filter(|assessed| assessed.member.id != self.status.node_id);
        let foremost_ms = others.filter_map(clock_of).map(|clock| clock.time_ms).max().unwrap_or(0);
        Clock { time_ms, behind_ms: foremost_ms.saturating_sub(time_ms) }
    }

    /// Says by how much a member's clock is wrong, if it is. In a tie the leader's clock counts as right.
    pub(super) fn wrong_clock(&self, assessed: &AssessedMember) -> Option<String> {
        let behind_ms = clock_of(assessed)?.behind_ms;
        let mut all_ms: Vec<u64> = self.members.iter().filter_map(clock_of).map(|it| it.behind_ms).collect();
        all_ms.sort_unstable();
        let leader = self.members.iter().find(|assessed| Some(assessed.member.id) == self.status.leader_id);
        let leader_ms = leader.and_then(clock_of)?.behind_ms;
        let usual_ms = leader_ms.clamp(all_ms[(all_ms.len() - 1) / 2], all_ms[all_ms.len() / 2]);
        let (difference_ms, side) =
            (behind_ms.abs_diff(usual_ms), if behind_ms < usual_ms { "ahead of" } else { "behind" });
        (difference_ms >= TOLERANCE_MS).then(|| {
            format!(
                "the clock of {} is about {} {side} the others. Keys expire by the leader's clock: synchronise the clocks",
                assessed.member.addr,
                duration(difference_ms.saturating_add(TOLERANCE_MS / 2))
            )
        })
    }
}

/// The verdict on this node's own clock.
#[derive(Default)]
pub struct ClockWatch {
    is_wrong: bool,
    /// The number of checks in a row that have contradicted `is_wrong`.
    looks: u32,
}

impl ClockWatch {
    /// Called once a second. Returns whether the clock is wrong, and logs each change of that.
    pub fn look(&mut self, overview: &Overview) -> bool {
        let own = overview.members.iter().find(|assessed| assessed.member.id == overview.status.node_id);
        let sentence = own.and_then(|assessed| overview.wrong_clock(assessed));
        self.looks = if sentence.is_some() == self.is_wrong { 0 } else { self.looks + 1 };
        if self.looks == SETTLED_LOOKS {
            *self = ClockWatch { is_wrong: sentence.is_some(), looks: 0 };
            match sentence {
                Some(sentence) => log::warn!("{sentence}"),
                None => log::info!("the clock of this node is no longer seen to differ from the others"),
            }
        }
        self.is_wrong
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::tests::sound;
    use redisraft_model::status::Status;
    use redisraft_model::status::timings::Timings;

    /// The verdicts on members whose clocks show these times, after two exchanges. The first member leads.
    fn verdicts(times_ms: &[u64]) -> Vec<String> {
        let mut status = Status { leader_id: Some(1), ..sound(times_ms.len() as u64) };
        for (at, time_ms) in [times_ms; 2].into_iter().flat_map(|times_ms| times_ms.iter().enumerate()) {
            status.node_id = status.members[at].id;
            let clock = Some(Overview::of(&status).own_clock(*time_ms));
            status.members[at].reported.timings = Some(Timings { clock, ..Timings::default() }.into());
        }
        let overview = Overview::of(&status);
        let short = |assessed: &AssessedMember| {
            let sentence = overview.wrong_clock(assessed)?;
            Some(format!(
                "{}: {}",
                assessed.member.id,
                sentence.split_once("about ")?.1.split_once(" the others")?.0
            ))
        };
        overview.members.iter().filter_map(short).collect()
    }

    #[test]
    fn clock_that_differs_from_the_median_is_named() {
        assert!(verdicts(&[9000, 10_000, 10_900]).is_empty());
        assert_eq!(verdicts(&[0, 0, 7_199_500]), ["3: 2 h ahead of"]);
        assert_eq!(verdicts(&[0, 30_000, 30_000]), ["1: 31 s behind"]);
        assert_eq!(verdicts(&[30_000, 0]), ["2: 31 s behind"]);
        assert_eq!(verdicts(&[0, 30_000]), ["2: 31 s ahead of"]);
    }
}
