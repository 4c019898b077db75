//! The logins of a gateway's clients. The gateway knows no password of the cluster, so a member judges each new one.
//!
//! The gateway keeps an accepted password, in order to renew its ticket (`model/tickets.rs`). Its server has the
//! password's alias among the shared users. So the server itself judges the next login with that password, and refuses
//! it once the cluster has removed it.
//!
//! * A12 A gateway serves a client only as a user whose login a member has accepted. Until the first contact a client
//!   without a password changes nothing of the gateway itself, which could be made to send its own password elsewhere.

use super::audience::UNSHARED_CHECK_US;
use super::tickets::{needs_no_password, passwords_at};
use crate::keyspace::Commands;
use crate::shared_config::Local;
use crate::shared_config::logins::Attempt;
use redisraft_model::shared_config::{Word, rules};
use redisraft_model::tickets::{Login, Request, Verdict};
use rustc_hash::FxHashMap;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

const DEFAULT: &[u8] = b"default";
/// The most passwords that are kept of a user that needs none, and so has endlessly many.
const MAX_UNTOLD: usize = 8;
pub const WRONG: &str = "WRONGPASS invalid username-password pair or user is disabled.";
const AWAITS_USERS: &str = "LOADING this gateway has not yet got the users of its cluster from a member";
const NO_LOGIN: &str = "NOAUTH Authentication required.";
const UNKNOWN_RULES: &str = "ERR this gateway's server does not know an ACL rule of this user: give it the version and modules of the members";
const OF_GATEWAY: &str =
    "NOPERM only this gateway knows this login: log in with a password that the members accept";
const SEVERAL: &str = "ERR a gateway takes only one AUTH in a HELLO";

/// These show nothing of the cluster, and change nothing but their connection.
const HARMLESS: [&str; 9] =
    ["auth", "hello", "quit", "reset", "ping", "info", "raft.info", "raft.health", "raft.status"];
/// Programs send these when they start. The client is disconnected if the cluster turns out to need a password.
const EARLY: [&str; 17] = [
    "select",
    "echo",
    "time",
    "command",
    "role",
    "cluster",
    "readonly",
    "script",
    "exec",
    "discard",
    "unwatch",
    "subscribe",
    "psubscribe",
    "ssubscribe",
    "unsubscribe",
    "punsubscribe",
    "pubsub",
];
/// These would show what the gateway has fetched for other users.
const LISTENING: [&str; 4] = ["subscribe", "psubscribe", "ssubscribe", "pubsub"];
const EARLY_OF_CLIENT: [&str; 9] =
    ["setname", "setinfo", "getname", "id", "info", "tracking", "caching", "no-touch", "reply"];

/// What becomes of an `AUTH`, `HELLO` or `RESET`.
#[derive(Debug, PartialEq, Eq)]
pub enum Judge {
    /// The server, with the command as it is.
    Server,
    /// The server, with this word in place of the password, which is at this position.
    ServerWith(usize, Word),
    /// A member. The password is at this position.
    Member(usize, Login),
    Nobody(&'static str),
}

/// A password that a member has accepted.
struct Known {
    password: Word,
    /// What the server takes for it, and whether users were shared then. `None` if the server cannot tell it from
    /// others, so that a member must judge each login.
    at_server: Option<(Word, bool)>,
    accepted_us: u64,
}

/// A client that is not known to have a login of the cluster.
#[derive(Default)]
struct Newcomer {
    /// It has presented an accepted password of this user.
    accepted_as: Option<Word>,
    /// Before the first contact, it has presented a password from the gateway's files for this user.
    configured_as: Option<Word>,
    /// Before the first contact, it has sent a command that counts on a login as this user.
    early_as: Option<Word>,
}

struct Wanted<W> {
    login: Login,
    until_us: u64,
    waiters: Vec<W>,
}

/// What follows from a member's verdict.
pub struct Concluded<W> {
    pub waiters: Vec<W>,
    /// The word that stands for the password, or the error for the waiters. `Err(None)` if no member has answered.
    pub result: Result<Word, Option<&'static str>>,
    pub user: Word,
    /// The user has no ticket left, so its clients must be disconnected.
    pub has_ended: bool,
}

/// A command of a client, for [`GatewayLogins::refusal`].
pub struct Sent<'w> {
    /// The user as which the server would run it.
    pub user: &'w [u8],
    pub name: &'w [u8],
    pub subcommand: Option<&'w [u8]>,
    pub is_data: bool,
}

