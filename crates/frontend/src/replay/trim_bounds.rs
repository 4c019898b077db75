//! Chooses the `MINID` of a trim so that the trim leaves no block of the stream without entries.
//!
//! A block keeps the ids of its deleted entries. A server drops a block as a whole only if all its ids are below the bound.
//! Otherwise it deletes single entries, and keeps the block even if it has deleted the last one. Redis 8.8 dumps such a block, and
//! refuses to load the dump. So the bound is moved up to the first entry that stays, or else beyond every id that the stream has
//! had. That trims the same entries, and is safe on every node, wherever its blocks end.

use redisraft_text::number;

/// Whether `XRANGE` takes this word only if `MINID` takes it. It also takes `-`, `+` and an id behind `(`.
pub fn may_be_id(word: &[u8]) -> bool {
    !matches!(word, b"-" | b"+" | [b'(', ..])
}

/// The id as one number, whose order is that of the ids.
fn rank(id: &[u8]) -> Option<u128> {
    let mut parts = id.splitn(2, |byte| *byte == b'-').map(|part| number::<u64>(part.trim_ascii_start()));
    let (time, sequence) = (parts.next()??, parts.next().unwrap_or(Some(0))?);
    Some(u128::from(time) << 64 | u128::from(sequence))
}

/// The bound for a stream that has no entry from `bound` on. Returns `None` if `bound` is safe as it is.
pub fn beyond(last_id: &[u8], bound: &[u8]) -> Option<String> {
    let (next, bound) = (rank(last_id)?.checked_add(1)?, rank(bound)?);
    (bound < next).then(|| format!("{}-{}", next >> 64, next as u64))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bound_moves_only_upwards_and_only_to_the_next_id() {
        for (last_id, bound, expected) in [
            ("3000-0", "2000", Some("3000-1")),
            ("3000-0", "3000-0", Some("3000-1")),
            ("3000-0", "3000-1", None),
            ("3000-0", "10000", None),
            ("5-18446744073709551615", "5", Some("6-0")),
            ("3000-0", "1-x", None),
        ] {
            assert_eq!(beyond(last_id.as_bytes(), bound.as_bytes()).as_deref(), expected, "{bound}");
        }
    }
}
