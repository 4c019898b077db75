//! The owner of each slot, with the version by which the newer of two claims is known.

use super::set::{COUNT, Slots};

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Range {
    pub first: u16,
    pub last: u16,
    pub owner: String,
    pub version: u64,
}

impl Range {
    /// Only two `RAFT.SLOTS TAKE` can give one version two owners. All groups then choose the same.
    fn claim(&self) -> (u64, &str) {
        (self.version, &self.owner)
    }
}

/// Invariant: the ranges are in order, and have each slot once.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Owners(Vec<Range>);

impl Owners {
    pub fn one(owner: &str) -> Owners {
        Owners(vec![Range { first: 0, last: COUNT - 1, owner: owner.into(), version: 1 }])
    }

    /// Returns `None` if the ranges break the invariant.
    pub fn new(ranges: Vec<Range>) -> Option<Owners> {
        let follows =
            |next, it: &Range| (it.first == next && (next..COUNT).contains(&it.last)).then(|| it.last + 1);
        (ranges.iter().try_fold(0, follows) == Some(COUNT)).then_some(Owners(ranges))
    }

    /// Neighbours may have one owner and differ in their versions.
    pub fn ranges(&self) -> &[Range] {
        &self.0
    }

    pub fn at(&self, slot: u16) -> &Range {
        &self.0[self.0.partition_point(|range| range.last < slot)]
    }

    pub fn slots_of(&self, owner: &str) -> Slots {
        Slots::of(self.0.iter().filter(|it| it.owner == owner).map(|it| (it.first, it.last)))
    }

    /// The slots that have this version or a higher one.
    pub fn slots_since(&self, version: u64) -> Slots {
        Slots::of(self.0.iter().filter(|it| it.version >= version).map(|it| (it.first, it.last)))
    }

    /// The sum of the versions of all slots, which grows with each change of an owner.
    pub fn epoch(&self) -> u64 {
        self.0.iter().map(|it| it.version * u64::from(it.last - it.first + 1)).sum()
    }

    pub fn highest_version(&self, slots: &Slots) -> u64 {
        let starts = self.starts().chain(slots.runs().map(|run| run.0));
        starts.filter(|slot| slots.contains(*slot)).map(|slot| self.at(slot).version).max().unwrap_or(0)
    }

    pub fn with(&self, slots: &Slots, owner: &str, version: u64) -> Owners {
        let cuts = self.starts().chain(slots.runs().flat_map(|(first, last)| [first, last + 1]));
        build(cuts, |slot| if slots.contains(slot) { (version, owner) } else { self.at(slot).claim() })
    }

    /// For each slot the newer claim.
    pub fn merged(&self, other: &Owners) -> Owners {
        build(self.starts().chain(other.starts()), |slot| self.at(slot).claim().max(other.at(slot).claim()))
    }

    /// The slots that have another owner or version in `other`.
    pub fn differences(&self, other: &Owners) -> Slots {
        let runs = runs(self.starts().chain(other.starts()));
        Slots::of(runs.into_iter().filter(|run| self.at(run.0).claim() != other.at(run.0).claim()))
    }

    fn starts(&self) -> impl Iterator<Item = u16> + '_ {
        self.0.iter().map(|range| range.first)
    }
}

/// Divides the slots before each of `cuts`, one of which is 0.
fn runs(cuts: impl Iterator<Item = u16>) -> Vec<(u16, u16)> {
    let mut cuts: Vec<u16> = cuts.chain([COUNT]).collect();
    cuts.sort_unstable();
    cuts.dedup();
    cuts.windows(2).map(|pair| (pair[0], pair[1] - 1)).collect()
}

fn build<'o>(cuts: impl Iterator<Item = u16>, claim: impl Fn(u16) -> (u64, &'o str)) -> Owners {
    let mut ranges: Vec<Range> = Vec::new();
    for (first, last) in runs(cuts) {
        match (ranges.last_mut(), claim(first)) {
            (Some(before), claim) if before.claim() == claim => before.last = last,
            (_, (version, owner)) => ranges.push(Range { first, last, owner: owner.into(), version }),
        }
    }
    Owners(ranges)
}
