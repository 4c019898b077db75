//! Ends the logins that this server has accepted, and that the cluster's users would have refused.
//!
//! The server checks a password against the users that it has. Those may be the ones of its files, or outdated, and no node
//! knows by itself that it lags. So a login is *unconfirmed* until the server has every change that was committed before it
//! (N16). Until then it is checked again at each change of its user's passwords, and nothing is sent to the leader in its
//! name. Reads and messages need no such wait: the node makes a change before it executes a later entry (N13).
//!
//! A confirmed login is one of a plain server: a changed password does not end it.

use super::Local;
use super::commands::DEFAULT;
use redisraft_model::shared_config::rules::{self, Part};
use redisraft_model::shared_config::{State, Word};
use rustc_hash::FxHashMap;
use std::collections::BTreeSet;

/// The most passwords that are remembered of one connection. Forgetting one can only end a login.
const MAX_PROOFS: usize = 8;

/// These commands leave nothing behind in the name of the connection's user.
const WITHOUT_RIGHTS: [&str; 5] = ["ping", "quit", "raft.capture", "raft.forward", "raft.restoring"];

/// A command that may log its client in.
#[derive(Debug, PartialEq, Eq)]
pub enum Attempt<'w> {
    Password {
        user: &'w [u8],
        password: &'w [u8],
    },
    /// `RESET`, after which the connection is like a new one.
    Anonymous,
}

impl<'w> Attempt<'w> {
    #[inline]
    pub fn is_made_by(name: &[u8]) -> bool {
        ["auth", "hello", "reset"].iter().any(|it| name.eq_ignore_ascii_case(it.as_bytes()))
    }

    /// `word` returns a word of the command by its position. `HELLO` may hold several attempts.
    pub fn all_of(word: impl Fn(usize) -> Option<&'w [u8]>) -> Vec<Attempt<'w>> {
        let is = |at, wanted: &str| word(at).is_some_and(|it| it.eq_ignore_ascii_case(wanted.as_bytes()));
        let pair = |at| Some(Attempt::Password { user: word(at)?, password: word(at + 1)? });
        if is(0, "auth") {
            pair(1)
                .or(word(1).map(|password| Attempt::Password { user: DEFAULT, password }))
                .into_iter()
                .collect()
        } else if is(0, "hello") {
            let options = (2..).take_while(|at| word(*at).is_some());
            options.filter(|at| is(*at, "auth")).filter_map(|at| pair(at + 1)).collect()
        } else if is(0, "reset") {
            vec![Attempt::Anonymous]
        } else {
            Vec::new()
        }
    }
}

/// What the server shows of a connection.
pub trait Connections {
    /// The user of the server's ACL as which the client can run commands. `None` while it must log in first.
    fn user_of(&self, client: u64) -> Option<Word>;
    fn has_user(&self, name: &[u8]) -> bool;
    /// Newer servers can log such a client in by the name in its certificate.
    fn talks_tls(&self, client: u64) -> bool;
}

#[derive(Default)]
struct Login {
    /// The users for which the client has presented a password, each with the rule that would add that password.
    proofs: Vec<(Word, Word)>,
    /// The user of an earlier, confirmed login, which the client keeps if an attempt fails.
    confirmed: Option<Word>,
    /// The users as which it has sent commands since then.
    used: BTreeSet<Word>,
}

#[derive(Default)]
pub struct Logins {
    logins: FxHashMap<u64, Login>,
    /// The unconfirmed clients, each with the number of the question whose answer confirms it.
    unconfirmed: FxHashMap<u64, u64>,
    /// The clients whose login has ended, until they are disconnected.
    ended: BTreeSet<u64>,
    /// The number of the last question.
    asked: u64,
    must_ask: bool,
    /// A question was answered since the process has started or its node was removed.
    has_heard: bool,
}

impl Logins {
    /// A client has connected, which logs it in if `default` has no password. `may_be_shared` is `false` if nothing
    /// suggests that the cluster has users.
    pub fn connected(&mut self, client: u64, may_be_shared: bool) {
        self.logins.entry(client).or_default();
        if may_be_shared || !self.has_heard {
            self.mark_stale(client);
        }
    }

