//! One TCP connection with its buffers and what is known of its readiness.

use crate::limits::{READ_BUDGET_BYTES, WRITE_BUDGET_BYTES};
use crate::reactor::{Class, Reactor, Readiness};
use crate::send_queue::SendQueue;
use crate::tls::{Binding, FIRST_BYTE, Session, Tls};
use bytes::BytesMut;
use mio::Token;
use mio::net::TcpStream;
use nix::sys::socket::{setsockopt, sockopt};
use std::io::{self, Read};
use std::net::IpAddr;
use std::time::Duration;

/// A receive buffer that grew beyond this is given back once it is empty.
const KEEP_INPUT_BYTES: usize = 4 << 20;
const TLS_RECORD_BYTES: usize = 16 << 10;

pub(super) struct Socket {
    stream: TcpStream,
    pub token: Token,
    /// Received and not yet consumed.
    pub input: BytesMut,
    pub output: SendQueue,
    /// Bytes read since the start.
    pub received_bytes: u64,
    /// The last bytes received, as they were on the wire.
    last_bytes: [u8; 32],
    tls: Secrecy,
    readable: bool,
    writable: bool,
    hangup: bool,
    input_grew: bool,
}

enum Secrecy {
    Plain,
    /// The other side may begin with TLS.
    Offered(Tls),
    Tls(Box<Session>),
}

/// How a turn of reading ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Filled {
    /// Nothing more for now.
    Drained,
    /// The budget is used up: there may be more.
    Budget,
    /// The other side closed; everything before that has been read.
    Closed,
}

impl Socket {
    pub fn new(mut stream: TcpStream, class: Class, reactor: &mut Reactor) -> io::Result<Socket> {
        let token = reactor.register(&mut stream, class)?;
        Ok(Socket {
            stream,
            token,
            input: BytesMut::new(),
            output: SendQueue::default(),
            received_bytes: 0,
            last_bytes: [0; 32],
            tls: Secrecy::Plain,
            readable: false,
            writable: false,
            hangup: false,
            input_grew: false,
        })
    }

    pub fn stream(&self) -> &TcpStream {
        &self.stream
    }

    /// Starts TLS as the client of `host`. Call it before anything is sent.
    pub fn call_by(&mut self, tls: &Tls, host: IpAddr) -> io::Result<()> {
        self.tls = Secrecy::Tls(Box::new(Session::call(tls, host)?));
        Ok(())
    }

    /// Lets the other side start TLS. Call it before anything is read.
    #[cfg_attr(not(feature = "tls"), allow(unreachable_code))]
    pub fn offer(&mut self, tls: &Tls) {
        self.tls = Secrecy::Offered(tls.clone());
    }

    /// The TLS channel binding, or `None` without TLS or during the handshake.
    pub fn binding(&self) -> Option<Binding> {
        match &self.tls {
            Secrecy::Tls(session) => session.binding(),
            Secrecy::Plain | Secrecy::Offered(_) => None,
        }
    }

    /// Sets the options of a connected socket: no delay for small frames, and detection of a vanished peer. `silence`
    /// is how long data or probes may go unanswered.
    pub fn set_options(&self, silence: Duration) -> io::Result<()> {
        self.stream.set_nodelay(true)?;
        let seconds = u32::try_from(silence.as_secs().max(1)).unwrap_or(u32::MAX);
        setsockopt(&self.stream, sockopt::KeepAlive, &true)?;
        setsockopt(&self.stream, sockopt::TcpKeepIdle, &seconds.min(32767))?;
        setsockopt(&self.stream, sockopt::TcpKeepInterval, &1)?;
        setsockopt(&self.stream, sockopt::TcpKeepCount, &seconds.min(127))?;
        let silence_ms = u32::try_from(silence.as_millis()).unwrap_or(u32::MAX);
        setsockopt(&self.stream, sockopt::TcpUserTimeout, &silence_ms)?;
        Ok(())
    }

    /// Returns `false` while connecting; call again at the next readiness event.
    pub fn is_connected(&mut self) -> io::Result<bool> {
        if let Some(error) = self.stream.take_error()? {
            return Err(error);
        }
        match self.stream.peer_addr() {
            // TCP lets a socket connect to itself when nobody listens on a port of the ephemeral range.
            Ok(remote) if self.stream.local_addr()? == remote => {
                Err(io::Error::new(io::ErrorKind::ConnectionRefused, "nobody listens there"))
            }
            Ok(_) => Ok(true),
            Err(error) if error.kind() == io::ErrorKind::NotConnected => {
                self.clear_readiness();
                Ok(false)
            }
            Err(error) => Err(error),
        }
    }

    pub fn note(&mut self, readiness: Readiness) {
        self.readable |= readiness.readable || readiness.hangup;
        self.writable |= readiness.writable;
        self.hangup |= readiness.hangup;
    }

    pub fn is_writable(&self) -> bool {
        self.writable
    }

    /// The readiness seen is used up: only a new edge may set it again.
    fn clear_readiness(&mut self) {
        (self.readable, self.writable, self.hangup) = (false, false, false);
    }

    /// Reads what has arrived, within the budget, to the end of `input`.
    pub fn fill(&mut self, reactor: &mut Reactor) -> io::Result<Filled> {
        self.fill_within(READ_BUDGET_BYTES, reactor)
    }

