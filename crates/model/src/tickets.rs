//! What a gateway gets in place of the cluster's secret and of the hashes of passwords.
//!
//! A gateway logs in at a member with the password of each of its clients, and with its own. For each login it gets a
//! *ticket*: a key that is derived from the secret, the user's name, and the *life* of that login. Any member can derive
//! the ticket again, so none is stored. A ticket ends with its life, and with the secret.
//!
//! | user | life of a login |
//! |---|---|
//! | shared | until the user is deleted or its connections are killed, like that of a connection |
//! | not shared | while the member that checks the ticket has the password |
//!
//! * A10 A gateway that lacks the secret acts only as users whose tickets it has, and only beside a ticket of its own.
//! * A11 Such a gateway is told of no entry from before its first contact, and of no channel or key that those users may
//!   not read.
//!
//! Release 0.6.0 gives the secret itself to gateways. So members go on doing that until the secret has been
//! [reserved](crate::secret_label::Label::is_reserved) for them.

use crate::links::PeerIdentity;
use crate::records::origin::lasting_part;
use crate::shared_config::{Change, User, Word, revocations, rules};
use hmac::{Hmac, KeyInit, Mac};
use redisraft_consensus::Index;
use redisraft_storage::limits::Secret;
use redisraft_text::{hex, number};
use sha2::Sha256;
use std::collections::BTreeMap;
use std::sync::Arc;

pub type Ticket = [u8; 32];

/// Stands for a ticket that the gateway has yet to get. No member accepts it.
pub const MISSING: Ticket = [0; 32];
/// The first word of the tickets in `RAFT.FORWARD` and `RAFT.TAP`. No user has a name with a blank.
pub const VERB: &[u8] = b"raft tickets";

pub(crate) fn mac(key: &[u8], parts: &[&[u8]]) -> [u8; 32] {
    let mut mac = Hmac::<Sha256>::new_from_slice(key).expect("HMAC takes keys of any length");
    for part in parts {
        mac.update(&(part.len() as u64).to_le_bytes());
        mac.update(part);
    }
    mac.finalize().into_bytes().into()
}

fn short(mac: [u8; 32]) -> u64 {
    u64::from_le_bytes(mac[..8].try_into().expect("eight bytes"))
}

/// The name by which a gateway knows a secret that it lacks. [`crate::tap::name_of`] proves that one has the secret.
pub fn public_name(secret: &Secret) -> u64 {
    short(mac(secret, &[b"name"]))
}

pub fn life_of(user: &User) -> Word {
    format!("born {}", user.born).into()
}

/// The key of the tickets of gateways' own users. The ticket of a client that is an administrator must not serve as one.
pub fn key_of_gateways(secret: &Secret) -> Secret {
    mac(secret, &[b"gateways"])
}

pub fn issue(secret: &Secret, user: &[u8], life: &[u8]) -> Ticket {
    mac(secret, &[b"ticket", user, life])
}

/// What a gateway shows of a ticket on its tap. It is of no use for forwarding.
pub fn stub(ticket: &Ticket) -> [u8; 32] {
    mac(ticket, &[b"tap"])
}

/// What a gateway's server takes in place of the password that `rule` adds. It tells nothing of that password.
pub fn alias(secret: &Secret, user: &[u8], rule: &[u8]) -> Word {
    hex(&mac(lasting_part(secret), &[b"alias", user, &rule[1..]])).into()
}

/// Replaces the hash of each password by that of its [`alias`]. The list of revocations goes, as it names former
/// passwords.
pub fn conceal(secret: &Secret, change: &mut Change) {
    for (name, user) in &mut change.items.users {
        user.iter_mut().for_each(|user| user.rules = revocations::rules_of(&user.rules).to_vec());
        for rule in user.iter_mut().flat_map(|user| &mut user.rules) {
            if let Some(sign @ (b'#' | b'!')) = rule.first().copied() {
                *rule = rules::of_password(&alias(secret, name, rule));
                rule[0] = sign;
            }
        }
    }
}

/// The first entry that a gateway may ask for, as a member has signed it (A11).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Since {
    pub index: Index,
    pub signature: u64,
}

impl Since {
    /// It outlasts rotations, as the gateway must go on where it was.
    pub fn new(secret: &Secret, origin: u64, index: Index) -> Since {
        let parts = [&b"since"[..], &origin.to_le_bytes(), &index.to_le_bytes()];
        Since { index, signature: short(mac(lasting_part(secret), &parts)) }
    }

    pub fn covers(self, secret: &Secret, origin: u64, next: Index) -> bool {
        self.index <= next && self == Since::new(secret, origin, self.index)
    }
}

/// What a gateway says of itself in the last word of a `RAFT.TAP`. It holds for the later calls of that connection too.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Presented {
    /// As in a question.
    pub secret: u64,
    pub since: Since,
    /// The [`stub`] of each client's ticket.
    pub stubs: BTreeMap<Word, [u8; 32]>,
}

impl Presented {
    pub fn encode(&self) -> Vec<u8> {
        let numbers = [self.secret, self.since.index, self.since.signature].map(|it| it.to_string());
        let stubs = self.stubs.iter().flat_map(|(user, stub)| [&user[..], stub]);
        let words = [VERB].into_iter().chain(numbers.iter().map(String::as_bytes)).chain(stubs);
        let mut word = Vec::new();
        redisraft_resp::encode_command(&mut word, &words.collect::<Vec<_>>());
        word
    }

