//! `redis-raft`: sets this machine up as a node or a gateway of a cluster with TLS and passwords.
//!
//! The program is a convenience over ordinary files, and over the records of `ledger.rs` in the cluster. Each command
//! first checks what would fail later, then writes files, then starts the server and waits for it. It keeps these
//! invariants:
//!
//! * Only `reset` deletes data. No command replaces a file of another cluster.
//! * Each file appears whole, with its owner and mode. The server's configuration is written last, so a machine that
//!   has that file has all others. A repeated command reads the files, and does only what is missing.
//! * Only the `init` that has made the cluster's keys founds the cluster, and only once.
#![forbid(unsafe_code)]

mod address;
mod certificates;
mod cli;
mod commands;
mod connection;
mod files;
mod ledger;
mod machine;
mod sealing;
mod store;
mod token;
mod turn;

use std::io::Write;
use std::process::ExitCode;

use clap::{CommandFactory, Parser};

use cli::{Command, CommandLine, NAME};
use machine::layout::Layout;

/// An error is a message for the user.
type Result<T> = std::result::Result<T, String>;

fn main() -> ExitCode {
    match run(&CommandLine::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(message) => {
            note(&format!("{NAME}: {message}"));
            ExitCode::FAILURE
        }
    }
}

fn run(line: &CommandLine) -> Result<()> {
    let layout = || Layout::find(line.dir.as_deref(), line.server.as_deref());
    match &line.command {
        Command::Init(arguments) => commands::init::run(&layout()?, arguments),
        Command::Join(arguments) => commands::join::run(&layout()?, arguments),
        Command::Token(arguments) => commands::token::run(&layout()?, arguments),
        Command::Gateway(arguments) => commands::gateway::run(&layout()?, arguments),
        Command::Cli { arguments, .. } => commands::client::run(&layout()?, arguments),
        Command::User { command, dry_run } => commands::user::run(&layout()?, command, *dry_run),
        Command::Remove { host, dry_run } => commands::remove::run(&layout()?, host, *dry_run),
        Command::Password { dry_run } => commands::password::run(&layout()?, *dry_run),
        Command::Renew(arguments) => commands::renew::run(&layout()?, arguments),
        Command::Update(arguments) => commands::update::run(&layout()?, arguments),
        Command::Status => commands::status::run(&layout()?),
        Command::Stop(arguments) => commands::stop::run(&layout()?, arguments),
        Command::ReloadGateway => {
            commands::reload::run(&Layout::find_in_unit(line.dir.as_deref(), line.server.as_deref())?)
        }
        Command::Recover(arguments) => commands::recover::run(&layout()?, arguments),
        Command::Reset { yes } => commands::reset::run(&layout()?, *yes),
        Command::Backup(arguments) => commands::backup::run(&layout()?, arguments),
        Command::Monitor { dry_run } => commands::monitor::run(&layout()?, *dry_run),
        Command::CheckServer(arguments) => commands::check_server::run(arguments),
        Command::Completions { shell } => {
            // Into memory first: the generator panics where it cannot write.
            let mut script = Vec::new();
            clap_complete::generate(*shell, &mut CommandLine::command(), NAME, &mut script);
            say(String::from_utf8_lossy(&script).trim_end())
        }
        Command::Man { command } => manual(command.as_deref()),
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

/// Prints a result. `println!` would panic at a closed pipe.
fn say(text: &str) -> Result<()> {
    writeln!(std::io::stdout(), "{text}").map_err(|error| format!("cannot print: {error}"))
}

/// Prints progress or advice. It goes to stderr, so that a script can take the result alone.
fn note(text: &str) {
    let _ = writeln!(std::io::stderr(), "{text}");
}
