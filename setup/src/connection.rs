//! A blocking connection to a server, with or without TLS.

use std::fmt;
use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use nix::sys::socket::{setsockopt, sockopt};
use nix::sys::time::TimeVal;
use redisraft_resp::{Reply, blocking};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::time_provider::{DefaultTimeProvider, TimeProvider};
use rustls::{CertificateError, ClientConfig, ClientConnection, RootCertStore, StreamOwned};

use crate::address::Address;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const REPLY_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Login {
    pub user: String,
    pub password: String,
}

/// Why a server gave no reply, or which error it gave. The text follows the server's address.
#[derive(Debug)]
pub enum Failure {
    /// No connection was made.
    Unreachable(String),
    Tls(rustls::Error),
    Broken(io::Error),
    Refused(String),
}

impl fmt::Display for Failure {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Failure::Unreachable(reason) => write!(formatter, "cannot be reached: {reason}"),
            Failure::Tls(rustls::Error::InvalidCertificate(error)) => match error {
                _ if self.is_of_another_authority() => {
                    write!(formatter, "has a certificate of another authority")
                }
                CertificateError::NotValidYetContext { .. } | CertificateError::ExpiredContext { .. } => {
                    write!(
                        formatter,
                        "has a certificate that is not valid by this machine's clock ({error}): set the clock, or \
                     else run `redis-raft renew` there"
                    )
                }
                error => write!(formatter, "has a certificate that is refused: {error}"),
            },
            Failure::Tls(error) => write!(formatter, "does not speak TLS as a node does: {error}"),
            Failure::Broken(error) => write!(formatter, "takes connections, but does not answer: {error}"),
            Failure::Refused(error) => write!(formatter, "answers: {error}"),
        }
    }
}

impl Failure {
    pub fn is_of_another_authority(&self) -> bool {
        use CertificateError::{BadSignature, UnknownIssuer};
        matches!(self, Failure::Tls(rustls::Error::InvalidCertificate(UnknownIssuer | BadSignature)))
    }

    pub fn is_wrong_login(&self) -> bool {
        matches!(self, Failure::Refused(error) if error.starts_with("WRONGPASS"))
    }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Failure {
        match error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) {
            Some(error) => Failure::Tls(error.clone()),
            None if error.kind() == ErrorKind::WouldBlock => Failure::Broken(ErrorKind::TimedOut.into()),
            None => Failure::Broken(error),
        }
    }
}

trait Stream: Read + Write {}
impl<T: Read + Write> Stream for T {}

pub struct Connection {
    stream: Box<dyn Stream>,
    socket: OwnedFd,
}

/// Opens a TCP connection.
pub fn reach(address: &Address) -> Result<TcpStream, Failure> {
    let mut reason = String::new();
    for candidate in address.resolve().map_err(Failure::Unreachable)? {
        match TcpStream::connect_timeout(&candidate, CONNECT_TIMEOUT) {
            Ok(socket) => {
                socket.set_read_timeout(Some(REPLY_TIMEOUT))?;
                return Ok(socket);
            }
            Err(error) if error.kind() == ErrorKind::ConnectionRefused => {
                reason = "the connection is refused".into()
            }
            Err(error) if error.kind() == ErrorKind::TimedOut => reason = "no packet comes back".into(),
            Err(error) => reason = error.to_string(),
        }
    }
    Err(Failure::Unreachable(reason))
}

impl Connection {
    pub fn plain(address: &Address) -> Result<Connection, Failure> {
        let socket = reach(address)?;
        Ok(Connection { stream: Box::new(socket.try_clone()?), socket: socket.into() })
    }

    pub fn at_unix_socket(path: &Path) -> Result<Connection, Failure> {
        let socket = UnixStream::connect(path).map_err(|error| Failure::Unreachable(error.to_string()))?;
        socket.set_read_timeout(Some(REPLY_TIMEOUT))?;
        Ok(Connection { stream: Box::new(socket.try_clone()?), socket: socket.into() })
    }

