//! The replies of `CLUSTER`, in the shapes that this node's server gives them in a Redis Cluster.
//!
//! To cluster clients the nodes are one shard that owns all slots.

use super::tree::Tree;
use super::views::{
    bulk, echo, endpoint, error, followers, help, is_healthy, node_name, offset, shard_name,
    unknown_subcommand, with_dataset, with_leader, wrong_arguments, Answer, NOT_SUPPORTED, NO_CLUSTER,
};
use crate::node::address::HostPort;
use crate::node::server::{Kind, Server};
use crate::node::status::{MemberStatus, State, Status};
use crate::resp::key_slot;

/// Slots of a Redis Cluster.
pub const SLOTS: u16 = 16384;
const LAST_SLOT: i64 = SLOTS as i64 - 1;

const NO_SLOT_INDEX: &str = "ERR not supported: keys are not indexed by slot, use SCAN";

const HELP: &[&str] = &[
    "CLUSTER <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
    "INFO",
    "    Return information about the cluster.",
    "KEYSLOT <key>",
    "    Return the hash slot for <key>.",
    "MYID",
    "    Return the node id.",
    "MYSHARDID",
    "    Return the shard id (since Redis 7.2).",
    "NODES",
    "    Return the nodes of the cluster, one a line.",
    "REPLICAS <node-id>",
    "    Return the replicas of the leader <node-id>.",
    "SHARDS",
    "    Return the one shard and its nodes.",
    "SLOTS",
    "    Return the one range of slots and its nodes, the leader first.",
    "HELP",
    "    Print this help.",
];

/// Answers `CLUSTER <arguments ..>` from this node's status. `is_tls`: the members' addresses name TLS ports.
pub fn answer<A: AsRef<[u8]>>(status: &Status, arguments: &[A], is_tls: bool) -> Answer {
    let Some((subcommand, rest)) = arguments.split_first() else {
        return wrong_arguments("cluster");
    };
    let subcommand = subcommand.as_ref().to_ascii_lowercase();
    // Every answer below that says who leads goes through `with_leader`.
    let answer = match (subcommand.as_slice(), rest) {
        (b"slots", []) => with_leader(status, slots),
        (b"shards", []) => with_leader(status, |status, leader| shards(status, leader, is_tls)),
        (b"nodes", []) => with_leader(status, |status, leader| Tree::Verbatim(nodes(status, leader))),
        (b"replicas" | b"slaves", [id]) => {
            with_leader(status, |status, leader| replicas(status, leader, id.as_ref()))
        }
        (b"info", []) => Answer::Now(info(status)),
        (b"myshardid", _) if own_server(status).is_some_and(|server| server.version < [7, 2, 0]) => {
            unknown_subcommand("CLUSTER", arguments[0].as_ref())
        }
        (b"myid" | b"myshardid", []) if status.cluster_id.is_empty() => error(NO_CLUSTER),
        (b"myshardid", []) => Answer::Now(Tree::Text(shard_name(&status.cluster_id))),
        (b"myid", []) => Answer::Now(Tree::Text(node_name(&status.cluster_id, status.node_id))),
        (b"keyslot", [key]) => Answer::Now(Tree::Integer(i64::from(key_slot(key.as_ref())))),
        (b"countkeysinslot", [_]) | (b"getkeysinslot", [_, _]) => error(NO_SLOT_INDEX),
        (b"help", []) => help(HELP),
        (
            b"slots" | b"shards" | b"nodes" | b"replicas" | b"slaves" | b"info" | b"myid" | b"myshardid"
            | b"keyslot" | b"countkeysinslot" | b"getkeysinslot" | b"help",
            _,
        ) => wrong_arguments(&format!("cluster|{}", echo(&subcommand))),
        (name, _) if is_managed_by_raft(name) => error(NOT_SUPPORTED),
        _ => unknown_subcommand("CLUSTER", arguments[0].as_ref()),
    };
    debug_assert!(!matches!(&answer, Answer::Now(Tree::Error(line)) if line.contains(['\r', '\n'])));
    answer
}

