//! Finds the entries that a node has neither in its backups nor in its log.
//!
//! A node that was sent a snapshot has a gap before it, and so has one whose backups lack a file.
//!
//! * U8 A flush counts as the last one only if no gap follows it.

use std::fmt;
use std::ops::RangeInclusive;

/// The first and the last of some missing entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Gap {
    pub first: u64,
    pub last: u64,
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Gap { first, last } = self;
        write!(
            f,
            "there is a gap: the entries {first} to {last} are neither in this node's log nor reached by its backups"
        )
    }
}

/// Oldest first. Each of the `chains` is a dump and the entries after it. The log has the entries after `base`.
pub fn gaps(chains: &[RangeInclusive<u64>], base: u64) -> Vec<Gap> {
    let starts = chains.iter().skip(1).map(|chain| *chain.start()).chain([base]);
    let between =
        |(chain, next): (&RangeInclusive<u64>, u64)| Gap { first: chain.end() + 1, last: next.min(base) };
    chains.iter().zip(starts).map(between).filter(|gap| gap.first <= gap.last).collect()
}

/// The entry after which none is missing.
pub fn unbroken_after(chains: &[RangeInclusive<u64>], base: u64) -> u64 {
    let oldest = chains.first().map_or(base, |chain| base.min(*chain.start()));
    gaps(chains, base).last().map_or(oldest, |gap| gap.last)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[expect(clippy::single_range_in_vec_init, reason = "these are lists of ranges")]
    fn entry_that_only_a_dump_holds_is_missing() {
        for (chains, base, missing, unbroken) in [
            (vec![], 30, vec![], 30),
            (vec![5..=30], 30, vec![], 5),
            (vec![5..=29], 30, vec![(30, 30)], 30),
            (vec![5..=9, 10..=40], 30, vec![(10, 10)], 10),
            (vec![5..=9, 20..=25], 30, vec![(10, 20), (26, 30)], 30),
            (vec![5..=9, 35..=40], 30, vec![(10, 30)], 30),
            (vec![5..=31, 35..=40], 30, vec![], 5),
            (vec![35..=40], 30, vec![], 30),
        ] {
            let found: Vec<_> = gaps(&chains, base).iter().map(|gap| (gap.first, gap.last)).collect();
            assert_eq!((found, unbroken_after(&chains, base)), (missing, unbroken), "{chains:?}");
        }
    }
}
