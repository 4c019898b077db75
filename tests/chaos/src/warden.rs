//! An administrator who adds and deletes shared users during the faults, and the users who go on after their deletion.
//!
//! A user logs in at every node that has it. Once its deletion is answered, no node may read or write for it, or let it
//! add itself again. A command without a reply may still have had an effect, so the converged cluster is checked too.
//! Before the deletion its password is changed, and no node may serve a later login with the former one.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use redisraft_sim::random::Random;

use crate::fleet::Fleet;
use crate::session::{ask, Roster};
use crate::violation::{Result, Violation};
use cluster::{Connection, Value};

/// How long a node may take to log a user in, or to answer one that is deleted.
const BRIEFLY: Duration = Duration::from_millis(300);
const CHANGE: Duration = Duration::from_secs(3);
/// Between the logins and the deletion, so that a fault can begin there.
const PAUSE_MS: u64 = 400;
/// Only deleted users write this key.
const KEY: &str = "of-a-deleted-user";

pub struct Warden {
    stop: Arc<AtomicBool>,
    thread: JoinHandle<Result<Deleted>>,
}

/// The users whose deletion was answered, each with the number of its connections that were tried afterwards.
pub struct Deleted(Vec<(String, u64)>);

impl Warden {
    pub fn start(roster: Roster, mut random: Random, round: usize) -> Warden {
        let stop = Arc::<AtomicBool>::default();
        let stopped = Arc::clone(&stop);
        let thread = std::thread::spawn(move || {
            let mut deleted = Vec::new();
            for number in (0..).take_while(|_| !stopped.load(Ordering::Relaxed)) {
                let name = format!("user-{round}-{number}");
                if let Some(tried) = add_and_delete(&roster, &mut random, &name)? {
                    deleted.push((name, tried));
                }
            }
            Ok(Deleted(deleted))
        });
        Warden { stop, thread }
    }

    /// # Errors
    /// When a deleted user, or a login with a revoked password, was served.
    pub fn stop(self) -> Result<Deleted> {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.join().expect("the warden failed")
    }
}

/// Returns `None` unless both changes were answered. With `RAFT.ACL` a node outside the cluster refuses them, and does
/// not change its own users.
fn add_and_delete(roster: &Roster, random: &mut Random, name: &str) -> Result<Option<u64>> {
    let (ports, add) = (roster.ports(), format!("RAFT.ACL ACL SETUSER {name} on >secret ~* +@all"));
    let is_added = ask(*random.pick(&ports), &add, CHANGE).is_some_and(|reply| reply.is_ok());
    let open = if is_added { log_in_everywhere(&ports, name) } else { Vec::new() };
    std::thread::sleep(Duration::from_millis(random.between(20, PAUSE_MS)));
    let change = format!("RAFT.ACL ACL SETUSER {name} resetpass >another");
    let commands = [format!("GET {KEY}"), format!("SET {KEY} {name}"), add];
    let mut tried = 0;
    if is_added && ask(*random.pick(&ports), &change, CHANGE).is_some_and(|reply| reply.is_ok()) {
        tried += try_commands(name, log_in_everywhere(&ports, name), &commands)?;
    }
    let delete = |_| ask(*random.pick(&ports), &format!("RAFT.ACL ACL DELUSER {name}"), CHANGE);
    if !is_added || !(0..3).filter_map(delete).any(|reply| matches!(reply, Value::Integer(_))) {
        return Ok(None);
    }
    Ok(Some(tried + try_commands(name, open, &commands)?))
}

/// A connection with its port, and the position of the command that it is for.
type Open = (u16, usize, Connection);

fn log_in_everywhere(ports: &[u16], name: &str) -> Vec<Open> {
    let logins = ports.iter().flat_map(|port| [0, 1, 2].map(|kind| (*port, kind)));
    logins.filter_map(|(port, kind)| Some((port, kind, log_in(port, name, kind == 0)?))).collect()
}

/// Fails if a connection is served. Returns how many were tried.
fn try_commands(name: &str, open: Vec<Open>, commands: &[String; 3]) -> Result<u64> {
    let send = |(port, kind, mut connection): Open| {
        // A closed connection is the usual outcome.
        drop(connection.send(&commands[kind].split(' ').collect::<Vec<_>>()));
        (port, kind, connection)
    };
    let sent: Vec<_> = open.into_iter().map(send).collect();
    let tried = sent.len() as u64;
    for (port, kind, mut connection) in sent {
        if let Some(reply) = connection.receive().ok().filter(|reply| !reply.is_error("")) {
            let what = format!("port {port} has answered {} with {reply}", commands[kind]);
            return Err(Violation::DeletedUser { user: name.into(), what });
        }
    }
    Ok(tried)
}

fn log_in(port: u16, name: &str, is_readonly: bool) -> Option<Connection> {
    let mut connection = Connection::open(port).ok()?;
    connection.set_timeout(BRIEFLY).ok()?;
    let is_in = connection.call(&["AUTH", name, "secret"]).ok()?.is_ok();
    (is_in && (!is_readonly || connection.call(&["READONLY"]).is_ok())).then_some(connection)
}

impl Deleted {
    pub fn connections(&self) -> u64 {
        self.0.iter().map(|(_, tried)| tried).sum()
    }

    /// # Errors
    /// When a converged cluster has one of the users, or its write.
    pub fn judge(&self, fleet: &Fleet) -> Result<()> {
        for node in fleet.present() {
            let mut connection = fleet.nodes[node].server.connect();
            if let Value::Bulk(user) = connection.run(&format!("RAFT.DEBUG EXEC GET {KEY}")) {
                let (user, what) =
                    (String::from_utf8_lossy(&user).into(), format!("node {node} has its write"));
                return Err(Violation::DeletedUser { user, what });
            }
            let users: Vec<String> = connection.run("ACL USERS").array().iter().map(Value::text).collect();
            if let Some((user, _)) = self.0.iter().find(|(user, _)| users.contains(user)) {
                return Err(Violation::DeletedUser {
                    user: user.clone(),
                    what: format!("node {node} has it"),
                });
            }
        }
        Ok(())
    }
}
