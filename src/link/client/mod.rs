//! One request to another node's Redis port: for joining, before there is a link.
//!
//! Blocking, to be run on a short-lived thread of its own.

use super::limits::MAX_REDIRECTS;
use super::tls::{Session, Tls};
use super::BlockingStream;
use crate::resp::limits::MAX_LONG_REPLY_BYTES;
use crate::resp::{encode_command, parse_long_reply, parse_reply, Reply, ReplyEnd, RespError};
use std::io::{self, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::{Duration, Instant};

/// How long after the first reply of a pipeline the second one is awaited.
const SECOND_REPLY: Duration = Duration::from_millis(100);

/// Why there is no reply.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    #[error("cannot resolve {address}: {source}")]
    Resolve { address: String, source: io::Error },
    #[error("cannot connect to {address}: {source}")]
    Connect { address: String, source: io::Error },
    #[error("connection to {address} failed: {source}")]
    Connection { address: String, source: io::Error },
    #[error("{address}: {source}")]
    Tls { address: String, source: io::Error },
    #[error("{address} does not answer in TLS: with raft.tls-enabled yes a node is asked on its tls-port")]
    NoTls { address: String },
    #[error("{address} did not answer within {} ms", timeout.as_millis())]
    Timeout { address: String, timeout: Duration },
    #[error("{address} does not speak RESP: {source}")]
    Protocol { address: String, source: RespError },
    #[error("{address} refused the credentials: {error}; check raft.cluster-user and raft.cluster-password. Blanks in a password file count")]
    Credentials { address: String, error: String },
    #[error("{address} is redirecting in a loop, or to an invalid address: {error}")]
    Redirect { address: String, error: String },
}

impl JoinError {
    /// Whether the error may be transient, so that a retry is worthwhile.
    pub fn is_passing(&self) -> bool {
        use JoinError::{Connect, Connection, Redirect, Resolve, Timeout};
        matches!(self, Resolve { .. } | Connect { .. } | Connection { .. } | Timeout { .. } | Redirect { .. })
    }
}

/// Sends commands to other servers, each on a connection of its own.
#[derive(Clone)]
pub struct Client {
    /// `None` for plain TCP.
    pub tls: Option<Tls>,
    /// User and password.
    pub credentials: Option<(String, String)>,
    /// The timeout of one request, including redirects.
    pub timeout: Duration,
}

impl Client {
    /// See [`request`].
    pub fn call(&self, address: &str, words: &[&str]) -> Result<(String, Reply), JoinError> {
        let credentials =
            self.credentials.as_ref().map(|(user, password)| (user.as_str(), password.as_str()));
        let words: Vec<&[u8]> = words.iter().map(|word| word.as_bytes()).collect();
        request(address, self.tls.as_ref(), credentials, &words, self.timeout)
    }

    /// Like [`call`](Self::call), but refused credentials are an error reply too.
    pub fn ask(&self, address: &str, words: &[&str]) -> Result<Reply, JoinError> {
        match self.call(address, words) {
            Err(JoinError::Credentials { error, .. }) => Ok(Reply::Error(error)),
            other => other.map(|(_, reply)| reply),
        }
    }

    /// Opens a connection for several commands, without credentials.
    pub fn converse(&self, address: &str) -> Result<Conversation, JoinError> {
        let deadline = Instant::now() + self.timeout;
        let connection = JoinConnection::open(address, self.tls.as_ref(), deadline, self.timeout)?;
        connection.stream.socket.set_nodelay(true).map_err(|error| connection.failed(error))?;
        Ok(Conversation(connection))
    }

    /// Whether the server postpones this command, as it does with a write during `CLIENT PAUSE`.
    ///
    /// A `PING` goes before it in the same packet. A server that is only slow sends both replies together.
    pub fn is_postponed(&self, address: &str, words: &[&str]) -> Result<bool, JoinError> {
        let deadline = Instant::now() + self.timeout;
        let mut connection = JoinConnection::open(address, self.tls.as_ref(), deadline, self.timeout)?;
        if let Some((user, password)) = &self.credentials {
            connection.authenticate(user, password)?;
        }
        let words: Vec<&[u8]> = words.iter().map(|word| word.as_bytes()).collect();
        connection.send(&[&[b"PING"], &words])?;
        connection.receive()?;
        connection.deadline = Instant::now() + SECOND_REPLY;
        match connection.receive() {
            Err(JoinError::Timeout { .. }) => Ok(true),
            other => other.map(|_| false),
        }
    }
}

