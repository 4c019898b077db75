//! Which members answer.
//!
//! A connection says nothing of a process that stands still, nor for seconds of a host whose cable is pulled. A leader and its
//! followers hear each other with each heartbeat; two followers have nothing to say to each other. So a member that was not heard for
//! half an election timeout is asked something, and one that has not been heard for a whole one, though it was asked, has failed.
//! That is what `INFO raft` and `CLUSTER` show. Elections do not depend on it.
//!
//! The leader's silence matters earlier: while it lasts, clients are not sent there.

use crate::consensus::{NodeId, Position};
use crate::node::frames::{EntryFrame, Frame};
use crate::node::settings::Settings;
use crate::node::{bridge, Node, World};
use std::collections::BTreeMap;

/// The question: an entry that nobody has. Every node answers that it has not got it, those of former releases too.
pub(crate) const NO_ENTRY: Position = Position { index: u64::MAX, term: u64::MAX };
/// A leader whose heartbeats are more frequent is not silent for less than this.
const MIN_SILENCE_US: u64 = 100_000;
/// Shortest time between two looks at all members.
const MIN_LOOK_US: u64 = 10_000;

/// What came of one member.
#[derive(Clone, Copy, Debug)]
struct Signs {
    heard_us: u64,
    /// The first question since then.
    asked_us: Option<u64>,
    has_failed: bool,
}

#[derive(Debug, Default)]
pub(crate) struct FailureDetector {
    members: BTreeMap<NodeId, Signs>,
    look_us: u64,
    leader_is_silent: bool,
    /// When the leader will have been silent for too long, unless it is heard; `u64::MAX` while it is, or there is none.
    silence_us: u64,
}

impl FailureDetector {
    /// Something has come from `member`.
    pub fn heard(&mut self, member: NodeId, now_us: u64) {
        if let Some(signs) = self.members.get_mut(&member) {
            // Whether it has failed is looked at later: others are told then.
            (signs.heard_us, signs.asked_us) = (now_us, None);
        }
    }

    pub fn has_failed(&self, member: NodeId) -> bool {
        self.members.get(&member).is_some_and(|signs| signs.has_failed)
    }

    /// A leader is known, and was not heard for longer than it leaves between two heartbeats.
    pub fn leader_is_silent(&self) -> bool {
        self.leader_is_silent
    }

    pub fn deadline_us(&self) -> u64 {
        self.look_us.min(self.silence_us)
    }

    /// Looks at all `members`. Returns those that are to be asked, and whether one has failed or come back.
    fn look(
        &mut self,
        members: impl Iterator<Item = NodeId>,
        now_us: u64,
        timeout_us: u64,
    ) -> (Vec<NodeId>, bool) {
        let new = Signs { heard_us: now_us, asked_us: None, has_failed: false };
        self.members = members.map(|id| (id, self.members.get(&id).copied().unwrap_or(new))).collect();
        let (mut asked, mut has_changed) = (Vec::new(), false);
        for (id, signs) in &mut self.members {
            let silent_us = now_us.saturating_sub(signs.heard_us);
            if silent_us >= timeout_us / 2 {
                signs.asked_us.get_or_insert(now_us);
                asked.push(*id);
            }
            // This node may have stood still itself: then nobody was asked.
            let is_unanswered =
                signs.asked_us.is_some_and(|asked_us| now_us.saturating_sub(asked_us) >= timeout_us / 2);
            let has_failed = silent_us >= timeout_us && is_unanswered;
            has_changed |= has_failed != std::mem::replace(&mut signs.has_failed, has_failed);
        }
        (asked, has_changed)
    }
}

/// How long a leader may be silent before clients are not sent there any more: two heartbeats, and half of one for their way.
fn leader_patience_us(settings: &Settings) -> u64 {
    let heartbeats_us = settings.request_timeout_ms * 2500;
    heartbeats_us.max(MIN_SILENCE_US).min(settings.election_timeout_ms * 1000)
}

impl Node {
    pub(crate) fn pump_failure_detector<W: World>(&mut self, world: &mut W) {
        self.listen_to_leader(world);
        let now_us = world.now_us();
        if now_us < self.peers.failures.look_us {
            return;
        }
        let timeout_us = self.settings.election_timeout_ms * 1000;
        self.peers.failures.look_us = now_us + (timeout_us / 4).max(MIN_LOOK_US);
        let others: Vec<NodeId> = self.members().0.keys().copied().filter(|id| *id != self.id).collect();
        let (asked, has_changed) = self.peers.failures.look(others.into_iter(), now_us, timeout_us);
        asked.into_iter().for_each(|id| world.send(id, Frame::Entry(EntryFrame::Fetch(NO_ENTRY))));
        if has_changed {
            self.report_now(world);
        }
    }

    fn listen_to_leader<W: World>(&mut self, world: &mut W) {
        let now_us = world.now_us();
        let patience_us = leader_patience_us(&self.settings);
        let silent_us = self.raft.leader_silence_us(now_us);
        let is_silent = silent_us.is_some_and(|silent_us| silent_us >= patience_us);
        self.peers.failures.silence_us = match silent_us {
            Some(silent_us) if !is_silent => now_us + patience_us - silent_us,
            _ => u64::MAX,
        };
        if is_silent != std::mem::replace(&mut self.peers.failures.leader_is_silent, is_silent) {
            self.report_now(world);
            world.bridge().tell_main(bridge::ToMain::LeaderChanged);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT_US: u64 = 1000;

    #[test]
    fn a_member_fails_when_it_does_not_answer_and_comes_back_when_it_does() {
        let mut failures = FailureDetector::default();
        let look =
            |failures: &mut FailureDetector, now_us| failures.look([7].into_iter(), now_us, TIMEOUT_US);
        assert_eq!(look(&mut failures, 5000), (vec![], false), "it is new");
        assert_eq!(look(&mut failures, 5499), (vec![], false));
        assert_eq!(look(&mut failures, 5500), (vec![7], false));
        assert_eq!(look(&mut failures, 5999), (vec![7], false));
        assert!(!failures.has_failed(7));
        assert_eq!(look(&mut failures, 6000), (vec![7], true));
        assert!(failures.has_failed(7));
        assert_eq!(look(&mut failures, 6500), (vec![7], false), "it is asked on");
        failures.heard(7, 6600);
        assert_eq!(look(&mut failures, 6750), (vec![], true));
        assert!(!failures.has_failed(7));
    }

    #[test]
    fn a_node_that_stood_still_itself_asks_before_it_judges() {
        let mut failures = FailureDetector::default();
        failures.look([7].into_iter(), 0, TIMEOUT_US);
        assert_eq!(failures.look([7].into_iter(), 90_000, TIMEOUT_US), (vec![7], false));
        failures.heard(7, 90_100);
        assert_eq!(failures.look([7].into_iter(), 90_500, TIMEOUT_US), (vec![], false));
        assert!(!failures.has_failed(7));
    }

    #[test]
    fn who_is_no_member_is_forgotten() {
        let mut failures = FailureDetector::default();
        failures.look([7].into_iter(), 0, TIMEOUT_US);
        failures.heard(8, 10);
        failures.look([8].into_iter(), 2000, TIMEOUT_US);
        assert!(!failures.has_failed(7) && failures.members.keys().eq([&8]));
    }
}