    /// As `fill`, with another budget. TLS decrypts only whole records, so with TLS the budget is at least one record.
    pub fn fill_within(&mut self, budget: usize, reactor: &mut Reactor) -> io::Result<Filled> {
        let budget = if matches!(self.tls, Secrecy::Tls(_)) { budget.max(TLS_RECORD_BYTES) } else { budget };
        let mut input = std::mem::take(&mut self.input);
        let filled = self.read(&mut input, budget, reactor);
        if input.is_empty() && self.input_grew {
            self.input_grew = false;
            input = BytesMut::new();
        }
        self.input_grew |= input.len() > KEEP_INPUT_BYTES;
        self.input = input;
        filled
    }

    /// As `fill`, to the end of `target`.
    pub fn fill_into(&mut self, target: &mut BytesMut, reactor: &mut Reactor) -> io::Result<Filled> {
        self.read(target, READ_BUDGET_BYTES, reactor)
    }

    fn read(
        &mut self,
        target: &mut BytesMut,
        mut budget: usize,
        reactor: &mut Reactor,
    ) -> io::Result<Filled> {
        while self.readable {
            if budget == 0 {
                reactor.remember(self.token);
                return Ok(Filled::Budget);
            }
            let wanted = reactor.scratch.len().min(budget);
            match self.stream.read(&mut reactor.scratch[..wanted]) {
                Ok(0) => return Ok(Filled::Closed),
                Ok(length) => {
                    self.keep_last(&reactor.scratch[..length]);
                    self.take(&reactor.scratch[..length], target)?;
                    self.received_bytes += length as u64;
                    budget -= length;
                    // A short read of a stream socket has emptied it (epoll(7)): later bytes are a new edge.
                    // After a hang-up there is none, so go on to the end of the stream.
                    self.readable = length == wanted || self.hangup;
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => self.readable = false,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => (),
                Err(error) => return Err(error),
            }
        }
        Ok(Filled::Drained)
    }

    fn keep_last(&mut self, bytes: &[u8]) {
        let count = bytes.len().min(self.last_bytes.len());
        let kept = self.last_bytes.len() - count;
        self.last_bytes.copy_within(count.., 0);
        self.last_bytes[kept..].copy_from_slice(&bytes[bytes.len() - count..]);
    }

    /// Discards one more read of a connection that is about to be closed, and returns the last bytes that were on the wire.
    pub fn read_last_bytes(&mut self, reactor: &mut Reactor) -> [u8; 32] {
        let length = self.stream.read(&mut reactor.scratch).unwrap_or(0);
        self.keep_last(&reactor.scratch[..length]);
        self.last_bytes
    }

    /// Appends received `bytes` to `target`, decrypted if the connection uses TLS.
    fn take(&mut self, bytes: &[u8], target: &mut BytesMut) -> io::Result<()> {
        if let Secrecy::Offered(tls) = &self.tls {
            self.tls = match bytes[0] {
                FIRST_BYTE => Secrecy::Tls(Box::new(Session::answer(tls)?)),
                _ => Secrecy::Plain,
            };
        }
        let Secrecy::Tls(session) = &mut self.tls else {
            target.extend_from_slice(bytes);
            return Ok(());
        };
        let taken = session.receive(bytes, target);
        if taken.is_err() {
            // Try to send the alert. It does not matter whether it arrives.
            let _ = session.write_to(&mut self.stream, &mut SendQueue::default(), 0);
        }
        taken
    }

    /// Writes what is queued, as far as the socket takes it, within the budget.
    pub fn flush(&mut self, reactor: &mut Reactor) -> io::Result<()> {
        self.flush_within(WRITE_BUDGET_BYTES, reactor)
    }

    fn flush_within(&mut self, budget: usize, reactor: &mut Reactor) -> io::Result<()> {
        if !self.writable {
            return Ok(());
        }
        let mut waits = false;
        self.writable = match &mut self.tls {
            Secrecy::Tls(session) => {
                let writable = session.write_to(&mut self.stream, &mut self.output, budget)?;
                waits = session.is_handshaking();
                writable
            }
            _ if self.output.is_empty() => return Ok(()),
            _ => self.output.write_to(&mut self.stream, budget)?,
        };
        if self.writable && !self.output.is_empty() && !waits {
            reactor.remember(self.token);
        }
        Ok(())
    }

    /// Deregisters; the socket closes when dropped.
    pub fn close(mut self, reactor: &mut Reactor) {
        // Closing the descriptor would do it as well; nothing can be done about a failure.
        let _ = reactor.registry.deregister(&mut self.stream);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_budget_used_up_leaves_the_socket_to_the_next_turn() {
        let poll = mio::Poll::new().unwrap();
        let mut reactor = Reactor::new(poll.registry().try_clone().unwrap());
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let stream = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        stream.set_nonblocking(true).unwrap();
        let stream = TcpStream::from_std(stream);
        let mut socket = Socket::new(stream, Class::Feed, &mut reactor).unwrap();
        socket.note(Readiness { writable: true, ..Readiness::leftover(socket.token) });
        // More pieces than one call writes, and fewer bytes than the kernel buffers.
        for _ in 0..70 {
            socket.output.push(vec![1; 4096].into());
        }
        socket.flush_within(1, &mut reactor).unwrap();
        assert!(!socket.output.is_empty(), "one call's worth is the least");
        assert_eq!(reactor.ready, [socket.token]);
        reactor.ready.clear();
        socket.flush_within(WRITE_BUDGET_BYTES, &mut reactor).unwrap();
        assert!(socket.output.is_empty() && reactor.ready.is_empty());
    }
}
