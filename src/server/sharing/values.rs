//! The digests by which nodes compare users that are not shared.
//!
//! Servers of different releases describe the same rights to commands in different words. So those rights are compared
//! only among servers of one release, and the rest among all.

use crate::node::server::Server;
use crate::node::shared::profile::{Values, USERS};
use crate::node::shared::rules::{part, shortest, Part};
use crate::node::shared::Word;
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;

pub fn of_users(users: &BTreeMap<Word, Vec<Word>>, server: Option<Server>) -> Values {
    let (mut common, mut commands) = (Sha256::new(), Sha256::new());
    for (name, rules) in users {
        let mut rules = shortest(rules);
        rules.sort_by_key(|rule| part(rule));
        // Order matters only between a rule that allows commands and one that forbids some.
        let may_swap = |one: &Word, other: &Word| {
            part(one) == part(other) && (part(one) != Part::Commands || one.first() == other.first())
        };
        rules.chunk_by_mut(may_swap).for_each(<[Word]>::sort);
        [&mut common, &mut commands].into_iter().for_each(|hash| hash.update([b"\n", &name[..]].concat()));
        for rule in rules {
            let is_worded_by_server = matches!(part(&rule), Part::Commands | Part::Selectors | Part::Other);
            (if is_worded_by_server { &mut commands } else { &mut common })
                .update([b" ", &rule[..]].concat());
        }
    }
    let short = |hash: Sha256| hash.finalize()[..8].iter().map(|byte| format!("{byte:02x}")).collect();
    let release =
        server.map(|Server { kind, version }| format!("{USERS} of {kind:?} {}.{}", version[0], version[1]));
    [(USERS.to_string(), short(common))]
        .into_iter()
        .chain(release.map(|name| (name, short(commands))))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::sharing::users_of_file;

    #[test]
    fn only_what_makes_a_difference_changes_a_digest() {
        let digests = |rules: &str| {
            let users = users_of_file([format!("user a {rules}").as_bytes()].into_iter(), false).unwrap();
            of_users(&users, "redis 8.0.2".parse().ok()).into_values().collect::<Vec<_>>()
        };
        let usual = digests("on #a #b ~k +@read +set -get");
        for (rules, same) in [
            ("on sanitize-payload #b #a ~k resetchannels -@all +set +@read -get", [true, true]),
            ("off #a #b ~k +@read +set -get", [false, true]),
            ("on #a ~k +@read +set -get", [false, true]),
            ("on #a #b ~k -get +@read +set", [true, false]),
            ("on #a #b ~k +@read +set -get (+del)", [true, false]),
        ] {
            assert_eq!([0, 1].map(|at| digests(rules)[at] == usual[at]), same, "{rules}");
        }
    }
}
