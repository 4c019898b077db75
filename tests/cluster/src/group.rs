//! A cluster of servers with the module.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use super::client::Client;
use super::load::{Load, Report};
use super::ports::peer_port;
use super::proxy::{Fault, Proxy};
use super::server::{Server, Setup, mixed_in};
use super::wait::poll;
use super::wire::{Connection, Value, encode};
use super::{PATIENCE, holds_within, wait_for};

/// How to start a cluster.
#[derive(Clone, Debug)]
pub struct Options {
    pub size: usize,
    /// Peers reach each other through a [`Proxy`].
    pub proxied: bool,
    /// Every node has a `raft.replication-port`.
    pub replication: bool,
    /// Every node has a `tls-port`. The certificates belong in `server_arguments`.
    pub tls_port: bool,
    /// Further arguments of the module on every node.
    pub module_arguments: Vec<String>,
    /// Further arguments of the server on every node, as one line.
    pub server_arguments: Option<String>,
    /// Every node has a disk of its own, of this many megabytes; see [`Setup::disk_mb`].
    pub disk_mb: Option<u32>,
    /// See [`Setup::limits_files`].
    pub limits_files: bool,
    /// Variables of every node's environment.
    pub environment: Vec<(String, String)>,
    /// See [`Setup::library`].
    pub library: Option<PathBuf>,
    /// See [`Setup::server`].
    pub server: Option<PathBuf>,
    /// See [`Setup::io_threads`].
    pub io_threads: Option<u32>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            size: 3,
            proxied: false,
            replication: false,
            tls_port: false,
            module_arguments: Vec::new(),
            server_arguments: None,
            disk_mb: None,
            limits_files: false,
            environment: Vec::new(),
            library: None,
            server: None,
            io_threads: None,
        }
    }
}

/// Settings with which leadership stays where it is: see [`Cluster::calm`]. As arguments of the module they hold for every
/// start, also for one of all nodes at once, which then takes an election timeout.
pub const CALM: [&str; 3] = ["election-timeout=20000", "transfer-timeout=20000", "disk-stall-limit=0"];

/// The fields of `INFO raft` of one node, at one moment.
pub type Info = BTreeMap<String, String>;

/// Running nodes, named by their position from 0.
pub struct Cluster {
    options: Options,
    nodes: Vec<Server>,
    proxy: Option<Proxy>,
}

/// How long a cluster may take to agree on a leader in a test: elections are randomized, the machine is shared, and
/// after [`Cluster::calm`] one attempt that fails costs up to 40 s.
const ELECTION: Duration = Duration::from_secs(120);
const CONVERGENCE: Duration = Duration::from_secs(120);
/// Longer than a change in a node may take to show in `INFO raft`.
const REPORTED: Duration = Duration::from_millis(30);

impl Cluster {
    /// Starts `size` nodes that form one cluster, all of them voters.
    ///
    /// # Panics
    /// When that does not succeed.
    pub fn start(size: usize) -> Self {
        Self::start_with(&Options { size, ..Options::default() })
    }

    /// Like [`start`](Self::start), and [`calm`](Self::calm).
    pub fn start_calm(size: usize) -> Self {
        let mut cluster = Self::start(size);
        cluster.calm();
        cluster
    }

    /// Like [`start`](Self::start) with a proxy between the nodes.
    pub fn start_proxied(size: usize) -> Self {
        Self::start_with(&Options { size, proxied: true, ..Options::default() })
    }

    /// Three nodes behind a proxy, whose leader stays for `election_timeout_ms` when it is cut off.
    pub fn start_proxied_with_timeout(election_timeout_ms: u64) -> Self {
        let module_arguments = vec![format!("election-timeout={election_timeout_ms}")];
        Self::start_with(&Options { proxied: true, module_arguments, ..Options::default() })
    }

