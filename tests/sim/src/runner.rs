//! Distributes seeds to worker processes, collects their results, and checks the coverage of the run.

use crate::groups::{Deployment, GROUP_SEEDS};
use crate::history::History;
use crate::{coverage, trace, Simulation};
use std::collections::{BTreeMap, VecDeque};
use std::io::{self, BufRead, BufReader, Write};
use std::ops::Range;
use std::path::Path;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::sync::Mutex;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// A run of fewer seeds may miss a mark by chance.
const SEEDS_FOR_COVERAGE: u64 = 200;
const GROUP_SEEDS_FOR_COVERAGE: u64 = 100;
/// From here on what is rare must have been seen, too.
const SEEDS_FOR_RARE: u64 = 5_000;
/// Lines of a failure that are shown.
const SHOWN_LINES: usize = 40;

/// What to run.
pub struct Run {
    pub seeds: Range<u64>,
    pub kept: Vec<u64>,
    pub fresh: u64,
    /// Go on behind the range for so long.
    pub duration: Option<Duration>,
    /// 0: one for each core.
    pub jobs: usize,
    pub fail_fast: bool,
    pub twice: bool,
    /// The marks are printed as a table for the documents.
    pub table: bool,
}

/// The first word of each line; empty lines and those that begin with `#` are comments.
pub fn read_seeds(path: &Path) -> Result<Vec<u64>, String> {
    let text = std::fs::read_to_string(path).map_err(|error| format!("{}: {error}", path.display()))?;
    let lines = text.lines().filter(|line| !line.trim().is_empty() && !line.starts_with('#'));
    let seed = |line: &str| {
        let word = line.split_whitespace().next().unwrap_or_default();
        word.parse().map_err(|_| format!("{}: '{word}' is not a seed", path.display()))
    };
    lines.map(seed).collect()
}

/// What a seed has come to.
struct Ran {
    operations: u64,
    entries: u64,
    fingerprint: u64,
    description: String,
}

fn simulate(seed: u64) -> Ran {
    let ran = |history: &History, clusters: &[Simulation], description| Ran {
        operations: history.answered + history.unknown,
        entries: clusters.iter().map(|cluster| cluster.judge.committed()).sum(),
        fingerprint: clusters.iter().fold(0, |all, cluster| all ^ cluster.fingerprint),
        description,
    };
    if GROUP_SEEDS.contains(&seed) {
        let mut deployment = Deployment::new(seed);
        log::info!("{:#?}", deployment.plan);
        deployment.groups.iter().for_each(|group| log::info!("{:#?}", group.plan));
        deployment.run();
        return ran(&deployment.history, &deployment.groups, deployment.describe());
    }
    let mut simulation = Simulation::new(seed);
    log::info!("{:#?}", simulation.plan);
    simulation.run();
    ran(&simulation.history, std::slice::from_ref(&simulation), simulation.describe())
}

/// Prints everything that happens in one seed.
pub fn replay(seed: u64) {
    trace::print(log::LevelFilter::Trace);
    let Ran { fingerprint, description, .. } = simulate(seed);
    println!("seed {seed}: fingerprint {fingerprint:016x}\n{description}");
}

/// The life of a worker: a seed on each line that comes in, a result on each that goes out.
pub fn work(twice: bool) {
    let mut output = io::stdout();
    for line in io::stdin().lines() {
        let seed: u64 = line.expect("a line").trim().parse().expect("a seed");
        let Ran { operations, entries, fingerprint, .. } = simulate(seed);
        let marks: Vec<String> =
            coverage::take().iter().map(|(name, count)| format!("{count} {name}")).collect();
        if twice {
            assert_eq!(simulate(seed).fingerprint, fingerprint, "seed {seed} has two histories");
            coverage::take();
        }
        writeln!(output, "{operations}\t{entries}\t{}", marks.join("\t")).expect("the parent reads");
        output.flush().expect("the parent reads");
    }
}

/// What all workers have found so far.
#[derive(Default)]
struct Found {
    seeds: u64,
    operations: u64,
    entries: u64,
    /// Of the seeds with one cluster, and of those with groups.
    marks: [BTreeMap<String, u64>; 2],
    failures: Vec<u64>,
}

struct Source {
    waiting: VecDeque<u64>,
    next: u64,
    until: Option<Instant>,
    stopped: bool,
}

impl Source {
    fn take(&mut self) -> Option<u64> {
        if self.stopped {
            return None;
        }
        self.waiting.pop_front().or_else(|| {
            let goes_on = self.until.is_some_and(|until| Instant::now() < until);
            self.next += u64::from(goes_on);
            goes_on.then_some(self.next - 1)
        })
    }
}

/// True: no seed failed, and the run has covered what it must.
pub fn run(run: Run) -> io::Result<bool> {
    let started = Instant::now();
    let cores = std::thread::available_parallelism()?.get();
    let jobs = if run.jobs == 0 { cores } else { run.jobs };
    let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let first_fresh = since_1970.as_micros() as u64;
    let mut waiting: VecDeque<u64> = run.kept.iter().copied().collect();
    waiting.extend(run.seeds.clone());
    waiting.extend(first_fresh..first_fresh + run.fresh);
    let until = run.duration.map(|duration| started + duration);
    let source = Mutex::new(Source { waiting, next: run.seeds.end, until, stopped: false });
    let found = Mutex::new(Found::default());
    std::thread::scope(|scope| {
        let drivers: Vec<_> =
            (0..jobs).map(|_| scope.spawn(|| drive(&source, &found, &run, started))).collect();
        drivers.into_iter().try_for_each(|driver| driver.join().expect("a driver does not panic"))
    })?;
    let found = found.into_inner().expect("no driver panics");
    Ok(report(&found, started.elapsed(), jobs, &run))
}

