//! Latency and throughput across a distance, as multiples of what the network and the disks need.

use std::time::Duration;

use cluster::{PATIENCE, millis, number_of};

use crate::load::{Load, Outcome};
use crate::place::{Delays, Place, with_delays};
use crate::protocol::Protocol;
use crate::systems::System;
use crate::{honesty, modules, picture, print_table, quantile, relay, rows_of, zones};

const PLACES: [Place; 2] = [Place::new(1.0, 1.0), Place::new(0.5, 2.0)];
const PER_SECOND: f64 = 10_000.0;

const POOL: Load = Load {
    per_second: Some(PER_SECOND),
    connections: 200,
    depth: 1,
    write_percent: 100,
    value_bytes: 16,
    keys: 100_000,
};

/// One row of the table of latencies. It shows the `GET`s, if there are any.
struct Row {
    label: &'static str,
    load: Load,
    lease: bool,
}

const ROWS: [Row; 6] = [
    Row {
        label: "`SET`, one at a time",
        load: Load { per_second: None, connections: 1, ..POOL },
        lease: false,
    },
    Row { label: "`SET` from a pool", load: POOL, lease: false },
    Row {
        label: "`SET` on one shared connection",
        load: Load { connections: 1, depth: 200, ..POOL },
        lease: false,
    },
    Row { label: "`GET`, no writes", load: Load { write_percent: 0, ..POOL }, lease: false },
    Row { label: "`GET` beside 10 % `SET`s", load: Load { write_percent: 10, ..POOL }, lease: false },
    Row { label: "the same with a lease", load: Load { write_percent: 10, ..POOL }, lease: true },
];

/// The closed loops: connections, commands under way on each, and the bytes of a value.
const BULK: [(&str, usize, usize, usize); 5] = [
    ("16 B, 50 connections", 50, 1, 16),
    ("16 B, 50 pipelines of 16", 50, 16, 16),
    ("16 B, one connection, 4,000 under way", 1, 4000, 16),
    ("4 KB, 200 connections", 200, 1, 4096),
    ("4 KB, one connection, 200 under way", 1, 200, 4096),
];

/// The median and the 99th percentile, in floors.
#[derive(Clone, Copy)]
pub enum Latency {
    Floors { p50: f64, p99: f64 },
    FallsBehind,
    NoSuchThing,
}

impl Latency {
    fn cell(self) -> String {
        match self {
            Latency::Floors { p50, p99 } => format!("{p50:.2} ({p99:.2})"),
            Latency::FallsBehind => "falls behind".to_owned(),
            Latency::NoSuchThing => String::new(),
        }
    }
}

fn stretch(default: u64) -> u32 {
    number_of("STRETCH", default) as u32
}

/// Runs `load` at its stretched rate, and checks each reply against its floor.
fn run(
    system: &System,
    delays: &Delays,
    load: Load,
    lease: bool,
    time: Duration,
    patience: Duration,
) -> Outcome {
    let (port, protocol) = system.entrance();
    let per_second = load.per_second.map(|rate| rate / f64::from(delays.stretch));
    let outcome = Load { per_second, ..load }.run(port, protocol, time, patience);
    let reads_ask_peers = !lease && !matches!(system, System::Always(..));
    let early = honesty::early_replies(&outcome, delays, reads_ask_peers);
    assert!(early == 0, "{early} replies came sooner than the network and the disks allow");
    outcome
}

fn latency_of(system: &System, delays: &Delays, row: &Row, time: Duration, patience: Duration) -> Latency {
    if !system.use_lease(row.lease) {
        return Latency::NoSuchThing;
    }
    let Outcome { answers, counted, kept_up: true } =
        run(system, delays, row.load, row.lease, time, patience)
    else {
        return Latency::FallsBehind;
    };
    let (place, writes) = (delays.place(), row.load.write_percent == 100);
    let floor_ms = if writes { place.write_floor_ms() } else { place.trip_ms };
    let shown = answers.iter().filter(|answer| answer.writes == writes && counted.contains(&answer.due));
    let floors: Vec<f64> =
        shown.map(|answer| delays.scaled_back_ms(answer.at - answer.due) / floor_ms).collect();
    let [p50, p99] = [0.5, 0.99].map(|share| quantile(floors.iter().copied(), share));
    Latency::Floors { p50, p99 }
}

