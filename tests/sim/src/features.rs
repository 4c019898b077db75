//! The features of the product that a seed turns on. `plan.rs` draws the faults.
//!
//! A seed and its features are written as one word, such as `17:duties,leases`. That word keeps its history when a
//! feature is added, provided that the new feature has random streams of its own and does nothing while it is off.
//!
//! To add a feature, give it a line here and its marks in `coverage.rs`. Any two combine, except those of `EXCLUSIONS`.

use crate::random::Random;
use std::fmt;
use std::str::FromStr;

macro_rules! features {
    ($($feature:ident, $name:literal, $per_mille:literal, $about:literal;)*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Feature {
            $(#[doc = $about] $feature,)*
        }

        impl Feature {
            pub const ALL: &[Feature] = &[$(Feature::$feature),*];

            pub fn name(self) -> &'static str {
                [$($name),*][self as usize]
            }

            pub fn about(self) -> &'static str {
                [$($about),*][self as usize]
            }

            fn per_mille(self) -> u64 {
                [$($per_mille),*][self as usize]
            }
        }
    };
}

// The name, how many of a thousand seeds draw the feature, and what it is.
features! {
    Groups, "groups", 400, "two or three clusters that move slots to each other";
    Users, "users", 200, "shared users, who add and delete each other at any node";
    NodeRoles, "duties", 250, "witnesses, priorities and members without a vote";
    Habits, "habits", 350, "forwarding, WATCH, slow scripts and CLIENT PAUSE";
    Leases, "leases", 300, "reads under a lease";
    Readonly, "readonly", 400, "clients that read at followers";
    Memory, "memory", 170, "nodes that keep their log in memory";
    Replacing, "replacing", 150, "empty nodes that replace members whose disks are lost";
    Upgrade, "upgrade", 600, "nodes that begin with the peer protocol of the last release";
    Servers, "servers", 400, "nodes that begin with an older server than others";
    Timestamps, "timestamps", 500, "timestamps in the log";
    Digests, "digests", 330, "nodes that compare their datasets";
    Eviction, "eviction", 250, "servers that evict keys at their maxmemory";
    Messages, "messages", 400, "subscribers, who hear the messages of scripts and of clients";
    Bootstrap, "forming", 200, "empty nodes that form the cluster from their seeds";
    Backups, "backups", 250, "nodes that keep backups, in directories of their own or in a shared one";
    Restores, "restores", 400, "administrators who return the cluster to a past moment";
    Growth, "growth", 200, "logs that grow with their snapshots, and have a sparse index";
    Rollbacks, "rollbacks", 700, "deposed leaders that roll single keys back, and writes that link keys";
    Forks, "forks", 600, "forks that freeze their nodes";
    Gateways, "gateways", 1000, "gateways with clients and subscribers, which crash, are cut off and are cloned";
    Workers, "workers", 1000, "clients that push jobs, and wait for them with a blocking command";
    Timeouts, "timeouts", 1000, "clients that close and reconnect before a failover is over";
    Redirects, "redirects", 400, "members that redirect, until the operator turns forwarding on and starts the gateways";
    Relocation, "relocation", 350, "members that all restart at new addresses, and one command that confirms those";
    Gaps, "gaps", 1000, "members that disconnect their subscribers when they skip messages";
    Mistakes, "mistakes", 600, "with restores: flushes, and restores that keep the writes after a mistake";
    Defects, "defects", 300, "writes that fail or crash on the servers that are fed them";
    Zones, "zones", 300, "members and gateways in three zones, and clients that read at followers";
    Dumps, "dumps", 300, "servers that write dumps which they cannot load";
    Secrets, "secrets", 600, "a secret that is replaced after each removal";
}

/// The pairs that cannot be on together, and why. A seed that draws both keeps the first.
const EXCLUSIONS: &[(Feature, Feature, &str)] = {
    use Feature::*;
    &[
        (Groups, Servers, "a move to an older server is refused, so the last move could not succeed"),
        (Groups, Messages, "the model of a group passes no messages on to other groups"),
        (Groups, Restores, "the judges of a deployment do not follow keys back in time"),
        (Groups, Mistakes, "a seed with groups has no restores"),
        (Groups, Workers, "the judge of jobs does not follow a queue to another group"),
        (Groups, Timeouts, "the clients of a deployment have timeouts of their own"),
        (Groups, Relocation, "the model of a deployment finds each group at fixed addresses"),
        (Groups, Defects, "the judges of a deployment know all keys"),
        (Defects, Upgrade, "a node of the last release ends at a command that fails"),
        (Memory, Relocation, "a log in memory does not survive the restart"),
        (Memory, Replacing, "both lose nodes for good, and the atlas counts only one kind of loss"),
    ]
};

impl Feature {
    /// The stream depends on the name alone, so other features do not shift it.
    fn is_drawn(self, seed: u64) -> bool {
        let purpose = 1 << 32 | u64::from(crc32fast::hash(self.name().as_bytes()));
        Random::new(seed, purpose).chance(self.per_mille())
    }

    fn excludes(self, other: Feature) -> bool {
        EXCLUSIONS.iter().any(|(one, two, _)| [(*one, *two), (*two, *one)].contains(&(self, other)))
    }

