//! ReadIndex rounds (dissertation 6.4).
//!
//! A round proves that this node still led at some moment after the round began: a majority of voters has answered a
//! message sent after it. Reads that come while no round may begin share the next one.
//!
//! Across a distance several are under way (`pacing.rs`). Rounds end in the order of their beginning, and the answer to a
//! later one also ends all earlier ones.
//!
//! A round asks only as many voters as a majority needs, if these have last answered within 1 ms. The others are asked
//! after 2 ms without an answer. Entries always go to all nodes at once, so that the fastest disks decide.

use crate::message::{Index, NodeId};
use crate::pacing::{MAX_WINDOW, Pacing};
use alloc::collections::VecDeque;
use alloc::vec::Vec;

/// A round under way.
#[derive(Clone, Copy, Debug)]
struct OpenRound {
    /// The last read id that it answers.
    id: u64,
    /// The commit index when it began.
    commit: Index,
    /// A majority must have answered this round, or a later one.
    round: u64,
    began_us: u64,
}

/// Invariant: the ids of the rounds under way rise, and their round numbers do not fall.
#[derive(Debug, Default)]
pub(super) struct Reads {
    /// Number carried by every message sent from now on; a new round increments it.
    round: u64,
    in_flight: VecDeque<OpenRound>,
    /// The last read id that came after the newest round had begun.
    waiting: Option<u64>,
    pacing: Pacing,
    /// The voters that the newest round has not asked yet, and when it will.
    pub unasked: Vec<NodeId>,
    pub hedge_at_us: u64,
}

impl Reads {
    pub fn round(&self) -> u64 {
        self.round
    }

    /// When the remaining voters must be asked, or `u64::MAX`.
    pub fn hedge_deadline_us(&self) -> u64 {
        match !self.in_flight.is_empty() && !self.unasked.is_empty() {
            true => self.hedge_at_us,
            false => u64::MAX,
        }
    }

    /// Whether a round must end before another one can begin.
    pub fn is_full(&self) -> bool {
        self.in_flight.len() >= self.pacing.window()
    }

    /// When the waiting reads may begin a round beside those under way, or `u64::MAX`.
    pub fn begin_deadline_us(&self) -> u64 {
        match self.in_flight.back() {
            Some(newest) if self.waiting.is_some() && !self.is_full() => {
                newest.began_us + self.pacing.interval_us()
            }
            _ => u64::MAX,
        }
    }

    /// Queues a read. Messages that were sent before it cannot confirm it.
    pub fn add(&mut self, id: u64) {
        self.waiting = Some(id);
    }

    /// The round that a majority must answer for the oldest reads under way.
    pub fn needed_round(&self) -> Option<u64> {
        self.in_flight.front().map(|under_way| under_way.round)
    }

    /// Begins a round for the waiting reads if one may begin; true when it did. `commit` is the commit index
    /// now, so at least what it was when each of the reads came.
    pub fn begin(&mut self, commit: Index, now_us: u64) -> bool {
        if !self.in_flight.is_empty() && now_us < self.begin_deadline_us() {
            return false;
        }
        let Some(id) = self.waiting.take() else { return false };
        self.round += 1;
        self.in_flight.push_back(OpenRound { id, commit, round: self.round, began_us: now_us });
        true
    }

    /// Starts a new round number, and makes the reads under way wait for it.
    pub fn restart_rounds(&mut self) -> u64 {
        let round = self.advance();
        for under_way in &mut self.in_flight {
            under_way.round = round;
        }
        round
    }

    /// Starts a new round number without delaying the reads under way.
    pub fn advance(&mut self) -> u64 {
        self.round += 1;
        self.round
    }

    /// Completes the oldest round, which a majority has answered. Returns its last read id and the index to wait for.
    pub fn complete(&mut self, now_us: u64) -> Option<(u64, Index)> {
        let OpenRound { id, commit, began_us, .. } = self.in_flight.pop_front()?;
        self.pacing.answered_after(now_us - began_us);
        Some((id, commit))
    }

    /// Removes all reads, to be answered or failed without a round. Returns the last id.
    pub fn take_all(&mut self) -> Option<u64> {
        let in_flight = self.in_flight.drain(..).next_back().map(|under_way| under_way.id);
        self.waiting.take().or(in_flight)
    }

