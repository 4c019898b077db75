//! Addresses in the form `host:port`. Host names are kept as written, and resolved each time a connection is opened.

use std::collections::BTreeSet;
use std::fmt;

/// The two addresses of a node, each `host:port`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Addresses {
    /// Where clients connect.
    pub clients: String,
    /// Where the other nodes connect.
    pub peers: String,
}

impl Addresses {
    pub fn new(clients: impl Into<String>, peers: impl Into<String>) -> Addresses {
        Addresses { clients: clients.into(), peers: peers.into() }
    }

    /// Whether the two have an address in common, so that they cannot belong to different nodes.
    pub fn overlap(&self, other: &Addresses) -> bool {
        self.clients == other.clients || self.peers == other.peers
    }
}

impl fmt::Display for Addresses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (peers: {})", self.clients, self.peers)
    }
}

/// A parsed address. An IPv6 host is stored without its brackets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HostPort<'a> {
    pub host: &'a str,
    /// Never 0.
    pub port: u16,
}

/// Why a text is not a valid address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AddressError {
    #[error("no port: expected host:port")]
    NoPort,
    #[error("the port must be a number from 1 to 65535")]
    InvalidPort,
    #[error("the host must be a name, an IPv4 address, or an IPv6 address in [brackets]")]
    InvalidHost,
    #[error("this is a wildcard address: name one that others can connect to")]
    EveryAddress,
    #[error(
        "the system reads a number with a leading zero as octal, which gives another host: leave the zeros out"
    )]
    Octal,
    #[error(
        "this is a URL or has a login: give only host:port, and the login as raft.cluster-user and raft.cluster-password"
    )]
    Url,
}

/// Longest host name (RFC 1035, 2.3.4).
const MAX_HOST_BYTES: usize = 253;
/// Longest port, with its leading zeros. Addresses are stored and shown as they were written.
const MAX_PORT_DIGITS: usize = 32;

impl<'a> HostPort<'a> {
    /// Reads `host:port` or `[ipv6]:port`.
    pub fn parse(text: &'a str) -> Result<Self, AddressError> {
        if text.contains("://") {
            return Err(AddressError::Url);
        }
        let (host, port) = text.rsplit_once(':').ok_or(AddressError::NoPort)?;
        let host = match host.strip_prefix('[') {
            Some(rest) => {
                let host = rest.strip_suffix(']').ok_or(AddressError::InvalidHost)?;
                host.parse::<std::net::Ipv6Addr>().map_err(|_| AddressError::InvalidHost)?;
                host
            }
            None if is_read_as_octal(host) => return Err(AddressError::Octal),
            None if is_host_name(host) => host,
            None => return Err(AddressError::InvalidHost),
        };
        // `u16::from_str` would also take a leading plus sign.
        if !(1..=MAX_PORT_DIGITS).contains(&port.len()) || !port.bytes().all(|byte| byte.is_ascii_digit()) {
            return Err(AddressError::InvalidPort);
        }
        match port.parse() {
            Ok(port) if port > 0 => Ok(HostPort { host, port }),
            _ => Err(AddressError::InvalidPort),
        }
    }

    /// Parses an address that is announced to others. `0.0.0.0` and `[::]` are refused, because nobody can connect to
    /// them.
    pub fn parse_announced(text: &'a str) -> Result<Self, AddressError> {
        let address = Self::parse(text)?;
        match address.host.parse::<std::net::IpAddr>() {
            Ok(ip) if ip.to_canonical().is_unspecified() => Err(AddressError::EveryAddress),
            _ => Ok(address),
        }
    }

    /// Whether the host is a name that must be resolved.
    pub fn is_name(&self) -> bool {
        self.host.parse::<std::net::IpAddr>().is_err()
    }
}

impl fmt::Display for HostPort<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

/// Splits addresses that are separated by commas or blanks.
pub fn split(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').flat_map(str::split_whitespace)
}

/// The addresses of [`split`] in lower case, sorted, and once each.
pub fn list(text: &str) -> Vec<String> {
    split(text).map(str::to_ascii_lowercase).collect::<BTreeSet<_>>().into_iter().collect()
}

/// Hides any password in an invalid address, so that an error can show the address. The text may be all or part of a
/// client library's URL or connection string.
pub fn without_password(text: &str) -> String {
    const OPTION: &str = "password=";
    let (text, end) = match text.to_ascii_lowercase().find(OPTION) {
        Some(at) => (&text[..at + OPTION.len()], "(hidden)"),
        None => (text, ""),
    };
    let (scheme, rest) = text.split_at(text.find("://").map_or(0, |at| at + "://".len()));
    match rest.rsplit_once('@') {
        Some((_, host)) => format!("{scheme}(hidden)@{host}{end}"),
        // A URL without `@` is hidden completely, because a comma or a blank in its password may have cut off the host.
        None if !scheme.is_empty() => format!("{scheme}(hidden)"),
        None => format!("{text}{end}"),
    }
}

/// The resolver reads `192.168.001.010` as 192.168.1.8. Either reading of a loopback address is this machine.
fn is_read_as_octal(host: &str) -> bool {
    let differs = |part: &str| part.starts_with('0') && part.parse().is_ok_and(|number: u32| number >= 8);
    let is_numeric = host.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    is_numeric && !host.starts_with("127.") && host.split('.').any(differs)
}

fn is_host_name(host: &str) -> bool {
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_');
    !host.is_empty() && host.len() <= MAX_HOST_BYTES && host.bytes().all(allowed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_of_urls_and_connection_strings_are_hidden() {
        for (text, shown) in [
            ("redis://app:p@ss/word@db:6379/0", "redis://(hidden)@db:6379/0"),
            ("rediss://:half", "rediss://(hidden)"),
            ("redis://db:6379?password=p@ss", "redis://(hidden)"),
            ("app:secret@db:6379", "(hidden)@db:6379"),
            ("db:6380,Password=secret,ssl=True", "db:6380,Password=(hidden)"),
            ("db;6379", "db;6379"),
        ] {
            assert_eq!(without_password(text), shown);
        }
    }

    #[test]
    fn addresses_are_split_and_put_together_again() {
        for (text, host, port, is_name) in [
            ("localhost:5001", "localhost", 5001, true),
            ("10.0.0.1:6379", "10.0.0.1", 6379, false),
            ("192.168.001.007:1", "192.168.001.007", 1, true),
            ("010.example:1", "010.example", 1, true),
            ("[::1]:65535", "::1", 65535, false),
            ("redis_1.default.svc:1", "redis_1.default.svc", 1, true),
        ] {
            let address = HostPort::parse(text).unwrap();
            assert_eq!((address.host, address.port, address.is_name()), (host, port, is_name), "{text}");
            assert_eq!(address.to_string(), text);
        }
    }

    #[test]
    fn what_is_no_address_is_refused() {
        use AddressError::*;
        let long = format!("{}:1", "a".repeat(254));
        for (text, error) in [
            ("", NoPort),
            ("localhost", NoPort),
            (":5001", InvalidHost),
            ("::1:5001", InvalidHost),
            ("[::1:5001", InvalidHost),
            ("[localhost]:5001", InvalidHost),
            ("a b:5001", InvalidHost),
            ("a\r\nb:5001", InvalidHost),
            (long.as_str(), InvalidHost),
            ("192.168.001.010:5001", Octal),
            ("localhost:", InvalidPort),
            ("localhost:0", InvalidPort),
            ("localhost:65536", InvalidPort),
            ("localhost:+1", InvalidPort),
            ("localhost:50a", InvalidPort),
        ] {
            assert_eq!(HostPort::parse(text), Err(error), "{text}");
        }
    }
}
