//! What the machines of a cluster tell each other: who they are, which tokens are valid, and whom they trust.
//!
//! The *ledger* consists of shared ACL users, called *records*. So the cluster replicates and restores it, and no
//! program's command shows or flushes it. A record's name is `redis-raft:KIND:ID`, and its fields are key patterns of
//! the form `~name=value`. Gateways can read the fields, so a secret stands there only sealed (`sealing.rs`).
//!
//! | kind | is a login | fields |
//! |---|---|---|
//! | `node` | no, but it has the node's password of the administrator | `cluster`, `address`, `public`, `signer`, `token`, a sealed key |
//! | `awaited` | no | `cluster`, `address`: `init` has named this host, and it has not joined |
//! | `authority` | no | `generation`, `certificate`, `links`, and the ids of `former` authorities |
//! | `token` | yes | `until`, `maker`; for nodes `public` and a sealed key, for gateways the sealed `logins` |
//! | `gateway` | yes | `program`, and the `password` of that user that the token of this id has given |
//! | `beside` | no | `seeds` of the cluster whose users will replace ours, when we become a group |
//!
//! Two machines may write at the same moment, and no command compares before it writes. So every change only adds a
//! field, or concerns the writer's own record, or deletes a record. A field that is added to a deleted record leaves a
//! remnant, which counts for nothing.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use redisraft_model::shared_config::{Change, rules};
use redisraft_resp::Reply;
use rustls::pki_types::CertificateDer;

use crate::address::{self, Address};
use crate::certificates::{self, Authority, Certificates, fingerprint};
use crate::{Result, sealing};

const PREFIX: &str = "redis-raft:";
pub const NODE: &str = "node";
pub const AWAITED: &str = "awaited";
pub const AUTHORITY: &str = "authority";
pub const TOKEN: &str = "token";
pub const GATEWAY: &str = "gateway";
pub const BESIDE: &str = "beside";

/// All users of a cluster, with their rules.
#[derive(Default)]
pub struct Ledger(BTreeMap<String, Vec<String>>);

/// A record, or any other user.
#[derive(Clone, Copy)]
pub struct User<'a> {
    pub name: &'a str,
    pub rules: &'a [String],
}

pub fn name(kind: &str, id: &str) -> String {
    format!("{PREFIX}{kind}:{id}")
}

pub fn is_record(name: &str) -> bool {
    name.starts_with(PREFIX)
}

/// The rule that adds a field.
pub fn field(name: &str, value: impl std::fmt::Display) -> String {
    format!("~{name}={value}")
}

pub fn binary_field(name: &str, value: &[u8]) -> String {
    field(name, URL_SAFE_NO_PAD.encode(value))
}

/// The rule that adds a password, by its hash.
pub fn password_rule(password: &str) -> String {
    String::from_utf8_lossy(&rules::of_password(password.as_bytes())).into_owned()
}

/// The rule that takes away what the rule of a password has added.
pub fn without(password_rule: &str) -> String {
    password_rule.replacen('#', "!", 1)
}

pub fn authority_id(authority: &Authority) -> Result<String> {
    Ok(fingerprint(authority.certificate()?))
}

/// The name of the field that has the sealed key of that authority.
pub fn key_field(authority_id: &str) -> String {
    format!("key-{authority_id}")
}

/// The rule that gives the authority's key to the owner of `public`.
pub fn sealed_key(authority: &Authority, public: &[u8]) -> Result<String> {
    Ok(binary_field(&key_field(&authority_id(authority)?), &sealing::seal(&authority.key, public)?))
}

