//! `CLIENT KILL USER` for a shared user, which closes that user's connections at all members and gateways.
//!
//! The command gives the user a new `born`, and each server closes the user's connections when it sees that. A server
//! that lags still has such connections. So it names the `born` that it knows when it forwards their commands, and the
//! leader refuses an earlier one.

use redisraft_model::shared_config::{Change, Word};
use redisraft_net::ForwardedSession;
use std::collections::BTreeMap;

pub const OUTDATED: &str = "NOPERM the connections of this user were closed: log in again";
pub const ONLY_HERE: &str = "the user's connections are closed only at this server";
pub const BY_FORMER_LEADER: &str = "the user's connections are closed at this node, but may be open at others, as a \
                                    leader of release 0.6.0 cannot close those: send the command again after the upgrade";

/// A `CLIENT KILL` that chooses its clients by their user alone. Other filters are about one server's connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Kill<'w> {
    pub user: &'w [u8],
    pub skips_caller: bool,
}

impl<'w> Kill<'w> {
    pub fn parse(words: &[&'w [u8]]) -> Option<Kill<'w>> {
        let is = |word: &[u8], wanted: &str| word.eq_ignore_ascii_case(wanted.as_bytes());
        let [name, verb, filters @ ..] = words else { return None };
        let (pairs, []) = filters.as_chunks::<2>() else { return None };
        if !is(name, "client") || !is(verb, "kill") {
            return None;
        }
        let (mut user, mut skips_caller) = (None, true);
        for [filter, value] in pairs {
            match is(filter, "skipme") {
                true if is(value, "yes") || is(value, "no") => skips_caller = is(value, "yes"),
                false if is(filter, "user") => user = Some(*value),
                _ => return None,
            }
        }
        Some(Kill { user: user?, skips_caller })
    }
}

/// The `born` of each shared user at this server, also as the word by which a forwarded session names that user.
#[derive(Default)]
pub struct Births(BTreeMap<Word, (u64, Word)>);

impl Births {
    /// Returns the users whose connections end with this change, although they exist afterwards.
    pub fn apply(&mut self, change: &Change, is_own_user: impl Fn(&[u8]) -> bool) -> Vec<Word> {
        if change.is_whole {
            self.0.retain(|name, _| change.items.users.contains_key(name));
        }
        let mut renewed = Vec::new();
        for (name, user) in change.items.users.iter().filter(|(name, _)| !is_own_user(name)) {
            let Some(born) = user.as_ref().map(|user| user.born) else {
                self.0.remove(name);
                continue;
            };
            let word = [name, &[ForwardedSession::BORN][..], born.to_string().as_bytes()].concat();
            if self.0.insert(name.clone(), (born, word)).is_some_and(|(former, _)| former != born) {
                renewed.push(name.clone());
            }
        }
        renewed
    }

    /// The [`ForwardedSession::user`] for a client of this user.
    #[inline]
    pub fn name_for_leader(&self, name: &[u8]) -> Word {
        self.0.get(name).map_or(name, |(_, word)| word).to_vec()
    }

    /// Whether the sender has yet to learn that the connections of the session's user have ended.
    pub fn is_outdated(&self, forwarded_session: &ForwardedSession) -> bool {
        let own = forwarded_session.acl_user().and_then(|name| self.0.get(name));
        own.zip(forwarded_session.split_born().1).is_some_and(|((own, _), theirs)| theirs < *own)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use redisraft_model::shared_config::{Edit, State};

    #[test]
    fn only_a_kill_by_the_user_alone_is_for_all_servers() {
        for (line, skips_caller) in [
            ("client kill user a", Some(true)),
            ("CLIENT KILL SKIPME no USER a", Some(false)),
            ("CLIENT KILL USER a SKIPME perhaps", None),
            ("CLIENT KILL USER a ID 7", None),
            ("CLIENT KILL USER a SKIPME", None),
            ("CLIENT KILL SKIPME yes", None),
            ("CLIENT LIST USER a", None),
        ] {
            let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
            assert_eq!(
                Kill::parse(&words),
                skips_caller.map(|skips_caller| Kill { user: b"a", skips_caller })
            );
        }
    }

    #[test]
    fn session_from_before_a_kill_is_outdated() {
        let (mut state, mut births) = (State::sample("ann"), Births::default());
        let sessions = |births: &Births| {
            let user = births.name_for_leader(b"ann");
            [
                ForwardedSession::publisher_for(&user),
                ForwardedSession { user, ..ForwardedSession::publisher() },
            ]
        };
        assert!(births.apply(&state.whole(), |_| false).is_empty());
        let before = sessions(&births);
        state.make(Edit::killing(b"ann")).unwrap();
        assert_eq!(births.apply(&state.whole(), |_| false), [b"ann"]);
        assert!(before.iter().all(|it| births.is_outdated(it)));
        assert!(!sessions(&births).iter().any(|it| births.is_outdated(it)));
    }
}
