//! Reads the arguments of `RAFT.CLUSTER`, `RAFT.NODE` and `RAFT.TRANSFER_LEADER`.

use redisraft_frontend::dispatch::routing;
use redisraft_introspection::status::names::{Name, parse_id};
use redisraft_model::bridge::{AdminRequest, RequestId, ToNode, ToRaft, ToRuntime};
use redisraft_model::cluster::address::{AddressError, Addresses, HostPort, without_password};
use redisraft_model::replies::errors::moved;
use redisraft_model::shared_config::JOINS_SHARING;
use redisraft_model::status::Status;
use redisraft_storage::limits::CLUSTER_ID_BYTES;
use redisraft_text::echo;

const TLS_ONLY: &str = "ERR TLS only: this node has raft.tls-enabled yes, and gives the cluster's secret only on its \
                        tls-port, to a node that has raft.tls-enabled yes as well";

#[derive(Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The server words this error.
    Arity,
    /// With its code.
    Error(String),
}

impl<T: Into<String>> From<T> for Refusal {
    fn from(reason: T) -> Refusal {
        Refusal::Error(format!("ERR {}", reason.into()))
    }
}

/// Takes `option` off the end, unless fewer than `kept` words would be left.
pub(super) fn take_last(words: &mut &[String], kept: usize, option: &str) -> bool {
    let is_there = words.len() > kept && words[words.len() - 1].eq_ignore_ascii_case(option);
    *words = &words[..words.len() - usize::from(is_there)];
    is_there
}

/// `RAFT.CLUSTER INIT [id] [FORCE|TAKEOVER]`.
#[derive(Debug, PartialEq, Eq)]
pub struct Init {
    pub id: Option<String>,
    pub force: bool,
    pub takeover: bool,
}

impl Init {
    pub fn parse(mut words: &[String]) -> Result<Init, Refusal> {
        let force = take_last(&mut words, 0, "force");
        let takeover = !force && take_last(&mut words, 0, "takeover");
        if force && take_last(&mut words, 0, "takeover") || takeover && take_last(&mut words, 0, "force") {
            return Err("FORCE and TAKEOVER exclude each other".into());
        }
        match words {
            [id] if id.len() != CLUSTER_ID_BYTES || !id.bytes().all(|byte| byte.is_ascii_alphanumeric()) => {
                Err(format!("a cluster id has {CLUSTER_ID_BYTES} letters or digits, '{}' has not", echo(id))
                    .into())
            }
            [] | [_] => Ok(Init { id: words.first().cloned(), force, takeover }),
            _ => Err(Refusal::Arity),
        }
    }
}

/// `RAFT.CLUSTER JOIN host:port [host:port ..] [FORCE]`.
pub struct Join {
    pub addresses: Vec<String>,
    pub force: bool,
}

impl Join {
    pub fn parse(mut words: &[String]) -> Result<Join, Refusal> {
        let force = take_last(&mut words, 0, "force");
        for address in words {
            HostPort::parse(address).map_err(|error| no_address(address, error))?;
        }
        (!words.is_empty()).then(|| Join { addresses: words.to_vec(), force }).ok_or(Refusal::Arity)
    }
}

pub(super) fn no_address(text: &str, error: AddressError) -> String {
    format!("'{}' is not an address: {error}", echo(without_password(text)))
}

/// What a joiner is checked against.
#[derive(Clone, Copy, Default)]
pub struct Invitation {
    /// The links are encrypted, and the joiner's connection is not.
    pub lacks_tls: bool,
}

/// `RAFT.NODE ADD|INVITE <id or 0> <host:port> [peer host:port]`. A joiner adds `MEMORY` if it keeps its log there.
pub struct Addition {
    id: u64,
    addresses: Addresses,
    in_memory: bool,
    invites: bool,
}

impl Addition {
    /// `invitation` is `None` for `ADD`.
    pub fn parse(mut words: &[String], invitation: Option<Invitation>) -> Result<Addition, Refusal> {
        let (invites, checked) = (invitation.is_some(), invitation.unwrap_or_default());
        take_last(&mut words, 3, JOINS_SHARING);
        let in_memory = invites && take_last(&mut words, 3, "memory");
        let ([id, address] | [id, address, _]) = words else { return Err(Refusal::Arity) };
        if checked.lacks_tls {
            return Err(Refusal::Error(TLS_ONLY.into()));
        }
        let (id, addresses) = parse_node(id, address, words.get(2).cloned())?;
        if in_memory && id != 0 {
            return Err("a node that keeps its log in memory cannot choose its id: it must be 0".into());
        }
        Ok(Addition { id, addresses, in_memory, invites })
    }

