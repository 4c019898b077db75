//! The replies of `CLUSTER`, in the shapes that this node's server gives them in a Redis Cluster.
//!
//! To cluster clients each group is one shard. A cluster without a map owns all slots.

use crate::{Answer, error, help, unknown_subcommand, with_leader, wrong_arguments};
use redisraft_frontend::slots::{self, Group, Map, Node, Slots};
use redisraft_model::cluster::address::HostPort;
use redisraft_model::cluster::topology::{endpoint, node_name, offset, shard_name, with_dataset};
use redisraft_model::replies::errors::{LOADING, NO_CLUSTER, NOT_SUPPORTED, WITNESS};
use redisraft_model::replies::tree::{Tree, bulk};
use redisraft_model::server::version::{Kind, Server};
use redisraft_model::status::{MemberStatus, State, Status};
use redisraft_resp::key_slot;
use redisraft_text::echo;
use std::collections::BTreeMap;

const NO_SLOT_INDEX: &str = "ERR not supported: keys are not indexed by slot, use SCAN";
const NO_SETSLOT: &str = "ERR not supported: move slots by RAFT.SLOTS MOVE or BALANCE, or by valkey-cli with --cluster-use-atomic-slot-migration";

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
    "    Return the shards and their nodes.",
    "SLOTS",
    "    Return the ranges of slots and their nodes, the leader first.",
    "HELP",
    "    Print this help.",
];

/// Answers `CLUSTER <arguments ..>` from this node's status. `is_tls`: the members' addresses name TLS ports.
pub fn answer<A: AsRef<[u8]>>(status: &Status, map: Option<&Map>, arguments: &[A], is_tls: bool) -> Answer {
    let Some((subcommand, rest)) = arguments.split_first() else {
        return wrong_arguments("cluster");
    };
    let subcommand = subcommand.as_ref().to_ascii_lowercase();
    // Every answer below that says who leads goes through `with_shards`.
    let answer = match (subcommand.as_slice(), rest) {
        (b"slots", []) => with_shards(status, map, slots),
        (b"shards", []) => with_shards(status, map, |all| shards(all, own_server(status), is_tls)),
        (b"nodes", []) => with_shards(status, map, nodes),
        (b"replicas" | b"slaves", [id]) => with_shards(status, map, |all| replicas(status, all, id.as_ref())),
        (b"info", []) => Answer::Now(info(status, map)),
        (b"myshardid", _) if own_server(status).is_some_and(|server| server.version < [7, 2, 0]) => {
            unknown_subcommand("CLUSTER", arguments[0].as_ref())
        }
        (b"myid" | b"myshardid", []) if status.cluster_id.is_empty() => error(NO_CLUSTER),
        (b"myshardid", []) => Answer::Now(Tree::Text(shard_name(&status.cluster_id))),
        (b"myid", []) => Answer::Now(Tree::Text(node_name(&status.cluster_id, status.node_id))),
        (b"keyslot", [key]) => Answer::Now(Tree::Integer(i64::from(key_slot(key.as_ref())))),
        (b"countkeysinslot", [slot]) => keys_in_slot(map, slot.as_ref(), Tree::Integer(0)),
        (b"getkeysinslot", [slot, _]) => keys_in_slot(map, slot.as_ref(), Tree::Array(Vec::new())),
        (b"setslot", _) if map.is_some() => error(NO_SETSLOT),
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

/// One group as clients see it.
struct Shard<'a> {
    cluster_id: &'a str,
    /// The leader first.
    nodes: Vec<Node>,
    slots: Slots,
    epoch: u64,
    /// The group has left. Only `NODES` of its own nodes shows it, as clients need `myself`, and all as replicas of
    /// nobody. Lettuce believes the node that knows most others, and sends `KEYS` to each master until it is stopped. If
    /// the nodes were hidden by `noaddr`, it would close its connections under such a command.
    is_gone: bool,
    /// For the group of this node, which knows more of it than the map does.
    status: Option<&'a Status>,
}

impl<'a> Shard<'a> {
    /// In the order of the groups' names.
    fn all(status: &'a Status, leader: &MemberStatus, map: Option<&'a Map>) -> Vec<Shard<'a>> {
        let own = |slots, epoch, is_gone| Shard {
            cluster_id: &status.cluster_id,
            nodes: Node::all(status, leader),
            slots,
            epoch,
            is_gone,
            status: Some(status),
        };
        let Some(map) = map else { return vec![own(Slots::all(), status.term, false)] };
        let shard = |(name, group): (&String, &'a Group)| {
            let slots = map.owners.slots_of(name);
            let epoch = map.owners.highest_version(&slots);
            let is_gone = group.has_left && slots.is_empty();
            if *name == map.name {
                return Some(own(slots, epoch, is_gone));
            }
            let mut nodes = group.nodes.clone();
            nodes.first_mut()?.is_healthy = !group.is_silent();
            (!is_gone).then_some(Shard {
                cluster_id: &group.cluster_id,
                nodes,
                slots,
                epoch,
                is_gone,
                status: None,
            })
        };
        map.groups.iter().filter_map(shard).collect()
    }

    fn name(&self, node: &Node) -> String {
        node_name(self.cluster_id, node.id)
    }

    fn is_led_by(&self, node: &Node) -> bool {
        node.id == self.nodes[0].id
    }
}

