//! Measures the leader's CPU time for clients that do not pipeline, on loopback, for each `Way` to reach the leader.
//!
//! The ways are measured in turn, and each figure is the median of `ROUNDS` rounds. `TWEMPROXY` is the path of
//! twemproxy's program, `nutcracker`.

use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};

use cluster::{
    Cluster, Connection, Options, PATIENCE, Server, Setup, Value, encode, free_port, millis, number_of,
    wait_for,
};

use crate::{Module, modules, print_table, quantile};

const GATEWAYS: usize = 10;
/// Each load is a number of clients, and the total number of commands that they send in one round.
const LOADS: [(usize, usize); 3] = [(1, 1_000), (20, 10_000), (200, 40_000)];
const MANY_CLIENTS: usize = 2_000;
const LONG_VALUE_BYTES: usize = 5_000_000;

/// A cluster and its gateways, which all load the same module file.
struct Deployment {
    name: String,
    cluster: Cluster,
    gateways: Vec<Server>,
}

impl Deployment {
    fn start(module: &Module) -> Deployment {
        let library = Some(module.file.clone());
        let module_arguments = ["election-timeout=1000", "follower-proxy=yes"].map(str::to_owned).to_vec();
        let cluster = Cluster::start_with(&Options {
            module_arguments,
            library: library.clone(),
            ..Options::default()
        });
        let seeds: Vec<_> = cluster.ports().iter().map(|port| format!("127.0.0.1:{port}")).collect();
        let module_arguments = Some(vec!["gateway=yes".into(), format!("seeds={}", seeds.join(","))]);
        // Each `Setup` has a port of its own.
        let setup =
            |_| Setup { module: module_arguments.clone(), library: library.clone(), ..Setup::with_module() };
        let gateways: Vec<_> = (0..GATEWAYS).map(setup).map(Server::start).collect();
        let is_ready = |gateway: &Server| gateway.connect().run("RAFT.HEALTH").text() == "ready";
        wait_for("the gateways", PATIENCE, || gateways.iter().all(is_ready));
        Deployment { name: module.name.clone(), cluster, gateways }
    }
}

struct Twemproxy {
    process: Child,
    port: u16,
}

impl Twemproxy {
    fn before(server: &Server) -> Option<Twemproxy> {
        let (program, port) = (std::env::var_os("TWEMPROXY")?, free_port());
        let file = server.directory().join("twemproxy.yml");
        let pool = format!(
            "p:\n  listen: 127.0.0.1:{port}\n  redis: true\n  servers:\n   - {}:1\n",
            server.address()
        );
        std::fs::write(&file, pool).expect("the server's directory is writable");
        let mut command = Command::new(program);
        command.arg("-c").arg(file).args(["-a", "127.0.0.1", "-s", &free_port().to_string()]);
        // Debian's build logs to a directory that only its installed package has.
        command.args(["-o", "/dev/null"]);
        let proxy =
            Twemproxy { process: command.stderr(Stdio::null()).spawn().expect("TWEMPROXY starts"), port };
        wait_for("twemproxy", PATIENCE, || Connection::open(port).is_ok());
        Some(proxy)
    }
}

impl Drop for Twemproxy {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = (self.process.kill(), self.process.wait());
    }
}

/// How clients reach the server that executes their commands.
struct Way {
    name: String,
    /// The clients are divided evenly among these ports.
    ports: Vec<u16>,
    executor: u32,
    proxies: Vec<u32>,
}

fn pid(server: &Server) -> u32 {
    server.pid().expect("it runs").unsigned_abs()
}

/// The CPU time of a process, or of its main thread alone.
fn cpu_us(process: u32, is_main_only: bool) -> f64 {
    let threads = std::fs::read_dir(format!("/proc/{process}/task")).expect("the process runs").flatten();
    let threads = threads.filter(|thread| !is_main_only || thread.file_name() == *process.to_string());
    let times = threads.filter_map(|thread| std::fs::read_to_string(thread.path().join("schedstat")).ok());
    times.filter_map(|line| line.split(' ').next()?.parse::<f64>().ok()).sum::<f64>() / 1e3
}

