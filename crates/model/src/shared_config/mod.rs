//! The shared configuration: the users and settings that belong to the cluster, as plain data. `node/shared_config/`
//! replicates it.
//!
//! A membership entry stores a [`Change`] after its list of members, and a snapshot stores the whole [`State`] there:
//!
//! ```text
//!   MEMBER ..   SHARED <version> whole|part <nonce> <number>   USER <name> <born> <rule> ..   DELUSER <name>   SETTING <name> <value>
//!   in a group (stamps.rs):   DEPLOYMENT <id>   STAMP <name> <life> <revision> <copied>
//! ```
//!
//! Membership entries suit this purpose: they are read at every start, they reach neither a server nor an external
//! replica, and no client can forge one.

mod checked_rights;
mod edit;
mod messages;
pub mod profile;
pub mod revocations;
pub mod roles;
pub mod rules;
#[cfg(any(test, feature = "samples"))]
mod sample;
mod stamps;

pub use checked_rights::CheckedRights;
pub use edit::{Decision, Edit, Scope};
pub use messages::{Asker, CheckId, FromServer, ToServer};
pub use stamps::Stamp;

use redisraft_text::number;
use std::collections::{BTreeMap, BTreeSet};

/// A name or a rule, which need not be UTF-8.
pub type Word = Vec<u8>;

/// The setting that turns sharing on. It is shared itself.
pub const SWITCH: &str = "raft.share-config";

/// Since Redis 8.12. It decides the type of a new bitmap.
pub const ROARING: &str = "bitmap-default-roaring";

/// The settings that `CONFIG SET` changes on all nodes. Every supported server has them, except [`ROARING`].
pub const SETTINGS: [&str; 22] = [
    "maxmemory",
    "maxmemory-policy",
    "maxmemory-samples",
    "notify-keyspace-events",
    "proto-max-bulk-len",
    "acl-pubsub-default",
    ROARING,
    "raft.election-timeout",
    "raft.request-timeout",
    "raft.quorum-reads",
    "raft.read-lease",
    "raft.read-lease-ms",
    "raft.follower-proxy",
    "raft.once-retention-ms",
    "raft.once-max-size",
    "raft.sentinel-name",
    "raft.sentinel-clients",
    "raft.leader-wait-ms",
    "raft.digest-interval",
    "raft.log-max-file-size",
    "raft.log-keep-size",
    SWITCH,
];

/// The last word of a joiner, without which a leader of release 0.6.0 does not let it join such a log.
pub const JOINS_SHARING: &str = "SHARING";

/// How a change begins, whatever its numbers.
pub const START: &[u8] = b"*5\r\n$6\r\nSHARED\r\n";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct User {
    /// The version that created the user, or that last killed its connections. A node that has missed that version
    /// still ends the earlier connections.
    pub born: u64,
    /// See [`rules`].
    pub rules: Vec<Word>,
}

/// Users and settings with their new values.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UsersAndSettings {
    /// `None` deletes the user.
    pub users: BTreeMap<Word, Option<User>>,
    pub settings: BTreeMap<String, String>,
    pub deployment: Option<String>,
    pub stamps: BTreeMap<Word, Stamp>,
}

