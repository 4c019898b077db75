//! What a node proves of itself on a link.

use redisraft_storage::limits::{CLUSTER_ID_BYTES, Secret};

/// A random number that tells one process from all others, also from those with the same node id.
pub type Incarnation = u64;

/// The identity of this node. The secret is created with the cluster and given only to its members.
#[derive(Clone)]
pub struct PeerIdentity {
    /// `CLUSTER_ID_BYTES` ASCII characters.
    pub cluster_id: String,
    /// Never 0.
    pub node_id: u64,
    /// The secret with which this node proves itself.
    pub secret: Secret,
    /// A secret that it accepts as well, during a rotation.
    pub other_secret: Option<Secret>,
}

impl std::fmt::Debug for PeerIdentity {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "node {} of cluster {} (secret not shown)", self.node_id, self.cluster_id)
    }
}

impl PeerIdentity {
    /// The secrets whose proofs count.
    pub fn accepted(&self) -> impl Iterator<Item = Secret> {
        [self.secret].into_iter().chain(self.other_secret)
    }

    /// Whether the cluster id and the node id are well formed.
    pub fn is_valid(&self) -> bool {
        self.node_id != 0 && is_cluster_id(self.cluster_id.as_bytes())
    }
}

/// Whether this has the form of a cluster's id.
pub fn is_cluster_id(id: &[u8]) -> bool {
    id.len() == CLUSTER_ID_BYTES && id.iter().all(u8::is_ascii_graphic)
}
