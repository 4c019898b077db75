//! The address of a node, and whether it is one of this machine.

use std::fmt;
use std::net::{IpAddr, Ipv6Addr, SocketAddr, ToSocketAddrs, UdpSocket};

use redisraft_model::cluster::address::{self, AddressError, HostPort};
use rustls::pki_types::ServerName;

use crate::Result;

pub const DEFAULT_PORT: u16 = 6379;
const PEER_PORT_OFFSET: u16 = 10_000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address {
    /// In lower case, and without brackets.
    pub host: String,
    pub port: u16,
}

impl Address {
    /// Reads `host`, `host:port`, or an IPv6 address with or without brackets.
    pub fn parse(text: &str) -> Result<Address> {
        let text = text.trim_start_matches('\u{feff}').trim();
        let whole = match HostPort::parse(text) {
            _ if text.parse::<Ipv6Addr>().is_ok() => format!("[{text}]:{DEFAULT_PORT}"),
            _ if text.ends_with(']') => format!("{text}:{DEFAULT_PORT}"),
            Err(AddressError::NoPort) => format!("{text}:{DEFAULT_PORT}"),
            _ => text.into(),
        };
        let shown = || redisraft_text::shortened(&address::without_password(text));
        let HostPort { host, port } = HostPort::parse_announced(&whole).map_err(|error| match error {
            AddressError::Url => format!("'{}' is a URL: give only the host, or host:port", shown()),
            error => format!("'{}': {error}", shown()),
        })?;
        // DNS tools print a name with a final dot, which no certificate has.
        let host = host.strip_suffix('.').unwrap_or(host);
        // The resolver would take more, such as 10.1 for 10.0.0.1.
        match ServerName::try_from(host) {
            Ok(_) => Ok(Address { host: host.to_ascii_lowercase(), port }),
            Err(_) => Err(format!("'{}' is neither a valid host name nor a whole IP address", shown())),
        }
    }

    /// Reads addresses that are separated by commas or blanks.
    pub fn parse_list(text: &str) -> Result<Vec<Address>> {
        address::split(text).map(Address::parse).collect()
    }

    /// The address as a part of the name of a file.
    pub fn as_name(&self) -> String {
        format!("{}-{}", self.host.replace(':', "."), self.port)
    }

    /// Where the other nodes connect.
    pub fn for_peers(&self) -> Result<Address> {
        let port = self.port.checked_add(PEER_PORT_OFFSET).ok_or_else(|| {
            let highest = u16::MAX - PEER_PORT_OFFSET;
            format!("{self}: nodes also use the port {PEER_PORT_OFFSET} above, so choose one up to {highest}")
        })?;
        Ok(Address { host: self.host.clone(), port })
    }

    /// Never returns an empty list.
    pub fn resolve(&self) -> Result<Vec<SocketAddr>> {
        let found = (self.host.as_str(), self.port).to_socket_addrs().map(Vec::from_iter).unwrap_or_default();
        match found.is_empty() {
            true => Err(format!("the name {} does not resolve on this machine", self.host)),
            false => Ok(found),
        }
    }

    /// Those IP addresses of the host that this machine has.
    pub fn own_ips(&self) -> Vec<IpAddr> {
        let mut ips: Vec<_> = self.resolve().into_iter().flatten().map(|address| address.ip()).collect();
        ips.retain(|ip| UdpSocket::bind((*ip, 0)).is_ok());
        ips.sort();
        ips.dedup();
        ips
    }

    /// Whether the host names only loopback addresses here.
    pub fn is_loopback(&self) -> bool {
        self.resolve().is_ok_and(|found| found.iter().all(|address| address.ip().is_loopback()))
    }

    /// Whether every machine takes the host for itself.
    pub fn is_local_everywhere(&self) -> bool {
        self.host == "localhost" || self.host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
    }

    /// Where this machine reaches its own node of that address. Behind NAT the address itself may lead nowhere.
    pub fn on_this_machine(&self) -> Address {
        match self.own_ips().is_empty() {
            true => Address { host: "127.0.0.1".into(), port: self.port },
            false => self.clone(),
        }
    }

    /// The IP address from which this machine would call the host. No packet is sent.
    pub fn calling_ip(&self) -> Option<IpAddr> {
        let target = *self.resolve().ok()?.first()?;
        let socket = UdpSocket::bind(if target.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" }).ok()?;
        socket.connect(target).ok()?;
        Some(socket.local_addr().ok()?.ip())
    }

    /// As a user would type it.
    pub fn short(&self) -> String {
        match self.port {
            DEFAULT_PORT => self.host.clone(),
            _ => self.to_string(),
        }
    }
}

impl fmt::Display for Address {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        HostPort { host: &self.host, port: self.port }.fmt(formatter)
    }
}

/// As the value of `raft.seeds`.
pub fn joined(addresses: &[Address]) -> String {
    addresses.iter().map(Address::to_string).collect::<Vec<_>>().join(",")
}

/// For a sentence: "a", "a and b", "a, b and c".
pub fn listed(addresses: &[Address]) -> String {
    let words: Vec<_> = addresses.iter().map(Address::short).collect();
    match words.split_last() {
        Some((last, others)) if !others.is_empty() => format!("{} and {last}", others.join(", ")),
        _ => words.concat(),
    }
}

/// Whether both have the same addresses, in any order.
pub fn are_same(first: &[Address], second: &[Address]) -> bool {
    first.iter().all(|it| second.contains(it)) && second.iter().all(|it| first.contains(it))
}

/// `first`, and then what it lacks of `second`.
pub fn union(first: &[Address], second: &[Address]) -> Vec<Address> {
    let mut all = first.to_vec();
    for address in second {
        if !all.contains(address) {
            all.push(address.clone());
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_may_lack_its_port_and_its_brackets() {
        let list = Address::parse_list("DB-1, 10.0.0.2:7000,fd00::1 [fd00::2] [fd00::3]:7000").unwrap();
        assert_eq!(joined(&list), "db-1:6379,10.0.0.2:7000,[fd00::1]:6379,[fd00::2]:6379,[fd00::3]:7000");
    }

    #[test]
    fn a_name_may_come_from_a_file_or_from_a_dns_tool() {
        for text in ["\u{feff}db.example\r\n", " DB.Example. ", "db.example.:6379", "db.example\u{a0}"] {
            assert_eq!(Address::parse(text).unwrap().to_string(), "db.example:6379", "{text:?}");
        }
    }

    #[test]
    fn what_is_no_address_is_named_without_its_password() {
        for (text, part) in [
            ("redis://ann:secret@a:6379", "'redis://(hidden)@a:6379' is a URL"),
            ("a:port", "the port must be a number"),
            ("0.0.0.0", "wildcard"),
            ("10.0.1", "nor a whole IP address"),
            ("10.0.0.256", "nor a whole IP address"),
            ("a..b", "neither a valid host name"),
            ("10.0.0.1/24", "the host must be a name"),
            ("root@a", "the host must be a name"),
            ("a\nloadmodule", "the host must be a name"),
        ] {
            let error = Address::parse(text).unwrap_err();
            assert!(error.contains(part), "{text}: {error}");
        }
        assert!(Address::parse("a:55536").unwrap().for_peers().unwrap_err().contains("up to 55535"));
    }
}
