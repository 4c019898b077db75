//! Administrators who add and delete shared users at any node, and the checks of N12 to N14 and N16.

use crate::coverage::mark;
use crate::network::Host;
use crate::simulation::{Event, Simulation};
use redisraft_consensus::Index;
use redisraft_frontend::shared_config::logins::Logins;
use redisraft_model::bridge::{AdminRequest, Answer, Bridge, RequestId, ToNode};
use redisraft_model::shared_config::{Change, Edit, FromServer, SWITCH, Scope, State, ToServer, Word};
use std::collections::BTreeMap;

/// The mean time between two requests.
const PERIOD_US: u64 = 150_000;
/// A rule that the server of the first machine does not know.
const NEW_RULE: &[u8] = b"+new";

/// The name of a user goes on with `/` and the name of the user that has added it, if there is one.
fn own_part(name: &[u8]) -> &[u8] {
    name.split(|byte| *byte == b'/').next().unwrap_or_default()
}

fn author_of(name: &[u8]) -> Option<&[u8]> {
    name.split(|byte| *byte == b'/').nth(1)
}

/// The users of one server.
#[derive(Default)]
pub struct Users {
    pub state: State,
    /// The machine, if users are shared in this seed.
    pub host: Option<Host>,
    pub is_of_group: bool,
    /// A gateway may get several changes merged into one. [`Committed::check_gateway`] checks the result.
    pub is_of_gateway: bool,
    logins: Logins,
    clients: u64,
    /// The clients whose logins are not confirmed, each with the version that was committed when it logged in.
    unconfirmed: BTreeMap<u64, u64>,
}

impl Users {
    pub fn handle(&mut self, message: ToServer, bridge: &Bridge) {
        bridge.tell_raft(ToNode::Sharing(match message {
            ToServer::Apply(change) => {
                let is_merged = self.is_of_gateway && change.version > self.state.version;
                assert!(
                    change.is_whole || is_merged || change.version == self.state.version + 1,
                    "a server misses a change"
                );
                self.state.apply(&change);
                FromServer::Applied
            }
            ToServer::Check(check, items, _) => {
                let is_new = items.users.values().flatten().any(|user| user.rules == [NEW_RULE]);
                FromServer::Checked(check, (is_new && self.host == Some(0)).then(|| "Unknown command".into()))
            }
            ToServer::Confirmed(question) => {
                self.logins.confirm(question);
                return self.unconfirmed.retain(|client, needed| {
                    let (is_confirmed, version) = (self.logins.is_confirmed(*client), self.state.version);
                    assert!(
                        !is_confirmed || version >= *needed,
                        "N16: a login is confirmed at a server with version {version} of {needed}"
                    );
                    !is_confirmed
                });
            }
            ToServer::Expect | ToServer::Founded => return,
            ToServer::Describe => {
                let mut edit = Edit::of_users(Scope::Begin { after: self.state.version }, []);
                edit.items.settings.insert(SWITCH.into(), "yes".into());
                FromServer::Begin(edit)
            }
        }));
    }

    /// A client logs in while `committed` is the cluster's version.
    pub fn log_in(&mut self, committed: u64, bridge: &Bridge) {
        self.clients += 1;
        self.logins.connected(self.clients, true);
        self.unconfirmed.insert(self.clients, committed);
        let question = self.logins.question().expect("a login raises a question");
        bridge.tell_raft(ToNode::Sharing(FromServer::Confirm(question)));
    }

    pub fn has_unconfirmed_logins(&self) -> bool {
        !self.unconfirmed.is_empty()
    }

    /// The node was removed. Its clients leave.
    pub fn leave(&mut self) {
        self.state = State::default();
        std::mem::take(&mut self.unconfirmed).into_keys().for_each(|client| self.logins.forget(client));
    }

    /// The second machine differs, so that it hands over when it is elected. A group's nodes must agree on `databases`.
    pub fn tell_values(&self, bridge: &Bridge) {
        let name = if self.is_of_group { "maxmemory" } else { "databases" };
        let values = |host| [(name.to_string(), if host == 1 { "1" } else { "16" }.to_string())].into();
        self.host
            .into_iter()
            .for_each(|host| bridge.tell_raft(ToNode::Sharing(FromServer::Values(values(host)))));
    }
}

/// The committed changes.
#[derive(Default)]
pub struct Committed {
    pub state: State,
    versions: BTreeMap<Index, u64>,
    /// The names of the users in each version.
    names: BTreeMap<u64, Vec<Word>>,
    /// How often each user was set.
    sets: BTreeMap<Word, u64>,
}

impl Committed {
    /// Asserts that a gateway has exactly the users of its version. Skips a version that the judge has not seen yet,
    /// which a damaged disk can cause.
    pub fn check_gateway(&self, state: &State) {
        let is_right = self.names.get(&state.version).is_none_or(|names| state.users.keys().eq(names));
        assert!(is_right, "a gateway has other users than version {}", state.version);
    }

