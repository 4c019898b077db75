//! Finds the members whose clocks are wrong. Keys expire by the leader's clock, so such a member must not serve.
//!
//! A node asks its peers for their time once a second, when a link comes up, and in each new term. So a candidate has the
//! answers before it has the votes. An answer counts only if it comes quickly, which bounds its error.
//!
//! A clock is kept as its *origin*: the time of day that it would have shown when this node's monotonic clock was 0. An
//! origin changes only if its clock is set or drifts. So the clock of a peer that has died still counts, and a node sees
//! a jump of its own clock at once, without asking anybody.
//!
//! After a jump the other clocks may have jumped too, as on one host. And a faulty clock source moves the monotonic clock
//! as well, which looks like a pause of the process. So after a jump or a pause the node forgets all origins, and is
//! *in doubt* until the peers have answered, or for a second.
//!
//! A clock is *right* if it agrees with those of a majority of the voters. If no clock does, those are right that have
//! done so before and have not jumped since. A clock is *wrong* if it is not right, and differs from a right one. So no
//! clock is wrong among nodes that have never agreed, and such a cluster serves.

use crate::ClockReading;
use crate::frames::ClockFrame;
use redisraft_consensus::{NodeId, Term};
use redisraft_model::cluster::members::Members;
use redisraft_model::status::preflight::CLOCK_TOLERANCE_MS;
use std::collections::{BTreeMap, BTreeSet};

const PERIOD_US: u64 = 1_000_000;
/// An answer that takes longer is ignored. The error of an origin is at most half of this.
const MAX_ROUND_TRIP_US: u64 = 1_000_000;
/// A peer's trust in its own clock counts for this long after its answer.
const TRUST_US: u64 = 3 * PERIOD_US;
/// A change of the own origin by this much between two readings is a jump.
const JUMP_MS: u64 = 1000;
/// A wrong clock must come this much nearer than the tolerance, so that the verdict does not change with each answer.
const MARGIN_MS: u64 = 500;

#[derive(Clone, Copy)]
struct Clock {
    origin_ms: i64,
    /// The clock has agreed with a majority, and has not jumped since.
    is_trusted: bool,
    read_us: u64,
}

/// What the node knows beside the clocks.
pub(super) struct View<'a> {
    pub id: NodeId,
    pub term: Term,
    pub members: &'a Members,
    pub reading: ClockReading,
}

struct Doubt {
    until_us: u64,
    /// The peers' clocks before a jump. They decide if no peer answers at all.
    former: BTreeMap<NodeId, Clock>,
    /// The peers' clocks before a pause. They count again if an answer fits them, as the pause was a real one then.
    before_pause: BTreeMap<NodeId, Clock>,
}

#[derive(Default)]
pub(crate) struct Clocks {
    /// The clocks of the members, this node included.
    known: BTreeMap<NodeId, Clock>,
    wrong: BTreeSet<NodeId>,
    /// This node's clock is wrong because it has jumped.
    has_jumped: bool,
    doubt: Option<Doubt>,
    /// The time of the last jump or pause. An answer to an earlier question is ignored.
    steady_since_us: u64,
    /// The term in which this node may serve with its wrong clock.
    excused_in: Option<Term>,
    ask_at_us: u64,
    asked_in: Term,
}

fn origin_ms(time_ms: u64, at_us: u64) -> i64 {
    time_ms.wrapping_sub(at_us / 1000).cast_signed()
}

impl Clocks {
    pub fn is_wrong(&self, id: NodeId) -> bool {
        self.wrong.contains(&id)
    }

    /// Whether node `id`, which is this one, must not begin to serve in `term`.
    pub fn forbids_serving(&self, id: NodeId, term: Term) -> bool {
        self.is_wrong(id) && self.excused_in != Some(term)
    }

    /// Whether this node's clock has jumped away from the others, so that its server may just have expired keys early.
    pub fn has_jumped(&self) -> bool {
        self.has_jumped
    }

    /// Whether this node must wait for the peers' answers before it serves or logs anything further.
    pub fn is_in_doubt(&self) -> bool {
        self.doubt.is_some()
    }

