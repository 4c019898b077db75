//! What a run prints: the output of each job, lines of progress, and the times.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use crate::job::{Job, Outcome};
use crate::parts::Part;

/// How many of the most expensive tests the summary names.
const COSTLIEST: usize = 15;

struct Ended {
    job: Job,
    outcome: Outcome,
    /// Since the start of the run.
    at: Duration,
}

pub struct Report {
    started: Instant,
    ended: Vec<Ended>,
}

impl Report {
    pub fn start() -> Self {
        Self { started: Instant::now(), ended: Vec::new() }
    }

    /// Prints one line for a test that has passed, and the whole output of any other job.
    pub fn add(&mut self, job: Job, outcome: Outcome) {
        let is_skipped = outcome.output.contains("SKIPPED ");
        if job.test.is_none() || !outcome.has_passed || is_skipped {
            print!("{}", outcome.output);
        }
        let verdict = match (outcome.has_passed, is_skipped && job.test.is_some()) {
            (true, false) => "passed",
            (true, true) => "skipped",
            (false, _) => "FAILED",
        };
        let [wall, cpu] = [outcome.wall, outcome.cpu].map(|time| time.as_secs_f64());
        println!("== {}: {verdict} in {wall:.1} s, {cpu:.1} s of CPU", job.name());
        self.ended.push(Ended { job, outcome, at: self.started.elapsed() });
    }

    pub fn print_progress(&self, running: &BTreeSet<String>, waiting: usize) {
        println!(
            "-- after {} s: {} jobs ended, {} of them badly, {waiting} waiting; running: {}",
            self.started.elapsed().as_secs(),
            self.ended.len(),
            self.failures().count(),
            Vec::from_iter(running.iter().map(String::as_str)).join(", ")
        );
    }

    pub fn print_summary(&self, verdicts: &[(Part, Option<bool>)]) {
        self.print_costliest_tests();
        println!("\n{:<18}{:>6}{:>9}{:>9}{:>9}", "part", "jobs", "start s", "end s", "CPU s");
        for (part, verdict) in verdicts {
            let verdict = match verdict {
                Some(true) => "passed".to_owned(),
                Some(false) => "FAILED".to_owned(),
                None => format!("NOT RUN: it needs {}", part.needs.join(", ")),
            };
            let jobs = self.ended.iter().filter(|ended| ended.job.part.name == part.name);
            println!("{}  {verdict}", row(part.name, jobs));
        }
        println!("{}\n", row("all", self.ended.iter()));
        // The logs of servers bury the reasons, so they are repeated at the end.
        for Ended { job, outcome, .. } in self.failures() {
            println!("FAILED: {}", job.name());
            reasons(&outcome.output).iter().for_each(|line| println!("    {line:.300}"));
        }
    }

    fn print_costliest_tests(&self) {
        let mut tests: Vec<&Ended> = self.ended.iter().filter(|ended| ended.job.test.is_some()).collect();
        tests.sort_by_key(|ended| Reverse(ended.outcome.cpu));
        if tests.len() > COSTLIEST {
            println!("\nthe tests with the most CPU time:");
            for Ended { job, outcome, .. } in &tests[..COSTLIEST] {
                println!("{:>7.1} s  {}", outcome.cpu.as_secs_f64(), job.name());
            }
        }
    }

    fn failures(&self) -> impl Iterator<Item = &Ended> {
        self.ended.iter().filter(|ended| !ended.outcome.has_passed)
    }
}

fn row<'a>(name: &str, jobs: impl Iterator<Item = &'a Ended> + Clone) -> String {
    let start =
        jobs.clone().map(|ended| ended.at.saturating_sub(ended.outcome.wall)).min().unwrap_or_default();
    let end = jobs.clone().map(|ended| ended.at).max().unwrap_or_default();
    let cpu: Duration = jobs.clone().map(|ended| ended.outcome.cpu).sum();
    format!("{name:<18}{:>6}{:>9}{:>9}{:>9}", jobs.count(), start.as_secs(), end.as_secs(), cpu.as_secs())
}

/// The first lines of each panic in the output, or else its last lines.
fn reasons(output: &str) -> Vec<&str> {
    let lines: Vec<&str> = output.lines().collect();
    let panics = (0..lines.len())
        .filter(|at| lines[*at].starts_with("thread '") && lines[*at].contains("panicked at"));
    let found: Vec<&str> = panics.flat_map(|at| lines[at..].iter().take(4).copied()).collect();
    if found.is_empty() { lines[lines.len().saturating_sub(10)..].to_vec() } else { found }
}
