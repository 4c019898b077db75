//! A leader's view of one peer's log, and the flow control towards that peer.

use alloc::collections::VecDeque;

use crate::message::{Index, Nonce};

/// How one peer is doing, for INFO and for the choice of a successor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerProgress {
    /// Everything up to here is durable at the peer.
    pub matched: Index,
    /// Messages with entries that are not acknowledged.
    pub inflight_messages: usize,
    /// When the peer was last heard from, on the driver's clock.
    pub heard_us: u64,
    /// The peer holds everything that the log held at this time. `None` until it has shown that to this leader.
    pub current_us: Option<u64>,
    pub learner: bool,
    /// The peer lacks entries that the log no longer holds.
    pub needs_snapshot: bool,
    /// The link to the peer is not known to be down.
    pub reachable: bool,
    /// The latest round-trip time of a heartbeat, if one was measured.
    pub rtt_us: Option<u64>,
}

/// How entries are sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    /// The point where the peer's log agrees with ours is unknown: send one message at a time, from `next` on.
    Probe { sent: Option<Inflight> },
    /// The peer lacks our base entry. It gets only heartbeats until it reports that it has it.
    Snapshot,
    /// The peer's log agrees up to `next - 1`, or will once the messages in flight arrive: send ahead, within the
    /// window.
    Replicate,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Inflight {
    last: Index,
    /// The payload of its entries.
    bytes: u64,
    sent_us: u64,
}

/// A peer that lost what it had acknowledged, and is counted anew.
#[derive(Clone, Copy, Debug)]
pub(super) struct Forgotten {
    pub nonce: Nonce,
    /// The last entry of our log when the peer sent `Forgot`.
    pub through: Index,
    /// Acknowledgements of an earlier round predate the loss.
    round: u64,
}

/// Invariant: `matched < next`, and messages in flight end between the two, rising.
#[derive(Debug)]
pub(super) struct Progress {
    pub matched: Index,
    /// First entry to send next.
    pub next: Index,
    pub mode: Mode,
    inflight: VecDeque<Inflight>,
    /// Invariant: the sum of the bytes in `inflight`.
    inflight_bytes: u64,
    pub heard_us: u64,
    /// See [`PeerProgress`].
    pub current_us: Option<u64>,
    /// Where the log ended at some time: when the peer holds that, it is as current as that time.
    goal: (Index, u64),
    /// The newest read round that the peer has answered.
    pub answered_round: u64,
    /// The round whose answer is timed, and when its heartbeat was sent.
    timed: (u64, u64),
    /// See [`PeerProgress`].
    pub rtt_us: Option<u64>,
    /// The link is down: only heartbeats are sent.
    pub paused: bool,
    /// No longer a member; kept until the change is committed, so that it can learn of it.
    pub leaving: bool,
    pub forgotten: Option<Forgotten>,
    /// Set when the peer refuses an entry that it had acknowledged. That refusal may be stale, but one of this round or
    /// later is not. Cleared when the peer makes progress.
    refusal_round: Option<u64>,
    /// The end of the log when a learner began its current attempt. It has caught up if it reaches this index quickly.
    catch_up_target: Index,
    ready_reported_us: Option<u64>,
    /// When a refusal last ended sending ahead.
    refused_us: Option<u64>,
}

/// A learner this close to the end of the log will not delay a commit for long.
const CAUGHT_UP_ENTRIES: Index = 1000;
/// The same in bytes of payload: a thousand entries may hold gigabytes.
pub(super) const CAUGHT_UP_BYTES: u64 = 64 << 20;

impl Progress {
    /// Starts with the optimistic guess that the peer has everything before `next`, and probes for that.
    pub fn new(next: Index, now_us: u64) -> Progress {
        Progress {
            matched: 0,
            next,
            mode: Mode::Probe { sent: None },
            inflight: VecDeque::new(),
            inflight_bytes: 0,
            heard_us: now_us,
            current_us: None,
            goal: (next - 1, now_us),
            answered_round: 0,
            timed: (0, 0),
            rtt_us: None,
            paused: false,
            leaving: false,
            forgotten: None,
            refusal_round: None,
            catch_up_target: next - 1,
            ready_reported_us: None,
            refused_us: None,
        }
    }

    /// Starts timing the heartbeat of this round. Only one is timed at a time.
    pub fn time(&mut self, round: u64, now_us: u64) {
        if round > self.timed.0 && self.answered_round >= self.timed.0 {
            self.timed = (round, now_us);
        }
    }

