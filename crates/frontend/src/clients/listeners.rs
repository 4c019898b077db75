//! Clients that only listen: subscribers, clients with `CLIENT TRACKING`, and monitors.
//!
//! They send no command that could be redirected, and cannot tell a quiet cluster from a node that is no longer part of
//! it. Such a node therefore disconnects them, and their libraries subscribe elsewhere or drop their caches.

use redisraft_model::status::{Role, State, Status};
use redisraft_text::glob;

/// A node that is cut off keeps its listeners for this many election timeouts. It delivers the messages of a shorter
/// gap late, when it catches up.
const WAIT_TIMEOUTS: u64 = 50;

/// Why a node disconnects its listeners.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// The node has just been removed from its cluster.
    Removed,
    /// The node has long been without a leader, or unable to take its entries. This repeats for as long as it lasts.
    CutOff,
}

/// Follows the status of a node.
#[derive(Default)]
pub struct Watch {
    is_removed: bool,
    /// Since when the node has been cut off, or when it last disconnected its listeners for that reason.
    cut_off_us: Option<u64>,
}

impl Watch {
    /// Returns a reason if the listeners must be disconnected now.
    pub fn observe(&mut self, status: &Status, election_timeout_ms: u64, now_us: u64) -> Option<Reason> {
        let was_removed = std::mem::replace(&mut self.is_removed, status.state == State::Removed);
        if self.is_removed && !was_removed {
            self.cut_off_us = Some(now_us);
            return Some(Reason::Removed);
        }
        if !is_cut_off(status) {
            self.cut_off_us = None;
            return None;
        }
        let since_us = self.cut_off_us.get_or_insert(now_us);
        (now_us - *since_us >= WAIT_TIMEOUTS * election_timeout_ms * 1000).then(|| {
            *since_us = now_us;
            Reason::CutOff
        })
    }
}

fn is_cut_off(status: &Status) -> bool {
    if let Some(gateway) = &status.gateway {
        return gateway.member.is_empty() || status.leader_id.is_none();
    }
    match status.state {
        // Such a server delivers the messages that are published on it.
        State::Uninitialized | State::Joining => false,
        State::Removed => true,
        State::Loading | State::Up => {
            status.leader().is_none()
                || !status.trouble.is_empty()
                || status.handover.stalled && status.role != Role::Leader
        }
    }
}

/// Whether the command subscribes to messages of the log only. A witness has none, but publishes the events of a Sentinel.
pub fn needs_the_log<'w>(word: impl Fn(usize) -> Option<&'w [u8]>) -> bool {
    let is = |wanted: &str| word(0).is_some_and(|name| name.eq_ignore_ascii_case(wanted.as_bytes()));
    let mut names = (1..).map_while(&word);
    // Libraries also subscribe to events that only a real Sentinel sends.
    let is_event = |name: &[u8]| matches!(name.first(), Some(b'+' | b'-'));
    if is("subscribe") {
        !names.any(is_event)
    } else if is("psubscribe") {
        !names.any(|name| is_event(name) || glob::matches(name, b"+switch-master"))
    } else {
        is("ssubscribe")
    }
}

/// Whether the command makes its client wait for events of the cluster. `MONITOR` does not: it shows this server.
pub fn begins_to_listen<'w>(word: impl Fn(usize) -> Option<&'w [u8]>) -> bool {
    let is = |position, wanted: &str| {
        word(position).is_some_and(|word| word.eq_ignore_ascii_case(wanted.as_bytes()))
    };
    ["subscribe", "psubscribe", "ssubscribe"].iter().any(|name| is(0, name))
        || is(0, "client") && is(1, "tracking") && is(2, "on")
}

#[cfg(test)]
mod tests {
    use super::*;
    use redisraft_model::status::MemberStatus;

    const TIMEOUT_US: u64 = WAIT_TIMEOUTS * 400_000;

    fn follower() -> Status {
        let members = vec![MemberStatus { id: 2, ..MemberStatus::default() }];
        Status { state: State::Up, role: Role::Follower, leader_id: Some(2), members, ..Status::default() }
    }

    /// The reasons at the start, just before and at the end of the timeout, and likewise for a second period.
    fn reasons(status: &Status) -> [Option<Reason>; 5] {
        let mut watch = Watch::default();
        [0, TIMEOUT_US - 1, TIMEOUT_US, 2 * TIMEOUT_US - 1, 2 * TIMEOUT_US]
            .map(|now_us| watch.observe(status, 400, now_us))
    }

    #[test]
    fn cut_off_node_disconnects_its_listeners_after_each_period() {
        let mut stalled = follower();
        stalled.handover.stalled = true;
        let cut_off = Some(Reason::CutOff);
        for status in [
            Status { leader_is_silent: true, ..follower() },
            Status { leader_id: None, ..follower() },
            stalled.clone(),
            Status { trouble: "the server cannot execute the log".into(), ..follower() },
        ] {
            assert_eq!(reasons(&status), [None, None, cut_off, None, cut_off]);
        }
        let removed = Status { state: State::Removed, ..Status::default() };
        assert_eq!(reasons(&removed), [Some(Reason::Removed), None, cut_off, None, cut_off]);
        let alone = Status { state: State::Uninitialized, ..Status::default() };
        for status in [follower(), Status { role: Role::Leader, ..stalled }, alone] {
            assert_eq!(reasons(&status), [None; 5]);
        }
    }

    #[test]
    fn short_gaps_do_not_add_up() {
        let (mut watch, silent) = (Watch::default(), Status { leader_is_silent: true, ..follower() });
        for start_us in [0, TIMEOUT_US, 2 * TIMEOUT_US] {
            assert_eq!(watch.observe(&silent, 400, start_us), None);
            assert_eq!(watch.observe(&silent, 400, start_us + TIMEOUT_US - 2), None);
            assert_eq!(watch.observe(&follower(), 400, start_us + TIMEOUT_US - 1), None);
        }
    }

    #[test]
    fn commands_that_begin_to_listen() {
        let begins =
            |command: &str| begins_to_listen(|position| command.split(' ').nth(position).map(str::as_bytes));
        assert!(
            ["SUBSCRIBE a", "psubscribe *", "SSubscribe a", "CLIENT TRACKING ON BCAST"]
                .into_iter()
                .all(begins)
        );
        assert!(
            !["UNSUBSCRIBE", "MONITOR", "CLIENT TRACKING off", "CLIENT", "PUBSUB CHANNELS"]
                .into_iter()
                .any(begins)
        );
    }
}