/// All rows at all places, of the system that `start` makes.
fn latencies(start: impl FnOnce(&Delays) -> System + Send) -> [Vec<Latency>; 2] {
    with_delays(stretch(20), |delays| {
        // Systems adapt to the first round trips that they measure.
        delays.move_to(Place { sync_ms: 0.0, ..PLACES[0] });
        let system = start(delays);
        PLACES.map(|place| {
            delays.move_to(place);
            ROWS.iter().map(|row| latency_of(&system, delays, row, millis(2500), millis(1000))).collect()
        })
    })
}

pub fn latency() {
    let of_module =
        |module: crate::Module| (module.name, latencies(|delays| System::module(&module.file, delays)));
    let mut columns: Vec<_> = modules().into_iter().map(of_module).collect();
    if number_of("OTHERS", 1) != 0 {
        columns.push(("etcd".to_owned(), latencies(System::etcd)));
        for (name, protocol) in [("WAIT", Protocol::RespWithWait), ("WAITAOF", Protocol::RespWithWaitAof)] {
            let start = |delays: &Delays| System::always(protocol, |port| relay::port_to(port, delays));
            columns.push((format!("Redis with `{name}`"), latencies(start)));
        }
    }
    let (names, labels): (Vec<String>, _) =
        (columns.iter().map(|(name, _)| name.clone()).collect(), ROWS.map(|row| row.label));
    let mut panels = Vec::new();
    for (at, place) in PLACES.iter().enumerate() {
        let figures: Vec<Vec<Latency>> = columns.iter().map(|(_, places)| places[at].clone()).collect();
        let cells: Vec<Vec<String>> =
            figures.iter().map(|column| column.iter().map(|it| it.cell()).collect()).collect();
        println!("With a {}:\n", place.title());
        print_table(&names, rows_of(labels, &cells));
        panels.push((place.title(), figures));
    }
    picture::save("latency.svg", &picture::latency(&names, &labels, &panels));
}

/// The rate of a closed loop of `SET`s, and its share of the bound: the commands under way, once in each floor.
fn bulk_cell(system: &System, delays: &Delays, load: Load) -> String {
    let Outcome { answers, counted, .. } = run(system, delays, load, false, millis(3000), millis(1000));
    let count = answers.iter().filter(|answer| counted.contains(&answer.at)).count();
    let per_ms = count as f64 / delays.scaled_back_ms(counted.end - counted.start);
    let share = per_ms * delays.place().write_floor_ms() / (load.connections * load.depth) as f64;
    format!("{share:.2} ({per_ms:.0} k/s)")
}

pub fn bulk() {
    let loads = BULK.map(|(_, connections, depth, value_bytes)| Load {
        per_second: None,
        connections,
        depth,
        value_bytes,
        keys: 500,
        ..POOL
    });
    let column = |module: &crate::Module| {
        with_delays(stretch(50), |delays| {
            let system = System::module(&module.file, delays);
            delays.move_to(PLACES[0]);
            loads.map(|load| bulk_cell(&system, delays, load)).to_vec()
        })
    };
    let columns: Vec<Vec<String>> = modules().iter().map(column).collect();
    let names: Vec<String> = modules().into_iter().map(|module| module.name).collect();
    print_table(&names, rows_of(BULK.map(|row| row.0), &columns));
}

/// Runs each row briefly. It fails on a reply that is early, stale or an error, never on one that is late.
pub fn smoke() {
    with_delays(50, |delays| {
        let system = System::module(&cluster::module_library(), delays);
        delays.move_to(Place::new(0.4, 0.4));
        for row in &ROWS {
            system.use_lease(row.lease);
            let outcome = run(&system, delays, row.load, row.lease, millis(200), PATIENCE);
            assert!(outcome.kept_up && !outcome.answers.is_empty(), "{}: no answer", row.label);
        }
        honesty::watch_one_key(&system, delays, 5);
    });
    zones::smoke();
}