    /// How long the answer to a heartbeat should take. `u64::MAX` if that is unknown, or the peer still owes one.
    pub fn expected_rtt_us(&self) -> u64 {
        self.rtt_us.filter(|_| !self.paused && self.answered_round >= self.timed.0).unwrap_or(u64::MAX)
    }

    /// Discards the running measurement, which a broken link has spoiled.
    pub fn time_anew(&mut self) {
        self.timed = (0, 0);
    }

    /// An answer of this term came.
    pub fn heard(&mut self, now_us: u64, round: u64) {
        if self.answered_round < self.timed.0 && round >= self.timed.0 {
            self.rtt_us = Some(now_us - self.timed.1);
        }
        self.heard_us = now_us;
        self.answered_round = self.answered_round.max(round);
        self.paused = false;
    }

    /// Whether a message with entries may be sent now.
    pub fn may_send(&self, max_inflight_messages: usize) -> bool {
        !self.paused
            && match self.mode {
                Mode::Probe { sent } => sent.is_none(),
                Mode::Snapshot => false,
                Mode::Replicate => self.inflight.len() < max_inflight_messages.max(1),
            }
    }

    /// The payload of the messages in flight.
    pub fn inflight_bytes(&self) -> u64 {
        self.inflight_bytes
    }

    /// A message with entries up to `last`, and `bytes` of payload, was sent.
    pub fn sent(&mut self, last: Index, bytes: u64, now_us: u64) {
        let message = Inflight { last, bytes, sent_us: now_us };
        match &mut self.mode {
            Mode::Probe { sent } => *sent = Some(message),
            Mode::Snapshot => unreachable!("nothing is sent to a peer that needs a snapshot"),
            Mode::Replicate => self.add_inflight(message),
        }
    }

    fn add_inflight(&mut self, message: Inflight) {
        self.next = message.last + 1;
        self.inflight_bytes += message.bytes;
        self.inflight.push_back(message);
    }

    /// Records that the peer holds everything up to `matched`. Returns `true` if that is progress.
    pub fn acknowledge(&mut self, matched: Index) -> bool {
        let advanced = matched > self.matched;
        self.matched = self.matched.max(matched);
        if advanced {
            self.refusal_round = None;
        }
        let arrived = self.inflight.partition_point(|message| message.last <= self.matched);
        self.inflight_bytes -= self.inflight.drain(..arrived).map(|message| message.bytes).sum::<u64>();
        if self.mode != Mode::Replicate && matched + 1 >= self.next {
            self.send_ahead();
        }
        self.next = self.next.max(self.matched + 1);
        advanced
    }

    /// Switches to `Replicate`, as the logs agree before `next`. A probe that is still in flight is not sent twice.
    fn send_ahead(&mut self) {
        let probed = core::mem::replace(&mut self.mode, Mode::Replicate);
        if let Mode::Probe { sent: Some(message) } = probed
            && message.last > self.matched
        {
            self.add_inflight(message);
        }
    }

    /// Updates `current_us` after an answer of the peer. The log ends with `last`.
    pub fn look_how_current(&mut self, last: Index, now_us: u64) {
        let (end, ended_us) = self.goal;
        if self.matched >= last {
            self.current_us = Some(now_us);
        } else if self.matched >= end {
            self.current_us = Some(ended_us);
        } else {
            return;
        }
        self.goal = (last, now_us);
    }

    /// Discards the peer's acknowledgements, including any that still arrive for rounds before `round`.
    pub fn forget(&mut self, nonce: Nonce, through: Index, round: u64) {
        self.matched = 0;
        self.current_us = None;
        self.refusal_round = None;
        self.forgotten = Some(Forgotten { nonce, through, round });
        self.probe_from(through + 1);
    }

    /// Handles an answer to `round` that refuses an acknowledged entry. Returns `true` if the refusal is certainly
    /// newer than the acknowledgement. `advance` begins a round.
    pub fn on_late_refusal(&mut self, round: u64, advance: impl FnOnce() -> u64) -> bool {
        let certain = self.refusal_round.is_some_and(|since| round >= since);
        self.refusal_round.get_or_insert_with(advance);
        certain
    }

    /// Whether an acknowledgement that answers `round` is of the peer's present log.
    pub fn counts(&self, round: u64) -> bool {
        self.forgotten.is_none_or(|forgotten| round >= forgotten.round)
    }

    /// Starts over by probing whether the peer has everything before `next`.
    pub fn probe_from(&mut self, next: Index) {
        debug_assert!(next > self.matched);
        self.inflight.clear();
        self.inflight_bytes = 0;
        self.next = next;
        self.mode = Mode::Probe { sent: None };
    }

