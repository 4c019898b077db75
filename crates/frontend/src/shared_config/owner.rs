//! Decides who carries out a change of users or shared settings at this node, so that `OK` means that it will last.

use super::is_shared;
use redisraft_model::settings::ShareConfig;
use redisraft_model::status::State;

const WAS_REMOVED: &str =
    "this node was removed from its cluster, and nothing was changed: send this to a member";
const IS_JOINING: &str = "this node is joining a cluster, whose users and settings will replace its own, and nothing \
                          was changed: send this to a member";
const SEEKS_CLUSTER: &str = "this node looks for a cluster among raft.seeds, whose users and settings would replace its \
                             own, and nothing was changed: send this to a member, or after RAFT.CLUSTER INIT. To \
                             prepare this server alone, try again when all seeds have answered, or first CONFIG SET \
                             raft.seeds \"\"";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Owner {
    Server,
    /// The cluster, once sharing has begun. Until then the wish for it can be taken back at this node.
    ClusterOnceShared,
    Cluster,
    /// The change is refused, for this reason.
    Nobody(&'static str),
}

#[derive(Clone, Copy)]
pub struct Situation {
    pub state: State,
    /// The server has the cluster's users, or knows that they will come.
    pub is_shared: bool,
    /// This node's `raft.share-config`.
    pub wish: ShareConfig,
    /// It has seeds, and does not know that they are without a cluster.
    pub seeks_cluster: bool,
}

impl Owner {
    pub fn of(Situation { state, is_shared, wish, seeks_cluster }: Situation) -> Owner {
        match state {
            State::Uninitialized if wish != ShareConfig::No && seeks_cluster => Owner::Nobody(SEEKS_CLUSTER),
            State::Uninitialized => Owner::Server,
            State::Loading | State::Up if is_shared => Owner::Cluster,
            _ if wish == ShareConfig::No && !is_shared => Owner::Server,
            State::Loading | State::Up if wish == ShareConfig::Auto => Owner::Server,
            State::Loading | State::Up => Owner::ClusterOnceShared,
            State::Removed => Owner::Nobody(WAS_REMOVED),
            State::Joining => Owner::Nobody(IS_JOINING),
        }
    }

    /// Whether the module takes this command from the server, to have the cluster carry it out or to refuse it.
    pub fn takes(self, words: &[&[u8]]) -> bool {
        self != Owner::Server && is_shared(words, self != Owner::ClusterOnceShared)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wish_to_share_can_be_taken_back_until_sharing_has_begun() {
        let owners = [Owner::Server, Owner::ClusterOnceShared, Owner::Cluster, Owner::Nobody(IS_JOINING)];
        for (line, expected) in [
            ("ACL SETUSER ann on", [false, true, true, true]),
            ("CONFIG SET raft.share-config no", [false, false, true, true]),
            ("CONFIG GET maxmemory", [false; 4]),
        ] {
            let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
            assert_eq!(owners.map(|owner| owner.takes(&words)), expected, "{line}");
        }
    }

    #[test]
    fn only_a_lone_server_changes_its_own_users_when_sharing_is_wished() {
        for (state, seeks_cluster, expected) in [
            (State::Uninitialized, false, Owner::Server),
            (State::Uninitialized, true, Owner::Nobody(SEEKS_CLUSTER)),
            (State::Joining, false, Owner::Nobody(IS_JOINING)),
            (State::Loading, true, Owner::ClusterOnceShared),
            (State::Removed, false, Owner::Nobody(WAS_REMOVED)),
        ] {
            let situation = Situation { state, is_shared: false, wish: ShareConfig::Yes, seeks_cluster };
            assert_eq!(Owner::of(situation), expected);
            assert_eq!(Owner::of(Situation { wish: ShareConfig::No, ..situation }), Owner::Server);
            let by_default = if state == State::Loading { Owner::Server } else { expected };
            assert_eq!(Owner::of(Situation { wish: ShareConfig::Auto, ..situation }), by_default);
        }
        let joined =
            Situation { state: State::Up, is_shared: true, wish: ShareConfig::No, seeks_cluster: false };
        assert_eq!(Owner::of(joined), Owner::Cluster);
    }
}