    /// As [`Logins::connected`], for a client that must log in first. The question about that login also covers the
    /// connection. So none is due before the client sends a command, or [`Logins::ask_for_silent`] is called.
    pub fn connected_without_login(&mut self, client: u64, may_be_shared: bool) {
        let was_due = self.must_ask;
        self.connected(client, may_be_shared);
        self.must_ask = was_due || !self.has_heard;
    }

    /// Makes a question due if a client has none yet. To be called periodically.
    pub fn ask_for_silent(&mut self) {
        self.must_ask |= self.unconfirmed.values().any(|awaited| *awaited == self.asked + 1);
    }

    /// The server is about to try a login.
    pub fn attempts(
        &mut self,
        server: &impl Connections,
        client: u64,
        attempt: &Attempt,
        may_be_shared: bool,
    ) {
        let Some(login) = self.logins.get_mut(&client) else { return };
        if let Attempt::Password { user, password } = *attempt {
            if !server.has_user(user) {
                return;
            }
            let proof = (user.to_vec(), rules::of_password(password));
            login.proofs.retain(|earlier| *earlier != proof);
            login.proofs.insert(0, proof);
            login.proofs.truncate(MAX_PROOFS);
        }
        if !self.unconfirmed.contains_key(&client) {
            login.confirmed = server.user_of(client);
        }
        self.connected(client, may_be_shared);
    }

    /// The server is about to run a command of this name.
    pub fn sends(&mut self, server: &impl Connections, client: u64, name: &[u8]) {
        let needs_rights = || !WITHOUT_RIGHTS.iter().any(|it| name.eq_ignore_ascii_case(it.as_bytes()));
        self.must_ask |= self.unconfirmed.get(&client) == Some(&(self.asked + 1));
        if self.unconfirmed.contains_key(&client) && !Attempt::is_made_by(name) && needs_rights() {
            self.logins.entry(client).or_default().used.extend(server.user_of(client));
        }
    }

    /// The client has disconnected.
    pub fn forget(&mut self, client: u64) {
        self.logins.remove(&client);
        self.unconfirmed.remove(&client);
        self.ended.remove(&client);
    }

    /// Whether every connection has a confirmed login.
    #[inline]
    pub fn are_confirmed(&self) -> bool {
        self.unconfirmed.is_empty()
    }

    pub fn clients(&self) -> impl Iterator<Item = u64> + '_ {
        self.logins.keys().copied()
    }

    pub fn is_confirmed(&self, client: u64) -> bool {
        !self.unconfirmed.contains_key(&client)
    }

    /// The rule for the last password that the client has presented for this user.
    pub fn password_of(&self, client: u64, user: &[u8]) -> Option<&Word> {
        self.logins.get(&client)?.proofs.iter().find(|(it, _)| it == user).map(|(_, rule)| rule)
    }

    /// Whether the server has every change that was committed before its node started or joined.
    pub fn has_heard(&self) -> bool {
        self.has_heard
    }

    pub fn has_ended(&self, client: u64) -> bool {
        self.ended.contains(&client)
    }

    fn mark_stale(&mut self, client: u64) {
        if !self.has_ended(client) {
            self.unconfirmed.insert(client, self.asked + 1);
            self.must_ask = true;
        }
    }

    /// No login so far was made in the cluster whose users come next.
    pub fn start_over(&mut self) {
        self.has_heard = false;
        self.logins.values_mut().for_each(|login| login.confirmed = None);
        for client in Vec::from_iter(self.logins.keys().copied()) {
            self.mark_stale(client);
        }
    }

    /// Repeats the question, which is lost while the server has no node.
    pub fn ask_again(&mut self) {
        self.must_ask |= !self.has_heard;
    }

    /// The number of the question that is due.
    pub fn question(&mut self) -> Option<u64> {
        std::mem::take(&mut self.must_ask).then(|| {
            self.asked += 1;
            self.asked
        })
    }

