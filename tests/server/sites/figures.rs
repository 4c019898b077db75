//! The figures of a witness in docs/performance.md. They are printed, and only what holds at any speed is asserted.
//!
//! `MEGABYTES` is the size of the dataset, `WRITES` the number of small writes, and `ROUNDS` that of failovers.

use super::{apart, form, with_witness, WITNESS};
use cluster::load::noise;
use cluster::{encode, millis, number_of, seconds, serial, wait_for, Cluster, PATIENCE};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::process::Command;
use std::time::Instant;

const MB: u64 = 1_000_000;
/// The product's default, in place of the longer one of the tests.
const TIMEOUT: &str = "election-timeout=400";

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

fn print_machine() {
    let file = tempfile::tempfile().unwrap();
    let sync = |_| {
        let began = Instant::now();
        file.write_all_at(&[1; 4096], 0).and_then(|()| file.sync_data()).unwrap();
        began.elapsed().as_secs_f64() * 1e6
    };
    let load = std::fs::read_to_string("/proc/loadavg").unwrap();
    println!(
        "fdatasync of 4 KiB: p50 {:.0} us; load average {}",
        median((0..500).map(sync).collect()),
        load.trim()
    );
}

/// The largest memory and disk of a node so far. Its memory is what no file backs.
#[derive(Default)]
struct Peak {
    memory: u64,
    disk: u64,
}

impl Peak {
    fn look(&mut self, cluster: &Cluster, node: usize) {
        let status =
            std::fs::read_to_string(format!("/proc/{}/status", cluster.server_at(node).pid().unwrap()))
                .unwrap();
        let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).unwrap();
        self.memory = self.memory.max(1024 * line.trim().trim_end_matches(" kB").parse::<u64>().unwrap());
        let files = std::fs::read_dir(cluster.log_directory(node)).unwrap().flatten();
        self.disk = self.disk.max(files.filter_map(|file| Some(512 * file.metadata().ok()?.blocks())).sum());
    }
}

fn benchmark(port: u16, clients: u64, writes: u64) -> Command {
    let mut command = Command::new("redis-benchmark");
    command.args(format!("-p {port} -t set -r 10000 -c {clients} -n {writes} --csv").split(' '));
    command
}

#[test]
#[ignore = "a measurement"]
fn memory_and_disk() {
    let _serial = serial(seconds(7200));
    let (megabytes, writes) = (number_of("MEGABYTES", 1000), number_of("WRITES", 4_000_000));
    let mut cluster = with_witness(&[&format!("log-max-file-size={}", (megabytes * MB / 8).min(128 * MB))]);
    cluster.calm();
    let leader = cluster.leader();
    let mut peaks = [Peak::default(), Peak::default()];
    let mut look = |what: Option<String>| {
        peaks.iter_mut().zip([leader, WITNESS]).for_each(|(peak, node)| peak.look(&cluster, node));
        let Some(what) = what else { return };
        let [leader, witness] =
            peaks.each_ref().map(|peak| format!("{} | {}", peak.memory / MB, peak.disk / MB));
        println!(
            "| {what} | {leader} | {witness} | {} |",
            cluster.number(WITNESS, "raft_snapshots_received")
        );
    };
    println!("| after | leader: most memory, MB | most disk | witness: most memory | most disk | snapshots fetched |");
    let (mut connection, values) = (cluster.connect(leader), noise(1, 2 * MB as usize));
    // Each key is written three times, so that the dataset grows in the first pass only.
    for written in 1..=3 * megabytes {
        let set = |at: u64| {
            encode(&[
                "SET",
                &format!("{}:{at}", written % megabytes),
                &values[at as usize * 10_000..][..10_000],
            ])
        };
        connection.send_raw(&(0..100).flat_map(set).collect::<Vec<_>>()).unwrap();
        (0..100).for_each(|_| assert!(connection.receive().unwrap().is_ok()));
        let is_shown = written % if written <= megabytes { megabytes.div_ceil(4) } else { megabytes } == 0;
        look(is_shown.then(|| format!("{written} MB written, {} MB of data", written.min(megabytes))));
    }
    // Short entries cost the witness the most memory, and one client makes an entry of each write.
    (0..3).for_each(|node| assert!(cluster.connect(node).run("CONFIG SET raft.log-fsync no").is_ok()));
    let mut small =
        benchmark(cluster.port(leader), 1, writes).stdout(std::process::Stdio::null()).spawn().unwrap();
    while small.try_wait().unwrap().is_none() {
        look(None);
        std::thread::sleep(millis(100));
    }
    look(Some(format!("{writes} entries of one short write")));
    assert!(cluster.number(WITNESS, "raft_snapshots_received") > 0);
    print_machine();
}