/// Runs one `redis-benchmark` for each port, all at the same time. Returns the mean of their median latencies.
fn benchmark(ports: &[u16], command: &str, clients: usize, count: usize) -> f64 {
    let (clients, count) = (clients / ports.len(), count / ports.len());
    let start = |port| {
        let line =
            format!("-h 127.0.0.1 -p {port} -t {command} -d 16 -r 100000 --csv -c {clients} -n {count}");
        let mut command = Command::new("redis-benchmark");
        command.args(line.split(' ')).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().expect("it starts")
    };
    let median_ms = |child: Child| {
        let output = String::from_utf8(child.wait_with_output().expect("it ends").stdout).expect("text");
        let column = output
            .lines()
            .last()
            .and_then(|row| row.split(',').nth(4)?.trim_matches('"').parse::<f64>().ok());
        column.unwrap_or_else(|| panic!("redis-benchmark has printed {output}"))
    };
    let running: Vec<Child> = ports.iter().map(start).collect();
    running.into_iter().map(median_ms).sum::<f64>() / ports.len() as f64
}

/// Returns the CPU time per command, in microseconds, of the executor's main thread, of its whole process and of the
/// proxies. The fourth figure is the latency in milliseconds.
fn cost(way: &Way, command: &str, (clients, count): (usize, usize)) -> [f64; 4] {
    let proxies_us = || way.proxies.iter().map(|proxy| cpu_us(*proxy, false)).sum();
    let spent = || [cpu_us(way.executor, true), cpu_us(way.executor, false), proxies_us()];
    let before = spent();
    let latency_ms = benchmark(&way.ports, command, clients, count);
    let (after, each) = (spent(), |us: f64| us.abs() / count as f64);
    [each(after[0] - before[0]), each(after[1] - before[1]), each(after[2] - before[2]), latency_ms]
}

fn ways_of(deployment: &mut Deployment) -> Vec<Way> {
    let (leader, follower) = (deployment.cluster.leader(), deployment.cluster.follower());
    let Deployment { name, cluster, gateways } = deployment;
    let way = |label: &str, proxies: &[Server]| Way {
        name: format!("{name}, {label}"),
        ports: proxies.iter().map(Server::port).collect(),
        executor: pid(cluster.server_at(leader)),
        proxies: proxies.iter().map(pid).collect(),
    };
    vec![
        Way { ports: vec![cluster.port(leader)], ..way("at the leader", &[]) },
        way("a follower", std::slice::from_ref(cluster.server_at(follower))),
        way("a gateway", &gateways[..1]),
        way("ten gateways", gateways),
    ]
}

fn print_costs(ways: &[Way], load: (usize, usize), rounds: u64) {
    let ways: Vec<&Way> = ways.iter().filter(|way| way.ports.len() <= load.0).collect();
    let mut rows: Vec<Vec<String>> = ways.iter().map(|way| vec![way.name.clone()]).collect();
    for command in ["SET", "GET"] {
        let round = |_| ways.iter().map(|way| cost(way, command, load)).collect();
        let samples: Vec<Vec<[f64; 4]>> = (0..rounds).map(round).collect();
        for (at, row) in rows.iter_mut().enumerate() {
            let [main, all, proxy, latency] =
                [0, 1, 2, 3].map(|column| quantile(samples.iter().map(|round| round[at][column]), 0.5));
            let proxy = if ways[at].proxies.is_empty() { String::new() } else { format!("{proxy:.1}") };
            row.extend([format!("{main:.1}"), format!("{all:.1}"), proxy, format!("{latency:.2}")]);
        }
    }
    println!("With {} {}:\n", load.0, if load.0 == 1 { "client" } else { "clients" });
    let head =
        |command| [format!("`{command}`: main thread"), "process".into(), "proxy".into(), "p50, ms".into()];
    print_table(&[head("SET"), head("GET")].concat(), rows);
}