    /// How far the clock of member `id` is ahead of that of node `own`.
    pub fn ahead_ms(&self, id: NodeId, own: NodeId) -> Option<i64> {
        Some(self.known.get(&id)?.origin_ms.saturating_sub(self.known.get(&own)?.origin_ms))
    }

    /// Lets node `id`, which is this one, serve in `term` with the wrong clock that it has now.
    pub fn excuse(&mut self, id: NodeId, term: Term) {
        if self.is_wrong(id) {
            log::warn!("this node may serve with its wrong clock, as an administrator has forced that");
            (self.excused_in, self.has_jumped) = (Some(term), false);
        }
    }

    pub fn ask_again(&mut self) {
        self.ask_at_us = 0;
    }

    /// Reads this node's own clock. Call it before any other use of a [`View`].
    pub(super) fn read(&mut self, view: &View) {
        let ClockReading { now_us, time_ms } = view.reading;
        let origin_ms = origin_ms(time_ms, now_us);
        let former = self.known.get(&view.id).copied();
        let jumps = former.is_some_and(|former| former.origin_ms.abs_diff(origin_ms) >= JUMP_MS);
        let was_paused = former.is_some_and(|former| now_us >= former.read_us + CLOCK_TOLERANCE_MS * 1000);
        let is_trusted = former.is_some_and(|former| former.is_trusted);
        let mut own = Clock { origin_ms, is_trusted, read_us: now_us };
        if jumps || was_paused {
            let mut former = std::mem::take(&mut self.known);
            former.remove(&view.id);
            if !former.is_empty() || was_paused && self.is_in_doubt() {
                let before_pause = if was_paused { std::mem::take(&mut former) } else { BTreeMap::new() };
                self.doubt = Some(Doubt { until_us: now_us + MAX_ROUND_TRIP_US, former, before_pause });
            }
            self.excused_in.take_if(|_| jumps);
            (own.is_trusted, self.steady_since_us) = (false, now_us);
            self.ask_again();
        }
        self.known.insert(view.id, own);
    }

    /// The question for all peers, if it is due. The node has a turn twice a second, so this needs no deadline.
    pub(super) fn question(&mut self, view: &View) -> Option<ClockFrame> {
        let asked_us = view.reading.now_us;
        if asked_us < self.ask_at_us && view.term == self.asked_in {
            return None;
        }
        (self.ask_at_us, self.asked_in) = (asked_us + PERIOD_US, view.term);
        self.judge(view);
        Some(ClockFrame::Ask { asked_us })
    }

    /// Returns the answer, if the frame needs one.
    pub(super) fn on_frame(&mut self, view: &View, from: NodeId, frame: ClockFrame) -> Option<ClockFrame> {
        let ClockReading { now_us, time_ms } = view.reading;
        match frame {
            ClockFrame::Ask { asked_us } => {
                return Some(ClockFrame::Time {
                    asked_us,
                    time_ms,
                    is_trusted: self.known[&view.id].is_trusted,
                });
            }
            ClockFrame::Time { asked_us, time_ms, is_trusted } => {
                self.doubt.iter_mut().for_each(|doubt| doubt.former.clear());
                let is_of_use = |round_trip_us: &u64| {
                    *round_trip_us <= MAX_ROUND_TRIP_US && asked_us >= self.steady_since_us
                };
                let round_trip_us = now_us.checked_sub(asked_us).filter(is_of_use)?;
                let origin_ms = origin_ms(time_ms, asked_us + round_trip_us / 2);
                let fits = |before: &Clock| before.origin_ms.abs_diff(origin_ms) < JUMP_MS;
                if let Some(doubt) =
                    self.doubt.as_mut().filter(|it| it.before_pause.get(&from).is_some_and(fits))
                {
                    doubt.before_pause.retain(|id, _| !self.known.contains_key(id));
                    self.known.append(&mut doubt.before_pause);
                }
                self.known.insert(from, Clock { origin_ms, is_trusted, read_us: now_us });
                self.judge(view);
            }
            ClockFrame::Excuse { term } => self.excuse(view.id, term),
        }
        None
    }