    /// Starts a cluster.
    ///
    /// # Panics
    /// When that does not succeed.
    pub fn start_with(options: &Options) -> Self {
        let mut cluster = Self::start_apart(options);
        let initialized = cluster.nodes[0].connect().run("RAFT.CLUSTER INIT");
        assert!(initialized.text().starts_with("OK"), "RAFT.CLUSTER INIT: {initialized}");
        let address = format!("127.0.0.1:{}", cluster.port(0));
        for node in &cluster.nodes[1..] {
            let joined = node.connect().run(&format!("RAFT.CLUSTER JOIN {address}"));
            assert!(joined.text().starts_with("OK"), "RAFT.CLUSTER JOIN: {joined}");
        }
        cluster.wait_voting(options.size);
        cluster
    }

    /// Starts the servers and leaves it to the caller to make them a cluster.
    ///
    /// # Panics
    /// When a server does not start.
    pub fn start_apart(options: &Options) -> Self {
        let proxy = options.proxied.then(Proxy::default);
        let nodes =
            (0..options.size).map(|node| Server::spawn(node_setup(options, node, proxy.as_ref()))).collect();
        let mut cluster = Self { options: options.clone(), nodes, proxy };
        cluster.nodes.iter_mut().for_each(Server::wait_ready);
        cluster
    }

    /// Starts one more server, like the others, and leaves it to the caller to make it a member. Returns its position.
    ///
    /// # Panics
    /// When it does not start.
    pub fn grow(&mut self) -> usize {
        self.nodes.push(Server::start(node_setup(&self.options, self.nodes.len(), self.proxy.as_ref())));
        self.nodes.len() - 1
    }

    /// Starts a killed node again where clients and peers do not expect it: on other ports.
    pub fn restart_elsewhere(&mut self, node: usize) {
        self.nodes[node].move_to(super::free_port());
        self.nodes[node].restart();
    }

    /// From now on leadership moves only when a process ends or somebody asks for it, and not because this machine
    /// stood still for longer than an election timeout. The death of a leader is noticed as soon as ever, by its
    /// connections. For tests that talk to one leader by itself; to be called before they ask who leads. A node that is
    /// started again has the settings of its start.
    ///
    /// # Panics
    /// When a node refuses.
    pub fn calm(&mut self) {
        for node in self.running() {
            for setting in CALM {
                let line = format!("CONFIG SET raft.{}", setting.replace('=', " "));
                let mut reply = Value::Nil;
                // A change of a shared setting needs a leader, and so fails during an election.
                let is_set = holds_within(PATIENCE, || {
                    reply = self.connect(node).run(&line);
                    reply.is_ok()
                });
                assert!(is_set, "{setting} on node {node}: {reply}");
            }
        }
    }

    /// Waits until every running node knows a leader and counts `size` voters.
    ///
    /// # Panics
    /// When that takes too long.
    pub fn wait_voting(&mut self, size: usize) {
        let size = size.to_string();
        wait_for("every node to be a voter", CONVERGENCE, || {
            self.running().into_iter().all(|node| {
                self.try_info(node).is_ok_and(|info| {
                    info.get("raft_state").is_some_and(|state| state == "up")
                        && info.get("raft_num_voting_nodes") == Some(&size)
                        && info.get("raft_leader_id").is_some_and(|leader| leader != "-1")
                })
            })
        });
    }

    /// Waits until no node has come to a new term for `window`: leadership does not go round.
    ///
    /// # Panics
    /// When it still does after a minute.
    pub fn wait_settled(&self, window: Duration) {
        let highest_term = || (0..self.size()).map(|node| self.number(node, "raft_current_term")).max();
        wait_for("leadership to stay", PATIENCE, || {
            let term = highest_term();
            std::thread::sleep(window);
            highest_term() == term
        });
    }

    pub fn size(&self) -> usize {
        self.nodes.len()
    }

    pub fn port(&self, node: usize) -> u16 {
        self.nodes[node].port()
    }

    pub fn ports(&self) -> Vec<u16> {
        self.nodes.iter().map(Server::port).collect()
    }

    pub fn server(&mut self, node: usize) -> &mut Server {
        &mut self.nodes[node]
    }

