//! The ACL roles of Valkey since 9.2. A role is shared as a user whose name no real user can have, so whatever stores,
//! merges and passes on users does the same for roles.
//!
//! After a merge between groups, a user may name a role that another group has deleted. No server shows that role, and the
//! user does not get a later role of the same name.

use super::rules::{Part, part, shortest};
use super::{State, User, UsersAndSettings, Word};

/// The prefix of a role's name among the users. It has a quote, which the name of a shared user cannot have.
const PREFIX: &[u8] = b"\"role\"";
const RULE: &[u8] = b"role=";

/// The ACL rules that take all rights from a role.
pub const BASE: [&str; 5] = ["resetkeys", "resetchannels", "alldbs", "clearselectors", "-@all"];
/// The ACL rule that removes all roles from a user.
pub const NONE: &[u8] = b"resetroles";

/// The user name under which a role is stored.
pub fn record_of(role: &[u8]) -> Word {
    [PREFIX, role].concat()
}

/// Returns the role's name if this user name stands for a role.
pub fn role_of(record: &[u8]) -> Option<&[u8]> {
    record.strip_prefix(PREFIX)
}

/// The names of the roles that an ACL rule assigns.
fn named_by(rule: &[u8]) -> impl Iterator<Item = &[u8]> {
    let list = rule.get(RULE.len()..).filter(|_| is_rule(rule));
    list.into_iter().flat_map(|list| list.split(|byte| *byte == b','))
}

pub(super) fn is_rule(rule: &[u8]) -> bool {
    rule.get(..RULE.len()).is_some_and(|start| start.eq_ignore_ascii_case(RULE))
}

/// The ACL rule that assigns these roles, or `None` if there are no roles.
pub fn rule_for(roles: &[&[u8]]) -> Option<Word> {
    (!roles.is_empty()).then(|| [RULE, &roles.join(&b',')].concat())
}

/// The stored names of the roles that these rules assign to a user.
pub fn held_by(rules: &[Word]) -> impl Iterator<Item = Word> {
    rules
        .iter()
        .rfind(|rule| part(rule) == Part::Roles)
        .into_iter()
        .flat_map(|rule| named_by(rule))
        .map(record_of)
}

impl State {
    /// The rules without the roles that do not exist.
    pub fn with_existing_roles(&self, rules: &[Word]) -> Vec<Word> {
        let exists = |role: &&[u8]| self.users.contains_key(&record_of(role));
        let narrowed = |rule: &Word| match is_rule(rule) {
            true => rule_for(&Vec::from_iter(named_by(rule).filter(exists))).unwrap_or(NONE.into()),
            false => rule.clone(),
        };
        rules.iter().map(narrowed).collect()
    }

    /// A user may still name a role that was deleted. If `change` creates a role of that name, this extends `change` to
    /// take the name from such users, so that they do not get the rights of the new role.
    pub(super) fn drop_deleted_roles(&self, change: &mut UsersAndSettings) {
        let is_created = |record: &Word| {
            role_of(record).is_some()
                && !self.users.contains_key(record)
                && matches!(change.users.get(record), Some(Some(_)))
        };
        if !change.users.keys().any(is_created) {
            return;
        }
        let others = self.users.iter().filter(|(name, _)| !change.users.contains_key(*name));
        let holders = others.filter(|(_, user)| held_by(&user.rules).any(|record| is_created(&record)));
        let narrowed =
            |user: &User| User { rules: shortest(&self.with_existing_roles(&user.rules)), ..*user };
        let holders = Vec::from_iter(holders.map(|(name, user)| (name.clone(), Some(narrowed(user)))));
        change.users.extend(holders);
    }

