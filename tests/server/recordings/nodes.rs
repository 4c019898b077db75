//! Servers behind a [`Proxy`], each in a fresh or a recorded directory. A node's number is its default id, and the last
//! byte of its IP address.

use super::proxy::{Proxy, address, peer_address};
use super::stored::CLUSTER_ID;
use cluster::{Client, PATIENCE, Server, Setup, Value, holds_within, peer_port, wait_for};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use tempfile::TempDir;

/// The recorded deployment: group `a` has a node with a dataset and a witness, and group `b` has one node.
pub const SOURCE: u8 = 1;
pub const WITNESS: u8 = 2;
pub const TARGET: u8 = 3;
/// The gateway runs only during the steps that need a gateway.
pub const GATEWAY: u8 = 7;
/// The directory that holds each node's log in a recording.
pub const LOGS: [(u8, &str); 3] = [(SOURCE, "raftlog"), (WITNESS, "witness"), (TARGET, "target")];

/// The full size of a log segment. A recording omits a segment's trailing zeros, so `place_log` adds them again.
const SEGMENT_BYTES: u64 = 1 << 20;
/// The default arguments of the module, which `start` lets its caller override by name. The timeouts are long so that
/// no step fails on a busy machine.
const ARGUMENTS: &str = "log-filename=raftlog log-segment-size=1mb election-timeout=1000 transfer-timeout=20000 \
    disk-stall-limit=0 move-pause=60000 cluster-name=recorded cluster-user=peer cluster-password=secret";
const SERVER_ARGUMENTS: &str = "--user peer on >secret ~* &* +@all";

pub struct Nodes {
    servers: BTreeMap<u8, Server>,
    pub proxy: Proxy,
    home: TempDir,
    /// The path of a released module, or `None` for the current module.
    module: Option<PathBuf>,
}

pub fn files(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).unwrap_or_else(|error| panic!("{}: {error}", directory.display()));
    entries.map(|entry| entry.unwrap().path()).collect()
}

/// Copies a directory, and lets `adjust` change each segment of a log.
pub fn copy(from: &Path, to: &Path, adjust: fn(&mut Vec<u8>)) {
    fs::create_dir_all(to).unwrap();
    for file in files(from) {
        let target = to.join(file.file_name().unwrap());
        if file.is_dir() {
            copy(&file, &target, adjust);
            continue;
        }
        let mut bytes = fs::read(&file).unwrap();
        if file.extension().is_some_and(|end| end == "log") {
            adjust(&mut bytes);
        }
        fs::write(target, bytes).unwrap();
    }
}

/// Copies a recorded log, and gives its segments their full size.
pub fn place_log(recorded: &Path, to: &Path) {
    copy(recorded, to, |bytes| bytes.resize(SEGMENT_BYTES as usize, 0));
}

impl Nodes {
    pub fn new(module: Option<PathBuf>) -> Nodes {
        let home = tempfile::tempdir().unwrap();
        Nodes { servers: BTreeMap::new(), proxy: Proxy::open(), home, module }
    }

    /// Starts a new cluster of one node, and a gateway for it.
    pub fn leader_with_gateway(module: Option<PathBuf>, arguments: &str) -> Nodes {
        let mut nodes = Nodes::new(module);
        nodes.start(SOURCE, arguments);
        nodes.order(SOURCE, &format!("RAFT.CLUSTER INIT {CLUSTER_ID}"));
        nodes.calm(SOURCE);
        nodes.start_gateway(SOURCE);
        nodes
    }

    /// Starts group `a` from a recording, with the current module. Also puts the log of [`TARGET`] in place, but does not start that node.
    pub fn recorded(recording: &Path) -> Nodes {
        let mut nodes = Nodes::new(None);
        for (node, name) in LOGS {
            nodes.place_log(node, &recording.join(name));
        }
        nodes.start(WITNESS, "witness=yes");
        nodes.start(SOURCE, "");
        copy(&recording.join("undo"), &nodes.undo(SOURCE), |_| {});
        nodes.calm(SOURCE);
        nodes
    }

    pub fn directory(&self, node: u8) -> PathBuf {
        self.home.path().join(node.to_string())
    }

    pub fn log(&self, node: u8) -> PathBuf {
        self.directory(node).join("raftlog")
    }

