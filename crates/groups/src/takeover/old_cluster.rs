//! Reads the nodes of a Redis Cluster, and judges whether that cluster can be taken over.
//!
//! Only what a node says about itself is trusted, because its view of the other nodes may be outdated.

use redisraft_admin::fence::MinReplicas;
use redisraft_admin::import::{Position, Source};
use redisraft_frontend::slots::Slots;
use redisraft_model::cluster::address::HostPort;
use redisraft_resp::{Reply, info_field};
use std::collections::BTreeMap;

/// Redis Cluster is designed for this many nodes.
const MAX_NODES: usize = 1000;
/// The states of `CLUSTER GETSLOTMIGRATIONS` in which a migration has ended.
const ENDED: [&[u8]; 3] = [b"success", b"failed", b"cancelled"];

/// One line of `CLUSTER NODES`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed {
    pub id: String,
    /// `None` if the node has no address, or is still in its handshake.
    pub address: Option<String>,
    pub is_myself: bool,
    /// The listing node has lost contact with this node for longer than its `cluster-node-timeout`, or has no address.
    pub is_failed: bool,
    pub slots: Slots,
    /// A slot that is marked as migrating or importing.
    pub open_slot: Option<u16>,
}

impl Listed {
    /// A line is `id ip:port@bus[,hostname] flags master ping pong epoch link slots ..`.
    pub fn parse(line: &str) -> Option<Listed> {
        let words: Vec<&str> = line.split_ascii_whitespace().collect();
        let [id, address, flags, _, _, _, _, _, slots @ ..] = &words[..] else { return None };
        let has = |flag| flags.split(',').any(|it| it == flag);
        let (host, port) = address.split(['@', ',']).next()?.rsplit_once(':')?;
        let address = HostPort { host, port: port.parse().ok()? }.to_string();
        let is_usable = HostPort::parse(&address).is_ok() && !has("noaddr") && !has("handshake");
        let (open, owned): (Vec<&str>, Vec<&str>) = slots.iter().partition(|word| word.starts_with('['));
        let open_slot = match open.first() {
            Some(mark) => Some(mark[1..].split('-').next()?.parse().ok()?),
            None => None,
        };
        let slots: Slots = owned.join(" ").parse().ok()?;
        let is_id = id.len() == 40 && id.bytes().all(|byte| byte.is_ascii_hexdigit());
        is_id.then(|| Listed {
            id: id.to_string(),
            address: is_usable.then_some(address),
            is_myself: has("myself"),
            is_failed: has("fail") || has("fail?") || has("noaddr"),
            slots: if has("master") { slots } else { Slots::default() },
            open_slot,
        })
    }
}

/// What a node of the old cluster says about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OldNode {
    pub address: String,
    pub id: String,
    /// The id of the node's process.
    pub run_id: String,
    /// Empty for a replica.
    pub slots: Slots,
    /// The id and the offset of the node's replication stream.
    pub position: Position,
    pub min_replicas: MinReplicas,
    /// Describes the slot migration in which the node takes part, if there is one.
    pub migration: Option<String>,
    /// The other nodes in this node's `CLUSTER NODES`.
    pub others: Vec<Listed>,
}

impl OldNode {
    /// `ask` sends a command to the node, and returns `Nil` for a subcommand that the node does not know.
    pub fn read(
        address: &str,
        mut ask: impl FnMut(&[&str]) -> Result<Reply, String>,
    ) -> Result<OldNode, String> {
        let strange = |command: &str| format!("{address} does not answer {command} as a Redis server does");
        let source = Source { address: address.into(), info: ask(&["INFO"])?.text().unwrap_or_default() };
        source.check_takeover()?;
        if !source.is_in_cluster() {
            return Err(format!(
                "{address} is not part of a Redis Cluster: take a single master over by RAFT.CLUSTER INIT TAKEOVER"
            ));
        }
        let position = source.position().ok_or_else(|| strange("INFO"))?;
        let nodes = ask(&["CLUSTER", "NODES"])?.text().unwrap_or_default();
        let listed: Option<Vec<Listed>> = nodes.lines().map(Listed::parse).collect();
        let (own, others): (Vec<_>, _) = listed.into_iter().flatten().partition(|it| it.is_myself);
        let Ok([Listed { id, slots, open_slot, .. }]) = <[Listed; 1]>::try_from(own) else {
            return Err(strange("CLUSTER NODES"));
        };
        let migration = match open_slot {
            Some(slot) => Some(format!("slot {slot} is open")),
            None => migrates_atomically(&mut ask)?.then(|| "an atomic migration is running".into()),
        };
        let (min_replicas, run_id) = (MinReplicas::ask(address, &mut ask)?, source.run_id().into());
        Ok(OldNode { address: address.into(), id, run_id, slots, position, min_replicas, migration, others })
    }
}

