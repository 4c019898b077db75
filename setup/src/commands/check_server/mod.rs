//! `redis-raft check-server`: tries a server's program with the module, beside the same program without it.

mod servers;

use std::io;

use redisraft_model::server::defects;
use redisraft_model::server::version::Server as Release;
use redisraft_resp::info_field;
use redisraft_search::{Servers, features, search};

use crate::cli::CheckArguments;
use crate::machine::programs::Programs;
use crate::{Result, say};
use servers::Server;

/// The rounds of the search for each command.
const ROUNDS: usize = 3;
/// A gateway needs forwarding, a busy machine must not change the leader, and no data needs to last.
const NODE: [&str; 4] =
    ["follower-proxy=yes", "election-timeout=20000", "transfer-timeout=20000", "log-fsync=no"];

struct Lab {
    plain: Server,
    /// The first one leads, until the scans hand over.
    nodes: Vec<Server>,
    gateway: Server,
    /// A server that also offers TLS. `None` if the program was built without TLS.
    with_tls: Option<Result<Server>>,
}

type Check = fn(&Lab) -> io::Result<String>;

const CHECKS: [(&str, Check); 7] = [
    ("internals", Lab::internals),
    ("TLS", Lab::tls),
    ("commands", Lab::commands),
    ("dumps", Lab::dumps),
    ("caches", Lab::caches),
    ("timeouts", Lab::timeouts),
    ("scans", Lab::scans),
];

pub fn run(arguments: &CheckArguments) -> Result<()> {
    let programs = Programs::unchecked(&arguments.program, arguments.module.as_deref())?;
    let lab = Lab::start(&programs, arguments)?;
    let release =
        Release::from_info(&lab.plain.ask(&["INFO", "server"])?).ok_or("the server names no version")?;
    say(&format!("{release} has formed a cluster of three nodes and a gateway"))?;
    let mut failed = Vec::new();
    for (name, check) in CHECKS {
        let outcome = check(&lab);
        failed.extend(outcome.is_err().then_some(name));
        say(&outcome.map_or_else(
            |error| format!("FAILED  {name}: {error}"),
            |text| format!("ok      {name}: {text}"),
        ))?;
    }
    let refused = lab.field("raft_server_refused_commands").unwrap_or_default();
    let notes = [
        (!release.is_checked()).then(|| {
            "this release is newer than the module, which takes precautions that slow reads down".into()
        }),
        (!refused.is_empty())
            .then(|| format!("the module refuses these commands: {}", refused.replace(',', ", "))),
        defects::warning(release),
    ];
    notes.iter().flatten().try_for_each(|line| say(&format!("note    {line}")))?;
    match failed.is_empty() {
        true => say(&format!("{release} works with this module")),
        false => Err(format!(
            "{release} does not work with this module. These checks have failed: {}",
            failed.join(", ")
        )),
    }
}

impl Lab {
    fn start(programs: &Programs, arguments: &CheckArguments) -> Result<Lab> {
        let start = |module| Server::start(programs, &arguments.server_arguments, module);
        let plain = start(None)?;
        let mut nodes: Vec<Server> = Vec::new();
        for _ in 0..3 {
            let mut node = start(Some(&NODE))?;
            match nodes.first() {
                None => node.ask(&["RAFT.CLUSTER", "INIT"])?,
                Some(first) => node.ask(&["RAFT.CLUSTER", "JOIN", &first.address()])?,
            };
            node.wait_for("serving in the cluster", |node| node.ask(&["RAFT.HEALTH"]).is_ok())?;
            nodes.push(node);
        }
        let seeds = format!("seeds={}", Vec::from_iter(nodes.iter().map(Server::address)).join(","));
        let mut gateway =
            Server::start(programs, &arguments.server_arguments, Some(&["gateway=yes", &seeds]))?;
        gateway.wait_for("serving as a gateway", |gateway| gateway.ask(&["RAFT.HEALTH"]).is_ok())?;
        let has_tls = plain.ask(&["CONFIG", "SET", "tls-port", "0"]).is_ok();
        let with_tls = has_tls.then(|| Server::start_with_tls(programs, &arguments.server_arguments));
        Ok(Lab { plain, nodes, gateway, with_tls })
    }