    pub fn request(self, request_id: RequestId) -> ToRaft {
        let Addition { id, addresses, in_memory, invites } = self;
        let peer_address = addresses.peers.clone();
        let request = match in_memory {
            true => AdminRequest::AddInMemory { addresses },
            false => AdminRequest::AddNode { id, addresses },
        };
        let request = ToNode::Admin { request_id, request };
        match invites {
            true => ToRaft::Runtime(ToRuntime::Invite { request_id, peer_address, request }),
            false => ToRaft::Node(request),
        }
    }
}

/// The id of the node that a command for the leader names, or the error to reply with. Only the leader says that there
/// is no such member, as a follower may not have heard of it yet.
pub fn for_leader(status: &Status, node: &str) -> Result<u64, String> {
    match (Name::parse(node), routing::leader_elsewhere(status)) {
        (Err(reason), _) => Err(format!("ERR {reason}")),
        (Ok(Name::Id(id)), _) => Ok(id),
        (Ok(_), Some(leader)) => Err(moved(0, leader)),
        (Ok(name), None) => name.find(status).map_err(|reason| format!("ERR {reason}")),
    }
}

fn parse_node(id: &str, address: &str, peer: Option<String>) -> Result<(u64, Addresses), String> {
    let id = parse_id(id)?;
    let parsed = HostPort::parse_announced(address).map_err(|error| no_address(address, error))?;
    let peer_address = match peer {
        None => default_peer_address(&parsed)?,
        Some(peer) => {
            HostPort::parse_announced(&peer).map_err(|error| no_address(&peer, error))?;
            peer
        }
    };
    Ok((id, Addresses { clients: address.to_string(), peers: peer_address }))
}

/// The default peer address: the same host, and the client port plus 10000.
pub fn default_peer_address(address: &HostPort) -> Result<String, String> {
    let port = address
        .port
        .checked_add(10_000)
        .ok_or_else(|| format!("port {} + 10000 is beyond 65535: set raft.peer-addr", address.port))?;
    Ok(HostPort { host: address.host, port }.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use redisraft_model::cluster::topology::sample;

    fn words(line: &str) -> Vec<String> {
        line.split_whitespace().map(String::from).collect()
    }

    #[test]
    fn options_stand_at_the_end_in_any_case() {
        let id = Some(sample::CLUSTER_ID.to_string());
        let init = Init::parse(&words(&format!("{} Takeover", sample::CLUSTER_ID)));
        assert_eq!(init, Ok(Init { id, force: false, takeover: true }));
        assert!(Join::parse(&words("a:1 b:2 FORCE")).is_ok_and(|it| it.force && it.addresses.len() == 2));
        let joiner = Addition::parse(&words("0 a:1 a:2 MEMORY sharing"), Some(Invitation::default()));
        assert!(joiner.is_ok_and(|it| it.in_memory && it.addresses.peers == "a:2"));
    }

    #[test]
    fn bad_arguments_get_their_reason() {
        let open = Invitation::default();
        let add = |line, invitation| Addition::parse(&words(line), invitation).err();
        for (refusal, reason) in [
            (Init::parse(&words("force takeover")).err(), "exclude each other"),
            (Init::parse(&words("short force")).err(), "'short' has not"),
            (Init::parse(&words("a b")).err(), "Arity"),
            (Join::parse(&words("force")).err(), "Arity"),
            (Join::parse(&words("a:1 b")).err(), "'b' is not an address"),
            (add("0 a:60000", None), "beyond 65535"),
            (add("0 a:1 a:2 memory", None), "Arity"),
            (add("7 a:1 a:2 memory", Some(open)), "it must be 0"),
            (add("0 a:1 a:2", Some(Invitation { lacks_tls: true })), "TLS only"),
        ] {
            assert!(format!("{refusal:?}").contains(reason), "{refusal:?} lacks {reason}");
        }
    }

    #[test]
    fn a_follower_leaves_a_name_to_the_leader() {
        let status = Status { leader_addr: Some("a:1".into()), ..sample::status() };
        assert_eq!(for_leader(&status, "9"), Ok(9));
        assert!(for_leader(&status, "unknown:1").is_err_and(|error| error.starts_with("MOVED 0 ")));
    }
}
