//! The nodes and the gateway: forming the cluster, causing faults, and ending them.

use std::net::IpAddr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::time::{Duration, Instant};

use crate::cli::StartArguments;
use crate::control::{Fault, Target};
use crate::directory::Directory;
use crate::process::State;
use crate::programs::Programs;
use crate::server::{Recipe, Server, LOG};
use crate::signals::Signals;
use crate::{listed, ports, random, Result};

/// The limit of each wait.
pub const PATIENCE: Duration = Duration::from_secs(60);

/// For all servers. On a busy test machine an election may take longer than commands wait by default.
const COMMON_SETTINGS: &str = "save \"\"\nraft.leader-wait-ms 10s\n";
/// Those of a new installation, with small files.
const NODE_SETTINGS: &str = "raft.follower-proxy yes\nraft.share-config yes\nraft.log-segment-size 4mb\n";

pub struct Cluster<'s> {
    // Fields are dropped in this order: the servers end before their files are removed.
    gateway: Server,
    nodes: Vec<Server>,
    directory: Directory,
    bind: Option<IpAddr>,
    signals: &'s Signals,
}

impl<'s> Cluster<'s> {
    /// Returns when the gateway at `port` serves.
    pub fn form(
        port: u16,
        arguments: &StartArguments,
        programs: Programs,
        signals: &'s Signals,
    ) -> Result<Self> {
        let directory = Directory::create()?;
        let recipe = Recipe {
            program: programs.server,
            arguments: arguments.server_arguments.clone(),
            password: format!("{:016x}{:016x}", random()?, random()?),
        };
        let node_ports = || ports::of_nodes(port, arguments.nodes);
        let seeds = node_ports().map(|port| format!("127.0.0.1:{port}")).collect::<Vec<_>>().join(",");
        let common =
            format!("loadmodule {}\nraft.seeds {seeds}\n{COMMON_SETTINGS}", quoted(&programs.module));
        let prepare = |port, addresses, own: &str| {
            Server::prepare(port, addresses, directory.path(), &recipe, &(common.clone() + own))
        };
        let node = |port| {
            prepare(port, vec![ports::LOOPBACK], &format!("{NODE_SETTINGS}raft.addr 127.0.0.1:{port}\n"))
        };
        let nodes = node_ports().map(node).collect::<Result<_>>()?;
        let gateway =
            prepare(port, ports::gateway_addresses(arguments.bind), &gateway_settings(arguments.bind))?;
        let mut cluster = Self { gateway, nodes, directory, bind: arguments.bind, signals };

        cluster.nodes[0].start()?;
        let founder = &cluster.nodes[0];
        cluster.wait("the first node to lead", || {
            if founder.field("raft_state")? == "uninitialized" {
                founder.call("RAFT.CLUSTER INIT")?;
            }
            founder.call("RAFT.HEALTH LEADER")
        })?;
        // The others join through their seeds.
        cluster.resume()?;
        Ok(cluster)
    }

    pub fn node_ports(&self) -> Vec<u16> {
        self.nodes.iter().map(|node| node.port).collect()
    }

    /// Such as "Redis 8.8.0 with redis-raft 0.4.0".
    pub fn versions(&self) -> Result<String> {
        let field = |name| self.gateway.field(name);
        self.wait("the versions", || {
            let valkey = field("valkey_version").map(|version| format!("Valkey {version}"));
            let server =
                valkey.or_else(|_| field("redis_version").map(|version| format!("Redis {version}")))?;
            Ok(format!("{server} with redis-raft {}", field("raft_version")?))
        })
    }

    pub fn status(&self) -> String {
        let mut text = format!("{}\n\nPORT   STATE      PID\n", self.margin());
        for server in self.servers() {
            let state = match server.state() {
                Some(State::Running) => server.field("raft_role").unwrap_or_else(|_| "silent".into()),
                Some(State::Paused) => "paused".into(),
                Some(State::Ended) => "ended".into(),
                None => "killed".into(),
            };
            let living = server.process().filter(|process| process.state() != State::Ended);
            let pid = living.map_or("-".into(), |process| process.pid().to_string());
            text += &format!("{:<6} {:<10} {pid}\n", server.port, state.trim_start_matches("pre-"));
        }
        text + &format!("\nLogs: {}/*/{LOG}", self.directory.path().display())
    }