    /// A field of the first node's `INFO`. An earlier module may lack it.
    fn field(&self, name: &str) -> Option<String> {
        info_field(&self.nodes[0].ask(&["INFO", "raft"]).ok()?, name).map(str::to_owned)
    }

    /// The servers at which clients are tried.
    fn entrances(&self) -> [(&'static str, &Server); 2] {
        [("the leader", &self.nodes[0]), ("the gateway", &self.gateway)]
    }

    fn internals(&self) -> io::Result<String> {
        self.nodes.iter().chain([&self.gateway]).try_for_each(has_all_features)?;
        Ok("the module does without no feature".into())
    }

    /// The module's self-test tries each type of connection that its server offers.
    fn tls(&self) -> io::Result<String> {
        let Some(server) = &self.with_tls else { return Ok("this server was built without it".into()) };
        let server = server.as_ref().map_err(|error| io::Error::other(error.clone()))?;
        let outcome = server.self_test().unwrap_or_default();
        if !outcome.starts_with("passed") {
            return Err(io::Error::other(format!("the self-test has {outcome}")));
        }
        has_all_features(server)?;
        Ok("the module can hold the replies to a TLS client".into())
    }

    fn commands(&self) -> io::Result<String> {
        let servers = Servers {
            plain: self.plain.stream()?,
            leader: self.nodes[0].stream()?,
            follower: self.nodes[1].stream()?,
        };
        let report = search(servers, 1, ROUNDS)?;
        match &report.findings[..] {
            [] => Ok(format!(
                "{} calls of {} commands that write give the same replies and data",
                report.calls, report.commands
            )),
            findings => {
                Err(io::Error::other(Vec::from_iter(findings.iter().map(ToString::to_string)).join("\n")))
            }
        }
    }

    /// The data is what the search has left.
    fn dumps(&self) -> io::Result<String> {
        for node in &self.nodes {
            node.ask(&["RAFT.DEBUG", "COMPACT"]).map_err(io::Error::other)?;
        }
        let verdict = self.nodes[0].ask(&["RAFT.DEBUG", "DIGEST"]).map_err(io::Error::other)?;
        match verdict.starts_with("3 of 3 nodes agree") {
            true => Ok("each node makes a snapshot, and all have the same dataset".into()),
            false => Err(io::Error::other(verdict)),
        }
    }

    fn caches(&self) -> io::Result<String> {
        for (name, server) in self.entrances() {
            features::caches(name, server.stream()?, server.stream()?)?;
        }
        Ok("a caching client reads, and is told of writes".into())
    }

    fn timeouts(&self) -> io::Result<String> {
        for (name, server) in self.entrances() {
            features::timeouts(name, server.stream()?, self.plain.stream()?)?;
        }
        Ok("blocking commands wait as long as they are told".into())
    }

    fn scans(&self) -> io::Result<String> {
        features::scans("the leader", self.nodes[0].stream()?, || Ok(()))?;
        let hand_over = || {
            let leader = self.nodes.iter().find(|node| node.ask(&["RAFT.HEALTH", "LEADER"]).is_ok());
            let leader = leader.ok_or_else(|| io::Error::other("no node leads"))?;
            leader.ask(&["RAFT.TRANSFER_LEADER"]).map(drop).map_err(io::Error::other)
        };
        features::scans("the gateway", self.gateway.stream()?, hand_over)?;
        Ok("they are complete, also across a change of leader".into())
    }
}

fn has_all_features(server: &Server) -> io::Result<()> {
    let info = server.ask(&["INFO", "raft"]).map_err(io::Error::other)?;
    match info_field(&info, "raft_server_degraded").filter(|names| !names.is_empty()) {
        Some(names) => Err(io::Error::other(format!("the module does without these features here: {names}"))),
        None => Ok(()),
    }
}