struct Worker {
    child: Child,
    input: ChildStdin,
    output: BufReader<ChildStdout>,
}

impl Worker {
    fn start(twice: bool) -> io::Result<Worker> {
        let mut command = Command::new(std::env::current_exe()?);
        command.arg("--worker").stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        if twice {
            command.arg("--twice");
        }
        let mut child = command.spawn()?;
        let input = child.stdin.take().expect("piped");
        let output = BufReader::new(child.stdout.take().expect("piped"));
        Ok(Worker { child, input, output })
    }

    /// The worker's result, or `None`: the seed has ended it.
    fn ask(&mut self, seed: u64) -> io::Result<Option<String>> {
        let mut line = String::new();
        writeln!(self.input, "{seed}")?;
        self.output.read_line(&mut line)?;
        Ok(line.ends_with('\n').then_some(line))
    }

    /// What it said before it ended.
    fn last_words(self) -> io::Result<String> {
        let Worker { child, input, .. } = self;
        drop(input);
        Ok(String::from_utf8_lossy(&child.wait_with_output()?.stderr).into_owned())
    }
}

fn drive(source: &Mutex<Source>, found: &Mutex<Found>, run: &Run, started: Instant) -> io::Result<()> {
    let mut worker = Worker::start(run.twice)?;
    loop {
        let Some(seed) = source.lock().expect("no driver panics").take() else { break };
        let result = worker.ask(seed)?;
        let mut found = found.lock().expect("no driver panics");
        found.seeds += 1;
        match result {
            Some(line) => found.add(seed, &line),
            None => {
                let words = std::mem::replace(&mut worker, Worker::start(run.twice)?).last_words()?;
                let shown: Vec<&str> = words.lines().take(SHOWN_LINES).collect();
                println!("seed {seed} FAILED; `sim --replay {seed}` shows it\n{}\n", shown.join("\n"));
                found.failures.push(seed);
                source.lock().expect("no driver panics").stopped |= run.fail_fast;
            }
        }
        if found.seeds.is_multiple_of(500) {
            println!("{} seeds in {:.0} s", found.seeds, started.elapsed().as_secs_f32());
        }
    }
    worker.last_words().map(drop)
}

impl Found {
    fn add(&mut self, seed: u64, line: &str) {
        let marks = &mut self.marks[usize::from(GROUP_SEEDS.contains(&seed))];
        let mut fields = line.trim_end().split('\t');
        let mut number = || fields.next().and_then(|field| field.parse::<u64>().ok()).unwrap_or(0);
        self.operations += number();
        self.entries += number();
        for field in fields {
            if let Some((count, name)) = field.split_once(' ') {
                *marks.entry(name.to_string()).or_insert(0) += count.parse::<u64>().unwrap_or(0);
            }
        }
    }
}

/// Prints the marks, and returns those that so many seeds should have reached more often.
fn report_marks(found: &Found, run: &Run) -> Vec<&'static str> {
    if run.table {
        println!("| seen | what |\n|---:|---|");
    }
    let mut missing = Vec::new();
    let mut show = |marks: &BTreeMap<String, u64>, name: &'static str, note: &str, least: u64| {
        let count = marks.get(name).copied().unwrap_or(0);
        match run.table {
            _ if marks.is_empty() => {}
            true => println!("| {count} | {name}{note} |"),
            false => println!("{count:>10}  {name}{note}"),
        }
        missing.extend((count < least).then_some(name));
    };
    let [alone, in_groups] = &found.marks;
    let group_seeds = in_groups.get(coverage::SEED_WITH_GROUPS).copied().unwrap_or(0);
    let seeds = found.seeds - group_seeds;
    let kept = coverage::KEPT.iter().filter(|_| !run.kept.is_empty());
    let of_duties = coverage::OF_DUTIES.iter().filter(|_| alone.contains_key(coverage::SEED_WITH_DUTIES));
    for name in coverage::EXPECTED.iter().chain(kept).chain(of_duties) {
        show(alone, name, "", u64::from(seeds >= SEEDS_FOR_COVERAGE));
    }
    for name in coverage::RARE {
        show(alone, name, " (rare)", u64::from(seeds >= SEEDS_FOR_RARE));
    }
    for name in coverage::OF_GROUPS {
        let least = if *name == coverage::KEYS_MOVED { group_seeds } else { 1 };
        show(in_groups, name, " (groups)", if group_seeds >= GROUP_SEEDS_FOR_COVERAGE { least } else { 0 });
    }
    for name in coverage::RARE_OF_GROUPS {
        show(in_groups, name, " (groups, rare)", u64::from(group_seeds >= SEEDS_FOR_RARE));
    }
    missing
}

fn report(found: &Found, duration: Duration, jobs: usize, run: &Run) -> bool {
    let missing = report_marks(found, run);
    let per_minute = found.seeds as f64 * 60.0 / duration.as_secs_f64();
    println!(
        "{} seeds, {} failed; {} operations, {} entries; {:.0} s, {per_minute:.0} seeds a minute with {jobs} workers",
        found.seeds,
        found.failures.len(),
        found.operations,
        found.entries,
        duration.as_secs_f64()
    );
    if !found.failures.is_empty() {
        println!("failed seeds: {:?}", found.failures);
    } else if !missing.is_empty() {
        println!("seen too seldom or never: {}: the run proves too little", missing.join(", "));
    }
    found.failures.is_empty() && missing.is_empty()
}