/// The redirection to `addr` (`host:port`) for a key of `slot`.
pub fn moved(slot: u16, addr: &str) -> String {
    match HostPort::parse(addr) {
        // Redis writes IPv6 addresses here without brackets; clients split at the last colon.
        Ok(address) => format!("MOVED {slot} {}:{}", address.host, address.port),
        Err(_) => format!("MOVED {slot} {addr}"),
    }
}

fn own_server(status: &Status) -> Option<Server> {
    status.member(status.node_id)?.server
}

/// Subcommands that change the cluster or report on its gossip.
fn is_managed_by_raft(subcommand: &[u8]) -> bool {
    const NAMES: &[&[u8]] = &[
        b"addslots",
        b"addslotsrange",
        b"bumpepoch",
        b"count-failure-reports",
        b"delslots",
        b"delslotsrange",
        b"failover",
        b"flushslots",
        b"forget",
        b"links",
        b"meet",
        b"replicate",
        b"reset",
        b"saveconfig",
        b"set-config-epoch",
        b"setslot",
    ];
    NAMES.contains(&subcommand)
}

/// The leader, then the other members in the order of their ids.
fn leader_first<'a>(status: &'a Status, leader: &'a MemberStatus) -> impl Iterator<Item = &'a MemberStatus> {
    std::iter::once(leader).chain(followers(status, leader))
}

/// `[0, 16383, [ip, port, id, {}], ..]`: the leader, then the replicas that are connected and have caught up.
fn slots(status: &Status, leader: &MemberStatus) -> Tree {
    let mut range = vec![Tree::Integer(0), Tree::Integer(LAST_SLOT)];
    for member in leader_first(status, leader) {
        let is_leader = member.id == leader.id;
        if is_leader || (member.has_arrived() && is_healthy(status, member)) {
            let (host, port) = endpoint(&member.addr);
            range.push(Tree::Array(vec![
                bulk(host),
                Tree::Integer(i64::from(port)),
                bulk(node_name(&status.cluster_id, member.id)),
                Tree::Map(Vec::new()),
            ]));
        }
    }
    Tree::Array(vec![Tree::Array(range)])
}

fn shards(status: &Status, leader: &MemberStatus, is_tls: bool) -> Tree {
    let nodes =
        leader_first(status, leader).map(|member| shard_node(status, leader, member, is_tls)).collect();
    let slots = Tree::Array(vec![Tree::Integer(0), Tree::Integer(LAST_SLOT)]);
    let mut shard = vec![(bulk("slots"), slots), (bulk("nodes"), Tree::Array(nodes))];
    // Strict parsers for other servers refuse a key that they do not know.
    if own_server(status).is_some_and(|server| server.kind == Kind::Valkey && server.version >= [9, 1, 0]) {
        shard.push((bulk("id"), bulk(shard_name(&status.cluster_id))));
    }
    Tree::Array(vec![Tree::Map(shard)])
}

fn shard_node(status: &Status, leader: &MemberStatus, member: &MemberStatus, is_tls: bool) -> Tree {
    let (host, port) = endpoint(&member.addr);
    let health = if !is_healthy(status, member) {
        "fail"
    } else if member.has_arrived() || member.id == leader.id {
        "online"
    } else {
        "loading"
    };
    let mut fields = vec![
        (bulk("id"), bulk(node_name(&status.cluster_id, member.id))),
        (bulk("port"), Tree::Integer(i64::from(port))),
    ];
    if is_tls {
        fields.push((bulk("tls-port"), Tree::Integer(i64::from(port))));
    }
    fields.extend([(bulk("ip"), bulk(host)), (bulk("endpoint"), bulk(host))]);
    if is_name(&member.addr) {
        fields.push((bulk("hostname"), bulk(host)));
    }
    fields.extend([
        (bulk("role"), bulk(if member.id == leader.id { "master" } else { "replica" })),
        (bulk("replication-offset"), Tree::Integer(offset(status, member))),
        (bulk("health"), bulk(health)),
    ]);
    Tree::Map(fields)
}

