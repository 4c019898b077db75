//! A leader slows its writers down to the pace of followers that execute more slowly.

use crate::unanswered::{ask, wait_reply};
use cluster::{Cluster, PATIENCE, millis, seconds, serial, wait_for};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Instant;

/// The followers execute about one write in this time, because a client keeps their main threads asleep.
const SLEEP: &str = "DEBUG SLEEP 0.05";
/// The server reads 16 KiB of the feed between two sleeps.
const VALUE_BYTES: usize = 16 << 10;

#[test]
fn backlog_of_slower_followers_stops_growing() {
    let _serial = serial(seconds(180));
    let mut cluster = Cluster::start_calm(2);
    let (leader, follower) = (cluster.serving_leader(), cluster.follower());
    let (leader, follower) = (cluster.server_at(leader), cluster.server_at(follower));
    let (is_over, value) = (AtomicBool::new(false), "v".repeat(VALUE_BYTES));
    let number = |server: &cluster::Server, field| server.field(field).parse::<u64>().expect("a number");
    let backlog = || {
        let applied = number(follower, "raft_last_applied_index");
        number(leader, "raft_commit_index").saturating_sub(applied)
    };
    let [early, late] = std::thread::scope(|scope| {
        scope.spawn(|| {
            // A pipeline leaves the server no turn without a sleep.
            let (mut sleeper, deadline) = (follower.connect(), Instant::now() + 2 * PATIENCE);
            while !is_over.load(Relaxed) && Instant::now() < deadline {
                sleeper.run(SLEEP);
            }
        });
        let mut writer = leader.connect();
        let backlogs = [(); 2].map(|()| {
            for _ in 0..150 {
                assert!(writer.call(&["SET", "key", &value]).expect("a reply").is_ok());
                std::thread::sleep(millis(5));
            }
            backlog()
        });
        is_over.store(true, Relaxed);
        backlogs
    });
    assert!(late < early + 30, "the backlog has grown from {early} to {late} entries");
    assert!(leader.log_text().contains("writers wait for them"), "{early} {late}");
    wait_for("the follower to catch up", PATIENCE, || backlog() == 0);
    wait_reply(leader, "RAFT.STATUS", &["Healthy"]);
    assert_eq!(ask(leader, "SET key last"), "OK");
}
