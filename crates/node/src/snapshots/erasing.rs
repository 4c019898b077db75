//! `RAFT.DEBUG COMPACT ERASE`: removes deleted values from this node's snapshot and log.
//!
//! ```text
//!   a read index is durable here -> the log ends its segment after entry E -> a snapshot covers E -> purge up to E
//!                                                                             -> the log has removed the files
//! ```
//!
//! The read index covers every deletion that any node has answered before the request, so the values were written up to
//! E, and are in no snapshot of E or of a later entry. The purge spares no entries for a member that is down, which
//! gets the snapshot. It does wait for those who are reading the log.

use redisraft_consensus::{Index, Position};
use redisraft_model::bridge::{Answer, RequestId};
use redisraft_storage::log::Erasure;

/// The longest wait for the read index, and again for the readers of the log.
const TIMEOUT_US: u64 = 60_000_000;
/// The log's helper does not wake the node.
const POLL_US: u64 = 20_000;
const BEHIND: &str = "this node hears no leader, or is far behind it: ask again when RAFT.HEALTH says ready";
const NEEDED: &str = "a follower, gateway, external replica, reader of RAFT.CHANGES or backup that lags still needs the \
                      old entries: let it catch up, and ask again";

#[derive(Clone, Copy)]
enum Stage {
    /// Waits for the read index with this number.
    CatchingUp { read: u64, until_us: u64 },
    /// The log has been told to end its segment. The time for the purge runs once a snapshot allows it.
    Begun { purge_until_us: Option<u64> },
}

#[derive(Default)]
pub(super) struct Erasing {
    requests: Vec<RequestId>,
    /// Invariant: `Some` while there are requests.
    stage: Option<Stage>,
    polled_us: u64,
}

pub(super) struct View<'a> {
    pub read_index: &'a dyn Fn(u64) -> Option<Index>,
    /// Whether the log has this entry, or has purged its index.
    pub holds: &'a dyn Fn(Position) -> bool,
    /// The last entry that is committed, and durable here.
    pub settled: Index,
    pub base: Index,
    pub snapshot: Index,
    pub log: Option<Erasure>,
    pub now_us: u64,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Effect {
    EndSegment,
    Snapshot,
    /// Purge up to this entry, unless somebody still needs it.
    Purge(Index),
    /// Call [`Erasing::finish`].
    Finish(Answer),
}

pub(super) fn refusal(reason: &str) -> Answer {
    Answer::Refused(format!("deleted values are not erased yet: {reason}"))
}

impl Erasing {
    /// An erasure that is under way starts over, because it may not cover the latest deletions.
    pub fn on_request(&mut self, request_id: RequestId, read: u64, now_us: u64) {
        self.requests.push(request_id);
        (self.stage, self.polled_us) =
            (Some(Stage::CatchingUp { read, until_us: now_us + TIMEOUT_US }), now_us);
    }

    pub fn is_under_way(&self) -> bool {
        self.stage.is_some()
    }

    pub fn deadline_us(&self) -> u64 {
        self.stage.map_or(u64::MAX, |_| self.polled_us + POLL_US)
    }

    /// Ends the erasure, and returns the requests to answer.
    pub fn finish(&mut self) -> Vec<RequestId> {
        std::mem::take(self).requests
    }

    pub fn turn(&mut self, view: &View) -> Option<Effect> {
        self.polled_us = view.now_us;
        let purge_until_us = match self.stage.as_mut()? {
            Stage::CatchingUp { read, until_us } => {
                return match (view.read_index)(*read).is_some_and(|index| index <= view.settled) {
                    true => Some(self.end_segment()),
                    false => (view.now_us >= *until_us).then(|| Effect::Finish(refusal(BEHIND))),
                };
            }
            Stage::Begun { purge_until_us } => purge_until_us,
        };
        // A snapshot of the leader has replaced the log.
        let Some(log) = &view.log else { return Some(self.end_segment()) };
        if let Some(error) = &log.failure {
            return Some(Effect::Finish(refusal(&error.to_string())));
        }
        let (index, term) = log.end?;
        if !(view.holds)(Position { index, term }) {
            // After a truncation the new segment does not continue the log, and so cannot become its first one.
            Some(self.end_segment())
        } else if view.snapshot < index {
            (index <= view.settled).then_some(Effect::Snapshot)
        } else if log.is_removed {
            Some(Effect::Finish(Answer::Ok))
        } else if view.base < index && view.now_us >= *purge_until_us.get_or_insert(view.now_us + TIMEOUT_US)
        {
            Some(Effect::Finish(refusal(NEEDED)))
        } else {
            Some(Effect::Purge(index))
        }
    }

    fn end_segment(&mut self) -> Effect {
        self.stage = Some(Stage::Begun { purge_until_us: None });
        Effect::EndSegment
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The read index is 8, and the log has ended its segment after entry 9 of term 2.
    fn view() -> View<'static> {
        View {
            read_index: &|read| (read == 1).then_some(8),
            holds: &|position| position.term == 2,
            settled: 9,
            base: 0,
            snapshot: 0,
            log: Some(Erasure { end: Some((9, 2)), ..Erasure::default() }),
            now_us: 0,
        }
    }

    fn begun() -> Erasing {
        let mut erasing = Erasing::default();
        erasing.on_request(77, 1, 0);
        assert_eq!(erasing.turn(&View { settled: 7, ..view() }), None, "the deletion may be missing");
        assert_eq!(erasing.turn(&view()), Some(Effect::EndSegment));
        erasing
    }

    #[test]
    fn the_answer_comes_after_the_snapshot_the_purge_and_the_removal() {
        let mut erasing = begun();
        assert_eq!(erasing.turn(&View { log: Some(Erasure::default()), ..view() }), None);
        assert_eq!(erasing.turn(&View { snapshot: 8, ..view() }), Some(Effect::Snapshot));
        assert_eq!(erasing.turn(&View { snapshot: 9, ..view() }), Some(Effect::Purge(9)));
        let purged = View { snapshot: 9, base: 9, now_us: 2 * TIMEOUT_US, ..view() };
        assert_eq!(erasing.turn(&purged), Some(Effect::Purge(9)), "a large removal takes its time");
        let log = purged.log.clone().map(|log| Erasure { is_removed: true, ..log });
        assert_eq!(erasing.turn(&View { log, ..purged }), Some(Effect::Finish(Answer::Ok)));
        assert_eq!((erasing.finish(), erasing.deadline_us()), (vec![77], u64::MAX));
    }

    #[test]
    fn the_segment_ends_again_after_a_truncation_and_in_a_new_log() {
        for changed in [View { holds: &|_| false, ..view() }, View { log: None, ..view() }] {
            assert_eq!(begun().turn(&changed), Some(Effect::EndSegment));
        }
    }

    #[test]
    fn neither_a_missing_leader_nor_a_slow_reader_is_awaited_for_ever() {
        let mut erasing = begun();
        assert_eq!(erasing.turn(&View { snapshot: 9, ..view() }), Some(Effect::Purge(9)));
        let late = View { snapshot: 9, now_us: TIMEOUT_US, ..view() };
        assert_eq!(erasing.turn(&late), Some(Effect::Finish(refusal(NEEDED))));
        erasing.on_request(78, 2, 0);
        assert_eq!(erasing.turn(&late), Some(Effect::Finish(refusal(BEHIND))));
    }
}
