//! `redis-raft-sandbox`: a cluster on one machine, to try redis-raft and to test a program against failovers.
//!
//! `start` becomes the *supervisor*, which is the parent of all servers. Every other command sends it a request. No pid is
//! ever stored: the supervisor signals only children that it has not yet reaped, and they die when it does.
#![deny(unsafe_code)]

mod chaos;
mod cli;
mod cluster;
mod control;
mod directory;
mod group;
mod ports;
#[allow(unsafe_code)]
mod process;
mod programs;
mod server;
mod signals;
mod slots;
mod supervisor;

use std::io::Write;
use std::process::ExitCode;

use clap::{CommandFactory, Parser};

use cli::{Command, CommandLine, NAME};
use control::{Fault, Request, Target};

/// An error is a message for the user.
type Result<T> = std::result::Result<T, String>;

fn main() -> ExitCode {
    match run(&CommandLine::parse()) {
        Ok(code) => code,
        Err(message) => {
            let _ = writeln!(std::io::stderr(), "{NAME}: {message}");
            ExitCode::FAILURE
        }
    }
}

fn run(line: &CommandLine) -> Result<ExitCode> {
    let ask = |request| say(&control::ask(line.port, request)?);
    match &line.command {
        Command::Start(arguments) => return supervisor::start(line.port, arguments),
        Command::Status => ask(Request::Status),
        Command::KillLeader(place) => ask(Request::Cause(Fault::Kill(Target::Leader), place.group)),
        Command::HandOver(place) => ask(Request::Cause(Fault::HandOver, place.group)),
        Command::Pause { node, place } => ask(Request::Cause(Fault::Pause(*node), place.group)),
        Command::Resume => ask(Request::Resume),
        Command::Chaos(arguments) => chaos::run(line.port, arguments),
        Command::Stop => stop(line.port),
        Command::Completions { shell } => {
            // Into memory first: the generator panics where it cannot write.
            let mut script = Vec::new();
            clap_complete::generate(*shell, &mut CommandLine::command(), NAME, &mut script);
            say(String::from_utf8_lossy(&script).trim_end())
        }
        Command::Man { command } => manual(command.as_deref()),
    }?;
    Ok(ExitCode::SUCCESS)
}

/// Succeeds if no sandbox runs, so that a script can always end with it.
fn stop(port: u16) -> Result<()> {
    directory::remove_abandoned();
    match control::connect(port)? {
        Some(supervisor) => say(&supervisor.ask(Request::Stop)?),
        None => say(&format!("Nothing to stop: {}.", control::absence(port))),
    }
}

fn manual(name: Option<&str>) -> Result<()> {
    let mut page = CommandLine::command();
    page.build();
    if let Some(name) = name {
        let unknown = || format!("there is no command {name}: see `{NAME} --help`");
        page = page.find_subcommand(name).ok_or_else(unknown)?.clone();
    }
    clap_mangen::Man::new(page)
        .render(&mut std::io::stdout())
        .map_err(|error| format!("cannot print: {error}"))
}

/// Prints a line. `println!` would panic at a closed pipe.
fn say(text: &str) -> Result<()> {
    writeln!(std::io::stdout(), "{text}").map_err(|error| format!("cannot print: {error}"))
}

/// "1", "1 and 2", "1, 2 and 3".
fn listed(ports: &[u16]) -> String {
    let words: Vec<String> = ports.iter().map(u16::to_string).collect();
    match words.split_last() {
        Some((last, others)) if !others.is_empty() => format!("{} and {last}", others.join(", ")),
        _ => words.concat(),
    }
}
