//! The *origin* of a timestamp names the stream that external replicas receive. Their replication id is a hash of it.
//!
//! A replica must never continue in another history. The cluster id cannot tell histories apart, because `INIT` after a
//! restore, and `raftlog-tool recover`, take any id. The secret can: both make a new one. So an origin has a mark of the
//! secret in its upper half, and the entry from which offsets count in its lower half.
//!
//! Release 0.2 wrote the entry alone. It copies and hashes any number, so all nodes agree on the id during an upgrade.

use crate::consensus::Index;
use sha2::{Digest, Sha256};

/// Set in every origin that has a mark. No entry has such an index.
const MARKED: u64 = 1 << 63;
const ENTRY_BITS: u64 = u32::MAX as u64;

/// The origin of a stream whose offsets count from entry `index`.
pub(super) fn at(secret: &[u8], index: Index) -> u64 {
    let hash = Sha256::new().chain_update("origin").chain_update(secret).finalize();
    let mark = u64::from_le_bytes(hash[..8].try_into().expect("eight bytes"));
    MARKED | mark & !ENTRY_BITS | entry(index)
}

/// Whether a leader may continue this stream. It may not if the log was recovered from another cluster. A stream of
/// release 0.2 is continued, so that an upgrade costs no replica a full resync.
pub(super) fn is_own(secret: &[u8], origin: u64) -> bool {
    origin & MARKED == 0 || origin == at(secret, origin)
}

/// The lower half of the index of the entry from which offsets count.
pub fn entry(origin: u64) -> Index {
    origin & ENTRY_BITS
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stream_is_continued_only_under_its_own_secret() {
        let origin = at(b"one", 7);
        assert_eq!(entry(origin), 7);
        assert!(origin != at(b"one", 8) && origin != at(b"another", 7));
        assert!(is_own(b"one", origin) && !is_own(b"another", origin));
        assert!(is_own(b"one", at(b"one", u64::MAX >> 1)));
    }

    #[test]
    fn a_stream_of_release_0_2_is_continued() {
        assert!(is_own(b"one", 2) && is_own(b"another", 1 << 40));
    }
}
