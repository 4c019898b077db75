//! The server of a witness, which is a voter whose server is never fed.
//!
//! * V1 A witness votes and acknowledges like any voter, and stores every payload.
//! * V2 It purges only entries that a durable snapshot on its own disk covers (`node/snapshots/fetching.rs`).
//! * V3 Its server is given no entry and no snapshot, so its gate never opens (N2) and it answers no read.
//! * V4 It leads only to pass its log on. No node hands leadership to it, or names it to clients
//!   (`node/leadership/placement.rs`).
//! * V5 A removal leaves a voter that is up and no witness (`node/membership/removal.rs`). The last voter with a
//!   dataset stops if it is started as a witness.
//!
//! By V1 and V2 its disk is that of any other node, so every promise of durability holds as it is.
//!
//! The server still becomes a replica of the module, and is given an empty dataset. It thus drops what it has loaded from
//! a dump of its own, takes no writes, and can finish its self-test.

use super::LocalServer;
use super::feed::{EMPTY_RDB, PING};
use super::following::PING_PERIOD_US;
use super::role::{Idle, ServerRole};
use crate::{Fatal, World};
use bytes::Bytes;
use redisraft_model::bridge::ToMain;
use redisraft_model::cluster::node_role::NodeRole;

/// V5. Node roles are in no log, so only the peers can tell that this node had the last dataset. The earlier witnesses
/// have heard of that dataset, and keep running.
pub(super) struct LastDataset {
    /// This process is a witness, and has not yet heard of a voter with a dataset.
    may_be_clone: bool,
}

impl LastDataset {
    pub fn new(is_witness: bool) -> LastDataset {
        LastDataset { may_be_clone: is_witness }
    }

    pub fn may_be_clone(&self) -> bool {
        self.may_be_clone
    }

    /// `others` has, for each other member, whether it votes and the role that it has reported. `are_current` is
    /// `false` while this node's log may be too old to name the nodes that have a dataset today.
    pub fn check(
        &mut self,
        others: impl Iterator<Item = (bool, Option<NodeRole>)> + Clone,
        are_current: bool,
    ) -> Result<(), Fatal> {
        let mut may_serve =
            others.map(|(votes, role)| role.map(|role| !role.is_witness && (votes || !role.declines_vote)));
        if are_current && may_serve.clone().all(|it| it == Some(false)) {
            return Err(Fatal::OnlyWitnesses);
        }
        self.may_be_clone = !may_serve.any(|it| it == Some(true));
        Ok(())
    }
}

impl LocalServer {
    /// Takes the server's `PSYNC` if this node is a witness, and returns whether it is.
    pub(super) fn empties_idle<W: World>(&mut self, world: &W) -> bool {
        let ServerRole::Idle(idle) = &mut self.role else { return false };
        *idle = Idle::Emptying;
        self.loads += 1;
        world.bridge().tell_main(ToMain::Empty { load: self.loads, is_long: false });
        true
    }

    /// Answers that `PSYNC`, once the server has dropped its dataset.
    pub(super) fn idle_emptied<W: World>(&mut self, world: &mut W, load: u64) {
        if matches!(self.role, ServerRole::Idle(Idle::Emptying)) && load == self.loads {
            let replid = world.fresh_replid();
            world.feed_full_resync(&replid, 0, EMPTY_RDB.len() as u64);
            world.feed_write(Bytes::from_static(EMPTY_RDB));
            self.role = ServerRole::Idle(Idle::Empty { ping_at_us: world.now_us() + PING_PERIOD_US });
        }
    }

    /// Keeps the link from timing out.
    pub fn pump_idle<W: World>(&mut self, world: &mut W) {
        let ServerRole::Idle(Idle::Empty { ping_at_us }) = &mut self.role else { return };
        if world.now_us() >= *ping_at_us {
            *ping_at_us = world.now_us() + PING_PERIOD_US;
            world.feed_write(Bytes::from_static(PING));
        }
    }

    /// Whether the server of a witness has been given its empty dataset.
    pub fn is_idle(&self) -> bool {
        matches!(self.role, ServerRole::Idle(Idle::Empty { .. }))
    }
}