/// Names a request. The nonce differs for each process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EditId {
    pub nonce: u64,
    pub number: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Change {
    /// Changes are numbered from 1, without gaps.
    pub version: u64,
    /// What is not among the items is dropped.
    pub is_whole: bool,
    pub request: EditId,
    pub items: UsersAndSettings,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct State {
    /// 0 if the cluster has never shared anything.
    pub version: u64,
    pub users: BTreeMap<Word, User>,
    pub settings: BTreeMap<String, String>,
    /// The deployment whose groups have these users in common.
    pub deployment: Option<String>,
    /// Invariant: with a deployment each user has one, and so has each that was deleted.
    stamps: BTreeMap<Word, Stamp>,
    /// Of the stamps and their users. It is equal in groups that agree.
    pub digest: u64,
    /// The users take at most this much in a snapshot.
    user_bytes: usize,
}

impl State {
    pub fn is_on(&self) -> bool {
        self.settings.get(SWITCH).is_some_and(|value| value == "yes")
    }

    pub fn apply(&mut self, change: &Change) {
        if change.is_whole {
            *self = State::default();
        }
        self.version = change.version;
        self.user_bytes = self.user_bytes_after(&change.items);
        let names: BTreeSet<&Word> = change.items.users.keys().chain(change.items.stamps.keys()).collect();
        self.digest ^= self.digest_of(&names);
        for (name, user) in &change.items.users {
            match user {
                Some(user) => self.users.insert(name.clone(), user.clone()),
                None => self.users.remove(name),
            };
        }
        self.settings.extend(change.items.settings.clone());
        self.deployment = change.items.deployment.clone().or(self.deployment.take());
        self.stamps.extend(change.items.stamps.clone());
        self.digest ^= self.digest_of(&names);
    }

    /// Applies a change unless this state already has it. A backup's state may be ahead of its entry, and then already
    /// has the next changes.
    pub fn advance(&mut self, change: Option<Change>) {
        if let Some(change) = change.filter(|change| change.version > self.version) {
            self.apply(&change);
        }
    }

    /// Deletes and changes the users of this state as `later` has done, and adds none. Returns those users.
    pub fn follow_users_of(&mut self, later: &State) -> BTreeMap<Word, Option<User>> {
        let mut items = UsersAndSettings::default();
        for (name, user) in &self.users {
            let now = later.users.get(name);
            items
                .users
                .extend(now.is_none_or(|now| now.rules != user.rules).then(|| (name.clone(), now.cloned())));
        }
        self.stamp(&mut items);
        let change = Change { version: later.version, items, ..Change::default() };
        self.apply(&change);
        change.items.users
    }

    fn user_bytes_after(&self, items: &UsersAndSettings) -> usize {
        const WORD_OVERHEAD: usize = 14;
        let bytes = |name: &Word, user: Option<&User>| {
            let words =
                user.map(|user| user.rules.iter().chain([name]).map(|word| word.len() + WORD_OVERHEAD));
            words.map_or(0, |words| words.sum::<usize>() + 3 * WORD_OVERHEAD)
        };
        let change = |sum, (name, user): (&Word, &Option<User>)| {
            sum + bytes(name, user.as_ref()) - bytes(name, self.users.get(name))
        };
        let stamped = items.stamps.keys().filter(|name| !self.stamps.contains_key(*name));
        items.users.iter().fold(self.user_bytes, change)
            + stamped.map(|name| name.len() + 8 * WORD_OVERHEAD).sum::<usize>()
    }

    /// The change that leads from any state to this one.
    pub fn whole(&self) -> Change {
        let users = self.users.iter().map(|(name, user)| (name.clone(), Some(user.clone()))).collect();
        let (deployment, stamps) = (self.deployment.clone(), self.stamps.clone());
        let items = UsersAndSettings { users, settings: self.settings.clone(), deployment, stamps };
        Change { version: self.version, is_whole: true, request: EditId::default(), items }
    }

    /// Empty if nothing was ever shared.
    pub fn encode(&self) -> Vec<u8> {
        match self.version {
            0 => Vec::new(),
            _ => self.whole().encode(),
        }
    }
}

impl Change {
    pub fn encode(&self) -> Vec<u8> {
        let [version, nonce, number] =
            [self.version, self.request.nonce, self.request.number].map(|number| number.to_string());
        let extent = if self.is_whole { "whole" } else { "part" };
        let mut out = Vec::new();
        redisraft_resp::encode_command(
            &mut out,
            &["SHARED", &version, extent, &nonce, &number].map(str::as_bytes),
        );
        self.items.encode(&mut out);
        out
    }

    /// Returns `None` unless the bytes are what [`Change::encode`] writes.
    pub fn decode(bytes: &[u8]) -> Option<Change> {
        let (words, rest) = command(bytes)?;
        let [b"SHARED", version, extent @ (b"whole" | b"part"), nonce, count] = words[..] else {
            return None;
        };
        Some(Change {
            version: number::<u64>(version).filter(|version| *version > 0)?,
            is_whole: extent == b"whole",
            request: EditId { nonce: number::<u64>(nonce)?, number: number::<u64>(count)? },
            items: UsersAndSettings::decode(rest)?,
        })
    }

    /// The change behind the members of an entry or a snapshot, if there is one.
    pub fn behind_members(payload: &[u8]) -> Option<Change> {
        Change::decode(behind_members(payload))
    }
}

/// The bytes behind the members of an entry or a snapshot.
pub fn behind_members(mut payload: &[u8]) -> &[u8] {
    while !payload.starts_with(START) {
        let Some((_, rest)) = command(payload) else { return &[] };
        payload = rest;
    }
    payload
}

/// What a backup holds of a snapshot's `members`: the state, unless sharing was turned off.
pub fn backed_up(members: &[u8]) -> &[u8] {
    let is_on = Change::behind_members(members).is_some_and(|whole| !whole.items.users.is_empty());
    if is_on { behind_members(members) } else { &[] }
}

impl UsersAndSettings {
    pub fn deleted_users(&self) -> u64 {
        self.users.values().filter(|user| user.is_none()).count() as u64
    }

    pub fn encode(&self, out: &mut Vec<u8>) {
        for (name, user) in &self.users {
            let Some(User { born, rules }) = user else {
                redisraft_resp::encode_command(out, &[b"DELUSER", name]);
                continue;
            };
            let born = born.to_string();
            let words =
                [b"USER", &name[..], born.as_bytes()].into_iter().chain(rules.iter().map(Vec::as_slice));
            redisraft_resp::encode_command(out, &words.collect::<Vec<_>>());
        }
        for (name, value) in &self.settings {
            redisraft_resp::encode_command(out, &[b"SETTING", name.as_bytes(), value.as_bytes()]);
        }
        self.deployment
            .iter()
            .for_each(|id| redisraft_resp::encode_command(out, &[b"DEPLOYMENT", id.as_bytes()]));
        for (name, stamp) in &self.stamps {
            let [life, revision, copied] =
                [stamp.life, stamp.revision, stamp.copied].map(|it| it.to_string().into_bytes());
            redisraft_resp::encode_command(out, &[b"STAMP", name, &life, &revision, &copied]);
        }
    }

    pub fn decode(mut bytes: &[u8]) -> Option<UsersAndSettings> {
        let (mut items, text) =
            (UsersAndSettings::default(), |word: &[u8]| String::from_utf8(word.to_vec()).ok());
        while !bytes.is_empty() {
            let words;
            (words, bytes) = command(bytes)?;
            let is_new = match words[..] {
                [b"USER", name, born, ref rules @ ..] => {
                    let rules = rules.iter().map(|rule| rule.to_vec()).collect();
                    items
                        .users
                        .insert(name.to_vec(), Some(User { born: number::<u64>(born)?, rules }))
                        .is_none()
                }
                [b"DELUSER", name] => items.users.insert(name.to_vec(), None).is_none(),
                [b"SETTING", name, value] => items.settings.insert(text(name)?, text(value)?).is_none(),
                [b"DEPLOYMENT", id] => items.deployment.replace(text(id)?).is_none(),
                [b"STAMP", name, life, revision, copied] => {
                    let stamp = Stamp {
                        life: number::<u64>(life)?,
                        revision: number::<u64>(revision)?,
                        copied: number::<u64>(copied)?,
                    };
                    items.stamps.insert(name.to_vec(), stamp).is_none()
                }
                _ => false,
            };
            is_new.then_some(())?;
        }
        Some(items)
    }
}

/// The words of the first command, and the bytes behind it.
fn command(bytes: &[u8]) -> Option<(Vec<&[u8]>, &[u8])> {
    let mut ranges = Vec::new();
    let used = redisraft_resp::parse_command(bytes, &redisraft_resp::Limits::STREAM, &mut ranges).ok()??;
    Some((ranges.into_iter().map(|range| &bytes[range]).collect(), &bytes[used..]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::{btree_map, vec};
    use proptest::prelude::*;

    fn changes() -> impl Strategy<Value = Change> {
        let user = (any::<u64>(), vec(any::<Word>(), 0..4)).prop_map(|(born, rules)| User { born, rules });
        let users = btree_map(vec(0..3u8, 0..2), proptest::option::of(user), 0..4);
        let stamp = any::<[u64; 3]>().prop_map(|[life, revision, copied]| Stamp { life, revision, copied });
        let of_group = (proptest::option::of(".?"), btree_map(vec(0..3u8, 0..2), stamp, 0..3));
        (1..u64::MAX, any::<(bool, u64, u64)>(), users, btree_map(".?", ".?", 0..3), of_group).prop_map(
            |(version, (is_whole, nonce, number), users, settings, (deployment, stamps))| Change {
                version,
                is_whole,
                request: EditId { nonce, number },
                items: UsersAndSettings { users, settings, deployment, stamps },
            },
        )
    }

    proptest! {
        #[test]
        fn a_change_is_found_behind_any_members(change in changes()) {
            let mut payload = Vec::new();
            redisraft_resp::encode_command(&mut payload, &[b"MEMBER", START]);
            prop_assert_eq!(Change::behind_members(&payload), None);
            payload.extend(change.encode());
            prop_assert_eq!(Change::behind_members(&payload), Some(change));
            prop_assert_eq!(Change::behind_members(&payload[..payload.len() - 1]), None);
        }

        #[test]
        fn a_state_comes_back_from_a_snapshot_whose_size_it_knows(changes in vec(changes(), 1..5)) {
            let (mut state, mut read) = (State::default(), State::default());
            changes.iter().for_each(|change| state.apply(change));
            read.apply(&Change::decode(&state.encode()).expect("a change"));
            prop_assert_eq!(&read, &state);
            let mut users = Vec::new();
            UsersAndSettings { settings: BTreeMap::new(), deployment: None, ..state.whole().items }.encode(&mut users);
            prop_assert!(users.len() <= state.user_bytes);
        }
    }
}
