//! A snapshot on its way to a new node: its rate on a long link, and the leader's heartbeats on a slow one. In real time.

use std::time::{Duration, Instant};

use cluster::{PATIENCE, Server, millis, seconds, wait_for};

use crate::place::{Delays, Place, with_delays};
use crate::systems::{command, join, node};
use crate::{Module, modules, print_table, rows_of};

const MEGABYTES: usize = 256;
const LONG: Place = Place::new(20.0, 1.0);
const SLOW: Place = Place { megabytes_per_s: Some(2.0), ..LONG };
/// How long the transfer on the slow link is watched.
const WATCHED: Duration = seconds(3);

/// A single node whose log no longer holds its data.
fn leader(module: &Module, delays: &Delays) -> Server {
    let leader = node(&module.file, delays, &["log-segment-size=4mb", "log-max-file-size=64mb"]);
    command(&leader, "RAFT.CLUSTER INIT");
    let (mut connection, value) = (leader.connect(), cluster::load::noise(1, 1_000_000));
    for key in 0..MEGABYTES {
        assert!(connection.call(&["SET", &key.to_string(), &value]).is_ok_and(|reply| reply.is_ok()));
    }
    // One that began by itself may lack the last values.
    (0..2).for_each(|_| wait_for("a snapshot", PATIENCE, || connection.run("RAFT.DEBUG COMPACT").is_ok()));
    leader
}

/// Starts a node, and returns when it has been offered the snapshot.
fn receiver(module: &Module, leader: &Server, delays: &Delays, place: Place) -> Server {
    delays.move_to(Place::default());
    let receiver = node(&module.file, delays, &[]);
    delays.move_to(place);
    join(&receiver, leader);
    wait_for("the offer", PATIENCE, || receiver.log_text().contains("receiving the snapshot"));
    receiver
}

fn megabytes_per_s(receiver: &Server) -> f64 {
    let began = Instant::now();
    wait_for("the snapshot", PATIENCE, || receiver.log_text().contains("received the snapshot"));
    MEGABYTES as f64 / began.elapsed().as_secs_f64()
}

/// The longest round trip of a heartbeat to the node that has joined, as the leader measures it.
fn longest_trip_ms(leader: &Server, receiver: &Server) -> f64 {
    let (began, own, mut longest) = (Instant::now(), format!("id={},", receiver.field("raft_node_id")), 0.0);
    let mut connection = leader.connect();
    while began.elapsed() < WATCHED {
        let info = connection.run("INFO raft").text();
        let fields = info.lines().find(|line| line.contains(&own)).expect("the leader lists its members");
        let trip_us =
            fields.split(',').find_map(|field| field.trim().strip_prefix("rtt_us=")?.parse::<f64>().ok());
        longest = (trip_us.expect("a member has a round trip") / 1e3).max(longest);
        std::thread::sleep(millis(20));
    }
    longest
}

pub fn measure() {
    let column = |module: &Module| {
        with_delays(1, |delays| {
            let leader = leader(module, delays);
            let trip_ms = longest_trip_ms(&leader, &receiver(module, &leader, delays, SLOW));
            let rate = megabytes_per_s(&receiver(module, &leader, delays, LONG));
            vec![format!("{rate:.0} MB/s"), format!("{trip_ms:.0} ms")]
        })
    };
    let columns: Vec<Vec<String>> = modules().iter().map(column).collect();
    let names: Vec<String> = modules().into_iter().map(|module| module.name).collect();
    let rate = format!("{MEGABYTES} MB, until they are durable");
    print_table(
        &names,
        rows_of(
            [&*rate, "longest round trip of a heartbeat meanwhile, if the link carries 2 MB/s"],
            &columns,
        ),
    );
}
