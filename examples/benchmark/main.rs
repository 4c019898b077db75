//! Compares the module with plain servers in one run on one machine: `redis-benchmark`, 16-byte values, medians of
//! five.
//!
//! Run by `scripts/benchmark.sh`. Prints two tables in Markdown. Beside the throughput of each row stand the CPU time of
//! all server processes per operation and the memory per node; the second table has that time for each thread. Where each
//! node has a machine of its own, the main thread of the leader is the limit. `QUICK=1` runs a tenth of the operations, once.
//! `PICTURE` names an SVG file to draw the ratios into.

mod picture;

use std::collections::BTreeMap;
use std::process::Command;

use cluster::{parse_info, wait_for, Cluster, Options, Server, Setup};

/// One column of the benchmark: how clients ask.
#[derive(Clone, Copy)]
struct Shape {
    clients: u32,
    pipeline: u32,
    operations: u64,
}

const SHAPES: [Shape; 4] = [
    Shape { clients: 1, pipeline: 1, operations: 4_000 },
    Shape { clients: 50, pipeline: 1, operations: 60_000 },
    Shape { clients: 200, pipeline: 1, operations: 60_000 },
    Shape { clients: 50, pipeline: 16, operations: 500_000 },
];
const COMMANDS: [&str; 2] = ["set", "get"];
const KEYS: &str = "100000";
const VALUE_BYTES: &str = "16";
/// The positions of the two references and of the default cluster in [`systems`].
const PLAIN: usize = 0;
const WITH_REPLICAS: usize = 2;
const OURS: usize = 3;

/// What is measured.
enum System {
    Plain(Vec<Server>),
    Ours(Box<Cluster>),
    /// The same, but clients know a follower only, which forwards.
    Forwarding(Box<Cluster>),
}

impl System {
    /// The port that clients ask.
    fn port(&mut self) -> u16 {
        match self {
            Self::Plain(servers) => servers[0].port(),
            Self::Ours(cluster) => {
                let leader = cluster.leader();
                cluster.port(leader)
            }
            Self::Forwarding(cluster) => {
                let follower = cluster.follower();
                cluster.port(follower)
            }
        }
    }

    /// Which of its servers clients ask.
    fn asked(&mut self) -> usize {
        match self {
            Self::Plain(_) => 0,
            Self::Ours(cluster) => cluster.leader(),
            Self::Forwarding(cluster) => cluster.follower(),
        }
    }

    fn over_servers<T>(&mut self, mut of: impl FnMut(&Server) -> T) -> Vec<T> {
        match self {
            Self::Plain(servers) => servers.iter().map(of).collect(),
            Self::Ours(cluster) | Self::Forwarding(cluster) => {
                (0..cluster.size()).map(|node| of(cluster.server(node))).collect()
            }
        }
    }
}

/// One run of `redis-benchmark`.
#[derive(Clone, Default)]
struct Sample {
    /// CPU microseconds per operation, by server and thread.
    threads: BTreeMap<(usize, String), f64>,
    per_second: f64,
    p50_ms: f64,
    p99_ms: f64,
    cpu_us: f64,
    resident_mb: f64,
}

fn plain(arguments: &str) -> Server {
    let mut setup = Setup::plain();
    setup.arguments.extend(["--save".to_owned(), String::new()]);
    Server::start(if arguments.is_empty() { setup } else { setup.server_arguments(arguments) })
}

/// A master with two asynchronous replicas, in sync.
fn with_replicas() -> Vec<Server> {
    let master = plain("--repl-diskless-sync-delay 0");
    let replicaof = format!("--replicaof 127.0.0.1 {}", master.port());
    let servers = vec![plain(&replicaof), plain(&replicaof)];
    for replica in &servers {
        wait_for("the replica to be in sync", cluster::seconds(30), || {
            replica.connect().run("INFO replication").text().contains("master_link_status:up")
        });
    }
    std::iter::once(master).chain(servers).collect()
}

