//! An intruder who tries the revoked logins at every node: no password, former passwords, and deleted users.
//!
//! A node that joins, loads or lags may accept one, because it has other users than the cluster. It must read and write
//! nothing for that connection, and must have closed it when it has caught up.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::time::{Duration, Instant};

use crate::roster::{Login, Roster};
use crate::threads::{Worker, within};
use crate::violation::{Result, Violation};
use cluster::{Connection, Value};

/// No client that is served writes this key.
pub const KEY: &str = "of-a-revoked-login";
/// The pause between two visits to a node. One that is down is tried at each [`STEP`], to meet it as it starts.
const PERIOD: Duration = Duration::from_millis(400);
const STEP: Duration = Duration::from_millis(10);
const PATIENCE: Duration = Duration::from_millis(200);
/// A node's files have no password or the first one.
const OF_FILES: usize = 2;
/// A node that lags has some of the logins that were revoked last.
const NEWEST: usize = 2;
/// The most connections that are held in one round.
const MAX_HELD: usize = 300;

/// What a connection sends as soon as it has logged in. One sends nothing until the faults are over.
const FIRST_COMMANDS: [&[&str]; 3] = [&[], &["SET", KEY, "1"], &["GET", KEY]];

struct Intrusion {
    port: u16,
    login: Login,
    connection: Connection,
    has_sent: bool,
}

/// The connections whose revoked login a node has accepted.
#[derive(Default)]
pub struct Intrusions(Vec<Intrusion>);

pub fn start(roster: Roster) -> Worker<Intrusions> {
    Worker::start(move |goes_on| {
        let (mut intrusions, mut visited) = (Intrusions::default(), BTreeMap::<u16, Instant>::new());
        while goes_on() && intrusions.0.len() < MAX_HELD {
            for port in roster.ports() {
                if visited.get(&port).is_none_or(|at| at.elapsed() >= PERIOD)
                    && intrusions.visit(&roster, port)
                {
                    visited.insert(port, Instant::now());
                }
            }
            std::thread::sleep(STEP);
        }
        intrusions
    })
}

impl Intrusions {
    /// Tries the logins that are revoked by now at one node. Returns whether it takes connections.
    pub fn visit(&mut self, roster: &Roster, port: u16) -> bool {
        for login in worth_trying(roster.revoked()) {
            for command in FIRST_COMMANDS {
                let Some(mut connection) = roster.open(port, PATIENCE) else { return false };
                match log_in(&mut connection, &login) {
                    None => return true,
                    Some(false) => break,
                    Some(true) => {}
                }
                let has_sent = !command.is_empty();
                if connection.call(&["READONLY"]).is_ok() && (!has_sent || connection.send(command).is_ok()) {
                    self.0.push(Intrusion { port, login: login.clone(), connection, has_sent });
                }
            }
        }
        true
    }

    pub fn count(&self) -> u64 {
        self.0.len() as u64
    }

    /// To be called when the cluster has converged. Returns the number of connections.
    ///
    /// # Errors
    /// When one of them was served, is served now, or is still logged in after `bound`.
    pub fn judge(self, bound: Duration) -> Result<u64> {
        let count = self.count();
        for mut intrusion in self.0 {
            let outcome = within(bound, || intrusion.outcome(bound));
            if let Err(what) = outcome.unwrap_or(Err("is still logged in".to_owned())) {
                let login = intrusion.login.map_or("no password".to_owned(), |it| format!("{it:?}"));
                return Err(Violation::RevokedLogin {
                    login,
                    what: format!("at port {} it {what}", intrusion.port),
                });
            }
        }
        Ok(count)
    }
}

/// The oldest revoked logins of `default`, which are those of the nodes' files, and the newest of any user.
fn worth_trying(mut revoked: Vec<Login>) -> Vec<Login> {
    let newest = revoked.split_off(revoked.len().saturating_sub(NEWEST));
    let is_of_default = |login: &Login| login.as_ref().is_none_or(|(user, _)| user == "default");
    revoked.into_iter().filter(is_of_default).take(OF_FILES).chain(newest).collect()
}

/// Returns whether the node accepts the login, or `None` if it does not answer.
fn log_in(connection: &mut Connection, login: &Login) -> Option<bool> {
    Some(match login {
        Some((user, password)) => connection.call(&["AUTH", user, password]).ok()?.is_ok(),
        None => !connection.call(&["PING"]).ok()?.is_error("NOAUTH"),
    })
}

impl Intrusion {
    /// Returns `None` while the connection is logged in and gets errors.
    fn outcome(&mut self, bound: Duration) -> Option<std::result::Result<(), String>> {
        let has_sent = std::mem::take(&mut self.has_sent);
        let connection = &mut self.connection;
        let sent = if has_sent { Ok(()) } else { connection.send(&["GET", KEY]) };
        match sent.and_then(|()| connection.set_timeout(bound)).and_then(|()| connection.receive()) {
            Err(error) if error.kind() == ErrorKind::TimedOut => {
                Some(Err("gets no reply and no close".to_owned()))
            }
            Err(_) => Some(Ok(())),
            Ok(reply @ Value::Error(_)) => reply.is_error("NOAUTH").then_some(Ok(())),
            Ok(reply) => Some(Err(format!("was served with {reply}"))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_password_of_the_files_is_tried_however_many_users_were_revoked_around_it() {
        let of = |user: &str, password: &str| Some((user.to_owned(), password.to_owned()));
        let (first, second) = (of("default", "first"), of("default", "second"));
        let revoked = vec![None, of("a", "x"), first.clone(), second, of("b", "x"), of("c", "x")];
        assert_eq!(worth_trying(revoked), [None, first, of("b", "x"), of("c", "x")]);
        assert_eq!(worth_trying(vec![None]), [None]);
    }
}
