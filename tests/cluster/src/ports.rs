//! Ports for servers: the client port and the peer port, 10,000 above it, must both be free.
//!
//! The port of a killed server looks free, although the server will return. So that tests in other processes do not take
//! it, a process reserves a block of ports by binding the first one for UDP.

use std::collections::VecDeque;
use std::net::{Shutdown, TcpListener, TcpStream, UdpSocket};
use std::os::fd::OwnedFd;
use std::sync::{Mutex, PoisonError};

/// Distance of the peer port from the client port.
const PEER_PORT_OFFSET: u16 = 10_000;
/// Client ports are taken from here. They lie between the client ports and the peer ports of the scripts (6379 to 9999),
/// and their own peer ports lie below Linux' ephemeral ports (32768).
const FIRST_PORT: u16 = 10_100;
const PORT_COUNT: u32 = 6_000;
const BLOCK: u32 = 20;
/// Older blocks are given back, so that a long run leaves ports to other processes.
const KEPT_BLOCKS: usize = 20;

struct Ports {
    /// How many ports this process has passed.
    passed: u32,
    reservations: VecDeque<UdpSocket>,
}

static PORTS: Mutex<Ports> = Mutex::new(Ports { passed: 0, reservations: VecDeque::new() });

/// A port such that it and the port 10,000 above it can be bound now, different for every call.
///
/// # Panics
/// When no such pair is found.
pub fn free_port() -> u16 {
    let start = std::process::id() % PORT_COUNT * 97 * BLOCK;
    let mut ports = PORTS.lock().unwrap_or_else(PoisonError::into_inner);
    for _ in 0..PORT_COUNT {
        let offset = (start + ports.passed) % PORT_COUNT;
        let port = FIRST_PORT + u16::try_from(offset).expect("the range is below 65,536");
        if offset.is_multiple_of(BLOCK) {
            let Ok(reservation) = UdpSocket::bind(("127.0.0.1", port)) else {
                ports.passed += BLOCK;
                continue;
            };
            ports.reservations.push_front(reservation);
            ports.reservations.truncate(KEPT_BLOCKS);
        }
        ports.passed += 1;
        if is_free(port) && is_free(port + PEER_PORT_OFFSET) {
            return port;
        }
    }
    panic!("no pair of free ports among the {PORT_COUNT} from {FIRST_PORT} on");
}

/// Whether 127.0.0.1:`port` can be bound now.
pub fn is_free(port: u16) -> bool {
    let Ok(listener) = TcpListener::bind(("127.0.0.1", port)) else { return false };
    // A child that another thread has just forked keeps the socket until its `exec`. After this it listens for nobody.
    let _ = TcpStream::from(OwnedFd::from(listener)).shutdown(Shutdown::Both);
    true
}

/// The port on which the peers of the server at `port` arrive.
pub const fn peer_port(port: u16) -> u16 {
    port + PEER_PORT_OFFSET
}