    /// Stops sending entries until the peer gets a snapshot or reports that it holds everything before `next`.
    pub fn await_snapshot(&mut self, next: Index) {
        self.probe_from(next);
        self.mode = Mode::Snapshot;
    }

    pub fn awaits_snapshot(&self) -> bool {
        self.mode == Mode::Snapshot
    }

    pub fn is_probing(&self) -> bool {
        matches!(self.mode, Mode::Probe { .. })
    }

    /// Whether a refusal of `prev` answers a message in flight and is not stale.
    ///
    /// While entries are sent ahead, only one refusal per `pause_us` counts. The refusals of the whole window may still
    /// be under way, and each would resend everything. Messages lost meanwhile are found by [`Self::overdue`].
    pub fn take_refusal(&mut self, prev: Index, now_us: u64, pause_us: u64) -> bool {
        match self.mode {
            Mode::Snapshot => false,
            Mode::Probe { .. } => prev + 1 == self.next && prev > self.matched,
            Mode::Replicate => {
                let rested = self.refused_us.is_none_or(|at_us| now_us.saturating_sub(at_us) >= pause_us);
                let fresh = rested && prev > self.matched && prev < self.next;
                if fresh {
                    self.refused_us = Some(now_us);
                }
                fresh
            }
        }
    }

    /// Where the oldest message in flight ends, if it was sent `timeout_us` ago or earlier. It may be lost, or still on
    /// its way over a slow link, or wait for the peer's disk: time cannot tell, but the peer can.
    pub fn overdue(&self, now_us: u64, timeout_us: u64) -> Option<Index> {
        let oldest = self.inflight.front()?;
        (now_us.saturating_sub(oldest.sent_us) >= timeout_us).then_some(oldest.last)
    }

    pub fn inflight_messages(&self) -> usize {
        self.inflight.len()
    }

    /// Whether this learner should be reported as caught up, at most once per `period_us`.
    pub fn take_ready(&mut self, last: Index, now_us: u64, period_us: u64) -> bool {
        if self.matched < self.catch_up_target && self.matched < last {
            return false;
        }
        self.catch_up_target = last;
        let near = last - self.matched <= CAUGHT_UP_ENTRIES;
        let due = self.ready_reported_us.is_none_or(|reported| now_us.saturating_sub(reported) >= period_us);
        if near && due {
            self.ready_reported_us = Some(now_us);
        }
        near && due
    }

