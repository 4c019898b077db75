//! `INFO raft` as numeric `cluster_raft_*` lines of `CLUSTER INFO`, the only place from which redis_exporter takes fields
//! that it does not know.

use super::Field;
use crate::status::latency::diagnosis::Cause;
use redisraft_model::cluster::topology::is_healthy;
use redisraft_model::status::{Role, State, Status};
use std::collections::BTreeSet;

/// Fields that hold a text while something is wrong. Their twins are 1 then.
const TROUBLES: [&str; 12] = [
    "slow",
    "obstacle",
    "hazard",
    "disk_shortage",
    "memory_shortage",
    "backup_failure",
    "backup_copy_failure",
    "trouble",
    "unloadable_dump",
    "duplicate_id",
    "first_hole",
    "log_prepare_last_error",
];
/// Names, which may consist of digits by chance.
const NAMES: [&str; 6] = ["git_sha1", "dbid", "group", "snapshot_filename", "addr", "digest_last_difference"];
const STATES: [State; 5] = [State::Uninitialized, State::Joining, State::Loading, State::Up, State::Removed];
const ROLES: [Role; 5] = [Role::None, Role::Follower, Role::PreCandidate, Role::Candidate, Role::Leader];

pub fn lines(fields: &[Field], status: &Status) -> String {
    let mut text = String::new();
    let mut add = |name: &str, number: Option<i128>| {
        text.extend(number.map(|number| format!("cluster_raft_{name}:{number}\r\n")))
    };
    for Field { name, value } in fields {
        match name
            .strip_prefix("node")
            .and_then(|position| status.members.get(position.parse::<usize>().ok()?))
        {
            Some(member) => {
                for (part, value) in value.split(',').filter_map(|pair| pair.split_once('=')) {
                    add(&format!("{name}_{part}"), number(part, value));
                }
                add(&format!("{name}_trouble"), number("trouble", &member.trouble));
                add(&format!("{name}_differs"), Some((!member.differs.is_empty()).into()));
            }
            // The exporter makes no labels, so each address becomes a part of a name.
            None if let Some(state) = name.strip_prefix("gateways_") => {
                let plain =
                    |address: &str| address.replace(|letter: char| !letter.is_ascii_alphanumeric(), "_");
                let addresses: BTreeSet<_> = value.split_terminator(',').map(plain).collect();
                add(name, Some(addresses.len() as i128));
                addresses.iter().for_each(|address| add(&format!("gateway_{state}_{address}"), Some(1)));
            }
            None => add(name, number(name, value)),
        }
    }
    let failed = status.members.iter().filter(|member| !is_healthy(status, member));
    let lags = status.members.iter().filter_map(|member| member.lag_entries);
    add("is_leader", Some((status.role == Role::Leader).into()));
    add("failed_nodes", Some(failed.count() as i128));
    add("max_lag_entries", Some(lags.max().filter(|_| status.role == Role::Leader).map_or(-1, i128::from)));
    add("dbid_crc", Some(crc32fast::hash(status.cluster_id.as_bytes()).into()));
    text
}

fn number(name: &str, value: &str) -> Option<i128> {
    let position =
        |names: [&str; 5]| names.iter().position(|known| *known == value).map(|position| position as i128);
    match (name, value) {
        _ if NAMES.contains(&name) => None,
        _ if TROUBLES.contains(&name) => Some((!value.is_empty()).into()),
        (_, "yes") | ("state", "self" | "connected") => Some(1),
        (_, "no") | ("state", "connecting" | "disconnected") => Some(0),
        ("self_test", _) => Some(value.starts_with("passed").into()),
        ("slow_cause", _) => {
            Some(Cause::WORDS.iter().position(|word| *word == value).map_or(0, |at| at as i128 + 1))
        }
        ("state", _) => position(STATES.map(State::name)),
        ("role", _) => position(ROLES.map(Role::name)),
        // 8.0.2 becomes 80002.
        ("version" | "server", _) => value
            .rsplit(' ')
            .next()?
            .split('.')
            .try_fold(0, |sum, part| Some(100 * sum + part.parse::<i128>().ok()?)),
        _ => value.parse().ok(),
    }
}
