//! `ROLE` and `INFO replication` with the members of the cluster, in place of the server's link to its own module.
//!
//! Offsets are indexes of the log, so they can be compared between nodes. A node is a master from its election on: commands that
//! arrive before its server is promoted wait.

use redisraft_model::cluster::topology::{endpoint, followers, is_healthy, offset, shard_name};
use redisraft_model::replies::tree::{Tree, bulk};
use redisraft_model::status::{MemberStatus, State, Status};

/// Beginnings of the lines of `INFO replication` that describe the server's own link.
const REPLACED: [&str; 9] = [
    "connected_slaves:",
    "master_host:",
    "master_port:",
    "master_link_status:",
    "master_link_down_",
    "master_last_io_",
    "master_sync_in_progress:",
    "slave_repl_offset:",
    "slave_read_repl_offset:",
];

/// Beginnings of further lines that only a replica has.
const OF_REPLICA: [&str; 7] = [
    "slave_",
    "replica_",
    "master_sync_",
    "master_link_",
    "master_current_",
    "master_total_",
    "total_disconnect_",
];

/// Whether `INFO <sections ..>` includes a section that [`info`] changes.
pub fn changes_info<'a>(sections: impl Iterator<Item = &'a [u8]>) -> bool {
    let names = ["replication", "cluster", "default", "all", "everything"];
    let mut sections = sections.peekable();
    sections.peek().is_none()
        || sections.any(|section| names.iter().any(|name| section.eq_ignore_ascii_case(name.as_bytes())))
}

/// The reply of `ROLE`. Returns `None` on a node outside of a cluster, where the server's own reply is right.
pub fn role(status: &Status, is_lone_master: bool) -> Option<Tree> {
    if !is_in_cluster(status) {
        return None;
    }
    let own_offset = Tree::Integer(i64::try_from(status.log.applied_index).unwrap_or(i64::MAX));
    if is_lone_master || status.is_master() {
        let replicas = connected_replicas(status).filter(|_| !is_lone_master).map(|member| {
            let (host, port) = endpoint(&member.addr);
            Tree::Array(vec![bulk(host), bulk(port), bulk(offset(status, member))])
        });
        return Some(Tree::Array(vec![bulk("master"), own_offset, Tree::Array(replicas.collect())]));
    }
    let (host, port) = master(status);
    let link = match (status.leader(), status.state) {
        (None, _) => "connect",
        (Some(_), State::Up) => "connected",
        (Some(_), _) => "sync",
    };
    Some(Tree::Array(vec![bulk("slave"), bulk(host), Tree::Integer(port.into()), bulk(link), own_offset]))
}

/// Rewrites `text`, the server's reply to `INFO`. `cluster_enabled`: the value of that field. `is_lone_master`: the
/// node shows itself as a master without replicas.
pub fn info(text: &str, status: &Status, cluster_enabled: bool, is_lone_master: bool) -> String {
    let mut lines = Vec::new();
    let mut section = "";
    for line in text.split("\r\n") {
        section = line.strip_prefix("# ").unwrap_or(section);
        match (section, line.split(':').next().unwrap_or(line)) {
            ("Cluster", "cluster_enabled") => {
                lines.push(format!("cluster_enabled:{}", u8::from(cluster_enabled)))
            }
            ("Replication", name) if is_in_cluster(status) => match name {
                "role" if is_lone_master => {
                    lines.extend(["role:master", "connected_slaves:0"].map(str::to_owned))
                }
                "role" if status.is_master() => lines.extend(master_lines(status)),
                "role" => lines.extend(replica_lines(status)),
                "master_replid" => lines.push(format!("{name}:{}", shard_name(&status.cluster_id))),
                "master_replid2" => lines.push(format!("{name}:{:040}", 0)),
                "master_repl_offset" => lines.push(format!("{name}:{}", status.log.applied_index)),
                "second_repl_offset" => lines.push(format!("{name}:-1")),
                _ if name.strip_prefix("slave").is_some_and(|number| number.parse::<u32>().is_ok()) => {}
                _ if is_lone_master && OF_REPLICA.iter().any(|start| line.starts_with(start)) => {}
                _ if REPLACED.iter().any(|start| line.starts_with(start)) => {}
                _ => lines.push(line.to_owned()),
            },
            _ => lines.push(line.to_owned()),
        }
    }
    lines.join("\r\n")
}