    /// Returns when the cluster has a leader again, if it can have one.
    pub fn cause(&mut self, fault: Fault) -> Result<String> {
        // A server that somebody else has ended counts as killed from here on, and so fails no wait.
        let all = self.nodes.iter_mut().chain([&mut self.gateway]);
        all.filter(|server| server.state() == Some(State::Ended)).for_each(Server::kill);
        let (verb, target) = match fault {
            Fault::HandOver => return self.hand_over(),
            Fault::Kill(target) => ("Killed", target),
            Fault::Pause(target) => ("Paused", target),
        };
        let (index, was_leader) = self.choose(target)?;
        let (node, began) = (&mut self.nodes[index], Instant::now());
        match (fault, node.process()) {
            (Fault::Pause(_), Some(process)) => process.pause(),
            _ => node.kill(),
        }
        let done =
            format!("{verb} node {}, {}.", node.port, if was_leader { "the leader" } else { "a follower" });
        if !self.has_majority() {
            return Ok(format!("{done} {}", self.margin()));
        }
        if !was_leader {
            return Ok(done);
        }
        let successor = self.nodes[self.wait_for_leader()?].port;
        Ok(format!("{done} Node {successor} took over after {} ms.", began.elapsed().as_millis()))
    }

    pub fn cause_alone(&mut self, fault: Fault) -> Result<String> {
        if self.nodes.len() == 1 {
            return Err("chaos needs a sandbox of three nodes: any fault stops a single one".into());
        }
        let resumed = self.servers().any(|server| !server.is_running());
        let healed = self.resume()?;
        let caused = self.cause(fault)?;
        Ok(if resumed { format!("{healed} {caused}") } else { caused })
    }

    /// Wakes or starts every server that does not run, and returns when all are ready.
    pub fn resume(&mut self) -> Result<String> {
        let absent: Vec<u16> = self.servers().filter(|it| !it.is_running()).map(|it| it.port).collect();
        if self.gateway.state() == Some(State::Ended) {
            self.gateway.kill();
        }
        for node in &mut self.nodes {
            bring_back(node, ports::check_node)?;
        }
        self.wait("a healthy cluster", || self.check_nodes())?;
        bring_back(&mut self.gateway, |port| ports::check_gateway(port, self.bind))?;
        self.wait("the gateway", || self.gateway.call("RAFT.HEALTH"))?;
        Ok(match absent[..] {
            [] => "Nothing was killed or paused. The cluster is healthy.".into(),
            [port] if port == self.gateway.port => "The gateway is back. The cluster is healthy.".into(),
            [port] => format!("Node {port} is back. The cluster is healthy."),
            _ => format!("The servers at {} are back. The cluster is healthy.", listed(&absent)),
        })
    }

    fn hand_over(&self) -> Result<String> {
        if self.nodes.len() == 1 {
            return Err("a single node has nobody to hand over to: start a sandbox of three".into());
        }
        let former = self.wait_for_leader()?;
        let transfer =
            format!("RAFT.TRANSFER_LEADER 127.0.0.1:{}", self.nodes[self.next_running(former)?].port);
        let successor = self.wait("the hand-over", || {
            if self.leader()? == former {
                self.nodes[former].call(&transfer)?;
            }
            Some(self.leader()?).filter(|leader| *leader != former).ok_or_else(|| "the leader stays".into())
        })?;
        Ok(format!("Node {} handed over to node {}.", self.nodes[former].port, self.nodes[successor].port))
    }

    /// The index of a running node, and whether it leads.
    fn choose(&self, target: Target) -> Result<(usize, bool)> {
        match target {
            Target::Leader => Ok((self.wait_for_leader()?, true)),
            Target::Follower => Ok((self.next_running(self.wait_for_leader()?)?, false)),
            Target::Port(port) => {
                let index = self.nodes.iter().position(|node| node.port == port);
                let unknown = || format!("there is no node {port}, only {}", listed(&self.node_ports()));
                let index = index.ok_or_else(unknown)?;
                if !self.nodes[index].is_running() {
                    return Err(format!("node {port} does not run: `resume` brings it back"));
                }
                Ok((index, self.leader() == Ok(index)))
            }
        }
    }

