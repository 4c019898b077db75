//! The groups of nodes, and the gateway: starting the cluster, causing faults, and ending them.

use std::net::IpAddr;
use std::os::unix::ffi::OsStrExt;
use std::time::{Duration, Instant};

use redisraft_text::{quote, random_hex};

use crate::cli::StartArguments;
use crate::control::{Fault, GroupName, Target};
use crate::directory::Directory;
use crate::group::Group;
use crate::process::State;
use crate::programs::Programs;
use crate::server::{LOG, Recipe, Server};
use crate::signals::Signals;
use crate::{Result, listed, ports, slots};

/// The limit of each wait.
pub const PATIENCE: Duration = Duration::from_secs(60);

/// For all servers. On a busy test machine an election may take longer than commands wait by default.
const COMMON_SETTINGS: &str = "save \"\"\nraft.leader-wait-ms 10s\n";
/// Those of a new installation, with small files.
const NODE_SETTINGS: &str = "raft.follower-proxy yes\nraft.share-config yes\nraft.log-segment-size 4mb\n";
/// A long pause limit, so that moves do not fail on a busy test machine.
const GROUP_SETTINGS: &str = "raft.move-pause 5s\n";

pub struct Cluster<'s> {
    // Fields are dropped in this order: the servers end before their files are removed.
    /// `None` with several groups, because a gateway serves only one group.
    gateway: Option<Server>,
    groups: Vec<Group>,
    directory: Directory,
    bind: Option<IpAddr>,
    signals: &'s Signals,
}

