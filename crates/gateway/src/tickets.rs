//! The tickets of a gateway (`model/tickets.rs`), and the login that it is proving to a member.
//!
//! The main thread keeps the passwords, and decides what to do when a ticket has ended.

use crate::events::{Effect, Issued, LogIn};
use redisraft_model::bridge::{ToLinks, ToMain};
use redisraft_model::shared_config::{Word, rules};
use redisraft_model::tap::{Anonymous, Grant};
use redisraft_model::tickets::{self, Credential, Login, MISSING, Report, Ticket, Verdict, Wallet};
use redisraft_net::client::{CallError, ErrorCode};
use redisraft_storage::limits::Secret;
use std::collections::BTreeMap;
use std::sync::Arc;

const DEFAULT: &[u8] = b"default";
/// The pause after a member has failed to judge a login.
const PAUSE_US: u64 = 50_000;
/// The timeout of a login doubles with each failure, at most this many times.
const MAX_DOUBLINGS: u32 = 2;

struct Proving {
    login: Login,
    until_us: u64,
    /// When the next attempt is due. `None` while one is under way.
    due_us: Option<u64>,
    failures: u32,
}

#[derive(Default)]
pub(super) struct Tickets {
    /// The cluster's id, and the gateway's own user and ticket. `None` while the gateway has the secret.
    own: Option<(String, (Word, Ticket))>,
    users: BTreeMap<Word, Ticket>,
    /// What the main thread was last told.
    is_open: Option<bool>,
    /// Counts the changes of `users`.
    version: u64,
    proving: Option<Proving>,
}

fn tell(report: Report, effects: &mut Vec<Effect>) {
    effects.push(Effect::TellMain(ToMain::Tickets(report)));
}

impl Tickets {
    pub fn version(&self) -> u64 {
        self.version
    }

    pub fn stubs(&self) -> BTreeMap<Word, [u8; 32]> {
        self.users.iter().map(|(user, ticket)| (user.clone(), tickets::stub(ticket))).collect()
    }

    /// The member has given the secret itself, so the leader asks for no tickets.
    pub fn on_secret(&mut self) {
        self.own = None;
    }

    pub fn on_grant(&mut self, cluster_id: &str, grant: Grant, effects: &mut Vec<Effect>) {
        self.own = Some((cluster_id.into(), (grant.user, grant.ticket)));
        self.tell_links(effects);
    }

    /// Takes what an answer says about clients without a password. Call this behind the answer's users.
    pub fn on_anonymous(&mut self, anonymous: Option<Anonymous>, effects: &mut Vec<Effect>) {
        let is_open = match anonymous {
            Some(Anonymous::Refused) => false,
            Some(Anonymous::Served(ticket)) => {
                self.set(DEFAULT, Some(ticket), effects);
                true
            }
            None if self.own.is_some() || self.is_open == Some(false) => return,
            // Release 0.6.0 does not say, so the gateway goes by its own server. It needs a ticket when the trust ends.
            None => {
                self.expect(DEFAULT, effects);
                true
            }
        };
        if self.is_open.replace(is_open) != Some(is_open) {
            tell(Report::IsOpen(is_open), effects);
        }
    }

    /// A member has refused this user's ticket.
    pub fn on_stale(&mut self, user: Word, effects: &mut Vec<Effect>) {
        // The next answer of the tapped member has that ticket.
        if user != DEFAULT || self.is_open != Some(true) {
            tell(Report::Stale(user), effects);
        }
    }

    pub fn remove(&mut self, user: &[u8], effects: &mut Vec<Effect>) {
        self.set(user, None, effects);
    }

    fn expect(&mut self, user: &[u8], effects: &mut Vec<Effect>) {
        if !self.users.contains_key(user) {
            self.set(user, Some(MISSING), effects);
        }
    }

    fn set(&mut self, user: &[u8], ticket: Option<Ticket>, effects: &mut Vec<Effect>) {
        if self.users.get(user) == ticket.as_ref() {
            return;
        }
        match ticket {
            Some(ticket) => self.users.insert(user.into(), ticket),
            None => self.users.remove(user),
        };
        self.version += 1;
        self.tell_links(effects);
    }

    fn tell_links(&self, effects: &mut Vec<Effect>) {
        if let Some((cluster_id, own)) = self.own.clone() {
            let wallet = Arc::new(Wallet { cluster_id, own, users: self.users.clone() });
            effects.push(Effect::TellLinks(ToLinks::Prove(Credential::Tickets(wallet))));
        }
    }

    pub fn prove(&mut self, login: Login, until_us: u64) {
        let earlier = self.proving.replace(Proving { login, until_us, due_us: Some(0), failures: 0 });
        assert!(earlier.is_none(), "the main thread waits for each verdict");
    }

    /// `member` is empty while there is none to ask.
    pub fn deadline_us(&self, member: &str) -> u64 {
        match self.proving {
            Some(Proving { due_us: Some(_), until_us, .. }) if member.is_empty() => until_us,
            Some(Proving { due_us: Some(due_us), until_us, .. }) => due_us.min(until_us),
            _ => u64::MAX,
        }
    }

    pub fn advance(&mut self, member: &str, now_us: u64, timeout_us: u64, effects: &mut Vec<Effect>) {
        if now_us < self.deadline_us(member) {
            return;
        }
        match &mut self.proving {
            Some(proving) if now_us < proving.until_us => {
                proving.due_us = None;
                let timeout_us = timeout_us << proving.failures.min(MAX_DOUBLINGS);
                effects.push(Effect::LogIn(LogIn {
                    address: member.into(),
                    login: proving.login.clone(),
                    timeout_us,
                }));
            }
            _ => self.conclude(Verdict::Unknown, effects),
        }
    }

    /// `secret` names the alias if a member of release 0.6.0 has judged the login.
    pub fn on_logged_in(
        &mut self,
        result: Result<Option<Issued>, CallError>,
        secret: Option<&Secret>,
        now_us: u64,
        effects: &mut Vec<Effect>,
    ) {
        let proving = self.proving.as_mut().expect("a login is under way");
        let Login { user, password } = proving.login.clone();
        let verdict = match (result, secret) {
            (Ok(Some(Issued { ticket, alias })), _) => {
                self.set(&user, Some(ticket), effects);
                Verdict::Accepted(alias)
            }
            (Ok(None), Some(secret)) => {
                self.expect(&user, effects);
                Verdict::Accepted(tickets::alias(secret, &user, &rules::of_password(&password)))
            }
            (Err(error), _) if error.code() == Some(ErrorCode::WrongPass) => Verdict::Refused,
            (result, _) => {
                log::debug!("no member has judged the {:?} yet: {:?}", proving.login, result.err());
                (proving.due_us, proving.failures) = (Some(now_us + PAUSE_US), proving.failures + 1);
                return;
            }
        };
        self.conclude(verdict, effects);
    }

    fn conclude(&mut self, verdict: Verdict, effects: &mut Vec<Effect>) {
        self.proving = None;
        tell(Report::Verdict(verdict), effects);
    }
}
