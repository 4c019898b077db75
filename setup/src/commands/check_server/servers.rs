//! Starts servers on the loopback address in a temporary directory, and ends them again.

use std::ffi::OsString;
use std::fs::{self, File};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use redisraft_resp::info_field;
use tempfile::{NamedTempFile, TempDir};

use crate::Result;
use crate::address::Address;
use crate::certificates::Identity;
use crate::connection::Connection;
use crate::machine::programs::{self, Programs};

/// A node listens for its peers at this distance from its port.
const PEER_OFFSET: u16 = 10_000;
/// Below the ports that the kernel hands out, also with [`PEER_OFFSET`].
const PORTS: std::ops::Range<u16> = 11_000..21_000;
const TIMEOUT: Duration = Duration::from_secs(30);

pub struct Server {
    process: Child,
    pub port: u16,
    directory: TempDir,
}

impl Server {
    /// `own` are the user's arguments of the server. With `module`, the module is loaded with those arguments.
    pub fn start(programs: &Programs, own: &[OsString], module: Option<&[&str]>) -> Result<Server> {
        let (directory, port) =
            (tempfile::tempdir().map_err(|error| format!("no temporary directory: {error}"))?, free_port()?);
        let log =
            File::create(directory.path().join("log")).map_err(|error| format!("no log file: {error}"))?;
        let mut command = programs::server_command(&programs.server);
        command
            .args(own)
            .args(["--bind", "127.0.0.1", "--port", &port.to_string(), "--save", "", "--dir"])
            .arg(directory.path());
        if let Some(arguments) = module {
            command.arg("--loadmodule").arg(&programs.module).args(arguments);
        }
        let errors = log.try_clone().map_err(|error| format!("no log file: {error}"))?;
        let process = command.stdin(Stdio::null()).stdout(log).stderr(errors).spawn();
        let process =
            process.map_err(|error| format!("cannot run {}: {error}", programs.server.display()))?;
        let mut server = Server { process, port, directory };
        server.wait_for("an answer", |server| server.connect().is_ok())?;
        Ok(server)
    }

    /// Starts a server with the module and a `tls-port`, and waits for the end of its self-test.
    pub fn start_with_tls(programs: &Programs, own: &[OsString]) -> Result<Server> {
        let failed = |error| format!("cannot write a temporary certificate: {error}");
        let file = NamedTempFile::new().map_err(failed)?;
        fs::write(&file, Identity::self_signed()?.pem).map_err(failed)?;
        let mut arguments = own.to_vec();
        arguments.extend(["--tls-port".into(), free_port()?.to_string().into()]);
        for setting in ["--tls-cert-file", "--tls-key-file", "--tls-ca-cert-file"] {
            arguments.extend([setting.into(), file.path().into()]);
        }
        let mut server = Server::start(programs, &arguments, Some(&[]))?;
        let has_ended = |server: &Server| server.self_test().is_some_and(|it| !it.starts_with("running"));
        server.wait_for("the end of the self-test", has_ended)?;
        Ok(server)
    }

    pub fn self_test(&self) -> Option<String> {
        info_field(&self.ask(&["INFO", "raft"]).ok()?, "raft_self_test").map(str::to_owned)
    }

    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    pub fn stream(&self) -> std::io::Result<TcpStream> {
        let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, self.port))?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        Ok(stream)
    }

    fn connect(&self) -> Result<Connection> {
        Connection::plain(&Address::parse(&self.address())?).map_err(|failure| format!("a server {failure}"))
    }

    /// The text of the reply. An error reply is an `Err`.
    pub fn ask(&self, words: &[&str]) -> Result<String> {
        let reply = self
            .connect()?
            .call(words)
            .map_err(|failure| format!("to {}, a server {failure}", words.join(" ")))?;
        Ok(reply.text().unwrap_or_default())
    }

    /// Fails with the end of the server's log if the server has ended, or if `is_there` stays false.
    pub fn wait_for(&mut self, what: &str, is_there: impl Fn(&Server) -> bool) -> Result<()> {
        let deadline = Instant::now() + TIMEOUT;
        while !is_there(self) {
            let has_ended = !matches!(self.process.try_wait(), Ok(None));
            if has_ended || Instant::now() > deadline {
                let log = fs::read(self.directory.path().join("log")).unwrap_or_default();
                let log = String::from_utf8_lossy(&log);
                let lines = Vec::from_iter(log.lines());
                let how = if has_ended { "has ended before" } else { "has not come to" };
                return Err(format!(
                    "a server {how} {what}. Its log ends with:\n{}",
                    lines[lines.len().saturating_sub(5)..].join("\n")
                ));
            }
            std::thread::sleep(Duration::from_millis(20));
        }
        Ok(())
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// The search begins at a random port, so that two checks at once do not meet.
fn free_port() -> Result<u16> {
    let first = getrandom::u32().map_err(|error| format!("the system gives no random numbers: {error}"))?;
    let is_free = |port: u16| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok();
    let mut ports = PORTS.cycle().skip(first as usize % PORTS.len()).take(PORTS.len());
    ports
        .find(|port| is_free(*port) && is_free(port + PEER_OFFSET))
        .ok_or("no port of 127.0.0.1 is free".into())
}