/// The milliseconds from `kill -9` of the leader to the next answered write, and whether the witness has led.
fn failover(cluster: &mut Cluster, leaves_behind: bool) -> (f64, bool) {
    let is_healthy = |node| cluster.connect(node).run("RAFT.HEALTH CLUSTER").text() == "healthy";
    wait_for("a healthy cluster", PATIENCE, || (0..3).all(is_healthy));
    let leader = cluster.leader();
    let passes =
        |cluster: &Cluster| cluster.server_at(WITNESS).log_text().matches("has passed its log on").count();
    let (other, before, mut connection) = (1 - leader, passes(cluster), cluster.connect(leader));
    let mut client = cluster::Client::new(vec![cluster.port(other)]);
    if leaves_behind {
        // The stopped node is sent one message, and so lacks the later writes.
        assert!(connection.run("CONFIG SET raft.append-req-max-count 1").is_ok());
        cluster.server(other).pause();
    }
    let last = (0..5).map(|_| connection.run("INCR counter").integer()).last().unwrap();
    let began = Instant::now();
    cluster.kill(leader);
    cluster.server(other).resume();
    assert_eq!(client.run("INCR counter").integer(), last + 1);
    let took_ms = began.elapsed().as_secs_f64() * 1000.0;
    cluster.restart(leader);
    (took_ms, passes(cluster) > before)
}

#[test]
#[ignore = "a measurement"]
fn next_write_after_a_kill() {
    let _serial = serial(seconds(3600));
    let mut cluster = with_witness(&[TIMEOUT]);
    println!("| the last entries are on | median, ms | longest | failovers | through the witness |");
    for (leaves_behind, what) in [(false, "all nodes"), (true, "the leader and the witness")] {
        let rounds: Vec<_> =
            (0..number_of("ROUNDS", 21)).map(|_| failover(&mut cluster, leaves_behind)).collect();
        let times: Vec<f64> = rounds.iter().map(|(took_ms, _)| *took_ms).collect();
        let (longest, through) = (
            times.iter().copied().fold(0.0, f64::max),
            rounds.iter().filter(|(_, has_led)| *has_led).count(),
        );
        println!("| {what} | {:.0} | {longest:.0} | {} | {through} |", median(times), rounds.len());
        assert!(through > 0 || !leaves_behind, "the witness was never needed");
    }
    print_machine();
}

#[test]
#[ignore = "a measurement"]
fn writes_a_second() {
    let _serial = serial(seconds(3600));
    let mut clusters = ["witness=no", "witness=yes"].map(|duty| form(apart(duty, &[]), 3));
    clusters.iter_mut().for_each(Cluster::calm);
    println!("| clients | three data nodes | two and a witness |");
    for (clients, share) in [(1, 400), (50, 20)] {
        let mut rates = [Vec::new(), Vec::new()];
        // The layouts take turns, so that a change of the machine's load meets both.
        for layout in (0..2).cycle().take(10) {
            let leader = clusters[layout].leader();
            let output =
                benchmark(clusters[layout].port(leader), clients, number_of("WRITES", 4_000_000) / share)
                    .output();
            let text = String::from_utf8(output.unwrap().stdout).unwrap();
            rates[layout].push(
                text.lines().last().and_then(|line| line.split('"').nth(3)?.parse().ok()).expect("a rate"),
            );
        }
        let [three, two] = rates.map(median);
        println!("| {clients} | {three:.0} | {two:.0} |");
    }
    print_machine();
}