    pub fn take(&mut self, index: Index, change: &Change) {
        assert_eq!(change.version, self.state.version + 1, "N12: entry {index}");
        for name in change.items.users.keys().filter(|name| !self.sets.contains_key(*name)) {
            let author =
                author_of(name).filter(|author| !self.state.users.keys().any(|it| own_part(it) == *author));
            assert_eq!(author, None, "N14: entry {index} is of a user that was deleted");
        }
        self.state.apply(change);
        self.names.insert(change.version, self.state.users.keys().cloned().collect());
        self.versions.insert(index, change.version);
        for (name, _) in change.items.users.iter().filter(|(_, user)| user.is_some()) {
            let count = self.sets.entry(name.clone()).or_default();
            *count += 1;
            assert_eq!(*count, 1, "N12: entry {index} repeats a request");
        }
    }

    /// A server that had `version` has executed the feed up to entry `index`.
    pub fn check_fed(&self, index: Index, version: u64) {
        let needed = self.versions.range(..=index).next_back().map_or(0, |(_, version)| *version);
        assert!(
            version >= needed,
            "N13: entry {index} is fed to a server with version {version} of {needed}"
        );
    }
}

#[derive(Default)]
pub struct Administrators {
    users: u64,
    /// The requests that wait, by machine, life and request id: the user, and whether it is deleted.
    waiting: BTreeMap<(Host, u64, RequestId), (Word, bool)>,
    /// The users that were answered as set, and are not being deleted.
    added: Vec<Word>,
    refused: Vec<Word>,
}

impl Simulation {
    pub fn edit_users(&mut self) {
        if self.quiet {
            return;
        }
        self.queue.after(self.asking.below(2 * PERIOD_US), Event::EditUsers);
        let host = self.asking.index(self.machines.len());
        let Some(process) = self.machines[host].process.as_mut().filter(|it| it.node.is_some()) else {
            return;
        };
        process.server.users.log_in(self.judge.shared.state.version, &process.world.bridge);
        let administrators = &mut self.administrators;
        // The newest user is the next to be deleted.
        let known = &process.server.users.state;
        let author = known.users.iter().max_by_key(|(_, user)| user.born).map(|(name, _)| name);
        let (name, rules) = match administrators.added.pop_if(|_| self.asking.chance(400)) {
            Some(name) => (name, None),
            None => {
                administrators.users += 1;
                let rule = if self.asking.chance(100) { NEW_RULE } else { b"on" };
                let mut name = format!("user{}", administrators.users).into_bytes();
                author.into_iter().for_each(|author| name.extend([b"/", own_part(author)].concat()));
                (name, Some(vec![rule.to_vec()]))
            }
        };
        let checked_rights =
            author.filter(|_| rules.is_some()).and_then(|author| known.checked_rights(author));
        let request_id = process.server.new_request_id();
        administrators.waiting.insert((host, process.life, request_id), (name.clone(), rules.is_none()));
        let edit = Edit { checked_rights, ..Edit::of_users(Scope::Amend, [(name, rules)]) };
        process.world.bridge.tell_raft(ToNode::Admin { request_id, request: AdminRequest::Edit(edit) });
        self.plan_turns(host);
    }

    pub fn edit_answered(&mut self, host: Host, request_id: RequestId, answer: &Answer) {
        let administrators = &mut self.administrators;
        let Some((name, deletes)) =
            administrators.waiting.remove(&(host, self.machines[host].life, request_id))
        else {
            return;
        };
        match answer {
            Answer::Count(deleted) => {
                let exists = self.judge.shared.state.users.contains_key(&name);
                assert_eq!(
                    (exists, *deleted),
                    (!deletes, deletes.into()),
                    "an answered change is committed, once"
                );
                mark(if deletes { "user deleted" } else { "user added" });
                administrators.added.extend((!deletes).then_some(name));
            }
            Answer::Refused(reason) if reason.contains("may have been made") => {}
            Answer::Outdated => {
                mark("request of a deleted user refused");
                administrators.refused.push(name);
            }
            _ => administrators.refused.extend((!deletes).then_some(name)),
        }
    }

    /// What has not converged yet on the machine of a member.
    pub fn lacks_users(&self, host: Host) -> Option<String> {
        let (process, committed) = (self.machines[host].process.as_ref()?, &self.judge.shared);
        let made = self.administrators.refused.iter().find(|name| committed.sets.contains_key(*name));
        assert_eq!(made, None, "a change that was refused is made");
        if process.server.users.state != committed.state {
            return Some(format!("the server of machine {host} has other users"));
        }
        if !process.server.users.unconfirmed.is_empty() {
            return Some(format!("a login at machine {host} is not confirmed"));
        }
        let waits = |(at, life, _): &(Host, u64, RequestId)| (*at, *life) == (host, process.life);
        self.administrators
            .waiting
            .keys()
            .any(waits)
            .then(|| format!("an administrator waits at machine {host}"))
    }
}
