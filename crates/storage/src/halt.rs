//! Stops the threads of a node when its server crashes.
//!
//! A crashing server lives on for a while: it writes a report, and may then test all memory by overwriting it. An
//! entry, vote or address read from that memory is garbage. So each thread of the node starts every piece of work with
//! [`AtWork::begin`], which never returns during a crash: the thread sleeps in the kernel, where it touches no memory.
//! The server waits for work that is already under way. Nothing here takes a lock, so a signal handler may call it.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

/// Differs from every pattern of the memory test, so a thread that reads such a pattern stops too.
const LIVES: u64 = 0x5e72_7665_7221_0b1d;
const CRASHES: u64 = 0;

static SERVER: AtomicU64 = AtomicU64::new(LIVES);
static AT_WORK: AtomicUsize = AtomicUsize::new(0);

/// A guard that marks one of the node's threads as working.
pub struct AtWork(());

impl AtWork {
    /// Does not return once the server crashes.
    pub fn begin() -> AtWork {
        // The thread is counted before it checks, so that a count of zero is reliable once a crash has begun.
        AT_WORK.fetch_add(1, Ordering::SeqCst);
        if crashes() {
            AT_WORK.fetch_sub(1, Ordering::SeqCst);
            pass();
        }
        AtWork(())
    }
}

impl Drop for AtWork {
    fn drop(&mut self) {
        AT_WORK.fetch_sub(1, Ordering::SeqCst);
    }
}

/// Returns at once, unless the server is crashing: then it never returns.
pub fn pass() {
    if crashes() {
        loop {
            // `pause` returns after each signal, and the server signals every thread for its stack trace.
            nix::unistd::pause();
        }
    }
}

/// Records that the server is crashing, so that no more work begins. Returns `false` if that was already recorded.
pub fn begin_crash() -> bool {
    SERVER.swap(CRASHES, Ordering::SeqCst) == LIVES
}

/// How many threads are at work.
pub fn at_work() -> usize {
    AT_WORK.load(Ordering::SeqCst)
}

/// Whether the server is crashing, and so waits for the work that is under way.
pub fn crashes() -> bool {
    SERVER.load(Ordering::SeqCst) != LIVES
}