    pub fn server_at(&self, node: usize) -> &Server {
        &self.nodes[node]
    }

    /// A client of the whole cluster.
    pub fn client(&self) -> Client {
        Client::new(self.ports())
    }

    /// A connection to one node.
    pub fn connect(&self, node: usize) -> Connection {
        self.nodes[node].connect()
    }

    /// Nodes whose process runs and is not paused.
    pub fn running(&mut self) -> Vec<usize> {
        (0..self.nodes.len()).filter(|node| self.nodes[*node].is_running()).collect()
    }

    /// `INFO raft` of one node.
    ///
    /// # Errors
    /// When the node does not answer within two seconds, or says that it is busy.
    pub fn try_info(&self, node: usize) -> io::Result<Info> {
        match poll(self.port(node), &["INFO", "raft"])? {
            Value::Error(error) => Err(io::Error::other(error)),
            reply => Ok(parse_info(&reply.text())),
        }
    }

    /// `INFO raft` of one node, which is asked until it answers.
    ///
    /// # Panics
    /// When it does not.
    pub fn info(&self, node: usize) -> Info {
        let mut answer = None;
        wait_for(&format!("node {node} to answer INFO raft"), CONVERGENCE, || {
            answer = self.try_info(node).ok();
            answer.is_some()
        });
        answer.expect("the condition has held")
    }

    /// One field of `INFO raft`.
    ///
    /// # Panics
    /// When there is no such field.
    pub fn field(&self, node: usize, name: &str) -> String {
        self.info(node).remove(name).unwrap_or_else(|| panic!("INFO raft of node {node} has no {name}"))
    }

    /// One field of `INFO raft` as a number.
    ///
    /// # Panics
    /// When there is no such field, or it is no number.
    pub fn number(&self, node: usize, name: &str) -> i64 {
        let text = self.field(node, name);
        text.parse().unwrap_or_else(|_| panic!("{name} of node {node} is {text:?}, not a number"))
    }

    /// The id of a node in the cluster.
    pub fn id(&self, node: usize) -> u64 {
        u64::try_from(self.number(node, "raft_node_id")).expect("the id of a member")
    }

    /// The ids of all nodes.
    pub fn ids(&self) -> Vec<u64> {
        (0..self.size()).map(|node| self.id(node)).collect()
    }

    /// The node that leads by its own word and by that of a majority, itself included.
    pub fn find_leader(&mut self) -> Option<usize> {
        let infos: Vec<(usize, Info)> =
            self.running().into_iter().filter_map(|node| Some((node, self.try_info(node).ok()?))).collect();
        let is_leader = |info: &Info| info.get("raft_role").is_some_and(|role| role == "leader");
        let (node, leader) = infos.iter().find(|(_, info)| {
            let followed_by =
                infos.iter().filter(|(_, other)| other.get("raft_leader_id") == info.get("raft_node_id"));
            let voters = info.get("raft_num_voting_nodes").and_then(|count| count.parse::<usize>().ok());
            is_leader(info) && voters.is_some_and(|voters| followed_by.count() > voters / 2)
        })?;
        assert!(leader.contains_key("raft_node_id"), "INFO raft names no raft_node_id");
        Some(*node)
    }

    /// The leader, waiting for one to be elected.
    ///
    /// # Panics
    /// When none is elected.
    pub fn leader(&mut self) -> usize {
        let mut leader = None;
        wait_for("a leader that a majority follows", ELECTION, || {
            leader = self.find_leader();
            leader.is_some()
        });
        leader.expect("the condition has held")
    }

    /// Some running node that does not lead.
    pub fn follower(&mut self) -> usize {
        let leader = self.leader();
        self.running().into_iter().find(|node| *node != leader).expect("a second node")
    }

