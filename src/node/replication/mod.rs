//! The local server as the driver sees it: its role, the stream that it sends while it leads, and the feed while it follows.

mod batches;
pub mod capture;
pub mod feed;
mod follower_reads;
mod following;
mod leading;
mod load_snapshot;
pub mod messages;
pub mod moves;
mod outage;
mod questions;
mod role;
mod translator;
mod witness;

use crate::consensus::Index;
pub(crate) use batches::Held;
use follower_reads::FollowerReads;
use outage::Outage;
use role::{Idle, ServerRole};

/// The state of the server that this node runs in.
pub(super) struct LocalServer {
    role: ServerRole,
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
    pub messages: messages::Messages,
    pub outage: Outage,
    /// This process is a witness, and has not yet heard of a voter with a dataset.
    may_be_last: bool,
}

impl LocalServer {
    /// `nonce` tells this process's read requests from those of an earlier one.
    pub fn new(feed_token: Vec<u8>, nonce: u64, is_witness: bool) -> LocalServer {
        LocalServer {
            role: if is_witness { ServerRole::Idle(Idle::Unconnected) } else { ServerRole::fresh() },
            trouble: String::new(),
            feed_token,
            epochs: 0,
            loads: 0,
            last_read: 0,
            confirmed_read: 0,
            follower_reads: FollowerReads::new(nonce),
            messages: Default::default(),
            outage: Outage::default(),
            may_be_last: is_witness,
        }
    }

    /// The core has confirmed leadership for all reads up to `id`, at commit index `index`.
    pub fn read_confirmed(&mut self, id: u64, index: Index) {
        self.confirmed_read = self.confirmed_read.max(id);
        self.follower_reads.confirmed(id, index);
    }

    pub fn deadline_us(&self) -> u64 {
        self.role.deadline_us().min(self.follower_reads.deadline_us())
    }
}
