//! Pairs the new nodes with the old masters, and makes the map with which each node founds its cluster.
//!
//! That *first map* is suspended, like a restored map, so the cluster serves no key until the deployment is formed. The
//! map is also the durable record of the takeover. Its deployment name contains the number of the fence, and its own
//! group lists the old master as its only node.

use super::old_cluster::{OldCluster, OldNode};
use super::step::Phase;
use crate::admin::Named;
use redisraft_admin::fence::MinReplicas;
use redisraft_frontend::slots::{Group, MAX_RANGES, Map, Node, Slots, UNFORMED};

const PREFIX: &str = "takeover-";

/// Whether a takeover has made this map, and no deployment has been formed from it.
pub fn is_first(map: &Map) -> bool {
    map.cluster_id.is_none() && map.deployment.starts_with(PREFIX)
}

/// The old master that a first map names.
pub fn old_master(map: &Map) -> Option<&str> {
    map.own().leader().filter(|_| is_first(map)).map(|node| node.addr.as_str())
}

fn deployment(fence: MinReplicas) -> String {
    format!("{PREFIX}{}", fence.count)
}

/// A new node that has yet to found its cluster.
pub struct Part<'n> {
    pub node: &'n Named,
    pub map: Map,
}

pub struct Plan<'n> {
    pub parts: Vec<Part<'n>>,
    pub fence: MinReplicas,
    /// An earlier attempt has founded a cluster, so that attempt's fence is in place and must not be lifted.
    pub is_resumed: bool,
}

impl Plan<'_> {
    /// `phases` has the phase of each of `nodes`. `new_fence` is used unless an earlier attempt is resumed.
    pub fn new<'n>(
        nodes: &'n [Named],
        phases: &[Phase],
        old: &OldCluster,
        new_fence: MinReplicas,
    ) -> Result<Plan<'n>, String> {
        let standing = standing_fence(nodes, phases, old)?;
        let masters = nodes.iter().zip(phases).map(|(node, phase)| master_of(node, phase, old));
        let masters: Vec<&OldNode> = masters.collect::<Result<_, _>>()?;
        for master in old.masters() {
            let OldNode { address, slots, .. } = master;
            let mut copies = nodes.iter().zip(&masters).filter(|(_, it)| it.id == master.id);
            match (copies.next(), copies.next()) {
                (Some(_), None) => {}
                (Some((one, _)), Some((other, _))) => {
                    return Err(format!(
                        "{one} and {other} both copy {address}: name one node for each master"
                    ));
                }
                (None, _) => {
                    return Err(format!(
                        "no named node copies the master {address}, which owns the slots {slots}: run REPLICAOF on \
                         a new node, and name that node too"
                    ));
                }
            }
        }
        let fence = standing.unwrap_or(new_fence);
        let mut parts = Vec::new();
        for (node, phase) in nodes.iter().zip(phases) {
            let map = first_map(&node.name, nodes, &masters, fence)?;
            match phase {
                Phase::Founded(own) if own.name == map.name && own.owners == map.owners => {}
                Phase::Founded(_) => {
                    return Err(format!(
                        "{node} was taken over under other names: repeat the former command"
                    ));
                }
                _ => parts.push(Part { node, map }),
            }
        }
        Ok(Plan { parts, fence, is_resumed: standing.is_some() })
    }
}

/// Returns the fence of an earlier attempt that has founded some clusters. Fails if an old node has lost that fence,
/// because those clusters may then lack writes (T7).
pub fn standing_fence(
    nodes: &[Named],
    phases: &[Phase],
    old: &OldCluster,
) -> Result<Option<MinReplicas>, String> {
    let mut standing = None;
    for (node, phase) in nodes.iter().zip(phases) {
        let Phase::Founded(map) = phase else { continue };
        if !is_first(map) {
            continue;
        }
        let is_open =
            |it: &&OldNode| !it.min_replicas.is_fence() || deployment(it.min_replicas) != map.deployment;
        if let Some(open) = old.nodes.iter().find(is_open) {
            return Err(format!(
                "{node} was taken over earlier, and may lack writes, as {} has lost that fence since: replace {} \
                 by an empty node, and run REPLICAOF there",
                open.address, node.address
            ));
        }
        standing = old.nodes.first().map(|it| it.min_replicas);
    }
    Ok(standing)
}

/// Finds the old master whose data a new node has. The node may replicate a replica of that master, because both have
/// the same replication id.
fn master_of<'o>(node: &Named, phase: &Phase, old: &'o OldCluster) -> Result<&'o OldNode, String> {
    let master = match phase {
        Phase::Copying(replid) => old.masters().find(|master| master.position.0 == *replid),
        Phase::Founded(map) => old.master_of(&map.owned()),
        Phase::Busy | Phase::Logging(_) => return Err(format!("{node} is in another takeover: ask again")),
    };
    master.ok_or_else(|| {
        let masters: Vec<&str> = old.masters().map(|master| master.address.as_str()).collect();
        format!("{node} has the data of none of the masters {}: run REPLICAOF there", masters.join(", "))
    })
}

/// An old master may have stray keys in slots that it does not own, so the map marks all those slots for clean-up.
fn first_map(name: &str, nodes: &[Named], masters: &[&OldNode], fence: MinReplicas) -> Result<Map, String> {
    let mut map = Map { cluster_id: None, ..Map::new(&deployment(fence), name, "", Vec::new()) };
    for (node, master) in nodes.iter().zip(masters) {
        let listed =
            Node { addr: master.address.clone(), peer_addr: master.address.clone(), ..Node::default() };
        let nodes = (node.name == name).then_some(listed).into_iter().collect();
        map.groups
            .insert(node.name.clone(), Group { cluster_id: UNFORMED.into(), nodes, ..Group::default() });
        map.owners = map.owners.with(&master.slots, &node.name, 1);
    }
    map.to_clean_up = Slots::all().difference(&map.owned());
    match map.owners.ranges().len() {
        ranges if ranges > MAX_RANGES => Err(format!(
            "the old cluster has {ranges} ranges of slots, and a deployment at most {MAX_RANGES}: reshard it first"
        )),
        _ => Ok(map),
    }
}
