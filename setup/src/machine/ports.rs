//! Where a node listens, and whether those ports are free.

use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, TcpListener};

use crate::Result;
use crate::address::Address;

const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

/// The IP addresses on which the node at `own` must listen, so that the other `seeds` reach it.
pub fn listening_ips(own: &Address, seeds: &[Address]) -> Vec<IpAddr> {
    let (loopback, mut ips): (Vec<_>, Vec<_>) = own.own_ips().into_iter().partition(IpAddr::is_loopback);
    if !ips.is_empty() {
        // For local programs, such as the exporter.
        ips.push(LOOPBACK);
        return ips;
    }
    // Debian's /etc/hosts gives the machine's own name the address 127.0.1.1. What the name means to other machines
    // cannot be known here.
    let others: Vec<_> =
        seeds.iter().filter(|seed| !seed.is_loopback()).filter_map(Address::calling_ip).collect();
    let mut all = Vec::new();
    all.extend((!others.is_empty()).then_some(IpAddr::V4(Ipv4Addr::UNSPECIFIED)));
    all.extend(others.iter().any(IpAddr::is_ipv6).then_some(IpAddr::V6(Ipv6Addr::UNSPECIFIED)));
    if all.is_empty() { loopback } else { all }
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
