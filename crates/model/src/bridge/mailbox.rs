//! One direction of the bridge.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard};

/// A queue that wakes its receiver at most once between two drains.
pub(super) struct Mailbox<T> {
    items: Mutex<VecDeque<T>>,
    awake: AtomicBool,
}

impl<T> Mailbox<T> {
    pub fn new() -> Mailbox<T> {
        Mailbox { items: Mutex::new(VecDeque::new()), awake: AtomicBool::new(false) }
    }

    pub fn lock(&self) -> MutexGuard<'_, VecDeque<T>> {
        self.items.lock().expect("no holder of this lock can panic")
    }

    pub fn push(&self, item: T) {
        self.lock().push_back(item);
    }

    /// True when the caller has to wake the receiver.
    pub fn must_wake(&self) -> bool {
        !self.awake.swap(true, Ordering::SeqCst)
    }

    /// Called before the receiver drains the queue, so that any later message wakes it again.
    pub fn taking(&self) {
        self.awake.store(false, Ordering::SeqCst);
    }

    pub fn take(&self, into: &mut Vec<T>) {
        into.extend(self.lock().drain(..));
    }
}