fn is_name(addr: &str) -> bool {
    HostPort::parse(addr).is_ok_and(|address| address.is_name())
}

fn nodes(status: &Status, leader: &MemberStatus) -> String {
    let lines = leader_first(status, leader).map(|member| node_line(status, leader, member) + "\n");
    lines.collect()
}

/// `<id> <ip:port@cport[,hostname]> <flags> <master> <ping-sent> <pong-recv> <config-epoch> <link-state> [slots]`.
fn node_line(status: &Status, leader: &MemberStatus, member: &MemberStatus) -> String {
    let (host, port) = endpoint(&member.addr);
    let (_, peer_port) = endpoint(&member.peer_addr);
    let hostname = if is_name(&member.addr) { format!(",{host}") } else { String::new() };
    let is_leader = member.id == leader.id;
    let is_healthy = is_healthy(status, member);
    let flags = [
        (member.id == status.node_id).then_some("myself"),
        Some(if is_leader { "master" } else { "slave" }),
        (!is_healthy).then_some("fail"),
    ];
    let flags: Vec<&str> = flags.into_iter().flatten().collect();
    format!(
        "{} {host}:{port}@{peer_port}{hostname} {} {} 0 0 {} {}{}",
        node_name(&status.cluster_id, member.id),
        flags.join(","),
        if is_leader { "-".to_owned() } else { node_name(&status.cluster_id, leader.id) },
        status.term,
        if is_healthy { "connected" } else { "disconnected" },
        if is_leader { format!(" 0-{LAST_SLOT}") } else { String::new() },
    )
}

fn replicas(status: &Status, leader: &MemberStatus, id: &[u8]) -> Tree {
    let asked = status
        .members
        .iter()
        .find(|member| node_name(&status.cluster_id, member.id).as_bytes().eq_ignore_ascii_case(id));
    match asked {
        None => Tree::Error(format!("ERR Unknown node {}", echo(id))),
        Some(member) if member.id != leader.id => {
            Tree::Error("ERR The specified node is not a master".to_owned())
        }
        Some(_) => {
            let others = followers(status, leader);
            Tree::Array(others.map(|member| bulk(node_line(status, leader, member))).collect())
        }
    }
}

