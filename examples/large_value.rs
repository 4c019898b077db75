//! Writes one very large value to three nodes with the shortest recommended election timeout, and fails if that costs the leader
//! its place or the client its reply. `MEGABYTES=1023 ROUNDS=3 cargo run --release --example large_value`; it needs ten times
//! the value's size in memory.

use std::time::Instant;

use cluster::{Cluster, Options, number_of, seconds, wait_for};

fn main() {
    let megabytes = number_of("MEGABYTES", 1023) as usize;
    let piece = cluster::load::noise(1, 1 << 20);
    for _ in 0..number_of("ROUNDS", 3) {
        let mut cluster = Cluster::start_with(&Options {
            server_arguments: Some("--proto-max-bulk-len 1gb --client-query-buffer-limit 2gb".to_owned()),
            module_arguments: vec!["election-timeout=400".to_owned(), "request-timeout=100".to_owned()],
            ..Options::default()
        });
        let leader = cluster.leader();
        let term = cluster.number(leader, "raft_current_term");
        let mut client = cluster.connect(leader);
        client.set_timeout(seconds(300)).expect("a timeout");
        let began = Instant::now();
        let header = format!("*3\r\n$3\r\nSET\r\n$5\r\nlarge\r\n${}\r\n", megabytes * piece.len());
        for part in [header.as_str()].into_iter().chain(vec![piece.as_str(); megabytes]).chain(["\r\n"]) {
            client.send_raw(part.as_bytes()).expect("the leader takes it");
        }
        assert!(client.receive().expect("a reply").is_ok());
        let answered = began.elapsed();
        // The snapshots that the value makes due are part of its cost.
        let has_snapshot =
            |node| cluster.try_info(node).is_ok_and(|info| info["raft_snapshots_created"] != "0");
        wait_for("a snapshot on each node", seconds(600), || (0..3).all(has_snapshot));
        let now = cluster.number(leader, "raft_current_term");
        println!(
            "{megabytes} MiB: answered after {answered:.1?}, in all snapshots after {:.1?}; term {term}, then {now}",
            began.elapsed()
        );
        assert_eq!(term, now, "the leader has changed");
    }
}
