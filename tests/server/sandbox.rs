//! `redis-raft-sandbox`, and what uses it: the example for pytest, and `scripts/demo.sh`.

use std::fs;
use std::io::{BufRead, BufReader};
use std::net::{SocketAddr, TcpListener};
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use cluster::built::program;
use cluster::machine::{Machine, in_private_network};
use cluster::{
    Client, Connection, PATIENCE, free_port, module_library, peer_port, redis_server, seconds, serial,
    wait_for,
};
use tempfile::TempDir;

const NAME: &str = "redis-raft-sandbox";

/// A directory with the program in `debug/`, and in `tmp/` the files of its sandboxes. Dropping it ends them.
pub struct Home(TempDir);

impl Home {
    pub fn new() -> Self {
        let home = Self(tempfile::Builder::new().prefix("redisraft test ").tempdir().unwrap());
        for (directory, mode) in [("", 0o755), ("debug", 0o755), ("tmp", 0o777)] {
            fs::create_dir_all(home.path(directory)).unwrap();
            fs::set_permissions(home.path(directory), fs::Permissions::from_mode(mode)).unwrap();
        }
        symlink(program(NAME, NAME), home.path("debug").join(NAME)).unwrap();
        home
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// A command that finds the sandbox by its name, with the server and the module of this test run.
    pub fn command(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        let path = format!("{}:{}", self.path("debug").display(), std::env::var("PATH").unwrap());
        command.current_dir(self.path("")).env("PATH", path).env("TMPDIR", self.path("tmp"));
        command.env("RAFT_SANDBOX_SERVER", redis_server()).env("RAFT_SANDBOX_MODULE", module_library());
        command
    }

    fn sandbox(&self, port: u16, line: &str) -> Command {
        let mut command = self.command(NAME);
        command.args(["--port", &port.to_string()]).args(line.split(' '));
        command
    }

    fn run(&self, port: u16, line: &str) -> String {
        succeeds(&mut self.sandbox(port, line))
    }

    /// The sandboxes and servers that were started from here. Each has a file open in `tmp/`.
    fn processes(&self) -> Vec<String> {
        processes_where(|process| {
            let mut files = fs::read_dir(process.join("fd")).into_iter().flatten().flatten();
            files.any(|file| leads_into(&file.path(), &self.path("tmp")))
        })
    }

    fn files(&self) -> Vec<PathBuf> {
        fs::read_dir(self.path("tmp")).unwrap().map(|entry| entry.unwrap().path()).collect()
    }

    pub fn assert_nothing_is_left(&self) {
        assert_eq!((self.processes(), self.files()), (vec![], vec![]));
    }
}

impl Drop for Home {
    fn drop(&mut self) {
        // A failed test may also leave a command running, such as `chaos`.
        let commands = processes_where(|process| leads_into(&process.join("cwd"), self.0.path()));
        self.processes().iter().chain(&commands).for_each(|pid| drop(signal("KILL", pid)));
    }
}

/// The pids of the other processes whose directory in `/proc` meets the condition.
pub fn processes_where(condition: impl Fn(&Path) -> bool) -> Vec<String> {
    let all = fs::read_dir("/proc").unwrap().flatten().map(|entry| entry.file_name().into_string().unwrap());
    let others = all.filter(|pid| pid.parse().is_ok_and(|pid: u32| pid != std::process::id()));
    others.filter(|pid| condition(&Path::new("/proc").join(pid))).collect()
}

pub fn leads_into(link: &Path, directory: &Path) -> bool {
    fs::read_link(link).is_ok_and(|target| target.starts_with(directory))
}

pub fn signal(name: &str, pid: &str) -> std::io::Result<std::process::ExitStatus> {
    Command::new("sh").args(["-c", &format!("kill -{name} {pid}")]).stderr(Stdio::null()).status()
}

fn outcome(command: &mut Command) -> (Option<i32>, String) {
    let output = command.output().unwrap();
    (output.status.code(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

fn succeeds(command: &mut Command) -> String {
    let (code, printed) = outcome(command);
    assert_eq!(code, Some(0), "{command:?}: {printed}");
    printed
}

/// The first of four free ports in a row, whose ports for peers are free too.
pub fn free_ports() -> u16 {
    let row = || [(); 4].map(|()| free_port());
    std::iter::repeat_with(row).find(|row| row[3] == row[0] + 3).expect("an endless search")[0]
}

fn assert_fails(command: &mut Command, part: &str) {
    let (code, printed) = outcome(command);
    assert!(code == Some(1) && printed.contains(part), "{command:?}: exit code {code:?}: {printed}");
}

fn assert_has(printed: &str, part: &str) {
    assert!(printed.contains(part), "no {part:?} in: {printed}");
}

/// The port that `start` has printed.
fn port_in(printed: &str) -> u16 {
    printed
        .lines()
        .find_map(|line| line.trim().strip_prefix("redis://127.0.0.1:")?.parse().ok())
        .expect(printed)
}

/// Spawns the command, and returns when it has printed a line with `part`. It gets no further reader.
fn spawn_until(command: &mut Command, part: &str) -> (Child, String) {
    let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
    let mut printed = String::new();
    let mut output = BufReader::new(child.stdout.as_mut().unwrap());
    while !printed.contains(part) {
        assert!(output.read_line(&mut printed).unwrap() > 0, "{command:?} has ended: {printed}");
    }
    (child, printed)
}

/// Counts on one connection while `faults` runs. Any error, lost reply or second execution fails.
fn count_through<T: Send>(client: &mut Connection, faults: impl FnOnce() -> T + Send) -> T {
    let mut count = client.run("INCR count").integer();
    std::thread::scope(|scope| {
        let faults = scope.spawn(faults);
        loop {
            let is_last = faults.is_finished();
            count += 1;
            assert_eq!(client.run("INCR count").integer(), count);
            if is_last {
                return faults.join().unwrap();
            }
            std::thread::sleep(cluster::millis(2));
        }
    })
}

#[test]
fn one_port_of_a_container_serves_through_all_faults() {
    let _serial = serial(seconds(120));
    in_private_network("one_port_of_a_container_serves_through_all_faults", || {
        let (home, container) = (Home::new(), Machine::new(1));
        let inside = |line: &str| {
            let [enter, network] = container.entrance();
            let mut command = home.command(&enter);
            command.arg(network).args(line.split(' '));
            command
        };
        let exec = |line: &str| succeeds(&mut inside(&format!("{NAME} {line}")));
        let connect = |port| Connection::open_at(SocketAddr::new(container.address(), port));

        exec("start --nodes 1");
        assert!(connect(6400).is_err(), "the port is open without --bind");
        exec("stop");
        let as_first_process = format!("unshare --pid --kill-child {NAME} start");
        assert_fails(&mut inside(&as_first_process), "add --foreground");

        let start = format!("{as_first_process} --foreground --bind 0.0.0.0");
        let (mut engine, greeting) = spawn_until(&mut inside(&start), "Ctrl-C");
        assert_has(&greeting, "It is open on 0.0.0.0");
        assert!([6401, 6402, 6403, 16400, 16401, 16402, 16403].iter().all(|port| connect(*port).is_err()));
        let printed = count_through(&mut connect(6400).unwrap(), || exec("chaos --count 5 --interval 0.1"));
        for fault in ["Killed node", "Paused node"] {
            for role in ["the leader", "a follower"] {
                assert!(printed.lines().any(|line| line.contains(fault) && line.contains(role)), "{printed}");
            }
        }
        assert_has(&printed, "handed over");

        assert_has(&exec("pause follower"), "a follower");
        let first_process = fs::read_to_string(format!("/proc/{0}/task/{0}/children", engine.id())).unwrap();
        signal("TERM", &first_process).unwrap();
        assert!(engine.wait().unwrap().success());
        home.assert_nothing_is_left();
    });
}

#[test]
fn resume_ends_an_outage_and_chaos_causes_none() {
    let _serial = serial(seconds(120));
    let home = Home::new();
    let port = port_in(&home.run(0, "start -- --requirepass secret"));
    let mut client = Connection::open(port).unwrap();
    assert!(client.run("GET k").is_error("NOAUTH") && client.run("AUTH secret").is_ok());
    assert_fails(&mut home.sandbox(port, "start"), &format!("a sandbox runs at port {port} already"));
    assert_fails(&mut home.sandbox(port, "pause 1"), "there is no node 1, only");
    assert_fails(&mut home.sandbox(1, "status"), &port.to_string());

    assert_has(&count_through(&mut client, || home.run(port, "hand-over")), "handed over to node");
    assert_has(&count_through(&mut client, || home.run(port, "kill-leader")), "took over");
    let count = client.run("GET count").text();
    assert_has(&home.run(port, "pause"), "no majority");
    let status = home.run(port, "status");
    ["1 of 3 nodes runs", "gateway", "killed", "paused"].iter().for_each(|part| assert_has(&status, part));
    assert_fails(&mut home.sandbox(port, "kill-leader"), "`resume` brings the others back");
    assert_has(&home.run(port, "resume"), "are back");
    assert_eq!(client.run("GET count").text(), count);

    // A node is down already, and Ctrl-C comes in the middle of a fault.
    home.run(port, "pause follower");
    count_through(&mut client, || {
        let mut chaos = home.sandbox(port, "chaos --seed 1 --interval 1000");
        let (mut chaos, printed) = spawn_until(&mut chaos, " s  ");
        assert_has(&printed, "is back");
        assert_has(&home.run(port, "status"), "2 of 3 nodes run");
        signal("INT", &chaos.id().to_string()).unwrap();
        assert!(chaos.wait().unwrap().success());
    });
    assert_has(&home.run(port, "status"), "All 3 nodes run");
    home.run(port, "stop");
    home.assert_nothing_is_left();
    assert_has(&home.run(1, "stop"), "Nothing to stop");
}

#[test]
fn each_command_works_with_several_groups_and_chaos_moves_slots() {
    let _serial = serial(seconds(300));
    let home = Home::new();
    let port = port_in(&home.run(0, "start --groups 2 -- --raft.election-timeout 3s"));
    assert_fails(&mut home.sandbox(port + 5, "start"), "is taken by another sandbox");
    assert_fails(&mut home.sandbox(port, "hand-over --group c"), "there is no group c, only a to b");
    let mut client = Client::new((port..port + 6).collect());
    (0..20).for_each(|key| assert!(client.repeat(&["SET", &key.to_string(), "v"]).is_ok()));

    assert_has(&home.run(port, "kill-leader --group b"), "the leader of group b. Node");
    assert_has(&home.run(port, "status"), "Group b: 2 of 3 nodes run");
    assert_has(&home.run(port, &format!("pause {port}")), "of group a");
    assert_has(&home.run(port, "resume"), "are back. All groups are healthy");
    wait_for("chaos to move slots", 3 * PATIENCE, || {
        assert_has(&home.run(port, "chaos --count 2 --interval 0.1"), "All moves have ended");
        client.repeat(&["RAFT.SLOTS", "MOVES"]).text().contains(" done: ")
    });
    (0..20).for_each(|key| assert_eq!(client.repeat(&["GET", &key.to_string()]).text(), "v"));
    home.run(port, "stop");
    home.assert_nothing_is_left();
}

#[test]
fn a_failed_or_interrupted_start_leaves_nothing() {
    let _serial = serial(seconds(60));
    let home = Home::new();
    let gateway = free_ports();
    let node = gateway + 1;
    let taken = TcpListener::bind(("127.0.0.1", peer_port(node))).unwrap();
    assert_fails(
        &mut home.sandbox(gateway, "start --nodes 1"),
        &format!("port {} is taken", peer_port(node)),
    );
    drop(taken);
    assert_fails(&mut home.sandbox(0, "start -- --maxmemory much"), "maxmemory \"much\"");
    home.assert_nothing_is_left();

    let silent = home.path("silent-server");
    succeeds(
        Command::new("sh").args(["-c", r#"printf '#!/bin/sh\nsleep 600' >"$0"; chmod +x "$0""#]).arg(&silent),
    );
    for line in ["start", "start --foreground"] {
        let mut start =
            home.sandbox(0, line).arg("--server").arg(&silent).stderr(Stdio::null()).spawn().unwrap();
        wait_for("the server and its child", PATIENCE, || home.processes().len() >= 2);
        signal("INT", &start.id().to_string()).unwrap();
        assert_eq!(start.wait().unwrap().code(), Some(1));
        home.assert_nothing_is_left();
    }
}

#[test]
fn a_killed_sandbox_takes_its_servers_along_and_no_other_sandbox() {
    let _serial = serial(seconds(60));
    let home = Home::new();
    let neighbour = port_in(&home.run(0, "start --nodes 1"));
    let (its_processes, its_files) = (home.processes(), home.files());
    let (mut killed, greeting) = spawn_until(&mut home.sandbox(0, "start --nodes 1 --foreground"), "Ctrl-C");
    home.run(port_in(&greeting), "pause");
    killed.kill().and_then(|()| killed.wait()).unwrap();
    wait_for("its servers to die", PATIENCE, || {
        home.processes().iter().all(|pid| its_processes.contains(pid))
    });

    // This is also what a reboot leaves.
    assert_eq!(home.files().len(), 2);
    let notes = home.path("tmp").join(format!("{NAME}-notes"));
    fs::create_dir(&notes).unwrap();
    home.run(1, "stop");
    fs::remove_dir(notes).expect("a directory that is no sandbox's stays");
    assert_eq!(home.files(), its_files);

    assert!(Connection::open(neighbour).unwrap().run("SET k v").is_ok());
    assert_fails(&mut home.sandbox(neighbour, "chaos"), "three nodes");
    assert_has(&home.run(neighbour, "kill-leader"), "No node runs");
    assert!(Connection::open(neighbour).unwrap().call(&["SHUTDOWN"]).is_err());
    wait_for("the gateway to end", PATIENCE, || home.run(neighbour, "status").contains("ended"));
    home.run(neighbour, "resume");
    assert_eq!(Connection::open(neighbour).unwrap().run("GET k").text(), "v");
    home.run(neighbour, "stop");
    home.assert_nothing_is_left();
}

#[test]
fn an_unpacked_tarball_needs_no_root_and_no_flag() {
    let _serial = serial(seconds(60));
    let home = Home::new();
    let (bin, modules) = (home.path("bin"), home.path("lib/redis/modules"));
    // By other processes: a file that this one has open for writing while it forks cannot be executed.
    for (file, place) in [(program(NAME, NAME), &bin), (module_library(), &modules)] {
        succeeds(Command::new("install").args(["-D", "-m", "755", "-t"]).arg(place).arg(file));
    }
    let is_root = fs::metadata("/proc/self").unwrap().uid() == 0;
    let as_user = |user: u32, line: &str| {
        let mut command = home.command("setpriv");
        if is_root {
            command.args([format!("--reuid={user}"), format!("--regid={user}"), "--clear-groups".into()]);
        }
        command.arg(bin.join(NAME)).args(line.split(' '));
        command.env_remove("RAFT_SANDBOX_SERVER").env_remove("RAFT_SANDBOX_MODULE");
        command
    };
    let port = port_in(&succeeds(&mut as_user(65534, "start --port 0")));
    let mut client = Connection::open(port).unwrap();
    assert_has(&client.run("MODULE LIST").to_string(), &modules.display().to_string());
    count_through(&mut client, || succeeds(&mut as_user(65534, &format!("kill-leader --port {port}"))));
    if is_root {
        assert_fails(&mut as_user(65533, &format!("stop --port {port}")), "belongs to user 65534");
    }
    succeeds(&mut as_user(65534, &format!("stop --port {port}")));
    home.assert_nothing_is_left();
}

#[test]
fn the_example_for_pytest_passes() {
    let _serial = serial(seconds(60));
    let home = Home::new();
    // This Python has Debian's packages.
    let mut pytest = home.command("/usr/bin/python3");
    pytest.args(["-B", "-m", "pytest", "-p", "no:cacheprovider"]);
    assert_has(&succeeds(pytest.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/examples/pytest"))), "2 passed");
    home.assert_nothing_is_left();
}

#[test]
fn the_fixture_stops_its_sandbox_when_pytest_is_killed() {
    let _serial = serial(seconds(180));
    let home = Home::new();
    fs::write(home.path("conftest.py"), include_str!("../../examples/pytest/conftest.py")).unwrap();
    fs::write(home.path("test_kill.py"), "import os\ndef test(sandbox): os.kill(os.getpid(), 9)\n").unwrap();
    let (code, printed) =
        outcome(home.command("/usr/bin/python3").args(["-B", "-m", "pytest", "test_kill.py"]));
    assert_eq!(code, None, "{printed}");
    wait_for("the sandbox to stop", PATIENCE, || home.processes().is_empty() && home.files().is_empty());
}

#[test]
fn a_sandbox_under_nohup_survives_sighup() {
    let _serial = serial(seconds(120));
    let home = Home::new();
    let port = port_in(&succeeds(home.command("nohup").args([NAME, "--port", "0", "start", "--nodes", "1"])));
    home.processes().iter().for_each(|pid| drop(signal("HUP", pid)));
    // The supervisor may answer one request before it looks for signals.
    (0..2).for_each(|_| assert_has(&home.run(port, "status"), "leader"));
    home.run(port, "stop");
}

#[test]
fn an_included_file_does_not_change_the_servers_ports_or_directories() {
    let _serial = serial(seconds(120));
    let (home, other_port) = (Home::new(), free_port());
    let settings = format!("port {other_port}\nbind 127.0.0.2\ndir ..\ndaemonize yes\nhz 17\n");
    fs::write(home.path("my.conf"), settings).unwrap();
    let port = port_in(&succeeds(home.sandbox(0, "start --nodes 1 -- --include").arg(home.path("my.conf"))));
    assert_eq!(Connection::open(port + 1).unwrap().run("CONFIG GET hz").text(), "hz 17");
    home.run(port, "stop");
    home.assert_nothing_is_left();
}

/// What the demo prints when all is built already.
fn demo(arguments: &[&str]) -> String {
    let _serial = serial(seconds(60));
    let home = Home::new();
    let mut bash = home.command("bash");
    bash.args(["-c", r#"cargo() { :; }; export -f cargo; exec "$0" "$@""#]);
    bash.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/scripts/demo.sh")).args(arguments);
    let printed = succeeds(bash.env("CARGO_TARGET_DIR", home.path("")));
    home.assert_nothing_is_left();
    printed
}

#[test]
fn the_demo_kills_the_leader() {
    assert_has(&demo(&[]), "each once. Every node has the last");
}

#[test]
fn the_demo_grows_to_two_groups() {
    assert_has(&demo(&["groups"]), "b: 8192 slots");
}
