//! Times the turns of the main thread, and once a second passes all meters on: to the other members, the server's
//! `LATENCY`, and the log. `introspection/status/latency/` has the rules.

use crate::redis::clients::Serving;
use crate::redis::sys::api::{self, Ctx};
use redisraft_introspection::status::Overview;
use redisraft_introspection::status::latency::slowlog::SlowLog;
use redisraft_introspection::status::latency::watch::Watch;
use redisraft_introspection::status::latency::window::{SECOND_US, Second, Window};
use redisraft_introspection::status::latency::{MIN_THRESHOLD_US, diagnosis};
use redisraft_machine::network::Segments;
use redisraft_machine::scheduler::{RunQueue, Throttle};
use redisraft_model::bridge::meters::Reading;
use redisraft_model::status::timings::Work;
use redisraft_model::status::{Connection, Role, Status};
use redisraft_model::time::clock;
use std::cell::{Cell, RefCell};
use std::ffi::CStr;
use std::path::Path;
use std::time::UNIX_EPOCH;

/// With a lower `slowlog-log-slower-than`, the module's own `SLOWLOG GET` would appear in the slow log.
const MIN_SLOWLOG_US: u64 = 1000;

/// Reads a numeric setting of the server. A negative value, which turns the slow log off, counts as 0.
fn setting(ctx: &Ctx, name: &str) -> u64 {
    ctx.config_get(name).ok().and_then(|value| value.parse().ok()).unwrap_or(0)
}

#[derive(Default)]
pub struct Latency {
    turn_began_us: Cell<Option<u64>>,
    turn_ended_us: Cell<u64>,
    /// The sum of the squared lengths of this second's turns. A command that arrives during a turn of length d waits
    /// for d / 2 on average.
    turn_squares: Cell<u64>,
    second_began_us: Cell<u64>,
    /// The server's `latency-monitor-threshold`; 0 while its monitor is off.
    monitor_us: Cell<u64>,
    /// The server's `slowlog-log-slower-than`; `None` if it has changed since it was last read.
    slow_log_us: Cell<Option<u64>>,
    /// The last readings of the meters of commits, syncs, turns and forks.
    seen: RefCell<[Reading; 4]>,
    run_queue: RefCell<RunQueue>,
    throttle: RefCell<Throttle>,
    segments: RefCell<Segments>,
    slow_log: RefCell<SlowLog>,
    window: RefCell<Window>,
    watch: RefCell<Watch>,
}

impl Latency {
    /// `has_begun`: commands have run since the last turn ended, as with I/O threads, so the server has not slept.
    pub fn begin_turn(&self, ctx: &Ctx, serving: &Serving, has_begun: bool) {
        if serving.gateway.is_some() {
            return;
        }
        let began_us = if has_begun { self.turn_ended_us.get() } else { clock::now_us() };
        self.turn_began_us.set(Some(began_us));
        // A second ends between two turns, so that a fork or a command is counted in the same second as its turn.
        if began_us >= self.second_began_us.get() + SECOND_US {
            self.end_second(ctx, serving, began_us);
        }
    }

    pub fn end_turn(&self, serving: &Serving, now_us: u64) {
        self.turn_ended_us.set(now_us);
        if let Some(began_us) = self.turn_began_us.take() {
            let turn_us = now_us.saturating_sub(began_us);
            serving.bridge.meters.turn.record(turn_us);
            self.turn_squares.set(self.turn_squares.get().saturating_add(turn_us.saturating_mul(turn_us)));
        }
    }

    pub fn settings_changed(&self, ctx: &Ctx, names: &[&CStr]) {
        if names.contains(&c"latency-monitor-threshold") {
            self.read_monitor_threshold(ctx);
        }
        // A `CONFIG GET` would appear in a slow log that takes all commands, so it waits until a turn is slow. Valkey
        // has a second name for this setting.
        if names.iter().any(|name| name.to_bytes().ends_with(b"slower-than")) {
            self.slow_log_us.set(None);
        }
    }

    pub fn read_settings(&self, ctx: &Ctx) {
        self.read_monitor_threshold(ctx);
        self.slow_log_threshold_us(ctx);
    }

    fn read_monitor_threshold(&self, ctx: &Ctx) {
        self.monitor_us.set(setting(ctx, "latency-monitor-threshold").saturating_mul(1000));
    }

