//! Starts a server by Debian's unit, or else as a process of its own, and waits until it serves.

use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use super::layout::{Layout, for_shell};
use super::{processes, programs};
use crate::{Result, note};

const POLL: Duration = Duration::from_millis(100);
/// The reasons for waiting are shown after this time.
const NOTABLE: Duration = Duration::from_secs(2);

pub struct Service<'a> {
    layout: &'a Layout,
    server: &'a Path,
    unit: String,
    config: &'a Path,
    log: &'a Path,
    /// The server, if this program has started it without systemd.
    child: Option<Child>,
}

impl<'a> Service<'a> {
    pub fn node(layout: &'a Layout, server: &'a Path) -> Service<'a> {
        let unit = format!("{}-server", layout.product);
        Service { layout, server, unit, config: &layout.main_config, log: &layout.node_log, child: None }
    }

    /// An instance of Debian's template, which finds the configuration by the name behind the `@`.
    pub fn gateway(layout: &'a Layout, server: &'a Path) -> Service<'a> {
        let unit = format!("{}-server@gateway", layout.product);
        Service {
            layout,
            server,
            unit,
            config: &layout.gateway_config,
            log: &layout.gateway_log,
            child: None,
        }
    }

    /// The command that does what [`Service::start`] does.
    pub fn start_line(&self) -> String {
        let line = format!("{} {}", for_shell(self.server), for_shell(self.config));
        match &self.layout.user {
            _ if self.layout.has_systemd() => {
                format!("systemctl enable {0} && systemctl restart {0}", self.unit)
            }
            Some(user) => format!("runuser -u {} -- {line}", user.name),
            None => line,
        }
    }

    /// Has the server start at boot, where that is possible.
    pub fn enable(&self) -> Result<()> {
        match self.layout.has_systemd() {
            true => systemctl(&["daemon-reload"]).and_then(|_| self.systemctl("enable")),
            false => Ok(()),
        }
    }

    /// Stops a node that must not wait for its turn. A leader still hands over.
    pub fn stop_node_now(&self) -> Result<()> {
        if !self.layout.has_systemd() {
            return processes::end(processes::of_node(self.layout)?.as_slice());
        }
        // With the job in place, systemd does not start the server again. The signal finds nobody if it has ended.
        systemctl(&["stop", "--no-block", &self.unit])?;
        let _ = systemctl(&["kill", "--kill-who=main", &self.unit]);
        self.systemctl("stop")
    }

    /// Starts the server. Under systemd this replaces a server that the unit runs.
    pub fn start(&mut self) -> Result<()> {
        if self.layout.has_systemd() {
            note(&format!("Starting the unit {}.", self.unit));
            return self.systemctl("restart");
        }
        note("Starting the server.");
        self.spawn(&[])
    }

    /// Starts the server as a child of this program, with further options.
    pub fn spawn(&mut self, options: &[&str]) -> Result<()> {
        let mut command = programs::server_command(self.server);
        // As a child it cannot end unnoticed. In a group of its own it gets no Ctrl-C, and it ignores SIGHUP.
        command.arg(self.config).args(options).args(["--daemonize", "no"]).current_dir("/").process_group(0);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
        if let Some(user) = &self.layout.user {
            command.uid(user.uid.as_raw()).gid(user.gid.as_raw());
        }
        let failed = |error| format!("cannot start {}: {error}", self.server.display());
        self.child = Some(command.spawn().map_err(failed)?);
        Ok(())
    }

    /// Ends the server that [`Service::spawn`] has started, unless it has ended by itself.
    pub fn kill_child(&mut self) {
        if let Some(mut child) = self.child.take() {
            let _ = child.kill().and_then(|()| child.wait());
        }
    }

    pub fn systemctl(&self, verb: &str) -> Result<()> {
        let explained = |error| error + self.journal_end().as_str() + self.log_end().as_str();
        systemctl(&[verb, &self.unit]).map(drop).map_err(explained)
    }

    /// A server reports the mistakes of its configuration there, before it has a log.
    fn journal_end(&self) -> String {
        let journal =
            Command::new("journalctl").args(["--unit", &self.unit, "--lines=10", "--output=cat"]).output();
        let journal = journal.map(|output| output.stdout).unwrap_or_default();
        let lines: String =
            String::from_utf8_lossy(&journal).lines().flat_map(|line| ["\n    ", line]).collect();
        format!("\nThe end of its journal:{lines}")
    }

    /// Repeats `attempt` until it succeeds, and shows why it fails meanwhile.
    pub fn wait_until<T>(&mut self, timeout: u64, attempt: impl FnMut() -> Result<T>) -> Result<T> {
        self.wait_only_until(timeout, attempt)?.map_err(|reasons| {
            format!(
                "{reasons}\nThe server goes on trying. Repeat this command to wait again.{}",
                self.log_end()
            )
        })
    }

    /// Like [`Service::wait_until`], for a caller that gives up. The inner error has the reasons at the timeout.
    pub fn wait_only_until<T>(
        &mut self,
        timeout: u64,
        mut attempt: impl FnMut() -> Result<T>,
    ) -> Result<Result<T>> {
        let started = Instant::now();
        // The latest is last. A node that tries again and again alternates between "is joining" and the true cause.
        let mut reasons: Vec<String> = Vec::new();
        loop {
            let reason = match attempt() {
                Ok(result) => return Ok(Ok(result)),
                Err(reason) => reason,
            };
            self.check_child()?;
            if started.elapsed() >= NOTABLE.min(Duration::from_secs(timeout)) {
                if !reasons.contains(&reason) {
                    note(&format!("Waiting: {reason}"));
                }
                reasons.retain(|earlier| *earlier != reason);
                reasons.push(reason);
            }
            if started.elapsed().as_secs() >= timeout && !reasons.is_empty() {
                let latest = reasons[reasons.len().saturating_sub(2)..].join("\nand ");
                return Ok(Err(format!("after {timeout} s, {latest}")));
            }
            // Reasons with a count in them would fill the screen.
            std::thread::sleep(if reasons.len() < 5 { POLL } else { NOTABLE });
        }
    }

    fn check_child(&mut self) -> Result<()> {
        let Some(child) = &mut self.child else { return Ok(()) };
        let Ok(Some(status)) = child.try_wait() else { return Ok(()) };
        // A server reports the mistakes of its configuration on stderr, before it has a log.
        let mut said = String::new();
        let _ = child.stderr.take().map(|mut stderr| stderr.read_to_string(&mut said));
        Err(format!("the server has ended ({status}). {}{}", said.trim(), self.log_end()))
    }

    fn log_end(&self) -> String {
        let mut end = Vec::new();
        let _ = File::open(self.log).and_then(|mut file| {
            file.seek(SeekFrom::Start(file.metadata()?.len().saturating_sub(8192)))?;
            file.read_to_end(&mut end)
        });
        let end = String::from_utf8_lossy(&end);
        let lines: Vec<_> = end.lines().collect();
        match lines.is_empty() {
            true => String::new(),
            false => {
                let last = lines[lines.len().saturating_sub(5)..].join("\n    ");
                format!("\nThe end of {}:\n    {last}", self.log.display())
            }
        }
    }

    /// Says how the server starts the next time.
    pub fn note_boot(&self) {
        note(&match self.layout.has_systemd() {
            true => {
                format!("The unit {} starts it at boot, and its log is {}.", self.unit, self.log.display())
            }
            false => format!(
                "Its log is {}. Nothing starts it at boot: have your supervisor run\n    {} --daemonize no",
                self.log.display(),
                self.start_line()
            ),
        });
    }
}

/// Returns what the command prints.
pub fn systemctl(words: &[&str]) -> Result<String> {
    let output = Command::new("systemctl").args(words).stdin(Stdio::null()).output();
    let output = output.map_err(|error| format!("cannot run systemctl: {error}"))?;
    match output.status.success() {
        true => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
        false => Err(format!(
            "`systemctl {}` failed: {}",
            words.join(" "),
            String::from_utf8_lossy(&output.stderr).lines().next().unwrap_or_default()
        )),
    }
}
