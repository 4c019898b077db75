//! What a leader knows of the nodes when it chooses a successor. It is built only for that, not in every turn.

use super::fitness::Fitness;
use redisraft_consensus::{Index, NodeId, PeerProgress};
use redisraft_model::cluster::node_role::NodeRole;
use redisraft_model::server::version::Server;
use redisraft_model::status::preflight::Ineligibility;
use std::collections::BTreeMap;

pub(super) struct View {
    pub id: NodeId,
    pub now_us: u64,
    /// The end of this node's log.
    pub last: Index,
    pub commit: Index,
    pub role: NodeRole,
    pub server: Option<Server>,
    /// Why this node would refuse or delay clients.
    pub ineligibilities: Vec<Ineligibility>,
    /// This node's clock is wrong, and no administrator has forced it to lead.
    pub has_wrong_clock: bool,
    /// This leader is no better than a voter that cannot serve.
    pub is_hindered: bool,
    /// All members, also this node.
    pub members: BTreeMap<NodeId, Member>,
    /// The nodes that this leader replicates to, by ascending id.
    pub peers: Vec<Peer>,
}

pub(super) struct Member {
    pub votes: bool,
    pub is_witness: bool,
    pub server: Option<Server>,
}

pub(super) struct Peer {
    pub id: NodeId,
    pub progress: PeerProgress,
    pub role: NodeRole,
    pub server: Option<Server>,
    pub is_reachable: bool,
    /// The last entry that its server has executed, if it has reported that.
    pub applied: Option<Index>,
    /// Its log is recent.
    pub is_current: bool,
    pub fitness: Fitness,
    /// What follows its name in a sentence if it cannot serve.
    pub phrase: &'static str,
    /// Its metadata reports a stall or an error.
    pub is_troubled: bool,
    /// Its users or settings differ from those of most voters.
    pub differs: bool,
    pub has_wrong_clock: bool,
    /// It was the target of the last hand-over, which failed.
    pub has_failed: bool,
}

impl View {
    /// The peers to which leadership may be handed (V4). One with a wrong clock would not serve.
    pub fn candidates(&self) -> impl Iterator<Item = &Peer> {
        let voters = self.peers.iter().filter(|peer| !peer.progress.learner && !peer.role.is_witness);
        voters.filter(|peer| peer.is_reachable && !peer.has_wrong_clock)
    }

    pub fn reachable_peer(&self, id: NodeId) -> Option<&Peer> {
        self.peers.iter().find(|peer| peer.id == id && peer.is_reachable)
    }
}

impl Peer {
    pub fn can_serve(&self) -> bool {
        self.fitness > Fitness::Hindered
    }

    /// Its rank as a successor. Its priority counts only while its log is recent, as a hand-over would wait for it.
    pub fn rank(&self) -> (bool, u64) {
        let (wants_vote, priority) = self.role.rank();
        (wants_vote, if self.is_current { priority } else { 0 })
    }
}
