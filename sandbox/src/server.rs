//! One server of the sandbox: its files, its process, and questions to it.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::net::{IpAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use redisraft_resp::{Reply, blocking, info_field};

use crate::Result;
use crate::cluster::PATIENCE;
use crate::ports::LOOPBACK;
use crate::process::{Process, State};

pub const LOG: &str = "server.log";
const CONFIGURATION: &str = "redis.conf";
/// The user of the supervisor, of joining nodes and of the gateway. So a program may do with `default` what it likes.
const USER: &str = "sandbox";
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);

/// What all servers of a sandbox have in common.
#[derive(Clone)]
pub struct Recipe {
    pub program: PathBuf,
    pub arguments: Vec<OsString>,
    /// Of [`USER`]. It also keeps the supervisor from taking another server at one of its ports for its own.
    pub password: String,
}

pub struct Server {
    pub port: u16,
    addresses: Vec<IpAddr>,
    directory: PathBuf,
    recipe: Recipe,
    /// `None` before the start and after a kill.
    process: Option<Process>,
}

impl Server {
    /// Makes its directory below `parent`, with `settings` as the configuration.
    pub fn prepare(
        port: u16,
        addresses: Vec<IpAddr>,
        parent: &Path,
        recipe: &Recipe,
        settings: &str,
    ) -> Result<Self> {
        let (directory, password) = (parent.join(port.to_string()), &recipe.password);
        let text = format!(
            "{settings}user {USER} on >{password} ~* &* +@all\n\
             raft.cluster-user {USER}\nraft.cluster-password {password}\n"
        );
        let written =
            fs::create_dir(&directory).and_then(|()| fs::write(directory.join(CONFIGURATION), text));
        written.map_err(|error| format!("cannot write to {}: {error}", directory.display()))?;
        Ok(Self { port, addresses, directory, recipe: recipe.clone(), process: None })
    }

    pub fn start(&mut self) -> Result<()> {
        self.kill();
        let spawn = || {
            let log = File::options().create(true).append(true).open(self.directory.join(LOG))?;
            let mut command = Command::new(&self.recipe.program);
            command.arg(self.directory.join(CONFIGURATION)).args(&self.recipe.arguments);
            // These come last, so that they override a file that the user's arguments include.
            command
                .args(["--port", &self.port.to_string(), "--daemonize", "no", "--dir"])
                .arg(&self.directory);
            command.arg("--bind").args(self.addresses.iter().map(IpAddr::to_string));
            command.current_dir(&self.directory).stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
            Process::spawn(&mut command)
        };
        let failure = |error| format!("cannot start {}: {error}", self.recipe.program.display());
        self.process = Some(spawn().map_err(failure)?);
        Ok(())
    }

    pub fn kill(&mut self) {
        self.process = None;
    }

    pub fn process(&self) -> Option<&Process> {
        self.process.as_ref()
    }

    /// `None` if it was killed or not yet started.
    pub fn state(&self) -> Option<State> {
        self.process().map(Process::state)
    }

    pub fn is_running(&self) -> bool {
        self.state() == Some(State::Running)
    }

    /// The last lines of its log, indented.
    pub fn log_end(&self) -> String {
        let log = fs::read(self.directory.join(LOG)).unwrap_or_default();
        let log = String::from_utf8_lossy(&log);
        let lines: Vec<_> = log.lines().filter(|line| !line.is_empty()).collect();
        lines[lines.len().saturating_sub(6)..].iter().flat_map(|line| ["\n    ", line]).collect()
    }

    /// Sends the words of `line` on a new connection. An error reply is an `Err`.
    pub fn call(&self, line: &str) -> Result<Reply> {
        self.call_within(REPLY_TIMEOUT, line)
    }

    /// Like `call`, but with a longer timeout, for a command that waits for other groups.
    pub fn call_patiently(&self, line: &str) -> Result<Reply> {
        self.call_within(PATIENCE / 2, line)
    }

    fn call_within(&self, timeout: Duration, line: &str) -> Result<Reply> {
        let reply = self
            .exchange(timeout, line)
            .map_err(|error| format!("port {} does not answer: {error}", self.port))?;
        reply.into_result().map_err(|error| format!("port {} answers: {error}", self.port))
    }

    /// A field of `INFO server` or `INFO raft`.
    pub fn field(&self, name: &str) -> Result<String> {
        let info = self.call("INFO server raft")?.text().unwrap_or_default();
        info_field(&info, name)
            .map(str::to_owned)
            .ok_or_else(|| format!("port {} shows no {name}", self.port))
    }

    /// The reply to `line`, or the refusal of the login.
    fn exchange(&self, timeout: Duration, line: &str) -> io::Result<Reply> {
        let mut stream = TcpStream::connect_timeout(&(LOOPBACK, self.port).into(), REPLY_TIMEOUT)?;
        stream.set_read_timeout(Some(timeout))?;
        match blocking::call(&mut stream, ["AUTH", USER, &self.recipe.password])? {
            refusal @ Reply::Error(_) => Ok(refusal),
            _ => blocking::call(&mut stream, line.split(' ')),
        }
    }
}
