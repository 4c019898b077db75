//! The server's own users, while they are not shared: read a few at a time, and again one by one as they change.
//!
//! Nodes compare them by digests. Servers of different releases describe the same rights to commands in different words.
//! So those rights are compared only among servers of one release, and the rest among all.

use super::user_names;
use crate::keyspace::Commands;
use redisraft_model::server::version::Server as Release;
use redisraft_model::shared_config::profile::{USERS, Values};
use redisraft_model::shared_config::rules::{self, Part, part, shortest};
use redisraft_model::shared_config::{Word, roles};
use redisraft_resp::Reply;
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};

pub struct AclScan {
    /// The rules that every user has besides its own.
    granted: &'static [&'static str],
    /// With the digests for all servers, and for those of one release.
    users: BTreeMap<Word, (Vec<Word>, [u64; 2])>,
    unread: BTreeSet<Word>,
    /// The users that the server would crash on, each with the rule that causes it.
    unreadable: BTreeMap<Word, Word>,
}

impl AclScan {
    /// `lines` are the words of the `user` and `role` lines in the server's files. Each begins with the name of its record.
    pub fn new(server: &impl Commands, granted: &'static [&'static str], lines: &[Vec<Word>]) -> AclScan {
        let unreadable = lines.iter().filter_map(|words| {
            let (name, rules) = words.split_first()?;
            Some((name.clone(), rules.iter().find(|rule| rules::breaks_listing(rule))?.clone()))
        });
        AclScan { granted, users: BTreeMap::new(), unread: names(server), unreadable: unreadable.collect() }
    }

    /// These users may have been changed, added or deleted.
    pub fn mark_stale(&mut self, server: &impl Commands, mut stale: BTreeSet<Word>) {
        // Any client can name users, faster than they are read.
        if stale.iter().any(|name| !self.users.contains_key(name)) {
            let existing = names(server);
            stale.retain(|name| existing.contains(name) || self.users.contains_key(name));
        }
        self.unread.extend(stale);
    }

    pub fn is_complete(&self) -> bool {
        self.unread.is_empty()
    }

    /// Reads up to `count` users.
    pub fn read(&mut self, server: &impl Commands, count: usize) {
        for name in std::iter::from_fn(|| self.unread.pop_first()).take(count) {
            if self.unreadable.contains_key(&name) && !names(server).contains(&name) {
                self.unreadable.remove(&name);
            }
            let words = match self.unreadable.get(&name) {
                Some(rule) => vec![rule.clone()],
                None => rules_of(server, &name),
            };
            if words.is_empty() {
                self.users.remove(&name);
                continue;
            }
            let own = words
                .iter()
                .filter(|word| !self.granted.iter().any(|it| word.eq_ignore_ascii_case(it.as_bytes())));
            let rules = rules::given(own.map(Vec::as_slice), false).unwrap_or(words);
            let digests = digests(&name, &rules);
            self.users.insert(name, (rules, digests));
        }
    }

    pub fn users(&self) -> impl Iterator<Item = (&Word, &Vec<Word>)> {
        self.users.iter().map(|(name, (rules, _))| (name, rules))
    }

    /// `None` unless the user's current rules have been read.
    pub fn known_rules(&self, user: &[u8]) -> Option<&Vec<Word>> {
        let is_read = !self.unread.contains(user) && !self.unreadable.contains_key(user);
        self.users.get(user).filter(|_| is_read).map(|(rules, _)| rules)
    }

    pub fn values(&self, release: Option<Release>) -> Values {
        let sum = |at: usize| {
            format!("{:016x}", self.users.values().fold(0, |sum: u64, (_, it)| sum.wrapping_add(it[at])))
        };
        let of_release = |Release { kind, version }| {
            (format!("{USERS} of {kind:?} {}.{}", version[0], version[1]), sum(1))
        };
        [(USERS.to_string(), sum(0))].into_iter().chain(release.map(of_release)).collect()
    }
}

fn names(server: &impl Commands) -> BTreeSet<Word> {
    user_names(server).into_iter().collect()
}

/// Empty if there is no such user.
fn rules_of(server: &impl Commands, user: &[u8]) -> Vec<Word> {
    let (subcommand, name) = roles::role_of(user).map_or((b"GETUSER", user), |role| (b"GETROLE", role));
    server.call(0, &[b"ACL", subcommand, name]).map_or(Vec::new(), |described| words_of(&described))
}

