//! The settings that should be equal in all groups of a deployment. Each group changes its settings independently. So
//! they are copied once, when a group joins, and are only compared after that.

use crate::metadata::GroupMetadata;
use redisraft_frontend::keyspace::Commands;
use redisraft_model::shared_config::{Edit, SETTINGS, SWITCH, Scope};
use std::collections::BTreeMap;

const EVENTS: &str = "notify-keyspace-events";

/// Settings that the nodes of a group share, but that may differ between groups. They depend on the group's machines
/// and network, or name the group.
const OWN: [&str; 5] = [
    "maxmemory",
    "raft.election-timeout",
    "raft.request-timeout",
    "raft.read-lease-ms",
    "raft.sentinel-name",
];

/// The settings whose difference a client would notice if its keys moved to another group.
pub const NOTICED: [&str; 5] =
    [EVENTS, "maxmemory-policy", "raft.once-retention-ms", "raft.follower-proxy", "raft.quorum-reads"];

pub fn common() -> impl Iterator<Item = &'static str> {
    SETTINGS.into_iter().filter(|name| !OWN.contains(name))
}

pub fn add_to(metadata: &mut GroupMetadata, server: &impl Commands) {
    for name in common() {
        server
            .setting(name)
            .inspect(|value| metadata.add(GroupMetadata::SETTING, format_args!("{name} {value}")));
    }
}

/// Returns `None` if the metadata comes from a release that does not report its settings.
pub fn value_in<'f>(metadata: &'f GroupMetadata, name: &str) -> Option<&'f str> {
    metadata.all(GroupMetadata::SETTING).find_map(|line| line.strip_prefix(name)?.strip_prefix(' '))
}

/// Compares two values of a setting. The order of event classes is ignored, because it differs between server versions.
pub fn are_equal(name: &str, one: &str, other: &str) -> bool {
    let has_all = |one: &str, other: &str| other.chars().all(|class| one.contains(class));
    one == other || name == EVENTS && has_all(one, other) && has_all(other, one)
}

/// Checks that clients would not notice a move of their keys between these groups.
pub fn check_move(source: &GroupMetadata, target: &GroupMetadata) -> Result<(), String> {
    let difference = |name: &str| {
        let (at_source, at_target) = (value_in(source, name)?, value_in(target, name)?);
        (!are_equal(name, at_source, at_target))
            .then(|| format!("{name} is '{at_source}' at the source and '{at_target}' at the target"))
    };
    match Vec::from_iter(NOTICED.into_iter().filter_map(difference)) {
        differences if differences.is_empty() => Ok(()),
        differences => Err(format!(
            "{}, which clients would notice: give both groups the same by CONFIG SET",
            differences.join(", and ")
        )),
    }
}

/// The edit that gives `server` the settings of the deployment, or `None` if `server` already has them.
///
/// The edit leaves the switch for sharing unchanged, because turning it on would replace the users.
pub fn adoption(server: &impl Commands, deployment: &GroupMetadata) -> Option<Edit> {
    let change = |name: &str| {
        let (own, theirs) = (server.setting(name)?, value_in(deployment, name)?);
        (!are_equal(name, &own, theirs)).then(|| (name.to_string(), theirs.to_string()))
    };
    let mut edit = Edit::of_users(Scope::Amend, []);
    edit.items.settings = BTreeMap::from_iter(common().filter(|name| *name != SWITCH).filter_map(change));
    (!edit.items.settings.is_empty()).then_some(edit)
}

#[cfg(test)]
mod tests {
    use super::*;
    use redisraft_resp::Reply;

    /// A server on which every setting has this value.
    struct Uniform(&'static str);

    impl Commands for Uniform {
        fn call(&self, _: u32, words: &[&[u8]]) -> Result<Reply, String> {
            Ok(Reply::Array(vec![Reply::Bulk(words[2].into()), Reply::Bulk(self.0.into())]))
        }
    }

    fn metadata(setting: &str) -> GroupMetadata {
        let mut metadata = GroupMetadata::default();
        metadata.add(GroupMetadata::SETTING, setting);
        metadata
    }

    #[test]
    fn move_is_refused_only_for_a_known_difference_that_clients_notice() {
        for (source, target, is_refused) in [
            ("notify-keyspace-events xE", "notify-keyspace-events ", true),
            ("notify-keyspace-events xE", "notify-keyspace-events Ex", false),
            ("raft.once-retention-ms 100", "raft.once-retention-ms 10", true),
            ("maxmemory-samples 5", "maxmemory-samples 7", false),
            ("maxmemory-policy noeviction", "", false),
        ] {
            for (one, other) in [(source, target), (target, source)] {
                assert_eq!(
                    check_move(&metadata(one), &metadata(other)).is_err(),
                    is_refused,
                    "{one}, {other}"
                );
            }
        }
        assert!(NOTICED.iter().all(|name| common().any(|it| it == *name)));
    }

    #[test]
    fn joining_group_copies_only_common_settings_that_differ() {
        let mut deployment = metadata("maxmemory 1");
        deployment.add(GroupMetadata::SETTING, "raft.backup-dir /");
        add_to(&mut deployment, &Uniform("theirs"));
        let taken = adoption(&Uniform("own"), &deployment).unwrap().items.settings;
        assert_eq!(taken.len(), SETTINGS.len() - OWN.len() - 1);
        assert!(["maxmemory", "raft.backup-dir", SWITCH].iter().all(|name| !taken.contains_key(*name)));
        assert_eq!(adoption(&Uniform("theirs"), &deployment), None);
        assert_eq!(adoption(&Uniform("own"), &GroupMetadata::default()), None);
    }
}
