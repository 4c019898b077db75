//! A node's requests for a read index that are under way.
//!
//! A request covers all reads that arrived before it was first sent, so its answer also ends all earlier requests. Across
//! a distance several are under way.

use redisraft_consensus::NodeId;
use redisraft_consensus::pacing::Pacing;
use std::collections::VecDeque;

#[derive(Clone, Copy, Debug)]
struct Request {
    number: u64,
    /// The last read that the request covers.
    through: u64,
    first_sent_us: u64,
}

#[derive(Default)]
pub(super) struct ReadRequests {
    last_number: u64,
    under_way: VecDeque<Request>,
    pacing: Pacing,
    /// Where the newest request was last sent, and when it is repeated if no reply has come.
    asked: NodeId,
    again_at_us: u64,
    /// When the next request may leave, if reads wait for that time.
    next_at_us: Option<u64>,
}

impl ReadRequests {
    pub fn next_number(&self) -> u64 {
        self.last_number + 1
    }

    pub fn deadline_us(&self) -> u64 {
        match self.under_way.is_empty() {
            true => u64::MAX,
            false => self.again_at_us.min(self.next_at_us.unwrap_or(u64::MAX)),
        }
    }

    pub fn repeat_at_once(&mut self) {
        self.again_at_us = 0;
    }

    /// Nobody can be asked, or nothing is wanted.
    pub fn give_up(&mut self) {
        self.under_way.clear();
    }

    /// The number of the request to send now, if any. Reads up to `through` wait, and so does a caller for request
    /// `wanted`.
    pub fn poll(
        &mut self,
        leader: NodeId,
        (through, wanted): (u64, u64),
        now_us: u64,
        timeout_us: u64,
    ) -> Option<u64> {
        let window = self.pacing.window();
        self.next_at_us = match self.under_way.back() {
            None => Some(now_us),
            Some(newest) => {
                let is_needed = through > newest.through || wanted > newest.number;
                (is_needed && self.under_way.len() < window)
                    .then_some(newest.first_sent_us + self.pacing.interval_us())
            }
        };
        // Otherwise the newest request is repeated unchanged, so that a late reply still counts.
        if self.next_at_us.take_if(|at_us| now_us >= *at_us).is_some() {
            self.last_number += 1;
            self.under_way.push_back(Request { number: self.last_number, through, first_sent_us: now_us });
        } else if self.asked == leader && now_us < self.again_at_us {
            return None;
        }
        (self.asked, self.again_at_us) = (leader, now_us + timeout_us);
        Some(self.last_number)
    }

    /// Returns the last read that the request covers, if it was under way.
    pub fn answered(&mut self, number: u64, now_us: u64) -> Option<u64> {
        let at = self.under_way.iter().position(|request| request.number == number)?;
        let request = self.under_way.drain(..=at).next_back()?;
        self.pacing.answered_after(now_us - request.first_sent_us);
        Some(request.through)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEADER: NodeId = 2;
    const TIMEOUT_US: u64 = 200_000;

    /// Requests whose first one took `trip_us`.
    fn measured(trip_us: u64) -> ReadRequests {
        let mut requests = ReadRequests::default();
        assert_eq!(requests.poll(LEADER, (1, 0), 0, TIMEOUT_US), Some(1));
        assert_eq!(requests.answered(1, trip_us), Some(1));
        requests
    }

    /// The times at which requests leave if a read comes each microsecond and nobody answers.
    fn departures(requests: &mut ReadRequests) -> Vec<u64> {
        let leaves = |now_us: &u64| requests.poll(LEADER, (*now_us, 0), *now_us, TIMEOUT_US).is_some();
        (10_000..40_000).filter(leaves).map(|now_us| now_us - 10_000).collect()
    }

    #[test]
    fn requests_overlap_across_a_distance() {
        assert_eq!(departures(&mut measured(8000)), Vec::from_iter((0..16).map(|at| at * 1000)));
        assert_eq!(departures(&mut measured(300)), [0]);
    }

    #[test]
    fn answer_covers_the_reads_before_its_request_and_ends_the_earlier_requests() {
        let mut requests = measured(8000);
        departures(&mut requests);
        assert_eq!(requests.answered(4, 40_000), Some(12_000));
        assert_eq!([2, 3, 4, 99].map(|number| requests.answered(number, 40_000)), [None; 4]);
        assert_eq!(requests.answered(5, 40_000), Some(13_000));
    }

    #[test]
    fn read_that_comes_too_soon_after_a_request_has_a_deadline() {
        let mut requests = measured(8000);
        assert_eq!(requests.poll(LEADER, (2, 0), 10_000, TIMEOUT_US), Some(2));
        assert_eq!(requests.deadline_us(), 10_000 + TIMEOUT_US);
        assert_eq!(requests.poll(LEADER, (2, 3), 10_100, TIMEOUT_US), None);
        assert_eq!(requests.deadline_us(), 11_000);
        assert_eq!(requests.poll(LEADER, (2, 3), 11_000, TIMEOUT_US), Some(3));
        assert_eq!(requests.poll(LEADER, (2, 3), 19_000, TIMEOUT_US), None, "nothing new waits");
    }

    #[test]
    fn only_the_newest_request_is_repeated() {
        let mut requests = measured(8000);
        departures(&mut requests);
        let next = LEADER + 1;
        assert_eq!(requests.poll(next, (50_000, 0), 50_000, TIMEOUT_US), Some(17));
        assert_eq!(requests.poll(next, (50_000, 0), 60_000, TIMEOUT_US), None);
        assert_eq!(requests.poll(next, (50_000, 0), 250_000, TIMEOUT_US), Some(17));
        assert_eq!(requests.answered(17, 260_000), Some(25_000));
    }
}