    fn judge(&mut self, view: &View) {
        let (members, now_us) = (&view.members.0, view.reading.now_us);
        if let Some(doubt) = self.doubt.as_mut().filter(|doubt| now_us >= doubt.until_us) {
            self.known.append(&mut doubt.former);
        }
        self.known.retain(|id, _| *id == view.id || members.contains_key(id));
        let agree = |id: NodeId, other: NodeId| {
            let margin_ms = if self.is_wrong(id) || self.is_wrong(other) { MARGIN_MS } else { 0 };
            self.ahead_ms(id, other).is_some_and(|it| it.unsigned_abs() < CLOCK_TOLERANCE_MS - margin_ms)
        };
        let voters = || members.iter().filter(|(_, member)| member.voting).map(|(id, _)| *id);
        let has_majority =
            |id: &NodeId| 2 * voters().filter(|voter| agree(*id, *voter)).count() > voters().count();
        let is_trusted =
            |id: &NodeId| self.known[id].is_trusted && now_us <= self.known[id].read_us + TRUST_US;
        let ids = || self.known.keys().copied();
        let mut right: Vec<NodeId> = ids().filter(has_majority).collect();
        if right.is_empty() {
            right = ids().filter(is_trusted).collect();
        }
        let is_wrong = |id: &NodeId| !right.contains(id) && right.iter().any(|other| !agree(*id, *other));
        if right.is_empty() && self.doubt.as_ref().is_some_and(|doubt| now_us < doubt.until_us) {
            return;
        }
        self.wrong = ids().filter(is_wrong).collect();
        let has_doubted = self.doubt.take().is_some();
        self.has_jumped = (self.has_jumped || has_doubted) && self.forbids_serving(view.id, view.term);
        self.known.entry(view.id).and_modify(|own| own.is_trusted = right.contains(&view.id));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use redisraft_model::cluster::address::Addresses;
    use redisraft_model::cluster::members::Member;

    const HOUR_MS: u64 = 3_600_000;

    /// Node 1 among voters. Its clock shows `own_ms` more than the monotonic clock.
    struct Bench {
        clocks: Clocks,
        members: Members,
        now_us: u64,
        own_ms: u64,
    }

    impl Bench {
        fn among(voters: u64, own_ms: u64) -> Bench {
            let voter = Member { voting: true, ..Member::learner(Addresses::new("a:1", "a:2"), false) };
            let members = Members((1..=voters).map(|id| (id, voter.clone())).collect());
            Bench { clocks: Clocks::default(), members, now_us: 10_000_000, own_ms }
        }

        fn receive(&mut self, from: NodeId, frame: ClockFrame) {
            let reading = ClockReading { now_us: self.now_us, time_ms: self.now_us / 1000 + self.own_ms };
            let view = View { id: 1, term: 1, members: &self.members, reading };
            self.clocks.read(&view);
            self.clocks.on_frame(&view, from, frame);
        }

        fn hear(&mut self, from: NodeId, ahead_ms: u64, is_trusted: bool) {
            let time_ms = self.now_us / 1000 + ahead_ms;
            self.receive(from, ClockFrame::Time { asked_us: self.now_us, time_ms, is_trusted });
        }

        fn set_clock(&mut self, own_ms: u64) {
            self.own_ms = own_ms;
            self.receive(2, ClockFrame::Ask { asked_us: 0 });
        }

        fn wrong(&self) -> Vec<NodeId> {
            self.clocks.wrong.iter().copied().collect()
        }
    }

    #[test]
    fn only_a_clock_that_differs_from_a_majority_is_wrong() {
        let rows: [(&[u64], &[NodeId]); 7] = [
            (&[0, 1500, 3000], &[]),
            (&[HOUR_MS, 0, 0], &[1]),
            (&[0, HOUR_MS, HOUR_MS], &[1]),
            (&[0, 0, HOUR_MS], &[3]),
            (&[0, HOUR_MS], &[]),
            (&[0, HOUR_MS, 2 * HOUR_MS], &[]),
            (&[0, 0, HOUR_MS, HOUR_MS, HOUR_MS], &[1, 2]),
        ];
        for (clocks_ms, wrong) in rows {
            let mut bench = Bench::among(clocks_ms.len() as u64, clocks_ms[0]);
            (2..).zip(&clocks_ms[1..]).for_each(|(id, ahead_ms)| bench.hear(id, *ahead_ms, false));
            assert_eq!((&bench.wrong()[..], bench.clocks.has_jumped()), (wrong, false), "{clocks_ms:?}");
        }
    }

    #[test]
    fn clock_of_a_silent_peer_still_counts() {
        let mut bench = Bench::among(3, HOUR_MS);
        bench.hear(2, 0, false);
        for _ in 0..600 {
            bench.now_us += PERIOD_US;
            bench.hear(3, 0, false);
        }
        assert_eq!(bench.wrong(), [1]);
    }

    #[test]
    fn answers_tell_a_pause_from_a_jump_of_both_clocks() {
        for (passed_ms, has_jumped) in [(HOUR_MS, false), (0, true)] {
            let mut bench = Bench::among(3, HOUR_MS);
            [2, 3].into_iter().for_each(|id| bench.hear(id, HOUR_MS, true));
            bench.now_us += HOUR_MS * 1000;
            bench.set_clock(HOUR_MS);
            assert!(bench.clocks.is_in_doubt());
            bench.hear(2, passed_ms, true);
            assert_eq!((bench.clocks.is_in_doubt(), bench.clocks.has_jumped()), (false, has_jumped));
        }
    }

    #[test]
    fn pause_does_not_make_a_right_clock_wrong_beside_a_dead_peer_and_a_drifting_one() {
        let mut bench = Bench::among(3, 0);
        bench.hear(2, 0, true);
        bench.hear(3, 3000, true);
        bench.now_us += 5 * PERIOD_US;
        bench.hear(3, 3000, true);
        assert_eq!(bench.wrong(), [3]);
    }

    #[test]
    fn restarted_node_believes_a_peer_that_has_agreed_with_a_majority() {
        let mut bench = Bench::among(3, HOUR_MS);
        bench.hear(2, 0, true);
        assert_eq!(bench.wrong(), [1]);
    }

    #[test]
    fn own_jump_is_wrong_if_the_others_have_not_jumped_and_ends_an_excuse() {
        for voters in [2, 3] {
            let mut bench = Bench::among(voters, 0);
            (2..=voters).for_each(|id| bench.hear(id, 0, true));
            let jump = |bench: &mut Bench, own_ms, other_ms| {
                bench.set_clock(own_ms);
                assert!(bench.clocks.is_in_doubt());
                bench.hear(2, other_ms, other_ms == 0);
                assert!(!bench.clocks.is_in_doubt());
                (bench.clocks.has_jumped(), bench.clocks.forbids_serving(1, 7))
            };
            assert_eq!(jump(&mut bench, HOUR_MS, 0), (true, true));
            bench.receive(2, ClockFrame::Excuse { term: 7 });
            assert_eq!([7, 8].map(|term| bench.clocks.forbids_serving(1, term)), [false, true]);
            assert_eq!(jump(&mut bench, 2 * HOUR_MS, 0), (true, true));
            assert_eq!(jump(&mut bench, 0, 0), (false, false));
            assert_eq!(jump(&mut bench, HOUR_MS, HOUR_MS), (false, false));
        }
    }

    #[test]
    fn node_that_is_cut_off_judges_its_jump_by_the_clocks_that_it_knew() {
        let mut bench = Bench::among(3, 0);
        [2, 3].into_iter().for_each(|id| bench.hear(id, 0, true));
        bench.set_clock(HOUR_MS);
        let now_us = bench.now_us + MAX_ROUND_TRIP_US;
        let reading = ClockReading { now_us, time_ms: now_us / 1000 + HOUR_MS };
        let view = View { id: 1, term: 1, members: &bench.members, reading };
        bench.clocks.read(&view);
        bench.clocks.question(&view);
        assert!(bench.clocks.has_jumped());
    }

    #[test]
    fn late_answer_proves_nothing() {
        let mut bench = Bench::among(3, 0);
        for id in [2, 3] {
            bench.receive(id, ClockFrame::Time { asked_us: 0, time_ms: 0, is_trusted: true });
        }
        assert!(bench.wrong().is_empty());
    }
}
