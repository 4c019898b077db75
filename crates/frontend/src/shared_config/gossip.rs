//! How groups come to agree on their users (`model/shared_config/stamps.rs`) while no client waits.
//!
//! | `RAFT.USERS deployment group ..` | at | reply |
//! |---|---|---|
//! | `PULL digest name` | the leader | [`SAME`], [`NEW`], [`OFF`], or the next records after that name, which end with none |
//! | `PUSH records` | any node | when they are merged and committed: `OK`, or [`CONFLICT`] if this group has a later one |
//! | `KILL name` | any node | when `CLIENT KILL USER` is committed: `OK` |
//!
//! A leader pulls from each group, merges what it lacks, and pushes what that group lacks. Either one's call suffices, as
//! a group that was down may not know the other's password yet. A suspended group only pulls, as it may be a clone.

use super::Local;
use crate::slots::Map;
use redisraft_model::bridge::Answer;
use redisraft_model::shared_config::{Edit, SWITCH, Scope, State, UsersAndSettings, Word};
use redisraft_text::{echo, number};
use std::collections::BTreeMap;

pub const SAME: &str = "SAME";
/// The group lacks the users of the deployment.
pub const NEW: &str = "NEW";
/// The group does not share its users.
pub const OFF: &str = "OFF";
pub const CONFLICT: &str = "CONFLICT";

/// A page ends with the record that fills it.
const PAGE_BYTES: usize = 128 << 10;
/// The pause between two pulls from a group: after a change or a failure, and while it is known to agree.
const PAUSE_US: u64 = 500_000;
const CALM_PAUSE_US: u64 = 10_000_000;

/// The group that a call is meant for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Callee {
    pub deployment: String,
    pub name: String,
    /// The last known leader first.
    pub addresses: Vec<String>,
}

impl Callee {
    pub fn of(map: &Map, name: &str) -> Callee {
        let addresses = map.groups[name].nodes.iter().map(|node| node.addr.clone()).collect();
        Callee { deployment: map.deployment.clone(), name: name.into(), addresses }
    }
}

