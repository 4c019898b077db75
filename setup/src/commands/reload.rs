//! Reloads a gateway: a new process takes its address over, and the open connections stay at the former process.
//!
//! The new process starts at a spare loopback address. When it is ready, the running one moves to another spare address,
//! and the new one to the gateway's. From then on the running one is a *former* gateway. It serves the connections that
//! it has, and the timer ends it after the last one. systemd learns of the new process from the pid file.
//!
//! * R1 The address changes hands only when the new process is ready. After any failure the running one has it.
//! * R2 A reload and the timer hold the same lock, so the timer never takes a starting process for a former one.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, TcpListener};
use std::time::Duration;
use std::{env, fs, thread};

use redisraft_resp::info_field;

use super::upkeep;
use crate::address::Address;
use crate::connection::{Connection, Failure};
use crate::files::config::Config;
use crate::files::gateway::Configured;
use crate::machine::layout::Layout;
use crate::machine::service::Service;
use crate::machine::{ports, processes, programs};
use crate::{Result, note};

/// systemd ends a reload after 90 s.
const TIMEOUT_S: u64 = 60;
/// An election takes less. A former gateway that is not ready for this long, while its successor is, serves nobody.
const UNREADY_S: u64 = 10;

pub fn run(layout: &Layout) -> Result<()> {
    if layout.has_systemd() && env::var_os("MAINPID").is_none() {
        return Err(format!(
            "only the unit runs this: run `systemctl reload {}-server@gateway`",
            layout.product
        ));
    }
    let _lock = upkeep::lock(layout)?;
    let configured = Configured::read(layout)?.ok_or("this machine has no gateway")?;
    let config = Config::read(&layout.gateway_config)?;
    let bind = config.words("bind");
    // Two processes cannot share a Unix socket, and a listener on all addresses leaves no spare address.
    if config.value("unixsocket").is_some() || ports::bound_ips(&bind).iter().any(IpAddr::is_unspecified) {
        return Err(
            "a gateway with a Unix socket, or on all addresses, cannot be reloaded: restart it".into()
        );
    }
    let [starting, former] = spare_addresses(&configured)?;
    let (server, pid) = (programs::find_server(layout)?, fs::read(&layout.gateway_pid));
    let mut service = Service::gateway(layout, &server);
    service.spawn(&["--bind", &starting.address.host])?;
    let ready = service.wait_only_until(TIMEOUT_S, || {
        let checked = starting.administer(layout).and_then(|mut new| new.call(&["RAFT.HEALTH"]).map(|_| new));
        checked.map_err(|failure| format!("the new process {failure}"))
    });
    let switched = ready.flatten().and_then(|mut new| {
        let running = configured.administer(layout);
        running
            .and_then(|mut running| switch(&mut running, &mut new, &bind.join(" "), &former.address.host))
            .map_err(|failure| format!("the gateway {} {failure}", configured.address))
    });
    if let Err(error) = switched {
        service.kill_child();
        // The new process may have written its own id there.
        let _ = pid.and_then(|pid| fs::write(&layout.gateway_pid, pid));
        return Err(format!("the gateway stays as it was, because {error}"));
    }
    note(&format!("A new process serves {}. The former one keeps its connections.", configured.address));
    let closed = former.administer(layout).and_then(|mut former| close_redirected_caches(&mut former));
    // systemd reads the pid file only after a reload that has succeeded, and the new process serves by now.
    if let Err(failure) = closed {
        note(&format!(
            "The former gateway {} {failure}. Restart the programs that use CLIENT TRACKING with REDIRECT.",
            former.address
        ));
    }
    Ok(())
}

/// The gateway at two loopback addresses where its port is free.
fn spare_addresses(configured: &Configured) -> Result<[Configured; 2]> {
    let port = configured.address.port;
    let free = (2..u8::MAX).map(|last| Ipv4Addr::new(127, 0, 0, last));
    let mut free = free.filter(|ip| TcpListener::bind((*ip, port)).is_ok());
    let mut next = || {
        let ip = free.next().ok_or(format!("port {port} is in use on all other loopback addresses"))?;
        Ok::<_, String>(at(configured, ip.into()))
    };
    Ok([next()?, next()?])
}

