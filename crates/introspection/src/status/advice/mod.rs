//! The last part of `RAFT.STATUS`: what to do about each problem, with commands that can be pasted into a shell.
//!
//! A step that can lose data comes last, and says so. A silent member may still have its data, so a recovery is
//! suggested only if members answer without their logs.

mod cluster;
mod members;

use super::Overview;
use super::map::{map, text};
use super::table::wrapped;
use redisraft_model::cluster::address::{self, HostPort};
use redisraft_model::replies::errors::GATEWAY;
use redisraft_model::replies::tree::{Tree, bulk};
use redisraft_model::settings::Settings;
use redisraft_model::shared_config;
use redisraft_model::status::{GatewayStatus, NearMember};
use std::path::Path;

/// How the names of the users begin in which the program `redis-raft` keeps its records of nodes.
const NODE_RECORDS: &[u8] = b"redis-raft:node:";

/// Whether the cluster with these shared users was set up by the program `redis-raft`.
pub fn has_program(shared: &shared_config::State) -> bool {
    shared.users.keys().any(|name| name.starts_with(NODE_RECORDS))
}

/// Some sentences, and the commands that they introduce.
struct Step {
    text: String,
    commands: Vec<String>,
}

fn step(text: impl Into<String>, commands: impl IntoIterator<Item = String>) -> Step {
    Step { text: text.into(), commands: commands.into_iter().collect() }
}

/// The cluster, and what else the advice needs to know of the server that is asked.
pub struct Advice<'a> {
    pub overview: &'a Overview<'a>,
    pub settings: &'a Settings,
    pub log_directory: &'a Path,
    /// `CLIENT PAUSE` is in force.
    pub is_paused: bool,
    /// See [`has_program`]. The steps then have that program's commands.
    pub has_program: bool,
}

impl Advice<'_> {
    /// Adds the cause of an outage and the steps at the end of either form of the reply.
    pub fn add_to(&self, reply: &mut Tree) {
        let (cause, steps) = (self.overview.cause_of_outage(), self.steps());
        match reply {
            Tree::Map(pairs) => {
                let describe = |Step { text, commands }| {
                    map([
                        ("text", bulk(text)),
                        ("commands", Tree::Array(commands.iter().map(bulk).collect())),
                    ])
                };
                let steps = Tree::Array(steps.into_iter().map(describe).collect());
                pairs.extend([(bulk("no_leader_cause"), text(cause)), (bulk("advice"), steps)]);
            }
            Tree::Array(table) => table.extend(lines(cause, &steps).into_iter().map(Tree::Status)),
            _ => unreachable!("RAFT.STATUS has two forms"),
        }
    }

    fn cli(&self, address: &str, command: &str) -> String {
        match self.has_program {
            true => format!("redis-raft cli{} {command}", place(address)),
            false => cli(address, self.settings.tls_enabled, command),
        }
    }

    fn own_cli(&self, command: &str) -> String {
        self.cli(self.overview.own_address(), command)
    }
}

/// The error with which a gateway answers `RAFT.STATUS`. `own` is its verdict on itself.
pub fn at_gateway(gateway: &GatewayStatus, settings: &Settings, own: Result<(), String>) -> String {
    let reporter = gateway.last_report.as_ref().map(|(member, _)| member.as_str());
    let member = reporter.or(address::split(&settings.seeds).next()).unwrap_or_default();
    let mut error = format!("ERR {GATEWAY} ({})", cli(member, settings.tls_enabled, "RAFT.STATUS"));
    if let Some(NearMember { id, address, .. }) = &gateway.distances.near {
        error += &format!(". Node {id} at {address} is near this gateway");
    }
    if let Err(reason) = own {
        error += &format!(". This gateway does not serve: {reason}");
        if gateway.member.is_empty() && !gateway.blocker.is_empty() && !gateway.must_restart {
            error += ". If the members have new addresses, run CONFIG SET raft.seeds HOST:PORT,HOST:PORT here, and correct its configuration file";
        }
    }
    error
}

/// The shell command that sends `command` to `address`. `$TLS_OPTIONS` stands for the operator's own certificates.
fn cli(address: &str, uses_tls: bool, command: &str) -> String {
    let tls = if uses_tls { " --tls $TLS_OPTIONS" } else { "" };
    format!("redis-cli{tls}{} {command}", place(address))
}

fn place(address: &str) -> String {
    HostPort::parse(address)
        .map(|HostPort { host, port }| format!(" -h {host} -p {port}"))
        .unwrap_or_default()
}

/// Formats the steps. Commands are never wrapped, so that they can be pasted.
fn lines(cause: Option<String>, steps: &[Step]) -> Vec<String> {
    let mut lines = Vec::new();
    if let Some(cause) = cause {
        lines.push(String::new());
        lines.extend(wrapped(&format!("Cause: {cause}")));
    }
    if !steps.is_empty() {
        lines.extend([String::new(), "What to do:".into()]);
    }
    for Step { text, commands } in steps {
        lines.extend(wrapped(&format!("* {text}")));
        lines
            .extend(commands.iter().map(|command| format!("    {}", command.replace(char::is_control, "?"))));
    }
    lines
}
