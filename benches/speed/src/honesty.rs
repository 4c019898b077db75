//! Checks that no reply comes sooner than the network and the disks allow. One that does shows a broken guarantee, or
//! delays that are not in force. A busy machine only makes replies later.

use std::sync::Mutex;
use std::time::Instant;

use cluster::{Connection, PATIENCE, millis};

use crate::load::{Load, Outcome};
use crate::place::{Delays, Place, with_delays};
use crate::systems::{System, command};

/// The number of writes that were faster than their floor, and of reads that were faster than a round trip which they need.
pub fn early_replies(outcome: &Outcome, delays: &Delays, reads_ask_peers: bool) -> usize {
    let place = delays.place();
    let read_floor_ms = if reads_ask_peers { place.trip_ms } else { 0.0 };
    let floor = |writes| delays.stretched(if writes { place.write_floor_ms() } else { read_floor_ms });
    outcome.answers.iter().filter(|answer| answer.at - answer.sent < floor(answer.writes)).count()
}

/// One client counts a key up `writes` times while another reads it. Returns the number of reads, and of those that
/// showed a value sooner than its floor, or one older than a write that was answered before.
fn wrong_reads(port: u16, delays: &Delays, writes: usize) -> (usize, usize) {
    let floor = delays.stretched(delays.place().write_floor_ms());
    let [mut writer, mut reader] = [(); 2].map(|()| Connection::open(port).expect("the leader listens"));
    // When each value was sent, and the last one that was answered.
    let written = Mutex::new((vec![Instant::now()], 0));
    let written = || written.lock().expect("no holder panics");
    assert!(writer.run("SET counted 0").is_ok());
    std::thread::scope(|scope| {
        let writing = scope.spawn(|| {
            for value in 1..=writes {
                written().0.push(Instant::now());
                assert!(writer.run(&format!("SET counted {value}")).is_ok());
                written().1 = value;
                std::thread::sleep(floor / 4);
            }
        });
        let (mut reads, mut wrong) = (0, 0);
        while reads == 0 || !writing.is_finished() {
            let least = written().1;
            let value: usize = reader.run("GET counted").text().parse().expect("a number");
            reads += 1;
            wrong += usize::from(value < least || (value > 0 && written().0[value].elapsed() < floor));
            std::thread::sleep(millis(1));
        }
        (reads, wrong)
    })
}

/// Watches a key that is being written, without a lease and with one.
pub fn watch_one_key(system: &System, delays: &Delays, writes: usize) {
    let reads = [false, true].map(|lease| {
        system.use_lease(lease);
        let (reads, wrong) = wrong_reads(system.entrance().0, delays, writes);
        assert!(wrong == 0, "{wrong} of {reads} reads were early or stale; lease: {lease}");
        reads
    });
    println!("Of {} reads of a key that was being written, none was early or stale.", reads[0] + reads[1]);
}

/// Also shows that the checks can fail: they must object to a cluster that gives its guarantees up.
pub fn check() {
    with_delays(10, |delays| {
        let system = System::module(&cluster::module_library(), delays);
        delays.move_to(Place::new(1.0, 2.0));
        watch_one_key(&system, delays, 30);
        system.use_lease(false);
        let System::Module(nodes) = &system else { unreachable!("it was just made") };
        nodes.iter().for_each(|node| command(node, "CONFIG SET raft.log-fsync no raft.quorum-reads no"));
        let (port, protocol) = system.entrance();
        let [reads, writes] = [0, 100].map(|write_percent| {
            let load = Load {
                per_second: Some(100.0),
                connections: 10,
                depth: 1,
                write_percent,
                value_bytes: 16,
                keys: 100,
            };
            early_replies(&load.run(port, protocol, millis(300), PATIENCE), delays, true)
        });
        let (_, values) = wrong_reads(port, delays, 10);
        assert!(reads > 0 && writes > 0 && values > 0, "the checks have missed replies that are early");
        println!(
            "With `raft.log-fsync no` and `raft.quorum-reads no` the checks objected to {writes} writes, {reads} reads and {values} values."
        );
    });
}