    /// The server has every change that was committed before this question.
    pub fn confirm(&mut self, question: u64) {
        self.has_heard = true;
        self.unconfirmed.retain(|client, awaited| {
            if *awaited <= question {
                self.logins.entry(*client).or_default().used.clear();
            }
            *awaited > question
        });
    }

    /// The server's users have changed from `before` to those of `local`. Returns the clients whose logins end.
    pub fn users_changed(&mut self, server: &impl Connections, before: &State, local: &Local) -> Vec<u64> {
        let after = local.state();
        if !after.is_on() {
            return Vec::new();
        }
        if after.deployment != before.deployment && after.has_users_of_another_group() {
            self.start_over();
        }
        let is_refused = |client: u64| {
            let (login, current) = (&self.logins[&client], server.user_of(client));
            let mut users = login.used.iter().chain(&current);
            users.any(|user| {
                let is_kept = login.confirmed.as_ref() == Some(user)
                    || local.is_own_user(user)
                    || before.is_on() && credentials(before, user) == credentials(after, user);
                !is_kept && !login.is_allowed(after, user, server.talks_tls(client))
            })
        };
        let waiting = self.unconfirmed.keys().copied().filter(|client| !self.ended.contains(client));
        let ended: Vec<u64> = waiting.filter(|client| is_refused(*client)).collect();
        for client in &ended {
            self.ended.insert(*client);
            self.unconfirmed.insert(*client, u64::MAX);
        }
        ended
    }
}

impl Login {
    fn is_allowed(&self, state: &State, name: &[u8], talks_tls: bool) -> bool {
        let Some(user) = state.users.get(name) else { return false };
        let proofs: Vec<&Word> =
            self.proofs.iter().filter(|(it, _)| it == name).map(|(_, rule)| rule).collect();
        let has_certificate = talks_tls && proofs.is_empty() && name != DEFAULT;
        rules::is_on(&user.rules) && (has_certificate || rules::accepts(&user.rules, &proofs))
    }
}

