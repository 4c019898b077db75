//! Follows the keyspace events of the spare databases, on every node.
//!
//! * U9 Clients get no notification of a staged key: neither of its arrival nor of its expiry.
//! * U10 A client's write to a spare database ends the restore, and its key stays. The leader empties the rest of that
//!   database in the executed batch of that write, so no later leader flushes a write that was answered.

use super::SEAL_KEY;
use std::collections::BTreeSet;

/// Keys, each with its database.
pub type Written = BTreeSet<(u32, Vec<u8>)>;

#[derive(Default)]
pub struct Watch {
    /// The databases that were found without a seal, and have had no event of that key since.
    unsealed: BTreeSet<u32>,
    /// The key whose fields or members have expired in the last event. Its `del` follows if no field is left.
    expiring: Option<(u32, Vec<u8>)>,
    /// What clients have written to spare databases.
    pub written: Written,
}

impl Watch {
    /// Returns whether the event is hidden from clients. `may_be_of_client` is false for the feed and for the restore itself.
    pub fn see(
        &mut self,
        (database, event, key): (u32, &[u8], &[u8]),
        may_be_of_client: bool,
        is_sealed: impl FnOnce() -> bool,
    ) -> bool {
        let expiring = self.expiring.take();
        if database == 0 {
            return false;
        }
        if key == SEAL_KEY {
            self.unsealed.remove(&database);
            return true;
        }
        if self.unsealed.contains(&database) || !is_sealed() {
            self.unsealed.insert(database);
            return false;
        }
        match event {
            b"keymiss" => return false,
            b"expired" | b"evicted" => {}
            b"hexpired" | b"sexpired" => self.expiring = Some((database, key.to_vec())),
            b"del" if expiring.is_some_and(|(at, hash)| (at, &hash[..]) == (database, key)) => {}
            _ if may_be_of_client => {
                self.written.insert((database, key.to_vec()));
                return false;
            }
            _ => {}
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expiry_is_hidden_and_is_not_taken_for_a_write() {
        let mut watch = Watch::default();
        for (database, event, key, may_be_of_client, is_hidden) in [
            (15, "restore", "a", false, true),
            (15, "expired", "a", true, true),
            (15, "hexpired", "b", true, true),
            (15, "del", "b", true, true),
            (15, "hexpired", "b", true, true),
            (15, "del", "c", true, false),
            (15, "keymiss", "d", true, false),
            (15, "set", "e", true, false),
            (3, "expired", "f", true, false),
            (3, "set", "f", true, false),
        ] {
            let seen = (database, event.as_bytes(), key.as_bytes());
            assert_eq!(watch.see(seen, may_be_of_client, || database == 15), is_hidden, "{event} {key}");
        }
        assert_eq!(watch.written, [(15, b"c".to_vec()), (15, b"e".to_vec())].into());
    }

    #[test]
    fn database_is_watched_from_its_seal_on() {
        let mut watch = Watch::default();
        assert!(!watch.see((15, b"del", b"a"), true, || false));
        assert!(watch.see((15, b"set", SEAL_KEY), false, || true));
        assert!(watch.see((15, b"restore", b"a"), false, || true));
        assert!(!watch.see((15, b"restore", b"a"), true, || false));
    }
}
