//! `RAFT.CLUSTER RELOCATE`: introduces members to each other that have all started at new addresses.
//!
//! Such members look exactly like clones that cannot reach their running originals, so only an operator can tell. The
//! node that gets the command dials the others at their new addresses. From there on they are ordinary claimants
//! without a majority (`mod.rs`): each judges this node's claim, this node relays theirs, and the next leader logs the
//! moves.
//!
//! A relocation is refused on any sign that the original cluster runs. Without `FORCE` it also needs every member.
//! Clones that are relocated by mistake then log new addresses for all, and no longer dial an original.

use redisraft_consensus::NodeId;
use redisraft_model::bridge::{Answer, RequestId};
use redisraft_model::cluster::location::{Location, Stage, Survey};
use redisraft_model::status::{Connection, MemberStatus, Status};
use std::collections::BTreeMap;

/// A command that waits until the new addresses are committed.
pub(super) struct Relocation {
    pub request_id: RequestId,
    /// This node, and those that it dials for the command.
    pub nodes: Vec<Location>,
}

impl Relocation {
    /// The reply, once there is a leader and the committed log has the new addresses.
    pub fn outcome(&self, status: &Status) -> Option<Answer> {
        let is_logged = |Location { id, addresses, .. }: &Location| {
            status
                .member(*id)
                .is_none_or(|it| it.addr == addresses.clients && it.peer_addr == addresses.peers)
        };
        let is_done = status.former_voters.is_empty() && self.nodes.iter().all(is_logged);
        let leader = status.leader().filter(|_| is_done)?;
        Some(Answer::Text(format!("OK the log has the new addresses, and {} leads", leader.addr)))
    }
}

/// Returns the nodes of a relocation, including this one, or the reason to refuse it.
pub(super) fn plan(status: &Status, survey: Survey) -> Result<Vec<Location>, String> {
    let Survey { found, mut failures, force } = survey;
    let own = Location::of(status).expect("the status of a node has its addresses");
    // A node with a leader takes moves only from the log (N11).
    if own.stage == Stage::HasLeader {
        return Err("this node has found a leader meanwhile: see RAFT.STATUS".into());
    }
    let mut nodes: BTreeMap<NodeId, Location> = BTreeMap::new();
    for node in found.into_iter().chain([own]) {
        let Location { id, addresses, .. } = &node;
        if node.cluster_id != status.cluster_id {
            failures.push(format!("{} belongs to another cluster", addresses.clients));
            continue;
        }
        check_is_only_process(status, &node, nodes.get(id))?;
        if let Some(other) = nodes.values().find(|it| it.id != *id && it.addresses.overlap(addresses)) {
            return Err(format!("nodes {} and {id} both announce {addresses}: correct raft.addr", other.id));
        }
        nodes.insert(*id, node);
    }
    if nodes.values().any(|node| node.stage == Stage::HasLeader) {
        // The cluster has a leader, which checks this node's claim like any other. Leaderless nodes must not be
        // introduced to each other beside a working cluster.
        nodes.retain(|id, node| *id == status.node_id || node.stage == Stage::HasLeader);
    } else {
        check_is_complete(status, &nodes, &failures, force)?;
    }
    Ok(nodes.into_values().collect())
}

/// `namesake` is a node with the same id that the survey has found too.
fn check_is_only_process(
    status: &Status,
    node: &Location,
    namesake: Option<&Location>,
) -> Result<(), String> {
    let Location { id, addresses, stage, .. } = node;
    let (address, advice) = (&addresses.clients, "A copy must not be relocated: see docs/copies.md");
    // After an earlier `RELOCATE`, the link may already lead to the new address.
    let answering = status.member(*id).filter(|member| member.connection == Connection::Connected);
    let mut others =
        answering.map(|it| &it.dialled_addr).into_iter().chain(namesake.map(|it| &it.addresses.peers));
    match (stage, others.find(|other| **other != addresses.peers)) {
        (Stage::Cloned, _) => Err(format!("{address} is a copy of node {id}. {advice}")),
        (_, Some(other)) => Err(format!("node {id} runs at both {other} and {}. {advice}", addresses.peers)),
        (Stage::Starting, None) => Err(format!("{address} has just started: repeat the command")),
        (Stage::Leaderless | Stage::HasLeader, None) => Ok(()),
    }
}

