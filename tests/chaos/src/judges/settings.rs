//! Changes of shared settings: all nodes end with one value, which is the last that was answered or one of unknown outcome.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use redisraft_sim::random::Random;

use crate::features::{Feature, Features};
use crate::fleet::{Fleet, INFO_PATIENCE};
use crate::roster::Change;
use crate::threads::within;
use crate::violation::{Result, Violation};

/// Settings under whose values all promises hold, written as `CONFIG GET` shows them. Some need a feature.
const CHOICES: [(&str, &[&str], Option<Feature>); 8] = [
    ("maxmemory-samples", &["3", "7", "10"], None),
    ("notify-keyspace-events", &["AK", "xE"], None),
    ("raft.election-timeout", &["600", "900", "1200"], None),
    ("raft.log-max-file-size", &["80000", "500000"], None),
    ("raft.digest-interval", &["2", "3600"], None),
    ("maxmemory", &["16000000", "24000000"], Some(Feature::Maxmemory)),
    ("raft.follower-proxy", &["yes", "no"], Some(Feature::Forwarding)),
    ("raft.read-lease", &["yes", "no"], Some(Feature::Leases)),
];

/// A setting and a value for it.
pub fn draw(features: &Features, random: &mut Random) -> (&'static str, &'static str) {
    let possible: Vec<_> = CHOICES.iter().filter(|it| it.2.is_none_or(|it| features.contains(&it))).collect();
    let (name, values, _) = random.pick(&possible);
    (name, *random.pick(values))
}

#[derive(Default)]
struct Values {
    answered: Option<&'static str>,
    /// These changes may take effect at any time.
    unknown: BTreeSet<&'static str>,
}

/// What one administrator was told of its changes, which it has sent one after the other.
#[derive(Default)]
pub struct Settings(BTreeMap<&'static str, Values>);

impl Settings {
    pub fn note(&mut self, name: &'static str, value: &'static str, change: Change) {
        let values = self.0.entry(name).or_default();
        match change {
            Change::Made => values.answered = Some(value),
            Change::Unknown => drop(values.unknown.insert(value)),
            Change::Refused => {}
        }
    }

    /// Whether the changes so far may leave this value.
    pub fn may_leave(&self, name: &str, value: &str) -> bool {
        self.0.get(name).is_some_and(|it| it.answered == Some(value) || it.unknown.contains(value))
    }

    /// # Errors
    /// When a node of a converged cluster has another value than these changes leave, or than the first node.
    pub fn judge(&self, fleet: &Fleet, bound: Duration) -> Result<()> {
        let check = || self.0.iter().try_for_each(|(name, values)| values.check(fleet, name));
        within(bound, || check().ok()).map_or_else(check, Ok)
    }
}

impl Values {
    fn check(&self, fleet: &Fleet, name: &str) -> Result<()> {
        let mut first = None;
        for node in fleet.present() {
            let reply = fleet.ask(node, &format!("CONFIG GET {name}"), INFO_PATIENCE).map(|it| it.text());
            let value = reply.as_deref().and_then(|it| it.strip_prefix(name)).unwrap_or("no answer").trim();
            let is_possible = self.answered.is_none_or(|it| it == value) || self.unknown.contains(value);
            if *first.get_or_insert(value.to_owned()) != value || !is_possible {
                let what = format!(
                    "{name} is {value}; the first node has {first:?}, and {:?} was answered",
                    self.answered
                );
                return Err(Violation::Unshared { node, what });
            }
        }
        Ok(())
    }
}
