//! What `init` and `join` share: from a machine in any state to a running node.

use std::net::IpAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use redisraft_resp::{Reply, info_field};

use crate::address::{self, Address};
use crate::cli::{PAGE, StartArguments};
use crate::connection::{Connection, Failure, reach};
use crate::files::node::{self, Node};
use crate::files::plan::Plan;
use crate::machine::layout::Layout;
use crate::machine::plain_server::{self, PlainServer};
use crate::machine::service::Service;
use crate::machine::{advice, ports};
use crate::{Result, note};

/// How long the other nodes may take to link with a new one.
const SETTLING: Duration = Duration::from_secs(5);

/// What to do about data in this machine's plain Redis.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum LocalData {
    Keep,
    /// Refuse it, and offer `--keep-data`.
    RefuseInInit,
    RefuseInJoin,
}

/// What stands between this machine and a running node, once its files are written.
pub enum Start {
    /// The node runs.
    Running,
    /// The node has its log, and is stopped.
    Stopped,
    /// The machine's plain Redis becomes the node.
    Fresh(PlainServer),
}

impl Start {
    /// Looks at the machine, and changes nothing. `is_set_up` says whether the node's files exist.
    pub fn check(layout: &Layout, node: &Node, is_set_up: bool, data: LocalData) -> Result<Start> {
        if is_set_up && reach(&node.address.for_peers()?).is_ok() {
            return Ok(Start::Running);
        }
        if is_set_up && plain_server::node_has_log(layout)? {
            return Ok(Start::Stopped);
        }
        let server = PlainServer::inspect(layout)?;
        check_unused(&server, data)?;
        let ips = ports::listening_ips(&node.address, &node.cluster.seeds);
        for port in node.ports()? {
            // The plain server gives its port up.
            if server.address().is_none_or(|plain| plain.port != port) {
                ports::check_free(&ips, port, "give this node another port, as HOST:PORT")?;
            }
        }
        Ok(Start::Fresh(server))
    }

    /// Writes the files and starts the node. Returns `false` after a dry run.
    pub fn carry_out(
        &self,
        layout: &Layout,
        plan: &Plan,
        service: &mut Service,
        arguments: &StartArguments,
    ) -> Result<bool> {
        if let Start::Fresh(server) = self
            && let Some(address) = server.address()
        {
            let state = if server.data.is_some() { "keeps its data" } else { "is empty" };
            note(&format!(
                "The {}-server at {address} {state}. It is restarted, and becomes the node.",
                layout.product
            ));
        }
        if arguments.dry_run {
            let command = (!matches!(self, Start::Running)).then(|| service.start_line());
            return plan.show(command.as_deref()).map(|()| false);
        }
        plan.carry_out()?;
        service.enable()?;
        match self {
            Start::Running => {}
            Start::Stopped => service.start()?,
            Start::Fresh(server) => {
                server.prepare_for_restart(layout)?;
                service.start()?;
            }
        }
        Ok(true)
    }
}

fn check_unused(server: &PlainServer, data: LocalData) -> Result<()> {
    match (&server.data, data) {
        (_, LocalData::Keep) => Ok(()),
        (Some(found), LocalData::RefuseInInit) => Err(format!(
            "this machine's Redis has data: {found}. Add --keep-data to make it the cluster's data, or see \"Move \
             in\" in {PAGE}"
        )),
        (Some(found), LocalData::RefuseInJoin) => Err(format!(
            "this machine's Redis has data: {found}. A node that joins would lose it. See \"Move in\" in {PAGE}"
        )),
        (None, _) if server.other_clients > 0 => Err(format!(
            "this machine's Redis has no data, but {} connected clients, which would lose their server. Stop \
             them first: `redis-cli CLIENT LIST` shows them",
            server.other_clients
        )),
        (None, _) => Ok(()),
    }
}

/// Adds the files of a new node to `plan`.
pub fn plan_new_node(plan: &mut Plan, layout: &Layout, node: &Node, module: &Path) -> Result<()> {
    let ips = ports::listening_ips(&node.address, &node.cluster.seeds);
    if ips.iter().any(|ip| ip.is_unspecified()) {
        note(&format!(
            "The name {} means only a loopback address here, so the node listens on all addresses.",
            node.address.host
        ));
    }
    node.plan(plan, layout, module, &ips)?;
    node::plan_include(plan, layout)
}

