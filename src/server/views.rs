//! The parts that the replies of `CLUSTER`, `SENTINEL`, `ROLE` and `INFO replication` share.
//!
//! Each of these views shows the leader as a master and the other members as its replicas. A view that names the leader waits
//! while none is known, because clients keep an empty or stale answer for a long time.

use super::tree::Tree;
use crate::model::address::HostPort;
use crate::model::status::{Connection, MemberStatus, State, Status};
use sha2::{Digest, Sha256};

pub const NO_CLUSTER: &str =
    "NOCLUSTER No Raft Cluster: start one with RAFT.CLUSTER INIT, or join one with RAFT.CLUSTER JOIN host:port";
pub const REMOVED: &str = "NOCLUSTER This node was removed from its cluster";
pub const NO_LEADER: &str = "CLUSTERDOWN No raft leader";
pub const WITNESS: &str = "ERR this node is a witness, and has no dataset: ask another node";
/// The server's own text for this error.
pub const LOADING: &str = "LOADING Redis is loading the dataset in memory";
pub const NOT_SUPPORTED: &str = "ERR not supported: replication is managed by raft";
/// Most characters of a user's word in an error.
const MAX_ECHO_CHARS: usize = 64;

/// The outcome of asking for a view.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    Now(Tree),
    /// No leader is known: ask again when the status changes, for `leader-wait-ms` at most.
    Wait,
}

pub(super) fn with_leader(status: &Status, view: impl FnOnce(&Status, &MemberStatus) -> Tree) -> Answer {
    match status.state {
        State::Uninitialized => error(NO_CLUSTER),
        State::Removed => error(REMOVED),
        State::Joining | State::Loading | State::Up => match status.leader() {
            Some(leader) => Answer::Now(view(status, leader)),
            None => Answer::Wait,
        },
    }
}

/// The name of a node: 40 hexadecimal characters, the same on all nodes and in all releases.
pub(super) fn node_name(cluster_id: &str, node_id: u64) -> String {
    let digest = Sha256::digest(format!("{cluster_id}:{node_id}"));
    digest[..20].iter().map(|byte| format!("{byte:02x}")).collect()
}

/// The name of a group's shard. No node has the id 0.
pub(super) fn shard_name(cluster_id: &str) -> String {
    node_name(cluster_id, 0)
}

/// Host and port of an address. An invalid address is shown whole with port 0, as Redis shows an unknown one.
pub(super) fn endpoint(addr: &str) -> (&str, u16) {
    HostPort::parse(addr).map_or((addr, 0), |address| (address.host, address.port))
}

/// Whether `member` answers, as far as this node can tell.
pub fn is_healthy(status: &Status, member: &MemberStatus) -> bool {
    let answers = member.connection == Connection::Connected && !member.failed;
    answers || member.id == status.node_id || status.leader().is_some_and(|leader| leader.id == member.id)
}

/// The members with a dataset other than `leader`, in the order of their ids.
pub(super) fn followers<'a>(
    status: &'a Status,
    leader: &'a MemberStatus,
) -> impl Iterator<Item = &'a MemberStatus> {
    with_dataset(status).filter(|member| member.id != leader.id)
}

/// The members that clients are told of (V4).
pub(super) fn with_dataset(status: &Status) -> impl Iterator<Item = &MemberStatus> {
    status.members.iter().filter(|member| !member.duty.is_witness)
}

/// A member's replication offset, which is an index of the log. A follower knows only its own, and shows 0 for the others.
pub(super) fn offset(status: &Status, member: &MemberStatus) -> i64 {
    let own = status.log.applied_index;
    // A follower may have entries that are not committed yet, and tools take a replica ahead of its master for an error.
    let index = if member.id == status.node_id { own } else { member.match_index.unwrap_or(0).min(own) };
    i64::try_from(index).unwrap_or(i64::MAX)
}

pub(super) fn bulk(text: impl ToString) -> Tree {
    Tree::Text(text.to_string())
}

pub(super) fn help(lines: &[&str]) -> Answer {
    Answer::Now(Tree::Array(lines.iter().map(|line| Tree::Status((*line).to_owned())).collect()))
}

pub(super) fn error(line: &str) -> Answer {
    Answer::Now(Tree::Error(line.to_owned()))
}

pub(super) fn wrong_arguments(command: &str) -> Answer {
    error(&format!("ERR wrong number of arguments for '{command}' command"))
}

pub(super) fn unknown_subcommand(container: &str, name: &[u8]) -> Answer {
    error(&format!("ERR unknown subcommand '{}'. Try {container} HELP.", echo(name)))
}

/// A user's word, made fit for one line of an error.
pub fn echo(word: &[u8]) -> String {
    let text = String::from_utf8_lossy(word);
    text.chars().map(|char| if char.is_control() { ' ' } else { char }).take(MAX_ECHO_CHARS).collect()
}

#[cfg(test)]
pub(super) mod sample {
    use super::*;
    use crate::model::status::{LogStatus, Role};
    use crate::server::slots::{Group, Map, Node, Slots};

    pub const CLUSTER_ID: &str = "0123456789abcdef0123456789abcdef";

    fn member(id: u64, addr: &str, voting: bool, connection: Connection) -> MemberStatus {
        let peer_addr = match HostPort::parse(addr) {
            Ok(address) => HostPort { port: address.port + 10000, ..address }.to_string(),
            Err(_) => String::new(),
        };
        MemberStatus { id, addr: addr.to_owned(), peer_addr, voting, connection, ..MemberStatus::default() }
    }

    /// Group `a` is that of [`status`]. Group `b` has the slots 100-199 and 300, and `c` has none.
    pub fn map() -> Map {
        let mut map = Map::new("d", "a", CLUSTER_ID, Node::all(&status(), &status().members[2]));
        for name in ["b", "c"] {
            let (addr, peer_addr) = (format!("{name}:1"), format!("{name}:2"));
            let nodes = vec![Node { id: 2, addr, peer_addr, has_arrived: true, is_healthy: true }];
            map.groups.insert(name.into(), Group { cluster_id: name.into(), nodes, ..Group::default() });
        }
        map.owners = map.owners.with(&Slots::of([(100, 199), (300, 300)]), "b", 2);
        map
    }

    /// Seen from node 2, a follower: 3 leads, 1 is cut off, 4 is a learner.
    pub fn status() -> Status {
        Status {
            state: State::Up,
            role: Role::Follower,
            cluster_id: CLUSTER_ID.to_owned(),
            node_id: 2,
            term: 5,
            leader_id: Some(3),
            members: vec![
                member(1, "10.0.0.1:5001", true, Connection::Disconnected),
                member(2, "localhost:5002", true, Connection::Own),
                member(3, "[::1]:5003", true, Connection::Connecting),
                member(4, "10.0.0.4:5004", false, Connection::Connected),
            ],
            log: LogStatus { applied_index: 77, ..LogStatus::default() },
            ..Status::default()
        }
    }
}
