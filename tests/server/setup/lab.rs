//! Machines with addresses of their own, on which `redis-raft` keeps its files in a directory.

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead, BufReader, Lines, Write};
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::process::{Child, ChildStdout, Command, Stdio};

use cluster::machine::{Machine, name_machines};
use cluster::{PATIENCE, module_library, redis_server, wait_for};
use tempfile::TempDir;

use crate::manual::block;
use crate::sandbox::{leads_into, processes_where, signal};
use cluster::built::program;

/// The machines have no packages.
const PRELUDE: &str = "apt() { :; }";

/// Dropping it ends all servers.
pub struct Lab {
    home: TempDir,
    machines: BTreeMap<&'static str, Machine>,
    /// The last token and the last URL that a command has printed.
    pub token: String,
    pub url: String,
}

impl Lab {
    pub fn new(hosts: &[&'static str]) -> Lab {
        let machines: BTreeMap<_, _> =
            hosts.iter().zip(1..).map(|(host, number)| (*host, Machine::new(number))).collect();
        name_machines(
            &machines.iter().map(|(host, machine)| (*machine, host.to_string())).collect::<Vec<_>>(),
        );
        let home = tempfile::Builder::new().prefix("redisraft test ").tempdir().unwrap();
        fs::create_dir(home.path().join("bin")).unwrap();
        symlink(program("redis-raft-setup", "redis-raft"), home.path().join("bin/redis-raft")).unwrap();
        Lab { home, machines, token: String::new(), url: String::new() }
    }

    pub fn machine(&self, host: &str) -> Machine {
        self.machines[host]
    }

    pub fn path(&self, host: &str, name: &str) -> PathBuf {
        self.home.path().join(host).join(name)
    }

    /// A shell on that machine. `TOKEN` and `URL` in the line stand for the last ones.
    pub fn shell(&self, host: &str, line: &str) -> Command {
        let line =
            line.replace(" TOKEN", &format!(" {}", self.token)).replace(" URL", &format!(" {}", self.url));
        let [program, network] = self.machine(host).entrance();
        let mut command = Command::new(program);
        command.args([&network, "bash", "-ec", &format!("{PRELUDE}\n{line}")]);
        let path = format!("{}:{}", self.home.path().join("bin").display(), std::env::var("PATH").unwrap());
        command.current_dir(self.home.path()).env("PATH", path).env("REDIS_RAFT_DIR", self.path(host, ""));
        command.env("REDIS_RAFT_SERVER", redis_server()).env("REDIS_RAFT_MODULE", module_library());
        command.stdin(Stdio::null());
        command
    }

    /// Returns what was printed to stdout, and then to stderr.
    pub fn outcome(&self, host: &str, line: &str) -> (Option<i32>, String, String) {
        let output = self.shell(host, line).output().unwrap();
        let text = |bytes| String::from_utf8(bytes).unwrap().trim_end().to_owned();
        (output.status.code(), text(output.stdout), text(output.stderr))
    }

    /// The line must succeed. Returns its stdout.
    pub fn run(&mut self, host: &str, line: &str) -> String {
        let (code, result, notes) = self.outcome(host, line);
        assert_eq!(code, Some(0), "{host}$ {line}\n{result}\n{notes}");
        for word in result.split_whitespace() {
            if word.starts_with("raft-node-") || word.starts_with("raft-gateway-") {
                self.token = word.into();
            } else if word.starts_with("redis://") {
                self.url = word.into();
            }
        }
        result
    }

    /// The line must fail with `part` in its error, and leave the machine's files as they were.
    pub fn refuses(&self, host: &str, line: &str, part: &str) {
        let before = self.files(host);
        let (code, _, error) = self.outcome(host, line);
        assert!(code == Some(1) && error.contains(part), "{host}$ {line}\nexits with {code:?}: {error}");
        assert_eq!(self.files(host), before, "{host}$ {line}");
    }

    /// Types the block of that page of the manual that has `part`. Returns the stdout of its last line.
    pub fn follow(&mut self, page: &str, part: &str) -> String {
        let typed = block(page, part);
        let lines = typed.lines().map(|line| line.trim().split_once("$ ").expect("a machine's prompt"));
        lines.fold(String::new(), |_, (host, line)| {
            self.run(host, &line.replace("/etc/redis/", &format!("{host}/")))
        })
    }

    /// Waits until the line prints `part`.
    pub fn wait_for(&self, host: &str, line: &str, part: &str) {
        wait_for(&format!("'{part}' from {host}$ {line}"), PATIENCE, || {
            self.outcome(host, line).1.contains(part)
        });
    }

    pub fn wait_healthy(&self, host: &str, voters: usize) {
        self.wait_for(host, "redis-raft cli RAFT.STATUS", &format!("Healthy: {voters} voter"));
    }

    /// The files that the program writes, with their contents.
    pub fn files(&self, host: &str) -> BTreeMap<PathBuf, Vec<u8>> {
        let paths = ["", "keys"].into_iter().flat_map(|name| fs::read_dir(self.path(host, name))).flatten();
        let paths = paths.map(|entry| entry.unwrap().path());
        let written = paths.filter(|path| path.extension().is_none_or(|end| end != "log" && end != "pid"));
        written.map(|path| (path.clone(), fs::read(path).unwrap_or_default())).collect()
    }

    /// The servers of that machine, and their children. Each works in a directory of the machine.
    pub fn pids(&self, host: &str) -> Vec<String> {
        processes_where(|process| leads_into(&process.join("cwd"), &self.path(host, "")))
    }

    pub fn kill(&self, host: &str) {
        wait_for("the end of the servers", PATIENCE, || {
            let pids = self.pids(host);
            pids.iter().for_each(|pid| drop(signal("KILL", pid)));
            pids.is_empty()
        });
        // The process has no directory any more, but its last threads may still hold its ports.
        self.wait_for(host, "echo $(ss -Hltn | wc -l) ports", "0 ports");
    }
}

impl Drop for Lab {
    fn drop(&mut self) {
        for pid in processes_where(|process| leads_into(&process.join("cwd"), self.home.path())) {
            drop(signal("KILL", &pid));
        }
    }
}

/// A program with one connection to the gateway of `app`. redis-cli connects again without a word, but it
/// then loses an open transaction.
pub struct Program {
    process: Child,
    replies: Lines<BufReader<ChildStdout>>,
}

impl Program {
    pub fn at(lab: &Lab, url: &str) -> Program {
        let mut shell = lab.shell("app", &format!("exec redis-cli --no-auth-warning -u {url} 2>&1"));
        let mut process = shell.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let replies = BufReader::new(process.stdout.take().unwrap()).lines();
        Program { process, replies }
    }

    pub fn call(&mut self, line: &str) -> String {
        writeln!(self.process.stdin.as_ref().unwrap(), "{line}").unwrap();
        self.replies.next().unwrap().unwrap()
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        let _ = self.process.kill().and_then(|()| self.process.wait());
    }
}