fn systems() -> Vec<(&'static str, System)> {
    let with = |setting: &str| {
        let options = Options { module_arguments: vec![setting.into()], ..Options::default() };
        Box::new(Cluster::start_with(&options))
    };
    vec![
        ("plain server, no persistence", System::Plain(vec![plain("")])),
        (
            "plain server, `appendfsync always`",
            System::Plain(vec![plain("--appendonly yes --appendfsync always")]),
        ),
        ("plain master, two async replicas", System::Plain(with_replicas())),
        ("ours, three nodes, fsync", System::Ours(Box::new(Cluster::start(3)))),
        ("ours, `log-fsync no`", System::Ours(with("log-fsync=no"))),
        ("ours, through a follower", System::Forwarding(with("follower-proxy=yes"))),
    ]
}

fn measure(system: &mut System, command: &str, shape: Shape, operations: u64) -> Sample {
    let port = system.port();
    let cpu_before: u64 = system.over_servers(Server::cpu_us).iter().sum();
    let before = system.over_servers(Server::threads_us);
    let output = Command::new("redis-benchmark")
        .args([
            "-h",
            "127.0.0.1",
            "-p",
            &port.to_string(),
            "-t",
            command,
            "-d",
            VALUE_BYTES,
            "-r",
            KEYS,
            "--csv",
        ])
        .args(["-c", &shape.clients.to_string(), "-P", &shape.pipeline.to_string()])
        .args(["-n", &operations.to_string()])
        .output()
        .expect("redis-benchmark can be started");
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let errors = String::from_utf8_lossy(&output.stderr).into_owned();
    let wanted = format!("\"{}\"", command.to_uppercase());
    let line = text.lines().find(|line| line.starts_with(&wanted));
    let line =
        line.unwrap_or_else(|| panic!("redis-benchmark has no result for {command}:\n{text}\n{errors}"));
    // "test","rps","avg_latency_ms","min_latency_ms","p50_latency_ms","p95_latency_ms","p99_latency_ms","max.."
    let fields: Vec<f64> =
        line.split(',').map(|field| field.trim_matches('"').parse().unwrap_or(0.0)).collect();
    let cpu_after: u64 = system.over_servers(Server::cpu_us).iter().sum();
    let mut threads = BTreeMap::new();
    for (number, (before, after)) in before.iter().zip(system.over_servers(Server::threads_us)).enumerate() {
        for (name, after_us) in after {
            let spent_us = after_us.saturating_sub(before.get(&name).copied().unwrap_or(0));
            threads.insert((number, name), spent_us as f64 / operations as f64);
        }
    }
    let resident = system.over_servers(Server::resident_bytes).into_iter().max().unwrap_or(0);
    Sample {
        threads,
        per_second: fields[1],
        p50_ms: fields[4],
        p99_ms: fields[6],
        cpu_us: cpu_after.saturating_sub(cpu_before) as f64 / operations as f64,
        resident_mb: resident as f64 / 1e6,
    }
}

/// The median of each figure by itself: a run of median throughput can still be an outlier in its CPU time.
fn median(samples: Vec<Sample>) -> Sample {
    let of = |figure: &dyn Fn(&Sample) -> f64| {
        let mut values: Vec<f64> = samples.iter().map(figure).collect();
        values.sort_by(f64::total_cmp);
        values[values.len() / 2]
    };
    let of_thread = |thread| of(&|sample| sample.threads.get(thread).copied().unwrap_or(0.0));
    Sample {
        threads: samples[0].threads.keys().map(|thread| (thread.clone(), of_thread(thread))).collect(),
        per_second: of(&|sample| sample.per_second),
        p50_ms: of(&|sample| sample.p50_ms),
        p99_ms: of(&|sample| sample.p99_ms),
        cpu_us: of(&|sample| sample.cpu_us),
        resident_mb: of(&|sample| sample.resident_mb),
    }
}

