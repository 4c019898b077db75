//! Distributes seeds to worker processes, collects their results, and checks the coverage of the run.

use crate::features::{Choice, Feature, Seed};
use crate::groups::Deployment;
use crate::history::History;
use crate::tally::Tally;
use crate::{Simulation, coverage, trace};
use std::collections::VecDeque;
use std::io::{self, BufRead, BufReader, Write};
use std::ops::Range;
use std::path::Path;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::sync::Mutex;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// Lines of a failure that are shown.
const SHOWN_LINES: usize = 40;

/// What to run.
pub struct Run {
    pub seeds: Range<u64>,
    /// For all seeds but the kept ones.
    pub choice: Choice,
    pub kept: Vec<Seed>,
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
pub fn read_seeds(path: &Path) -> Result<Vec<Seed>, String> {
    let text = std::fs::read_to_string(path).map_err(|error| format!("{}: {error}", path.display()))?;
    let lines = text.lines().filter(|line| !line.trim().is_empty() && !line.starts_with('#'));
    let seed = |line: &str| {
        let word = line.split_whitespace().next().unwrap_or_default();
        Choice::default().parse(word).map_err(|error| format!("{}: {error}", path.display()))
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

fn simulate(seed: Seed) -> Ran {
    let ran = |history: &History, clusters: &[Simulation], description| Ran {
        operations: history.answered + history.unknown,
        entries: clusters.iter().map(|cluster| cluster.judge.committed()).sum(),
        fingerprint: clusters.iter().fold(0, |all, cluster| all ^ cluster.fingerprint),
        description,
    };
    if seed.features.has(Feature::Groups) {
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
pub fn replay(seed: Seed) {
    trace::print(log::LevelFilter::Trace);
    let Ran { fingerprint, description, .. } = simulate(seed);
    println!("seed {seed}: fingerprint {fingerprint:016x}\n{description}");
}

/// The life of a worker: a seed on each line that comes in, a result on each that goes out.
pub fn work(twice: bool) {
    let mut output = io::stdout();
    for line in io::stdin().lines() {
        let seed = Choice::default().parse(line.expect("a line").trim()).expect("a seed");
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
    tally: Tally,
    failures: Vec<String>,
}

struct Source {
    waiting: VecDeque<Seed>,
    choice: Choice,
    next: u64,
    until: Option<Instant>,
    stopped: bool,
}

impl Source {
    fn take(&mut self) -> Option<Seed> {
        if self.stopped {
            return None;
        }
        self.waiting.pop_front().or_else(|| {
            let goes_on = self.until.is_some_and(|until| Instant::now() < until);
            self.next += u64::from(goes_on);
            goes_on.then(|| self.choice.seed(self.next - 1))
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
    let numbers = run.seeds.clone().chain(first_fresh..first_fresh + run.fresh);
    let waiting = run.kept.iter().copied().chain(numbers.map(|number| run.choice.seed(number))).collect();
    let until = run.duration.map(|duration| started + duration);
    let source =
        Mutex::new(Source { waiting, choice: run.choice, next: run.seeds.end, until, stopped: false });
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
        // The allocator would return the memory of each seed, and the next one would wait for it to be zeroed.
        command.env("MIMALLOC_PURGE_DELAY", "-1");
        if twice {
            command.arg("--twice");
        }
        let mut child = command.spawn()?;
        let input = child.stdin.take().expect("piped");
        let output = BufReader::new(child.stdout.take().expect("piped"));
        Ok(Worker { child, input, output })
    }

    /// The worker's result, or `None`: the seed has ended it.
    fn ask(&mut self, seed: Seed) -> io::Result<Option<String>> {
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
                found.failures.push(seed.to_string());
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
    fn add(&mut self, seed: Seed, line: &str) {
        let mut fields = line.trim_end().split('\t');
        let mut number = || fields.next().and_then(|field| field.parse::<u64>().ok()).unwrap_or(0);
        self.operations += number();
        self.entries += number();
        let marks = fields.filter_map(|field| field.split_once(' '));
        self.tally.add(seed.features, marks.map(|(count, name)| (name, count.parse().unwrap_or(0))));
    }
}

/// The last line has the counts.
fn report(found: &Found, duration: Duration, jobs: usize, run: &Run) -> bool {
    let mut missing = found.tally.report_marks(run.table);
    found.tally.report_features();
    let mut rarest = String::new();
    if run.choice == Choice::default() {
        missing.extend(found.tally.missing_pairs());
        rarest = format!("; rarest pair: {}", found.tally.rarest_pair());
    }
    if !found.failures.is_empty() {
        println!("failed seeds: {}", found.failures.join(" "));
    } else if !missing.is_empty() {
        println!("seen too seldom or never: {}: the run proves too little", missing.join(", "));
    }
    let per_minute = found.seeds as f64 * 60.0 / duration.as_secs_f64();
    println!(
        "{} seeds, {} failed; {} operations, {} entries; {:.0} s, {per_minute:.0} seeds a minute with {jobs} workers{rarest}",
        found.seeds,
        found.failures.len(),
        found.operations,
        found.entries,
        duration.as_secs_f64()
    );
    found.failures.is_empty() && missing.is_empty()
}
