//! Makes servers on one machine behave as if each had a disk of its own, and a distance to the others.
//!
//! All delays may be *stretched*. The load is then as many times lighter, and its times are scaled back. Waiting that
//! comes from a system's design stays the same, while the CPU time of servers that share a few cores hardly counts.

use std::collections::VecDeque;
use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::time::{Duration, Instant};

use crate::system::{Call, HeldCalls, sleep_exactly};

/// How far apart the nodes are, and how slow their disks.
#[derive(Clone, Copy, Default)]
pub struct Place {
    pub trip_ms: f64,
    pub sync_ms: f64,
    /// What one connection carries in each direction, if that is limited.
    pub megabytes_per_s: Option<f64>,
}

impl Place {
    pub const fn new(trip_ms: f64, sync_ms: f64) -> Place {
        Place { trip_ms, sync_ms, megabytes_per_s: None }
    }

    /// No write can be durable on a second node sooner.
    pub fn write_floor_ms(self) -> f64 {
        self.trip_ms + self.sync_ms
    }

    pub fn title(self) -> String {
        format!("round trip {} ms, sync {} ms", self.trip_ms, self.sync_ms)
    }
}

/// The delays in force. There are none at first, so that clusters form quickly.
#[derive(Clone)]
pub struct Delays {
    pub stretch: u32,
    place: Arc<Mutex<Place>>,
}

impl Delays {
    pub fn move_to(&self, place: Place) {
        *self.place.lock().expect("no holder panics") = place;
    }

    pub fn place(&self) -> Place {
        *self.place.lock().expect("no holder panics")
    }

    /// The time on this machine for `ms` of the simulated ones.
    pub fn stretched(&self, ms: f64) -> Duration {
        Duration::from_secs_f64(ms * f64::from(self.stretch) / 1e3)
    }

    /// The reverse of [`Self::stretched`].
    pub fn scaled_back_ms(&self, time: Duration) -> f64 {
        time.as_secs_f64() * 1e3 / f64::from(self.stretch)
    }
}

/// Runs `work`. Each sync of the processes that it starts takes as long as the place says, and none waits for another.
pub fn with_delays<T: Send>(stretch: u32, work: impl FnOnce(&Delays) -> T + Send) -> T {
    let delays = &Delays { stretch, place: Arc::default() };
    let (done, (tell, told)) = (&AtomicBool::new(false), mpsc::channel());
    sleep_exactly();
    std::thread::scope(|scope| {
        scope.spawn(move || told.recv().map(|calls| delay_syncs(&calls, delays, done)));
        let worker = scope.spawn(move || {
            let calls =
                HeldCalls::of_this_thread(&[libc::SYS_fsync, libc::SYS_fdatasync, libc::SYS_pwrite64]);
            tell.send(calls.expect("slow disks need seccomp of Linux 5.5")).expect("the disks wait for it");
            work(delays)
        });
        let result = worker.join();
        done.store(true, Ordering::Relaxed);
        result.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

fn delay_syncs(calls: &HeldCalls, delays: &Delays, done: &AtomicBool) {
    let mut held: VecDeque<(Instant, Call)> = VecDeque::new();
    while !done.load(Ordering::Relaxed) {
        let timeout = held.front().map(|(due, _)| due.saturating_duration_since(Instant::now()));
        if let Some(call) = calls.next(timeout.unwrap_or(Duration::from_millis(20))) {
            let due = Instant::now() + delays.stretched(delays.place().sync_ms);
            match waits_for_the_disk(&call) {
                true => held.push_back((due, call)),
                false => calls.resume(&call),
            }
        }
        let due = held.iter().take_while(|(due, _)| *due <= Instant::now()).count();
        held.drain(..due).for_each(|(_, call)| calls.resume(&call));
    }
}

/// Whether `call` is a sync, or a write to a file with `O_DSYNC`. The thread that fills new segments of the log with
/// zeros is exempt, because a cluster that has run for a while recycles its segments.
fn waits_for_the_disk(call: &Call) -> bool {
    let about = |file: &str| fs::read_to_string(format!("/proc/{}/{file}", call.thread)).unwrap_or_default();
    let is_durable_file = || {
        let info = about(&format!("fdinfo/{}", call.first_argument as i32));
        let flags =
            info.lines().find_map(|line| i32::from_str_radix(line.strip_prefix("flags:")?.trim(), 8).ok());
        flags.is_some_and(|flags| flags & libc::O_DSYNC != 0)
    };
    (call.number != libc::SYS_pwrite64 || is_durable_file()) && about("comm").trim() != "raft-log-helper"
}
