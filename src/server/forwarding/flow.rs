//! Flow control: replies are fetched from the leader about as fast as their clients read them.
//!
//! ```text
//!   the leader's output --> a connection's window --> this server's output for the client --> the client
//!                           link/forwarding/window.rs     the *backlog*
//! ```
//!
//! * P17 While a client reads, its backlog is at most its share and one reply. Replies that are longer than a connection's
//!   window also share a budget, so that their memory does not grow with the number of clients.
//! * P18 A client that does not read is never kept waiting for good. Many libraries write a whole pipeline before they read.
//!   Its backlog grows as on a plain server, until the server's `client-output-buffer-limit` disconnects it.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// The backlogs of all clients that read, and the bounds of one client's share. The placeholders of a full pipeline count
/// as less than the lower bound.
const ALL_SHARES_BYTES: usize = 8 << 20;
const MIN_SHARE_BYTES: usize = 64 << 10;
const MAX_SHARE_BYTES: usize = 1 << 20;
/// The budget of long replies. The length of a reply is unknown before its end, so until then it counts as the second value.
const LONG_BUDGET_BYTES: usize = 24 << 20;
const LONG_REPLY_BYTES: usize = 10 << 20;
/// A long reply counts for this long at most, so that a slow client or connection does not hold up the others.
const LONG_TIME: Duration = Duration::from_secs(3);
/// A client that has read nothing for this long counts as not reading. Its share then doubles with each further step, so a
/// short pause of a reader costs little memory.
const STALL: Duration = Duration::from_millis(500);
const STALL_STEP: Duration = Duration::from_millis(200);

struct Backlog {
    bytes: usize,
    /// The bytes in the client's socket. The server frees a reply only as a whole, so these show the progress within one.
    in_socket: usize,
    moved_at: Duration,
}

/// A connection that waits for its turn to read on.
pub struct Paused {
    pub client: u64,
    pub connection: u64,
    pub is_long: bool,
}

/// A long reply that counts for the budget.
struct Long {
    since: Duration,
    is_arriving: bool,
}

#[derive(Default)]
pub struct Flow {
    /// By client. Backlogs below [`MIN_SHARE_BYTES`] are left out.
    backlogs: BTreeMap<u64, Backlog>,
    long: BTreeMap<u64, Long>,
    paused: VecDeque<Paused>,
}

impl Flow {
    /// Records the backlog of a client. `in_socket` costs a system call.
    pub fn measure(&mut self, client: u64, bytes: usize, in_socket: impl FnOnce() -> usize, now: Duration) {
        if bytes < MIN_SHARE_BYTES {
            self.backlogs.remove(&client);
            return;
        }
        let in_socket = in_socket();
        let unmoved =
            self.backlogs.get(&client).filter(|last| bytes >= last.bytes && in_socket == last.in_socket);
        let moved_at = unmoved.map_or(now, |last| last.moved_at);
        self.backlogs.insert(client, Backlog { bytes, in_socket, moved_at });
    }

    /// The clients whose backlogs the next [`Flow::resume`] depends on.
    pub fn to_measure(&self) -> Vec<u64> {
        let clients = self.paused.iter().map(|paused| &paused.client).chain(self.long.keys());
        clients.filter(|client| self.backlogs.contains_key(client)).copied().collect()
    }

    /// Whether more replies may be fetched for the client.
    pub fn has_room(&self, client: u64, now: Duration) -> bool {
        let Some(backlog) = self.backlogs.get(&client) else { return true };
        let share = (ALL_SHARES_BYTES / self.backlogs.len()).clamp(MIN_SHARE_BYTES, MAX_SHARE_BYTES);
        let stalled_for = now.checked_sub(backlog.moved_at + STALL);
        let doublings = stalled_for.map_or(0, |time| 1 + time.as_millis() / STALL_STEP.as_millis());
        backlog.bytes >> doublings.min(u128::from(usize::BITS - 1)) < share
    }

