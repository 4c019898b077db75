//! *Reserved connections* come from this machine, and are let in although the server has refused them for `maxclients`.
//!
//! A probe must not take a full server for a dead one, and `raft.replication-port` must check the rights of a backup.
//! So a reserved connection may ask for these two things. Otherwise it gets the server's refusal, only a little later.

use std::cell::RefCell;
use std::collections::BTreeMap;

/// The server's own words.
pub const REFUSAL: &str = "ERR max number of clients reached";
/// They fit into the descriptors that the module reserves.
const MAX_RESERVED_CONNECTIONS: usize = 16;
/// So many may stay for [`STAY_US`]. The older ones make room for the next probe.
const MAX_STAYING: usize = MAX_RESERVED_CONNECTIONS / 2;
const STAY_US: u64 = 2_000_000;

/// Whether a reserved connection may run the command. `word` returns a word by its position.
fn may_run<'w>(word: impl Fn(usize) -> Option<&'w [u8]>) -> bool {
    let has = |at, wanted: &[u8]| word(at).is_some_and(|word| word.eq_ignore_ascii_case(wanted));
    has(0, b"auth") || has(0, b"raft.health") || has(0, b"raft.acl") && has(1, b"psync")
}

struct ReservedConnection {
    since_us: u64,
    /// It has the refusal in its output.
    is_refused: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Farewell {
    /// The connection is sent [`REFUSAL`].
    Refuse,
    Disconnect,
}

/// By the ids of their clients, which only grow.
#[derive(Default)]
pub struct ReservedConnections(RefCell<BTreeMap<u64, ReservedConnection>>);

impl ReservedConnections {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.borrow().is_empty()
    }

    pub fn have_room(&self) -> bool {
        self.0.borrow().len() < MAX_RESERVED_CONNECTIONS
    }

    pub fn admit(&self, client: u64, now_us: u64) {
        self.0.borrow_mut().insert(client, ReservedConnection { since_us: now_us, is_refused: false });
    }

    /// Whether this command must get [`REFUSAL`] for a reply.
    #[inline]
    pub fn refuse<'w>(&self, client: u64, word: impl Fn(usize) -> Option<&'w [u8]>) -> bool {
        self.0.borrow_mut().get_mut(&client).is_some_and(|reserved| {
            reserved.is_refused |= !may_run(word);
            reserved.is_refused
        })
    }

    /// Returns the connections to refuse or disconnect now. One that does not read its output is not awaited for long.
    pub fn see_off(&self, now_us: u64, has_unsent: impl Fn(u64) -> bool) -> Vec<(u64, Farewell)> {
        let mut reserved_connections = self.0.borrow_mut();
        let farewell = |(newer, (client, reserved)): (usize, (&u64, &mut ReservedConnection))| {
            let stay_us = now_us.saturating_sub(reserved.since_us);
            if reserved.is_refused {
                return (stay_us > 2 * STAY_US || !has_unsent(*client))
                    .then_some((*client, Farewell::Disconnect));
            }
            reserved.is_refused = stay_us > STAY_US || newer >= MAX_STAYING;
            reserved.is_refused.then_some((*client, Farewell::Refuse))
        };
        reserved_connections.iter_mut().rev().enumerate().filter_map(farewell).collect()
    }

    /// The client has disconnected.
    pub fn forget(&self, client: u64) {
        self.0.borrow_mut().remove(&client);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserved_connection_may_probe_until_it_sends_another_command() {
        let reserved_connections = ReservedConnections::default();
        reserved_connections.admit(7, 0);
        let refuse = |client, line: &str| {
            reserved_connections.refuse(client, |at| line.split(' ').nth(at).map(str::as_bytes))
        };
        let lines = [
            "AUTH secret",
            "raft.health live",
            "RAFT.ACL PSYNC local -1",
            "RAFT.ACL ACL LOAD",
            "RAFT.HEALTH",
        ];
        assert_eq!(lines.map(|line| refuse(7, line)), [false, false, false, true, true]);
        assert!(!refuse(8, "GET k"));
        assert_eq!(reserved_connections.see_off(0, |_| true), []);
        assert_eq!(reserved_connections.see_off(0, |_| false), [(7, Farewell::Disconnect)]);
    }

    #[test]
    fn idle_reserved_connections_end_after_a_timeout_or_to_make_room() {
        let reserved_connections = ReservedConnections::default();
        (0..=MAX_STAYING as u64).for_each(|client| reserved_connections.admit(client, 0));
        assert_eq!(reserved_connections.see_off(STAY_US, |_| true), [(0, Farewell::Refuse)]);
        assert_eq!(reserved_connections.see_off(STAY_US + 1, |_| true).len(), MAX_STAYING);
        assert_eq!(reserved_connections.see_off(3 * STAY_US, |_| true).len(), MAX_STAYING + 1);
    }
}