/// `CLUSTER INFO` does not wait for a leader: it reports `cluster_state:fail`.
fn info(status: &Status) -> Tree {
    let in_cluster = !matches!(status.state, State::Uninitialized | State::Removed);
    let assigned = if in_cluster { SLOTS } else { 0 };
    let served = if in_cluster && status.leader().is_some() { SLOTS } else { 0 };
    let fields = [
        ("slots_assigned", u64::from(assigned)),
        ("slots_ok", u64::from(served)),
        ("slots_pfail", 0),
        ("slots_fail", u64::from(assigned - served)),
        ("known_nodes", with_dataset(status).count() as u64),
        ("size", u64::from(in_cluster)),
        ("current_epoch", status.term),
        ("my_epoch", status.term),
        // Nodes of a raft cluster do not gossip.
        ("stats_messages_sent", 0),
        ("stats_messages_received", 0),
    ];
    let mut text = format!("cluster_state:{}\r\n", if served > 0 { "ok" } else { "fail" });
    for (name, value) in fields {
        text.push_str(&format!("cluster_{name}:{value}\r\n"));
    }
    text.push_str("total_cluster_links_buffer_limit_exceeded:0\r\n");
    Tree::Verbatim(text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::views::sample::{status, CLUSTER_ID};

    fn ask(status: &Status, line: &str) -> Answer {
        let words: Vec<&str> = line.split_whitespace().collect();
        answer(status, &words, false)
    }

    fn reply(status: &Status, line: &str) -> Tree {
        match ask(status, line) {
            Answer::Now(reply) => reply,
            Answer::Wait => panic!("{line} waits"),
        }
    }

    fn text(reply: Tree) -> String {
        match reply {
            Tree::Text(text) | Tree::Verbatim(text) | Tree::Error(text) => text,
            other => panic!("{other:?}"),
        }
    }

    fn name(id: u64) -> String {
        node_name(CLUSTER_ID, id)
    }

    #[test]
    fn node_names_are_stable_and_differ() {
        // Clients keep them across restarts and upgrades: this value must never change.
        assert_eq!(name(1), "c356cbaed2f99a897958a23567ebe5bcd8a30831");
        assert_ne!(name(1), name(11));
        assert_ne!(node_name("a1", 1), node_name("a", 11));
        assert_eq!(text(reply(&status(), "MYID")), name(2));
    }

    #[test]
    fn slots_name_the_leader_first_then_connected_voters() {
        let node = |host: &str, port, id| {
            Tree::Array(vec![bulk(host), Tree::Integer(port), bulk(name(id)), Tree::Map(Vec::new())])
        };
        let range =
            vec![Tree::Integer(0), Tree::Integer(16383), node("::1", 5003, 3), node("localhost", 5002, 2)];
        assert_eq!(reply(&status(), "SLOTS"), Tree::Array(vec![Tree::Array(range)]));
    }

    #[test]
    fn nodes_are_lines_of_redis_cluster() {
        let expected = format!(
            "{leader} ::1:5003@15003 master - 0 0 5 connected 0-16383\n\
             {} 10.0.0.1:5001@15001 slave,fail {leader} 0 0 5 disconnected\n\
             {} localhost:5002@15002,localhost myself,slave {leader} 0 0 5 connected\n\
             {} 10.0.0.4:5004@15004 slave {leader} 0 0 5 connected\n",
            name(1),
            name(2),
            name(4),
            leader = name(3),
        );
        assert_eq!(text(reply(&status(), "nodes")), expected);
        let mut leading = status();
        leading.node_id = 3;
        assert!(text(reply(&leading, "nodes"))
            .starts_with(&format!("{} ::1:5003@15003 myself,master - ", name(3))));
    }

    #[test]
    fn shards_give_role_offset_and_health() {
        let Tree::Array(shards) = reply(&status(), "shards") else { panic!() };
        let [Tree::Map(shard)] = shards.as_slice() else { panic!() };
        assert_eq!(shard[0], (bulk("slots"), Tree::Array(vec![Tree::Integer(0), Tree::Integer(16383)])));
        let (_, Tree::Array(nodes)) = &shard[1] else { panic!() };
        let seen: Vec<_> = nodes
            .iter()
            .map(|node| {
                let Tree::Map(fields) = node else { panic!() };
                let value =
                    |key| fields.iter().find(|(found, _)| *found == bulk(key)).map(|(_, value)| value);
                let shown = |key| match value(key) {
                    Some(Tree::Text(text)) => text.clone(),
                    Some(Tree::Integer(number)) => number.to_string(),
                    _ => "none".to_owned(),
                };
                ["endpoint", "port", "hostname", "role", "replication-offset", "health"].map(shown).join(" ")
            })
            .collect();
        assert_eq!(
            seen,
            [
                "::1 5003 none master 0 online",
                "10.0.0.1 5001 none replica 0 fail",
                "localhost 5002 localhost replica 77 online",
                "10.0.0.4 5004 none replica 0 loading",
            ]
        );
    }

    #[test]
    fn shards_name_the_port_of_a_tls_cluster_as_its_tls_port() {
        let field = format!("{:?}", (bulk("tls-port"), Tree::Integer(5003)));
        for is_tls in [false, true] {
            assert_eq!(format!("{:?}", answer(&status(), &["shards"], is_tls)).contains(&field), is_tls);
        }
    }

    #[test]
    fn replicas_are_the_lines_of_the_others() {
        let Tree::Array(lines) = reply(&status(), &format!("replicas {}", name(3))) else { panic!() };
        assert_eq!(lines.len(), 3);
        let error = text(reply(&status(), &format!("slaves {}", name(1))));
        assert_eq!(error, "ERR The specified node is not a master");
        assert_eq!(text(reply(&status(), "replicas xx")), "ERR Unknown node xx");
    }

    #[test]
    fn without_a_leader_the_views_wait_and_info_says_so() {
        let mut status = status();
        for unknown in [None, Some(9)] {
            status.leader_id = unknown;
            for line in ["slots", "shards", "nodes", "replicas x"] {
                assert_eq!(ask(&status, line), Answer::Wait, "{line}");
            }
            let info = text(reply(&status, "info"));
            assert!(info
                .starts_with("cluster_state:fail\r\ncluster_slots_assigned:16384\r\ncluster_slots_ok:0\r\n"));
            assert!(info.contains("cluster_slots_fail:16384\r\n"));
        }
        assert_eq!(text(reply(&status, "myid")), name(2));
        assert_eq!(reply(&status, "keyslot foo"), Tree::Integer(12182));
    }

    #[test]
    fn info_with_a_leader() {
        let info = text(reply(&status(), "INFO"));
        for line in [
            "cluster_state:ok",
            "cluster_slots_ok:16384",
            "cluster_slots_fail:0",
            "cluster_known_nodes:4",
            "cluster_size:1",
            "cluster_current_epoch:5",
        ] {
            assert!(info.contains(&format!("{line}\r\n")), "{line} in {info}");
        }
    }

    #[test]
    fn a_node_in_no_cluster_says_so() {
        for state in [State::Uninitialized, State::Removed] {
            let status = Status { state, ..Status::default() };
            for line in ["slots", "shards", "nodes", "myid"] {
                assert!(text(reply(&status, line)).starts_with("NOCLUSTER "), "{line}");
            }
            assert!(text(reply(&status, "info"))
                .starts_with("cluster_state:fail\r\ncluster_slots_assigned:0\r\n"));
        }
        let joining = Status { state: State::Joining, ..Status::default() };
        assert_eq!(ask(&joining, "slots"), Answer::Wait);
    }

    #[test]
    fn what_raft_decides_is_refused_with_the_reason() {
        for line in
            "meet h 1;addslots 1;failover;reset;forget x;replicate x;setslot 1 node x;flushslots".split(';')
        {
            assert_eq!(text(reply(&status(), line)), NOT_SUPPORTED, "{line}");
        }
        assert_eq!(text(reply(&status(), "countkeysinslot 1")), NO_SLOT_INDEX);
    }

    #[test]
    fn bad_input_gets_the_errors_of_redis_on_one_line() {
        let status = status();
        assert_eq!(text(reply(&status, "")), "ERR wrong number of arguments for 'cluster' command");
        assert_eq!(
            text(reply(&status, "KeySlot")),
            "ERR wrong number of arguments for 'cluster|keyslot' command"
        );
        assert_eq!(
            text(reply(&status, "slots x")),
            "ERR wrong number of arguments for 'cluster|slots' command"
        );
        assert_eq!(text(reply(&status, "Foo")), "ERR unknown subcommand 'Foo'. Try CLUSTER HELP.");
        let Answer::Now(Tree::Error(error)) = answer(&status, &[&b"a\r\n\xff"[..]], false) else { panic!() };
        assert_eq!(error, "ERR unknown subcommand 'a  \u{fffd}'. Try CLUSTER HELP.");
        let long = "x".repeat(1 << 16);
        assert!(text(reply(&status, &long)).len() < 200);
    }

    #[test]
    fn redirections() {
        assert_eq!(moved(42, "localhost:5001"), "MOVED 42 localhost:5001");
        assert_eq!(moved(0, "[::1]:5001"), "MOVED 0 ::1:5001");
    }
}
