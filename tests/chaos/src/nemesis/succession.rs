//! The faults of one wrong clock, and of followers that execute slowly. `judges/succession.rs` has the rules.

use std::time::{Duration, Instant};

use super::{Active, Nemesis, REPLY, TICK, Undo};
use crate::chronicle::Circumstance;
use crate::features::Feature;
use crate::judges::succession::{LOCK_SECONDS, SLOW_WRITE_MS, judge_backlog, judge_lock};
use crate::plan::{Duty, Target};
use crate::violation::Result;

/// The key whose writes the shim slows.
const SLOW_KEY: &str = "slow:count";

impl Nemesis<'_> {
    /// Whether the judged keys cannot be evicted, and no member runs the former release, which has both faults.
    fn may_judge_succession(&self) -> bool {
        let is_former = |node| self.fleet.roster.runs_former_release(self.fleet.port(node));
        !self.fleet.has(Feature::Maxmemory) && !self.fleet.present().into_iter().any(is_former)
    }

    /// Moves one node's time of day for `lasts_ms`. If that node follows, the leader is killed, so that it may be elected.
    pub(super) fn falsify_clock(
        &mut self,
        target: Target,
        offset_ms: i64,
        lasts_ms: u64,
    ) -> Result<Option<Undo>> {
        if !self.may_judge_succession() {
            return Ok(None);
        }
        let [earlier, later] =
            ["earlier", "later"].map(|name| format!("lock:{name}:{:x}", self.random.draw()));
        let take = |key: &str| format!("SET {key} held EX {LOCK_SECONDS}");
        self.ask_leader(&take(&earlier))?;
        let (node, leader) = (self.resolve(target), self.leader());
        let until = Instant::now() + Duration::from_millis(lasts_ms);
        self.fleet.nodes[node].control.set_clock(offset_ms, 0);
        if node != leader {
            self.kill(leader);
            self.active.push(Active { until, undo: Undo::Start(leader), cuts: false });
        }
        // A lock that gets its time from a clock that is behind has expired for all other clocks.
        let mut locks = vec![earlier];
        while Instant::now() < until {
            if locks.len() == 1 && self.fleet.ask(node, &take(&later), 5 * TICK).is_some_and(|it| it.is_ok())
            {
                locks.push(later.clone());
            }
            self.tick()?;
            std::thread::sleep(TICK);
        }
        self.fleet.nodes[node].control.mend_clocks();
        for key in locks {
            judge_lock(&key, &self.ask_leader(&format!("EXISTS {key}"))?)?;
            self.ask_leader(&format!("DEL {key}"))?;
        }
        Ok(Some(Undo::Nothing))
    }

    /// Sends writes for `lasts_ms`, for which all followers need several times as long as the client does.
    pub(super) fn slow_followers(&mut self, lasts_ms: u64) -> Result<Option<Undo>> {
        if !self.may_judge_succession() {
            return Ok(None);
        }
        let mut answered = self.ask_leader(&format!("INCR {SLOW_KEY}"))?.integer();
        let (leader, mut followers) = (self.leader(), self.fleet.with_dataset());
        followers.retain(|node| *node != leader && self.fleet.plan.duty(*node) != Some(Duty::NoVote));
        followers.iter().for_each(|node| self.fleet.nodes[*node].control.slow_writes(SLOW_WRITE_MS));
        let until = Instant::now() + Duration::from_millis(lasts_ms);
        while Instant::now() < until {
            followers.iter().for_each(|node| self.chronicle.note(Circumstance::StandsStill(*node)));
            let reply = self.fleet.ask(leader, &format!("INCR {SLOW_KEY}"), REPLY);
            answered = reply.and_then(|reply| reply.text().parse().ok()).unwrap_or(answered);
            self.tick()?;
            std::thread::sleep(TICK * 3 / 2);
        }
        let count = |node: &usize| {
            self.fleet.ask(*node, &format!("RAFT.DEBUG EXEC GET {SLOW_KEY}"), REPLY)?.text().parse().ok()
        };
        let executed: Vec<i64> = followers.iter().filter_map(count).collect();
        followers.iter().for_each(|node| self.fleet.nodes[*node].control.slow_writes(0));
        judge_backlog(answered, &executed)?;
        Ok((!executed.is_empty()).then_some(Undo::Nothing))
    }
}
