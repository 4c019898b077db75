//! `start`: claims the ports, forms the cluster, and then carries out requests until the end.

use std::process::ExitCode;

use crate::cli::{StartArguments, NAME, PORT_VARIABLE};
use crate::cluster::Cluster;
use crate::control::{Listener, Request};
use crate::process::{self, Side};
use crate::programs::{self, Programs};
use crate::signals::Signals;
use crate::{directory, listed, ports, say, Result};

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
    let (port, listener) = claim(port, arguments)?;
    let cluster = Cluster::form(port, arguments, programs, &signals)?;
    say(&greeting(port, arguments, &cluster)?)?;
    if let Some(parent) = parent {
        parent.release().map_err(|error| format!("cannot go into the background: {error}"))?;
    }
    serve(listener, cluster, &signals);
    Ok(ExitCode::SUCCESS)
}

fn claim(port: u16, arguments: &StartArguments) -> Result<(u16, Listener)> {
    let claim_at = |port| {
        let running =
            || format!("a sandbox runs at port {port} already: `stop` it, or choose another --port");
        let listener = Listener::open(port)?.ok_or_else(running)?;
        ports::check_gateway(port, arguments.bind)
            .and_then(|()| ports::of_nodes(port, arguments.nodes).try_for_each(ports::check_node))
            .map_err(|error| format!("{error}. Choose another --port, or --port 0 for a free one"))?;
        Ok((port, listener))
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

fn greeting(port: u16, arguments: &StartArguments, cluster: &Cluster) -> Result<String> {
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
fn serve(listener: Listener, mut cluster: Cluster, signals: &Signals) {
    let mut stopper = None;
    while let Some((request, caller)) = listener.next(signals) {
        let answer = match request {
            Request::Status => Ok(cluster.status()),
            Request::Cause(fault) => cluster.cause(fault),
            Request::CauseAlone(fault) => cluster.cause_alone(fault),
            Request::Resume => cluster.resume(),
            Request::Stop => {
                stopper = Some(caller);
                break;
            }
        };
        if let (Ok(text), false) = (&answer, request == Request::Status) {
            let _ = say(text);
        }
        caller.answer(&answer);
    }
    // Before the answer, so that a `start` right after `stop` finds everything free.
    drop((cluster, listener));
    let text = "The sandbox is stopped, and its data is deleted.";
    let _ = say(text);
    if let Some(caller) = stopper {
        caller.answer(&Ok(text.into()));
    }
}
