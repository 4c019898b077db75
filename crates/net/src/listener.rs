//! Accepting connections within a budget.

use crate::reactor::{Class, Reactor};
use mio::Token;
use mio::net::{TcpListener, TcpStream};
use nix::sys::socket::{self, AddressFamily, Backlog, SockFlag, SockType, SockaddrStorage, sockopt};
use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsRawFd, OwnedFd};
use std::time::{Duration, Instant};

/// Pause after a failed accept (no descriptors, no memory): the edge will not come again.
const RETRY_AFTER: Duration = Duration::from_millis(100);

/// Listens on `address` alone. Like the server's, and unlike that of `std`, a socket on `[::]` takes no IPv4 connections.
pub fn listen(address: SocketAddr) -> io::Result<std::net::TcpListener> {
    let listener = bound(address)?;
    socket::listen(&listener, Backlog::MAXCONN)?;
    Ok(listener.into())
}

/// The socket of [`listen`] before it listens. It is public for `crates/net/tests/link/`.
#[doc(hidden)]
pub fn bound(address: SocketAddr) -> io::Result<OwnedFd> {
    let family = if address.is_ipv4() { AddressFamily::Inet } else { AddressFamily::Inet6 };
    let listener = socket::socket(family, SockType::Stream, SockFlag::SOCK_CLOEXEC, None)?;
    socket::setsockopt(&listener, sockopt::ReuseAddr, &true)?;
    if address.is_ipv6() && address.ip().is_unspecified() {
        socket::setsockopt(&listener, sockopt::Ipv6V6Only, &true)?;
    }
    socket::bind(listener.as_raw_fd(), &SockaddrStorage::from(address))?;
    Ok(listener)
}

/// Like [`listen`], for an event loop.
pub fn listen_nonblocking(address: SocketAddr) -> io::Result<TcpListener> {
    let listener = listen(address)?;
    listener.set_nonblocking(true)?;
    Ok(TcpListener::from_std(listener))
}

pub(super) struct Listener {
    inner: TcpListener,
    pub token: Token,
    pub address: SocketAddr,
    retry_at: Option<Instant>,
}

impl Listener {
    pub fn bind(address: SocketAddr, class: Class, reactor: &mut Reactor) -> io::Result<Listener> {
        let mut inner = listen_nonblocking(address)?;
        let token = reactor.register(&mut inner, class)?;
        let address = inner.local_addr()?;
        Ok(Listener { inner, token, address, retry_at: None })
    }

    /// The connections that wait, at most `budget`.
    pub fn accept(
        &mut self,
        budget: usize,
        reactor: &mut Reactor,
        now: Instant,
    ) -> Vec<(TcpStream, SocketAddr)> {
        let mut accepted = Vec::new();
        while accepted.len() < budget {
            match self.inner.accept() {
                Ok(connection) => {
                    accepted.push(connection);
                    self.retry_at = None;
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    self.retry_at = None;
                    return accepted;
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => (),
                // The waiting connection is already gone.
                Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => (),
                Err(error) => {
                    log::warn!("cannot accept on {}: {error}; trying again", self.address);
                    self.retry_at = Some(now + RETRY_AFTER);
                    return accepted;
                }
            }
        }
        reactor.remember(self.token);
        accepted
    }

    /// Accepts no connection before `until`.
    pub fn pause(&mut self, until: Instant) {
        self.retry_at = Some(until);
    }

    /// When a failed accept is due again, or a pause ends.
    pub fn retry_at(&self) -> Option<Instant> {
        self.retry_at
    }

    pub fn is_due(&self, now: Instant) -> bool {
        self.retry_at.is_some_and(|retry_at| retry_at <= now)
    }
}
