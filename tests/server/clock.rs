//! Jumps of the wall clock affect neither role changes nor timeouts, and a wrong clock expires nothing. The shim of
//! `tests/chaos` sets the clock.

use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use crate::unanswered::{ask, wait_reply};
use cluster::{CALM, Server, Setup};
use cluster::{
    Cluster, Connection, Options, compile_library, holds_within, millis, seconds, serial, wait_for,
};

const LIMIT: Duration = seconds(180);
const PATIENCE: Duration = seconds(60);
/// Bytes of the shim's control file, and where the offset of the clock in microseconds is in it (`struct control`).
const CONTROL_BYTES: u64 = 88;
const CLOCK_OFFSET_AT: u64 = 24;
const HOUR_US: i64 = 3_600_000_000;
/// Ten years: further back is of no use.
const MOST_HOURS: i64 = 87_600;

/// The shim, and the file that steers it.
struct Clock {
    library: PathBuf,
    control: PathBuf,
}

impl Clock {
    fn build(directory: &Path) -> Clock {
        let library = compile_library(directory, "faults", include_str!("../chaos/shim/faults.c"));
        let control = directory.join("control");
        std::fs::write(&control, vec![0; CONTROL_BYTES as usize]).expect("a control file");
        Clock { library, control }
    }

    /// Every millisecond or so it is an hour earlier, until the result is dropped.
    fn run_backwards(&self) -> Meanwhile {
        let file = std::fs::OpenOptions::new().write(true).open(&self.control).expect("the control file");
        let mut hours = 0;
        Meanwhile::start(move || {
            hours = MOST_HOURS.min(hours + 1);
            let offset_us = -HOUR_US * hours;
            file.write_all_at(&offset_us.to_ne_bytes(), CLOCK_OFFSET_AT).expect("a few bytes");
            std::thread::sleep(millis(1));
        })
    }

    fn shift(&self, offset_us: i64) {
        let file = std::fs::OpenOptions::new().write(true).open(&self.control).expect("the control file");
        file.write_all_at(&offset_us.to_ne_bytes(), CLOCK_OFFSET_AT).expect("a few bytes");
    }

    fn environment(&self, log: &Path) -> Vec<(String, String)> {
        [("LD_PRELOAD", &*self.library), ("CHAOS_CONTROL", &*self.control), ("CHAOS_LOG", log)]
            .map(|(name, path)| (name.to_string(), path.display().to_string()))
            .to_vec()
    }
}