impl<'s> Cluster<'s> {
    /// Starts the sandbox, and returns when the server at `port` is ready.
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
            password: random_hex(16)?,
        };
        let prepare = |port, addresses, seeds: &[u16], own: &str| {
            let seeds = seeds.iter().map(|port| format!("127.0.0.1:{port}")).collect::<Vec<_>>().join(",");
            let module = quote(programs.module.as_os_str().as_bytes());
            let settings = format!("loadmodule {module}\nraft.seeds {seeds}\n{COMMON_SETTINGS}{own}");
            Server::prepare(port, addresses, directory.path(), &recipe, &settings)
        };
        let (has_groups, node_ports) =
            (arguments.has_groups(), Vec::from_iter(ports::of_nodes(port, arguments)));
        let group = |(ports, name): (&[u16], GroupName)| {
            let settings = [NODE_SETTINGS, if has_groups { GROUP_SETTINGS } else { "" }].concat();
            let node = |port: &u16| {
                prepare(
                    *port,
                    vec![ports::LOOPBACK],
                    ports,
                    &format!("{settings}raft.addr 127.0.0.1:{port}\n"),
                )
            };
            Ok(Group {
                name: has_groups.then_some(name),
                nodes: ports.iter().map(node).collect::<Result<_>>()?,
            })
        };
        let groups = node_ports.chunks(arguments.nodes.into()).zip(GroupName::all()).map(group);
        let groups = groups.collect::<Result<_>>()?;
        let gateway = || {
            prepare(
                port,
                ports::gateway_addresses(arguments.bind),
                &node_ports,
                &gateway_settings(arguments.bind),
            )
        };
        let gateway = (!has_groups).then(gateway).transpose()?;
        let mut cluster = Self { gateway, groups, directory, bind: arguments.bind, signals };
        cluster.found()?;
        Ok(cluster)
    }

    fn found(&mut self) -> Result<()> {
        self.groups.iter_mut().try_for_each(|group| group.nodes[0].start())?;
        for founder in self.groups.iter().map(|group| &group.nodes[0]) {
            self.wait("the first node to lead", || {
                if founder.field("raft_state")? == "uninitialized" {
                    founder.call("RAFT.CLUSTER INIT")?;
                }
                founder.call("RAFT.HEALTH LEADER")
            })?;
        }
        // The others join through their seeds.
        self.bring_nodes_back()?;
        if self.gateway.is_none() {
            self.wait("the groups to be formed", || slots::form(&self.groups))?;
        }
        self.resume().map(drop)
    }

    pub fn groups(&self) -> &[Group] {
        &self.groups
    }

    pub fn node_ports(&self) -> Vec<u16> {
        self.nodes().map(|node| node.port).collect()
    }

    /// Such as "Redis 8.8.0 with redis-raft 0.5.0".
    pub fn versions(&self) -> Result<String> {
        let field = |name| self.groups[0].nodes[0].field(name);
        self.wait("the versions", || {
            let valkey = field("valkey_version").map(|version| format!("Valkey {version}"));
            let server =
                valkey.or_else(|_| field("redis_version").map(|version| format!("Redis {version}")))?;
            Ok(format!("{server} with redis-raft {}", field("raft_version")?))
        })
    }

    pub fn status(&self) -> String {
        let row = |server: &Server| {
            let state = match server.state() {
                Some(State::Running) => server.field("raft_role").unwrap_or_else(|_| "silent".into()),
                Some(State::Paused) => "paused".into(),
                Some(State::Ended) => "ended".into(),
                None => "killed".into(),
            };
            let living = server.process().filter(|process| process.state() != State::Ended);
            let pid = living.map_or("-".into(), |process| process.pid().to_string());
            format!("{:<6} {:<10} {pid}\n", server.port, state.trim_start_matches("pre-"))
        };
        let table = |group: &Group| {
            let rows: String = self.gateway.iter().chain(&group.nodes).map(row).collect();
            format!("{}\n\nPORT   STATE      PID\n{rows}\n", group.failure_tolerance())
        };
        let tables: String = self.groups.iter().map(table).collect();
        tables + &format!("Logs: {}/*/{LOG}", self.directory.path().display())
    }

    /// Causes the fault. Returns when the group has a leader again, unless it has lost its majority.
    pub fn cause(&mut self, fault: Fault, name: GroupName) -> Result<String> {
        // A server that somebody else has ended counts as killed from here on, and so fails no wait.
        let all = self.groups.iter_mut().flat_map(|group| &mut group.nodes).chain(&mut self.gateway);
        all.filter(|server| server.state() == Some(State::Ended)).for_each(Server::kill);
        let (verb, target) = match fault {
            Fault::HandOver => return self.hand_over(self.group(name)?),
            Fault::Move(seed) => return slots::begin_move(&self.groups, seed),
            Fault::Kill(target) => ("Killed", target),
            Fault::Pause(target) => ("Paused", target),
        };
        let (at, index, was_leader) = self.choose(target, name)?;
        let (node, began) = (&mut self.groups[at].nodes[index], Instant::now());
        match (fault, node.process()) {
            (Fault::Pause(_), Some(process)) => process.pause(),
            _ => node.kill(),
        }
        let (group, role) = (&self.groups[at], if was_leader { "the leader" } else { "a follower" });
        let done = format!("{verb} node {}, {role}{}.", group.nodes[index].port, group.of());
        if !group.has_majority() {
            return Ok(format!("{done} {}", group.failure_tolerance()));
        }
        if !was_leader {
            return Ok(done);
        }
        let successor = group.nodes[self.wait_for_leader(group)?].port;
        Ok(format!("{done} Node {successor} took over after {} ms.", began.elapsed().as_millis()))
    }

    pub fn cause_alone(&mut self, fault: Fault, name: GroupName) -> Result<String> {
        if self.groups[0].nodes.len() == 1 && !matches!(fault, Fault::Move(_)) {
            return Err("chaos needs a sandbox of three nodes: any fault stops a single one".into());
        }
        let resumed = self.servers().any(|server| !server.is_running());
        let healed = self.resume()?;
        let caused = self.cause(fault, name)?;
        Ok(if resumed { format!("{healed} {caused}") } else { caused })
    }

    /// Wakes or starts every server that does not run, and returns when all are ready.
    pub fn resume(&mut self) -> Result<String> {
        let absent: Vec<u16> = self.servers().filter(|it| !it.is_running()).map(|it| it.port).collect();
        self.gateway.iter_mut().filter(|it| it.state() == Some(State::Ended)).for_each(Server::kill);
        self.bring_nodes_back()?;
        if let Some(gateway) = &mut self.gateway {
            bring_back(gateway, |port| ports::check_gateway(port, self.bind))?;
        }
        let healthy = match &self.gateway {
            Some(gateway) => {
                self.wait("the gateway", || gateway.call("RAFT.HEALTH"))?;
                "The cluster is healthy."
            }
            None => {
                self.wait("all slots to be served", || slots::check(&self.groups))?;
                "All groups are healthy."
            }
        };
        Ok(match absent[..] {
            [] => format!("Nothing was killed or paused. {healthy}"),
            [port] if self.gateway.iter().any(|it| it.port == port) => {
                format!("The gateway is back. {healthy}")
            }
            [port] => format!("Node {port} is back. {healthy}"),
            _ => format!("The servers at {} are back. {healthy}", listed(&absent)),
        })
    }

    /// Waits until all moves of slots have ended.
    pub fn settle(&self) -> Result<String> {
        self.wait("the moves to end", || slots::check_at_rest(&self.groups))?;
        Ok("All moves have ended.".into())
    }

    fn bring_nodes_back(&mut self) -> Result<()> {
        for node in self.groups.iter_mut().flat_map(|group| &mut group.nodes) {
            bring_back(node, ports::check_node)?;
        }
        self.wait("a healthy cluster", || self.groups.iter().try_for_each(Group::check))
    }

    fn hand_over(&self, group: &Group) -> Result<String> {
        let nodes = &group.nodes;
        if nodes.len() == 1 {
            return Err("a single node has nobody to hand over to: start a sandbox of three".into());
        }
        let former = self.wait_for_leader(group)?;
        let transfer = format!("RAFT.TRANSFER_LEADER 127.0.0.1:{}", nodes[group.next_running(former)?].port);
        let successor = self.wait("the hand-over", || {
            if group.leader()? == former {
                nodes[former].call(&transfer)?;
            }
            Some(group.leader()?).filter(|leader| *leader != former).ok_or_else(|| "the leader stays".into())
        })?;
        Ok(format!(
            "Node {}{} handed over to node {}.",
            nodes[former].port,
            group.of(),
            nodes[successor].port
        ))
    }

    fn group(&self, name: GroupName) -> Result<&Group> {
        self.groups.get(name.index()).ok_or_else(|| match self.groups.last().and_then(|last| last.name) {
            Some(last) => format!("there is no group {name}, only a to {last}"),
            None => "this sandbox has no groups: leave --group out".into(),
        })
    }

    /// Finds the target of a fault. Returns the index of its group, its index in that group, and whether it leads. A
    /// `Target::Port` is searched in all groups.
    fn choose(&self, target: Target, name: GroupName) -> Result<(usize, usize, bool)> {
        let group = self.group(name)?;
        match target {
            Target::Leader => Ok((name.index(), self.wait_for_leader(group)?, true)),
            Target::Follower => Ok((name.index(), group.next_running(self.wait_for_leader(group)?)?, false)),
            Target::Port(port) => {
                let unknown = || format!("there is no node {port}, only {}", listed(&self.node_ports()));
                let position = self.nodes().position(|node| node.port == port).ok_or_else(unknown)?;
                let (at, index) = (position / group.nodes.len(), position % group.nodes.len());
                if !self.groups[at].nodes[index].is_running() {
                    return Err(format!("node {port} does not run: `resume` brings it back"));
                }
                Ok((at, index, self.groups[at].leader() == Ok(index)))
            }
        }
    }

    fn nodes(&self) -> impl Iterator<Item = &Server> {
        self.groups.iter().flat_map(|group| &group.nodes)
    }

    fn servers(&self) -> impl Iterator<Item = &Server> {
        self.gateway.iter().chain(self.nodes())
    }

    fn wait_for_leader(&self, group: &Group) -> Result<usize> {
        if !group.has_majority() {
            return Err(format!(
                "there is no leader{}, as too few nodes run: `resume` brings the others back",
                group.of()
            ));
        }
        self.wait("a leader", || group.leader())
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
