//! Finds out whether a port that cannot be bound is held by a listener or only by a connection.
//!
//! The system gives ports of `net.ipv4.ip_local_port_range` to outgoing connections, and a server's port + 10000 may be
//! one of them.

use procfs::net::{TcpNetEntry, TcpState, tcp, tcp6};

/// Whether a socket listens on `port`, at any address. Returns `true` if the kernel's tables cannot be read.
pub(super) fn has_listener(port: u16) -> bool {
    let is_listener =
        |socket: &TcpNetEntry| socket.state == TcpState::Listen && socket.local_address.port() == port;
    let tables = [tcp(), tcp6()];
    let mut known = tables.iter().flatten().peekable();
    known.peek().is_none() || known.flatten().any(is_listener)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{TcpListener, TcpStream};

    #[test]
    fn a_listener_is_told_from_a_connection() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let connection = TcpStream::connect(address).unwrap();
        assert!(has_listener(address.port()));
        assert!(!has_listener(connection.local_addr().unwrap().port()));
    }
}
