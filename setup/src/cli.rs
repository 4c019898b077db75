//! Every command and flag, defined once: help, manual and completions are made from this.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{ArgAction, Args, Parser, Subcommand, value_parser};

use crate::address::Address;
use crate::commands::token::{DEFAULT_HOURS, ID_BYTES};

pub const NAME: &str = "redis-raft";
/// The pages of the manual, as the package installs them.
pub const PAGE: &str = "/usr/share/doc/redis-raft/docs/setup.md";
pub const ADD_NODE_PAGE: &str = "/usr/share/doc/redis-raft/docs/add-node.md";
pub const PASSWORD_PAGE: &str = "/usr/share/doc/redis-raft/docs/change-password.md";
pub const TOKENS_PAGE: &str = "/usr/share/doc/redis-raft/docs/tokens.md";

const EXAMPLES: &str = "\
Example, as root, with the machines a, b and c for the cluster, and app for your program:
  a$   redis-raft init a b c          # prints the next line
  b$   redis-raft join TOKEN
  c$   redis-raft join TOKEN
  a$   redis-raft token --gateway     # prints another token
  app$ redis-raft gateway TOKEN       # prints the URL for your program
  a$   redis-raft status

Any command may be repeated, also after an interruption. The exit code is 0 when its work is done, 1 after an error, and 2 \
for wrong usage.";

/// Sets this machine up as a node or a gateway of a redis-raft cluster, with TLS, passwords and backups
#[derive(Parser)]
#[command(name = NAME, version, after_help = EXAMPLES, max_term_width = 110)]
pub struct CommandLine {
    /// Keep all files in this directory, and run the server as the present user, without systemd
    #[arg(long, global = true, env = "REDIS_RAFT_DIR", hide_env_values = true, display_order = 100)]
    pub dir: Option<PathBuf>,
    /// redis-server or valkey-server, if both are installed. With --dir: any such program
    #[arg(long, global = true, value_name = "PROGRAM", env = "REDIS_RAFT_SERVER", hide_env_values = true)]
    #[arg(display_order = 101)]
    pub server: Option<PathBuf>,
    #[command(subcommand)]
    pub command: Command,
}

#[derive(Subcommand)]
pub enum Command {
    /// Make this machine the first node of a new cluster, and print the token for the other nodes
    Init(InitArguments),
    /// Make this machine a node of the token's cluster: one that init has named, a further one, or a replacement
    Join(JoinArguments),
    /// On a node: print a token for `join` or for `gateway`, list the tokens, or revoke one
    Token(TokenArguments),
    /// Give this machine a gateway to the token's cluster, and print the URL for its programs
    Gateway(GatewayArguments),
    /// Run redis-cli with this machine's address, TLS options and login
    #[command(disable_help_flag = true)]
    Cli {
        /// Print help. -h goes to redis-cli, and names a host
        #[arg(long, action = ArgAction::Help)]
        help: Option<bool>,
        /// Options of redis-cli, and a command
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<OsString>,
    },
    /// On a node: add, narrow, rotate, remove or list the users of programs
    User {
        #[command(subcommand)]
        command: UserCommand,
        /// Show what would be done, and change nothing
        #[arg(long, global = true)]
        dry_run: bool,
    },
    /// On a node: take another node out of the cluster, and end its password, its tokens and the authority that it knows
    Remove {
        /// The node's name or IP address. The port is 6379 unless you write HOST:PORT
        #[arg(value_parser = Address::parse)]
        host: Address,
        /// Show what would be done, and change nothing
        #[arg(long)]
        dry_run: bool,
    },
    /// Give this node a new administrator's password, without a restart. Each node has its own
    Password {
        /// Show what would be done, and change nothing
        #[arg(long)]
        dry_run: bool,
    },
    /// Give this node a new certificate, and this node or gateway the present members and authority, without a restart
    Renew(RenewArguments),
    /// Bring this machine's node and gateway up to date with this release and their address, and restart them if need be
    Update(UpdateArguments),
    /// Show the cluster, and what to do about each problem. The exit code is 1 unless the cluster is healthy
    Status,
    /// Stop this node once the cluster can spare it. Its unit does the same at each stop, restart and reboot
    Stop(StopArguments),
    /// Have a new process take the gateway's address over. `systemctl reload` of the gateway's unit runs this
    #[command(hide = true)]
    ReloadGateway,
    /// After a majority of the nodes is lost for good: begin a new cluster from the log of one node
    Recover(RecoverArguments),
    /// Delete this machine's node with its data and backups, and its gateway
    Reset {
        /// Delete them. Without this flag the command only lists the files
        #[arg(long)]
        yes: bool,
    },
    /// On a node: have all nodes copy their backups to an object store. Without a flag, copy this node's now
    Backup(BackupArguments),
    /// On a node: set up Debian's prometheus-redis-exporter, with TLS and a user that can read no key
    Monitor {
        /// Show what would be done, and change nothing
        #[arg(long)]
        dry_run: bool,
    },
    /// Try whether a server's program works with the module, in a temporary cluster on this machine
    CheckServer(CheckArguments),
    /// Print the completions for a shell
    Completions { shell: clap_complete::Shell },
    /// Print the manual page of the program, or of one command
    Man { command: Option<String> },
}

