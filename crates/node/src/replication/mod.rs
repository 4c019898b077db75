//! The driver's side of the local server's role. While the node leads, the *capture* reads the server's replication
//! stream. While the node follows, the *feed* sends the server the committed entries.
//!
//! ```text
//!             own-term entry committed and applied        NO ONE done
//!   Following ------------------------------------> Promoting ------> Leading
//!       ^                                               `--- lost ---.   | leadership lost
//!       |      last mark read; REPLICAOF feed                        v   v
//!       `----------------------------------------------------------- Draining
//! ```
//!
//! * Following: the server is `REPLICAOF 127.0.0.1 <feed port>`. See `feed.rs`.
//! * Promoting: the node leads, an entry of its term is committed, and `RAFT.APPLIED` has named the last entry of the
//!   log. The server runs `REPLICAOF NO ONE`, the gate opens in the same turn, and the capture continues at exactly
//!   that offset. A new leader is fed without the usual pause between chunks.
//! * Draining: the stream is read up to the last mark or the seal. The server keeps its dataset if it asks to continue
//!   at exactly the next byte, and `rollback/` restores the keys of effects that the log lacks. Where that is not known
//!   to be safe, the server is given the newest snapshot, or an empty dataset, and the later entries.
//!
//! `frontend/roles.rs` has the main thread's side.

mod batches;
pub mod capture;
pub mod causes;
mod commit_notices;
mod conversion;
mod delivery;
mod deposed;
mod expected_errors;
pub mod feed;
mod follower_reads;
mod following;
mod leading;
mod load_snapshot;
pub mod messages;
pub mod moves;
mod outage;
pub(crate) mod pairing;
mod questions;
mod read_requests;
mod role;
mod rollback;
mod translator;
mod witness;

use crate::frames::RollbackFrame;
use crate::{Fatal, Node, World};
pub(crate) use batches::Held;
use commit_notices::CommitNotices;
use delivery::Delivery;
use deposed::Deposed;
use follower_reads::FollowerReads;
use outage::Outage;
use redisraft_consensus::{Index, Input, NodeId};
use redisraft_model::bridge::ToMain;
use redisraft_model::tap::Heard;
use role::{Following, Idle, ServerRole};
use rollback::{Rollback, answering::Answering};
use witness::LastDataset;

/// The state of the server that this node runs in.
pub(super) struct LocalServer {
    role: ServerRole,
    deposed: Option<Deposed>,
    /// Why the server cannot hold the dataset of the log; empty if there is no problem.
    pub trouble: String,
    /// The first word of every fed command.
    feed_token: Vec<u8>,
    /// How often the server has been promoted in this process.
    epochs: u64,
    /// How often the server has been given a whole dataset in this process.
    pub loads: u64,
    /// The id of the last read given to the core.
    last_read: u64,
    /// The id of the last read that the core has confirmed.
    confirmed_read: u64,
    pub follower_reads: FollowerReads,
    pub rollback: Rollback,
    pub answering: Answering,
    pub messages: messages::Messages,
    delivery: Delivery,
    pub commit_notices: CommitNotices,
    pub outage: Outage,
    last_dataset: LastDataset,
}

impl LocalServer {
    /// `nonce` tells this process's read requests from those of an earlier one. The log ends at entry `last`.
    pub fn new(feed_token: Vec<u8>, nonce: u64, is_witness: bool, last: Index) -> LocalServer {
        LocalServer {
            role: if is_witness { ServerRole::Idle(Idle::Unconnected) } else { ServerRole::fresh() },
            deposed: None,
            trouble: String::new(),
            feed_token,
            epochs: 0,
            loads: 0,
            last_read: 0,
            confirmed_read: 0,
            follower_reads: FollowerReads::new(nonce),
            rollback: Rollback::default(),
            answering: Answering::default(),
            messages: Default::default(),
            delivery: Delivery::new(last),
            commit_notices: CommitNotices::default(),
            outage: Outage::default(),
            last_dataset: LastDataset::new(is_witness),
        }
    }

