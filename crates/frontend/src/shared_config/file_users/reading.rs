//! The users that a server has from its files and its command line, and the record of them on disk.

use crate::shared_config::AclScan;
use redisraft_model::shared_config::rules::{self, Part};
use redisraft_model::shared_config::{User, UsersAndSettings, Word};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The most revoked passwords in a record. The oldest are forgotten.
const MAX_REVOKED: usize = 4096;
const SERVER: &str = "server";
const REVOKED: &str = "revoked";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct FileUser {
    pub rules: Vec<Word>,
    /// No line of a file has this user, so its rights to commands are in the server's words.
    pub is_described: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reading {
    /// The release of the server, on which its words depend.
    pub(super) server: String,
    pub(super) users: BTreeMap<Word, FileUser>,
    /// The names of `raft.local-user`, which `users` leaves out. No record has them.
    pub(super) own_users: BTreeSet<Word>,
}

impl Reading {
    /// `acl_scan` is complete, and `lines` are those that it was made with. `own_users` is `raft.local-user`.
    pub fn new(acl_scan: &AclScan, lines: &[Vec<Word>], server: String, own_users: &str) -> Reading {
        let written: BTreeMap<&Word, &[Word]> = lines.iter().filter_map(|line| line.split_first()).collect();
        let user = |(name, described): (&Word, &Vec<Word>)| {
            let given = |words: &&[Word]| rules::given(words.iter().map(Vec::as_slice), false).ok();
            let line = written.get(name).and_then(given);
            let mut rules = rules::shortest(described);
            if let Some(line) = &line {
                let is_worded = |rule: &Word| rules::part(rule).is_worded_by_server();
                rules.retain(|rule| !is_worded(rule));
                rules.extend(rules::shortest(line).into_iter().filter(is_worded));
            }
            (name.clone(), FileUser { rules, is_described: line.is_none() })
        };
        let own_users = BTreeSet::from_iter(own_users.split_ascii_whitespace().map(Word::from));
        let users = acl_scan.users().filter(|(name, _)| !own_users.contains(*name)).map(user).collect();
        Reading { server, users, own_users }
    }

    pub(super) fn rules_of(&self, name: &[u8]) -> Option<&Vec<Word>> {
        self.users.get(name).map(|user| &user.rules)
    }
}

/// The rules of one part of a user, written so that those of equal meaning are mostly equal.
pub(super) fn part_of(rules: &[Word], part: Part) -> Vec<Word> {
    let usual = |rule: Word| match &rule.to_ascii_lowercase()[..] {
        b"allkeys" => b"~*".to_vec(),
        b"allchannels" => b"&*".to_vec(),
        b"allcommands" => b"+@all".to_vec(),
        lower if matches!(part, Part::Switch | Part::Passwords | Part::Commands) => lower.to_vec(),
        _ => rule,
    };
    let of_part = rules::shortest(rules).into_iter().filter(|rule| rules::part(rule) == part);
    let mut found: Vec<Word> = of_part.map(usual).collect();
    if matches!(part, Part::Passwords | Part::Keys | Part::Channels) {
        found.sort();
    }
    found
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Record {
    pub reading: Reading,
    /// A digest of each password that the cluster has revoked since the reading, and of each part that it has replaced.
    revoked: VecDeque<u64>,
}

impl Record {
    pub fn of(reading: Reading) -> Record {
        Record { reading: Reading { own_users: BTreeSet::new(), ..reading }, revoked: VecDeque::new() }
    }

    pub fn revoke(&mut self, name: &[u8], password: &[u8]) {
        if self.revoked.len() >= MAX_REVOKED {
            self.revoked.pop_front();
        }
        self.revoked.push_back(digest(name, password));
    }

    pub fn is_revoked(&self, name: &[u8], password: &[u8]) -> bool {
        self.revoked.contains(&digest(name, password))
    }

    /// It has the form of the log's users. In the place of `born` stands whether a user is described.
    pub fn encode(&self) -> Vec<u8> {
        let user = |(name, user): (&Word, &FileUser)| {
            (name.clone(), Some(User { born: user.is_described.into(), rules: user.rules.clone() }))
        };
        let revoked = Vec::from_iter(self.revoked.iter().map(u64::to_string)).join(" ");
        let settings = [(SERVER.into(), self.reading.server.clone()), (REVOKED.into(), revoked)].into();
        let (users, mut bytes) = (self.reading.users.iter().map(user).collect(), Vec::new());
        UsersAndSettings { users, settings, ..UsersAndSettings::default() }.encode(&mut bytes);
        bytes
    }

    /// The settings come last, so a record that was cut short is refused.
    pub fn decode(bytes: &[u8]) -> Option<Record> {
        let UsersAndSettings { users, mut settings, .. } = UsersAndSettings::decode(bytes)?;
        let user = |(name, user): (Word, Option<User>)| {
            user.map(|User { born, rules }| (name, FileUser { rules, is_described: born != 0 }))
        };
        let users = users.into_iter().map(user).collect::<Option<_>>()?;
        let revoked = settings.get(REVOKED)?.split_whitespace().map(|it| it.parse().ok());
        let revoked = revoked.collect::<Option<_>>()?;
        Some(Record {
            reading: Reading { server: settings.remove(SERVER)?, users, ..Reading::default() },
            revoked,
        })
    }
}

fn digest(name: &[u8], password: &[u8]) -> u64 {
    let hash = Sha256::digest([name, b" ", password].concat());
    u64::from_le_bytes(hash[..8].try_into().expect("eight bytes"))
}
