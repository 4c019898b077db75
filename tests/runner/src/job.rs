//! One process of a part: how it is started, and what it has cost.

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use crate::parts::{Part, Share, Work};

/// Runs the line in `$1` with all its output on the standard error, and prints the CPU time on the standard output.
const TIMED: &str = r#"(set -euo pipefail; eval "$1") >&2; status=$?; times; exit $status"#;

pub struct Job {
    pub part: Part,
    /// The name of the test, if the part has a job for each.
    pub test: Option<String>,
    line: String,
}

#[derive(Default)]
pub struct Outcome {
    pub has_passed: bool,
    pub output: String,
    pub wall: Duration,
    /// Includes all descendants that were waited for, such as the servers of a test.
    pub cpu: Duration,
}

impl Job {
    /// The jobs of a part. If there are `filters`, a test must contain one of them in its name.
    pub fn all_of(part: Part, filters: &[String], logs: &Path) -> io::Result<Vec<Job>> {
        let (program, arguments) = match part.work {
            Work::Command(line) => return Ok(vec![Job { part, test: None, line: line.to_owned() }]),
            Work::Tests { program, arguments } => (logs.join("programs").join(program), arguments.join(" ")),
        };
        let ignored = list_tests(&program, "--ignored")?;
        let mut tests = list_tests(&program, &arguments)?;
        tests.retain(|test| !ignored.contains(test));
        tests.retain(|test| filters.is_empty() || filters.iter().any(|filter| test.contains(filter)));
        if tests.is_empty() {
            return Err(io::Error::other(format!("no test of {} matches {filters:?}", part.name)));
        }
        // With one thread, a test would run on the main thread. The harness needs a thread with the test's name.
        let line = |test: &str| format!("{} --test-threads=2 --exact {test}", program.display());
        Ok(tests.into_iter().map(|test| Job { part, line: line(&test), test: Some(test) }).collect())
    }

    pub fn name(&self) -> String {
        self.test.as_ref().map_or(self.part.name.to_owned(), |test| format!("{} {test}", self.part.name))
    }

    /// The output goes to a file, because a pipe would stay open for as long as any process that the job leaves behind.
    pub fn run(&self, logs: &Path) -> io::Result<Outcome> {
        let log = logs.join(format!("{}.log", self.name().replace("::", ".").replace(' ', ".")));
        let niceness = if self.part.share == Share::Idle { "19" } else { "0" };
        let server = if self.part.needs.contains(&"servers") { self.part.server } else { "installed" };
        let line = format!("export REDIS_SERVER=\"$(server_of {server})\"; {}", self.line);
        let started = Instant::now();
        let ended = Command::new("nice")
            .args(["-n", niceness, "bash", "-c", TIMED, "bash", &line])
            .stdin(Stdio::null())
            .stderr(File::create(&log)?)
            .output()?;
        Ok(Outcome {
            has_passed: ended.status.success(),
            output: String::from_utf8_lossy(&fs::read(&log)?).into_owned(),
            wall: started.elapsed(),
            cpu: sum_of_times(&String::from_utf8_lossy(&ended.stdout)),
        })
    }
}

fn list_tests(program: &Path, arguments: &str) -> io::Result<Vec<String>> {
    let failure = |reason: String| io::Error::other(format!("{} --list: {reason}", program.display()));
    let listed = Command::new(program).arg("--list").args(arguments.split_whitespace()).output();
    let listed = listed.map_err(|error| failure(error.to_string()))?;
    if !listed.status.success() {
        return Err(failure(String::from_utf8_lossy(&listed.stderr).into_owned()));
    }
    let text = String::from_utf8_lossy(&listed.stdout);
    Ok(text.lines().filter_map(|line| line.strip_suffix(": test")).map(str::to_owned).collect())
}

/// Adds up what bash's `times` prints, such as `1m2.500s`. The decimal mark is that of the locale.
fn sum_of_times(text: &str) -> Duration {
    let read = |word: &str| {
        let (minutes, seconds) = word.strip_suffix('s')?.split_once('m')?;
        Some(60.0 * minutes.parse::<f64>().ok()? + seconds.replace(',', ".").parse::<f64>().ok()?)
    };
    text.split_whitespace().filter_map(read).map(Duration::from_secs_f64).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_time_is_the_sum_of_user_and_system_time_of_the_shell_and_its_children() {
        assert_eq!(sum_of_times("0m0.250s 0m0.250s\n1m2.000s 0m1,500s\n"), Duration::from_secs(64));
    }
}