    fn slow_log_threshold_us(&self, ctx: &Ctx) -> u64 {
        let threshold_us = self.slow_log_us.get().unwrap_or_else(|| setting(ctx, "slowlog-log-slower-than"));
        self.slow_log_us.set(Some(threshold_us));
        threshold_us
    }

    #[cold]
    fn end_second(&self, ctx: &Ctx, serving: &Serving, now_us: u64) {
        let (status, threshold_us) = (serving.bridge.status(), self.monitor_us.get().max(MIN_THRESHOLD_US));
        let length_us = now_us - self.second_began_us.replace(now_us);
        let mut second = self.read_meters(serving, &status, now_us, length_us);
        if status.members.is_empty() {
            return;
        }
        second.slow_work = second.longest_turn_us.filter(|turn_us| *turn_us >= threshold_us).map(|turn_us| {
            // Read the slow log after a fork too, or its `BGSAVE` would be blamed for the next slow turn.
            match self.slow_command(ctx, serving, turn_us, length_us) {
                _ if second.fork.longest_us >= turn_us / 2 => Work::Fork,
                command => command.map_or(Work::Unknown, Work::Command),
            }
        });
        self.feed_monitor(&second);
        let mut window = self.window.borrow_mut();
        window.add(second);
        serving.bridge.findings.set_timings(window.timings(threshold_us));
        let findings = diagnosis::findings(&Overview::of(&status));
        for (level, line) in self.watch.borrow_mut().look(&status, &findings, now_us) {
            log::log!(level, "{line}");
        }
    }

    fn read_meters(&self, serving: &Serving, status: &Status, end_us: u64, length_us: u64) -> Second {
        let (meters, mut seen) = (&serving.bridge.meters, self.seen.borrow_mut());
        let [commits, syncs, turns, forks] = &mut *seen;
        let peers = status.members.iter().filter(|it| it.connection == Connection::Connected && !it.failed);
        let files = |path: &Path| std::fs::read_to_string(path).ok();
        let (sent_segments, resent_segments) = self.segments.borrow_mut().take(&files).unwrap_or_default();
        // A commit that does not end would otherwise leave no trace.
        let waited_us = serving.bridge.waiting.since_us().map(|since_us| end_us.saturating_sub(since_us));
        let waited_us = waited_us.filter(|waited_us| *waited_us >= length_us && serving.gate.leads());
        let commit = meters.commit.take(commits);
        Second {
            end_us,
            leads: status.role == Role::Leader,
            commit: waited_us.filter(|_| commit.count == 0).map_or(commit, Reading::of_one),
            disk: meters.disk.take(syncs),
            fork: meters.fork.take(forks),
            cpu: self.run_queue.borrow_mut().take().unwrap_or_default(),
            throttle_us: self.throttle.borrow_mut().take_us(&files),
            sent_segments,
            resent_segments,
            longest_turn_us: Some(meters.turn.take(turns).longest_us),
            queue_us: self.turn_squares.take() / (2 * length_us),
            slow_work: None,
            round_trips_us: peers.filter_map(|peer| Some((peer.id, peer.rtt_us?))).collect(),
        }
    }

    /// Looks in the slow log of the last `period_us` for the command that made a turn take `turn_us`.
    fn slow_command(&self, ctx: &Ctx, serving: &Serving, turn_us: u64, period_us: u64) -> Option<String> {
        let is_command = |name: &str| serving.table.borrow().has(name);
        if self.slow_log_threshold_us(ctx) < MIN_SLOWLOG_US || !is_command("slowlog") {
            return None;
        }
        let since = UNIX_EPOCH.elapsed().ok()?.as_secs().saturating_sub(period_us.div_ceil(SECOND_US));
        let reply = ctx.call(&["SLOWLOG", "GET", "32"]).ok()?.to_reply();
        self.slow_log.borrow_mut().explain(&reply, since, turn_us, is_command)
    }

    /// Reports slow commits, syncs and round trips to the server's `LATENCY` monitor. The server reports commands and
    /// forks itself.
    fn feed_monitor(&self, second: &Second) {
        let round_trip_us = second.round_trips_us.iter().map(|(_, time_us)| *time_us).max().unwrap_or(0);
        for (event, time_us) in [
            (c"raft-commit", second.commit.longest_us),
            (c"raft-disk-sync", second.disk.longest_us),
            (c"raft-round-trip", round_trip_us),
        ] {
            if (1..=time_us).contains(&self.monitor_us.get()) {
                api::add_latency_sample(event, time_us / 1000);
            }
        }
    }
}
