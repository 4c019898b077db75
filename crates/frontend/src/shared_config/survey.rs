//! Decides when the server's own users and settings are read, and keeps the values that are compared among nodes.

use super::{AclScan, Local};
use crate::keyspace::Commands;
use redisraft_model::server::version::Server as Release;
use redisraft_model::settings::overrides::OVERRIDES;
use redisraft_model::shared_config::profile::{BEING_READ, COMPARED, USERS, Values};
use redisraft_model::shared_config::{Edit, SETTINGS, Word};
use std::collections::BTreeSet;

/// Reading takes at most one part in this many of the main thread's time.
const RESTS: u64 = 4;
/// The users that are read at once: at the start of a scan, and later. Redis 7.0 needs 0.4 ms for each.
const FIRST_STEP: usize = 128;
const STEP: usize = 8;

/// What a survey asks of the server besides commands.
pub trait Circumstances: Commands {
    fn is_paused(&self) -> bool;
    fn is_in_transaction(&self, client: u64) -> bool;
    fn release(&self) -> Option<Release>;
    fn new_acl_scan(&self) -> AclScan;
}

#[derive(Default)]
pub struct Survey {
    /// `None` while users are shared.
    acl_scan: Option<AclScan>,
    /// The raft thread waits for the server's users.
    pub must_describe: bool,
    values_of_users: Values,
    values_of_settings: Values,
    /// The server has changed all users, some users or its settings by itself, or is about to.
    are_users_stale: bool,
    stale_users: BTreeSet<Word>,
    are_settings_stale: bool,
    /// Clients with such a change in their transaction.
    queuing: BTreeSet<u64>,
    rests_until_us: u64,
}

impl Survey {
    /// This node was removed.
    pub fn start_over(&mut self) {
        (self.must_describe, self.are_users_stale) = (false, true);
    }

    /// The server is left a command [about users](super::is_about_users). `queuing` is its client, if that is in `MULTI`.
    pub fn note_command(&mut self, words: &[&[u8]], queuing: Option<u64>) {
        let names = super::commands::named_by(words);
        self.are_users_stale |= names.is_empty();
        self.stale_users.extend(names);
        self.queuing.extend(queuing);
    }

    pub fn note_setting(&mut self, name: &str) {
        self.are_settings_stale |= SETTINGS.contains(&name) || COMPARED.contains(&name) || name == OVERRIDES;
        self.stale_users.extend((name == "requirepass").then(|| b"default".to_vec()));
    }

    fn is_counting(&self) -> bool {
        self.acl_scan.as_ref().is_some_and(|acl_scan| !acl_scan.is_complete())
    }

    pub fn is_due(&self, now_us: u64) -> bool {
        let is_stale = self.are_users_stale || self.are_settings_stale || !self.stale_users.is_empty();
        (is_stale || self.is_counting()) && now_us >= self.rests_until_us
    }

    /// Ends one step of the ACL scan. Returns the pause before the next step, or `None` if all users are read.
    pub fn rest(&mut self, began_us: u64, now_us: u64) -> Option<u64> {
        let rest_us = (now_us - began_us) * (RESTS - 1);
        (self.are_settings_stale, self.rests_until_us) = (false, now_us + rest_us);
        self.is_counting().then_some(rest_us)
    }

    /// Reads the settings, and some of the users that may have changed. Returns the description that the raft thread
    /// waits for, once it is complete.
    pub fn read(&mut self, server: &impl Circumstances, local: &Local) -> Option<Edit> {
        self.acl_scan = (!local.state().is_on()).then(|| self.count(server));
        self.queuing.retain(|client| server.is_in_transaction(*client));
        // Otherwise the command that changes them may not have run yet.
        if !server.is_paused() && self.queuing.is_empty() {
            (self.are_users_stale, self.stale_users) = Default::default();
        }
        self.values_of_settings = local.values_of_settings(server);
        if self.is_counting() {
            return None;
        }
        let own = self.acl_scan.as_ref().map(|acl_scan| acl_scan.values(server.release()));
        self.values_of_users = own.unwrap_or_else(|| local.values_of_shared_users());
        std::mem::take(&mut self.must_describe).then(|| local.describe(server, self.acl_scan.as_ref()))
    }

    /// Runs the next step of the ACL scan, or begins a new scan.
    fn count(&mut self, server: &impl Circumstances) -> AclScan {
        let (mut acl_scan, step) = match self.acl_scan.take().filter(|_| !self.are_users_stale) {
            Some(acl_scan) => (acl_scan, STEP),
            None => {
                self.values_of_users = [(USERS.into(), BEING_READ.into())].into();
                (server.new_acl_scan(), FIRST_STEP)
            }
        };
        acl_scan.mark_stale(server, self.stale_users.clone());
        acl_scan.read(server, step);
        acl_scan
    }

    /// The rules of a shared user. Without sharing: the rules of one of the server's own users, if they have been read.
    pub fn rules_of(&self, local: &Local, user: &[u8]) -> Option<Vec<Word>> {
        match local.state().is_on() {
            true => {
                local.state().users.get(user).filter(|_| !local.is_own_user(user)).map(|it| it.rules.clone())
            }
            false => self.acl_scan.as_ref()?.known_rules(user).cloned(),
        }
    }

    pub fn values(&self) -> Values {
        self.values_of_users.clone().into_iter().chain(self.values_of_settings.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use redisraft_resp::Reply;

    /// It has one user more than the first step reads. The number is that of a client in a transaction.
    struct Crowded(u64);

    impl Commands for Crowded {
        fn call(&self, _: u32, words: &[&[u8]]) -> Result<Reply, String> {
            Ok(Reply::Array(match words[1] {
                b"GETUSER" => ["flags", "on"].map(|word| Reply::Bulk(word.into())).into(),
                _ => (0..=FIRST_STEP).map(|user| Reply::Bulk(user.to_string().into())).collect(),
            }))
        }
    }

    impl Circumstances for Crowded {
        fn is_paused(&self) -> bool {
            false
        }

        fn is_in_transaction(&self, client: u64) -> bool {
            client == self.0
        }

        fn release(&self) -> Option<Release> {
            None
        }

        fn new_acl_scan(&self) -> AclScan {
            AclScan::new(self, &[], &[])
        }
    }

    #[test]
    fn users_are_read_with_rests_and_again_until_their_change_has_run() {
        let (mut survey, local) = (Survey { must_describe: true, ..Survey::default() }, Local::new(&[], ""));
        assert_eq!((survey.read(&Crowded(0), &local), &survey.values()[USERS][..]), (None, BEING_READ));
        assert_eq!((survey.rest(0, 10), survey.is_due(39), survey.is_due(40)), (Some(30), false, true));
        assert_eq!(survey.read(&Crowded(0), &local).unwrap().items.users.len(), FIRST_STEP + 1);
        survey.note_command(&[b"ACL", b"DELUSER", b"1"], Some(7));
        for (queuing, is_due) in [(7, true), (0, false)] {
            assert_eq!((survey.read(&Crowded(queuing), &local), survey.is_due(40)), (None, is_due));
        }
    }
}
