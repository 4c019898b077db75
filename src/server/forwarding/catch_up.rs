//! Replies that wait until this node's server has executed their writes.
//!
//! The leader invalidates a key with the reply to its write. This node's server does so only when the log arrives, and a client
//! could meanwhile read the former value from its cache. Nothing else depends on the wait, so it may end at any time.

use crate::link::Forwarded;
use std::collections::VecDeque;
use std::time::Duration;

/// A node that is further behind invalidates all keys.
const MAX_WAIT: Duration = Duration::from_secs(1);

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
    pub fn take(&mut self, passed: u64, now: Duration) -> Option<Forwarded> {
        self.0.front().filter(|first| first.barrier <= passed || first.until <= now)?;
        self.0.pop_front().map(|first| first.report)
    }
}
