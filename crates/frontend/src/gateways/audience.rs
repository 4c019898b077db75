//! Cuts a member's answer to `RAFT.TAP` down to what the gateway's clients may know (A11).
//!
//! The raft thread answers as if the gateway were trusted. Only the main thread knows the rights of users.

use super::tickets::Users;
use crate::keyspace::Commands;
use redisraft_model::links::PeerIdentity;
use redisraft_model::secret_label::Label;
use redisraft_model::shared_config::Word;
use redisraft_model::status::Status;
use redisraft_model::tap::{self, Anonymous, Grant, Heard, Question, SecretUpdate, TapResponse};
use redisraft_model::tickets::{self, Presented, Since};
use redisraft_storage::limits::Secret;

/// Nothing tells when the server's own users change, so their tickets are checked again after this time.
pub const UNSHARED_CHECK_US: u64 = 1_000_000;
const TOO_OLD: &str =
    "ERR this cluster no longer gives its secret to gateways, as release 0.6.0 needs: upgrade this gateway";

/// What the server says of its users' rights.
pub trait Rights: Commands {
    fn may_use_channel(&self, user: &[u8], channel: &[u8]) -> bool;
    /// Whether one of the user's patterns matches the key.
    fn may_use_key(&self, user: &[u8], key: &[u8]) -> bool;
}

/// The member that is tapped.
pub struct Member<'a, S> {
    pub users: Users<'a, S>,
    pub identity: &'a PeerIdentity,
    pub status: &'a Status,
    pub now_us: u64,
}

impl<S> Member<'_, S> {
    fn gives_away(&self, secret: &Secret) -> bool {
        self.status.has_former_member || !Label::of(secret).is_reserved
    }
}

/// What the tickets of a gateway have proven, and when.
struct Checked {
    /// The version of the shared users, and the secrets.
    basis: (u64, Secret, Option<Secret>),
    until_us: u64,
    users: Vec<Word>,
    subscribers: Vec<Word>,
    /// One of the users has `CLIENT TRACKING`, which shows the names of keys on a plain server too.
    may_track: bool,
    stale: Vec<Word>,
    anonymous: Anonymous,
}

/// The clients behind one connection of a gateway.
#[derive(Default)]
pub struct Audience {
    /// `None` for a gateway of release 0.6.0.
    presented: Option<Presented>,
    asked: Question,
    checked: Option<Checked>,
    /// The users that could subscribe at the last answer.
    subscribers: Vec<Word>,
}

/// Whether the user has the command, whatever its channels.
fn has_command(server: &impl Commands, user: &[u8], command: &[&[u8]]) -> bool {
    let verdict =
        server.call(0, &[&[b"ACL", &b"DRYRUN"[..], user], command].concat()).ok().and_then(|it| it.text());
    verdict.is_some_and(|text| text == "OK" || text.ends_with("channel"))
}

impl Audience {
    pub fn present(&mut self, presented: Presented) {
        (self.presented, self.checked) = (Some(presented), None);
    }

    /// A gateway that has the secret could act as a member, so nothing is kept from it.
    pub fn is_trusted<S>(&self, member: &Member<S>) -> bool {
        let names = [self.asked.secret, self.presented.as_ref().map_or(0, |it| it.secret)];
        member.gives_away(&member.identity.secret)
            || member.identity.accepted().any(|secret| names.contains(&tap::name_of(&secret)))
    }