fn is_in_cluster(status: &Status) -> bool {
    matches!(status.state, State::Loading | State::Up) && status.gateway.is_none()
}

fn connected_replicas(status: &Status) -> impl Iterator<Item = &MemberStatus> {
    let others = status.leader().into_iter().flat_map(|leader| followers(status, leader));
    others.filter(|member| is_healthy(status, member))
}

/// The leader's host and port. `?` is Redis' notation for an unknown host.
fn master(status: &Status) -> (&str, u16) {
    endpoint(status.leader_addr.as_deref().unwrap_or("?"))
}

fn master_lines(status: &Status) -> Vec<String> {
    let count = connected_replicas(status).count();
    let mut lines = vec!["role:master".to_owned(), format!("connected_slaves:{count}")];
    lines.extend(connected_replicas(status).enumerate().map(|(position, member)| {
        let (host, port) = endpoint(&member.addr);
        let state = if member.has_arrived() { "online" } else { "send_bulk" };
        let (offset, lag) = (offset(status, member), member.last_conn_secs.unwrap_or(0));
        format!("slave{position}:ip={host},port={port},state={state},offset={offset},lag={lag}")
    }));
    lines
}

fn replica_lines(status: &Status) -> Vec<String> {
    let (host, port) = master(status);
    let (is_heard, is_loaded) = (status.leader().is_some(), status.state == State::Up);
    let mut lines = vec![
        "role:slave".to_owned(),
        format!("master_host:{host}"),
        format!("master_port:{port}"),
        format!("master_link_status:{}", if is_heard && is_loaded { "up" } else { "down" }),
        format!("master_last_io_seconds_ago:{}", if is_heard { 0 } else { -1 }),
        format!("master_sync_in_progress:{}", u8::from(!is_loaded)),
        format!("slave_read_repl_offset:{}", status.log.current_index.max(status.log.applied_index)),
        format!("slave_repl_offset:{}", status.log.applied_index),
    ];
    if !(is_heard && is_loaded) {
        lines.push("master_link_down_since_seconds:-1".to_owned());
    }
    lines.push("connected_slaves:0".to_owned());
    lines
}

#[cfg(test)]
mod tests {
    use super::*;
    use redisraft_model::cluster::topology::sample::status;
    use redisraft_model::status::Role;

    const OWN: &str = "# Replication\r\nrole:master\r\nconnected_slaves:1\r\nslave0:ip=127.0.0.1,port=0\r\n\
        master_repl_offset:9000\r\nrepl_backlog_active:1\r\n\r\n# Other\r\nrole:x\r\n";

    #[test]
    fn a_leader_lists_the_members_that_answer_and_none_is_ahead_of_it() {
        let mut status = Status { role: Role::Leader, leader_id: Some(2), ..status() };
        status.members[3].match_index = Some(80);
        assert_eq!(
            info(OWN, &status, true, false),
            "# Replication\r\nrole:master\r\nconnected_slaves:1\r\n\
             slave0:ip=10.0.0.4,port=5004,state=send_bulk,offset=77,lag=0\r\n\
             master_repl_offset:77\r\nrepl_backlog_active:1\r\n\r\n# Other\r\nrole:x\r\n"
        );
    }

    #[test]
    fn a_deposed_leader_is_a_replica_before_its_server_is() {
        let text = info(OWN, &Status { leader_id: None, ..status() }, true, false);
        assert!(
            text.contains("role:slave\r\nmaster_host:?\r\nmaster_port:0\r\nmaster_link_status:down\r\n"),
            "{text}"
        );
        assert!(!text.contains("slave0") && !text.contains("role:master"), "{text}");
    }

    #[test]
    fn a_node_outside_of_a_cluster_shows_its_server() {
        assert_eq!(info(OWN, &Status::default(), true, false), OWN);
        assert_eq!(role(&Status::default(), false), None);
    }
}