fn check_is_complete(
    status: &Status,
    nodes: &BTreeMap<NodeId, Location>,
    failures: &[String],
    force: bool,
) -> Result<(), String> {
    let missing: Vec<&MemberStatus> =
        status.members.iter().filter(|it| !nodes.contains_key(&it.id)).collect();
    let voters = status.members.iter().filter(|member| member.voting).count();
    let has_majority = 2 * missing.iter().filter(|member| member.voting).count() < voters;
    if missing.is_empty() || has_majority && force {
        return Ok(());
    }
    let names = missing.iter().map(|it| format!("node {} (last at {}) was not found", it.id, it.addr));
    let otherwise = match has_majority {
        true => "If you are sure that the missing members do not run anywhere, add FORCE",
        false => {
            "The others are no majority: if the missing logs are lost for good, see docs/lost-majority.md"
        }
    };
    Err(format!(
        "{}. Start all members, and name their new addresses in the command or in raft.seeds. {otherwise}",
        names.chain(failures.iter().cloned()).collect::<Vec<_>>().join("; ")
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use redisraft_model::cluster::address::Addresses;

    fn moved(id: NodeId) -> Location {
        let addresses = Addresses::new(format!("new-{id}:1"), format!("new-{id}:2"));
        Location { cluster_id: String::new(), id, addresses, stage: Stage::Leaderless }
    }

    /// Node 1 of three, at a new address.
    fn status() -> Status {
        let member =
            |id| MemberStatus { id, voting: true, dialled_addr: "old:2".into(), ..Default::default() };
        let members = [1, 2, 3].map(member).into();
        Status { node_id: 1, addresses: Some(moved(1).addresses), members, ..Status::default() }
    }

    fn planned(status: &Status, found: &[Location], force: bool) -> Result<Vec<NodeId>, String> {
        let nodes = plan(status, Survey { found: found.to_vec(), failures: Vec::new(), force })?;
        Ok(nodes.iter().map(|node| node.id).collect())
    }

    #[test]
    fn relocation_without_all_members_needs_force_and_a_majority() {
        assert_eq!(planned(&status(), &[1, 2, 3, 3].map(moved), false), Ok(vec![1, 2, 3]));
        assert!(planned(&status(), &[moved(2)], false).is_err_and(|it| it.ends_with("add FORCE")));
        assert_eq!(planned(&status(), &[moved(2)], true), Ok(vec![1, 2]));
        let foreign = Location { cluster_id: "other".into(), ..moved(2) };
        assert!(planned(&status(), &[foreign], true).is_err_and(|it| it.contains("no majority")));
    }

    #[test]
    fn relocation_is_refused_on_any_sign_of_a_clone_even_with_force() {
        let mut hears_original = status();
        hears_original.members[2].connection = Connection::Connected;
        for (status, third, reason) in [
            (status(), Location { stage: Stage::Cloned, ..moved(3) }, "is a copy of node 3"),
            (status(), Location { stage: Stage::Starting, ..moved(3) }, "has just started"),
            (status(), Location { id: 2, ..moved(3) }, "node 2 runs at both"),
            (status(), Location { id: 3, ..moved(2) }, "both announce"),
            (hears_original, moved(3), "node 3 runs at both"),
            (Status { is_clone: true, ..status() }, moved(3), "is a copy of node 1"),
            (Status { leader_id: Some(2), ..status() }, moved(3), "has found a leader"),
        ] {
            assert!(
                planned(&status, &[moved(2), third], true).is_err_and(|it| it.contains(reason)),
                "{reason}"
            );
        }
    }

    #[test]
    fn leaderless_nodes_are_not_introduced_beside_a_working_cluster() {
        let led = Location { stage: Stage::HasLeader, ..moved(3) };
        assert_eq!(planned(&status(), &[moved(2), led], false), Ok(vec![1, 3]));
    }
}
