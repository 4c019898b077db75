//! Prints the figures of groups in docs/performance.md.
//!
//! | variable | |
//! |---|---|
//! | `KEYS=n` | the number of keys that move |
//! | `NODES=n` | the size of each group |
//! | `BATCH=n` | `raft.move-batch` |
//! | `HASHES=1` | they are hashes of one field in place of strings |
//! | `BYSTANDER=1` | the first client writes to a third cluster, which shows what sharing the machine costs |
//! | `APART=1` | each group has one core, and the target's files are in memory, so the source shares nothing with it |

use super::small;
use cluster::{Client, Cluster, Connection, Deployment, Options, PATIENCE, Server, Setup};
use cluster::{fetched_server, millis, number_of, seconds, serial, wait_for};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

const HOUR: Duration = seconds(3600);
/// A key whose slot moves, one of slot 0, which stays at the source, and one of slot 16383, which the target has already.
const PROBES: [&str; 3] = ["moves", "{06S}source", "{6ZJ}target"];

fn is_apart() -> bool {
    number_of("APART", 0) > 0
}

/// The servers belong to the source and to the target in turn.
fn place(servers: &[&Server]) {
    for (at, server) in servers.iter().enumerate().filter(|_| is_apart()) {
        let arguments = format!("--all-tasks --cpu-list --pid {} {}", at % 2, server.pid().unwrap());
        assert!(Command::new("taskset").args(arguments.split(' ')).output().unwrap().status.success());
    }
}

fn fill(mut connection: Connection, keys: u64) {
    let (value, hashes) = (cluster::load::noise(1, 32), number_of("HASHES", 0));
    for first in (0..keys).step_by(1000) {
        let set = |key| match hashes {
            0 => cluster::encode(&["SET", &format!("key:{key}"), &value]),
            _ => cluster::encode(&["HSET", &format!("key:{key}"), "f", &value]),
        };
        connection.send_raw(&(first..first + 1000).flat_map(set).collect::<Vec<_>>()).unwrap();
        for reply in (0..1000).map(|_| connection.receive().unwrap()) {
            assert!(!reply.is_error("") || reply.is_error("MOVED 16383 "), "{reply}");
        }
    }
    std::thread::sleep(seconds(2 + keys / 500_000)); // for followers and snapshots
    assert!(Command::new("sync").status().unwrap().success());
}

/// Prints a row for `work`, during which a client writes each of [`PROBES`]. The first two servers take the writes.
fn measure(title: &str, servers: &[&Server], bystander: Option<&Cluster>, work: impl FnOnce()) {
    let (ports, is_over): (Vec<u16>, _) =
        (servers.iter().map(|it| it.port()).collect(), AtomicBool::new(false));
    let cpu_us = || servers.iter().map(|it| it.cpu_us()).sum::<u64>();
    let (before_us, since) = (cpu_us(), Instant::now());
    let probe = |key| {
        let ports = bystander.filter(|_| key == PROBES[0]).map_or(ports.clone(), Cluster::ports);
        let (mut client, mut waits) = (Client::new(ports), Vec::new());
        while !is_over.load(Relaxed) && since.elapsed() < HOUR {
            let sent = Instant::now();
            client.call(&["INCR", key]).expect("a reply").integer();
            waits.push(sent.elapsed().as_secs_f64() * 1e3);
            std::thread::sleep(millis(5));
        }
        waits.sort_by(f64::total_cmp);
        format!("{:.1}, {:.0}", waits[waits.len() * 99 / 100], waits[waits.len() - 1])
    };
    let waits = std::thread::scope(|scope| {
        let threads = PROBES.map(|key| scope.spawn(move || probe(key)));
        work();
        is_over.store(true, Relaxed);
        threads.map(|thread| thread.join().unwrap()).join(" | ")
    });
    let (time, cpu) = (since.elapsed().as_secs_f64(), (cpu_us() - before_us) as f64 / 1e6);
    let [source, target] = [0, 1].map(|at| servers[at].resident_bytes() >> 20);
    println!("| {title} | {time:.1} s | {cpu:.1} s | {waits} | {source}, {target} |");
}