    /// Whether the invariant above holds, and the rounds are bounded; for `invariants::check`.
    pub fn is_consistent(&self) -> bool {
        self.in_flight.len() <= MAX_WINDOW
            && self.in_flight.iter().is_sorted_by(|a, b| a.id < b.id && a.round <= b.round)
            && self.in_flight.back().is_none_or(|newest| newest.round <= self.round)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_share_the_next_round() {
        let mut reads = Reads::default();
        assert!(!reads.begin(5, 0));
        reads.add(1);
        assert!(reads.begin(5, 0));
        assert_eq!(reads.round(), 1);
        reads.add(2);
        reads.add(3);
        assert!(!reads.begin(6, 0), "one round at a time, while the round trip is unknown");
        assert_eq!(reads.complete(0), Some((1, 5)));
        assert!(reads.begin(7, 0));
        assert_eq!(reads.round(), 2);
        assert_eq!(reads.complete(0), Some((3, 7)));
        assert!(!reads.begin(8, 0));
    }

    #[test]
    fn a_round_between_does_not_delay_reads_and_a_fence_does() {
        let mut reads = Reads::default();
        reads.add(1);
        reads.begin(5, 0);
        assert_eq!((reads.advance(), reads.needed_round()), (2, Some(1)));
        assert_eq!((reads.restart_rounds(), reads.needed_round()), (3, Some(3)));
    }

    /// Reads whose first round took `trip_us`, and ended at that time.
    fn measured(trip_us: u64) -> Reads {
        let mut reads = Reads::default();
        reads.add(0);
        reads.begin(0, 0);
        reads.complete(trip_us);
        reads
    }

    /// The times at which rounds begin if a read comes each microsecond and nobody answers.
    fn beginnings(reads: &mut Reads, from_us: u64) -> Vec<u64> {
        let begins = |now_us: &u64| {
            reads.add(*now_us);
            reads.begin(0, *now_us)
        };
        (from_us..from_us + 20_000).filter(begins).map(|now_us| now_us - from_us).collect()
    }

    #[test]
    fn rounds_are_spread_over_the_round_trip_and_a_short_one_has_one() {
        assert_eq!(beginnings(&mut measured(8000), 8000), Vec::from_iter((0..16).map(|round| round * 1000)));
        assert_eq!(beginnings(&mut measured(400), 400)[..3], [0, 50, 100]);
        assert_eq!(beginnings(&mut measured(399), 399), [0]);
    }

    #[test]
    fn one_slow_round_is_no_long_round_trip_and_many_are() {
        let mut reads = measured(50);
        let mut slow_round = |id| {
            reads.add(id);
            reads.begin(0, id * 1000);
            reads.complete(id * 1000 + 1000);
            reads.pacing.window()
        };
        assert_eq!(slow_round(1), 1);
        assert_eq!((2..100).map(slow_round).last(), Some(MAX_WINDOW));
    }

    #[test]
    fn the_first_round_after_a_sole_voter_gives_the_round_trip() {
        let mut reads = measured(0);
        reads.add(1);
        reads.begin(0, 0);
        reads.complete(1000);
        assert_eq!(reads.pacing.window(), MAX_WINDOW);
    }

    #[test]
    fn a_fence_delays_all_rounds_and_the_newest_names_what_is_taken() {
        let mut reads = measured(500);
        beginnings(&mut reads, 1000);
        let restart_rounds = reads.restart_rounds();
        assert_eq!((reads.complete(30_000), reads.needed_round()), (Some((1000, 0)), Some(restart_rounds)));
        reads.add(30_000);
        assert!(reads.begin(0, 30_000) && reads.is_consistent());
        assert_eq!(reads.take_all(), Some(30_000));
    }

    #[test]
    fn what_is_taken_is_named_by_its_last_read() {
        let mut reads = Reads::default();
        assert_eq!(reads.take_all(), None);
        reads.add(1);
        reads.begin(0, 0);
        assert_eq!(reads.take_all(), Some(1));
        reads.add(2);
        reads.begin(0, 0);
        reads.add(4);
        assert_eq!(reads.take_all(), Some(4));
        assert_eq!(reads.take_all(), None);
    }
}
