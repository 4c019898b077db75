//! What the threads of a group's node share about the messages between groups. See `groups/messages.rs`.

use crate::tap::Heard;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// An `SPUBLISH` on this channel in a group's log says that messages of another group are missing. Each node then
/// disconnects its subscribers. No pattern matches a shard channel, so no client sees it.
pub const GAP_CHANNEL: &[u8] = b"__raft_slots__";

#[derive(Default)]
pub struct GroupMessages {
    is_group: AtomicBool,
    has_left: AtomicBool,
    has_failed_over: AtomicBool,
}

impl GroupMessages {
    /// Called when the server has read a new map of slots.
    pub fn set_membership(&self, is_group: bool, has_left: bool) {
        self.is_group.store(is_group, Relaxed);
        self.has_left.store(has_left, Relaxed);
    }

    /// Called when this node is about to lead. `has_failed_over`: its predecessor may not have passed on all committed
    /// messages.
    pub fn set_failed_over(&self, has_failed_over: bool) {
        self.has_failed_over.store(has_failed_over && self.is_group.load(Relaxed), Relaxed);
    }

    pub fn take_failed_over(&self) -> bool {
        self.has_failed_over.swap(false, Relaxed)
    }

    /// Adds a gap to the response of a gateway's tap if the group misses messages of other groups.
    pub fn add_gap(&self, heard: &mut Vec<Heard>) {
        let is_gap = |it: &Heard| matches!(it, Heard::Message { is_sharded: true, channel, .. } if channel == GAP_CHANNEL);
        if self.has_left.load(Relaxed) || self.is_group.load(Relaxed) && heard.iter().any(is_gap) {
            heard.push(Heard::Gap);
        }
    }
}
