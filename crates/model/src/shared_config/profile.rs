//! What nodes compare of their users and settings, and which of them differ.

use redisraft_consensus::NodeId;
use std::collections::BTreeMap;

/// The settings that decide what the data is, or what clients learn of it, while their node leads.
pub const COMPARED: [&str; 9] = [
    "maxmemory",
    "maxmemory-policy",
    "notify-keyspace-events",
    "proto-max-bulk-len",
    "databases",
    super::ROARING,
    "raft.quorum-reads",
    "raft.once-retention-ms",
    "raft.once-max-size",
];

pub const USERS: &str = "users";
/// In place of a value: the server has what the log says. A node that merely lags thus does not differ.
pub const AS_SHARED: &str = "(as shared)";
/// In place of a value: the server has not.
pub const NOT_AS_SHARED: &str = "(not as shared)";
/// In place of a value: an administrator has given this node another one than the log. Such a node is not outvoted, as
/// the others may be unable to lead with the shared value.
pub const OVERRIDDEN: &str = "(overridden)";
/// In place of a value: the server has many users, and has not read them all yet.
pub const BEING_READ: &str = "(being read)";

/// Values or digests by name. Only nodes that report a name are compared in it. What follows a blank in a name is not shown.
pub type Values = BTreeMap<String, String>;

/// A node's report about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Profile {
    /// The version of the shared configuration that its server has.
    pub version: u64,
    /// As far as it knows, most voters have its values. That decides a tie for a node which has not heard them all.
    pub has_majority: bool,
    pub values: Values,
}

impl Profile {
    pub fn has_shared_users(&self) -> bool {
        self.values.get(USERS).is_some_and(|it| [AS_SHARED, NOT_AS_SHARED].contains(&it.as_str()))
    }
}

/// One member, as the comparison sees it.
pub struct Party<'a> {
    pub id: NodeId,
    pub votes: bool,
    pub leads: bool,
    pub profile: &'a Profile,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Difference {
    pub name: String,
    pub value: String,
    pub usual: String,
    /// The usual value is better founded. Otherwise it is merely the leader's, or that of the lowest id.
    pub is_outvoted: bool,
}

/// The differences of `party` from the values that most voters have.
pub fn differences(party: &Party, all: &[Party]) -> Vec<Difference> {
    let differs = |(name, value): (&String, &String)| {
        let (usual, is_outvoted) = match value.as_str() {
            AS_SHARED | BEING_READ => return None,
            NOT_AS_SHARED => (AS_SHARED, true),
            OVERRIDDEN => (AS_SHARED, false),
            _ => {
                let usual = usual(name, all).filter(|usual| usual != value)?;
                (usual, support(name, usual, all) > support(name, value, all))
            }
        };
        let name = name.split(' ').next().unwrap_or_default().to_string();
        Some(Difference { name, value: value.clone(), usual: usual.into(), is_outvoted })
    };
    let mut found: Vec<Difference> = party.profile.values.iter().filter_map(differs).collect();
    found.sort_by_key(|it| (it.name != USERS, it.name.clone(), !it.is_outvoted));
    found.dedup_by(|later, earlier| later.name == earlier.name);
    found
}

/// Whether more than half of `voters` have each value of `party` that they can be compared in.
pub fn has_majority(party: &Party, all: &[Party], voters: usize) -> bool {
    party.profile.values.iter().all(|(name, value)| {
        let agrees =
            |other: &&Party| other.votes && other.profile.values.get(name).is_none_or(|it| it == value);
        2 * all.iter().filter(agrees).count() > voters
    })
}

fn usual<'a>(name: &str, all: &'a [Party]) -> Option<&'a str> {
    let voters = all.iter().filter(|party| party.votes);
    let values = voters.filter_map(|party| Some((party, party.profile.values.get(name)?.as_str())));
    let own = values.filter(|(_, value)| ![AS_SHARED, NOT_AS_SHARED, OVERRIDDEN, BEING_READ].contains(value));
    own.max_by_key(|(party, value)| (support(name, value, all), party.leads, std::cmp::Reverse(party.id)))
        .map(|(_, value)| value)
}

/// How many voters have this value, and whether one of them knows a majority for it.
fn support(name: &str, value: &str, all: &[Party]) -> (usize, bool) {
    let has = |party: &&Party| party.votes && party.profile.values.get(name).is_some_and(|it| it == value);
    (all.iter().filter(has).count(), all.iter().filter(has).any(|party| party.profile.has_majority))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each node is its value, then `*` if it leads, `+` if it knows a majority, `?` if it is a learner. Returns for each
    /// node `=`, `~` if it differs, or `<` if it is outvoted.
    fn compared(nodes: &str) -> String {
        let profile = |node: &str| {
            let value = match &node[..1] {
                "S" => AS_SHARED,
                "N" => NOT_AS_SHARED,
                "O" => OVERRIDDEN,
                "R" => BEING_READ,
                value => value,
            };
            Profile {
                version: 0,
                has_majority: node.contains('+'),
                values: [("x".into(), value.into())].into(),
            }
        };
        let profiles: Vec<(&str, Profile)> = nodes.split(' ').map(|node| (node, profile(node))).collect();
        let all: Vec<Party> = (1..)
            .zip(&profiles)
            .map(|(id, (node, profile))| Party {
                id,
                votes: !node.contains('?'),
                leads: node.contains('*'),
                profile,
            })
            .collect();
        let sign =
            |party| differences(party, &all).first().map_or('=', |it| if it.is_outvoted { '<' } else { '~' });
        all.iter().map(sign).collect()
    }

    #[test]
    fn the_usual_value_is_that_of_most_voters() {
        for (nodes, expected) in [
            ("a a a", "==="),
            ("a* b b", "<=="),
            ("a b* c", "~=~"),
            ("a b", "=~"),
            ("a* b+", "<="),
            ("a b? b?", "=<<"),
            ("S N N", "=<<"),
            ("S O O", "=~~"),
            ("S a S", "==="),
            ("R a R", "==="),
        ] {
            assert_eq!(compared(nodes), expected, "{nodes}");
        }
    }
}
