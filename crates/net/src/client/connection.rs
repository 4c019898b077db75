//! One blocking connection to a server's Redis port, with a deadline for what it does next.

use super::{CallError, Cause, Transport};
use crate::tls::{Session, Tls};
use crate::{BlockingStream, Resolve, by_the_system};
use nix::errno::Errno;
use nix::sys::socket::{MsgFlags, recv};
use redisraft_resp::limits::MAX_LONG_REPLY_BYTES;
use redisraft_resp::{Reply, ReplyEnd, RespError, encode_command, parse_long_reply, parse_reply};
use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::os::fd::AsRawFd;
use std::time::{Duration, Instant};

/// The largest input buffer that an open connection keeps after a long reply.
const KEPT_INPUT_BYTES: usize = 1 << 20;

pub struct Connection {
    stream: BlockingStream,
    address: String,
    deadline: Instant,
    /// The time that ends at the deadline, for errors.
    timeout: Duration,
    input: Vec<u8>,
}

impl Transport for Connection {
    fn send(&mut self, words: &[&[u8]], timeout: Duration) -> Result<(), CallError> {
        self.set_timeout(timeout);
        self.write(&[words])
    }

    /// The reply may be long, so it is parsed only when it is whole, and `timeout` begins again whenever bytes arrive.
    fn receive(
        &mut self,
        timeout: Duration,
        period: Duration,
        is_wanted: &dyn Fn() -> bool,
    ) -> Result<Reply, CallError> {
        let (mut since, mut end) = (Instant::now(), ReplyEnd::default());
        let mut parse = |input: &[u8]| match end.find(input)? {
            None if input.len() < MAX_LONG_REPLY_BYTES => Ok(None),
            _ => parse_long_reply(input),
        };
        loop {
            let period = period.min(timeout.saturating_sub(since.elapsed()));
            (self.deadline, self.timeout) = (Instant::now() + period, since.elapsed() + period);
            let (received, result) = (self.input.len(), self.read_by(&mut parse));
            if self.input.len() > received {
                since = Instant::now();
            }
            match result {
                Err(error) if error.cause == Cause::Timeout && since.elapsed() < timeout && is_wanted() => {}
                other => return other,
            }
        }
    }
}

impl Connection {
    pub(super) fn open(
        address: &str,
        resolve: Resolve,
        tls: Option<&Tls>,
        deadline: Instant,
        timeout: Duration,
    ) -> Result<Connection, CallError> {
        let stream = BlockingStream { socket: connect(address, resolve, deadline, timeout)?, tls: None };
        let mut connection =
            Connection { stream, address: address.into(), deadline, timeout, input: Vec::new() };
        tls.map_or(Ok(()), |tls| connection.begin_tls(tls))?;
        Ok(connection)
    }

    pub(super) fn without_delay(self) -> Result<Connection, CallError> {
        self.stream.socket.set_nodelay(true).map_err(|error| self.failed(error).unsent())?;
        Ok(self)
    }

    /// Whether the server has closed this idle connection, as it does after its `timeout`.
    pub fn is_closed(&self) -> bool {
        let flags = MsgFlags::MSG_PEEK | MsgFlags::MSG_DONTWAIT;
        recv(self.stream.socket.as_raw_fd(), &mut [0], flags) != Err(Errno::EAGAIN)
    }

    pub(super) fn set_timeout(&mut self, timeout: Duration) {
        (self.deadline, self.timeout) = (Instant::now() + timeout, timeout);
    }

    /// A server that talks no TLS never answers: it waits for the end of a line.
    fn begin_tls(&mut self, tls: &Tls) -> Result<(), CallError> {
        let left = self.left()?;
        match talk_tls(&mut self.stream, tls, left).map_err(|error| self.failed(error)) {
            Ok(true) => Ok(()),
            Err(error) if error.cause != Cause::Timeout => Err(error),
            _ => Err(protocol_error(format!(
                "{} does not answer in TLS: with raft.tls-enabled yes a node is asked on its tls-port; \
                 if this is that port, the node may be overloaded",
                self.address
            ))),
        }
    }

    /// Sends one command and waits for its reply.
    pub(super) fn exchange(&mut self, words: &[&[u8]]) -> Result<Reply, CallError> {
        self.write(&[words])?;
        self.read()
    }

