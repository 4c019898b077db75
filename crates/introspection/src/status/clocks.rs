//! Names the members whose clocks differ from the median. `node/peers/clocks.rs` compares the clocks, and keeps such a
//! member from serving.

use super::table::duration;
use super::{AssessedMember, Overview};
use redisraft_model::status::preflight::CLOCK_TOLERANCE_MS;

impl Overview<'_> {
    /// Says by how much a member's clock is wrong, if it is. In a tie the leader's clock counts as right, and without a
    /// leader this node's.
    pub(super) fn wrong_clock(&self, assessed: &AssessedMember) -> Option<String> {
        let ahead_ms = assessed.member.clock_ahead_ms.filter(|_| assessed.answers())?;
        let voters = self.status.members.iter().filter(|member| member.voting);
        let mut all_ms: Vec<i64> = voters.filter_map(|member| member.clock_ahead_ms).collect();
        all_ms.sort_unstable();
        let (high_ms, low_ms) = (*all_ms.get(all_ms.len() / 2)?, all_ms[(all_ms.len() - 1) / 2]);
        let leader_ms = self.status.heard_leader().and_then(|leader| leader.clock_ahead_ms);
        let usual_ms = leader_ms.unwrap_or(0).clamp(low_ms, high_ms);
        let (difference_ms, side) =
            (ahead_ms.abs_diff(usual_ms), if ahead_ms > usual_ms { "ahead of" } else { "behind" });
        (difference_ms >= CLOCK_TOLERANCE_MS).then(|| {
            format!(
                "the clock of {} is about {} {side} the others. Keys expire by the leader's clock: synchronise the clocks",
                assessed.member.addr,
                duration(difference_ms.saturating_add(500))
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::tests::sound;
    use redisraft_model::status::Status;

    /// The verdicts on members whose clocks are so far ahead of the first member's, which leads.
    fn verdicts(all_ms: &[i64]) -> Vec<String> {
        let mut status = Status { leader_id: Some(1), ..sound(all_ms.len() as u64) };
        status.members.iter_mut().zip(all_ms).for_each(|(member, ms)| member.clock_ahead_ms = Some(*ms));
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
        assert!(verdicts(&[0, 1000, 1900]).is_empty());
        assert_eq!(verdicts(&[0, 0, 7_199_900]), ["3: 2 h ahead of"]);
        assert_eq!(verdicts(&[0, 30_000, 30_000]), ["1: 30 s behind"]);
        assert_eq!(verdicts(&[0, -30_000]), ["2: 30 s behind"]);
        assert_eq!(verdicts(&[0, 30_000]), ["2: 30 s ahead of"]);
    }
}