impl<'a> User<'a> {
    pub fn id(self) -> &'a str {
        self.name.splitn(3, ':').nth(2).unwrap_or_default()
    }

    fn values(self, name: &str) -> impl Iterator<Item = &'a str> {
        self.rules.iter().filter_map(move |it| it.strip_prefix('~')?.strip_prefix(name)?.strip_prefix('='))
    }

    pub fn value(self, name: &str) -> Option<&'a str> {
        self.values(name).next()
    }

    pub fn bytes(self, name: &str) -> Option<Vec<u8>> {
        URL_SAFE_NO_PAD.decode(self.value(name)?).ok()
    }

    pub fn number(self, name: &str) -> Option<u64> {
        self.value(name)?.parse().ok()
    }

    pub fn address(self) -> Option<Address> {
        Address::parse(self.value("address")?).ok()
    }

    pub fn is_of(self, cluster: &str) -> bool {
        self.bytes("cluster").is_some_and(|name| name == cluster.as_bytes())
    }

    pub fn has(self, rule: &str) -> bool {
        self.rules.iter().any(|own| own == rule)
    }

    /// Returns the user's password hashes as ACL rules (`#..`), from the oldest to the newest.
    pub fn passwords(self) -> impl Iterator<Item = &'a str> {
        self.rules.iter().map(String::as_str).filter(|rule| rule.starts_with('#'))
    }
}

impl Ledger {
    /// From the reply to `ACL LIST`.
    pub fn of_list(reply: &Reply) -> Ledger {
        let user = |line: &Reply| {
            let line = line.text()?;
            let mut words = line.strip_prefix("user ")?.split(' ').map(str::to_owned);
            Some((words.next()?, words.collect()))
        };
        Ledger(reply.elements().iter().filter_map(user).collect())
    }

    /// From what a member tells a gateway.
    pub fn of_change(change: &Change) -> Ledger {
        let text = |word: &Vec<u8>| String::from_utf8_lossy(word).into_owned();
        let users = change.items.users.iter().filter_map(|(name, user)| {
            Some((text(name), rules::shortest(&user.as_ref()?.rules).iter().map(text).collect()))
        });
        Ledger(users.collect())
    }

