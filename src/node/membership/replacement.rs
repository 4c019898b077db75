//! A joiner that has the address of a member takes that member's place, if the member has lost its log.
//!
//! That always holds for a member whose log was in memory. For one with a log on disk the leader needs
//! `raft.replace-lost-nodes`.
//!
//! * N20 A replacement loses no answered write.
//!
//! 1. The joiner has forgotten the member's entries and vote. Under the old id it could vote twice in one term, or
//!    elect a node that lacks an entry which only the member and an absent node had. So it gets a new id.
//! 2. The old id is removed first, by an ordinary entry. The leader was elected among voters *that include the lost
//!    member*, without its vote unless that had its log. So the leader has every answered write. Where such a leader
//!    cannot be elected, nothing is replaced.
//! 3. The removal commits when a majority of the remaining voters holds it, and with it all earlier entries. From then
//!    on no write depends on the lost log. `removal.rs` also asks for a majority of the former voters, so a cluster
//!    never shrinks to one voter.
//! 4. The joiner is added as a learner, and votes only when it has executed the log.
//!
//! These steps are safe even if the member is alive, or its disk comes back: it then learns that it was removed. The
//! checks of [`Place::obstacle`] cover what Raft does not see, and keep a member that is merely silent.

use super::removal::Obstacle;
use crate::consensus::NodeId;
use crate::model::members::Member;
use crate::node::{Node, World};

/// What the leader knows of a member with a log on disk, whose peer address a joiner has.
#[derive(Clone, Copy, Debug)]
struct Place {
    /// The process at that address has told the leader that it belongs to no cluster.
    is_vacant: bool,
    /// A process at another address claims to be the member.
    is_claimed: bool,
    joiner_is_in_memory: bool,
    leader_has_holes: bool,
}

impl Place {
    /// Why the member stays. The text follows its id.
    fn obstacle(self) -> Option<Obstacle> {
        let (reason, lasting) = match () {
            // Node by node, all copies of the log would end up in memory.
            _ if self.joiner_is_in_memory => {
                ("which keeps its log on disk, and this node has raft.persist no", true)
            }
            _ if self.is_claimed => ("which is moving to another address", true),
            // The member's disk may hold the only intact copy, and may come back.
            _ if self.leader_has_holes => ("which stays while the leader's log has damaged entries", false),
            _ if !self.is_vacant => ("and the leader has not found an empty node there", false),
            _ => return None,
        };
        Some(Obstacle { reason: reason.into(), lasting })
    }
}

impl Node {
    /// The member that `joiner` would replace, and what keeps it from that.
    pub(super) fn predecessor<W: World>(
        &self,
        world: &W,
        joiner: &Member,
    ) -> Option<(NodeId, Option<Obstacle>)> {
        let addresses = joiner.addresses();
        let sharing = || self.members().0.iter().filter(|(_, member)| member.addresses().overlap(&addresses));
        // One address is enough for a log in memory, as the other may have changed with the restart.
        let in_memory = sharing().find(|(id, member)| member.in_memory && **id != self.id);
        let on_disk = || {
            let is_wanted = self.settings.replace_lost_nodes && sharing().count() == 1;
            sharing()
                .find(|(id, member)| is_wanted && **id != self.id && member.peer_address == addresses.peers)
        };
        let (&id, member) = in_memory.or_else(on_disk)?;
        let obstacle = match () {
            _ if self.may_be_up(id, world.now_us()) => {
                Some(Obstacle { reason: "which is up".into(), lasting: false })
            }
            _ if member.in_memory => None,
            _ => self.place(world, id, joiner).obstacle(),
        };
        let explain = |Obstacle { reason, lasting }| Obstacle {
            reason: format!("{addresses} is the address of node {id}, {reason}"),
            lasting,
        };
        Some((id, obstacle.map(explain)))
    }

    fn place<W: World>(&self, world: &W, id: NodeId, joiner: &Member) -> Place {
        Place {
            is_vacant: world.is_vacant(id),
            is_claimed: self.copies.claims().has_open(id)
                || self
                    .membership
                    .dialled_address(id, self.committed)
                    .is_some_and(|address| address != joiner.peer_address),
            joiner_is_in_memory: joiner.in_memory,
            leader_has_holes: !world.holes().is_empty(),
        }
    }
}
