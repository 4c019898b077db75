//! Two nodes with a large dataset and a witness go through all that happens to a cluster, under writes.
//!
//! `bench large MEGABYTES SECONDS [SETTING=VALUE ..]`, which `scripts/checks/large.sh` describes. The run prints what each step
//! costs, and asserts no time. It goes on after a failed step, and lists all failures at the end.
//!
//! The clients write the size of a snapshot in a third of the time. The steps come in an order in which, at a large
//! size, each has the cluster to itself.

mod background;
mod checks;
mod dataset;
mod node;
mod steps;

use std::fs;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::{Duration, Instant};

use cluster::load::Load;
use cluster::{PATIENCE, millis, seconds};

use background::{Background, Shared};
use dataset::Dataset;
use node::Node;

const MB: u64 = 1_000_000;
/// The places of the nodes. The others are 0 and 1.
const WITNESS: usize = 2;
/// How many times the clients write the size of a snapshot, at their usual rate.
const CYCLES: u32 = 3;
/// What a wait may take for each gigabyte, beyond [`PATIENCE`]. A dump takes a third of that.
const LIMIT_PER_GB: Duration = seconds(40);
const POLL: Duration = millis(50);

type Outcome<T = ()> = Result<T, String>;
type Step = fn(&mut Run) -> Outcome;

const STEPS: [(&str, Step); 10] = [
    ("join", Run::join),
    ("quiet", Run::quiet),
    ("comparison", Run::comparison),
    ("rollback", Run::rollback),
    ("restart", Run::restart),
    ("growth", Run::growth),
    ("backup", Run::backup),
    ("absence", Run::absence),
    ("new node", Run::new_node),
    ("rest", Run::rest),
];

struct Run {
    dataset: Dataset,
    /// The time under writes, and when it began.
    duration: Duration,
    began: Instant,
    /// How long a wait may take.
    limit: Duration,
    settings: Vec<String>,
    work: PathBuf,
    logs: PathBuf,
    nodes: Vec<Node>,
    shared: Arc<Shared>,
    /// No node may have a later term, unless the run has caused an election.
    term: u64,
    /// By place: the bytes of dumps that the run has asked for.
    asked_bytes: [u64; 3],
    /// By place: `raft_snapshots_created` before the first one that the log's growth causes.
    asked_snapshots: [u64; 2],
    rows: Vec<Vec<String>>,
    failures: Vec<String>,
}

pub fn run() {
    let arguments: Vec<String> = std::env::args().skip(2).collect();
    let number = |at: usize| arguments.get(at).and_then(|word| word.parse::<u64>().ok()).filter(|it| *it > 0);
    let (Some(megabytes), Some(duration)) = (number(0), number(1).map(seconds)) else {
        eprintln!("usage: bench large MEGABYTES SECONDS [SETTING=VALUE ..]");
        std::process::exit(2);
    };
    let verdict = judge(megabytes, duration, &arguments[2..]);
    println!("{}", verdict.as_ref().unwrap_or_else(|failure| failure));
    std::process::exit(verdict.is_err().into());
}

/// Returns the last line. The servers and their files are gone by then.
fn judge(megabytes: u64, duration: Duration, settings: &[String]) -> Outcome<String> {
    let work = tempfile::Builder::new().prefix("redisraft-large-").tempdir().expect("a directory");
    let logs = std::env::var_os("LOGS").map_or(work.path().into(), PathBuf::from);
    let logs =
        fs::create_dir_all(&logs).and_then(|()| logs.canonicalize()).expect("a directory for the logs");
    let dataset = Dataset::of(megabytes * MB);
    check_room(megabytes * MB, dataset.expected_dump_bytes(), work.path())?;
    let before = machine();
    let mut run = Run {
        dataset,
        duration,
        began: Instant::now(),
        limit: PATIENCE + LIMIT_PER_GB.mul_f64(megabytes as f64 / 1000.0),
        settings: settings.to_vec(),
        work: work.path().into(),
        logs,
        nodes: Vec::new(),
        shared: Arc::default(),
        term: 0,
        asked_bytes: [0; 3],
        asked_snapshots: [0; 2],
        rows: Vec::new(),
        failures: Vec::new(),
    };
    run.say(&format!("{before}; the servers' logs are in {}", run.logs.display()));
    run.found().map_err(|failure| format!("FAILED to begin: {failure}"))?;
    let answered = run.under_writes();
    run.nodes.clear();

    println!();
    crate::print_table(&[format!("{megabytes} MB"), "clients' p99 (longest wait), ms".into()], run.rows);
    println!("* Before: {before}\n* After: {}\n", machine());
    run.failures.iter().for_each(|failure| println!("FAILED: {failure}"));
    let counts = format!("{megabytes} MB, {answered} writes answered, {} checks failed", run.failures.len());
    if run.failures.is_empty() { Ok(counts) } else { Err(counts) }
}