    /// The leader, once it executes commands. One that has just been elected waits for syncs first, and these may take longer
    /// than a command waits for it.
    pub fn serving_leader(&mut self) -> usize {
        let mut leader = None;
        wait_for("a leader that executes commands", ELECTION, || {
            leader = self.find_leader().filter(|leader| self.serves(*leader));
            leader.is_some()
        });
        leader.expect("the condition has held")
    }

    fn serves(&self, leader: usize) -> bool {
        self.try_info(leader).is_ok_and(|info| info["raft_role"] == "leader" && info["raft_state"] == "up")
    }

    /// Hands the leadership over to this node, unless it leads, and waits until it executes commands.
    pub fn transfer(&mut self, to: usize) {
        let request = format!("RAFT.TRANSFER_LEADER {}", self.id(to));
        self.transfer_until(&request, |leader| leader == to);
    }

    /// Like [`transfer`](Self::transfer), to the node that this one chooses.
    pub fn transfer_from(&mut self, from: usize) {
        self.transfer_until("RAFT.TRANSFER_LEADER", |leader| leader != from);
    }

    /// The reply decides nothing: with a slow sync it is an error, also if leadership has moved.
    fn transfer_until(&mut self, request: &str, is_wanted: impl Fn(usize) -> bool) {
        wait_for("a transfer", ELECTION, || {
            let leader = self.leader();
            if !is_wanted(leader) {
                let reply = self.connect(leader).run(request);
                if !reply.is_ok() {
                    println!("{request} on node {leader}: {reply}");
                }
            }
            is_wanted(leader) && self.serves(leader)
        });
    }

    /// Waits until exactly so many clients of this node are blocked.
    pub fn wait_blocked(&self, node: usize, clients: usize) {
        let (mut connection, line) = (self.connect(node), format!("\nblocked_clients:{clients}\r"));
        wait_for(&format!("{clients} blocked clients on node {node}"), PATIENCE, || {
            connection.run("INFO clients").text().contains(&line)
        });
    }

    /// `kill -9`.
    pub fn kill(&mut self, node: usize) {
        self.nodes[node].kill();
    }

    /// `kill -9`, and waits until every other running member knows that the process is not there.
    ///
    /// # Panics
    /// When they do not notice.
    pub fn kill_noticed(&mut self, node: usize) {
        let id = format!("id={},", self.id(node));
        let witnesses: Vec<usize> = self.running().into_iter().filter(|other| *other != node).collect();
        let line = |cluster: &Self, other: usize| {
            let info = cluster.try_info(other).ok()?;
            info.into_values().find(|line| line.starts_with(&id))
        };
        let errors = |line: &str| -> u64 {
            let count = line.split(',').find_map(|field| field.strip_prefix("conn_errors="));
            count.and_then(|count| count.parse().ok()).unwrap_or(0)
        };
        let before: Vec<u64> =
            witnesses.iter().map(|other| line(self, *other).map_or(0, |line| errors(&line))).collect();
        self.kill(node);
        wait_for("the others to notice that a node is gone", CONVERGENCE, || {
            witnesses.iter().zip(&before).all(|(other, before)| {
                line(self, *other)
                    .is_none_or(|line| line.contains("state=disconnected") && errors(&line) > *before)
            })
        });
    }

    /// Starts a killed node again.
    pub fn restart(&mut self, node: usize) {
        self.nodes[node].restart();
    }

    /// Applies a fault to all traffic between one node and the others, both ways.
    ///
    /// # Panics
    /// When the cluster was not started with a proxy.
    pub fn isolate(&self, ids: &[u64], node: usize, fault: Fault) {
        for other in (0..ids.len()).filter(|other| *other != node) {
            self.proxy().set(ids[node], ids[other], fault);
            self.proxy().set(ids[other], ids[node], fault);
        }
    }

    /// Keeps all acknowledgements from the leader, until the proxy heals.
    pub fn stall_commits(&self, ids: &[u64], leader: usize) {
        for other in ids.iter().filter(|id| **id != ids[leader]) {
            self.proxy().set(*other, ids[leader], Fault::Stall);
        }
    }

