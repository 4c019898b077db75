//! The hand-over by a leader whose server does not become ready: it is loading, far behind, or unable to load its
//! dataset.
//!
//! Elections consider only the log, so such a node can win one. It then hands over to a voter that holds the whole
//! log. While its own server is working on the log, that voter's server must be much further ahead. Otherwise the
//! voter's server may not be ready either, and leadership comes back. That wait doubles each time.
//!
//! Unlike a stalled node, this node keeps campaigning, because it may hold the only complete log.

use super::backoff::Backoff;
use super::view::{Peer, View};
use redisraft_consensus::{Index, NodeId};
use redisraft_model::time::stopwatch::Stopwatch;

#[derive(Default)]
pub(super) struct NotReady {
    /// For how long this node has led without serving clients.
    idle: Option<Stopwatch>,
    backoff: Backoff,
    /// The last successor. If leadership comes back, other voters are preferred.
    relieved_by: Option<NodeId>,
}

impl NotReady {
    /// Leadership was handed over to `successor`.
    pub fn relieved(&mut self, successor: NodeId, now_us: u64) {
        if self.idle.take().is_some() {
            self.backoff.handed_over(now_us);
            self.relieved_by = Some(successor);
        }
    }

    /// Whether this node has led without serving for longer than `limit_us`. Call it in every turn.
    pub fn is_overdue(&mut self, leads_without_serving: bool, limit_us: u64, now_us: u64) -> bool {
        if !leads_without_serving {
            self.idle = None;
            return false;
        }
        // Opening the gate takes a few milliseconds after most elections.
        self.idle.get_or_insert(Stopwatch::started(now_us)).read(now_us, false) >= limit_us
    }

    /// The voter that should take over from a leader that is overdue. `applied` is the last entry that its server has
    /// executed, or `None` if that server is neither loading nor executing.
    pub fn successor(&self, view: &View, applied: Option<Index>, limit_us: u64) -> Option<NodeId> {
        let has_waited = self.idle?.peek(view.now_us) >= self.backoff.stretch(limit_us, view.now_us);
        let backlog = |applied: Index| view.commit.saturating_sub(applied);
        let would_do_better = |peer: &&Peer| match (applied.map(backlog), peer.applied.map(backlog)) {
            (Some(own @ 1..), Some(other)) => other <= own / 2,
            _ => has_waited,
        };
        let rank = |peer: &&Peer| {
            let is_new = self.relieved_by != Some(peer.id);
            (!peer.has_failed, peer.fitness, is_new, !peer.differs, peer.applied, peer.progress.heard_us)
        };
        let holders = view.candidates().filter(|peer| peer.progress.matched == view.last);
        holders.filter(would_do_better).max_by_key(rank).map(|peer| peer.id)
    }
}
