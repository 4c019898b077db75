//! The ports of a sandbox: the gateway has the first, the nodes the next ones, and each node one more for its peers. A
//! sandbox with several groups has no gateway, so its nodes begin at the first port.

use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, TcpListener};
use std::ops::RangeInclusive;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};

use crate::Result;
use crate::cli::{NAME, StartArguments};

pub const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
pub const DEFAULT: u16 = 6400;
/// The module listens for its peers this far above the server's port.
const PEER_OFFSET: u16 = 10_000;
pub const HIGHEST: u16 = u16::MAX - PEER_OFFSET - 3;

/// What `--port 0` tries. With the peers' ports these stay below the ports that Linux gives to outgoing connections.
pub fn candidates() -> impl Iterator<Item = u16> {
    (DEFAULT + 10..10_000).step_by(10)
}

pub fn of_nodes(first: u16, arguments: &StartArguments) -> RangeInclusive<u16> {
    let start = first + u16::from(!arguments.has_groups());
    start..=start + arguments.groups * arguments.nodes - 1
}

/// Keeps other sandboxes from taking this sandbox's ports, even while its servers are not running.
pub struct Reservation {
    _sockets: Vec<UnixDatagram>,
}

/// Checks that all ports of a sandbox are free, and reserves them.
pub fn reserve(first: u16, arguments: &StartArguments) -> Result<Reservation> {
    let nodes = of_nodes(first, arguments);
    if nodes.end().checked_add(PEER_OFFSET).is_none() {
        return Err(format!(
            "node {} needs a port {PEER_OFFSET} higher for its peers, and there is none",
            nodes.end()
        ));
    }
    let reserve = |port| {
        let name = SocketAddr::from_abstract_name(format!("{NAME} port {port}"));
        name.and_then(|name| UnixDatagram::bind_addr(&name)).map_err(|error| match error.kind() {
            ErrorKind::AddrInUse => format!("port {port} is taken by another sandbox"),
            _ => format!("cannot reserve port {port}: {error}"),
        })
    };
    let sockets = (first..=*nodes.end()).map(reserve).collect::<Result<_>>()?;
    check_gateway(first, arguments.bind)?;
    nodes.into_iter().try_for_each(check_node)?;
    Ok(Reservation { _sockets: sockets })
}

/// The addresses on which the gateway listens. The supervisor needs 127.0.0.1, which 0.0.0.0 includes.
pub fn gateway_addresses(bind: Option<IpAddr>) -> Vec<IpAddr> {
    match bind {
        Some(address) if address == LOOPBACK || address == Ipv4Addr::UNSPECIFIED => vec![address],
        _ => [LOOPBACK].into_iter().chain(bind).collect(),
    }
}

pub fn check_gateway(port: u16, bind: Option<IpAddr>) -> Result<()> {
    gateway_addresses(bind).into_iter().try_for_each(|address| check(address, port, "for clients"))
}

pub fn check_node(port: u16) -> Result<()> {
    check(LOOPBACK, port, "for a node")?;
    check(LOOPBACK, port + PEER_OFFSET, &format!("for the peers of node {port}"))
}

fn check(address: IpAddr, port: u16, purpose: &str) -> Result<()> {
    TcpListener::bind((address, port)).map(drop).map_err(|error| match error.kind() {
        ErrorKind::AddrInUse => format!("port {port} is taken, and the sandbox needs it {purpose}"),
        _ => format!("cannot listen on port {port} of {address}: {error}"),
    })
}