    /// Refuses what a server would: a rule of `given` for a role that is missing after `change`, and the deletion of a role that
    /// a user keeps.
    pub(super) fn check_roles(
        &self,
        given: &UsersAndSettings,
        change: &UsersAndSettings,
    ) -> Result<(), String> {
        let after = |name: &Word| change.users.get(name).map_or(self.users.get(name), Option::as_ref);
        for rule in given.users.values().flatten().flat_map(|user| &user.rules) {
            if named_by(rule).any(|role| after(&record_of(role)).is_none()) {
                let shown = rule[..rule.len().min(128)].escape_ascii();
                return Err(format!(
                    "Error in ACL SETUSER modifier '{shown}': The specified ACL role does not exist"
                ));
            }
        }
        let is_deleted = |record: &Word| change.users.get(record) == Some(&None);
        if change.users.keys().any(|name| role_of(name).is_some() && is_deleted(name))
            && let Some(record) =
                self.users.keys().filter_map(after).flat_map(|user| held_by(&user.rules)).find(is_deleted)
        {
            let role = record[PREFIX.len()..].escape_ascii();
            return Err(format!(
                "Role '{role}' is assigned to one or more users. Remove it from them first."
            ));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shared_config::{Change, Edit, EditId, SWITCH, Scope};

    fn words(line: &str) -> Vec<Word> {
        line.split(' ').map(Word::from).collect()
    }

    fn make(state: &mut State, name: &[u8], rules: Option<&str>) -> Result<(), String> {
        let edit = Edit::of_users(Scope::Amend, [(name.to_vec(), rules.map(words))]);
        edit.decide(state, EditId::default()).map(|decision| state.apply(&decision.unwrap().change))
    }

    fn with_a_reader() -> State {
        let mut state = State::default();
        state.settings.insert(SWITCH.into(), "yes".into());
        make(&mut state, &record_of(b"reader"), Some("+@read")).unwrap();
        make(&mut state, b"ann", Some("on role=reader")).unwrap();
        state
    }

    #[test]
    fn a_role_exists_as_long_as_a_user_has_it() {
        let mut state = with_a_reader();
        for rules in ["role=writer", "role=reader,", "ROLE=writer role=reader"] {
            assert!(
                make(&mut state, b"bob", Some(rules)).unwrap_err().ends_with("does not exist"),
                "{rules}"
            );
        }
        assert!(make(&mut state, &record_of(b"reader"), None).unwrap_err().starts_with("Role 'reader' is"));
        make(&mut state, b"ann", Some("resetroles")).unwrap();
        make(&mut state, &record_of(b"reader"), None).unwrap();
        assert_eq!(Vec::from_iter(state.users.values().map(|user| &user.rules)), [&words("on")]);
    }

    #[test]
    fn a_change_of_a_role_outdates_the_rights_that_were_checked_for_its_users() {
        let mut state = with_a_reader();
        let checked = state.checked_rights(b"ann").unwrap();
        make(&mut state, &record_of(b"other"), Some("+get")).unwrap();
        assert!(state.honours(&checked));
        make(&mut state, &record_of(b"reader"), Some("-get")).unwrap();
        assert!(!state.honours(&checked));
    }

    #[test]
    fn a_new_role_gives_no_rights_to_the_users_of_a_deleted_role_with_its_name() {
        let mut state = with_a_reader();
        make(&mut state, &record_of(b"deleted"), Some("+get")).unwrap();
        make(&mut state, b"ann", Some("role=reader,deleted")).unwrap();
        // Only a merge with another group's copy can delete a role that a user has.
        let users = [(record_of(b"deleted"), None)].into();
        let items = UsersAndSettings { users, ..UsersAndSettings::default() };
        state.apply(&Change { version: state.version + 1, items, ..Change::default() });
        make(&mut state, &record_of(b"deleted"), Some("+@all")).unwrap();
        assert_eq!(state.users[&b"ann"[..]].rules, words("on role=reader"));
    }

    #[test]
    fn a_user_is_without_a_role_that_is_missing() {
        let narrowed = |rules| with_a_reader().with_existing_roles(&words(rules));
        assert_eq!(narrowed("on role=gone,reader"), words("on role=reader"));
        assert_eq!(narrowed("on role=gone"), words("on resetroles"));
    }
}
