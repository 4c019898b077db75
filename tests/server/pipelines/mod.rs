//! A seeded stress test of pipelines: no ordinary client gets wrong bytes, hangs, or crashes a server.
//!
//! Clients of the leader, a follower and a witness send random commands of random sizes over TCP, Unix sockets and TLS. They read
//! slowly, leave and are killed, while leadership goes back and forth. Forwarding is on in one half of a run. For a longer run:
//!
//! ```text
//! PIPELINES_SECONDS=60 PIPELINES_SEED=$RANDOM IO_THREADS=2 REDIS_SERVER=target/servers/valkey-9.1/redis-server \
//!     cargo test --workspace --test server pipelines::on_the_chosen_server -- --nocapture
//! ```
//!
//! A seed fixes what each connection does, but not how the connections interleave. `on_a_plain_server` tells whether a fault
//! needs the module.

mod model;
mod run;
mod session;
mod workload;

use std::thread::sleep;
use std::time::{Duration, Instant};

use cluster::{CALM, Cluster, Options, PATIENCE, Server, Setup};
use cluster::{holds_within, millis, number_of, preferred_server, seconds, serial, wait_for};

use crate::sites::start_with_witness;
use crate::sockets::Transports;
use run::Run;
use workload::Random;

/// The least number of hand-overs in each half of a run.
const HAND_OVERS: u64 = 2;

#[test]
fn on_the_chosen_server() {
    stress(Options::default());
}

/// Unless `REDIS_SERVER` is set this runs on Valkey 9, whose threads change a client's list of replies.
#[test]
fn with_io_threads() {
    let server = preferred_server("valkey-9.1");
    stress(Options { server, io_threads: Some(2), ..Options::default() });
}

#[test]
#[ignore = "tests the server without the module: scripts/release.sh long"]
fn on_a_plain_server() {
    let _serial = serial(length() + seconds(120));
    let mut options = options_of_all(Options::default());
    let transports = Transports::add_to(&mut options);
    let setup = Setup { module: None, ..Setup::with_module() };
    let mut setup = setup.server_arguments(options.server_arguments.as_ref().expect("arguments"));
    if options.tls_port {
        setup = setup.server_arguments(&format!("--tls-port {}", cluster::free_port()));
    }
    let server = Server::start(setup);
    let run = Run::new(&[&server], &transports);
    run.play("plain", &mut Random(seed()), |_| {
        holds_within(length(), || run.is_over());
    });
    run.judge(&format!("seed {}", seed()));
}

fn length() -> Duration {
    seconds(number_of("PIPELINES_SECONDS", 4))
}

fn seed() -> u64 {
    number_of("PIPELINES_SEED", 1)
}

fn options_of_all(options: Options) -> Options {
    let module_arguments = CALM.iter().chain(&["main-stall-limit=0"]).map(|word| word.to_string()).collect();
    // Blocking commands time out sooner.
    Options { module_arguments, server_arguments: Some("--hz 100".to_owned()), ..options }
}

fn stress(options: Options) {
    let _serial = serial(length() + seconds(120));
    let mut options = options_of_all(options);
    let transports = Transports::add_to(&mut options);
    let mut cluster = start_with_witness(options);
    let mut random = Random(seed());
    for forwarding in ["yes", "no"] {
        let servers: Vec<&Server> = (0..cluster.size()).map(|node| cluster.server_at(node)).collect();
        for server in &servers {
            assert!(server.connect().run(&format!("CONFIG SET raft.follower-proxy {forwarding}")).is_ok());
        }
        let run = Run::new(&servers, &transports);
        run.play(forwarding, &mut random, |random| hand_over_until_done(&mut cluster, &run, random));
        assert_eq!(crashed(&mut cluster), None, "the server of this node has crashed");
        run.judge(&format!("seed {}, forwarding {forwarding}", seed()));
    }
    wait_for("both datasets to be equal", PATIENCE, || cluster.digest(0) == cluster.digest(1));
}

fn hand_over_until_done(cluster: &mut Cluster, run: &Run, random: &mut Random) {
    let (started, mut count) = (Instant::now(), 0);
    while started.elapsed() < length() / 2 || count < HAND_OVERS || !run.has_covered_all() {
        sleep(millis(random.within(100..1200) as u64));
        if run.is_over() || crashed(cluster).is_some() {
            return;
        }
        let other = 1 - cluster.serving_leader();
        run.during_hand_over(|| cluster.transfer(other));
        count += 1;
    }
}

/// A node whose server has ended, or writes its crash report.
fn crashed(cluster: &mut Cluster) -> Option<usize> {
    (0..cluster.size()).find(|node| {
        cluster.server(*node).has_exited() || cluster.server_at(*node).log_text().contains("BUG REPORT START")
    })
}
