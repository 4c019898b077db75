//! The users of several groups. Each group changes them in its own log, and the groups merge each other's *copies*.
//!
//! Of two records of a user the one with the later life counts, then the one with more revisions, then the one whose rules
//! sort last. That order is total, so groups agree whichever copies they merge in whichever order, and no group is needed
//! by the others.
//!
//! * N15 A deletion outranks every change of the user that it deletes, and its stamp stays. So no copy brings that user
//!   back: not one of a group that was down, of a backup, or of a group that has changed it meanwhile.
//!
//! A change that takes something away counts as many revisions. So it outranks the changes that another group has made
//! meanwhile, unless those revoke as much. The two records are then joined (`revocations.rs`), and the result outranks
//! both.

use super::rules::Part;
use super::{Edit, SWITCH, Scope, State, User, UsersAndSettings, Word, revocations, roles, rules};
use sha2::{Digest, Sha256};
use std::collections::BTreeSet;
use std::ops::Bound::{Excluded, Unbounded};

/// Far above any real counter, and far from an overflow.
const MAX_COUNTER: u64 = 1 << 48;
/// The revisions that a change counts as, if it revokes a login, and if it may take a right away.
const REVOKES_LOGIN: u64 = 1 << 20;
const REVOKES_RIGHT: u64 = 1 << 10;
const DEFAULT: &[u8] = b"default";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stamp {
    /// Counts the creations and deletions of this name, so it is odd while the user exists.
    pub life: u64,
    /// Grows with each change in this life.
    pub revision: u64,
    /// The last version in which this group took the record from a copy. It means nothing to other groups.
    pub copied: u64,
}

type Rank<'r> = (u64, u64, Option<&'r Vec<Word>>);

fn rank<'r>(stamp: Option<&Stamp>, user: Option<&'r User>) -> Rank<'r> {
    stamp.map_or((0, 0, None), |stamp| (stamp.life, stamp.revision, user.map(|user| &user.rules)))
}

/// The revisions that a change of a user's rules counts as. Both are [`rules::shortest`].
fn weight(before: &[Word], after: &[Word]) -> u64 {
    match revocations::narrowed(before, after)[..] {
        [] => 1,
        ref parts if parts.contains(&Part::Switch) || parts.contains(&Part::Passwords) => REVOKES_LOGIN,
        _ => REVOKES_RIGHT,
    }
}

impl UsersAndSettings {
    fn rank(&self, name: &[u8]) -> Rank<'_> {
        rank(self.stamps.get(name), self.users.get(name).and_then(Option::as_ref))
    }
}

impl Edit {
    /// Merges a copy. If it has [`Scope::AllUsers`], a group that lacks the deployment's users takes them for its own.
    pub fn of_copy(scope: Scope, deployment: &str, copy: UsersAndSettings) -> Edit {
        Edit {
            scope,
            items: UsersAndSettings { deployment: Some(deployment.into()), ..copy },
            checked_rights: None,
        }
    }

    /// Makes this group's users those of the deployment.
    pub fn founding(deployment: &str) -> Edit {
        Edit::of_copy(Scope::Begin { after: 0 }, deployment, UsersAndSettings::default())
    }
}

impl State {
    pub fn has_users_of(&self, deployment: &str) -> bool {
        self.deployment.as_deref() == Some(deployment)
    }

    /// Whether this group has taken the deployment's users, or a change of `default`, from a copy.
    pub fn has_users_of_another_group(&self) -> bool {
        self.stamps.get(DEFAULT).is_some_and(|stamp| stamp.copied > 0)
    }

    /// Whether the last change of this name has created a role whose name was used before.
    pub fn is_recreated_role(&self, name: &[u8]) -> bool {
        let is_recreated = |stamp: &Stamp| stamp.life > 1 && stamp.revision == 0;
        roles::role_of(name).is_some()
            && self.users.contains_key(name)
            && self.stamps.get(name).is_some_and(is_recreated)
    }

