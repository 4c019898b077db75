//! A member's side of `model/tickets.rs`: issues tickets, and checks those that a gateway proves.

use crate::keyspace::Commands;
use crate::shared_config::Local;
use redisraft_model::shared_config::{Word, rules};
use redisraft_model::tickets::{self, Stale, Ticket};
use redisraft_resp::Reply;
use redisraft_storage::limits::Secret;

/// The life of a login that needs no password.
const NO_PASSWORD: &[u8] = b"nopass";

/// A login that a gateway has proven.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Proven {
    pub user: Word,
    life: Word,
}

/// The rules with which the server's own user of this name lets a client in: its passwords, or `nopass`.
pub fn passwords_at(server: &impl Commands, user: &[u8]) -> Vec<Word> {
    let found = server.call(0, &[b"ACL", b"GETUSER", user]).unwrap_or(Reply::Nil);
    let list = |field| found.field(field).into_iter().flat_map(Reply::elements).filter_map(Reply::bytes);
    if !list("flags").any(|flag| flag == b"on") {
        return Vec::new();
    }
    let hashes = list("passwords").map(|hash| [b"#", hash].concat());
    hashes.chain(list("flags").filter(|flag| *flag == NO_PASSWORD).map(Word::from)).collect()
}

/// Whether these results of [`passwords_at`] let a client in without a password.
pub fn needs_no_password(passwords: &[Word]) -> bool {
    passwords.iter().any(|rule| rule == NO_PASSWORD)
}

/// The users of a member.
pub struct Users<'a, S> {
    pub shared: &'a Local,
    pub server: &'a S,
}

