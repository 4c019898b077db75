//! Requests to the supervisor: one line to its socket, and a text back.
//!
//! The socket has an abstract name with the sandbox's port. Such a name belongs to the network namespace, as the port does,
//! and is gone with the process. It has no permissions, so the supervisor checks who calls.

use std::fmt;
use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::os::fd::AsFd;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixListener, UnixStream};
use std::str::FromStr;
use std::time::Duration;

use nix::sys::socket::{getsockopt, sockopt::PeerCredentials};
use nix::unistd::geteuid;

use crate::cli::NAME;
use crate::cluster::PATIENCE;
use crate::signals::Signals;
use crate::{Result, listed};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    Leader,
    Follower,
    Port(u16),
}

pub const MAX_GROUPS: u8 = 8;

/// The groups are named `a`, `b` and so on. An ordinary cluster counts as `a`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GroupName(pub u8);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    Kill(Target),
    Pause(Target),
    HandOver,
    /// Begins a move of slots, which is chosen at random from this seed.
    Move(u64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Request {
    Status,
    /// Asks for the number of groups, and the number of nodes in each group.
    Size,
    Cause(Fault, GroupName),
    /// Makes the cluster healthy first, in one step with the fault. So the majority stays, whatever others have requested.
    CauseAlone(Fault, GroupName),
    Resume,
    /// Waits until all moves of slots have ended.
    Settle,
    Stop,
}

impl GroupName {
    pub fn all() -> impl Iterator<Item = Self> {
        (0..MAX_GROUPS).map(Self)
    }

    pub fn index(self) -> usize {
        self.0.into()
    }
}

impl FromStr for GroupName {
    type Err = String;

    fn from_str(word: &str) -> Result<Self> {
        let found = Self::all().find(|name| name.to_string().eq_ignore_ascii_case(word));
        found.ok_or_else(|| format!("give a letter from a to {}", Self(MAX_GROUPS - 1)))
    }
}

impl fmt::Display for GroupName {
    fn fmt(&self, out: &mut fmt::Formatter) -> fmt::Result {
        write!(out, "{}", char::from(b'a' + self.0))
    }
}

impl FromStr for Target {
    type Err = String;

    fn from_str(word: &str) -> Result<Self> {
        match word {
            "leader" => Ok(Self::Leader),
            "follower" => Ok(Self::Follower),
            _ => word
                .parse()
                .map(Self::Port)
                .map_err(|_| "give leader, follower, or the port of a node".into()),
        }
    }
}

impl fmt::Display for Target {
    fn fmt(&self, out: &mut fmt::Formatter) -> fmt::Result {
        match self {
            Self::Leader => write!(out, "leader"),
            Self::Follower => write!(out, "follower"),
            Self::Port(port) => write!(out, "{port}"),
        }
    }
}

impl Request {
    fn line(self) -> String {
        match self {
            Self::Status => "status".into(),
            Self::Size => "size".into(),
            Self::Cause(Fault::Kill(target), GroupName(0)) => format!("kill {target}"),
            Self::Cause(Fault::Pause(target), GroupName(0)) => format!("pause {target}"),
            Self::Cause(Fault::HandOver, GroupName(0)) => "hand-over".into(),
            Self::Cause(Fault::Move(seed), GroupName(0)) => format!("move {seed}"),
            Self::Cause(fault, name) => format!("in {name} {}", Self::Cause(fault, GroupName(0)).line()),
            Self::CauseAlone(fault, name) => format!("alone {}", Self::Cause(fault, name).line()),
            Self::Resume => "resume".into(),
            Self::Settle => "settle".into(),
            Self::Stop => "stop".into(),
        }
    }

    fn of_line(line: &str) -> Option<Self> {
        let cause_in = |line| match Self::of_line(line)? {
            Self::Cause(fault, name) => Some((fault, name)),
            _ => None,
        };
        Some(match line.split_once(' ').unwrap_or((line, "")) {
            ("status", "") => Self::Status,
            ("size", "") => Self::Size,
            ("kill", target) => Self::Cause(Fault::Kill(target.parse().ok()?), GroupName(0)),
            ("pause", target) => Self::Cause(Fault::Pause(target.parse().ok()?), GroupName(0)),
            ("hand-over", "") => Self::Cause(Fault::HandOver, GroupName(0)),
            ("move", seed) => Self::Cause(Fault::Move(seed.parse().ok()?), GroupName(0)),
            ("in", rest) => {
                let (name, rest) = rest.split_once(' ')?;
                Self::Cause(cause_in(rest)?.0, name.parse().ok()?)
            }
            ("alone", rest) => cause_in(rest).map(|(fault, name)| Self::CauseAlone(fault, name))?,
            ("resume", "") => Self::Resume,
            ("settle", "") => Self::Settle,
            ("stop", "") => Self::Stop,
            _ => return None,
        })
    }
}

fn address(port: u16) -> io::Result<SocketAddr> {
    SocketAddr::from_abstract_name(format!("{NAME}:{port}"))
}

/// The supervisor's end. Whoever holds it owns the port.
pub struct Listener(UnixListener);

impl Listener {
    /// Returns `None` if another sandbox has this port.
    pub fn open(port: u16) -> Result<Option<Self>> {
        match address(port).and_then(|address| UnixListener::bind_addr(&address)) {
            Ok(listener) => Ok(Some(Self(listener))),
            Err(error) if error.kind() == ErrorKind::AddrInUse => Ok(None),
            Err(error) => Err(format!("cannot open a socket for commands: {error}")),
        }
    }

    /// Waits for the next valid request. Returns `None` at a signal.
    pub fn next(&self, signals: &Signals) -> Option<(Request, Caller)> {
        while signals.wait_readable(self.0.as_fd()) {
            let Ok((stream, _)) = self.0.accept() else { continue };
            let caller = Caller(stream);
            match caller.request() {
                Ok(request) => return Some((request, caller)),
                Err(refusal) => caller.answer(&Err(refusal)),
            }
        }
        None
    }
}

pub struct Caller(UnixStream);

impl Caller {
    fn request(&self) -> Result<Request> {
        let mut line = String::new();
        let limited = self.0.set_read_timeout(Some(Duration::from_secs(5)));
        let read = limited.and_then(|()| BufReader::new((&self.0).take(100)).read_line(&mut line));
        read.map_err(|error| format!("the sandbox could not read the request: {error}"))?;
        let owner = geteuid().as_raw();
        if !getsockopt(&self.0, PeerCredentials).is_ok_and(|caller| [owner, 0].contains(&caller.uid())) {
            return Err(format!("this sandbox belongs to user {owner}: start your own with another --port"));
        }
        let line = line.trim_end();
        Request::of_line(line)
            .ok_or_else(|| format!("the sandbox is of another release, and knows no `{line}`"))
    }

    pub fn answer(mut self, answer: &Result<String>) {
        // The caller may be gone.
        let _ = match answer {
            Ok(text) => write!(self.0, "+{text}"),
            Err(text) => write!(self.0, "-{text}"),
        };
    }
}

/// A connection to a supervisor.
pub struct Supervisor(UnixStream);

/// Returns `None` if no sandbox has this port.
pub fn connect(port: u16) -> Result<Option<Supervisor>> {
    match address(port).and_then(|address| UnixStream::connect_addr(&address)) {
        Ok(stream) => Ok(Some(Supervisor(stream))),
        Err(error) if error.kind() == ErrorKind::ConnectionRefused => Ok(None),
        Err(error) => Err(format!("cannot reach the sandbox at port {port}: {error}")),
    }
}

impl Supervisor {
    pub fn ask(mut self, request: Request) -> Result<String> {
        let mut answer = String::new();
        // A request has up to three waits, and may stand behind another one.
        let asked = (self.0.set_read_timeout(Some(6 * PATIENCE)))
            .and_then(|()| self.0.write_all(format!("{}\n", request.line()).as_bytes()))
            .and_then(|()| self.0.read_to_string(&mut answer));
        match answer.split_at_checked(1) {
            Some(("+", text)) => Ok(text.into()),
            Some(("-", text)) => Err(text.into()),
            _ if asked.is_err_and(|error| error.kind() == ErrorKind::WouldBlock) => {
                Err("the sandbox does not answer: is its process suspended?".into())
            }
            _ => Err("the sandbox has ended".into()),
        }
    }
}

pub fn ask(port: u16, request: Request) -> Result<String> {
    connect(port)?.ok_or_else(|| absence(port))?.ask(request)
}

/// Says that no sandbox has this port, and which ports have one.
pub fn absence(port: u16) -> String {
    let sockets = std::fs::read("/proc/net/unix").unwrap_or_default();
    let name = format!("@{NAME}:");
    let port_of = |line: &str| line.split_once(&name)?.1.parse().ok();
    let mut others: Vec<u16> = String::from_utf8_lossy(&sockets).lines().filter_map(port_of).collect();
    others.sort_unstable();
    others.dedup();
    match others[..] {
        [] => format!("no sandbox runs at port {port}"),
        [other] => format!("no sandbox runs at port {port}. For the one at {other}, add --port {other}"),
        _ => format!("no sandbox runs at port {port}. For those at {}, add --port", listed(&others)),
    }
}