    /// Returns the question for the raft thread.
    ///
    /// # Errors
    /// The reply to a gateway of release 0.6.0 that is not trusted.
    pub fn ask<S>(&mut self, member: &Member<S>, question: Question) -> Result<Question, &'static str> {
        self.asked = question;
        if self.is_trusted(member) {
            return Ok(question);
        }
        let (since, secret) = (self.presented.as_ref().ok_or(TOO_OLD)?.since, &member.identity.secret);
        if !question.confirms && question.next > 0 && !since.covers(secret, question.origin, question.next) {
            // It gets no entry, and no ticket. A gateway that has begun in another history learns that from the outline.
            return Ok(Question { confirms: true, users: question.users, ..Question::default() });
        }
        let is_current = question.secret == tickets::public_name(secret);
        Ok(Question { secret: if is_current { tap::name_of(secret) } else { 0 }, ..question })
    }

    /// Whether the gateway has presented this user's ticket.
    pub fn speaks_for<S: Rights>(&mut self, member: &Member<S>, user: &[u8]) -> bool {
        self.check(member).users.iter().any(|it| it == user)
    }

    fn check<S: Rights>(&mut self, member: &Member<S>) -> &Checked {
        let (Member { users, identity, now_us, .. }, state) = (member, member.users.shared.state());
        let basis = (state.version, identity.secret, identity.other_secret);
        self.checked.take_if(|it| it.basis != basis || *now_us >= it.until_us);
        self.checked.get_or_insert_with(|| {
            let (mut proven, mut stale) = (Vec::new(), Vec::new());
            for (user, stub) in self.presented.iter().flat_map(|it| &it.stubs) {
                let check = |secret| users.check(&secret, user, |ticket| tickets::stub(ticket) == *stub);
                if identity.accepted().find_map(check).is_some() { &mut proven } else { &mut stale }
                    .push(user.clone());
            }
            let may_subscribe = |user: &&Word| {
                let commands = [&b"SUBSCRIBE"[..], b"PSUBSCRIBE", b"SSUBSCRIBE"];
                commands.iter().any(|name| has_command(users.server, user, &[name, b"c"]))
            };
            Checked {
                basis,
                until_us: if state.is_on() { u64::MAX } else { now_us + UNSHARED_CHECK_US },
                subscribers: proven.iter().filter(may_subscribe).cloned().collect(),
                may_track: proven
                    .iter()
                    .any(|it| has_command(users.server, it, &[b"CLIENT", b"TRACKING", b"on"])),
                users: proven,
                stale,
                anonymous: users
                    .issue_anonymous(&identity.secret)
                    .map_or(Anonymous::Refused, Anonymous::Served),
            }
        })
    }

    /// Turns the raft thread's answer into the gateway's. `own` is the user of the connection with the rule for its
    /// password, once that login is confirmed.
    pub fn screen<S: Rights>(
        &mut self,
        member: &Member<S>,
        own: Option<(&[u8], Option<&Word>)>,
        response: &mut TapResponse,
    ) {
        let (asked, is_trusted) = (self.asked, self.is_trusted(member));
        let withheld = match response.secret {
            SecretUpdate::Is(secret) if !member.gives_away(&secret) => Some(secret),
            _ if is_trusted => {
                response.anonymous = self.presented.is_some().then(|| self.check(member).anonymous);
                return;
            }
            _ => None,
        };
        if let Some(secret) = withheld {
            let since =
                Since::new(&secret, asked.origin, if asked.next > 0 { asked.next } else { response.next });
            let grant = own.and_then(|(user, password)| {
                let ticket = member.users.issue(&tickets::key_of_gateways(&secret), user, password)?;
                Some(Grant { name: tickets::public_name(&secret), since, user: user.into(), ticket })
            });
            response.secret = grant.map_or(SecretUpdate::NeedsLogin, SecretUpdate::Withheld);
        }
        response.users.iter_mut().for_each(|users| tickets::conceal(&member.identity.secret, users));
        response.is_concealed = true;
        let subscribers = self.check(member).subscribers.clone();
        let former_subscribers = std::mem::replace(&mut self.subscribers, subscribers);
        let checked = self.check(member);
        response.anonymous = own.map(|_| checked.anonymous);
        if is_trusted {
            return;
        }
        // A6, A7: the gateway asks again when it has renewed the tickets that it still needs.
        if !checked.stale.is_empty() && !response.heard.is_empty() && asked.next > 0 {
            (response.heard, response.logged, response.next, response.is_current) =
                (Vec::new(), Vec::new(), asked.next, false);
        }
        match checked.basis.0 < asked.users {
            true => response.outline.is_fit &= checked.stale.is_empty(),
            false => response.stale = checked.stale.clone(),
        }
        response.heard.retain_mut(|heard| checked.may_hear(member.users.server, heard));
        // A6: the server keeps the subscriptions of a user that has lost the commands for them.
        let has_lost = |user: &Word| !checked.subscribers.contains(user) && checked.users.contains(user);
        if former_subscribers != checked.subscribers && former_subscribers.iter().any(has_lost) {
            response.heard.insert(0, Heard::Gap);
        }
        // A cache may hold a key that its user has just lost the right to.
        if asked.interest.keys && !asked.confirms && response.users.is_some() {
            response.heard.insert(0, Heard::AllKeys);
        }
    }
}

impl Checked {
    /// Takes out of `heard` what no user may know. Returns whether something is left.
    fn may_hear(&self, server: &impl Rights, heard: &mut Heard) -> bool {
        let has_channel =
            |name: &[u8]| self.subscribers.iter().any(|user| server.may_use_channel(user, name));
        let has_event = |database: u64, event: &[u8], key: &[u8]| {
            let channel = |kind, name| [format!("__key{kind}@{database}__:").as_bytes(), name].concat();
            has_channel(&channel("event", event)) || has_channel(&channel("space", key))
        };
        match heard {
            Heard::Message { channel, .. } => has_channel(channel),
            Heard::ImplicitDeletion { database, deletion, key } => {
                has_event(*database, deletion.event(), key)
            }
            Heard::Notification { database, event, key, .. } => has_event(*database, event, key),
            // A client that has lost the right to `CLIENT TRACKING` still has its cache.
            Heard::Keys(_) if !self.may_track => {
                *heard = Heard::AllKeys;
                true
            }
            Heard::Keys(keys) => {
                keys.retain(|key| self.users.iter().any(|user| server.may_use_key(user, key)));
                !keys.is_empty()
            }
            Heard::Classes(_) | Heard::AllKeys | Heard::Gap => true,
        }
    }
}