    /// Copies the log of a node that was shut down into a recording.
    pub fn record_log(&self, node: u8, to: &Path) {
        fs::remove_file(self.log(node).join("LOCK")).unwrap();
        copy(&self.log(node), to, |bytes| {
            bytes.truncate(bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1))
        });
    }

    /// Gives a node a recorded log for its next start.
    pub fn place_log(&self, node: u8, recorded: &Path) {
        place_log(recorded, &self.log(node));
    }

    /// The directory in which a node keeps the files that undo its last restore.
    pub fn undo(&self, node: u8) -> PathBuf {
        self.directory(node).join(format!("raft-undo-{}", self.servers[&node].port()))
    }

    pub fn start(&mut self, node: u8, arguments: &str) {
        self.kill(node);
        fs::create_dir_all(self.directory(node)).unwrap();
        let setup = Setup::with_module().directory(&self.directory(node)).server_arguments(SERVER_ARGUMENTS);
        let (port, addr, peer_addr) = (setup.port, address(node), peer_address(node));
        let listen = peer_port(port);
        let all = format!(
            "{ARGUMENTS} id={node} addr={addr} peer-addr={peer_addr} peer-listen=127.0.0.1:{listen} {arguments}"
        );
        let by_name: BTreeMap<_, _> =
            all.split_whitespace().map(|it| (it.split('=').next(), it.into())).collect();
        let setup =
            Setup { module: Some(by_name.into_values().collect()), library: self.module.clone(), ..setup };
        self.proxy.route(addr, port);
        self.proxy.route(peer_addr, listen);
        self.servers.insert(node, Server::start(setup));
    }

    /// Starts [`GATEWAY`], and waits until the gateway follows `member` with `RAFT.TAP`.
    pub fn start_gateway(&mut self, member: u8) {
        let member = address(member);
        self.start(
            GATEWAY,
            &format!("gateway=yes seeds={member} election-timeout=20000 leader-wait-ms=60000"),
        );
        self.until(GATEWAY, "INFO raft", &format!("raft_gateway_member:{member}"));
    }

    /// Starts a dump with `command`, runs `meanwhile` while the dump is stalled, and then kills the dumping process.
    /// The node must have a key, because the stall is a delay for each dumped key.
    pub fn while_dumping(&self, node: u8, command: &str, meanwhile: impl FnOnce()) {
        self.order(node, "CONFIG SET rdb-key-save-delay 1000000000");
        let mut administrator = self.server(node).connect();
        administrator.send(&command.split(' ').collect::<Vec<_>>()).unwrap();
        let (pid, mut child) = (self.server(node).pid().unwrap(), None);
        wait_for("the child", PATIENCE, || {
            child =
                fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).unwrap().trim().parse().ok();
            child.is_some()
        });
        meanwhile();
        self.order(node, "CONFIG SET rdb-key-save-delay 0");
        kill(Pid::from_raw(child.unwrap()), Signal::SIGKILL).expect("it lives still");
    }

    pub fn kill(&mut self, node: u8) {
        self.unroute(node);
        self.servers.remove(&node);
    }

    pub fn shut_down(&mut self, node: u8) {
        self.unroute(node);
        self.servers.remove(&node).expect("a running node").terminate();
    }

    /// Stops proxying to a node, because another test may get the ports of a server that has exited.
    fn unroute(&self, node: u8) {
        self.proxy.unroute(address(node));
        self.proxy.unroute(peer_address(node));
    }

    pub fn server(&self, node: u8) -> &Server {
        &self.servers[&node]
    }

    /// Waits until the node leads, and raises its timeouts so that it stays the leader.
    pub fn calm(&self, node: u8) {
        self.server(node).wait_leading();
        self.until(node, "CONFIG SET raft.election-timeout 20000 raft.leader-wait-ms 60000", "OK");
        self.server(node).wait_leading();
    }

    /// Runs a command that must succeed. Retries while the node answers with a temporary error.
    #[track_caller]
    pub fn order(&self, node: u8, line: &str) -> Value {
        let mut client = Client::new(vec![self.server(node).port()]);
        client.reply_timeout = 2 * PATIENCE;
        let reply = client.call(&line.split_whitespace().collect::<Vec<_>>());
        let reply = reply.unwrap_or_else(|failure| panic!("{line} at node {node}: {failure}"));
        assert!(!reply.is_error(""), "{line} at node {node}: {reply}");
        reply
    }

    /// Repeats a command until its reply contains `part`, and returns that reply.
    #[track_caller]
    pub fn until(&self, node: u8, line: &str, part: &str) -> Value {
        let (mut reply, words) = (Value::Nil, line.split_whitespace().collect::<Vec<_>>());
        let has_come = holds_within(PATIENCE, || {
            reply = self.server(node).connect().call(&words).unwrap_or(Value::Nil);
            reply.text().contains(part)
        });
        assert!(has_come, "{line} at node {node}: {reply} instead of {part}");
        reply
    }

    /// Asks for the plan of a restore until the node gives a plan. Returns the command that confirms the restore.
    pub fn plan_restore(&self, node: u8, moment: &str) -> String {
        let plan = self.until(node, &format!("RAFT.RESTORE {moment}"), "RAFT.RESTORE CONFIRM");
        plan.array().last().unwrap().text()
    }

    /// Makes `node` a voter of the cluster of `seed`.
    pub fn join(&mut self, node: u8, seed: u8, arguments: &str) {
        self.start(node, &format!("seeds={} {arguments}", address(seed)));
        self.until(node, "INFO raft", "raft_is_voting:yes");
    }
}
