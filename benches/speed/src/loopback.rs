//! Three nodes beside plain servers on loopback and one real disk: `redis-benchmark` with values of 16 bytes.
//!
//! The systems take turns, and each figure is the median of `ROUNDS` rounds. Where each node has a machine of its own,
//! the leader's main thread is the limit, so its CPU time is shown as well.

use std::collections::BTreeMap;
use std::process::Command;

use cluster::{Cluster, Options, PATIENCE, Server, Setup, number_of, wait_for};

use crate::{Module, modules, picture, print_table, quantile};

/// How clients ask.
#[derive(Clone, Copy)]
struct Shape {
    label: &'static str,
    clients: u32,
    pipeline: u32,
    /// `SET`s of one round, which takes about half a second. A round has twice as many `GET`s.
    sets: u64,
}

const SHAPES: [Shape; 4] = [
    Shape { label: "1 client", clients: 1, pipeline: 1, sets: 2_000 },
    Shape { label: "50 clients", clients: 50, pipeline: 1, sets: 16_000 },
    Shape { label: "200 clients", clients: 200, pipeline: 1, sets: 20_000 },
    Shape { label: "50 pipelines of 16", clients: 50, pipeline: 16, sets: 160_000 },
];
const KEYS: u64 = 100_000;

enum System {
    Plain(Vec<Server>),
    /// Clients ask the leader, or a follower that forwards.
    Nodes {
        cluster: Box<Cluster>,
        forwarded: bool,
    },
}

/// One run of `redis-benchmark`.
#[derive(Clone, Copy)]
struct Sample {
    per_second: f64,
    p50_ms: f64,
    p99_ms: f64,
    /// CPU time per command: of the main thread and the raft thread of the server that is asked, and of all servers.
    main_us: f64,
    raft_us: f64,
    all_us: f64,
    /// Of the largest server.
    resident_mb: f64,
}

impl System {
    /// A master with so many asynchronous replicas, none of which persists anything.
    fn plain(replicas: usize) -> System {
        let start = |line: &str| Server::start(Setup::plain().server_arguments(&format!("--save  {line}")));
        let mut servers = vec![start("--repl-diskless-sync-delay 0")];
        for _ in 0..replicas {
            let replica = start(&format!("--replicaof 127.0.0.1 {}", servers[0].port()));
            wait_for("the replica to be in sync", PATIENCE, || replica.field("master_link_status") == "up");
            servers.push(replica);
        }
        System::Plain(servers)
    }

    fn nodes(module: &Module, setting: Option<&str>) -> System {
        let (library, module_arguments) =
            (Some(module.file.clone()), setting.map(str::to_owned).into_iter().collect());
        let cluster =
            Box::new(Cluster::start_with(&Options { library, module_arguments, ..Options::default() }));
        System::Nodes { cluster, forwarded: setting == Some("follower-proxy=yes") }
    }

    /// Its servers, and which of them clients ask.
    fn servers(&mut self) -> (Vec<&Server>, usize) {
        match self {
            System::Plain(servers) => (servers.iter().collect(), 0),
            System::Nodes { cluster, forwarded } => {
                let asked = if *forwarded { cluster.follower() } else { cluster.leader() };
                ((0..cluster.size()).map(|node| cluster.server_at(node)).collect(), asked)
            }
        }
    }

    fn sample(&mut self, command: &str, shape: Shape, count: u64) -> Sample {
        let (servers, asked) = self.servers();
        let threads =
            || servers.iter().map(|server| server.threads_us()).collect::<Vec<BTreeMap<String, u64>>>();
        let (port, Shape { clients, pipeline, .. }, before) = (servers[asked].port(), shape, threads());
        let line = format!(
            "-h 127.0.0.1 -p {port} -t {command} -d 16 -r {KEYS} --csv -c {clients} -P {pipeline} -n {count}"
        );
        let output =
            Command::new("redis-benchmark").args(line.split(' ')).output().expect("redis-benchmark starts");
        let (text, after) = (String::from_utf8_lossy(&output.stdout), threads());
        let Some(result) = text.lines().find(|line| line.starts_with(&format!("\"{command}\""))) else {
            panic!("redis-benchmark has no result: {output:?}");
        };
        // "test","rps","avg_latency_ms","min_latency_ms","p50_latency_ms","p95_latency_ms","p99_latency_ms","max.."
        let fields: Vec<f64> =
            result.split(',').map(|field| field.trim_matches('"').parse().unwrap_or(0.0)).collect();
        let spent = |server: usize, thread: &str| {
            let [before, after] =
                [&before, &after].map(|times| times[server].get(thread).copied().unwrap_or(0));
            after.saturating_sub(before) as f64 / count as f64
        };
        let all =
            after.iter().enumerate().flat_map(|(server, times)| times.keys().map(move |name| (server, name)));
        Sample {
            per_second: fields[1],
            p50_ms: fields[4],
            p99_ms: fields[6],
            main_us: spent(asked, "main"),
            raft_us: spent(asked, "raft"),
            all_us: all.map(|(server, thread)| spent(server, thread)).sum(),
            resident_mb: servers.iter().map(|server| server.resident_bytes()).max().unwrap_or(0) as f64 / 1e6,
        }
    }
}

