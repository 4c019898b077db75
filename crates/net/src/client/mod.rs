//! The one way to call another node, as a client of its Redis port. Everything here blocks, so call it only from a
//! thread that may block.
//!
//! | part | job |
//! |---|---|
//! | [`Client`] | one request, on a connection of its own; or a [`Connection`] that stays open |
//! | [`LeaderClient`] | finds a leader, logs in, and notices a successor. A [`Route`] adapts it to a protocol |
//! | [`retry`] | repeats a call as a [`RetryPolicy`] says |
//! | [`CallError`] | whether a failed call was executed, and whether a retry may help |

mod connection;
mod error;
mod leader;
mod retry;

pub use connection::{Connection, try_port};
pub use error::{CallError, Cause, ErrorCode, Executed, Retryability};
pub use leader::{LeaderClient, Login, Route, Timeouts, Transport};
pub use retry::{Clock, RetryPolicy, SystemClock, retry};

use crate::limits::MAX_REDIRECTS;
use crate::tls::Tls;
use crate::{Resolve, by_the_system};
use redisraft_resp::Reply;
use std::time::{Duration, Instant};

/// How long after the first reply of a pipeline the second one is awaited.
const SECOND_REPLY: Duration = Duration::from_millis(100);

/// Sends commands to other servers, each on a connection of its own.
#[derive(Clone)]
pub struct Client {
    /// `None` for plain TCP.
    pub tls: Option<Tls>,
    /// User and password.
    pub credentials: Option<(String, String)>,
    /// The timeout of one request, including redirects. It covers everything but name resolution.
    pub timeout: Duration,
}

/// The reply to a request, or the error reply to the login before it.
type Answer = Result<Reply, String>;

impl Client {
    /// Logs in at `address` (`host:port`), sends a command, and follows `MOVED`. Returns the address that has answered,
    /// and its reply, which may be an error.
    pub fn call(&self, address: &str, words: &[impl AsRef<[u8]>]) -> Result<(String, Reply), CallError> {
        let (address, answer) = self.request(address, words)?;
        let reply = answer.map_err(|error| refused_login(&address, &error))?;
        Ok((address, reply))
    }

    /// Like [`call`](Self::call), but refused credentials are an error reply too.
    pub fn ask(&self, address: &str, words: &[&str]) -> Result<Reply, CallError> {
        Ok(self.request(address, words)?.1.unwrap_or_else(Reply::Error))
    }

    /// Opens a connection for several commands. It does not log in, and follows no redirection.
    pub fn connect(&self, address: &str) -> Result<Connection, CallError> {
        self.open(address, Instant::now() + self.timeout)?.without_delay()
    }

    /// Like [`connect`](Self::connect), and logs in. The login has a timeout of its own.
    pub fn connect_and_log_in(&self, address: &str) -> Result<Connection, CallError> {
        self.resolve_and_log_in(address, by_the_system)
    }

    /// Like [`connect_and_log_in`](Self::connect_and_log_in), with another way to find the addresses of a name.
    pub fn resolve_and_log_in(&self, address: &str, resolve: Resolve) -> Result<Connection, CallError> {
        let opened = Connection::open(
            address,
            resolve,
            self.tls.as_ref(),
            Instant::now() + self.timeout,
            self.timeout,
        );
        let mut connection = opened.map_err(CallError::unsent)?.without_delay()?;
        connection.set_timeout(self.timeout);
        match self.log_in(&mut connection).map_err(CallError::unsent)? {
            Some(error) => Err(refused_login(address, &error)),
            None => Ok(connection),
        }
    }

    /// Whether the server postpones this command, as it does with a write during `CLIENT PAUSE`.
    ///
    /// A `PING` goes before it in the same packet. A server that is only slow sends both replies together.
    pub fn is_postponed(&self, address: &str, words: &[&str]) -> Result<bool, CallError> {
        let mut connection = self.open(address, Instant::now() + self.timeout)?;
        if let Some(error) = self.log_in(&mut connection)? {
            return Err(refused_login(address, &error));
        }
        let words: Vec<&[u8]> = words.iter().map(|word| word.as_bytes()).collect();
        connection.write(&[&[b"PING"], &words])?;
        connection.read()?;
        connection.set_timeout(SECOND_REPLY);
        match connection.read() {
            Err(error) if error.cause == Cause::Timeout => Ok(true),
            other => other.map(|_| false),
        }
    }

