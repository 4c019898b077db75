//! What ends the wait of a blocking command: `CLIENT UNBLOCK`, or its deadline, which outlives the leaders at which the
//! command waits.
//!
//! * A leader gets only the time that is left, and answers when that is over.
//! * This node answers nil itself only if a leader has noted that the command found nothing, and no attempt can still
//!   have an effect. Without the note the keys may have had an element all along. Such a command waits for a leader as
//!   any other does, and is then tried for a moment.
//! * `RAFT.WATCH` has no nil. Without a leader it is refused at its deadline.

use super::attempts::MIN_PAUSE;
use crate::dispatch::timeouts::Timeout;
use crate::dispatch::unblock::Reason;
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

/// A `CLIENT UNBLOCK`, shared by its caller and the command that it is to end. The outcome is final once the command has
/// dropped its share.
pub struct Interruption {
    pub reason: Reason,
    pub has_ended_wait: Cell<bool>,
}

#[derive(Default)]
pub struct Wait {
    timeout: Option<Timeout>,
    /// Set when the client's earlier commands are answered, because a plain server begins the wait only then.
    deadline: Option<Duration>,
    is_watcher: bool,
    has_found_nothing: bool,
    /// The command was sent after its deadline.
    has_had_last_try: bool,
    pub interruption: Option<Rc<Interruption>>,
}

impl Wait {
    pub fn new(timeout: Option<Timeout>, is_watcher: bool) -> Wait {
        Wait { timeout, is_watcher, ..Wait::default() }
    }

    /// The command is the first of its pipeline.
    pub fn begin(&mut self, now: Duration) {
        self.deadline = self.deadline.or(self.timeout.map(|timeout| now + timeout.length));
    }

    /// The command has already waited at this node's own server, since `began`.
    pub fn began_at(&mut self, began: Duration) {
        self.deadline = self.timeout.map(|timeout| began + timeout.length);
    }

    /// A leader has found nothing for the command, in a dataset that is committed.
    pub fn note_found_nothing(&mut self) {
        self.has_found_nothing = true;
    }

    /// Records an attempt. Returns the position of the timeout and the word to put there, unless hardly any time has passed.
    pub fn attempt(&mut self, now: Duration) -> Option<(usize, String)> {
        let (timeout, deadline) = self.timeout.zip(self.deadline)?;
        let remaining = deadline.saturating_sub(now);
        self.has_had_last_try = remaining.is_zero();
        (remaining + MIN_PAUSE <= timeout.length).then(|| (timeout.position, timeout.word_for(remaining)))
    }

    /// Why the wait ends, once no attempt is under way.
    pub fn ending(&self, has_leader: bool, now: Duration) -> Option<Reason> {
        let interrupted = self.interruption.as_ref().map(|interruption| interruption.reason);
        interrupted.or(self.has_timed_out(has_leader, now).then_some(Reason::Timeout))
    }

    pub fn is_overdue(&self, now: Duration) -> bool {
        self.deadline.is_some_and(|deadline| deadline <= now)
    }

    pub fn is_overdue_watcher(&self, now: Duration) -> bool {
        self.is_watcher && self.is_overdue(now)
    }

    /// A known leader gets a last try, because it may have entries that the next `XREAD` with `$` would skip.
    fn has_timed_out(&self, has_leader: bool, now: Duration) -> bool {
        self.is_overdue(now) && self.has_found_nothing && (self.has_had_last_try || !has_leader)
    }
}