impl Run {
    /// Runs the steps and the last checks. Returns how many writes were answered.
    fn under_writes(&mut self) -> u64 {
        let ports = [0, 1].map(|place| self.nodes[place].server.port());
        let homes = [0, 1, WITNESS].map(|place| self.home(place));
        self.began = Instant::now();
        let mut background = Background::start(self.shared.clone(), ports, self.dataset.clone(), homes);
        let load = Load::start_paced(&ports, 2, millis(20));
        for (name, step) in STEPS {
            self.say(&format!("-- {name}"));
            if self.began.elapsed() > self.duration + 2 * PATIENCE && name != "rest" {
                self.fail(&format!("{name}: not run, because the time is over"));
                continue;
            }
            if self.attempt(name, step).is_none() {
                self.attempt("after the failure", Run::revive);
            }
            self.attempt(name, Run::check_calm);
        }
        self.say("-- the last checks");
        let account = self.attempt("clients", |_| Ok(load.stop()));
        self.attempt("clients", |_| ensure(background.stop(), "the last writes were not answered"));
        self.attempt("dumps", Run::check_dumps);
        self.attempt("datasets", Run::check_datasets);
        for place in 0..WITNESS {
            self.attempt("writes", |run| run.check_values(place));
            if let Some(account) = &account {
                self.attempt("writes", |run| run.check_account(place, account));
            }
        }
        self.attempt("the last checks", Run::check_calm);
        self.shared.writes.load(SeqCst) + account.map_or(0, |account| account.answered() as u64)
    }

    /// Records an error or a panic of `work` as a failure.
    fn attempt<T>(&mut self, name: &str, work: impl FnOnce(&mut Run) -> Outcome<T>) -> Option<T> {
        let outcome = catch_unwind(AssertUnwindSafe(|| work(self))).unwrap_or_else(|panic| {
            let text = panic.downcast_ref::<String>().map_or("see the panic above", |text| text);
            Err(text.lines().next().unwrap_or_default().into())
        });
        outcome.map_err(|failure| self.fail(&format!("{name}: {failure}"))).ok()
    }

    fn fail(&mut self, failure: &str) {
        self.say(&format!("FAILED: {failure}"));
        self.failures.push(failure.into());
    }

    fn say(&self, text: &str) {
        println!("{:5.0} s  {text}", self.began.elapsed().as_secs_f64());
    }

    /// Adds a row to the table, with the clients' waits during `time`.
    fn row(&mut self, label: &str, cost: String, time: Option<Range<Instant>>) {
        let waits = time.and_then(|time| self.shared.waits_ms(&time));
        let waits = waits.map_or(String::new(), |[p99, longest]| format!("{p99:.1} ({longest:.0})"));
        self.say(&format!("| {label} | {cost} | {waits} |"));
        self.rows.push(vec![label.into(), cost, waits]);
    }

    fn home(&self, place: usize) -> PathBuf {
        self.work.join(place.to_string())
    }

    fn note_pids(&self) {
        for (pid, node) in self.shared.pids.iter().zip(&self.nodes) {
            pid.store(node.server.pid().unwrap_or(0), SeqCst);
        }
    }

    fn wait(&mut self, what: &str, condition: impl FnMut(&Run) -> Outcome<bool>) -> Outcome {
        self.wait_up_to(self.limit, what, condition)
    }

