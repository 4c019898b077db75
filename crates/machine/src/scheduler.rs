//! How long the server's main thread waits for a CPU, according to the kernel's statistics. An overloaded host shows
//! in the thread's own waits, and a container at its CPU limit in the counters of its control group.

use crate::memory::{Files, control_groups, number_after};
use procfs::FromRead;
use procfs::process::Schedstat;
use redisraft_model::bridge::meters::Reading;

#[derive(Default)]
pub struct RunQueue {
    /// The total wait in nanoseconds, and how often the thread was given a CPU.
    seen: Option<(u64, u64)>,
}

impl RunQueue {
    /// The waits since the last call. The kernel reports only totals, so the mean is used as the longest wait. Returns
    /// `None` on a kernel without these statistics.
    pub fn take(&mut self) -> Option<Reading> {
        let Schedstat { run_delay: wait_ns, pcount: count, .. } =
            Schedstat::from_file("/proc/self/schedstat").ok()?;
        let (former_ns, former_count) = self.seen.replace((wait_ns, count))?;
        let (total_us, count) = (wait_ns.checked_sub(former_ns)? / 1000, count.checked_sub(former_count)?);
        Some(Reading { count, total_us, longest_us: total_us.checked_div(count)? })
    }
}

/// For each version of control groups: the controller, its mount, the name of the counter of stopped time, and that
/// counter's units per microsecond.
const HIERARCHIES: [(&str, &str, &str, u64); 2] =
    [("cpu", "/sys/fs/cgroup/cpu", "throttled_time", 1000), ("", "/sys/fs/cgroup", "throttled_usec", 1)];

/// The stops by the CPU limits of the process's control group, and of those above it.
#[derive(Default)]
pub struct Throttle {
    /// The number of stops, and their total length in microseconds.
    seen: Option<(u64, u64)>,
}

impl Throttle {
    /// The mean length of the stops since the last call, or 0 if there was none.
    pub fn take_us(&mut self, files: Files) -> Option<u64> {
        let of_hierarchy = |(controller, mount, counter, units): (&str, &'static str, &'static str, u64)| {
            control_groups(files, controller, mount).filter_map(move |group| {
                let counts = files(&group.join("cpu.stat"))?;
                Some((number_after(&counts, "nr_throttled")?, number_after(&counts, counter)? / units))
            })
        };
        let add =
            |sum: (u64, u64), more: (u64, u64)| (sum.0.saturating_add(more.0), sum.1.saturating_add(more.1));
        let (stops, total_us) = HIERARCHIES.into_iter().flat_map(of_hierarchy).reduce(add)?;
        let (former_stops, former_us) = self.seen.replace((stops, total_us))?;
        Some(total_us.checked_sub(former_us)?.checked_div(stops.checked_sub(former_stops)?).unwrap_or(0))
    }
}
