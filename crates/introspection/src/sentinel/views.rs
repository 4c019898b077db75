//! The replies of `SENTINEL`, with the fields of Redis Sentinel 7.0 in their order.

use crate::{Answer, error, help, unknown_subcommand, with_leader, wrong_arguments};
use redisraft_model::cluster::topology::{endpoint, followers, is_healthy, node_name, offset, with_dataset};
use redisraft_model::replies::errors::{NO_CLUSTER, NOT_SUPPORTED};
use redisraft_model::replies::tree::{Tree, bulk};
use redisraft_model::settings::Settings;
use redisraft_model::status::{MemberStatus, Status};
use redisraft_text::echo;

const HELP: &[&str] = &[
    "SENTINEL <subcommand> [<arg> ...]. Subcommands are:",
    "CKQUORUM <name>",
    "    Check that a majority of the voters can be reached.",
    "GET-MASTER-ADDR-BY-NAME <name>",
    "    Return host and port of the leader.",
    "MASTER <name>",
    "    Describe the leader.",
    "MASTERS",
    "    Describe the leader, in a list of one.",
    "MYID",
    "    Return the node id.",
    "REPLICAS <name>",
    "    Describe the members that do not lead.",
    "SENTINELS <name>",
    "    Describe the other members, with the port where they answer SENTINEL.",
    "HELP",
    "    Print this help.",
];

/// The port that a client has connected to. It is told the same kind of port of the other nodes, as the two differ in
/// authentication and TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Port {
    Data,
    Sentinel,
}

/// One node as a Sentinel.
#[derive(Clone, Copy)]
pub struct View<'a> {
    pub status: &'a Status,
    pub settings: &'a Settings,
    pub port: Port,
}