    /// The proxy between the nodes.
    ///
    /// # Panics
    /// When the cluster was started without one.
    pub fn proxy(&self) -> &Proxy {
        self.proxy.as_ref().expect("a cluster with a proxy")
    }

    /// `DEBUG DIGEST` of one node's own dataset.
    pub fn digest(&self, node: usize) -> String {
        match self.connect(node).run("DEBUG DIGEST") {
            Value::Error(error) => panic!("DEBUG DIGEST of node {node}: {error}"),
            digest => digest.text(),
        }
    }

    /// The end of a node's log, with every write that has been answered. `INFO raft` alone may lag behind the replies.
    pub fn last_index(&self, node: usize) -> i64 {
        std::thread::sleep(REPORTED);
        self.number(node, "raft_current_index")
    }

    /// Sends a write that the leader executes, and returns the index of its entry. `INFO raft` lags behind the replies,
    /// so the entry of an earlier write could be mistaken for this one: send those through here as well.
    pub fn send_until_logged(&self, leader: usize, connection: &mut Connection, lines: &[&str]) -> i64 {
        let last = || self.number(leader, "raft_current_index");
        let before = last();
        let commands = lines.iter().map(|line| encode(&line.split(' ').collect::<Vec<_>>()));
        connection.send_raw(&commands.collect::<Vec<_>>().concat()).expect("the socket takes it");
        wait_for("the write to be in the log", Duration::from_secs(10), || last() > before);
        last()
    }

    /// Whether the leader has committed its whole log, and every running node has applied it, has reported it as stored
    /// to the leader, and holds the same dataset. Under load this is a matter of luck.
    pub fn has_converged(&mut self) -> bool {
        self.common_digest().is_some()
    }

    fn common_digest(&mut self) -> Option<String> {
        // What was written just before may not be reported yet, and not all of it shows in a digest.
        std::thread::sleep(REPORTED);
        let leader = self.find_leader()?;
        let running = self.running();
        let mut info = self.try_info(leader).ok()?;
        let commit = info.remove("raft_commit_index");
        // A node that reloads can show the right index and digest a moment before it serves again.
        let served = |node: usize| {
            self.try_info(node).ok().filter(|info| info.get("raft_state").is_some_and(|it| it != "loading"))
        };
        let applied = |node: usize| served(node)?.remove("raft_last_applied_index");
        // A leader that has just been elected does not know yet what is committed: its log says what will be.
        let is_applied = commit.is_some()
            && commit == info.remove("raft_current_index")
            && running.iter().all(|node| applied(*node) == commit)
            && running.iter().all(|node| !self.owes_acknowledgement(*node, &info));
        let digest = is_applied.then(|| self.digest(leader))?;
        let libraries = |node| {
            let mut connection = self.connect(node);
            crate::libraries(|line| Some(connection.run(line)))
        };
        let code = Some(libraries(leader)?);
        let agrees = |node: &usize| self.digest(*node) == digest && libraries(*node) == code;
        running.iter().filter(|node| **node != leader).all(agrees).then_some(digest)
    }

    /// Whether the leader with this `INFO raft` waits for the disk of `node`. A node applies what the others have
    /// committed, however long its own sync takes.
    fn owes_acknowledgement(&self, node: usize, leader: &Info) -> bool {
        let Ok(own) = self.try_info(node) else { return true };
        let id = format!("id={},", own["raft_node_id"]);
        let lag = leader.values().filter(|line| line.starts_with(&id)).flat_map(|line| line.split(','));
        lag.filter_map(|field| field.strip_prefix("lag_entries=")?.parse::<i64>().ok()).any(|lag| lag > 0)
    }

    /// Waits until [`has_converged`](Self::has_converged) for all nodes, and returns their common digest.
    ///
    /// # Panics
    /// When that takes too long, with what each node says.
    pub fn wait_converged(&mut self) -> String {
        let mut digest = None;
        holds_within(CONVERGENCE, || {
            digest = self.common_digest();
            digest.is_some()
        });
        digest.unwrap_or_else(|| {
            let states: Vec<String> = self.running().into_iter().map(|node| self.describe(node)).collect();
            panic!("the nodes did not converge:\n{}", states.join("\n"));
        })
    }

