//! Merges the edits of a node's files into the cluster's users, part by part. So a new password in a file leaves the
//! rights that the cluster has taken from that user as they are.
//!
//! | the cluster has | the edit |
//! |---|---|
//! | what the files had | is made |
//! | all passwords of the files, with one that the edit has added | only removes the passwords that the files have lost |
//! | changed that part before this node stopped | is made, as on a plain server |
//! | changed it later, had and left what the edit gives, or revoked a password of it | only removes passwords, and never the last one |
//! | deleted the user | is not made |
//!
//! The removal of a user from the files always counts. Each row but the first two is a *conflict*, and is logged.

use super::Stage;
use super::reading::{FileUser, Reading, Record, part_of};
use crate::shared_config::local::shown;
use redisraft_model::shared_config::rules::Part;
use redisraft_model::shared_config::{State, Word, roles};
use std::collections::{BTreeMap, BTreeSet};

/// Each part, with the rule that clears it and its name in the server's log.
pub(super) const PARTS: [(Part, &str, &str); 9] = [
    (Part::Switch, "off", "on or off"),
    (Part::Sanitizing, "sanitize-payload", "sanitizing"),
    (Part::Passwords, "resetpass", "passwords"),
    (Part::Keys, "resetkeys", "keys"),
    (Part::Channels, "resetchannels", "channels"),
    (Part::Commands, "-@all", "commands"),
    (Part::Selectors, "clearselectors", "selectors"),
    (Part::Roles, "resetroles", "roles"),
    (Part::Other, "alldbs", "databases"),
];

/// The rules to add to users. `None` deletes the user.
pub type Amendments = BTreeMap<Word, Option<Vec<Word>>>;

#[derive(Default)]
pub(super) struct Merged {
    pub amendments: Amendments,
    pub conflicts: Vec<String>,
}

/// The rules of one user. `None` where there is no such user.
struct Versions {
    /// In the files, before and after the edit.
    former: Option<Vec<Word>>,
    edited: Option<Vec<Word>>,
    /// In this node's log when it started.
    logged: Option<Vec<Word>>,
}

pub(super) struct Edited(BTreeMap<Word, Versions>);

impl Edited {
    /// Returns `None` if no user was edited.
    pub fn between(former: &Reading, now: &Reading, state: &State) -> Option<Edited> {
        let names: BTreeSet<&Word> = former.users.keys().chain(now.users.keys()).collect();
        let versions = |name: &Word| {
            let edited = match (former.users.get(name), now.users.get(name)) {
                (Some(before), Some(after)) if former.server != now.server => {
                    Some(in_former_words(name, before, after))
                }
                (_, after) => after.map(|user| user.rules.clone()),
            };
            let logged = state.users.get(name).map(|user| user.rules.clone());
            let it = Versions { former: former.rules_of(name).cloned(), edited, logged };
            (it.former.as_deref().map(parts) != it.edited.as_deref().map(parts)).then(|| (name.clone(), it))
        };
        Some(Edited(names.into_iter().filter_map(versions).collect())).filter(|it| !it.0.is_empty())
    }

    pub fn merge(&self, state: &State, record: &Record, stage: Stage) -> Merged {
        let mut merged = Merged::default();
        for (name, versions) in &self.0 {
            let mut conflict = |what: &str| merged.conflicts.push(format!("the {} {what}", shown(name)));
            let is_revoked = |password: &Word| record.is_revoked(name, password);
            let amendment = match (&versions.edited, state.users.get(name)) {
                (None, None) => continue,
                // A role can go only when its users have lost it.
                (None, Some(_)) if stage == Stage::Logins && roles::role_of(name).is_some() => continue,
                (None, Some(user)) => {
                    if versions.former.as_deref().map(parts) != Some(parts(&user.rules)) {
                        conflict("is deleted as in this node's files, although the cluster has changed it");
                    }
                    None
                }
                (Some(_), None) if stage == Stage::Logins => continue,
                (Some(edited), None) => {
                    let was_known = versions.former.is_some() || versions.logged.is_some();
                    if was_known || part_of(edited, Part::Passwords).iter().any(is_revoked) {
                        conflict(
                            "is edited in this node's files, but the cluster has deleted it, and it stays deleted",
                        );
                        continue;
                    }
                    Some(versions.amendment(&[], stage, |_| false, |_| {}))
                }
                (Some(_), Some(user)) => match versions.amendment(&user.rules, stage, is_revoked, conflict) {
                    rules if rules.is_empty() => continue,
                    rules => Some(rules),
                },
            };
            merged.amendments.insert(name.clone(), amendment);
        }
        merged
    }
}

impl Versions {
    /// The rules that give the edited parts to a user that has `current` in the cluster.
    fn amendment(
        &self,
        current: &[Word],
        stage: Stage,
        is_revoked: impl Fn(&Word) -> bool,
        mut conflict: impl FnMut(&str),
    ) -> Vec<Word> {
        let mut rules = Vec::new();
        for (part, clearing, what) in PARTS {
            let of = |rules: &Option<Vec<Word>>| part_of(rules.as_deref().unwrap_or_default(), part);
            let (former, edited, current) = (of(&self.former), of(&self.edited), part_of(current, part));
            let is_due = stage == Stage::Rest || matches!(part, Part::Switch | Part::Passwords);
            if !is_due || edited == current || self.former.is_some() && edited == former {
                continue;
            }
            let revives = |rule: &Word| !former.contains(rule) && !current.contains(rule) && is_revoked(rule);
            let is_outdated =
                of(&self.logged) != current || edited.iter().any(revives) || is_revoked(&whole(&edited));
            let both = format!("was changed both in this node's files and in the cluster ({what})");
            // The files follow a change of the cluster. They need not know the passwords of other machines.
            let follows = part == Part::Passwords
                && edited.iter().all(|rule| current.contains(rule))
                && edited.iter().any(|rule| !former.contains(rule));
            let wanted = if is_outdated || follows {
                if !follows {
                    conflict(&format!("{both}, and the cluster's change is the later one and counts"));
                }
                let is_kept = |rule: &&Word| edited.contains(rule) || !former.contains(rule);
                let kept: Vec<Word> = current.iter().filter(is_kept).cloned().collect();
                if part != Part::Passwords || kept.is_empty() || kept == current {
                    continue;
                }
                kept
            } else {
                if former != current {
                    conflict(&format!("{both}, and the files count"));
                }
                edited
            };
            rules.push(clearing.into());
            rules.extend(wanted);
        }
        rules
    }
}

/// Stands for all rules of a part in the record.
pub(super) fn whole(part: &[Word]) -> Word {
    [&b"all of "[..], &part.join(&b' ')].concat()
}

fn parts(rules: &[Word]) -> [Vec<Word>; PARTS.len()] {
    PARTS.map(|(part, ..)| part_of(rules, part))
}

/// Another release of the server describes the same rights to commands in other words, which are no edit.
fn in_former_words(name: &[u8], before: &FileUser, after: &FileUser) -> Vec<Word> {
    let mixed = |(part, ..): (Part, &str, &str)| {
        let is_reworded = part.is_worded_by_server() && before.is_described && after.is_described;
        part_of(if is_reworded { &before.rules } else { &after.rules }, part)
    };
    let rules = PARTS.map(mixed).concat();
    if parts(&rules) != parts(&after.rules) {
        log::warn!(
            "this release of the server words the commands of the {} in another way. If you have edited them on the \
             command line, repeat that by ACL SETUSER",
            shown(name)
        );
    }
    rules
}
