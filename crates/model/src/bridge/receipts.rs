//! The numbers that the two threads share for receipts and watched keys. See `model/records/receipts.rs`.

use redisraft_consensus::{Index, Term};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};

/// Asks the leader whether its log has touched one of `keys` after entry `since`, and up to `offset` of its server's stream.
#[derive(Debug)]
pub struct WatchQuestion {
    pub since: Index,
    /// By [`crate::effects::touched::name_of`].
    pub keys: Vec<u64>,
    pub epoch: super::Epoch,
    pub offset: u64,
}

#[derive(Default)]
pub struct SharedReceipts {
    origin: AtomicU64,
    are_awaited: AtomicBool,
    term: AtomicU64,
    are_given: AtomicBool,
    committed: AtomicU64,
}

impl SharedReceipts {
    /// The name of this process in the tags of its forwarded batches.
    pub fn origin(&self) -> u64 {
        self.origin.load(SeqCst)
    }

    pub fn set_origin(&self, origin: u64) {
        self.origin.store(origin, SeqCst);
    }

    /// Whether a batch of this node may have receipts. The main thread says so before it sends one.
    pub fn are_awaited(&self) -> bool {
        self.are_awaited.load(SeqCst)
    }

    pub fn set_awaited(&self, are_awaited: bool) {
        if self.are_awaited() != are_awaited {
            self.are_awaited.store(are_awaited, SeqCst);
        }
    }

    /// Must be called before the main thread learns of a promotion.
    pub fn begin_leading(&self, term: Term) {
        self.term.store(term, SeqCst);
        self.are_given.store(false, SeqCst);
    }

    /// The term of the last promotion.
    pub fn term(&self) -> Term {
        self.term.load(SeqCst)
    }

    /// Whether the stream of this leadership may have receipts. The main thread says so before their effects.
    #[inline]
    pub fn are_given(&self) -> bool {
        self.are_given.load(SeqCst)
    }

    #[inline]
    pub fn begin_giving(&self) {
        if !self.are_given() {
            self.are_given.store(true, SeqCst);
        }
    }

    /// A committed entry, at or after the last one whose replies were released here.
    pub fn committed(&self) -> Index {
        self.committed.load(SeqCst)
    }

    pub fn set_committed(&self, index: Index) {
        self.committed.store(index, SeqCst);
    }
}