    pub fn pause(&mut self, paused: Paused) {
        self.paused.push_back(paused);
    }

    pub fn has_paused(&self) -> bool {
        !self.paused.is_empty()
    }

    /// The client's connection has brought replies, or has ended. Returns whether it was reading a long reply.
    pub fn note_report(&mut self, client: u64) -> bool {
        self.paused.retain(|paused| paused.client != client);
        self.long.get_mut(&client).is_some_and(|long| std::mem::take(&mut long.is_arriving))
    }

    /// Returns the connections that may read on, in the order in which they have paused.
    pub fn resume(&mut self, now: Duration) -> Vec<u64> {
        let (mut used, mut resumed) = (0, Vec::new());
        self.long.retain(|client, long| {
            let read = self.backlogs.get(client).filter(|backlog| now < backlog.moved_at + STALL);
            let bytes =
                if long.is_arriving { LONG_REPLY_BYTES } else { read.map_or(0, |backlog| backlog.bytes) };
            let counts = bytes > 0 && now < long.since + LONG_TIME;
            used += if counts { bytes.min(LONG_REPLY_BYTES) } else { 0 };
            counts
        });
        for paused in std::mem::take(&mut self.paused) {
            let exceeds_budget = paused.is_long && used + LONG_REPLY_BYTES > LONG_BUDGET_BYTES;
            if exceeds_budget || !self.has_room(paused.client, now) {
                self.paused.push_back(paused);
                continue;
            }
            if paused.is_long {
                used += LONG_REPLY_BYTES;
                self.long.insert(paused.client, Long { since: now, is_arriving: true });
            }
            resumed.push(paused.connection);
        }
        resumed
    }

    /// The client has disconnected.
    pub fn forget(&mut self, client: u64) {
        self.note_report(client);
        self.backlogs.remove(&client);
        self.long.remove(&client);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Duration = Duration::from_secs(100);

    fn pause(flow: &mut Flow, client: u64, is_long: bool) {
        flow.pause(Paused { client, connection: client, is_long });
    }

    #[test]
    fn a_slow_reader_gets_more_replies_only_when_it_has_caught_up() {
        let mut flow = Flow::default();
        pause(&mut flow, 1, false);
        for step in 0..100 {
            let now = NOW + STALL / 2 * step;
            flow.measure(1, 2 * MAX_SHARE_BYTES, || step as usize, now);
            assert_eq!(flow.resume(now), []);
        }
        flow.measure(1, MAX_SHARE_BYTES - 1, || 0, 2 * NOW);
        assert_eq!(flow.resume(2 * NOW), [1]);
    }

    #[test]
    fn a_client_that_does_not_read_gets_room_for_any_backlog() {
        let mut flow = Flow::default();
        for (after, bytes, has_room) in [
            (Duration::ZERO, 1 << 20, false),
            (STALL, 1 << 20, true),
            (STALL, 1 << 22, false),
            (NOW, 1 << 40, true),
        ] {
            flow.measure(1, bytes, || 7, NOW + after);
            assert_eq!(flow.has_room(1, NOW + after), has_room, "{bytes} after {after:?}");
        }
    }

    #[test]
    fn long_replies_take_turns_and_short_ones_pass_them() {
        let mut flow = Flow::default();
        (1..=7).for_each(|client| pause(&mut flow, client, client < 7));
        assert_eq!(flow.resume(NOW), [1, 2, 7]);
        flow.note_report(1);
        flow.measure(1, LONG_REPLY_BYTES, || 0, NOW);
        assert_eq!(flow.resume(NOW), [], "the reply has arrived, and is not read yet");
        flow.measure(1, 0, || 0, NOW);
        assert_eq!(flow.resume(NOW), [3]);
        flow.forget(2);
        assert_eq!(flow.resume(NOW), [4]);
        assert_eq!(flow.resume(NOW + LONG_TIME), [5, 6], "two connections hang");
    }
}
