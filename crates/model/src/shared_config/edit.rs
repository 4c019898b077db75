//! What an administrator asks for, and the change that a leader makes of it.

use super::{Change, CheckedRights, EditId, SWITCH, State, User, UsersAndSettings, Word, rules};
use redisraft_storage::limits::MAX_SHARED_BYTES;

/// In an edit, in the place of `born`: the user keeps its rules, and loses its connections.
const RENEWED: u64 = u64::MAX;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// The rules are added to those that the users have.
    Amend,
    /// These are all users.
    AllUsers,
    /// Sharing begins with these users and settings, unless the state has gone past this version.
    Begin { after: u64 },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Edit {
    pub scope: Scope,
    /// With a deployment they are a copy from another group (`stamps.rs`).
    pub items: UsersAndSettings,
    /// `None` if no shared user asks.
    pub checked_rights: Option<CheckedRights>,
}

#[derive(Debug, PartialEq, Eq)]
pub struct Decision {
    pub change: Change,
    /// What the members' servers must accept first. It has the rules as they were given, so that a server finds the
    /// mistakes that it would find in `ACL SETUSER`.
    pub trial: UsersAndSettings,
}

impl Decision {
    fn within_limit(
        state: &State,
        change: Change,
        trial: UsersAndSettings,
    ) -> Result<Option<Decision>, String> {
        let before = if change.is_whole { &State::default() } else { state };
        match before.user_bytes_after(&change.items) > MAX_SHARED_BYTES {
            true => Err(format!("the shared users would take more than {} MiB", MAX_SHARED_BYTES >> 20)),
            false => Ok(Some(Decision { change, trial })),
        }
    }
}

impl Edit {
    /// Whether the asking node has checked other rights than its user has in `state` (N14).
    pub fn is_outdated(&self, state: &State) -> bool {
        state.is_on()
            && self.checked_rights.as_ref().is_some_and(|checked_rights| !state.honours(checked_rights))
    }

    /// Returns `None` for a beginning that comes too late. Any other edit is logged, even if it changes nothing: a leader
    /// that has been replaced must not say that there is no such user.
    pub fn decide(&self, state: &State, request: EditId) -> Result<Option<Decision>, String> {
        let version = state.version + 1;
        let mut change = Change { version, is_whole: false, request, items: UsersAndSettings::default() };
        let mut trial =
            UsersAndSettings { settings: self.items.settings.clone(), ..UsersAndSettings::default() };
        change.items.settings = self.items.settings.clone();
        match self.scope {
            _ if self.items.deployment.is_some() => {
                // A copy is not tried: a rule that these servers lack must not keep a deletion out.
                (change.is_whole, change.items) = state.merge(self.scope, &self.items)?;
                return Decision::within_limit(state, change, UsersAndSettings::default());
            }
            Scope::Begin { after } if state.is_on() || after != state.version => return Ok(None),
            Scope::Begin { .. } => change.is_whole = true,
            _ if !state.is_on() => return Err(format!("{SWITCH} was turned off meanwhile")),
            // It gets no new stamp, which could outrank another group's change of that user.
            Scope::Amend if let Some(name) = self.killed_user() => {
                let renewed = |user: &User| (name.clone(), Some(User { born: version, ..user.clone() }));
                change.items.users.extend(state.users.get(name).map(renewed));
                return Decision::within_limit(state, change, trial);
            }
            Scope::Amend => change.is_whole = self.items.settings.get(SWITCH).is_some_and(|it| it == "no"),
            Scope::AllUsers => {
                let others = state.users.keys().filter(|name| !self.items.users.contains_key(*name));
                change.items.users = others.map(|name| (name.clone(), None)).collect();
            }
        }
        for (name, given) in &self.items.users {
            let before = state.users.get(name);
            let Some(given) = given else {
                change.items.users.extend(before.map(|_| (name.clone(), None)));
                continue;
            };
            rules::check(name, &given.rules)?;
            let tried = self.rules_to_try(before, &given.rules);
            let born = before.filter(|_| given.born != RENEWED).map_or(version, |user| user.born);
            let user = User { born, rules: rules::shortest(&tried) };
            trial.users.insert(name.clone(), Some(User { born: 0, rules: tried }));
            change.items.users.insert(name.clone(), Some(user));
        }
        state.check_roles(&self.items, &change.items)?;
        state.drop_deleted_roles(&mut change.items);
        state.stamp(&mut change.items);
        Decision::within_limit(state, change, trial)
    }

    fn rules_to_try(&self, before: Option<&User>, given: &[Word]) -> Vec<Word> {
        // After `reset` the former rules are left out, so that one which a server does not know can be dropped.
        let is_reset = given.first().is_some_and(|rule| rule.eq_ignore_ascii_case(b"reset"));
        let kept = before.filter(|_| self.scope == Scope::Amend && !is_reset);
        kept.iter().flat_map(|user| &user.rules).chain(given).cloned().collect()
    }

    /// Closes the connections of this user at all servers. For them it is as if the user were deleted and made again.
    pub fn killing(name: &[u8]) -> Edit {
        let mut edit = Edit::of_users(Scope::Amend, []);
        edit.items.users.insert(name.into(), Some(User { born: RENEWED, rules: Vec::new() }));
        edit
    }

    pub fn killed_user(&self) -> Option<&Word> {
        let (name, user) = self.items.users.first_key_value()?;
        user.as_ref().is_some_and(|user| user.born == RENEWED && user.rules.is_empty()).then_some(name)
    }

