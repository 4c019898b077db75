//! Brings the local server to the shared configuration, tries changes on it, and describes it.
//!
//! A server that refuses a user's rules gets that user without any right: leaving a rule out might grant too much.

use super::file_users::Amendments;
use super::{AclScan, user_names};
use crate::keyspace::Commands;
use redisraft_model::bridge::Answer;
use redisraft_model::settings::overrides::{self, OVERRIDES};
use redisraft_model::settings::{Setting, Settings};
use redisraft_model::shared_config::profile::{
    AS_SHARED, COMPARED, NOT_AS_SHARED, OVERRIDDEN, USERS, Values,
};
use redisraft_model::shared_config::{
    Change, CheckedRights, Edit, ROARING, SETTINGS, SWITCH, Scope, State, UsersAndSettings, Word, roles,
    rules,
};
use redisraft_resp::Reply;
use std::collections::{BTreeMap, BTreeSet};

/// No server knows this rule. `ACL SETUSER` changes nothing unless all rules are valid, and names the first that is not.
const END_OF_TRIAL: &str = "end-of-trial";

pub struct Local {
    state: State,
    /// The rules that every user has besides its own.
    granted: &'static [&'static str],
    /// `raft.local-user`.
    own_users: BTreeSet<Word>,
    refused_users: BTreeSet<Word>,
    refused_settings: BTreeSet<String>,
    /// Users whose deletion would close a connection before its reply, each with whether it is due.
    spared: BTreeMap<Word, bool>,
}