    fn rank(&self, name: &[u8]) -> Rank<'_> {
        rank(self.stamps.get(name), self.users.get(name))
    }

    /// The names with a stamp that sort after `name`. None is empty.
    pub fn names_after<'s>(&'s self, name: &[u8]) -> impl Iterator<Item = &'s Word> {
        self.stamps.range::<[u8], _>((Excluded(name), Unbounded)).map(|(name, _)| name)
    }

    /// The records of these names, be they unknown.
    pub fn copy<'n>(&self, names: impl IntoIterator<Item = &'n Word>) -> UsersAndSettings {
        let mut copy = UsersAndSettings::default();
        for name in names {
            copy.stamps.insert(name.clone(), self.stamps.get(name).copied().unwrap_or_default());
            copy.users.extend(self.users.get(name).map(|user| (name.clone(), Some(user.clone()))));
        }
        copy
    }

    pub fn is_ahead_of(&self, copy: &UsersAndSettings, name: &[u8]) -> bool {
        self.rank(name) > copy.rank(name)
    }

    pub fn is_behind(&self, copy: &UsersAndSettings, name: &[u8]) -> bool {
        self.rank(name) < copy.rank(name) || self.joined(copy, name).is_some()
    }

    /// The revision and rules of a user whose outranked record, be it this group's or the copy's, has a revocation that
    /// the other lacks.
    fn joined(&self, copy: &UsersAndSettings, name: &[u8]) -> Option<(u64, Vec<Word>)> {
        let (own, theirs) = (self.rank(name), copy.rank(name));
        let ((_, revision, winner), (.., outranked)) = (own.max(theirs), own.min(theirs));
        let rules = revocations::join(winner.filter(|_| own.0 == theirs.0)?, outranked?)?;
        Some((revision + 1, rules))
    }

    pub(super) fn digest_of(&self, names: &BTreeSet<&Word>) -> u64 {
        names.iter().filter(|name| self.stamps.contains_key(**name)).fold(0, |sum, name| {
            let (life, revision, rules) = self.rank(name);
            let mut hash =
                Sha256::new().chain_update(life.to_le_bytes()).chain_update(revision.to_le_bytes());
            for word in rules.into_iter().flatten().chain([*name]) {
                hash = hash.chain_update((word.len() as u64).to_le_bytes()).chain_update(word);
            }
            sum ^ u64::from_le_bytes(hash.finalize()[..8].try_into().expect("eight bytes"))
        })
    }

    /// Stamps the users that an administrator changes in this group.
    pub(super) fn stamp(&self, items: &mut UsersAndSettings) {
        for (name, user) in items.users.iter_mut().filter(|_| self.deployment.is_some()) {
            let before = self.stamps.get(name).copied().unwrap_or_default();
            let stamp = match (self.users.get(name), user) {
                (Some(former), Some(user)) => {
                    user.rules = revocations::changed(&former.rules, before.revision, &user.rules);
                    Stamp { revision: before.revision + weight(&former.rules, &user.rules), ..before }
                }
                (None, None) => Stamp { revision: before.revision + 1, ..before },
                _ => Stamp { life: before.life + 1, revision: 0, ..before },
            };
            items.stamps.insert(name.clone(), stamp);
        }
    }

    /// The items of the change that merges `copy`, and whether they are the whole state.
    pub(super) fn merge(
        &self,
        scope: Scope,
        copy: &UsersAndSettings,
    ) -> Result<(bool, UsersAndSettings), String> {
        let (is_first, version) = (self.deployment != copy.deployment, self.version + 1);
        let first = || UsersAndSettings {
            deployment: copy.deployment.clone(),
            settings: self.settings.clone(),
            ..UsersAndSettings::default()
        };
        let mut items = match scope {
            _ if !self.is_on() => return Err(format!("{SWITCH} was turned off meanwhile")),
            _ if !is_first => UsersAndSettings::default(),
            Scope::Begin { .. } => {
                let stamps =
                    self.users.keys().map(|name| (name.clone(), Stamp { life: 1, ..Stamp::default() }));
                return Ok((
                    true,
                    UsersAndSettings { users: self.whole().items.users, stamps: stamps.collect(), ..first() },
                ));
            }
            Scope::AllUsers if copy.stamps.contains_key(DEFAULT) => first(),
            _ => return Err("this group needs all users of the deployment first".into()),
        };
        for name in copy.stamps.keys().filter(|name| is_first || self.is_behind(copy, name)) {
            let (life, revision, rules) = copy.rank(name);
            rules::check(name, rules.map_or(&[], Vec::as_slice))?;
            if (life % 2 == 1) != rules.is_some()
                || life.max(revision) > MAX_COUNTER
                || name == DEFAULT && life != 1
            {
                return Err(format!(
                    "the copy of the user '{}' is malformed",
                    name[..name.len().min(64)].escape_ascii()
                ));
            }
            let same = self.users.get(name).filter(|_| is_first || self.rank(name).0 == life);
            let (revision, rules) = match self.joined(copy, name).filter(|_| !is_first) {
                Some((revision, rules)) => (revision, Some(rules)),
                None => (revision, rules.cloned()),
            };
            let user = rules.map(|rules| User { born: same.map_or(version, |it| it.born), rules });
            items.users.insert(name.clone(), user);
            items.stamps.insert(name.clone(), Stamp { life, revision, copied: version });
        }
        Ok((is_first, items))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn all_of(state: &State) -> Edit {
        Edit::of_copy(Scope::AllUsers, "d", state.copy(state.names_after(b"")))
    }

    fn groups() -> [State; 3] {
        let mut groups = ["a", "b", "c"].map(State::sample);
        groups[0].make(Edit::founding("d")).unwrap();
        let copy = all_of(&groups[0]);
        groups.iter_mut().for_each(|group| group.make(copy.clone()).unwrap());
        groups
    }

    #[test]
    fn a_joiner_drops_its_own_users_and_a_user_that_is_made_again_is_another() {
        let [mut first, mut second, _] = groups();
        assert_eq!(Vec::from_iter(second.users.keys()), [&b"a"[..], DEFAULT]);
        let checked_rights = second.checked_rights(b"a").unwrap();
        for (rules, holds) in [(&[Some("on")][..], true), (&[None, Some("on")], false)] {
            rules.iter().for_each(|rule| first.set("a", *rule));
            second.make(all_of(&first)).unwrap();
            assert_eq!((second.honours(&checked_rights), second.digest), (holds, first.digest));
        }
    }

    #[test]
    fn revocation_outranks_the_changes_that_another_group_has_made_meanwhile() {
        for (revocation, others) in [
            ("!1", ["+set", "-get", "#2"]),
            ("off", ["+set", "-get", "#2"]),
            ("-get", ["+set", "~b", "#2"]),
            ("resetkeys", ["+set", "~b", "#2"]),
        ] {
            let [mut first, mut second, _] = groups();
            ["on", "#1", "~a", "+@read"].iter().for_each(|rule| first.set("a", Some(rule)));
            second.make(all_of(&first)).unwrap();
            first.set("a", Some(revocation));
            others.iter().for_each(|rule| second.set("a", Some(rule)));
            assert!(first.rank(b"a") > second.rank(b"a"), "{revocation}");
            second.make(all_of(&first)).unwrap();
            let is_joined = others.contains(&"-get");
            assert_eq!(second.rank(b"a") == first.rank(b"a"), !is_joined, "{revocation}");
        }
    }

    /// Lets the groups exchange their users until they agree, and returns the sorted rules of the user `a`.
    fn agreed(groups: &mut [State]) -> Vec<String> {
        for _ in 0..4 {
            for copy in Vec::from_iter(groups.iter().map(all_of)) {
                groups.iter_mut().for_each(|group| group.make(copy.clone()).unwrap());
            }
        }
        assert!(
            groups.iter().all(|it| (it.rank(b"a"), it.digest) == (groups[0].rank(b"a"), groups[0].digest))
        );
        let rules = groups[0].rank(b"a").2.map_or(&[][..], |record| revocations::rules_of(record));
        rules.iter().map(|rule| rule.escape_ascii().to_string()).collect()
    }

    fn change(group: &mut State, rules: &str) {
        rules.split_whitespace().for_each(|rule| group.set("a", Some(rule)));
    }

    #[test]
    fn what_either_of_two_groups_has_revoked_stays_revoked() {
        for (before, one, other, expected) in [
            ("on #1 #2 #3", "!1", "!2", "on #3"),
            ("on #1 #2", "!1", "!2", "on"),
            ("on #1", "#2 !1", "#3 !1", "on #2 #3"),
            ("on #1 #2", "!1", "nopass", "on"),
            ("on nopass +get", "#1", "-get off on", "on #1 -get"),
            ("on #1 +get", "#2 !1", "-get", "on #2 -get"),
            ("on #1 #2", "off", "!1 !2 #3", "#3"),
            ("+get +set +del", "-get", "-set", "+del -get -set"),
            ("+@all -@admin +info", "-get", "-set +del", "+@all -@admin +info -get -set"),
            ("+@all", "-get", "-@all +get +set", "+set -get"),
            ("-get +@read +set", "-get", "-set", "+@read -get -set"),
            ("~a ~b ~c", "resetkeys ~a ~b", "~d resetkeys ~b ~c", "~b"),
            ("allkeys allchannels", "resetkeys ~a", "resetchannels &b", "&b ~a"),
            ("(+get) (+set) +del", "clearselectors (+get)", "-del", "(+get) -del"),
            ("+get", "-get", &"+set ".repeat(1100), "-get"),
            ("on +get", "db=1", "off", "+get db=1"),
            ("on +get", "db=1", "db=2", "on"),
        ] {
            let mut groups = groups();
            change(&mut groups[0], &format!("reset {before}"));
            agreed(&mut groups);
            change(&mut groups[0], one);
            change(&mut groups[1], other);
            let (mut rules, mut expected) = (agreed(&mut groups), Vec::from_iter(expected.split(' ')));
            rules.sort();
            expected.sort_unstable();
            assert_eq!(rules, expected, "{before}: {one} beside {other}");
        }
    }

    #[test]
    fn what_is_given_again_after_a_revocation_stays_whatever_a_stale_group_has() {
        let mut groups = groups();
        change(&mut groups[0], "reset");
        for round in 0..40 {
            change(&mut groups[round % 2], "on off -get");
            agreed(&mut groups[..if round % 3 == 0 { 3 } else { 2 }]);
            change(&mut groups[1 - round % 2], "on +get");
            assert_eq!(agreed(&mut groups[..2]), ["on", "+get"], "round {round}");
        }
    }

    #[test]
    fn revocation_outlasts_more_revocations_of_another_group_than_a_record_lists() {
        let mut groups = groups();
        change(&mut groups[0], "reset on #0 #kept +get +set");
        agreed(&mut groups);
        change(&mut groups[0], "-get");
        change(&mut groups[1], "-set");
        (1..40).for_each(|number| change(&mut groups[1], &format!("#{number} !{}", number - 1)));
        let mut rules = agreed(&mut groups);
        rules.sort();
        assert_eq!(rules, ["#39", "#kept", "-get", "-set", "on"]);
    }

    /// The last release gives the user `a` these rules, and no list of revocations.
    fn change_as_last_release(group: &mut State, rules: &str) {
        let mut edit = all_of(group);
        let rules = rules.split(' ').map(Word::from).collect();
        edit.items.users.insert(b"a".into(), Some(User { born: 1, rules }));
        edit.items.stamps.get_mut(&b"a"[..]).unwrap().revision += 1;
        group.make(edit).unwrap();
    }

    #[test]
    fn change_by_the_last_release_is_taken_as_it_is() {
        let mut groups = groups();
        change(&mut groups[0], "reset on off");
        change_as_last_release(&mut groups[0], "on");
        assert_eq!(agreed(&mut groups), ["on"]);
    }

    #[test]
    fn stale_group_brings_back_nothing_that_the_last_release_has_revoked() {
        let mut groups = groups();
        change(&mut groups[0], "reset on #1 #2 +get +set +del !1 -del");
        agreed(&mut groups);
        change_as_last_release(&mut groups[0], "on #3 +get -del");
        change(&mut groups[0], "#4");
        let mut rules = agreed(&mut groups);
        rules.sort();
        assert_eq!(rules, ["#3", "#4", "+get", "-del", "on"]);
    }

    #[test]
    fn a_malformed_or_partial_copy_is_refused() {
        let [mut first, ..] = groups();
        for (name, life) in [("default", 2), ("a", 3), ("a", u64::MAX - 1), ("", 2)] {
            let stamps = [(name.into(), Stamp { life, ..Stamp::default() })].into();
            assert!(
                first
                    .make(Edit::of_copy(
                        Scope::Amend,
                        "d",
                        UsersAndSettings { stamps, ..UsersAndSettings::default() }
                    ))
                    .is_err()
            );
        }
        assert!(State::sample("b").make(Edit { scope: Scope::Amend, ..all_of(&first) }).is_err());
    }

    proptest! {
        /// Any group removes any of the passwords and commands, and a copy may be of any age.
        #[test]
        fn groups_agree_and_no_revocation_is_lost(steps in proptest::collection::vec((0..3usize, 0..3, 0..40usize), 0..40)) {
            let (mut groups, mut copies, mut revoked) = (groups(), Vec::new(), Vec::new());
            (0..8).for_each(|number| change(&mut groups[0], &format!("#{number} +c{number}")));
            agreed(&mut groups);
            for (at, kind, pick) in steps {
                copies.push(all_of(&groups[at]));
                match [("!", "#"), ("-c", "+c")].get(kind as usize) {
                    Some((takes, gives)) => {
                        change(&mut groups[at], &format!("{takes}{}", pick % 7));
                        revoked.push(format!("{gives}{}", pick % 7));
                    }
                    None => groups[at].make(copies[pick % copies.len()].clone()).unwrap(),
                }
            }
            let rules = agreed(&mut groups);
            prop_assert!(rules.iter().all(|rule| !revoked.contains(rule)), "{rules:?}");
            prop_assert!(["#7", "+c7"].iter().all(|kept| rules.iter().any(|rule| rule == kept)), "{rules:?}");
        }

        /// Each change adds a password of its own, and a copy may be of any age.
        #[test]
        fn groups_agree_and_no_deleted_password_returns(steps in proptest::collection::vec((0..3usize, 0..4, any::<usize>()), 0..24)) {
            let (mut groups, mut copies, mut deleted) = (groups(), Vec::new(), Vec::new());
            for (number, (at, kind, pick)) in steps.into_iter().enumerate() {
                copies.push(all_of(&groups[at]));
                match kind {
                    0 => {
                        deleted.extend(groups[at].rank(b"a").2.into_iter().flat_map(|it| revocations::rules_of(it)).cloned());
                        groups[at].set("a", None);
                    }
                    1 => groups[at].make(copies[pick % copies.len()].clone()).unwrap(),
                    _ => groups[at].set("a", Some(&format!("#{number}"))),
                }
            }
            for copy in groups.each_ref().map(all_of) {
                groups.iter_mut().for_each(|group| group.make(copy.clone()).unwrap());
            }
            prop_assert!(groups.iter().all(|it| (it.rank(b"a"), it.digest) == (groups[0].rank(b"a"), groups[0].digest)));
            prop_assert!(groups[0].rank(b"a").2.into_iter().flatten().all(|rule| !deleted.contains(rule)), "N15");
        }
    }
}