    /// An error of the condition counts as "not yet". A server that ends by itself ends the wait.
    fn wait_up_to(
        &mut self,
        limit: Duration,
        what: &str,
        mut condition: impl FnMut(&Run) -> Outcome<bool>,
    ) -> Outcome {
        let (began, mut told) = (Instant::now(), Instant::now());
        loop {
            let last = match condition(self) {
                Ok(true) => return Ok(()),
                Ok(false) => String::new(),
                Err(error) => format!(" ({error})"),
            };
            for node in &mut self.nodes {
                let has_ended = node.server.pid().is_some() && node.server.has_exited();
                ensure(!has_ended, format!("node {} has ended during the wait for {what}", node.name))?;
            }
            ensure(began.elapsed() < limit, format!("waited {} s for {what}{last}", limit.as_secs()))?;
            if told.elapsed() > PATIENCE {
                told = Instant::now();
                self.say(&format!("waiting for {what}{last}; {} MB of memory are free", free_memory() / MB));
            }
            // The end of a long wait need not be seen as exactly, and each look costs the servers something.
            std::thread::sleep((began.elapsed() / 100).clamp(POLL, 10 * POLL));
        }
    }

    /// The place of the node that executes commands, and that of the other one with a dataset.
    fn roles(&mut self) -> Outcome<(usize, usize)> {
        let mut found = None;
        self.wait("a leader", |run| {
            found = (0..WITNESS).find(|place| run.nodes[*place].call(&["SET", "leader", "1"]).is_ok());
            Ok(found.is_some())
        })?;
        Ok(found.map(|leader| (leader, 1 - leader)).expect("the condition has held"))
    }

    /// [`Run::roles`], once no node makes a snapshot.
    fn settled_roles(&mut self) -> Outcome<(usize, usize)> {
        let is_idle = |node: &Node| node.shows("raft_snapshot_in_progress", "no");
        self.wait("the end of a snapshot", |run| Ok(run.nodes[..WITNESS].iter().all(is_idle)))?;
        self.roles()
    }

    /// Waits until the node is a ready voter, and holds what the leader had committed at the look before.
    fn wait_current(&mut self, place: usize, leader: usize) -> Outcome {
        let mut wanted = u64::MAX;
        self.wait(&format!("node {} to catch up", self.nodes[place].name), |run| {
            let before =
                std::mem::replace(&mut wanted, run.nodes[leader].number("raft", "raft_commit_index")?);
            let info = run.nodes[place].info("raft")?;
            let held = if place == WITNESS { "raft_commit_index" } else { "raft_last_applied_index" };
            let is_current = info[held].parse().is_ok_and(|index: u64| index >= before);
            Ok(is_current && info["raft_is_voting"] == "yes" && info["raft_ready"] == "yes")
        })
    }

    /// Brings back the servers that a failed step has left stopped.
    fn revive(&mut self) -> Outcome {
        for node in &mut self.nodes {
            if node.server.has_exited() {
                node.kill();
                node.server.relaunch();
            }
            node.server.resume();
        }
        self.note_pids();
        Ok(())
    }
}

fn ensure(condition: bool, failure: impl Into<String>) -> Outcome {
    condition.then_some(()).ok_or_else(|| failure.into())
}

fn machine() -> String {
    let load = fs::read_to_string("/proc/loadavg").expect("Linux");
    format!(
        "load average {}; {}",
        load.split(' ').take(3).collect::<Vec<_>>().join(" "),
        crate::floor::text()
    )
}

fn free_memory() -> u64 {
    let table = fs::read_to_string("/proc/meminfo").expect("Linux");
    let line = table.lines().find_map(|line| line.strip_prefix("MemAvailable:")).expect("a line");
    line.trim_end_matches("kB").trim().parse::<u64>().expect("a number") * 1024
}

/// Each node may come to five snapshots and some segments on disk, and the backup to two snapshots.
fn check_room(memory_bytes: u64, dump_bytes: u64, work: &Path) -> Outcome {
    let said = Command::new("df").args(["--output=avail", "--block-size=1"]).arg(work).output();
    let said = String::from_utf8(said.expect("df can be started").stdout).expect("text");
    let free_disk = said.split_whitespace().last().and_then(|word| word.parse().ok()).expect("a number");
    let needs = [
        ("memory", free_memory(), 2 * (memory_bytes + memory_bytes / 10) + 500 * MB),
        ("disk in TMPDIR", free_disk, 17 * dump_bytes + 2000 * MB),
    ];
    for (what, free, needed) in needs {
        let (free, needed) = (free / MB, needed / MB);
        ensure(free >= needed, format!("this size needs {needed} MB of {what}, and {free} MB are free"))?;
    }
    ensure(Path::new("/proc/thread-self/children").exists(), "this kernel does not list a process's children")
}