    pub(super) fn write(&mut self, commands: &[&[&[u8]]]) -> Result<(), CallError> {
        let mut bytes = Vec::new();
        for words in commands {
            encode_command(&mut bytes, words);
        }
        let left = self.left()?;
        let sent = self
            .stream
            .socket
            .set_write_timeout(Some(left))
            .and_then(|()| self.stream.write_all(&bytes))
            .and_then(|()| self.stream.flush());
        sent.map_err(|error| self.failed(error))
    }

    pub(super) fn read(&mut self) -> Result<Reply, CallError> {
        self.read_by(parse_reply)
    }

    fn read_by(
        &mut self,
        mut parse: impl FnMut(&[u8]) -> Result<Option<(Reply, usize)>, RespError>,
    ) -> Result<Reply, CallError> {
        let mut piece = [0; 32 << 10];
        loop {
            let no_resp = |error| protocol_error(format!("{} does not speak RESP: {error}", self.address));
            if let Some((reply, length)) = parse(&self.input).map_err(no_resp)? {
                self.input.drain(..length);
                self.input.shrink_to(KEPT_INPUT_BYTES);
                return Ok(reply);
            }
            let left = self.left()?;
            let read =
                self.stream.socket.set_read_timeout(Some(left)).and_then(|()| self.stream.read(&mut piece));
            match read {
                Ok(0) => return Err(self.failed(ErrorKind::UnexpectedEof.into())),
                Ok(length) => self.input.extend_from_slice(&piece[..length]),
                Err(error) if error.kind() == ErrorKind::Interrupted => (),
                Err(error) => return Err(self.failed(error)),
            }
        }
    }

    fn left(&self) -> Result<Duration, CallError> {
        time_left(&self.address, self.deadline, self.timeout)
    }

    fn failed(&self, error: io::Error) -> CallError {
        let address = &self.address;
        match error.kind() {
            ErrorKind::WouldBlock | ErrorKind::TimedOut => timed_out(address, self.timeout),
            ErrorKind::InvalidData => protocol_error(format!("{address}: {error}")), // of TLS
            _ => CallError::transient(format_args!("connection to {address} failed: {error}"))
                .with_cause(Cause::Disconnected),
        }
    }
}

fn protocol_error(reason: String) -> CallError {
    CallError::permanent(reason).with_cause(Cause::Protocol)
}

fn timed_out(address: &str, timeout: Duration) -> CallError {
    CallError::transient(format_args!("{address} did not answer within {} ms", timeout.as_millis()))
        .with_cause(Cause::Timeout)
}

fn time_left(address: &str, deadline: Instant, timeout: Duration) -> Result<Duration, CallError> {
    let left = deadline.saturating_duration_since(Instant::now());
    Some(left).filter(|left| !left.is_zero()).ok_or_else(|| timed_out(address, timeout))
}

/// Checks that `address` accepts a connection, without sending anything.
pub fn try_port(address: &str, timeout: Duration) -> Result<(), CallError> {
    connect(address, by_the_system, Instant::now() + timeout, timeout).map(drop)
}

/// Connects to one of the addresses that `address` resolves to.
fn connect(
    address: &str,
    resolve: Resolve,
    deadline: Instant,
    timeout: Duration,
) -> Result<TcpStream, CallError> {
    let mut candidates = resolve(address).map(Vec::into_iter).map_err(|error| {
        CallError::transient(format_args!("cannot resolve {address}: {error}")).with_cause(Cause::Unreachable)
    })?;
    let mut failure = io::Error::new(ErrorKind::NotFound, "the name has no address");
    while let Some(candidate) = candidates.next() {
        // Each address gets a share of the time, so that one that drops packets leaves time for the others.
        let share = time_left(address, deadline, timeout)? / (1 + candidates.len() as u32);
        match TcpStream::connect_timeout(&candidate, share) {
            Ok(socket) => return Ok(socket),
            Err(error) => failure = error,
        }
    }
    let cause =
        if failure.kind() == ErrorKind::ConnectionRefused { Cause::PortClosed } else { Cause::Unreachable };
    Err(CallError::transient(format_args!("cannot connect to {address}: {failure}")).with_cause(cause))
}

/// Completes the TLS handshake. Returns `false` if the other side does not talk TLS.
fn talk_tls(stream: &mut BlockingStream, tls: &Tls, timeout: Duration) -> io::Result<bool> {
    stream.socket.set_read_timeout(Some(timeout))?;
    stream.socket.set_write_timeout(Some(timeout))?;
    let session = Session::call(tls, stream.socket.peer_addr()?.ip())?;
    stream.tls.insert(session).shake_hands(&mut stream.socket)
}
