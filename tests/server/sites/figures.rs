//! The figures of a witness in docs/performance.md. They are printed, and only what holds at any speed is asserted.
//!
//! `MEGABYTES` is the size of the dataset, `ENTRIES` the number of short entries after it, `WRITES` that of timed
//! writes, and `ROUNDS` that of failovers.

use super::{WITNESS, apart, form, with_witness};
use cluster::load::noise;
use cluster::{Cluster, PATIENCE, encode, millis, number_of, seconds, serial, wait_for};
use redisraft_storage::log::{Entry, Kind, Log, WriteRequest};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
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

/// The largest memory and disk of the witness. Its memory is what no file backs.
#[derive(Default)]
struct Peak {
    memory: AtomicU64,
    disk: AtomicU64,
}

impl Peak {
    /// Looks each 20 ms, until the witness's process ends.
    fn watch(cluster: &Cluster) -> Arc<Peak> {
        let status = format!("/proc/{}/status", cluster.server_at(WITNESS).pid().unwrap());
        let (directory, peak) = (cluster.log_directory(WITNESS), Arc::new(Peak::default()));
        let seen = peak.clone();
        std::thread::spawn(move || -> Option<()> {
            loop {
                let status = std::fs::read_to_string(&status).ok()?;
                let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:"))?;
                seen.memory
                    .fetch_max(1024 * line.trim().trim_end_matches(" kB").parse::<u64>().ok()?, Relaxed);
                let files = std::fs::read_dir(&directory).ok()?.flatten();
                seen.disk.fetch_max(
                    files.filter_map(|file| Some(512 * file.metadata().ok()?.blocks())).sum(),
                    Relaxed,
                );
                std::thread::sleep(millis(20));
            }
        });
        peak
    }

    /// Prints a row, and begins the next one.
    fn show(&self, cluster: &Cluster, what: &str) {
        let [memory, disk] = [&self.memory, &self.disk].map(|bytes| bytes.swap(0, Relaxed) / MB);
        let [entries, snapshot] =
            ["raft_log_entries", "raft_snapshot_size"].map(|name| cluster.number(WITNESS, name));
        println!("| {what} | {memory} | {disk} | {entries} | {} |", snapshot / MB as i64);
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
    let (megabytes, entries) = (number_of("MEGABYTES", 1000), number_of("ENTRIES", 350_000));
    let mut cluster =
        with_witness(&[&cluster::CALM[..], &["log-segment-size=64mb", "leader-wait-ms=60000"]].concat());
    // One machine must hold it all, so only the leader has the dataset, and it makes snapshots only for the witness.
    cluster.kill(1);
    let (mut leader, values) = (cluster.connect(0), noise(1, 2 * MB as usize));
    assert!(leader.run(&format!("CONFIG SET raft.log-max-file-size {megabytes}mb")).is_ok());
    assert!(leader.run("CONFIG SET rdbcompression no").is_ok());
    let peak = Peak::watch(&cluster);
    println!("| while | most memory, MB | most disk | entries at the end | snapshot, MB |");
    for written in 1..=megabytes {
        let set = |at: usize| encode(&["SET", &format!("{written}:{at}"), &values[at * 10_000..][..10_000]]);
        leader.send_raw(&(0..100).map(set).collect::<Vec<_>>().concat()).unwrap();
        (0..100).for_each(|_| assert!(leader.receive().unwrap().is_ok()));
        if written % megabytes.div_ceil(10) == 0 {
            peak.show(&cluster, &format!("the dataset grows to {written} MB"));
        }
    }
    // One client makes an entry of each write.
    let mut write_short = |cluster: &Cluster, count: u64| {
        for node in [0, WITNESS] {
            assert!(cluster.connect(node).run("CONFIG SET raft.log-fsync no").is_ok());
        }
        (0..count).for_each(|at| assert!(leader.run(&format!("SET short {at}")).is_ok()));
    };
    write_short(&cluster, entries);
    peak.show(&cluster, &format!("{entries} short entries are added"));
    let received = cluster.number(WITNESS, "raft_snapshots_received");
    let (before, mut added) = (cluster.number(WITNESS, "raft_commit_index"), 0);
    assert!(cluster.connect(WITNESS).run("RAFT.DEBUG COMPACT ASYNC 1").is_ok());
    while cluster.number(WITNESS, "raft_snapshots_received") == received {
        write_short(&cluster, 1000);
        added = cluster.number(WITNESS, "raft_commit_index") - before;
    }
    peak.show(&cluster, &format!("it fetches a snapshot beside {added} more entries"));
    print_machine();
}

/// The entries are put into the log of a stopped witness, because a running one would have them purged.
#[test]
#[ignore = "a measurement"]
fn memory_with_a_long_log() {
    let _serial = serial(seconds(3600));
    let mut cluster = with_witness(&[]);
    let directory = cluster.log_directory(WITNESS);
    (0..3).for_each(|node| cluster.kill(node));
    for entries in [1_500_000, 5_000_000] {
        let mut log = Log::open(&directory, Default::default(), Box::new(|| ())).unwrap().0;
        let (term, mut id) = (log.hard_state().term, 0);
        let writes = ["1", "a longer value"]
            .map(|value| Entry::new(0, term, Kind::Normal, encode(&["SET", "short", value]).into()));
        while log.last_index() < entries {
            let entry = |index| Entry { index, ..writes[index as usize % 2].clone() };
            let entries = (log.last_index() + 1..).take(100_000).map(entry).collect();
            id += 1;
            log.submit(WriteRequest { id, entries, ..WriteRequest::default() });
            wait_for("the disk", PATIENCE, || log.durable().unwrap() == id);
        }
        drop(log);
        cluster.server(WITNESS).relaunch();
        let peak = Peak::watch(&cluster);
        cluster.server(WITNESS).wait_ready();
        wait_for("the node", PATIENCE, || cluster.number(WITNESS, "raft_log_entries") >= entries as i64);
        peak.show(&cluster, &format!("it starts with a log of {entries} entries"));
        cluster.kill(WITNESS);
    }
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