impl<S: Commands> Users<'_, S> {
    fn shared_life(&self, user: &[u8]) -> Option<Word> {
        let state = self.shared.state();
        state
            .users
            .get(user)
            .filter(|_| state.is_on() && !self.shared.is_own_user(user))
            .map(tickets::life_of)
    }

    fn lives(&self, user: &[u8]) -> Vec<Word> {
        self.shared_life(user).map_or_else(|| passwords_at(self.server, user), |life| vec![life])
    }

    /// The ticket for a connection that is logged in as `user`. `password` is the rule for the last one that the
    /// connection has presented for that user.
    pub fn issue(&self, secret: &Secret, user: &[u8], password: Option<&Word>) -> Option<Ticket> {
        let fits = |life: &Word| Some(life) == password || life == NO_PASSWORD;
        let life =
            self.shared_life(user).or_else(|| passwords_at(self.server, user).into_iter().find(fits))?;
        Some(tickets::issue(secret, user, &life))
    }

    /// The ticket for a client that has not logged in, if such a client is served.
    pub fn issue_anonymous(&self, secret: &Secret) -> Option<Ticket> {
        let user = b"default";
        let is_open = match self.shared_life(user).and(self.shared.state().users.get(&user[..])) {
            Some(shared) => rules::is_on(&shared.rules) && rules::accepts(&shared.rules, &[]),
            None => true,
        };
        self.issue(secret, user, None).filter(|_| is_open)
    }

    /// Finds the login whose ticket `is_proven` recognizes.
    pub fn check(&self, secret: &Secret, user: &[u8], is_proven: impl Fn(&Ticket) -> bool) -> Option<Proven> {
        let life =
            self.lives(user).into_iter().find(|life| is_proven(&tickets::issue(secret, user, life)))?;
        Some(Proven { user: user.into(), life })
    }

    pub fn lasts(&self, proven: &Proven) -> bool {
        self.lives(&proven.user).contains(&proven.life)
    }

    /// Checks the pairs of user and proof of a `RAFT.FORWARD` (A10). The first pair is the gateway's own, and
    /// `acts_as` must be among the others. All tickets must be of one secret, which is returned.
    ///
    /// # Errors
    /// The first ticket that does not count.
    pub fn admit(
        &self,
        secrets: impl IntoIterator<Item = Secret>,
        pairs: &[[&[u8]; 2]],
        acts_as: Option<&[u8]>,
        is_proof_of: impl Fn(&Ticket, &[u8]) -> bool,
    ) -> Result<(Secret, Vec<Proven>), Stale> {
        let check = |secret: &Secret, [user, proof]: &[&[u8]; 2]| {
            self.check(secret, user, |ticket| is_proof_of(ticket, proof))
        };
        let (own, others) = pairs.split_first().ok_or(Stale::Own)?;
        let found = secrets
            .into_iter()
            .find_map(|secret| Some((secret, check(&tickets::key_of_gateways(&secret), own)?)));
        let (secret, own) = found.ok_or(Stale::Own)?;
        if let Some(user) = acts_as.filter(|user| !others.iter().any(|[other, _]| other == user)) {
            return Err(Stale::Of(user.into()));
        }
        let others = others.iter().map(|pair| check(&secret, pair).ok_or_else(|| Stale::Of(pair[0].into())));
        Ok((secret, [Ok(own)].into_iter().chain(others).collect::<Result<_, _>>()?))
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use redisraft_model::shared_config::{Change, SWITCH, User};

    pub const SECRET: Secret = [1; 32];

    /// A server whose every user is on, and has these passwords.
    pub struct Stub(pub &'static [&'static str]);

    impl Commands for Stub {
        fn call(&self, _: u32, _: &[&[u8]]) -> Result<Reply, String> {
            let bulk = |word: &[u8]| Reply::Bulk(word.into());
            let hashes = self.0.iter().map(|it| bulk(&rules::of_password(it.as_bytes())[1..])).collect();
            let fields =
                [bulk(b"flags"), Reply::Array(vec![bulk(b"on")]), bulk(b"passwords"), Reply::Array(hashes)];
            Ok(Reply::Array(fields.into()))
        }
    }

    /// Shared users with their versions of birth.
    pub fn shared(users: &[(&str, u64)]) -> Local {
        let (mut local, mut change) = (Local::new(&[], ""), Change { version: 1, ..Change::default() });
        change.items.settings.insert(SWITCH.into(), "yes".into());
        for (name, born) in users {
            let user = User { born: *born, rules: vec![b"on".into(), rules::of_password(b"word")] };
            change.items.users.insert(name.as_bytes().into(), Some(user));
        }
        local.apply(&Stub(&[]), &change);
        local
    }

    #[test]
    fn gateway_acts_only_as_a_user_whose_ticket_it_proves_beside_its_own() {
        let local = shared(&[("gateway", 1), ("ann", 1), ("bob", 1)]);
        let users = Users { shared: &local, server: &Stub(&[]) };
        let own = users.issue(&tickets::key_of_gateways(&SECRET), b"gateway", None).unwrap();
        let ann = users.issue(&SECRET, b"ann", None).unwrap();
        let admit = |pairs: &[[&[u8]; 2]], user: &[u8]| {
            users.admit([[2; 32], SECRET], pairs, Some(user), |ticket, proof| ticket == proof).map(|it| it.0)
        };
        assert_eq!(admit(&[[b"gateway", &own], [b"ann", &ann]], b"ann"), Ok(SECRET));
        assert_eq!(admit(&[[b"gateway", &own], [b"ann", &ann]], b"bob"), Err(Stale::Of(b"bob".into())));
        assert_eq!(admit(&[[b"gateway", &own], [b"bob", &ann]], b"bob"), Err(Stale::Of(b"bob".into())));
        assert_eq!(admit(&[[b"gateway", &own]], b"gateway"), Err(Stale::Of(b"gateway".into())));
        assert_eq!(admit(&[[b"gateway", &ann], [b"ann", &ann]], b"ann"), Err(Stale::Own));
        assert_eq!(admit(&[[b"ann", &ann], [b"ann", &ann]], b"ann"), Err(Stale::Own));
        assert_eq!(admit(&[], b"ann"), Err(Stale::Own));
    }

    #[test]
    fn ticket_of_a_shared_user_does_not_fit_the_next_user_of_that_name() {
        let [before, after] = [1, 2].map(|born| shared(&[("ann", born)]));
        let [before, after] = [&before, &after].map(|shared| Users { shared, server: &Stub(&[]) });
        let ticket = before.issue(&SECRET, b"ann", None).unwrap();
        let proven = before.check(&SECRET, b"ann", |it| *it == ticket).unwrap();
        assert!(before.lasts(&proven) && !after.lasts(&proven));
        assert_eq!(after.check(&SECRET, b"ann", |it| *it == ticket), None);
    }

    #[test]
    fn ticket_of_an_unshared_user_ends_with_its_password() {
        let shared = &Local::new(&[], "");
        let [both, one] = [&Stub(&["old", "new"]), &Stub(&["new"])].map(|server| Users { shared, server });
        let ticket = both.issue(&SECRET, b"ann", Some(&rules::of_password(b"old"))).unwrap();
        assert!(!one.lasts(&both.check(&SECRET, b"ann", |it| *it == ticket).unwrap()));
        assert_eq!(one.issue(&SECRET, b"ann", Some(&rules::of_password(b"old"))), None);
        assert_eq!(one.issue_anonymous(&SECRET), None);
    }
}