type Fields = Vec<(&'static str, String)>;

impl View<'_> {
    /// Answers `SENTINEL <arguments ..>`.
    pub fn answer(&self, arguments: &[&[u8]]) -> Answer {
        let Some((given, rest)) = arguments.split_first() else { return wrong_arguments("sentinel") };
        let status = self.status;
        // Valkey has second names for three subcommands.
        let subcommand =
            echo(given).to_ascii_lowercase().replace("primaries", "masters").replace("primary", "master");
        let arity = match subcommand.as_str() {
            "masters" | "myid" | "help" => 0,
            "get-master-addr-by-name" | "master" | "replicas" | "slaves" | "sentinels" | "ckquorum" => 1,
            "failover" => {
                return error("ERR not supported: use RAFT.TRANSFER_LEADER on the leader's data port");
            }
            "config"
            | "debug"
            | "flushconfig"
            | "info-cache"
            | "is-master-down-by-addr"
            | "monitor"
            | "pending-scripts"
            | "remove"
            | "reset"
            | "set"
            | "simulate-failure" => return error(NOT_SUPPORTED),
            _ => return unknown_subcommand("SENTINEL", given),
        };
        if rest.len() != arity {
            return wrong_arguments(&format!("sentinel|{subcommand}"));
        }
        let is_unknown = rest.first().is_some_and(|name| *name != self.settings.sentinel_name.as_bytes());
        match subcommand.as_str() {
            "help" => help(HELP),
            "get-master-addr-by-name" if is_unknown => Answer::Now(Tree::Nil),
            _ if is_unknown => error("ERR No such master with that name"),
            "get-master-addr-by-name" => with_leader(status, |_, leader| {
                let (host, port) = endpoint(&leader.addr);
                Tree::Array(vec![bulk(host), bulk(port)])
            }),
            "master" => with_leader(status, |_, leader| self.master(leader)),
            "masters" => with_leader(status, |_, leader| Tree::Array(vec![self.master(leader)])),
            "replicas" | "slaves" => with_leader(status, |_, leader| {
                Tree::Array(followers(status, leader).map(|member| self.replica(leader, member)).collect())
            }),
            _ if status.members.is_empty() => error(NO_CLUSTER),
            "myid" => Answer::Now(bulk(node_name(&status.cluster_id, status.node_id))),
            "ckquorum" => Answer::Now(self.check_quorum()),
            _ => Answer::Now(Tree::Array(
                self.others().map(|(member, port)| self.sentinel(member, port)).collect(),
            )),
        }
    }

    /// The reply of `INFO` on the Sentinel port.
    pub(super) fn info(&self) -> Tree {
        let (host, port) = endpoint(self.status.leader_addr.as_deref().unwrap_or("?"));
        Tree::Verbatim(format!(
            "# Server\r\nredis_version:{}\r\nredis_mode:sentinel\r\ntcp_port:{}\r\n\r\n\
             # Sentinel\r\nsentinel_masters:1\r\nsentinel_tilt:0\r\n\
             master0:name={},status={},address={host}:{port},slaves={},sentinels={}\r\n",
            super::session::VERSION,
            self.settings.sentinel_port,
            self.settings.sentinel_name,
            if self.status.leader().is_some() { "ok" } else { "odown" },
            with_dataset(self.status).count().saturating_sub(1),
            self.others().count() + 1,
        ))
    }

    /// The other members that have this kind of port, with its number.
    fn others(&self) -> impl Iterator<Item = (&MemberStatus, u16)> {
        let others = self.status.members.iter().filter(|member| member.id != self.status.node_id);
        others.filter_map(|member| match self.port {
            Port::Data => Some((member, endpoint(&member.addr).1)),
            Port::Sentinel => Some((member, member.sentinel_port?)),
        })
    }

    fn voters(&self) -> impl Iterator<Item = &MemberStatus> {
        self.status.members.iter().filter(|member| member.voting)
    }

    fn quorum(&self) -> usize {
        self.voters().count() / 2 + 1
    }

    fn check_quorum(&self) -> Tree {
        let (usable, quorum) =
            (self.voters().filter(|member| is_healthy(self.status, member)).count(), self.quorum());
        match usable >= quorum {
            true => Tree::Status(format!(
                "OK {usable} usable Sentinels. Quorum and failover authorization can be reached"
            )),
            false => Tree::Error(format!("NOQUORUM {usable} usable Sentinels. An election needs {quorum}")),
        }
    }

    /// The fields that all kinds of instance have. Nodes do not ping each other, so the ages of pings are 0.
    fn instance(&self, member: &MemberStatus, name: String, port: u16, kind: &str) -> Fields {
        let flags = match is_healthy(self.status, member) {
            false => format!("s_down,{kind},disconnected"),
            // A learner is still catching up, and reads would wait for it.
            true if kind == "slave" && !member.has_arrived() => format!("s_down,{kind}"),
            true => kind.to_owned(),
        };
        let mut fields = vec![
            ("name", name),
            ("ip", endpoint(&member.addr).0.to_owned()),
            ("port", port.to_string()),
            ("runid", node_name(&self.status.cluster_id, member.id)),
            ("flags", flags),
            ("link-pending-commands", "0".into()),
            ("link-refcount", "1".into()),
            ("last-ping-sent", "0".into()),
            ("last-ok-ping-reply", "0".into()),
            ("last-ping-reply", "0".into()),
            ("down-after-milliseconds", self.settings.election_timeout_ms.to_string()),
        ];
        if kind != "sentinel" {
            fields.extend([
                ("info-refresh", "0".into()),
                ("role-reported", kind.into()),
                ("role-reported-time", "0".into()),
            ]);
        }
        fields
    }

    fn master(&self, leader: &MemberStatus) -> Tree {
        let mut fields =
            self.instance(leader, self.settings.sentinel_name.clone(), endpoint(&leader.addr).1, "master");
        fields.extend([
            ("config-epoch", self.status.term.to_string()),
            ("num-slaves", followers(self.status, leader).count().to_string()),
            ("num-other-sentinels", self.others().count().to_string()),
            ("quorum", self.quorum().to_string()),
            ("failover-timeout", self.settings.transfer_timeout_ms.to_string()),
            ("parallel-syncs", "1".into()),
        ]);
        map(fields)
    }

    fn replica(&self, leader: &MemberStatus, member: &MemberStatus) -> Tree {
        let (master_host, master_port) = endpoint(&leader.addr);
        let mut fields = self.instance(member, member.addr.clone(), endpoint(&member.addr).1, "slave");
        fields.extend([
            ("master-link-down-time", "0".into()),
            ("master-link-status", if is_healthy(self.status, member) { "ok" } else { "err" }.into()),
            ("master-host", master_host.into()),
            ("master-port", master_port.to_string()),
            ("slave-priority", if member.voting { "100" } else { "0" }.into()),
            ("slave-repl-offset", offset(self.status, member).to_string()),
            ("replica-announced", "1".into()),
        ]);
        map(fields)
    }

    fn sentinel(&self, member: &MemberStatus, port: u16) -> Tree {
        let mut fields =
            self.instance(member, node_name(&self.status.cluster_id, member.id), port, "sentinel");
        fields.extend([
            ("last-hello-message", "0".into()),
            ("voted-leader", "?".into()),
            ("voted-leader-epoch", "0".into()),
        ]);
        map(fields)
    }
}

fn map(fields: Fields) -> Tree {
    Tree::Map(fields.into_iter().map(|(name, value)| (bulk(name), Tree::Text(value))).collect())
}
