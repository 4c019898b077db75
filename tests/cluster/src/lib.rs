//! The harness of the server tests: real `redis-server` processes with the module, real sockets, real faults.
//!
//! * [`Server`] is one process: started, killed with -9, paused, resumed, restarted in its own directory.
//! * [`Cluster`] is a group of them, with the questions that tests ask: who leads, have all converged.
//! * [`Deployment`] is several of those, which share the slots.
//! * [`Connection`] is one RESP socket under exact control; [`Client`] follows the leader and knows of every
//!   command whether it was answered, refused, or has an unknown outcome.
//! * [`strict`] holds clients that take no error, [`Hung`] makes one thread stand still.
//! * [`Proxy`] stands between peers and applies faults to a directed pair of nodes.
//! * [`machine`] gives servers machines of their own, whose cables can be pulled.
//! * [`hand_over`] helps tests of `RAFT.TRANSFER_LEADER` cope with a slow election.
//! * [`require!`] states what a test needs.
//! * [`built`] finds the modules and programs that Cargo has built.
//! * [`damage`] flips bits in the files of a log and reads them back;
//! * [`load`] writes while something is being broken; [`history`] judges what clients saw.
//!
//! Nothing outlives a test: children are killed by pid when their owner is dropped, and a watchdog ends a test
//! that hangs. The environment variables are `REDISRAFT_SO` (the module), `REDIS_SERVER` (the server binary)
//! and `FULL=1` (the long form of the fault loops).

pub mod built;
mod client;
pub mod damage;
mod deployment;
mod filler;
mod group;
pub mod hand_over;
mod hang;
pub mod history;
mod libraries;
pub mod load;
pub mod machine;
mod ports;
mod proxy;
mod require;
mod server;
pub mod strict;
mod wait;
mod watchdog;
mod wire;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

pub use built::module_library;
pub use client::{Client, Failure};
pub use deployment::Deployment;
pub use filler::Filler;
pub use group::{CALM, Cluster, Info, Options, parse_info};
pub use hang::Hung;
pub use libraries::libraries;
pub use ports::{free_port, peer_port};
pub use proxy::{Fault, Proxy};
pub use require::skip;
pub use server::{Account, Server, Setup};
pub use server::{can_mount, fetched_server, mixed_in, preferred_server, redis_server, server_name};
pub use wait::{holds_within, wait_for};
pub use watchdog::{Serial, serial};
pub use wire::{Connection, Value, encode};

/// How long what must come may take at least: no test fails because the machine stood still for some seconds. Who
/// tests that something does not come, or comes soon, uses [`holds_within`] or a clock of its own.
pub const PATIENCE: Duration = Duration::from_secs(60);

/// The root of the checkout.
fn repository() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).expect("this crate is tests/cluster")
}

/// A script that keeps its server busy for so much processor time, and then runs `then`. The wall clock would not do: it stands still
/// during a script since Redis 7.2, and faults move it. Scripts have `os.clock` since Redis 7.4. The inner loop makes the
/// server notice the script in time, as it looks only after every 100,000 instructions.
pub fn slow_script(time: Duration, then: &str) -> String {
    let seconds = time.as_secs_f64();
    format!(
        "local found, clock = pcall(function() return os.clock end) \
         if not found then clock = function() \
         local system, user = redis.call('INFO', 'cpu'):match('sys:([%d.]+).-user:([%d.]+)') return system + user end end \
         local stop = clock() + {seconds} while clock() < stop do for _ = 1, 1e4 do end end {then}"
    )
}

/// Compiles the C source of a module, or of a library to preload, into `directory`.
///
/// # Panics
/// When there is no C compiler, or it refuses.
pub fn compile_library(directory: &Path, name: &str, source: &str) -> PathBuf {
    let [file, library] = ["c", "so"].map(|extension| directory.join(name).with_extension(extension));
    std::fs::write(&file, source).expect("the source can be written");
    let mut compiler = Command::new("cc");
    compiler.args(["-std=gnu2x", "-shared", "-fPIC", "-pthread", "-o"]).arg(&library).arg(file).arg("-ldl");
    let output = compiler.output().expect("cc can be started");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    library
}

/// Whether the leader runs commands itself. Redis 7.0 does not tell a filter who sends a command: there the module executes it.
pub fn is_native(connection: &mut Connection) -> bool {
    !parse_info(&connection.run("INFO server").text())["redis_version"].starts_with("7.0.")
}

/// The number in a variable of the environment.
pub fn number_of(variable: &str, default: u64) -> u64 {
    std::env::var(variable).map_or(default, |text| text.parse().expect("a number"))
}

/// Whether `FULL=1` asks for the long form of the fault loops.
pub fn full_run() -> bool {
    std::env::var("FULL").is_ok_and(|value| value == "1")
}

/// Rounds of a fault loop: 8 by default, 20 with `FULL=1`.
pub fn fault_rounds() -> usize {
    if full_run() { 20 } else { 8 }
}

pub const fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

pub const fn millis(count: u64) -> Duration {
    Duration::from_millis(count)
}