/// Whether an atomic slot migration is running. Redis 8.4 and Valkey 9 do not mark such slots in `CLUSTER NODES`, and
/// each reports the migration through a different command.
fn migrates_atomically(ask: &mut impl FnMut(&[&str]) -> Result<Reply, String>) -> Result<bool, String> {
    let info = ask(&["CLUSTER", "INFO"])?.text().unwrap_or_default();
    let counts = ["cluster_slot_migration_active_tasks", "cluster_slot_migration_active_trim_running"];
    let is_open =
        |it: &Reply| !it.field("state").and_then(Reply::bytes).is_some_and(|it| ENDED.contains(&it));
    Ok(counts.iter().any(|name| info_field(&info, name).is_some_and(|count| count != "0"))
        || ask(&["CLUSTER", "GETSLOTMIGRATIONS"])?.elements().iter().any(is_open))
}

/// The error for the old node `id`, which cannot be read and therefore cannot be fenced. `asked` are the nodes that
/// have answered. `CLUSTER FORGET` is advised only if they all list that node as failed and without slots, because a
/// cluster that forgets the owner of a slot stops serving.
fn unfenced(asked: &[OldNode], id: &str, reason: &str) -> String {
    let listed = || asked.iter().flat_map(|node| &node.others).filter(|it| it.id == id);
    let remedy = match (listed().all(|it| it.is_failed), listed().all(|it| it.slots.is_empty())) {
        (true, true) => format!(
            "the others list that node as failed, and it has no slots. Bring it back, or run CLUSTER FORGET {id} on \
             all others"
        ),
        (true, false) => {
            "that master has failed, and owns slots. Bring it back, or let its replica take over".into()
        }
        (false, _) => {
            "the others do not list that node as failed, so correct the cause, and ask again".into()
        }
    };
    format!("{reason}. Every old node must be fenced, as a replica may be promoted: {remedy}")
}

/// All nodes of the old cluster.
///
/// Invariant: each slot has one master, and no slot is migrating.
#[derive(Clone, Debug)]
pub struct OldCluster {
    pub nodes: Vec<OldNode>,
}

impl OldCluster {
    /// Queries `seed`, and then every node that a queried node lists. `look` queries several nodes in parallel.
    pub fn survey(
        seed: &str,
        mut look: impl FnMut(&[&str]) -> Vec<Result<OldNode, String>>,
    ) -> Result<OldCluster, String> {
        let mut nodes: Vec<OldNode> = look(&[seed]).into_iter().collect::<Result<_, _>>()?;
        loop {
            let listed = nodes.iter().flat_map(|node| &node.others);
            let mut unasked: BTreeMap<_, _> = listed.map(|it| (&it.id, it.address.as_deref())).collect();
            unasked.retain(|id, _| nodes.iter().all(|node| node.id != **id));
            if unasked.is_empty() {
                let cluster = OldCluster { nodes };
                return cluster.check().map(|()| cluster);
            }
            if nodes.len() + unasked.len() > MAX_NODES {
                return Err(format!("the cluster of {seed} has more than {MAX_NODES} nodes"));
            }
            let addresses = unasked
                .iter()
                .map(|(id, at)| at.ok_or_else(|| unfenced(&nodes, id, "an old node has no address")));
            let answers = look(&addresses.collect::<Result<Vec<_>, _>>()?);
            let found = unasked.keys().zip(answers).map(|(id, answer)| match answer {
                Ok(node) if node.id == **id => Ok(node),
                Ok(other) => Err(unfenced(&nodes, id, &format!("{} is another node by now", other.address))),
                Err(reason) => Err(unfenced(&nodes, id, &reason)),
            });
            let found: Vec<OldNode> = found.collect::<Result<_, _>>()?;
            nodes.extend(found);
        }
    }

    fn check(&self) -> Result<(), String> {
        if let Some((node, what)) = self.nodes.iter().find_map(|it| Some((it, it.migration.as_ref()?))) {
            return Err(format!(
                "slots are migrating at {0} ({what}): let that end, or run redis-cli --cluster fix {0}",
                node.address
            ));
        }
        let mut owned = Slots::default();
        for master in self.masters() {
            if owned.overlaps(&master.slots) {
                return Err(format!(
                    "{} and another master both claim the slots {}: ask again when the failover has ended",
                    master.address,
                    owned.intersection(&master.slots)
                ));
            }
            owned = owned.union(&master.slots);
        }
        match Slots::all().difference(&owned) {
            missing if missing.is_empty() => Ok(()),
            missing => Err(format!(
                "no old master owns the slots {missing}: let a failover end, or run redis-cli --cluster fix {}",
                self.nodes[0].address
            )),
        }
    }