    /// Whether the invariant above holds; for `invariants::check`.
    pub fn is_consistent(&self, last: Index) -> bool {
        let mut before = self.matched;
        self.matched < self.next
            && self.matched <= last
            && self.next <= last + 1
            && self.inflight_bytes == self.inflight.iter().map(|message| message.bytes).sum::<u64>()
            && self.inflight.iter().all(|message| {
                let rising = before < message.last && message.last < self.next;
                before = message.last;
                rising
            })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn replicating() -> Progress {
        let mut peer = Progress::new(11, 0);
        assert!(peer.acknowledge(10));
        peer
    }

    #[test]
    fn a_probe_is_one_message_and_its_answer_opens_the_window() {
        let mut peer = Progress::new(11, 0);
        assert!(peer.may_send(8));
        peer.sent(12, 10, 0);
        assert_eq!((peer.next, peer.may_send(8)), (11, false));
        assert!(peer.acknowledge(4), "an old ack is progress, but not the answer");
        assert!(!peer.may_send(8));
        assert!(peer.acknowledge(12));
        assert_eq!((peer.mode, peer.next), (Mode::Replicate, 13));
    }

    #[test]
    fn the_window_is_counted_in_messages() {
        let mut peer = replicating();
        peer.sent(11, 10, 0);
        peer.sent(14, 10, 0);
        assert!(!peer.may_send(2));
        assert!(peer.acknowledge(13));
        assert!(!peer.may_send(2) || peer.inflight_messages() == 1);
        assert_eq!((peer.inflight_messages(), peer.next), (1, 15));
        assert!(!peer.acknowledge(12), "an old ack changes nothing");
        assert!(peer.acknowledge(14));
        assert_eq!(peer.inflight_messages(), 0);
        assert!(peer.is_consistent(14));
    }

    #[test]
    fn the_oldest_message_is_overdue_until_it_is_acknowledged() {
        let mut peer = replicating();
        peer.sent(12, 10, 100);
        peer.sent(14, 10, 350);
        assert_eq!([399, 400].map(|now_us| peer.overdue(now_us, 300)), [None, Some(12)]);
        peer.acknowledge(12);
        assert_eq!([649, 650].map(|now_us| peer.overdue(now_us, 300)), [None, Some(14)]);
        peer.probe_from(peer.matched + 1);
        assert_eq!((peer.next, peer.inflight_messages(), peer.overdue(999, 300)), (13, 0, None));
    }

    #[test]
    fn what_was_sent_as_a_probe_is_in_flight_when_the_logs_agree() {
        let mut peer = Progress::new(11, 0);
        peer.sent(12, 10, 5);
        assert!(peer.acknowledge(10), "the answer to a message without entries");
        assert_eq!((peer.mode, peer.next, peer.overdue(5, 0)), (Mode::Replicate, 13, Some(12)));
        assert!(peer.is_consistent(12));
    }

    #[test]
    fn old_refusals_are_told_from_fresh_ones() {
        let mut peer = replicating();
        peer.sent(12, 10, 0);
        peer.sent(13, 10, 0);
        assert!(!peer.take_refusal(10, 0, 100), "the peer has said that it holds 10");
        assert!(!peer.take_refusal(14, 0, 100), "never sent");
        assert!(peer.take_refusal(12, 0, 100));
        peer.probe_from(12);
        assert!(peer.take_refusal(11, 0, 100));
        assert!(!peer.take_refusal(12, 0, 100));
    }

    /// A window of refusals, out of order, that each sent the window again would grow without end.
    #[test]
    fn of_a_storm_of_refusals_one_counts() {
        let mut peer = replicating();
        (12..20).for_each(|last| peer.sent(last, 10, 0));
        assert!(peer.take_refusal(13, 5, 100));
        peer.probe_from(11);
        peer.acknowledge(10);
        (12..20).for_each(|last| peer.sent(last, 10, 6));
        assert!((11..19).all(|prev| !peer.take_refusal(prev, 104, 100)));
        assert!(peer.take_refusal(13, 105, 100));
    }

    #[test]
    fn a_learner_is_ready_when_it_reached_its_target_and_is_near() {
        let mut peer = Progress::new(5001, 0);
        peer.acknowledge(100);
        assert!(!peer.take_ready(5000, 0, 10));
        peer.acknowledge(5000);
        assert!(!peer.take_ready(9000, 0, 10), "reached the target, but the log has run away: next round");
        peer.acknowledge(8500);
        assert!(!peer.take_ready(9100, 0, 10), "near, but before the target");
        peer.acknowledge(9000);
        assert!(peer.take_ready(9100, 0, 10));
        peer.acknowledge(9100);
        assert!(!peer.take_ready(9100, 9, 10), "once per period");
        assert!(peer.take_ready(9100, 10, 10));
    }

    #[test]
    fn a_peer_is_as_current_as_the_end_of_the_log_that_it_holds() {
        let mut peer = Progress::new(11, 100);
        peer.acknowledge(9);
        peer.look_how_current(12, 200);
        assert_eq!(peer.current_us, None, "it answers, and lacks what was there before this leadership");
        peer.acknowledge(11);
        peer.look_how_current(15, 300);
        assert_eq!(peer.current_us, Some(100), "the log ended with 10 then");
        peer.acknowledge(14);
        peer.look_how_current(20, 400);
        assert_eq!(peer.current_us, Some(100), "it ended with 15 at 300");
        peer.acknowledge(15);
        peer.look_how_current(20, 500);
        assert_eq!(peer.current_us, Some(300));
        peer.acknowledge(20);
        peer.look_how_current(20, 600);
        assert_eq!(peer.current_us, Some(600));
        peer.forget(1, 20, 0);
        assert_eq!(peer.current_us, None);
    }

    #[test]
    fn a_paused_peer_gets_nothing_until_it_is_heard() {
        let mut peer = replicating();
        peer.paused = true;
        assert!(!peer.may_send(8));
        peer.heard(5, 3);
        assert!(peer.may_send(8));
        peer.heard(6, 2);
        assert_eq!((peer.answered_round, peer.heard_us), (3, 6), "rounds do not fall");
    }

    #[test]
    fn one_round_trip_is_timed_after_the_other() {
        let mut peer = replicating();
        peer.time(4, 1000);
        peer.time(5, 1500);
        peer.heard(1600, 3);
        assert_eq!(peer.rtt_us, None, "that is an answer to something else");
        peer.heard(1700, 5);
        assert_eq!(peer.rtt_us, Some(700));
        peer.time(6, 2000);
        peer.time_anew();
        peer.time(7, 900_000);
        peer.heard(900_100, 7);
        assert_eq!(peer.rtt_us, Some(100), "the time in which it could not be reached is none");
    }
}
