//! The last minute of one node's measurements, second by second.
//!
//! Each second has the same weight, however many events it had. Clients that wait send nothing, so ten slow seconds have
//! far fewer writes than one fast second, and would vanish in a percentile of all writes.

use super::RECENT_SECS;
use redisraft_consensus::NodeId;
use redisraft_model::bridge::meters::Reading;
use redisraft_model::status::timings::{MAX_PAUSES, MAX_ROUND_TRIPS, Pause, Timing, Timings, Work};
use std::collections::VecDeque;

pub const SECOND_US: u64 = 1_000_000;
const WINDOW_US: u64 = 60 * SECOND_US;
/// [`Timing::now_us`] needs events in this many seconds, or this many events. Fewer could be one outlier.
const ENOUGH_SECONDS: usize = 3;
const ENOUGH_EVENTS: u64 = 10;

/// The measurements of about one second. A slow turn of the main thread makes that period longer.
#[derive(Clone, Debug, Default)]
pub struct Second {
    pub end_us: u64,
    pub leads: bool,
    pub commit: Reading,
    pub disk: Reading,
    pub fork: Reading,
    pub cpu: Reading,
    /// The mean length of the stops that a CPU limit has made, or `None` if the kernel does not tell.
    pub throttle_us: Option<u64>,
    /// The TCP segments that the host has sent for the first time, and again.
    pub sent_segments: u64,
    pub resent_segments: u64,
    pub longest_turn_us: Option<u64>,
    /// The mean time from a random moment to the end of the main thread's running turn.
    pub queue_us: u64,
    /// The cause of the longest turn, if that turn was slow.
    pub slow_work: Option<Work>,
    pub round_trips_us: Vec<(NodeId, u64)>,
}

/// The newest second comes first.
#[derive(Default)]
pub struct Window(VecDeque<Second>);

impl Window {
    pub fn add(&mut self, second: Second) {
        let (now_us, leads) = (second.end_us, second.leads);
        let has_new_role = self.0.front().is_some_and(|last| last.leads != leads);
        self.0.push_front(second);
        self.0.retain(|second| now_us - second.end_us < WINDOW_US);
        if has_new_role {
            // Drop most timings at a change of role. A follower's pause, as for loading a snapshot, has delayed no
            // client of the leader.
            for second in &mut self.0 {
                let Second { end_us, disk, fork, cpu, .. } = *second;
                *second = Second { end_us, leads, disk, fork, cpu, ..Second::default() };
            }
        }
    }

    pub fn timings(&self, threshold_us: u64) -> Timings {
        let commit = self.timing(|second| Some(second.commit));
        let turn = self.timing(|second| second.longest_turn_us.map(Reading::of_one));
        let queue = self.timing(|second| Some(Reading::of_one(second.queue_us))).unwrap_or_default();
        let write = commit.map(|commit| Timing {
            now_us: commit.now_us.map(|now_us| now_us + queue.now_us.unwrap_or(0)),
            mean_us: commit.mean_us + queue.mean_us,
            ..turn.filter(|turn| turn.worst_us > commit.worst_us).unwrap_or(commit)
        });
        let peers =
            self.0.front().into_iter().flat_map(|second| &second.round_trips_us).take(MAX_ROUND_TRIPS);
        Timings {
            threshold_us,
            // `worst_us` is the worst time of one part. Raise it if the sum of both parts exceeds it.
            write: write
                .map(|it| Timing { worst_us: it.worst_us.max(it.mean_us).max(it.now_us.unwrap_or(0)), ..it }),
            commit,
            disk: self.timing(|second| Some(second.disk)),
            turn,
            fork: self.timing(|second| Some(second.fork)),
            cpu: self.timing(|second| Some(second.cpu)),
            throttle: self
                .timing(|second| second.throttle_us.map(Reading::of_one))
                .filter(|timing| timing.worst_us > 0),
            resent_percent: self.resent_percent(),
            round_trips: peers.filter_map(|(peer, _)| Some((*peer, self.round_trip(*peer)?))).collect(),
            pauses: self.pauses(),
        }
    }

    fn resent_percent(&self) -> u64 {
        let sum = |read: fn(&Second) -> u64| self.0.iter().take(RECENT_SECS).map(read).sum::<u64>();
        let (sent, resent) = (sum(|second| second.sent_segments), sum(|second| second.resent_segments));
        (100 * resent).checked_div(sent + resent).unwrap_or(0)
    }

    fn round_trip(&self, peer: NodeId) -> Option<Timing> {
        self.timing(|second| {
            second
                .round_trips_us
                .iter()
                .find(|(id, _)| *id == peer)
                .map(|(_, time_us)| Reading::of_one(*time_us))
        })
    }

    fn timing(&self, read: impl Fn(&Second) -> Option<Reading>) -> Option<Timing> {
        let with_events = |(at, second)| Some((at, read(second).filter(|reading| reading.count > 0)?));
        let readings: Vec<(usize, Reading)> = self.0.iter().enumerate().filter_map(with_events).collect();
        let (worst_at, worst) = readings.iter().rev().max_by_key(|(_, reading)| reading.longest_us)?;
        let means_us = readings.iter().map(|(_, reading)| reading.total_us / reading.count);
        Some(Timing {
            now_us: recent_median_us(&readings),
            mean_us: means_us.sum::<u64>() / readings.len() as u64,
            worst_us: worst.longest_us,
            worst_age_secs: self.age_secs(&self.0[*worst_at]),
        })
    }

    fn pauses(&self) -> Vec<Pause> {
        let mut pauses: Vec<Pause> = Vec::new();
        for (at, second) in self.0.iter().enumerate() {
            let Some((work, longest_us)) = second.slow_work.clone().zip(second.longest_turn_us) else {
                continue;
            };
            let recent_secs = u64::from(at < RECENT_SECS);
            match pauses.iter_mut().find(|pause| pause.work == work) {
                Some(pause) => {
                    pause.longest_us = pause.longest_us.max(longest_us);
                    pause.recent_secs += recent_secs;
                }
                None => pauses.push(Pause { work, longest_us, age_secs: self.age_secs(second), recent_secs }),
            }
        }
        pauses.truncate(MAX_PAUSES);
        pauses
    }

    fn age_secs(&self, second: &Second) -> u64 {
        (self.0[0].end_us - second.end_us) / SECOND_US
    }
}

/// The median of the means of the newest seconds that have events. Each reading comes with its position in the window.
fn recent_median_us(readings: &[(usize, Reading)]) -> Option<u64> {
    let (mut means_us, mut events, mut is_enough) = (Vec::new(), 0, false);
    for (at, reading) in readings {
        if is_enough && *at >= readings[0].0 + RECENT_SECS {
            break;
        }
        means_us.push(reading.total_us / reading.count);
        events += reading.count;
        is_enough = means_us.len() >= ENOUGH_SECONDS || events >= ENOUGH_EVENTS;
    }
    means_us.sort_unstable();
    is_enough.then(|| means_us[(means_us.len() - 1) / 2])
}
