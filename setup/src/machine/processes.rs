//! Finds the servers that work in a directory, wherever they listen.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use nix::errno::Errno;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use procfs::net::TcpState;
use procfs::process::{FDTarget, Process, all_processes};

use super::layout::Layout;
use super::plain_server;
use super::service::systemctl;
use crate::Result;
use crate::files::{self, node};

/// The ids of the servers whose `dir` is `directory`. A server names its forked children otherwise.
pub fn servers_in(layout: &Layout, directory: &Path) -> Vec<i32> {
    let Ok(directory) = directory.canonicalize() else { return Vec::new() };
    let given = layout.server.as_ref().and_then(|server| server.file_name()?.to_str());
    let names: Vec<_> = ["redis-server", "valkey-server"].into_iter().chain(given).collect();
    // The kernel keeps 15 bytes of a name.
    let is_named =
        |short: &str| names.iter().any(|name| *name == short || short.len() == 15 && name.starts_with(short));
    let is_server = |process: &Process| {
        process.cwd().is_ok_and(|cwd| cwd == directory)
            && process.stat().is_ok_and(|stat| is_named(&stat.comm))
    };
    all_processes().into_iter().flatten().flatten().filter(is_server).map(|process| process.pid).collect()
}

/// The id of the node's server, if it runs. Other servers may share its directory.
pub fn of_node(layout: &Layout) -> Result<Option<i32>> {
    let number = |text: String| text.trim().parse::<i32>().ok();
    if layout.has_systemd() {
        let unit = format!("{}-server", layout.product);
        return Ok(
            number(systemctl(&["show", "--value", "--property=MainPID", &unit])?).filter(|pid| *pid > 0)
        );
    }
    let recorded =
        node::settings(layout)?.value("pidfile").and_then(|file| number(files::read(file.as_ref()).ok()?));
    let servers = servers_in(layout, &plain_server::data_directory(layout)?);
    Ok(servers.into_iter().find(|pid| recorded.is_none_or(|recorded| recorded == *pid)))
}

/// Where the process takes TCP connections.
pub fn listening_addresses(pid: i32) -> Vec<SocketAddr> {
    let Ok(process) = Process::new(pid) else { return Vec::new() };
    let inode = |target| if let FDTarget::Socket(inode) = target { Some(inode) } else { None };
    let own: Vec<_> =
        process.fd().into_iter().flatten().flatten().filter_map(|it| inode(it.target)).collect();
    let all = [process.tcp(), process.tcp6()].into_iter().flatten().flatten();
    all.filter(|it| it.state == TcpState::Listen && own.contains(&it.inode))
        .map(|it| it.local_address)
        .collect()
}

/// Tells these servers to shut down, and waits until they have.
pub fn end(pids: &[i32]) -> Result<()> {
    end_by(pids, Signal::SIGTERM)
}

/// Ends a server without letting it clean up.
pub fn kill_at_once(pid: i32) -> Result<()> {
    end_by(&[pid], Signal::SIGKILL)
}

fn end_by(pids: &[i32], signal: Signal) -> Result<()> {
    for pid in pids {
        match kill(Pid::from_raw(*pid), signal) {
            Ok(()) | Err(Errno::ESRCH) => {}
            Err(error) => return Err(format!("cannot stop the server with the pid {pid}: {error}")),
        }
    }
    // The last thread holds the ports and the log's lock after the first one has ended.
    let runs = |pid: &i32| {
        Process::new(*pid).and_then(|it| it.stat()).is_ok_and(|it| it.state != 'Z' || it.num_threads > 1)
    };
    while pids.iter().any(runs) {
        std::thread::sleep(Duration::from_millis(20));
    }
    Ok(())
}
