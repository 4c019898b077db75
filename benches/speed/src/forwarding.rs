//! What forwarding costs the leader, and how long a client of a follower waits when the leader is killed, on loopback.
//!
//! The modules take turns, and each figure is the median of `ROUNDS` rounds.

use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use cluster::{Cluster, Connection, Options, millis, number_of};

use crate::{Module, modules, print_table, quantile, rows_of};

/// A label, whether clients ask a follower, the depth of the 50 pipelines, and the `SET`s of a round.
const LOADS: [(&str, bool, u32, u64); 3] = [
    ("leader's CPU for a `SET`: 50 pipelines of 16 at a follower", true, 16, 160_000),
    ("50 clients at a follower", true, 1, 16_000),
    ("50 pipelines of 16 at the leader", false, 16, 160_000),
];
const PAUSE: &str = "pause of a follower's client at `kill -9` of the leader (worst)";

fn start(module: &Module) -> Cluster {
    // The harness would replace the default timeout by a longer one.
    let module_arguments = ["election-timeout=400", "follower-proxy=yes"].map(str::to_owned).to_vec();
    Cluster::start_with(&Options {
        module_arguments,
        library: Some(module.file.clone()),
        ..Options::default()
    })
}

/// The CPU time of all threads of the leader for one command.
fn leader_us(cluster: &mut Cluster, is_forwarded: bool, pipeline: u32, count: u64) -> f64 {
    let leader = cluster.leader();
    let asked = if is_forwarded { cluster.follower() } else { leader };
    let spent = || cluster.server_at(leader).threads_us().values().sum::<u64>();
    let (port, before) = (cluster.server_at(asked).port(), spent());
    let line = format!("-h 127.0.0.1 -p {port} -t SET -d 16 -r 100000 -q -c 50 -P {pipeline} -n {count}");
    let output =
        Command::new("redis-benchmark").args(line.split(' ')).output().expect("redis-benchmark starts");
    assert!(output.status.success(), "{output:?}");
    spent().saturating_sub(before) as f64 / count as f64
}

/// Counts until `stop`, and returns the longest wait for a reply. `None` if the connection was closed.
fn longest_wait_ms(mut client: Connection, stop: &AtomicBool) -> Option<f64> {
    let (mut count, mut longest) = (client.run("INCR pause").integer(), 0f64);
    while !stop.load(Ordering::Relaxed) {
        let asked = Instant::now();
        let reply = client.call(&["INCR", "pause"]).ok()?;
        longest = longest.max(asked.elapsed().as_secs_f64() * 1e3);
        count += 1;
        assert_eq!(reply.integer(), count, "a command was lost or doubled");
    }
    Some(longest)
}

fn pause(module: &Module, rounds: u64) -> String {
    let mut cluster = start(module);
    let mut kill = || {
        let (leader, follower, stop) = (cluster.leader(), cluster.follower(), AtomicBool::new(false));
        let client = cluster.connect(follower);
        let waited = std::thread::scope(|scope| {
            let counting = scope.spawn(|| longest_wait_ms(client, &stop));
            std::thread::sleep(millis(100));
            cluster.kill(leader);
            stop.store(true, Ordering::Relaxed);
            counting.join().expect("the client counts right")
        });
        cluster.restart(leader);
        cluster.wait_voting(3);
        cluster.wait_converged();
        waited
    };
    let waits: Vec<f64> = (0..rounds).filter_map(|_| kill()).collect();
    match rounds - waits.len() as u64 {
        0 => format!("{:.0} ms ({:.0})", quantile(waits.clone(), 0.5), quantile(waits, 1.0)),
        closed => format!("closed in {closed} of {rounds}"),
    }
}

pub fn measure() {
    let (modules, rounds) = (modules(), number_of("ROUNDS", 7).max(1));
    let mut clusters: Vec<Cluster> = modules.iter().map(start).collect();
    let mut columns = vec![Vec::new(); modules.len()];
    // No round should pay for creating the keys.
    clusters.iter_mut().for_each(|cluster| _ = leader_us(cluster, false, 16, 200_000));
    for (_, is_forwarded, pipeline, count) in LOADS {
        let mut round =
            || clusters.iter_mut().map(|it| leader_us(it, is_forwarded, pipeline, count)).collect();
        let samples: Vec<Vec<f64>> = (0..rounds).map(|_| round()).collect();
        for (at, column) in columns.iter_mut().enumerate() {
            column.push(format!("{:.2} us", quantile(samples.iter().map(|round| round[at]), 0.5)));
        }
    }
    drop(clusters);
    columns.iter_mut().zip(&modules).for_each(|(column, module)| column.push(pause(module, rounds)));
    let names: Vec<String> = modules.into_iter().map(|module| module.name).collect();
    print_table(&names, rows_of(LOADS.map(|load| load.0).into_iter().chain([PAUSE]), &columns));
}