/// A node of a group that lacks the map would claim all slots for it.
fn with_shards(status: &Status, map: Option<&Map>, view: impl FnOnce(&[Shard]) -> Tree) -> Answer {
    match status.needs_groups && map.is_none() {
        true if status.node_role.is_witness => error(WITNESS),
        true if status.state == State::Loading => error(LOADING),
        _ => with_leader(status, |status, leader| view(&Shard::all(status, leader, map))),
    }
}

fn bounds((first, last): (u16, u16)) -> [Tree; 2] {
    [first, last].map(|slot| Tree::Integer(slot.into()))
}

/// For each range `[first, last, [ip, port, id, {}], ..]`: the leader, then the replicas that are connected and have caught
/// up.
fn slots(shards: &[Shard]) -> Tree {
    let mut ranges = BTreeMap::new();
    for shard in shards {
        let describe = |node: &Node| {
            let (host, port) = endpoint(&node.addr);
            Tree::Array(vec![
                bulk(host),
                Tree::Integer(port.into()),
                bulk(shard.name(node)),
                Tree::Map(Vec::new()),
            ])
        };
        let serves = |node: &&Node| shard.is_led_by(node) || node.has_arrived && node.is_healthy;
        let nodes: Vec<Tree> = shard.nodes.iter().filter(serves).map(describe).collect();
        ranges.extend(shard.slots.runs().map(|run| (run, Tree::Array([&bounds(run)[..], &nodes].concat()))));
    }
    Tree::Array(ranges.into_values().collect())
}

fn shards(shards: &[Shard], server: Option<Server>, is_tls: bool) -> Tree {
    let describe = |shard: &Shard| {
        let nodes = shard.nodes.iter().map(|node| shard_node(shard, node, is_tls)).collect();
        let slots = shard.slots.runs().flat_map(bounds).collect();
        let mut fields = vec![(bulk("slots"), Tree::Array(slots)), (bulk("nodes"), Tree::Array(nodes))];
        // Strict parsers for other servers refuse a key that they do not know.
        if server.is_some_and(|server| server.kind == Kind::Valkey && server.version >= [9, 1, 0]) {
            fields.push((bulk("id"), bulk(shard_name(shard.cluster_id))));
        }
        Tree::Map(fields)
    };
    Tree::Array(shards.iter().filter(|shard| !shard.is_gone).map(describe).collect())
}

fn shard_node(shard: &Shard, node: &Node, is_tls: bool) -> Tree {
    let (host, port) = endpoint(&node.addr);
    let health = if !node.is_healthy {
        "fail"
    } else if node.has_arrived || shard.is_led_by(node) {
        "online"
    } else {
        "loading"
    };
    let mut fields =
        vec![(bulk("id"), bulk(shard.name(node))), (bulk("port"), Tree::Integer(i64::from(port)))];
    if is_tls {
        fields.push((bulk("tls-port"), Tree::Integer(i64::from(port))));
    }
    fields.extend([(bulk("ip"), bulk(host)), (bulk("endpoint"), bulk(host))]);
    if is_name(&node.addr) {
        fields.push((bulk("hostname"), bulk(host)));
    }
    let offset = shard.status.and_then(|status| Some(offset(status, status.member(node.id)?)));
    fields.extend([
        (bulk("role"), bulk(if shard.is_led_by(node) { "master" } else { "replica" })),
        (bulk("replication-offset"), Tree::Integer(offset.unwrap_or(0))),
        (bulk("health"), bulk(health)),
    ]);
    Tree::Map(fields)
}

fn is_name(addr: &str) -> bool {
    HostPort::parse(addr).is_ok_and(|address| address.is_name())
}

fn each_node<'a>(shards: &'a [Shard]) -> impl Iterator<Item = (&'a Shard<'a>, &'a Node)> {
    shards.iter().flat_map(|shard| shard.nodes.iter().map(move |node| (shard, node)))
}