/// `W` is a client that waits for a verdict.
pub struct GatewayLogins<W> {
    /// Whether the members serve a client without a password. `None` before the first contact.
    is_open: Option<bool>,
    /// The server has the cluster's users, and so knows whether `default` needs a password.
    pub is_shared: bool,
    /// `raft.local-user`.
    own_users: BTreeSet<Word>,
    /// By user, and by the rule that would add the password.
    known: BTreeMap<Word, BTreeMap<Word, Known>>,
    newcomers: FxHashMap<u64, Newcomer>,
    /// A member is asked about the first one, if `is_asking`.
    wanted: VecDeque<Wanted<W>>,
    is_asking: bool,
    /// The users whose tickets are being renewed.
    stale: BTreeSet<Word>,
}

fn is_among(word: &[u8], names: &[&str]) -> bool {
    names.iter().any(|name| word.eq_ignore_ascii_case(name.as_bytes()))
}

impl<W> GatewayLogins<W> {
    pub fn new(own_users: &str) -> Self {
        GatewayLogins {
            is_open: None,
            is_shared: false,
            own_users: own_users.split_ascii_whitespace().map(Word::from).collect(),
            known: BTreeMap::new(),
            newcomers: FxHashMap::default(),
            wanted: VecDeque::new(),
            is_asking: false,
            stale: BTreeSet::new(),
        }
    }

    fn is_own_user(&self, user: &[u8]) -> bool {
        self.own_users.contains(user)
    }

    pub fn connected(&mut self, client: u64) {
        self.newcomers.insert(client, Newcomer::default());
    }

    pub fn forget(&mut self, client: u64) {
        self.newcomers.remove(&client);
    }

    #[inline]
    pub fn is_new(&self, client: u64) -> bool {
        self.newcomers.contains_key(&client)
    }

    /// Whether the client would be served without a ticket, if that of its user ended.
    pub fn relies_on_ticket(&self, client: u64, user: &[u8]) -> bool {
        let is_served = |it: &Newcomer| it.accepted_as.is_some() || it.early_as.is_some() || self.is_shared;
        !self.is_own_user(user) && self.newcomers.get(&client).is_none_or(is_served)
    }

