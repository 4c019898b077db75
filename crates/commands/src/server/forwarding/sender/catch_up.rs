//! Replies that wait until this node's server has executed their writes and messages.
//!
//! The leader invalidates a key with the reply to its write. This node's server does so only when the log arrives, and a client
//! could meanwhile read the former value from its cache.
//!
//! Likewise, a client that subscribes here after the reply to a `PUBLISH` would still get that message. A member waits for a
//! read barrier in its feed. A gateway has no feed, and waits for the receipt, which arrives behind the messages of its entry.
//!
//! Nothing else depends on the wait, so it may end at any time.

use super::client::Client;
use crate::link::{BatchOutcome, Forwarded};
use crate::server::forwarding::host::Handles;
use std::collections::VecDeque;
use std::time::Duration;

/// A node that is further behind invalidates all keys.
const MAX_WAIT: Duration = Duration::from_secs(1);

/// Finds the last reply in `outcome` whose command has published a message, and returns its position.
pub(crate) fn last_message<H: Handles>(client: &mut Client<H>, outcome: &BatchOutcome) -> Option<usize> {
    let BatchOutcome::Replies(replies) = outcome else { return None };
    let has_run = |reply: &[u8]| matches!(reply, [b':' | b'*', b'0'..=b'9', ..]);
    let answered = client.pipeline.commands().zip(replies).enumerate();
    answered
        .filter(|(_, (command, reply))| command.notes.publishes && has_run(reply))
        .map(|(at, _)| at)
        .last()
}

struct Waiting {
    barrier: u64,
    until: Duration,
    report: Forwarded,
}

/// The reports on batches, in order of their arrival.
#[derive(Default)]
pub struct CatchUp(VecDeque<Waiting>);

impl CatchUp {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// With `barrier` 0 the report waits only for the earlier ones.
    pub fn push(&mut self, report: Forwarded, barrier: u64, now: Duration) {
        self.0.push_back(Waiting { barrier, until: now + MAX_WAIT, report });
    }

    /// Takes the next report that has waited enough. `passed` is the last barrier that the server has passed.
    pub fn take(
        &mut self,
        passed: u64,
        now: Duration,
        awaits_receipt: impl Fn(&Forwarded) -> bool,
    ) -> Option<Forwarded> {
        self.0.front().filter(|first| {
            first.barrier <= passed && !awaits_receipt(&first.report) || first.until <= now
        })?;
        self.0.pop_front().map(|first| first.report)
    }
}
