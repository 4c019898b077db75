//! Plays docs/tutorial.md in one shell, on real servers.
//!
//! Each `sh` block of the page is a step. It must print the `text` block that follows it, or nothing if there is none.
//! `<words>` in that block stand for any text, and the number of blanks does not count. A step with `# repeat` runs until
//! it prints that, any other once.

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{channel, Receiver};

use cluster::{free_port, holds_within, module_library, redis_server, seconds, serial, CALM, PATIENCE};

/// The ports that the page names. The test replaces each by a free one.
const PORTS: [&str; 6] = ["5001", "5002", "5003", "5004", "5005", "6380"];
/// The shell prints this line after each step.
const END_OF_STEP: &str = "-- end of step";

/// How the test's shell differs from a reader's:
/// * the module is built already;
/// * `redis-cli` prints as it does on a terminal, and Python is the one that has Debian's packages;
/// * nodes are patient, so that only a kill changes the leader on a slow machine;
/// * servers stay in the shell's process group, which ends when the shell's input does.
const PRELUDE: &str = r#"
exec 2>&1
trap 'kill -9 0' EXIT
cargo() { :; }
redis-cli() { command redis-cli --no-raw "$@"; }
python3() { /usr/bin/python3 "$@"; }
redis-server() {
    [[ "$*" != *--loadmodule* ]] || set -- "$@" $PATIENT
    (exec "$SERVER" "$@" --daemonize no </dev/null >>servers.log 2>&1 &)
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
fn with_free_ports(page: &str) -> String {
    // `RAFT.STATUS` sorts the nodes by their addresses.
    let mut free = PORTS.map(|_| free_port().to_string());
    free.sort();
    let ports: BTreeMap<&str, String> = PORTS.into_iter().zip(free).collect();
    let runs = page.as_bytes().chunk_by(|left, right| left.is_ascii_digit() == right.is_ascii_digit());
    let runs = runs.map(|run| std::str::from_utf8(run).expect("a run ends at a digit"));
    runs.map(|run| ports.get(run).map_or(run, String::as_str)).collect()
}

struct Shell {
    process: Child,
    lines: Receiver<String>,
}

impl Shell {
    fn start(directory: &Path) -> Self {
        let settings = CALM.iter().chain(&["leader-wait-ms=60000"]);
        let patient: Vec<_> =
            settings.map(|setting| format!("--raft.{}", setting.replace('=', " "))).collect();
        let mut process = Command::new("bash")
            .current_dir(directory)
            .envs([("SERVER", redis_server()), ("PATIENT", patient.join(" "))])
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
    let clone = tempfile::tempdir().expect("a temporary directory");
    let built = clone.path().join("target/debug");
    fs::create_dir_all(&built).expect("a directory for the module");
    let module = module_library().canonicalize().expect("the module is built");
    std::os::unix::fs::symlink(module, built.join("libredisraft.so")).expect("a link to the module");

    let page = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/tutorial.md");
    let steps = steps(&with_free_ports(&fs::read_to_string(page).expect("the tutorial")));
    assert!(steps.len() > 10, "only {} steps were found", steps.len());
    let mut shell = Shell::start(clone.path());
    for step in steps {
        let mut printed = shell.run(&step.commands);
        if step.commands.contains("# repeat") && !step.is_answered_by(&printed) {
            holds_within(PATIENCE, || {
                printed = shell.run(&step.commands);
                step.is_answered_by(&printed)
            });
        }
        assert!(
            step.is_answered_by(&printed),
            "{}printed:\n{printed}instead of:\n{}\n{}",
            step.commands,
            step.output,
            shell.run("tail -n 20 *.log")
        );
    }
}
