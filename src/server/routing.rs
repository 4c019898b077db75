//! Where a data command goes on a node whose gate is not open: the client is sent on, or waits.

use crate::model::status::{State, Status};

/// The treatment of a command on a node whose gate is not open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Elsewhere<'s> {
    /// The node is in no cluster.
    NoCluster,
    /// The node was removed from its cluster.
    Removed,
    /// The client reads from this node's own dataset, once it is as new as the leader's was when it asked.
    ReadHere,
    /// The client is redirected to the leader's address.
    Redirect(&'s str),
    /// The command waits until a leader is known.
    Wait,
    /// The command has waited long enough, or cannot wait.
    NoLeader,
}

/// Whether a command may be answered from this node's own dataset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadsHere {
    No,
    /// It is a read after `READONLY`. The leader is quicker than a server that does not follow the log yet.
    IfUp,
    /// It is a read of a library that would report a redirection as an error.
    Always,
}

/// `can_wait`: the command has not waited yet and may block.
pub fn elsewhere(status: &Status, can_wait: bool, reads_here: ReadsHere) -> Elsewhere<'_> {
    let reads_here = if status.node_role.is_witness { ReadsHere::No } else { reads_here }; // V3
    match (status.state, leader_elsewhere(status)) {
        (State::Uninitialized | State::Joining, _) => Elsewhere::NoCluster,
        (State::Removed, _) => Elsewhere::Removed,
        (State::Up, _) if can_wait && reads_here == ReadsHere::IfUp => Elsewhere::ReadHere,
        _ if can_wait && reads_here == ReadsHere::Always => Elsewhere::ReadHere,
        (_, Some(address)) => Elsewhere::Redirect(address),
        (_, None) if can_wait => Elsewhere::Wait,
        (_, None) => Elsewhere::NoLeader,
    }
}

/// The leader's address, if the leader is another node, heard, and no witness.
pub fn leader_elsewhere(status: &Status) -> Option<&str> {
    status.leader_id.filter(|id| *id != status.node_id && !status.leader_is_silent)?;
    status.leader_addr.as_deref()
}

/// Where a client is sent whose command cannot wait. A removed node knows no leader, but still names a member.
pub fn redirection(status: &Status) -> Option<&str> {
    match status.state {
        State::Removed => status.leader_addr.as_deref(),
        _ => leader_elsewhere(status),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_read_waits_for_a_loading_server_only_if_its_client_follows_no_redirection() {
        let leader_addr = Some("leader:1".into());
        let status = Status { state: State::Loading, leader_id: Some(2), leader_addr, ..Status::default() };
        assert_eq!(elsewhere(&status, true, ReadsHere::Always), Elsewhere::ReadHere);
        assert_eq!(elsewhere(&status, true, ReadsHere::IfUp), Elsewhere::Redirect("leader:1"));
        assert_eq!(elsewhere(&status, false, ReadsHere::Always), Elsewhere::Redirect("leader:1"));
    }
}
