//! Which datasets differ, by the digests of one comparison.

use redisraft_consensus::NodeId;
use redisraft_model::dataset::digest::Digest;
use redisraft_model::server::version::{Kind, Server};

/// One member's part in a comparison.
pub(super) struct Known {
    pub id: NodeId,
    pub voting: bool,
    pub server: Option<Server>,
    pub digest: Option<Digest>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Verdict {
    /// More than half of the voters have one digest.
    pub is_decided: bool,
    /// The number of nodes with the most common digest.
    pub equal: usize,
    /// The nodes with a different digest although their server is of the same release.
    pub different: Vec<NodeId>,
}

impl Verdict {
    /// Turns a verdict against the leader into one against the nodes that differ from it. Returns whether it did.
    pub fn side_with(&mut self, leader: NodeId, known: &[Known]) -> bool {
        let is_outvoted =
            |node: &&Known| self.is_decided && node.id == leader && self.different.contains(&leader);
        let Some(own) = known.iter().find(is_outvoted) else { return false };
        let is_comparable = |node: &&Known| node.digest.is_some() && release(node) == release(own);
        let (equal, different): (Vec<_>, Vec<_>) =
            known.iter().filter(is_comparable).partition(|node| node.digest == own.digest);
        (self.equal, self.different) = (equal.len(), different.iter().map(|node| node.id).collect());
        true
    }
}

/// What happens to a dataset that differs.
pub(super) fn consequence(overrules: bool) -> &'static str {
    match overrules {
        true => "it will be replaced by the leader's, which clients have read",
        false => "it will be replaced by the majority's",
    }
}

/// Patch releases do not change the digest.
fn release(node: &Known) -> Option<(Kind, u32, u32)> {
    node.server.map(|server| (server.kind, server.version[0], server.version[1]))
}

pub(super) fn judge(known: &[Known]) -> Verdict {
    let voters = known.iter().filter(|node| node.voting).count();
    let same = |one: &Known, other: &Known| {
        one.digest.is_some() && one.digest == other.digest && release(one) == release(other)
    };
    let supporters = |node: &Known| known.iter().filter(|other| other.voting && same(node, other)).count();
    let with_digest = known.iter().filter(|node| node.digest.is_some());
    let Some(commonest) = with_digest.max_by_key(|node| supporters(node)) else {
        return Verdict { is_decided: false, equal: 0, different: Vec::new() };
    };
    let is_different = |node: &&Known| {
        node.digest.is_some() && node.digest != commonest.digest && release(node) == release(commonest)
    };
    Verdict {
        is_decided: supporters(commonest) > voters / 2,
        equal: known.iter().filter(|node| same(commonest, node)).count(),
        different: known.iter().filter(is_different).map(|node| node.id).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn known(id: NodeId, server: &str, digest: u8) -> Known {
        let digest = (digest > 0).then_some([digest; 20]);
        Known { id, voting: true, server: server.parse().ok(), digest }
    }

    #[test]
    fn the_majority_is_right_and_who_has_another_digest_is_wrong() {
        let redis = "redis 8.0.2";
        let judge_digests = |digests: &[u8]| {
            let nodes: Vec<Known> =
                (1..).zip(digests).map(|(id, digest)| known(id, redis, *digest)).collect();
            let Verdict { is_decided, equal, different } = judge(&nodes);
            (is_decided, equal, different)
        };
        assert_eq!(judge_digests(&[5, 5, 5]), (true, 3, vec![]));
        assert_eq!(judge_digests(&[5, 6, 5]), (true, 2, vec![2]));
        assert_eq!(judge_digests(&[6, 5, 5]), (true, 2, vec![1]));
        assert_eq!(judge_digests(&[5, 5, 0]), (true, 2, vec![]), "one does not answer");
        assert_eq!(judge_digests(&[5, 0, 0]), (false, 1, vec![]), "one is no majority");
        assert_eq!(judge_digests(&[0, 0, 0]), (false, 0, vec![]));
        let (is_decided, equal, different) = judge_digests(&[5, 6]);
        assert_eq!((is_decided, equal, different.len()), (false, 1, 1), "nobody knows which of two is right");
    }

    #[test]
    fn servers_of_other_releases_prove_nothing() {
        let mut nodes = [known(1, "redis 8.0.2", 5), known(2, "redis 8.0.6", 5), known(3, "redis 7.0.15", 6)];
        assert_eq!(judge(&nodes), Verdict { is_decided: true, equal: 2, different: vec![] });
        nodes[1].server = "valkey 8.0.1".parse().ok();
        assert!(!judge(&nodes).is_decided);
        nodes[1] = known(2, "redis 8.0.2", 6);
        nodes[1].voting = false;
        assert!(!judge(&nodes).is_decided, "a learner is no part of a majority");
    }
}