    fn request(&self, address: &str, words: &[impl AsRef<[u8]>]) -> Result<(String, Answer), CallError> {
        let words: Vec<&[u8]> = words.iter().map(AsRef::as_ref).collect();
        let (deadline, mut address, mut redirects) = (Instant::now() + self.timeout, address.to_string(), 0);
        loop {
            let mut connection = self.open(&address, deadline)?;
            if let Some(error) = self.log_in(&mut connection).map_err(CallError::unsent)? {
                return Ok((address, Err(error)));
            }
            let error = match connection.exchange(&words)? {
                Reply::Error(error) if ErrorCode::of(&error) == ErrorCode::Moved => error,
                reply => return Ok((address, Ok(reply))),
            };
            redirects += 1;
            address = moved_to(&error, &address).filter(|_| redirects <= MAX_REDIRECTS).ok_or_else(|| {
                let reason = format!("{address} is redirecting in a loop, or to an invalid address: {error}");
                CallError::transient(reason).with_cause(Cause::Redirect).unsent()
            })?;
        }
    }

    fn open(&self, address: &str, deadline: Instant) -> Result<Connection, CallError> {
        Connection::open(address, by_the_system, self.tls.as_ref(), deadline, self.timeout)
            .map_err(CallError::unsent)
    }

    /// Returns the error reply if the server refuses the credentials.
    fn log_in(&self, connection: &mut Connection) -> Result<Option<String>, CallError> {
        let Some((user, password)) = &self.credentials else { return Ok(None) };
        let mut reply = connection.exchange(&[b"AUTH", user.as_bytes(), password.as_bytes()])?;
        // The source of an import may be older than Redis 6, and know no users.
        if user == "default"
            && matches!(&reply, Reply::Error(it) if ErrorCode::of(it) == ErrorCode::WrongArity)
        {
            reply = connection.exchange(&[b"AUTH", password.as_bytes()])?;
        }
        Ok(if let Reply::Error(error) = reply { Some(without_arguments(&error).into()) } else { None })
    }
}

/// Cuts the arguments off an error, because a server that does not know `AUTH` repeats the password there.
fn without_arguments(error: &str) -> &str {
    error.split_once(", with args").map_or(error, |(start, _)| start)
}

/// Removes the password from the error of an `AUTH` at `address`, and adds advice. A full server and a wrong port give
/// their errors to whichever command comes first, so those errors say nothing about the credentials.
pub fn explain_login(address: &str, error: CallError) -> CallError {
    let reply = without_arguments(error.reason());
    let reason = match error.code() {
        None => return error,
        Some(ErrorCode::Full | ErrorCode::WrongPort) => format!("{address} refused: {reply}"),
        Some(_) => format!(
            "{address} refused the credentials: {reply}; check raft.cluster-user and raft.cluster-password. Blanks in a password file count"
        ),
    };
    error.with_reason(reason)
}

fn refused_login(address: &str, reply: &str) -> CallError {
    let error = explain_login(address, CallError::of_reply(reply).unsent().with_reason(reply));
    let retryability =
        if error.code() == Some(ErrorCode::Full) { Retryability::Transient } else { Retryability::Permanent };
    error.with_retryability(retryability)
}

/// Address in `MOVED <slot> <host>:<port>`; an empty host is the one that answered.
pub fn moved_to(error: &str, answered: &str) -> Option<String> {
    let target = error.split(' ').nth(2)?;
    let (host, port) = target.rsplit_once(':')?;
    port.parse::<u16>().ok()?;
    let host = if host.is_empty() { answered.rsplit_once(':')?.0 } else { host };
    // A bare IPv6 address, as Redis prints it, needs its brackets to be parsed again.
    let bare_v6 = host.contains(':') && !host.starts_with('[');
    Some(if bare_v6 { format!("[{host}]:{port}") } else { format!("{host}:{port}") })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_of_a_login_does_not_repeat_the_password() {
        let error =
            refused_login("a:1", "ERR unknown command 'AUTH', with args beginning with: 'u' 'hunter2'");
        assert!(error.reason().contains("unknown command 'AUTH';") && !error.reason().contains("hunter2"));
    }

    #[test]
    fn redirects_name_an_address() {
        assert_eq!(moved_to("MOVED 0 h:1", "a:2").as_deref(), Some("h:1"));
        assert_eq!(moved_to("MOVED 0 :1", "a:2").as_deref(), Some("a:1"));
        assert_eq!(moved_to("MOVED 0 ::1:1", "a:2").as_deref(), Some("[::1]:1"));
        assert_eq!(moved_to("MOVED 0 [::1]:1", "a:2").as_deref(), Some("[::1]:1"));
        assert_eq!(moved_to("MOVED 0 h:x", "a:2"), None);
        assert_eq!(moved_to("MOVED 0", "a:2"), None);
    }
}