/// Chooses the address of this machine's node: `given`, or the one of `seeds` that is here.
pub fn own_address(seeds: &[Address], given: Option<&Address>, cure: &str) -> Result<Address> {
    let calling_ip = || seeds.iter().filter(|seed| seed.own_ips().is_empty()).find_map(Address::calling_ip);
    let hint = || calling_ip().map_or(String::new(), |ip| format!(", whose address is {ip}"));
    if let Some(given) = given {
        given.resolve()?;
        return match given.own_ips().is_empty() {
            true => Err(format!("--address {} is not this machine{}", given.short(), hint())),
            false => Ok(given.clone()),
        };
    }
    let own: Vec<_> = seeds.iter().filter(|seed| !seed.own_ips().is_empty()).cloned().collect();
    match own.as_slice() {
        [only] => Ok(only.clone()),
        [] => Err(format!("none of {} is this machine{}. {cure}", address::listed(seeds), hint())),
        _ => Err(format!("{} are all on this machine: choose one with --address", address::listed(&own))),
    }
}

/// Fails if other machines would take `own` for themselves.
pub fn check_reachable_name(own: &Address, seeds: &[Address]) -> Result<()> {
    let is_local_everywhere =
        own.host == "localhost" || own.host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
    match seeds.iter().find(|seed| is_local_everywhere && !seed.is_loopback()) {
        Some(other) => Err(format!(
            "{} cannot reach this machine as {}: give its name or address in the network",
            other.short(),
            own.host
        )),
        None => Ok(()),
    }
}

/// Waits until the node answers, and returns a connection to it. A node that was running gets the seeds and the
/// password of its file.
pub fn wait_for_server(
    layout: &Layout,
    node: &Node,
    service: &mut Service,
    timeout: u64,
) -> Result<Connection> {
    let connection = service.wait_until(timeout, || match node.connect() {
        // Waiting does not change a password.
        Err(failure) if !failure.is_wrong_login() => Err(format!("the node {} {failure}", node.address)),
        result => Ok(result),
    })?;
    let (seeds, password) = (address::joined(&node.cluster.seeds), &node.cluster.administrator.password);
    let update = |mut connection: Connection| {
        connection.call(&["CONFIG", "SET", "raft.seeds", &seeds, "raft.cluster-password", password])?;
        Ok(connection)
    };
    connection.and_then(update).map_err(|failure| node.failed(layout, &failure))
}

/// Waits until the node serves, and says how the cluster is.
pub fn wait_until_ready(node: &Node, service: &mut Service, timeout: u64) -> Result<()> {
    let mut ready_since = None;
    let status = service.wait_until(timeout, || {
        let ask = || {
            let mut connection = node.connect()?;
            connection.call(&["RAFT.HEALTH"])?;
            Ok::<_, Failure>((connection.info(&["raft"])?, connection.call(&["RAFT.STATUS"])?))
        };
        let (info, status) = ask().map_err(|failure| format!("the node {} {failure}", node.address))?;
        if info_field(&info, "raft_config_shared") != Some("yes") {
            return Err("the cluster does not share its users yet".into());
        }
        let lines: Vec<_> = status.elements().iter().filter_map(Reply::text).collect();
        let is_healthy = lines.first().is_some_and(|verdict| verdict.starts_with("Healthy"));
        let is_alone = info_field(&info, "raft_num_nodes") == Some("1");
        match is_healthy {
            true => Ok(lines[0].clone()),
            false if is_alone && node.cluster.seeds.len() > 1 => Ok("It waits for the other nodes.".into()),
            false
                if ready_since.get_or_insert_with(Instant::now).elapsed()
                    >= SETTLING.min(Duration::from_secs(timeout) / 2) =>
            {
                Ok(lines.join("\n"))
            }
            false => Err("the node serves, but the cluster is not healthy".into()),
        }
    })?;
    note(&format!("The node {} serves in the cluster {}.\n{status}", node.address, node.cluster.name));
    service.note_boot();
    advice::note_overcommit();
    Ok(())
}