fn nodes(shards: &[Shard]) -> Tree {
    Tree::Verbatim(each_node(shards).map(|(shard, node)| node_line(shard, node) + "\n").collect())
}

/// `<id> <ip:port@cport[,hostname]> <flags> <master> <ping-sent> <pong-recv> <config-epoch> <link-state> [slots]`.
fn node_line(shard: &Shard, node: &Node) -> String {
    let (host, port) = endpoint(&node.addr);
    let (_, peer_port) = endpoint(&node.peer_addr);
    let hostname = if is_name(&node.addr) { format!(",{host}") } else { String::new() };
    let is_leader = shard.is_led_by(node);
    let flags = [
        shard.status.is_some_and(|status| status.node_id == node.id).then_some("myself"),
        Some(if is_leader && !shard.is_gone { "master" } else { "slave" }),
        (!node.is_healthy).then_some("fail"),
    ];
    let flags: Vec<&str> = flags.into_iter().flatten().collect();
    let has_slots = is_leader && !shard.slots.is_empty();
    format!(
        "{} {host}:{port}@{peer_port}{hostname} {} {} 0 0 {} {}{}",
        shard.name(node),
        flags.join(","),
        if is_leader || shard.is_gone { "-".to_owned() } else { shard.name(&shard.nodes[0]) },
        shard.epoch,
        if node.is_healthy { "connected" } else { "disconnected" },
        if has_slots { format!(" {}", shard.slots).replace(',', " ") } else { String::new() },
    )
}

fn replicas(status: &Status, shards: &[Shard], id: &[u8]) -> Tree {
    let is_asked = |name: String| name.as_bytes().eq_ignore_ascii_case(id);
    match each_node(shards).find(|(shard, node)| is_asked(shard.name(node))) {
        Some((shard, node)) if shard.is_led_by(node) && !shard.is_gone => {
            Tree::Array(shard.nodes[1..].iter().map(|node| bulk(node_line(shard, node))).collect())
        }
        None if !status.members.iter().any(|member| is_asked(node_name(&status.cluster_id, member.id))) => {
            Tree::Error(format!("ERR Unknown node {}", echo(id)))
        }
        _ => Tree::Error("ERR The specified node is not a master".to_owned()),
    }
}

/// Answers `none` if the map proves that this group has no key in the slot. Tools ask that to find a second owner.
fn keys_in_slot(map: Option<&Map>, slot: &[u8], none: Tree) -> Answer {
    let Some(map) = map else { return error(NO_SLOT_INDEX) };
    let Some(slot) = echo(slot).parse().ok().filter(|slot| *slot < slots::COUNT) else {
        return error("ERR Invalid slot");
    };
    let is_here = [&map.owned(), &map.to_clean_up, &map.orphaned].iter().any(|slots| slots.contains(slot));
    match is_here || map.arriving.as_ref().is_some_and(|it| it.slots.contains(slot)) {
        true => error(NO_SLOT_INDEX),
        false => Answer::Now(none),
    }
}

