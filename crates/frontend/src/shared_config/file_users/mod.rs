//! Carries the edits of the users in a node's files into the cluster, at that node's next start.
//!
//! The files are often older than the log, so a difference between the two says nothing. A node therefore keeps a
//! *record* of what its files have said, and proposes only what was edited since (`merge.rs`). The record also has the
//! passwords that the cluster has revoked meanwhile, so an edit that has waited long for its restart revives none.
//!
//! A node without a record, such as one that joins, proposes nothing. It logs where its files differ.

mod merge;
mod reading;
#[cfg(test)]
mod tests;

pub use merge::Amendments;
pub use reading::Reading;

use super::commands::DEFAULT;
use super::local::shown;
use merge::Edited;
use reading::{Record, part_of};
use redisraft_model::shared_config::rules::{self, Part};
use redisraft_model::shared_config::{Change, Edit, SWITCH, Scope, State, Word};
use std::collections::BTreeSet;

const PAGE: &str = "see docs/users.md#users-in-the-files";

/// The edits go in two changes, so that a rule which some server refuses holds up no revoked login.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Logins,
    Rest,
}

/// The edits that the cluster does not have yet.
struct Pending {
    edited: Edited,
    stage: Stage,
    /// What the record will say of the files afterwards.
    reading: Reading,
    /// The users that the server has been given ahead of the log.
    previewed: BTreeSet<Word>,
    logged: BTreeSet<String>,
}

#[derive(Default)]
pub struct FileUsers {
    record: Record,
    pending: Option<Pending>,
    is_unsaved: bool,
    /// The files have no record in this cluster, and have yet to be compared with its users.
    is_new: bool,
}

impl FileUsers {
    /// The server has read its files. `saved` is the record of the former process, and `state` is the end of the log.
    pub fn start(reading: Reading, saved: Option<&[u8]>, state: &State) -> FileUsers {
        let Some(mut record) = saved.filter(|_| state.is_on()).and_then(Record::decode) else {
            let mut it = FileUsers { record: Record::of(reading), ..FileUsers::default() };
            it.start_over();
            it.compare(state);
            return it;
        };
        // A user that has become local has not been removed from the files.
        record.reading.users.retain(|name, _| !reading.own_users.contains(name));
        let is_open = |rules: Option<&Vec<Word>>| {
            rules.is_some_and(|rules| rules::is_on(rules) && rules::accepts(rules, &[]))
        };
        // A server that was started without its files looks just so.
        if is_open(reading.rules_of(DEFAULT))
            && !is_open(record.reading.rules_of(DEFAULT))
            && !is_open(state.users.get(DEFAULT).map(|user| &user.rules))
        {
            log::warn!(
                "this node's files no longer give 'default' a password, so no edit of their users is taken: put the \
                 password back, or remove it from the cluster by CONFIG SET requirepass \"\""
            );
            return FileUsers { record, ..FileUsers::default() };
        }
        let Some(edited) = Edited::between(&record.reading, &reading, state) else {
            let fresh = Record::of(reading);
            return FileUsers { is_unsaved: fresh != record, record: fresh, ..FileUsers::default() };
        };
        let (previewed, logged) = Default::default();
        let pending = Some(Pending { edited, stage: Stage::Logins, reading, previewed, logged });
        FileUsers { record, pending, ..FileUsers::default() }
    }

    /// This node was removed, and its next cluster may be another.
    pub fn start_over(&mut self) {
        self.finish();
        (self.is_new, self.is_unsaved) = (true, true);
    }

    /// The files have the server's users now, because the server has saved or loaded them.
    pub fn reread(&mut self, reading: Reading) {
        match &mut self.pending {
            Some(pending) => pending.reading = reading,
            None => (self.record, self.is_unsaved) = (Record::of(reading), true),
        }
    }

    /// Notes the passwords that `change` is about to take from the users of `state`, and the parts that it replaces.
    pub fn note_revoked(&mut self, state: &State, change: &Change) {
        if change.is_whole && change.items.settings.get(SWITCH).is_none_or(|it| it != "yes") {
            return;
        }
        let names: Vec<&Word> = match change.is_whole {
            true => state.users.keys().collect(),
            false => change.items.users.keys().collect(),
        };
        for (name, before) in names.into_iter().filter_map(|name| state.users.get_key_value(name)) {
            let after = change.items.users.get(name).and_then(Option::as_ref);
            let kept = after.map_or(Vec::new(), |user| part_of(&user.rules, Part::Passwords));
            for password in part_of(&before.rules, Part::Passwords).iter().filter(|it| !kept.contains(it)) {
                self.record.revoke(name, password);
                self.is_unsaved = true;
            }
            // An edit that takes all of a part away, such as `off`, always counts.
            for (part, ..) in merge::PARTS {
                let left = part_of(&before.rules, part);
                if !left.is_empty() && after.is_some_and(|user| part_of(&user.rules, part) != left) {
                    self.record.revoke(name, &merge::whole(&left));
                    self.is_unsaved = true;
                }
            }
        }
    }