/// The median of each figure by itself: a run of median throughput can still be an outlier in its CPU time.
fn median(samples: &[Sample]) -> Sample {
    let of = |figure: fn(&Sample) -> f64| quantile(samples.iter().map(figure), 0.5);
    Sample {
        per_second: of(|it| it.per_second),
        p50_ms: of(|it| it.p50_ms),
        p99_ms: of(|it| it.p99_ms),
        main_us: of(|it| it.main_us),
        raft_us: of(|it| it.raft_us),
        all_us: of(|it| it.all_us),
        resident_mb: of(|it| it.resident_mb),
    }
}

/// The medians of one command in one shape.
struct Row {
    label: String,
    /// The modules, then the reference.
    compared: Vec<Sample>,
    /// Each module with each of [`VARIANTS`].
    varied: Vec<Sample>,
}

const VARIANTS: [(&str, &str); 2] =
    [("log-fsync=no", "`raft.log-fsync no`"), ("follower-proxy=yes", "through a follower")];

fn rows(modules: &[Module]) -> Vec<Row> {
    let mut systems: Vec<System> = modules.iter().map(|module| System::nodes(module, None)).collect();
    for (setting, _) in VARIANTS {
        systems.extend(modules.iter().map(|module| System::nodes(module, Some(setting))));
    }
    let mut references = [("SET", 1, System::plain(2)), ("GET", 2, System::plain(0))];
    // No round should pay for creating the keys.
    for system in systems.iter_mut().chain(references.iter_mut().map(|(_, _, system)| system)) {
        system.sample("SET", SHAPES[3], 2 * KEYS);
    }
    let mut rows = Vec::new();
    for (command, factor, reference) in &mut references {
        for shape in SHAPES {
            let mut turns: Vec<(&mut System, Vec<Sample>)> =
                systems.iter_mut().map(|it| (it, Vec::new())).collect();
            turns.insert(modules.len(), (reference, Vec::new()));
            for round in 0..number_of("ROUNDS", 3).max(1) {
                let measured = if round == 0 { turns.len() } else { modules.len() + 1 };
                for (system, samples) in &mut turns[..measured] {
                    samples.push(system.sample(command, shape, shape.sets * *factor));
                }
            }
            let mut compared: Vec<Sample> = turns.iter().map(|(_, samples)| median(samples)).collect();
            let varied = compared.split_off(modules.len() + 1);
            rows.push(Row { label: format!("`{command}`, {}", shape.label), compared, varied });
        }
    }
    rows
}

fn joined(samples: &[Sample], figure: impl Fn(&Sample) -> String) -> String {
    samples.iter().map(figure).collect::<Vec<_>>().join(" / ")
}

fn thousands(sample: &Sample) -> String {
    format!("{:.1}", sample.per_second / 1e3)
}

pub fn measure() {
    let modules = modules();
    let (rows, count) = (rows(&modules), modules.len());
    let names = modules.iter().map(|module| &*module.name).collect::<Vec<_>>().join(" / ");
    let table = |head: &[&str], cells: &dyn Fn(&Row) -> Vec<String>| {
        let head: Vec<String> = head.iter().map(|title| title.to_string()).collect();
        print_table(&head, rows.iter().map(|row| [vec![row.label.clone()], cells(row)].concat()));
    };
    println!("Each cell has *{names} / reference*.\n");
    table(&["thousand a second", "p50, ms", "p99, ms", "MB per node"], &|Row { compared, .. }| {
        let [p50, p99] = [|it: &Sample| it.p50_ms, |it: &Sample| it.p99_ms]
            .map(|ms| joined(compared, |it| format!("{:.2}", ms(it))));
        vec![joined(compared, thousands), p50, p99, joined(compared, |it| format!("{:.0}", it.resident_mb))]
    });
    println!("CPU microseconds per command:\n");
    table(&["the leader's main thread", "its raft thread", "all servers"], &|Row { compared, .. }| {
        let main = joined(compared, |it| format!("{:.2}", it.main_us));
        let raft = joined(&compared[..count], |it| format!("{:.1}", it.raft_us));
        vec![main, raft, joined(compared, |it| format!("{:.1}", it.all_us))]
    });
    println!("Thousand commands a second with other settings, in one round:\n");
    table(&VARIANTS.map(|(_, title)| title), &|row| {
        row.varied.chunks(count).map(|it| joined(it, thousands)).collect()
    });
    let bar = |row: &Row| (row.label.clone(), row.compared[0].per_second, row.compared[count].per_second);
    picture::save("throughput.svg", &picture::throughput(&rows.iter().map(bar).collect::<Vec<_>>()));
}