/// What a thread does again and again until this is dropped.
struct Meanwhile {
    stopped: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Meanwhile {
    fn start(mut work: impl FnMut() + Send + 'static) -> Meanwhile {
        let stopped = Arc::new(AtomicBool::new(false));
        let seen = Arc::clone(&stopped);
        let thread = std::thread::spawn(move || {
            while !seen.load(Ordering::Relaxed) {
                work();
            }
        });
        Meanwhile { stopped, thread: Some(thread) }
    }

    /// Asks a server for what it refuses, again and again: some request is always under way to its raft thread.
    fn ask(port: u16) -> Meanwhile {
        let mut open = None;
        Meanwhile::start(move || {
            open = open.take().or_else(|| Connection::open(port).ok());
            // The server closes it now and then; whatever it says is not what this is about.
            if open
                .as_mut()
                .is_some_and(|it: &mut Connection| it.call(&["RAFT.NODE", "REMOVE", "1"]).is_err())
            {
                open = None;
            }
        })
    }
}

impl Drop for Meanwhile {
    fn drop(&mut self) {
        self.stopped.store(true, Ordering::Relaxed);
        // Its panic is in the output of the test.
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

#[test]
fn leaders_step_down_and_follow_while_the_time_of_day_runs_backwards() {
    let _serial = serial(LIMIT);
    let home = tempfile::tempdir().expect("a directory");
    let clock = Clock::build(home.path());
    let options = Options { environment: clock.environment(home.path()), ..Options::default() };
    let mut cluster = Cluster::start_with(&options);
    let clock = clock.run_backwards();
    let ports = cluster.ports();
    let asking: Vec<Meanwhile> =
        (0..4).flat_map(|_| ports.iter().map(|port| Meanwhile::ask(*port))).collect();
    for round in 0..4 {
        let leader = cluster.leader();
        let followers: Vec<usize> = (0..3).filter(|node| *node != leader).collect();
        followers.iter().for_each(|node| cluster.server(*node).pause());
        let info = |name: &str| cluster.try_info(leader).ok()?.remove(name);
        let stepped_down = holds_within(PATIENCE, || info("raft_role").is_some_and(|role| role != "leader"));
        followers.iter().for_each(|node| cluster.server(*node).resume());
        assert!(stepped_down, "node {leader} does not say that it leads no more");
        let mut client = cluster.client();
        client.patience = PATIENCE;
        let reply = client.repeat(&["SET", "round", &round.to_string()]);
        assert!(reply.is_ok(), "{reply}");
    }
    drop(asking);
    cluster.wait_converged();
    drop(clock);
    for node in 0..3 {
        assert_eq!(cluster.local(node, "GET round").text(), "3");
    }
}

#[test]
fn snapshots_and_clients_that_wait_go_on_while_the_time_of_day_runs_backwards() {
    let _serial = serial(LIMIT);
    let home = tempfile::tempdir().expect("a directory");
    let clock = Clock::build(home.path());
    let module_arguments = vec!["election-timeout=5000".to_owned()];
    let environment = clock.environment(home.path());
    let mut cluster = Cluster::start_with(&Options { environment, module_arguments, ..Options::default() });
    let _clock = clock.run_backwards();
    let leader = cluster.leader();
    let mut client = Connection::open(cluster.port(leader)).expect("a connection");
    client.set_timeout(PATIENCE).expect("a timeout");
    let compacted = client.call(&["RAFT.DEBUG", "COMPACT"]).expect("the end of the child is noticed");
    assert_eq!(compacted.text(), "OK");
    let followers: Vec<usize> = (0..3).filter(|node| *node != leader).collect();
    followers.iter().for_each(|node| cluster.server(*node).pause());
    let role = || cluster.try_info(leader).ok()?.remove("raft_role");
    assert!(
        holds_within(PATIENCE, || role().is_some_and(|role| role != "leader")),
        "it leads without a majority"
    );
    let mut client = Connection::open(cluster.port(leader)).expect("a connection");
    client.set_timeout(PATIENCE).expect("a timeout");
    let reply = client.call(&["SET", "key", "value"]).expect("patience ends");
    followers.iter().for_each(|node| cluster.server(*node).resume());
    assert!(reply.text().starts_with("CLUSTERDOWN"), "{reply}");
}

#[test]
fn member_with_a_wrong_clock_is_named_and_leads_only_by_force() {
    let _serial = serial(LIMIT);
    let home = tempfile::tempdir().expect("a directory");
    let clock = Clock::build(home.path());
    // At exactly two hours, an estimate that is a moment too low would read "119 min".
    clock.shift(2 * HOUR_US + HOUR_US / 60);
    let mut cluster = Cluster::start_calm(2);
    let leader = cluster.serving_leader();
    let leader = cluster.server_at(leader);
    let setup = Setup { environment: clock.environment(home.path()), ..Setup::with_module() };
    let ahead = Server::start(CALM.into_iter().fold(setup, Setup::module_argument));
    assert!(ask(&ahead, &format!("RAFT.CLUSTER JOIN {}", leader.address())).starts_with("OK"));
    let note = format!("the clock of {} is about 2 h ahead", ahead.address());
    wait_reply(leader, "RAFT.STATUS", &["Healthy: 3 voters", &note]);
    wait_reply(leader, "RAFT.STATUS MAP", &["obstacle clock"]);
    let transfer = format!("RAFT.TRANSFER_LEADER {}", ahead.address());
    let refusal = ask(leader, &transfer);
    assert!(refusal.contains("has a clock") && refusal.contains("FORCE"), "{refusal}");
    assert!(ahead.log_text().contains("this node has a clock that differs"));
    assert_eq!(ask(leader, &format!("{transfer} FORCE")), "OK");
    wait_reply(&ahead, "RAFT.HEALTH LEADER", &["leader"]);
    wait_reply(&ahead, "SET key value", &["OK"]);
}

/// Starts three voters, of which the first leads and the second has the `clock`. The third gets these `arguments`.
fn voters(clock: &Clock, home: &Path, arguments: &[&str]) -> [Server; 3] {
    let usual = || Setup::with_module().module_argument("election-timeout=2000");
    let shifted = Setup { environment: clock.environment(home), ..usual() };
    let third = arguments.iter().copied().fold(usual(), Setup::module_argument);
    let servers = [usual(), shifted, third].map(Server::start);
    assert!(ask(&servers[0], "RAFT.CLUSTER INIT").starts_with("OK"));
    for server in &servers[1..] {
        assert!(ask(server, &format!("RAFT.CLUSTER JOIN {}", servers[0].address())).starts_with("OK"));
    }
    wait_reply(&servers[0], "RAFT.STATUS", &["Healthy: 3 voters"]);
    servers
}

#[test]
fn elected_node_with_a_wrong_clock_hands_over_before_it_expires_a_lock() {
    let _serial = serial(LIMIT);
    let home = tempfile::tempdir().expect("a directory");
    let clock = Clock::build(home.path());
    clock.shift(2 * HOUR_US);
    let [mut leader, _ahead, mut right] = voters(&clock, home.path(), &[]);
    // Only the node with the wrong clock can win the election, because the other one lacks the lock.
    right.kill();
    assert_eq!(ask(&leader, "SET lock first NX EX 3600"), "OK");
    leader.kill();
    right.restart();
    wait_reply(&right, "GET lock", &["first"]);
    wait_reply(&right, "RAFT.HEALTH LEADER", &["leader"]);
}

#[test]
fn leader_whose_clock_jumps_expires_nothing_and_hands_over() {
    let _serial = serial(LIMIT);
    let home = tempfile::tempdir().expect("a directory");
    let clock = Clock::build(home.path());
    let [first, jumping, third] = voters(&clock, home.path(), &[]);
    for offset_us in [2 * HOUR_US, -2 * HOUR_US] {
        clock.shift(0);
        let transfer = format!("RAFT.TRANSFER_LEADER {}", jumping.address());
        wait_for("a hand-over", PATIENCE, || [&first, &third].iter().any(|it| ask(it, &transfer) == "OK"));
        wait_reply(&jumping, "SET lock first EX 3600", &["OK"]);
        clock.shift(offset_us);
        // The server expires the key for this read, or stores a time that the other clocks have passed.
        let mut client = jumping.connect();
        let reply = client.call(&["GETEX", "lock", "EX", "3600"]);
        assert!(reply.as_ref().map_or(true, |reply| reply.is_error("")), "{reply:?}");
        let has_lock = |server: &&Server| ask(server, "GET lock") == "first";
        wait_for("the lock at the next leader", PATIENCE, || [&first, &third].iter().any(has_lock));
    }
}

#[test]
fn only_dataset_with_a_wrong_clock_serves_once_the_clock_is_set() {
    let _serial = serial(LIMIT);
    let home = tempfile::tempdir().expect("a directory");
    let clock = Clock::build(home.path());
    clock.shift(2 * HOUR_US);
    let [mut leader, ahead, witness] = voters(&clock, home.path(), &["witness=yes"]);
    assert_eq!(ask(&leader, "SET lock first NX EX 3600"), "OK");
    leader.kill();
    let force = format!("RAFT.TRANSFER_LEADER {} FORCE", ahead.address());
    wait_reply(&witness, "RAFT.STATUS", &["UNHEALTHY", "has a clock that differs", &force]);
    clock.shift(0);
    wait_reply(&ahead, "GET lock", &["first"]);
}
