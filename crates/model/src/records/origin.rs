//! The *origin* of a timestamp names the stream that external replicas receive. Their replication id is a hash of it.
//!
//! A replica must never continue in another history. The cluster id cannot tell histories apart, because `INIT` after a
//! restore, and `raftlog-tool recover`, take any id. The secret can: both make a new one. So an origin has a mark of the
//! secret in its upper half, and the entry from which offsets count in its lower half.
//!
//! The mark is made of the first bytes of the secret alone. A rotation keeps those, as the history goes on.
//!
//! A log of release 0.2 has the entry alone.

use redisraft_consensus::Index;
use redisraft_storage::limits::Secret;
use sha2::{Digest, Sha256};

/// Set in every origin that has a mark. No entry has such an index.
const MARKED: u64 = 1 << 63;
const ENTRY_BITS: u64 = u32::MAX as u64;
/// A former member knows these bytes of a secret. The other bytes keep it out.
const HISTORY_BYTES: usize = 16;

/// The secret that follows `old` in the same history.
pub fn successor(old: &Secret, mut random: Secret) -> Secret {
    random[..HISTORY_BYTES].copy_from_slice(&old[..HISTORY_BYTES]);
    random
}

/// The part of a secret that rotations keep.
pub fn lasting_part(secret: &[u8]) -> &[u8] {
    &secret[..HISTORY_BYTES]
}

/// The origin of a stream whose offsets count from entry `index`.
pub fn at(secret: &[u8], index: Index) -> u64 {
    let hash = Sha256::new().chain_update("origin").chain_update(lasting_part(secret)).finalize();
    let mark = u64::from_le_bytes(hash[..8].try_into().expect("eight bytes"));
    MARKED | mark & !ENTRY_BITS | entry(index)
}

/// Whether a leader may continue this stream. It may not if the log was recovered from another cluster. A stream of
/// release 0.2 is continued, so that an upgrade costs no replica a full resync.
pub fn is_own(secret: &[u8], origin: u64) -> bool {
    origin & MARKED == 0 || origin == at(secret, origin)
}

/// Tells the histories of one cluster id apart, without telling anything of the secret.
pub fn history(secret: &[u8]) -> u32 {
    (at(secret, 0) >> 32) as u32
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
        let origin = at(&[1; 32], 7);
        assert_eq!(entry(origin), 7);
        assert!(origin != at(&[1; 32], 8) && origin != at(&[2; 32], 7));
        assert!(is_own(&[1; 32], origin) && !is_own(&[2; 32], origin));
        assert!(is_own(&[1; 32], at(&[1; 32], u64::MAX >> 1)));
    }

    #[test]
    fn a_stream_outlasts_a_rotation() {
        let next = successor(&[1; 32], [2; 32]);
        assert!(is_own(&next, at(&[1; 32], 7)) && next[HISTORY_BYTES..] == [2; 16]);
    }

    #[test]
    fn a_stream_of_release_0_2_is_continued() {
        assert!(is_own(&[1; 32], 2) && is_own(&[2; 32], 1 << 40));
    }
}