impl Local {
    pub fn new(granted: &'static [&'static str], own_users: &str) -> Local {
        Local {
            state: State::default(),
            granted,
            own_users: own_users.split_ascii_whitespace().map(Word::from).collect(),
            refused_users: BTreeSet::new(),
            refused_settings: BTreeSet::new(),
            spared: BTreeMap::new(),
        }
    }

    pub fn state(&self) -> &State {
        &self.state
    }

    /// Whether the user has no rights here, because the server refuses its rules.
    pub fn refuses(&self, user: &[u8]) -> bool {
        self.refused_users.contains(user)
    }

    pub fn refuses_any_user(&self) -> bool {
        !self.refused_users.is_empty()
    }

    pub fn is_own_user(&self, user: &[u8]) -> bool {
        self.own_users.contains(user)
    }

    /// Until [`Local::delete_spared`], these users lose their rights instead of being deleted.
    pub fn spare(&mut self, users: Vec<Word>) {
        for name in users {
            _ = self.spared.entry(name).or_default();
        }
    }

    pub fn delete_spared(&mut self, server: &impl Commands) {
        for (name, _) in std::mem::take(&mut self.spared).into_iter().filter(|(_, is_due)| *is_due) {
            self.apply_user(server, &name, None);
        }
    }

    /// `None` for a user of this node alone.
    pub fn checked_rights(&self, user: &[u8]) -> Option<CheckedRights> {
        self.state.checked_rights(user).filter(|_| !self.is_own_user(user))
    }

    pub fn apply(&mut self, server: &impl Commands, change: &Change) {
        if !change.is_whole {
            self.apply_settings(server, &change.items.settings, false);
            let (mut gone, mut new) = (Vec::new(), Vec::new());
            for (name, user) in &change.items.users {
                match (self.state.users.get(name), user) {
                    (None, Some(_)) => new.push(name.clone()),
                    (Some(old), Some(user)) if old.born == user.born => {}
                    // It is deleted or killed, or another group has deleted it and made one of that name.
                    _ => gone.push(name.clone()),
                }
            }
            let mut state = std::mem::take(&mut self.state);
            state.apply(change);
            self.apply_users(server, &state, &gone, &new, change.items.users.keys().collect());
            return self.state = state;
        }
        let before = std::mem::take(&mut self.state);
        self.state.apply(change);
        match (before.is_on(), self.state.is_on()) {
            (false, true) => log::info!("users and settings are those of the cluster ({SWITCH})"),
            (true, false) => log::info!("users and settings are this node's own from now on ({SWITCH})"),
            _ => {}
        }
        self.apply_all(server, &before);
    }

    /// Undoes whatever has changed the server behind the cluster's back.
    pub fn enforce(&mut self, server: &impl Commands) {
        self.apply_all(server, &State::default());
    }

    /// Gives the server these changes of shared users ahead of the log.
    pub fn preview(&mut self, server: &impl Commands, amendments: Amendments) {
        for (name, added) in amendments {
            let rules = self
                .state
                .users
                .get(&name)
                .zip(added)
                .map(|(user, added)| self.state.with_existing_roles(&[&user.rules[..], &added].concat()));
            self.apply_user(server, &name, rules.as_deref());
        }
    }

    /// The server is known to have `before`.
    fn apply_all(&mut self, server: &impl Commands, before: &State) {
        let state = std::mem::take(&mut self.state);
        if state.settings != before.settings {
            self.refused_settings.clear();
            self.apply_settings(server, &state.settings, !before.is_on());
        }
        if state.is_on() {
            let is_gone = |name: &Word| match (state.users.get(name), before.users.get(name)) {
                (Some(user), Some(former)) => user.born != former.born,
                (user, _) => user.is_none(),
            };
            let gone = Vec::from_iter(user_names(server).into_iter().filter(is_gone));
            for name in gone.iter().filter(|name| !before.is_on() && !self.is_own_user(name)) {
                log::warn!("the {} is deleted here, as the cluster has none", shown(name));
            }
            let changed = state.users.iter().filter(|(name, user)| before.users.get(*name) != Some(user));
            let new =
                Vec::from_iter(state.users.keys().filter(|name| !before.users.contains_key(*name)).cloned());
            self.apply_users(server, &state, &gone, &new, changed.map(|(name, _)| name).collect());
        }
        self.refused_users.retain(|name| state.users.contains_key(name));
        self.state = state;
    }

    /// Deletes those that are `gone`, and gives those that have `changed` their rules in `state`. A server takes a user only after
    /// its roles, and deletes a role only if no user has it.
    fn apply_users<'s>(
        &mut self,
        server: &impl Commands,
        state: &'s State,
        gone: &[Word],
        new: &[Word],
        mut changed: BTreeSet<&'s Word>,
    ) {
        let is_role = |name: &&Word| roles::role_of(name).is_some();
        let come_or_gone = BTreeSet::from_iter(gone.iter().chain(new).filter(is_role));
        if !come_or_gone.is_empty() {
            let holders = state
                .users
                .iter()
                .filter(|(_, user)| roles::held_by(&user.rules).any(|it| come_or_gone.contains(&it)));
            changed.extend(holders.map(|(name, _)| name));
        }
        // The caller closes the connections of a user that is born again (`kills.rs`).
        for name in gone.iter().filter(|name| !is_role(name) && !state.users.contains_key(*name)) {
            self.apply_user(server, name, None);
        }
        let (of_roles, of_users): (Vec<_>, Vec<_>) = changed.into_iter().partition(is_role);
        for (name, user) in
            of_roles.into_iter().chain(of_users).filter_map(|name| state.users.get_key_value(name))
        {
            self.apply_user(server, name, Some(&state.with_existing_roles(&user.rules)));
        }
        for name in gone.iter().filter(is_role).filter(|name| !state.users.contains_key(*name)) {
            self.apply_user(server, name, None);
        }
    }

    fn apply_user(&mut self, server: &impl Commands, name: &[u8], rules: Option<&[Word]>) {
        self.refused_users.remove(name);
        if self.is_own_user(name) {
            return;
        }
        let delete = || match roles::role_of(name) {
            // It stays without rights if `raft.local-user` has it.
            Some(role) => {
                drop(set_user(server, name, &[], &[]).and_then(|()| run(server, &[b"ACL", b"DELROLE", role])))
            }
            None => drop(run(server, &[b"ACL", b"DELUSER", name])),
        };
        let granted = if roles::role_of(name).is_some() { &[] } else { self.granted };
        let rules = match (rules, self.spared.get_mut(name)) {
            (None, None) => return delete(),
            (None, Some(is_due)) => {
                *is_due = true;
                &[]
            }
            // No connection of the deleted user may become one of the new user.
            (Some(rules), Some(true)) => {
                self.spared.remove(name);
                delete();
                rules
            }
            (Some(rules), _) => rules,
        };
        if let Err(error) = set_user(server, name, rules, granted) {
            log::error!("the {} has no rights on this node, whose server says: {error}", shown(name));
            self.refused_users.insert(name.to_vec());
            let is_emptied = set_user(server, name, &[], granted).is_ok();
            assert!(is_emptied || roles::role_of(name).is_some(), "every server takes a user without rights");
        }
    }

    /// With `tells`, a value that gives way is logged, as it is from this server's own files.
    fn apply_settings(&mut self, server: &impl Commands, settings: &BTreeMap<String, String>, tells: bool) {
        let (mut settings, overridden) = (settings.clone(), overridden(server));
        for (name, value) in &mut settings {
            if let Some(own) = overridden.get(name) {
                log::warn!("{name} is '{own}' on this node ({OVERRIDES}), and '{value}' in the cluster");
                value.clone_from(own);
            }
        }
        let before = read(server, settings.keys().map(String::as_str));
        let changed = settings.iter().filter(|(name, value)| before.get(*name) != Some(value));
        self.refused_settings.retain(|name| !settings.contains_key(name));
        // All at once, as some are valid only together.
        if set(server, changed.clone()).is_err() {
            for (name, value) in changed.clone() {
                if let Err(error) = set(server, [(name, value)].into_iter()) {
                    log::error!("this node lacks the cluster's {name}, as its server says: {error}");
                    self.refused_settings.insert(name.clone());
                }
            }
        }
        let told = changed.filter(|(name, _)| tells && !overridden.contains_key(*name));
        for (name, now) in read(server, told.map(|(name, _)| name.as_str())) {
            if let Some(own) = before.get(&name).filter(|own| **own != now) {
                log::warn!(
                    "{name} is '{now}' as in the cluster, not '{own}' as here before: change it by CONFIG SET"
                );
            }
        }
    }

    /// Runs a client's change of users or settings on this server alone, while that client is blocked.
    pub fn run_unshared(&self, server: &impl Commands, words: &[&[u8]]) -> Answer {
        // `ACL LOAD` may free the user of its client, which is safe only within the client's own command.
        if words[1].eq_ignore_ascii_case(b"load") {
            let reason = "this server has only now learned that users are not shared: send ACL LOAD again";
            return Answer::Refused(reason.into());
        }
        let mut words = words.to_vec();
        if words[1].eq_ignore_ascii_case(b"setuser") {
            words.extend(self.granted.iter().map(|rule| rule.as_bytes()));
        }
        match run(server, &words) {
            Ok(Reply::Integer(deleted)) => Answer::Count(deleted.unsigned_abs()),
            Ok(_) => Answer::Ok,
            Err(reason) => Answer::Refused(reason),
        }
    }

    /// Whether the server would take these items. It is left as it was.
    pub fn check(
        &self,
        server: &impl Commands,
        items: &UsersAndSettings,
        own: &Settings,
    ) -> Result<(), String> {
        for (name, user) in &items.users {
            // The leader has checked that the roles exist. This server may not have them yet.
            let rules = &State::default().with_existing_roles(user.as_ref().map_or(&[], |user| &user.rules));
            let error =
                set_user(server, name, rules, &[END_OF_TRIAL]).expect_err("no server knows the last rule");
            let is_at_end = error.contains(&format!("modifier '{END_OF_TRIAL}'"))
                && !rules
                    .iter()
                    .any(|rule| rule.split(|byte| *byte == 0).next() == Some(END_OF_TRIAL.as_bytes()));
            match items.users.len() {
                _ if is_at_end => {}
                1 => return Err(error),
                _ => return Err(format!("{}: {error}", shown(name))),
            }
        }
        // The module's own settings would take effect at once, on the other thread.
        let (mut tried, mut of_server) = (own.clone(), BTreeMap::new());
        // The new values must fit those of the cluster, which this node may have overridden.
        let shared = self.state.settings.iter().filter(|(name, _)| name.starts_with("raft."));
        for (name, value) in shared.chain(&items.settings) {
            match name.strip_prefix("raft.").and_then(Setting::find) {
                Some(setting) => {
                    let written = setting.parse(value).and_then(|value| setting.write(&mut tried, value));
                    written.map_err(|error| {
                        format!("CONFIG SET failed (possibly related to argument '{name}') - {error}")
                    })?
                }
                None => drop(of_server.insert(name.clone(), value.clone())),
            }
        }
        tried.adapt_defaults();
        tried.validate().map_err(|error| format!("CONFIG SET failed - {error}"))?;
        // The server evicts only before a command or in a later turn.
        let before = read(server, of_server.keys().map(String::as_str));
        set(server, of_server.iter())?;
        set(server, before.iter())
    }

    /// The request to share the users and settings of this server. There is no scan if they are shared already, and
    /// the request then comes too late.
    pub fn describe(&self, server: &impl Commands, acl_scan: Option<&AclScan>) -> Edit {
        let users = acl_scan
            .into_iter()
            .flat_map(AclScan::users)
            .map(|(name, rules)| (name.clone(), Some(rules.clone())));
        let mut edit = Edit::of_users(Scope::Begin { after: self.state.version }, users);
        edit.items.settings = read(server, SETTINGS.into_iter());
        // Older members and gateways lack the setting, and act as with this value.
        edit.items.settings.retain(|name, value| name != ROARING || value != "no");
        edit.items.settings.insert(SWITCH.into(), "yes".into());
        edit
    }

    /// The values that are compared with those of other nodes, except those of users.
    pub fn values_of_settings(&self, server: &impl Commands) -> Values {
        let mut values =
            read(server, COMPARED.into_iter().filter(|name| !self.state.settings.contains_key(*name)));
        let shared = COMPARED.into_iter().filter(|name| self.state.settings.contains_key(*name));
        values.extend(shared.map(|name| (name.into(), AS_SHARED.into())));
        let own = overridden(server).into_keys().filter(|name| self.state.settings.contains_key(name));
        values.extend(own.map(|name| (name, OVERRIDDEN.into())));
        values.extend(self.refused_settings.iter().map(|name| (name.clone(), NOT_AS_SHARED.into())));
        values
    }

    pub fn values_of_shared_users(&self) -> Values {
        let shared = if self.refused_users.is_empty() { AS_SHARED } else { NOT_AS_SHARED };
        // Only the name counts: all nodes may have such a user for their probes, each with its own password.
        let own = format!("'{}'", Vec::from_iter(self.own_users.iter().cloned()).join(&b' ').escape_ascii());
        [(USERS.into(), shared.into()), (format!("{USERS} of the node"), own)].into()
    }
}

