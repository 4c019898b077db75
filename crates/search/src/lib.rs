//! Searches for calls that a server replicates or dumps wrongly, and that the module does not work around.
//!
//! The calls are drawn from the server's own `COMMAND DOCS`, with repeated options, extreme numbers, and keys and values that are
//! spelled like options. A *trial* is a few such calls on a few keys, in a database of its own. A *round* runs one trial in each
//! database, on a plain server and on a leader, and then checks that
//!
//! * both have given the same replies, and hold the same data;
//! * a follower holds what the leader holds, and has executed each command of the log;
//! * the server's loader takes the dump of each key of leader and follower.
//!
//! [`features`] tries what no drawn call shows. The crate talks to the servers only as a client.
//! **It deletes all their data.**

#![forbid(unsafe_code)]

pub mod arguments;
mod client;
pub mod commands;
pub mod dataset;
pub mod features;
mod round;
pub mod trial;

use arguments::Generator;
use client::Client;
use redisraft_resp::info_field;
use round::Stage;
use std::fmt;
use std::io::{self, Read, Write};

/// The words of one command.
pub type Words = Vec<Vec<u8>>;

/// Connections to three servers of one release, each with 16 databases or more. Reads from them should have a timeout.
pub struct Servers<S> {
    /// A server without the module.
    pub plain: S,
    pub leader: S,
    pub follower: S,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    RepliesDiffer,
    LeaderDiffers,
    FollowerDiffers,
    CommandFailed,
    DumpDoesNotLoad,
    /// The search cannot go on after this.
    NoAnswer,
}

#[derive(Debug)]
pub struct Finding {
    pub fault: Fault,
    /// The commands that have led to the fault. They are those of a whole round if the trial is unknown.
    pub calls: String,
    pub details: String,
}

impl fmt::Display for Finding {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let fault = match self.fault {
            Fault::RepliesDiffer => "the leader and a plain server give different replies",
            Fault::LeaderDiffers => "the leader and a plain server hold different data",
            Fault::FollowerDiffers => "the leader and a follower hold different data",
            Fault::CommandFailed => "a command of the log has failed on a follower",
            Fault::DumpDoesNotLoad => "the server does not load its own dump",
            Fault::NoAnswer => "a server does not answer",
        };
        write!(formatter, "{fault}, after\n{}\n{}", self.calls, self.details)
    }
}

#[derive(Debug, Default)]
pub struct Report {
    /// The commands that were tried.
    pub commands: usize,
    pub calls: usize,
    /// The calls that the leader has answered without an error.
    pub accepted: usize,
    /// At most one for each command.
    pub findings: Vec<Finding>,
}

/// Runs `rounds` rounds for each command that writes, unless the module says that it refuses it. The same seed draws the
/// same calls from the same release.
///
/// # Errors
/// A server has failed before the first round. Any later failure is a finding.
pub fn search<S: Read + Write>(servers: Servers<S>, seed: u64, rounds: usize) -> io::Result<Report> {
    let mut plain = Client::new("the plain server", servers.plain);
    let mut commands =
        commands::data_commands(&plain.ask(&["COMMAND"])?, &plain.ask(&["COMMAND", "DOCS"])?, false);
    let [mut leader, follower] = [("the leader", servers.leader), ("the follower", servers.follower)]
        .map(|(name, stream)| Client::new(name, stream));
    let info = leader.ask(&["INFO", "raft"])?.text().unwrap_or_default();
    let refused =
        Vec::from_iter(info_field(&info, "raft_server_refused_commands").unwrap_or_default().split(','));
    let is_refused = |name: &str| {
        refused.contains(&name) || name.split_once('|').is_some_and(|it| refused.contains(&it.0))
    };
    // Scripts and functions are forms in which the other commands are called.
    commands.retain(|command| {
        command.is_callable() && command.group != "scripting" && !is_refused(&command.name)
    });
    let mut stage = Stage::new(plain, leader, follower)?;
    let (mut generator, mut report) = (Generator::odd(seed), Report::default());
    for command in &commands {
        let group: Vec<_> = commands.iter().filter(|other| other.group == command.group).collect();
        report.commands += 1;
        let finding = (0..rounds).find_map(|_| stage.play(&mut generator, command, &group, &mut report));
        let is_over = finding.as_ref().is_some_and(|finding| finding.fault == Fault::NoAnswer);
        report.findings.extend(finding);
        if is_over {
            break;
        }
    }
    Ok(report)
}
