//! Histograms of the parts of a write's time. Any thread records without a lock, and the main thread reads them.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// The inclusive upper bounds of the buckets. One further bucket takes all longer times.
pub const BOUNDS_US: [u64; 13] =
    [200, 500, 1000, 2000, 5000, 10_000, 20_000, 50_000, 100_000, 200_000, 500_000, 1_000_000, 5_000_000];

/// The durations of one kind of event since the start of the process. The alignment keeps the meters of different threads
/// out of each other's cache lines.
#[derive(Default)]
#[repr(align(128))]
pub struct Meter {
    total_us: AtomicU64,
    /// The longest duration since [`Meter::take`].
    longest_us: AtomicU64,
    buckets: [AtomicU64; BOUNDS_US.len() + 1],
}

/// The events of some period.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Reading {
    pub count: u64,
    pub total_us: u64,
    pub longest_us: u64,
}

impl Reading {
    pub fn of_one(time_us: u64) -> Reading {
        Reading { count: 1, total_us: time_us, longest_us: time_us }
    }
}

impl Meter {
    pub fn record(&self, time_us: u64) {
        if time_us > self.longest_us.load(Relaxed) {
            self.longest_us.fetch_max(time_us, Relaxed);
        }
        self.total_us.fetch_add(time_us, Relaxed);
        let bucket = BOUNDS_US.iter().take_while(|bound_us| time_us > **bound_us).count();
        self.buckets[bucket].fetch_add(1, Relaxed);
    }

    /// The sum of all durations.
    pub fn total_us(&self) -> u64 {
        self.total_us.load(Relaxed)
    }

    /// For each bucket, the number of events that took at most its bound. The last number counts all events.
    pub fn cumulative_counts(&self) -> [u64; BOUNDS_US.len() + 1] {
        let mut sum = 0;
        self.buckets.each_ref().map(|bucket| {
            sum += bucket.load(Relaxed);
            sum
        })
    }

    /// The events since the call that left `seen`. An event that is recorded meanwhile may be split between two readings.
    pub fn take(&self, seen: &mut Reading) -> Reading {
        let (count, total_us) = (self.cumulative_counts()[BOUNDS_US.len()], self.total_us.load(Relaxed));
        let longest_us = self.longest_us.swap(0, Relaxed);
        let former = std::mem::replace(seen, Reading { count, total_us, longest_us });
        Reading { count: count - former.count, total_us: total_us - former.total_us, longest_us }
    }
}

#[derive(Default)]
pub struct Meters {
    /// From the end of a turn that has written to the release of its replies.
    pub commit: Meter,
    /// One write and sync of the log, without the wait for the sync before it.
    pub disk: Meter,
    /// One turn of the server's event loop, without its sleep.
    pub turn: Meter,
    pub fork: Meter,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buckets_include_their_bounds_and_a_reading_has_only_new_events() {
        let (meter, mut seen) = (Meter::default(), Reading::default());
        [200, 201, 9_000_000].into_iter().for_each(|time_us| meter.record(time_us));
        assert_eq!(meter.take(&mut seen), Reading { count: 3, total_us: 9_000_401, longest_us: 9_000_000 });
        meter.record(1000);
        assert_eq!(meter.take(&mut seen), Reading::of_one(1000));
        assert_eq!(meter.cumulative_counts(), [1, 2, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 4]);
    }
}
