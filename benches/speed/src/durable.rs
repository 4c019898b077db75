//! Durable writes on loopback and one real disk, beside the fastest durable way of a stock Redis: `appendfsync always` on
//! a master and two replicas, with `WAIT 1 0` in the same packet as the `SET`s.
//!
//! Each round starts every system anew, so the figures include what a new log costs. The systems take turns, and each
//! figure is the median of `ROUNDS` rounds. The bytes on the disk are those of the whole device.

use std::os::unix::fs::MetadataExt;
use std::process::Command;
use std::time::Duration;

use cluster::{Cluster, Options, PATIENCE, millis, number_of};

use crate::load::{Load, Outcome};
use crate::protocol::Protocol;
use crate::systems::System;
use crate::{Module, modules, print_table, quantile};

/// The closed loops: connections, commands under way on each, and the bytes of a value.
const LOADS: [(&str, usize, usize, usize); 6] = [
    ("16 B, 1 client", 1, 1, 16),
    ("16 B, 50 clients", 50, 1, 16),
    ("16 B, 200 clients", 200, 1, 16),
    ("16 B, 50 pipelines of 16", 50, 16, 16),
    ("100 kB, 8 clients", 8, 1, 100_000),
    ("1 MB, 1 client", 1, 1, 1_000_000),
];
const MOST_KEYS: usize = 100_000;
/// Fewer keys are written if their values would take more than this.
const DATASET_BYTES: usize = 50_000_000;
const SECTOR_BYTES: f64 = 512.0;

/// The columns: a title, and the digits after the point.
const FIGURES: [(&str, usize); 5] = [
    ("`SET`s a second", 0),
    ("MB a second", 2),
    ("p50, ms", 2),
    ("p99, ms", 2),
    ("kB on the disk for a `SET`", 2),
];

/// The bytes that the device of `TMPDIR` has taken, with those that wait in the page cache. NaN if it has no counters.
fn device_bytes() -> f64 {
    let directory = std::env::temp_dir();
    assert!(Command::new("sync").arg("-f").arg(&directory).status().expect("sync starts").success());
    let device = directory.metadata().expect("TMPDIR exists").dev();
    let path = format!("/sys/dev/block/{}:{}/stat", libc::major(device), libc::minor(device));
    let counters = std::fs::read_to_string(path).unwrap_or_default();
    counters.split_whitespace().nth(6).and_then(|sectors| sectors.parse().ok()).unwrap_or(f64::NAN)
        * SECTOR_BYTES
}

/// The [`FIGURES`] of each of the [`LOADS`].
fn run_loads((port, protocol): (u16, Protocol), time: Duration) -> [[f64; 5]; 6] {
    LOADS.map(|(label, connections, depth, value_bytes)| {
        let keys = MOST_KEYS.min(DATASET_BYTES / value_bytes) as u64;
        let load = Load { per_second: None, connections, depth, write_percent: 100, value_bytes, keys };
        let before = device_bytes();
        let Outcome { answers, counted, kept_up } = load.run(port, protocol, time, PATIENCE);
        assert!(kept_up, "{label}: no answer");
        let disk_kb = (device_bytes() - before) / answers.len() as f64 / 1e3;
        let count = answers.iter().filter(|answer| counted.contains(&answer.at)).count();
        let per_second = count as f64 / (counted.end - counted.start).as_secs_f64();
        let times_ms = || answers.iter().map(|answer| (answer.at - answer.sent).as_secs_f64() * 1e3);
        let [p50, p99] = [0.5, 0.99].map(|share| quantile(times_ms(), share));
        [per_second, per_second * value_bytes as f64 / 1e6, p50, p99, disk_kb]
    })
}

/// One round of each module, and then of the rival.
fn round(modules: &[Module], time: Duration) -> Vec<[[f64; 5]; 6]> {
    let of_module = |module: &Module| {
        // Large values on shared cores must not cause an election.
        let module_arguments = vec!["election-timeout=3000".to_owned()];
        let library = Some(module.file.clone());
        let mut cluster = Cluster::start_with(&Options { library, module_arguments, ..Options::default() });
        let leader = cluster.leader();
        run_loads((cluster.port(leader), Protocol::Resp), time)
    };
    let mut figures: Vec<_> = modules.iter().map(of_module).collect();
    let rival = System::always(Protocol::RespWithWait, |port| port);
    figures.push(run_loads(rival.entrance(), time));
    figures
}

pub fn measure() {
    let (modules, time) = (modules(), millis(number_of("MILLISECONDS", 3000)));
    let rounds: Vec<_> = (0..number_of("ROUNDS", 3).max(1)).map(|_| round(&modules, time)).collect();
    let cell = |load: usize, figure: usize| {
        let median = |system: usize| quantile(rounds.iter().map(|round| round[system][load][figure]), 0.5);
        let texts = (0..=modules.len()).map(|system| format!("{:.*}", FIGURES[figure].1, median(system)));
        texts.collect::<Vec<_>>().join(" / ")
    };
    let row = |load: usize| {
        let cells = (0..FIGURES.len()).map(|figure| cell(load, figure));
        std::iter::once(LOADS[load].0.to_owned()).chain(cells).collect()
    };
    let names: Vec<&str> = modules.iter().map(|module| &*module.name).collect();
    println!("Each cell has *{} / Redis with `WAIT`*.\n", names.join(" / "));
    print_table(&FIGURES.map(|(title, _)| title.to_owned()), (0..LOADS.len()).map(row));
}