#[derive(Args)]
pub struct InitArguments {
    /// The names or IP addresses of all nodes, this machine included. The port is 6379 unless you write HOST:PORT
    #[arg(required = true, value_name = "HOST")]
    pub hosts: Vec<String>,
    /// Which of the hosts this node is, if several are on this machine
    #[arg(long, value_name = "HOST", value_parser = Address::parse)]
    pub address: Option<Address>,
    /// That address is not on this machine, and a router passes its ports on to here
    #[arg(long, requires = "address")]
    pub behind_nat: bool,
    /// The cluster's name [default: a random one]
    #[arg(long, value_parser = word)]
    pub name: Option<String>,
    /// Serve clients for Redis Cluster and Sentinel too, and allow several groups. Without this flag each node
    /// appears as a plain server
    #[arg(long)]
    pub cluster_clients: bool,
    /// Take the password and the certificate authority from the cluster of this token, so that the two can become
    /// groups of one deployment. Implies --cluster-clients
    #[arg(long, value_name = "TOKEN")]
    pub beside: Option<String>,
    /// Make the data of this machine's Redis the cluster's. Its clients then need the new password, and TLS
    #[arg(long)]
    pub keep_data: bool,
    /// Start with the data of a dump, of a directory of backups, or of the REMOTE:PATH of `backup --to`
    #[arg(long, value_name = "PATH", conflicts_with = "keep_data")]
    pub from: Option<PathBuf>,
    /// Leave out the writes from this second on, as in 2027-01-10T07:19:30Z [default: restore all that is saved]
    #[arg(long, requires = "from", allow_hyphen_values = true)]
    pub time: Option<String>,
    /// The file with the secret that `backup --to` has printed, or - for stdin [default: $REDIS_RAFT_SECRET]
    #[arg(long, requires = "from", value_name = "FILE")]
    pub secret: Option<PathBuf>,
    #[command(flatten)]
    pub start: StartArguments,
}

#[derive(Args)]
pub struct JoinArguments {
    #[command(flatten)]
    pub token: TokenSource,
    /// The name or IP address at which the other nodes reach this machine, if the token does not list it
    #[arg(long, value_name = "HOST", value_parser = Address::parse)]
    pub address: Option<Address>,
    /// That address is not on this machine, and a router passes its ports on to here
    #[arg(long, requires = "address")]
    pub behind_nat: bool,
    /// Vote and store the log, but keep no dataset in memory and serve no client
    #[arg(long)]
    pub witness: bool,
    #[command(flatten)]
    pub start: StartArguments,
}

