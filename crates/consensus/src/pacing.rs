//! Spreads requests that reads wait for over the round trip.
//!
//! With one request at a time a read waits half a round trip for its request to leave. So across a distance several are
//! under way, at even intervals.

/// Requests that leave in one round trip, at most. A read then waits a sixteenth of it for its request, on average.
const REQUESTS_PER_TRIP: u64 = 8;
/// Most requests under way. Answers that are a little late do not hold the next request up.
pub const MAX_WINDOW: usize = 2 * REQUESTS_PER_TRIP as usize;
/// A shorter round trip is mostly the work of threads. Further requests would add to that work, so there is one at a time.
const NEAR_US: u64 = 400;
/// Each request that takes longer than the estimate of the round trip raises it by this part.
const RISE_PART: u64 = 32;

#[derive(Clone, Copy, Debug, Default)]
pub struct Pacing {
    /// How long the fastest of the recent requests took. Slower ones have waited for a thread, not for the network.
    trip_us: Option<u64>,
}

impl Pacing {
    /// How many requests may be under way.
    pub fn window(self) -> usize {
        if self.trip_us.is_some_and(|trip_us| trip_us >= NEAR_US) { MAX_WINDOW } else { 1 }
    }

    /// The least time between two requests that are under way together.
    pub fn interval_us(self) -> u64 {
        self.trip_us.unwrap_or(0) / REQUESTS_PER_TRIP
    }

    pub fn answered_after(&mut self, took_us: u64) {
        let raised_us = self.trip_us.map_or(u64::MAX, |trip_us| trip_us + trip_us / RISE_PART + 1);
        // The request of a sole voter takes no time, and says nothing of the voters that join it.
        self.trip_us = Some(raised_us.min(took_us)).filter(|trip_us| *trip_us > 0);
    }
}
