//! The ways in which an administrator names a member.

use redisraft_consensus::NodeId;
use redisraft_model::cluster::address::{HostPort, without_password};
use redisraft_model::cluster::topology::{endpoint, node_name};
use redisraft_model::status::{MemberStatus, Status};
use redisraft_text::echo;

/// The length of a node's name in `CLUSTER NODES`.
const HASH_CHARS: usize = 40;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Name {
    Id(NodeId),
    /// As `CLUSTER NODES` and `SENTINEL` show it.
    Hash(String),
    /// The address for clients or for peers. It is compared as it is written, as a lookup would block the server.
    Address {
        host: String,
        port: u16,
    },
}

pub fn parse_id(word: &str) -> Result<NodeId, String> {
    word.parse().ok().filter(|id| i64::try_from(*id).is_ok()).ok_or_else(|| {
        let shown = echo(word);
        format!("'{}' is not a node id: a positive number, or 0 to have one chosen", shown.escape_debug())
    })
}

impl Name {
    pub fn parse(word: &str) -> Result<Name, String> {
        match parse_id(word) {
            Ok(id) => Ok(Name::Id(id)),
            Err(_) if word.len() == HASH_CHARS && word.bytes().all(|byte| byte.is_ascii_hexdigit()) => {
                Ok(Name::Hash(word.to_ascii_lowercase()))
            }
            Err(_) if word.contains(':') => Name::address(word),
            Err(reason) => Err(reason),
        }
    }

    /// `CLUSTER NODES` adds `@<port for peers>`, and writes an IPv6 host without brackets.
    fn address(word: &str) -> Result<Name, String> {
        let plain = word.split('@').next().unwrap_or(word);
        let bracketed =
            plain.rsplit_once(':').map(|(host, port)| format!("[{host}]:{port}")).unwrap_or_default();
        match HostPort::parse(plain).or_else(|error| HostPort::parse(&bracketed).map_err(|_| error)) {
            Ok(HostPort { host, port }) => Ok(Name::Address { host: host.to_owned(), port }),
            Err(error) => Err(format!("'{}' is not an address: {error}", echo(without_password(word)))),
        }
    }

    /// The one member that has this name.
    pub fn find(&self, status: &Status) -> Result<NodeId, String> {
        let fits = |member: &&MemberStatus| match self {
            Name::Id(id) => member.id == *id,
            Name::Hash(hash) => node_name(&status.cluster_id, member.id) == *hash,
            Name::Address { host, port } => [&member.addr, &member.peer_addr].into_iter().any(|address| {
                let (its_host, its_port) = endpoint(address);
                its_host.eq_ignore_ascii_case(host) && its_port == *port
            }),
        };
        let name = match self {
            Name::Id(id) => id.to_string(),
            Name::Hash(hash) => hash.clone(),
            Name::Address { host, port } => HostPort { host, port: *port }.to_string(),
        };
        match status.members.iter().filter(fits).collect::<Vec<_>>()[..] {
            [member] => Ok(member.id),
            [] if status.members.is_empty() => Err("this node is not a member of a cluster".into()),
            [] => {
                let mut addresses: Vec<&str> = status.members.iter().map(|it| it.addr.as_str()).collect();
                addresses.sort_unstable();
                Err(format!("node {name} is not a member; the members are {}", addresses.join(", ")))
            }
            [first, second, ..] => {
                Err(format!("{name} is an address of the nodes {} and {}: give the id", first.id, second.id))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use redisraft_model::cluster::topology::sample;

    #[test]
    fn a_member_is_found_by_each_of_its_names_and_by_no_other() {
        let mut status = sample::status();
        let find = |word: &str, status: &Status| Name::parse(word)?.find(status);
        let hash = node_name(sample::CLUSTER_ID, 3);
        for word in ["3", &hash, &hash.to_uppercase(), "[::1]:5003", "[::1]:15003", "::1:5003@15003"] {
            assert_eq!(find(word, &status), Ok(3), "{word}");
        }
        for word in ["LOCALHOST:5002", "localhost:5002@15002,localhost"] {
            assert_eq!(find(word, &status), Ok(2), "{word}");
        }
        for (word, reason) in [
            ("127.0.0.1:5002", "node 127.0.0.1:5002 is not a member; the members are 10.0.0.1:5001, "),
            ("localhost:5003", "is not a member"),
            ("9", "node 9 is not a member"),
            (&node_name("another cluster", 3), "is not a member"),
            (&hash[..39], "is not a node id"),
            ("localhost", "is not a node id"),
            ("localhost:", "is not an address: the port"),
            ("@:", "is not an address"),
        ] {
            assert!(find(word, &status).is_err_and(|error| error.contains(reason)), "{word}");
        }
        status.members[0].peer_addr = "localhost:5002".into();
        assert!(
            find("localhost:5002", &status).is_err_and(|error| error.contains("nodes 1 and 2: give the id"))
        );
        assert!(
            find("h:1", &Status::default()).is_err_and(|error| error.contains("not a member of a cluster"))
        );
    }
}