    pub fn decode(word: &[u8]) -> Option<Presented> {
        let mut commands = redisraft_resp::effects(word);
        let words = Vec::from_iter(commands.step()?.arguments());
        let [VERB, secret, index, signature, stubs @ ..] = &words[..] else { return None };
        let stub = |pair: &[&[u8]]| Some((pair[0].to_vec(), (*pair.get(1)?).try_into().ok()?));
        Some(Presented {
            secret: number(secret)?,
            since: Since { index: number(index)?, signature: number(signature)? },
            stubs: stubs.chunks(2).map(stub).collect::<Option<_>>()?,
        })
    }
}

/// The tickets of a gateway.
#[derive(Clone, PartialEq, Eq)]
pub struct Wallet {
    pub cluster_id: String,
    /// The gateway's own user.
    pub own: (Word, Ticket),
    pub users: BTreeMap<Word, Ticket>,
}

/// What a server proves when it forwards commands.
#[derive(Clone)]
pub enum Credential {
    Secret(PeerIdentity),
    Tickets(Arc<Wallet>),
}

impl Credential {
    /// Whether a connection that has proven `other` needs no new proof.
    pub fn is_same(&self, other: &Credential) -> bool {
        match (self, other) {
            (Credential::Secret(one), Credential::Secret(other)) => one.secret == other.secret,
            (Credential::Tickets(one), Credential::Tickets(other)) => Arc::ptr_eq(one, other),
            _ => false,
        }
    }
}

impl std::fmt::Debug for Credential {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Credential::Secret(identity) => identity.fmt(formatter),
            Credential::Tickets(wallet) => {
                write!(formatter, "{} tickets (not shown)", 1 + wallet.users.len())
            }
        }
    }
}

/// A ticket that the leader refuses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Stale {
    /// That of the gateway's own user.
    Own,
    Of(Word),
}

impl Stale {
    const CODE: &str = "STALE ";

    pub fn error(&self) -> String {
        match self {
            Stale::Own => {
                format!("{}- the leader does not accept the login of raft.cluster-user", Stale::CODE)
            }
            Stale::Of(user) => {
                format!("{}{} the leader does not accept a client's login", Stale::CODE, hex(user))
            }
        }
    }

    pub fn of_error(error: &str) -> Option<Stale> {
        match error.strip_prefix(Stale::CODE)?.split_once(' ')?.0 {
            "-" => Some(Stale::Own),
            digits => hex::decode(digits).ok().map(Stale::Of),
        }
    }
}

/// A login as a client has presented it.
#[derive(Clone, PartialEq, Eq)]
pub struct Login {
    pub user: Word,
    pub password: Word,
}

impl std::fmt::Debug for Login {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "login of '{}' (password not shown)", self.user.escape_ascii())
    }
}

/// What a gateway's main thread asks of its state machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// Log in at a member. The [`Report::Verdict`] comes before the next such request.
    Prove { login: Login, until_us: u64 },
    /// No client of this user is left.
    Drop(Word),
}

#[derive(Debug, PartialEq, Eq)]
pub enum Report {
    /// Whether the members serve a client without a password. The first such report follows the first users.
    IsOpen(bool),
    Verdict(Verdict),
    /// This user's ticket has ended.
    Stale(Word),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// With the [`alias`] of the password.
    Accepted(Word),
    Refused,
    /// No member has judged the login in time.
    Unknown,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::origin::successor;

    #[test]
    fn ticket_depends_on_secret_user_and_life() {
        let ticket = issue(&[1; 32], b"ab", b"c");
        for other in
            [issue(&[2; 32], b"ab", b"c"), issue(&[1; 32], b"a", b"bc"), issue(&[1; 32], b"ab", b"d")]
        {
            assert_ne!(ticket, other);
        }
    }

    #[test]
    fn concealed_user_accepts_the_alias_and_not_the_password_even_after_a_rotation() {
        let (rule, mut change) = (rules::of_password(b"word"), Change::default());
        change.items.users.insert(b"ann".into(), Some(User { born: 1, rules: vec![rule.clone()] }));
        conceal(&[1; 32], &mut change);
        let concealed = &change.items.users[&b"ann"[..]].as_ref().unwrap().rules;
        let alias = alias(&successor(&[1; 32], [2; 32]), b"ann", &rule);
        assert!(
            rules::accepts(concealed, &[&rules::of_password(&alias)]) && !rules::accepts(concealed, &[&rule])
        );
    }

    #[test]
    fn gateway_cannot_go_back_before_its_first_entry_or_take_that_of_another() {
        let since = Since::new(&[1; 32], 7, 100);
        assert!(since.covers(&successor(&[1; 32], [2; 32]), 7, 100));
        assert!(!since.covers(&[1; 32], 7, 99) && !since.covers(&[1; 32], 8, 100));
        assert!(!Since { index: 1, ..since }.covers(&[1; 32], 7, 1));
    }

    #[test]
    fn words_and_errors_are_read_back() {
        let stubs = [(b"a \xff".into(), [3; 32]), (Vec::new(), [4; 32])].into();
        let presented = Presented { secret: u64::MAX, since: Since { index: 1, signature: 2 }, stubs };
        assert_eq!(Presented::decode(&presented.encode()), Some(presented));
        assert_eq!(Presented::decode(b"0"), None);
        for stale in [Stale::Own, Stale::Of(b"- \xff".into())] {
            assert_eq!(Stale::of_error(&stale.error()), Some(stale));
        }
    }
}