    pub fn users(&self) -> impl Iterator<Item = User<'_>> {
        self.0.iter().map(|(name, rules)| User { name, rules })
    }

    pub fn user(&self, name: &str) -> Option<User<'_>> {
        self.0.get_key_value(name).map(|(name, rules)| User { name, rules })
    }

    pub fn records(&self, kind: &str) -> impl Iterator<Item = User<'_>> {
        let start = name(kind, "");
        self.users().filter(move |user| user.name.starts_with(&start))
    }

    /// The records of the nodes that have not been shut out, in all groups.
    pub fn nodes(&self) -> impl Iterator<Item = User<'_>> {
        self.records(NODE).filter(|node| node.value("public").is_some())
    }

    /// Those of `members` that have no record, because they were set up by release 0.6.0.
    pub fn unenrolled(&self, cluster: &str, members: &[Address]) -> Vec<Address> {
        let known: Vec<_> = self.nodes().filter(|it| it.is_of(cluster)).filter_map(User::address).collect();
        members.iter().filter(|member| !known.contains(member)).cloned().collect()
    }

    /// The members, and the hosts that are still awaited.
    pub fn seeds(&self, cluster: &str, members: &[Address]) -> Vec<Address> {
        let awaited = self.records(AWAITED).filter(|it| it.is_of(cluster)).filter_map(User::address);
        let mut seeds = address::union(members, &Vec::from_iter(awaited));
        seeds.truncate(redisraft_model::settings::MAX_SEEDS);
        seeds
    }

    /// The authority to which all nodes change. Of two that were made at the same moment, all choose the same.
    pub fn newest_authority(&self) -> Option<User<'_>> {
        self.authorities().max_by_key(|it| (it.number("generation"), it.name))
    }

    pub fn authorities(&self) -> impl Iterator<Item = User<'_>> {
        self.records(AUTHORITY).filter(|it| it.value("certificate").is_some())
    }

    /// The ids of the authorities that nobody may trust any more.
    pub fn former_authorities(&self) -> impl Iterator<Item = &str> {
        self.authorities().flat_map(|it| it.values("former"))
    }

    pub fn is_former(&self, authority_id: &str) -> bool {
        self.former_authorities().any(|id| id == authority_id)
    }

    /// What a machine should trust that has trusted `present`. A certificate that an operator has added stays.
    pub fn trusted(&self, present: &[CertificateDer<'static>]) -> Certificates {
        let listed = self.authorities().filter_map(|it| Some(it.bytes("certificate")?.into()));
        let mut trusted = certificates::union(present, &Vec::from_iter(listed));
        trusted.retain(|certificate| !self.is_former(&fingerprint(certificate)));
        trusted
    }

    /// The rules of the record for `authority`, which make it the newest.
    pub fn rules_of_next(&self, authority: &Authority) -> Result<Vec<String>> {
        let generation = self.newest_authority().and_then(|it| it.number("generation")).unwrap_or(0) + 1;
        let mut rules = vec![
            field("generation", generation),
            binary_field("certificate", authority.certificate()?),
            binary_field("links", certificates::to_pem(&authority.links).as_bytes()),
        ];
        rules.extend(self.former_authorities().map(|id| field("former", id)));
        Ok(rules)
    }

    /// The newest authority whose key the record `holder` has, sealed for the owner of `private`.
    pub fn open_authority(&self, holder: &str, private: &[u8], present: &Certificates) -> Option<Authority> {
        let holder = self.user(holder)?;
        let opened = self.authorities().filter(|it| !self.is_former(it.id())).filter_map(|it| {
            let key = sealing::open(&holder.bytes(&key_field(it.id()))?, private)?;
            let links = String::from_utf8(it.bytes("links")?).ok()?;
            let links = certificates::from_pem(&links).unwrap_or_default();
            Some((it, Authority { trusted: self.trusted(present), key, links }))
        });
        opened.max_by_key(|(it, _)| (it.number("generation"), it.name)).map(|(_, authority)| authority)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sealing::KeyPair;

    fn publish(ledger: &mut Ledger, authority: &Authority, rules: Vec<String>) {
        ledger.0.insert(name(AUTHORITY, &authority_id(authority).unwrap()), rules);
    }

    #[test]
    fn of_two_simultaneous_authorities_every_holder_takes_the_same() {
        let (mut ledger, first, keys) =
            (Ledger::default(), Authority::generate("a").unwrap(), KeyPair::generate().unwrap());
        let rules = ledger.rules_of_next(&first).unwrap();
        publish(&mut ledger, &first, rules);
        let rivals = [first.successor().unwrap(), first.successor().unwrap()];
        for (rival, rules) in rivals.each_ref().map(|it| (it, ledger.rules_of_next(it).unwrap())) {
            publish(&mut ledger, rival, rules);
        }
        let sealed = [&rivals[0], &first, &rivals[1]].map(|it| sealed_key(it, &keys.public).unwrap());
        ledger.0.insert("holder".into(), sealed.into());
        let opened = ledger.open_authority("holder", &keys.private, &first.trusted).unwrap();
        assert_eq!(authority_id(&opened).unwrap(), ledger.newest_authority().unwrap().id());
        assert_eq!((opened.trusted.len(), opened.links.len()), (3, 1));
    }

    #[test]
    fn a_former_authority_is_not_trusted_and_an_operators_own_stays() {
        let (mut ledger, first) = (Ledger::default(), Authority::generate("a").unwrap());
        let (second, own) = (first.successor().unwrap(), Authority::generate("own").unwrap());
        let mut rules = ledger.rules_of_next(&second).unwrap();
        rules.push(field("former", authority_id(&first).unwrap()));
        publish(&mut ledger, &second, rules);
        let trusted = ledger.trusted(&[first.trusted, own.trusted.clone()].concat());
        assert_eq!(trusted, [own.trusted[0].clone(), second.certificate().unwrap().clone()]);
    }
}