#[test]
#[ignore = "a measurement"]
fn a_move_beside_the_atomic_migration_of_valkey() {
    let _serial = serial(HOUR);
    let (keys, server) = (number_of("KEYS", 1_000_000), Some(fetched_server("valkey-9.1")));
    assert_eq!(PROBES.map(|key| redisraft_resp::key_slot(key.as_bytes()))[1..], [0, 16383]);
    assert!(server.is_some(), "run scripts/servers.sh valkey-9.1");
    println!(
        "\n| | time | CPU of all servers | moving slot: p99, max (ms) | of the source | of the target | MiB of source, target |"
    );
    let size = number_of("NODES", 3) as usize;
    let options = Options { size, server: server.clone(), ..Options::default() };
    let bystander = (number_of("BYSTANDER", 0) > 0).then(|| Cluster::start_with(&options));
    let of_target = Options { disk_mb: is_apart().then_some(4096), ..options.clone() };
    let mut deployment = Deployment::of([&options, &of_target].map(Cluster::start_with).into());
    deployment.groups.iter_mut().for_each(Cluster::calm);
    if let batch @ 1.. = number_of("BATCH", 0) {
        deployment.order(0, &format!("CONFIG SET raft.move-batch {batch}"));
    }
    deployment.order(0, "RAFT.SLOTS MOVE 16383 TO b WAIT");
    let servers: Vec<&Server> = (0..2 * size).map(|at| deployment.groups[at % 2].server_at(at / 2)).collect();
    fill(servers[0].connect(), keys);
    place(&servers);
    measure("redis-raft, no move", &servers, bystander.as_ref(), || std::thread::sleep(seconds(10)));
    measure("redis-raft, move", &servers, bystander.as_ref(), || {
        let mut client = deployment.groups[1].client();
        client.reply_timeout = HOUR;
        println!("{}", client.run("RAFT.SLOTS MOVE 1-16382 TO b WAIT"))
    });
    measure("redis-raft, sweep", &servers, bystander.as_ref(), || {
        while deployment.run(0, "DBSIZE").integer() as u64 > keys / 1000 {
            std::thread::sleep(millis(100));
        }
    });
    drop((deployment, bystander));

    let arguments = "--cluster-enabled yes --repl-diskless-sync-delay 0";
    let start =
        |_| Server::start(Setup { server: server.clone(), ..Setup::plain() }.server_arguments(arguments));
    let servers: Vec<Server> = (0..2 * size).map(start).collect();
    let servers: Vec<&Server> = servers.iter().collect();
    let run = |at: usize, line: &str| servers[at].connect().run(line).text();
    run(0, "CLUSTER ADDSLOTSRANGE 0 16382");
    run(1, "CLUSTER ADDSLOTS 16383");
    servers[1..].iter().for_each(|it| drop(run(0, &format!("CLUSTER MEET 127.0.0.1 {}", it.port()))));
    let ids = [0, 1].map(|at| run(at, "CLUSTER MYID"));
    for at in 2..2 * size {
        wait_for("a replica", PATIENCE, || run(at, &format!("CLUSTER REPLICATE {}", ids[at % 2])) == "OK");
        wait_for("its link", PATIENCE, || run(at, "INFO replication").contains("master_link_status:up"));
    }
    wait_for("the cluster", PATIENCE, || (0..2).all(|at| run(at, "CLUSTER INFO").contains("state:ok")));
    fill(servers[0].connect(), keys);
    place(&servers);
    measure("Valkey, no move", &servers, None, || std::thread::sleep(seconds(10)));
    measure("Valkey, move", &servers, None, || {
        assert_eq!(run(0, &format!("CLUSTER MIGRATESLOTS SLOTSRANGE 1 16382 NODE {}", ids[1])), "OK");
        wait_for("the migration", 5 * PATIENCE, || run(1, "CLUSTER GETSLOTMIGRATIONS").contains("success"));
    });
}

#[test]
#[ignore = "a measurement"]
fn cpu_of_a_pipelined_get_by_the_number_of_groups() {
    const GETS: u64 = 200_000;
    let _serial = serial(HOUR);
    let all = [Deployment { groups: vec![Cluster::start(1)] }, small(1), small(8)];
    all[2].order(0, "RAFT.SLOTS MOVE 16000-16383 TO b WAIT");
    let cost_ns = |deployment: &Deployment| {
        let server = deployment.groups[0].server_at(0);
        deployment.order(0, "SET key:000000000001 value");
        let before_us = server.threads_us()["main"];
        let arguments =
            format!("-h 127.0.0.1 -p {} -q -c 8 -P 64 -n {GETS} GET key:000000000001", server.port());
        assert!(
            Command::new("redis-benchmark").args(arguments.split(' ')).output().unwrap().status.success()
        );
        (server.threads_us()["main"] - before_us) * 1000 / GETS
    };
    let mut rounds = [(); 15].map(|()| all.each_ref().map(cost_ns));
    for (at, title) in ["no group", "one group", "eight groups"].into_iter().enumerate() {
        rounds.sort_by_key(|round| round[at]);
        println!("| {title} | {} ns |", rounds[rounds.len() / 2][at]);
    }
}