    /// The error for a command of a client that [is new](Self::is_new) (A12). `has_password`: the gateway has one of
    /// its own. A gateway without one can only serve a cluster in which anybody is an administrator.
    pub fn refusal(&mut self, client: u64, sent: &Sent, has_password: bool) -> Option<&'static str> {
        let newcomer = self.newcomers.get_mut(&client).filter(|_| !is_among(sent.name, &HARMLESS))?;
        if self.own_users.contains(sent.user) {
            let tracks = is_among(sent.name, &["client"])
                && sent.subcommand.is_some_and(|it| is_among(it, &["tracking"]));
            return (sent.is_data || tracks || is_among(sent.name, &LISTENING)).then_some(OF_GATEWAY);
        }
        let Some(is_open) = self.is_open else {
            let of_client = is_among(sent.name, &["client"])
                && sent.subcommand.is_some_and(|it| is_among(it, &EARLY_OF_CLIENT));
            let is_early = sent.is_data || of_client || is_among(sent.name, &EARLY);
            if !is_early && has_password && newcomer.configured_as.as_deref() != Some(sent.user) {
                return Some(AWAITS_USERS);
            }
            newcomer.early_as = Some(sent.user.into());
            return None;
        };
        if newcomer.accepted_as.as_deref() == Some(sent.user)
            || sent.user == DEFAULT && (is_open || self.is_shared)
        {
            self.newcomers.remove(&client);
            return None;
        }
        Some(if sent.user == DEFAULT { NO_LOGIN } else { OF_GATEWAY })
    }

    /// Returns the clients from before the first contact whose logins no member has accepted.
    pub fn set_open(&mut self, is_open: bool) -> Vec<u64> {
        if self.is_open.replace(is_open).is_some() {
            return Vec::new();
        }
        let is_unproven = |newcomer: &Newcomer| {
            let user = newcomer.configured_as.as_ref().or(newcomer.early_as.as_ref());
            user.is_some_and(|user| !self.own_users.contains(user) && !(is_open && user == DEFAULT))
        };
        self.newcomers.iter().filter(|(_, it)| is_unproven(it)).map(|(client, _)| *client).collect()
    }

    pub fn judge(
        &mut self,
        client: u64,
        words: &[&[u8]],
        shared: &Local,
        server: &impl Commands,
        now_us: u64,
    ) -> Judge {
        let (user, password) = match Attempt::all_of(|at| words.get(at).copied())[..] {
            [] => return Judge::Server,
            [Attempt::Anonymous] => {
                self.connected(client);
                return Judge::Server;
            }
            [Attempt::Password { user, .. }] if self.is_own_user(user) => return Judge::Server,
            [Attempt::Password { user, password }] => (user, password),
            _ => return Judge::Nobody(SEVERAL),
        };
        let at =
            words.iter().rposition(|word| std::ptr::eq(*word, password)).expect("it is one of the words");
        let (rule, is_named, is_shared) =
            (rules::of_password(password), words.len() > 2, shared.state().is_on());
        if self.is_open.is_none() {
            if !passwords_at(server, user).contains(&rule) {
                return Judge::Nobody(AWAITS_USERS);
            }
            self.newcomers.entry(client).or_default().configured_as = Some(user.into());

            return Judge::Server;
        }
        // Without shared users the server does not learn that the members have lost a password.
        let is_fresh = |known: &&Known| is_shared || now_us < known.accepted_us + UNSHARED_CHECK_US;
        let known = self.known.get(user).and_then(|all| all.get(&rule).filter(is_fresh)?.at_server.clone());
        if let Some((word, _)) = known.filter(|(_, was_shared)| *was_shared == is_shared) {
            self.accept(client, user);
            return Judge::ServerWith(at, word);
        }
        // The server has its own error for a password that nobody needs.
        let is_needless =
            !is_named && self.is_open == Some(true) && needs_no_password(&passwords_at(server, user));
        if is_needless || is_shared && !shared.state().users.contains_key(user) {
            return Judge::Server;
        }
        Judge::Member(at, Login { user: user.into(), password: password.into() })
    }

    /// The client has presented a password of `user` that a member accepts.
    pub fn accept(&mut self, client: u64, user: &[u8]) {
        self.newcomers.entry(client).and_modify(|it| it.accepted_as = Some(user.into()));
    }

    /// All clients that wait with the same login share one verdict.
    pub fn want(&mut self, login: Login, waiter: Option<W>, until_us: u64) {
        match self.wanted.iter_mut().find(|it| it.login == login) {
            Some(wanted) => wanted.waiters.extend(waiter),
            None => self.wanted.push_back(Wanted { login, until_us, waiters: Vec::from_iter(waiter) }),
        }
    }

    /// The request that is due.
    pub fn next_request(&mut self) -> Option<Request> {
        let Wanted { login, until_us, .. } = self.wanted.front().filter(|_| !self.is_asking)?;
        self.is_asking = true;
        Some(Request::Prove { login: login.clone(), until_us: *until_us })
    }

    /// Tries the user's passwords again. Returns `true` if its ticket is given up, for lack of passwords or clients.
    pub fn renew(&mut self, user: &[u8], until_us: u64, has_clients: impl FnOnce() -> bool) -> bool {
        if self.stale.contains(user) {
            return false;
        }
        // A login that is under way may bring the next ticket.
        let is_wanted = self.wanted.iter().any(|it| it.login.user == user);
        if !(is_wanted || self.known.contains_key(user) && has_clients()) {
            self.known.remove(user);
            return true;
        }
        self.stale.insert(user.into());
        let known = self.known.get(user).into_iter().flat_map(BTreeMap::values);
        for password in Vec::from_iter(known.map(|it| it.password.clone())) {
            self.want(Login { user: user.into(), password }, None, until_us);
        }
        false
    }

    pub fn conclude(
        &mut self,
        verdict: Verdict,
        shared: &Local,
        server: &impl Commands,
        now_us: u64,
    ) -> Concluded<W> {
        assert!(std::mem::take(&mut self.is_asking), "a verdict follows a request");
        let Wanted { login: Login { user, password }, waiters, .. } =
            self.wanted.pop_front().expect("it was asked for");
        let (rule, is_shared) = (rules::of_password(&password), shared.state().is_on());
        let known = self.known.entry(user.clone()).or_default();
        let result = match verdict {
            Verdict::Accepted(alias) => {
                let own = passwords_at(server, &user);
                let word =
                    [&alias, &password].into_iter().find(|word| own.contains(&rules::of_password(word)));
                let at_server = word.map(|word| (word.clone(), is_shared));
                let untold = || known.iter().filter(|(_, it)| it.at_server.is_none());
                let oldest =
                    untold().min_by_key(|(_, it)| it.accepted_us).filter(|_| untold().count() >= MAX_UNTOLD);
                if let Some(oldest) = oldest.map(|(rule, _)| rule.clone()) {
                    known.remove(&oldest);
                }
                let is_accepted = is_shared || at_server.is_some() || needs_no_password(&own);
                known.insert(rule, Known { password, at_server, accepted_us: now_us });
                self.stale.remove(&user);
                match is_accepted {
                    _ if shared.refuses(&user) => Err(Some(UNKNOWN_RULES)),
                    true => Ok(alias),
                    false => Err(Some(WRONG)),
                }
            }
            Verdict::Refused => {
                known.remove(&rule);
                Err(Some(WRONG))
            }
            Verdict::Unknown => {
                self.stale.remove(&user);
                Err(None)
            }
        };
        let is_empty = known.is_empty();
        if is_empty {
            self.known.remove(&user);
        }
        Concluded { waiters, result, has_ended: is_empty && self.stale.remove(&user), user }
    }
}

