//! An administrator who adds and revokes shared users during the faults, and the users who go on afterwards.
//!
//! A user logs in at every member that has it, and at the gateway. First its password is changed, or it is turned off,
//! and no server may serve a later login. Then it is deleted, or its connections are killed. Once that is answered, no
//! server may read or write for it, or let it add itself again. A command without a reply may still have had an effect,
//! so the converged cluster is checked too. Some users are not revoked, and all nodes must have them.
//! `fleet/file_users.rs` revokes users by an edit of the files.

use std::time::Duration;

use redisraft_sim::random::Random;

use super::logins::KEY;
use crate::fleet::{Fleet, former_module};
use crate::roster::{Change, Roster};
use crate::threads::{Worker, within};
use crate::violation::{Result, Violation};
use cluster::{Connection, PATIENCE, Server, Value};

/// How long a node may take to log a user in, or to answer one that is deleted.
const BRIEFLY: Duration = Duration::from_millis(300);
/// Between the logins and the deletion, so that a fault can begin there.
const PAUSE_MS: u64 = 800;
const KEPT_PER_MILLE: u64 = 250;
pub const PASSWORD: &str = "secret";

/// The users whose last change was answered.
#[derive(Default)]
pub struct Users {
    pub kept: Vec<String>,
    pub deleted: Vec<String>,
    /// The connections that were tried after a deletion or a new password.
    pub tried: u64,
}

/// The worker fails when a deleted user, or a login with a revoked password, is served.
pub fn start(fleet: &Fleet, mut random: Random, round: usize) -> Worker<Result<Users>> {
    let (roster, gateway) = (fleet.roster.clone(), fleet.gateway.as_ref().map(Server::port));
    Worker::start(move |goes_on| {
        let mut users = Users::default();
        for number in (0..).take_while(|_| goes_on()) {
            users.add_and_revoke(&roster, gateway, &mut random, format!("user-{round}-{number}"))?;
        }
        Ok(users)
    })
}

/// A connection with its port, and the position of the command that it is for.
type Open = (u16, usize, Connection);

/// The connections of one user to all nodes that accept its password.
pub struct Connections(String, Vec<Open>);

fn addition(name: &str) -> String {
    format!("ACL SETUSER {name} on >{PASSWORD} ~* +@all")
}

impl Connections {
    pub fn open(roster: &Roster, ports: &[u16], name: &str) -> Connections {
        let log_in = |port, is_readonly: bool| {
            let mut connection = roster.open(port, BRIEFLY)?;
            let is_in = connection.call(&["AUTH", name, PASSWORD]).ok()?.is_ok();
            (is_in && (!is_readonly || connection.call(&["READONLY"]).is_ok())).then_some(connection)
        };
        let at = |port: u16| (0..3).map_while(move |kind| Some((port, kind, log_in(port, kind == 0)?)));
        Connections(name.to_owned(), ports.iter().copied().flat_map(at).collect())
    }

    /// Sends a read, a write or a change of users on each. Returns how many were tried.
    ///
    /// # Errors
    /// When one is served.
    pub fn expect_refusals(self) -> Result<u64> {
        let Connections(user, mut open) = self;
        let commands =
            [format!("GET {KEY}"), format!("SET {KEY} {user}"), format!("RAFT.ACL {}", addition(&user))];
        for (_, kind, connection) in &mut open {
            // A closed connection is the usual outcome.
            drop(connection.send(&commands[*kind].split(' ').collect::<Vec<_>>()));
        }
        for (port, kind, connection) in &mut open {
            if let Some(reply) = connection.receive().ok().filter(|reply| !reply.is_error("")) {
                let what = format!("port {port} has answered {} with {reply}", commands[*kind]);
                return Err(Violation::DeletedUser { user, what });
            }
        }
        Ok(open.len() as u64)
    }
}

impl Users {
    fn add_and_revoke(
        &mut self,
        roster: &Roster,
        gateway: Option<u16>,
        random: &mut Random,
        name: String,
    ) -> Result<()> {
        let (members, pause_ms, is_kept) =
            (roster.ports(), random.between(20, PAUSE_MS), random.chance(KEPT_PER_MILLE));
        let ports = Vec::from_iter(members.iter().copied().chain(gateway));
        // A server of the former release does not tell the leader which connections it forwards for.
        let (is_turned_off, is_killed) =
            (random.chance(500), random.chance(500) && former_module().is_none());
        let mut is_made = |line: &str| roster.change(*random.pick(&members), line) == Change::Made;
        let is_added = is_made(&addition(&name));
        let open = (is_added && !is_kept).then(|| Connections::open(roster, &ports, &name));
        std::thread::sleep(Duration::from_millis(pause_ms));
        let Some(open) = open else {
            self.kept.extend(is_added.then_some(name));
            return Ok(());
        };
        let rules = if is_turned_off { "off".to_owned() } else { format!("<{PASSWORD} >another") };
        if !is_made(&format!("ACL SETUSER {name} {rules}")) {
            // That change may still come, and would add the user again.
            return Ok(());
        }
        roster.revoke(Some((name.clone(), PASSWORD.to_owned())));
        self.tried += Connections::open(roster, &ports, &name).expect_refusals()?;
        let ending = format!("{} {name}", if is_killed { "CLIENT KILL USER" } else { "ACL DELUSER" });
        if (0..3).any(|_| is_made(&ending)) {
            self.tried += open.expect_refusals()?;
            if !is_killed {
                roster.revoke(Some((name.clone(), "another".to_owned())));
                self.deleted.push(name);
            }
        }
        Ok(())
    }

    /// # Errors
    /// When a node of a converged cluster has a deleted user or its write, or lacks a user that was kept.
    pub fn judge(&self, fleet: &Fleet, bound: Duration) -> Result<()> {
        for node in fleet.present() {
            if let Some(Value::Bulk(user)) = fleet.ask(node, &format!("RAFT.DEBUG EXEC GET {KEY}"), PATIENCE)
            {
                let (user, what) =
                    (String::from_utf8_lossy(&user).into(), format!("node {node} has its write"));
                return Err(Violation::DeletedUser { user, what });
            }
            let check = || {
                let listed = fleet.ask(node, "ACL USERS", PATIENCE).map(|it| it.text()).unwrap_or_default();
                let has = |user: &&String| listed.split(' ').any(|listed| listed == *user);
                if let Some(user) = self.deleted.iter().find(has) {
                    return Err(Violation::DeletedUser {
                        user: user.clone(),
                        what: format!("node {node} has it"),
                    });
                }
                let missing = self.kept.iter().find(|user| !has(user));
                missing.map_or(Ok(()), |user| {
                    Err(Violation::Unshared { node, what: format!("it lacks {user}") })
                })
            };
            within(bound, || check().ok()).map_or_else(check, Ok)?;
        }
        Ok(())
    }
}
