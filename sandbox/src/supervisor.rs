//! `start`: claims the ports, forms the cluster, and then carries out requests until the end.

use std::process::ExitCode;

use crate::cli::{NAME, PORT_VARIABLE, StartArguments};
use crate::cluster::Cluster;
use crate::control::{Listener, Request};
use crate::ports::Reservation;
use crate::process::{self, Side};
use crate::programs::{self, Programs};
use crate::signals::Signals;
use crate::{Result, directory, listed, ports, say};

/// With another value of these the supervisor would lose its servers, or leave their files behind.
const OWN_SETTINGS: [&str; 4] = ["--port", "--bind", "--dir", "--daemonize"];

pub fn start(port: u16, arguments: &StartArguments) -> Result<ExitCode> {
    let is_given =
        |name: &&str| arguments.server_arguments.iter().any(|word| word.eq_ignore_ascii_case(name));
    if let Some(name) = OWN_SETTINGS.into_iter().find(is_given) {
        return Err(format!("the sandbox sets {name} of its servers itself: leave it out after `--`"));
    }
    if let Some(word) =
        arguments.server_arguments.first().filter(|it| !it.as_encoded_bytes().starts_with(b"--"))
    {
        return Err(format!("a server argument begins with two dashes: write --{}", word.display()));
    }
    if arguments.has_groups() && arguments.bind.is_some() {
        return Err(
            "--bind opens a gateway, and several groups have none: leave out --bind or --groups".into()
        );
    }
    let programs = Programs::find(arguments.server.as_deref(), arguments.module.as_deref())?;
    process::close_inherited_files();
    process::adopt_descendants();
    let signals = Signals::catch()?;
    let mut parent = None;
    if !arguments.foreground {
        if std::process::id() == 1 {
            return Err("a container ends with its first process: add --foreground".into());
        }
        match process::fork_into_background(&signals).map_err(|error| format!("cannot fork: {error}"))? {
            Side::Parent(code) => return Ok(code),
            Side::Child(waiting) => parent = Some(waiting),
        }
        // A fork does not inherit this.
        process::adopt_descendants();
    }

    directory::remove_abandoned();
    let (port, listener, reservation) = claim(port, arguments)?;
    let cluster = Cluster::form(port, arguments, programs, &signals)?;
    say(&greeting(port, arguments, &cluster)?)?;
    if let Some(parent) = parent {
        parent.release().map_err(|error| format!("cannot go into the background: {error}"))?;
    }
    serve((listener, reservation), cluster, &signals);
    Ok(ExitCode::SUCCESS)
}

fn claim(port: u16, arguments: &StartArguments) -> Result<(u16, Listener, Reservation)> {
    let claim_at = |port| {
        let running =
            || format!("a sandbox runs at port {port} already: `stop` it, or choose another --port");
        let listener = Listener::open(port)?.ok_or_else(running)?;
        let reservation = ports::reserve(port, arguments)
            .map_err(|error| format!("{error}. Choose another --port, or --port 0 for a free one"))?;
        Ok((port, listener, reservation))
    };
    // An address of another machine fails at every port.
    ports::check_gateway(0, arguments.bind).map_err(|_| {
        format!("this machine cannot listen on {}", arguments.bind.unwrap_or(ports::LOOPBACK))
    })?;
    match port {
        0 => ports::candidates().find_map(|port| claim_at(port).ok()).ok_or("no ports are free".into()),
        _ => claim_at(port),
    }
}

fn introduce_cluster(port: u16, arguments: &StartArguments, cluster: &Cluster) -> Result<String> {
    let (versions, nodes, client) = (cluster.versions()?, listed(&cluster.node_ports()), programs::client());
    let (size, behind) = match arguments.nodes {
        1 => ("one node".into(), format!("the node at port {nodes}")),
        count => (
            format!("{count} nodes"),
            format!("the nodes at {nodes}. Its clients see only a pause when one fails"),
        ),
    };
    let mut text = format!(
        "A cluster of {size} is ready: {versions}. Connect with either of\n\n    \
         {client} -p {port}\n    redis://127.0.0.1:{port}\n\n\
         This port is a gateway to {behind}.\n"
    );
    if let Some(address) = arguments.bind.filter(|address| !address.is_loopback()) {
        text += &format!(
            "It is open on {address}: whoever reaches it may send any command, unless you set a password.\n"
        );
    }
    Ok(text)
}

fn introduce_groups(port: u16, cluster: &Cluster) -> Result<String> {
    let (groups, versions, client) = (cluster.groups(), cluster.versions()?, programs::client());
    let mut text = format!(
        "{} groups share the slots: {versions}. Connect a cluster client with either of\n\n    \
         {client} -c -p {port}\n    redis://127.0.0.1:{port}\n\n",
        groups.len()
    );
    for group in groups {
        let ports: Vec<u16> = group.nodes.iter().map(|node| node.port).collect();
        let nodes = if ports.len() == 1 { "node" } else { "nodes" };
        text += &format!("The {nodes}{}: {}.\n", group.of(), listed(&ports));
    }
    Ok(text + "Any node may fail, so give your client several of these ports.\n")
}

fn greeting(port: u16, arguments: &StartArguments, cluster: &Cluster) -> Result<String> {
    let text = match arguments.has_groups() {
        true => introduce_groups(port, cluster)?,
        false => introduce_cluster(port, arguments, cluster)?,
    };
    let program = std::env::args_os().next().unwrap_or(NAME.into());
    let implied = std::env::var(PORT_VARIABLE).map_or(Ok(ports::DEFAULT), |port| port.parse());
    let flag = if implied == Ok(port) { String::new() } else { format!(" --port {port}") };
    let end = if arguments.foreground { "Ctrl-C or `stop`" } else { "`stop`" };
    Ok(text
        + &format!(
            "Try `{}{flag} kill-leader`, and `resume`. {end} ends it, and deletes its data.",
            program.display()
        ))
}

/// In the foreground, the output is a record of what was done to the cluster.
fn serve((listener, reservation): (Listener, Reservation), mut cluster: Cluster, signals: &Signals) {
    let mut stopper = None;
    while let Some((request, caller)) = listener.next(signals) {
        let answer = match request {
            Request::Status => Ok(cluster.status()),
            Request::Size => Ok(format!("{} {}", cluster.groups().len(), cluster.groups()[0].nodes.len())),
            Request::Cause(fault, name) => cluster.cause(fault, name),
            Request::CauseAlone(fault, name) => cluster.cause_alone(fault, name),
            Request::Settle => cluster.settle(),
            Request::Resume => cluster.resume(),
            Request::Stop => {
                stopper = Some(caller);
                break;
            }
        };
        if let (Ok(text), false) = (&answer, matches!(request, Request::Status | Request::Size)) {
            let _ = say(text);
        }
        caller.answer(&answer);
    }
    // Before the answer, so that a `start` right after `stop` finds everything free.
    drop((cluster, reservation, listener));
    let text = "The sandbox is stopped, and its data is deleted.";
    let _ = say(text);
    if let Some(caller) = stopper {
        caller.answer(&Ok(text.into()));
    }
}