    fn describe(&self, node: usize) -> String {
        let Ok(info) = self.try_info(node) else { return format!("node {node} does not answer") };
        let fields =
            ["raft_role", "raft_state", "raft_current_term", "raft_commit_index", "raft_last_applied_index"];
        let values: Vec<String> = fields
            .iter()
            .map(|field| format!("{field}:{}", info.get(*field).map_or("?", String::as_str)))
            .collect();
        format!("node {node} {} digest {}", values.join(" "), self.digest(node))
    }

    /// Reads from a node's own dataset, past Raft.
    pub fn local(&self, node: usize, line: &str) -> Value {
        self.connect(node).run(&format!("RAFT.DEBUG EXEC {line}"))
    }

    pub fn log_directory(&self, node: usize) -> PathBuf {
        self.nodes[node].directory().join("raftlog")
    }

    /// Tells `node` to join the cluster of `seed`, and returns its reply.
    pub fn join(&self, node: usize, seed: usize) -> Value {
        self.connect(node).run(&format!("RAFT.CLUSTER JOIN 127.0.0.1:{}", self.port(seed)))
    }

    /// Stops a load, and checks its account with [`verify_on_all_nodes`](Self::verify_on_all_nodes).
    pub fn finish(&mut self, load: Load) {
        self.verify_on_all_nodes(&load.stop());
    }

    /// Waits until the running nodes have converged, then checks the account of a load through the leader and on each.
    pub fn verify_on_all_nodes(&mut self, report: &Report) {
        self.wait_converged();
        self.verify(report);
        for node in self.running() {
            self.verify_on(node, report);
        }
    }

    /// Checks the account of a load through the leader.
    pub fn verify(&self, report: &Report) {
        let mut client = self.client();
        report.verify(&mut |command| client.repeat(command));
    }

    /// Checks the account of a load against the dataset of one node.
    pub fn verify_on(&self, node: usize, report: &Report) {
        let mut connection = self.connect(node);
        report.verify(&mut |command| {
            let local = [&["RAFT.DEBUG", "EXEC"], command].concat();
            connection.call(&local).expect("a read of the node's own dataset")
        });
    }
}

fn node_setup(options: &Options, node: usize, proxy: Option<&Proxy>) -> Setup {
    let (server, library) = if node % 2 == 1 { mixed_in() } else { (None, None) };
    let mut setup = Setup {
        disk_mb: options.disk_mb,
        limits_files: options.limits_files,
        environment: options.environment.clone(),
        library: options.library.clone().or(library),
        server: options.server.clone().or(server),
        ..Setup::with_module()
    };
    setup.io_threads = options.io_threads.or(setup.io_threads);
    if options.replication {
        setup = setup.with_replication_port();
    }
    if options.tls_port {
        setup = setup.server_arguments(&format!("--tls-port {}", super::free_port()));
    }
    if let Some(proxy) = proxy {
        let listen = peer_port(setup.port);
        let front = proxy.front(listen);
        setup = setup
            .module_argument(&format!("peer-addr=127.0.0.1:{front}"))
            .module_argument(&format!("peer-listen=127.0.0.1:{listen}"));
    }
    // The servers of a test share a machine with each other, and perhaps with more: the default is for machines of their own.
    if !options.module_arguments.iter().any(|argument| argument.starts_with("election-timeout=")) {
        setup = setup.module_argument("election-timeout=1000");
    }
    for argument in &options.module_arguments {
        setup = setup.module_argument(argument);
    }
    match &options.server_arguments {
        Some(line) => setup.server_arguments(line),
        None => setup,
    }
}

/// The `name:value` lines of an INFO text.
pub fn parse_info(text: &str) -> Info {
    text.lines()
        .filter_map(|line| line.trim_end().split_once(':'))
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .collect()
}
