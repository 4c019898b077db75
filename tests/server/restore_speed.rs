//! Times `RAFT.RESTORE TIME` at a follower, and prints a table. `SIZE_MB` is the size of the dataset.

use crate::restore::{ask, confirm, next, next_second};
use cluster::load::noise;
use cluster::{Cluster, Connection, millis, number_of, seconds, serial, wait_for};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

const VALUE_BYTES: usize = 1000;
const PIPELINE: usize = 500;
const HOUR: Duration = seconds(3600);
const ROWS: [&str; 5] = [
    "time",
    "CPU of the leader, and of the node that was asked",
    "longest wait of a client that writes",
    "resident memory of the largest node",
    "resident memory of the second server",
];

fn send_all(connection: &mut Connection, commands: impl Iterator<Item = Vec<String>>) {
    let mut commands = commands.peekable();
    while commands.peek().is_some() {
        let sent = commands.by_ref().take(PIPELINE).map(|command| connection.send(&command).unwrap()).count();
        (0..sent).for_each(|_| assert!(!connection.receive().unwrap().is_error("")));
    }
}

/// The resident bytes of the child that the restore's thread has started.
fn second_server_bytes(pid: i32) -> Option<u64> {
    let read = |path: std::path::PathBuf| std::fs::read_to_string(path).ok();
    let mut tasks = std::fs::read_dir(format!("/proc/{pid}/task")).ok()?.flatten().map(|task| task.path());
    let task =
        tasks.find(|task| read(task.join("comm")).is_some_and(|name| name.trim() == "raft-restore"))?;
    let status = read(format!("/proc/{}/status", read(task.join("children"))?.trim()).into())?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    Some(line.trim().trim_end_matches(" kB").parse::<u64>().ok()? * 1024)
}

/// Runs `work` while a client writes. Returns its result, and a cell for each of [`ROWS`].
fn measure<T>(cluster: &Cluster, [leader, asked]: [usize; 2], work: impl FnOnce() -> T) -> (T, [String; 5]) {
    let cpu = || [leader, asked].map(|node| cluster.server_at(node).cpu_us() as f64 / 1e6);
    let (is_over, mut writer) = (AtomicBool::new(false), cluster.connect(leader));
    let (servers, pid) =
        ([0, 1, 2].map(|node| cluster.server_at(node)), cluster.server_at(asked).pid().unwrap());
    writer.set_timeout(HOUR).unwrap();
    std::thread::scope(|threads| {
        let watcher = threads.spawn(|| {
            let (mut wait, mut node, mut second, since) = (Duration::ZERO, 0, 0, Instant::now());
            while !is_over.load(Ordering::Relaxed) && since.elapsed() < HOUR {
                let sent = Instant::now();
                assert!(writer.run("SET writer v").is_ok());
                wait = wait.max(sent.elapsed());
                node = servers.iter().fold(node, |most, server| server.resident_bytes().max(most));
                second = second_server_bytes(pid).unwrap_or(0).max(second);
                std::thread::sleep(millis(10));
            }
            (wait, node, second)
        });
        let (since, before) = (Instant::now(), cpu());
        let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(work));
        let (time, after) = (since.elapsed(), cpu());
        is_over.store(true, Ordering::Relaxed);
        let (wait, node, second) = watcher.join().unwrap();
        let cells = [
            format!("{:.1} s", time.as_secs_f64()),
            format!("{:.1} s, {:.1} s", after[0] - before[0], after[1] - before[1]),
            format!("{} ms", wait.as_millis()),
            format!("{} MiB", node >> 20),
            if second == 0 { String::new() } else { format!("{} MiB", second >> 20) },
        ];
        (result.unwrap(), cells)
    })
}

#[test]
#[ignore = "a measurement"]
fn a_return_to_a_past_time() {
    let _serial = serial(HOUR);
    let (count, load) =
        (number_of("SIZE_MB", 16) as usize * 1000, || std::fs::read_to_string("/proc/loadavg").unwrap());
    let (load_before, mut cluster) = (load(), Cluster::start(3));
    cluster.calm();
    let leader = cluster.leader();
    let (asked, mut client, values) = ((leader + 1) % 3, cluster.connect(leader), noise(1, 1 << 20));
    client.set_timeout(HOUR).unwrap();
    let value = |key: usize| values[key * 997 % (values.len() - VALUE_BYTES)..][..VALUE_BYTES].to_string();
    send_all(&mut client, (0..count).map(|key| vec!["SET".into(), format!("key:{key}"), value(key)]));
    let (mut columns, mut ways) = (Vec::new(), Vec::new());
    for pattern in ["", "MATCH key:*0"] {
        // No later snapshot may purge the moment, and no earlier work is to be measured.
        wait_for("idle nodes", HOUR, || {
            let commit = cluster.number(leader, "raft_commit_index");
            (0..3).all(|node| cluster.number(node, "raft_last_applied_index") >= commit)
        });
        for node in 0..3 {
            wait_for("a snapshot", HOUR, || ask(&cluster, node, "RAFT.DEBUG COMPACT").is_ok());
        }
        let order = format!("RAFT.RESTORE TIME {} {pattern}", next_second());
        match pattern {
            "" => assert!(client.run("FLUSHALL").is_ok()),
            _ => send_all(
                &mut client,
                (0..count).step_by(10).map(|key| vec!["DEL".into(), format!("key:{key}")]),
            ),
        }
        let (plan, planning) = measure(&cluster, [leader, asked], || ask(&cluster, asked, &order));
        let (_, confirming) = measure(&cluster, [leader, asked], || confirm(&cluster, asked, &next(&plan)));
        assert_eq!(client.run("DBSIZE").integer() - client.run("EXISTS writer").integer(), count as i64);
        assert_eq!(client.run("GET key:10").text(), value(10));
        ways.push(if plan.text().contains("by: a swap") { "a swap" } else { "a transaction" });
        columns.extend([planning, confirming]);
    }
    println!(
        "\n{count} random values of {VALUE_BYTES} bytes; load average {} before, and {} after. All keys came back by {}, and a \
         tenth by {}.\n",
        &load_before[..4],
        &load()[..4],
        ways[0],
        ways[1]
    );
    println!(
        "| | all keys: plan | confirmation | a tenth, by `MATCH`: plan | confirmation |\n|---|---|---|---|---|"
    );
    for (row, name) in ROWS.iter().enumerate() {
        println!(
            "| {name} | {} |",
            columns.iter().map(|cells| cells[row].as_str()).collect::<Vec<_>>().join(" | ")
        );
    }
}
