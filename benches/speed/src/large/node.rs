//! One of the three servers, whose log outlives the run.

use std::fs::{self, OpenOptions};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;

use cluster::{Connection, Info, PATIENCE, Server, Setup, Value, holds_within, parse_info};

/// What the module logs for a dump that it has made, and for one that it is sent. Both lines go on with `: N bytes`.
pub const DUMPED: &str = "<raft> snapshot of entry ";
pub const RECEIVING: &str = "<raft> receiving the snapshot of entry ";

pub struct Node {
    pub name: &'static str,
    pub server: Server,
    log: PathBuf,
    /// How long a reply may take.
    limit: Duration,
}

impl Node {
    /// `settings` are arguments of the module. The server may not listen yet.
    pub fn spawn(name: &'static str, home: &Path, logs: &Path, settings: &[String], limit: Duration) -> Node {
        let log = logs.join(format!("{name}.log"));
        fs::write(&log, "").expect("the directory of the logs can be written");
        let mut setup = Setup::with_module().directory(home);
        setup.arguments.extend(["--logfile".to_owned(), log.display().to_string()]);
        let setup = settings.iter().fold(setup, |setup, setting| setup.module_argument(setting));
        Node { name, server: Server::spawn(setup), log, limit }
    }

    pub fn connect(&self) -> Result<Connection, String> {
        let failed = |error| format!("node {} cannot be reached: {error}", self.name);
        let mut connection = Connection::open(self.server.port()).map_err(failed)?;
        connection.set_timeout(self.limit).map_err(failed)?;
        Ok(connection)
    }

    /// An error reply is an error.
    pub fn call(&self, words: &[&str]) -> Result<Value, String> {
        let failed = |error: String| format!("{} at node {}: {error}", words.join(" "), self.name);
        match self.connect()?.call(words).map_err(|error| failed(error.to_string()))? {
            Value::Error(error) => Err(failed(error)),
            reply => Ok(reply),
        }
    }

    pub fn info(&self, section: &str) -> Result<Info, String> {
        Ok(parse_info(&self.call(&["INFO", section])?.text()))
    }

    pub fn number(&self, section: &str, field: &str) -> Result<u64, String> {
        let number = self.info(section)?.get(field).and_then(|text| text.parse().ok());
        number.ok_or(format!("INFO {section} of node {} has no number {field}", self.name))
    }

    pub fn shows(&self, field: &str, value: &str) -> bool {
        self.info("raft").is_ok_and(|info| info.get(field).is_some_and(|it| it == value))
    }

    pub fn log(&self) -> String {
        String::from_utf8_lossy(&fs::read(&self.log).unwrap_or_default()).into_owned()
    }

    /// The sizes in the lines of the log that have these words.
    pub fn logged_bytes(&self, words: &str) -> Vec<u64> {
        let bytes =
            |line: &str| line.split_once(words)?.1.split_once(": ")?.1.split_once(" bytes")?.0.parse().ok();
        self.log().lines().filter_map(bytes).collect()
    }

    /// `kill -9`, also of a child that dumps: that would keep the memory which the next process needs.
    pub fn kill(&mut self) {
        if self.server.has_exited() {
            return self.server.kill();
        }
        self.server.pause();
        let orphans = children(self.server.pid().unwrap_or(0));
        for child in &orphans {
            // SAFETY: the call takes numbers. The stopped parent cannot reap the child, so the id is still the child's.
            unsafe { libc::kill(*child, libc::SIGKILL) };
        }
        holds_within(PATIENCE, || !orphans.iter().any(|child| lives(*child)));
        self.server.kill();
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.kill();
        // What the process has printed beside its log, such as the message of a panic.
        if let Ok(mut log) = OpenOptions::new().append(true).open(&self.log) {
            let _ = log.write_all(self.server.log_text().as_bytes());
        }
    }
}

/// The living children of a process's main thread.
pub fn children(pid: i32) -> Vec<i32> {
    let list = fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).unwrap_or_default();
    list.split(' ').filter_map(|child| child.parse().ok()).filter(|child| lives(*child)).collect()
}

fn lives(pid: i32) -> bool {
    let line = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    line.rsplit_once(") ").is_some_and(|(_, rest)| !rest.starts_with(['Z', 'X']))
}