    fn next_running(&self, leader: usize) -> Result<usize> {
        let mut others = (leader + 1..self.nodes.len()).chain(0..leader);
        others.find(|index| self.nodes[*index].is_running()).ok_or_else(|| "no follower runs".into())
    }

    fn servers(&self) -> impl Iterator<Item = &Server> {
        [&self.gateway].into_iter().chain(&self.nodes)
    }

    fn running(&self) -> usize {
        self.nodes.iter().filter(|node| node.is_running()).count()
    }

    fn has_majority(&self) -> bool {
        2 * self.running() > self.nodes.len()
    }

    fn margin(&self) -> String {
        match (self.running(), self.nodes.len()) {
            (1, 1) => "The only node runs.".into(),
            (3, _) => "All 3 nodes run, and one may fail.".into(),
            (2, _) => "2 of 3 nodes run: one more failure stops the cluster.".into(),
            (1, _) => "1 of 3 nodes runs, which is no majority: commands wait or fail until `resume`.".into(),
            _ => "No node runs: commands wait or fail until `resume`.".into(),
        }
    }

    fn leader(&self) -> Result<usize> {
        let leads = |node: &Server| node.is_running() && node.call("RAFT.HEALTH LEADER").is_ok();
        match (0..self.nodes.len()).filter(|index| leads(&self.nodes[*index])).collect::<Vec<_>>()[..] {
            [leader] => Ok(leader),
            [] => Err("no node leads".into()),
            _ => Err("a former leader has not yet stepped down".into()),
        }
    }

    fn wait_for_leader(&self) -> Result<usize> {
        if !self.has_majority() {
            return Err("there is no leader, as too few nodes run: `resume` brings the others back".into());
        }
        self.wait("a leader", || self.leader())
    }

    /// A node that was just woken still believes what it knew before. So all must name the one that leads.
    fn check_nodes(&self) -> Result<()> {
        let leader = self.nodes[self.leader()?].field("raft_node_id")?;
        for node in &self.nodes {
            node.call("RAFT.HEALTH READY")?;
            node.call("RAFT.HEALTH CLUSTER")?;
            if node.field("raft_leader_id")? != leader {
                return Err(format!("node {} has not heard of the leader", node.port));
            }
        }
        Ok(())
    }

    /// Repeats `attempt` until it succeeds. Gives up at a signal, when a server ends meanwhile, or after [`PATIENCE`].
    fn wait<T>(&self, what: &str, mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
        let began = Instant::now();
        loop {
            let reason = match attempt() {
                Ok(result) => return Ok(result),
                Err(reason) => reason,
            };
            if self.signals.has_come() {
                return Err("the sandbox was interrupted".into());
            }
            if let Some(ended) = self.servers().find(|server| server.state() == Some(State::Ended)) {
                return Err(format!(
                    "the server at port {} has ended. Its log ends with:{}",
                    ended.port,
                    ended.log_end()
                ));
            }
            if began.elapsed() > PATIENCE {
                return Err(format!("waited {} s for {what}, but {reason}", PATIENCE.as_secs()));
            }
            // Often at first, as the time of a failover is reported.
            self.signals
                .sleep((began.elapsed() / 10).clamp(Duration::from_millis(2), Duration::from_millis(50)));
        }
    }
}

fn bring_back(server: &mut Server, check_ports: impl FnOnce(u16) -> Result<()>) -> Result<()> {
    if let Some(process) = server.process().filter(|process| process.state() != State::Ended) {
        process.resume();
        return Ok(());
    }
    // A fork of a server that has ended may still hold its ports.
    server.kill();
    check_ports(server.port)?;
    server.start()
}

fn gateway_settings(bind: Option<IpAddr>) -> String {
    // A client of a container's published port comes from another address, which protected mode would refuse.
    let protected = if bind.is_some_and(|address| !address.is_loopback()) { "no" } else { "yes" };
    format!("raft.gateway yes\nprotected-mode {protected}\n")
}

/// A path as one word of a configuration file.
fn quoted(path: &Path) -> String {
    format!("\"{}\"", path.as_os_str().as_bytes().escape_ascii())
}