    /// The core has confirmed leadership for all reads up to `id`, at commit index `index`.
    pub fn read_confirmed(&mut self, id: u64, index: Index) {
        self.confirmed_read = self.confirmed_read.max(id);
        self.follower_reads.confirmed(id, index);
    }

    /// The leadership, and the offset of its stream up to which all effects are in the log.
    pub fn logged_stream(&self) -> Option<(u64, u64)> {
        match &self.role {
            ServerRole::Leading(leading) => Some((leading.epoch, leading.capture.passed_offset())),
            _ => None,
        }
    }

    pub fn deadline_us(&self) -> u64 {
        let deposed_us = self.deposed.as_ref().map_or(u64::MAX, Deposed::deadline_us);
        self.role
            .deadline_us()
            .min(self.follower_reads.deadline_us())
            .min(self.rollback.deadline_us())
            .min(deposed_us)
            .min(self.commit_notices.deadline_us())
    }

    /// The leader has named its commit index, and this node's log ends at entry `last` at most.
    pub fn on_leader_commit<W: World>(&mut self, world: &W, commit: Index, last: Index) {
        if self.delivery.starts_behind(commit, last) {
            self.skip_messages(world, commit);
        }
    }

    /// Keeps the messages of the entries up to `index` out of the feed, and disconnects subscribers if they miss any.
    fn skip_messages<W: World>(&mut self, world: &W, index: Index) {
        let ServerRole::Following(Following { feed, .. }) = &mut self.role else { return };
        if self.delivery.skip_through(index) {
            world.bridge().tell_main(ToMain::Heard(vec![Heard::Gap]));
        }
        feed.iter_mut().for_each(|feed| feed.silence_through(self.delivery.given()));
    }

    pub fn on_rollback_frame(&mut self, from: NodeId, frame: RollbackFrame) {
        match frame {
            RollbackFrame::Ask { server, keys } => self.answering.on_ask(from, server, keys),
            RollbackFrame::States { at, states } => self.rollback.on_states(at, states),
            RollbackFrame::Refused { reason } => self.rollback.on_refused(from, &reason),
        }
    }
}

impl Node {
    /// Tells followers of a commit that no further entries have carried to them.
    pub(super) fn pump_commit_notices<W: World>(&mut self, world: &mut W) -> Result<(), Fatal> {
        let peers =
            self.raft.progress().filter(|(_, peer)| peer.reachable).map(|(id, peer)| (id, peer.matched));
        let due = self.server.commit_notices.take_due(world.now_us(), self.raft.commit(), peers);
        due.into_iter().try_for_each(|peer| self.step(world, Input::Inform { peer }, &[]))
    }

    /// Tells the main thread of the start and the end of an outage.
    pub(super) fn pump_outage<W: World>(&mut self, world: &W) {
        let LocalServer { role, outage, .. } = &mut self.server;
        let Some(leading) = role.leading() else {
            *outage = Outage::default();
            return;
        };
        let now_us = world.now_us();
        let view = outage::View {
            now_us,
            is_exempt: self.raft.membership().voters.iter().any(|id| self.raft.is_pausing(now_us, *id)),
            committed: self.committed,
            executed: leading.executed,
            uncommitted_bytes: self.raft.bytes_after(self.committed),
            limit_ms: self.settings.disk_stall_limit_ms,
        };
        if outage.look(view) {
            let (epoch, refuses_writes) = (leading.epoch, outage.refuses_writes());
            world.bridge().tell_main(ToMain::Outage { epoch, refuses_writes });
        }
    }

    /// Stops a witness that was the last voter with a dataset (V5).
    pub(super) fn refuse_last_conversion(&mut self) -> Result<(), Fatal> {
        if !self.server.last_dataset.may_be_clone() {
            return Ok(());
        }
        let others = self.membership.history.latest().0.iter().filter(|(id, _)| **id != self.id);
        let others = others
            .map(|(id, it)| (it.voting, self.peers.metadata_of(*id).map(|metadata| metadata.node_role)));
        let are_current = self.raft.leader().is_some()
            && self.raft.term_at(self.committed) == Some(self.raft.term())
            && self.committed >= self.reports.lag.leader_commit;
        self.server.last_dataset.check(others, are_current)
    }
}