#[derive(Args)]
#[command(disable_help_subcommand = true)]
pub struct TokenArguments {
    #[command(subcommand)]
    pub command: Option<TokenCommand>,
    /// Print a token for `gateway`, which makes nobody an administrator
    #[arg(long)]
    pub gateway: bool,
    /// The user of the URL that `gateway` prints. It is created if it is missing
    #[arg(long, requires = "gateway", default_value = "app", value_parser = word)]
    pub user: String,
    /// How long the token is valid
    #[arg(long, default_value_t = DEFAULT_HOURS, value_parser = value_parser!(u64).range(1..=8760))]
    pub hours: u64,
    /// Show what would be done, and change nothing
    #[arg(long, global = true)]
    pub dry_run: bool,
}

#[derive(Subcommand)]
pub enum TokenCommand {
    /// Show the valid tokens, and those whose gateways still log in
    List,
    /// End a token. The token of a gateway takes the gateway's login and the password of its URL with it
    Revoke {
        /// As `token list` shows it
        #[arg(value_parser = token_id)]
        id: String,
    },
}

#[derive(Subcommand)]
pub enum UserCommand {
    /// Create a user, and print its URL. A repetition prints a URL with a further password
    Add {
        #[arg(value_parser = word)]
        name: String,
        /// Allow only the keys and channels that begin so. May be repeated
        #[arg(long = "prefix", value_name = "PREFIX", value_parser = prefix)]
        prefixes: Vec<String>,
        /// Allow FLUSHALL, FLUSHDB, SWAPDB, MIGRATE and FUNCTION FLUSH, which reach the data of all programs
        #[arg(long, conflicts_with = "prefixes")]
        allow_flush: bool,
    },
    /// Take the right to flush, swap and migrate from a user. Its URL stays
    Narrow {
        #[arg(value_parser = word)]
        name: String,
        /// From now on allow only the keys and channels that begin so. May be repeated
        #[arg(long = "prefix", value_name = "PREFIX", value_parser = prefix)]
        prefixes: Vec<String>,
    },
    /// Print a URL with a new password, end the former ones, and close the user's connections. Its rights stay
    Rotate {
        #[arg(value_parser = word)]
        name: String,
        /// Only add the new password, so that the program sees no error
        #[arg(long)]
        begin: bool,
        /// Only end all passwords but the newest. Open connections stay
        #[arg(long, conflicts_with = "begin")]
        finish: bool,
    },
    /// Delete a user, and close its connections. Its keys stay
    Remove {
        #[arg(value_parser = word)]
        name: String,
    },
    /// Show the users, and their rights
    List,
}

#[derive(Args)]
pub struct RenewArguments {
    /// On a node: change the cluster's certificate authority. The other machines follow by their timers
    #[arg(long)]
    pub authority: bool,
    /// Keep a certificate that is younger than 30 days. The timer runs this
    #[arg(long, conflicts_with = "authority")]
    pub due: bool,
    /// Show what would be done, and change nothing
    #[arg(long)]
    pub dry_run: bool,
}

#[derive(Args)]
pub struct GatewayArguments {
    #[command(flatten)]
    pub token: TokenSource,
    /// The port on 127.0.0.1 [default: 6390, where no plain Redis listens]
    #[arg(long, value_parser = value_parser!(u16).range(1..))]
    pub port: Option<u16>,
    #[command(flatten)]
    pub start: StartArguments,
}

#[derive(Args)]
pub struct UpdateArguments {
    /// The node's new name or IP address, if it has moved
    #[arg(long, value_name = "HOST", value_parser = Address::parse)]
    pub address: Option<Address>,
    /// That address is not on this machine, and a router passes its ports on to here
    #[arg(long, requires = "address")]
    pub behind_nat: bool,
    #[command(flatten)]
    pub start: StartArguments,
}

#[derive(Args)]
pub struct StopArguments {
    /// Do not wait for a turn, even if the cluster then stops serving
    #[arg(long)]
    pub now: bool,
    /// Stop all the same when no other node has come back for this long
    #[arg(long, value_name = "SECONDS", default_value_t = 300, hide = true)]
    pub patience: u64,
    /// The unit runs this command, so it must not call systemctl
    #[arg(long, hide = true)]
    pub from_unit: bool,
}

