//! Plays docs/tutorial.md in one shell, on real servers.
//!
//! Each `sh` block of the page is a step. It must print the `text` block that follows it, or nothing if there is none.
//! `<words>` in that block stand for any text, and the number of blanks does not count.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};

use cluster::{CALM, PATIENCE, seconds, serial};

use crate::latency::NEVER_SLOW;
use crate::sandbox::{Home, free_ports};

/// The sandbox's default port. The test replaces it, and those of the three nodes after it.
const PORT: u16 = 6400;
/// The shell prints this line after each step.
const END_OF_STEP: &str = "-- end of step";

/// How the test's shell differs from a reader's:
/// * `redis-cli` prints as it does on a terminal, unless the page pipes its output;
/// * Python is the one that has Debian's packages;
/// * nodes have long timeouts, so that only a kill changes the leader on a slow machine, and the status reports nothing
///   as slow;
/// * `start` returns only when the status lists the gateway, as a reader needs a few seconds for the next step.
const PRELUDE: &str = r#"
exec 2>&1
redis-cli() { if [ /dev/stdout -ef /proc/$$/fd/1 ]; then set -- --no-raw "$@"; fi; command redis-cli "$@"; }
python3() { /usr/bin/python3 "$@"; }
redis-raft-sandbox() {
    [ "$1" = start ] || { command redis-raft-sandbox "$@"; return; }
    command redis-raft-sandbox "$@" -- $PATIENT || return
    until redis-cli -p $((RAFT_SANDBOX_PORT + 2)) RAFT.STATUS | grep -q GATEWAY; do sleep 0.2; done
}
"#;

struct Step {
    commands: String,
    output: String,
}

impl Step {
    fn is_answered_by(&self, printed: &str) -> bool {
        let squeezed = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
        let is_like = |(shown, line): (&str, &str)| fits(&squeezed(shown), &squeezed(line));
        self.output.lines().count() == printed.lines().count()
            && self.output.lines().zip(printed.lines()).all(is_like)
    }
}

/// Takes the note on the server's defects out of a status, because the page shows a release that has none.
fn without_defects(printed: String) -> String {
    let mut lines: Vec<&str> =
        printed.lines().map(|line| line.split_once(')').map_or(line, |it| it.1)).collect();
    let Some(start) = lines.iter().position(|line| line.contains(" has defects that can harm data")) else {
        return printed;
    };
    let length = lines[start + 1..].iter().take_while(|line| line.starts_with("   ")).count();
    lines.drain(start - 1..=start + length);
    (1..).zip(lines).map(|(number, line)| format!("{number}){line}\n")).collect()
}

fn fits(shown: &str, line: &str) -> bool {
    let Some((start, rest)) = shown.split_once('<') else { return line == shown };
    let (_, rest) = rest.split_once('>').expect("the end of the placeholder");
    line.strip_prefix(start)
        .is_some_and(|line| (1..=line.len()).any(|at| line.get(at..).is_some_and(|it| fits(rest, it))))
}

fn steps(page: &str) -> Vec<Step> {
    let mut steps: Vec<Step> = Vec::new();
    for block in page.split("```").skip(1).step_by(2) {
        match block.split_once('\n') {
            Some(("sh", commands)) => steps.push(Step { commands: commands.into(), output: String::new() }),
            Some(("text", output)) => steps.last_mut().expect("commands come first").output = output.into(),
            _ => panic!("a block that is neither commands nor their output: {block}"),
        }
    }
    steps
}

/// Replaces whole numbers only, because a free port may contain the digits of another port of the page.
fn with_ports_from(first: u16, page: &str) -> String {
    let runs = page.as_bytes().chunk_by(|left, right| left.is_ascii_digit() == right.is_ascii_digit());
    let runs = runs.map(|run| std::str::from_utf8(run).expect("a run ends at a digit"));
    let moved = |run: &str| run.parse::<u16>().ok()?.checked_sub(PORT).filter(|offset| *offset < 4);
    runs.map(|run| moved(run).map_or(run.into(), |offset| (first + offset).to_string())).collect()
}

struct Shell {
    process: Child,
    lines: Receiver<String>,
}

impl Shell {
    fn start(home: &Home, port: u16) -> Self {
        let settings = CALM.iter().chain(&["leader-wait-ms=60000"]);
        let patient: Vec<_> = settings
            .map(|setting| format!("--raft.{}", setting.replace('=', " ")))
            .chain([NEVER_SLOW.into()])
            .collect();
        let mut process = home
            .command("bash")
            .envs([("RAFT_SANDBOX_PORT", port.to_string()), ("PATIENT", patient.join(" "))])
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("bash can be started");
        let output = BufReader::new(process.stdout.take().expect("a pipe"));
        let (sender, lines) = channel();
        std::thread::spawn(move || {
            output.lines().map_while(Result::ok).try_for_each(|line| sender.send(line))
        });
        let mut shell = Self { process, lines };
        assert_eq!(shell.run(PRELUDE), "");
        shell
    }

    fn run(&mut self, commands: &str) -> String {
        let input = self.process.stdin.as_mut().expect("a pipe");
        writeln!(input, "{{ {commands}\n}} </dev/null; echo '{END_OF_STEP}'").expect("the shell runs");
        let mut printed = String::new();
        loop {
            match self.lines.recv_timeout(3 * PATIENCE) {
                Ok(line) if line == END_OF_STEP => return printed,
                Ok(line) => printed.extend([&line, "\n"]),
                Err(error) => panic!("{commands}did not end ({error}), and printed:\n{printed}"),
            }
        }
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        // The shell may be stuck in a step, and not see the end of its input.
        let _ = Command::new("bash").args(["-c", &format!("kill -9 -- -{}", self.process.id())]).status();
        let _ = self.process.wait();
    }
}

#[test]
fn the_tutorial_prints_what_it_shows() {
    let _serial = serial(seconds(120));
    let (home, port) = (Home::new(), free_ports());
    let page = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/tutorial.md");
    let steps = steps(&with_ports_from(port, &fs::read_to_string(page).expect("the tutorial")));
    assert!(steps.len() >= 10, "only {} steps were found", steps.len());
    let mut shell = Shell::start(&home, port);
    for step in steps {
        let printed = without_defects(shell.run(&step.commands));
        assert!(
            step.is_answered_by(&printed),
            "{}printed:\n{printed}instead of:\n{}\n{}",
            step.commands,
            step.output,
            shell.run("tail -n 20 tmp/*/*/server.log")
        );
    }
    home.assert_nothing_is_left();
}