fn at(configured: &Configured, ip: IpAddr) -> Configured {
    Configured { address: Address { host: ip.to_string(), ..configured.address }, ..configured.clone() }
}

/// Moves `running` to the address `spare`, and `new` to `bind`. Nothing listens at `bind` in between, so the caller
/// opens both connections first.
fn switch(
    running: &mut Connection,
    new: &mut Connection,
    bind: &str,
    spare: &str,
) -> std::result::Result<(), Failure> {
    running.call(&["CONFIG", "SET", "bind", spare])?;
    if let Err(failure) = new.call(&["CONFIG", "SET", "bind", bind]) {
        running.call(&["CONFIG", "SET", "bind", bind])?;
        return Err(failure);
    }
    Ok(())
}

/// `CLIENT TRACKING .. REDIRECT` names a connection by its id, which means another client at the new process. So these
/// connections are closed, and their program makes all of them again at the new process.
fn close_redirected_caches(former: &mut Connection) -> std::result::Result<(), Failure> {
    let list = former.call(&["CLIENT", "LIST"])?.text().unwrap_or_default();
    let pair = |line: &str| {
        let number = |name| line.split(' ').find_map(|field| field.strip_prefix(name)?.parse::<u64>().ok());
        Some([number("id=")?, number("redir=").filter(|target| *target > 0)?])
    };
    // The list also has the named clients of other servers.
    let ids: BTreeSet<_> =
        list.lines().filter(|line| !line.contains(" server=")).filter_map(pair).flatten().collect();
    ids.iter().try_for_each(|id| former.call(&["CLIENT", "KILL", "ID", &id.to_string()]).map(drop))
}

/// The former gateways of this machine: the id of each process, and the address at which it is administered.
fn formers(layout: &Layout, configured: &Configured) -> Vec<(i32, Configured)> {
    let former = |pid| {
        let mut addresses = processes::listening_addresses(pid);
        addresses.retain(|address| address.port() == configured.address.port);
        let [only] = addresses[..] else { return None };
        (only.ip().is_loopback() && only.ip() != Ipv4Addr::LOCALHOST)
            .then(|| (pid, at(configured, only.ip())))
    };
    processes::servers_in(layout, &layout.keys).into_iter().filter_map(former).collect()
}

/// Gives the running gateway, and all former ones, what [`Configured::plan`] has written.
pub fn apply_to_all(layout: &Layout, configured: &Configured, own: &mut Connection) -> Result<()> {
    configured
        .apply(layout, own)
        .map_err(|failure| format!("the gateway {} {failure}", configured.address))?;
    formers(layout, configured).into_iter().try_for_each(|(_, former)| {
        let applied = former.administer(layout).and_then(|mut own| former.apply(layout, &mut own));
        applied.map_err(|failure| format!("the former gateway {} {failure}", former.address))
    })
}

/// Ends each former gateway that has no client left, or that cannot serve its clients, as when the members have become
/// too new for it. The caller holds the lock.
pub fn end_formers(layout: &Layout, configured: &Configured, own: &mut Connection) -> Result<()> {
    for (pid, former) in formers(layout, configured) {
        let failed = |failure| format!("the former gateway {} {failure}", former.address);
        let mut connection = former.administer(layout).map_err(failed)?;
        let is_idle =
            info_field(&connection.info(&["clients"]).map_err(failed)?, "connected_clients") == Some("1");
        let is_unready_after = |seconds: u64| {
            thread::sleep(Duration::from_secs(seconds.min(1)));
            connection.call(&["RAFT.HEALTH"]).is_err() && own.call(&["RAFT.HEALTH"]).is_ok()
        };
        if is_idle || (0..=UNREADY_S).all(is_unready_after) {
            // At an orderly end the server would delete the pid file, which is now its successor's.
            processes::kill_at_once(pid)?;
            note(&format!("The former gateway {} has ended.", former.address));
        }
    }
    Ok(())
}
