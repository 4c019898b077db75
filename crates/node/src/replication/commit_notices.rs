//! Decides when a leader sends a heartbeat only to tell a follower of a commit.
//!
//! Followers deliver messages and changes once they know that these are committed. Under load the next entries carry
//! the commit index, so no heartbeat is added. A commit in a quiet cluster is announced at once, and the last commit of
//! a burst after [`LINGER_US`].
//!
//! A heartbeat and its answer cost the leader almost as much as an entry. So under steady load the leader waits up to
//! [`STEADY_LINGER_US`] for the next entry, unless a subscriber is waiting for a message.

use redisraft_consensus::{Index, NodeId};
use std::collections::BTreeMap;

/// A cluster is quiet if it has committed nothing for this long.
const QUIET_US: u64 = 5_000;
/// How long a busy leader waits for further entries that would carry the commit index.
const LINGER_US: u64 = 1_000;
const STEADY_LINGER_US: u64 = 20_000;
/// A pause of this length between two commits ends a steady load.
const IDLE_US: u64 = 50_000;
/// The load is steady while the score is positive. The score begins here, and each commit adds 1.
const IDLE_SCORE: i32 = -15;
const MAX_SCORE: i32 = 128;
/// What the score loses when the leader has waited for the next entry in vain. A lone writer that waits for a follower
/// to see each of its writes is therefore delayed only once in `PENALTY` writes.
const PENALTY: i32 = 64;

#[derive(Default)]
pub struct CommitNotices {
    /// The highest commit index that each peer can have learned from this leader.
    told: BTreeMap<NodeId, Index>,
    /// The commit index, and when it last grew.
    commit: Index,
    committed_at_us: Option<u64>,
    score: i32,
    /// No entry has followed `commit` within [`STEADY_LINGER_US`].
    has_waited_in_vain: bool,
    /// This leader's entries after this index hold no Pub/Sub message.
    last_message: Index,
    /// When the peers that lack `commit` are notified: at `message_due_us` if they also lack a message, and otherwise
    /// at `due_us`.
    message_due_us: u64,
    due_us: u64,
    /// When the next notice is due, or `None` if no peer needs a notice.
    deadline_us: Option<u64>,
}

impl CommitNotices {
    /// The peer is sent an AppendEntries from which it learns that the entries up to `commit` are committed.
    pub fn sent(&mut self, peer: NodeId, commit: Index) {
        let told = self.told.entry(peer).or_default();
        *told = commit.max(*told);
    }

    /// The entries up to `last` may hold a new message.
    pub fn note_message(&mut self, last: Index) {
        self.last_message = last;
    }

    fn note_commit(&mut self, now_us: u64, commit: Index) {
        let pause_us =
            self.committed_at_us.replace(now_us).map_or(u64::MAX, |at_us| now_us.saturating_sub(at_us));
        let penalty = if std::mem::take(&mut self.has_waited_in_vain) { PENALTY } else { 0 };
        self.score = if pause_us >= IDLE_US { IDLE_SCORE } else { MAX_SCORE.min(self.score + 1 - penalty) };
        self.commit = commit;
        self.message_due_us = if pause_us >= QUIET_US { now_us } else { now_us + LINGER_US };
        self.due_us = if self.score > 0 { now_us + STEADY_LINGER_US } else { self.message_due_us };
    }

    /// Returns the peers that must be sent a heartbeat now. `peers` has the last entry that each has acknowledged.
    pub fn take_due(
        &mut self,
        now_us: u64,
        commit: Index,
        peers: impl Iterator<Item = (NodeId, Index)>,
    ) -> Vec<NodeId> {
        if commit > self.commit {
            self.note_commit(now_us, commit);
        }
        self.deadline_us = None;
        let mut due = Vec::new();
        for (peer, matched) in peers {
            let (known, told) = (commit.min(matched), self.told.get(&peer).copied());
            if told >= Some(known) {
                continue;
            }
            let due_us = if told < Some(self.last_message) { self.message_due_us } else { self.due_us };
            if now_us < due_us {
                self.deadline_us = Some(due_us.min(self.deadline_us()));
            } else {
                self.has_waited_in_vain |= due_us > self.message_due_us;
                self.sent(peer, known);
                due.push(peer);
            }
        }
        due
    }

    pub fn deadline_us(&self) -> u64 {
        self.deadline_us.unwrap_or(u64::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quiet_leader_announces_a_commit_once_to_each_peer_that_has_the_entry() {
        let mut notices = CommitNotices::default();
        notices.sent(3, 4);
        let mut due = |now_us, matched| notices.take_due(now_us, 5, [(2, 5), (3, matched)].into_iter());
        assert_eq!([due(0, 4), due(1, 5), due(2, 5)], [vec![2], vec![3], vec![]]);
    }

    #[test]
    fn busy_leader_announces_only_the_first_and_the_last_commit() {
        let mut notices = CommitNotices::default();
        for commit in 1..=100 {
            notices.sent(2, commit - 1);
            notices.note_message(commit);
            let due = notices.take_due(commit * 500, commit, [(2, commit)].into_iter());
            assert_eq!(due.is_empty(), commit > 1);
        }
        assert_eq!(notices.deadline_us(), 50_000 + LINGER_US);
        assert_eq!(notices.take_due(notices.deadline_us(), 100, [(2, 100)].into_iter()), [2]);
        assert_eq!(notices.deadline_us(), u64::MAX);
    }

    /// Commits the next entry after a pause, and returns how long its notice waits.
    fn delay_us(notices: &mut CommitNotices, pause_us: u64) -> u64 {
        let (now_us, commit) = (notices.committed_at_us.unwrap_or(0) + pause_us, notices.commit + 1);
        notices.sent(2, commit - 1);
        let due = notices.take_due(now_us, commit, [(2, commit)].into_iter());
        if due.is_empty() { notices.deadline_us() - now_us } else { 0 }
    }

    #[test]
    fn steady_load_delays_notices_except_for_messages() {
        let mut notices = CommitNotices::default();
        let delays: Vec<u64> = (0..200).map(|_| delay_us(&mut notices, 8_000)).collect();
        assert_eq!(delays, [vec![0; 16], vec![20_000; 184]].concat());
        notices.note_message(201);
        assert_eq!([(); 2].map(|()| delay_us(&mut notices, 8_000)), [0, 20_000]);
        assert_eq!(delay_us(&mut notices, 50_000), 0, "the cluster is quiet again");
    }

    #[test]
    fn writer_that_waits_for_each_notice_is_seldom_delayed() {
        let (mut notices, mut last_us, mut delayed) = (CommitNotices::default(), 0, 0);
        for _ in 0..1000 {
            last_us = delay_us(&mut notices, last_us + 500);
            notices.take_due(notices.deadline_us(), notices.commit, [(2, notices.commit)].into_iter());
            delayed += u32::from(last_us > LINGER_US);
        }
        assert_eq!(delayed, 16);
    }
}
