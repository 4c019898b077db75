//! Where a node listens, and whether those ports are free.

use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, TcpListener};

use crate::Result;
use crate::address::Address;

const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

/// The IP addresses on which the node at `own` must listen, so that other machines reach it.
pub fn listening_ips(own: &Address, seeds: &[Address]) -> Vec<IpAddr> {
    let (loopback, mut ips): (Vec<_>, Vec<_>) = own.own_ips().into_iter().partition(IpAddr::is_loopback);
    if own.is_local_everywhere() {
        return loopback;
    }
    if !ips.is_empty() {
        // For local programs, such as the exporter.
        ips.push(LOOPBACK);
        return ips;
    }
    // Debian's /etc/hosts gives the machine's own name the address 127.0.1.1. What the name means to other machines
    // cannot be known here, and neither can the address to which a router passes the ports on.
    let needs_v6 = seeds
        .iter()
        .filter(|seed| !seed.is_loopback())
        .filter_map(Address::calling_ip)
        .any(|ip| ip.is_ipv6());
    [Ipv4Addr::UNSPECIFIED.into()]
        .into_iter()
        .chain(needs_v6.then_some(Ipv6Addr::UNSPECIFIED.into()))
        .collect()
}

/// The value of `bind` for these `ips`. It has the node's name where that is enough, because the server resolves a name
/// at each start. The server takes only the first IPv4 address of a name.
pub fn bind_value(own: &Address, ips: &[IpAddr]) -> String {
    let is_whole_name = |ip: &IpAddr| own.resolve().is_ok_and(|found| found.iter().all(|it| it.ip() == *ip));
    match ips {
        [ip @ IpAddr::V4(_), LOOPBACK] if is_whole_name(ip) => format!("{} {LOOPBACK}", own.host),
        _ => ips.iter().map(IpAddr::to_string).collect::<Vec<_>>().join(" "),
    }
}

/// The IP addresses that the words of `bind` stand for now, without those that the server may skip.
pub fn bound_ips(words: &[String]) -> Vec<IpAddr> {
    let of = |word: &String| match word.as_str() {
        "*" => Some(Ipv4Addr::UNSPECIFIED.into()),
        "::*" => Some(Ipv6Addr::UNSPECIFIED.into()),
        host => Some(Address { host: host.into(), port: 0 }.resolve().ok()?[0].ip()),
    };
    words.iter().filter(|word| !word.starts_with('-')).filter_map(of).collect()
}

/// Whether a server with these words of `bind` starts, and listens on all `wanted` addresses.
pub fn serves(words: &[String], wanted: &[IpAddr]) -> bool {
    let bound = bound_ips(words);
    let is_outer = |ip: &IpAddr| !ip.is_loopback();
    // An operator may have narrowed a wildcard down to the address that other machines use.
    let covers = |ip: &IpAddr| {
        bound.iter().any(|it| it == ip || it.is_unspecified() || ip.is_unspecified() && is_outer(it))
    };
    let needed = |ip: &&IpAddr| is_outer(ip) || !wanted.iter().any(is_outer);
    bound.iter().all(|ip| TcpListener::bind((*ip, 0)).is_ok()) && wanted.iter().filter(needed).all(covers)
}

/// Fails if another program listens on `port` at one of `ips`.
pub fn check_free(ips: &[IpAddr], port: u16, other_cure: &str) -> Result<()> {
    for ip in ips {
        match TcpListener::bind((*ip, port)) {
            Ok(_) => {}
            Err(error) if error.kind() == ErrorKind::AddrInUse => {
                return Err(format!(
                    "port {port} is in use on {ip}. Stop the program that `ss -ltnp 'sport = {port}'` names, or \
                     {other_cure}"
                ));
            }
            Err(error) => return Err(format!("cannot listen on port {port} of {ip}: {error}; {other_cure}")),
        }
    }
    Ok(())
}
