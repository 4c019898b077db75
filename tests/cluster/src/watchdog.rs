//! Few server tests at a time, and none for ever.

use std::collections::BTreeMap;
use std::io::Write;
use std::path::PathBuf;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::PATIENCE;

/// How much slower than the machine for which a test says its limit another one may be.
const SLOWEST: u32 = 5;

static RUNNING: Mutex<usize> = Mutex::new(0);
static ENDED: Condvar = Condvar::new();
static CHILDREN: Mutex<BTreeMap<i32, Child>> = Mutex::new(BTreeMap::new());

struct Child {
    log: PathBuf,
    /// The test runner names a thread after its test. A thread that a test has spawned has no name.
    test: Option<String>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The processes of the servers that run.
pub(crate) fn children() -> Vec<i32> {
    lock(&CHILDREN).keys().copied().collect()
}

/// Holds the place of a running test; see [`serial`].
pub struct Serial {
    /// Dropping the sender ends the watchdog, which returns whether the test was in time.
    watchdog: Option<(Sender<()>, JoinHandle<bool>)>,
}

impl Drop for Serial {
    fn drop(&mut self) {
        let (running, watchdog) = self.watchdog.take().expect("dropped once");
        drop(running);
        let was_in_time = watchdog.join().unwrap_or(false);
        *lock(&RUNNING) -= 1;
        ENDED.notify_one();
        assert!(was_in_time || std::thread::panicking(), "the test exceeded its time limit");
    }
}

/// A server test waits more than half of its time. `scripts/lib/prepare.sh` gives the test runner as many threads.
const TESTS_PER_CORE: usize = 2;

/// Waits until the machine has room for another server test, then allows this one [`SLOWEST`] times `limit`. The test
/// keeps the result until its end. When it takes longer, its servers are killed and it fails. The process ends only if
/// the test hangs even without its servers.
pub fn serial(limit: Duration) -> Serial {
    let places = TESTS_PER_CORE * std::thread::available_parallelism().map_or(1, usize::from);
    *ENDED
        .wait_while(lock(&RUNNING), |running| *running >= places)
        .unwrap_or_else(PoisonError::into_inner) += 1;
    let limit = limit * SLOWEST;
    let name = std::thread::current().name().unwrap_or("test").to_owned();
    let (running, ended) = channel();
    let watchdog = std::thread::spawn(move || {
        if ended.recv_timeout(limit) != Err(RecvTimeoutError::Timeout) {
            return true;
        }
        kill_children(&format!("{name}: not finished after {limit:?}"), Some(&name));
        if ended.recv_timeout(2 * PATIENCE) == Err(RecvTimeoutError::Timeout) {
            kill_children(&format!("{name}: hangs even without its servers"), None);
            std::process::exit(101);
        }
        false
    });
    Serial { watchdog: Some((running, watchdog)) }
}

/// Notes a child, so that a test that hangs can be ended without leaving it behind.
pub fn note_child(pid: i32, log: PathBuf) {
    lock(&CHILDREN).insert(pid, Child { log, test: std::thread::current().name().map(str::to_owned) });
}

/// Forgets a child that has been waited for: its pid may belong to somebody else from now on.
pub fn forget_child(pid: i32) {
    lock(&CHILDREN).remove(&pid);
}

/// Kills the servers of one test, or of all.
fn kill_children(reason: &str, test: Option<&str>) {
    // Written past the capture of the test runner, which a process that exits does not print.
    let mut stderr = std::io::stderr();
    let _ = writeln!(stderr, "\n{reason}; the servers are killed");
    for (pid, child) in
        lock(&CHILDREN).iter().filter(|(_, child)| test.is_none() || child.test.as_deref() == test)
    {
        let _ = writeln!(stderr, "--- log of pid {pid}\n{}", super::server::tail(&child.log, 40));
        let _ = kill(Pid::from_raw(*pid), Signal::SIGKILL);
    }
}