    /// The server must have a certificate for its host from one of the `trusted` authorities.
    pub fn encrypted(address: &Address, trusted: &[CertificateDer<'static>]) -> Result<Connection, Failure> {
        Connection::encrypted_at(address, &address.host, trusted, Arc::new(DefaultTimeProvider))
    }

    /// Connects to this machine's own node, whose certificate may still name a former address.
    pub fn to_own_node(
        address: &Address,
        trusted: &[CertificateDer<'static>],
    ) -> Result<Connection, Failure> {
        Connection::to_own_node_at(address, trusted, Arc::new(DefaultTimeProvider))
    }

    fn to_own_node_at(
        address: &Address,
        trusted: &[CertificateDer<'static>],
        time: Arc<dyn TimeProvider>,
    ) -> Result<Connection, Failure> {
        let local = address.on_this_machine();
        match Connection::encrypted_at(&local, &address.host, trusted, time.clone()) {
            Err(Failure::Tls(rustls::Error::InvalidCertificate(
                CertificateError::NotValidForNameContext { .. },
            ))) => Connection::encrypted_at(&local, "localhost", trusted, time),
            result => result,
        }
    }

    /// Like [`Connection::to_own_node`], but the certificate may have expired.
    pub fn for_renewal(
        address: &Address,
        trusted: &[CertificateDer<'static>],
    ) -> Result<Connection, Failure> {
        match Connection::to_own_node(address, trusted) {
            Err(Failure::Tls(rustls::Error::InvalidCertificate(CertificateError::ExpiredContext {
                not_after,
                ..
            }))) => Connection::to_own_node_at(address, trusted, Arc::new(FixedTime(not_after))),
            result => result,
        }
    }

    fn encrypted_at(
        address: &Address,
        name: &str,
        trusted: &[CertificateDer<'static>],
        time: Arc<dyn TimeProvider>,
    ) -> Result<Connection, Failure> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(trusted.iter().cloned());
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let builder =
            ClientConfig::builder_with_details(provider, time).with_safe_default_protocol_versions();
        let config = builder.map_err(Failure::Tls)?.with_root_certificates(roots).with_no_client_auth();
        let name = ServerName::try_from(name.to_owned())
            .map_err(|_| Failure::Unreachable("no certificate can have that host name".into()))?;
        let mut session = ClientConnection::new(Arc::new(config), name).map_err(Failure::Tls)?;
        let mut socket = reach(address)?;
        while session.is_handshaking() {
            session.complete_io(&mut socket)?;
        }
        Ok(Connection {
            stream: Box::new(StreamOwned::new(session, socket.try_clone()?)),
            socket: socket.into(),
        })
    }

    pub fn log_in(mut self, login: &Login) -> Result<Connection, Failure> {
        self.call(&["AUTH", &login.user, &login.password])?;
        Ok(self)
    }

    /// An error reply is a [`Failure::Refused`].
    pub fn call(&mut self, words: &[&str]) -> Result<Reply, Failure> {
        blocking::call(&mut self.stream, words.iter().copied())?.into_result().map_err(Failure::Refused)
    }

    /// Like [`Connection::call`], for a command that takes as long as a dump.
    pub fn call_without_timeout(mut self, words: &[&str]) -> Result<Reply, Failure> {
        setsockopt(&self.socket, sockopt::ReceiveTimeout, &TimeVal::new(0, 0)).map_err(io::Error::from)?;
        self.call(words)
    }

    /// The text of `INFO`.
    pub fn info(&mut self, sections: &[&str]) -> Result<String, Failure> {
        Ok(self.call(&[&["INFO"], sections].concat())?.text().unwrap_or_default())
    }
}

#[derive(Debug)]
struct FixedTime(UnixTime);

impl TimeProvider for FixedTime {
    fn current_time(&self) -> Option<UnixTime> {
        Some(self.0)
    }
}
