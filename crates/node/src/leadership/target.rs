//! The target of a hand-over that an administrator has asked for, or that a leader must make.
//! `placement.rs`, `not_ready.rs` and `mod.rs` choose for the hand-overs that a leader begins by itself.

use super::fitness::Fitness;
use super::view::{Peer, View};
use redisraft_consensus::NodeId;
use redisraft_model::bridge::LEADS_ON;

/// The target for a request, which may name one. A leader that can serve gives leadership to no voter that cannot.
pub(super) fn on_request(view: &View, named: Option<NodeId>) -> Result<NodeId, String> {
    let needed = if view.is_hindered { Fitness::Hindered } else { Fitness::Slow };
    choose(view, named, false, needed)
}

/// The target for a leader that must go.
pub(super) fn when_forced(view: &View, named: Option<NodeId>) -> Result<NodeId, String> {
    choose(view, named, true, Fitness::Hindered)
}

fn choose(view: &View, named: Option<NodeId>, must_go: bool, needed: Fitness) -> Result<NodeId, String> {
    let Peer { id, fitness, phrase, .. } = match named {
        Some(id) => check(view, id)?,
        None => best(view, must_go).ok_or_else(|| {
            let has_witness = view.members.values().any(|member| member.is_witness);
            let has_wrong_clock = view.peers.iter().any(|peer| peer.has_wrong_clock);
            let kind = match (has_witness, has_wrong_clock) {
                (true, true) => "with a dataset and a right clock ",
                (true, false) => "with a dataset ",
                (false, true) => "with a right clock ",
                (false, false) => "",
            };
            format!("no other voter {kind}is reachable{LEADS_ON}")
        })?,
    };
    if *fitness < needed {
        return Err(format!("node {id} could not serve, as it {phrase}{LEADS_ON}"));
    }
    Ok(*id)
}

fn check(view: &View, id: NodeId) -> Result<&Peer, String> {
    if id == view.id {
        return Err(format!("node {id} is this node, and it leads already"));
    }
    let member = view.members.get(&id).ok_or(format!("node {id} is not a member, see RAFT.INFO"))?;
    if !member.votes {
        return Err(format!("node {id} is a learner: it cannot lead before it votes"));
    }
    if member.is_witness {
        return Err(format!("node {id} is a witness: it has no dataset, and cannot serve clients"));
    }
    view.reachable_peer(id).ok_or_else(|| format!("node {id} is not reachable{LEADS_ON}"))
}

/// The reachable voter with the highest rank and then the longest log, of those that can serve and do not differ. The
/// target that failed last comes behind those, and for a leader that `must_go` also behind one that cannot serve.
fn best(view: &View, must_go: bool) -> Option<&Peer> {
    view.candidates().max_by_key(|peer| {
        (
            peer.fitness > Fitness::Declines,
            !must_go || !peer.has_failed,
            peer.can_serve(),
            !peer.has_failed,
            !peer.progress.needs_snapshot && !peer.differs,
            peer.fitness,
            peer.rank(),
            peer.progress.matched,
            peer.applied,
            peer.progress.heard_us,
        )
    })
}
