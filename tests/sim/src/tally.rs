//! What the seeds of a run have covered: features, pairs of features, and marks.

use crate::coverage;
use crate::features::{Feature, Features};
use std::collections::BTreeMap;

/// A run of fewer seeds may miss a mark by chance.
const SEEDS_FOR_COVERAGE: usize = 200;
const GROUP_SEEDS_FOR_COVERAGE: usize = 100;
/// Such a run must reach the marks of each feature that was on in so many of its seeds.
const SEEDS_FOR_FEATURE: usize = 20;
/// From here on the rare marks must have been reached too.
const SEEDS_FOR_RARE: usize = 5_000;
/// From here on each allowed pair of features must have been on.
const SEEDS_FOR_PAIRS: usize = 300;

#[derive(Default)]
pub struct Tally {
    /// The features of each seed that has passed.
    seeds: Vec<Features>,
    /// Of the seeds with one cluster, and of those with groups.
    marks: [BTreeMap<String, u64>; 2],
}

impl Tally {
    pub fn add<'a>(&mut self, features: Features, marks: impl Iterator<Item = (&'a str, u64)>) {
        self.seeds.push(features);
        for (name, count) in marks {
            *self.marks[usize::from(features.has(Feature::Groups))].entry(name.into()).or_insert(0) += count;
        }
    }

    fn seeds_with(&self, features: &[Feature]) -> usize {
        self.seeds.iter().filter(|seed| features.iter().all(|feature| seed.has(*feature))).count()
    }

    /// Prints the marks, and returns those that so many seeds should have reached more often.
    pub fn report_marks(&self, as_table: bool) -> Vec<String> {
        if as_table {
            println!("| seen | what |\n|---:|---|");
        }
        let mut missing = Vec::new();
        let mut show = |marks: &BTreeMap<String, u64>, name: &str, note: &str, least: usize| {
            let count = marks.get(name).copied().unwrap_or(0);
            match as_table {
                _ if marks.is_empty() => {}
                true => println!("| {count} | {name}{note} |"),
                false => println!("{count:>10}  {name}{note}"),
            }
            missing.extend((count < least as u64).then(|| format!("{name}{note}")));
        };
        let [alone, in_groups] = &self.marks;
        let group_seeds = self.seeds_with(&[Feature::Groups]);
        let is_long = self.seeds.len() - group_seeds >= SEEDS_FOR_COVERAGE;
        for name in coverage::EXPECTED {
            show(alone, name, "", is_long.into());
        }
        for (feature, names) in coverage::OF_FEATURES {
            let seeds = self.seeds_with(&[*feature]) - self.seeds_with(&[*feature, Feature::Groups]);
            for name in names.iter().filter(|_| seeds > 0) {
                show(
                    alone,
                    name,
                    &format!(" ({})", feature.name()),
                    (is_long && seeds >= SEEDS_FOR_FEATURE).into(),
                );
            }
        }
        // Some of the rare marks need a feature, so a run that has one turned off cannot be asked for them.
        let has_all = Feature::ALL.iter().all(|it| *it == Feature::Groups || self.seeds_with(&[*it]) > 0);
        let is_very_long = has_all && self.seeds.len() >= SEEDS_FOR_RARE;
        for name in coverage::RARE {
            show(alone, name, " (rare)", (is_very_long && is_long).into());
        }
        for name in coverage::OF_GROUPS {
            let least = if *name == coverage::KEYS_MOVED { group_seeds } else { 1 };
            show(
                in_groups,
                name,
                " (groups)",
                if group_seeds >= GROUP_SEEDS_FOR_COVERAGE { least } else { 0 },
            );
        }
        for (feature, names) in coverage::OF_FEATURES_IN_GROUPS {
            let seeds = self.seeds_with(&[*feature, Feature::Groups]);
            let is_due = group_seeds >= GROUP_SEEDS_FOR_COVERAGE && seeds >= SEEDS_FOR_FEATURE;
            for name in names.iter().filter(|_| seeds > 0) {
                show(in_groups, name, &format!(" (groups, {})", feature.name()), is_due.into());
            }
        }
        for name in coverage::RARE_OF_GROUPS {
            show(in_groups, name, " (groups, rare)", (group_seeds >= SEEDS_FOR_RARE).into());
        }
        missing
    }

    /// Prints how many seeds had each feature and each pair.
    pub fn report_features(&self) {
        let pairs: Vec<_> = Feature::pairs().collect();
        let heading = |feature: &Feature| format!("{:>6.5}", feature.name());
        println!("{:>10} {:>5}{}", "feature", "seeds", Feature::ALL.iter().map(heading).collect::<String>());
        for one in Feature::ALL {
            let cell = |other: &Feature| match pairs.contains(&(*other, *one)) {
                true => format!("{:>6}", self.seeds_with(&[*one, *other])),
                false => format!("{:>6}", "-"),
            };
            let cells: String = Feature::ALL.iter().filter(|other| *other < one).map(cell).collect();
            println!("{:>10} {:>5}{cells}", one.name(), self.seeds_with(&[*one]));
        }
    }

    /// The allowed pairs with the number of their seeds, the rarest first.
    fn pairs(&self) -> Vec<(usize, String)> {
        let counted = |(one, other): (Feature, Feature)| {
            (self.seeds_with(&[one, other]), format!("{} with {}", one.name(), other.name()))
        };
        let mut pairs: Vec<_> = Feature::pairs().map(counted).collect();
        pairs.sort();
        pairs
    }

    pub fn rarest_pair(&self) -> String {
        let (count, pair) = self.pairs().swap_remove(0);
        format!("{pair} in {count}")
    }

    /// The allowed pairs that so many seeds should have had, if they all drew their features.
    pub fn missing_pairs(&self) -> Vec<String> {
        let is_missing = |(count, _): &(usize, String)| *count == 0 && self.seeds.len() >= SEEDS_FOR_PAIRS;
        self.pairs().into_iter().filter(is_missing).map(|(_, pair)| pair).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::features::Choice;

    #[test]
    fn a_long_run_misses_a_pair_that_never_occurred() {
        let (mut all, mut some) = (Tally::default(), Tally::default());
        for features in (0..2_000).map(|number| Choice::default().seed(number).features) {
            all.add(features, [].into_iter());
            if !(features.has(Feature::Users) && features.has(Feature::NodeRoles)) {
                some.add(features, [].into_iter());
            }
        }
        assert_eq!(all.missing_pairs(), [""; 0]);
        assert_eq!(some.missing_pairs(), ["users with duties"]);
        assert_eq!(some.rarest_pair(), "users with duties in 0");
    }
}