#[derive(Args)]
pub struct RecoverArguments {
    /// The node whose log becomes the cluster's. Give each remaining node the same one. Without it, the command only
    /// shows how recent this node's log is
    #[arg(value_name = "HOST", value_parser = Address::parse)]
    pub source: Option<Address>,
    /// Check, say what would be done, and change nothing
    #[arg(long)]
    pub dry_run: bool,
    /// How long to wait until the node serves
    #[arg(long, value_name = "SECONDS", default_value_t = 120, value_parser = value_parser!(u64).range(1..=86_400))]
    pub timeout: u64,
}

#[derive(Args)]
pub struct BackupArguments {
    /// A remote of this user's rclone, and a path that only this cluster uses. Prints the secret for `init --from`
    #[arg(long, value_name = "REMOTE:PATH")]
    pub to: Option<String>,
    /// Use the secret in this file, or - for stdin, and make no new one [default: $REDIS_RAFT_SECRET]
    #[arg(long, requires = "to", value_name = "FILE")]
    pub secret: Option<PathBuf>,
    /// Have all nodes stop copying. The copy stays
    #[arg(long, conflicts_with = "to")]
    pub off: bool,
    /// Check, show what would be done, and change nothing
    #[arg(long)]
    pub dry_run: bool,
}

#[derive(Args)]
pub struct CheckArguments {
    /// The program, such as redis-server or /opt/valkey/bin/valkey-server
    #[arg(value_name = "PATH")]
    pub program: PathBuf,
    /// The module [default: the libredisraft.so that was installed or built with this program]
    #[arg(long, value_name = "FILE", env = "REDIS_RAFT_MODULE", hide_env_values = true)]
    pub module: Option<PathBuf>,
    /// Further options of each server, such as --loadmodule /usr/lib/redis/modules/rejson.so. Paths must be absolute
    #[arg(last = true, value_name = "OPTION")]
    pub server_arguments: Vec<OsString>,
}

#[derive(Args)]
pub struct TokenSource {
    /// The token, a file that has it, or - for stdin, which is the default. Other users of this machine can see
    /// arguments
    #[arg(value_name = "TOKEN", env = "REDIS_RAFT_TOKEN", hide_env_values = true)]
    pub words: Vec<String>,
}

#[derive(Args)]
pub struct StartArguments {
    /// Check, show the files that would be written, and change nothing
    #[arg(long)]
    pub dry_run: bool,
    /// How long to wait until the server serves. The server goes on trying afterwards
    #[arg(long, value_name = "SECONDS", default_value_t = 60, value_parser = value_parser!(u64).range(1..=86_400))]
    pub timeout: u64,
    /// The module [default: the libredisraft.so that was installed or built with this program]
    #[arg(long, value_name = "FILE", env = "REDIS_RAFT_MODULE", hide_env_values = true, display_order = 102)]
    pub module: Option<PathBuf>,
}

/// A name that needs no quoting in a URL or a configuration.
fn word(text: &str) -> Result<String, String> {
    let is_plain = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
    match is_plain && (1..=64).contains(&text.len()) {
        true => Ok(text.into()),
        false => Err("give one word of up to 64 letters, digits, dots, hyphens and underscores".into()),
    }
}

/// The start of keys. People also write it with the `*` of a pattern.
fn prefix(text: &str) -> Result<String, String> {
    let start = text.strip_suffix('*').unwrap_or(text);
    let is_refused = |letter: char| letter.is_whitespace() || letter.is_control() || "*'\"".contains(letter);
    match start.is_empty() || start.starts_with(['~', '&']) || start.contains(is_refused) {
        true => {
            Err("give the first characters of the keys, such as billing:, without a blank, quote, ~ or *"
                .into())
        }
        false => Ok(start.into()),
    }
}

fn token_id(text: &str) -> Result<String, String> {
    match redisraft_text::from_hex::<ID_BYTES>(text.to_ascii_lowercase().as_bytes()) {
        Some(_) => Ok(text.to_ascii_lowercase()),
        None => Err("give the eight digits that `redis-raft token list` shows".into()),
    }
}