fn main() {
    let quick = std::env::var("QUICK").is_ok_and(|value| value == "1");
    let (rounds, divisor) = if quick { (1, 10) } else { (5, 1) };
    let mut systems = systems();
    // No round should pay for creating the keys.
    for (_, system) in &mut systems {
        measure(system, "set", SHAPES[3], SHAPES[3].operations / divisor);
    }
    let (mut by_thread, mut bars) = (Vec::new(), Vec::new());
    println!(
        "| | clients | k/s | p50 ms | p99 ms | CPU us/op, all servers | MB per node | ratio to the reference |\n\
         |---|---|---|---|---|---|---|---|"
    );
    for command in COMMANDS {
        for shape in SHAPES {
            let mut samples = vec![Vec::new(); systems.len()];
            for _ in 0..rounds {
                for (system, samples) in systems.iter_mut().zip(&mut samples) {
                    samples.push(measure(&mut system.1, command, shape, shape.operations / divisor));
                }
            }
            let medians: Vec<Sample> = samples.into_iter().map(median).collect();
            // Writes are compared with the master and its two replicas, reads with the plain server.
            let reference = medians[if command == "set" { WITH_REPLICAS } else { PLAIN }].per_second;
            for ((name, _), sample) in systems.iter().zip(&medians) {
                print_row(command, name, shape, sample, reference);
            }
            let clients = if shape.clients == 1 { "client" } else { "clients" };
            let label = format!("{}, {} {clients}{}", command.to_uppercase(), shape.clients, pipeline(shape));
            bars.push(picture::Bar { label, ours: medians[OURS].per_second, reference });
            by_thread.extend(thread_rows(command, shape, &mut systems, &medians));
        }
    }
    println!(
        "\nReference: SET, the plain master with two replicas; GET, the plain server. Medians of {rounds}.\n\n\
         | | clients | server | main thread, us/op | of a plain server's | of the master's | its other threads, us/op |\n\
         |---|---|---|---|---|---|---|"
    );
    by_thread.iter().for_each(|row| println!("{row}"));
    if let Some(path) = std::env::var_os("PICTURE") {
        let info = systems[PLAIN]
            .1
            .over_servers(|server| parse_info(&server.connect().run("INFO server").text()))
            .remove(0);
        let server = info.get("valkey_version").map_or_else(
            || format!("Redis {}", info["redis_version"]),
            |version| format!("Valkey {version}"),
        );
        std::fs::write(path, picture::svg(&server, &bars)).expect("PICTURE can be written");
    }
}

/// The CPU time per operation of each thread of each node, and each main thread's ratio to the two references.
fn thread_rows(
    command: &str,
    shape: Shape,
    systems: &mut [(&'static str, System)],
    medians: &[Sample],
) -> Vec<String> {
    let main =
        |sample: &Sample, server| sample.threads.get(&(server, "main".to_owned())).copied().unwrap_or(0.0);
    let (plain, master) = (main(&medians[PLAIN], 0), main(&medians[WITH_REPLICAS], 0));
    let mut rows = Vec::new();
    for ((name, system), sample) in systems.iter_mut().zip(medians) {
        let asked = system.asked();
        for server in 0..system.over_servers(|_| ()).len() {
            let others = sample.threads.iter().filter(|((of, thread), _)| *of == server && thread != "main");
            let others: Vec<String> = others
                .filter(|(_, us)| **us >= 0.05)
                .map(|((_, thread), us)| format!("{thread} {us:.1}"))
                .collect();
            rows.push(format!(
                "| {}, {name} | {}{} | {} | {:.2} | {:.2} | {:.2} | {} |",
                command.to_uppercase(),
                shape.clients,
                pipeline(shape),
                if server == asked { "asked" } else { "other" },
                main(sample, server),
                main(sample, server) / plain,
                main(sample, server) / master,
                others.join(", "),
            ));
        }
    }
    rows
}

fn pipeline(shape: Shape) -> String {
    if shape.pipeline > 1 {
        format!(", pipeline {}", shape.pipeline)
    } else {
        String::new()
    }
}

fn print_row(command: &str, name: &str, shape: Shape, sample: &Sample, reference: f64) {
    println!(
        "| {}, {name} | {}{} | {:.1} | {:.2} | {:.2} | {:.1} | {:.0} | {:.2} |",
        command.to_uppercase(),
        shape.clients,
        pipeline(shape),
        sample.per_second / 1e3,
        sample.p50_ms,
        sample.p99_ms,
        sample.cpu_us,
        sample.resident_mb,
        sample.per_second / reference,
    );
}
