//! When the commands that are due are sent.
//!
//! Each batch of writes costs the leader an entry, a sync and a round of messages. A node with little to do sends at the end
//! of each turn. A busy node first lets its batches grow.

use super::sharing::FULL_BATCH_COMMANDS;
use std::time::Duration;

/// A turn that has served so many clients has taken long enough for further commands to arrive.
const BUSY_TURN_CLIENTS: usize = 8;
/// Only a node that is short of CPU time finds so many writes at once.
const LARGE_BATCH_CLIENTS: usize = 32;
/// Writes wait for the replies to such a batch, but no longer than this. So a distant leader still gets many batches
/// in one round trip.
const MAX_WAIT: Duration = Duration::from_millis(3);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pace {
    Send,
    /// The server first reads the commands that have arrived during this turn, without waiting for any.
    ReadOn,
    /// The commands wait for replies, at most for this time.
    Wait(Duration),
}

#[derive(Default)]
pub struct Pacing {
    /// The commands that were accepted since the last batches were sent, and whether a pipeline among them begins with a read.
    unsent: usize,
    has_read: bool,
    /// How often in this turn a client has begun a pipeline, or has got replies.
    turn_clients: usize,
    /// The number of the last batch of writes if that was large, and when it was sent.
    large_batch: Option<(u64, Duration)>,
}

impl Pacing {
    pub fn note_command(&mut self) {
        self.unsent += 1;
    }

    pub fn note_pipeline(&mut self, begins_with_write: bool) {
        self.turn_clients += 1;
        self.has_read |= !begins_with_write;
    }

    pub fn note_replies(&mut self) {
        self.turn_clients += 1;
    }

    pub fn note_writes(&mut self, batch: u64, clients: usize, now: Duration) {
        self.large_batch = (clients >= LARGE_BATCH_CLIENTS).then_some((batch, now));
    }

    pub fn note_all_sent(&mut self) {
        (self.unsent, self.has_read) = (0, false);
    }

    /// Whether a batch is full, so that the leader can work on it while this server reads on.
    pub fn is_full(&self) -> bool {
        self.unsent >= FULL_BATCH_COMMANDS
    }

    pub fn end_turn(&mut self, now: Duration, is_under_way: impl FnOnce(u64) -> bool) -> Pace {
        let was_busy = std::mem::take(&mut self.turn_clients) >= BUSY_TURN_CLIENTS;
        let awaited = self.large_batch.filter(|(_, sent_at)| now < *sent_at + MAX_WAIT && !self.has_read);
        match awaited {
            _ if self.unsent == 0 || self.is_full() => Pace::Send,
            _ if was_busy => Pace::ReadOn,
            Some((batch, sent_at)) if is_under_way(batch) => Pace::Wait(sent_at + MAX_WAIT - now),
            _ => Pace::Send,
        }
    }
}