/// The rules that decide whether a login as this user succeeds.
fn credentials<'s>(state: &'s State, name: &[u8]) -> Option<Vec<&'s Word>> {
    let decides = |rule: &&Word| matches!(rules::part(rule), Part::Switch | Part::Passwords);
    state.users.get(name).map(|user| user.rules.iter().filter(decides).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keyspace::Commands;
    use redisraft_model::shared_config::{Change, SWITCH, Stamp, User, UsersAndSettings};
    use redisraft_resp::Reply;

    const CLIENT: u64 = 7;

    /// A server with one client, which has this user.
    struct Stub(Option<&'static str>);

    impl Commands for Stub {
        fn call(&self, _: u32, _: &[&[u8]]) -> Result<Reply, String> {
            Ok(Reply::Nil)
        }
    }

    impl Connections for Stub {
        fn user_of(&self, _: u64) -> Option<Word> {
            self.0.map(Word::from)
        }

        fn has_user(&self, _: &[u8]) -> bool {
            true
        }

        fn talks_tls(&self, _: u64) -> bool {
            false
        }
    }

    /// Plays the steps, which are separated by commas, and returns whether the login has ended. A step is a command,
    /// `as USER` or `out` for the client's user, `confirm`, `remove`, or `set`/`adopt` with a user and its rules.
    fn ends(steps: &'static str) -> bool {
        let (mut logins, mut local, mut server) = (Logins::default(), Local::new(&[], "own"), Stub(None));
        logins.connected(CLIENT, true);
        for step in steps.split(", ") {
            let words: Vec<&'static str> = step.split(' ').collect();
            match words[..] {
                ["as", user] => server.0 = Some(user),
                ["out"] => server.0 = None,
                ["confirm"] => logins.question().into_iter().for_each(|it| logins.confirm(it)),
                ["remove"] => {
                    local = Local::new(&[], "own");
                    logins.start_over();
                }
                [verb @ ("set" | "adopt"), name, ref given @ ..] => {
                    let rules = rules::given(given.iter().map(|it| it.as_bytes()), false).unwrap();
                    let mut items = UsersAndSettings::default();
                    items.users.insert(name.into(), Some(User { born: 1, rules }));
                    items.settings.insert(SWITCH.into(), "yes".into());
                    if verb == "adopt" {
                        items.deployment = Some("d".into());
                        items.stamps.insert(DEFAULT.into(), Stamp { life: 1, revision: 0, copied: 2 });
                    }
                    let before = local.state().clone();
                    local.apply(&server, &Change { version: 1, items, ..Change::default() });
                    logins.users_changed(&server, &before, &local);
                }
                _ => {
                    let word = |at: usize| words.get(at).map(|it| it.as_bytes());
                    logins.sends(&server, CLIENT, words[0].as_bytes());
                    Attempt::all_of(word).iter().for_each(|it| logins.attempts(&server, CLIENT, it, true));
                }
            }
        }
        logins.has_ended(CLIENT)
    }

    #[test]
    fn login_that_the_cluster_would_have_refused_ends() {
        for steps in [
            "as default, set default on >new",
            "as default, set default off nopass",
            "AUTH app old, as app, set app on >new",
            "AUTH app new, as app, set app off >new",
            "AUTH app new, as app, set other on",
            "HELLO 3 SETNAME a AUTH app old, as app, set app on >new",
            "set app on >old, AUTH app old, as app, set app on >new",
            "set default on nopass, AUTH app a, as app, confirm, RESET, as default, set default on >new",
            "as default, SUBSCRIBE news, AUTH app new, as app, set default on >new",
            "AUTH app old, as app, confirm, remove, set app on >new",
            "set default on nopass, as default, confirm, adopt default on >new",
        ] {
            assert!(ends(steps), "{steps}");
        }
    }

    #[test]
    fn login_that_is_or_was_valid_in_the_cluster_stays() {
        for steps in [
            "out, GET k, set default on >new",
            "as default, set default on nopass",
            "as default, PING, AUTH new, set default on >new",
            "as default, HELLO 3 AUTH app new, as app, set app on >other >new",
            "AUTH app wrong, AUTH app new, as app, set app on >new",
            "AUTH own secret, as own, set default on >new",
            "set app on >old, AUTH app old, as app, confirm, set app on >new",
            "set app on >old, AUTH app old, as app, confirm, AUTH app wrong, set app on >new",
            "set app on >a, AUTH app checked-by-a-module, as app, set app on >a +get",
            "AUTH app new, as app, confirm, remove, set app on >new",
        ] {
            assert!(!ends(steps), "{steps}");
        }
    }

    #[test]
    fn client_that_must_log_in_costs_one_question_and_is_unconfirmed_until_its_answer() {
        let raisers: [fn(&mut Logins); 3] = [
            |logins| logins.attempts(&Stub(None), CLIENT, &Attempt::Anonymous, true),
            |logins| logins.sends(&Stub(Some("default")), CLIENT, b"GET"),
            Logins::ask_for_silent,
        ];
        for raise in raisers {
            let mut logins = Logins::default();
            logins.confirm(0);
            logins.connected_without_login(CLIENT, true);
            assert_eq!(logins.question(), None);
            raise(&mut logins);
            assert_eq!((logins.question(), logins.is_confirmed(CLIENT)), (Some(1), false));
            logins.sends(&Stub(Some("default")), CLIENT, b"GET");
            logins.ask_for_silent();
            logins.confirm(1);
            assert_eq!((logins.question(), logins.is_confirmed(CLIENT)), (None, true));
        }
    }

    #[test]
    fn answer_confirms_only_logins_that_came_before_its_question() {
        let mut logins = Logins::default();
        logins.connected(1, false);
        let first = logins.question().unwrap();
        logins.connected(2, false);
        logins.confirm(first);
        logins.connected(3, false);
        assert_eq!([1, 2, 3].map(|client| logins.is_confirmed(client)), [true, false, true]);
        assert_eq!((logins.question(), logins.question()), (Some(first + 1), None));
    }
}
