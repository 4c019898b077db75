//! Threads that work beside the faults, and waiting with a bound.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// The pause between two attempts of [`within`].
const RETRY: Duration = Duration::from_millis(50);

/// A thread that has panicked fails the run when it is joined, so its mutex stays usable.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Repeats `attempt` until it gives something. Returns `None` if it still does not after `bound`.
pub fn within<T>(bound: Duration, mut attempt: impl FnMut() -> Option<T>) -> Option<T> {
    let deadline = Instant::now() + bound;
    loop {
        let (is_last, found) = (Instant::now() >= deadline, attempt());
        if found.is_some() || is_last {
            return found;
        }
        std::thread::sleep(RETRY);
    }
}

/// A thread that works until it is stopped or dropped.
pub struct Worker<T> {
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<T>>,
}

impl<T: Send + 'static> Worker<T> {
    /// `work` is given a function that tells whether to go on.
    pub fn start(work: impl FnOnce(&dyn Fn() -> bool) -> T + Send + 'static) -> Worker<T> {
        let stop = Arc::<AtomicBool>::default();
        let stopped = Arc::clone(&stop);
        let thread = std::thread::spawn(move || work(&|| !stopped.load(Ordering::Relaxed)));
        Worker { stop, thread: Some(thread) }
    }

    pub fn ask_to_stop(&self) {
        self.stop.store(true, Ordering::Relaxed);
    }

    pub fn stop(mut self) -> T {
        self.ask_to_stop();
        self.thread.take().expect("it is stopped once").join().expect("a worker has panicked")
    }
}

impl<T> Drop for Worker<T> {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        // Nobody asks for its result any more.
        drop(self.thread.take().map(JoinHandle::join));
    }
}