/// Sends `args` to the server at `address` (`host:port`), over TLS if `tls` is given. Returns the reply, which may be
/// an error reply, and the address that gave it.
///
/// Authenticates first if `credentials` (user, password) are given, and follows `-MOVED`. `timeout` covers everything
/// but name resolution.
pub fn request(
    address: &str,
    tls: Option<&Tls>,
    credentials: Option<(&str, &str)>,
    args: &[&[u8]],
    timeout: Duration,
) -> Result<(String, Reply), JoinError> {
    let deadline = Instant::now() + timeout;
    let mut address = address.to_string();
    let mut redirects = 0;
    loop {
        let mut connection = JoinConnection::open(&address, tls, deadline, timeout)?;
        if let Some((user, password)) = credentials {
            connection.authenticate(user, password)?;
        }
        let error = match connection.exchange(args)? {
            Reply::Error(error) if error.starts_with("MOVED ") => error,
            reply => return Ok((address, reply)),
        };
        redirects += 1;
        match moved_to(&error, &address) {
            Some(next) if redirects <= MAX_REDIRECTS => address = next,
            _ => return Err(JoinError::Redirect { address, error }),
        }
    }
}

/// Checks that `address` accepts a connection, without sending anything.
pub fn try_port(address: &str, timeout: Duration) -> Result<(), JoinError> {
    connect(address, Instant::now() + timeout, timeout).map(drop)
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

/// A connection that stays open. It follows no redirection.
pub struct Conversation(JoinConnection);

impl Conversation {
    /// Sends one command, and waits for its reply for at most `timeout`. After each `period` it asks `goes_on`.
    pub fn ask(
        &mut self,
        words: &[&[u8]],
        timeout: Duration,
        (period, goes_on): (Duration, &dyn Fn() -> bool),
    ) -> Result<Reply, JoinError> {
        self.send(words, timeout)?;
        self.receive(timeout, (period, goes_on))
    }

    /// The first half of [`Conversation::ask`].
    pub fn send(&mut self, words: &[&[u8]], timeout: Duration) -> Result<(), JoinError> {
        (self.0.deadline, self.0.timeout) = (Instant::now() + timeout, timeout);
        self.0.send(&[words])
    }

    /// The second half. The reply may be long, so it is parsed only when it is whole.
    pub fn receive(
        &mut self,
        timeout: Duration,
        (period, goes_on): (Duration, &dyn Fn() -> bool),
    ) -> Result<Reply, JoinError> {
        let (since, mut end) = (Instant::now(), ReplyEnd::default());
        let mut parse = |input: &[u8]| match end.find(input)? {
            None if input.len() < MAX_LONG_REPLY_BYTES => Ok(None),
            _ => parse_long_reply(input),
        };
        loop {
            (self.0.deadline, self.0.timeout) = (Instant::now() + period, since.elapsed() + period);
            match self.0.receive_by(&mut parse) {
                Err(JoinError::Timeout { .. }) if since.elapsed() < timeout && goes_on() => {}
                other => return other,
            }
        }
    }
}

struct JoinConnection {
    stream: BlockingStream,
    address: String,
    deadline: Instant,
    timeout: Duration,
    input: Vec<u8>,
}

impl JoinConnection {
    fn open(
        address: &str,
        tls: Option<&Tls>,
        deadline: Instant,
        timeout: Duration,
    ) -> Result<JoinConnection, JoinError> {
        let stream = BlockingStream { socket: connect(address, deadline, timeout)?, tls: None };
        let mut connection =
            JoinConnection { stream, address: address.into(), deadline, timeout, input: Vec::new() };
        tls.map_or(Ok(()), |tls| connection.begin_tls(tls))?;
        Ok(connection)
    }

    /// A server that talks no TLS never answers: it waits for the end of a line.
    fn begin_tls(&mut self, tls: &Tls) -> Result<(), JoinError> {
        let left = self.left()?;
        match talk_tls(&mut self.stream, tls, left).map_err(|error| self.failed(error)) {
            Ok(true) => Ok(()),
            Ok(false) | Err(JoinError::Timeout { .. }) => {
                Err(JoinError::NoTls { address: self.address.clone() })
            }
            Err(other) => Err(other),
        }
    }

    fn authenticate(&mut self, user: &str, password: &str) -> Result<(), JoinError> {
        let mut reply = self.exchange(&[b"AUTH", user.as_bytes(), password.as_bytes()])?;
        // The source of an import may be older than Redis 6, and know no users.
        if user == "default" && matches!(&reply, Reply::Error(error) if error.starts_with("ERR wrong number"))
        {
            reply = self.exchange(&[b"AUTH", password.as_bytes()])?;
        }
        match reply {
            Reply::Error(error) => Err(JoinError::Credentials { address: self.address.clone(), error }),
            _ => Ok(()),
        }
    }

    /// Sends one command and waits for its reply.
    fn exchange(&mut self, args: &[&[u8]]) -> Result<Reply, JoinError> {
        self.send(&[args])?;
        self.receive()
    }

    fn send(&mut self, commands: &[&[&[u8]]]) -> Result<(), JoinError> {
        let mut bytes = Vec::new();
        commands.iter().for_each(|args| encode_command(&mut bytes, args));
        let left = self.left()?;
        let sent = self
            .stream
            .socket
            .set_write_timeout(Some(left))
            .and_then(|()| self.stream.write_all(&bytes))
            .and_then(|()| self.stream.flush());
        sent.map_err(|error| self.failed(error))
    }

    fn receive(&mut self) -> Result<Reply, JoinError> {
        self.receive_by(parse_reply)
    }

    fn receive_by(
        &mut self,
        mut parse: impl FnMut(&[u8]) -> Result<Option<(Reply, usize)>, RespError>,
    ) -> Result<Reply, JoinError> {
        let mut piece = [0; 32 << 10];
        loop {
            let protocol = |source| JoinError::Protocol { address: self.address.clone(), source };
            if let Some((reply, length)) = parse(&self.input).map_err(protocol)? {
                self.input.drain(..length);
                return Ok(reply);
            }
            let left = self.left()?;
            let read =
                self.stream.socket.set_read_timeout(Some(left)).and_then(|()| self.stream.read(&mut piece));
            match read {
                Ok(0) => return Err(self.failed(io::ErrorKind::UnexpectedEof.into())),
                Ok(length) => self.input.extend_from_slice(&piece[..length]),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => (),
                Err(error) => return Err(self.failed(error)),
            }
        }
    }

    fn left(&self) -> Result<Duration, JoinError> {
        let left = self.deadline.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return Err(JoinError::Timeout { address: self.address.clone(), timeout: self.timeout });
        }
        Ok(left)
    }

    fn failed(&self, source: io::Error) -> JoinError {
        let address = self.address.clone();
        match source.kind() {
            io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut => {
                JoinError::Timeout { address, timeout: self.timeout }
            }
            io::ErrorKind::InvalidData => JoinError::Tls { address, source },
            _ => JoinError::Connection { address, source },
        }
    }
}