/// Returns the peak number of connections from one gateway to the leader, while `MANY_CLIENTS` clients are busy.
fn connections(deployment: &mut Deployment) -> usize {
    let leader = deployment.cluster.leader();
    let mut operator = deployment.cluster.connect(leader);
    assert!(operator.run("CLIENT KILL TYPE normal").integer() >= 0);
    let ports = [deployment.gateways[0].port()];
    let mut count = || {
        let list = operator.run("CLIENT LIST TYPE normal").text().to_lowercase();
        list.lines()
            .filter(|line| ["cmd=set ", "cmd=get ", "cmd=raft "].iter().any(|it| line.contains(it)))
            .count()
    };
    std::thread::scope(|scope| {
        let loads = ["SET", "GET"]
            .map(|command| scope.spawn(move || benchmark(&ports, command, MANY_CLIENTS / 2, 50_000)));
        let mut most = 0;
        while loads.iter().any(|load| !load.is_finished()) {
            most = most.max(count());
            std::thread::sleep(millis(100));
        }
        most
    })
}

/// Repeats `commands` until `stop` is set. Returns how often the connection was closed.
fn disconnections(gateway: &Server, commands: &[&[&str]], stop: &AtomicBool) -> usize {
    let (mut client, mut closed) = (gateway.connect(), 0);
    let bytes: Vec<u8> = commands.iter().flat_map(|command| encode(command)).collect();
    while !stop.load(Ordering::Relaxed) {
        let sent = client.send_raw(&bytes);
        let replies: std::io::Result<Vec<Value>> =
            sent.and_then(|()| commands.iter().map(|_| client.receive()).collect());
        if replies.is_err() {
            (client, closed) = (gateway.connect(), closed + 1);
        }
        std::thread::sleep(millis(5));
    }
    closed
}

/// Kills the leader `kills` times while a gateway's clients read and write long values. Returns how often a client was
/// disconnected.
fn disconnected_in_kills(deployment: &mut Deployment, kills: u64) -> usize {
    let (Deployment { cluster, gateways, .. }, value) = (deployment, "v".repeat(LONG_VALUE_BYTES));
    let clients: [&[&[&str]]; 6] = [
        &[&["SET", "long:1", &value]],
        &[&["SET", "long:2", &value]],
        &[&["GET", "long:1"], &["EXPIRE", "long:1", "1000"]],
        &[&["GET", "long:2"]],
        &[&["INCR", "a"]],
        &[&["GET", "b"], &["INCR", "b"]],
    ];
    let (gateway, stop) = (&gateways[0], &AtomicBool::new(false));
    std::thread::scope(|scope| {
        let running = clients.map(|commands| scope.spawn(move || disconnections(gateway, commands, stop)));
        for _ in 0..kills {
            std::thread::sleep(millis(300));
            let leader = cluster.leader();
            cluster.kill(leader);
            cluster.restart(leader);
            cluster.wait_voting(3);
        }
        stop.store(true, Ordering::Relaxed);
        running.into_iter().map(|client| client.join().expect("a client only counts")).sum()
    })
}

pub fn measure() {
    let (rounds, kills) = (number_of("ROUNDS", 5).max(1), number_of("KILLS", 20));
    let mut deployments: Vec<Deployment> = modules().iter().map(Deployment::start).collect();
    let plain = Server::start(Setup::plain());
    let twemproxy = Twemproxy::before(&plain);
    let direct = || Way {
        name: "a plain server".into(),
        ports: vec![plain.port()],
        executor: pid(&plain),
        proxies: vec![],
    };
    let proxied = twemproxy.iter().map(|proxy| Way {
        name: "a plain server, twemproxy".into(),
        ports: vec![proxy.port],
        proxies: vec![proxy.process.id()],
        ..direct()
    });
    let ways: Vec<Way> =
        [direct()].into_iter().chain(proxied).chain(deployments.iter_mut().flat_map(ways_of)).collect();
    // Create the keys first, so that no round includes that cost.
    ways.iter()
        .filter(|way| way.proxies.len() == 1)
        .for_each(|way| _ = benchmark(&way.ports, "SET", 200, 100_000));
    LOADS.into_iter().for_each(|load| print_costs(&ways, load, rounds));
    let mut rows = [
        vec![format!("connections at the leader for {MANY_CLIENTS} busy clients of a gateway")],
        vec![format!("clients disconnected in {kills} kills beside reads and writes of 5 MB")],
    ];
    for deployment in &mut deployments {
        deployment.gateways.truncate(1);
        rows[0].push(connections(deployment).to_string());
        rows[1].push(disconnected_in_kills(deployment, kills).to_string());
    }
    print_table(&deployments.iter().map(|it| it.name.clone()).collect::<Vec<_>>(), rows);
}
