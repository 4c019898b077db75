//! A leader slows its writers down to the pace of followers that execute more slowly. The shim of `tests/chaos` slows one.

use crate::unanswered::{ask, wait_reply};
use cluster::{CALM, Server, Setup, compile_library, millis, seconds, serial};

/// Where the shim's control file has the time that a server needs for a write of `slow:count` (`struct control`).
const SLOW_WRITE_AT: usize = 80;
const SLOW_WRITE_US: u64 = 200_000;
const WRITES: u64 = 70;
/// The follower needs five seconds for so many writes.
const MAX_BACKLOG: u64 = 25;

#[test]
fn writer_waits_for_a_slower_follower() {
    let _serial = serial(seconds(180));
    let home = tempfile::tempdir().expect("a directory");
    let library = compile_library(home.path(), "faults", include_str!("../chaos/shim/faults.c"));
    let control = home.path().join("control");
    std::fs::write(&control, [&[0; SLOW_WRITE_AT][..], &SLOW_WRITE_US.to_ne_bytes()].concat())
        .expect("a file");
    let environment = [("LD_PRELOAD", &*library), ("CHAOS_CONTROL", &*control), ("CHAOS_LOG", home.path())]
        .map(|(name, path)| (name.to_string(), path.display().to_string()));
    let [leader, follower] = [Vec::new(), environment.to_vec()].map(|environment| {
        Server::start(
            CALM.into_iter().fold(Setup { environment, ..Setup::with_module() }, Setup::module_argument),
        )
    });
    assert!(ask(&leader, "RAFT.CLUSTER INIT").starts_with("OK"));
    assert!(ask(&follower, &format!("RAFT.CLUSTER JOIN {}", leader.address())).starts_with("OK"));
    wait_reply(&leader, "RAFT.STATUS", &["Healthy: 2 voters"]);
    let (mut writer, mut reader) = (leader.connect(), follower.connect());
    for _ in 0..WRITES {
        writer.run("INCR slow:count");
        std::thread::sleep(millis(50));
    }
    let executed: u64 = reader.run("RAFT.DEBUG EXEC GET slow:count").text().parse().expect("a number");
    assert!(WRITES - executed <= MAX_BACKLOG, "the follower has executed {executed} of {WRITES} writes");
    assert!(leader.log_text().contains("writers wait for them"));
}