/// The values that this node uses in place of the shared ones.
fn overridden(server: &impl Commands) -> BTreeMap<String, String> {
    server.setting(OVERRIDES).and_then(|text| overrides::parse(&text).ok()).unwrap_or_default()
}

pub(super) fn shown(name: &[u8]) -> String {
    let (kind, name) = roles::role_of(name).map_or(("user", name), |role| ("role", role));
    format!("{kind} '{}'", name.escape_ascii())
}

/// Returns an error without its code.
fn run(server: &impl Commands, words: &[&[u8]]) -> Result<Reply, String> {
    server.call(0, words).map_err(|error| error.trim_start_matches("ERR ").into())
}

fn set_user(server: &impl Commands, name: &[u8], rules: &[Word], last: &[&str]) -> Result<(), String> {
    let (subcommand, name, base): (_, _, &[&str]) = match roles::role_of(name) {
        Some(role) => (b"SETROLE", role, &roles::BASE),
        None => (b"SETUSER", name, &rules::BASE),
    };
    let words = [&b"ACL"[..], subcommand, name].into_iter().chain(base.iter().map(|rule| rule.as_bytes()));
    let words = words.chain(rules.iter().map(Vec::as_slice)).chain(last.iter().map(|rule| rule.as_bytes()));
    run(server, &words.collect::<Vec<_>>()).map(drop)
}

fn read<'n>(server: &impl Commands, names: impl Iterator<Item = &'n str>) -> BTreeMap<String, String> {
    names.filter_map(|name| Some((name.into(), server.setting(name)?))).collect()
}

fn set<'s>(
    server: &impl Commands,
    settings: impl Iterator<Item = (&'s String, &'s String)>,
) -> Result<(), String> {
    let mut words = vec![&b"CONFIG"[..], b"SET"];
    words.extend(settings.flat_map(|(name, value)| [name.as_bytes(), value.as_bytes()]));
    match words.len() {
        2 => Ok(()),
        _ => run(server, &words).map(drop),
    }
}
