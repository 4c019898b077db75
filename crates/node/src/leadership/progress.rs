//! Decides whether a leader answers its clients, and whether another leader would do better.
//!
//! This is judged by how long the replies of the oldest executed batch have been held back. A cluster that is merely
//! slow still releases batches, so it counts as answering.
//!
//! A leader is *blocked* if that batch waits although nothing is left to wait for: the log is committed, the main
//! thread runs, and no bytes arrive from the server's replication stream. Whatever the cause is, it lies in this node,
//! so the leader hands over. The time in which the leader waits for something that a successor would also wait for does
//! not count.
//!
//! A leader is *unreached* if most of its possible successors cannot forward commands to it. The leader then hands over
//! to one of them, but never to a former leader to which it could not forward commands itself.
//!
//! A leader is *crowded* if its main thread has hardly slept, as in a storm of TLS handshakes. New connections then wait
//! in its queue, which the followers cannot tell from a firewall. The crowd would follow the leadership, so such a
//! leader does not count as unreached until the followers have had the time to try again.

use super::backoff::Backoff;
use redisraft_model::status::unanswered::{UNANSWERED_US, Unanswered};
use redisraft_model::time::stopwatch::Stopwatch;

/// A main thread is crowded if it works for this share of a period.
const CROWDED_PERCENT: u64 = 75;
const CROWD_PERIOD_US: u64 = 1_000_000;

/// What a leading node passes in at each turn.
pub(super) struct View {
    pub now_us: u64,
    /// When the oldest batch that the gate holds was closed.
    pub held_since_us: Option<u64>,
    pub captured_offset: u64,
    /// The main thread does not answer a ping.
    pub is_busy: bool,
    pub is_paused: bool,
    pub refuses_writes: bool,
    /// The leader waits for a commit, its disk, a fork or an operation that has its own time limit.
    pub is_exempt: bool,
    /// Most possible successors report that they cannot forward commands.
    pub is_unreached: bool,
    /// For how long the main thread has worked since the process began.
    pub worked_us: u64,
    /// The longest time that a follower needs to find out that it reaches the leader again.
    pub probe_us: u64,
    /// The time after which a leader that is blocked or unreached hands over.
    pub limit_us: u64,
}

#[derive(Default)]
pub(super) struct Progress {
    held_since_us: Option<u64>,
    captured_offset: u64,
    /// For how long clients have waited without a reply.
    waited: Stopwatch,
    /// For how long nothing has explained the wait of the oldest batch.
    blocked: Stopwatch,
    /// For how long clients have been paused. `waited` cannot tell, because reads restart it during a pause of writes.
    paused: Stopwatch,
    unreached: Stopwatch,
    /// The start of the period in which the main thread's work is measured, and [`View::worked_us`] then.
    period_us: Option<(u64, u64)>,
    /// Until then a crowd explains why followers do not reach this leader.
    crowded_until_us: u64,
    backoff: Backoff,
    unanswered: Option<Unanswered>,
    is_blocked: bool,
    is_unreached: bool,
}

impl Progress {
    pub fn unanswered(&self) -> Option<&Unanswered> {
        self.unanswered.as_ref()
    }

    pub fn is_blocked(&self) -> bool {
        self.is_blocked
    }

    pub fn is_unreached(&self) -> bool {
        self.is_unreached
    }

    /// Leadership was handed over. If this leader was blocked or unreached, it gets more time in its next leadership.
    pub fn handed_over(&mut self, now_us: u64) {
        if self.is_blocked || self.is_unreached {
            self.backoff.handed_over(now_us);
        }
    }

    /// To be called in every turn, with `None` while the server does not lead. Returns whether a verdict has changed.
    pub fn look(&mut self, view: Option<View>) -> bool {
        let former = (self.unanswered.take(), self.is_blocked, self.is_unreached);
        match &view {
            Some(view) => self.judge(view),
            None => *self = Progress { backoff: std::mem::take(&mut self.backoff), ..Progress::default() },
        }
        match &self.unanswered {
            Some(unanswered) if self.unanswered != former.0 => {
                log::warn!("this node {}", unanswered.phrase())
            }
            None if former.0.is_some() && view.is_some() => {
                log::info!("this node answers commands again")
            }
            _ => {}
        }
        if self.is_blocked && !former.1 {
            log::warn!(
                "replies wait although the log is committed, and the local server's replication stream has stopped at \
                 offset {}: another node is to lead. Check that this host lets loopback traffic pass",
                self.captured_offset
            );
        }
        (self.unanswered.as_ref(), self.is_blocked, self.is_unreached)
            != (former.0.as_ref(), former.1, former.2)
    }

    fn judge(&mut self, view: &View) {
        let View { now_us, held_since_us, captured_offset, is_paused, .. } = *view;
        let former_us = std::mem::replace(&mut self.held_since_us, held_since_us);
        let has_released = former_us.is_some() && former_us != held_since_us;
        let is_held = former_us.is_some() && !has_released;
        let is_silent = std::mem::replace(&mut self.captured_offset, captured_offset) == captured_offset;
        // One stopwatch serves all causes, because short waits of several kinds add up to a long one.
        let waits = !has_released && (held_since_us.is_some() || is_paused || view.is_busy);
        let is_late = self.waited.read_while(waits, now_us, false) >= UNANSWERED_US;
        let is_long_pause = self.paused.read_while(is_paused, now_us, false) >= UNANSWERED_US;
        self.unanswered = [
            (is_late && view.is_busy, Unanswered::Busy),
            (is_late && is_paused || is_long_pause, Unanswered::Paused),
            (view.refuses_writes, Unanswered::Writes),
            (is_late, Unanswered::Held),
        ]
        .into_iter()
        .find_map(|(holds, unanswered)| holds.then_some(unanswered));
        let (limit_us, is_exempt) =
            (self.backoff.stretch(view.limit_us, now_us), view.is_exempt || view.is_busy || is_paused);
        self.is_blocked = self.blocked.read_while(is_held && is_silent, now_us, is_exempt) >= limit_us;
        let is_unreached =
            !self.was_crowded(view) && view.is_unreached && self.unanswered.is_none() && !is_paused;
        self.is_unreached = self.unreached.read_while(is_unreached, now_us, is_exempt) >= limit_us;
    }

    fn was_crowded(&mut self, &View { now_us, worked_us, probe_us, .. }: &View) -> bool {
        let (began_us, worked_before_us) = *self.period_us.get_or_insert((now_us, worked_us));
        if now_us >= began_us + CROWD_PERIOD_US {
            if 100 * (worked_us - worked_before_us) >= CROWDED_PERCENT * (now_us - began_us) {
                self.crowded_until_us = now_us + probe_us;
            }
            self.period_us = Some((now_us, worked_us));
        }
        now_us < self.crowded_until_us
    }
}