/// Connects to one of the addresses that `address` resolves to.
fn connect(address: &str, deadline: Instant, timeout: Duration) -> Result<TcpStream, JoinError> {
    let resolve = |source| JoinError::Resolve { address: address.into(), source };
    let mut failure = io::Error::new(io::ErrorKind::NotFound, "the name has no address");
    let mut candidates = address.to_socket_addrs().map_err(resolve)?;
    while let Some(candidate) = candidates.next() {
        let left = deadline.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return Err(JoinError::Timeout { address: address.into(), timeout });
        }
        // Each address gets a share of the time, so that one that drops packets leaves time for the others.
        let share = left / (1 + candidates.len() as u32);
        match TcpStream::connect_timeout(&candidate, share) {
            Ok(socket) => return Ok(socket),
            Err(error) => failure = error,
        }
    }
    Err(JoinError::Connect { address: address.into(), source: failure })
}

/// Completes the TLS handshake. Returns `false` if the other side does not talk TLS.
fn talk_tls(stream: &mut BlockingStream, tls: &Tls, timeout: Duration) -> io::Result<bool> {
    stream.socket.set_read_timeout(Some(timeout))?;
    stream.socket.set_write_timeout(Some(timeout))?;
    let session = Session::call(tls, stream.socket.peer_addr()?.ip())?;
    stream.tls.insert(session).shake_hands(&mut stream.socket)
}

#[cfg(test)]
mod tests {
    use super::*;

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