    /// Makes the edit also close the connections of each user that it changes, if `ends` says so of its name and rules.
    pub fn also_killing(mut self, ends: impl Fn(&Word, &[Word]) -> bool) -> Edit {
        for (name, user) in &mut self.items.users {
            if let Some(user) = user.as_mut().filter(|user| ends(name, &user.rules)) {
                user.born = RENEWED;
            }
        }
        self
    }

    pub fn of_users(scope: Scope, users: impl IntoIterator<Item = (Word, Option<Vec<Word>>)>) -> Edit {
        let user =
            |(name, rules): (Word, Option<Vec<Word>>)| (name, rules.map(|rules| User { born: 0, rules }));
        Edit {
            scope,
            items: UsersAndSettings {
                users: users.into_iter().map(user).collect(),
                ..UsersAndSettings::default()
            },
            checked_rights: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn edit(scope: Scope, users: &[(&str, Option<&str>)], switch: Option<&str>) -> Edit {
        let words = |rules: &str| rules.split(' ').map(Word::from).collect();
        let mut edit =
            Edit::of_users(scope, users.iter().map(|(name, rules)| ((*name).into(), rules.map(words))));
        edit.items.settings.extend(switch.map(|value| (SWITCH.into(), value.into())));
        edit
    }

    fn make(state: &mut State, edit: Edit) -> Result<Option<u64>, String> {
        let decision = edit.decide(state, EditId::default())?;
        Ok(decision.inspect(|it| state.apply(&it.change)).map(|it| it.change.items.deleted_users()))
    }

    fn shown(state: &State) -> Vec<String> {
        let line = |(name, user): (&Word, &User)| {
            format!("{} {} {}", name.escape_ascii(), user.born, user.rules.join(&b' ').escape_ascii())
        };
        state.users.iter().map(line).collect()
    }

    #[test]
    fn edits_from_the_beginning_to_the_end() {
        let state = &mut State::default();
        let begin =
            |after| edit(Scope::Begin { after }, &[("a", Some("on")), ("b", Some("+get"))], Some("yes"));
        assert!(make(state, edit(Scope::Amend, &[("a", Some("on"))], None)).is_err());
        assert_eq!((make(state, begin(0)), make(state, begin(0))), (Ok(Some(0)), Ok(None)));
        make(state, edit(Scope::Amend, &[("a", Some("+get")), ("c", Some("on"))], None)).unwrap();
        assert_eq!(shown(state), ["a 1 on +get", "b 1 +get", "c 2 on"]);
        assert_eq!(make(state, edit(Scope::Amend, &[("b", None), ("x", None)], None)), Ok(Some(1)));
        assert_eq!(make(state, edit(Scope::Amend, &[("b", None)], None)), Ok(Some(0)));
        make(state, edit(Scope::AllUsers, &[("a", Some("+set")), ("b", Some("on"))], None)).unwrap();
        assert_eq!(shown(state), ["a 1 +set", "b 5 on"]);
        make(state, edit(Scope::Amend, &[], Some("no"))).unwrap();
        assert!(!state.is_on() && state.users.is_empty());
        assert_eq!(make(state, begin(0)), Ok(None), "of a node that has not seen the end");
        assert_eq!(make(state, begin(6)), Ok(Some(0)));
    }

    #[test]
    fn kill_renews_a_user_with_its_rules_and_creates_none() {
        let state = &mut State::default();
        make(state, edit(Scope::Begin { after: 0 }, &[("a", Some("on +get"))], Some("yes"))).unwrap();
        [b"a", b"b"].iter().for_each(|name| _ = make(state, Edit::killing(*name)).unwrap());
        assert_eq!(shown(state), ["a 2 on +get"]);
    }

    #[test]
    fn a_checked_rights_holds_until_its_user_has_other_rights() {
        type Users = &'static [(&'static str, Option<&'static str>)];
        let changes: [(Users, bool); 5] = [
            (&[("b", None)], false),
            (&[("a", Some("off #1"))], false),
            (&[("a", Some("-acl"))], true),
            (&[("a", None)], true),
            (&[("a", None), ("a", Some("on +@all"))], true),
        ];
        for (users, is_outdated) in changes {
            let state = &mut State::default();
            let of_a = |state: &State| Edit {
                checked_rights: state.checked_rights(b"a"),
                ..edit(Scope::Amend, &[], None)
            };
            let unshared = of_a(state);
            let first = [("a", Some("on +@all")), ("b", Some("on"))];
            make(state, edit(Scope::Begin { after: 0 }, &first, Some("yes"))).unwrap();
            let asked = of_a(state);
            for user in users {
                make(state, edit(Scope::Amend, &[*user], None)).unwrap();
            }
            assert_eq!(asked.is_outdated(state), is_outdated, "{users:?}");
            assert!(unshared.is_outdated(state) && !of_a(state).is_outdated(state));
        }
    }

    #[test]
    fn users_that_no_snapshot_could_hold_are_refused() {
        let state = &mut State::default();
        let half = format!("~{}", "k".repeat(MAX_SHARED_BYTES / 2));
        make(state, edit(Scope::Begin { after: 0 }, &[("a", Some(&half))], Some("yes"))).unwrap();
        assert!(make(state, edit(Scope::Amend, &[("b", Some(&half))], None)).is_err());
        assert!(make(state, edit(Scope::AllUsers, &[("b", Some(&half))], None)).is_ok());
    }
}