    /// Logs, once, the logins of the cluster that files without a record do not allow.
    pub fn compare(&mut self, state: &State) {
        if !state.is_on() || !std::mem::take(&mut self.is_new) {
            return;
        }
        let login = |rules: &[Word]| [Part::Switch, Part::Passwords].map(|part| part_of(rules, part));
        for (name, user) in &state.users {
            if self.record.reading.rules_of(name).is_some_and(|rules| login(rules) != login(&user.rules)) {
                log::warn!(
                    "the {} logs in as the cluster says, and not as this node's files do: {PAGE}",
                    shown(name)
                );
            }
        }
    }

    /// The rules that the server adds to users of `state` ahead of the log, or `None` to delete one. So a login that the
    /// files have revoked never works at this server, not even if it leads before the change is committed.
    pub fn preview(&mut self, state: &State) -> Amendments {
        let Some(pending) = self.pending.as_mut().filter(|_| state.is_on()) else { return Amendments::new() };
        let logins = pending.edited.merge(state, &self.record, Stage::Logins).amendments;
        let former = std::mem::replace(&mut pending.previewed, logins.keys().cloned().collect());
        former.into_iter().map(|name| (name, Some(Vec::new()))).chain(logins).collect()
    }

    pub fn has_edits(&self) -> bool {
        self.pending.is_some()
    }

    /// The next change that the cluster needs. `state` must have all that was committed before this node started.
    pub fn next_edit(&mut self, state: &State) -> Option<Edit> {
        while let Some(pending) = &mut self.pending {
            if state.is_on() {
                let merged = pending.edited.merge(state, &self.record, pending.stage);
                for conflict in merged.conflicts.into_iter().filter(|it| pending.logged.insert(it.clone())) {
                    log::warn!("{conflict}: {PAGE}");
                }
                if !merged.amendments.is_empty() {
                    // The restart of a plain server would close the connections of a login that its files have lost.
                    let ends = |name: &Word, added: &[Word]| {
                        state.users.get(name).is_some_and(|user| ends_a_login(&user.rules, added))
                    };
                    return Some(Edit::of_users(Scope::Amend, merged.amendments).also_killing(ends));
                }
            }
            self.advance();
        }
        None
    }

    /// The cluster has made the change of [`FileUsers::next_edit`].
    pub fn made(&mut self, edit: &Edit) {
        for (name, user) in &edit.items.users {
            let verb = if user.is_some() { "changed" } else { "deleted" };
            log::info!("the {} is {verb} in the cluster, as in this node's files", shown(name));
        }
        self.advance();
    }

    /// The cluster has refused that change, which is proposed again later.
    pub fn refused(&mut self, reason: &str) {
        if self.pending.as_mut().is_some_and(|pending| pending.logged.insert(reason.into())) {
            log::error!("the cluster does not have the edited users of this node's files yet: {reason}");
        }
    }

    fn advance(&mut self) {
        match &mut self.pending {
            Some(Pending { stage: stage @ Stage::Logins, .. }) => *stage = Stage::Rest,
            _ => self.finish(),
        }
    }

    fn finish(&mut self) {
        if let Some(pending) = self.pending.take() {
            (self.record, self.is_unsaved) = (Record::of(pending.reading), true);
        }
    }

    /// The record, if it has changed since it was last taken. Only a node with shared users keeps one.
    pub fn take_unsaved(&mut self, state: &State) -> Option<Vec<u8>> {
        (state.is_on() && std::mem::take(&mut self.is_unsaved)).then(|| self.record.encode())
    }
}

/// Whether a user with the rules `before` refuses, once the rules `added` follow them, a login that it has accepted.
fn ends_a_login(before: &[Word], added: &[Word]) -> bool {
    let after = [before, added].concat();
    let is_lost = |password: &Word| !rules::accepts(&after, &[password]);
    rules::is_on(before) && (!rules::is_on(&after) || part_of(before, Part::Passwords).iter().any(is_lost))
}
