//! When a server wrote each line of its log.
//!
//! The dates in the log do not tell, because a run shifts the clocks of its servers. The time of reading does not tell
//! either, because the reader also injects faults, and some faults keep it waiting for seconds.

use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use crate::threads::lock;

const PERIOD: Duration = Duration::from_millis(20);

/// Each length that a log has had, and when that length was first seen.
pub struct LogTimes(Arc<Mutex<Vec<(u64, Instant)>>>);

impl LogTimes {
    /// Starts a thread that watches the log until the result is dropped.
    pub fn watch(log: &Path) -> LogTimes {
        let times = LogTimes(Arc::default());
        let (log, shared) = (log.to_owned(), Arc::downgrade(&times.0));
        std::thread::spawn(move || {
            let mut last = 0;
            while let Some(lengths) = shared.upgrade() {
                let length = log.metadata().map_or(0, |file| file.len());
                if length > last {
                    last = length;
                    lock(&lengths).push((length, Instant::now()));
                }
                std::thread::sleep(PERIOD);
            }
        });
        times
    }

    /// When the log reached this length, or `None` if the thread has not seen that yet.
    pub fn reached(&self, length: u64) -> Option<Instant> {
        let lengths = lock(&self.0);
        lengths.get(lengths.partition_point(|(seen, _)| *seen < length)).map(|(_, at)| *at)
    }
}