/// Turns a reply of `ACL GETUSER` or `GETROLE`, or one selector in it, back into ACL rules.
fn words_of(described: &Reply) -> Vec<Word> {
    let mut words = Vec::new();
    for pair in described.elements().as_chunks::<2>().0 {
        let sign: &[u8] = match pair[0].bytes() {
            Some(b"passwords") => b"#",
            Some(b"roles") => {
                words.extend(roles::rule_for(&Vec::from_iter(
                    pair[1].elements().iter().filter_map(Reply::bytes),
                )));
                continue;
            }
            // Those who have a role.
            Some(b"users") => continue,
            _ => b"",
        };
        let values = if let Reply::Array(values) = &pair[1] { values } else { &pair[1..] };
        for value in values {
            match value.bytes() {
                Some(text) => {
                    // Valkey 9.1 says `alldbs` of every user. It is the default there, and other servers refuse it.
                    let rules =
                        text.split(|byte| *byte == b' ').filter(|it| !it.is_empty() && it != b"alldbs");
                    words.extend(rules.map(|rule| [sign, rule].concat()))
                }
                None => words.push([b"(", &words_of(value).join(&b' ')[..], b")"].concat()),
            }
        }
    }
    words
}

fn digests(name: &[u8], rules: &[Word]) -> [u64; 2] {
    let mut rules = shortest(rules);
    rules.sort_by_key(|rule| part(rule));
    // Order matters only between a rule that allows commands and one that forbids some.
    let may_swap = |one: &Word, other: &Word| {
        part(one) == part(other) && (part(one) != Part::Commands || one.first() == other.first())
    };
    rules.chunk_by_mut(may_swap).for_each(<[Word]>::sort);
    let mut hashes = [(); 2].map(|()| Sha256::new().chain_update(name));
    for rule in rules {
        hashes[usize::from(part(&rule).is_worded_by_server())].update([b" ", &rule[..]].concat());
    }
    hashes.map(|hash| u64::from_le_bytes(hash.finalize()[..8].try_into().expect("eight bytes")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::RefCell;

    fn words(text: &str) -> Vec<Word> {
        text.split(' ').map(Word::from).collect()
    }

    #[test]
    fn only_what_makes_a_difference_changes_a_digest() {
        let of = |rules: &str| digests(b"a", &words(rules));
        let usual = of("on #a #b ~k +@read +set -get");
        for (rules, same) in [
            ("on sanitize-payload #b #a ~k resetchannels -@all +set +@read -get", [true, true]),
            ("off #a #b ~k +@read +set -get", [false, true]),
            ("on #a ~k +@read +set -get", [false, true]),
            ("on #a #b ~k -get +@read +set", [true, false]),
            ("on #a #b ~k +@read +set -get (+del)", [true, false]),
        ] {
            assert_eq!([0, 1].map(|at| of(rules)[at] == usual[at]), same, "{rules}");
        }
    }

    struct Paper {
        users: Vec<Word>,
        described: RefCell<Vec<Word>>,
    }

    impl Commands for Paper {
        fn call(&self, _: u32, words: &[&[u8]]) -> Result<Reply, String> {
            let [_, b"GETUSER", name] = *words else {
                return Ok(Reply::Array(self.users.iter().cloned().map(Reply::Bulk).collect()));
            };
            self.described.borrow_mut().push(name.into());
            let texts =
                |texts: &[&str]| texts.iter().map(|text| Reply::Bulk((*text).into())).collect::<Vec<_>>();
            let list = |name, values| [texts(&[name]), vec![Reply::Array(values)]].concat();
            let fields = [
                list("flags", texts(&["on"])),
                list("passwords", texts(&["1", "2"])),
                texts(&["commands", "+get +RAFT", "keys", "~a ~b", "channels", "", "databases", "alldbs"]),
                list("selectors", vec![Reply::Array(texts(&["commands", "+set", "keys", "~c"]))]),
            ];
            Ok(if self.users.contains(&name.into()) { Reply::Array(fields.concat()) } else { Reply::Nil })
        }
    }

    #[test]
    fn each_user_is_read_once_and_one_that_would_crash_the_server_never() {
        let mut server = Paper { users: words("a b c odd"), described: RefCell::default() };
        let mut acl_scan = AclScan::new(&server, &["+raft"], &[words("a ~\""), words("odd on +select|\"")]);
        acl_scan.read(&server, 2);
        assert_eq!((acl_scan.is_complete(), server.described.take()), (false, words("a b")));
        acl_scan.read(&server, 2);
        assert_eq!((acl_scan.is_complete(), server.described.take()), (true, words("c")));
        let rules =
            |acl_scan: &AclScan| acl_scan.users().map(|(_, rules)| rules.join(&b' ')).collect::<Vec<_>>();
        assert_eq!(
            rules(&acl_scan)[2..],
            [&b"on #1 #2 +get ~a ~b (resetchannels +set ~c)"[..], b"+select|\""]
        );

        let before = acl_scan.values(None);
        server.users = words("a c");
        acl_scan.mark_stale(&server, words("b odd nobody").into_iter().collect());
        acl_scan.read(&server, 9);
        assert_eq!((rules(&acl_scan).len(), server.described.take()), (2, words("b odd")));
        assert_ne!(acl_scan.values(None), before);
    }
}
