//! Every command and flag, defined once: help, manual and completions are made from this.

use std::ffi::OsString;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Args, Parser, Subcommand, value_parser};

use crate::control::{GroupName, MAX_GROUPS, Target};
use crate::ports;

pub const NAME: &str = "redis-raft-sandbox";
pub const PORT_VARIABLE: &str = "RAFT_SANDBOX_PORT";

const EXAMPLES: &str = "\
Example:
  redis-raft-sandbox start
  redis-cli -p 6400 INCR visits
  redis-raft-sandbox kill-leader
  redis-cli -p 6400 INCR visits
  redis-raft-sandbox stop

Each command returns when its work is done. The exit code is 0 then, 1 after an error, and 2 for wrong usage.";

/// A redis-raft cluster on this machine, to try it and to test a program against failovers
#[derive(Parser)]
#[command(name = NAME, version, after_help = EXAMPLES, max_term_width = 110)]
pub struct CommandLine {
    /// The port for clients, which also tells sandboxes apart. The nodes take the next ones. With 0, `start`
    /// chooses a free one
    #[arg(short, long, global = true, env = PORT_VARIABLE, hide_env_values = true, display_order = 100)]
    #[arg(default_value_t = ports::DEFAULT, value_parser = value_parser!(u16).range(..=i64::from(ports::HIGHEST)))]
    pub port: u16,
    #[command(subcommand)]
    pub command: Command,
}

#[derive(Subcommand)]
pub enum Command {
    /// Start an empty cluster, and print how to connect
    Start(StartArguments),
    /// Show which nodes run, which one leads, and where the logs are
    Status,
    /// Kill the leader with SIGKILL, and wait for the next one
    KillLeader(InGroup),
    /// Have the leader hand over to another node, as before maintenance
    HandOver(InGroup),
    /// Freeze a node with SIGSTOP: its connections stay open, and it answers nothing
    Pause {
        /// leader, follower, or the port of a node
        #[arg(default_value = "leader")]
        node: Target,
        #[command(flatten)]
        place: InGroup,
    },
    /// Bring back whatever was killed or paused, and wait until the cluster is healthy
    Resume,
    /// Kill, pause and hand over at random, one node at a time, until Ctrl-C. With several groups, also move slots
    Chaos(ChaosArguments),
    /// Stop all servers, and delete their data and logs
    Stop,
    /// Print the completions for a shell
    Completions { shell: clap_complete::Shell },
    /// Print the manual page of the program, or of one command
    Man { command: Option<String> },
}

#[derive(Args)]
pub struct InGroup {
    /// Which of several groups
    #[arg(long, value_name = "NAME", default_value = "a")]
    pub group: GroupName,
}

#[derive(Args)]
pub struct StartArguments {
    /// Share the slots among this many groups, named a, b and so on. Several groups need a cluster client
    #[arg(long, default_value = "1", value_parser = value_parser!(u16).range(1..=i64::from(MAX_GROUPS)))]
    pub groups: u16,
    /// How many nodes in each group. A single one has no successor when it fails
    #[arg(long, default_value = "3")]
    #[arg(value_parser = PossibleValuesParser::new(["1", "3"]).try_map(|count| count.parse::<u16>()))]
    pub nodes: u16,
    /// Stay in the foreground until Ctrl-C, SIGTERM or `stop`, as a container must
    #[arg(long)]
    pub foreground: bool,
    /// Open the port for clients on this address too, such as 0.0.0.0 in a container. It has no password, and no
    /// protected mode. The nodes stay on 127.0.0.1
    #[arg(long, value_name = "ADDRESS")]
    pub bind: Option<IpAddr>,
    /// The server [default: redis-server, or else valkey-server]
    #[arg(long, value_name = "PROGRAM", env = "RAFT_SANDBOX_SERVER", hide_env_values = true)]
    pub server: Option<PathBuf>,
    /// The module [default: the libredisraft.so that was built or installed with this program]
    #[arg(long, value_name = "FILE", env = "RAFT_SANDBOX_MODULE", hide_env_values = true)]
    pub module: Option<PathBuf>,
    /// Further arguments of every server, such as `--maxmemory 100mb`. Paths must be absolute
    #[arg(last = true, value_name = "SERVER ARGUMENTS")]
    pub server_arguments: Vec<OsString>,
}

impl StartArguments {
    pub fn has_groups(&self) -> bool {
        self.groups > 1
    }
}

#[derive(Args)]
pub struct ChaosArguments {
    /// Repeat the faults of an earlier run, which has printed its seed
    #[arg(long)]
    pub seed: Option<u64>,
    /// End after this many faults
    #[arg(long, value_parser = value_parser!(u64).range(1..))]
    pub count: Option<u64>,
    /// End after this time
    #[arg(long, value_parser = seconds)]
    pub seconds: Option<Duration>,
    /// For about how long each fault lasts, and the calm after it
    #[arg(long, value_name = "SECONDS", default_value = "2", value_parser = seconds)]
    pub interval: Duration,
}

fn seconds(text: &str) -> Result<Duration, String> {
    const YEAR: f64 = 365.0 * 86_400.0;
    let number = text.parse().ok().filter(|number| (0.0..=YEAR).contains(number));
    number.map(Duration::from_secs_f64).ok_or_else(|| "give seconds as a number, such as 30 or 0.5".into())
}
