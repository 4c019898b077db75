//! Runs the checks of `parts.rs` from one queue. `scripts/test.sh` starts this program, and describes its arguments.

mod job;
mod parts;
mod queue;
mod report;

use std::collections::BTreeSet;
use std::path::Path;
use std::process::ExitCode;
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use job::{Job, Outcome};
use parts::{ALL, LINTS, Part, QUICK};
use queue::Queue;
use report::Report;

const PROGRESS_INTERVAL: Duration = Duration::from_secs(20);

fn main() -> ExitCode {
    let logs = std::env::var("TEST_LOGS").expect("scripts/test.sh sets TEST_LOGS");
    let mut arguments = std::env::args().skip(1);
    let names: Vec<String> = arguments.by_ref().take_while(|argument| argument != "--").collect();
    let filters: Vec<String> = arguments.collect();
    match choose(&Vec::from_iter(names.iter().map(String::as_str))) {
        Ok(parts) if run(&parts, &filters, Path::new(&logs)) => ExitCode::SUCCESS,
        Ok(_) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::from(2)
        }
    }
}

fn choose(names: &[&str]) -> Result<Vec<Part>, String> {
    match names {
        [] => Ok(ALL.to_vec()),
        ["--quick"] => Ok(QUICK.to_vec()),
        ["--ci"] => Ok(parts::for_ci()),
        ["--gate"] => Ok([ALL, LINTS].concat()),
        names => parts::named(&[ALL, LINTS].concat(), names),
    }
}

/// Returns whether all parts have passed.
fn run(parts: &[Part], filters: &[String], logs: &Path) -> bool {
    let slots = std::env::var("RUST_TEST_THREADS").ok().and_then(|text| text.parse().ok());
    let slots = slots.expect("RUST_TEST_THREADS is a number");
    let mut queue = Queue::new(parts, slots, thread::available_parallelism().map_or(1, usize::from));
    let (mut report, mut running) = (Report::start(), BTreeSet::new());
    let mut next_progress = Instant::now() + PROGRESS_INTERVAL;
    let (sender, ended) = mpsc::channel();
    loop {
        queue.admit(|part| {
            let jobs = Job::all_of(part, filters, logs);
            jobs.inspect_err(|error| println!("== {}: FAILED: {error}", part.name)).unwrap_or_default()
        });
        while let Some(job) = queue.start_next() {
            running.insert(job.name());
            let (sender, logs) = (sender.clone(), logs.to_owned());
            thread::spawn(move || {
                let outcome = job.run(&logs).unwrap_or_else(|error| Outcome {
                    output: format!("cannot run the job with its log in {}: {error}\n", logs.display()),
                    ..Outcome::default()
                });
                sender.send((job, outcome)).expect("the run waits for all jobs");
            });
        }
        if running.is_empty() {
            break;
        }
        if let Ok((job, outcome)) =
            ended.recv_timeout(next_progress.saturating_duration_since(Instant::now()))
        {
            running.remove(&job.name());
            queue.finish(job.part.name, outcome.has_passed);
            report.add(job, outcome);
        } else {
            report.print_progress(&running, queue.waiting_jobs());
            next_progress = Instant::now() + PROGRESS_INTERVAL;
        }
    }
    let verdicts: Vec<_> = parts.iter().map(|part| (*part, queue.verdict(part.name))).collect();
    report.print_summary(&verdicts);
    verdicts.iter().all(|(_, verdict)| *verdict == Some(true))
}
