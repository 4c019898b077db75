//! Decides when a leader sends a heartbeat only to tell a follower of a commit.
//!
//! Followers deliver messages and changes once they know that these are committed. Under load the next entries carry the
//! commit index, so no heartbeat is added. A commit in a quiet cluster is told at once, and the last commit of a burst
//! after [`LINGER_US`].

use crate::consensus::{Index, NodeId};
use std::collections::BTreeMap;

/// A cluster is quiet if it has committed nothing for this long.
const QUIET_US: u64 = 5_000;
/// How long a busy leader waits for further entries that would carry the commit index.
const LINGER_US: u64 = 1_000;

#[derive(Default)]
pub struct CommitNotices {
    /// The highest commit index that each peer can have learned from this leader.
    told: BTreeMap<NodeId, Index>,
    /// The commit index, and when the cluster counts as quiet unless that index grows.
    commit: Index,
    quiet_at_us: u64,
    /// When the peers that lack `commit` are told, and whether there is such a peer.
    due_us: u64,
    is_waiting: bool,
}

impl CommitNotices {
    /// The peer is sent an AppendEntries from which it learns that the entries up to `commit` are committed.
    pub fn sent(&mut self, peer: NodeId, commit: Index) {
        let told = self.told.entry(peer).or_default();
        *told = commit.max(*told);
    }

    /// Returns the peers that must be sent a heartbeat now. `peers` has the last entry that each has acknowledged.
    pub fn take_due(
        &mut self,
        now_us: u64,
        commit: Index,
        peers: impl Iterator<Item = (NodeId, Index)>,
    ) -> Vec<NodeId> {
        if commit > self.commit {
            self.due_us = if now_us >= self.quiet_at_us { now_us } else { now_us + LINGER_US };
            (self.commit, self.quiet_at_us) = (commit, now_us + QUIET_US);
        }
        self.is_waiting = false;
        let mut due = Vec::new();
        for (peer, matched) in peers {
            let known = commit.min(matched);
            if self.told.get(&peer).is_some_and(|told| *told >= known) {
                continue;
            }
            if now_us < self.due_us {
                self.is_waiting = true;
            } else {
                self.sent(peer, known);
                due.push(peer);
            }
        }
        due
    }

    pub fn deadline_us(&self) -> u64 {
        if self.is_waiting {
            self.due_us
        } else {
            u64::MAX
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quiet_leader_tells_each_peer_once_when_that_has_the_entry() {
        let mut notices = CommitNotices::default();
        notices.sent(3, 4);
        let mut due = |now_us, matched| notices.take_due(now_us, 5, [(2, 5), (3, matched)].into_iter());
        assert_eq!([due(0, 4), due(1, 5), due(2, 5)], [vec![2], vec![3], vec![]]);
    }

    #[test]
    fn a_busy_leader_tells_only_the_first_and_the_last_commit() {
        let mut notices = CommitNotices::default();
        for commit in 1..=100 {
            notices.sent(2, commit - 1);
            let due = notices.take_due(commit * 500, commit, [(2, commit)].into_iter());
            assert_eq!(due.is_empty(), commit > 1);
        }
        assert_eq!(notices.deadline_us(), 50_000 + LINGER_US);
        assert_eq!(notices.take_due(notices.deadline_us(), 100, [(2, 100)].into_iter()), [2]);
        assert_eq!(notices.deadline_us(), u64::MAX);
    }
}