/// `CLUSTER INFO` does not wait for a leader: it reports `cluster_state:fail`. The state is that of this group alone, as
/// with `cluster-require-full-coverage no`.
fn info(status: &Status, map: Option<&Map>) -> Tree {
    let in_cluster = !matches!(status.state, State::Uninitialized | State::Removed);
    let assigned = if in_cluster { usize::from(slots::COUNT) } else { 0 };
    let map = map.filter(|_| in_cluster);
    let serves = in_cluster
        && status.leader().is_some()
        && !map.is_some_and(|map| map.is_suspended(&status.cluster_id));
    let owned = map.map_or(assigned, |map| map.owned().len());
    let (mut served, mut nodes, mut size) =
        (if serves { owned } else { 0 }, with_dataset(status).count(), u64::from(owned > 0));
    for (slots, group) in
        map.iter().flat_map(|map| map.others().map(|(name, group)| (map.owners.slots_of(name), group)))
    {
        served += if group.is_silent() { 0 } else { slots.len() };
        nodes += group.nodes.len();
        size += u64::from(!slots.is_empty());
    }
    let fields = [
        ("slots_assigned", assigned as u64),
        ("slots_ok", served as u64),
        ("slots_pfail", 0),
        ("slots_fail", (assigned - served) as u64),
        ("known_nodes", nodes as u64),
        ("size", size),
        ("current_epoch", map.map_or(status.term, |map| map.owners.highest_version(&Slots::all()))),
        ("my_epoch", map.map_or(status.term, |map| map.owners.highest_version(&map.owned()))),
        // Nodes of a raft cluster do not gossip.
        ("stats_messages_sent", 0),
        ("stats_messages_received", 0),
    ];
    let mut text = format!("cluster_state:{}\r\n", if serves { "ok" } else { "fail" });
    for (name, value) in fields {
        text.push_str(&format!("cluster_{name}:{value}\r\n"));
    }
    text.push_str("total_cluster_links_buffer_limit_exceeded:0\r\n");
    Tree::Verbatim(text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use redisraft_frontend::slots::sample::map;
    use redisraft_model::cluster::topology::sample::{CLUSTER_ID, status};

    fn ask(status: &Status, line: &str) -> Answer {
        let words: Vec<&str> = line.split_whitespace().collect();
        answer(status, None, &words, false)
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
        assert!(
            text(reply(&leading, "nodes"))
                .starts_with(&format!("{} ::1:5003@15003 myself,master - ", name(3)))
        );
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
            assert_eq!(
                format!("{:?}", answer(&status(), None, &["shards"], is_tls)).contains(&field),
                is_tls
            );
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
            assert!(
                info.starts_with(
                    "cluster_state:fail\r\ncluster_slots_assigned:16384\r\ncluster_slots_ok:0\r\n"
                )
            );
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
            assert!(
                text(reply(&status, "info"))
                    .starts_with("cluster_state:fail\r\ncluster_slots_assigned:0\r\n")
            );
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
        let Answer::Now(Tree::Error(error)) = answer(&status, None, &[&b"a\r\n\xff"[..]], false) else {
            panic!()
        };
        assert_eq!(error, "ERR unknown subcommand 'a  \u{fffd}'. Try CLUSTER HELP.");
        let long = "x".repeat(1 << 16);
        assert!(text(reply(&status, &long)).len() < 200);
    }

    fn in_group(map: &Map, line: &str) -> Tree {
        let Answer::Now(reply) = answer(&status(), Some(map), &line.split(' ').collect::<Vec<_>>(), false)
        else {
            panic!("{line} waits")
        };
        reply
    }

    #[test]
    fn a_silent_group_keeps_its_slots_and_one_that_has_left_is_not_shown() {
        let (mut map, [b, c]) = (map(), ["b", "c"].map(|id| node_name(id, 2)));
        map.groups.get_mut("b").unwrap().silence = "refused".into();
        let nodes = text(in_group(&map, "nodes"));
        assert!(nodes.contains(" master - 0 0 1 connected 0-99 200-299 301-16383\n"), "{nodes}");
        let others = format!(
            "{b} b:1@2,b master,fail - 0 0 2 disconnected 100-199 300\n{c} c:1@2,c master - 0 0 0 connected\n"
        );
        assert!(nodes.ends_with(&others), "{nodes}");
        let Tree::Array(ranges) = in_group(&map, "slots") else { panic!() };
        let leader = Tree::Array(vec![bulk("b"), Tree::Integer(1), bulk(&b), Tree::Map(Vec::new())]);
        assert_eq!(
            (ranges.len(), &ranges[1]),
            (5, &Tree::Array([&bounds((100, 199))[..], &[leader]].concat()))
        );
        assert_eq!(in_group(&map, &format!("replicas {b}")), Tree::Array(Vec::new()));
        let info = text(in_group(&map, "info"));
        for line in ["state:ok", "slots_fail:101", "known_nodes:6", "size:2", "current_epoch:2", "my_epoch:1"]
        {
            assert!(info.contains(&format!("cluster_{line}\r\n")), "{line} in {info}");
        }
        map.groups.get_mut("c").unwrap().has_left = true;
        assert!(matches!(in_group(&map, "shards"), Tree::Array(shards) if shards.len() == 2));
        map.cluster_id = None;
        assert!(text(in_group(&map, "info")).starts_with("cluster_state:fail"));
    }

    #[test]
    fn only_a_slot_that_cannot_have_keys_here_counts_as_empty() {
        let map = Map { to_clean_up: Slots::of([(300, 300)]), ..map() };
        assert_eq!(in_group(&map, "countkeysinslot 100"), Tree::Integer(0));
        for (slot, error) in [(99, NO_SLOT_INDEX), (300, NO_SLOT_INDEX), (16384, "ERR Invalid slot")] {
            assert_eq!(text(in_group(&map, &format!("getkeysinslot {slot} 1"))), error);
        }
    }

    #[test]
    fn a_node_of_a_group_that_lacks_the_map_claims_no_slots() {
        let mut status = Status { needs_groups: true, state: State::Loading, ..status() };
        assert_eq!(text(reply(&status, "slots")), LOADING);
        status.node_role.is_witness = true;
        assert_eq!(text(reply(&status, "slots")), WITNESS);
    }
}