#[cfg(test)]
mod tests {
    use super::super::tickets::tests::{Stub, shared};
    use super::*;

    const CLIENT: u64 = 7;
    /// The server has the alias of ann's password.
    const SERVER: Stub = Stub(&["alias"]);

    fn gateway(is_open: Option<bool>) -> GatewayLogins<u64> {
        let mut logins = GatewayLogins::new("rescue");
        is_open.into_iter().for_each(|it| drop(logins.set_open(it)));
        logins.connected(CLIENT);
        logins
    }

    fn judge(logins: &mut GatewayLogins<u64>, line: &str) -> Judge {
        logins.judge(
            CLIENT,
            &Vec::from_iter(line.split(' ').map(str::as_bytes)),
            &shared(&[("ann", 1)]),
            &SERVER,
            0,
        )
    }

    fn conclude(logins: &mut GatewayLogins<u64>, verdict: Verdict) -> Concluded<u64> {
        assert!(logins.next_request().is_some() && logins.next_request().is_none());
        logins.conclude(verdict, &shared(&[("ann", 1)]), &SERVER, 0)
    }

    fn ann(password: &str) -> Login {
        Login { user: b"ann".into(), password: password.into() }
    }

    fn refusal(logins: &mut GatewayLogins<u64>, user: &str, line: &str) -> Option<&'static str> {
        let mut words = line.split(' ').map(str::as_bytes);
        let (name, subcommand) = (words.next().unwrap(), words.next());
        logins.refusal(
            CLIENT,
            &Sent { user: user.as_bytes(), name, subcommand, is_data: name == b"GET" },
            true,
        )
    }

    #[test]
    fn member_judges_a_password_once_for_all_who_wait_and_the_server_from_then_on() {
        let mut logins = gateway(Some(false));
        assert_eq!(judge(&mut logins, "HELLO 3 AUTH ann word SETNAME word"), Judge::Member(4, ann("word")));
        [1, 2].into_iter().for_each(|client| logins.want(ann("word"), Some(client), 0));
        assert_eq!(conclude(&mut logins, Verdict::Accepted(b"alias".into())).waiters, [1, 2]);
        assert_eq!(judge(&mut logins, "AUTH ann word"), Judge::ServerWith(2, b"alias".into()));
        assert_eq!(judge(&mut logins, "AUTH ann alias"), Judge::Member(2, ann("alias")));
    }

    #[test]
    fn clients_of_a_user_end_only_when_a_member_has_refused_all_its_passwords() {
        let mut logins = gateway(Some(false));
        assert!(logins.renew(b"ann", 0, || true));
        for password in ["one", "two"] {
            logins.want(ann(password), None, 0);
            conclude(&mut logins, Verdict::Accepted(b"alias".into()));
        }
        let mut renew = |verdicts: &[Verdict]| {
            assert!(!logins.renew(b"ann", 0, || true));
            verdicts.iter().filter(|it| conclude(&mut logins, (*it).clone()).has_ended).count() > 0
        };
        assert!(!renew(&[Verdict::Unknown, Verdict::Unknown]));
        assert!(!renew(&[Verdict::Refused, Verdict::Accepted(b"alias".into())]));
        assert!(renew(&[Verdict::Refused]));
    }

    #[test]
    fn ticket_is_given_up_without_clients_but_not_while_a_login_is_under_way() {
        let mut logins = gateway(Some(false));
        logins.want(ann("word"), Some(1), 0);
        assert!(!logins.renew(b"ann", 0, || false));
        assert!(!conclude(&mut logins, Verdict::Accepted(b"alias".into())).has_ended);
        assert!(logins.renew(b"ann", 0, || false));
    }

    #[test]
    fn member_judges_the_password_of_an_unshared_user_again_after_a_second() {
        let (mut logins, own, server) = (gateway(Some(false)), Local::new(&[], ""), Stub(&["word"]));
        logins.want(ann("word"), None, 0);
        logins.next_request();
        logins.conclude(Verdict::Accepted(b"alias".into()), &own, &server, 0);
        let mut judge = |now_us| logins.judge(CLIENT, &[b"AUTH", b"ann", b"word"], &own, &server, now_us);
        assert_eq!(judge(1), Judge::ServerWith(2, b"word".into()));
        assert_eq!(judge(UNSHARED_CHECK_US), Judge::Member(2, ann("word")));
    }

    #[test]
    fn client_without_a_password_gives_no_orders_before_the_first_contact_and_ends_if_it_needs_one() {
        for is_open in [false, true] {
            let mut logins = gateway(None);
            for line in ["CONFIG SET", "SHUTDOWN", "CLIENT KILL", "MONITOR", "ACL SETUSER", "RAFT.ACL CONFIG"]
            {
                assert_eq!(refusal(&mut logins, "default", line), Some(AWAITS_USERS), "{line}");
            }
            for line in ["PING", "CLIENT SETNAME", "GET"] {
                assert_eq!(refusal(&mut logins, "default", line), None, "{line}");
            }
            assert_eq!(logins.set_open(is_open).is_empty(), is_open);
        }
    }

    #[test]
    fn login_that_no_member_has_accepted_is_not_served() {
        assert_eq!(refusal(&mut gateway(Some(false)), "default", "GET"), Some(NO_LOGIN));
        assert_eq!(refusal(&mut gateway(Some(true)), "default", "GET"), None);
        assert_eq!(refusal(&mut gateway(Some(true)), "by-certificate", "SUBSCRIBE"), Some(OF_GATEWAY));
        for line in ["GET", "PSUBSCRIBE", "CLIENT TRACKING"] {
            assert_eq!(refusal(&mut gateway(Some(true)), "rescue", line), Some(OF_GATEWAY));
        }
        assert_eq!(refusal(&mut gateway(Some(false)), "rescue", "CONFIG SET"), None);
    }
}
