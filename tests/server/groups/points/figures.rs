//! Prints how long writers wait for a restore point, for docs/performance.md. `NODES=n` is the size of each of three groups.

use super::{take_point, with_backups};
use cluster::{Deployment, millis, number_of, seconds, serial};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

const POINTS: usize = 50;
/// A point holds writes back only within this time after its command.
const WINDOW: Duration = millis(100);
/// A key of each group.
const KEYS: [&str; 3] = ["b", "c", "a"];

/// Increments `key` until `is_over` is set. Returns the start and end time of each write.
fn write_until(deployment: &Deployment, key: &str, is_over: &AtomicBool) -> Vec<(Instant, Instant)> {
    let (mut client, mut writes) = (deployment.client(), Vec::new());
    let deadline = Instant::now() + seconds(600);
    while !is_over.load(Relaxed) && Instant::now() < deadline {
        let began = Instant::now();
        client.run(&format!("INCR {key}")).integer();
        writes.push((began, Instant::now()));
        std::thread::sleep(millis(1));
    }
    writes
}

#[test]
#[ignore = "a measurement"]
fn longest_wait_of_writers() {
    let _serial = serial(seconds(900));
    let deployment = Deployment::start(3, &with_backups(number_of("NODES", 3) as usize));
    deployment.order(0, "RAFT.SLOTS MOVE 5461-10922 TO b WAIT");
    deployment.order(0, "RAFT.SLOTS MOVE 10923-16383 TO c WAIT");
    take_point(&deployment, 0);
    std::thread::sleep(seconds(10));
    let (is_over, mut with, mut without) = (AtomicBool::new(false), Vec::new(), Vec::new());
    let writes: Vec<_> = std::thread::scope(|scope| {
        let (deployment, is_over) = (&deployment, &is_over);
        let writers = KEYS.map(|key| scope.spawn(move || write_until(deployment, key, is_over)));
        for point in 0..POINTS {
            std::thread::sleep(3 * WINDOW);
            without.push(Instant::now());
            std::thread::sleep(2 * WINDOW);
            with.push(Instant::now());
            take_point(deployment, point % 3);
        }
        is_over.store(true, Relaxed);
        writers.into_iter().flat_map(|writer| writer.join().unwrap()).collect()
    });
    println!("| the slowest write, ms | median | 90th percentile | longest |");
    for (name, windows) in [("during a point", with), ("without a point", without)] {
        let longest = |from: &Instant| {
            let within = writes.iter().filter(|(began, ended)| ended >= from && *began <= *from + WINDOW);
            within.map(|(began, ended)| *ended - *began).max().unwrap()
        };
        let mut waits: Vec<Duration> = windows.iter().map(longest).collect();
        waits.sort();
        let [median, ninth, most] =
            [POINTS / 2, POINTS * 9 / 10, POINTS - 1].map(|at| waits[at].as_secs_f64() * 1e3);
        println!("| {name} | {median:.1} | {ninth:.1} | {most:.1} |");
    }
}