    /// The nodes that own slots.
    pub fn masters(&self) -> impl Iterator<Item = &OldNode> {
        self.nodes.iter().filter(|node| !node.slots.is_empty())
    }

    /// The master of exactly these slots.
    pub fn master_of(&self, slots: &Slots) -> Option<&OldNode> {
        self.masters().find(|master| master.slots == *slots)
    }

    /// Checks that each master of `earlier` still has its slots and its replication stream.
    pub fn check_unchanged(&self, earlier: &OldCluster) -> Result<(), String> {
        for OldNode { address, id, slots, position, .. } in earlier.masters() {
            match self.master_of(slots) {
                None => return Err(format!("the slots of {address} have changed meanwhile")),
                Some(now) if now.id != *id || now.position.0 != position.0 => {
                    return Err(format!("the master {address} has failed over or restarted meanwhile"));
                }
                Some(_) => {}
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: &str = "07c37dfeb235213a872192d90877d0cd55635b91";

    fn listed(rest: &str) -> Option<Listed> {
        Listed::parse(&format!("{ID} {rest}"))
    }

    #[test]
    fn lines_of_cluster_nodes_are_read() {
        let master = listed("10.0.0.1:6379@16379,host myself,master - 0 0 1 connected 0-99 200").unwrap();
        assert_eq!((master.address.as_deref(), master.is_myself), (Some("10.0.0.1:6379"), true));
        assert_eq!((master.slots.to_string(), master.open_slot), ("0-99,200".into(), None));
        let address = |rest| listed(rest).unwrap().address;
        assert_eq!(address("::1:7000@17000 slave x 0 0 1 connected").as_deref(), Some("[::1]:7000"));
        assert_eq!(address(":0@0 master,noaddr - 0 0 1 disconnected"), None);
        assert_eq!(address("h:1@2 handshake - 0 0 0 connected"), None);
        for mark in ["->-", "-<-"] {
            let open = listed(&format!("h:1@2 myself,master - 0 0 1 connected 5 [93{mark}{ID}]")).unwrap();
            assert_eq!((open.slots.to_string(), open.open_slot), ("5".into(), Some(93)));
        }
        assert_eq!(listed("h:1@2 master - 0 0 1 connected 16384"), None);
        assert_eq!(listed("h:1@2 master"), None);
    }

    #[test]
    fn only_a_failed_node_without_slots_is_to_be_forgotten() {
        let is_advised = |lines: &[&str]| {
            let node = |rest: &&str| OldNode { others: vec![listed(rest).unwrap()], ..OldNode::default() };
            unfenced(&lines.iter().map(node).collect::<Vec<_>>(), ID, "no answer").contains("CLUSTER FORGET")
        };
        let (dead, alive) = ("h:1@2 slave,fail x 0 0 1 disconnected", "h:1@2 slave x 0 0 1 connected");
        assert!(is_advised(&[
            dead,
            "h:1@2 master,fail? - 0 0 1 connected",
            ":0@0 slave,noaddr x 0 0 1 disconnected"
        ]));
        assert!(!is_advised(&[dead, alive]));
        assert!(!is_advised(&[dead, "h:1@2 master,fail - 0 0 1 disconnected 0-99"]));
    }

    #[test]
    fn atomic_migrations_of_both_servers_are_noticed() {
        let bulk = |text: &str| Reply::Bulk(text.into());
        let migrates = |info: &str, state: Option<&str>| {
            let list = |state| Reply::Array(vec![Reply::Array(vec![bulk("state"), bulk(state)])]);
            migrates_atomically(&mut |words: &[&str]| match words[1] {
                "INFO" => Ok(bulk(info)),
                _ => Ok(state.map_or(Reply::Nil, list)),
            })
        };
        assert_eq!(migrates("cluster_slot_migration_active_tasks:0", None), Ok(false));
        assert_eq!(migrates("cluster_slot_migration_active_tasks:1", None), Ok(true));
        assert_eq!(migrates("", Some("success")), Ok(false));
        assert_eq!(migrates("", Some("snapshotting")), Ok(true));
    }
}