/// The words of `RAFT.USERS` after the deployment and the group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UsersCall<'w> {
    /// `digest` is the caller's, and `after` the last name of the previous page, or empty.
    Pull { digest: u64, after: &'w [u8] },
    /// Encoded [`UsersAndSettings`].
    Push { records: &'w [u8] },
    /// Closes the connections of this user.
    Kill { user: &'w [u8] },
}

impl<'w> UsersCall<'w> {
    pub fn encode(self) -> Vec<Vec<u8>> {
        match self {
            UsersCall::Pull { digest, after } => {
                vec![b"PULL".into(), digest.to_string().into(), after.into()]
            }
            UsersCall::Push { records } => vec![b"PUSH".into(), records.into()],
            UsersCall::Kill { user } => vec![b"KILL".into(), user.into()],
        }
    }

    pub fn decode(words: &[&'w [u8]]) -> Option<UsersCall<'w>> {
        match *words {
            [b"PULL", digest, after] => Some(UsersCall::Pull { digest: number(digest)?, after }),
            [b"PUSH", records] => Some(UsersCall::Push { records }),
            [b"KILL", user] => Some(UsersCall::Kill { user }),
            _ => None,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Pulled {
    /// With the digest that was sent.
    Same(u64),
    New,
    Off,
    All(UsersAndSettings),
    Failed(String),
}

#[derive(Default)]
struct Partner {
    /// `None` after a copy, and before the first answer.
    last: Option<Pulled>,
    /// When the last exchange has ended; `None` while one runs.
    ended_us: Option<u64>,
}

#[derive(Default)]
pub struct Gossip(BTreeMap<String, Partner>);

impl Gossip {
    /// The groups with which an exchange begins now.
    pub fn begin(&mut self, state: &State, map: &Map, now_us: u64) -> Vec<Callee> {
        let is_due = |partner: &Partner| {
            let is_calm = partner.last == Some(Pulled::Same(state.digest));
            partner.ended_us.is_some_and(|at| now_us >= at + if is_calm { CALM_PAUSE_US } else { PAUSE_US })
        };
        let due = map.others().filter(|(name, _)| self.0.get(*name).is_none_or(is_due));
        let due: Vec<Callee> = due.map(|(name, _)| Callee::of(map, name)).collect();
        due.iter().for_each(|it| self.0.entry(it.name.clone()).or_default().ended_us = None);
        due
    }

    /// `last` is `None` if copies were exchanged.
    pub fn end(&mut self, name: &str, last: Option<Pulled>, now_us: u64) {
        let partner = self.0.entry(name.into()).or_default();
        match &last {
            _ if last == partner.last => {}
            Some(Pulled::Failed(reason)) => log::warn!("users are not exchanged with group {name}: {reason}"),
            Some(Pulled::Off) => log::warn!("group {name} has its own users: set {SWITCH} there"),
            _ => {}
        }
        *partner = Partner { last, ended_us: Some(now_us) };
    }

    /// Whether this group's users become those of the deployment. No other group may have any. Of those that share, the
    /// owner of slot 0 goes first, and then the first by name.
    pub fn founds(&self, state: &State, map: &Map) -> bool {
        let order = |name: &str| (name != map.owners.at(0).owner, name.to_string());
        let yields = |name: &str| match self.0.get(name).and_then(|it| it.last.as_ref()) {
            Some(Pulled::New) => order(&map.name) < order(name),
            last => last == Some(&Pulled::Off),
        };
        !state.has_users_of(&map.deployment) && map.others().all(|(name, _)| yields(name))
    }
}

/// The digest that this group sends when it pulls users. It is 0 until the group has the users of this deployment. That
/// forces a full copy, which the group needs even if the users from its former deployment are equal.
pub fn digest_to_pull(state: &State, map: &Map) -> u64 {
    if state.has_users_of(&map.deployment) { state.digest } else { 0 }
}

/// For all records of another group: the edit that this one needs, and the records that the other lacks.
pub fn compare(
    state: &State,
    map: &Map,
    cluster_id: &str,
    mut theirs: UsersAndSettings,
) -> (Option<Edit>, Option<UsersAndSettings>) {
    if !state.has_users_of(&map.deployment) {
        return (Some(Edit::of_copy(Scope::AllUsers, &map.deployment, theirs)), None);
    }
    let lacking = state.copy(state.names_after(b"").filter(|name| state.is_ahead_of(&theirs, name)));
    let known: Vec<Word> =
        theirs.stamps.keys().filter(|name| !state.is_behind(&theirs, name)).cloned().collect();
    known.iter().for_each(|name| _ = (theirs.stamps.remove(name), theirs.users.remove(name)));
    (
        (!theirs.stamps.is_empty()).then(|| Edit::of_copy(Scope::Amend, &map.deployment, theirs)),
        (!lacking.stamps.is_empty() && !map.is_suspended(cluster_id)).then_some(lacking),
    )
}

#[derive(Debug, PartialEq, Eq)]
pub enum Served {
    Status(&'static str),
    Page(Vec<u8>),
    /// The reply is that of [`merged`], once this edit is made.
    Merges(Edit),
}

/// Decides on the arguments of `RAFT.USERS`. An error is the reply.
pub fn serve(state: &State, map: Option<&Map>, leads: bool, words: &[&[u8]]) -> Result<Served, String> {
    const OWN: &str = "ERR RAFT.USERS is for the groups of a deployment: use ACL SETUSER and ACL DELUSER";
    let [deployment, name, call @ ..] = words else { return Err(OWN.into()) };
    let map = map.filter(|it| [*deployment, *name] == [it.deployment.as_bytes(), it.name.as_bytes()]);
    let map =
        map.ok_or_else(|| format!("TRYAGAIN this node is not of group '{}' of that deployment", echo(name)))?;
    let is_new = !state.has_users_of(&map.deployment);
    Ok(match UsersCall::decode(call).ok_or(OWN)? {
        UsersCall::Pull { .. } if !leads => return Err("TRYAGAIN this node does not lead".into()),
        _ if !state.is_on() => Served::Status(OFF),
        UsersCall::Pull { .. } if is_new => Served::Status(NEW),
        UsersCall::Pull { digest, after: b"" } if digest == state.digest => Served::Status(SAME),
        UsersCall::Pull { after, .. } => {
            let (mut page, mut names) = (Vec::new(), state.names_after(after));
            while let Some(name) = names.next().filter(|_| page.len() < PAGE_BYTES) {
                state.copy([name]).encode(&mut page);
            }
            Served::Page(page)
        }
        UsersCall::Kill { user } => Served::Merges(Edit::killing(user)),
        UsersCall::Push { .. } if is_new => {
            return Err("TRYAGAIN it has not fetched the users of the deployment yet".into());
        }
        UsersCall::Push { records } => Served::Merges(Edit::of_copy(
            Scope::Amend,
            &map.deployment,
            UsersAndSettings::decode(records).ok_or(OWN)?,
        )),
    })
}

/// The reply to a `PUSH` whose edit has got this answer.
pub fn merged(local: &Local, copy: &UsersAndSettings, answer: Answer) -> Answer {
    match copy.users.keys().find(|name| local.refuses(name)) {
        _ if !matches!(answer, Answer::Count(_)) => answer,
        _ if copy.stamps.keys().any(|name| local.state().is_ahead_of(copy, name)) => {
            Answer::Text(CONFLICT.into())
        }
        Some(name) => {
            Answer::Refused(format!("its server refuses a rule of '{}', who has no rights there", echo(name)))
        }
        None => Answer::Ok,
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::slots::Group;

    /// Group b has all slots, and a has joined.
    pub fn maps() -> [Map; 2] {
        let mut first = Map::new("d", "b", "id", Vec::new());
        let joined = first.admit("a", Group { cluster_id: "other".into(), ..Group::default() }).unwrap();
        [first, joined]
    }

    pub fn founded() -> State {
        let mut state = State::sample("ann");
        state.make(Edit::founding("d")).unwrap();
        state
    }

    #[test]
    fn one_group_founds_and_only_when_it_has_heard_all() {
        let failed = Some(Pulled::Failed("down".into()));
        for (heard, expected) in [
            (Some(Pulled::New), [true, false]),
            (Some(Pulled::Off), [true; 2]),
            (None, [false; 2]),
            (failed, [false; 2]),
        ] {
            let mut gossip = Gossip::default();
            ["a", "b"].into_iter().for_each(|name| gossip.end(name, heard.clone(), 0));
            assert_eq!(maps().map(|map| gossip.founds(&State::sample("ann"), &map)), expected, "{heard:?}");
        }
    }

    #[test]
    fn a_group_is_called_once_at_a_time_and_seldom_while_it_agrees() {
        let (mut gossip, mut state, [map, _]) = (Gossip::default(), founded(), maps());
        assert_eq!([0, CALM_PAUSE_US].map(|now| gossip.begin(&state, &map, now).len()), [1, 0]);
        gossip.end("a", Some(Pulled::Same(state.digest)), 0);
        assert_eq!(gossip.begin(&state, &map, PAUSE_US), []);
        state.set("ann", None);
        assert_eq!(gossip.begin(&state, &map, PAUSE_US), [Callee::of(&map, "a")]);
    }

    proptest::proptest! {
        #[test]
        fn a_damaged_push_is_refused_or_merged_and_never_deletes_default(at: usize, byte: u8) {
            let (mut state, [map, _], mut bytes) = (founded(), maps(), Vec::new());
            state.copy(state.names_after(b"")).encode(&mut bytes);
            let at = at % bytes.len();
            bytes[at] = if byte < 128 { b'0' + byte % 10 } else { byte };
            if let Ok(Served::Merges(edit)) = serve(&state, Some(&map), true, &[b"d", b"b", b"PUSH", &bytes]) {
                assert!(state.make(edit).is_err() || state.users.contains_key(&b"default"[..]));
            }
        }
    }

    #[test]
    fn only_changes_are_exchanged_and_a_suspended_group_sends_none() {
        let (mut own, mut other, [map, _]) = (founded(), founded(), maps());
        own.set("bob", Some("on"));
        other.set("ann", None);
        let Ok(Served::Page(page)) = serve(&other, Some(&map), true, &[b"d", b"b", b"PULL", b"0", b""])
        else {
            panic!("no page")
        };
        for (cluster_id, told) in [("id", Some(own.copy([&"bob".into()]))), ("restored", None)] {
            let taken = Edit::of_copy(Scope::Amend, "d", other.copy([&"ann".into()]));
            assert_eq!(
                compare(&own, &map, cluster_id, UsersAndSettings::decode(&page).unwrap()),
                (Some(taken), told)
            );
        }
        for line in ["d a PULL 0 ", "e b PULL 0 ", "d b PUSH x", "d b", ""] {
            let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
            assert!(serve(&own, Some(&map), true, &words).is_err(), "{line}");
        }
    }
}