    /// All pairs that can be on together.
    pub fn pairs() -> impl Iterator<Item = (Feature, Feature)> {
        let with_later = |one: &'static Feature| {
            let later = Feature::ALL.iter().filter(move |other| one < *other && !one.excludes(**other));
            later.map(move |other| (*one, *other))
        };
        Feature::ALL.iter().flat_map(with_later)
    }
}

/// A set of features.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct Features(u64);

impl Features {
    pub fn has(self, feature: Feature) -> bool {
        self.0 >> feature as u32 & 1 == 1
    }

    pub fn iter(self) -> impl Iterator<Item = Feature> {
        Feature::ALL.iter().copied().filter(move |feature| self.has(*feature))
    }

    /// Fails if two of them exclude each other.
    pub fn check(self) -> Result<Features, String> {
        match EXCLUSIONS.iter().find(|(one, other, _)| self.has(*one) && self.has(*other)) {
            Some((one, other, why)) => {
                Err(format!("{} and {} cannot be on together: {why}", one.name(), other.name()))
            }
            None => Ok(self),
        }
    }
}

impl FromIterator<Feature> for Features {
    fn from_iter<I: IntoIterator<Item = Feature>>(features: I) -> Features {
        Features(features.into_iter().fold(0, |set, feature| set | 1 << feature as u32))
    }
}

impl FromStr for Features {
    type Err = String;

    fn from_str(text: &str) -> Result<Features, String> {
        let named = |name: &str| {
            Feature::ALL.iter().copied().find(|feature| feature.name() == name).ok_or_else(|| {
                let all: Features = Feature::ALL.iter().copied().collect();
                format!("'{name}' is no feature; write 'none', or some of {all}")
            })
        };
        match text {
            "none" => Ok(Features::default()),
            _ => text.split(',').map(named).collect(),
        }
    }
}

impl fmt::Display for Features {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        let names: Vec<_> = self.iter().map(Feature::name).collect();
        f.write_str(&if names.is_empty() { "none".into() } else { names.join(",") })
    }
}

impl fmt::Debug for Features {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The features that a run turns on or off in all its seeds. Each seed draws the others.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Choice {
    pub on: Features,
    pub off: Features,
}

impl Choice {
    pub fn exactly(on: Features) -> Choice {
        Choice { on, off: Features(!on.0) }
    }

    pub fn seed(self, number: u64) -> Seed {
        let is_free =
            |feature: Feature| !self.off.has(feature) && !self.on.iter().any(|on| on.excludes(feature));
        let is_drawn = |feature: Feature| is_free(feature) && feature.is_drawn(number);
        let yields =
            |feature| EXCLUSIONS.iter().any(|(first, second, _)| *second == feature && is_drawn(*first));
        let drawn = Feature::ALL.iter().copied().filter(|feature| is_drawn(*feature) && !yields(*feature));
        Seed { number, features: drawn.chain(self.on.iter()).collect() }
    }

    /// Reads `NUMBER:FEATURES`, or a `NUMBER` that gets its features by this choice.
    pub fn parse(self, word: &str) -> Result<Seed, String> {
        let (number, features) =
            word.split_once(':').map_or((word, None), |(left, right)| (left, Some(right)));
        let number =
            number.parse().map_err(|_| format!("'{word}' is not a seed such as 17 or 17:duties,leases"))?;
        match features {
            Some(features) => Ok(Seed { number, features: features.parse::<Features>()?.check()? }),
            None => Ok(self.seed(number)),
        }
    }
}

/// Everything that a history depends on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Seed {
    pub number: u64,
    pub features: Features,
}

impl fmt::Display for Seed {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        write!(f, "{}:{}", self.number, self.features)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_is_read_as_it_is_written_whatever_the_run_chooses() {
        for seed in (0..500).map(|number| Choice::default().seed(number)) {
            assert_eq!(Choice::exactly(Features::default()).parse(&seed.to_string()), Ok(seed));
        }
        assert_eq!(Choice::default().parse("7:none").map(|seed| seed.to_string()), Ok("7:none".into()));
    }

    #[test]
    fn every_seed_has_gateways_and_seeds_without_groups_have_workers_and_timeouts() {
        for features in (0..500).map(|number| Choice::default().seed(number).features) {
            let has_clients = features.has(Feature::Workers) && features.has(Feature::Timeouts);
            assert!(features.has(Feature::Gateways) && (has_clients || features.has(Feature::Groups)));
        }
    }

    #[test]
    fn unknown_and_excluded_features_are_refused() {
        let error = |word| Choice::default().parse(word).unwrap_err();
        assert!(error("1:lease").starts_with("'lease' is no feature"));
        assert!(error("1:").starts_with("'' is no feature"));
        assert!(error("one").starts_with("'one' is not a seed"));
        assert!(error("1:upgrade,defects").starts_with("defects and upgrade cannot be on together"));
    }

    #[test]
    fn a_chosen_feature_displaces_only_those_that_it_excludes() {
        let choice = Choice { on: "upgrade".parse().unwrap(), off: "leases".parse().unwrap() };
        for number in 0..500 {
            let (chosen, drawn) = (choice.seed(number).features, Choice::default().seed(number).features);
            assert_eq!(chosen.check(), Ok(chosen));
            assert!(chosen.has(Feature::Upgrade) && !chosen.has(Feature::Leases));
            assert_eq!(chosen.has(Feature::Habits), drawn.has(Feature::Habits));
        }
    }
}
