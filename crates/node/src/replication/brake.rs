//! Slows writers down to the pace of the fastest successor, so that a failover stays short.
//!
//! A commit needs only the followers' disks. If their servers execute more slowly than the leader's, a backlog grows,
//! which the next leader must execute before it serves. So while every successor lags, the leader keeps the replies to
//! committed writes back, and releases entries at the rate at which the best successor executes them:
//!
//! ```text
//!   log:   ........ executed by the successor | released | committed, and held |
//!                                          applied     limit                 commit
//! ```
//!
//! Each executed entry earns more than one release while the lag is short, and less while it is long. So writers never
//! stand still, not even beside a follower that replays a long log. Reads of other keys are not delayed.
//!
//! A successor that executes nothing is stalled rather than slow, and nobody waits for it.

use redisraft_consensus::Index;
use redisraft_model::status::health::BRAKE_LAG_MS;

/// With a longer lag the backlog must shrink.
const LONG_LAG_MS: u64 = 3 * BRAKE_LAG_MS;
/// The brake is released when the lag is short, and no reply has been held for this long.
const IDLE_US: u64 = 1_000_000;
/// It is also released when the successors have executed nothing of their backlog for this long.
const STALL_US: u64 = 5_000_000;
/// The shortest time between two lines in the log.
const LOG_PERIOD_US: u64 = 60_000_000;

/// What a voter that could lead has last reported about its server.
#[derive(Clone, Copy)]
pub(super) struct Successor {
    pub applied: Index,
    pub lag_ms: u64,
}

impl Successor {
    pub fn best(self, other: Successor) -> Successor {
        Successor { applied: self.applied.max(other.applied), lag_ms: self.lag_ms.min(other.lag_ms) }
    }
}

#[derive(Default)]
pub(super) struct Brake {
    /// The last entry that the best successor has executed.
    applied: Index,
    engaged: Option<Engaged>,
    log_at_us: u64,
}

struct Engaged {
    limit: Index,
    /// When the best successor last executed an entry, or had none to execute.
    progressed_us: u64,
    /// When a committed entry was last beyond the limit.
    held_us: u64,
}

impl Brake {
    pub fn is_engaged(&self) -> bool {
        self.engaged.is_some()
    }

    /// The last entry whose replies may leave. To be called in every turn, with `None` if nobody is to be waited for.
    pub fn limit(&mut self, best: Option<Successor>, commit: Index, now_us: u64) -> Index {
        let Some(Successor { applied, lag_ms }) = best else {
            (self.applied, self.engaged) = (Index::MAX, None);
            return commit;
        };
        let executed = applied.saturating_sub(std::mem::replace(&mut self.applied, applied));
        if self.engaged.is_none() && executed > 0 && applied < commit && lag_ms >= BRAKE_LAG_MS {
            self.engaged = Some(Engaged { limit: commit, progressed_us: now_us, held_us: now_us });
            if now_us >= self.log_at_us {
                self.log_at_us = now_us + LOG_PERIOD_US;
                log::warn!(
                    "the servers of all other voters lag by {lag_ms} ms or more: writers wait for them"
                );
            }
        }
        let Some(engaged) = &mut self.engaged else { return commit };
        if executed > 0 {
            let earned = match lag_ms {
                ..BRAKE_LAG_MS => executed.saturating_mul(2),
                BRAKE_LAG_MS..LONG_LAG_MS => executed,
                // Rounded by the position, so that entries which are reported one by one earn half as well.
                LONG_LAG_MS.. => applied / 2 - (applied - executed) / 2,
            };
            // Releases that no writer has used are not saved up.
            engaged.limit = engaged.limit.min(commit).saturating_add(earned).max(applied);
        }
        if executed > 0 || applied >= commit {
            engaged.progressed_us = now_us;
        }
        if engaged.limit < commit {
            engaged.held_us = now_us;
        }
        let is_idle = lag_ms < BRAKE_LAG_MS && now_us >= engaged.held_us + IDLE_US;
        self.engaged.take_if(|engaged| is_idle || now_us >= engaged.progressed_us + STALL_US);
        self.engaged.as_ref().map_or(commit, |engaged| engaged.limit.min(commit))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STEP_MS: u64 = 100;

    /// A hundred clients that each wait for their reply, and one successor.
    #[derive(Default)]
    struct Bench {
        brake: Brake,
        now_ms: u64,
        applied: Index,
        released: Index,
        /// When each entry was committed.
        committed_ms: Vec<u64>,
    }

    impl Bench {
        /// The leader executes up to `leading` entries in a step, and the successor `following`. Returns the number of
        /// answered writes, and the longest backlog.
        fn run(&mut self, steps: u64, leading: u64, following: u64) -> (u64, u64) {
            let (before, mut longest) = (self.released, 0);
            for _ in 0..steps {
                self.now_ms += STEP_MS;
                let commit = (self.commit() + leading).min(self.released + 100).max(self.commit());
                self.committed_ms.resize(commit as usize, self.now_ms);
                self.applied = commit.min(self.applied + following);
                let lag_ms =
                    self.committed_ms.get(self.applied as usize).map_or(0, |at_ms| self.now_ms - at_ms);
                let successor = Successor { applied: self.applied, lag_ms };
                self.released = self.brake.limit(Some(successor), commit, 1000 * self.now_ms);
                longest = longest.max(commit - self.applied);
            }
            (self.released - before, longest)
        }

        fn commit(&self) -> Index {
            self.committed_ms.len() as Index
        }
    }

    #[test]
    fn equal_successor_holds_no_reply() {
        let mut bench = Bench::default();
        assert_eq!(bench.run(1000, 90, 90), (90_000, 0));
        assert!(!bench.brake.is_engaged());
    }

    #[test]
    fn slower_successor_sets_the_pace_until_it_is_fast_again() {
        let mut bench = Bench::default();
        let (answered, backlog) = bench.run(10_000, 90, 30);
        assert!(answered >= 290_000 && backlog <= 30 * 30, "{answered} writes, a backlog of {backlog}");
        bench.run(50, 90, 200);
        assert!(!bench.brake.is_engaged());
    }

    #[test]
    fn writers_go_on_while_a_long_backlog_shrinks() {
        let mut bench = Bench::default();
        bench.run(100, 90, 0);
        assert!(!bench.brake.is_engaged(), "nobody waits for a server that executes nothing");
        let (answered, _) = bench.run(100, 90, 60);
        assert!((2500..4000).contains(&answered) && bench.commit() - bench.applied < 6500, "{answered}");
    }

    #[test]
    fn writers_go_on_beside_a_successor_that_reports_single_entries() {
        let mut bench = Bench::default();
        bench.run(100, 90, 0);
        bench.run(1, 90, 1);
        assert_eq!(bench.run(100, 90, 1).0, 50);
    }

    #[test]
    fn successor_that_stalls_releases_the_brake() {
        let mut bench = Bench::default();
        bench.run(100, 90, 30);
        bench.run(STALL_US / 1000 / STEP_MS, 90, 0);
        assert!(!bench.brake.is_engaged());
    }
}
